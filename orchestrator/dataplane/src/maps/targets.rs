//! Reads the load balancer's targets, and corrects their connection counts from the flows.
//!
//! The programs miss the end of a connection that is never completed, expires or is evicted. Only
//! the counts of long-lived connections are corrected: they hardly change while the table is read,
//! and every error becomes long-lived within two epochs.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use orch_core::networking::network::Vni;
use orch_ebpf_common::balance::{is_balanced, is_open, target_of};
use orch_ebpf_common::{Backend, Endpoint, EndpointKey, Flow, FlowKey, Load, Target};

use crate::error::Error;
use crate::maps::pins::{for_each_entry, pinned, pinned_array};
use crate::system::kernel;

/// A task's port that this node avoids, because TCP connections to it have failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ejection {
    /// The task's network.
    pub vni: Vni,
    /// The task's address.
    pub address: IpAddr,
    /// The port.
    pub port: u16,
    /// Ejections in a row.
    pub times: u32,
    /// The time until a trial connection may go there.
    pub remaining: Duration,
    /// The time for which the trial has been due without a client.
    pub idle: Duration,
}

/// The load balancer's targets on this node. Its calls block, for some milliseconds if the
/// connection table is full.
pub struct Targets {
    maps: PathBuf,
    /// The second in which each target with open flows was last found without a task. Flows outlast
    /// their task, and must not count for the next one with its address.
    vacant: BTreeMap<Backend, u32>,
}

impl Targets {
    /// With a correction this often, a wrong count lasts at most 8 s.
    pub const PERIOD: Duration = Duration::from_secs(4);

    /// The targets of the maps that are pinned in `maps`.
    pub fn new(maps: &Path) -> Self {
        Self {
            maps: maps.to_owned(),
            vacant: BTreeMap::new(),
        }
    }

    /// The current second of the programs' clock.
    pub fn now() -> u32 {
        u32::try_from(kernel::monotonic().as_secs()).unwrap_or(u32::MAX)
    }

    /// All targets.
    ///
    /// # Errors
    ///
    /// When the map cannot be read.
    pub fn read(&self) -> Result<BTreeMap<Backend, Target>, Error> {
        let mut targets = BTreeMap::new();
        for_each_entry(&self.maps, "TARGETS", |key, target| {
            targets.insert(*key, *target);
        })?;
        Ok(targets)
    }

    /// The targets that are ejected or await their trial.
    ///
    /// # Errors
    ///
    /// When the map cannot be read.
    pub fn ejections(&self) -> Result<Vec<Ejection>, Error> {
        let (now, targets) = (Self::now(), self.read()?.into_iter());
        let ejected = targets.filter(|(_, target)| target.health.ejections != 0);
        let ejections = ejected.map(|(key, Target { health, .. })| Ejection {
            vni: Vni(key.vni.get()),
            address: key.address.into(),
            port: key.port.get(),
            times: health.ejections.into(),
            remaining: Duration::from_secs(health.until.saturating_sub(now).into()),
            idle: Duration::from_secs(now.saturating_sub(health.until).into()),
        });
        Ok(ejections.collect())
    }

    /// How often a healthy target was ejected since the maps were created.
    ///
    /// # Errors
    ///
    /// When the map cannot be read.
    pub fn ejections_total(&self) -> Result<u64, Error> {
        let total = pinned_array(&self.maps, "EJECTIONS")?.get(&0, 0);
        total.map_err(Error::map("read", "EJECTIONS"))
    }

    /// How many connections were retried on another task since the maps were created.
    ///
    /// # Errors
    ///
    /// When the map cannot be read.
    pub fn retried_total(&self) -> Result<u64, Error> {
        let total = pinned_array(&self.maps, "RETRIED")?.get(&0, 0);
        total.map_err(Error::map("read", "RETRIED"))
    }

    /// Corrects the counts, and forgets targets whose task is gone or that no client has tried for
    /// long. `clock` is [`Self::now`], except in tests.
    ///
    /// # Errors
    ///
    /// When a map cannot be read or written.
    pub fn correct(&mut self, clock: impl Fn() -> u32) -> Result<(), Error> {
        let mut counted = self.count(clock())?;
        self.vacant.retain(|key, _| counted.contains_key(key));
        for key in self.read()?.into_keys() {
            counted.entry(key).or_default();
        }
        let endpoints = pinned::<EndpointKey, Endpoint>(&self.maps, "ENDPOINTS")?;
        let mut targets = pinned::<Backend, Target>(&self.maps, "TARGETS")?;
        for (key, word) in counted {
            let (Backend { vni, address, .. }, now) = (key, clock());
            if endpoints.get(&EndpointKey { vni, address }, 0).is_err() {
                self.vacant.insert(key, now);
                // Fails only if the entry is gone already.
                _ = targets.remove(&key);
                continue;
            }
            // What the programs count between this read and the write is lost, and corrected later.
            let found = targets.get(&key, 0).unwrap_or_default();
            let mut load = Load::at(found.load, now);
            let long_lived = Load::at(word, now).long_lived;
            if load.long_lived != long_lived {
                load.long_lived = long_lived;
                let corrected = Target {
                    load: load.packed(),
                    ..found
                };
                targets
                    .insert(&key, &corrected, 0)
                    .map_err(Error::map("change", "TARGETS"))?;
            } else if load.total() == 0 && is_abandoned(&found, now) {
                _ = targets.remove(&key);
            }
        }
        Ok(())
    }

    /// The load of each target that has open flows, as in [`Target::load`].
    fn count(&self, now: u32) -> Result<BTreeMap<Backend, u64>, Error> {
        let mut counted = BTreeMap::new();
        for_each_entry(&self.maps, "FLOWS", |key: &FlowKey, flow: &Flow| {
            if is_balanced(key.protocol, flow)
                && is_open(flow.phase, flow.flags)
                && !flow.is_stale(key.protocol, now)
            {
                let target = target_of(key);
                let word = counted.entry(target).or_default();
                if self.vacant.get(&target).is_none_or(|at| flow.opened >= *at) {
                    let mut load = Load::at(*word, now);
                    load.count(flow.opened, true);
                    *word = load.packed();
                }
            }
        })?;
        Ok(counted)
    }
}

/// Whether no client has come for the trial of an ejected target. A mistyped or scanned port would
/// otherwise be reported as ejected for ever.
fn is_abandoned(target: &Target, now: u32) -> bool {
    const SECONDS: u32 = 300;
    target.health.ejections != 0 && now.saturating_sub(target.health.until) > SECONDS
}
