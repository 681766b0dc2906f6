//! One member of the raft group.

use std::collections::VecDeque;

use protobuf::Message as _;
use raft::eraftpb::{
    ConfChange, ConfChangeV2, ConfState, Entry, EntryType, Message, MessageType, Snapshot,
    SnapshotMetadata,
};
use raft::{Config, LightReady, RawNode, Ready, SnapshotStatus, StateRole};

use super::exchange::{Committed, Effects, Input, Leadership, Settings, readable};
use super::group::{Group, LastContact};
use super::slow_disk::SlowDisk;
use super::store::{Adapter, Batch, EntryId, LogStore};
use super::{ConsensusError, ELECTION_TICK, HEARTBEAT_TICK};
use crate::base::planted::{self, Fault};
use crate::store::Entropy;

/// Ticks without a message of the leader after which a heartbeat was lost or not sent.
pub(super) const MISSED_HEARTBEAT: u32 = HEARTBEAT_TICK + 2;
/// Ticks that a candidate has before the next one stands, when the leader is known to have ended.
pub(super) const CANDIDATE_TICKS: usize = 3;
/// Bytes of entries per message to a follower, and to apply at a time. One entry may be larger.
const MAX_BYTES: u64 = 1 << 20;
/// Messages with entries that are sent to a follower without waiting for its answers. It writes
/// them one after the other, and heartbeats that arrive meanwhile wait.
const MAX_INFLIGHT_MESSAGES: usize = 32;
/// Entries that a learner may lack and still count as caught up: the leader appends new ones in the
/// meantime.
const NEARLY_ALL: u64 = 64;

/// One member of the raft group.
pub struct Member<L: LogStore> {
    raw: RawNode<Adapter<L>>,
    entropy: Entropy,
    /// Inputs that arrived while a batch was being written to the disk.
    waiting: VecDeque<Input>,
    /// The batch that is being written to the disk, and messages that wait for it.
    in_flight: Option<(Ready, Vec<Message>)>,
    refused: Vec<u64>,
    members: ConfState,
    contact: LastContact,
    disk: SlowDisk,
    /// A change of the members is applied, but the disk does not have it as committed yet: after a
    /// restart, this member would vote and lead with the old members.
    unsaved: bool,
    /// This member leads, but the group has removed it: an earlier leader had proposed that. Raft
    /// would let it continue and refuse every proposal.
    outside: bool,
    /// This member votes and stores the log, but never leads.
    withdrawn: bool,
    /// A leader knows that this member has acknowledged more than its log has.
    has_forgotten: bool,
    applied: EntryId,
    /// Term and role that the election time-out was drawn for.
    drawn_for: Option<(u64, StateRole)>,
}

impl<L: LogStore> Member<L> {
    /// Starts a member from its durable log. `entropy` draws its election time-outs.
    pub fn start(log: L, settings: Settings, entropy: Entropy) -> Result<Self, ConsensusError> {
        let config = Config {
            id: settings.id,
            applied: settings.applied,
            election_tick: ELECTION_TICK as usize,
            heartbeat_tick: HEARTBEAT_TICK as usize,
            max_size_per_msg: MAX_BYTES,
            max_committed_size_per_ready: MAX_BYTES,
            max_inflight_msgs: MAX_INFLIGHT_MESSAGES,
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let members = log.restored().map_err(raft::Error::from)?.members;
        let applied = EntryId {
            index: settings.applied,
            term: log.term(settings.applied).map_err(raft::Error::from)?,
        };
        let silent = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, Adapter::new(log, settings.committed), &silent)?;
        let mut member = Self {
            raw,
            entropy,
            waiting: VecDeque::new(),
            in_flight: None,
            refused: Vec::new(),
            members,
            contact: LastContact::default(),
            disk: SlowDisk::default(),
            unsaved: false,
            outside: false,
            withdrawn: false,
            has_forgotten: false,
            applied,
            drawn_for: None,
        };
        member.draw_election_timeout();
        Ok(member)
    }

    /// Queues an input. It waits while a batch is being written to the disk.
    pub fn input(&mut self, input: Input) {
        if let Input::Receive(message) = &input {
            self.disk.preview(message);
        }
        // These are repeated, and would pile up without a limit.
        let is_repeated = matches!(
            input,
            Input::Receive(_) | Input::Unreachable(_) | Input::Ended(_)
        );
        if !(is_repeated && self.disk.is_stalled()) {
            self.waiting.push_back(input);
        }
    }

    /// Call this every [`HEARTBEAT_TICK`] ticks during a write. Returns messages to send now.
    pub fn still_writing(&mut self) -> Vec<Message> {
        self.disk.keepalives(&self.raw.raft)
    }

    /// What must be done now; `None` if there is nothing, or while a batch is being written.
    pub fn poll(&mut self) -> Result<Option<Effects>, ConsensusError> {
        if self.in_flight.is_some() {
            return Ok(None);
        }
        let withdraws = self.withdrawn && self.raw.raft.state != StateRole::Follower;
        if std::mem::take(&mut self.outside) || withdraws {
            let raft = &mut self.raw.raft;
            raft.become_follower(raft.term, raft::INVALID_ID);
            self.draw_election_timeout();
        }
        while let Some(input) = self.waiting.pop_front() {
            self.step(input);
            self.draw_election_timeout();
        }
        if self.has_forgotten {
            return Err(ConsensusError::Forgotten);
        }
        let mut effects = Effects {
            refused: std::mem::take(&mut self.refused),
            ..Effects::default()
        };
        if self.raw.has_ready() || self.unsaved {
            let mut ready = self.raw.ready();
            effects.send = ready.take_messages();
            let read = ready.take_read_states();
            effects.readable = read.iter().filter_map(readable).collect();
            let mut batch = Batch {
                snapshot: Some(ready.snapshot().clone()).filter(|s| !s.is_empty()),
                entries: ready.take_entries(),
                hard_state: None,
            };
            if let Some(snapshot) = &batch.snapshot {
                effects.apply.push(self.restore(snapshot));
            }
            self.commit(ready.take_committed_entries(), &mut effects)?;
            // A new commit index is not written by itself, because raft finds it out again. It is
            // written with the next batch.
            if std::mem::take(&mut self.unsaved) || ready.must_sync() {
                batch.hard_state = Some(self.raw.raft.hard_state());
            }
            let mut after = ready.take_persisted_messages();
            if planted::is(Fault::AnswerBeforeSync) {
                effects.send.append(&mut after);
            }
            if batch.is_empty() {
                self.advance(ready, after, &mut effects)?;
            } else {
                effects.persist = Some(batch);
                self.in_flight = Some((ready, after));
            }
        }
        Ok(Some(effects).filter(|e| !e.is_empty()))
    }

    /// From now on, this member never leads, because it cannot read what is committed. It still
    /// votes and stores the log: the others may need both.
    pub fn withdraw(&mut self) {
        self.withdrawn = true;
        self.drawn_for = None;
        self.draw_election_timeout();
    }

    /// Call this when the batch is durable, or another write has ended. Returns what may follow.
    pub fn persisted(&mut self) -> Result<Effects, ConsensusError> {
        self.disk.written();
        let mut effects = Effects::default();
        if let Some((ready, after)) = self.in_flight.take() {
            self.advance(ready, after, &mut effects)?;
        }
        Ok(effects)
    }

    /// The index up to which entries are known to be committed.
    pub fn committed(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    /// Which member leads, as this one knows it.
    pub fn leadership(&self) -> Leadership {
        let raft = &self.raw.raft;
        self.disk.leader_after(raft.term).unwrap_or(Leadership {
            term: raft.term,
            leader: Some(raft.leader_id).filter(|id| *id != raft::INVALID_ID),
            established: raft.state == StateRole::Leader
                && !self.withdrawn
                && (self.applied.term == raft.term || planted::is(Fault::DecideTooEarly)),
        })
    }

    /// After how many ticks time alone makes this member do something, such as send heartbeats or
    /// stand for election. It can get them together then, or before another input.
    pub fn quiet_ticks(&self) -> u32 {
        let raft = &self.raw.raft;
        let beat = HEARTBEAT_TICK as usize;
        let left = match raft.state {
            StateRole::Leader => beat.saturating_sub(raft.heartbeat_elapsed()),
            StateRole::Follower | StateRole::Candidate | StateRole::PreCandidate => raft
                .randomized_election_timeout()
                .saturating_sub(raft.election_elapsed),
        };
        left.clamp(1, beat) as u32
    }

    /// The last entry that was returned to be applied.
    pub fn applied(&self) -> EntryId {
        self.applied
    }

    /// Whether another member lacks entries that were compacted here, and the newest snapshot is
    /// too old for it. Asking resets the answer.
    pub fn wants_snapshot(&self) -> bool {
        self.raw.store().wants_snapshot()
    }

    /// The members and their condition, as far as this one knows.
    pub fn group(&self) -> Group {
        let raft = &self.raw.raft;
        let leads = raft.state == StateRole::Leader;
        let last = raft.raft_log.last_index();
        // What the learner has acknowledged counts, not raft's state of sending to it: after a
        // snapshot, that may change only with the next entry, and that may be the one that gives
        // this learner its vote. A learner that has acknowledged nothing has nothing, however short
        // the log is.
        let nearly = |id: &u64| {
            leads
                && self.contact.answers(*id)
                && raft.prs().get(*id).is_some_and(|progress| {
                    progress.matched > 0 && progress.matched.saturating_add(NEARLY_ALL) >= last
                })
        };
        Group {
            voters: self.members.voters.iter().copied().collect(),
            learners: self.members.learners.iter().copied().collect(),
            caught_up: self
                .members
                .learners
                .iter()
                .copied()
                .filter(nearly)
                .collect(),
            active: self.contact.lately(raft.id),
            unproven: self.contact.unproven(),
            flapping: self.contact.flapping(),
            changing: raft.has_pending_conf(),
        }
    }

    /// A snapshot of `data`, which must be the state after the last applied entry.
    pub fn snapshot(&self, data: Vec<u8>) -> Snapshot {
        let EntryId { index, term } = self.applied;
        let mut metadata = SnapshotMetadata {
            index,
            term,
            ..SnapshotMetadata::default()
        };
        metadata.set_conf_state(self.members.clone());
        let mut snapshot = Snapshot {
            data: data.into(),
            ..Snapshot::default()
        };
        snapshot.set_metadata(metadata);
        snapshot
    }

    fn step(&mut self, input: Input) {
        let leads = self.raw.raft.state == StateRole::Leader;
        let taken = match input {
            Input::Tick => {
                self.tick();
                Ok(())
            }
            Input::Campaign if self.withdrawn => Ok(()),
            Input::Campaign => self.raw.campaign(),
            Input::Receive(message) => self.receive(*message),
            Input::Propose { tag, data } => {
                // A follower would forward the proposal, but the answer belongs to the leader's own
                // callers.
                let taken = if leads {
                    self.raw.propose(tag.to_be_bytes().to_vec(), data)
                } else {
                    Err(raft::Error::ProposalDropped)
                };
                if taken.is_err() {
                    self.refused.push(tag);
                }
                Ok(())
            }
            Input::Read { tag } => {
                // The leader distinguishes the reads of all members only by their contexts.
                let context = [self.raw.raft.id.to_be_bytes(), tag.to_be_bytes()].concat();
                self.raw.read_index(context);
                Ok(())
            }
            Input::Change(change) if leads => {
                self.raw.propose_conf_change(Vec::new(), change.encoded())
            }
            Input::Change(_) => Err(raft::Error::ProposalDropped),
            Input::TransferTo(id) => {
                self.raw.transfer_leader(id);
                Ok(())
            }
            Input::Unreachable(id) => {
                self.contact.unreachable(id);
                self.raw.report_unreachable(id);
                Ok(())
            }
            Input::Ended(id) => {
                self.contact.unreachable(id);
                self.raw.report_unreachable(id);
                self.lose_leader(id);
                Ok(())
            }
            Input::SnapshotSent { to, arrived } => {
                let status = match arrived {
                    true => SnapshotStatus::Finish,
                    false => SnapshotStatus::Failure,
                };
                self.raw.report_snapshot(to, status);
                Ok(())
            }
        };
        // Stray messages and untimely campaigns are normal: raft ignores them.
        drop(taken);
    }

    fn receive(&mut self, message: Message) -> raft::Result<()> {
        self.contact.from(message.from);
        let (kind, raft) = (message.get_msg_type(), &self.raw.raft);
        // A leader names only what this member has acknowledged. Raft would panic.
        let is_lacking = message.commit > raft.raft_log.last_index() && message.term >= raft.term;
        self.has_forgotten |= is_lacking && kind == MessageType::MsgHeartbeat;
        let is_to_lead = kind == MessageType::MsgTimeoutNow;
        match self.has_forgotten || (self.withdrawn && is_to_lead) {
            true => Ok(()),
            false => self.raw.step(message),
        }
    }

    fn tick(&mut self) {
        self.contact.tick();
        if self.withdrawn {
            // Long enough without a leader to vote for another one, but too short to start an
            // election.
            let elapsed = &mut self.raw.raft.election_elapsed;
            *elapsed = (*elapsed).min(ELECTION_TICK as usize);
        }
        if !self.disk.absorbs_tick(&self.raw.raft) {
            self.raw.tick();
        }
    }

    /// If `ended` is the leader, this member soon stands for election. The members do so in the
    /// order of their ids, so that they do not share the votes. A leader whose heartbeats arrive is
    /// there, whatever its host refuses.
    fn lose_leader(&mut self, ended: u64) {
        let raft = &mut self.raw.raft;
        let follows = raft.leader_id == ended && raft.state == StateRole::Follower;
        if !follows || raft.election_elapsed < MISSED_HEARTBEAT as usize {
            return;
        }
        raft.become_follower(raft.term, raft::INVALID_ID);
        self.drawn_for = None;
        self.draw_election_timeout();
        let raft = &mut self.raw.raft;
        let others = self.members.voters.iter();
        let before = others.filter(|id| **id < raft.id && **id != ended).count();
        let wait = 1 + before * CANDIDATE_TICKS;
        raft.election_elapsed = raft.randomized_election_timeout().saturating_sub(wait);
    }

    /// The batch of `ready` is durable (or was empty): lets raft continue.
    fn advance(
        &mut self,
        ready: Ready,
        after: Vec<Message>,
        effects: &mut Effects,
    ) -> Result<(), ConsensusError> {
        let mut light: LightReady = self.raw.advance_append(ready);
        effects.send.extend(after);
        effects.send.extend(light.take_messages());
        self.commit(light.take_committed_entries(), effects)?;
        self.raw.advance_apply_to(self.applied.index);
        self.draw_election_timeout();
        Ok(())
    }

    fn restore(&mut self, snapshot: &Snapshot) -> Committed {
        let metadata = snapshot.get_metadata();
        self.members = metadata.get_conf_state().clone();
        self.applied = EntryId {
            index: metadata.index,
            term: metadata.term,
        };
        Committed::Snapshot {
            index: metadata.index,
            data: snapshot.data.to_vec(),
        }
    }

    fn commit(&mut self, entries: Vec<Entry>, effects: &mut Effects) -> Result<(), ConsensusError> {
        for entry in entries {
            let (index, term) = (entry.index, entry.term);
            self.applied = EntryId { index, term };
            let (tag, data) = match entry.get_entry_type() {
                EntryType::EntryNormal => {
                    let tag = entry
                        .context
                        .as_ref()
                        .try_into()
                        .ok()
                        .map(u64::from_be_bytes);
                    (tag, entry.data.to_vec())
                }
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    self.change_members(&entry)?;
                    (None, Vec::new())
                }
            };
            effects.apply.push(Committed::Entry {
                index,
                term,
                tag,
                data,
            });
        }
        Ok(())
    }

    fn change_members(&mut self, entry: &Entry) -> Result<(), ConsensusError> {
        let bad = |e: protobuf::ProtobufError| ConsensusError::BadMembershipChange {
            index: entry.index,
            reason: e.to_string(),
        };
        self.members = if entry.get_entry_type() == EntryType::EntryConfChange {
            let change = ConfChange::parse_from_bytes(&entry.data).map_err(bad)?;
            self.raw.apply_conf_change(&change)?
        } else {
            let change = ConfChangeV2::parse_from_bytes(&entry.data).map_err(bad)?;
            self.raw.apply_conf_change(&change)?
        };
        let raft = &self.raw.raft;
        self.outside = raft.state == StateRole::Leader && !self.members.voters.contains(&raft.id);
        self.unsaved = true;
        Ok(())
    }

    /// Raft draws its time-out from the process-wide random source whenever term or role change.
    /// This replaces it by one from `entropy`.
    fn draw_election_timeout(&mut self) {
        let current = (self.raw.raft.term, self.raw.raft.state);
        if self.drawn_for != Some(current) {
            self.drawn_for = Some(current);
            let spread = self.entropy.bits() % u128::from(ELECTION_TICK);
            let spread = match self.withdrawn {
                true => ELECTION_TICK - 1,
                false => u32::try_from(spread).unwrap_or_default(),
            };
            let ticks = ELECTION_TICK.saturating_add(spread);
            self.raw
                .raft
                .set_randomized_election_timeout(ticks as usize);
        }
    }
}
