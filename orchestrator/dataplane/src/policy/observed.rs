//! Reads the connections that policy has counted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::thread;

use orch_core::network::policy::{Domain, Identity, Owner, Peer};
use orch_core::network::suggest::{Observation, Observations};
use orch_ebpf_common::policy::{Id, OBSERVED_ENTRIES, Observed, ObservedKey, Verdict};

use super::connections::{Open, Survey};
use super::resolved::Names;
use crate::error::Error;
use crate::maps::pins::for_each_entry;
use crate::maps::policy::{id_of, traffic};
use crate::system::kernel;

/// Reads what this host has seen of denied connections, and of services in audit mode. Its calls
/// block.
pub struct Observer {
    pub(crate) survey: Survey,
    pub(crate) names: Names,
}

impl Observer {
    /// The connections that were opened or denied here.
    ///
    /// # Errors
    ///
    /// When the map cannot be read.
    pub fn counted(&self) -> Result<Observations, Error> {
        let mut entries = Vec::new();
        let keep = |key: &ObservedKey, value: &Observed| entries.push((*key, *value));
        for_each_entry(&self.survey.maps, "OBSERVED", keep)?;
        if entries.is_empty() {
            return Ok(Observations::default());
        }
        let peers = self.peers();
        let (now, mut connections) = (kernel::monotonic().as_secs(), Vec::new());
        for (key, value) in &entries {
            let servers = match key.server {
                Id::NONE => self.outside(key.client, key.address.into()),
                server => Vec::from_iter(peers.get(&server).cloned()),
            };
            connections.extend(servers.into_iter().filter_map(|server| {
                Some(Observation {
                    client: peers.get(&key.client)?.clone(),
                    server,
                    traffic: traffic(key.protocol, key.port.get()),
                    is_denied: key.verdict == Verdict::Denied as u8,
                    count: value.count,
                    seconds: now.saturating_sub(value.first),
                })
            }));
        }
        // The kernel evicts entries before the map is quite full.
        let is_full = entries.len() > OBSERVED_ENTRIES as usize * 3 / 4;
        Ok(Observations {
            connections,
            is_full,
        })
    }

    /// The open connections of services in audit mode, which may be older than the counts.
    ///
    /// # Errors
    ///
    /// When a map cannot be read.
    pub fn open(&self) -> Result<Vec<Observation>, Error> {
        let is_audited = |it: &Identity| {
            self.survey
                .desired
                .policy_of(it)
                .is_some_and(|it| it.is_audit)
        };
        let observe = |open: &Open<'_>| {
            let client = open.client.peer();
            let servers = match open.server {
                Some(server) => vec![server.peer()],
                None => self.outside(id_of(&client), open.key.destination.into()),
            };
            let observation = |server| Observation {
                client: client.clone(),
                server,
                traffic: open.traffic(),
                is_denied: false,
                count: 1,
                seconds: 0,
            };
            Vec::from_iter(servers.into_iter().map(observation))
        };
        let find = || {
            let mut found = self.survey.connections()?;
            found.retain(|open| is_audited(open.client) || open.server.is_some_and(is_audited));
            let distinct = BTreeSet::from_iter(found.iter().flat_map(observe));
            Ok(Vec::from_iter(distinct))
        };
        let ended = thread::scope(|scope| scope.spawn(find).join());
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// What the ids stand for. A job that has ended may have no address any more.
    fn peers(&self) -> BTreeMap<Id, Peer> {
        let desired = &self.survey.desired;
        let mut peers = BTreeSet::from([Peer::Containers]);
        peers.extend(desired.identities.values().map(Identity::peer));
        peers.extend(desired.policies.keys().filter_map(Owner::peer));
        peers.into_iter().map(|peer| (id_of(&peer), peer)).collect()
    }

    /// The names by which a service has found an address, or else the address.
    fn outside(&self, client: Id, address: IpAddr) -> Vec<Peer> {
        let names = self.names.get(&(client, address)).into_iter().flatten();
        // A task must not get a wildcard suggested by asking for one.
        let names = names.filter(|name| !name.contains('*'));
        let mut peers = Vec::from_iter(names.filter_map(|it| Domain::parse(it)).map(Peer::Domain));
        if peers.is_empty() {
            peers.push(Peer::Range(address.into()));
        }
        peers
    }
}
