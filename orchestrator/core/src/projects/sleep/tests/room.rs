//! Deployments on a full node, and stacks that compete for it.

use orch_project::branch::{Branch, DataSource, Egress};
use orch_project::readiness::{Baseline, Goal, Readiness, Wait, WaitKind, judge};
use orch_project::request::{Deployment, Operation, Request};

use super::*;
use crate::control::stack::{StackCommand, Submission, current_stack};
use crate::objects::stack::PlannedService;
use crate::objects::token::Role;
use crate::store::usage::{Fill, NodeSample, TaskSample};
use crate::tasks::monitor::Monitor;
use crate::tasks::orchestrate::service_view;

impl Scene {
    /// The stacks `a` and `b` fill the only node, and `a` has been idle for longer.
    fn full() -> Self {
        let mut scene = Self::new(1);
        scene.deploy_sized(&[("a_web", 4), ("b_web", 4)]);
        scene
    }

    fn id(&self, service: &str) -> ServiceId {
        self.bench
            .state
            .service_by_name(service)
            .unwrap()
            .id
            .clone()
    }

    /// What `up --wait` says about a service.
    fn wait_of(&self, id: &ServiceId) -> Option<Wait> {
        let view = service_view(&self.bench.state, &self.bench.service(id));
        match judge(&view, &Baseline::default(), Goal::Ready) {
            Readiness::Waiting(wait) => Some(wait),
            Readiness::Ready(_) => None,
            Readiness::Failed(failure) => panic!("{failure:?}"),
        }
    }

    fn asleep(&self) -> Vec<&str> {
        let groups = self.bench.state.sleep_groups();
        let asleep = groups.filter(|group| group.phase.is_stopped());
        asleep.map(|group| group.name.as_str()).collect()
    }

    /// The node reports that its running tasks use this percentage of its memory, in equal parts.
    fn sample(&mut self, percent: u64) {
        let (mut usage, node) = (self.bench.usage(), self.bench.node(0));
        let running = Vec::from_iter(self.bench.state.tasks().filter(|task| task.is_serving()));
        let (used, total) = ((4 << 30) * percent / 100, 4 << 30);
        let each = TaskSample {
            memory: Some(used / running.len() as u64),
            ..TaskSample::default()
        };
        let sample = NodeSample {
            memory: Some(Fill { used, total }),
            tasks: running.iter().map(|task| (task.id.clone(), each)).collect(),
            ..NodeSample::default()
        };
        usage.record(&node, sample, self.bench.now);
        self.bench.reports = usage.reports().clone();
    }

    fn estimate(&self, id: &ServiceId) -> Option<u64> {
        self.bench.state.stats_of(id)?.estimated_memory
    }
}

#[test]
fn new_branch_starts_only_after_the_longest_idle_one_has_stopped() {
    let mut scene = Scene::full();
    scene.wait(35);
    scene.sample(80);
    let new = scene.deploy(spec("c_web", ""));
    let wait = scene.wait_of(&new).unwrap();
    assert_eq!(wait.kind, WaitKind::InProgress);
    assert!(wait.message.contains("it needs 1638 MiB"), "{wait:?}");
    (0..5).for_each(|_| scene.tick());
    assert_eq!(scene.asleep(), ["a"]);
    assert_eq!(scene.bench.wanted(&new)[0].node, None, "a has not exited");
    scene.wait(2);
    assert_eq!((scene.wait_of(&new), scene.asleep()), (None, vec!["a"]));
    assert_eq!(scene.capacity_problems(), []);
}

#[test]
fn without_room_a_branch_fails_and_sleeps_but_other_services_start() {
    let mut scene = Scene::full();
    scene.open = vec!["a", "b"];
    let new = scene.deploy(spec("c_web", ""));
    let plain = scene.deploy(service_spec("plain", 0));
    scene.set_peak(&plain, 4);
    scene.bench.scale(&plain, 1);
    let mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let job = scene.deploy(ServiceSpec {
        mode,
        ..spec("c_migrate", "")
    });
    assert_eq!(scene.wait_of(&plain), None);
    assert!(scene.bench.wanted(&job)[0].awaits_memory());
    scene.wait(20);
    let wait = scene.wait_of(&new).unwrap();
    assert_eq!(wait.kind, WaitKind::Stalled);
    assert!(wait.message.contains("no idle stack"), "{wait:?}");
    assert_eq!(scene.problems("c_web"), [Kind::ServiceDown]);
    assert_eq!(scene.capacity_problems(), [Kind::MemoryShortage]);
    scene.wait(45);
    assert_eq!(scene.asleep(), ["c"]);

    scene.bench.scale(&plain, 0);
    scene.open.clear();
    scene.command(Command::Wake("c".to_owned()));
    scene.wait(40);
    assert_eq!(scene.wait_of(&new), None);
    assert!(scene.bench.wanted(&job)[0].is_serving());
}

#[test]
fn redeployment_makes_room_only_if_it_needs_more() {
    type Change = fn(&mut ServiceSpec);
    let changes: [(Change, &[&str]); 4] = [
        (|spec| spec.task.force_update = 1, &[]),
        (
            |spec| spec.mode = ServiceMode::Replicated { replicas: 2 },
            &["a"],
        ),
        (
            |spec| {
                spec.task.force_update = 1;
                spec.update.get_or_insert_default().order = UpdateOrder::StartFirst;
            },
            &["a"],
        ),
        (
            |spec| spec.task.resources.reservations.memory_bytes = 7 << 29,
            &["a"],
        ),
    ];
    for (change, asleep) in changes {
        let mut scene = Scene::full();
        let (other, id) = (scene.id("a_web"), scene.id("b_web"));
        let reserve =
            |spec: &mut ServiceSpec| spec.task.resources.reservations.memory_bytes = 1 << 30;
        scene.bench.update(&other, reserve).unwrap();
        scene.wait(35);
        scene.bench.update(&id, change).unwrap();
        scene.wait(15);
        assert_eq!((scene.wait_of(&id), &scene.asleep()[..]), (None, asleep));
    }
}

#[test]
fn estimate_is_from_branches_of_the_same_data_or_else_from_their_source() {
    let mut scene = Scene::new(3);
    let source = scene.deploy(with_labels(service_spec("prod_web", 1), &[(STACK, "prod")]));
    scene.set_peak(&source, 5);
    scene.deploy_sized(&[("empty_web", 1)]);
    let branch = |scene: &mut Scene, name: &str| {
        let mut stack = current_stack(&scene.bench.state, name);
        stack.record.branch = Some(Branch {
            source: DataSource {
                stack: "prod".to_owned(),
                is_backup: false,
                checkpoint: None,
            },
            earlier_sources: [].into(),
            egress: Egress::Open,
            copies: [].into(),
            checkpoint: None,
        });
        scene.bench.change(|tx| tx.put(stack));
        scene.deploy(spec(&format!("{name}_web"), ""))
    };
    let tenths = |scene: &Scene, id| scene.estimate(id).map(|bytes| bytes / ((4 << 30) / 10));
    let first = branch(&mut scene, "a");
    assert_eq!(tenths(&scene, &first), Some(5));

    // A sample from its start says little, but a later one ends the estimate.
    let mut monitor = Monitor::default();
    for (seconds, expected) in [(0, Some(5)), (30, None)] {
        scene.wait(seconds);
        let (mut usage, now) = (scene.bench.usage(), scene.bench.now);
        let task = scene.bench.serving(&first);
        let of_task = TaskSample {
            memory: Some(1 << 30),
            ..TaskSample::default()
        };
        let sample = NodeSample {
            tasks: [(task.id.clone(), of_task)].into(),
            ..NodeSample::default()
        };
        let node = task.node.unwrap();
        usage.record(&node, sample, now);
        monitor.observe(&usage, &node, now);
        scene.bench.change(|tx| monitor.review(tx, now));
        assert_eq!(tenths(&scene, &first), expected);
    }
    let second = branch(&mut scene, "b");
    assert_eq!(scene.estimate(&second), Some(1 << 30));
    let mut unrelated = spec("blog_web", "");
    unrelated.task.container.image = "blog:1".to_owned();
    let unrelated = scene.deploy(unrelated);
    assert_eq!(scene.estimate(&unrelated), None);
}

#[test]
fn service_without_an_estimate_makes_room_for_a_default() {
    for (percent, asleep) in [(85, &[][..]), (89, &["a"])] {
        let mut scene = Scene::new(1);
        scene.deploy(spec("a_web", ""));
        scene.wait(35);
        scene.sample(percent);
        scene.deploy(spec("b_db", ""));
        scene.wait(3);
        assert_eq!(scene.asleep(), asleep);
    }
}

#[test]
fn stacks_in_use_stay_awake_between_their_requests() {
    let mut scene = Scene::new(1);
    scene.deploy_sized(&[("a_web", 4), ("b_web", 4), ("c_web", 4)]);
    scene.command(Command::Sleep("c".to_owned()));
    scene.wait(2);
    scene.held.push("c");
    for _ in 0..8 {
        scene.open = vec!["a", "b"];
        scene.wait(1);
        scene.open.clear();
        scene.wait(7);
        assert_eq!(scene.asleep(), ["c"]);
    }
    assert_eq!(scene.capacity_problems(), [Kind::MemoryShortage]);
}

#[test]
fn frequent_evictions_are_a_problem_although_no_client_is_refused() {
    let mut scene = Scene::new(1);
    scene.deploy_sized(&[("a_web", 6), ("b_web", 6)]);
    scene.command(Command::Sleep("b".to_owned()));
    scene.wait(2);
    for name in ["b", "a", "b"] {
        assert_eq!(scene.capacity_problems(), []);
        scene.command(Command::Wake(name.to_owned()));
        scene.wait(50);
        assert_eq!(scene.group(name).phase, SleepPhase::Awake);
    }
    assert_eq!(scene.capacity_problems(), [Kind::MemoryShortage]);
    scene.bench.advance(Duration::from_mins(30));
    assert_eq!(scene.capacity_problems(), []);
}

#[test]
fn branch_that_can_never_fit_evicts_nobody_and_takes_the_fix_for_its_leak() {
    let mut scene = Scene::full();
    let id = scene.id("b_web");
    let mut monitor = Monitor::default();
    let mut measure = |scene: &mut Scene, percent| {
        scene.sample(percent);
        let (node, now) = (scene.bench.node(0), scene.bench.now);
        monitor.observe(&scene.bench.usage(), &node, now);
        scene.bench.change(|tx| monitor.review(tx, now));
    };
    scene.wait(35);
    measure(&mut scene, 20);
    scene.command(Command::ForceSleep("b".to_owned()));
    scene.wait(2);
    scene.set_peak(&id, 11);
    scene.command(Command::Wake("b".to_owned()));
    scene.wait(17);
    assert_eq!(scene.asleep(), ["b"]);
    assert_eq!(scene.capacity_problems(), [Kind::MemoryShortage]);

    let mut spec = scene.bench.service(&id).spec.clone();
    spec.task.container.image = "fixed".to_owned();
    let deployment = Deployment {
        services: [spec.name.clone()].into(),
        ..Deployment::default()
    };
    let planned = PlannedService {
        spec,
        credentials: None,
    };
    scene.wait(5);
    scene.open = vec!["a", "b"];
    scene.command(Command::Stack(StackCommand::Submit(Box::new(Submission {
        version: current_stack(&scene.bench.state, "b").version,
        stack: "b".to_owned(),
        request: Request {
            operation: Operation::Deploy(deployment),
            dependencies: orch_project::graph::Graph::default(),
            stop_timeout_seconds: None,
        },
        services: [("b_web".to_owned(), planned)].into(),
        resources: control::stack::Resources::default(),
        actor: control::Actor::with_role(Role::Admin),
        origin: orch_project::history::Origin::default(),
    }))));
    scene.wait(5);
    assert_eq!(scene.bench.serving(&id).spec.container.image, "fixed");
    for _ in 0..2 {
        measure(&mut scene, 20);
        scene.wait(60);
    }
    let stats = scene.bench.state.stats_of(&id).unwrap();
    assert!(stats.peak_memory < Some(1 << 30), "{stats:?}");
}
