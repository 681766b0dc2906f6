//! Tests of networks, and of the containers that are attached to them.

use std::collections::BTreeMap;

use super::*;
use crate::base::ids::NetworkId;
use crate::objects::task::INTERFACE_SYSCTLS;
use crate::objects::{ServiceSpec, Task};

/// Attaches a container on the first node to a network, which gives it an address.
fn lend(bench: &mut Bench, endpoint: &str, network: &NetworkId) -> Result<Task, ControlError> {
    let node = bench.node(0);
    let request = AttachRequest {
        endpoint: endpoint.to_owned(),
        network: network.clone(),
        address: None,
        family: Family::V4,
    };
    bench.write(|tx| attach(tx, &node, request))
}

#[test]
fn network_in_use_cannot_be_removed() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("net", None);
    let id = bench.create(on_network(service_spec("user", 1), &net));
    bench.simulate_nodes();
    let error = bench.write(|tx| remove_network(tx, &net)).unwrap_err();
    assert_eq!(error.to_string(), "network net is in use by service user");
    assert_eq!(is_being_left(&bench.state, &net), None);
    assert!(!is_lent(&bench.state, &net));
    bench.write(|tx| remove_service(tx, &id)).unwrap();
    let task = bench.tasks(&id)[0].id.clone();
    // Managers do not know the engine's own grace period, and so assume the longest one.
    let grace = Duration::from_secs(600);
    assert_eq!(is_being_left(&bench.state, &net), Some(grace));
    let error = bench.write(|tx| remove_network(tx, &net)).unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("network net is in use by task {task}")
    );
    bench.simulate_nodes();
    bench.write(|tx| remove_network(tx, &net)).unwrap();
}

#[test]
fn network_can_be_removed_although_tasks_on_a_lost_host_still_use_it() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("net", None);
    let id = bench.create(on_network(service_spec("user", 1), &net));
    bench.simulate_nodes();
    bench.set_node(0, NodeState::Down);
    assert!(bench.write(|tx| remove_network(tx, &net)).is_err());
    bench.write(|tx| remove_service(tx, &id)).unwrap();
    let leaves = bench.tasks(&id).iter().any(|task| task.is_leaving());
    assert!(leaves, "it may still run");
    assert_eq!(is_being_left(&bench.state, &net), None);
    bench.write(|tx| remove_network(tx, &net)).unwrap();
    bench.set_node(0, NodeState::Ready);
    bench.simulate_nodes();
    assert_eq!(bench.tasks(&id), []);
}

#[test]
fn service_cannot_be_attached_to_an_unknown_network_or_to_the_ingress_network() {
    let mut bench = Bench::with_nodes(1);
    let ingress = bench.state.network_by_name("ingress").unwrap().id.clone();
    let nowhere = NetworkId::from_random(9);
    for network in [ingress, nowhere] {
        let spec = on_network(service_spec("s", 1), &network);
        assert!(bench.write(|tx| create_service(tx, spec)).is_err());
    }
}

#[test]
fn attachments_that_the_engine_no_longer_has_are_removed() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("net", None);
    let node = bench.node(0);
    for endpoint in ["a", "b"] {
        lend(&mut bench, endpoint, &net).unwrap();
    }
    let live = BTreeSet::from(["b".to_owned()]);
    bench
        .write(|tx| {
            sync_attachments(tx, &node, &live);
            Ok(())
        })
        .unwrap();
    assert_eq!(bench.state.tasks().count(), 1);
}

#[test]
fn containers_of_docker_swarm_do_not_prevent_the_removal_of_a_network() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("net", None);
    let node = bench.node(0);
    lend(&mut bench, "e", &net).unwrap();
    assert!(bench.write(|tx| remove_network(tx, &net)).is_err());
    assert!(is_lent(&bench.state, &net));
    let reported = AttachmentNames {
        names: Vec::new(),
        of_swarm: true,
    };
    bench
        .write(|tx| {
            name_attachment(tx, &node, "e", &reported);
            remove_network(tx, &net)
        })
        .unwrap();
}

#[test]
fn containers_get_no_address_in_a_network_that_is_not_attachable() {
    let mut bench = Bench::with_nodes(1);
    let ingress = bench.state.network_by_name("ingress").unwrap().id.clone();
    let error = lend(&mut bench, "e", &ingress).unwrap_err();
    assert_eq!(error.to_string(), "network ingress not manually attachable");
}

#[test]
fn service_warns_about_driver_options_of_its_network_without_effect() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("net", None);
    let mut spec = on_network(service_spec("user", 1), &net);
    let warnings = |bench: &Bench, spec: &mut ServiceSpec, option: &str| {
        let options = BTreeMap::from([(option.to_owned(), "1".to_owned())]);
        spec.task.networks[0].driver_options = options;
        spec_warnings(&bench.state, spec)
    };
    assert_eq!(warnings(&bench, &mut spec, INTERFACE_SYSCTLS), [""; 0]);
    let unknown = ["driver options of network net have no effect: colour"];
    assert_eq!(warnings(&bench, &mut spec, "colour"), unknown);
}
