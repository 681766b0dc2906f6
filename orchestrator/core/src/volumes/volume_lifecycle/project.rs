//! The operations of a project's backups and restores. Its plan decides when each goes on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::conditions::{has_stopped, node_fault};
use super::queue::withdraw_unrequested_backups;
use super::repositories::is_being_created;
use super::{backups, busy, default_repository, find, history, operations, unreadable};
use crate::base::ids::{CopyId, PlanId};
use crate::objects::backups::{ProjectStamp, Purpose};
use crate::objects::operation::{Phase, Restore, RestoreRequest, Work};
use crate::objects::options::volumes::Consistency;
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

/// Begins the backup of a volume, with those of its group that are `wanted` too. Returns `None`
/// while something else goes first.
pub(crate) fn save(
    tx: &mut Tx<'_>,
    name: &String,
    wanted: &BTreeSet<String>,
    stamp: &ProjectStamp,
) -> Result<Option<Arc<Operation>>, String> {
    let volume = find(tx, name).map_err(|error| error.to_string())?;
    let group = Group::of(tx, [name]);
    let mut members = group.volumes().filter(|of| wanted.contains(&of.name));
    if let Some(fault) = members.clone().find_map(|member| fault(tx, member)) {
        return Err(fault);
    }
    let mut method = backups::method(tx, &volume);
    method.repository = default_repository(tx, &volume).ok_or("it has no repository")?;
    let gives_way = |operation: &Arc<Operation>| {
        matches!(
            operation.purpose(),
            Some(Purpose::First | Purpose::Scheduled)
        )
    };
    if is_being_created(tx, &method.repository)
        || group.has_requests()
        || !operations::of_group(tx, &group).iter().all(gives_way)
        || members.any(|member| member.current.is_some() && !member.is_present())
    {
        return Ok(None);
    }
    withdraw_unrequested_backups(tx, name);
    let volume = find(tx, name).map_err(|error| error.to_string())?;
    if let Some(reason) = unreadable(tx, &volume) {
        return Err(reason);
    }
    let names = backups::companions(tx, &volume, |other| wanted.contains(&other.name));
    // A stopped or sleeping service runs no hook, and may start while restic reads its files.
    if method.consistency == Consistency::Hook && backups::hooks(tx, &names).is_err() {
        method.consistency = Consistency::Pause;
    }
    let order = backups::Order {
        volume: &volume,
        names: &names,
        method,
        purpose: Purpose::Command,
        project: Some(stamp.clone()),
    };
    let id = CopyId::from_random(tx.random());
    backups::begin_backup(tx, id.clone(), order)?;
    Ok(tx.operation(&id).cloned())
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
        backups::track_for_restore(tx, request.target());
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
        let names = BTreeSet::from_iter(snapshots.keys().cloned());
        let source = backups::restore_source(tx, names.iter()).map_err(naming)?;
        let target = backups::restore_target(tx, &volume, &group, None).map_err(naming)?;
        if let Some(reason) = operations::other_user(tx, &target, &names) {
            return Err(reason);
        }
        let work = Work::Restore(Restore {
            snapshots,
            is_automatic: false,
            plan: Some(plan.clone()),
        });
        let id = CopyId::from_random(tx.random());
        operations::begin(tx, id, work, names, (source.as_ref(), &target));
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
