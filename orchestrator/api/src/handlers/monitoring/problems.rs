//! `/orch/problems`, and the parts of `/orch/why` about names, stacks and problems.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use http::StatusCode;
use orch_api_types::orch;
use orch_core::control::{find_service, find_task};
use orch_core::monitoring::health::Health;
use orch_core::monitoring::problems::{self, Clients, Problem};
use orch_core::networking::http::routes;
use orch_core::objects::token::{Scope, stack_of};
use orch_core::objects::{Service, Task};
use orch_core::store::State as Store;
use orch_core::usage::Usage;
use orchd_cluster::manager::now;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::problem::render;
use crate::error::ApiError;
use crate::server::turns::Turns;

/// `GET /orch/problems`.
pub async fn list(
    State(api): State<Api>,
    caller: Caller,
    turns: Turns,
) -> Result<Json<Vec<orch::Problem>>, ApiError> {
    let usage = api.manager()?.usage().await;
    let _turn = turns.encoder().await;
    Ok(Json(select(&usage, |problem| {
        problem.is_in(caller.scope())
    })))
}

fn select(usage: &Usage, is_wanted: impl Fn(&Problem) -> bool) -> Vec<orch::Problem> {
    let all = problems::all(usage.state(), usage.reports(), now());
    all.into_iter()
        .filter(is_wanted)
        .map(|problem| render(usage.state(), &problem))
        .collect()
}

/// What `why` is asked about.
pub enum Target {
    /// A service, or only one of its tasks.
    Service(Arc<Service>, Option<Arc<Task>>),
    Stack,
}

/// Names come before prefixes of IDs, and only those that the caller sees count.
pub fn find(state: &Store, scope: &Scope, text: &str) -> Result<Target, ApiError> {
    let found = find_service(state, text).ok();
    let is_exact = found.as_ref().is_some_and(|service| {
        (service.spec.name == text || service.id.as_str() == text)
            && scope.has(&service.spec.labels)
    });
    if !is_exact && let Some(target) = find_in_stacks(state, scope, text)? {
        return Ok(target);
    }
    if let Some(service) = found {
        return Ok(Target::Service(service, None));
    }
    if let Some(route) = routes::find(state, text)
        && scope.has(&route.service.spec.labels)
    {
        let service = find_service(state, route.service.id.as_str())?;
        return Ok(Target::Service(service, None));
    }
    let task = find_task(state, text).map_err(|_| {
        ApiError::new(
            StatusCode::NOT_FOUND,
            format!("no such task or service: {text}"),
        )
    })?;
    let id = task.service().ok_or_else(|| {
        ApiError::bad_request(format!(
            "{text} is a standalone container, not a service task"
        ))
    })?;
    Ok(Target::Service(
        find_service(state, id.as_str())?,
        Some(task),
    ))
}

fn find_in_stacks(state: &Store, scope: &Scope, text: &str) -> Result<Option<Target>, ApiError> {
    let mut matches = Vec::new();
    for service in state
        .services()
        .filter(|service| scope.has(&service.spec.labels))
    {
        match stack_of(&service.spec.labels) {
            Some(stack) if stack == text => return Ok(Some(Target::Stack)),
            Some(stack) if service.spec.name == format!("{stack}_{text}") => matches.push(service),
            Some(_) | None => {}
        }
    }
    if matches.len() > 1 {
        let mut names = Vec::from_iter(matches.iter().map(|service| service.spec.name.as_str()));
        names.sort_unstable();
        let names = names.join(", ");
        return Err(ApiError::bad_request(format!(
            "service {text} is ambiguous: use one of {names}"
        )));
    }
    Ok(matches
        .pop()
        .map(|service| Target::Service(Arc::clone(service), None)))
}

/// The problems of a service, its clients and its volumes.
pub fn of_service(usage: &Usage, service: &Service) -> Vec<orch::Problem> {
    let state = usage.state();
    let mut found = Clients::new(state, usage.reports(), now()).problems(service);
    found.extend(problems::of_service(state, service, now()));
    found.extend(
        state
            .volumes_of(&service.id)
            .flat_map(|volume| problems::of_volume(state, volume, now())),
    );
    found.iter().map(|problem| render(state, problem)).collect()
}

pub fn of_stack(usage: &Usage, stack: &str) -> orch::Reasons {
    let state = usage.state();
    let members = state
        .services()
        .filter(|service| stack_of(&service.spec.labels) == Some(stack));
    let mut services = Vec::from_iter(members.map(|service| {
        let Health {
            running, wanted, ..
        } = Health::of(state, service);
        orch::StackService {
            name: service.spec.name.clone(),
            running,
            wanted,
        }
    }));
    services.sort_by(|one, other| one.name.cmp(&other.name));
    orch::Reasons {
        service: stack.to_owned(),
        running: services.iter().map(|service| service.running).sum(),
        wanted: services.iter().map(|service| service.wanted).sum(),
        problems: select(usage, |problem| problem.key.stack.as_deref() == Some(stack)),
        services,
        ..orch::Reasons::default()
    }
}
