//! `/services`.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode};
use orch_core::base::ids::NetworkId;
use orch_core::control::stack::Resources;
use orch_core::control::{self, Command, find_network, find_service};
use orch_core::monitoring::health::{is_on_lost_node, latest_error, without_undone};
use orch_core::objects::service::ServiceMode;
use orch_core::objects::{JobRun, Service, ServiceSpec, Task};
use orch_core::store::State as Store;
use orch_core::tasks::orchestrate::hindrance;
use orch_core::tasks::task_state::TaskState;
use orchd_node::templates;
use serde_json::{Value, json};

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::services::{endpoint, ignored, mount, registry, service, task_spec};
use crate::convert::{history, network};
use crate::error::ApiError;
use crate::handlers::networking::net::ejections::check_canary;
use crate::handlers::workloads::images;
use crate::handlers::workloads::images::Posted;
use crate::server::turns::Turns;
use crate::wire::encoded::{Encoded, with_field};
use crate::wire::extract::{JsonBody, Params, Path};
use crate::wire::filters::Filters;
use crate::wire::list;
use crate::wire::version::ClientVersion;

/// The minor API version that introduced `ServiceStatus`.
const STATUS: u16 = 41;
/// The minor API version that introduced `GET /distribution`, by which clients get an image's
/// digest.
const DISTRIBUTION: u16 = 30;

/// `GET /services`.
pub async fn all(
    State(api): State<Api>,
    caller: Caller,
    turns: Turns,
    client: ClientVersion,
    params: Params,
) -> Result<Response, ApiError> {
    let state = api.manager()?.state();
    let with_status = !client.is_before(STATUS) && params.truth("status")?;
    let filters = parse_filters(params.text("filters"))?;
    let services = state.services().cloned().collect();
    let render = move |found: &Arc<Service>| match caller.scope().has(&found.spec.labels)
        && fits(&filters, found)
    {
        true => show(&api.encoded, found, with_status.then_some(&state)).map(Some),
        false => Ok(None),
    };
    list::answer(turns, services, render).await
}

/// `POST /services/create`.
pub async fn create(
    State(api): State<Api>,
    caller: Caller,
    client: ClientVersion,
    params: Params,
    headers: HeaderMap,
    JsonBody(body): JsonBody,
) -> Result<Response, ApiError> {
    let manager = api.manager()?;
    let (mut spec, ignored) = decode(&manager.state(), client, body)?;
    let credentials = registry::credentials(&headers)?;
    let posted = Posted {
        state: &manager.state(),
        service: None,
        credentials: credentials.as_ref(),
        wants_digest: wants_digest(client, &params),
    };
    let mut warnings = resolve(&api, &caller, &posted, &mut spec).await;
    warnings.extend(ignored);
    let create = Command::CreateService {
        spec: Box::new(spec),
        credentials,
    };
    let id = caller.run(&manager, create).await?;
    let answer = Json(json!({ "ID": id.unwrap_or_default(), "Warnings": nonempty(warnings) }));
    Ok((StatusCode::CREATED, answer).into_response())
}

/// `GET /services/{id}`.
pub async fn inspect(
    State(api): State<Api>,
    Path(id): Path,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let found = find_service(&api.manager()?.state(), &id)?;
    Ok(Json(match params.truth("insertDefaults")? {
        true => service::render_with_defaults(&found),
        false => service::render(&found),
    }))
}

/// `POST /services/{id}/update`: replaces the whole spec, or returns to the previous one.
pub async fn update(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    client: ClientVersion,
    params: Params,
    headers: HeaderMap,
    JsonBody(body): JsonBody,
) -> Result<Json<Value>, ApiError> {
    let manager = api.manager()?;
    let version = params.version("service")?;
    let state = manager.state();
    let found = find_service(&state, &id)?;
    check_credentials(&params, &found)?;
    let id = found.id.clone();
    let mut warnings = Vec::new();
    match params.text("rollback") {
        "" | "none" => {
            let (mut spec, ignored) = decode(&state, client, body)?;
            let credentials = registry::credentials(&headers)?;
            let stored = found.credentials.as_ref();
            let stored = stored.filter(|_| caller.actor().may_reuse_login(&found.spec, &spec));
            let posted = Posted {
                state: &state,
                service: Some(&found),
                credentials: credentials.as_ref().or(stored),
                wants_digest: wants_digest(client, &params),
            };
            warnings = resolve(&api, &caller, &posted, &mut spec).await;
            warnings.extend(ignored);
            // Otherwise the update would replace the spec that a rollback returns to.
            if params.flag("ifChanged")
                && !found.runs_once()
                && !found.is_stopped
                && control::is_unchanged(&state, &found, &spec)
            {
                caller.change().is_without_effect = true;
                let answer = json!({ "Warnings": nonempty(warnings), "Unchanged": true });
                return Ok(Json(answer));
            }
            if control::stays_stopped(&found, &spec) {
                warnings.push(format!(
                    "service {} stays stopped, because this update concerns none of its tasks",
                    spec.name
                ));
            }
            if control::promotes_canary(&state, &found, &spec) {
                check_canary(&manager, &state, &found).await?;
            }
            let update = Command::UpdateService {
                id,
                version,
                spec: Box::new(spec),
                // If there are none, the service keeps those that it has.
                credentials,
            };
            caller.run(&manager, update).await?;
        }
        "previous" => {
            let rollback = Command::RollbackService { id, version };
            caller.run(&manager, rollback).await?;
        }
        other => {
            return Err(ApiError::bad_request(format!(
                "unrecognized rollback option {other}: only \"previous\" is known"
            )));
        }
    }
    Ok(Json(json!({ "Warnings": nonempty(warnings) })))
}

/// `POST /orch/services/{id}/promote?version=INDEX`: continues an update that is held at its
/// canary. With `version`, only if no user has changed the service since. With `force=true`, even
/// if the canary is ejected.
pub async fn promote(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    params: Params,
) -> Result<(), ApiError> {
    let manager = api.manager()?;
    let found = find_service(&manager.state(), &id)?;
    let version = match params.text("version") {
        "" => found.meta.version,
        _ => params.version("service")?,
    };
    if !params.truth("force")? {
        check_canary(&manager, &manager.state(), &found).await?;
    }
    let id = found.id.clone();
    caller
        .run(&manager, Command::PromoteService { id, version })
        .await?;
    Ok(())
}

/// `POST /orch/services/check`: fails if the posted spec cannot be deployed. Changes nothing.
pub async fn check(
    State(api): State<Api>,
    caller: Caller,
    client: ClientVersion,
    JsonBody(body): JsonBody,
) -> Result<(), ApiError> {
    let state = api.manager()?.state();
    let (spec, _) = decode(&state, client, body)?;
    caller.change().objects.push(spec.name.clone());
    let mut draft = spec.clone();
    // Clients leave out the numbers of ports that another service is about to give up.
    draft.endpoint.ports.retain(|port| port.published.is_some());
    control::drop_short_aliases((&state, &caller.actor().rights), None, &mut draft);
    caller.actor().authorize_draft(&state, &draft)?;
    Ok(control::check_service(&state, &spec)?)
}

/// `POST /orch/services/{id}/start`: starts the replicas that have ended and are not restarted.
pub async fn start(State(api): State<Api>, caller: Caller, Path(id): Path) -> Result<(), ApiError> {
    let manager = api.manager()?;
    let id = find_service(&manager.state(), &id)?.id.clone();
    caller.run(&manager, Command::StartService(id)).await?;
    Ok(())
}

/// Resolves the image of a posted spec. Returns all warnings about the spec.
async fn resolve(
    api: &Api,
    caller: &Caller,
    posted: &Posted<'_>,
    spec: &mut ServiceSpec,
) -> Vec<String> {
    let rights = (posted.state, &caller.actor().rights);
    let mut warnings = control::drop_short_aliases(rights, posted.service, spec);
    warnings.extend(control::spec_warnings(posted.state, spec));
    warnings.extend(control::login_warning(spec, posted.credentials.is_some()));
    warnings.extend(images::pin(&api.upstream, posted, spec).await);
    warnings
}

/// Docker answers `null` if there are none.
fn nonempty(warnings: Vec<String>) -> Option<Vec<String>> {
    Some(warnings).filter(|warnings| !warnings.is_empty())
}

/// Only checks `registryAuthFrom`: a service always keeps its latest credentials, whichever spec
/// they came with.
fn check_credentials(params: &Params, service: &Service) -> Result<(), ApiError> {
    match params.text("registryAuthFrom") {
        "" | "spec" => Ok(()),
        "previous-spec" if service.previous_spec.is_some() => Ok(()),
        "previous-spec" => Err(ApiError::bad_request(
            "service does not have a previous spec",
        )),
        other => Err(ApiError::bad_request(format!(
            "unsupported registryAuthFrom value \"{other}\": expected spec or previous-spec"
        ))),
    }
}

/// Whether orchd is to add the digest to the image's name. Docker's clients do it themselves since
/// there is a route for it.
fn wants_digest(client: ClientVersion, params: &Params) -> bool {
    client.is_before(DISTRIBUTION) || params.text("resolveImage") == "always"
}

/// `GET /orch/services/{id}/warnings`: published ports that a process on a host also listens on.
pub async fn host_warnings(
    State(api): State<Api>,
    Path(id): Path,
) -> Result<Json<Vec<String>>, ApiError> {
    let state = api.manager()?.state();
    let found = find_service(&state, &id)?;
    Ok(Json(control::service_warnings(&state, &found)))
}

/// `DELETE /services/{id}`.
pub async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
) -> Result<(), ApiError> {
    let manager = api.manager()?;
    let id = find_service(&manager.state(), &id)?.id.clone();
    caller.run(&manager, Command::RemoveService(id)).await?;
    Ok(())
}

/// Reads a posted spec, in which networks may be given by name. Also returns a warning about
/// parts that are ignored.
pub(crate) fn decode(
    state: &Store,
    client: ClientVersion,
    body: Value,
) -> Result<(ServiceSpec, Option<String>), ApiError> {
    decode_with(state, &Resources::default(), client, body)
}

/// The same for a spec that may name the new networks of its deployment.
pub(crate) fn decode_with(
    state: &Store,
    resources: &Resources,
    client: ClientVersion,
    mut body: Value,
) -> Result<(ServiceSpec, Option<String>), ApiError> {
    history::adjust_service(client, &mut body)?;
    mount::forget_consistency(&mut body);
    endpoint::forget_unknown_modes(&mut body);
    let warning = ignored::strip_service(&mut body);
    task_spec::resolve_networks(&mut body, |name| match network::is_host(name) {
        true => Ok(NetworkId::HOST),
        false => match resources.reference(state, name) {
            Some(id) => Ok(id),
            None => find_network(state, name).map(|network| network.id.clone()),
        },
    })?;
    let spec = service::decode(&body)?;
    templates::check(&spec).map_err(|error| ApiError::bad_request(error.to_string()))?;
    Ok((spec, warning))
}

fn parse_filters(text: &str) -> Result<Filters, ApiError> {
    Filters::parse(text, &["id", "label", "mode", "name", "runtime"])
}

/// A service as its list has it; with its status if there is a `state`.
fn show(
    encoded: &Encoded,
    found: &Arc<Service>,
    state: Option<&Store>,
) -> Result<Bytes, serde_json::Error> {
    let shown = encoded.services.json(found, service::render)?;
    let Some(state) = state else { return Ok(shown) };
    let status = serde_json::to_vec(&status(state, found))?;
    Ok(with_field(&shown, "ServiceStatus", &status))
}

fn fits(filters: &Filters, service: &Service) -> bool {
    let mode = match service.spec.mode {
        ServiceMode::Replicated { .. } => "replicated",
        ServiceMode::Global => "global",
        ServiceMode::ReplicatedJob { .. } => "replicated-job",
        ServiceMode::GlobalJob => "global-job",
    };
    filters.any("id", |prefix| service.id.as_str().starts_with(prefix))
        && filters.any("name", |prefix| service.spec.name.starts_with(prefix))
        && filters.any("mode", |word| word == mode)
        && filters.any("runtime", |word| word == "container")
        && filters.labels("label", &service.spec.labels)
}

/// The numbers of running and desired tasks for `docker service ls`, and the latest error of tasks
/// that should run and do not.
fn status(state: &Store, service: &Service) -> Value {
    let tasks = state.tasks_of(Some(&service.id));
    let tasks: Vec<&Task> = tasks.map(AsRef::as_ref).collect();
    let wanted = tasks.iter().filter(|t| t.is_wanted());
    let running = wanted
        .clone()
        .filter(|t| t.is_serving() && !is_on_lost_node(state, t))
        .count();
    let completed = service.job.as_ref().map_or(0, JobRun::completed);
    let unfinished = wanted.filter(|t| t.status.state != TaskState::Complete);
    // A slot has two tasks while one takes over from the other.
    let unfinished: BTreeSet<_> = unfinished.map(|task| task.slot()).collect();
    let is_asleep = state.is_asleep(service);
    let desired = match service.spec.mode {
        _ if is_asleep || service.is_stopped => 0,
        ServiceMode::Replicated { .. } if service.runs_once() => unfinished.len() as u64,
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
        ServiceMode::Global | ServiceMode::GlobalJob => unfinished.len() as u64,
    };
    let mut status =
        json!({ "RunningTasks": running, "DesiredTasks": desired, "CompletedTasks": completed });
    let is_missing = |t: &&&Task| {
        t.is_wanted()
            && t.status.state == TaskState::Running
            && (!t.is_serving() || is_on_lost_node(state, t))
    };
    let node_fault = || {
        tasks
            .iter()
            .filter(is_missing)
            .find_map(|t| hindrance(state, t))
    };
    let error = if is_asleep {
        status["Asleep"] = json!(true);
        state
            .wake_refusal(service)
            .map(|cause| format!("could not wake: {cause}"))
    } else {
        latest_error(&without_undone(service, &tasks))
            .map(str::to_owned)
            .or_else(node_fault)
    };
    if let Some(error) = error {
        status["Error"] = json!(error);
    }
    let switches = crate::handlers::volumes::switches(state, service);
    if !switches.is_empty() {
        status["VolumeSwitches"] = json!(switches);
    }
    if let Some(schedule) = crate::handlers::workloads::schedules::status(state, service) {
        status["Schedule"] = schedule;
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use orch_core::base::time::Timestamp;
    use orch_core::tasks::task_state::DesiredState;
    use orchd_cluster::fixtures;

    fn filtered(state: &Store, filters: &str, with_status: bool) -> Result<Value, ApiError> {
        let filters = parse_filters(filters)?;
        let found = state.services().filter(|found| fits(&filters, found));
        let encoded = Encoded::default();
        let shown = found.map(|found| show(&encoded, found, with_status.then_some(state)));
        let read = |json: Bytes| serde_json::from_slice::<Value>(&json).unwrap();
        Ok(shown.map(|json| read(json.unwrap())).collect())
    }

    fn names(filters: Value) -> Vec<String> {
        let shown = filtered(&fixtures::state(), &filters.to_string(), false).unwrap();
        let name = |shown: &Value| shown["Spec"]["Name"].as_str().unwrap().to_owned();
        shown.as_array().unwrap().iter().map(name).collect()
    }

    #[test]
    fn service_list_is_filtered_as_by_docker() {
        assert_eq!(names(json!({})), ["web", "db"]);
        assert_eq!(names(json!({"name": ["we"]})), ["web"]);
        assert_eq!(names(json!({"label": ["app=db"]})), ["db"]);
        assert_eq!(
            names(json!({"mode": ["replicated"], "runtime": ["container"]})),
            ["web", "db"]
        );
        assert!(names(json!({"mode": ["global", "other"]})).is_empty());
        let refused = filtered(&fixtures::state(), r#"{"colour":["red"]}"#, false).unwrap_err();
        assert_eq!(refused.status(), StatusCode::BAD_REQUEST);
    }

    #[test]
    fn service_status_counts_running_and_desired_tasks() {
        let shown = filtered(&fixtures::state(), "", true).unwrap();
        let expected = json!({"RunningTasks": 1, "DesiredTasks": 1, "CompletedTasks": 0});
        assert_eq!(shown[0]["ServiceStatus"], expected);
        let without = filtered(&fixtures::state(), "", false).unwrap();
        assert_eq!(without[0].get("ServiceStatus"), None);
    }

    #[test]
    fn latest_error_of_a_service_is_shown_until_the_next_task_of_the_slot_runs_or_ends() {
        let service = fixtures::service(1, "web");
        let task = |state, error: &str, at: u32| {
            let mut task = fixtures::replica(at.into(), &service, DesiredState::Running);
            task.meta.created_at = Timestamp::from_nanos(at.into());
            task.status.since = task.meta.created_at;
            task.status.state = state;
            task.status.error = error.to_owned();
            task
        };
        let failed = task(TaskState::Failed, "exit 1", 1);
        let next = task(TaskState::Starting, "", 2);
        let up = task(TaskState::Running, "", 2);
        let stopped = task(TaskState::Shutdown, "", 2);
        let refused = task(TaskState::Pending, "no suitable node", 2);
        assert_eq!(latest_error(&[&next]), None);
        assert_eq!(latest_error(&[&next, &failed]), Some("exit 1"));
        assert_eq!(latest_error(&[&failed, &up]), None);
        assert_eq!(latest_error(&[&failed, &stopped]), None);
        assert_eq!(latest_error(&[&failed, &refused]), Some("no suitable node"));
    }
}
