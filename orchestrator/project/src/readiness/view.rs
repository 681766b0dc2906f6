//! A service and its tasks at one moment. The leader fills these in from its store, and `orchctl`
//! from the API.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_common::{Cause, Check};
use serde::{Deserialize, Serialize};

use crate::Names;

/// A service.
#[derive(Debug, Clone, Default)]
pub struct ServiceView {
    /// Its name.
    pub name: String,
    /// How many tasks it wants.
    pub mode: Mode,
    /// How many tasks of a job's current run have completed, even if they were deleted since.
    pub completed: u64,
    /// Whether it is a job with a schedule.
    pub is_scheduled: bool,
    /// Whether `compose stop` has stopped it.
    pub is_stopped: bool,
    /// Its latest update.
    pub update: Option<Update>,
    /// Whether its new tasks must serve for a while before they count as ready.
    pub has_probation: bool,
    /// What a new routed service must pass, since no update monitors it.
    pub first_start: Option<FirstStart>,
    /// Whether a replica has crashed since the command began, and has not lasted since.
    pub is_recovering: bool,
    /// Whether it has an HTTP route, and so is not done when its tasks exit with 0.
    pub is_routed: bool,
    /// Why sleep keeps it from starting.
    pub sleep: Option<Sleep>,
    /// The time that its health check and its update allow one replica.
    pub start_time: Duration,
    /// Its tasks, the oldest of each replica first.
    pub tasks: Vec<TaskView>,
}

/// The times that an update would apply to the tasks of a new service.
#[derive(Debug, Clone, Copy)]
pub struct FirstStart {
    /// How long they may take to listen on their routed ports.
    pub deadline: Duration,
    /// How long they must then keep serving.
    pub monitor: Duration,
}

/// How many tasks a service wants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// This many.
    Replicated(u64),
    /// One on each node that fits.
    #[default]
    Global,
    /// A number of tasks that each complete once.
    Job {
        /// How many run at a time.
        concurrent: u64,
        /// How many there are.
        total: u64,
    },
    /// One that completes on each node that fits.
    GlobalJob,
}

/// An update or a rollback.
#[derive(Debug, Clone)]
pub struct Update {
    /// Its state.
    pub state: UpdateState,
    /// Its start in any form, which tells it from other updates.
    pub started_at: String,
    /// The manager's message.
    pub message: String,
    /// Whether only a canary runs the new spec.
    pub is_canary: bool,
}

/// The state of an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "these are the Engine API's states")]
pub enum UpdateState {
    Updating,
    Paused,
    Completed,
    RollbackStarted,
    RollbackPaused,
    RollbackCompleted,
}

/// Why a service of a sleeping stack does not start, as a message.
#[derive(Debug, Clone)]
pub enum Sleep {
    /// The stack waits for its turn, or for memory.
    Queued(String),
    /// The stack is not going to wake.
    Asleep(String),
}

/// A task.
#[derive(Debug, Clone, Default)]
pub struct TaskView {
    /// Its ID.
    pub id: String,
    /// Its slot, or its node in a global service.
    pub replica: String,
    /// The state that it has reached.
    pub state: State,
    /// The state that the managers want.
    pub desired: Desired,
    /// Whether it has its service's current spec.
    pub is_current: bool,
    /// Whether its node is down.
    pub is_lost: bool,
    /// Why it waits or has failed.
    pub cause: Option<Cause>,
    /// The exit code of its process.
    pub exit_code: Option<i64>,
    /// Its health, if its check only reports.
    pub health: Option<Check>,
    /// Whether its process runs, but a port does not answer yet. Only the leader knows this.
    pub awaits_port: bool,
    /// Its shortened error; empty without one.
    pub error: String,
    /// What happened last.
    pub message: String,
    /// The time that it may take to exit: its drain time, its hooks and its grace period.
    pub stop_time: Duration,
}

/// The states of a task that matter for readiness, in their order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "these are the Engine API's states")]
pub enum State {
    #[default]
    New,
    Pending,
    Preparing,
    Starting,
    Running,
    Complete,
    Shutdown,
    Failed,
    Rejected,
}

/// The state that the managers want for a task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "these are the Engine API's states")]
pub enum Desired {
    Ready,
    #[default]
    Running,
    Shutdown,
    Remove,
}

/// A service just before a command changes it. What had happened by then is not the result.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Baseline {
    /// The IDs of its tasks that had ended.
    pub ended: Names,
    /// Those of them whose restart policy applies only when their restart delay is over.
    pub delayed: Names,
    /// For a command that stops it: the IDs of the tasks that had not ended.
    pub live: Names,
    /// See [`Update::started_at`].
    pub update: Option<String>,
}

impl State {
    /// The state with this name in the Engine API.
    pub fn named(name: &str) -> Self {
        match name {
            "pending" => Self::Pending,
            "assigned" | "accepted" | "preparing" | "ready" => Self::Preparing,
            "starting" => Self::Starting,
            "running" => Self::Running,
            "complete" => Self::Complete,
            "shutdown" | "remove" | "orphaned" => Self::Shutdown,
            "failed" => Self::Failed,
            "rejected" => Self::Rejected,
            _ => Self::New,
        }
    }
}

impl ServiceView {
    /// Whether its tasks complete.
    pub fn is_job(&self) -> bool {
        matches!(self.mode, Mode::Job { .. } | Mode::GlobalJob)
    }

    /// Its baseline for a command that deploys or starts it.
    pub fn before_start(&self) -> Baseline {
        Baseline {
            ended: self.ids(TaskView::has_ended),
            delayed: self.ids(|task| task.has_ended() && task.desired == Desired::Ready),
            live: Names::new(),
            update: self.update.as_ref().map(|update| update.started_at.clone()),
        }
    }

    /// Its baseline for a command that stops or removes it.
    pub fn before_stop(&self) -> Baseline {
        Baseline {
            live: self.ids(|task| !task.has_ended()),
            ..Baseline::default()
        }
    }

    /// The IDs of the failed tasks that have a successor.
    pub fn restarted_tasks(&self) -> Names {
        let successors = self
            .tasks
            .iter()
            .filter(|it| it.is_current && it.is_wanted());
        let live = successors.filter(|task| !task.has_ended());
        let replicas = Names::from_iter(live.map(|task| task.replica.clone()));
        self.ids(|task| task.state == State::Failed && replicas.contains(&task.replica))
    }

    /// Whether `stop` changes it. A job that has ended keeps its result and its log, and a
    /// change of a scheduled one would only reach its later runs.
    pub fn needs_stop(&self) -> bool {
        !self.is_scheduled
            && !self.is_stopped
            && (!self.is_job() || self.tasks.iter().any(TaskView::is_live))
    }

    /// Whether `start` acts on it. A job runs again unless it is still at work, or has a schedule.
    pub fn needs_start(&self) -> bool {
        let has_ended = self.tasks.iter().all(TaskView::has_ended);
        !self.is_job() || self.is_stopped || (has_ended && !self.is_scheduled)
    }

    /// Whether more replicas have a process than it wants, as just after it was scaled down.
    pub fn has_surplus(&self) -> bool {
        let live = self.replicas(TaskView::is_live).len() as u64;
        matches!(self.mode, Mode::Replicated(wanted) if live > wanted) && !self.is_scheduled
    }

    /// Whether the cluster gave up on a replica just after a command had started the ended ones.
    pub fn has_missed_start(&self, baseline: &Baseline) -> bool {
        let has_successor = |old: &TaskView| {
            self.tasks
                .iter()
                .any(|new| new.replica == old.replica && !baseline.ended.contains(&new.id))
        };
        let mut delayed = self
            .tasks
            .iter()
            .filter(|task| task.is_current && baseline.delayed.contains(&task.id));
        !self.is_job()
            && delayed.any(|task| task.desired == Desired::Shutdown && !has_successor(task))
    }

    /// Some tasks of each replica, the oldest first. Wanted ones come last whatever the clocks say.
    pub(super) fn replicas(&self, counts: impl Fn(&TaskView) -> bool) -> Vec<Vec<&TaskView>> {
        let mut replicas = BTreeMap::<&str, Vec<&TaskView>>::new();
        let counted = self.tasks.iter().filter(|task| counts(task));
        let (wanted, others): (Vec<_>, Vec<_>) = counted.partition(|task| task.is_wanted());
        for task in others.into_iter().chain(wanted) {
            replicas.entry(&task.replica).or_default().push(task);
        }
        replicas.into_values().collect()
    }

    fn ids(&self, counts: impl Fn(&TaskView) -> bool) -> Names {
        let tasks = self.tasks.iter().filter(|task| counts(task));
        tasks.map(|task| task.id.clone()).collect()
    }
}

impl TaskView {
    /// The most characters of [`Self::error`].
    pub const MAX_ERROR: usize = 300;
    /// Docker's default grace period.
    pub const DEFAULT_GRACE: Duration = Duration::from_secs(10);

    /// Whether its container has ended, or cannot come back.
    pub fn has_ended(&self) -> bool {
        self.state > State::Running
    }

    /// Whether its exit can be waited for.
    pub fn is_live(&self) -> bool {
        !self.has_ended() && !self.is_lost
    }

    /// Whether it has ended, or waits for something that only a person can change.
    pub fn is_stalled(&self) -> bool {
        use Cause::{
            CloneFailed, RefusedByTarget, Unschedulable, WaitsForRecovery, WaitsForVolume,
        };
        self.has_ended()
            || matches!(
                self.cause,
                Some(
                    Unschedulable
                        | WaitsForRecovery
                        | WaitsForVolume
                        | RefusedByTarget
                        | CloneFailed
                )
            )
    }

    /// Whether its container could not be created or started.
    pub(crate) fn has_not_started(&self) -> bool {
        self.state == State::Rejected || self.cause == Some(Cause::NotStarted)
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.desired <= Desired::Running
    }

    /// Whether its process runs, healthy or not.
    pub(super) fn is_up(&self) -> bool {
        self.state == State::Running
            || (self.state == State::Starting && (self.health.is_some() || self.awaits_port))
    }

    /// Whether it waits for an image, for files or for a volume that is being copied.
    pub(super) fn is_transferring(&self) -> bool {
        matches!(
            self.cause,
            Some(Cause::Pulling | Cause::Fetching | Cause::WaitsForOperation)
        )
    }

    /// What it waits for, unless that only repeats its state.
    pub(super) fn obstacle(&self) -> Option<&str> {
        if !self.error.is_empty() {
            return Some(&self.error);
        } else if self.state == State::Shutdown {
            return Some("its task was stopped, as by a drain");
        }
        let is_busy = self.is_transferring() || self.cause == Some(Cause::RunningHooks);
        (self.state == State::Pending || is_busy || self.awaits_port).then_some(&self.message)
    }
}

/// The longest time until a health check with these settings has a result. A zero stands for
/// Docker's default.
pub fn health_check_time(start_period: Duration, interval: Duration, retries: u64) -> Duration {
    let rounds = u32::try_from(retries.max(3)).unwrap_or(u32::MAX);
    let interval = if interval.is_zero() {
        Duration::from_secs(30)
    } else {
        interval
    };
    start_period.saturating_add(interval.saturating_mul(rounds))
}
