//! Finds the changes that would start a service on another copy of a written data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orch_api_types::orch::NodeVolume;
use orch_api_types::{Mount, ServiceSpec};
use orch_content::pack::SINGLE_FILE;

use super::directory::shown;
use super::mounts::Source;
use super::{DIRECTORY, FormerMounts, Project, normalized};

impl Project {
    /// A refusal for each directory of the `selected` services that takes the place of another
    /// one with data. `deployed` has the specs by service, and `volumes` are those of all nodes.
    pub fn swaps(
        &self,
        selected: &BTreeSet<String>,
        (deployed, removed): (&BTreeMap<String, ServiceSpec>, &FormerMounts),
        volumes: &[NodeVolume],
    ) -> BTreeSet<String> {
        let mut refusals = BTreeSet::new();
        for name in selected {
            let running = deployed
                .get(name)
                .map(|spec| &spec.task_template.container_spec.mounts);
            let before = running.or(removed.get(name)).map_or(&[][..], Vec::as_slice);
            for mount in self.mounts_of(name, &|_| Vec::new()) {
                let Source::Directory(key) = &mount.source else {
                    continue;
                };
                let subpath = mount.subpath.as_deref();
                let is_moved = self.directories[key].former.is_some();
                if subpath.map_or(is_moved, |path| {
                    self.moved_subpaths
                        .contains(&(key.clone(), path.to_owned()))
                }) {
                    continue;
                }
                refusals.extend(
                    match self.replaced_in(before, (key, &mount.target), volumes) {
                        Some((_, former)) if is_moved && subpath == Some(Path::new(former)) => None,
                        Some(former) => Some(refusal_of_parts(name, (key, subpath), former)),
                        None if running.is_some() || is_moved => None,
                        None => self
                            .left_behind(key, volumes)
                            .map(|former| refusal(name, &shown(key), former)),
                    },
                );
            }
        }
        refusals
    }

    /// The written directory and subpath that a service has had at the target of this one.
    fn replaced_in<'a>(
        &self,
        before: &'a [Mount],
        (key, target): (&Path, &str),
        volumes: &[NodeVolume],
    ) -> Option<(&'a String, &'a str)> {
        let mut mounts = before.iter();
        let old =
            mounts.find(|mount| mount.target == target && mount.source != self.volume_of(key))?;
        let is_written = |name: &str| {
            volumes
                .iter()
                .any(|copy| copy.name == name && !copy.unchanged)
        };
        if Path::new(&old.source) == self.directories[key].path {
            // The same directory by its absolute path, which has had a history of its own.
            return (!old.read_only && is_written(&self.volume_of(key)))
                .then_some((&old.source, ""));
        }
        let is_written = is_written(&old.source);
        old.volume_options
            .labels
            .get(DIRECTORY)
            .filter(|_| is_written && !old.read_only)
            .map(|former| (former, old.volume_options.subpath.as_str()))
    }

    /// After `down`: a written directory with the same last name that the project no longer mounts,
    /// if this one has no data yet.
    fn left_behind<'a>(&self, key: &Path, volumes: &'a [NodeVolume]) -> Option<&'a String> {
        let mut written = volumes.iter().filter(|copy| !copy.unchanged);
        if !self.directories[key].is_writable
            || self.directories[key].is_recalled
            || written.clone().any(|copy| copy.name == self.volume_of(key))
        {
            return None;
        }
        let is_mounted = |copy: &NodeVolume| {
            self.directories
                .iter()
                .any(|(key, known)| !known.is_recalled && self.volume_of(key) == copy.name)
        };
        written.find_map(|copy| {
            let former = copy.labels.get(DIRECTORY)?;
            let is_alike = Path::new(former).file_name() == self.directories[key].path.file_name();
            (is_alike && !is_mounted(copy)).then_some(former)
        })
    }
}

/// The refusal if either mount may have a subpath.
pub(super) fn refusal_of_parts(
    service: &str,
    (key, subpath): (&Path, Option<&Path>),
    (former, former_subpath): (&String, &str),
) -> String {
    if subpath == Some(Path::new(former_subpath)) {
        return refusal(service, &shown(key), former);
    }
    let path = shown(&normalized(&key.join(subpath.unwrap_or(Path::new("")))));
    if ["", SINGLE_FILE].contains(&former_subpath) {
        return refusal(service, &path, former);
    }
    refusal(service, &path, &format!("{former}/{former_subpath}"))
}

fn refusal(service: &str, path: &str, former: &str) -> String {
    if former.starts_with('/') {
        return format!(
            "services.{service}.volumes has {former}, which is {path}, and both have data of their own. \
             Add \"x-orch: {{moved: {{{path}: {path}}}}}\" to the Compose file, and merge them with --sync {path}"
        );
    }
    format!(
        "services.{service}.volumes has {path} in place of {former}, whose data is on the cluster and \
         not in the local directory. To keep that data, add \"x-orch: {{moved: {{{path}: {former}}}}}\" to the \
         Compose file; to start from the local files instead, add \"x-orch: {{moved: {{{path}: {path}}}}}\""
    )
}
