//! ICMPv6 errors about packets that the BPF programs have translated, and about other packets.

use std::net::Ipv6Addr;

use orch_ebpf_common::{Be16, DropReason, FrontendKey};

use crate::frames::{
    FROM_CLIENT, Link, Side, TO_CLIENT, hopped, icmp_error, ping, segment, udp, unreachable,
};
use crate::world::{
    CLIENT_V6, GATEWAY_MAC, LOCAL_MAC, LOCAL_V6, NODE_V6, OUTSIDE_V6, PASS, REDIRECT, REMOTE_V6,
    VIP_V6, VNI, World, vip_v6,
};

const FROM_OUTSIDE: Link = Link([2; 6], [4; 6]);
const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);
/// A router between the host and the outside.
const ROUTER: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0xee, 0, 0, 0, 0, 1);
const CLIENT_SIDE: Side<Ipv6Addr> = (CLIENT_V6, 40000);
const OUTSIDE_SIDE: Side<Ipv6Addr> = (OUTSIDE_V6, 50000);
const NODE_SIDE: Side<Ipv6Addr> = (NODE_V6, 8080);
const VIP_SIDE: Side<Ipv6Addr> = (VIP_V6, 6379);
/// Type, code and next four bytes of the ICMPv6 error "port unreachable".
const PORT: (u8, u8, [u8; 4]) = (1, 4, [0; 4]);
/// Type, code and next four bytes of the ICMPv6 error "packet too big", with an MTU of 1400.
const TOO_BIG: (u8, u8, [u8; 4]) = (2, 0, [0, 0, 0x05, 0x78]);
/// Type, code and next four bytes of the ICMPv6 error "time exceeded".
const EXPIRED: (u8, u8, [u8; 4]) = (3, 0, [0; 4]);
/// Type, code and next four bytes of the ICMPv6 error "parameter problem", which points at byte 40
/// of the quoted packet.
const PROBLEM: (u8, u8, [u8; 4]) = (4, 0, [0, 0, 0, 40]);

/// The IP packet in a frame: all bytes after the Ethernet header.
fn packet(frame: &[u8]) -> &[u8] {
    &frame[14..]
}

#[test]
fn port_unreachable_from_outside_reaches_the_task_that_sent_the_datagram() {
    let mut world = World::new();
    let asked = udp(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE_V6, 53), b"question");
    let (_, sent) = world.run("task_ingress", &asked);
    let asked = hopped(asked);
    // The error quotes only the packet's headers (48 bytes), or the whole packet (56 bytes).
    for len in [48, 56] {
        let error = icmp_error(
            FROM_OUTSIDE,
            OUTSIDE_V6,
            NODE_V6,
            PORT,
            &packet(&sent)[..len],
        );
        let quoted = &packet(&asked)[..len];
        let expected = hopped(icmp_error(TO_CLIENT, OUTSIDE_V6, CLIENT_V6, PORT, quoted));
        assert_eq!(world.run("uplink_ingress", &error), (REDIRECT, expected));
    }
}

#[test]
fn icmp_error_of_an_outside_router_keeps_its_source_address_type_and_parameters() {
    let mut world = World::new();
    let asked = segment(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE_V6, 443), &[7; 100]);
    let (_, sent) = world.run("task_ingress", &asked);
    let asked = hopped(asked);
    // The quoted part may end before, within or after TCP's checksum, which is at the bytes 56 and
    // 57. The programs translate the checksum if it is complete.
    for (kind, len) in [
        (TOO_BIG, 48),
        (EXPIRED, 57),
        (PROBLEM, 58),
        (TOO_BIG, packet(&sent).len()),
    ] {
        let error = icmp_error(FROM_OUTSIDE, ROUTER, NODE_V6, kind, &packet(&sent)[..len]);
        let mut quoted = packet(&asked)[..len].to_vec();
        if len == 57 {
            quoted[56] = packet(&sent)[56];
        }
        let expected = hopped(icmp_error(TO_CLIENT, ROUTER, CLIENT_V6, kind, &quoted));
        assert_eq!(world.run("uplink_ingress", &error), (REDIRECT, expected));
    }
}

#[test]
fn icmp_error_about_a_ping_finds_its_task_by_the_pings_identifier() {
    let mut world = World::new();
    let asked = ping(FROM_CLIENT, CLIENT_V6, OUTSIDE_V6, 5);
    let (_, sent) = world.run("task_ingress", &asked);
    let error = icmp_error(FROM_OUTSIDE, ROUTER, NODE_V6, EXPIRED, packet(&sent));
    let expected = hopped(icmp_error(
        TO_CLIENT,
        ROUTER,
        CLIENT_V6,
        EXPIRED,
        packet(&hopped(asked)),
    ));
    assert_eq!(world.run("uplink_ingress", &error), (REDIRECT, expected));
}

#[test]
fn client_gets_a_backends_port_unreachable_from_the_virtual_address() {
    for backend in [LOCAL_V6, REMOTE_V6] {
        let mut world = World::new();
        world.serve_v6(vip_v6(), 1, &[(backend, None)]);
        let asked = udp(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, b"x");
        world.run("task_ingress", &asked);
        // In test runs, `task_ingress` treats every frame as sent by the client's container. So the
        // test also gives that container the backend's address, to answer as the backend.
        world.also_has(VNI, backend);
        let met = udp(FROM_CLIENT, CLIENT_SIDE, (backend, 6379), b"x");
        let refused = world.run("task_ingress", &unreachable(FROM_CLIENT, &met, 4));
        assert_eq!(refused, (REDIRECT, unreachable(TO_CLIENT, &asked, 4)));
    }
}

#[test]
fn port_unreachable_is_translated_in_both_directions_of_a_published_port() {
    let mut world = World::new();
    let port = FrontendKey::published(false, 17, Be16::new(8080));
    world.serve_v6(port, 1, &[(CLIENT_V6, Some(80))]);
    let asked = udp(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE, b"x");
    world.run("uplink_ingress", &asked);
    let met = udp(FROM_CLIENT, OUTSIDE_SIDE, (CLIENT_V6, 80), b"x");
    let refused = world.run("task_ingress", &unreachable(FROM_CLIENT, &met, 4));
    // The frame still has its old link-layer addresses. The kernel writes those of the next hop
    // when it carries out the redirect.
    assert_eq!(
        refused,
        (REDIRECT, hopped(unreachable(FROM_CLIENT, &asked, 4)))
    );

    let gave = udp(FROM_CLIENT, (CLIENT_V6, 80), OUTSIDE_SIDE, b"answer");
    let (_, sent) = world.run("task_ingress", &gave);
    let refused = world.run("uplink_ingress", &unreachable(FROM_OUTSIDE, &sent, 4));
    assert_eq!(
        refused,
        (REDIRECT, hopped(unreachable(TO_CLIENT, &hopped(gave), 4)))
    );
}

#[test]
fn icmp_errors_that_match_no_translated_flow_are_not_translated() {
    let mut world = World::new();
    let host_s = udp(FROM_OUTSIDE, (NODE_V6, 5000), OUTSIDE_SIDE, b"x");
    let error = unreachable(FROM_OUTSIDE, &host_s, 4);
    assert_eq!(world.run("uplink_ingress", &error), (PASS, error));

    let met = udp(FROM_CLIENT, (LOCAL_V6, 5000), (CLIENT_V6, 6000), b"x");
    let delivered = world.run("task_ingress", &unreachable(FROM_CLIENT, &met, 4));
    assert_eq!(delivered, (REDIRECT, unreachable(TO_LOCAL, &met, 4)));

    let met = udp(FROM_CLIENT, OUTSIDE_SIDE, (CLIENT_V6, 6000), b"x");
    let error = unreachable(FROM_CLIENT, &met, 4);
    world.assert_drop("task_ingress", &error, DropReason::IcmpNotTranslated);
}
