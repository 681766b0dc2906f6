//! Which changes a deployment makes, and its requests to a daemon that already has a service
//! `shop_migrate`.

use std::sync::{Arc, Mutex};

use clap::Parser as _;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::args::Cli;
use crate::commands;

type Asked = Arc<Mutex<Vec<String>>>;

/// Reads a whole request, and returns its first line.
async fn request(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&bytes).to_lowercase();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head.split("content-length: ").nth(1);
            let length = length.and_then(|rest| rest.lines().next()?.parse().ok());
            if body.len() >= length.unwrap_or(0) {
                break;
            }
        }
        assert_ne!(stream.read_buf(&mut bytes).await.unwrap(), 0);
    }
    let text = String::from_utf8_lossy(&bytes);
    text.lines().next().unwrap_or_default().to_owned()
}

/// A daemon that has one service, in this mode, until it is removed. Outside of the stack, it has
/// the networks `plain` and `safe`.
/// Its nodes are `up` and `lost`, and the `tasks` never change.
async fn daemon(mode: Value, tasks: Value, asked: Asked) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("tcp://{}", listener.local_addr().unwrap());
    let spec = json!({ "Name": "shop_migrate", "Mode": mode });
    let mut services = json!([{ "ID": "old", "Version": { "Index": 1 }, "Spec": spec }]);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let line = request(&mut stream).await;
            let answer = match line.as_str() {
                line if line.starts_with("DELETE ") => {
                    services = json!([]);
                    json!({})
                }
                line if line.starts_with("POST ") => json!({ "ID": "new" }),
                line if line.contains("/caller") => json!({ "MayUseEngine": true }),
                line if line.contains("/services?") => services.clone(),
                line if line.starts_with("GET /networks ") => json!([
                    { "Name": "plain", "Driver": "overlay" },
                    { "Name": "safe", "Driver": "overlay", "Options": { "encrypted": "" } },
                ]),
                line if line.starts_with("GET /networks/") => json!({ "Scope": "swarm" }),
                line if line.contains("/tasks?") => tasks.clone(),
                line if line.contains("/nodes") => json!([
                    { "ID": "up", "Status": { "State": "ready" } },
                    { "ID": "lost", "Status": { "State": "down" } },
                ]),
                _ => json!([]),
            };
            if !line.starts_with("GET ") {
                // Without the API version and the query.
                let path = line.split(['?', ' ']).nth(1).unwrap();
                let path = path.trim_start_matches('/');
                let verb = line.split(' ').next().unwrap();
                asked.lock().unwrap().push(format!("{verb} {path}"));
            }
            let answer = answer.to_string();
            let head = format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
                answer.len()
            );
            stream.write_all((head + &answer).as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        }
    });
    address
}

/// Deploys the service in another mode; returns the requests that change something, and the error.
async fn deploy(before: Value, now: &str) -> (Vec<String>, Option<String>) {
    let text = format!("services: {{migrate: {{image: x, deploy: {{mode: {now}}}}}}}");
    deploy_file(before, &text).await
}

/// Deploys a file with this text; returns the requests that change something, and the error.
async fn deploy_file(before: Value, text: &str) -> (Vec<String>, Option<String>) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("shop.yml");
    std::fs::write(&file, text).unwrap();
    let asked = Asked::default();
    let address = daemon(before, json!([]), Arc::clone(&asked)).await;
    let file = file.display().to_string();
    let words = [
        "orchctl", "-H", &address, "stack", "deploy", "-c", &file, "shop",
    ];
    let deployed = commands::run(Cli::try_parse_from(words).unwrap()).await;
    let asked = asked.lock().unwrap().clone();
    (asked, deployed.err().map(|error| error.to_string()))
}

#[tokio::test]
async fn service_that_becomes_a_job_is_removed_and_created_again() {
    let replicated = json!({ "Replicated": { "Replicas": 1 } });
    let (asked, error) = deploy(replicated.clone(), "replicated-job").await;
    assert_eq!(error, None);
    let expected = [
        "POST networks/create",
        "DELETE services/old",
        "POST services/create",
    ];
    assert_eq!(asked, expected);

    let (asked, error) = deploy(replicated.clone(), "replicated").await;
    assert_eq!(error, None);
    assert_eq!(asked, ["POST networks/create", "POST services/old/update"]);

    // A service is not removed for another mode: until the new one runs, its clients would get no
    // answer.
    let (asked, error) = deploy(replicated, "global").await;
    assert_eq!(asked, [""; 0]);
    let error = error.unwrap();
    assert!(
        error.contains("`orchctl service rm shop_migrate` first"),
        "{error}"
    );
}

#[tokio::test]
async fn plain_network_that_is_declared_as_encrypted_stops_the_deployment_before_any_change() {
    let deploy = async |network: &str| {
        let network = format!("{{{network}, driver_opts: {{encrypted: ''}}}}");
        let text = format!("services: {{migrate: {{image: x}}}}\nnetworks: {{default: {network}}}");
        deploy_file(json!({ "Replicated": { "Replicas": 1 } }), &text).await
    };
    for network in ["name: plain", "name: plain, external: true"] {
        let (asked, error) = deploy(network).await;
        assert_eq!(asked, [""; 0]);
        let error = error.unwrap();
        let command = "`orchctl network update --encrypted plain`";
        assert!(error.contains(command), "{error}");
    }
    for network in ["name: new", "name: safe, external: true"] {
        let (_, error) = deploy(network).await;
        assert_eq!(error, None, "{network}");
    }
}

#[test]
fn warning_about_privileges_appears_only_if_all_hosts_refuse_them() {
    let host = |refuses_privileges: bool| Suitability {
        obstacles: vec!["it is drained".to_owned()],
        refuses_privileges,
        ..Suitability::default()
    };
    let (refuses, allows) = (host(true), host(false));
    assert!(!all_refuse_privileges(&[]));
    assert!(all_refuse_privileges(std::slice::from_ref(&refuses)));
    assert!(!all_refuse_privileges(&[refuses, allows]));
}

#[test]
fn image_that_is_not_resolved_again_keeps_its_digest_and_platforms() {
    let read = |spec: Value| -> ServiceSpec { serde_json::from_value(spec).unwrap() };
    let before = read(json!({
        "Labels": { IMAGE: "redis" },
        "TaskTemplate": {
            "ContainerSpec": { "Image": "redis@sha256:ab" },
            "Placement": { "Platforms": [{ "OS": "linux" }] },
            "ForceUpdate": 2,
        },
    }));
    let file = |image: &str| {
        let container = json!({ "ContainerSpec": { "Image": image } });
        read(json!({ "Labels": { IMAGE: image }, "TaskTemplate": container }))
    };
    for (image, resolve, asks) in [
        ("redis", ResolveImage::Always, true),
        ("redis", ResolveImage::Changed, false),
        ("redis", ResolveImage::Never, false),
        ("nginx", ResolveImage::Changed, true),
        ("nginx", ResolveImage::Never, false),
    ] {
        let mut spec = file(image);
        assert_eq!(keep_what_is_known(&mut spec, &before, resolve), asks);
        let mut expected = file(image);
        expected.task_template.force_update = 2;
        if image == "redis" && !asks {
            expected.task_template = before.task_template.clone();
        }
        assert_eq!(spec, expected, "{image} {resolve:?}");
    }
}

fn job_stack() -> Stack {
    let bytes = b"services: {migrate: {image: x, deploy: {mode: replicated-job}}}";
    let options = orch_stack_file::Options {
        folder: Path::new("/"),
        variables: &|_| None,
        interpolate: true,
    };
    let document = orch_stack_file::load(&[orch_stack_file::Source { name: "", bytes }], options);
    let project = Project {
        name: "shop",
        profiles: &[],
        variables: &|_| None,
        read: &|_| Ok(Vec::new()),
    };
    stack::read(&document.unwrap(), &project).unwrap()
}

#[tokio::test]
async fn compose_recreates_no_service_beside_a_task_that_may_still_run() {
    for (node, state) in [("lost", "running"), ("lost", "shutdown"), ("up", "running")] {
        let tasks = json!([{ "ServiceID": "old", "NodeID": node, "Status": { "State": state } }]);
        let (asked, stack) = (Asked::default(), job_stack());
        let address = daemon(json!({ "Replicated": {} }), tasks, Arc::clone(&asked)).await;
        let cli = Cli::try_parse_from(["orchctl", "-H", &address, "info"]).unwrap();
        let endpoint = client::Endpoint::choose(&cli.connection, &|_| None).unwrap();
        let client = Client::new(endpoint).unwrap();
        let lost = remade::with_lost_tasks(&client, "shop", &stack.services)
            .await
            .unwrap();
        assert_eq!(!lost.is_empty(), (node, state) == ("lost", "running"));
    }
}
