//! The table of cases.

use super::Verdict::{Delete, Keep, Wait};
use super::*;
use crate::base::ids::ClusterId;
use crate::base::time::Timestamp;
use crate::objects::VolumeCopy;
use crate::objects::backups::{Purpose, Stamp};
use crate::objects::lineage::{Lineage, Origin, Timeline};
use crate::objects::replaced::Replaced;
use crate::objects::volume::{CopyStatus, CurrentCopy};
use crate::objects::writer::Writer;

/// The copy in question is `OWN`. A move has come from `SOURCE`, or has led to `NEXT`.
const SOURCE: u128 = 1;
const OWN: u128 = 2;
const NEXT: u128 = 3;

fn id(number: u128) -> CopyId {
    CopyId::from_random(number)
}

/// A copy on the timeline 1 that has superseded those with lower numbers.
fn used(number: u128, state: DiskState) -> DiskCopy {
    let mut lineage = Lineage::first(Timeline {
        id: id(1),
        origin: Origin::Empty,
        began_at: Timestamp::default(),
    });
    (1..number).for_each(|old| lineage.supersede(&id(old), old as u64));
    DiskCopy {
        id: id(number),
        state,
        is_in_place: true,
        is_empty: false,
        lineage: Some(lineage),
        as_of: None,
    }
}

fn staged(source: StagingSource) -> DiskState {
    let is_complete = false;
    DiskState::Staged {
        source,
        is_complete,
    }
}

fn released(operation: u128) -> DiskState {
    let operation = Some(id(operation));
    DiskState::Released {
        operation,
        aborts: 0,
    }
}

/// Everything that a decision depends on.
struct Scene {
    copy: DiskCopy,
    record: Volume,
    /// On the current copy's node.
    other: Option<DiskCopy>,
    has_owner_responded: bool,
    has_manager_responded: bool,
    is_disk_short: bool,
    is_written_since_move: bool,
    has_snapshot: bool,
}

impl Scene {
    /// The leader has ordered the deletion of a move's source, and its successor exists.
    fn moved() -> Self {
        let place = |number| VolumeCopy {
            node: NodeId::from_random(number),
            hostname: String::new(),
        };
        let mut record = Volume::named("data".to_owned());
        record.current = Some(CurrentCopy::new(id(NEXT), place(NEXT), CopyStatus::Present));
        let copy = used(OWN, DiskState::Retired);
        let mut listed = OldCopy::kept(&copy, place(OWN), Timestamp::default());
        listed.fate = Fate::Deleted;
        record.old_copies.push(listed);
        Self {
            copy,
            record,
            other: Some(used(NEXT, DiskState::Active)),
            has_owner_responded: true,
            has_manager_responded: true,
            is_disk_short: false,
            is_written_since_move: false,
            has_snapshot: false,
        }
    }

    /// A move to this node was aborted, and its source exists.
    fn aborted() -> Self {
        let mut scene = Self::moved();
        scene.copy.lineage = None;
        scene.copy.state = staged(StagingSource::Copy {
            id: id(SOURCE),
            timeline: Some(id(1)),
        });
        scene.other = Some(used(SOURCE, DiskState::Active));
        scene
    }

    /// A user has removed a copy that a restore had replaced.
    fn removed() -> Self {
        let mut scene = Self::moved();
        scene.record.old_copies[0].is_removed_by_user = true;
        scene.begin_other_timeline();
        scene
    }

    /// A copy that a restore has replaced was uploaded, and has expired.
    fn expired() -> Self {
        let mut scene = Self::moved();
        let writer = Writer {
            cluster: ClusterId::from_random(1),
            forks: Vec::new(),
        };
        scene.record.old_copies[0].replaced = Some(Box::new(Replaced {
            stamp: Stamp {
                writer,
                sequence: 1,
                purpose: Purpose::Replaced,
                project: None,
            },
            is_saved: true,
            failures: 0,
            failed_at: Timestamp::default(),
            error: None,
        }));
        scene.has_snapshot = true;
        scene.begin_other_timeline();
        scene
    }

    fn other(&mut self) -> &mut DiskCopy {
        self.other.as_mut().unwrap()
    }

    fn begin_other_timeline(&mut self) {
        self.other().lineage.as_mut().unwrap().timeline.id = id(9);
    }

    fn choose_again(&mut self) {
        self.copy.lineage.as_mut().unwrap().generation += 2;
    }

    fn set_fate(&mut self, fate: Fate, is_disk_short: bool) {
        (self.record.old_copies[0].fate, self.is_disk_short) = (fate, is_disk_short);
    }

    fn lose_owner(&mut self) {
        (self.other, self.has_owner_responded) = (None, false);
    }

    fn verdict(&self) -> Verdict {
        let evidence = Evidence {
            copies: self.other.iter().chain([&self.copy]).cloned().collect(),
            has_owner_responded: self.has_owner_responded,
        };
        decide(&Case {
            is_disk_short: self.is_disk_short,
            is_written_since_move: self.is_written_since_move,
            has_snapshot: self.has_snapshot,
            evidence: self.has_manager_responded.then_some(&evidence),
            ..Case::of(&self.copy, Some(&self.record), &NodeId::from_random(OWN))
        })
    }
}

type Row = (&'static str, fn(&mut Scene), Verdict);

#[track_caller]
fn check(base: fn() -> Scene, rows: &[Row]) {
    for (what, change, expected) in rows {
        let mut scene = base();
        change(&mut scene);
        assert_eq!(scene.verdict(), *expected, "{what}");
    }
}

const UNVERIFIED: Fate = Fate::Moved { delete_at: None };
const VERIFIED: Fate = Fate::Moved {
    delete_at: Some(Timestamp::from_nanos(1)),
};

#[test]
#[rustfmt::skip]
fn source_of_a_move_goes_only_while_its_verified_successor_exists() {
    check(Scene::moved, &[
        ("its successor exists", |_| {}, Delete),
        ("both lack a lineage", |scene| (scene.copy.lineage, scene.other().lineage) = (None, None), Delete),
        ("it is the live copy", |scene| scene.copy.state = DiskState::Active, Keep),
        ("it was chosen again since", Scene::choose_again, Keep),
        ("a container has written to it", |scene| scene.is_written_since_move = true, Keep),
        ("its successor was pruned", |scene| scene.other = None, Keep),
        ("its successor was emptied", |scene| scene.other().is_empty = true, Keep),
        ("its successor was replaced", |scene| scene.other().state = DiskState::Retired, Keep),
        ("the active copy has other data", Scene::begin_other_timeline, Keep),
        ("the active copy is older", |scene| *scene.other() = used(SOURCE, DiskState::Active), Keep),
        ("its successor's node is down", Scene::lose_owner, Wait),
        ("no manager responds", |scene| scene.has_manager_responded = false, Wait),
        ("the cluster was restored", |scene| scene.record.is_unverified = true, Wait),
        ("its day is not over", |scene| scene.set_fate(VERIFIED, false), Wait),
        ("the disk is short", |scene| scene.set_fate(VERIFIED, true), Delete),
        ("the move is not verified", |scene| scene.set_fate(UNVERIFIED, true), Wait),
        ("a user has replaced it", |scene| scene.set_fate(Fate::Kept, true), Wait),
        ("the record lacks it", |scene| scene.record.old_copies.clear(), Wait),
    ]);
}

#[test]
#[rustfmt::skip]
fn staged_copy_goes_only_while_its_source_exists() {
    fn fetched(scene: &mut Scene, has_snapshot: bool) {
        scene.copy.state = staged(StagingSource::Snapshot("0123abcd".to_owned()));
        scene.has_snapshot = has_snapshot;
    }
    check(Scene::aborted, &[
        ("its source exists", |_| {}, Delete),
        ("the record lacks it", |scene| scene.record.old_copies.clear(), Delete),
        ("its source has moved on", |scene| *scene.other() = used(NEXT, DiskState::Active), Delete),
        ("its source is in another move", |scene| scene.other().state = released(NEXT), Delete),
        ("its source is unknown", |scene| scene.copy.state = staged(StagingSource::Unknown), Delete),
        ("it has no files", |scene| (scene.copy.is_empty, scene.other) = (true, None), Delete),
        ("its source was pruned", |scene| scene.other = None, Keep),
        ("its source was emptied", |scene| scene.other().is_empty = true, Keep),
        ("its source's node is down", Scene::lose_owner, Keep),
        ("a backup has replaced its source", |scene| {
            *scene.other() = used(NEXT, DiskState::Active);
            scene.begin_other_timeline();
        }, Keep),
        ("its source awaits the outcome", |scene| scene.other().state = released(OWN), Wait),
        ("its operation runs", |scene| scene.record.operation = Some(id(OWN)), Wait),
        ("it is committed", |scene| scene.record.current.as_mut().unwrap().id = id(OWN), Wait),
        ("no manager responds", |scene| scene.has_manager_responded = false, Wait),
        ("its snapshot exists", |scene| fetched(scene, true), Delete),
        ("its repository is gone", |scene| fetched(scene, false), Keep),
    ]);
}

#[test]
#[rustfmt::skip]
fn users_removal_hits_neither_a_newer_copy_nor_the_last_one() {
    check(Scene::removed, &[
        ("another copy is active", |_| {}, Delete),
        ("it was written to", |scene| scene.is_written_since_move = true, Delete),
        ("it is a remainder", |scene| scene.copy.state = staged(StagingSource::Unknown), Delete),
        ("it is the live copy", |scene| scene.copy.state = DiskState::Active, Keep),
        ("it was chosen again since", Scene::choose_again, Keep),
        ("the current copy is gone", |scene| scene.other = None, Keep),
        ("the current copy's node is down", Scene::lose_owner, Wait),
    ]);
}

#[test]
fn refused_order_lists_the_copy_again() {
    let scene = Scene::moved();
    let case = Case::of(&scene.copy, Some(&scene.record), &NodeId::from_random(OWN));
    assert_eq!(case.events(Keep), [CopyEvent::Deleted, CopyEvent::Found]);
    assert_eq!(case.events(Delete), [CopyEvent::Deleted]);
    assert_eq!(case.events(Wait), []);
}

#[test]
#[rustfmt::skip]
fn replaced_copy_goes_only_while_a_snapshot_has_its_content() {
    check(Scene::expired, &[
        ("the snapshot has it", |_| {}, Delete),
        ("nothing proves that", |scene| scene.has_snapshot = false, Keep),
        ("it was chosen again since", Scene::choose_again, Keep),
        ("the current copy is gone", |scene| scene.other = None, Keep),
        ("the leader has not ordered it", |scene| scene.set_fate(Fate::Kept, true), Wait),
    ]);
    let scene = Scene::expired();
    let case = Case::of(&scene.copy, Some(&scene.record), &NodeId::from_random(OWN));
    assert_eq!(case.events(Keep), [CopyEvent::Unsaved]);
}
