//! Services that have another mode in the files. A service's mode cannot change, so the service has
//! to be removed and created again.

use std::collections::BTreeMap;

use anyhow::Result;
use orch_stack_file::Diagnostic;
use serde_json::json;

use crate::client::Client;
use crate::model;
use crate::progress::snapshot;
use crate::stack::Service;
use crate::view::mode_name;

/// The services of a stack in the cluster, by name.
type Deployed = BTreeMap<String, model::Service>;

/// The deployed service, if it has another mode.
fn with_other_mode<'a>(service: &Service, deployed: &'a Deployed) -> Option<&'a model::Service> {
    let before = deployed.get(&service.name)?;
    (mode_name(&before.spec.mode) != mode_name(&service.spec.mode)).then_some(before)
}

/// Refuses a change of mode that would leave clients without a service for a while. A change from
/// or to a job is allowed, because a job's tasks end anyway.
pub fn refusals(services: &[Service], deployed: &Deployed) -> Vec<Diagnostic> {
    let mut changes = Vec::new();
    for service in services {
        let Some(before) = with_other_mode(service, deployed) else {
            continue;
        };
        let (before, now) = (&before.spec.mode, &service.spec.mode);
        if !before.is_job() && !now.is_job() {
            let words = format!(
                "changes from {} to {}, so it must be recreated: run `orchctl service rm {}` \
                 first; it is unavailable until the stack is deployed again",
                mode_name(before),
                mode_name(now),
                service.name
            );
            changes.push(service.fault(words));
        }
    }
    changes
}

/// The names of those services that must be recreated, but have a task on a node that is down. It
/// may still run, and would do its work beside the new service.
pub async fn with_lost_tasks<'a>(
    client: &Client,
    services: &'a [Service],
    deployed: &Deployed,
) -> Result<Vec<&'a str>> {
    let mut names = Vec::new();
    for service in services {
        if let Some(before) = with_other_mode(service, deployed) {
            let lost = snapshot::lost_nodes(client).await?;
            let tasks = snapshot::tasks(client, json!({"service": [before.id]})).await?;
            if tasks
                .iter()
                .any(|task| !task.is_over() && lost.contains(&task.node_id))
            {
                names.push(service.name.as_str());
            }
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests;
