//! When `compose up` waits, and when it fails.

use serde_json::{Value, json};

use super::*;

/// A task in slot 1 on node `n`, from `STATE[:HEALTH or CAUSE]`.
fn task(index: usize, text: &str) -> Task {
    let (state, detail) = text.split_once(':').unwrap_or((text, ""));
    let mut status = json!({"State": state});
    match state {
        _ if detail.is_empty() => {}
        "starting" | "running" => status["ContainerStatus"] = json!({"Health": detail}),
        _ => status["Cause"] = serde_json::to_value(cause(detail)).unwrap(),
    }
    if detail == "no-program" {
        status["ContainerStatus"] = json!({"ExitCode": 127});
    }
    let created = format!("2000-01-01T00:00:0{index}Z");
    let task = json!({"ID": index.to_string(), "CreatedAt": created, "Slot": 1, "NodeID": "n", "DesiredState": "running", "Status": status});
    serde_json::from_value(task).unwrap()
}

fn cause(name: &str) -> Cause {
    match name {
        "no-node" => Cause::Unschedulable,
        "moving" => Cause::WaitsForOperation,
        "no-program" | "no-network" => Cause::NotStarted,
        _ => Cause::Exited,
    }
}

/// The first letter of what is observed for each goal.
fn judged(replicas: u64, update: &Value, tasks: &[&str], lost: &[&str]) -> String {
    let service =
        json!({"Spec": {"Mode": {"Replicated": {"Replicas": replicas}}}, "UpdateStatus": update});
    let observed = Observed {
        service: &serde_json::from_value(service).unwrap(),
        tasks: &Vec::from_iter(
            tasks
                .iter()
                .enumerate()
                .map(|(index, text)| task(index, text)),
        ),
        lost_nodes: &lost.iter().map(ToString::to_string).collect(),
        before: &Before::default(),
    };
    let goals = [Goal::Started, Goal::Healthy, Goal::Completed, Goal::Ready];
    let letter = |goal| format!("{:?}", observed.judge(goal)).remove(0);
    goals.into_iter().map(letter).collect()
}

#[test]
fn each_goal_is_reached_waited_for_stalled_or_failed() {
    // The goals are started, healthy, completed and ready.
    for (tasks, expected) in [
        (&[][..], "WWWW"),
        (&["preparing"], "WWWW"),
        (&["running"], "RRWR"),
        (&["starting:starting"], "RWWW"),
        (&["starting:unhealthy"], "RFWF"),
        (&["running:unhealthy"], "RFWF"),
        (&["running:healthy"], "RRWR"),
        (&["complete"], "RFRR"),
        (&["failed:exit"], "RFFF"),
        (&["failed:exit", "ready"], "RFWF"),
        (&["failed:no-program"], "FFFF"),
        (&["failed:no-network", "ready"], "WWWW"),
        (&["failed:no-network"; 3], "FFFF"),
        (&["rejected"], "SSSS"),
        (&["rejected", "preparing"], "WWWW"),
        (&["rejected", "rejected", "rejected"], "FFFF"),
        (&["pending:no-node"], "SSSS"),
        (&["pending:moving"], "WWWW"),
    ] {
        assert_eq!(judged(1, &Value::Null, tasks, &[]), expected, "{tasks:?}");
    }
    assert_eq!(judged(1, &Value::Null, &["running"], &["n"]), "SSSS");
}

#[test]
fn update_fails_the_wait_only_if_it_keeps_replicas_from_starting_or_is_rolled_back() {
    for (replicas, state, task, expected) in [
        (1, "paused", "running", 'R'),
        (1, "paused", "failed:exit", 'R'),
        (2, "paused", "failed:exit", 'F'),
        (1, "rollback_completed", "running", 'F'),
        (2, "updating", "starting:starting", 'W'),
        (2, "updating", "starting:unhealthy", 'F'),
    ] {
        let update = json!({"State": state, "StartedAt": "2000-01-01T00:00:00Z"});
        assert!(
            judged(replicas, &update, &[task], &[]).starts_with(expected),
            "{replicas} {state} {task}"
        );
    }
}

#[test]
fn job_that_is_retried_without_ever_starting_fails_even_with_a_short_history() {
    let service = serde_json::from_value(json!({"Spec": {"Mode": {"ReplicatedJob": {}}}})).unwrap();
    for failure in ["rejected", "failed:no-network", "failed:no-program"] {
        let mut seen = Vec::new();
        for attempt in [1, 1, 2, 3] {
            seen = with_attempts(
                vec![task(attempt, failure), task(attempt + 1, "ready")],
                seen,
            );
            let observed = Observed {
                service: &service,
                tasks: &seen,
                lost_nodes: &BTreeSet::new(),
                before: &Before::default(),
            };
            let has_failed = matches!(observed.judge(Goal::Completed), Observation::Failed { .. });
            assert_eq!(has_failed, attempt == 3, "{failure} {attempt}");
        }
    }
}
