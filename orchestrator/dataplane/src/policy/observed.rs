//! Reads the connections that policy has counted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::thread;

use orch_core::networking::network::policy::{Domain, Identity, Owner, Peer, Traffic};
use orch_core::networking::network::suggest::{Observation, Observations, Query};
use orch_core::objects::options::policy::MAX_RULES;
use orch_ebpf_common::policy::{Id, Observed, ObservedKey, Verdict};

use super::connections::{Open, Survey};
use super::history::{DnsAnswer, DnsHistory};
use super::resolved::is_reserved;
use crate::error::Error;
use crate::maps::pins::{capacity, for_each_entry};
use crate::maps::policy::{id_of, traffic};
use crate::maps::sizes::Cpus;
use crate::system::kernel;

/// Reads what this host has seen of denied connections, and of services in audit mode. Its calls
/// block.
pub struct Observer {
    pub(crate) survey: Survey,
    pub(crate) history: DnsHistory,
    pub(crate) own_addresses: BTreeSet<IpAddr>,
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
            let traffic = traffic(key.protocol, key.port.get());
            let servers = match key.server {
                Id::NONE => self.outside(key.client, key.address.into(), traffic),
                server => Vec::from_iter(peers.get(&server).cloned()),
            };
            connections.extend(servers.into_iter().filter_map(|server| {
                Some(Observation {
                    client: peers.get(&key.client)?.clone(),
                    server,
                    traffic,
                    is_denied: key.verdict == Verdict::Denied as u8,
                    count: value.count,
                    seconds: now.saturating_sub(value.first),
                })
            }));
        }
        // The kernel evicts entries before the map is quite full.
        let usable = Cpus::of_host()?.usable(capacity(&self.survey.maps, "OBSERVED")?);
        let is_full = entries.len() > usable as usize * 3 / 4;
        Ok(Observations {
            connections,
            queries: Vec::new(),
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
                None => self.outside(id_of(&client), open.key.destination.into(), open.traffic()),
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
            // The host of a listening server knows the direction.
            found.retain(|open| open.has_direction);
            let distinct = BTreeSet::from_iter(found.iter().flat_map(observe));
            Ok(Vec::from_iter(distinct))
        };
        let ended = thread::scope(|scope| scope.spawn(find).join());
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    /// The outside names that services in audit mode have resolved.
    pub fn queries(&self) -> Vec<Query> {
        let policies = self.survey.desired.policies.iter();
        let audited = policies.filter(|(_, policy)| policy.is_audit);
        let mut queries = BTreeSet::new();
        for client in audited.filter_map(|(owner, _)| owner.peer()) {
            for record in self.history.records(id_of(&client)) {
                let client = client.clone();
                queries.extend(peer_for(&record.name).map(|name| Query { client, name }));
            }
        }
        queries.into_iter().collect()
    }

    /// What the ids stand for. A job that has ended may have no address any more.
    fn peers(&self) -> BTreeMap<Id, Peer> {
        let desired = &self.survey.desired;
        let mut peers = BTreeSet::from([Peer::Containers]);
        peers.extend(desired.identities.values().map(Identity::peer));
        peers.extend(desired.policies.keys().filter_map(Owner::peer));
        peers.into_iter().map(|peer| (id_of(&peer), peer)).collect()
    }

    /// The names by which a service has found an address, and the address if these do not allow it.
    fn outside(&self, client: Id, address: IpAddr, traffic: Traffic) -> Vec<Peer> {
        let names = self.history.names(client, &DnsAnswer::Address(address));
        let mut peers = Vec::from_iter(
            names
                .iter()
                .take(MAX_RULES)
                .filter_map(|name| peer_for(name)),
        );
        // Programs know a DNS server by its address, even if it also has a name.
        let is_name_server = matches!(traffic, Traffic::Port(_, 53));
        if peers.is_empty()
            || is_name_server
            || is_reserved(&self.survey.desired, &self.own_addresses, address)
        {
            peers.push(Peer::Range(address.into()));
        }
        peers
    }
}

/// The peer of the rule that a name needs. A server's reverse look-ups differ with each client.
fn peer_for(name: &str) -> Option<Peer> {
    // A task must not get another wildcard suggested by asking for one.
    if name.contains('*') {
        return None;
    }
    let mut zones = ["*.in-addr.arpa", "*.ip6.arpa"]
        .into_iter()
        .filter_map(Domain::parse);
    let reverse = zones.find(|zone| zone.matches(name));
    reverse.or_else(|| Domain::parse(name)).map(Peer::Domain)
}
