//! The calls about the timers of TCP connections inside the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use orch_ebpf_common::Timers;

use super::DataPlane;
use crate::error::Error;
use crate::system::kernel;
use crate::timers::timers;

impl DataPlane {
    /// The hosts whose round trips should be measured now.
    pub fn unmeasured_hosts(&self) -> BTreeSet<IpAddr> {
        self.round_trips.due(&self.living_hosts(), Instant::now())
    }

    /// Sets the timers by the answers of [`crate::Prober::round_trips`].
    ///
    /// # Errors
    ///
    /// When the programs' configuration cannot be written.
    pub fn set_round_trips(&mut self, answers: &BTreeMap<IpAddr, Duration>) -> Result<(), Error> {
        self.round_trips.record(answers, Instant::now());
        if let Some(desired) = &self.desired {
            self.round_trips.retain(&desired.peers);
        }
        self.configure()
    }

    fn living_hosts(&self) -> BTreeSet<IpAddr> {
        let desired = self.desired.as_ref();
        desired.map_or_else(BTreeSet::new, |desired| &desired.peers - &desired.down)
    }

    /// An earlier daemon's timers stay until this one knows the desired state.
    pub(super) fn timers(&self) -> Timers {
        match &self.desired {
            None => self.timers_before,
            Some(desired) if desired.short_timers => {
                let longest = self.round_trips.longest(&self.living_hosts());
                timers(longest, kernel::tick())
            }
            Some(_) => Timers::default(),
        }
    }
}
