//! Tasks, volumes and assignments for unit tests.

use std::sync::Arc;

use orch_core::base::ids::{CopyId, NodeId, ServiceId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::task::{TaskOwner, TaskSpec, TaskStatus};
use orch_core::objects::volume::{CopyStatus, CurrentCopy};
use orch_core::objects::{SlotId, Task, Volume, VolumeCopy};
use orch_core::tasks::task_state::TaskState;

/// An assigned task of the service `web`.
pub(crate) fn task_in(slot: SlotId, id: u128, spec: TaskSpec) -> Task {
    let owner = TaskOwner::Service {
        labels: Default::default(),
        id: ServiceId::from_random(1),
        name: "web".to_owned(),
        slot,
    };
    let status = TaskStatus::new(TaskState::Assigned, Timestamp::default(), "");
    Task::new(TaskId::from_random(id), owner, spec.into(), status)
}

pub(crate) fn current_copy(id: u128) -> CurrentCopy {
    let place = VolumeCopy {
        node: NodeId::from_random(1),
        hostname: "n1".to_owned(),
    };
    CurrentCopy::new(CopyId::from_random(id), place, CopyStatus::Present)
}

/// An assignment with the volume `data`, whose current copy has the ID 1 before the `edit`.
pub(crate) fn assigned_volume(edit: impl FnOnce(&mut Volume)) -> Assignment {
    let mut volume = Volume::named("data".to_owned());
    volume.current = Some(current_copy(1));
    edit(&mut volume);
    Assignment {
        volumes: [(volume.name.clone(), Arc::new(volume))].into(),
        ..Assignment::default()
    }
}
