//! Tasks of nodes that are lost or unfit.

use super::*;
use crate::cluster::dispatch::Finding;
use crate::cluster::outage;
use crate::cluster::reconcile::Reconciler;
use crate::networking::network;
use crate::objects::mount::MountSource;
use crate::objects::options::cluster::HOST_LOSS_DELAY;
use crate::store::Change;
use crate::tasks::orchestrate::{drain_progress, exhausted_slots, hindrance};
use crate::testing::fixture::faults::{with_mount, with_volume};
use crate::testing::fixture::with_labels;

fn web() -> ServiceSpec {
    service_spec("web", 1)
}

fn db() -> ServiceSpec {
    with_volume(service_spec("db", 1), "data")
}

fn pinned(mut spec: ServiceSpec) -> ServiceSpec {
    spec.task.placement.constraints = vec!["node.hostname==n1".to_owned()].into();
    spec
}

fn keeps_connections(bench: &Bench) -> bool {
    !network::common(&bench.state).awaited.is_empty()
}

/// The seconds until the task of a service is replaced.
fn time_to_replace(bench: &mut Bench, id: &ServiceId, old: &Task) -> Option<u64> {
    (0..100).find(|_| {
        let is_replaced = bench.serving(id).id != old.id;
        bench.run_for(1);
        is_replaced
    })
}

#[test]
fn lost_task_is_replaced_after_the_delay_of_its_kind() {
    let bind = |path: &str| with_mount(web(), MountSource::bind(path.to_owned()));
    let delayed = |spec, delay| with_labels(spec, &[(HOST_LOSS_DELAY, delay)]);
    let (mut read_only, mut job) = (db(), web());
    read_only.task.container.mounts[0].read_only = true;
    job.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    for (spec, seconds) in [
        (web(), 0),
        (bind("/var/run/docker.sock"), 0),
        (read_only, 0),
        (db(), 20),
        (bind("/srv"), 20),
        (job, 20),
        (delayed(db(), "5s"), 5),
        (delayed(web(), "1m"), 60),
    ] {
        let (mut bench, id) = Bench::running(spec.clone());
        let old = bench.serving(&id);
        bench.find(0, Finding::HostGone);
        assert_eq!(keeps_connections(&bench), seconds > 0, "{spec:?}");
        assert_eq!(
            time_to_replace(&mut bench, &id, &old),
            Some(seconds),
            "{spec:?}"
        );
        assert!(!keeps_connections(&bench));
    }
}

#[test]
fn longer_delay_of_the_swarm_counts_unless_the_service_has_its_own() {
    let own = with_labels(db(), &[(HOST_LOSS_DELAY, "3s")]);
    for (spec, finding, seconds) in [
        (db(), Finding::HostGone, 60),
        (own, Finding::Unreachable, 3),
    ] {
        let (mut bench, id) = Bench::running(spec);
        update_cluster(&mut bench, |spec| {
            spec.labels
                .insert(HOST_LOSS_DELAY.to_owned(), "1m".to_owned());
        });
        let old = bench.serving(&id);
        bench.find(0, finding);
        assert_eq!(time_to_replace(&mut bench, &id, &old), Some(seconds));
    }
}

#[test]
fn new_leader_gives_a_lost_node_the_whole_delay() {
    let (mut bench, id) = Bench::running(db());
    let old = bench.serving(&id);
    bench.find(0, Finding::HostGone);
    bench.now = bench.now + 3600 * SECOND;
    bench.change(|tx| outage::restart(tx, tx.now()));
    assert_eq!(time_to_replace(&mut bench, &id, &old), Some(20));
}

#[test]
fn clock_that_is_set_back_does_not_end_the_wait_for_a_lost_node() {
    let (mut bench, id) = Bench::running(db());
    bench.find(0, Finding::HostGone);
    let mut reconciler = Reconciler::default();
    assert_eq!(
        reconciler.step(&bench.state, bench.now, &mut bench.entropy),
        []
    );
    bench.now = bench.now.before(60 * SECOND);
    let touched = bench.service(&id);
    bench.change(|tx| tx.put(touched));
    let changes = reconciler.step(&bench.state, bench.now, &mut bench.entropy);
    assert!(
        matches!(changes[..], [Change::Put(Object::Node(_))]),
        "{changes:#?}"
    );
}

#[test]
fn task_that_cannot_be_replaced_continues_when_its_node_returns() {
    for spec in [
        pinned(web()),
        pinned(db()),
        with_restart(RestartCondition::None, 0),
    ] {
        let (mut bench, id) = Bench::running(spec);
        let old = bench.serving(&id);
        bench.find(0, Finding::HostGone);
        bench.run_for(19);
        assert!(keeps_connections(&bench));
        bench.run_for(600);
        assert!(!keeps_connections(&bench));
        bench.find(0, Finding::Reachable);
        assert_eq!(bench.serving(&id).id, old.id);
        assert_eq!(bench.tasks(&id).len(), 1);
        assert!(!bench.serving(&id).is_given_up);
    }
}

#[test]
fn one_shot_task_that_completed_during_an_outage_does_not_run_again() {
    let (mut bench, id) = Bench::running(pinned(with_restart(RestartCondition::OnFailure, 0)));
    let old = bench.serving(&id);
    bench.find(0, Finding::HostGone);
    bench.report(&old, TaskState::Complete);
    bench.find(0, Finding::Reachable);
    bench.run_for(60);
    assert_eq!(bench.wanted(&id), []);
}

#[test]
fn failovers_use_up_no_restarts() {
    let (mut bench, id) = Bench::running(with_restart(RestartCondition::Any, 1));
    for node in [0, 1] {
        bench.find(node, Finding::HostGone);
        bench.run_for(1);
    }
    for exhausted in [vec![], vec![SlotId::Number(1)]] {
        bench.report(&bench.serving(&id), TaskState::Failed);
        bench.run_for(2);
        assert_eq!(
            exhausted_slots(&bench.state, &bench.service(&id)),
            exhausted
        );
    }
}

#[test]
fn unfit_node_loses_only_stateless_tasks_that_fit_elsewhere() {
    for (spec, seconds) in [(web(), Some(20)), (pinned(web()), None), (db(), None)] {
        let (mut bench, id) = Bench::running(spec);
        let old = bench.serving(&id);
        bench.set_unfit(0, true);
        assert_eq!(time_to_replace(&mut bench, &id, &old), seconds);
        let more = bench.create(service_spec("more", 6));
        assert!(bench.wanted(&more).iter().all(|task| task.node != old.node));
    }
}

#[test]
fn stateless_task_on_an_unfit_node_serves_until_its_replacement_does() {
    let (mut bench, id) = Bench::running(web());
    let old = bench.serving(&id);
    bench.set_unfit(0, true);
    bench.advance(20 * SECOND);
    let new = bench.wanted(&id).remove(1);
    bench.report(&new, TaskState::Ready);
    assert_eq!(bench.task(&new.id).desired, DesiredState::Running);
    assert_eq!(bench.serving(&id).id, old.id);
    bench.report(&new, TaskState::Running);
    assert_eq!(bench.serving(&id).id, new.id);
}

#[test]
fn drain_of_an_unfit_node_names_tasks_with_data_and_moves_them_after_their_exit() {
    let (mut bench, id) = Bench::running(db());
    let old = bench.serving(&id);
    bench.set_unfit(0, true);
    bench.update_node(0, |spec| spec.availability = Availability::Drain);
    bench.run_for(600);
    let progress = drain_progress(&bench.state, bench.state.node(&bench.node(0)).unwrap());
    assert!(progress.unwrap().contains("(db.1)"));
    let why = hindrance(&bench.state, &bench.wanted(&id)[0]).unwrap();
    assert_eq!(
        why,
        "the previous task has not exited: node n1: engine down"
    );
    bench.report(&old, TaskState::Shutdown);
    bench.settle();
    assert_ne!(bench.serving(&id).node, old.node);
}
