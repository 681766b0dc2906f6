//! Removes volumes with all their copies, once a manager has found that no service uses them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::operation::VolumeReport;
use tokio::time::{Instant, sleep, timeout};

use super::Volumes;
use crate::engine::{EngineError, VolumeUser};

const POLL: Duration = Duration::from_millis(250);
/// How long the engine may take to remove the containers of ended tasks.
const CONTAINER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a change in the cluster may take to reach this node.
const ASSIGNMENT_LAG: Duration = Duration::from_secs(2);
/// How long the leader may take to forget a volume.
const GRANT_TIMEOUT: Duration = Duration::from_secs(10);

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

    /// Asks the leader to forget a tracked volume, for a client of this node's engine. Returns why
    /// the volume must stay, or `None` if it may be removed now.
    ///
    /// # Errors
    ///
    /// When the engine or the managers do not respond.
    pub async fn request_removal(&self, name: &str) -> Result<Option<String>> {
        let advice = format!("remove it with \"orchctl volume rm {name}\"");
        let deadline = Instant::now() + CONTAINER_TIMEOUT;
        // A service that was removed a moment ago may still be among the users.
        let is_unused = |next: &Assignment| {
            let mut record = next.volumes.get(name).into_iter();
            record.all(|volume| volume.users.is_empty())
        };
        if timeout(ASSIGNMENT_LAG, self.until(is_unused))
            .await
            .is_err()
        {
            return Ok(Some("a service mounts it".to_owned()));
        }
        let Some(record) = self.assignment().volumes.get(name).cloned() else {
            return Ok(Some(format!("it has data of a cluster: {advice}")));
        };
        if record.nodes().any(|node| *node != self.node) {
            return Ok(Some(format!("other nodes have copies of it: {advice}")));
        }
        if let Some(obstacle) = self.obstacle_to_removal(name, deadline).await? {
            return Ok(Some(obstacle));
        }
        let request = VolumeReport::RemovalRequested {
            name: name.to_owned(),
        };
        self.client.report_storage(&[request]).await?;
        let forgotten = self.until(|next| !next.volumes.contains_key(name));
        Ok(match timeout(GRANT_TIMEOUT, forgotten).await {
            Ok(()) => None,
            Err(_) => Some(format!("the cluster still tracks it: {advice}")),
        })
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
