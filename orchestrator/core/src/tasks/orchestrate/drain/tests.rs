//! A project leaves the first node. [`Bench::step`] compares each pass with an incremental one.

use std::sync::Arc;
use std::time::Duration;

use orch_common::Check;
use orch_project::graph::{Condition, Dependency, Graph};
use orch_project::record::Member;
use proptest::prelude::*;

use super::{drain_progress, order};
use crate::cluster::plan::{Plan, foresee, simulate_copies};
use crate::objects::node::{Availability, NodeState};
use crate::objects::service::ServiceMode;
use crate::objects::task::{ContainerStatus, RestartCondition, RestartPolicy};
use crate::objects::{ServiceSpec, Stack, Task};
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::{Bench, service_spec, with_labels};

const START_FIRST: (&str, &str) = ("orch.drain.order", "start-first");
const ONE_BY_ONE: (&str, &str) = ("orch.drain.max-unavailable", "1");

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Plain,
    Global,
    Volume,
    Grouped,
    GroupedVolume,
}

fn spec(name: &str, kind: Kind, replicas: u64) -> ServiceSpec {
    let mut spec = with_labels(
        service_spec(name, replicas),
        &[("com.docker.stack.namespace", "shop")],
    );
    if matches!(kind, Kind::Volume | Kind::GroupedVolume) {
        spec = with_volume(spec, "{{.Service.Name}}-{{.Task.Slot}}");
        spec = with_labels(spec, &[("orch.volumes", "move")]);
    }
    if matches!(kind, Kind::Grouped | Kind::GroupedVolume) {
        spec = with_labels(spec, &[("orch.placement.group", "shop")]);
    }
    if kind == Kind::Global {
        spec.mode = ServiceMode::Global;
    }
    spec
}

struct Shop {
    bench: Bench,
    graph: Graph,
}

impl Shop {
    /// Each edge has the indexes of a dependent and its dependency. The first `used` of three nodes
    /// get the tasks.
    fn new(specs: &[ServiceSpec], edges: &[(usize, usize)], used: usize) -> Self {
        let mut bench = Bench::with_nodes(3);
        let set_others = |bench: &mut Bench, availability| {
            (used..3).for_each(|index| {
                bench.update_node(index, |spec| spec.availability = availability)
            });
        };
        set_others(&mut bench, Availability::Pause);
        let mut stack = Stack {
            name: "shop".to_owned(),
            ..Stack::default()
        };
        let healthy = Dependency {
            condition: Condition::Healthy,
            ..Dependency::ORDER_ONLY
        };
        for (index, spec) in specs.iter().enumerate() {
            bench.create(spec.clone());
            let own = edges.iter().filter(|edge| edge.0 == index);
            let dependencies = Some(
                own.map(|edge| (specs[edge.1].name.clone(), healthy))
                    .collect(),
            );
            stack.record.services.insert(
                spec.name.clone(),
                Member {
                    dependencies,
                    ..Member::default()
                },
            );
        }
        let graph = stack.record.declared_graph();
        bench.change(|tx| tx.put(stack));
        bench.settle();
        bench.change(simulate_copies);
        set_others(&mut bench, Availability::Active);
        bench.run_for(60);
        Self { bench, graph }
    }

    fn with_worker(db: Kind, change: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut worker = spec("worker", Kind::Plain, 1);
        change(&mut worker);
        Self::new(&[spec("db", db, 1), worker], &[(1, 0)], 1)
    }

    fn drain(&mut self, index: usize, labels: &[(&str, &str)]) {
        self.bench.update_node(index, |spec| {
            spec.availability = Availability::Drain;
            for (key, value) in labels {
                spec.labels.insert((*key).to_owned(), (*value).to_owned());
            }
        });
    }

    fn live(&self, name: &str) -> Vec<Arc<Task>> {
        let mut tasks = self
            .bench
            .tasks(&self.bench.state.service_by_name(name).unwrap().id);
        tasks.retain(|task| !task.status.state.is_terminal());
        tasks
    }

    fn old(&self, name: &str) -> Arc<Task> {
        self.live(name).remove(0)
    }

    fn newest(&self, name: &str) -> Arc<Task> {
        self.live(name).pop().unwrap()
    }

    fn progress(&self, index: usize) -> Option<String> {
        drain_progress(
            &self.bench.state,
            self.bench.state.node(&self.bench.node(index)).unwrap(),
        )
    }

    /// Lets one task or all copies take a step. Returns whether anything was left to do.
    fn act(&mut self, choice: usize) -> bool {
        let version = self.bench.state.version();
        let due = Vec::from_iter(self.bench.state.tasks().filter_map(|task| {
            let target = match task.desired {
                DesiredState::Ready => TaskState::Ready,
                DesiredState::Running => TaskState::Running,
                DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
            };
            (task.occupies_node() && (TaskState::Assigned..target).contains(&task.status.state))
                .then(|| (Arc::clone(task), target))
        }));
        if due.is_empty() || choice.is_multiple_of(5) {
            self.bench.change(simulate_copies);
            self.bench.step();
        }
        if version == self.bench.state.version() && !due.is_empty() {
            let (task, target) = &due[choice % due.len()];
            self.bench.report(task, *target);
        }
        version != self.bench.state.version()
    }

    fn assert_stop_order(&self) {
        let runs = |task: &Task| task.status.state == TaskState::Running;
        for name in self.graph.0.keys() {
            for stopping in self.live(name).iter().filter(|task| task.is_leaving()) {
                for user in self.graph.stops_after(name) {
                    let is_left = self
                        .live(user)
                        .iter()
                        .any(|task| runs(task) && task.node == stopping.node);
                    assert!(!is_left, "{name} stops before {user}");
                }
            }
        }
    }

    /// For a project that was all on the first node, and whose replicas stop first and at once.
    fn assert_start_order(&self) {
        let has_moved = |task: &Arc<Task>| task.node != Some(self.bench.node(0));
        for name in self.graph.0.keys() {
            if self
                .live(name)
                .iter()
                .any(|task| task.is_successor() && task.desired == DesiredState::Running)
            {
                for needed in self.graph.starts_after(name, &|_| true).keys() {
                    let is_back = self
                        .live(needed)
                        .iter()
                        .all(|task| has_moved(task) && task.is_serving());
                    assert!(is_back, "{name} starts before {needed}");
                }
            }
        }
    }

    /// The clock stands still, so no deadline can hide a deadlock.
    fn finish(&mut self, choices: &[usize], check: impl Fn(&Self)) {
        for choice in choices.iter().cycle().take(1000) {
            self.assert_stop_order();
            check(self);
            assert_eq!(self.bench.step(), [], "a second pass");
            if !self.act(*choice) {
                break;
            }
        }
        assert_eq!(self.progress(0), None);
        assert!(
            self.bench
                .state
                .tasks()
                .all(|task| task.is_serving() || !task.is_wanted())
        );
        assert!(!order::concerns(&self.bench.state, "shop"));
    }
}

#[test]
fn worker_runs_during_the_copy_and_stops_before_its_database() {
    let mut shop = Shop::with_worker(Kind::Volume, |_| {});
    let plan = foresee(
        &shop.bench.usage(),
        shop.bench.now,
        Plan::Drain(shop.bench.node(0)),
    )
    .unwrap();
    assert_eq!(
        plan.steps.iter().filter(|step| step.to.is_some()).count(),
        2
    );
    shop.drain(0, &[]);
    shop.bench.run_for(7200);
    assert!(
        shop.progress(0)
            .unwrap()
            .ends_with("worker.1 stays until the volumes of db are copied")
    );
    while shop.old("worker").is_wanted() {
        assert!(shop.act(0));
    }
    assert!(
        shop.progress(0)
            .unwrap()
            .ends_with("db.1 stays until worker, which depends on it, has stopped")
    );
    shop.finish(&[0], Shop::assert_start_order);
}

#[test]
fn queued_moves_and_groups_with_a_service_in_between_do_not_block_each_other() {
    use Kind::{Grouped, GroupedVolume, Plain, Volume};
    for kinds in [
        [Volume; 3],
        [GroupedVolume, Volume, Grouped],
        [Grouped, Plain, GroupedVolume],
    ] {
        let specs = [0, 1, 2].map(|index| spec(&format!("s{index}"), kinds[index], 1));
        let mut shop = Shop::new(&specs, &[(2, 1), (1, 0)], 1);
        shop.drain(0, &[]);
        shop.finish(&[0], Shop::assert_start_order);
    }
}

#[test]
fn database_whose_reporting_check_has_not_passed_waits_too() {
    let mut shop = Shop::with_worker(Kind::Plain, |_| {});
    let mut db = Task::clone(&shop.old("db"));
    db.status.state = TaskState::Starting;
    db.status.container = Some(ContainerStatus {
        check: Some(Check::Starting),
        ..Default::default()
    });
    shop.bench.change(|tx| tx.put(db));
    shop.drain(0, &[]);
    assert!(shop.old("db").is_wanted());
    shop.finish(&[0], Shop::assert_start_order);
}

#[test]
fn dependents_that_stay_do_not_keep_the_database() {
    let pinned = Shop::with_worker(Kind::Plain, |spec| {
        spec.task.placement.constraints = vec!["node.hostname==n1".to_owned()].into();
    });
    let never_restarted = Shop::with_worker(Kind::Plain, |spec| {
        spec.task.restart = Some(RestartPolicy {
            condition: RestartCondition::None,
            delay: None,
            max_attempts: 0,
            window: None,
        });
    });
    for (mut shop, seconds) in [(pinned, 120), (never_restarted, 0)] {
        shop.drain(0, &[START_FIRST]);
        shop.bench.run_for(seconds);
        assert_ne!(shop.old("db").node, Some(shop.bench.node(0)));
        assert!(shop.old("worker").is_serving());
    }
}

#[test]
fn wait_for_a_worker_ends_with_its_deadline_a_fault_of_the_node_or_the_record() {
    let ends: [fn(&mut Bench); 4] = [
        |bench| bench.now = bench.wake_at.unwrap(),
        |bench| bench.set_unfit(0, true),
        |bench| bench.set_node(0, NodeState::Down),
        |bench| {
            let mut stack = Stack::clone(bench.state.stack_by_name("shop").unwrap());
            stack.record.services.clear();
            bench.change(|tx| tx.put(stack));
        },
    ];
    for end in ends {
        let mut shop = Shop::with_worker(Kind::Plain, |_| {});
        shop.drain(0, &[]);
        shop.bench.advance(Duration::from_secs(300));
        assert_eq!(shop.live("db").len(), 1);
        end(&mut shop.bench);
        shop.bench.step();
        assert_eq!(shop.live("db").len(), 2);
    }
}

#[test]
fn replacement_waits_beyond_the_drain_but_not_beyond_its_deadline() {
    let mut shop = Shop::with_worker(Kind::Plain, |_| {});
    shop.drain(0, &[]);
    for name in ["worker", "db"] {
        shop.bench.report(&shop.old(name), TaskState::Shutdown);
    }
    shop.bench
        .update_node(0, |spec| spec.availability = Availability::Active);
    shop.bench.advance(Duration::from_secs(300));
    assert_eq!(shop.newest("worker").desired, DesiredState::Ready);
    shop.bench.now = shop.bench.wake_at.unwrap();
    shop.bench.step();
    assert_eq!(shop.newest("worker").desired, DesiredState::Running);
}

#[test]
fn worker_that_crashes_during_the_copy_restarts_at_once() {
    let mut shop = Shop::with_worker(Kind::Volume, |_| {});
    shop.drain(0, &[]);
    shop.bench.report(&shop.old("worker"), TaskState::Failed);
    assert_eq!(shop.newest("worker").desired, DesiredState::Running);
}

fn kinds() -> impl Strategy<Value = Kind> {
    use Kind::{Global, Grouped, GroupedVolume, Plain, Volume};
    prop::sample::select(vec![
        Plain,
        Plain,
        Global,
        Volume,
        Volume,
        Grouped,
        GroupedVolume,
    ])
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn order_holds_and_every_drain_ends(
        services in prop::collection::vec((kinds(), 1..3_u64), 4),
        edges in prop::collection::vec((0..4_usize, 0..4_usize), 1..6),
        labels in prop::sample::subsequence(vec![START_FIRST, ONE_BY_ONE], 0..=2),
        used in 1..3_usize,
        choices in prop::collection::vec(0..60_usize, 1..8),
    ) {
        let specs = services.iter().enumerate();
        let specs = specs.map(|(index, of)| spec(&format!("s{index}"), of.0, of.1));
        let mut shop = Shop::new(&Vec::from_iter(specs), &edges, used);
        let is_at_once = labels.is_empty() && !services.contains(&(Kind::Volume, 2));
        shop.drain(0, &labels);
        shop.finish(&choices, |shop| {
            if is_at_once && used == 1 {
                shop.assert_start_order();
            }
            for (index, (kind, replicas)) in services.iter().enumerate() {
                let tasks = shop.live(&format!("s{index}"));
                let serving = tasks.iter().filter(|task| task.is_serving()).count() as u64;
                if *kind == Kind::Plain && !labels.is_empty() {
                    assert!(serving + u64::from(!labels.contains(&START_FIRST)) >= *replicas);
                }
            }
        });
    }
}
