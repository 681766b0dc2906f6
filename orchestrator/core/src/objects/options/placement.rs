//! Options of services that make them behave like containers on one host.

pub use orch_common::labels::placement::{FAILOVER, GROUP};

use super::{Labels, OptionError};

/// The placement group of a service with these labels.
pub(super) fn group(labels: &Labels) -> Option<&String> {
    labels.get(GROUP).filter(|name| !name.is_empty())
}

/// Whether tasks are replaced after a drain or a node failure, whatever their restart policy.
pub(super) fn always_fails_over(labels: &Labels) -> Result<bool, OptionError> {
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
