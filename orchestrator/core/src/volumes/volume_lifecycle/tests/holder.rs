//! The volumes that nodes protect from a prune.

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

/// Whether each node is to hold `data`.
fn holders(bench: &Bench) -> [bool; 3] {
    [0, 1, 2].map(|index| {
        let assigned = assignment(&bench.state, &bench.node(index)).unwrap();
        volumes_to_hold(&assigned).contains("data")
    })
}

#[test]
fn each_copy_is_held_until_the_volume_is_removed() {
    let (mut bench, id) = Bench::tracking(db("move"));
    assert_eq!(holders(&bench), [true, false, false]);
    bench.move_to("data", 1).unwrap();
    assert_eq!(holders(&bench), [true, true, false]);
    bench.copy_all();
    bench.scale(&id, 0);
    assert_eq!(holders(&bench), [true, true, false]);
    bench.write(|tx| control::remove_service(tx, &id)).unwrap();
    bench.settle();
    assert_eq!(holders(&bench), [true, true, false]);
    bench
        .command(VolumeCommand::Remove("data".to_owned()))
        .unwrap();
    assert_eq!(holders(&bench), [false; 3]);
}

#[test]
fn untracked_volume_is_held_only_for_a_service_that_can_sleep() {
    assert_eq!(holders(&sleeper("prefer").0), [true, false, false]);
    assert_eq!(holders(&Bench::tracking(db("prefer")).0), [false; 3]);
}

#[test]
fn node_may_remove_only_an_unused_volume_that_no_other_node_has() {
    let is_granted = |bench: &mut Bench, index: usize| {
        let (node, name) = (bench.node(index), "data".to_owned());
        let request = vec![VolumeReport::RemovalRequested { name }];
        bench.change(|tx| crate::volumes::volume_lifecycle::report(tx, &node, request));
        bench.state.volume_by_name("data").is_none()
    };
    for has_moved in [false, true] {
        let (mut bench, id) = Bench::tracking(db("move"));
        if has_moved {
            bench.move_to("data", 1).unwrap();
            bench.copy_all();
        }
        bench.scale(&id, 0);
        assert!(!is_granted(&mut bench, 0));
        bench.write(|tx| control::remove_service(tx, &id)).unwrap();
        bench.settle();
        assert!(!is_granted(&mut bench, 1));
        assert_eq!(is_granted(&mut bench, 0), !has_moved);
    }
}
