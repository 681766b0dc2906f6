//! The project `shop` as a branch of `staging`.

use orch_project::branch::{BranchRequest, Egress, SourceCheckpoint};
use orch_project::data::SnapshotAddress;
use orch_project::labels::{ANONYMOUS, NAMESPACE, PROJECT};

use super::*;
use crate::cluster::plan::simulate_copies;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::operation::OperationKind;
use crate::objects::options::policy::TO;
use crate::objects::{Content, FileSpec, Labels, Service, ServiceSpec};

pub(super) const HOSTS: &str = "orch.http.80.hosts";

pub(super) fn db(world: &World) -> ServiceSpec {
    with_labels(world.spec("db", 1), &[("orch.volumes", "move")])
}

/// Staging's anonymous volume is of a later generation.
pub(super) fn with_staging(labels: &[(&str, &str)]) -> World {
    let mut world = World::new();
    let secret = FileSpec {
        name: "offsite".to_owned(),
        labels: Labels::new(),
        data: Content(b"RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=p".to_vec()),
        is_template: false,
    };
    world
        .bench
        .write(|tx| control::create_file(tx, FileKind::Secret, secret))
        .unwrap();
    let mut spec = with_labels(with_labels(db(&world), labels), &[(NAMESPACE, "staging")]);
    spec.name = "staging_db".to_owned();
    spec.task
        .container
        .labels
        .insert(PROJECT.to_owned(), "staging".to_owned());
    for mount in &mut spec.task.container.mounts {
        if let MountSource::Volume {
            name: Some(name),
            labels,
            ..
        } = &mut mount.source
        {
            *name = name.replace(SHOP, "staging").replace(".c", ".later");
            labels.insert(NAMESPACE.to_owned(), "staging".to_owned());
        }
    }
    world
        .run(Command::CreateService {
            spec: Box::new(spec),
            credentials: None,
        })
        .unwrap();
    copy_all(&mut world);
    world
}

fn copy_all(world: &mut World) {
    for _ in 0..8 {
        world.bench.change(simulate_copies);
        world.settle();
    }
}

pub(super) fn from(source: &str) -> BranchRequest {
    BranchRequest {
        source: source.parse().ok(),
        ..BranchRequest::default()
    }
}

pub(super) fn branch(
    world: &mut World,
    request: BranchRequest,
    spec: ServiceSpec,
) -> Result<PlanId, String> {
    let deployment = Deployment {
        branch: Some(Box::new(request)),
        ..Deployment::default()
    };
    let id = world.submit(world.deployment(deployment, vec![spec], Graph::default()));
    world.settle();
    id.map_err(|error| error.to_string())
}

fn branch_db(world: &mut World, request: BranchRequest) -> Result<PlanId, String> {
    branch(world, request, db(world))
}

fn sources(world: &World) -> Vec<String> {
    let orders = world
        .bench
        .state
        .volumes()
        .filter_map(|volume| volume.clone_order.as_ref());
    orders.map(|order| order.source.clone()).collect()
}

pub(super) fn label(world: &World, key: &str) -> Option<String> {
    world.service("db")?.spec.labels.get(key).cloned()
}

#[test]
fn one_operation_copies_a_group_without_its_files_and_a_second_up_copies_nothing() {
    let mut world = with_staging(&[]);
    let id = branch_db(&mut world, from("staging")).unwrap();
    assert_eq!(sources(&world), ["staging_db.a", "staging_db.later1"]);
    assert_eq!(world.bench.state.operations().count(), 1);
    world.elect();
    world.wait(3600);
    world.settle();
    assert!(!world.plan(&id).has_ended());
    copy_all(&mut world);
    assert!(world.plan(&id).has_ended() && !world.plan(&id).has_failed());
    let id = branch_db(&mut world, from("staging")).unwrap();
    assert_eq!(world.plan(&id).steps[0].effect, Some(Effect::Unchanged));
    assert!(sources(&world).is_empty());
}

#[test]
fn anonymous_volume_with_libraries_is_not_copied() {
    let mut world = with_staging(&[]);
    let mut spec = db(&world);
    let mut service = Service::clone(world.bench.state.service_by_name("staging_db").unwrap());
    for mounts in [&mut spec, &mut service.spec].map(|spec| &mut spec.task.container.mounts) {
        let is_anonymous = |mount: &&mut Mount| {
            matches!(&mount.source, MountSource::Volume { labels, .. }
                if labels.contains_key(ANONYMOUS))
        };
        mounts.iter_mut().find(is_anonymous).unwrap().target = "/app/node_modules".to_owned();
    }
    world.bench.change(|tx| tx.put(service));
    branch(&mut world, from("staging"), spec).unwrap();
    assert_eq!(sources(&world), ["staging_db.a"]);
}

#[test]
fn branch_that_can_sleep_waits_for_the_memory_of_its_source_once_it_has_the_data() {
    let mut world = with_staging(&[]);
    let state = &world.bench.state;
    let source = state.service_by_name("staging_db").unwrap().id.clone();
    let peak = Some(5 << 30);
    world
        .bench
        .change(|tx| tx.update_stats(&source, |stats| stats.peak_memory = peak));
    let spec = with_labels(db(&world), &[("orch.sleep.after", "1h")]);
    branch(&mut world, from("staging"), spec).unwrap();
    let waits =
        |world: &World| world.bench.wanted(&world.service("db").unwrap().id)[0].awaits_memory();
    assert!(!waits(&world));
    copy_all(&mut world);
    assert!(waits(&world));
}

#[test]
fn failed_copy_fails_up_at_once_and_only_opting_out_starts_empty() {
    let mut world = with_staging(&[]);
    for _ in 0..2 {
        let id = branch_db(&mut world, from("staging")).unwrap();
        assert!(!world.plan(&id).has_ended());
        world
            .run(Command::Volume(control::VolumeCommand::Cancel(
                "shop_db.a".to_owned(),
            )))
            .unwrap();
        world.settle();
        assert!(world.plan(&id).has_failed());
    }
    let id = branch_db(
        &mut world,
        BranchRequest {
            excluded: names(&["db"]),
            ..from("staging")
        },
    )
    .unwrap();
    assert!(world.plan(&id).has_ended() && !world.plan(&id).has_failed());
}

#[test]
fn removal_of_a_branch_ends_its_copy_and_the_source_cannot_go_meanwhile() {
    let mut world = with_staging(&[]);
    branch_db(&mut world, from("staging")).unwrap();
    let refusal = control::check_volume_removal(&world.bench.state, "staging_db.a").unwrap_err();
    assert!(refusal.to_string().contains("a clone"), "{refusal}");
    let removal = Removal {
        services: names(&["db"]),
        volumes: names(&["db.a", "db.c1"]),
        ..Removal::default()
    };
    finish(&mut world, |world| {
        world.request(Operation::Remove(removal.clone()), Graph::default())
    });
    control::check_volume_removal(&world.bench.state, "shop_db.a").unwrap();
    assert!(
        world
            .bench
            .state
            .volume_by_name("staging_db.a")
            .unwrap()
            .is_present()
    );
}

#[test]
fn egress_stays_closed_for_every_client_and_after_down_until_it_is_opened() {
    let mut world = with_staging(&[]);
    branch_db(&mut world, from("staging")).unwrap();
    copy_all(&mut world);
    let removal = Removal {
        services: names(&["db"]),
        ..Removal::default()
    };
    finish(&mut world, |world| {
        world.request(Operation::Remove(removal.clone()), Graph::default())
    });
    let spec = Box::new(db(&world));
    world
        .run(Command::CreateService {
            spec,
            credentials: None,
        })
        .unwrap();
    assert_eq!(label(&world, TO).unwrap(), "stack:shop");
    assert!(
        branch_db(&mut world, BranchRequest::default())
            .unwrap_err()
            .contains("--egress open")
    );
    branch_db(
        &mut world,
        BranchRequest {
            egress: Egress::Open,
            ..from("staging")
        },
    )
    .unwrap();
    assert_eq!(label(&world, TO), None);
}

#[test]
fn branch_takes_no_host_name_even_while_its_source_is_down() {
    let rule = (
        "traefik.http.routers.a.rule",
        "Host(`old.example.com`) && Path(`/a.txt`)",
    );
    let mut world = with_staging(&[(HOSTS, "staging.example.com"), rule]);
    let source = world
        .bench
        .state
        .service_by_name("staging_db")
        .unwrap()
        .id
        .clone();
    world.run(Command::RemoveService(source)).unwrap();
    let own_rule = (rule.0, "Host(`new.example.com`) && Path(`/a.txt`)");
    for (hosts, rule, kept) in [
        (
            "Staging.example.com/api, own.example.com",
            own_rule,
            Some("own.example.com"),
        ),
        ("staging.example.com", rule, None),
    ] {
        let spec = with_labels(
            db(&world),
            &[(HOSTS, hosts), ("orch.http.80.protocol", "h2c"), rule],
        );
        branch(&mut world, from("staging"), spec).unwrap();
        assert_eq!(label(&world, HOSTS).as_deref(), kept);
        assert_eq!(label(&world, rule.0).is_some(), kept.is_some());
    }
}

#[test]
fn unsafe_requests_are_refused_and_order_nothing() {
    let mut world = with_staging(&[]);
    let mut sharing = db(&world);
    let mount = world
        .bench
        .state
        .service_by_name("staging_db")
        .unwrap()
        .spec
        .task
        .container
        .mounts[0]
        .clone();
    sharing.task.container.mounts.push(Mount {
        target: "/shared".to_owned(),
        ..mount
    });
    let labeled = |key, value| with_labels(db(&world), &[(key, value)]);
    for (request, spec, cause) in [
        (from("stagin"), db(&world), "no such stack"),
        (from(SHOP), db(&world), "its own data"),
        (from("staging"), sharing, "would write to staging_db.a"),
        (
            from("staging"),
            labeled("orch.policy.mode", "audit"),
            "--egress open",
        ),
        (
            from("staging"),
            labeled("orch.endpoint.primary", "true"),
            "different instants",
        ),
        (
            from("staging"),
            ServiceSpec {
                mode: ServiceMode::Global,
                ..db(&world)
            },
            "is global",
        ),
        (
            BranchRequest {
                is_drill: true,
                ..from("staging@backup")
            },
            db(&world),
            "nothing would be restored",
        ),
    ] {
        let refusal = branch(&mut world, request, spec).unwrap_err();
        assert!(refusal.contains(cause), "{refusal}");
        assert!(sources(&world).is_empty() && world.service("db").is_none());
    }
    finish(&mut world, |world| up(world, "db:1"));
    assert!(
        branch_db(&mut world, from("staging"))
            .unwrap_err()
            .contains("deployed with its own data")
    );
}

#[test]
fn project_that_is_down_does_not_become_a_branch() {
    let mut world = with_staging(&[]);
    finish(&mut world, |world| {
        world.deployment(Deployment::default(), vec![db(world)], Graph::default())
    });
    copy_all(&mut world);
    finish(&mut world, |world| {
        let removal = Removal {
            services: names(&["db"]),
            ..Removal::default()
        };
        world.request(Operation::Remove(removal), Graph::default())
    });
    let refusal = branch_db(&mut world, from("staging")).unwrap_err();
    assert!(refusal.contains("has its own data in shop_db"), "{refusal}");
}

#[test]
fn deployer_needs_the_grant_for_a_project_and_for_one_volume() {
    let mut world = with_staging(&[]);
    world.actor.rights = Rights {
        stacks: [SHOP.to_owned()].into(),
        ..Rights::of(Role::Deployer)
    };
    let may_clone = |world: &World, name| {
        world
            .actor
            .authorize_clone(&world.bench.state, &"staging_db.a".to_owned(), name)
            .is_ok()
    };
    assert!(
        branch_db(&mut world, from("staging"))
            .unwrap_err()
            .contains("--data-from staging")
    );
    assert!(!may_clone(&world, "shop_copy"));
    world
        .actor
        .rights
        .grants
        .data_sources
        .insert("staging".to_owned());
    assert!(may_clone(&world, "shop_copy") && !may_clone(&world, "staging_copy"));
    branch_db(&mut world, from("staging")).unwrap();
}

#[test]
fn deployer_is_not_told_to_ask_for_the_stack_that_it_may_copy() {
    let mut world = with_staging(&[]);
    world.actor.rights = Rights {
        stacks: ["other".to_owned()].into(),
        ..Rights::of(Role::Deployer)
    };
    let refusal = |world: &mut World| branch_db(world, from("staging")).unwrap_err();
    assert!(refusal(&mut world).contains("--stack shop"));
    let grants = &mut world.actor.rights.grants;
    grants.data_sources.insert(SHOP.to_owned());
    let refusal = refusal(&mut world);
    assert!(refusal.contains("compose -p") && !refusal.contains("--stack"));
}

#[test]
fn drill_restores_a_group_from_one_backup_and_never_passes_on_earlier_data() {
    let mut world = with_staging(&[("orch.volumes.backup.to", "offsite")]);
    let drill = || BranchRequest {
        is_drill: true,
        ..from("staging@backup")
    };
    branch_db(&mut world, drill()).unwrap();
    let restore = world
        .bench
        .state
        .operations()
        .find(|operation| operation.kind() == OperationKind::Restore)
        .unwrap();
    assert_eq!(
        Vec::from_iter(restore.choices().iter().map(|choice| choice.is_companion)),
        [false, true]
    );
    assert_eq!(restore.volumes, names(&["db.a", "db.c1"]));
    copy_all(&mut world);
    assert!(
        branch_db(&mut world, drill())
            .unwrap_err()
            .contains("would not be restored")
    );
    branch_db(&mut world, from("staging@backup")).unwrap();
}

/// A request for the checkpoint `monday`, which has one volume of `stack` in `repository`.
fn from_checkpoint(stack: &str, repository: &str, is_complete: bool) -> BranchRequest {
    let snapshot = SnapshotAddress {
        repository: repository.to_owned(),
        volume: format!("{stack}_db.a"),
        id: "ca59c22e".to_owned(),
    };
    BranchRequest {
        checkpoint: Some(SourceCheckpoint {
            snapshots: vec![snapshot],
            is_complete,
        }),
        ..from(&format!("{stack}@monday"))
    }
}

#[test]
fn checkpoint_needs_no_project_but_an_incomplete_one_leaves_no_volume_empty() {
    let mut world = with_staging(&[]);
    let refusal = branch_db(&mut world, from("gone@backup")).unwrap_err();
    assert!(refusal.contains("use gone@ID"), "{refusal}");
    let refusal = branch_db(&mut world, from_checkpoint("gone", "offsite", false)).unwrap_err();
    assert!(refusal.contains("cannot fill shop_db.c1"), "{refusal}");
    branch_db(&mut world, from_checkpoint("gone", "offsite", true)).unwrap();
    let operations = world.bench.state.operations();
    let choices = Vec::from_iter(operations.flat_map(|operation| operation.choices()));
    let ids = Vec::from_iter(choices.iter().map(|it| (&*it.volume, it.id.as_deref())));
    assert_eq!(ids, [("gone_db.a", Some("ca59c22e"))]);
}

#[test]
fn deployer_cannot_name_a_repository_of_its_own_for_a_checkpoint() {
    let mut world = with_staging(&[("orch.volumes.backup.to", "offsite")]);
    world.actor.rights = Rights {
        stacks: [SHOP.to_owned()].into(),
        ..Rights::of(Role::Deployer)
    };
    let grants = &mut world.actor.rights.grants;
    grants.data_sources.insert("staging".to_owned());
    let refusal = branch_db(&mut world, from_checkpoint("staging", "shop_own", true)).unwrap_err();
    assert!(refusal.contains("Branch.Checkpoint"), "{refusal}");
    branch_db(&mut world, from_checkpoint("staging", "offsite", true)).unwrap();
}
