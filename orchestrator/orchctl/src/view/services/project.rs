//! `compose ps`.

use std::net::{IpAddr, Ipv4Addr};

use jiff::Timestamp;
use orch_api_types::Labels;
use orch_api_types::orch::Sleep;
use orch_common::Check;
use orch_project::labels::{NAMESPACE, RUN_NAME};
use serde::Serialize;
use serde_json::json;

use super::sleep::sleep_state;
use crate::format::{Column, Listing, Row, go_time, human_duration};
use crate::model::{Node, Service, Task};
use crate::spec::endpoint_options::addresses;
use crate::view::ports::{service_ports, task_ports};
use crate::view::{in_short, seconds_since};

/// The columns of `compose ps`.
pub const REPLICAS: Listing = Listing {
    columns: &[
        Column::new("ID", "ID"),
        Column::new("Name", "NAME"),
        Column::new("Image", "IMAGE"),
        Column::new("Service", "SERVICE"),
        Column::new("Node", "NODE"),
        Column::new("State", "STATE"),
        Column::new("Status", "STATUS"),
        Column::new("Ports", "PORTS"),
        Column::new("Command", "COMMAND"),
        Column::new("CreatedAt", "CREATED AT"),
        Column::new("ExitCode", "EXIT CODE"),
        Column::new("Health", "HEALTH"),
        Column::new("Labels", "LABELS"),
        Column::new("LocalVolumes", "LOCAL VOLUMES"),
        Column::new("Mounts", "MOUNTS"),
        Column::new("Names", "NAMES"),
        Column::new("Networks", "NETWORKS"),
        Column::new("Project", "PROJECT"),
        Column::new("Publishers", "PUBLISHERS"),
        Column::new("RunningFor", "CREATED"),
        Column::new("Size", "SIZE"),
    ],
    table: "{{.Name}}\t{{.Image}}\t{{.Service}}\t{{.Node}}\t{{.Status}}\t{{.Ports}}",
    quiet: "{{.ID}}",
    raw: "name: {{.Name}}\nstatus: {{.Status}}\n",
};

/// The columns of `compose ls`.
pub const PROJECTS: Listing = Listing {
    columns: &[Column::new("Name", "NAME"), Column::new("Status", "STATUS")],
    table: "{{.Name}}\t{{.Status}}",
    quiet: "{{.Name}}",
    raw: "name: {{.Name}}\nstatus: {{.Status}}\n",
};

/// A task's error in one line.
pub fn task_error(task: &Task) -> String {
    const MAX_CHARACTERS: usize = 300;
    in_short(
        &task.status.err,
        &task.spec.container_spec.image,
        MAX_CHARACTERS,
    )
}

/// A published port, as Compose shows it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Publisher<'a> {
    #[serde(rename = "URL")]
    address: IpAddr,
    target_port: u32,
    published_port: u32,
    protocol: &'a str,
}

/// A line of `compose ps`.
#[derive(Debug)]
pub struct Replica<'a> {
    /// The service's name in the project.
    pub key: &'a str,
    /// Its service.
    pub service: &'a Service,
    /// Its latest task; `None` after `compose create`.
    pub task: Option<&'a Task>,
    /// That task's node.
    pub node: Option<&'a Node>,
    /// Its stack, if that explains why the task has stopped.
    pub sleep: Option<&'a Sleep>,
}

impl Replica<'_> {
    /// The row, with the labels of its container.
    pub fn line(&self, now: Timestamp) -> (Row, Labels) {
        let service = self.service;
        let spec = self
            .task
            .map_or(&service.spec.task_template, |task| &task.spec);
        let container = &spec.container_spec;
        let node = self.node.map_or("", |node| &node.description.hostname);
        let name = self.task.map_or(service.spec.name.clone(), |task| {
            replica_name(service, task, node)
        });
        let (state, status) = self.state_and_status(now);
        let created_at = self
            .task
            .map_or(&service.created_at, |task| &task.created_at);
        let words = container.command.iter().chain(&container.args);
        let volumes = container
            .mounts
            .iter()
            .filter(|mount| mount.kind == "volume");
        let networks = self.task.iter().flat_map(|task| &task.networks_attachments);
        let labels = container
            .labels
            .iter()
            .map(|(key, value)| format!("{key}={value}"));
        let row = vec![
            self.task.map(|task| task.id.clone()).unwrap_or_default(),
            name.clone(),
            container
                .image
                .split('@')
                .next()
                .unwrap_or_default()
                .to_owned(),
            self.key.to_owned(),
            node.to_owned(),
            state.to_owned(),
            status,
            self.task
                .map(|task| ports(service, task))
                .unwrap_or_default(),
            format!("{:?}", Vec::from_iter(words.cloned()).join(" ")),
            go_time(created_at),
            self.task.and_then(Task::exit_code).unwrap_or(0).to_string(),
            self.task.map_or("", health).to_owned(),
            Vec::from_iter(labels).join(","),
            volumes.count().to_string(),
            Vec::from_iter(container.mounts.iter().map(|mount| &*mount.source)).join(","),
            name,
            Vec::from_iter(networks.map(|of| &*of.network.spec.name)).join(","),
            service
                .spec
                .labels
                .get(NAMESPACE)
                .cloned()
                .unwrap_or_default(),
            json!(self.publishers()).to_string(),
            format!("{} ago", human_duration(seconds_since(created_at, now))),
            // Compose measures no size either.
            "0B".to_owned(),
        ];
        (row, container.labels.clone())
    }

    /// Whether `ps --status` selects it by this word. `complete` and `failed` tell apart the tasks
    /// that have exited.
    pub fn has_state(&self, wanted: &str, now: Timestamp) -> bool {
        let (state, _) = self.state_and_status(now);
        let has_ended_so = self.task.is_some_and(|task| task.status.state == wanted);
        state == wanted
            || (state == "exited" && has_ended_so)
            || (state, wanted) == ("failed", "exited")
    }

    fn state_and_status(&self, now: Timestamp) -> (&str, String) {
        match (self.sleep, self.task) {
            (Some(sleep), _) => ("asleep", sleep_state(sleep)),
            (None, Some(task)) => state_and_status(task, self.node, now),
            (None, None) => ("created", "Created".to_owned()),
        }
    }

    fn publishers(&self) -> Vec<Publisher<'_>> {
        let Some(task) = self
            .task
            .filter(|task| self.sleep.is_some() || !task.is_over())
        else {
            return Vec::new();
        };
        let of_mesh = self
            .service
            .endpoint
            .ports
            .iter()
            .filter(|port| port.publish_mode != "host");
        let mut publishers = Vec::new();
        for port in of_mesh.chain(&task.status.port_status.ports) {
            let mut bound = Vec::from_iter(addresses(&self.service.spec.labels, port));
            bound.resize(bound.len().max(1), None);
            publishers.extend(bound.into_iter().map(|address| Publisher {
                address: address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
                target_port: port.target_port,
                published_port: port.published_port,
                protocol: &port.protocol,
            }));
        }
        publishers
    }
}

/// `SERVICE.SLOT`, `SERVICE.NODE` in a global service, or the name from `run --name`.
pub fn replica_name(service: &Service, task: &Task, node: &str) -> String {
    let spec = &service.spec;
    if let Some(name) = spec.labels.get(RUN_NAME) {
        name.clone()
    } else if spec.mode.replicated.is_some() || spec.mode.replicated_job.is_some() {
        format!("{}.{}", spec.name, task.slot)
    } else {
        format!("{}.{node}", spec.name)
    }
}

fn state_and_status<'a>(task: &'a Task, node: Option<&Node>, now: Timestamp) -> (&'a str, String) {
    if let Some(node) = node.filter(|node| node.is_lost() && !task.is_over()) {
        let node = &node.description.hostname;
        return ("unknown", format!("Unknown: node {node} is down"));
    }
    let health = match task.status.health() {
        Some(Check::Starting) => " (health: starting)",
        Some(Check::Healthy) => " (healthy)",
        Some(Check::Unhealthy) => " (unhealthy)",
        None => "",
    };
    let since = human_duration(seconds_since(&task.status.timestamp, now));
    let exited = |code| format!("Exited ({code}) {since} ago");
    match (task.status.state.as_str(), &task.status.container_status) {
        _ if task.status.is_up() => ("running", format!("Up {since}{health}")),
        ("shutdown" | "complete" | "failed", Some(it)) => ("exited", exited(it.exit_code)),
        (state, _) if task.status.err.is_empty() => (state, state.to_owned()),
        (state, _) => (state, format!("{state}: {}", task_error(task))),
    }
}

/// A task whose check does not only report is running once it is healthy.
fn health(task: &Task) -> &'static str {
    let check = task.spec.container_spec.healthcheck.as_ref();
    let has_check = check
        .and_then(|check| check.test.first())
        .is_some_and(|kind| kind != "NONE");
    match (task.status.health(), task.status.state.as_str()) {
        _ if task.is_over() => "",
        (Some(Check::Starting), _) => "starting",
        (Some(Check::Healthy), _) => "healthy",
        (Some(Check::Unhealthy), _) => "unhealthy",
        (None, "starting") if has_check => "starting",
        (None, "running") if has_check => "healthy",
        (None, _) => "",
    }
}

fn ports(service: &Service, task: &Task) -> String {
    service_ports(service) + &task_ports(&task.status.port_status.ports)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn shown(status: Option<Value>) -> Value {
        let service = serde_json::from_value(json!({
            "Spec": {"Name": "shop_web", "Labels": {NAMESPACE: "shop"}, "Mode": {"Replicated": {}}},
            "Endpoint": {"Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8000}]},
        }));
        let task = status.map(|status| json!({"Slot": 2, "Status": status}));
        let task: Option<Task> = task.map(|task| serde_json::from_value(task).unwrap());
        let replica = Replica {
            key: "web",
            service: &service.unwrap(),
            task: task.as_ref(),
            node: None,
            sleep: None,
        };
        let line = replica.line(Timestamp::UNIX_EPOCH);
        assert_eq!(line.0.len(), REPLICAS.columns.len());
        let text = REPLICAS.render(&[line], Some("json"), false).unwrap();
        let row: Value = serde_json::from_str(&text).unwrap();
        let fields = [
            "Name",
            "Project",
            "State",
            "Health",
            "ExitCode",
            "Publishers",
        ];
        json!(fields.map(|field| &row[field]))
    }

    #[test]
    fn json_of_ps_has_the_fields_and_types_of_compose() {
        let healthy = json!({"State": "running", "ContainerStatus": {"Health": Check::Healthy}});
        let port =
            json!({"URL": "0.0.0.0", "TargetPort": 80, "PublishedPort": 8000, "Protocol": "tcp"});
        assert_eq!(
            shown(Some(healthy)),
            json!(["shop_web.2", "shop", "running", "healthy", 0, [port]])
        );
        let stopped = json!({"State": "shutdown", "ContainerStatus": {"ExitCode": 137}});
        assert_eq!(
            shown(Some(stopped)),
            json!(["shop_web.2", "shop", "exited", "", 137, []])
        );
        let failed = json!({"State": "failed", "ContainerStatus": {"ExitCode": 2}});
        assert_eq!(shown(Some(failed))[2], "exited");
        assert_eq!(
            shown(None),
            json!(["shop_web", "shop", "created", "", 0, []])
        );
    }
}
