//! The driver on a real log file: what was acknowledged is there after a restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use orch_core::base::ids::{ClusterId, NodeId};
use orch_core::cluster::consensus::{Batch, Entry, HardState, LogError, LogStore};
use orch_core::cluster::level::Level;
use orch_core::objects::cluster::{JoinTokens, RootCa};
use orch_core::objects::node::{Availability, NodeState, NodeStatus, Role};
use orch_core::objects::{Cluster, ClusterSpec, Labels, Meta, Node, NodeSpec};
use orch_core::store::{Change, ObjectKey};

use redb::DatabaseError;

use super::*;

mod compaction;
mod group;

const SECRET: &str = "a secret that must not be found on the disk";

struct Running {
    raft: Raft,
    stop: CancellationToken,
    task: JoinHandle<Result<(), RaftError>>,
    database: PathBuf,
}

impl Running {
    fn start(dir: &Path) -> Self {
        let storage = Storage::open(dir, &orchd_trust::fixtures::seal(dir));
        Self::on(storage.unwrap(), dir)
    }

    fn on(storage: Storage, dir: &Path) -> Self {
        let stop = CancellationToken::new();
        let tick = Duration::from_millis(50);
        let (raft, task) = Raft::start(storage, SoleManager, tick, stop.clone()).unwrap();
        Self {
            raft,
            stop,
            task,
            database: dir.join("log.redb"),
        }
    }

    /// Ends the task wherever it is, as a kill would: nothing is closed or flushed.
    async fn kill(self) -> State {
        let state = self.raft.state().borrow().clone();
        self.task.abort();
        assert!(self.task.await.unwrap_err().is_cancelled());
        // A write that has begun continues on its own thread, and the file stays locked until it
        // ends.
        let open = || redb::Database::open(&self.database);
        while matches!(open(), Err(DatabaseError::DatabaseAlreadyOpen)) {
            tokio::task::yield_now().await;
        }
        state
    }

    async fn lead(&self) {
        self.raft
            .leadership()
            .wait_for(|l| l.established)
            .await
            .unwrap();
    }
}

pub(super) fn node(n: u128) -> Change {
    let node = Node {
        id: NodeId::from_random(n),
        meta: Meta::default(),
        spec: NodeSpec {
            name: Some(SECRET.to_owned()),
            labels: Default::default(),
            role: Role::Worker,
            availability: Availability::Active,
        },
        description: None,
        status: NodeStatus {
            state: NodeState::Down,
            message: String::new(),
            address: None,
        },
        manager: None,
        taken_ports: Default::default(),
        rules: Default::default(),
        floating: Default::default(),
        certificate_refusal: None,
        unfit: None,
        outage: None,
        isolated: false,
        encryption: None,
    };
    Change::Put(node.into())
}

/// A cluster that takes a snapshot every `interval` entries and keeps `trailing` before it.
fn cluster(interval: u64, trailing: u64) -> Change {
    let mut spec = ClusterSpec::default();
    spec.raft.snapshot_interval = interval;
    spec.raft.log_entries_for_slow_followers = trailing;
    let cluster = Cluster {
        id: ClusterId::from_random(1),
        meta: Meta::default(),
        spec,
        address_pools: Vec::new(),
        has_named_pool: false,
        subnet_size: 24,
        data_path_port: 4789,
        root_ca: RootCa {
            certificate_pem: String::new(),
            key_pem: Some(SECRET.to_owned()),
        },
        join_tokens: JoinTokens {
            worker: String::new(),
            manager: String::new(),
        },
        unlock_key: None,
        rotation: None,
        removed_nodes: Default::default(),
        remote_api: None,
        forks: Vec::new(),
        removed_volumes: Vec::new(),
        is_rehearsal: false,
        is_confined: false,
        stopped_services: Default::default(),
        level: Default::default(),
    };
    Change::Put(cluster.into())
}

fn new_log() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    Raft::found(dir.path(), &orchd_trust::fixtures::seal(dir.path()), 7).unwrap();
    dir
}

fn open(dir: &tempfile::TempDir) -> Log {
    Log::open(dir.path(), &orchd_trust::fixtures::seal(dir.path())).unwrap()
}

#[tokio::test]
async fn acknowledged_entries_survive_a_kill() {
    let dir = new_log();
    let running = Running::start(dir.path());
    for n in 1..=20 {
        let state = running.raft.propose(&[node(n)]).await.unwrap();
        assert!(state.node(&NodeId::from_random(n)).is_some());
    }
    let before = running.kill().await;
    let again = Running::start(dir.path());
    again.lead().await;
    let after = again.raft.state().borrow().clone();
    assert_eq!(after, before);
    assert_eq!(after.nodes().count(), 20);
    // The log continues from there.
    let gone = ObjectKey::Node(NodeId::from_random(1));
    let state = again.raft.propose(&[Change::Remove(gone)]).await.unwrap();
    assert!(state.version() > before.version());
    assert_eq!(state.nodes().count(), 19);
}

#[tokio::test]
async fn acknowledged_write_is_first_only_in_the_journal() {
    let (dir, copy) = (new_log(), tempfile::tempdir().unwrap());
    let running = Running::start(dir.path());
    running.raft.propose(&[cluster(1000, 10)]).await.unwrap();
    let written = running.raft.propose(&[node(1)]).await.unwrap();
    // The files as a crash would leave them.
    let seal = orchd_trust::fixtures::seal(dir.path());
    let has_the_write = |files: &[&str]| {
        for file in files {
            std::fs::copy(dir.path().join(file), copy.path().join(file)).unwrap();
        }
        let log = Log::open(copy.path(), &seal).unwrap();
        log.last_index().unwrap() == written.version()
    };
    assert!(!has_the_write(&["log.redb"]));
    assert!(has_the_write(&["log.redb", "journal"]));
}

#[tokio::test]
async fn last_applied_entry_is_saved_for_the_next_start() {
    let dir = new_log();
    let storage = || Storage::open(dir.path(), &orchd_trust::fixtures::seal(dir.path())).unwrap();
    assert_eq!(storage().progress.last(), None);
    let running = Running::start(dir.path());
    let state = running.raft.propose(&[node(1)]).await.unwrap();
    // After another request, the applied index of the first one has been saved.
    running.raft.read().await.unwrap();
    running.kill().await;
    let storage = storage();
    let applied = storage.progress.last().unwrap();
    assert_eq!(applied.index, state.version());
    assert_eq!(storage.log.term(applied.index).unwrap(), applied.term);
}

#[tokio::test]
async fn restarted_member_publishes_no_older_state_than_before() {
    let dir = new_log();
    let running = Running::start(dir.path());
    for n in 1..=20 {
        running.raft.propose(&[node(n)]).await.unwrap();
    }
    running.raft.read().await.unwrap();
    let before = running.kill().await;
    let again = Running::start(dir.path());
    let mut commits = again.raft.commits().unwrap();
    again.raft.resumed().await.unwrap();
    assert_eq!(*again.raft.state().borrow(), before);
    let first = commits.recv().await.unwrap();
    assert_eq!(first, before, "readers see no part of it before");
}

#[tokio::test]
async fn proposals_made_together_are_all_committed() {
    let dir = new_log();
    let running = Running::start(dir.path());
    let proposals = (1..=50).map(|n| {
        let raft = running.raft.clone();
        async move { raft.propose(&[node(n)]).await }
    });
    for outcome in futures_util::future::join_all(proposals).await {
        outcome.unwrap();
    }
    assert_eq!(running.raft.state().borrow().nodes().count(), 50);
}

#[tokio::test]
async fn log_is_compacted_and_its_member_restarts_from_the_snapshot() {
    let dir = new_log();
    let running = Running::start(dir.path());
    running.raft.propose(&[cluster(10, 3)]).await.unwrap();
    for n in 1..=35 {
        running.raft.propose(&[node(n)]).await.unwrap();
    }
    running.stop.cancel();
    let before = running.raft.state().borrow().clone();
    running.task.await.unwrap().unwrap();
    drop(running.raft);
    let log = open(&dir);
    let snapshot = log.newest_snapshot().unwrap().get_metadata().index;
    assert!(snapshot > 10, "{snapshot}");
    assert_eq!(log.first_index().unwrap(), snapshot - 3 + 1);
    assert!(matches!(log.term(1), Err(LogError::Compacted)));
    drop(log);
    let again = Running::start(dir.path());
    again.lead().await;
    assert_eq!(*again.raft.state().borrow(), before);
}

#[tokio::test]
async fn log_files_contain_no_readable_secret() {
    let dir = new_log();
    let running = Running::start(dir.path());
    running.raft.propose(&[cluster(2, 1)]).await.unwrap();
    for n in 1..=6 {
        running.raft.propose(&[node(n)]).await.unwrap();
    }
    running.kill().await;
    for file in std::fs::read_dir(dir.path()).unwrap() {
        let content = std::fs::read(file.unwrap().path()).unwrap();
        assert!(
            !content
                .windows(SECRET.len())
                .any(|w| w == SECRET.as_bytes())
        );
    }
}

#[test]
fn log_values_cannot_be_opened_with_a_foreign_key() {
    let (dir, other) = (new_log(), new_log());
    std::fs::copy(other.path().join("seal.key"), dir.path().join("seal.key")).unwrap();
    let log = open(&dir);
    assert!(matches!(log.newest_snapshot(), Err(LogFileError::Seal(_))));
}

fn entry(index: u64, term: u64) -> Entry {
    Entry {
        index,
        term,
        data: vec![1, 2, 3].into(),
        ..Entry::default()
    }
}

#[test]
fn entry_of_a_new_term_replaces_the_old_entries_from_its_index_on() {
    let dir = new_log();
    let log = open(&dir);
    let hard_state = HardState {
        term: 2,
        vote: 7,
        commit: 1,
        ..HardState::default()
    };
    let entries = vec![entry(2, 2), entry(3, 2), entry(4, 2)];
    let batch = Batch {
        entries,
        hard_state: Some(hard_state.clone()),
        ..Batch::default()
    };
    log.persist(&batch).unwrap();
    assert_eq!(log.last_index().unwrap(), 4);
    let batch = Batch {
        entries: vec![entry(3, 3)],
        ..Batch::default()
    };
    log.persist(&batch).unwrap();
    assert_eq!(log.last_index().unwrap(), 3);
    assert_eq!(log.term(3).unwrap(), 3);
    assert_eq!(log.entries(2, 4, None).unwrap(), [entry(2, 2), entry(3, 3)]);
    assert_eq!(log.entries(2, 4, Some(1)).unwrap(), [entry(2, 2)]);
    assert!(matches!(log.entries(2, 5, None), Ok(e) if e.len() == 2));
    assert!(matches!(log.term(4), Err(LogError::Unavailable)));
    assert_eq!(log.restored().unwrap().hard_state, hard_state);
    assert_eq!(log.restored().unwrap().members.get_voters(), [7]);
}

#[tokio::test]
async fn force_new_cluster_keeps_all_entries_and_leaves_one_member() {
    let dir = new_log();
    let running = Running::start(dir.path());
    running.raft.propose(&[cluster(3, 1)]).await.unwrap();
    for n in 1..=5 {
        running.raft.propose(&[node(n)]).await.unwrap();
    }
    let before = running.kill().await;
    force_new_cluster(
        dir.path(),
        &orchd_trust::fixtures::seal(dir.path()),
        9,
        |state| {
            assert_eq!(*state, before);
            Ok(vec![node(6)])
        },
    )
    .unwrap();
    assert_eq!(open(&dir).member().unwrap(), 9);
    let again = Running::start(dir.path());
    again.lead().await;
    let after = again.raft.propose(&[node(7)]).await.unwrap();
    assert_eq!(after.nodes().count(), 7);
    assert!(after.version() > before.version() + 1);
    assert_eq!(again.raft.group().borrow().voters, [9].into());
    // A refused change leaves the log as it was.
    let before = again.kill().await;
    let seal = orchd_trust::fixtures::seal(dir.path());
    let refused = force_new_cluster(dir.path(), &seal, 10, |_| {
        Err(ControlError::OutOfSequence.into())
    });
    assert!(refused.is_err());
    assert_eq!(open(&dir).member().unwrap(), 9);
    let last = Running::start(dir.path());
    last.lead().await;
    assert_eq!(*last.raft.state().borrow(), before);
}

#[test]
fn force_new_cluster_works_directly_after_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let seal = orchd_trust::fixtures::seal(dir.path());
    restore(dir.path(), &seal, 9, State::default(), vec![node(1)]).unwrap();
    force_new_cluster(dir.path(), &seal, 10, |state| {
        assert_eq!(state.nodes().count(), 1);
        Ok(vec![node(2)])
    })
    .unwrap();
}

#[tokio::test]
async fn restored_cluster_skips_versions_that_nodes_may_already_know() {
    let old = new_log();
    let running = Running::start(old.path());
    let kept = running.raft.propose(&[node(1)]).await.unwrap();
    let unknown = running.raft.propose(&[node(2)]).await.unwrap();
    let new = tempfile::tempdir().unwrap();
    let seal = orchd_trust::fixtures::seal(new.path());
    restore(new.path(), &seal, 9, kept, vec![node(3)]).unwrap();
    let again = Running::start(new.path());
    again.lead().await;
    let after = again.raft.propose(&[node(4)]).await.unwrap();
    assert_eq!(after.nodes().count(), 3);
    assert!(after.version() > unknown.version() + 1);
    assert_eq!(again.raft.group().borrow().voters, [9].into());
}

/// An entry or a snapshot of a level that this orchd does not support.
fn newer_content() -> Vec<u8> {
    store::header(Level(Level::CURRENT.0 + 1))
}

#[tokio::test]
async fn entry_that_needs_a_newer_orchd_is_kept_and_not_applied() {
    let dir = new_log();
    let running = Running::start(dir.path());
    let before = running.raft.propose(&[cluster(1, 0)]).await.unwrap();
    let (data, (done, outcome)) = (newer_content(), oneshot::channel());
    let request = Request::Propose { data, done };
    running.raft.request(request).await.unwrap();
    assert_eq!(outcome.await.unwrap(), Err(ProposeError::Unknown));
    assert!(running.raft.is_outdated());
    assert_eq!(running.kill().await, before);
    // It is the same after a start, and the entry is there for a newer orchd.
    let again = Running::start(dir.path());
    let mut outdated = again.raft.outdated.clone();
    outdated.wait_for(|outdated| *outdated).await.unwrap();
    assert!(!again.raft.leadership().borrow().established);
    assert_eq!(again.kill().await, before);
    let log = open(&dir);
    assert!(log.last_index().unwrap() > before.version());
    assert!(log.newest_snapshot().unwrap().get_metadata().index <= before.version());
}

#[tokio::test]
async fn member_starts_with_a_snapshot_that_only_a_newer_orchd_can_read() {
    let dir = tempfile::tempdir().unwrap();
    let seal = orchd_trust::fixtures::seal(dir.path());
    let position = record::Position { index: 9, term: 1 };
    let snapshot = record::sole_snapshot(7, position, newer_content());
    Log::create(dir.path(), &seal, 7, snapshot).unwrap();
    let running = Running::start(dir.path());
    assert!(running.raft.is_outdated());
    let refused = running.raft.propose(&[node(1)]).await;
    assert_eq!(refused, Err(ProposeError::NotLeader));
    assert_eq!(running.kill().await, State::default());
}
