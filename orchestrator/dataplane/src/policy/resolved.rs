//! The outside addresses that the tasks of each service have resolved, and the map `LEARNED`.
//!
//! An address does not expire, because programs such as nginx resolve a name once and keep the
//! result. It is forgotten when it is the oldest of too many, or the service leaves the host.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use aya::maps::{HashMap, IterableMap as _, MapData};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use orch_core::network::DesiredNetwork;
use orch_core::network::policy::{Owner, Peer, Policy};
use orch_ebpf_common::policy::{Id, Learned, OutsideKey};

use super::recency::Recency;
use crate::error::Error;
use crate::maps::pins::pinned;
use crate::maps::policy::id_of;
use crate::maps::targets::Targets;

const MAP: &str = "LEARNED";
/// Addresses of one service.
const QUOTA: usize = 4096;
/// Names of one address, as many as [`Learned::domains`] has rules.
const NAMES: usize = 8;

/// The names that have resolved to each address of each service, the latest first. They are lost
/// when the daemon restarts; the map keeps the rules that they matched.
pub(crate) type Names = OrdMap<(Id, IpAddr), Vec<String>>;

pub(crate) struct Resolved {
    map: HashMap<MapData, OutsideKey, Learned>,
    order: Recency,
    names: Names,
}

impl Resolved {
    pub fn open(maps: &Path) -> Result<Self, Error> {
        let map: HashMap<_, _, _> = pinned(maps, MAP)?;
        let info = map.map().info().map_err(Error::map("open", MAP))?;
        Ok(Self {
            map,
            order: Recency::new(QUOTA, info.max_entries() as usize),
            names: Names::new(),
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
        self.order.owners().next().is_none()
    }

    pub fn names(&self) -> Names {
        self.names.clone()
    }

    pub fn add(
        &mut self,
        owner: Id,
        policy: &Policy,
        name: &str,
        address: IpAddr,
    ) -> Result<(), Error> {
        self.touch(owner, address)?;
        let names = self.names.entry((owner, address)).or_default();
        names.retain(|known| known != name);
        names.insert(0, name.to_owned());
        names.truncate(NAMES);
        self.write(owner, policy, address)
    }

    /// Applies new rules to the names that were resolved before, so that a service keeps its
    /// connections when it leaves audit mode.
    pub fn follow(&mut self, before: &DesiredNetwork, now: &DesiredNetwork) -> Result<(), Error> {
        for change in before.policies.diff(&now.policies) {
            if let DiffItem::Update {
                new: (Owner::Service(name), policy),
                ..
            } = change
            {
                let owner = id_of(&Peer::Service(name.clone()));
                let mut addresses = self.order.addresses(owner).into_iter();
                addresses.try_for_each(|it| self.write(owner, policy, it))?;
            }
        }
        Ok(())
    }

    /// Forgets all services but these.
    pub fn retain(&mut self, present: &BTreeSet<Id>) -> Result<(), Error> {
        let gone = Vec::from_iter(self.order.owners().filter(|it| !present.contains(it)));
        for owner in gone {
            let mut addresses = self.order.remove(owner).into_iter();
            addresses.try_for_each(|address| self.forget(owner, address))?;
        }
        Ok(())
    }

    fn touch(&mut self, owner: Id, address: IpAddr) -> Result<(), Error> {
        let oldest = self.order.touch(owner, address);
        oldest.map_or(Ok(()), |(owner, address)| self.forget(owner, address))
    }

    fn write(&mut self, owner: Id, policy: &Policy, address: IpAddr) -> Result<(), Error> {
        let key = OutsideKey::new(owner, address.into());
        let names = self.names.get(&(owner, address)).into_iter().flatten();
        let matched = names.flat_map(|name| policy.domains().filter(|it| it.matches(name)));
        let matched = matched.map(|domain| id_of(&Peer::Domain(domain.clone())));
        let known = self.map.get(&key, 0).unwrap_or_default().domains;
        let mut seen = BTreeSet::from([Id::NONE]);
        let mut domains = matched.chain(known).filter(|id| seen.insert(*id));
        let learned = Learned {
            domains: std::array::from_fn(|_| domains.next().unwrap_or(Id::NONE)),
            resolved: Targets::now(),
        };
        match learned.domains[0] {
            Id::NONE => Ok(()),
            _ => self
                .map
                .insert(key, learned, 0)
                .map_err(Error::map("change", MAP)),
        }
    }

    fn forget(&mut self, owner: Id, address: IpAddr) -> Result<(), Error> {
        self.names.remove(&(owner, address));
        let key = OutsideKey::new(owner, address.into());
        match self.map.get(&key, 0) {
            Ok(_) => self.map.remove(&key).map_err(Error::map("change", MAP)),
            Err(_) => Ok(()),
        }
    }
}
