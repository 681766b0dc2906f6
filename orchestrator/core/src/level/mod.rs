//! What all nodes of a cluster understand, as one number.
//!
//! During an upgrade, nodes of several versions of orchd work together. The leader raises the
//! cluster's level once every node has reached it, nodes that are down included, and nothing that
//! needs a higher one is accepted before ([`crate::control`]). The level never falls, because
//! stored data may need it.

#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use crate::objects::Level;
use crate::objects::{Cluster, Node};
use crate::store::{Object, State, Tx};

/// The nodes whose orchd is older than the newest in the cluster: they hold its level back, or are
/// below it already.
pub fn behind(state: &State) -> impl Iterator<Item = &Arc<Node>> {
    let levels = state.nodes().map(|node| node.level());
    let newest = levels.fold(state.level(), Level::max);
    below(state, newest)
}

/// The nodes below a level.
pub(crate) fn below(state: &State, level: Level) -> impl Iterator<Item = &Arc<Node>> {
    state.nodes().filter(move |node| node.level() < level)
}

/// Raises the cluster's level to the one that every node has reached.
pub(crate) fn raise(tx: &mut Tx<'_>) {
    let Some(cluster) = tx.cluster() else { return };
    let reached = tx.nodes().map(|node| node.level()).min();
    // This manager must be able to read what it writes, even if its node has reported a higher
    // level.
    let reached = reached.map(|level| level.min(Level::CURRENT));
    let Some(level) = reached.filter(|level| *level > cluster.level) else {
        return;
    };
    let mut cluster = Cluster::clone(cluster);
    cluster.level = level;
    tx.put(cluster);
    // Nodes report new fields without waiting for the level, and older managers have dropped those
    // from their copies. This entry makes all copies equal again.
    let nodes = tx.nodes().cloned().map(Object::Node);
    let tasks = tx.tasks().cloned().map(Object::Task);
    let volumes = tx.volumes().cloned().map(Object::Volume);
    for object in nodes.chain(tasks).chain(volumes).collect::<Vec<_>>() {
        tx.put(object);
    }
}
