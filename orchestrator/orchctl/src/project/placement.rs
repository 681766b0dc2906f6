//! Keeps the services that share data on one node, and those that need a host's paths on that host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orch_api_types::ServiceSpec;
use orch_api_types::orch::NodeVolume;
use orch_common::host_path::is_on_every_node;
use orch_common::labels::placement::GROUP;
use serde_json::{Value, json};

use super::directory::{Mode, Shipment};
use super::mounts::{Mount, Source};
use super::{Plan, Project, items, push, text};
use crate::advice;

/// Where a service may run.
#[derive(Debug, Clone, Default)]
pub(super) struct Placement {
    group: Option<String>,
    constraints: BTreeSet<String>,
}

impl Placement {
    pub(super) fn is_with(&self, other: &Self) -> bool {
        self.group.is_some() && self.group == other.group
    }

    pub(super) fn names_one_node(&self) -> bool {
        let mut equations = self
            .constraints
            .iter()
            .filter_map(|text| text.split_once("=="));
        equations.any(|(key, _)| ["node.id", "node.hostname"].contains(&key.trim()))
    }

    pub(super) fn write(&self, deploy: &mut Value) {
        for constraint in &self.constraints {
            push(&mut deploy["placement"]["constraints"], constraint.as_str());
        }
        if let Some(group) = &self.group {
            deploy["labels"][GROUP] = json!(group);
        }
    }
}

/// A refusal for each volume that is on another node than the other data of its placement group.
pub fn data_apart<'a>(
    specs: impl Iterator<Item = &'a ServiceSpec>,
    volumes: &[NodeVolume],
) -> BTreeSet<String> {
    let (mut homes, mut refusals) = (BTreeMap::new(), BTreeSet::new());
    for (group, spec) in specs.filter_map(|spec| Some((spec.labels.get(GROUP)?, spec))) {
        for mount in &spec.task_template.container_spec.mounts {
            let Some(copy) = binding_copy(mount, volumes) else {
                continue;
            };
            let first = *homes.entry(group).or_insert(copy);
            let (other, home, name, node) = (&first.name, &first.node, &copy.name, &copy.node);
            if node != home {
                refusals.insert(format!(
                    "the services with the volumes {other} (on {home}) and {name} (on {node}) must \
                     share a node: run \"orchctl volume move {name} --to {home}\" first. If a \
                     deployed constraint prevents that, run \"{}\" before it",
                    advice::compose("down")
                ));
            }
        }
    }
    refusals
}

/// A volume of a spec's placement group that would have to move if the spec were to run on `node`.
pub fn data_away_from<'a, 'v>(
    node: &str,
    spec: &'a ServiceSpec,
    deployed: impl Iterator<Item = &'a ServiceSpec>,
    volumes: &'v [NodeVolume],
) -> Option<&'v NodeVolume> {
    let group = spec.labels.get(GROUP);
    let members = deployed.filter(|other| group.is_some() && other.labels.get(GROUP) == group);
    members
        .chain([spec])
        .flat_map(|member| &member.task_template.container_spec.mounts)
        .filter_map(|mount| binding_copy(mount, volumes))
        .find(|copy| copy.node != node)
}

/// The copy of a mount's volume that decides where its tasks run.
fn binding_copy<'a>(
    mount: &orch_api_types::Mount,
    volumes: &'a [NodeVolume],
) -> Option<&'a NodeVolume> {
    let name = mount.source.replace("{{.Task.Slot}}", "1");
    let may_be_data =
        Shipment::of(mount).is_some_and(|files| matches!(files.mode, Mode::Auto | Mode::Data));
    let copies = volumes
        .iter()
        .filter(|copy| copy.name == name && !copy.superseded);
    let binding = copies.filter(|copy| !copy.untracked || (may_be_data && !copy.unchanged));
    match Vec::from_iter(binding)[..] {
        [copy] => Some(copy),
        _ => None,
    }
}

impl Project {
    /// The services that stay on the project's home node, each with the cause: a path of the host
    /// that it mounts, or its anonymous volumes there from Compose.
    pub fn bound_to_host(&self, plan: &Plan) -> BTreeMap<&String, String> {
        let bound = self.services.iter().filter_map(|(name, service)| {
            if plan.adopted.keys().any(|(owner, _)| owner == name) {
                return Some((name, "its anonymous volumes from Docker Compose".to_owned()));
            }
            let is_placed = items(&service.keys["deploy"]["placement"]["constraints"])
                .any(|constraint| !text(constraint).starts_with("node.platform."));
            let mounts = self.planned_mounts(name, plan);
            let path = mounts.iter().find_map(|mount| self.host_path(mount));
            Some((
                name,
                format!("the host path {}", path.filter(|_| !is_placed)?.display()),
            ))
        });
        bound.filter(|(name, _)| !self.is_global(name)).collect()
    }

    /// The host paths that `run --volume` has added to a service.
    pub fn given_host_paths(&self, service: &str, plan: &Plan) -> Vec<PathBuf> {
        let mounts = self.planned_mounts(service, plan);
        let given = mounts.iter().filter(|mount| mount.is_given);
        let paths = given.filter_map(|mount| self.host_path(mount));
        paths.map(Path::to_owned).collect()
    }

    /// Whether a service has host paths or adopted volumes, apart from those of `run --volume`.
    pub fn needs_host_itself(&self, service: &str, plan: &Plan) -> bool {
        let mounts = self.planned_mounts(service, plan);
        let mut own = mounts.iter().filter(|mount| !mount.is_given);
        own.any(|mount| self.host_path(mount).is_some())
            || plan.adopted.keys().any(|(owner, _)| owner == service)
    }

    /// The path that a mount needs on its host, unless every node has it.
    fn host_path<'a>(&'a self, mount: &'a Mount) -> Option<&'a Path> {
        let path = match &mount.source {
            Source::Host(path) => path.as_path(),
            Source::Volume(key) => {
                let device = text(&self.sections.get("volumes")?[key]["driver_opts"]["device"]);
                let is_local = device.starts_with('/') && !device.starts_with("//");
                // Every node has `/dev`, but not this disk.
                return is_local.then_some(Path::new(device));
            }
            Source::Anonymous(_) | Source::Directory(_) | Source::Memory => return None,
        };
        (!is_on_every_node(path, mount.read_only)).then_some(path)
    }

    /// Whether a global service mounts a directory, so that every node needs its files.
    pub fn is_needed_everywhere(&self, directory: &Path) -> bool {
        let global = self.services.keys().filter(|name| self.is_global(name));
        self.directories_of(&global.cloned().collect())
            .contains(directory)
    }

    pub(super) fn is_global(&self, service: &str) -> bool {
        text(&self.services[service].keys["deploy"]["mode"]).starts_with("global")
    }

    /// Each set of services that are connected by local data or namespaces is a placement group,
    /// and has the constraints of all its members.
    pub(super) fn placements(&self, plan: &Plan) -> BTreeMap<&String, Placement> {
        let mut groups: Vec<(BTreeSet<String>, BTreeSet<&String>)> = Vec::new();
        for name in self.services.keys() {
            let (mut data, mut members) = (self.local_data(name, plan), BTreeSet::from([name]));
            data.extend(self.shared_namespaces(name));
            for (other_data, others) in
                Vec::from_iter(groups.extract_if(.., |(other, _)| !other.is_disjoint(&data)))
            {
                data.extend(other_data);
                members.extend(others);
            }
            groups.push((data, members));
        }
        let bound = self.bound_to_host(plan);
        let mut placements = BTreeMap::new();
        for (data, members) in groups {
            let own = members.iter().flat_map(|name| {
                items(&self.services[*name].keys["deploy"]["placement"]["constraints"])
            });
            let shared = Placement {
                group: data.first().cloned(),
                constraints: own.map(|constraint| text(constraint).to_owned()).collect(),
            };
            // A one-off command must not leave its constraint on the services beside it.
            let is_group_bound = members
                .iter()
                .any(|name| bound.contains_key(name) && self.needs_host_itself(name, plan));
            for name in members {
                let mut placement = shared.clone();
                if let Some(node) = &plan.home
                    && (is_group_bound || bound.contains_key(name))
                {
                    placement.constraints.insert(format!("node.id=={node}"));
                }
                placements.insert(name, placement);
            }
        }
        placements
    }

    /// The names of a service's volumes that all of its users must see on the same node.
    fn local_data(&self, service: &str, plan: &Plan) -> BTreeSet<String> {
        let is_shared = |mount: &Mount| {
            let mut others = self
                .services
                .keys()
                .filter(|other| *other != service)
                .flat_map(|other| self.planned_mounts(other, plan));
            others.any(|other| {
                other.source == mount.source
                    && (other.target == mount.target
                        || !matches!(mount.source, Source::Anonymous(_)))
            })
        };
        let mounts = self
            .planned_mounts(service, plan)
            .into_iter()
            .filter(|_| !self.is_global(service));
        let names = mounts.filter_map(|mount| match &mount.source {
            Source::Volume(key) => {
                let volume = &self.sections.get("volumes")?[key];
                let device = text(&volume["driver_opts"]["device"]);
                let is_remote =
                    !device.is_empty() && (!device.starts_with('/') || device.starts_with("//"));
                let is_local = ["", "local"].contains(&text(&volume["driver"]))
                    && (!is_remote || device == "tmpfs");
                let name = text(&volume["name"]);
                let is_per_replica = name.contains(".Task.Slot") && !is_shared(&mount);
                (is_local && !is_per_replica).then(|| name.to_owned())
            }
            Source::Anonymous(owner) => is_shared(&mount).then(|| format!("{}_{owner}", self.name)),
            Source::Directory(path) if self.directories[path].private_suffix.is_some() => None,
            Source::Directory(path) => {
                let shipment = plan.directories.get(path)?;
                // A task may write to it at any time, and `scale` may add replicas.
                (shipment.is_data || shipment.mode == Mode::Auto).then(|| self.volume_of(path))
            }
            Source::Host(_) | Source::Memory => None,
        });
        let proxy = self.services[service].is_behind_proxy && !self.is_global(service);
        names
            .chain(proxy.then(|| format!("{}_proxy", self.name)))
            .collect()
    }
}
