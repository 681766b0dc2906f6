//! Decides on which of a container's networks a name resolves.
//!
//! The DNS server, `policy check` and `net trace` ask a [`Resolver`]. The eBPF programs take the
//! first network that has the name, and get its decisions as a [`SearchList`].

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;

use super::policy::{Finding, Identity, Owner, Policy, Ports, Server, Traffic};
use super::{DesiredNetwork, Names, Vni};
use crate::objects::options::policy::ONLY;

/// The addresses of a name, and their network.
pub type Found<'a> = (Vni, &'a BTreeSet<IpAddr>);

/// The cluster's names as one container sees them.
pub struct Resolver<'a> {
    pub(super) desired: &'a DesiredNetwork,
    /// In the order of the search.
    pub(super) networks: Vec<Vni>,
    client: Option<&'a Identity>,
    /// Those of the container's Compose project, which hide all others.
    pub(super) project_names: Option<&'a Names>,
    /// A service has many names, and may have many rules.
    judged: RefCell<BTreeMap<(Vni, &'a Identity), Access>>,
}

/// A resolver's decisions, for code that knows nothing about policy or projects.
#[derive(Debug)]
pub struct SearchList<'a> {
    /// The names that resolve otherwise than in the first of the `networks` that has them.
    pub exceptions: BTreeMap<String, &'a BTreeSet<IpAddr>>,
    /// The container's networks.
    pub networks: Vec<Vni>,
}

/// How much of a server the client can reach on one network. A DNS query does not name the port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    #[default]
    None,
    /// The network denies some ports that both services allow.
    Partial,
    Full,
}

impl DesiredNetwork {
    /// The resolver of a container on `networks`. Without any policy, it has no identity.
    pub fn resolver<'a>(&'a self, client: Option<&'a Identity>, networks: &[Vni]) -> Resolver<'a> {
        let mut networks = networks.to_vec();
        // As in Docker (`Endpoint.Less` in libnetwork): internal networks last, otherwise by name.
        networks.sort_by_key(|vni| {
            let network = self.networks.get(vni);
            (
                network.map(|network| (network.internal, &network.name)),
                *vni,
            )
        });
        networks.dedup();
        Resolver {
            desired: self,
            networks,
            client,
            project_names: None,
            judged: RefCell::default(),
        }
    }

    /// The [`names_key`](super::names_key) of the task with this address.
    pub fn project_at(&self, vni: Vni, address: IpAddr) -> Option<&str> {
        self.task_projects.get(&(vni, address)).map(String::as_str)
    }

    /// The names that two networks have in common. Takes time in proportion to the smaller one.
    fn shared_names(&self, one: Vni, other: Vni) -> impl Iterator<Item = &str> {
        let names = |vni: Vni| {
            let keys = self.names.range((vni, String::new())..).map(|(key, _)| key);
            keys.map_while(move |(network, name)| (*network == vni).then_some(name.as_str()))
        };
        let pairs = names(one).zip(names(other));
        let wanted = pairs.flat_map(move |(of_one, of_other)| [(other, of_one), (one, of_other)]);
        wanted.filter_map(|(vni, name)| {
            self.names
                .contains_key(&(vni, name.to_owned()))
                .then_some(name)
        })
    }
}

fn candidates<'a>(
    names: &'a Names,
    networks: &[Vni],
    name: &str,
) -> impl Iterator<Item = Found<'a>> {
    let found = move |vni: &Vni| Some((*vni, names.get(&(*vni, name.to_owned()))?));
    networks.iter().filter_map(found)
}

impl<'a> Resolver<'a> {
    /// Makes it the resolver of a Compose project's task with this [`names_key`](super::names_key).
    #[must_use]
    pub fn in_project(mut self, project: Option<&str>) -> Self {
        self.project_names = project.and_then(|name| self.desired.project_names.get(name));
        self
    }

    /// Chooses among the networks that have exactly this name, in the project if possible.
    pub(super) fn choose(&self, name: &str) -> Option<Found<'a>> {
        self.project_names
            .and_then(|names| self.choose_in(names, name))
            .or_else(|| self.choose_in(&self.desired.names, name))
    }

    /// The first of the networks with this name on which policy allows the most.
    fn choose_in(&self, names: &'a Names, name: &str) -> Option<Found<'a>> {
        let mut others = candidates(names, &self.networks, name).peekable();
        let first = others.next()?;
        let (Some(client), Some(_)) = (self.client, others.peek()) else {
            return Some(first);
        };
        // Stacks on a shared network often have the same aliases. A client that cannot reach its
        // own `db` must not send its password to that of another stack instead.
        let is_own = |found: Found<'a>| {
            self.servers(found)
                .any(|server| server.stack() == client.stack())
        };
        let stays_in_stack = is_own(first) || self.servers(first).next().is_none();
        let others = others.filter(|found| !stays_in_stack || is_own(*found));
        iter::once(first).chain(others).min_by_key(|found| {
            let all = || {
                self.servers(*found)
                    .map(|server| self.access(client, found.0, server))
            };
            Reverse([all().min(), all().max()].map(Option::unwrap_or_default))
        })
    }

    /// The owners of the addresses.
    pub fn servers(&self, (vni, addresses): Found<'a>) -> impl Iterator<Item = &'a Identity> {
        let identities = &self.desired.identities;
        addresses
            .iter()
            .filter_map(move |address| identities.get(&(vni, *address)))
    }

    /// Its decisions for all names.
    pub fn search_list(&self) -> SearchList<'a> {
        let (desired, mut networks) = (self.desired, self.networks.clone());
        // This only keeps the exceptions few.
        networks.sort_by_key(|vni| desired.policies.contains_key(&Owner::Network(*vni)));
        let mut ambiguous = BTreeSet::new();
        if desired.uses_policy() {
            for (index, one) in networks.iter().enumerate() {
                for other in &networks[..index] {
                    ambiguous.extend(desired.shared_names(*one, *other));
                }
            }
        }
        let mut with_network = BTreeSet::new();
        for (key @ (vni, name), addresses) in self.project_names.into_iter().flatten() {
            if networks.contains(vni) {
                ambiguous.insert(name.as_str());
                if desired.names.get(key) != Some(addresses) {
                    with_network.extend(desired.in_network(*vni, name));
                }
            }
        }
        ambiguous.extend(with_network.iter().map(String::as_str));
        let exceptions = ambiguous.into_iter().filter_map(|name| {
            let (_, chosen) = self.find(name)?;
            let first = candidates(&desired.names, &networks, name).next();
            let is_usual = first.is_some_and(|(_, addresses)| addresses == chosen);
            (!is_usual).then(|| (name.to_owned(), chosen))
        });
        SearchList {
            exceptions: exceptions.collect(),
            networks,
        }
    }

    fn access(&self, client: &Identity, vni: Vni, server: &'a Identity) -> Access {
        let mut judged = self.judged.borrow_mut();
        let judge = || access(self.desired, client, vni, server);
        *judged.entry((vni, server)).or_insert_with(judge)
    }
}

fn access(desired: &DesiredNetwork, client: &Identity, vni: Vni, server: &Identity) -> Access {
    let policies = [
        desired.policy_of(client),
        desired.policy_of(server),
        desired.policies.get(&Owner::Network(vni)),
    ];
    let rules = policies.into_iter().flatten().flat_map(Policy::rules);
    let rules = rules.filter(|rule| client.is(&rule.peer) || server.is(&rule.peer));
    // A verdict can change only where a port range begins or has ended.
    let mut samples = BTreeSet::from([Traffic::Icmp, Traffic::Other]);
    for ports in rules.flat_map(|rule| &rule.ports) {
        if let Ports::Range(protocol, first, last) = *ports {
            let edges = [first, last.saturating_add(1)];
            samples.extend(edges.map(|port| Traffic::Port(protocol, port)));
        }
    }
    let (mut allows_some, mut network_denies_some) = (false, false);
    for traffic in samples {
        let mut denials = desired.judge(client, Server::Inside(vni, server), traffic);
        denials.retain(Finding::denies);
        allows_some |= denials.is_empty();
        network_denies_some |= matches!(&denials[..], [denial] if denial.label == ONLY);
    }
    match (allows_some, network_denies_some) {
        (false, _) => Access::None,
        (true, true) => Access::Partial,
        (true, false) => Access::Full,
    }
}
