//! What nodes need to know about sleep groups.

use std::collections::{BTreeMap, BTreeSet};

use super::{PLACED, View, serving_tasks};
use crate::base::scope::Unit;
use crate::networking::network::{DesiredNetwork, SleepGate, SleepPhase};
use crate::projects::sleep_graph::awaited_tasks;
use crate::store::State;

/// Sets or removes the entry of a group.
pub(super) fn set(out: &mut DesiredNetwork, state: &State, name: &str) {
    let Some(group) = state.sleep_group(&name.to_owned()) else {
        out.sleep.remove(name);
        return;
    };
    let view = View::without_objects(state);
    let placed = state
        .sleeper_tasks(name)
        .filter(|task| PLACED.contains(&task.status.state));
    let mut awaited = BTreeMap::new();
    let mut unhealthy = BTreeSet::new();
    if group.phase == SleepPhase::Waking {
        unhealthy = served_by_fallbacks(state, name);
        for (service, mut tasks) in awaited_tasks(state, name) {
            tasks.retain(|task| PLACED.contains(&task.status.state));
            let addresses = tasks.into_iter().flat_map(|task| view.addresses(task));
            awaited.insert(service.clone(), addresses.collect());
        }
    }
    let gate = SleepGate {
        phase: group.phase,
        epoch: group.epoch,
        services: state
            .sleepers(name)
            .map(|service| service.spec.name.clone())
            .collect(),
        members: placed.flat_map(|task| view.addresses(task)).collect(),
        awaited,
        unhealthy,
    };
    out.sleep.insert(group.name.clone(), gate);
}

/// The services of a group that have running tasks, but no healthy one.
fn served_by_fallbacks(state: &State, group: &str) -> BTreeSet<String> {
    serving_tasks(state.sleeper_tasks(group), state)
        .into_iter()
        .filter(|(_, tasks)| !tasks.iter().any(|task| task.is_serving()))
        .filter_map(|(id, _)| state.service(id))
        .map(|service| service.spec.name.clone())
        .collect()
}

/// The groups whose entries may differ. Adds the services of changed groups to `units`.
pub(super) fn changed<'a>(
    units: &mut BTreeSet<Unit>,
    states @ [before, state]: [&'a State; 2],
) -> BTreeSet<&'a str> {
    let ids = units.iter().filter_map(Unit::service);
    let services = ids.flat_map(|id| states.into_iter().filter_map(|state| state.service(id)));
    let mut names = BTreeSet::from_iter(services.filter_map(|service| service.spec.sleep_group()));
    for group in state
        .changed_sleep_groups(before)
        .filter_map(|change| change.any())
    {
        units.extend(
            state
                .sleepers(&group.name)
                .map(|service| Unit::Service(service.id.clone())),
        );
        names.insert(&group.name);
    }
    names
}
