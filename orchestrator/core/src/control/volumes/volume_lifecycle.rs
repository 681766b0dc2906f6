//! Tracked volumes: what users ask for, and the checks of a service's volume options.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::base::ids::{CopyId, NodeId};
use crate::control::ControlError;
use crate::objects::operation::Request;
use crate::objects::options::volumes::{POLICY, Policy};
use crate::objects::volume::Fate;
use crate::objects::{Node, ServiceSpec, Volume};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::{self, Group};
use crate::volumes::volume_lifecycle::kept::{companions, is_adopted, replaced_by_restore};
use crate::volumes::volume_lifecycle::{self, RestoreRequest, Source, Switch, clones};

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
    /// Begins a move, backup or restore when the operation before it has ended.
    Enqueue(Request),
    /// Reads its default snapshot back.
    Verify(String),
    /// Copies it to a volume with a `new_name`, when it is idle.
    Clone { name: String, new_name: String },
}

impl VolumeCommand {
    /// The same command, which waits for its turn if it begins an operation.
    #[must_use]
    pub fn queued(self) -> Self {
        match self {
            Self::Move { name, to } => Self::Enqueue(Request::Move { name, to }),
            Self::Backup { name, repository } => {
                Self::Enqueue(Request::Backup { name, repository })
            }
            Self::Restore(request) => Self::Enqueue(Request::Restore(request)),
            Self::Cancel(_)
            | Self::Adopt { .. }
            | Self::Forget(_)
            | Self::RemoveOldCopies(_)
            | Self::Remove(_)
            | Self::Verify(_)
            | Self::Clone { .. }
            | Self::Enqueue(_) => self,
        }
    }
}

/// Runs a command; returns the operation that it has begun.
pub(crate) fn run(tx: &mut Tx<'_>, command: VolumeCommand) -> Result<Option<CopyId>, ControlError> {
    match command {
        VolumeCommand::Move { name, to } => {
            volume_lifecycle::begin(tx, &Request::Move { name, to }).map(Some)
        }
        VolumeCommand::Backup { name, repository } => {
            volume_lifecycle::begin(tx, &Request::Backup { name, repository }).map(Some)
        }
        VolumeCommand::Restore(request) => {
            check_restore(&request)?;
            volume_lifecycle::begin(tx, &Request::Restore(request)).map(Some)
        }
        VolumeCommand::Enqueue(request) => {
            if let Request::Restore(restore) = &request {
                check_restore(restore)?;
            }
            volume_lifecycle::enqueue(tx, request).map(Some)
        }
        VolumeCommand::Verify(name) => volume_lifecycle::verify(tx, &name).map(Some),
        VolumeCommand::Clone { name, new_name } => {
            check_name(&new_name)?;
            clones::clone_volume(tx, name, new_name)
        }
        VolumeCommand::Cancel(name) => volume_lifecycle::cancel(tx, &name).map(|()| None),
        VolumeCommand::Adopt { name, node, copy } => adopt(tx, &name, &node, copy).map(|()| None),
        VolumeCommand::Forget(name) => forget(tx, &name).map(|()| None),
        VolumeCommand::RemoveOldCopies(name) => remove_old_copies(tx, &name).map(|()| None),
        VolumeCommand::Remove(name) => remove(tx, name).map(|()| None),
    }
}

fn check_name(name: &str) -> Result<(), ControlError> {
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
    Ok(())
}

/// Both become arguments of programs and parts of paths.
pub(crate) fn check_restore(request: &RestoreRequest) -> Result<(), ControlError> {
    if request.new_name.is_some() && !request.companions.is_empty() {
        let reason = "only a single volume can be restored under another name";
        return Err(ControlError::invalid(reason));
    }
    let names = request.new_name.iter().chain([&request.name]);
    for name in names.chain(request.companions.keys()) {
        check_name(name)?;
    }
    let is_id =
        |id: &str| (8..=64).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_hexdigit());
    let mut ids = request.snapshot.iter().chain(request.companions.values());
    match ids.find(|id| !is_id(id)) {
        Some(id) => Err(ControlError::invalid(format!(
            "invalid snapshot {id:?}: give an ID as \"restic snapshots\" shows it"
        ))),
        None => Ok(()),
    }
}

/// A restore leaves an old copy also of a volume whose policy keeps no record.
fn track_copies(tx: &mut Tx<'_>, name: &str) {
    if !volume_binding::sightings(tx, name).is_empty() {
        volume_lifecycle::ensure_record(tx, name);
    }
}

fn find_idle(state: &State, name: &str) -> Result<Volume, ControlError> {
    let volume = volume_lifecycle::find(state, name)?;
    let unattended = volume_binding::unattended_owner(state, &volume);
    let unattended = unattended.map(|why| format!("tasks may still write to {name}: {why}"));
    match volume_lifecycle::busy(state, &volume).or(unattended) {
        Some(reason) => Err(ControlError::FailedPrecondition(reason)),
        None => Ok(volume),
    }
}

fn adopt(
    tx: &mut Tx<'_>,
    name: &String,
    node: &NodeId,
    copy: Option<CopyId>,
) -> Result<(), ControlError> {
    track_copies(tx, name);
    volume_lifecycle::abort_stuck(tx, name);
    let (volume, node) = (
        find_idle(tx, name)?,
        crate::control::membership::node::get(tx, node)?,
    );
    let copy = copy.or_else(|| replaced_by_restore(&volume, &node));
    if is_adopted(&volume, &node, copy.as_ref()) {
        return Ok(());
    }
    let companions = companions(tx, &volume, &node, copy.as_ref())?.into_iter();
    let copies = companions.map(|(name, copy)| (name, Some(copy)));
    let copies = copies.chain([(name.clone(), copy)]).collect();
    switch(
        tx,
        Source::Kept {
            copies,
            on: node.id.clone(),
        },
    )
}

fn switch(tx: &mut Tx<'_>, source: Source) -> Result<(), ControlError> {
    Switch::by_user(tx, source).map_err(ControlError::FailedPrecondition)
}

/// A volume that tasks can use is not given up: a mistyped name would empty a database.
fn forget(tx: &mut Tx<'_>, name: &String) -> Result<(), ControlError> {
    volume_lifecycle::abort_stuck(tx, name);
    let volume = find_idle(tx, name)?;
    let mut tasks = Group::of(tx, [&volume.name]).tasks(tx).into_iter();
    if volume_binding::unavailability(tx, &volume).is_none() && tasks.any(|task| task.is_active()) {
        return Err(ControlError::FailedPrecondition(format!(
            "volume {name} is in use and intact: scale its services to 0 before you give it up"
        )));
    }
    switch(tx, Source::Empty(BTreeSet::from([name.clone()])))
}

fn remove_old_copies(tx: &mut Tx<'_>, name: &str) -> Result<(), ControlError> {
    track_copies(tx, name);
    let mut volume = find_idle(tx, name)?;
    if !volume.is_present() || volume_binding::unavailability(tx, &volume).is_some() {
        return Err(ControlError::FailedPrecondition(format!(
            "volume {name} has no usable copy now, so its old copies may be the last ones"
        )));
    }
    for copy in &mut volume.old_copies {
        (copy.fate, copy.is_removed_by_user) = (Fate::Deleted, true);
    }
    tx.put(volume);
    Ok(())
}

/// Checks that the cluster has no use for a volume.
///
/// # Errors
///
/// When a service mounts it, or an operation is in progress that does not give way.
pub fn check_volume_removal(state: &State, name: &str) -> Result<(), ControlError> {
    let record = state.volume_by_name(name);
    let operation = record.and_then(|volume| state.operation(volume.operation.as_ref()?));
    let busy = if operation.is_some_and(|operation| operation.is_unrequested_backup()) {
        None
    } else {
        record.and_then(|volume| volume_lifecycle::busy(state, volume))
    };
    let users = volume_lifecycle::users_by_volume(state, [name]).remove(name);
    let users = users.map(|users| Vec::from_iter(users).join(", "));
    let in_use = users.map(|users| format!("volume {name} is in use by {users}"));
    if let Some(reason) = busy.or(in_use) {
        return Err(ControlError::FailedPrecondition(reason));
    }
    Ok(())
}

fn remove(tx: &mut Tx<'_>, name: String) -> Result<(), ControlError> {
    check_volume_removal(tx, &name)?;
    volume_lifecycle::withdraw_unrequested_backups(tx, &name);
    volume_lifecycle::remove_record(tx, name);
    Ok(())
}

/// Fails if a service cannot have its volume options. The secret is looked up only if it is new to
/// the service, so that a removed one blocks no other change.
pub(crate) fn check_volume_options(
    state: &State,
    old: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), ControlError> {
    let options = &spec.options().volumes;
    check_volume_labels(state, old, spec)?;
    let repository = &options.method.repository;
    let is_known = |old: &ServiceSpec| old.options().volumes.method.repository == *repository;
    let is_new = options.has_backups() && !old.is_some_and(is_known);
    if is_new {
        volume_lifecycle::find_repository(state, repository).map_err(ControlError::invalid)?;
        volume_lifecycle::check_backup_target(state, repository).map_err(ControlError::invalid)?;
    }
    Ok(())
}

/// The same without the secret, which a deployment may be about to create.
pub(crate) fn check_volume_labels(
    state: &State,
    old: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Result<(), ControlError> {
    let options = &spec.options().volumes;
    let is_tracked = options.has_backups() || options.policy.is_some_and(|of| of != Policy::Prefer);
    let obstacle = volume_lifecycle::obstacle(spec).filter(|_| is_tracked);
    let obstacle = obstacle.map(|what| format!("{POLICY} and backups cannot be used with {what}"));
    let refusal = options.conflict().or(obstacle);
    match refusal.or_else(|| super::recovery::refusal(state, old, spec)) {
        Some(reason) => Err(ControlError::invalid(reason)),
        None => Ok(()),
    }
}

/// Warnings about volume options that do less than they seem to.
pub(crate) fn volume_warnings(spec: &ServiceSpec) -> Option<String> {
    let options = &spec.options().volumes;
    let mounts = spec.task.container.mounts.iter();
    let mut local = mounts
        .filter(|mount| mount.local_volume().is_some())
        .peekable();
    let warning = match local.peek() {
        None => {
            "this service has no named local volume to back up: bind mounts are not saved".into()
        }
        Some(_) => format!(
            "volume {} has driver options, so it is not backed up",
            local
                .find(|mount| mount.has_driver_options())?
                .local_volume()?
        ),
    };
    options.has_backups().then_some(warning)
}

/// Fails if a node has the current copy of a volume that a service needs.
pub(crate) fn check_removal(state: &State, node: &Node) -> Result<(), ControlError> {
    let mut used = Vec::from_iter(state.volumes_on(&node.id));
    used.retain(|volume| volume.owner() == Some(&node.id) && !volume.users.is_empty());
    let names: Vec<&str> = used.iter().map(|volume| volume.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let has_source = |volume: &Volume| {
        !volume.old_copies.is_empty()
            || volume_lifecycle::default_repository(state, volume).is_some()
    };
    let (host, names) = (node.name(), names.join(", "));
    let way_out = if node.provides_volumes() {
        "Move them".to_owned()
    } else if node.may_run_unattended() {
        format!("{host} still answers probes: start its orchd")
    } else if used.iter().any(|volume| has_source(volume)) {
        format!("If its disk is lost, run \"orchctl volume recover {host}\"")
    } else {
        format!("They have no backup: bring {host} back")
    };
    Err(ControlError::FailedPrecondition(format!(
        "node {host} has the only current data of these volumes: {names}. {way_out}, or remove the \
         node with --force. A host that is added again with its disk brings its data back"
    )))
}
