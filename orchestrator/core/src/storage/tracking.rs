//! Keeps a record for each volume of a service with the policy `wait` or `move`.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{change, names};
use crate::ids::{CopyId, NodeId};
use crate::objects::mount::Mount;
use crate::objects::options::files::FilesMode;
use crate::objects::options::placement;
use crate::objects::options::volumes::{Policy, VolumeOptions};
use crate::objects::service::{ServiceMode, UpdateOrder};
use crate::objects::volume::{CopyStatus, CurrentCopy, VolumeUser};
use crate::objects::{Level, Service, ServiceSpec, Task, Volume, VolumeCopy};
use crate::scope::Scope;
use crate::store::{ObjectKey, State, Tx};
use crate::task_state::TaskState;
use crate::volumes::{self, Group};

/// The nodes on which tasks use each volume.
type InUse = BTreeMap<String, BTreeSet<NodeId>>;

/// Brings the records in line with the services and their tasks.
pub(crate) fn track(tx: &mut Tx<'_>, scope: &Scope) {
    if tx.level() < Level::FOURTH {
        return;
    }
    let has_mounts = |service: &&Arc<Service>| !service.spec.task.container.mounts.is_empty();
    for service in Vec::from_iter(scope.services(tx).filter(has_mounts).cloned()) {
        add_user(tx, &service);
    }
    let names = names(tx, scope);
    if names.is_empty() {
        return;
    }
    let state = State::clone(tx);
    let in_use = LazyCell::new(|| in_use(&state));
    for name in names {
        change(tx, &name, remove_former_users);
        change(tx, &name, release_unused_node);
        let is_open = |of: &&Arc<Volume>| of.current.is_none() && !of.is_forgotten;
        if let Some(volume) = tx.volume(&name).filter(is_open) {
            let places = candidates(tx, volume, &in_use);
            adopt(tx, &name, places);
        }
        change(tx, &name, |state, volume| {
            volume.policy = strictest(state, volume)
        });
        if tx.volume(&name).is_some_and(|of| is_obsolete(tx, of)) {
            tx.remove(ObjectKey::Volume(name));
        }
    }
}

/// Why a service cannot have the policy `wait` or `move`.
pub(crate) fn obstacle(spec: &ServiceSpec) -> Option<&'static str> {
    let mut configs = spec.update.iter().chain(&spec.rollback);
    if matches!(spec.mode, ServiceMode::Global | ServiceMode::GlobalJob) {
        Some("a global service, whose tasks never change their node")
    } else if configs.any(|config| config.order == UpdateOrder::StartFirst) {
        Some("the order start-first, with which two tasks write to a volume")
    } else {
        None
    }
}

/// A service's policy, and whether its own labels ask for that.
fn policy(state: &State, service: &Service) -> (Policy, bool) {
    let options = VolumeOptions::from_store(&service.spec.labels);
    let default = state.cluster().map(|of| of.spec.options().volumes);
    let default = default.filter(|of| *of != Policy::Prefer && obstacle(&service.spec).is_none());
    match options.policy {
        Some(policy) => (policy, true),
        None if options.has_backups() => (default.unwrap_or(Policy::Wait), true),
        None => (default.unwrap_or_default(), false),
    }
}

/// Registers a service with the volumes of its tasks, and creates the records that it asks for.
fn add_user(tx: &mut Tx<'_>, service: &Service) {
    let policy = policy(tx, service);
    if policy.0 == Policy::Prefer && tx.volumes().next().is_none() {
        return;
    }
    let tasks = tx
        .tasks_of(Some(&service.id))
        .filter(|task| task.is_wanted());
    for task in Vec::from_iter(tasks.cloned()) {
        let Some((_, slot)) = volumes::replica(&task) else {
            continue;
        };
        for (name, mount) in task.volume_mounts() {
            let user = VolumeUser {
                service: service.id.clone(),
                slot: service.is_per_slot(mount).then_some(slot),
            };
            let mut volume = match tx.volume(&name) {
                Some(known) if known.users.contains(&user) => continue,
                Some(known) => Volume::clone(known),
                None if wants_record(tx, (service, policy), (&name, mount)) => Volume::named(name),
                None => continue,
            };
            volume.users.insert(user);
            tx.put(volume);
        }
    }
}

/// Replicas that spread over nodes with one volume name have a volume each. Only a label of their
/// own puts them on one node, and not for files that any node can get.
fn wants_record(
    state: &State,
    (service, (policy, is_explicit)): (&Service, (Policy, bool)),
    (name, mount): (&str, &Mount),
) -> bool {
    let at_once = match service.spec.mode {
        ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::Global | ServiceMode::GlobalJob => return false,
    };
    let is_one_copy = at_once <= 1
        || service.is_per_slot(mount)
        || placement::group(&service.spec.labels).is_some();
    let mut nodes = state.nodes();
    let has_data = || match mount.files().map(|files| files.mode) {
        None => is_explicit || is_one_copy,
        Some(FilesMode::ReadOnly | FilesMode::Files) => false,
        Some(FilesMode::Data) => is_one_copy,
        Some(FilesMode::Auto) => {
            is_one_copy && nodes.any(|of| of.has_volume(name) && !of.has_unchanged_volume(name))
        }
    };
    policy != Policy::Prefer && { has_data }() && !is_shared(state, name)
}

fn is_shared(state: &State, name: &str) -> bool {
    state.nodes().any(|node| node.shares_volume(name))
}

fn remove_former_users(state: &State, volume: &mut Volume) {
    let name = &volume.name;
    volume.users.retain(|user| {
        let Some(service) = state.service(&user.service) else {
            return false;
        };
        let mounts = |task: &Arc<Task>| task.is_wanted() && task.local_volumes().contains(name);
        let mut in_spec = service.mounts_of(name, user.slot.unwrap_or(1));
        in_spec.next().is_some() || state.tasks_of(Some(&service.id)).any(mounts)
    });
}

/// Lets another node have a new volume if no container was ever created for it, as after a failed
/// pull.
fn release_unused_node(state: &State, volume: &mut Volume) {
    let is_new = (volume.current.iter()).any(|copy| copy.status == CopyStatus::New);
    if !is_new || volume.operation.is_some() {
        return;
    }
    let mut tasks = Group::of(state, [&volume.name]).tasks(state);
    tasks.retain(|task| task.node.as_ref() == volume.owner());
    let never_existed = |task: &&Arc<Task>| {
        matches!(task.status.state, TaskState::Rejected | TaskState::Shutdown)
            && task.status.container.is_none()
            && !task.has_started()
    };
    if !tasks.is_empty() && tasks.iter().all(never_existed) {
        volume.current = None;
    }
}

fn in_use(state: &State) -> InUse {
    let mut in_use = InUse::new();
    let placed = state.tasks().filter(|t| t.is_wanted() && t.occupies_node());
    for task in placed {
        for name in task.local_volumes() {
            in_use.entry(name).or_default().extend(task.node.clone());
        }
    }
    in_use
}

/// The copies that could be the current one: those in use, or else those that were used last, or
/// else all.
fn candidates(state: &State, volume: &Volume, in_use: &InUse) -> Vec<VolumeCopy> {
    let name = &volume.name;
    let used = in_use.get(name).into_iter().flatten();
    let used = used.filter_map(|id| Some(VolumeCopy::on(state.node(id)?)));
    let claims = state.claims().filter(|claim| claim.key.volume == *name);
    let nodes = state.nodes().filter(|node| node.has_volume(name));
    let nodes = nodes.filter(|node| !node.has_unchanged_volume(name));
    let mut places: Vec<VolumeCopy> = used.collect();
    if places.is_empty() {
        places.extend(claims.map(|claim| claim.current.clone()));
    }
    if places.is_empty() {
        places.extend(nodes.map(|node| VolumeCopy::on(node)));
    }
    places.sort_by(|a, b| (&a.hostname, &a.node).cmp(&(&b.hostname, &b.node)));
    places.dedup();
    places
}

fn adopt(tx: &mut Tx<'_>, name: &str, places: Vec<VolumeCopy>) {
    let only = (places.len() == 1).then(|| CopyId::from_random(tx.random()));
    change(tx, name, |_, volume| {
        if volume.operation.is_some() {
            return;
        }
        volume.candidates.clear();
        match only.zip(places.first()) {
            Some((id, place)) => {
                volume.current = Some(CurrentCopy::new(id, place.clone(), CopyStatus::Adopted));
            }
            None => volume.candidates = places.into_iter().map(|of| of.hostname).collect(),
        }
    });
}

/// Creates the record for a restore, with the copy that it replaces.
pub(super) fn ensure_record(tx: &mut Tx<'_>, name: &str) {
    if tx.volume_by_name(name).is_none() {
        let volume = Volume::named(name.to_owned());
        let places = candidates(tx, &volume, &in_use(tx));
        tx.put(volume);
        adopt(tx, name, places);
    }
}

/// The swarm's default does not apply to a name that means different volumes on different nodes.
fn strictest(state: &State, volume: &Volume) -> Policy {
    let policies = volume.users.iter().filter_map(|user| {
        let service = state.service(&user.service)?;
        let mut mounts = service.mounts_of(&volume.name, user.slot.unwrap_or(1));
        Some(match policy(state, service) {
            (_, false) if !volume.candidates.is_empty() => Policy::Prefer,
            (Policy::Move, _) if mounts.any(Mount::has_driver_options) => Policy::Wait,
            (policy, _) => policy,
        })
    });
    policies.max().unwrap_or(volume.policy)
}

/// Whether a volume is outside of the nodes, or no user wants its record any more. A restored
/// volume keeps it until a claim can lead its tasks there.
fn is_obsolete(state: &State, volume: &Volume) -> bool {
    let mut services = (volume.users.iter()).filter_map(|user| state.service(&user.service));
    let is_unwanted = || {
        let is_claimed = |copy: &CurrentCopy| {
            let mut claims = state.claims().filter(|of| of.key.volume == volume.name);
            matches!(copy.status, CopyStatus::Present | CopyStatus::Adopted)
                && claims.any(|claim| claim.current.node == copy.place.node)
        };
        volume.policy == Policy::Prefer
            && !volume.users.is_empty()
            && services.all(|service| policy(state, service).0 == Policy::Prefer)
            && volume
                .current
                .as_ref()
                .map_or(volume.outcome.is_none(), is_claimed)
    };
    let is_empty = volume.users.is_empty()
        && volume.nodes().next().is_none()
        && (volume.outcome.is_none() && !volume.is_forgotten);
    let owner = volume.owner().and_then(|id| state.node(id));
    let is_shared = owner.is_some_and(|node| node.shares_volume(&volume.name));
    volume.operation.is_none() && (is_empty || is_shared || { is_unwanted }())
}
