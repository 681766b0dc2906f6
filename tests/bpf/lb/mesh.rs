//! Published ports, used by clients outside, by processes of the host and by tasks.

use std::net::{Ipv4Addr, TcpListener};

use orch_ebpf_common::{Be16, Delivery, DropReason, FlowKey, FrontendKey};

use crate::frames::{
    ADVERTISED, FROM_CLIENT, Link, hopped, ping, reset, segment, syn, udp, unreachable,
};
use crate::world::{
    CLIENT, CLIENT_MAC, GATEWAY_MAC, HOST_MAC, LOCAL, LOCAL_MAC, NODE, OUTSIDE, PASS, REDIRECT,
    REMOTE, SHOT, VNI, World, published,
};

const ROUTER: [u8; 6] = [2, 0, 0, 0, 0, 0xee];
const UPLINK: [u8; 6] = [2, 0, 0, 0, 0, 0xdd];
const FROM_OUTSIDE: Link = Link(UPLINK, ROUTER);
const TO_OUTSIDE: Link = Link(ROUTER, UPLINK);
const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);
const OUTSIDE_SIDE: (Ipv4Addr, u16) = (OUTSIDE, 50000);
const NODE_SIDE: (Ipv4Addr, u16) = (NODE, 8080);
const MESH: Ipv4Addr = Ipv4Addr::new(169, 254, 42, 2);
/// Link-layer addresses of packets from the host's own network stack.
const FROM_HOST: Link = Link(HOST_MAC, HOST_MAC);

#[test]
fn published_port_leads_to_a_task_which_sees_the_outside_clients_address() {
    let mut world = World::new();
    world.serve(published(8080), 1, &[(REMOTE, Some(80))]);
    let forward = world.run(
        "uplink_ingress",
        &syn(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE),
    );
    assert_eq!(
        forward,
        (
            REDIRECT,
            hopped(syn(ADVERTISED, OUTSIDE_SIDE, (REMOTE, 80)))
        )
    );

    let key = FlowKey {
        vni: VNI,
        source: REMOTE.into(),
        destination: OUTSIDE.into(),
        source_port: Be16::new(80),
        destination_port: Be16::new(50000),
        protocol: 6,
        reserved: 0,
        branch: Be16::ZERO,
    };
    let back = world.flow(&key).expect("the answers' way back");
    assert_eq!((back.delivery, back.ifindex), (Delivery::Uplink as u8, 1));
    assert_eq!((back.source, back.source_port.get()), (NODE.into(), 8080));
    assert_eq!(
        (back.destination, back.destination_port.get()),
        (OUTSIDE.into(), 50000)
    );
}

#[test]
fn datagram_to_the_tunnels_port_is_left_to_the_host_even_if_a_service_publishes_that_port() {
    let mut world = World::new();
    let port = FrontendKey::published(true, 17, Be16::new(4789));
    world.serve(port, 1, &[(REMOTE, Some(80))]);
    let tunnelled = udp(FROM_OUTSIDE, OUTSIDE_SIDE, (NODE, 4789), b"a frame");
    assert_eq!(world.run("uplink_ingress", &tunnelled), (PASS, tunnelled));
}

#[test]
fn answer_of_a_local_task_to_an_outside_client_has_the_hosts_address() {
    let mut world = World::new();
    world.serve(published(8080), 1, &[(CLIENT, Some(80))]);
    world.run(
        "uplink_ingress",
        &syn(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE),
    );
    let answer = segment(FROM_CLIENT, (CLIENT, 80), OUTSIDE_SIDE, b"HTTP/1.1 200");
    let back = world.run("task_ingress", &answer);
    // The frame still has its old link-layer addresses. The kernel writes those of the next hop
    // when it carries out the redirect.
    assert_eq!(
        back,
        (
            REDIRECT,
            hopped(segment(
                FROM_CLIENT,
                NODE_SIDE,
                OUTSIDE_SIDE,
                b"HTTP/1.1 200"
            ))
        )
    );
}

#[test]
fn packets_from_outside_to_unpublished_ports_pass_to_the_host() {
    let mut world = World::new();
    world.serve(published(8080), 1, &[(LOCAL, Some(80))]);
    for frame in [
        syn(FROM_OUTSIDE, OUTSIDE_SIDE, (NODE, 22)),
        udp(
            FROM_OUTSIDE,
            OUTSIDE_SIDE,
            NODE_SIDE,
            b"the port is published for TCP only",
        ),
        ping(FROM_OUTSIDE, OUTSIDE, NODE, 1),
        syn(
            FROM_OUTSIDE,
            OUTSIDE_SIDE,
            (Ipv4Addr::new(192, 0, 2, 99), 8080),
        ),
        segment(
            FROM_OUTSIDE,
            OUTSIDE_SIDE,
            (NODE, 61500),
            b"no such conversation",
        ),
    ] {
        assert_eq!(world.run("uplink_ingress", &frame), (PASS, frame));
    }
    assert_eq!(world.flows(), []);
}

#[test]
fn published_port_without_backends_refuses_tcp_and_udp_clients() {
    let mut world = World::new();
    world.serve(published(8080), 1, &[]);
    let refused = world.run(
        "uplink_ingress",
        &syn(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE),
    );
    let expected = reset(TO_OUTSIDE, NODE_SIDE, OUTSIDE_SIDE, 0, Some(1001));
    assert_eq!(refused, (REDIRECT, expected));

    let udp_port = orch_ebpf_common::FrontendKey::published(true, 17, Be16::new(8080));
    world.serve(udp_port, 1, &[]);
    let frame = udp(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE, b"anyone?");
    let refused = world.run("uplink_ingress", &frame);
    assert_eq!(refused, (REDIRECT, unreachable(TO_OUTSIDE, &frame, 3)));
}

#[test]
fn host_listener_on_a_published_port_gets_packets_that_no_task_can_take() {
    let mut world = World::new();
    let port = 8081;
    let open = syn(FROM_OUTSIDE, OUTSIDE_SIDE, (NODE, port));
    let within = segment(FROM_OUTSIDE, OUTSIDE_SIDE, (NODE, port), b"more");
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap();
    world.serve(published(port), 1, &[]);
    assert_eq!(world.run("uplink_ingress", &open), (PASS, open.clone()));
    world.serve(published(port), 2, &[(LOCAL, Some(80))]);
    assert_eq!(world.run("uplink_ingress", &within), (PASS, within.clone()));
    assert_eq!(world.run("uplink_ingress", &open).0, REDIRECT);
    assert_eq!(world.run("uplink_ingress", &within).0, REDIRECT);
    drop(listener);
}

#[test]
fn processes_of_the_host_reach_published_ports() {
    let mut world = World::new();
    world.serve(published(8080), 1, &[(CLIENT, Some(80))]);
    let frame = syn(FROM_HOST, (NODE, 50001), (MESH, 8080));
    let forward = world.run("host_ingress", &frame);
    let to_task = Link(CLIENT_MAC, GATEWAY_MAC);
    assert_eq!(
        forward,
        (REDIRECT, syn(to_task, (NODE, 50001), (CLIENT, 80)))
    );

    let answer = segment(FROM_CLIENT, (CLIENT, 80), (NODE, 50001), b"hello");
    let back = world.run("task_ingress", &answer);
    let to_host = Link(HOST_MAC, GATEWAY_MAC);
    assert_eq!(
        back,
        (
            REDIRECT,
            segment(to_host, (MESH, 8080), (NODE, 50001), b"hello")
        )
    );
}

#[test]
fn unpublished_port_of_the_mesh_address_refuses_the_hosts_processes() {
    let mut world = World::new();
    let refused = world.run("host_ingress", &syn(FROM_HOST, (NODE, 50001), (MESH, 8080)));
    let expected = reset(FROM_HOST, (MESH, 8080), (NODE, 50001), 0, Some(1001));
    assert_eq!(refused, (REDIRECT, expected));
}

#[test]
fn host_link_drops_packets_to_outside_and_pings_to_the_mesh_address() {
    let mut world = World::new();
    let frame = syn(FROM_HOST, (NODE, 50001), (OUTSIDE, 80));
    world.assert_drop("host_ingress", &frame, DropReason::HostUnexpected);
    assert_eq!(
        world.run("host_ingress", &ping(FROM_HOST, NODE, MESH, 1)).0,
        SHOT
    );
}

#[test]
fn a_task_reaches_published_ports_of_its_own_host() {
    let mut world = World::new();
    world.serve(published(8080), 1, &[(LOCAL, Some(80))]);
    let frame = syn(FROM_CLIENT, (CLIENT, 40000), NODE_SIDE);
    let (verdict, forwarded) = world.run("task_ingress", &frame);
    // The task connects to a published port of its own host. The backend sees the host's address in
    // place of that task's. The source port stays the same, because no other flow uses it.
    let source = (NODE, 40000);
    assert_eq!(
        (verdict, forwarded),
        (REDIRECT, syn(TO_LOCAL, source, (LOCAL, 80)))
    );
}
