//! Says whether a service is ready, waiting or failed, and why.

mod failures;
#[cfg(test)]
mod tests;
mod verdict;
mod view;

use orch_common::{Cause, Check};
pub use verdict::{Failure, FailureKind, Goal, Readiness, Wait, WaitKind};
pub use view::{
    Baseline, Desired, FirstStart, Mode, ServiceView, Sleep, State, TaskView, Update, UpdateState,
    health_check_time,
};

/// Judges what has become of a service since its `baseline`.
pub fn judge(service: &ServiceView, baseline: &Baseline, goal: Goal) -> Readiness {
    let goal = if goal == Goal::Ready && service.is_job() {
        Goal::Completed
    } else {
        goal
    };
    if let Some(readiness) = without_tasks(service, goal) {
        return readiness;
    }
    let replicas = service.replicas(|task| counts(service, task, baseline, goal));
    let wanted = wanted(service, replicas.len() as u64, goal);
    let (done, waiting): (Vec<_>, Vec<_>) = replicas
        .into_iter()
        .partition(|tasks| has_reached(service, tasks, goal));
    let mut reached = done.len() as u64;
    if !matches!(goal, Goal::Exited | Goal::Resumed | Goal::Healthy) {
        reached = reached.max(service.completed);
    }
    let update = service.update.as_ref();
    let is_canary_up =
        goal <= Goal::Ready && reached > 0 && update.is_some_and(|update| update.is_canary);
    let is_reached = is_canary_up || reached >= wanted;
    let progress = failures::Progress {
        service,
        baseline,
        goal,
        done: &done,
        waiting: &waiting,
        is_reached,
    };
    if let Some(failure) = progress.failure() {
        return Readiness::Failed(failure);
    }
    let is_rolling = update.is_some_and(|update| {
        matches!(
            update.state,
            UpdateState::Updating | UpdateState::RollbackStarted
        )
    });
    let has_surplus = reached > wanted && !service.is_job();
    let summary = format!("{} of {wanted} {}", reached.min(wanted), goal.word());
    if is_canary_up {
        Readiness::Ready(format!("canary {}", goal.word()))
    } else if is_reached && is_rolling && goal == Goal::Ready && service.has_probation {
        Readiness::Waiting(Wait {
            kind: WaitKind::InProgress,
            reached,
            message: format!("{summary} (monitoring the new version)"),
        })
    } else if is_reached && goal == Goal::Ready && service.is_recovering {
        Readiness::Waiting(Wait {
            kind: WaitKind::InProgress,
            reached,
            message: format!("{summary} (monitoring it after a crash)"),
        })
    } else if is_reached && !(goal == Goal::Converged && (is_rolling || has_surplus)) {
        Readiness::Ready(summary)
    } else {
        let latest = Vec::from_iter(waiting.iter().filter_map(|tasks| tasks.last().copied()));
        let (kind, obstacle) = delay(&latest, goal, service.is_job());
        let message = obstacle.map_or(summary.clone(), |obstacle| {
            format!("{summary} ({obstacle})")
        });
        Readiness::Waiting(Wait {
            kind,
            reached,
            message,
        })
    }
}

/// The verdict, if a schedule or sleep explains that no task starts.
fn without_tasks(service: &ServiceView, goal: Goal) -> Option<Readiness> {
    if matches!(goal, Goal::Exited | Goal::Converged) {
        return None;
    } else if service.is_scheduled {
        return Some(Readiness::Ready("scheduled".to_owned()));
    }
    Some(match service.sleep.as_ref()? {
        Sleep::Queued(message) => Readiness::Waiting(Wait {
            kind: WaitKind::InProgress,
            reached: 0,
            message: message.clone(),
        }),
        Sleep::Asleep(message) => Readiness::Failed(Failure::new(message)),
    })
}

/// Whether a task says something about the goal.
fn counts(service: &ServiceView, task: &TaskView, baseline: &Baseline, goal: Goal) -> bool {
    match goal {
        Goal::Exited => baseline.live.contains(&task.id),
        Goal::Resumed => task.desired != Desired::Remove,
        Goal::Converged => {
            task.is_current && (service.is_job() || (task.is_wanted() && !task.is_lost))
        }
        Goal::Started | Goal::Healthy | Goal::Completed | Goal::Ready => {
            // A node that a global service has left needs no other task.
            let has_left =
                service.mode == Mode::Global && !task.is_wanted() && task.state < State::Failed;
            task.is_current
                && task.desired != Desired::Remove
                && !has_left
                && !is_away(service, task)
                && !baseline.ended.contains(&task.id)
        }
    }
}

/// Whether it is a global service's task on a node that is down, while another node has one too.
/// No other node can take its place, so nothing waits for it.
fn is_away(service: &ServiceView, task: &TaskView) -> bool {
    let is_present = |other: &TaskView| other.is_wanted() && !other.is_lost;
    service.mode == Mode::Global && task.is_lost && service.tasks.iter().any(is_present)
}

/// How many replicas must reach the goal, if `counted` ones have tasks that count.
fn wanted(service: &ServiceView, counted: u64, goal: Goal) -> u64 {
    match (goal, service.mode) {
        (Goal::Exited, _) | (Goal::Resumed, Mode::Global | Mode::GlobalJob | Mode::Job { .. }) => {
            counted
        }
        _ if service.is_stopped => 0,
        (_, Mode::Replicated(replicas)) => replicas,
        (Goal::Completed | Goal::Converged, Mode::Job { total, .. }) => total,
        (_, Mode::Job { concurrent, total }) => concurrent.min(total),
        (Goal::Converged, Mode::Global | Mode::GlobalJob) => counted.max(1),
        (_, Mode::GlobalJob) => counted,
        (_, Mode::Global) => {
            let expected = service.replicas(|task| task.is_wanted() && !is_away(service, task));
            counted.max(expected.len() as u64)
        }
    }
}

/// Whether the replica with these tasks has reached the goal.
fn has_reached(service: &ServiceView, tasks: &[&TaskView], goal: Goal) -> bool {
    let is_up = |task: &TaskView| {
        task.is_up() && !task.is_lost && (task.desired == Desired::Running || service.is_job())
    };
    let is_healthy = |task: &TaskView| {
        is_up(task) && !task.awaits_port && task.health.is_none_or(|check| check == Check::Healthy)
    };
    let has_crashed = |task: &TaskView| {
        task.state == State::Failed && task.cause.is_none_or(Cause::follows_start)
    };
    let has_started = |task: &TaskView| {
        (is_up(task) && task.cause != Some(Cause::RunningHooks)) || has_crashed(task)
    };
    let has_completed = tasks.iter().any(|task| task.state == State::Complete);
    match goal {
        Goal::Started => has_completed || tasks.iter().any(|task| has_started(task)),
        Goal::Healthy => tasks.iter().any(|task| is_healthy(task)),
        Goal::Completed => has_completed,
        Goal::Ready => {
            (has_completed && !service.is_routed) || tasks.iter().any(|task| is_healthy(task))
        }
        Goal::Converged if service.is_job() => has_completed,
        Goal::Converged => tasks.iter().all(|task| task.state == State::Running),
        Goal::Resumed if service.is_job() && has_completed => true,
        Goal::Resumed => tasks.last().is_some_and(|task| {
            !task.is_wanted() || (task.state == State::Running && !task.is_lost)
        }),
        Goal::Exited => !tasks.iter().any(|task| task.is_live()),
    }
}

/// What the `latest` tasks of the waiting replicas wait for.
fn delay<'a>(latest: &[&'a TaskView], goal: Goal, is_job: bool) -> (WaitKind, Option<&'a str>) {
    let is_at_work = |task: &TaskView| {
        task.is_transferring() || (is_job && goal == Goal::Completed && task.is_up())
    };
    if goal == Goal::Exited {
        (WaitKind::InProgress, None)
    } else if latest.iter().any(|task| task.is_lost && !task.has_ended()) {
        (WaitKind::Stalled, Some("the node of a task is down"))
    } else if let Some(task) = latest.iter().find(|task| task.is_stalled()) {
        (WaitKind::Stalled, task.obstacle())
    } else if let Some(task) = latest.iter().find(|task| is_at_work(task)) {
        (WaitKind::Unlimited, task.obstacle())
    } else {
        (
            WaitKind::InProgress,
            latest.last().and_then(|task| task.obstacle()),
        )
    }
}
