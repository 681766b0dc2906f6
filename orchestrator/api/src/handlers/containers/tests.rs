//! Requests for the engine, and its answers for clients.

use std::sync::{Arc, Mutex};

use http::HeaderValue;
use http::header::TRANSFER_ENCODING;
use orchd_cluster::fixtures;
use orchd_node::engine::{DRIVER, NETWORK_ID_OPTION};

use super::*;

/// A cluster with the network `sandbox`.
fn known() -> (Known, String) {
    let networks: Vec<_> = fixtures::state().networks().cloned().collect();
    let known = Known {
        networks,
        state: None,
    };
    let id = known.named("sandbox").unwrap().id.to_string();
    (known, id)
}

/// An engine that has the network under another name, beside one of its own.
fn listed(id: &str) -> EngineNetworks {
    let options = json!({ NETWORK_ID_OPTION: id });
    EngineNetworks(vec![
        json!({ "Name": "sandbox", "Id": "e1", "Driver": "bridge" }),
        json!({ "Name": "sandbox.1", "Id": "e2", "Driver": DRIVER, "Options": options }),
    ])
}

#[test]
fn cluster_network_names_are_translated_between_clients_and_the_engine() {
    let (known, id) = known();
    let listed = listed(&id);
    let network = known.named("sandbox").unwrap();
    let meant =
        [&id, &id[..12]].map(|text| (text.to_owned(), (&**network, "sandbox.1".to_owned())));
    let mut body = json!({
        "HostConfig": { "NetworkMode": id },
        "NetworkingConfig": { "EndpointsConfig": { &id[..12]: { "Aliases": ["a"] }, "b": null } },
    });
    name_networks(&Meant::from(meant), &mut body);
    assert_eq!(body["HostConfig"]["NetworkMode"], "sandbox.1");
    let endpoints = json!({ "sandbox.1": { "Aliases": ["a"] }, "b": null });
    assert_eq!(body["NetworkingConfig"]["EndpointsConfig"], endpoints);
    for (mut asked, named) in [
        (json!([id]), json!(["sandbox.1"])),
        (json!({ &id: true }), json!({ "sandbox.1": true })),
    ] {
        name_asked(&known, &listed, &mut asked);
        assert_eq!(asked, named);
    }
    let container = |name: &str, id: &str| {
        let networks = json!({ "Networks": { name: { "NetworkID": id } } });
        json!([{ "HostConfig": { "NetworkMode": name }, "NetworkSettings": networks }]).to_string()
    };
    let shown = |containers: &str| {
        completed(
            &known,
            &listed,
            &ContainerPorts::new(),
            containers.as_bytes(),
        )
    };
    let expected = Some(container("sandbox", &id));
    assert_eq!(shown(&container("sandbox.1", "e2")), expected);
    assert_eq!(shown(&container("sandbox.1", "")), expected);
    assert_eq!(shown(&container("sandbox", "e1")), None);
    assert_eq!(shown("{}"), None);
}

#[test]
fn container_on_a_cluster_network_uses_its_gateway_for_dns_unless_servers_are_given() {
    let (known, _) = known();
    let network = known.named("sandbox").unwrap();
    let meant = Meant::from([("sandbox".to_owned(), (&**network, "sandbox".to_owned()))]);
    let gateway = network.subnets[0].gateway;
    let servers = |network: &str, given: Value| {
        let mut body = json!({ "HostConfig": { "NetworkMode": network, "Dns": given } });
        ask_gateway(&meant, &mut body);
        body["HostConfig"]["Dns"].clone()
    };
    assert_eq!(servers("sandbox", json!(null)), json!([gateway]));
    assert_eq!(servers("sandbox", json!([])), json!([gateway]));
    assert_eq!(servers("sandbox", json!(["9.9.9.9"])), json!(["9.9.9.9"]));
    assert_eq!(servers("bridge", json!([])), json!([]));
}

#[tokio::test]
async fn container_start_waits_until_the_engine_has_its_network_and_is_sent_once() {
    let (known, id) = known();
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("engine.sock");
    let listener = tokio::net::UnixListener::bind(&socket).unwrap();
    let asked = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&asked);
    // The engine gets the network after it was asked twice.
    let engine = axum::Router::new().fallback(async move |request: Request<Body>| {
        let path = request.uri().path().trim_start_matches("/v1.51").to_owned();
        let mut seen = seen.lock().unwrap();
        seen.push(path.clone());
        let has_it = seen.iter().filter(|path| *path == "/networks").count() > 2;
        let answer = match path.as_str() {
            "/containers/c/json" => json!({ "NetworkSettings": { "Networks": { "sandbox": {} } } }),
            "/networks" if has_it => {
                let options = json!({ NETWORK_ID_OPTION: id });
                json!([{ "Name": "sandbox", "Driver": DRIVER, "Options": options }])
            }
            "/networks" => json!([]),
            "/version" => json!({ "ApiVersion": "1.51" }),
            _ if has_it => return (StatusCode::NO_CONTENT, String::new()),
            _ => {
                let words = json!({ "message": "network sandbox not found" });
                return (StatusCode::NOT_FOUND, words.to_string());
            }
        };
        (StatusCode::OK, answer.to_string())
    });
    let serving = tokio::spawn(async move { axum::serve(listener, engine).await });
    let request = Request::post("/containers/c/start").body(Body::empty());
    let answer = start_once(&Upstream::new(&socket), &known, request.unwrap()).await;
    serving.abort();
    assert_eq!(answer.unwrap().status(), StatusCode::NO_CONTENT);
    let asked = asked.lock().unwrap();
    let starts = asked.iter().filter(|path| path.ends_with("/start"));
    assert_eq!(starts.count(), 1, "{asked:?}");
}

#[test]
fn rewritten_answer_loses_the_transfer_encoding_header_of_the_engine() {
    let mut answer = Response::new(());
    let chunked = HeaderValue::from_static("chunked");
    answer.headers_mut().insert(TRANSFER_ENCODING, chunked);
    let (head, ()) = answer.into_parts();
    let shown = proxy::reframed(head, "{}");
    assert!(!shown.headers().contains_key(TRANSFER_ENCODING));
}

#[test]
fn container_request_without_networks_is_not_changed() {
    for body in [
        json!({ "Image": "a" }),
        json!({ "HostConfig": 1, "NetworkingConfig": [] }),
        json!([]),
        json!({ "HostConfig": { "NetworkMode": "none" } }),
    ] {
        let mut named = body.clone();
        name_networks(&Meant::new(), &mut named);
        assert_eq!(take_further_networks(&mut named), Map::new());
        assert_eq!(named, body);
    }
}

#[test]
fn old_engine_gets_one_network_with_a_new_container_and_the_others_afterwards() {
    let ends = |names: &[&str]| {
        let ends = names.iter().map(|name| ((*name).to_owned(), json!({})));
        Value::Object(ends.collect())
    };
    let mut body = json!({
        "HostConfig": { "NetworkMode": "b" },
        "NetworkingConfig": { "EndpointsConfig": ends(&["a", "b", "c"]) },
    });
    let further = take_further_networks(&mut body);
    assert_eq!(Value::Object(further), ends(&["a", "c"]));
    assert_eq!(body["NetworkingConfig"]["EndpointsConfig"], ends(&["b"]));
}

#[test]
fn options_too_new_for_an_old_engine_are_rewritten_or_refused() {
    let mut body = json!({
        "HostConfig": { "NetworkMode": "b", "Mounts": [{ "Type": "bind" }] },
        "Healthcheck": { "StartInterval": 0 },
        "NetworkingConfig": { "EndpointsConfig": { "b": { "MacAddress": "02:00:00:00:00:01" } } },
    });
    adjust_for_old_engine(&mut body).unwrap();
    assert_eq!(body["MacAddress"], "02:00:00:00:00:01");
    body["Healthcheck"]["StartInterval"] = json!(5);
    assert!(adjust_for_old_engine(&mut body).is_err());
    let options = json!({ "ReadOnlyForceRecursive": true });
    let mut body = json!({ "HostConfig": { "Mounts": [{ "BindOptions": options }] } });
    assert!(adjust_for_old_engine(&mut body).is_err());
}

#[test]
fn unknown_network_is_recognised_in_old_and_new_engine_errors() {
    let unknown = |words: &str| unknown_network(json!({ "message": words }).to_string().as_bytes());
    let front = Some("front".to_owned());
    assert_eq!(unknown("network front not found"), front);
    let since_28 = "failed to set up container networking: network front not found";
    assert_eq!(unknown(since_28), front);
    assert_eq!(unknown("no such container: x"), None);
}
