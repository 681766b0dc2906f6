//! Tests of placement.

use std::collections::BTreeMap;

use super::explain;
use crate::base::ids::ServiceId;
use crate::control;
use crate::networking::network::Protocol;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::node::{Availability, NodeDescription, NodeState};
use crate::objects::options::Parsed;
use crate::objects::options::constraint::{Constraint, Constraints};
use crate::objects::service::{PortConfig, PublishMode};
use crate::objects::task::LogDriver;
use crate::objects::{Cluster, HostVolumes, Node, ServiceSpec, Task};
use crate::store::Tx;
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::encryption::{faulty, tested};
use crate::testing::fixture::{Bench, on_network, service_spec};

/// Wanted tasks per node.
fn spread(bench: &Bench, id: &ServiceId, nodes: usize) -> Vec<usize> {
    let tasks = bench.wanted(id);
    let on = |index| {
        tasks
            .iter()
            .filter(|t| t.node == Some(bench.node(index)))
            .count()
    };
    (0..nodes).map(on).collect()
}

fn error_of(bench: &Bench, id: &ServiceId) -> String {
    let tasks = bench.wanted(id);
    let waiting = tasks.iter().find(|t| t.status.state == TaskState::Pending);
    waiting.map(|t| t.status.error.clone()).unwrap_or_default()
}

fn with(change: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut spec = service_spec("s", 1);
    change(&mut spec);
    spec
}

#[test]
fn tasks_are_spread_by_service_then_by_load() {
    let mut bench = Bench::with_nodes(3);
    let a = bench.create(service_spec("a", 4));
    assert_eq!(spread(&bench, &a, 3), [2, 1, 1]);
    let b = bench.create(service_spec("b", 2));
    assert_eq!(spread(&bench, &b, 3), [0, 1, 1]);
}

#[test]
fn scheduling_errors_are_worded_as_in_docker() {
    let host_port = PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: Some(80),
        mode: PublishMode::Host,
    };
    let cases = [
        (
            with(|s| s.task.resources.reservations.nano_cpus = 3_000_000_000),
            "no suitable node (insufficient resources on 2 nodes)",
        ),
        (
            with(|s| {
                s.task
                    .placement
                    .constraints
                    .push("node.hostname==other".to_owned())
            }),
            "no suitable node (scheduling constraints not satisfied on 2 nodes)",
        ),
        (
            with(|s| {
                s.task
                    .placement
                    .platforms
                    .push(("linux".to_owned(), "arm64".to_owned()))
            }),
            "no suitable node (unsupported platform on 2 nodes)",
        ),
        (
            ServiceSpec {
                endpoint: crate::objects::service::EndpointSpec {
                    ports: vec![host_port],
                    ..Default::default()
                },
                ..service_spec("s", 3)
            },
            "no suitable node (host-mode port already in use on 2 nodes)",
        ),
        (
            ServiceSpec {
                mode: crate::objects::service::ServiceMode::Replicated { replicas: 3 },
                ..with(|s| s.task.placement.max_replicas = 1)
            },
            "no suitable node (max replicas per node limit exceed)",
        ),
    ];
    for (spec, words) in cases {
        let mut bench = Bench::with_nodes(2);
        let id = bench.create(spec);
        assert_eq!(error_of(&bench, &id), words);
    }
}

#[test]
fn task_waits_until_a_node_reports_its_runtime() {
    let mut bench = Bench::with_nodes(2);
    let report = |bench: &mut Bench, index, runtime: &str| {
        let mut node = Node::clone(bench.state.node(&bench.node(index)).unwrap());
        let description = node.description.get_or_insert_default();
        (description.runtimes, description.allows_privileges) = ([runtime.to_owned()].into(), true);
        let put = |tx: &mut Tx<'_>| {
            tx.put(node);
            Ok(())
        };
        bench.write(put).unwrap();
    };
    (0..2).for_each(|index| report(&mut bench, index, "runc"));
    let label = ("orch.runtime".to_owned(), "runsc".to_owned());
    let id = bench.create(with(|spec| spec.task.container.labels = [label].into()));
    assert_eq!(
        error_of(&bench, &id),
        "no suitable node (missing runtime on 2 nodes)"
    );
    report(&mut bench, 1, "runsc");
    bench.settle();
    assert_eq!(spread(&bench, &id, 2), [0, 1]);
}

#[test]
fn tasks_are_placed_on_nodes_with_the_clusters_log_driver() {
    let mut bench = Bench::with_nodes(2);
    let drivers = ["json-file", "loki"].into_iter().enumerate();
    let nodes = drivers.map(|(index, driver)| {
        let mut node = Node::clone(bench.state.node(&bench.node(index)).unwrap());
        let description = node.description.get_or_insert_default();
        description.plugins = vec![("Log".to_owned(), driver.to_owned())];
        node
    });
    let nodes: Vec<_> = nodes.collect();
    let mut cluster = Cluster::clone(bench.state.cluster().unwrap());
    cluster.spec.log_driver = Some(LogDriver {
        name: "loki".to_owned(),
        options: BTreeMap::new(),
    });
    let put = |tx: &mut Tx<'_>| {
        nodes.into_iter().for_each(|node| tx.put(node));
        tx.put(cluster);
        Ok(())
    };
    bench.write(put).unwrap();
    let id = bench.create(service_spec("s", 2));
    assert_eq!(spread(&bench, &id, 2), [0, 2]);
    let service = bench.service(&id);
    let all = explain(&bench.usage(), &service, bench.now);
    let hindered = |index| {
        !all.iter()
            .find(|s| s.node == bench.node(index))
            .unwrap()
            .obstacles
            .is_empty()
    };
    assert!(hindered(0) && !hindered(1));
}

#[test]
fn scheduling_obstacles_are_counted_and_the_most_frequent_comes_first() {
    let mut bench = Bench::with_nodes(3);
    bench.set_node(0, NodeState::Down);
    let spec = with(|s| {
        s.task
            .placement
            .constraints
            .push("node.role==manager".to_owned())
    });
    let id = bench.create(spec);
    assert_eq!(
        error_of(&bench, &id),
        "no suitable node (scheduling constraints not satisfied on 2 nodes; \
         1 node not available for new tasks)"
    );
}

#[test]
fn pending_task_is_placed_as_soon_as_a_node_fits() {
    let mut bench = Bench::with_nodes(1);
    bench.update_node(0, |spec| spec.availability = Availability::Pause);
    let id = bench.create(service_spec("s", 1));
    assert_eq!(
        error_of(&bench, &id),
        "no suitable node (1 node not available for new tasks)"
    );
    bench.update_node(0, |spec| spec.availability = Availability::Active);
    let task = bench.wanted(&id)[0].clone();
    assert_eq!(
        (task.status.state, task.status.error.as_str()),
        (TaskState::Assigned, "")
    );
}

#[test]
fn reservations_of_stopping_tasks_still_count() {
    let mut bench = Bench::with_nodes(1);
    let reserve = |s: &mut ServiceSpec| s.task.resources.reservations.memory_bytes = 3 << 30;
    let old = bench.create(with(reserve));
    bench.simulate_nodes();
    bench.scale(&old, 0);
    let new = bench.create(ServiceSpec {
        name: "new".to_owned(),
        ..with(reserve)
    });
    assert!(error_of(&bench, &new).contains("insufficient resources"));
    bench.simulate_nodes();
    assert!(bench.wanted(&new)[0].is_serving());
}

#[test]
fn constraints_match_the_labels_and_properties_of_nodes() {
    let mut bench = Bench::with_nodes(2);
    bench.update_node(1, |spec| {
        spec.labels = Parsed::from([("zone".to_owned(), "A".to_owned())]);
    });
    let node_id = format!("node.id=={}", bench.node(1));
    for (expression, expected) in [
        ("node.labels.zone==a", [false, true]),
        ("node.labels.zone != a", [true, false]),
        ("node.labels.none!=a", [true, true]),
        ("node.labels.none==a", [false, false]),
        ("node.hostname==N2", [false, true]),
        ("node.role==manager", [true, false]),
        ("node.role!=manager", [false, true]),
        ("node.platform.os==linux", [true, true]),
        ("node.platform.arch==x86_64", [true, true]),
        ("node.ip==192.0.2.2", [false, true]),
        ("node.ip==192.0.2.0/24", [true, true]),
        ("engine.labels.x==y", [false, false]),
        (node_id.as_str(), [false, true]),
    ] {
        let constraint = Constraint::parse(expression).unwrap();
        let holds = [0, 1].map(|i| constraint.holds(bench.state.node(&bench.node(i)).unwrap()));
        assert_eq!(holds, expected, "{expression}");
    }
}

#[test]
fn constraint_of_a_newer_orchd_matches_no_node() {
    let bench = Bench::with_nodes(1);
    let node = bench.state.node(&bench.node(0)).unwrap();
    for expression in ["node.rack==7", "node.role!=witness", "node.memory > 8g"] {
        let constraint = Parsed::<Constraints>::from(vec![expression.to_owned()])
            .options()
            .0[0]
            .clone();
        assert!(!constraint.holds(node), "{expression}");
    }
    assert!(Constraint::parse("node.role==manager").unwrap().holds(node));
}

#[test]
fn invalid_constraints_are_refused() {
    for expression in [
        "",
        "node.id",
        "node.id=a",
        "node.id==",
        "==a",
        "node.role==chief",
        "node.ip==nowhere",
        "node.labels.==a",
        "node.colour==red",
        "node.id==a!=b",
    ] {
        assert!(Constraint::parse(expression).is_err(), "{expression}");
    }
}

#[test]
fn placement_preference_spreads_tasks_over_label_values_first() {
    let mut bench = Bench::with_nodes(3);
    for (index, zone) in [(0, "a"), (1, "a"), (2, "b")] {
        bench.update_node(index, |spec| {
            spec.labels.insert("zone".to_owned(), zone.to_owned());
        });
    }
    let mut spec = service_spec("s", 4);
    // As in Swarm, a descriptor without a label is ignored, with a warning.
    let preferences = ["zone", "node.labels.", "node.labels.zone", ""];
    spec.task.placement.preferences = preferences.map(str::to_owned).to_vec();
    let id = bench.create(spec);
    assert_eq!(spread(&bench, &id, 3), [1, 1, 2]);
    let warnings = control::spec_warnings(&bench.state, &bench.service(&id).spec);
    assert_eq!(warnings.len(), 3);
    assert_eq!(
        warnings[0],
        "placement preference \"zone\" has no effect: use node.labels.NAME or engine.labels.NAME"
    );
}

fn volume(name: &str, driver: Option<&str>) -> Mount {
    Mount {
        target: format!("/{name}"),
        source: MountSource::Volume {
            name: Some(name.to_owned()),
            labels: BTreeMap::new(),
            driver: driver.map(str::to_owned),
            options: BTreeMap::new(),
            no_copy: false,
            subpath: None,
        },
        read_only: false,
    }
}

#[test]
fn task_is_placed_on_the_node_that_has_its_volumes() {
    let mut bench = Bench::with_nodes(3);
    let has = |bench: &mut Bench, index, volumes: &[&str]| {
        let node = bench.node(index);
        let volumes = volumes.iter().map(|name| (*name).to_owned()).collect();
        let volumes = HostVolumes::of(volumes);
        let reported = bench.write(|tx| control::report_volumes(tx, &node, volumes));
        reported.unwrap();
    };
    has(&mut bench, 1, &["logs"]);
    has(&mut bench, 2, &["data", "logs"]);
    let with_volumes = |name: &str, replicas, volumes: &[Mount]| {
        let mut spec = service_spec(name, replicas);
        spec.task.container.mounts = volumes.to_vec();
        spec
    };
    let both = [volume("data", None), volume("logs", Some("local"))];
    let db = bench.create(with_volumes("db", 1, &both));
    assert_eq!(spread(&bench, &db, 3), [0, 0, 1]);
    let all = explain(&bench.usage(), &bench.service(&db), bench.now);
    let volumes: Vec<usize> = all.iter().map(|node| node.volumes.len()).collect();
    assert_eq!(volumes, [0, 1, 2]);

    // Several tasks are still spread, and shared volumes are available on all hosts.
    let many = bench.create(with_volumes("many", 3, &both));
    assert_eq!(spread(&bench, &many, 3), [1, 1, 1]);
    let mut on_server = volume("data", None);
    if let MountSource::Volume { options, .. } = &mut on_server.source {
        options.insert("device".to_owned(), ":/data".to_owned());
    }
    for (name, shared) in [("driver", volume("data", Some("nfs"))), ("nfs", on_server)] {
        let shared = bench.create(with_volumes(name, 1, &[shared]));
        assert_eq!(spread(&bench, &shared, 3), [1, 0, 0]);
        bench
            .write(|tx| control::remove_service(tx, &shared))
            .unwrap();
        bench.simulate_nodes();
    }
    // No warnings: `db` has its volumes, and tasks on several hosts always have separate ones.
    for service in [&db, &many] {
        let mut tasks = bench.wanted(service).into_iter();
        assert!(tasks.all(|task| task.warning.is_empty()));
    }
    // A host that cannot run the task is not chosen, whatever volumes it has.
    bench.update_node(2, |spec| spec.availability = Availability::Drain);
    bench.simulate_nodes();
    assert_eq!(spread(&bench, &db, 3), [0, 1, 0]);
    let warning = "began with a new, empty volume data: the one with data is on n3";
    assert_eq!(bench.wanted(&db)[0].warning, warning);
}

#[test]
fn task_is_placed_on_the_node_of_its_volume_among_thousands_of_volumes() {
    let mut bench = Bench::with_nodes(3);
    let node = bench.node(1);
    let names = (0..3000).map(|number| format!("volume-{number:04}"));
    let volumes = HostVolumes::of(names.collect());
    let reported = bench.write(|tx| control::report_volumes(tx, &node, volumes));
    reported.unwrap();
    let mut spec = service_spec("db", 1);
    spec.task.container.mounts = vec![volume("volume-2999", None)];
    let db = bench.create(spec);
    assert_eq!(spread(&bench, &db, 3), [0, 1, 0]);
}

/// Has a node report this full disk, or none.
fn report_disk(bench: &mut Bench, index: usize, full_disk: Option<&str>) {
    let node = bench.node(index);
    let known = bench.state.node(&node).unwrap().description.clone();
    let reported = NodeDescription {
        full_disk: full_disk.map(str::to_owned),
        ..known.unwrap_or_default()
    };
    let report = |tx: &mut Tx<'_>| control::report_host(tx, &node, reported);
    bench.write(report).unwrap();
}

#[test]
fn host_with_a_full_disk_gets_no_tasks_until_it_has_room() {
    let full = "the disk of /var/lib/docker is full";
    let mut bench = Bench::with_nodes(2);
    report_disk(&mut bench, 0, Some(full));
    let id = bench.create(service_spec("s", 2));
    assert_eq!(spread(&bench, &id, 2), [0, 2]);
    report_disk(&mut bench, 1, Some(full));
    let waiting = bench.create(service_spec("t", 1));
    let words = "no suitable node (disk full on 2 nodes)";
    assert_eq!(error_of(&bench, &waiting), words);
    let why = explain(&bench.usage(), &bench.service(&waiting), bench.now);
    assert_eq!(why[0].obstacles, [full]);
    report_disk(&mut bench, 0, None);
    bench.step();
    assert_eq!(spread(&bench, &waiting, 2), [1, 0]);
}

#[test]
fn host_where_a_task_lacked_space_is_the_last_choice_for_all_services() {
    let mut bench = Bench::with_nodes(2);
    let first = bench.create(service_spec("a", 2));
    let failed = bench.wanted(&first).into_iter();
    let failed = failed.filter(|task| task.node == Some(bench.node(0)));
    let mut failed = Task::clone(&failed.into_iter().next().unwrap());
    failed.status.state = TaskState::Rejected;
    failed.status.since = bench.now;
    let problem = crate::objects::Problem::not_started("write /x: no space left on device");
    failed.status = failed.status.because(problem);
    let put = |tx: &mut Tx<'_>| {
        tx.put(failed);
        Ok(())
    };
    bench.write(put).unwrap();
    let other = bench.create(service_spec("b", 2));
    assert_eq!(spread(&bench, &other, 2), [0, 2]);
}

#[test]
fn task_of_an_encrypted_network_waits_for_a_node_with_a_key_and_other_tasks_do_not() {
    let mut bench = Bench::with_nodes(2);
    let encrypted = bench.encrypted_network("encrypted");
    let plain = bench.network("plain", None);
    let other = bench.create(on_network(service_spec("other", 2), &plain));
    assert_eq!(spread(&bench, &other, 2), [1, 1]);

    bench.report_tunnel(0, Some(faulty(0))).unwrap();
    let spec = on_network(service_spec("secret", 2), &plain);
    let id = bench.create(on_network(spec, &encrypted));
    assert_eq!(spread(&bench, &id, 2), [0, 0]);
    assert_eq!(
        error_of(&bench, &id),
        "no suitable node (no encrypted tunnel on 2 nodes)"
    );
    let nodes = explain(&bench.usage(), &bench.service(&id), bench.now);
    for (index, fault) in [
        (0, "its port is taken"),
        (1, "it has not reported a key yet"),
    ] {
        let found = nodes.iter().find(|of| of.node == bench.node(index));
        let expected = format!("it cannot carry encrypted networks: {fault}");
        assert_eq!(found.unwrap().obstacles, [expected]);
    }

    bench.report_tunnel(1, Some(tested(1))).unwrap();
    bench.step();
    assert_eq!(spread(&bench, &id, 2), [0, 2]);
}
