//! Decides which volumes a node's idle container mounts, so that the engine prunes none of them.
//!
//! A volume is held for as long as its service can sleep, also while that is awake. So falling
//! asleep and waking change nothing, and leave no gap. The volumes of a stopped project are held
//! too.

use std::collections::BTreeSet;

use crate::cluster::dispatch::Assignment;
use crate::objects::task::TaskOwner;
use crate::tasks::task_state::{DesiredState, TaskState};

/// The volumes to hold, given those that are `held` now. The engine may not have all of them.
pub fn volumes_to_hold(assignment: &Assignment, held: &BTreeSet<String>) -> BTreeSet<String> {
    let gates = assignment.network.sleep.values();
    let sleepers = BTreeSet::from_iter(gates.flat_map(|gate| &gate.services));
    let stopped = assignment
        .volumes
        .values()
        .filter(|volume| volume.has_stopped_user);
    let mut wanted = BTreeSet::from_iter(stopped.map(|volume| volume.name.clone()));
    if sleepers.is_empty() && held.is_empty() {
        return wanted;
    }
    let (mut needed, mut mounted) = (BTreeSet::new(), BTreeSet::new());
    // A node with an old copy has the record, but no task.
    for volume in assignment.volumes.values() {
        if !volume.users.is_empty() {
            needed.insert(volume.name.clone());
            if volume
                .required_by
                .iter()
                .any(|name| sleepers.contains(name))
            {
                wanted.insert(volume.name.clone());
            }
        }
    }
    for task in &assignment.tasks {
        let is_over = task.status.state.is_terminal() && !task.has_slept;
        if is_over || task.desired == DesiredState::Remove {
            continue;
        }
        if matches!(&task.owner, TaskOwner::Service { name, .. } if sleepers.contains(name)) {
            wanted.extend(task.local_volumes());
        } else if task.is_wanted() && task.status.state == TaskState::Running {
            mounted.extend(task.local_volumes());
        } else {
            needed.extend(task.local_volumes());
        }
    }
    // A service that no longer sleeps may have yet to start.
    let waiting = needed.difference(&mounted);
    wanted.extend(waiting.filter(|name| held.contains(*name)).cloned());
    wanted
}
