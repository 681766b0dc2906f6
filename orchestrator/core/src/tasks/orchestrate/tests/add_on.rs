//! Tests of services with the labels of swarm-cronjob.

use super::cron::{MINUTE, finish, scheduled, wait, working};
use super::*;
use crate::testing::fixture::with_labels;

fn labelled(mode: ServiceMode, more: &[(&str, &str)]) -> ServiceSpec {
    let labels = [
        ("swarm.cronjob.enable", "true"),
        ("swarm.cronjob.schedule", "0 * * * * *"),
    ];
    let spec = with_labels(with_restart(RestartCondition::None, 0), &labels);
    with_labels(ServiceSpec { mode, ..spec }, more)
}

fn replicas(replicas: u64) -> ServiceMode {
    ServiceMode::Replicated { replicas }
}

fn install(bench: &mut Bench) -> ServiceId {
    let mut spec = service_spec("cron", 1);
    spec.task.container.image = "crazymax/swarm-cronjob:1.14@sha256:0".to_owned();
    bench.create(spec)
}

fn remove(bench: &mut Bench, id: &ServiceId) {
    bench.write(|tx| control::remove_service(tx, id)).unwrap();
    wait(bench, SECOND);
}

#[test]
fn labels_of_the_add_on_run_services_like_jobs() {
    for (spec, tasks) in [
        (labelled(replicas(0), &[]), 1),
        (labelled(replicas(0), &[("swarm.cronjob.replicas", "3")]), 3),
        (labelled(ServiceMode::Global, &[]), 2),
        (
            labelled(ServiceMode::Global, &[("swarm.cronjob.replicas", "0")]),
            2,
        ),
        (
            labelled(replicas(0), &[("swarm.cronjob.skip-running", "yes")]),
            1,
        ),
        (labelled(replicas(0), &[("swarm.cronjob.enable", "0")]), 0),
    ] {
        let (mut bench, id) = scheduled(2, spec);
        assert_eq!(bench.tasks(&id), []);
        for _ in 0..2 {
            wait(&mut bench, MINUTE);
            assert_eq!(finish(&mut bench, &id, TaskState::Complete), tasks);
            assert_eq!(bench.wanted(&id), []);
        }
    }
}

#[test]
fn schedule_passes_to_the_add_on_and_back_without_a_run() {
    for mode in [replicas(0), replicas(1), ServiceMode::Global] {
        let (mut bench, id) = scheduled(1, labelled(mode.clone(), &[]));
        wait(&mut bench, MINUTE);
        assert_eq!(finish(&mut bench, &id, TaskState::Complete), 1);
        let add_on = install(&mut bench);
        wait(&mut bench, MINUTE);
        assert_eq!(working(&bench, &id), [], "{mode:?}");
        let warning = control::schedule_warning(&bench.state, &bench.service(&id).spec);
        assert!(warning.unwrap().contains("to the service cron"));
        remove(&mut bench, &add_on);
        assert_eq!(working(&bench, &id), [], "{mode:?}");
        wait(&mut bench, MINUTE);
        assert_eq!(working(&bench, &id).len(), 1, "{mode:?}");
    }
}

#[test]
fn task_that_the_add_on_has_started_runs_to_its_end_and_is_not_restarted() {
    let mut bench = Bench::with_nodes(1);
    let add_on = install(&mut bench);
    let mut spec = labelled(replicas(2), &[("swarm.cronjob.skip-running", "true")]);
    spec.task.restart = with_restart(RestartCondition::OnFailure, 0).task.restart;
    let id = bench.create(spec);
    bench.simulate_nodes();
    let started = working(&bench, &id);
    bench.report(&started[0], TaskState::Failed);
    remove(&mut bench, &add_on);
    wait(&mut bench, MINUTE);
    assert_eq!(bench.wanted(&id), started[1..]);
    finish(&mut bench, &id, TaskState::Complete);
    wait(&mut bench, MINUTE);
    assert_eq!(working(&bench, &id).len(), 1);
}

#[test]
fn service_whose_tasks_run_all_the_time_keeps_them_despite_the_labels() {
    let mut spec = labelled(replicas(3), &[]);
    spec.task.restart = None;
    let (mut bench, id) = scheduled(1, spec);
    wait(&mut bench, SECOND);
    let tasks = working(&bench, &id);
    wait(&mut bench, MINUTE);
    assert_eq!((tasks.len(), working(&bench, &id)), (3, tasks));
    let warning = control::schedule_warning(&bench.state, &bench.service(&id).spec);
    assert!(warning.unwrap().contains("continuously"));
}

#[test]
fn service_that_loses_the_labels_after_a_run_gets_its_replicas() {
    let mut spec = labelled(replicas(0), &[]);
    spec.task.restart = None;
    let (mut bench, id) = scheduled(1, spec);
    wait(&mut bench, MINUTE);
    assert_eq!(finish(&mut bench, &id, TaskState::Complete), 1);
    let change =
        |spec: &mut ServiceSpec| (spec.labels, spec.mode) = (Default::default(), replicas(1));
    bench.update(&id, change).unwrap();
    wait(&mut bench, SECOND);
    assert_eq!(working(&bench, &id).len(), 1);
}

#[test]
fn faulty_labels_are_reported_while_the_add_on_still_runs() {
    let mut bench = Bench::with_nodes(1);
    install(&mut bench);
    for (label, expected) in [
        ("swarm.cronjob.schedule", "cannot take this schedule over"),
        ("swarm.cronjob.skip-running", "treating it as false"),
    ] {
        let spec = labelled(replicas(0), &[(label, "yes")]);
        let warning = control::schedule_warning(&bench.state, &spec).unwrap();
        assert!(
            warning.contains(label) && warning.contains(expected),
            "{warning}"
        );
    }
}

#[test]
fn job_that_relies_on_the_login_of_the_add_on_gets_a_warning() {
    for (value, has_login, warns) in [("1", false, true), ("1", true, false), ("0", false, false)] {
        let spec = labelled(replicas(0), &[("swarm.cronjob.registry-auth", value)]);
        assert_eq!(control::login_warning(&spec, has_login).is_some(), warns);
    }
}
