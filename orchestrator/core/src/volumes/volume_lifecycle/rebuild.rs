//! Corrects the record of a volume by what the nodes have on their disks.
//!
//! A record is older than the disks after the cluster was restored, or has continued from one
//! manager. It is then *unverified*: no task, move or backup starts until the nodes have reported
//! and the lineages prove which copy is the newest, or until a user chooses the data.

use super::clones;
use super::operations::{self, RESTORED};
use super::record::change;
use crate::base::ids::CopyId;
use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::objects::disk::{DiskCopy, DiskState};
use crate::objects::lineage::Origin;
use crate::objects::volume::{CopyStatus, CurrentCopy, Fate, OldCopy};
use crate::objects::{Node, Volume, VolumeCopy};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::{self, Sighting};

/// Gives up everything that the state says about disks, because it may be outdated.
pub(crate) fn distrust_records(tx: &mut Tx<'_>) {
    if planted::is(Fault::TrustOlderRecord) {
        return;
    }
    operations::abandon_all(tx);
    let now = tx.now();
    for name in Vec::from_iter(tx.volumes().map(|volume| volume.name.clone())) {
        clones::fail(tx, &name, RESTORED);
        change(tx, &name, |_, volume| {
            (volume.is_unverified, volume.is_forgotten) = (true, false);
            volume.fail_queue(RESTORED, now);
            if let Some(lease) = &mut volume.lease {
                (lease.is_enforced, lease.revocation) = (false, None);
            }
            for copy in &mut volume.old_copies {
                copy.is_removed_by_user = false;
                copy.fate = match copy.fate {
                    Fate::Moved { .. } => Fate::Moved { delete_at: None },
                    Fate::Kept | Fate::Deleted => Fate::Kept,
                };
            }
        });
    }
    for mut node in Vec::from_iter(tx.nodes().map(|node| Node::clone(node))) {
        if let Some(description) = &mut node.description {
            description.copies.clear();
            description.has_stale_volumes = true;
            tx.put(node);
        }
    }
}

/// Brings a record in line with the reported copies.
pub(super) fn follow_disks(tx: &mut Tx<'_>, name: &str, seen: &[Sighting<'_>]) {
    if planted::is(Fault::TrustOlderRecord) {
        return;
    }
    let owner = |state: &State| state.volume_by_name(name)?.owner().cloned();
    let (now, former_owner) = (tx.now(), owner(tx));
    let was_unverified = tx.volume_by_name(name).is_some_and(|old| old.is_unverified);
    change(tx, name, |state, volume| {
        mark_rehearsal(state, volume);
        if volume.operation.is_none() {
            follow_rejoined_node(state, volume, seen);
            verify(state, volume, seen, now);
            list_copies(volume, seen, now);
            supersede_returned_copies(state, volume, seen);
        }
    });
    if was_unverified {
        rename_unmarked_copy(tx, name, seen);
    }
    let moved = tx.volume_by_name(name).cloned();
    if let Some(volume) = moved.filter(|_| owner(tx) != former_owner) {
        volume_binding::follow_owner(tx, &volume);
    }
}

/// Gives new IDs to a copy that a record, verified just now, tells its node to create.
///
/// Since the record was saved, the copy may have been created, used and lost. With the same IDs,
/// the new one would pass for it, and other nodes would delete what they have left of its data.
fn rename_unmarked_copy(tx: &mut Tx<'_>, name: &str, seen: &[Sighting<'_>]) {
    let verified = tx
        .volume_by_name(name)
        .filter(|volume| !volume.is_unverified);
    let current = verified.and_then(|volume| volume.current.as_ref());
    let is_unmarked = current.is_some_and(|current| {
        let owner = tx.node(&current.place.node);
        matches!(current.status, CopyStatus::New | CopyStatus::Adopted)
            && owner.is_some_and(|owner| owner.reports_copies())
            && find_copy(seen, current).is_none()
    });
    if !is_unmarked {
        return;
    }
    let id = CopyId::from_random(tx.random());
    change(tx, name, |_, volume| {
        if let Some(current) = &mut volume.current {
            if let Some(lineage) = &mut current.lineage {
                lineage.timeline.id = id.clone();
            }
            current.id = id;
        }
    });
}

/// A rehearsal's copies stay on its hosts, and their lineages supersede the original's copies. The
/// next restore on such a host must not take them for the newest data.
fn mark_rehearsal(state: &State, volume: &mut Volume) {
    if !state.is_rehearsal() || volume.owner().and_then(|id| state.node(id)).is_none() {
        return;
    }
    let writer = state.cluster().map(|cluster| cluster.writer().id().clone());
    let lineage = volume
        .current
        .as_mut()
        .and_then(|copy| copy.lineage.as_mut());
    if let Some(lineage) = lineage.filter(|lineage| lineage.rehearsal != writer) {
        // A node stores only a higher generation.
        (lineage.rehearsal, lineage.generation) = (writer, lineage.generation + 1);
    }
}

fn find_copy<'a>(seen: &[Sighting<'a>], current: &CurrentCopy) -> Option<&'a DiskCopy> {
    let mut own = seen.iter().filter(|own| own.node.id == current.place.node);
    Some(own.find(|own| own.copy.id == current.id)?.copy)
}

/// Follows the current copy to the node that its host has become by leaving and joining again.
fn follow_rejoined_node(state: &State, volume: &mut Volume, seen: &[Sighting<'_>]) {
    let Some(current) = volume.current.as_mut() else {
        return;
    };
    let owner = state.node(&current.place.node);
    if owner.is_some_and(|owner| owner.may_serve()) {
        return;
    }
    // While the owner may come back, a node with another name could be a clone of it.
    let is_any_name_allowed = volume.is_unverified || owner.is_none();
    let rejoined = seen.iter().find(|Sighting { node, copy }| {
        copy.id == current.id
            && node.may_serve()
            && (is_any_name_allowed || node.name() == current.place.hostname)
    });
    if let Some(rejoined) = rejoined {
        (current.place, current.fault) = (VolumeCopy::on(rejoined.node), None);
    }
}

/// Confirms the current copy, or replaces it by one that has provably superseded it.
fn verify(state: &State, volume: &mut Volume, seen: &[Sighting<'_>], now: Timestamp) {
    if volume.is_unverified && volume_binding::awaited_nodes(state).next().is_some() {
        return;
    }
    let Some((current, lineage)) = volume.current.as_ref().zip(volume.lineage()) else {
        volume.is_unverified = false;
        return;
    };
    let mut contest = Vec::from_iter(seen.iter().copied().filter(|Sighting { copy, .. }| {
        let is_superseded = lineage.supersedes(&copy.id, copy.generation());
        copy.id != current.id && (copy.is_staged() || !is_superseded)
    }));
    contest.retain(|rival| !rival.is_test_data(state));
    let mut rivals = contest.iter().map(|rival| rival.copy);
    let has_rival = rivals.clone().any(|copy| !copy.is_staged());
    let is_outdated = rivals.any(|copy| copy.supersedes(&current.id, lineage.generation));
    if !volume.is_unverified && !is_outdated && current.fault.is_none() {
        return;
    }
    let owner = state.node(&current.place.node);
    let owner = owner.filter(|node| node.may_serve() && !node.has_stale_volumes());
    let found = owner.and_then(|owner| as_found(volume, owner, seen));
    let is_missing = owner.is_some() && found.is_none();
    let own = found.unwrap_or_else(|| as_recorded(current, DiskState::Retired));
    // A copy that cannot win needs no node of its own.
    let node = owner.map(|node| &**node);
    let node = node.or(contest.first().map(|rival| rival.node));
    contest.extend(node.map(|node| Sighting { node, copy: &own }));
    match volume_binding::newest(&contest) {
        Some(newest) if newest.copy.id == own.id => confirm(volume, &own),
        Some(newest) => make_current(volume, newest, now),
        None if is_missing && !has_rival => volume.is_unverified = false,
        None => volume.is_unverified |= is_outdated,
    }
}

fn as_recorded(current: &CurrentCopy, state: DiskState) -> DiskCopy {
    DiskCopy {
        id: current.id.clone(),
        state,
        is_in_place: true,
        is_empty: false,
        lineage: current.lineage.clone(),
        as_of: None,
    }
}

/// The current copy as it is once its owner has carried out the record. `None` if it is missing.
fn as_found(volume: &Volume, owner: &Node, seen: &[Sighting<'_>]) -> Option<DiskCopy> {
    let current = volume.current.as_ref()?;
    let active = as_recorded(current, DiskState::Active);
    let Some(found) = find_copy(seen, current) else {
        let is_unmarked = matches!(current.status, CopyStatus::New | CopyStatus::Adopted);
        return (is_unmarked || !owner.reports_copies()).then_some(active);
    };
    let is_behind = found.generation() < active.generation();
    let becomes_active = match found.state {
        DiskState::Active => true,
        _ if current.status == CopyStatus::Recalled && is_behind => true,
        DiskState::Released { aborts, .. } => volume.aborts > aborts,
        DiskState::Staged { .. } => current.status == CopyStatus::Staged,
        DiskState::Retired => false,
    };
    Some(match (becomes_active, is_behind) {
        (true, true) => active,
        (true, false) => DiskCopy {
            state: DiskState::Active,
            ..found.clone()
        },
        (false, _) => found.clone(),
    })
}

/// Lets tasks use a copy that has won. Its generation rises, so that a copy on a node that has not
/// reported does not supersede the writes that follow.
fn confirm(volume: &mut Volume, copy: &DiskCopy) {
    let mut is_new_choice = std::mem::take(&mut volume.is_unverified);
    if let DiskState::Released { aborts, .. } = copy.state {
        volume.aborts = volume.aborts.max(aborts + 1);
        is_new_choice = true;
    }
    let current = volume.current.as_mut().filter(|_| is_new_choice);
    if let Some(lineage) = current.and_then(|current| current.lineage.as_mut()) {
        if let Some(newer) = &copy.lineage
            && newer.generation >= lineage.generation
        {
            lineage.clone_from(newer);
        }
        lineage.generation += 1;
    }
}

/// Makes a reported copy the current one. The others are kept until a user removes them.
pub(super) fn make_current(volume: &mut Volume, newest: Sighting<'_>, now: Timestamp) {
    let Sighting { node, copy } = newest;
    let place = VolumeCopy::on(node);
    let mut next = CurrentCopy::new(copy.id.clone(), place, CopyStatus::Present);
    next = next.beginning(copy.id.clone(), Origin::Existing, now);
    next.lineage = copy.lineage.clone().or(next.lineage);
    volume.old_copies.retain(|old| old.id != copy.id);
    volume.replace_copy(Some(next), now);
    volume.is_unverified = true;
    confirm(volume, copy);
}

/// Lists the reported copies that the record lacks, such as those of a node that has returned.
pub(super) fn list_copies(volume: &mut Volume, seen: &[Sighting<'_>], now: Timestamp) {
    let current = volume.current.as_ref().map(|current| current.id.clone());
    for Sighting { node, copy } in seen {
        if copy.is_staged() || Some(&copy.id) == current.as_ref() {
            continue;
        }
        let mut old_copies = volume.old_copies.iter_mut();
        let listed = old_copies.find(|old| old.id == copy.id);
        match listed {
            Some(old) if old.place.node == node.id && old.generation >= copy.generation() => {}
            // A cloned disk has the same IDs, and the record can list only one of the two.
            Some(old) if old.place.node != node.id && is_reported(old, seen) => {}
            Some(old) => *old = OldCopy::kept(copy, VolumeCopy::on(node), old.since),
            None => (volume.old_copies).push(OldCopy::kept(copy, VolumeCopy::on(node), now)),
        }
    }
}

fn is_reported(old: &OldCopy, seen: &[Sighting<'_>]) -> bool {
    let mut seen = seen.iter();
    seen.any(|Sighting { node, copy }| node.id == old.place.node && copy.id == old.id)
}

/// Records that the current copy stays current, which lets the nodes of the others retire them.
fn supersede_returned_copies(state: &State, volume: &mut Volume, seen: &[Sighting<'_>]) {
    let Some(current) = volume.current.as_ref() else {
        return;
    };
    let is_active = find_copy(seen, current).is_some_and(|own| own.state == DiskState::Active);
    let owner = state.node(&current.place.node);
    let stands = owner.is_some_and(|owner| is_active || !owner.reports_copies());
    if stands && volume.is_present() && !volume.is_unverified {
        volume.supersede_old_copies();
    }
}
