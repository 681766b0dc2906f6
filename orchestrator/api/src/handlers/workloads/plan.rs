//! `/orch/why` and `/orch/plan`: why the cluster is as it is, and what it would do.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use orch_api_types::orch;
use orch_core::base::ids::{NodeId, ServiceId};
use orch_core::cluster::plan::{self, Plan, Step};
use orch_core::control::{find_node, find_service};
use orch_core::monitoring::health::is_on_lost_node;
use orch_core::networking::primary;
use orch_core::objects::task::TaskOwner;
use orch_core::objects::{Service, Task};
use orch_core::store::State as Store;
use orch_core::tasks::orchestrate::{exhausted_slots, hindrance};
use orch_core::tasks::schedule;
use orch_core::tasks::task_state::TaskState;
use orch_core::usage::{Demand, Usage};
use orchd_cluster::manager::now;
use serde_json::Value;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::convert::usage::{next_task, open_nodes};
use crate::convert::{https, node_loss};
use crate::error::ApiError;
use crate::handlers::monitoring::problems::{self, Target};
use crate::handlers::networking::net::ejections;
use crate::handlers::projects::sleep;
use crate::handlers::workloads::services;
use crate::wire::extract::{JsonBody, Params};
use crate::wire::version::ClientVersion;

/// Number of failures that are shown, the latest first.
const FAILURES: usize = 5;

/// `GET /orch/why?of=NAME`: what a service's tasks wait for, what failed last, and where another
/// task could run. With the name of a task, only about that task. With `ejections=true`, also
/// asks the nodes which tasks they avoid.
pub async fn why(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
) -> Result<Json<orch::Reasons>, ApiError> {
    let manager = api.manager()?;
    let usage = manager.usage().await;
    let state = usage.state().clone();
    let of = params.text("of");
    let (service, only) = match problems::find(&state, caller.scope(), of)? {
        Target::Service(service, only) => (service, only),
        Target::Stack => {
            return Ok(Json(orch::Reasons {
                sleep: sleep::show(&state, caller.scope(), of),
                ..problems::of_stack(&usage, of)
            }));
        }
    };
    caller.check_sees(of, &service.spec.labels)?;
    let mut tasks: Vec<&Task> = state
        .tasks_of(Some(&service.id))
        .map(AsRef::as_ref)
        .collect();
    tasks.retain(|task| only.as_ref().is_none_or(|only| task.id == only.id));
    let mut reasons = reasons(&usage, &service, tasks.clone());
    reasons.sleep = service
        .spec
        .sleep_group()
        .and_then(|name| sleep::show(&state, caller.scope(), name));
    if params.truth("ejections")? {
        let reports = ejections::collect(&manager, &state, &tasks).await;
        reasons.ejections = Some(reports.of_tasks(&state, &tasks));
        reasons.canary_failure = reports.canary_failure(&state, &service);
    }
    Ok(Json(reasons))
}

fn lost_volumes(state: &Store, service: &Service) -> Vec<String> {
    let lost = state.volumes_of(&service.id).filter_map(|volume| {
        let reason = orch_core::volumes::volume_binding::unavailability(state, volume)?;
        Some(format!("volume {}: {reason}", volume.name))
    });
    lost.collect()
}

fn reasons(usage: &Usage, service: &Service, tasks: Vec<&Task>) -> orch::Reasons {
    let state = usage.state();
    let mut exhausted = exhausted_slots(state, service);
    let asked: BTreeSet<_> = tasks.iter().filter_map(|task| task.slot()).collect();
    exhausted.retain(|slot| asked.contains(slot));
    let (wanted, ended): (Vec<&Task>, Vec<&Task>) = tasks
        .into_iter()
        .partition(|task| task.is_wanted() && !task.status.state.is_terminal());
    let serves = |task: &Task| task.is_serving() && !is_on_lost_node(state, task);
    let running = wanted.iter().filter(|task| serves(task)).count();
    let waiting = wanted.iter().filter(|task| !serves(task));
    let is_failed =
        |task: &&&Task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
    let mut failed: Vec<&&Task> = ended.iter().filter(is_failed).collect();
    failed.sort_by_key(|task| std::cmp::Reverse(task.status.since));
    // The manager has yet to replace them.
    let missing = failed.iter().copied().filter(|task| task.is_wanted());
    let slots: BTreeSet<_> = wanted
        .iter()
        .chain(missing)
        .map(|task| (task.slot(), task.is_canary))
        .collect();
    let exhausted: Vec<String> = exhausted
        .iter()
        .map(|slot| format!("{}.{slot}", service.spec.name))
        .collect();
    let hosts = schedule::explain(usage, service, now())
        .into_iter()
        .map(|host| orch::Suitability {
            name: hostname(state, Some(&host.node)),
            tasks: host.tasks,
            obstacles: host.obstacles,
            volumes: host.volumes,
            failing: host.failing,
            refuses_privileges: host.refuses_privileges,
        });
    orch::Reasons {
        service: service.spec.name.clone(),
        running: running as u64,
        wanted: (slots.len() + exhausted.len()) as u64,
        waiting: waiting.map(|task| show(state, task)).collect(),
        failed: failed
            .into_iter()
            .take(FAILURES)
            .map(|t| show(state, t))
            .collect(),
        hosts: hosts.collect(),
        canary: service
            .update_status
            .as_ref()
            .filter(|status| status.canary.is_some())
            .map(|status| status.message.clone()),
        canary_failure: None,
        primary: primary::of(state, service).map(|task| primary::describe(state, service, task)),
        ejections: None,
        memory: Some(next_task(usage, service)),
        routes: https::routes(state, usage.reports(), now(), |own| own.id == service.id),
        problems: problems::of_service(usage, service),
        services: Vec::new(),
        sleep: None,
        is_job: service.runs_once(),
        lost_volumes: match exhausted.is_empty() {
            true => Vec::new(),
            false => lost_volumes(state, service),
        },
        exhausted,
        volume_switches: crate::handlers::volumes::switches(state, service),
    }
}

fn show(state: &Store, task: &Task) -> orch::Stuck {
    let name = match &task.owner {
        TaskOwner::Service { name, slot, .. } if task.is_canary => {
            format!("{name}.{slot} (canary)")
        }
        TaskOwner::Service { name, slot, .. } => format!("{name}.{slot}"),
        TaskOwner::Attachment { .. } => String::new(),
    };
    let status = &task.status;
    let why = match status.error.is_empty() {
        true => hindrance(state, task).unwrap_or_else(|| status.message.clone()),
        false => status.error.clone(),
    };
    orch::Stuck {
        name,
        host: hostname(state, task.node.as_ref()),
        state: status.state.as_str().to_owned(),
        since: rfc3339(status.since),
        why,
    }
}

fn hostname(state: &Store, id: Option<&NodeId>) -> String {
    let node = id.and_then(|id| state.node(id));
    node.map_or_else(String::new, |node| node.name().to_owned())
}

/// `POST /orch/plan`: what would happen to the tasks. The body is one of `{"Drain": NODE}`,
/// `{"Lose": NODE}`, `{"Service": SERVICE, "Spec": {...}}` and `{"Rebalance": SERVICES}`. With
/// `memory=true`, the response also says how full the nodes would be.
pub async fn plan(
    State(api): State<Api>,
    params: Params,
    JsonBody(mut body): JsonBody,
) -> Result<Response, ApiError> {
    let (usage, with_memory) = (api.manager()?.usage().await, params.truth("memory")?);
    let state = usage.state().clone();
    let text = |name: &str| body.get(name).and_then(Value::as_str).map(str::to_owned);
    let plan = match (text("Drain"), text("Lose"), text("Service")) {
        (Some(node), None, None) => Plan::Drain(find_node(&state, &node)?.id.clone()),
        (None, Some(node), None) => Plan::Lose(find_node(&state, &node)?.id.clone()),
        (None, None, Some(service)) => {
            let id: ServiceId = find_service(&state, &service)?.id.clone();
            let (spec, _) = services::decode(&state, ClientVersion(None), body["Spec"].take())?;
            Plan::Update(id, Box::new(spec))
        }
        (None, None, None) if !body["Rebalance"].is_null() => Plan::Rebalance(
            crate::handlers::workloads::rebalance::services(&state, &body["Rebalance"])?,
        ),
        _ => {
            return Err(ApiError::bad_request(
                "specify exactly one change to plan: Drain, Lose, Rebalance, or Service with a \
                 Spec",
            ));
        }
    };
    // Takes long in a large cluster, and must not block other requests.
    let foreseen = tokio::task::spawn_blocking(move || {
        let after = plan::foresee(&usage, now(), plan)?;
        let steps = after.steps.iter().map(|step| show_step(&state, step));
        let volumes = after.volumes.iter().map(|volume| orch::PlannedVolume {
            name: volume.name.clone(),
            from: hostname(&state, Some(&volume.from)),
            to: hostname(&state, Some(&volume.to)),
        });
        Ok::<_, orch_core::control::ControlError>(orch::Forecast {
            steps: steps.collect(),
            volumes: volumes.collect(),
            nodes: open_nodes(&after.usage, Demand::default()),
            loss: after.loss.map(node_loss::encode),
        })
    });
    let failed = |error: tokio::task::JoinError| {
        ApiError::new(http::StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
    };
    let forecast = foreseen.await.map_err(failed)??;
    Ok(match with_memory {
        true => Json(forecast).into_response(),
        false => Json(forecast.steps).into_response(),
    })
}

fn show_step(state: &Store, step: &Step) -> orch::PlannedStep {
    orch::PlannedStep {
        name: format!("{}.{}", step.service, step.slot),
        from: hostname(state, step.from.as_ref()),
        to: hostname(state, step.to.as_ref()),
        wanted: step.wanted,
        error: step.error.clone(),
    }
}
