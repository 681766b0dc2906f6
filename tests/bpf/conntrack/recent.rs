//! TCP segments that soon follow another one of the same connection. The BPF programs remember for
//! one tick of the kernel's clock where they have sent the earlier one.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use orch_ebpf_common::{Address, DropReason, EndpointKey};

use crate::frames::{FROM_CLIENT, Link, TUNNEL, segment, syn, udp, wrapped};
use crate::world::{
    CLIENT, CLIENT_MAC, GATEWAY_MAC, LOCAL, LOCAL_MAC, NODE, OTHER_NODE, OUTSIDE, PASS, REDIRECT,
    REMOTE, VIP, VNI, World, vip,
};

const TO_CLIENT: Link = Link(CLIENT_MAC, GATEWAY_MAC);
const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);
const FROM_OUTSIDE: Link = Link([2, 0, 0, 0, 0, 0xdd], [2, 0, 0, 0, 0, 0xee]);
/// Number of runs in a row. It is large enough that at least two of them are in the same tick of
/// the kernel's clock.
const MANY: usize = 50;

#[test]
fn repeated_segments_between_two_tasks_are_all_delivered() {
    let mut world = World::new();
    let frame = |link| segment(link, (CLIENT, 40_000), (LOCAL, 80), b"more");
    for _ in 0..MANY {
        let sent = world.run("task_ingress", &frame(FROM_CLIENT));
        assert_eq!(sent, (REDIRECT, frame(TO_LOCAL)));
    }
}

#[test]
fn repeated_segments_to_a_port_of_the_host_all_pass() {
    let mut world = World::new();
    let frame = segment(FROM_OUTSIDE, (OUTSIDE, 40_000), (NODE, 22), b"more");
    for _ in 0..MANY {
        assert_eq!(world.run("uplink_ingress", &frame), (PASS, frame.clone()));
    }
}

/// A client ends its direct connection to a task, and connects from the same port to a service of
/// this task. The task's answers look the same in both connections, but the programs have to
/// translate every answer of the second one.
#[test]
fn answer_through_a_vip_is_translated_right_after_a_direct_one_from_the_same_task() {
    let mut world = World::new();
    world.set("TUNNELS", Address::from(OTHER_NODE), 1_u32);
    world.serve(vip(), 1, &[(REMOTE, None)]);
    let answer = |link, from| segment(link, (from, 80), (CLIENT, 40_000), b"hello");
    for _ in 0..MANY {
        let straight = world.run("uplink_ingress", &wrapped(&answer(TUNNEL, REMOTE)));
        assert_eq!(straight, (REDIRECT, answer(TO_CLIENT, REMOTE)));
        world.run(
            "task_ingress",
            &syn(FROM_CLIENT, (CLIENT, 40_000), (VIP, 80)),
        );
        let translated = world.run("uplink_ingress", &wrapped(&answer(TUNNEL, REMOTE)));
        assert_eq!(translated, (REDIRECT, answer(TO_CLIENT, VIP)));
        world.forget_conversations();
    }
}

#[test]
fn segment_with_a_spoofed_source_is_dropped_right_after_a_genuine_one() {
    const STRANGER: Ipv4Addr = Ipv4Addr::new(10, 0, 10, 77);
    let mut world = World::new();
    for _ in 0..MANY {
        let sent = segment(FROM_CLIENT, (CLIENT, 40_000), (LOCAL, 80), b"mine");
        assert_eq!(world.run("task_ingress", &sent).0, REDIRECT);
        let forged = segment(FROM_CLIENT, (STRANGER, 40_000), (LOCAL, 80), b"not mine");
        world.assert_drop("task_ingress", &forged, DropReason::SpoofedSource);
    }
}

#[test]
fn removed_task_gets_no_segments_of_earlier_connections_after_one_tick_of_the_kernels_clock() {
    let mut world = World::new();
    let frame = segment(FROM_CLIENT, (CLIENT, 40_000), (LOCAL, 80), b"more");
    assert_eq!(world.run("task_ingress", &frame).0, REDIRECT);
    let address = LOCAL.into();
    world.delete::<_, orch_ebpf_common::Endpoint>("ENDPOINTS", EndpointKey { vni: VNI, address });
    let (_, answer) = world.run("task_ingress", &frame);
    assert_ne!(
        answer,
        segment(TO_LOCAL, (CLIENT, 40_000), (LOCAL, 80), b"more")
    );
}

#[test]
fn repeated_datagrams_to_a_vip_are_all_translated_and_counted_and_move_with_the_backend() {
    let mut world = World::new();
    let frame = |link, to| udp(link, (CLIENT, 40_000), (to, 443), b"more");
    for (generation, link, task) in [(1, TO_LOCAL, LOCAL), (2, TUNNEL, REMOTE)] {
        world.serve(vip(), generation, &[(task, None)]);
        for _ in 0..MANY {
            let sent = world.run("task_ingress", &frame(FROM_CLIENT, VIP));
            assert_eq!(sent, (REDIRECT, frame(link, task)));
        }
        let packets: u64 = world.flows().iter().map(|(_, flow)| flow.packets).sum();
        assert_eq!(packets, MANY as u64);
    }
}

/// A browser can use one port number for HTTPS over TCP and over QUIC.
#[test]
fn tcp_and_udp_with_the_same_addresses_and_ports_keep_their_own_backends() {
    let mut world = World::new();
    world.set("TUNNELS", Address::from(OTHER_NODE), 1_u32);
    let from = (CLIENT, 40_000);
    world.serve(vip(), 1, &[(REMOTE, None)]);
    world.run("task_ingress", &syn(FROM_CLIENT, from, (VIP, 443)));
    world.serve(vip(), 2, &[(LOCAL, None)]);
    // The cache is not used in the tick in which a flow begins, which lasts up to 10 ms.
    let began = Instant::now();
    while began.elapsed() < Duration::from_millis(50) {
        let sent = world.run("task_ingress", &udp(FROM_CLIENT, from, (VIP, 443), b"a"));
        assert_eq!(sent, (REDIRECT, udp(TO_LOCAL, from, (LOCAL, 443), b"a")));
        let sent = world.run(
            "task_ingress",
            &segment(FROM_CLIENT, from, (VIP, 443), b"b"),
        );
        assert_eq!(sent, (REDIRECT, segment(TUNNEL, from, (REMOTE, 443), b"b")));
    }
}
