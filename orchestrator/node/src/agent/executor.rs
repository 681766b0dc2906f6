//! Carries out one action for one task on the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use orch_core::base::ids::{NetworkId, NodeId, TaskId};
use orch_core::cluster::dispatch::Assignment;
use orch_core::networking::network::Protocol;
use orch_core::objects::Problem;
use orch_core::objects::mount::Mount;
use orch_core::objects::node::NodeDescription;
use orch_core::objects::{Network, StoredFile, Task};
use orch_core::tasks::agent::Action;
use tokio::sync::mpsc;

use super::docker_socket::DockerSocket;
use super::engine_rules;
use super::files::Files;
use super::hooks::HookRunner;
use super::inheritance::Heirs;
use super::networks::Networks;
use crate::artifacts::Artifacts;
use crate::engine::{Engine, EngineError, NewContainer, SpecError, new_container};
use crate::failed_logs::FailedLogs;
use crate::listeners;
use crate::plugin::HostsFiles;
use crate::templates::{self, Context};
use crate::volumes::Volumes;

/// What an action applies to.
#[derive(Debug, Clone)]
pub enum Subject {
    /// A task of this node, and its container once there is one.
    Task(Box<Task>, Option<String>),
    /// A task that has no container yet, and the one that it may inherit.
    Heir(Box<Task>, String),
    /// A task that is gone, and its container.
    Container(TaskId, String),
}

/// Carries out actions. Cheap to clone; each clone may be busy with another task.
#[derive(Clone)]
pub struct Executor {
    pub engine: Engine,
    pub node: NodeId,
    /// Provides pushed images and files.
    pub(crate) artifacts: Artifacts,
    /// Checks tracked volumes.
    pub volumes: Volumes,
    /// Keeps the last lines of failed tasks.
    pub failed_logs: FailedLogs,
    /// Makes the engine's networks.
    pub networks: Networks,
    /// Keeps the secrets and configs of the tasks.
    pub files: Files,
    /// Gives them the containers of earlier tasks.
    pub heirs: Heirs,
    /// Runs their hooks.
    pub hooks: HookRunner,
    /// Corrects their `/etc/hosts`.
    pub hosts_files: HostsFiles,
    /// Gives tasks orchd's API instead of the engine's.
    pub socket: DockerSocket,
    /// Whether containers on this host may have privileges.
    pub allows_privileges: bool,
    /// Receives the progress of tasks that take long to prepare.
    pub progress: mpsc::Sender<(TaskId, Problem)>,
}

impl Executor {
    /// Removes the files of tasks that have ended, after a new assignment.
    pub fn tidy(&self, assignment: &Assignment) {
        if let Err(error) = self.files.tidy(assignment) {
            tracing::warn!(%error, "cannot remove secrets and configs of finished tasks");
        }
        if let Err(error) = self.hooks.tidy(assignment).and(self.heirs.tidy(assignment)) {
            tracing::warn!(%error, "cannot remove the records of finished tasks");
        }
    }

    /// Carries out `action`. All actions may be repeated.
    pub async fn carry_out(
        &self,
        action: Action,
        subject: &Subject,
        assignment: &Arc<Assignment>,
    ) -> Result<(), EngineError> {
        let (owner, task, container) = match subject {
            Subject::Task(task, container) => (&task.id, Some(task.as_ref()), container.as_deref()),
            Subject::Heir(task, old) => return self.prepare(task, Some(old), assignment).await,
            Subject::Container(task, id) => (task, None, Some(id.as_str())),
        };
        match (action, task, container) {
            (Action::Prepare, Some(task), _) => self.prepare(task, None, assignment).await,
            (Action::Start, Some(task), Some(id)) => self.start(task, id, assignment).await,
            (Action::Stop, task, Some(id)) => {
                if let Some(task) = task {
                    self.volumes.hold_now(&task.local_volumes()).await;
                }
                if task.is_some_and(Task::is_killed) {
                    self.engine.kill_container(id).await?;
                } else {
                    let grace = task.and_then(Task::grace_period);
                    self.engine.stop_container(id, grace).await?;
                }
                if let Some(task) = task {
                    self.volumes.report_first_writes(task).await;
                }
                Ok(())
            }
            (Action::Remove, _, Some(id)) => self.engine.remove_container_of(id, owner).await,
            // Without a container, there is nothing to stop or remove. The next inspection shows
            // what to do.
            (Action::Prepare | Action::Start | Action::Stop | Action::Remove, _, _) => Ok(()),
        }
    }

    /// Prepares a task's networks, image and container. That is the `old` one, if it fits.
    async fn prepare(
        &self,
        task: &Task,
        old: Option<&str>,
        assignment: &Arc<Assignment>,
    ) -> Result<(), EngineError> {
        // On the host network nothing is redirected, and the predecessor may still listen.
        if let Some(ports) = assignment.host_ports.get(&task.id)
            && !task.spec.is_on_host()
        {
            refuse_taken(ports).await?;
        }
        let options = task.spec.container.labels.check();
        // The managers check this too, but it is this host that must be safe.
        if !self.allows_privileges && options.is_ok_and(|options| options.need_permission()) {
            return Err(SpecError::Privileges.into());
        }
        self.engine.check_options(&task.spec).await?;
        let networks = self.networks_of(task, assignment).await?;
        let incoming = self.volumes.prepare(task, assignment).await?;
        let mut task = task.clone();
        let context = self.context(&task, &assignment.files).await?;
        let container = &mut Arc::make_mut(&mut task.spec).container;
        let filled = context.fill_container(container);
        filled.map_err(|error| SpecError::Template(error.to_string()))?;
        self.socket.provide(container);
        Volumes::leave_empty(container, &incoming);
        let (files, of, known) = (self.files.clone(), task.clone(), Arc::clone(assignment));
        let provide = move || files.provide(&of, &known.files, &context);
        let provided = tokio::task::spawn_blocking(provide).await;
        let files = provided.map_err(io::Error::other).flatten();
        let files = files.map_err(|error| SpecError::Files(error.to_string()))?;
        let of_proxy = self.proxy_mount(&task)?;
        let container = &mut Arc::make_mut(&mut task.spec).container;
        container.mounts.extend(files.into_iter().chain(of_proxy));
        let mut new = new_container(&task, &self.node, &networks)?;
        let report_progress = |progress| {
            // If the receiver is busy, it gets the next message.
            if self.progress.try_send((task.id.clone(), progress)).is_err() {
                tracing::debug!(task = %task.id, "skipped a report of progress");
            }
        };
        new.body.image = Some(self.image(&task, assignment, &report_progress).await?);
        self.artifacts
            .fetch_files(&task.spec.container, &report_progress)
            .await?;
        if task.may_wake() && task.spec.container.options().only_reports_health {
            self.engine.hasten_health_check(&mut new.body).await?;
        }
        match old {
            Some(old) if self.heirs.inherit(&self.engine, &task, old, &new).await? => {}
            Some(_) | None => self.create(&task, new).await?,
        }
        // Marks the volumes that the engine has just created.
        self.volumes.prepare(&task, assignment).await.map(drop)
    }

    /// Provides the directory with routes and keys, if the task is an HTTP proxy.
    fn proxy_mount(&self, task: &Task) -> Result<Option<Mount>, SpecError> {
        let is_proxy = task.spec.container.options().http_proxy;
        let provided = is_proxy.then(|| self.files.provide_proxy()).transpose();
        provided.map_err(|error| SpecError::Files(error.to_string()))
    }

    /// Provides a task's image: from the cluster if it was pushed, or else from its registry or
    /// another node. Returns the reference to create the container from.
    async fn image(
        &self,
        task: &Task,
        assignment: &Assignment,
        progress: &(dyn Fn(Problem) + Send + Sync),
    ) -> Result<String, EngineError> {
        let spec = &task.spec.container;
        if let Some(reference) = self.artifacts.pushed_image(spec, progress).await? {
            return Ok(reference);
        }
        let credentials = assignment.credentials.get(&task.id);
        let policy = assignment
            .pull_policies
            .get(&task.id)
            .copied()
            .unwrap_or_default();
        // Without a digest, a manager's version of the tag is no better than this node's.
        let from_peers = |has_tag: bool| async move {
            match has_tag && spec.pinned_digest().is_none() {
                true => None,
                false => self.artifacts.image_from_peers(task, progress).await,
            }
        };
        self.engine
            .ensure_image(spec, policy, credentials, progress, from_peers)
            .await
    }

    /// The networks that a task is attached to, under the names that this host's engine has for
    /// them.
    async fn networks_of(
        &self,
        task: &Task,
        assignment: &Assignment,
    ) -> Result<BTreeMap<NetworkId, Network>, EngineError> {
        let mut networks = BTreeMap::new();
        for attachment in &task.attachments {
            let id = &attachment.network;
            let known = assignment.networks.iter().find(|known| known.id == *id);
            let known = known.ok_or_else(|| SpecError::UnknownNetwork(id.clone()))?;
            let mut network = Network::clone(known);
            network.spec.name = self.networks.ensure(known).await?;
            networks.insert(id.clone(), network);
        }
        Ok(networks)
    }

    /// The values for the task's templates. The engine is asked only if there are templates.
    async fn context(
        &self,
        task: &Task,
        files: &[Arc<StoredFile>],
    ) -> Result<Context, EngineError> {
        let container = &task.spec.container;
        let mut templates = files.iter().filter(|file| file.spec.is_template);
        let is_mounted = |file: &Arc<StoredFile>| container.files.iter().any(|m| m.file == file.id);
        let host = match templates::are_in(container) || templates.any(is_mounted) {
            true => self.engine.describe().await?,
            false => NodeDescription::default(),
        };
        Ok(Context::of(task, &self.node, &host))
    }

    async fn create(&self, task: &Task, new: NewContainer) -> Result<(), EngineError> {
        let name = new.name.clone();
        match self.engine.create_container(new).await {
            // An earlier run of orchd made it, and was killed before it got the answer.
            Err(EngineError::Conflict(words)) => {
                match self.engine.inspect_task_container(&name).await? {
                    Some(known) if known.task == task.id => Ok(()),
                    Some(_) | None => Err(EngineError::Conflict(words)),
                }
            }
            result => result,
        }
    }

    async fn start(
        &self,
        task: &Task,
        id: &str,
        assignment: &Assignment,
    ) -> Result<(), EngineError> {
        let networks = self.networks_of(task, assignment).await?;
        let new = new_container(task, &self.node, &networks)?;
        self.engine
            .connect_container(id, new.further_networks)
            .await?;
        let _registered = self.hosts_files.register(&self.engine, task, id).await;
        let _admitted = self.volumes.admit(task, assignment).await?;
        let _placed = self.artifacts.place_files(id, task).await?;
        // A reboot has removed the directory.
        self.proxy_mount(task)?;
        self.engine
            .give_files(id, &task.spec.container.files)
            .await?;
        self.engine.start_container(id).await?;
        if engine_rules::are_in(task) {
            let started = vec![id.to_owned()];
            tokio::spawn(engine_rules::remove(self.engine.clone(), started));
        }
        Ok(())
    }
}

/// Refuses to share a port of the host with one of its processes, as the engine would.
async fn refuse_taken(ports: &BTreeSet<(Protocol, u16)>) -> Result<(), EngineError> {
    let everywhere = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    let wanted = ports
        .iter()
        .map(|(protocol, port)| (*protocol, *port, everywhere));
    let wanted = wanted.collect();
    let looked = tokio::task::spawn_blocking(move || listeners::taken(&wanted)).await;
    // If the listeners cannot be read, the task may start.
    let taken = looked.ok().and_then(Result::ok).unwrap_or_default();
    match taken.into_iter().next() {
        Some(taken) => Err(EngineError::PortTaken(taken)),
        None => Ok(()),
    }
}
