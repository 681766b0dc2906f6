//! Runs consensus: one task owns the raft member, its log and the applied state.
//!
//! The task carries out the effects of `orch_core::cluster::consensus` in their order. It writes
//! the log on a blocking thread, and acknowledges nothing before it is on disk. It must not know
//! what changes mean. When the disk fails, it stops for good: a member that forgets what it
//! acknowledged is worse than none. A full disk stops it only if a change or another member depends
//! on the write.

mod clock;
mod compaction;
mod disk_reserve;
mod driver;
mod force_new_cluster;
mod growth;
mod log;
mod progress;
mod reads;
mod record;
mod slow_writes;
mod storage;
#[cfg(test)]
mod tests;
mod transport;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use orch_core::cluster::consensus::{ConsensusError, Group, Leadership, MembershipChange};
use orch_core::control::ControlError;
use orch_core::store::{self, ApplyError, Change, DecodeError, State};
use orchd_loops::observe;
use orchd_trust::seal::{Seal, SealError};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub use disk_reserve::DiskReserve;
pub use force_new_cluster::{force_new_cluster, restore};
use log::Log;
pub use storage::Storage;
#[cfg(any(test, feature = "fixtures"))]
pub use transport::SoleManager;
pub use transport::Transport;

/// Message of a manager whose orchd is older than what is committed.
pub const OUTDATED: &str = concat!(
    "upgrade this manager: the swarm's data requires a newer orchd than ",
    env!("CARGO_PKG_VERSION"),
    ". Until then this manager cannot apply changes or become the leader; its tasks keep running"
);

/// The log cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum LogFileError {
    /// A file beside the database.
    #[error("raft log: {path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// What happened.
        source: io::Error,
    },
    /// The database itself.
    #[error("raft log: {0}")]
    Database(Box<redb::Error>),
    /// The log has the write, but only in memory.
    #[error("raft log: the disk of this manager's state directory is full")]
    Full,
    /// A value cannot be sealed or opened.
    #[error("raft log: {0}")]
    Seal(SealError),
    /// A record cannot be encoded or decoded.
    #[error("raft log: a record is damaged: {0}")]
    Record(String),
    /// A newer orchd wrote what is committed.
    #[error("raft log: committed data cannot be read: {0}")]
    Newer(DecodeError),
    /// A record that every log has is missing.
    #[error("raft log: {0}")]
    Missing(&'static str),
}

impl LogFileError {
    fn io(path: &Path, source: io::Error) -> Self {
        Self::Io {
            path: path.to_owned(),
            source,
        }
    }
}

impl<E: Into<redb::Error>> From<E> for LogFileError {
    fn from(error: E) -> Self {
        Self::Database(Box::new(error.into()))
    }
}

/// Why the member cannot continue. It stops, because it could no longer keep what it acknowledges,
/// and can only begin again from its files.
#[derive(Debug, thiserror::Error)]
pub enum RaftError {
    /// The log cannot be read or written.
    #[error(transparent)]
    Log(#[from] LogFileError),
    /// Raft itself failed.
    #[error(transparent)]
    Consensus(#[from] ConsensusError),
    /// A committed entry cannot be decoded.
    #[error("the committed entry {index} cannot be read: {reason}")]
    BadEntry {
        /// Its index.
        index: u64,
        /// The decoder's message.
        reason: String,
    },
    /// A committed entry contradicts the state.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// The state does not allow a change.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The thread that writes the log died.
    #[error("the log writer died: {0}")]
    Writer(#[from] tokio::task::JoinError),
}

impl RaftError {
    /// Whether the files are an old copy, from which the member must not begin again.
    pub fn is_old_copy(&self) -> bool {
        matches!(self, Self::Consensus(ConsensusError::Forgotten))
    }
}

/// Why a proposal failed, or may have failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This member does not lead.
    #[error("this manager is not the leader at the moment; try again")]
    NotLeader,
    /// It stopped leading before the outcome was known.
    #[error(
        "leadership changed before the change was known to be committed; check whether it took effect before you retry"
    )]
    Unknown,
    /// The member is stopping.
    #[error("the manager is stopping")]
    Stopping,
    /// The member has failed before the outcome was known.
    #[error("{0}; check whether the change took effect before you retry")]
    Failed(String),
    /// The disk is nearly full.
    #[error(
        "low disk space in this manager's state directory: {free} MiB free, changes need \
         {reserve} MiB"
    )]
    NoRoom {
        /// Free space, in MiB.
        free: u64,
        /// Space that must be free, in MiB.
        reserve: u64,
    },
    /// The changes cannot be encoded.
    #[error("the change cannot be written: {0}")]
    Encoding(String),
}

/// A request to the task that owns the member.
enum Request {
    Propose {
        data: Vec<u8>,
        done: oneshot::Sender<Result<State, ProposeError>>,
    },
    Read {
        done: oneshot::Sender<State>,
    },
    Change(MembershipChange),
    TransferTo(u64),
}

/// The times from proposing an entry until it is durable and applied, for metrics. The buckets go
/// from 1 ms to 4 s.
pub static COMMIT_SECONDS: LazyLock<Histogram> =
    LazyLock::new(|| Histogram::new(exponential_buckets(0.001, 2.0, 13)));

/// Handle to this host's member of the raft group.
#[derive(Debug, Clone)]
pub struct Raft {
    id: u64,
    tick: Duration,
    requests: mpsc::Sender<Request>,
    state: watch::Receiver<State>,
    commits: broadcast::WeakSender<State>,
    leadership: watch::Receiver<Leadership>,
    group: watch::Receiver<Group>,
    outdated: watch::Receiver<bool>,
    resumed: watch::Receiver<bool>,
    disk_reserve: DiskReserve,
}

impl Raft {
    /// Founds a group in the empty folder `dir` with this member alone.
    pub fn found(dir: &Path, seal: &Seal, member: u64) -> Result<(), LogFileError> {
        let state = record::encode_state(&State::default())?;
        Log::create(dir, seal, member, record::founding_snapshot(member, state)).map(drop)
    }

    /// Prepares the empty folder `dir` for a new member of an existing group, whose leader will
    /// send it the state.
    pub fn join(dir: &Path, seal: &Seal, member: u64) -> Result<(), LogFileError> {
        let state = record::encode_state(&State::default())?;
        Log::create(dir, seal, member, record::blank_snapshot(state)).map(drop)
    }

    /// Starts the member from its files. `tick` is the unit of time of elections and heartbeats.
    /// The task ends when `stop` is cancelled, or with an error after which the member must begin
    /// again from its files.
    pub fn start(
        storage: Storage,
        transport: impl Transport,
        tick: Duration,
        stop: CancellationToken,
    ) -> Result<(Self, JoinHandle<Result<(), RaftError>>), RaftError> {
        let (requests, queue) = mpsc::channel(driver::QUEUE);
        let (id, disk_reserve) = (storage.member()?, storage.disk_reserve.clone());
        let (driver, published) = driver::Driver::open(storage, transport)?;
        let task = tokio::spawn(observe("Raft", driver.run(tick, queue, stop)));
        Ok((
            Self {
                id,
                tick,
                requests,
                state: published.state,
                commits: published.commits,
                leadership: published.leadership,
                group: published.group,
                outdated: published.outdated,
                resumed: published.resumed,
                disk_reserve,
            },
            task,
        ))
    }

    /// Raft id of this member.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The unit of time of elections.
    pub fn tick(&self) -> Duration {
        self.tick
    }

    /// Follows the applied state.
    pub fn state(&self) -> watch::Receiver<State> {
        self.state.clone()
    }

    /// Follows every state from now on, where [`state`](Self::state) only has the latest. `None` if
    /// the member has stopped.
    pub fn commits(&self) -> Option<broadcast::Receiver<State>> {
        Some(self.commits.upgrade()?.subscribe())
    }

    /// Follows which member leads.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Follows the members of the group.
    pub fn group(&self) -> watch::Receiver<Group> {
        self.group.clone()
    }

    /// Whether something is committed that only a newer orchd can read. The state then no longer
    /// changes.
    pub fn is_outdated(&self) -> bool {
        *self.outdated.borrow()
    }

    /// Waits until the state has everything that this member had applied before it started.
    pub async fn resumed(&self) -> Result<(), ProposeError> {
        let mut resumed = self.resumed.clone();
        let waited = resumed.wait_for(|resumed| *resumed).await;
        waited.map(drop).map_err(|_| ProposeError::Stopping)
    }

    /// Commits changes as one entry. Returns the state right after it, once the entry is durable
    /// and applied.
    pub async fn propose(&self, changes: &[Change]) -> Result<State, ProposeError> {
        self.disk_reserve.check()?;
        let data = store::encode_entry(&store::merged(changes))
            .map_err(|e| ProposeError::Encoding(e.to_string()))?;
        let (done, outcome) = oneshot::channel();
        let began = std::time::Instant::now();
        self.request(Request::Propose { data, done }).await?;
        let state = outcome.await.map_err(|_| ProposeError::Stopping)??;
        COMMIT_SECONDS.observe(began.elapsed().as_secs_f64());
        Ok(state)
    }

    /// The state with everything that was committed when this was called. Waits while there is no
    /// leader.
    pub async fn read(&self) -> Result<State, ProposeError> {
        let (done, state) = oneshot::channel();
        self.request(Request::Read { done }).await?;
        state.await.map_err(|_| ProposeError::Stopping)
    }

    /// Requests a change of the members. It has no effect unless this member leads and no other
    /// change is in progress.
    pub async fn change(&self, change: MembershipChange) -> Result<(), ProposeError> {
        self.request(Request::Change(change)).await
    }

    /// Requests that another member leads. It has no effect unless this member leads.
    pub async fn transfer_to(&self, member: u64) -> Result<(), ProposeError> {
        self.request(Request::TransferTo(member)).await
    }

    async fn request(&self, request: Request) -> Result<(), ProposeError> {
        let sent = self.requests.send(request).await;
        sent.map_err(|_| ProposeError::Stopping)
    }
}
