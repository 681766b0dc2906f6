//! New published ports, and what the nodes' hosts have at them.

use orch_common::labels::cluster::BYPASS_FIREWALL;

use super::*;
use crate::objects::{Cluster, HostRules, ServiceSpec, VitalPort};
use crate::testing::fixture::with_labels;

/// Publishes port 80 of its tasks. `options` are those of that port.
fn publishing(name: &str, published: Option<u16>, options: &[(&str, &str)]) -> ServiceSpec {
    let mut spec = service_spec(name, 1);
    spec.endpoint.ports = vec![PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published,
        mode: PublishMode::Ingress,
    }];
    for &(option, value) in options {
        let label = format!("orch.endpoint.publish.80/tcp.{option}");
        spec = with_labels(spec, &[(label.as_str(), value)]);
    }
    spec
}

fn report(bench: &mut Bench, rules: HostRules) {
    let node = bench.node(1);
    bench.write(|tx| report_rules(tx, &node, rules)).unwrap();
}

fn sshd(ports: impl IntoIterator<Item = u16>) -> HostRules {
    let vital = ports.into_iter().map(|port| VitalPort {
        port,
        address: Family::V4.unspecified(),
        program: "sshd".to_owned(),
    });
    HostRules {
        vital_ports: vital.collect(),
        ..HostRules::default()
    }
}

fn filtered() -> HostRules {
    HostRules {
        filters: vec!["iptables-nft -S DOCKER-USER".to_owned()],
        ..HostRules::default()
    }
}

fn refusal(bench: &mut Bench, spec: ServiceSpec) -> String {
    let created = bench.write(|tx| create_service(tx, spec));
    created.unwrap_err().to_string()
}

#[test]
fn port_of_sshd_needs_a_label_and_then_stays_without_it() {
    let mut bench = Bench::with_nodes(2);
    report(&mut bench, sshd([22]));
    let words = refusal(&mut bench, publishing("git", Some(22), &[]));
    assert!(words.contains("sshd on n2"), "{words}");
    assert!(words.ends_with("publish.80/tcp.take-over=true"), "{words}");

    let id = bench.create(publishing("git", Some(2222), &[]));
    let taking = |options| publishing("git", Some(22), options);
    assert!(bench.update(&id, |spec| *spec = taking(&[])).is_err());
    let labeled = taking(&[("take-over", "true")]);
    bench.update(&id, |spec| *spec = labeled).unwrap();
    bench.update(&id, |spec| *spec = taking(&[])).unwrap();

    let elsewhere = publishing("git", Some(2222), &[]);
    bench.update(&id, |spec| *spec = elsewhere).unwrap();
    let version = bench.service(&id).meta.version;
    assert!(
        bench
            .write(|tx| rollback_service(tx, &id, version))
            .is_err()
    );
}

#[test]
fn automatic_port_is_none_of_sshd() {
    let mut bench = Bench::with_nodes(2);
    report(&mut bench, sshd(30_000..32_767));
    let id = bench.create(publishing("web", None, &[]));
    assert_eq!(bench.service(&id).endpoint.ports[0].published, Some(32_767));
}

#[test]
fn port_of_the_tunnel_is_refused() {
    let mut bench = Bench::with_nodes(1);
    let port = bench.state.cluster().unwrap().data_path_port;
    let mut spec = publishing("vxlan", Some(port), &[]);
    spec.endpoint.ports[0].protocol = Protocol::Udp;
    assert!(refusal(&mut bench, spec).contains("carries orchd's tunnel"));
}

#[test]
fn firewall_rules_refuse_a_new_port_without_an_address_or_allowlist_until_accepted() {
    let mut bench = Bench::with_nodes(2);
    let open = bench.create(publishing("open", Some(8000), &[]));
    report(&mut bench, filtered());
    bench
        .update(&open, |spec| spec.task.force_update += 1)
        .unwrap();

    for options in [&[][..], &[("default-allow", "private")]] {
        let words = refusal(&mut bench, publishing("web", Some(8001), options));
        assert!(words.contains("-S DOCKER-USER"), "{words}");
    }
    bench.create(publishing("all", Some(8002), &[("address", "0.0.0.0")]));
    let listed = bench.create(publishing("some", Some(8003), &[("allow", "10.0.0.0/8")]));
    assert!(bench.update(&listed, |spec| spec.labels.clear()).is_err());

    let mut cluster = Cluster::clone(bench.state.cluster().unwrap());
    let labels = &mut cluster.spec.labels;
    labels.insert(BYPASS_FIREWALL.to_owned(), "true".to_owned());
    bench.change(|tx| tx.put(cluster));
    bench.create(publishing("web", Some(8001), &[]));
}
