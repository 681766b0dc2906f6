//! Options of a service's updates.

use std::time::Duration;

use super::{Labels, OptionError, parse_option_time};

/// How long an update may continue without another new task that runs.
pub const PROGRESS_DEADLINE: &str = "orch.update.progress-deadline";

/// The deadline in a service's labels; `None` for no limit.
pub fn progress_deadline(labels: &Labels) -> Result<Option<Duration>, OptionError> {
    let Some(value) = labels.get(PROGRESS_DEADLINE) else {
        return Ok(None);
    };
    let refuse = |expected| OptionError::value(PROGRESS_DEADLINE, value, expected);
    let deadline = parse_option_time(value).map_err(refuse)?;
    Ok(Some(deadline).filter(|deadline| !deadline.is_zero()))
}

/// Makes updates start with one extra task, which gets this share of new connections.
pub const CANARY: &str = "orch.update.canary";

/// The canary's share in a service's labels, in percent; `None` if updates have no canary.
pub fn canary_percent(labels: &Labels) -> Result<Option<u8>, OptionError> {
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
