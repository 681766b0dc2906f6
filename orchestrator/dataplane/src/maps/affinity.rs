//! Counts the clients whose session affinity has not expired.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orch_ebpf_common::{Affinity, AffinityKey, FrontendKey};

use crate::error::Error;
use crate::maps::pins::{TableFill, capacity, for_each_entry};
use crate::maps::sizes::Cpus;
use crate::maps::targets::Targets;

const MAP: &str = "AFFINITY";

/// The table for session affinity. Expired entries stay in it until they are evicted.
pub struct AffinityTable {
    pub(crate) maps: PathBuf,
    /// The seconds for which each frontend with affinity remembers a client.
    pub(crate) timeouts: BTreeMap<FrontendKey, u32>,
}

impl AffinityTable {
    /// How full it is. Blocks for some milliseconds if a service has affinity.
    ///
    /// # Errors
    ///
    /// When the table cannot be read.
    pub fn fill(&self) -> Result<TableFill, Error> {
        let (now, mut entries) = (Targets::now(), 0);
        if !self.timeouts.is_empty() {
            for_each_entry(&self.maps, MAP, |key: &AffinityKey, last: &Affinity| {
                let idle = now.saturating_sub(last.last_used);
                let timeout = self.timeouts.get(&key.frontend);
                entries += u64::from(timeout.is_some_and(|timeout| idle <= *timeout));
            })?;
        }
        Ok(TableFill {
            name: MAP,
            entries,
            capacity: Cpus::of_host()?.usable(capacity(&self.maps, MAP)?).into(),
        })
    }
}
