//! Keeps the record of a project in line with its objects, whichever client changes those.

use std::sync::Arc;

use orch_project::Names;
use orch_project::labels::{HOME_SUFFIX, ONE_OFF, PROJECT, SERVICE};
use orch_project::record::{self, Record, VolumeOptions};
use orch_project::translate::{Objects, ServiceFacts};

use super::history;
use crate::base::ids::FileId;
use crate::control::networking::confinement::host_names;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::token::{owner_of_file, stack_of};
use crate::objects::{
    Content, FileKind, FileSpec, Labels, Meta, Service, Stack, StackPlan, StoredFile,
};
use crate::store::{State, Tx};
use crate::tasks::orchestrate::replica_slots;

/// The volumes of further slots are recorded only once their tasks have a node.
pub(super) const PREDICTED_SLOTS: usize = 256;

/// A stack as its objects are now. Without a stored record, it has the version 0.
pub fn current_stack(state: &State, name: &str) -> Stack {
    let mut stack = stored_stack(state, name);
    stack.record.take_up(&objects(state, name, &stack.record));
    stack.record.end_empty_branch();
    stack
}

/// The names of the stacks whose specs, networks or files differ between two states.
pub(crate) fn changed_stacks(before: &State, state: &State) -> Names {
    let mut names = Vec::new();
    for change in state.changed_services(before) {
        if !change.is_alike(Service::asks_the_same) {
            let versions = change.old.into_iter().chain(change.new);
            names.extend(versions.filter_map(|service| stack_of(&service.spec.labels)));
        }
    }
    for change in state.changed_networks(before) {
        let added_or_removed = change.old.xor(change.new);
        names.extend(added_or_removed.and_then(|network| stack_of(&network.spec.labels)));
    }
    for change in state.changed_files(before) {
        for file in change.old.into_iter().chain(change.new) {
            names.extend(owner_of_file(&file.spec.labels));
            names.extend(file.spec.name.strip_suffix(HOME_SUFFIX));
        }
    }
    names.into_iter().map(str::to_owned).collect()
}

/// Records what commands have changed since `before`. That state still has the slots of the
/// services that they have stopped, and the mounts of those that they have removed.
pub(super) fn record_changes(tx: &mut Tx<'_>, before: &State) {
    for name in changed_stacks(before, tx) {
        if !has_record(before, &name) && !has_record(tx, &name) {
            continue;
        }
        let mut stack = stored_stack(tx, &name);
        let earlier = objects(before, &name, &stack.record);
        stack.record.take_up(&earlier);
        let mut removed = Names::from_iter(stack.record.services.keys().cloned());
        removed.retain(|service| tx.stack_service(&name, service).is_none());
        if let Some(labels) = stack.record.remember(&earlier, &removed) {
            write_mounts_config(tx, &earlier, labels);
        }
        stack.record.take_up(&objects(tx, &name, &stack.record));
        stack.record.forget_settings(&removed);
        super::names::vacate(&mut stack.record, before, &name, &removed);
        let specs = |state| {
            State::stack_services(state, &name)
                .filter(|service| !service.spec.labels.contains_key(ONE_OFF))
                .map(|service| (&service.spec, service.is_stopped))
        };
        stack.version += u64::from(!specs(before).eq(specs(tx)));
        store(tx, stack);
    }
}

/// Takes up changes that no command has recorded: a rollback, or all of an older project.
pub(crate) fn refresh(tx: &mut Tx<'_>, name: &str) {
    if has_record(tx, name) {
        store(tx, current_stack(tx, name));
    }
}

/// Whether a stack has a record, or should get one because `compose up` has deployed it.
fn has_record(state: &State, name: &str) -> bool {
    let mut projects = state
        .stack_services(name)
        .filter_map(|service| service.spec.task.container.labels.get(PROJECT));
    state.stack_by_name(name).is_some() || projects.any(|project| project == name)
}

fn stored_stack(state: &State, name: &str) -> Stack {
    match state.stack_by_name(name) {
        Some(stack) => Stack::clone(stack),
        None => Stack {
            name: name.to_owned(),
            ..Stack::default()
        },
    }
}

pub(super) fn store(tx: &mut Tx<'_>, mut stack: Stack) {
    let is_deploying =
        |stored: &Arc<StackPlan>| stored.stack == stack.name && stored.plan.is_deployment();
    if stack.record.services.is_empty() && !tx.unfinished_plans().any(is_deploying) {
        history::forget_specs(tx, &stack.name);
        if let Some(last) = &mut stack.last_restore {
            last.deployment = None;
        }
    }
    if tx.stack(&stack.name).is_none_or(|stored| **stored != stack) {
        tx.put(stack);
    }
}

/// Writes the config that orchctl 0.5.0 reads, unless a user's config has its name.
fn write_mounts_config(tx: &mut Tx<'_>, objects: &Objects, labels: Labels) {
    let known = objects
        .mounts_config()
        .and_then(|(name, _)| tx.file_by_name(FileKind::Config, name));
    let name = format!("{}_orchctl-mounts", objects.stack);
    if let Some(known) = known {
        let mut config = StoredFile::clone(known);
        config.spec.labels = labels;
        tx.put(config);
    } else if tx.file_by_name(FileKind::Config, &name).is_none() {
        let id = FileId::from_random(tx.random());
        let spec = FileSpec {
            name,
            labels,
            data: Content(b"\n".to_vec()),
            is_template: false,
        };
        tx.put(StoredFile {
            id,
            meta: Meta::default(),
            kind: FileKind::Config,
            spec,
            is_replaced: false,
        });
    }
}

fn objects(state: &State, stack: &str, record: &Record) -> Objects {
    let files = |kind| {
        state
            .stack_files(stack)
            .filter(move |file| file.kind == kind)
            .map(|file| &file.spec)
    };
    let home = state.file_by_name(FileKind::Config, &format!("{stack}{HOME_SUFFIX}"));
    let mut services = Vec::from_iter(
        state
            .stack_services(stack)
            .map(|service| facts(state, service, record)),
    );
    services.sort_by(|a, b| a.name.cmp(&b.name));
    Objects {
        stack: stack.to_owned(),
        services,
        networks: state
            .stack_networks(stack)
            .map(|network| network.spec.name.clone())
            .collect(),
        secrets: files(FileKind::Secret)
            .map(|spec| spec.name.clone())
            .collect(),
        configs: files(FileKind::Config)
            .map(|spec| (spec.name.clone(), spec.labels.clone()))
            .collect(),
        home: home
            .map(|config| config.spec.labels.clone())
            .unwrap_or_default(),
    }
}

fn facts(state: &State, service: &Service, record: &Record) -> ServiceFacts {
    let (spec, container) = (&service.spec, &service.spec.task.container);
    let is_stopped = service.is_stopped;
    let mut slots = record
        .services
        .get(&spec.name)
        .map(|member| member.slots.clone())
        .unwrap_or_default();
    if !is_stopped {
        slots = replica_slots(state, service, &slots);
    }
    let with_names = |mount: &Mount| {
        let shown = without_driver(mount);
        if !shown.source.contains("{{") {
            let names = Names::from([shown.source.clone()]);
            return (shown, names);
        }
        let of_slots = slots
            .iter()
            .take(PREDICTED_SLOTS)
            .filter_map(|slot| service.volume_name(mount, *slot));
        let of_tasks = state.tasks_of(Some(&service.id)).filter_map(|task| {
            service.volume_name_on(
                mount,
                task.slot()?.clone(),
                state.node(task.node.as_ref()?)?,
            )
        });
        (shown, of_slots.chain(of_tasks).collect())
    };
    let digests = container.archives().chain(container.pinned_digest());
    let stored = digests.filter(|id| state.artifact(id).is_some());
    ServiceFacts {
        name: spec.name.clone(),
        labels: spec.labels.to_source(),
        image: container.image.clone(),
        artifacts: stored.map(|id| id.to_string()).collect(),
        created_at: service.meta.created_at.as_nanos(),
        is_stopped,
        is_scheduled: service.runs.is_some(),
        host_names: host_names(spec),
        container_key: container.labels.get(SERVICE).cloned(),
        mounts: container.mounts.iter().map(with_names).collect(),
        slots,
    }
}

fn without_driver(mount: &Mount) -> record::Mount {
    let mut shown = record::Mount {
        target: mount.target.clone(),
        read_only: mount.read_only,
        ..record::Mount::default()
    };
    match &mount.source {
        MountSource::Volume {
            name: Some(name),
            labels,
            no_copy,
            subpath,
            ..
        } => {
            (shown.kind, shown.source) = ("volume".to_owned(), name.clone());
            shown.volume_options = VolumeOptions {
                no_copy: *no_copy,
                labels: labels.clone(),
                subpath: subpath.clone().unwrap_or_default(),
            };
        }
        MountSource::Bind { path, .. } => shown.source.clone_from(path),
        MountSource::Volume { name: None, .. } | MountSource::Tmpfs { .. } => {}
    }
    shown
}
