//! Takes operations through their phases. One entry of the log commits or aborts each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{change, find, moves, repositories};
use crate::ids::{CopyId, NodeId};
use crate::objects::node::Availability;
use crate::objects::operation::{OperationEvent, Phase, Work};
use crate::objects::volume::{
    CopyStatus, CurrentCopy, Fate, OldCopy, OperationKind, Outcome, Retry, Snapshot,
};
use crate::objects::{Meta, Operation, Takeover, Task, Volume, VolumeCopy};
use crate::planted::{self, Fault};
use crate::refusal::ControlError;
use crate::schedule::may_run_on;
use crate::store::{ObjectKey, State, Tx};
use crate::task_state::{DesiredState, TaskState};
use crate::volumes::{self, Group};

const FIRST_RETRY: Duration = Duration::from_secs(60);
const MAX_RETRY: Duration = Duration::from_secs(3600);
/// How long a replica that has crashed during the pre-copy waits for the move.
const MAX_CRASH_WAIT: Duration = Duration::from_secs(30);
const CANCELED: &str = "it was canceled";

/// An attempt may stop the tasks for a while, so repeated failures are tried less and less often.
pub(super) fn retry_delay(failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
    FIRST_RETRY.saturating_mul(factor).min(MAX_RETRY)
}

pub(super) fn begin(
    tx: &mut Tx<'_>,
    work: Work,
    volumes: BTreeSet<String>,
    (source, worker): (Option<&NodeId>, &NodeId),
) -> CopyId {
    let id = CopyId::from_random(tx.random());
    for name in &volumes {
        change(tx, name, |_, volume| volume.operation = Some(id.clone()));
    }
    tx.put(Operation {
        id: id.clone(),
        meta: Meta::default(),
        work,
        volumes,
        source: source.cloned(),
        worker: worker.clone(),
        phase: Phase::Preparing,
        progress: None,
    });
    id
}

/// Ends the phases that wait for tasks, and aborts the operations that cannot succeed.
pub(super) fn advance(tx: &mut Tx<'_>) {
    for operation in Vec::from_iter(tx.operations().cloned()) {
        let group = Group::of(tx, &operation.volumes);
        let tasks: Vec<Arc<Task>> = group.tasks(tx).into_iter().cloned().collect();
        let fault = node_fault(tx, &operation).or_else(|| task_fault(tx, &operation, &group));
        if let Some(fault) = fault {
            abort(tx, &operation, fault);
        } else if operation.phase == Phase::Prepared && may_stop(tx, &operation, &tasks) {
            enter(tx, &operation, Phase::Stopping);
        } else if operation.phase == Phase::Stopping && has_stopped(tx, &operation) {
            match operation.kind() {
                OperationKind::Restore => commit(tx, &operation),
                OperationKind::Move | OperationKind::Backup => {
                    enter(tx, &operation, Phase::Finishing);
                }
            }
        }
    }
}

/// An operation outlasts a short outage, unless tasks are waiting for it.
fn node_fault(state: &State, operation: &Operation) -> Option<String> {
    let is_restore = operation.kind() == OperationKind::Restore;
    let mut needed = operation.nodes();
    needed.find_map(|id| {
        if is_restore && *id != operation.worker {
            return None;
        }
        let Some(node) = state.node(id) else {
            return Some("one of its nodes was removed".to_owned());
        };
        let is_working = node.may_serve() && node.unfit.is_none();
        let is_down = node.is_lost() || (operation.excludes_tasks() && !is_working);
        let is_closed = operation.kind() != OperationKind::Backup
            && *id == operation.worker
            && node.spec.availability != Availability::Active
            && Some(id) != operation.source.as_ref();
        let name = node.name();
        (is_down.then(|| format!("node {name} is down")))
            .or_else(|| is_closed.then(|| format!("node {name} takes no new tasks")))
    })
}

/// Why a move that has stopped nothing yet must not continue.
fn task_fault(state: &State, operation: &Operation, group: &Group) -> Option<String> {
    let Work::Move { is_automatic } = operation.work else {
        return None;
    };
    if operation.phase > Phase::Prepared {
        return None;
    }
    let source = state.node(operation.source.as_ref()?)?;
    let target = state.node(&operation.worker)?;
    if is_automatic && !moves::should_move(state, group, source) {
        return Some("it is no longer needed".to_owned());
    }
    let name = target.name();
    let mut services = group.services(state).into_iter();
    if let Some(service) = services.find(|of| !may_run_on(&of.spec.task.placement, target)) {
        let service = &service.spec.name;
        return Some(format!(
            "node {name} does not meet the constraints of {service}"
        ));
    }
    group.tasks(state).into_iter().find_map(|task| {
        let is_rejected = task.node.as_ref() == Some(&target.id)
            && task.meta.created_at >= operation.meta.created_at
            && task.has_failed();
        let error = &task.status.error;
        let has_no_room = task.is_wanted() && crate::schedule::is_refused_by_target(task);
        let has_no_address = task.is_wanted()
            && (task.takeover, task.status.state) == (Some(Takeover::Move), TaskState::New)
            && !error.is_empty();
        (is_rejected || has_no_room || has_no_address)
            .then(|| format!("node {name} cannot run a task: {error}"))
    })
}

/// Whether every replica of a move is prepared on the target, and no job would be interrupted.
fn may_stop(state: &State, operation: &Operation, tasks: &[Arc<Task>]) -> bool {
    let is_up = |task: &Task| {
        let node = task.node.as_ref().and_then(|id| state.node(id));
        node.is_some_and(|node| node.may_serve())
    };
    let is_replacement = |old: &Task, new: &Task| {
        (new.service(), new.slot()) == (old.service(), old.slot())
            && new.is_wanted()
            && new.node.as_ref() == Some(&operation.worker)
            && new.status.state == TaskState::Ready
    };
    let mut active = tasks
        .iter()
        .filter(|task| may_write(task) && task.is_wanted());
    active.all(|task| match (task.runs_once, operation.kind()) {
        (true, _) => !is_up(task),
        (false, OperationKind::Move) => tasks.iter().any(|new| is_replacement(task, new)),
        (false, OperationKind::Backup | OperationKind::Restore) => true,
    })
}

/// A task that is only prepared does not start without the leader.
fn may_write(task: &Task) -> bool {
    task.occupies_node() && task.desired != DesiredState::Ready
}

/// Looks at all tasks of the source, because those of a removed service are in no group. A restore
/// does not wait for a node that is down: the user has given up its data.
fn has_stopped(state: &State, operation: &Operation) -> bool {
    let source = operation.source.as_ref().and_then(|id| state.node(id));
    let Some(source) = source.filter(|node| node.may_serve()) else {
        return true;
    };
    let is_writer = |task: &Arc<Task>| {
        may_write(task)
            && volumes::replica(task).is_some()
            && !task.local_volumes().is_disjoint(&operation.volumes)
    };
    planted::is(Fault::CopyWhileWriting) || !state.tasks_on(&source.id).any(is_writer)
}

fn enter(tx: &mut Tx<'_>, operation: &Operation, phase: Phase) {
    tx.put(Operation {
        phase,
        ..operation.clone()
    });
}

pub(super) fn report(
    tx: &mut Tx<'_>,
    node: &NodeId,
    (id, phase): (&CopyId, Phase),
    event: OperationEvent,
) {
    let known = tx.operation(id).filter(|known| known.worker == *node);
    let Some(mut operation) = known.map(|known| Operation::clone(known)) else {
        return;
    };
    match event {
        OperationEvent::Failed(error) => abort(tx, &operation, error),
        _ if phase != operation.phase => {}
        OperationEvent::Progress(_) if has_crashed_replica(tx, &operation) => {
            abort(
                tx,
                &operation,
                "a task has ended during the copy".to_owned(),
            );
        }
        OperationEvent::Progress(mut progress) => {
            progress.downtime = operation.progress.and_then(|known| known.downtime);
            operation.progress = Some(progress);
            tx.put(operation);
        }
        OperationEvent::Saved { snapshots, message } => saved(tx, &operation, &snapshots, &message),
        OperationEvent::Done(progress) => {
            operation.progress = Some(progress);
            match (phase, operation.kind()) {
                (Phase::Preparing, _) => enter(tx, &operation, Phase::Prepared),
                (Phase::Finishing, OperationKind::Move) => commit(tx, &operation),
                (Phase::Finishing, _) => enter(tx, &operation, Phase::Uploading),
                (Phase::Prepared | Phase::Stopping | Phase::Uploading, _) => {}
            }
        }
    }
}

/// The replacement of such a replica waits on the target, which takes too long for a large volume.
/// Only the first attempt gives way, so that a service that keeps crashing can be moved.
fn has_crashed_replica(tx: &Tx<'_>, operation: &Operation) -> bool {
    if operation.kind() != OperationKind::Move || operation.phase != Phase::Preparing {
        return false;
    }
    let group = Group::of(tx, &operation.volumes);
    let has_crashed = |task: &&Arc<Task>| {
        !task.runs_once
            && task.status.state == TaskState::Failed
            && task.status.since > operation.meta.created_at
            && tx.now().since(task.status.since) > MAX_CRASH_WAIT
    };
    group.volumes().all(|volume| volume.retry.is_none()) && group.tasks(tx).iter().any(has_crashed)
}

/// Makes the worker's copies the current ones. There is no way back.
fn commit(tx: &mut Tx<'_>, operation: &Operation) {
    let Some(place) = tx.node(&operation.worker).map(|node| VolumeCopy::on(node)) else {
        return;
    };
    repositories::remember(tx, operation);
    let (now, host) = (tx.now(), &place.hostname);
    let copy = CurrentCopy::new(operation.id.clone(), place.clone(), CopyStatus::Staged);
    let result = operation.progress.as_ref().map_or("", |of| &of.message);
    let is_move = operation.kind() == OperationKind::Move;
    let message = match is_move {
        true => format!("moved to {host}: {result}"),
        false => format!("restored on {host}: {result}"),
    };
    end(tx, operation, Ok(message), |volume| match is_move {
        true => volume.retire_copy(Some(copy.clone()), now),
        false => volume.replace_copy(Some(copy.clone()), now),
    });
    for name in &operation.volumes {
        if let Some(volume) = tx.volume(name).cloned() {
            volumes::follow_owner(tx, &volume);
        }
    }
}

fn saved(
    tx: &mut Tx<'_>,
    operation: &Operation,
    snapshots: &BTreeMap<String, String>,
    message: &str,
) {
    let Work::Backup(backup) = &operation.work else {
        return;
    };
    repositories::remember(tx, operation);
    end(tx, operation, Ok(message.to_owned()), |volume| {
        if backup.method.keep.is_empty() {
            volume.backups.retention_error = None;
        }
        if let Some(id) = snapshots.get(&volume.name) {
            volume.backups.error = None;
            volume.backups.last = Some(Snapshot {
                id: id.clone(),
                repository: backup.method.repository.clone(),
                taken_at: operation.meta.created_at,
            });
        }
    });
}

/// The current copies stay, and the worker deletes what it has made.
fn abort(tx: &mut Tx<'_>, operation: &Operation, error: String) {
    let (now, kind) = (tx.now(), operation.kind());
    let worker = tx.node(&operation.worker).map(|node| VolumeCopy::on(node));
    let made = worker.filter(|_| kind != OperationKind::Backup);
    end(tx, operation, Err(error.clone()), |volume| {
        volume.aborts += 1;
        volume.old_copies.extend(made.clone().map(|place| OldCopy {
            id: operation.id.clone(),
            place,
            since: now,
            fate: Fate::Deleted,
        }));
        let failures = volume.retry.as_ref().map_or(0, |retry| retry.failures) + 1;
        match kind {
            OperationKind::Backup => volume.backups.error = Some(error.clone()),
            OperationKind::Restore => {}
            OperationKind::Move => {
                volume.retry = Some(Retry {
                    at: (error != CANCELED).then(|| now + retry_delay(failures)),
                    failures,
                    target: operation.worker.clone(),
                    error: error.clone(),
                });
            }
        }
    });
}

fn end(
    tx: &mut Tx<'_>,
    operation: &Operation,
    result: Result<String, String>,
    edit: impl Fn(&mut Volume),
) {
    let outcome = Outcome {
        id: operation.id.clone(),
        kind: operation.kind(),
        at: tx.now(),
        is_success: result.is_ok(),
        message: result.unwrap_or_else(|error| error),
    };
    for name in &operation.volumes {
        change(tx, name, |_, volume| {
            (volume.operation, volume.outcome) = (None, Some(outcome.clone()));
            volume.is_queued = false;
            edit(volume);
        });
    }
    tx.remove(ObjectKey::Operation(operation.id.clone()));
}

/// Aborts the operation of a volume.
pub(crate) fn cancel(tx: &mut Tx<'_>, name: &str) -> Result<(), ControlError> {
    let operation = find(tx, name)?.operation;
    let operation = operation.and_then(|id| tx.operation(&id)).cloned();
    let idle = || format!("no move, backup or restore of volume {name} is in progress");
    let operation = operation.ok_or_else(|| ControlError::FailedPrecondition(idle()))?;
    abort(tx, &operation, CANCELED.to_owned());
    Ok(())
}
