//! Tests of encrypted networks: the swarm's default, the switch, the
//! nodes' keys, and the warnings about hosts.

use super::*;
use crate::base::ids::NetworkId;
use crate::objects::NetworkSpec;
use crate::objects::encryption::{Encryption, EncryptionReport, NodeEncryption, Stage};
use crate::objects::options::cluster::ENCRYPT_NETWORKS;
use crate::store::State;
use crate::testing::fixture::encryption::{changing, faulty, spec_with_option, tested, untested};
use crate::testing::fixture::{init, underlay};

fn ask(bench: &mut Bench, command: Command) -> Result<Option<String>, ControlError> {
    bench.write(|tx| run(tx, command, &Group::default()))
}

fn creation(spec: NetworkSpec) -> Command {
    Command::CreateNetwork(Box::new(spec))
}

/// The command that makes encryption the swarm's default.
fn new_default(bench: &Bench) -> Command {
    let cluster = bench.state.cluster().unwrap();
    let mut spec = cluster.spec.clone();
    let label = ENCRYPT_NETWORKS.to_owned();
    spec.labels.insert(label, "true".to_owned());
    Command::UpdateCluster {
        version: cluster.meta.version,
        spec: Box::new(spec),
        secrets: Box::default(),
    }
}

fn encryption_of(bench: &Bench, name: &str) -> Encryption {
    bench.state.network_by_name(name).unwrap().encryption()
}

fn stored(bench: &Bench, index: usize) -> NodeEncryption {
    let node = bench.state.node(&bench.node(index)).unwrap();
    node.encryption.clone().unwrap()
}

/// The report of a host that does not reach the hosts with these indexes.
fn not_reaching(key: u8, hosts: &[u8]) -> EncryptionReport {
    EncryptionReport {
        unreached: Some(hosts.iter().copied().map(underlay).collect()),
        ..tested(key)
    }
}

/// The report of a host that finds the port of the host with this index closed.
fn finding_closed(key: u8, host: u8) -> EncryptionReport {
    EncryptionReport {
        closed: [underlay(host)].into(),
        ..tested(key)
    }
}

/// Nodes with working tunnels, and the plain network `front`.
fn with_tunnels(nodes: u8) -> (Bench, NetworkId) {
    let mut bench = Bench::with_nodes(nodes);
    bench.report_tested_tunnels();
    let id = bench.network("front", None);
    (bench, id)
}

#[test]
fn swarms_default_encrypts_new_networks_unless_their_option_says_false() {
    let mut bench = Bench::with_nodes(1);
    bench.network("earlier", None);
    let command = new_default(&bench);
    ask(&mut bench, command).unwrap();
    ask(&mut bench, creation(network_spec("later", None))).unwrap();
    ask(&mut bench, creation(spec_with_option("false", "false"))).unwrap();
    assert_eq!(encryption_of(&bench, "later"), Encryption::Encrypted);
    for name in ["ingress", "earlier", "false"] {
        assert_eq!(encryption_of(&bench, name), Encryption::Plain, "{name}");
    }
}

#[test]
fn ingress_network_of_a_new_swarm_follows_its_default() {
    for (value, expected) in [
        ("true", Encryption::Encrypted),
        ("false", Encryption::Plain),
    ] {
        let mut bench = Bench::with_nodes(1);
        bench.state = State::default();
        let mut swarm = init(bench.node(0), &["10.0.0.0/8"]);
        let label = ENCRYPT_NETWORKS.to_owned();
        swarm.spec.labels.insert(label, value.to_owned());
        bench.write(|tx| init_cluster(tx, swarm)).unwrap();
        assert_eq!(encryption_of(&bench, "ingress"), expected);
    }
}

#[test]
fn network_is_prepared_and_switched_on_and_off_and_cancel_never_makes_it_plain_again() {
    let (mut bench, id) = with_tunnels(2);
    let steps = [
        (Switch::Prepare, Encryption::Prepared),
        (Switch::Cancel, Encryption::Plain),
        (Switch::Prepare, Encryption::Prepared),
        (Switch::On, Encryption::Encrypted),
        // These are the steps of a second user, whose switch has failed.
        (Switch::Cancel, Encryption::Encrypted),
        (Switch::Prepare, Encryption::Encrypted),
        (Switch::Cancel, Encryption::Encrypted),
        (Switch::Off, Encryption::Plain),
    ];
    for (number, (step, expected)) in steps.into_iter().enumerate() {
        bench.switch(&id, step).unwrap();
        assert_eq!(encryption_of(&bench, "front"), expected, "step {number}");
    }
}

/// Checks that a prepared network is not switched on after `disturb`, for this reason only, and
/// that it is switched on when all hosts are well again.
fn assert_switch_refused(reason: &str, disturb: impl FnOnce(&mut Bench)) {
    let (mut bench, id) = with_tunnels(3);
    bench.switch(&id, Switch::Prepare).unwrap();
    disturb(&mut bench);
    let mut tx = Tx::new(&bench.state, bench.now, &mut bench.entropy);
    let words = format!("network front stays unencrypted: {reason}");
    assert_eq!(
        switch_encryption(&mut tx, &id, Switch::On),
        Err(ControlError::FailedPrecondition(words))
    );
    assert_eq!(tx.into_changes(), []);
    bench.set_node(1, NodeState::Ready);
    bench.report_tested_tunnels();
    bench.switch(&id, Switch::On).unwrap();
    assert_eq!(encryption_of(&bench, "front"), Encryption::Encrypted);
}

#[test]
fn switch_is_refused_while_a_host_is_not_ready() {
    let reason = "host n2 is not ready, so it cannot switch: bring it back or remove it";
    for state in [NodeState::Down, NodeState::Unreachable] {
        assert_switch_refused(reason, |bench| bench.set_node(1, state));
    }
}

#[test]
fn switch_is_refused_while_a_host_is_untested_or_has_a_fault_or_does_not_reach_another() {
    let not_tested = "host n2 has not tested its encrypted tunnel";
    let (both, one) = (cut_off("n1, n3"), cut_off("n1"));
    for (report, reason) in [
        (None, not_tested),
        (Some(untested(1)), not_tested),
        (Some(faulty(1)), "host n2 cannot encrypt: its port is taken"),
        (Some(not_reaching(1, &[0, 2])), both.as_str()),
        (Some(finding_closed(1, 0)), one.as_str()),
    ] {
        assert_switch_refused(reason, |bench| bench.report_tunnel(1, report).unwrap());
    }
}

#[test]
fn numbers_of_nodes_are_unique_and_stay_when_keys_change_and_other_nodes_go() {
    let mut bench = Bench::with_nodes(4);
    for (index, key) in [(2, 2), (0, 0), (1, 1)] {
        bench.report_tunnel(index, Some(tested(key))).unwrap();
    }
    let numbers = [0, 1, 2].map(|index| stored(&bench, index).number);
    assert_eq!(numbers, [2, 3, 1]);
    let gone = bench.node(2);
    bench.write(|tx| remove_node(tx, &gone, true)).unwrap();
    // The number 1 is free now, but each node keeps its number.
    bench
        .connect(0, crate::cluster::level::Level::CURRENT)
        .unwrap();
    bench.report_tunnel(0, Some(tested(10))).unwrap();
    bench.report_tunnel(1, Some(faulty(1))).unwrap();
    bench.report_tunnel(3, Some(tested(3))).unwrap();
    let numbers = [0, 1, 3].map(|index| stored(&bench, index).number);
    assert_eq!(numbers, [2, 3, 1]);
    assert_eq!(stored(&bench, 0).report, tested(10));
}

#[test]
fn repeated_report_of_a_tunnel_is_not_stored_again() {
    let (mut bench, _) = with_tunnels(2);
    let version = bench.state.version();
    bench.report_tested_tunnels();
    assert_eq!(bench.state.version(), version);
}

#[test]
fn key_of_another_node_is_refused_for_the_main_device_and_for_the_detour() {
    let (mut bench, _) = with_tunnels(2);
    let first = changing(0, 100, Stage::LeavingMain);
    bench.report_tunnel(0, Some(first)).unwrap();
    for taken in [0, 100] {
        for report in [tested(taken), changing(1, taken, Stage::OfferingDetour)] {
            let refused = bench.report_tunnel(1, Some(report)).unwrap_err();
            assert_eq!(refused.to_string(), "node n1 has the same key already");
        }
    }
}

#[test]
fn detour_is_stored_only_when_no_other_node_has_one() {
    let (mut bench, _) = with_tunnels(2);
    let second = changing(1, 101, Stage::OfferingDetour);
    for stage in [
        Stage::OfferingDetour,
        Stage::LeavingMain,
        Stage::OfferingMain,
        Stage::LeavingDetour,
    ] {
        let first = changing(0, 100, stage);
        bench.report_tunnel(0, Some(first.clone())).unwrap();
        bench.report_tunnel(1, Some(second.clone())).unwrap();
        assert_eq!(stored(&bench, 0).report, first);
        assert_eq!(stored(&bench, 1).report, tested(1), "{stage:?}");
    }
    bench.report_tunnel(0, Some(tested(10))).unwrap();
    bench.report_tunnel(1, Some(second.clone())).unwrap();
    assert_eq!(stored(&bench, 1).report, second);
}

#[test]
fn detour_of_a_node_that_is_down_does_not_block_other_nodes() {
    let (mut bench, _) = with_tunnels(2);
    let second = changing(1, 101, Stage::OfferingDetour);
    let first = changing(0, 100, Stage::OfferingDetour);
    bench.report_tunnel(1, Some(second)).unwrap();
    for (state, expected) in [
        (NodeState::Unreachable, tested(0)),
        (NodeState::Down, first.clone()),
    ] {
        bench.set_node(1, state);
        bench.report_tunnel(0, Some(first.clone())).unwrap();
        assert_eq!(stored(&bench, 0).report, expected, "{state:?}");
    }
}

fn closed_port(host: u8) -> String {
    format!(
        "UDP port 4790 of host n{host} is closed, and encrypted networks need it: \"orchctl \
         doctor\" on another host shows the firewall rule"
    )
}

/// The warning that only the host `n2` fails to reach these hosts.
fn cut_off(from: &str) -> String {
    format!("the encrypted tunnel of host n2 does not reach {from}: run \"orchctl doctor\" there")
}

/// A cluster in which the firewall of the node with the index `closed` drops all packets to its
/// port, also the answers of the other hosts.
fn with_closed_port(nodes: u8, closed: u8) -> Bench {
    let mut bench = Bench::with_nodes(nodes);
    let others: Vec<u8> = (0..nodes).filter(|index| *index != closed).collect();
    for index in 0..nodes {
        let report = match index == closed {
            true => not_reaching(index, &others),
            false => EncryptionReport {
                closed: [underlay(closed)].into(),
                ..not_reaching(index, &[closed])
            },
        };
        bench.report_tunnel(index.into(), Some(report)).unwrap();
    }
    bench
}

#[test]
fn warning_names_only_the_host_with_the_closed_port() {
    for (nodes, closed) in [(2, 0), (2, 1), (3, 0), (3, 1), (3, 2), (9, 4)] {
        let bench = with_closed_port(nodes, closed);
        assert_eq!(encryption_warnings(&bench.state), [closed_port(closed + 1)]);
    }
}

#[test]
fn closed_port_gets_a_warning_although_the_tunnel_passes_the_firewall() {
    let (mut bench, _) = with_tunnels(2);
    bench.report_tunnel(0, Some(finding_closed(0, 1))).unwrap();
    assert_eq!(encryption_warnings(&bench.state), [closed_port(2)]);
}

#[test]
fn host_that_has_a_fault_or_is_down_gets_no_warning_about_its_port() {
    let mut bench = with_closed_port(3, 1);
    bench.report_tunnel(1, Some(faulty(1))).unwrap();
    let expected = "host n2 cannot encrypt: its port is taken";
    assert_eq!(encryption_warnings(&bench.state), [expected]);
    let mut bench = with_closed_port(3, 1);
    bench.set_node(1, NodeState::Down);
    assert_eq!(encryption_warnings(&bench.state), Vec::<String>::new());
}

#[test]
fn service_gets_the_warnings_about_hosts_only_if_it_is_on_an_encrypted_network() {
    let mut bench = with_closed_port(3, 1);
    let plain = bench.network("plain", None);
    let encrypted = bench.encrypted_network("encrypted");
    let spec = on_network(service_spec("web", 1), &plain);
    assert_eq!(spec_warnings(&bench.state, &spec), Vec::<String>::new());
    let spec = on_network(spec, &encrypted);
    let expected = closed_port(2);
    assert_eq!(spec_warnings(&bench.state, &spec), [expected]);
}
