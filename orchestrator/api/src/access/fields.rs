//! Removes from a response what viewers must not see. Only the fields in `fields.txt` remain, so a
//! new field is hidden until it is listed there.

use std::collections::HashMap;
use std::sync::LazyLock;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures_util::StreamExt as _;
use serde_json::{Value, json};

use crate::engine::proxy;
use crate::redact::{HIDDEN, hide_cause, hide_command, hide_error};

/// The fields of a type, each with its own type.
type Fields = HashMap<&'static str, &'static str>;

/// The type of a text, a number, a switch, or a list of these.
const PLAIN: &str = "Texts";

static TYPES: LazyLock<HashMap<&'static str, Fields>> = LazyLock::new(|| {
    let lines = include_str!("fields.txt").lines();
    let words = lines
        .filter(|line| !line.starts_with('#'))
        .flat_map(str::split_whitespace);
    let (mut types, mut current) = (HashMap::<_, Fields>::new(), "");
    for word in words {
        match word.strip_suffix(':') {
            Some(name) => current = name,
            None => {
                let (field, kind) = word.split_once('=').unwrap_or((word, PLAIN));
                types.entry(current).or_default().insert(field, kind);
            }
        }
    }
    types
});

/// The response with only the listed fields of `kind`. It may be an object, a list or a stream.
pub fn keep_listed(kind: &'static str, response: Response) -> Response {
    if !response.status().is_success() {
        return response;
    }
    let (head, body) = response.into_parts();
    // A list of texts has no fields, and its braces are not those of objects.
    if kind == PLAIN {
        return Response::from_parts(head, body);
    }
    let mut pending = Vec::new();
    let pieces = body.into_data_stream().map(move |piece| {
        pending.extend_from_slice(&piece?);
        Ok::<_, axum::BoxError>(take_objects(kind, &mut pending)?)
    });
    proxy::reframed(head, Body::from_stream(pieces))
}

/// Removes the complete objects from the beginning of an object or a list of them, and returns them
/// with their listed fields. So a long list is never in memory as a whole.
fn take_objects(kind: &str, pending: &mut Vec<u8>) -> Result<Bytes, serde_json::Error> {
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
                filter(kind, &mut object);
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

fn filter(kind: &str, value: &mut Value) {
    match (kind, &mut *value) {
        (_, Value::Null) | ("Map", _) => {}
        ("Hidden", _) => *value = json!([HIDDEN]),
        (_, Value::Array(items)) => items.iter_mut().for_each(|item| filter(kind, item)),
        ("Variable", Value::String(text)) => {
            *text = format!("{}={HIDDEN}", text.split('=').next().unwrap_or_default());
        }
        ("Error", Value::String(text)) => *text = hide_error(text),
        ("Message", Value::String(text)) => *text = hide_cause(text),
        ("Labels", Value::Object(labels)) => {
            for (label, value) in labels {
                *value = json!(hide_command(label, value.as_str().unwrap_or_default()));
            }
        }
        ("Options", Value::Object(options)) => {
            options.values_mut().for_each(|it| *it = json!(HIDDEN))
        }
        (_, Value::Object(fields)) => {
            let listed = TYPES.get(kind);
            fields.retain(|name, value| {
                let own = listed.and_then(|it| it.get(name.as_str()).or(it.get("*")));
                own.inspect(|kind| filter(kind, value)).is_some()
            });
        }
        (PLAIN, _) => {}
        (_, _) => *value = Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use orchd_cluster::fixtures;
    use proptest::prelude::*;

    use super::*;
    use crate::access::table;
    use crate::convert::network;
    use crate::convert::services::{any_spec, service, task};

    const BUILT_IN: [&str; 8] = [
        PLAIN, "Map", "Labels", "Hidden", "Variable", "Error", "Message", "Options",
    ];

    fn shown(kind: &str, mut value: Value) -> Value {
        filter(kind, &mut value);
        value
    }

    /// The value with all its fields, but without their contents.
    fn outline(value: &Value) -> Value {
        match value {
            Value::Object(fields) => fields
                .iter()
                .map(|(name, it)| (name.clone(), outline(it)))
                .collect(),
            Value::Array(items) => items
                .iter()
                .filter(|it| it.is_object())
                .map(outline)
                .collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                json!(value.is_null())
            }
        }
    }

    #[test]
    fn every_type_that_is_used_is_defined() {
        let of_routes = table::api().filter_map(|route| Some(route.fields?.0));
        for kind in TYPES
            .values()
            .flat_map(|it| it.values().copied())
            .chain(of_routes)
        {
            assert!(
                TYPES.contains_key(kind) || BUILT_IN.contains(&kind),
                "{kind}"
            );
        }
    }

    #[test]
    fn field_that_is_not_listed_is_hidden_at_any_depth() {
        let service =
            json!({"New": 1, "ID": {"New": 1}, "Spec": {"Name": "a", "New": 1}, "Endpoint": "x"});
        let expected = json!({"ID": {}, "Spec": {"Name": "a"}, "Endpoint": null});
        assert_eq!(shown("Service", service), expected);
    }

    #[test]
    fn tasks_and_networks_keep_the_fields_that_the_read_only_token_has_always_had() {
        let state = fixtures::state();
        let tasks = state
            .tasks()
            .map(|it| ("Task", json!(task::render(it, &state))));
        for (kind, full) in tasks.chain(state.networks().map(|it| ("Network", network::render(it))))
        {
            assert_eq!(outline(&shown(kind, full.clone())), outline(&full));
        }
    }

    proptest! {
        #[test]
        fn services_keep_the_fields_that_it_has_always_had(spec in any_spec::service_spec()) {
            let service = orch_core::objects::Service { spec, ..fixtures::service(1, "web") };
            let full = service::render_with_defaults(&service);
            prop_assert_eq!(outline(&shown("Service", full.clone())), outline(&full));
        }
    }

    #[test]
    fn values_are_hidden_wherever_a_list_is_split() {
        let task = json!({
            "ContainerSpec": {
                "Env": ["A=secret=1", "B"],
                "Args": ["secret"],
                "Labels": {"orch.post-start": "secret", "orch.pre-stop": "secret"},
                "Healthcheck": {"Test": ["CMD", "secret"]},
                "Mounts": [{"VolumeOptions": {"DriverConfig": {"Options": {"o": "secret"}}}}],
            },
            "LogDriver": {"Name": "splunk", "Options": {"token": "secret"}},
        });
        let labels = json!({
            "Data": "shown",
            "orch.endpoint.primary": "exec:redis-cli -a secret role",
            "orch.volumes.backup.hook": "mysqldump -psecret",
        });
        let service = json!({
            "Spec": {"Labels": labels, "TaskTemplate": task},
            "PreviousSpec": {"Labels": labels, "TaskTemplate": task},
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
                shown.extend(take_objects("Service", &mut pending).unwrap());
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
