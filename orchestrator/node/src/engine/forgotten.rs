//! Containers that still run although the engine has forgotten them.
//!
//! With `live-restore`, containers outlive the engine. If that returns with another image store or
//! storage driver, it loads none of them. Its API then knows nothing, but their files remain in
//! `DATA_ROOT/containers`.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::query_parameters::ListContainersOptionsBuilder;
use futures_util::future::join_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use orch_core::base::ids::NodeId;
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::container::labels;
use super::holder::is_holder;
use super::stop::{DEFAULT_GRACE, stop_signal};
use super::volume::EngineVolume;
use super::{CALL_TIMEOUT, Engine, EngineError};

const POLL: Duration = Duration::from_millis(100);
/// How long a process may take to end after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// A container's `config.v2.json`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Stored {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    state: StoredState,
    config: StoredConfig,
    mount_points: Option<HashMap<String, StoredMount>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoredState {
    pid: i32,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoredConfig {
    labels: Option<HashMap<String, String>>,
    stop_signal: Option<String>,
    stop_timeout: Option<i64>,
}

#[derive(Debug, Deserialize)]
struct StoredMount {
    #[serde(rename = "Name", default)]
    volume: String,
    #[serde(rename = "RW", default)]
    is_writable: bool,
}

impl Stored {
    /// Process IDs are reused, but a container's cgroup is named after it.
    fn is_running(&self) -> bool {
        let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", self.state.pid));
        !self.id.is_empty() && cgroups.is_ok_and(|cgroups| cgroups.contains(&self.id))
    }

    fn belongs_to(&self, node: &NodeId) -> bool {
        self.config.labels.as_ref().is_some_and(|all| {
            is_holder(all)
                || all
                    .get(labels::NODE_ID)
                    .is_some_and(|id| id == node.as_str())
        })
    }

    fn writes_to(&self, volume: &str) -> bool {
        let mut mounts = self.mount_points.iter().flat_map(HashMap::values);
        mounts.any(|mount| mount.is_writable && mount.volume == volume)
    }

    /// Does what the engine would: the stop signal, the grace period, SIGKILL.
    async fn stop(&self) {
        let (container, pid) = (self.name.trim_start_matches('/'), self.state.pid);
        tracing::warn!(
            container,
            pid,
            "stopping a container that the engine has forgotten"
        );
        let signal = stop_signal(self.config.stop_signal.as_deref());
        let signal = signal.and_then(|number| Signal::try_from(number).ok());
        let seconds = self
            .config
            .stop_timeout
            .and_then(|seconds| u64::try_from(seconds).ok());
        let grace = seconds.map_or(DEFAULT_GRACE, Duration::from_secs);
        if !self
            .ends_after(signal.unwrap_or(Signal::SIGTERM), grace)
            .await
            && !self.ends_after(Signal::SIGKILL, KILL_TIMEOUT).await
        {
            tracing::warn!(container, pid, "its process does not end: reboot this node");
        }
    }

    async fn ends_after(&self, signal: Signal, limit: Duration) -> bool {
        if self.is_running()
            && let Err(error) = kill(Pid::from_raw(self.state.pid), signal)
        {
            tracing::debug!(%error, pid = self.state.pid, "cannot signal a process");
        }
        let ended = async {
            while self.is_running() {
                sleep(POLL).await;
            }
        };
        timeout(limit, ended).await.is_ok()
    }
}

fn running_containers(data_root: &Path) -> Vec<Stored> {
    let entries = fs::read_dir(data_root.join("containers"))
        .into_iter()
        .flatten();
    let stored = entries.flatten().filter_map(|entry| {
        let json = fs::read(entry.path().join("config.v2.json")).ok()?;
        serde_json::from_slice(&json).ok()
    });
    stored.filter(Stored::is_running).collect()
}

impl Engine {
    /// Stops the forgotten containers that this node has started, and waits for their end.
    pub async fn stop_forgotten(&self, node: &NodeId) -> Result<(), EngineError> {
        let info = self.docker(CALL_TIMEOUT)?.info().await;
        if let Some(root) = info.map_err(self.error())?.docker_root_dir {
            let own = self
                .forgotten(root.into(), |stored| stored.belongs_to(node))
                .await?;
            join_all(own.iter().map(Stored::stop)).await;
        }
        Ok(())
    }

    /// Says which forgotten container can write to a volume, and what to do about that.
    pub async fn forgotten_writer(&self, name: &str) -> Result<Option<String>, EngineError> {
        let volume = self.volume(name).await?;
        let Some(root) = volume.as_ref().and_then(data_root) else {
            return Ok(None);
        };
        let writers = self
            .forgotten(root, |stored| stored.writes_to(name))
            .await?;
        Ok(writers.first().map(|writer| {
            let (container, pid) = (writer.name.trim_start_matches('/'), writer.state.pid);
            format!(
                "container {container}, which the engine has forgotten, uses it: end process {pid}"
            )
        }))
    }

    async fn forgotten(
        &self,
        data_root: PathBuf,
        is_meant: impl Fn(&Stored) -> bool,
    ) -> Result<Vec<Stored>, EngineError> {
        let reading = tokio::task::spawn_blocking(move || running_containers(&data_root));
        let mut running = reading.await.unwrap_or_default();
        running.retain(is_meant);
        if running.is_empty() {
            return Ok(running);
        }
        // The engine lists every container that it knows and that runs before and after this call.
        let options = ListContainersOptionsBuilder::new().all(true).build();
        let listed = self
            .docker(CALL_TIMEOUT)?
            .list_containers(Some(options))
            .await;
        let listed = listed.map_err(self.error())?;
        running.retain(|stored| {
            listed
                .iter()
                .all(|known| known.id.as_ref() != Some(&stored.id))
                && stored.is_running()
        });
        Ok(running)
    }
}

/// A volume's directory is `DATA_ROOT/volumes/NAME/_data`.
fn data_root(volume: &EngineVolume) -> Option<PathBuf> {
    volume.directory.0.ancestors().nth(3).map(Path::to_owned)
}
