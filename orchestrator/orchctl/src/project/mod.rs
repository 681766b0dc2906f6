//! Translates a Compose project into a stack.
//!
//! Docker Compose loads the files, so `extends`, `include`, overrides and variables are exactly its
//! own. This module gets the result, and writes a stack file in which nothing refers to one host:
//!
//! 1. [`Project::read`] replaces the keys that a stack lacks (`keys`, `network`), and finds the
//!    project's directories among the mounts (`mounts`).
//! 2. The caller makes a [`Plan`]: the images, and what each [`directory`] is.
//! 3. [`Project::stack`] writes the file, with its `volumes` and `placement`.
//!
//! Pure: files, images and the cluster's state come from the caller.

mod abandoned;
mod addresses;
mod branch;
mod bridge;
mod configs;
mod container;
mod data_source;
pub mod decision;
pub mod declared;
pub mod directory;
mod keys;
mod links;
mod mounts;
mod moved;
mod namespaces;
mod nested;
mod network;
pub mod one_off;
pub mod outline;
mod permissions;
mod placement;
mod ports;
pub mod protection;
mod proxies;
mod recall;
pub mod remembered;
mod routes;
mod salvage;
pub mod swaps;
#[cfg(test)]
mod tests;
mod variables;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, bail, ensure};
use jiff::Timestamp;
pub use orch_common::labels::container::NO_NETWORK;
use orch_common::labels::container::{EXPOSE, HEALTH, OWN_NAMES, REPLICA_NAME};
use orch_stack_file::{Document, Node, Options, Source};
use serde_json::{Map, Value, json};

pub use configs::ConfigFile;
pub use keys::PullPolicy;
pub use mounts::normalized;
pub use nested::{Local, Surroundings};
pub use orch_project::labels::{
    ANONYMOUS, DIRECTORY, EARLIER_IMAGES, IMAGE_CREATED, IMAGE_ID, ONE_OFF, PROJECT, SERVICE,
};
pub use placement::{data_apart, data_away_from};
pub use ports::exposure::Exposure;
pub use volumes::OVERLAID;

use directory::{Directory, Shipment};
use mounts::Mount;

/// Longest name of a service, and of a DNS label.
pub const MAX_NAME: usize = 63;

/// By service: the mounts that it had when it was removed, except those of read-only files.
pub type FormerMounts = BTreeMap<String, Vec<orch_api_types::Mount>>;

/// A project, as Docker Compose has loaded it.
#[derive(Debug, Clone)]
pub struct Project {
    /// Its name, which is also the stack's.
    pub name: String,
    /// Its enabled services.
    pub services: BTreeMap<String, Service>,
    /// The directories and files that its services mount by relative paths.
    pub directories: BTreeMap<PathBuf, Directory>,
    /// What `x-orch.moved` says about other paths.
    unmounted_moves: BTreeMap<PathBuf, PathBuf>,
    /// The directories and subpaths that `x-orch.moved` has led to.
    moved_subpaths: BTreeSet<(PathBuf, PathBuf)>,
    /// What `x-orch.backup` and `x-orch.recover` say.
    protection: BTreeMap<protection::Setting, String>,
    /// The top-level `networks`, `volumes`, `secrets` and `configs`.
    sections: Map<String, Value>,
    permissions: permissions::LocalPermissions,
    warnings: Vec<String>,
    /// Why none of its services can be deployed.
    refusals: Vec<String>,
}

/// A service of a project.
#[derive(Debug, Clone, Default)]
pub struct Service {
    /// The name of its image, with a tag.
    pub image: String,
    /// Whether the file names that image.
    pub has_image_key: bool,
    /// Whether Compose can build that.
    pub is_built: bool,
    /// Whether an attached `up` leaves its logs out.
    pub hides_logs: bool,
    /// When the image is pulled or built.
    pub pull_policy: PullPolicy,
    /// `OS/ARCHITECTURE`, or empty.
    pub platform: String,
    /// The keys that a stack reads, without `image` and `volumes`.
    keys: Value,
    mounts: Vec<Mount>,
    /// The lowest port in `expose` and `ports`.
    lowest_port: Option<u16>,
    /// All of those, as `PORT[-PORT][/PROTOCOL]`.
    exposed: BTreeSet<String>,
    /// The entries of `ports` that take any free port of a range.
    port_ranges: Vec<ports::PortRange>,
    /// The names under which it finds itself.
    own_names: Vec<String>,
    container_name: Option<String>,
    /// `PROJECT-SERVICE`, unless its container has another name.
    replica_name: Option<String>,
    /// Whether the project's own proxy looks for it among the containers of its node.
    is_behind_proxy: bool,
    /// `volumes_from`: services, and whether their mounts become read-only.
    inherits: Vec<(String, bool)>,
    /// The services whose namespaces it joins.
    owners: BTreeSet<String>,
    opt_out: protection::OptOut,
    /// See [`remembered`].
    flags: orch_project::record::Flags,
    warnings: Vec<String>,
    /// Why it cannot run on a cluster.
    refusals: Vec<String>,
}

/// What the project's files do not say.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// The images by service. Without an entry, a service keeps the name in its file.
    pub images: BTreeMap<String, PinnedImage>,
    /// What each directory is.
    pub directories: BTreeMap<PathBuf, Shipment>,
    /// Anonymous volumes from a run under Compose, by service and target, then by replica.
    pub adopted: BTreeMap<(String, String), BTreeMap<u64, String>>,
    /// The node for services that depend on one host.
    pub home: Option<String>,
    /// By service: what distinguishes its anonymous volumes from those of its removed predecessors.
    pub generations: BTreeMap<String, String>,
}

/// The image that a service runs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PinnedImage {
    /// `NAME:TAG@DIGEST`.
    pub reference: String,
    /// See [`IMAGE_ID`]; empty for an image from a registry.
    pub source_id: String,
    /// See [`IMAGE_CREATED`].
    pub created: Option<Timestamp>,
    /// See [`EARLIER_IMAGES`].
    pub earlier: Vec<String>,
    /// The paths of its `VOLUME` instructions.
    pub volumes: Vec<String>,
}

impl PinnedImage {
    fn write_labels(&self, labels: &mut Value) {
        let created = self.created.map(|time| time.to_string());
        let all = [
            (IMAGE_ID, self.source_id.clone()),
            (IMAGE_CREATED, created.unwrap_or_default()),
            (EARLIER_IMAGES, self.earlier.join(",")),
        ];
        for (key, value) in all.into_iter().filter(|(_, value)| !value.is_empty()) {
            labels[key] = json!(value);
        }
    }
}

impl Project {
    /// Reads the output of `docker compose config --format json`. `written` is that of `config
    /// --no-path-resolution`: only there are relative paths and `x-orch` still visible.
    pub fn read(
        mut config: Value,
        written: &Node,
        inspect: &dyn Fn(&Path) -> ConfigFile,
    ) -> Result<Self> {
        unescape(&mut config);
        let mut project = Self {
            name: text(&config["name"]).to_owned(),
            services: BTreeMap::new(),
            directories: BTreeMap::new(),
            unmounted_moves: BTreeMap::new(),
            protection: BTreeMap::new(),
            sections: Map::new(),
            permissions: BTreeMap::new(),
            moved_subpaths: BTreeSet::new(),
            warnings: Vec::new(),
            refusals: Vec::new(),
        };
        for (name, keys) in entries(&config["services"]) {
            let mut service = keys::read(&project.name, name, keys.clone());
            let written = written
                .get("services")
                .and_then(|services| services.get(name));
            service.read_mounts(name, written, &mut project.directories);
            project.services.insert(name.clone(), service);
        }
        for section in ["networks", "volumes", "secrets", "configs"] {
            project.sections.extend(
                config
                    .get(section)
                    .map(|value| (section.to_owned(), value.clone())),
            );
        }
        project.translate_configs(written, inspect);
        project.read_permissions(inspect);
        project.share_namespaces();
        project.inherit_mounts();
        project.unify_spellings();
        project.read_extension(written)?;
        project.separate_directories();
        project.connect_proxies();
        project.reserve_addresses(&config);
        project.connect();
        project.choose_ports(&[]);
        Ok(project)
    }

    /// The named services, with those that they depend on if `with_dependencies`. All, if none is
    /// named.
    pub fn select(&self, names: &[String], with_dependencies: bool) -> Result<BTreeSet<String>> {
        let mut left = if names.is_empty() {
            self.services.keys().cloned().collect()
        } else {
            names.to_vec()
        };
        let mut selected = BTreeSet::new();
        while let Some(name) = left.pop() {
            let service = self
                .services
                .get(&name)
                .ok_or_else(|| anyhow!("no such service: {name}"))?;
            if selected.insert(name) && with_dependencies {
                let needed = entries(&service.keys["depends_on"]).map(|(name, _)| name.clone());
                left.extend(needed.filter(|name| self.services.contains_key(name)));
            }
        }
        ensure!(!selected.is_empty(), "no service selected");
        Ok(selected)
    }

    /// Fails if one of these services cannot run on a cluster. Returns the warnings about them.
    pub fn check(&self, selected: &BTreeSet<String>) -> Result<Vec<String>> {
        let all = |pick: fn(&Service) -> &Vec<String>| -> Vec<String> {
            let services = self
                .services
                .iter()
                .filter(|(name, _)| selected.contains(*name));
            let lines = services.flat_map(|(name, service)| {
                pick(service)
                    .iter()
                    .map(move |line| format!("services.{name}.{line}"))
            });
            lines.collect()
        };
        match [
            self.refusals.clone(),
            self.shared_container_names(selected),
            all(|service| &service.refusals),
        ]
        .concat()
        .join("\n")
        {
            refusals if refusals.is_empty() => {
                Ok([self.warnings.clone(), all(|service| &service.warnings)].concat())
            }
            refusals => bail!(refusals),
        }
    }

    /// The stack file for these services.
    pub fn stack(&self, selected: &BTreeSet<String>, plan: &Plan) -> Result<Document> {
        let mut root = Value::Object(self.sections.clone());
        let (placements, coverage) = (self.placements(plan), self.coverage(plan));
        for (name, service) in self
            .services
            .iter()
            .filter(|(name, _)| selected.contains(*name))
        {
            let mut keys = service.keys.clone();
            let image = plan.images.get(name);
            keys["image"] = json!(image.map_or(&service.image, |image| &image.reference));
            if let Some(image) = image {
                image.write_labels(&mut keys["deploy"]["labels"]);
            }
            service.write_compose_labels((&self.name, name), &mut keys["labels"]);
            if let Some(needed) = keys.get_mut("depends_on").and_then(Value::as_object_mut) {
                let all = std::mem::take(needed).into_iter();
                let kept = all.filter(|(name, _)| selected.contains(name));
                needed.extend(
                    kept.map(|(name, condition)| (stack_key(&self.name, &name), condition)),
                );
            }
            if keys["deploy"]["mode"].is_null() && self.is_awaited_to_complete(name) {
                keys["deploy"]["mode"] = json!("replicated-job");
            }
            let key = stack_key(&self.name, name);
            if key != *name {
                keys["deploy"]["labels"][SERVICE] = json!(name);
            }
            keys["volumes"] = self.write_mounts(name, plan, &mut root["volumes"])?;
            placements[name].write(&mut keys["deploy"]);
            routes::write(&mut keys);
            self.write_permissions(&mut keys);
            ports::write_addresses(&mut keys);
            container::keep_unset_variables(&mut keys);
            volumes::move_by_default(&mut keys);
            coverage.write_labels(name, &mut keys);
            ensure!(
                key == *name || !self.services.contains_key(&key),
                "services {name} and {key} would have the same name on a cluster: rename one"
            );
            root["services"][key] = keys;
        }
        for section in ["secrets", "configs"] {
            keep_used_files(&mut root, section);
        }
        let json = orch_api_types::without_nulls(root).to_string();
        let options = Options {
            folder: Path::new("/"),
            variables: &|_| None,
            interpolate: false,
        };
        let document = orch_stack_file::load(
            &[Source {
                name: "",
                bytes: json.as_bytes(),
            }],
            options,
        );
        Ok(Document {
            interpolated: true,
            ..document.map_err(|fault| anyhow!(fault.words))?
        })
    }

    /// The name of one of its services in the cluster.
    pub fn cluster_name(&self, service: &str) -> String {
        cluster_name(&self.name, service)
    }

    /// The name in the files of a service with this name in the cluster.
    pub fn name_of<'a>(&'a self, in_cluster: &'a str) -> &'a str {
        let mut names = self.services.keys();
        names
            .find(|name| self.cluster_name(name) == in_cluster)
            .map_or(in_cluster, String::as_str)
    }

    /// The key in the files, such as `networks.front`, of an object with this name in the cluster.
    pub fn key_of(&self, section: &str, name: &str) -> String {
        let mut declared = self.sections.get(section).into_iter().flat_map(entries);
        let found = declared.find(|(_, object)| object["name"] == name);
        format!("{section}.{}", found.map_or(name, |(key, _)| key))
    }

    /// Overrides the number of a service's replicas.
    pub fn scale(&mut self, name: &str, replicas: u64) -> Result<()> {
        let service = self.services.get_mut(name);
        let keys = &mut service
            .ok_or_else(|| anyhow!("no such service: {name}"))?
            .keys;
        take(keys, "scale");
        keys["deploy"]["replicas"] = json!(replicas);
        Ok(())
    }

    /// The top-level volumes by their names in the cluster, with whether they are external.
    pub fn volumes(&self) -> impl Iterator<Item = (&str, bool)> {
        let declared = self.sections.get("volumes").into_iter().flat_map(entries);
        declared.map(|(_, volume)| (text(&volume["name"]), volume["external"] == true))
    }
}

impl Service {
    /// As under Compose, a check only reports and may use the service's own name, and each replica
    /// has a name. Docker Compose takes only containers with its `config-hash` label for its own.
    fn write_compose_labels(&self, (project, name): (&str, &str), labels: &mut Value) {
        labels[PROJECT] = json!(project);
        labels[SERVICE] = json!(name);
        if labels[REPLICA_NAME].is_null() {
            labels[REPLICA_NAME] = json!(self.replica_name);
        }
        // Only proxies read them, and with the label a change of `ports` replaces the tasks.
        if labels[EXPOSE].is_null() && self.has_routes() && !self.exposed.is_empty() {
            labels[EXPOSE] = json!(Vec::from_iter(self.exposed.iter().cloned()).join(","));
        }
        if labels[HEALTH].is_null() {
            labels[HEALTH] = json!("report");
        }
        if labels[OWN_NAMES].is_null() && !self.own_names.is_empty() {
            labels[OWN_NAMES] = json!(self.own_names.join(","));
        }
    }
}

/// Removes the secrets or configs that no service of a stack file uses. Compose does not read them.
fn keep_used_files(root: &mut Value, section: &str) {
    let mounts = entries(&root["services"]).flat_map(|(_, service)| items(&service[section]));
    let sources = mounts.filter_map(|mount| mount.as_str().or(mount["source"].as_str()));
    let used = BTreeSet::from_iter(sources.map(str::to_owned));
    if let Some(files) = root.get_mut(section).and_then(Value::as_object_mut) {
        files.retain(|name, _| used.contains(name));
        for file in files.values_mut() {
            // Compose leaves an empty `content` out.
            let sources = ["file", "environment", "content", "external"];
            if sources.iter().all(|key| file[key].is_null()) {
                file["content"] = json!("");
            }
        }
    }
}

/// A service's name in the cluster.
pub fn cluster_name(project: &str, service: &str) -> String {
    crate::stack::full_name(project, &stack_key(project, service))
}

/// A service's name in the stack. It cannot have dots there, because they separate a task's slot.
/// If it is too long, a digest replaces its end.
fn stack_key(project: &str, service: &str) -> String {
    let (key, room) = (
        service.replace('.', "-"),
        MAX_NAME.saturating_sub(project.len() + 1),
    );
    if key.len() <= room {
        return key;
    }
    let digest = short_digest(service);
    let kept = key.chars().take(room.saturating_sub(digest.len()));
    kept.chain(digest.chars()).collect()
}

/// Eight hexadecimal digits that differ for different texts.
fn short_digest(text: &str) -> String {
    let digest = orch_content::digest_of(&mut text.as_bytes()).map(|blob| blob.digest.short());
    digest.unwrap_or_default().chars().take(8).collect()
}

/// A template for exactly this text. A cluster expands `{{...}}` in variables; Compose does not.
pub fn literal(text: &str) -> String {
    text.replace("{{", "{{\"{{\"}}")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Removes a key from a map, and returns its value or null.
fn take(map: &mut Value, key: &str) -> Value {
    map.as_object_mut()
        .and_then(|map| map.remove(key))
        .unwrap_or_default()
}

fn push(list: &mut Value, item: impl Into<Value>) {
    let (mut all, item) = (Vec::from_iter(items(list).cloned()), item.into());
    if !all.contains(&item) {
        all.push(item);
    }
    *list = Value::Array(all);
}

/// Compose doubles each `$`, so that its output can be read again.
fn unescape(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace("$$", "$"),
        Value::Array(items) => items.iter_mut().for_each(unescape),
        Value::Object(map) => {
            let entries = std::mem::take(map).into_iter();
            map.extend(entries.map(|(key, value)| (key.replace("$$", "$"), value)));
            map.values_mut().for_each(unescape);
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
