//! Schedules, the stop for a backup, and restores.

use std::time::Duration;

use super::*;
use crate::cluster::dispatch::assignment;
use crate::objects::{Content, FileKind, FileSpec, Labels};
use crate::tasks::agent::capture::{Provenance, has_room};
use crate::volumes::volume_lifecycle::{RestoreRequest, backup_deadline, pause_warning};

const HOUR: u64 = 3600;

pub(super) fn with_backups(labels: &[(&str, &str)]) -> (Bench, ServiceId) {
    let mut bench = Bench::with_nodes(3);
    let secret = FileSpec {
        name: "offsite".to_owned(),
        labels: Labels::new(),
        data: Content(b"RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=p".to_vec()),
        is_template: false,
    };
    bench
        .write(|tx| control::create_file(tx, FileKind::Secret, secret))
        .unwrap();
    let spec = with_volume(with_volume(service_spec("db", 1), "data"), "wal");
    let schedule = [
        ("orch.volumes.backup", "@hourly"),
        ("orch.volumes.backup.to", "offsite"),
    ];
    let id = bench.create(with_labels(with_labels(spec, &schedule), labels));
    bench.copy_all();
    (bench, id)
}

pub(super) fn save(bench: &mut Bench) {
    let names = bench.operation().volumes.clone().into_iter();
    let snapshots = names.map(|name| (name, "0123abcd".to_owned())).collect();
    bench.tell(OperationEvent::Saved {
        snapshots,
        message: String::new(),
        pause: Some(Duration::from_secs(2)),
        flaw: None,
    });
}

#[test]
fn schedule_saves_the_volumes_of_a_task_at_once_and_only_their_node_gets_the_secret() {
    let (mut bench, _) = with_backups(&[]);
    bench.run_for(HOUR);
    assert_eq!(bench.operation().volumes.len(), 2);
    let secrets = |index| {
        assignment(&bench.state, &bench.node(index))
            .unwrap()
            .files
            .len()
    };
    assert_eq!([secrets(0), secrets(1)], [1, 0]);
    save(&mut bench);
    let deadline = backup_deadline(&bench.state, &bench.volume("wal")).unwrap();
    assert_eq!(
        deadline.since(bench.volume("wal").backups.last.clone().unwrap().taken_at),
        Duration::from_secs(2 * HOUR)
    );

    bench.run_for(HOUR);
    bench.tell(OperationEvent::Failed("no route".to_owned()));
    assert_eq!(
        bench.volume("wal").backups.error.as_deref(),
        Some("no route")
    );
    assert_eq!(
        backup_deadline(&bench.state, &bench.volume("wal")),
        Some(deadline)
    );
    bench.lose(0);
    bench.run_for(5 * HOUR);
    bench.find(0, Finding::Reachable);
    save(&mut bench);
    assert_eq!(
        bench.state.operations().count(),
        0,
        "missed backups are made up once"
    );
}

#[test]
fn stopped_task_runs_again_before_the_upload() {
    let (mut bench, id) = with_backups(&[("orch.volumes.consistency", "stop")]);
    bench.run_for(HOUR);
    bench.finish_phase();
    assert!(
        bench
            .tasks(&id)
            .iter()
            .all(|task| task.status.state != TaskState::Running)
    );
    bench.finish_phase();
    assert_eq!(bench.operation().phase, Phase::Uploading);
    assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
}

#[test]
fn restore_after_a_loss_takes_the_whole_group_and_keeps_the_returning_copies() {
    let (mut bench, id) = with_backups(&[]);
    bench.run_for(HOUR);
    save(&mut bench);
    bench.lose(0);
    let request = RestoreRequest {
        name: "data".to_owned(),
        ..RestoreRequest::default()
    };
    bench.command(VolumeCommand::Restore(request)).unwrap();
    bench.copy_all();
    assert_eq!(bench.serving(&id).node, bench.owner("wal"));
    bench.find(0, Finding::Reachable);
    bench.copy_all();
    assert_ne!(bench.serving(&id).node, Some(bench.node(0)));
    assert_eq!(bench.volume("data").old_copies[0].fate, Fate::Kept);
}

#[test]
fn lost_volumes_of_a_group_on_two_nodes_are_restored_in_turn_on_one() {
    let (mut bench, id) = with_backups(&[]);
    bench.run_for(HOUR);
    save(&mut bench);
    bench.has_volume(1, "wal");
    let adopt = VolumeCommand::Adopt {
        name: "wal".to_owned(),
        node: bench.node(1),
        copy: None,
    };
    bench.command(adopt).unwrap();
    bench.copy_all();
    bench.lose(0);
    bench.lose(1);
    assert_ne!(bench.owner("data"), bench.owner("wal"));
    for name in ["data", "wal"] {
        let request = RestoreRequest {
            name: name.to_owned(),
            ..RestoreRequest::default()
        };
        bench.command(VolumeCommand::Restore(request)).unwrap();
        bench.copy_all();
        assert_eq!(bench.owner(name), Some(bench.node(2)));
    }
    assert_eq!(bench.serving(&id).node, Some(bench.node(2)));
}

#[test]
fn task_waits_for_the_restore_of_a_new_volume_even_if_that_fails() {
    let (mut bench, _) = with_backups(&[]);
    let (name, repository) = ("other".to_owned(), Some("offsite".to_owned()));
    let request = RestoreRequest {
        name,
        repository,
        ..RestoreRequest::default()
    };
    bench
        .command(VolumeCommand::Restore(request.clone()))
        .unwrap();
    let id = bench.create(with_volume(service_spec("new", 1), "other"));
    bench.tell(OperationEvent::Failed("wrong password".to_owned()));
    assert_says(&bench.pending_reason(&id), &["its restore has failed"]);
    bench.command(VolumeCommand::Restore(request)).unwrap();
    let target = bench.operation().worker.clone();
    bench.copy_all();
    assert_eq!(bench.serving(&id).node, Some(target));
}

#[test]
fn incomplete_and_contradictory_options_are_refused() {
    let (mut bench, id) = with_backups(&[]);
    for (label, value, cause) in [
        ("orch.volumes", "prefer", "backups need"),
        ("orch.volumes", "follow", "\"move\""),
        ("orch.volumes.backup.to", "nowhere", "secret nowhere"),
        ("orch.volumes.backup.keep", "daily=0", "daily=7"),
        ("orch.volumes.consistency", "hook", "need each other"),
        ("orch.volumes.bakup", "@daily", "not known"),
    ] {
        let set = |spec: &mut ServiceSpec| drop(spec.labels.insert(label.into(), value.into()));
        assert_says(&bench.update(&id, set).unwrap_err().to_string(), &[cause]);
    }
}

#[test]
fn pause_is_a_warning_only_if_it_is_long_for_the_schedule() {
    for (schedule, is_long) in [("@every 1m", true), ("@every 2m", false)] {
        let (mut bench, _) = with_backups(&[("orch.volumes.backup", schedule)]);
        bench.run_for(120);
        save(&mut bench);
        let warning = pause_warning(&bench.state, &bench.volume("data"));
        assert_eq!(warning.is_some(), is_long, "{schedule}");
    }
}

#[test]
fn capture_is_kept_for_the_same_copy_and_a_backup_within_a_day_while_there_is_room() {
    let (bench, _) = with_backups(&[]);
    let (mut volume, now) = (
        crate::objects::Volume::clone(&bench.volume("data")),
        bench.now,
    );
    let capture = Provenance {
        source: volume.current.clone().unwrap().id,
        made_at: now,
    };
    let tomorrow = now + Duration::from_secs(24 * HOUR);
    assert!(capture.is_useful(&volume, now));
    assert!(!capture.is_useful(&volume, tomorrow));
    let mut replaced = volume.clone();
    replaced.current.as_mut().unwrap().id = crate::base::ids::CopyId::from_random(7);
    assert!(!capture.is_useful(&replaced, now));
    volume.backups.plan.as_mut().unwrap().next_at = tomorrow;
    assert!(!capture.is_useful(&volume, now));
    volume.backups.plan = None;
    assert!(!capture.is_useful(&volume, now));
    assert!(has_room(30 << 30, 100 << 30));
    assert!(!has_room(9 << 30, 100 << 30) && !has_room(900 << 20, 1 << 30));
}

/// An upload that continues after a restart gives its snapshot that time.
#[test]
fn worker_knows_when_its_backup_began() {
    let (mut bench, _) = with_backups(&[]);
    bench.run_for(HOUR);
    let (stored, assigned) = (bench.operation(), assignment(&bench.state, &bench.node(0)));
    let began_at = assigned.unwrap().operations[&stored.id].meta.created_at;
    assert_eq!(began_at, stored.meta.created_at);
}

#[test]
fn running_backup_is_no_step_of_a_plan() {
    let (mut bench, _) = with_backups(&[]);
    bench.run_for(HOUR);
    let plan = crate::cluster::plan::Plan::Lose(bench.node(2));
    let forecast = crate::cluster::plan::foresee(&bench.usage(), bench.now, plan);
    assert_eq!(forecast.unwrap().steps, []);
}
