//! `service ls`.

use jiff::tz::TimeZone;
use orch_api_types::Mode;

use crate::view::schedule::{next_run, trouble};
use crate::view::{image::short_image, in_short, natural_order, ports::service_ports, short_id};
use crate::{
    format::{Column, Listing, Row},
    model::Service,
};

/// The template of a table with docker's columns, and more.
macro_rules! table {
    ($more:literal) => {
        concat!(
            "{{.ID}}\t{{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}",
            $more
        )
    };
}

/// Docker's columns of `service ls`, why a service has too few tasks, and when a job runs next.
const SERVICES: Listing = Listing {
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
            field: "Mode",
            header: "MODE",
        },
        Column {
            field: "Replicas",
            header: "REPLICAS",
        },
        Column {
            field: "Image",
            header: "IMAGE",
        },
        Column {
            field: "Ports",
            header: "PORTS",
        },
        Column {
            field: "Error",
            header: "ERROR",
        },
        Column::new("NextRun", "NEXT RUN"),
    ],
    table: table!(""),
    quiet: "{{.ID}}",
    raw: "id: {{.ID}}\nname: {{.Name}}\nmode: {{.Mode}}\nreplicas: {{.Replicas}}\n\
          image: {{.Image}}\nports: {{.Ports}}\n",
};

/// Longest error in a table that may be wide, in characters.
const MAX_ERROR: usize = 100;

/// One row per service by name. The table has docker's columns, unless there is a schedule or an
/// error. Times are shown in `zone`.
pub fn service_list(services: Vec<Service>, zone: &TimeZone) -> (Listing, Vec<Row>) {
    let has_schedule = services.iter().any(|service| service.schedule().is_some());
    let has_error = services.iter().any(|of| !error(of, zone).is_empty());
    let table = match (has_schedule, has_error) {
        (false, false) => SERVICES.table,
        (false, true) => table!("\t{{.Error}}"),
        (true, false) => table!("\t{{.NextRun}}"),
        (true, true) => table!("\t{{.NextRun}}\t{{.Error}}"),
    };
    (Listing { table, ..SERVICES }, rows(services, zone))
}

/// Its failure, and its first switch of a volume. That has commands to copy, so it is never cut.
fn error(service: &Service, zone: &TimeZone) -> String {
    let mut switches = service
        .service_status
        .iter()
        .flat_map(|status| &status.volume_switches);
    let mut parts = vec![failure(service, zone)];
    parts.extend(switches.next().cloned());
    if let more @ 1.. = switches.count() {
        parts.push(format!(
            "{more} more in \"orchctl why {}\"",
            service.spec.name
        ));
    }
    parts.retain(|part| !part.is_empty());
    parts.join("; ")
}

/// The error of its tasks, or else that of its schedule.
fn failure(service: &Service, zone: &TimeZone) -> String {
    let image = &service.spec.task_template.container_spec.image;
    let of_tasks = service.service_status.as_ref().map_or("", |s| &s.error);
    match service.schedule() {
        Some(schedule) if of_tasks.is_empty() => trouble(schedule, zone),
        Some(_) | None => in_short(of_tasks, image, MAX_ERROR),
    }
}

fn rows(mut services: Vec<Service>, zone: &TimeZone) -> Vec<Row> {
    services.sort_by(|a, b| natural_order(&a.spec.name, &b.spec.name));
    let row = |service: &Service| {
        let image = &service.spec.task_template.container_spec.image;
        let next = service.schedule().map(|of| next_run(of, zone));
        vec![
            short_id(&service.id, true),
            service.spec.name.clone(),
            mode_name(&service.spec.mode).to_owned(),
            replicas(service),
            short_image(image),
            service_ports(service),
            error(service, zone),
            next.unwrap_or_default(),
        ]
    };
    services.iter().map(row).collect()
}

/// docker's word for a mode.
pub fn mode_name(mode: &Mode) -> &'static str {
    match mode {
        Mode {
            global: Some(_), ..
        } => "global",
        Mode {
            replicated_job: Some(_),
            ..
        } => "replicated job",
        Mode {
            global_job: Some(_),
            ..
        } => "global job",
        Mode { .. } => "replicated",
    }
}

/// `2/3`, with other counts of the mode.
pub fn replicas(service: &Service) -> String {
    let status = service.service_status.clone().unwrap_or_default();
    let running = status.running_tasks;
    let counts = match &service.spec.mode {
        _ if service.stopped => return format!("{running}/0"),
        Mode {
            replicated: Some(replicated),
            ..
        } => {
            format!("{running}/{}", replicated.replicas.unwrap_or_default())
        }
        Mode {
            replicated_job: Some(job),
            ..
        } => format!(
            "{running}/{} ({}/{} completed)",
            status.desired_tasks,
            status.completed_tasks,
            job.total_completions.unwrap_or_default()
        ),
        Mode {
            global_job: Some(_),
            ..
        } => format!(
            "{running}/{} ({}/{} completed)",
            status.desired_tasks,
            status.completed_tasks,
            status.desired_tasks + status.completed_tasks
        ),
        Mode { .. } => format!("{running}/{}", status.desired_tasks),
    };
    match service.spec.task_template.placement.max_replicas {
        _ if status.asleep => format!("{counts} (asleep)"),
        0 => counts,
        max => format!("{counts} (max {max} per node)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::decode;

    #[test]
    fn service_list_has_dockers_columns_if_there_are_no_errors() {
        let services: Vec<Service> = decode(
            r#"[{"ID": "zzzzzzzzzzzzzzzzzzzzzzzzz",
                 "Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 3}},
                          "TaskTemplate": {"ContainerSpec": {"Image": "web:1@sha256:ab"},
                                           "Placement": {"MaxReplicas": 1}}},
                 "Endpoint": {"Ports": [{"Protocol": "tcp", "TargetPort": 80,
                              "PublishedPort": 8080, "PublishMode": "ingress"}]},
                 "ServiceStatus": {"RunningTasks": 2, "DesiredTasks": 3}},
                {"ID": "aaaaaaaaaaaaaaaaaaaaaaaaa",
                 "Spec": {"Name": "job", "Mode": {"ReplicatedJob": {"TotalCompletions": 4}},
                          "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}},
                 "Endpoint": {"Ports": null},
                 "ServiceStatus": {"RunningTasks": 1, "DesiredTasks": 1, "CompletedTasks": 3}}]"#,
        )
        .unwrap();
        let (listing, rows) = service_list(services, &TimeZone::UTC);
        assert_eq!(
            listing.render(&rows, None, false).unwrap(),
            "ID             NAME      MODE             REPLICAS               IMAGE     PORTS\n\
             aaaaaaaaaaaa   job       replicated job   1/1 (3/4 completed)    busybox   \n\
             zzzzzzzzzzzz   web       replicated       2/3 (max 1 per node)   web:1     \
             *:8080->80/tcp\n"
        );
    }

    #[test]
    fn service_list_shows_next_runs_and_why_there_was_none() {
        let services: Vec<Service> = decode(
            r#"[{"Spec": {"Name": "a"}, "ServiceStatus": {"Schedule": {
                    "NextRun": "2026-01-02T02:00:00Z",
                    "LeftOut": {"At": "2026-01-01T02:00:00Z", "Why": "it was busy"}}}},
                {"Spec": {"Name": "b"},
                 "ServiceStatus": {"Schedule": {"LeftTo": "cron", "Warning": "left"}}},
                {"Spec": {"Name": "c"},
                 "ServiceStatus": {"Schedule": {"LeftTo": null, "Warning": "wrong label"}}}]"#,
        )
        .unwrap();
        let zone = TimeZone::posix("CET-1").unwrap();
        let (listing, rows) = service_list(services, &zone);
        let table = listing.render(&rows, None, false).unwrap();
        assert!(table.contains("PORTS     NEXT RUN"), "{table}");
        let fields = Some("{{.NextRun}}|{{.Error}}");
        assert_eq!(
            listing.render(&rows, fields, false).unwrap(),
            "2026-01-02 03:00:00 CET|no run at 2026-01-01 03:00:00 CET: it was busy\n\
             by cron|\n\
             |wrong label\n"
        );
    }

    #[test]
    fn service_list_has_a_column_for_errors() {
        let services: Vec<Service> = decode(
            r#"[{"ID": "a", "Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 3}},
                                     "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}}},
                 "ServiceStatus": {"RunningTasks": 2, "DesiredTasks": 3,
                                   "Error": "No such image: web:1"}}]"#,
        )
        .unwrap();
        let (listing, rows) = service_list(services, &TimeZone::UTC);
        assert_eq!(
            listing.render(&rows, None, false).unwrap(),
            "ID        NAME      MODE         REPLICAS   IMAGE     PORTS     ERROR\n\
             a         web       replicated   2/3        web:1               image not found: web:1\n"
        );
    }
}
