//! When a service counts as converged, and as failed.

use super::*;
use crate::client::decode;

fn service(extra: &str) -> Service {
    decode(&format!(
        r#"{{"ID": "s", "Spec": {{"Name": "web", "Mode": {{"Replicated": {{"Replicas": 2}}}},
            "UpdateConfig": {{"Monitor": 3000000000}}}} {extra}}}"#
    ))
    .unwrap()
}

fn task(id: &str, slot: u64, desired: &str, state: &str, err: &str) -> Task {
    let mut task = Task {
        id: id.into(),
        slot,
        ..Task::default()
    };
    task.created_at = id.into();
    task.node_id = "n1".into();
    task.desired_state = desired.into();
    task.status.state = state.into();
    task.status.err = err.into();
    task.spec.container_spec.image = "nosuch:1".into();
    task
}

fn up() -> BTreeSet<String> {
    BTreeSet::from(["n1".to_owned()])
}

#[test]
fn service_converges_as_soon_as_all_its_tasks_run() {
    let tasks = [
        task("a", 1, "running", "running", ""),
        task("b", 5, "running", "starting", ""),
    ];
    let progress = observe(&service(""), Wish::Spec, &tasks, &up());
    assert_eq!(progress.overall, "1 out of 2 tasks");
    assert_eq!(progress.verdict, Verdict::Waiting);
    assert_eq!(
        (progress.tasks[1].label.as_str(), progress.tasks[1].bar),
        ("2/2", Some(8))
    );
    let tasks = [
        task("a", 1, "running", "running", ""),
        task("b", 5, "running", "running", ""),
    ];
    assert_eq!(
        observe(&service(""), Wish::Spec, &tasks, &up()).verdict,
        Verdict::Converged
    );
}

#[test]
fn job_converges_when_complete_and_fails_if_a_failed_task_is_not_retried() {
    let job: Service =
        decode(r#"{"ID": "s", "Spec": {"Name": "web", "Mode": {"GlobalJob": {}}}}"#).unwrap();
    let look = |tasks: &[Task]| observe(&job, Wish::Spec, tasks, &up()).verdict;
    assert_eq!(look(&[]), Verdict::Waiting);
    let failed = task("a", 0, "shutdown", "failed", "exit 1");
    let again = task("b", 0, "ready", "ready", "");
    assert_eq!(look(&[failed.clone(), again]), Verdict::Waiting);
    let done = task("b", 0, "complete", "complete", "");
    assert_eq!(look(&[failed.clone(), done]), Verdict::Converged);
    let reason = "0 out of 1 tasks are complete: exit 1".to_owned();
    assert_eq!(look(&[failed]), Verdict::Failed(reason));
}

#[test]
fn rolling_update_converges_only_after_the_monitor_period() {
    let tasks = [
        task("a", 1, "running", "running", ""),
        task("b", 2, "running", "running", ""),
    ];
    let rolling = service(r#", "UpdateStatus": {"State": "updating"}"#);
    let progress = observe(&rolling, Wish::Spec, &tasks, &up());
    assert_eq!(progress.verdict, Verdict::Waiting);
    assert_eq!(
        progress.notes,
        ["verify: Waiting 3 seconds to verify that tasks are stable..."]
    );
    let done = service(r#", "UpdateStatus": {"State": "completed"}"#);
    assert_eq!(
        observe(&done, Wish::Spec, &tasks, &up()).verdict,
        Verdict::Converged
    );
}

#[test]
fn paused_update_is_reported_with_its_reason() {
    let paused = service(r#", "UpdateStatus": {"State": "paused", "Message": "task x died"}"#);
    let verdict = observe(&paused, Wish::Spec, &[], &up()).verdict;
    assert_eq!(
        verdict,
        Verdict::Paused("service update paused: task x died".into())
    );
}

#[test]
fn completed_rollback_is_a_success_only_if_it_was_requested() {
    let tasks = [
        task("a", 1, "running", "running", ""),
        task("b", 2, "running", "running", ""),
    ];
    let undone = service(r#", "UpdateStatus": {"State": "rollback_completed"}"#);
    let verdict = |wish| observe(&undone, wish, &tasks, &up()).verdict;
    assert_eq!(verdict(Wish::Spec), Verdict::RolledBack);
    assert_eq!(verdict(Wish::Rollback), Verdict::Converged);
}

#[test]
fn latest_error_is_that_of_the_task_that_failed_last() {
    let failed = |at: &str, err: &str| {
        let mut task = task("a", 1, "shutdown", "failed", err);
        task.status.timestamp = at.into();
        task
    };
    let tasks = [
        failed("2026-01-01T00:00:02Z", "exit 2"),
        failed("2026-01-01T00:00:01Z", "exit 1"),
        task("b", 1, "running", "running", ""),
    ];
    assert_eq!(latest_error(&tasks).as_deref(), Some("exit 2"));
    assert_eq!(latest_error(&tasks[2..]), None);
}

#[test]
fn earlier_error_stays_visible_while_a_task_restarts() {
    let tasks = [
        task("a", 1, "shutdown", "rejected", "No such image: x"),
        task("b", 1, "ready", "preparing", ""),
        task("c", 2, "running", "pending", "no suitable node"),
    ];
    let progress = observe(&service(""), Wish::Spec, &tasks, &up());
    let texts: Vec<&str> = progress
        .tasks
        .iter()
        .map(|line| line.text.as_str())
        .collect();
    assert_eq!(
        texts,
        [
            "preparing (before: image not found: nosuch:1)",
            "pending: no suitable node"
        ]
    );
}

#[test]
fn tasks_on_lost_nodes_and_removed_tasks_do_not_count_as_running() {
    let mut lost = task("a", 1, "running", "running", "");
    lost.node_id = "gone".into();
    let tasks = [lost, task("b", 2, "remove", "running", "")];
    assert_eq!(
        observe(&service(""), Wish::Spec, &tasks, &up()).overall,
        "0 out of 2 tasks"
    );
}

#[test]
fn stability_is_measured_from_the_newest_start_if_tasks_have_no_health_check() {
    let mut tasks = [
        task("a", 1, "running", "running", ""),
        task("b", 2, "running", "running", ""),
    ];
    for (task, at) in tasks
        .iter_mut()
        .zip(["2026-01-01T00:00:02Z", "2026-01-01T00:00:01Z"])
    {
        task.status.timestamp = at.into();
    }
    let newest = |service: &Service| observe(service, Wish::Spec, &tasks, &up()).newest;
    let mut web = service("");
    assert_eq!(newest(&web).as_deref(), Some("2026-01-01T00:00:02Z"));
    let check = |word: &str| {
        Some(Healthcheck {
            test: vec![word.into()],
            ..Healthcheck::default()
        })
    };
    web.spec.task_template.container_spec.healthcheck = check("NONE");
    assert!(newest(&web).is_some());
    web.spec.task_template.container_spec.healthcheck = check("CMD");
    assert_eq!(newest(&web), None);
}

#[test]
fn scaling_during_a_rollback_still_expects_the_rollback_but_a_new_image_does_not() {
    let spec = |image: &str, replicas: u64| {
        serde_json::json!({
            "TaskTemplate": { "ContainerSpec": { "Image": image } },
            "Mode": { "Replicated": { "Replicas": replicas } },
        })
    };
    let wish = |after: Value| Wish::during_rollback(&spec("web:1", 2), &after);
    assert_eq!(wish(spec("web:1", 5)), Wish::Rollback);
    assert_eq!(wish(spec("web:2", 2)), Wish::Spec);
}

#[test]
fn paused_update_is_not_blamed_on_the_error_of_an_earlier_task() {
    let tasks =
        [("old", "failed", "out of memory"), ("new", "complete", "")].map(|(id, state, error)| {
            let mut task = Task {
                id: id.to_owned(),
                ..Task::default()
            };
            (task.status.state, task.status.err) = (state.to_owned(), error.to_owned());
            task
        });
    assert_eq!(
        cause("termination of task new", &tasks).unwrap(),
        "it exited with code 0"
    );
}

#[test]
fn update_is_held_once_it_is_paused_and_the_stable_tasks_run_or_fail() {
    for (state, second, error, is_held) in [
        ("updating", "running", "", false),
        ("paused", "running", "", true),
        ("paused", "starting", "", false),
        ("paused", "failed", "exit 1", true),
    ] {
        let status = format!(r#", "UpdateStatus": {{"State": "{state}", "Canary": true}}"#);
        let service = service(&status);
        let mut tasks = vec![
            task("a", 1, "running", "running", ""),
            task("b", 2, "running", second, error),
            task("c", 1, "running", "running", ""),
        ];
        tasks[2].canary = true;
        let progress = observe_canary(&service, service.canary_update().unwrap(), tasks, &up());
        assert_eq!(progress.tasks[2].label, "canary");
        let verdict = if is_held {
            Verdict::Held(String::new())
        } else {
            Verdict::Waiting
        };
        assert_eq!(progress.verdict, verdict, "{state} {second}");
    }
}
