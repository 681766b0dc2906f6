//! Reads the mounts of services, and finds the project's directories among them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use anyhow::{Result, anyhow, bail, ensure};
use orch_stack_file::Node;
use serde_json::{Value, json};

use super::directory::{Directory, Kind, below};
use super::{Project, Service, items, take, text};

const EXTENSION: &str = "x-orch";
pub(super) const SOCKET_WARNING: &str = "volumes has Docker's socket, which shows only the containers \
    of the task's own node; on a manager, a program's Swarm mode shows all services";

/// A mount of a service.
#[derive(Debug, Clone)]
pub(super) struct Mount {
    pub source: Source,
    pub target: String,
    pub read_only: bool,
    /// The path in its directory that it is confined to.
    pub subpath: Option<PathBuf>,
    /// Whether it comes from `run --volume`.
    pub is_given: bool,
    /// As Compose has written it.
    pub keys: Value,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Source {
    /// A top-level volume, by its key.
    Volume(String),
    /// An anonymous volume of this service.
    Anonymous(String),
    /// A key of [`Project::directories`].
    Directory(PathBuf),
    /// A path of the node.
    Host(PathBuf),
    /// A tmpfs.
    Memory,
}

/// A relative path without `.` and with `..` only at its start; `.` if it is empty.
pub fn normalized(path: &Path) -> PathBuf {
    let mut parts = Vec::new();
    for part in path.components().filter(|part| *part != Component::CurDir) {
        match (part, parts.last()) {
            (Component::ParentDir, Some(Component::Normal(_))) => parts.truncate(parts.len() - 1),
            _ => parts.push(part),
        }
    }
    if parts.is_empty() {
        ".".into()
    } else {
        parts.iter().collect()
    }
}

impl Service {
    pub(super) fn read_mounts(
        &mut self,
        name: &str,
        written: Option<&Node>,
        directories: &mut BTreeMap<PathBuf, Directory>,
    ) {
        let as_written = written
            .and_then(|service| service.get("volumes"))
            .map_or(&[][..], Node::items);
        if let Some(extension) = written.and_then(|service| service.get(EXTENSION)) {
            self.read_opt_out(extension);
        }
        if as_written.iter().any(|node| node.get(EXTENSION).is_some()) {
            self.refusals
                .push(format!("{EXTENSION} belongs at the top level of the file"));
        }
        for (index, keys) in items(&take(&mut self.keys, "volumes")).enumerate() {
            let (source, read_only) = (text(&keys["source"]), keys["read_only"] == true);
            let written = as_written
                .get(index)
                .and_then(|mount| mount.get("source")?.as_text());
            let source = match (
                text(&keys["type"]),
                written.filter(|path| !path.starts_with(['/', '~'])),
            ) {
                ("volume", _) if source.is_empty() => Source::Anonymous(name.to_owned()),
                ("volume", _) => Source::Volume(source.to_owned()),
                ("tmpfs", _) => Source::Memory,
                ("bind", None) => Source::Host(source.into()),
                ("bind", Some(relative)) => {
                    let key = normalized(Path::new(&relative.replace("$$", "$")));
                    let directory = directories
                        .entry(key.clone())
                        .or_insert_with(|| Directory::at(source.into()));
                    directory.is_writable |= !read_only;
                    directory.must_exist |= !creates_source(keys);
                    Source::Directory(key)
                }
                (other, _) => {
                    self.refuse(
                        &format!("volumes of the type {other}"),
                        "use a volume or a bind mount",
                    );
                    continue;
                }
            };
            let mut keys = keys.clone();
            if let Source::Host(path) = &source {
                self.warn_of_host_path(path, &mut keys);
            }
            if keys["type"] == "volume" {
                // For `:z`, Compose writes `bind.selinux`. The engine labels volumes anyway.
                take(&mut keys, "bind");
            }
            self.mounts.push(Mount {
                source,
                target: text(&keys["target"]).to_owned(),
                read_only,
                subpath: None,
                is_given: false,
                keys,
            });
        }
    }

    fn warn_of_host_path(&mut self, path: &Path, keys: &mut Value) {
        if path.ends_with("docker.sock") {
            self.warnings.push(SOCKET_WARNING.to_owned());
        }
        if let Some(bind) = keys.get_mut("bind")
            && let Value::String(label) = take(bind, "selinux")
        {
            self.warnings.push(format!(
                "volumes has \":{label}\" for {}, which is ignored: SELinux is not supported",
                path.display()
            ));
        }
    }
}

/// Whether a missing source of a bind mount is created. Compose 2 writes `true`, and Compose 5 an
/// empty `bind`.
pub(super) fn creates_source(mount: &Value) -> bool {
    mount["bind"].is_object() && mount["bind"]["create_host_path"] != json!(false)
}

impl Project {
    /// Adds a mount to a service, from `[SOURCE:]TARGET[:ro]`. A relative source is below `base`.
    pub fn mount(&mut self, service: &str, text: &str, base: &Path) -> Result<()> {
        let (source, target, mode) = match text.split(':').collect::<Vec<_>>()[..] {
            [target] => ("", target, "rw"),
            [source, target] => (source, target, "rw"),
            [source, target, mode @ ("ro" | "rw")] => (source, target, mode),
            _ => bail!("--volume {text}: expected [SOURCE:]TARGET[:ro]"),
        };
        let read_only = mode == "ro";
        let mut keys = json!({"type": "volume", "source": source, "target": target});
        let path = normalized(&base.join(source));
        let known = self
            .directories
            .iter()
            .find(|(_, known)| known.path == path);
        let known = known.map(|(key, _)| key.clone());
        let source = match source.chars().next() {
            None => Source::Anonymous(service.to_owned()),
            Some('/') if known.is_none() => {
                (keys["type"], keys["bind"]) = (json!("bind"), json!({}));
                Source::Host(source.into())
            }
            Some('.' | '/') => {
                let key = known.unwrap_or_else(|| normalized(Path::new(source)));
                let directory = self
                    .directories
                    .entry(key.clone())
                    .or_insert_with(|| Directory::at(path.clone()));
                ensure!(
                    directory.path == path,
                    "--volume {text}: the project mounts another directory by that path"
                );
                directory.is_writable |= !read_only;
                Source::Directory(key)
            }
            Some(_) => {
                let declared = self.sections.entry("volumes").or_insert(json!({}));
                if declared[source].is_null() {
                    declared[source] = json!({"name": source});
                }
                Source::Volume(source.to_owned())
            }
        };
        let mounts = &mut self
            .services
            .get_mut(service)
            .ok_or_else(|| anyhow!("no such service: {service}"))?
            .mounts;
        // The first mount of a target counts.
        mounts.insert(
            0,
            Mount {
                source,
                target: target.to_owned(),
                read_only,
                subpath: None,
                is_given: true,
                keys,
            },
        );
        Ok(())
    }

    /// Applies `volumes_from`.
    pub(super) fn inherit_mounts(&mut self) {
        for service in self.services.values_mut() {
            for source in items(&take(&mut service.keys, "volumes_from")).map(text) {
                let (other, mode) = source.split_once(':').unwrap_or((source, ""));
                service.inherits.push((other.to_owned(), mode == "ro"));
            }
        }
    }

    /// The mounts of a service: its own, those of `volumes_from`, and its image's volumes, each of
    /// which `image_volumes` names. Compose refuses cycles.
    pub(super) fn mounts_of(
        &self,
        name: &str,
        image_volumes: &dyn Fn(&str) -> Vec<String>,
    ) -> Vec<Mount> {
        let Some(service) = self.services.get(name) else {
            return Vec::new();
        };
        let mut all = service.mounts.clone();
        for (other, read_only) in &service.inherits {
            let inherited = self
                .mounts_of(other, image_volumes)
                .into_iter()
                .filter(|mount| mount.source != Source::Memory && !mount.is_given);
            all.extend(inherited.map(|mount| Mount {
                read_only: mount.read_only || *read_only,
                ..mount
            }));
        }
        let in_memory = |target: &str| {
            items(&service.keys["tmpfs"]).any(|tmpfs| text(tmpfs).split(':').next() == Some(target))
        };
        all.extend(
            image_volumes(name)
                .into_iter()
                .filter(|target| !in_memory(target))
                .map(|target| Mount {
                    source: Source::Anonymous(name.to_owned()),
                    target: target.trim_end_matches('/').to_owned(),
                    read_only: false,
                    subpath: None,
                    is_given: false,
                    keys: Value::Null,
                }),
        );
        let mut targets = BTreeSet::new();
        all.retain(|mount| targets.insert(PathBuf::from(&mount.target)));
        all
    }

    /// Gives all mounts of one directory the same key: the shortest of its relative paths.
    pub(super) fn unify_spellings(&mut self) {
        let mut spellings = Vec::from_iter(std::mem::take(&mut self.directories));
        spellings.sort_by_key(|(key, _)| key.components().count());
        let mut keys: BTreeMap<PathBuf, PathBuf> = BTreeMap::new();
        let mut renamed = BTreeMap::new();
        for (spelling, directory) in spellings {
            let key = keys
                .entry(normalized(&directory.path))
                .or_insert(spelling.clone());
            let unified = self
                .directories
                .entry(key.clone())
                .or_insert(directory.clone());
            unified.is_writable |= directory.is_writable;
            unified.must_exist |= directory.must_exist;
            renamed.insert(spelling, key.clone());
        }
        for mount in self
            .services
            .values_mut()
            .flat_map(|service| &mut service.mounts)
        {
            let key = match &mount.source {
                Source::Directory(spelling) => renamed.get(spelling),
                Source::Host(path) => keys.get(&normalized(path)),
                Source::Volume(_) | Source::Anonymous(_) | Source::Memory => None,
            };
            if let Some((key, directory)) =
                key.and_then(|key| Some((key, self.directories.get_mut(key)?)))
            {
                directory.is_writable |= !mount.read_only;
                mount.source = Source::Directory(key.clone());
            }
        }
    }

    /// Reads `x-orch: {files: [PATH...], data: [PATH...], moved: {PATH: FORMER}}`.
    pub(super) fn read_extension(&mut self, written: &Node) -> Result<()> {
        let extension = written.get(EXTENSION);
        if extension.is_some_and(|node| node.as_map().is_none()) {
            bail!("{EXTENSION} must be a map with the lists \"files\" and \"data\"");
        }
        for (key, paths) in extension.and_then(Node::as_map).into_iter().flatten() {
            let kind = match key.as_str() {
                "files" => Kind::Files,
                "data" => Kind::Data,
                "backup" | "recover" => {
                    self.read_protection(key, paths);
                    continue;
                }
                "moved" => {
                    self.read_moves(paths)?;
                    continue;
                }
                _ => {
                    self.refusals.push(format!(
                        "{EXTENSION}.{key} is not a known key: use \"files\", \"data\", \
                         \"moved\", \"backup\" or \"recover\""
                    ));
                    continue;
                }
            };
            for path in paths
                .items()
                .iter()
                .chain([paths])
                .filter_map(Node::as_text)
            {
                let inner = normalized(Path::new(path));
                let is_inside = kind == Kind::Data && self.state_inner_data(&inner);
                match self.directories.get_mut(&inner) {
                    None if is_inside => {}
                    Some(directory) if directory.stated.is_none_or(|other| other == kind) => {
                        directory.stated = Some(kind)
                    }
                    Some(_) => self
                        .refusals
                        .push(format!("{EXTENSION} lists {path} as both files and data")),
                    None => self.warnings.push(format!(
                        "{EXTENSION}.{key} has {path}, which no enabled service mounts"
                    )),
                }
            }
        }
        Ok(())
    }

    /// Makes a path data in the directories around it. Returns whether there are any.
    fn state_inner_data(&mut self, path: &Path) -> bool {
        let mut is_inside = false;
        for (key, outer) in &mut self.directories {
            if let Some(rest) = below(path, key) {
                outer.data.push(outer.path.join(rest));
                is_inside = true;
            }
        }
        is_inside
    }

    fn read_moves(&mut self, moves: &Node) -> Result<()> {
        let invalid =
            || anyhow!("{EXTENSION}.moved must be a map from paths to their former paths");
        let moves = moves.as_map().ok_or_else(invalid)?;
        let formers = moves.values().filter_map(Node::as_text);
        let formers = BTreeSet::from_iter(formers.map(|former| normalized(Path::new(former))));
        for (path, former) in moves {
            let former = normalized(Path::new(former.as_text().ok_or_else(invalid)?));
            match self.directories.get_mut(&normalized(Path::new(path))) {
                Some(directory) => directory.former = Some(former),
                None => {
                    self.unmounted_moves
                        .insert(normalized(Path::new(path)), former);
                    if formers.contains(&normalized(Path::new(path))) {
                        continue;
                    }
                    self.warnings.push(format!(
                        "{EXTENSION}.moved has {path}, which no enabled service mounts"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The paths inside a directory that other mounts hide in every service that mounts it.
    fn hidden_in(&self, key: &Path) -> BTreeSet<PathBuf> {
        let mut views = Vec::new();
        for name in self.services.keys() {
            let mounts = self.mounts_of(name, &|_| Vec::new());
            let is_own =
                |mount: &&Mount| matches!(&mount.source, Source::Directory(own) if own == key);
            for outer in mounts.iter().filter(is_own) {
                let inside = mounts
                    .iter()
                    .filter_map(|inner| Path::new(&inner.target).strip_prefix(&outer.target).ok());
                let inside = inside.filter(|path| !path.as_os_str().is_empty());
                views.push(BTreeSet::from_iter(inside.map(Path::to_owned)));
            }
        }
        views
            .into_iter()
            .reduce(|hidden, view| &hidden & &view)
            .unwrap_or_default()
    }

    /// A writable directory is left out of those that contain it: it may be a database.
    /// So is what no task can see.
    pub(super) fn separate_directories(&mut self) {
        let all = self.directories.clone();
        let hidden = Vec::from_iter(all.keys().map(|key| self.hidden_in(key)));
        for ((key, outer), hidden) in self.directories.iter_mut().zip(hidden) {
            outer
                .excluded
                .extend(hidden.iter().map(|path| outer.path.join(path)));
            let inside = all
                .iter()
                .filter(|(other, inner)| *other != key && inner.path.starts_with(&outer.path));
            let writable = inside.filter(|(_, inner)| inner.is_writable);
            let paths = Vec::from_iter(writable.map(|(_, inner)| inner.path.clone()));
            outer.excluded.extend(paths);
        }
    }
}
