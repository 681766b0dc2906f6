//! What a restic repository says about the backups of volumes. The cluster's record may be older.
//!
//! | Module | Subject |
//! |---|---|
//! | `tags` | how snapshots are tagged, and which ones are complete |
//! | `choice` | the snapshot that a restore takes |
//! | `retention` | the snapshots that are deleted |

mod choice;
mod retention;
mod tags;
#[cfg(test)]
mod tests;

pub use choice::{Chosen, Viewpoint};
pub use retention::{Rules, expired, kept_by, kept_in_order, recent_by_command};
pub use tags::{Listed, RECEIPT, SnapshotTimeline, Upload, VolumeSnapshot, host, volume_tag};
