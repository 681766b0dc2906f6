//! Decides where tracked volumes are, and moves them, backs them up and restores them.
//!
//! | Module | Subject |
//! |---|---|
//! | `record` | finds and changes a volume's record |
//! | `tracking` | which volumes have a record, their users and their first node |
//! | `rebuild` | corrects a record by the copies that nodes report |
//! | `switch`, `replacement` | how a volume gets another copy, whatever the cause; the change of its record |
//! | `restores`, `kept` | the switches to snapshots, and the copies that one can return to |
//! | `replaced`, `archives` | the restore points, and the uploads of their copies |
//! | `moves` | when a move begins, and where it goes |
//! | `backups`, `timing` | how a backup begins; when one is due |
//! | `coverage`, `checkpoints` | which data a project has; its backups from one instant |
//! | `clones`, `clone_placement` | new volumes with the data of others, and their node |
//! | `first_backup` | the check of a new repository, and the backup that follows it |
//! | `verification`, `checks` | when a snapshot is read back; the operations of these two |
//! | `history` | what the record keeps of backups, restores and removals |
//! | `defaults`, `inherited` | the default snapshot among repositories; those of other writers |
//! | `recovery_plan` | what `volume recover` does with each volume |
//! | `repositories` | which repositories are known, and which one a volume uses |
//! | `operations`, `conditions` | the phases, the commit and the abort; when each is due |
//! | `project` | the backups and restores of a whole project |
//! | `queue` | users' requests that wait for another operation |
//! | `recovery` | the best source of a volume that is lost |
//! | `leases` | the leases of volumes with automatic recovery |
//! | `eligibility`, `automatic` | whether the leader may recover a volume, and its attempts |
//! | `new_secrets` | the check of a repository's secret before its first backup |
//! | `adoption` | an automatic recovery from copies that are newer than the backups |
//! | `copies` | the nodes' reports about copies, and the deletion of old ones |
//! | `warnings` | the data that a drain or the removal of a node would leave behind |
//!
//! Stopping and replacing the tasks is up to `orchestrate::relocate`.

mod adoption;
mod archives;
mod automatic;
mod backups;
pub(crate) mod checkpoints;
mod checks;
mod clone_placement;
pub(crate) mod clones;
mod conditions;
mod copies;
pub(crate) mod coverage;
pub mod defaults;
mod eligibility;
mod first_backup;
mod history;
pub mod inherited;
pub(crate) mod kept;
mod leases;
mod moves;
mod new_secrets;
mod operations;
pub(crate) mod project;
mod queue;
mod rebuild;
mod record;
pub mod recovery;
pub mod recovery_plan;
pub(crate) mod replaced;
mod replacement;
mod repositories;
mod restores;
mod switch;
#[cfg(test)]
mod tests;
mod timing;
mod tracking;
mod users;
mod verification;
mod warnings;

pub use crate::objects::operation::RestoreRequest;
pub(crate) use backups::find_repository;
pub use backups::read_repository;
pub(crate) use eligibility::last_backup;
pub use eligibility::recovery_gap;
pub(crate) use first_backup::accept_without_backup;
pub use first_backup::describe_passed_over;
pub(crate) use leases::change_revocation;
pub use leases::{LeaseTimer, grants};
pub(crate) use new_secrets::{check_backup_target, check_new_file};
pub(crate) use operations::abort_stuck;
pub(crate) use queue::{begin, cancel, enqueue, withdraw_unrequested_backups};
pub(crate) use rebuild::distrust_records;
pub(crate) use record::{Need, busy, find};
use record::{Waits, names};
pub(crate) use replacement::Initiator;
pub use repositories::{default_repository, named_repositories};
pub(crate) use switch::{Source, Switch};
pub use timing::{backup_deadline, pause_warning};
pub(crate) use tracking::{ensure_record, obstacle, track, track_first_writes};
pub use users::users_by_volume;
pub use verification::running_verification;
pub(crate) use verification::verify;
pub use warnings::{Departure, left_behind};

use std::collections::BTreeSet;

use crate::base::alarm::{Alarms, Clockwork};
use crate::base::ids::{CopyId, NodeId};

use crate::base::scope::{Scope, Unit};

use crate::objects::operation::{CopyEvent, VolumeReport};
use crate::store::{ObjectKey, Tx};
use crate::volumes::volume_binding::Group;

/// Runs before the orchestrators, which leave a task alone while its volumes are being moved.
/// Returns what volumes wait for.
pub(crate) fn run(
    tx: &mut Tx<'_>,
    scope: &Scope,
    clockwork: Clockwork,
    alarms: &mut Alarms,
) -> Vec<(Unit, Need)> {
    let mut needs = Vec::new();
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
    operations::advance(tx, &names);
    for name in &names {
        clones::place(tx, name);
        first_backup::plan(tx, name);
        let need = queue::advance(tx, name);
        needs.extend(need.map(|need| (Unit::Volume(name.clone()), need)));
    }
    for name in names.iter().cloned() {
        let mut waits = Waits::default();
        automatic::consider(tx, &name, &mut waits.alarm);
        moves::consider(tx, &name, &mut waits);
        let expiry = tx
            .volume(&name)
            .and_then(|volume| tracking::outcome_expiry(volume));
        if let Some(expiry) = expiry.filter(|expiry| *expiry > tx.now()) {
            waits.alarm.set(expiry);
        }
        if clockwork == Clockwork::Runs {
            first_backup::follow(tx, &name, &mut waits);
            timing::follow_schedule(tx, &name, &mut waits);
            verification::follow_schedule(tx, &name, &mut waits.alarm);
            copies::expire(tx, &name, &mut waits.alarm);
            archives::follow(tx, &name, &mut waits.alarm);
            replaced::expire_in_time(tx, &name, &mut waits.alarm);
            checkpoints::watch(tx, &name, &mut waits.alarm);
        }
        history::follow_readers(tx, &name);
        let unit = Unit::Volume(name);
        if let Some(at) = waits.alarm.earliest {
            alarms.add_to(&unit, at);
        }
        needs.extend(waits.needs.into_iter().map(|need| (unit.clone(), need)));
    }
    // Last, so that many branches do not keep their source from its backups and moves.
    for name in names {
        let need = clones::advance(tx, &name);
        needs.extend(need.map(|need| (Unit::Volume(name), need)));
    }
    needs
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
            VolumeReport::RemovalRequested { name } => grant_removal(tx, node, name),
            VolumeReport::Retention { name, error } => {
                repositories::report_retention(tx, node, &name, error);
            }
        }
    }
}

/// Lets a node delete a volume that no service uses and no other node has. An old copy elsewhere
/// would bring deleted data back.
fn grant_removal(tx: &mut Tx<'_>, node: &NodeId, name: String) {
    let is_removable = tx.volume(&name).is_some_and(|volume| {
        volume.nodes().all(|other| other == node)
            && volume.operation.is_none()
            && !volume.is_unverified
    });
    if is_removable && users_by_volume(tx, [name.as_str()]).is_empty() {
        remove_record(tx, name);
    }
}

/// Forgets a volume whose copies are about to be deleted.
pub(crate) fn remove_record(tx: &mut Tx<'_>, name: String) {
    crate::volumes::volume_binding::drop_claims(tx, &name);
    history::note_removal(tx, &name);
    tx.remove(ObjectKey::Volume(name));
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
