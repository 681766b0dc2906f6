//! Says which services use which volume, so that none is deleted that a service still needs.
//!
//! Tasks alone do not show that: a slot may have none yet, or none any more. So the names also
//! follow from the spec.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::objects::mount::Mount;
use crate::objects::service::{ServiceMode, UpdateState};
use crate::objects::{Node, Service, SlotId, Task};
use crate::orchestrate::cron;
use crate::schedule::may_run_on;
use crate::store::State;
use crate::task_state::DesiredState;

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
    let mut names = volumes_of_spec(state, service);
    if let Some(previous) = service.previous_spec.as_deref().filter(|_| is_updating) {
        let rolled_back = Service {
            spec: previous.clone(),
            ..service.clone()
        };
        names.extend(volumes_of_spec(state, &rolled_back));
    }
    for task in state.tasks_of(Some(&service.id)) {
        // An unfinished update may not have reached the slot of an ended task.
        if task.is_wanted() || (is_updating && keeps_its_slot(task)) {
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

/// The local volumes that new tasks would get from a service's spec.
fn volumes_of_spec(state: &State, service: &Service) -> BTreeSet<String> {
    let mounts = service.spec.task.container.mounts.iter();
    let mut names = BTreeSet::new();
    for mount in mounts.filter(|mount| mount.local_volume().is_some()) {
        match service.volume_name(mount, 1) {
            Some(name) if !service.is_per_slot(mount) => names.extend([name]),
            Some(_) | None => names.extend(volumes_of_template(state, service, mount)),
        }
    }
    names
}

/// The volumes of a mount whose name depends on the slot or on the node.
fn volumes_of_template(state: &State, service: &Service, mount: &Mount) -> Vec<String> {
    let nodes = possible_nodes(state, service).into_iter();
    let Some(slots) = slot_numbers(state, service) else {
        let name_on = |node: &Node| {
            let slot = SlotId::Node(node.id.clone());
            service.volume_name_on(mount, slot, node)
        };
        return nodes.filter_map(|node| name_on(node)).collect();
    };
    if service.volume_name(mount, 1).is_some() {
        let name_in = |slot: u64| service.volume_name(mount, slot);
        return slots.into_iter().filter_map(name_in).collect();
    }
    let names = nodes.flat_map(|node| volumes_of_any_slot(service, mount, node));
    names.collect()
}

/// The volumes of a mount whose name depends on the node. No claim records which slots have used
/// them, so each of the node's volumes counts whose name fits the template.
fn volumes_of_any_slot(service: &Service, mount: &Mount, node: &Node) -> Vec<String> {
    const PLACEHOLDER: u64 = u64::MAX;
    let Some(pattern) = service.volume_name_on(mount, SlotId::Number(PLACEHOLDER), node) else {
        return Vec::new();
    };
    let Some((prefix, _)) = pattern.split_once(&PLACEHOLDER.to_string()) else {
        return vec![pattern];
    };
    let fits = |name: &&String| {
        let rest = name.strip_prefix(prefix).unwrap_or_default();
        let slot = String::from_iter(rest.chars().take_while(char::is_ascii_digit));
        !slot.is_empty() && pattern.replace(&PLACEHOLDER.to_string(), &slot) == **name
    };
    let reported = node.description.iter().flat_map(|known| &known.volumes);
    reported.filter(fits).cloned().collect()
}

/// The slots that a service has or will fill. `None` for a global one, whose slots are its nodes.
fn slot_numbers(state: &State, service: &Service) -> Option<BTreeSet<u64>> {
    let schedule = cron::schedule_of(state, &service.spec);
    let mode = schedule.map_or_else(|| service.spec.mode.clone(), |schedule| schedule.mode);
    let (first, count) = match mode {
        ServiceMode::Replicated { replicas } => (1, replicas),
        ServiceMode::ReplicatedJob {
            total_completions, ..
        } => (0, total_completions),
        ServiceMode::Global | ServiceMode::GlobalJob => return None,
    };
    if count == 0 {
        // Only the claims remember how many replicas a stopped service had.
        let claims = state.claims_of(&service.spec.name, first..=u64::MAX);
        return Some(claims.map(|claim| claim.key.slot).chain([first]).collect());
    }
    let tasks = state
        .tasks_of(Some(&service.id))
        .filter(|task| keeps_its_slot(task));
    let mut slots = BTreeSet::from_iter(tasks.filter_map(|task| task.slot()?.number()));
    // Like the orchestrator, fill the lowest free slots.
    let mut next = first;
    while (slots.len() as u64) < count {
        slots.insert(next);
        next += 1;
    }
    Some(slots)
}

/// Whether a task's slot has not been scaled away.
fn keeps_its_slot(task: &Task) -> bool {
    task.desired != DesiredState::Remove
}

/// The nodes that a service's constraints allow, or all nodes if they allow none: that is how
/// `compose stop` stops a global service.
fn possible_nodes<'a>(state: &'a State, service: &Service) -> Vec<&'a Arc<Node>> {
    let (allowed, others): (Vec<_>, Vec<_>) = state
        .nodes()
        .partition(|node| may_run_on(&service.spec.task.placement, node));
    if allowed.is_empty() { others } else { allowed }
}
