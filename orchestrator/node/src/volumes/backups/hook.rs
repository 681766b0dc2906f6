//! Runs the hooks of a backup in their containers, one at a time in each.
//!
//! The engine cannot stop a command that it has started in a container. So each run has a random
//! token in its environment, by which orchd finds its processes on the host. A file keeps the token
//! until the hook has ended, so that the next daemon finds them too.

mod processes;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use orch_core::objects::operation::Backup;
use orch_core::objects::options::volumes::CONSISTENCY;
use orch_core::tasks::agent::{container_name, redis};
use tokio::fs;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::volumes::worker::Worker;
use crate::volumes::{Volumes, sandbox};

const HOOK_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
const SAVE_TIMEOUT: Duration = Duration::from_mins(30);
/// How long the engine has to report the end of a stopped hook, before orchd looks for it again.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
const TOKEN_VARIABLE: &str = "ORCH_BACKUP_HOOK";
/// Runs `$1`. This outer shell stays, and keeps the token if the hook clears its environment.
const WRAPPER: &str = r#"if (set -o pipefail) 2>/dev/null
    then /bin/sh -o pipefail -c "$1"; else /bin/sh -c "$1"; fi; exit $?"#;
const PIPELINE_NOTE: &str = " (every program of a pipeline must succeed, unless the hook begins \
                             with \"set +o pipefail;\")";

impl Worker {
    /// Dropping the future stops the running hook with its children.
    pub(crate) async fn run_hooks(&self, backup: &Backup) -> Result<()> {
        for (id, command) in &backup.hooks {
            let assignment = self.volumes.assignment();
            let task = assignment.tasks.iter().find(|task| task.id == *id);
            let name = task.and_then(|task| container_name(task));
            let name = name.context("the task for the hook has ended")?;
            let ended = timeout(
                HOOK_TIMEOUT,
                self.run_hook(name, command.clone(), Vec::new()),
            )
            .await;
            let (code, output) = ended
                .context("the hook has not ended")?
                .context("cannot run the hook")?;
            let last = sandbox::summary(output.lines().last().unwrap_or_default());
            let has_pipeline = command.replace("||", "").contains('|');
            let note = if has_pipeline { PIPELINE_NOTE } else { "" };
            ensure!(
                code == 0,
                "the hook has failed with exit code {code}: {last}{note}"
            );
        }
        Ok(())
    }

    /// Has each Redis on the volumes write its keys. Returns why one has not.
    pub(crate) async fn save_memory(&self) -> Option<String> {
        let (assignment, volumes) = (self.volumes.assignment(), self.operation.copied_volumes());
        let mut flaw = None;
        for task in assignment.tasks.iter().filter(|task| task.is_active()) {
            let environment = redis::environment(&task.spec.container);
            if let Some((name, environment)) = container_name(task).zip(environment)
                && !task.local_volumes().is_disjoint(&volumes)
            {
                let saving = self.run_hook(name.clone(), redis::SAVE.to_owned(), environment);
                let cause = match timeout(SAVE_TIMEOUT, saving).await {
                    Ok(Ok((0, _))) => continue,
                    Ok(Ok((_, output))) => sandbox::summary(output.trim()),
                    Ok(Err(error)) => format!("{error:#}"),
                    Err(_) => format!("it has not ended within {SAVE_TIMEOUT:?}"),
                };
                flaw = Some(format!(
                    "Redis in {name} has not saved its latest keys ({cause}): give it \
                     \"--appendonly yes\", or the label {CONSISTENCY}=stop"
                ));
            }
        }
        flaw
    }

    async fn run_hook(
        &self,
        container: String,
        command: String,
        environment: Vec<String>,
    ) -> Result<(i64, String)> {
        let volumes = self.volumes.clone();
        let waiting = async {
            let permit = volumes.hooks.acquire(container.clone()).await?;
            stop_recorded(&volumes.hook_directory().join(&container)).await?;
            anyhow::Ok(permit)
        };
        let message = || "waiting for earlier hooks".to_owned();
        let permit = self.with_progress(message, waiting).await?;
        let canceled = CancellationToken::new();
        let _cancel = canceled.clone().drop_guard();
        let running = tokio::spawn(async move {
            let _permit = permit;
            volumes
                .supervise_hook(&container, &command, &environment, canceled)
                .await
        });
        self.with_progress(|| "running the hook".to_owned(), running)
            .await?
    }
}

impl Volumes {
    async fn supervise_hook(
        &self,
        container: &str,
        command: &str,
        environment: &[String],
        canceled: CancellationToken,
    ) -> Result<(i64, String)> {
        let token = format!("{TOKEN_VARIABLE}={:032x}", rand::random::<u128>());
        let record = self.hook_directory().join(container);
        fs::create_dir_all(self.hook_directory()).await?;
        fs::write(&record, &token).await?;
        let arguments = vec!["/bin/sh", "-c", WRAPPER, "sh", command];
        let environment = environment.iter().chain([&token]).map(String::as_str);
        let mut running = pin!(
            self.engine
                .exec(container, arguments, environment.collect())
        );
        let error = tokio::select! {
            ended = &mut running => match ended {
                Ok(ended) => {
                    // What a finished hook leaves running may be the service itself.
                    fs::remove_file(&record).await?;
                    return Ok(ended);
                }
                Err(error) => anyhow!(error),
            },
            () = canceled.cancelled() => loop {
                processes::stop(&token).await?;
                // The engine may not have started it yet.
                if timeout(EXIT_TIMEOUT, &mut running).await.is_ok() {
                    break anyhow!("it was canceled");
                }
            },
        };
        stop_recorded(&record).await?;
        Err(error)
    }

    /// Stops the hooks that an earlier run of orchd has started.
    pub(crate) async fn stop_leftover_hooks(&self) {
        let entries = std::fs::read_dir(self.hook_directory());
        let entries = Vec::from_iter(entries.into_iter().flatten().flatten());
        let stopping = entries.into_iter().map(|entry| async move {
            let container = entry.file_name().to_string_lossy().into_owned();
            let _permit = self.hooks.acquire(container.clone()).await;
            if let Err(error) = stop_recorded(&entry.path()).await {
                tracing::warn!(container, %error, "cannot stop a backup's hook");
            }
        });
        futures_util::future::join_all(stopping).await;
    }

    /// In memory, because no hook survives a reboot.
    fn hook_directory(&self) -> PathBuf {
        self.options.run_dir.join("hooks")
    }
}

/// Stops the hook whose token is in this file, if there is one.
async fn stop_recorded(record: &Path) -> Result<()> {
    let token = match fs::read_to_string(record).await {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        read => read?,
    };
    // The file is empty if orchd died before it wrote the token.
    if token.starts_with(TOKEN_VARIABLE) {
        processes::stop(&token).await?;
    }
    Ok(fs::remove_file(record).await?)
}
