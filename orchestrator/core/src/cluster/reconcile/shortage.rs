//! Which services wait for something that other services have, and which changes can help them.
//!
//! A task that waits for anything else, such as a node that meets its constraints, needs no entry:
//! it is looked at again when nodes change, or its own service.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use crate::base::ids::{NetworkId, NodeId, ServiceId};
use crate::base::marks::Marks;
use crate::base::scope::Scope;
use crate::networking::allocate;
use crate::objects::net::Protocol;
use crate::objects::operation::OperationKind;
use crate::objects::service::PortConfig;
use crate::objects::task::NetworkAttachment;
use crate::objects::{Service, Task};
use crate::store::State;
use crate::tasks::schedule::Wait;
use crate::tasks::task_state::TaskState;
use crate::volumes::volume_lifecycle::Need;

/// Something that services compete for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Shortage {
    /// The addresses of a network.
    Addresses(NetworkId),
    /// An address that another task has: a fixed one, or that of an ended task, which is not
    /// retired meanwhile.
    Address(NetworkId, IpAddr),
    /// The published ports that the cluster chooses.
    PublishedPorts,
    /// Processors, memory and generic resources of nodes.
    Resources,
    /// The nodes on which a port is free.
    HostPort(Protocol, u16),
    /// A place on the node that has a task's data.
    Node(NodeId),
    /// What the move or the backup of a volume needs.
    Volume(Need),
}

/// The units that may be waiting because of each shortage.
pub(super) type Shortages = Marks<Shortage>;

/// The shortages of a scope after a pass. `refused` services did not get all addresses and ports.
pub(super) fn of(
    state: &State,
    scope: &Scope,
    refused: &BTreeSet<ServiceId>,
    waits: &[Wait],
) -> Shortages {
    let mut shortages = Shortages::default();
    let mut without_addresses: BTreeSet<&ServiceId> = refused.iter().collect();
    let mut without_node = BTreeSet::new();
    for task in scope.tasks(state).filter(|task| task.is_wanted()) {
        let Some(service) = task.service() else {
            continue;
        };
        if task.status.state == TaskState::New {
            without_addresses.insert(service);
        } else if task.status.state == TaskState::Pending {
            without_node.insert(service);
            if reserves(task) {
                shortages.add(service, Shortage::Resources);
            }
        }
    }
    for service in scope.services(state) {
        for (network, address) in allocate::held_by_others(state, service) {
            shortages.add(&service.id, Shortage::Address(network, address));
        }
    }
    for wait in waits {
        shortages.add(&wait.service, Shortage::Node(wait.node.clone()));
    }
    for service in refused {
        shortages.add(service, Shortage::PublishedPorts);
    }
    for service in without_addresses.iter().filter_map(|id| state.service(id)) {
        for (network, _) in state.networks_of(&service.spec) {
            shortages.add(&service.id, Shortage::Addresses(network.clone()));
        }
        for (network, address) in service.spec.task.fixed_addresses() {
            shortages.add(&service.id, Shortage::Address(network.clone(), address));
        }
    }
    for service in without_node.iter().filter_map(|id| state.service(id)) {
        host_ports(service).for_each(|port| shortages.add(&service.id, port));
    }
    shortages
}

/// The shortages that the changes since `before` may have eased or made worse. Both matter: a task
/// that goes on waiting may have to give another reason.
pub(super) fn changed(before: &State, state: &State) -> BTreeSet<Shortage> {
    let mut changed = BTreeSet::from_iter(changed_needs(before, state).map(Shortage::Volume));
    for change in state.changed_services(before) {
        let (old, new) = (change.old, change.new);
        let versions = || old.into_iter().chain(new);
        if !change.is_alike(|a, b| a.endpoint.vips == b.endpoint.vips) {
            let vips = versions().flat_map(|service| &service.endpoint.vips);
            changed.extend(vips.map(|vip| Shortage::Addresses(vip.network.clone())));
        }
        // The reason for a full network says whether sleeping stacks have a part in that.
        if versions().any(|service| service.spec.sleep_group().is_some())
            && !change.is_alike(|a, b| a.spec == b.spec)
        {
            let networks = versions().flat_map(|service| service.spec.networks());
            changed.extend(networks.map(|network| Shortage::Addresses(network.target.clone())));
        }
        if ports(old) != ports(new) {
            changed.insert(Shortage::PublishedPorts);
            changed.extend(versions().flat_map(|service| host_ports(service)));
        }
    }
    for change in state.changed_tasks(before) {
        let (old, new) = (change.old, change.new);
        changed.extend(
            change
                .any()
                .and_then(|task| task.node.clone())
                .map(Shortage::Node),
        );
        if addresses(old) != addresses(new) {
            let attachments = addresses(old).iter().chain(addresses(new));
            changed.extend(attachments.map(|a| Shortage::Addresses(a.network.clone())));
        }
        for attachment in addresses(old) {
            let held = attachment.addresses.iter();
            changed.extend(held.map(|ip| Shortage::Address(attachment.network.clone(), ip.addr())));
        }
        if let Some(task) = change.any().filter(|_| place(old) != place(new)) {
            changed.extend(reserves(task).then_some(Shortage::Resources));
            let service = task.service().and_then(|id| state.service(id));
            changed.extend(service.into_iter().flat_map(|service| host_ports(service)));
        }
    }
    changed
}

/// The same for what volumes wait for.
fn changed_needs(before: &State, state: &State) -> impl Iterator<Item = Need> {
    let operations = || state.changed_operations(before);
    let has_other_moves = operations()
        .filter_map(|change| change.old.xor(change.new))
        .any(|operation| operation.kind() == OperationKind::Move);
    let has_other_room = state
        .changed_tasks(before)
        .any(|change| place(change.old) != place(change.new))
        || state
            .changed_services(before)
            .any(|change| ports(change.old) != ports(change.new));
    let has_other_repositories = operations().any(|change| change.new.is_none())
        || state.changed_files(before).next().is_some();
    let target = (has_other_moves || has_other_room).then_some(Need::Target);
    let has_other_sources = state.changed_volumes(before).next().is_some()
        || state.changed_services(before).next().is_some();
    target
        .into_iter()
        .chain(has_other_sources.then_some(Need::CloneSource))
        .chain(has_other_repositories.then_some(Need::Repository))
}

/// Whether a task takes resources of its node.
fn reserves(task: &Task) -> bool {
    let resources = &task.spec.resources;
    let reserved = &resources.reservations;
    reserved.nano_cpus > 0 || reserved.memory_bytes > 0 || !resources.generic.is_empty()
}

fn host_ports(service: &Service) -> impl Iterator<Item = Shortage> + use<> {
    let ports = service.host_ports().into_iter();
    ports.map(|(protocol, port)| Shortage::HostPort(protocol, port))
}

/// The ports that a service wants, and those that it has.
fn ports(service: Option<&Arc<Service>>) -> [&[PortConfig]; 2] {
    service.map_or([&[], &[]], |service| {
        [&service.spec.endpoint.ports, &service.endpoint.ports]
    })
}

/// The addresses that a task keeps from others.
fn addresses(task: Option<&Arc<Task>>) -> &[NetworkAttachment] {
    let holding = task.filter(|task| task.takes_addresses());
    holding.map_or(&[], |task| &task.attachments)
}

/// Whether a task that occupies a node is wanted there; `None` if it occupies none.
fn place(task: Option<&Arc<Task>>) -> Option<bool> {
    task.filter(|task| task.occupies_node())
        .map(|task| task.is_wanted())
}
