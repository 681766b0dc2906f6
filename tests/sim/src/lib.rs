//! Simulates a whole cluster in virtual time. All random decisions follow from a seed, so the same
//! seed gives the same run.
//!
//! The core of orchd is the real code: raft, the leader's decisions, transactions, control
//! operations, reconciliation, dispatch, and the agent's decisions. The engines, the network, the
//! managers' disks, restarts of daemons, the users and time itself are simulated.
//!
//! A run has three phases. In the first, faults and requests of users are random. In the second,
//! there are none, except that one worker may be cut off for a while: the cluster has to reach the
//! state that its specs ask for. In the third, all services are removed, and none of their tasks
//! may be left. Invariants are checked after every entry of the log.

mod clockwork;
mod data;
mod dice;
pub mod disaster;
mod disk;
mod drains;
mod effect;
mod finally;
mod floating;
mod host;
mod intent;
mod invariants;
mod ledger;
mod manager;
mod memory;
mod placement;
mod process;
mod queue;
mod release;
pub mod scale;
mod storage;
mod user;
mod world;

pub use world::{Options, Report, run};

/// The cluster did something that it must never do, or failed to do something that it must.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Violation(pub String);

/// Returns from the calling function with a [`Violation`] unless the condition holds.
macro_rules! ensure {
    ($holds:expr, $($words:tt)+) => {
        if !$holds {
            return Err($crate::Violation(format!($($words)+)));
        }
    };
}
pub(crate) use ensure;
