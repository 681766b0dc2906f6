//! Moves of a slot that has failed tasks in its history.

use super::moves::without_restarts;
use super::*;

/// Drains the first node, and checks that the move prepares one replacement and keeps it.
fn assert_move_keeps_its_replacement(bench: &mut Bench, id: &ServiceId) {
    bench.drain(0);
    let operation = bench.operation();
    let report = VolumeReport::Operation {
        id: operation.id.clone(),
        phase: operation.phase,
        event: OperationEvent::Progress(Progress::default()),
    };
    bench
        .change(|tx| crate::volumes::volume_lifecycle::report(tx, &operation.worker, vec![report]));
    assert!((0..10).any(|_| bench.step().is_empty()), "never settles");
    assert_eq!(bench.operation().phase, Phase::Preparing);
    assert_eq!(bench.wanted(id).len(), 2);
    bench.copy_all();
    assert_eq!(bench.serving(id).node.as_ref(), Some(&operation.worker));
}

#[test]
fn move_keeps_its_replacement_after_a_failed_update() {
    let (mut bench, id) = Bench::tracking(without_restarts(db("move")));
    let old = bench.serving(&id);
    bench
        .update(&id, |spec| spec.task.force_update += 1)
        .unwrap();
    let new = bench.wanted(&id).pop().unwrap();
    bench.report(&new, TaskState::Failed);
    bench.run_for(60);
    assert_eq!(bench.serving(&id).id, old.id);
    assert_move_keeps_its_replacement(&mut bench, &id);
}

#[test]
fn move_keeps_its_replacement_after_the_clock_was_set_back() {
    let mut bench = Bench::with_nodes(3);
    let right_time = bench.now;
    bench.run_for(7200);
    let id = bench.create(without_restarts(db("move")));
    bench.copy_all();
    bench.report(&bench.serving(&id), TaskState::Failed);
    bench.now = right_time;
    bench
        .update(&id, |spec| spec.task.force_update += 1)
        .unwrap();
    bench.run_for(60);
    assert_move_keeps_its_replacement(&mut bench, &id);
}

#[test]
fn earlier_failure_on_the_target_aborts_no_move_after_the_clock_was_set_back() {
    let mut bench = Bench::with_nodes(2);
    let right_time = bench.now;
    bench.run_for(7200);
    let id = bench.create(db("move"));
    bench.copy_all();
    bench.report(&bench.serving(&id), TaskState::Failed);
    bench.run_for(60);
    bench.now = right_time;
    for (source, target) in [(0, 1), (1, 0)] {
        bench.update_node(target, |spec| spec.availability = Availability::Active);
        bench.drain(source);
        bench.copy_all();
        assert_eq!(bench.serving(&id).node, Some(bench.node(target)));
    }
}
