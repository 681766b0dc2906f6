//! Options of a service's updates.

use std::time::Duration;

pub use orch_common::labels::update::{CANARY, PROGRESS_DEADLINE, TWO_WRITERS};

use super::{Labels, OptionError, parse_option_time};

/// The deadline in a service's labels; `None` for no limit.
pub(super) fn progress_deadline(labels: &Labels) -> Result<Option<Duration>, OptionError> {
    let Some(value) = labels.get(PROGRESS_DEADLINE) else {
        return Ok(None);
    };
    let refuse = |expected| OptionError::value(PROGRESS_DEADLINE, value, expected);
    let deadline = parse_option_time(value).map_err(refuse)?;
    Ok(Some(deadline).filter(|deadline| !deadline.is_zero()))
}

/// The canary's share in a service's labels, in percent; `None` if updates have no canary.
pub(super) fn canary_percent(labels: &Labels) -> Result<Option<u8>, OptionError> {
    let parse = |value: &String| {
        let percent = value
            .strip_suffix('%')
            .and_then(|number| number.parse().ok());
        let percent = percent.filter(|percent| (1..=100).contains(percent));
        percent
            .ok_or_else(|| OptionError::value(CANARY, value, "a whole percentage from 1% to 100%"))
    };
    labels.get(CANARY).map(parse).transpose()
}

/// Whether a service's labels allow two versions to write to its data.
pub(super) fn allows_two_writers(labels: &Labels) -> Result<bool, OptionError> {
    labels.get(TWO_WRITERS).map_or(Ok(false), |value| {
        let refuse = |_| OptionError::value(TWO_WRITERS, value, "\"true\" or \"false\"");
        value.parse().map_err(refuse)
    })
}
