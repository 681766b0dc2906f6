//! Tracked volumes: what users ask for, and the checks of a service's volume options.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::ControlError;
use crate::ids::{CopyId, NodeId};
use crate::objects::options::volumes::{POLICY, Policy, VolumeOptions};
use crate::objects::volume::{CopyStatus, CurrentCopy, Fate};
use crate::objects::{Node, ServiceSpec, Volume, VolumeCopy};
use crate::orchestrate;
use crate::storage::{self, RestoreRequest};
use crate::store::{ObjectKey, State, Tx};
use crate::volumes::{self, Group};

/// The longest name that a directory can have.
const MAX_NAME_LEN: usize = 255;

/// A change of a tracked volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(
    missing_docs,
    reason = "`name` is the volume's, and the others are named in the variants"
)]
pub enum VolumeCommand {
    /// Moves it with its group `to` a node, or to the best one.
    Move { name: String, to: Option<NodeId> },
    /// Backs it up, to its own `repository` or to that of another secret.
    Backup {
        name: String,
        repository: Option<String>,
    },
    /// Restores a backup.
    Restore(RestoreRequest),
    /// Aborts its move, backup or restore.
    Cancel(String),
    /// Makes the volume on a `node`, or an old `copy` there, the current copy.
    Adopt {
        name: String,
        node: NodeId,
        copy: Option<CopyId>,
    },
    /// Lets its tasks start on an empty volume. Deletes nothing.
    Forget(String),
    /// Orders the deletion of its old copies.
    RemoveOldCopies(String),
    /// Removes the record of a volume that no service uses, before its copies are deleted.
    Remove(String),
}

/// Runs a command; returns the operation that it has begun.
pub(super) fn run(tx: &mut Tx<'_>, command: VolumeCommand) -> Result<Option<CopyId>, ControlError> {
    match command {
        VolumeCommand::Move { name, to } => storage::move_volume(tx, &name, to.as_ref()).map(Some),
        VolumeCommand::Backup { name, repository } => {
            storage::back_up(tx, &name, repository).map(Some)
        }
        VolumeCommand::Restore(request) => {
            check_restore(&request)?;
            storage::restore(tx, &request).map(Some)
        }
        VolumeCommand::Cancel(name) => storage::cancel(tx, &name).map(|()| None),
        VolumeCommand::Adopt { name, node, copy } => adopt(tx, &name, &node, copy).map(|()| None),
        VolumeCommand::Forget(name) => forget(tx, &name).map(|()| None),
        VolumeCommand::RemoveOldCopies(name) => remove_old_copies(tx, &name).map(|()| None),
        VolumeCommand::Remove(name) => remove(tx, name).map(|()| None),
    }
}

/// Both become arguments of programs and parts of paths.
fn check_restore(request: &RestoreRequest) -> Result<(), ControlError> {
    for name in request.new_name.iter().chain([&request.name]) {
        let is_valid = (2..=MAX_NAME_LEN).contains(&name.len())
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
        if !is_valid {
            return Err(ControlError::invalid(format!(
                "invalid volume name {name:?}: only [a-zA-Z0-9][a-zA-Z0-9_.-]+ is allowed"
            )));
        }
    }
    let is_id =
        |id: &str| (8..=64).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_hexdigit());
    match request.snapshot.as_deref().filter(|id| !is_id(id)) {
        Some(id) => Err(ControlError::invalid(format!(
            "invalid snapshot {id:?}: give an ID as \"restic snapshots\" shows it"
        ))),
        None => Ok(()),
    }
}

fn find_idle(state: &State, name: &str) -> Result<Volume, ControlError> {
    let volume = storage::find(state, name)?;
    match storage::busy(state, &volume) {
        Some(reason) => Err(ControlError::FailedPrecondition(reason)),
        None => Ok(volume),
    }
}

fn adopt(
    tx: &mut Tx<'_>,
    name: &str,
    node: &NodeId,
    copy: Option<CopyId>,
) -> Result<(), ControlError> {
    let (mut volume, node) = (find_idle(tx, name)?, super::node::get(tx, node)?);
    let is_owner = volume.owner() == Some(&node.id);
    let old = volume.old_copies.iter().rposition(|old| {
        let is_chosen = copy.as_ref().map_or(!is_owner, |id| *id == old.id);
        is_chosen && old.place.node == node.id && old.fate != Fate::Deleted
    });
    let (id, status) = match old {
        Some(index) => (volume.old_copies.remove(index).id, CopyStatus::Recalled),
        None if copy.is_none() && is_owner && volume.is_present() => return Ok(()),
        None if copy.is_none() && node.has_volume(name) => {
            // What is in the volume gets a new ID, so the former one would name nothing.
            volume.current.take_if(|_| is_owner);
            (CopyId::from_random(tx.random()), CopyStatus::Adopted)
        }
        None => {
            return Err(ControlError::FailedPrecondition(format!(
                "node {} has no such copy of volume {name}: see \"orchctl volume inspect {name}\"",
                node.name()
            )));
        }
    };
    let next = CurrentCopy::new(id, VolumeCopy::on(&node), status);
    volume.replace_copy(Some(next), tx.now());
    volumes::follow_owner(tx, &volume);
    restart_tasks(tx, &volume, |on| is_owner || on != &node.id);
    tx.put(volume);
    Ok(())
}

/// A volume that tasks can use is not given up: a mistyped name would empty a database.
fn forget(tx: &mut Tx<'_>, name: &str) -> Result<(), ControlError> {
    let mut volume = find_idle(tx, name)?;
    let mut tasks = Group::of(tx, [&volume.name]).tasks(tx).into_iter();
    if volumes::unavailability(tx, &volume).is_none() && tasks.any(|task| task.is_serving()) {
        return Err(ControlError::FailedPrecondition(format!(
            "volume {name} is in use and intact: scale its services to 0 before you give it up"
        )));
    }
    // A copy that is missing on a running node cannot be kept.
    volume.current.take_if(|copy| copy.fault.is_some());
    volume.replace_copy(None, tx.now());
    (volume.is_forgotten, volume.outcome) = (true, None);
    volumes::drop_claims(tx, name);
    restart_tasks(tx, &volume, |_| true);
    tx.put(volume);
    Ok(())
}

/// Replaces the tasks that were placed with the former copy, on the nodes that `which` selects.
fn restart_tasks(tx: &mut Tx<'_>, volume: &Volume, which: impl Fn(&NodeId) -> bool) {
    let mut tasks = Group::of(tx, [&volume.name]).tasks(tx);
    tasks.retain(|task| task.is_wanted() && task.occupies_node() && task.node.iter().any(&which));
    let slots = tasks.into_iter();
    let slots = slots.filter_map(|task| Some((task.service()?.clone(), task.slot()?.clone())));
    for (service, slot) in BTreeSet::from_iter(slots) {
        if let Some(service) = tx.service(&service).cloned() {
            orchestrate::restart_slot(tx, &service, &slot);
        }
    }
}

fn remove_old_copies(tx: &mut Tx<'_>, name: &str) -> Result<(), ControlError> {
    let mut volume = find_idle(tx, name)?;
    if !volume.is_present() || volumes::unavailability(tx, &volume).is_some() {
        return Err(ControlError::FailedPrecondition(format!(
            "volume {name} has no usable copy now, so its old copies may be the last ones"
        )));
    }
    for copy in &mut volume.old_copies {
        copy.fate = Fate::Deleted;
    }
    tx.put(volume);
    Ok(())
}

fn remove(tx: &mut Tx<'_>, name: String) -> Result<(), ControlError> {
    let busy = tx
        .volume(&name)
        .and_then(|volume| storage::busy(tx, volume));
    let users = storage::users_by_volume(tx).remove(&name);
    let users = users.map(|users| Vec::from_iter(users).join(", "));
    let in_use = users.map(|users| format!("volume {name} is in use by {users}"));
    if let Some(reason) = busy.or(in_use) {
        return Err(ControlError::FailedPrecondition(reason));
    }
    volumes::drop_claims(tx, &name);
    tx.remove(ObjectKey::Volume(name));
    Ok(())
}

/// Fails if a service cannot have its volume options. The secret is looked up only if it is new to
/// the service, so that a removed one blocks no other change.
pub(super) fn check_volume_options(
    state: &State,
    old: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), ControlError> {
    let options = VolumeOptions::from_store(&spec.labels);
    let is_tracked = options.has_backups() || options.policy.is_some_and(|of| of != Policy::Prefer);
    let obstacle = storage::obstacle(spec).filter(|_| is_tracked);
    let obstacle = obstacle.map(|what| format!("{POLICY} and backups cannot be used with {what}"));
    let repository = &options.method.repository;
    let is_known =
        |old: &ServiceSpec| VolumeOptions::from_store(&old.labels).method.repository == *repository;
    let is_new = options.has_backups() && !old.is_some_and(is_known);
    let secret = is_new.then(|| storage::find_repository(state, repository).err());
    match options.conflict().or(obstacle).or(secret.flatten()) {
        Some(reason) => Err(ControlError::invalid(reason)),
        None => Ok(()),
    }
}

/// Warnings about volume options that do less than they seem to.
pub(super) fn volume_warnings(spec: &ServiceSpec) -> Option<String> {
    let options = VolumeOptions::from_store(&spec.labels);
    let mut mounts = spec.task.container.mounts.iter();
    let has_volume = mounts.any(|mount| mount.local_volume().is_some());
    (options.has_backups() && !has_volume).then(|| {
        "this service has no named local volume to back up: bind mounts are not saved".to_owned()
    })
}

/// Fails if a node has the current copy of a volume that a service needs.
pub(super) fn check_removal(state: &State, node: &Node) -> Result<(), ControlError> {
    let owned = state
        .volumes_on(&node.id)
        .filter(|of| of.owner() == Some(&node.id));
    let used = owned.filter(|volume| !volume.users.is_empty());
    let names: Vec<&str> = used.map(|volume| volume.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let (node, names) = (node.name(), names.join(", "));
    Err(ControlError::FailedPrecondition(format!(
        "node {node} has the only current data of these volumes: {names}. Move them, run \
         \"orchctl volume recover {node}\", or remove the node with --force"
    )))
}
