//! The tracked volumes and operations in a node's assignment.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::base::ids::{CopyId, NodeId};
use crate::objects::{Meta, Operation, Volume};
use crate::store::State;

type Assigned = (
    BTreeMap<String, Arc<Volume>>,
    BTreeMap<CopyId, Arc<Operation>>,
);

/// Operations lack their progress, which would make the node save its assignment again and again.
pub(super) fn assigned(state: &State, node: &NodeId) -> Assigned {
    let operations = || state.operations_on(node);
    let incoming = operations().flat_map(|operation| &operation.volumes);
    let incoming = incoming.filter_map(|name| state.volume(name));
    let volumes = state.volumes_on(node).chain(incoming);
    let volumes = volumes.map(|volume| (volume.name.clone(), Arc::clone(volume)));
    let operations = operations().map(|operation| {
        let quiet = Operation {
            meta: Meta {
                created_at: operation.meta.created_at,
                ..Meta::default()
            },
            progress: None,
            ..Operation::clone(operation)
        };
        (operation.id.clone(), Arc::new(quiet))
    });
    (volumes.collect(), operations.collect())
}

/// The nodes for which [`assigned`] or the secret of an operation may have changed since `before`.
pub(super) fn affected(state: &State, before: &State) -> Vec<NodeId> {
    let mut nodes = Vec::new();
    for change in state.changed_volumes(before) {
        for (volume, state) in [(change.old, before), (change.new, state)] {
            let operation = volume.and_then(|of| state.operation(of.operation.as_ref()?));
            nodes.extend(volume.into_iter().flat_map(|of| of.nodes()).cloned());
            nodes.extend(operation.into_iter().flat_map(|of| of.nodes()).cloned());
        }
    }
    let changed = state.changed_operations(before);
    let changed =
        changed.filter(|change| !change.is_alike(|a, b| a.phase == b.phase && a.work == b.work));
    let has_other_files = state.changed_files(before).next().is_some();
    let with_secrets = state.operations().filter(|_| has_other_files);
    let operations = changed
        .filter_map(|change| change.any())
        .chain(with_secrets);
    nodes.extend(operations.flat_map(|operation| operation.nodes()).cloned());
    nodes
}
