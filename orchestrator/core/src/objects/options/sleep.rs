//! Options of a service that sleeps while it has no clients.

use std::collections::BTreeSet;
use std::time::Duration;

pub use orch_common::labels::sleep::{AFTER, DEPENDS_ON};

use super::{Labels, OptionError};

/// Nodes report connections only every few seconds.
const SHORTEST: Duration = Duration::from_secs(10);
const LONGEST: Duration = Duration::from_secs(30 * 86_400);

/// When a service falls asleep, and what it waits for when it wakes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SleepOptions {
    /// The time without outside connections.
    pub after: Duration,
    /// The services of its stack that start before it, with or without the stack's prefix.
    pub depends_on: BTreeSet<String>,
}

pub(super) fn parse(labels: &Labels) -> Result<Option<SleepOptions>, OptionError> {
    let Some(value) = labels.get(AFTER) else {
        return Ok(None);
    };
    let after = orch_units::parse_duration(value.trim())
        .filter(|after| (SHORTEST..=LONGEST).contains(after))
        .ok_or_else(|| OptionError::value(AFTER, value, "a duration from 10s to 720h"))?;
    let names = labels
        .get(DEPENDS_ON)
        .into_iter()
        .flat_map(|names| names.split(','));
    let depends_on = names.map(|name| name.trim().to_owned()).collect();
    Ok(Some(SleepOptions { after, depends_on }))
}
