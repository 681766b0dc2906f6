//! Tests of what a deployment from CI needs: a token, a pushed image, and the check before it.

use orch_units::{Blob, Digest};

use super::*;
use crate::base::ids::TokenId;
use crate::objects::artifact::Platform;
use crate::objects::token::{Grants, Rights, Role};
use crate::objects::{Labels, Meta, ServiceSpec, Token};

fn refusal<T>(result: Result<T, ControlError>) -> String {
    result
        .err()
        .map(|error| error.to_string())
        .unwrap_or_default()
}

fn push(bench: &mut Bench, number: u8, name: &str, architecture: &str) {
    let upload = upload(bench, number, name, architecture);
    bench.write(|tx| put_artifact(tx, upload)).unwrap();
}

fn upload(bench: &Bench, number: u8, name: &str, architecture: &str) -> Upload {
    Upload {
        node: bench.node(0),
        stack: None,
        blobs: vec![Blob {
            digest: Digest([number; 32]),
            size: 1,
        }],
        platform: Some(Platform {
            os: "linux".to_owned(),
            architecture: architecture.to_owned(),
        }),
        volumes: Vec::new(),
        name: Some(name.to_owned()),
    }
}

fn with_image(image: &str) -> ServiceSpec {
    let mut spec = service_spec("web", 1);
    spec.task.container.image = image.to_owned();
    spec
}

#[test]
fn check_refuses_what_no_node_can_run_unless_it_has_no_replicas() {
    let mut bench = Bench::with_nodes(2);
    push(&mut bench, 1, "foreign:1", "arm64");
    let mut constrained = service_spec("web", 1);
    constrained.task.placement.constraints = vec!["node.labels.ssd==yes".to_owned()].into();
    let mut privileged = service_spec("web", 1);
    privileged.task.container.labels =
        Labels::from([("orch.privileged".to_owned(), "true".to_owned())]).into();
    let mut scaled_to_zero = constrained.clone();
    scaled_to_zero.mode = service_spec("web", 0).mode;
    let checked = |spec: &ServiceSpec| refusal(check_service(&bench.state, spec));
    assert!(checked(&constrained).contains("node.labels.ssd==yes"));
    assert!(checked(&privileged).contains("--allow-privileges"));
    assert!(checked(&with_image("foreign:1")).contains("--platform linux/amd64"));
    assert_eq!(
        [service_spec("web", 1), scaled_to_zero]
            .each_ref()
            .map(checked),
        ["", ""]
    );
}

#[test]
fn usable_name_does_not_move_to_an_image_that_no_node_can_run() {
    let mut bench = Bench::with_nodes(1);
    for (number, architecture) in [(1, "arm64"), (2, "arm64"), (3, "amd64")] {
        push(&mut bench, number, "app:1", architecture);
    }
    let foreign = upload(&bench, 4, "app:1", "arm64");
    let refused = refusal(bench.write(|tx| put_artifact(tx, foreign)));
    assert!(refused.contains("platform: linux/amd64"), "{refused}");
    assert_eq!(
        refusal(check_service(&bench.state, &with_image("app:1"))),
        ""
    );
}

#[test]
fn name_moves_to_the_newest_push_and_stays_while_a_service_uses_it() {
    let mut bench = Bench::with_nodes(1);
    push(&mut bench, 1, "app:1", "amd64");
    let id = bench.create(with_image("app:1"));
    push(&mut bench, 2, "app:1", "amd64");
    let has_name = |number| {
        !bench
            .state
            .artifact(&Digest([number; 32]))
            .unwrap()
            .names
            .is_empty()
    };
    assert_eq!([1, 2].map(has_name), [false, true]);
    assert!(refusal(bench.write(|tx| remove_image(tx, "app:1"))).contains("in use by web"));
    bench.write(|tx| remove_service(tx, &id)).unwrap();
    bench.write(|tx| remove_image(tx, "app:1")).unwrap();
    assert!(bench.state.artifact(&Digest([2; 32])).is_none());
}

#[test]
fn token_is_refused_for_an_invalid_or_taken_name_and_for_rights_that_its_role_cannot_have() {
    let mut bench = Bench::with_nodes(1);
    let cases = [
        ("ci", Role::Deployer, "shop", "team/app", ""),
        ("ci", Role::Viewer, "", "", "already exists"),
        ("-ci", Role::Viewer, "", "", "invalid token name"),
        ("a", Role::Admin, "shop", "", "cannot be limited to stacks"),
        (
            "a",
            Role::Viewer,
            "",
            "team/app",
            "cannot have these grants",
        ),
        ("a", Role::Deployer, "shop", "team/app:1", "without a tag"),
        ("a", Role::Deployer, "", "", "must name its stacks"),
        ("all", Role::Deployer, "*", "", ""),
        ("a", Role::Deployer, "a b", "", "invalid stack name"),
    ];
    for (number, (name, role, stack, image, expected)) in (1..).zip(cases) {
        let set = |name: &str| BTreeSet::from_iter((!name.is_empty()).then(|| name.to_owned()));
        let token = Token {
            id: TokenId::from_random(number),
            meta: Meta::default(),
            name: name.to_owned(),
            rights: Rights {
                role,
                stacks: set(stack),
                grants: Grants {
                    images: set(image),
                    ..Grants::default()
                },
            },
            secret: Digest::LOWEST,
            certificate: None,
            expires_at: None,
            last_used: None,
        };
        let refusal =
            refusal(bench.write(|tx| token::run(tx, TokenCommand::Create(Box::new(token)))));
        assert!(
            refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
            "{refusal}"
        );
    }
    assert_eq!(bench.state.tokens().count(), 2);
}
