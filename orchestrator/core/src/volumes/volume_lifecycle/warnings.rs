//! Says which data a drain or the removal of a node would leave behind.

use super::moves;
use crate::base::time::Timestamp;
use crate::objects::node::Availability;
use crate::objects::options::volumes::Policy;
use crate::objects::{Node, Volume};
use crate::store::{Entropy, State, Tx};
use crate::volumes::volume_binding::{self, Group};

/// What is about to happen to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// Its tasks leave.
    Drain,
    /// It leaves the cluster.
    Removal,
}

/// One warning for each volume whose current data would stay on the node.
pub fn left_behind(
    state: &State,
    now: Timestamp,
    node: &Node,
    departure: Departure,
) -> Vec<String> {
    let (host, entropy) = (node.name(), &mut Entropy::from_seed(0));
    let mut tx = Tx::new(state, now, entropy);
    let mut drained = node.clone();
    drained.spec.availability = Availability::Drain;
    tx.put(drained);
    let owned = state
        .volumes_on(&node.id)
        .filter(|of| of.owner() == Some(&node.id));
    let tracked = owned.filter_map(|volume| {
        let why = match departure {
            Departure::Drain => why_it_stays(&tx, volume, node)?,
            Departure::Removal => "its tasks cannot start without it".to_owned(),
        };
        Some(format!("volume {} stays on {host}: {why}", volume.name))
    });
    let claims = state.claims().filter(|claim| {
        claim.current.node == node.id
            && !claim.key.is_host_path()
            && state.service_by_name(&claim.key.service).is_some()
            && state
                .volume(&claim.key.volume)
                .and_then(|of| of.owner())
                .is_none()
            && !volume_binding::has_no_data(state, claim)
    });
    let preferred = claims.map(|claim| {
        let key = &claim.key;
        format!(
            "volume {} stays on {host}: {}.{} would start elsewhere without its data. With the \
             label orch.volumes=move, it takes its data along",
            key.volume, key.service, key.slot
        )
    });
    let anchored = state.tasks_on(&node.id).filter_map(|task| {
        let (service, slot) = volume_binding::replica(task).filter(|_| task.is_wanted())?;
        let reason = volume_binding::path_anchor(state, task)?.reason;
        Some(format!("{service}.{slot} will stop, and wait for {reason}"))
    });
    tracked.chain(preferred).chain(anchored).collect()
}

fn why_it_stays(tx: &Tx<'_>, volume: &Volume, node: &Node) -> Option<String> {
    let (name, group) = (&volume.name, Group::of(tx, [&volume.name]));
    let command = format!("Run \"orchctl volume move {name}\" to take it along");
    if volume.users.is_empty() {
        Some(format!("no service uses it. {command}"))
    } else if let Some(unfit) = node.current_fault() {
        let (host, fault) = (node.name(), unfit.label());
        Some(format!(
            "it cannot move while the node is unfit ({fault}). Repair {host}, or run \"orchctl \
             volume recover {host}\""
        ))
    } else if group.volumes().any(|of| of.policy != Policy::Move) {
        Some(format!("its tasks stop and wait for it. {command}"))
    } else if !node.may_serve() {
        Some("it can move only when the node is back".to_owned())
    } else {
        let error = moves::choose(tx, &group, |id| *id != node.id).err()?;
        Some(format!("its tasks stop and wait: {error}"))
    }
}
