//! `compose up` without `-d`: shows the logs until the tasks have exited, or Ctrl-C stops them.

use anyhow::Result;
use jiff::Timestamp;
use orch_api_types::orch::LogSource;
use orch_project::Names;
use orch_project::request::Operation;
use serde_json::json;
use tokio::signal::unix::{self, SignalKind};

use super::ending::Ending;
use crate::args::{ComposeLogs, ComposeUp};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::observe::logs;
use crate::commands::compose::plans::{self, Interrupted, Submission};
use crate::commands::compose::replicas::{POLL, Snapshot, TERMINATED};
use crate::commands::compose::stored::StoredProject;
use crate::commands::services::task_logs::TaskLogs;
use crate::model::Service;
use crate::output;
use crate::progress::snapshot::{lost_nodes, tasks};
use crate::project::Project;
use crate::shell::{self, Exit};
use crate::stack::NAMESPACE;

/// What a shell reports for a program that SIGINT ended.
const INTERRUPTED: u8 = 130;

/// The moment before a deployment.
#[derive(Debug)]
pub struct Since {
    time: Timestamp,
    /// The IDs of the project's tasks that had ended by then.
    ended: Names,
    /// Those of its other tasks.
    live: Names,
}

impl Since {
    pub async fn now(cluster: &Cluster, project: &str) -> Result<Self> {
        let filters = json!({"label": [format!("{NAMESPACE}={project}")]});
        let (mut ended, mut live) = (Names::new(), Names::new());
        for task in tasks(&cluster.client, filters).await? {
            if task.is_over() {
                ended.insert(task.id);
            } else {
                live.insert(task.id);
            }
        }
        Ok(Self {
            time: Timestamp::now(),
            ended,
            live,
        })
    }
}

/// An `up` that is attached to its services.
pub struct Attached<'a> {
    cluster: &'a Cluster,
    project: &'a Project,
    since: &'a Since,
    ending: Ending,
    /// The services that it waits for and stops, by their names in the cluster.
    named: Names,
    /// Those whose logs it shows, and whose exits can abort it.
    shown: Names,
    stop_timeout: Option<u32>,
}

impl<'a> Attached<'a> {
    /// As in Compose, dependencies are not stopped, even with `--attach-dependencies`.
    pub fn new(
        cluster: &'a Cluster,
        project: &'a Project,
        since: &'a Since,
        args: &ComposeUp,
    ) -> Result<Self> {
        let names = |with_dependencies| {
            let mut keys = project.select(&args.services, with_dependencies)?;
            keys.extend(args.exit_code_from.clone());
            anyhow::Ok(Names::from_iter(
                keys.iter().map(|key| project.cluster_name(key)),
            ))
        };
        Ok(Self {
            cluster,
            project,
            since,
            ending: Ending::of(project, args)?,
            named: names(false)?,
            shown: names(args.attach_dependencies && !args.start.no_deps)?,
            stop_timeout: args.timeout.timeout,
        })
    }

    /// Follows the services to their end.
    pub async fn follow(&self) -> Result<()> {
        let mut logs = self.start_logs(true)?;
        let mut interrupts = unix::signal(SignalKind::interrupt())?;
        let (abort, is_interrupted) = tokio::select! {
            abort = self.until_ended(&mut logs) => (abort?, false),
            _ = interrupts.recv() => (None, true),
        };
        let code = self.stop_and_finish(logs, abort).await?;
        if is_interrupted {
            return Err(Exit(INTERRUPTED).into());
        }
        shell::exit_as(code.unwrap_or(if abort.is_some() { TERMINATED } else { 0 }))
    }

    /// Shows the logs so far, after a deployment has failed with this `error`.
    pub async fn fail(&self, error: anyhow::Error) -> anyhow::Error {
        let shown = async {
            let mut logs = self.start_logs(false)?;
            let snapshot = self.read(&mut logs).await?;
            match self.ending.abort(&snapshot) {
                None => finish(logs).await.map(|()| None),
                abort => self.stop_and_finish(logs, abort).await,
            }
        };
        match shown.await.map(|code| shell::exit_as(code.unwrap_or(0))) {
            Ok(Ok(())) => error,
            Ok(Err(exit)) | Err(exit) => {
                output::diagnostic(&format!("{error:#}"));
                exit
            }
        }
    }

    fn start_logs(&self, follow: bool) -> Result<TaskLogs> {
        output::reserve_stdout();
        let args = ComposeLogs {
            follow,
            since: Some(self.since.time.to_string()),
            ..ComposeLogs::default()
        };
        TaskLogs::start(&self.cluster.client, logs::flags(&args))
    }

    /// Reads the tasks of this command, and shows the logs of those that are new.
    async fn read(&self, logs: &mut TaskLogs) -> Result<Snapshot> {
        let is_shown = |_: &str, service: &Service| self.shown.contains(&service.spec.name);
        let mut snapshot = Snapshot::read(self.cluster, &self.project.name, is_shown).await?;
        snapshot
            .tasks
            .retain(|task| !self.since.ended.contains(&task.id));
        let is_hidden = |service: &Service| {
            let declared = self
                .project
                .services
                .get(self.project.name_of(&service.spec.name));
            declared.is_some_and(|declared| declared.hides_logs)
        };
        for task in &snapshot.tasks {
            if snapshot.service_of(task).is_some_and(is_hidden) {
                continue;
            }
            logs.add_task(LogSource {
                id: task.id.clone(),
                slot: None,
                whole: !self.since.live.contains(&task.id),
            });
        }
        Ok(snapshot)
    }

    /// Leaves out the dependencies.
    fn only_named(&self, mut snapshot: Snapshot) -> Snapshot {
        let Snapshot { services, tasks } = &mut snapshot;
        services.retain(|_, service| self.named.contains(&service.spec.name));
        tasks.retain(|task| {
            services
                .values()
                .any(|service| service.id == task.service_id)
        });
        snapshot
    }

    /// Returns the exit code of the task that aborts the command, if one does.
    async fn until_ended(&self, logs: &mut TaskLogs) -> Result<Option<i64>> {
        loop {
            let snapshot = self.read(logs).await?;
            let abort = self.ending.abort(&snapshot);
            if abort.is_some() || self.only_named(snapshot).has_ended(self.cluster).await? {
                return Ok(abort);
            }
            tokio::select! {
                Err(error) = logs.ended() => return Err(error),
                () = tokio::time::sleep(POLL) => {}
            }
        }
    }

    /// Returns the [exit code](Ending::code). The logs are shown even if a service does not stop.
    async fn stop_and_finish(&self, mut logs: TaskLogs, abort: Option<i64>) -> Result<Option<i64>> {
        let stopped = self.stop(self.read(&mut logs).await?).await;
        if stopped
            .as_ref()
            .is_err_and(|error| error.is::<Interrupted>())
        {
            return Err(Exit(INTERRUPTED).into());
        }
        let snapshot = self.read(&mut logs).await?;
        finish(logs).await?;
        stopped.map(|()| self.ending.code(&snapshot, abort))
    }

    /// Stops the named services that still have tasks.
    async fn stop(&self, snapshot: Snapshot) -> Result<()> {
        let (client, snapshot) = (&self.cluster.client, self.only_named(snapshot));
        let (lost, mut running) = (lost_nodes(client).await?, Names::new());
        for task in &snapshot.tasks {
            if !task.is_settled() && !lost.contains(&task.node_id) {
                running.extend(
                    snapshot
                        .service_of(task)
                        .map(|service| service.spec.name.clone()),
                );
            }
        }
        if running.is_empty() {
            return Ok(());
        }
        output::diagnostic("Stopping; press Ctrl-C to leave the rest running");
        let prepare = async || {
            let stored = StoredProject::read(client, &self.project.name).await?;
            let operation = Operation::Stop(running.clone());
            let submission = Submission::new(stored, operation, self.project.graph()?);
            Ok(submission.with_stop_timeout(self.stop_timeout))
        };
        plans::run(client, prepare).await
    }
}

async fn finish(logs: TaskLogs) -> Result<()> {
    tokio::select! {
        finished = logs.finish() => finished,
        _ = tokio::signal::ctrl_c() => Err(Exit(INTERRUPTED).into()),
    }
}
