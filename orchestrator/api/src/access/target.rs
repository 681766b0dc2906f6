//! Keeps callers with a list of stacks to the objects of these stacks.
//!
//! The path is rewritten with the object's full id, so that the handler and the engine act on the
//! object that was checked, whatever else its name could mean to them.

use axum::body::Body;
use http::{Request, StatusCode};
use orch_core::control::{
    StackPart, find_container, find_file, find_network, find_service, find_task,
};
use orch_core::store::State;
use serde_json::{Map, Value};

use crate::access::caller::Caller;
use crate::access::table::{Action, Effect, Match, Target};
use crate::context::Api;
use crate::convert::network::{is_bridge, is_host};
use crate::engine::proxy;
use crate::engine::upstream::DESCRIPTION_LIMIT;
use crate::error::ApiError;
use crate::wire::extract;
use crate::wire::version::set_path;

/// Characters of an engine's ids.
const ID: usize = 64;
/// The fields of an exec that keep the container's isolation.
const EXEC_FIELDS: [&str; 12] = [
    "AttachStderr",
    "AttachStdin",
    "AttachStdout",
    "Cmd",
    "ConsoleSize",
    "Container",
    "Detach",
    "DetachKeys",
    "Env",
    "Tty",
    "User",
    "WorkingDir",
];

/// Fails unless the caller may reach the object that a request is about.
pub async fn confine(
    api: &Api,
    caller: &Caller,
    found: &Match,
    mut request: Request<Body>,
) -> Result<Request<Body>, ApiError> {
    // A viewer of the whole cluster may read the logs of tasks, but not of other containers.
    let is_confined = |target: &Target| {
        !caller.sees_all() || (*target == Target::Container && !caller.may_use_engine())
    };
    let Some(target) = found.route.target.filter(is_confined) else {
        return Ok(request);
    };
    let (manager, is_shell) = (api.manager()?, found.route.effect == Effect::Shell);
    let name = match target == Target::Exec {
        true => container_of_exec(api, &found.parameter).await?,
        false => found.name().into_owned(),
    };
    let check = || check(&manager.state(), caller, (target, is_shell), &name);
    let id = match check() {
        Ok(id) => id,
        // Another manager may have created the object a moment ago.
        Err(_) => {
            manager.catch_up().await;
            check()?
        }
    };
    if let Some(id) = id {
        let path = found.path_with(request.uri().path(), &id);
        set_path(&mut request, &path)?;
    }
    if found.route.remote != Some(Action::CreateExec) {
        return Ok(request);
    }
    let (head, body) = request.into_parts();
    let body = extract::parse(&head.headers, &extract::read(body).await?)?;
    Ok(proxy::with_json(head, &plain_exec(&body)?))
}

/// Returns the id for the path, unless that stays as it is.
fn check(
    state: &State,
    caller: &Caller,
    (target, is_shell): (Target, bool),
    name: &str,
) -> Result<Option<String>, ApiError> {
    let (kind, is_seen, id) = match target {
        Target::Service => {
            let service = find_service(state, name)?;
            (
                "service",
                caller.scope().has(&service.spec.labels),
                Some(service.id.to_string()),
            )
        }
        Target::Task => {
            let task = find_task(state, name)?;
            (
                "task",
                caller.sees_task(state, &task),
                Some(task.id.to_string()),
            )
        }
        Target::Network if is_host(name) || is_bridge(name) => {
            let what = format!("the {name} network needs the role operator");
            return Err(ApiError::field("TaskTemplate.Networks", what));
        }
        Target::Network => {
            let network = find_network(state, name)?;
            if !caller.sees_network(&network) {
                return Err(ApiError::field(
                    "TaskTemplate.Networks",
                    format!("the shared network {name} needs a token with --network {name}"),
                ));
            }
            ("network", true, Some(network.id.to_string()))
        }
        Target::File(kind) => {
            let file = find_file(state, kind, name)?;
            (
                kind.as_str(),
                caller.sees_file(&file),
                Some(file.id.to_string()),
            )
        }
        Target::Stack => {
            caller
                .actor()
                .authorize_part(state, name, StackPart::Name)?;
            ("stack", caller.scope().has_stack(Some(name)), None)
        }
        Target::Container | Target::Exec => {
            let missing = || not_found(format!("No such container: {name}"));
            let found = find_container(state, name).ok_or_else(missing)?;
            let is_seen = caller.sees_task(state, found.task);
            if is_seen && is_shell {
                caller.actor().authorize_shell(state, found.task)?;
            }
            (
                "container",
                is_seen,
                (target == Target::Container).then(|| found.id.to_owned()),
            )
        }
    };
    is_seen
        .then_some(id)
        .ok_or_else(|| caller.outside(&format!("{kind} {name}")))
}

fn not_found(message: String) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, message)
}

/// The id of an exec on another node ends with its container's, which that node verifies.
async fn container_of_exec(api: &Api, exec: &str) -> Result<String, ApiError> {
    let missing = || not_found(format!("No such exec instance: {exec}"));
    if ![ID, 2 * ID].contains(&exec.len()) || !exec.bytes().all(|it| it.is_ascii_hexdigit()) {
        return Err(missing());
    }
    let (own, container) = exec.split_at(ID);
    let path = format!("/exec/{own}/json");
    let local = async || api.upstream.get_within(&path, DESCRIPTION_LIMIT).await;
    if container.is_empty() {
        return Ok(local().await?["ContainerID"]
            .as_str()
            .ok_or_else(missing)?
            .to_owned());
    }
    // For a container of this node, the engine gets only the first half, and nobody else checks it.
    let (member, manager) = api.managing_member()?;
    let is_local =
        find_container(&manager.state(), container).is_some_and(|it| *it.node == member.node_id);
    match is_local && local().await?["ContainerID"] != container {
        true => Err(missing()),
        false => Ok(container.to_owned()),
    }
}

/// The body of an exec with only the fields that were checked. The engine never sees the client's
/// own bytes, in which it might find other fields.
fn plain_exec(body: &Value) -> Result<Value, ApiError> {
    let mut plain = Map::new();
    for (name, value) in body.as_object().into_iter().flatten() {
        match EXEC_FIELDS
            .iter()
            .find(|known| known.eq_ignore_ascii_case(name))
        {
            Some(known) => drop(plain.insert((*known).to_owned(), value.clone())),
            None if matches!(value, Value::Null | Value::Bool(false)) => {}
            None => return Err(ApiError::field(name, "this option needs the role operator")),
        }
    }
    Ok(plain.into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn exec_cannot_be_privileged_in_any_spelling() {
        let body = json!({"cmd": ["sh"], "Privileged": false, "Tty": true});
        assert_eq!(plain_exec(&body), Ok(json!({"Cmd": ["sh"], "Tty": true})));
        for name in ["Privileged", "PRIVILEGED", "Newer"] {
            let refusal = plain_exec(&json!({name: true})).unwrap_err();
            assert!(refusal.to_string().starts_with(name), "{refusal}");
        }
    }
}
