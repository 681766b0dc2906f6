//! The level of a cluster, which says whether an upgrade is in progress.
//!
//! The leader raises it to its own once no node that is up has an older orchd. Until then, it
//! refuses what such a node might misread ([`crate::control`]). The level never falls: an older
//! node that returns afterwards keeps its tasks, and gets no new ones.

#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use crate::objects::Level;
use crate::objects::{Cluster, Node};
use crate::store::{State, Tx};

/// The nodes for which an upgrade waits. There are none once the level has risen.
pub(crate) fn awaited(state: &State) -> Vec<&Arc<Node>> {
    if state.level() >= Level::CURRENT {
        return Vec::new();
    }
    let older = state.nodes().filter(|node| node.is_below(Level::CURRENT));
    older.filter(|node| node.may_serve()).collect()
}

/// Ends an upgrade that waits for no node.
pub(crate) fn raise(tx: &mut Tx<'_>) {
    if awaited(tx).is_empty() {
        end_upgrade(tx);
    }
}

/// Gives the cluster the level of this orchd, whatever its nodes have.
pub(crate) fn end_upgrade(tx: &mut Tx<'_>) {
    if let Some(cluster) = tx.cluster().filter(|it| it.level < Level::CURRENT) {
        tx.put(Cluster {
            level: Level::CURRENT,
            ..Cluster::clone(cluster)
        });
    }
}
