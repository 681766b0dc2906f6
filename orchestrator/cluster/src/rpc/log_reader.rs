//! Reads the logs of tasks through the leader, and continues at the same line with the next leader.

use orch_proto::{LogLine, LogText, ReadLogsRequest};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::control::Control;
use crate::manager::WriteError;
use orchd_link::log_block::{self, LogPosition};

/// Lines of one task's log, in their order.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TaskLines {
    /// The task that wrote them.
    pub task: String,
    /// The task's node.
    pub node: String,
    /// The task's service.
    pub service: String,
    /// At least one line, or a part of a long one.
    pub lines: Vec<LogText>,
    /// Whether this is a message about the log, with the time at which it was read.
    pub is_notice: bool,
}

/// Logs, as they come. An error is the last item, and says what is missing.
pub type LogStream = ReceiverStream<Result<TaskLines, Status>>;

impl Control {
    /// Reads the logs of tasks on any node. The leader requests them from the nodes.
    pub async fn logs(&self, mut wanted: ReadLogsRequest) -> Result<LogStream, WriteError> {
        wanted.takes_blocks = true;
        let lines = self.open_logs(&wanted).await?;
        let (out, passed_on) = mpsc::channel(1);
        tokio::spawn(read(self.clone(), wanted, lines, out));
        Ok(ReceiverStream::new(passed_on))
    }
}

/// Passes on `lines`, and what later leaders send, until the receiver of `out` is dropped or the
/// logs end.
async fn read(
    control: Control,
    mut wanted: ReadLogsRequest,
    mut lines: Streaming<LogLine>,
    out: mpsc::Sender<Result<TaskLines, Status>>,
) {
    loop {
        let ended = tokio::select! {
            () = out.closed() => return,
            ended = pass_on(&mut lines, &mut wanted, &out) => ended,
        };
        let again = match ended {
            Ok(()) => return,
            // The leader has sent what it could get.
            Err(status) if status.code() == Code::DataLoss => Err(status),
            Err(status) => {
                tracing::debug!(%status, "the leader broke off a log; asking the next one");
                tokio::select! {
                    () = out.closed() => return,
                    again = control.open_logs(&wanted) => again.map_err(|error| {
                        Status::unavailable(format!("the rest of the log is missing: {error}"))
                    }),
                }
            }
        };
        lines = match again {
            Ok(lines) => lines,
            Err(status) => {
                // If this fails, the reader has gone and needs no reason.
                drop(out.send(Err(status)).await);
                return;
            }
        };
    }
}

/// Passes on lines until the logs end. An error means that the leader did not send all of them.
async fn pass_on(
    messages: &mut Streaming<LogLine>,
    wanted: &mut ReadLogsRequest,
    out: &mpsc::Sender<Result<TaskLines, Status>>,
) -> Result<(), Status> {
    while let Some(message) = messages.message().await? {
        let lines = log_block::unpack(&message)
            .map_err(|error| Status::data_loss(format!("a part of a log is damaged: {error}")))?;
        note(wanted, &message);
        let lines = TaskLines {
            task: message.task_id,
            node: message.node_id,
            service: message.service_id,
            lines,
            is_notice: message.notice,
        };
        if out.send(Ok(lines)).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Notes in the request how far the log of a message's task was read, for the next leader.
fn note(wanted: &mut ReadLogsRequest, message: &LogLine) {
    let task = &message.task_id;
    let known = LogPosition {
        time: wanted.read_until.get(task).copied().unwrap_or_default(),
        lines: wanted.lines_at_time.get(task).copied().unwrap_or_default(),
    };
    if let Some(position) = known.behind(message) {
        wanted.read_until.insert(task.clone(), position.time);
        wanted.lines_at_time.insert(task.clone(), position.lines);
    }
}
