//! Decides from the tasks of a service whether `compose up` still has to wait for it.

use std::collections::{BTreeMap, BTreeSet};

use orch_common::{Cause, Check, START_ATTEMPTS};

use super::Before;
use crate::model::{Service, Task};
use crate::view::task_error;

/// What is waited for, of each replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Its process has started, whatever has happened to it since.
    Started,
    /// It runs, and is healthy if it has a check.
    Healthy,
    /// It has exited with 0.
    Completed,
    /// `--wait`: it is healthy, or has completed.
    Ready,
}

/// The state of a wait.
#[derive(Debug)]
pub(super) enum Observation {
    Reached,
    /// The cluster is working on it.
    Waiting(String),
    /// Nothing is in progress that would lead to the goal.
    Stalled(String),
    Failed {
        cause: String,
        /// The task whose log tells more.
        task: Option<Box<Task>>,
    },
}

/// What the manager says about a service at one moment.
pub(super) struct Observed<'a> {
    pub service: &'a Service,
    /// Those with the current spec.
    pub tasks: &'a [Task],
    pub lost_nodes: &'a BTreeSet<String>,
    pub before: &'a Before,
}

impl Observed<'_> {
    /// A job is ready when it has completed.
    fn effective(&self, goal: Goal) -> Goal {
        match goal == Goal::Ready && self.service.spec.mode.is_job() {
            true => Goal::Completed,
            false => goal,
        }
    }

    /// The last line of progress, once the goal is reached.
    pub fn conclusion(&self, goal: Goal) -> String {
        let goal = self.effective(goal);
        match self.service.canary_update() {
            Some(_) => format!("canary {}", goal.word()),
            None => format!("{0} of {0} {1}", self.wanted(goal), goal.word()),
        }
    }

    pub fn judge(&self, goal: Goal) -> Observation {
        let goal = self.effective(goal);
        let (reached, waiting): (Vec<_>, Vec<_>) = self
            .replicas()
            .into_iter()
            .partition(|tasks| tasks.iter().any(|task| self.has_reached(task, goal)));
        let (count, wanted) = (reached.len() as u64, self.wanted(goal));
        let is_canary_up = self.service.canary_update().is_some() && count > 0;
        let is_reached = count >= wanted || is_canary_up;
        if let Some(cause) = self.stopped_update(is_reached) {
            let task = self.tasks.iter().find(|task| !task.status.err.is_empty());
            return match task {
                Some(task) => failed(format!("{cause}: {}", task_error(task)), task),
                None => Observation::Failed { cause, task: None },
            };
        }
        if is_reached {
            return Observation::Reached;
        }
        if let Some(failure) = waiting.iter().find_map(|tasks| self.failure(tasks, goal)) {
            return failure;
        }
        let is_updating = self
            .service
            .update_status
            .as_ref()
            .is_some_and(|update| update.state == "updating");
        let blocking = reached.iter().flatten().find(|task| is_unhealthy(task));
        if let Some(task) = blocking.filter(|_| is_updating && waiting.is_empty()) {
            let cause = "its new task is unhealthy; the update continues only when that is healthy";
            return failed(cause.to_owned(), task);
        }
        self.delay(&waiting, format!("{count} of {wanted} {}", goal.word()))
    }

    /// Whether the cluster gave up on a replica just after the command had started the ended ones.
    pub fn has_missed_start(&self) -> bool {
        let (mode, attempts) = (&self.service.spec.mode, self.replicas().concat());
        let has_successor = |old: &Task| {
            attempts.iter().any(|new| {
                new.slot == old.slot && (mode.global.is_none() || new.node_id == old.node_id)
            })
        };
        let mut delayed = self
            .tasks
            .iter()
            .filter(|task| self.before.delayed.contains(&task.id));
        !mode.is_job()
            && delayed.any(|task| task.desired_state == "shutdown" && !has_successor(task))
    }

    /// The tasks of each replica since the deployment, the oldest first.
    fn replicas(&self) -> Vec<Vec<&Task>> {
        let mode = &self.service.spec.mode;
        let is_global = mode.global.is_some() || mode.global_job.is_some();
        let mut tasks = Vec::from_iter(
            self.tasks
                .iter()
                .filter(|task| !self.before.ended.contains(&task.id)),
        );
        tasks.sort_by_key(|task| task.created_at.parse::<jiff::Timestamp>().ok());
        let mut replicas: BTreeMap<(u64, &str), Vec<&Task>> = BTreeMap::new();
        for task in tasks {
            let node = if is_global { task.node_id.as_str() } else { "" };
            replicas.entry((task.slot, node)).or_default().push(task);
        }
        replicas.into_values().collect()
    }

    fn wanted(&self, goal: Goal) -> u64 {
        let mode = &self.service.spec.mode;
        match (mode.replicated, mode.replicated_job) {
            (Some(replicated), _) => replicated.replicas.unwrap_or(1),
            (_, Some(job)) if goal == Goal::Completed => job.total_completions.unwrap_or(1),
            (_, Some(job)) => job
                .total_completions
                .unwrap_or(1)
                .min(job.max_concurrent.unwrap_or(1)),
            (None, None) => {
                let status = self.service.service_status.as_ref();
                // A global job no longer wants the tasks that have completed.
                status.map_or(0, |status| status.desired_tasks + status.completed_tasks)
            }
        }
    }

    fn has_reached(&self, task: &Task, goal: Goal) -> bool {
        let status = &task.status;
        let is_wanted = task.desired_state == "running" || self.service.spec.mode.is_job();
        let is_up = status.is_up() && is_wanted && !self.lost_nodes.contains(&task.node_id);
        let is_healthy = is_up && status.health().is_none_or(|check| check == Check::Healthy);
        let has_completed = status.state == "complete";
        match goal {
            Goal::Started => is_up || status.has_run_and_ended(),
            Goal::Healthy => is_healthy,
            Goal::Completed => has_completed,
            Goal::Ready => is_healthy || has_completed,
        }
    }

    /// Why a replica that has not reached the goal will not reach it.
    fn failure(&self, tasks: &[&Task], goal: Goal) -> Option<Observation> {
        let is_retried = tasks.iter().any(|task| !task.is_over());
        let is_job = self.service.spec.mode.is_job();
        let is_refused = |task: &Task| {
            task.status.state == "rejected" || (!is_job && was_kept_from_starting(task))
        };
        // A job is retried after any failure, perhaps for ever.
        let mut rejected = tasks
            .iter()
            .filter(|task| is_refused(task) || task.status.cause() == Some(Cause::NotStarted));
        let has_failed = |task: &&&Task| {
            task.status.state == "failed"
                && !is_refused(task)
                && !(goal == Goal::Completed && is_retried)
        };
        if let Some(task) = tasks
            .iter()
            .find(has_failed)
            .or(rejected.nth(START_ATTEMPTS - 1))
            .or(tasks.last().filter(|task| is_given_up(task)))
        {
            let why = format!("see \"orchctl why {}\"", self.service.spec.name);
            return Some(failed(format!("{}: {why}", task_error(task)), task));
        }
        tasks.iter().find_map(|task| match goal {
            Goal::Healthy if task.status.state == "complete" => {
                Some(failed("it has exited with 0".to_owned(), task))
            }
            Goal::Healthy | Goal::Ready if is_unhealthy(task) => {
                Some(failed("it is unhealthy".to_owned(), task))
            }
            Goal::Started | Goal::Healthy | Goal::Completed | Goal::Ready => None,
        })
    }

    /// The message of the update that the deployment began, if that is rolled back, or paused
    /// before it has reached the goal.
    fn stopped_update(&self, is_reached: bool) -> Option<String> {
        let update = self.service.update_status.as_ref()?;
        let is_own = update.started_at != self.before.update;
        let is_paused = update.state.ends_with("paused") && !is_reached;
        (is_paused || (is_own && update.state.starts_with("rollback")))
            .then(|| update.message.clone())
    }

    /// Adds to `count` what the replicas wait for.
    fn delay(&self, waiting: &[Vec<&Task>], count: String) -> Observation {
        let latest = Vec::from_iter(waiting.iter().filter_map(|tasks| tasks.last().copied()));
        if latest
            .iter()
            .any(|task| self.lost_nodes.contains(&task.node_id) && !task.is_over())
        {
            return Observation::Stalled(format!("{count} (the node of a task is down)"));
        }
        let stalled = latest.iter().find(|task| is_stalled(task));
        let cause = stalled
            .or(latest.last())
            .and_then(|task| cause_of_delay(task));
        let state = cause.map_or(count.clone(), |cause| format!("{count} ({cause})"));
        match stalled {
            Some(_) => Observation::Stalled(state),
            None => Observation::Waiting(state),
        }
    }
}

impl Goal {
    fn word(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Healthy => "healthy",
            Self::Completed => "completed",
            Self::Ready => "ready",
        }
    }
}

fn failed(cause: String, task: &Task) -> Observation {
    Observation::Failed {
        cause,
        task: Some(Box::new(task.clone())),
    }
}

/// The `current` tasks, and the `earlier` ones that could not start. Those count as attempts even
/// after the limit of the task history has deleted them.
pub(super) fn with_attempts(mut current: Vec<Task>, mut earlier: Vec<Task>) -> Vec<Task> {
    earlier.retain(|task| {
        (task.status.state == "rejected" || task.status.cause() == Some(Cause::NotStarted))
            && current.iter().all(|other| other.id != task.id)
    });
    current.append(&mut earlier);
    current
}

/// Whether the newest task of a replica could not be started, and gets no successor.
fn is_given_up(task: &Task) -> bool {
    let state = &task.status.state;
    task.desired_state == "shutdown"
        && (state == "rejected" || (state == "failed" && was_kept_from_starting(task)))
}

/// Whether the cluster may try to start it again.
fn was_kept_from_starting(task: &Task) -> bool {
    let container = task.status.container_status.as_ref();
    let exit_code = container.map(|container| container.exit_code);
    let cause = task.status.cause();
    cause.is_some_and(|cause| cause.is_start_prevented(exit_code))
}

fn is_unhealthy(task: &Task) -> bool {
    task.desired_state == "running" && task.status.health() == Some(Check::Unhealthy)
}

/// Whether a task waits for something that only a person can change.
pub(super) fn is_stalled(task: &Task) -> bool {
    use Cause::{RefusedByTarget, Unschedulable, WaitsForRecovery, WaitsForVolume};
    task.is_over()
        || matches!(
            task.status.cause(),
            Some(Unschedulable | WaitsForRecovery | WaitsForVolume | RefusedByTarget)
        )
}

/// What a task that has not started is waiting for, unless it only repeats the task's state.
fn cause_of_delay(task: &Task) -> Option<String> {
    let status = &task.status;
    if !status.err.is_empty() {
        return Some(task_error(task));
    }
    match status.state.as_str() {
        "pending" => Some(status.message.clone()),
        _ => status.progress().map(str::to_owned),
    }
}

#[cfg(test)]
mod tests;
