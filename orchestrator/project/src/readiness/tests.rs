//! When a command waits, and when it fails.

use std::time::Duration;

use super::*;
use crate::watch::Watch;

/// A task of one replica, from `STATE[:HEALTH or CAUSE]`.
fn task(index: usize, text: &str) -> TaskView {
    let (state, detail) = text.split_once(':').unwrap_or((text, ""));
    let mut task = TaskView {
        id: index.to_string(),
        state: State::named(state),
        is_current: true,
        ..TaskView::default()
    };
    match detail {
        "starting" => task.health = Some(Check::Starting),
        "healthy" => task.health = Some(Check::Healthy),
        "unhealthy" => task.health = Some(Check::Unhealthy),
        "no-node" => task.cause = Some(Cause::Unschedulable),
        "moving" => task.cause = Some(Cause::WaitsForOperation),
        "no-network" => task.cause = Some(Cause::NotStarted),
        "no-program" => (task.cause, task.exit_code) = (Some(Cause::NotStarted), Some(127)),
        "exit" => task.cause = Some(Cause::Exited),
        "lost" => task.is_lost = true,
        "hooks" => (task.cause, task.health) = (Some(Cause::RunningHooks), Some(Check::Starting)),
        "post-start" => task.cause = Some(Cause::PostStartFailed),
        "pre-stop" => task.cause = Some(Cause::PreStopFailed),
        "final" => task.desired = Desired::Shutdown,
        _ => assert_eq!(detail, ""),
    }
    task
}

fn service(mode: Mode, tasks: &[&str]) -> ServiceView {
    let tasks = tasks
        .iter()
        .enumerate()
        .map(|(index, text)| task(index, text));
    ServiceView {
        mode,
        tasks: tasks.collect(),
        ..ServiceView::default()
    }
}

/// Ready, Waiting, Stalled, Unlimited or Failed.
fn letter(readiness: &Readiness) -> char {
    match readiness {
        Readiness::Ready(_) => 'R',
        Readiness::Failed(_) => 'F',
        Readiness::Waiting(wait) => match wait.kind {
            WaitKind::InProgress => 'W',
            WaitKind::Stalled => 'S',
            WaitKind::Unlimited => 'U',
        },
    }
}

#[test]
fn each_goal_is_reached_waited_for_stalled_or_failed() {
    let goals = [
        Goal::Started,
        Goal::Healthy,
        Goal::Completed,
        Goal::Ready,
        Goal::Resumed,
    ];
    for (tasks, expected) in [
        (&[][..], "WWWWW"),
        (&["preparing"], "WWWWW"),
        (&["running"], "RRWRR"),
        (&["running:lost"], "SSSSS"),
        (&["starting:starting"], "RWWWW"),
        (&["starting:hooks"], "WWWWW"),
        (&["running:post-start"], "RRWRR"),
        (&["starting:unhealthy"], "RFWFW"),
        (&["running:unhealthy"], "RFWFR"),
        (&["running:healthy"], "RRWRR"),
        (&["complete:final"], "RFRRR"),
        (&["failed:final"], "RFFFF"),
        (&["failed:exit", "ready"], "RFWFW"),
        (&["failed:no-program"], "FFFFS"),
        (&["failed:no-network", "ready"], "WWWWW"),
        (&["failed:no-network"; 3], "FFFFS"),
        (&["rejected"], "SSSSS"),
        (&["rejected", "preparing"], "WWWWW"),
        // The leader's clock was set back between these two.
        (&["preparing", "rejected:final"], "WWWWW"),
        (&["rejected"; 3], "FFFFS"),
        (&["pending:no-node"], "SSSSS"),
        (&["pending:moving"], "UUUUU"),
    ] {
        let service = service(Mode::Replicated(1), tasks);
        let letters = goals.map(|goal| letter(&judge(&service, &Baseline::default(), goal)));
        assert_eq!(String::from_iter(letters), expected, "{tasks:?}");
    }
}

#[test]
fn update_fails_the_wait_only_if_it_keeps_replicas_from_starting_or_is_rolled_back() {
    for (replicas, state, task, expected) in [
        (1, UpdateState::Paused, "running", 'R'),
        (1, UpdateState::Paused, "failed:exit", 'R'),
        (2, UpdateState::Paused, "failed:exit", 'F'),
        (1, UpdateState::RollbackCompleted, "running", 'F'),
        (2, UpdateState::Updating, "starting:starting", 'W'),
        (2, UpdateState::Updating, "starting:unhealthy", 'F'),
    ] {
        let mut service = service(Mode::Replicated(replicas), &[task]);
        service.update = Some(Update {
            state,
            started_at: String::new(),
            message: String::new(),
            is_canary: false,
        });
        let readiness = judge(&service, &Baseline::default(), Goal::Started);
        assert_eq!(letter(&readiness), expected, "{replicas} {state:?} {task}");
    }
}

#[test]
fn job_that_is_retried_without_ever_starting_fails_even_with_a_short_history() {
    for failure in ["rejected", "failed:no-network", "failed:no-program"] {
        let mut watch = Watch::default();
        for attempt in [1, 1, 2, 3] {
            let mut job = service(
                Mode::Job {
                    concurrent: 1,
                    total: 1,
                },
                &[],
            );
            job.tasks = vec![task(attempt, failure), task(attempt + 1, "ready")];
            let readiness = watch.check(job, &Baseline::default(), Goal::Completed, Duration::ZERO);
            assert_eq!(
                letter(&readiness) == 'F',
                attempt == 3,
                "{failure} {attempt}"
            );
        }
    }
}

#[test]
fn every_wait_has_a_deadline_except_for_running_jobs_and_transfers() {
    for (task, goal, expected) in [
        ("pending:no-node", Goal::Started, Some(46)),
        ("starting:starting", Goal::Healthy, Some(901)),
        ("preparing", Goal::Completed, Some(901)),
        ("running", Goal::Exited, Some(46)),
        ("running", Goal::Completed, None),
        ("pending:moving", Goal::Started, None),
    ] {
        let (mut watch, service) = (Watch::default(), service(Mode::GlobalJob, &[task]));
        let failed_at = (0..5000).find(|second| {
            let now = Duration::from_secs(*second);
            letter(&watch.check(service.clone(), &service.before_stop(), goal, now)) == 'F'
        });
        assert_eq!(failed_at, expected, "{task} {goal:?}");
    }
}

#[test]
fn global_service_fails_with_its_last_task_but_not_when_that_leaves_its_node() {
    for (task, expected) in [("failed:final", 'F'), ("shutdown:final", 'R')] {
        let readiness = judge(
            &service(Mode::Global, &[task]),
            &Baseline::default(),
            Goal::Healthy,
        );
        assert_eq!(letter(&readiness), expected, "{task}");
    }
}

#[test]
fn new_routed_service_must_listen_in_time_and_keep_running() {
    for (listens_at, exits_at, expected) in
        [(2, 99, (7, 'R')), (2, 5, (5, 'F')), (99, 99, (20, 'F'))]
    {
        let mut watch = Watch::default();
        let mut verdicts = (0..60).map(|second| {
            let state = if second < exits_at {
                "running"
            } else {
                "failed:exit"
            };
            let mut web = service(Mode::Replicated(1), &[state]);
            web.tasks[0].awaits_port = second < listens_at;
            web.first_start = Some(FirstStart {
                deadline: Duration::from_secs(20),
                monitor: Duration::from_secs(5),
            });
            let now = Duration::from_secs(second);
            (
                second,
                letter(&watch.check(web, &Baseline::default(), Goal::Ready, now)),
            )
        });
        assert_eq!(
            verdicts.find(|(_, verdict)| *verdict != 'W'),
            Some(expected)
        );
    }
}

#[test]
fn hook_fails_only_the_command_that_has_caused_it_to_run() {
    let fails = |watch: &mut Watch, task: &str, goal| {
        let baseline = service(Mode::Replicated(1), &["running"]).before_stop();
        let service = service(Mode::Replicated(1), &[task]);
        watch.failed_hook(&service, &baseline, goal).is_some()
    };
    let (mut first, mut second) = (Watch::default(), Watch::default());
    assert!(!fails(&mut first, "starting:hooks", Goal::Started));
    assert!(fails(&mut first, "running:post-start", Goal::Started));
    assert!(!fails(&mut second, "running:post-start", Goal::Started));
    assert!(!fails(&mut second, "running:post-start", Goal::Exited));
    assert!(fails(&mut second, "running:pre-stop", Goal::Exited));
}
