//! Which nodes are alive: keeps track of sessions, heartbeats and answers of hosts, without a
//! clock.
//!
//! When a node's session ends, its daemon may be restarting, or its host may be gone. So the leader
//! asks the host, whose kernel answers whether the daemon runs or not. While the host answers, only
//! heartbeats count. If it does not, it gets no more clients within half a second, and a little
//! later its tasks are replaced on other nodes.
//!
//! A leader that loses most other nodes at once may itself be cut off, and waits as long as Swarm.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::cluster::outage::swarm_failover;

/// Heartbeats that a node may miss before it counts as down.
const MISSED_BEATS: u32 = 3;
/// After a change of the leader, nodes have this many times longer for their heartbeat.
const LEADER_CHANGE_GRACE: u32 = 2;
/// Ticks that a host has to answer a question.
const ANSWER_TICKS: u32 = 3;
/// Questions in a row without an answer after which a host is unreachable.
const QUESTIONS: u32 = 3;
/// Ticks that nodes have to open a session after a change of the leader, before their hosts are
/// asked.
const RETURN_TICKS: u32 = 10;
/// Later than every deadline.
const NEVER: Timestamp = Timestamp::from_nanos(u64::MAX);
/// Maximum time between two checks. A longer one means that this manager itself was paused.
const LOOK: Duration = Duration::from_secs(1);

/// Time limits for nodes and their hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// Time between heartbeats of a node. A change applies from the next heartbeat on.
    pub heartbeat: Duration,
    /// The unit of the time limits for hosts.
    pub tick: Duration,
    /// Time from when a host is unreachable until its tasks are replaced.
    pub host_loss_delay: Duration,
}

impl Timeouts {
    /// How long a host has to answer a question.
    pub fn answer(&self) -> Duration {
        self.tick * ANSWER_TICKS
    }
}

/// The sessions that nodes have with this manager.
#[derive(Debug, Clone)]
pub struct Sessions {
    patience: Timeouts,
    nodes: BTreeMap<NodeId, Contact>,
    /// When [`due`](Self::due) was called last.
    looked: Timestamp,
    /// Nothing is due before this time. So not every call has to look at all nodes: there are
    /// thousands of heartbeats, and each only postpones a deadline.
    earliest: Timestamp,
}

#[derive(Debug, Clone)]
struct Contact {
    /// Deadline for the next heartbeat.
    beat_by: Timestamp,
    /// Present on nodes without a session.
    lost: Option<Lost>,
}

/// A node without a session.
#[derive(Debug, Clone, Default)]
struct Lost {
    /// When the host is asked next; `None` while a question is on its way.
    ask_at: Option<Timestamp>,
    /// Questions without an answer since the last one that was answered.
    unanswered: u32,
    /// When the host counts as gone; `None` unless it is unreachable.
    gone_at: Option<Timestamp>,
    /// Whether `gone_at` was postponed because most hosts are silent.
    is_postponed: bool,
}

/// What was found out about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// Its host does not answer.
    Unreachable,
    /// Its host answers again.
    Reachable,
    /// It counts as down: its heartbeats are missing.
    MissedBeats,
    /// It counts as down: its host did not answer for too long.
    HostGone,
}

/// What became due.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Due {
    /// Nodes that count as down; their sessions have ended.
    pub down: Vec<(NodeId, Finding)>,
    /// Nodes whose hosts must be asked.
    pub ask: Vec<NodeId>,
}

impl Contact {
    fn is_down(&self, now: Timestamp) -> Option<Finding> {
        // Heartbeats do not count while the host does not answer.
        match self.lost.as_ref().and_then(|lost| lost.gone_at) {
            Some(gone_at) => (gone_at <= now).then_some(Finding::HostGone),
            None => (self.beat_by <= now).then_some(Finding::MissedBeats),
        }
    }

    fn next(&self) -> Timestamp {
        let Some(lost) = &self.lost else {
            return self.beat_by;
        };
        let judged = lost.gone_at.unwrap_or(self.beat_by);
        lost.ask_at.map_or(judged, |at| at.min(judged))
    }

    /// Postpones all deadlines by the time for which this manager was paused.
    fn put_off(&mut self, by: Duration) {
        self.beat_by = self.beat_by + by;
        if let Some(gone_at) = self.lost.as_mut().and_then(|lost| lost.gone_at.as_mut()) {
            *gone_at = *gone_at + by;
        }
    }
}

impl Sessions {
    /// No sessions yet.
    pub fn new(patience: Timeouts, now: Timestamp) -> Self {
        Self {
            patience,
            nodes: BTreeMap::new(),
            looked: now,
            earliest: NEVER,
        }
    }

    /// The time limits for nodes and hosts.
    pub fn patience(&self) -> Timeouts {
        self.patience
    }

    /// Uses these time limits from now on.
    pub fn set_patience(&mut self, patience: Timeouts) {
        self.patience = patience;
    }

    /// Expects a node that had a session with the previous leader, and gives it more time.
    pub fn expect(&mut self, node: NodeId, now: Timestamp) {
        let contact = Contact {
            beat_by: now + self.patience.heartbeat * MISSED_BEATS * LEADER_CHANGE_GRACE,
            lost: Some(Lost {
                ask_at: Some(now + self.patience.tick * RETURN_TICKS),
                ..Lost::default()
            }),
        };
        self.insert(node, contact);
    }

    /// Expects a node that counts as alive, unless it has a deadline already.
    pub fn keep_watching(&mut self, node: &NodeId) {
        if !self.nodes.contains_key(node) {
            self.expect(node.clone(), self.looked);
        }
    }

    /// A node opened a session.
    pub fn opened(&mut self, node: NodeId, now: Timestamp) {
        let contact = Contact {
            beat_by: now + self.patience.heartbeat * MISSED_BEATS,
            lost: None,
        };
        self.insert(node, contact);
    }

    /// A node may need until then for its next heartbeat.
    pub fn postpone(&mut self, node: &NodeId, until: Timestamp) {
        if let Some(contact) = self.nodes.get_mut(node) {
            contact.beat_by = contact.beat_by.max(until);
        }
    }

    fn insert(&mut self, node: NodeId, contact: Contact) {
        self.earliest = self.earliest.min(contact.next());
        self.nodes.insert(node, contact);
    }

    /// A node sent a heartbeat. Returns `false` if it has no session and must open one.
    pub fn beat(&mut self, node: &NodeId, now: Timestamp) -> bool {
        match self.nodes.get_mut(node) {
            Some(contact) if contact.lost.is_none() => {
                contact.beat_by = now + self.patience.heartbeat * MISSED_BEATS;
                true
            }
            Some(_) | None => false,
        }
    }

    /// The connection of a node's session is gone: its host is asked from now on.
    pub fn broken(&mut self, node: &NodeId, now: Timestamp) {
        if let Some(contact) = self.nodes.get_mut(node) {
            contact.lost.get_or_insert(Lost {
                ask_at: Some(now),
                ..Lost::default()
            });
            self.earliest = self.earliest.min(now);
        }
    }

    /// The host of a node answered a question, or did not in time. Returns a finding if that
    /// changes something.
    pub fn asked(&mut self, node: &NodeId, answered: bool, now: Timestamp) -> Option<Finding> {
        self.earliest = self.earliest.min(now);
        let contact = self.nodes.get_mut(node)?;
        let lost = contact.lost.as_mut()?;
        if answered {
            lost.unanswered = 0;
            lost.is_postponed = false;
            lost.ask_at = Some(now + self.patience.answer());
            lost.gone_at.take()?;
            // Its daemon needs a moment to connect.
            contact.beat_by = now + self.patience.heartbeat * MISSED_BEATS;
            return Some(Finding::Reachable);
        }
        // The time to answer is already over.
        lost.ask_at = Some(now);
        lost.unanswered += 1;
        if lost.unanswered < QUESTIONS || lost.gone_at.is_some() {
            return None;
        }
        lost.gone_at = Some(now + self.patience.host_loss_delay);
        Some(Finding::Unreachable)
    }

    /// A node left the swarm or was removed.
    pub fn closed(&mut self, node: &NodeId) {
        self.nodes.remove(node);
    }

    /// What became due until `now`. If this manager could not check for a while, for example
    /// because its process was stopped, all deadlines are postponed by that time.
    pub fn due(&mut self, now: Timestamp) -> Due {
        let away = now.since(self.looked).saturating_sub(LOOK);
        self.looked = now;
        let mut due = Due::default();
        if now < self.earliest && away <= LOOK {
            return due;
        }
        self.suspect_own_network();
        for (node, contact) in &mut self.nodes {
            if away > LOOK {
                contact.put_off(away);
            }
            let down = contact.is_down(now);
            due.down.extend(down.map(|finding| (node.clone(), finding)));
            if let Some(lost) = &mut contact.lost
                && lost.ask_at.is_some_and(|at| at <= now)
            {
                lost.ask_at = None;
                due.ask.push(node.clone());
            }
        }
        for (node, _) in &due.down {
            self.nodes.remove(node);
        }
        let earliest = self.nodes.values().map(Contact::next).min();
        self.earliest = earliest.unwrap_or(NEVER);
        due
    }

    /// Gives silent hosts more time if they are most of the other nodes. They keep that time when
    /// the first of them answer again.
    fn suspect_own_network(&mut self) {
        let lost = self.nodes.values().filter_map(|node| node.lost.as_ref());
        let silent = lost.filter(|lost| lost.unanswered > 0).count();
        let others = self.nodes.len().saturating_sub(1);
        if others == 0 || silent * 2 <= others {
            return;
        }
        let extra =
            swarm_failover(self.patience.heartbeat).saturating_sub(self.patience.host_loss_delay);
        for lost in self
            .nodes
            .values_mut()
            .filter_map(|node| node.lost.as_mut())
        {
            if let Some(gone_at) = lost.gone_at.filter(|_| !lost.is_postponed) {
                (lost.gone_at, lost.is_postponed) = (Some(gone_at + extra), true);
            }
        }
    }

    /// When [`due`](Self::due) must be called next.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        let next = self.earliest.min(self.looked + LOOK);
        (!self.nodes.is_empty()).then_some(next)
    }
}

#[cfg(test)]
mod tests;
