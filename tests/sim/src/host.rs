//! A simulated host: the agent's real code decides, and a simulated container engine carries out
//! its decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use orch_core::base::ids::{NodeId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::{
    Assignment, Baseline, Message, SessionError, SessionReceiver, TaskReport,
};
use orch_core::cluster::level::Level;
use orch_core::objects::node::Role;
use orch_core::objects::operation::VolumeReport;
use orch_core::objects::options::primary::PrimaryAnswer;
use orch_core::objects::task::TaskStatus;
use orch_core::store::State;
use orch_core::tasks::agent::{
    self, Action, Container, ContainerState, Exit, Health, Refusal, Step,
};
use orch_core::volumes::lease::Renewal;

use super::holder::Holder;
use super::user::volumes;
use super::{Check, Violation, ensure};

/// An action that a host asks the simulated world for.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most wishes are reports")]
pub(super) enum Wish {
    /// Send this report to the managers.
    Report(TaskReport),
    /// Let the container engine carry out this action for the task, which takes time.
    Act(TaskId, Action),
}

/// A host of the cluster.
#[derive(Debug)]
pub(super) struct Host {
    pub id: NodeId,
    pub address: IpAddr,
    /// The level of the host's orchd: a number for the features and data that this orchd
    /// understands.
    pub level: Level,
    /// Whether the host's network link is up.
    pub linked: bool,
    /// Whether the host's orchd runs.
    pub alive: bool,
    /// Whether the host is switched on. Its daemon may be stopped nevertheless.
    pub powered: bool,
    /// Until when its engine answers no call.
    pub engine_broken_until: Timestamp,
    /// Whether the host has left the cluster for good.
    pub gone: bool,
    /// How often the host's daemon has ended so far. Actions that an earlier daemon began are
    /// ignored.
    pub daemon: u64,
    /// Number of the host's sessions so far. Messages of earlier sessions are ignored.
    pub session: u64,
    /// The arrival time of the last message that was sent to the host in a session. A later message
    /// never gets an earlier time, so that messages arrive in order.
    pub last_arrival: Timestamp,
    /// The manager with which the host has a session: its index, and the number of its process
    /// (`Manager::life`).
    pub connected: Option<(usize, u64)>,
    /// Whether the host is about to become a manager.
    pub enrolling: bool,
    /// The raft id of its last request to enroll. Earlier requests may still be under way.
    pub awaited_id: Option<u64>,
    /// The raft id that its node had when a request to enroll was refused.
    pub conflicting_id: Option<u64>,
    /// Endpoints of containers that users attached to networks.
    pub endpoints: BTreeSet<String>,
    /// The engine's containers, which keep running without the daemon.
    pub containers: BTreeMap<TaskId, Container>,
    /// Its tracked volumes.
    pub disk: super::storage::Disk,
    /// The names of those that each started task mounts.
    pub mounts: BTreeMap<TaskId, Vec<String>>,
    pub holder: Holder,
    /// Tasks that ever ran here.
    started: BTreeSet<TaskId>,
    receiver: SessionReceiver,
    assignment: Option<Assignment>,
    /// The last assignment that it has received, which outlasts sessions and daemons.
    saved: Assignment,
    statuses: BTreeMap<TaskId, TaskStatus>,
    busy: BTreeSet<TaskId>,
}

impl Host {
    pub(super) fn new(id: NodeId, address: IpAddr, level: Level) -> Self {
        Self {
            id,
            address,
            level,
            linked: true,
            alive: true,
            powered: true,
            gone: false,
            engine_broken_until: Timestamp::default(),
            daemon: 0,
            session: 0,
            last_arrival: Timestamp::default(),
            connected: None,
            enrolling: false,
            awaited_id: None,
            conflicting_id: None,
            endpoints: BTreeSet::new(),
            containers: BTreeMap::new(),
            disk: Default::default(),
            mounts: BTreeMap::new(),
            holder: Holder::default(),
            started: BTreeSet::new(),
            receiver: SessionReceiver::default(),
            assignment: None,
            saved: Assignment::default(),
            statuses: BTreeMap::new(),
            busy: BTreeSet::new(),
        }
    }

    /// Whether the host's daemon runs and has a network. Some hosts may still be unable to reach
    /// it, because the packets between two hosts can be dropped (`World::cuts`).
    pub(super) fn reachable(&self) -> bool {
        self.linked && self.alive && !self.gone
    }

    /// Whether the host's kernel runs and has a network, so that it answers pings. Some hosts may
    /// still get no answer, because the packets between two hosts can be dropped (`World::cuts`).
    pub(super) fn answers(&self) -> bool {
        self.linked && self.powered && !self.gone
    }

    /// Handles a message that the manager sent in the current session, and takes the assignment
    /// that results from it, if any. Returns the reports to send and the engine actions to begin.
    pub(super) fn receive(&mut self, message: &Message) -> Result<Vec<Wish>, SessionError> {
        let mut wishes = Vec::new();
        for piece in message.pieces() {
            if let Some(assignment) = self.receiver.take(piece)? {
                self.saved = assignment.clone();
                wishes.extend(self.assign(assignment));
            }
        }
        Ok(wishes)
    }

    /// Replaces the host's assignment, and lets the agent decide about every task and container.
    /// Returns the reports to send and the engine actions to begin.
    pub(super) fn assign(&mut self, assignment: Assignment) -> Vec<Wish> {
        let mut wishes = Vec::new();
        for task in &assignment.tasks {
            let own = self
                .statuses
                .remove(&task.id)
                .unwrap_or_else(|| task.status.clone());
            if agent::is_unreported(&own, &task.status) {
                let (id, status) = (task.id.clone(), own.clone());
                wishes.push(Wish::Report(TaskReport { id, status }));
            }
            self.statuses
                .insert(task.id.clone(), agent::furthest(own, &task.status));
        }
        let mut concerned: BTreeSet<TaskId> = self.statuses.keys().cloned().collect();
        concerned.extend(self.containers.keys().cloned());
        self.holder.enforce(&assignment);
        self.assignment = Some(assignment);
        wishes.extend(concerned.into_iter().flat_map(|id| self.drive(&id)));
        wishes
    }

    /// Takes a renewal. Returns the confirmations of new leases.
    pub(super) fn renew(&mut self, renewal: Renewal) -> Vec<VolumeReport> {
        self.holder.renewal = renewal;
        let Some(assignment) = &self.assignment else {
            return Vec::new();
        };
        self.holder.enforce(assignment);
        self.holder.renewal.confirmations(&assignment.volumes)
    }

    /// Runs the primary checks. Returns the results that are new, or that the managers lack.
    pub(super) fn check_primaries(&mut self, passes: impl Fn(&TaskId) -> bool) -> Vec<TaskReport> {
        let Some(assignment) = &self.assignment else {
            return Vec::new();
        };
        let mut reports = Vec::new();
        for task in &assignment.tasks {
            if assignment.primary_checks.contains_key(&task.id)
                && self.running().any(|id| *id == task.id)
                && let Some(status) = self.statuses.get_mut(&task.id)
            {
                let answer = Some(PrimaryAnswer::of_exit((!passes(&task.id)).into()));
                let is_new = std::mem::replace(&mut status.primary_answer, answer) != answer;
                if is_new || task.status.primary_answer != answer {
                    reports.push(TaskReport {
                        id: task.id.clone(),
                        status: status.clone(),
                    });
                }
            }
        }
        reports
    }

    /// Provides the tracked volumes of a task that is about to start. Returns whether it may.
    pub(super) fn mount_volumes(&mut self, id: &TaskId, state: &State) -> bool {
        let assignment = self.assignment.clone().unwrap_or_default();
        let task = assignment.tasks.iter().find(|task| task.id == *id);
        let names = task
            .or_else(|| state.task(id))
            .map(|task| volumes::of(task));
        let names = names.unwrap_or_default();
        let is_admitted = names.iter().all(|name| {
            self.disk.0.entry(name.clone()).or_default();
            let volume = assignment.volumes.get(name);
            volume.is_some_and(|volume| self.disk.provide(&self.id, volume) == Ok(true))
        });
        self.mounts.insert(id.clone(), names);
        is_admitted
    }

    /// Allows tasks whose containers are gone to run again. A restored cluster may have them as
    /// pending, and nothing on a host shows that they have run.
    pub(super) fn forget_removed_tasks(&mut self) {
        self.started
            .retain(|task| self.containers.contains_key(task));
    }

    /// The tracked volumes of the running tasks, once for each task.
    pub(super) fn mounted_volumes(&self) -> Vec<String> {
        let mounts = self.running().filter_map(|task| self.mounts.get(task));
        mounts.flatten().cloned().collect()
    }

    /// Asks the agent for the next steps of one task, until it has to wait, and updates the task's
    /// status. Returns the reports to send and the engine action to begin; the caller carries them
    /// out.
    pub(super) fn drive(&mut self, id: &TaskId) -> Vec<Wish> {
        let mut wishes = Vec::new();
        let Some(assignment) = &self.assignment else {
            return wishes;
        };
        let task = assignment
            .tasks
            .iter()
            .find(|t| t.id == *id)
            .map(Arc::as_ref);
        let unknown = || {
            TaskStatus::new(
                orch_core::tasks::task_state::TaskState::Assigned,
                Default::default(),
                "",
            )
        };
        while !self.busy.contains(id) {
            let status = self.statuses.get(id).cloned().unwrap_or_else(unknown);
            match agent::next(task, &status, self.containers.get(id)) {
                Step::Report(next) => {
                    let status = TaskStatus {
                        primary_answer: status.primary_answer,
                        ..next
                    };
                    self.statuses.insert(id.clone(), status.clone());
                    wishes.push(Wish::Report(TaskReport {
                        id: id.clone(),
                        status,
                    }));
                }
                Step::Act(action) => {
                    self.busy.insert(id.clone());
                    wishes.push(Wish::Act(id.clone(), action));
                }
                Step::Wait => break,
                Step::Forget => {
                    self.statuses.remove(id);
                    break;
                }
            }
        }
        wishes
    }

    /// Ends an action of the container engine. If it succeeded (`well`), applies it to the task's
    /// container; otherwise, the agent decides whether to report the failure. Returns the reports
    /// and engine actions that follow.
    pub(super) fn acted(
        &mut self,
        id: &TaskId,
        action: Action,
        well: bool,
    ) -> Result<Vec<Wish>, Violation> {
        self.busy.remove(id);
        let mut wishes = Vec::new();
        let refusal = Refusal {
            words: "the engine failed".to_owned(),
            exit_code: None,
        };
        if well {
            self.engine_does(id, action)?;
        } else if let Some(status) = agent::refused(action, &refusal, self.containers.get(id)) {
            self.statuses.insert(id.clone(), status.clone());
            wishes.push(Wish::Report(TaskReport {
                id: id.clone(),
                status,
            }));
        }
        wishes.extend(self.drive(id));
        Ok(wishes)
    }

    /// Carries out an action of the container engine. Fails if a task's process would start a
    /// second time, which must not happen even if daemons restart or messages get lost.
    fn engine_does(&mut self, id: &TaskId, action: Action) -> Result<(), Violation> {
        let state = match action {
            Action::Prepare => {
                self.has_files(id)?;
                ContainerState::Created
            }
            Action::Start => {
                let fresh = self.started.insert(id.clone());
                ensure!(
                    Check::TaskRunsOnce,
                    fresh,
                    "{} runs task {id} again",
                    self.id
                );
                ContainerState::Running {
                    pid: 1,
                    health: Health::Unchecked,
                }
            }
            Action::Stop => ended(0),
            Action::Remove => {
                self.containers.remove(id);
                return Ok(());
            }
        };
        self.containers.insert(
            id.clone(),
            Container {
                id: id.to_string(),
                hostname: id.to_string(),
                stop_signal: None,
                writes_to_volume: false,
                state,
            },
        );
        Ok(())
    }

    /// Checks that this host's assignment has the secrets and configs that a task mounts.
    fn has_files(&self, id: &TaskId) -> Result<(), Violation> {
        let Some(assignment) = &self.assignment else {
            return Ok(());
        };
        let task = assignment.tasks.iter().filter(|task| task.id == *id);
        for mount in task.flat_map(|task| &task.spec.container.files) {
            let is_there = assignment.files.iter().any(|file| file.id == mount.file);
            ensure!(
                Check::FilesArrive,
                is_there,
                "{} lacks {mount:?} of {id}",
                self.id
            );
        }
        Ok(())
    }

    /// Ends a container's process, as if the process ended by itself. Returns `false` if the
    /// process was not running.
    pub(super) fn exit(&mut self, id: &TaskId, code: i64) -> bool {
        let Some(container) = self.containers.get_mut(id) else {
            return false;
        };
        let running = matches!(container.state, ContainerState::Running { .. });
        if running {
            container.state = ended(code);
        }
        running
    }

    /// Lets the health check of a container fail, if its process runs.
    pub(super) fn sicken(&mut self, id: &TaskId) {
        if let Some(ContainerState::Running { health, .. }) = self
            .containers
            .get_mut(id)
            .map(|container| &mut container.state)
        {
            *health = Health::Unhealthy;
        }
    }

    /// Kills the daemon; the engine and its containers keep running.
    pub(super) fn kill_daemon(&mut self) {
        self.alive = false;
        self.connected = None;
        self.enrolling = false;
        self.daemon += 1;
        (self.holder.renewal, self.holder.request) = (Renewal::default(), None);
        self.assignment = None;
        self.statuses.clear();
        self.busy.clear();
    }

    /// Crashes the whole host: its containers end, and those that users attached to networks are
    /// detached.
    pub(super) fn crash(&mut self) {
        self.kill_daemon();
        self.powered = false;
        self.endpoints.clear();
        let running: Vec<TaskId> = self.containers.keys().cloned().collect();
        for id in running {
            self.exit(&id, 137);
        }
    }

    /// Prepares for the messages of a new session. Returns the summary that opens it.
    pub(super) fn resume(&mut self) -> Vec<u8> {
        let baseline = Baseline::new(self.saved.clone());
        let summary = baseline.summary();
        self.receiver = SessionReceiver::new(baseline);
        summary
    }

    /// Begins a new session, and forgets the assignment of the old one. Returns reports of the
    /// statuses of all tasks, because managers may have missed earlier reports.
    pub(super) fn register(&mut self) -> Vec<TaskReport> {
        self.assignment = None;
        let known = self.statuses.iter();
        known
            .map(|(id, status)| TaskReport {
                id: id.clone(),
                status: status.clone(),
            })
            .collect()
    }

    /// `None` until the first assignment after a start of the daemon or of a session.
    pub(super) fn assignment(&self) -> Option<&Assignment> {
        self.assignment.as_ref()
    }

    /// The host's role, according to its last assignment. `None` until the first assignment after a
    /// start of the daemon or of a session.
    pub(super) fn role(&self) -> Option<Role> {
        self.assignment.as_ref().map(|assignment| assignment.role)
    }

    /// Whether the host's last assignment makes it a manager, but gives it no raft id or another
    /// one than `member`. This happens if the host was demoted and promoted again. Assignments from
    /// before the log entry `since`, which gave the host the id `member`, do not count.
    pub(super) fn is_disowned(&self, member: u64, since: u64) -> bool {
        let assignment = self.assignment.as_ref();
        assignment.is_some_and(|assignment| assignment.disowns(member, since))
    }

    /// The tasks whose processes run on this host at the moment, whatever the managers know.
    pub(super) fn running(&self) -> impl Iterator<Item = &TaskId> {
        let running = |c: &Container| matches!(c.state, ContainerState::Running { .. });
        self.containers
            .iter()
            .filter(move |(_, c)| running(c))
            .map(|(id, _)| id)
    }
}

fn ended(exit_code: i64) -> ContainerState {
    ContainerState::Ended(Exit::with_code(exit_code))
}
