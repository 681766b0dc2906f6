//! Host paths, shared storage and `start-first` never part a task from its data.

use std::collections::BTreeMap;

use super::*;
use crate::objects::mount::MountSource;
use crate::objects::service::{UpdateConfig, UpdateOrder};
use crate::testing::fixture::faults::with_mount;

const WAIT: (&str, &str) = ("orch.volumes.mounts", "wait");

fn on_path(path: &str, labels: &[(&str, &str)]) -> ServiceSpec {
    let source = MountSource::Bind {
        path: path.to_owned(),
        propagation: None,
        non_recursive: false,
        create: false,
        submounts: Default::default(),
    };
    with_labels(with_mount(service_spec("db", 1), source), labels)
}

fn on_server(kind: &str, labels: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = with_volume(service_spec("db", 1), "files");
    if let MountSource::Volume { options, .. } = &mut spec.task.container.mounts[0].source {
        let pairs = [("type", kind), ("device", ":/files")];
        *options = BTreeMap::from(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
    }
    with_labels(spec, labels)
}

fn runs_elsewhere(bench: &Bench, id: &ServiceId) -> bool {
    let mut nodes = bench.tasks(id).into_iter().filter_map(|of| of.node.clone());
    nodes.any(|node| node != bench.node(0))
}

fn waiting_reason(bench: &Bench, id: &ServiceId) -> String {
    let mut tasks = bench.wanted(id).into_iter();
    let pending = tasks.find(|task| task.node.is_none()).unwrap();
    pending.status.error.clone()
}

#[test]
fn only_written_data_keeps_the_task_of_a_lost_node() {
    let mut read_only = on_path("/srv/pg", &[WAIT]);
    read_only.task.container.mounts[0].read_only = true;
    let cases = [
        (on_path("/srv/pg", &[WAIT]), true),
        (on_server("nfs", &[WAIT]), true),
        (on_server("tmpfs", &[WAIT]), false),
        (on_path("/srv/pg", &[]), false),
        (
            on_path("/srv/pg", &[WAIT, ("orch.volumes", "prefer")]),
            false,
        ),
        (
            on_server("nfs", &[WAIT, ("orch.host-loss-delay", "30s")]),
            false,
        ),
        (on_path("/var/run/docker.sock", &[WAIT]), false),
        (on_path("/srv/php/fpm.sock", &[WAIT]), false),
        (on_path("/dev/dri", &[WAIT]), false),
        (on_path("/etc/localtime", &[WAIT]), false),
        (read_only, false),
    ];
    for (spec, stays) in cases {
        let (mut bench, id) = Bench::running(spec.clone());
        let task = bench.serving(&id);
        bench.lose(0);
        assert_eq!(runs_elsewhere(&bench, &id), !stays, "{spec:#?}");
        if stays {
            assert_says(&waiting_reason(&bench, &id), &["n1", "the label orch."]);
            bench.find(0, Finding::Reachable);
            bench.run_for(60);
            assert_eq!(bench.serving(&id).id, task.id);
        }
    }
}

#[test]
fn new_cluster_protects_mounts_until_its_default_is_prefer() {
    for (policy, stays) in [(None, true), (Some("prefer"), false)] {
        let (mut bench, id) = Bench::running(on_path("/srv/pg", &[]));
        let mut cluster = crate::objects::Cluster::clone(bench.state.cluster().unwrap());
        if let Some(policy) = policy {
            let labels = &mut cluster.spec.labels;
            labels.insert("orch.volumes".to_owned(), policy.to_owned());
        }
        let address = [10, 1, 0, 1].into();
        crate::objects::options::cluster::add_safe_defaults(&mut cluster.spec.labels, address);
        bench.change(|tx| tx.put(cluster));
        bench.lose(0);
        assert_eq!(runs_elsewhere(&bench, &id), !stays);
    }
}

#[test]
fn host_path_keeps_its_task_through_a_drain_and_a_new_deployment() {
    let spec = with_volume(
        on_path("/srv/pg", &[WAIT, ("orch.volumes", "move")]),
        "data",
    );
    let (mut bench, id) = Bench::tracking(spec.clone());
    let refusal = bench.move_to("data", 1).unwrap_err();
    assert_says(&refusal.to_string(), &["/srv/pg", "mounts=prefer"]);
    bench.drain(0);
    bench.copy_all();
    assert_says(&bench.pending_reason(&id), &["/srv/pg", "it is drained"]);
    bench.write(|tx| control::remove_service(tx, &id)).unwrap();
    bench.run_for(DAY);
    let id = bench.create(on_path("/srv/pg", &[WAIT]));
    bench.run_for(60);
    assert_says(&bench.pending_reason(&id), &["/srv/pg", "on n1"]);
    let copied = with_labels(spec, &[("orch.volumes.mounts", "prefer")]);
    bench.update(&id, |spec| *spec = copied).unwrap();
    bench.run_for(60);
    bench.copy_all();
    bench.run_for(60);
    assert_eq!(bench.serving(&id).node, bench.owner("data"));
    assert!(runs_elsewhere(&bench, &id));
}

#[test]
fn shared_storage_follows_a_drain_and_the_removal_of_a_lost_node() {
    let (mut bench, id) = Bench::running(on_server("nfs", &[WAIT]));
    bench.drain(0);
    bench.run_for(60);
    assert!(runs_elsewhere(&bench, &id));
    let node = bench.serving(&id).node.unwrap();
    bench.lose((1..3).find(|index| bench.node(*index) == node).unwrap());
    bench
        .update(&id, |spec| spec.task.force_update += 1)
        .unwrap();
    bench.run_for(600);
    assert_says(&waiting_reason(&bench, &id), &["may still write"]);
    bench
        .write(|tx| control::remove_node(tx, &node, true))
        .unwrap();
    bench.run_for(60);
    assert_ne!(bench.serving(&id).node, Some(node));
}

#[test]
fn start_first_keeps_both_tasks_with_the_volume_whenever_a_drain_comes() {
    for steps_before_drain in 0..8 {
        let mut spec = db("move");
        spec.update = Some(UpdateConfig {
            order: UpdateOrder::StartFirst,
            ..UpdateConfig::default()
        });
        let (mut bench, id) = Bench::tracking(spec);
        let old = bench.serving(&id);
        bench
            .update(&id, |spec| spec.task.force_update += 1)
            .unwrap();
        for _ in 0..steps_before_drain {
            bench.step();
            bench.simulate_nodes();
        }
        bench.update_node(0, |spec| spec.availability = Availability::Drain);
        for _ in 0..60 {
            bench.step();
            bench.simulate_nodes();
            let mut running = bench.tasks(&id).into_iter().filter(|of| of.is_serving());
            assert!(running.all(|task| task.node == bench.owner("data")));
            bench.change(crate::cluster::plan::simulate_copies);
            bench.now = bench.now + std::time::Duration::from_secs(1);
        }
        let new = bench.serving(&id);
        assert_ne!(new.node, old.node);
        assert_ne!(new.spec, old.spec);
    }
}

#[test]
fn volume_of_an_image_outlasts_a_short_outage() {
    let (mut bench, id) = Bench::running(service_spec("db", 1));
    let mut task = bench.serving(&id);
    task.status.container = Some(crate::objects::task::ContainerStatus {
        writes_to_volume: true,
        ..Default::default()
    });
    bench.change(|tx| tx.put(task));
    bench.find(0, Finding::HostGone);
    bench.run_for(19);
    assert!(!runs_elsewhere(&bench, &id));
    bench.run_for(2);
    assert!(runs_elsewhere(&bench, &id));
}
