//! Options of services that make them behave like containers on one host.

use super::{Labels, OptionError};

/// The name of a group of services whose tasks all run on one node.
pub const GROUP: &str = "orch.placement.group";
/// With `always`, the restart policy applies only when a task's process exits by itself.
pub const FAILOVER: &str = "orch.failover";

/// The placement group of a service with these labels.
pub fn group(labels: &Labels) -> Option<&String> {
    labels.get(GROUP).filter(|name| !name.is_empty())
}

/// Whether tasks are replaced after a drain or a node failure, whatever their restart policy.
pub fn always_fails_over(labels: &Labels) -> Result<bool, OptionError> {
    match labels.get(FAILOVER).map(String::as_str) {
        Some("always") => Ok(true),
        Some("restart-policy") | None => Ok(false),
        Some(value) => Err(OptionError::value(
            FAILOVER,
            value,
            "\"always\" or \"restart-policy\"",
        )),
    }
}
