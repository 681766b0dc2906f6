//! Fixed addresses. See docs/design/fixed-addresses.md.
//!
//! The service holds such an address as its virtual IP, and shares it with its task and that task's
//! prepared replacement. The orchestrator starts a replacement after its predecessor has ended. Any
//! other task waits here, without an address.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::addresses::{AddressBook, with_prefix};
use crate::base::ids::NetworkId;
use crate::base::refusal::ControlError;
use crate::objects::net::Family;
use crate::objects::node::NodeState;
use crate::objects::service::VirtualIp;
use crate::objects::task::TaskOwner;
use crate::objects::{Network, Service, ServiceSpec, Task};
use crate::store::{Object, State, Tx};
use crate::tasks::task_state::DesiredState;

/// Fails unless the networks of a spec have its fixed addresses for containers.
pub(crate) fn check_ranges(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    for (id, address) in spec.task.fixed_addresses() {
        let network = state
            .network(id)
            .ok_or_else(|| ControlError::not_found("network", id))?;
        let name = &network.spec.name;
        let fault = if with_prefix(network, address).is_err() {
            let ranges = network
                .subnets
                .iter()
                .map(|subnet| subnet.range.to_string());
            let ranges = Vec::from_iter(ranges).join(" or ");
            format!("does not belong to network {name}: choose a host address in {ranges}")
        } else if network
            .subnets
            .iter()
            .any(|subnet| subnet.gateway == address)
        {
            format!("is the gateway of network {name}: choose another one")
        } else if network
            .spec
            .auxiliary_addresses()
            .any(|other| other == address)
        {
            format!("is an auxiliary address of network {name}: choose another one")
        } else {
            continue;
        };
        return Err(ControlError::invalid(format!("address {address} {fault}")));
    }
    Ok(())
}

/// Fails if a service has begun to ask for an address since `before`, and another holder will keep
/// that. It sees the result of a whole command, so the services of a project can trade addresses.
pub(crate) fn check_conflicts(before: &State, state: &State) -> Result<(), ControlError> {
    for change in state.changed_services(before) {
        let Some(service) = change.new else { continue };
        for (id, address) in service.spec.task.fixed_addresses() {
            let is_known = change
                .old
                .is_some_and(|old| old.spec.task.fixes(id, address));
            if !is_known
                && let Some(network) = state.network(id)
                && let Some(conflict) = lasting_conflict(state, service, id, address)
            {
                return Err(ControlError::FailedPrecondition(format!(
                    "service {} cannot have the address {address} in network {}: {conflict}",
                    service.spec.name, network.spec.name
                )));
            }
        }
    }
    Ok(())
}

fn lasting_conflict(
    state: &State,
    service: &Service,
    network: &NetworkId,
    address: IpAddr,
) -> Option<String> {
    const ADVICE: &str = "Choose another address, or remove and deploy both again";
    for other in state
        .services_in(Some(network))
        .filter(|other| other.id != service.id)
    {
        let name = &other.spec.name;
        let fixed = other.spec.task.fixed_address(network, Family::of(address));
        if fixed == Some(address) {
            return Some(format!(
                "service {name} has it. Choose another address, or remove that service"
            ));
        }
        if fixed.is_none() && vip(other, network, address).is_some_and(|vip| !vip.is_fixed) {
            return Some(format!("it is the virtual IP of service {name}. {ADVICE}"));
        }
    }
    // An update replaces the tasks with an older spec.
    let stays = |task: &Task| match task.service().and_then(|id| state.service(id)) {
        Some(owner) => owner.id != service.id && task.spec.is_equivalent(&owner.spec.task),
        None => true,
    };
    let task = holders(state, network, address).find(|task| task.is_wanted() && stays(task))?;
    Some(format!("{} has it. {ADVICE}", describe(state, task)))
}

/// Makes the fixed addresses of a service its virtual IPs, as far as no other service has them.
pub(super) fn reserve(
    tx: &mut Tx<'_>,
    service: &mut Arc<Service>,
    book: &mut AddressBook,
) -> Result<(), String> {
    let fixed = service.spec.task.fixed_addresses();
    let missing = fixed.filter(|(id, address)| vip(service, id, *address).is_none());
    let missing = Vec::from_iter(missing.map(|(id, address)| (id.clone(), address)));
    let mut outcome = Ok(());
    for (network, address) in missing {
        match available(tx, service, &network, address) {
            Ok(address) => {
                book.mark(&network, address.addr());
                Arc::make_mut(service).endpoint.vips.push(VirtualIp {
                    network,
                    address,
                    is_fixed: true,
                });
                tx.put(Object::Service(Arc::clone(service)));
            }
            Err(reason) => outcome = outcome.and(Err(reason)),
        }
    }
    outcome
}

fn available(
    state: &State,
    service: &Service,
    id: &NetworkId,
    address: IpAddr,
) -> Result<IpNet, String> {
    let network = state
        .network(id)
        .ok_or_else(|| format!("network {id} not found"))?;
    let is_foreign = |task: &Task| task.service() != Some(&service.id);
    let task =
        holders(state, id, address).find(|task| is_foreign(task) && !is_abandoned(state, task));
    // The service of that task may get the virtual IP later in this pass.
    let has_it = |other: &Service| {
        vip(other, id, address).is_some()
            || (other.spec.task.fixes(id, address)
                && task.is_some_and(|task| task.service() == Some(&other.id)))
    };
    let holder = match (
        state.services_in(Some(id)).find(|other| has_it(other)),
        task,
    ) {
        (Some(other), _) => format!("service {}", other.spec.name),
        (None, Some(task)) => describe(state, task),
        (None, None) => return with_prefix(network, address).map_err(|error| error.to_string()),
    };
    Err(waiting(network, address, &holder))
}

/// The fixed addresses that a new task gets in a network, or why it must wait for one. A task with
/// an earlier spec gets only those that its service still has.
pub(super) fn of_task(
    state: &State,
    service: &Service,
    task: &Task,
    network: &Network,
) -> Result<Vec<IpNet>, String> {
    let replaces = |old: &Task| {
        task.desired == DesiredState::Ready
            && old.service() == task.service()
            && old.slot() == task.slot()
    };
    let mut given = Vec::new();
    for vip in &service.endpoint.vips {
        let address = vip.address.addr();
        if !vip.is_fixed || vip.network != network.id || !task.spec.fixes(&network.id, address) {
            continue;
        }
        let mut others = holders(state, &network.id, address);
        if let Some(other) = others.find(|other| !replaces(other) && !is_abandoned(state, other)) {
            return Err(waiting(network, address, &describe(state, other)));
        }
        given.push(vip.address);
    }
    Ok(given)
}

fn vip<'a>(service: &'a Service, network: &NetworkId, address: IpAddr) -> Option<&'a VirtualIp> {
    let mut vips = service.endpoint.vips.iter();
    vips.find(|vip| vip.network == *network && vip.address.addr() == address)
}

/// The tasks and other containers that have an address.
fn holders<'a>(
    state: &'a State,
    network: &'a NetworkId,
    address: IpAddr,
) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_in(network).map(|task| &**task);
    tasks.filter(move |task| {
        let attachments = task.attachments.iter().filter(|it| it.network == *network);
        let mut addresses = attachments.flat_map(|attachment| &attachment.addresses);
        task.holds_addresses() && addresses.any(|own| own.addr() == address)
    })
}

/// Whether a task must stop, and its node may never report that it has.
fn is_abandoned(state: &State, task: &Task) -> bool {
    let is_lost = |id| {
        state
            .node(id)
            .is_none_or(|node| node.status.state == NodeState::Down)
    };
    !task.is_wanted() && task.node.as_ref().is_some_and(is_lost)
}

fn describe(state: &State, task: &Task) -> String {
    let what = match &task.owner {
        TaskOwner::Service { name, slot, .. } if task.is_wanted() => format!("task {name}.{slot}"),
        TaskOwner::Service { name, slot, .. } => format!("the stopping task {name}.{slot}"),
        TaskOwner::Attachment { .. } => "a container".to_owned(),
    };
    // A task without a node gets one later in the same pass, which must not change the reason.
    let has_node = task.service().is_none() || !task.is_wanted();
    match task.node.as_ref().and_then(|id| state.node(id)) {
        Some(node) if has_node => format!("{what} on node {}", node.name()),
        Some(_) | None => what,
    }
}

fn waiting(network: &Network, address: IpAddr, holder: &str) -> String {
    format!(
        "waiting for the address {address} in network {}: {holder} has it",
        network.spec.name
    )
}
