//! The outside addresses that the tasks of each service have resolved, and the map `LEARNED`.
//!
//! An address does not expire, because programs such as nginx resolve a name once and keep the
//! result. It is forgotten when it is the oldest of too many, or the service leaves the host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use aya::maps::{HashMap, MapData};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use orch_core::network::DesiredNetwork;
use orch_core::network::policy::{Owner, Peer, Policy};
use orch_ebpf_common::policy::{Id, Learned, OutsideKey};

use crate::Error;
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
    /// The addresses of each service, and a number that is higher for later responses.
    order: BTreeMap<Id, BTreeMap<IpAddr, u64>>,
    latest: u64,
    names: Names,
}

impl Resolved {
    pub fn open(maps: &Path) -> Result<Self, Error> {
        Ok(Self {
            map: pinned(maps, MAP)?,
            order: BTreeMap::new(),
            latest: u32::MAX.into(),
            names: Names::new(),
        })
    }

    /// Takes over the entries of an earlier daemon.
    pub fn load(&mut self) -> Result<(), Error> {
        for entry in self.map.iter() {
            let (key, learned) = entry.map_err(Error::map("read", MAP))?;
            let addresses = self.order.entry(key.owner).or_default();
            addresses
                .entry(key.address.into())
                .or_insert(learned.resolved.into());
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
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
        self.latest += 1;
        let addresses = self.order.entry(owner).or_default();
        addresses.insert(address, self.latest);
        if addresses.len() > QUOTA
            && let Some((&oldest, _)) = addresses.iter().min_by_key(|(_, order)| **order)
        {
            addresses.remove(&oldest);
            self.forget(owner, oldest)?;
        }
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
                let addresses = self.order.get(&owner).cloned().unwrap_or_default();
                addresses
                    .into_keys()
                    .try_for_each(|it| self.write(owner, policy, it))?;
            }
        }
        Ok(())
    }

    /// Forgets all services but these.
    pub fn retain(&mut self, present: &BTreeSet<Id>) -> Result<(), Error> {
        let gone = Vec::from_iter(
            self.order
                .keys()
                .filter(|it| !present.contains(it))
                .copied(),
        );
        for owner in gone {
            let addresses = self.order.remove(&owner).unwrap_or_default();
            addresses
                .into_keys()
                .try_for_each(|address| self.forget(owner, address))?;
        }
        Ok(())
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
