//! Invalid commands and requests: each gets a clear message, and changes nothing. A service whose
//! image is missing, or whose network has too few addresses, is created, and its tasks show why
//! they do not run.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::Daemon;
use orch_lab::story::cluster::same;
use orch_lab::story::stage::{SOON, Stage};
use serde_json::{Value, json};
use xtask_base::wait;

use crate::support::harness::{in_shared_swarm, refused};

#[test]
fn invalid_input_gets_a_clear_message_and_changes_nothing() -> Result<()> {
    in_shared_swarm(
        1,
        &[
            invalid_flags_modes_and_names_are_refused,
            malformed_api_requests_are_refused,
            invalid_fields_of_a_spec_are_refused_with_the_reason_and_change_nothing,
            names_ports_and_subnets_in_use_are_refused,
            service_with_a_missing_image_shows_the_error_and_retries,
            tasks_without_a_free_address_report_it_and_wait,
            unfinished_requests_do_not_block_other_clients,
        ],
    )
}

fn invalid_flags_modes_and_names_are_refused(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    refused(stage, n1, "service create --nosuch redis:7", &["--nosuch"])?;
    refused(
        stage,
        n1,
        "service create --mode nosuch redis:7",
        &["nosuch"],
    )?;
    refused(
        stage,
        n1,
        "service create --endpoint-mode nosuch redis:7",
        &["nosuch"],
    )?;
    refused(
        stage,
        n1,
        "service create --name bad.name redis:7",
        &["name"],
    )?;
    refused(
        stage,
        n1,
        "service create --name a --network nosuch redis:7",
        &["nosuch"],
    )?;
    refused(
        stage,
        n1,
        "service inspect nosuch",
        &["no such service: nosuch"],
    )?;
    refused(stage, n1, "service scale nosuch=1", &["nosuch"])?;
    refused(stage, n1, "network rm nosuch", &["nosuch"])
}

fn names_ports_and_subnets_in_use_are_refused(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    stage.orchctl(n1, "service create -d --name a --publish 8080:6379 redis:7")?;
    stage.running("a", 1)?;
    refused(
        stage,
        n1,
        "service create -d --name a redis:7",
        &["name", "a"],
    )?;
    let taken = "service create -d --name b --publish 8080:6379 redis:7";
    refused(stage, n1, taken, &["8080", "already in use"])?;
    stage.orchctl(n1, "network create -d overlay --subnet 10.0.30.0/24 first")?;
    let overlap = "network create -d overlay --subnet 10.0.30.128/25 second";
    refused(stage, n1, overlap, &["overlap"])?;
    stage.orchctl(n1, "service create -d --name c --network first redis:7")?;
    stage.running("c", 1)?;
    refused(stage, n1, "network rm first", &["in use"])
}

fn service_with_a_missing_image_shows_the_error_and_retries(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    stage.orchctl(n1, "service create -d --name ghost nosuch:1")?;
    let claim = "the task shows the engine's error";
    stage.orchctl_until(n1, "service ps --no-trunc ghost", claim, |list| {
        ensure!(
            list.contains("nosuch") && list.contains("Rejected"),
            "{list}"
        );
        let words = ["No such image", "refused", "not found", "manifest"];
        ensure!(words.iter().any(|word| list.contains(word)), "{list}");
        Ok(())
    })?;
    let retried = wait::until("another try", SOON, || {
        let tries = stage.cluster.tasks("ghost")?.len();
        ensure!(tries > 1, "{tries} task");
        Ok(())
    });
    stage.holds("another task tries again", retried)?;
    stage.holds(
        "the service still exists",
        stage.cluster.service("ghost").map(drop),
    )
}

fn tasks_without_a_free_address_report_it_and_wait(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    // This network has six usable addresses. The gateway and the service's virtual address take
    // two of them, so four are left for tasks.
    stage.orchctl(n1, "network create -d overlay --subnet 10.0.40.0/29 tiny")?;
    let create = "service create -d --name many --replicas 6 --network tiny redis:7";
    stage.orchctl(n1, create)?;
    stage.running("many", 4)?;
    let claim = "the tasks without an address report that";
    stage.orchctl_until(n1, "service ps --no-trunc many", claim, |list| {
        let waiting = list
            .lines()
            .filter(|line| line.to_lowercase().contains("address"));
        ensure!(waiting.count() == 2, "{list}");
        Ok(())
    })?;
    stage.orchctl(n1, "service scale -d many=4")?;
    let claim = "no task waits for an address any more";
    stage.orchctl_until(
        n1,
        "service ps --filter desired-state=running -q many",
        claim,
        |list| {
            let tasks = list.lines().count();
            ensure!(tasks == 4, "{tasks} tasks");
            Ok(())
        },
    )?;
    stage.running("many", 4).map(drop)
}

fn malformed_api_requests_are_refused(stage: &Stage) -> Result<()> {
    let before = stage.cluster.memory()?;
    let api = stage.host(1)?.api(Daemon::Orchd);
    let broken = ["{", "[]", "\"text\"", "{\"Name\": 7}", "\u{0}"];
    let posts = [
        "/services/create",
        "/networks/create",
        "/v1.41/services/create",
    ];
    for path in posts {
        for body in broken {
            let (status, answer) = api.post(path, body)?;
            ensure!(
                status == 400,
                "POST {path} {body:?} answers {status}: {answer}"
            );
            ensure!(answer["message"].is_string(), "no message: {answer}");
        }
    }
    for path in [
        "/nosuch",
        "/services/nosuch",
        "/tasks/nosuch",
        "/nodes/nosuch",
    ] {
        let (status, answer) = api.get(path)?;
        ensure!(status == 404, "GET {path} answers {status}: {answer}");
        ensure!(answer["message"].is_string(), "no message: {answer}");
    }
    let (status, answer) = api.get("/v9.99/services")?;
    ensure!(
        status == 400,
        "an API version that does not exist answers {status}: {answer}"
    );
    let alive = wait::until("the API", Duration::from_secs(5), || api.want("/services"));
    stage.holds("the API still answers", alive.map(drop))?;
    stage.holds(
        "nothing has changed",
        same(&before, &stage.cluster.memory()?),
    )
}

/// Invalid values for fields of a service's spec, each with the path of its field and a part of the
/// expected message.
const BAD_SPECS: &str = include_str!("bad_specs.json");

fn invalid_fields_of_a_spec_are_refused_with_the_reason_and_change_nothing(
    stage: &Stage,
) -> Result<()> {
    let n1 = stage.host(1)?;
    stage.orchctl(n1, "network create -d overlay front")?;
    let before = stage.cluster.memory()?;
    let cases: Vec<Value> = serde_json::from_str(BAD_SPECS)?;
    ensure!(cases.len() >= 100, "{} cases", cases.len());
    for case in &cases {
        let mut spec = json!({
            "Name": "web",
            "TaskTemplate": { "ContainerSpec": { "Image": "redis:7" } },
        });
        let path = case["at"].as_str().context("a place")?;
        let mut place = &mut spec;
        for name in path.split('/').skip(1) {
            place = &mut place[name];
        }
        *place = case["value"].clone();
        let api = n1.api(Daemon::Orchd);
        let (status, answer) = api.post("/services/create", &spec.to_string())?;
        let says = case["says"].as_str().context("words")?;
        let message = answer["message"].as_str().unwrap_or_default();
        let right = matches!(status, 400 | 404) && message.contains(says);
        ensure!(right, "{case} answers {status}: {answer}");
    }
    let same = same(&before, &stage.cluster.memory()?);
    stage.holds("nothing has changed", same)
}

/// Requests of clients that then send nothing more. One request is complete, but its answer never
/// ends. One is empty, and two are only the beginnings of requests.
const UNFINISHED: [&str; 4] = [
    "",
    "GET /info HTTP/1.1\r\nHost: ",
    "GET /events HTTP/1.1\r\nHost: d\r\n\r\n",
    "POST /services/create HTTP/1.1\r\nHost: d\r\nContent-Length: 99\r\n\r\n{",
];

fn unfinished_requests_do_not_block_other_clients(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let mut clients = Vec::new();
    for sent in UNFINISHED.iter().cycle().take(400) {
        let mut client = UnixStream::connect(n1.socket(Daemon::Orchd))?;
        client.write_all(sent.as_bytes())?;
        clients.push(client);
    }
    let events = clients
        .get_mut(2)
        .context("a client that waits for events")?;
    events.set_read_timeout(Some(SOON))?;
    read_until(events, "200 OK")?;
    let answered = stage.orchctl(n1, "service create -d --name web redis:7");
    stage.holds("other clients are answered", answered)?;
    read_until(events, "\"web\"")
}

fn read_until(stream: &mut UnixStream, words: &str) -> Result<()> {
    let mut received = String::new();
    while !received.contains(words) {
        let mut piece = [0; 4096];
        let length = stream.read(&mut piece)?;
        ensure!(length > 0, "the stream has ended: {received}");
        received += &String::from_utf8_lossy(&piece[..length]);
    }
    Ok(())
}
