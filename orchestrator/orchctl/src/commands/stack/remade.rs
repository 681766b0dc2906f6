//! Services that have another mode in the files. A service's mode cannot change, so the service has
//! to be removed and created again.

use std::collections::BTreeMap;

use anyhow::Result;
use orch_api_types::Mode;
use orch_stack_file::Diagnostic;
use serde_json::{Value, json};

use super::objects;
use crate::client::{self, Client};
use crate::progress::snapshot;
use crate::stack::Service;
use crate::view::mode_name;

/// The mode of a service in the cluster.
pub fn mode(service: &Value) -> Result<Mode> {
    Ok(client::from_value(service["Spec"]["Mode"].clone())?)
}

pub fn has_other_mode(before: &Mode, now: &Mode) -> bool {
    mode_name(before) != mode_name(now)
}

/// Refuses a change of mode that would leave clients without a service for a while. A change from
/// or to a job is allowed, because a job's tasks end anyway.
pub fn refusals(services: &[Service], there: &BTreeMap<String, Value>) -> Result<Vec<Diagnostic>> {
    let mut changes = Vec::new();
    for service in services {
        let Some(before) = there.get(&service.name) else {
            continue;
        };
        let (before, now) = (mode(before)?, &service.spec.mode);
        if has_other_mode(&before, now) && !before.is_job() && !now.is_job() {
            let words = format!(
                "changes from {} to {}, so it must be recreated: run `orchctl service rm {}` \
                 first; it is unavailable until the stack is deployed again",
                mode_name(&before),
                mode_name(now),
                service.name
            );
            changes.push(service.fault(words));
        }
    }
    Ok(changes)
}

/// The names of those services that must be recreated, but have a task on a node that is down. It
/// may still run, and would do its work beside the new service.
pub async fn with_lost_tasks<'a>(
    client: &Client,
    stack: &str,
    services: &'a [Service],
) -> Result<Vec<&'a str>> {
    let (deployed, mut names) = (objects(client, "/services", stack).await?, Vec::new());
    for service in services {
        if let Some(before) = deployed.get(&service.name)
            && has_other_mode(&mode(before)?, &service.spec.mode)
        {
            let lost = snapshot::lost_nodes(client).await?;
            let tasks = snapshot::tasks(client, json!({"service": [before["ID"]]})).await?;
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
