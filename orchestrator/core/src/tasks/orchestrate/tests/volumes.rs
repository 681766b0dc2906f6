//! Tasks stay with their data, and a start on another copy is shown.

use super::*;
use crate::cluster::dispatch::Finding;
use crate::objects::mount::MountSource;
use crate::objects::{HostVolumes, VolumeMark};
use crate::testing::fixture::faults::{with_mount, with_volume};
use crate::volumes::volume_binding;
use crate::volumes::volume_lifecycle::users_by_volume;

fn db(replicas: u64) -> ServiceSpec {
    with_volume(service_spec("db", replicas), "data")
}

/// Makes the first node the last choice for new tasks.
fn crowd(bench: &mut Bench) {
    let mut pad = service_spec("pad", 3);
    pad.task.placement.constraints = vec!["node.hostname==n1".to_owned()].into();
    bench.create(pad);
    bench.run_for(1);
}

fn places(bench: &Bench, id: &ServiceId) -> Vec<Option<NodeId>> {
    bench
        .wanted(id)
        .iter()
        .map(|task| task.node.clone())
        .collect()
}

fn switches(bench: &Bench, id: &ServiceId) -> Vec<String> {
    let service = bench.service(id);
    let claims = volume_binding::switches(&bench.state, &service);
    claims
        .filter_map(|claim| volume_binding::describe_switch(&bench.state, claim))
        .collect()
}

fn force(bench: &mut Bench, id: &ServiceId) {
    bench
        .update(id, |spec| spec.task.force_update += 1)
        .unwrap();
    bench.run_for(60);
    assert_eq!(update_state(bench, id), Some(UpdateState::Completed));
}

fn report(bench: &mut Bench, index: usize, volumes: HostVolumes) {
    let node = bench.node(index);
    bench
        .write(|tx| control::report_volumes(tx, &node, volumes))
        .unwrap();
}

/// A database that has moved from n1, which is back, to n2.
fn switched() -> (Bench, ServiceId) {
    let (mut bench, id) = Bench::running(db(1));
    report(&mut bench, 0, HostVolumes::of(["data".to_owned()].into()));
    bench.find(0, Finding::HostGone);
    bench.run_for(30);
    bench.find(0, Finding::Reachable);
    (bench, id)
}

#[test]
fn task_stays_with_its_data_through_crashes() {
    let plain = || service_spec("db", 1);
    for spec in [
        db(1),
        with_volume(plain(), "{{.Service.Name}}-{{ .Task.Slot }}"),
        with_volume(plain(), "data-{{.Node.Hostname}}"),
        with_mount(plain(), MountSource::bind("/srv".to_owned())),
    ] {
        let (mut bench, id) = Bench::running(spec);
        crowd(&mut bench);
        for _ in 0..8 {
            bench.report(&bench.serving(&id), TaskState::Failed);
            bench.run_for(6);
            assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
        }
    }
}

#[test]
fn task_stays_with_its_bind_mount_beyond_the_history_limit() {
    let (mut bench, id) = Bench::running(with_mount(
        service_spec("db", 1),
        MountSource::bind("/srv".to_owned()),
    ));
    bench.report(&bench.serving(&id), TaskState::Failed);
    for _ in 0..8 {
        bench.advance(5 * SECOND);
        bench.report(&bench.wanted(&id)[0], TaskState::Rejected);
        assert_eq!(places(&bench, &id), [Some(bench.node(0))]);
    }
}

#[test]
fn every_slot_stays_with_its_data_through_updates() {
    let needs: [fn(&mut ServiceSpec); 3] = [
        |spec| spec.task.placement.preferences = vec!["node.labels.zone".to_owned()],
        |spec| spec.task.resources.reservations.memory_bytes = 3 << 30,
        |spec| spec.task.placement.max_replicas = 1,
    ];
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        for (need, name) in needs
            .iter()
            .flat_map(|need| [(need, "kv"), (need, "kv-{{.Task.Slot}}")])
        {
            let mut spec = with_volume(service_spec("kv", 2), name);
            spec.update = Some(UpdateConfig {
                order,
                parallelism: 0,
                ..UpdateConfig::default()
            });
            need(&mut spec);
            let (mut bench, id) = Bench::running(spec.clone());
            let warnings = control::spec_warnings(&bench.state, &spec);
            assert_eq!(
                warnings.len(),
                usize::from(order == UpdateOrder::StartFirst)
            );
            bench.update_node(2, |node| {
                node.labels.extend([("zone".to_owned(), "b".to_owned())])
            });
            crowd(&mut bench);
            force(&mut bench, &id);
            assert_eq!(
                places(&bench, &id),
                [0, 1].map(|node| Some(bench.node(node)))
            );
            assert!(switches(&bench, &id).is_empty());
        }
    }
}

#[test]
fn crashed_task_waits_for_the_node_with_its_data_while_that_is_unfit_or_paused() {
    let (mut bench, id) = Bench::running(db(1));
    bench.set_unfit(0, true);
    bench.report(&bench.serving(&id), TaskState::Failed);
    bench.run_for(600);
    let error = "waiting for the node with its data (n1): engine down";
    assert_eq!(bench.wanted(&id)[0].status.error, error);
    bench.update_node(0, |node| node.availability = Availability::Pause);
    bench.set_unfit(0, false);
    bench.run_for(600);
    bench.update_node(0, |node| node.availability = Availability::Active);
    bench.settle();
    assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
}

#[test]
fn new_task_waits_for_a_lost_node_with_its_data_as_long_as_a_running_one() {
    let (mut bench, id) = Bench::running(db(1));
    bench.scale(&id, 0);
    bench.settle();
    bench.find(0, Finding::HostGone);
    bench.scale(&id, 1);
    bench.run_for(19);
    assert_eq!(places(&bench, &id), [None]);
    bench.run_for(1);
    assert_eq!(switches(&bench, &id).len(), 1);
}

#[test]
fn switch_is_shown_through_updates_until_it_is_accepted() {
    let (mut bench, id) = switched();
    force(&mut bench, &id);
    assert_eq!(bench.serving(&id).node, Some(bench.node(1)));
    let message = "db.1 started on a new copy of volume data on n2, and left its data on n1: \
                   return with \"orchctl volume revert db.1 n1\", or stay with \"orchctl volume \
                   accept db.1\"";
    assert_eq!(switches(&bench, &id), [message]);
    bench
        .write(|tx| control::accept_volumes(tx, &id, None))
        .unwrap();
    assert!(switches(&bench, &id).is_empty());
    bench.update_node(1, |node| node.availability = Availability::Drain);
    bench.settle();
    assert!(switches(&bench, &id)[0].contains("an older copy of volume data on n1"));
}

#[test]
fn revert_returns_to_an_earlier_copy_and_can_be_undone() {
    let (mut bench, id) = switched();
    let revert = |bench: &mut Bench, index| {
        let node = bench.node(index);
        bench
            .write(|tx| control::revert_volumes(tx, &id, 1, &node))
            .map_err(|e| e.to_string())
    };
    assert!(revert(&mut bench, 2).unwrap_err().contains("no copy"));
    bench.set_unfit(0, true);
    assert!(revert(&mut bench, 0).unwrap_err().contains("engine down"));
    bench.set_unfit(0, false);
    for node in [0, 1] {
        revert(&mut bench, node).unwrap();
        bench.run_for(1);
        assert_eq!(bench.serving(&id).node, Some(bench.node(node)));
        assert!(switches(&bench, &id).is_empty() && bench.serving(&id).warning.is_empty());
    }
}

#[test]
fn service_that_is_deployed_again_gets_the_copy_that_it_used_last() {
    let (mut bench, id) = switched();
    bench.write(|tx| control::remove_service(tx, &id)).unwrap();
    bench.run_for(1);
    let id = bench.create(db(1));
    assert_eq!(places(&bench, &id), [Some(bench.node(1))]);
}

#[test]
fn deleted_copy_is_forgotten() {
    let (mut bench, id) = switched();
    report(&mut bench, 0, HostVolumes::default());
    assert!(switches(&bench, &id).is_empty());
}

#[test]
fn volumes_of_other_services_and_of_global_tasks_are_not_copies() {
    let (mut bench, _) = Bench::running(db(1));
    report(&mut bench, 0, HostVolumes::of(["data".to_owned()].into()));
    let [mut other, mut global] =
        ["other", "global"].map(|name| with_volume(service_spec(name, 1), "data"));
    other.task.placement.constraints = vec!["node.hostname==n2".to_owned()].into();
    global.mode = ServiceMode::Global;
    for spec in [other, global] {
        let id = bench.create(spec);
        bench.settle();
        assert!(switches(&bench, &id).is_empty());
        assert!(bench.tasks(&id).iter().all(|task| task.warning.is_empty()));
    }
}

#[test]
fn volume_that_was_created_with_a_driver_has_no_copies() {
    let (mut bench, id) = Bench::running(db(1));
    for node in 0..3 {
        let shared = [VolumeMark::of("data")].into();
        report(
            &mut bench,
            node,
            HostVolumes {
                shared,
                ..HostVolumes::default()
            },
        );
    }
    bench.update_node(0, |node| node.availability = Availability::Drain);
    bench.settle();
    assert_eq!(bench.state.claims().count(), 0);
    assert_eq!(bench.serving(&id).warning, "");
}

/// Which of these volumes are in use.
fn used_among(bench: &Bench, names: &str) -> Vec<String> {
    let users = users_by_volume(&bench.state, names.split_whitespace());
    users.into_keys().collect()
}

/// Which volumes are in use, of all that the tests below name.
fn used(bench: &Bench) -> Vec<String> {
    let names = "data-0 data-1 data-2 data-3 data-n1 data-n2 data-n3 \
                 new new-1 new-2 new-3 old-1 old-2 old-3";
    used_among(bench, names)
}

#[test]
fn failed_replica_uses_its_volume_until_it_is_scaled_away() {
    let mut spec = with_volume(
        with_restart(RestartCondition::None, 0),
        "data-{{.Task.Slot}}",
    );
    spec.mode = ServiceMode::Replicated { replicas: 2 };
    let (mut bench, id) = Bench::running(spec);
    let mut tasks = bench.wanted(&id).into_iter();
    let second = tasks.find(|task| task.slot() == Some(&SlotId::Number(2)));
    bench.report(&second.unwrap(), TaskState::Failed);
    bench.run_for(10);
    assert_eq!(bench.wanted(&id).len(), 1);
    assert_eq!(used(&bench), ["data-1", "data-2"]);

    let scale_down = |spec: &mut ServiceSpec| spec.mode = ServiceMode::Replicated { replicas: 1 };
    bench.update(&id, scale_down).unwrap();
    bench.run_for(10);
    assert_eq!(used(&bench), ["data-1"]);
}

#[test]
fn unfinished_update_uses_the_volumes_that_a_rollback_needs() {
    let mut spec = with_volume(service_spec("s", 2), "old-{{.Task.Slot}}");
    let (mut bench, id) = Bench::running(spec.clone());
    spec.task.container.mounts.clear();
    let replacement = with_volume(spec, "new");
    bench.update(&id, |spec| *spec = replacement).unwrap();
    let mut tasks = bench.wanted(&id).into_iter();
    let updated = tasks.find(|task| task.local_volumes().contains("new"));
    bench.report(&updated.unwrap(), TaskState::Rejected);
    bench.run_for(60);
    let status = bench.service(&id).update_status.clone().unwrap();
    assert_eq!(status.state, UpdateState::Paused);
    assert_eq!(used(&bench), ["new", "old-1", "old-2"]);

    let retry = |spec: &mut ServiceSpec| spec.task.container.image = "image:2".to_owned();
    bench.update(&id, retry).unwrap();
    bench.run_for(60);
    assert_eq!(used(&bench), ["new"]);
}

#[test]
fn global_service_uses_the_volume_of_each_node_that_it_may_run_on() {
    let spec = with_restart(RestartCondition::None, 0);
    let mut spec = with_volume(spec, "data-{{.Node.Hostname}}");
    spec.mode = ServiceMode::Global;
    let (mut bench, id) = Bench::running(spec);
    bench.report(&bench.wanted(&id)[0].clone(), TaskState::Failed);
    bench.run_for(10);
    assert_eq!(used(&bench), ["data-n1", "data-n2", "data-n3"]);

    let exclude_third = |spec: &mut ServiceSpec| {
        spec.task.placement.constraints = vec!["node.hostname!=n3".to_owned()].into();
    };
    bench.update(&id, exclude_third).unwrap();
    bench.run_for(60);
    assert_eq!(used(&bench), ["data-n1", "data-n2"]);
}

/// The volumes that are in use a minute after an update of a running service.
fn used_after(spec: ServiceSpec, change: impl FnOnce(&mut ServiceSpec)) -> Vec<String> {
    let (mut bench, id) = Bench::running(spec);
    bench.update(&id, change).unwrap();
    bench.run_for(60);
    used(&bench)
}

fn constrain(spec: &mut ServiceSpec, constraint: &str) {
    spec.task.placement.constraints = vec![constraint.to_owned()].into();
}

#[test]
fn stopped_service_uses_the_volumes_of_all_its_replicas_and_nodes() {
    let stop = |spec: &mut ServiceSpec| spec.mode = ServiceMode::Replicated { replicas: 0 };
    let per_slot = with_volume(service_spec("s", 3), "data-{{.Task.Slot}}");
    assert_eq!(used_after(per_slot, stop), ["data-1", "data-2", "data-3"]);

    let mut per_node = with_volume(service_spec("s", 2), "data-{{.Node.Hostname}}");
    constrain(&mut per_node, "node.hostname!=n3");
    assert_eq!(used_after(per_node.clone(), stop), ["data-n1", "data-n2"]);

    per_node.mode = ServiceMode::Global;
    let exclude_all = |spec: &mut ServiceSpec| constrain(spec, "node.id==none");
    let used = used_after(per_node, exclude_all);
    assert_eq!(used, ["data-n1", "data-n2", "data-n3"]);
}

#[test]
fn rollback_needs_the_volumes_of_the_nodes_that_the_previous_spec_allows() {
    let mut spec = with_volume(service_spec("s", 1), "data-{{.Node.Hostname}}");
    constrain(&mut spec, "node.hostname!=n3");
    let (mut bench, id) = Bench::running(spec);
    let only_third = |spec: &mut ServiceSpec| constrain(spec, "node.hostname==n3");
    bench.update(&id, only_third).unwrap();
    assert_eq!(used(&bench), ["data-n1", "data-n2", "data-n3"]);
}

#[test]
fn update_uses_the_volumes_of_all_slots_of_both_specs_before_it_reaches_them() {
    for (replicas, expected) in [
        (
            3,
            &["new-1", "new-2", "new-3", "old-1", "old-2", "old-3"][..],
        ),
        (1, &["new-1", "old-1", "old-2", "old-3"][..]),
    ] {
        let old = with_volume(service_spec("s", 3), "old-{{.Task.Slot}}");
        let new = with_volume(service_spec("s", replicas), "new-{{.Task.Slot}}");
        let (mut bench, id) = Bench::running(old);
        bench.update(&id, |spec| *spec = new).unwrap();
        assert_eq!(used(&bench), expected);
    }
}

#[test]
fn job_uses_the_volumes_of_the_slots_that_it_has_not_reached() {
    let mut spec = with_volume(
        with_restart(RestartCondition::None, 0),
        "data-{{.Task.Slot}}",
    );
    spec.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 3,
    };
    let (bench, id) = Bench::running(spec);
    assert_eq!(bench.wanted(&id).len(), 1);
    assert_eq!(used(&bench), ["data-0", "data-1", "data-2"]);
}

#[test]
fn stopped_global_service_uses_the_volumes_that_are_named_after_its_slots() {
    let mut spec = with_volume(service_spec("s", 1), "data-{{.Task.Slot}}");
    spec.mode = ServiceMode::Global;
    let (mut bench, id) = Bench::running(spec);
    let tasks = bench.wanted(&id);
    let mounted = Vec::from_iter(tasks.iter().flat_map(|task| task.local_volumes()));
    assert_eq!(mounted.len(), 3);
    let exclude_all = |spec: &mut ServiceSpec| constrain(spec, "node.id==none");
    bench.update(&id, exclude_all).unwrap();
    bench.run_for(60);
    let users = users_by_volume(&bench.state, mounted.iter().map(String::as_str));
    assert!(mounted.iter().all(|name| users.contains_key(name)));
}

#[test]
fn stopped_service_uses_each_volume_that_fits_its_template() {
    for (template, names, expected) in [
        (
            "{{.Node.Hostname}}-{{.Task.Slot}}-db",
            "n1-12-db n1-2-log n1-old-db n2-3-db n9-3-db",
            &["n1-12-db", "n2-3-db"][..],
        ),
        (
            "{{.Node.Hostname}}-{{.Task.Slot}}0",
            "n1-120 n1-12 n1-00",
            &["n1-120"],
        ),
        ("d{{.Task.Slot}}", "d d0 d02 d300 dé e1", &["d300"]),
    ] {
        let (bench, _) = Bench::running(with_volume(service_spec("s", 0), template));
        assert_eq!(used_among(&bench, names), expected, "{template}");
    }
}

#[test]
fn long_job_uses_the_volume_of_each_slot_also_while_it_is_stopped() {
    for (total_completions, expected) in [
        (60_000, &["d0", "d59999"][..]),
        (0, &["d0", "d59999", "d60000"]),
    ] {
        let mut spec = with_volume(with_restart(RestartCondition::None, 0), "d{{.Task.Slot}}");
        spec.mode = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions,
        };
        let (bench, _) = Bench::running(spec);
        assert_eq!(used_among(&bench, "d0 d59999 d60000 e1"), expected);
    }
}
