//! Writes the mounts of services as volumes, and keeps the services that share data on one node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use orch_common::labels::placement::GROUP;
use orch_common::labels::volumes::POLICY;
use orch_content::pack::SINGLE_FILE;
use serde_json::{Value, json};

use super::directory::{Mode, shown};
use super::mounts::{Mount, Source, creates_source};
use super::{Plan, Project, items, push, text};

/// Label of a volume that stands for a directory of the project: its relative path.
const DIRECTORY: &str = "orch.compose.directory";
/// Label of a volume that stands for an anonymous one: `image` or `file`, whichever declares it.
pub const ANONYMOUS: &str = "orch.compose.anonymous";

/// Where a service may run.
#[derive(Debug, Clone, Default)]
pub(super) struct Placement {
    group: Option<String>,
    constraints: BTreeSet<String>,
}

impl Placement {
    pub(super) fn write(&self, deploy: &mut Value) {
        for constraint in &self.constraints {
            push(&mut deploy["placement"]["constraints"], constraint.as_str());
        }
        if let Some(group) = &self.group {
            deploy["labels"][GROUP] = json!(group);
        }
    }
}

/// Lets a service's data follow it, unless its file has a policy or rules that out.
pub(super) fn move_by_default(keys: &mut Value) {
    let has_volume = items(&keys["volumes"]).any(|mount| mount["type"] == "volume");
    let deploy = &mut keys["deploy"];
    let configs = ["update_config", "rollback_config"];
    let starts_first = configs
        .iter()
        .any(|config| deploy[config]["order"] == "start-first");
    let is_global = text(&deploy["mode"]).starts_with("global");
    if has_volume && !starts_first && !is_global && deploy["labels"][POLICY].is_null() {
        deploy["labels"][POLICY] = json!("move");
    }
}

/// A part of a volume's name for a path: readable, and different for different paths.
fn slug(path: &str) -> String {
    let words = path
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty());
    let readable: String = words
        .flat_map(|word| word.chars().chain(['-']))
        .take(60)
        .collect();
    let digest = orch_content::digest_of(&mut path.as_bytes()).map(|blob| blob.digest.short());
    format!("{readable}{}", &digest.unwrap_or_default()[..8])
}

impl Project {
    /// The name of the volume that a writable directory becomes.
    pub fn volume_of(&self, directory: &Path) -> String {
        format!("{}_{}", self.name, slug(&directory.to_string_lossy()))
    }

    /// The directories that these services mount.
    pub fn directories_of(&self, services: &BTreeSet<String>) -> BTreeSet<PathBuf> {
        let mounts = services
            .iter()
            .flat_map(|name| self.mounts_of(name, &|_| Vec::new()));
        let directory = |mount: Mount| {
            if let Source::Directory(key) = mount.source {
                Some(key)
            } else {
                None
            }
        };
        mounts.filter_map(directory).collect()
    }

    fn planned_mounts(&self, name: &str, plan: &Plan) -> Vec<Mount> {
        self.mounts_of(name, &|name| {
            plan.images
                .get(name)
                .map(|image| image.volumes.clone())
                .unwrap_or_default()
        })
    }

    /// The `volumes` of a service. Adds the volumes that they need to the `declared` ones.
    pub(super) fn write_mounts(
        &self,
        service: &str,
        plan: &Plan,
        declared: &mut Value,
    ) -> Result<Value> {
        let mut written = Vec::new();
        for mount in self.planned_mounts(service, plan) {
            let mut keys = mount.keys.clone();
            let mut declare = |key: String, volume: Value, options: Value| {
                declared[&key] = volume;
                json!({"type": "volume", "source": key, "target": mount.target, "volume": options})
            };
            match &mount.source {
                Source::Volume(_) | Source::Memory => {}
                Source::Host(_) if creates_source(&keys) => {
                    keys["bind"]["create_host_path"] = json!(true)
                }
                Source::Host(_) => {}
                Source::Anonymous(owner) => {
                    let key = format!("{owner}_{}", slug(&mount.target));
                    // With `volumes_from`, all replicas share the volume of the owner's first one.
                    let slot = if owner == service {
                        "{{.Task.Slot}}"
                    } else {
                        "1"
                    };
                    let adopted = plan.adopted.get(&(owner.clone(), mount.target.clone()));
                    let name = slot_name(
                        format!("{}_{key}_{slot}", self.name),
                        adopted,
                        owner == service,
                    );
                    let origin = if keys.is_null() { "image" } else { "file" };
                    let volume = json!({"name": name, "labels": {ANONYMOUS: origin}});
                    keys = declare(format!("{key}.{service}"), volume, keys["volume"].clone());
                }
                Source::Directory(path) => {
                    let shipment = plan
                        .directories
                        .get(path)
                        .with_context(|| format!("{} was not read", shown(path)))?;
                    let mut name = self.volume_of(path);
                    if shipment.mode == Mode::ReadOnly {
                        name = format!("{name}_{}", shipment.version.archive.short());
                    }
                    let mut labels = shipment.labels();
                    labels.insert(DIRECTORY.to_owned(), shown(path));
                    let options = json!({"nocopy": true, "subpath": shipment.version.is_file.then_some(SINGLE_FILE)});
                    keys = declare(
                        name.clone(),
                        json!({"name": name, "labels": labels}),
                        options,
                    );
                }
            }
            keys["read_only"] = json!(mount.read_only.then_some(true));
            written.push(keys);
        }
        Ok(json!(written))
    }

    /// The services that stay on the project's home node: they write to a path of the host, read
    /// one that another service writes to, or have anonymous volumes there from Compose.
    pub fn bound_to_host(&self, plan: &Plan) -> BTreeSet<&String> {
        let paths = |name: &str| {
            let paths = self
                .planned_mounts(name, plan)
                .into_iter()
                .filter_map(|mount| match mount.source {
                    Source::Host(path) if !path.ends_with("docker.sock") => {
                        Some((path, mount.read_only))
                    }
                    Source::Host(_)
                    | Source::Volume(_)
                    | Source::Anonymous(_)
                    | Source::Directory(_)
                    | Source::Memory => None,
                });
            Vec::from_iter(paths)
        };
        let written = self
            .services
            .keys()
            .flat_map(|name| paths(name))
            .filter(|(_, read_only)| !read_only);
        let written: Vec<PathBuf> = written.map(|(path, _)| path).collect();
        let overlaps = |path: &PathBuf| {
            written
                .iter()
                .any(|other| other.starts_with(path) || path.starts_with(other))
        };
        let bound = self.services.iter().filter(|(name, service)| {
            let is_placed = items(&service.keys["deploy"]["placement"]["constraints"])
                .any(|constraint| !text(constraint).starts_with("node.platform."));
            let has_adopted = plan.adopted.keys().any(|(owner, _)| owner == *name);
            !self.is_global(name)
                && (has_adopted
                    || (!is_placed && paths(name).iter().any(|(path, _)| overlaps(path))))
        });
        bound.map(|(name, _)| name).collect()
    }

    fn is_global(&self, service: &str) -> bool {
        text(&self.services[service].keys["deploy"]["mode"]).starts_with("global")
    }

    /// Each set of services that are connected by local data is a placement group, and has the
    /// constraints of all its members.
    pub(super) fn placements(&self, plan: &Plan) -> BTreeMap<&String, Placement> {
        let mut groups: Vec<(BTreeSet<String>, BTreeSet<&String>)> = Vec::new();
        for name in self.services.keys() {
            let (mut data, mut members) = (self.local_data(name, plan), BTreeSet::from([name]));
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
            let home = plan
                .home
                .iter()
                .filter(|_| !members.is_disjoint(&bound))
                .map(|node| format!("node.id=={node}"));
            let constraints = own
                .map(|constraint| text(constraint).to_owned())
                .chain(home)
                .collect();
            let placement = Placement {
                group: data.first().cloned(),
                constraints,
            };
            placements.extend(members.into_iter().map(|name| (name, placement.clone())));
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
                is_local.then(|| text(&volume["name"]).to_owned())
            }
            Source::Anonymous(owner) => is_shared(&mount).then(|| format!("{}_{owner}", self.name)),
            Source::Directory(path) => {
                let shipment = plan.directories.get(path)?;
                (shipment.is_data || (shipment.mode == Mode::Auto && is_shared(&mount)))
                    .then(|| self.volume_of(path))
            }
            Source::Host(_) | Source::Memory => None,
        });
        names.collect()
    }
}

/// A volume's name, as a template that gives some replicas the volumes of their former containers.
fn slot_name(usual: String, adopted: Option<&BTreeMap<u64, String>>, is_own: bool) -> String {
    let Some(adopted) = adopted else {
        return usual;
    };
    match is_own {
        true => adopted.iter().fold(usual, |others, (slot, name)| {
            format!("{{{{if eq .Task.Slot \"{slot}\"}}}}{name}{{{{else}}}}{others}{{{{end}}}}")
        }),
        false => adopted.get(&1).cloned().unwrap_or(usual),
    }
}
