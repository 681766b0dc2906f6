//! Makes a path inside another directory of the project the same data through both mounts.
//!
//! The inner path is a subpath of the outer volume if that is data anyway. Otherwise it keeps a
//! volume of its own, which the outer directory's services mount too: `./pgdata` must not turn `.`
//! into data. That choice is made once, before the outer volume exists, and is one of its labels.
//! Afterwards a new mount could hide what tasks write, so a new inner path is a subpath.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, ensure};
use orch_api_types::orch::NodeVolume;
use orch_api_types::{Labels, ServiceSpec};
use orch_content::pack::SINGLE_FILE;

use super::directory::{Kind, shown};
use super::mounts::{Mount, Source};
use super::volumes::OVERLAID;
use super::{FormerMounts, Project, entries, text};
use crate::advice;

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
    /// What the services mounted before `down`.
    pub removed: &'a FormerMounts,
    /// The volumes of all nodes. Those of a node that does not respond have no labels.
    pub volumes: &'a [NodeVolume],
}

/// A directory that contains another path of the project.
#[derive(Debug, Clone)]
pub(super) struct Outer {
    pub key: PathBuf,
    pub volume: String,
    /// The other path, relative to it.
    pub subpath: PathBuf,
}

impl Outer {
    fn is_source_of(&self, mount: &orch_api_types::Mount) -> bool {
        mount.source == self.volume && Path::new(&mount.volume_options.subpath) == self.subpath
    }
}

impl Surroundings<'_> {
    fn copies(&self, volume: &str) -> impl Iterator<Item = &NodeVolume> {
        self.volumes.iter().filter(move |copy| copy.name == volume)
    }

    pub(super) fn mounts(&self) -> impl Iterator<Item = &orch_api_types::Mount> {
        let specs = self.deployed.values();
        specs.flat_map(|spec| &spec.task_template.container_spec.mounts)
    }

    fn is_mounted(&self, volume: &str) -> bool {
        self.mounts().any(|mount| mount.source == volume)
    }

    fn is_written(&self, volume: &str) -> bool {
        self.copies(volume).any(|copy| !copy.unchanged)
    }

    /// Whether a node has a volume, or may create it at any time.
    pub(super) fn exists(&self, volume: &str) -> bool {
        self.is_mounted(volume) || self.copies(volume).next().is_some()
    }

    /// Whether a volume has writes, or may get some at any time.
    pub(super) fn may_have_data(&self, volume: &str) -> bool {
        self.is_mounted(volume) || self.is_written(volume)
    }

    /// A volume's labels, if a service or a node that responds has them.
    pub(super) fn labels(&self, volume: &str) -> Option<&Labels> {
        let mounts = self.mounts().filter(|mount| mount.source == volume);
        let mut copies = Vec::from_iter(self.copies(volume));
        copies.sort_by_key(|copy| (copy.superseded, copy.unchanged));
        mounts
            .map(|mount| &mount.volume_options.labels)
            .chain(copies.into_iter().map(|copy| &copy.labels))
            .find(|labels| !labels.is_empty())
    }

    /// The paths in a volume that others have covered since its creation.
    pub(super) fn overlaid(&self, volume: &str) -> Vec<PathBuf> {
        let label = self.labels(volume).and_then(|labels| labels.get(OVERLAID));
        label
            .and_then(|list| serde_json::from_str(list).ok())
            .unwrap_or_default()
    }

    fn has_subpath(&self, outer: &Outer) -> bool {
        self.mounts().any(|mount| outer.is_source_of(mount))
    }

    /// Whether the directory with this volume has been shipped as read-only files.
    pub(super) fn has_versions(&self, volume: &str) -> bool {
        let (sources, prefix) = (
            self.mounts().map(|mount| &mount.source),
            format!("{volume}_"),
        );
        let mut names = sources.chain(self.volumes.iter().map(|copy| &copy.name));
        names.any(|name| name.starts_with(&prefix))
    }
}

impl Project {
    /// Joins each inner path with the directories around it, or warns that it cannot. Fails if it
    /// is not certain where a path's data is.
    pub fn nest(&mut self, found: &Surroundings<'_>) -> Result<()> {
        let mut errors = Vec::new();
        self.follow_renames(found);
        self.follow_moved_subpaths(found);
        self.recall(found)?;
        let mut keys = Vec::from_iter(self.directories.keys().cloned());
        keys.sort_by_key(|key| self.directories[key].path.components().count());
        for key in keys {
            let outers = self.around(&key);
            let holder = self.holder(&key, &outers, found);
            if let Ok(Some(outer)) = holder.map_err(|error| errors.push(error.to_string())) {
                self.redirect(&key, outer);
                continue;
            }
            let is_shared = self.is_shared(&key, &outers, found);
            for outer in &outers {
                if is_shared || self.has_overlay(outer, found) {
                    self.overlay(&key, outer, found);
                }
            }
        }
        let used = self.directories_of(&self.services.keys().cloned().collect());
        self.directories
            .retain(|key, directory| !directory.is_recalled || used.contains(key));
        errors.extend(self.reused_paths());
        ensure!(errors.is_empty(), errors.join("\n"));
        Ok(())
    }

    fn has_overlay(&self, outer: &Outer, found: &Surroundings<'_>) -> bool {
        self.covered(&outer.key, found).contains(&outer.subpath)
    }

    /// The other directories that contain this one, the innermost first.
    pub(super) fn around(&self, key: &Path) -> Vec<Outer> {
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

    /// The outer directory whose volume has a path, unless that has its own.
    fn holder<'a>(
        &self,
        key: &Path,
        outers: &'a [Outer],
        found: &Surroundings<'_>,
    ) -> Result<Option<&'a Outer>> {
        let inner = &self.directories[key];
        if inner.stated == Some(Kind::Files) || inner.former.is_some() {
            return Ok(None);
        }
        if let Some(outer) = outers.iter().find(|outer| found.has_subpath(outer)) {
            return Ok(Some(outer));
        }
        let is_reserved = |outer: &Outer| {
            self.has_overlay(outer, found) || outer.subpath == Path::new(SINGLE_FILE)
        };
        if found.exists(&self.volume_of(key)) || outers.iter().any(is_reserved) {
            return Ok(None);
        }
        let existing = outers.iter().find(|outer| {
            let covered = self.covered(&outer.key, found);
            found.exists(&outer.volume)
                && !covered.iter().any(|path| outer.subpath.starts_with(path))
        });
        Ok(match existing {
            Some(outer) => self
                .is_part_of_existing(key, outer, found)?
                .then_some(outer),
            None => outers
                .first()
                .filter(|outer| self.is_part_of_new(key, outer, found)),
        })
    }

    /// Whether a path without a volume comes from an outer volume that exists. Configuration does
    /// not: local changes would stop reaching it.
    fn is_part_of_existing(
        &self,
        key: &Path,
        outer: &Outer,
        found: &Surroundings<'_>,
    ) -> Result<bool> {
        let (inner, parent) = (&self.directories[key], &self.directories[&outer.key]);
        let is_data =
            parent.stated == Some(Kind::Data) && !found.has_versions(&self.volume_of(key));
        let is_part = match (found.find)(&inner.path) {
            Local::Missing => !inner.must_exist,
            Local::Empty => true,
            Local::Directory => inner.is_writable || is_data,
            Local::File | Local::Other
                if inner.is_writable && found.is_written(&outer.volume) && !is_data =>
            {
                return Err(ambiguous(
                    key,
                    outer,
                    "To use that, move the local one away",
                ));
            }
            Local::File => is_data,
            Local::Other => false,
        };
        if parent.stated != Some(Kind::Files) {
            return Ok(is_part);
        }
        ensure!(
            !(is_part && inner.is_writable && found.is_written(&outer.volume)),
            ambiguous(
                key,
                outer,
                "To use that, mount the latter and omit it from x-orch.files"
            )
        );
        Ok(false)
    }

    /// Whether a path comes from the outer directory's volume, if neither has one yet.
    fn is_part_of_new(&self, key: &Path, outer: &Outer, found: &Surroundings<'_>) -> bool {
        let (inner, parent) = (&self.directories[key], &self.directories[&outer.key]);
        if parent.stated == Some(Kind::Files) {
            return false;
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
            Local::File | Local::Empty | Local::Directory => is_data,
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

    /// The services that mount a directory.
    pub fn users_of(&self, key: &Path) -> BTreeSet<&String> {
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
                || found.is_written(&self.volume_of(key))
                || parents.any(|parent| parent.is_writable && parent.stated != Some(Kind::Files)))
    }

    pub(super) fn redirect(&mut self, key: &Path, outer: &Outer) {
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
            if !found.exists(&outer.volume) && !parent.overlaid.contains(&outer.subpath) {
                parent.overlaid.push(outer.subpath.clone());
            }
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
    fn obstacle(&self, key: &Path, outer: &Outer, found: &Surroundings<'_>) -> Option<String> {
        let users = &self.users_of(key) | &self.users_of(&outer.key);
        let local = (found.find)(&self.directories[key].path);
        // A file that is a mount point cannot be replaced by a rename.
        if matches!(local, Local::File | Local::Other) {
            return Some("To share it, mount a directory instead".to_owned());
        }
        let (volume, exists) = (self.volume_of(key), found.exists(&outer.volume));
        let is_declared = self.directories[key].former.is_some()
            || self.directories[&outer.key].stated == Some(Kind::Files);
        let reason = if self.has_overlay(outer, found) {
            return None;
        } else if users.iter().any(|name| self.is_global(name)) {
            "A global service has a copy on each node"
        } else if exists && self.directories[key].is_writable && !is_declared {
            &format!(
                "To join them, copy the inner one's files into the outer mount with \"{}\", \
                 and run down, \"orchctl volume rm {volume}\" and up",
                advice::compose("cp")
            )
        } else if exists {
            "A new mount would hide what the outer one's volume has there"
        } else if self.is_data_apart(&users, found) {
            "Their services have data on different nodes"
        } else {
            return None;
        };
        Some(reason.to_owned())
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
            let written = found
                .copies(&name)
                .filter(|copy| !copy.unchanged && !copy.superseded);
            BTreeSet::from_iter(written.map(|copy| copy.node.clone()))
        });
        places
            .filter(|nodes| !nodes.is_empty())
            .reduce(|common, nodes| &common & &nodes)
            .is_some_and(|common| common.is_empty())
    }
}

/// The refusal to give a path a volume of its own while the outer one may have its data.
fn ambiguous(key: &Path, outer: &Outer, advice: &str) -> anyhow::Error {
    let (inner, outer) = (shown(key), shown(&outer.key));
    anyhow!(
        "{inner} may have data in the volume of {outer}. {advice}; to start from the local files \
         instead, add \"x-orch: {{moved: {{{inner}: {inner}}}}}\" to the Compose file"
    )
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
