//! `/tasks`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use orch_core::base::ids::{NodeId, ServiceId};
use orch_core::control::{find_node, find_service, find_task};
use orch_core::objects::Task;
use orch_core::objects::task::TaskOwner;
use orch_core::store::State as Store;
use orch_core::tasks::orchestrate::is_up_to_date;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::services::task;
use crate::error::ApiError;
use crate::handlers::networking::known_networks::SHORT_ID;
use crate::server::turns::Turns;
use crate::wire::extract::{Params, Path};
use crate::wire::filters::Filters;
use crate::wire::list;

/// Words that clients may filter the desired state by: all of Docker's task states.
const STATES: [&str; 14] = [
    "new",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "starting",
    "running",
    "complete",
    "shutdown",
    "failed",
    "rejected",
    "remove",
    "orphaned",
];

/// `GET /tasks`.
pub async fn all(
    State(api): State<Api>,
    caller: Caller,
    turns: Turns,
    params: Params,
) -> Result<Response, ApiError> {
    let state = api.manager()?.state();
    let wanted = Wanted::parse(params.text("filters"), &state)?;
    let tasks = wanted.candidates(&state);
    let render = move |found: &Arc<Task>| match caller.sees_task(&state, found)
        && wanted.fits(&state, found)
    {
        true => task::join(found, &state, &api.encoded).map(Some),
        false => Ok(None),
    };
    list::answer(turns, tasks, render).await
}

/// `GET /tasks/{id}`.
pub async fn inspect(State(api): State<Api>, Path(id): Path) -> Result<Response, ApiError> {
    let state = api.manager()?.state();
    let found = find_task(&state, &id)?;
    Ok(Json(task::render(&found, &state)).into_response())
}

/// Filters whose values are resolved against the state.
struct Wanted {
    filters: Filters,
    services: BTreeSet<ServiceId>,
    nodes: BTreeSet<NodeId>,
    up_to_date: Option<bool>,
}

impl Wanted {
    fn parse(filters: &str, state: &Store) -> Result<Self, ApiError> {
        let accepted = [
            "id",
            "name",
            "label",
            "service",
            "node",
            "desired-state",
            "runtime",
            "_up-to-date",
        ];
        let mut filters = Filters::parse(filters, &accepted)?;
        filters.words("desired-state", &STATES)?;
        let services = filters
            .values("service")
            .iter()
            .map(|text| Ok(find_service(state, text)?.id.clone()))
            .collect::<Result<_, ApiError>>()?;
        let nodes = filters
            .values("node")
            .iter()
            .map(|text| Ok(find_node(state, text)?.id.clone()))
            .collect::<Result<_, ApiError>>()?;
        let up_to_date = filters.flag("_up-to-date")?;
        Ok(Self {
            filters,
            services,
            nodes,
            up_to_date,
        })
    }

    /// The tasks that may fit, in id order. With a filter for services, nodes or ids, the other
    /// tasks of the cluster are not looked at.
    fn candidates(&self, state: &Store) -> Vec<Arc<Task>> {
        let ids = self.filters.values("id");
        let mut tasks: Vec<&Arc<Task>> = if !self.services.is_empty() {
            let services = self.services.iter();
            services.flat_map(|id| state.tasks_of(Some(id))).collect()
        } else if !self.nodes.is_empty() {
            let nodes = self.nodes.iter();
            nodes.flat_map(|id| state.tasks_on(id)).collect()
        } else if !ids.is_empty() && ids.iter().all(|id| id.len() >= SHORT_ID) {
            ids.iter()
                .flat_map(|id| state.tasks_by_prefix(id))
                .collect()
        } else {
            return state.tasks().cloned().collect();
        };
        tasks.sort_by(|a, b| a.id.cmp(&b.id));
        tasks.dedup_by(|a, b| a.id == b.id);
        tasks.into_iter().cloned().collect()
    }

    fn fits(&self, state: &Store, task: &Task) -> bool {
        let filters = &self.filters;
        filters.any("id", |prefix| task.id.as_str().starts_with(prefix))
            && filters.any("desired-state", |word| task::desired(task) == word)
            && (self.nodes.is_empty()
                || task
                    .node
                    .as_ref()
                    .is_some_and(|node| self.nodes.contains(node)))
            && self.fits_owner(state, task)
    }

    /// Filters that depend on the task's owner. Attachments are listed only with a filter for the
    /// runtime, as in Docker.
    fn fits_owner(&self, state: &Store, task: &Task) -> bool {
        let filters = &self.filters;
        match &task.owner {
            TaskOwner::Service {
                id,
                name,
                slot,
                labels,
            } => {
                let service = state.service(id);
                // Tasks may outlive their service.
                let labels = service.map_or(labels, |service| &service.spec.labels);
                let full_name = format!("{name}.{slot}.{}", task.id);
                filters.any("runtime", |word| word == "container")
                    && (self.services.is_empty() || self.services.contains(id))
                    && filters.any("name", |prefix| full_name.starts_with(prefix))
                    && filters.labels("label", labels)
                    && self.up_to_date.is_none_or(|wanted| {
                        service.is_some_and(|service| is_up_to_date(service, task)) == wanted
                    })
            }
            TaskOwner::Attachment { .. } => {
                filters
                    .values("runtime")
                    .iter()
                    .any(|word| word == "attachment")
                    && self.services.is_empty()
                    && filters.values("name").is_empty()
                    && filters.values("label").is_empty()
                    && self.up_to_date.is_none()
            }
        }
    }
}

#[cfg(test)]
mod tests;
