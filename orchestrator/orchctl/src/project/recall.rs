//! Finds the directories that no enabled service names, but whose volumes have a part of what the
//! services mount. Profiles and deleted services must not change where data lives.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use orch_api_types::Labels;
use orch_common::labels::files::FILES_MODE;

use super::directory::{Directory, Kind, shown};
use super::volumes::may_be_inside;
use super::{DIRECTORY, Project, Surroundings, normalized};

impl Project {
    /// Adds those directories, and the paths that are covered in each existing volume.
    pub(super) fn recall(&mut self, found: &Surroundings<'_>) -> Result<()> {
        for key in Vec::from_iter(self.directories.keys().cloned()) {
            if !found.exists(&self.volume_of(&key)) {
                self.recall_around(&key, found);
            }
        }
        let mut left = Vec::from_iter(self.directories.keys().cloned());
        while let Some(key) = left.pop() {
            self.ensure_known(&key, found)?;
            for (inner, path) in self.volumes_inside(&key, found) {
                if self.add_recalled(&inner, Directory::at(path), found) {
                    left.push(inner);
                }
            }
            let overlaid = found.overlaid(&self.volume_of(&key));
            self.directories
                .entry(key)
                .and_modify(|directory| directory.overlaid = overlaid);
        }
        Ok(())
    }

    fn recall_around(&mut self, key: &Path, found: &Surroundings<'_>) {
        let (mut key, path) = (key.to_owned(), self.directories[key].path.clone());
        for path in path.ancestors().skip(1) {
            key = normalized(&key.join(".."));
            let former = self.unmounted_moves.get(&key).cloned();
            if found.may_have_data(&self.volume_of(former.as_ref().unwrap_or(&key))) {
                let directory = Directory {
                    former,
                    ..Directory::at(path.to_owned())
                };
                self.add_recalled(&key, directory, found);
            }
        }
    }

    /// The keys and paths of the volumes that belong on top of a directory's.
    fn volumes_inside(&self, key: &Path, found: &Surroundings<'_>) -> Vec<(PathBuf, PathBuf)> {
        let (outer, volume) = (&self.directories[key], self.volume_of(key));
        let base = outer.former.as_deref().unwrap_or(key);
        let mut subpaths = self.covered(key, found);
        if !found.exists(&volume) {
            let mounted = found.mounts().map(|mount| &mount.volume_options.labels);
            let all = mounted.chain(found.volumes.iter().map(|copy| &copy.labels));
            subpaths.extend(all.filter_map(|labels| {
                let inner = normalized(Path::new(labels.get(DIRECTORY)?));
                let rest = inner
                    .strip_prefix(base.strip_prefix(".").unwrap_or(base))
                    .ok()?;
                let has_data = found.may_have_data(&self.volume_of(&inner));
                (has_data && !rest.starts_with("..")).then(|| rest.to_owned())
            }));
        }
        let located = |rest: &PathBuf| {
            let own = normalized(&key.join(rest));
            let inner = self.unmounted_moves.get(&own).cloned();
            (
                inner.unwrap_or_else(|| normalized(&base.join(rest))),
                outer.path.join(rest),
            )
        };
        subpaths.iter().map(located).collect()
    }

    /// Returns whether the project has had neither the directory nor its volume.
    pub(super) fn add_recalled(
        &mut self,
        key: &Path,
        mut new: Directory,
        found: &Surroundings<'_>,
    ) -> bool {
        let volume = self.volume_of(new.former.as_deref().unwrap_or(key));
        let mut known = self.directories.iter();
        if known.any(|(other, known)| known.path == new.path || self.volume_of(other) == volume) {
            return false;
        }
        new.stated = found.labels(&volume).and_then(stated_kind);
        (new.is_writable, new.is_recalled) = (true, true);
        let others = self.directories.values();
        let inside = others.filter(|other| other.is_writable && other.path.starts_with(&new.path));
        new.excluded = inside.map(|other| other.path.clone()).collect();
        self.directories.insert(key.to_owned(), new);
        true
    }

    /// Fails if only a node that does not respond knows which volumes make up a directory.
    fn ensure_known(&self, key: &Path, found: &Surroundings<'_>) -> Result<()> {
        let (volume, path) = (self.volume_of(key), &self.directories[key].path);
        if found.labels(&volume).is_some() {
            return Ok(());
        }
        let mut paths = self.directories.values().map(|other| &other.path);
        let has_inner = paths.any(|other| other != path && other.starts_with(path))
            || found
                .volumes
                .iter()
                .any(|copy| may_be_inside(&copy.name, &volume));
        let is_needed = |name: &str| match name == volume {
            true => has_inner,
            false => may_be_inside(name, &volume) && found.may_have_data(name),
        };
        let mut silent = found
            .volumes
            .iter()
            .filter(|copy| found.labels(&copy.name).is_none());
        if let Some(copy) = silent.find(|copy| is_needed(&copy.name)) {
            bail!(
                "cannot tell where the data inside {path} is: node {node} has the volume {name}, \
                 but does not respond. Run this command again when it does. If it is lost for \
                 good, run \"orchctl volume recover {node}\", then \"orchctl node rm {node}\"",
                path = shown(key),
                node = copy.node,
                name = copy.name,
            );
        }
        Ok(())
    }
}

/// What `x-orch` has said about the directory of a volume. An imported one has no mode.
fn stated_kind(labels: &Labels) -> Option<Kind> {
    match labels.get(FILES_MODE).map_or("data", String::as_str) {
        "data" => Some(Kind::Data),
        "files" => Some(Kind::Files),
        _ => None,
    }
}
