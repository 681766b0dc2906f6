//! The order of an old task's exit and its replacement's start.

use super::*;
use crate::cluster::dispatch::{Finding, TaskReport};
use crate::objects::Cause;
use crate::objects::net::Protocol;
use crate::objects::options::node::DRAIN_ORDER;
use crate::testing::fixture::faults::with_volume;

#[test]
fn update_stops_a_task_only_when_its_replacement_has_its_image() {
    let needs: [fn(&mut ServiceSpec); 5] = [
        |_| {},
        |spec| spec.mode = ServiceMode::Global,
        |spec| spec.task.resources.reservations.memory_bytes = 3 << 30,
        |spec| spec.task.placement.max_replicas = 1,
        |spec| {
            spec.endpoint.ports.push(PortConfig {
                name: String::new(),
                protocol: Protocol::Tcp,
                target: 80,
                published: Some(80),
                mode: PublishMode::Host,
            })
        },
    ];
    for need in needs {
        let mut spec = service_spec("s", 1);
        spec.task.placement.constraints = vec!["node.hostname==n1".to_owned()].into();
        need(&mut spec);
        let (mut bench, id) = Bench::running(spec);
        let old = bench.serving(&id);
        bench.update(&id, new_image).unwrap();
        for _ in 0..3 {
            bench.advance(5 * SECOND);
            bench.report(&bench.wanted(&id)[1], TaskState::Rejected);
            assert_eq!(bench.serving(&id).id, old.id);
        }
        assert_eq!(update_state(&bench, &id), Some(UpdateState::Paused));
        bench.advance(5 * SECOND);
        let new = bench.wanted(&id).remove(1);
        bench.report(&new, TaskState::Ready);
        assert!(bench.task(&old.id).is_leaving());
        assert_eq!(bench.task(&new.id).desired, DesiredState::Ready);
        bench.report(&old, TaskState::Shutdown);
        assert_eq!(bench.task(&new.id).desired, DesiredState::Running);
    }
}

#[test]
fn rejected_task_is_tried_next_on_a_node_that_has_its_image() {
    let mut keep = service_spec("keep", 1);
    keep.task.placement.constraints = vec!["node.hostname==n3".to_owned()].into();
    let (mut bench, _) = Bench::running(keep);
    let id = bench.create(service_spec("app", 1));
    for node in [0, 2, 1] {
        bench.advance(5 * SECOND);
        let task = bench.wanted(&id).remove(0);
        assert_eq!(task.node, Some(bench.node(node)));
        bench.report(&task, TaskState::Rejected);
    }
}

#[test]
fn start_first_update_keeps_the_replicas_spread() {
    let mut spec = service_spec("s", 3);
    spec.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    let (mut bench, id) = Bench::running(spec);
    for _ in 0..4 {
        bench
            .update(&id, |spec| spec.task.force_update += 1)
            .unwrap();
        bench.run_for(60);
        assert!((0..3).all(|node| bench.state.load(&bench.node(node)).tasks == 1));
    }
}

#[test]
fn task_with_data_waits_for_the_last_writer_after_scaling_or_a_new_deployment() {
    let spec = with_volume(service_spec("db", 1), "data");
    for is_removed in [false, true] {
        let (mut bench, mut id) = Bench::running(spec.clone());
        let old = bench.serving(&id);
        if is_removed {
            bench.write(|tx| control::remove_service(tx, &id)).unwrap();
            id = bench.create(spec.clone());
        } else {
            bench.scale(&id, 0);
            bench.scale(&id, 1);
        }
        let new = bench.wanted(&id).remove(0);
        assert!(new.node.is_none() || new.desired == DesiredState::Ready);
        bench.settle();
        assert_eq!(bench.serving(&id).node, old.node);
    }
}

#[test]
fn failed_health_check_pauses_an_update_before_the_task_has_stopped() {
    let (mut bench, id) = Bench::running(service_spec("s", 1));
    bench.update(&id, new_image).unwrap();
    bench.run_for(1);
    let Task {
        id: task,
        node,
        mut status,
        ..
    } = bench.serving(&id);
    status = status.because(Cause::Unhealthy.with(""));
    bench
        .change(|tx| control::report_tasks(tx, &node.unwrap(), &[TaskReport { id: task, status }]));
    bench.step();
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Paused));
}

#[test]
fn rollback_of_a_label_does_not_run_a_completed_task_again() {
    let (mut bench, id) = Bench::running(with_restart(RestartCondition::None, 0));
    bench.report(&bench.serving(&id), TaskState::Complete);
    bench
        .update(&id, |spec| {
            spec.labels.extend([("a".to_owned(), "b".to_owned())])
        })
        .unwrap();
    let version = bench.service(&id).meta.version;
    bench
        .write(|tx| control::rollback_service(tx, &id, version))
        .unwrap();
    bench.run_for(10);
    assert_eq!(bench.tasks(&id).len(), 1);
}

#[test]
fn rollback_cancels_the_replacements_of_tasks_that_have_to_leave_their_node() {
    let lose = |bench: &mut Bench| {
        let node = bench.node(0);
        bench.change(|tx| control::record_finding(tx, &node, Finding::HostGone));
    };
    let make_unfit = |bench: &mut Bench| bench.set_unfit(0, true);
    let drain = |bench: &mut Bench| {
        bench.update_node(0, |spec| {
            spec.availability = Availability::Drain;
            spec.labels
                .insert(DRAIN_ORDER.to_owned(), "start-first".to_owned());
        });
    };
    let faults: [fn(&mut Bench); 3] = [lose, make_unfit, drain];
    for (name, fault) in ["lost", "unfit", "drained"].into_iter().zip(faults) {
        let (mut bench, id) = Bench::running(service_spec("web", 1));
        let old = bench.serving(&id);
        bench.update(&id, new_image).unwrap();
        fault(&mut bench);
        bench.advance(SECOND);
        let version = bench.service(&id).meta.version;
        bench.change(|tx| control::rollback_service(tx, &id, version).unwrap());
        bench.step();
        bench.run_for(120);

        let new = bench.serving(&id);
        assert!(new.node != old.node && new.spec == old.spec, "{name}");
        let mut tasks = bench.tasks(&id);
        tasks.retain(|task| task.spec != old.spec && task.running_since.is_some());
        assert_eq!(tasks, [], "{name}");
        let state = update_state(&bench, &id);
        assert_eq!(state, Some(UpdateState::RollbackCompleted), "{name}");
    }
}

#[test]
fn task_that_ends_gets_no_second_successor_after_the_clock_was_set_back() {
    let mut bench = Bench::with_nodes(1);
    let earlier = bench.now;
    bench.advance(60 * SECOND);
    let id = bench.create(with_volume(service_spec("db", 2), "data"));
    bench.settle();
    let old = bench.wanted(&id);
    bench.now = earlier;
    // The second update has no turn for one of the slots, whose successor is outdated.
    for parallelism in [2, 1] {
        let update = |spec: &mut ServiceSpec| {
            spec.task.force_update += 1;
            spec.update = Some(UpdateConfig {
                parallelism,
                ..UpdateConfig::default()
            });
        };
        bench.update(&id, update).unwrap();
    }
    for task in &old {
        bench.report(task, TaskState::Failed);
    }
    assert_eq!(bench.slots(&id), [1, 2]);
}

#[test]
fn update_is_repeated_if_its_task_starts_on_a_failing_node() {
    let mut spec = service_spec("s", 1);
    spec.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    let (mut bench, id) = Bench::running(spec);
    bench.update_node(0, |spec| spec.availability = Availability::Pause);
    bench.update(&id, new_image).unwrap();
    bench.step();
    let new = bench
        .wanted(&id)
        .into_iter()
        .find(|task| !task.is_serving())
        .unwrap();
    assert_eq!(new.node, Some(bench.node(1)));
    bench.set_unfit(1, true);
    bench.report(&new, TaskState::Running);
    bench.set_node(1, NodeState::Down);
    bench.run_for(60);
    let serving = bench.serving(&id);
    assert_eq!(serving.node, Some(bench.node(2)));
    assert_eq!(serving.spec.container.image, "image:2");
}
