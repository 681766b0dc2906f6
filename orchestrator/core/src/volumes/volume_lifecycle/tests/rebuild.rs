//! Records that are older than the disks, or missing.

use std::collections::BTreeMap;

use super::*;
use crate::base::ids::CopyId;
use crate::base::time::Timestamp;
use crate::cluster::dispatch::TaskReport;
use crate::objects::disk::{DiskCopy, DiskState, DiskVolume, StagingSource};
use crate::objects::service::ServiceMode;
use crate::objects::task::{RestartCondition, RestartPolicy};
use crate::objects::volume::CopyStatus;
use crate::store::{State, UNKNOWN_VERSIONS};
use crate::tasks::agent::deletion::{Case, Evidence, Verdict, decide};
use crate::tasks::agent::{self, Step};

pub(super) const NOON: Timestamp = Timestamp::from_nanos(12 * 3600 * 1_000_000_000);

impl Bench {
    /// The current copy, as its node has it on the disk.
    pub(super) fn on_disk(&self) -> DiskCopy {
        let current = self.volume("data").current.clone().unwrap();
        DiskCopy {
            id: current.id,
            state: DiskState::Active,
            is_in_place: true,
            is_empty: false,
            lineage: current.lineage,
            as_of: Some(NOON),
        }
    }

    pub(super) fn report_disk(&mut self, index: usize, copy: Option<&DiskCopy>) {
        let disk = copy.map(|copy| DiskVolume {
            copies: vec![copy.clone()],
            has_unmarked_data: false,
        });
        let copies = BTreeMap::from_iter(disk.map(|disk| ("data".to_owned(), disk)));
        let volumes = HostVolumes {
            copies: copies.clone(),
            ..HostVolumes::of(copies.into_keys().collect())
        };
        let node = self.node(index);
        self.write(|tx| control::report_volumes(tx, &node, volumes))
            .unwrap();
        self.settle();
    }

    fn report_disks(&mut self, copies: [Option<&DiskCopy>; 3]) {
        for (index, copy) in copies.into_iter().enumerate() {
            self.report_disk(index, copy);
        }
    }

    pub(crate) fn go_back_to(&mut self, backup: &State) {
        self.state = backup.clone();
        let (node, address) = (self.node(0), ([192, 0, 2, 1], 2377).into());
        self.write(|tx| control::force_new_cluster(tx, &node, 1, address))
            .unwrap();
        self.settle();
    }

    pub(super) fn problem(&self) -> String {
        crate::volumes::volume_binding::unavailability(&self.state, &self.volume("data"))
            .unwrap_or_default()
    }

    pub(super) fn adopt(&mut self, index: usize) {
        let (name, node, copy) = ("data".to_owned(), self.node(index), None);
        self.command(VolumeCommand::Adopt { name, node, copy })
            .unwrap();
        self.copy_all();
    }
}

pub(super) fn in_state(copy: &DiskCopy, state: DiskState) -> DiskCopy {
    DiskCopy {
        state,
        ..copy.clone()
    }
}

fn of_old_release(copy: &DiskCopy) -> DiskCopy {
    DiskCopy {
        lineage: None,
        ..copy.clone()
    }
}

/// A volume has moved from the first node to the second one.
pub(super) struct Moved {
    pub(super) bench: Bench,
    service: ServiceId,
    /// The states before the move and in each of its phases.
    backups: Vec<State>,
    pub(super) source: DiskCopy,
    target: DiskCopy,
}

pub(super) fn moved() -> Moved {
    let (mut bench, service) = Bench::tracking(db("move"));
    let (source, mut backups) = (bench.on_disk(), vec![bench.state.clone()]);
    bench.move_to("data", 1).unwrap();
    for _ in 0..2 {
        backups.push(bench.state.clone());
        bench.finish_phase();
    }
    bench.copy_all();
    Moved {
        target: bench.on_disk(),
        source: in_state(&source, DiskState::Retired),
        bench,
        service,
        backups,
    }
}

fn released(moved: &Moved) -> DiskCopy {
    let (operation, aborts) = (Some(moved.target.id.clone()), 0);
    in_state(&moved.source, DiskState::Released { operation, aborts })
}

#[test]
fn restored_cluster_follows_a_move_that_has_ended_since_and_deletes_nothing() {
    let mut moved = moved();
    let sources = [moved.source.clone(), released(&moved)];
    let mut disks = sources
        .map(|source| (source, moved.target.clone()))
        .to_vec();
    disks.push((of_old_release(&moved.source), of_old_release(&moved.target)));
    for backup in &moved.backups {
        for (source, target) in &disks {
            let bench = &mut moved.bench;
            bench.go_back_to(backup);
            bench.report_disk(0, Some(source));
            assert_says(&bench.problem(), &["restored", "n2, n3"]);
            bench.report_disks([Some(source), Some(target), None]);
            bench.run_for(2 * DAY);
            assert_eq!(bench.on_disk().id, target.id);
            assert_eq!(bench.serving(&moved.service).node, Some(bench.node(1)));
            let fates = bench.volume("data").old_copies.clone().into_iter();
            assert_eq!(Vec::from_iter(fates.map(|old| old.fate)), [Fate::Kept]);
        }
    }
}

#[test]
fn released_copy_is_used_again_only_if_its_target_was_never_installed() {
    let mut moved = moved();
    let (source, bench) = (released(&moved), &mut moved.bench);
    bench.go_back_to(&moved.backups[2]);
    bench.report_disks([Some(&source), None, None]);
    bench.run_for(600);
    let why = [
        "may be outdated",
        "may have moved on from 1970-01-01 12:00:00 UTC",
    ];
    assert_says(&bench.problem(), &why);
    assert!(
        !bench
            .wanted(&moved.service)
            .iter()
            .any(|task| task.has_started())
    );

    let staged = DiskState::Staged {
        source: StagingSource::Unknown,
        is_complete: true,
    };
    bench.report_disk(1, Some(&of_old_release(&in_state(&moved.target, staged))));
    assert_eq!(bench.volume("data").aborts, 1);
    assert_eq!(bench.serving(&moved.service).node, Some(bench.node(0)));
}

#[test]
fn users_choice_outlives_a_restore_and_a_copy_that_returns_later_is_only_listed() {
    let Moved {
        mut bench,
        target,
        source,
        ..
    } = moved();
    bench.report_disks([Some(&source), Some(&target), None]);
    let backup = bench.state.clone();
    bench.adopt(0);
    let chosen = bench.on_disk();
    bench.go_back_to(&backup);
    bench.report_disks([Some(&chosen), Some(&target), None]);
    assert_eq!(bench.owner("data"), Some(bench.node(0)));

    // This time, the node with the chosen copy is down until tasks have run again.
    bench.go_back_to(&backup);
    bench.lose(0);
    bench.report_disk(1, Some(&target));
    bench.report_disk(2, None);
    bench.find(0, Finding::Reachable);
    bench.report_disk(0, Some(&chosen));
    let volume = bench.volume("data");
    assert_eq!(
        (bench.problem(), bench.on_disk().id),
        (String::new(), target.id)
    );
    assert_eq!(volume.old_copies[0].fate, Fate::Kept);
}

#[test]
fn copy_that_a_restored_cluster_creates_again_does_not_pass_for_the_lost_one() {
    let (mut bench, _) = Bench::running(db("move"));
    let status = bench.volume("data").current.as_ref().unwrap().status;
    assert_eq!(status, CopyStatus::New);
    let (backup, first) = (bench.state.clone(), bench.on_disk());

    // A copy that still exists keeps its IDs.
    bench.go_back_to(&backup);
    bench.report_disks([Some(&first), None, None]);
    assert_eq!(bench.on_disk().id, first.id);
    assert_eq!(bench.on_disk().timeline(), first.timeline());

    // A move has left a part of its data on another node, and then it was pruned.
    let remainder = DiskCopy {
        id: CopyId::from_random(7),
        state: DiskState::Staged {
            source: bench.volume("data").staging_source(),
            is_complete: false,
        },
        is_in_place: false,
        ..of_old_release(&first)
    };
    bench.go_back_to(&backup);
    bench.report_disks([None, Some(&remainder), None]);
    let (record, second) = (bench.volume("data"), bench.on_disk());
    assert!(!record.is_unverified);
    assert_ne!(second.timeline(), first.timeline());
    let evidence = Evidence {
        copies: vec![second, remainder.clone()],
        has_owner_responded: true,
    };
    let verdict = decide(&Case {
        evidence: Some(&evidence),
        ..Case::of(&remainder, Some(&*record), &bench.node(1))
    });
    assert_eq!(verdict, Verdict::Keep);
}

#[test]
fn restored_cluster_does_not_repeat_a_removal() {
    let mut bench = moved().bench;
    bench
        .command(VolumeCommand::RemoveOldCopies("data".to_owned()))
        .unwrap();
    assert_eq!(bench.volume("data").old_copies[0].fate, Fate::Deleted);
    bench.go_back_to(&bench.state.clone());
    assert_eq!(bench.volume("data").old_copies[0].fate, Fate::Kept);
}

#[test]
fn new_cluster_waits_for_the_newest_copy_with_the_label_and_with_the_default() {
    let Moved { source, target, .. } = moved();
    let unlabeled = with_volume(service_spec("db", 1), "data");
    let releases = [DiskCopy::clone, of_old_release];
    for (spec, release) in [db("move"), unlabeled]
        .iter()
        .flat_map(|s| releases.map(|r| (s, r)))
    {
        let mut bench = Bench::with_nodes(3);
        super::waiting::set_default(&mut bench, "move");
        bench.report_disk(0, Some(&release(&source)));
        let id = bench.create(spec.clone());
        bench.run_for(60);
        assert_says(
            &bench.pending_reason(&id),
            &["n1 has a superseded copy from"],
        );
        bench.report_disk(1, Some(&release(&target)));
        assert_eq!(bench.serving(&id).node, Some(bench.node(1)));
        assert_eq!(bench.on_disk().id, target.id);
    }
}

#[test]
fn unrelated_copies_need_a_choice_and_prefer_takes_what_there_is() {
    let Moved { source, target, .. } = moved();
    let unrelated = DiskCopy {
        id: CopyId::from_random(7),
        ..in_state(&source, DiskState::Active)
    };
    let mut bench = Bench::with_nodes(3);
    bench.report_disks([None, Some(&target), Some(&unrelated)]);
    let id = bench.create(db("wait"));
    bench.run_for(60);
    assert_says(
        &bench.pending_reason(&id),
        &["n2 has a copy from", "n3 has a copy from"],
    );
    bench.adopt(2);
    assert_eq!(bench.on_disk().id, unrelated.id);
    assert!(bench.on_disk().supersedes(&target.id, target.generation()));

    let mut bench = Bench::with_nodes(3);
    bench.report_disk(2, Some(&source));
    let id = bench.create(db("prefer"));
    bench.run_for(60);
    assert_eq!(bench.serving(&id).node, Some(bench.node(2)));
}

#[test]
fn volume_follows_its_host_to_a_new_node() {
    let (mut bench, id) = Bench::tracking(db("wait"));
    let copy = bench.on_disk();
    bench.report_disk(0, Some(&copy));
    bench.lose(0);
    bench.report_disk(2, Some(&copy));
    assert_says(&bench.problem(), &["n1 is down"]);
    let mut node = crate::objects::Node::clone(bench.state.node(&bench.node(2)).unwrap());
    node.description.as_mut().unwrap().hostname = "n1".to_owned();
    let rejoined = node.id.clone();
    bench.change(|tx| tx.put(node));
    bench.run_for(60);
    assert_eq!(bench.serving(&id).node, Some(rejoined.clone()));
    assert_eq!(
        control::find_live_node(&bench.state, "n1").unwrap().id,
        rejoined
    );
}

#[test]
fn removed_stack_keeps_its_policy_whichever_service_goes_or_comes_first() {
    let dump = with_volume(service_spec("dump", 1), "data");
    let (mut bench, id) = Bench::tracking(db("move"));
    let other = bench.create(dump.clone());
    for id in [id, other] {
        bench.copy_all();
        bench.write(|tx| control::remove_service(tx, &id)).unwrap();
    }
    bench.run_for(60);
    bench.create(dump);
    bench.copy_all();
    assert_eq!(bench.volume("data").policy.as_str(), "move");
    bench.create(db("prefer"));
    bench.copy_all();
    assert_eq!(bench.state.volumes().count(), 0);
}

#[test]
fn global_sidecar_does_not_hide_which_copy_the_replica_uses() {
    let (mut bench, id) = Bench::running(with_volume(service_spec("db", 1), "data"));
    let mut sidecar = with_volume(service_spec("sidecar", 1), "data");
    sidecar.mode = ServiceMode::Global;
    bench.create(sidecar);
    bench.settle();
    bench.update(&id, |spec| *spec = db("wait")).unwrap();
    assert_eq!(bench.owner("data"), bench.serving(&id).node);
}

#[test]
fn node_keeps_only_the_source_of_its_last_move() {
    let mut bench = moved().bench;
    for index in [0, 1, 0] {
        bench.move_to("data", index).unwrap();
        bench.copy_all();
    }
    let old = bench.volume("data").old_copies.clone().into_iter();
    let is_deleted = Vec::from_iter(old.map(|old| old.fate == Fate::Deleted));
    assert_eq!(is_deleted, [true, true, false, false]);
}

#[test]
fn refused_deletion_keeps_a_copy_listed_and_a_real_one_does_not_list_it_again() {
    let Moved {
        mut bench, source, ..
    } = moved();
    bench.report_disk(0, Some(&source));
    for (events, count) in [
        (vec![CopyEvent::Deleted, CopyEvent::Found], 1),
        (vec![CopyEvent::Deleted], 0),
    ] {
        let reports = events.into_iter().map(|event| VolumeReport::Copy {
            name: "data".to_owned(),
            id: source.id.clone(),
            event,
        });
        let node = bench.node(0);
        bench.change(|tx| crate::volumes::volume_lifecycle::report(tx, &node, reports.collect()));
        bench.settle();
        let seen = crate::volumes::volume_binding::sightings(&bench.state, "data").len();
        assert_eq!(
            (bench.volume("data").old_copies.len(), seen),
            (count, count)
        );
    }
}

fn without_restarts(failover: &str) -> ServiceSpec {
    let mut spec = with_labels(service_spec("web", 1), &[("orch.failover", failover)]);
    spec.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    spec
}

#[test]
fn task_whose_container_went_with_the_cluster_is_replaced_as_after_a_failover() {
    for (skipped_versions, failover, replicas) in [
        (1, "always", 0),
        (UNKNOWN_VERSIONS, "restart-policy", 0),
        (UNKNOWN_VERSIONS, "always", 1),
    ] {
        let (mut bench, service) = Bench::running(without_restarts(failover));
        let task = bench.serving(&service);
        let version = bench.state.version() + skipped_versions;
        bench.state.apply(version, Vec::new()).unwrap();
        let Step::Report(status) = agent::next(Some(&task), &task.status, None) else {
            panic!("the agent does not notice it");
        };
        let (node, id) = (bench.node(0), task.id);
        bench.change(|tx| control::report_tasks(tx, &node, &[TaskReport { id, status }]));
        bench.run_for(60);
        assert_eq!(bench.wanted(&service).len(), replicas);
    }
}

#[test]
fn task_that_an_update_has_replaced_since_the_backup_is_replaced_whatever_its_policy() {
    let (mut bench, service) = Bench::running(without_restarts("restart-policy"));
    let task = bench.serving(&service);
    bench.report(&task, TaskState::Shutdown);
    bench.run_for(60);
    assert_ne!(bench.serving(&service).id, task.id);
}

#[test]
fn old_copies_of_a_volume_without_a_record_can_be_removed() {
    let Moved { source, target, .. } = moved();
    let mut bench = Bench::with_nodes(3);
    bench.report_disks([Some(&source), Some(&target), None]);
    let removal = VolumeCommand::RemoveOldCopies("data".to_owned());
    bench.command(removal).unwrap();
    assert!(bench.volume("data").old_copies[0].is_removed_by_user);
}

#[test]
fn claim_from_before_a_move_leads_neither_to_its_source_nor_to_an_empty_volume() {
    let Moved { source, target, .. } = moved();
    for (is_source_left, is_used_since, owner) in [
        (true, false, Some(1)),
        (false, false, Some(1)),
        (true, true, None),
    ] {
        let (mut bench, id) = Bench::running(db("prefer"));
        bench.scale(&id, 0);
        bench.run_for(10);
        let minute = std::time::Duration::from_secs(60);
        let left_at = if is_used_since {
            bench.now.before(minute)
        } else {
            bench.now
        };
        let source = DiskCopy {
            as_of: Some(left_at),
            ..source.clone()
        };
        bench.report_disk(1, Some(&target));
        if is_source_left {
            bench.report_disk(0, Some(&source));
        }
        bench.update(&id, |spec| *spec = db("move")).unwrap();
        assert_eq!(bench.owner("data"), owner.map(|index| bench.node(index)));
    }
}
