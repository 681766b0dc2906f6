//! `service logs`: each line with the task and node it came from, in the order of their times.
//!
//! All logs of a command come in one stream, however many services and tasks it shows.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::{Stream, stream};
use jiff::Timestamp;
use orch_api_types::orch::{FailedTask, LogEvent, LogOrigin, LogRequest, LogSource};
use tokio::sync::Notify;

use super::log_order::Sorter;
use crate::args::LogFlags;
use crate::client::{Client, LogTarget, json_lines, segment};
use crate::commands::{system::unix_time, task::flag, warn};
use crate::model::{Service, Task};

/// How long the past lines of followed logs are collected, to sort them.
const BACKLOG: Duration = Duration::from_millis(500);

/// Follows or prints the logs of several services, or of one replica of each.
pub async fn run_all(
    client: &Client,
    services: Vec<String>,
    slot: Option<u64>,
    args: &LogFlags,
) -> Result<()> {
    let requests = services.into_iter().map(move |id| {
        let whole = false;
        LogRequest::Service(LogSource { id, slot, whole })
    });
    show(client, stream::iter(requests), args).await
}

/// Follows or prints the logs of a service, or of one task.
pub async fn run(client: &Client, name: &str, args: &LogFlags) -> Result<()> {
    show(client, stream::iter([find(client, name).await?]), args).await
}

async fn find(client: &Client, name: &str) -> Result<LogRequest> {
    let source = |id| LogSource {
        id,
        ..LogSource::default()
    };
    let target = segment(name);
    let service = client.get(&format!("/services/{target}"));
    let no_service = match service.json::<Service>().await {
        Err(error) if error.is_not_found() => error,
        service => return Ok(LogRequest::Service(source(service?.id))),
    };
    match client.get(&format!("/tasks/{target}")).json::<Task>().await {
        Err(error) if error.is_not_found() => {
            bail!("no such task or service: {name}{}", no_service.hint())
        }
        task => Ok(LogRequest::Task(source(task?.id))),
    }
}

/// Prints the logs that `requests` ask for, until these have ended.
pub(super) async fn show(
    client: &Client,
    requests: impl Stream<Item = LogRequest> + Send + Sync + 'static,
    args: &LogFlags,
) -> Result<()> {
    let mut call = client.post_orch("/logs");
    for (key, time) in [("since", &args.since), ("until", &args.until)] {
        if let Some(time) = time {
            call = call.query(key, &unix_time(time, Timestamp::now())?);
        }
    }
    let call = call.query("follow", flag(args.follow));
    let events = call.query("tail", &args.tail).lines(requests).stream();
    let events = events.await?;
    let (printer, began) = (RefCell::new(Printer::new(args)), Notify::new());
    let mut reading = std::pin::pin!(json_lines(events, |line| {
        let event = serde_json::from_str(line).context("cannot read the daemon's logs")?;
        if !matches!(event, LogEvent::Warning(_)) {
            began.notify_one();
        }
        printer.borrow_mut().add(event)
    }));
    // Of followed logs, only the lines that arrive at once are sorted.
    let backlog = async {
        began.notified().await;
        tokio::time::sleep(BACKLOG).await;
    };
    tokio::select! {
        read = &mut reading => read?,
        () = backlog, if args.follow => {
            printer.borrow_mut().sorter.release()?;
            reading.await?;
        }
    }
    Ok(printer.borrow_mut().finish()?)
}

/// A line of a task, or a part of a long one.
struct Line<'a> {
    target: LogTarget,
    time: &'a str,
    details: &'a str,
    text: &'a [u8],
}

struct Printer<'a> {
    args: &'a LogFlags,
    sorter: Sorter,
    /// The latest time of each task. A task's own lines keep their order, whatever its clock does.
    times: BTreeMap<String, Timestamp>,
    /// That of the longest label so far.
    width: usize,
    /// They come after the last line, if there is one, where they are seen.
    warnings: Vec<String>,
}

impl<'a> Printer<'a> {
    fn new(args: &'a LogFlags) -> Self {
        Self {
            args,
            sorter: Sorter::new(),
            times: BTreeMap::new(),
            width: 0,
            warnings: Vec::new(),
        }
    }

    fn add(&mut self, event: LogEvent) -> Result<()> {
        match event {
            LogEvent::Lines { origin, lines } => {
                let label = self.label(&origin);
                for line in &lines {
                    let text = BASE64_STANDARD.decode(&line.data);
                    let line = Line {
                        target: self.output(line.stderr),
                        time: &line.time,
                        details: &line.details,
                        text: &text.context("cannot read a line of the daemon's logs")?,
                    };
                    self.add_line(&origin, label.as_deref(), &line)?;
                }
            }
            LogEvent::Failed { origin, task } => self.add_failed(&origin, &task)?,
            LogEvent::Warning(warning) if self.args.follow => warn(&[warning]),
            LogEvent::Warning(warning) => self.warnings.push(warning),
            LogEvent::Error(error) => bail!(error),
        }
        Ok(())
    }

    fn finish(&mut self) -> io::Result<()> {
        self.sorter.release()?;
        warn(&self.warnings);
        Ok(())
    }

    /// The output for a task's line.
    fn output(&self, is_stderr: bool) -> LogTarget {
        if is_stderr && !self.args.joins_streams {
            LogTarget::Stderr
        } else {
            LogTarget::Stdout
        }
    }

    /// Adds what a node has kept of a failed task, unless the task's own log was read.
    fn add_failed(&mut self, origin: &LogOrigin, task: &FailedTask) -> io::Result<()> {
        if self.times.contains_key(&origin.task_id) {
            return Ok(());
        }
        let label = self.label(origin);
        for line in &task.lines {
            let line = Line {
                target: self.output(line.stderr),
                time: &line.time,
                details: "",
                text: line.text.as_bytes(),
            };
            self.add_line(origin, label.as_deref(), &line)?;
        }
        let kept = if task.truncated {
            "; only its last lines were kept"
        } else {
            ""
        };
        let notice = format!("this task failed with exit code {}{kept}\n", task.exit_code);
        let notice = Line {
            target: LogTarget::Stderr,
            time: &task.failed_at,
            details: "",
            text: notice.as_bytes(),
        };
        self.add_line(origin, label.as_deref(), &notice)
    }

    /// Adds `[TIME ][LABEL    | ][DETAILS ]TEXT`.
    fn add_line(
        &mut self,
        origin: &LogOrigin,
        label: Option<&str>,
        line: &Line<'_>,
    ) -> io::Result<()> {
        let latest = self.times.entry(origin.task_id.clone()).or_default();
        *latest = line
            .time
            .parse::<Timestamp>()
            .unwrap_or_default()
            .max(*latest);
        let time = self.args.timestamps.then(|| format!("{} ", line.time));
        let details = self.args.details.then(|| match label {
            Some(_) => format!("{} ", line.details),
            None => format!("{} ", with_origin(line.details, origin)),
        });
        let label = label.map(|label| format!("{label:<width$}    | ", width = self.width));
        let prefix = String::from_iter([time, label, details].into_iter().flatten());
        let text = [prefix.as_bytes(), line.text].concat();
        self.sorter.add(*latest, line.target, &text)
    }

    /// Such as `web.1.abc@n1`; `None` if the task's lines are shown without one.
    fn label(&mut self, origin: &LogOrigin) -> Option<String> {
        let (args, id) = (self.args, &origin.task_id);
        if args.raw || origin.terminal {
            return None;
        }
        let (service, host) = match args.no_resolve {
            true => (&origin.service_id, &origin.node_id),
            false => (&origin.service, &origin.host),
        };
        let place = match origin.slot {
            0 => origin.node_id.clone(),
            slot => slot.to_string(),
        };
        let id = match (args.no_task_ids, args.no_trunc) {
            (true, _) => String::new(),
            (false, true) => format!(".{id}"),
            (false, false) => format!(".{id:.12}"),
        };
        let label = format!("{service}.{place}{id}@{host}");
        self.width = self.width.max(label.chars().count());
        Some(label)
    }
}

/// A line's details with the IDs of its origin, in the order of their names, as Docker shows them.
fn with_origin(details: &str, origin: &LogOrigin) -> String {
    let mut all = vec![
        format!("com.docker.swarm.node.id={}", origin.node_id),
        format!("com.docker.swarm.service.id={}", origin.service_id),
        format!("com.docker.swarm.task.id={}", origin.task_id),
    ];
    all.extend(details.split_terminator(',').map(str::to_owned));
    all.sort_unstable();
    all.join(",")
}
