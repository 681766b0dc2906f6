//! Keeps the common part of all data planes up to date, change by change.
//!
//! Each entry of it depends on a few services and containers only. When some of these change, only
//! the entries are computed again that they have or had, from all services and containers that
//! share them. The result is the same as that of [`common`], which computes everything.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::iter;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::{PLACED, View, common, endpoints, hosts, names, policies, projects, sleep};
use crate::base::difference::{Differ as _, Listed as _};
use crate::base::ids::ServiceId;
use crate::base::scope::Unit;
use crate::networking::network::policy::{Owner, name_in_rules};
use crate::networking::network::{DesiredNetwork, Frontend, NetworkDifference, Vni, reverse_name};
use crate::objects::task::TaskOwner;
use crate::objects::{Labels, Network, Service, Task};
use crate::store::{Changed, State};
use crate::tasks::task_state::TaskState;

/// Identifies entries that depend on the same objects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Key {
    /// Everything about an address.
    Address(Vni, IpAddr),
    /// The addresses of a name, in lower case.
    Name(Vni, String),
    /// A published or routed port.
    Port(Frontend),
    /// The policy of the service with this name.
    Policy(String),
}

impl Key {
    fn policy(name: &str, labels: &Labels) -> Self {
        Self::Policy(name_in_rules(name, labels).to_owned())
    }

    /// Takes less memory than the key. If two keys have the same one, more than necessary is
    /// computed.
    fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

/// The common part of all data planes. Copies are cheap.
#[derive(Debug, Clone, Default)]
pub struct CommonNetwork {
    desired: Arc<DesiredNetwork>,
    /// The units on which each entry depends, by the fingerprint of its key.
    sources: OrdSet<(u64, Unit)>,
}

impl CommonNetwork {
    /// What every data plane must hold.
    pub fn desired(&self) -> &Arc<DesiredNetwork> {
        &self.desired
    }

    /// Continues from the state `before` to `state`. Returns the difference, if there is one.
    pub fn follow(&mut self, before: &State, state: &State) -> Option<NetworkDifference> {
        let is_new = before.cluster().is_none()
            || before.proxy_gateway() != state.proxy_gateway()
            || before.is_confined() != state.is_confined()
            || before.has_short_timers() != state.has_short_timers();
        let next = if is_new || has_other_networks(before, state) {
            let services = state.services().map(|s| Unit::Service(s.id.clone()));
            let units: BTreeSet<Unit> =
                services.chain(state.tasks().map(|t| Unit::of(t))).collect();
            self.sources = OrdSet::new();
            for unit in units {
                self.add_source(&unit, &keys(state, &unit));
            }
            common(state)
        } else {
            match self.changed(before, state)? {
                // All addresses get or lose their identities.
                next if next.uses_policy() != self.desired.uses_policy() => common(state),
                next => next,
            }
        };
        let difference = DesiredNetwork::difference(&self.desired, &next);
        self.desired = Arc::new(next);
        difference
    }

    /// The next value; `None` if nothing that matters has changed.
    fn changed(&mut self, before: &State, state: &State) -> Option<DesiredNetwork> {
        let mut units = BTreeSet::new();
        let has_other_nodes = add_nodes(&mut units, before, state)
            || state.changed_floating_ips(before).next().is_some();
        for change in state.changed_tasks(before) {
            if !change.is_alike(task_looks_alike) {
                units.extend(change.any().map(|task| Unit::of(task)));
            }
        }
        let services = state.changed_services(before);
        for change in services.filter(|change| !change.is_alike(service_looks_alike)) {
            units.extend(change.any().map(|s| Unit::Service(s.id.clone())));
        }
        add_copies(&mut units, before, state);
        let networks: Vec<_> = state.changed_networks(before).collect();
        let has_other_zones = hosts::has_other_zones(before, state);
        let has_other_bans = state.changed_bans(before).next().is_some();
        let has_others = has_other_nodes || has_other_zones || has_other_bans;
        let groups = sleep::changed(&mut units, [before, state]);
        let projects = projects::changed(&units, [before, state]);
        let has_other_stacks = !groups.is_empty() || !projects.is_empty();
        if units.is_empty() && networks.is_empty() && !has_other_stacks && !has_others {
            return None;
        }
        let mut next = DesiredNetwork::clone(&self.desired);
        follow_bans(&mut next, before, state);
        for group in groups {
            sleep::set(&mut next, state, group);
        }
        for project in projects {
            projects::set(&mut next, state, project);
        }
        if has_other_nodes {
            hosts::set(&mut next, state);
        }
        if has_other_zones {
            hosts::set_zones(&mut next, state);
        }
        if !networks.is_empty() {
            replace_networks(&mut next, state, &networks);
            next.note_encryption();
        }
        let mut stale = follow_names(&mut next, before, state);
        for unit in &units {
            let (old, new) = (keys(before, unit), keys(state, unit));
            for key in old.difference(&new) {
                self.sources.remove(&(key.fingerprint(), unit.clone()));
            }
            self.add_source(unit, &new);
            stale.extend(old.into_iter().chain(new));
        }
        for key in &stale {
            units.extend(self.sources_of(key));
        }
        let part = part(state, &units, self.desired.uses_policy());
        stale.iter().for_each(|key| take(&mut next, &part, key));
        Some(next)
    }

    fn add_source(&mut self, unit: &Unit, keys: &BTreeSet<Key>) {
        for key in keys {
            let source = (key.fingerprint(), unit.clone());
            if !self.sources.contains(&source) {
                self.sources.insert(source);
            }
        }
    }

    fn sources_of(&self, key: &Key) -> impl Iterator<Item = Unit> {
        let key = key.fingerprint();
        let from = self
            .sources
            .range((key, Unit::Service(ServiceId::LOWEST))..);
        let own = from.take_while(move |(known, _)| *known == key);
        own.map(|(_, unit)| unit.clone())
    }
}

fn follow_bans(next: &mut DesiredNetwork, before: &State, state: &State) {
    for change in state.changed_bans(before) {
        match (change.old, change.new) {
            (_, Some(ban)) => next.bans.insert(ban.range, ban.until),
            (old, None) => old.and_then(|ban| next.bans.remove(&ban.range)),
        };
    }
}

/// Follows the services that names in rules mean. Returns the keys of the services' policies that
/// must be computed again.
fn follow_names(next: &mut DesiredNetwork, before: &State, state: &State) -> BTreeSet<Key> {
    let mut stale = BTreeSet::new();
    for owner in policies::with_other_names(next, before, state) {
        match owner {
            Owner::Service(name) => drop(stale.insert(Key::Policy(name))),
            Owner::Network(vni) => {
                if let Some(network) = next.networks.get(&vni).and_then(|it| state.network(&it.id))
                {
                    policies::set_network(next, state, network);
                }
            }
        }
    }
    stale
}

/// Adds the units that have tasks on nodes that look different now. Returns whether there are such
/// nodes, or nodes with other keys or addresses.
fn add_nodes(units: &mut BTreeSet<Unit>, before: &State, state: &State) -> bool {
    let mut is_any = false;
    for change in state.changed_nodes(before) {
        is_any |= !change.is_alike(hosts::has_same_keys);
        is_any |= !change.is_alike(hosts::has_same_addresses);
        if change.is_alike(hosts::is_alike_for_tasks) {
            continue;
        }
        is_any = true;
        if let Some(node) = change.any() {
            let tasks = state.tasks_on(&node.id).chain(before.tasks_on(&node.id));
            units.extend(tasks.map(|task| Unit::of(task)));
        }
    }
    is_any
}

/// Adds the services of the stacks that have got, lost or changed the source of their data.
fn add_copies(units: &mut BTreeSet<Unit>, before: &State, state: &State) {
    for change in state.changed_stacks(before) {
        let [old, new] = [change.old, change.new]
            .map(|stack| Some(&stack?.record.branch.as_ref()?.source.stack));
        if let Some(stack) = change.any().filter(|_| old != new) {
            let services = state.stack_services(&stack.name);
            units.extend(services.map(|service| Unit::Service(service.id.clone())));
        }
    }
}

/// Whether a network was replaced or removed that services or containers may be on.
fn has_other_networks(before: &State, state: &State) -> bool {
    let mut changes = state.changed_networks(before);
    changes.any(|change| match (change.old, change.new) {
        (None, Some(new)) => new.spec.ingress,
        (Some(old), None) => old.spec.ingress || is_used(before, old),
        _ => !change.is_alike(|a, b| a.same_for_nodes(b)),
    })
}

/// Whether anything but its gateways had an address in a network.
fn is_used(state: &State, network: &Network) -> bool {
    let first = (network.id.clone(), IpAddr::from([0; 4]));
    let taken = state.taken_addresses().range(first..);
    let own = taken.take_while(|((id, _), _)| *id == network.id);
    own.count() > network.subnets.len() || state.retiring_in(&network.id).next().is_some()
}

/// Follows networks that nothing uses yet, or nothing any more. Removals come first, because a new
/// network may have the tunnel identifier of a removed one.
fn replace_networks(next: &mut DesiredNetwork, state: &State, changes: &[Changed<'_, Network>]) {
    let removed = changes.iter().filter(|change| change.new.is_none());
    for old in removed.filter_map(|change| change.old) {
        next.networks.remove(&old.vni);
        next.policies.remove(&Owner::Network(old.vni));
        for subnet in &old.subnets {
            let gateway = (old.vni, reverse_name(subnet.gateway));
            next.reverse_names.remove(&gateway);
        }
    }
    let created = changes.iter().filter(|change| change.old.is_none());
    for new in created.filter_map(|change| change.new) {
        super::add_network(next, new);
        policies::set_network(next, state, new);
        for subnet in &new.subnets {
            let gateway = (new.vni, reverse_name(subnet.gateway));
            next.reverse_names.insert(gateway, String::new());
        }
    }
}

/// The keys of the entries that a unit has, or that other units have in another way because of it.
fn keys(state: &State, unit: &Unit) -> BTreeSet<Key> {
    let view = View::without_objects(state);
    let mut keys = BTreeSet::new();
    let (services, tasks) = objects(state, iter::once(unit));
    for service in services {
        keys.insert(Key::policy(&service.spec.name, &service.spec.labels));
        let vips = service.endpoint.vips.iter();
        let vips = vips.map(|vip| (&vip.network, vip.address.addr()));
        let retired = service.endpoint.retired.iter();
        let addresses = vips.chain(retired.map(|r| (&r.network, r.address)));
        keys.extend(
            addresses.filter_map(|(id, address)| Some(Key::Address(view.vni(id)?, address))),
        );
        let names = view.names_of_service(&service.spec).into_iter();
        keys.extend(names.map(|(vni, name)| Key::Name(vni, name)));
        let options = &service.spec.options().endpoint;
        let ports = view.published(service, options, super::PublishMode::Ingress);
        keys.extend(ports.into_iter().map(|port| Key::Port(port.frontend)));
        let routes = view.routes(service).into_iter();
        keys.extend(routes.map(|(frontend, _)| Key::Port(frontend)));
    }
    for task in tasks {
        if let TaskOwner::Service { name, labels, .. } = &task.owner {
            keys.insert(Key::policy(name, labels));
        }
        let addresses = view.addresses(task).into_iter();
        keys.extend(addresses.map(|(vni, address)| Key::Address(vni, address)));
        for (vni, names, _) in view.own_names(task) {
            for name in names {
                let name = name.to_lowercase();
                // A service has both names only if no container of a Swarm has the first.
                if task.is_of_swarm() {
                    keys.insert(Key::Name(vni, format!("tasks.{name}")));
                }
                keys.insert(Key::Name(vni, name));
            }
        }
        let removed = task.removed_service.iter();
        let ports = removed.flat_map(|removed| &removed.ingress_ports);
        keys.extend(ports.map(|port| Key::Port(*port)));
    }
    keys
}

/// The services and tasks of units, in id order.
fn objects<'a>(
    state: &'a State,
    units: impl Iterator<Item = &'a Unit>,
) -> (Vec<&'a Arc<Service>>, Vec<&'a Arc<Task>>) {
    let (mut services, mut tasks) = (Vec::new(), Vec::new());
    for unit in units {
        services.extend(unit.service().and_then(|id| state.service(id)));
        tasks.extend(unit.tasks(state));
    }
    tasks.sort_by(|a, b| a.id.cmp(&b.id));
    (services, tasks)
}

/// The entries of these units.
fn part(state: &State, units: &BTreeSet<Unit>, has_identities: bool) -> DesiredNetwork {
    let (services, tasks) = objects(state, units.iter());
    let mut view = View {
        services,
        tasks,
        ..View::without_objects(state)
    };
    view.add_objects();
    if has_identities {
        view.add_identities();
    }
    view.out
}

/// Copies the entries of a key.
fn take(next: &mut DesiredNetwork, part: &DesiredNetwork, key: &Key) {
    match key {
        Key::Address(vni, address) => {
            let (at, vip) = (
                (*vni, *address),
                Frontend::Vip {
                    vni: *vni,
                    address: *address,
                },
            );
            copy(&mut next.endpoints, &part.endpoints, &at);
            copy(&mut next.identities, &part.identities, &at);
            copy(&mut next.task_projects, &part.task_projects, &at);
            copy(&mut next.frontends, &part.frontends, &vip);
            let reverse = (*vni, reverse_name(*address));
            copy(&mut next.reverse_names, &part.reverse_names, &reverse);
            for (to, from) in [
                (&mut next.draining, &part.draining),
                (&mut next.awaited, &part.awaited),
                (&mut next.standbys, &part.standbys),
                (&mut next.linux_timers, &part.linux_timers),
            ] {
                match from.contains(&at) {
                    true => to.insert(at),
                    false => to.remove(&at),
                };
            }
        }
        Key::Name(vni, name) => {
            let name = (*vni, name.clone());
            copy(&mut next.names, &part.names, &name);
            copy(&mut next.swarm_names, &part.swarm_names, &name);
        }
        Key::Port(frontend) => copy(&mut next.frontends, &part.frontends, frontend),
        Key::Policy(name) => copy(
            &mut next.policies,
            &part.policies,
            &Owner::Service(name.clone()),
        ),
    }
}

fn copy<K: Ord + Clone, V: PartialEq + Clone>(to: &mut OrdMap<K, V>, from: &OrdMap<K, V>, key: &K) {
    match from.get(key) {
        Some(value) if to.get(key) != Some(value) => drop(to.insert(key.clone(), value.clone())),
        Some(_) => {}
        None if to.contains_key(key) => drop(to.remove(key)),
        None => {}
    }
}

fn service_looks_alike(a: &Service, b: &Service) -> bool {
    a.spec == b.spec && a.endpoint == b.endpoint
}

/// Whether the common part is the same with either of two states of a task.
fn task_looks_alike(a: &Task, b: &Task) -> bool {
    let looks = |task: &Task| {
        let state = task.status.state;
        // A task that starts has names already, in some cases before it has a container.
        let is_starting = state == TaskState::Starting;
        (PLACED.contains(&state), is_starting, task.holds_addresses())
    };
    let serves = |task: &Task| {
        (
            task.is_serving(),
            task.is_fallback(),
            task.is_leaving(),
            task.is_wanted(),
            task.status.claims_primary(),
            task.later_primaries,
        )
    };
    looks(a) == looks(b)
        && serves(a) == serves(b)
        && names::container_of(a) == names::container_of(b)
        && a.node == b.node
        && endpoints::claim(a) == endpoints::claim(b)
        && (a.is_given_up, a.is_unhealthy()) == (b.is_given_up, b.is_unhealthy())
        && a.is_canary == b.is_canary
        && a.owner == b.owner
        && a.attachments == b.attachments
        && a.removed_service == b.removed_service
}
