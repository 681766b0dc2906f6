//! Services that have another mode in the files. A service's mode cannot change, so the service has
//! to be removed and created again.

use std::collections::BTreeMap;

use anyhow::Result;
use orch_api_types::Mode;
use serde_json::Value;

use crate::client;
use crate::commands::fail_with;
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
pub fn check(services: &[Service], there: &BTreeMap<String, Value>) -> Result<()> {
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
            changes.push(service.fault(words).to_string());
        }
    }
    fail_with(changes)
}
