//! Removes volumes with all their copies, once a manager has found that no service uses them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::{Instant, sleep};

use super::Volumes;
use crate::engine::{EngineError, VolumeUser};

const POLL: Duration = Duration::from_millis(250);
/// How long the engine may take to remove the containers of ended tasks.
const CONTAINER_TIMEOUT: Duration = Duration::from_secs(30);

impl Volumes {
    /// Why a volume cannot be removed. Changes nothing, but waits until the `deadline` for tasks
    /// that are being stopped.
    ///
    /// # Errors
    ///
    /// When the engine does not list its containers.
    pub async fn obstacle_to_removal(
        &self,
        name: &str,
        deadline: Instant,
    ) -> Result<Option<String>, EngineError> {
        let is_own = |user: &VolumeUser| user.task.iter().any(|(node, _)| *node == self.node);
        loop {
            let users = self.engine.volume_containers(name).await?;
            if let Some(VolumeUser { name, .. }) = users.iter().find(|user| !is_own(user)) {
                return Ok(Some(format!(
                    "container {name} uses it: remove that container"
                )));
            }
            match users.iter().find(|user| !self.is_history(user)) {
                None => return self.engine.forgotten_writer(name).await,
                Some(VolumeUser { name, .. }) if Instant::now() >= deadline => {
                    return Ok(Some(format!(
                        "task {name} still uses it: wait for it to stop"
                    )));
                }
                Some(_) => sleep(POLL).await,
            }
        }
    }

    /// Removes volumes, and the containers of ended tasks that have them. Returns each result.
    ///
    /// # Errors
    ///
    /// When the holder cannot let go. Nothing is removed then.
    pub async fn remove(&self, names: BTreeSet<String>) -> Result<BTreeMap<String, Result<()>>> {
        let mut results = BTreeMap::new();
        if names.is_empty() {
            return Ok(results);
        }
        let released = self.let_go(&names).await;
        let released = released.context(
            "cannot replace the container orchd-volume-holder-*, which has this and other volumes \
             (to continue without its protection, remove it with \"docker rm -f\")",
        )?;
        for name in names {
            let result = self.remove_with_history(&name).await;
            results.insert(name, result);
        }
        drop(released);
        self.flush_report().await;
        Ok(results)
    }

    async fn remove_with_history(&self, name: &str) -> Result<()> {
        let deadline = Instant::now() + CONTAINER_TIMEOUT;
        if let Some(reason) = self.obstacle_to_removal(name, deadline).await? {
            bail!(reason);
        }
        loop {
            let mut ended = self.engine.volume_containers(name).await?;
            ended.retain(|user| self.is_history(user));
            if ended.is_empty() || Instant::now() >= deadline {
                return Ok(self.engine.remove_volume(name).await?);
            }
            for container in ended {
                // This returns at once if the agent is removing the container too.
                self.engine.remove_container(&container.id).await?;
            }
            sleep(POLL).await;
        }
    }

    /// Whether a container is only kept for its task's log.
    fn is_history(&self, container: &VolumeUser) -> bool {
        !container.is_running && self.is_dismissed(container)
    }
}
