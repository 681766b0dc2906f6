//! Risks in how the cluster is set up.

use orch_common::labels::cluster::{BYPASS_FIREWALL, ENCRYPT_NETWORKS};
use orch_project::labels::PROJECT;

use super::{Bench, Kind, found, kinds};
use crate::control::Switch;
use crate::objects::net::Protocol;
use crate::objects::node::{Role, TakenPort};
use crate::objects::service::{PortConfig, PublishMode};
use crate::objects::token::STACK;
use crate::objects::{Cluster, Node};
use crate::testing::fixture::{service_spec, with_labels};

fn set_default(bench: &mut Bench, encrypts: Option<bool>) {
    let mut cluster = Cluster::clone(bench.state.cluster().unwrap());
    let label = encrypts.map(|value| (ENCRYPT_NETWORKS.to_owned(), value.to_string()));
    cluster.spec.labels = label.into_iter().collect();
    bench
        .write(|tx| {
            tx.put(cluster);
            Ok(())
        })
        .unwrap();
}

fn change_node(bench: &mut Bench, index: usize, change: impl FnOnce(&mut Node)) {
    let mut node = Node::clone(bench.state.node(&bench.node(index)).unwrap());
    change(&mut node);
    bench
        .write(|tx| {
            tx.put(node);
            Ok(())
        })
        .unwrap();
}

#[test]
fn plain_networks_on_public_addresses_are_a_problem_until_accepted_or_encrypted() {
    let mut bench = Bench::with_nodes(2);
    set_default(&mut bench, None);
    assert_eq!(kinds(&bench), [Kind::PlainNetworks]);
    set_default(&mut bench, Some(false));
    assert_eq!(kinds(&bench), []);
    set_default(&mut bench, Some(true));
    assert!(
        found(&bench)[0]
            .detail
            .starts_with("network ingress is not")
    );
    let ingress = bench.state.ingress().unwrap().id.clone();
    bench.report_tested_tunnels();
    bench.switch(&ingress, Switch::On).unwrap();
    assert_eq!(kinds(&bench), []);
}

#[test]
fn plain_networks_are_fine_on_one_node_and_between_private_addresses() {
    let mut bench = Bench::with_nodes(1);
    set_default(&mut bench, None);
    assert_eq!(kinds(&bench), []);
    let mut bench = Bench::with_nodes(2);
    set_default(&mut bench, None);
    for index in 0..2_u8 {
        assert_eq!(kinds(&bench), [Kind::PlainNetworks]);
        let private = Some([192, 168, 0, index + 1].into());
        change_node(&mut bench, index.into(), |node| {
            node.status.address = private
        });
    }
    assert_eq!(kinds(&bench), []);
}

#[test]
fn two_managers_are_a_problem_unlike_one_or_three() {
    let mut bench = Bench::with_nodes(3);
    assert_eq!(kinds(&bench), []);
    change_node(&mut bench, 1, |node| node.spec.role = Role::Manager);
    assert_eq!(kinds(&bench), [Kind::TooFewManagers]);
    change_node(&mut bench, 2, |node| node.spec.role = Role::Manager);
    assert_eq!(kinds(&bench), []);
}

#[test]
fn open_port_of_a_store_is_a_problem_until_it_has_an_address_or_an_allowlist() {
    let label = |option| format!("orch.endpoint.publish.5432/tcp.{option}");
    for (is_project, is_public, option, is_problem) in [
        (true, false, None, true),
        (false, true, None, true),
        (false, false, None, false),
        (true, true, Some(("address", "0.0.0.0")), false),
        (true, true, Some(("default-allow", "private")), false),
    ] {
        let mut bench = Bench::with_nodes(1);
        if !is_public {
            let private = Some([192, 168, 0, 1].into());
            change_node(&mut bench, 0, |node| node.status.address = private);
        }
        let mut spec = with_labels(service_spec("shop_db", 1), &[(STACK, "shop")]);
        spec.endpoint.ports.push(PortConfig {
            name: String::new(),
            protocol: Protocol::Tcp,
            target: 5432,
            published: Some(5432),
            mode: PublishMode::Ingress,
        });
        spec.labels
            .extend(option.map(|(key, value)| (label(key), value.to_owned())));
        let project = is_project.then(|| (PROJECT.to_owned(), "shop".to_owned()));
        spec.task.container.labels.extend(project);
        bench.create(spec);
        let is_found = kinds(&bench).contains(&Kind::StoreExposed);
        assert_eq!(is_found, is_problem, "{is_project} {is_public} {option:?}");
    }
}

#[test]
fn firewall_rules_are_a_problem_until_their_bypass_is_accepted() {
    let mut bench = Bench::with_nodes(1);
    let filter = "iptables-nft -S DOCKER-USER".to_owned();
    change_node(&mut bench, 0, |node| node.rules.filters.push(filter));
    assert_eq!(kinds(&bench), [Kind::FirewallBypassed]);
    let mut cluster = Cluster::clone(bench.state.cluster().unwrap());
    let labels = &mut cluster.spec.labels;
    labels.insert(BYPASS_FIREWALL.to_owned(), "true".to_owned());
    bench.change(|tx| tx.put(cluster));
    assert_eq!(kinds(&bench), []);
}

#[test]
fn port_that_a_program_keeps_is_a_problem_unlike_one_that_was_taken_from_it() {
    let mut bench = Bench::with_nodes(1);
    for is_kept in [false, true] {
        let taken = TakenPort {
            protocol: Protocol::Tcp,
            port: 80,
            holder: "nginx (pid 7)".to_owned(),
            is_kept,
        };
        change_node(&mut bench, 0, |node| node.taken_ports = [taken].into());
        assert_eq!(kinds(&bench) == [Kind::PortKept], is_kept);
    }
}
