//! Finds the written directories that lose their mount while another place for data appears.
//!
//! Under Compose, the user has renamed or copied the local directory. Here that has stale files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orch_api_types::orch::NodeVolume;
use orch_api_types::{Mount as DeployedMount, ServiceSpec};
use orch_common::host_path::{is_local_data, is_on_every_node};
use orch_content::pack::SINGLE_FILE;

use super::directory::{Mode, Shipment};
use super::mounts::{Mount, Source};
use super::swaps::refusal_of_parts;
use super::{DIRECTORY, FormerMounts, Project, text};
use crate::advice;

fn is_written(name: &str, volumes: &[NodeVolume]) -> bool {
    volumes
        .iter()
        .any(|copy| copy.name == name && !copy.unchanged)
}

fn has_data(mount: &DeployedMount, volumes: &[NodeVolume]) -> bool {
    Shipment::of(mount).is_some_and(|files| matches!(files.mode, Mode::Auto | Mode::Data))
        && is_written(&mount.source, volumes)
}

impl Project {
    /// A refusal for each mount of the `selected` services that may be meant to have such data.
    /// `undefined` are the former services that no profile has.
    pub fn abandoned(
        &self,
        selected: &BTreeSet<String>,
        (deployed, removed): (&BTreeMap<String, ServiceSpec>, &FormerMounts),
        (undefined, removes_orphans): (&BTreeSet<String>, bool),
        volumes: &[NodeVolume],
    ) -> BTreeSet<String> {
        let running = deployed
            .iter()
            .map(|(name, spec)| (name, &spec.task_template.container_spec.mounts));
        let ended = removed
            .iter()
            .filter(|(name, _)| !deployed.contains_key(*name));
        let before = running
            .chain(ended)
            .flat_map(|(name, mounts)| mounts.iter().map(move |old| (name, old)));
        let before = Vec::from_iter(before);
        let mut written = before.clone();
        written.retain(|(owner, old)| {
            (self.services.contains_key(*owner) || undefined.contains(*owner))
                && has_data(old, volumes)
        });
        // Not an orphan that stays, nor a service that the project has been running without.
        let changes_now = |owner: &String| match deployed.contains_key(owner) {
            _ if self.services.contains_key(owner) => true,
            true => removes_orphans,
            false => deployed.is_empty(),
        };
        let mut refusals = BTreeSet::new();
        for (name, mount) in self
            .all_mounts()
            .filter(|(name, _)| selected.contains(*name))
        {
            let Some(source) = self
                .source_of(&mount)
                .filter(|_| !self.is_chosen(&mount, volumes))
            else {
                continue;
            };
            let mut own = before.iter().filter(|(owner, _)| *owner == name);
            refusals.extend(own.find_map(|(_, old)| other_host_path(name, &mount, old)));
            let is_new =
                !mount.read_only && !before.iter().any(|(_, old)| self.is_same(&mount, old));
            let others = written.iter().filter(|(_, old)| old.source != source);
            let replaced = others.filter(|(owner, old)| {
                let takes_over = || is_new && !self.still_names(old);
                match (old.target == mount.target, &mount.source) {
                    (true, _) => (*owner == name && !old.read_only) || takes_over(),
                    (false, Source::Volume(_)) => false,
                    (false, _) => changes_now(owner) && takes_over(),
                }
            });
            let likeliest =
                replaced.max_by_key(|(owner, old)| (*owner == name, old.target == mount.target));
            refusals.extend(likeliest.and_then(|(_, old)| refusal(name, &mount, old)));
        }
        refusals
    }

    fn all_mounts(&self) -> impl Iterator<Item = (&String, Mount)> {
        self.services.keys().flat_map(|name| {
            let mounts = self.mounts_of(name, &|_| Vec::new());
            mounts.into_iter().map(move |mount| (name, mount))
        })
    }

    /// The source that a mount gets in the cluster, if the file names it as a place for data.
    fn source_of(&self, mount: &Mount) -> Option<String> {
        match &mount.source {
            Source::Directory(key) => {
                let is_named = mount.subpath.is_some() || !self.directories[key].is_recalled;
                is_named.then(|| self.volume_of(key))
            }
            Source::Volume(key) => Some(text(&self.sections.get("volumes")?[key]["name"]).into()),
            Source::Host(path) => {
                (!is_on_every_node(path, mount.read_only)).then(|| path.display().to_string())
            }
            Source::Anonymous(_) | Source::Memory => None,
        }
    }

    fn is_same(&self, mount: &Mount, old: &DeployedMount) -> bool {
        let subpath = old.volume_options.subpath.as_str();
        let is_part = Shipment::of(old).is_some() && !["", SINGLE_FILE].contains(&subpath);
        self.source_of(mount).as_ref() == Some(&old.source)
            && mount.subpath.as_deref() == is_part.then_some(Path::new(subpath))
    }

    /// Whether the file still has the path of a mount, or its volume stays at the same target.
    fn still_names(&self, old: &DeployedMount) -> bool {
        self.all_mounts().any(|(_, mount)| {
            let Source::Directory(key) = &mount.source else {
                return false;
            };
            let is_unmoved = mount.target == old.target && self.volume_of(key) == old.source;
            is_unmoved || self.is_same(&mount, old)
        })
    }

    /// Whether `x-orch.moved` maps a mount's source to itself, or to data that exists.
    fn is_chosen(&self, mount: &Mount, volumes: &[NodeVolume]) -> bool {
        let is_own = |path: &Path| {
            self.unmounted_moves
                .get(path)
                .is_some_and(|former| former == path)
        };
        match &mount.source {
            Source::Directory(key) => {
                let is_valid = |former| former == key || is_written(&self.volume_of(key), volumes);
                let part = mount.subpath.clone().map(|subpath| (key.clone(), subpath));
                self.directories[key].former.as_ref().is_some_and(is_valid)
                    || part.is_some_and(|part| self.moved_subpaths.contains(&part))
            }
            Source::Host(path) => is_own(&super::normalized(path)),
            Source::Volume(key) => is_own(Path::new(key)),
            Source::Anonymous(_) | Source::Memory => false,
        }
    }
}

/// A path such as `${PWD}/pgdata` changes with the checkout, and the new one has no data.
fn other_host_path(service: &str, mount: &Mount, old: &DeployedMount) -> Option<String> {
    let Source::Host(path) = &mount.source else {
        return None;
    };
    let former = Path::new(&old.source);
    let had_data = old.kind == "bind" && !old.read_only && is_local_data(former);
    let is_replaced = old.target == mount.target && !mount.read_only && former != path;
    let (path, former) = (path.display(), former.display());
    (had_data && is_replaced).then(|| {
        format!(
            "services.{service}.volumes has {path} in place of {former}, which has its data. Keep \
             that path, or copy the data on the node and add \"x-orch: {{moved: {{{path}: \
             {path}}}}}\" to the Compose file"
        )
    })
}

fn refusal(service: &str, mount: &Mount, old: &DeployedMount) -> Option<String> {
    let former = old.volume_options.labels.get(DIRECTORY)?;
    if let Source::Directory(key) = &mount.source {
        let former = (former, old.volume_options.subpath.as_str());
        return Some(refusal_of_parts(
            service,
            (key, mount.subpath.as_deref()),
            former,
        ));
    }
    let source = text(&mount.keys["source"]);
    Some(format!(
        "services.{service}.volumes has {source} in place of {former}, whose data is in the volume \
         {} and not in the local directory. Keep the relative path, or copy the data with \
         \"{}\" and add \"x-orch: {{moved: {{{source}: {source}}}}}\" to the \
         Compose file",
        old.source,
        advice::compose("cp")
    ))
}
