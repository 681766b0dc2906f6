//! Tests of the choice of holders.

use std::net::IpAddr;

use super::*;
use crate::cluster::consensus::Group;
use crate::control::{self, AddressCommand, Command, ControlError};
use crate::networking::network;
use crate::objects::net::Protocol;
use crate::objects::service::{PortConfig, PublishMode};
use crate::testing::fixture::{Bench, network_spec, service_spec, underlay, with_labels};

const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(203, 0, 113, 50));

fn ask(bench: &mut Bench, command: AddressCommand) -> Result<(), ControlError> {
    let command = Command::Address(command);
    bench.write(|tx| control::run(tx, command, &Group::default()))?;
    bench.step();
    Ok(())
}

fn creation(address: IpAddr, announce: Announce, constraints: &[&str]) -> AddressCommand {
    AddressCommand::Create {
        address,
        announce,
        constraints: constraints.iter().map(ToString::to_string).collect(),
    }
}

/// A manager and two workers that have reported on a new address.
fn with_address(announce: Announce, obstacle: Option<Obstacle>) -> Bench {
    let mut bench = Bench::with_nodes(3);
    ask(&mut bench, creation(ADDRESS, announce, &[])).unwrap();
    for node in [2, 1, 0] {
        tell(&mut bench, node, obstacle.clone(), None);
    }
    if announce != Announce::Route && obstacle.is_none() {
        assert!([[1], [2]].iter().any(|worker| holders(&bench) == worker));
        let (address, to) = (ADDRESS, Some(bench.node(2)));
        ask(&mut bench, AddressCommand::Move { address, to }).unwrap();
    }
    bench
}

fn ip(bench: &Bench) -> FloatingIp {
    FloatingIp::clone(bench.state.floating_ip(&ADDRESS).unwrap())
}

fn tell(bench: &mut Bench, node: usize, obstacle: Option<Obstacle>, claim: Option<Claim>) {
    let (ip, id) = (ip(bench), bench.node(node));
    let report = AddressReport {
        announce: ip.announce,
        obstacle,
        claim: claim.map(|claim| (ip.epoch, claim)),
    };
    let reports = [(ADDRESS, report)].into();
    bench
        .write(|tx| control::report_addresses(tx, &id, reports))
        .unwrap();
    bench.step();
    assert_eq!(bench.step(), [], "the decision is not final");
}

fn holders(bench: &Bench) -> Vec<usize> {
    let ip = ip(bench);
    (0..3)
        .filter(|node| ip.holders.contains(&bench.node(*node)))
        .collect()
}

fn held() -> Bench {
    let mut bench = with_address(Announce::Arp, None);
    tell(&mut bench, 2, None, Some(Claim::Held));
    assert!(is_available(&bench.state, &ip(&bench)));
    bench
}

#[test]
fn address_is_served_only_after_its_holder_has_found_it_unused() {
    let mut bench = with_address(Announce::Arp, None);
    assert_eq!(network::common(&bench.state).served(ADDRESS), None);
    tell(
        &mut bench,
        2,
        None,
        Some(Claim::InUse("02:00:00:00:00:07".into())),
    );
    let refused = refusal(&bench.state, &ip(&bench)).unwrap();
    assert!(refused.contains("in use by 02:00:00:00:00:07"), "{refused}");
    assert!(network::common(&held().state).served(ADDRESS).is_some());

    let bench = with_address(Announce::Arp, Some(Obstacle::NoSubnet));
    let refused = refusal(&bench.state, &ip(&bench)).unwrap();
    assert!(refused.contains("in no node's subnet"), "{refused}");
}

#[test]
fn address_leaves_an_unreachable_holder_for_a_worker_and_does_not_return() {
    let mut bench = held();
    let before = ip(&bench).epoch;
    bench.set_node(2, NodeState::Unreachable);
    bench.step();
    assert_eq!((holders(&bench), ip(&bench).previous), (vec![1], None));
    assert!(ip(&bench).epoch > before && !is_available(&bench.state, &ip(&bench)));
    bench.set_node(2, NodeState::Ready);
    bench.step();
    assert_eq!(holders(&bench), [1]);
}

#[test]
fn drained_holder_keeps_answering_until_its_successor_does() {
    let mut bench = held();
    bench.update_node(2, |spec| spec.availability = Availability::Pause);
    bench.step();
    assert_eq!(holders(&bench), [2]);
    bench.update_node(2, |spec| spec.availability = Availability::Drain);
    bench.step();
    assert_eq!(
        (holders(&bench), ip(&bench).previous),
        (vec![1], Some(bench.node(2)))
    );
    tell(&mut bench, 1, None, Some(Claim::Held));
    assert_eq!(ip(&bench).previous, None);
}

#[test]
fn holder_stays_while_no_other_node_is_eligible_and_the_reasons_are_named() {
    let mut bench = held();
    for node in 0..3 {
        tell(
            &mut bench,
            node,
            Some(Obstacle::NoCarrier("eth0".into())),
            None,
        );
    }
    assert_eq!(holders(&bench), [2]);
    let problem = problem(&bench.state, &ip(&bench)).unwrap();
    assert!(problem.ends_with("has no carrier on eth0"), "{problem}");
    let (address, to) = (ADDRESS, Some(bench.node(1)));
    let refused = ask(&mut bench, AddressCommand::Move { address, to }).unwrap_err();
    assert!(refused.to_string().contains("has no carrier"), "{refused}");
    tell(&mut bench, 0, None, None);
    assert_eq!(holders(&bench), [0]);
}

#[test]
fn failed_move_returns_to_the_node_that_still_has_the_address() {
    let mut bench = with_address(Announce::Hook, None);
    let move_to = |bench: &mut Bench, node| {
        let (address, to) = (ADDRESS, Some(bench.node(node)));
        ask(bench, AddressCommand::Move { address, to }).unwrap();
    };
    move_to(&mut bench, 0);
    tell(&mut bench, 0, None, Some(Claim::Held));
    move_to(&mut bench, 1);
    tell(
        &mut bench,
        1,
        Some(Obstacle::HookFailed("exit 1".into())),
        None,
    );
    assert_eq!(holders(&bench), [0]);
}

#[test]
fn superseded_holder_of_a_restored_cluster_gets_a_new_epoch() {
    let mut bench = held();
    let before = ip(&bench).epoch;
    tell(&mut bench, 2, None, Some(Claim::Superseded));
    assert!(ip(&bench).epoch > before);
    assert_eq!(holders(&bench), [2]);
}

#[test]
fn every_eligible_node_announces_a_route() {
    let mut bench = with_address(Announce::Route, None);
    assert_eq!(holders(&bench), [0, 1, 2]);
    bench.update_node(1, |spec| spec.availability = Availability::Drain);
    bench.step();
    assert_eq!(holders(&bench), [0, 2]);
}

#[test]
fn addresses_with_another_meaning_are_refused_in_either_order() {
    let mut bench = held();
    bench.network("front", Some("198.51.100.0/24"));
    for (address, constraint, reason) in [
        (underlay(1), "node.role==worker", "address of node"),
        (
            "198.51.100.9".parse().unwrap(),
            "node.role==worker",
            "inside network front",
        ),
        (
            "::ffff:203.0.113.50".parse().unwrap(),
            "node.role==worker",
            "already exists",
        ),
        (
            "fe80::1".parse().unwrap(),
            "node.role==worker",
            "not a routable",
        ),
        (
            "203.0.113.51".parse().unwrap(),
            "edge",
            "expected one operator",
        ),
    ] {
        let refused = ask(&mut bench, creation(address, Announce::Arp, &[constraint]));
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains(reason), "{refused}");
    }
    let around = network_spec("around", Some("203.0.113.0/24"));
    assert!(
        bench
            .write(|tx| control::create_network(tx, around))
            .is_err()
    );

    let mut spec = service_spec("web", 1);
    spec.endpoint.ports.push(PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: Some(80),
        mode: PublishMode::Host,
    });
    spec.labels.insert(
        "orch.endpoint.publish.80/tcp.address".into(),
        ADDRESS.to_string(),
    );
    let refused = bench
        .write(|tx| control::create_service(tx, spec))
        .unwrap_err();
    assert!(
        refused.to_string().contains("is a floating IP"),
        "{refused}"
    );
}

#[test]
fn addresses_beyond_the_limit_are_refused() {
    let mut bench = Bench::with_nodes(1);
    let mut create = |last| {
        ask(
            &mut bench,
            creation([203, 0, 113, last].into(), Announce::Route, &[]),
        )
    };
    assert!((0..255).all(|last| create(last).is_ok()));
    assert!(matches!(
        create(255),
        Err(ControlError::ResourceExhausted(_))
    ));
}

#[test]
fn local_ingress_is_refused_where_all_nodes_must_choose_the_same_task() {
    use Announce::{Arp, Route};
    use Protocol::{Tcp, Udp};
    let create = |bench: &mut Bench, protocol, option: &str| {
        let option = format!("orch.endpoint.{option}");
        let labels = [
            ("orch.endpoint.local-ingress", "true"),
            option.split_once('=').unwrap(),
        ];
        let mut spec = with_labels(service_spec("web", 1), &labels);
        spec.endpoint.ports.push(PortConfig {
            name: String::new(),
            protocol,
            target: 80,
            published: Some(80),
            mode: PublishMode::Ingress,
        });
        bench.write(|tx| control::create_service(tx, spec))
    };
    for (announce, protocol, option, conflict) in [
        (Arp, Tcp, "balance=round-robin", None),
        (Arp, Tcp, "balance=hash", Some("balance=hash")),
        (Arp, Tcp, "affinity=client-ip", Some("session affinity")),
        (Arp, Tcp, "dsr=true", Some("direct server return")),
        (Arp, Udp, "dsr=false", Some("port 80/udp")),
        (Route, Tcp, "dsr=false", Some("routed floating IP")),
        (Route, Tcp, "publish.80/tcp.address=203.0.113.9", None),
    ] {
        let created = create(&mut with_address(announce, None), protocol, option);
        match (created, conflict) {
            (Ok(_), None) => {}
            (Err(error), Some(conflict)) if error.to_string().contains(conflict) => {}
            unexpected => panic!("{option}: {unexpected:?}"),
        }
    }
    let mut bench = Bench::with_nodes(1);
    create(&mut bench, Tcp, "dsr=false").unwrap();
    let refused = ask(&mut bench, creation(ADDRESS, Route, &[])).unwrap_err();
    assert!(refused.to_string().contains("service web"), "{refused}");
    ask(&mut bench, creation(ADDRESS, Arp, &[])).unwrap();
}
