//! Decides until when a node's tasks may send, from the leases that a manager has renewed.
//!
//! Times are on the node's clock since its boot, which continues during a suspend.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::LeaseId;
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::objects::lease::Lease;
use crate::objects::net::Vni;
use crate::objects::operation::VolumeReport;
use crate::objects::{SlotId, Task, Volume};

/// A node gives up one part in this many of a lease, in case its clock is slower than the leader's.
const DRIFT: u32 = 10;

/// A renewed lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The lease.
    pub id: LeaseId,
    /// It counts from the sending of the request.
    pub length: Duration,
}

/// A manager's response, by the names of the volumes.
pub type Grants = BTreeMap<String, Grant>;
/// The fences of tasks, by their addresses.
pub type Fences = BTreeMap<(Vni, IpAddr), Fence>;
type Volumes = BTreeMap<String, Arc<Volume>>;

/// How a task's deadline changes. The strictest one is first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fence {
    /// It stays. A task without one is silenced.
    Unrenewed,
    /// It is extended, unless it had passed before the renewal. This is for a stopping task: once
    /// silenced, its copy may have been replaced, and the node's next lease is for another one.
    Extended {
        /// The new deadline.
        until: Timestamp,
        /// When the renewal was requested.
        renewed_at: Timestamp,
    },
    /// It becomes this time.
    Until(Timestamp),
    /// The task needs none.
    Lifted,
}

impl Fence {
    /// A task's next deadline. Without a fence, it keeps the one that it has: a task that was
    /// replaced stays silent while it stops.
    pub fn deadline(fence: Option<Self>, known: Option<Timestamp>) -> Option<Timestamp> {
        match fence {
            None => known,
            Some(Self::Unrenewed) => Some(known.unwrap_or_default()),
            Some(Self::Extended { until, renewed_at }) => {
                known.filter(|known| *known <= renewed_at).or(Some(until))
            }
            Some(Self::Until(deadline)) => Some(deadline),
            Some(Self::Lifted) => None,
        }
    }
}

/// A node's last renewal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Renewal {
    /// When the request was sent.
    pub sent_at: Timestamp,
    /// The response.
    pub grants: Grants,
}

impl Renewal {
    /// The fence of one of the node's tasks.
    pub fn fence(&self, volumes: &Volumes, task: &Task) -> Option<Fence> {
        let binding = volumes.values().filter(|volume| binds(volume, task));
        let fences = binding.map(|volume| match self.grant(volume) {
            Some(grant) if task.is_wanted() => Fence::Until(self.end(grant)),
            Some(grant) => Fence::Extended {
                until: self.end(grant),
                renewed_at: self.sent_at,
            },
            None => Fence::Unrenewed,
        });
        fences.min().or(task.is_wanted().then_some(Fence::Lifted))
    }

    /// What to report once the data plane has these fences.
    pub fn confirmations(&self, volumes: &Volumes) -> Vec<VolumeReport> {
        let reports = volumes.values().filter_map(|volume| {
            volume.lease.as_ref().filter(|lease| !lease.is_enforced)?;
            let (name, id) = (volume.name.clone(), self.grant(volume)?.id.clone());
            Some(VolumeReport::LeaseEnforced { name, id })
        });
        reports.collect()
    }

    /// Whether the node may back up a volume, and delete its snapshots.
    pub fn permits(&self, volume: &Volume, now: Timestamp) -> bool {
        let grant = self.grants.get(&volume.name);
        volume.lease.is_none() || grant.is_some_and(|grant| now < self.end(grant))
    }

    fn grant(&self, volume: &Volume) -> Option<&Grant> {
        let lease = volume.current_lease()?;
        self.grants
            .get(&volume.name)
            .filter(|grant| grant.id == lease.id)
    }

    fn end(&self, grant: &Grant) -> Timestamp {
        match planted::is(Fault::IgnoreClockDrift) {
            true => self.sent_at + grant.length,
            false => self.sent_at + grant.length / DRIFT * (DRIFT - 1),
        }
    }
}

/// Whether a task needs the lease of a volume. In a group that is split over nodes, it does not
/// need those of the other part.
fn binds(volume: &Volume, task: &Task) -> bool {
    volume.lease.iter().any(|lease| is_member(lease, task))
        && (volume.owner() == task.node.as_ref() || task.local_volumes().contains(&volume.name))
}

/// Whether a task is one of the replicas that a lease is for.
pub(crate) fn is_member(lease: &Lease, task: &Task) -> bool {
    let Some(SlotId::Number(slot)) = task.slot() else {
        return false;
    };
    lease.members.iter().any(|member| {
        task.service() == Some(&member.service) && member.slot.is_none_or(|own| own == *slot)
    })
}
