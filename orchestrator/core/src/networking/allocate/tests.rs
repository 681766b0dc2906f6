//! Tests of addresses, virtual addresses and ports.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use crate::base::ids::{NetworkId, ServiceId};
use crate::control::{self, AttachRequest};
use crate::networking::allocate::AddressBook;
use crate::networking::network::{Family, Protocol};
use crate::objects::service::{EndpointMode, PortConfig, PublishMode};
use crate::objects::{Service, ServiceSpec, Task};
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::{Bench, dual_stack_spec, on_network, service_spec};

mod automatic_ports;
mod fixed;
mod fixed_at_random;
mod subnets;

fn publishing(name: &str, published: Option<u16>, mode: PublishMode) -> ServiceSpec {
    let mut spec = service_spec(name, 1);
    spec.endpoint.ports.push(port(80, published, mode));
    spec
}

fn port(target: u16, published: Option<u16>, mode: PublishMode) -> PortConfig {
    PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target,
        published,
        mode,
    }
}

fn published(bench: &Bench, id: &ServiceId) -> Vec<Option<u16>> {
    bench
        .service(id)
        .endpoint
        .ports
        .iter()
        .map(|p| p.published)
        .collect()
}

fn addresses(task: &Task) -> Vec<IpAddr> {
    task.attachments
        .iter()
        .flat_map(|a| a.addresses.iter().map(|ip| ip.addr()))
        .collect()
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

#[test]
fn tasks_on_the_network_of_their_host_get_no_address() {
    let mut bench = Bench::with_nodes(1);
    let id = bench.create(on_network(service_spec("agent", 1), &NetworkId::HOST));
    bench.step();
    let task = bench.wanted(&id)[0].clone();
    assert!(task.status.state > TaskState::New, "{}", task.status.error);
    assert!(task.attachments.is_empty());
    assert!(bench.service(&id).endpoint.vips.is_empty());
}

#[test]
fn service_on_a_dual_stack_network_gets_addresses_of_both_families() {
    let mut bench = Bench::with_nodes(1);
    let spec = dual_stack_spec("both", &["10.0.10.0/24", "fd00:10::/64"]);
    let network = bench.write(|tx| control::create_network(tx, spec)).unwrap();
    let id = bench.create(on_network(service_spec("web", 1), &network));
    let vips: Vec<_> = bench.service(&id).endpoint.vips;
    let vips: Vec<_> = vips.iter().map(|vip| vip.address.to_string()).collect();
    assert_eq!(vips, ["10.0.10.2/24", "fd00:10::2/64"]);
    let task = bench.tasks(&id)[0].clone();
    let addresses = task.attachments[0].addresses.iter();
    let addresses: Vec<_> = addresses.map(ToString::to_string).collect();
    assert_eq!(addresses, ["10.0.10.3/24", "fd00:10::3/64"]);
}

#[test]
fn address_usage_includes_reserved_and_virtual_addresses_besides_those_of_tasks() {
    let mut bench = Bench::with_nodes(1);
    let spec = dual_stack_spec("both", &["10.0.10.0/24", "fd00:10::/64"]);
    let id = bench.write(|tx| control::create_network(tx, spec)).unwrap();
    bench.create(on_network(service_spec("web", 2), &id));
    let network = bench.state.network(&id).unwrap();
    let usage = AddressBook::of(&bench.state).usage(network);
    let usage: Vec<_> = usage.iter().map(|of| (of.in_use, of.free)).collect();
    // The range's own addresses, the gateway, the service, and two tasks. IPv6 has no broadcast.
    assert_eq!(usage, [(6, 250), (5, u64::MAX - 4)]);
}

#[test]
fn attached_container_can_request_an_address_of_either_family() {
    let mut bench = Bench::with_nodes(1);
    let spec = dual_stack_spec("both", &["10.0.10.0/24", "fd00:10::/64"]);
    let network = bench.write(|tx| control::create_network(tx, spec)).unwrap();
    let node = bench.node(0);
    for (family, expected) in [(Family::V4, "10.0.10.2/24"), (Family::V6, "fd00:10::2/64")] {
        let request = AttachRequest {
            endpoint: format!("{family:?}"),
            network: network.clone(),
            address: None,
            family,
        };
        let task = bench
            .write(|tx| control::attach(tx, &node, request))
            .unwrap();
        assert_eq!(task.attachments[0].addresses[0].to_string(), expected);
    }
}

#[test]
fn task_gets_an_ingress_address_only_if_its_service_has_no_networks() {
    let mut bench = Bench::with_nodes(1);
    let sandbox = bench.network("sandbox", Some("10.0.10.0/24"));
    let plain = bench.create(service_spec("plain", 1));
    let named = bench.create(on_network(service_spec("named", 1), &sandbox));
    assert_eq!(addresses(&bench.wanted(&plain)[0]), [ip("10.255.0.2")]);
    assert_eq!(addresses(&bench.wanted(&named)[0]), [ip("10.0.10.3")]);
    let vips = |id| bench.service(id).endpoint.vips;
    assert_eq!(vips(&plain), []);
    assert_eq!(vips(&named)[0].address.to_string(), "10.0.10.2/24");
}

#[test]
fn thousand_tasks_of_services_without_networks_all_get_an_address() {
    let mut bench = Bench::with_nodes(3);
    let ids = ["a", "b"].map(|name| bench.create(service_spec(name, 500)));
    for index in 0..300 {
        bench.create(service_spec(&format!("more{index}"), 0));
    }
    while !bench.step().is_empty() {}
    for id in &ids {
        let tasks = bench.wanted(id);
        let placed = |t: &&std::sync::Arc<Task>| t.status.state == TaskState::Assigned;
        assert_eq!(tasks.iter().filter(placed).count(), 500);
    }
}

#[test]
fn freed_address_is_not_given_again_before_all_others() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("net", Some("10.0.10.0/28"));
    let node = bench.node(0);
    let mut given = Vec::new();
    for round in 0..14 {
        let request = AttachRequest {
            endpoint: format!("e{round}"),
            network: net.clone(),
            address: None,
            family: Family::V4,
        };
        let task = bench
            .write(|tx| control::attach(tx, &node, request))
            .unwrap();
        given.extend(addresses(&task));
        bench
            .write(|tx| {
                control::detach(tx, &node, &format!("e{round}"));
                Ok(())
            })
            .unwrap();
    }
    let distinct: BTreeSet<_> = given.iter().collect();
    assert_eq!(distinct.len(), 13, "13 hosts beside the gateway: {given:?}");
    assert_eq!(given[13], given[0]);
}

#[test]
fn task_reports_a_full_address_pool_and_is_retried_when_an_address_is_freed() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("tiny", Some("10.0.10.0/29"));
    // Six hosts: gateway, virtual address, four tasks.
    let id = bench.create(on_network(service_spec("s", 5), &net));
    let waiting: Vec<_> = bench
        .wanted(&id)
        .into_iter()
        .filter(|t| t.status.state == TaskState::New)
        .collect();
    assert_eq!(waiting.len(), 1);
    assert_eq!(
        waiting[0].status.error,
        "no address in network tiny: its address pool 10.0.10.0/29 is exhausted"
    );
    bench.simulate_nodes();
    let running = bench
        .wanted(&id)
        .into_iter()
        .find(|t| t.is_serving())
        .unwrap();
    bench.now = bench.now + Duration::from_secs(1);
    bench.report(&running, TaskState::Failed);
    let task = bench.task(&waiting[0].id);
    assert_eq!(
        (task.status.state, task.status.error.as_str()),
        (TaskState::Assigned, "")
    );
}

#[test]
fn tasks_wait_with_the_reason_when_their_service_gets_no_virtual_address() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("tiny", Some("10.0.10.0/30"));
    let first = bench.create(on_network(service_spec("a", 0), &net));
    let second = bench.create(on_network(service_spec("b", 1), &net));
    assert_eq!(bench.service(&first).endpoint.vips.len(), 1);
    let task = bench.wanted(&second)[0].clone();
    assert_eq!(task.status.state, TaskState::New);
    assert!(
        task.status.error.contains("exhausted"),
        "{}",
        task.status.error
    );
    bench
        .write(|tx| control::remove_service(tx, &first))
        .unwrap();
    bench.step();
    assert_eq!(bench.service(&second).endpoint.vips.len(), 1);
    // The service has the only address now.
    assert_eq!(bench.task(&task.id).status.state, TaskState::New);
}

#[test]
fn changing_the_endpoint_mode_frees_and_gives_virtual_addresses() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("net", None);
    let id = bench.create(on_network(service_spec("s", 1), &net));
    assert_eq!(bench.service(&id).endpoint.vips.len(), 1);
    bench
        .update(&id, |spec| spec.endpoint.mode = EndpointMode::DnsRoundRobin)
        .unwrap();
    assert_eq!(bench.service(&id).endpoint.vips.len(), 0);
    bench
        .update(&id, |spec| spec.endpoint.mode = EndpointMode::Vip)
        .unwrap();
    assert_eq!(bench.service(&id).endpoint.vips.len(), 1);
}

#[test]
fn waiting_task_gets_a_freed_virtual_address_in_the_same_pass() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("tiny", Some("10.0.10.0/30"));
    let id = bench.create(on_network(service_spec("s", 1), &net));
    assert_eq!(bench.wanted(&id)[0].status.state, TaskState::New);
    bench
        .update(&id, |spec| spec.endpoint.mode = EndpointMode::DnsRoundRobin)
        .unwrap();
    assert_eq!(addresses(&bench.wanted(&id)[0]), [ip("10.0.10.2")]);
}

#[test]
fn unspecified_published_port_is_chosen_from_30000_and_kept() {
    let mut bench = Bench::with_nodes(1);
    let first = bench.create(publishing("a", None, PublishMode::Ingress));
    let second = bench.create(publishing("b", None, PublishMode::Ingress));
    assert_eq!(published(&bench, &first), [Some(30_000)]);
    assert_eq!(published(&bench, &second), [Some(30_001)]);
    bench
        .write(|tx| control::remove_service(tx, &first))
        .unwrap();
    bench
        .update(&second, |spec| {
            spec.endpoint
                .ports
                .insert(0, port(81, None, PublishMode::Ingress))
        })
        .unwrap();
    assert_eq!(published(&bench, &second), [Some(30_002), Some(30_001)]);
}

#[test]
fn port_of_another_service_is_refused_unless_both_publish_it_in_host_mode() {
    use PublishMode::{Host, Ingress};
    for (first_mode, second_mode, words) in [
        (Ingress, Ingress, Some("an ingress port")),
        (Ingress, Host, Some("an ingress port")),
        (Host, Ingress, Some("a host-published port")),
        (Host, Host, None),
    ] {
        let mut bench = Bench::with_nodes(1);
        let id = bench.create(publishing("first", Some(6379), first_mode));
        let spec = publishing("second", Some(6379), second_mode);
        let result = bench.write(|tx| control::create_service(tx, spec));
        let expected = words
            .map(|how| format!("port '6379' is already in use by service 'first' ({id}) as {how}"));
        assert_eq!(
            result.err().map(|e| e.to_string()),
            expected,
            "{first_mode:?} {second_mode:?}"
        );
    }
}

#[test]
fn published_port_chosen_by_the_cluster_cannot_be_used_by_others() {
    let mut bench = Bench::with_nodes(1);
    bench.create(publishing("first", None, PublishMode::Ingress));
    let spec = publishing("second", Some(30_000), PublishMode::Ingress);
    assert!(bench.write(|tx| control::create_service(tx, spec)).is_err());
}

#[test]
fn requested_address_is_refused_if_it_is_reserved_or_another_container_has_it() {
    let mut bench = Bench::with_nodes(1);
    let net = bench.network("net", Some("10.0.10.0/24"));
    let node = bench.node(0);
    let mut ask = |endpoint: &str, address: &str| {
        let request = AttachRequest {
            endpoint: endpoint.to_owned(),
            network: net.clone(),
            address: Some(ip(address)),
            family: Family::V4,
        };
        bench
            .write(|tx| control::attach(tx, &node, request))
            .map(|t| addresses(&t))
    };
    assert_eq!(ask("a", "10.0.10.77"), Ok(vec![ip("10.0.10.77")]));
    assert_eq!(ask("a", "10.0.10.77"), Ok(vec![ip("10.0.10.77")]));
    for foul in [
        "10.0.10.77",
        "10.0.10.1",
        "10.0.10.0",
        "10.0.10.255",
        "10.0.11.7",
    ] {
        assert!(ask("b", foul).is_err(), "{foul}");
    }
}

#[test]
fn number_of_published_ports_is_limited_for_all_services_together() {
    let mut bench = Bench::with_nodes(1);
    let ports = |name: &str, numbers: std::ops::Range<u16>| {
        let mut spec = service_spec(name, 1);
        let numbers = numbers.map(|number| port(number, Some(number), PublishMode::Ingress));
        spec.endpoint.ports = numbers.collect();
        spec
    };
    let mut create = |spec| bench.write(|tx| control::create_service(tx, spec));
    for last in [11_025, 15_000] {
        let alone = create(ports("telephones", 10_000..last)).unwrap_err();
        assert!(alone.to_string().contains("--network host"), "{alone}");
    }
    let first = create(ports("first", 10_000..10_800)).unwrap();
    let together = create(ports("second", 11_000..11_800)).unwrap_err();
    assert!(
        together.to_string().contains("publish 1600 ports"),
        "{together}"
    );
    create(ports("third", 11_000..11_400)).unwrap();
    // Fewer ports than before are accepted, even if all services together still have too many.
    let fewer = ports("first", 10_000..10_700).endpoint;
    bench.update(&first, |spec| spec.endpoint = fewer).unwrap();
    // An older orchd accepted services with more.
    let many = ports("first", 12_000..13_500).endpoint;
    bench
        .write(|tx| {
            let mut service = Service::clone(tx.service(&first).unwrap());
            service.spec.endpoint = many;
            tx.put(service);
            Ok(())
        })
        .unwrap();
    let fewer = ports("first", 12_000..13_400).endpoint;
    bench.update(&first, |spec| spec.endpoint = fewer).unwrap();
}
