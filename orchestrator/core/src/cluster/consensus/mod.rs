//! [`Member`] takes inputs (a tick, a proposal, a message, "that is on disk now") and returns
//! effects (send, persist, apply). It owns raft's rules and their order; it must not know what
//! entries mean, where they are stored or how messages are sent. The shell carries the effects out;
//! in tests, the simulator does.
//!
//! No acknowledged entry is lost, because a batch is durable before the member continues. Inputs
//! that arrive in the meantime wait and go into the next batch together (group commit).

mod exchange;
mod group;
mod member;
mod slow_disk;
mod store;
#[cfg(test)]
mod tests;
mod wire;

pub use exchange::{Committed, Effects, Input, Leadership, Settings};
pub use group::{Group, MembershipChange, Step};
pub use member::Member;
pub use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Message, MessageType, Snapshot};
pub use store::{Batch, EntryId, LogError, LogStore, Restored};
pub use wire::{decode, encode};

/// Why consensus cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum ConsensusError {
    /// The log cannot be read, or the settings contradict it.
    #[error("raft: {0}")]
    Raft(#[from] raft::Error),
    /// A committed change of the membership cannot be read.
    #[error("raft: the membership change at index {index} cannot be read: {reason}")]
    BadMembershipChange {
        /// Index of the entry.
        index: u64,
        /// The decoder's message.
        reason: String,
    },
    /// The leader has answers of this member that are not in its log: the log is an old copy.
    #[error("raft: this manager's log is missing entries that it acknowledged: it is an old copy")]
    Forgotten,
    /// A message cannot be written or read.
    #[error("raft: invalid message: {0}")]
    BadMessage(String),
}

/// Minimum of ticks without a leader before an election; the actual number is random, up to twice
/// as many. A leader whose host still answers is missed earlier, see [`Input::Ended`].
pub const ELECTION_TICK: u32 = 15;
/// Ticks between a leader's heartbeats. With more heartbeats, an idle leader would do little else;
/// with fewer, one that is late could begin an election.
pub const HEARTBEAT_TICK: u32 = 5;
