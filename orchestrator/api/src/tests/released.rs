//! Programs that were written against an earlier release rely on its routes, on its answers, and on
//! how it read a spec. tests/golden/README.md says where the files of each release are from.

use std::path::Path;

use orch_core::store::State as Store;
use orchd_daemon::backup::Backup;
use serde_json::{Value, json};

use super::*;
use crate::convert::cluster::Authorities;
use crate::convert::node::Managers;
use crate::convert::services::{service, task};
use crate::convert::{cluster, file, network, node};

/// The commits of all releases.
const RELEASES: [&str; 6] = [
    "f15e996", "b183286", "da33f5c5", "62a85642", "a1800206", "9c00a3b6",
];

/// Routes of the first release that no engine has, or that an engine would answer for a swarm of
/// its own.
const ROUTES: &[(&str, &str)] = &[
    ("GET", "/orch/doctor"),
    ("GET", "/orch/net/drops"),
    ("GET", "/orch/net/tables"),
    ("POST", "/orch/net/tables"),
    ("GET", "/orch/net/flows"),
    ("GET", "/orch/net/services"),
    ("GET", "/orch/net/trace"),
    ("GET", "/orch/services/x/warnings"),
    ("GET", "/orch/why"),
    ("POST", "/orch/plan"),
    ("POST", "/orch/swarm/backup"),
    ("POST", "/orch/swarm/restore"),
    ("POST", "/orch/swarm/address"),
    ("POST", "/orch/secrets/x/replace"),
    ("POST", "/orch/configs/x/replace"),
    ("POST", "/swarm/init"),
    ("POST", "/swarm/join"),
    ("POST", "/swarm/leave"),
    ("POST", "/swarm/unlock"),
    ("GET", "/swarm"),
    ("POST", "/swarm/update"),
    ("GET", "/swarm/unlockkey"),
    ("GET", "/nodes"),
    ("GET", "/nodes/x"),
    ("DELETE", "/nodes/x"),
    ("POST", "/nodes/x/update"),
    ("GET", "/services"),
    ("POST", "/services/create"),
    ("GET", "/services/x"),
    ("DELETE", "/services/x"),
    ("POST", "/services/x/update"),
    ("GET", "/services/x/logs"),
    ("GET", "/tasks"),
    ("GET", "/tasks/x"),
    ("GET", "/tasks/x/logs"),
    ("GET", "/secrets"),
    ("POST", "/secrets/create"),
    ("GET", "/secrets/x"),
    ("DELETE", "/secrets/x"),
    ("POST", "/secrets/x/update"),
    ("GET", "/configs"),
    ("POST", "/configs/create"),
    ("GET", "/configs/x"),
    ("DELETE", "/configs/x"),
    ("POST", "/configs/x/update"),
];

/// A cluster that uses everything, and the answers of a release about it.
fn cluster_and_answers(release: &str) -> (Store, Value) {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests");
    let golden = |name| std::fs::read(tests.join("golden").join(release).join(name)).unwrap();
    let key = String::from_utf8(golden("swarm.key")).unwrap();
    let backup = Backup::open(&golden("swarm.backup"), &key.trim().parse().unwrap()).unwrap();
    let mut answers: Value = serde_json::from_slice(&golden("answers.json")).unwrap();
    let services = answers["/services"].as_array_mut().unwrap();
    services.iter_mut().for_each(show_stop_as_field);
    remove_declared_label(&mut answers);
    (backup.state, answers)
}

/// In 0.6.0, a project kept its own notes about a network in a label.
fn remove_declared_label(answer: &mut Value) {
    match answer {
        Value::Object(fields) => {
            fields.remove("orchctl.compose.declared");
            fields.values_mut().for_each(remove_declared_label);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_declared_label),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Up to 0.6.0, a stopped service had no replicas, and a label with their number.
fn show_stop_as_field(service: &mut Value) {
    for name in ["Spec", "PreviousSpec"] {
        let labels = service
            .get_mut(name)
            .and_then(|it| it["Labels"].as_object_mut());
        let Some(count) = labels.and_then(|it| it.remove("orchctl.compose.stopped-replicas"))
        else {
            continue;
        };
        let count: u64 = count.as_str().unwrap().parse().unwrap();
        service[name]["Mode"]["Replicated"]["Replicas"] = count.into();
        if name == "Spec" {
            service["Stopped"] = true.into();
        }
    }
}

/// The answers of this build about a cluster.
fn answers_now(state: &Store) -> Value {
    let of_cluster = state.cluster().unwrap();
    let (managers, authorities) = (Managers::default(), Authorities::of(of_cluster));
    json!({
        "/swarm": cluster::render_with_tokens(of_cluster),
        "/nodes": state.nodes().map(|n| node::render(n, &managers, &authorities)).collect::<Value>(),
        "/services": state.services().map(|s| service::render(s)).collect::<Value>(),
        "/tasks": state.tasks().map(|t| json!(task::render(t, state))).collect::<Value>(),
        "/networks": state.networks().map(|n| network::render(n)).collect::<Value>(),
        "/files": state.files().map(|f| file::render(f)).collect::<Value>(),
    })
}

/// Finds where an answer lacks a field of the release, or has another value there: fields may only
/// have been added.
fn differences(old: &Value, new: &Value, place: &str, found: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (name, old) in old {
                let new = new.get(name).unwrap_or(&Value::Null);
                differences(old, new, &format!("{place}/{name}"), found);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                differences(old, new, &format!("{place}/{index}"), found);
            }
        }
        _ if old == new => {}
        _ => found.push(format!("{place}: {old} is {new}")),
    }
}

#[test]
fn answers_keep_every_field_of_each_release() {
    for release in RELEASES {
        let (state, answers) = cluster_and_answers(release);
        let mut found = Vec::new();
        differences(&answers, &answers_now(&state), release, &mut found);
        assert!(found.is_empty(), "{found:#?}");
    }
}

#[test]
fn service_specs_of_each_release_are_read_with_the_same_meaning() {
    for release in RELEASES {
        let (state, answers) = cluster_and_answers(release);
        let shown = answers["/services"].as_array().unwrap();
        for (stored, shown) in state.services().zip(shown) {
            let decoded = service::decode(&shown["Spec"]).unwrap();
            assert_eq!(decoded, stored.spec, "{release}");
        }
    }
}

#[tokio::test]
async fn every_route_of_the_first_release_still_exists() {
    let host = Host::start().await;
    for (method, path) in ROUTES {
        let response = host.ask(method, path, "").await;
        let (status, server) = (response.status(), StatusCode::SERVICE_UNAVAILABLE);
        if ![StatusCode::NOT_FOUND, server].contains(&status) {
            continue;
        }
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let answer = String::from_utf8_lossy(&body);
        let forwarded = path.starts_with("/orch") && answer.contains("no-engine.sock");
        let lost = answer.contains("page not found") || forwarded;
        assert!(!lost, "{method} {path}: {status} {answer}");
    }
    host.lifecycle.stop().await.unwrap();
}
