//! Takes operations through their phases. One entry of the log commits or aborts each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::conditions::{has_stopped, node_fault, outage_behind_job, task_fault};
use super::record::change;
use super::{
    archives, checkpoints, checks, first_backup, history, leases, replacement, repositories,
};
use crate::base::ids::{CopyId, NodeId};

use crate::objects::backups::Purpose;

use crate::objects::operation::{OperationEvent, Phase, Work};
use crate::objects::volume::{Fate, OldCopy, OperationKind, Outcome, Retry};
use crate::objects::{Meta, Operation, Task, Volume, VolumeCopy};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::orchestrate::drain_order;
use crate::tasks::task_state::TaskState;
use crate::volumes::volume_binding::{self, Group, may_stop};

const FIRST_RETRY: Duration = Duration::from_secs(60);
const MAX_RETRY: Duration = Duration::from_secs(3600);
/// How long a replica that has crashed during the pre-copy waits for the move.
const MAX_CRASH_WAIT: Duration = Duration::from_secs(30);
pub(super) const CANCELED: &str = "it was canceled";
pub(super) const RESTORED: &str = "the cluster was restored to an earlier state";

/// An attempt may stop the tasks for a while, so repeated failures are tried less and less often.
pub(super) fn retry_delay(failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
    FIRST_RETRY.saturating_mul(factor).min(MAX_RETRY)
}

pub(super) fn begin(
    tx: &mut Tx<'_>,
    id: CopyId,
    work: Work,
    volumes: BTreeSet<String>,
    (source, worker): (Option<&NodeId>, &NodeId),
) {
    for name in &volumes {
        change(tx, name, |_, volume| volume.operation = Some(id.clone()));
    }
    tx.put(Operation {
        id,
        meta: Meta::default(),
        work,
        volumes,
        source: source.cloned(),
        worker: worker.clone(),
        phase: Phase::Preparing,
        progress: None,
    });
}

/// The operations on the volumes of a group.
pub(super) fn of_group(state: &State, group: &Group) -> Vec<Arc<Operation>> {
    let ids = group
        .volumes()
        .filter_map(|volume| volume.operation.as_ref());
    let ids = BTreeSet::from_iter(ids).into_iter();
    ids.filter_map(|id| state.operation(id)).cloned().collect()
}

/// Whether an operation waits for a node that is down.
pub(super) fn has_lost_node(state: &State, operation: &Operation) -> bool {
    let mut needed = operation.needed_nodes();
    needed.any(|id| state.node(id).is_none_or(|node| !node.provides_volumes()))
}

/// Aborts the operations of a volume's group that wait for a node that is down. A first backup
/// gives way too, because no user could have expected it.
pub(crate) fn abort_stuck(tx: &mut Tx<'_>, name: &String) {
    for operation in of_group(tx, &Group::of(tx, [name])) {
        if operation.purpose() == Some(Purpose::First) {
            withdraw(tx, &operation);
        } else if has_lost_node(tx, &operation) {
            abort(
                tx,
                &operation,
                Abort::Failed("one of its nodes is down".to_owned()),
            );
        }
    }
}

/// Names a task that keeps a node from replacing one of these volumes, because no operation stops
/// it.
pub(super) fn other_user(state: &State, node: &NodeId, names: &BTreeSet<String>) -> Option<String> {
    let tasks = state.tasks_on(node).filter(|task| task.occupies_node());
    let mut global = tasks.filter(|task| volume_binding::replica(task).is_none());
    global.find_map(|task| {
        let name = task.local_volumes().intersection(names).next()?.clone();
        let service = &state.service(task.service()?)?.spec.name;
        let node = state.node(node)?.name();
        Some(format!(
            "the global service {service} uses volume {name} on {node}: remove that mount first"
        ))
    })
}

/// Ends the phases that wait for tasks, and aborts the operations that cannot succeed.
pub(super) fn advance(tx: &mut Tx<'_>, names: &BTreeSet<String>) {
    let operations = names.iter().flat_map(|name| tx.operations_of(name));
    let by_id = operations.map(|operation| (operation.id.clone(), Arc::clone(operation)));
    for operation in BTreeMap::from_iter(by_id).into_values() {
        if let Work::Check(check) = &operation.work {
            checks::advance(tx, &operation, check);
            continue;
        } else if let Work::Archive(archive) = &operation.work {
            archives::advance(tx, &operation, archive);
            continue;
        }
        if operation.freeze().is_some() {
            checkpoints::coordinate(tx, &operation);
        }
        let group = Group::of(tx, &operation.volumes);
        let tasks: Vec<Arc<Task>> = group.tasks(tx).into_iter().cloned().collect();
        let is_free = !volume_binding::awaits_lease(tx, &operation);
        let is_due =
            operation.phase == Phase::Prepared && is_free && may_stop(tx, &operation, &tasks);
        let fault = node_fault(tx, &operation, is_due || operation.excludes_tasks())
            .or_else(|| task_fault(tx, &operation, &group))
            .or_else(|| outage_behind_job(tx, &operation, &tasks));
        if let Some(fault) = fault {
            abort(tx, &operation, Abort::Failed(fault));
        } else if operation.plan().is_some() || drain_order::holds_move(tx, &operation, &tasks) {
            continue;
        } else if is_due {
            enter(tx, &operation, Phase::Stopping);
        } else if operation.phase == Phase::Stopping && is_free && has_stopped(tx, &operation) {
            match operation.kind() {
                OperationKind::Restore | OperationKind::Clone => commit(tx, &operation),
                OperationKind::Move | OperationKind::Backup | OperationKind::Check => {
                    enter(tx, &operation, Phase::Finishing);
                }
            }
        }
    }
}

pub(super) fn enter(tx: &mut Tx<'_>, operation: &Operation, phase: Phase) {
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
    if let Work::Check(check) = &operation.work {
        return checks::report(tx, &operation, check, event);
    } else if let Work::Archive(archive) = &operation.work {
        return archives::report(tx, &operation, archive, event);
    }
    match event {
        OperationEvent::Surveyed(_) | OperationEvent::Verified { .. } => {}
        OperationEvent::Failed(error) => abort(tx, &operation, Abort::Failed(error)),
        _ if phase != operation.phase => {}
        OperationEvent::Progress(_) if has_crashed_replica(tx, &operation) => {
            let why = "a task has ended during the copy".to_owned();
            abort(tx, &operation, Abort::Failed(why));
        }
        OperationEvent::Progress(mut progress) => {
            progress.downtime = operation.progress.and_then(|known| known.downtime);
            operation.progress = Some(progress);
            tx.put(operation);
        }
        OperationEvent::Saved {
            snapshots,
            message,
            pause,
            flaw,
        } => {
            let result = match flaw {
                None => Ok(message),
                Some(flaw) => Err(format!("{message}, but {flaw}")),
            };
            saved(tx, &operation, &snapshots, result, pause);
        }
        OperationEvent::Reached(step) => checkpoints::report(tx, &operation, step),
        OperationEvent::Done(progress) => {
            operation.progress = Some(progress);
            match (phase, operation.kind()) {
                (Phase::Preparing, OperationKind::Clone) => commit(tx, &operation),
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
pub(super) fn commit(tx: &mut Tx<'_>, operation: &Operation) {
    let Some(place) = tx.node(&operation.worker).map(|node| VolumeCopy::on(node)) else {
        return;
    };
    repositories::remember(tx, operation);
    let host = &place.hostname;
    let result = operation.progress.as_ref().map_or("", |of| &of.message);
    let message = match operation.kind() {
        OperationKind::Move => format!("moved to {host}: {result}"),
        OperationKind::Clone => format!("copied on {host}: {result}"),
        OperationKind::Restore | OperationKind::Backup | OperationKind::Check => {
            format!("restored on {host}: {result}")
        }
    };
    history::unpin(tx, operation);
    replacement::install(tx, operation, place);
    end(tx, operation, Ok(message), |_| {});
}

fn saved(
    tx: &mut Tx<'_>,
    operation: &Operation,
    snapshots: &BTreeMap<String, String>,
    result: Result<String, String>,
    pause: Option<Duration>,
) {
    let Some(backup) = operation.backup() else {
        return;
    };
    let problem = result.clone().err().or(backup.missing.clone());
    repositories::remember(tx, operation);
    let state = State::clone(tx);
    end(tx, operation, result, |volume| {
        if let Some(id) = snapshots.get(&volume.name) {
            history::saved(&state, volume, operation, id, pause);
        }
        volume.backups.checkpoint = operation.checkpoint().map(|set| set.id.clone());
        volume.backups.error = problem.clone().or(volume.backups.error.take());
    });
}

/// Ends a backup or a check without an outcome. A scheduled backup is made up later.
pub(super) fn withdraw(tx: &mut Tx<'_>, operation: &Operation) {
    for name in &operation.volumes {
        change(tx, name, |_, volume| {
            volume.operation = None;
            if let Some(plan) = &mut volume.backups.plan
                && operation.purpose() == Some(Purpose::Scheduled)
            {
                plan.next_at = operation.meta.created_at;
            }
        });
    }
    remove(tx, operation);
}

/// The other backups of its checkpoint, and their retention, may have been waiting for it.
fn remove(tx: &mut Tx<'_>, operation: &Operation) {
    tx.remove(ObjectKey::Operation(operation.id.clone()));
    checkpoints::coordinate(tx, operation);
    let Some(set) = operation.checkpoint() else {
        return;
    };
    let is_waiting = |it: &&Arc<Volume>| it.backups.checkpoint.as_ref() == Some(&set.id);
    if checkpoints::operations(tx, set.id.as_str())
        .next()
        .is_none()
    {
        for volume in Vec::from_iter(tx.volumes().filter(is_waiting).cloned()) {
            change(tx, &volume.name, |_, volume| {
                volume.backups.checkpoint = None
            });
        }
    }
}

/// Why an operation is aborted.
enum Abort {
    Canceled,
    Failed(String),
}

/// The current copies stay, and the worker deletes what it has made if its source exists.
fn abort(tx: &mut Tx<'_>, operation: &Operation, why: Abort) {
    let (error, is_retried) = match why {
        Abort::Canceled => (CANCELED.to_owned(), false),
        Abort::Failed(error) => (error, true),
    };
    let (now, kind) = (tx.now(), operation.kind());
    let worker = tx.node(&operation.worker).map(|node| VolumeCopy::on(node));
    let made = worker.filter(|_| kind != OperationKind::Backup);
    for name in operation.volumes.iter().filter(|_| operation.is_recovery()) {
        let reason = format!("an attempt has failed, see \"orchctl volume inspect {name}\"");
        leases::change_revocation(tx, name, |revocation| {
            revocation.fail(&reason, Some(&operation.worker), now);
            revocation.is_canceled |= !is_retried;
        });
    }
    end(tx, operation, Err(error.clone()), |volume| {
        let made = made.clone();
        let made = made.map(|place| OldCopy::new(operation.id.clone(), place, now, Fate::Deleted));
        volume.old_copies.extend(made);
        match kind {
            OperationKind::Backup => {
                volume.backups.error = Some(error.clone());
                match is_retried {
                    true => first_backup::fail(volume, &error, now),
                    false => first_backup::skip(volume),
                }
            }
            OperationKind::Restore | OperationKind::Check | OperationKind::Clone => {}
            OperationKind::Move => {
                volume.aborts += 1;
                let failures = volume.retry.as_ref().map_or(0, |retry| retry.failures) + 1;
                let earlier = volume.retry.iter().flat_map(Retry::targets);
                let earlier = earlier.filter(|target| **target != operation.worker);
                volume.retry = Some(Retry {
                    earlier_targets: earlier.cloned().collect(),
                    at: is_retried.then(|| now + retry_delay(failures)),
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
            (volume.operation, volume.is_queued) = (None, false);
            if !operation.is_clone_of(name) {
                volume.record_outcome(outcome.clone());
                edit(volume);
            }
        });
    }
    remove(tx, operation);
}

/// Ends all operations without an order to any node, because they may have ended in any way.
pub(super) fn abandon_all(tx: &mut Tx<'_>) {
    for operation in Vec::from_iter(tx.operations().cloned()) {
        end(tx, &operation, Err(RESTORED.to_owned()), |_| {});
    }
}

/// Aborts the operation of a volume. Returns whether it had one.
pub(super) fn cancel(tx: &mut Tx<'_>, volume: &Volume) -> bool {
    let operation = volume.operation.as_ref();
    let operation = operation.and_then(|id| tx.operation(id)).cloned();
    operation
        .inspect(|running| abort(tx, running, Abort::Canceled))
        .is_some()
}
