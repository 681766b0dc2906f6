//! A Compose service keeps its last good version, whatever is deployed and whatever happens then.

mod answers;
mod notices;
mod world;

use proptest::prelude::*;
use world::{BAD, GOOD, Site, spec};

use super::*;
use crate::cluster::dispatch::Finding;
use crate::monitoring::health::{Health, latest_error};
use crate::objects::service::ServiceMode;
use crate::testing::fixture::faults::with_volume;

#[test]
fn bad_version_fails_its_update_and_stops_no_good_task() {
    for image in BAD {
        for (replicas, restart, action, end) in [
            (
                1,
                RestartCondition::None,
                FailureAction::Pause,
                UpdateState::Paused,
            ),
            (
                3,
                RestartCondition::Any,
                FailureAction::Pause,
                UpdateState::Paused,
            ),
            (
                1,
                RestartCondition::Any,
                FailureAction::Rollback,
                UpdateState::RollbackCompleted,
            ),
        ] {
            let mut spec = spec(replicas, restart);
            spec.update.as_mut().unwrap().failure_action = action;
            let mut site = Site::new(spec);
            let good = |site: &Site| {
                let tasks = site.tasks(GOOD).into_iter();
                Vec::from_iter(tasks.map(|it| (it.id.clone(), it.desired, it.status.state)))
            };
            let before = good(&site);
            site.deploy(image);
            site.run_for(320);
            assert_eq!(site.update_state(), Some(end), "{image}");
            assert_eq!(good(&site), before, "{image}");
            assert_eq!(
                site.bench.tasks(&site.id).len(),
                before.len() + 1,
                "{image} was restarted"
            );
            site.reboot();
            site.run_for(10);
            assert_eq!(site.serving(GOOD), replicas, "{image}");
        }
    }
}

#[test]
fn error_of_a_bad_version_is_shown_until_it_is_rolled_back() {
    for (action, has_error) in [
        (FailureAction::Pause, true),
        (FailureAction::Rollback, false),
    ] {
        let mut spec = spec(3, RestartCondition::Any);
        spec.update.as_mut().unwrap().failure_action = action;
        let mut site = Site::new(spec);
        site.deploy("exits");
        site.run_for(30);
        let tasks = site.bench.state.tasks_of(Some(&site.id));
        let all: Vec<&Task> = tasks.map(AsRef::as_ref).collect();
        assert!(latest_error(&all).is_some(), "{action:?}");
        let health = Health::of(&site.bench.state, &site.bench.service(&site.id));
        assert_eq!((health.running, health.error.is_some()), (3, has_error));
    }
}

#[test]
fn old_tasks_stop_one_by_one_as_their_successors_pass_the_monitoring_time() {
    let mut site = Site::new(spec(2, RestartCondition::None));
    site.deploy("next");
    let counts = [4, 1, 5].map(|seconds| {
        site.run_for(seconds);
        (site.serving(GOOD), site.serving("next"))
    });
    assert_eq!(counts, [(2, 1), (1, 2), (0, 2)]);
    assert_eq!(site.update_state(), Some(UpdateState::Completed));
    assert_eq!(site.bench.service(&site.id).trial, None);
}

#[test]
fn late_crash_pauses_an_update_that_has_good_tasks_left() {
    let mut site = Site::new(spec(3, RestartCondition::Any));
    site.deploy("next");
    site.run_for(8);
    let mut new = site.tasks("next");
    new.sort_by_key(|task| task.meta.created_at);
    site.bench.report(&new[0], TaskState::Failed);
    site.run_for(30);
    assert_eq!(site.update_state(), Some(UpdateState::Paused));
    assert!(site.serving(GOOD) > 0);
}

#[test]
fn slow_starter_is_not_killed_and_continues_its_update() {
    let mut site = Site::new(spec(1, RestartCondition::None));
    site.deploy("slow");
    site.run_for(399);
    assert_eq!(site.update_state(), Some(UpdateState::Paused));
    site.run_for(10);
    assert_eq!(site.update_state(), Some(UpdateState::Completed));
    assert_eq!((site.serving(GOOD), site.serving("slow")), (0, 1));
}

#[test]
fn second_attempt_with_the_same_bad_version_fails_again() {
    for image in BAD {
        let mut site = Site::new(spec(1, RestartCondition::None));
        site.deploy(image);
        site.run_for(320);
        site.retry();
        site.run_for(20);
        assert_eq!(
            (site.update_state(), site.serving(GOOD)),
            (Some(UpdateState::Paused), 1),
            "{image}"
        );
    }
}

#[test]
fn older_version_restarts_only_on_a_volume_that_no_newer_one_has_used() {
    for (volume, image, order, kept) in [
        ("data", "missing", UpdateOrder::StopFirst, 2),
        ("data", "exits", UpdateOrder::StopFirst, 0),
        // Replicas that share a volume run beside a newer version anyway.
        ("data", "exits", UpdateOrder::StartFirst, 2),
        ("data{{.Task.Slot}}", "exits", UpdateOrder::StopFirst, 1),
    ] {
        let mut spec = with_volume(spec(2, RestartCondition::None), volume);
        spec.update.as_mut().unwrap().order = order;
        let mut site = Site::new(spec);
        update_cluster(&mut site.bench, |cluster| cluster.task_history_limit = 1);
        // The second deployment pushes the task that has written out of the history.
        for image in [image, "missing"] {
            site.deploy(image);
            site.run_for(30);
        }
        site.reboot();
        site.run_for(30);
        assert_eq!(site.serving(GOOD), kept, "{volume} {image} {order:?}");
    }
}

#[test]
fn service_outside_of_a_project_restarts_with_its_current_spec_as_in_swarm() {
    let mut spec = spec(2, RestartCondition::Any);
    spec.task.container.labels.clear();
    let mut site = Site::new(spec);
    site.deploy("unhealthy");
    site.run_for(10);
    site.reboot();
    site.run_for(10);
    assert_eq!(
        (site.tasks(GOOD).len(), site.tasks("unhealthy").len()),
        (0, 2)
    );
}

#[test]
fn stable_tasks_keep_their_port_when_a_route_moves() {
    let mut site = Site::new(spec(1, RestartCondition::None));
    let frontend = site.bench.service(&site.id).endpoint.routes[&80];
    let change = |spec: &mut ServiceSpec| {
        let hosts = spec.labels.remove("orch.http.80.hosts").unwrap();
        spec.labels.insert("orch.http.81.hosts".to_owned(), hosts);
        spec.task.container.image = "closed".to_owned();
    };
    site.bench.update(&site.id, change).unwrap();
    let service = site.bench.service(&site.id);
    let ports = [GOOD, "closed"].map(|image| service.routed_port_of(&site.tasks(image)[0], 81));
    assert_eq!((ports, service.endpoint.routes[&81]), ([80, 81], frontend));
}

#[test]
fn stable_version_returns_to_slots_that_were_stopped_or_had_to_stop_first() {
    for (order, is_stopped) in [
        (UpdateOrder::StopFirst, false),
        (UpdateOrder::StartFirst, true),
    ] {
        let mut spec = spec(2, RestartCondition::Any);
        spec.update.as_mut().unwrap().order = order;
        let mut site = Site::new(spec.clone());
        if is_stopped {
            site.bench.scale(&site.id, 0);
            site.run_for(1);
        }
        spec.task.container.image = "exits-later".to_owned();
        site.bench.update(&site.id, |old| *old = spec).unwrap();
        site.run_for(30);
        assert_eq!(
            (site.update_state(), site.serving(GOOD)),
            (Some(UpdateState::Paused), 2)
        );
    }
}

#[test]
fn scaling_down_keeps_the_slot_with_the_good_task() {
    let mut site = Site::new(spec(1, RestartCondition::None));
    site.deploy("closed");
    for replicas in [3, 1] {
        site.bench.scale(&site.id, replicas);
        site.run_for(1);
    }
    assert_eq!(site.serving(GOOD), 1);
}

#[test]
fn version_that_fits_no_node_fails_its_update() {
    for order in [UpdateOrder::StopFirst, UpdateOrder::StartFirst] {
        let mut site = Site::new(spec(1, RestartCondition::None));
        let change = |spec: &mut ServiceSpec| {
            spec.update.as_mut().unwrap().order = order;
            spec.task
                .placement
                .constraints
                .push("node.hostname==typo".to_owned());
        };
        site.bench.update(&site.id, change).unwrap();
        site.run_for(310);
        assert_eq!(
            (site.update_state(), site.serving(GOOD)),
            (Some(UpdateState::Paused), 1)
        );
    }
}

#[test]
fn global_service_outlasts_a_constraint_that_fits_no_node() {
    let mut site = Site::new(ServiceSpec {
        mode: ServiceMode::Global,
        ..spec(1, RestartCondition::None)
    });
    let before = site.serving(GOOD);
    assert_ne!(before, 0);
    let change = |spec: &mut ServiceSpec| {
        spec.task.placement.constraints = vec!["node.hostname==typo".to_owned()].into();
    };
    site.bench.update(&site.id, change).unwrap();
    site.run_for(310);
    assert_eq!(site.update_state(), Some(UpdateState::Paused));
    site.reboot();
    site.run_for(10);
    assert_eq!(site.serving(GOOD), before);
}

#[test]
fn older_version_does_not_restart_on_a_volume_that_another_service_has_migrated() {
    let web = with_volume(spec(1, RestartCondition::None), "data");
    let mut worker = ServiceSpec {
        name: "worker".to_owned(),
        ..web.clone()
    };
    worker.labels.remove("orch.http.80.hosts");
    let mut site = Site::new(web);
    let worker = site.bench.create(worker);
    site.bench.update(&worker, new_image).unwrap();
    site.deploy("missing");
    site.run_for(30);
    assert_eq!(site.serving(GOOD), 1);
    site.reboot();
    site.run_for(30);
    assert_eq!(site.serving(GOOD), 0);
}

#[test]
fn failed_version_gets_one_replacement_when_it_must_leave_its_node() {
    for fault in [Event::Lose, Event::Drain] {
        let mut site = Site::new(spec(1, RestartCondition::Any));
        site.deploy("unhealthy");
        site.run_for(1);
        assert_eq!(site.update_state(), Some(UpdateState::Paused));
        site.deleted_image = Some("unhealthy");
        let node = site.tasks("unhealthy")[0].node.clone();
        let index = (0..3).find(|index| Some(site.bench.node(*index)) == node);
        let event = fault(index.unwrap());
        apply(&mut site, &event);
        site.run_for(90);
        let counts = (site.serving(GOOD), site.bench.wanted(&site.id).len());
        assert_eq!(counts, (1, 1), "{event:?}");
    }
}

#[test]
fn superseded_version_runs_only_until_the_stable_one_serves() {
    for superseded in ["closed", "next"] {
        let mut site = Site::new(spec(1, RestartCondition::None));
        site.reboot();
        for image in [superseded, "unhealthy"] {
            site.deploy(image);
            site.run_for(0);
        }
        assert_eq!((site.serving(GOOD), site.tasks(superseded).len()), (0, 1));
        site.run_for(10);
        assert_eq!((site.serving(GOOD), site.tasks(superseded).len()), (1, 0));
    }
}

#[derive(Debug, Clone)]
enum Event {
    Deploy(&'static str),
    Retry,
    Start,
    Restart,
    ScaleAndBack,
    Reboot,
    Drain(usize),
    Lose(usize),
    Recover(usize),
}

/// The third node always works, so there is room for every task.
fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => prop::sample::select(&BAD[..]).prop_map(Event::Deploy),
        1 => Just(Event::Retry),
        1 => Just(Event::Start),
        1 => Just(Event::Restart),
        1 => Just(Event::ScaleAndBack),
        1 => Just(Event::Reboot),
        1 => (0..2_usize).prop_map(Event::Drain),
        1 => (0..2_usize).prop_map(Event::Lose),
        1 => (0..2_usize).prop_map(Event::Recover),
    ]
}

fn apply(site: &mut Site, event: &Event) {
    match *event {
        Event::Deploy(image) => site.deploy(image),
        Event::Retry => site.retry(),
        Event::Restart => {
            let restarted = site
                .bench
                .update(&site.id, |spec| spec.task.force_update += 1);
            assert!(restarted.is_ok() || site.update_state() == Some(UpdateState::Paused));
        }
        Event::ScaleAndBack => {
            let replicas = site.bench.service(&site.id).spec.replicas().unwrap();
            for count in [replicas + 1, replicas] {
                site.bench.scale(&site.id, count);
                site.run_for(1);
            }
        }
        Event::Start => site
            .bench
            .write(|tx| control::start_service(tx, &site.id))
            .unwrap(),
        Event::Reboot => site.reboot(),
        Event::Drain(index) => site
            .bench
            .update_node(index, |node| node.availability = Availability::Drain),
        Event::Lose(index) => {
            let node = site.bench.node(index);
            site.bench
                .change(|tx| control::record_finding(tx, &node, Finding::HostGone));
        }
        Event::Recover(index) => {
            site.bench.set_node(index, NodeState::Ready);
            site.bench
                .update_node(index, |node| node.availability = Availability::Active);
        }
    }
}

proptest! {
    #[test]
    fn good_version_outlasts_bad_deployments_and_faults_and_a_fix_replaces_it(
        replicas in 1..=3_u64,
        restart in prop::sample::select(vec![RestartCondition::None, RestartCondition::Any]),
        events in prop::collection::vec((event(), prop::sample::select(vec![0, 2, 30])), 1..8),
        rolls_back in any::<bool>(),
    ) {
        let mut site = Site::new(spec(replicas, restart));
        site.deploy("closed");
        // Only the old version's answer tells errors from a program that always responds so.
        if events.iter().any(|(event, _)| matches!(event, Event::Deploy("errors"))) {
            site.run_for(0);
        }
        for (event, seconds) in &events {
            apply(&mut site, event);
            site.run_for(*seconds);
        }
        site.run_for(90);
        prop_assert_eq!(site.serving(GOOD), replicas);
        prop_assert!(site.bench.wanted(&site.id).len() as u64 <= 2 * replicas);
        let version = site.bench.service(&site.id).meta.version;
        if rolls_back {
            site.bench.write(|tx| control::rollback_service(tx, &site.id, version)).unwrap();
        } else {
            site.deploy("fixed");
        }
        site.run_for(90);
        prop_assert_eq!(site.serving(if rolls_back { GOOD } else { "fixed" }), replicas);
        prop_assert_eq!(site.bench.wanted(&site.id).len() as u64, replicas);
        prop_assert!(!site.bench.service(&site.id).is_updating());
    }
}
