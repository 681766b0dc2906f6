//! Whether the leader may replace a group's volumes by their last backups or by older copies.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::time::Timestamp;
use crate::objects::Volume;
use crate::objects::lease::Loss;
use crate::objects::lineage::Origin;
use crate::objects::node::{Availability, NodeState};
use crate::objects::options::volumes::{RECOVER_MAX_LOSS, Recover};
use crate::objects::volume::{Fate, Snapshot};
use crate::store::State;
use crate::volumes::volume_binding::{Group, possible_writer, unattended_owner};

/// How long a new schedule or timeline may wait for its first backup without being a problem.
const FIRST_BACKUP_TIMEOUT: Duration = Duration::from_mins(10);

/// Why a group's backups are not restored now. The end of its lease is no condition: the download
/// may begin before it.
pub(super) fn obstacle(state: &State, group: &Group) -> Option<String> {
    let of_backup = group.volumes().find_map(|volume| {
        let lease = volume.current_lease()?;
        backup_obstacle(volume, lease.end()?, lease.terms.max_loss)
    });
    outage_obstacle(state, group)
        .or(of_backup)
        .or_else(|| separate_backups(group))
}

/// Why a group is not recovered now from any source.
pub(super) fn outage_obstacle(state: &State, group: &Group) -> Option<String> {
    let mut placed = group.volumes().filter(|volume| volume.current.is_some());
    let owners = BTreeSet::from_iter(group.volumes().filter_map(|volume| volume.owner()));
    if owners.len() > 1 {
        return Some("the volumes of its tasks are on different nodes".to_owned());
    }
    placed
        .find_map(|volume| volume_obstacle(state, volume))
        .or_else(|| unfenced_task(state, group))
        .or_else(|| mass_outage(state))
}

/// Why a volume whose node is up would not be recovered if that were lost now.
pub fn recovery_gap(state: &State, volume: &Volume, now: Timestamp) -> Option<String> {
    let lease = volume
        .current_lease()
        .filter(|lease| lease.revocation.is_none())?;
    let managers = state.nodes().filter(|node| node.manager.is_some()).count();
    if managers < Recover::MIN_MANAGERS {
        return Some("the cluster has fewer than three managers".to_owned());
    }
    let group = Group::of(state, [&volume.name]);
    let of_group = unfenced_task(state, &group).or_else(|| separate_backups(&group));
    if of_group.is_some() || awaits_first_backup(volume, now) {
        return of_group;
    }
    backup_obstacle(volume, now + lease.terms.after, lease.terms.max_loss)
}

/// Whether a schedule or a timeline is only minutes old, and its first backup is about to come.
fn awaits_first_backup(volume: &Volume, now: Timestamp) -> bool {
    let Some((plan, timeline)) = volume.backups.plan.as_ref().zip(volume.timeline()) else {
        return false;
    };
    let began_at = plan.since.max(timeline.began_at);
    let is_coming =
        |deadline| volume.operation.is_some() || !volume.is_present() || plan.next_at <= deadline;
    last_backup(volume).is_none()
        && volume.backups.error.is_none()
        && began_at
            .awaited(FIRST_BACKUP_TIMEOUT, now)
            .is_some_and(is_coming)
}

/// What a restore of the last backup that is committed now gives up.
pub(super) fn loss(volume: &Volume, now: Timestamp) -> Option<Loss> {
    let from = last_backup(volume)?.taken_at;
    let mut old_copies = volume.old_copies.iter();
    let newer = old_copies.rfind(|old| matches!(old.fate, Fate::Moved { .. }) && old.since > from);
    Some(Loss {
        newer_copy_on: newer.map(|old| old.place.hostname.clone()),
        ..loss_since(volume, from, now)?
    })
}

/// What a recovery gives up whose source has every write from before `from`.
pub(super) fn loss_since(volume: &Volume, from: Timestamp, now: Timestamp) -> Option<Loss> {
    Some(Loss {
        recovered_at: now,
        hostname: volume.current.as_ref()?.place.hostname.clone(),
        from,
        until: volume.current_lease()?.end()?,
        adopted_on: None,
        newer_copy_on: None,
    })
}

/// The last backup, unless it is of data that has been replaced since.
pub(crate) fn last_backup(volume: &Volume) -> Option<&Snapshot> {
    let (last, timeline) = (volume.backups.last.as_ref()?, volume.timeline()?);
    let is_origin = matches!(
        &timeline.origin,
        Origin::Restored { snapshot: Some(id) } if last.id.starts_with(id)
    );
    (is_origin || last.timeline.as_ref() == Some(&timeline.id)).then_some(last)
}

fn volume_obstacle(state: &State, volume: &Volume) -> Option<String> {
    let place = &volume.current.as_ref()?.place;
    let host = &place.hostname;
    let Some(lease) = volume.current_lease() else {
        return Some("automatic recovery was turned off".to_owned());
    };
    let Some(revocation) = &lease.revocation else {
        return Some(format!("{host} is back"));
    };
    let node = state.node(&place.node);
    // Such a node has reported the loss itself, and reports the end of its tasks.
    let is_up = node.is_some_and(|node| node.may_serve());
    if revocation.is_canceled {
        Some("it was canceled".to_owned())
    } else if volume.is_unverified {
        Some("the cluster was restored, so a newer copy may exist".to_owned())
    } else if is_up && (lease.is_enforced || possible_writer(state, volume).is_none()) {
        None
    } else if !lease.is_enforced {
        Some(format!(
            "{host} has not confirmed its lease, so its tasks may still be writing"
        ))
    } else if is_up {
        Some(format!("{host} may still run its tasks"))
    } else if node.is_some_and(|node| node.status.state == NodeState::Unreachable) {
        Some(format!("{host} is being probed"))
    } else {
        unattended_owner(state, volume)
    }
}

fn backup_obstacle(volume: &Volume, lease_end: Timestamp, max_loss: Duration) -> Option<String> {
    let name = &volume.name;
    let Some(last) = last_backup(volume) else {
        return Some(format!("volume {name} has no backup of its current data"));
    };
    (lease_end.since(last.taken_at) > max_loss).then(|| {
        format!(
            "the last backup of volume {name}, from {}, is too old for \
             {RECOVER_MAX_LOSS}={max_loss:?}",
            last.taken_at.to_utc_text()
        )
    })
}

fn unfenced_task(state: &State, group: &Group) -> Option<String> {
    let mut live = group
        .tasks(state)
        .into_iter()
        .filter(|task| task.occupies_node());
    live.find_map(|task| {
        let part = state.fencing_obstacle(task)?;
        let service = &state.service(task.service()?)?.spec.name;
        Some(format!(
            "a lease cannot silence {service}, because of {part}"
        ))
    })
}

fn separate_backups(group: &Group) -> Option<String> {
    let saved = group
        .volumes()
        .filter_map(|own| Some((own, last_backup(own)?.taken_at)));
    saved.clone().find_map(|(volume, time)| {
        let (other, _) = saved.clone().find(|(other, other_time)| {
            *other_time != time
                && volume
                    .users
                    .iter()
                    .any(|user| other.users.iter().any(|its| its.service == user.service))
        })?;
        Some(format!(
            "volumes {} and {} were not saved together, so give their services the same \
                 backup labels",
            volume.name, other.name
        ))
    })
}

/// The data of many nodes is not lost at once; their network or their power is.
fn mass_outage(state: &State) -> Option<String> {
    let nodes = || {
        state
            .nodes()
            .filter(|node| node.spec.availability != Availability::Drain)
    };
    let (down, all) = (
        nodes().filter(|node| !node.provides_volumes()).count(),
        nodes().count(),
    );
    (down > 1 && 2 * down >= all).then(|| {
        format!("{down} of {all} nodes are down, so drain or remove those that are lost for good")
    })
}
