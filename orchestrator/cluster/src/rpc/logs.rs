//! Reads the logs of tasks. Any manager takes a user's request and reads from the leader, and the
//! leader asks the tasks' nodes.
//!
//! Nodes serve no calls. So each node keeps a stream open on which the leader requests logs, and
//! sends each log by a call of its own. HTTP/2 limits each call separately, so a slow reader delays
//! neither other readers nor the node's session.
//!
//! The leader decides which container is read for which task, and does not rely on the node for
//! that. When a node was away, the leader asks it for what comes after the last line, and so does
//! the reader's manager after a change of the leader. No line is missing or comes twice. The lines
//! of one task are in order; those of several are in the order in which they arrive.

mod older;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use orch_core::ids::{NodeId, ServiceId, TaskId};
use orch_core::objects::Task;
use orch_core::store::State;
use orch_core::task_state::TaskState;
use orch_proto::{LogLine, LogOptions, LogRequest, ReadLogsRequest};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tonic::{Status, Streaming};

use super::refused::write_refused;
use crate::manager::{ManagerHandle, WriteError};
use older::{Repeated, readable};
use orchd_link::log_block::{self, LogPosition};

/// Requests that may wait for their node.
const QUEUE: usize = 64;
/// Time that a node has to begin with its answer.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);
/// Time that it has to continue a log that broke off in the middle.
const PATIENCE_TO_CONTINUE: Duration = Duration::from_secs(30);
/// Pause after an answer that broke off before its first line.
const PAUSE: Duration = Duration::from_secs(1);

/// Pause before a followed log is requested again whose task may still write to it.
const PAUSE_AFTER_END: Duration = Duration::from_millis(200);

/// The nodes that can be asked, and the requests without an answer. Clones share the data.
#[derive(Clone, Default)]
pub(super) struct Logs {
    nodes: watch::Sender<BTreeMap<NodeId, mpsc::Sender<LogRequest>>>,
    expected: Arc<Mutex<BTreeMap<String, Expected>>>,
}

/// A request without an answer.
struct Expected {
    node: NodeId,
    reader: oneshot::Sender<Answer>,
}

/// An answer that has begun. The node's call ends when this is dropped.
struct Answer {
    lines: Streaming<LogLine>,
    /// Whether the node marks the end of its answer. Otherwise the end of the call is the end.
    has_end: bool,
    _call: oneshot::Sender<()>,
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Answer {
    /// The next message, or `None` at the end of the log. An error means that the node broke off.
    async fn next(&mut self) -> Result<Option<LogLine>, Status> {
        match self.lines.message().await? {
            Some(message) if message.boundary => Ok(None),
            Some(message) => Ok(Some(message)),
            None if self.has_end => Err(Status::aborted("the node's response was interrupted")),
            None => Ok(None),
        }
    }
}

impl Logs {
    /// Registers a node, and returns the requests for it.
    pub(super) fn requests(&self, node: NodeId) -> mpsc::Receiver<LogRequest> {
        let (ask, requests) = mpsc::channel(QUEUE);
        self.nodes.send_modify(|nodes| {
            nodes.retain(|_, ask| !ask.is_closed());
            nodes.insert(node, ask);
        });
        requests
    }

    /// Takes a node's answer. Returns when the reader is done with it.
    pub(super) async fn answer(
        &self,
        node: &NodeId,
        mut lines: Streaming<LogLine>,
    ) -> Result<(), Status> {
        let first = lines.message().await?.unwrap_or_default();
        let expected = {
            let mut expected = lock(&self.expected);
            let is_from_asked_node = expected
                .get(&first.request)
                .is_some_and(|e| e.node == *node);
            is_from_asked_node
                .then(|| expected.remove(&first.request))
                .flatten()
        };
        let Some(Expected { reader, .. }) = expected else {
            return Err(Status::not_found("nobody reads this log any more"));
        };
        let (_call, read) = oneshot::channel::<()>();
        let answer = Answer {
            lines,
            has_end: first.boundary,
            _call,
        };
        if reader.send(answer).is_ok() {
            // Nothing is ever sent on this channel: it closes when the reader is done.
            drop(read.await);
        }
        Ok(())
    }

    /// Reads the requested logs, until the receiver of `out` is dropped or everything was read.
    pub(super) async fn read(
        self,
        manager: ManagerHandle,
        wanted: ReadLogsRequest,
        out: mpsc::Sender<Result<LogLine, Status>>,
    ) {
        let mut states = manager.watch();
        let mut leadership = manager.leadership();
        leadership.mark_unchanged();
        let mut seen = State::default();
        let mut known = read_before(&wanted);
        let mut reading = JoinSet::new();
        // A task that starts later has only new lines, so it gets no `tail`.
        let mut for_later_tasks = wanted.clone();
        for_later_tasks.options.get_or_insert_default().tail = "all".to_owned();
        let mut first_tasks = None;
        loop {
            let state = states.borrow_and_update().clone();
            let logs = to_read(&wanted, &seen, &state, &known);
            let first_tasks = first_tasks.get_or_insert_with(|| {
                BTreeSet::from_iter(logs.iter().map(|log| log.task.clone()))
            });
            for log in logs {
                let delivered = match known.insert(log.task.clone(), Progress::Reading) {
                    Some(Progress::Interrupted(delivered) | Progress::Idle(delivered)) => delivered,
                    _ => Delivered::default(),
                };
                let request = if first_tasks.contains(&log.task) {
                    &wanted
                } else {
                    &for_later_tasks
                };
                reading.spawn(log.read(self.clone(), request.clone(), delivered, out.clone()));
            }
            let follow = wanted.options.as_ref().is_some_and(|o| o.follow);
            if reading.is_empty() && (!follow || is_complete(&wanted, &state, &known)) {
                return finish(&wanted, &known, &out).await;
            }
            seen = state;
            tokio::select! {
                () = out.closed() => return,
                Ok(()) = leadership.changed() => {
                    // If this fails, the reader has gone and needs no reason.
                    drop(out.send(Err(write_refused(WriteError::NotLeader))).await);
                    return;
                }
                Ok(()) = states.changed() => {}
                Some(Ok((task, progress))) = reading.join_next() => {
                    known.insert(task, progress);
                }
                else => return,
            }
        }
    }

    /// Sends a request to a node. Waits for the node without a limit: after a change of the leader,
    /// the nodes need a moment to connect.
    pub(super) async fn send(&self, node: &NodeId, request: LogRequest) -> Option<()> {
        let mut nodes = self.nodes.subscribe();
        let is_there = |ask: &mpsc::Sender<_>| !ask.is_closed();
        let came = nodes.wait_for(|nodes| nodes.get(node).is_some_and(is_there));
        let ask = came.await.ok()?.get(node)?.clone();
        ask.send(request).await.ok()
    }

    /// Asks a node for the log of a container.
    async fn ask(
        &self,
        node: &NodeId,
        container: &str,
        options: LogOptions,
        patience: Duration,
    ) -> Result<Answer, &'static str> {
        let id = format!("{:032x}", rand::random::<u128>());
        let (reader, answer) = oneshot::channel();
        let expected = Expected {
            node: node.clone(),
            reader,
        };
        lock(&self.expected).insert(id.clone(), expected);
        let request = LogRequest {
            id: id.clone(),
            container: container.to_owned(),
            options: Some(options),
            takes_blocks: true,
            call_back: None,
        };
        let answered = async {
            self.send(node, request).await?;
            answer.await.ok()
        };
        let answered = tokio::time::timeout(patience, answered).await;
        lock(&self.expected).remove(&id);
        answered.ok().flatten().ok_or("its node does not answer")
    }
}

/// Whether a task's log was requested.
fn is_wanted(wanted: &ReadLogsRequest, task: &Task) -> bool {
    task.id.as_str() == wanted.task_id
        || task
            .service()
            .is_some_and(|id| id.as_str() == wanted.service_id)
}

/// The logs to read now: those of new tasks, of tasks that have their container now, and those that
/// were interrupted.
fn to_read(
    wanted: &ReadLogsRequest,
    seen: &State,
    state: &State,
    known: &BTreeMap<TaskId, Progress>,
) -> Vec<TaskLog> {
    let changed = state.changed_tasks(seen).filter_map(|change| change.new);
    let changed = changed.filter(|task| is_wanted(wanted, task) && !known.contains_key(&task.id));
    let interrupted = known.iter().filter_map(|(id, progress)| {
        let (Progress::Interrupted(delivered) | Progress::Idle(delivered)) = progress else {
            return None;
        };
        let log = TaskLog::of(state, state.task(id)?)?;
        log.has_more_to_send(*delivered).then_some(log)
    });
    let new = changed.filter_map(|task| TaskLog::of(state, task));
    new.chain(interrupted).collect()
}

/// Ends an answer. If lines are missing in the middle of a log, it ends with an error.
async fn finish(
    wanted: &ReadLogsRequest,
    known: &BTreeMap<TaskId, Progress>,
    out: &mpsc::Sender<Result<LogLine, Status>>,
) {
    let is_cut = |progress: &Progress| match progress {
        Progress::Cut => true,
        // The task was removed before its log could go on.
        Progress::Interrupted(delivered) => delivered.until.is_some(),
        Progress::Reading | Progress::Idle(_) | Progress::Read => false,
    };
    let cut = known.iter().filter(|(_, progress)| is_cut(progress));
    let cut: Vec<&str> = cut.map(|(task, _)| task.as_str()).collect();
    // An older manager would take any error for a change of the leader, and begin again.
    if !cut.is_empty() && wanted.takes_blocks {
        let tasks = cut.join(", ");
        let words = format!("the end of these tasks' logs is missing: {tasks}; read them again");
        // If this fails, the reader has gone and needs no reason.
        drop(out.send(Err(Status::data_loss(words))).await);
    }
}

/// Whether no more lines can come: a single task was requested, and it has ended. A service can
/// always get another task.
fn is_complete(
    wanted: &ReadLogsRequest,
    state: &State,
    known: &BTreeMap<TaskId, Progress>,
) -> bool {
    let Ok(id) = TaskId::parse(&wanted.task_id) else {
        return false;
    };
    match (state.task(&id), known.get(&id)) {
        (None, _) | (Some(_), Some(Progress::Read)) => true,
        // It ended before it had a container.
        (Some(task), None) => task.status.state.is_terminal(),
        (
            Some(_),
            Some(Progress::Reading | Progress::Idle(_) | Progress::Interrupted(_) | Progress::Cut),
        ) => false,
    }
}

/// What a reader has received of a task's log so far.
#[derive(Debug, Clone, Copy, Default)]
struct Delivered {
    /// `None` before the first line.
    until: Option<LogPosition>,
    /// Whether the reader was notified that there are no more lines at the moment.
    noticed: bool,
}

/// How far the log of a task was read.
enum Progress {
    Reading,
    /// The engine has ended a followed log, as it does while a container does not run, and the
    /// task had not ended when it was requested.
    Idle(Delivered),
    /// The node was lost, and may come back.
    Interrupted(Delivered),
    /// The node was lost in the middle, and the reader does not wait for it.
    Cut,
    Read,
}

/// The tasks whose logs the reader has received in part from another manager.
fn read_before(wanted: &ReadLogsRequest) -> BTreeMap<TaskId, Progress> {
    let before = wanted.read_until.iter().filter_map(|(task, time)| {
        // An older manager does not count lines, and has all with this time.
        let lines = wanted.lines_at_time.get(task).copied();
        let position = LogPosition {
            time: *time,
            lines: lines.unwrap_or(u32::MAX),
        };
        let delivered = Delivered {
            until: Some(position),
            noticed: false,
        };
        Some((TaskId::parse(task).ok()?, Progress::Interrupted(delivered)))
    });
    before.collect()
}

/// Where the log of a task is.
struct TaskLog {
    task: TaskId,
    service: Option<ServiceId>,
    node: NodeId,
    container: String,
    has_ended: bool,
    /// Why its node is not asked, if it is not.
    missing: Option<&'static str>,
}

impl TaskLog {
    /// `None` until the task starts its container.
    fn of(state: &State, task: &Task) -> Option<Self> {
        let has_started = task.status.state >= TaskState::Starting;
        let node = task.node.clone().filter(|_| has_started)?;
        let missing = match state.node(&node) {
            Some(node) if node.may_serve() => None,
            Some(_) => Some("its node is down"),
            None => Some("its node has left the swarm"),
        };
        Some(Self {
            task: task.id.clone(),
            service: task.service().cloned(),
            container: task.status.container.as_ref()?.id.clone(),
            has_ended: task.status.state.is_terminal(),
            node,
            missing,
        })
    }

    /// Whether there is anything to send after an interruption: lines, or a first notice.
    fn has_more_to_send(&self, delivered: Delivered) -> bool {
        self.missing.is_none() || !delivered.noticed
    }

    async fn read(
        self,
        logs: Logs,
        wanted: ReadLogsRequest,
        mut delivered: Delivered,
        out: mpsc::Sender<Result<LogLine, Status>>,
    ) -> (TaskId, Progress) {
        let mut options = wanted.options.clone().unwrap_or_default();
        let mut patience = PATIENCE;
        let begun = delivered.until;
        if let Some(position) = begun {
            options.since = position.time;
            options.skip = position.lines;
            options.tail = "all".to_owned();
            patience = PATIENCE_TO_CONTINUE;
        }
        let follow = options.follow;
        let answer = match self.missing {
            None => {
                let asked = logs.ask(&self.node, &self.container, options, patience);
                asked.await
            }
            Some(reason) => Err(reason),
        };
        match answer {
            Ok(answer) => self.pass_on(answer, &wanted, delivered, &out).await,
            Err(reason) => {
                if !std::mem::replace(&mut delivered.noticed, true) {
                    drop(out.send(Ok(self.notice(reason))).await);
                }
                let progress = match (follow, begun) {
                    (true, _) => Progress::Interrupted(delivered),
                    (false, Some(_)) => Progress::Cut,
                    (false, None) => Progress::Read,
                };
                (self.task, progress)
            }
        }
    }

    /// Sends the lines of a node's answer to the reader.
    async fn pass_on(
        self,
        mut answer: Answer,
        wanted: &ReadLogsRequest,
        mut delivered: Delivered,
        out: &mpsc::Sender<Result<LogLine, Status>>,
    ) -> (TaskId, Progress) {
        let follow = wanted
            .options
            .as_ref()
            .is_some_and(|options| options.follow);
        let begun = delivered.until;
        let mut repeated = Repeated(begun);
        // The node says so if the log cannot be read. Asking again would only repeat that.
        let mut has_notice = false;
        loop {
            let message = match answer.next().await {
                Ok(Some(message)) => message,
                Ok(None) if follow && !self.has_ended && !has_notice => {
                    tokio::time::sleep(PAUSE_AFTER_END).await;
                    return (self.task, Progress::Idle(delivered));
                }
                Ok(None) => return (self.task, Progress::Read),
                Err(error) => {
                    tracing::debug!(task = %self.task, %error, "a log broke off");
                    if delivered.until == begun {
                        tokio::time::sleep(PAUSE).await;
                    }
                    return (self.task, Progress::Interrupted(delivered));
                }
            };
            has_notice |= message.notice;
            if repeated.has(&message) {
                continue;
            }
            delivered = Delivered {
                until: delivered
                    .until
                    .unwrap_or_default()
                    .behind(&message)
                    .or(delivered.until),
                noticed: false,
            };
            for message in readable(message, wanted.takes_blocks) {
                if out.send(Ok(self.sign(message))).await.is_err() {
                    return (self.task, Progress::Read);
                }
            }
        }
    }

    fn notice(&self, reason: &str) -> LogLine {
        self.sign(LogLine {
            stderr: true,
            time: jiff::Timestamp::now().to_string(),
            text: format!("this task's log cannot be read: {reason}\n").into_bytes(),
            notice: true,
            ..LogLine::default()
        })
    }

    /// Adds the line's origin. What the node itself says about that is not trusted.
    fn sign(&self, line: LogLine) -> LogLine {
        log_block::padded(LogLine {
            request: String::new(),
            task_id: self.task.to_string(),
            node_id: self.node.to_string(),
            service_id: self
                .service
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default(),
            ..line
        })
    }
}

#[cfg(test)]
mod tests;
