//! A tracked volume: the one copy of a named volume that tasks may use, and the other copies.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{CopyId, NodeId};
use crate::base::time::Timestamp;
pub use crate::objects::backups::{BackupPlan, Backups, Snapshot};
use crate::objects::cloning::CloneOrder;
use crate::objects::disk::{DiskCopy, StagingSource};
pub use crate::objects::lease::VolumeUser;
use crate::objects::lease::{Lease, Loss, Revocation};
use crate::objects::lineage::{Lineage, MAX_PREDECESSORS, Origin, Timeline};
pub use crate::objects::operation::OperationKind;
use crate::objects::operation::QueuedRequest;
use crate::objects::options::volumes::Policy;
use crate::objects::replaced::Replaced;
use crate::objects::{Meta, VolumeCopy};

/// Outcomes that are kept beside the last one, for clients that poll while the queue advances.
const EARLIER_OUTCOMES: usize = 3;
/// How long an old copy is kept although its data is also elsewhere.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_hours(24);

/// The record of a volume with the policy `wait` or `move`. It outlives its services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// Its name in the engines, with templates filled in.
    pub name: String,
    /// Versions and times.
    pub meta: Meta,
    /// The strictest policy of its users, or the last one if it has none.
    pub policy: Policy,
    /// The services that mount it.
    pub users: BTreeSet<VolumeUser>,
    /// `None` until a task is placed.
    pub current: Option<CurrentCopy>,
    /// The names of the nodes that have a volume of this name, if any of them could be the one.
    pub candidates: Vec<String>,
    /// Whether a user has allowed an empty start, so that no existing copy is adopted.
    pub is_forgotten: bool,
    /// Copies that no task uses.
    pub old_copies: Vec<OldCopy>,
    /// The move, backup or restore in progress.
    pub operation: Option<CopyId>,
    /// How the last one has ended.
    pub outcome: Option<Outcome>,
    /// The number of aborted moves. An increase lets a move's source use its copy again.
    pub aborts: u64,
    /// Whether it has to move, and waits for its turn.
    pub is_queued: bool,
    /// Set from a failed move until the volume has moved or may stay.
    pub retry: Option<Retry>,
    /// Its backups.
    pub backups: Backups,
    /// Bytes on the disk. A node reports only large changes.
    pub size: Option<u64>,
    /// Whether the disks may have a newer copy than the current one. No task starts meanwhile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unverified: bool,
    /// The names of the services that have asked for its policy, also of removed ones.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub required_by: BTreeSet<String>,
    /// Users' requests that wait for the operation in progress.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queue: Vec<QueuedRequest>,
    /// How the operations before the last one have ended, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_outcomes: Vec<Outcome>,
    /// Set from the request to fill it with another volume's data until its first task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clone_order: Option<Box<CloneOrder>>,
    /// Set while a service of its group asks for automatic recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Lease>,
    /// What its data lacks, if that is from an automatic recovery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
    /// Whether `compose stop` has stopped one of its users. Only nodes with 0.6.0 read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stopped_user: bool,
}

/// The copy that tasks use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CurrentCopy {
    /// The node compares this with a marker beside the data before each start.
    pub id: CopyId,
    /// The node that owns the volume.
    pub place: VolumeCopy,
    /// Where the node finds the data.
    pub status: CopyStatus,
    /// Why the node cannot provide it.
    pub fault: Option<String>,
    /// `None` for a move's copy, until it inherits that of its source. The store always has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
}

/// Where a node finds the data of the current copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyStatus {
    /// Nowhere yet. An earlier copy on that node is set aside.
    New,
    /// In the engine's volume, whatever that contains.
    Adopted,
    /// Beside the engine's volume, where a move or a restore has put it.
    Staged,
    /// In an old copy with this ID, which a user has chosen.
    Recalled,
    /// In the engine's volume, as the node has confirmed.
    Present,
}

/// A copy that no task uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldCopy {
    /// Its ID.
    pub id: CopyId,
    /// Where it is.
    pub place: VolumeCopy,
    /// Since when it is unused.
    pub since: Timestamp,
    /// What happens to it.
    pub fate: Fate,
    /// See [`Lineage::generation`]. No order applies to the copy if its node has a higher one.
    #[serde(default)]
    pub generation: u64,
    /// Whether a user has ordered its deletion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_removed_by_user: bool,
    /// Set if a restore has replaced it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Box<Replaced>>,
}

/// What happens to an old copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    /// It is the source of a move, and is deleted a while after that is verified.
    Moved {
        /// `None` until the tasks run on the target.
        delete_at: Option<Timestamp>,
    },
    /// Only a user deletes it, unless a snapshot has it. See [`OldCopy::expires_at`].
    Kept,
    /// Its node deletes it, if [`crate::tasks::agent::deletion`] allows that.
    Deleted,
}

/// How an operation has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// The operation.
    pub id: CopyId,
    /// What it was.
    pub kind: OperationKind,
    /// When it ended.
    pub at: Timestamp,
    /// Whether it has succeeded.
    pub is_success: bool,
    /// The result or the error, for users.
    pub message: String,
}

/// The next attempt to move a volume. Until then, its tasks may run where they are.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// `None` after a user has canceled the move.
    pub at: Option<Timestamp>,
    /// Attempts that have failed in a row.
    pub failures: u32,
    /// The target of the last one, which is the last choice for the next.
    pub target: NodeId,
    /// Why it failed.
    pub error: String,
    /// The targets of the attempts before it, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_targets: Vec<NodeId>,
}

impl Volume {
    /// A volume without a copy.
    pub fn named(name: String) -> Self {
        Self {
            name,
            meta: Meta::default(),
            policy: Policy::Prefer,
            users: BTreeSet::new(),
            current: None,
            candidates: Vec::new(),
            is_forgotten: false,
            old_copies: Vec::new(),
            operation: None,
            outcome: None,
            aborts: 0,
            is_queued: false,
            retry: None,
            backups: Backups::default(),
            size: None,
            is_unverified: false,
            required_by: BTreeSet::new(),
            queue: Vec::new(),
            earlier_outcomes: Vec::new(),
            clone_order: None,
            lease: None,
            loss: None,
            has_stopped_user: false,
        }
    }

    /// The node with the current copy.
    pub fn owner(&self) -> Option<&NodeId> {
        Some(&self.current.as_ref()?.place.node)
    }

    /// The lease of the current copy.
    pub fn current_lease(&self) -> Option<&Lease> {
        let current = self.current.as_ref()?;
        self.lease
            .as_ref()
            .filter(|lease| lease.copy == current.id && lease.holder == current.place.node)
    }

    /// The revocation of that lease.
    pub fn revocation(&self) -> Option<&Revocation> {
        self.current_lease()?.revocation.as_ref()
    }

    /// The timeline of the current copy, if that is known.
    pub fn timeline(&self) -> Option<&Timeline> {
        Some(&self.current.as_ref()?.lineage.as_ref()?.timeline)
    }

    /// Whether its node has confirmed the current copy, and has found no fault since.
    pub fn is_present(&self) -> bool {
        let mut current = self.current.iter();
        current.any(|copy| copy.status == CopyStatus::Present && copy.fault.is_none())
    }

    /// Whether its node has yet to put the copy of a move or restore in place.
    pub fn is_installing(&self) -> bool {
        let mut current = self.current.iter();
        current.any(|copy| copy.status == CopyStatus::Staged && copy.fault.is_none())
    }

    /// The lineage of the current copy.
    pub fn lineage(&self) -> Option<&Lineage> {
        self.current.as_ref()?.lineage.as_ref()
    }

    /// The source of the copies that a move or a backup makes now.
    pub fn staging_source(&self) -> StagingSource {
        let source = self.current.as_ref().map(|current| StagingSource::Copy {
            id: current.id.clone(),
            timeline: self.lineage().map(|lineage| lineage.timeline.id.clone()),
        });
        source.unwrap_or_default()
    }

    /// The order to fill it, while it has no data.
    pub fn unfilled_clone(&self) -> Option<&CloneOrder> {
        if self.current.is_some() {
            return None;
        }
        self.clone_order.as_deref()
    }

    /// That order, if its operation has yet to begin.
    pub fn waiting_clone(&self) -> Option<&CloneOrder> {
        self.unfilled_clone()
            .filter(|order| order.error.is_none() && self.operation.is_none())
    }

    /// Why that order has failed.
    pub fn clone_error(&self) -> Option<&str> {
        self.unfilled_clone()?.error.as_deref()
    }

    /// The old copy with this ID, unless its deletion was ordered.
    pub fn kept_copy(&self, id: &CopyId) -> Option<&OldCopy> {
        let mut old_copies = self.old_copies.iter();
        old_copies.find(|old| old.id == *id && old.fate != Fate::Deleted)
    }

    /// Why a copy that a restore has replaced is not uploaded.
    pub fn archive_error(&self) -> Option<&String> {
        let mut kept = self.old_copies.iter().filter(|old| old.fate == Fate::Kept);
        kept.find_map(|old| old.replaced.as_ref()?.error.as_ref())
    }

    /// Stores how an operation has ended.
    pub fn record_outcome(&mut self, outcome: Outcome) {
        if let Some(order) = &mut self.clone_order
            && !outcome.is_success
        {
            order.error = Some(outcome.message.clone());
        }
        self.earlier_outcomes.extend(self.outcome.replace(outcome));
        let surplus = self.earlier_outcomes.len().saturating_sub(EARLIER_OUTCOMES);
        self.earlier_outcomes.drain(..surplus);
    }

    /// Fails the requests in its queue.
    pub fn fail_queue(&mut self, reason: &str, now: Timestamp) {
        for queued in std::mem::take(&mut self.queue) {
            self.record_outcome(Outcome::refusal(&queued, reason, now));
        }
    }

    /// The nodes with a copy.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        let old = self.old_copies.iter().map(|copy| &copy.place.node);
        self.owner().into_iter().chain(old)
    }

    /// Replaces the current copy by one with other data, or by none. Every old copy may then be the
    /// newest one that is left, so none is deleted automatically.
    pub fn replace_copy(&mut self, next: Option<CurrentCopy>, now: Timestamp) {
        self.retire_copy(next, now);
        for copy in &mut self.old_copies {
            if copy.fate != Fate::Deleted {
                copy.fate = Fate::Kept;
            }
        }
        (self.size, self.loss) = (None, None);
        (self.backups.anchor, self.backups.passed_over) = (None, None);
    }

    /// Replaces the current copy by one with the same data. Without a lineage of its own, that
    /// continues the timeline.
    pub fn retire_copy(&mut self, mut next: Option<CurrentCopy>, now: Timestamp) {
        if let Some(old) = self.current.take() {
            let generation = old.lineage.as_ref().map_or(0, |known| known.generation);
            if let Some((next, inherited)) = next.as_mut().zip(old.lineage) {
                next.inherit(inherited);
            }
            self.old_copies.push(OldCopy {
                generation,
                ..OldCopy::new(old.id, old.place, now, Fate::Moved { delete_at: None })
            });
        }
        self.current = next;
        self.supersede_old_copies();
        (self.candidates, self.retry, self.is_queued) = (Vec::new(), None, false);
        self.is_unverified = false;
    }

    /// Records in the current copy's lineage that the cluster prefers it to the old ones.
    pub fn supersede_old_copies(&mut self) {
        let current = self.current.as_mut();
        let Some(lineage) = current.and_then(|current| current.lineage.as_mut()) else {
            return;
        };
        let first = self.old_copies.len().saturating_sub(MAX_PREDECESSORS);
        let old_copies = &self.old_copies[first..];
        if (old_copies.iter()).any(|old| !lineage.supersedes(&old.id, old.generation)) {
            lineage.generation += 1;
            for old in old_copies {
                lineage.supersede(&old.id, old.generation);
            }
        }
    }
}

impl OldCopy {
    /// A copy without a lineage.
    pub fn new(id: CopyId, place: VolumeCopy, since: Timestamp, fate: Fate) -> Self {
        Self {
            id,
            place,
            since,
            fate,
            generation: 0,
            is_removed_by_user: false,
            replaced: None,
        }
    }

    /// When it is deleted, if it is replaced data that a snapshot has too.
    pub fn expires_at(&self) -> Option<Timestamp> {
        let is_saved = self.replaced.as_ref()?.is_saved;
        (is_saved && self.fate == Fate::Kept).then(|| self.since + GRACE_PERIOD)
    }

    /// Whether its deletion was ordered for that reason.
    pub fn has_expired(&self) -> bool {
        self.fate == Fate::Deleted && self.replaced.is_some() && !self.is_removed_by_user
    }

    /// A copy that a node has reported, and that only a user deletes.
    pub fn kept(copy: &DiskCopy, place: VolumeCopy, since: Timestamp) -> Self {
        Self {
            generation: copy.generation(),
            ..Self::new(copy.id.clone(), place, since, Fate::Kept)
        }
    }
}

impl Outcome {
    /// The end of a request whose operation has never begun.
    pub fn refusal(queued: &QueuedRequest, reason: &str, at: Timestamp) -> Self {
        Self {
            id: queued.id.clone(),
            kind: queued.request.kind(),
            at,
            is_success: false,
            message: reason.to_owned(),
        }
    }
}

impl Retry {
    /// The targets that have failed, the latest last.
    pub fn targets(&self) -> impl Iterator<Item = &NodeId> {
        self.earlier_targets.iter().chain([&self.target])
    }
}

impl CurrentCopy {
    /// A copy that its node has yet to confirm.
    pub fn new(id: CopyId, place: VolumeCopy, status: CopyStatus) -> Self {
        Self {
            id,
            place,
            status,
            fault: None,
            lineage: None,
        }
    }

    /// The same copy, as the first one of the timeline with this ID.
    #[must_use]
    pub fn beginning(self, id: CopyId, origin: Origin, began_at: Timestamp) -> Self {
        let lineage = Some(Lineage::first(Timeline {
            id,
            origin,
            began_at,
        }));
        Self { lineage, ..self }
    }

    /// Supersedes what the former copy had superseded.
    fn inherit(&mut self, former: Lineage) {
        let lineage = self.lineage.get_or_insert_with(|| former.clone());
        for old in former.predecessors.iter().rev() {
            lineage.supersede(&old.copy, old.generation);
        }
        lineage.predecessors.retain(|old| old.copy != self.id);
    }
}
