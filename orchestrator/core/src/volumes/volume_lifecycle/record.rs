//! Finds and changes the record of a volume, and says what it waits for.

use std::collections::BTreeSet;

use crate::base::alarm::Alarm;
use crate::base::refusal::ControlError;
use crate::base::scope::{Scope, Unit};
use crate::objects::Volume;
use crate::store::{State, Tx};

/// What a volume can wait for that depends on volumes and services outside of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Need {
    /// A node with room for its tasks and for another move.
    Target,
    /// The end of the operation that creates its repository, or of other backups that go first.
    Repository,
    /// The end of the operations on the volume that it is copied from.
    CloneSource,
}

/// When a volume must be looked at again even if its group does not change.
#[derive(Default)]
pub(super) struct Waits {
    pub alarm: Alarm,
    pub needs: Vec<Need>,
}

/// The volumes of a scope, and the tracked volumes of its services, also of those that are gone.
pub(super) fn names(state: &State, scope: &Scope) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let Scope::Only(units) = scope else {
        names.extend(state.volumes().map(|volume| volume.name.clone()));
        names.extend(
            state
                .operations()
                .flat_map(|operation| operation.subjects())
                .cloned(),
        );
        return names;
    };
    for unit in units {
        match unit {
            Unit::Service(id) => {
                names.extend(state.volumes_of(id).map(|volume| volume.name.clone()))
            }
            Unit::Volume(name) => names.extend([name.clone()]),
            Unit::Container(_) | Unit::FloatingIps => {}
        }
    }
    names
}

/// Changes a volume's record, and stores it if it differs.
pub(super) fn change(tx: &mut Tx<'_>, name: &str, edit: impl FnOnce(&State, &mut Volume)) {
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
                 orch.volumes=wait. A project's directory is tracked shortly after a task has \
                 written to it, or at once if x-orch.data lists it"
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
pub(super) fn unreadable(state: &State, volume: &Volume) -> Option<String> {
    let node = volume.owner().and_then(|id| state.node(id));
    let unfit = node.and_then(|node| node.unfit.as_ref());
    let reason = crate::volumes::volume_binding::unavailability(state, volume)
        .or_else(|| Some(format!("its node is unfit: {}", unfit?.cause)))
        .or_else(|| (!volume.is_present()).then(|| "no task has used it yet".to_owned()));
    busy(state, volume).or_else(|| Some(format!("volume {}: {}", volume.name, reason?)))
}
