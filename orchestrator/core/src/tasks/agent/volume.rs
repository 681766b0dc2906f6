//! Decides whether a node has the copy of a tracked volume that its tasks may use.
//!
//! The engine silently creates a missing volume, and knows nothing of copies. So a marker beside
//! the data says which copy that is.

use serde::{Deserialize, Serialize};

use crate::base::ids::{CopyId, NodeId};
use crate::base::planted::{self, Fault};
use crate::objects::Volume;
use crate::objects::disk::{DiskCopy, DiskState, DiskVolume};
use crate::objects::operation::CopyEvent;
use crate::objects::options::volumes::Policy;
use crate::objects::volume::{CopyStatus, CurrentCopy};

/// Which copy is in the engine's volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Marker {
    /// None. The volume only holds copies that are on their way or set aside.
    #[default]
    Vacant,
    /// This one.
    Active(CopyId),
    /// This one, whose final pass has begun.
    Released {
        /// The copy.
        id: CopyId,
        /// The volume's count of aborts at that time. Only a higher one proves an abort.
        aborts: u64,
    },
    /// This one, which another has replaced. That holds even after the cluster's state is restored
    /// from an older backup.
    Superseded(CopyId),
}

impl Marker {
    /// The copy.
    pub fn copy(&self) -> Option<&CopyId> {
        match self {
            Self::Vacant => None,
            Self::Active(id) | Self::Released { id, .. } | Self::Superseded(id) => Some(id),
        }
    }
}

/// What a node has of a volume.
#[derive(Debug, Clone, Default)]
pub struct Found {
    /// Whether the engine has a volume of that name.
    pub exists: bool,
    /// `None` if orchd has never tracked it.
    pub marker: Option<Marker>,
    /// Whether the current copy lies beside it.
    pub is_beside: bool,
}

/// What a node must do before a task uses a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// Nothing.
    Ready,
    /// Ask again when the leader has verified the record.
    Wait,
    /// Let the engine create it, and ask again.
    Create,
    /// Mark its content as the current copy.
    Mark,
    /// Set its content aside, and mark the empty volume.
    Clear,
    /// Set its content aside, and put the current copy in its place.
    Install,
    /// No task may use it, for this reason.
    Refuse(&'static str),
}

/// Compares a node's volume with the `current` copy of its record.
pub fn admission(record: &Volume, current: &CurrentCopy, found: &Found) -> Admission {
    use CopyStatus as S;
    let (marker, aborts) = (found.marker.as_ref(), record.aborts);
    let is_replaced = matches!(
        marker,
        Some(Marker::Released { .. } | Marker::Superseded(_))
    );
    match (
        marker.filter(|of| of.copy() == Some(&current.id)),
        current.status,
    ) {
        // A record that may be outdated changes nothing, and starts no task.
        _ if record.is_unverified => Admission::Wait,
        (Some(Marker::Active(_)), _) => Admission::Ready,
        (Some(Marker::Released { aborts: then, .. }), _) if aborts > *then => Admission::Mark,
        (Some(_), S::Recalled) => Admission::Mark,
        (Some(_), _) => Admission::Refuse("its copy is outdated"),
        (None, S::Staged | S::Recalled) if found.is_beside => Admission::Install,
        (None, S::New | S::Adopted) if !found.exists => Admission::Create,
        (None, S::New) if marker.and_then(Marker::copy).is_some() => Admission::Clear,
        (None, S::Adopted) if is_replaced && record.policy != Policy::Prefer => {
            Admission::Refuse("its copy is outdated")
        }
        (None, S::New | S::Adopted) => Admission::Mark,
        (None, _) if planted::is(Fault::IgnoreMarker) => Admission::Ready,
        (None, _) if marker.and_then(Marker::copy).is_some() => {
            Admission::Refuse("another copy is in its place")
        }
        (None, S::Staged | S::Recalled | S::Present) => Admission::Refuse("its data is missing"),
    }
}

/// Whether a node must mark the copy in its engine's volume as superseded. A record that does not
/// know this generation of the copy is older than the disk.
pub fn is_superseded(record: &Volume, copy: &DiskCopy) -> bool {
    let is_listed = record.old_copies.iter().any(|old| old.id == copy.id);
    let is_proven = match record.lineage() {
        Some(lineage) => lineage.supersedes(&copy.id, copy.generation()),
        None => record.current.is_none() && record.is_forgotten,
    };
    let is_unmarked = matches!(copy.state, DiskState::Active | DiskState::Released { .. });
    is_listed && is_proven && is_unmarked && !record.is_unverified
}

/// Reports the old copies that a record lists for a node and that its disk lacks, and the reverse.
pub fn differences(record: &Volume, node: &NodeId, disk: &DiskVolume) -> Vec<(CopyId, CopyEvent)> {
    let listed = record.old_copies.iter();
    let listed = listed.filter(|old| old.place.node == *node);
    let gone = listed.clone().filter(|old| disk.copy(&old.id).is_none());
    let found = disk.copies.iter().filter(|copy| {
        let mut current = record.current.iter();
        !copy.is_staged()
            && !current.any(|current| current.id == copy.id)
            && !listed.clone().any(|old| old.id == copy.id)
    });
    let gone = gone.map(|old| (old.id.clone(), CopyEvent::Deleted));
    let found = found.map(|copy| (copy.id.clone(), CopyEvent::Found));
    gone.chain(found).collect()
}
