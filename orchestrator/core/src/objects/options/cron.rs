//! Options of scheduled jobs: orchd's own labels, and those of the add-on swarm-cronjob.

use std::time::Duration;

pub use orch_common::labels::cron::{CRON, OVERLAP, WINDOW, ZONE};

use super::{Labels, OptionError};
use crate::base::time::Timestamp;
use crate::objects::timetable::{Timetable, Zone};

pub(super) const LABELS: [&str; 4] = [CRON, ZONE, OVERLAP, WINDOW];

const ADD_ON_ENABLE: &str = "swarm.cronjob.enable";
pub(crate) const ADD_ON_SCHEDULE: &str = "swarm.cronjob.schedule";
const ADD_ON_SKIP: &str = "swarm.cronjob.skip-running";
const ADD_ON_REPLICAS: &str = "swarm.cronjob.replicas";
const ADD_ON_LOGIN: &str = "swarm.cronjob.registry-auth";

/// By default a run may begin this much later than its time, which covers any change of the leader.
const DEFAULT_WINDOW: Duration = Duration::from_secs(60);
const WINDOWS: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(10)..=Duration::from_secs(31 * 86_400);

/// What happens to a run that is due while the one before still works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    /// It is left out.
    Skip,
    /// The one before is stopped.
    Replace,
}

/// When a job runs.
#[derive(Debug, Clone)]
pub struct Timing {
    /// The times.
    pub timetable: Timetable,
    /// Their zone; `None` for that of the swarm.
    pub zone: Option<Zone>,
    /// See [`Overlap`].
    pub overlap: Overlap,
    /// How much later than its time a run may still begin.
    pub window: Duration,
    /// Whether the add-on's labels ask for it.
    pub is_of_add_on: bool,
    /// The add-on's number of tasks in a run. Only replicated services have one.
    pub(in crate::objects) replicas: Result<u64, OptionError>,
}

impl Timing {
    /// The timing in a service's labels, if they have one.
    pub(super) fn parse(labels: &Labels) -> Result<Option<Self>, OptionError> {
        let is_of_add_on = !labels.contains_key(CRON);
        let (label, overlap) = match is_of_add_on {
            false => (CRON, Overlap::Skip),
            true if !is_for_add_on(labels) => return Ok(None),
            true if is_true(labels, ADD_ON_SKIP) => (ADD_ON_SCHEDULE, Overlap::Skip),
            true => (ADD_ON_SCHEDULE, Overlap::Replace),
        };
        let text = labels.get(label).map_or("", String::as_str);
        let timetable = Timetable::parse(text).map_err(|e| OptionError::value(label, text, e))?;
        Ok(Some(Self {
            timetable,
            zone: read(labels, ZONE, Zone::parse)?,
            overlap: read(labels, OVERLAP, parse_overlap)?.unwrap_or(overlap),
            window: read(labels, WINDOW, parse_window)?.unwrap_or(DEFAULT_WINDOW),
            is_of_add_on,
            replicas: read(labels, ADD_ON_REPLICAS, parse_replicas).map(|count| count.unwrap_or(1)),
        }))
    }

    /// The first time after `moment`. `default` is the zone of the swarm.
    pub fn after(&self, moment: Timestamp, default: &Zone) -> Option<Timestamp> {
        self.timetable
            .after(moment, self.zone.as_ref().unwrap_or(default))
    }
}

/// Whether labels have one of orchd's own options for schedules.
pub fn has_options(labels: &Labels) -> bool {
    LABELS.iter().any(|label| labels.contains_key(*label))
}

/// Whether the labels of two specs give the same times.
pub fn has_same_times(one: &Labels, other: &Labels) -> bool {
    [CRON, ZONE, ADD_ON_SCHEDULE]
        .iter()
        .all(|label| one.get(*label) == other.get(*label))
}

/// Whether labels ask the add-on to run their service.
pub fn is_for_add_on(labels: &Labels) -> bool {
    is_true(labels, ADD_ON_ENABLE)
}

/// Whether labels ask the add-on to send its own registry login with each run.
pub fn needs_login(labels: &Labels) -> bool {
    is_for_add_on(labels) && is_true(labels, ADD_ON_LOGIN)
}

/// A boolean label of the add-on with an invalid value. The add-on still runs such a job.
pub fn ignored_label(labels: &Labels) -> Option<OptionError> {
    let mut booleans = [ADD_ON_SKIP, ADD_ON_LOGIN].into_iter();
    booleans.find_map(|label| read(labels, label, go_bool).err())
}

fn is_true(labels: &Labels, label: &str) -> bool {
    read(labels, label, go_bool) == Ok(Some(true))
}

fn read<T>(
    labels: &Labels,
    label: &str,
    parse: impl Fn(&str) -> Result<T, &'static str>,
) -> Result<Option<T>, OptionError> {
    let parsed = |value: &String| parse(value).map_err(|e| OptionError::value(label, value, e));
    labels.get(label).map(parsed).transpose()
}

/// The words of Go's `strconv.ParseBool`, which the add-on uses.
fn go_bool(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err("\"true\" or \"false\""),
    }
}

fn parse_overlap(text: &str) -> Result<Overlap, &'static str> {
    match text.to_ascii_lowercase().as_str() {
        "skip" => Ok(Overlap::Skip),
        "replace" => Ok(Overlap::Replace),
        _ => Err("\"skip\" or \"replace\""),
    }
}

fn parse_window(text: &str) -> Result<Duration, &'static str> {
    let window = orch_units::parse_duration(text).filter(|span| WINDOWS.contains(span));
    window.ok_or("a duration from 10s to 744h, such as 10m")
}

fn parse_replicas(text: &str) -> Result<u64, &'static str> {
    let count = text.parse().ok();
    let count = count.filter(|count| (1..=10_000).contains(count));
    count.ok_or("a number from 1 to 10000")
}
