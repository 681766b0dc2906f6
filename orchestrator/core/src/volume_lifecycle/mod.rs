//! Decides where tracked volumes are, and moves them, backs them up and restores them.
//!
//! | Module | Subject |
//! |---|---|
//! | `tracking` | which volumes have a record, their users and their first node |
//! | `rebuild` | corrects a record by the copies that nodes report |
//! | `moves` | when a move begins, and where it goes |
//! | `backups` | when a backup begins, and what a restore fetches |
//! | `repositories` | which repositories are known, and which one a volume uses |
//! | `operations` | the phases, the commit and the abort |
//! | `queue` | users' requests that wait for another operation |
//! | `recovery` | the best source of a volume that is lost |
//! | `leases` | the leases of volumes with automatic recovery |
//! | `eligibility`, `automatic` | whether the leader may recover a volume, and its attempts |
//! | `copies` | the nodes' reports about copies, and the deletion of old ones |
//! | `warnings` | the data that a drain or the removal of a node would leave behind |
//!
//! Stopping and replacing the tasks is up to `orchestrate::relocate`.

mod automatic;
mod backups;
mod copies;
mod eligibility;
mod leases;
mod moves;
mod operations;
mod queue;
mod rebuild;
pub mod recovery;
mod repositories;
#[cfg(test)]
mod tests;
mod tracking;
mod warnings;

pub use crate::objects::operation::RestoreRequest;
pub(crate) use backups::find_repository;
pub use backups::{backup_deadline, pause_warning, read_repository};
pub(crate) use eligibility::last_backup;
pub use eligibility::recovery_gap;
pub(crate) use leases::change_revocation;
pub use leases::{LeaseTimer, grants};
pub(crate) use operations::{abort_stuck, other_user};
pub(crate) use queue::{begin, cancel, enqueue};
pub(crate) use rebuild::distrust_records;
pub use repositories::{default_repository, named_repositories};
pub(crate) use tracking::{ensure_record, obstacle, track};
pub use warnings::{Departure, left_behind, users_by_volume};

use std::collections::BTreeSet;

use crate::alarm::{Alarm, Clockwork};
use crate::ids::{CopyId, NodeId};
use crate::objects::Volume;
use crate::objects::operation::{CopyEvent, VolumeReport};
use crate::refusal::ControlError;
use crate::scope::Scope;
use crate::store::{State, Tx};
use crate::time::Timestamp;
use crate::volume_binding::Group;

/// Runs before the orchestrators, which leave a task alone while its volumes are being moved.
/// Returns when a complete pass is needed again. Every such time is in a volume's record, and a
/// change of a record leads to a complete pass.
pub(crate) fn run(tx: &mut Tx<'_>, scope: &Scope, clockwork: Clockwork) -> Option<Timestamp> {
    let mut alarm = Alarm::default();
    track(tx, scope);
    let names = names(tx, scope);
    let mut followed = BTreeSet::new();
    for name in &names {
        if !followed.contains(name) {
            let group = Group::of(tx, [name]);
            leases::follow(tx, &group);
            followed.extend(group.volumes().map(|volume| volume.name.clone()));
        }
    }
    operations::advance(tx);
    names.iter().for_each(|name| queue::advance(tx, name));
    for name in names {
        automatic::consider(tx, &name, &mut alarm);
        moves::consider(tx, &name, &mut alarm);
        let expiry = tx
            .volume(&name)
            .and_then(|volume| tracking::outcome_expiry(volume));
        if let Some(expiry) = expiry.filter(|expiry| *expiry > tx.now()) {
            alarm.set(expiry);
        }
        if clockwork == Clockwork::Runs {
            backups::follow_schedule(tx, &name, &mut alarm);
            copies::expire(tx, &name, &mut alarm);
        }
    }
    alarm.earliest
}

/// Stores a node's reports. Ignores those about other nodes' copies and about earlier phases.
pub fn report(tx: &mut Tx<'_>, node: &NodeId, reports: Vec<VolumeReport>) {
    for (name, id) in deleted_copies(&reports) {
        copies::forget_sighting(tx, node, name, id);
    }
    for report in reports {
        match report {
            VolumeReport::Copy { name, id, event } => copies::report(tx, node, (&name, id), event),
            VolumeReport::Operation { id, phase, event } => {
                operations::report(tx, node, (&id, phase), event);
            }
            VolumeReport::LeaseEnforced { name, id } => leases::confirm(tx, node, &name, &id),
            VolumeReport::Retention { name, error } => {
                repositories::report_retention(tx, node, &name, error);
            }
        }
    }
}

/// The copies that are gone. One that is also reported as found has refused its deletion.
fn deleted_copies(reports: &[VolumeReport]) -> BTreeSet<(&String, &CopyId)> {
    let mut deleted = BTreeSet::new();
    for report in reports {
        if let VolumeReport::Copy { name, id, event } = report {
            if *event == CopyEvent::Deleted {
                deleted.insert((name, id));
            } else if *event == CopyEvent::Found {
                deleted.remove(&(name, id));
            }
        }
    }
    deleted
}

/// Whether the changes since `before` matter for decisions. Progress and sizes do not.
pub(crate) fn has_changed(before: &State, state: &State) -> bool {
    let is_same_volume = |old: &Volume, new: &Volume| {
        *new == Volume {
            meta: new.meta,
            size: new.size,
            ..old.clone()
        }
    };
    let mut volumes = state.changed_volumes(before);
    let mut operations = state.changed_operations(before);
    volumes.any(|change| !change.is_alike(is_same_volume))
        || operations.any(|change| {
            !change.is_alike(|a, b| (a.phase, a.staging_node()) == (b.phase, b.staging_node()))
        })
}

/// The tracked volumes of the scope's services, also of those that are gone.
fn names(state: &State, scope: &Scope) -> BTreeSet<String> {
    match scope {
        Scope::All => state.volumes().map(|volume| volume.name.clone()).collect(),
        Scope::Only(units) => {
            let services = units.iter().filter_map(|unit| unit.service());
            let volumes = services.flat_map(|id| state.volumes_of(id));
            volumes.map(|volume| volume.name.clone()).collect()
        }
    }
}

/// Changes a volume's record, and stores it if it differs.
fn change(tx: &mut Tx<'_>, name: &str, edit: impl FnOnce(&State, &mut Volume)) {
    let Some(old) = tx.volume_by_name(name) else {
        return;
    };
    let mut volume = Volume::clone(old);
    edit(tx, &mut volume);
    if volume != **old {
        tx.put(volume);
    }
}

/// The record of a volume that a user has named.
pub(crate) fn find(state: &State, name: &str) -> Result<Volume, ControlError> {
    match state.volume_by_name(name) {
        Some(volume) => Ok(Volume::clone(volume)),
        None if state.nodes().any(|node| node.has_volume(name)) => {
            Err(ControlError::FailedPrecondition(format!(
                "volume {name} is not tracked: give its service the label orch.volumes=move or \
                 orch.volumes=wait"
            )))
        }
        None => Err(ControlError::not_found("volume", name)),
    }
}

/// Why nothing else can be done with a volume now.
pub(crate) fn busy(state: &State, volume: &Volume) -> Option<String> {
    let operation = state.operation(volume.operation.as_ref()?)?;
    let (name, kind) = (&volume.name, operation.kind().as_str());
    Some(format!(
        "a {kind} of volume {name} is in progress: wait for it, or run \"orchctl volume cancel \
         {name}\""
    ))
}

/// Why a volume's node cannot copy it now.
fn unreadable(state: &State, volume: &Volume) -> Option<String> {
    let node = volume.owner().and_then(|id| state.node(id));
    let unfit = node.and_then(|node| node.unfit.as_ref());
    let reason = crate::volume_binding::unavailability(state, volume)
        .or_else(|| Some(format!("its node is unfit: {}", unfit?.cause)))
        .or_else(|| (!volume.is_present()).then(|| "no task has used it yet".to_owned()));
    busy(state, volume).or_else(|| Some(format!("volume {}: {}", volume.name, reason?)))
}
