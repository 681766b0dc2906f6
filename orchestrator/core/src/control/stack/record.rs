//! Keeps the record of a project in line with its objects, whichever client changes those.

use std::sync::Arc;

use orch_project::Names;
use orch_project::images::NextImages;
use orch_project::labels::{IMAGE, ONE_OFF, PROJECT, SERVICE};
use orch_project::mounts::{self, VolumeOptions};
use orch_project::record::Record;
use orch_project::released::HOME_SUFFIX;
use orch_project::translate::{Objects, ServiceFacts};

use super::{data, released, retention};
use crate::base::ids::ProjectId;
use crate::control::networking::confinement::host_names;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::token::stack_of;
use crate::objects::{FileKind, PlanInput, Service, Stack, StackPlan};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::orchestrate::replica_slots;
use crate::volumes::volume_lifecycle::replaced;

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
            names.extend(stack_of(&file.spec.labels));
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
        stack.record.take_up(&objects(before, &name, &stack.record));
        let mut removed = Names::from_iter(stack.record.services.keys().cloned());
        removed.retain(|service| {
            // A plan creates a service again if its mode changes.
            let is_planned = |input: &Arc<PlanInput>| input.services.contains_key(service);
            tx.stack_service(&name, service).is_none() && !tx.plan_inputs().any(is_planned)
        });
        stack.record.remove_services(&removed);
        stack.record.take_up(&objects(tx, &name, &stack.record));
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

/// Notes the successors of a project's deployed images.
pub(super) fn note_images(tx: &mut Tx<'_>, name: &str, found: NextImages) {
    if !has_record(tx, name) {
        return;
    }
    let mut stack = current_stack(tx, name);
    stack.record.next_images.merge(found, |reference| {
        let mut services = tx.stack_services(name);
        services.any(|service| {
            service
                .spec
                .labels
                .get(IMAGE)
                .is_some_and(|it| it == reference)
        })
    });
    store(tx, stack);
}

/// Whether a stack has a record, or should get one because `compose up` has deployed it.
fn has_record(state: &State, name: &str) -> bool {
    let mut projects = state
        .stack_services(name)
        .filter_map(|service| service.spec.task.container.labels.get(PROJECT));
    state.stack_by_name(name).is_some()
        || projects.any(|project| project == name)
        || !released::configs(state, name).is_empty()
}

fn stored_stack(state: &State, name: &str) -> Stack {
    let mut stack = match state.stack_by_name(name) {
        Some(stack) => Stack::clone(stack),
        None => Stack {
            name: name.to_owned(),
            ..Stack::default()
        },
    };
    if stack.record.id.is_none() {
        released::take_up(state, &mut stack);
    }
    stack
}

pub(super) fn store(tx: &mut Tx<'_>, mut stack: Stack) {
    if stack.record.id.is_none() {
        stack.record.id = Some(ProjectId::from_random(tx.random()).into());
        if let Some(last) = stack.last_restore.as_mut().filter(|it| it.stamp.is_none()) {
            last.stamp = replaced::stamp(tx, Some(&stack.name));
        }
        for config in released::configs(tx, &stack.name) {
            stack.record.configs.remove(&config.spec.name);
            tx.remove(ObjectKey::File(config.id.clone()));
        }
    }
    data::end_expired_points(tx, &mut stack);
    let is_deploying =
        |stored: &Arc<StackPlan>| stored.stack == stack.name && stored.plan.is_deployment();
    if stack.record.services.is_empty() && !tx.unfinished_plans().any(is_deploying) {
        retention::forget_specs(tx, &stack.name);
        for point in stack
            .earlier_points
            .iter_mut()
            .chain(stack.last_restore.as_deref_mut())
        {
            point.deployment = None;
        }
    }
    if tx.stack(&stack.name).is_none_or(|stored| **stored != stack) {
        tx.put(stack);
    }
}

fn objects(state: &State, stack: &str, record: &Record) -> Objects {
    let files = |kind| {
        state
            .stack_files(stack)
            .filter(move |file| file.kind == kind)
            .map(|file| &file.spec)
    };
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
            .map(|spec| spec.name.clone())
            .collect(),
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

pub(super) fn without_driver(mount: &Mount) -> mounts::Mount {
    let mut shown = mounts::Mount {
        target: mount.target.clone(),
        read_only: mount.read_only,
        ..mounts::Mount::default()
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
        MountSource::Bind { path, .. } => {
            (shown.kind, shown.source) = ("bind".to_owned(), path.clone());
        }
        MountSource::Volume { name: None, .. } | MountSource::Tmpfs { .. } => {}
    }
    shown
}
