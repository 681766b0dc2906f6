//! Clients that may not use published ports.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::base::time::Timestamp;
use crate::objects::Meta;

/// The owner of a ban that was added without one.
pub const MANUAL: &str = "manual";

/// A ban of a range of clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    /// The clients.
    pub range: IpNet,
    /// Versions and times.
    pub meta: Meta,
    /// When it ends.
    pub until: Until,
    /// The user's note.
    pub reason: String,
    /// Empty if [`MANUAL`] is the only owner. `until` and `reason` are those of the owner whose ban
    /// lasts longest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub owners: Vec<BanOwner>,
}

/// One owner's ban of a range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BanOwner {
    /// Chosen by the caller, for example after a jail or a blocklist.
    pub name: String,
    /// When it ends.
    pub until: Until,
    /// The owner's note.
    pub reason: String,
}

impl Ban {
    /// The ban that these owners have together; `None` if there are none.
    pub(crate) fn of_owners(range: IpNet, meta: Meta, owners: Vec<BanOwner>) -> Option<Self> {
        let longest = owners.iter().rev().max_by_key(|owner| owner.until)?;
        let is_manual = owners.iter().all(|owner| owner.name == MANUAL);
        Some(Self {
            range,
            meta,
            until: longest.until,
            reason: longest.reason.clone(),
            owners: if is_manual { Vec::new() } else { owners },
        })
    }

    /// The owners whose bans have not expired.
    pub fn owners_at(&self, now: Timestamp) -> impl Iterator<Item = BanOwner> {
        let manual = self.owners.is_empty().then(|| BanOwner {
            name: MANUAL.to_owned(),
            until: self.until,
            reason: self.reason.clone(),
        });
        let all = self.owners.iter().cloned().chain(manual);
        all.filter(move |owner| !owner.until.is_over(now))
    }
}

/// The end of a ban. A later one is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Until {
    /// It expires at this time.
    Time(Timestamp),
    /// It lasts until it is removed.
    Removed,
}

impl Until {
    /// Whether the ban has expired.
    pub fn is_over(self, now: Timestamp) -> bool {
        self <= Self::Time(now)
    }
}
