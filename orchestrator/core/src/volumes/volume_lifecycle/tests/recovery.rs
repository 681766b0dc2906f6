//! The best source of a lost volume.

use std::collections::BTreeMap;

use super::backups::with_backups;
use super::rebuild::{Moved, NOON, in_state, moved};
use super::*;
use crate::base::time::Timestamp;
use crate::objects::disk::{DiskCopy, DiskState, DiskVolume};
use crate::objects::service::ServiceMode;
use crate::objects::task::{RestartCondition, RestartPolicy};
use crate::volumes::volume_lifecycle::RestoreRequest;
use crate::volumes::volume_lifecycle::recovery::{Source, best_sources, blocker, lost_volumes};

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

/// The volumes `data` and `empty` have moved to a node that is lost, and have left their copies.
fn lost_after_a_move() -> Bench {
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
    bench
}

#[test]
fn recovery_of_a_group_counts_an_empty_member_and_each_members_snapshot() {
    let bench = lost_after_a_move();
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
    let both = best_sources(&bench.state, &lost_volumes(&bench.state), &snapshots);
    let mut sources = both.values();
    assert!(
        sources.all(|source| matches!(source, Source::Copy(_))),
        "{both:?}"
    );
    let snapshots = BTreeMap::from([("empty".to_owned(), NOON + minute)]);
    let partial = best_sources(&bench.state, &lost_volumes(&bench.state), &snapshots);
    assert_eq!(
        Vec::from_iter(partial.into_values()),
        [Source::Nothing, Source::Snapshot]
    );
}

fn without_restarts(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    spec
}

/// Three replicas with a volume each and no restarts. Two have failed, and the third is complete.
fn ended_shards() -> (Bench, ServiceId) {
    let (mut bench, _) = with_backups(&[]);
    let spec = without_restarts(with_volume(
        service_spec("shard", 3),
        "shard-{{.Task.Slot}}",
    ));
    let id = bench.create(with_labels(spec, &[("orch.volumes.backup.to", "offsite")]));
    bench.copy_all();
    for task in bench.wanted(&id) {
        let is_third = task.local_volumes().contains("shard-3");
        let state = if is_third {
            TaskState::Complete
        } else {
            TaskState::Failed
        };
        bench.report(&task, state);
    }
    bench.run_for(10);
    (bench, id)
}

#[test]
fn replacing_a_lost_volume_starts_only_the_failed_replica_that_mounts_it() {
    let restore = |name: &str| {
        VolumeCommand::Restore(RestoreRequest {
            name: name.to_owned(),
            ..RestoreRequest::default()
        })
    };
    let forget = |name: &str| VolumeCommand::Forget(name.to_owned());
    for (name, is_lost, started) in [
        ("shard-2", true, vec!["shard-2"]),
        ("shard-2", false, vec![]),
        ("shard-3", true, vec![]),
    ] {
        for command in [restore(name), forget(name)] {
            let (mut bench, id) = ended_shards();
            let owner = (0..3).find(|index| Some(bench.node(*index)) == bench.owner(name));
            if is_lost {
                bench.lose(owner.unwrap());
            }
            bench.command(command.clone()).unwrap();
            bench.copy_all();
            let tasks = bench.wanted(&id);
            let mounted = Vec::from_iter(tasks.iter().flat_map(|task| task.local_volumes()));
            assert_eq!(mounted, started, "{command:?}, lost: {is_lost}");
            for task in tasks {
                assert_eq!(task.status.state, TaskState::Running, "{task:#?}");
            }
        }
    }
}

#[test]
fn adopting_a_copy_of_a_lost_volume_starts_all_failed_replicas_that_share_it() {
    let mut spec = db("wait");
    spec.mode = ServiceMode::Replicated { replicas: 2 };
    let (mut bench, id) = Bench::tracking(without_restarts(spec));
    for task in bench.wanted(&id) {
        bench.report(&task, TaskState::Failed);
    }
    bench.has_volume(1, "data");
    bench.lose(0);
    assert!(bench.wanted(&id).is_empty());

    bench.adopt(1);
    let tasks = bench.wanted(&id);
    assert_eq!(tasks.len(), 2);
    for task in tasks {
        assert_eq!(task.node, Some(bench.node(1)));
        assert_eq!(task.status.state, TaskState::Running);
    }
}
