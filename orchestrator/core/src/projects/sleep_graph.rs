//! The dependencies between the services of a sleep group.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_project::graph::{Condition, Dependency, Graph};

use crate::objects::{Service, Task};
use crate::store::State;

/// The labels name the dependencies within a group, and a project's record has their conditions.
pub(crate) fn graph(state: &State, group: &str) -> Graph {
    let member = |name: &str| {
        state
            .service_by_name(name)
            .filter(|found| found.spec.sleep_group() == Some(group))
    };
    let find = |name: &String| member(&format!("{group}_{name}")).or_else(|| member(name));
    let services = state.sleepers(group).map(|service| {
        let options = service.spec.options().sleep.iter();
        let needed = options.flat_map(|sleep| &sleep.depends_on).filter_map(find);
        let edges = needed.map(|other| (other.spec.name.clone(), edge(state, service, other)));
        (service.spec.name.clone(), edges.collect())
    });
    Graph(services.collect())
}

fn edge(state: &State, service: &Service, needed: &Service) -> Dependency {
    let member = state.member(service);
    let declared = member.and_then(|member| member.dependencies.as_ref()?.get(&needed.spec.name));
    declared.copied().unwrap_or(Dependency {
        condition: Condition::Healthy,
        restart: false,
        // In a project, a broken service is retried for as long as the group wakes.
        required: member.is_none(),
    })
}

/// For each service of a waking group, the tasks that it may be waiting for: those of all its
/// dependencies until it runs, and then those that do not serve yet.
pub(crate) fn awaited_tasks<'a>(
    state: &'a State,
    group: &str,
) -> BTreeMap<&'a String, Vec<&'a Arc<Task>>> {
    let graph = graph(state, group);
    let running = state.sleepers(group).filter(|service| !service.is_off());
    let services = running.map(|service| {
        let name = &service.spec.name;
        let runs = state
            .tasks_of(Some(&service.id))
            .any(|task| task.is_active());
        let needed = &graph.dependencies(name) - &graph.dependents(name);
        let tasks = needed
            .into_iter()
            .filter_map(|name| state.service_by_name(name))
            .flat_map(|needed| state.tasks_of(Some(&needed.id)))
            .filter(|task| task.is_wanted() && !(runs && task.is_serving()));
        (name, tasks.collect())
    });
    services.collect()
}
