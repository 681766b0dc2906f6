//! Tests of rolling updates and rollbacks.

use super::*;

fn with_update(replicas: u64, config: UpdateConfig) -> ServiceSpec {
    ServiceSpec {
        update: Some(config),
        ..service_spec("s", replicas)
    }
}

fn new_tasks(bench: &Bench, id: &ServiceId) -> Vec<Task> {
    let service = bench.service(id);
    let tasks = bench.wanted(id);
    tasks
        .iter()
        .filter(|t| *t.spec == service.spec.task)
        .map(|t| Task::clone(t))
        .collect()
}

#[test]
fn update_replaces_one_task_at_a_time_and_ends_after_the_monitor_time() {
    let (mut bench, id) = running(2, service_spec("s", 3));
    bench
        .update(&id, |spec| spec.task.force_update += 1)
        .unwrap();
    for done in 1..=3 {
        assert_eq!(update_state(&bench, &id), Some(UpdateState::Updating));
        assert_eq!(new_tasks(&bench, &id).len(), done);
        let pending = new_tasks(&bench, &id);
        assert!(
            pending
                .iter()
                .filter(|t| t.status.state != TaskState::Running)
                .count()
                == 1
        );
        let stopping: Vec<_> = bench
            .tasks(&id)
            .iter()
            .filter(|t| !t.is_wanted() && !t.status.state.is_terminal())
            .map(|t| Task::clone(t))
            .collect();
        for task in stopping {
            bench.report(&task, TaskState::Shutdown);
        }
        let starting = new_tasks(&bench, &id)
            .into_iter()
            .find(|t| t.status.state != TaskState::Running)
            .unwrap();
        bench.report(&starting, TaskState::Running);
    }
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Updating));
    bench.advance(UpdateConfig::DEFAULT_MONITOR);
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Completed));
}

#[test]
fn start_first_update_keeps_the_old_task_until_the_new_one_runs() {
    let config = UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    };
    let (mut bench, id) = running(1, with_update(1, config));
    let old = bench.wanted(&id)[0].clone();
    bench.update(&id, new_image).unwrap();
    let new = new_tasks(&bench, &id)[0].clone();
    assert_eq!(new.desired, DesiredState::Running);
    assert_eq!(bench.task(&old.id).desired, DesiredState::Running);
    bench.report(&new, TaskState::Running);
    assert_eq!(bench.task(&old.id).desired, DesiredState::Shutdown);
}

#[test]
fn update_waits_for_its_delay_between_two_slots() {
    let config = UpdateConfig {
        delay: 3 * SECOND,
        ..UpdateConfig::default()
    };
    let (mut bench, id) = running(1, with_update(2, config));
    bench.update(&id, new_image).unwrap();
    bench.simulate_nodes();
    assert_eq!(new_tasks(&bench, &id).len(), 1);
    bench.advance(2 * SECOND);
    assert_eq!(new_tasks(&bench, &id).len(), 1);
    bench.advance(SECOND);
    assert_eq!(new_tasks(&bench, &id).len(), 2);
}

#[test]
fn update_with_parallelism_zero_replaces_all_slots_at_once() {
    let config = UpdateConfig {
        parallelism: 0,
        ..UpdateConfig::default()
    };
    let (mut bench, id) = running(1, with_update(4, config));
    bench.update(&id, new_image).unwrap();
    assert_eq!(new_tasks(&bench, &id).len(), 4);
}

#[test]
fn failing_update_is_paused_continued_or_rolled_back_as_configured() {
    for (action, state, image) in [
        (FailureAction::Pause, UpdateState::Paused, "image:2"),
        (FailureAction::Continue, UpdateState::Updating, "image:2"),
        (
            FailureAction::Rollback,
            // The old tasks have not stopped, because the new one was never prepared.
            UpdateState::RollbackCompleted,
            "image:1",
        ),
    ] {
        let config = UpdateConfig {
            failure_action: action,
            ..UpdateConfig::default()
        };
        let (mut bench, id) = running(1, with_update(2, config));
        bench.update(&id, new_image).unwrap();
        bench.report(&new_tasks(&bench, &id)[0].clone(), TaskState::Rejected);
        assert_eq!(update_state(&bench, &id), Some(state), "{action:?}");
        assert_eq!(
            bench.service(&id).spec.task.container.image,
            image,
            "{action:?}"
        );
    }
}

#[test]
fn update_tolerates_the_configured_share_of_failed_slots() {
    let config = UpdateConfig {
        max_failure_millionths: 500_000,
        ..UpdateConfig::default()
    };
    let (mut bench, id) = running(1, with_update(2, config));
    bench.update(&id, new_image).unwrap();
    for _ in 0..10 {
        bench.report(&new_tasks(&bench, &id)[0], TaskState::Rejected);
        bench.advance(60 * SECOND);
    }
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Updating));
    assert!(bench.tasks(&id).len() < 10, "the history stays limited");
    bench.report(&new_tasks(&bench, &id)[1], TaskState::Rejected);
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Paused));
}

#[test]
fn update_continues_past_a_failed_slot_after_its_delay() {
    for condition in [RestartCondition::Any, RestartCondition::None] {
        let config = UpdateConfig {
            failure_action: FailureAction::Continue,
            order: UpdateOrder::StartFirst,
            delay: SECOND,
            ..UpdateConfig::default()
        };
        let mut spec = with_update(3, config);
        spec.task = with_restart(condition, 0).task;
        let (mut bench, id) = running(1, spec);
        bench.update(&id, new_image).unwrap();
        bench.report(&new_tasks(&bench, &id)[0], TaskState::Rejected);
        assert_eq!(new_tasks(&bench, &id).len(), 1, "{condition:?}");
        bench.advance(SECOND);
        assert_eq!(new_tasks(&bench, &id).len(), 2, "{condition:?}");
    }
}

#[test]
fn crash_within_the_update_delay_is_a_failure_of_the_update() {
    let config = UpdateConfig {
        delay: 30 * SECOND,
        ..UpdateConfig::default()
    };
    let (mut bench, id) = running(1, with_update(1, config));
    bench.update(&id, new_image).unwrap();
    bench.simulate_nodes();
    bench.advance(20 * SECOND);
    bench.report(&new_tasks(&bench, &id)[0], TaskState::Failed);
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Paused));
}

#[test]
fn rollback_revives_a_slot_that_is_not_restarted_once() {
    let (mut bench, id) = running(1, with_restart(RestartCondition::None, 0));
    bench.update(&id, |_| {}).unwrap();
    bench.report(&new_tasks(&bench, &id)[0], TaskState::Failed);
    bench.advance(SECOND);
    let version = bench.service(&id).meta.version;
    bench
        .write(|tx| control::rollback_service(tx, &id, version))
        .unwrap();
    bench.step();
    assert_eq!(bench.wanted(&id).len(), 1);
    bench.report(&new_tasks(&bench, &id)[0], TaskState::Failed);
    bench.advance(60 * SECOND);
    assert!(bench.wanted(&id).is_empty());
}

#[test]
fn automatic_rollback_ends_with_all_tasks_running_by_the_old_spec() {
    let config = UpdateConfig {
        failure_action: FailureAction::Rollback,
        ..UpdateConfig::default()
    };
    let (mut bench, id) = running(1, with_update(2, config));
    bench.update(&id, new_image).unwrap();
    bench.report(&new_tasks(&bench, &id)[0].clone(), TaskState::Rejected);
    bench.simulate_nodes();
    for _ in 0..3 {
        bench.advance(5 * SECOND);
        bench.simulate_nodes();
    }
    assert_eq!(
        update_state(&bench, &id),
        Some(UpdateState::RollbackCompleted)
    );
    let tasks = bench.wanted(&id);
    assert!(tasks.iter().all(|t| t.spec.container.image == "image:1"));
    assert!(tasks.iter().all(|t| t.is_serving()));
    assert_eq!(tasks.len(), 2);
}

#[test]
fn update_that_fails_after_the_service_was_scaled_is_rolled_back_with_the_new_scale() {
    let config = UpdateConfig {
        failure_action: FailureAction::Rollback,
        ..UpdateConfig::default()
    };
    let (mut bench, id) = running(1, with_update(2, config));
    bench.update(&id, new_image).unwrap();
    let failing = new_tasks(&bench, &id)[0].clone();
    bench.scale(&id, 5);
    bench.report(&failing, TaskState::Rejected);
    let spec = bench.service(&id).spec;
    assert_eq!(spec.task.container.image, "image:1");
    let mode = crate::objects::service::ServiceMode::Replicated { replicas: 5 };
    assert_eq!(spec.mode, mode);
}

#[test]
fn second_rollback_undoes_the_first() {
    let (mut bench, id) = running(1, service_spec("s", 1));
    bench.update(&id, new_image).unwrap();
    for image in ["image:1", "image:2"] {
        let version = bench.service(&id).meta.version;
        bench
            .write(|tx| control::rollback_service(tx, &id, version))
            .unwrap();
        bench.step();
        assert_eq!(bench.service(&id).spec.task.container.image, image);
    }
}

#[test]
fn update_without_progress_is_paused_after_its_deadline() {
    let spec = |deadline: &str| {
        let mut spec = with_update(2, UpdateConfig::default());
        let label = crate::objects::options::update::PROGRESS_DEADLINE.to_owned();
        spec.labels.insert(label, deadline.to_owned());
        spec
    };
    for (deadline, state) in [("1m", UpdateState::Paused), ("0s", UpdateState::Updating)] {
        let (mut bench, id) = running(2, spec(deadline));
        let stuck = |spec: &mut ServiceSpec| {
            spec.task.placement.constraints = vec!["node.id==x".to_owned()].into()
        };
        bench.update(&id, stuck).unwrap();
        bench.advance(59 * SECOND);
        assert_eq!(update_state(&bench, &id), Some(UpdateState::Updating));
        bench.advance(SECOND);
        assert_eq!(update_state(&bench, &id), Some(state), "{deadline}");
    }
}

#[test]
fn tasks_are_kept_where_they_fit_a_new_placement() {
    let (mut bench, id) = running(2, service_spec("s", 2));
    let before = bench.wanted(&id);
    let [stays, leaves] = [&before[0], &before[1]];
    assert_ne!(stays.node, leaves.node);
    let only = |node: &Option<NodeId>| vec![format!("node.id=={}", node.as_ref().unwrap())];
    bench
        .update(&id, |spec| {
            spec.task.placement.platforms = vec![("linux".to_owned(), "amd64".to_owned())];
        })
        .unwrap();
    assert_eq!(update_state(&bench, &id), None);
    let ids = |tasks: &[Arc<Task>]| tasks.iter().map(|t| t.id.clone()).collect::<Vec<_>>();
    assert_eq!(ids(&bench.wanted(&id)), ids(&before));

    bench
        .update(&id, |spec| {
            spec.task.placement.constraints = only(&stays.node).into();
        })
        .unwrap();
    bench.simulate_nodes();
    let now = bench.wanted(&id);
    assert_eq!(now[0].id, stays.id);
    assert_ne!(now[1].id, leaves.id);
    assert_eq!(now[1].node, stays.node);
    // The new placement of its service applies to it.
    assert_eq!(
        now[0].spec.placement,
        bench.service(&id).spec.task.placement
    );

    // If anything else changes, tasks are replaced.
    bench
        .update(&id, |spec| {
            spec.task.placement.constraints.clear();
            new_image(spec);
        })
        .unwrap();
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Updating));
}

#[test]
fn start_first_update_stops_the_old_task_first_where_no_host_has_room() {
    let mut spec = with_update(
        3,
        UpdateConfig {
            parallelism: 0,
            order: UpdateOrder::StartFirst,
            ..UpdateConfig::default()
        },
    );
    spec.task.placement.max_replicas = 1;
    let (mut bench, id) = running(3, spec);
    bench
        .update(&id, |spec| spec.task.force_update += 1)
        .unwrap();
    while let Some(task) = bench
        .tasks(&id)
        .into_iter()
        .find(|t| !t.is_wanted() && !t.status.state.is_terminal())
    {
        let serving = bench.wanted(&id).iter().filter(|t| t.is_serving()).count();
        assert_eq!(serving, 2, "the others go on");
        bench.report(&task, TaskState::Shutdown);
        let next = bench.wanted(&id).into_iter();
        let mut next = next.filter(|t| t.node.is_some() && !t.is_serving());
        let next = next.next().unwrap();
        assert_eq!(next.node, task.node);
        bench.report(&next, TaskState::Running);
        bench.step();
    }
    assert_eq!(new_tasks(&bench, &id).len(), 3);

    // Where a host has room, the new task starts first.
    let (mut bench, id) = running(4, bench.service(&id).spec);
    bench.update(&id, new_image).unwrap();
    bench.step();
    assert_eq!(bench.wanted(&id).len(), 6);
}

#[test]
fn failed_task_of_a_start_first_update_is_replaced_only_after_the_restart_delay() {
    let config = UpdateConfig {
        order: UpdateOrder::StartFirst,
        failure_action: FailureAction::Continue,
        ..UpdateConfig::default()
    };
    let (mut bench, id) = running(1, with_update(1, config));
    bench
        .update(&id, |spec| spec.task.force_update += 1)
        .unwrap();
    let failed = new_tasks(&bench, &id).remove(0);
    bench.report(&failed, TaskState::Failed);
    let next = new_tasks(&bench, &id).remove(0);
    let wait = next.not_before.unwrap().since(next.meta.created_at);
    assert_eq!(wait, RestartPolicy::DEFAULT_DELAY);
}

#[test]
fn new_task_that_is_lost_and_never_restarted_is_a_failure_of_its_update() {
    for (failure_action, end) in [
        (FailureAction::Pause, UpdateState::Paused),
        (FailureAction::Continue, UpdateState::Completed),
    ] {
        let mut spec = with_restart(RestartCondition::None, 0);
        spec.update = Some(UpdateConfig {
            failure_action,
            ..UpdateConfig::default()
        });
        let (mut bench, id) = Bench::running(spec);
        let old = bench.serving(&id);
        bench.update(&id, new_image).unwrap();
        let new = new_tasks(&bench, &id).remove(0);
        bench.report(&new, TaskState::Ready);
        bench.report(&old, TaskState::Shutdown);
        assert_eq!(bench.task(&new.id).desired, DesiredState::Running);
        let index = (0..3).find(|index| Some(bench.node(*index)) == new.node);
        bench.find(index.unwrap(), crate::cluster::dispatch::Finding::HostGone);
        bench.run_for(60);
        assert_eq!(update_state(&bench, &id), Some(end));
    }
}
