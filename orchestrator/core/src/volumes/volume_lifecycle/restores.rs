//! Turns a user's request for a restore into a switch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::backups::choice;
use super::record::{busy, find};
use super::replacement::Initiator;
use super::switch::{self, Source, Switch};
use super::{moves, operations, repositories, tracking};
use crate::base::ids::{CopyId, NodeId};
use crate::base::refusal::ControlError;
use crate::base::scope::{Scope, Unit};
use crate::objects::Volume;
use crate::objects::operation::{RestoreRequest, SnapshotChoice};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::{Group, unavailability};

/// The snapshots that a request names, by the volume to restore.
fn named_choices(
    state: &State,
    request: &RestoreRequest,
) -> Result<BTreeMap<String, SnapshotChoice>, String> {
    let lead = choice(state, request)?;
    let repository = state
        .file(&lead.secret)
        .map(|secret| secret.spec.name.clone());
    let mut choices = BTreeMap::new();
    for (name, snapshot) in &request.companions {
        let request = RestoreRequest {
            name: name.clone(),
            repository: repository.clone(),
            snapshot: Some(snapshot.clone()),
            ..RestoreRequest::default()
        };
        choices.insert(name.clone(), choice(state, &request)?);
    }
    choices.insert(request.target().clone(), lead);
    Ok(choices)
}

/// Gives a volume a record, with the services that mount it: they decide about its node.
pub(super) fn track_for_restore(tx: &mut Tx<'_>, name: &String) {
    if tx.volume(name).is_none() {
        tracking::ensure_record(tx, name);
        let units = tx.tasks_mounting(name).map(|task| Unit::of(task));
        let scope = Scope::Only(units.collect());
        for service in Vec::from_iter(scope.services(tx).cloned()) {
            tracking::add_user(tx, &service);
        }
    }
    operations::abort_stuck(tx, name);
}

/// Restores the volumes that a request names. If they change their node, the others of their group
/// there are restored with them.
pub(super) fn restore(
    tx: &mut Tx<'_>,
    id: CopyId,
    request: &RestoreRequest,
) -> Result<(), ControlError> {
    let name = request.target();
    let refuse = |why: String| {
        ControlError::FailedPrecondition(format!("cannot restore {}: {why}", request.name))
    };
    let mut snapshots = named_choices(tx, request).map_err(refuse)?;
    let named = BTreeSet::from_iter(snapshots.keys().cloned());
    named.iter().for_each(|name| track_for_restore(tx, name));
    let (volume, group) = (find(tx, name)?, Group::of(tx, &named));
    if let Some(reason) = group.volumes().find_map(|volume| busy(tx, volume)) {
        return Err(refuse(reason));
    }
    switch::check_writers(tx, &named).map_err(refuse)?;
    let source = switch::owner(tx, &named).map_err(refuse)?;
    let source = source.as_ref();
    let target = restore_target(tx, &volume, &group, request.node.as_ref()).map_err(refuse)?;
    let is_left = |other: &&Arc<Volume>| {
        // A group that is split already needs a restore or a move for each part. Only a user's
        // choice of a node must not lead away from the intact ones.
        let is_apart = other.owner() != source
            && (request.node.is_none() || unavailability(tx, other).is_some());
        !named.contains(&other.name)
            && other.owner().is_some_and(|node| *node != target)
            && !is_apart
    };
    for other in group.volumes().filter(is_left) {
        let repository_of = |volume| repositories::default_repository(tx, volume);
        let shares_repository = repository_of(other) == repository_of(&volume);
        let request = RestoreRequest {
            name: other.name.clone(),
            repository: request.repository.clone().filter(|_| shares_repository),
            ..RestoreRequest::default()
        };
        let own = choice(tx, &request)
            .ok()
            .filter(|_| other.owner() == source);
        let mut own = own.ok_or_else(|| {
            refuse(format!(
                "volume {0} must be on the same node, and cannot be restored with it: move it, or \
                 give up its data with \"orchctl volume forget {0}\"",
                other.name
            ))
        })?;
        own.is_companion = true;
        snapshots.insert(other.name.clone(), own);
    }
    let source = Source::Snapshots {
        choices: snapshots,
        to: target,
    };
    let switch = Switch {
        by: Initiator::User,
        source,
    };
    switch.begin(tx, id).map_err(refuse)
}

/// The node `to`, or else the one with the rest of the group, the volume's own, or the best one.
pub(super) fn restore_target(
    tx: &Tx<'_>,
    volume: &Volume,
    group: &Group,
    to: Option<&NodeId>,
) -> Result<NodeId, String> {
    let is_allowed = |id: &NodeId| to.is_none_or(|to| to == id);
    let intact = group
        .volumes()
        .filter(|member| unavailability(tx, member).is_none());
    let mut homes = intact
        .filter_map(|member| member.owner())
        .chain(volume.owner());
    let is_up = |id: &NodeId| tx.node(id).is_some_and(|node| node.provides_volumes());
    match homes.find(|id| is_up(id) && is_allowed(id)) {
        Some(home) => Ok(home.clone()),
        // The nodes of a rehearsal lack the names and labels that constraints ask for.
        None if tx.is_rehearsal() => moves::choose(tx, group, is_allowed)
            .or_else(|_| moves::choose(tx, &Group::default(), is_allowed)),
        None => moves::choose(tx, group, is_allowed),
    }
}
