//! Decides whether a node has the copy of a tracked volume that its tasks may use.
//!
//! The engine silently creates a missing volume, and knows nothing of copies. So a marker beside
//! the data says which copy that is.

use serde::{Deserialize, Serialize};

use crate::ids::CopyId;
use crate::objects::volume::{CopyStatus, CurrentCopy};
use crate::planted::{self, Fault};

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

/// Compares a node's volume with the record. `aborts` is the record's count.
pub fn admission(current: &CurrentCopy, aborts: u64, found: &Found) -> Admission {
    use CopyStatus as S;
    let marker = found.marker.as_ref();
    match (
        marker.filter(|of| of.copy() == Some(&current.id)),
        current.status,
    ) {
        (Some(Marker::Active(_)), _) => Admission::Ready,
        (Some(Marker::Released { aborts: then, .. }), _) if aborts > *then => Admission::Mark,
        (Some(_), S::Recalled) => Admission::Mark,
        (Some(_), _) => Admission::Refuse("its copy is outdated"),
        (None, S::Staged | S::Recalled) if found.is_beside => Admission::Install,
        (None, S::New | S::Adopted) if !found.exists => Admission::Create,
        (None, S::New) if marker.and_then(Marker::copy).is_some() => Admission::Clear,
        (None, S::New | S::Adopted) => Admission::Mark,
        (None, _) if planted::is(Fault::IgnoreMarker) => Admission::Ready,
        (None, _) if marker.and_then(Marker::copy).is_some() => {
            Admission::Refuse("another copy is in its place")
        }
        (None, S::Staged | S::Recalled | S::Present) => Admission::Refuse("its data is missing"),
    }
}
