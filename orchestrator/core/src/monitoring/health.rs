//! How a service is doing, for metrics and the page.

mod need;

use std::collections::{BTreeMap, BTreeSet};

use crate::base::time::Timestamp;
use crate::objects::service::ServiceMode;
use crate::objects::{Cause, Check, Service, SlotId, Task};
use crate::store::State;
use crate::tasks::task_state::{DesiredState, TaskState};
pub(crate) use need::need;

const LOST_HOST: &str = "the host of a task does not answer";

/// The state of a service in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// All its tasks run.
    Healthy,
    /// Tasks are on their way, and none has failed.
    Starting,
    /// An update or a rollback is under way.
    Updating,
    /// An update or a rollback has stopped after a failure.
    Paused,
    /// Some of its tasks cannot run.
    Degraded,
    /// None of its tasks can run.
    Down,
    /// It is to have no tasks.
    Stopped,
    /// It has no tasks until a client connects.
    Asleep,
    /// It is a job with tasks to run.
    Working,
    /// All its tasks have ended well, and do not run again.
    Done,
    /// It is a job with a task that has failed, and does not run again.
    Failed,
}

/// The tasks of a service, counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Health<'a> {
    /// The sum of it all.
    pub condition: Condition,
    /// Tasks that should run. Those that have done their work do not count.
    pub wanted: u64,
    /// Tasks that run and take clients.
    pub running: u64,
    /// Tasks that have a host, and take no clients yet.
    pub starting: u64,
    /// Tasks that have no address, or no host that answers.
    pub waiting: u64,
    /// Wanted tasks that have exited with 0, and are not restarted.
    pub exited: u64,
    /// See [`latest_error`].
    pub error: Option<&'a str>,
    /// When the last task failed, as far as the tasks are still known.
    pub last_failure: Option<Timestamp>,
}

impl<'a> Health<'a> {
    /// Looks at the tasks of `service`.
    pub fn of(state: &'a State, service: &Service) -> Self {
        let tasks = state.tasks_of(Some(&service.id)).map(AsRef::as_ref);
        let tasks: Vec<&Task> = tasks.collect();
        let live = || (tasks.iter()).filter(|t| t.is_wanted() && !t.status.state.is_terminal());
        let is_lost = |task: &Task| is_on_lost_node(state, task);
        let running = count(live().filter(|task| task.is_serving() && !is_lost(task)));
        let waits = |task: &Task| task.status.state < TaskState::Assigned || is_lost(task);
        let waiting = count(live().filter(|task| waits(task)));
        // A scheduled job also has the tasks of earlier runs.
        let run = service.job.as_ref().filter(|_| service.runs.is_some());
        let began = run.map(|run| run.started_at).unwrap_or_default();
        let mut of_run = without_undone(service, &tasks);
        of_run.retain(|task| task.meta.created_at >= began);
        let slots = by_slot(&of_run);
        let newest = || slots.values().filter_map(|tasks| tasks.first());
        let ended = || newest().filter(|task| !task.is_wanted() || task.is_done());
        let complete = || ended().filter(|task| task.status.state == TaskState::Complete);
        let exited = count(complete().filter(|task| need(state, service, task).is_some()));
        let done = count(complete()) - exited;
        let given_up = count(ended().filter(|task| has_failed(task)));
        let is_asleep = state.sleep_phase(service).is_stopped();
        let is_stopped = service.is_stopped || state.is_stopped_for_rehearsal(&service.id);
        let wanted = match service.spec.mode {
            _ if service.runs_once() => count(live()),
            _ if is_asleep || is_stopped => 0,
            ServiceMode::Replicated { replicas } => replicas.saturating_sub(done),
            ServiceMode::Global => {
                count(newest().filter(|task| task.is_wanted())) + given_up + exited
            }
            ServiceMode::ReplicatedJob { .. } | ServiceMode::GlobalJob => 0,
        };
        let failures = tasks.iter().filter(|task| has_failed(task));
        let mut health = Self {
            condition: Condition::Healthy,
            wanted,
            running,
            starting: count(live()) - running - waiting,
            waiting,
            exited,
            error: error_of(&slots).or(live().any(|task| is_lost(task)).then_some(LOST_HOST)),
            last_failure: failures.map(|task| task.status.since).max(),
        };
        let mut faulty = slots.clone();
        faulty.retain(|_, tasks| !is_handing_over(state, tasks));
        let has_fault = error_of(&faulty).is_some()
            || exited > 0
            || (running == 0
                && (service.has_failed_update() || live().any(|task| fails_its_check(task))))
            || live().any(|task| is_lost(task) || is_stalled(state, task));
        health.condition = match service.runs_once() {
            _ if is_stopped => Condition::Stopped,
            true if given_up > 0 => Condition::Failed,
            true if wanted == 0 => Condition::Done,
            true => health.lacking(has_fault).unwrap_or(Condition::Working),
            false if is_asleep => Condition::Asleep,
            false if wanted == 0 && done > 0 => Condition::Done,
            false => health.of_lasting(service, has_fault),
        };
        health
    }

    /// The condition of a service whose tasks are meant to run all the time.
    fn of_lasting(&self, service: &Service, has_fault: bool) -> Condition {
        match self.lacking(has_fault) {
            _ if self.wanted == 0 => Condition::Stopped,
            Some(lacking) => lacking,
            None if service.has_failed_update() => Condition::Paused,
            None if service.is_updating() => Condition::Updating,
            None if self.running < self.wanted => Condition::Starting,
            None => Condition::Healthy,
        }
    }

    /// The condition of a service that lacks tasks because of an error.
    fn lacking(&self, has_fault: bool) -> Option<Condition> {
        let lacks = self.running < self.wanted && has_fault;
        lacks.then_some(match self.running {
            0 => Condition::Down,
            _ => Condition::Degraded,
        })
    }
}

/// Whether a task fails a health check that only reports.
pub(crate) fn fails_its_check(task: &Task) -> bool {
    task.check() == Some(Check::Unhealthy)
}

/// Whether a task's node does not answer. The task still has the state that was reported last.
pub fn is_on_lost_node(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    node.is_some_and(|node| !node.may_serve())
}

/// Whether a task does not serve, and its node's engine or disk has a lasting fault. No error is
/// ever reported for it.
pub(crate) fn is_stalled(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    !task.is_serving() && node.is_some_and(|node| node.storage_fault().is_some())
}

/// Whether a slot's newest task only waits for a step of an update, a drain or a backup.
fn is_handing_over(state: &State, newest_first: &[&Task]) -> bool {
    let is_stopping = |task: &&Task| {
        !task.is_wanted()
            && task.status.state == TaskState::Running
            && !task.status.cannot_stop
            && !is_on_lost_node(state, task)
    };
    match newest_first.first().and_then(|task| task.status.cause) {
        Some(Cause::WaitsForOperation | Cause::WaitsForRoom) => true,
        Some(Cause::Unschedulable | Cause::WaitsForVolume) => newest_first.iter().any(is_stopping),
        Some(_) | None => false,
    }
}

fn count(items: impl Iterator) -> u64 {
    items.count() as u64
}

fn has_failed(task: &Task) -> bool {
    matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
}

/// The tasks of each slot, the newest first.
type Slots<'a> = BTreeMap<&'a SlotId, Vec<&'a Task>>;

fn by_slot<'a>(tasks: &[&'a Task]) -> Slots<'a> {
    let mut slots = Slots::new();
    // A canary says nothing about its slot, but users must see why it does not start.
    let counts = |task: &Task| !task.is_canary || (task.is_wanted() && !task.has_started());
    for task in tasks
        .iter()
        .filter(|t| t.desired != DesiredState::Remove && counts(t))
    {
        if let Some(slot) = task.slot() {
            slots.entry(slot).or_default().push(task);
        }
    }
    for tasks in slots.values_mut() {
        Task::sort_oldest_first(tasks);
        tasks.reverse();
    }
    slots
}

/// Leaves out what a finished rollback has undone: the tasks that were given up while an older one
/// of their slot kept serving.
pub fn without_undone<'a>(service: &Service, tasks: &[&'a Task]) -> Vec<&'a Task> {
    let mut undone = BTreeSet::new();
    if service.update_status.is_some() && !service.is_updating() {
        for slot in by_slot(tasks).into_values() {
            let given_up = slot.iter().take_while(|task| !task.is_wanted()).count();
            if slot.get(given_up).is_some_and(|task| task.is_serving()) {
                undone.extend(slot.into_iter().take(given_up).map(|task| &task.id));
            }
        }
    }
    let tasks = tasks.iter().copied();
    tasks.filter(|task| !undone.contains(&task.id)).collect()
}

/// The latest error of slots whose task should run and does not: what that task waits for, or why
/// the one before it ended.
pub fn latest_error<'a>(tasks: &[&'a Task]) -> Option<&'a str> {
    error_of(&by_slot(tasks))
}

fn error_of<'a>(slots: &Slots<'a>) -> Option<&'a str> {
    let as_wanted = |task: &&Task| {
        let state = task.status.state;
        !task.is_unhealthy()
            && matches!(
                state,
                TaskState::Running | TaskState::Complete | TaskState::Shutdown
            )
    };
    let troubled = (slots.values()).filter(|tasks| !tasks.first().is_some_and(as_wanted));
    let last_two = troubled.flat_map(|tasks| tasks.iter().copied().take(2));
    let failed = last_two.filter(|task| !task.status.error.is_empty());
    let latest = failed.max_by_key(|task| task.status.since);
    latest.map(|task| task.status.error.as_str())
}

#[cfg(test)]
mod tests;
