//! Operations on volumes and their copies.

pub(super) mod recovery;
pub(super) mod volume;
pub(super) mod volume_lifecycle;
