//! Recovers a group automatically from the copies that a move has left on another node.

use std::collections::BTreeMap;

use super::record::change;
use super::recovery::{Source, Survivor, best_sources};
use super::replacement::Initiator;
use super::switch::{self, Switch};
use super::{eligibility, moves, operations};
use crate::base::ids::{CopyId, NodeId};

use crate::objects::lease::{Lease, Loss};

use crate::objects::node::Availability;
use crate::objects::options::volumes::Policy;

use crate::objects::Node;
use crate::store::{State, Tx};
use crate::tasks::schedule::may_run_on;
use crate::volumes::volume_binding::{Group, possible_writer};

/// A copy of each volume of a group, all on one node.
pub(super) struct Adoption {
    node: NodeId,
    hostname: String,
    copies: BTreeMap<String, Survivor>,
}

impl Adoption {
    /// The copies that `volume recover` would take, if they are recent enough, and if the tasks
    /// would run again without a user's help.
    pub(super) fn find(tx: &Tx<'_>, group: &Group) -> Option<Self> {
        let placed = Vec::from_iter(group.volumes().filter(|volume| volume.current.is_some()));
        if placed.iter().any(|volume| volume.old_copies.is_empty()) {
            return None;
        }
        let snapshots = placed.iter().filter_map(|volume| {
            Some((
                volume.name.clone(),
                eligibility::last_backup(volume)?.taken_at,
            ))
        });
        let mut sources = best_sources(tx, &placed, &snapshots.collect());
        let mut copies = BTreeMap::new();
        for volume in placed {
            let Source::Copy(copy) = sources.remove(&volume.name)? else {
                return None;
            };
            let lease = volume.current_lease()?;
            let is_too_old = lease.end()?.since(copy.as_of?) > lease.terms.max_loss;
            if is_too_old || copy.place.node == lease.holder {
                return None;
            }
            copies.insert(volume.name.clone(), copy);
        }
        let node = tx.node(&copies.values().next()?.place.node)?;
        let is_usable = copies.values().all(|copy| copy.place.node == node.id)
            && operations::other_user(tx, &node.id, &copies.keys().cloned().collect()).is_none()
            && (moves::choose(tx, group, |id| *id == node.id).is_ok() || moves_on(tx, group, node));
        is_usable.then(|| Self {
            node: node.id.clone(),
            hostname: node.name().to_owned(),
            copies,
        })
    }

    /// Makes the copies the current ones, or says what that waits for.
    pub(super) fn commit(self, tx: &mut Tx<'_>, group: &Group) -> Result<(), String> {
        let is_early = group.volumes().any(|volume| {
            volume.current_lease().is_some_and(Lease::is_running_out)
                || possible_writer(tx, volume).is_some()
        });
        if is_early {
            let host = &self.hostname;
            return Err(format!(
                "it takes the copy on {host} when the lease has run out"
            ));
        }
        let (before, now) = (State::clone(tx), tx.now());
        let copies = self
            .copies
            .iter()
            .map(|(name, copy)| (name.clone(), Some(copy.id.clone())));
        let source = switch::Source::Kept {
            copies: copies.collect(),
            on: self.node,
        };
        let (switch, id) = (
            Switch {
                by: Initiator::Lease,
                source,
            },
            CopyId::from_random(tx.random()),
        );
        tx.attempt(|tx| switch.begin(tx, id))?;
        for (name, copy) in &self.copies {
            let from = copy.as_of.unwrap_or_default();
            let loss = before
                .volume(name)
                .and_then(|it| eligibility::loss_since(it, from, now));
            let adopted_on = Some(self.hostname.clone());
            change(tx, name, |_, volume| {
                volume.loss = loss.map(|loss| Loss { adopted_on, ..loss })
            });
        }
        Ok(())
    }
}

/// Whether the drain or the constraint that made the volumes leave a node would do so again.
fn moves_on(state: &State, group: &Group, node: &Node) -> bool {
    let mut services = group.services(state).into_iter();
    let must_leave = match node.spec.availability {
        Availability::Drain => true,
        Availability::Pause => false,
        Availability::Active => {
            services.any(|service| !may_run_on(&service.spec.task.placement, node))
        }
    };
    must_leave
        && node.unfit.is_none()
        && group.volumes().all(|volume| volume.policy == Policy::Move)
}
