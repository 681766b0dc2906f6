//! Sleep groups, from the reports of nodes to tasks and frontends.

mod addresses;
mod clients;
mod leftovers;
mod projects;
mod room;

use super::*;
use crate::base::ids::ServiceId;
use crate::cluster::consensus::Group;
use crate::cluster::dispatch::{Publication, assignment};
use crate::control::{self, Command, VolumeCommand};
use crate::monitoring::problems::{self, Kind, Subject};
use crate::objects::artifact::{Blob, Digest};
use crate::objects::mount::MountSource;
use crate::objects::node::NodeState;
use crate::objects::options::files::FILES;
use crate::objects::options::sleep::{AFTER, DEPENDS_ON};
use crate::objects::service::{ServiceMode, UpdateConfig, UpdateOrder, UpdateState};
use crate::objects::task::{RestartCondition, RestartPolicy};
use crate::objects::token::STACK;
use crate::objects::{Artifact, HostVolumes, ServiceSpec, VolumeMark};
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::{Bench, on_network, service_spec, with_labels};

struct Scene {
    bench: Bench,
    sleeper: Sleeper,
    publication: Publication,
    /// The groups with an open connection, and those with a held packet.
    open: Vec<&'static str>,
    held: Vec<&'static str>,
    silent: Option<NodeId>,
}

fn spec(name: &str, depends_on: &str) -> ServiceSpec {
    let (stack, _) = name.split_once('_').unwrap();
    let labels = [(STACK, stack), (AFTER, "1m"), (DEPENDS_ON, depends_on)];
    let mut spec = with_labels(service_spec(name, 1), &labels);
    spec.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    spec
}

impl Scene {
    fn new(nodes: u8) -> Self {
        let mut bench = Bench::with_nodes(nodes);
        bench.network("net", None);
        Self {
            bench,
            sleeper: Sleeper::default(),
            publication: Publication::default(),
            open: Vec::new(),
            held: Vec::new(),
            silent: None,
        }
    }

    fn deploy(&mut self, spec: ServiceSpec) -> ServiceId {
        let network = self.bench.state.network_by_name("net").unwrap().id.clone();
        let id = self.bench.create(on_network(spec, &network));
        self.wait(1);
        id
    }

    /// Deploys services whose peaks then turn out to be these tenths of a node.
    fn deploy_sized(&mut self, sizes: &[(&str, u64)]) {
        let ids = Vec::from_iter(sizes.iter().map(|(name, _)| self.deploy(spec(name, ""))));
        for (id, (_, tenths)) in ids.iter().zip(sizes) {
            self.set_peak(id, *tenths);
        }
    }

    fn set_peak(&mut self, id: &ServiceId, tenths: u64) {
        let node = self.bench.state.nodes().next().unwrap();
        let peak = self.bench.usage().memory(node).total.cast_unsigned() / 10 * tenths;
        self.bench
            .change(|tx| tx.update_stats(id, |stats| stats.peak_memory = Some(peak)));
    }

    /// The problems of nodes and networks.
    fn capacity_problems(&self) -> Vec<Kind> {
        let all = problems::all(&self.bench.state, &self.bench.reports, self.bench.now);
        let kinds = all.iter().map(|problem| problem.key.kind);
        kinds
            .filter(|kind| matches!(kind.subject(), Subject::Node | Subject::Network))
            .collect()
    }

    fn command(&mut self, command: Command) {
        self.bench
            .write(|tx| control::run(tx, command, &Group::default()))
            .unwrap();
    }

    /// A second in which nodes report their clients, but neither start nor stop a task.
    fn tick(&mut self) {
        self.bench.advance(TICK);
        let (state, now) = (self.bench.state.clone(), self.bench.now);
        let report = state.sleep_groups().map(|group| {
            let [is_open, is_holding] =
                [&self.open, &self.held].map(|names| names.contains(&group.name.as_str()));
            let client = (is_open || is_holding).then_some(Client::Shell);
            (
                group.name.clone(),
                Activity {
                    epoch: group.epoch,
                    is_open,
                    is_holding,
                    client,
                },
            )
        });
        let report = report.collect();
        for node in state
            .nodes()
            .filter(|node| Some(&node.id) != self.silent.as_ref())
        {
            self.sleeper.observe(&state, &node.id, &report, now);
        }
        self.bench.change(|tx| self.sleeper.review(tx, now));
        self.bench.step();
        let (state, node) = (&self.bench.state, self.bench.node(0));
        self.publication.follow(state).unwrap();
        let followed = self.publication.assignment(&node).unwrap();
        assert!(followed.same_content(&assignment(state, &node).unwrap()));
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.tick();
            self.bench.simulate_nodes();
        }
    }

    fn group(&self, name: &str) -> &SleepGroup {
        self.bench.state.sleep_group(&name.to_owned()).unwrap()
    }

    fn problems(&self, service: &str) -> Vec<Kind> {
        let state = &self.bench.state;
        let found = problems::of_service(
            state,
            state.service_by_name(service).unwrap(),
            self.bench.now,
        );
        found.iter().map(|problem| problem.key.kind).collect()
    }

    fn holds(&self) -> bool {
        crate::networking::network::common(&self.bench.state)
            .frontends
            .values()
            .all(|pool| pool.holds)
    }
}

#[test]
fn stack_stops_and_starts_in_order_and_its_migration_does_not_run_again() {
    let mut scene = Scene::new(2);
    let db = scene.deploy(spec("shop_db", ""));
    let migration = scene.deploy(spec("shop_migrate", "db"));
    let web = scene.deploy(spec("shop_web", "migrate"));
    scene
        .bench
        .report(&scene.bench.serving(&migration), TaskState::Complete);
    let node = scene.bench.serving(&web).node;
    scene.open.push("shop");
    scene.wait(90);
    scene.open.clear();
    scene.wait(55);
    assert!(!scene.holds());
    (0..10).for_each(|_| scene.tick());
    assert_eq!([&web, &db].map(|id| scene.bench.wanted(id).len()), [0, 1]);
    scene.wait(1);
    let version = scene.bench.state.version();
    scene.wait(100);
    assert!(scene.holds() && scene.bench.wanted(&db).is_empty());
    assert_eq!(
        (scene.bench.state.version(), scene.sleeper.due()),
        (version, None)
    );

    scene.held.push("shop");
    scene.tick();
    let desired = [&web, &db].map(|id| scene.bench.wanted(id)[0].desired);
    assert_eq!(desired, [DesiredState::Ready, DesiredState::Running]);
    scene.wait(30);
    assert_eq!(
        scene.group("shop").phase,
        SleepPhase::Waking,
        "the port does not accept the client yet"
    );
    scene.held.clear();
    scene.wait(1);
    assert_eq!(scene.group("shop").phase, SleepPhase::Awake);
    scene.open.push("shop");
    scene.wait(90);
    assert!(!scene.holds());
    assert_eq!(scene.bench.serving(&web).node, node);
    assert_eq!(scene.bench.tasks(&migration).len(), 1);
}

#[test]
fn silent_node_or_running_job_keeps_a_stack_awake_but_a_cycle_does_not() {
    let mut scene = Scene::new(2);
    let ids =
        [("shop_a", "b"), ("shop_b", "a")].map(|(name, other)| scene.deploy(spec(name, other)));
    scene.silent = Some(scene.bench.node(1));
    scene.command(Command::Sleep("shop".to_owned()));
    scene.wait(100);
    assert!(
        scene
            .group("shop")
            .setback
            .as_ref()
            .unwrap()
            .contains("has not reported")
    );
    let mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let job = scene.deploy(ServiceSpec {
        mode,
        ..spec("shop_job", "")
    });
    scene.silent = None;
    scene.wait(100);
    assert_eq!(scene.group("shop").phase, SleepPhase::Awake);
    scene
        .bench
        .report(&scene.bench.serving(&job), TaskState::Complete);
    scene.wait(3);
    assert!(ids.iter().all(|id| scene.bench.wanted(id).is_empty()));
    scene.command(Command::Wake("shop".to_owned()));
    scene.wait(1);
    assert!(ids.iter().all(|id| scene.bench.wanted(id)[0].is_serving()));
    assert_eq!(scene.bench.tasks(&job).len(), 1);
}

#[test]
fn deployment_wakes_a_stack_and_is_monitored() {
    let mut scene = Scene::new(1);
    let id = scene.deploy(spec("shop_web", ""));
    scene.wait(70);
    let mut service = scene.bench.service(&id);
    service.spec.task.force_update = 1;
    scene.command(Command::UpdateService {
        id: id.clone(),
        version: service.meta.version,
        spec: Box::new(service.spec),
        credentials: None,
    });
    scene.tick();
    scene
        .bench
        .report(&scene.bench.wanted(&id)[0], TaskState::Failed);
    assert_eq!(
        scene.bench.service(&id).update_status.unwrap().state,
        UpdateState::Paused
    );
}

#[test]
fn database_does_not_wake_without_its_data_and_clients_are_refused_in_the_end() {
    let mut scene = Scene::new(2);
    let id = scene.deploy(with_volume(spec("shop_db", ""), "data"));
    let home = usize::from(scene.bench.serving(&id).node != Some(scene.bench.node(0)));
    scene.wait(70);
    scene.bench.set_node(home, NodeState::Down);
    scene.held.push("shop");
    scene.wait(125);
    assert!(scene.bench.wanted(&id)[0].node.is_none() && !scene.holds());
}

#[test]
fn volumes_of_all_sleeping_replicas_are_in_use() {
    let mut scene = Scene::new(1);
    let mut db = with_volume(spec("shop_db", ""), "data{{.Task.Slot}}");
    db.mode = ServiceMode::Replicated { replicas: 2 };
    let id = scene.deploy(db);
    scene.wait(70);
    assert!(scene.bench.wanted(&id).is_empty());
    let removed = ["data1", "data2", "data3"].map(|name| {
        let command = Command::Volume(VolumeCommand::Remove(name.to_owned()));
        scene
            .bench
            .write(|tx| control::run(tx, command, &Group::default()))
            .is_ok()
    });
    assert_eq!(removed, [false, false, true]);
    scene.bench.scale(&id, 0);
    scene.wait(1);
    let users = crate::volumes::volume_lifecycle::users_by_volume(&scene.bench.state, ["data2"]);
    assert!(users.contains_key("data2"));
}

#[test]
fn directory_that_is_first_written_while_falling_asleep_is_tracked() {
    let mut scene = Scene::new(1);
    let (node, digest) = (scene.bench.node(0), Digest([1; 32]));
    let mut db = with_volume(spec("shop_db", ""), "data");
    if let MountSource::Volume { labels, .. } = &mut db.task.container.mounts[0].source {
        labels.insert(FILES.to_owned(), digest.to_string());
    }
    scene.bench.change(|tx| {
        tx.put(Artifact {
            id: digest,
            meta: crate::objects::Meta::default(),
            blobs: vec![Blob { digest, size: 1 }],
            platform: None,
            volumes: Vec::new(),
            names: [].into(),
            holders: [].into(),
            loaded: [].into(),
            unconfirmed: [].into(),
        });
    });
    let id = scene.deploy(db);
    scene.wait(70);
    assert!(scene.bench.wanted(&id).is_empty());
    let owners = [vec![VolumeMark::of("data")], Vec::new()].map(|unchanged| {
        let volumes = HostVolumes {
            unchanged: unchanged.into_iter().collect(),
            ..HostVolumes::of(["data".to_owned()].into())
        };
        scene
            .bench
            .write(|tx| control::report_volumes(tx, &node, volumes))
            .unwrap();
        scene.bench.step();
        scene.bench.state.volume_by_name("data")?.owner().cloned()
    });
    assert_eq!(owners, [None, Some(node)]);
}

#[test]
fn longest_idle_stack_makes_room_and_without_one_the_client_is_refused() {
    let mut scene = Scene::new(1);
    scene.deploy_sized(&[("c_web", 4), ("b_web", 4), ("a_web", 4)]);
    scene.command(Command::Sleep("c".to_owned()));
    scene.wait(32);
    scene.held.push("c");
    scene.wait(4);
    let phases = ["a", "b", "c"].map(|name| scene.group(name).phase);
    assert_eq!(
        phases,
        [SleepPhase::Awake, SleepPhase::Asleep, SleepPhase::Waking]
    );
    assert_eq!(scene.problems("b_web"), []);
    (scene.open, scene.held) = (vec!["a", "c"], vec!["b"]);
    scene.wait(30);
    assert_eq!(scene.group("b").phase, SleepPhase::Refused);
    assert_eq!(scene.problems("b_web"), [Kind::WakeRefused]);
    assert!(
        scene
            .group("b")
            .setback
            .as_ref()
            .unwrap()
            .contains("no idle stack")
    );
}

#[test]
fn four_stacks_start_at_once() {
    let mut scene = Scene::new(1);
    let names = ["a", "b", "c", "d", "e"];
    let ids = names.map(|name| scene.deploy(spec(&format!("{name}_web"), "")));
    scene.wait(70);
    scene.held.extend(names);
    (0..10).for_each(|_| scene.tick());
    let started = |scene: &Scene| ids.iter().flat_map(|id| scene.bench.wanted(id)).count();
    assert_eq!(started(&scene), 4);
    scene.wait(2);
    assert_eq!(started(&scene), 5);
}

#[test]
fn small_stack_does_not_overtake_one_that_has_waited_long_for_memory() {
    let mut scene = Scene::new(1);
    scene.deploy_sized(&[("slow_web", 5), ("large_web", 7), ("small_web", 1)]);
    scene.wait(70);
    for name in ["slow", "large", "small"] {
        scene.held.push(name);
        (0..12).for_each(|_| scene.tick());
    }
    assert_eq!(scene.group("small").phase, SleepPhase::Queued);
    scene.held.remove(0);
    scene.wait(50);
    let phases = ["slow", "large", "small"].map(|name| scene.group(name).phase);
    assert_eq!(
        phases,
        [SleepPhase::Asleep, SleepPhase::Waking, SleepPhase::Waking]
    );
}

#[test]
fn volume_of_a_sleeper_that_starts_first_is_tracked() {
    let mut db = with_volume(spec("shop_db", ""), "data");
    db.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    let mut scene = Scene::new(1);
    scene.deploy(db);
    assert!(scene.bench.state.volume_by_name("data").is_some());
}
