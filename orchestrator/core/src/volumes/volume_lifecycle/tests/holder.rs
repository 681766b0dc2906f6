//! The volumes that nodes protect from a prune.

use std::collections::BTreeSet;

use super::*;
use crate::cluster::dispatch::assignment;
use crate::objects::sleep::SleepGroup;
use crate::tasks::agent::holder::volumes_to_hold;

fn sleeper(policy: &str) -> (Bench, ServiceId) {
    let (mut bench, id) = Bench::tracking(with_labels(db(policy), &[("orch.sleep.after", "1h")]));
    let group = SleepGroup {
        name: "db".to_owned(),
        ..SleepGroup::default()
    };
    bench.change(|tx| tx.put(group));
    (bench, id)
}

/// Whether each node is to hold `data`, if all of them hold these volumes now.
fn holders(bench: &Bench, held: &[&str]) -> [bool; 3] {
    let held = BTreeSet::from_iter(held.iter().map(|name| (*name).to_owned()));
    [0, 1, 2].map(|index| {
        let assigned = assignment(&bench.state, &bench.node(index)).unwrap();
        volumes_to_hold(&assigned, &held).contains("data")
    })
}

#[test]
fn each_copy_is_held_until_its_service_is_removed() {
    let (mut bench, id) = sleeper("move");
    assert_eq!(holders(&bench, &[]), [true, false, false]);
    bench.move_to("data", 1).unwrap();
    assert_eq!(holders(&bench, &[]), [true, true, false]);
    bench.copy_all();
    assert_eq!(holders(&bench, &[]), [true, true, false]);
    bench.write(|tx| control::remove_service(tx, &id)).unwrap();
    bench.settle();
    assert_eq!(holders(&bench, &["data"]), [false; 3]);
}

#[test]
fn untracked_volume_is_held_where_its_task_is() {
    assert_eq!(holders(&sleeper("prefer").0, &[]), [true, false, false]);
}

#[test]
fn volume_of_a_former_sleeper_is_held_until_a_task_runs_on_it() {
    let (mut bench, id) = Bench::tracking(db("move"));
    assert_eq!(holders(&bench, &["data"]), [false; 3]);
    bench.scale(&id, 0);
    assert_eq!(holders(&bench, &["data"]), [true, false, false]);
    assert_eq!(holders(&bench, &[]), [false; 3]);
}

#[test]
fn volume_of_a_stopped_project_is_held() {
    let (mut bench, id) = Bench::tracking(db("move"));
    bench.scale(&id, 0);
    let label = orch_common::labels::STOPPED_REPLICAS.to_owned();
    bench
        .update(&id, |spec| drop(spec.labels.insert(label, "1".to_owned())))
        .unwrap();
    assert_eq!(holders(&bench, &[]), [true, false, false]);
}
