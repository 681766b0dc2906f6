//! Placement groups and `orch.failover`, by which services behave as they do under Compose.

use std::collections::BTreeSet;

use super::*;
use crate::cluster::dispatch::Finding;
use crate::objects::options::placement::{FAILOVER, GROUP};
use crate::objects::{HostVolumes, VolumeMark};
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::with_labels;
use crate::volumes::volume_binding;

/// A writer, and two readers of its volume.
fn group() -> (Bench, [ServiceId; 2]) {
    let member = |name, replicas| {
        with_labels(
            with_volume(service_spec(name, replicas), "data"),
            &[(GROUP, "data")],
        )
    };
    let mut reader = member("reader", 2);
    reader.task.container.mounts[0].read_only = true;
    let (mut bench, reader) = Bench::running(reader);
    let writer = bench.create(member("writer", 1));
    bench.run_for(1);
    (bench, [reader, writer])
}

/// The only node on which these services have tasks, all of which run.
fn node_of(bench: &Bench, ids: &[ServiceId]) -> NodeId {
    let tasks = Vec::from_iter(ids.iter().flat_map(|id| bench.wanted(id)));
    let nodes: BTreeSet<_> = tasks.iter().map(|task| task.node.clone()).collect();
    assert!(
        nodes.len() == 1 && tasks.iter().all(|task| task.is_serving()),
        "{tasks:#?}"
    );
    tasks[0].node.clone().unwrap()
}

#[test]
fn group_moves_together_after_a_drain_a_loss_or_a_new_constraint_and_returns_together() {
    let faults: [fn(&mut Bench, &[ServiceId]); 3] = [
        |bench, _| bench.update_node(0, |spec| spec.availability = Availability::Drain),
        |bench, _| bench.find(0, Finding::HostGone),
        |bench, ids| {
            for id in ids {
                let constraints = vec!["node.hostname!=n1".to_owned()];
                bench
                    .update(id, |spec| {
                        spec.task.placement.constraints = constraints.into()
                    })
                    .unwrap();
            }
        },
    ];
    for fault in faults {
        let (mut bench, ids) = group();
        assert_eq!(node_of(&bench, &ids), bench.node(0));
        fault(&mut bench, &ids);
        bench.run_for(60);
        assert_ne!(node_of(&bench, &ids), bench.node(0));
    }
    let (mut bench, ids) = group();
    bench.find(0, Finding::HostGone);
    bench.run_for(60);
    bench.find(0, Finding::Reachable);
    let first = bench.node(0);
    bench
        .write(|tx| control::revert_volumes(tx, &ids[1], 1, &first))
        .unwrap();
    bench.run_for(10);
    assert_eq!(node_of(&bench, &ids), first);
}

#[test]
fn readers_do_not_leave_their_writer_in_a_short_outage() {
    let (mut bench, ids) = group();
    bench.find(0, Finding::HostGone);
    bench.run_for(12);
    bench.find(0, Finding::Reachable);
    bench.run_for(10);
    assert_eq!(node_of(&bench, &ids), bench.node(0));
}

#[test]
fn task_without_restarts_fails_over_but_stays_down_after_its_exit_until_it_is_started() {
    for (condition, attempts) in [
        (RestartCondition::None, 0),
        (RestartCondition::OnFailure, 1),
    ] {
        let (mut bench, id) = Bench::running(with_labels(
            with_restart(condition, attempts),
            &[(FAILOVER, "always")],
        ));
        bench.update_node(0, |spec| spec.availability = Availability::Drain);
        bench.run_for(30);
        bench.find(1, Finding::HostGone);
        bench.run_for(30);
        assert_eq!(bench.serving(&id).node, Some(bench.node(2)));
        for _ in 0..=attempts {
            bench.report(&bench.serving(&id), TaskState::Failed);
            bench.run_for(30);
        }
        assert!(bench.wanted(&id).is_empty());
        bench.write(|tx| control::start_service(tx, &id)).unwrap();
        bench.run_for(1);
        let started = bench.serving(&id);
        bench.write(|tx| control::start_service(tx, &id)).unwrap();
        assert_eq!(bench.wanted(&id).len(), 1, "{started:?}");
    }
}

#[test]
fn failed_start_is_repeated_without_a_restart_policy_unless_the_command_is_at_fault() {
    for (failover, exit_code, is_repeated) in [
        ("always", Some(128), true),
        ("always", None, true),
        ("always", Some(127), false),
        ("restart-policy", Some(128), false),
    ] {
        let spec = with_restart(RestartCondition::None, 0);
        let (mut bench, id) = Bench::running(with_labels(spec, &[(FAILOVER, failover)]));
        let mut task = Task::clone(&bench.serving(&id));
        task.status.cause = Some(orch_common::Cause::NotStarted);
        task.status.container = Some(crate::objects::task::ContainerStatus {
            exit_code,
            ..Default::default()
        });
        bench.report(&task, TaskState::Failed);
        bench.run_for(30);
        let replicas = bench.wanted(&id).len();
        assert_eq!(replicas == 1, is_repeated, "{failover}, {exit_code:?}");
    }
}

#[test]
fn restart_policy_decides_after_three_failed_starts_in_a_row() {
    for (condition, max_attempts, expected) in [
        (RestartCondition::None, 0, 3),
        (RestartCondition::OnFailure, 6, 7),
        (RestartCondition::Any, 0, 10),
    ] {
        let spec = with_restart(condition, max_attempts);
        let (mut bench, id) = Bench::running(with_labels(spec, &[(FAILOVER, "always")]));
        update_cluster(&mut bench, |cluster| cluster.task_history_limit = 1);
        let mut starts = 0;
        while starts < 10 && !bench.wanted(&id).is_empty() {
            let mut task = Task::clone(&bench.serving(&id));
            task.status.cause = Some(orch_common::Cause::NotStarted);
            bench.report(&task, TaskState::Failed);
            bench.run_for(30);
            starts += 1;
        }
        assert_eq!(starts, expected, "{condition:?}");
    }
}

#[test]
fn leaving_unchanged_files_is_not_a_switch_unless_a_late_report_shows_a_write() {
    let (mut bench, id) = Bench::running(with_volume(service_spec("web", 1), "conf"));
    let report = |bench: &mut Bench, is_unchanged: bool| {
        let unchanged = is_unchanged
            .then(|| VolumeMark::of("conf"))
            .into_iter()
            .collect();
        let (node, volumes) = (
            bench.node(0),
            HostVolumes {
                unchanged,
                ..HostVolumes::of(["conf".to_owned()].into())
            },
        );
        bench
            .write(|tx| control::report_volumes(tx, &node, volumes))
            .unwrap();
    };
    let switches =
        |bench: &Bench| volume_binding::switches(&bench.state, &bench.service(&id)).count();
    report(&mut bench, true);
    bench.update_node(0, |spec| spec.availability = Availability::Drain);
    bench.run_for(10);
    assert_eq!(
        (switches(&bench), bench.serving(&id).warning.as_str()),
        (0, "")
    );
    report(&mut bench, false);
    assert_eq!(switches(&bench), 1);
}

/// Three replicas that are not restarted, the first of which ends in this state after an update.
fn updated_until(end: TaskState) -> (Bench, ServiceId) {
    let mut spec = with_labels(
        with_restart(RestartCondition::None, 0),
        &[(FAILOVER, "always")],
    );
    spec.mode = ServiceMode::Replicated { replicas: 3 };
    let (mut bench, id) = running(1, spec);
    bench.update(&id, new_image).unwrap();
    bench.simulate_nodes();
    let is_new = |task: &Arc<Task>| task.spec.container.image == "image:2";
    let first = bench.wanted(&id).into_iter().find(is_new).unwrap();
    bench.report(&first, end);
    (bench, id)
}

#[test]
fn exit_with_zero_does_not_pause_an_update_and_a_start_continues_a_paused_one() {
    let (bench, id) = updated_until(TaskState::Complete);
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Updating));
    let (mut bench, id) = updated_until(TaskState::Failed);
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Paused));
    bench.write(|tx| control::start_service(tx, &id)).unwrap();
    bench.run_for(60);
    assert_ne!(update_state(&bench, &id), Some(UpdateState::Paused));
    let images = bench
        .wanted(&id)
        .into_iter()
        .map(|task| task.spec.container.image.clone());
    assert_eq!(Vec::from_iter(images), ["image:2"; 3]);
    assert!(
        bench
            .service(&id)
            .previous_spec
            .is_some_and(|spec| spec.task.container.image != "image:2")
    );
}
