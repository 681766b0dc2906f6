//! Keeps what the cluster knows about a project's data directories beyond the end of its services.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_api_types::orch::StackVolumes;
use orch_api_types::{Mount, ServiceSpec};
use orch_common::labels::placement::GROUP;
use orch_common::labels::volumes::POLICY;
use serde_json::{Value, json};

use super::host::REPORT_TIMEOUT;
use crate::client::{Client, segment};
use crate::commands::stack::started::tasks;
use crate::model::Service;
use crate::output;
use crate::project::directory::{Mode, Shipment};
use crate::project::{DIRECTORY, FormerMounts, ONE_OFF, PROJECT, cluster_name};
use crate::stack::NAMESPACE;

/// Label of a config: [`FormerMounts`] as JSON. The config is not part of the stack, so it outlives
/// `down`, as the data does.
const MOUNTS: &str = "orchctl.compose.mounts";

async fn record(client: &Client, project: &str) -> Result<Option<Value>> {
    let filters = json!({"label": [format!("{PROJECT}={project}"), MOUNTS]}).to_string();
    let listed = client.get("/configs").query("filters", &filters);
    Ok(listed.json::<Vec<Value>>().await?.pop())
}

fn mounts_in(record: Option<&Value>) -> FormerMounts {
    let label = record.and_then(|record| record["Spec"]["Labels"][MOUNTS].as_str());
    label
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

/// The directories that the project's services had when they were last removed.
pub async fn mounts(client: &Client, project: &str) -> Result<FormerMounts> {
    Ok(mounts_in(record(client, project).await?.as_ref()))
}

/// Records the directories of services that are about to be removed.
/// A failure, as from a used-up quota, must not keep them from being removed.
pub async fn remember(client: &Client, project: &str, services: &BTreeMap<String, Service>) {
    if let Err(error) = store(client, project, services).await {
        output::diagnostic(&format!(
            "Cannot record the mounts of {project}, so \"up\" may not notice a renamed data \
             directory: {error}"
        ));
    }
}

async fn store(client: &Client, project: &str, services: &BTreeMap<String, Service>) -> Result<()> {
    let record = record(client, project).await?;
    let before = mounts_in(record.as_ref());
    let mut all = before.clone();
    all.extend(
        services
            .iter()
            .map(|(name, service)| (name.clone(), data_mounts(&service.spec))),
    );
    all.retain(|_, mounts| !mounts.is_empty());
    if all == before {
        return Ok(());
    }
    let labels = json!({PROJECT: project, MOUNTS: serde_json::to_string(&all)?});
    let spec =
        json!({"Name": cluster_name(project, "orchctl-mounts"), "Labels": labels, "Data": "Cg=="});
    let call = match &record {
        Some(record) => client
            .post(&format!(
                "/configs/{}/update",
                segment(record["ID"].as_str().unwrap_or_default())
            ))
            .query("version", &record["Version"]["Index"].to_string()),
        None => client.post("/configs/create"),
    };
    Ok(call.body(&spec)?.done().await?)
}

fn data_mounts(spec: &ServiceSpec) -> Vec<Mount> {
    let mut mounts = spec.task_template.container_spec.mounts.clone();
    mounts.retain(|mount| {
        !spec.labels.contains_key(ONE_OFF)
            && Shipment::of(mount).is_some_and(|files| files.mode != Mode::ReadOnly)
    });
    for mount in &mut mounts {
        mount
            .volume_options
            .labels
            .retain(|key, _| key == DIRECTORY);
    }
    mounts
}

/// Waits until the directories that these services have just turned into data have their policy.
/// The cluster applies that only while they have tasks. A failure must not keep them from stopping.
pub async fn await_tracking(client: &Client, services: &[Service]) {
    if let Err(error) = until_tracked(client, services).await {
        output::diagnostic(&format!(
            "New data may have no volume policy until its service runs again: {error}"
        ));
    }
}

/// The volumes of a service that the cluster tracks from their first write on.
fn tracked_once_written(spec: &ServiceSpec) -> impl Iterator<Item = &String> {
    let has_policy = spec.labels.contains_key(GROUP)
        && spec
            .labels
            .get(POLICY)
            .is_some_and(|policy| policy != "prefer");
    let mounts = spec.task_template.container_spec.mounts.iter();
    mounts
        .filter(move |mount| {
            has_policy && Shipment::of(mount).is_some_and(|files| files.mode == Mode::Auto)
        })
        .map(|mount| &mount.source)
}

async fn until_tracked(client: &Client, services: &[Service]) -> Result<()> {
    let (deadline, mut report) = (Instant::now() + REPORT_TIMEOUT, "0");
    loop {
        let (mut names, mut project) = (BTreeSet::new(), None);
        for service in services {
            let own = Vec::from_iter(tracked_once_written(&service.spec));
            let filters = json!({"service": [service.id], "desired-state": ["running"]});
            if !own.is_empty()
                && tasks(client, filters)
                    .await?
                    .iter()
                    .any(|task| !task.is_over())
            {
                names.extend(own);
                project = service.spec.labels.get(NAMESPACE);
            }
        }
        let Some(project) = project else {
            return Ok(());
        };
        let call = client.get_orch(&format!("/stacks/{}/volumes", segment(project)));
        let found: StackVolumes = call.query("report", report).json().await?;
        let mut written = found.volumes.iter().filter(|copy| !copy.unchanged);
        let Some(copy) = written.find(|copy| copy.untracked && names.contains(&copy.name)) else {
            return Ok(());
        };
        ensure!(
            Instant::now() < deadline,
            "node {} has not reported the writes to {}",
            copy.node,
            copy.name
        );
        report = "1";
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
