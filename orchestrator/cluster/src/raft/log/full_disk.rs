//! A member on a disk where no write succeeds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use orch_core::cluster::consensus::{Input, Message, MessageType};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::torn::Files;
use super::*;
use crate::raft::tests::node;
use crate::raft::{DiskReserve, Raft, RaftError, SoleManager, Storage, Transport, record};

const AMPLE: u64 = 1 << 40;

/// The host of a manager that founded its group.
struct Host {
    dir: TempDir,
    seal: Seal,
    files: Files,
    /// The free bytes that the file system reports.
    free: Arc<AtomicU64>,
}

type Task = JoinHandle<Result<(), RaftError>>;

impl Host {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let seal = orchd_trust::fixtures::seal(dir.path());
        let (files, log) = Files::found(&seal);
        let state = record::encode_state(&Default::default()).unwrap();
        let snapshot = record::founding_snapshot(1, state);
        log.start_over(1, &snapshot).unwrap();
        Self {
            dir,
            seal,
            files,
            free: Arc::new(AtomicU64::new(AMPLE)),
        }
    }

    fn set_free(&self, bytes: u64) {
        self.files.set_full(bytes == 0);
        self.free.store(bytes, Ordering::SeqCst);
    }

    async fn lead(&self, transport: impl Transport) -> (Raft, Task) {
        let mut storage = Storage::of(self.files.open(&self.seal), self.dir.path()).unwrap();
        let free = Arc::clone(&self.free);
        storage.disk_reserve = DiskReserve::by(move || Some(free.load(Ordering::SeqCst)));
        let (tick, stop) = (Duration::from_millis(50), CancellationToken::new());
        let (raft, task) = Raft::start(storage, transport, tick, stop).unwrap();
        raft.leadership().wait_for(|l| l.established).await.unwrap();
        (raft, task)
    }

    fn cut_power(&mut self) {
        self.files = self.files.restart(&mut StdRng::seed_from_u64(1));
    }
}

async fn nodes(raft: &Raft) -> usize {
    raft.read().await.unwrap().nodes().count()
}

#[tokio::test]
async fn sole_manager_starts_and_answers_reads_on_a_full_disk_and_recovers() {
    let mut host = Host::new();
    let (raft, _task) = host.lead(SoleManager).await;
    raft.propose(&[node(1)]).await.unwrap();
    host.cut_power();
    host.set_free(0);
    let (raft, _task) = host.lead(SoleManager).await;
    assert_eq!(nodes(&raft).await, 1);
    let refusal = raft.propose(&[node(2)]).await.unwrap_err().to_string();
    assert!(refusal.contains("0 MiB free"), "{refusal}");
    host.set_free(AMPLE);
    raft.propose(&[node(3)]).await.unwrap();
    host.cut_power();
    let (raft, _task) = host.lead(SoleManager).await;
    assert_eq!(nodes(&raft).await, 2);
}

#[tokio::test]
async fn change_that_the_disk_does_not_take_is_neither_acknowledged_nor_applied() {
    let host = Host::new();
    let (raft, task) = host.lead(SoleManager).await;
    raft.propose(&[node(1)]).await.unwrap();
    // The disk fills up after its free space was measured.
    host.files.set_full(true);
    let failure = raft.propose(&[node(2)]).await.unwrap_err().to_string();
    assert!(failure.contains("state directory is full"), "{failure}");
    task.await.unwrap().unwrap_err();
    assert_eq!(raft.state().borrow().nodes().count(), 1);
    let (raft, _task) = host.lead(SoleManager).await;
    assert_eq!(nodes(&raft).await, 1);
}

#[test]
fn compaction_on_a_full_disk_leaves_the_log_readable_and_is_written_later() {
    let mut host = Host::new();
    let append = |log: &Log, index: u64| {
        let entry = Entry {
            index,
            term: 1,
            data: vec![index as u8; 100_000].into(),
            ..Entry::default()
        };
        log.persist(&orch_core::cluster::consensus::Batch {
            entries: vec![entry],
            ..Default::default()
        })
    };
    let log = host.files.open(&host.seal);
    (2..60).for_each(|index| append(&log, index).unwrap());
    let kept = log.entries(11, 60, None).unwrap();
    let mut snapshot = log.newest_snapshot().unwrap();
    snapshot.mut_metadata().index = 10;
    let nothing = Kept {
        snapshots: 0,
        entries: 0,
        entry_bytes: 0,
    };
    host.set_free(0);
    log.compact(&snapshot, nothing).unwrap();
    log.shrink().unwrap();
    assert!(log.entries(11, 60, None).unwrap() == kept);
    host.set_free(AMPLE);
    append(&log, 60).unwrap();
    host.cut_power();
    let log = host.files.open(&host.seal);
    assert_eq!(log.first_index().unwrap(), 11);
    assert_eq!(log.last_index().unwrap(), 60);
    assert!(log.entries(11, 60, None).unwrap() == kept);
}

/// Delivers messages of another member, which must get none.
struct Unanswered(mpsc::Receiver<Message>);

impl Transport for Unanswered {
    fn send(&mut self, message: Message) {
        panic!("{message:?} was sent");
    }

    async fn receive(&mut self) -> Input {
        Input::Receive(Box::new(self.0.recv().await.unwrap()))
    }
}

#[tokio::test]
async fn member_stops_before_another_one_learns_of_a_term_that_is_not_durable() {
    let host = Host::new();
    host.set_free(0);
    let (other, messages) = mpsc::channel(1);
    let (_raft, task) = host.lead(Unanswered(messages)).await;
    let mut heartbeat = Message::default();
    (heartbeat.from, heartbeat.to, heartbeat.term) = (2, 1, 9);
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    other.send(heartbeat).await.unwrap();
    let error = task.await.unwrap().unwrap_err();
    assert!(matches!(error, RaftError::Log(LogFileError::Full)));
}
