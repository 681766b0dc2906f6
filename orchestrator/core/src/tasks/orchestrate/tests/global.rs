//! Tests of services that run on every node.

use super::*;
use crate::objects::service::ServiceMode;

fn everywhere() -> ServiceSpec {
    ServiceSpec {
        mode: ServiceMode::Global,
        ..service_spec("s", 0)
    }
}

/// The nodes (by index) on which a task is wanted.
fn covered(bench: &Bench, id: &ServiceId) -> Vec<usize> {
    let wanted = bench.wanted(id);
    let has_task = |index: &usize| {
        let node = bench.node(*index);
        wanted.iter().any(|t| t.node.as_ref() == Some(&node))
    };
    (0..3).filter(has_task).collect()
}

#[test]
fn global_service_runs_one_task_on_every_node() {
    let (bench, id) = running(3, everywhere());
    assert_eq!(covered(&bench, &id), [0, 1, 2]);
    for task in bench.wanted(&id) {
        assert!(task.is_serving());
        assert_eq!(task.slot(), task.node.clone().map(SlotId::Node).as_ref());
    }
}

#[test]
fn paused_node_keeps_its_global_task_and_a_drained_node_does_not() {
    let (mut bench, id) = running(3, everywhere());
    bench.update_node(1, |spec| spec.availability = Availability::Pause);
    bench.update_node(2, |spec| spec.availability = Availability::Drain);
    assert_eq!(covered(&bench, &id), [0, 1]);
    let other = bench.create(ServiceSpec {
        name: "other".to_owned(),
        ..everywhere()
    });
    assert_eq!(covered(&bench, &other), [0]);
    for index in [1, 2] {
        bench.update_node(index, |spec| spec.availability = Availability::Active);
    }
    assert_eq!(covered(&bench, &id), [0, 1, 2]);
    assert_eq!(covered(&bench, &other), [0, 1, 2]);
}

#[test]
fn global_service_with_a_constraint_follows_the_labels_of_nodes() {
    let mut spec = everywhere();
    let constraints = &mut spec.task.placement.constraints;
    constraints.push("node.labels.disk==ssd".to_owned());
    let (mut bench, id) = running(3, spec);
    assert!(covered(&bench, &id).is_empty());
    let label = |spec: &mut crate::objects::NodeSpec| {
        spec.labels.insert("disk".to_owned(), "ssd".to_owned());
    };
    bench.update_node(1, label);
    assert_eq!(covered(&bench, &id), [1]);
    bench.update_node(1, |spec| spec.labels.clear());
    assert!(covered(&bench, &id).is_empty());
}

#[test]
fn global_task_waits_for_its_node_to_return() {
    let (mut bench, id) = running(2, everywhere());
    let before = bench.wanted(&id);
    bench.set_node(1, NodeState::Down);
    bench.advance(60 * SECOND);
    bench.set_node(1, NodeState::Ready);
    assert_eq!(bench.tasks(&id).len(), 2);
    assert!(before.iter().all(|task| bench.task(&task.id).is_serving()));
}

#[test]
fn failed_global_task_is_replaced_on_its_node() {
    let (mut bench, id) = running(2, everywhere());
    let failed = bench.wanted(&id)[1].clone();
    bench.report(&failed, TaskState::Failed);
    bench.advance(5 * SECOND);
    bench.simulate_nodes();
    let wanted = bench.wanted(&id);
    assert_eq!(wanted.len(), 2);
    let again = wanted.iter().find(|t| t.node == failed.node).unwrap();
    assert!(again.id != failed.id && again.is_serving());
}

#[test]
fn update_of_a_global_service_skips_paused_nodes() {
    let mut spec = everywhere();
    spec.update = Some(UpdateConfig {
        monitor: Some(Duration::ZERO),
        ..UpdateConfig::default()
    });
    let (mut bench, id) = running(3, spec);
    bench.update_node(2, |spec| spec.availability = Availability::Pause);
    bench.update(&id, new_image).unwrap();
    for _ in 0..4 {
        assert!(bench.wanted(&id).iter().filter(|t| t.is_serving()).count() >= 2);
        bench.simulate_nodes();
        bench.advance(SECOND);
    }
    let images: Vec<_> = (0..3)
        .map(|index| {
            let (wanted, node) = (bench.wanted(&id), bench.node(index));
            let task = wanted.iter().find(|t| t.node.as_ref() == Some(&node));
            task.unwrap().spec.container.image.clone()
        })
        .collect();
    assert_eq!(images, ["image:2", "image:2", "image:1"]);
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Completed));
}

#[test]
fn failure_on_a_node_that_missed_an_update_rolls_nothing_back() {
    let mut spec = everywhere();
    spec.update = Some(UpdateConfig {
        failure_action: FailureAction::Rollback,
        ..UpdateConfig::default()
    });
    let (mut bench, id) = running(2, spec);
    bench.update_node(1, |spec| spec.availability = Availability::Pause);
    bench.update(&id, new_image).unwrap();
    bench.simulate_nodes();
    bench.advance(60 * SECOND);
    bench.update_node(1, |spec| spec.availability = Availability::Active);
    let late = bench.wanted(&id).into_iter().find(|t| !t.is_serving());
    bench.report(&late.unwrap(), TaskState::Rejected);
    assert_eq!(update_state(&bench, &id), Some(UpdateState::Completed));
    assert_eq!(bench.service(&id).spec.task.container.image, "image:2");
}

#[test]
fn constraints_evict_tasks_from_a_paused_node_only_when_it_is_active_again() {
    for mut spec in [everywhere(), service_spec("s", 1)] {
        spec.task.placement.constraints = vec!["node.labels.disk!=hdd".to_owned()].into();
        let (mut bench, id) = running(1, spec);
        bench.update_node(0, |spec| {
            spec.availability = Availability::Pause;
            spec.labels.insert("disk".to_owned(), "hdd".to_owned());
        });
        let serves = |bench: &Bench| bench.wanted(&id).iter().any(|t| t.is_serving());
        assert!(serves(&bench));
        bench.update_node(0, |spec| spec.availability = Availability::Active);
        assert!(!serves(&bench));
    }
}
