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

mod check;
mod clockwork;
mod data;
mod dice;
pub mod disaster;
mod disk;
mod drains;
mod effect;
mod finally;
mod floating;
mod holder;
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
mod shop;
mod storage;
mod user;
mod world;

pub use check::{Check, Coverage, Excuse};
pub use world::{Options, Report, Workload, run};

/// The cluster did something that it must never do, or failed to do something that it must.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{words}")]
pub struct Violation {
    /// The check that has failed.
    pub check: Check,
    /// What has happened.
    pub words: String,
}

impl Violation {
    fn new(check: Check, words: String) -> Self {
        Self { check, words }
    }

    fn error(words: String) -> Self {
        Self::new(Check::NoError, words)
    }
}

/// Counts a check, and returns from the calling function with a [`Violation`] unless the condition
/// holds. Does nothing if [`Check::given`] says that the check does not apply.
macro_rules! ensure {
    ($check:expr, $holds:expr, $($words:tt)+) => {
        if let Some(check) = Option::<$crate::Check>::from($check) {
            check.count();
            if !$holds {
                return Err($crate::Violation::new(check, format!($($words)+)));
            }
        }
    };
}
pub(crate) use ensure;
