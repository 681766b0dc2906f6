//! What nodes need so that a Compose project's tasks find its own services first.
//!
//! Branches have the same service names, and on a shared network each name leads to all of them.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::labels::PROJECT;

use super::links::{SEPARATOR, names_key, with_links};
use super::names::Audience;
use super::{View, serving_tasks};
use crate::base::ids::NetworkId;
use crate::base::planted::{self, Fault};
use crate::base::scope::Unit;
use crate::networking::network::{DesiredNetwork, Names};
use crate::objects::task::TaskOwner;
use crate::objects::token::stack_of;
use crate::objects::{PlanInput, ServiceSpec, Task};
use crate::store::State;

impl View<'_> {
    /// A task has its project as soon as it has an address, and so before its first query.
    pub(super) fn add_task_projects(&mut self) {
        // A wanted task comes last, because it takes an address from one that was given up.
        let mut tasks = Vec::from_iter(self.tasks.iter().filter(|task| task.holds_addresses()));
        tasks.sort_by_key(|task| task.is_wanted());
        for task in tasks {
            let key = project_of_task(task).map(|project| names_key(project, &task.spec));
            for address in self.addresses(task) {
                match &key {
                    Some(key) => self.out.task_projects.insert(address, key.clone()),
                    None => self.out.task_projects.remove(&address),
                };
            }
        }
    }
}

fn project_of_task(task: &Task) -> Option<&str> {
    let TaskOwner::Service { labels, .. } = &task.owner else {
        return None;
    };
    let project = task.spec.container.labels.get(PROJECT)?;
    stack_of(labels).filter(|stack| stack == project)
}

fn project_of(spec: &ServiceSpec) -> Option<&str> {
    stack_of(&spec.labels).filter(|_| spec.is_of_project())
}

fn specs(input: &PlanInput) -> impl Iterator<Item = &ServiceSpec> {
    input.services.values().map(|planned| &planned.spec)
}

/// Sets or removes the names of a project.
pub(super) fn set(out: &mut DesiredNetwork, state: &State, project: &str) {
    let names = names(state, project);
    let view = View::without_objects(state);
    let mut wanted = BTreeMap::from([(project.to_owned(), names.clone())]);
    let services = state.stack_services(project);
    for service in services.filter(|service| service.spec.is_of_project()) {
        // Tasks keep their links until an update has replaced them.
        let tasks = state.tasks_of(Some(&service.id));
        let specs = tasks.filter(|it| it.holds_addresses()).map(|it| &*it.spec);
        for spec in specs.chain([&service.spec.task]) {
            let entry = wanted.entry(names_key(project, spec));
            entry.or_insert_with(|| with_links(&view, &names, spec));
            if planted::is(Fault::ShareLinks) && names_key(project, spec) != project {
                wanted.insert(project.to_owned(), with_links(&view, &names, spec));
            }
        }
    }
    wanted.retain(|_, names| !names.is_empty());
    let keys = out.project_names.range(project.to_owned()..);
    let own = keys.take_while(|(key, _)| key.split(SEPARATOR).next() == Some(project));
    for key in Vec::from_iter(own.map(|(key, _)| key.clone())) {
        if !wanted.contains_key(&key) {
            out.project_names.remove(&key);
        }
    }
    for (key, names) in wanted {
        if out.project_names.get(&key) != Some(&names) {
            out.project_names.insert(key, names);
        }
    }
}

fn names(state: &State, project: &str) -> Names {
    let mut view = View::without_objects(state);
    let services = state.stack_services(project);
    for service in services.filter(|service| service.spec.is_of_project()) {
        let serving = serving_tasks(state.tasks_of(Some(&service.id)), state);
        let tasks = serving.get(&service.id).map_or(&[][..], Vec::as_slice);
        let backends = view.backends(service, tasks);
        view.add_service_names(service, tasks, &backends, Audience::OwnProject);
        add_short_name(&mut view, &service.spec);
    }
    // A service that waits for its dependencies does not exist yet. A proxy that resolved its name
    // to another branch now would keep that address.
    let plans = state.unfinished_plans();
    let inputs = plans
        .filter(|plan| plan.stack == project)
        .filter_map(|plan| state.plan_input(&plan.id));
    for spec in inputs.flat_map(|input| specs(input)) {
        if project_of(spec) == Some(project) && state.stack_service(project, &spec.name).is_none() {
            for name in view.names_of_service(spec) {
                view.out.names.entry(name).or_default();
            }
            add_short_name(&mut view, spec);
        }
    }
    reserve_missing_services(&mut view, project);
    view.out.names
}

/// A failed `up`, or a `run`, leaves services of the files uncreated. Their networks are unknown,
/// so their names lead nowhere on all those of the project. A removed service keeps its names only
/// on the shared networks that it was on, where they would lead to its counterpart in a branch.
fn reserve_missing_services(view: &mut View<'_>, project: &str) {
    let Some(stack) = view.state.stack_by_name(project) else {
        return;
    };
    let networks = BTreeSet::from_iter(view.out.names.keys().map(|(vni, _)| *vni));
    // The alias `shop-web-1` of a service with several replicas is not among the project's names,
    // because it belongs to the first task. Reserving it would hide that.
    let services = view.state.stack_services(project);
    let existing = services.flat_map(|service| view.names_of_service(&service.spec));
    let known = view.out.names.keys().cloned().chain(existing);
    let known = BTreeSet::from_iter(known.map(|(_, name)| name));
    let prefix = format!("{project}_");
    for name in &stack.record.declared {
        let short = name.strip_prefix(&prefix).map(str::to_lowercase);
        let Some(short) = short.filter(|short| !known.contains(short)) else {
            continue;
        };
        let mut networks = networks.clone();
        if let Some(former) = stack.record.vacated.get(name) {
            let ids = former.iter().filter_map(|id| NetworkId::parse(id).ok());
            networks = &networks & &ids.filter_map(|id| view.vni(&id)).collect();
        }
        for vni in &networks {
            for name in [short.clone(), format!("tasks.{short}")] {
                view.out.names.entry((*vni, name)).or_default();
            }
        }
    }
}

/// On a shared network, a deployer's `shop_db` does not have the alias `db` for other stacks.
fn add_short_name(view: &mut View<'_>, spec: &ServiceSpec) {
    let Some(short) = spec.short_name() else {
        return;
    };
    for config in spec.networks() {
        let Some(vni) = view.vni(&config.target) else {
            continue;
        };
        if view.yields_aliases(spec, vni) {
            continue;
        }
        for prefix in ["", "tasks."] {
            let key = |name: &str| (vni, format!("{prefix}{name}").to_lowercase());
            let names = &mut view.out.names;
            let addresses = names.get(&key(&spec.name)).cloned().unwrap_or_default();
            names.entry(key(short)).or_default().extend(addresses);
        }
    }
}

/// The projects that have services, or are about to get some.
pub(super) fn all(state: &State) -> BTreeSet<&str> {
    let planned = state.plan_inputs().flat_map(|input| specs(input));
    let deployed = state.services().map(|service| &service.spec);
    deployed.chain(planned).filter_map(project_of).collect()
}

/// The projects whose names may differ, if these `units` do.
pub(super) fn changed<'a>(
    units: &BTreeSet<Unit>,
    states @ [before, state]: [&'a State; 2],
) -> BTreeSet<&'a str> {
    let ids = units.iter().filter_map(Unit::service);
    let services = ids.flat_map(|id| states.into_iter().filter_map(|state| state.service(id)));
    let mut projects = BTreeSet::from_iter(services.filter_map(|it| project_of(&it.spec)));
    let changes = state.changed_plan_inputs(before);
    let mut inputs = Vec::from_iter(changes.flat_map(|it| it.old.into_iter().chain(it.new)));
    // No service holds the networks of a planned one.
    let mut networks = state.changed_networks(before);
    if networks.any(|change| change.old.is_none() || change.new.is_none()) {
        inputs.extend(state.plan_inputs());
    }
    let planned = inputs.into_iter().flat_map(|input| specs(input));
    projects.extend(planned.filter_map(project_of));
    for change in state.changed_stacks(before) {
        if !change.is_alike(|old, new| {
            old.record.declared == new.record.declared && old.record.vacated == new.record.vacated
        }) {
            projects.extend(change.new.or(change.old).map(|stack| stack.name.as_str()));
        }
    }
    projects
}
