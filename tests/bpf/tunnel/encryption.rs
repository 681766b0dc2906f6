//! Packets of encrypted networks, on their way into and out of the WireGuard device.
//!
//! A test run does not show to which device a packet is redirected, but the frame does: the VXLAN
//! device gets frames without tunnel headers, and only the WireGuard device gets inner addresses.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use orch_ebpf_common::{
    Address, Be16, DropReason, EncryptedPath, Endpoint, EndpointKey, FrontendKey, Network,
};

use crate::datagram::{Addresses, Carries, Datagram};
use crate::frames::{
    ADVERTISED, FROM_CLIENT, Link, MOVABLE, TO_CLIENT, TUNNEL, hopped, icmp_error, ping, reset,
    segment, syn, udp, udp_without_checksum, wrapped,
};
use crate::mss;
use crate::tunnel::unwrap;
use crate::world::{
    CLIENT, ENCRYPTION_PORT, Fate, GATEWAY_MAC, INNER, LOCAL, LOCAL_MAC, LOOPBACK, NODE,
    OTHER_INNER, OTHER_NODE, OUTSIDE, PASS, REDIRECT, REMOTE, SHOT, VNI, World,
};

const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);
const FROM_OUTSIDE: Link = Link([2, 0, 0, 0, 0, 0xdd], [2, 0, 0, 0, 0, 0xee]);
/// The VXLAN header of the network [`VNI`].
const VXLAN: [u8; 8] = [8, 0, 0, 0, 0, 0x10, 1, 0];
/// Time limit for a drop to be counted. Longer than the kernel needs to hand a packet to a device
/// of the same host.
const PATIENCE: Duration = Duration::from_secs(10);

/// A world whose network is encrypted, and whose hosts have keys.
fn world() -> World {
    let mut world = World::new();
    world.encrypt();
    world.exchange_keys();
    world
}

/// Lets the virtual address lead to the task of the other host.
fn serve_remote(world: &mut World, at: &Addresses) {
    let frontend = FrontendKey::vip(VNI, at.vip.into());
    world.lead(frontend, 1, &[(at.remote.into(), None)]);
}

/// A frame as it comes out of the WireGuard device, from this inner address and to this port.
fn decrypted_from(source: Ipv4Addr, port: u16, frame: &[u8]) -> Vec<u8> {
    let carried = [&VXLAN[..], frame].concat();
    udp_without_checksum(TUNNEL, (source, 50_000), (INNER, port), &carried)
}

/// A frame of the other host as it comes out of the WireGuard device.
fn decrypted(frame: &[u8]) -> Vec<u8> {
    decrypted_from(OTHER_INNER, 4789, frame)
}

/// Checks that a program has sent `frame` into the encrypted tunnel. Leaves out the outer Ethernet
/// header, because the kernel removes it.
#[track_caller]
fn assert_encrypted((verdict, sent): Fate, frame: &[u8]) {
    // Takes the tunnel's UDP source port from the sent frame. The test cannot predict that port,
    // because it follows from a hash which the kernel seeds at random.
    let port = u16::from_be_bytes([sent[34], sent[35]]);
    let carried = [&VXLAN[..], frame].concat();
    let expected = udp_without_checksum(TUNNEL, (INNER, port), (OTHER_INNER, 4789), &carried);
    assert_eq!((verdict, &sent[14..]), (REDIRECT, &expected[14..]));
    assert!((32768..=60999).contains(&port), "{port}");
}

/// A UDP packet of the client with `len` bytes, not counting its Ethernet header.
fn sized(at: &Addresses, to: IpAddr, len: usize) -> Datagram {
    let headers = if at.is_v4() { 28 } else { 48 };
    let payload = vec![7; len - headers];
    Datagram::new((at.client, 40_000), (to, 6000), Carries::Udp, &payload)
}

#[test]
fn packets_of_an_encrypted_network_to_another_host_get_tunnel_headers_with_inner_addresses() {
    let mut world = world();
    // Unencrypted packets take the VXLAN device if there is no route to the other host, and bypass
    // that device if there is one. Encrypted packets must take neither way.
    for has_route in [false, true] {
        if has_route {
            world.reach_other_node();
        }
        for at in Addresses::BOTH {
            serve_remote(&mut world, &at);
            for (to, port) in [(at.remote, 40_000), (at.vip, 40_001)] {
                for carries in [Carries::Syn, Carries::Udp, Carries::Sctp(1)] {
                    let asked = Datagram::new((at.client, port), (to, 80), carries, &[7; 16]);
                    let sent = world.run("task_ingress", &asked.whole(FROM_CLIENT));
                    let expected = asked.between(asked.from, (at.remote, 80));
                    assert_encrypted(sent, &expected.whole(TUNNEL));
                }
            }
            let sent = world.run("task_ingress", &ping(FROM_CLIENT, at.client, at.remote, 7));
            assert_encrypted(sent, &ping(TUNNEL, at.client, at.remote, 7));
        }
    }
}

#[test]
fn large_packet_of_an_encrypted_network_enters_the_encrypted_tunnel_if_it_may_be_fragmented() {
    let at = Addresses::V4;
    let large = sized(&at, at.remote, 1500);
    // Builds one frame with the whole packet, but without the flag "don't fragment": the fragment
    // size of 4000 bytes is larger than the packet.
    let frame = |link| large.fragments(link, 4000).remove(0);
    let sent = world().run("task_ingress", &frame(FROM_CLIENT));
    assert_encrypted(sent, &frame(TUNNEL));
}

#[test]
fn merged_datagrams_of_an_encrypted_network_go_through_the_splitter_and_not_the_vxlan_device() {
    let mut world = world();
    for at in Addresses::BOTH {
        let frame = |link| udp(link, (at.client, 40_000), (at.remote, 6000), &[7; 64]);
        // On the way to the splitter, the VXLAN header and the receiving host's inner address take
        // the place of the frame's link-layer addresses.
        let mut marked = frame(FROM_CLIENT);
        marked[..8].copy_from_slice(&VXLAN);
        marked[8..12].copy_from_slice(&OTHER_INNER.octets());
        let sent = world.run_segmented("task_ingress", &frame(FROM_CLIENT), 32);
        assert_eq!(sent, (REDIRECT, marked.clone()));
        assert_encrypted(world.run("split_out_ingress", &marked), &frame(TUNNEL));
    }
}

#[test]
fn syn_of_an_encrypted_network_to_a_host_without_a_key_gets_a_reset_and_counts_as_a_drop() {
    for at in Addresses::BOTH {
        let mut world = World::new();
        world.encrypt();
        serve_remote(&mut world, &at);
        for (count, to) in [(1, at.remote), (2, at.vip)] {
            let (client, server) = ((at.client, 40_000), (to, 80));
            let answer = world.run("task_ingress", &syn(FROM_CLIENT, client, server));
            let expected = reset(TO_CLIENT, server, client, 0, Some(1001));
            assert_eq!(answer, (REDIRECT, expected), "{to}");
            assert_eq!(world.dropped(DropReason::NoKey), count, "{to}");
        }
        let local = |link| syn(link, (at.client, 40_000), (at.local, 80));
        let delivered = world.run("task_ingress", &local(FROM_CLIENT));
        assert_eq!(delivered, (REDIRECT, local(TO_LOCAL)), "needs no key");
    }
}

#[test]
fn segment_after_the_syn_is_dropped_without_a_reset_while_the_other_hosts_key_is_missing() {
    let mut world = world();
    for at in Addresses::BOTH {
        serve_remote(&mut world, &at);
        for (to, port) in [(at.remote, 40_000), (at.vip, 40_001)] {
            let client = (at.client, port);
            let opened = world.run("task_ingress", &syn(FROM_CLIENT, client, (to, 80)));
            assert_encrypted(opened, &syn(TUNNEL, client, (at.remote, 80)));
            world.delete::<_, EncryptedPath>("ENCRYPTED_PATHS", Address::from(OTHER_NODE));
            let later = segment(FROM_CLIENT, client, (to, 80), b"secret");
            world.assert_drop("task_ingress", &later, DropReason::NoKey);
            world.exchange_keys();
            let expected = segment(TUNNEL, client, (at.remote, 80), b"secret");
            assert_encrypted(world.run("task_ingress", &later), &expected);
        }
    }
}

#[test]
fn host_that_encrypts_sends_a_packet_of_an_unknown_network_like_one_of_an_encrypted_network() {
    let mut world = World::new();
    world.prepare_encryption();
    let frame = |link| segment(link, (CLIENT, 40_000), (REMOTE, 80), b"secret");
    let sent = world.run("task_ingress", &frame(FROM_CLIENT));
    assert_eq!(sent, (REDIRECT, frame(TUNNEL)), "the network is plain");
    world.delete::<_, Network>("NETWORKS", VNI);
    world.assert_drop("task_ingress", &frame(FROM_CLIENT), DropReason::NoKey);
    world.exchange_keys();
    let sent = world.run("task_ingress", &frame(FROM_CLIENT));
    assert_encrypted(sent, &frame(TUNNEL));
}

#[test]
fn uplink_leaves_plain_tunnel_packets_of_encrypted_or_unknown_networks_to_the_kernel() {
    let frame = |link| syn(link, (REMOTE, 40_000), (LOCAL, 80));
    let plain = wrapped(&frame(TUNNEL));
    for is_known in [true, false] {
        let mut world = World::new();
        world.prepare_encryption();
        world.set("TUNNELS", Address::from(OTHER_NODE), LOOPBACK);
        let delivered = world.run("uplink_ingress", &plain);
        assert_eq!(delivered, (REDIRECT, frame(TO_LOCAL)), "still plain");
        match is_known {
            true => world.encrypt(),
            false => world.delete::<_, Network>("NETWORKS", VNI),
        }
        let left = world.run("uplink_ingress", &plain);
        assert_eq!(left, (PASS, plain.clone()), "{is_known}");
    }
}

/// Waits until the programs have dropped a packet for `reason`. The kernel may handle a packet
/// after the call that sends it has returned.
fn await_drop(world: &World, reason: DropReason) {
    let deadline = Instant::now() + PATIENCE;
    while world.dropped(reason) == 0 {
        assert!(Instant::now() < deadline, "no drop for {}", reason.name());
        std::thread::yield_now();
    }
}

#[test]
fn plain_tunnel_packet_of_an_encrypted_or_unknown_network_is_dropped_at_the_vxlan_device() {
    let mut world = world();
    let socket = world.plug_vxlan_device();
    let frame = syn(TUNNEL, (REMOTE, 40_000), (LOCAL, 80));
    let plain = [&VXLAN[..], &frame[..]].concat();
    socket.send(&plain).unwrap();
    await_drop(&world, DropReason::NotEncrypted);
    world.delete::<_, Network>("NETWORKS", VNI);
    socket.send(&plain).unwrap();
    await_drop(&world, DropReason::UnknownNetwork);
    assert_eq!(world.dropped(DropReason::NotEncrypted), 1);
}

/// Checks that the client's packets to the other host may have `mtu` bytes, and that a larger one
/// gets the error "too big" with this size. `assert_sent` checks how a packet is sent.
fn assert_mtu(world: &mut World, mtu: usize, assert_sent: impl Fn(Fate, &[u8])) {
    let size = u32::try_from(mtu).unwrap().to_be_bytes();
    for at in Addresses::BOTH {
        let (kind, code, quoted) = if at.is_v4() { (3, 4, 28) } else { (2, 0, 48) };
        let largest = sized(&at, at.remote, mtu);
        let sent = world.run("task_ingress", &largest.whole(FROM_CLIENT));
        assert_sent(sent, &largest.whole(TUNNEL));
        serve_remote(world, &at);
        for to in [at.remote, at.vip] {
            let frame = sized(&at, to, mtu + 1).whole(FROM_CLIENT);
            let quoted = &frame[14..14 + quoted];
            let expected = icmp_error(TO_CLIENT, to, at.client, (kind, code, size), quoted);
            let answer = world.run("task_ingress", &frame);
            assert_eq!(answer, (REDIRECT, expected), "{to}");
        }
    }
}

#[test]
fn error_too_big_reports_1390_bytes_in_an_encrypted_network() {
    assert_mtu(&mut world(), 1390, assert_encrypted);
}

#[test]
fn error_too_big_reports_1450_bytes_in_a_plain_network_of_a_host_that_encrypts() {
    let mut world = world();
    world.set("NETWORKS", VNI, Network::default());
    assert_mtu(&mut world, 1450, |sent, frame| {
        assert_eq!(sent, (REDIRECT, frame.to_vec()));
    });
}

/// The TCP option for the largest segments that fit into packets of `mtu` bytes.
fn segment_size(at: &Addresses, mtu: u16) -> [u8; 4] {
    let headers = if at.is_v4() { 40 } else { 60 };
    let [high, low] = (mtu - headers).to_be_bytes();
    [2, 4, high, low]
}

#[test]
fn segment_size_of_an_outside_client_is_lowered_to_fit_the_tunnel_of_the_tasks_network() {
    for at in Addresses::BOTH {
        let mut world = world();
        let frontend = FrontendKey::published(at.is_v4(), 6, Be16::new(8080));
        world.lead(frontend, 1, &[(at.remote.into(), Some(80))]);
        let (node, task) = ((at.node, 8080), (at.remote, 80));
        let [usual, plain, encrypted] = [1500, 1450, 1390].map(|mtu| segment_size(&at, mtu));

        let client = (at.outside, 50_000);
        let asked = mss::syn(FROM_OUTSIDE, client, node, false, &usual);
        let link = if at.is_v4() { ADVERTISED } else { MOVABLE };
        let expected = hopped(mss::syn(link, client, task, false, &encrypted));
        assert_encrypted(world.run("uplink_ingress", &asked), &expected);

        // The frames of test runs arrive on the loopback device, so it stands in for the splitter.
        world.change_config(|config| config.splitter_ifindex = LOOPBACK);
        let answer = decrypted(&mss::syn(TUNNEL, task, client, true, &usual));
        let expected = hopped(mss::syn(TUNNEL, node, client, true, &encrypted));
        assert_eq!(world.run("split_in_ingress", &answer), (REDIRECT, expected));

        world.prepare_encryption();
        world.set("NETWORKS", VNI, Network::default());
        let client = (at.outside, 50_001);
        let asked = mss::syn(FROM_OUTSIDE, client, node, false, &usual);
        let expected = hopped(mss::syn(link, client, task, false, &plain));
        assert_eq!(world.run("uplink_ingress", &asked), (REDIRECT, expected));
    }
}

#[test]
fn datagram_to_the_encryption_port_is_left_to_the_host_even_if_a_service_publishes_that_port() {
    let mut world = World::new();
    for protocol in [6, 17] {
        let frontend = FrontendKey::published(true, protocol, Be16::new(ENCRYPTION_PORT));
        world.serve(frontend, 1, &[(LOCAL, Some(80))]);
    }
    let (client, node, task) = ((OUTSIDE, 50_000), (NODE, ENCRYPTION_PORT), (LOCAL, 80));
    let datagram = udp(FROM_OUTSIDE, client, node, b"handshake");
    let served = world.run("uplink_ingress", &datagram);
    let expected = hopped(udp(TO_LOCAL, client, task, b"handshake"));
    assert_eq!(served, (REDIRECT, expected), "without a WireGuard device");
    world.encrypt();
    let left = world.run("uplink_ingress", &datagram);
    assert_eq!(left, (PASS, datagram));
    let served = world.run("uplink_ingress", &syn(FROM_OUTSIDE, client, node));
    assert_eq!(
        served,
        (REDIRECT, hopped(syn(TO_LOCAL, client, task))),
        "TCP"
    );
}

#[test]
fn decrypted_packets_from_the_splitter_are_delivered_to_their_task() {
    let mut world = world();
    for at in Addresses::BOTH {
        for carries in [Carries::Syn, Carries::Udp, Carries::EchoRequest] {
            let packet = Datagram::new((at.remote, 40_000), (at.local, 80), carries, b"secret");
            let delivered = world.run("split_in_ingress", &decrypted(&packet.whole(TUNNEL)));
            assert_eq!(delivered, (REDIRECT, packet.whole(TO_LOCAL)), "{packet:?}");
        }
    }
}

#[test]
fn outside_client_of_a_removed_task_gets_a_reset_through_the_tunnel_to_its_ingress_host() {
    for at in Addresses::BOTH {
        let mut world = world();
        // The frames of test runs arrive on the loopback device, so it stands in for the splitter.
        world.change_config(|config| config.splitter_ifindex = LOOPBACK);
        let (client, task) = ((at.outside, 50_000), (at.local, 80));
        let opened = world.run("split_in_ingress", &decrypted(&syn(TUNNEL, client, task)));
        assert_eq!(opened, (REDIRECT, syn(TO_LOCAL, client, task)));
        let address = at.local.into();
        world.delete::<_, Endpoint>("ENDPOINTS", EndpointKey { vni: VNI, address });
        let late = decrypted(&segment(TUNNEL, client, task, b"hello"));
        let expected = reset(TUNNEL, task, client, 5001, None);
        assert_encrypted(world.run("split_in_ingress", &late), &expected);
    }
}

#[test]
fn plain_packets_stay_in_order_when_a_decrypted_packet_leaves_the_splitter_between_them() {
    let mut world = unwrap::world();
    world.prepare_encryption();
    world.exchange_keys();
    let frame = udp(TUNNEL, (REMOTE, 40_000), (LOCAL, 53), &[7; 64]);
    let (plain, decrypted) = (wrapped(&frame), decrypted(&frame));
    assert_eq!(
        world.run("uplink_ingress", &plain).0,
        REDIRECT,
        "none waits"
    );
    // In each of 50 rounds, the first plain packet waits for the VXLAN device, so the second must
    // be left to that device too. The programs forget a waiting packet after at most two ticks of
    // the kernel's clock, so the test requires this only of most rounds.
    let behind = (0..50).filter(|_| {
        assert_eq!(world.run_segmented("uplink_ingress", &plain, 32).0, PASS);
        assert_eq!(world.run("split_in_ingress", &decrypted).0, REDIRECT);
        world.run("uplink_ingress", &plain).0 == PASS
    });
    assert!(behind.count() > 25);
}

#[test]
fn decrypted_packet_is_dropped_unless_it_is_from_another_host_and_for_the_tunnels_port() {
    let mut world = world();
    let frame = syn(TUNNEL, (REMOTE, 40_000), (LOCAL, 80));
    for (source, port, reason) in [
        (Ipv4Addr::new(239, 0, 0, 3), 4789, DropReason::UnknownPeer),
        (INNER, 4789, DropReason::UnknownPeer),
        (OTHER_NODE, 4789, DropReason::UnknownPeer),
        (OTHER_INNER, ENCRYPTION_PORT, DropReason::NoTunnel),
    ] {
        let packet = decrypted_from(source, port, &frame);
        world.assert_drop("split_in_ingress", &packet, reason);
    }
}

#[test]
fn decrypted_packet_that_is_cut_off_at_any_length_is_dropped() {
    let mut world = world();
    for at in Addresses::BOTH {
        let frame = segment(TUNNEL, (at.remote, 40_000), (at.local, 80), b"secret");
        let whole = decrypted(&frame);
        // Keeps at least the Ethernet and IPv4 headers (34 bytes), because the kernel may refuse
        // test runs on shorter frames.
        for len in 34..whole.len() {
            world.assert_drop("split_in_ingress", &whole[..len], DropReason::Malformed);
        }
        // Here, the outer headers are valid, and only their payload is cut off.
        let carried = &whole[42..];
        for len in 0..carried.len() {
            let (from, to) = ((OTHER_INNER, 50_000), (INNER, 4789));
            let cut = udp_without_checksum(TUNNEL, from, to, &carried[..len]);
            assert_eq!(world.run("split_in_ingress", &cut).0, SHOT, "{len}");
        }
    }
    assert_eq!(world.flows(), []);
}
