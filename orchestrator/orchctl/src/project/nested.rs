//! Makes a path inside another directory of the project the same data through both mounts.
//!
//! The inner path is a subpath of the outer volume if that is data anyway. Otherwise it keeps a
//! volume of its own, which the outer directory's services mount too: `./pgdata` must not turn `.`
//! into data. Neither may hide what tasks have written, so existing volumes decide first.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use orch_api_types::ServiceSpec;
use orch_api_types::orch::NodeVolume;
use orch_content::pack::SINGLE_FILE;

use super::directory::{Directory, Kind, shown};
use super::mounts::{Mount, Source};
use super::{DIRECTORY, Project, entries, normalized, text};

/// What this machine has at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Local {
    /// Nothing.
    Missing,
    /// A regular file.
    File,
    /// A directory without files.
    Empty,
    /// A directory with files.
    Directory,
    /// Anything else, such as a symbolic link.
    Other,
}

/// What this machine and the cluster have of a project.
pub struct Surroundings<'a> {
    /// Looks at an absolute path.
    pub find: &'a dyn Fn(&Path) -> Local,
    /// The specs by service.
    pub deployed: &'a BTreeMap<String, ServiceSpec>,
    /// The volumes of all nodes, searched for the [`Project::inner_paths`].
    pub volumes: &'a [NodeVolume],
    /// Whether a node may neither search its volumes nor create directories in them.
    pub is_below_level_5: bool,
}

/// A directory that contains another path of the project.
#[derive(Debug, Clone)]
struct Outer {
    key: PathBuf,
    volume: String,
    /// The other path, relative to it.
    subpath: PathBuf,
}

impl Surroundings<'_> {
    fn copies(&self, volume: &str) -> impl Iterator<Item = &NodeVolume> {
        self.volumes.iter().filter(move |copy| copy.name == volume)
    }

    fn mounts(&self) -> impl Iterator<Item = &Vec<orch_api_types::Mount>> {
        let specs = self.deployed.values();
        specs.map(|spec| &spec.task_template.container_spec.mounts)
    }

    /// Whether the outer volume has writes at the inner path; `None` if a node has not said.
    fn has_writes(&self, outer: &Outer) -> Option<bool> {
        let mut written = self.copies(&outer.volume).filter(|copy| !copy.unchanged);
        written.try_fold(false, |found, copy| {
            let mut paths = copy.written_paths.as_ref()?.iter();
            Some(found || paths.any(|path| Path::new(path) == outer.subpath))
        })
    }

    fn has_subpath(&self, outer: &Outer) -> bool {
        self.mounts().flatten().any(|mount| {
            mount.source == outer.volume
                && Path::new(&mount.volume_options.subpath) == outer.subpath
        })
    }

    /// Whether the outer volume is deployed, and always with the `inner` one on top.
    fn has_overlay(&self, outer: &Outer, inner: &str) -> bool {
        let mut covered = BTreeSet::new();
        for mounts in self.mounts() {
            for mount in mounts.iter().filter(|mount| mount.source == outer.volume) {
                if let Ok(rest) = outer.subpath.strip_prefix(&mount.volume_options.subpath) {
                    let target = Path::new(&mount.target).join(rest);
                    let mut on_top = mounts.iter().filter(|other| other.source == inner);
                    covered.insert(on_top.any(|other| Path::new(&other.target) == target));
                }
            }
        }
        covered == BTreeSet::from([true])
    }
}

impl Project {
    /// `VOLUME/PATH` for each path of the project that is inside a directory with that volume.
    pub fn inner_paths(&self) -> Vec<String> {
        let outers = self.directories.keys().flat_map(|key| self.around(key));
        outers
            .map(|outer| format!("{}/{}", outer.volume, outer.subpath.display()))
            .collect()
    }

    /// Adds the inner directories that have data on the cluster, but that no enabled service mounts
    /// any more: the outer directory's services must keep it. Returns whether there are any.
    pub fn recall_directories(&mut self, volumes: &[NodeVolume]) -> bool {
        let count = self.directories.len();
        for copy in volumes.iter().filter(|copy| !copy.unchanged) {
            let recalled = self.recall(copy, volumes);
            self.directories.extend(recalled);
        }
        self.directories.len() > count
    }

    fn recall(&self, copy: &NodeVolume, volumes: &[NodeVolume]) -> Option<(PathBuf, Directory)> {
        let key = normalized(Path::new(copy.labels.get(DIRECTORY)?));
        // A new directory with the same last name may be this one, moved: see `swaps`.
        let is_known = self.directories.iter().any(|(known, directory)| {
            let volume = self.volume_of(known);
            let is_new = directory.is_writable && volumes.iter().all(|other| other.name != volume);
            volume == copy.name || (is_new && known.file_name() == key.file_name())
        });
        if is_known || self.volume_of(&key) != copy.name {
            return None;
        }
        let path = self.directories.iter().find_map(|(outer_key, outer)| {
            let base = outer.former.as_ref().unwrap_or(outer_key);
            let rest = key
                .strip_prefix(base.strip_prefix(".").unwrap_or(base))
                .ok()?;
            (!rest.starts_with("..")).then(|| outer.path.join(rest))
        })?;
        let is_mounted = self.directories.values().any(|known| known.path == path);
        let directory = Directory {
            is_writable: true,
            ..Directory::at(path)
        };
        (!is_mounted).then_some((key, directory))
    }

    /// Joins each inner path with the directories around it, or warns that it cannot.
    pub fn nest(&mut self, found: &Surroundings<'_>) {
        let mut keys = Vec::from_iter(self.directories.keys().cloned());
        keys.sort_by_key(|key| self.directories[key].path.components().count());
        for key in keys {
            let outers = self.around(&key);
            if let Some(outer) = outers
                .first()
                .filter(|outer| self.is_part_of(&key, outer, found))
            {
                self.redirect(&key, outer);
            } else if self.is_shared(&key, &outers, found) {
                outers
                    .iter()
                    .for_each(|outer| self.overlay(&key, outer, found));
            }
        }
    }

    /// The other directories that contain this one, the innermost first.
    fn around(&self, key: &Path) -> Vec<Outer> {
        let inner = &self.directories[key].path;
        let others = self.directories.iter().filter(|(other, _)| *other != key);
        let mut outers = Vec::from_iter(others.filter_map(|(other, outer)| {
            Some(Outer {
                subpath: inner.strip_prefix(&outer.path).ok()?.to_owned(),
                key: other.clone(),
                volume: self.volume_of(other),
            })
        }));
        outers.sort_by_key(|outer| outer.subpath.components().count());
        outers
    }

    /// Whether a path comes from the outer directory's volume.
    fn is_part_of(&self, key: &Path, outer: &Outer, found: &Surroundings<'_>) -> bool {
        let (inner, parent) = (&self.directories[key], &self.directories[&outer.key]);
        if found.has_subpath(outer) {
            return inner.stated != Some(Kind::Files);
        }
        if found.copies(&self.volume_of(key)).count() > 0
            || [inner.stated, parent.stated].contains(&Some(Kind::Files))
            || inner.former.is_some()
            || outer.subpath == Path::new(SINGLE_FILE)
            || found.is_below_level_5
        {
            return false;
        }
        if found.has_writes(outer) == Some(true) {
            return true;
        }
        let is_data = parent.stated == Some(Kind::Data)
            || matches!((found.find)(&parent.path), Local::Missing | Local::Empty);
        match (found.find)(&inner.path) {
            // Unlike a volume, a subpath can turn out to be a file or a directory.
            Local::Missing => {
                let is_generated =
                    inner.stated.is_none() && (!inner.is_writable || self.is_awaited(key, outer));
                parent.is_writable && !inner.must_exist && (is_data || is_generated)
            }
            // An existing volume may lack these files.
            Local::File | Local::Empty | Local::Directory => {
                is_data && found.copies(&outer.volume).count() == 0
            }
            Local::Other => false,
        }
    }

    /// Whether a service with the inner path waits for the work of one with the outer directory.
    fn is_awaited(&self, key: &Path, outer: &Outer) -> bool {
        let writers = self.users_of(&outer.key);
        self.users_of(key).difference(&writers).any(|name| {
            entries(&self.services[*name].keys["depends_on"]).any(|(other, need)| {
                writers.contains(other) && need["condition"] != "service_started"
            })
        })
    }

    fn users_of(&self, key: &Path) -> BTreeSet<&String> {
        let names = self.services.keys();
        names
            .filter(|name| self.directories_of(&[(*name).clone()].into()).contains(key))
            .collect()
    }

    /// Whether tasks write to a path through any mount, and it is not declared as files.
    fn is_shared(&self, key: &Path, outers: &[Outer], found: &Surroundings<'_>) -> bool {
        let inner = &self.directories[key];
        let mut parents = outers.iter().map(|outer| &self.directories[&outer.key]);
        inner.stated != Some(Kind::Files)
            && (inner.is_writable
                || found
                    .copies(&self.volume_of(key))
                    .any(|copy| !copy.unchanged)
                || parents.any(|parent| parent.is_writable && parent.stated != Some(Kind::Files)))
    }

    fn redirect(&mut self, key: &Path, outer: &Outer) {
        let inner = self.directories.remove(key);
        if let Some((inner, parent)) = inner.zip(self.directories.get_mut(&outer.key)) {
            parent.is_writable |= inner.is_writable;
            parent
                .excluded
                .retain(|path| !path.starts_with(&inner.path) && !inner.path.starts_with(path));
        }
        let services = self.services.values_mut();
        for mount in services.flat_map(|service| &mut service.mounts) {
            if matches!(&mount.source, Source::Directory(own) if own == key) {
                mount.source = Source::Directory(outer.key.clone());
                mount.subpath = Some(outer.subpath.clone());
            }
        }
    }

    /// Mounts an inner directory wherever a service sees it through the outer one.
    fn overlay(&mut self, key: &Path, outer: &Outer, found: &Surroundings<'_>) {
        let mut added = Vec::new();
        for (name, service) in &self.services {
            let mounts = overlays(&service.mounts, key, outer);
            added.extend(mounts.into_iter().map(|mount| (name.clone(), mount)));
        }
        if let Some(obstacle) = self.obstacle(key, outer, found) {
            let (inner, outer) = (shown(key), shown(&outer.key));
            self.warnings.extend(added.first().map(|_| {
                format!(
                    "{inner} is inside {outer}, but they are separate on a cluster: a write \
                     through one mount does not show in the other. {obstacle}"
                )
            }));
            return;
        }
        if let Some(parent) = self.directories.get_mut(&outer.key) {
            parent.excluded.push(parent.path.join(&outer.subpath));
            parent.overlaid.push(outer.subpath.clone());
        }
        for (name, mount) in added {
            if let Some((inner, service)) = self
                .directories
                .get_mut(key)
                .zip(self.services.get_mut(&name))
            {
                inner.is_writable |= !mount.read_only;
                service.mounts.push(mount);
            }
        }
    }

    /// Why an inner directory's volume cannot be mounted on top of the outer one.
    fn obstacle(
        &self,
        key: &Path,
        outer: &Outer,
        found: &Surroundings<'_>,
    ) -> Option<&'static str> {
        let users = &self.users_of(key) | &self.users_of(&outer.key);
        let local = (found.find)(&self.directories[key].path);
        // A file that is a mount point cannot be replaced by a rename.
        if matches!(local, Local::File | Local::Other) {
            return Some("To share it, mount a directory instead");
        }
        match found.has_writes(outer) {
            _ if found.has_overlay(outer, &self.volume_of(key)) => None,
            _ if found.is_below_level_5 => Some("Joining them needs feature level 5"),
            _ if users.iter().any(|name| self.is_global(name)) => {
                Some("A global service has a copy on each node")
            }
            None => Some("Run this command again when the node with the outer one responds"),
            Some(true) => Some(
                "Each has its own files. To join them, copy those in the outer mount to the inner \
                 one with \"orchctl compose cp\", delete them in the outer one, and run up again",
            ),
            Some(false) if self.is_data_apart(&users, found) => Some(
                "To join them, bring their services' volumes to one node with \
                 \"orchctl volume move\", and run up again",
            ),
            Some(false) => None,
        }
    }

    /// Whether no node has all the written volumes of these services.
    fn is_data_apart(&self, services: &BTreeSet<&String>, found: &Surroundings<'_>) -> bool {
        let mounts = services
            .iter()
            .flat_map(|name| &self.services[*name].mounts);
        let names = mounts.filter_map(|mount| match &mount.source {
            Source::Directory(key) => Some(self.volume_of(key)),
            Source::Volume(key) => Some(text(&self.sections.get("volumes")?[key]["name"]).into()),
            Source::Anonymous(_) | Source::Host(_) | Source::Memory => None,
        });
        let places = names.map(|name| {
            let written = found.copies(&name).filter(|copy| !copy.unchanged);
            BTreeSet::from_iter(written.map(|copy| copy.node.clone()))
        });
        places
            .filter(|nodes| !nodes.is_empty())
            .reduce(|common, nodes| &common & &nodes)
            .is_some_and(|common| common.is_empty())
    }
}

/// The mounts of an inner directory that a service with these `mounts` lacks.
fn overlays(mounts: &[Mount], inner: &Path, outer: &Outer) -> Vec<Mount> {
    let source = Source::Directory(outer.key.clone());
    let views = mounts.iter().filter(|mount| mount.source == source);
    let added = views.filter_map(|view| {
        let base = view.subpath.clone().unwrap_or_default();
        let target = Path::new(&view.target).join(outer.subpath.strip_prefix(base).ok()?);
        let is_hidden = mounts.iter().any(|other| {
            target.starts_with(&other.target) && !Path::new(&view.target).starts_with(&other.target)
        });
        (!is_hidden).then(|| Mount {
            source: Source::Directory(inner.to_owned()),
            target: target.display().to_string(),
            subpath: None,
            ..view.clone()
        })
    });
    added.collect()
}
