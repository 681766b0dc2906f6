//! The option that lets a service be rebalanced by itself.

use super::{Labels, OptionError};

/// Whether tasks are spread again after hosts have come or returned.
pub const REBALANCE: &str = "orch.rebalance";

/// The option in a service's labels.
pub fn is_automatic(labels: &Labels) -> Result<bool, OptionError> {
    let parse = |value: &String| {
        let refused = |_| OptionError::value(REBALANCE, value, "\"true\" or \"false\"");
        value.to_ascii_lowercase().parse().map_err(refused)
    };
    labels.get(REBALANCE).map_or(Ok(false), parse)
}
