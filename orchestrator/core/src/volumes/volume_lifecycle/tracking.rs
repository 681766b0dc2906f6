//! Keeps a record for each volume of a service with the policy `wait` or `move`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::record::{change, names};
use super::{history, rebuild};
use crate::base::ids::{CopyId, NodeId};
use crate::base::scope::{Scope, Unit};
use crate::base::time::Timestamp;
use crate::networking::network::policy::ONE_OFF;
use crate::objects::disk::DiskState;
use crate::objects::lineage::Origin;
use crate::objects::mount::Mount;
use crate::objects::options::files::FilesMode;
use crate::objects::options::volumes::Policy;
use crate::objects::service::ServiceMode;
use crate::objects::volume::{CopyStatus, CurrentCopy, OperationKind, VolumeUser};
use crate::objects::{Node, Service, ServiceSpec, Task, Volume, VolumeCopy};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::volumes::volume_binding::{self, Group, Sighting};

const OUTCOME_LIFETIME: Duration = Duration::from_secs(60);
/// For more volumes than this, reading all reports once is faster than asking each node for each.
const FEW_VOLUMES: usize = 32;

/// Brings the records in line with the services and their tasks.
pub(crate) fn track(tx: &mut Tx<'_>, scope: &Scope) {
    let has_mounts = |service: &&Arc<Service>| !service.spec.task.container.mounts.is_empty();
    for service in Vec::from_iter(scope.services(tx).filter(has_mounts).cloned()) {
        add_user(tx, &service);
    }
    let names = names(tx, scope);
    if names.is_empty() {
        return;
    }
    let state = State::clone(tx);
    let mut all_seen = (names.len() > FEW_VOLUMES).then(|| volume_binding::all_sightings(&state));
    for name in names {
        let seen = &match &mut all_seen {
            Some(all) => all.remove(name.as_str()).unwrap_or_default(),
            None => volume_binding::sightings(&state, &name),
        };
        change(tx, &name, remove_former_users);
        change(tx, &name, release_unused_node);
        rebuild::follow_disks(tx, &name, seen);
        let is_open = |volume: &&Arc<Volume>| {
            volume.current.is_none() && !volume.is_forgotten && !volume.is_unverified
        };
        if let Some(volume) = tx.volume(&name).filter(is_open) {
            let places = candidates(tx, volume);
            adopt(tx, &name, places, seen);
        }
        change(tx, &name, update_policy);
        change(tx, &name, note_stopped_users);
        if tx
            .volume(&name)
            .is_some_and(|volume| is_obsolete(tx, volume) && !is_awaited(tx, volume))
        {
            tx.remove(ObjectKey::Volume(name));
        }
    }
}

/// Gives the directories that a node's tasks have just written to their records, in the transaction
/// of its report. The node sends that before it reports the end of a task, so no command has to
/// wait for it.
pub(crate) fn track_first_writes(tx: &mut Tx<'_>, node: &Node) {
    let is_fresh = |name: String| {
        tx.volume(&name).is_none() && node.has_volume(&name) && !node.has_unchanged_volume(&name)
    };
    let writers = tx.tasks_on(&node.id);
    let writers = writers.filter(|task| directories(task).any(is_fresh));
    let scope = Scope::Only(writers.map(|task| Unit::of(task)).collect());
    track(tx, &scope);
}

/// The volumes of a task that are data from their first write on.
fn directories(task: &Task) -> impl Iterator<Item = String> {
    task.volume_mounts()
        .filter_map(|(name, mount)| (mount.files()?.mode == FilesMode::Auto).then_some(name))
}

/// Why a service cannot have the policy `wait` or `move`.
pub(crate) fn obstacle(spec: &ServiceSpec) -> Option<&'static str> {
    let is_global = matches!(spec.mode, ServiceMode::Global | ServiceMode::GlobalJob);
    is_global.then_some("a global service, whose tasks never change their node")
}

/// A service's policy, and whether its own labels ask for that.
fn policy(state: &State, service: &Service) -> (Policy, bool) {
    let options = &service.spec.options().volumes;
    let default = state.cluster().map(|of| of.spec.options().volumes);
    let default = default.filter(|of| *of != Policy::Prefer && obstacle(&service.spec).is_none());
    match options.policy {
        Some(policy) => (policy, true),
        None if options.has_backups() => (default.unwrap_or(Policy::Wait), true),
        // Nobody is watching when a packet wakes it, so it must not start without its data.
        None if service.spec.sleep_group().is_some() && obstacle(&service.spec).is_none() => {
            (default.unwrap_or(Policy::Wait), false)
        }
        None => (default.unwrap_or_default(), false),
    }
}

/// Registers a service with the volumes of its tasks, and creates the records that it asks for.
pub(super) fn add_user(tx: &mut Tx<'_>, service: &Service) {
    let policy = policy(tx, service);
    if is_spent(tx, service) || (policy.0 == Policy::Prefer && tx.volumes().next().is_none()) {
        return;
    }
    // A directory may turn into data as its task falls asleep, or by a `cp` into a stopped one.
    let is_asleep = tx.is_asleep(service);
    let sleeps = |task: &Task| is_asleep && task.has_slept && task.desired != DesiredState::Remove;
    // Or as its last task stops.
    let may_write = |task: &Task| task.occupies_node() && directories(task).next().is_some();
    let tasks = tx
        .tasks_of(Some(&service.id))
        .filter(|task| task.is_wanted() || task.is_kept || sleeps(task) || may_write(task));
    for task in Vec::from_iter(tasks.cloned()) {
        let Some((_, slot)) = volume_binding::replica(&task) else {
            continue;
        };
        for (name, mount) in task.volume_mounts() {
            // An ended task may have mounts that the service has dropped.
            if !task.is_wanted() && !service.spec.task.container.mounts.contains(mount) {
                continue;
            }
            let user = VolumeUser {
                service: service.id.clone(),
                slot: service.is_per_slot(mount).then_some(slot),
            };
            let mut volume = match tx.volume(&name) {
                Some(known) if known.users.contains(&user) => continue,
                Some(known) => Volume::clone(known),
                None if wants_record(tx, (service, policy), (&name, mount)) => new_record(tx, name),
                None => continue,
            };
            volume.users.insert(user);
            tx.put(volume);
        }
    }
}

/// A volume that is younger than a restored cluster's state is on a node that has yet to report.
fn new_record(state: &State, name: String) -> Volume {
    let mut volume = Volume::named(name);
    volume.is_unverified = volume_binding::awaited_nodes(state).next().is_some();
    volume.backups.since = history::beginning(state, &volume.name);
    volume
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
    let is_one_copy =
        at_once <= 1 || service.is_per_slot(mount) || state.group_of(service).next().is_some();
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

/// Whether it is a job of `compose run` that has ended. It must not tie its volumes together any
/// more: one without a backup would prevent the automatic recovery of all.
fn is_spent(state: &State, service: &Service) -> bool {
    let tasks = || state.tasks_of(Some(&service.id));
    service.spec.labels.contains_key(ONE_OFF)
        && tasks().next().is_some()
        && tasks().all(|task| task.status.state.is_terminal())
}

fn remove_former_users(state: &State, volume: &mut Volume) {
    let name = &volume.name;
    volume.users.retain(|user| {
        let service = state.service(&user.service);
        let Some(service) = service.filter(|service| !is_spent(state, service)) else {
            return false;
        };
        let mounts = |task: &Arc<Task>| task.is_wanted() && task.local_volumes().contains(name);
        let mut in_spec = service.mounts_of(name, user.slot.unwrap_or(1));
        in_spec.next().is_some() || state.tasks_of(Some(&service.id)).any(mounts)
    });
}

/// Only nodes with 0.6.0 read this, to hold the volumes of stopped projects.
fn note_stopped_users(state: &State, volume: &mut Volume) {
    let mut services = volume
        .users
        .iter()
        .filter_map(|user| state.service(&user.service));
    volume.has_stopped_user = services.any(|service| service.is_stopped);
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

/// The nodes on which tasks use a volume.
fn in_use<'a>(state: &'a State, name: &str) -> BTreeSet<&'a NodeId> {
    let users = state.tasks_mounting(name).filter(|task| {
        // It has no files yet, and its predecessor may have just made its own into data.
        let awaits_files = task.desired == DesiredState::Ready
            && task
                .volume_mounts()
                .any(|(own, mount)| own == name && mount.files().is_some());
        // A global task uses whatever its node has, which says nothing about the replicas' data.
        let is_replica = volume_binding::replica(task).is_some();
        task.is_wanted() && task.occupies_node() && is_replica && !awaits_files
    });
    users.filter_map(|task| task.node.as_ref()).collect()
}

/// The nodes whose volume could be the current copy.
struct Candidates {
    places: Vec<VolumeCopy>,
    usage: Usage,
}

/// How tasks of this cluster use the candidates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Usage {
    Running,
    LastStartedAt(Timestamp),
    Never,
}

/// Whether a node's volume has no data that a task has written.
pub(super) fn is_vacant(node: &Node, name: &str) -> bool {
    node.disk_volume(name).is_some_and(|volume| {
        !volume.has_unmarked_data && volume.copies.iter().all(|copy| copy.is_staged())
    })
}

/// The copies in use, or else those that were used last, or else all.
fn candidates(state: &State, volume: &Volume) -> Candidates {
    let name = &volume.name;
    let used = in_use(state, name).into_iter();
    let used = used.filter_map(|id| Some(VolumeCopy::on(state.node(id)?)));
    let claims = state.claims_on(name);
    let nodes = state.nodes().filter(|node| node.has_volume(name));
    let nodes = nodes.filter(|node| !node.has_unchanged_volume(name) && !is_vacant(node, name));
    let mut places: Vec<VolumeCopy> = used.collect();
    let mut usage = Usage::Running;
    if places.is_empty() {
        let claims = Vec::from_iter(claims);
        let last_start = claims.iter().map(|claim| claim.meta.updated_at).max();
        usage = last_start.map_or(Usage::Never, Usage::LastStartedAt);
        places.extend(claims.iter().map(|claim| claim.current.clone()));
    }
    if usage == Usage::Never {
        places.extend(nodes.map(|node| VolumeCopy::on(node)));
    }
    places.sort_by(|a, b| (&a.hostname, &a.node).cmp(&(&b.hostname, &b.node)));
    places.dedup();
    Candidates { places, usage }
}

/// The copy that a volume without a current one gets.
enum Choice<'a> {
    /// One that a cluster has tracked before.
    Marked(Sighting<'a>),
    /// Whatever this node's volume contains.
    Unmarked(VolumeCopy),
}

/// `None` if there is no copy, or if a user has to choose.
fn choose<'a>(
    state: &State,
    name: &str,
    candidates: &Candidates,
    seen: &[Sighting<'a>],
) -> Option<Choice<'a>> {
    let on_disk = |place: &VolumeCopy| state.node(&place.node)?.disk_volume(name);
    let is_unmarked = |place| on_disk(place).is_none_or(|volume| volume.has_unmarked_data);
    let are_used = candidates.usage != Usage::Never;
    match candidates.places.as_slice() {
        [only] if are_used => {
            let has_data = state
                .node(&only.node)
                .is_some_and(|node| node.has_volume(name));
            choose_after_use(only, has_data && is_unmarked(only), candidates.usage, seen)
        }
        [only] if is_unmarked(only) && seen.iter().all(|other| other.copy.is_staged()) => {
            Some(Choice::Unmarked(only.clone()))
        }
        places if are_used || places.iter().any(is_unmarked) => None,
        _ => volume_binding::newest(seen).map(Choice::Marked),
    }
}

/// Takes the volume that tasks use at `place`, unless its data has moved on since they ran there.
fn choose_after_use<'a>(
    place: &VolumeCopy,
    has_unmarked_data: bool,
    usage: Usage,
    seen: &[Sighting<'a>],
) -> Option<Choice<'a>> {
    let mut here = seen.iter().filter(|own| own.node.id == place.node);
    let Some(own) = here.find(|own| own.copy.is_in_place) else {
        let is_only_copy = seen.iter().all(|other| other.copy.is_staged());
        return match has_unmarked_data || is_only_copy || usage == Usage::Running {
            true => Some(Choice::Unmarked(place.clone())),
            false => volume_binding::newest(seen).map(Choice::Marked),
        };
    };
    let (id, generation) = (&own.copy.id, own.copy.generation());
    let is_superseded = (seen.iter()).any(|other| other.copy.supersedes(id, generation));
    if own.copy.state == DiskState::Active && !is_superseded {
        return Some(Choice::Marked(*own));
    }
    // With the policy `prefer`, a task may have written to the copy after it was superseded.
    let is_unused_since = matches!(usage, Usage::LastStartedAt(at) if Some(at) <= own.copy.as_of);
    let newest = volume_binding::newest(seen).filter(|_| is_unused_since);
    newest.map(Choice::Marked)
}

fn adopt(tx: &mut Tx<'_>, name: &str, candidates: Candidates, seen: &[Sighting<'_>]) {
    if tx
        .volume_by_name(name)
        .is_none_or(|volume| volume.operation.is_some())
    {
        return;
    }
    let now = tx.now();
    let seen = Vec::from_iter(seen.iter().copied().filter(|own| !own.is_test_data(tx)));
    let awaits_clone = tx
        .volume_by_name(name)
        .is_some_and(|volume| volume.clone_order.is_some());
    match choose(tx, name, &candidates, &seen) {
        // An interrupted clone leaves an empty volume, and a committed one has a marker.
        Some(Choice::Unmarked(_)) if awaits_clone => {}
        Some(Choice::Marked(newest)) => {
            change(tx, name, |_, volume| {
                rebuild::make_current(volume, newest, now)
            });
        }
        Some(Choice::Unmarked(place)) => {
            let id = CopyId::from_random(tx.random());
            let copy = CurrentCopy::new(id.clone(), place, CopyStatus::Adopted);
            let copy = copy.beginning(id, Origin::Existing, now);
            change(tx, name, |_, volume| volume.replace_copy(Some(copy), now));
        }
        None => change(tx, name, |_, volume| {
            let places = candidates.places.into_iter();
            volume.candidates = places.map(|place| place.hostname).collect();
        }),
    }
}

/// Creates the record for a user's change of an untracked volume, with the copies that nodes have.
pub(crate) fn ensure_record(tx: &mut Tx<'_>, name: &str) {
    if tx.volume_by_name(name).is_none() {
        let (state, mut volume) = (State::clone(tx), Volume::named(name.to_owned()));
        let seen = volume_binding::sightings(&state, name);
        let places = candidates(tx, &volume);
        rebuild::list_copies(&mut volume, &seen, tx.now());
        tx.put(volume);
        adopt(tx, name, places, &seen);
    }
}

/// Gives a volume the strictest policy of its users. A service that is removed or drops its mount
/// leaves its policy behind, so that the data is still protected when it returns.
fn update_policy(state: &State, volume: &mut Volume) {
    // The swarm's default does not apply to a name that means different volumes on different nodes.
    let is_ambiguous = !volume.candidates.is_empty() && volume.old_copies.is_empty();
    let mut policies = BTreeMap::new();
    for user in &volume.users {
        let Some(service) = state.service(&user.service) else {
            continue;
        };
        let mut mounts = service.mounts_of(&volume.name, user.slot.unwrap_or(1));
        let own = match policy(state, service) {
            (_, false) if is_ambiguous => Policy::Prefer,
            (Policy::Move, _) if mounts.any(Mount::has_driver_options) => Policy::Wait,
            (policy, _) => policy,
        };
        policies.insert(&service.spec.name, own);
    }
    let strictest = policies.values().copied().max();
    volume
        .required_by
        .retain(|name| !policies.contains_key(name));
    match strictest {
        None => {}
        Some(Policy::Prefer) if !volume.required_by.is_empty() => {}
        Some(strictest) => {
            policies.retain(|_, policy| *policy != Policy::Prefer);
            volume.required_by = policies.into_keys().cloned().collect();
            volume.policy = strictest;
        }
    }
}

/// Until when clients can read the outcome of an operation on a volume with the policy `prefer`.
pub(super) fn outcome_expiry(volume: &Volume) -> Option<Timestamp> {
    let restore = volume
        .outcome
        .as_ref()
        .filter(|own| own.kind == OperationKind::Restore);
    Some(restore.filter(|_| volume.policy == Policy::Prefer)?.at + OUTCOME_LIFETIME)
}

/// Whether a client or a node still needs a record that no service wants.
fn is_awaited(tx: &Tx<'_>, volume: &Volume) -> bool {
    let is_up = |id| tx.node(id).is_some_and(|node| node.may_serve());
    let mut old_copies = volume.old_copies.iter();
    outcome_expiry(volume).is_some_and(|expiry| expiry > tx.now())
        || old_copies.any(|old| old.is_removed_by_user && is_up(&old.place.node))
}

/// Whether a volume is outside of the nodes, or no user wants its record any more. A restored
/// volume keeps it until a claim can lead its tasks there.
fn is_obsolete(state: &State, volume: &Volume) -> bool {
    let mut services = (volume.users.iter()).filter_map(|user| state.service(&user.service));
    let is_unwanted = || {
        let is_claimed = |copy: &CurrentCopy| {
            let mut claims = state.claims_on(&volume.name);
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
    volume.operation.is_none()
        && volume.clone_order.is_none()
        && (is_empty || is_shared || { is_unwanted }())
}
