//! Decides which volumes a node's idle container mounts, so that the engine prunes none of them.

use std::collections::BTreeSet;

use crate::cluster::dispatch::Assignment;
use crate::objects::task::TaskOwner;
use crate::tasks::task_state::DesiredState;

/// All tracked volumes, and the others of services that can sleep. Those are held while the service
/// is awake too, so that falling asleep leaves no gap. The engine may not have all of them.
pub fn volumes_to_hold(assignment: &Assignment) -> BTreeSet<String> {
    let mut wanted = BTreeSet::from_iter(assignment.volumes.keys().cloned());
    let gates = assignment.network.sleep.values();
    let sleepers = BTreeSet::from_iter(gates.flat_map(|gate| &gate.services));
    for task in &assignment.tasks {
        let can_sleep =
            matches!(&task.owner, TaskOwner::Service { name, .. } if sleepers.contains(name));
        let is_over = task.status.state.is_terminal() && !task.has_slept;
        if can_sleep && !is_over && task.desired != DesiredState::Remove {
            wanted.extend(task.local_volumes());
        }
    }
    wanted
}
