//! Decides whether a node may delete a copy of a volume. Every such deletion asks [`decide`].
//!
//! The cluster's record may be older than the disks, so an order is never enough. The node also
//! needs what is on its own disk, and what other nodes have on theirs at this moment.
//!
//! | Copy | Deleted if |
//! |---|---|
//! | Current, in use by an operation, or active | Never |
//! | Staged, and empty | Always |
//! | Staged by a move, or captured for a backup | Its source exists, and does not wait for the move's outcome |
//! | Staged by a restore | The repository has its snapshot |
//! | The source of a move | The leader has verified the move, its successor exists, and nothing has written to it since |
//! | Replaced by a restore | The repository has its present content, it was not chosen again since, and another copy is active |
//! | Any | A user has removed it, it was not chosen again since, and another copy is active |

use serde::{Deserialize, Serialize};

use crate::base::ids::{CopyId, NodeId};
use crate::base::planted::{self, Fault};
use crate::objects::Volume;
use crate::objects::disk::{DiskCopy, DiskState, StagingSource};
use crate::objects::operation::CopyEvent;
use crate::objects::volume::{Fate, OldCopy};

/// What exists of a volume at this moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The copies on the nodes that have responded.
    pub copies: Vec<DiskCopy>,
    /// Whether the node with the current copy is among these.
    pub has_owner_responded: bool,
}

/// Everything that a node knows about one of its copies.
#[derive(Debug, Clone, Copy)]
pub struct Case<'a> {
    /// As it is on the disk.
    pub copy: &'a DiskCopy,
    /// The volume's record, if the node's assignment has it.
    pub record: Option<&'a Volume>,
    /// The record's entry for this copy on this node.
    pub listed: Option<&'a OldCopy>,
    /// Whether an operation needs space that the disk lacks.
    pub is_disk_short: bool,
    /// Whether a file has changed since a move left the copy, as by a standalone container.
    pub is_written_since_move: bool,
    /// Whether the repository has the copy's content: in the snapshot that it was restored from, or
    /// in one that this node has made of it and read back.
    pub has_snapshot: bool,
    /// `None` if no manager has responded.
    pub evidence: Option<&'a Evidence>,
}

/// What happens to a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It is deleted.
    Delete,
    /// It stays, and must be listed so that a user can adopt or remove it.
    Keep,
    /// It stays for now.
    Wait,
}

/// Why a copy should go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    Abandoned,
    Moved,
    Archived,
    RemovedByUser,
}

impl<'a> Case<'a> {
    /// The case of a copy on `node`, without evidence.
    pub fn of(copy: &'a DiskCopy, record: Option<&'a Volume>, node: &NodeId) -> Self {
        let mut old_copies = record.into_iter().flat_map(|record| &record.old_copies);
        Self {
            copy,
            record,
            listed: old_copies.find(|old| old.id == copy.id && old.place.node == *node),
            is_disk_short: false,
            is_written_since_move: false,
            has_snapshot: false,
            evidence: None,
        }
    }

    /// Whether anything speaks for deleting the copy, so that evidence is worth asking for.
    pub fn is_candidate(&self) -> bool {
        self.reason().is_some()
    }

    /// The reports that make the record follow a verdict.
    pub fn events(&self, verdict: Verdict) -> Vec<CopyEvent> {
        match (verdict, self.listed.map(|old| old.fate)) {
            (Verdict::Delete, Some(_)) => vec![CopyEvent::Deleted],
            (Verdict::Keep, _) if self.listed.is_some_and(OldCopy::has_expired) => {
                vec![CopyEvent::Unsaved]
            }
            (Verdict::Keep, Some(Fate::Deleted)) => vec![CopyEvent::Deleted, CopyEvent::Found],
            (Verdict::Keep, None) => vec![CopyEvent::Found],
            (Verdict::Delete | Verdict::Keep | Verdict::Wait, _) => Vec::new(),
        }
    }

    fn reason(&self) -> Option<Reason> {
        let id = &self.copy.id;
        let is_needed = self.record.is_some_and(|record| {
            record.operation.as_ref() == Some(id)
                || record.current.iter().any(|current| current.id == *id)
                || record.is_unverified
        });
        match self.listed.map(|old| (old.fate, old.is_removed_by_user)) {
            _ if is_needed => None,
            Some((Fate::Deleted, true)) => Some(Reason::RemovedByUser),
            _ if self.listed.is_some_and(OldCopy::has_expired) => Some(Reason::Archived),
            _ if self.copy.is_staged() => Some(Reason::Abandoned),
            Some((Fate::Deleted, false)) => Some(Reason::Moved),
            Some((Fate::Moved { delete_at: Some(_) }, _)) if self.is_disk_short => {
                Some(Reason::Moved)
            }
            Some((Fate::Moved { .. } | Fate::Kept, _)) | None => None,
        }
    }
}

/// Decides about one copy.
pub fn decide(case: &Case<'_>) -> Verdict {
    let (copy, Some(reason)) = (case.copy, case.reason()) else {
        return Verdict::Wait;
    };
    let is_blind = planted::is(Fault::TrustOlderRecord) && reason == Reason::Moved;
    if is_blind || (copy.is_staged() && copy.is_empty) {
        return Verdict::Delete;
    }
    let is_chosen_again = (case.listed).is_some_and(|old| copy.generation() > old.generation);
    if copy.state == DiskState::Active || is_chosen_again {
        return Verdict::Keep;
    }
    let Some(evidence) = case.evidence else {
        return Verdict::Wait;
    };
    let mut others = evidence.copies.iter().filter(|other| other.id != copy.id);
    let is_safe = match (reason, &copy.state) {
        (Reason::Archived, _) if !case.has_snapshot => return Verdict::Keep,
        (Reason::RemovedByUser | Reason::Archived, _) => {
            others.any(|other| other.state == DiskState::Active)
        }
        (_, DiskState::Staged { source, .. }) => return decide_staged(case, source, evidence),
        (_, _) if case.is_written_since_move => return Verdict::Keep,
        (_, _) => others.any(|other| is_successor(case, other)),
    };
    match (is_safe, evidence.has_owner_responded) {
        (true, _) => Verdict::Delete,
        (false, true) => Verdict::Keep,
        (false, false) => Verdict::Wait,
    }
}

fn decide_staged(case: &Case<'_>, source: &StagingSource, evidence: &Evidence) -> Verdict {
    // An empty directory under the source's marker is not its data.
    let mut copies = evidence.copies.iter();
    let has_data = |other: &DiskCopy| !other.is_staged() && !other.is_empty;
    let found = match source {
        StagingSource::Snapshot(_) if case.has_snapshot => return Verdict::Delete,
        StagingSource::Snapshot(_) => None,
        StagingSource::Unknown => {
            copies.find(|other| has_data(other) && other.state == DiskState::Active)
        }
        StagingSource::Copy { id, timeline } => copies.find(|other| {
            has_data(other) && (other.id == *id || continues(other, id, timeline.as_ref()))
        }),
    };
    match found.map(|source| &source.state) {
        None if planted::is(Fault::DeleteWithoutSource) => Verdict::Delete,
        None => Verdict::Keep,
        // This copy is the proof that no task has run since the source was released.
        Some(DiskState::Released { operation, .. })
            if operation.as_ref().is_none_or(|id| *id == case.copy.id) =>
        {
            Verdict::Wait
        }
        Some(_) => Verdict::Delete,
    }
}

/// Whether a copy has come from the copy `source` by moves alone.
fn continues(copy: &DiskCopy, source: &CopyId, timeline: Option<&CopyId>) -> bool {
    timeline.is_some() && copy.timeline() == timeline && copy.supersedes(source, 0)
}

/// Whether `other` is active, and has all the data of the case's copy.
fn is_successor(case: &Case<'_>, other: &DiskCopy) -> bool {
    let copy = case.copy;
    let has_its_data = match (&copy.lineage, &other.lineage) {
        (Some(own), Some(next)) => {
            own.timeline.id == next.timeline.id && next.supersedes(&copy.id, own.generation)
        }
        // Without both lineages, only the record knows of the move.
        (None, _) | (_, None) => {
            let current = case.record.and_then(|record| record.current.as_ref());
            current.is_some_and(|current| current.id == other.id)
        }
    };
    other.state == DiskState::Active && has_its_data && (copy.is_empty || !other.is_empty)
}

#[cfg(test)]
mod tests;
