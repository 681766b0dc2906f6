//! Follows the nodes' reports about copies, and decides when the source of a move is deleted.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::record::change;
use super::replaced;
use crate::base::alarm::Alarm;
use crate::base::ids::{CopyId, NodeId};
use crate::base::planted::{self, Fault};
use crate::objects::operation::CopyEvent;
use crate::objects::volume::{CopyStatus, Fate, GRACE_PERIOD, OldCopy};
use crate::objects::{Node, Task, Volume, VolumeCopy};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::Group;

pub(super) fn report(tx: &mut Tx<'_>, node: &NodeId, (name, id): (&str, CopyId), event: CopyEvent) {
    let now = tx.now();
    change(tx, name, |state, volume| {
        let is_listed = volume.old_copies.iter().any(|copy| copy.id == id)
            || volume.current.iter().any(|copy| copy.id == id)
            || volume.operation.as_ref() == Some(&id);
        let current = volume.current.as_mut();
        let current = current.filter(|copy| copy.id == id && copy.place.node == *node);
        match (event, current) {
            (CopyEvent::Usable, Some(copy)) => {
                (copy.status, copy.fault) = (CopyStatus::Present, None)
            }
            (CopyEvent::Faulty(fault), Some(copy)) => copy.fault = Some(fault),
            (CopyEvent::Size(bytes), Some(_)) => volume.size = Some(bytes),
            (CopyEvent::Deleted, _) => {
                (volume.old_copies).retain(|copy| (&copy.id, &copy.place.node) != (&id, node));
            }
            (CopyEvent::InTheWay, _) => replaced::expire(state, volume, |old| old.id == id),
            (CopyEvent::Unsaved, _) => {
                let old = volume
                    .old_copies
                    .iter_mut()
                    .find(|old| old.id == id && old.has_expired());
                if let Some(OldCopy {
                    fate,
                    replaced: Some(replaced),
                    ..
                }) = old
                {
                    *fate = Fate::Kept;
                    replaced.fail(None, now);
                }
            }
            (CopyEvent::Found, _) if !is_listed => {
                let place = state.node(node).map(|node| VolumeCopy::on(node));
                let found = place.map(|place| OldCopy::new(id, place, now, Fate::Kept));
                volume.old_copies.extend(found);
            }
            (
                CopyEvent::Usable | CopyEvent::Faulty(_) | CopyEvent::Size(_) | CopyEvent::Found,
                _,
            ) => {}
        }
    });
}

/// Keeps an earlier report of a node's disk from listing a deleted copy again.
pub(super) fn forget_sighting(tx: &mut Tx<'_>, node: &NodeId, name: &str, id: &CopyId) {
    let has_copy = |node: &&Arc<Node>| {
        node.disk_volume(name)
            .is_some_and(|on| on.copy(id).is_some())
    };
    let Some(mut node) = tx.node(node).filter(has_copy).map(|node| Node::clone(node)) else {
        return;
    };
    let description = node.description.as_mut();
    if let Some(volume) = description.and_then(|known| known.copies.get_mut(name)) {
        volume.copies.retain(|copy| copy.id != *id);
    }
    tx.put(node);
}

/// An old copy is deleted only while the current one is known to be there.
pub(super) fn expire(tx: &mut Tx<'_>, name: &str, alarm: &mut Alarm) {
    let now = tx.now();
    if (tx.volume_by_name(name)).is_none_or(|volume| volume.old_copies.is_empty()) {
        return;
    }
    change(tx, name, |state, volume| {
        (volume.old_copies).retain(|copy| state.node(&copy.place.node).is_some());
        let owner = volume.owner().and_then(|id| state.node(id));
        let is_up = owner.is_some_and(|node| node.may_serve() && node.unfit.is_none());
        let is_safe =
            volume.is_present() && is_up && volume.operation.is_none() && !volume.is_unverified;
        let is_verified = is_safe && is_in_service(state, volume);
        let mut nodes_with_source = BTreeSet::new();
        for copy in volume.old_copies.iter_mut().rev() {
            let Fate::Moved { delete_at } = &mut copy.fate else {
                continue;
            };
            // A node keeps only the source of the last move that has left it.
            let is_latest = nodes_with_source.insert(copy.place.node.clone());
            if is_verified {
                let latest = if is_latest { now + GRACE_PERIOD } else { now };
                *delete_at = Some(delete_at.map_or(latest, |at| at.min(latest)));
            }
            match *delete_at {
                _ if planted::is(Fault::DeleteSourceEarly) => copy.fate = Fate::Deleted,
                Some(at) if at > now => alarm.set(at),
                Some(_) if is_safe => copy.fate = Fate::Deleted,
                Some(_) | None => {}
            }
        }
    });
}

/// Whether all tasks that should run on a volume do so.
fn is_in_service(state: &State, volume: &Volume) -> bool {
    let is_well = |task: &&Arc<Task>| !task.is_wanted() || task.is_serving() || task.is_done();
    let group = Group::of(state, [&volume.name]);
    group.tasks(state).iter().all(is_well)
}
