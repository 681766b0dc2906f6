//! The last lines of failed tasks, which outlive their containers and the task history.
//!
//! Each is a file named `TIME.SERVICE.TASK.DROPPED`, so that a listing is enough to decide which
//! ones stay. They leave this node only for a user who reads logs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fs, io};

use orch_core::base::ids::{ServiceId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::objects::Task;
use orch_core::objects::task::SlotId;
use orch_core::tasks::agent::failed_logs::{Entry, retain};
use orchd_loops::Periodic;
use orchd_trust::durable;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use crate::engine::{Engine, LogText};
use crate::options::Options;

const MAX_LINES: usize = 200;
const MAX_BYTES: usize = 64 << 10;
/// The removal of a container waits this long for its log.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The content of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedLog {
    /// The replica's number.
    pub slot: Option<u64>,
    /// How its process ended.
    pub exit_code: i64,
    /// Whether there were earlier lines.
    pub is_truncated: bool,
    /// The oldest first.
    pub lines: Vec<Line>,
}

/// A line, or a part of a long one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// As the engine has written it.
    pub time: String,
    /// Its stream.
    pub is_stderr: bool,
    /// With its newline.
    pub text: String,
}

impl FailedLog {
    fn new(slot: Option<u64>, exit_code: i64, written: &[LogText]) -> Self {
        let mut size = 0;
        let last = written.iter().rev().take(MAX_LINES).map(|line| Line {
            time: line.time.clone(),
            is_stderr: line.stderr,
            text: String::from_utf8_lossy(&line.text).into_owned(),
        });
        let mut lines = Vec::from_iter(last.take_while(|line| {
            size += line.text.len();
            size <= MAX_BYTES
        }));
        lines.reverse();
        Self {
            slot,
            exit_code,
            is_truncated: lines.len() < written.len(),
            lines,
        }
    }
}

/// This node's files. Clones take turns to write.
#[derive(Clone)]
pub struct FailedLogs {
    directory: PathBuf,
    writing: Arc<Mutex<()>>,
}

impl FailedLogs {
    /// They are among the agent's files, which go when the node leaves its cluster.
    pub fn of(options: &Options) -> Self {
        Self {
            directory: options.state_dir.join("agent/failed-logs"),
            writing: Arc::default(),
        }
    }

    /// The logs of all services, the oldest first.
    pub fn list(&self) -> io::Result<Vec<Entry>> {
        let files = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            files => files?.collect::<io::Result<Vec<_>>>()?,
        };
        let mut entries = Vec::from_iter(
            files
                .iter()
                .filter_map(|file| parse_name(file.file_name().to_str()?)),
        );
        entries.sort();
        Ok(entries)
    }

    /// One log.
    pub fn read(&self, entry: &Entry) -> io::Result<FailedLog> {
        rmp_serde::from_slice(&fs::read(self.path(entry))?).map_err(io::Error::other)
    }

    /// Deletes the logs of these services.
    pub fn remove(&self, services: &BTreeSet<ServiceId>) -> io::Result<()> {
        let mut entries = self.list()?;
        entries.retain(|entry| services.contains(&entry.service));
        entries
            .iter()
            .try_for_each(|entry| fs::remove_file(self.path(entry)))
    }

    /// Saves the log of a failed task, unless that was done before.
    pub(crate) async fn save(self, engine: Engine, task: Task, container: String, exit_code: i64) {
        let Some(service) = task.service().cloned() else {
            return;
        };
        // After a restart of orchd, the failure may be long past.
        let failed_at = match task.status.state.is_terminal() {
            true => task.status.since,
            false => now(),
        };
        let entry = Entry {
            failed_at,
            service,
            task: task.id.clone(),
            dropped: 0,
        };
        let saving = async {
            let files = self.clone();
            let known = spawn_blocking(move || files.list()).await??;
            if known.iter().any(|known| known.task == task.id) {
                return Ok(());
            }
            let written = engine.last_lines(&container, MAX_LINES + 1).await?;
            let log = FailedLog::new(task.slot().and_then(SlotId::number), exit_code, &written);
            spawn_blocking(move || self.write(&entry, &log)).await??;
            anyhow::Ok(())
        };
        let saved = tokio::time::timeout(TIMEOUT, saving).await;
        if let Err(error) = saved.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            tracing::info!(task = %task.id, %error, "the log of a failed task is not kept");
        }
    }

    fn write(&self, entry: &Entry, log: &FailedLog) -> io::Result<()> {
        durable::create_dir(&self.directory)?;
        let bytes = rmp_serde::to_vec_named(log).map_err(io::Error::other)?;
        // A crash loop must not make Raft wait for the disk.
        durable::write_for_now(&self.path(entry), &bytes)?;
        self.prune()
    }

    fn prune(&self) -> io::Result<()> {
        let _turn = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let entries = self.list()?;
        let kept = retain(entries.clone(), now());
        let kept = BTreeMap::from_iter(kept.iter().map(|entry| (&entry.task, entry)));
        entries
            .iter()
            .try_for_each(|entry| match kept.get(&entry.task) {
                Some(same) if *same == entry => Ok(()),
                Some(changed) => fs::rename(self.path(entry), self.path(changed)),
                None => fs::remove_file(self.path(entry)),
            })
    }

    fn path(&self, entry: &Entry) -> PathBuf {
        let Entry {
            failed_at,
            service,
            task,
            dropped,
        } = entry;
        self.directory.join(format!(
            "{}.{service}.{task}.{dropped}",
            failed_at.as_nanos()
        ))
    }
}

impl Periodic for FailedLogs {
    const PERIOD: Duration = Duration::from_secs(3600);

    async fn round(&mut self) {
        let files = self.clone();
        if let Ok(Err(error)) = spawn_blocking(move || files.prune()).await {
            tracing::warn!(%error, "cannot remove old logs of failed tasks");
        }
    }
}

fn parse_name(name: &str) -> Option<Entry> {
    let mut parts = name.splitn(4, '.');
    Some(Entry {
        failed_at: Timestamp::from_nanos(parts.next()?.parse().ok()?),
        service: ServiceId::parse(parts.next()?).ok()?,
        task: TaskId::parse(parts.next()?).ok()?,
        dropped: parts.next()?.parse().ok()?,
    })
}

fn now() -> Timestamp {
    Timestamp::default() + std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_bounded_in_number_and_size_and_keep_the_last_lines() {
        let directory = tempfile::tempdir().unwrap();
        let files = FailedLogs {
            directory: directory.path().join("logs"),
            writing: Arc::default(),
        };
        let written = Vec::from_iter((0..100).map(|number| LogText {
            text: format!("{number:1023}\n").into(),
            ..LogText::default()
        }));
        let log = FailedLog::new(Some(1), 3, &written);
        assert!(log.is_truncated && !FailedLog::new(None, 3, &written[..64]).is_truncated);
        assert_eq!((log.lines.len(), log.lines[63].text.trim()), (64, "99"));
        for number in 0..110 {
            let entry = Entry {
                failed_at: now(),
                service: ServiceId::from_random(1),
                task: TaskId::from_random(number),
                dropped: 0,
            };
            files.write(&entry, &log).unwrap();
        }
        assert_eq!(fs::read_dir(&files.directory).unwrap().count(), 100);
        let entries = files.list().unwrap();
        assert_eq!(entries.iter().map(|entry| entry.dropped).sum::<u64>(), 10);
        assert_eq!(files.read(&entries[0]).unwrap(), log);
    }
}
