//! Computes the policies of services and networks, and the identities of addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::View;
use crate::networking::network::policy::{
    Identity, Owner, Peer, Policy, Ports, Rule, name_in_rules, resolve,
};
use crate::networking::network::{DesiredNetwork, Frontend, Protocol};
use crate::objects::task::{ContainerSpec, TaskOwner};
use crate::objects::token::stack_of;
use crate::objects::{Labels, Network, Service, Task};
use crate::store::State;

const DNS_PORT: u16 = 53;

impl View<'_> {
    /// The tasks of a removed service keep its policy, unless a new service has the name.
    pub(super) fn add_policies(&mut self) {
        for task in self.tasks.iter().filter(|task| task.holds_addresses()) {
            if let TaskOwner::Service { name, labels, .. } = &task.owner
                && let name = name_in_rules(name, labels)
                && self.state.service_by_name(name).is_none()
                && task
                    .service()
                    .is_some_and(|id| self.state.service(id).is_none())
            {
                let last = task.removed_service.as_ref().map(|it| &it.policy);
                let policy = last.unwrap_or(labels).options().policy.clone();
                let policy = of_tasks(self.state, labels, policy, &task.spec.container);
                let owner = Owner::Service(name.to_owned());
                if let Some(policy) = policy
                    && (last.is_some() || !self.out.policies.contains_key(&owner))
                {
                    self.out.policies.insert(owner, policy);
                }
            }
        }
        for spec in self.services.iter().map(|service| &service.spec) {
            let name = name_in_rules(&spec.name, &spec.labels);
            let own = spec.options().policy.clone();
            if let Some(policy) = of_tasks(self.state, &spec.labels, own, &spec.task.container)
                && (name == spec.name || self.state.service_by_name(name).is_none())
            {
                self.out
                    .policies
                    .insert(Owner::Service(name.to_owned()), policy);
            }
        }
    }

    /// A task has its identity as soon as it has an address, and so before it starts.
    pub(super) fn add_identities(&mut self) {
        let mut identities = imbl::OrdMap::new();
        // A wanted task comes last, because it takes an address from one that was given up.
        let mut tasks = Vec::from_iter(self.tasks.iter().filter(|task| task.holds_addresses()));
        tasks.sort_by_key(|task| task.is_wanted());
        for task in tasks {
            let identity = identity_of(self.state, task);
            identities.extend(
                self.addresses(task)
                    .into_iter()
                    .map(|at| (at, identity.clone())),
            );
        }
        for (frontend, pool) in &self.out.frontends {
            if let Frontend::Vip { vni, address } = *frontend
                && let Some(service) = self.state.service_by_name(&pool.service)
            {
                let identity = of_service(&pool.service, &service.spec.labels);
                // An address that leads to one service while another still sends from it has none.
                let held = identities.insert((vni, address), identity.clone());
                if held.is_some_and(|held| held != identity) {
                    identities.remove(&(vni, address));
                }
            }
        }
        self.out.identities = identities;
    }
}

/// The policy of a service's tasks. In a closed rehearsal, it allows nothing outside. The HTTP
/// proxy has no data, and must reach its node.
fn of_tasks(
    state: &State,
    labels: &Labels,
    own: Option<Policy>,
    container: &ContainerSpec,
) -> Option<Policy> {
    if !state.is_confined() || container.options().http_proxy {
        return Some(compile(state, labels, own?, &container.dns.nameservers));
    }
    let mut policy = own.filter(|own| !own.is_audit).unwrap_or_default();
    let any = Rule {
        peer: Peer::Any,
        ports: Vec::new(),
    };
    let to = policy.to.get_or_insert(vec![any]);
    to.retain(|rule| !rule.peer.is_outside());
    Some(compile(state, labels, policy, &[]))
}

fn identity_of(state: &State, task: &Task) -> Identity {
    let TaskOwner::Service {
        id, name, labels, ..
    } = &task.owner
    else {
        return Identity::Container;
    };
    of_service(name, state.service(id).map_or(labels, |it| &it.spec.labels))
}

/// The identity of the service with this name and these labels.
pub fn of_service(name: &str, labels: &Labels) -> Identity {
    Identity::Service {
        name: name_in_rules(name, labels).to_owned(),
        stack: stack_of(labels).map(str::to_owned),
    }
}

/// Resolves the names of services, and allows the service's own DNS servers: the engine queries
/// these from inside the container.
fn compile(state: &State, labels: &Labels, mut policy: Policy, servers: &[IpAddr]) -> Policy {
    for rule in policy.from.iter_mut().chain(&mut policy.to).flatten() {
        if let Peer::Service(name) = &mut rule.peer {
            *name = resolve(state, stack_of(labels), name);
        }
    }
    let dns = [Protocol::Udp, Protocol::Tcp].map(|it| Ports::Range(it, DNS_PORT, DNS_PORT));
    if let Some(to) = &mut policy.to {
        for server in servers.iter().map(IpAddr::to_canonical) {
            // A range never matches a task.
            let mut services = state.services();
            let holder = services.find(|service| fixed_addresses(service).any(|own| own == server));
            let holder = holder.map(|service| {
                Peer::Service(name_in_rules(&service.spec.name, &service.spec.labels).to_owned())
            });
            let peers = [Peer::Range(server.into())].into_iter().chain(holder);
            to.extend(peers.map(|peer| Rule {
                peer,
                ports: dns.to_vec(),
            }));
        }
    }
    policy
}

fn fixed_addresses(service: &Service) -> impl Iterator<Item = IpAddr> {
    let fixed = service.endpoint.vips.iter().filter(|vip| vip.is_fixed);
    fixed.map(|vip| vip.address.addr())
}

/// Sets or removes the policy of a network.
pub(super) fn set_network(out: &mut DesiredNetwork, state: &State, network: &Network) {
    let (owner, labels) = (Owner::Network(network.vni), &network.spec.labels);
    match Policy::of_network(labels).map(|policy| compile(state, labels, policy, &[])) {
        Some(policy) if out.policies.get(&owner) == Some(&policy) => {}
        Some(policy) => drop(out.policies.insert(owner, policy)),
        None => drop(out.policies.remove(&owner)),
    }
}

/// The policies in which a name, or the address of a DNS server, may mean another service since
/// `before`.
pub(super) fn with_other_names(
    desired: &DesiredNetwork,
    before: &State,
    state: &State,
) -> BTreeSet<Owner> {
    let changed = state.changed_services(before).filter(|change| {
        !change.is_alike(|a, b| stack_of(&a.spec.labels) == stack_of(&b.spec.labels))
    });
    let names = Vec::from_iter(changed.filter_map(|it| Some(&it.any()?.spec.name)));
    let mut addresses = Vec::new();
    for change in state.changed_services(before) {
        if !change.is_alike(|old, new| fixed_addresses(old).eq(fixed_addresses(new))) {
            let versions = change.old.into_iter().chain(change.new);
            addresses.extend(versions.flat_map(|service| fixed_addresses(service)));
        }
    }
    if names.is_empty() && addresses.is_empty() {
        return BTreeSet::new();
    }
    let is_related = |rule: &Rule| {
        let fits = |peer: &str, name: &str| peer.ends_with(name) || name.ends_with(peer);
        let has_address = |range: &IpNet| addresses.iter().any(|address| range.contains(address));
        matches!(&rule.peer, Peer::Service(peer) if names.iter().any(|name| fits(peer, name)))
            || matches!(&rule.peer, Peer::Range(range) if has_address(range))
    };
    let policies = desired.policies.iter();
    let related = policies.filter(|(_, policy)| policy.rules().any(is_related));
    related.map(|(owner, _)| owner.clone()).collect()
}
