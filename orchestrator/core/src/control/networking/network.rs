//! Networks: each is created with all that it needs, or refused.

use std::sync::Arc;
use std::time::Duration;

use crate::base::ids::{NetworkId, NodeId};
use crate::control::ControlError;
use crate::networking::allocate;
use crate::networking::network::is_on_down_node;
use crate::objects::encryption::EncryptedOption;
use crate::objects::net::overlap;
use crate::objects::task::TaskOwner;
use crate::objects::{Network, NetworkSpec, Node, Service, Task};
use crate::store::{ObjectKey, State, Tx};
use crate::validate;

/// Creates a network with its tunnel identifier and its address ranges.
pub fn create_network(tx: &mut Tx<'_>, mut spec: NetworkSpec) -> Result<NetworkId, ControlError> {
    validate::network_spec(&spec)?;
    if tx.network_by_name(&spec.name).is_some() {
        return Err(ControlError::AlreadyExists {
            kind: "network".into(),
            name: spec.name,
        });
    }
    if spec.ingress
        && let Some(other) = tx.ingress()
    {
        return Err(ControlError::FailedPrecondition(format!(
            "ingress network ({}) is already present",
            other.id
        )));
    }
    if spec.encrypted.is_none() && encrypts_by_default(tx) {
        spec.encrypted = Some(EncryptedOption::default());
    }
    allocate::choose_ranges(tx, &mut spec)?;
    let subnets = allocate::subnets(tx, &spec)?;
    let random = tx.random();
    let vni = allocate::free_vni(tx, random)?;
    let id = NetworkId::from_random(tx.random());
    tx.put(Network::new(id.clone(), spec, vni, subnets));
    Ok(id)
}

/// Whether new networks are encrypted unless their option says otherwise.
pub(crate) fn encrypts_by_default(state: &State) -> bool {
    let cluster = state.cluster();
    cluster.is_some_and(|cluster| cluster.spec.options().encrypt_networks)
}

/// Removes a network that nothing uses.
pub fn remove_network(tx: &mut Tx<'_>, id: &NetworkId) -> Result<(), ControlError> {
    let network = tx
        .network(id)
        .ok_or_else(|| ControlError::not_found("network", id))?;
    let name = network.spec.name.clone();
    let planned = tx
        .planned_specs()
        .find(|spec| spec.networks().iter().any(|used| used.target == *id));
    if let Some(spec) = user(tx, network).map(|service| &service.spec).or(planned) {
        return Err(ControlError::FailedPrecondition(format!(
            "network {name} is in use by service {}",
            spec.name
        )));
    }
    check_unheld(tx, id, &name)?;
    tx.remove(ObjectKey::Network(id.clone()));
    Ok(())
}

/// Fails while the HTTP proxy or a task is on a network.
pub(crate) fn check_unheld(state: &State, id: &NetworkId, name: &str) -> Result<(), ControlError> {
    if state.proxy_network().is_some_and(|proxy| proxy.id == *id) {
        return Err(ControlError::FailedPrecondition(format!(
            "network {name} is in use by the HTTP proxy: see \"orchctl http disable\""
        )));
    }
    if let Some(task) = holders(state, id).next() {
        return Err(ControlError::FailedPrecondition(format!(
            "network {name} is in use by task {}",
            task.id
        )));
    }
    Ok(())
}

/// Warnings about one host, or about all: networks whose addresses the host also uses outside of
/// the cluster. New networks avoid these addresses, but a host may get others later.
pub fn network_warnings(state: &State, of: Option<&NodeId>) -> Vec<String> {
    let mut warnings = Vec::new();
    let is_asked = |node: &&Arc<Node>| of.is_none_or(|of| *of == node.id);
    for node in state.nodes().filter(is_asked) {
        let ranges = node.description.iter().flat_map(|host| host.ranges.iter());
        let ranges: Vec<_> = ranges.collect();
        for network in state.networks() {
            for subnet in &network.subnets {
                let used = ranges.iter().find(|used| overlap(**used, subnet.range));
                let Some(used) = used else { continue };
                let (node, name, range) = (node.name(), &network.spec.name, subnet.range);
                warnings.push(format!(
                    "network {name} uses {range}, which overlaps the external range {used} on \
                     node {node}: tasks cannot reach that range. Recreate the network with a \
                     different --subnet"
                ));
            }
        }
    }
    warnings
}

/// The longest stop grace period of an engine that counts for tasks without their own: managers do
/// not know the engines' setting (`default-stop-timeout`).
const LONGEST_DEFAULT_GRACE: Duration = Duration::from_secs(600);

/// For a network that only stopping tasks still use, and that can therefore be removed soon: the
/// longest stop grace period of these tasks. `None` for other networks.
pub fn is_being_left(state: &State, id: &NetworkId) -> Option<Duration> {
    let is_used = state.network(id).is_none_or(|n| user(state, n).is_some());
    let is_leaving = |task: &Task| {
        let mut service = task.service().into_iter();
        !task.is_wanted() || service.any(|id| state.service(id).is_none())
    };
    if is_used || !holders(state, id).all(is_leaving) {
        return None;
    }
    let grace = |task: &Task| {
        let own = task.grace_period();
        let hooks = task.spec.container.options().hooks.stop_time();
        own.unwrap_or(LONGEST_DEFAULT_GRACE).saturating_add(hooks)
    };
    holders(state, id).map(grace).max()
}

/// Whether containers that are no tasks are on a network that no service needs.
pub fn is_lent(state: &State, id: &NetworkId) -> bool {
    let is_used = state.network(id).is_none_or(|n| user(state, n).is_some());
    let is_loan = |task: &Task| matches!(task.owner, TaskOwner::Attachment { .. });
    !is_used && holders(state, id).any(is_loan)
}

/// A service that is on the network.
fn user<'a>(state: &'a State, network: &Network) -> Option<&'a Service> {
    // Services cannot name the ingress network. They are on it if they name no other.
    let named = (!network.spec.ingress).then_some(&network.id);
    state.services_in(named).next().map(AsRef::as_ref)
}

/// Tasks that have addresses in the network. Containers of a Docker Swarm do not count: only their
/// hosts can detach them, and do so when the network is gone. Nor do tasks that are to stop on a
/// host that is down: it may never come back.
pub(crate) fn holders<'a>(state: &'a State, id: &'a NetworkId) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_in(id).map(|task| &**task);
    let tasks = tasks.filter(|task| task.holds_addresses() && !task.is_of_swarm());
    tasks.filter(|task| task.is_wanted() || !is_on_down_node(task, state))
}
