//! The lease of a volume with automatic recovery, and what such a recovery has lost.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::base::ids::{CopyId, LeaseId, NodeId, ServiceId};
use crate::base::time::Timestamp;
use crate::objects::options::volumes::Recover;

/// A service that mounts a volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VolumeUser {
    /// The service.
    pub service: ServiceId,
    /// The replica, if each one has a volume of its own.
    pub slot: Option<u64>,
}

/// The right of a volume's tasks to send packets. Its renewals are not stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Changes with the copy, the holder, the members and the length.
    pub id: LeaseId,
    /// The copy that its tasks write to.
    pub copy: CopyId,
    /// The node with that copy.
    pub holder: NodeId,
    /// The replicas of the volume's group.
    pub members: BTreeSet<VolumeUser>,
    /// The most cautious options of their services.
    pub terms: Recover,
    /// Whether the node has confirmed that its data plane has a deadline from this lease.
    pub is_enforced: bool,
    /// Set while the node is down, or has lost the data. No manager renews the lease meanwhile.
    pub revocation: Option<Revocation>,
}

/// One outage of a lease's holder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The store version before it, which tells it from earlier outages.
    pub version: u64,
    /// When it began.
    pub since: Timestamp,
    /// Whether the last renewal has run out.
    pub has_expired: bool,
    /// Whether a user has canceled the recovery.
    pub is_canceled: bool,
    /// Set once an attempt has failed.
    pub failures: Option<Failures>,
    /// What the recovery does or waits for, for users.
    pub status: String,
}

/// The failed attempts of a recovery.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    /// Their number.
    pub count: u32,
    /// When the last one failed.
    pub last_at: Timestamp,
    /// Why. It quotes no other program.
    pub reason: String,
    /// Their targets, which are the last choice for the next one.
    pub targets: BTreeSet<NodeId>,
}

/// The writes that an automatic recovery has given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// When the restored copy became the current one.
    pub recovered_at: Timestamp,
    /// The name of the lost node.
    pub hostname: String,
    /// Every write from before this time was restored.
    pub from: Timestamp,
    /// No write was acknowledged after this time.
    pub until: Timestamp,
    /// The node whose copy was taken instead of a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adopted_on: Option<String>,
    /// A node that could not run the tasks, and has a copy that is newer than the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newer_copy_on: Option<String>,
}

impl Lease {
    /// The latest time until which a revoked lease lasts.
    pub fn end(&self) -> Option<Timestamp> {
        Some(self.revocation.as_ref()?.since + self.terms.after)
    }

    /// Whether the tasks of a node that is down may still send.
    pub fn is_running_out(&self) -> bool {
        self.revocation
            .as_ref()
            .is_some_and(|revocation| !revocation.has_expired)
    }
}

impl Revocation {
    /// Counts a failed attempt.
    pub fn fail(&mut self, reason: &str, target: Option<&NodeId>, now: Timestamp) {
        let failures = self.failures.get_or_insert_default();
        (failures.count, failures.last_at) = (failures.count.saturating_add(1), now);
        reason.clone_into(&mut failures.reason);
        failures.targets.extend(target.cloned());
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, until) = (self.from.to_utc_text(), self.until.to_utc_text());
        write!(
            formatter,
            "writes between {from} and {until} may be lost; the old copy was left on {}",
            self.hostname
        )?;
        if let Some(node) = &self.adopted_on {
            write!(
                formatter,
                "; it continues with the copy that a move had left on {node}"
            )?;
        }
        if let Some(node) = &self.newer_copy_on {
            write!(
                formatter,
                "; {node} has a copy that is newer than the backup"
            )?;
        }
        Ok(())
    }
}
