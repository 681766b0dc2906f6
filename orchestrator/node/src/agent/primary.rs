//! Asks tasks whether they are their service's primary. [`orch_core::networking::primary`] uses the
//! answers.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::{CONNECTION, HOST};
use http_body_util::{BodyExt as _, Empty, Limited};
use orch_core::base::ids::TaskId;
use orch_core::objects::Task;
use orch_core::objects::options::primary::{PrimaryAnswer, PrimaryCheck};
use orch_core::tasks::agent::Container;
use orchd_loops::{Round, keep};
use tokio::net::TcpSocket;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::executor::Executor;
use super::task_process::TaskProcess;
use crate::engine::Engine;

const PERIOD: Duration = Duration::from_secs(1);
/// A task that takes longer is not the primary. A failover does not wait for this.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A check is repeated only after this many timeouts, because the engine cannot kill a command.
const MAX_TIMEOUTS: u32 = 6;
/// So much of a body is read and discarded, because servers log an error if a client hangs up.
const MAX_BODY: usize = 64 << 10;

/// What is asked of which process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    process: TaskProcess,
    check: PrimaryCheck,
}

/// Repeats the check of one task until it is dropped.
pub(super) struct Probe {
    pub target: Target,
    worker: AbortHandle,
}

impl Probe {
    pub fn start(
        target: Target,
        executor: &Executor,
        answers: &mpsc::Sender<(TaskId, PrimaryAnswer)>,
    ) -> Self {
        let handles = (target.clone(), executor.clone(), answers.clone());
        let asking = keep("primary checks", handles, |(target, executor, answers)| {
            target.repeat(executor, answers)
        });
        let worker = tokio::spawn(asking).abort_handle();
        Self { target, worker }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.worker.abort();
    }
}

impl Target {
    /// `None` unless the container runs.
    pub fn new(task: &Task, container: &Container, check: &PrimaryCheck) -> Option<Self> {
        Some(Self {
            process: TaskProcess::new(task, container)?,
            check: check.clone(),
        })
    }

    async fn repeat(self, executor: Executor, answers: mpsc::Sender<(TaskId, PrimaryAnswer)>) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // A task that a backup has paused keeps its clients.
        let is_frozen = || executor.volumes.is_frozen(&self.process.container);
        loop {
            ticks.tick().await;
            if is_frozen() {
                continue;
            }
            let _round = Round::begin();
            let mut asking = pin!(self.ask(&executor.engine));
            for _ in 0..MAX_TIMEOUTS {
                let result = timeout(TIMEOUT, &mut asking).await;
                let has_ended = result.is_ok();
                let answer = result.unwrap_or(Some(PrimaryAnswer::TimedOut));
                if let Some(answer) = answer.filter(|_| !is_frozen()) {
                    _ = answers.send((self.process.task.clone(), answer)).await;
                }
                if has_ended {
                    break;
                }
            }
        }
    }

    /// `None` if this node cannot ask, which says nothing about the task's role.
    async fn ask(&self, engine: &Engine) -> Option<PrimaryAnswer> {
        let error = match &self.check {
            PrimaryCheck::Http { port, path } => match self.process.socket().await {
                Ok(socket) => {
                    let status =
                        get(socket, SocketAddr::new(self.process.address, *port), path).await;
                    return Some(status.map_or(PrimaryAnswer::Refused, PrimaryAnswer::of_status));
                }
                Err(error) => error.to_string(),
            },
            PrimaryCheck::Command(command) => {
                match engine
                    .run_in_container(&self.process.container, command)
                    .await
                {
                    Ok((code, _)) => return Some(PrimaryAnswer::of_exit(code)),
                    Err(error) => error.to_string(),
                }
            }
        };
        tracing::debug!(task = %self.process.task, error, "cannot run the primary check");
        None
    }
}

/// The status of the response to one request.
async fn get(socket: TcpSocket, server: SocketAddr, path: &str) -> anyhow::Result<u16> {
    let stream = socket.connect(server).await?;
    let request = Request::get(path)
        .header(HOST, server.to_string())
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())?;
    let (head, body) = orch_http::exchange(stream, request).await?.into_parts();
    drop(timeout(PERIOD, Limited::new(body, MAX_BODY).collect()).await);
    Ok(head.status.as_u16())
}

#[cfg(test)]
mod tests {
    use axum::response::Redirect;
    use axum::{Router, routing};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn primary_check_follows_no_redirect_and_ignores_the_body() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = listener.local_addr().unwrap();
        let app = Router::new()
            .route(
                "/primary",
                routing::get(async || "x".repeat(100 * MAX_BODY)),
            )
            .route(
                "/standby",
                routing::get(async || Redirect::temporary("/primary")),
            );
        let _serving = tokio::spawn(async move { axum::serve(listener, app).await });
        for (path, answer) in [
            ("/primary", PrimaryAnswer::Primary),
            ("/standby", PrimaryAnswer::Status(307)),
        ] {
            let status = get(TcpSocket::new_v4().unwrap(), server, path).await;
            assert_eq!(PrimaryAnswer::of_status(status.unwrap()), answer);
        }
    }
}
