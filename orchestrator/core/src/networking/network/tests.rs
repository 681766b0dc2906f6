//! Tests of the desired network.

mod bans;
mod encryption;
mod groups;
mod names;
mod policy;
mod primary;
mod projects;
mod retired;

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{Backend, DesiredNetwork, Family, Frontend, Protocol, Vni, desired};
use crate::base::ids::{NetworkId, NodeId, ServiceId};
use crate::control;
use crate::networking::allocate;
use crate::objects::node::NodeState;
use crate::objects::service::{EndpointMode, PortConfig, PublishMode};
use crate::objects::{Node, ServiceSpec, Task};
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::{Bench, on_network, service_spec, underlay};

/// Two nodes, a network, and a service `Web` of two running tasks on it.
fn world() -> (Bench, NetworkId, ServiceId) {
    let mut bench = Bench::with_nodes(2);
    let network = bench.network("sandbox", Some("10.0.10.0/24"));
    let mut spec = on_network(service_spec("Web", 2), &network);
    spec.task.networks[0].aliases.push("Alias".to_owned());
    let id = bench.create(spec);
    bench.simulate_nodes();
    (bench, network, id)
}

fn at(bench: &Bench, node: usize) -> DesiredNetwork {
    desired(&bench.state, &bench.node(node))
}

fn vni(bench: &Bench, network: &NetworkId) -> Vni {
    bench.state.network(network).unwrap().vni
}

fn task_ips(bench: &Bench, id: &ServiceId) -> BTreeSet<IpAddr> {
    bench
        .wanted(id)
        .iter()
        .map(|t| t.attachments[0].addresses[0].addr())
        .collect()
}

fn backends(desired: &DesiredNetwork, frontend: Frontend) -> Option<BTreeSet<IpAddr>> {
    Some(
        desired
            .frontends
            .get(&frontend)?
            .backends
            .iter()
            .map(|b| b.address)
            .collect(),
    )
}

fn vip(bench: &Bench, id: &ServiceId, network: &NetworkId) -> Frontend {
    let address = bench.service(id).endpoint.vips[0].address.addr();
    Frontend::Vip {
        vni: vni(bench, network),
        address,
    }
}

fn publish(bench: &mut Bench, id: &ServiceId, mode: PublishMode) -> Frontend {
    bench
        .update(id, |spec| {
            spec.endpoint.ports = vec![PortConfig {
                name: String::new(),
                protocol: Protocol::Tcp,
                target: 80,
                published: Some(8080),
                mode,
            }];
        })
        .unwrap();
    Frontend::Published {
        protocol: Protocol::Tcp,
        port: 8080,
        address: Family::V4.unspecified(),
    }
}

#[test]
fn desired_network_has_all_nodes_and_all_networks() {
    let (bench, network, _) = world();
    let desired = at(&bench, 0);
    assert_eq!(desired.peers, BTreeSet::from([underlay(0), underlay(1)]));
    assert_eq!(desired.networks.len(), 2);
    assert_eq!(desired.networks[&vni(&bench, &network)].id, network);
    assert_eq!(desired.version, bench.state.version());
}

#[test]
fn virtual_address_routes_to_the_running_tasks() {
    let (bench, network, id) = world();
    let frontend = vip(&bench, &id, &network);
    for node in [0, 1] {
        assert_eq!(
            backends(&at(&bench, node), frontend),
            Some(task_ips(&bench, &id))
        );
    }
}

#[test]
fn stopping_task_is_removed_from_frontends_and_names_but_stays_an_endpoint() {
    let (mut bench, network, id) = world();
    bench.scale(&id, 1);
    let stopping = bench
        .tasks(&id)
        .into_iter()
        .find(|t| !t.is_wanted())
        .unwrap();
    let address = stopping.attachments[0].addresses[0].addr();
    let vni = vni(&bench, &network);
    let before = at(&bench, 0);
    assert!(
        !before
            .frontends
            .values()
            .flat_map(|pool| &pool.backends)
            .any(|b| b.address == address)
    );
    assert!(!before.names.values().flatten().any(|a| *a == address));
    assert!(before.endpoints.contains_key(&(vni, address)));
    bench.report(&stopping, TaskState::Shutdown);
    assert!(!at(&bench, 0).endpoints.contains_key(&(vni, address)));
}

#[test]
fn assigned_task_is_no_endpoint_and_a_preparing_one_is_an_endpoint_but_no_backend() {
    let (mut bench, network, id) = world();
    bench.scale(&id, 3);
    let new = bench.wanted(&id)[2].clone();
    let key = (
        vni(&bench, &network),
        new.attachments[0].addresses[0].addr(),
    );
    assert!(!at(&bench, 0).endpoints.contains_key(&key), "assigned");
    bench.report(&new, TaskState::Preparing);
    assert!(at(&bench, 0).endpoints.contains_key(&key), "preparing");
    assert_eq!(
        backends(&at(&bench, 0), vip(&bench, &id, &network))
            .unwrap()
            .len(),
        2
    );
}

#[test]
fn tasks_on_a_down_node_are_not_backends() {
    let (mut bench, network, id) = world();
    bench.set_node(1, NodeState::Down);
    let left = backends(&at(&bench, 0), vip(&bench, &id, &network)).unwrap();
    assert_eq!(left.len(), 1);
}

#[test]
fn host_of_a_down_node_counts_as_down_unless_another_node_has_its_address() {
    let (mut bench, ..) = world();
    bench.set_node(1, NodeState::Unreachable);
    assert!(at(&bench, 0).down.is_empty());
    bench.set_node(1, NodeState::Down);
    let desired = at(&bench, 0);
    assert_eq!(desired.down, BTreeSet::from([underlay(1)]));
    assert!(desired.peers.contains(&underlay(1)));

    let mut again = Node::clone(bench.state.node(&bench.node(1)).unwrap());
    again.id = NodeId::from_random(99);
    again.status.state = NodeState::Ready;
    let joined = bench.write(|tx| {
        tx.put(again);
        Ok(())
    });
    joined.unwrap();
    assert!(at(&bench, 0).down.is_empty());
}

#[test]
fn service_without_tasks_has_an_empty_frontend_and_keeps_its_name() {
    let (mut bench, network, id) = world();
    bench.scale(&id, 0);
    let desired = at(&bench, 0);
    assert_eq!(
        backends(&desired, vip(&bench, &id, &network)),
        Some(BTreeSet::new())
    );
    let vni = vni(&bench, &network);
    assert!(desired.names.contains_key(&(vni, "web".to_owned())));
    assert_eq!(
        desired.names[&(vni, "tasks.web".to_owned())],
        BTreeSet::new()
    );
}

#[test]
fn dns_round_robin_name_resolves_to_the_tasks() {
    let (mut bench, network, id) = world();
    bench
        .update(&id, |spec| spec.endpoint.mode = EndpointMode::DnsRoundRobin)
        .unwrap();
    let desired = at(&bench, 0);
    let key = (vni(&bench, &network), "web".to_owned());
    assert_eq!(desired.names[&key], task_ips(&bench, &id));
    assert!(!desired.frontends.keys().any(|f| matches!(
        f, Frontend::Vip { vni, .. } if *vni == key.0
    )));
}

/// A service with DNS round robin, and the one of its two tasks that has just begun to stop.
fn leaving() -> (Bench, NetworkId, ServiceId, Task) {
    let (mut bench, network, id) = world();
    bench
        .update(&id, |spec| spec.endpoint.mode = EndpointMode::DnsRoundRobin)
        .unwrap();
    bench.scale(&id, 1);
    let tasks = bench.tasks(&id);
    let task = Task::clone(tasks.iter().find(|t| t.is_leaving()).unwrap());
    (bench, network, id, task)
}

fn address(bench: &Bench, network: &NetworkId, task: &Task) -> Frontend {
    Frontend::Vip {
        vni: vni(bench, network),
        address: task.addresses_in(network).next().unwrap(),
    }
}

#[test]
fn address_of_a_stopped_dns_round_robin_task_routes_to_the_other_tasks() {
    let (mut bench, network, id, task) = leaving();
    let gone = address(&bench, &network, &task);
    let siblings = Some(task_ips(&bench, &id));
    assert_eq!(backends(&at(&bench, 0), gone), siblings, "while it stops");
    bench.report(&task, TaskState::Shutdown);
    assert!(bench.state.task(&task.id).is_none(), "it is forgotten");
    assert_eq!(backends(&at(&bench, 0), gone), siblings, "when it is gone");
    assert!(at(&bench, 0).frontends[&gone].retired);
    let until = bench.now + allocate::REST;
    assert_eq!(bench.wake_at, Some(until));
    bench.now = until;
    bench.step();
    assert_eq!(backends(&at(&bench, 0), gone), None);
    assert_eq!(bench.service(&id).endpoint.retired, []);
}

#[test]
fn reassigned_address_no_longer_routes_to_its_former_service() {
    let (mut bench, network, id, task) = leaving();
    bench.report(&task, TaskState::Shutdown);
    let node = bench.node(1);
    let request = control::AttachRequest {
        endpoint: "e".to_owned(),
        network: network.clone(),
        address: task.addresses_in(&network).next(),
        family: Family::V4,
    };
    let attached = bench.write(|tx| control::attach(tx, &node, request));
    let gone = address(&bench, &network, &attached.unwrap());
    assert_eq!(backends(&at(&bench, 0), gone), None, "at once");
    bench.step();
    assert_eq!(bench.service(&id).endpoint.retired, []);
}

#[test]
fn tasks_behind_a_virtual_address_leave_no_retired_addresses() {
    let (mut bench, network, id) = world();
    bench.scale(&id, 1);
    let task = Task::clone(&bench.tasks(&id)[1]);
    let gone = address(&bench, &network, &task);
    assert_eq!(backends(&at(&bench, 0), gone), None);
    bench.report(&task, TaskState::Shutdown);
    assert_eq!(backends(&at(&bench, 0), gone), None);
}

#[test]
fn retired_address_routes_to_at_most_eight_other_tasks() {
    let (mut bench, network, id, task) = leaving();
    bench.scale(&id, 20);
    bench.simulate_nodes();
    let gone = address(&bench, &network, &task);
    assert_eq!(backends(&at(&bench, 0), gone).unwrap().len(), 8);
}

#[test]
fn ingress_port_routes_to_all_tasks_on_every_node() {
    let (mut bench, network, id) = world();
    let frontend = publish(&mut bench, &id, PublishMode::Ingress);
    let expected: BTreeSet<Backend> = task_ips(&bench, &id)
        .into_iter()
        .map(|address| Backend {
            vni: vni(&bench, &network),
            address,
            port: Some(80),
        })
        .collect();
    for node in [0, 1] {
        assert_eq!(at(&bench, node).frontends[&frontend].backends, expected);
    }
}

#[test]
fn ipv6_clients_are_routed_to_ipv4_tasks_except_for_sctp() {
    let (mut bench, _, id) = world();
    let tasks = task_ips(&bench, &id);
    for (protocol, expected) in [
        (Protocol::Tcp, Some(&tasks)),
        (Protocol::Udp, Some(&tasks)),
        // Its messages contain addresses.
        (Protocol::Sctp, None),
    ] {
        publish(&mut bench, &id, PublishMode::Ingress);
        let change = |spec: &mut ServiceSpec| spec.endpoint.ports[0].protocol = protocol;
        bench.update(&id, change).unwrap();
        let [v4, v6] = Family::ALL.map(|family| Frontend::Published {
            protocol,
            port: 8080,
            address: family.unspecified(),
        });
        let desired = at(&bench, 0);
        assert_eq!(backends(&desired, v4).as_ref(), Some(&tasks));
        assert_eq!(backends(&desired, v6).as_ref(), expected, "{protocol:?}");
    }
}

#[test]
fn untranslated_port_takes_ipv6_clients_only_at_the_loopback() {
    let (mut bench, _, id) = world();
    publish(&mut bench, &id, PublishMode::Ingress);
    let label = "orch.endpoint.publish.80/tcp.translate-ipv6".to_owned();
    let change = |spec: &mut ServiceSpec| drop(spec.labels.insert(label, "false".to_owned()));
    bench.update(&id, change).unwrap();
    let desired = at(&bench, 0);
    let addresses = desired.published_ports().map(|(.., at)| at.to_string());
    assert_eq!(Vec::from_iter(addresses), ["::1", "0.0.0.0"]);
}

#[test]
fn service_labels_set_the_options_of_its_frontends() {
    let (mut bench, network, id) = world();
    publish(&mut bench, &id, PublishMode::Ingress);
    let labels = [
        ("orch.endpoint.affinity", "client-ip:60"),
        ("orch.endpoint.dsr", "true"),
        ("orch.endpoint.publish.80/tcp.address", "192.0.2.1"),
        ("orch.endpoint.publish.80/tcp.allow", "10.0.0.0/8"),
    ];
    bench
        .update(&id, |spec| {
            for (key, value) in labels {
                spec.labels.insert(key.to_owned(), value.to_owned());
            }
        })
        .unwrap();
    let desired = at(&bench, 0);
    let published = Frontend::Published {
        protocol: Protocol::Tcp,
        port: 8080,
        address: "192.0.2.1".parse().unwrap(),
    };
    let allow = BTreeSet::from(["10.0.0.0/8".parse().unwrap()]);
    for (frontend, allow) in [
        (published, allow),
        (vip(&bench, &id, &network), BTreeSet::new()),
    ] {
        let pool = &desired.frontends[&frontend];
        assert_eq!((pool.affinity, pool.direct_return), (Some(60), true));
        assert_eq!(pool.sources.allow, allow, "{frontend:?}");
    }
    assert!(!desired.frontends.contains_key(&Frontend::Published {
        protocol: Protocol::Tcp,
        port: 8080,
        address: Family::V4.unspecified(),
    }));
}

#[test]
fn host_mode_port_answers_only_on_the_node_of_its_task() {
    let (mut bench, _, id) = world();
    bench.scale(&id, 1);
    bench.simulate_nodes();
    let frontend = publish(&mut bench, &id, PublishMode::Host);
    let task = bench.wanted(&id)[0].clone();
    let here = usize::from(task.node == Some(bench.node(1)));
    assert_eq!(
        backends(&at(&bench, here), frontend),
        Some(task_ips(&bench, &id))
    );
    assert_eq!(backends(&at(&bench, 1 - here), frontend), None);
}

#[test]
fn attached_container_is_an_endpoint_of_its_node() {
    let (mut bench, network, _) = world();
    let node = bench.node(1);
    let request = control::AttachRequest {
        endpoint: "e".to_owned(),
        network: network.clone(),
        address: None,
        family: Family::V4,
    };
    let task = bench
        .write(|tx| control::attach(tx, &node, request))
        .unwrap();
    let key = (
        vni(&bench, &network),
        task.attachments[0].addresses[0].addr(),
    );
    assert_eq!(at(&bench, 0).endpoints[&key], underlay(1));
}

#[test]
fn stopping_task_with_a_drain_time_is_a_draining_endpoint_until_its_end() {
    let (mut bench, network, id) = world();
    bench
        .update(&id, |spec| {
            let label = "orch.endpoint.drain".to_owned();
            spec.labels.insert(label, "30s".to_owned());
        })
        .unwrap();
    assert_eq!(at(&bench, 0).draining, BTreeSet::new());
    bench.scale(&id, 1);
    let task = Task::clone(&bench.tasks(&id)[1]);
    let address = task.addresses_in(&network).next().unwrap();
    let draining = BTreeSet::from([(vni(&bench, &network), address)]);
    assert_eq!(at(&bench, 0).draining, draining);
    bench.report(&task, TaskState::Shutdown);
    assert_eq!(at(&bench, 0).draining, BTreeSet::new());
}

#[test]
fn port_of_a_removed_or_empty_service_refuses_clients_until_its_tasks_have_ended() {
    for (mode, removes) in [
        (PublishMode::Ingress, true),
        (PublishMode::Host, true),
        (PublishMode::Host, false),
    ] {
        let (mut bench, _, id) = world();
        let frontend = publish(&mut bench, &id, mode);
        bench.simulate_nodes();
        let task = bench.wanted(&id)[0].clone();
        let host = usize::from(task.node.as_ref() != Some(&bench.node(0)));
        if removes {
            bench.write(|tx| control::remove_service(tx, &id)).unwrap();
            bench.step();
        } else {
            bench.scale(&id, 0);
        }
        let there = |bench: &Bench| backends(&at(bench, host), frontend);
        assert_eq!(there(&bench), Some(BTreeSet::new()), "{mode:?}");

        bench.simulate_nodes();
        assert_eq!(there(&bench), None, "{mode:?}");
    }
}

#[test]
fn published_port_of_a_removed_service_can_be_reused_at_once() {
    for mode in [PublishMode::Ingress, PublishMode::Host] {
        let (mut bench, _, id) = world();
        let frontend = publish(&mut bench, &id, mode);
        bench.simulate_nodes();
        bench.write(|tx| control::remove_service(tx, &id)).unwrap();
        bench.step();
        let next = bench.create(service_spec("next", 1));
        publish(&mut bench, &next, PublishMode::Ingress);
        let task = bench.wanted(&next)[0].clone();
        bench.report(&task, TaskState::Running);
        for node in [0, 1] {
            let serving = backends(&at(&bench, node), frontend).unwrap();
            assert_eq!(serving, task_ips(&bench, &next), "{mode:?}");
        }
    }
}
