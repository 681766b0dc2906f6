//! Scheduled jobs: their next run in lists, and a run on request.

use axum::Json;
use axum::extract::State;
use orch_api_types::orch;
use orch_core::control::{Command, find_service, login_warning, schedule_fault, schedule_warning};
use orch_core::objects::{Hindrance, Service};
use orch_core::store::State as Store;
use orch_core::tasks::orchestrate::cron::next_run;
use orchd_cluster::manager::now;
use serde_json::{Value, json};

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;
use crate::wire::extract::Path;

/// The field `Schedule` of a service's status; `None` if no label asks for a schedule.
pub fn status(state: &Store, service: &Service) -> Option<Value> {
    let fault = schedule_fault(state, &service.spec)
        .or_else(|| login_warning(&service.spec, service.credentials.is_some()));
    let Some(runs) = &service.runs else {
        let warning = schedule_warning(state, &service.spec)?;
        let add_on = state.cron_add_on().map(|add_on| &add_on.spec.name);
        return Some(json!({ "Warning": warning, "LeftTo": add_on, "Fault": fault }));
    };
    let left_out = runs.left_out.map(|left_out| {
        let why = match left_out.why {
            Hindrance::Overlap => "the previous run was still active",
            Hindrance::NoLeader => "the swarm had no leader within its window",
            Hindrance::NoHost => "no node could accept a task",
            Hindrance::Restore => "a restore kept its project stopped: repeat or undo that",
        };
        json!({ "At": rfc3339(left_out.at), "Why": why })
    });
    Some(json!({
        "NextRun": next_run(state, service, now()).map(rfc3339),
        "LastRun": service.job.as_ref().map(|run| rfc3339(run.started_at)),
        "LeftOut": left_out,
        "Fault": fault,
    }))
}

/// `POST /orch/services/{id}/run`: begins a run of a job now. The tasks of the run have the
/// `JobIteration` of the answer.
pub async fn run(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
) -> Result<Json<orch::Run>, ApiError> {
    let manager = api.manager()?;
    let id = find_service(&manager.state(), &id)?.id.clone();
    // The leader names the run: this manager's state may not have it yet, or a later one already.
    let run = caller
        .run(&manager, Command::RunService(id.clone()))
        .await?;
    let run: Option<u64> = run.and_then(|number| number.parse().ok());
    Ok(Json(orch::Run {
        id: id.to_string(),
        job_iteration: orch::Iteration {
            index: run.unwrap_or_default(),
        },
    }))
}
