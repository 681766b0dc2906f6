//! Tasks as Docker shows them. Clients never post a task.
//!
//! A cluster has many, so they are written straight to the answer, without a tree of JSON values.

use std::borrow::Cow;
use std::sync::Arc;

use axum::body::Bytes;
use ipnet::IpNet;
use orch_api_types::{GenericResource, Port, TaskSpec};
use orch_core::objects::service::PublishMode;
use orch_core::objects::task::{TaskOwner, TaskStatus};
use orch_core::objects::{Cause, Check};
use orch_core::objects::{Network, SlotId, Task};
use orch_core::store::State;
use orch_core::tasks::task_state::{DesiredState, TaskState};
use serde::Serialize;
use serde_json::{Value, json};

use super::{endpoint, generic, task_spec};
use crate::convert::network;
use crate::convert::scalar::rfc3339;
use crate::wire::encoded::{Encoded, with_field};

/// A task as Docker shows it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Shown<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    version: Index,
    created_at: String,
    updated_at: String,
    labels: NoLabels,
    spec: Spec<'a>,
    status: Status<'a>,
    desired_state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    job_iteration: Option<Index>,
    #[serde(rename = "ServiceID", skip_serializing_if = "Option::is_none")]
    service_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    slot: Option<u64>,
    #[serde(rename = "NodeID", skip_serializing_if = "Option::is_none")]
    node_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    generic_resources: Vec<GenericResource>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    canary: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    networks_attachments: Vec<Value>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Index {
    index: u64,
}

/// Tasks have no labels, and are shown with an empty map.
#[derive(Debug, Serialize)]
struct NoLabels {}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Spec<'a> {
    Container(Box<TaskSpec>),
    #[serde(rename_all = "PascalCase")]
    Attachment {
        network_attachment_spec: AttachedContainer<'a>,
        force_update: u64,
        runtime: &'static str,
    },
}

#[derive(Debug, Serialize)]
struct AttachedContainer<'a> {
    #[serde(rename = "ContainerID")]
    id: &'a str,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Status<'a> {
    timestamp: String,
    state: &'static str,
    message: &'a str,
    port_status: PortStatus,
    #[serde(skip_serializing_if = "str::is_empty")]
    err: &'a str,
    /// Only orchd has this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<Cause>,
    #[serde(skip_serializing_if = "Option::is_none")]
    container_status: Option<ContainerStatus<'a>>,
}

#[derive(Debug, Serialize)]
struct ContainerStatus<'a> {
    #[serde(rename = "ContainerID")]
    id: &'a str,
    #[serde(rename = "PID")]
    pid: i64,
    #[serde(rename = "ExitCode")]
    exit_code: i64,
    /// Only orchd has this field.
    #[serde(rename = "Health", skip_serializing_if = "Option::is_none")]
    check: Option<Check>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct PortStatus {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<Port>,
}

/// `state` has the task's networks and its service.
pub fn render<'a>(task: &'a Task, state: &State) -> Shown<'a> {
    let mut shown = render_alone(task);
    shown.status.port_status.ports = open_ports(task, state);
    shown.networks_attachments = render_attachments(task, state);
    shown
}

/// The JSON of [`render`], joined from parts that are `encoded` already.
pub fn join(
    task: &Arc<Task>,
    state: &State,
    encoded: &Encoded,
) -> Result<Bytes, serde_json::Error> {
    if !open_ports(task, state).is_empty() {
        return serde_json::to_vec(&render(task, state)).map(Bytes::from);
    }
    let alone = encoded.tasks.json(task, render_alone)?;
    let mut list = Vec::new();
    for (network, addresses) in attachments(task, state) {
        let networks = &encoded.networks_of_tasks;
        list.push(if list.is_empty() { b'[' } else { b',' });
        list.extend(br#"{"Network":"#);
        list.extend(&networks.json(network, network::render_for_task)?[..]);
        list.extend(br#","Addresses":"#);
        serde_json::to_writer(&mut list, &addresses)?;
        list.push(b'}');
    }
    if list.is_empty() {
        return Ok(alone);
    }
    list.push(b']');
    Ok(with_field(&alone, "NetworksAttachments", &list))
}

/// A task without the parts that depend on other objects.
fn render_alone(task: &Task) -> Shown<'_> {
    let (spec, service_id, slot) = match &task.owner {
        TaskOwner::Service { id, slot, .. } => {
            let spec = Spec::Container(Box::new(task_spec::encode(&task.spec)));
            let slot = match slot {
                SlotId::Number(number) => Some(*number).filter(|number| *number > 0),
                SlotId::Node(_) => None,
            };
            (spec, Some(id), slot)
        }
        TaskOwner::Attachment { .. } => (attachment(task), None, None),
    };
    Shown {
        id: task.id.as_str(),
        version: Index {
            index: task.meta.version,
        },
        created_at: rfc3339(task.meta.created_at),
        updated_at: rfc3339(task.meta.updated_at),
        labels: NoLabels {},
        spec,
        status: status(task),
        desired_state: desired(task),
        canary: task.is_canary,
        job_iteration: task.job_iteration().map(|index| Index { index }),
        service_id: service_id.map(|id| id.as_str()),
        slot,
        node_id: task.node.as_ref().map(|node| node.as_str()),
        generic_resources: generic::render(&task.claimed),
        networks_attachments: Vec::new(),
    }
}

fn attachment(task: &Task) -> Spec<'_> {
    let container = task.status.container.as_ref();
    Spec::Attachment {
        network_attachment_spec: AttachedContainer {
            id: container.map_or("", |container| container.id.as_str()),
        },
        force_update: 0,
        runtime: "attachment",
    }
}

/// Docker's word for the desired state. A task of a job is to run until it is complete.
pub fn desired(task: &Task) -> &'static str {
    match task.runs_once && task.desired == DesiredState::Running {
        true => "complete",
        false => task.desired.as_str(),
    }
}

fn status(task: &Task) -> Status<'_> {
    let status = &task.status;
    let warning = if status.state == TaskState::Running && status.error.is_empty() {
        &task.warning
    } else {
        &status.error
    };
    Status {
        timestamp: rfc3339(status.since),
        state: status.state.as_str(),
        message: &status.message,
        port_status: PortStatus { ports: Vec::new() },
        err: warning,
        cause: status.cause,
        container_status: container_status(status),
    }
}

/// The container of a task. Programs that run jobs read only the exit code, so it is never 0 if the
/// task failed, even if there was no container.
fn container_status(status: &TaskStatus) -> Option<ContainerStatus<'_>> {
    /// The engine's exit code of containers that it could not start for an unknown reason.
    const NOT_STARTED: i64 = 128;
    let has_failed = matches!(status.state, TaskState::Failed | TaskState::Rejected);
    let container = status.container.as_ref();
    let exit_code = container.and_then(|container| container.exit_code);
    let shown = ContainerStatus {
        id: container.map_or("", |container| &container.id),
        pid: container.map_or(0, |container| container.pid),
        exit_code: match exit_code.unwrap_or_default() {
            0 if has_failed => NOT_STARTED,
            exit_code => exit_code,
        },
        check: container
            .and_then(|container| container.check)
            .filter(|_| !status.state.is_terminal()),
    };
    (has_failed || container.is_some()).then_some(shown)
}

/// Ports that this task itself opens on its host: those published in host mode while it runs.
fn open_ports(task: &Task, state: &State) -> Vec<Port> {
    task.service()
        .filter(|_| task.status.state == TaskState::Running)
        .and_then(|id| state.service(id))
        .into_iter()
        .flat_map(|service| &service.endpoint.ports)
        .filter(|port| port.mode == PublishMode::Host)
        .map(endpoint::encode_port)
        .collect()
}

/// The networks of a task that still exist, each with the task's addresses there.
fn attachments<'a>(
    task: &'a Task,
    state: &'a State,
) -> impl Iterator<Item = (&'a Arc<Network>, Cow<'a, [IpNet]>)> {
    task.attachments.iter().filter_map(|own| {
        let mut addresses = Cow::from(&own.addresses);
        if addresses.len() > 1
            && let Some(service) = task.service().and_then(|id| state.service(id))
        {
            endpoint::order_addresses(service, addresses.to_mut(), |address| *address);
        }
        Some((state.network(&own.network)?, addresses))
    })
}

fn render_attachments(task: &Task, state: &State) -> Vec<Value> {
    let render = |(network, addresses): (&Arc<Network>, Cow<'_, [IpNet]>)| {
        let network = network::render_for_task(network);
        json!({ "Network": network, "Addresses": addresses })
    };
    attachments(task, state).map(render).collect()
}

#[cfg(test)]
mod tests {
    use orch_core::objects::service::VirtualIp;
    use orch_core::objects::task;
    use orch_core::store::Change;
    use orchd_cluster::fixtures;

    use super::*;

    #[test]
    fn joined_task_has_the_same_bytes_as_a_rendered_one() {
        let (state, encoded) = (orchd_cluster::fixtures::state(), Encoded::default());
        assert!(state.tasks().any(|task| !task.attachments.is_empty()));
        for task in state.tasks().chain(state.tasks()) {
            let rendered = serde_json::to_string(&render(task, &state)).unwrap();
            assert_eq!(join(task, &state, &encoded).unwrap(), rendered);
        }
    }

    #[test]
    fn failed_task_never_has_the_exit_code_of_success() {
        let code = |state, container: Option<Option<i64>>| {
            let status = TaskStatus {
                container: container.map(|exit_code| task::ContainerStatus {
                    exit_code,
                    ..Default::default()
                }),
                ..TaskStatus::new(state, Default::default(), "")
            };
            container_status(&status).map(|container| container.exit_code)
        };
        assert_eq!(code(TaskState::Rejected, None), Some(128));
        assert_eq!(code(TaskState::Failed, Some(None)), Some(128));
        assert_eq!(code(TaskState::Failed, Some(Some(127))), Some(127));
        assert_eq!(code(TaskState::Complete, Some(Some(0))), Some(0));
        assert_eq!(code(TaskState::Pending, None), None);
    }

    #[test]
    fn ipv4_address_comes_last_only_for_services_with_a_traefik_label() {
        let [v4, v6] = ["10.0.10.5/24", "fd00::5/64"].map(|text| text.parse::<IpNet>().unwrap());
        for (label, wanted) in [("other", [v4, v6]), ("traefik.enable", [v6, v4])] {
            let mut service = fixtures::service(1, "web");
            let mut task = fixtures::replica(10, &service, DesiredState::Running);
            task.attachments[0].addresses = vec![v4, v6];
            service.spec.labels.insert(label.into(), "true".into());
            let vip = |address| VirtualIp {
                network: fixtures::network().id,
                address,
                is_fixed: false,
            };
            service.endpoint.vips = vec![vip(v4), vip(v6)];
            let vips = &endpoint::render(&service)["VirtualIPs"];
            assert_eq!(json!([vips[0]["Addr"], vips[1]["Addr"]]), json!(wanted));

            let mut state = fixtures::state();
            state.apply(8, vec![Change::Put(service.into())]).unwrap();
            let listed = join(&Arc::new(task), &state, &Encoded::default()).unwrap();
            let listed: Value = serde_json::from_slice(&listed).unwrap();
            assert_eq!(listed["NetworksAttachments"][0]["Addresses"], json!(wanted));
        }
    }
}
