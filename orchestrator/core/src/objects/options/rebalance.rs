//! The option that lets a service be rebalanced by itself.

pub use orch_common::labels::rebalance::REBALANCE;

use super::{Labels, OptionError};

/// The option in a service's labels.
pub(super) fn is_automatic(labels: &Labels) -> Result<bool, OptionError> {
    let parse = |value: &String| {
        let refused = |_| OptionError::value(REBALANCE, value, "\"true\" or \"false\"");
        value.to_ascii_lowercase().parse().map_err(refused)
    };
    labels.get(REBALANCE).map_or(Ok(false), parse)
}
