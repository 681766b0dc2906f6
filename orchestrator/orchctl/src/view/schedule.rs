//! The times of scheduled jobs, in the zone of the user's machine.

use jiff::{Timestamp, tz::TimeZone};

use crate::model::Schedule;

/// `2026-01-01 03:00:00 CET`. Text that is no timestamp stays as it is.
pub fn local_time(time: &str, zone: &TimeZone) -> String {
    let show = |at: Timestamp| at.to_zoned(zone.clone()).strftime("%F %T %Z").to_string();
    time.parse().map_or_else(|_| time.to_owned(), show)
}

/// When a job runs next, or which service decides that.
pub(super) fn next_run(schedule: &Schedule, zone: &TimeZone) -> String {
    match schedule.left_to.as_str() {
        "" => local_time(&schedule.next_run, zone),
        add_on => format!("by {add_on}"),
    }
}

/// Why a job did not run or will not run; empty if all is well.
pub(super) fn trouble(schedule: &Schedule, zone: &TimeZone) -> String {
    match &schedule.left_out {
        Some(run) => format!("no run at {}: {}", local_time(&run.at, zone), run.why),
        None if schedule.left_to.is_empty() => schedule.warning.clone(),
        None => String::new(),
    }
}
