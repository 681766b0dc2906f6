//! A manager's process. The raft member and the leader are the real code. The code around them
//! carries out their effects on a simulated disk.
//!
//! This module does the same as `raft::driver` and `manager::leader` of the daemon, but it is
//! driven by events instead of waiting.

mod nodes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use orch_core::base::ids::NodeId;
use orch_core::base::planted::{self, Fault};
use orch_core::cluster::consensus::{
    Committed, ConsensusError, Effects, Group, Input, Leadership, Member, Settings, Step,
};
use orch_core::cluster::dispatch::Publication;
use orch_core::cluster::lead::{Act, Lead, Moment};
use orch_core::cluster::level::Level;
use orch_core::store::{self, Change, DecodeError, Entropy, State, Tx};

use self::nodes::Feed;
use super::dice::Dice;
use super::disk::Disk;
use super::effect::Effect;
use super::intent::{Intent, Outcome};
use super::{Check, Violation, ensure, memory, release};

/// The length of a tick. Elections begin, and silent hosts count as lost, after a number of ticks.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// Largest number of writes that are committed as one entry.
const GROUP: usize = 8;
/// Largest number of steps that a process may take without waiting. A process that takes more would
/// never come to rest.
const MAX_STEPS: u32 = 10_000;
/// Number of ticks after which a read that no leader has confirmed is requested again.
const READ_TICKS: u64 = 5;

/// An entry that is proposed and not committed yet.
#[derive(Debug)]
struct Flight {
    tag: u64,
    /// The writes in the entry, with their outcomes. Empty if the entry is the leader's own
    /// decision.
    intents: Vec<(Intent, Outcome)>,
}

pub(super) struct Process {
    pub id: u64,
    level: Level,
    /// Whether the committed log needs a newer orchd than this one.
    pub outdated: bool,
    member: Member<Disk>,
    disk: Disk,
    pub state: State,
    pub applied: u64,
    snapshot_at: u64,
    entropy: Entropy,
    leadership: Leadership,
    lead: Option<Lead>,
    queue: VecDeque<Intent>,
    flight: Option<Flight>,
    feeds: BTreeMap<NodeId, Feed>,
    publication: Publication,
    next_tag: u64,
    ticks: u64,
    /// Before this tick, the manager does not lead, even if it is raft's leader.
    leads_from: u64,
    /// The voters of the raft group, after the last applied entry.
    voters: BTreeSet<u64>,
    /// Maps the tag of each read that no leader has confirmed to the tick of its last request.
    reads: BTreeMap<u64, u64>,
    /// Reads for which the leader has confirmed how far the log is committed. For each: the number
    /// that identifies the read, and the index of the entry to apply before answering it.
    confirmed: Vec<(u64, u64)>,
}

fn broken(what: &str, error: impl std::fmt::Display) -> Violation {
    Violation::error(format!("{what}: {error}"))
}

impl Process {
    /// Starts an orchd of this level from a disk. Nothing in memory survives a restart.
    pub(super) fn start(id: u64, level: Level, disk: Disk, seed: u64) -> Result<Self, Violation> {
        disk.check()?;
        let snapshot = disk.newest();
        let applied = snapshot.get_metadata().index;
        let state = release::check(level, &snapshot.data)
            .and_then(|()| store::decode_state(&snapshot.data));
        let (state, outdated) = match state {
            Ok(state) => (state, false),
            Err(DecodeError::Newer(_)) => (State::default(), true),
            Err(error) => return Err(broken("a snapshot cannot be read", error)),
        };
        let settings = Settings {
            id,
            applied,
            committed: disk.noted(seed.is_multiple_of(2)),
        };
        let mut member = Member::start(disk.clone(), settings, Entropy::from_seed(seed))
            .map_err(|e| broken("a manager does not start", e))?;
        if snapshot.get_metadata().get_conf_state().voters == [id] {
            member.input(Input::Campaign);
        }
        if outdated {
            member.withdraw();
        }
        Ok(Self {
            id,
            level,
            outdated,
            member,
            disk,
            state,
            applied,
            snapshot_at: applied,
            entropy: Entropy::from_seed(seed ^ 1),
            leadership: Leadership::default(),
            lead: None,
            queue: VecDeque::new(),
            flight: None,
            feeds: BTreeMap::new(),
            publication: Publication::default(),
            next_tag: seed,
            ticks: 0,
            leads_from: 0,
            voters: snapshot
                .get_metadata()
                .get_conf_state()
                .voters
                .iter()
                .copied()
                .collect(),
            reads: BTreeMap::new(),
            confirmed: Vec::new(),
        })
    }

    pub(super) fn leads(&self) -> bool {
        self.leadership.established && self.lead.is_some()
    }

    /// The raft id of the leader, as far as this manager knows.
    pub(super) fn leader(&self) -> Option<u64> {
        self.leadership.leader
    }

    pub(super) fn group(&self) -> Group {
        self.member.group()
    }

    /// The time within which a host has to answer when the leader asks whether it is alive.
    pub(super) fn answer_time(&self) -> Duration {
        self.lead.as_ref().map_or(TICK, |l| l.patience().answer())
    }

    pub(super) fn tick(&mut self) {
        self.ticks += 1;
        self.member.input(Input::Tick);
        for (tag, asked) in &mut self.reads {
            if self.ticks - *asked >= READ_TICKS {
                *asked = self.ticks;
                self.member.input(Input::Read { tag: *tag });
            }
        }
    }

    pub(super) fn input(&mut self, input: Input) {
        self.member.input(input);
    }

    /// Requests a read from this manager, whether it leads or not. The read must see everything
    /// that is committed so far.
    pub(super) fn read(&mut self, tag: u64) {
        if planted::is(Fault::ReadUnconfirmed) {
            self.confirmed.push((tag, 0));
            return;
        }
        self.reads.insert(tag, self.ticks);
        self.member.input(Input::Read { tag });
    }

    /// Queues a write. If this manager does not lead, the outcome is [`Outcome::NotLeader`].
    pub(super) fn submit(&mut self, intent: Intent) {
        self.queue.push_back(intent);
    }

    /// Runs raft and the leader until both have to wait for an event. Adds their effects to `out`.
    pub(super) fn work(
        &mut self,
        now: Moment,
        dice: &mut Dice,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        for _ in 0..MAX_STEPS {
            let polled = self.member.poll();
            ensure!(
                Check::AcknowledgedIsOnDisk,
                !matches!(polled, Err(ConsensusError::Forgotten)),
                "manager {} has lost entries that it acknowledged",
                self.id
            );
            let polled = polled.map_err(|e| broken("raft", e))?;
            let idle = polled.is_none();
            if let Some(effects) = polled {
                self.carry_out(effects, out)?;
            }
            self.follow_leadership(now, out);
            self.answer_reads(out);
            self.snapshot_when_due()?;
            if idle && !self.decide(now, dice, out)? {
                return Ok(());
            }
        }
        let last: Vec<&Effect> = out.iter().rev().take(3).collect();
        Err(Violation::error(format!(
            "a manager does not come to rest: {last:?}"
        )))
    }

    /// Reports to raft that the disk has written a batch. Adds the effects that follow to `out`.
    pub(super) fn persisted(&mut self, out: &mut Vec<Effect>) -> Result<(), Violation> {
        let effects = self.member.persisted().map_err(|e| broken("raft", e))?;
        self.carry_out(effects, out)
    }

    fn carry_out(&mut self, effects: Effects, out: &mut Vec<Effect>) -> Result<(), Violation> {
        let messages = effects.send.into_iter();
        out.extend(messages.map(|message| Effect::Send(Box::new(message))));
        for committed in effects.apply {
            self.apply(committed, out)?;
            self.disk.note(self.member.applied());
        }
        out.extend(effects.persist.map(Effect::Persist));
        for tag in effects.refused {
            if self.flight.as_ref().is_some_and(|flight| flight.tag == tag) {
                self.land(Outcome::NotLeader, None, out);
                // Raft refused the proposal, for example because leadership is being handed over.
                // This manager stops leading. If it is still raft's leader in the next tick, it
                // leads again.
                self.leads_from = self.ticks + 1;
                self.end_lead(out);
            }
        }
        for (tag, index) in effects.readable {
            if self.reads.remove(&tag).is_some() {
                self.confirmed.push((tag, index));
            }
        }
        Ok(())
    }

    /// Decodes committed data. Returns `None` if this data, or an earlier entry, needs a newer
    /// orchd.
    fn decode<T>(
        &mut self,
        data: &[u8],
        decode: fn(&[u8]) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, Violation> {
        if self.outdated {
            return Ok(None);
        }
        match release::check(self.level, data).and_then(|()| decode(data)) {
            Ok(content) => Ok(Some(content)),
            Err(DecodeError::Newer(_)) => {
                self.outdated = true;
                self.member.withdraw();
                Ok(None)
            }
            Err(error) => Err(broken("what is committed cannot be read", error)),
        }
    }

    fn apply(&mut self, committed: Committed, out: &mut Vec<Effect>) -> Result<(), Violation> {
        match committed {
            Committed::Snapshot { index, data } => {
                let Some(state) = self.decode(&data, store::decode_state)? else {
                    return Ok(());
                };
                self.state = state;
                self.applied = index;
                self.snapshot_at = index;
                out.push(Effect::Restored(index));
            }
            Committed::Entry {
                index,
                term,
                tag,
                data,
            } => {
                if data.is_empty() {
                    self.follow_members(out);
                } else if let Some(changes) = self.decode(&data, store::decode_entry)? {
                    self.state
                        .apply(index, changes)
                        .map_err(|e| broken("an entry cannot be applied", e))?;
                }
                if !self.outdated {
                    ensure!(
                        Check::EntriesInOrder,
                        index == self.applied + 1,
                        "entry {index} is applied after {}",
                        self.applied
                    );
                    self.applied = index;
                }
                let is_in_flight = self.flight.as_ref().is_some_and(|f| Some(f.tag) == tag);
                out.push(Effect::Applied {
                    index,
                    term,
                    data: data.clone(),
                });
                if is_in_flight {
                    self.land(Outcome::Committed, Some(data), out);
                    if let Some(lead) = &mut self.lead {
                        lead.committed(self.state.clone());
                    }
                }
            }
        }
        Ok(())
    }

    fn follow_members(&mut self, out: &mut Vec<Effect>) {
        let Group { voters, .. } = self.member.group();
        if voters != self.voters {
            self.voters = voters;
            out.push(Effect::Members);
        }
    }

    /// Forgets the proposed entry, and adds an [`Effect::Done`] to `out` for each write in it.
    fn land(&mut self, outcome: Outcome, data: Option<Vec<u8>>, out: &mut Vec<Effect>) {
        let Some(flight) = self.flight.take() else {
            return;
        };
        for (intent, decided) in flight.intents {
            let result = match outcome {
                Outcome::Committed => decided,
                Outcome::Refused | Outcome::NotLeader | Outcome::Unknown => outcome,
            };
            out.push(Effect::Done(intent, result, data.clone()));
        }
    }

    fn follow_leadership(&mut self, now: Moment, out: &mut Vec<Effect>) {
        let before = std::mem::replace(&mut self.leadership, self.member.leadership());
        let current = self.leadership;
        let other_term = before.term != current.term;
        if current.leader == Some(self.id) && (other_term || before.leader != current.leader) {
            out.push(Effect::Elected(current.term));
        }
        if before.established && (!current.established || other_term) {
            self.land(Outcome::Unknown, None, out);
            self.end_lead(out);
        }
        if current.established && self.lead.is_none() && self.ticks >= self.leads_from {
            let lead = Lead::begin(self.id, self.state.clone(), TICK, now);
            self.lead = Some(lead.with_relief_delay(memory::RELIEF_DELAY));
            out.push(Effect::Leads(current.term));
        }
        if !current.established {
            let refused = self.queue.drain(..);
            out.extend(refused.map(|intent| Effect::Done(intent, Outcome::NotLeader, None)));
        }
    }

    fn end_lead(&mut self, out: &mut Vec<Effect>) {
        if !planted::is(Fault::LeadOn) {
            self.lead = None;
        }
        self.feeds.clear();
        out.push(Effect::Follows);
    }

    /// Ends the process. Returns its queued and proposed writes, which get no answer from it.
    pub(super) fn end(self) -> Vec<Intent> {
        let flight = self.flight.into_iter().flat_map(|flight| flight.intents);
        let decided = flight.map(|(intent, _)| intent);
        decided.chain(self.queue).collect()
    }

    /// Takes the leader's next action or, if there is none, proposes queued writes to raft. Returns
    /// `false` if this manager does not lead, has nothing to do, or waits for an earlier entry.
    fn decide(
        &mut self,
        now: Moment,
        dice: &mut Dice,
        out: &mut Vec<Effect>,
    ) -> Result<bool, Violation> {
        if self.flight.is_some() || !self.leadership.established {
            return Ok(false);
        }
        let group = self.member.group();
        let Some(lead) = &mut self.lead else {
            return Ok(false);
        };
        match lead.next(now, &group, &mut self.entropy) {
            Some(Act::Ask(nodes)) => out.push(Effect::Ask(nodes)),
            Some(Act::Commit(changes)) => self.propose(&changes, Vec::new())?,
            Some(Act::Reshape(Step::Change(change))) => {
                out.push(Effect::Reshapes(group.voters, change));
                self.member.input(Input::Change(change));
            }
            Some(Act::Reshape(Step::TransferTo(id))) => self.member.input(Input::TransferTo(id)),
            None if lead.is_unsettled() => {
                return Err(Violation::error(
                    "reconciliation does not settle".to_owned(),
                ));
            }
            None if self.queue.is_empty() => return Ok(false),
            None => self.write(now, &group, dice, out)?,
        }
        Ok(true)
    }

    fn write(
        &mut self,
        now: Moment,
        group: &Group,
        dice: &mut Dice,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        let mut working = self.state.clone();
        let mut changes: Vec<Change> = Vec::new();
        let mut intents = Vec::new();
        while intents.len() < GROUP
            && let Some(intent) = self.queue.pop_front()
        {
            let mut tx = Tx::new(&working, now.wall, &mut self.entropy);
            let decided = intent.decide(&mut tx, group, dice)?;
            if decided == Outcome::Committed {
                let made = tx.into_changes();
                working
                    .apply(working.version() + 1, made.iter().cloned())
                    .map_err(|e| broken("a write cannot be applied", e))?;
                changes.extend(made);
                intents.push((intent, decided));
            } else {
                out.push(Effect::Done(intent, decided, None));
            }
        }
        if changes.is_empty() {
            let done = intents.into_iter();
            out.extend(done.map(|(intent, decided)| Effect::Done(intent, decided, None)));
            return Ok(());
        }
        if let Some(lead) = &self.lead {
            changes.extend(lead.follow_up(&working, now, &mut self.entropy));
        }
        self.propose(&changes, intents)
    }

    fn propose(
        &mut self,
        changes: &[Change],
        intents: Vec<(Intent, Outcome)>,
    ) -> Result<(), Violation> {
        let data =
            store::encode_entry(changes).map_err(|e| broken("an entry has no encoding", e))?;
        let data = release::written_by(self.level, data);
        let tag = self.next_tag;
        self.next_tag = tag.wrapping_add(1);
        self.member.input(Input::Propose { tag, data });
        self.flight = Some(Flight { tag, intents });
        Ok(())
    }

    fn answer_reads(&mut self, out: &mut Vec<Effect>) {
        let applied = self.applied;
        let ready = self
            .confirmed
            .extract_if(.., |(_, index)| *index <= applied);
        out.extend(ready.map(|(tag, _)| Effect::Read(tag)));
    }

    fn snapshot_when_due(&mut self) -> Result<(), Violation> {
        let Some(cluster) = self.state.cluster() else {
            return Ok(());
        };
        let settings = cluster.spec.raft;
        let due = self.applied >= self.snapshot_at + settings.snapshot_interval;
        let wanted = due || self.member.wants_snapshot();
        if !wanted || self.outdated {
            return Ok(());
        }
        let data = store::encode_state(&self.state)
            .map_err(|e| broken("a snapshot has no encoding", e))?;
        let snapshot = self.member.snapshot(release::written_by(self.level, data));
        self.disk
            .compact(snapshot, settings.log_entries_for_slow_followers);
        self.snapshot_at = self.applied;
        Ok(())
    }
}
