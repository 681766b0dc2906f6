//! The owner of this node's tasks.
//!
//! It handles one event at a time (an assignment, an observation, an action's end) and applies it
//! to its jobs. [`orch_core::tasks::agent`] decides what is next. Slow calls to the engine run in
//! workers, at most one per job, and after each the container is inspected again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orch_core::base::ids::TaskId;
use orch_core::cluster::dispatch::{Assignment, TaskReport};
use orch_core::objects::Problem;
use orch_core::objects::options::primary::PrimaryAnswer;
use orch_core::objects::task::{TaskOwner, TaskStatus};
use orch_core::tasks::agent::sidecars::{Peer, Sidecars};
use orch_core::tasks::agent::{self, Action, Refusal, Step};
use orch_core::tasks::task_state::TaskState;
use orchd_loops::{Loop, panics};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::ending::Ending;
use super::engine_rules;
use super::executor::Executor;
use super::fitness::Status;
use super::hooks::HooksEnded;
use super::inheritance::{self, Bequest};
use super::job::{Job, Work, unknown};
use super::observer::{Look, Observation, Observer};
use super::primary::Probe;
use super::process;
use super::readiness::PortResult;
use crate::engine::EngineError;

/// Pause before an action that did not succeed is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The same after the decision about a task has panicked.
const PAUSE_AFTER_PANIC: Duration = Duration::from_secs(30);

/// A worker's result.
struct Finished {
    task: TaskId,
    action: Action,
    result: Result<(), EngineError>,
}

/// The owner of this node's tasks.
pub struct Tasks {
    executor: Executor,
    observer: Observer,
    /// The progress of tasks that take long to prepare.
    progress: mpsc::Receiver<(TaskId, Problem)>,
    assigned: watch::Receiver<Option<Arc<Assignment>>>,
    reports: mpsc::Sender<TaskReport>,
    /// The status of engine and disks.
    host: watch::Receiver<Status>,
    jobs: BTreeMap<TaskId, Job>,
    sidecars: Sidecars,
    /// The tasks that wait for the container of an earlier one.
    waiting_heirs: BTreeSet<TaskId>,
    workers: JoinSet<Finished>,
    /// The current assignment; nothing is done before the first one.
    assignment: Option<Arc<Assignment>>,
    /// Whether the containers were listed; nothing is done before.
    listed: bool,
    /// Statuses that wait for the link: the newest of each task.
    outbox: BTreeMap<TaskId, TaskStatus>,
    /// Tasks whose containers are to be inspected.
    looks: BTreeSet<TaskId>,
    /// The results of primary checks.
    answers: mpsc::Receiver<(TaskId, PrimaryAnswer)>,
    answer_sender: mpsc::Sender<(TaskId, PrimaryAnswer)>,
    /// The results of the probes of ports.
    port_results: mpsc::Receiver<PortResult>,
    port_sender: mpsc::Sender<PortResult>,
    hook_ends: mpsc::Receiver<HooksEnded>,
    hook_sender: mpsc::Sender<HooksEnded>,
}

impl Loop for Tasks {
    /// Runs until the assignments or observations end.
    async fn run(&mut self) {
        self.assigned.mark_changed();
        let (reports, looks) = (self.reports.clone(), self.observer.looks.clone());
        loop {
            let retry_at = self.jobs.values().filter_map(Job::next_retry).min();
            let wake = tokio::time::sleep_until(retry_at.unwrap_or_else(Instant::now));
            tokio::select! {
                changed = self.assigned.changed() => match changed {
                    Ok(()) => self.assign(),
                    Err(_) => return,
                },
                seen = self.observer.seen.recv() => match seen {
                    Some(observation) => self.observe(observation),
                    None => return,
                },
                Some((id, progress)) = self.progress.recv() => self.progressed(&id, progress),
                Some((id, answer)) = self.answers.recv() => {
                    if let Some(job) = self.jobs.get_mut(&id) {
                        job.report_answer(Some(answer), &mut self.outbox);
                    }
                }
                Some(PortResult { task, finding }) = self.port_results.recv() => {
                    if let Some(job) = self.jobs.get_mut(&task) {
                        job.note_finding(finding);
                        self.advance(&task);
                    }
                }
                Some(ended) = self.hook_ends.recv() => {
                    let id = ended.task.clone();
                    if let Some(job) = self.jobs.get_mut(&id) {
                        job.hooks.note(ended);
                        self.advance(&id);
                    }
                }
                Some(finished) = self.workers.join_next() => {
                    // An aborted worker was handled when it was aborted.
                    if let Ok(finished) = finished {
                        self.finish(finished);
                    }
                }
                Ok(permit) = reports.reserve(), if !self.outbox.is_empty() => {
                    if let Some((id, status)) = self.outbox.pop_first() {
                        permit.send(TaskReport { id, status });
                    }
                }
                Ok(permit) = looks.reserve(), if !self.looks.is_empty() => {
                    if let Some(look) = next_look(&mut self.looks, &self.jobs) {
                        permit.send(look);
                    }
                }
                Ok(()) = self.host.changed() => {
                    let status = self.host.borrow_and_update().clone();
                    self.check_processes(&status);
                }
                () = wake, if retry_at.is_some() => self.retry(),
            }
        }
    }
}

impl Tasks {
    /// Plugs the owner's parts together.
    pub fn new(
        executor: Executor,
        observer: Observer,
        progress: mpsc::Receiver<(TaskId, Problem)>,
        assigned: watch::Receiver<Option<Arc<Assignment>>>,
        reports: mpsc::Sender<TaskReport>,
        host: watch::Receiver<Status>,
    ) -> Self {
        let (answer_sender, answers) = mpsc::channel(64);
        let (port_sender, port_results) = mpsc::channel(64);
        let (hook_sender, hook_ends) = mpsc::channel(64);
        Self {
            executor,
            observer,
            progress,
            assigned,
            reports,
            host,
            jobs: BTreeMap::new(),
            sidecars: Sidecars::default(),
            waiting_heirs: BTreeSet::new(),
            workers: JoinSet::new(),
            assignment: None,
            listed: false,
            outbox: BTreeMap::new(),
            looks: BTreeSet::new(),
            answers,
            answer_sender,
            port_results,
            port_sender,
            hook_ends,
            hook_sender,
        }
    }

    /// Reports processes that have ended, while the engine may be unable to.
    fn check_processes(&mut self, host: &Status) {
        let is_unfit = match host {
            Status::Passing => return,
            Status::Unknown => false,
            Status::Failing(_) => true,
        };
        for (id, job) in &mut self.jobs {
            if let Some(status) = process::status_after_exit(job, is_unfit) {
                job.report(id, status, &mut self.outbox);
                // The last observation must not bring the clients back.
                if let Some(container) = &mut job.container {
                    container.ending();
                }
                self.looks.insert(id.clone());
            }
        }
    }

    /// Applies a new assignment.
    fn assign(&mut self) {
        let Some(assignment) = self.assigned.borrow_and_update().clone() else {
            return;
        };
        let mut gone: BTreeSet<TaskId> = self.jobs.keys().cloned().collect();
        // The engine runs attached containers; the cluster only lends them addresses.
        let service_tasks = assignment
            .tasks
            .iter()
            .filter(|t| matches!(t.owner, TaskOwner::Service { .. }));
        for task in service_tasks {
            gone.remove(&task.id);
            let job = self
                .jobs
                .entry(task.id.clone())
                .or_insert_with(|| Job::new(None));
            let own = std::mem::replace(&mut job.status, unknown());
            if agent::is_unreported(&own, &task.status) {
                self.outbox.insert(task.id.clone(), own.clone());
            }
            job.status = agent::furthest(own, &task.status);
            if job.assign(task) {
                self.looks.insert(task.id.clone());
            }
        }
        // Tasks that this orchd cannot read continue if they run.
        for id in assignment.unreadable.keys() {
            gone.remove(id);
            self.jobs
                .entry(id.clone())
                .or_insert_with(|| Job::new(None));
        }
        for id in gone {
            if let Some(job) = self.jobs.get_mut(&id) {
                job.task = None;
            }
        }
        let tasks = assignment.tasks.iter().map(AsRef::as_ref);
        self.sidecars
            .assign(tasks, |id| self.jobs.get(id).map_or(Peer::GONE, Job::peer));
        self.executor.tidy(&assignment);
        self.assignment = Some(assignment);
        self.abandon_useless_work();
        self.advance_all();
    }

    /// Aborts the preparation of tasks that are no longer wanted, because a pull may take long.
    fn abandon_useless_work(&mut self) {
        for (id, job) in &mut self.jobs {
            if let Work::Acting(Action::Prepare, worker) = &job.work
                && !job.is_wanted()
            {
                worker.abort();
                job.work = Work::Looking;
                self.looks.insert(id.clone());
            }
        }
    }

    fn observe(&mut self, observation: Observation) {
        match observation {
            Observation::All {
                containers,
                engine_is_back,
            } => {
                self.listed = true;
                for (id, job) in &mut self.jobs {
                    if !containers.contains_key(id) {
                        job.see(None);
                    }
                }
                for id in containers.keys() {
                    let job = self.jobs.entry(id.clone());
                    job.or_insert_with(|| Job::new(None)).expect_container();
                }
                if engine_is_back {
                    self.remove_engine_rules(containers);
                }
                self.advance_all();
            }
            Observation::One(id, mut container) => {
                match self.jobs.get_mut(&id) {
                    Some(job) => {
                        job.overlook_backup_pause(container.as_mut(), &self.executor);
                        job.see(container);
                    }
                    None if container.is_some() => {
                        self.jobs.insert(id.clone(), Job::new(container));
                    }
                    None => return,
                }
                self.advance(&id);
            }
            Observation::Inherited(id, at) => {
                if let Some(job) = self.jobs.get_mut(&id) {
                    job.inherited_at = Some(at);
                }
            }
            Observation::Signalled(id, signal) => {
                if let Some(job) = self.jobs.get_mut(&id)
                    && let Some(container) = &mut job.container
                {
                    let now = Instant::now();
                    let noted = Ending::note(container, job.task.as_ref(), signal, now);
                    job.ending = job.ending.or(noted);
                }
                self.advance(&id);
            }
            Observation::Exited(id, exit_code) => {
                let Some(job) = self.jobs.get_mut(&id) else {
                    return;
                };
                if let Some(status) = job.ended_early(exit_code) {
                    job.report(&id, status, &mut self.outbox);
                } else if let Some(container) = &mut job.container {
                    container.ending();
                    self.advance(&id);
                }
            }
        }
    }

    /// Removes the packet rules that a restarted engine has written into running containers.
    fn remove_engine_rules(&self, mut containers: BTreeMap<TaskId, String>) {
        containers.retain(|id, _| {
            let job = self.jobs.get(id);
            let task = job.and_then(|job| job.task.as_ref());
            task.is_some_and(engine_rules::are_in)
        });
        let engine = self.executor.engine.clone();
        tokio::spawn(engine_rules::remove(
            engine,
            containers.into_values().collect(),
        ));
    }

    fn finish(&mut self, finished: Finished) {
        let Finished {
            task: id,
            action,
            result,
        } = finished;
        let Some(job) = self.jobs.get_mut(&id) else {
            return;
        };
        let refused = match result {
            Ok(()) => None,
            Err(error) if error.is_unreachable() => {
                tracing::debug!(task = %id, ?action, %error, "waiting for the engine");
                job.work = Work::Paused(Instant::now() + RETRY_PAUSE);
                return;
            }
            Err(error) => Some(Refusal {
                words: error.to_string(),
                exit_code: error.exit_code(),
            }),
        };
        if let Some(refusal) = refused {
            tracing::warn!(task = %id, ?action, error = refusal.words, "the engine refused");
            match agent::refused(action, &refusal, job.container.as_ref()) {
                Some(status) => job.report(&id, status, &mut self.outbox),
                None => {
                    if action == Action::Stop
                        && let Some(status) = agent::cannot_stop(&job.status, &refusal)
                    {
                        job.report(&id, status, &mut self.outbox);
                    }
                    job.work = Work::Paused(Instant::now() + RETRY_PAUSE);
                    return;
                }
            }
        }
        job.work = Work::Looking;
        self.looks.insert(id);
    }

    fn progressed(&mut self, id: &TaskId, progress: Problem) {
        let job = self.jobs.get_mut(id);
        if let Some(job) = job.filter(|job| job.status.state == TaskState::Preparing) {
            let status = job.status.clone().during(progress);
            job.report(id, status, &mut self.outbox);
        }
    }

    /// Inspects the containers of jobs whose pause is over, and those that should have ended.
    fn retry(&mut self) {
        let now = Instant::now();
        for (id, job) in &mut self.jobs {
            if job.ending.take_if(|ending| ending.until <= now).is_some() {
                self.looks.insert(id.clone());
            }
            if matches!(job.work, Work::Paused(until) if until <= now) {
                job.work = Work::Looking;
                self.looks.insert(id.clone());
            }
        }
    }

    fn advance_all(&mut self) {
        self.advance_each(self.jobs.keys().cloned().collect());
    }

    fn advance(&mut self, id: &TaskId) {
        self.advance_each(BTreeSet::from([id.clone()]));
    }

    /// Advances these jobs, and the owners, sidecars and heirs that have waited for them.
    fn advance_each(&mut self, open: BTreeSet<TaskId>) {
        self.advance_with_peers(open);
        let heirs = std::mem::take(&mut self.waiting_heirs);
        self.advance_with_peers(heirs);
    }

    fn advance_with_peers(&mut self, mut open: BTreeSet<TaskId>) {
        while let Some(id) = open.pop_first() {
            self.advance_job(&id);
            let peer = self.jobs.get(&id).map_or(Peer::GONE, Job::peer);
            open.extend(self.sidecars.note(&id, peer));
        }
    }

    /// Takes a job as far as it goes without waiting.
    fn advance_job(&mut self, id: &TaskId) {
        let Some(assignment) = self.assignment.clone().filter(|_| self.listed) else {
            return;
        };
        let bequest = inheritance::bequest(id, &self.jobs);
        let Some(job) = self.jobs.get_mut(id) else {
            return;
        };
        if let Some(reason) = assignment.unreadable.get(id) {
            if let Some(status) = job.rejected(reason) {
                job.report(id, status, &mut self.outbox);
            }
            return;
        }
        let start = |target| Probe::start(target, &self.executor, &self.answer_sender);
        job.follow_check(assignment.primary_checks.get(id), start, &mut self.outbox);
        job.follow_ports(&assignment, &self.port_sender, &mut self.outbox);
        while matches!(job.work, Work::Idle) {
            let saving = job.save_log(&self.executor);
            let Ok(step) = panics::contain_now(|| job.next_step(id, &self.sidecars)) else {
                job.work = Work::Paused(Instant::now() + PAUSE_AFTER_PANIC);
                return;
            };
            match job.after_hooks(step, &self.executor, &self.hook_sender) {
                Step::Report(status) => job.report(id, status, &mut self.outbox),
                Step::Wait => return,
                Step::Forget => {
                    self.jobs.remove(id);
                    return;
                }
                Step::Act(Action::Prepare) if bequest == Bequest::Pending => {
                    self.waiting_heirs.insert(id.clone());
                    return;
                }
                Step::Act(action) => {
                    tracing::debug!(task = %id, ?action, "next");
                    let Some(subject) = job.subject(id, &bequest) else {
                        return;
                    };
                    let executor = self.executor.clone();
                    let (task, assignment) = (id.clone(), Arc::clone(&assignment));
                    let worker = self.workers.spawn(async move {
                        if let Some(saving) = saving {
                            saving.await;
                        }
                        let acting = executor.carry_out(action, &subject, &assignment);
                        let result = panics::contain(acting).await;
                        let result = result.unwrap_or_else(|panicked| Err(panicked.into()));
                        Finished {
                            task,
                            action,
                            result,
                        }
                    });
                    job.work = Work::Acting(action, worker);
                }
            }
        }
    }
}

/// The next container to inspect. Tasks that are gone need no inspection.
fn next_look(looks: &mut BTreeSet<TaskId>, jobs: &BTreeMap<TaskId, Job>) -> Option<Look> {
    while let Some(task) = looks.pop_first() {
        if let Some(container) = jobs.get(&task).and_then(Job::container_reference) {
            return Some(Look { task, container });
        }
    }
    None
}
