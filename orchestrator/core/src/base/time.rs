//! Points in time as plain values. The core never reads a clock: the shell passes `now` in.

use std::ops::Add;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// Nanoseconds since the Unix epoch, UTC.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(u64);

impl Timestamp {
    /// The moment `nanos` nanoseconds after the Unix epoch.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Nanoseconds since the Unix epoch.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// For messages: `2026-01-31 23:59:00 UTC`.
    pub fn to_utc_text(self) -> String {
        let time = jiff::Timestamp::from_nanosecond(self.0.into()).unwrap_or_default();
        time.strftime("%F %T UTC").to_string()
    }

    /// How long after `earlier` this is; zero when it is not after it.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The moment `span` earlier; the epoch at the earliest.
    pub fn before(self, span: Duration) -> Self {
        Self(0) + self.since(Self(0) + span)
    }

    /// The end of a `span` that began at `self`, if that is in the future at `now`. `None` also if
    /// `self` is in the future: it was read from a wrong clock then.
    pub fn awaited(self, span: Duration, now: Self) -> Option<Self> {
        let end = self + span;
        (self <= now && now < end).then_some(end)
    }
}

impl From<SystemTime> for Timestamp {
    /// Saturates at both ends of representable time.
    fn from(time: SystemTime) -> Self {
        Self(0) + time.duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

impl Add<Duration> for Timestamp {
    type Output = Self;

    /// Saturates at the end of representable time (year 2554).
    fn add(self, span: Duration) -> Self {
        Self(
            self.0
                .saturating_add(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_span_that_begins_in_the_future_is_not_awaited() {
        let at = |nanos| Timestamp::from_nanos(nanos);
        let end = |now| at(100).awaited(Duration::from_nanos(10), at(now));
        assert_eq!(end(100), Some(at(110)));
        assert_eq!(end(109), Some(at(110)));
        assert_eq!(end(110), None);
        assert_eq!(end(99), None, "the clock was set back");
    }
}
