//! `compose up` without `-d`: shows the logs until all tasks have exited, or Ctrl-C stops them.

use std::time::Duration;

use anyhow::Result;
use jiff::Timestamp;
use serde_json::json;

use super::{Cluster, follow_logs};
use crate::args::ComposeLogs;
use crate::commands::stack::started::tasks;
use crate::model::Task;
use crate::output;
use crate::shell::Exit;

const POLL: Duration = Duration::from_secs(1);
/// What a shell reports for a program that SIGINT ended.
const INTERRUPTED: u8 = 130;

/// `services` are the names in the cluster.
pub async fn follow(
    cluster: &Cluster,
    project: &str,
    services: &[String],
    since: Timestamp,
) -> Result<()> {
    let logs = ComposeLogs {
        follow: true,
        since: Some(since.to_string()),
        ..ComposeLogs::default()
    };
    tokio::select! {
        shown = follow_logs(cluster, services, &logs) => return shown,
        ended = until_ended(cluster, services) => return ended,
        _ = tokio::signal::ctrl_c() => {}
    }
    output::diagnostic("Stopping; press Ctrl-C again to leave the rest running");
    let stopping = async {
        let mut stopped = Vec::new();
        for service in cluster
            .services(project)
            .await?
            .into_values()
            .filter(|service| services.contains(&service.spec.name))
        {
            let name = service.spec.name;
            if service.spec.mode.replicated.is_some() {
                cluster
                    .change(&name, |spec| {
                        spec["Mode"]["Replicated"]["Replicas"] = json!(0)
                    })
                    .await?;
                stopped.push(name);
            } else if !service.spec.mode.is_job() {
                output::diagnostic(&format!(
                    "{name} is global and keeps running: see \"orchctl compose down\""
                ));
            }
        }
        until_ended(cluster, &stopped).await
    };
    tokio::select! {
        stopped = stopping => stopped?,
        _ = tokio::signal::ctrl_c() => {}
    }
    Err(Exit(INTERRUPTED).into())
}

async fn until_ended(cluster: &Cluster, services: &[String]) -> Result<()> {
    while !services.is_empty()
        && !tasks(&cluster.client, json!({"service": services}))
            .await?
            .iter()
            .all(Task::is_over)
    {
        tokio::time::sleep(POLL).await;
    }
    // The last lines are still on their way.
    tokio::time::sleep(POLL).await;
    Ok(())
}
