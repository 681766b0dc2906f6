//! Finds the anonymous volumes that have come back without their project's record.
//!
//! The backup of a cluster may be older than a project, or than its last `down` and `up`. Its next
//! `up` would take those volumes for leftovers, and begin empty ones.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::labels::{generation_of, owner_of_anonymous};

use crate::base::planted::{self, Fault};
use crate::base::time::Timestamp;
use crate::control::stack::current_stack;
use crate::objects::lineage::Origin;
use crate::objects::{Stack, Volume};
use crate::store::State;

/// A stack as a client needs it to prepare a deployment.
pub fn stack_with_recovered_volumes(state: &State, name: &str) -> Stack {
    let mut stack = current_stack(state, name);
    let record = &mut stack.record;
    let (mut newest, mut known) = (BTreeMap::<&str, &Volume>::new(), BTreeSet::new());
    for volume in state.volumes() {
        let Some(key) = owner_of_anonymous(&volume.name, name) else {
            continue;
        };
        if record.volumes.contains_key(&volume.name) {
            known.insert((key, generation_of(&volume.name, name)));
        }
        if newest
            .get(key)
            .is_none_or(|other| data_time(other) < data_time(volume))
        {
            newest.insert(key, volume);
        }
    }
    for (key, volume) in newest {
        let generation = generation_of(&volume.name, name);
        let origin = volume.timeline().map(|timeline| &timeline.origin);
        if matches!(origin, Some(Origin::Restored { .. }))
            && !known.contains(&(key, generation))
            && record.name_of(key).is_none()
            && !record.restored.contains(key)
            && !planted::is(Fault::IgnoreRecoveredVolumes)
        {
            record
                .recovered
                .insert(key.to_owned(), generation.unwrap_or_default().to_owned());
        }
    }
    stack
}

/// A time at which a volume had the data of its service.
fn data_time(volume: &Volume) -> Timestamp {
    let last = volume.backups.last.as_ref();
    last.map_or(volume.meta.created_at, |last| last.taken_at)
}
