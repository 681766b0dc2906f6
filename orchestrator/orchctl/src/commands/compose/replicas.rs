//! Reads a project's services together with their tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;
use serde_json::json;

use super::cluster::Cluster;
use super::plans::OUTAGE_TIMEOUT;
use crate::client;
use crate::model::{Service, Task};
use crate::poll::poll_until;
use crate::progress::sleep;
use crate::progress::snapshot::tasks;

/// The time between two looks of a command that waits for tasks.
pub const POLL: Duration = Duration::from_millis(500);
/// The exit code of a task that was stopped and has left no record: that of SIGTERM.
pub const TERMINATED: i64 = 143;

/// Some services of a project at one moment.
#[derive(Debug, Default)]
pub struct Snapshot {
    /// By their names in the project.
    pub services: BTreeMap<String, Service>,
    pub tasks: Vec<Task>,
}

impl Snapshot {
    /// Reads the services that are meant, by key and service. Outlasts an election.
    pub async fn read(
        cluster: &Cluster,
        project: &str,
        is_meant: impl Fn(&str, &Service) -> bool,
    ) -> Result<Self> {
        let read = || async {
            let mut services = cluster.services(project).await?;
            services.retain(|key, service| is_meant(key, service));
            Self::of(cluster, services).await
        };
        // A service can be removed between the two requests.
        let may_pass = |error: &client::Error| error.is_not_found() || !error.is_refusal();
        let is_final = |read: &Result<Self>| match read {
            Ok(_) => true,
            Err(error) => !error.downcast_ref().is_some_and(may_pass),
        };
        poll_until(POLL, OUTAGE_TIMEOUT, read, is_final).await
    }

    pub async fn of(cluster: &Cluster, services: BTreeMap<String, Service>) -> Result<Self> {
        if services.is_empty() {
            return Ok(Self::default());
        }
        let ids = Vec::from_iter(services.values().map(|service| &service.id));
        let tasks = tasks(&cluster.client, json!({"service": ids})).await?;
        Ok(Self { services, tasks })
    }

    pub fn service_of(&self, task: &Task) -> Option<&Service> {
        let mut services = self.services.values();
        services.find(|service| service.id == task.service_id)
    }

    /// The task that stands for each replica of a service, in the order of their slots.
    pub fn replicas(&self, service: &Service) -> Vec<&Task> {
        let is_global =
            service.spec.mode.global.is_some() || service.spec.mode.global_job.is_some();
        let own = self
            .tasks
            .iter()
            .filter(|task| task.service_id == service.id);
        let mut tasks = Vec::from_iter(own);
        tasks.sort_by_key(|task| {
            (
                task.desired_state == "running",
                // During a failed update, the older task is the one that serves.
                task.desired_state == "running" && task.status.state == "running",
                task.created_at.parse::<Timestamp>().ok(),
            )
        });
        let mut latest = BTreeMap::new();
        for task in tasks {
            latest.insert((task.slot, is_global.then_some(&task.node_id)), task);
        }
        latest.into_values().collect()
    }

    /// Whether all tasks have ended, and neither a restart nor a waking brings further ones.
    pub async fn has_ended(&self, cluster: &Cluster) -> Result<bool> {
        if !self.tasks.iter().all(Task::is_settled) {
            return Ok(false);
        }
        for service in self.services.values() {
            if sleep::is_resting(&cluster.client, service).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// The slot that `--index` means. Compose counts from 1 and takes 0 for no index, while the slots
/// of a job begin with 0.
pub fn slot_of(service: &Service, index: Option<u64>) -> Option<u64> {
    let from_zero = index?.checked_sub(1)?;
    Some(from_zero + u64::from(!service.spec.mode.is_job()))
}
