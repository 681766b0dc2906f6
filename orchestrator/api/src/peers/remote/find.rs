//! `GET /orch/containers/{text}`: the container that a user means on orchctl's command line.

use axum::Json;
use axum::extract::State;
use http::StatusCode;
use orch_api_types::orch;
use orch_core::base::ids::TaskId;
use orch_core::control::{
    ControlError, TaskContainer, choose_container, find_container, task_name,
};
use orch_project::labels::PROJECT;
use orchd_daemon::{Member, Membership};
use orchd_node::engine::labels;
use orchd_node::host;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::GLANCE;
use crate::access::caller::Caller;
use crate::context::Api;
use crate::engine::upstream::{DESCRIPTION_LIMIT, UpstreamError};
use crate::error::ApiError;
use crate::wire::extract::{Params, Path};

/// Names come before beginnings of ids, and in each case tasks before the other containers of this
/// host's engine.
pub async fn find(
    State(api): State<Api>,
    caller: Caller,
    Path(text): Path,
    params: Params,
) -> Result<Json<orch::Located>, ApiError> {
    if !caller.may_use_engine() {
        let (member, manager) = api.managing_member()?;
        let found = of_member(&api, &member, &text, params.truth("latest")?).await?;
        let found =
            found.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, missing(&member, &text)))?;
        let state = manager.state();
        let own =
            find_container(&state, &found.container).filter(|it| caller.sees_task(&state, it.task));
        return own
            .map(|_| Json(found))
            .ok_or_else(|| caller.outside(&format!("task {text}")));
    }
    let (task, missing) = match api.daemon.membership() {
        Membership::Member(member) => (
            of_member(&api, &member, &text, params.truth("latest")?).await,
            missing(&member, &text),
        ),
        Membership::Inactive | Membership::Pending | Membership::Locked | Membership::Error(_) => (
            Ok(None),
            format!("no such container on this host, which is not part of a swarm: {text}"),
        ),
    };
    let is_named = |found: &orch::Located| found.name.split('.').next() == text.split('.').next();
    if let Ok(Some(task)) = &task
        && is_named(task)
    {
        return Ok(Json(task.clone()));
    }
    let found = match of_engine(&api, &text).await {
        Ok(Some(own)) if own.name == text => Some(own),
        own => task?.map_or(own, |task| Ok(Some(task)))?,
    };
    let missing = || ApiError::new(StatusCode::NOT_FOUND, missing);
    found.map(Json).ok_or_else(missing)
}

async fn of_engine(api: &Api, text: &str) -> Result<Option<orch::Located>, ApiError> {
    let name = utf8_percent_encode(text, NON_ALPHANUMERIC);
    let path = format!("/containers/{name}/json");
    match api.upstream.get_unless_hung(&path, GLANCE).await {
        Ok(found) if found["Id"].is_string() => Ok(Some(local(&found["Id"], &found["Name"]))),
        Ok(_) | Err(UpstreamError::Refused { .. } | UpstreamError::Nonsense { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// With `latest`, a service without a running task means the one that started last.
async fn of_member(
    api: &Api,
    member: &Member,
    text: &str,
    latest: bool,
) -> Result<Option<orch::Located>, ApiError> {
    let Some(manager) = &member.manager else {
        let filters = json!({ "label": [format!("{}={}", labels::NODE_ID, member.node_id)] });
        let filters = utf8_percent_encode(&filters.to_string(), NON_ALPHANUMERIC).to_string();
        let path = format!("/containers/json?all=1&filters={filters}");
        let listed = api.upstream.get_within(&path, DESCRIPTION_LIMIT).await?;
        let found = own_task(&listed, text, &host::name());
        return Ok(found.map(|found| local(&found["Id"], &found["Names"][0])));
    };
    let state = manager.state();
    let fallback = |error| {
        TaskContainer::latest_of(&state, text)
            .filter(|_| latest)
            .ok_or(error)
    };
    match choose_container(&state, text, &member.node_id).or_else(fallback) {
        Ok(found) => Ok(Some(orch::Located {
            container: found.id.to_owned(),
            name: task_name(&state, found.task),
            host: found.host(&state).to_owned(),
        })),
        Err(ControlError::NotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// On a worker: the id of its container for a task id from `compose ps -q`.
pub(super) async fn own_compose_task(api: &Api, text: &str) -> Option<String> {
    let task = TaskId::parse(text).ok()?;
    // An inherited container has the task's id only in its name.
    let filters = json!({ "name": [task], "label": [labels::TASK_ID, PROJECT] }).to_string();
    let filters = utf8_percent_encode(&filters, NON_ALPHANUMERIC);
    let path = format!("/containers/json?all=1&filters={filters}");
    let listed = api.upstream.get_unless_hung(&path, GLANCE).await.ok()?;
    Some(listed[0]["Id"].as_str()?.to_owned())
}

/// The running container of a worker's task that `text` means. A worker knows its tasks by the
/// labels of their containers. Those that have ended count only by their ids, because their slots
/// may be on other hosts by now.
fn own_task<'a>(listed: &'a Value, text: &str, host: &str) -> Option<&'a Value> {
    let label = |found: &'a Value, name: &str| found["Labels"][name].as_str().unwrap_or_default();
    let is_named = |found: &&'a Value| {
        let (service, name) = (
            label(found, labels::SERVICE_NAME),
            label(found, labels::TASK_NAME),
        );
        let on_every_node = format!("{service}.{}.", label(found, labels::NODE_ID));
        name.starts_with(&format!("{text}."))
            || (name.starts_with(&on_every_node) && text == format!("{service}.{host}"))
    };
    let all = || listed.as_array().into_iter().flatten();
    let named = all()
        .filter(|found| found["State"] == "running")
        .find(is_named);
    let has_id = |found: &&'a Value| {
        let name = found["Names"][0].as_str().unwrap_or_default();
        let heir = name.rsplit_once('.').map(|(_, id)| id);
        heir.unwrap_or(label(found, labels::TASK_ID))
            .starts_with(text)
    };
    let mut by_id = all().filter(has_id);
    named.or_else(|| by_id.next().filter(|_| by_id.next().is_none()))
}

fn local(id: &Value, name: &Value) -> orch::Located {
    let name = name.as_str().unwrap_or_default().trim_start_matches('/');
    orch::Located {
        container: id.as_str().unwrap_or_default().to_owned(),
        name: name.to_owned(),
        host: host::name(),
    }
}

fn missing(member: &Member, text: &str) -> String {
    if member.manager.is_some() {
        return format!("no such task or container: {text}; \"orchctl service ps\" lists tasks");
    }
    let managers = member
        .remote_managers
        .iter()
        .map(|(_, at)| at.ip().to_string());
    format!(
        "no such task or container on this host: {text}. A worker can access only its own \
         containers; for tasks on other nodes, run this on a manager: {}",
        managers.collect::<Vec<_>>().join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(service: &str, slot: &str, task: &str, state: &str) -> Value {
        let labels = json!({
            labels::SERVICE_NAME: service,
            labels::TASK_NAME: format!("{service}.{slot}.{task}"),
            labels::TASK_ID: task,
            labels::NODE_ID: "node",
        });
        json!({ "Id": task, "State": state, "Labels": labels })
    }

    #[test]
    fn worker_finds_its_running_tasks_by_name_and_all_by_id() {
        let listed = json!([
            container("web", "1", "x1", "exited"),
            container("web", "20", "x2", "running"),
            container("agent", "node", "y1", "running"),
        ]);
        for (text, wanted) in [
            ("web", Some("x2")),
            ("web.20", Some("x2")),
            ("agent.n2", Some("y1")),
            ("x1", Some("x1")),
            ("web.1", None),
            ("web.2", None),
            ("web.n2", None),
            ("x", None),
        ] {
            let found = own_task(&listed, text, "n2").and_then(|found| found["Id"].as_str());
            assert_eq!(found, wanted, "{text}");
        }
    }
}
