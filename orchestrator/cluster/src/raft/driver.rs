//! The task that owns the raft member.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_core::cluster::consensus::{
    Batch, Committed, Effects, Group, HEARTBEAT_TICK, Input, Leadership, Member, Settings,
};
use orch_core::objects::ClusterSpec;
use orch_core::objects::cluster::RaftSettings;
use orch_core::store::{Entropy, State};
use orchd_loops::round;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::clock::Clock;
use super::compaction::Compaction;
use super::log::Log;
use super::progress::Progress;
use super::reads::Reads;
use super::slow_writes::SlowWrites;
use super::storage::Storage;
use super::transport::Transport;
use super::{LogFileError, OUTDATED, ProposeError, RaftError, Request, record};

/// Requests that the queue holds. Further callers wait until it has room.
pub(super) const QUEUE: usize = 256;

/// States that are kept for readers of every change. One that is further behind skips some.
const COMMITS: usize = 1024;

type Done = oneshot::Sender<Result<State, ProposeError>>;

/// Owns the member, its log and the applied state.
pub(super) struct Driver<T> {
    member: Member<Log>,
    log: Log,
    transport: T,
    state: State,
    published: watch::Sender<State>,
    /// Every published state, for readers that need each change.
    commits: broadcast::Sender<State>,
    leadership: watch::Sender<Leadership>,
    group: watch::Sender<Group>,
    /// Whether something is committed that only a newer orchd can read. This member then applies
    /// nothing more, writes no snapshots and never leads, but keeps its log and its vote.
    outdated: watch::Sender<bool>,
    /// The last entry that was committed before the start. Until it is applied, the state is an old
    /// one, and is not published.
    committed_before: u64,
    resumed: watch::Sender<bool>,
    /// Proposals whose entry is not committed yet, by tag.
    pending: BTreeMap<u64, Done>,
    reads: Reads,
    next_tag: u64,
    progress: Progress,
    slow_writes: SlowWrites,
    applied: u64,
    compaction: Compaction,
    /// Whether the last batch waits for room on the disk. No other member may learn of it.
    lacks_room: bool,
}

/// What other parts of orchd can watch of a member.
pub(super) struct Published {
    pub state: watch::Receiver<State>,
    pub commits: broadcast::WeakSender<State>,
    pub leadership: watch::Receiver<Leadership>,
    pub group: watch::Receiver<Group>,
    pub outdated: watch::Receiver<bool>,
    pub resumed: watch::Receiver<bool>,
}

impl<T: Transport> Driver<T> {
    /// Continues from the state of the newest snapshot. Later entries are applied when raft commits
    /// them again.
    pub(super) fn open(storage: Storage, transport: T) -> Result<(Self, Published), RaftError> {
        let Storage {
            log,
            slow_writes,
            progress,
            state: published,
            outdated,
            disk_reserve,
        } = storage;
        let snapshot = log.newest_snapshot()?;
        let applied = snapshot.get_metadata().index;
        let state = published.borrow().clone();
        let settings = Settings {
            id: log.member()?,
            applied,
            committed: progress.last(),
        };
        let compaction = Compaction::of(log.clone(), disk_reserve, &snapshot);
        let mut member = Member::start(log.clone(), settings, Entropy::from_seed(rand::random()))?;
        // A sole member need not wait for a leader that cannot exist. If later entries have added
        // members, raft refuses this step.
        if snapshot.get_metadata().get_conf_state().voters == [settings.id] {
            member.input(Input::Campaign);
        }
        let state_rx = published.subscribe();
        let (leadership, leadership_rx) = watch::channel(member.leadership());
        let (group, group_rx) = watch::channel(member.group());
        let committed_before = member.committed();
        let mut driver = Self {
            member,
            log,
            transport,
            state,
            published,
            commits: broadcast::Sender::new(COMMITS),
            leadership,
            group,
            outdated: watch::Sender::new(false),
            committed_before,
            resumed: watch::Sender::new(applied >= committed_before),
            pending: BTreeMap::new(),
            reads: Reads::default(),
            // Random, because entries of earlier runs have tags too, which must not match new ones.
            next_tag: rand::random(),
            slow_writes,
            progress,
            applied,
            compaction,
            lacks_room: false,
        };
        let published = Published {
            state: state_rx,
            commits: driver.commits.downgrade(),
            leadership: leadership_rx,
            group: group_rx,
            outdated: driver.outdated.subscribe(),
            resumed: driver.resumed.subscribe(),
        };
        if outdated {
            driver.withdraw();
        }
        Ok((driver, published))
    }

    /// Runs until `stop`.
    pub(super) async fn run(
        mut self,
        tick: Duration,
        queue: mpsc::Receiver<Request>,
        stop: CancellationToken,
    ) -> Result<(), RaftError> {
        let outcome = self.serve(tick, queue, stop).await;
        if let Err(error) = &outcome {
            self.fail_pending(&ProposeError::Failed(error.to_string()));
        }
        // The log can be opened again when this returns.
        outcome.and(self.compaction.end().await)
    }

    async fn serve(
        &mut self,
        tick: Duration,
        mut queue: mpsc::Receiver<Request>,
        stop: CancellationToken,
    ) -> Result<(), RaftError> {
        let mut clock = Clock::start(tick, Instant::now());
        loop {
            let is_busy = round(self.work(tick)).await?;
            self.compact_when_due();
            let quiet = self.member.quiet_ticks();
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                // There is more to do. Time and messages still count, so that a member that applies
                // a long log neither misses its leader nor is missed.
                () = std::future::ready(()), if is_busy => {
                    self.tick(clock.passed(Instant::now(), quiet));
                }
                () = tokio::time::sleep_until(clock.after(quiet)) => {
                    self.tick(clock.passed(Instant::now(), quiet));
                }
                input = self.transport.receive() => {
                    self.tick(clock.passed(Instant::now(), quiet));
                    self.member.input(input);
                }
                request = queue.recv() => {
                    let Some(request) = request else { return Ok(()) };
                    self.tick(clock.passed(Instant::now(), quiet));
                    self.take(request);
                    while let Ok(request) = queue.try_recv() {
                        self.take(request);
                    }
                }
                ended = self.compaction.end(), if self.compaction.is_running() => {
                    ended?;
                    // A follower wanted the snapshot that now exists. If it needs another one, it
                    // asks again.
                    self.member.wants_snapshot();
                }
            }
        }
    }

    fn tick(&mut self, passed: u32) {
        for _ in 0..passed {
            self.member.input(Input::Tick);
            if let Some(tag) = self.reads.overdue() {
                self.member.input(Input::Read { tag });
            }
        }
    }

    fn take(&mut self, request: Request) {
        let input = match request {
            Request::Propose { data, done } => {
                let tag = self.new_tag();
                self.pending.insert(tag, done);
                Input::Propose { tag, data }
            }
            Request::Read { done } => return self.reads.add(done),
            Request::Change(change) => Input::Change(change),
            Request::TransferTo(id) => Input::TransferTo(id),
        };
        self.member.input(input);
    }

    fn new_tag(&mut self) -> u64 {
        let tag = self.next_tag;
        self.next_tag = tag.wrapping_add(1);
        tag
    }

    /// Carries out the member's next effects. Returns whether there were any, so that there may be
    /// more.
    async fn work(&mut self, tick: Duration) -> Result<bool, RaftError> {
        let before = self.applied;
        if self.reads.is_due() {
            let tag = self.new_tag();
            self.reads.begin(tag);
            self.member.input(Input::Read { tag });
        }
        let Some(effects) = self.member.poll()? else {
            return Ok(false);
        };
        if let Some(batch) = self.carry_out(effects)? {
            let (log, can_wait) = (self.log.clone(), batch.can_wait(&self.member.group()));
            self.lacks_room = match self
                .write(tick, move || log.persist_with_journal(&batch))
                .await?
            {
                Err(LogFileError::Full) if can_wait => true,
                written => written.map(|()| false)?,
            };
            let effects = self.member.persisted()?;
            self.carry_out(effects)?;
        }
        self.reads.finish(self.applied, &self.state);
        self.publish_leadership();
        if self.applied > before && !self.lacks_room {
            let (progress, applied) = (self.progress.clone(), self.member.applied());
            // If this fails, the next start takes longer, but nothing is lost.
            if let Err(error) = self.write(tick, move || progress.note(applied)).await? {
                tracing::debug!(%error, "cannot save the applied index");
            }
            // No batch was written, so this only ends the keepalives.
            self.member.persisted()?;
        }
        Ok(true)
    }

    /// Runs a write on another thread. During a slow one, this member sends keepalives, and notices
    /// a new leader: its nodes must not wait for this disk before they move there.
    async fn write<R: Send + 'static>(
        &mut self,
        tick: Duration,
        write: impl FnOnce() -> R + Send + 'static,
    ) -> Result<R, RaftError> {
        let (began, interval) = (Instant::now(), tick * HEARTBEAT_TICK);
        let mut writing = tokio::task::spawn_blocking(write);
        let mut keepalive_at = began + interval;
        loop {
            tokio::select! {
                biased;
                written = &mut writing => return Ok(written?),
                () = tokio::time::sleep_until(keepalive_at) => {
                    keepalive_at = Instant::now() + interval;
                    let keepalives = self.member.still_writing();
                    if !self.lacks_room {
                        keepalives.into_iter().for_each(|message| self.transport.send(message));
                    }
                    self.slow_writes.note(began.elapsed());
                    self.publish_leadership();
                }
                input = self.transport.receive(), if began.elapsed() >= interval => {
                    self.member.input(input);
                }
            }
        }
    }

    fn carry_out(&mut self, effects: Effects) -> Result<Option<Batch>, RaftError> {
        if self.lacks_room && !effects.send.is_empty() {
            return Err(LogFileError::Full.into());
        }
        for message in effects.send {
            self.transport.send(message);
        }
        for committed in effects.apply {
            self.apply(committed)?;
        }
        for tag in effects.refused {
            self.finish(tag, Err(ProposeError::NotLeader));
        }
        for (tag, index) in effects.readable {
            self.reads.confirm(tag, index);
        }
        Ok(effects.persist)
    }

    fn withdraw(&mut self) {
        tracing::error!("{OUTDATED}");
        self.member.withdraw();
        self.outdated.send_replace(true);
        // It applies nothing more, so this is all that there is to read.
        self.published.send_replace(self.state.clone());
        self.resumed.send_replace(true);
    }

    /// Publishes the state, unless it lacks what this member had applied before its start.
    fn publish(&self) {
        if self.applied < self.committed_before {
            return;
        }
        self.published.send_replace(self.state.clone());
        // Without readers, this fails and keeps nothing.
        drop(self.commits.send(self.state.clone()));
        self.resumed
            .send_if_modified(|resumed| !std::mem::replace(resumed, true));
    }

    fn apply(&mut self, committed: Committed) -> Result<(), RaftError> {
        if *self.outdated.borrow() {
            return Ok(());
        }
        match self.take_over(committed) {
            Err(RaftError::Log(LogFileError::Newer(_))) => {
                self.withdraw();
                Ok(())
            }
            outcome => outcome,
        }
    }

    fn take_over(&mut self, committed: Committed) -> Result<(), RaftError> {
        match committed {
            Committed::Snapshot { index, data } => {
                self.state = record::decode_state(&data)?;
                self.applied = index;
                self.compaction.replaced(index, data.len());
                self.publish();
            }
            Committed::Entry {
                index, tag, data, ..
            } => {
                // Entries of raft itself (a new leader's first one) have no content.
                if !data.is_empty() {
                    let changes = record::decode_changes(index, &data)?;
                    self.state.apply(index, changes)?;
                }
                self.applied = index;
                self.compaction.count(&data);
                self.publish();
                if let Some(tag) = tag {
                    let state = self.state.clone();
                    self.finish(tag, Ok(state));
                }
            }
        }
        Ok(())
    }

    fn finish(&mut self, tag: u64, outcome: Result<State, ProposeError>) {
        if let Some(done) = self.pending.remove(&tag)
            && done.send(outcome).is_err()
        {
            tracing::debug!(tag, "the proposer did not wait for the outcome");
        }
    }

    fn fail_pending(&mut self, error: &ProposeError) {
        for (_, done) in std::mem::take(&mut self.pending) {
            if done.send(Err(error.clone())).is_err() {
                tracing::debug!("the proposer did not wait for the outcome");
            }
        }
    }

    fn publish_leadership(&mut self) {
        let group = self.member.group();
        self.group.send_if_modified(|known| {
            let changed = *known != group;
            *known = group;
            changed
        });
        let current = self.member.leadership();
        let before = *self.leadership.borrow();
        if current == before {
            return;
        }
        if before.established && !current.established {
            self.fail_pending(&ProposeError::Unknown);
        }
        if before.established != current.established || before.leader != current.leader {
            let Leadership {
                term,
                leader,
                established,
            } = current;
            tracing::info!(term, leader, leads = established, "raft leadership");
        }
        self.leadership.send_replace(current);
    }

    fn compact_when_due(&mut self) {
        if self.compaction.is_running() || *self.outdated.borrow() {
            return;
        }
        let settings = raft_settings(&self.state);
        let wanted = self.member.wants_snapshot();
        let interval = settings.snapshot_interval;
        if let Some(aim) = self.compaction.due(self.applied, interval, wanted) {
            let (state, snapshot) = (self.state.clone(), self.member.snapshot(Vec::new()));
            self.compaction.begin(aim, settings, state, snapshot);
        }
    }
}

/// The cluster's raft settings, or Docker's defaults before there is a cluster.
fn raft_settings(state: &State) -> RaftSettings {
    state
        .cluster()
        .map_or_else(|| ClusterSpec::default().raft, |cluster| cluster.spec.raft)
}
