//! Volumes on a node whose orchd answers, but whose engine or disk has failed.
//!
//! Such a node may be unable to stop a task. So its volumes are replaced only when each task is
//! proven gone, or is fenced by a lease that has run out. The reverse, a host that answers without
//! its orchd, keeps its volumes too.

use std::sync::Arc;

use super::group::Group;
use crate::objects::node::StorageFault;
use crate::objects::{Task, Volume};
use crate::store::State;
use crate::volumes::lease::is_member;

/// Whether a lasting fault of its node keeps a volume's tasks from working. Tasks outlive their
/// engine, and a recovery would lose their writes for nothing while all of them run.
pub(crate) fn has_failed_storage(state: &State, volume: &Volume) -> bool {
    let owner = volume.owner().and_then(|id| state.node(id));
    match owner.and_then(|node| node.storage_fault()) {
        None => false,
        Some(StorageFault::Disk) => true,
        Some(StorageFault::Engine) => {
            let mut tasks = Group::of(state, [&volume.name]).tasks(state);
            tasks.retain(|task| task.is_wanted());
            let (running, idle): (Vec<_>, Vec<_>) =
                tasks.into_iter().partition(|task| has_process(task));
            let is_missed = |task: &&Arc<Task>| {
                let slot = (task.service(), task.slot());
                let mut others = running.iter();
                !task.runs_once
                    && (task.has_started() || task.is_successor())
                    && !others.any(|other| (other.service(), other.slot()) == slot)
            };
            running.is_empty() || idle.iter().any(is_missed)
        }
    }
}

/// While its engine does not answer, a node looks for a task's process itself.
fn has_process(task: &Task) -> bool {
    let container = task.status.container.as_ref();
    let has_ended = container.is_some_and(|container| container.pid == 0 && container.is_away);
    task.occupies_node() && task.has_started() && !has_ended
}

/// Whether the kernel of such a node drops a task's packets. That lasts when its volumes have been
/// recovered elsewhere, and have another lease.
pub(crate) fn is_fenced(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    let Some(node) = node.filter(|node| node.storage_fault().is_some()) else {
        return false;
    };
    let mut volumes = state.volumes_on(&node.id);
    state.fencing_obstacle(task).is_none()
        && volumes.any(|volume| {
            let Some(lease) = volume.lease.as_ref().filter(|lease| is_member(lease, task)) else {
                return false;
            };
            if volume.owner() != Some(&node.id) {
                return task.is_given_up && !task.is_wanted();
            }
            lease.is_enforced
                && volume
                    .revocation()
                    .is_some_and(|revoked| revoked.has_expired)
        })
}

/// Whether a task on such a node is neither proven gone nor fenced. A fenced one must be given up
/// first, because nothing else records its fence after a recovery.
pub(crate) fn may_still_write(state: &State, task: &Task) -> bool {
    has_process(task) && !(task.is_given_up && is_fenced(state, task))
}

/// The name of a replica that keeps a volume on such a node from counting as lost.
pub(crate) fn possible_writer(state: &State, volume: &Volume) -> Option<String> {
    let owner = state.node(volume.owner()?)?;
    owner.storage_fault()?;
    let mut tasks = Group::of(state, [&volume.name]).tasks(state);
    // The tasks of a removed service are in no group.
    tasks.extend(state.tasks_mounting(&volume.name));
    tasks.retain(|task| task.node.as_ref() == Some(&owner.id) && may_still_write(state, task));
    let (service, slot) = tasks.into_iter().find_map(|task| super::replica(task))?;
    Some(format!("{service}.{slot}"))
}

/// Why a volume must not be replaced although its node is down: its tasks may still take writes,
/// which would be lost. A rehearsal leaves the hosts of its original alone.
pub(crate) fn unattended_owner(state: &State, volume: &Volume) -> Option<String> {
    let owner = state.node(volume.owner()?)?;
    let host = owner.name();
    (owner.may_run_unattended() && !state.is_rehearsal()).then(|| {
        format!("{host} still answers probes, so start or unlock its orchd, or switch it off")
    })
}
