//! Going back to an old copy.

use super::backups::with_backups;
use super::*;
use crate::base::ids::CopyId;
use crate::objects::disk::{DiskState, DiskVolume};
use crate::volumes::volume_lifecycle::RestoreRequest;

fn current(bench: &Bench) -> [CopyId; 2] {
    ["data", "wal"].map(|name| bench.volume(name).current.clone().unwrap().id)
}

pub(super) fn restore(bench: &mut Bench) {
    bench.run_for(1);
    let request = RestoreRequest {
        name: "data".to_owned(),
        ..RestoreRequest::default()
    };
    bench.command(VolumeCommand::Restore(request)).unwrap();
    bench.copy_all();
    bench.run_for(1);
}

fn adopt(bench: &mut Bench, name: &str, copy: Option<&CopyId>) -> Result<(), ControlError> {
    let (name, node, copy) = (name.to_owned(), bench.node(0), copy.cloned());
    bench.command(VolumeCommand::Adopt { name, node, copy })
}

#[test]
fn adopt_undoes_the_last_restore_and_repeating_it_changes_nothing() {
    let (mut bench, id) = with_backups(&[]);
    restore(&mut bench);
    let before = current(&bench);
    let mut replaced = bench.on_disk();
    restore(&mut bench);
    (replaced.state, replaced.is_in_place) = (DiskState::Retired, false);
    let disk = DiskVolume {
        copies: vec![bench.on_disk(), replaced],
        has_unmarked_data: false,
    };
    let volumes = HostVolumes {
        copies: [("data".to_owned(), disk)].into(),
        ..HostVolumes::of(["data", "wal"].map(str::to_owned).into())
    };
    let node = bench.node(0);
    bench
        .write(|tx| control::report_volumes(tx, &node, volumes))
        .unwrap();
    assert_ne!(current(&bench), before);
    adopt(&mut bench, "data", None).unwrap();
    assert_eq!(current(&bench), before);

    // The node has yet to swap the copies.
    adopt(&mut bench, "data", None).unwrap();
    assert_eq!(current(&bench), before);
    bench.copy_all();
    let task = bench.serving(&id);
    for copy in [None, Some(&before[0])] {
        adopt(&mut bench, "data", copy).unwrap();
        assert_eq!(current(&bench), before);
        assert_eq!(bench.serving(&id).id, task.id);
    }
}

#[test]
fn adopt_does_not_undo_a_restore_that_has_moved_since() {
    let (mut bench, _) = with_backups(&[]);
    restore(&mut bench);
    for index in [1, 0] {
        bench.move_to("data", index).unwrap();
        bench.copy_all();
    }
    let before = current(&bench);
    bench.adopt(0);
    assert_eq!(current(&bench), before);
}

#[test]
fn adopt_after_a_recovery_takes_all_volumes_of_the_task_back() {
    let (mut bench, id) = with_backups(&[]);
    let before = current(&bench);
    bench.lose(0);
    restore(&mut bench);
    bench.find(0, Finding::Reachable);
    bench.copy_all();
    assert_ne!(bench.owner("wal"), Some(bench.node(0)));
    bench.adopt(0);
    assert_eq!(current(&bench), before);
    assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
    adopt(&mut bench, "wal", None).unwrap();
    assert_eq!(current(&bench), before);
}

#[test]
fn adopt_that_would_split_a_working_group_is_refused() {
    let (mut bench, id) = Bench::tracking(with_volume(db("move"), "wal"));
    bench.move_to("data", 1).unwrap();
    bench.copy_all();
    bench
        .command(VolumeCommand::RemoveOldCopies("wal".to_owned()))
        .unwrap();
    let refusal = adopt(&mut bench, "data", None).unwrap_err();
    assert_says(&refusal.to_string(), &["also need volume wal"]);
    assert_eq!(bench.serving(&id).node, Some(bench.node(1)));
}

/// Both volumes have moved to a node that is lost, and only `data` is back on its old copy. Also
/// returns the old copies.
fn split_group() -> (Bench, ServiceId, [CopyId; 2]) {
    let (mut bench, id) = Bench::tracking(with_volume(db("move"), "wal"));
    let before = current(&bench);
    bench.move_to("data", 1).unwrap();
    bench.copy_all();
    bench.lose(1);
    adopt(&mut bench, "data", Some(&before[0])).unwrap();
    (bench, id, before)
}

#[test]
fn recover_adopts_only_the_copies_that_it_names() {
    let (mut bench, id, before) = split_group();
    assert_eq!(bench.owner("wal"), Some(bench.node(1)));
    adopt(&mut bench, "wal", Some(&before[1])).unwrap();
    bench.copy_all();
    assert_eq!(current(&bench), before);
    assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
}

#[test]
fn hint_for_a_group_that_adopt_has_split_does_not_mix_times() {
    let (mut bench, id, _) = split_group();
    bench.find(1, Finding::Reachable);
    bench.run_for(60);
    assert_says(&bench.pending_reason(&id), &["volume adopt wal --node n1"]);
}
