//! Two reasons to replace the task of one slot.

use super::*;
use crate::base::ids::TaskId;
use crate::control::{Command, VolumeCommand};
use crate::objects::operation::{OperationEvent, Progress, VolumeReport};
use crate::objects::options::sleep::AFTER;
use crate::objects::options::update::CANARY;
use crate::objects::{Reason, Replacement, SleepPhase};
use crate::tasks::orchestrate::wish::{Request, Successor, Wish, rank};
use crate::tasks::orchestrate::{restart_slot, sleep_obstacle};
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::with_labels;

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
        assert_eq!(held, (!is_held).then_some(urgent));
        assert_eq!(
            winner(&[wish(urgent), hold(2)]),
            Some(urgent),
            "another task is held"
        );
    }
    assert_eq!(winner(&[Wish::Keep, hold(1)]), None);
}

/// Gives the cluster a reason to replace `old`, which is on the first node.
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
            let is_refused = reason == Reason::Canary && old.spec.is_stateful();
            assert_eq!(updated.is_err(), is_refused, "{updated:?}");
        }
        Reason::Move => {
            let name = old.local_volumes().pop_first().unwrap();
            let is_possible = bench.state.volume(&name).unwrap().operation.is_none()
                && bench.state.nodes().all(|node| node.may_serve());
            let command = Command::Volume(VolumeCommand::Move { name, to: None });
            let moved = bench.write(|tx| control::run(tx, command, &Default::default()).map(drop));
            assert_eq!(moved.is_ok(), is_possible, "{moved:?}");
        }
        Reason::Sleep => {
            if sleep_obstacle(&bench.state, "web").is_none() {
                enter(bench, SleepPhase::Asleep);
                assert_eq!(bench.wanted(id), []);
                enter(bench, SleepPhase::Waking);
            }
        }
        // That of an owner takes two services: see `sidecars`.
        Reason::Owner | Reason::Other => unreachable!(),
    }
    bench.step();
    // A move gets its replacement once its target has begun to copy.
    for operation in Vec::from_iter(bench.state.operations().cloned()) {
        let (id, phase) = (operation.id.clone(), operation.phase);
        let event = OperationEvent::Progress(Progress::default());
        let reports = vec![VolumeReport::Operation { id, phase, event }];
        bench.change(|tx| crate::volumes::volume_lifecycle::report(tx, &operation.worker, reports));
        bench.step();
    }
}

fn enter(bench: &mut Bench, phase: SleepPhase) {
    bench.change(|tx| control::begin_phase(tx, "web", phase, None));
    bench.step();
}

/// Two replicas on the first of three nodes, with the options that these reasons need.
fn crowded(reasons: [Reason; 2]) -> (Bench, ServiceId) {
    let mut bench = Bench::with_nodes(3);
    let set_others = |bench: &mut Bench, availability| {
        for index in [1, 2] {
            bench.update_node(index, |spec| spec.availability = availability);
        }
    };
    set_others(&mut bench, Availability::Pause);
    let mut spec = service_spec("web", 2);
    spec.task.placement.constraints = vec!["node.labels.banned!=yes".to_owned()].into();
    if reasons.contains(&Reason::Move) {
        spec = with_volume(spec, "data-{{.Task.Slot}}");
        spec.labels
            .insert("orch.volumes".to_owned(), "move".to_owned());
    }
    if reasons.contains(&Reason::Sleep) {
        spec.labels.insert(AFTER.to_owned(), "1h".to_owned());
    }
    let id = bench.create(spec);
    bench.run_for(1);
    bench.change(crate::cluster::plan::simulate_copies);
    set_others(&mut bench, Availability::Active);
    (bench, id)
}

/// The reason that the replacement of `old` names, if it gets one. A task with a tracked volume
/// leaves its node only by a move.
fn named_reason(old: &Task, reason: Reason) -> Option<Reason> {
    match (old.spec.is_stateful(), reason) {
        (true, Reason::Failover | Reason::Rebalance | Reason::Canary) => None,
        (true, Reason::Eviction | Reason::Drain) => Some(Reason::Move),
        _ => Some(reason),
    }
}

/// Lets nodes and copies work, and checks that each slot ends with one serving task.
fn assert_settles(bench: &mut Bench, id: &ServiceId, reasons: [Reason; 2]) {
    if reasons.contains(&Reason::Move) {
        bench.set_node(0, NodeState::Ready);
    }
    for _ in 0..8 {
        bench.change(crate::cluster::plan::simulate_copies);
        bench.run_for(15);
    }
    let mut tasks = bench.wanted(id);
    tasks.retain(|task| !task.is_canary);
    let is_settled = |task: &Arc<Task>| crate::tasks::orchestrate::is_settled(&bench.state, task);
    let is_whole = tasks.len() == 2 && tasks.iter().all(is_settled);
    assert!(is_whole, "{reasons:?}: {tasks:#?}");
    assert_eq!(bench.state.operations().next(), None, "{reasons:?}");
}

#[test]
fn slot_gets_one_replacement_at_a_time_and_one_serving_task_for_each_pair_of_reasons() {
    for [first, second] in REASONS
        .into_iter()
        .flat_map(|first| REASONS.map(|other| [first, other]))
    {
        let (mut bench, id) = crowded([first, second]);
        let before = bench.wanted(&id);
        cause(&mut bench, &id, &before[0], first);
        let mut tasks = bench.wanted(&id).into_iter();
        let new = tasks.find(|task| task.replaces.is_some());
        let slot = new.as_ref().unwrap_or(&before[0]).slot();
        let old = before.iter().find(|old| old.slot() == slot).unwrap();
        let expected = named_reason(old, first).map(|reason| Replacement {
            task: Some(old.id.clone()),
            reason,
        });
        assert_eq!(
            new.and_then(|new| new.replaces.clone()),
            expected,
            "{first:?}, {second:?}"
        );

        cause(&mut bench, &id, old, second);
        let mut successors = bench.wanted(&id);
        successors.retain(|task| task.slot() == old.slot() && task.id != old.id && !task.is_canary);
        assert!(
            successors.len() <= 1,
            "{first:?}, {second:?}: {successors:#?}"
        );

        assert_settles(&mut bench, &id, [first, second]);
    }
}

#[test]
fn no_reason_gives_a_sleeping_slot_a_task() {
    // A deployment wakes the group.
    let wakes = [Reason::Sleep, Reason::Update, Reason::Canary];
    for reason in REASONS.into_iter().filter(|reason| !wakes.contains(reason)) {
        let (mut bench, id) = crowded([Reason::Sleep, reason]);
        let before = bench.wanted(&id);
        enter(&mut bench, SleepPhase::Asleep);
        cause(&mut bench, &id, &before[0], reason);
        bench.run_for(10);
        assert_eq!(bench.wanted(&id), [], "{reason:?}");
        enter(&mut bench, SleepPhase::Waking);
        assert_settles(&mut bench, &id, [Reason::Sleep, reason]);
    }
}
