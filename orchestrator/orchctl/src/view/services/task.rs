//! `service ps` and `node ps`.

use orch_common::Cause;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use crate::view::{
    capitalize, image::short_image, in_short, natural_order, ports::task_ports, short_id,
    time::seconds_since,
};
use crate::{
    format::{Column, Listing, Row, human_duration},
    model::Task,
};

/// The columns of `service ps`.
pub const TASKS: Listing = Listing {
    columns: &[
        Column {
            field: "ID",
            header: "ID",
        },
        Column {
            field: "Name",
            header: "NAME",
        },
        Column {
            field: "Image",
            header: "IMAGE",
        },
        Column {
            field: "Node",
            header: "NODE",
        },
        Column {
            field: "DesiredState",
            header: "DESIRED STATE",
        },
        Column {
            field: "CurrentState",
            header: "CURRENT STATE",
        },
        Column {
            field: "Error",
            header: "ERROR",
        },
        Column {
            field: "Ports",
            header: "PORTS",
        },
    ],
    table: "{{.ID}}\t{{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.CurrentState}}\t\
            {{.Error}}\t{{.Ports}}",
    quiet: "{{.ID}}",
    raw: "id: {{.ID}}\nname: {{.Name}}\nimage: {{.Image}}\nnode: {{.Node}}\n\
          desired_state: {{.DesiredState}}\ncurrent_state: {{.CurrentState}}\n\
          error: {{.Error}}\nports: {{.Ports}}\n",
};

/// Longest error that fits the table, in characters.
const MAX_ERROR: usize = 40;

/// Names for ids; an id without a name stands for itself (`--no-resolve`).
#[derive(Debug, Default)]
pub struct TaskNames {
    /// Service id → name.
    pub services: BTreeMap<String, String>,
    /// Node id → hostname.
    pub nodes: BTreeMap<String, String>,
    /// The ids of scheduled jobs.
    pub scheduled: BTreeSet<String>,
}

impl TaskNames {
    /// `redis.1`, or `redis.<node id>` for a task of a global service.
    pub fn task(&self, task: &Task) -> String {
        let service = self
            .services
            .get(&task.service_id)
            .unwrap_or(&task.service_id);
        match task.slot {
            0 => format!("{service}.{}", task.node_id),
            slot => format!("{service}.{slot}"),
        }
    }

    /// The name of the group in which tasks are ordered by age: their slot, or their whole job if
    /// that has the tasks of several runs.
    fn group(&self, task: &Task) -> String {
        let id = &task.service_id;
        match self.scheduled.contains(id) {
            true => self.services.get(id).unwrap_or(id).clone(),
            false => self.task(task),
        }
    }

    /// The hostname of the task's node.
    pub fn node<'a>(&'a self, task: &'a Task) -> &'a str {
        self.nodes.get(&task.node_id).unwrap_or(&task.node_id)
    }
}

/// One row per task, newest first within a slot. In a table, older tasks of a slot are indented
/// below the newest.
pub fn task_rows(
    mut tasks: Vec<Task>,
    names: &TaskNames,
    truncate: bool,
    indent: bool,
    now: Timestamp,
) -> Vec<Row> {
    tasks.sort_by(|a, b| {
        natural_order(&names.group(a), &names.group(b))
            .then_with(|| a.canary.cmp(&b.canary))
            .then_with(|| b.created_at.cmp(&a.created_at))
    });
    let mut previous = String::new();
    let mut rows = Vec::new();
    for task in &tasks {
        let name = names.task(task)
            + if task.canary && indent {
                " (canary)"
            } else {
                ""
            };
        let shown = match indent && name == previous {
            true => format!(" \\_ {name}"),
            false => name.clone(),
        };
        previous = name;
        rows.push(row(task, shown, names, truncate, now));
    }
    rows
}

fn row(task: &Task, name: String, names: &TaskNames, truncate: bool, now: Timestamp) -> Row {
    let image = &task.spec.container_spec.image;
    let age = human_duration(seconds_since(&task.status.timestamp, now)).to_lowercase();
    vec![
        short_id(&task.id, truncate),
        name,
        if truncate {
            short_image(image)
        } else {
            image.clone()
        },
        names.node(task).to_owned(),
        capitalize(&task.desired_state),
        current_state(task, &age) + &exit_code(task, names).unwrap_or_default(),
        quote_error(&task.status.err, image, truncate),
        task_ports(&task.status.port_status.ports),
    ]
}

/// The task's state and its age. While the image is pulled, also how much of it is there.
fn current_state(task: &Task, age: &str) -> String {
    let state = capitalize(&task.status.state);
    match (task.status.cause, task.status.progress()) {
        (Some(cause @ Cause::Pulling), Some(progress)) => {
            let share = cause.detail(progress);
            format!("{state} {age} ago ({share} of its image)")
        }
        _ => format!("{state} {age} ago"),
    }
}

/// The exit code behind the state of a scheduled job's task that has ended by itself.
fn exit_code(task: &Task, names: &TaskNames) -> Option<String> {
    let has_exited = matches!(task.status.state.as_str(), "complete" | "failed");
    let code = task.status.container_status.as_ref()?.exit_code;
    let is_shown = has_exited && names.scheduled.contains(&task.service_id);
    is_shown.then(|| format!(" (exit code {code})"))
}

fn quote_error(error: &str, image: &str, truncate: bool) -> String {
    match error {
        "" => String::new(),
        long if truncate => format!("\"{}\"", in_short(long, image, MAX_ERROR)),
        whole => format!("\"{whole}\""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::decode;

    #[test]
    fn only_scheduled_jobs_show_exit_codes_and_their_latest_run_first() {
        let tasks: Vec<Task> = decode(
            r#"[{"ServiceID": "s", "NodeID": "a", "CreatedAt": "2026-01-01T00:00:00Z",
                 "Status": {"State": "complete", "ContainerStatus": {"ExitCode": 0}}},
                {"ServiceID": "s", "NodeID": "b", "CreatedAt": "2026-01-02T00:00:00Z",
                 "Status": {"State": "failed", "ContainerStatus": {"ExitCode": 3}}}]"#,
        )
        .unwrap();
        let states = |names: &TaskNames| {
            let rows = task_rows(tasks.clone(), names, true, true, Timestamp::UNIX_EPOCH);
            let text = TASKS.render(&rows, Some("{{.CurrentState}}"), false);
            text.unwrap().replace(" less than a second ago", "")
        };
        let mut names = TaskNames::default();
        assert_eq!(states(&names), "Complete\nFailed\n");
        names.scheduled.insert("s".to_owned());
        assert_eq!(
            states(&names),
            "Failed (exit code 3)\nComplete (exit code 0)\n"
        );
    }

    #[test]
    fn older_tasks_are_indented_below_the_newest_of_their_slot() {
        let tasks: Vec<Task> = decode(
            r#"[{"ID": "1111111111111111111111111", "ServiceID": "s", "Slot": 1, "NodeID": "a",
                 "CreatedAt": "2026-01-01T00:00:00Z", "DesiredState": "shutdown",
                 "Spec": {"ContainerSpec": {"Image": "redis:7@sha256:ab"}},
                 "Status": {"State": "failed", "Timestamp": "2026-01-01T00:00:10Z",
                            "Err": "task: non-zero exit (137): out of memory"}},
                {"ID": "2222222222222222222222222", "ServiceID": "s", "Slot": 1, "NodeID": "b",
                 "CreatedAt": "2026-01-01T00:00:10Z", "DesiredState": "running",
                 "Spec": {"ContainerSpec": {"Image": "redis:7@sha256:ab"}},
                 "Status": {"State": "running", "Timestamp": "2026-01-01T00:00:12.9Z"}}]"#,
        )
        .unwrap();
        let names = TaskNames {
            services: BTreeMap::from([("s".into(), "redis".into())]),
            nodes: BTreeMap::from([("a".into(), "n1".into()), ("b".into(), "n2".into())]),
            ..TaskNames::default()
        };
        let now = "2026-01-01T00:03:12Z".parse().unwrap();
        let rows = task_rows(tasks, &names, true, true, now);
        assert_eq!(
            TASKS.render(&rows, None, false).unwrap(),
            "ID             NAME          IMAGE     NODE      DESIRED STATE   CURRENT STATE           \
             ERROR                                        PORTS\n\
             222222222222   redis.1       redis:7   n2        Running         Running 3 minutes ago   \
             \u{20}                                            \n\
             111111111111    \\_ redis.1   redis:7   n1        Shutdown        Failed 3 minutes ago    \
             \"task: non-zero exit (137): out of memory\"   \n"
        );
    }
}
