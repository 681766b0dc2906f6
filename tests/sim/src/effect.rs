//! The effects that a manager's process asks the simulated world to carry out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use orch_core::base::ids::NodeId;
use orch_core::cluster::consensus::{Batch, MembershipChange, Message};

use super::intent::{Intent, Outcome};

/// An effect that the simulated world has to carry out, or an event that it has to note.
#[derive(Debug)]
pub(super) enum Effect {
    Send(Box<Message>),
    /// Write this batch to the disk, and call `Process::persisted` afterwards.
    Persist(Batch),
    /// The manager has applied this committed entry of the raft log to its state.
    Applied {
        index: u64,
        term: u64,
        data: Vec<u8>,
    },
    /// The state was replaced by a leader's snapshot, whose last entry has this index.
    Restored(u64),
    Ask(BTreeMap<NodeId, Option<IpAddr>>),
    /// The outcome of a write, with the data of its log entry if it changed something and was
    /// committed.
    Done(Intent, Outcome, Option<Vec<u8>>),
    /// The manager won the election of this term.
    Elected(u64),
    /// The manager has begun to lead in this term: from now on, it makes the cluster's decisions.
    Leads(u64),
    /// A change of the raft group's voters took effect on this manager.
    Members,
    /// The manager proposes a membership change. The set has the voters before it.
    Reshapes(BTreeSet<u64>, MembershipChange),
    /// The manager does not lead any more, so its sessions with hosts end.
    Follows,
    /// The read with this tag can be answered from the current state.
    Read(u64),
}
