//! A task has only one container, and never starts that twice, unless it [`resumes`]. After a
//! restart of the daemon, the container is found again by its name and its labels.

pub mod capture;
pub mod deletion;
pub mod failed_logs;
pub mod holder;
pub mod holdings;
pub mod hooks;
pub mod redis;
pub mod sidecars;
#[cfg(test)]
mod tests;
pub mod volume;

pub use orch_common::cause::Exit;

use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::objects::answer::Answer;
use crate::objects::mount::MountSource;
pub use crate::objects::task::container_name;
use crate::objects::task::{ContainerStatus, TaskStatus};
use crate::objects::{Cause, Check, Problem, Task};
use crate::tasks::task_state::{DesiredState, TaskState};

/// A task's container as the engine shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Container {
    /// Its id on the engine.
    pub id: String,
    /// Its host name.
    pub hostname: String,
    /// The number of its stop signal, if that is fixed.
    pub stop_signal: Option<i32>,
    /// Whether it can write to a volume, its image's included.
    pub writes_to_volume: bool,
    /// Whether it was started, runs or has ended.
    pub state: ContainerState,
}

impl Container {
    /// Notes that its process got a signal. After the one that ends it, it serves no new clients.
    pub fn signalled(&mut self, signal: i32) {
        const SIGKILL: i32 = 9;
        if signal == SIGKILL || Some(signal) == self.stop_signal {
            self.ending();
        }
    }

    /// Notes that its process ends or has ended. The engine shows that only later.
    pub fn ending(&mut self) {
        if let ContainerState::Running { health, .. } = &mut self.state {
            *health = Health::Ending;
        }
    }

    /// Notes that a port does not answer yet as it must, and its best answer so far.
    pub fn awaiting_port(&mut self, port: u16, answer: Answer) {
        if let ContainerState::Running { health, .. } = &mut self.state
            && health.serves()
        {
            *health = Health::PortClosed(port, answer);
        }
    }

    fn closed_port(&self) -> Option<(u16, Answer)> {
        if let ContainerState::Running {
            health: Health::PortClosed(port, answer),
            ..
        } = self.state
        {
            return Some((port, answer));
        }
        None
    }
}

/// The state of a container on the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerState {
    /// Never started.
    Created,
    /// Its process runs.
    Running {
        /// Process id on the host.
        pid: i64,
        /// Whether it can serve clients.
        health: Health,
    },
    /// Its process ended.
    Ended(Exit),
}

/// Whether a running container can serve clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// Yes: it has no health check.
    Unchecked,
    /// Not known yet.
    Starting,
    /// Yes: the last health check succeeded.
    Healthy,
    /// No: its health check failed too often.
    Unhealthy,
    /// Not yet: this is the best answer of a port that must do better.
    PortClosed(u16, Answer),
    /// Not now: a user has paused it.
    Paused,
    /// No: its process is being ended.
    Ending,
}

impl Health {
    /// Whether it serves clients.
    pub fn serves(self) -> bool {
        matches!(self, Self::Unchecked | Self::Healthy)
    }

    /// The state that a task with this health has reached, and its message.
    fn status(self) -> (TaskState, &'static str) {
        match self {
            Self::Unchecked | Self::Healthy => (TaskState::Running, "started"),
            Self::Starting | Self::PortClosed(..) => (TaskState::Starting, "starting"),
            Self::Unhealthy => (TaskState::Starting, "unhealthy"),
            Self::Paused => (TaskState::Starting, "paused by a user"),
            Self::Ending => (TaskState::Starting, "ending"),
        }
    }
}

/// An action on the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Provide networks and image, create the container.
    Prepare,
    /// Start the container.
    Start,
    /// Stop the container: its stop signal, the grace period, SIGKILL.
    Stop,
    /// Remove the container after it has stopped.
    Remove,
}

/// The next step for a task.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "a step is returned and matched, never stored"
)]
pub enum Step {
    /// Report this status to the managers, then ask again.
    Report(TaskStatus),
    /// Do this, look at the container, then ask again.
    Act(Action),
    /// Nothing until the assignment or the container changes.
    Wait,
    /// Neither the managers nor the engine know the task.
    Forget,
}

/// The next step for a task that is assigned to this node, or, with `None`, for one that no longer
/// is.
///
/// `status` is the furthest status that this node or the managers know.
pub fn next(task: Option<&Task>, status: &TaskStatus, container: Option<&Container>) -> Step {
    let running = container.is_some_and(|c| matches!(c.state, ContainerState::Running { .. }));
    let Some(task) = task else {
        return match container {
            None => Step::Forget,
            Some(_) if running => Step::Act(Action::Stop),
            Some(_) => Step::Act(Action::Remove),
        };
    };
    let finished = status.state.is_terminal();
    match task.desired {
        // A finished task stays finished: its container must not run.
        _ if finished && running => Step::Act(Action::Stop),
        DesiredState::Remove if finished && container.is_some() && !task.is_kept => {
            Step::Act(Action::Remove)
        }
        _ if finished => Step::Wait,
        _ if status.is_unhealthy() && running => Step::Act(Action::Stop),
        _ if status.is_unhealthy() => Step::Report(TaskStatus {
            cause: status.cause,
            error: status.error.clone(),
            ..observed(TaskState::Failed, &status.message, container)
        }),
        DesiredState::Shutdown | DesiredState::Remove if running => Step::Act(Action::Stop),
        DesiredState::Shutdown | DesiredState::Remove => {
            report(TaskState::Shutdown, "shutdown", container)
        }
        DesiredState::Ready | DesiredState::Running => container
            .filter(|_| task.spec.container.options().only_reports_health)
            .and_then(|container| report_health(status, container))
            .unwrap_or_else(|| forward(task.desired, status, container)),
    }
}

/// Whether a container that has ended while the agent was away is started again. Only that of the
/// HTTP proxy is: it has no state, and must serve after a reboot even if no manager can replace it.
pub fn resumes(task: &Task, status: &TaskStatus, container: &Container) -> bool {
    task.spec.container.options().http_proxy
        && (task.desired, status.state) == (DesiredState::Running, TaskState::Running)
        && !status.is_unhealthy()
        && matches!(container.state, ContainerState::Ended(_))
}

/// The next step of a task whose health check only reports; `None` unless its container runs. Like
/// any other task, it reaches the state `Running` when it is healthy for the first time.
fn report_health(status: &TaskStatus, container: &Container) -> Option<Step> {
    let ContainerState::Running { health, .. } = container.state else {
        return None;
    };
    let (state, message) = health.status();
    let mut seen = observed(status.state.max(state), message, Some(container));
    seen.container.as_mut()?.check = match health {
        Health::Starting => Some(Check::Starting),
        Health::Healthy => Some(Check::Healthy),
        Health::Unhealthy => Some(Check::Unhealthy),
        Health::Unchecked | Health::PortClosed(..) | Health::Paused | Health::Ending => None,
    };
    let is_known = (seen.state, &seen.container) == (status.state, &status.container);
    Some(if is_known {
        Step::Wait
    } else {
        Step::Report(seen)
    })
}

/// The next step of a task that is wanted and has not finished.
fn forward(desired: DesiredState, status: &TaskStatus, container: Option<&Container>) -> Step {
    let Some(container) = container else {
        return if status.state < TaskState::Accepted {
            report(TaskState::Accepted, "accepted", None)
        } else if status.state < TaskState::Preparing {
            report(TaskState::Preparing, "preparing", None)
        } else if status.state <= TaskState::Ready {
            // `docker system prune` also removes containers that wait for their start.
            Step::Act(Action::Prepare)
        } else {
            let gone = "the task's container was removed from the engine";
            let cause = match status.state == TaskState::Running {
                true => Cause::Exited,
                false => Cause::NotStarted,
            };
            let failed = observed(TaskState::Failed, &status.message, None);
            Step::Report(failed.because(cause.with(gone)))
        };
    };
    let reached = |state, message| {
        if status.state < state {
            report(state, message, Some(container))
        } else {
            Step::Wait
        }
    };
    match &container.state {
        ContainerState::Created if status.state < TaskState::Ready => {
            report(TaskState::Ready, "prepared", Some(container))
        }
        ContainerState::Created if desired < DesiredState::Running => Step::Wait,
        ContainerState::Created if status.state < TaskState::Starting => {
            report(TaskState::Starting, "starting", Some(container))
        }
        ContainerState::Created => Step::Act(Action::Start),
        ContainerState::Running {
            health: Health::Unhealthy,
            ..
        } => unhealthy(status, container),
        ContainerState::Running { health, .. } => {
            let (state, message) = health.status();
            let is_away = state < TaskState::Running;
            let was_away = status.container.as_ref().is_some_and(|known| known.is_away);
            // A task that has run stays in that state, and says whether it serves clients.
            if status.state == TaskState::Running && is_away != was_away {
                return report(TaskState::Running, message, Some(container));
            }
            let known = status.container.as_ref();
            let known_port = known.and_then(|it| Some((it.closed_port?, it.port_answer)));
            if status.state == state && container.closed_port() != known_port {
                return report(state, message, Some(container));
            }
            reached(state, message)
        }
        ContainerState::Ended(_) if planted::is(Fault::RunAgain) => Step::Act(Action::Start),
        ContainerState::Ended(exit) => Step::Report(match Problem::of_exit(exit) {
            None => observed(TaskState::Complete, "finished", Some(container)),
            Some(problem) => {
                observed(TaskState::Failed, "started", Some(container)).because(problem)
            }
        }),
    }
}

/// Takes an unhealthy task's clients away. It fails only after its container has stopped, because
/// its replacement starts then.
fn unhealthy(status: &TaskStatus, container: &Container) -> Step {
    let state = match planted::is(Fault::FailBeforeExit) {
        true => TaskState::Failed,
        false => status.state.max(TaskState::Starting),
    };
    let cause = match status.state == TaskState::Running {
        true => Cause::Unhealthy,
        false => Cause::NeverHealthy,
    };
    Step::Report(observed(state, &status.message, Some(container)).because(cause.with("")))
}

/// The status of a task whose process has ended, while the engine is still stopping its container.
/// Its successor can start then, and need not wait until the engine has removed the container's
/// network.
///
/// `None` if the task must wait for the engine: another host may mount a volume only after this one
/// has released it, and the successor needs the same fixed address. Without a successor there is no
/// hurry.
pub fn ended_early(
    task: &Task,
    status: &TaskStatus,
    container: &Container,
    exit_code: i64,
) -> Option<TaskStatus> {
    let mut mounts = task.spec.container.mounts.iter();
    let has_volume = mounts.any(|mount| matches!(mount.source, MountSource::Volume { .. }));
    let needs_engine = has_volume || task.spec.has_fixed_address();
    if needs_engine || task.desired != DesiredState::Shutdown || status.state.is_terminal() {
        return None;
    }
    let ended = Container {
        state: ContainerState::Ended(Exit::with_code(exit_code)),
        ..container.clone()
    };
    match next(Some(task), status, Some(&ended)) {
        Step::Report(status) => Some(status),
        Step::Act(_) | Step::Wait | Step::Forget => None,
    }
}

/// Why the engine refused an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The engine's words.
    pub words: String,
    /// The exit code that the engine gave to a container that it could not start.
    pub exit_code: Option<i64>,
}

/// The status of a task after the engine refused an action. `None` if the action must be tried
/// again, because no container may be left behind.
pub fn refused(
    action: Action,
    refusal: &Refusal,
    container: Option<&Container>,
) -> Option<TaskStatus> {
    let (state, message) = match action {
        Action::Prepare => (TaskState::Rejected, "preparing"),
        Action::Start => (TaskState::Failed, "starting"),
        Action::Stop | Action::Remove => return None,
    };
    let mut status =
        observed(state, message, container).because(Problem::not_started(&refusal.words));
    if let Some(container) = &mut status.container {
        container.exit_code = refusal.exit_code;
    }
    Some(status)
}

/// The status that says why the engine cannot stop a task, unless `status` says so already.
pub fn cannot_stop(status: &TaskStatus, refusal: &Refusal) -> Option<TaskStatus> {
    let message = format!("the engine cannot stop it: {}", refusal.words);
    let is_new = !status.state.is_terminal() && status.message != message;
    is_new.then(|| TaskStatus {
        message,
        cannot_stop: true,
        ..status.clone()
    })
}

/// Whether the managers' status of a task is behind the node's `own`. They may have lost a report
/// that they had taken, by a restore of the cluster, so the node sends it again.
pub fn is_unreported(own: &TaskStatus, stored: &TaskStatus) -> bool {
    own.state > stored.state && own.state > TaskState::Assigned
}

/// The further one of two statuses of a task.
pub fn furthest(own: TaskStatus, other: &TaskStatus) -> TaskStatus {
    if other.state > own.state {
        other.clone()
    } else {
        own
    }
}

fn report(state: TaskState, message: &str, container: Option<&Container>) -> Step {
    Step::Report(observed(state, message, container))
}

fn observed(state: TaskState, message: &str, container: Option<&Container>) -> TaskStatus {
    let port = container.and_then(Container::closed_port);
    let waiting =
        port.map(|(port, answer)| format!("waiting for port {port} to {}", answer.next_step()));
    let message = waiting.as_deref().unwrap_or(message);
    TaskStatus {
        container: container.map(container_status),
        // The managers set the time by their clock.
        ..TaskStatus::new(state, Timestamp::default(), message)
    }
}

fn container_status(container: &Container) -> ContainerStatus {
    let (pid, exit_code, is_away) = match &container.state {
        ContainerState::Created => (0, None, false),
        ContainerState::Running { pid, health } => (*pid, None, !health.serves()),
        ContainerState::Ended(exit) => (0, Some(exit.code), false),
    };
    let (closed_port, port_answer) = container.closed_port().unzip();
    ContainerStatus {
        id: container.id.clone(),
        pid,
        exit_code,
        hostname: container.hostname.clone(),
        is_away,
        check: None,
        closed_port,
        port_answer: port_answer.unwrap_or_default(),
        writes_to_volume: container.writes_to_volume,
    }
}
