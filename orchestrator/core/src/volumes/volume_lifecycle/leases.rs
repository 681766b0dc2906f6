//! Issues, renews and revokes leases, and finds out when a revoked one has run out. Also keeps
//! track of whether the hosts of down nodes with volumes still answer.
//!
//! A renewal is a linearizable read, and a revocation is an entry of the log. So every renewal was
//! requested before the revocation was committed, and a leader needs no memory of renewals.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::record::change;
use crate::base::ids::{LeaseId, NodeId};
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::objects::lease::{Lease, Revocation};
use crate::objects::node::NodeState;
use crate::objects::options::volumes::Recover;
use crate::objects::volume::CopyStatus;
use crate::objects::{Node, Volume};
use crate::store::{State, Tx};
use crate::volumes::lease::{Grant, Grants};
use crate::volumes::volume_binding::{Group, has_failed_storage};

/// Time for the packets that were sent just before a lease ended.
const MARGIN: Duration = Duration::from_secs(1);
const REVIEW_PERIOD: Duration = Duration::from_millis(500);
/// Probes in a row without a response after which a host is gone.
const PROBES: u32 = 3;

/// The leases that a node may renew. `state` must be from a linearizable read that began after the
/// request arrived.
pub fn grants(state: &State, node: &NodeId) -> Grants {
    let volumes = state.volumes_on(node);
    let owned = volumes.filter(|volume| volume.owner() == Some(node) && !volume.is_unverified);
    let granted = owned.filter_map(|volume| {
        let lease = volume.current_lease()?;
        let grant = Grant {
            id: lease.id.clone(),
            length: lease.terms.after,
        };
        let is_valid = lease.revocation.is_none() || planted::is(Fault::RenewRevokedLease);
        is_valid.then(|| (volume.name.clone(), grant))
    });
    granted.collect()
}

/// Brings the leases of a group in line with its services and its node.
pub(super) fn follow(tx: &mut Tx<'_>, group: &Group) {
    if tx.is_rehearsal() {
        return;
    }
    let services = group.services(tx).into_iter();
    let terms = services.filter_map(|service| service.spec.options().volumes.recover);
    let terms = terms.reduce(|one, other| Recover {
        max_loss: one.max_loss.min(other.max_loss),
        after: one.after.max(other.after),
    });
    for volume in group.volumes() {
        let lease = terms.and_then(|terms| next_lease(tx, group, volume, terms));
        if lease != volume.lease {
            change(tx, &volume.name, |_, volume| volume.lease = lease);
        }
    }
}

fn next_lease(tx: &mut Tx<'_>, group: &Group, volume: &Volume, terms: Recover) -> Option<Lease> {
    let current = volume.current.as_ref()?;
    let holder = tx.node(&current.place.node);
    let is_down = holder.is_none_or(|node| !node.may_serve());
    // The volumes of a group are recovered together.
    let mut neighbors = group
        .volumes()
        .filter(|other| other.owner() == volume.owner());
    let is_revoked =
        is_down || has_failed_storage(tx, volume) || neighbors.any(|other| has_vanished(tx, other));
    // A node without renewals enforces the lease that it knows.
    let known = volume.current_lease().filter(|lease| {
        is_revoked || (lease.terms.after == terms.after && lease.members == *group.users())
    });
    let mut lease = known.cloned().unwrap_or_else(|| Lease {
        id: LeaseId::from_random(tx.random()),
        copy: current.id.clone(),
        holder: current.place.node.clone(),
        members: group.users().clone(),
        terms,
        is_enforced: planted::is(Fault::AssumeLeaseEnforced),
        revocation: None,
    });
    lease.terms.max_loss = terms.max_loss;
    let revocation = lease.revocation.take().unwrap_or_else(|| Revocation {
        version: tx.version(),
        since: tx.now(),
        ..Revocation::default()
    });
    lease.revocation = is_revoked.then_some(revocation);
    Some(lease)
}

/// Whether a node refuses a copy that it once had, and no longer lists it among those on its disk.
fn has_vanished(state: &State, volume: &Volume) -> bool {
    let Some(current) = volume.current.as_ref().filter(|copy| copy.fault.is_some()) else {
        return false;
    };
    let owner = state.node(&current.place.node);
    let on_disk = owner.and_then(|node| node.disk_volume(&volume.name)?.copy(&current.id));
    current.status == CopyStatus::Present && !volume.is_unverified && on_disk.is_none()
}

pub(super) fn confirm(tx: &mut Tx<'_>, node: &NodeId, name: &str, id: &LeaseId) {
    let (version, now) = (tx.version(), tx.now());
    change(tx, name, |_, volume| {
        let is_owner = volume.owner() == Some(node);
        let is_confirmed = |lease: &&mut Lease| is_owner && lease.id == *id && !lease.is_enforced;
        let Some(lease) = volume.lease.as_mut().filter(is_confirmed) else {
            return;
        };
        lease.is_enforced = true;
        // Until now, the tasks may have had a longer lease or none, so a revocation starts over.
        if let Some(revocation) = &mut lease.revocation {
            (revocation.version, revocation.since) = (version, now);
            revocation.has_expired = false;
        }
    });
}

pub(crate) fn change_revocation(tx: &mut Tx<'_>, name: &str, edit: impl FnOnce(&mut Revocation)) {
    change(tx, name, |_, volume| {
        if let Some(Lease {
            revocation: Some(revocation),
            ..
        }) = &mut volume.lease
        {
            edit(revocation);
        }
    });
}

/// Identifies a revocation. Its version alone does not: the writes of one entry see versions that
/// later entries have again.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RevocationKey {
    volume: String,
    version: u64,
    since: Timestamp,
}

/// What one leader knows of revoked leases. Its times are on that leader's monotonic clock.
#[derive(Debug, Default)]
pub struct LeaseTimer {
    /// When it first saw each revocation committed.
    seen_at: BTreeMap<RevocationKey, Timestamp>,
    /// The owners of volumes that are down, with their missed probes in a row once one has ended.
    missed: BTreeMap<NodeId, Option<u32>>,
    to_probe: BTreeSet<NodeId>,
    due: Option<Timestamp>,
}

impl LeaseTimer {
    /// Call this after every commit.
    pub fn committed(&mut self, before: &State, state: &State) {
        let mut changed = state
            .changed_volumes(before)
            .filter_map(|change| change.new);
        let needs_review = |volume: &Arc<Volume>| {
            let owner = volume.owner().and_then(|id| state.node(id));
            volume.revocation().is_some() || owner.is_some_and(|node| needs_probes(state, node))
        };
        let mut nodes = state.changed_nodes(before).filter_map(|change| change.new);
        if changed.any(needs_review) || nodes.any(|node| needs_probes(state, node)) {
            self.due.get_or_insert_default();
        }
    }

    /// When [`Self::review`] must be called.
    pub fn due(&self) -> Option<Timestamp> {
        self.due
    }

    /// The nodes whose hosts must be probed now.
    pub fn take_probes(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.to_probe)
    }

    /// A probe has ended.
    pub fn probed(&mut self, node: &NodeId, has_answered: bool) {
        if let Some(missed) = self.missed.get_mut(node) {
            *missed = Some(if has_answered {
                0
            } else {
                missed.unwrap_or(0).saturating_add(1)
            });
        }
    }

    /// Stores which leases have run out, and whose hosts answer. `tx` must have no changes yet.
    pub fn review(&mut self, tx: &mut Tx<'_>, now: Timestamp) {
        let (before, state) = (std::mem::take(self), State::clone(tx));
        let revoked = state.volumes().filter_map(|volume| {
            let length = volume.current_lease()?.terms.after;
            Some((&volume.name, volume.revocation()?, length))
        });
        for (name, revocation, length) in revoked {
            let key = RevocationKey {
                volume: name.clone(),
                version: revocation.version,
                since: revocation.since,
            };
            let seen_at = before.seen_at.get(&key).copied().unwrap_or(now);
            self.seen_at.insert(key, seen_at);
            self.due = Some(now + REVIEW_PERIOD);
            change_revocation(tx, name, |revocation| {
                revocation.has_expired |= now.since(seen_at) >= length + MARGIN;
            });
        }
        for node in state.nodes().filter(|node| needs_probes(&state, node)) {
            let missed = before.missed.get(&node.id).copied().flatten();
            self.missed.insert(node.id.clone(), missed);
            self.to_probe.insert(node.id.clone());
            self.due = Some(now + REVIEW_PERIOD);
            if let (Some(missed @ (0 | PROBES..)), Some(mut outage)) = (missed, node.outage) {
                outage.host_answers = Some(missed == 0);
                if node.outage != Some(outage) {
                    tx.put(Node {
                        outage: Some(outage),
                        ..Node::clone(node)
                    });
                }
            }
        }
    }
}

/// Whether a node is down with data that a user or the leader may want to replace.
fn needs_probes(state: &State, node: &Node) -> bool {
    let is_owner = |volume: &Arc<Volume>| volume.owner() == Some(&node.id);
    node.status.state == NodeState::Down
        && node.outage.is_some()
        && !state.is_rehearsal()
        && state.volumes_on(&node.id).any(is_owner)
}
