//! Asks the cluster what it has of a project.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use orch_api_types::orch::StackVolumes;
use serde_json::json;

use super::cluster::{Cluster, is_available};
use super::data::files::Deployed;
use super::deploy::host::{REPORT_TIMEOUT, is_anonymous};
use super::stored::StoredProject;
use crate::client::{self, Client, segment};
use crate::commands::{image, lookup};
use crate::model::Service;
use crate::progress::snapshot::tasks;
use crate::project::{ONE_OFF, Project, normalized};

pub async fn volumes(cluster: &Cluster, project: &Project) -> Result<StackVolumes> {
    volumes_with(cluster, project, &[]).await
}

/// Lets the scheduler know of the latest writes, before tasks are placed.
pub async fn report_writes(client: &Client, project: &str) -> Result<()> {
    let call = client.get_orch(&format!("/stacks/{}/volumes", segment(project)));
    Ok(call.query("report", "1").done().await?)
}

async fn volumes_with(
    cluster: &Cluster,
    project: &Project,
    adopted: &[String],
) -> Result<StackVolumes> {
    // Outer directories too: the last report of a node with many volumes can only confirm a name.
    let keys = project.directories.keys().flat_map(|key| key.ancestors());
    let directories = BTreeSet::from_iter(keys.map(|key| project.volume_of(&normalized(key))));
    let names = Vec::from_iter(
        project
            .volumes()
            .map(|(name, _)| name.to_owned())
            .chain(directories)
            .chain(adopted.iter().cloned()),
    );
    let call = cluster
        .client
        .get_orch(&format!("/stacks/{}/volumes", segment(&project.name)));
    let call = call.query("prefixed", "1").query("permitted", "1");
    Ok(call.query("names", &names.join(",")).json().await?)
}

/// The project's services and volumes. Waits until the scheduler knows the volumes that no deployed
/// service uses yet: it would otherwise start their tasks on any node, without the data.
pub async fn read(
    cluster: &Cluster,
    project: &Project,
    stored: &StoredProject,
) -> Result<Deployed> {
    let record = &stored.record;
    let services = stored.by_key(&record.services.keys().cloned().collect());
    let mounted = mounted(cluster, &services).await?;
    let services = services
        .into_iter()
        .filter(|(_, service)| !service.spec.labels.contains_key(ONE_OFF));
    let artifacts = image::artifacts(&cluster.client)
        .await?
        .into_iter()
        .filter(is_available);
    // These have no label by which a node would list them.
    let adopted = Vec::from_iter(
        record
            .volumes
            .keys()
            .filter(|name| is_anonymous(name))
            .cloned(),
    );
    let mut deployed = Deployed {
        archives: artifacts.map(|artifact| artifact.id).collect(),
        removed: client::from_value(json!(record.data))?,
        services: services
            .map(|(name, service)| (name, service.spec))
            .collect(),
        mounted,
        volumes: Vec::new(),
    };
    let mounts = deployed
        .services
        .values()
        .flat_map(|spec| &spec.task_template.container_spec.mounts);
    let in_use: BTreeSet<String> = mounts.map(|mount| mount.source.clone()).collect();
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        deployed.volumes = volumes_with(cluster, project, &adopted).await?.volumes;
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
}
