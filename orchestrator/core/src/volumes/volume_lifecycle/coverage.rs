//! Finds a project's data, and says why a backup leaves some of it out.

use std::collections::BTreeMap;

use orch_project::Names;
use orch_project::labels::{NO_BACKUP, ONE_OFF};
use orch_project::record::OwnedVolume;

use super::repositories::default_repository;
use super::tracking::obstacle;
use crate::base::planted::{self, Fault};
use crate::objects::mount::{Mount, MountSource};
use crate::objects::options::files::FilesMode;
use crate::objects::options::volumes::{MOUNTS, POLICY, Policy};
use crate::objects::token::stack_of;
use crate::objects::volume::CopyStatus;
use crate::objects::{Service, Stack};
use crate::store::State;

/// What a backup does with a volume or a host path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// It goes to the repository of this secret.
    Saved(String),
    /// It has no data yet.
    Unused,
    /// It is a directory that becomes data with its first write. In a new deployment, a backup may
    /// have that data already.
    Unwritten,
    /// It cannot be saved, although the project has not opted out. With the reason and the remedy.
    Missing(String),
    /// It is not meant to be saved, for this reason.
    LeftOut(String),
}

/// By the name of each volume or the path on its host. Directories that always have the project's
/// files are not data.
pub(crate) fn survey(state: &State, stack: &Stack) -> BTreeMap<String, Coverage> {
    let services = state.stack_services(&stack.name).map(AsRef::as_ref);
    let services = Vec::from_iter(services.filter(|of| !of.spec.labels.contains_key(ONE_OFF)));
    let mut found = BTreeMap::new();
    for (name, uses) in Uses::outside(stack, &services) {
        found.insert(name.clone(), uses.coverage(state, &name));
    }
    for (name, kind) in &stack.record.volumes {
        let uses = Uses::of(stack, &services, name);
        let is_former = stack.record.successor(name, &stack.name) != name;
        let coverage = if *kind == OwnedVolume::External || is_former {
            continue;
        } else if planted::is(Fault::LeaveOutAnonymous) && matches!(kind, OwnedVolume::Anonymous(_))
        {
            Coverage::Unused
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

/// The volumes that a backup of the project saves.
pub(crate) fn saved(survey: &BTreeMap<String, Coverage>) -> Names {
    let saved = survey
        .iter()
        .filter(|(_, it)| matches!(it, Coverage::Saved(_)));
    saved.map(|(name, _)| name.clone()).collect()
}

/// Why it cannot save the rest, by name.
pub(crate) fn missing(survey: &BTreeMap<String, Coverage>) -> BTreeMap<&String, &String> {
    let mut missing = BTreeMap::new();
    for (name, coverage) in survey {
        if let Coverage::Missing(reason) = coverage {
            missing.insert(name, reason);
        }
    }
    missing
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

    /// The host paths and the external volumes that a project writes to.
    fn outside(stack: &Stack, services: &[&'a Service]) -> BTreeMap<String, Self> {
        let mut found = BTreeMap::<_, Self>::new();
        for &service in services {
            let member = stack.record.services.get(&service.spec.name);
            let slots = member.iter().flat_map(|member| &member.slots);
            let slots = Vec::from_iter(slots.copied());
            let mounts = service.spec.task.container.mounts.iter();
            for mount in mounts.filter(|mount| mount.holds_state()) {
                let names = match &mount.source {
                    MountSource::Bind { .. } => {
                        Names::from_iter(mount.written_host_path().map(str::to_owned))
                    }
                    MountSource::Volume { labels, .. } if stack_of(labels) != Some(&stack.name) => {
                        let slots = slots.iter().chain(slots.is_empty().then_some(&1));
                        let names = slots.filter_map(|slot| service.volume_name(mount, *slot));
                        names.collect()
                    }
                    MountSource::Volume { .. } | MountSource::Tmpfs { .. } => continue,
                };
                for name in names {
                    let uses = found.entry(name).or_default();
                    uses.services.push(service);
                    uses.mounts.push(mount);
                }
            }
        }
        found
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
        let is_outside =
            |mount: &&Mount| mount.local_volume().is_none() || mount.has_driver_options();
        let is_outside = self.mounts.iter().any(is_outside);
        let exemptions = self.services.iter().map(|it| exemption(it, is_outside));
        let exemption = Option::<Vec<_>>::from_iter(exemptions).and_then(|mut all| all.pop());
        let mut options = self.services.iter().map(|of| &of.spec.options().volumes);
        let record = state.volume_by_name(name);
        let missing = |reason: &str, remedy: &str| {
            Coverage::Missing(format!(
                "{reason}. {remedy}, or give its service \"x-orch: {{backup: false}}\""
            ))
        };
        if let Some(reason) = exemption {
            Coverage::LeftOut(reason)
        } else if is_outside {
            let remedy = format!(
                "Move the data into a plain volume. If you can lose it, either let its service \
                 start without it by the label {MOUNTS}=prefer"
            );
            missing("its data is in a host path or with a driver", &remedy)
        } else if let Some(what) = self.services.iter().find_map(|it| obstacle(&it.spec)) {
            missing(&format!("it belongs to {what}"), "Use replicas")
        } else if !is_used(state, name) {
            Coverage::Unused
        } else if let Some(repository) = record.and_then(|of| default_repository(state, of)) {
            Coverage::Saved(repository)
        } else if record.is_none() && options.any(|options| options.has_backups()) {
            missing("each node has a copy of its own", "Run one task at a time")
        } else if self.services.is_empty() && record.is_none_or(|of| of.backups.first.is_none()) {
            Coverage::LeftOut("its removed service had no backups".to_owned())
        } else {
            let remedy = "Deploy it with \"--backup @daily --backup-to SECRET\"";
            missing("no repository is set", remedy)
        }
    }
}

/// How a service has opted out of backups, for data that `is_outside` of the engine or in it.
fn exemption(service: &Service, is_outside: bool) -> Option<String> {
    let (spec, name) = (&service.spec, &service.spec.name);
    let options = &spec.options().volumes;
    if is_outside && options.mounts == Some(Policy::Prefer) {
        Some(format!("{name} has {MOUNTS}=prefer"))
    } else if options.has_backups() {
        None
    } else if spec.labels.contains_key(NO_BACKUP) {
        Some(format!("{name} opts out of backups"))
    } else {
        (options.policy == Some(Policy::Prefer)).then(|| format!("{name} has {POLICY}=prefer"))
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
