//! A host's own packets for an encrypted network never take its default route.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, UdpSocket};

use orch_core::objects::encryption::Encryption;
use orch_dataplane::DataPlane;

use super::{Pair, echo_secret, expect_sessions};
use crate::capture::{Capture, SECRET};
use crate::cluster::{Cluster, PORT};
use crate::lab::{Host, Lab, SECOND_VNI, overlay, overlay_v6, second, underlay, underlay_v6};
use crate::sockets::{connect, greeting};

const FIRST: [&str; 2] = ["10.0.10.0/24", "fd00:10::/64"];
const SECOND: &str = "10.0.11.0/24";

fn add_default_routes(host: &Host) {
    let v6 = format!(
        "-6 route add default via {} dev eth0 onlink",
        underlay_v6(100)
    );
    host.namespace.ip(&v6);
    host.namespace
        .ip(&format!("route add default via {}", underlay(100)));
}

/// Sends the secret text from a process of the host.
fn send(host: &Host, to: IpAddr) -> io::Result<usize> {
    let socket = host.namespace.run(|| UdpSocket::bind("[::]:0")).unwrap();
    socket.send_to(SECRET.as_bytes(), (to, PORT))
}

fn expect_refusals(host: &Host) {
    for task in [overlay(3), overlay_v6(3)] {
        let refusal = send(host, task).unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::HostUnreachable, "{task}");
    }
}

/// The ranges of all routes that refuse packets.
fn unreachable(host: &Host) -> Vec<String> {
    let list = |family| {
        host.namespace
            .ip(&format!("{family} route show type unreachable"))
    };
    let routes = list("-4") + &list("-6");
    let ranges = routes.lines().filter_map(|line| line.split(' ').nth(1));
    ranges.map(str::to_owned).collect()
}

/// Checks that the kernel has these barriers, and that the data plane reports them for saving.
fn expect_barriers(host: &Host, ranges: &[&str]) {
    assert_eq!(unreachable(host), ranges);
    let reported = host.run(|_, plane| plane.as_ref().unwrap().barriers().borrow().clone());
    let ranges = ranges.iter().map(|range| range.parse().unwrap());
    assert_eq!(reported, Some(ranges.collect()));
}

#[test]
fn host_sends_nothing_to_an_encrypted_network_after_its_link_was_removed_without_a_daemon() {
    let lab = Lab::new(2);
    let pair = Pair::encrypted(&lab);
    add_default_routes(pair.one);
    let capture = Capture::start(&lab);
    pair.one.die();
    pair.one.namespace.ip("link del orch0");
    expect_refusals(pair.one);
    // A plain network has no barrier.
    pair.one.namespace.ip(&format!("route get {}", second(3)));
    pair.one.open();
    expect_refusals(pair.one);
    pair.cluster.apply_on(pair.one);
    expect_sessions(&lab);
    let stream = connect(&pair.one.namespace, pair.task.address, PORT).unwrap();
    greeting(&stream);
    echo_secret(&stream);
    capture.expect_encrypted();
}

#[test]
fn barriers_of_a_boot_stay_until_the_networks_are_known_and_go_with_the_data_plane() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    add_default_routes(host);
    let teardown = || host.run(|runtime, plane| runtime.block_on(plane.take().unwrap().teardown()));
    teardown().unwrap();
    let saved = [FIRST[0], SECOND, FIRST[1]].map(|range| range.parse().unwrap());
    host.run(move |runtime, _| runtime.block_on(DataPlane::add_barriers(&BTreeSet::from(saved))))
        .unwrap();
    expect_refusals(host);
    host.open();
    host.refresh();
    expect_refusals(host);
    Cluster::new(&lab).encryption(Encryption::Encrypted).apply();
    expect_barriers(host, &FIRST);
    host.namespace.ip("route add unreachable 10.9.0.0/16");
    teardown().unwrap();
    assert_eq!(unreachable(host), ["10.9.0.0/16"]);
}

#[test]
fn barriers_follow_the_networks_and_give_way_to_other_routes_of_the_host() {
    let lab = Lab::new(1);
    let host = &lab.hosts[0];
    let (mut one, mut both) = (Cluster::new(&lab), Cluster::new(&lab));
    one.apply();
    expect_barriers(host, &[]);
    one.without(SECOND_VNI).encryption(Encryption::Encrypted);
    both.encryption(Encryption::Encrypted)
        .encryption_of(SECOND_VNI, Encryption::Encrypted);
    for _ in 0..2 {
        one.apply();
        expect_barriers(host, &FIRST);
        both.apply();
        expect_barriers(host, &[FIRST[0], SECOND, FIRST[1]]);
    }
    host.namespace.ip("route flush type unreachable");
    host.namespace
        .ip("route add 10.0.11.0/24 dev eth0 metric 7");
    host.refresh();
    expect_barriers(host, &FIRST);
    host.namespace.ip("route add 10.0.0.0/8 dev eth0");
    host.refresh();
    expect_barriers(host, &FIRST[1..]);
    Cluster::new(&lab).apply();
    expect_barriers(host, &[]);
}
