//! Finds out when the ports of a starting task answer as they must, and what those of a task answer
//! that is about to be replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::Request;
use http::header::{CONNECTION, HOST, USER_AGENT};
use http_body_util::Empty;
use orch_core::base::ids::TaskId;
use orch_core::objects::answer::{Answer, Answers, Demand, ProbeRequest, Survey};
use orchd_loops::keep;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::task_process::TaskProcess;

/// The pause between two attempts is a tenth of the wait so far, within these limits.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A first request may compile the program.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// A server may only be busy, for as long as gunicorn lets a request take. If it stays silent, a
/// successor that is silent too waits this long.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(30);

/// What a probe has found out about a task.
pub(super) struct PortResult {
    pub task: TaskId,
    pub finding: Finding,
}

pub(super) enum Finding {
    /// A port of a starting task has given a better answer than before.
    Port {
        port: u16,
        answer: Answer,
    },
    Surveyed(Answers),
}

/// What is known about the ports of one starting task.
#[derive(Default)]
pub(super) struct Readiness {
    /// The best answer of each port so far.
    answers: BTreeMap<u16, Answer>,
    probe: Option<Worker<PortTarget>>,
}

/// A probe that runs until it has its result, or until it is dropped.
pub(super) struct Worker<T> {
    target: T,
    _handle: AbortOnDropHandle<()>,
}

#[derive(Clone, PartialEq)]
struct PortTarget {
    process: TaskProcess,
    port: u16,
    /// `None` if a connection is enough.
    demand: Option<Demand>,
}

impl PortTarget {
    fn is_met_by(&self, answer: Answer) -> bool {
        answer
            >= self
                .demand
                .as_ref()
                .map_or(Answer::Accepted, |it| it.answer)
    }
}

impl Readiness {
    /// Probes the first of the `awaited` ports that has not answered well enough.
    pub fn follow(
        &mut self,
        process: &TaskProcess,
        awaited: &BTreeSet<u16>,
        demands: Option<&BTreeMap<u16, Demand>>,
        results: &mpsc::Sender<PortResult>,
    ) {
        let mut targets = awaited.iter().map(|port| PortTarget {
            process: process.clone(),
            port: *port,
            demand: demands.and_then(|all| all.get(port)).cloned(),
        });
        let target = targets.find(|it| !it.is_met_by(self.best_answer(it.port)));
        if target.as_ref() != self.probe.as_ref().map(|probe| &probe.target) {
            self.probe = target.map(|target| Worker::start(target, results, await_port));
        }
    }

    pub fn note(&mut self, port: u16, answer: Answer) {
        self.answers
            .insert(port, answer.max(self.best_answer(port)));
    }

    fn best_answer(&self, port: u16) -> Answer {
        self.answers.get(&port).copied().unwrap_or_default()
    }

    /// The port for which the task waits, with its best answer.
    pub fn closed_port(&self) -> Option<(u16, Answer)> {
        let port = self.probe.as_ref()?.target.port;
        Some((port, self.best_answer(port)))
    }
}

impl<T: Clone + Send + 'static> Worker<T> {
    fn start<F: Future<Output = ()> + Send + 'static>(
        target: T,
        results: &mpsc::Sender<PortResult>,
        run: fn(T, mpsc::Sender<PortResult>) -> F,
    ) -> Self {
        let handles = (target.clone(), results.clone());
        let probing = keep("port checks", handles, move |(target, results)| {
            run(target, results)
        });
        Self {
            target,
            _handle: AbortOnDropHandle::new(tokio::spawn(probing)),
        }
    }
}

/// A survey with the process that it is about.
#[derive(Clone, PartialEq)]
pub(super) struct SurveyTarget {
    pub process: TaskProcess,
    pub survey: Survey,
}

/// Carries out a survey once, unless `last` has done that.
pub(super) fn follow_survey(
    last: &mut Option<Worker<SurveyTarget>>,
    target: Option<SurveyTarget>,
    results: &mpsc::Sender<PortResult>,
) {
    if target.as_ref() != last.as_ref().map(|worker| &worker.target) {
        *last = target.map(|target| Worker::start(target, results, survey));
    }
}

async fn survey(target: SurveyTarget, results: mpsc::Sender<PortResult>) {
    let process = &target.process;
    let asking = target.survey.ports.iter().map(|(key, it)| async move {
        let answer = match (connect(process, it.port).await, &it.request) {
            (None, _) => Answer::Refused,
            (Some(_), None) => Answer::Accepted,
            (Some(stream), Some(request)) => ask(stream, request, SURVEY_TIMEOUT).await,
        };
        (*key, answer)
    });
    let finding = Finding::Surveyed(Answers::from_iter(join_all(asking).await));
    let task = process.task.clone();
    _ = results.send(PortResult { task, finding }).await;
}

async fn await_port(target: PortTarget, results: mpsc::Sender<PortResult>) {
    let (port, began, mut best) = (target.port, Instant::now(), Answer::Refused);
    let report = |answer| {
        let (task, finding) = (target.process.task.clone(), Finding::Port { port, answer });
        results.send(PortResult { task, finding })
    };
    loop {
        if let Some(stream) = connect(&target.process, port).await {
            if best < Answer::Accepted {
                best = Answer::Accepted;
                _ = report(best).await;
            }
            if let Some(demand) = &target.demand {
                let answer = ask(stream, &demand.request, FIRST_RESPONSE_TIMEOUT).await;
                if best < answer {
                    best = answer;
                    _ = report(best).await;
                }
            }
        }
        if target.is_met_by(best) {
            return;
        }
        sleep((began.elapsed() / 10).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}

async fn connect(process: &TaskProcess, port: u16) -> Option<TcpStream> {
    let server = SocketAddr::new(process.address, port);
    let connecting = async { process.socket().await?.connect(server).await };
    timeout(CONNECT_TIMEOUT, connecting).await.ok()?.ok()
}

/// Sends one request, as the HTTP proxy would pass it on.
async fn ask(stream: TcpStream, request: &ProbeRequest, limit: Duration) -> Answer {
    let request = Request::get(&request.path)
        .header(HOST, &request.host)
        .header(CONNECTION, "close")
        .header(USER_AGENT, "orchd-readiness")
        .header("x-forwarded-proto", "https")
        .body(Empty::<Bytes>::new());
    let Ok(request) = request else {
        return Answer::Accepted;
    };
    match timeout(limit, orch_http::exchange(stream, request)).await {
        Ok(Ok(response)) => Answer::of_status(response.status().as_u16()),
        Ok(Err(_)) => Answer::NotHttp,
        Err(_) => Answer::Accepted,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// The answer of a server that reads the request and replies, or that never takes it.
    async fn answer_of(reply: Option<&'static [u8]>) -> Answer {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await;
        let request = ProbeRequest {
            host: "shop.test".to_owned(),
            path: "/".to_owned(),
        };
        let Some(reply) = reply else {
            return ask(stream.unwrap(), &request, MIN_PAUSE).await;
        };
        let serving = async {
            let (mut client, _) = listener.accept().await.unwrap();
            assert_ne!(client.read(&mut [0; 1024]).await.unwrap(), 0);
            client.write_all(reply).await.unwrap();
        };
        tokio::join!(
            ask(stream.unwrap(), &request, FIRST_RESPONSE_TIMEOUT),
            serving
        )
        .0
    }

    #[tokio::test]
    async fn answer_tells_the_kernel_from_the_program_and_errors_from_responses() {
        let http2_settings = b"\0\0\0\x04\0\0\0\0\0";
        let cases: [(Option<&[u8]>, _); 6] = [
            (None, Answer::Accepted),
            (Some(b""), Answer::NotHttp),
            (Some(http2_settings), Answer::NotHttp),
            (Some(b"HTTP/1.1 500 Oops\r\n\r\n"), Answer::ServerError),
            (Some(b"HTTP/1.0 404 Not Found\r\n\r\n"), Answer::Response),
            (Some(b"HTTP/1.1 302 Found\r\n\r\n"), Answer::Response),
        ];
        for (reply, expected) in cases {
            assert_eq!(answer_of(reply).await, expected, "{reply:?}");
        }
    }
}
