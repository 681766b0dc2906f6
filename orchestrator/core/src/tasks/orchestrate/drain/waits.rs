//! Which service a task waits for before it stops or starts in a drain, and for how long at most.

use std::time::Duration;

use orch_project::readiness::{Baseline, Goal, Readiness, WaitKind, judge};
use orch_project::watch::{STALL_TIMEOUT, START_TIMEOUT};

use super::project::{Pace, Project, departure};
use super::stops_first;
use crate::objects::operation::Phase;
use crate::objects::{Operation, Service, Task};
use crate::store::State;
use crate::tasks::orchestrate::predicates::is_working;
use crate::tasks::orchestrate::service_view;
use crate::tasks::sidecars::has_joined;
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::volumes::volume_binding::{Binding, Group};

/// A wait, whether or not it is overdue.
pub(super) struct Wait {
    /// What ends it, for people.
    pub until: String,
    /// `None` while it depends on a transfer or a job.
    pub limit: Option<Duration>,
}

/// What a task on a drained node waits for before it may stop.
pub(super) fn before_stop(state: &State, task: &Task) -> Option<Wait> {
    let project = Project::around(state, task)?;
    // Its own volumes may keep it anyway.
    if !task.is_active() || departure(state, task)? == Pace::Unlimited {
        return None;
    }
    let binding = Binding::of(state, task);
    if binding
        .operation()
        .is_some_and(|own| delays_restart(state, own))
        && project.copying().is_some()
    {
        return None;
    }
    // Its replacement would wait for the dependencies during the whole copy.
    if (stops_first(state, task) || task.status.state != TaskState::Running)
        && !binding.operation().is_some_and(Operation::excludes_tasks)
        && !project.leaving_dependencies().is_empty()
        && let Some(name) = project.copying()
    {
        return Some(Wait {
            until: format!("the volumes of {name} are copied"),
            limit: None,
        });
    }
    let dependents = project.graph.stops_after(project.own);
    let leaving = dependents
        .iter()
        .filter(|name| !awaits_replacement(&project, name, task))
        .filter_map(|name| Some((project.departure(name)?, name)));
    let (pace, name) = leaving.max()?;
    // A dependency has more dependents, so even the deadlines are in order.
    let services = dependents.iter().filter_map(|name| project.service(name));
    Some(Wait {
        until: format!("{name}, which depends on it, has stopped"),
        limit: limit(&project, pace, services),
    })
}

/// Whether a dependent is a sidecar that starts first, and so stays until the replacement of
/// `owner` runs. That may need `owner` to stop, and the node then stops the sidecar before it.
fn awaits_replacement(project: &Project<'_>, dependent: &str, owner: &Task) -> bool {
    let state = project.state;
    let mut tasks = project.tasks(dependent).into_iter();
    let mut others = state
        .tasks_of(owner.service())
        .filter(|other| other.id != owner.id);
    tasks
        .any(|task| task.is_wanted() && !stops_first(state, task) && has_joined(state, task, owner))
        && !others.any(|other| other.slot() == owner.slot() && other.is_serving())
}

/// Whether a replica has crashed during a move, and so restarts only after it.
fn delays_restart(state: &State, operation: &Operation) -> bool {
    let tasks = Group::of(state, &operation.volumes).tasks(state);
    operation.staging_node().is_some()
        && tasks.iter().any(|task| {
            !task.runs_once
                && task.status.state == TaskState::Failed
                && task.status.since >= operation.meta.created_at
        })
}

/// What the replacement of a task that had to stop first waits for before it may start.
pub(super) fn before_start(state: &State, task: &Task) -> Option<Wait> {
    let stored = task.drain_wait.as_ref()?;
    if task.desired != DesiredState::Ready {
        return None;
    }
    let project = Project::of(state, task, &stored.node)?;
    let is_cut_short = !state
        .node(&stored.node)
        .is_some_and(|node| is_working(node))
        && project
            .services()
            .any(|service| !project.tasks(&service.spec.name).is_empty());
    if is_cut_short {
        return None;
    }
    let needed = project
        .graph
        .starts_after(project.own, &|name| stored.dependencies.contains(name));
    let missing = needed.iter().filter_map(|(name, dependency)| {
        let goal = Goal::from(dependency.condition);
        let pace = pending_departure(&project, task, name)
            .or_else(|| pending_return(&project, task, project.service(name)?, goal))?;
        Some((pace, name, goal))
    });
    let (pace, name, goal) = missing.max()?;
    Some(Wait {
        until: format!("{name} is {}", goal.word()),
        limit: limit(&project, pace, project.services()),
    })
}

/// How a dependency leaves the node. While replicas roll, the next one waits for `new`, and the
/// dependency waits for that one. So `new` then starts with the dependency's old tasks.
fn pending_departure(project: &Project<'_>, new: &Task, dependency: &str) -> Option<Pace> {
    let state = project.state;
    let is_rolling = state
        .tasks_of(new.service())
        .any(|other| other.is_wanted() && departure(state, other).is_some());
    let stays =
        |old: &Task| before_stop(state, old).is_some() || Binding::of(state, old).is_move_delayed();
    let tasks = project.tasks(dependency).into_iter();
    tasks
        .filter(|old| !(is_rolling && stays(old)))
        .filter_map(|old| departure(state, old))
        .max()
}

/// How a dependency gets on toward its condition; `None` if it meets it, or will not run again.
fn pending_return(
    project: &Project<'_>,
    new: &Task,
    dependency: &Service,
    goal: Goal,
) -> Option<Pace> {
    let tasks = || project.state.tasks_of(Some(&dependency.id));
    if !tasks().any(|task| task.is_wanted()) {
        return None;
    }
    let earlier = tasks().filter(|task| {
        let is_old =
            task.status.since < new.meta.created_at || task.node.as_ref() == Some(project.node);
        is_old && task.status.state.is_terminal() && goal != Goal::Completed
    });
    let baseline = Baseline {
        ended: earlier.map(|task| task.id.to_string()).collect(),
        ..Baseline::default()
    };
    // A drain deploys nothing, so any spec will do.
    let mut view = service_view(project.state, dependency);
    view.update = None;
    view.tasks
        .iter_mut()
        .for_each(|task| task.is_current = true);
    Some(match judge(&view, &baseline, goal) {
        Readiness::Ready(_) => return None,
        // Its restart policy may still help.
        Readiness::Failed(_) => Pace::Stalled,
        Readiness::Waiting(wait) => match wait.kind {
            WaitKind::Stalled => Pace::Stalled,
            WaitKind::InProgress => Pace::InProgress,
            WaitKind::Unlimited => Pace::Unlimited,
        },
    })
}

/// The timeout of a plan's step, and the time that these services may take one after the other.
fn limit<'a>(
    project: &Project<'_>,
    pace: Pace,
    services: impl Iterator<Item = &'a Service>,
) -> Option<Duration> {
    if pace == Pace::Unlimited
        || project.copying().is_some()
        || project
            .moves()
            .any(|operation| operation.phase == Phase::Finishing)
    {
        return None;
    }
    let is_stalled = pace == Pace::Stalled;
    let times = services.map(|service| {
        let view = service_view(project.state, service);
        let stop = view
            .tasks
            .iter()
            .map(|task| task.stop_time)
            .max()
            .unwrap_or_default();
        let replicas = u32::try_from(service.spec.replicas().unwrap_or(1)).unwrap_or(u32::MAX);
        if is_stalled {
            stop
        } else {
            stop.saturating_add(view.start_time)
                .saturating_mul(replicas)
        }
    });
    let timeout = if is_stalled {
        STALL_TIMEOUT
    } else {
        START_TIMEOUT
    };
    Some(times.fold(timeout, Duration::saturating_add))
}
