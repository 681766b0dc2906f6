//! Clients get nothing, although no task has an error.

use std::collections::BTreeMap;

use orch_project::graph::{Condition, Dependency};
use orch_project::history::{Origin, Outcome};

use super::*;
use crate::control::stack::current_stack;
use crate::objects::history::{HistoryEntry, HistoryKey};
use crate::objects::service::{UpdateState, UpdateStatus};
use crate::objects::task::ContainerStatus;
use crate::objects::{Check, ServiceSpec};
use crate::usage::Refusal;

const ROUTE: (&str, &str) = ("orch.http.80.hosts", "a.test");

fn running(spec: ServiceSpec) -> (Bench, ServiceId) {
    let mut bench = Bench::with_nodes(1);
    let id = bench.create(spec);
    bench.settle();
    (bench, id)
}

fn critical(bench: &Bench) -> Vec<Kind> {
    let found = all(&bench.state, &bench.reports, bench.now).into_iter();
    let kinds = found.map(|problem| problem.key.kind);
    kinds
        .filter(|kind| kind.severity() == Severity::Critical)
        .collect()
}

fn unrestarted(labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = with_labels(service_spec("shop_db", 1), labels);
    spec.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    spec
}

fn fail_check(bench: &mut Bench, task: &Task) {
    let mut task = task.clone();
    let container = task.status.container.get_or_insert_default();
    (container.check, container.is_away) = (Some(Check::Unhealthy), true);
    bench.change(|tx| tx.put(task));
}

#[test]
fn routed_port_is_a_problem_when_all_tasks_refuse() {
    let (mut bench, id) = running(with_labels(service_spec("web", 2), &[ROUTE]));
    for (count, port, expected) in [
        (1, 80, None),
        (2, 81, None),
        (2, 80, Some(Kind::PortRefusing)),
    ] {
        let refusals = bench
            .wanted(&id)
            .into_iter()
            .take(count)
            .map(|task| Refusal {
                vni: bench
                    .state
                    .network(&task.attachments[0].network)
                    .unwrap()
                    .vni,
                address: task.attachments[0].addresses[0].addr(),
                port,
            });
        let sample = NodeSample {
            refusals: refusals.collect(),
            ..NodeSample::default()
        };
        let report = Report {
            at: bench.now,
            sample,
            other_memory: 0,
        };
        bench.reports = Reports::unit(bench.node(0), Arc::new(report));
        assert_eq!(critical(&bench), expected.as_slice());
    }
}

#[test]
fn task_that_does_not_listen_is_a_problem_unless_another_serves() {
    let (mut bench, id) = running(with_labels(service_spec("web", 2), &[ROUTE]));
    for task in bench.wanted(&id) {
        assert_eq!(critical(&bench), []);
        let mut task = Task::clone(&task);
        (task.status.state, task.status.since) = (TaskState::Starting, bench.now);
        task.running_since = None;
        task.status.container = Some(ContainerStatus {
            closed_port: Some(80),
            ..ContainerStatus::default()
        });
        bench.change(|tx| tx.put(task));
        assert_eq!(critical(&bench), []);
        bench.advance(Duration::from_secs(30));
    }
    assert_eq!(critical(&bench), [Kind::PortRefusing]);
    let detail = &found(&bench)[0].detail;
    assert!(detail.contains("port 80") && detail.contains("localhost"));
}

#[test]
fn service_is_down_without_a_healthy_task() {
    let (mut bench, id) = running(service_spec("web", 2));
    let tasks = bench.wanted(&id);
    fail_check(&mut bench, &tasks[0]);
    assert_eq!(kinds(&bench), [Kind::Unhealthy]);
    fail_check(&mut bench, &tasks[1]);
    assert_eq!(kinds(&bench), [Kind::ServiceDown, Kind::Unhealthy]);
}

#[test]
fn service_that_keeps_exiting_with_0_is_down_until_a_task_lasts() {
    let (mut bench, id) = running(service_spec("web", 1));
    for round in 0..20 {
        bench.report(&bench.serving(&id), TaskState::Complete);
        assert!(round < 15 || critical(&bench) == [Kind::ServiceDown]);
        bench.advance(RestartPolicy::DEFAULT_DELAY);
        bench.simulate_nodes();
    }
    assert_eq!(kinds(&bench), [Kind::ServiceDown, Kind::CrashLoop]);
    bench.run_for(10);
    assert_eq!(kinds(&bench), [Kind::CrashLoop]);
}

#[test]
fn exited_service_with_a_route_is_down_until_it_is_stopped() {
    let (mut bench, id) = running(unrestarted(&[ROUTE]));
    bench.report(&bench.serving(&id), TaskState::Complete);
    assert_eq!(critical(&bench), [Kind::ServiceDown]);
    bench.scale(&id, 0);
    assert_eq!(critical(&bench), []);
}

#[test]
fn exited_server_is_down_while_its_project_needs_it_and_a_one_shot_is_not() {
    for (condition, has_data, uptime, is_down) in [
        (Some(Condition::Healthy), false, 1, true),
        (Some(Condition::Started), false, 60, true),
        (Some(Condition::Started), true, 1, false),
        (Some(Condition::Completed), true, 60, false),
        (None, true, 60, true),
        (None, false, 60, false),
    ] {
        let spec = unrestarted(&[(STACK, "shop"), (POLICY, "wait")]);
        let (mut bench, db) = running(if has_data {
            with_volume(spec, "data")
        } else {
            spec
        });
        let web = bench.create(with_labels(service_spec("shop_web", 1), &[(STACK, "shop")]));
        bench.simulate_nodes();
        let mut stack = current_stack(&bench.state, "shop");
        stack
            .record
            .services
            .get_mut("shop_web")
            .unwrap()
            .dependencies = condition.map(|condition| {
            let edge = Dependency {
                condition,
                restart: false,
                required: true,
            };
            [("shop_db".to_owned(), edge)].into()
        });
        bench.change(|tx| tx.put(stack));
        bench.run_for(uptime);
        bench.report(&bench.serving(&db), TaskState::Complete);
        assert_eq!(
            critical(&bench) == [Kind::ServiceDown],
            is_down,
            "{condition:?} {uptime}"
        );
        bench.scale(&web, 0);
        assert_eq!(critical(&bench), []);
    }
}

#[test]
fn failed_update_is_a_prompt_warning_and_an_outage_is_another_problem() {
    let (mut bench, id) = running(service_spec("web", 1));
    let mut service = bench.service(&id);
    service.update_status = Some(UpdateStatus::begin(
        UpdateState::Paused,
        bench.now,
        "paused",
    ));
    bench.change(|tx| tx.put(service));
    assert_eq!(kinds(&bench), [Kind::UpdatePaused]);
    assert_eq!(found(&bench)[0].grace, Duration::ZERO);
    bench.report(&bench.serving(&id), TaskState::Complete);
    assert_eq!(kinds(&bench), [Kind::ServiceDown, Kind::UpdatePaused]);
}

#[test]
fn automatic_rollback_is_listed_for_ten_minutes() {
    let (mut bench, id) = running(service_spec("web", 1));
    let mut service = bench.service(&id);
    service.update_status = Some(UpdateStatus {
        completed_at: Some(bench.now),
        rollback_cause: Some("a task has failed".to_owned()),
        ..UpdateStatus::begin(UpdateState::RollbackCompleted, bench.now, "")
    });
    bench.change(|tx| tx.put(service));
    assert_eq!(kinds(&bench), [Kind::RolledBack]);
    bench.advance(Duration::from_mins(10));
    assert_eq!(kinds(&bench), []);
}

#[test]
fn rollback_of_a_stack_is_listed_for_ten_minutes_even_after_another_deployment() {
    let (mut bench, _) = running(unrestarted(&[(STACK, "shop")]));
    let stack = current_stack(&bench.state, "shop");
    bench.change(|tx| tx.put(stack));
    for (number, rollback_to) in [(1, None), (2, Some(1)), (3, None)] {
        let entry = HistoryEntry {
            key: HistoryKey {
                stack: "shop".to_owned(),
                number,
            },
            meta: Meta::default(),
            origin: Origin {
                rollback_to,
                ..Origin::default()
            },
            changes: BTreeMap::new(),
            skipped: [].into(),
            plan: None,
            awaited: None,
            outcome: Outcome::Succeeded,
            error: None,
            specs: None,
            external_variables: BTreeMap::new(),
            checkpoints: [].into(),
            is_retired: false,
        };
        bench.change(|tx| tx.put(entry));
        assert_eq!(kinds(&bench) == [Kind::StackRolledBack], number > 1);
    }
    let detail = &found(&bench)[0].detail;
    assert!(detail.ends_with("Its latest deployment is 3"), "{detail}");
    bench.advance(Duration::from_mins(10));
    assert_eq!(kinds(&bench), []);
}
