//! `/orch/sleep`, and the routes that put a stack to sleep or wake it.

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use orch_api_types::orch;
use orch_core::control::Command;
use orch_core::monitoring::health::{Health, is_on_lost_node};
use orch_core::objects::SleepPhase;
use orch_core::objects::token::Scope;
use orch_core::projects::sleep::{client_origin, idle_timeout, needed_memory, unready_service};
use orch_core::store::State as Store;
use orch_core::tasks::orchestrate::sleep_obstacle;
use orchd_cluster::manager::now;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;
use crate::wire::extract::{Params, Path};

pub fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/sleep", get(list))
        .route("/orch/stacks/{name}/sleep", post(sleep))
        .route("/orch/stacks/{name}/wake", post(wake))
}

/// All groups, or only that with `name=NAME`, or that of `service=NAME`.
async fn list(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
) -> Result<Json<Vec<orch::Sleep>>, ApiError> {
    let state = api.manager()?.state();
    let names = match (params.text("name"), params.text("service")) {
        ("", "") => Vec::from_iter(state.sleep_groups().map(|group| group.name.as_str())),
        ("", service) => Vec::from_iter(
            state
                .service_by_name(service)
                .and_then(|service| service.spec.sleep_group()),
        ),
        (name, _) => vec![name],
    };
    let shown = names
        .into_iter()
        .filter_map(|name| show(&state, caller.scope(), name));
    Ok(Json(shown.collect()))
}

async fn sleep(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    params: Params,
) -> Result<(), ApiError> {
    let command = if params.truth("force")? {
        Command::ForceSleep(name)
    } else {
        Command::Sleep(name)
    };
    caller.run(&api.manager()?, command).await?;
    Ok(())
}

async fn wake(State(api): State<Api>, caller: Caller, Path(name): Path) -> Result<(), ApiError> {
    caller.run(&api.manager()?, Command::Wake(name)).await?;
    Ok(())
}

/// The group with this name, if the caller sees all of its services.
pub fn show(state: &Store, scope: &Scope, name: &str) -> Option<orch::Sleep> {
    let members = || state.sleepers(name);
    let is_seen = members().all(|service| scope.has(&service.spec.labels));
    let group = state.sleep_group(&name.to_owned()).filter(|_| is_seen)?;
    let awaited = unready_service(state, name).filter(|_| !group.phase.is_stopped());
    let unready = members().filter(|service| {
        let health = Health::of(state, service);
        awaited == Some(service.spec.name.as_str())
            || (!service.runs_once() && health.running + health.exited < health.wanted)
    });
    let tasks = state
        .sleeper_tasks(name)
        .filter(|task| task.occupies_node() && !task.runs_once && !is_on_lost_node(state, task));
    let evictions = group
        .recent_shortages(now())
        .filter(|shortage| shortage.is_eviction);
    Some(orch::Sleep {
        name: name.to_owned(),
        services: members().map(|service| service.spec.name.clone()).collect(),
        phase: match group.phase {
            SleepPhase::Awake => orch::SleepPhase::Awake,
            SleepPhase::Closing => orch::SleepPhase::Closing,
            SleepPhase::Asleep => orch::SleepPhase::Asleep,
            SleepPhase::Queued => orch::SleepPhase::Queued,
            SleepPhase::Waking => orch::SleepPhase::Waking,
            SleepPhase::Refused => orch::SleepPhase::Refused,
        },
        since: rfc3339(group.since),
        seconds: now().since(group.since).as_secs(),
        after_seconds: idle_timeout(state, name)?.as_secs(),
        last_client: group.client.map(|client| client.to_string()),
        last_client_origin: group
            .client
            .and_then(|client| client_origin(state, name, client)),
        evictions: evictions.count() as u64,
        setback: group.setback.clone(),
        obstacle: if group.phase == SleepPhase::Awake {
            sleep_obstacle(state, name)
        } else {
            None
        },
        unready: unready.map(|service| service.spec.name.clone()).collect(),
        tasks: tasks.count() as u64,
        needed_memory: needed_memory(state, name),
    })
}
