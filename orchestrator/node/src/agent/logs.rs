//! Sends the managers the logs of this node's containers when they request them. Their
//! requests for calls back come the same way, and are passed on.

use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use orch_proto::{LogLine, LogOptions, LogRequest, LogText};
use orchd_link::ManagerClient;
use orchd_link::call_back::CallBack;
use orchd_link::log_block::{self, LogPosition, nanoseconds};
use tokio::sync::broadcast;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::engine::{Engine, EngineError, LogSelection};

/// Pause before the managers are asked for requests again; doubles up to [`MAX_PAUSE`] while they
/// refuse.
const MIN_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(8);
/// Bytes of lines that go into one message.
const BLOCK: usize = 64 << 10;
/// Time that a line waits for others, to be sent in one message with them. Each message wakes
/// several threads of the leader, so logs must come in few messages. A full block and the end of a
/// log are sent at once.
const GATHERING: Duration = Duration::from_millis(500);
/// The same for a log that is followed. A person does not notice this delay.
const GATHERING_FOLLOWED: Duration = Duration::from_millis(50);

/// Answers requests for as long as the agent runs.
pub(super) async fn serve(
    engine: Engine,
    client: ManagerClient,
    call_backs: broadcast::Sender<CallBack>,
) {
    let mut pause = MIN_PAUSE;
    loop {
        match client.log_requests().await {
            Ok(mut requests) => {
                pause = MIN_PAUSE;
                // Unfinished answers end with the connection.
                let mut answers = JoinSet::new();
                while let Some(request) = requests.next().await {
                    if let Some(wanted) = request.call_back {
                        // This fails until the API has started. The manager reports a time-out.
                        drop(call_backs.send(client.call_back(wanted)));
                        continue;
                    }
                    answers.spawn(answer(engine.clone(), client.clone(), request));
                    while answers.try_join_next().is_some() {}
                }
            }
            Err(error) => tracing::debug!(%error, "no manager asks for logs"),
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(MAX_PAUSE);
    }
}

async fn answer(engine: Engine, client: ManagerClient, request: LogRequest) {
    let LogRequest {
        id,
        container,
        options,
        takes_blocks,
        call_back: _,
    } = request;
    let options = options.unwrap_or_default();
    let wanted = LogSelection {
        stdout: options.stdout,
        stderr: options.stderr,
        follow: options.follow,
        tail: options.tail.clone(),
        since: options.since,
    };
    let written = match engine.log(&container, &wanted) {
        Ok(lines) => lines.left_stream(),
        Err(error) => stream::iter([Err(error)]).right_stream(),
    };
    let first = stream::iter([log_block::first(id)]);
    let lines = messages(written, Log::new(&options), takes_blocks);
    let last = stream::iter(takes_blocks.then(log_block::last));
    let sent = client.send_log(first.chain(lines).chain(last)).await;
    if let Err(error) = sent {
        tracing::debug!(container, %error, "a log was not read to its end");
    }
}

/// The messages with a container's log, from what the engine sends.
fn messages(
    written: impl Stream<Item = Result<LogText, EngineError>> + Unpin + Send + 'static,
    log: Log,
    takes_blocks: bool,
) -> impl Stream<Item = LogLine> + Send + 'static {
    let blocks = stream::unfold((written, log), |(mut written, mut log)| async move {
        let messages = log.next(&mut written).await?;
        Some((messages, (written, log)))
    });
    blocks.flat_map(move |(lines, position, notice)| {
        let lines = match (takes_blocks, lines.is_empty()) {
            (_, true) => Vec::new(),
            (true, false) => vec![log_block::pack(lines, position)],
            (false, false) => lines.into_iter().map(log_block::single).collect(),
        };
        stream::iter(lines.into_iter().chain(notice))
    })
}

/// Lines to send, the position behind them, and a message about the log after them.
type Gathered = (Vec<LogText>, LogPosition, Option<LogLine>);

/// A log that is being sent.
struct Log {
    details: bool,
    /// [`GATHERING`] or [`GATHERING_FOLLOWED`].
    gathering: Duration,
    /// Lines with exactly this time are left out, until as many were as the reader has.
    since: u64,
    skip: u32,
    position: LogPosition,
    /// The time of the last line, as the engine writes it.
    time: String,
    over: bool,
}

impl Log {
    fn new(options: &LogOptions) -> Self {
        Self {
            details: options.details,
            gathering: match options.follow {
                true => GATHERING_FOLLOWED,
                false => GATHERING,
            },
            since: options.since,
            skip: options.skip,
            position: LogPosition::default(),
            time: String::new(),
            over: false,
        }
    }

    /// Waits for the next line, and gathers those that follow it. `None` at the end.
    async fn next(
        &mut self,
        written: &mut (impl Stream<Item = Result<LogText, EngineError>> + Unpin),
    ) -> Option<Gathered> {
        let (mut lines, mut size) = (Vec::new(), 0);
        let mut notice = None;
        let mut end = std::pin::pin!(tokio::time::sleep(Duration::MAX));
        while !self.over && size < BLOCK {
            let next = tokio::select! {
                biased;
                next = written.next() => next,
                () = &mut end => break,
            };
            match next {
                Some(Ok(line)) => {
                    let Some(line) = self.take(line) else {
                        continue;
                    };
                    if lines.is_empty() {
                        end.as_mut().reset(Instant::now() + self.gathering);
                    }
                    size += line.time.len() + line.details.len() + line.text.len();
                    lines.push(line);
                }
                // The containers of old tasks are gone, and their logs with them.
                None | Some(Err(EngineError::NotFound(_))) => self.over = true,
                Some(Err(error)) => {
                    self.over = true;
                    notice = Some(unreadable(&error));
                }
            }
        }
        let nothing = lines.is_empty() && notice.is_none();
        (!nothing).then_some((lines, self.position, notice))
    }

    /// Counts a line. `None` if the reader has it.
    fn take(&mut self, mut line: LogText) -> Option<LogText> {
        if line.time == self.time {
            self.position.lines = self.position.lines.saturating_add(1);
        } else {
            let time = nanoseconds(&line.time).unwrap_or(self.position.time);
            self.position = self.position.after(time);
            self.time.clone_from(&line.time);
        }
        if self.skip > 0 && self.position.time == self.since {
            self.skip -= 1;
            return None;
        }
        if !self.details {
            line.details.clear();
        }
        Some(line)
    }
}

fn unreadable(error: &EngineError) -> LogLine {
    LogLine {
        stderr: true,
        time: jiff::Timestamp::now().to_string(),
        text: format!("this task's log cannot be read: {error}\n").into_bytes(),
        notice: true,
        ..LogLine::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three lines of one time, and one of the next second.
    fn written() -> Vec<LogText> {
        [("1", "a"), ("1", "b"), ("1", "c\n"), ("2", "d\n")]
            .map(|(second, text)| LogText {
                time: format!("1970-01-01T00:00:0{second}Z"),
                text: text.into(),
                ..LogText::default()
            })
            .to_vec()
    }

    async fn sent(options: LogOptions, takes_blocks: bool) -> Vec<LogLine> {
        let written = stream::iter(written().into_iter().map(Ok));
        messages(written, Log::new(&options), takes_blocks)
            .collect()
            .await
    }

    #[tokio::test]
    async fn log_lines_that_arrive_together_are_sent_in_one_message() {
        let sent = sent(LogOptions::default(), true).await;
        assert_eq!(sent.len(), 1);
        assert_eq!(log_block::unpack(&sent[0]).unwrap(), written());
    }

    #[tokio::test]
    async fn followed_log_is_sent_after_a_short_wait_if_the_engine_sends_no_more() {
        let options = LogOptions {
            follow: true,
            ..LogOptions::default()
        };
        let mut log = Log::new(&options);
        assert_eq!(log.gathering, GATHERING_FOLLOWED);
        let mut silent = stream::iter(written()).map(Ok).chain(stream::pending());
        let (lines, ..) = log.next(&mut silent).await.unwrap();
        assert_eq!(lines, written());
    }

    #[tokio::test]
    async fn log_lines_are_sent_singly_to_managers_without_support_for_blocks() {
        let sent = sent(LogOptions::default(), false).await;
        let texts: Vec<_> = sent.iter().map(|line| line.text.as_slice()).collect();
        assert_eq!(texts, [&b"a"[..], b"b", b"c\n", b"d\n"]);
    }

    #[tokio::test]
    async fn interrupted_log_continues_in_the_middle_of_a_long_line() {
        let options = LogOptions {
            since: 1_000_000_000,
            skip: 2,
            ..LogOptions::default()
        };
        let sent = sent(options, true).await;
        assert_eq!(log_block::unpack(&sent[0]).unwrap(), written()[2..]);
    }
}
