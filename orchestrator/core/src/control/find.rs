//! Finds objects by what a user types: id, name or unique beginning of an id, in that order.

use std::sync::Arc;

use super::ControlError;
use crate::base::ids::{FileId, NetworkId, NodeId, ServiceId, TaskId};
use crate::objects::{FileKind, Network, Node, Service, StoredFile, Task};
use crate::store::State;

/// The service that `text` means.
pub fn find_service(state: &State, text: &str) -> Result<Arc<Service>, ControlError> {
    let exact = ServiceId::parse(text)
        .ok()
        .and_then(|id| state.service(&id));
    match exact.or_else(|| state.service_by_name(text)) {
        Some(service) => Ok(Arc::clone(service)),
        None => by_prefix("service", text, state.services_by_prefix(text)),
    }
}

/// The node that `text` means. Hostnames need not be unique: an ambiguous one is refused.
pub fn find_node(state: &State, text: &str) -> Result<Arc<Node>, ControlError> {
    if let Some(node) = NodeId::parse(text).ok().and_then(|id| state.node(&id)) {
        return Ok(Arc::clone(node));
    }
    let named = state.nodes().filter(|n| {
        n.spec.name.as_deref() == Some(text)
            || n.description.as_ref().is_some_and(|d| d.hostname == text)
    });
    match only_one("node", text, named)? {
        Some(node) => Ok(node),
        None => {
            let nodes = state.nodes().filter(|n| n.id.as_str().starts_with(text));
            by_prefix("node", text, nodes)
        }
    }
}

/// Like [`find_node`], but a host that has joined again is meant rather than the node that it was.
pub fn find_live_node(state: &State, text: &str) -> Result<Arc<Node>, ControlError> {
    find_node(state, text).or_else(|error| {
        let nodes = state.nodes();
        let live = nodes.filter(|node| node.name() == text && node.may_serve());
        only_one("node", text, live)?.ok_or(error)
    })
}

/// The network that `text` means.
pub fn find_network(state: &State, text: &str) -> Result<Arc<Network>, ControlError> {
    let exact = NetworkId::parse(text)
        .ok()
        .and_then(|id| state.network(&id));
    match exact.or_else(|| state.network_by_name(text)) {
        Some(network) => Ok(Arc::clone(network)),
        None => by_prefix("network", text, state.networks_by_prefix(text)),
    }
}

/// The secret or config that `text` means.
pub fn find_file(
    state: &State,
    kind: FileKind,
    text: &str,
) -> Result<Arc<StoredFile>, ControlError> {
    let exact = FileId::parse(text).ok().and_then(|id| state.file(&id));
    let exact = exact.filter(|file| file.kind == kind);
    match exact.or_else(|| state.file_by_name(kind, text)) {
        Some(file) => Ok(Arc::clone(file)),
        None => {
            let files = state.files_by_prefix(text).filter(|file| file.kind == kind);
            by_prefix(kind.as_str(), text, files)
        }
    }
}

/// The task that `text` means; tasks have no names.
pub fn find_task(state: &State, text: &str) -> Result<Arc<Task>, ControlError> {
    match TaskId::parse(text).ok().and_then(|id| state.task(&id)) {
        Some(task) => Ok(Arc::clone(task)),
        None => by_prefix("task", text, state.tasks_by_prefix(text)),
    }
}

/// The only one of the `fitting` objects, whose ids begin with `text`. An empty text means none.
fn by_prefix<'a, T: 'a>(
    kind: &'static str,
    text: &str,
    fitting: impl Iterator<Item = &'a Arc<T>>,
) -> Result<Arc<T>, ControlError> {
    let fitting = fitting.take_while(|_| !text.is_empty());
    only_one(kind, text, fitting)?.ok_or_else(|| ControlError::not_found(kind, text))
}

fn only_one<'a, T: 'a>(
    kind: &'static str,
    text: &str,
    fitting: impl Iterator<Item = &'a Arc<T>>,
) -> Result<Option<Arc<T>>, ControlError> {
    let found: Vec<_> = fitting.collect();
    match found.as_slice() {
        [] => Ok(None),
        [one] => Ok(Some(Arc::clone(one))),
        many => Err(ControlError::Ambiguous {
            kind: kind.into(),
            name: text.to_owned(),
            matches: many.len(),
        }),
    }
}
