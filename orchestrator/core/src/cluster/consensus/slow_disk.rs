//! Keeps a raft group working when a write takes longer than an election timeout.
//!
//! A member handles no input while it writes. Its peers would take that silence for a failure, and
//! a candidate would give up before any voter has stored its vote. Nothing here has an effect while
//! writes are fast and elections succeed, so ordinary failover is as fast as without it.

use raft::eraftpb::{Message, MessageType};
use raft::{Raft, StateRole, Storage};

use super::exchange::Leadership;
use super::{ELECTION_TICK, HEARTBEAT_TICK};

/// Ticks after which a write counts as stalled rather than slow. No member waits any longer.
pub(super) const STALLED: u32 = 200;

/// How long writes take, and the allowances that follow from it. All times are in ticks.
#[derive(Debug, Default)]
pub(super) struct SlowDisk {
    /// Age of the write in progress.
    writing: u32,
    /// The longest recent write. It decays with each faster one.
    recent: u32,
    /// Grows with each candidacy, until there is a leader: only the voters' disks may be slow.
    backoff: u32,
    /// The term of the last candidacy.
    candidacy: u64,
    /// Time left before the election timeout of that candidacy begins.
    grace: u32,
    /// The newest leader from which a message has arrived during a write.
    announced: Leadership,
}

impl SlowDisk {
    /// The write has lasted for another heartbeat interval. Returns keepalives, which neither
    /// acknowledge nor commit an entry, nor confirm a read.
    pub(super) fn keepalives<S: Storage>(&mut self, raft: &Raft<S>) -> Vec<Message> {
        self.writing = self.writing.saturating_add(HEARTBEAT_TICK);
        let message = |msg_type, to| Message {
            msg_type,
            to,
            from: raft.id,
            term: raft.term,
            ..Message::default()
        };
        if self.writing > STALLED || raft.leader_id == raft::INVALID_ID {
            return Vec::new();
        }
        if raft.state != StateRole::Leader {
            return vec![message(MessageType::MsgHeartbeatResponse, raft.leader_id)];
        }
        // A leader whose disk is suddenly much slower stays silent, so that it is replaced.
        if self.writing > 2 * self.recent {
            return Vec::new();
        }
        let peers = raft.prs().iter().filter(|(id, _)| **id != raft.id);
        peers
            .map(|(id, _)| message(MessageType::MsgHeartbeat, *id))
            .collect()
    }

    /// The write has finished.
    pub(super) fn written(&mut self) {
        let took = std::mem::take(&mut self.writing).min(STALLED);
        self.recent = took.max(self.recent * 7 / 8);
    }

    /// Whether raft must not see this tick, because a candidate still waits for its voters' disks.
    pub(super) fn absorbs_tick<S: Storage>(&mut self, raft: &Raft<S>) -> bool {
        if raft.leader_id != raft::INVALID_ID {
            self.backoff = 0;
        }
        if raft.state != StateRole::Candidate {
            return false;
        }
        if std::mem::replace(&mut self.candidacy, raft.term) != raft.term {
            self.grace = (2 * self.recent).max(self.backoff).min(STALLED);
            self.backoff = (2 * self.backoff + ELECTION_TICK).min(STALLED);
        }
        let absorbs = self.grace > 0;
        self.grace = self.grace.saturating_sub(1);
        absorbs
    }

    /// Looks at a message that raft gets only after the write.
    pub(super) fn preview(&mut self, message: &Message) {
        let is_of_leader = message.get_msg_type() == MessageType::MsgHeartbeat;
        if self.writing > 0 && is_of_leader && message.term > self.announced.term {
            self.announced = Leadership {
                term: message.term,
                leader: Some(message.from),
                established: false,
            };
        }
    }

    /// The leader of a later term than `term`, which raft has not seen yet.
    pub(super) fn leader_after(&self, term: u64) -> Option<Leadership> {
        Some(self.announced).filter(|announced| announced.term > term)
    }

    /// Whether the write in progress may never finish.
    pub(super) fn is_stalled(&self) -> bool {
        self.writing > STALLED
    }
}
