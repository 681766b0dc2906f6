//! Which volumes a change concerns, and which units must be looked at together.

use std::collections::BTreeSet;

use crate::base::scope::Unit;
use crate::objects::{Operation, Volume};
use crate::store::State;
use crate::tasks::orchestrate::drain_order;

/// The volumes whose records, operations or claims have changed. Progress and sizes do not count.
pub(super) fn changed_volumes(before: &State, state: &State) -> Vec<Unit> {
    let is_same_volume = |old: &Volume, new: &Volume| {
        *new == Volume {
            meta: new.meta,
            size: new.size,
            ..old.clone()
        }
    };
    let is_same_operation = |old: &Operation, new: &Operation| {
        (old.phase, old.staging_node()) == (new.phase, new.staging_node())
    };
    let mut names = Vec::new();
    for change in state.changed_volumes(before) {
        let changed = change.any().filter(|_| !change.is_alike(is_same_volume));
        names.extend(changed.map(|volume| &volume.name));
    }
    for change in state.changed_operations(before) {
        let changed = change.any().filter(|_| !change.is_alike(is_same_operation));
        names.extend(
            changed
                .into_iter()
                .flat_map(|operation| operation.subjects()),
        );
    }
    let claims = state
        .changed_claims(before)
        .filter_map(|change| change.any());
    names.extend(
        claims
            .map(|claim| &claim.key.volume)
            .filter(|name| is_tracked(state, name)),
    );
    names.into_iter().cloned().map(Unit::Volume).collect()
}

/// The services of a project, while a drain makes them wait for each other.
pub(super) fn draining_services(state: &State, project: &str) -> Vec<Unit> {
    if !drain_order::concerns(state, project) {
        return Vec::new();
    }
    let services = state.stack_services(project);
    services
        .map(|service| Unit::Service(service.id.clone()))
        .collect()
}

/// These units, and all that tracked volumes, operations, placement groups, sidecars, sleep groups
/// and drains connect to them in one of the states, however indirectly.
pub(super) fn closure(mut open: Vec<Unit>, states: [&State; 2]) -> BTreeSet<Unit> {
    let (mut units, mut projects) = (BTreeSet::new(), BTreeSet::new());
    let mut sleep_groups = BTreeSet::new();
    while let Some(unit) = open.pop() {
        if !units.contains(&unit) {
            for state in states {
                add_neighbors(&mut open, state, &unit);
                let service = unit.service().and_then(|id| state.service(id));
                if let Some(group) = service.and_then(|service| service.spec.sleep_group())
                    && sleep_groups.insert(group)
                {
                    let members = states.iter().flat_map(|version| version.sleepers(group));
                    open.extend(members.map(|member| Unit::Service(member.id.clone())));
                }
                if let Some(project) = service.and_then(|service| state.project_of(service))
                    && projects.insert(&project.name)
                {
                    open.extend(
                        states
                            .iter()
                            .flat_map(|version| draining_services(version, &project.name)),
                    );
                }
            }
            units.insert(unit);
        }
    }
    units
}

/// A task can mount a volume without being one of its users: a global task, one that is stopping,
/// or any while the record is new.
fn add_neighbors(units: &mut Vec<Unit>, state: &State, unit: &Unit) {
    match unit {
        Unit::Service(id) => {
            if let Some(service) = state.service(id) {
                let members = state.group_of(service);
                units.extend(members.map(|member| Unit::Service(member.id.clone())));
                let joining = state.tasks_joining(&service.spec.name);
                units.extend(joining.map(|task| Unit::of(task)));
            }
            if state.volumes().next().is_some() {
                let mounted = unit.tasks(state).flat_map(|task| task.local_volumes());
                let tracked = mounted.filter(|name| is_tracked(state, name));
                let used = state.volumes_of(id).map(|volume| volume.name.clone());
                units.extend(tracked.chain(used).map(Unit::Volume));
            }
        }
        Unit::Volume(name) => {
            let users = state
                .volume(name)
                .into_iter()
                .flat_map(|volume| &volume.users);
            units.extend(users.map(|user| Unit::Service(user.service.clone())));
            units.extend(state.tasks_mounting(name).map(|task| Unit::of(task)));
            let together = state
                .operations_of(name)
                .flat_map(|operation| operation.subjects());
            units.extend(together.cloned().map(Unit::Volume));
        }
        Unit::Container(_) | Unit::FloatingIps => {}
    }
}

fn is_tracked(state: &State, name: &str) -> bool {
    state.volume_by_name(name).is_some()
}
