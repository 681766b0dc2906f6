//! Decides how long a node keeps the local copy that a backup has made, for the next one.

use std::time::Duration;

use crate::base::ids::CopyId;
use crate::base::time::Timestamp;
use crate::objects::Volume;

/// Only what changes is copied and read again, so damage to a capture would last as long as it
/// does. Less than a day, so that daily backups keep none.
const MAX_AGE: Duration = Duration::from_secs(23 * 3600);
const MIN_FREE_PERCENT: u64 = 20;
const MIN_FREE_BYTES: u64 = 1 << 30;

/// Where a capture comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provenance {
    /// The copy of the volume that it mirrors.
    pub source: CopyId,
    /// When it was last made from nothing.
    pub made_at: Timestamp,
}

impl Provenance {
    /// Whether the next scheduled backup of the volume could use the capture.
    pub fn is_useful(&self, volume: &Volume, now: Timestamp) -> bool {
        let mut plan = volume.backups.plan.iter();
        volume.is_present()
            && volume.current.iter().any(|copy| copy.id == self.source)
            && self.made_at <= now
            && plan.any(|plan| plan.next_at.max(now) < self.made_at + MAX_AGE)
    }
}

/// Whether a disk with these free and total bytes can afford the captures on it.
pub fn has_room(free: u64, total: u64) -> bool {
    free >= MIN_FREE_BYTES.max(total / 100 * MIN_FREE_PERCENT)
}

/// The free bytes that a disk of this size needs for a clone of `bytes`. With reflinks they are
/// taken later, by writes to either volume, and a full disk would then harm the source. The room
/// for the node's largest `backup` stays free too.
pub fn space_for_clone(bytes: u64, total: u64, backup: u64) -> u64 {
    bytes.saturating_add(backup.max(total / 100 * MIN_FREE_PERCENT))
}
