//! Says who uses which volume, and which data a drain or the removal of a node would leave behind.

use std::collections::{BTreeMap, BTreeSet};

use super::moves;
use crate::objects::node::Availability;
use crate::objects::options::volumes::Policy;
use crate::objects::service::UpdateState;
use crate::objects::{Node, Service, Volume};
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
    let previous = service.previous_spec.as_deref().filter(|_| is_updating);
    let specs = [&service.spec].into_iter().chain(previous);
    let mounts = Vec::from_iter(specs.flat_map(|spec| spec.task.container.mounts.clone()));

    let mut names = BTreeSet::new();
    for slot in idle_slots(state, service) {
        let mounts = mounts.iter();
        names.extend(mounts.filter_map(|mount| service.volume_name(mount, slot)));
    }
    for task in state.tasks_of(Some(&service.id)) {
        // An unfinished update may not have reached the slot of an ended task.
        let keeps_own = task.is_wanted() || (is_updating && task.desired != DesiredState::Remove);
        if keeps_own {
            names.extend(task.local_volumes());
        }
        let Some(node) = task.node.as_ref().and_then(|id| state.node(id)) else {
            continue;
        };
        if keeps_own {
            names.extend(task.volumes_on(node, &task.spec.container.mounts));
        }
        let may_return = may_run_on(&service.spec.task.placement, node);
        if may_return && task.desired != DesiredState::Remove {
            names.extend(task.volumes_on(node, &mounts));
        }
    }
    // A stopped service will start with all of its replicas again.
    if service.spec.replicas() == Some(0) {
        let recorded = state.volumes_of(&service.id);
        names.extend(recorded.map(|volume| volume.name.clone()));
    }
    names
}

/// The slots that may have no wanted task to show their volumes: the first one, and those of
/// replicas that sleep or have ended.
fn idle_slots(state: &State, service: &Service) -> BTreeSet<u64> {
    let Some(replicas) = service.spec.replicas() else {
        return BTreeSet::from([1]);
    };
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
