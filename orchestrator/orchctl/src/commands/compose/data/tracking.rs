//! Makes sure that the cluster knows of new data in directories before their tasks end.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_api_types::ServiceSpec;
use orch_api_types::orch::StackVolumes;
use orch_common::labels::placement::GROUP;
use orch_common::labels::volumes::POLICY;
use serde_json::json;

use crate::client::{Client, segment};
use crate::commands::compose::deploy::host::REPORT_TIMEOUT;
use crate::model::Service;
use crate::output;
use crate::progress::snapshot::tasks;
use crate::project::directory::{Mode, Shipment};
use crate::stack::NAMESPACE;

/// Waits until the directories that these services have just turned into data have their policy.
/// The cluster applies that only while they have tasks, and until then starts new ones on any node.
/// A failure must not keep them from stopping.
pub async fn await_tracking(client: &Client, services: &[&Service]) {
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

async fn until_tracked(client: &Client, services: &[&Service]) -> Result<()> {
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
