//! The routes of services, and the order in which those with visitors are updated.

use orch_common::labels::container::{DEVICES, GPUS, PRIVILEGED};
use orch_common::labels::http::{PREFIX, PROXY};
use orch_common::labels::placement::GROUP;
use orch_common::labels::update::{PROGRESS_DEADLINE, TWO_WRITERS};
use orch_common::stores::{is_store_image, is_store_port};
use serde_json::{Value, json};

use super::addresses::has_fixed_address;
use super::network::HOST_NETWORK;
use super::{entries, items, take, text};

const ROLLOUTS: [&str; 2] = ["update_config", "rollback_config"];

/// Makes routes service labels, so that changing them replaces no task. A service with visitors
/// asks to start its new task first. The leader decides whether its data allows that.
pub(super) fn write(keys: &mut Value) {
    let mut of_service = route_labels(&keys["labels"]);
    let options = [PROGRESS_DEADLINE, TWO_WRITERS].into_iter();
    of_service.extend(
        options
            .filter(|it| !keys["labels"][it].is_null())
            .map(str::to_owned),
    );
    for label in of_service {
        let value = take(&mut keys["labels"], &label);
        if keys["deploy"]["labels"][&label].is_null() {
            keys["deploy"]["labels"][label] = value;
        }
    }
    let labels = &keys["deploy"]["labels"];
    let wants_overlap = !route_labels(labels).is_empty()
        || items(&keys["ports"]).next().is_some()
        || labels[TWO_WRITERS] == "true";
    if wants_overlap && may_start_first(keys) {
        for rollout in ROLLOUTS {
            keys["deploy"][rollout]["order"] = json!("start-first");
        }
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
    // Without a volume, a service is in a group because it shares a namespace.
    if items(&keys["volumes"]).all(|mount| mount["type"] != "volume") {
        settings.push(&deploy["labels"][GROUP]);
    }
    settings.extend([DEVICES, GPUS, PRIVILEGED].map(|label| &keys["labels"][label]));
    settings.extend(["devices", "privileged"].map(|key| &keys[key]));
    let is_of_store = |port: &Value| {
        let target = port["target"].as_u64().and_then(|it| it.try_into().ok());
        target.is_some_and(is_store_port)
    };
    settings.into_iter().all(is_unset)
        && !text(&deploy["mode"]).ends_with("job")
        && !has_fixed_address(keys)
        && !is_store_image(text(&keys["image"]))
        && items(&keys["networks"]).all(|network| network != HOST_NETWORK)
        && items(&keys["ports"]).all(|port| port["mode"] != "host" && !is_of_store(port))
}

fn is_unset(value: &Value) -> bool {
    value
        .as_object()
        .map_or(value.is_null(), |fields| fields.values().all(is_unset))
}
