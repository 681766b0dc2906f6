//! Keeps what the cluster knows about a project's data directories beyond the end of its services.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_api_types::orch::StackVolumes;
use orch_api_types::{Mount, ServiceSpec};
use orch_common::labels::placement::GROUP;
use orch_common::labels::volumes::POLICY;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::host::REPORT_TIMEOUT;
use crate::client::{Client, segment};
use crate::commands::stack::KEPT;
use crate::commands::stack::started::tasks;
use crate::model::Service;
use crate::output;
use crate::project::directory::{Mode, Shipment};
use crate::project::protection::{FormerFlags, flags_of};
use crate::project::{FormerMounts, ONE_OFF, PROJECT, cluster_name};
use crate::stack::NAMESPACE;

/// Label of a config: [`FormerMounts`] as JSON. The config outlives `down`, as the data does.
const MOUNTS: &str = "orchctl.compose.mounts";
/// Label of the same config: [`FormerFlags`] as JSON.
const FLAGS: &str = "orchctl.compose.flags";

async fn record(client: &Client, project: &str) -> Result<Option<Value>> {
    let filters = json!({"label": [format!("{PROJECT}={project}"), MOUNTS]}).to_string();
    let listed = client.get("/configs").query("filters", &filters);
    Ok(listed.json::<Vec<Value>>().await?.pop())
}

fn parse<T: DeserializeOwned + Default>(record: Option<&Value>, key: &str) -> T {
    let label = record.and_then(|record| record["Spec"]["Labels"][key].as_str());
    label
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

/// The directories and flags that the project's services had when they were last removed.
pub async fn read(client: &Client, project: &str) -> Result<(FormerMounts, FormerFlags)> {
    let record = record(client, project).await?;
    Ok((
        parse(record.as_ref(), MOUNTS),
        parse(record.as_ref(), FLAGS),
    ))
}

/// Records the directories of services that are about to be removed.
/// A failure, as from a used-up quota, must not keep them from being removed.
pub async fn remember(client: &Client, project: &str, services: &BTreeMap<String, Service>) {
    if let Err(error) = store(client, project, services).await {
        output::diagnostic(&format!(
            "Cannot record the mounts of {project}, so \"up\" may not notice a renamed data \
             directory, and needs its backup flags again: {error}"
        ));
    }
}

async fn store(client: &Client, project: &str, services: &BTreeMap<String, Service>) -> Result<()> {
    let record = record(client, project).await?;
    let before: FormerMounts = parse(record.as_ref(), MOUNTS);
    let flags_before: FormerFlags = parse(record.as_ref(), FLAGS);
    let flags = with_flags_of(services, flags_before.clone());
    let mut all = before.clone();
    for (name, service) in services {
        let mut mounts = data_mounts(&service.spec);
        for mount in &mut mounts {
            // All mounts of a volume record the latest version that has reached it.
            let is_blank = Shipment::of(mount).is_some_and(|files| files.only_keeps_volume());
            let labels = &mut mount.volume_options.labels;
            for earlier in all
                .values_mut()
                .flatten()
                .filter(|earlier| earlier.source == mount.source)
            {
                match is_blank {
                    true => labels.clone_from(&earlier.volume_options.labels),
                    false => earlier.volume_options.labels.clone_from(labels),
                }
            }
        }
        all.insert(name.clone(), mounts);
    }
    all.retain(|_, mounts| !mounts.is_empty());
    let has_directories = all
        .values()
        .flatten()
        .any(|mount| Shipment::of(mount).is_some());
    if flags == flags_before && (all == before || (record.is_none() && !has_directories)) {
        return Ok(());
    }
    let mounts = serde_json::to_string(&all)?;
    let mut labels = json!({NAMESPACE: project, PROJECT: project, KEPT: "", MOUNTS: mounts});
    labels[FLAGS] = json!(serde_json::to_string(&flags)?);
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

/// A service without flags is listed too, so that it does not get those of the others.
fn with_flags_of(services: &BTreeMap<String, Service>, mut all: FormerFlags) -> FormerFlags {
    for (name, service) in services {
        if !service.spec.labels.contains_key(ONE_OFF) {
            all.insert(name.clone(), flags_of(&service.spec));
        }
    }
    if all.values().all(BTreeMap::is_empty) {
        all.clear();
    }
    all
}

/// Without driver options, which may have passwords: viewers can read labels.
fn data_mounts(spec: &ServiceSpec) -> Vec<Mount> {
    let all = spec.task_template.container_spec.mounts.iter();
    let kept = all.filter_map(|mount| match Shipment::of(mount) {
        _ if spec.labels.contains_key(ONE_OFF) => None,
        Some(files) => (files.mode != Mode::ReadOnly).then(|| mount.clone()),
        None => Some(Mount {
            source: mount.source.clone(),
            target: mount.target.clone(),
            read_only: mount.read_only,
            ..Mount::default()
        }),
    });
    kept.collect()
}

/// Waits until the directories that these services have just turned into data have their policy.
/// The cluster applies that only while they have tasks, and until then starts new ones on any node.
/// A failure must not keep them from stopping.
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
