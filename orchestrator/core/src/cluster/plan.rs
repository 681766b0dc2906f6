//! Predicts what a change would do: runs the real reconciliation on a copy of the state, with
//! simulated nodes that react at once. Nothing is stored.

pub mod loss;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::base::alarm::Clockwork;
use crate::base::ids::{NodeId, ServiceId};
use crate::base::time::Timestamp;
use crate::cluster::consensus::Group;
use crate::cluster::dispatch::TaskReport;
use crate::cluster::reconcile;
use crate::control::{self, Command, ControlError};
use crate::objects::node::{Availability, NodeState};
use crate::objects::operation::{
    CopyEvent, Goal, OperationEvent, OperationKind, Phase, Progress, VolumeReport,
};
use crate::objects::task::{TaskOwner, TaskStatus};
use crate::objects::{Node, ServiceSpec, SlotId, Task};
use crate::store::usage::Usage;
use crate::store::{ApplyError, Change, Entropy, State, Tx};
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::volumes::volume_lifecycle;

/// How far to look ahead: an update may have pauses.
const HORIZON: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of reconciliation passes.
const MAX_STEPS: usize = 10_000;

/// A change whose effects are predicted.
#[derive(Debug, Clone)]
pub enum Plan {
    /// A node is drained.
    Drain(NodeId),
    /// A node is suddenly lost.
    Lose(NodeId),
    /// A service gets another spec.
    Update(ServiceId, Box<ServiceSpec>),
    /// These services are rebalanced; all that can be if there are none.
    Rebalance(Vec<ServiceId>),
}

/// How a slot of a service would change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// Name of the service.
    pub service: String,
    /// The slot.
    pub slot: SlotId,
    /// The node of its task; `None` if it has no task, or the task waits for a node.
    pub from: Option<NodeId>,
    /// The node that its task would have.
    pub to: Option<NodeId>,
    /// Whether there would be a task at all.
    pub wanted: bool,
    /// Why it would wait for a node.
    pub error: String,
}

/// A tracked volume that would be on another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeMove {
    /// Its name.
    pub name: String,
    /// The node that has it.
    pub from: NodeId,
    /// The node that would have it.
    pub to: NodeId,
}

/// What a change would do.
#[derive(Debug, Clone)]
pub struct Forecast {
    /// The slots whose task would be replaced, added or removed.
    pub steps: Vec<Step>,
    /// The volumes that would move, also those without a task. For a lost node, see `loss`.
    pub volumes: Vec<VolumeMove>,
    /// The state afterwards, in which new tasks count with their expected memory.
    pub usage: Usage,
    /// Only for [`Plan::Lose`].
    pub loss: Option<loss::NodeLoss>,
}

/// Predicts the effects of a change to the state of `usage`.
///
/// # Errors
///
/// Those that the change itself would have.
pub fn foresee(usage: &Usage, now: Timestamp, plan: Plan) -> Result<Forecast, ControlError> {
    let (state, mut usage) = (usage.state(), usage.clone());
    let mut entropy = Entropy::from_seed(0);
    let mut after = state.clone();
    let lost = match &plan {
        Plan::Lose(id) => state.node(id),
        Plan::Drain(_) | Plan::Update(..) | Plan::Rebalance(_) => None,
    };
    write(&mut after, now, &mut entropy, |tx| begin(tx, plan))?;
    let (mut moment, end) = (now, now + HORIZON);
    for _ in 0..MAX_STEPS {
        usage.follow(&after);
        let outcome =
            reconcile::step_with((&after, &usage), moment, Clockwork::Stands, &mut entropy);
        let decided = apply(&mut after, outcome.changes)?;
        let obeyed = write(&mut after, moment, &mut entropy, |tx| {
            simulate_nodes(tx);
            end_backups(tx);
            simulate_copies(tx);
            if let Some(node) = lost {
                expire_leases(tx, &node.id);
            }
            Ok(())
        })?;
        if !decided && !obeyed {
            match outcome.wake_at.filter(|at| *at <= end) {
                Some(at) => moment = at,
                None => break,
            }
        }
    }
    usage.follow(&after);
    let steps = compare(state, &after);
    let loss = lost.map(|node| loss::assess(state, &after, node, now));
    let volumes = match lost {
        Some(_) => Vec::new(),
        None => moved_volumes(state, &after),
    };
    Ok(Forecast {
        steps,
        volumes,
        usage,
        loss,
    })
}

fn moved_volumes(before: &State, after: &State) -> Vec<VolumeMove> {
    let moves = after.changed_volumes(before).filter_map(|change| {
        let (old, new) = (change.old?, change.new?);
        let (from, to) = (old.owner()?.clone(), new.owner()?.clone());
        (from != to).then(|| VolumeMove {
            name: new.name.clone(),
            from,
            to,
        })
    });
    moves.collect()
}

/// Runs a transaction; returns whether it changed something.
fn write(
    state: &mut State,
    now: Timestamp,
    entropy: &mut Entropy,
    decide: impl FnOnce(&mut Tx<'_>) -> Result<(), ControlError>,
) -> Result<bool, ControlError> {
    let mut tx = Tx::new(state, now, entropy);
    decide(&mut tx)?;
    apply(state, tx.into_changes())
}

/// Applies changes; returns whether there were any.
fn apply(state: &mut State, changes: Vec<Change>) -> Result<bool, ControlError> {
    if changes.is_empty() {
        return Ok(false);
    }
    let applied = state.apply(state.version() + 1, changes);
    let failed = |error: ApplyError| ControlError::FailedPrecondition(error.to_string());
    applied.map(|()| true).map_err(failed)
}

fn begin(tx: &mut Tx<'_>, plan: Plan) -> Result<(), ControlError> {
    let node = |tx: &Tx<'_>, id: &NodeId| {
        let found = tx.node(id).map(|node| Node::clone(node));
        found.ok_or_else(|| ControlError::not_found("node", id))
    };
    match plan {
        Plan::Drain(id) => {
            let mut node = node(tx, &id)?;
            node.spec.availability = Availability::Drain;
            tx.put(node);
        }
        Plan::Lose(id) => {
            let mut node = node(tx, &id)?;
            node.status.state = NodeState::Down;
            node.outage = None;
            tx.put(node);
        }
        Plan::Rebalance(ids) => drop(control::run(
            tx,
            Command::Rebalance(ids),
            &Group::default(),
        )?),
        Plan::Update(id, spec) => {
            let service = tx.service(&id);
            let service = service.ok_or_else(|| ControlError::not_found("service", &id))?;
            let version = service.meta.version;
            let update = Command::UpdateService {
                id,
                version,
                spec,
                credentials: None,
            };
            control::run(tx, update, &Group::default())?;
        }
    }
    Ok(())
}

/// Brings the tasks of all reachable nodes to their desired state.
fn simulate_nodes(tx: &mut Tx<'_>) {
    let mut reports = BTreeMap::<NodeId, Vec<TaskReport>>::new();
    for task in tx.tasks() {
        let target = match task.desired {
            DesiredState::Ready => TaskState::Ready,
            DesiredState::Running => TaskState::Running,
            DesiredState::Shutdown | DesiredState::Remove => TaskState::Shutdown,
        };
        let node = task.node.as_ref().and_then(|id| tx.node(id));
        let Some(node) = node.filter(|node| node.may_serve() && node.unfit.is_none()) else {
            continue;
        };
        let state = task.status.state;
        if state >= TaskState::Assigned && !state.is_terminal() && state < target {
            let status = TaskStatus {
                state: target,
                ..task.status.clone()
            };
            let id = task.id.clone();
            let of_node = reports.entry(node.id.clone()).or_default();
            of_node.push(TaskReport { id, status });
        }
    }
    for (node, reports) in reports {
        control::report_tasks(tx, &node, &reports);
    }
}

/// Ends the running backups without a snapshot. Unlike other copies, they replace no task.
fn end_backups(tx: &mut Tx<'_>) {
    let backups = tx
        .operations()
        .filter(|operation| operation.kind() == OperationKind::Backup);
    for backup in Vec::from_iter(backups.cloned()) {
        let (id, phase) = (backup.id.clone(), backup.phase);
        let event = OperationEvent::Failed(String::new());
        volume_lifecycle::report(
            tx,
            &backup.worker,
            vec![VolumeReport::Operation { id, phase, event }],
        );
    }
}

/// Stands in for the leader's timer.
fn expire_leases(tx: &mut Tx<'_>, node: &NodeId) {
    let owned = tx
        .volumes_on(node)
        .filter(|volume| volume.owner() == Some(node));
    for name in Vec::from_iter(owned.map(|volume| volume.name.clone())) {
        volume_lifecycle::change_revocation(tx, &name, |revocation| {
            revocation.has_expired = true;
        });
    }
}

/// Lets every copy succeed at once.
pub(crate) fn simulate_copies(tx: &mut Tx<'_>) {
    let is_up = |id: &NodeId| tx.node(id).is_some_and(|node| node.may_serve());
    let working = tx.operations().filter(|operation| {
        matches!(operation.phase, Phase::Preparing | Phase::Finishing) && is_up(&operation.worker)
    });
    let done = working.map(|operation| {
        let (id, phase) = (operation.id.clone(), operation.phase);
        let event = match operation.goal() {
            Some(Goal::Survey(_)) => OperationEvent::Surveyed(None),
            Some(Goal::Verify) | None => OperationEvent::Done(Progress::default()),
        };
        let report = VolumeReport::Operation { id, phase, event };
        (operation.worker.clone(), report)
    });
    let unconfirmed = tx.volumes().filter(|volume| !volume.is_present());
    let confirmed = unconfirmed.filter_map(|volume| {
        let copy = volume
            .current
            .as_ref()
            .filter(|copy| copy.fault.is_none())?;
        let (name, id, event) = (volume.name.clone(), copy.id.clone(), CopyEvent::Usable);
        let node = copy.place.node.clone();
        is_up(&node).then_some((node, VolumeReport::Copy { name, id, event }))
    });
    for (node, report) in Vec::from_iter(done.chain(confirmed)) {
        volume_lifecycle::report(tx, &node, vec![report]);
    }
}

/// By service, slot, and whether the task is a canary.
type Slots<'a> = BTreeMap<(&'a str, &'a SlotId, bool), &'a Arc<Task>>;

/// The task of each slot: the one that serves, if there are several.
fn slots(state: &State) -> Slots<'_> {
    let mut slots = Slots::new();
    let wanted = state
        .tasks()
        .filter(|task| task.is_wanted() && !task.is_done());
    for task in wanted {
        if let TaskOwner::Service { name, slot, .. } = &task.owner {
            let known = slots.entry((name, slot, task.is_canary)).or_insert(task);
            // A task that waits to take over says more than the one that it cannot replace.
            let waits = |task: &Task| task.takes_over && task.desired == DesiredState::Ready;
            if waits(task) || (task.is_serving() && !waits(known)) {
                *known = task;
            }
        }
    }
    slots
}

fn compare(before: &State, after: &State) -> Vec<Step> {
    let (before, after) = (slots(before), slots(after));
    let mut all: Vec<_> = before.keys().chain(after.keys()).copied().collect();
    all.sort_unstable();
    all.dedup();
    let steps = all.into_iter().filter_map(|key| {
        let (old, new) = (before.get(&key), after.get(&key));
        if old.map(|task| &task.id) == new.map(|task| &task.id) {
            return None;
        }
        Some(Step {
            service: key.0.to_owned(),
            slot: key.1.clone(),
            from: old.and_then(|task| task.node.clone()),
            to: new.and_then(|task| task.node.clone()),
            wanted: new.is_some(),
            error: new
                .map(|task| task.status.error.clone())
                .unwrap_or_default(),
        })
    });
    steps.collect()
}
