//! Tests of tunnel identifiers and address ranges.

use super::*;
use crate::control::ControlError;
use crate::networking::allocate::free_vni;
use crate::networking::network::Vni;
use crate::objects::Node;
use crate::objects::network::INGRESS;
use crate::objects::node::NodeState;
use crate::store::Tx;
use crate::testing::fixture::network_spec;

#[test]
fn tunnel_identifiers_count_up_from_4096_and_are_not_reused() {
    let mut bench = Bench::with_nodes(1);
    let first = bench.network("a", None);
    bench.network("b", None);
    bench
        .write(|tx| control::remove_network(tx, &first))
        .unwrap();
    bench.network("c", None);
    let mut vnis: Vec<Vni> = bench.state.networks().map(|n| n.vni).collect();
    vnis.sort();
    assert_eq!(vnis, [Vni(4096), Vni(4098), Vni(4099)]);
}

#[test]
fn new_network_does_not_reuse_the_vni_of_tasks_on_a_lost_host() {
    let mut bench = Bench::with_nodes(1);
    let network = bench.network("a", None);
    let before = bench.state.network(&network).unwrap().vni;
    let id = bench.create(on_network(service_spec("web", 1), &network));
    bench.simulate_nodes();
    bench.set_node(0, NodeState::Down);
    bench.write(|tx| control::remove_service(tx, &id)).unwrap();
    bench
        .write(|tx| control::remove_network(tx, &network))
        .unwrap();
    let again = bench.network("a", None);
    assert_ne!(bench.state.network(&again).unwrap().vni, before);
    let last = u128::from(Vni::MAX.0 - Vni::MIN.0);
    assert_eq!(free_vni(&bench.state, last), Ok(Vni::MAX));
    assert_eq!(free_vni(&bench.state, last + 2), Ok(Vni(Vni::MIN.0 + 1)));
}

#[test]
fn new_network_gets_the_next_free_range_of_the_pool() {
    let mut bench = Bench::with_nodes(1);
    bench.network("asked", Some("10.0.0.0/25"));
    let cut = bench.network("cut", None);
    let subnet = bench.state.network(&cut).unwrap().subnets[0].clone();
    assert_eq!(subnet.range.to_string(), "10.0.1.0/24");
    assert_eq!(subnet.gateway, ip("10.0.1.1"));
}

#[test]
fn new_network_avoids_the_underlay_addresses_of_hosts() {
    let mut bench = Bench::with_nodes(1);
    let node = bench.node(0);
    bench
        .write(|tx| {
            let mut node = Node::clone(tx.node(&node).unwrap());
            node.description.as_mut().unwrap().data_path_address = Some(ip("10.0.0.7"));
            tx.put(node);
            Ok(())
        })
        .unwrap();
    let cut = bench.network("cut", None);
    let range = bench.state.network(&cut).unwrap().subnets[0].range;
    assert_eq!(range.to_string(), "10.0.1.0/24");
}

/// The range that a new network gets when a host has reported these.
fn cut_beside(reported: &[&str]) -> String {
    let mut bench = Bench::with_nodes(2);
    let node = bench.node(1);
    let reported: Vec<ipnet::IpNet> = reported
        .iter()
        .map(|range| range.parse().unwrap())
        .collect();
    let report = |tx: &mut Tx<'_>| control::report_ranges(tx, &node, reported.into());
    bench.write(report).unwrap();
    let cut = bench.network("cut", None);
    bench.state.network(&cut).unwrap().subnets[0]
        .range
        .to_string()
}

#[test]
fn new_network_avoids_ranges_of_hosts_unless_they_cover_the_whole_pool() {
    for (reported, expected) in [
        (&["192.168.1.0/24", "0.0.0.0/0"][..], "10.0.0.0/24"),
        (&["10.0.0.0/24", "10.0.2.0/24"], "10.0.1.0/24"),
        (&["10.0.0.0/16", "10.1.0.9/32"], "10.1.1.0/24"),
        // A VPN with routes to all private addresses does not prevent networks.
        (&["10.0.0.0/8"], "10.0.0.0/24"),
        (&["10.0.0.0/7"], "10.0.0.0/24"),
    ] {
        assert_eq!(cut_beside(reported), expected, "{reported:?}");
    }
}

#[test]
fn network_warns_when_a_host_later_reports_an_overlapping_range() {
    let mut bench = Bench::with_nodes(2);
    bench.network("web", Some("10.0.10.0/24"));
    bench.network("db", Some("10.0.20.0/24"));
    let node = bench.node(1);
    assert_eq!(control::network_warnings(&bench.state, None), [""; 0]);
    let vpn: Vec<ipnet::IpNet> = vec!["10.0.20.128/25".parse().unwrap()];
    let report = |tx: &mut Tx<'_>| control::report_ranges(tx, &node, vpn.into());
    bench.write(report).unwrap();
    let warnings = control::network_warnings(&bench.state, None);
    let [warning] = &warnings[..] else {
        panic!("{warnings:?}")
    };
    assert!(warning.contains("network db") && warning.contains("10.0.20.128/25"));
}

#[test]
fn ranges_that_overlap_those_of_another_network_are_refused() {
    let mut bench = Bench::with_nodes(1);
    bench.network("a", Some("10.0.10.0/24"));
    for subnet in [
        "10.0.10.0/24",
        "10.0.10.128/25",
        "10.0.0.0/16",
        "10.255.7.0/24",
    ] {
        let spec = network_spec("b", Some(subnet));
        let error = bench
            .write(|tx| control::create_network(tx, spec))
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "Pool overlaps with other one on this address space",
            "{subnet}"
        );
    }
}

#[test]
fn dual_stack_network_gets_a_range_for_the_family_that_the_user_left_out() {
    let mut bench = Bench::with_nodes(1);
    let own = bench.state.cluster().unwrap().own_v6_pool();
    assert_eq!(own.prefix_len(), 48);
    assert_eq!(own.addr().to_string().get(..2), Some("fd"));
    for (index, asked) in [&[][..], &["10.0.20.0/24"], &["fd00:10::/64"]]
        .into_iter()
        .enumerate()
    {
        let spec = dual_stack_spec(&format!("n{index}"), asked);
        let id = bench.write(|tx| control::create_network(tx, spec)).unwrap();
        let subnets = bench.state.network(&id).unwrap().subnets.clone();
        let [v4, v6] = &subnets[..] else {
            panic!("{subnets:?}");
        };
        assert!(v4.range.addr().is_ipv4() && v4.range.contains(&v4.gateway));
        assert!(v6.range.prefix_len() == 64 && v6.range.contains(&v6.gateway));
        assert_eq!(own.contains(&v6.range), index != 2, "{subnets:?}");
        for asked in asked {
            assert!(subnets.iter().any(|s| s.range.to_string() == *asked));
        }
    }
}

#[test]
fn ipv6_pool_of_a_user_is_divided_into_ranges_of_64_bits() {
    let mut bench = Bench::with_pools(1, &["10.0.0.0/8", "fd12:3456::/63"]);
    let mut create = |name| {
        let spec = dual_stack_spec(name, &[]);
        bench.write(|tx| control::create_network(tx, spec))
    };
    create("first").unwrap();
    create("second").unwrap();
    assert!(create("third").is_err());
    let ranges: Vec<_> = bench.state.networks().map(|n| &n.subnets).collect();
    let v6: BTreeSet<_> = ranges
        .iter()
        .filter_map(|subnets| Some(subnets.get(1)?.range.to_string()))
        .collect();
    let expected = ["fd12:3456:0:1::/64", "fd12:3456::/64"].map(str::to_owned);
    assert_eq!(v6, BTreeSet::from(expected));
}

#[test]
fn network_is_refused_when_the_address_pools_are_used_up() {
    let mut bench = Bench::with_pool(1, "192.168.0.0/23");
    bench.network("second", None);
    let spec = network_spec("third", None);
    let error = bench
        .write(|tx| control::create_network(tx, spec))
        .unwrap_err();
    assert!(
        matches!(error, ControlError::ResourceExhausted(_)),
        "{error}"
    );
}

#[test]
fn ingress_network_gets_a_range_of_256_to_65536_addresses_at_the_end_of_the_pool() {
    for (pool, expected) in [
        ("10.0.0.0/8", "10.255.0.0/16"),
        ("10.20.0.0/16", "10.20.240.0/20"),
        ("10.20.0.0/22", "10.20.3.0/24"),
        ("10.20.0.0/24", "10.20.0.0/24"),
    ] {
        let bench = Bench::with_pool(1, pool);
        let ingress = bench.state.network_by_name(INGRESS).unwrap();
        assert_eq!(ingress.subnets[0].range.to_string(), expected, "{pool}");
    }
}

#[test]
fn unspecified_subnet_address_requests_any_free_range_of_the_given_size() {
    let mut bench = Bench::with_nodes(1);
    bench.network("other", Some("10.0.0.0/25"));
    for (name, asked, expected) in [
        ("small", "0.0.0.0/26", "10.0.0.128/26"),
        ("large", "0.0.0.0/20", "10.0.16.0/20"),
        ("next", "0.0.0.0/26", "10.0.0.192/26"),
    ] {
        let id = bench.network(name, Some(asked));
        let network = bench.state.network(&id).unwrap();
        assert_eq!(network.subnets[0].range.to_string(), expected, "{asked}");
        assert_eq!(network.spec.ipam[0].subnet.to_string(), expected);
    }
    let spec = dual_stack_spec("both", &["0.0.0.0/24", "::/80"]);
    let id = bench.write(|tx| control::create_network(tx, spec)).unwrap();
    let subnets = &bench.state.network(&id).unwrap().subnets;
    let own = bench.state.cluster().unwrap().own_v6_pool();
    assert_eq!(subnets[0].range.to_string(), "10.0.1.0/24");
    assert!(own.contains(&subnets[1].range) && subnets[1].range.prefix_len() == 80);
    let too_large = network_spec("all", Some("0.0.0.0/7"));
    let refused = bench.write(|tx| control::create_network(tx, too_large));
    assert!(matches!(refused, Err(ControlError::ResourceExhausted(_))));
}
