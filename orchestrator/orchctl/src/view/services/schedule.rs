//! The times of scheduled jobs, in the zone of the user's machine.

use std::collections::BTreeMap;

use jiff::{Timestamp, tz::TimeZone};

use crate::model::{Schedule, Service, Task};
use crate::spec::schedule::expression;

/// `2026-01-01 03:00:00 CET`. Text that is no timestamp stays as it is.
pub fn local_time(time: &str, zone: &TimeZone) -> String {
    let show = |at: Timestamp| {
        at.to_zoned_datetime(zone.clone())
            .strftime("%F %T %Z")
            .to_string()
    };
    time.parse().map_or_else(|_| time.to_owned(), show)
}

/// When a job runs next, or which service decides that.
pub(in crate::view) fn next_run(schedule: &Schedule, zone: &TimeZone) -> String {
    match schedule.left_to.as_str() {
        "" => local_time(&schedule.next_run, zone),
        add_on => format!("by {add_on}"),
    }
}

/// Why a job did not run or will not run; empty if all is well.
pub(in crate::view) fn trouble(schedule: &Schedule, zone: &TimeZone) -> String {
    match &schedule.left_out {
        Some(run) => format!("no run at {}: {}", local_time(&run.at, zone), run.why),
        None if !schedule.fault.is_empty() => schedule.fault.clone(),
        None if schedule.left_to.is_empty() => schedule.warning.clone(),
        None => String::new(),
    }
}

/// The lines of `why` about a scheduled job with these tasks.
pub fn schedule_summary(service: &Service, tasks: &[Task], zone: &TimeZone) -> String {
    let Some(schedule) = service.schedule() else {
        return String::new();
    };
    let mode = &service.spec.mode;
    let is_global = mode.replicated.is_none() && mode.replicated_job.is_none();
    let latest = latest_run(schedule, tasks, is_global);
    let last_run = match schedule.last_run.as_str() {
        "" if schedule.next_run.is_empty() => String::new(),
        "" => "none yet".to_owned(),
        at => format!("{}, {}", local_time(at, zone), result(&latest)),
    };
    let is_blocking = schedule.left_out.is_some() && !latest.iter().all(|task| task.is_over());
    let hint = "no run starts until the last one ends; with `orchctl service update \
                --schedule-overlap replace`, the next run stops it";
    let lines = [
        (
            "schedule",
            expression(&service.spec.labels).unwrap_or_default(),
        ),
        ("next run", next_run(schedule, zone)),
        ("last run", last_run),
        ("warning", trouble(schedule, zone)),
        ("hint", if is_blocking { hint } else { "" }.to_owned()),
    ];
    let lines = lines.into_iter().filter(|(_, text)| !text.is_empty());
    lines
        .map(|(name, text)| [name, ": ", &text, "\n"].concat())
        .collect()
}

/// The newest task of each slot in the last run.
fn latest_run<'a>(schedule: &Schedule, tasks: &'a [Task], is_global: bool) -> Vec<&'a Task> {
    let time = |text: &str| text.parse::<Timestamp>().ok();
    let began = time(&schedule.last_run);
    let mut tasks: Vec<&Task> = tasks
        .iter()
        .filter(|task| time(&task.created_at) >= began)
        .collect();
    tasks.sort_by_key(|task| time(&task.created_at));
    let slots: BTreeMap<_, _> = tasks
        .into_iter()
        .map(|task| ((task.slot, is_global.then_some(&task.node_id)), task))
        .collect();
    slots.into_values().collect()
}

fn result(tasks: &[&Task]) -> String {
    let failed = tasks.iter().find(|task| !task.status.err.is_empty());
    if tasks.is_empty() {
        "result unknown: its tasks are no longer in the history".to_owned()
    } else if !tasks.iter().all(|task| task.is_over()) {
        "still running".to_owned()
    } else if let Some(task) = failed {
        format!("failed: {}", task.status.err)
    } else if tasks.iter().all(|task| task.status.state == "complete") {
        "succeeded".to_owned()
    } else {
        "was stopped before it had finished".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::client::from_value;

    const AT: &str = "2027-01-01T03:00:00Z";

    /// Tasks are given by the hour of their creation and their state. Each has its own node.
    fn summary(mode: &str, schedule: &Value, tasks: &[(u8, &str)]) -> String {
        let task = |(hour, state): &(u8, &str)| {
            let error = if *state == "failed" { "exit 2" } else { "" };
            let task = json!({
                "CreatedAt": format!("2027-01-01T0{hour}:00:00Z"), "NodeID": hour.to_string(),
                "Status": {"State": state, "Err": error},
            });
            from_value(task).unwrap()
        };
        let service = json!({
            "Spec": {"Mode": {mode: {}}, "Labels": {"orch.cron": "@daily"}},
            "ServiceStatus": {"Schedule": schedule},
        });
        let tasks: Vec<Task> = tasks.iter().map(task).collect();
        schedule_summary(&from_value(service).unwrap(), &tasks, &TimeZone::UTC)
    }

    #[test]
    fn last_run_is_judged_by_the_newest_task_of_each_slot() {
        for (mode, tasks, expected) in [
            (
                "ReplicatedJob",
                [(4, "complete"), (3, "failed")],
                "succeeded",
            ),
            (
                "GlobalJob",
                [(4, "complete"), (3, "failed")],
                "failed: exit 2",
            ),
            ("GlobalJob", [(2, "failed"), (3, "complete")], "succeeded"),
            (
                "GlobalJob",
                [(3, "shutdown"), (4, "complete")],
                "was stopped",
            ),
        ] {
            let text = summary(mode, &json!({ "LastRun": AT }), &tasks);
            assert!(
                text.contains(&format!("03:00:00 UTC, {expected}")),
                "{text}"
            );
        }
    }

    #[test]
    fn summary_names_a_first_run_a_run_without_end_and_a_faulty_label() {
        assert_eq!(
            summary("GlobalJob", &json!({ "NextRun": AT }), &[]),
            "schedule: @daily\nnext run: 2027-01-01 03:00:00 UTC\nlast run: none yet\n"
        );
        let skipped = json!({"LastRun": AT, "LeftOut": {"At": AT, "Why": "overlap"}});
        let text = summary("GlobalJob", &skipped, &[(3, "running")]);
        assert!(
            text.contains("still running") && text.contains("replace"),
            "{text}"
        );
        assert_eq!(
            summary("Global", &json!({"LeftTo": "cron", "Fault": "bad"}), &[]),
            "schedule: @daily\nnext run: by cron\nwarning: bad\n"
        );
    }
}
