//! Tests of drained nodes with options for order and pace.

use super::{SECOND, new_image, running, update_state, with_restart};
use crate::base::ids::ServiceId;
use crate::objects::Task;
use crate::objects::node::{Availability, NodeState};
use crate::objects::options::node::{DRAIN_MAX_UNAVAILABLE, DRAIN_ORDER};
use crate::objects::service::{ServiceMode, UpdateState};
use crate::objects::task::RestartCondition;
use crate::tasks::orchestrate::drain_progress;
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::testing::fixture::{Bench, service_spec};

/// Drains a node a second later.
fn drain(bench: &mut Bench, node: usize, options: &[(&str, &str)]) {
    bench.now = bench.now + SECOND;
    bench.update_node(node, |spec| {
        let options = options.iter();
        let labels = options.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        spec.labels.extend(labels);
        spec.availability = Availability::Drain;
    });
}

const START_FIRST: &[(&str, &str)] = &[(DRAIN_ORDER, "start-first")];

fn progress(bench: &Bench, node: usize) -> Option<String> {
    let id = bench.node(node);
    drain_progress(&bench.state, bench.state.node(&id).unwrap())
}

/// How many of the service's tasks serve.
fn serving(bench: &Bench, id: &ServiceId) -> usize {
    bench.wanted(id).iter().filter(|t| t.is_serving()).count()
}

/// The index of a task's node.
fn host(bench: &Bench, task: &Task) -> usize {
    let mut nodes = 0..3;
    nodes.find(|n| task.node == Some(bench.node(*n))).unwrap()
}

#[test]
fn start_first_drain_stops_a_task_once_its_replacement_runs_elsewhere() {
    let (mut bench, id) = running(3, service_spec("s", 1));
    let old = bench.wanted(&id)[0].clone();
    let node = host(&bench, &old);
    drain(&mut bench, node, START_FIRST);
    let [_, new] = &bench.wanted(&id)[..] else {
        panic!("{:#?}", bench.tasks(&id));
    };
    assert_ne!(new.node, old.node);
    assert_eq!(new.desired, DesiredState::Running);
    bench.report(new, TaskState::Starting);
    assert_eq!(bench.task(&old.id).desired, DesiredState::Running);
    let words = "draining, 1 task is left: s.1 stays until its replacement runs, which is starting";
    assert_eq!(progress(&bench, node).as_deref(), Some(words));
    bench.report(new, TaskState::Running);
    assert_eq!(bench.task(&old.id).desired, DesiredState::Shutdown);
    bench.simulate_nodes();
    assert_eq!(progress(&bench, node), None);
    assert_eq!(bench.wanted(&id)[0].id, new.id);
}

#[test]
fn drained_task_stays_with_the_reason_if_its_replacement_fits_nowhere() {
    let (mut bench, id) = running(2, service_spec("s", 2));
    drain(&mut bench, 0, START_FIRST);
    drain(&mut bench, 1, START_FIRST);
    bench.advance(100 * SECOND);
    assert_eq!(serving(&bench, &id), 2);
    let words = "draining, 1 task is left: s.1 stays until its replacement runs: \
                 no suitable node (2 nodes not available for new tasks)";
    let said = [0, 1].map(|node| progress(&bench, node).unwrap());
    assert!(said.contains(&words.to_owned()), "{said:?}");
}

#[test]
fn failed_replacement_of_a_drained_task_is_repeated_after_the_delay() {
    let (mut bench, id) = running(2, service_spec("s", 1));
    let old = bench.wanted(&id)[0].clone();
    let node = host(&bench, &old);
    drain(&mut bench, node, START_FIRST);
    let first = bench.wanted(&id)[1].clone();
    bench.report(&first, TaskState::Failed);
    let second = bench.wanted(&id)[1].clone();
    assert_eq!(second.not_before, Some(bench.now + 5 * SECOND));
    assert!(bench.task(&old.id).is_serving());
}

#[test]
fn cancelled_drain_keeps_the_old_tasks_and_stops_the_new_ones() {
    let (mut bench, id) = running(3, service_spec("s", 3));
    let before: Vec<_> = bench.wanted(&id).iter().map(|t| t.id.clone()).collect();
    drain(&mut bench, 0, START_FIRST);
    assert_eq!(bench.wanted(&id).len(), 4);
    bench.update_node(0, |spec| spec.availability = Availability::Active);
    bench.simulate_nodes();
    let after: Vec<_> = bench.wanted(&id).iter().map(|t| t.id.clone()).collect();
    assert_eq!(before, after);
}

#[test]
fn start_first_drain_keeps_only_the_replacements_if_the_drained_host_is_lost() {
    let (mut bench, id) = running(3, service_spec("s", 1));
    let old = bench.wanted(&id)[0].clone();
    let node = host(&bench, &old);
    drain(&mut bench, node, START_FIRST);
    let new = bench.wanted(&id)[1].clone();
    bench.set_node(node, NodeState::Down);
    bench.simulate_nodes();
    assert_eq!(bench.wanted(&id), [bench.task(&new.id).into()]);
}

#[test]
fn task_that_must_not_be_replaced_runs_to_its_end_on_a_drained_host() {
    let (mut bench, id) = running(2, with_restart(RestartCondition::None, 0));
    let old = bench.wanted(&id)[0].clone();
    let node = host(&bench, &old);
    drain(&mut bench, node, START_FIRST);
    assert!(bench.task(&old.id).is_serving());
    let said = progress(&bench, node).unwrap();
    assert!(said.ends_with("s.1 runs to completion, because its service does not restart it"));
    bench.report(&old, TaskState::Complete);
    assert_eq!((bench.wanted(&id).len(), progress(&bench, node)), (0, None));
}

#[test]
fn drains_never_leave_more_tasks_missing_than_max_unavailable() {
    for (order, down) in [("stop-first", 2), ("start-first", 0)] {
        let (mut bench, id) = running(3, service_spec("s", 9));
        let options = [(DRAIN_ORDER, order), (DRAIN_MAX_UNAVAILABLE, "2")];
        drain(&mut bench, 0, &options);
        drain(&mut bench, 1, &options);
        let mut rounds = 0;
        while progress(&bench, 0).or(progress(&bench, 1)).is_some() {
            assert!(serving(&bench, &id) >= 9 - down, "{order}");
            // One at a time: the old one stops, then the new one starts, or the other way round.
            let stopping = bench.state.tasks().find(|t| {
                let stops = !t.is_wanted() && !t.status.state.is_terminal();
                stops || (t.desired == DesiredState::Running && t.status.state < TaskState::Running)
            });
            let task = Task::clone(stopping.unwrap());
            let next = if task.is_wanted() {
                TaskState::Running
            } else {
                TaskState::Shutdown
            };
            bench.report(&task, next);
            rounds += 1;
            assert!(rounds < 50);
        }
        bench.simulate_nodes();
        assert_eq!(serving(&bench, &id), 9);
        let last = bench.node(2);
        assert!(
            bench
                .wanted(&id)
                .iter()
                .all(|t| t.node.as_ref() == Some(&last))
        );
    }
}

#[test]
fn failed_task_counts_as_missing_during_a_drain() {
    let (mut bench, id) = running(3, service_spec("s", 3));
    let tasks = bench.wanted(&id);
    bench.report(&tasks[0], TaskState::Failed);
    let node = host(&bench, &tasks[1]);
    drain(&mut bench, node, &[(DRAIN_MAX_UNAVAILABLE, "1")]);
    assert!(bench.task(&tasks[1].id).is_serving());
    let said = progress(&bench, node).unwrap();
    let words = "s.2 stays while too many tasks of its service are missing";
    assert!(said.ends_with(words), "{said}");
    bench.advance(5 * SECOND);
    let again = bench.wanted(&id)[0].clone();
    bench.report(&again, TaskState::Running);
    assert!(!bench.task(&tasks[1].id).is_wanted());
}

#[test]
fn next_task_of_a_job_counts_as_missing_during_a_drain() {
    let mut spec = service_spec("s", 0);
    spec.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 3,
        total_completions: 4,
    };
    let (mut bench, id) = running(3, spec);
    let tasks = bench.wanted(&id);
    bench.report(&tasks[0], TaskState::Failed);
    let node = host(&bench, &tasks[1]);
    drain(&mut bench, node, &[(DRAIN_MAX_UNAVAILABLE, "1")]);
    bench.advance(5 * SECOND);
    // The missing task completes without ever being seen to run, so its place is free at once.
    let again = bench.wanted(&id)[0].clone();
    bench.report(&again, TaskState::Complete);
    assert!(bench.task(&tasks[1].id).is_serving());
    bench.simulate_nodes();
    assert!(!bench.task(&tasks[1].id).is_wanted());
}

#[test]
fn updates_and_drains_together_keep_to_the_limit_of_missing_tasks() {
    let (mut bench, id) = running(3, service_spec("s", 6));
    drain(&mut bench, 0, &[(DRAIN_MAX_UNAVAILABLE, "1")]);
    bench.update(&id, new_image).unwrap();
    let mut rounds = 0;
    while update_state(&bench, &id) != Some(UpdateState::Completed) {
        assert!(serving(&bench, &id) >= 5);
        let stopping = bench.state.tasks().find(|t| {
            let stops = !t.is_wanted() && !t.status.state.is_terminal();
            stops
                || (t.desired == DesiredState::Ready && t.status.state < TaskState::Ready)
                || (t.desired == DesiredState::Running && t.status.state < TaskState::Running)
        });
        match stopping.map(|t| Task::clone(t)) {
            Some(task) if task.desired == DesiredState::Ready => {
                bench.report(&task, TaskState::Ready)
            }
            Some(task) if task.is_wanted() => bench.report(&task, TaskState::Running),
            Some(task) => bench.report(&task, TaskState::Shutdown),
            None => bench.advance(SECOND),
        }
        rounds += 1;
        assert!(rounds < 100);
    }
    assert_eq!((serving(&bench, &id), progress(&bench, 0)), (6, None));
}

#[test]
fn scaling_down_first_removes_tasks_that_a_drain_is_moving() {
    let (mut bench, id) = running(3, service_spec("s", 3));
    let tasks = bench.wanted(&id);
    let node = host(&bench, &tasks[0]);
    drain(&mut bench, node, START_FIRST);
    bench.scale(&id, 2);
    assert_eq!(bench.slots(&id), [2, 3]);
}
