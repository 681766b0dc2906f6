//! The manager: carries API operations and reconciliation through raft into the cluster's state.
//!
//! Other parts of orchd use [`ManagerHandle`]. Decisions are pure functions of `orch_core`. The
//! loop in [`leader`] runs them one after the other against the latest state, and commits their
//! changes through raft.

mod addresses;
pub mod callers;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
pub mod hosts;
mod leader;
mod local;
mod paths;
mod session;
mod terms;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use orch_core::base::time::Timestamp;
use orch_core::cluster::consensus::{Group, Leadership};
use orch_core::control::ControlError;
use orch_core::store::{State, Tx};
use orch_core::usage::Usage;
use tokio::sync::{broadcast, mpsc, oneshot, watch};

pub use addresses::ManagerAddresses;
pub use leader::spawn;
pub use session::SessionEvent;

use crate::raft::{self, Raft};

/// Why a write failed, or may have failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WriteError {
    /// The operation was refused; nothing changed.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// This manager does not lead; nothing changed.
    #[error("this manager is not the leader at the moment; try again")]
    NotLeader,
    /// The cluster cannot commit now; whether the write took effect is unknown.
    #[error("{0}")]
    Unavailable(String),
}

/// The wall-clock time that decisions use.
pub fn now() -> Timestamp {
    SystemTime::now().into()
}

/// Access to the cluster's state, and to changes of it.
#[derive(Debug, Clone)]
pub struct ManagerHandle {
    raft: Raft,
    state: watch::Receiver<State>,
    addresses: ManagerAddresses,
    writes: mpsc::Sender<leader::Write>,
    sessions: mpsc::Sender<SessionEvent>,
    pub(crate) callers: callers::Callers,
}

impl ManagerHandle {
    /// The latest committed state.
    pub fn state(&self) -> State {
        self.state.borrow().clone()
    }

    /// Follows the committed state.
    pub fn watch(&self) -> watch::Receiver<State> {
        self.state.clone()
    }

    /// Follows every committed state from now on, where [`watch`](Self::watch) only has the latest.
    /// `None` if the manager has stopped.
    pub fn commits(&self) -> Option<broadcast::Receiver<State>> {
        self.raft.commits()
    }

    /// The state with everything that any manager had committed when this was called. Waits while
    /// the swarm has no leader.
    pub async fn current(&self) -> Result<State, WriteError> {
        let read = self.raft.read().await;
        read.map_err(|error| WriteError::Unavailable(error.to_string()))
    }

    /// Waits until the state has everything that this manager had applied before it started.
    pub async fn resumed(&self) -> Result<(), WriteError> {
        let resumed = self.raft.resumed().await;
        resumed.map_err(|error| WriteError::Unavailable(error.to_string()))
    }

    /// The unit of time of elections and lost hosts.
    pub fn tick(&self) -> Duration {
        self.raft.tick()
    }

    /// The leader, as far as this manager knows.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.raft.leadership()
    }

    /// Whether this manager leads.
    pub fn leads(&self) -> bool {
        self.raft.leadership().borrow().established
    }

    /// The reason, if this manager's orchd is too old to read what is committed.
    pub fn fault(&self) -> Option<&'static str> {
        self.raft.is_outdated().then_some(raft::OUTDATED)
    }

    /// Waits until this manager leads.
    pub async fn led(&self) {
        let mut leadership = self.raft.leadership();
        if leadership.wait_for(|l| l.established).await.is_err() {
            tracing::debug!("the manager stopped before it led");
        }
    }

    /// Runs `work` once in each term that this manager leads, and drops it when the term ends.
    /// Returns when the manager has stopped.
    pub async fn while_leading<F: Future>(&self, work: impl FnMut() -> F) {
        terms::while_leading(self.leadership(), work).await;
    }

    /// The leader's address for node-to-node calls.
    pub fn leader(&self) -> Option<SocketAddr> {
        let leader = self.raft.leadership().borrow().leader?;
        self.addresses.find(leader)
    }

    /// The managers' addresses for node-to-node calls.
    pub fn managers(&self) -> Vec<SocketAddr> {
        self.addresses.all()
    }

    /// The raft group, as this manager knows it.
    pub fn group(&self) -> Group {
        self.raft.group().borrow().clone()
    }

    /// Runs `decide` against the latest state, and returns when its changes are durable and
    /// applied. If `decide` returns an error, nothing changes.
    pub async fn write<T: Send + 'static>(
        &self,
        decide: impl FnOnce(&mut Tx<'_>) -> Result<T, ControlError> + Send + 'static,
    ) -> Result<T, WriteError> {
        let stopped = || WriteError::Unavailable("the manager is stopping".to_owned());
        let (reply, answer) = oneshot::channel();
        let write = leader::Write::new(decide, reply);
        self.writes.send(write).await.map_err(|_| stopped())?;
        answer.await.map_err(|_| stopped())?
    }

    /// The samples of all nodes, which only the leader has.
    pub async fn usage(&self) -> Result<Usage, WriteError> {
        let (reply, answer) = oneshot::channel();
        self.session(SessionEvent::ReadUsage(reply)).await;
        answer.await.map_err(|_| WriteError::NotLeader)
    }

    /// Reports an event of a node's session to the manager.
    pub async fn session(&self, event: SessionEvent) {
        // A manager that stops forgets its sessions anyway.
        if self.sessions.send(event).await.is_err() {
            tracing::debug!("session event after the manager stopped");
        }
    }
}
