//! The leader's loop: one task that decides.
//!
//! Queued writes run one after the other against a working copy and are committed as one entry.
//! [`Lead`] decides what else a leader does. Only an established leader decides; other managers
//! refuse writes.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use orch_core::base::time::Timestamp;
use orch_core::cluster::consensus::{Group, Leadership, Step};
use orch_core::cluster::lead::{Act, Lead, Moment};
use orch_core::control::ControlError;
use orch_core::store::{self, Change, Entropy, Tx};
use orchd_loops::{Round, observe};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::hosts::{AskHosts, Hosts};
use super::{ManagerAddresses, ManagerHandle, SessionEvent, WriteError, now};
use crate::raft::{ProposeError, Raft};

/// Writes that the queue holds. Further writers wait until it has room.
const QUEUE: usize = 1024;
/// Maximum number of writes in one entry. Reports that many nodes send at the same time fit in one.
const GROUP: usize = 512;
/// Bytes of changes after which an entry takes no further write. A single write may be larger.
const GROUP_BYTES: usize = 1 << 20;
/// Pause after a failed commit, before this manager leads again.
const FAILED_PAUSE: Duration = Duration::from_millis(100);

/// Decides on a transaction, or gets the error that prevents it.
type Decide = Box<dyn FnOnce(Result<&mut Tx<'_>, WriteError>) -> Option<Completion> + Send>;
type Completion = Box<dyn FnOnce(Result<(), WriteError>) + Send>;

const PANICKED: &str = "internal error in the leader: nothing was changed; see its log";

/// A queued write.
pub(super) struct Write(Decide);

impl Write {
    /// `decide` runs once; its outcome goes to `reply`, on success only after the commit.
    pub(super) fn new<T: Send + 'static>(
        decide: impl FnOnce(&mut Tx<'_>) -> Result<T, ControlError> + Send + 'static,
        reply: oneshot::Sender<Result<T, WriteError>>,
    ) -> Self {
        Self(Box::new(move |tx| {
            // A transaction is a copy, so a panic leaves nothing half changed.
            let contained = |tx| match catch_unwind(AssertUnwindSafe(|| decide(tx))) {
                Ok(decided) => Ok(decided?),
                Err(_) => Err(WriteError::Unavailable(PANICKED.to_owned())),
            };
            match tx.and_then(contained) {
                Ok(value) => Some(Box::new(move |committed: Result<(), WriteError>| {
                    answer(reply, committed.map(|()| value));
                })),
                Err(error) => {
                    answer(reply, Err(error));
                    None
                }
            }
        }))
    }

    fn refuse(self) {
        (self.0)(Err(WriteError::NotLeader));
    }
}

impl std::fmt::Debug for Write {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Write")
    }
}

fn answer<T>(reply: oneshot::Sender<T>, value: T) {
    if reply.send(value).is_err() {
        tracing::debug!("the caller did not wait for the answer");
    }
}

/// Starts the manager on `raft`, whose tick is the unit of time. `addresses` has the other
/// managers, and `ask` asks hosts whether they are there. The task ends when `stop` is cancelled.
pub fn spawn(
    raft: Raft,
    addresses: ManagerAddresses,
    ask: AskHosts,
    stop: CancellationToken,
) -> (ManagerHandle, JoinHandle<()>) {
    let (writes, write_queue) = mpsc::channel(QUEUE);
    let (sessions, session_queue) = mpsc::channel(QUEUE);
    let handle = ManagerHandle {
        raft: raft.clone(),
        state: raft.state(),
        addresses,
        writes,
        sessions: sessions.clone(),
        callers: Default::default(),
    };
    let leader = Leader {
        leadership: raft.leadership(),
        group: raft.group(),
        raft,
        writes: write_queue,
        events: session_queue,
        hosts: Hosts::new(ask, sessions),
        entropy: Entropy::from_seed(rand::random()),
        started: Instant::now(),
    };
    let task = tokio::spawn(async move {
        tokio::select! {
            () = stop.cancelled() => {}
            () = observe("leader", leader.run()) => {}
        }
    });
    (handle, task)
}

struct Leader {
    raft: Raft,
    leadership: watch::Receiver<Leadership>,
    group: watch::Receiver<Group>,
    writes: mpsc::Receiver<Write>,
    events: mpsc::Receiver<SessionEvent>,
    /// Puts the answers of hosts into `events`.
    hosts: Hosts,
    entropy: Entropy,
    started: Instant,
}

impl Leader {
    async fn run(mut self) {
        while let Some((term, early)) = self.follow().await {
            let state = self.raft.state().borrow().clone();
            let lead = Lead::begin(self.raft.id(), state, self.raft.tick(), self.now());
            match self.lead(term, lead, early).await {
                Ok(()) => tracing::info!(term, "this manager stopped leading"),
                Err(error) => {
                    tracing::warn!(term, %error, "this manager failed to lead");
                    tokio::time::sleep(FAILED_PAUSE).await;
                }
            }
        }
    }

    fn now(&self) -> Moment {
        Moment {
            wall: now(),
            steady: Timestamp::default() + self.started.elapsed(),
        }
    }

    /// Refuses writes and drops session events until this member leads. Returns the term, and a
    /// write whose sender noticed the new leader before this loop did.
    async fn follow(&mut self) -> Option<(u64, Option<Write>)> {
        loop {
            if let Some(term) = self.term() {
                return Some((term, None));
            }
            tokio::select! {
                biased;
                changed = self.leadership.changed() => changed.ok()?,
                Some(write) = self.writes.recv() => match self.term() {
                    Some(term) => return Some((term, Some(write))),
                    None => write.refuse(),
                },
                // This closes the answer channel of a heartbeat, so its sender gets an error.
                Some(event) = self.events.recv() => drop(event),
            }
        }
    }

    /// The term that this member leads.
    fn term(&mut self) -> Option<u64> {
        let leadership = *self.leadership.borrow_and_update();
        leadership.established.then_some(leadership.term)
    }

    /// Decides until this member no longer leads the term.
    async fn lead(
        &mut self,
        term: u64,
        mut lead: Lead,
        early: Option<Write>,
    ) -> Result<(), ProposeError> {
        if let Some(write) = early {
            self.write(&mut lead, write).await?;
        }
        loop {
            if self.term() != Some(term) {
                return Ok(());
            }
            let group = self.group.borrow_and_update().clone();
            let act = lead.next(self.now(), &group, &mut self.entropy);
            // While there is more to do, this only handles what is already queued.
            let idle = match act {
                Some(act) => {
                    self.carry_out(&mut lead, act).await?;
                    Duration::ZERO
                }
                None => lead.idle(self.now()),
            };
            tokio::select! {
                biased;
                changed = self.leadership.changed() => {
                    if changed.is_err() {
                        return Err(ProposeError::Stopping);
                    }
                }
                // The loop reads the group above.
                Ok(()) = self.group.changed() => {}
                // Before writes: events are cheap, and a heartbeat that waits for writes may come
                // too late.
                Some(event) = self.events.recv() => Self::on_session(&mut lead, event, self.now()),
                Some(write) = self.writes.recv() => self.write(&mut lead, write).await?,
                () = sleep(idle) => {}
            }
        }
    }

    async fn carry_out(&mut self, lead: &mut Lead, act: Act) -> Result<(), ProposeError> {
        let _round = Round::begin();
        match act {
            Act::Ask(nodes) => {
                tokio::spawn(self.hosts.clone().probe(nodes, lead.patience().answer()));
            }
            Act::Commit(changes) => {
                for (node, finding) in lead.findings() {
                    tracing::warn!(%node, ?finding, "the health of a node changed");
                }
                if lead.has_overlooked() {
                    tracing::error!("reconciliation had overlooked a change; correcting it");
                }
                if lead.is_unsettled() {
                    tracing::error!("reconciliation does not settle; pausing it");
                }
                if let Some(error) = self.commit(lead, &changes).await? {
                    tracing::warn!(%error, "reconciliation postponed: cannot commit");
                    lead.refused(self.now());
                }
            }
            Act::Reshape(step) => {
                tracing::info!(?step, "changing the raft group");
                match step {
                    Step::Change(change) => self.raft.change(change).await?,
                    Step::TransferTo(id) => self.raft.transfer_to(id).await?,
                }
            }
        }
        Ok(())
    }

    /// Runs `first` and whatever else is queued, as one entry.
    async fn write(&mut self, lead: &mut Lead, first: Write) -> Result<(), ProposeError> {
        let _round = Round::begin();
        let mut working = lead.state().clone();
        let mut changes: Vec<Change> = Vec::new();
        let mut completions: Vec<Completion> = Vec::new();
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some(Write(decide)) = next {
            let mut tx = Tx::new(&working, now(), &mut self.entropy).with_usage(lead.usage());
            if let Some(complete) = decide(Ok(&mut tx)) {
                let decided = tx.into_changes();
                // Each write gets its own version. So a second update of the same object in this
                // entry is out of sequence, as it would be in a later entry.
                let applied = working.apply(working.version() + 1, decided.iter().cloned());
                match applied {
                    Ok(()) => {
                        bytes += store::entry_size(&decided);
                        changes.extend(decided);
                        completions.push(complete);
                    }
                    Err(error) => complete(Err(WriteError::Unavailable(error.to_string()))),
                }
            }
            next = if completions.len() < GROUP && bytes < GROUP_BYTES {
                self.writes.try_recv().ok()
            } else {
                None
            };
        }
        if !changes.is_empty() {
            changes.extend(lead.follow_up(&working, self.now(), &mut self.entropy));
        }
        let outcome = self.commit(lead, &changes).await;
        let write_result = match &outcome {
            Ok(None) => Ok(()),
            // Raft did not accept it, so it can be tried again, here or at another manager.
            Err(ProposeError::NotLeader) => Err(WriteError::NotLeader),
            Ok(Some(error)) => Err(error.clone()),
            Err(error) => Err(WriteError::Unavailable(error.to_string())),
        };
        for complete in completions {
            complete(write_result.clone());
        }
        outcome.map(drop)
    }

    /// Commits changes. If the disk is nearly full, returns the reason in `Ok`, and hands
    /// leadership to another manager that may have more space.
    async fn commit(
        &mut self,
        lead: &mut Lead,
        changes: &[Change],
    ) -> Result<Option<WriteError>, ProposeError> {
        if changes.is_empty() {
            return Ok(None);
        }
        // Heartbeats do not wait for the disk. They count as of the start of the commit, because
        // `Lead` extends all deadlines by the time for which it was held up.
        let began = self.now();
        let mut proposing = std::pin::pin!(self.raft.propose(changes));
        let outcome = loop {
            tokio::select! {
                biased;
                outcome = &mut proposing => break outcome,
                Some(event) = self.events.recv() => Self::on_session(lead, event, began),
            }
        };
        match outcome {
            Ok(state) => {
                lead.committed(state);
                Ok(None)
            }
            Err(error @ ProposeError::NoRoom { .. }) => {
                let group = self.group.borrow().clone();
                let Some(other) = lead.relief(self.now(), &group) else {
                    return Ok(Some(WriteError::Unavailable(error.to_string())));
                };
                tracing::warn!(%error, other, "handing leadership to another manager");
                self.raft.transfer_to(other).await?;
                Ok(Some(WriteError::NotLeader))
            }
            Err(error) => Err(error),
        }
    }

    fn on_session(lead: &mut Lead, event: SessionEvent, now: Moment) {
        match event {
            SessionEvent::Claimed {
                node,
                claimant,
                verdict,
            } => answer(verdict, lead.judge(&node, claimant, now)),
            SessionEvent::Opened { node, session } => lead.opened(node, session, now),
            SessionEvent::Beat {
                node,
                session,
                alive,
            } => answer(alive, lead.beat(&node, &session, now)),
            SessionEvent::Measured { node, sample } => lead.measured(&node, *sample, now),
            SessionEvent::Observed { node, report } => lead.observed(&node, &report, now),
            SessionEvent::ReadUsage(reply) => answer(reply, lead.usage().clone()),
            SessionEvent::Broken { node, session } => lead.broken(&node, &session, now),
            SessionEvent::Asked { node, answered } => lead.asked(node, answered, now),
            SessionEvent::Closed { node } => lead.closed(&node),
        }
    }
}

/// Sleeps. Zero returns at once, without the timer's resolution; `Duration::MAX` never returns.
async fn sleep(span: Duration) {
    match span {
        Duration::ZERO => {}
        Duration::MAX => std::future::pending().await,
        span => tokio::time::sleep(span).await,
    }
}
