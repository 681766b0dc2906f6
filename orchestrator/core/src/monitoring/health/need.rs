//! Tells a server that has exited with 0 from a one-shot that has done its work.

use std::fmt;
use std::time::Duration;

use orch_project::graph::Condition;

use crate::objects::{Service, Task};
use crate::store::State;

/// Where a Compose file does not tell them apart, a task that has run this long was a server.
const SERVER_UPTIME: Duration = Duration::from_secs(30);

/// Who misses a task.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Need<'a> {
    Route,
    Port,
    /// The running service with this name depends on it.
    Dependent(&'a str),
    /// It alone has a volume, and its project runs. Many files have no `depends_on` for a database.
    Data,
}

impl fmt::Display for Need<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Route => f.write_str("it has a route"),
            Self::Port => f.write_str("it publishes a port"),
            Self::Dependent(name) => write!(f, "{name} depends on it"),
            Self::Data => f.write_str("it holds data of a running project"),
        }
    }
}

/// Why a task that has exited with 0 should still run.
pub(crate) fn need<'a>(state: &'a State, service: &Service, task: &Task) -> Option<Need<'a>> {
    let member = state.member(service);
    if service.runs_once() || member.is_some_and(|own| own.is_stopped || own.is_one_off()) {
        return None;
    }
    let project = state.project_of(service).into_iter();
    let mut members = project.flat_map(|stack| &stack.record.services);
    let dependents = Vec::from_iter(members.clone().filter_map(|(name, member)| {
        Some((name, member.dependencies.as_ref()?.get(&service.spec.name)?))
    }));
    if dependents
        .iter()
        .any(|(_, edge)| edge.condition == Condition::Completed)
    {
        return None;
    }
    if !service.spec.options().http.is_empty() {
        return Some(Need::Route);
    }
    if !service.endpoint.ports.is_empty() {
        return Some(Need::Port);
    }
    let uptime = task
        .running_since
        .map(|start| task.status.since.since(start));
    let was_server = uptime >= Some(SERVER_UPTIME);
    if !dependents.is_empty() {
        let (name, _) = dependents.into_iter().find(|(name, edge)| {
            edge.required
                && (was_server || edge.condition == Condition::Healthy)
                && runs(state, name)
        })?;
        return Some(Need::Dependent(name));
    }
    let has_data = state
        .volumes_of(&service.id)
        .any(|volume| volume.users.iter().all(|user| user.service == service.id));
    (was_server && has_data && members.any(|(name, _)| runs(state, name))).then_some(Need::Data)
}

fn runs(state: &State, name: &str) -> bool {
    state.service_by_name(name).is_some_and(|service| {
        state
            .tasks_of(Some(&service.id))
            .any(|task| task.is_active())
    })
}
