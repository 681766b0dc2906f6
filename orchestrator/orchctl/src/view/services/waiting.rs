//! What a task that does not run yet waits for.

use crate::model::Task;

/// For a task that is prepared and not started.
pub const WAITS_FOR_ITS_TURN: &str =
    "waiting for the previous task to stop, or for the restart delay";

/// What the task waits for, or nothing if its state already says it.
pub fn waits_for(task: &Task) -> String {
    let status = &task.status;
    if !status.err.is_empty() {
        // One line, whatever the engine wrote.
        return status.err.split_whitespace().collect::<Vec<_>>().join(" ");
    }
    let words = match (status.state.as_str(), task.desired_state.as_str()) {
        ("new", _) => "waiting for addresses and ports",
        ("pending" | "allocated", _) => "waiting for a node",
        ("assigned" | "accepted", _) => "waiting for its node to start it",
        ("preparing", _) => status.progress().unwrap_or_default(),
        ("ready", "ready") => WAITS_FOR_ITS_TURN,
        ("starting", _) if task.spec.container_spec.healthcheck.is_some() => {
            "waiting for its health check"
        }
        _ => "",
    };
    words.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_a_waiting_task_is_shown_instead_of_its_state() {
        let mut task = Task::default();
        task.status.state = "pending".to_owned();
        assert_eq!(waits_for(&task), "waiting for a node");
        task.status.err = "no suitable node\n(1 is full)".to_owned();
        assert_eq!(waits_for(&task), "no suitable node (1 is full)");
        task.status = Default::default();
        task.status.state = "preparing".to_owned();
        task.status.cause = Some(orch_common::Cause::Pulling);
        task.status.message = "pulling image: 40 %".to_owned();
        assert_eq!(waits_for(&task), "pulling image: 40 %");
    }
}
