//! Two reasons to replace the task of one slot.

use super::*;
use crate::fixture::with_labels;
use crate::ids::TaskId;
use crate::objects::options::update::CANARY;
use crate::objects::{Reason, Replacement};
use crate::orchestrate::restart_slot;
use crate::orchestrate::wish::{Request, Successor, Wish, rank};

/// The most urgent one first.
const REASONS: [Reason; 10] = [
    Reason::Command,
    Reason::Sleep,
    Reason::Restart,
    Reason::Eviction,
    Reason::Move,
    Reason::Failover,
    Reason::Update,
    Reason::Drain,
    Reason::Rebalance,
    Reason::Canary,
];

fn wish(reason: Reason) -> Wish {
    let successor = Successor::After(Timestamp::default());
    let request = Request {
        old: Some(TaskId::from_random(1)),
        ..Request::new(reason, None)
    };
    request.with(Some(successor)).into()
}

fn winner(wishes: &[Wish]) -> Option<Reason> {
    rank(wishes).map(|request| request.reason)
}

#[test]
fn more_urgent_reason_wins_in_either_order_and_a_hold_stops_only_drains_and_evictions() {
    let hold = |number| Wish::Hold(TaskId::from_random(number));
    for (index, urgent) in REASONS.into_iter().enumerate() {
        for other in REASONS.into_iter().skip(index) {
            assert_eq!(winner(&[wish(urgent), wish(other)]), Some(urgent));
            assert_eq!(winner(&[wish(other), wish(urgent)]), Some(urgent));
        }
        let is_held = [Reason::Eviction, Reason::Drain].contains(&urgent);
        let held = winner(&[wish(urgent), Wish::Keep, hold(1)]);
        assert_eq!(held, Some(urgent).filter(|_| !is_held));
        assert_eq!(
            winner(&[wish(urgent), hold(2)]),
            Some(urgent),
            "another task is held"
        );
    }
    assert_eq!(winner(&[Wish::Keep, hold(1)]), None);
}

/// Gives the cluster a reason to replace `old`, which is on the first node. Moves meet the other
/// reasons in the tests of volumes, and sleep in the simulator.
fn cause(bench: &mut Bench, id: &ServiceId, old: &Task, reason: Reason) {
    match reason {
        Reason::Command => {
            let service = bench.service(id);
            bench.change(|tx| restart_slot(tx, &service, old.slot().unwrap()));
        }
        Reason::Restart => bench.report(old, TaskState::Failed),
        Reason::Eviction => bench.update_node(0, |spec| {
            spec.labels.insert("banned".to_owned(), "yes".to_owned());
        }),
        Reason::Failover => {
            bench.set_node(0, NodeState::Down);
            bench.advance(30 * SECOND);
        }
        Reason::Drain => bench.update_node(0, |spec| spec.availability = Availability::Drain),
        Reason::Rebalance => bench.write(|tx| control::rebalance(tx, &[])).unwrap(),
        Reason::Update | Reason::Canary => {
            let updated = bench.update(id, |spec| {
                spec.task.container.image.push('x');
                if reason == Reason::Canary {
                    *spec = with_labels(spec.clone(), &[(CANARY, "10%")]);
                }
            });
            updated.unwrap();
        }
        Reason::Move | Reason::Sleep | Reason::Other => unreachable!(),
    }
    bench.step();
}

/// Two replicas on the first of three nodes.
fn crowded() -> (Bench, ServiceId) {
    let mut bench = Bench::with_nodes(3).upgraded();
    let set_others = |bench: &mut Bench, availability| {
        for index in [1, 2] {
            bench.update_node(index, |spec| spec.availability = availability);
        }
    };
    set_others(&mut bench, Availability::Pause);
    let mut spec = service_spec("web", 2);
    spec.task.placement.constraints = vec!["node.labels.banned!=yes".to_owned()].into();
    let id = bench.create(spec);
    bench.run_for(1);
    set_others(&mut bench, Availability::Active);
    (bench, id)
}

#[test]
fn slot_gets_one_replacement_at_a_time_and_one_serving_task_for_each_pair_of_reasons() {
    let reasons = || {
        REASONS
            .into_iter()
            .filter(|reason| !matches!(reason, Reason::Move | Reason::Sleep))
    };
    for (first, second) in reasons().flat_map(|first| reasons().map(move |other| (first, other))) {
        let (mut bench, id) = crowded();
        let before = bench.wanted(&id);
        cause(&mut bench, &id, &before[0], first);
        let mut tasks = bench.wanted(&id).into_iter();
        let new = tasks.find(|task| task.replaces.is_some());
        let new = new.unwrap_or_else(|| panic!("{first:?} replaces nothing"));
        let old = before.iter().find(|old| old.slot() == new.slot()).unwrap();
        let expected = Replacement {
            task: Some(old.id.clone()),
            reason: first,
        };
        assert_eq!(new.replaces, Some(expected));

        cause(&mut bench, &id, old, second);
        let mut successors = bench.wanted(&id);
        successors.retain(|task| task.slot() == old.slot() && task.id != old.id && !task.is_canary);
        assert!(
            successors.len() <= 1,
            "{first:?}, {second:?}: {successors:#?}"
        );

        bench.run_for(120);
        let mut tasks = bench.wanted(&id);
        tasks.retain(|task| !task.is_canary);
        let is_settled = |task: &Arc<Task>| crate::orchestrate::is_settled(&bench.state, task);
        let is_whole = tasks.len() == 2 && tasks.iter().all(is_settled);
        assert!(is_whole, "{first:?}, {second:?}: {tasks:#?}");
    }
}
