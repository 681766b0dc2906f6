//! Packets that are too big for the tunnel, whose MTU is 1450 bytes, or for the host's route to the
//! outside.

use orch_ebpf_common::{Be16, DropReason, FrontendKey};

use crate::datagram::{Addresses, Carries, Datagram};
use crate::frames::{FROM_CLIENT, Link, TO_CLIENT, TUNNEL, hopped, icmp_error};
use crate::world::{GATEWAY_MAC, LOCAL_MAC, LOOPBACK, OUTSIDE, REDIRECT, SHOT, VNI, World};

const MTU: usize = 1450;
const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);
const FROM_OUTSIDE: Link = Link([2, 0, 0, 0, 0, 0xdd], [2, 0, 0, 0, 0, 0xee]);
const TO_OUTSIDE: Link = Link(FROM_OUTSIDE.1, FROM_OUTSIDE.0);

/// A UDP packet of `len` bytes, with its IP and UDP headers, but without an Ethernet header.
fn packet(
    at: &Addresses,
    from: std::net::IpAddr,
    to: (std::net::IpAddr, u16),
    len: usize,
) -> Datagram {
    let headers = if at.is_v4() { 28 } else { 48 };
    Datagram::new((from, 40000), to, Carries::Udp, &vec![7; len - headers])
}

/// Builds the ICMP error "fragmentation needed" (in IPv6: "packet too big") that the sender of the
/// frame `refused` gets. It names the tunnel's MTU. `sides` are the error's source and destination.
fn too_big_error(
    at: &Addresses,
    link: Link,
    refused: &[u8],
    sides: (std::net::IpAddr, std::net::IpAddr),
) -> Vec<u8> {
    let mtu = u32::try_from(MTU).unwrap().to_be_bytes();
    let (header, code) = if at.is_v4() {
        (20, (3, 4))
    } else {
        (40, (2, 0))
    };
    let quoted = &refused[14..14 + header + 8];
    icmp_error(link, sides.0, sides.1, (code.0, code.1, mtu), quoted)
}

#[test]
fn task_gets_the_mtu_by_icmp_if_its_packet_is_too_big_for_the_tunnel_and_may_not_be_fragmented() {
    for at in Addresses::BOTH {
        let mut world = World::new();
        world.lead(
            FrontendKey::vip(VNI, at.vip.into()),
            1,
            &[(at.remote.into(), None)],
        );
        for to in [at.remote, at.vip] {
            for len in [MTU - 1, MTU] {
                let asked = packet(&at, at.client, (to, 6000), len);
                let met = asked.between(asked.from, (at.remote, 6000)).whole(TUNNEL);
                let sent = world.run("task_ingress", &asked.whole(FROM_CLIENT));
                assert_eq!(sent, (REDIRECT, met), "{to} {len}");
            }
            let before = world.dropped(DropReason::TooBig);
            let frame = packet(&at, at.client, (to, 6000), MTU + 1).whole(FROM_CLIENT);
            // The error quotes the packet as the task sent it, before its translation.
            let expected = too_big_error(&at, TO_CLIENT, &frame, (to, at.client));
            assert_eq!(
                world.run("task_ingress", &frame),
                (REDIRECT, expected),
                "{to}"
            );
            assert_eq!(world.dropped(DropReason::TooBig), before + 1, "{to}");
        }
    }
}

#[test]
fn outside_client_whose_packet_is_too_big_gets_the_tunnels_mtu_from_the_address_that_it_used() {
    for at in Addresses::BOTH {
        let mut world = World::new();
        let frontend = FrontendKey::published(at.is_v4(), 17, Be16::new(8080));
        world.lead(frontend, 1, &[(at.remote.into(), Some(80))]);
        let frame = packet(&at, at.outside, (at.node, 8080), MTU + 1).whole(FROM_OUTSIDE);
        let expected = too_big_error(&at, TO_OUTSIDE, &frame, (at.node, at.outside));
        for again in 0..2 {
            let answered = world.run("uplink_ingress", &frame);
            assert_eq!(answered, (REDIRECT, expected.clone()), "{again}");
        }
    }
}

#[test]
fn tunnel_mtu_does_not_limit_packets_between_tasks_of_one_host() {
    for at in Addresses::BOTH {
        let mut world = World::new();
        let big = packet(&at, at.client, (at.local, 6000), MTU + 50);
        let delivered = world.run("task_ingress", &big.whole(FROM_CLIENT));
        assert_eq!(delivered, (REDIRECT, big.whole(TO_LOCAL)));
    }
}

#[test]
fn packet_too_big_for_the_tunnel_passes_if_it_may_be_fragmented() {
    let at = Addresses::V4;
    let mut world = World::new();
    let big = packet(&at, at.client, (at.remote, 6000), MTU + 50);
    // Builds the frame without the flag "don't fragment", and corrects the IP header's checksum.
    let may_be_cut = |link| {
        let mut frame = big.whole(link);
        frame[20] = 0;
        let checksum = u32::from(u16::from_be_bytes([frame[24], frame[25]])) + 0x4000;
        let checksum = u16::try_from((checksum & 0xffff) + (checksum >> 16)).unwrap();
        frame[24..26].copy_from_slice(&checksum.to_be_bytes());
        frame
    };
    let sent = world.run("task_ingress", &may_be_cut(FROM_CLIENT));
    assert_eq!(sent, (REDIRECT, may_be_cut(TUNNEL)));
}

#[test]
fn icmp_errors_and_later_fragments_too_big_for_the_tunnel_are_not_answered() {
    let mut world = World::new();
    let at = Addresses::V4;
    let error = icmp_error(
        FROM_CLIENT,
        at.client,
        at.remote,
        (3, 3, [0; 4]),
        &[0x45; 1450],
    );
    world.assert_drop("task_ingress", &error, DropReason::TooBig);
    let at = Addresses::V6;
    let big = packet(&at, at.client, (at.remote, 6000), 3000);
    let fragments = big.fragments(FROM_CLIENT, 1416);
    let before = world.dropped(DropReason::TooBig);
    assert_eq!(world.run("task_ingress", &fragments[0]).0, REDIRECT);
    assert_eq!(world.run("task_ingress", &fragments[1]).0, SHOT);
    assert_eq!(world.dropped(DropReason::TooBig), before + 2);
}

#[test]
fn merged_tcp_segments_enter_the_tunnel_if_each_of_them_fits_its_mtu() {
    for at in Addresses::BOTH {
        let mut world = World::new();
        let payload = vec![7; 1800];
        let bulk = Datagram::new(
            (at.client, 40000),
            (at.remote, 80),
            Carries::Segment,
            &payload,
        );
        let fit = if at.is_v4() { 1410 } else { 1390 };
        let sent = world.run_segmented("task_ingress", &bulk.whole(FROM_CLIENT), fit);
        assert_eq!(sent, (REDIRECT, bulk.whole(TUNNEL)));
        let refused = world.run_segmented("task_ingress", &bulk.whole(FROM_CLIENT), fit + 1);
        let frame = bulk.whole(FROM_CLIENT);
        let expected = too_big_error(&at, TO_CLIENT, &frame, (at.remote, at.client));
        assert_eq!(refused, (REDIRECT, expected));
    }
}

#[test]
fn path_mtu_of_the_hosts_route_limits_packets_to_outside() {
    let at = Addresses::V4;
    let mut world = World::new();
    let send = |world: &mut World, len| {
        let frame = packet(&at, at.client, (at.outside, 6000), len).whole(FROM_CLIENT);
        (world.run("task_ingress", &frame), frame)
    };
    world.limit(OUTSIDE, 24, 1300);
    assert_eq!(send(&mut world, 1300).0.0, REDIRECT);
    let (refused, frame) = send(&mut world, 1301);
    let quoted = &frame[14..14 + 28];
    let size = 1300_u32.to_be_bytes();
    let expected = icmp_error(TO_CLIENT, at.outside, at.client, (3, 4, size), quoted);
    assert_eq!(refused, (REDIRECT, expected));
    // Adds an entry without a size limit (0) for the address `OUTSIDE` alone. It has priority over
    // the limit for the whole address range, so the packet that was too big now passes.
    world.limit(OUTSIDE, 32, 0);
    let (sent, frame) = send(&mut world, 1301);
    assert_eq!((sent.0, sent.1.len()), (REDIRECT, frame.len()));
}

#[test]
fn outbound_packet_above_the_mtu_of_its_route_is_fragmented_if_it_allows_that() {
    let at = Addresses::V4;
    let mut world = World::new();
    world.limit(OUTSIDE, 24, 1300);
    let device = world.plug_tunnel();
    for (carries, port) in [
        (Carries::Udp, 6000),
        (Carries::UdpUnchecked, 6001),
        (Carries::EchoRequest, 0),
    ] {
        for len in [1301, 1402, 3299] {
            let to = (at.outside, port);
            let mut asked = Datagram::new((at.client, 5060), to, carries, &vec![7; len - 28]);
            asked.id = 0x1234;
            // Builds one frame with the whole packet, but without the flag "don't fragment": the
            // fragment size of 4000 bytes is larger than the packet.
            let whole = asked.fragments(FROM_CLIENT, 4000).remove(0);
            let (verdict, last) = world.run("task_ingress", &whole);
            assert_eq!(verdict, REDIRECT, "{carries:?} {len}");
            let translated = asked.between((at.node, 5060), to);
            let expected = translated.fragments(FROM_CLIENT, 1280);
            for (index, fragment) in expected.iter().enumerate() {
                let entered = match index + 1 == expected.len() {
                    true => last.clone(),
                    false => device.receive(),
                };
                let sent = world.run_marked("overlay_ingress", &entered, LOOPBACK);
                assert_eq!(
                    sent,
                    (REDIRECT, hopped(fragment.clone())),
                    "{carries:?} {len}"
                );
            }
        }
    }
    assert_eq!(world.dropped(DropReason::TooBig), 0);
}
