//! Attachments: containers that a user attached to a cluster network on a host's own engine.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::ids::{NetworkId, NodeId, TaskId};
use crate::control::ControlError;
use crate::networking::allocate::AddressBook;
use crate::networking::network::Family;
use crate::objects::task::{NetworkAttachment, TaskOwner, TaskStatus};
use crate::objects::{Network, Task};
use crate::store::{ObjectKey, Tx};
use crate::tasks::task_state::TaskState;
use crate::validate;

/// A request for the address of an attachment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachRequest {
    /// The engine's endpoint id, which identifies the attachment.
    pub endpoint: String,
    /// The network.
    pub network: NetworkId,
    /// A fixed address, as with `docker run --ip`; `None` for any address.
    pub address: Option<IpAddr>,
    /// The family if `address` is `None`. A container with an address of each family sends two
    /// requests.
    #[serde(default)]
    pub family: Family,
}

impl Task {
    /// Whether it stands for a container of a Docker Swarm.
    pub(crate) fn is_of_swarm(&self) -> bool {
        matches!(&self.owner, TaskOwner::Attachment { of_swarm: true, .. })
    }
}

/// Lends a container an address. A repeated request for the same endpoint gets the same answer.
pub fn attach(
    tx: &mut Tx<'_>,
    node: &NodeId,
    request: AttachRequest,
) -> Result<Task, ControlError> {
    if let Some(task) = of_endpoint(tx, node, &request.endpoint) {
        return Ok(task);
    }
    if tx.node(node).is_none() {
        return Err(ControlError::not_found("node", node));
    }
    let found = tx
        .network(&request.network)
        .ok_or_else(|| ControlError::not_found("network", &request.network))?;
    let mut network = Network::clone(found);
    if !network.spec.attachable {
        return Err(ControlError::PermissionDenied(format!(
            "network {} not manually attachable",
            network.spec.name
        )));
    }
    let mut book = AddressBook::of(tx);
    let address = match request.address {
        Some(wanted) => book.take(&network, wanted)?,
        None => book
            .take_next(&mut network, request.family)
            .map_err(|error| {
                ControlError::ResourceExhausted(error.explain(tx, &request.network))
            })?,
    };
    tx.put(network);
    let owner = TaskOwner::Attachment {
        endpoint: request.endpoint,
        of_swarm: false,
    };
    let status = TaskStatus::new(TaskState::Running, tx.now(), "attached");
    let task = Task {
        node: Some(node.clone()),
        running_since: Some(tx.now()),
        attachments: vec![NetworkAttachment {
            network: request.network,
            addresses: vec![address],
            aliases: Vec::new(),
        }],
        ..Task::new(
            TaskId::from_random(tx.random()),
            owner,
            Arc::default(),
            status,
        )
    };
    tx.put(task.clone());
    Ok(task)
}

/// What the node's engine reports about an attachment's container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AttachmentNames {
    /// Its names.
    pub names: Vec<String>,
    /// Whether it belongs to a Docker Swarm.
    pub of_swarm: bool,
}

/// Stores the names of an attachment's container. Names that DNS does not allow are left out, and
/// an unknown endpoint is ignored.
pub fn name_attachment(tx: &mut Tx<'_>, node: &NodeId, endpoint: &str, reported: &AttachmentNames) {
    let Some(known) = of_endpoint(tx, node, endpoint) else {
        return;
    };
    let fit = reported
        .names
        .iter()
        .filter(|name| validate::is_dns_name(name));
    let fit: Vec<String> = fit.cloned().collect();
    let mut task = known.clone();
    task.owner = TaskOwner::Attachment {
        endpoint: endpoint.to_owned(),
        of_swarm: reported.of_swarm,
    };
    for attachment in &mut task.attachments {
        attachment.aliases.clone_from(&fit);
    }
    if task != known {
        tx.put(task);
    }
}

/// Removes an attachment, which frees its address. An unknown endpoint is ignored.
pub fn detach(tx: &mut Tx<'_>, node: &NodeId, endpoint: &str) {
    if let Some(task) = of_endpoint(tx, node, endpoint) {
        tx.remove(ObjectKey::Task(task.id));
    }
}

/// Removes the attachments of a node whose endpoints no longer exist on its engine.
pub fn sync_attachments(tx: &mut Tx<'_>, node: &NodeId, live_endpoints: &BTreeSet<String>) {
    let gone: Vec<_> = attachments(tx, node)
        .filter(|(endpoint, _)| !live_endpoints.contains(*endpoint))
        .map(|(_, task)| task.id.clone())
        .collect();
    for id in gone {
        tx.remove(ObjectKey::Task(id));
    }
}

fn attachments<'a>(tx: &'a Tx<'_>, node: &'a NodeId) -> impl Iterator<Item = (&'a str, &'a Task)> {
    tx.tasks_on(node).filter_map(|t| match &t.owner {
        TaskOwner::Attachment { endpoint, .. } => Some((endpoint.as_str(), t.as_ref())),
        TaskOwner::Service { .. } => None,
    })
}

fn of_endpoint(tx: &Tx<'_>, node: &NodeId, endpoint: &str) -> Option<Task> {
    attachments(tx, node)
        .find(|(e, _)| *e == endpoint)
        .map(|(_, task)| task.clone())
}
