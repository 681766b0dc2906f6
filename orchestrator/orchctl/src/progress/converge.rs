//! Describes how far a service has converged, in the words of docker's CLI. [`judge`] decides.

use std::collections::{BTreeMap, BTreeSet};

use orch_api_types::Healthcheck;
use orch_project::readiness::{Baseline, FailureKind, Goal, Mode, Readiness, ServiceView, judge};
use serde_json::Value;

use super::snapshot::service_view;
use crate::{
    model::{Service, Task, UpdateStatus},
    view::{in_short, waits_for},
};

/// Above this many tasks only the total is shown.
const MAX_LINES: usize = 20;
/// Longest error in a task's line, in characters.
const MAX_ERROR: usize = 100;

/// The states in their order; the position is a task's progress.
const STATES: [&str; 13] = [
    "new",
    "allocated",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "starting",
    "running",
    "complete",
    "shutdown",
    "failed",
    "rejected",
];
const RUNNING: usize = 8;

/// A service's progress at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The total.
    pub overall: String,
    /// One line per wanted task, unless there are too many.
    pub tasks: Vec<TaskLine>,
    /// What is left to wait for when all tasks run, and messages of a rollback.
    pub notes: Vec<String>,
    /// Whether to continue waiting.
    pub verdict: Verdict,
    /// When the last of the tasks began to run, unless a health check has proved them.
    pub newest: Option<String>,
}

/// One task's line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskLine {
    /// `2/3`, or the node id for a global service.
    pub label: String,
    /// Its state or error; empty while there is no task yet.
    pub text: String,
    /// Ninths of the way to running, for a bar; `None` for an error.
    pub bar: Option<usize>,
    /// What it waits for, if its state does not say so.
    pub note: String,
}

/// Whether to continue waiting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Not there yet.
    Waiting,
    /// As wanted.
    Converged,
    /// The update waits at its canary, with this message.
    Held(String),
    /// The manager gave up, for this reason.
    Failed(String),
    /// The manager paused the update or rollback, with this message.
    Paused(String),
    /// The manager has undone the update.
    RolledBack,
}

/// What a user has asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wish {
    /// The service runs the spec that was sent.
    Spec,
    /// The service runs again as before its last update.
    Rollback,
    /// The run of a job with this number ends well.
    Run(u64),
}

impl Wish {
    /// What to wait for after a change from one spec to another during a rollback. The rollback
    /// continues if the tasks stay as they are, after scaling for instance. Then its end is no
    /// failure.
    pub fn during_rollback(before: &Value, after: &Value) -> Self {
        match before["TaskTemplate"] == after["TaskTemplate"] {
            true => Self::Rollback,
            false => Self::Spec,
        }
    }
}

/// The progress of a service. `tasks` are those with its current spec, and `up` has the ids of
/// nodes that are not down.
pub fn observe(service: &Service, wish: Wish, tasks: &[Task], up: &BTreeSet<String>) -> Progress {
    let mode = &service.spec.mode;
    let count = |wanted: Option<u64>| usize::try_from(wanted.unwrap_or_default());
    let mut progress = if let Some(replicated) = mode.replicated {
        replicas(tasks, up, count(replicated.replicas).unwrap_or(usize::MAX))
    } else if let Some(job) = mode.replicated_job {
        completions(
            service,
            tasks,
            count(job.total_completions).unwrap_or(usize::MAX),
        )
    } else if mode.global_job.is_some() {
        let nodes: BTreeSet<&String> = tasks.iter().map(|task| &task.node_id).collect();
        completions(service, tasks, nodes.len().max(1))
    } else {
        global(tasks, up)
    };
    progress.newest = newest(service, tasks);
    if !mode.is_job() {
        let mut view = service_view(service, tasks, &|node| !up.contains(node));
        progress.verdict = verdict(&view, wish);
        view.update = None;
        describe_update(
            service,
            verdict(&view, wish) == Verdict::Converged,
            &mut progress,
        );
    }
    progress
}

/// The progress of an update in its canary phase. `tasks` are all tasks of the service.
pub fn observe_canary(
    service: &Service,
    status: &UpdateStatus,
    tasks: Vec<Task>,
    up: &BTreeSet<String>,
) -> Progress {
    let (canaries, stable): (Vec<_>, Vec<_>) = tasks.into_iter().partition(|task| task.canary);
    let without_update = Service {
        update_status: None,
        ..service.clone()
    };
    let mut progress = observe(&without_update, Wish::Spec, &stable, up);
    // Scaling waits for its tasks. Failing ones must not block the update that may fix them.
    let is_scaled = progress.verdict == Verdict::Converged
        || stable.iter().all(Task::is_over)
        || stable
            .iter()
            .any(|task| !task.status.err.is_empty() || task.status.state == "complete");
    let canary = canaries.iter().find(|task| !is_over(&task.desired_state));
    progress
        .tasks
        .extend(canary.map(|task| task_line("canary".to_owned(), task, std::iter::empty())));
    progress.verdict = match status.state == "paused" && is_scaled {
        true => Verdict::Held(status.message.clone()),
        false => Verdict::Waiting,
    };
    if status.state != "paused" && canary.is_some_and(is_running) {
        progress
            .notes
            .push("verify: Waiting to verify that the canary is stable...".to_owned());
    }
    progress
}

fn newest(service: &Service, tasks: &[Task]) -> Option<String> {
    let container = &service.spec.task_template.container_spec;
    let is_checked = |check: &Healthcheck| check.test.first().is_some_and(|word| word != "NONE");
    if service.spec.mode.is_job() || container.healthcheck.as_ref().is_some_and(is_checked) {
        return None;
    }
    let running = tasks.iter().filter(|task| is_running(task));
    running.map(|task| task.status.timestamp.clone()).max()
}

fn verdict(view: &ServiceView, wish: Wish) -> Verdict {
    let mut baseline = Baseline::default();
    if wish != Wish::Spec {
        baseline.update = view.before_start().update;
    }
    match judge(view, &baseline, Goal::Converged) {
        Readiness::Ready(_) => Verdict::Converged,
        Readiness::Waiting(_) => Verdict::Waiting,
        Readiness::Failed(failure) => match failure.kind {
            FailureKind::Error => Verdict::Failed(failure.message),
            FailureKind::Paused => Verdict::Paused(failure.message),
            FailureKind::RolledBack => Verdict::RolledBack,
        },
    }
}

fn describe_update(service: &Service, all_tasks_run: bool, progress: &mut Progress) {
    let Some(status) = &service.update_status else {
        return;
    };
    let rollback = format!("rollback: {}", status.message);
    let config = match status.state.as_str() {
        "updating" => &service.spec.update_config,
        "rollback_started" => {
            progress.overall = format!("rolling back update: {}", progress.overall);
            progress.notes.push(rollback);
            &service.spec.rollback_config
        }
        "rollback_completed" => return progress.notes.push(rollback),
        _ => return,
    };
    if all_tasks_run {
        let monitor = config
            .as_ref()
            .map_or(5_000_000_000, |config| config.monitor);
        progress.notes.push(format!(
            "verify: Waiting {} seconds to verify that tasks are stable...",
            monitor / 1_000_000_000
        ));
    }
}

fn rank(state: &str) -> Option<usize> {
    STATES.iter().position(|known| *known == state)
}

/// Whether a task in this state, or wanted in it, will not run any more.
fn is_over(state: &str) -> bool {
    rank(state).is_none_or(|rank| rank > RUNNING)
}

fn replicas(tasks: &[Task], up: &BTreeSet<String>, wanted: usize) -> Progress {
    let slots = current_tasks(tasks, up, |task| task.slot.to_string());
    let running = slots.values().filter(|task| is_running(task)).count();
    let mut lines = Vec::new();
    if wanted <= MAX_LINES {
        let mut live = slots
            .iter()
            .filter(|(_, task)| !is_over(&task.desired_state));
        for position in 1..=wanted {
            let label = format!("{position}/{wanted}");
            lines.push(match live.next() {
                Some((slot, task)) => {
                    let slot_tasks = tasks.iter().filter(|task| task.slot.to_string() == *slot);
                    task_line(label, task, slot_tasks)
                }
                None => TaskLine {
                    label,
                    text: String::new(),
                    bar: Some(0),
                    note: String::new(),
                },
            });
        }
    }
    Progress {
        overall: format!("{running} out of {wanted} tasks"),
        tasks: lines,
        notes: Vec::new(),
        verdict: Verdict::Waiting,
        newest: None,
    }
}

fn global(tasks: &[Task], up: &BTreeSet<String>) -> Progress {
    let mut nodes = current_tasks(tasks, up, |task| task.node_id.clone());
    nodes.retain(|_, task| !is_over(&task.desired_state));
    let running = nodes.values().filter(|task| is_running(task)).count();
    if nodes.is_empty() {
        return Progress {
            overall: "waiting for new tasks".to_owned(),
            tasks: Vec::new(),
            notes: Vec::new(),
            verdict: Verdict::Waiting,
            newest: None,
        };
    }
    let line = |(node, task): (&String, &&Task)| {
        let node_tasks = tasks.iter().filter(|task| task.node_id == *node);
        task_line(node.chars().take(12).collect(), task, node_tasks)
    };
    Progress {
        overall: format!("{running} out of {} tasks", nodes.len()),
        tasks: if nodes.len() <= MAX_LINES {
            nodes.iter().map(line).collect()
        } else {
            Vec::new()
        },
        notes: Vec::new(),
        verdict: Verdict::Waiting,
        newest: None,
    }
}

/// The progress of a job of which `wanted` tasks have to end well.
pub(super) fn completions(service: &Service, tasks: &[Task], wanted: usize) -> Progress {
    let done = tasks
        .iter()
        .filter(|task| task.status.state == "complete")
        .count();
    let active = tasks
        .iter()
        .filter(|task| !is_over(&task.status.state))
        .count();
    let failure = tasks
        .iter()
        .rfind(|task| !task.status.err.is_empty())
        .map(error);
    let mut view = service_view(service, tasks, &|_| false);
    let total = wanted as u64;
    (view.mode, view.update) = (
        Mode::Job {
            concurrent: total,
            total,
        },
        None,
    );
    let mut verdict = verdict(&view, Wish::Spec);
    if let (Verdict::Failed(reason), Some(error)) = (&mut verdict, &failure) {
        *reason = format!("{done} out of {wanted} tasks are complete: {error}");
    }
    Progress {
        overall: format!("{done} out of {wanted} complete, {active} active"),
        tasks: Vec::new(),
        notes: failure
            .map(|err| format!("last failure: {err}"))
            .into_iter()
            .collect(),
        verdict,
        newest: None,
    }
}

/// The task that represents each group (slot or node): the one with the earliest desired state, and
/// among equals the one with the earliest state. Tasks on nodes that are down do not count.
fn current_tasks<'a>(
    tasks: &'a [Task],
    up: &BTreeSet<String>,
    group: impl Fn(&Task) -> String,
) -> BTreeMap<String, &'a Task> {
    let mut current: BTreeMap<String, &Task> = BTreeMap::new();
    for task in tasks {
        let order = |task: &Task| Some((rank(&task.desired_state)?, rank(&task.status.state)?));
        let Some(own) = order(task) else { continue };
        if !task.node_id.is_empty() && !up.contains(&task.node_id) {
            continue;
        }
        let slot = current.entry(group(task)).or_insert(task);
        if order(slot).is_some_and(|other| own < other) {
            *slot = task;
        }
    }
    current
}

fn is_running(task: &Task) -> bool {
    !is_over(&task.desired_state) && task.status.state == "running"
}

/// The line of a task. If it does not run yet, the line has the error of the task before it in its
/// slot, so that a service that never starts shows its error here and not only in `service ps`.
fn task_line<'a>(label: String, task: &Task, siblings: impl Iterator<Item = &'a Task>) -> TaskLine {
    let state = task.status.state.as_str();
    if !task.status.err.is_empty() {
        let text = format!("{state}: {}", error(task));
        return TaskLine {
            label,
            text,
            bar: None,
            note: String::new(),
        };
    }
    let previous = siblings
        .filter(|other| other.id != task.id && !other.status.err.is_empty())
        .max_by(|a, b| a.created_at.cmp(&b.created_at));
    match previous {
        Some(previous) if state != "running" => TaskLine {
            label,
            text: format!("{state} (before: {})", error(previous)),
            bar: None,
            note: waits_for(task),
        },
        _ => TaskLine {
            label,
            text: state.to_owned(),
            bar: rank(state).map(|rank| rank + 1),
            note: waits_for(task),
        },
    }
}

/// Why the task has ended that the `message` of a failed update names, or else the latest error.
pub(super) fn cause(message: &str, tasks: &[Task]) -> Option<String> {
    match tasks.iter().find(|task| message.contains(&task.id)) {
        Some(task) if task.status.state == "complete" => Some("it exited with code 0".to_owned()),
        Some(task) => latest_error(std::slice::from_ref(task)),
        None => latest_error(tasks),
    }
}

/// The latest error among tasks.
fn latest_error(tasks: &[Task]) -> Option<String> {
    let failed = tasks.iter().filter(|task| !task.status.err.is_empty());
    let latest = failed.max_by_key(|task| &task.status.timestamp);
    latest.map(error)
}

fn error(task: &Task) -> String {
    let image = &task.spec.container_spec.image;
    in_short(&task.status.err, image, MAX_ERROR)
}

#[cfg(test)]
mod tests;
