//! The search for the leader by a host that has no session.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Instant;

use tonic::Code;

use super::RpcError;
use super::limits::{CALL_TIMEOUT, PAUSE};

/// Searches for the leader: asks the given managers in turn, and any leader that they name.
pub struct LeaderSearch {
    queue: VecDeque<SocketAddr>,
    deadline: Instant,
    last: RpcError,
}

impl LeaderSearch {
    /// Starts with these managers. Waits for a leader for as long as a call may take.
    pub fn among(managers: &[SocketAddr]) -> Self {
        Self {
            queue: managers.iter().copied().collect(),
            deadline: Instant::now() + CALL_TIMEOUT,
            last: RpcError::NoManager,
        }
    }

    /// The manager to ask next, or the last error if none is left.
    pub fn next_manager(&mut self) -> Result<SocketAddr, RpcError> {
        let last_error = || std::mem::replace(&mut self.last, RpcError::NoManager);
        self.queue.pop_front().ok_or_else(last_error)
    }

    /// Records why a manager could not help. Returns the error if another manager could not either.
    pub async fn failed(&mut self, manager: SocketAddr, error: RpcError) -> Result<(), RpcError> {
        let in_time = Instant::now() < self.deadline;
        match error {
            RpcError::NotLeader { leader } if in_time => {
                self.ask_again(manager, leader).await;
                Ok(())
            }
            // It has just become a manager and does not know the swarm yet.
            RpcError::Refused { code, .. } if in_time && code == Code::Unavailable => {
                self.ask_again(manager, None).await;
                Ok(())
            }
            error @ (RpcError::Unreachable { .. } | RpcError::Untrusted { .. }) => {
                self.last = error;
                Ok(())
            }
            error @ (RpcError::NotLeader { .. }
            | RpcError::NoManager
            | RpcError::Refused { .. }
            | RpcError::TimedOut(_)
            | RpcError::BadAnswer(_)
            | RpcError::Pki(_)) => Err(error),
        }
    }

    /// Asks this manager again later: if the leader that it names is gone, it soon knows the next
    /// one.
    async fn ask_again(&mut self, manager: SocketAddr, leader: Option<SocketAddr>) {
        self.queue.push_back(manager);
        if let Some(leader) = leader {
            self.queue.push_front(leader);
        }
        tokio::time::sleep(PAUSE).await;
    }
}
