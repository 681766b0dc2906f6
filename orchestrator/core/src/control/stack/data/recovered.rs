//! Finds the anonymous volumes that have come back without their project's record.
//!
//! The backup of a cluster may be older than a project's last `down` and `up`, which gave those
//! volumes new names.

use orch_project::labels::{generation_of, owner_of_anonymous};

use crate::base::planted::{self, Fault};
use crate::control::stack::current_stack;
use crate::objects::Stack;
use crate::objects::lineage::Origin;
use crate::store::State;

/// A stack as a client needs it to prepare a deployment.
pub fn stack_with_recovered_volumes(state: &State, name: &str) -> Stack {
    let mut stack = current_stack(state, name);
    let record = &mut stack.record;
    let mut unowned = Vec::from_iter(state.volumes().filter(|volume| {
        let origin = volume.timeline().map(|timeline| &timeline.origin);
        matches!(origin, Some(Origin::Restored { .. }))
            && !record.volumes.contains_key(&volume.name)
            && !planted::is(Fault::IgnoreRecoveredVolumes)
    }));
    // The generation with the newest data is inserted last.
    unowned.sort_by_key(|volume| volume.backups.last.as_ref().map(|last| last.taken_at));
    for volume in unowned {
        if let Some(key) = owner_of_anonymous(&volume.name, name)
            && let Some(generation) = generation_of(&volume.name, name)
            && record.name_of(key).is_none()
            && !record.restored.contains(key)
        {
            record
                .recovered
                .insert(key.to_owned(), generation.to_owned());
        }
    }
    stack
}
