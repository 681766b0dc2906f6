//! Keeps the record of which copy of a volume each slot used last ([`VolumeClaim`]).
//!
//! The scheduler sends a slot's next task to that copy. If the task starts elsewhere nevertheless,
//! the claim shows a *switch* until a user reverts or accepts it.

use std::sync::Arc;
use std::time::Duration;

use crate::objects::task::TaskOwner;
use crate::objects::{ClaimKey, Meta, Node, Service, Task, Volume, VolumeClaim, VolumeCopy};
use crate::store::{ObjectKey, State, Tx};

/// Slots of a job that get claims. A job may have millions, each of which runs once.
pub(super) const MAX_JOB_SLOTS: u64 = 256;
/// Time after which a node's reports surely include a new volume. Nodes report every 10 s.
const REPORT_LAG: Duration = Duration::from_secs(60);

/// The name of a task's service and its slot's number, if it is a replica.
pub(crate) fn replica(task: &Task) -> Option<(&str, u64)> {
    match &task.owner {
        TaskOwner::Service { name, slot, .. } => Some((name, slot.number()?)),
        TaskOwner::Attachment { .. } => None,
    }
}

fn keys(task: &Task) -> impl Iterator<Item = ClaimKey> {
    task.local_volumes().into_iter().filter_map(|volume| {
        let (service, slot) = replica(task)?;
        Some(ClaimKey {
            service: service.to_owned(),
            slot,
            volume,
        })
    })
}

/// The claims of a task's slot for the volumes that the task mounts.
pub fn claims<'a>(state: &'a State, task: &Task) -> Vec<&'a Arc<VolumeClaim>> {
    keys(task).filter_map(|key| state.claim(&key)).collect()
}

/// The claims of a service with a switch that is neither reverted nor accepted.
pub fn switches<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
    let claims = state.claims_of(&service.spec.name, 0..=u64::MAX);
    claims.filter(|claim| claim.left_behind().next().is_some())
}

/// Names both copies of a switch, and the commands that resolve it.
pub fn describe_switch(state: &State, claim: &VolumeClaim) -> Option<String> {
    let ClaimKey {
        service,
        slot,
        volume,
    } = &claim.key;
    let left: Vec<&str> = claim.left_behind().map(|copy| &*copy.hostname).collect();
    let (first, left, node) = (left.first()?, left.join(", "), &claim.current.hostname);
    let kind = if claim.is_reused { "an older" } else { "a new" };
    let back = match state.volume(volume).and_then(|tracked| tracked.owner()) {
        Some(_) => format!("adopt {volume} --node {first}"),
        None => format!("revert {service}.{slot} {first}"),
    };
    Some(format!(
        "{service}.{slot} started on {kind} copy of volume {volume} on {node}, and left its data \
         on {left}: return with \"orchctl volume {back}\", or stay with \
         \"orchctl volume accept {service}.{slot}\""
    ))
}

/// Records that a task has started on its node's copies.
pub(crate) fn record_start(tx: &mut Tx<'_>, task: &Task) {
    if task.spec.container.mounts.is_empty() {
        return;
    }
    let node = task.node.as_ref().and_then(|id| tx.node(id)).cloned();
    let (Some(node), Some((service, slot))) = (node, replica(task)) else {
        return;
    };
    let is_recorded = tx
        .claims_of(service, slot..=slot)
        .any(|claim| claim.task == task.id && !claim.key.is_host_path());
    if is_recorded || (task.runs_once && slot >= MAX_JOB_SLOTS) {
        return;
    }
    for key in keys(task).filter(|key| !node.shares_volume(&key.volume)) {
        // Such a task is about to be stopped.
        let tracked = tx.volume(&key.volume).and_then(|volume| volume.owner());
        if tracked.is_some_and(|owner| *owner != node.id) {
            continue;
        }
        let known = tx.claim(&key).map(|known| VolumeClaim::clone(known));
        let mut claim = known.unwrap_or_else(|| VolumeClaim {
            key,
            meta: Meta::default(),
            task: task.id.clone(),
            current: VolumeCopy::on(&node),
            is_reused: false,
            earlier: Vec::new(),
        });
        claim.task = task.id.clone();
        let leaves_nothing = has_no_data(tx, &claim);
        let left = claim.current.node.clone();
        claim.switch_to(&node);
        for earlier in claim
            .earlier
            .iter_mut()
            .filter(|earlier| earlier.copy.node == left)
        {
            earlier.is_accepted = leaves_nothing;
        }
        tx.put(claim);
    }
}

/// Whether the current copy of a claim has only files that any node can get.
pub(crate) fn has_no_data(state: &State, claim: &VolumeClaim) -> bool {
    let node = state.node(&claim.current.node);
    node.is_some_and(|node| node.has_unchanged_volume(&claim.key.volume))
}

/// Shows the switches away from copies that turn out to have been written to after all: a report
/// is up to 10 s old when a task leaves its node.
fn reopen_switches(tx: &mut Tx<'_>, before: &Node, node: &Node) {
    let is_written = |name| before.has_unchanged_volume(name) && !node.has_unchanged_volume(name);
    let claims = tx
        .claims()
        .filter(|claim| claim.has_left(&node.id) && is_written(&claim.key.volume));
    for mut claim in Vec::from_iter(claims.map(|claim| VolumeClaim::clone(claim))) {
        // Another replica may be the writer.
        let mounts =
            |task: &Arc<Task>| task.is_wanted() && task.local_volumes().contains(&claim.key.volume);
        if !tx.tasks_on(&node.id).any(mounts) {
            for earlier in claim
                .earlier
                .iter_mut()
                .filter(|earlier| earlier.copy.node == node.id)
            {
                earlier.is_accepted = false;
            }
            tx.put(claim);
        }
    }
}

/// Forgets the copies that a user has deleted from a node, and volumes that turn out not to be
/// local. `before` and `node` are the node before and after a report of its volumes.
pub(crate) fn follow_report(tx: &mut Tx<'_>, before: &Node, node: &Node) {
    reopen_switches(tx, before, node);
    let now = tx.now();
    forget(tx, node, |_, claim| {
        let name = &claim.key.volume;
        let is_expected = before.has_volume(name) || now.since(claim.meta.updated_at) > REPORT_LAG;
        let is_gone = node.shares_volume(name) || (is_expected && !node.has_volume(name));
        is_gone && !claim.key.is_host_path()
    });
}

/// Forgets the copies that removed services have on a node that is removed too. Other claims stay,
/// so that the start on another node is shown.
pub(crate) fn follow_removal(tx: &mut Tx<'_>, node: &Node) {
    forget(tx, node, |state, claim| {
        state.service_by_name(&claim.key.service).is_none()
    });
}

fn forget(tx: &mut Tx<'_>, node: &Node, is_gone: impl Fn(&State, &VolumeClaim) -> bool) {
    let here = tx
        .claims()
        .filter(|claim| claim.current.node == node.id || claim.has_left(&node.id));
    let gone: Vec<Arc<VolumeClaim>> = here.filter(|claim| is_gone(tx, claim)).cloned().collect();
    for mut claim in gone.into_iter().map(Arc::unwrap_or_clone) {
        claim.earlier.retain(|earlier| earlier.copy.node != node.id);
        if claim.current.node == node.id {
            // Deleting the new copy of an open switch returns the slot to the one that it left.
            let Some(left) = claim.earlier.pop_if(|earlier| !earlier.is_accepted) else {
                tx.remove(ObjectKey::Claim(claim.key));
                continue;
            };
            claim.current = left.copy;
        }
        tx.put(claim);
    }
}

/// Points the claims on a tracked volume to its new node. That is no switch: no data is left.
pub(crate) fn follow_owner(tx: &mut Tx<'_>, volume: &Volume) {
    let Some(current) = &volume.current else {
        return;
    };
    let claims = tx.claims_on(&volume.name);
    for mut claim in Vec::from_iter(claims.map(|claim| VolumeClaim::clone(claim))) {
        claim.current = current.place.clone();
        (claim.earlier).retain(|earlier| earlier.copy.node != current.place.node);
        claim.accept();
        tx.put(claim);
    }
}

/// Removes the claims on a volume whose data a user has given up.
pub(crate) fn drop_claims(tx: &mut Tx<'_>, volume: &str) {
    let claims = tx.claims_on(volume);
    for key in Vec::from_iter(claims.map(|claim| claim.key.clone())) {
        tx.remove(ObjectKey::Claim(key));
    }
}
