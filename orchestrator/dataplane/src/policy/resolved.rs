//! The outside addresses that the tasks of each service have resolved, and the map `LEARNED`.
//!
//! An address does not expire, because programs such as nginx resolve a name once and keep the
//! result. It is forgotten when it is the oldest of too many, or the service leaves the host.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use aya::maps::{HashMap, IterableMap as _, MapData};
use orch_core::networking::network::DesiredNetwork;
use orch_core::networking::network::policy::{Domain, Peer, Policy};
use orch_ebpf_common::policy::{Id, Learned, OutsideKey};

use super::history::{DnsAnswer, DnsHistory};
use super::recency::Recency;
use crate::error::Error;
use crate::maps::pins::pinned;
use crate::maps::policy::id_of;
use crate::maps::targets::Targets;

const MAP: &str = "LEARNED";
/// Addresses of one service.
const QUOTA: usize = 4096;

/// Whether no `dns:` rule allows an address. The cluster does not know all of this host's `own`.
pub(crate) fn is_reserved(
    desired: &DesiredNetwork,
    own: &BTreeSet<IpAddr>,
    address: IpAddr,
) -> bool {
    desired.is_reserved(address) || own.contains(&address)
}

pub(crate) struct Resolved {
    map: HashMap<MapData, OutsideKey, Learned>,
    order: Recency<IpAddr>,
    pub history: DnsHistory,
}

impl Resolved {
    pub fn open(maps: &Path, run_dir: &Path) -> Result<Self, Error> {
        let map: HashMap<_, _, _> = pinned(maps, MAP)?;
        let info = map.map().info().map_err(Error::map("open", MAP))?;
        Ok(Self {
            map,
            order: Recency::new(QUOTA, info.max_entries() as usize),
            history: DnsHistory::open(run_dir),
        })
    }

    /// Takes over the entries of an earlier daemon.
    pub fn load(&mut self) -> Result<(), Error> {
        let entries: Result<Vec<_>, _> = self.map.iter().collect();
        let mut entries = entries.map_err(Error::map("read", MAP))?;
        entries.sort_by_key(|(_, learned)| learned.resolved);
        let mut keys = entries.into_iter().map(|(key, _)| key);
        keys.try_for_each(|key| self.touch(key.owner, key.address.into()))
    }

    pub fn is_empty(&self) -> bool {
        self.order.count() == 0 && self.history.is_empty()
    }

    /// The addresses of a service that the map or the history has.
    pub fn addresses(&self, owner: Id) -> Vec<IpAddr> {
        let records = self.history.records(owner).into_iter();
        let recorded = records.filter_map(|record| record.answer.address());
        let mut seen = BTreeSet::new();
        let all = self.order.items(owner).into_iter().chain(recorded);
        all.filter(|address| seen.insert(*address)).collect()
    }

    /// Enters the rules of `policy` whose names have led to an address. Those that widen one of the
    /// `former` rules count too, because the history may not reach as far back as the map.
    pub fn allow(
        &mut self,
        owner: Id,
        policy: &Policy,
        former: &[(Id, &Domain)],
        address: IpAddr,
    ) -> Result<(), Error> {
        let key = OutsideKey::new(owner, address.into());
        let known = self.map.get(&key, 0).unwrap_or_default().domains;
        let names = self.history.origins(owner, &DnsAnswer::Address(address));
        let former = Vec::from_iter(former.iter().filter(|(id, _)| known.contains(id)));
        let has_led_here = |domain: &Domain| {
            names.iter().any(|name| domain.matches(name))
                || former.iter().any(|(_, narrower)| domain.covers(narrower))
        };
        // An entry has room for few rules, and a CDN's address may have many names.
        let mut ports = BTreeSet::new();
        let matched = policy
            .rules()
            .filter(|rule| matches!(&rule.peer, Peer::Domain(domain) if has_led_here(domain)))
            .filter(|rule| ports.insert(&rule.ports))
            .map(|rule| id_of(&rule.peer));
        let mut seen = BTreeSet::from([Id::NONE]);
        let mut domains = matched.chain(known).filter(|id| seen.insert(*id));
        let learned = Learned {
            domains: std::array::from_fn(|_| domains.next().unwrap_or(Id::NONE)),
            resolved: Targets::now(),
        };
        if learned.domains[0] == Id::NONE {
            return Ok(());
        }
        self.touch(owner, address)?;
        let inserted = self.map.insert(&key, &learned, 0);
        inserted.map_err(Error::map("change", MAP))
    }

    /// Forgets all services and containers but these.
    pub fn retain(&mut self, present: &BTreeSet<Id>) -> Result<(), Error> {
        self.history.retain(present);
        let mut gone = self.order.retain(present).into_iter();
        gone.try_for_each(|(owner, address)| self.forget(owner, address))
    }

    fn touch(&mut self, owner: Id, address: IpAddr) -> Result<(), Error> {
        let oldest = self.order.touch(owner, address);
        oldest.map_or(Ok(()), |(owner, address)| self.forget(owner, address))
    }

    fn forget(&mut self, owner: Id, address: IpAddr) -> Result<(), Error> {
        let key = OutsideKey::new(owner, address.into());
        match self.map.get(&key, 0) {
            Ok(_) => self.map.remove(&key).map_err(Error::map("change", MAP)),
            Err(_) => Ok(()),
        }
    }
}
