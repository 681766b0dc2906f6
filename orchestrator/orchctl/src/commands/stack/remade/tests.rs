//! Changes of mode of the service `shop_migrate`.

use std::path::Path;

use clap::Parser as _;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;
use crate::args::Cli;
use crate::client::Endpoint;
use crate::stack::{self, Project};

/// A client of a daemon whose nodes are `up` and `lost`, and whose `tasks` never change.
async fn client_of_daemon(tasks: Value) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("tcp://{}", listener.local_addr().unwrap());
    let nodes = json!([
        { "ID": "up", "Status": { "State": "ready" } },
        { "ID": "lost", "Status": { "State": "down" } },
    ]);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
            }
            let body = if head.contains("/tasks?") {
                &tasks
            } else {
                &nodes
            };
            let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
            stream.shutdown().await.unwrap();
        }
    });
    let cli = Cli::try_parse_from(["orchctl", "-H", &address, "info"]).unwrap();
    Client::new(Endpoint::choose(&cli.connection, &|_| None).unwrap()).unwrap()
}

fn services(mode: &str) -> Vec<Service> {
    let text = format!("services: {{migrate: {{image: x, deploy: {{mode: {mode}}}}}}}");
    let options = orch_stack_file::Options {
        folder: Path::new("/"),
        variables: &|_| None,
        interpolate: true,
    };
    let (name, bytes) = ("", text.as_bytes());
    let document = orch_stack_file::load(&[orch_stack_file::Source { name, bytes }], options);
    let project = Project {
        name: "shop",
        profiles: &[],
        variables: &|_| None,
        read: &|_| Ok(Vec::new()),
    };
    stack::read(&document.unwrap(), &project).unwrap().services
}

fn replicated() -> Deployed {
    let service = json!({ "ID": "old", "Spec": { "Mode": { "Replicated": {} } } });
    let service = serde_json::from_value(service).unwrap();
    Deployed::from([("shop_migrate".to_owned(), service)])
}

#[test]
fn service_may_become_a_job_but_not_global() {
    assert!(refusals(&services("replicated"), &replicated()).is_empty());
    assert!(refusals(&services("replicated-job"), &replicated()).is_empty());
    let refused = refusals(&services("global"), &replicated());
    assert!(refused[0].words.contains("service rm shop_migrate"));
}

#[tokio::test]
async fn compose_recreates_no_service_beside_a_task_that_may_still_run() {
    for (node, state) in [("lost", "running"), ("lost", "shutdown"), ("up", "running")] {
        let tasks = json!([{ "ServiceID": "old", "NodeID": node, "Status": { "State": state } }]);
        let (client, job) = (client_of_daemon(tasks).await, services("replicated-job"));
        let lost = with_lost_tasks(&client, &job, &replicated()).await.unwrap();
        assert_eq!(!lost.is_empty(), (node, state) == ("lost", "running"));
    }
}
