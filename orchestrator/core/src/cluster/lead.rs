//! What a leader does by itself, as a step machine without effects.
//!
//! [`Lead`] exists while a manager leads, and returns what must be done next: ask hosts, commit
//! findings about nodes or the changes of reconciliation, or change the raft group towards the
//! members that the state names. It owns the order of these steps and everything that only a leader
//! remembers, sessions above all. It must not know how entries are committed, how hosts are asked,
//! or which other writers there are.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::base::ids::NodeId;
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::cluster::consensus::{Group, Step};
use crate::cluster::dispatch::{Claimant, Claims, DECISION, Finding, Sessions, Timeouts, Verdict};
use crate::cluster::outage;
use crate::cluster::reconcile::Reconciler;
use crate::control;
use crate::objects::node::NodeState;
use crate::objects::{ClusterSpec, Node};
use crate::projects::sleep::{ActivityReport, Sleeper};
use crate::projects::stacks::PlanRunner;
use crate::store::usage::{NodeSample, Usage};
use crate::store::{Change, Entropy, State, Tx};
use crate::tasks::monitor::Monitor;
use crate::volumes::volume_lifecycle::LeaseTimer;

/// Limit of reconciliation passes in a row. Reaching it means that the decisions have a bug.
const MAX_PASSES: u32 = 200;
/// Pause before the next attempt if the disk was full or reconciliation did not settle.
const PAUSE: Duration = Duration::from_secs(1);
/// Time that another manager has to take over from one whose disk is full.
const TAKING_OVER: Duration = Duration::from_secs(1);
/// Time that a manager leads before it asks another one to take over: it may itself have just taken
/// over from one whose disk is full.
const RELIEF_PAUSE: Duration = Duration::from_secs(10);
/// Time after which a change of the raft group is tried again: it may have got lost.
const STEP_PAUSE: Duration = Duration::from_millis(500);

/// A time on two clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// Wall-clock time, which users can change.
    pub wall: Timestamp,
    /// Time on a monotonic clock, which counts for deadlines of nodes.
    pub steady: Timestamp,
}

/// What must be done now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Act {
    /// Ask the hosts of these nodes at their underlay addresses whether they answer; pass the
    /// answers to [`Lead::asked`].
    Ask(BTreeMap<NodeId, Option<IpAddr>>),
    /// Commit this as one entry, then call [`Lead::committed`] or [`Lead::refused`].
    Commit(Vec<Change>),
    /// Change the raft group. Returns no result; watch the group.
    Reshape(Step),
}

/// What a manager knows while it leads.
#[derive(Debug)]
pub struct Lead {
    /// This manager's id in the raft group.
    id: u64,
    tick: Duration,
    state: State,
    sessions: Sessions,
    /// The session that each node has, and the time of its last heartbeat.
    live: BTreeMap<NodeId, (String, Timestamp)>,
    claims: Claims,
    /// Findings about nodes that are not committed yet.
    findings: BTreeMap<NodeId, Finding>,
    /// When it began to lead, until that is committed as the start of the nodes' outages.
    began: Option<Timestamp>,
    reconciler: Reconciler,
    monitor: Monitor,
    sleeper: Sleeper,
    leases: LeaseTimer,
    plans: PlanRunner,
    /// Nothing is committed before this time on the steady clock.
    not_before: Option<Timestamp>,
    /// When another manager may next be asked to take over, and until when the last such request
    /// holds.
    relief: (Timestamp, Timestamp),
    /// The last step towards the wanted raft group, and its time.
    step: Option<(Step, Timestamp)>,
    /// The version of the state and the group for which no step is left.
    shaped: Option<(u64, Group)>,
    /// Whether the state may need reconciliation.
    dirty: bool,
    passes: u32,
}

impl Lead {
    /// The manager `id` leads from now on; `tick` is the unit of the time limits for hosts.
    pub fn begin(id: u64, state: State, tick: Duration, now: Moment) -> Self {
        let mut sessions = Sessions::new(patience(&state, tick), now.steady);
        let alive = |n: &&Arc<Node>| n.status.state != NodeState::Down;
        for node in state.nodes().filter(alive) {
            sessions.expect(node.id.clone(), now.steady);
        }
        let mut sleeper = Sleeper::default();
        sleeper.committed(&State::default(), &state);
        let mut leases = LeaseTimer::default();
        leases.committed(&State::default(), &state);
        let mut plans = PlanRunner::default();
        plans.committed(&State::default(), &state);
        Self {
            id,
            tick,
            state,
            sessions,
            live: BTreeMap::new(),
            claims: Claims::default(),
            findings: BTreeMap::new(),
            began: Some(now.wall),
            reconciler: Reconciler::default(),
            monitor: Monitor::default(),
            sleeper,
            leases,
            plans,
            not_before: None,
            relief: (now.steady + RELIEF_PAUSE, now.steady),
            step: None,
            shaped: None,
            dirty: true,
            passes: 0,
        }
    }

    /// Sets how long a node must be under memory pressure before a task leaves it. Few simulated
    /// leaders last for the usual time.
    #[must_use]
    pub fn with_relief_delay(mut self, delay: Duration) -> Self {
        self.monitor.relief_delay = Some(delay);
        self
    }

    /// The latest committed state.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Findings about nodes that are not committed yet.
    pub fn findings(&self) -> &BTreeMap<NodeId, Finding> {
        &self.findings
    }

    /// The time limits for nodes and hosts.
    pub fn patience(&self) -> Timeouts {
        self.sessions.patience()
    }

    /// Call this after every commit, whichever writer made it.
    pub fn committed(&mut self, state: State) {
        self.sessions.set_patience(patience(&state, self.tick));
        self.dirty |= !self.overlooks(&state);
        // On a stalled disk, a session can expire before its opening has made the node ready.
        for change in state.changed_nodes(&self.state) {
            if let (Some(old), Some(new)) = (change.old, change.new)
                && (old.status.state, new.status.state) == (NodeState::Down, NodeState::Ready)
            {
                self.sessions.keep_watching(&new.id);
            }
        }
        self.sleeper.committed(&self.state, &state);
        self.leases.committed(&self.state, &state);
        self.plans.committed(&self.state, &state);
        self.state = state;
    }

    fn overlooks(&self, next: &State) -> bool {
        let as_many = || next.tasks().count() == self.state.tasks().count();
        planted::is(Fault::OverlookChange) && as_many()
    }

    /// The disk has no room for the changes. They are decided again a little later.
    pub fn refused(&mut self, now: Moment) {
        self.not_before = Some(now.steady + PAUSE);
        self.dirty = true;
    }

    /// The manager that should take over because this one's disk is full; `None` if there is none,
    /// or if the last request had no effect and it is too early for another one.
    pub fn relief(&mut self, now: Moment, group: &Group) -> Option<u64> {
        let (from, until) = self.relief;
        if now.steady >= from {
            self.relief = (now.steady + RELIEF_PAUSE, now.steady + TAKING_OVER);
        } else if now.steady >= until {
            return None;
        }
        let mut others = group.voters.intersection(&group.active);
        others.find(|id| **id != self.id).copied()
    }

    /// Whether reconciliation changes the state again and again. That is a bug in its decisions,
    /// and it pauses then.
    pub fn is_unsettled(&self) -> bool {
        self.passes >= MAX_PASSES
    }

    /// Whether reconciliation has just corrected something that it had overlooked. That is a bug.
    pub fn has_overlooked(&self) -> bool {
        self.reconciler.has_overlooked()
    }

    /// What must be done now; `None` if there is nothing for the time [`Self::idle`].
    pub fn next(&mut self, now: Moment, group: &Group, entropy: &mut Entropy) -> Option<Act> {
        let asked = self.look(now);
        if !asked.is_empty() {
            return Some(Act::Ask(asked));
        }
        if self.not_before.is_some_and(|at| at > now.steady) {
            return None;
        }
        if self.not_before.take().is_some() {
            self.passes = 0;
        }
        let state = self.state.clone();
        self.write_down(&state, now, entropy)
            .or_else(|| self.reconcile(&state, now, entropy))
            .or_else(|| self.review_leases(&state, now, entropy))
            .or_else(|| self.review_sleep(&state, now, entropy))
            .or_else(|| self.review_plans(&state, now, entropy))
            .or_else(|| self.review(&state, now, entropy))
            .or_else(|| self.reshape(&state, now, group, entropy))
    }

    /// The changes that follow from writes that are about to be committed; `working` is the state
    /// after these writes. Both go into one entry, so that there is only one commit to wait for.
    pub fn follow_up(&self, working: &State, now: Moment, entropy: &mut Entropy) -> Vec<Change> {
        let held = self.not_before.is_some_and(|at| at > now.steady);
        let has_old_outages =
            self.began.is_some() && working.nodes().any(|node| node.outage.is_some());
        if held || has_old_outages || self.overlooks(working) {
            return Vec::new();
        }
        self.reconciler.follow_up(working, now.wall, entropy)
    }

    /// How long there is nothing to do if nothing happens.
    pub fn idle(&self, now: Moment) -> Duration {
        // Nothing is decided while nothing may be committed.
        let held = self.not_before.filter(|at| *at > now.steady);
        let wake_at = self.reconciler.wake_at().filter(|_| held.is_none());
        let by_wall = wake_at.map(|at| at.since(now.wall));
        let step = self.step.filter(|_| held.is_none());
        let step = step.map(|(_, at)| at + STEP_PAUSE);
        let reviews = [self.sleeper.due(), self.leases.due(), self.plans.due()];
        let review = reviews
            .into_iter()
            .flatten()
            .min()
            .filter(|_| held.is_none());
        let steady = [held, step, review, self.sessions.next_deadline()];
        let steady = steady.into_iter().flatten().map(|at| at.since(now.steady));
        steady.chain(by_wall).min().unwrap_or(Duration::MAX)
    }

    /// Whether this host is the node, and not a copy of the node's host. Ask this before the host
    /// gets a session.
    pub fn judge(&mut self, node: &NodeId, claimant: Claimant, now: Moment) -> Verdict {
        let known = self.state.node(node).and_then(|found| {
            Some(Claimant {
                host: found.description.as_ref()?.host.clone(),
                address: found.status.address?,
            })
        });
        let last_beat = self.live.get(node).map(|(_, last_beat)| *last_beat);
        let was_contested = self.claims.is_contested(node, now.steady);
        let verdict = self
            .claims
            .judge(node, claimant, known.as_ref(), last_beat, now.steady);
        // Its tasks may run there. Once only, because hosts could take turns to ask.
        if verdict == Verdict::Undecided && !was_contested {
            self.sessions.postpone(node, now.steady + DECISION);
        }
        verdict
    }

    /// A node opened a session, which replaces an earlier one.
    pub fn opened(&mut self, node: NodeId, session: String, now: Moment) {
        self.findings.remove(&node);
        self.sessions.opened(node.clone(), now.steady);
        self.live.insert(node, (session, now.steady));
    }

    /// A node sent a heartbeat. Returns `false` if it has no such session.
    pub fn beat(&mut self, node: &NodeId, session: &str, now: Moment) -> bool {
        let live = self.live.get_mut(node).filter(|(live, _)| live == session);
        let Some((_, last_beat)) = live else {
            return false;
        };
        *last_beat = now.steady;
        self.sessions.beat(node, now.steady)
    }

    /// A node sent a sample.
    pub fn measured(&mut self, node: &NodeId, sample: NodeSample, now: Moment) {
        let usage = &mut self.reconciler.usage;
        usage.follow(&self.state);
        usage.record(node, sample, now.wall);
        self.monitor.observe(usage, node, now.steady);
    }

    /// A node reported the clients of sleep groups.
    pub fn observed(&mut self, node: &NodeId, report: &ActivityReport, now: Moment) {
        self.sleeper.observe(&self.state, node, report, now.steady);
    }

    /// The samples of all nodes.
    pub fn usage(&self) -> &Usage {
        &self.reconciler.usage
    }

    /// The connection of a session was lost.
    pub fn broken(&mut self, node: &NodeId, session: &str, now: Moment) {
        if self.has(node, session) {
            self.live.remove(node);
            self.sessions.broken(node, now.steady);
        }
    }

    /// The host of a node answered a question, or did not in time.
    pub fn asked(&mut self, node: NodeId, answered: bool, now: Moment) {
        self.leases.probed(&node, answered);
        let found = self.sessions.asked(&node, answered, now.steady);
        self.findings.extend(found.map(|finding| (node, finding)));
    }

    /// A node left the swarm or was removed.
    pub fn closed(&mut self, node: &NodeId) {
        self.live.remove(node);
        self.findings.remove(node);
        self.sessions.closed(node);
    }

    fn has(&self, node: &NodeId, session: &str) -> bool {
        self.live.get(node).is_some_and(|(live, _)| live == session)
    }

    /// Collects what became due: nodes that are down, and hosts that must be asked.
    fn look(&mut self, now: Moment) -> BTreeMap<NodeId, Option<IpAddr>> {
        let wake_at = self.reconciler.wake_at();
        self.dirty |= wake_at.is_some_and(|at| at <= now.wall);
        let due = self.sessions.due(now.steady);
        for (node, _) in &due.down {
            self.live.remove(node);
        }
        self.findings.extend(due.down);
        let address = |id: &NodeId| self.state.node(id).and_then(|node| node.underlay());
        let asked = due.ask.into_iter().chain(self.leases.take_probes());
        asked.map(|id| (id.clone(), address(&id))).collect()
    }

    fn write_down(&mut self, state: &State, now: Moment, entropy: &mut Entropy) -> Option<Act> {
        let mut tx = Tx::new(state, now.wall, entropy);
        if let Some(began) = self.began {
            outage::restart(&mut tx, began);
        }
        if tx.is_empty() {
            self.began = None;
        }
        for (node, finding) in &self.findings {
            control::record_finding(&mut tx, node, *finding);
        }
        let changes = tx.into_changes();
        if changes.is_empty() {
            self.findings.clear();
            return None;
        }
        // The findings stay until the state contains them.
        Some(Act::Commit(changes))
    }

    fn reconcile(&mut self, state: &State, now: Moment, entropy: &mut Entropy) -> Option<Act> {
        if !self.dirty {
            return None;
        }
        let changes = self.reconciler.step(state, now.wall, entropy);
        if changes.is_empty() {
            self.dirty = false;
            self.passes = 0;
            return None;
        }
        self.passes += 1;
        if self.passes >= MAX_PASSES {
            self.not_before = Some(now.steady + PAUSE);
        }
        Some(Act::Commit(changes))
    }

    fn review_leases(&mut self, state: &State, now: Moment, entropy: &mut Entropy) -> Option<Act> {
        self.leases.due().filter(|due| *due <= now.steady)?;
        let mut tx = Tx::new(state, now.wall, entropy);
        self.leases.review(&mut tx, now.steady);
        (!tx.is_empty()).then(|| Act::Commit(tx.into_changes()))
    }

    fn review_sleep(&mut self, state: &State, now: Moment, entropy: &mut Entropy) -> Option<Act> {
        self.sleeper.due().filter(|due| *due <= now.steady)?;
        let mut tx = Tx::new(state, now.wall, entropy).with_usage(self.usage());
        self.sleeper.review(&mut tx, now.steady);
        (!tx.is_empty()).then(|| Act::Commit(tx.into_changes()))
    }

    fn review_plans(&mut self, state: &State, now: Moment, entropy: &mut Entropy) -> Option<Act> {
        self.plans.due().filter(|due| *due <= now.steady)?;
        let mut tx = Tx::new(state, now.wall, entropy);
        self.plans.review(&mut tx, now.steady);
        (!tx.is_empty()).then(|| Act::Commit(tx.into_changes()))
    }

    fn review(&mut self, state: &State, now: Moment, entropy: &mut Entropy) -> Option<Act> {
        if !self.monitor.is_due() {
            return None;
        }
        self.reconciler.usage.expire(now.wall);
        let mut tx = Tx::new(state, now.wall, entropy).with_usage(self.usage());
        self.monitor.review(&mut tx, now.steady);
        (!tx.is_empty()).then(|| Act::Commit(tx.into_changes()))
    }

    /// The next step towards the raft group that the state names. First, nodes that have left the
    /// group become workers.
    fn reshape(
        &mut self,
        state: &State,
        now: Moment,
        group: &Group,
        entropy: &mut Entropy,
    ) -> Option<Act> {
        // Heartbeats come by the thousand, and change neither the state nor the group.
        let shaped = self.shaped.as_ref();
        if shaped.is_some_and(|(version, known)| *version == state.version() && known == group) {
            return None;
        }
        let mut tx = Tx::new(state, now.wall, entropy);
        control::dismiss(&mut tx, group);
        let changes = tx.into_changes();
        if !changes.is_empty() {
            return Some(Act::Commit(changes));
        }
        let Some(step) = group.next(&control::wanted_members(state), self.id) else {
            self.step = None;
            self.shaped = Some((state.version(), group.clone()));
            return None;
        };
        if let Some((taken, at)) = self.step
            && taken == step
            && now.steady < at + STEP_PAUSE
        {
            return None;
        }
        self.step = Some((step, now.steady));
        Some(Act::Reshape(step))
    }
}

fn patience(state: &State, tick: Duration) -> Timeouts {
    let default = ClusterSpec::default();
    let spec = state.cluster().map_or(&default, |cluster| &cluster.spec);
    Timeouts {
        heartbeat: spec.heartbeat_period,
        tick,
        host_loss_delay: spec.options().host_loss_delay,
    }
}
