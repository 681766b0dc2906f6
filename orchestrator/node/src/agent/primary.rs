//! Asks tasks whether they are their service's primary. [`orch_core::primary`] uses the answers.

use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;
use std::{io, thread};

use bytes::Bytes;
use http::Request;
use http::header::{CONNECTION, HOST};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::rt::TokioIo;
use nix::sched::{CloneFlags, setns};
use orch_core::agent::{Container, ContainerState};
use orch_core::ids::TaskId;
use orch_core::objects::Task;
use orch_core::objects::options::primary::{PrimaryAnswer, PrimaryCheck};
use orchd_loops::{Round, keep};
use tokio::net::TcpSocket;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::executor::Executor;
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
    task: TaskId,
    check: PrimaryCheck,
    container: String,
    pid: i64,
    address: IpAddr,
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
        let ContainerState::Running { pid, .. } = container.state else {
            return None;
        };
        let addresses = task
            .attachments
            .iter()
            .flat_map(|attachment| task.addresses_of(attachment));
        Some(Self {
            task: task.id.clone(),
            check: check.clone(),
            container: container.id.clone(),
            pid,
            address: addresses.min_by_key(IpAddr::is_ipv6)?,
        })
    }

    async fn repeat(self, executor: Executor, answers: mpsc::Sender<(TaskId, PrimaryAnswer)>) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // A task that a backup has paused keeps its clients.
        let is_frozen = || executor.volumes.is_frozen(&self.container);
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
                    _ = answers.send((self.task.clone(), answer)).await;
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
            PrimaryCheck::Http { port, path } => match self.socket().await {
                Ok(socket) => {
                    let status = get(socket, SocketAddr::new(self.address, *port), path).await;
                    return Some(status.map_or(PrimaryAnswer::Refused, PrimaryAnswer::of_status));
                }
                Err(error) => error.to_string(),
            },
            PrimaryCheck::Command(command) => {
                match engine.run_in_container(&self.container, command).await {
                    Ok((code, _)) => return Some(PrimaryAnswer::of_exit(code)),
                    Err(error) => error.to_string(),
                }
            }
        };
        tracing::debug!(task = %self.task, error, "cannot run the primary check");
        None
    }

    /// A socket in the task's network namespace. From the host, the task's address may lead
    /// elsewhere: to another network with the same range, or to the primary while it is retired.
    async fn socket(&self) -> io::Result<TcpSocket> {
        let (target, (sender, opened)) = (self.clone(), oneshot::channel());
        let thread = thread::Builder::new().name("primary-check".to_owned());
        thread.spawn(move || drop(sender.send(target.enter_and_open())))?;
        opened.await.map_err(io::Error::other)?
    }

    /// The calling thread stays in the namespace.
    fn enter_and_open(&self) -> io::Result<TcpSocket> {
        let namespace = File::open(format!("/proc/{}/ns/net", self.pid))?;
        // Process ids are reused, but a container's cgroup is named after it.
        let cgroups = std::fs::read_to_string(format!("/proc/{}/cgroup", self.pid))?;
        if !cgroups.contains(&self.container) {
            return Err(io::Error::other("its process has ended"));
        }
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        match self.address {
            IpAddr::V4(_) => TcpSocket::new_v4(),
            IpAddr::V6(_) => TcpSocket::new_v6(),
        }
    }
}

/// The status of the response to one request.
async fn get(socket: TcpSocket, server: SocketAddr, path: &str) -> anyhow::Result<u16> {
    let stream = TokioIo::new(socket.connect(server).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    let request = Request::get(path)
        .header(HOST, server.to_string())
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())?;
    let exchange = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        drop(timeout(PERIOD, Limited::new(body, MAX_BODY).collect()).await);
        Ok(head.status.as_u16())
    };
    tokio::join!(exchange, connection).0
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
