//! Go's duration syntax (`1m30s`) and its inverse. The API carries durations as nanoseconds.

use std::{fmt, str::FromStr};

use orch_template::go_duration;

use super::FlagError;

/// A duration in nanoseconds, written and printed as Go's `time.Duration`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GoDuration(pub i64);

impl FromStr for GoDuration {
    type Err = FlagError;

    fn from_str(text: &str) -> Result<Self, FlagError> {
        let invalid = || {
            FlagError::new(format!(
                "\"{text}\" is not a duration such as 300ms, 10s or 1m30s"
            ))
        };
        orch_units::parse_signed_nanos(text)
            .map(Self)
            .ok_or_else(invalid)
    }
}

/// The nanoseconds of a flag that takes no negative time.
pub fn nanos(flag: &str, typed: Option<GoDuration>) -> Result<Option<u64>, FlagError> {
    let nanos = typed.map(|typed| {
        u64::try_from(typed.0)
            .map_err(|_| FlagError::new(format!("{flag} cannot be negative: {typed}")))
    });
    nanos.transpose()
}

impl fmt::Display for GoDuration {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&go_duration(self.0))
    }
}

/// Whole seconds, at least one. Unlike Go's durations, this may begin with weeks and days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lifetime(pub u64);

impl FromStr for Lifetime {
    type Err = FlagError;

    fn from_str(text: &str) -> Result<Self, FlagError> {
        let seconds = orch_units::parse_long_duration(text).map(|span| span.as_secs());
        let invalid = || FlagError::new("expected a duration of at least 1s, such as 12h or 90d");
        seconds
            .filter(|seconds| *seconds > 0)
            .map(Self)
            .ok_or_else(invalid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_and_printed_as_by_go() {
        for (text, nanos, printed) in [
            ("10s", 10_000_000_000, "10s"),
            ("1m30s", 90_000_000_000, "1m30s"),
            ("2160h", 7_776_000_000_000_000, "2160h0m0s"),
            ("1.5s", 1_500_000_000, "1.5s"),
            ("300ms", 300_000_000, "300ms"),
            ("-5us", -5_000, "-5µs"),
            (".5m", 30_000_000_000, "30s"),
            ("0", 0, "0s"),
        ] {
            let parsed: GoDuration = text.parse().unwrap();
            assert_eq!(parsed.0, nanos, "{text}");
            assert_eq!(parsed.to_string(), printed, "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_refused() {
        for text in [
            "",
            "10",
            "s",
            "10x",
            "1m30",
            "-",
            ".s",
            "99999999999h",
            "1s ",
        ] {
            assert!(text.parse::<GoDuration>().is_err(), "{text}");
        }
    }
}
