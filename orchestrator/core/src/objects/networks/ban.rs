//! Clients that may not use published ports.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::objects::Meta;
use crate::time::Timestamp;

/// A ban of a range of clients. Level 4.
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
