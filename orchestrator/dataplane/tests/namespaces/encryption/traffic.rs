//! Every kind of traffic arrives, and none of it can be read between the hosts.

use std::net::UdpSocket;

use nix::sys::socket::{setsockopt, sockopt};
use orch_core::networking::network::Protocol;
use orch_core::objects::encryption::Encryption;
use orch_dataplane::Reached;

use super::{Pair, echo_secret, expect_sessions};
use crate::capture::{Capture, SECRET};
use crate::cluster::{PORT, PUBLISHED, VIP};
use crate::lab::{Lab, SECOND_VNI, overlay, overlay_v6, underlay, underlay_v6};
use crate::sizes::{mtu_of, try_sizes};
use crate::sockets::{connect, greeting, patience};

#[test]
fn tasks_hosts_and_outside_clients_reach_a_task_and_nothing_is_readable_between_hosts() {
    let lab = Lab::new(2);
    let mut pair = Pair::encrypted(&lab);
    let capture = Capture::start(&lab);
    let inside = [
        pair.task.address,
        pair.task.address_v6,
        overlay(VIP),
        overlay_v6(VIP),
    ];
    for client in [&pair.asker.namespace, &pair.one.namespace] {
        for address in inside {
            let stream = connect(client, address, PORT).unwrap();
            assert!(greeting(&stream).starts_with("task "));
            echo_secret(&stream);
        }
        assert!(
            client
                .ping(&format!("-c 1 -W 5 {}", pair.task.address))
                .answered
        );
    }
    for direct_return in [false, true] {
        pair.cluster
            .each_pool(|pool| pool.direct_return = direct_return)
            .apply();
        for (address, client) in [
            (underlay(1), underlay(100)),
            (underlay_v6(1), underlay_v6(100)),
        ] {
            let stream = connect(&lab.client, address, PUBLISHED).unwrap();
            assert_eq!(greeting(&stream), format!("task {client}"));
            echo_secret(&stream);
        }
    }
    assert_eq!(capture.expect_encrypted().fragments, 0);
}

#[test]
fn encrypted_tunnel_works_between_hosts_with_ipv6_only() {
    let lab = Lab::over_ipv6(2);
    let pair = Pair::encrypted(&lab);
    assert_eq!(mtu_of(&pair.asker), "1370");
    let capture = Capture::start(&lab);
    echo_secret(&pair.connect());
    capture.expect_encrypted();
    assert_eq!(reached(&pair), Reached::Whole(1370));
}

#[test]
fn encrypted_probe_reports_a_path_that_loses_large_packets() {
    let lab = Lab::new(2);
    let pair = Pair::encrypted(&lab);
    // The other host does not notice this: it sends by the MTU of its own device.
    pair.two.namespace.ip("link set eth0 mtu 1300");
    assert_eq!(reached(&pair), Reached::OnlySmall(1390));
}

/// The answer of the second host to the first one's probes of both sizes.
fn reached(pair: &Pair) -> Reached {
    let prober = pair
        .one
        .run(|_, plane| plane.as_ref().unwrap().encrypted_prober(None));
    let reached = pair.one.namespace.run(|| prober.unwrap().run(7).unwrap());
    reached[&pair.two.address]
}

#[test]
fn encrypted_packets_of_every_size_arrive_or_their_sender_gets_an_mtu_error() {
    try_sizes(1500, true, Encryption::Encrypted);
    try_sizes(9000, false, Encryption::Encrypted);
}

/// A pair whose second host lets a decrypted segment wait for the next one for longer than a test
/// runs. So a busy processor does not change which packets are merged.
fn merging_patiently(lab: &Lab) -> Pair<'_> {
    const SCRIPT: &str = "mount -t sysfs sysfs /sys && cd /sys/class/net/orch-wg && \
         { test ! -e tun_flags || test $(cat gro_flush_timeout) -gt 0; } && \
         echo 600000000000 >gro_flush_timeout";
    let pair = Pair::encrypted(lab);
    let host = &pair.two.namespace;
    host.shell(&["unshare", "-m", "sh", "-c", SCRIPT]);
    pair
}

#[test]
fn decrypted_segments_reach_their_task_merged() {
    let lab = Lab::new(2);
    let pair = merging_patiently(&lab);
    let capture = Capture::start_in(&pair.task.namespace);
    echo_secret(&pair.connect());
    let largest = capture.end().largest_to_server;
    assert!(largest > 1500, "{largest}");
}

#[test]
fn decrypted_pings_and_datagrams_do_not_wait_to_be_merged() {
    let lab = Lab::new(2);
    let pair = merging_patiently(&lab);
    let ping = format!("-c 1 -W 5 {}", pair.task.address);
    assert!(pair.asker.namespace.ping(&ping).answered);
    let bind = |port| move || UdpSocket::bind(("0.0.0.0", port)).unwrap();
    let client = pair.asker.namespace.run(bind(0));
    client.connect((pair.task.address, PORT)).unwrap();
    echo_datagram(&client, &pair.task.namespace.run(bind(PORT)), 1);
}

#[test]
fn datagrams_that_the_kernel_has_merged_arrive_one_by_one() {
    let lab = Lab::new(2);
    let pair = Pair::encrypted(&lab);
    let capture = Capture::start(&lab);
    let bind = |port| move || UdpSocket::bind(("::", port)).unwrap();
    let (client, server) = (
        pair.asker.namespace.run(bind(0)),
        pair.task.namespace.run(bind(PORT)),
    );
    server.set_read_timeout(Some(patience())).unwrap();
    setsockopt(&client, sockopt::UdpGsoSegment, &1000).unwrap();
    for address in [pair.task.address, pair.task.address_v6] {
        client
            .send_to(SECRET.repeat(2000).as_bytes(), (address, PORT))
            .unwrap();
        for _ in 0..20 {
            let mut datagram = [0; 2000];
            let length = server.recv(&mut datagram).unwrap();
            assert_eq!(&datagram[..length], SECRET.repeat(100).as_bytes());
        }
    }
    capture.expect_encrypted();
}

/// The server listens on all addresses, so it answers from its address in the first network, which
/// has the default route and stays plain.
#[test]
fn udp_answers_are_encrypted_after_a_published_port_has_moved_to_an_encrypted_network() {
    let lab = Lab::new(2);
    let mut pair = Pair::plain(&lab);
    let second = pair.two.connect(&pair.task, 3);
    let cluster = pair.cluster.second_endpoint(second, pair.two);
    cluster.publish(Protocol::Udp, &[&pair.task]).apply();
    let bind = |port| move || UdpSocket::bind(("0.0.0.0", port)).unwrap();
    let server = pair.task.namespace.run(bind(PORT));
    let [outside, host] = [&lab.client, &pair.one.namespace].map(|at| at.run(bind(0)));
    outside.connect((underlay(1), PUBLISHED)).unwrap();
    let capture = Capture::start(&lab);
    echo_datagram(&outside, &server, 10);
    assert!(capture.end().readable > 0);

    let cluster = cluster.encryption_of(SECOND_VNI, Encryption::Encrypted);
    cluster.publish_second(Protocol::Udp, second).keys().apply();
    expect_sessions(&lab);
    host.connect((second, PORT)).unwrap();
    let capture = Capture::start(&lab);
    // The longer answer leaves the container in fragments.
    for repeats in [10, 400] {
        echo_datagram(&outside, &server, repeats);
        echo_datagram(&host, &server, repeats);
    }
    capture.expect_encrypted();
}

/// Both kinds of datagram leave the task from the same socket and address.
#[test]
fn datagram_of_a_task_on_two_networks_is_an_answer_only_for_a_port_that_has_asked() {
    let lab = Lab::new(2);
    let mut pair = Pair::plain(&lab);
    let second = pair.two.connect(&pair.task, 3);
    let cluster = pair.cluster.second_endpoint(second, pair.two);
    cluster.publish_second(Protocol::Udp, second).apply();
    let bind = |port| move || UdpSocket::bind(("0.0.0.0", port)).unwrap();
    let server = pair.task.namespace.run(bind(PORT));
    let [asking, silent] = [4001, 4002].map(|port| lab.client.run(bind(port)));
    asking.connect((underlay(1), PUBLISHED)).unwrap();
    echo_datagram(&asking, &server, 1);
    for (client, port, sender) in [(asking, 4001, underlay(1)), (silent, 4002, underlay(2))] {
        server.send_to(b"later", (underlay(100), port)).unwrap();
        client.set_read_timeout(Some(patience())).unwrap();
        assert_eq!(client.recv_from(&mut [0; 16]).unwrap().1.ip(), sender);
    }
}

/// Sends the secret text from a connected client to a server, which answers with copies of it.
fn echo_datagram(client: &UdpSocket, server: &UdpSocket, repeats: usize) {
    let (answer, mut datagram) = (SECRET.repeat(repeats), [0; 8000]);
    for socket in [client, server] {
        socket.set_read_timeout(Some(patience())).unwrap();
    }
    client.send(SECRET.as_bytes()).unwrap();
    let (_, peer) = server.recv_from(&mut datagram).unwrap();
    server.send_to(answer.as_bytes(), peer).unwrap();
    let length = client.recv(&mut datagram).unwrap();
    assert_eq!(&datagram[..length], answer.as_bytes());
}

#[test]
fn tunnel_of_two_tasks_works_inside_an_encrypted_network() {
    let lab = Lab::new(2);
    let pair = Pair::encrypted(&lab);
    let capture = Capture::start(&lab);
    let (asker, task) = (&pair.asker, &pair.task);
    for (id, ends) in [
        (1, [asker.address, task.address]),
        (2, [asker.address_v6, task.address_v6]),
    ] {
        for (end, remote, last) in [(asker, ends[1], 1), (task, ends[0], 2)] {
            let settings = format!("id {id} remote {remote} dstport {} dev eth0", 8470 + id);
            end.namespace
                .ip(&format!("link add own{id} up type vxlan {settings}"));
            end.namespace
                .ip(&format!("addr add 172.30.{id}.{last}/24 dev own{id}"));
        }
        let address = format!("172.30.{id}.2").parse().unwrap();
        let stream = connect(&asker.namespace, address, PORT).unwrap();
        assert!(greeting(&stream).starts_with("task "));
        echo_secret(&stream);
    }
    capture.expect_encrypted();
}

#[test]
fn network_in_use_is_switched_in_both_directions_without_losing_a_connection() {
    let lab = Lab::new(2);
    let mut pair = Pair::plain(&lab);
    let other = pair.one.container_on(crate::lab::TWIN_VNI, 4);
    let outside = connect(&lab.client, underlay(1), PUBLISHED).unwrap();
    greeting(&outside);
    let streams = [pair.connect(), outside];
    pair.cluster.encryption(Encryption::Prepared).keys().apply();
    expect_sessions(&lab);
    for (encryption, mtu) in [(Encryption::Encrypted, "1390"), (Encryption::Plain, "1450")] {
        pair.cluster.encryption(encryption).apply();
        assert_eq!([mtu_of(&pair.asker), mtu_of(&other)], [mtu, "1450"]);
        let capture = Capture::start(&lab);
        streams.iter().for_each(echo_secret);
        assert_eq!(capture.end().readable > 0, encryption.is_plain());
    }
    let devices = pair.one.namespace.ip("-br link");
    assert!(
        !devices.contains("orch-wg") && !devices.contains("orch-split"),
        "{devices}"
    );
}
