//! Whatever is missing or breaks, no packet of an encrypted network is sent or accepted in plain
//! text.

use std::fs;
use std::io::ErrorKind;
use std::net::UdpSocket;

use orch_core::objects::encryption::Encryption;
use orch_dataplane::{DropReason, ENCRYPTION_PORT};

use super::{Pair, answering, echo_secret, expect_sessions};
use crate::capture::{Capture, SECRET};
use crate::cluster::{PORT, PUBLISHED, VIP};
use crate::lab::{Container, Host, Lab, TWIN_VNI, overlay, underlay, underlay_v6};
use crate::sockets::{Server, connect, greeting, patience};
use crate::tunnel::tunnel_port::dropped;
use crate::upkeep::upgrade::layout_dir;

/// Sends datagrams with the secret text from one task to another: a small one, and one that needs
/// fragments.
fn send_secrets(from: &Container, to: &Container) {
    let socket = from.namespace.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap();
    for times in [1, 500] {
        socket
            .send_to(SECRET.repeat(times).as_bytes(), (to.address, PORT))
            .unwrap();
    }
}

fn fault(host: &Host) -> Option<String> {
    host.run(|_, plane| plane.as_ref().unwrap().encrypted_tunnel().fault.clone())
}

#[test]
fn connections_to_a_host_without_a_key_are_refused_and_counted() {
    let lab = Lab::new(2);
    let mut pair = Pair::plain(&lab);
    pair.cluster.encryption(Encryption::Encrypted).keys();
    pair.cluster.without_keys(pair.two).apply();
    let capture = Capture::start(&lab);
    for (client, address, port) in [
        (&pair.asker.namespace, pair.task.address, PORT),
        (&pair.asker.namespace, overlay(VIP), PORT),
        (&pair.one.namespace, pair.task.address, PORT),
        (&lab.client, underlay(1), PUBLISHED),
    ] {
        let refusal = connect(client, address, port).unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::ConnectionRefused, "{address}");
    }
    assert_eq!(dropped(pair.one, DropReason::NoKey), 4);
    send_secrets(&pair.asker, &pair.task);
    send_secrets(&pair.task, &pair.asker);
    assert_eq!(capture.end().readable, 0);
}

#[test]
fn plain_packets_of_an_encrypted_network_are_dropped_even_if_a_host_of_the_cluster_sends_them() {
    let lab = Lab::new(2);
    let mut pair = Pair::plain(&lab);
    let server = pair
        .task
        .namespace
        .run(|| UdpSocket::bind(("0.0.0.0", PORT)))
        .unwrap();
    server.set_read_timeout(Some(patience())).unwrap();
    pair.cluster
        .encryption(Encryption::Encrypted)
        .keys()
        .apply_on(pair.two);
    let client = pair
        .asker
        .namespace
        .run(|| UdpSocket::bind("0.0.0.0:0"))
        .unwrap();
    client.send_to(b"plain", (pair.task.address, PORT)).unwrap();
    pair.cluster.apply();
    expect_sessions(&lab);
    client
        .send_to(b"encrypted", (pair.task.address, PORT))
        .unwrap();
    let mut first = [0; 16];
    let length = server.recv(&mut first).unwrap();
    assert_eq!(&first[..length], b"encrypted");
    assert_eq!(dropped(pair.two, DropReason::NotEncrypted), 1);
}

#[test]
fn encrypted_traffic_continues_without_a_daemon_and_through_its_restart() {
    let lab = Lab::new(2);
    let pair = Pair::encrypted(&lab);
    let capture = Capture::start(&lab);
    let stream = pair.connect();
    let device = || pair.one.namespace.ip("-o link show orch-wg");
    let before = device();
    pair.one.die();
    echo_secret(&stream);
    pair.one.open();
    pair.one.refresh();
    echo_secret(&pair.connect());
    pair.cluster.apply_on(pair.one);
    echo_secret(&stream);
    assert_eq!(device(), before);
    capture.expect_encrypted();
}

#[test]
fn encrypted_traffic_continues_through_a_change_of_the_map_layout() {
    let lab = Lab::new(2);
    let pair = Pair::encrypted(&lab);
    let capture = Capture::start(&lab);
    let by_vip = connect(&pair.asker.namespace, overlay(VIP), PORT).unwrap();
    greeting(&by_vip);
    for host in &lab.hosts {
        host.die();
        fs::rename(layout_dir(host), host.bpf_dir.join("v1")).unwrap();
        host.open();
        host.refresh();
        echo_secret(&by_vip);
        echo_secret(&pair.connect());
        pair.cluster.apply_on(host);
        echo_secret(&by_vip);
        echo_secret(&pair.connect());
    }
    capture.expect_encrypted();
}

#[test]
fn removed_devices_leak_nothing_and_connections_continue_when_they_are_restored() {
    let lab = Lab::new(2);
    let pair = Pair::encrypted(&lab);
    for host in &lab.hosts {
        host.namespace
            .ip(&format!("route add default via {}", underlay(100)));
    }
    let capture = Capture::start(&lab);
    let stream = pair.connect();
    for device in ["orch-wg", "orch-split"] {
        pair.one.die();
        pair.one.namespace.ip(&format!("link del {device}"));
        send_secrets(&pair.asker, &pair.task);
        pair.one.open();
        send_secrets(&pair.asker, &pair.task);
        pair.cluster.apply_on(pair.one);
        assert_eq!(fault(pair.one), None);
        expect_sessions(&lab);
        echo_secret(&stream);
    }
    capture.expect_encrypted();
}

#[test]
fn reset_of_a_peer_restores_a_tunnel_that_has_moved_to_addresses_which_are_gone() {
    let lab = Lab::new(3);
    let pair = Pair::encrypted(&lab);
    let stream = pair.connect();
    // WireGuard answers to the source address of a peer's last packet.
    let change_addresses = |verb: &str| {
        for (host, last) in [(pair.one, 1), (pair.two, 2)] {
            let change = format!("address {verb} 198.18.0.{last}/24 dev eth0");
            host.namespace.ip(&change);
        }
    };
    change_addresses("add");
    // It also keeps its own source address whatever the routes say, so rules have to change that.
    for (host, last) in [(pair.one, 1), (pair.two, 2)] {
        let rules = format!(
            "table ip moved {{ chain output {{ type filter hook output priority 0; \
             udp dport 2377 ip daddr != {} ip saddr set 198.18.0.{last}; }}; }}",
            lab.hosts[2].address
        );
        host.namespace.shell(&["nft", &rules]);
    }
    echo_secret(&stream);
    echo_secret(&stream);
    for host in [pair.one, pair.two] {
        host.namespace.shell(&["nft", "delete table ip moved"]);
    }
    change_addresses("del");
    assert_eq!(answering(pair.two, None), [lab.hosts[2].address].into());

    let silent = [pair.one.address].into();
    pair.two
        .run(move |runtime, plane| runtime.block_on(plane.as_mut().unwrap().reset_peers(&silent)))
        .unwrap();
    expect_sessions(&lab);
    echo_secret(&stream);
}

#[test]
fn packets_of_a_removed_host_are_not_accepted() {
    let lab = Lab::new(3);
    let mut pair = Pair::encrypted(&lab);
    pair.cluster.without_keys(pair.one).apply_on(pair.two);
    assert_eq!(answering(pair.one, None), [lab.hosts[2].address].into());
    // WireGuard has refused them, before any program saw them.
    assert_eq!(dropped(pair.two, DropReason::UnknownPeer), 0);
}

#[test]
fn host_whose_port_is_in_use_names_the_reason_and_still_carries_plain_networks() {
    let lab = Lab::new(2);
    let mut pair = Pair::plain(&lab);
    let holder = pair
        .one
        .namespace
        .run(|| UdpSocket::bind(("0.0.0.0", ENCRYPTION_PORT)));
    let _holder = holder.unwrap();
    let (here, there) = (
        pair.one.container_on(TWIN_VNI, 4),
        pair.two.container_on(TWIN_VNI, 5),
    );
    pair.cluster
        .endpoint(&here, pair.one)
        .endpoint(&there, pair.two);
    pair.cluster
        .encryption(Encryption::Encrypted)
        .keys()
        .apply();
    let reason = fault(pair.one).unwrap();
    assert!(reason.contains("UDP port 2377"), "{reason}");
    let refusal = connect(&pair.asker.namespace, pair.task.address, PORT).unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::ConnectionRefused);
    let _server = Server::start(&there.namespace, "plain", PORT);
    let stream = connect(&here.namespace, there.address, PORT).unwrap();
    assert!(greeting(&stream).starts_with("plain "));
}

#[test]
fn closed_port_is_found_although_the_firewall_takes_the_tunnels_packets_for_answers() {
    let lab = Lab::new(2);
    let pair = Pair::encrypted(&lab);
    let closed = |host: &Host| {
        host.run(|_, plane| {
            let prober = plane.as_ref().unwrap().encrypted_prober(None);
            Vec::from_iter(prober.unwrap().closed().unwrap())
        })
    };
    assert!(closed(pair.one).is_empty() && closed(pair.two).is_empty());
    let rules = "table inet firewall { chain input { type filter hook input priority 0; \
                 ct state established accept; udp dport 2377 drop; }; }";
    pair.two.namespace.shell(&["nft", rules]);
    expect_sessions(&lab);
    assert_eq!(closed(pair.one), [pair.two.address]);
    assert!(closed(pair.two).is_empty());
}

#[test]
fn port_is_open_although_the_hosts_routes_prefer_another_source_address() {
    for (lab, second) in [
        (Lab::new(2), underlay(22)),
        (Lab::over_ipv6(2), underlay_v6(22)),
    ] {
        let pair = Pair::encrypted(&lab);
        pair.two.namespace.add_address(second, "eth0");
        let route = format!("route add {} dev eth0 src {second}", pair.one.address);
        pair.two.namespace.ip(&route);
        let closed = pair.one.run(|_, plane| {
            let prober = plane.as_ref().unwrap().encrypted_prober(None);
            prober.unwrap().closed().unwrap()
        });
        assert!(closed.is_empty(), "{closed:?}");
        echo_secret(&pair.connect());
    }
}
