//! Applies committed changes to the state, in the same way on every manager.

use serde::{Deserialize, Serialize};

use super::kinds::{Object, ObjectKey, State};
use crate::base::ids::ServiceId;
use crate::objects::Level;
use crate::objects::token::RemoteApi;

/// Number of versions that a cluster may have used after its backup was made. They are skipped,
/// because nodes that kept running would mistake new data for the data that they have by that
/// version.
pub const UNKNOWN_VERSIONS: u64 = 1 << 32;

/// Whether the state at version `later` has everything that was committed at version `earlier`,
/// because the cluster has not gone back to a backup or to one manager's log in between.
pub fn continues(earlier: u64, later: u64) -> bool {
    earlier <= later && earlier / UNKNOWN_VERSIONS == later / UNKNOWN_VERSIONS
}

/// One step of a transaction: the unit of the replicated log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates or replaces an object.
    Put(Object),
    /// Removes an object.
    Remove(ObjectKey),
}

/// A committed change contradicts the state: the log and the state do not belong together.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// Entries must come in order.
    #[error("entry {index} cannot follow state version {version}")]
    OutOfOrder {
        /// Version of the state.
        version: u64,
        /// Index of the entry.
        index: u64,
    },
    /// The object to remove is not there.
    #[error("entry {index} removes {key:?}, which does not exist")]
    Missing {
        /// Index of the entry.
        index: u64,
        /// What it removes.
        key: ObjectKey,
    },
}

impl State {
    /// Raft index of the last applied entry; 0 when empty.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The level that every node had reached, apart from those that were down.
    pub fn level(&self) -> Level {
        let cluster = self.cluster.as_ref();
        cluster.map_or(Level::CURRENT, |cluster| cluster.level)
    }

    /// Whether the cluster is a copy from `swarm restore --rehearsal`.
    pub fn is_rehearsal(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.is_rehearsal)
    }

    /// Whether it is a rehearsal whose tasks connect to nothing outside.
    pub fn is_confined(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.is_confined)
    }

    /// Whether TCP connections inside the cluster have short timers. Both ends need them, so they
    /// begin when all nodes are upgraded.
    pub fn has_short_timers(&self) -> bool {
        self.cluster().is_some_and(|cluster| {
            cluster.level >= Level::CURRENT && cluster.spec.options().short_timers
        })
    }

    /// Whether a service gets no tasks until a user of the rehearsal starts it.
    pub fn is_stopped_for_rehearsal(&self, service: &ServiceId) -> bool {
        let cluster = self.cluster();
        cluster.is_some_and(|cluster| cluster.stopped_services.contains(service))
    }

    /// The number of bans, including those that have expired recently.
    pub fn ban_count(&self) -> usize {
        self.bans.len()
    }

    /// The API over TLS, if it is enabled.
    pub fn remote_api(&self) -> Option<&RemoteApi> {
        let api = self.cluster.as_ref()?.remote_api.as_deref();
        api.filter(|api| api.is_enabled)
    }

    /// Applies one committed entry: all of it or, on an error, nothing.
    pub fn apply(
        &mut self,
        index: u64,
        changes: impl IntoIterator<Item = Change>,
    ) -> Result<(), ApplyError> {
        if index <= self.version {
            return Err(ApplyError::OutOfOrder {
                version: self.version,
                index,
            });
        }
        let mut next = self.clone();
        for change in changes {
            match change {
                Change::Put(mut object) => {
                    let settings = next.settings_version(&object, index);
                    let meta = object.meta_mut();
                    (meta.version, meta.settings_version) = (index, settings);
                    next.put(object);
                }
                Change::Remove(key) => {
                    if !next.remove(&key) {
                        return Err(ApplyError::Missing { index, key });
                    }
                }
            }
        }
        next.version = index;
        *self = next;
        Ok(())
    }

    /// The index of the entry that last changed what the user sets in an object, if entry `index`
    /// writes `object` now.
    fn settings_version(&self, object: &Object, index: u64) -> Option<u64> {
        let unchanged = self.with_same_settings(object)?;
        Some(unchanged.map_or(index, |old| old.settings_version.unwrap_or(old.version)))
    }
}
