//! Moves: their order, their causes, and what remains after a failure.

use std::time::Duration;

use orch_common::labels::files::FILES;
use orch_units::Digest;

use super::*;
use crate::cluster::plan::{Plan, foresee};
use crate::objects::mount::MountSource;
use crate::objects::service::{ServiceMode, UpdateConfig, UpdateState};
use crate::objects::task::{RestartCondition, RestartPolicy};
use crate::objects::{Reason, Task};
use crate::tasks::orchestrate::drain_progress;
use crate::volumes::volume_binding;

fn fail(bench: &mut Bench) {
    bench.tell(OperationEvent::Failed("no space".to_owned()));
}

pub(super) fn without_restarts(mut spec: ServiceSpec) -> ServiceSpec {
    let condition = RestartCondition::None;
    spec.task.restart = Some(RestartPolicy {
        condition,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    spec
}

#[test]
fn drain_copies_then_stops_then_commits_and_keeps_the_source_for_a_day() {
    let (mut bench, id) = Bench::tracking(db("move"));
    let old = bench.serving(&id);
    let planned = foresee(&bench.usage(), bench.now, Plan::Drain(bench.node(0)))
        .unwrap()
        .steps;
    bench.drain(0);
    bench.tell(OperationEvent::Progress(Progress::default()));
    let target = bench.operation().worker.clone();
    let new = Arc::clone(
        bench
            .wanted(&id)
            .iter()
            .find(|task| task.id != old.id)
            .unwrap(),
    );
    assert_eq!(
        (new.node.as_ref(), new.status.state),
        (Some(&target), TaskState::Ready)
    );
    assert_eq!(bench.serving(&id).id, old.id);
    bench.finish_phase();
    assert_eq!(bench.operation().phase, Phase::Finishing);
    assert!(bench.task(&old.id).status.state.is_terminal() && !bench.task(&new.id).has_started());
    bench.finish_phase();
    assert_eq!(
        (bench.serving(&id).id, bench.owner("data")),
        (new.id.clone(), Some(target))
    );
    assert_eq!(planned[0].to, new.node);
    assert_eq!(
        volume_binding::switches(&bench.state, &bench.service(&id)).count(),
        0
    );

    bench.copy_all();
    bench.run_for(DAY - 1);
    assert!(matches!(
        bench.volume("data").old_copies[0].fate,
        Fate::Moved { .. }
    ));
    bench.run_for(2);
    assert_eq!(bench.volume("data").old_copies[0].fate, Fate::Deleted);
}

#[test]
fn failure_in_any_phase_leaves_the_task_running_on_the_source_and_tries_another_target() {
    for (phases, spec) in [0, 1]
        .into_iter()
        .flat_map(|n| [(n, db("move")), (n, without_restarts(db("move")))])
    {
        let (mut bench, id) = Bench::tracking(spec);
        bench.drain(0);
        bench.tell(OperationEvent::Progress(Progress::default()));
        (0..phases).for_each(|_| bench.finish_phase());
        let failed = bench.operation();
        fail(&mut bench);
        assert_eq!(bench.wanted(&id).len(), 1);
        assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
        let node = bench.state.node(&bench.node(0)).unwrap();
        assert_says(
            &drain_progress(&bench.state, node).unwrap(),
            &["no space", "tried again"],
        );

        // A report of the aborted move must not commit the next one.
        bench.run_for(61);
        let (id_of_failed, event) = (failed.id.clone(), OperationEvent::Done(Progress::default()));
        let late = VolumeReport::Operation {
            id: id_of_failed,
            phase: Phase::Finishing,
            event,
        };
        bench.change(|tx| crate::volumes::volume_lifecycle::report(tx, &failed.worker, vec![late]));
        assert_ne!(bench.operation().worker, failed.worker);
        assert_eq!(bench.owner("data"), Some(bench.node(0)));
        bench.copy_all();
        assert_ne!(bench.serving(&id).node, Some(bench.node(0)));
    }
}

#[test]
fn loss_of_the_target_in_the_final_pass_restarts_the_task_at_once() {
    let (mut bench, id) = Bench::tracking(db("move"));
    bench.move_to("data", 1).unwrap();
    bench.finish_phase();
    bench.find(1, Finding::HostGone);
    assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
    assert_eq!(bench.volume("data").aborts, 1);
}

#[test]
fn canceled_move_is_not_repeated_and_an_undone_drain_ends_its_move() {
    let (mut bench, id) = Bench::tracking(db("move"));
    let task = bench.serving(&id).id;
    bench.drain(0);
    bench
        .command(VolumeCommand::Cancel("data".to_owned()))
        .unwrap();
    bench.run_for(DAY);
    assert_eq!(bench.state.operations().count(), 0);
    bench.update_node(0, |spec| spec.availability = Availability::Active);
    bench.drain(0);
    bench.tell(OperationEvent::Progress(Progress::default()));
    bench.update_node(0, |spec| spec.availability = Availability::Active);
    bench.run_for(1);
    assert_eq!(bench.state.operations().count(), 0);
    assert_eq!((bench.serving(&id).id, bench.wanted(&id).len()), (task, 1));
}

#[test]
fn changed_constraint_or_node_label_moves_the_data_while_the_task_runs() {
    let (mut bench, id) = Bench::tracking(db("move"));
    let old = bench.serving(&id).id;
    bench.update_node(2, |spec| {
        drop(spec.labels.insert("db".to_owned(), "1".to_owned()))
    });
    let constrain = |spec: &mut ServiceSpec| {
        spec.task.placement.constraints = vec!["node.labels.db==1".to_owned()].into();
    };
    bench.update(&id, constrain).unwrap();
    bench.run_for(30);
    assert_eq!(
        (bench.serving(&id).id, &bench.operation().worker),
        (old, &bench.node(2))
    );
    bench.copy_all();
    bench.run_for(30);
    assert_eq!(
        bench.service(&id).update_status.unwrap().state,
        UpdateState::Completed
    );

    let old = bench.serving(&id).id;
    bench.update_node(1, |spec| {
        drop(spec.labels.insert("db".to_owned(), "1".to_owned()))
    });
    bench.update_node(2, |spec| spec.labels.clear());
    assert_eq!(bench.serving(&id).id, old);
    bench.copy_all();
    assert_eq!(bench.serving(&id).node, Some(bench.node(1)));
    assert_says(
        &bench.move_to("data", 0).unwrap_err().to_string(),
        &["constraint not met"],
    );
}

#[test]
fn services_that_share_volumes_or_a_group_move_together() {
    let group = [("orch.placement.group", "app")];
    let (mut bench, first) = Bench::tracking(db("move"));
    let both = with_volume(with_volume(service_spec("app", 2), "data"), "uploads");
    let app = bench.create(with_labels(
        with_labels(both, &group),
        &[("orch.volumes", "move")],
    ));
    let helper = bench.create(with_labels(service_spec("helper", 1), &group));
    bench.copy_all();
    bench.drain(0);
    assert_eq!(
        Vec::from_iter(&bench.operation().volumes),
        ["data", "uploads"]
    );
    bench.copy_all();
    for task in [first, app, helper].iter().flat_map(|id| bench.wanted(id)) {
        assert!(
            task.is_serving() && task.node == bench.owner("uploads"),
            "{task:#?}"
        );
    }
    assert_ne!(bench.owner("data"), Some(bench.node(0)));
}

#[test]
fn replicas_move_one_at_a_time_and_the_others_keep_running() {
    let mut bench = Bench::with_nodes(3);
    let pause = |bench: &mut Bench, availability| {
        (1..3).for_each(|index| bench.update_node(index, |spec| spec.availability = availability));
    };
    pause(&mut bench, Availability::Pause);
    let spec = with_volume(service_spec("kv", 3), "kv-{{.Task.Slot}}");
    let id = bench.create(with_labels(spec, &[("orch.volumes", "move")]));
    bench.copy_all();
    pause(&mut bench, Availability::Active);
    bench.drain(0);
    for _ in 0..3 {
        bench.finish_phase();
        assert_eq!(bench.operation().volumes.len(), 1);
        assert_eq!(
            bench
                .wanted(&id)
                .iter()
                .filter(|task| task.is_serving())
                .count(),
            2
        );
        bench.finish_phase();
    }
    assert!(
        bench
            .wanted(&id)
            .iter()
            .all(|task| task.node != Some(bench.node(0)))
    );
}

/// Starts a job on the volume, and a move that waits for it.
fn move_behind_job(bench: &mut Bench) -> ServiceId {
    let mut job = with_volume(service_spec("job", 1), "data");
    job.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let job = bench.create(job);
    bench.settle();
    bench.drain(0);
    bench.finish_phase();
    assert_eq!(bench.operation().phase, Phase::Prepared);
    job
}

#[test]
fn replica_that_crashes_does_not_wait_for_the_job_that_delays_its_move() {
    let (mut bench, id) = Bench::tracking(db("move"));
    let job = move_behind_job(&mut bench);
    bench.report(&bench.serving(&id), TaskState::Failed);
    bench.run_for(10);
    assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
    bench.report(&bench.serving(&job), TaskState::Complete);
    bench.run_for(60);
    bench.copy_all();
    assert_ne!(bench.serving(&id).node, Some(bench.node(0)));
    assert_eq!(bench.tasks(&job).len(), 1);
}

#[test]
fn move_with_an_unfit_node_fails_before_it_stops_a_task() {
    for unfit in [0, 1] {
        let (mut bench, id) = Bench::tracking(db("move"));
        let old = bench.serving(&id).id;
        bench.move_to("data", 1).unwrap();
        bench.tell(OperationEvent::Progress(Progress::default()));
        bench.set_unfit(unfit, true);
        bench.finish_phase();
        assert!(bench.task(&old).is_wanted());
        let outcome = bench.volume("data").outcome.clone().unwrap();
        assert_says(&outcome.message, &["is unfit: engine down"]);
    }
}

#[test]
fn move_waits_for_a_job_and_repeats_no_finished_task() {
    let (mut bench, once) = Bench::tracking(without_restarts(db("move")));
    let job = move_behind_job(&mut bench);
    for id in [&once, &job] {
        bench.report(&bench.serving(id), TaskState::Complete);
    }
    bench.copy_all();
    bench.run_for(60);
    assert_ne!(bench.owner("data"), Some(bench.node(0)));
    assert_eq!((bench.tasks(&once).len(), bench.tasks(&job).len()), (1, 1));
}

#[test]
fn crash_during_a_long_copy_restarts_the_task_on_the_source() {
    let (mut bench, id) = Bench::tracking(db("move"));
    bench.drain(0);
    bench.tell(OperationEvent::Progress(Progress::default()));
    bench.run_for(1);
    bench.report(&bench.serving(&id), TaskState::Failed);
    bench.run_for(31);
    bench.tell(OperationEvent::Progress(Progress::default()));
    assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
}

#[test]
fn image_that_the_target_cannot_get_stops_nothing() {
    let (mut bench, id) = Bench::tracking(db("move"));
    let old = bench.serving(&id).id;
    bench.move_to("data", 1).unwrap();
    let operation = Operation::clone(&bench.operation());
    bench.change(|tx| {
        tx.put(Operation {
            progress: Some(Progress::default()),
            ..operation
        })
    });
    bench.step();
    let new = bench
        .wanted(&id)
        .into_iter()
        .find(|task| task.id != old)
        .unwrap();
    bench.report(&new, TaskState::Rejected);
    bench.run_for(60);
    assert_eq!(bench.serving(&id).id, old);
    assert_says(
        &bench.volume("data").outcome.clone().unwrap().message,
        &["n2 cannot run a task"],
    );
}

#[test]
fn rollback_during_a_move_never_starts_the_bad_spec_on_the_moved_data() {
    let mut spec = with_volume(service_spec("kv", 2), "kv-{{.Task.Slot}}");
    spec.update = Some(UpdateConfig {
        delay: Duration::from_secs(DAY),
        ..UpdateConfig::default()
    });
    let (mut bench, id) = Bench::tracking(with_labels(spec, &[("orch.volumes", "move")]));
    let is_bad = |task: &Task| task.spec.container.image == "kv:bad";
    let spoil = |spec: &mut ServiceSpec| spec.task.container.image = "kv:bad".to_owned();
    bench.update(&id, spoil).unwrap();
    bench.run_for(30);
    let old = bench.wanted(&id).into_iter().find(|task| !is_bad(task));
    let old = old.unwrap();
    let source = (0..3).find(|index| old.node == Some(bench.node(*index)));
    bench.drain(source.unwrap());
    bench.tell(OperationEvent::Progress(Progress::default()));
    let in_slot = |mut tasks: Vec<Arc<Task>>| {
        tasks.retain(|task| task.owner == old.owner);
        tasks
    };
    let is_bad_move = |task: &Arc<Task>| is_bad(task) && task.takeover() == Some(Reason::Move);
    assert!(in_slot(bench.wanted(&id)).iter().any(is_bad_move));

    let version = bench.service(&id).meta.version;
    bench.change(|tx| control::rollback_service(tx, &id, version).unwrap());
    bench.run_for(30);
    bench.copy_all();
    bench.run_for(30);
    let tasks = in_slot(bench.tasks(&id));
    assert!(!tasks.iter().any(|task| is_bad(task)), "{tasks:#?}");
    let has_moved = |task: &Arc<Task>| task.is_serving() && task.node != old.node;
    assert!(tasks.iter().any(has_moved), "{tasks:#?}");
}

#[test]
fn replacement_whose_predecessor_is_stopping_runs_on_the_source_during_the_precopy() {
    let (mut bench, id) = Bench::tracking(db("move"));
    let old = bench.serving(&id);
    bench
        .update(&id, |spec| spec.task.force_update += 1)
        .unwrap();
    let new = bench
        .wanted(&id)
        .into_iter()
        .find(|task| task.id != old.id)
        .unwrap();
    bench.report(&new, TaskState::Ready);
    assert!(!bench.task(&old.id).is_wanted());
    bench.move_to("data", 1).unwrap();
    assert_eq!(bench.operation().phase, Phase::Preparing);
    assert_eq!(bench.serving(&id).id, new.id);
    bench.copy_all();
    assert_eq!(bench.serving(&id).node, Some(bench.node(1)));
}

#[test]
fn move_that_joins_a_split_group_starts_no_task_before_its_commit() {
    let (mut bench, id) = Bench::tracking(with_volume(db("move"), "wal"));
    bench.has_volume(1, "wal");
    let adopt = VolumeCommand::Adopt {
        name: "wal".to_owned(),
        node: bench.node(1),
        copy: None,
    };
    bench.report(&bench.serving(&id), TaskState::Failed);
    bench.command(adopt).unwrap();
    bench.copy_all();
    bench.run_for(10);
    bench.move_to("data", 1).unwrap();
    bench.tell(OperationEvent::Progress(Progress::default()));
    assert!(bench.wanted(&id).iter().all(|task| !task.has_started()));
    bench.copy_all();
    assert_eq!(bench.owner("data"), Some(bench.node(1)));
    assert_eq!(bench.serving(&id).node, Some(bench.node(1)));
}

#[test]
fn files_that_a_drained_task_writes_as_it_stops_move_before_the_next_one_starts() {
    let mut spec = db("move");
    if let MountSource::Volume { labels, .. } = &mut spec.task.container.mounts[0].source {
        labels.insert(FILES.to_owned(), Digest::LOWEST.to_string());
    }
    let mut bench = Bench::with_nodes(3);
    let id = bench.create(service_spec("db", 1));
    // A user would have to push the files first.
    let mut service = bench.service(&id);
    (service.spec, service.spec_version) = (spec, service.spec_version + 1);
    bench.change(|tx| tx.put(service));
    bench.run_for(10);
    let old = bench.serving(&id);
    assert!(bench.state.volume_by_name("data").is_none());
    let index = (0..3)
        .find(|index| Some(bench.node(*index)) == old.node)
        .unwrap();
    bench.update_node(index, |spec| spec.availability = Availability::Drain);
    bench.report(&bench.wanted(&id)[0].clone(), TaskState::Ready);
    bench.has_volume(index, "data");
    bench.settle();
    assert_eq!(bench.owner("data"), old.node);
    let tasks = bench.tasks(&id);
    assert!(
        tasks
            .iter()
            .all(|task| !task.has_started() || task.node == old.node)
    );
    bench.copy_all();
    assert_ne!(bench.owner("data"), old.node);
    assert_eq!(bench.serving(&id).node, bench.owner("data"));
}

#[test]
fn replicas_are_restored_on_different_nodes_even_if_one_is_busier() {
    let (mut bench, _) = super::backups::with_backups(&[]);
    let set_others = |bench: &mut Bench, availability| {
        for index in [1, 2] {
            bench.update_node(index, |spec| spec.availability = availability);
        }
    };
    set_others(&mut bench, Availability::Pause);
    let spec = with_volume(service_spec("kv", 2), "kv-{{.Task.Slot}}");
    bench.create(with_labels(spec, &[("orch.volumes.backup.to", "offsite")]));
    bench.copy_all();
    set_others(&mut bench, Availability::Active);
    bench.lose(0);

    let request = |name: &str| crate::volumes::volume_lifecycle::RestoreRequest {
        name: name.to_owned(),
        ..Default::default()
    };
    for name in ["one", "two"] {
        let mut other = request("data");
        (other.new_name, other.node) = (Some(name.to_owned()), Some(bench.node(2)));
        bench.command(VolumeCommand::Restore(other)).unwrap();
    }
    for name in ["kv-1", "kv-2"] {
        let restore = VolumeCommand::Restore(request(name));
        bench.command(restore).unwrap();
    }
    bench.copy_all();
    assert_eq!(bench.owner("kv-1"), Some(bench.node(1)));
    assert_eq!(bench.owner("kv-2"), Some(bench.node(2)));
}
