//! What a restic repository says about the backups of volumes. The cluster's record may be older.
//!
//! | Module | Subject |
//! |---|---|
//! | `tags` | how snapshots are tagged, and which ones are complete |
//! | `catalog` | the snapshots of a repository, and those that could not be read |
//! | `checkpoints` | the snapshots of a project that belong together |
//! | `choice`, `relation` | the snapshot that a restore takes; who has made one |
//! | `together` | the snapshots of volumes that were saved at one instant |
//! | `retention` | the snapshots that are deleted |

mod catalog;
mod checkpoints;
mod choice;
mod relation;
mod retention;
mod tags;
#[cfg(test)]
mod tests;
mod together;

pub use catalog::Catalog;
pub use checkpoints::Checkpoint;
pub use choice::{Chosen, NoChoice, Viewpoint};
pub use relation::Relation;
pub use retention::{Retention, Rules, kept_in_order, merge_rules, recent_by_command};
pub use tags::{
    FLAWED, Listed, RECEIPT, SnapshotTimeline, Upload, VolumeSnapshot, host, volume_tag,
};
pub use together::choose_all;
