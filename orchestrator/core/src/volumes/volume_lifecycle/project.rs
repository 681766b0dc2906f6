//! The operations of a project's backups and restores. Its plan decides when each goes on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::conditions::{has_stopped, node_fault};
use super::queue::withdraw_unrequested_backups;
use super::record::{busy, find};
use super::replacement::Initiator;
use super::repositories::default_repository;
use super::repositories::is_being_created;
use super::switch::{Source, Switch};
use super::{backups, checkpoints, history, operations, restores};
use crate::base::ids::{CopyId, PlanId};
use crate::objects::backups::{ProjectStamp, Purpose};
use crate::objects::operation::{Phase, RestoreRequest};
use crate::objects::volume::CopyStatus;
use crate::objects::{Operation, Volume};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::{Group, awaits_lease, unavailability};

/// Why a volume's node can neither read it nor put it in place, however long one waits.
pub(crate) fn fault(state: &State, volume: &Volume) -> Option<String> {
    let reason = unavailability(state, volume).or_else(|| {
        let node = state.node(volume.owner()?)?;
        let cause = &node.unfit.as_ref()?.cause;
        Some(format!("its node {} is unfit: {cause}", node.name()))
    });
    Some(format!("volume {}: {}", volume.name, reason?))
}

/// Begins the backups of those of these volumes for which nothing else goes first. Those that share
/// the freeze begin all at once. Returns the operation of each, or why it has none.
pub(crate) fn save(
    tx: &mut Tx<'_>,
    names: &BTreeSet<String>,
    stamp: &ProjectStamp,
) -> BTreeMap<String, Result<CopyId, String>> {
    let volumes = names.iter().filter_map(|name| tx.volume(name));
    let (paused, others): (Vec<_>, Vec<_>) = volumes.partition(|it| checkpoints::pauses(tx, it));
    let name = |volume: &&Arc<Volume>| volume.name.clone();
    let mut free = BTreeSet::from_iter(paused.iter().map(name));
    if !paused.iter().all(|it| is_free(tx, it)) || !checkpoints::has_room(tx, &free) {
        free.clear();
    }
    free.extend(others.iter().filter(|it| is_free(tx, it)).map(name));
    for name in &free {
        withdraw_unrequested_backups(tx, name);
    }
    checkpoints::begin(tx, &free, stamp, Purpose::Command)
}

fn is_free(state: &State, volume: &Volume) -> bool {
    let group = Group::of(state, [&volume.name]);
    !default_repository(state, volume).is_some_and(|secret| is_being_created(state, &secret))
        && !group.has_requests()
        && operations::of_group(state, &group)
            .iter()
            .all(|it| it.is_unrequested_backup())
        && (volume.current.is_none() || volume.is_present())
}

/// Begins a restore for each group of these volumes. They go no further than `Prepared` by
/// themselves.
pub(crate) fn stage(
    tx: &mut Tx<'_>,
    plan: &PlanId,
    requests: &[RestoreRequest],
) -> Result<(), String> {
    let mut choices = BTreeMap::new();
    for request in requests {
        restores::track_for_restore(tx, request.target());
        history::pin(tx, request);
        withdraw_unrequested_backups(tx, request.target());
        choices.insert(request.target().clone(), backups::choice(tx, request)?);
    }
    for request in requests {
        let group = Group::of(tx, [request.target()]);
        let snapshots = group
            .volumes()
            .filter_map(|member| choices.remove_entry(&member.name));
        let snapshots = BTreeMap::from_iter(snapshots);
        if snapshots.is_empty() {
            continue;
        } else if let Some(reason) = group.volumes().find_map(|member| busy(tx, member)) {
            return Err(reason);
        }
        let volume = find(tx, request.target()).map_err(|error| error.to_string())?;
        let naming = |reason| format!("volume {}: {reason}", volume.name);
        let to = restores::restore_target(tx, &volume, &group, None).map_err(naming)?;
        let switch = Switch {
            by: Initiator::Plan(plan.clone()),
            source: Source::Snapshots {
                choices: snapshots,
                to,
            },
        };
        let id = CopyId::from_random(tx.random());
        switch.begin(tx, id).map_err(naming)?;
    }
    Ok(())
}

/// The restores of a plan.
pub(crate) fn operations_of_plan(state: &State, plan: &PlanId) -> Vec<Arc<Operation>> {
    let own = state.operations().filter(|of| of.plan() == Some(plan));
    own.cloned().collect()
}

/// The same, unless that of one of these volumes has been aborted or is about to be.
fn intact_operations(
    state: &State,
    plan: &PlanId,
    names: &BTreeSet<String>,
) -> Result<Vec<Arc<Operation>>, String> {
    let operations = operations_of_plan(state, plan);
    for name in names {
        let reason = match operations.iter().find(|of| of.volumes.contains(name)) {
            Some(operation) => node_fault(state, operation, operation.phase >= Phase::Prepared),
            None => {
                let outcome = state.volume(name).and_then(|of| of.outcome.as_ref());
                Some(outcome.map_or("it was removed".to_owned(), |of| of.message.clone()))
            }
        };
        if let Some(reason) = reason {
            return Err(format!("volume {name}: {reason}"));
        }
    }
    Ok(operations)
}

/// Whether all snapshots of a plan are complete on their nodes.
pub(crate) fn is_staged(
    state: &State,
    plan: &PlanId,
    names: &BTreeSet<String>,
) -> Result<bool, String> {
    let operations = intact_operations(state, plan, names)?;
    Ok(operations.iter().all(|of| of.phase >= Phase::Prepared))
}

/// Commits all restores of a plan at once, when no task has their volumes. Returns whether it has.
pub(crate) fn commit(
    tx: &mut Tx<'_>,
    plan: &PlanId,
    names: &BTreeSet<String>,
) -> Result<bool, String> {
    let operations = intact_operations(tx, plan, names)?;
    if operations.iter().any(|of| awaits_lease(tx, of)) {
        return Ok(false);
    }
    if operations.iter().all(|of| has_stopped(tx, of)) {
        for operation in &operations {
            operations::commit(tx, operation);
        }
        return Ok(true);
    }
    // A service outside of the project has one of the volumes.
    for operation in operations.iter().filter(|of| of.phase < Phase::Stopping) {
        operations::enter(tx, operation, Phase::Stopping);
    }
    Ok(false)
}

/// Whether the nodes have put the current copies of these volumes in place.
pub(crate) fn is_installed(state: &State, names: &BTreeSet<String>) -> Result<bool, String> {
    let mut awaited = Vec::from_iter(names.iter().filter_map(|name| state.volume(name)));
    awaited.retain(|volume| {
        let mut current = volume.current.iter();
        current.any(|copy| matches!(copy.status, CopyStatus::Staged | CopyStatus::Recalled))
    });
    match awaited.iter().find_map(|volume| fault(state, volume)) {
        Some(fault) => Err(fault),
        None => Ok(awaited.is_empty()),
    }
}

/// Aborts the restores of a plan that has failed or was canceled.
pub(crate) fn abort(tx: &mut Tx<'_>, plan: &PlanId) {
    for operation in operations_of_plan(tx, plan) {
        let first = operation.volumes.first();
        if let Some(volume) = first.and_then(|name| tx.volume(name)).cloned() {
            operations::cancel(tx, &volume);
        }
    }
}
