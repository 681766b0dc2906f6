//! Asks the cluster what it has of a project.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use jiff::Timestamp;
use orch_api_types::orch::{StackVolumes, Versions};
use serde_json::json;

use super::files::Deployed;
use super::host::{self, REPORT_TIMEOUT};
use super::{Cluster, is_available, lifecycle, removed};
use crate::client::segment;
use crate::commands::stack::started::tasks;
use crate::commands::{image, lookup};
use crate::model::Service;
use crate::project::{ANONYMOUS, GENERATION, ONE_OFF, Project, is_anonymous_of, normalized};

pub async fn volumes(cluster: &Cluster, project: &Project) -> Result<StackVolumes> {
    volumes_with(cluster, project, &BTreeMap::new()).await
}

/// Lets the scheduler know of the latest writes, before tasks are placed.
pub async fn report_writes(cluster: &Cluster, project: &str) -> Result<()> {
    // Also those of jobs and one-off tasks that have ended.
    let call = cluster
        .client
        .get_orch(&format!("/stacks/{}/volumes", segment(project)));
    call.query("report", "1").done().await?;
    let services = lifecycle::in_order(cluster.services(project).await?);
    removed::await_tracking(&cluster.client, &services).await;
    Ok(())
}

async fn volumes_with(
    cluster: &Cluster,
    project: &Project,
    adopted: &BTreeMap<String, String>,
) -> Result<StackVolumes> {
    // Outer directories too: the last report of a node with many volumes can only confirm a name.
    let keys = project.directories.keys().flat_map(|key| key.ancestors());
    let directories = BTreeSet::from_iter(keys.map(|key| project.volume_of(&normalized(key))));
    let names = Vec::from_iter(
        project
            .volumes()
            .map(|(name, _)| name.to_owned())
            .chain(directories)
            .chain(adopted.keys().cloned()),
    );
    let call = cluster
        .client
        .get_orch(&format!("/stacks/{}/volumes", segment(&project.name)));
    let call = call.query("prefixed", "1").query("permitted", "1");
    Ok(call.query("names", &names.join(",")).json().await?)
}

/// The project's services and volumes. Waits until the scheduler knows the volumes that no deployed
/// service uses yet: it would otherwise start their tasks on any node, without the data.
pub async fn read(cluster: &Cluster, project: &Project) -> Result<Deployed> {
    let services = cluster.services(&project.name).await?;
    let mounted = mounted(cluster, &services).await?;
    let services = services
        .into_iter()
        .filter(|(_, service)| !service.spec.labels.contains_key(ONE_OFF));
    let stored = image::artifacts(&cluster.client)
        .await?
        .into_iter()
        .filter(is_available);
    let (removed, flags) = removed::read(&cluster.client, &project.name).await?;
    let mut deployed = Deployed {
        archives: stored.map(|artifact| artifact.id).collect(),
        adopted: host::ever_adopted(&cluster.client, &project.name).await?,
        removed,
        flags,
        services: services
            .map(|(name, service)| (name, service.spec))
            .collect(),
        mounted,
        volumes: Vec::new(),
        is_below_level_5: is_below_level_5(cluster).await?,
    };
    let mounts = deployed
        .services
        .values()
        .flat_map(|spec| &spec.task_template.container_spec.mounts);
    let in_use: BTreeSet<String> = mounts.map(|mount| mount.source.clone()).collect();
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        deployed.volumes = volumes_with(cluster, project, &deployed.adopted)
            .await?
            .volumes;
        let mut declared = deployed
            .volumes
            .iter()
            .filter(|volume| project.volumes().any(|(name, _)| name == volume.name));
        match declared.find(|volume| {
            !volume.reported
                && !in_use.contains(&volume.name)
                && !volume.labels.contains_key(crate::stack::NAMESPACE)
        }) {
            Some(volume) if Instant::now() > deadline => bail!(
                "node {} has not reported its volume {} yet: try again",
                volume.node,
                volume.name
            ),
            Some(_) => tokio::time::sleep(Duration::from_millis(500)).await,
            None => break,
        }
    }
    Ok(deployed)
}

/// See [`Deployed::mounted`].
async fn mounted(
    cluster: &Cluster,
    services: &BTreeMap<String, Service>,
) -> Result<BTreeSet<(String, String)>> {
    let replicated = services
        .values()
        .filter(|service| service.spec.mode.replicated.is_some());
    let ids = Vec::from_iter(replicated.map(|service| &service.id));
    let mut mounted = BTreeSet::new();
    if ids.is_empty() {
        return Ok(mounted);
    }
    let nodes = lookup::hostnames(&cluster.client).await?;
    for task in tasks(
        &cluster.client,
        json!({"service": ids, "desired-state": ["running"]}),
    )
    .await?
    {
        if let Some(node) = nodes.get(&task.node_id).filter(|_| task.status.is_up()) {
            let mounts = task.spec.container_spec.mounts.into_iter();
            mounted.extend(mounts.map(|mount| (mount.source, node.clone())));
        }
    }
    Ok(mounted)
}

async fn is_below_level_5(cluster: &Cluster) -> Result<bool> {
    let versions: Versions = cluster.client.get_orch("/versions").json().await?;
    Ok(versions.level < 5)
}

impl Deployed {
    /// A refusal for each external volume that no node has.
    pub fn missing_volumes(&self, project: &Project) -> Vec<String> {
        let is_missing = |name: &str| !self.volumes.iter().any(|volume| volume.name == name);
        let missing = project
            .volumes()
            .filter(|(name, is_external)| *is_external && is_missing(name));
        let refusal = |(name, _)| {
            let key = project.key_of("volumes", name);
            format!("{key}: external volume \"{name}\" not found on any node")
        };
        missing.map(refusal).collect()
    }

    /// The generation of each service's anonymous volumes. A deployed service keeps its volumes,
    /// unless it is to be `renewed`. Another one must not find those that `down` has left.
    pub fn generations(
        &self,
        project: &Project,
        renewed: &BTreeSet<String>,
        now: Timestamp,
    ) -> BTreeMap<String, String> {
        let generation = |name: &String| {
            let Some(spec) = self.services.get(name).filter(|_| !renewed.contains(name)) else {
                let mut left = self
                    .volumes
                    .iter()
                    .filter(|volume| volume.labels.contains_key(ANONYMOUS));
                let has_predecessor = renewed.contains(name)
                    || self
                        .volumes
                        .iter()
                        .any(|volume| self.adopted.get(&volume.name) == Some(name))
                    || left.any(|volume| is_anonymous_of(&volume.name, &project.name, name));
                return has_predecessor.then(|| format!("{:x}", now.as_millisecond()));
            };
            let mounts = spec.task_template.container_spec.mounts.iter();
            // With `volumes_from`, it also has volumes of other services.
            let mut own = mounts.filter(|mount| mount.source.contains("{{.Task.Slot}}"));
            own.find_map(|mount| mount.volume_options.labels.get(GENERATION).cloned())
        };
        project
            .services
            .keys()
            .filter_map(|name| Some((name.clone(), generation(name)?)))
            .collect()
    }
}
