//! Tests of rebalancing.

use super::*;
use crate::cluster::plan::{Plan, foresee};
use crate::objects::mount::{Mount, MountSource};
use crate::objects::service::UpdateStatus;
use crate::objects::{Balance, Move, Service};
use crate::tasks::orchestrate::rebalance::CALM;
use crate::testing::fixture::{on_network, with_labels};

/// A cluster whose services were created while only the first node was ready.
fn crowded<const N: usize>(nodes: u8, specs: [ServiceSpec; N]) -> (Bench, [ServiceId; N]) {
    let mut bench = Bench::with_nodes(nodes);
    let ids = crowd(&mut bench, specs);
    (bench, ids)
}

fn crowd<const N: usize>(bench: &mut Bench, specs: [ServiceSpec; N]) -> [ServiceId; N] {
    let others = 1..bench.state.nodes().count();
    for node in others.clone() {
        bench.set_node(node, NodeState::Down);
    }
    let ids = specs.map(|spec| bench.create(spec));
    bench.simulate_nodes();
    for node in others {
        bench.set_node(node, NodeState::Ready);
    }
    bench.advance(SECOND);
    ids
}

fn ask(bench: &mut Bench, ids: &[ServiceId]) {
    bench.write(|tx| control::rebalance(tx, ids)).unwrap();
    bench.step();
}

/// Lets the nodes obey and time pass, until no service is being rebalanced.
fn finish_moves(bench: &mut Bench) {
    for _ in 0..100 {
        bench.simulate_nodes();
        if bench.state.rebalancing().count() == 0 {
            return;
        }
        bench.advance(UpdateConfig::DEFAULT_MONITOR);
    }
    panic!("the rebalancing does not end");
}

/// Rebalances all services to the end, and returns the number of moves.
fn rebalance_all(bench: &mut Bench) -> usize {
    let before = bench.state.tasks().count();
    ask(bench, &[]);
    finish_moves(bench);
    bench.state.tasks().count() - before
}

/// The number of wanted tasks of these services on each node.
fn spread(bench: &Bench, ids: &[ServiceId]) -> Vec<usize> {
    let tasks: Vec<_> = ids.iter().flat_map(|id| bench.wanted(id)).collect();
    let on = |index| {
        let node = Some(bench.node(index));
        tasks.iter().filter(|task| task.node == node).count()
    };
    (0..bench.state.nodes().count()).map(on).collect()
}

fn balance(bench: &Bench, id: &ServiceId) -> Balance {
    *bench.service(id).balance.unwrap()
}

/// The old and the new task of the only move in the cluster.
fn the_move(bench: &Bench) -> (Task, Task) {
    let balances = bench.state.services().filter_map(|s| s.balance.clone());
    let moves: Vec<Move> = balances.filter_map(|balance| balance.moving).collect();
    assert_eq!(moves.len(), 1);
    (bench.task(&moves[0].old), bench.task(&moves[0].new))
}

#[test]
fn move_starts_the_new_task_first_and_is_the_only_one_until_the_old_task_has_ended() {
    let (mut bench, ids) = crowded(3, [service_spec("a", 3), service_spec("b", 3)]);
    ask(&mut bench, &[]);
    for _ in 0..4 {
        let (old, new) = the_move(&bench);
        bench.report(&new, TaskState::Starting);
        bench.report(&new, TaskState::Running);
        assert!(bench.task(&old.id).is_serving());
        bench.advance(bench.wake_at.unwrap().since(bench.now));
        assert!(bench.task(&old.id).is_leaving());
        assert_eq!(the_move(&bench).0.id, old.id);
        bench.report(&old, TaskState::Shutdown);
    }
    assert_eq!(spread(&bench, &ids[..1]), [1, 1, 1]);
    assert_eq!(spread(&bench, &ids[1..]), [1, 1, 1]);
    assert_eq!(balance(&bench, &ids[0]), Balance::default());
    assert_eq!(rebalance_all(&mut bench), 0);
}

#[test]
fn services_of_one_replica_even_out_the_hosts_and_move_only_once() {
    // Each position of the large service among the ids must give the same.
    for large in 0..5 {
        let spec = |n: usize| service_spec(&format!("s{n}"), if n == large { 4 } else { 1 });
        let (mut bench, ids) = crowded::<5>(2, std::array::from_fn(spec));
        assert_eq!(rebalance_all(&mut bench), 4);
        assert_eq!(spread(&bench, &ids), [4, 4]);
        assert_eq!(spread(&bench, &ids[large..=large]), [2, 2]);
        assert_eq!(rebalance_all(&mut bench), 0);
    }
}

#[test]
fn difference_of_one_task_moves_nothing() {
    let (mut bench, ids) = crowded(2, [service_spec("s", 3)]);
    assert_eq!(rebalance_all(&mut bench), 1);
    assert_eq!(spread(&bench, &ids), [2, 1]);
}

#[test]
fn rebalancing_spreads_over_preferences_and_then_within_them() {
    for (zones, replicas, expected) in [
        (["a", "a", "b"], 4, [1, 1, 2]),
        (["b", "b", "a"], 5, [2, 1, 2]),
        (["a", "b", "b"], 4, [2, 1, 1]),
    ] {
        let mut spec = service_spec("s", replicas);
        spec.task.placement.preferences = vec!["node.labels.zone".to_owned()];
        let (mut bench, ids) = crowded(3, [spec]);
        for (node, zone) in zones.into_iter().enumerate() {
            bench.update_node(node, |spec| {
                spec.labels.insert("zone".to_owned(), zone.to_owned());
            });
        }
        rebalance_all(&mut bench);
        assert_eq!(spread(&bench, &ids), expected, "{zones:?}");
        assert_eq!(rebalance_all(&mut bench), 0);
    }
}

#[test]
fn tasks_move_only_to_hosts_that_the_scheduler_allows() {
    let mut spec = service_spec("s", 4);
    spec.task.placement.constraints = vec!["node.hostname!=n2".to_owned()].into();
    let (mut bench, ids) = crowded(4, [spec]);
    bench.update_node(2, |spec| spec.availability = Availability::Pause);
    rebalance_all(&mut bench);
    assert_eq!(spread(&bench, &ids), [2, 0, 0, 2]);
}

#[test]
fn jobs_global_services_and_tasks_with_volumes_are_never_moved() {
    let mut specs = ["job", "global", "data"].map(|name| service_spec(name, 4));
    specs[0].mode = ServiceMode::ReplicatedJob {
        max_concurrent: 4,
        total_completions: 4,
    };
    specs[1].mode = ServiceMode::Global;
    specs[2].task.container.mounts.push(Mount {
        target: "/data".to_owned(),
        source: MountSource::Volume {
            name: Some("data".to_owned()),
            labels: Default::default(),
            driver: None,
            options: Default::default(),
            no_copy: false,
            subpath: None,
        },
        read_only: false,
    });
    let (mut bench, ids) = crowded(2, specs);
    assert_eq!(rebalance_all(&mut bench), 0);
    let reasons = ["it is a job", "on every node", "have volumes"];
    for (id, words) in ids.into_iter().zip(reasons) {
        let refused = bench.write(|tx| control::rebalance(tx, &[id]));
        assert!(refused.unwrap_err().to_string().contains(words), "{words}");
    }
}

#[test]
fn old_task_stays_if_the_new_one_does_not_come_up() {
    let mishaps: [fn(&mut Bench, &Task); 5] = [
        |bench, new| {
            bench.report(new, TaskState::Running);
            bench.advance(SECOND);
            bench.report(&bench.task(&new.id), TaskState::Failed);
        },
        |bench, new| bench.report(new, TaskState::Failed),
        |bench, _| bench.advance(bench.wake_at.unwrap().since(bench.now)),
        |bench, _| bench.set_node(1, NodeState::Down),
        |bench, _| bench.update_node(1, |spec| spec.availability = Availability::Drain),
    ];
    for mishap in mishaps {
        let (mut bench, [id]) = crowded(2, [service_spec("s", 4)]);
        let before = bench.wanted(&id);
        ask(&mut bench, &[]);
        assert_eq!(bench.step(), []);
        let (_, new) = the_move(&bench);
        mishap(&mut bench, &new);
        assert_eq!(bench.wanted(&id), before);
        let failure = balance(&bench, &id).failure.unwrap();
        assert_eq!(failure, "the new task on n2 did not come up");
        assert_eq!(bench.state.rebalancing().count(), 0);
    }
}

#[test]
fn service_without_a_free_address_holds_up_no_other() {
    let mut bench = Bench::with_nodes(2);
    let network = bench.network("small", Some("10.0.10.0/29"));
    let full = on_network(service_spec("full", 4), &network);
    let ids = crowd(&mut bench, [full, service_spec("other", 2)]);
    assert_eq!(rebalance_all(&mut bench), 1);
    let failure = balance(&bench, &ids[0]).failure.unwrap();
    assert!(failure.contains("exhausted"), "{failure}");
    assert_eq!(spread(&bench, &ids), [5, 1]);
}

#[test]
fn move_continues_while_the_old_host_does_not_answer() {
    let (mut bench, [id]) = crowded(2, [service_spec("s", 2)]);
    ask(&mut bench, &[]);
    bench.set_node(0, NodeState::Unreachable);
    bench.set_node(0, NodeState::Ready);
    finish_moves(&mut bench);
    assert_eq!(spread(&bench, &[id]), [1, 1]);
}

#[test]
fn move_uses_up_no_restart() {
    let mut spec = with_restart(RestartCondition::Any, 1);
    spec.mode = ServiceMode::Replicated { replicas: 2 };
    let (mut bench, [id]) = crowded(2, [spec]);
    ask(&mut bench, &[]);
    let (_, new) = the_move(&bench);
    finish_moves(&mut bench);
    bench.report(&new, TaskState::Failed);
    assert_eq!(bench.wanted(&id).len(), 2);
}

#[test]
fn change_by_a_user_ends_the_rebalancing_and_a_repeated_deployment_does_not() {
    let (mut bench, [id]) = crowded(2, [service_spec("s", 4)]);
    let mut read = bench.service(&id);
    let before = bench.wanted(&id);
    ask(&mut bench, &[]);
    read.spec = with_labels(read.spec, &[("team", "web")]);
    let updated = bench.write(|tx| control::update_service(tx, &id, read.meta.version, read.spec));
    updated.unwrap();
    bench.step();
    assert_eq!(bench.wanted(&id), before);
    assert!(balance(&bench, &id).failure.unwrap().contains("changed"));

    ask(&mut bench, &[]);
    bench.update(&id, |_| {}).unwrap();
    finish_moves(&mut bench);
    assert_eq!(spread(&bench, std::slice::from_ref(&id)), [2, 2]);

    bench.update(&id, new_image).unwrap();
    let refused = bench.write(|tx| control::rebalance(tx, &[id])).unwrap_err();
    assert!(refused.to_string().ends_with("its update is not finished"));
}

#[test]
fn interrupted_move_leaves_one_task_although_the_update_is_paused() {
    for new_node in [NodeState::Ready, NodeState::Down] {
        let (mut bench, [id]) = crowded(2, [service_spec("s", 2)]);
        ask(&mut bench, &[]);
        let (old, new) = the_move(&bench);
        bench.report(&new, TaskState::Running);
        let mut read = bench.service(&id);
        new_image(&mut read.spec);
        bench.change(|tx| {
            control::update_service(tx, &id, read.meta.version, read.spec).unwrap();
            let mut service = Service::clone(tx.service(&id).unwrap());
            service.update_status = Some(UpdateStatus::begin(UpdateState::Paused, tx.now(), ""));
            tx.put(service);
        });
        bench.set_node(1, new_node);
        bench.run_for(60);
        let mut in_slot = bench.wanted(&id);
        in_slot.retain(|task| task.slot() == old.slot());
        let survivor = if new_node == NodeState::Ready {
            new
        } else {
            old
        };
        assert_eq!(
            Vec::from_iter(in_slot.iter().map(|task| &task.id)),
            [&survivor.id]
        );
    }
}

#[test]
fn label_rebalances_when_a_host_has_been_ready_for_ten_minutes() {
    let automatic = with_labels(service_spec("a", 2), &[("orch.rebalance", "true")]);
    let (mut bench, ids) = crowded(2, [automatic, service_spec("b", 2)]);
    for _ in 0..3 {
        bench.set_node(1, NodeState::Down);
        bench.set_node(1, NodeState::Ready);
        bench.advance(CALM - SECOND);
        assert_eq!(spread(&bench, &ids), [4, 0]);
    }
    assert_eq!(bench.wake_at, Some(bench.now + SECOND));
    bench.advance(SECOND);
    finish_moves(&mut bench);
    assert_eq!(spread(&bench, &ids[..1]), [1, 1]);
    assert_eq!(spread(&bench, &ids[1..]), [2, 0]);
    assert_eq!(bench.wake_at, None);
}

#[test]
fn plan_of_a_rebalancing_is_what_then_happens() {
    let specs = [("a", 5), ("b", 1), ("c", 2), ("d", 1)];
    let (mut bench, ids) = crowded(3, specs.map(|(name, n)| service_spec(name, n)));
    let steps = foresee(&bench.usage(), bench.now, Plan::Rebalance(Vec::new()))
        .unwrap()
        .steps;
    assert_eq!(rebalance_all(&mut bench), steps.len());
    assert_eq!(spread(&bench, &ids), [3, 3, 3]);
    for step in steps {
        let service = bench.state.service_by_name(&step.service).unwrap();
        let mut tasks = bench.wanted(&service.id);
        tasks.retain(|task| task.slot() == Some(&step.slot));
        assert_eq!(tasks[0].node, step.to, "{step:?}");
    }
}

#[test]
fn label_moves_no_task_to_a_host_that_returns_during_its_rebalancing() {
    let automatic = with_labels(service_spec("a", 6), &[("orch.rebalance", "true")]);
    let (mut bench, ids) = crowded(3, [automatic]);
    bench.set_node(2, NodeState::Down);
    bench.advance(CALM);
    bench.set_node(2, NodeState::Ready);
    finish_moves(&mut bench);
    assert_eq!(spread(&bench, &ids), [5, 1, 0]);
    bench.advance(CALM);
    finish_moves(&mut bench);
    assert_eq!(spread(&bench, &ids), [2, 2, 2]);
}
