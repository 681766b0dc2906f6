//! Finds what would surprise the users of a stack that sleeps: early clients, and lost data.

use std::collections::BTreeSet;
use std::path::Path;

use orch_api_types::{ContainerSpec, Mount, ServiceSpec};
use orch_common::labels::sleep::{AFTER, DEPENDS_ON};
use orch_project::protection::routes;

use super::NAMESPACE;
use super::servers::Server;

/// The ports on which nodes recognize a server that is still starting.
const PROBED_PORTS: [u32; 2] = [5432, 6379];
/// A tmpfs with one of these in its path is meant to be lost.
const SCRATCH: [&str; 9] = [
    "tmp", "temp", "run", "cache", "shm", "log", "lock", "pid", "secret",
];
/// What a database mounts below these is not its data.
const NOT_DATA: [&str; 7] = [
    "/docker-entrypoint-initdb.d",
    "/etc",
    "/usr/local/etc",
    "/run",
    "/var/run",
    "/var/log",
    "/tmp",
];

/// What the services of a stack risk by sleeping.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Risks {
    /// The services that need a health check, unless their images have one.
    pub unchecked: BTreeSet<String>,
    /// A description of each piece of data that is lost.
    pub losses: BTreeSet<String>,
}

impl Risks {
    /// The risks that the `planned` services have, and the `deployed` ones do not have already. So
    /// each is reported once.
    pub fn added(planned: &[&ServiceSpec], deployed: &[&ServiceSpec]) -> Self {
        let kept = deployed
            .iter()
            .filter(|old| planned.iter().all(|new| new.name != old.name));
        let all = Vec::from_iter(planned.iter().chain(kept).copied());
        let (before, after) = (Self::of(deployed), Self::of(&all));
        Self {
            unchecked: &after.unchecked - &before.unchecked,
            losses: &after.losses - &before.losses,
        }
    }

    fn of(services: &[&ServiceSpec]) -> Self {
        let mut risks = Self::default();
        let sleepers = services
            .iter()
            .filter(|spec| spec.labels.contains_key(AFTER) && !spec.mode.is_job());
        for spec in sleepers {
            if needs_check(spec) && has_clients(spec, services) {
                risks.unchecked.insert(spec.name.clone());
            }
            risks.losses.extend(losses(spec));
        }
        risks
    }

    /// At most two lines.
    pub fn lines(&self) -> Vec<String> {
        let list = |items: &BTreeSet<String>| Vec::from_iter(items.iter().cloned()).join(", ");
        let mut lines = Vec::new();
        if !self.unchecked.is_empty() {
            lines.push(format!(
                "No health check: {}. After sleep, clients are let in as soon as a port is open; \
                 add a healthcheck if that is too early",
                list(&self.unchecked)
            ));
        }
        if !self.losses.is_empty() {
            lines.push(format!(
                "WARNING: sleep loses {}. Use named volumes for data that must stay",
                list(&self.losses)
            ));
        }
        lines
    }
}

/// A check that the file disables counts as a decision.
fn needs_check(spec: &ServiceSpec) -> bool {
    let container = &spec.task_template.container_spec;
    if container.healthcheck.iter().any(|it| !it.test.is_empty()) {
        return false;
    }
    if let Some(server) = Server::of(container) {
        return !server.is_ready_for_first_client(container);
    }
    let ports = &spec.endpoint_spec.ports;
    ports.is_empty()
        || !routes(&spec.labels).is_empty()
        || ports
            .iter()
            .any(|port| is_tcp(&port.protocol) && !PROBED_PORTS.contains(&port.target_port))
}

fn is_tcp(protocol: &str) -> bool {
    ["", "tcp"].contains(&protocol)
}

/// Whether it has a port or a route, or another service depends on it or has it in a variable.
fn has_clients(spec: &ServiceSpec, services: &[&ServiceSpec]) -> bool {
    let stack = spec.labels.get(NAMESPACE).map_or("", String::as_str);
    let short = spec.name.strip_prefix(&super::full_name(stack, ""));
    let is_named_in = |text: &str| {
        let mut words = text.split([',', ' ', '/', ':', '@']);
        words.any(|word| word == spec.name || Some(word) == short)
    };
    let is_client = |other: &ServiceSpec| {
        let variables = other.task_template.container_spec.env.iter();
        let mut addresses = variables
            .filter_map(|variable| variable.split_once('='))
            .filter(|(key, value)| key.contains("HOST") || value.contains(':'));
        addresses.any(|(_, value)| is_named_in(value))
            || other
                .labels
                .get(DEPENDS_ON)
                .is_some_and(|it| is_named_in(it))
    };
    let mut ports = spec.endpoint_spec.ports.iter();
    let mut others = services.iter().filter(|other| other.name != spec.name);
    ports.any(|port| is_tcp(&port.protocol))
        || !routes(&spec.labels).is_empty()
        || others.any(|other| is_client(other))
}

/// `compose up` has given names to anonymous volumes, and to those of the image.
fn losses(spec: &ServiceSpec) -> Vec<String> {
    let (name, container) = (&spec.name, &spec.task_template.container_spec);
    let writable = container.mounts.iter().filter(|mount| !mount.read_only);
    let mut losses = Vec::new();
    for mount in writable.filter(|mount| !is_scratch(mount)) {
        let kind = match mount.kind.as_str() {
            "tmpfs" => "tmpfs",
            "volume" if mount.source.is_empty() => "anonymous volume",
            _ => continue,
        };
        losses.push(format!("the {kind} {} of {name}", mount.target));
    }
    if losses.is_empty() && is_database_without_volume(container) {
        losses.push(format!("the database {name}"));
    }
    losses
}

fn is_scratch(mount: &Mount) -> bool {
    let mut words = mount.target.split(|c: char| !c.is_ascii_alphabetic());
    words.any(|word| SCRATCH.contains(&word.strip_suffix('s').unwrap_or(word)))
}

fn is_database_without_volume(container: &ContainerSpec) -> bool {
    let may_hold_data = |mount: &Mount| {
        let target = Path::new(&mount.target);
        !mount.read_only
            && !mount.source.is_empty()
            && !NOT_DATA.iter().any(|path| target.starts_with(path))
    };
    Server::of(container).is_some_and(|server| server.keeps_data(container))
        && !container.mounts.iter().any(may_hold_data)
}
