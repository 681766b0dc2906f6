//! Writes the mounts of services as volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use orch_api_types::Labels;
use orch_common::labels::volumes::POLICY;
use orch_content::pack::SINGLE_FILE;
use orch_project::Names;
use orch_project::labels::GENERATION;
use serde_json::{Value, json};

use super::directory::{Mode, Shipment, shown};
use super::mounts::{Mount, Source, creates_source};
use super::{ANONYMOUS, DIRECTORY, Plan, Project, items, short_digest, text};

/// Label of such a volume: the paths in it that other volumes cover, as a JSON list.
pub const OVERLAID: &str = "orchctl.compose.overlaid";

/// Lets a service's data follow it, unless its file has a policy or it is global.
pub(super) fn move_by_default(keys: &mut Value) {
    let has_volume = items(&keys["volumes"]).any(|mount| mount["type"] == "volume");
    let deploy = &mut keys["deploy"];
    let is_global = text(&deploy["mode"]).starts_with("global");
    if has_volume && !is_global && deploy["labels"][POLICY].is_null() {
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
    readable + &short_digest(path)
}

/// Whether, by their names alone, the volume `inner` may be that of a path inside that of `outer`.
pub(super) fn may_be_inside(inner: &str, outer: &str) -> bool {
    let words = outer.trim_end_matches(|letter: char| letter.is_ascii_hexdigit());
    let rest = inner.strip_prefix(words).filter(|rest| !rest.contains('_'));
    let digest = rest
        .and_then(|rest| rest.rsplit('-').next())
        .unwrap_or_default();
    inner != outer && digest.len() == 8 && digest.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl Project {
    /// The name of the volume that a writable directory becomes.
    pub fn volume_of(&self, directory: &Path) -> String {
        let known = self.directories.get(directory);
        let former = known.and_then(|known| known.former.as_deref());
        let suffix = known.and_then(|known| known.private_suffix.as_deref());
        let slug = slug(&former.unwrap_or(directory).to_string_lossy());
        format!("{}_{slug}{}", self.name, suffix.unwrap_or_default())
    }

    /// The volumes and paths that `x-orch.moved` allows in place of other data.
    pub fn chosen_data(&self) -> Names {
        let formers = self
            .directories
            .values()
            .filter_map(|it| it.former.as_deref());
        let mut chosen = Names::from_iter(formers.map(shown));
        for (path, former) in &self.unmounted_moves {
            if path == former {
                let key = path.to_string_lossy();
                let volume = self.sections.get("volumes").map(|all| &all[&*key]["name"]);
                chosen.extend(volume.and_then(Value::as_str).map(str::to_owned));
                chosen.insert(key.into_owned());
            }
        }
        chosen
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

    pub(super) fn planned_mounts(&self, name: &str, plan: &Plan) -> Vec<Mount> {
        self.mounts_of(name, &|name| {
            plan.images
                .get(name)
                .map(|image| image.volumes.clone())
                .unwrap_or_default()
        })
    }

    /// The labels of the volume that holds the directory at `path`.
    fn directory_labels(&self, path: &Path, shipment: &Shipment) -> Result<Labels> {
        let mut labels = shipment.labels();
        let former = self.directories[path].former.as_deref();
        labels.insert(DIRECTORY.to_owned(), shown(former.unwrap_or(path)));
        let overlaid = &self.directories[path].overlaid;
        if shipment.mode != Mode::ReadOnly && !overlaid.is_empty() {
            labels.insert(OVERLAID.to_owned(), serde_json::to_string(overlaid)?);
        }
        Ok(labels)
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
                    let generation = plan.generations.get(owner);
                    let infix = generation
                        .map(|name| format!("{name}_"))
                        .unwrap_or_default();
                    let name = slot_name(
                        format!("{}_{key}_{infix}{slot}", self.name),
                        adopted,
                        owner == service,
                    );
                    let origin = if keys.is_null() { "image" } else { "file" };
                    let volume = json!({"name": name, "labels": {ANONYMOUS: origin, GENERATION: generation}});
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
                    let labels = self.directory_labels(path, shipment)?;
                    let single_file = shipment.version.is_file.then_some(Path::new(SINGLE_FILE));
                    let subpath = mount.subpath.as_deref().or(single_file);
                    let options = json!({"nocopy": true, "subpath": subpath});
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
