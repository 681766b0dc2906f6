//! Which task of a slot's history decides about restarts.

use super::*;
use crate::base::time::Timestamp;

/// A service with one running task, created by a leader whose clock is two hours ahead. Also
/// returns the right time.
fn created_ahead(condition: RestartCondition, max_attempts: u64) -> (Bench, ServiceId, Timestamp) {
    let mut bench = Bench::with_nodes(2);
    let right_time = bench.now;
    bench.run_for(7200);
    let mut spec = service_spec("web", 1);
    spec.task.restart = Some(RestartPolicy {
        condition,
        delay: None,
        max_attempts,
        window: None,
    });
    let id = bench.create(spec);
    bench.run_for(60);
    (bench, id, right_time)
}

/// Lets an update fail and roll back while the old task keeps running.
fn fail_update(bench: &mut Bench, id: &ServiceId, order: UpdateOrder) {
    let old = bench.serving(id);
    let update = |spec: &mut ServiceSpec| {
        new_image(spec);
        spec.update = Some(UpdateConfig {
            order,
            failure_action: FailureAction::Rollback,
            ..UpdateConfig::default()
        });
    };
    bench.update(id, update).unwrap();
    let failure = match order {
        UpdateOrder::StopFirst => TaskState::Rejected,
        UpdateOrder::StartFirst => TaskState::Failed,
    };
    bench.report(&bench.wanted(id)[1], failure);
    bench.run_for(60);
    assert_eq!(bench.serving(id).id, old.id);
    assert_eq!(bench.tasks(id).len(), 2, "users must see the failure");
}

fn exit(bench: &mut Bench, id: &ServiceId, state: TaskState) {
    bench.report(&bench.serving(id), state);
    bench.run_for(60);
}

#[test]
fn completed_task_does_not_run_again_after_a_rollback() {
    for condition in [RestartCondition::OnFailure, RestartCondition::None] {
        for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
            let (mut bench, id, _) = created_ahead(condition, 0);
            fail_update(&mut bench, &id, order);
            exit(&mut bench, &id, TaskState::Complete);
            assert_eq!(bench.wanted(&id).len(), 0, "{condition:?}, {order:?}");
            let state = update_state(&bench, &id);
            assert_eq!(state, Some(UpdateState::RollbackCompleted));
        }
    }
}

/// Checks that a task which must leave the first node after a rollback follows its restart policy.
fn assert_eviction_follows_the_restart_policy(evict: fn(&mut Bench)) {
    for (condition, wanted) in [
        (RestartCondition::OnFailure, 1),
        (RestartCondition::None, 0),
    ] {
        let mut spec = with_restart(condition, 0);
        spec.task.placement.constraints = vec!["node.labels.retired!=yes".to_owned()].into();
        let mut bench = Bench::with_nodes(2);
        let id = bench.create(spec);
        bench.run_for(60);
        fail_update(&mut bench, &id, UpdateOrder::StopFirst);
        assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
        evict(&mut bench);
        bench.run_for(60);
        let mut tasks = bench.wanted(&id);
        // A task that is not replaced stays on its lost node.
        tasks.retain(|task| !task.is_given_up);
        let nodes = Vec::from_iter(tasks.iter().map(|task| task.node.clone()));
        assert_eq!(nodes, vec![Some(bench.node(1)); wanted], "{condition:?}");
    }
}

#[test]
fn drain_after_a_rollback_follows_the_restart_policy() {
    assert_eviction_follows_the_restart_policy(|bench| {
        bench.update_node(0, |spec| spec.availability = Availability::Drain);
    });
}

#[test]
fn node_failure_after_a_rollback_follows_the_restart_policy() {
    assert_eviction_follows_the_restart_policy(|bench| bench.set_node(0, NodeState::Down));
}

#[test]
fn violated_constraint_after_a_rollback_follows_the_restart_policy() {
    assert_eviction_follows_the_restart_policy(|bench| {
        bench.update_node(0, |spec| {
            spec.labels.insert("retired".to_owned(), "yes".to_owned());
        });
    });
}

#[test]
fn completed_task_does_not_run_again_after_the_clock_was_set_back() {
    for has_rollback in [false, true] {
        let (mut bench, id, right_time) = created_ahead(RestartCondition::OnFailure, 0);
        if has_rollback {
            fail_update(&mut bench, &id, UpdateOrder::StopFirst);
        }
        bench.now = right_time;
        exit(&mut bench, &id, TaskState::Failed);
        exit(&mut bench, &id, TaskState::Complete);
        assert_eq!((bench.tasks(&id).len(), bench.wanted(&id).len()), (2, 0));
    }
}

#[test]
fn max_attempts_hold_after_the_clock_was_set_back() {
    let (mut bench, id, right_time) = created_ahead(RestartCondition::OnFailure, 2);
    bench.now = right_time;
    for _ in 0..3 {
        exit(&mut bench, &id, TaskState::Failed);
    }
    assert_eq!(bench.wanted(&id).len(), 0);
}
