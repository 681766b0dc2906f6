//! The networks, secrets and configs of a deployment, and Swarm's rules for `stack deploy`.

use orch_project::graph::Graph;
use orch_project::labels::{NAMESPACE, PROJECT};
use orch_project::plan::{Action, Effect, Kind};
use orch_project::planner::MAX_SERVICES;
use orch_project::request::{Deployment, Operation, Removal, Verb};

use super::world::{BROKEN, SHOP, World, graph, name};
use crate::base::ids::FileId;
use crate::control::stack::{PlannedNetwork, Resources, Submission};
use crate::control::{Actor, Command};
use crate::objects::encryption::EncryptedOption;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::net::Protocol;
use crate::objects::service::{PortConfig, PublishMode, ServiceMode};
use crate::objects::token::Role;
use crate::objects::{Content, FileKind, FileMount, FileSpec, Labels, NetworkSpec, ServiceSpec};
use crate::testing::fixture::{network_spec, on_network, service_spec, with_labels};

const LAN: &str = "shop_lan";
const KEY: &str = "shop_key";

/// A project whose `web` depends on `db`. Both are on one network, and read one secret.
struct Files {
    network: NetworkSpec,
    secret: &'static str,
    verb: Verb,
    keys: Vec<&'static str>,
}

impl Files {
    fn new(subnet: &str, secret: &'static str) -> Self {
        let mut network = network_spec(LAN, Some(subnet));
        network.labels = labels();
        Self {
            network,
            secret,
            verb: Verb::Up,
            keys: vec!["db", "web"],
        }
    }

    fn request(&self, world: &World) -> Submission {
        let secret = FileSpec {
            name: KEY.to_owned(),
            labels: labels(),
            data: Content(self.secret.into()),
            is_template: false,
        };
        let network = PlannedNetwork::Declared(self.network.clone());
        let resources = Resources {
            networks: [(LAN.to_owned(), network)].into(),
            secrets: [(KEY.to_owned(), secret)].into(),
            ..Resources::default()
        };
        let specs = self
            .keys
            .iter()
            .map(|key| self.spec(world, &resources, key));
        let deployment = Deployment {
            verb: self.verb,
            ..Deployment::default()
        };
        let submission = world.deployment(deployment, specs.collect(), graph(&[("web", "db")]));
        Submission {
            resources,
            ..submission
        }
    }

    fn spec(&self, world: &World, resources: &Resources, key: &str) -> ServiceSpec {
        let network = resources.reference(&world.bench.state, LAN).unwrap();
        let spec = with_labels(service_spec(&name(key), 1), &[(NAMESPACE, SHOP)]);
        let mut spec = on_network(spec, &network);
        let container = &mut spec.task.container;
        if self.verb != Verb::Swarm {
            container.labels.insert(PROJECT.to_owned(), SHOP.to_owned());
        }
        container.files.push(FileMount {
            file: FileId::LOWEST,
            kind: FileKind::Secret,
            source: KEY.to_owned(),
            target: "key".to_owned(),
            uid: 0,
            gid: 0,
            mode: 0o444,
        });
        if key == "job" {
            spec.mode = ServiceMode::ReplicatedJob {
                max_concurrent: 1,
                total_completions: 1,
            };
        }
        spec
    }

    fn deploy(&self, world: &mut World) {
        let id = world.submit(self.request(world)).unwrap();
        world.settle();
        let plan = world.plan(&id);
        assert!(plan.has_ended() && !plan.has_failed(), "{plan:#?}");
    }
}

fn labels() -> Labels {
    [(NAMESPACE.to_owned(), SHOP.to_owned())].into()
}

fn spec_of<'a>(submission: &'a mut Submission, key: &str) -> &'a mut ServiceSpec {
    &mut submission.services.get_mut(&name(key)).unwrap().spec
}

/// The address and the secret of a service's one running task.
fn running(world: &World, key: &str) -> String {
    let (state, service) = (&world.bench.state, world.service(key).unwrap());
    let tasks = state.tasks_of(Some(&service.id));
    let [task] = Vec::from_iter(tasks.filter(|task| task.is_serving()))[..] else {
        panic!("{key} does not have one running task");
    };
    let network = state.network_by_name(LAN).unwrap();
    let address = task.addresses_in(&network.id).next().unwrap().to_string();
    let secret = state.file(&task.spec.container.files[0].file).unwrap();
    let content = String::from_utf8_lossy(&secret.spec.data.0);
    format!("{} {content}", &address[..5])
}

fn refusal(world: &mut World, submission: Submission) -> String {
    let before = world.bench.state.clone();
    let error = world.submit(submission).unwrap_err();
    assert!(world.bench.state == before, "{error}");
    error.to_string()
}

#[test]
fn refused_deployment_creates_and_changes_nothing() {
    let mut world = World::new();
    for files in [
        Files::new("10.71.0.0/24", "old"),
        Files::new("10.72.0.0/24", "new"),
    ] {
        let mut invalid = files.request(&world);
        spec_of(&mut invalid, "web").task.container.image.clear();
        assert!(refusal(&mut world, invalid).starts_with("service shop_web: "));
        let mut large = files.request(&world);
        if let Operation::Deploy(deployment) = &mut large.request.operation {
            deployment.orphans = (0..MAX_SERVICES).map(|n| n.to_string()).collect();
        }
        assert!(refusal(&mut world, large).contains("at most"));
        files.deploy(&mut world);
    }
}

#[test]
fn preview_lists_each_refused_object_once() {
    let world = World::new();
    let mut submission = Files::new("10.71.0.0/24", "old").request(&world);
    let needs_encryption = false;
    submission.resources = Resources {
        networks: [(
            LAN.to_owned(),
            PlannedNetwork::External { needs_encryption },
        )]
        .into(),
        ..Resources::default()
    };
    let placement = &mut spec_of(&mut submission, "web").task.placement;
    placement.constraints.push("node.hostname==none".to_owned());
    let tried = submission.preview(&world.bench.state, world.bench.now);
    let refusals = tried.unwrap().refusals;
    assert_eq!(
        Vec::from_iter(refusals.iter().map(|it| it.name.as_str())),
        [LAN, KEY, "shop_web"]
    );
}

#[test]
fn new_secret_reaches_each_service_in_its_turn_and_no_plan() {
    let mut world = World::new();
    Files::new("10.71.0.0/24", "old").deploy(&mut world);
    let mut submission = Files::new("10.71.0.0/24", "swordfish").request(&world);
    spec_of(&mut submission, "db").task.container.image = BROKEN.to_owned();
    let id = world.submit(submission).unwrap();
    world.settle();
    let first = &world.plan(&id).steps[0];
    assert_eq!(first.action, Action::Provide(Kind::Secret));
    assert_eq!(first.effect, Some(Effect::Changed));
    assert_eq!(running(&world, "web"), "10.71 old");
    let stored = rmp_serde::to_vec_named(&**world.bench.state.plan_input(&id).unwrap()).unwrap();
    assert!(!String::from_utf8_lossy(&stored).contains("swordfish"));
    Files::new("10.71.0.0/24", "swordfish").deploy(&mut world);
    assert_eq!(running(&world, "web"), "10.71 swordfish");
}

#[test]
fn changed_subnet_replaces_the_network_and_reruns_no_other_job() {
    let mut world = World::new();
    let mut files = Files::new("10.71.0.0/24", "old");
    files.keys.push("job");
    files.deploy(&mut world);
    let runs = |world: &World| {
        let tasks = world
            .bench
            .state
            .tasks_of(Some(&world.service("job").unwrap().id));
        Vec::from_iter(tasks.map(|task| task.id.clone()))
    };
    let before = runs(&world);
    // The second one overlaps the first.
    for subnet in ["10.72.0.0/24", "10.72.0.0/16"] {
        Files::new(subnet, "old").deploy(&mut world);
        assert_eq!(running(&world, "db"), "10.72 old");
        assert_eq!(running(&world, "web"), "10.72 old");
    }
    assert_eq!(runs(&world), before);
}

#[test]
fn replacement_survives_an_election_and_is_continued_after_a_cancellation() {
    for is_canceled in [false, true] {
        let mut world = World::new();
        Files::new("10.71.0.0/24", "old").deploy(&mut world);
        let files = Files::new("10.72.0.0/24", "old");
        let id = world.submit(files.request(&world)).unwrap();
        world.elect();
        if is_canceled {
            world.cancel(&id);
            files.deploy(&mut world);
        }
        world.settle();
        assert_eq!(running(&world, "web"), "10.72 old");
    }
}

#[test]
fn network_is_not_replaced_under_a_service_that_the_command_leaves_out() {
    let mut world = World::new();
    Files::new("10.71.0.0/24", "old").deploy(&mut world);
    let mut files = Files::new("10.72.0.0/24", "new");
    files.keys = vec!["db"];
    let submission = files.request(&world);
    assert!(refusal(&mut world, submission).contains("service shop_web uses it"));
}

#[test]
fn plain_network_that_is_declared_as_encrypted_is_refused() {
    let mut world = World::new();
    let mut files = Files::new("10.71.0.0/24", "old");
    files.deploy(&mut world);
    files.network.encrypted = Some(EncryptedOption::default());
    for verb in [Verb::Up, Verb::Swarm] {
        files.verb = verb;
        let submission = files.request(&world);
        assert!(refusal(&mut world, submission).contains("update --encrypted shop_lan"));
    }
}

#[test]
fn services_of_a_new_encrypted_network_wait_for_the_tunnels_but_not_for_ever() {
    let mut world = World::new();
    let mut files = Files::new("10.71.0.0/24", "old");
    files.network.encrypted = Some(EncryptedOption::default());
    world.submit(files.request(&world)).unwrap();
    world.settle();
    assert!(world.service("db").is_none());
    world.wait(13);
    world.settle();
    assert!(world.service("db").is_some());
}

#[test]
fn resources_need_the_callers_rights() {
    let mut world = World::new();
    world.actor = Actor::with_role(Role::Deployer);
    world.actor.rights.stacks.insert(SHOP.to_owned());
    let submission = Files::new("10.71.0.0/24", "old").request(&world);
    assert!(refusal(&mut world, submission).contains("a fixed subnet"));
}

#[test]
fn stack_keeps_its_networks_and_gets_no_record() {
    let mut world = World::new();
    let mut files = Files::new("10.71.0.0/24", "old");
    files.verb = Verb::Swarm;
    let id = world.submit(files.request(&world)).unwrap();
    assert!(world.service("db").is_some() && world.service("web").is_none());
    world.settle();
    files.network = Files::new("10.72.0.0/24", "old").network;
    files.secret = "new";
    world.submit(files.request(&world)).unwrap();
    world.settle();
    // As in Swarm, the update of `db` lasts until its new task has been monitored.
    assert_eq!(running(&world, "web"), "10.71 old");
    world.wait(10);
    world.settle();
    assert_eq!(running(&world, "web"), "10.71 new");
    assert!(world.bench.state.stack_by_name(SHOP).is_none());
    assert_eq!(world.bench.state.history(SHOP).count(), 0);
    world.wait(200);
    world.settle();
    assert!(world.bench.state.stack_plan(&id).is_none());
}

#[test]
fn stack_without_conditions_is_deployed_and_pruned_at_once() {
    let mut world = World::new();
    let mut files = Files::new("10.71.0.0/24", "old");
    files.verb = Verb::Swarm;
    files.deploy(&mut world);
    files.keys = vec!["web", "job"];
    let mut submission = files.request(&world);
    submission.request.dependencies = Graph::default();
    for key in &files.keys {
        let graph = &mut submission.request.dependencies;
        graph.0.entry(name(key)).or_default();
    }
    if let Operation::Deploy(deployment) = &mut submission.request.operation {
        deployment.orphans.insert(name("db"));
    }
    let id = world.submit(submission).unwrap();
    assert!(world.plan(&id).has_ended() && world.service("db").is_none());
}

#[test]
fn stack_does_not_take_a_projects_service_off_its_data() {
    let mut world = World::new();
    let mut files = Files::new("10.71.0.0/24", "old");
    let with_data = |mut submission: Submission| {
        let container = &mut spec_of(&mut submission, "db").task.container;
        container.mounts.push(Mount {
            target: "/data".to_owned(),
            source: MountSource::bind("/srv/db".to_owned()),
            read_only: false,
        });
        submission
    };
    world.submit(with_data(files.request(&world))).unwrap();
    world.settle();
    files.verb = Verb::Swarm;
    let submission = files.request(&world);
    assert!(refusal(&mut world, submission).contains("without its data at /data"));
    world.submit(with_data(files.request(&world))).unwrap();
}

#[test]
fn dry_run_of_a_removal_keeps_what_another_service_uses() {
    let mut world = World::new();
    Files::new("10.71.0.0/24", "old").deploy(&mut world);
    for (keys, kept) in [(&["web"][..], 2), (&["web", "db"], 0)] {
        let removal = Removal {
            services: keys.iter().map(|key| name(key)).collect(),
            secrets: [KEY.to_owned()].into(),
            networks: [LAN.to_owned()].into(),
            ..Removal::default()
        };
        let request = world.request(Operation::Remove(removal), Graph::default());
        let tried = request.preview(&world.bench.state, world.bench.now);
        let mut steps = tried.unwrap().plan.steps;
        steps.retain(|step| matches!(step.effect, Some(Effect::Kept(_))));
        assert_eq!(steps.len(), kept, "{steps:?}");
    }
}

#[test]
fn run_is_not_refused_for_a_port_that_it_does_not_publish() {
    let mut world = World::new();
    let port = PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: Some(8000),
        mode: PublishMode::Ingress,
    };
    let mut spec = Box::new(service_spec("other", 1));
    spec.endpoint.ports.push(port.clone());
    let credentials = None;
    world
        .run(Command::CreateService { spec, credentials })
        .unwrap();
    let mut files = Files::new("10.71.0.0/24", "old");
    for (verb, refusals) in [(Verb::Up, 1), (Verb::Run, 0)] {
        files.verb = verb;
        let mut submission = files.request(&world);
        spec_of(&mut submission, "web")
            .endpoint
            .ports
            .push(port.clone());
        if let (Verb::Run, Operation::Deploy(deployment)) =
            (verb, &mut submission.request.operation)
        {
            deployment.services.remove(&name("web"));
        }
        let tried = submission.preview(&world.bench.state, world.bench.now);
        assert_eq!(tried.unwrap().refusals.len(), refusals);
    }
}
