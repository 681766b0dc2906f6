//! A restic repository, with the truth about who made each snapshot and when. Checks that no
//! cluster deletes another's snapshot, and that none silently takes an older or foreign one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_core::base::ids::{ClusterId, NodeId};
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::operation::Request;
use orch_core::volumes::snapshots::{Catalog, Chosen, Listed, Retention};

use crate::dice::Dice;
use crate::{Check, Excuse, Violation, ensure};

/// The largest error of a node's clock.
const CLOCK_ERROR: Duration = Duration::from_secs(3 * 24 * 3600);

/// A snapshot that was ever made.
#[derive(Debug)]
pub(crate) struct Saved {
    pub listed: Listed,
    /// Empty for a receipt.
    pub volume: String,
    pub head: u64,
    /// The [`Repository::line`] of the cluster that has made it.
    pub author: Vec<u64>,
    /// When its backup really began.
    pub began_at: Timestamp,
    /// Whether it has data that a restore has replaced.
    pub is_replaced: bool,
    pub is_deleted: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Repository {
    /// Oldest first.
    pub saved: Vec<Saved>,
    /// Identifies the cluster that acts now: a random number for each of its restores.
    pub line: Vec<u64>,
    /// Whether listings are partial and clocks are wrong at random.
    pub has_faults: bool,
    /// The snapshots that a user has asked for by their IDs.
    pub named: BTreeSet<String>,
    /// What retention has yet to do, by line and node, and then by volume.
    requests: BTreeMap<(Vec<u64>, NodeId), BTreeMap<String, RetentionRequest>>,
}

#[derive(Debug)]
pub(crate) struct RetentionRequest {
    pub writer: ClusterId,
    pub retention: Retention,
}

impl Repository {
    /// The time that a node gives a snapshot.
    pub(crate) fn clock(&self, now: Timestamp, dice: &mut Dice) -> Timestamp {
        if !self.has_faults || dice.percent(80) {
            return now;
        }
        now.before(CLOCK_ERROR) + Duration::from_secs(dice.number(0..=2 * CLOCK_ERROR.as_secs()))
    }

    /// The snapshots and receipts that exist.
    pub(crate) fn present(&self) -> impl DoubleEndedIterator<Item = &Saved> {
        self.saved.iter().filter(|saved| !saved.is_deleted)
    }

    /// What a node reads. With faults, some of the latest snapshots are unreadable at times.
    pub(crate) fn read(&self, dice: &mut Dice) -> Catalog {
        let mut listed = Vec::from_iter(self.present().map(|saved| saved.listed.clone()));
        let mut unreadable = Vec::new();
        if self.has_faults && dice.percent(15) {
            let first = listed.len().saturating_sub(12);
            unreadable.extend(
                listed
                    .extract_if(first.., |_| dice.percent(50))
                    .map(|own| own.id),
            );
        }
        Catalog::new(&listed, unreadable)
    }

    /// Whether the cluster that acts, or one that it was restored from, has made a snapshot.
    pub(crate) fn is_of_line(&self, saved: &Saved) -> bool {
        self.line.starts_with(&saved.author)
    }

    /// Checks a snapshot that was chosen without an ID.
    pub(crate) fn check_default(&self, chosen: &Chosen<'_>) -> Result<(), Violation> {
        let (id, name) = (&chosen.snapshot.id, &chosen.snapshot.volume);
        let taken = self.present().find(|saved| saved.listed.id == *id);
        let taken =
            taken.ok_or_else(|| Violation::error(format!("snapshot {id} does not exist")))?;
        let has_foreign = self.present().any(|saved| !self.is_of_line(saved));
        // Once a user has restored it, it is the volume's data until the next backup.
        let is_named = |other: &Saved| {
            other.began_at == taken.began_at && self.named.contains(&other.listed.id)
        };
        ensure!(
            Check::RestoresOwnSnapshot.given(has_foreign),
            self.is_of_line(taken)
                || Excuse::ReplacedByUser
                    .given(!chosen.notes.is_empty() && self.saved.iter().any(is_named)),
            "a restore takes another cluster's snapshot of {name}: {chosen:#?}"
        );
        if !self.is_of_line(taken) {
            return Ok(());
        }
        let age = |saved: &Saved| (saved.author.len(), saved.began_at);
        let newer = Vec::from_iter(self.present().filter(|other| {
            other.volume == *name && self.is_of_line(other) && age(other) > age(taken)
        }));
        let notes = chosen.notes.concat();
        let is_offered =
            |other: &Saved| other.volume == *name && notes.contains(&other.listed.id[..8]);
        ensure!(
            Check::RestoresNewestSnapshot,
            newer.is_empty()
                || Excuse::OlderSnapshotIsNamed.given(newer.iter().any(|other| is_offered(other))),
            "a restore takes an older snapshot of {name} without saying so: {chosen:#?} {newer:#?}"
        );
        Ok(())
    }

    /// Replaces what retention has to do for a volume.
    pub(crate) fn request(&mut self, node: &NodeId, name: &str, request: RetentionRequest) {
        if !request.retention.rules.is_empty() {
            let requests = self.requests.entry((self.line.clone(), node.clone()));
            requests.or_default().insert(name.to_owned(), request);
        }
    }

    /// Serves a node's requests that are due.
    pub(crate) fn apply_retention(
        &mut self,
        node: &NodeId,
        assignment: &Assignment,
        dice: &mut Dice,
    ) -> Result<(), Violation> {
        let requests = self.requests.remove(&(self.line.clone(), node.clone()));
        for (name, request) in requests.into_iter().flatten() {
            let Some(record) = assignment.volumes.get(&name) else {
                continue;
            };
            if !request.retention.is_due(record) || dice.percent(30) {
                self.request(node, &name, request);
                continue;
            }
            let catalog = self.read(dice);
            let expired = request.retention.expired(&catalog, &request.writer, record);
            let (doomed, awaited) = (catalog.with_receipts(&expired), awaited(assignment));
            for id in awaited {
                ensure!(
                    Check::RetentionKeepsNamed,
                    !doomed.contains(id),
                    "retention deletes a snapshot that a restore names: {id}"
                );
            }
            for saved in self
                .saved
                .iter_mut()
                .filter(|own| doomed.contains(&own.listed.id))
            {
                let id = &saved.listed.id;
                ensure!(
                    Check::RetentionKeepsForeign,
                    saved.author == self.line,
                    "retention deletes another cluster's snapshot {id}"
                );

                ensure!(
                    Check::RetentionKeepsLatest,
                    *id != request.retention.latest,
                    "retention deletes the new snapshot {id}"
                );
                saved.is_deleted = true;
            }
        }
        Ok(())
    }
}

/// The snapshots that running and queued restores name.
fn awaited(assignment: &Assignment) -> BTreeSet<&String> {
    let choices = assignment
        .operations
        .values()
        .flat_map(|operation| operation.choices());
    let mut ids = BTreeSet::from_iter(choices.flat_map(|choice| &choice.id));
    for queued in assignment.volumes.values().flat_map(|volume| &volume.queue) {
        if let Request::Restore(request) = &queued.request {
            ids.extend(request.snapshot.iter().chain(request.companions.values()));
        }
    }
    ids
}
