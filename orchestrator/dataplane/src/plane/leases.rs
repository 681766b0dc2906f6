//! The deadlines after which containers send nothing. They are kept in the pinned map, so a new
//! daemon neither extends nor ends a lease.

use std::collections::BTreeMap;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use orch_core::base::time::Timestamp;
use orch_core::volumes::lease::{Fence, Fences};

use super::DataPlane;
use crate::error::Error;

/// The time since the boot, suspends included, as the programs read it.
pub fn lease_clock() -> Timestamp {
    let uptime = clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from);
    Timestamp::default() + uptime.unwrap_or_default()
}

impl DataPlane {
    /// Replaces the fences of tasks. Returns `false` while an earlier daemon's programs still
    /// handle the packets.
    ///
    /// # Errors
    ///
    /// When a map refuses a change. [`Self::refresh`] tries again.
    pub fn set_fences(&mut self, fences: Fences) -> Result<bool, Error> {
        self.fences = fences;
        self.sync_leases().map(|()| self.in_charge)
    }

    pub(super) fn sync_leases(&mut self) -> Result<(), Error> {
        match self.lease_ends() == self.held_lease_ends() {
            true => Ok(()),
            false => self.sync_host(),
        }
    }

    /// The wanted deadlines by sandbox number. One applies to all interfaces of its container.
    pub(super) fn lease_ends(&self) -> BTreeMap<u64, u64> {
        let mut by_sandbox = BTreeMap::<u64, Option<Fence>>::new();
        for attachment in self.attachments.values() {
            let fences = attachment.addresses().filter_map(|address| {
                let key = (attachment.vni, address);
                let is_leased = self
                    .desired
                    .iter()
                    .any(|desired| desired.leased.contains(&key));
                match self.fences.get(&key) {
                    None | Some(Fence::Lifted) if is_leased => Some(Fence::Unrenewed),
                    fence => fence.copied(),
                }
            });
            let strictest = by_sandbox.entry(attachment.sandbox_number()).or_default();
            *strictest = fences.chain(*strictest).min();
        }
        let held = self.held_lease_ends();
        let ends = by_sandbox.into_iter().filter_map(|(sandbox, fence)| {
            let known = held
                .get(&sandbox)
                .or(self.inherited_lease_ends.get(&sandbox));
            let known = known.copied().map(Timestamp::from_nanos);
            // In the map, 0 means that there is no deadline.
            Some((sandbox, Fence::deadline(fence, known)?.as_nanos().max(1)))
        });
        ends.collect()
    }

    fn held_lease_ends(&self) -> BTreeMap<u64, u64> {
        let leased = self
            .held
            .attachments
            .values()
            .filter(|held| held.lease_end != 0);
        leased.map(|held| (held.sandbox, held.lease_end)).collect()
    }
}
