//! `service logs`: each line with the task and node it came from, in the order of their times.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use jiff::Timestamp;
use orch_api_types::orch::{FailedLogs, FailedTask};

use super::log_order::{Sorter, write};
use crate::commands::{lookup, system::unix_time, task::flag, warn};
use crate::{
    args::LogFlags,
    client::{Call, Client, LogFrame, LogStream, LogTarget, segment, with_causes},
    model::{Service, Task},
    view::TaskNames,
};

/// How long the past lines of a followed log are collected, to sort them.
const BACKLOG: Duration = Duration::from_millis(500);
const CONTEXT: [&str; 3] = [
    "com.docker.swarm.node.id=",
    "com.docker.swarm.service.id=",
    "com.docker.swarm.task.id=",
];

/// Follows or prints the logs of several services. One that fails does not end the others.
pub async fn run_all(client: &Client, services: &[String], args: &LogFlags) -> Result<()> {
    let logs = Logs::new(client, args)?;
    let reading = services
        .iter()
        .map(async |service| match logs.read(service).await.err() {
            Some(error) if error.is::<io::Error>() => Err(error),
            Some(error) => {
                logs.warn(format!("{service}: {}", with_causes(error.as_ref())));
                Ok(Some(service.as_str()))
            }
            None => Ok(None),
        });
    let failed = Vec::from_iter(try_join_all(reading).await?.into_iter().flatten());
    logs.finish()?;
    ensure!(
        failed.is_empty(),
        "incomplete logs of {}",
        failed.join(", ")
    );
    Ok(())
}

/// Follows or prints the logs of a service, or of one task.
pub async fn run(client: &Client, name: &str, args: &LogFlags) -> Result<()> {
    let logs = Logs::new(client, args)?;
    logs.read(name).await?;
    Ok(logs.finish()?)
}

/// What the logs of one command share.
struct Logs<'a> {
    client: &'a Client,
    args: &'a LogFlags,
    /// The parameters `since` and `until`.
    period: Vec<(&'static str, String)>,
    sorter: RefCell<Sorter>,
    warnings: RefCell<Vec<String>>,
}

impl<'a> Logs<'a> {
    fn new(client: &'a Client, args: &'a LogFlags) -> Result<Self> {
        let mut period = Vec::new();
        for (key, time) in [("since", &args.since), ("until", &args.until)] {
            if let Some(time) = time {
                period.push((key, unix_time(time, Timestamp::now())?));
            }
        }
        Ok(Self {
            client,
            args,
            period,
            sorter: RefCell::new(Sorter::new()),
            warnings: RefCell::default(),
        })
    }

    /// Warnings come after the last line, if there is one, where they are seen.
    fn warn(&self, warning: String) {
        match self.args.follow {
            true => warn(&[warning]),
            false => self.warnings.borrow_mut().push(warning),
        }
    }

    fn finish(&self) -> io::Result<()> {
        self.sorter.borrow_mut().release()?;
        warn(&self.warnings.take());
        Ok(())
    }

    fn get(&self, path: &str) -> Call<'a> {
        self.period
            .iter()
            .fold(self.client.get(path), |call, (key, time)| {
                call.query(key, time)
            })
    }

    async fn read(&self, name: &str) -> Result<()> {
        let (source, args) = (Source::find(self.client, name).await?, self.args);
        let call = |timestamps, details| {
            self.get(&format!("{}/logs", source.path))
                .query("stdout", "1")
                .query("stderr", "1")
                .query("follow", flag(args.follow))
                .query("timestamps", flag(timestamps))
                .query("details", flag(details))
                .query("tail", &args.tail)
        };
        let stream = match source.has_terminal {
            true => call(true, true).framed_log().await?,
            false => Some(LogStream::new(call(true, true).stream().await?, false)),
        };
        let Some(stream) = stream else {
            // An older daemon sends a terminal's output as it is, which cannot be sorted.
            ensure!(args.until.is_none(), NEEDS_UPGRADE);
            let mut stream =
                LogStream::new(call(args.timestamps, args.details).stream().await?, true);
            while let Some(frame) = stream.next().await? {
                write(frame.target, &frame.payload)?;
            }
            return Ok(());
        };
        let mut reader = Reader {
            logs: self,
            source: &source,
            names: TaskNames::default(),
            tasks: BTreeMap::new(),
            width: 0,
        };
        if !args.follow {
            reader.read_stream(stream).await?;
            return reader.read_failed(name).await;
        }
        reader.read_failed(name).await?;
        let mut reading = std::pin::pin!(reader.read_stream(stream));
        if let Ok(ended) = tokio::time::timeout(BACKLOG, &mut reading).await {
            return ended;
        }
        self.sorter.borrow_mut().release()?;
        reading.await
    }
}

const NEEDS_UPGRADE: &str = "--until needs orchd 0.5.0 on the manager";

/// A service, or one task.
struct Source {
    path: String,
    service: String,
    is_service: bool,
    has_terminal: bool,
}

impl Source {
    async fn find(client: &Client, name: &str) -> Result<Self> {
        let target = segment(name);
        let no_service = match client
            .get(&format!("/services/{target}"))
            .json::<Service>()
            .await
        {
            Ok(service) => {
                return Ok(Self {
                    path: format!("/services/{}", segment(&service.id)),
                    service: service.id,
                    is_service: true,
                    has_terminal: service.spec.task_template.container_spec.tty,
                });
            }
            Err(error) if error.is_not_found() => error,
            Err(error) => return Err(error.into()),
        };
        let task: Task = match client.get(&format!("/tasks/{target}")).json().await {
            Err(error) if error.is_not_found() => {
                bail!("no such task or service: {name}{}", no_service.hint())
            }
            task => task?,
        };
        Ok(Self {
            path: format!("/tasks/{}", segment(&task.id)),
            service: task.service_id,
            is_service: false,
            has_terminal: task.spec.container_spec.tty,
        })
    }
}

struct Line<'a> {
    target: LogTarget,
    time: &'a str,
    details: &'a str,
    text: &'a [u8],
}

impl<'a> Line<'a> {
    /// Reads `TIME DETAILS TEXT`.
    fn parse(frame: &'a LogFrame) -> Option<Self> {
        let mut parts = frame.payload.splitn(3, |byte| *byte == b' ');
        Some(Self {
            target: frame.target,
            time: str::from_utf8(parts.next()?).ok()?,
            details: str::from_utf8(parts.next()?).ok()?,
            text: parts.next().unwrap_or_default(),
        })
    }

    fn detail(&self, prefix: &str) -> &'a str {
        self.details
            .split(',')
            .find_map(|detail| detail.strip_prefix(prefix))
            .unwrap_or_default()
    }
}

/// A task of which lines were read.
#[derive(Default)]
struct Seen {
    /// Such as `web.1.abc@n1`; `None` if lines are shown without one.
    label: Option<String>,
    /// The latest time so far. A task's own lines keep their order, whatever its clock does.
    time: Timestamp,
}

/// Reads the log of one source.
struct Reader<'a> {
    logs: &'a Logs<'a>,
    source: &'a Source,
    names: TaskNames,
    tasks: BTreeMap<String, Seen>,
    width: usize,
}

impl Reader<'_> {
    async fn read_stream(&mut self, mut stream: LogStream) -> Result<()> {
        while let Some(frame) = stream.next().await? {
            if frame.target == LogTarget::Failure {
                bail!("{}", String::from_utf8_lossy(&frame.payload));
            }
            let line = Line::parse(&frame).context("a log line without its timestamp")?;
            let task = line.detail(CONTEXT[2]);
            if !self.tasks.contains_key(task) {
                self.meet(task, line.detail(CONTEXT[0]), None).await?;
            }
            self.add(task, &line)?;
        }
        Ok(())
    }

    /// Adds what the nodes have kept of failed tasks. A bare `--tail` asks only for recent lines.
    async fn read_failed(&mut self, name: &str) -> Result<()> {
        let (logs, tail) = (self.logs, self.logs.args.tail.parse::<usize>().ok());
        if !self.source.is_service || tail == Some(0) || (tail.is_some() && logs.period.is_empty())
        {
            return Ok(());
        }
        let found: FailedLogs = match logs
            .get(&format!("/orch{}/failed-logs", self.source.path))
            .json()
            .await
        {
            // An older daemon has no such route, and keeps unknown ones for admins.
            Err(error) if error.is_not_found() || error.is_forbidden() => {
                ensure!(logs.args.until.is_none(), NEEDS_UPGRADE);
                return Ok(());
            }
            found => found?,
        };
        for task in &found.tasks {
            if !self.tasks.contains_key(&task.id) {
                self.meet(&task.id, &task.node_id, Some(task.slot)).await?;
                self.add_failed(task, tail.unwrap_or(usize::MAX))?;
            }
        }
        for warning in found.warnings {
            logs.warn(format!("The logs of {name} may be incomplete: {warning}"));
        }
        Ok(())
    }

    fn add_failed(&mut self, task: &FailedTask, tail: usize) -> io::Result<()> {
        let [node, service, id] = CONTEXT;
        let details = &format!(
            "{node}{},{service}{},{id}{}",
            task.node_id, self.source.service, task.id
        );
        for line in &task.lines[task.lines.len().saturating_sub(tail)..] {
            let target = if line.stderr {
                LogTarget::Stderr
            } else {
                LogTarget::Stdout
            };
            self.add(
                &task.id,
                &Line {
                    target,
                    time: &line.time,
                    details,
                    text: line.text.as_bytes(),
                },
            )?;
        }
        let kept = if task.truncated {
            "; only its last lines were kept"
        } else {
            ""
        };
        let notice = format!("this task failed with exit code {}{kept}\n", task.exit_code);
        self.add(
            &task.id,
            &Line {
                target: LogTarget::Stderr,
                time: &task.failed_at,
                details,
                text: notice.as_bytes(),
            },
        )
    }

    /// Adds `[TIME ][LABEL    | ][DETAILS ]TEXT`.
    fn add(&mut self, task: &str, line: &Line<'_>) -> io::Result<()> {
        let (args, seen) = (
            self.logs.args,
            self.tasks.entry(task.to_owned()).or_default(),
        );
        seen.time = seen.time.max(line.time.parse().unwrap_or_default());
        let time = args.timestamps.then(|| format!("{} ", line.time));
        let label = seen
            .label
            .as_ref()
            .map(|label| format!("{label:<width$}    | ", width = self.width));
        let is_shown = |detail: &&str| {
            label.is_none() || !CONTEXT.iter().any(|known| detail.starts_with(known))
        };
        let details = args
            .details
            .then(|| Vec::from_iter(line.details.split(',').filter(is_shown)).join(",") + " ");
        let prefix = String::from_iter([time, label, details].into_iter().flatten());
        self.logs.sorter.borrow_mut().add(
            seen.time,
            line.target,
            &[prefix.as_bytes(), line.text].concat(),
        )
    }

    /// Finds the label of a task.
    async fn meet(&mut self, id: &str, node: &str, slot: Option<u64>) -> Result<()> {
        let (client, args, service) = (self.logs.client, self.logs.args, &self.source.service);
        if args.raw || self.source.has_terminal {
            return Ok(());
        }
        let slot = match slot {
            Some(slot) => slot,
            None => match client
                .get(&format!("/tasks/{}", segment(id)))
                .json::<Task>()
                .await
            {
                // In a crash loop, it may have left the history since it was read.
                Err(error) if error.is_not_found() => 0,
                task => task?.slot,
            },
        };
        if !args.no_resolve && !self.names.nodes.contains_key(node) {
            self.names.services = lookup::service_names(client, &[service.clone()].into()).await?;
            self.names.nodes = lookup::hostnames(client).await?;
        }
        let task = Task {
            service_id: service.clone(),
            node_id: node.to_owned(),
            slot,
            ..Task::default()
        };
        let shown = match (args.no_task_ids, args.no_trunc) {
            (true, _) => String::new(),
            (false, true) => format!(".{id}"),
            (false, false) => format!(".{id:.12}"),
        };
        let label = format!(
            "{}{shown}@{}",
            self.names.task(&task),
            self.names.node(&task)
        );
        self.width = self.width.max(label.chars().count());
        self.tasks.entry(id.to_owned()).or_default().label = Some(label);
        Ok(())
    }
}
