//! ICMP errors about packets that the BPF programs have translated, and about other packets.

use std::net::Ipv4Addr;

use orch_ebpf_common::{Be16, Delivery, DropReason, Flow, FlowKey, FrontendKey};

use crate::egress::translated_port;
use crate::frames::{
    FROM_CLIENT, Link, Side, TO_CLIENT, TUNNEL, hopped, icmp_error, ping, segment, udp,
    udp_without_checksum, unreachable,
};
use crate::world::{
    CLIENT, GATEWAY, GATEWAY_MAC, HOST_MAC, LOCAL, LOCAL_MAC, NODE, OTHER_NODE, OUTSIDE, PASS,
    REDIRECT, REMOTE, VIP, VNI, World, vip,
};

const FROM_OUTSIDE: Link = Link([2; 6], [4; 6]);
const FROM_HOST: Link = Link(HOST_MAC, HOST_MAC);
const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);
const TASKS: Ipv4Addr = Ipv4Addr::new(169, 254, 42, 3);
const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(169, 254, 42, 4);
/// A router between the host and the outside.
const ROUTER: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);
const CLIENT_SIDE: Side = (CLIENT, 40000);
const OUTSIDE_SIDE: Side = (OUTSIDE, 50000);
const NODE_SIDE: Side = (NODE, 8080);
const VIP_SIDE: Side = (VIP, 6379);
/// Type, code and next four bytes of the ICMP error "port unreachable".
const PORT: (u8, u8, [u8; 4]) = (3, 3, [0; 4]);
/// Type, code and next four bytes of the ICMP error "fragmentation needed", with an MTU of 1400.
const TOO_BIG: (u8, u8, [u8; 4]) = (3, 4, [0, 0, 0x05, 0x78]);
/// Type, code and next four bytes of the ICMP error "time exceeded".
const EXPIRED: (u8, u8, [u8; 4]) = (11, 0, [0; 4]);

type BuildUdp = fn(Link, Side, Side, &[u8]) -> Vec<u8>;

/// The IP packet in a frame: all bytes after the Ethernet header.
fn packet(frame: &[u8]) -> &[u8] {
    &frame[14..]
}

#[test]
fn port_unreachable_from_outside_reaches_the_task_that_sent_the_datagram() {
    for build in [udp as BuildUdp, udp_without_checksum] {
        let mut world = World::new();
        let asked = build(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE, 53), b"question");
        let (_, sent) = world.run("task_ingress", &asked);
        let asked = hopped(asked);
        // The error quotes only the packet's headers (28 bytes), or the whole packet (36 bytes).
        for len in [28, 36] {
            let error = icmp_error(FROM_OUTSIDE, OUTSIDE, NODE, PORT, &packet(&sent)[..len]);
            let expected = hopped(icmp_error(
                TO_CLIENT,
                OUTSIDE,
                CLIENT,
                PORT,
                &packet(&asked)[..len],
            ));
            assert_eq!(world.run("uplink_ingress", &error), (REDIRECT, expected));
        }
    }
}

#[test]
fn icmp_error_of_an_outside_router_keeps_its_source_address_and_mtu() {
    let mut world = World::new();
    let asked = segment(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE, 443), &[7; 100]);
    let (_, sent) = world.run("task_ingress", &asked);
    let asked = hopped(asked);
    // The quoted part may end before, within or after TCP's checksum, which is at the bytes 36 and
    // 37. The programs translate the checksum if it is complete.
    for len in [28, 37, 38, 140] {
        let error = icmp_error(FROM_OUTSIDE, ROUTER, NODE, TOO_BIG, &packet(&sent)[..len]);
        let mut quoted = packet(&asked)[..len].to_vec();
        if len == 37 {
            quoted[36] = packet(&sent)[36];
        }
        let expected = hopped(icmp_error(TO_CLIENT, ROUTER, CLIENT, TOO_BIG, &quoted));
        assert_eq!(world.run("uplink_ingress", &error), (REDIRECT, expected));
    }
}

#[test]
fn icmp_error_about_a_ping_finds_its_task_by_the_pings_identifier() {
    let mut world = World::new();
    let asked = ping(FROM_CLIENT, CLIENT, OUTSIDE, 5);
    let (_, sent) = world.run("task_ingress", &asked);
    let error = icmp_error(FROM_OUTSIDE, ROUTER, NODE, EXPIRED, packet(&sent));
    let expected = hopped(icmp_error(
        TO_CLIENT,
        ROUTER,
        CLIENT,
        EXPIRED,
        packet(&hopped(asked)),
    ));
    assert_eq!(world.run("uplink_ingress", &error), (REDIRECT, expected));
}

#[test]
fn task_gets_the_name_servers_port_unreachable_from_the_gateway() {
    let mut world = World::new();
    let asked = udp(FROM_CLIENT, CLIENT_SIDE, (GATEWAY, 53), b"question");
    world.run("task_ingress", &asked);
    let source = (TASKS, translated_port(&world));
    let sent = udp(FROM_CLIENT, source, (NAME_SERVER, 53), b"question");
    world.speak_as_name_server();
    let refused = world.run("task_ingress", &unreachable(FROM_CLIENT, &sent, 3));
    assert_eq!(refused, (REDIRECT, unreachable(TO_CLIENT, &asked, 3)));
}

#[test]
fn client_gets_a_backends_port_unreachable_from_the_virtual_address() {
    for backend in [LOCAL, REMOTE] {
        for build in [udp as BuildUdp, udp_without_checksum] {
            let mut world = World::new();
            world.serve(vip(), 1, &[(backend, None)]);
            let asked = build(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, b"x");
            world.run("task_ingress", &asked);
            // In test runs, `task_ingress` treats every frame as sent by the client's container. So
            // the test also gives that container the backend's address, to answer as the backend.
            world.also_has(VNI, backend);
            let met = build(FROM_CLIENT, CLIENT_SIDE, (backend, 6379), b"x");
            let refused = world.run("task_ingress", &unreachable(FROM_CLIENT, &met, 3));
            assert_eq!(refused, (REDIRECT, unreachable(TO_CLIENT, &asked, 3)));
        }
    }
}

/// A world whose published UDP port 8080 leads to port 80 of [`CLIENT`], and has a flow for one
/// datagram of an outside client. Also returns that datagram's frame, as the client sent it.
fn asked_from_outside() -> (World, Vec<u8>) {
    let mut world = World::new();
    let port = FrontendKey::published(true, 17, Be16::new(8080));
    world.serve(port, 1, &[(CLIENT, Some(80))]);
    let asked = udp(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE, b"x");
    world.run("uplink_ingress", &asked);
    (world, asked)
}

#[test]
fn outside_client_gets_a_tasks_port_unreachable_from_the_hosts_address() {
    let (mut world, asked) = asked_from_outside();
    let met = udp(FROM_CLIENT, OUTSIDE_SIDE, (CLIENT, 80), b"x");
    let refused = world.run("task_ingress", &unreachable(FROM_CLIENT, &met, 3));
    // The frame still has its old link-layer addresses. The kernel writes those of the next hop
    // when it carries out the redirect.
    assert_eq!(
        refused,
        (REDIRECT, hopped(unreachable(FROM_CLIENT, &asked, 3)))
    );
}

#[test]
fn tasks_port_unreachable_returns_through_the_host_that_the_client_used() {
    let mut world = World::new();
    let key = FlowKey {
        vni: VNI,
        source: CLIENT.into(),
        destination: OUTSIDE.into(),
        source_port: Be16::new(80),
        destination_port: Be16::new(OUTSIDE_SIDE.1),
        protocol: 17,
        reserved: 0,
        branch: Be16::ZERO,
    };
    let way_back = Flow {
        source: key.source,
        destination: key.destination,
        source_port: key.source_port,
        destination_port: key.destination_port,
        vni: VNI,
        node: OTHER_NODE.into(),
        delivery: Delivery::Tunnel as u8,
        ..Flow::default()
    };
    world.set("FLOWS", key, way_back);
    let met = udp(FROM_CLIENT, OUTSIDE_SIDE, (CLIENT, 80), b"x");
    let refused = world.run("task_ingress", &unreachable(FROM_CLIENT, &met, 3));
    assert_eq!(refused, (REDIRECT, unreachable(TUNNEL, &met, 3)));
}

#[test]
fn outside_clients_port_unreachable_reaches_the_task_that_answered() {
    let (mut world, _) = asked_from_outside();
    let gave = udp(FROM_CLIENT, (CLIENT, 80), OUTSIDE_SIDE, b"answer");
    let (_, sent) = world.run("task_ingress", &gave);
    let refused = world.run("uplink_ingress", &unreachable(FROM_OUTSIDE, &sent, 3));
    assert_eq!(
        refused,
        (REDIRECT, hopped(unreachable(TO_CLIENT, &hopped(gave), 3)))
    );
}

#[test]
fn icmp_errors_from_outside_that_match_no_flow_of_a_task_pass_to_the_host_unchanged() {
    let mut world = World::new();
    let asked = udp(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE, 53), b"question");
    let (_, sent) = world.run("task_ingress", &asked);
    let own = udp(FROM_HOST, (NODE, 40000), (OUTSIDE, 53), b"question");
    let (mut fragment, mut redirect) = (sent.clone(), PORT);
    fragment[21] = 1;
    redirect.0 = 5;
    for error in [
        // In this order: an error about the host's own packet, one about a later fragment, one that
        // quotes too little, and an ICMP redirect, which does not count as an error. Each passes to
        // the host unchanged.
        unreachable(FROM_OUTSIDE, &own, 3),
        unreachable(FROM_OUTSIDE, &fragment, 3),
        icmp_error(FROM_OUTSIDE, OUTSIDE, NODE, PORT, &packet(&sent)[..27]),
        icmp_error(FROM_OUTSIDE, OUTSIDE, NODE, redirect, packet(&sent)),
    ] {
        assert_eq!(world.run("uplink_ingress", &error), (PASS, error));
    }
    let error = unreachable(FROM_HOST, &own, 3);
    world.assert_drop("host_ingress", &error, DropReason::HostUnexpected);
}

#[test]
fn icmp_error_about_a_direct_packet_between_tasks_is_delivered_untranslated() {
    let mut world = World::new();
    let met = udp(FROM_CLIENT, (LOCAL, 5000), (CLIENT, 6000), b"x");
    let error = unreachable(FROM_CLIENT, &met, 3);
    let delivered = world.run("task_ingress", &error);
    assert_eq!(delivered, (REDIRECT, unreachable(TO_LOCAL, &met, 3)));

    let met = udp(FROM_CLIENT, OUTSIDE_SIDE, (CLIENT, 6000), b"x");
    let error = unreachable(FROM_CLIENT, &met, 3);
    world.assert_drop("task_ingress", &error, DropReason::IcmpNotTranslated);
}

#[test]
fn forged_icmp_error_about_another_tasks_packet_is_not_translated() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(LOCAL, None)]);
    world.also_has(VNI, REMOTE);
    let asked = udp(FROM_CLIENT, (REMOTE, 40000), VIP_SIDE, b"x");
    world.run("task_ingress", &asked);
    let met = udp(FROM_CLIENT, (REMOTE, 40000), (LOCAL, 6379), b"x");
    let forged = |link| icmp_error(link, CLIENT, REMOTE, PORT, &packet(&met)[..28]);
    let delivered = world.run("task_ingress", &forged(FROM_CLIENT));
    assert_eq!(
        delivered,
        (REDIRECT, forged(TUNNEL)),
        "delivered untranslated, as any other packet"
    );
    // Builds the ICMP error as the backend `LOCAL` would send it. The programs must drop it as
    // spoofed, because the container that sends it here does not have that backend's address.
    let error = unreachable(FROM_CLIENT, &met, 3);
    world.assert_drop("task_ingress", &error, DropReason::SpoofedSource);
}
