//! Services with `orch.http.*` labels, which the cluster's HTTP proxy serves.

use orch_common::labels::container::{DEVICES, GPUS, PRIVILEGED};
use orch_common::labels::http::{PREFIX, PROXY};
use orch_common::labels::placement::GROUP;
use orch_common::labels::update::PROGRESS_DEADLINE;
use orch_common::labels::volumes::POLICY;
use serde_json::{Value, json};

use super::addresses::has_fixed_address;
use super::directory::Mode;
use super::mounts::Source;
use super::{Plan, Project, entries, items, take};

const ROLLOUTS: [&str; 2] = ["update_config", "rollback_config"];

impl Project {
    /// Makes routes service labels, so that changing them replaces no task. A stateless routed
    /// service starts its new task first, so that it keeps serving during an update.
    pub(super) fn write_routes(&self, service: &str, plan: &Plan, keys: &mut Value) {
        let mut of_service = route_labels(&keys["labels"]);
        if !keys["labels"][PROGRESS_DEADLINE].is_null() {
            of_service.push(PROGRESS_DEADLINE.to_owned());
        }
        for label in of_service {
            let value = take(&mut keys["labels"], &label);
            if keys["deploy"]["labels"][&label].is_null() {
                keys["deploy"]["labels"][label] = value;
            }
        }
        let is_routed = !route_labels(&keys["deploy"]["labels"]).is_empty();
        if is_routed && self.is_stateless(service, plan) && may_start_first(keys) {
            for rollout in ROLLOUTS {
                keys["deploy"][rollout]["order"] = json!("start-first");
            }
        }
    }

    /// Even a read-only volume counts as state, because it ties both tasks to one node.
    fn is_stateless(&self, service: &str, plan: &Plan) -> bool {
        self.planned_mounts(service, plan)
            .iter()
            .all(|mount| match &mount.source {
                Source::Memory => true,
                Source::Host(_) => mount.read_only,
                Source::Directory(path) => plan
                    .directories
                    .get(path)
                    .is_some_and(|shipment| shipment.mode == Mode::ReadOnly),
                Source::Volume(_) | Source::Anonymous(_) => false,
            })
    }
}

fn route_labels(labels: &Value) -> Vec<String> {
    let labels = entries(labels).map(|(label, _)| label);
    labels
        .filter(|label| label.starts_with(PREFIX) && *label != PROXY)
        .cloned()
        .collect()
}

/// Whether the file chooses no order, and asks for nothing that the old task may have to release.
fn may_start_first(keys: &Value) -> bool {
    let deploy = &keys["deploy"];
    let mut settings = vec![
        &deploy["placement"]["max_replicas_per_node"],
        &deploy["resources"]["reservations"],
    ];
    settings.extend(ROLLOUTS.map(|rollout| &deploy[rollout]["order"]));
    settings.extend([POLICY, GROUP].map(|label| &deploy["labels"][label]));
    settings.extend([DEVICES, GPUS, PRIVILEGED].map(|label| &keys["labels"][label]));
    settings.extend(["devices", "privileged"].map(|key| &keys[key]));
    settings.into_iter().all(is_unset)
        && !has_fixed_address(keys)
        && items(&keys["ports"]).all(|port| port["mode"] != "host")
}

fn is_unset(value: &Value) -> bool {
    value
        .as_object()
        .map_or(value.is_null(), |fields| fields.values().all(is_unset))
}
