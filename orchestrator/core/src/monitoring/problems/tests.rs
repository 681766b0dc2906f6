//! What is a problem, and what is routine.

mod exposure;
mod outages;

use std::sync::Arc;

use super::*;
use crate::base::ids::{ServiceId, TokenId};
use crate::control::remove_service;
use crate::objects::artifact::Digest;
use crate::objects::node::{Availability, NodeState};
use crate::objects::options::{update::CANARY, volumes::POLICY};
use crate::objects::service::ServiceMode;
use crate::objects::task::{RestartCondition, RestartPolicy};
use crate::objects::token::{Rights, Role, STACK};
use crate::objects::{Cause, Meta, Task, Token, Volume};
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::{Bench, service_spec, with_labels};
use crate::usage::{Fill, FullTable, NodeSample, Report};

fn found(bench: &Bench) -> Vec<Problem> {
    all(&bench.state, &Reports::new(), bench.now)
}

fn kinds(bench: &Bench) -> Vec<Kind> {
    found(bench)
        .iter()
        .map(|problem| problem.key.kind)
        .collect()
}

/// Fails all tasks, `times` times with this pause in seconds. They are up afterwards.
fn crash(bench: &mut Bench, id: &ServiceId, times: usize, pause: u64) {
    for _ in 0..times {
        for task in bench.wanted(id) {
            bench.report(&task, TaskState::Failed);
        }
        bench.settle();
        bench.run_for(pause);
    }
    assert!(bench.wanted(id).iter().all(|task| task.is_serving()));
}

fn deploy(bench: &mut Bench, id: &ServiceId) {
    bench.advance(Duration::from_secs(1));
    bench
        .update(id, |spec| spec.task.container.image = "image:2".to_owned())
        .unwrap();
}

#[test]
fn crash_loop_is_a_problem_while_the_service_is_up_until_it_calms_down_or_is_fixed() {
    let (mut bench, id) = Bench::running(service_spec("web", 4));
    crash(&mut bench, &id, 2, 100);
    assert_eq!(kinds(&bench), [], "replicas that fail together count once");
    crash(&mut bench, &id, 1, 100);
    bench.scale(&id, 5);
    bench.settle();
    assert_eq!(kinds(&bench), [Kind::CrashLoop]);
    bench.run_for(600);
    assert_eq!(kinds(&bench), []);
    crash(&mut bench, &id, 3, 40);
    assert_eq!(kinds(&bench), [Kind::CrashLoop]);
    deploy(&mut bench, &id);
    bench.settle();
    bench.run_for(60);
    assert_eq!(kinds(&bench), []);
}

#[test]
fn crashes_while_a_database_starts_are_not_a_loop() {
    let (mut bench, id) = Bench::running(service_spec("web", 1));
    crash(&mut bench, &id, 6, 6);
    assert_eq!(kinds(&bench), []);
}

#[test]
fn update_drain_and_held_canary_are_not_problems() {
    let mut crowded = service_spec("web", 3);
    crowded.task.placement.max_replicas = 1;
    let (mut bench, id) = Bench::running(crowded);
    deploy(&mut bench, &id);
    bench.step();
    assert_eq!(kinds(&bench), []);

    let (mut bench, id) = Bench::running(with_labels(service_spec("web", 3), &[(CANARY, "10%")]));
    deploy(&mut bench, &id);
    bench.settle();
    bench.run_for(3600);
    assert!(bench.service(&id).canary().is_some());
    bench.update_node(1, |spec| spec.availability = Availability::Drain);
    assert_eq!(kinds(&bench), []);
    bench.settle();
    bench.run_for(60);
    bench.set_node(1, NodeState::Down);
    assert_eq!(kinds(&bench), [Kind::NodeNotReady]);
    assert_eq!(found(&bench)[0].grace, Duration::from_mins(30));
}

#[test]
fn waiting_for_a_move_is_routine_and_waiting_for_a_lost_volume_is_not() {
    let (mut bench, id) = Bench::running(service_spec("db", 1));
    let mut task: Task = bench.serving(&id);
    task.status.state = TaskState::Pending;
    for (cause, problems) in [(Cause::WaitsForOperation, 0), (Cause::WaitsForVolume, 1)] {
        task.status = task.status.because(cause.with("data"));
        bench.change(|tx| tx.put(task.clone()));
        assert_eq!(found(&bench).len(), problems);
    }
}

#[test]
fn database_of_a_dead_node_has_the_way_out_and_only_its_stack_sees_it() {
    let spec = with_labels(service_spec("db", 1), &[(POLICY, "wait"), (STACK, "shop")]);
    let (mut bench, _) = Bench::running(with_volume(spec, "data"));
    let mut volume = Volume::clone(bench.state.volume_by_name("data").unwrap());
    volume.backups.error = Some("output of restic".to_owned());
    bench.change(|tx| tx.put(volume));
    assert_eq!(kinds(&bench), [Kind::BackupFailed]);
    bench.set_node(0, NodeState::Down);
    let problems = found(&bench);
    assert_eq!(problems[0].key.kind, Kind::ServiceDown);
    assert!(problems[0].detail.contains("bring n1 back"), "{problems:?}");
    let texts = format!("{problems:?}");
    assert!(!texts.contains("restic") && !texts.contains("forget"));
    let mut critical = problems
        .iter()
        .filter(|it| it.key.kind.severity() == Severity::Critical);
    assert!(critical.all(|it| it.lost_node.is_some()), "{problems:?}");
    for (stack, count) in [("shop", 4), ("blog", 1)] {
        let scope = Scope::Stacks([stack.to_owned()].into());
        assert_eq!(
            problems
                .iter()
                .filter(|problem| problem.is_in(&scope))
                .count(),
            count
        );
    }
}

#[test]
fn failed_backup_ends_with_the_last_service_of_its_volume() {
    let spec = with_labels(service_spec("db", 1), &[(POLICY, "wait")]);
    let (mut bench, id) = Bench::running(with_volume(spec, "data"));
    let mut volume = Volume::clone(bench.state.volume_by_name("data").unwrap());
    volume.backups.error = Some("no repository".to_owned());
    volume.backups.retention_error = Some("locked".to_owned());
    assert_eq!(of_volume(&bench.state, &volume, bench.now).len(), 2);
    bench.write(|tx| remove_service(tx, &id)).unwrap();
    assert_eq!(of_volume(&bench.state, &volume, bench.now), []);
}

#[test]
fn disk_is_a_problem_before_it_is_full() {
    let bench = Bench::with_nodes(1);
    for (used, total, problems) in [(89, 100, 0), (90, 100, 1), (0, 0, 0)] {
        let sample = NodeSample {
            disk: Some(Fill { used, total }),
            ..NodeSample::default()
        };
        let report = Report {
            at: bench.now,
            sample,
            other_memory: 0,
        };
        let reports = Reports::unit(bench.node(0), Arc::new(report));
        assert_eq!(all(&bench.state, &reports, bench.now).len(), problems);
    }
}

#[test]
fn nearly_full_table_is_a_problem_that_names_its_flag() {
    let fill = |used| Fill { used, total: 100 };
    assert!(!FullTable::is_reached_by(fill(79)) && FullTable::is_reached_by(fill(80)));
    let bench = Bench::with_nodes(1);
    let table = |name: &str, flag: Option<&str>| FullTable {
        name: name.to_owned(),
        fill: fill(85),
        flag: flag.map(str::to_owned),
    };
    let full_tables = vec![table("flows", Some("--size")), table("names", None)];
    let report = Report {
        at: bench.now,
        sample: NodeSample {
            full_tables,
            ..NodeSample::default()
        },
        other_memory: 0,
    };
    let reports = Reports::unit(bench.node(0), Arc::new(report));
    let problems = all(&bench.state, &reports, bench.now);
    assert_eq!(problems[0].key.kind, Kind::TableFilling);
    assert_eq!(
        problems[0].detail,
        "table \"flows\" holds 85 of 100 entries, so restart orchd with a larger --size; \
         table \"names\" holds 85 of 100 entries, which is a fixed limit"
    );
}

#[test]
fn token_is_a_problem_before_it_expires_unless_it_is_short_lived() {
    let day = |number: u64| Timestamp::default() + Duration::from_hours(24 * number);
    for (expiry, today, expected) in [
        (90, 75, None),
        (90, 76, Some(Kind::TokenExpiring)),
        (90, 90, Some(Kind::TokenExpired)),
        (12, 8, None),
        (1, 2, None),
    ] {
        let token = Token {
            id: TokenId::from_random(1),
            meta: Meta::default(),
            name: "ci".to_owned(),
            rights: Rights::of(Role::Viewer),
            secret: Digest::LOWEST,
            certificate: None,
            expires_at: Some(day(expiry)),
            last_used: None,
        };
        let problem = cluster::of_token(&token, day(today));
        assert_eq!(problem.map(|problem| problem.key.kind), expected);
    }
}

#[test]
fn task_that_never_comes_up_is_a_problem_while_the_old_one_serves() {
    let (mut bench, id) = Bench::running(service_spec("web", 1));
    deploy(&mut bench, &id);
    bench.advance(Duration::from_mins(9));
    assert_eq!(kinds(&bench), []);
    bench.advance(Duration::from_mins(2));
    assert_eq!(kinds(&bench), [Kind::TaskStuck]);
}

#[test]
fn scheduled_job_has_failed_until_a_run_succeeds() {
    let mut spec = with_labels(service_spec("job", 1), &[("orch.cron", "* * * * *")]);
    spec.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    spec.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    let mut bench = Bench::with_nodes(1);
    let id = bench.create(spec);
    bench.run_for(60);
    for end in [TaskState::Failed, TaskState::Complete] {
        let task = Task::clone(&bench.wanted(&id)[0]);
        bench.report(&task, end);
        bench.run_for(60);
        assert!(bench.wanted(&id)[0].is_serving());
        assert_eq!(kinds(&bench) == [Kind::JobFailed], end == TaskState::Failed);
    }
}
