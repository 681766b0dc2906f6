//! What the cluster gives a project: which services can run anywhere, and which data has no backup.

use std::collections::{BTreeMap, BTreeSet};

use orch_api_types::{Mount, ServiceSpec};
use orch_common::labels::namespace::{PREFIX, SERVICE_PREFIX};
use orch_common::labels::placement::GROUP;
use orch_common::labels::volumes::BACKUP;

use super::directory::{Mode, Shipment};
use super::proxies::is_route;
use super::{ANONYMOUS, DIRECTORY, Project};

/// What ties a service to a node, and its data.
#[derive(Debug, PartialEq, Eq)]
pub struct Ties<'a> {
    is_global: bool,
    /// Why it is in a placement group, apart from its `data`.
    group: Option<String>,
    constraints: &'a [String],
    /// Its writable volumes and directories, as the Compose file calls them.
    data: BTreeSet<&'a str>,
    has_backup: bool,
}

impl<'a> Ties<'a> {
    /// Those of a service with this spec.
    pub fn of(spec: &'a ServiceSpec) -> Self {
        let mounts = spec.task_template.container_spec.mounts.iter();
        Self {
            is_global: spec.mode.global.is_some() || spec.mode.global_job.is_some(),
            group: group_cause(spec),
            constraints: &spec.task_template.placement.constraints,
            data: mounts
                .filter(|mount| !mount.read_only)
                .filter_map(data_name)
                .collect(),
            has_backup: spec.labels.contains_key(BACKUP),
        }
    }

    /// Why it cannot run on any node; `None` if it can.
    fn cause(&self) -> Option<String> {
        let data = Vec::from_iter(self.data.iter().copied()).join(", ");
        match self {
            Self {
                is_global: true, ..
            } => Some("deploy.mode: global".to_owned()),
            _ if !data.is_empty() => Some(format!("volumes: {data}")),
            _ if !self.constraints.is_empty() => Some(self.constraints.join(", ")),
            _ => self.group.clone(),
        }
    }
}

fn group_cause(spec: &ServiceSpec) -> Option<String> {
    let (group, container) = (spec.labels.get(GROUP)?, &spec.task_template.container_spec);
    let volumes = Vec::from_iter(container.mounts.iter().filter_map(data_name));
    let mut sources = container.mounts.iter().map(|mount| &mount.source);
    let is_virtual_host = |variable: &String| variable.starts_with("VIRTUAL_HOST=");
    let namespaces = container
        .labels
        .iter()
        .filter(|(key, _)| key.starts_with(PREFIX));
    let mut owners = namespaces.filter_map(|(_, mode)| mode.strip_prefix(SERVICE_PREFIX));
    Some(if let Some(owner) = owners.next() {
        format!("the namespace that it shares with {owner}")
    } else if !volumes.is_empty() {
        format!("volumes: {}", volumes.join(", "))
    } else if let Some(socket) = sources.find(|source| source.ends_with("docker.sock")) {
        format!("volumes: {socket}, which shows only the containers of one node")
    } else if let Some(label) = container.labels.keys().find(|key| is_route(key)) {
        format!("labels: {label}, beside its proxy")
    } else if container.env.iter().any(is_virtual_host) {
        "environment: VIRTUAL_HOST, beside its proxy".to_owned()
    } else {
        format!("{GROUP}: {group}")
    })
}

fn data_name(mount: &Mount) -> Option<&str> {
    let labels = &mount.volume_options.labels;
    let is_files =
        Shipment::of(mount).is_some_and(|files| matches!(files.mode, Mode::ReadOnly | Mode::Files));
    let name = match labels.get(DIRECTORY) {
        Some(path) => path,
        None if labels.contains_key(ANONYMOUS) => &mount.target,
        None => &mount.source,
    };
    (mount.kind == "volume" && !is_files).then_some(name)
}

/// A few lines about these services. `bound` says why some of them stay on the node `home`.
pub fn lines(
    services: &BTreeMap<&str, Ties<'_>>,
    bound: &BTreeMap<&String, String>,
    home: &str,
) -> Vec<String> {
    let (mut free, mut tied) = (Vec::new(), Vec::new());
    for (name, ties) in services {
        match (bound.get(&(*name).to_owned()), ties.cause()) {
            (Some(cause), _) => tied.push(format!("{name} is kept on node {home}, for {cause}")),
            (None, Some(cause)) => tied.push(format!("{name} is placed by {cause}")),
            (None, None) => free.push(*name),
        }
    }
    list("Can run on any node", &free)
        .into_iter()
        .chain(tied)
        .collect()
}

/// A line with the data of these services that has no backup, unless they opt out of backups.
pub fn unsaved(project: &Project, services: &BTreeMap<&str, Ties<'_>>) -> Option<String> {
    let without = services
        .iter()
        .filter(|(name, ties)| !ties.has_backup && !project.declines_backups(name));
    // An anonymous volume is known only by its path in the container.
    let names = BTreeSet::from_iter(without.flat_map(|(service, ties)| {
        ties.data
            .iter()
            .map(move |name| match name.starts_with('/') {
                true => format!("{name} of {service}"),
                false => (*name).to_owned(),
            })
    }));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    list("Without a backup (see up --backup)", &names)
}

fn list(title: &str, names: &[&str]) -> Option<String> {
    (!names.is_empty()).then(|| format!("{title}: {}", names.join(", ")))
}
