//! The best source of a lost volume.

use std::collections::BTreeMap;

use super::rebuild::{Moved, NOON, in_state, moved};
use super::*;
use crate::objects::disk::{DiskCopy, DiskState, DiskVolume};
use crate::time::Timestamp;
use crate::volume_lifecycle::recovery::{Source, best_sources, blocker, lost_volumes};

#[test]
fn recovery_takes_the_newer_of_a_moves_source_and_the_snapshot_but_no_replaced_copy() {
    let Moved {
        mut bench, source, ..
    } = moved();
    bench.report_disk(0, Some(&source));
    assert!(lost_volumes(&bench.state).is_empty());
    bench.lose(1);
    let best = |bench: &Bench, snapshot: Option<Timestamp>| {
        let snapshots = BTreeMap::from_iter(snapshot.map(|time| ("data".to_owned(), time)));
        let lost = lost_volumes(&bench.state);
        best_sources(&bench.state, &lost, &snapshots)["data"].clone()
    };
    let minute = std::time::Duration::from_secs(60);
    for snapshot in [None, Some(NOON.before(minute))] {
        assert!(matches!(best(&bench, snapshot), Source::Copy(copy) if copy.id == source.id));
    }
    assert_eq!(best(&bench, Some(NOON + minute)), Source::Snapshot);

    bench.update_node(0, |spec| spec.availability = Availability::Pause);
    bench
        .command(VolumeCommand::Forget("data".to_owned()))
        .unwrap();
    bench.copy_all();
    bench.lose(2);
    assert_eq!(best(&bench, None), Source::Nothing);
}

#[test]
fn recovery_of_a_group_counts_an_empty_member_and_each_members_snapshot() {
    let spec = with_volume(db("move"), "empty");
    let (mut bench, _) = Bench::tracking(spec);
    let source = in_state(&bench.on_disk(), DiskState::Retired);
    let current = bench.volume("empty").current.clone().unwrap();
    let empty = DiskCopy {
        id: current.id,
        lineage: current.lineage,
        is_empty: true,
        ..source.clone()
    };
    bench.move_to("data", 1).unwrap();
    bench.copy_all();
    let copies = [("data", source), ("empty", empty)].map(|(name, copy)| {
        let disk = DiskVolume {
            copies: vec![copy],
            has_unmarked_data: false,
        };
        (name.to_owned(), disk)
    });
    let volumes = HostVolumes {
        copies: copies.into(),
        ..HostVolumes::default()
    };
    let node = bench.node(0);
    bench
        .write(|tx| control::report_volumes(tx, &node, volumes))
        .unwrap();
    bench.lose(1);
    let (name, minute) = ("data".to_owned(), std::time::Duration::from_secs(60));
    let sources = |snapshot: Timestamp| {
        let snapshots = BTreeMap::from([(name.clone(), snapshot)]);
        best_sources(&bench.state, &lost_volumes(&bench.state), &snapshots)
    };
    let older = sources(NOON.before(minute));
    assert!(
        older
            .values()
            .all(|source| matches!(source, Source::Copy(_)))
    );
    let newer = sources(NOON + minute);
    assert_eq!(newer[&name], Source::Snapshot);
    assert_eq!(
        blocker(&bench.state, &name, &newer).as_deref(),
        Some("empty")
    );

    assert_eq!(blocker(&bench.state, &name, &older), None);
    let mut split = older.clone();
    if let Some(Source::Copy(copy)) = split.get_mut("empty") {
        copy.place.node = bench.node(2);
    }
    assert!(blocker(&bench.state, &name, &split).is_some());
    let mut incomplete = older;
    incomplete.insert("empty".to_owned(), Source::Nothing);
    assert!(blocker(&bench.state, &name, &incomplete).is_some());

    let snapshots = BTreeMap::from([
        (name.clone(), NOON.before(minute)),
        ("empty".to_owned(), NOON + minute),
    ]);
    let mixed = best_sources(&bench.state, &lost_volumes(&bench.state), &snapshots);
    assert!(matches!(mixed[&name], Source::Copy(_)));
    assert_eq!(mixed["empty"], Source::Snapshot);
}
