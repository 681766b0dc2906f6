//! The inputs and effects of a member.

use raft::eraftpb::Message;

use super::group::MembershipChange;
use super::store::{Batch, EntryId};

/// The settings with which a member starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Its id; never 0, never reused.
    pub id: u64,
    /// Index of the last entry that the current state already includes.
    pub applied: u64,
    /// An entry that the member knew to be committed when it stopped, if that was saved. Without
    /// it, the state may lack the latest entries until a leader sends a message.
    pub committed: Option<EntryId>,
}

/// The leader, as this member knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The term.
    pub term: u64,
    /// Its leader.
    pub leader: Option<u64>,
    /// Whether this member leads and has applied everything committed before its term: only
    /// then may it decide.
    pub established: bool,
}

/// What happens to a member.
#[derive(Debug, Clone, PartialEq)]
pub enum Input {
    /// A unit of time has passed.
    Tick,
    /// Stand for election without waiting for the time-out.
    Campaign,
    /// Append this to the log. `tag` is returned with the committed entry, or in
    /// [`Effects::refused`] if this member cannot accept it.
    Propose {
        /// The proposer's own number for it.
        tag: u64,
        /// Content of the entry.
        data: Vec<u8>,
    },
    /// A message of another member.
    Receive(Box<Message>),
    /// Ask which entries are committed at this moment: a read after all of them are applied is
    /// current. `tag` is returned in [`Effects::readable`], or never if there is no leader.
    Read {
        /// The reader's own number for it.
        tag: u64,
    },
    /// Change the members. Only a leader can do this, one change at a time.
    Change(MembershipChange),
    /// Hand the leadership to this member.
    TransferTo(u64),
    /// Messages cannot be sent to this member.
    Unreachable(u64),
    /// This member's process seems to have ended: its host refuses connections. Repeat it while
    /// that is so.
    Ended(u64),
    /// A snapshot was sent to a member, or could not be.
    SnapshotSent {
        /// The member.
        to: u64,
        /// Whether it received the whole snapshot.
        arrived: bool,
    },
}

/// Something committed, to be applied in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Committed {
    /// A proposal.
    Entry {
        /// Its index.
        index: u64,
        /// Term of the leader that proposed it.
        term: u64,
        /// The tag of the proposal, which may be from another member, or from an earlier run of
        /// this one. `None` for entries of raft itself.
        tag: Option<u64>,
        /// Its content; empty for entries of raft itself.
        data: Vec<u8>,
    },
    /// The whole state as of `index`, sent by the leader. It replaces the current state.
    Snapshot {
        /// Index of the last entry that it includes.
        index: u64,
        /// Its content.
        data: Vec<u8>,
    },
}

/// What the shell must do, in the order of the fields.
#[derive(Debug, Default)]
pub struct Effects {
    /// Messages to other members, to send now.
    pub send: Vec<Message>,
    /// To apply to the state.
    pub apply: Vec<Committed>,
    /// To make durable; then call `Member::persisted`. There are no further effects before that.
    pub persist: Option<Batch>,
    /// Tags of proposals that were refused: this member does not lead.
    pub refused: Vec<u64>,
    /// Tags of reads, and the index of the entry that must be applied before each.
    pub readable: Vec<(u64, u64)>,
}

impl Effects {
    /// Whether there is nothing to do.
    pub(super) fn is_empty(&self) -> bool {
        self.send.is_empty()
            && self.apply.is_empty()
            && self.persist.is_none()
            && self.refused.is_empty()
            && self.readable.is_empty()
    }
}

/// The tag of a read of this member, and the index that it waits for.
pub(super) fn readable(read: &raft::ReadState) -> Option<(u64, u64)> {
    let (_, tag) = read.request_ctx.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(tag.try_into().ok()?), read.index))
}
