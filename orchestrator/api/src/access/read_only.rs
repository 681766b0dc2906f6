//! The API for clients with the read-only token: the lists and objects of the swarm, without the
//! values that are often passwords.

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use futures_util::StreamExt as _;
use http::header::{CONTENT_TYPE, UPGRADE};
use http::{Method, Request};
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::access::redact::{HIDDEN, hide_cause, hide_error};
use crate::access::token::{self, Token};
use crate::engine::proxy;
use crate::error::ApiError;

/// The kinds of objects that may be listed and inspected. `/swarm` has the join tokens, and the
/// engine's objects have variables in places that orchd does not know.
const KINDS: [&str; 6] = [
    "configs", "networks", "nodes", "secrets", "services", "tasks",
];

/// Passes what may be read on to `api`.
pub fn router(api: Router, token: Token) -> Router {
    let router = Router::new().fallback(answer).with_state(api);
    router.layer(from_fn_with_state(token, token::require))
}

async fn answer(State(api): State<Router>, request: Request<Body>) -> Result<Response, ApiError> {
    let (method, path) = (request.method(), request.uri().path());
    if !may_read(method, path) || request.headers().contains_key(UPGRADE) {
        return Err(ApiError::forbidden(format!(
            "the read-only token does not allow {method} {path}: use a client certificate"
        )));
    }
    let Ok(answer) = api.oneshot(request).await;
    let kind = answer.headers().get(CONTENT_TYPE);
    if !kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/json")) {
        return Ok(answer);
    }
    let (head, body) = answer.into_parts();
    let mut pending = Vec::new();
    let pieces = body.into_data_stream().map(move |piece| {
        pending.extend_from_slice(&piece?);
        Ok::<_, axum::BoxError>(take_objects(&mut pending)?)
    });
    Ok(proxy::reframed(head, Body::from_stream(pieces)))
}

fn may_read(method: &Method, path: &str) -> bool {
    // The engine decodes and cleans paths, and could take other characters for another path.
    let is_name = |name: &str| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_plain)
    };
    match path.split('/').skip(1).collect::<Vec<_>>()[..] {
        ["_ping"] => [Method::GET, Method::HEAD].contains(method),
        _ if method != Method::GET => false,
        ["version"] => true,
        [kind] => KINDS.contains(&kind),
        [kind, name] => KINDS.contains(&kind) && is_name(name),
        _ => false,
    }
}

/// Removes the complete objects from the beginning of an object or a list of them, and returns them
/// with their values hidden. So a long list is never in memory as a whole.
fn take_objects(pending: &mut Vec<u8>) -> Result<Bytes, serde_json::Error> {
    let (mut shown, mut rest) = (Vec::new(), pending.as_slice());
    while let Some((first, after)) = rest.split_first() {
        if *first != b'{' {
            shown.push(*first);
            rest = after;
            continue;
        }
        let mut objects = serde_json::Deserializer::from_slice(rest).into_iter::<Value>();
        match objects.next() {
            Some(Ok(mut object)) => {
                hide(&mut object);
                serde_json::to_writer(&mut shown, &object)?;
                rest = &rest[objects.byte_offset()..];
            }
            Some(Err(error)) if !error.is_eof() => return Err(error),
            Some(Err(_)) | None => break,
        }
    }
    *pending = rest.to_vec();
    Ok(shown.into())
}

/// Hides the values of variables, of configs, of drivers' options, and commands: stack files put
/// variables into these. Errors quote them.
fn hide(value: &mut Value) {
    if let Some(list) = value.as_array_mut() {
        return list.iter_mut().for_each(hide);
    }
    let Some(fields) = value.as_object_mut() else {
        return;
    };
    fields.shift_remove("Data");
    for (name, value) in fields {
        match name.as_str() {
            // Their names are the user's, and tools select by them.
            "Labels" => {}
            "Env" => {
                for variable in value.as_array_mut().into_iter().flatten() {
                    let name = variable.as_str().and_then(|text| text.split('=').next());
                    *variable = json!(format!("{}={HIDDEN}", name.unwrap_or_default()));
                }
            }
            "Command" | "Args" | "Test" if value.is_array() => *value = json!([HIDDEN]),
            "Options" | "DriverOpts" if value.is_object() => {
                for (_, option) in value.as_object_mut().into_iter().flatten() {
                    *option = json!(HIDDEN);
                }
            }
            "Err" | "Error" if value.is_string() => {
                *value = json!(value.as_str().map(hide_error));
            }
            "Message" if value.is_string() => *value = json!(value.as_str().map(hide_cause)),
            _ => hide(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_allows_only_reading_the_objects_of_the_swarm() {
        for path in [
            "/_ping",
            "/version",
            "/tasks",
            "/services/web",
            "/nodes/n1.example",
        ] {
            assert!(may_read(&Method::GET, path), "{path}");
            assert!(!may_read(&Method::DELETE, path), "{path}");
        }
        for path in [
            "/swarm",
            "/info",
            "/containers/json",
            "/services/web/logs",
            "/networks/..",
            "/networks/..%2Fcontainers%2Fjson",
            "//services",
            "/services/",
            "",
        ] {
            assert!(!may_read(&Method::GET, path), "{path}");
        }
    }

    #[test]
    fn values_are_hidden_wherever_a_list_is_split() {
        let task = json!({
            "ContainerSpec": {
                "Env": ["A=secret=1", "B"],
                "Args": ["secret"],
                "Healthcheck": {"Test": ["CMD", "secret"]},
                "Mounts": [{"VolumeOptions": {"DriverConfig": {"Options": {"o": "secret"}}}}],
            },
            "LogDriver": {"Name": "splunk", "Options": {"token": "secret"}},
        });
        let service = json!({
            "Spec": {"Labels": {"Data": "shown"}, "TaskTemplate": task},
            "PreviousSpec": {"TaskTemplate": task},
            "Status": {"Err": "mount tmpfs:/x, data: secret=1: invalid argument"},
            "ServiceStatus": {"Error": "task: non-zero exit (127): secret"},
            "UpdateStatus": {"Message": "update paused; it cannot be rolled back: secret"},
        });
        let list =
            json!([service, {"Spec": {"Data": "secret"}}, {"Options": {"password": "secret"}}])
                .to_string();
        for size in [1, 7, list.len()] {
            let (mut pending, mut shown) = (Vec::new(), Vec::new());
            for piece in list.as_bytes().chunks(size) {
                pending.extend(piece);
                shown.extend(take_objects(&mut pending).unwrap());
            }
            let shown: Value = serde_json::from_slice(&shown).unwrap();
            assert!(!shown.to_string().contains("secret"), "{shown}");
            let spec = &shown[0]["Spec"];
            assert_eq!(spec["Labels"]["Data"], "shown");
            assert_eq!(
                spec["TaskTemplate"]["ContainerSpec"]["Env"][0],
                "A=(hidden)"
            );
        }
    }
}
