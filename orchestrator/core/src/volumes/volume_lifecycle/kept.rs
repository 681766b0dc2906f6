//! Chooses the copies that a switch to kept data makes current.

use std::collections::{BTreeMap, BTreeSet};

use super::operations::other_user;

use crate::base::ids::CopyId;
use crate::base::refusal::ControlError;
use crate::objects::lineage::Origin;
use crate::objects::volume::{CopyStatus, CurrentCopy, Fate, OldCopy};
use crate::objects::{Node, Volume, VolumeCopy};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::{Group, unavailability};

/// A copy on a node as the first one of a new timeline, if tasks can get it.
pub(super) fn as_current(
    tx: &Tx<'_>,
    volume: &Volume,
    node: &Node,
    chosen: Option<&CopyId>,
    timeline: &CopyId,
) -> Result<CurrentCopy, String> {
    let (name, disk) = (&volume.name, node.disk_volume(&volume.name));
    let has_data = node.has_volume(name) && disk.is_none_or(|disk| disk.has_unmarked_data);
    let (id, generation, status) = match copy_to_adopt(volume, node, chosen) {
        Some((id, generation)) => (id, generation, CopyStatus::Recalled),
        None if chosen.is_none() && has_data => (timeline.clone(), 0, CopyStatus::Adopted),
        None => {
            return Err(format!(
                "node {} has no such copy of volume {name}: see \"orchctl volume inspect {name}\"",
                node.name()
            ));
        }
    };
    if disk
        .and_then(|disk| disk.copy(&id))
        .is_some_and(|copy| !copy.is_in_place)
    {
        other_user(tx, &node.id, &BTreeSet::from([name.clone()])).map_or(Ok(()), Err)?;
    }
    let next = CurrentCopy::new(id, VolumeCopy::on(node), status);
    let mut next = next.beginning(timeline.clone(), Origin::Existing, tx.now());
    if let Some(lineage) = &mut next.lineage {
        lineage.generation = generation + 1;
    }
    Ok(next)
}

/// The copy on a node that `adopt` takes, with its generation. `None` for data without a marker.
fn copy_to_adopt(volume: &Volume, node: &Node, chosen: Option<&CopyId>) -> Option<(CopyId, u64)> {
    let current = volume
        .current
        .iter()
        .filter(|own| own.place.node == node.id);
    let current = current.map(|own| (&own.id, volume.lineage().map_or(0, |at| at.generation)));
    let old = volume.old_copies.iter().rev();
    let old = old.filter(|old| old.place.node == node.id && old.fate != Fate::Deleted);
    let mut listed = old.map(|old| (&old.id, old.generation)).chain(current);
    let on_disk = node.disk_volume(&volume.name);
    let in_place = on_disk
        .and_then(|disk| disk.in_place())
        .map(|copy| &copy.id);
    let is_owner = volume.owner() == Some(&node.id);
    let (id, generation) = match chosen.or(in_place) {
        Some(wanted) => listed.find(|(id, _)| *id == wanted)?,
        None if is_owner || on_disk.is_some_and(|disk| disk.has_unmarked_data) => return None,
        None => listed.next()?,
    };
    let reported = on_disk.and_then(|disk| disk.copy(id));
    let is_gone = is_owner && node.reports_copies() && reported.is_none();
    let generation = generation.max(reported.map_or(0, |copy| copy.generation()));
    (!is_gone).then(|| (id.clone(), generation))
}

/// The copy that a restore on this node has replaced there, if nothing has happened to the volume
/// since. Adopting it begins a timeline of another origin, so a second `adopt` finds none.
pub(crate) fn replaced_by_restore(volume: &Volume, node: &Node) -> Option<CopyId> {
    let (current, lineage) = (volume.current.as_ref()?, volume.lineage()?);
    let is_restored_here = matches!(lineage.timeline.origin, Origin::Restored { .. })
        && lineage.timeline.id == current.id
        && current.place.node == node.id;
    if !is_restored_here || volume.is_unverified || current.fault.is_some() {
        return None;
    }
    // It had superseded all others.
    let predecessors = lineage.predecessors.iter().rev();
    let last = predecessors.max_by_key(|old| old.generation)?;
    let replaced = old_copies_on(volume, node).find(|old| old.id == last.copy)?;
    Some(replaced.id.clone())
}

/// Whether `adopt` has nothing to do. While a node has yet to put the current copy in place, its
/// report shows the former one there, which a repeated command must not take.
pub(crate) fn is_adopted(volume: &Volume, node: &Node, chosen: Option<&CopyId>) -> bool {
    volume.current.as_ref().is_some_and(|current| {
        let disk = node.disk_volume(&volume.name);
        let reported = disk.and_then(|disk| disk.copy(&current.id));
        let is_usable = match current.status {
            CopyStatus::Present | CopyStatus::Staged => current.fault.is_none(),
            CopyStatus::Recalled => current.fault.is_none() || reported.is_some(),
            CopyStatus::New | CopyStatus::Adopted => false,
        };
        is_usable
            && !volume.is_unverified
            && current.place.node == node.id
            && chosen.is_none_or(|id| *id == current.id)
    })
}

/// The copies of the group's other volumes that are from the same moment as the adopted one, by
/// volume. Fails if a working group would end up on two nodes.
pub(crate) fn companions(
    state: &State,
    volume: &Volume,
    node: &Node,
    chosen: Option<&CopyId>,
) -> Result<BTreeMap<String, CopyId>, ControlError> {
    let mut companions = BTreeMap::new();
    let id = copy_to_adopt(volume, node, chosen).map(|(id, _)| id);
    let Some(adopted) = old_copies_on(volume, node).find(|old| Some(&old.id) == id.as_ref()) else {
        return Ok(companions);
    };
    let began_at = |volume: &Volume| volume.timeline().map(|timeline| timeline.began_at);
    let group = Group::of(state, [&volume.name]);
    for other in group.volumes().filter(|other| other.name != volume.name) {
        let is_lost = unavailability(state, other).is_some();
        let is_here = other.owner() == Some(&node.id);
        let is_replaced_with_it =
            volume.owner() == other.owner() && began_at(volume) == began_at(other);
        // `volume recover` names a source for each lost volume, and the tasks wait for the last.
        if (is_lost && chosen.is_some()) || (is_here && !is_replaced_with_it) {
            continue;
        }
        // What a node has in its engine's volumes is what the tasks last had there.
        let was_in_use = !is_here && in_place(volume, node) == Some(&adopted.id);
        let used_with_it = |old: &OldCopy| was_in_use && in_place(other, node) == Some(&old.id);
        let matching = old_copies_on(other, node)
            .filter(|old| old.since == adopted.since || used_with_it(old))
            .max_by_key(|old| (used_with_it(old), old.id == adopted.id, old.generation));
        let is_working = !is_lost
            && other.is_present()
            && volume.owner() == other.owner()
            && unavailability(state, volume).is_none();
        if let Some(copy) = matching {
            companions.insert(other.name.clone(), copy.id.clone());
        } else if is_working && !is_here {
            let (name, other, node) = (&volume.name, &other.name, node.name());
            return Err(ControlError::FailedPrecondition(format!(
                "the tasks of volume {name} also need volume {other}, of which {node} has no copy \
                 from the same time: see \"orchctl volume inspect {name} {other}\""
            )));
        }
    }
    Ok(companions)
}

fn old_copies_on<'a>(volume: &'a Volume, node: &Node) -> impl Iterator<Item = &'a OldCopy> {
    let old = volume.old_copies.iter();
    old.filter(|old| old.place.node == node.id && old.fate != Fate::Deleted)
}

fn in_place<'a>(volume: &Volume, node: &'a Node) -> Option<&'a CopyId> {
    Some(&node.disk_volume(&volume.name)?.in_place()?.id)
}
