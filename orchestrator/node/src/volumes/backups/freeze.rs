//! Pauses containers for a backup, so that they thaw whatever happens to orchd.
//!
//! A second process pauses them, and thaws them when its input ends or its time is up. So a daemon
//! that dies or hangs leaves no database frozen. If both die, the next daemon finds a list.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout_at};

use crate::engine::{Engine, EngineError};
use crate::options::Options;
use crate::volumes::{Volumes, sandbox};

/// Where a host with cgroup v2 mounts it.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
const PAUSE_ATTEMPTS: usize = 20;
const PAUSE_RETRY_DELAY: Duration = Duration::from_millis(100);
const THAW_RETRY_DELAY: Duration = Duration::from_secs(1);
const THAW_ATTEMPTS: usize = 300;
/// How long the engine may take to notice that a container has exited.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
const EXIT_INTERVAL: Duration = Duration::from_millis(50);
/// Time for the engine to start an exec that has just been let through.
const EXEC_START_TIME: Duration = Duration::from_millis(500);
const THAW_INTERVAL: Duration = Duration::from_millis(50);

/// How a pause has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The work is done, and no container ran meanwhile.
    Held,
    /// A container has ended, started or resumed, so the work must be repeated. The engine resumes
    /// a paused container in order to stop it.
    Disturbed,
    /// Its time was up.
    Expired,
}

/// The IDs of the containers with some volumes.
#[derive(Debug, Default, PartialEq, Eq)]
struct Users {
    running: BTreeSet<String>,
    paused: BTreeSet<String>,
}

impl Users {
    fn all_paused(&self) -> Self {
        Self {
            running: BTreeSet::new(),
            paused: &self.paused | &self.running,
        }
    }
}

/// The second process.
///
/// # Errors
///
/// When a container cannot be paused. The others are thawed then.
pub async fn freeze(options: &Options, containers: &[String], limit: Duration) -> Result<()> {
    let engine = Engine::new(&options.engine_socket);
    let deadline = Instant::now() + limit;
    let holding = async {
        for id in containers {
            pause(&engine, id, deadline).await?;
        }
        writeln!(std::io::stdout(), "paused")?;
        // A thread of the runtime would keep the process from ending.
        let (sender, ended) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || sender.send(std::io::stdin().lines().count()));
        drop(timeout_at(deadline, ended).await);
        Ok(())
    };
    let held = holding.await;
    thaw(&engine, containers).await;
    held
}

/// Pauses a container, and tries again if the engine refuses. runc gives up on a process that waits
/// for the disk, as a busy database does.
async fn pause(engine: &Engine, id: &str, deadline: Instant) -> Result<(), EngineError> {
    for _ in 1..PAUSE_ATTEMPTS {
        match engine.pause_container(id).await {
            Err(EngineError::Refused(_)) if Instant::now() < deadline => {
                thaw_cgroup(engine, id).await;
                tokio::time::sleep(PAUSE_RETRY_DELAY).await;
            }
            result => return result,
        }
    }
    engine.pause_container(id).await
}

async fn thaw(engine: &Engine, containers: &[String]) {
    for id in containers {
        for _ in 0..THAW_ATTEMPTS {
            match engine.unpause_container(id).await {
                Err(error) if error.is_unreachable() => tokio::time::sleep(THAW_RETRY_DELAY).await,
                Ok(()) | Err(_) => break,
            }
        }
        thaw_cgroup(engine, id).await;
    }
}

/// Withdraws a request to freeze that the engine knows nothing of. With cgroup v2, runc leaves it
/// in place when a pause times out (`fs2/freezer.go`), and the engine then refuses to unpause.
async fn thaw_cgroup(engine: &Engine, id: &str) {
    let Ok(Some(pid)) = engine.unpaused_process(id).await else {
        return;
    };
    let cgroups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let Some(freezer) = freezer_file(&cgroups, id).filter(|file| file.exists()) else {
        return;
    };
    if let Err(error) = std::fs::write(&freezer, "0") {
        tracing::error!(container = id, %error, "cannot thaw it: write 0 to {}", freezer.display());
    }
}

/// The freezer of a container with cgroup v2, from its process's `/proc/PID/cgroup`. A container's
/// cgroup is named after it, and an init system in it may have moved to one below.
fn freezer_file(cgroups: &str, id: &str) -> Option<PathBuf> {
    let own = cgroups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let mut paths = Path::new(own).ancestors();
    let container = paths.find(|path| {
        let name = path.file_name().unwrap_or_default();
        name.to_string_lossy().contains(id)
    })?;
    Some(Path::new(CGROUP_ROOT).join(container).join("cgroup.freeze"))
}

/// Forgets the containers when the backup ends or is dropped.
struct Frozen<'a>(&'a Volumes, &'a [String]);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.frozen().retain(|id| !self.1.contains(id));
        for id in self.1 {
            // A list that stays only leads to a needless thaw.
            drop(std::fs::remove_file(self.0.frozen_directory().join(id)));
        }
    }
}

impl Volumes {
    /// Whether a backup has paused a container. It keeps its clients, who wait for a moment.
    pub(crate) fn is_frozen(&self, container: &str) -> bool {
        self.frozen().contains(container)
    }

    /// Waits until no backup keeps the engine from starting an exec. `container` finds the ID of
    /// its container, and is needed only while some container is paused.
    pub async fn admit_exec(&self, container: impl Future<Output = Option<String>>) {
        self.exec_at.send_replace(Some(Instant::now()));
        if self.frozen().is_empty() {
            return;
        }
        if let Some(id) = container.await {
            while self.is_frozen(&id) {
                tokio::time::sleep(THAW_INTERVAL).await;
            }
        }
        self.exec_at.send_replace(Some(Instant::now()));
    }

    /// Runs `work` while all containers with these volumes are paused, for `limit` at most. The
    /// caller holds the volumes' locks, so that no task starts.
    pub(crate) async fn while_frozen(
        &self,
        volumes: &BTreeSet<String>,
        limit: Duration,
        work: impl Future<Output = Result<()>>,
    ) -> Result<Pause> {
        let listed = self.users(volumes).await?;
        let containers = Vec::from_iter(listed.running.iter().cloned());
        let _frozen = Frozen(self, &containers);
        self.frozen().extend(containers.iter().cloned());
        tokio::fs::create_dir_all(self.frozen_directory()).await?;
        for id in &containers {
            tokio::fs::write(self.frozen_directory().join(id), "").await?;
        }
        let exec_at = *self.exec_at.borrow();
        if let Some(exec_at) = exec_at {
            tokio::time::sleep_until(exec_at + EXEC_START_TIME).await;
        }
        // This limit begins before that of the second process, so it also ends first.
        let deadline = Instant::now() + limit;
        let mut child = self.start_freezer(&containers, limit)?;
        let mut output = child.stdout.take().context("no output")?;
        let working = async {
            if output.read_u8().await.is_err() {
                let cause = sandbox::summary(&sandbox::messages(child.stderr.take()).await);
                let has_changed = self.users_change(volumes, &listed).await?;
                ensure!(has_changed, "cannot pause the containers: {cause}");
                return Ok(Pause::Disturbed);
            }
            let result = work.await;
            ensure!(
                child.try_wait()?.is_none(),
                "the containers were thawed early"
            );
            match self.users(volumes).await? == listed.all_paused() {
                true => result.map(|()| Pause::Held),
                false => Ok(Pause::Disturbed),
            }
        };
        let result = timeout_at(deadline, working).await;
        if !child.wait().await.is_ok_and(|status| status.success()) {
            thaw(&self.engine, &containers).await;
        }
        result.unwrap_or(Ok(Pause::Expired))
    }

    fn start_freezer(&self, containers: &[String], limit: Duration) -> Result<Child> {
        let mut command = Command::new("/proc/self/exe");
        command.arg0("orchd").arg(format!(
            "--engine=unix://{}",
            self.options.engine_socket.display()
        ));
        command.args(["freeze", "--milliseconds", &limit.as_millis().to_string()]);
        command.args(containers).env_clear().process_group(0);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.spawn().context("cannot pause the containers")
    }

    async fn users(&self, volumes: &BTreeSet<String>) -> Result<Users> {
        let mut users = Users::default();
        for name in volumes {
            for user in self.engine.volume_users(name).await? {
                match user.is_paused {
                    true => users.paused.insert(user.id),
                    false => users.running.insert(user.id),
                };
            }
        }
        Ok(users)
    }

    /// Whether the volumes soon have other users than those `listed`. The engine refuses to pause a
    /// container that has exited a moment before it stops listing it.
    async fn users_change(&self, volumes: &BTreeSet<String>, listed: &Users) -> Result<bool> {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while self.users(volumes).await? == *listed {
            if Instant::now() > deadline {
                return Ok(false);
            }
            tokio::time::sleep(EXIT_INTERVAL).await;
        }
        Ok(true)
    }

    /// Thaws the containers that an earlier run of orchd has paused.
    pub(crate) async fn thaw_leftovers(&self) {
        let entries = std::fs::read_dir(self.frozen_directory())
            .into_iter()
            .flatten()
            .flatten();
        let containers = Vec::from_iter(entries.filter_map(|of| of.file_name().into_string().ok()));
        let _frozen = Frozen(self, &containers);
        thaw(&self.engine, &containers).await;
    }

    fn frozen(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.frozen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// In memory, like the state of the freezer.
    fn frozen_directory(&self) -> PathBuf {
        self.options.run_dir.join("frozen")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::http::{StatusCode, Uri};
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(600);
    const REFUSED: StatusCode = StatusCode::INTERNAL_SERVER_ERROR;

    #[derive(Debug, PartialEq, Eq)]
    enum Outcome {
        PausedAtAttempt(usize),
        FailedAtAttempt(usize),
    }

    /// Pauses a container at an engine that answers the first `failures` attempts with `status`.
    async fn pause_after(failures: usize, status: StatusCode, limit: Duration) -> Outcome {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("docker.sock");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let attempts = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&attempts);
        let answer = async move |uri: Uri| {
            let is_pause = uri.path().ends_with("/pause");
            if is_pause && counter.fetch_add(1, Ordering::SeqCst) < failures {
                return (status, Json(json!({ "message": "unable to freeze" })));
            }
            (StatusCode::OK, Json(json!({ "ApiVersion": "1.53" })))
        };
        let app = Router::new().fallback(answer);
        let serving = tokio::spawn(async move { axum::serve(listener, app).await });
        let result = pause(&Engine::new(&socket), "db", Instant::now() + limit).await;
        serving.abort();
        let attempts = attempts.load(Ordering::SeqCst);
        match result {
            Ok(()) => Outcome::PausedAtAttempt(attempts),
            Err(_) => Outcome::FailedAtAttempt(attempts),
        }
    }

    #[tokio::test]
    async fn container_that_waits_for_the_disk_is_paused_by_a_later_attempt() {
        let outcome = pause_after(2, REFUSED, LIMIT).await;
        assert_eq!(outcome, Outcome::PausedAtAttempt(3));
    }

    #[test]
    fn freezer_is_that_of_the_container_and_of_no_other_process() {
        let file = |cgroups| freezer_file(cgroups, "abc");
        let scope = "/sys/fs/cgroup/system.slice/docker-abc.scope/cgroup.freeze";
        let expected = Some(PathBuf::from(scope));
        assert_eq!(file("0::/system.slice/docker-abc.scope\n"), expected);
        assert_eq!(file("0::/system.slice/docker-abc.scope/init\n"), expected);
        assert_eq!(file("0::/system.slice/ssh.service\n"), None);
        assert_eq!(file("7:freezer:/docker/abc\n0::/\n"), None);
    }

    #[tokio::test]
    async fn attempts_are_limited_in_number_and_time() {
        let outcome = pause_after(usize::MAX, REFUSED, LIMIT).await;
        assert_eq!(outcome, Outcome::FailedAtAttempt(PAUSE_ATTEMPTS));
        let outcome = pause_after(usize::MAX, REFUSED, Duration::ZERO).await;
        assert_eq!(outcome, Outcome::FailedAtAttempt(1));
    }

    #[tokio::test]
    async fn container_that_has_exited_gets_no_second_attempt() {
        let outcome = pause_after(1, StatusCode::CONFLICT, LIMIT).await;
        assert_eq!(outcome, Outcome::FailedAtAttempt(1));
    }
}
