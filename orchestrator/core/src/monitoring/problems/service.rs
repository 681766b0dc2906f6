//! The problems of services and their volumes.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Kind, Problem, updates};
use crate::base::time::Timestamp;
use crate::monitoring::health::{
    Condition, Health, fails_its_check, is_on_lost_node, is_stalled, need,
};
use crate::objects::answer::Answer;
use crate::objects::options::volumes::Policy;
use crate::objects::token::stack_of;
use crate::objects::{Cause, Hindrance, Reason, Service, Task, Volume};
use crate::store::State;
use crate::tasks::orchestrate::{hindrance, sleeping_tasks};
use crate::tasks::task_state::TaskState;
use crate::volumes::volume_binding::{Ways, describe_switch, describe_unavailability, switches};
use crate::volumes::volume_lifecycle::{backup_deadline, describe_passed_over, recovery_gap};

/// How long a task may take to come up. Large images and migrations need minutes.
const START_TIMEOUT: Duration = Duration::from_mins(10);
/// How long a new task may take to answer on a port before that is shown.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(30);
/// Tasks that keep ending within this time serve nobody.
const BRIEF_UPTIME: Duration = Duration::from_secs(7);
/// How long the loss of an automatic recovery counts as a problem.
const LOSS_NOTICE: Duration = Duration::from_hours(24);

/// The problems of a service, without those of its volumes, ports and routes.
pub fn of_service(state: &State, service: &Service, now: Timestamp) -> Vec<Problem> {
    if state.is_stopped_for_rehearsal(&service.id) {
        return Vec::new();
    }
    let name = &service.spec.name;
    let is_unhealthy = active_tasks(state, service).any(fails_its_check);
    let switch = switches(state, service).find_map(|claim| describe_switch(state, claim));
    let down = never_stays_up(state, service, now).or_else(|| of_condition(state, service));
    // The failed version may have been silent for a while before it ended.
    let down = down.map(|problem| {
        if problem.key.kind == Kind::ServiceDown && service.has_failed_update() {
            problem.after_half_a_minute()
        } else {
            problem
        }
    });
    let found = [
        down.or_else(|| gives_no_answer(state, service, now))
            .or_else(|| stuck_task(state, service, now)),
        updates::paused(state, service),
        updates::rolled_back(service, now),
        crash_loop(state, service, now),
        super::primary::of_service(state, service),
        is_unhealthy.then(|| Problem::new(Kind::Unhealthy, name, "")),
        switch.map(|switch| Problem::new(Kind::VolumeSwitched, name, switch).at_once()),
        skipped_run(service),
        state
            .wake_refusal(service)
            .map(|cause| Problem::new(Kind::WakeRefused, name, cause).at_once()),
    ];
    let found = found.into_iter().flatten();
    found.map(|problem| problem.of(service)).collect()
}

/// Whether a starting task should answer by now. The time of predecessors that never did counts
/// too, or a series of bad deployments would hide an outage.
pub(super) fn is_late(state: &State, task: &Task, now: Timestamp) -> bool {
    let (mut since, mut newer) = (task.status.since, task);
    while let Some(id) = newer.replaces.as_ref().and_then(|it| it.task.as_ref())
        && let Some(old) = state.task(id).filter(|it| it.running_since.is_none())
    {
        (since, newer) = (since.min(old.meta.created_at), old);
    }
    now.since(since) >= LISTEN_TIMEOUT
}

/// Its tasks listen, but none has passed its probe. They get the clients all the same.
fn gives_no_answer(state: &State, service: &Service, now: Timestamp) -> Option<Problem> {
    let is_silent =
        |task: &Task| task.closed_port().is_some() && task.port_answer() > Answer::Refused;
    let mut tasks = active_tasks(state, service);
    let task = tasks.find(|it| is_silent(it) && is_late(state, it, now))?;
    let detail = format!(
        "port {} has {}",
        task.closed_port()?,
        task.port_answer().shortfall()
    );
    active_tasks(state, service)
        .all(|task| task.closed_port().is_some())
        .then(|| Problem::new(Kind::ServiceDown, &service.spec.name, detail).after_half_a_minute())
}

/// The name of a node that is down, and that has this volume.
fn lost_owner(state: &State, volume: &Volume) -> Option<String> {
    let node = state.node(volume.owner()?)?;
    (!node.may_serve()).then(|| node.name().to_owned())
}

/// The same for a service's data or tasks.
fn lost_node(state: &State, service: &Service) -> Option<String> {
    let of_data = state
        .volumes_of(&service.id)
        .find_map(|it| lost_owner(state, it));
    of_data.or_else(|| {
        let task = live_tasks(state, service).find(|task| is_on_lost_node(state, task))?;
        Some(state.node(task.node.as_ref()?)?.name().to_owned())
    })
}

pub(super) fn live_tasks<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(Some(&service.id)).map(AsRef::as_ref);
    tasks.filter(|task| task.is_wanted() && !task.status.state.is_terminal())
}

/// The tasks whose processes are at work, on nodes that respond.
pub(super) fn active_tasks<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = &'a Task> {
    live_tasks(state, service).filter(|task| task.is_active() && !is_on_lost_node(state, task))
}

fn of_condition(state: &State, service: &Service) -> Option<Problem> {
    let (name, health) = (&service.spec.name, Health::of(state, service));
    let mut problem = match health.condition {
        Condition::Down => Problem::new(Kind::ServiceDown, name, ""),
        Condition::Degraded => Problem::new(Kind::TasksMissing, name, ""),
        Condition::Failed => Problem::new(Kind::JobFailed, name, "").at_once(),
        Condition::Working if has_failed_last_run(state, service, &health) => {
            Problem::new(Kind::JobFailed, name, "").at_once()
        }
        Condition::Asleep => return before_sleep(state, service),
        Condition::Healthy
        | Condition::Starting
        | Condition::Updating
        | Condition::Paused
        | Condition::Stopped
        | Condition::Working
        | Condition::Done => return None,
    };
    problem.lost_node = lost_node(state, service);
    match obstacle(state, service).or_else(|| silent_fault(state, service, &health)) {
        Some(obstacle) => problem.detail = obstacle,
        None => problem.task_error = health.error.map(str::to_owned),
    }
    Some(problem)
}

/// Why tasks do not serve, although their statuses have no error.
fn silent_fault(state: &State, service: &Service, health: &Health<'_>) -> Option<String> {
    if health.running == 0 && active_tasks(state, service).any(fails_its_check) {
        return Some("no task passes its health check".to_owned());
    }
    if health.exited == 0 {
        return None;
    }
    let tasks = state.tasks_of(Some(&service.id));
    let mut exited = tasks.filter(|task| task.status.state == TaskState::Complete);
    let need = exited.find_map(|task| need(state, service, task))?;
    Some(format!(
        "a task has exited with 0 and is not restarted, but {need}. Give a server a restart \
         policy such as \"restart: always\"; depend on a one-shot with \
         \"condition: service_completed_successfully\""
    ))
}

/// A crash loop is an outage if no task lasts, whatever the exit code. It holds also in the moments
/// in which a task runs, which would otherwise restart the delay of its notification.
fn never_stays_up(state: &State, service: &Service, now: Timestamp) -> Option<Problem> {
    if service.runs_once() || state.is_asleep(service) {
        return None;
    }
    let crashes = crash_loop(state, service, now)?;
    let is_brief = |task: &Task, end: Timestamp| {
        task.running_since
            .is_none_or(|start| end.since(start) < BRIEF_UPTIME)
    };
    let ended = state
        .tasks_of(Some(&service.id))
        .filter(|task| task.status.state.is_terminal() && !task.is_kept);
    let last = ended.max_by_key(|task| task.status.since)?;
    let is_down = last.has_exited()
        && is_brief(last, last.status.since)
        && live_tasks(state, service).all(|task| is_brief(task, now));
    is_down.then(|| Problem {
        task_error: crashes.task_error,
        ..Problem::new(
            Kind::ServiceDown,
            &service.spec.name,
            "its tasks exit soon after they start",
        )
    })
}

/// What was wrong with a service when it fell asleep. Its next client would find the same.
fn before_sleep(state: &State, service: &Service) -> Option<Problem> {
    let (name, tasks) = (&service.spec.name, sleeping_tasks(state, service));
    let missing = tasks.iter().filter(|task| {
        let was_late = task.has_slept && task.running_since.is_none() && !task.has_exited();
        task.has_failed() || (was_late && task.reason() != Some(Reason::Move))
    });
    let detail = "a task was not ready when it fell asleep";
    let problem = match missing.count() {
        0 if service.is_updating()
            && service.canary().is_none()
            && !service.has_failed_update() =>
        {
            let update = service.update_status.as_ref()?;
            let detail = format!("it is asleep; {}", update.message);
            Problem::new(Kind::UpdatePaused, name, detail)
        }
        0 => return None,
        count if count == tasks.len() => Problem::new(Kind::ServiceDown, name, detail),
        _ => Problem::new(Kind::TasksMissing, name, detail),
    };
    Some(Problem {
        task_error: last_error(state, service),
        ..problem
    })
}

fn last_error(state: &State, service: &Service) -> Option<String> {
    let tasks = state.tasks_of(Some(&service.id));
    let failed = tasks.filter(|task| task.has_failed());
    let latest = failed.max_by_key(|task| task.status.since)?;
    Some(latest.status.error.clone())
}

/// The failure of a scheduled job ends when a run succeeds, and not when the next one begins.
fn has_failed_last_run(state: &State, service: &Service, health: &Health<'_>) -> bool {
    let last_success = state
        .stats_of(&service.id)
        .and_then(|stats| stats.last_success);
    let began = service.job.as_ref().map(|run| run.started_at);
    service.runs.is_some() && last_success < health.last_failure && health.last_failure < began
}

/// A task that never comes up has no error, and in an update the old one hides its absence.
fn stuck_task(state: &State, service: &Service, now: Timestamp) -> Option<Problem> {
    let task = live_tasks(state, service).find(|task| {
        let awaits_data = task.reason() == Some(Reason::Move)
            || task.status.cause == Some(Cause::WaitsForOperation);
        let due = task.not_before.unwrap_or_default().max(task.status.since);
        task.running_since.is_none() && !awaits_data && now.since(due) >= START_TIMEOUT
    })?;
    let detail = obstacle(state, service).unwrap_or_else(|| format!("task {}", task.id));
    let name = &service.spec.name;
    if !service.runs_once() && !live_tasks(state, service).any(Task::is_serving) {
        return Some(Problem::new(
            Kind::ServiceDown,
            name,
            format!("no task comes up: {detail}"),
        ));
    }
    (!service.has_failed_update()).then(|| Problem::new(Kind::TaskStuck, name, detail))
}

/// What the tasks wait for, with the ways out.
fn obstacle(state: &State, service: &Service) -> Option<String> {
    let of_volume = state.volumes_of(&service.id).find_map(|volume| {
        Some(format!(
            "volume {}: {}",
            volume.name,
            why_unavailable(state, volume)?
        ))
    });
    let of_task = |task: &Task| match task.status.cause {
        _ if is_on_lost_node(state, task) || is_stalled(state, task) => hindrance(state, task),
        Some(Cause::Unschedulable) => Some(with_unmet_constraints(state, task)),
        Some(Cause::WaitsForVolume | Cause::WaitsForRecovery | Cause::CloneFailed) => {
            Some(task.status.error.clone())
        }
        Some(_) | None => None,
    };
    of_volume.or_else(|| live_tasks(state, service).find_map(of_task))
}

fn with_unmet_constraints(state: &State, task: &Task) -> String {
    let constraints = &task.spec.placement.constraints;
    let unmet = (constraints.iter().zip(&constraints.options().0))
        .filter(|(_, constraint)| state.nodes().any(|node| !constraint.holds(node)))
        .map(|(expression, _)| expression.as_str());
    match Vec::from_iter(unmet).join(", ").as_str() {
        "" => task.status.error.clone(),
        unmet => format!("{}: {unmet}", task.status.error),
    }
}

/// It holds also while all tasks are up, until an update has replaced them.
fn crash_loop(state: &State, service: &Service, now: Timestamp) -> Option<Problem> {
    // A service cannot recover in its sleep.
    let asleep = state
        .sleep_group_of(service)
        .filter(|group| group.phase.is_stopped());
    let now = asleep.map_or(now, |group| group.since);
    let crashes = state
        .stats_of(&service.id)?
        .crashes
        .filter(|crashes| crashes.is_loop(now))?;
    if asleep.is_none() || service.spec_version > crashes.spec_version {
        live_tasks(state, service).find(|task| task.spec_version <= crashes.spec_version)?;
    }
    let detail = format!(
        "{} times since {}",
        crashes.count,
        crashes.first.to_utc_text()
    );
    Some(Problem {
        task_error: last_error(state, service),
        ..Problem::new(Kind::CrashLoop, &service.spec.name, detail).at_once()
    })
}

fn skipped_run(service: &Service) -> Option<Problem> {
    let detail = match service.runs.as_ref()?.left_out.as_ref()?.why {
        Hindrance::Overlap => "the run before it had not ended",
        Hindrance::NoLeader => "the swarm had no leader",
        Hindrance::NoHost => "no node could run it",
        Hindrance::Restore => "a restore kept its project stopped",
    };
    Some(Problem::new(Kind::JobRunSkipped, &service.spec.name, detail).after_minutes(15))
}

/// With `prefer`, tasks start without the data instead of waiting for it.
fn why_unavailable(state: &State, volume: &Volume) -> Option<String> {
    describe_unavailability(state, volume, Ways::KeepingData)
        .filter(|_| volume.policy != Policy::Prefer)
}

/// The problems of a volume. The errors of operations are left out: they quote other programs.
pub fn of_volume(state: &State, volume: &Volume, now: Timestamp) -> Vec<Problem> {
    let new = |kind| Problem::new(kind, &volume.name, "");
    let backups = &volume.backups;
    let is_overdue = backup_deadline(state, volume).is_some_and(|deadline| deadline < now);
    // A move that a user has canceled has no time for its next attempt.
    let has_failed_move = volume
        .retry
        .as_ref()
        .is_some_and(|retry| retry.at.is_some());
    let found = [
        why_unavailable(state, volume).map(|why| Problem {
            lost_node: lost_owner(state, volume),
            ..Problem::new(Kind::VolumeUnavailable, &volume.name, why)
        }),
        (volume.loss.as_ref())
            .filter(|loss| now.since(loss.recovered_at) < LOSS_NOTICE)
            .map(|loss| {
                Problem::new(Kind::VolumeRecovered, &volume.name, loss.to_string()).at_once()
            }),
        recovery_gap(state, volume, now)
            .map(|why| Problem::new(Kind::RecoveryAtRisk, &volume.name, why).after_minutes(5)),
        has_failed_move.then(|| new(Kind::VolumeMoveFailed).after_minutes(5)),
        backups
            .error
            .is_some()
            .then(|| new(Kind::BackupFailed).at_once()),
        (backups.error.is_none() && volume.archive_error().is_some()).then(|| {
            let detail = "the data that a restore has replaced is only on its node";
            Problem::new(Kind::BackupFailed, &volume.name, detail).at_once()
        }),
        is_overdue.then(|| new(Kind::BackupOverdue)),
        backups
            .retention_error
            .is_some()
            .then(|| new(Kind::RetentionFailed).at_once()),
        describe_passed_over(state, volume)
            .map(|detail| Problem::new(Kind::BackupPassedOver, &volume.name, detail).at_once()),
        (backups.verification.iter())
            .find(|last| last.error.is_some())
            .map(|_| new(Kind::VerificationFailed).at_once()),
    ];
    let users = volume
        .users
        .iter()
        .filter_map(|user| state.service(&user.service));
    let stacks = BTreeSet::from_iter(users.map(|service| stack_of(&service.spec.labels)));
    let stack = stacks
        .first()
        .copied()
        .flatten()
        .filter(|_| stacks.len() == 1);
    // Only the next attempt ends these, and a volume without services gets none.
    let awaits_backup = |kind| {
        matches!(
            kind,
            Kind::BackupFailed | Kind::RetentionFailed | Kind::VerificationFailed
        )
    };
    found
        .into_iter()
        .flatten()
        .filter(|problem| !(stacks.is_empty() && awaits_backup(problem.key.kind)))
        .map(|problem| problem.in_stack(stack))
        .collect()
}
