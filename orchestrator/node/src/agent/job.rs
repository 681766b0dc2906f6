//! One task on this node: its status, its container, and the work for it.

use std::collections::BTreeMap;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use orch_core::base::ids::TaskId;
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::Task;
use orch_core::objects::answer::keep_best;
use orch_core::objects::options::primary::{PrimaryAnswer, PrimaryCheck};
use orch_core::objects::task::TaskStatus;
use orch_core::tasks::agent::hooks::{HookedTask, keep_error};
use orch_core::tasks::agent::sidecars::{Peer, Sidecars};
use orch_core::tasks::agent::{
    self, Action, Container, ContainerState, Health, Refusal, Step, container_name,
};
use orch_core::tasks::task_state::{DesiredState, TaskState};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::ending::Ending;
use super::executor::{Executor, Subject};
use super::hooks::{HookProgress, HooksEnded};
use super::inheritance::Bequest;
use super::primary::{Probe, Target};
use super::readiness::{self, Finding, PortResult, Readiness, SurveyTarget, Worker};
use super::task_process::TaskProcess;

/// What this node has to do with one task.
pub(super) struct Job {
    /// The task; `None` when it is no longer assigned.
    pub task: Option<Task>,
    /// The furthest known status, from this agent or the managers.
    pub status: TaskStatus,
    pub container: Option<Container>,
    /// The signal that ends the container was sent.
    pub ending: Option<Ending>,
    pub work: Work,
    /// Whether this agent has not decided about the container yet.
    is_first_sight: bool,
    /// Ends when the log of the failed task is saved. `None` until that begins.
    saving: Option<Saving>,
    /// Runs the primary check.
    probe: Option<Probe>,
    readiness: Readiness,
    survey: Option<Worker<SurveyTarget>>,
    pub hooks: HookProgress,
    /// See [`TaskStatus::inherited_at`].
    pub inherited_at: Option<Timestamp>,
}

type Saving = Shared<BoxFuture<'static, ()>>;

/// What a job waits for.
pub(super) enum Work {
    /// The next step.
    Idle,
    /// The end of an action.
    Acting(Action, AbortHandle),
    /// The inspection of the container after an action, or of one that was never seen.
    Looking,
    /// The time to try again.
    Paused(Instant),
}

impl Job {
    /// A job for a container that was found, or for a task that is about to be set.
    pub fn new(container: Option<Container>) -> Self {
        Self {
            task: None,
            status: unknown(),
            container,
            ending: None,
            work: Work::Idle,
            is_first_sight: true,
            saving: None,
            probe: None,
            readiness: Readiness::default(),
            survey: None,
            hooks: HookProgress::default(),
            inherited_at: None,
        }
    }

    /// Takes a new version of the task. Returns whether that has interrupted a stop, because a
    /// later command has brought another timeout.
    pub fn assign(&mut self, task: &Task) -> bool {
        let known = self.task.replace(task.clone());
        if let Work::Acting(Action::Stop, worker) = &self.work
            && known.is_some_and(|known| known.grace != task.grace)
        {
            worker.abort();
            self.work = Work::Looking;
            return true;
        }
        false
    }

    pub fn next_step(&mut self, id: &TaskId, sidecars: &Sidecars) -> Step {
        if let (Some(task), Some(container)) = (&self.task, &self.container)
            && std::mem::take(&mut self.is_first_sight)
            && agent::resumes(task, &self.status, container)
        {
            return Step::Act(Action::Start);
        }
        let mut container = self.container.clone();
        if let (Some(container), Some((port, answer))) =
            (&mut container, self.readiness.closed_port())
        {
            container.awaiting_port(port, answer);
        }
        let step = agent::next(self.task.as_ref(), &self.status, container.as_ref());
        sidecars.adjust(id, step, &self.status, container.as_ref())
    }

    /// What its owners and sidecars need to know about it.
    pub fn peer(&self) -> Peer {
        Peer::of(self.task.as_ref(), &self.status, self.container.as_ref())
    }

    /// Holds a step back until the hooks that precede it have ended.
    pub fn after_hooks(
        &mut self,
        step: Step,
        executor: &Executor,
        ends: &mpsc::Sender<HooksEnded>,
    ) -> Step {
        let both = self.task.as_ref().zip(self.container.as_ref());
        let hooked = both.map(|(task, container)| HookedTask {
            task,
            status: &self.status,
            container,
        });
        self.hooks.before(step, hooked, &executor.hooks, ends)
    }

    /// Starts, replaces or ends the probes of its ports.
    pub fn follow_ports(
        &mut self,
        assignment: &Assignment,
        results: &mpsc::Sender<PortResult>,
        outbox: &mut BTreeMap<TaskId, TaskStatus>,
    ) {
        let both = self.task.as_ref().zip(self.container.as_ref());
        let Some((task, container)) = both else {
            (self.readiness, self.survey) = (Readiness::default(), None);
            return;
        };
        let process = TaskProcess::new(task, container);
        // A health check knows better than a request for any page.
        let has_check = !matches!(
            container.state,
            ContainerState::Running {
                health: Health::Unchecked,
                ..
            }
        );
        if let Some((awaited, process)) =
            assignment.awaited_ports.get(&task.id).zip(process.as_ref())
            && self.status.state < TaskState::Running
        {
            let demands = assignment.demands.get(&task.id).filter(|_| !has_check);
            self.readiness
                .follow(process, awaited, demands.map(|it| &it.0), results);
        } else {
            self.readiness = Readiness::default();
        }
        let survey = assignment.surveys.get(&task.id).cloned();
        let target = process.zip(survey).map(|(process, mut survey)| {
            for port in survey.ports.values_mut().filter(|_| has_check) {
                port.request = None;
            }
            SurveyTarget { process, survey }
        });
        // Also after a report that the managers have lost.
        if target.is_some()
            && self.status.answers.is_some()
            && self.status.answers != task.status.answers
        {
            outbox.insert(task.id.clone(), self.status.clone());
        }
        readiness::follow_survey(&mut self.survey, target, results);
    }

    /// Takes the result of such a probe.
    pub fn note_finding(&mut self, finding: Finding) {
        match finding {
            Finding::Port { port, answer } => self.readiness.note(port, answer),
            Finding::Surveyed(answers) => {
                keep_best(self.status.answers.get_or_insert_default(), &answers)
            }
        }
    }

    /// Begins to save the log once the task has failed. The container must stay until that ends.
    pub fn save_log(&mut self, executor: &Executor) -> Option<Saving> {
        if self.saving.is_none()
            && self.status.state == TaskState::Failed
            && let (Some(task), Some(container)) = (&self.task, &self.container)
            && let ContainerState::Ended(exit) = &container.state
        {
            let (files, engine) = (executor.failed_logs.clone(), executor.engine.clone());
            let saving = files.save(engine, task.clone(), container.id.clone(), exit.code);
            self.saving = Some(tokio::spawn(saving).map(drop).boxed().shared());
        }
        self.saving.clone()
    }

    pub fn is_wanted(&self) -> bool {
        self.task
            .as_ref()
            .is_some_and(|task| task.desired <= DesiredState::Running)
    }

    /// Lets the job wait for the inspection of a container that is there, but was never seen.
    pub fn expect_container(&mut self) {
        if self.container.is_none() && matches!(self.work, Work::Idle) {
            self.work = Work::Looking;
        }
    }

    /// A container that a backup has paused keeps its clients: they wait instead of failing.
    pub fn overlook_backup_pause(&self, seen: Option<&mut Container>, executor: &Executor) {
        if let Some((seen, known)) = seen.zip(self.container.as_ref())
            && let ContainerState::Running { health, .. } = &mut seen.state
            && let ContainerState::Running { health: before, .. } = known.state
            && *health == Health::Paused
            && executor.volumes.is_frozen(&seen.id)
        {
            *health = before;
        }
    }

    /// When it needs attention although nothing has happened.
    pub fn next_retry(&self) -> Option<Instant> {
        let paused = match self.work {
            Work::Paused(until) => Some(until),
            Work::Idle | Work::Acting(..) | Work::Looking => None,
        };
        let ending = self.ending.map(|ending| ending.until);
        paused.into_iter().chain(ending).min()
    }

    /// Takes the result of an inspection.
    pub fn see(&mut self, mut container: Option<Container>) {
        let now = Instant::now();
        self.ending = container.as_mut().and_then(|seen| {
            if self.ending.is_some_and(|ending| ending.concerns(seen, now)) {
                seen.ending();
                return self.ending;
            }
            Ending::of(seen, self.task.as_ref(), now)
        });
        self.container = container;
        if matches!(self.work, Work::Looking) {
            self.work = Work::Idle;
        }
    }

    /// The status to report when a process has ended while it is being stopped.
    pub fn ended_early(&self, exit_code: i64) -> Option<TaskStatus> {
        let is_stopped = matches!(self.work, Work::Acting(Action::Stop, _));
        let task = self.task.as_ref().filter(|_| is_stopped)?;
        agent::ended_early(task, &self.status, self.container.as_ref()?, exit_code)
    }

    /// The status to report for a task that this node rejects, for this reason.
    pub fn rejected(&self, reason: &str) -> Option<TaskStatus> {
        // A container that was only listed is not known yet.
        let is_idle = matches!(self.work, Work::Idle);
        let is_new = is_idle && self.container.is_none() && !self.status.state.is_terminal();
        let refusal = Refusal {
            words: reason.to_owned(),
            exit_code: None,
        };
        let status = agent::refused(Action::Prepare, &refusal, None);
        status.filter(|_| is_new)
    }

    pub fn report(
        &mut self,
        id: &TaskId,
        mut status: TaskStatus,
        outbox: &mut BTreeMap<TaskId, TaskStatus>,
    ) {
        tracing::info!(
            task = %id,
            state = status.state.as_str(),
            error = status.error,
            "{}", status.message
        );
        keep_error(&self.status, &mut status);
        status.primary_answer = self.status.primary_answer;
        status.answers.clone_from(&self.status.answers);
        status.inherited_at = self.inherited_at.or(self.status.inherited_at);
        self.status = status.clone();
        outbox.insert(id.clone(), status);
    }

    /// Starts, replaces or ends the primary check.
    pub fn follow_check(
        &mut self,
        check: Option<&PrimaryCheck>,
        start: impl FnOnce(Target) -> Probe,
        outbox: &mut BTreeMap<TaskId, TaskStatus>,
    ) {
        let target = check
            .and_then(|check| Target::new(self.task.as_ref()?, self.container.as_ref()?, check));
        if target.as_ref() != self.probe.as_ref().map(|probe| &probe.target) {
            self.probe = target.map(start);
        }
        if check.is_none() {
            self.report_answer(None, outbox);
        }
    }

    /// Reports a result of the primary check, unless the managers have it already.
    pub fn report_answer(
        &mut self,
        answer: Option<PrimaryAnswer>,
        outbox: &mut BTreeMap<TaskId, TaskStatus>,
    ) {
        let Some(task) = self
            .task
            .as_ref()
            .filter(|_| !self.status.state.is_terminal())
        else {
            return;
        };
        let is_new = std::mem::replace(&mut self.status.primary_answer, answer) != answer;
        if is_new {
            tracing::info!(task = %task.id, ?answer, "the primary check has a new result");
        }
        if is_new || task.status.primary_answer != answer {
            outbox.insert(task.id.clone(), self.status.clone());
        }
    }

    pub fn subject(&self, id: &TaskId, bequest: &Bequest) -> Option<Subject> {
        let container = self
            .container
            .as_ref()
            .map(|container| container.id.clone());
        match (&self.task, bequest) {
            (Some(task), Bequest::Container(old)) => {
                Some(Subject::Heir(Box::new(task.clone()), old.clone()))
            }
            (Some(task), _) => Some(Subject::Task(Box::new(task.clone()), container)),
            (None, _) => container.map(|container| Subject::Container(id.clone(), container)),
        }
    }

    /// Id of the container, or the name that it would have.
    pub fn container_reference(&self) -> Option<String> {
        let known = self
            .container
            .as_ref()
            .map(|container| container.id.clone());
        known.or_else(|| self.task.as_ref().and_then(container_name))
    }
}

/// The status of a task of which nothing is known.
pub(super) fn unknown() -> TaskStatus {
    TaskStatus::new(TaskState::New, Timestamp::default(), "")
}
