//! The steps for tasks.

use rmpv::Value;

use super::fields::Fields;

/// Up to 0.6.0, `takeover` was a second reason. Before 0.5.0 it was the only one: tasks that waited
/// for a predecessor count as restarts, and those that rebalancing has made count as first ones.
pub(super) fn store_reason(task: &mut Value) {
    let takeover = task.remove("takeover");
    if takeover.is_some() {
        task.set("takes_over", true);
    }
    if !task["replaces"].is_nil() {
        return;
    }
    let reason = match takeover {
        _ if task["is_canary"].as_bool() == Some(true) => "Canary".into(),
        Some(reason) => reason,
        None if task["not_before"].is_nil() => return,
        None => "Restart".into(),
    };
    let replacement = vec![("task".into(), Value::Nil), ("reason".into(), reason)];
    task.set("replaces", replacement);
}

/// Before 0.5.0, a status had only texts, and a later leader may have written it again as it was.
pub(super) fn store_cause(task: &mut Value) {
    let Some(status) = task.field_mut("status") else {
        return;
    };
    let text = |name: &str| status[name].as_str().unwrap_or_default();
    let cannot_stop = text("message").starts_with("the engine cannot stop it");
    let cause = cause_of(text("state"), text("message"), text("error"));
    if let Some(cause) = cause
        && status["cause"].is_nil()
    {
        status.set("cause", cause);
    }
    if cannot_stop {
        status.set("cannot_stop", true);
    }
}

/// The stored name of a cause, from the texts of those releases.
fn cause_of(state: &str, message: &str, error: &str) -> Option<&'static str> {
    let has_failed = matches!(state, "Failed" | "Rejected");
    let is_disk_full = error.to_lowercase().contains("no space left on device");
    Some(match error {
        "" if state != "Preparing" => return None,
        "" if message.starts_with("pulling image: ") => "pulling",
        "" if message.starts_with("fetching ") || message == "loading image" => "fetching",
        "" => return None,
        "unhealthy container" if message == "starting" => "never-healthy",
        "unhealthy container" => "unhealthy",
        _ if error.ends_with("stopped the container when it shut down") => "interrupted",
        _ if has_failed && error.contains(": the container ran out of memory") => "out-of-memory",
        _ if has_failed && is_disk_full => "disk-full",
        _ if state == "Failed" && message != "starting" => "exited",
        _ if has_failed => "not-started",
        _ if error.starts_with("waiting for the node with its data") => "waits-for-recovery",
        _ if error.starts_with("waiting for room on the node with its data") => "waits-for-room",
        _ if error.contains(": the target of its move refuses the task: ") => "refused-by-target",
        _ if error.starts_with("waiting for volume ") => "waits-for-volume",
        _ if state == "Running" => return None,
        _ => "unschedulable",
    })
}
