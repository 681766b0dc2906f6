//! Risks in how the cluster is set up.

use orch_common::labels::cluster::ENCRYPT_NETWORKS;

use super::{Bench, Kind, found, kinds};
use crate::control::Switch;
use crate::objects::node::Role;
use crate::objects::{Cluster, Node};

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
