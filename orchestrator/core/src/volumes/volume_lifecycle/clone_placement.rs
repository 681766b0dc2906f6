//! Chooses the node for copied volumes.
//!
//! The scheduler ignores what sleeps, so by its measure all branches would stay on their source's
//! node, and only a few of them could be awake at once.

use std::collections::BTreeSet;

use super::moves;
use crate::base::ids::NodeId;
use crate::objects::volume::VolumeUser;
use crate::store::usage::{Demand, Fit};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::Group;

/// `home` while the group fits there beside all that sleeps, because a move takes time and disk
/// space. Otherwise the node with the most memory left. The group is taken to need as much as its
/// `sources` do.
pub(super) fn choose(
    tx: &Tx<'_>,
    group: &Group,
    sources: &Group,
    home: Option<&NodeId>,
) -> Option<NodeId> {
    let (usage, needed) = (tx.usage(), demand(tx, sources.users()));
    let mut candidates = Vec::new();
    for (id, obstacle) in moves::targets(tx, group) {
        if let (Some(node), None) = (tx.node(&id), obstacle) {
            let memory = usage.memory(node).with(demand(tx, &sleepers_on(tx, &id)));
            if home == Some(&id) && memory.fit(needed) == Fit::Good {
                return Some(id);
            }
            candidates.push((id, memory.free()));
        }
    }
    let best = candidates
        .into_iter()
        .min_by_key(|(id, free)| (-free, home != Some(id)));
    best.map(|(id, _)| id)
}

/// The sleeping replicas whose data is on a node.
fn sleepers_on(state: &State, node: &NodeId) -> BTreeSet<VolumeUser> {
    let owned = state
        .volumes_on(node)
        .filter(|volume| volume.owner() == Some(node));
    let is_asleep = |user: &&VolumeUser| {
        state
            .service(&user.service)
            .is_some_and(|service| state.is_asleep(service))
    };
    owned
        .flat_map(|volume| &volume.users)
        .filter(is_asleep)
        .cloned()
        .collect()
}

fn demand(state: &State, users: &BTreeSet<VolumeUser>) -> Demand {
    let ids = BTreeSet::from_iter(users.iter().map(|user| &user.service));
    let services = ids.into_iter().filter_map(|id| state.service(id));
    services
        .filter(|service| !service.runs_once())
        .map(|service| Demand::of_new(state, &service.id, &service.spec.task))
        .fold(Demand::default(), |sum, task| sum + task)
}
