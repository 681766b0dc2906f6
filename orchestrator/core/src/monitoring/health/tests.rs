//! The condition of services whose tasks start, fail and end.

use super::*;
use crate::base::ids::ServiceId;
use crate::cluster::dispatch::TaskReport;
use crate::control::report_tasks;
use crate::objects::ServiceSpec;
use crate::objects::node::NodeState;
use crate::objects::task::{RestartCondition, RestartPolicy, TaskStatus};
use crate::testing::fixture::{Bench, service_spec};

fn running(spec: ServiceSpec) -> (Bench, ServiceId) {
    let mut bench = Bench::with_nodes(1);
    let id = bench.create(spec);
    bench.simulate_nodes();
    (bench, id)
}

fn without_restart(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    spec
}

/// Ends a task that runs, with an error unless it completes.
fn end_one(bench: &mut Bench, id: &ServiceId, state: TaskState) {
    let task = bench.wanted(id).into_iter().find(|task| task.is_serving());
    let task = task.unwrap();
    let error = if state == TaskState::Complete {
        ""
    } else {
        "exit 1"
    }
    .to_owned();
    let status = TaskStatus {
        state,
        error,
        ..task.status.clone()
    };
    let (id, node) = (task.id.clone(), bench.node(0));
    let reported = bench.write(|tx| {
        report_tasks(tx, &node, &[TaskReport { id, status }]);
        Ok(())
    });
    reported.unwrap();
    bench.step();
}

/// The condition, and the numbers of running and of wanted tasks.
fn seen(bench: &Bench, id: &ServiceId) -> (Condition, u64, u64) {
    let health = Health::of(&bench.state, &bench.service(id));
    (health.condition, health.running, health.wanted)
}

#[test]
fn service_is_degraded_and_down_while_failed_tasks_are_missing() {
    let mut bench = Bench::with_nodes(1);
    let id = bench.create(service_spec("web", 2));
    assert_eq!(seen(&bench, &id), (Condition::Starting, 0, 2));
    bench.simulate_nodes();
    assert_eq!(seen(&bench, &id), (Condition::Healthy, 2, 2));
    end_one(&mut bench, &id, TaskState::Failed);
    assert_eq!(seen(&bench, &id), (Condition::Degraded, 1, 2));
    end_one(&mut bench, &id, TaskState::Failed);
    assert_eq!(seen(&bench, &id), (Condition::Down, 0, 2));
    bench.advance(RestartPolicy::DEFAULT_DELAY);
    bench.simulate_nodes();
    assert_eq!(seen(&bench, &id), (Condition::Healthy, 2, 2));
    bench.scale(&id, 0);
    assert_eq!(seen(&bench, &id), (Condition::Stopped, 0, 0));
}

#[test]
fn task_of_a_lost_host_does_not_count_as_running() {
    let (mut bench, id) = running(ServiceSpec {
        mode: ServiceMode::Global,
        ..service_spec("agent", 0)
    });
    bench.set_node(0, NodeState::Down);
    assert_eq!(seen(&bench, &id), (Condition::Down, 0, 1));
    let health = Health::of(&bench.state, &bench.service(&id));
    assert_eq!(health.error, Some(LOST_HOST));
}

#[test]
fn service_without_a_suitable_host_is_down_and_has_the_reason() {
    let mut spec = service_spec("web", 1);
    spec.task.placement.constraints = vec!["node.labels.a==b".to_owned()].into();
    let (bench, id) = running(spec);
    let health = Health::of(&bench.state, &bench.service(&id));
    assert_eq!((health.condition, health.waiting), (Condition::Down, 1));
    assert!(health.error.unwrap().contains("constraints"));
}

#[test]
fn tasks_that_do_not_restart_are_missed_only_if_they_have_failed() {
    let job = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let once = ServiceMode::Replicated { replicas: 1 };
    for (mode, end, expected) in [
        (&once, TaskState::Complete, (Condition::Done, 0, 0)),
        (&once, TaskState::Failed, (Condition::Down, 0, 1)),
        (
            &ServiceMode::Global,
            TaskState::Complete,
            (Condition::Done, 0, 0),
        ),
        (
            &ServiceMode::Global,
            TaskState::Failed,
            (Condition::Down, 0, 1),
        ),
        (&job, TaskState::Complete, (Condition::Done, 0, 0)),
        (&job, TaskState::Failed, (Condition::Failed, 0, 0)),
    ] {
        let (mut bench, id) = running(without_restart(ServiceSpec {
            mode: mode.clone(),
            ..service_spec("s", 0)
        }));
        end_one(&mut bench, &id, end);
        assert_eq!(seen(&bench, &id), expected, "{mode:?} {end:?}");
    }
}
