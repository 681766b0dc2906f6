//! Finds the best source for volumes whose current copy is lost: a surviving copy or a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::base::ids::{CopyId, NodeId};
use crate::base::time::Timestamp;
use crate::cluster::outage::GRACE_PERIOD;
use crate::objects::options::volumes::Policy;
use crate::objects::volume::{CopyStatus, Fate};
use crate::objects::{Task, Volume, VolumeCopy};
use crate::store::{State, Tx};
use crate::tasks::orchestrate;
use crate::volumes::volume_binding::{self, Group, possible_writer, unattended_owner};

/// Where a lost volume's data comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A copy on a node that is up.
    Copy(Survivor),
    /// The snapshot that a restore takes.
    Snapshot,
    /// There is none.
    Nothing,
}

/// A complete copy on a node that is up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survivor {
    /// The copy.
    pub id: CopyId,
    /// Where it is.
    pub place: VolumeCopy,
    /// It has every write from before this time. `None` if that is unknown.
    pub as_of: Option<Timestamp>,
    /// Whether it has no files.
    pub is_empty: bool,
}

/// The tracked volumes that tasks cannot use, and that no restore is bringing back.
pub fn lost_volumes(state: &State) -> Vec<&Arc<Volume>> {
    let awaits_user = |volume: &&Arc<Volume>| {
        let operation = volume.operation.as_ref().and_then(|id| state.operation(id));
        is_lost(state, volume)
            && operation.is_none_or(|running| super::operations::has_lost_node(state, running))
    };
    state.volumes().filter(awaits_user).collect()
}

pub(super) fn is_any_lost(state: &State, names: &BTreeSet<String>) -> bool {
    let mut volumes = names.iter().filter_map(|name| state.volume(name));
    volumes.any(|volume| is_lost(state, volume))
}

fn is_lost(state: &State, volume: &Volume) -> bool {
    let is_tracked = volume.policy != Policy::Prefer || volume.candidates.is_empty();
    is_tracked
        && volume.unfilled_clone().is_none()
        && (volume_binding::unavailability(state, volume).is_some() || is_missing(state, volume))
        && possible_writer(state, volume).is_none()
        && unattended_owner(state, volume).is_none()
}

/// Says for each volume on an unfit or unattended node why it does not count as lost yet.
/// `hostname` selects a node, unless it is empty.
pub fn undecided(state: &State, hostname: &str) -> BTreeMap<String, String> {
    let explain = |volume: &Arc<Volume>| {
        let node = state.node(volume.owner()?)?;
        let (name, host) = (&volume.name, node.name());
        if is_lost(state, volume) || !(hostname.is_empty() || hostname == host) {
            return None;
        }
        if let Some(reason) = unattended_owner(state, volume) {
            let reason = format!("{name} is not lost, and its tasks may still write: {reason}");
            return Some((name.clone(), reason));
        }
        let (fault, lease) = (node.current_fault()?.label(), volume.current_lease());
        let is_being_fenced =
            lease.is_some_and(|lease| lease.is_enforced && lease.is_running_out());
        let awaited = match possible_writer(state, volume) {
            Some(task) if is_being_fenced => {
                format!("{task} may write there until its lease has run out. Recover again then")
            }
            Some(task) => format!(
                "{task} still runs there. Repair {host}, or end that process or switch {host} off, \
                 and recover again"
            ),
            None => format!(
                "it has not reported a fault of its engine or disk for {GRACE_PERIOD:?}. Wait for \
                 that or switch {host} off, and recover again"
            ),
        };
        let reason = format!("{name} is not lost yet: {host} is unfit ({fault}), but {awaited}");
        Some((name.clone(), reason))
    };
    state.volumes().filter_map(explain).collect()
}

/// Call this before a user replaces a volume's current copy. If that copy is lost, the failed
/// replicas that mount it get a new task, whatever their restart policy says: they have probably
/// failed with their disk.
pub(super) fn start_failed_users(tx: &mut Tx<'_>, name: &String) {
    if !tx.volume(name).is_some_and(|volume| is_lost(tx, volume)) {
        return;
    }
    let services = Group::of(tx, [name]).services(tx).into_iter();
    let services = Vec::from_iter(services.filter(|service| !service.runs_once()).cloned());
    let is_failed_user = |task: &Task| task.has_failed() && task.local_volumes().contains(name);
    for service in services {
        orchestrate::start_ended(tx, &service, is_failed_user);
    }
}

/// Whether its node has no such volume at all, and is about to report that as a fault.
fn is_missing(state: &State, volume: &Volume) -> bool {
    let owner = volume.owner().and_then(|id| state.node(id));
    let mut current = volume.current.iter();
    current.any(|copy| copy.status == CopyStatus::Present)
        && volume.size.is_some()
        && owner.is_some_and(|node| node.reports_copies() && !node.has_volume(&volume.name))
}

/// A volume that keeps this one from being recovered, because they must be on one node: it has no
/// source, or would be on another node than this one's copy.
pub fn blocker(state: &State, name: &String, sources: &BTreeMap<String, Source>) -> Option<String> {
    let node = match sources.get(name)? {
        Source::Copy(copy) => Some(&copy.place.node),
        Source::Snapshot => None,
        Source::Nothing => return None,
    };
    let is_elsewhere = |other: &NodeId| node.is_some_and(|node| node != other);
    let group = Group::of(state, [name]);
    let mut others = group.volumes().filter(|other| other.owner().is_some());
    let blocker = others.find(|other| match sources.get(&other.name) {
        Some(Source::Nothing) => true,
        Some(Source::Snapshot) => false,
        Some(Source::Copy(copy)) => is_elsewhere(&copy.place.node),
        None => other.owner().is_some_and(is_elsewhere),
    });
    blocker.map(|other| other.name.clone())
}

/// The best source of each of the `lost` volumes. `snapshots` has the time of the snapshot that a
/// restore of each would take. Copies go before snapshots only if one node has a copy of each
/// volume of the group. The volumes of one task never get both kinds: a database's files and its
/// log must not be from different times.
pub fn best_sources(
    state: &State,
    lost: &[&Arc<Volume>],
    snapshots: &BTreeMap<String, Timestamp>,
) -> BTreeMap<String, Source> {
    let names = BTreeSet::from_iter(lost.iter().map(|volume| &volume.name));
    let mut sources = BTreeMap::new();
    for volume in lost {
        if sources.contains_key(&volume.name) {
            continue;
        }
        let group = Group::of(state, [&volume.name]);
        let (members, intact): (Vec<_>, Vec<_>) =
            (group.volumes()).partition(|member| names.contains(&member.name));
        let home = intact.iter().find_map(|member| member.owner());
        let copies = best_copies(state, &members, home).unwrap_or_default();
        let are_all_newer = are_newer(&copies, &members, snapshots);
        let mut copies = BTreeMap::from_iter(members.iter().map(|member| &member.name).zip(copies));
        for part in Group::split_by_task(members) {
            let own = Vec::from_iter(part.iter().filter_map(|member| copies.remove(&member.name)));
            let has_data = are_all_newer || own.iter().any(|copy| !copy.is_empty);
            let chosen = match has_data && are_newer(&own, &part, snapshots) {
                true => own.into_iter().map(Source::Copy).collect(),
                false => fallback(state, &part, snapshots),
            };
            sources.extend(part.iter().map(|member| member.name.clone()).zip(chosen));
        }
    }
    sources
}

/// Whether the oldest of the volumes' copies is at least as new as the oldest of their snapshots.
/// The age of a copy without a snapshot does not count.
fn are_newer(
    copies: &[Survivor],
    members: &[&Arc<Volume>],
    snapshots: &BTreeMap<String, Timestamp>,
) -> bool {
    let times = members
        .iter()
        .map(|member| snapshots.get(&member.name).copied());
    let oldest_snapshot = times.clone().flatten().min();
    let mut pairs = copies.iter().zip(times);
    !copies.is_empty() && pairs.all(|(copy, time)| time.is_none() || copy.as_of >= oldest_snapshot)
}

/// The snapshots of one task's volumes, or any copies if none of them has a snapshot.
fn fallback(
    state: &State,
    members: &[&Arc<Volume>],
    snapshots: &BTreeMap<String, Timestamp>,
) -> Vec<Source> {
    let is_any_saved = members
        .iter()
        .any(|member| snapshots.contains_key(&member.name));
    let source = |member: &&Arc<Volume>| {
        if snapshots.contains_key(&member.name) {
            Source::Snapshot
        } else if is_any_saved {
            Source::Nothing
        } else {
            let alone = best_copies(state, &[member], None).and_then(|mut own| own.pop());
            alone.map_or(Source::Nothing, Source::Copy)
        }
    };
    members.iter().map(source).collect()
}

fn oldest(copies: &[Survivor]) -> Option<Timestamp> {
    copies.iter().map(|copy| copy.as_of).min().flatten()
}

/// One copy of each volume, on the node whose oldest one is the newest.
fn best_copies(
    state: &State,
    members: &[&Arc<Volume>],
    home: Option<&NodeId>,
) -> Option<Vec<Survivor>> {
    let all = Vec::from_iter(members.iter().map(|member| survivors(state, member)));
    let nodes = all.first()?.iter().map(|copy| &copy.place.node);
    let nodes = nodes.filter(|node| home.is_none_or(|home| home == *node));
    let complete_sets = nodes.filter_map(|node| {
        let newest = all.iter().map(|copies| {
            let here = copies.iter().filter(|copy| copy.place.node == *node);
            here.max_by_key(|copy| copy.as_of).cloned()
        });
        newest.collect::<Option<Vec<Survivor>>>()
    });
    // One volume of several may well be empty, but not all of them.
    let with_data = complete_sets.filter(|copies| copies.iter().any(|copy| !copy.is_empty));
    with_data.max_by_key(|copies| oldest(copies))
}

/// The copies that have a volume's data. One that a user has replaced does not count.
fn survivors(state: &State, volume: &Volume) -> Vec<Survivor> {
    let seen = volume_binding::sightings(state, &volume.name);
    let old = volume.old_copies.iter();
    let old = old.filter(|old| old.fate != Fate::Deleted);
    let listed = old.map(|old| (&old.id, &old.place, Some(old)));
    let current = (volume.current.iter()).map(|copy| (&copy.id, &copy.place, None));
    let survivors = listed.chain(current).filter_map(|(id, place, old)| {
        let node = state
            .node(&place.node)
            .filter(|node| node.provides_volumes())?;
        let mut here = seen.iter().filter(|sighting| sighting.node.id == node.id);
        let copy = here.find(|sighting| sighting.copy.id == *id);
        if old.is_some() && copy.is_some_and(|sighting| sighting.is_test_data(state)) {
            return None;
        }
        let moved = old.filter(|old| matches!(old.fate, Fate::Moved { .. }));
        let is_usable = match copy.map(|sighting| sighting.copy) {
            None => moved.is_some() && !node.reports_copies(),
            Some(copy) => {
                let is_replaced = volume.lineage().is_some_and(|lineage| {
                    lineage.supersedes(id, copy.generation())
                        && copy.timeline() != Some(&lineage.timeline.id)
                });
                !copy.is_staged() && (moved.is_some() || !is_replaced)
            }
        };
        let as_of = copy.and_then(|sighting| sighting.copy.as_of);
        is_usable.then(|| Survivor {
            id: id.clone(),
            place: place.clone(),
            is_empty: copy.is_some_and(|sighting| sighting.copy.is_empty),
            as_of: as_of.or(moved.map(|old| old.since)),
        })
    });
    survivors.collect()
}
