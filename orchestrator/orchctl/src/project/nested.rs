//! Mounts of paths that are inside another directory of the project.
//!
//! They usually have volumes of their own, so that `./nginx.conf` neither ties its service to the
//! users of `.`, nor stops following the local file when a task writes a cache there. A file that
//! tasks generate, such as `./certs/a.pem`, must come from the outer directory instead.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orch_api_types::ServiceSpec;
use orch_api_types::orch::NodeVolume;

use super::directory::{Directory, Kind, Shipment, shown};
use super::mounts::Source;
use super::{DIRECTORY, Project};

/// What this machine has at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Local {
    /// Nothing.
    Missing,
    /// A regular file.
    File,
    /// Anything else.
    Other,
}

/// Whether a path is named like a file. Those ending in `.d` are directories by convention.
fn has_extension(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension != "d")
}

impl Project {
    /// Turns the mounts of generated files into mounts of their directories, with a subpath.
    /// `deployed` has the specs by service, and `volumes` are those of all nodes.
    pub fn nest_files(
        &mut self,
        find: &dyn Fn(&Path) -> Local,
        deployed: &BTreeMap<String, ServiceSpec>,
        volumes: &[NodeVolume],
    ) {
        let mounts = || {
            let specs = deployed.values();
            specs.flat_map(|spec| &spec.task_template.container_spec.mounts)
        };
        for (key, file) in self.directories.clone() {
            let Some((outer, subpath)) = self.writable_parent(&key) else {
                continue;
            };
            let is_nested = mounts().any(|mount| {
                mount.source == self.volume_of(&outer)
                    && Path::new(&mount.volume_options.subpath) == subpath
            });
            let is_shipped = mounts()
                .filter(|mount| mount.volume_options.labels.get(DIRECTORY) == Some(&shown(&key)))
                .filter_map(Shipment::of)
                .any(|shipment| shipment.version.is_file);
            let own_volume = self.volume_of(&key);
            let has_own_data = volumes
                .iter()
                .any(|copy| copy.name == own_volume && !copy.unchanged);
            let local = find(&file.path);
            let is_generated = match local {
                Local::Missing => !file.must_exist,
                Local::File => self.directories[&outer].stated == Some(Kind::Data),
                Local::Other => false,
            };
            if !is_nested && (!is_generated || is_shipped || has_own_data) {
                continue;
            }
            if !is_nested && local == Local::Missing {
                self.warnings.push(format!(
                    "{} does not exist here, so a task must write that file to {} before it is \
                     mounted. If it is a directory, create it",
                    shown(&key),
                    shown(&outer)
                ));
            }
            self.redirect(&key, &outer, &subpath);
        }
    }

    /// The innermost writable directory that has a file, and the file's path in that.
    fn writable_parent(&self, key: &Path) -> Option<(PathBuf, PathBuf)> {
        let file = &self.directories[key];
        if !has_extension(key) || file.stated.is_some() || file.former.is_some() {
            return None;
        }
        let outer = self.around(key).filter(|(_, outer)| outer.is_writable);
        let (outer_key, outer) = outer.max_by_key(|(_, outer)| outer.path.components().count())?;
        let subpath = file.path.strip_prefix(&outer.path).ok()?;
        // The users of such a directory do not share a node.
        (outer.stated != Some(Kind::Files)).then(|| (outer_key.clone(), subpath.to_owned()))
    }

    fn redirect(&mut self, file: &Path, outer: &Path, subpath: &Path) {
        self.directories.remove(file);
        let services = self.services.values_mut();
        for mount in services.flat_map(|service| &mut service.mounts) {
            if matches!(&mount.source, Source::Directory(key) if key == file) {
                mount.source = Source::Directory(outer.to_owned());
                mount.subpath = Some(match &mount.subpath {
                    Some(inner) => subpath.join(inner),
                    None => subpath.to_owned(),
                });
            }
        }
    }

    /// The other directories that contain this one.
    fn around<'a>(&'a self, key: &'a Path) -> impl Iterator<Item = (&'a PathBuf, &'a Directory)> {
        let inner = &self.directories[key].path;
        let all = self.directories.iter();
        all.filter(move |(other, outer)| *other != key && inner.starts_with(&outer.path))
    }

    /// A warning for each pair of directories in which a write would show under Compose.
    pub(super) fn separations(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (key, inner) in &self.directories {
            for (outer_key, outer) in self.around(key) {
                if inner.is_writable || outer.is_writable {
                    warnings.push(format!(
                        "{} is inside {}, but they are separate on a cluster: a write through one \
                         mount does not show in the other",
                        shown(key),
                        shown(outer_key)
                    ));
                }
            }
        }
        warnings
    }
}
