//! Which addresses count as behind NAT, and when a join or a move is refused.

use std::sync::Arc;

use super::*;

const PUBLIC: &str = "203.0.113.9";
const PRIVATE: &str = "172.31.0.3";
const OTHER: &str = "198.51.100.7";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn interfaces() -> Interfaces {
    [("eth0".to_owned(), vec![ip(PRIVATE), ip(OTHER)])].into()
}

fn behind_nat() -> DataAddress {
    DataAddress {
        advertised: ip(PUBLIC),
        private: Some(ip(PRIVATE)),
    }
}

fn source(address: &str, node: Option<&str>) -> Source {
    Source {
        address: ip(address),
        node: node.map(str::to_owned),
    }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, LifecycleError>, expected: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn foreign_address_is_taken_for_that_of_a_nat_only_if_that_is_plausible() {
    let find =
        |public, listen, route| private_address(ip(public), ip(listen), route, &interfaces());
    let (any, routed) = ("0.0.0.0", Route::From(ip(PRIVATE)));
    assert_eq!(find(PUBLIC, any, routed).unwrap(), ip(PRIVATE));
    assert_eq!(find(PUBLIC, OTHER, routed).unwrap(), ip(OTHER));
    assert_refused(find("2001:db8::9", any, routed), "routable IPv4");
    assert_refused(find("224.0.0.9", any, routed), "routable IPv4");
    assert_refused(find("172.31.0.4", PRIVATE, Route::OnLink), "local subnet");
    assert_refused(find(PUBLIC, any, Route::Missing), "no route");
    assert_refused(find(PUBLIC, any, Route::From(ip(OTHER))), "public address");
    assert_refused(find(PUBLIC, PUBLIC, routed), "--listen-addr");
}

#[test]
fn join_behind_nat_needs_a_confirmed_address_that_no_node_has() {
    let join = |source| check_join(behind_nat(), Some(&source));
    join(source(PUBLIC, None)).unwrap();
    assert_refused(join(source(OTHER, None)), OTHER);
    assert_refused(join(source(PUBLIC, Some("n2"))), "node n2");
    check_join(ip(PRIVATE).into(), None).unwrap();
}

#[test]
fn member_moves_behind_nat_only_to_a_free_address() {
    let mut assignment = Assignment::default();
    let from = |current, assignment: &Assignment| check_move(ip(current), behind_nat(), assignment);
    from(PRIVATE, &assignment).unwrap();
    Arc::make_mut(&mut assignment.network)
        .peers
        .insert(ip(PUBLIC));
    assert_refused(from(PRIVATE, &assignment), "another node");
    from(PUBLIC, &assignment).unwrap();
    Arc::make_mut(&mut assignment.network)
        .down
        .insert(ip(PUBLIC));
    from(PRIVATE, &assignment).unwrap();
}

#[test]
fn join_suggests_a_translated_source_address_unless_a_node_has_it() {
    let warning = |source| join_warning(ip(PRIVATE), &source, &interfaces());
    assert_eq!(warning(source(OTHER, None)), None);
    assert!(warning(source(PUBLIC, None)).unwrap().ends_with(PUBLIC));
    assert!(
        warning(source(PUBLIC, Some("n2")))
            .unwrap()
            .ends_with("VPN")
    );
}

#[test]
fn silent_tunnel_is_blamed_on_nat_only_between_a_private_and_a_public_address() {
    let advice = |own, peer| tunnel_advice(ip(own), ip(peer));
    assert!(advice(PRIVATE, PUBLIC).unwrap().contains("` here"));
    assert!(advice(PUBLIC, PRIVATE).unwrap().contains("` there"));
    assert_eq!(advice(PUBLIC, OTHER), None);
    assert_eq!(advice(PRIVATE, "10.0.0.1"), None);
}

#[test]
fn unconfirmed_nat_between_private_addresses_needs_a_listen_address() {
    let own = DataAddress {
        advertised: ip("10.0.1.5"),
        ..behind_nat()
    };
    let flag = format!("--listen-addr {PRIVATE}");
    assert_refused(check_unconfirmed(own, ip("0.0.0.0")), &flag);
    check_unconfirmed(own, ip(PRIVATE)).unwrap();
    check_unconfirmed(behind_nat(), ip("0.0.0.0")).unwrap();
    let warning = join_warning(ip(PRIVATE), &source("10.0.1.5", None), &interfaces());
    assert!(warning.unwrap().ends_with(&flag));
}
