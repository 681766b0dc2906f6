//! A task never starts without its tracked volume.

use super::*;
use crate::objects::service::{ServiceMode, UpdateConfig, UpdateOrder};
use crate::tasks::orchestrate::hindrance;
use crate::volumes::volume_binding::unavailability;
use crate::volumes::volume_lifecycle::recovery::{lost_volumes, undecided};
use crate::volumes::volume_lifecycle::{Departure, LeaseTimer, left_behind};

pub(super) fn set_default(bench: &mut Bench, policy: &str) {
    let mut cluster = crate::objects::Cluster::clone(bench.state.cluster().unwrap());
    cluster
        .spec
        .labels
        .insert("orch.volumes".to_owned(), policy.to_owned());
    bench.change(|tx| tx.put(cluster));
    bench.copy_all();
}

#[test]
fn task_of_a_lost_node_is_not_replaced_and_names_the_ways_out() {
    for policy in ["wait", "move"] {
        // The node is lost before it has reported anything about the volume.
        let (mut bench, id) = Bench::running(db(policy));
        let task = bench.serving(&id);
        bench.lose(0);
        assert_eq!(bench.tasks(&id).len(), 1);
        let why = hindrance(&bench.state, &bench.task(&task.id)).unwrap();
        assert_says(&why, &["n1 is down", "bring n1 back", "volume forget data"]);
        bench.find(0, Finding::Reachable);
        assert_eq!(bench.serving(&id).id, task.id);
    }
}

#[test]
fn drain_stops_a_waiting_task_and_says_so_first() {
    let (mut bench, id) = Bench::tracking(db("wait"));
    let node = Arc::clone(bench.state.node(&bench.node(0)).unwrap());
    let warnings = left_behind(&bench.state, bench.now, &node, Departure::Drain);
    assert_says(&warnings[0], &["volume data stays on n1", "stop and wait"]);
    bench.drain(0);
    assert_says(
        &bench.pending_reason(&id),
        &["it is drained", "volume move data"],
    );
    bench.move_to("data", 2).unwrap();
    bench.copy_all();
    assert_eq!(bench.serving(&id).node, Some(bench.node(2)));
}

#[test]
fn record_outlives_its_service_and_its_node() {
    let (mut bench, id) = Bench::tracking(db("wait"));
    bench.write(|tx| control::remove_service(tx, &id)).unwrap();
    bench.lose(0);
    let id = bench.create(db("wait"));
    bench.run_for(60);
    assert_says(&bench.pending_reason(&id), &["n1 is down"]);
    bench
        .command(VolumeCommand::Forget("data".to_owned()))
        .unwrap();
    assert_eq!(bench.serving(&id).node, bench.owner("data"));
    bench.find(0, Finding::Reachable);
    bench.copy_all();
    bench.run_for(2 * DAY);
    assert_ne!(bench.serving(&id).node, Some(bench.node(0)));
    assert_eq!(bench.volume("data").old_copies[0].fate, Fate::Kept);
}

#[test]
fn node_with_the_only_data_is_removed_only_by_force() {
    let (mut bench, id) = Bench::tracking(db("move"));
    bench.move_to("data", 1).unwrap();
    bench.copy_all();
    bench.lose(1);
    let node = bench.node(1);
    let refusal = bench
        .write(|tx| control::remove_node(tx, &node, false))
        .unwrap_err();
    assert_says(
        &refusal.to_string(),
        &["data", "volume recover n2", "--force"],
    );
    bench
        .write(|tx| control::remove_node(tx, &node, true))
        .unwrap();
    bench.run_for(2 * DAY);
    assert_says(
        &bench.pending_reason(&id),
        &["n2 was removed", "volume adopt data"],
    );
    let (name, node) = ("data".to_owned(), bench.node(0));
    bench
        .command(VolumeCommand::Adopt {
            name,
            node,
            copy: None,
        })
        .unwrap();
    assert_eq!(bench.serving(&id).node, Some(bench.node(0)));
}

#[test]
fn missing_data_keeps_the_task_pending_until_a_user_gives_it_up() {
    let (mut bench, id) = Bench::tracking(db("move"));
    let forget = VolumeCommand::Forget("data".to_owned());
    assert_says(
        &bench.command(forget.clone()).unwrap_err().to_string(),
        &["in use and intact"],
    );
    bench.scale(&id, 0);
    let (name, copy) = (
        "data".to_owned(),
        bench.volume("data").current.clone().unwrap().id,
    );
    let event = CopyEvent::Faulty("its data is missing".to_owned());
    let (node, report) = (
        bench.node(0),
        VolumeReport::Copy {
            name,
            id: copy,
            event,
        },
    );
    bench.change(|tx| crate::volumes::volume_lifecycle::report(tx, &node, vec![report]));
    bench.settle();
    bench.scale(&id, 1);
    bench.run_for(60);
    assert_says(&bench.pending_reason(&id), &["its data is missing on n1"]);
    bench.command(forget).unwrap();
    bench.serving(&id);
}

#[test]
fn name_on_several_nodes_needs_a_choice() {
    let mut bench = Bench::with_nodes(3);
    bench.has_volume(1, "data");
    bench.has_volume(2, "data");
    let id = bench.create(db("wait"));
    bench.run_for(60);
    assert_says(
        &bench.pending_reason(&id),
        &["exists on n2, n3", "volume adopt"],
    );
    let (name, node) = ("data".to_owned(), bench.node(2));
    bench
        .command(VolumeCommand::Adopt {
            name,
            node,
            copy: None,
        })
        .unwrap();
    assert_eq!(bench.serving(&id).node, Some(bench.node(2)));
}

#[test]
fn default_applies_only_where_it_is_possible_and_restarts_nothing() {
    let mut bench = Bench::with_nodes(3);
    let mut global = with_volume(service_spec("global", 1), "everywhere");
    global.mode = ServiceMode::Global;
    let mut eager = with_volume(service_spec("eager", 1), "eager");
    eager.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    let spread = with_volume(service_spec("spread", 3), "cache");
    let shards = with_volume(service_spec("shards", 2), "shard-{{.Task.Slot}}");
    let single = with_volume(service_spec("single", 1), "single");
    for spec in [global.clone(), eager, spread, shards, single, db("prefer")] {
        bench.create(spec);
    }
    bench.run_for(1);
    let tasks = bench.state.tasks().count();
    set_default(&mut bench, "move");
    let names = Vec::from_iter(bench.state.volumes().map(|volume| volume.name.as_str()));
    assert_eq!(names, ["eager", "shard-1", "shard-2", "single"]);
    assert_eq!(bench.state.tasks().count(), tasks);
    let spec = with_labels(global, &[("orch.volumes", "move")]);
    let refusal = bench
        .write(|tx| control::create_service(tx, spec))
        .unwrap_err();
    assert_says(&refusal.to_string(), &["cannot be used with"]);
    set_default(&mut bench, "prefer");
    assert_eq!(bench.state.volumes().count(), 0);
}

#[test]
fn new_volume_is_not_tied_to_a_node_that_rejects_its_first_task() {
    let mut bench = Bench::with_nodes(3);
    let id = bench.create(db("wait"));
    let first = Arc::clone(&bench.wanted(&id)[0]);
    bench.report(&first, TaskState::Rejected);
    bench.run_for(10);
    assert_ne!(bench.serving(&id).node, first.node);
    assert_eq!(bench.serving(&id).node, bench.owner("data"));
}

#[test]
fn update_joins_a_volume_on_a_drained_node_while_its_move_is_delayed() {
    let (mut bench, _) = Bench::tracking(db("move"));
    bench.drain(0);
    bench.tell(OperationEvent::Failed("no space".to_owned()));
    let worker = bench.create(service_spec("worker", 1));
    bench.settle();
    assert_ne!(bench.serving(&worker).node, Some(bench.node(0)));
    let mount = |spec: &mut ServiceSpec| *spec = with_volume(spec.clone(), "data");
    bench.update(&worker, mount).unwrap();
    let comes_to_rest = (0..20).any(|_| bench.step().is_empty());
    assert!(comes_to_rest, "the leader keeps replacing the new task");
    bench.settle();
    assert_eq!(bench.serving(&worker).node, Some(bench.node(0)));
    assert_eq!(bench.tasks(&worker).len(), 2);
}

#[test]
fn volume_is_not_replaced_while_only_the_orchd_of_its_node_is_down() {
    let (mut bench, _) = Bench::tracking(db("move"));
    bench.move_to("data", 1).unwrap();
    bench.copy_all();
    bench.find(1, Finding::MissedBeats);
    let (name, node, mut timer) = ("data".to_owned(), bench.node(0), LeaseTimer::default());
    let mut probe = |bench: &mut Bench, answers: bool| {
        for _ in 0..5 {
            let now = bench.now;
            bench.change(|tx| timer.review(tx, now));
            for node in timer.take_probes() {
                timer.probed(&node, answers);
            }
            bench.run_for(60);
        }
    };
    let adopt = VolumeCommand::Adopt {
        name: name.clone(),
        node,
        copy: None,
    };
    probe(&mut bench, true);
    assert!(lost_volumes(&bench.state).is_empty());
    assert_says(&undecided(&bench.state, "")[&name], &["n2 still answers"]);
    let why = unavailability(&bench.state, &bench.volume(&name)).unwrap();
    assert!(!why.contains("orchctl volume"), "{why}");
    for command in [adopt.clone(), VolumeCommand::Forget(name)] {
        let refusal = bench.command(command).unwrap_err();
        assert_says(&refusal.to_string(), &["n2 still answers"]);
    }
    probe(&mut bench, false);
    assert_eq!(lost_volumes(&bench.state).len(), 1);
    bench.command(adopt).unwrap();
}
