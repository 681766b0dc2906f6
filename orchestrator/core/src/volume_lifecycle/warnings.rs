//! Says who uses which volume, and which data a drain or the removal of a node would leave behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::moves;
use crate::objects::mount::Mount;
use crate::objects::node::Availability;
use crate::objects::options::volumes::Policy;
use crate::objects::service::{ServiceMode, UpdateState};
use crate::objects::{Node, Service, SlotId, Volume};
use crate::schedule::may_run_on;
use crate::store::{Entropy, State, Tx};
use crate::task_state::DesiredState;
use crate::time::Timestamp;
use crate::volume_binding::{self, Group};

/// What is about to happen to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// Its tasks leave.
    Drain,
    /// It leaves the cluster.
    Removal,
}

/// The names of the services that mount each local volume, or will when they get a task.
pub fn users_by_volume(state: &State) -> BTreeMap<String, BTreeSet<&str>> {
    let mut users = BTreeMap::<String, BTreeSet<&str>>::new();
    for service in state.services() {
        for name in volumes_used_by(state, service) {
            users.entry(name).or_default().insert(&service.spec.name);
        }
    }
    users
}

/// The local volumes that a service mounts, or will when it gets a task or is rolled back.
fn volumes_used_by(state: &State, service: &Service) -> BTreeSet<String> {
    let status = service.update_status.as_ref().map(|status| status.state);
    let is_updating = matches!(status, Some(UpdateState::Updating | UpdateState::Paused));
    let mut names = volumes_of_next_tasks(state, service);
    if let Some(previous) = service.previous_spec.as_deref().filter(|_| is_updating) {
        let rolled_back = Service {
            spec: previous.clone(),
            ..service.clone()
        };
        names.extend(volumes_of_next_tasks(state, &rolled_back));
    }
    for task in state.tasks_of(Some(&service.id)) {
        // An unfinished update may not have reached the slot of an ended task.
        if task.is_wanted() || (is_updating && task.desired != DesiredState::Remove) {
            let node = task.node.as_ref().and_then(|id| state.node(id));
            names.extend(task.local_volumes());
            names.extend(node.into_iter().flat_map(|node| task.volumes_on(node)));
        }
    }
    // A stopped service will start with all of its replicas again.
    if service.spec.replicas() == Some(0) {
        let recorded = state.volumes_of(&service.id);
        names.extend(recorded.map(|volume| volume.name.clone()));
    }
    names
}

/// The local volumes that new tasks would get from a service's spec, on any node.
fn volumes_of_next_tasks(state: &State, service: &Service) -> BTreeSet<String> {
    let mounts = service.spec.task.container.mounts.iter();
    let (stable, varying): (Vec<&Mount>, Vec<&Mount>) = mounts
        .filter(|mount| mount.local_volume().is_some())
        .partition(|mount| service.volume_name(mount, 1).is_some());
    let mut names = BTreeSet::new();
    for mount in stable {
        let slots = idle_slots(state, service).into_iter();
        names.extend(slots.filter_map(|slot| service.volume_name(mount, slot)));
    }
    for mount in varying {
        for node in possible_nodes(state, service) {
            let slots = slots_on(state, service, node).into_iter();
            names.extend(slots.filter_map(|slot| service.volume_name_on(mount, slot, node)));
        }
    }
    names
}

/// The nodes that a service's constraints allow, or all nodes if they allow none: that is how
/// `compose stop` stops a global service.
fn possible_nodes<'a>(state: &'a State, service: &Service) -> Vec<&'a Arc<Node>> {
    let (allowed, others): (Vec<_>, Vec<_>) = state
        .nodes()
        .partition(|node| may_run_on(&service.spec.task.placement, node));
    if allowed.is_empty() { others } else { allowed }
}

/// The slots that may have data on a node. The first one counts even without a task, because the
/// history is limited, and empty for a stopped service.
fn slots_on(state: &State, service: &Service, node: &Node) -> BTreeSet<SlotId> {
    let first = match service.spec.mode {
        ServiceMode::Global | ServiceMode::GlobalJob => SlotId::Node(node.id.clone()),
        ServiceMode::Replicated { .. } | ServiceMode::ReplicatedJob { .. } => SlotId::Number(1),
    };
    let tasks = state
        .tasks_on(&node.id)
        .filter(|task| task.service() == Some(&service.id) && task.desired != DesiredState::Remove);
    let others = tasks.filter_map(|task| task.slot().cloned());
    others.chain([first]).collect()
}

/// The slots that may have no wanted task to show their volumes: the first one, and those of
/// replicas that sleep, are stopped or have ended.
fn idle_slots(state: &State, service: &Service) -> BTreeSet<u64> {
    let Some(replicas) = service.spec.replicas() else {
        return BTreeSet::from([1]);
    };
    if replicas == 0 {
        let claims = state.claims_of(&service.spec.name, 1..=u64::MAX);
        return claims.map(|claim| claim.key.slot).chain([1]).collect();
    }
    let sleeping = if state.is_asleep(service) {
        replicas
    } else {
        1
    };
    let ended = state
        .tasks_of(Some(&service.id))
        .filter(|task| task.desired == DesiredState::Shutdown)
        .filter_map(|task| task.slot()?.number());
    (1..=sleeping).chain(ended).collect()
}

/// One warning for each volume whose current data would stay on the node.
pub fn left_behind(
    state: &State,
    now: Timestamp,
    node: &Node,
    departure: Departure,
) -> Vec<String> {
    let (host, entropy) = (node.name(), &mut Entropy::from_seed(0));
    let mut tx = Tx::new(state, now, entropy);
    let mut drained = node.clone();
    drained.spec.availability = Availability::Drain;
    tx.put(drained);
    let owned = state
        .volumes_on(&node.id)
        .filter(|of| of.owner() == Some(&node.id));
    let tracked = owned.filter_map(|volume| {
        let why = match departure {
            Departure::Drain => why_it_stays(&tx, volume, node)?,
            Departure::Removal => "its tasks cannot start without it".to_owned(),
        };
        Some(format!("volume {} stays on {host}: {why}", volume.name))
    });
    let claims = state.claims().filter(|claim| {
        claim.current.node == node.id
            && state.service_by_name(&claim.key.service).is_some()
            && state
                .volume(&claim.key.volume)
                .and_then(|of| of.owner())
                .is_none()
            && !volume_binding::has_no_data(state, claim)
    });
    let preferred = claims.map(|claim| {
        let key = &claim.key;
        format!(
            "volume {} stays on {host}: {}.{} would start elsewhere without its data. With the \
             label orch.volumes=move, it takes its data along",
            key.volume, key.service, key.slot
        )
    });
    tracked.chain(preferred).collect()
}

fn why_it_stays(tx: &Tx<'_>, volume: &Volume, node: &Node) -> Option<String> {
    let (name, group) = (&volume.name, Group::of(tx, [&volume.name]));
    let command = format!("Run \"orchctl volume move {name}\" to take it along");
    if volume.users.is_empty() {
        Some(format!("no service uses it. {command}"))
    } else if group.volumes().any(|of| of.policy != Policy::Move) {
        Some(format!("its tasks stop and wait for it. {command}"))
    } else if !node.may_serve() {
        Some("it can move only when the node is back".to_owned())
    } else {
        let error = moves::choose(tx, &group, |id| *id != node.id).err()?;
        Some(format!("its tasks stop and wait: {error}"))
    }
}
