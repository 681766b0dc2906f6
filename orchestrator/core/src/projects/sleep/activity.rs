//! What nodes report about the clients of sleep groups, and what a leader remembers of it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::objects::sleep::Client;

/// The longest time between two reports of a node, unless all groups are asleep without a client.
pub const REPORT_PERIOD: Duration = Duration::from_secs(4);

/// A node's report, by the names of groups. It replaces the last one. A group that is left out has
/// no outside client there, but has not been confirmed as closed either.
pub type ActivityReport = BTreeMap<String, Activity>;

/// The outside clients of a group that enter the cluster at one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// The group's epoch that the data plane had applied before its connections were read.
    pub epoch: u64,
    /// Whether a connection or a shell is open.
    pub is_open: bool,
    /// Whether a first packet waits. While the group wakes, those of its own tasks count too.
    pub is_holding: bool,
    /// An outside client that is there now, or has been since the node last looked.
    pub client: Option<Client>,
}

impl Activity {
    /// No client in this epoch.
    pub fn idle(epoch: u64) -> Self {
        Self {
            epoch,
            ..Self::default()
        }
    }
}

/// What a leader remembers of a group. Times are on the steady clock, and an election resets them.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// The group's epoch, and when this leader first saw it.
    pub epoch: Option<u64>,
    pub since: Timestamp,
    /// When it last had a client, or began a phase.
    pub used_at: Timestamp,
    pub client: Option<Client>,
    /// While it wakes: since when all its tasks serve.
    ready_since: Option<Timestamp>,
    /// While it waits for memory: since when no other group can make room.
    stuck_since: Option<Timestamp>,
    /// When the queue last looked at it.
    pub tried_at: Option<Timestamp>,
    pub nodes: BTreeMap<NodeId, Activity>,
}

/// The records by the names of their groups.
pub(super) type Records = BTreeMap<String, Record>;

impl Record {
    pub(super) fn follow(&mut self, epoch: u64, now: Timestamp) {
        if self.epoch.replace(epoch) != Some(epoch) {
            (self.since, self.used_at) = (now, now);
            (self.ready_since, self.stuck_since) = (None, None);
        }
    }

    pub(super) fn time_ready(&mut self, is_ready: bool, now: Timestamp) -> Duration {
        duration_of(is_ready, &mut self.ready_since, now)
    }

    pub(super) fn time_stuck(&mut self, is_stuck: bool, now: Timestamp) -> Duration {
        duration_of(is_stuck, &mut self.stuck_since, now)
    }

    /// What nodes say about the current phase.
    pub(super) fn current(&self) -> impl Iterator<Item = &Activity> {
        self.nodes
            .values()
            .filter(|activity| Some(activity.epoch) == self.epoch)
    }

    pub(super) fn has_confirmed(&self, node: &NodeId) -> bool {
        self.nodes
            .get(node)
            .is_some_and(|activity| Some(activity.epoch) == self.epoch)
    }

    pub(super) fn is_in_use(&self) -> bool {
        self.nodes
            .values()
            .any(|activity| activity.is_open || activity.is_holding)
    }
}

/// For how long a condition has held in this phase, as far as this was called.
fn duration_of(condition: bool, since: &mut Option<Timestamp>, now: Timestamp) -> Duration {
    *since = condition.then(|| since.unwrap_or(now));
    now.since(since.unwrap_or(now))
}
