//! Schedules of jobs, which are labels: Docker's API has no fields for them.
//! docs/guide/scheduled-jobs.md lists them; the daemon judges their values.

use orch_api_types::Labels;
use orch_common::labels::cron::CRON;
use orch_common::labels::cron::OVERLAP;
use orch_common::labels::cron::WINDOW;
use orch_common::labels::cron::ZONE;

use crate::args::ScheduleFlags;

/// The label with which a service asks the add-on swarm-cronjob to run it.
pub const ADD_ON_ENABLE: &str = "swarm.cronjob.enable";
const ADD_ON_SCHEDULE: &str = "swarm.cronjob.schedule";

/// Writes what was typed. The options of a schedule are removed with it.
pub(super) fn put(labels: &mut Labels, flags: &ScheduleFlags) {
    if flags.schedule.as_deref() == Some("") {
        labels.retain(|label, _| ![ZONE, OVERLAP, WINDOW].contains(&label.as_str()));
    }
    put_one(labels, CRON, flags.schedule.as_deref());
    put_one(labels, ZONE, flags.schedule_zone.as_deref());
    put_one(labels, OVERLAP, flags.schedule_overlap.as_deref());
    put_one(labels, WINDOW, flags.schedule_window.as_deref());
}

/// Sets a label if a value was typed. An empty one removes it.
pub(super) fn put_one(labels: &mut Labels, label: &str, typed: Option<&str>) {
    match typed {
        Some("") => drop(labels.remove(label)),
        Some(value) => drop(labels.insert(label.to_owned(), value.to_owned())),
        None => {}
    }
}

/// The schedule in labels, with its time zone if it has its own.
pub fn expression(labels: &Labels) -> Option<String> {
    let text = labels.get(CRON).or_else(|| labels.get(ADD_ON_SCHEDULE))?;
    let zone = labels.get(ZONE);
    Some(zone.map_or_else(|| text.clone(), |zone| format!("{text} ({zone})")))
}

/// Whether labels ask for a schedule, in orchd's way or in that of swarm-cronjob.
pub fn is_asked(labels: &Labels) -> bool {
    labels.contains_key(CRON) || is_for_add_on(labels)
}

/// Whether labels ask swarm-cronjob to run their service.
pub fn is_for_add_on(labels: &Labels) -> bool {
    let is_true = |value: &String| ["1", "t", "true"].contains(&value.to_lowercase().as_str());
    labels.get(ADD_ON_ENABLE).is_some_and(is_true)
}
