//! Finds a project's data, and says why a backup leaves some of it out.

use std::collections::BTreeMap;

use orch_project::labels::{NO_BACKUP, ONE_OFF};
use orch_project::record::OwnedVolume;

use crate::objects::mount::{Mount, MountSource};
use crate::objects::options::files::FilesMode;
use crate::objects::options::volumes::Policy;
use crate::objects::token::stack_of;
use crate::objects::volume::CopyStatus;
use crate::objects::{Service, Stack};
use crate::store::State;
use crate::volumes::volume_lifecycle::{default_repository, obstacle};

const EXTERNAL: &str = "it is external, so \"orchctl volume\" backs it up and restores it";

/// What a backup does with a volume or a host path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Coverage {
    /// It goes to the repository of this secret.
    Saved(String),
    /// It has no data yet.
    Unused,
    /// It is a directory that becomes data with its first write. In a new deployment, a backup may
    /// have that data already.
    Unwritten,
    /// It should be saved, but has no repository.
    Unprotected,
    /// It cannot or must not be saved, for this reason.
    LeftOut(String),
}

/// By the name of each volume or the path on its host. Directories that always have the project's
/// files are not data.
pub(super) fn survey(state: &State, stack: &Stack) -> BTreeMap<String, Coverage> {
    let services = state.stack_services(&stack.name).map(AsRef::as_ref);
    let services = Vec::from_iter(services.filter(|of| !of.spec.labels.contains_key(ONE_OFF)));
    let mut found = BTreeMap::new();
    for mount in services
        .iter()
        .flat_map(|of| &of.spec.task.container.mounts)
    {
        let (name, reason) = match &mount.source {
            _ if !mount.holds_state() => continue,
            MountSource::Bind { path, .. } => (path, "it is a host path, and not a volume"),
            MountSource::Volume {
                name: Some(name),
                labels,
                ..
            } if stack_of(labels) != Some(&stack.name) => (name, EXTERNAL),
            MountSource::Volume { .. } | MountSource::Tmpfs { .. } => continue,
        };
        found.insert(name.clone(), Coverage::LeftOut(reason.to_owned()));
    }
    for (name, kind) in &stack.record.volumes {
        let uses = Uses::of(stack, &services, name);
        let coverage = if *kind == OwnedVolume::External {
            Coverage::LeftOut(EXTERNAL.to_owned())
        } else if matches!(kind, OwnedVolume::Directory(_)) && !uses.is_data(state, name) {
            let mut modes = uses.mounts.iter().filter_map(|mount| mount.files());
            if !modes.any(|files| files.mode == FilesMode::Auto) {
                continue;
            }
            Coverage::Unwritten
        } else if uses.services.is_empty() && !services.is_empty() {
            Coverage::LeftOut("no service of the project mounts it".to_owned())
        } else {
            uses.coverage(state, name)
        };
        found.insert(name.clone(), coverage);
    }
    found
}

/// The project's services that mount one volume.
#[derive(Default)]
struct Uses<'a> {
    services: Vec<&'a Service>,
    mounts: Vec<&'a Mount>,
}

impl<'a> Uses<'a> {
    fn of(stack: &Stack, services: &[&'a Service], name: &'a str) -> Self {
        let mut uses = Self::default();
        for &service in services {
            let member = stack.record.services.get(&service.spec.name);
            if let Some(member) = member.filter(|member| member.volumes.contains(name)) {
                uses.services.push(service);
                let slots = member.slots.iter().copied().chain([1]);
                uses.mounts
                    .extend(slots.flat_map(|slot| service.mounts_of(name, slot)));
            }
        }
        uses
    }

    /// Whether a directory has more than the project's files.
    fn is_data(&self, state: &State, name: &str) -> bool {
        let mut nodes = state.nodes();
        let is_written = nodes.any(|of| of.has_volume(name) && !of.has_unchanged_volume(name));
        let mut modes = self.mounts.iter().filter_map(|mount| mount.files());
        state.volume_by_name(name).is_some()
            || (is_written && self.mounts.is_empty())
            || modes
                .any(|of| of.mode == FilesMode::Data || (of.mode == FilesMode::Auto && is_written))
    }

    fn coverage(&self, state: &State, name: &str) -> Coverage {
        let has_driver =
            |mount: &&Mount| mount.local_volume().is_none() || mount.has_driver_options();
        let exemptions = self.services.iter().map(|service| exemption(service));
        let exemption = Option::<Vec<_>>::from_iter(exemptions).and_then(|mut all| all.pop());
        let mut options = self.services.iter().map(|of| &of.spec.options().volumes);
        let record = state.volume_by_name(name);
        if self.mounts.iter().any(has_driver) {
            Coverage::LeftOut("its driver keeps the data outside of the engine".to_owned())
        } else if let Some(reason) = exemption {
            Coverage::LeftOut(reason)
        } else if !is_used(state, name) {
            Coverage::Unused
        } else if let Some(repository) = record.and_then(|of| default_repository(state, of)) {
            Coverage::Saved(repository)
        } else if record.is_none() && options.any(|options| options.has_backups()) {
            Coverage::LeftOut("each node has a copy of its own".to_owned())
        } else {
            Coverage::Unprotected
        }
    }
}

/// Why a service's volumes are not expected to have backups.
fn exemption(service: &Service) -> Option<String> {
    let (spec, name) = (&service.spec, &service.spec.name);
    let options = &spec.options().volumes;
    if options.has_backups() {
        None
    } else if spec.labels.contains_key(NO_BACKUP) {
        Some(format!("{name} opts out of backups"))
    } else if options.policy == Some(Policy::Prefer) {
        Some(format!("{name} has orch.volumes=prefer"))
    } else {
        obstacle(spec).map(|what| format!("backups cannot be used with {what}"))
    }
}

/// A node reports a new volume only some time after its task has started.
fn is_used(state: &State, name: &str) -> bool {
    let current = state
        .volume_by_name(name)
        .and_then(|of| of.current.as_ref());
    current.is_some_and(|copy| copy.status != CopyStatus::New)
        || state.tasks_mounting(name).any(|task| task.has_started())
        || (current.is_none() && state.nodes().any(|node| node.has_volume(name)))
}
