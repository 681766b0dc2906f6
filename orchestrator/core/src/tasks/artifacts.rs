//! Decides which nodes keep the copies of each [`Artifact`], who may fetch it, and when it goes.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::base::ids::NodeId;
use crate::objects::artifact::{CopyState, Digest, Inventory, Redundancy, Standing};
use crate::objects::node::{Availability, Role};
use crate::objects::options::files::FilesMode;
use crate::objects::{Artifact, Node, Task};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::task_state::TaskState;

/// The number of nodes that keep each artifact.
pub const COPIES: usize = 2;
/// How long an unused artifact without a name stays: clients upload before they deploy.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(3600);

/// The artifacts that a task still needs: its image until its container exists, and its files
/// until it runs. Those of a writable directory may have to return after another version's.
pub fn needed_by<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = &'a Arc<Artifact>> {
    let container = &task.spec.container;
    let image =
        (task.status.state <= TaskState::Ready).then(|| state.pushed_image(&container.image_ref()));
    let state_of_task = task.status.state;
    let archives = container.mounts.iter().filter_map(move |mount| {
        let files = mount.files()?;
        let may_return = files.mode != FilesMode::ReadOnly && !state_of_task.is_terminal();
        (may_return || state_of_task <= TaskState::Starting).then_some(files.archive)
    });
    image
        .flatten()
        .into_iter()
        .chain(archives.filter_map(|id| state.artifact(&id)))
}

/// The artifact through which a node may fetch a blob: it holds it, or one of its tasks needs it.
pub fn granting<'a>(
    state: &'a State,
    node: &'a NodeId,
    blob: &Digest,
) -> Option<&'a Arc<Artifact>> {
    let needed = state.tasks_on(node).flat_map(|task| needed_by(state, task));
    let mut allowed = state.artifacts_held_by(node).chain(needed);
    allowed.find(|artifact| artifact.blobs.iter().any(|known| known.digest == *blob))
}

/// The nodes that may supply a task's image if its registry does not, the most trusted first.
///
/// Only a manager is trusted with the meaning of a tag. A worker is asked by digest, and only if
/// it was given a task with that digest.
pub fn peers_with_image(state: &State, task: &Task) -> Vec<NodeId> {
    let managers = state
        .nodes()
        .filter(|node| node.serves_as() == Role::Manager);
    let digest = task.spec.container.pinned_digest();
    let has_run_it = |other: &&Arc<Task>| {
        digest.is_some() && other.has_started() && other.spec.container.pinned_digest() == digest
    };
    let workers: BTreeSet<&NodeId> = state
        .tasks()
        .filter(has_run_it)
        .flat_map(|t| &t.node)
        .collect();
    let workers = workers.into_iter().filter_map(|id| state.node(id));
    let all = managers.chain(workers.filter(|node| node.serves_as() == Role::Worker));
    let usable = all.filter(|node| node.may_serve() && Some(&node.id) != task.node.as_ref());
    usable.map(|node| node.id.clone()).collect()
}

/// Stores a node's report. Returns the loaded images that it may remove, if it is low on space.
pub fn report(tx: &mut Tx<'_>, node: &NodeId, inventory: &Inventory) -> BTreeSet<Digest> {
    for old in Vec::from_iter(tx.artifacts().cloned()) {
        let copy = reported_copy(tx, &old, node, inventory);
        let is_loaded = inventory.loaded.contains(&old.id);
        let is_recorded =
            |copy| old.holders.get(node) == Some(copy) && !old.unconfirmed.contains(node);
        if copy.is_none_or(is_recorded) && is_loaded == old.loaded.contains(node) {
            continue;
        }
        let mut artifact = Artifact::clone(&old);
        if let Some(copy) = copy {
            artifact.holders.insert(node.clone(), copy.clone());
            artifact.unconfirmed.remove(node);
        }
        artifact.loaded.retain(|other| other != node);
        artifact.loaded.extend(is_loaded.then(|| node.clone()));
        store(tx, artifact);
    }
    collect_garbage(tx);
    let loaded = inventory
        .loaded
        .iter()
        .filter(|_| inventory.is_low_on_space);
    let unnamed = loaded.filter(|id| tx.artifact(id).is_none_or(|known| known.names.is_empty()));
    unused(tx, unnamed.copied().collect())
}

/// A node that is not a holder becomes one only if no other copy is left: a holder may fetch the
/// artifact.
fn reported_copy<'a>(
    state: &State,
    artifact: &Artifact,
    node: &NodeId,
    inventory: &'a Inventory,
) -> Option<&'a CopyState> {
    if artifact.holders.contains_key(node) {
        return inventory.copies.get(&artifact.id);
    }
    let is_last = inventory.offered.contains(&artifact.id) && sources(state, artifact).count() == 0;
    is_last.then_some(&CopyState::Stored)
}

/// The holders that are recorded with a complete copy, and are not lost.
fn sources<'a>(state: &'a State, artifact: &'a Artifact) -> impl Iterator<Item = &'a NodeId> {
    let is_alive = |id: &&NodeId| state.node(id).is_some_and(|node| !node.is_lost());
    artifact.stored_on().filter(is_alive)
}

/// What a node needs to know before it deletes something of its former artifacts.
pub fn standing(state: &State, node: &NodeId, inventory: &Inventory) -> Standing {
    let redundancy = |artifact: &Artifact| {
        let confirmed = sources(state, artifact)
            .filter(|other| *other != node && !artifact.unconfirmed.contains(*other));
        match confirmed.count() >= COPIES {
            true => Redundancy::Enough,
            false => Redundancy::TooFew,
        }
    };
    let known = inventory.former.iter().filter_map(|id| state.artifact(id));
    Standing {
        version: state.version(),
        known: known
            .map(|artifact| (artifact.id, redundancy(artifact)))
            .collect(),
    }
}

/// Notes that the state may be older than the nodes' disks. No copy is given up for one that its
/// holder has not confirmed since.
pub(crate) fn doubt_copies(tx: &mut Tx<'_>) {
    for old in Vec::from_iter(tx.artifacts().cloned()) {
        tx.put(Artifact {
            unconfirmed: old.stored_on().cloned().collect(),
            ..Artifact::clone(&old)
        });
    }
}

/// Makes a node a holder of the artifacts whose blobs it has got from a backup.
pub(crate) fn record_restored(tx: &mut Tx<'_>, node: &NodeId, blobs: &BTreeSet<Digest>) {
    for old in Vec::from_iter(tx.artifacts().cloned()) {
        if old.blobs.iter().all(|blob| blobs.contains(&blob.digest)) {
            let mut artifact = Artifact::clone(&old);
            artifact.holders.insert(node.clone(), CopyState::Stored);
            artifact.unconfirmed.remove(node);
            store(tx, artifact);
        }
    }
}

/// Removes the artifacts that have had neither a name nor a user for some time. Holders report
/// regularly, which is what triggers this.
fn collect_garbage(tx: &mut Tx<'_>) {
    let is_old = |artifact: &Artifact| tx.now().since(artifact.meta.updated_at) > GRACE_PERIOD;
    let candidates = tx
        .artifacts()
        .filter(|artifact| artifact.names.is_empty() && is_old(artifact));
    for id in unused(tx, candidates.map(|artifact| artifact.id).collect()) {
        tx.remove(ObjectKey::Artifact(id));
    }
}

/// Those of `candidates` that no spec, plan, rollback or live task refers to.
pub(crate) fn unused(state: &State, mut candidates: BTreeSet<Digest>) -> BTreeSet<Digest> {
    let specs = state.services().flat_map(|service| {
        service
            .previous_spec
            .as_deref()
            .into_iter()
            .chain([&service.spec])
    });
    let tasks = state
        .tasks()
        .filter(|task| !task.status.state.is_terminal());
    let mut containers = specs
        .chain(state.planned_specs())
        .chain(state.restorable_specs())
        .map(|spec| &spec.task.container)
        .chain(tasks.map(|task| &task.spec.container));
    while !candidates.is_empty()
        && let Some(container) = containers.next()
    {
        for digest in container.archives().chain(container.pinned_digest()) {
            candidates.remove(&digest);
        }
    }
    candidates
}

/// Replaces the holders that are lost, drained or removed.
pub(crate) fn replicate(tx: &mut Tx<'_>) {
    for old in Vec::from_iter(tx.artifacts().cloned()) {
        let is_removed = |node| tx.node(node).is_none();
        if holders(tx, &old) != old.holders || old.loaded.iter().any(is_removed) {
            store(tx, Artifact::clone(&old));
        }
    }
}

/// Writes an artifact with the holders that it should have.
pub(crate) fn store(tx: &mut Tx<'_>, mut artifact: Artifact) {
    artifact.holders = holders(tx, &artifact);
    artifact.loaded.retain(|node| tx.node(node).is_some());
    artifact
        .unconfirmed
        .retain(|node| artifact.holders.contains_key(node));
    tx.put(artifact);
}

/// The best [`COPIES`] nodes. Until they all have their copy, no other copy is given up.
fn holders(state: &State, artifact: &Artifact) -> BTreeMap<NodeId, CopyState> {
    let copy = |node: &Node| artifact.holders.get(&node.id);
    let is_stored = |node: &Node| copy(node) == Some(&CopyState::Stored);
    let is_usable = |node: &Node| {
        !node.is_lost()
            && node.description.is_some()
            && !matches!(copy(node), Some(CopyState::Failed(_)))
    };
    let mut candidates: Vec<&Arc<Node>> = state.nodes().filter(|node| is_usable(node)).collect();
    let has_source = candidates.iter().any(|node| is_stored(node));
    candidates.sort_by_cached_key(|node| {
        // Without a copy left, a node can export the image from its engine.
        let can_restore = !has_source && artifact.loaded.contains(&node.id);
        (
            // A drained worker may be removed next. A manager is demoted before that.
            node.spec.availability == Availability::Drain && node.serves_as() == Role::Worker,
            !is_stored(node),
            !can_restore,
            copy(node).is_none(),
            !node.may_serve(),
            // Managers relay all transfers, so a copy there saves a hop.
            node.serves_as() != Role::Manager,
        )
    });
    candidates.truncate(COPIES);
    let is_confirmed = |node: &Node| is_stored(node) && !artifact.unconfirmed.contains(&node.id);
    let is_safe = candidates.len() == COPIES && candidates.iter().all(|node| is_confirmed(node));
    let others = artifact
        .holders
        .iter()
        .filter(|(id, copy)| !is_safe && **copy != CopyState::Pending && state.node(id).is_some());
    let chosen = candidates
        .iter()
        .map(|node| (&node.id, copy(node).unwrap_or(&CopyState::Pending)));
    chosen
        .chain(others)
        .map(|(id, copy)| (id.clone(), copy.clone()))
        .collect()
}
