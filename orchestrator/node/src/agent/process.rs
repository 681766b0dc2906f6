//! Finds tasks whose processes have ended, while the engine cannot report that.

use std::io;

use orch_core::objects::answer::Answer;
use orch_core::objects::mount::MountSource;
use orch_core::objects::task::{ContainerStatus, TaskStatus};
use orch_core::tasks::task_state::TaskState;

use super::job::Job;

/// The new status of a task whose process has ended; `None` if there is nothing to report.
///
/// The task loses its clients, but keeps its state: only the engine knows the exit code, on which
/// a restart depends. If the node `is_unfit` and the task should stop anyway, it has stopped.
pub(super) fn status_after_exit(job: &Job, is_unfit: bool) -> Option<TaskStatus> {
    let (task, container) = (job.task.as_ref()?, job.status.container.as_ref()?);
    let has_ended = match container.pid {
        // An earlier call has found that. Without `is_away`, the container was never started.
        0 => container.is_away,
        _ => is_gone(container),
    };
    if !has_ended || job.status.state.is_terminal() {
        return None;
    }
    // Another host may mount such a volume only after this engine has released it.
    let needs_engine = task.spec.container.mounts.iter().any(|mount| {
        matches!(&mount.source, MountSource::Volume { driver: Some(name), .. } if name != "local")
    });
    let (state, message) = match is_unfit && !job.is_wanted() && !needs_engine {
        true => (TaskState::Shutdown, "shutdown"),
        false => (
            job.status.state,
            "its process has ended; waiting for the engine",
        ),
    };
    let status = TaskStatus {
        state,
        message: message.to_owned(),
        cannot_stop: false,
        container: Some(ContainerStatus {
            pid: 0,
            is_away: true,
            closed_port: None,
            port_answer: Answer::Refused,
            ..container.clone()
        }),
        ..job.status.clone()
    };
    (status != job.status).then_some(status)
}

/// Process ids are reused, above all after a reboot. But a container's cgroup is named after it.
fn is_gone(container: &ContainerStatus) -> bool {
    match std::fs::read_to_string(format!("/proc/{}/cgroup", container.pid)) {
        Ok(cgroups) => !cgroups.contains(&container.id),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}
