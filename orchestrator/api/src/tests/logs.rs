//! Logs on their way from an engine to a reader, with a manager that runs all tasks itself.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Json;
use axum::extract::Query;
use axum::response::IntoResponse as _;
use axum::routing::get;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, stream};
use orch_api_types::orch::LogEvent;
use orch_core::base::ids::{NodeId, TaskId};
use orch_core::objects::Task;
use orch_core::objects::task::ContainerStatus;
use orch_core::store::State;
use orch_core::tasks::task_state::TaskState;
use orchd_cluster::manager::fixtures::MANAGER;
use serde_json::{Value, json};
use tokio::io::AsyncBufReadExt as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::io::StreamReader;

use super::nonsense::Host;
use super::roles::{Client, create_stacks, enabled};
use super::*;
use crate::wire::truncated;

const PATIENCE: Duration = Duration::from_secs(30);

/// The frames of a log from line `first` to before `end`. Always ten lines have the same time, as
/// the parts of a long line do, and each second has a hundred.
fn frames(lines: std::ops::Range<u32>) -> impl Iterator<Item = io::Result<Bytes>> + Send {
    lines.map(|number| {
        let time = jiff::Timestamp::from_millisecond(i64::from(number / 10 * 100)).unwrap();
        let line = format!("{time}  {number}\n");
        let length = u32::try_from(line.len()).unwrap().to_be_bytes();
        Ok([&[1, 0, 0, 0], &length, line.as_bytes()].concat().into())
    })
}

fn body(lines: std::ops::Range<u32>) -> Response {
    Body::from_stream(stream::iter(frames(lines))).into_response()
}

/// Breaks off within the next line.
fn broken(lines: std::ops::Range<u32>) -> Response {
    let end = truncated::after(Bytes::from_static(&[1, 0, 0]));
    Body::from_stream(stream::iter(frames(lines)).chain(end)).into_response()
}

/// A request to the engine.
struct Asked {
    /// How many came before it.
    number: usize,
    first: u32,
    follows: bool,
}

fn start_engine(host: &Host, answer: impl Fn(Asked) -> Response + Clone + Send + Sync + 'static) {
    let count = Arc::new(AtomicUsize::new(0));
    let log = move |Query(query): Query<BTreeMap<String, String>>| {
        std::future::ready(answer(Asked {
            number: count.fetch_add(1, Ordering::Relaxed),
            first: query["since"].parse::<u32>().unwrap() * 100,
            follows: query["follow"] == "true",
        }))
    };
    let engine = Router::new().route("/containers/c/logs", get(log));
    let socket = host.api().daemon.options().engine_socket.clone();
    let listener = tokio::net::UnixListener::bind(socket).unwrap();
    tokio::spawn(async move { axum::serve(listener, engine).await });
}

async fn create(host: &Host, name: &str) {
    let spec = json!({"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": "a"}}});
    host.want("POST", "/services/create", spec).await;
}

/// Gives the first task of a service its container.
async fn start_task(host: &Host, name: &str) -> TaskId {
    let first = |state: &State| {
        let service = state.service_by_name(name)?;
        Some(state.tasks_of(Some(&service.id)).next()?.id.clone())
    };
    let id = first(&host.manager.wait_for(|state| first(state).is_some()).await).unwrap();
    let changed = id.clone();
    let starting = host.manager.handle.write(move |tx| {
        let mut task = Task::clone(tx.task(&changed).unwrap());
        task.node = Some(NodeId::from_random(MANAGER));
        task.status.state = TaskState::Running;
        task.status.container = Some(ContainerStatus {
            id: "c".to_owned(),
            ..ContainerStatus::default()
        });
        tx.put(task);
        Ok(())
    });
    starting.await.unwrap();
    id
}

/// One request to `/orch/logs`.
struct Reader {
    requests: mpsc::UnboundedSender<Value>,
    events: BoxStream<'static, LogEvent>,
    /// The number of lines of each service.
    counts: BTreeMap<String, u32>,
}

impl Reader {
    async fn open(host: &Host, query: &str) -> Self {
        let (requests, sent) = mpsc::unbounded_channel();
        let sent = UnboundedReceiverStream::new(sent).map(|it| io::Result::Ok(format!("{it}\n")));
        let request = Request::post(format!("/orch/logs?{query}")).body(Body::from_stream(sent));
        let router = guard(
            host.api(),
            Entrance::Socket(Role::Admin),
            router(host.api()),
        );
        let response = router.oneshot(request.unwrap()).await.unwrap();
        let body = response.into_body().into_data_stream();
        let lines = StreamReader::new(body.map(|piece| piece.map_err(io::Error::other))).lines();
        let events = stream::unfold(lines, |mut lines| async {
            let line = tokio::time::timeout(PATIENCE, lines.next_line()).await;
            let line = line.expect("the next event comes in time").unwrap()?;
            Some((serde_json::from_str(&line).unwrap(), lines))
        });
        Self {
            requests,
            events: events.boxed(),
            counts: BTreeMap::new(),
        }
    }

    fn add(&self, service: &str) {
        let request = json!({"Service": {"ID": service}});
        self.requests.send(request).unwrap();
    }

    /// Reads until it has `total` lines, and checks that each service's come once and in order.
    /// Returns the notices and errors.
    async fn read(&mut self, total: u32) -> Vec<String> {
        let mut others = Vec::new();
        while self.counts.values().sum::<u32>() < total
            && let Some(event) = self.events.next().await
        {
            let LogEvent::Lines { origin, lines } = event else {
                others.push(format!("{event:?}"));
                continue;
            };
            let count = self.counts.entry(origin.service).or_default();
            for line in lines {
                let text = String::from_utf8(BASE64_STANDARD.decode(line.data).unwrap()).unwrap();
                if line.stderr {
                    others.push(text);
                } else {
                    assert_eq!(text, format!("{count}\n"));
                    *count += 1;
                }
            }
        }
        others
    }

    async fn finish(&mut self) -> Vec<String> {
        self.requests.send(json!("Finish")).unwrap();
        self.read(u32::MAX).await
    }
}

/// A tail leaves out the failed tasks, for which all nodes would be asked.
const PAST: &str = "tail=1000000";
const FOLLOW: &str = "tail=1000000&follow=1";

async fn host_with_task() -> Host {
    let host = Host::start().await;
    create(&host, "web").await;
    start_task(&host, "web").await;
    host
}

#[tokio::test]
async fn slow_reader_of_a_container_log_gets_every_line_and_delays_no_other_reader() {
    // Far more than all buffers on the way take.
    const LINES: u32 = 40_000;
    let host = host_with_task().await;
    start_engine(&host, |asked| body(asked.first..LINES));
    let mut slow = Reader::open(&host, PAST).await;
    slow.add("web");
    slow.read(1).await;
    let mut other = Reader::open(&host, PAST).await;
    other.add("web");
    for reader in [&mut other, &mut slow] {
        assert_eq!(reader.finish().await, [""; 0]);
        assert_eq!(reader.counts["web"], LINES);
    }
}

#[tokio::test]
async fn interrupted_container_log_continues_at_the_next_line() {
    let host = host_with_task().await;
    start_engine(&host, |asked| match asked.number {
        0 => broken(asked.first..505),
        1 => (StatusCode::SERVICE_UNAVAILABLE, Json(json!({}))).into_response(),
        2 => broken(asked.first..777),
        _ => body(asked.first..1000),
    });
    let mut reader = Reader::open(&host, PAST).await;
    reader.add("web");
    assert_eq!(reader.finish().await, [""; 0]);
    assert_eq!(reader.counts["web"], 1000);
}

#[tokio::test]
async fn log_of_a_container_that_is_removed_too_early_ends_with_an_error() {
    let host = Host::start().await;
    create(&host, "web").await;
    let task = start_task(&host, "web").await;
    start_engine(&host, |asked| match asked.number {
        0 => broken(0..505),
        _ => (StatusCode::NOT_FOUND, Json(json!({}))).into_response(),
    });
    let mut reader = Reader::open(&host, PAST).await;
    reader.add("web");
    let said = reader.finish().await;
    assert!(said[0].contains("its container was removed"), "{said:?}");
    assert!(said[1].starts_with("Error(") && said[1].contains(task.as_str()));
}

#[tokio::test]
async fn one_stream_follows_thirty_services_and_ends_with_their_last_lines() {
    let host = Host::start().await;
    // The last 50 lines have not reached a follower yet when it finishes.
    start_engine(&host, |asked| match asked.follows {
        true => {
            let lines = stream::iter(frames(asked.first..250));
            Body::from_stream(lines.chain(stream::pending())).into_response()
        }
        false => body(asked.first..300),
    });
    let mut reader = Reader::open(&host, FOLLOW).await;
    for name in (0..30).map(|number| format!("s{number}")) {
        create(&host, &name).await;
        reader.add(&name);
        start_task(&host, &name).await;
    }
    assert_eq!(reader.read(30 * 250).await, [""; 0]);
    assert_eq!(reader.finish().await, [""; 0]);
    assert_eq!(Vec::from_iter(reader.counts.into_values()), [300; 30]);
}

#[tokio::test]
async fn merged_logs_are_only_those_of_the_callers_stacks() {
    let (host, api) = enabled().await;
    create_stacks(&host).await;
    start_engine(&host, |_| body(0..1));
    let rights = json!({"Role": "deployer", "Stacks": ["shop"]});
    let client = Client::with(&host, &api, "dev", rights).await;
    for (service, wanted) in [
        ("shop_x", r#""Data":"MAo=""#),
        ("blog_x", "is not in a stack"),
    ] {
        let task = start_task(&host, service).await;
        for line in [
            json!({"Service": {"ID": service}}),
            json!({"Task": {"ID": task}}),
        ] {
            let (request, line) = (format!("POST /orch/logs?{PAST}"), line.to_string());
            let answer = client.send(&request, &line).await.into_body();
            let answer = answer.collect().await.unwrap().to_bytes();
            let answer = String::from_utf8_lossy(&answer);
            assert_eq!(answer.lines().count(), 1, "{answer}");
            assert!(answer.contains(wanted), "{answer}");
        }
    }
}
