//! The audit log: one line of JSON for each change, shell, login and refusal, in local files.
//!
//! It is not in the Raft log, because a refusal must cost a stranger more than the cluster.
//! A thread of its own writes it, so that a stalled disk holds up no request.

mod change;
pub mod copies;
mod files;

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{io, thread};

use orch_api_types::orch::AuditRecord;
use orch_core::base::ids::ClusterId;
use orch_core::base::time::Timestamp;
use orch_core::objects::token::Role;
use orchd_cluster::manager::now;
use orchd_loops::observe_now;
use tokio::sync::{oneshot, watch};

pub use change::{Change, changed_fields, is_without_effect};
use copies::Copies;
pub use files::Filter;
use files::{CHANGES, REFUSALS, Series, Writer};

use crate::server::client::Client;

/// Records of each series that may wait for the disk.
const QUEUE: usize = 16_384;
/// Characters of a text, and fields, that a record keeps. Callers choose some of them.
const MAX_TEXT: usize = 200;
const MAX_FIELDS: usize = 12;

/// How a request has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Ok,
    /// The client left before the response. The change may have been made.
    Interrupted,
    Refused,
    Failed,
}

impl Outcome {
    /// The values of a record's `Result`.
    pub const NAMES: [&str; 4] = ["ok", "interrupted", "refused", "failed"];
}

/// Clones write to the same log.
#[derive(Clone)]
pub struct AuditLog {
    directory: PathBuf,
    messages: mpsc::Sender<Message>,
    queues: Arc<[Queue; 2]>,
    copying: Arc<Mutex<()>>,
}

#[derive(Default)]
struct Queue {
    waiting: AtomicUsize,
    lost: AtomicUsize,
    written: watch::Sender<()>,
}

enum Message {
    /// A record, with the index of its series.
    Write(usize, Box<AuditRecord>),
    Flush(oneshot::Sender<()>),
}

/// Requests that changed nothing have their own files, so that they cannot push out the others.
const SERIES: [Series; 2] = [CHANGES, REFUSALS];

impl AuditLog {
    pub fn open(directory: PathBuf) -> Self {
        let (messages, received) = mpsc::channel();
        let queues = Arc::<[Queue; 2]>::default();
        let (writers, shared) = (
            SERIES.map(|it| Writer::new(&directory, it)),
            Arc::clone(&queues),
        );
        thread::spawn(move || write(writers, &shared, received));
        Self {
            directory,
            messages,
            queues,
            copying: Arc::default(),
        }
    }

    /// The copies of the other managers' logs.
    pub fn copies(&self, cluster: &ClusterId) -> Copies {
        Copies::new(&self.directory, cluster, Arc::clone(&self.copying))
    }

    /// Changes whenever the record of a change was written.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.queues[0].written.subscribe()
    }

    /// A record with only its caller, who is unknown after a failed login.
    pub fn record_of(caller: Option<(&str, Role)>, client: Option<Client>) -> AuditRecord {
        AuditRecord {
            caller: caller.map_or("unknown", |(name, _)| name).to_owned(),
            role: caller.map_or("", |(_, role)| role.as_str()).to_owned(),
            source: client.map(Client::source).unwrap_or_default(),
            ..AuditRecord::default()
        }
    }

    /// Records a login, or without a caller a failed one.
    pub fn login(&self, caller: Option<(&str, Role)>, client: Option<Client>) {
        let record = AuditRecord {
            action: "login".to_owned(),
            ..Self::record_of(caller, client)
        };
        self.add(record, caller.map_or(Outcome::Refused, |_| Outcome::Ok));
    }

    /// Adds a record, with the current time.
    pub fn add(&self, mut record: AuditRecord, outcome: Outcome) {
        // The cluster may have made a change whose response was lost.
        let may_have_changed = record.status.is_some_and(|status| status == 503);
        let series =
            usize::from(matches!(outcome, Outcome::Refused | Outcome::Failed) && !may_have_changed);
        let queue = &self.queues[series];
        if queue.waiting.load(Ordering::Relaxed) >= QUEUE {
            queue.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        Outcome::NAMES[outcome as usize].clone_into(&mut record.result);
        record.fields.truncate(MAX_FIELDS);
        let texts = [&mut record.caller, &mut record.action, &mut record.object];
        for text in texts.into_iter().chain(&mut record.fields) {
            text.truncate(text.floor_char_boundary(MAX_TEXT));
        }
        queue.waiting.fetch_add(1, Ordering::Relaxed);
        drop(self.messages.send(Message::Write(series, Box::new(record))));
    }

    /// Waits until the records so far are in the files.
    pub async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        drop(self.messages.send(Message::Flush(done)));
        drop(flushed.await);
    }

    /// The newest records that fit, the oldest first.
    pub async fn read(&self, filter: Filter) -> io::Result<Vec<AuditRecord>> {
        self.flush().await;
        let directory = self.directory.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let [changes, refusals] = SERIES.map(|it| files::read(&directory, it, &filter));
            Ok(newest([changes?, refusals?].concat(), filter.limit))
        });
        reading.await?
    }
}

/// The last `limit` of these records, each once, the oldest first.
pub fn newest(mut records: Vec<AuditRecord>, limit: usize) -> Vec<AuditRecord> {
    // A node may have been renamed since its records were copied.
    let mut seen = HashSet::new();
    records.retain(|record| {
        seen.insert(AuditRecord {
            node: String::new(),
            ..record.clone()
        })
    });
    records.sort_by(|one, other| one.time.cmp(&other.time));
    records.split_off(records.len().saturating_sub(limit))
}

/// A time as records have it.
pub fn time(at: Timestamp) -> String {
    let at = jiff::Timestamp::from_nanosecond(at.as_nanos().into());
    format!("{:.9}", at.unwrap_or(jiff::Timestamp::MAX))
}

/// Runs until the last clone of the log is dropped.
fn write(mut writers: [Writer; 2], queues: &[Queue; 2], messages: mpsc::Receiver<Message>) {
    let (node, mut last) = (orchd_node::host::name(), Timestamp::default());
    let mut append = |series: usize, mut record: AuditRecord| {
        // No two records have the same time, so that a reader can continue after one.
        last = Some(now())
            .filter(|now| *now != last)
            .unwrap_or(last + Duration::from_nanos(1));
        (record.time, record.node) = (time(last), node.clone());
        let appended = observe_now("audit log", || writers[series].append(&record));
        appended.map_err(io::Error::other)?
    };
    for message in messages {
        let (series, record) = match message {
            Message::Write(series, record) => (series, *record),
            Message::Flush(done) => {
                _ = done.send(());
                continue;
            }
        };
        let queue = &queues[series];
        queue.waiting.fetch_sub(1, Ordering::Relaxed);
        if let Err(error) = append(series, record) {
            if queue.lost.fetch_add(1, Ordering::Relaxed) == 0 {
                tracing::error!(%error, "cannot write the audit log: records are lost");
            }
            continue;
        }
        queue.written.send_replace(());
        let lost = queue.lost.swap(0, Ordering::Relaxed);
        if lost > 0 && append(series, gap(lost)).is_err() {
            queue.lost.fetch_add(lost, Ordering::Relaxed);
        }
    }
}

/// Says that the disk was full or too slow.
fn gap(lost: usize) -> AuditRecord {
    AuditRecord {
        caller: "orchd".to_owned(),
        action: "audit.lost".to_owned(),
        object: format!("{lost} records"),
        result: Outcome::NAMES[Outcome::Failed as usize].to_owned(),
        ..AuditRecord::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refusals_do_not_push_out_changes_and_the_files_stay_within_their_size() {
        let directory = tempfile::tempdir().unwrap();
        let log = AuditLog::open(directory.path().to_owned());
        log.login(Some(("token:ci", Role::Deployer)), None);
        let long = AuditRecord {
            fields: vec!["x".repeat(10 * MAX_TEXT); 2 * MAX_FIELDS],
            ..AuditRecord::default()
        };
        (0..QUEUE / 2).for_each(|_| log.add(long.clone(), Outcome::Refused));
        let filter = Filter {
            result: "ok".to_owned(),
            limit: 10,
            ..Filter::default()
        };
        let kept = log.read(filter).await.unwrap();
        assert_eq!(
            Vec::from_iter(kept.iter().map(|it| &it.caller)),
            ["token:ci"]
        );
        let files = std::fs::read_dir(directory.path()).unwrap();
        let size: u64 = files
            .map(|file| file.unwrap().metadata().unwrap().len())
            .sum();
        assert!((4 << 20..9 << 20).contains(&size), "{size}");
    }
}
