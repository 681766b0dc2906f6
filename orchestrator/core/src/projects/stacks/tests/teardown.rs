//! Branches that come and go.

use orch_project::labels::{NAMESPACE, PROJECT};
use orch_project::plan::Deleted;
use orch_project::teardown::Teardown;

use super::*;
use crate::control::Upload;
use crate::control::stack::{StackCommand, current_stack, shared};
use crate::objects::artifact::{Blob, Platform};
use crate::objects::mount::MountSource;
use crate::objects::{Content, FileSpec, ImageRef, Labels, ServiceSpec};
use crate::tasks::schedule::canonical_architecture;
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::{network_spec, on_network, service_spec};

fn labels(key: &str, value: &str) -> Labels {
    [(key.to_owned(), value.to_owned())].into()
}

impl World {
    /// Pushes new content under a name, and returns its reference.
    fn push_image(&mut self, stack: Option<&str>, name: &str) -> String {
        let mut digest = Digest::LOWEST;
        digest.0[..8].copy_from_slice(&self.bench.state.version().to_be_bytes());
        let node = self.bench.state.nodes().next().unwrap();
        let host = node.description.as_ref().unwrap();
        let upload = Upload {
            node: node.id.clone(),
            blobs: vec![Blob { digest, size: 1 }],
            platform: Some(Platform {
                os: host.os.clone(),
                architecture: canonical_architecture(&host.architecture).to_owned(),
            }),
            volumes: Vec::new(),
            name: Some(name.to_owned()),
            stack: stack.map(str::to_owned),
        };
        self.run(Command::PutArtifact(upload)).unwrap();
        format!("{name}@{digest}")
    }

    fn has_image(&self, name: &str) -> bool {
        self.bench
            .state
            .pushed_image(&ImageRef::parse(name))
            .is_some()
    }

    fn add_file(&mut self, kind: FileKind, name: String, labels: Labels) {
        let spec = FileSpec {
            name,
            labels,
            data: Content(vec![1]),
            is_template: false,
        };
        self.run(Command::CreateFile { kind, spec }).unwrap();
    }

    fn submit_for(&mut self, stack: &str, mut submission: Submission) -> PlanId {
        submission.stack = stack.to_owned();
        submission.version = current_stack(&self.bench.state, stack).version;
        self.submit(submission).unwrap()
    }

    fn deploy_branch(&mut self, stack: &str, spec: ServiceSpec) {
        let up = self.deployment(Deployment::default(), vec![spec], Graph::default());
        self.submit_for(stack, up);
        self.settle();
        self.wait(10);
        self.settle();
    }

    fn teardown(&self, name: &str) -> Removal {
        let stack = current_stack(&self.bench.state, name);
        let shared = shared(&self.bench.state, &stack);
        Teardown::new(name, &stack.record, &shared, &Names::new()).removal
    }

    /// Carries a removal out, across an election. The nodes report these `errors`.
    fn remove_branch(&mut self, stack: &str, removal: Removal, errors: &[&str]) {
        let id = self.submit_for(
            stack,
            self.request(Operation::Remove(removal), Graph::default()),
        );
        self.elect();
        self.settle();
        let deleted = Deleted {
            errors: errors.iter().map(|error| (*error).to_owned()).collect(),
            ..Deleted::default()
        };
        let report = StackCommand::ReportDeletion {
            stack: stack.to_owned(),
            id: id.clone(),
            deleted,
        };
        self.run(Command::Stack(report)).unwrap();
        self.settle();
        let plan = self.plan(&id);
        assert!(
            plan.has_ended() && plan.has_failed() != errors.is_empty(),
            "{plan:#?}"
        );
    }

    fn await_sweep(&mut self) {
        self.wait(200);
        self.settle();
    }
}

fn web(stack: &str, image: &str) -> ServiceSpec {
    let spec = with_volume(
        service_spec(&format!("{stack}_web"), 1),
        &format!("{stack}_data"),
    );
    let mut spec = with_labels(
        spec,
        &[(NAMESPACE, stack), ("orchctl.compose.flag.backup", "off")],
    );
    let container = &mut spec.task.container;
    (container.image, container.labels) = (image.to_owned(), labels(PROJECT, stack).into());
    if let MountSource::Volume { labels: own, .. } = &mut container.mounts[0].source {
        *own = labels(NAMESPACE, stack);
    }
    spec
}

#[test]
fn hundred_branches_leave_no_stored_object() {
    let mut world = World::new();
    let first = world.bench.state.counts();
    for number in 0..100 {
        let stack = &format!("pr-{number}");
        let mut network = network_spec(&format!("{stack}_default"), None);
        network.labels = labels(NAMESPACE, stack);
        let network = world
            .bench
            .write(|tx| control::create_network(tx, network))
            .unwrap();
        world.add_file(
            FileKind::Secret,
            format!("{stack}_key"),
            labels(NAMESPACE, stack),
        );
        world.add_file(
            FileKind::Config,
            format!("{stack}_home"),
            labels("orch.compose.node", "node"),
        );
        for tag in ["a", "a", "b"] {
            let image = world.push_image(Some(stack), &format!("web:{number}{tag}"));
            world.deploy_branch(stack, on_network(web(stack, &image), &network));
        }
        world.push_image(Some(stack), &format!("never-run:{number}"));
        let all = world.teardown(stack);
        let mut down = Removal {
            services: all.services.clone(),
            ..Removal::default()
        };
        match number % 5 {
            0 => world.deploy_branch(stack, web(stack, BROKEN)),
            1 => world.remove_branch(stack, down, &[]),
            2 => {
                down.volumes = all.volumes;
                world.remove_branch(stack, down, &[]);
                world.await_sweep();
            }
            3 => world.remove_branch(stack, all, &["node n2: it does not respond"]),
            _ => {}
        }
        world.remove_branch(stack, world.teardown(stack), &[]);
        assert_eq!(world.bench.state.artifacts().count(), 0, "{stack}");
    }
    world.await_sweep();
    assert_eq!(world.bench.state.counts(), first);
}

#[test]
fn common_image_goes_with_its_last_project_and_one_pushed_by_hand_stays() {
    let mut world = World::new();
    world.push_image(Some("a"), "base:1");
    let base = world.push_image(None, "base:1");
    world.deploy_branch("a", web("a", &base));
    for stack in ["a", "b"] {
        world.push_image(Some(stack), "app:1");
    }
    for (stack, stays) in [("a", true), ("b", false)] {
        world.remove_branch(stack, world.teardown(stack), &[]);
        assert_eq!(world.has_image("app:1"), stays);
    }
    assert!(world.has_image("base:1"));
}

#[test]
fn what_another_service_uses_stays_until_that_is_gone() {
    let mut world = World::new();
    let image = world.push_image(Some("a"), "app:1");
    world.deploy_branch("a", web("a", &image));
    let mut other = with_volume(service_spec("other", 1), "a_data");
    other.task.container.image = image;
    let other = world.bench.create(other);
    let removal = world.teardown("a");
    assert!(removal.volumes.is_empty() && removal.images.is_empty());
    world.remove_branch("a", removal, &[]);
    world.run(Command::RemoveService(other)).unwrap();
    let removal = world.teardown("a");
    assert!(removal.volumes.contains("a_data") && removal.images.contains("app:1"));
}

#[test]
fn deployment_of_another_service_ends_a_teardown() {
    let mut world = World::new();
    let image = world.push_image(Some(SHOP), "app:1");
    world.deploy_branch(SHOP, web(SHOP, &image));
    let removal = Removal {
        volumes: Names::new(),
        ..world.teardown(SHOP)
    };
    let id = world.submit_for(
        SHOP,
        world.request(Operation::Remove(removal), Graph::default()),
    );
    world.deploy_branch(SHOP, world.spec("db", 1));
    assert_eq!(world.plan(&id).interruption, Some(Interruption::Superseded));
    assert!(world.has_image("app:1") && world.bench.state.history(SHOP).count() == 2);
}
