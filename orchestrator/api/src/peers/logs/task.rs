//! Reads the log of one task from its engine, and continues at the same line after a break.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::StreamExt as _;
use http::header::HOST;
use http::{HeaderName, Request, StatusCode};
use orch_core::base::ids::{NodeId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::objects::Task;
use orch_core::store::State;
use orch_project::labels::PROJECT;
use orchd_cluster::manager::now;
use orchd_loops::Backoff;
use orchd_node::engine::LogText;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::lines::{Decoder, Position, Timed};
use super::{Author, Output, Selection, Shared, TaskLines};
use crate::engine::proxy;
use crate::error::ApiError;
use crate::peers::call;

/// The header by which a manager says that it reads a log for `service logs`, and does not carry a
/// client's request for the container.
pub const TASK_LOG: HeaderName = HeaderName::from_static("orchd-task-log");

/// Time that a node has to begin a log, and to continue one that broke off.
const PATIENCE: Duration = Duration::from_secs(30);
/// Pause before a log is requested again; doubles up to [`MAX_PAUSE`] while it has no new lines.
const MIN_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// Engines send each line by itself. Up to so many are passed on together, if they come within
/// [`GATHERING`].
const BLOCK: usize = 128;
const GATHERING: Duration = Duration::from_millis(20);

pub enum Outcome {
    /// The reader has all lines, or a notice instead of them.
    Read,
    /// The log of this task broke off in the middle.
    Incomplete(TaskId),
}

/// How one request for a log has ended.
enum End {
    /// The engine has sent all that it has. It also ends a followed log while the container does
    /// not run.
    Complete,
    /// The reader follows it no longer.
    Finished,
    /// The containers of old tasks are gone, and their logs with them.
    Gone,
    /// Asking again may help.
    Lost(String),
    /// Asking again would only repeat this.
    Refused(String),
}

impl From<ApiError> for End {
    fn from(error: ApiError) -> Self {
        match error.status() {
            // The conflict is a container that is being removed.
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => Self::Gone,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::INTERNAL_SERVER_ERROR => {
                Self::Lost(error.to_string())
            }
            _ => Self::Refused(error.to_string()),
        }
    }
}

pub struct TaskLog {
    pub shared: Arc<Shared>,
    /// Shared with the reader's other logs on this node.
    pub turns: Arc<Semaphore>,
    pub task: Arc<Task>,
    pub node: NodeId,
    pub container: String,
    pub selection: Selection,
    pub position: Position,
    /// When it broke off, unless it has been continued since.
    pub broken_at: Option<Instant>,
    /// Whether the reader has had a notice since the last line.
    pub has_noticed: bool,
}

impl TaskLog {
    pub async fn read(mut self) -> Outcome {
        let mut backoff = Backoff::new(MIN_PAUSE, MAX_PAUSE);
        loop {
            let state = self.shared.manager.state();
            let task = state.task(&self.task.id);
            let waits = self.selection.follow && !self.shared.finish.is_cancelled();
            let waits = waits && task.is_some();
            let follows = waits && task.is_some_and(|task| !task.status.state.is_terminal());
            let absence = match state.node(&self.node) {
                Some(node) if node.may_serve() || node.id == self.shared.own_node => None,
                Some(_) => Some("its node is down"),
                None => Some("its node has left the swarm"),
            };
            if let Some(container) = task.and_then(|task| task.status.container.as_ref()) {
                self.container.clone_from(&container.id);
            }
            drop(state);
            let before = self.position;
            let end = match absence {
                Some(reason) => End::Lost(reason.to_owned()),
                None => self.request(follows).await,
            };
            match end {
                End::Finished => continue,
                End::Complete | End::Gone if follows => {}
                End::Gone if self.broken_at.is_some() => {
                    return self.give_up("its container was removed").await;
                }
                End::Complete | End::Gone => return Outcome::Read,
                End::Refused(reason) => return self.give_up(&reason).await,
                // A followed log is not complete anyway while its node is away.
                End::Lost(reason) if self.selection.follow && absence.is_some() => {
                    self.notice(&reason).await;
                    if !waits {
                        return Outcome::Read;
                    }
                }
                End::Lost(_) if self.broken_at.is_some_and(|at| at.elapsed() < PATIENCE) => {}
                End::Lost(reason) if waits => self.notice(&reason).await,
                End::Lost(reason) => return self.give_up(&reason).await,
            }
            if self.position != before {
                backoff.reset();
            }
            tokio::select! {
                () = backoff.wait() => {}
                () = self.shared.finish.cancelled(), if waits => {}
            }
        }
    }

    /// Requests the lines that the reader does not have yet, and passes them on.
    async fn request(&mut self, follows: bool) -> End {
        let (shared, turns) = (Arc::clone(&self.shared), Arc::clone(&self.turns));
        let turn = turns.acquire().await;
        let began = now().as_nanos();
        let body = match timeout(PATIENCE, self.open(follows)).await {
            Ok(Ok(body)) => body,
            Ok(Err(error)) => return error.into(),
            Err(_) => return End::Lost("its node does not answer".to_owned()),
        };
        if follows {
            drop(turn);
        }
        let (node, task) = (self.node.clone(), self.task.id.clone());
        let is_remote = node != shared.own_node;
        let stop = async {
            tokio::select! {
                reason = shared.manager.interruption(node, task), if is_remote => End::Lost(reason),
                () = shared.finish.cancelled(), if follows => End::Finished,
                else => std::future::pending().await,
            }
        };
        let before = self.position;
        let end = self.pass_on(body, stop).await;
        let has_failed = matches!(end, End::Lost(_) | End::Refused(_));
        // A log that breaks again at once has not been continued.
        let is_stuck = !follows && self.position == before;
        let broken_at = self.broken_at.filter(|_| is_stuck);
        self.broken_at = has_failed.then(|| broken_at.unwrap_or_else(Instant::now));
        // The last lines of the next request would be others.
        if self.selection.tail == Some(0) && !self.position.has_begun() {
            self.selection.since = self.selection.since.max(began);
            self.selection.tail = None;
        } else if self.position.has_begun() || (follows && !matches!(end, End::Finished)) {
            self.selection.tail = None;
        }
        end
    }

    async fn open(&self, follows: bool) -> Result<Body, ApiError> {
        let Selection { only, tail, .. } = self.selection;
        let since = match self.position.has_begun() {
            true => self.position.time,
            false => self.selection.since,
        };
        let path = format!(
            "/containers/{}/logs?stdout={}&stderr={}&follow={follows}&tail={}&since={}\
             &timestamps=1&details=1",
            self.container,
            only != Some(Output::Stderr),
            only != Some(Output::Stdout),
            tail.map_or("all".to_owned(), |tail| tail.to_string()),
            // Times in a log can go back a little.
            Duration::from_nanos(since).as_secs().saturating_sub(1),
        );
        let request = Request::get(path).header(HOST, "orchd");
        let request = request.header(TASK_LOG, "1").body(Body::empty());
        let request = request.map_err(std::io::Error::other)?;
        if self.node == self.shared.own_node {
            return call::successful(proxy::forward(&self.shared.upstream, request).await?).await;
        }
        call::deliver(&self.shared.manager, &self.node, request).await
    }

    async fn pass_on(&mut self, body: Body, stop: impl Future<Output = End>) -> End {
        let blocks =
            tokio_stream::StreamExt::chunks_timeout(body.into_data_stream(), BLOCK, GATHERING);
        let (mut blocks, mut stop) = (pin!(blocks), pin!(stop));
        let mut decoder = Decoder::new(self.task.spec.container.tty);
        let mut position = Position::default();
        loop {
            let block = tokio::select! {
                biased;
                end = &mut stop => return end,
                block = blocks.next() => block,
            };
            let mut lines = Vec::new();
            let decoded = decode(&mut decoder, block, &mut lines);
            let mut new = Vec::with_capacity(lines.len());
            self.end_at_heir();
            for Timed { time, line } in lines {
                position.pass(time);
                if position.is_beyond(self.position) {
                    self.position = position;
                    let Selection { since, until, .. } = self.selection;
                    if time >= since && until.is_none_or(|until| time <= until) {
                        new.push(line);
                    }
                }
            }
            if !new.is_empty() {
                self.has_noticed = false;
                self.send(Author::Task, new).await;
            }
            if let Err(end) = decoded {
                return end;
            }
        }
    }

    /// Leaves the lines of a task that has inherited the container to that task.
    fn end_at_heir(&mut self) {
        let state = self.shared.manager.state();
        let times = sharing(&state, &self.task).filter_map(|other| other.status.inherited_at);
        let later = times.filter(|time| Some(*time) > self.task.status.inherited_at);
        let ends = later.map(Timestamp::as_nanos).chain(self.selection.until);
        self.selection.until = ends.min();
    }

    async fn give_up(mut self, reason: &str) -> Outcome {
        self.notice(reason).await;
        match self.broken_at {
            Some(_) => Outcome::Incomplete(self.task.id.clone()),
            None => Outcome::Read,
        }
    }

    async fn notice(&mut self, reason: &str) {
        if !std::mem::replace(&mut self.has_noticed, true) {
            let notice = LogText {
                stderr: true,
                time: jiff::Timestamp::now().to_string(),
                details: String::new(),
                text: format!("this task's log cannot be read: {reason}\n").into(),
            };
            self.send(Author::Orchd, vec![notice]).await;
        }
    }

    async fn send(&self, author: Author, lines: Vec<LogText>) {
        let lines = TaskLines {
            task: Arc::clone(&self.task),
            node: self.node.clone(),
            author,
            lines,
        };
        // If this fails, the reader has gone, and this task is about to be aborted.
        drop(self.shared.out.send(Ok(lines)).await);
    }
}

/// The other tasks that have had the container of this one.
pub fn sharing<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = &'a Arc<Task>> {
    let id = |task: &'a Task| task.status.container.as_ref().map(|it| &it.id);
    let is_of_project = task.spec.container.labels.contains_key(PROJECT);
    let tasks = is_of_project.then(|| state.tasks_of(task.service()));
    let others = tasks.into_iter().flatten().filter(|it| it.id != task.id);
    others.filter(move |other| id(other) == id(task))
}

/// Adds the lines in the next pieces of a response to `lines`. Fails if no more follow.
fn decode(
    decoder: &mut Decoder,
    block: Option<Vec<Result<bytes::Bytes, axum::Error>>>,
    lines: &mut Vec<Timed>,
) -> Result<(), End> {
    let Some(pieces) = block else {
        lines.extend(decoder.rest().map_err(End::Lost)?);
        return Err(End::Complete);
    };
    for piece in pieces {
        let lost = |_| End::Lost("the connection to its node or engine was lost".to_owned());
        decoder.push(&piece.map_err(lost)?);
        while let Some(line) = decoder.next().map_err(End::Refused)? {
            lines.push(line);
        }
    }
    Ok(())
}
