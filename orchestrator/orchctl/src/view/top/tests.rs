//! What `top` shows of a small cluster.

use super::super::top::*;
use crate::{client::decode, format::Tone};

fn look() -> Look {
    let task = |id: &str, slot: u64, wanted: &str, state: &str, time: &str, err: &str| {
        format!(
            r#"{{"ID": "{id}", "ServiceID": "s", "Slot": {slot}, "NodeID": "a",
                "CreatedAt": "{time}", "DesiredState": "{wanted}", "Spec": {{"Resources":
                {{"Reservations": {{"NanoCPUs": 500000000, "MemoryBytes": 1048576}}}}}},
                "Status": {{"State": "{state}", "Timestamp": "{time}", "Err": "{err}"}}}}"#
        )
    };
    let tasks = [
        task("1", 1, "running", "running", "2026-01-01T00:00:00Z", ""),
        task(
            "2",
            1,
            "shutdown",
            "failed",
            "2025-12-31T00:00:00Z",
            "long ago",
        ),
        task("3", 2, "running", "running", "2026-01-01T00:00:00Z", ""),
        task(
            "4",
            2,
            "shutdown",
            "failed",
            "2025-12-31T23:59:00Z",
            "exit 1",
        ),
        task(
            "5",
            3,
            "running",
            "pending",
            "2026-01-01T00:00:30Z",
            "no suitable node",
        ),
    ];
    let flow = r#"{"kind": "flow", "protocol": "tcp", "source": "c:1", "destination": "v:80",
        "bytes": 1000, "answer_bytes": 3000, "age": 4}"#;
    Look {
        time: "2026-01-01T00:01:00Z".parse().unwrap(),
        info: Ok(decode(r#"{"Name": "n1"}"#).unwrap()),
        nodes: Ok(decode(
            r#"[{"ID": "b", "Description": {"Hostname": "n2"}, "Status": {"State": "down"}},
                {"ID": "a", "Spec": {"Availability": "active"}, "Status": {"State": "ready"},
                 "Description": {"Hostname": "n1", "Resources":
                    {"NanoCPUs": 2000000000, "MemoryBytes": 1073741824}}}]"#,
        )
        .unwrap()),
        services: Ok(decode(
            r#"[{"ID": "s", "Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 3}}},
                "ServiceStatus": {"RunningTasks": 2, "DesiredTasks": 3}}]"#,
        )
        .unwrap()),
        tasks: Ok(decode(&format!("[{}]", tasks.join(","))).unwrap()),
        usage: decode(
            r#"{"Nodes": [{"ID": "a", "Memory": 1, "MemoryTotal": 4}],
                "Services": [{"ID": "s", "Cpu": 500000000, "Memory": 2048}]}"#,
        )
        .unwrap(),
        flows: Ok(vec![decode(flow).unwrap()]),
    }
}

fn cells(table: &Table) -> Vec<String> {
    table.rows.iter().map(|row| row.cells.join("|")).collect()
}

#[test]
fn top_highlights_hosts_that_are_not_ready_and_services_with_missing_tasks() {
    let tables = top(&look(), None);
    assert_eq!(tables[0].summary, "2, 1 not ready");
    let first = "n1|Ready|Active|||2/3|1.5/2|3MiB/1GiB|--|25%";
    assert_eq!(cells(&tables[0])[0], first);
    let tones: Vec<Tone> = tables[0].rows.iter().map(|row| row.tone).collect();
    assert_eq!(tones, [Tone::Plain, Tone::Bad]);
    assert_eq!(cells(&tables[1]), ["web|replicated|2/3||||0.50|2KiB"]);
    assert_eq!(tables[1].rows[0].tone, Tone::Waiting);
}

#[test]
fn top_shows_the_reason_of_waiting_and_recently_failed_tasks() {
    let tables = top(&look(), None);
    assert_eq!(tables[2].summary, "2 running, 1 waiting, 1 failed recently");
    assert_eq!(
        cells(&tables[2]),
        [
            "web.2|n1|Failed|2 minutes|exit 1",
            "web.3|n1|Pending|30 seconds|no suitable node",
        ]
    );
}

#[test]
fn top_shows_the_rate_of_flows_between_two_readings() {
    let before = look();
    let mut now = look();
    now.time += jiff::SignedDuration::from_secs(2);
    now.flows.as_mut().unwrap()[0].bytes += 4096;
    let rate = |table: &Table| table.rows[0].cells[6].clone();
    assert_eq!(rate(&top(&now, Some(&before))[3]), "2KiB");
    assert_eq!(rate(&top(&before, None)[3]), "1000B");
}

#[test]
fn top_on_a_worker_shows_its_flows_and_the_error_only_once() {
    let mut look = look();
    let refused = || "this node is not a manager".to_owned();
    look.nodes = Err(refused());
    look.services = Err(refused());
    look.tasks = Err(refused());
    let tables = top(&look, None);
    assert_eq!(tables[0].summary, refused());
    assert_eq!((tables[1].title, tables[1].rows.len()), ("FLOWS", 1));
    look.info = Err("refused".to_owned());
    look.flows = Err("refused".to_owned());
    assert_eq!(top(&look, None).len(), 1);
}
