//! Says which services use which volume, so that none is deleted that a service still needs.
//!
//! Tasks alone do not show that: a slot may have none yet, or none any more. So the names also
//! follow from the spec.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::objects::mount::Mount;
use crate::objects::service::{ServiceMode, UpdateState};
use crate::objects::{Node, Service, SlotId, Task};
use crate::store::State;
use crate::tasks::orchestrate::{cron, replica_slots};
use crate::tasks::schedule::may_run_on;
use crate::tasks::task_state::DesiredState;

/// The names of the volumes whose users are asked for.
type Names<'a> = BTreeSet<&'a str>;

/// The names of the services that mount each of these local volumes, or will when they get a task.
/// Unused volumes have no entry.
pub fn users_by_volume<'s, 'n>(
    state: &'s State,
    names: impl IntoIterator<Item = &'n str>,
) -> BTreeMap<String, BTreeSet<&'s str>> {
    let asked = Names::from_iter(names);
    let mut users = BTreeMap::<String, BTreeSet<&str>>::new();
    for service in state.services() {
        for name in volumes_used_by(state, service, &asked) {
            if asked.contains(name.as_str()) {
                users.entry(name).or_default().insert(&service.spec.name);
            }
        }
    }
    users
}

/// The local volumes that a service mounts, or will when it gets a task or is rolled back. It may
/// leave out those that are not asked for.
fn volumes_used_by(state: &State, service: &Service, asked: &Names<'_>) -> BTreeSet<String> {
    let status = service.update_status.as_ref().map(|status| status.state);
    let is_updating = matches!(status, Some(UpdateState::Updating | UpdateState::Paused));
    let mut names = volumes_of_spec(state, service, asked);
    if let Some(previous) = service.previous_spec.as_deref().filter(|_| is_updating) {
        let rolled_back = Service {
            spec: previous.clone(),
            ..service.clone()
        };
        names.extend(volumes_of_spec(state, &rolled_back, asked));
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
    if service.is_off() {
        let recorded = state.volumes_of(&service.id);
        names.extend(recorded.map(|volume| volume.name.clone()));
    }
    names
}

/// The local volumes that new tasks would get from a service's spec.
fn volumes_of_spec(state: &State, service: &Service, asked: &Names<'_>) -> BTreeSet<String> {
    let mounts = service.spec.task.container.mounts.iter();
    let mut names = BTreeSet::new();
    for mount in mounts.filter(|mount| mount.local_volume().is_some()) {
        match service.volume_name(mount, 1) {
            Some(name) if !service.is_per_slot(mount) => names.extend([name]),
            Some(_) | None => names.extend(volumes_of_template(state, service, mount, asked)),
        }
    }
    names
}

/// The volumes of a mount whose name depends on the slot or on the node.
fn volumes_of_template(
    state: &State,
    service: &Service,
    mount: &Mount,
    asked: &Names<'_>,
) -> Vec<String> {
    let nodes = possible_nodes(state, service).into_iter();
    let schedule = cron::schedule_of(state, &service.spec);
    let mode = schedule.map_or_else(|| service.spec.mode.clone(), |schedule| schedule.mode);
    let is_same_on_all_nodes = service.volume_name(mount, 1).is_some();
    let recorded = state
        .member(service)
        .map(|member| member.slots.clone())
        .unwrap_or_default();
    let slots = match mode {
        ServiceMode::Global | ServiceMode::GlobalJob => {
            let name_on = |node: &Node| {
                let slot = SlotId::Node(node.id.clone());
                service.volume_name_on(mount, slot, node)
            };
            return nodes.filter_map(|node| name_on(node)).collect();
        }
        ServiceMode::Replicated { replicas } if replicas > 0 && is_same_on_all_nodes => {
            let slots = replica_slots(state, service, &recorded).into_iter();
            let name_in = |slot: u64| service.volume_name(mount, slot);
            return slots.filter_map(name_in).collect();
        }
        ServiceMode::Replicated { .. } if !recorded.is_empty() && is_same_on_all_nodes => {
            let name_in = |slot: u64| service.volume_name(mount, slot);
            return recorded.into_iter().filter_map(name_in).collect();
        }
        // Only a project records the slots of a stopped service, and nothing those of a node.
        ServiceMode::Replicated { .. } => 1..=u64::MAX,
        ServiceMode::ReplicatedJob {
            total_completions, ..
        } => 0..=total_completions.checked_sub(1).unwrap_or(u64::MAX),
    };
    if is_same_on_all_nodes {
        // A template with conditions need not put the slot's number into the name.
        let claims = state.claims_of(&service.spec.name, slots.clone());
        let name_in = |slot: u64| service.volume_name(mount, slot);
        let mut names = volumes_of_slots(&slots, name_in, asked);
        names.extend(claims.filter_map(|claim| name_in(claim.key.slot)));
        return names;
    }
    let names_on = |node: &Node| {
        let name_in = |slot: u64| service.volume_name_on(mount, SlotId::Number(slot), node);
        volumes_of_slots(&slots, name_in, asked)
    };
    nodes.flat_map(|node| names_on(node)).collect()
}

/// The volumes of a range of slots that is too long to try each. Apart from the first slot, it
/// tries only the numbers that the asked names have where the template puts the slot.
fn volumes_of_slots(
    slots: &RangeInclusive<u64>,
    name_in: impl Fn(u64) -> Option<String>,
    asked: &Names<'_>,
) -> Vec<String> {
    const PLACEHOLDER: u64 = u64::MAX;
    let mut numbers = BTreeSet::from([*slots.start()]);
    let pattern = name_in(PLACEHOLDER).unwrap_or_default();
    if let Some((prefix, _)) = pattern.split_once(&PLACEHOLDER.to_string()) {
        let following = asked.range(prefix..);
        for rest in following.map_while(|name| name.strip_prefix(prefix)) {
            // The template may go on with a digit, so each leading part may be the slot.
            let parse_leading = |length: usize| rest.get(..length)?.parse::<u64>().ok();
            numbers.extend((1..=rest.len()).map_while(parse_leading));
        }
    }
    numbers.retain(|number| slots.contains(number));
    numbers.into_iter().filter_map(name_in).collect()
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
