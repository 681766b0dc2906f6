//! How the connection table changes over time: ports are reused, and entries expire.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::RangeInclusive;

use orch_ebpf_common::{Be16, Delivery, DropReason, Flow, FlowKey, Origin, Phase, Vni};

use crate::datagram::{Carries, Datagram};
use crate::egress::translated_port;
use crate::frames::{FROM_CLIENT, Link, TO_CLIENT, fin, hopped, reset, segment, syn, syn_ack, udp};
use crate::world::{
    CLIENT, CLIENT_MAC, GATEWAY_MAC, LOCAL, LOCAL_MAC, NODE, OTHER_NODE, OUTSIDE, PASS, REDIRECT,
    SHOT, TASK_PORTS, VIP, VNI, World, published, vip,
};

const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);
const CLIENT_SIDE: (Ipv4Addr, u16) = (CLIENT, 40000);
const VIP_SIDE: (Ipv4Addr, u16) = (VIP, 6379);
const LOCAL_SIDE: (Ipv4Addr, u16) = (LOCAL, 6379);
const OUTSIDE_SIDE: (Ipv4Addr, u16) = (OUTSIDE, 443);

pub fn key(vni: Vni, protocol: u8, from: (Ipv4Addr, u16), to: (Ipv4Addr, u16)) -> FlowKey {
    FlowKey {
        vni,
        source: from.0.into(),
        destination: to.0.into(),
        source_port: Be16::new(from.1),
        destination_port: Be16::new(to.1),
        protocol,
        reserved: 0,
        branch: Be16::ZERO,
    }
}

/// The latest second in which the programs saw a packet of any flow. Right after a packet, this is
/// the current time of the programs' clock.
fn now(world: &World) -> u32 {
    let seen = world.flows().into_iter().map(|(_, flow)| flow.last_seen);
    seen.max().expect("a flow that was just opened")
}

/// The time `seconds` before `now`, in seconds on the programs' clock. That clock starts when the
/// machine boots, so this panics if the machine has been up for less than `seconds`.
fn before(now: u32, seconds: u32) -> u32 {
    let earlier = now.checked_sub(seconds);
    earlier.expect("a machine that has been up for two minutes")
}

/// Marks every port of the host from 1024 on as used for a connection with [`OUTSIDE_SIDE`]. All
/// these connections are in `phase`, and have been idle for `idle` seconds.
fn take_every_port(world: &mut World, phase: Phase, idle: u32) {
    take_ports(world, 1024..=u16::MAX, phase, idle);
}

fn take_ports(world: &mut World, ports: RangeInclusive<u16>, phase: Phase, idle: u32) {
    let flow = Flow {
        last_seen: before(now(world), idle),
        phase: phase as u8,
        ..Flow::default()
    };
    for port in ports {
        world.set("FLOWS", key(Vni::HOST, 6, OUTSIDE_SIDE, (NODE, port)), flow);
    }
}

#[test]
fn direct_flow_to_a_backend_gets_a_new_source_port_if_a_flow_over_the_vip_uses_the_same_one() {
    for (open, protocol) in [
        (syn as fn(Link, _, _) -> Vec<u8>, 6),
        (|link, from, to| udp(link, from, to, b"x"), 17),
    ] {
        let mut world = World::new();
        world.serve(vip(), 1, &[(LOCAL, None)]);
        world.run("task_ingress", &open(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE));

        let direct = world.run("task_ingress", &open(FROM_CLIENT, CLIENT_SIDE, LOCAL_SIDE));

        let flow = world
            .flow(&key(VNI, protocol, CLIENT_SIDE, LOCAL_SIDE))
            .expect("an entry of its own");
        let port = flow.source_port.get();
        assert!(TASK_PORTS.contains(&port), "{port}");
        assert_eq!(
            direct,
            (REDIRECT, open(TO_LOCAL, (CLIENT, port), LOCAL_SIDE))
        );
        // The backend answers to the translated port. The programs must translate that back to the
        // port that the client used.
        world.also_has(VNI, LOCAL);
        let answer = open(FROM_CLIENT, LOCAL_SIDE, (CLIENT, port));
        let expected = open(TO_CLIENT, LOCAL_SIDE, CLIENT_SIDE);
        assert_eq!(world.run("task_ingress", &answer), (REDIRECT, expected));
    }
}

#[test]
fn translated_ports_of_unanswered_or_closed_connections_are_free_after_a_minute() {
    for phase in [Phase::Opening, Phase::Closed] {
        let mut world = World::new();
        world.run(
            "task_ingress",
            &syn(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE, 80)),
        );
        take_every_port(&mut world, phase, Flow::OTHER_IDLE_SECONDS + 1);
        let next = syn(FROM_CLIENT, (CLIENT, 40001), OUTSIDE_SIDE);
        assert_eq!(world.run("task_ingress", &next).0, REDIRECT, "{phase:?}");
    }
}

#[test]
fn translated_ports_of_closed_connections_are_reused_after_5_seconds_if_none_is_free() {
    for (phase, idle, expected) in [
        (Phase::Closed, Flow::OVER_IDLE_SECONDS + 1, REDIRECT),
        (Phase::Closed, Flow::OVER_IDLE_SECONDS - 1, SHOT),
        (Phase::Closing, Flow::OVER_IDLE_SECONDS + 1, SHOT),
    ] {
        let mut world = World::new();
        let first = syn(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE, 80));
        world.run("task_ingress", &first);
        take_every_port(&mut world, phase, idle);
        let next = syn(FROM_CLIENT, (CLIENT, 40001), OUTSIDE_SIDE);
        let (verdict, _) = world.run("task_ingress", &next);
        assert_eq!(verdict, expected, "{phase:?} for {idle} s");
    }
}

#[test]
fn translated_ports_of_open_connections_are_not_reused_when_none_is_free() {
    let mut world = World::new();
    world.run(
        "task_ingress",
        &syn(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE, 80)),
    );
    take_every_port(&mut world, Phase::Established, Flow::OTHER_IDLE_SECONDS + 1);
    let next = syn(FROM_CLIENT, (CLIENT, 40001), OUTSIDE_SIDE);
    world.assert_drop("task_ingress", &next, DropReason::NoPortLeft);
}

#[test]
fn task_gets_a_source_port_from_the_hosts_ephemeral_range_when_the_other_ports_are_taken() {
    let mut world = World::new();
    let first = syn(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE, 80));
    world.run("task_ingress", &first);
    take_ports(&mut world, TASK_PORTS, Phase::Established, 0);
    // The programs only try some ports at random. One connection in two thousand finds no free port
    // this way, so the test tries up to four connections.
    let lent = (40001..40005).find_map(|port| {
        let sent = syn(FROM_CLIENT, (CLIENT, port), OUTSIDE_SIDE);
        let (verdict, frame) = world.run("task_ingress", &sent);
        (verdict == REDIRECT).then(|| u16::from_be_bytes([frame[34], frame[35]]))
    });
    let lent = lent.expect("a free port");
    assert!(!TASK_PORTS.contains(&lent), "{lent}");
    let answer = segment(Link([2; 6], [4; 6]), OUTSIDE_SIDE, (NODE, lent), b"hello");
    assert_eq!(world.run("uplink_ingress", &answer).0, REDIRECT);
}

#[test]
fn host_socket_takes_over_the_packets_of_an_ephemeral_port_lent_to_a_task() {
    const PORT: u16 = 5063;
    let mut world = World::new();
    let sent = udp(FROM_CLIENT, (CLIENT, PORT), OUTSIDE_SIDE, b"hello");
    world.run("task_ingress", &sent);
    // For the programs, this port is now in the range from which the kernel gives ports to the
    // host's sockets.
    world.change_config(|config| config.ephemeral_first = PORT);
    world.lend_ports();
    let answer = udp(Link([2; 6], [4; 6]), OUTSIDE_SIDE, (NODE, PORT), b"hello");
    assert_eq!(world.run("uplink_ingress", &answer).0, REDIRECT);
    let _socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).unwrap();
    world.let_forget();
    assert_eq!(world.run("uplink_ingress", &answer).0, PASS);
    // Only the first fragment of a datagram has the port, but the host's socket must get all
    // fragments.
    let long = Datagram::new(OUTSIDE_SIDE, (NODE, PORT), Carries::Udp, &[7; 120]);
    for fragment in long.fragments(Link([2; 6], [4; 6]), 48) {
        assert_eq!(world.run("uplink_ingress", &fragment).0, PASS);
    }
}

#[test]
fn fin_or_reset_marks_the_flows_of_both_directions_as_closing_or_closed() {
    type End = fn((Ipv4Addr, u16), (Ipv4Addr, u16)) -> Vec<u8>;
    let ends: [(End, Phase); 2] = [
        (|from, to| fin(FROM_CLIENT, from, to), Phase::Closing),
        (
            |from, to| reset(FROM_CLIENT, from, to, 1, None),
            Phase::Closed,
        ),
    ];
    for (end, expected) in ends {
        let mut world = World::new();
        world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, OUTSIDE_SIDE));
        let node_side = (NODE, translated_port(&world));
        let forward = key(VNI, 6, CLIENT_SIDE, OUTSIDE_SIDE);
        let back = key(Vni::HOST, 6, OUTSIDE_SIDE, node_side);
        let phase = |world: &World, key| world.flow(key).unwrap().phase;
        assert_eq!(phase(&world, &back), Phase::Opening as u8);

        let answer = segment(Link([2; 6], [4; 6]), OUTSIDE_SIDE, node_side, b"hello");
        world.run("uplink_ingress", &answer);
        assert_eq!(phase(&world, &back), Phase::Established as u8);

        world.run("task_ingress", &end(CLIENT_SIDE, OUTSIDE_SIDE));
        assert_eq!(phase(&world, &back), expected as u8);
        assert_eq!(phase(&world, &forward), expected as u8);

        // If the same side repeats its FIN or RST, the phase of the connection does not change.
        world.run("task_ingress", &end(CLIENT_SIDE, OUTSIDE_SIDE));
        assert_eq!(phase(&world, &back), expected as u8);
        let answer = fin(Link([2; 6], [4; 6]), OUTSIDE_SIDE, node_side);
        world.run("uplink_ingress", &answer);
        assert_eq!(phase(&world, &back), Phase::Closed as u8);
        assert_eq!(phase(&world, &forward), Phase::Closed as u8);
    }
}

#[test]
fn reconnect_from_the_same_port_after_a_fin_chooses_a_backend_again() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(LOCAL, None), (CLIENT, None)]);
    let mut chosen = BTreeSet::new();
    for _ in 0..40 {
        world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE));
        let flow = world.flow(&key(VNI, 6, CLIENT_SIDE, VIP_SIDE)).unwrap();
        chosen.insert(std::net::IpAddr::from(flow.destination));
        world.run("task_ingress", &fin(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE));
    }
    assert_eq!(chosen, BTreeSet::from([LOCAL.into(), CLIENT.into()]));
}

#[test]
fn idle_flow_whose_translated_port_another_flow_took_over_gets_a_new_port() {
    let mut world = World::new();
    let outside = (OUTSIDE, 514);
    let frame = udp(FROM_CLIENT, CLIENT_SIDE, outside, b"log line");
    world.run("task_ingress", &frame);
    let port = translated_port(&world);
    let (forward, back) = (
        key(VNI, 17, CLIENT_SIDE, outside),
        key(Vni::HOST, 17, outside, (NODE, port)),
    );
    // Makes the flow look idle for 100 seconds, and gives its translated port to a flow of another
    // task.
    let mut idle = world.flow(&forward).unwrap();
    idle.last_seen = before(idle.last_seen, 100);
    world.set("OPENING", forward, idle);
    let mut other = world.flow(&back).unwrap();
    other.destination = LOCAL.into();
    world.set("OPENING", back, other);

    world.run("task_ingress", &frame);

    let now = world.flow(&forward).unwrap();
    assert_ne!(now.source_port.get(), port);
    assert_eq!(world.flow(&back).unwrap().destination, LOCAL.into());
}

#[test]
fn unanswered_datagrams_of_a_task_keep_the_flow_of_the_reply_direction_alive() {
    let mut world = World::new();
    let outside = (OUTSIDE, 514);
    let frame = udp(FROM_CLIENT, CLIENT_SIDE, outside, b"log line");
    world.run("task_ingress", &frame);
    let (forward, back) = (
        key(VNI, 17, CLIENT_SIDE, outside),
        key(Vni::HOST, 17, outside, (NODE, translated_port(&world))),
    );
    for key in [forward, back] {
        let mut flow = world.flow(&key).unwrap();
        flow.last_seen = before(flow.last_seen, 50);
        world.set("OPENING", key, flow);
    }
    let earlier = world.flow(&back).unwrap().last_seen;
    world.run("task_ingress", &frame);
    assert!(world.flow(&back).unwrap().last_seen > earlier);
}

#[test]
fn flow_for_replies_to_another_host_does_not_divert_packets_between_local_tasks() {
    let mut world = World::new();
    world.run(
        "task_ingress",
        &syn(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE, 80)),
    );
    let remembered = Flow {
        source: CLIENT.into(),
        destination: LOCAL.into(),
        source_port: Be16::new(7946),
        destination_port: Be16::new(7946),
        vni: VNI,
        node: OTHER_NODE.into(),
        last_seen: now(&world) - 1,
        delivery: Delivery::Tunnel as u8,
        origin: Origin::Reply as u8,
        ..Flow::default()
    };
    let (from, to) = ((CLIENT, 7946), (LOCAL, 7946));
    world.set("FLOWS", key(VNI, 17, from, to), remembered);
    let delivered = world.run("task_ingress", &udp(FROM_CLIENT, from, to, b"gossip"));
    assert_eq!(delivered, (REDIRECT, udp(TO_LOCAL, from, to, b"gossip")));
}

/// The link-layer addresses of packets from the outside.
const FROM_OUTSIDE: Link = Link([2; 6], [4; 6]);
/// A client outside, and the port of this host that is published for a task.
const CONNECTION: ((Ipv4Addr, u16), (Ipv4Addr, u16)) = ((OUTSIDE, 50000), (NODE, 8080));
const TASK_SIDE: (Ipv4Addr, u16) = (CLIENT, 80);

/// The keys of both flows of [`CONNECTION`]: first that of the client's packets, then that of the
/// task's answers.
fn connection() -> [FlowKey; 2] {
    let (from, to) = CONNECTION;
    [key(Vni::HOST, 6, from, to), key(VNI, 6, TASK_SIDE, from)]
}

fn connect(world: &mut World) {
    let (from, to) = CONNECTION;
    world.run("uplink_ingress", &syn(FROM_OUTSIDE, from, to));
    world.run("task_ingress", &syn_ack(FROM_CLIENT, TASK_SIDE, from));
    world.run("uplink_ingress", &segment(FROM_OUTSIDE, from, to, b"GET /"));
}

#[test]
fn tcp_flows_enter_the_table_of_proven_flows_when_the_client_acknowledges_the_syn_ack() {
    let mut world = World::new();
    world.serve(published(8080), 1, &[(CLIENT, Some(80))]);
    let proven = |world: &World| connection().map(|key| world.proven(&key).is_some());
    let (from, to) = CONNECTION;
    let steps = [
        ("uplink_ingress", syn(FROM_OUTSIDE, from, to), false),
        (
            "uplink_ingress",
            segment(FROM_OUTSIDE, from, to, b"too early"),
            false,
        ),
        ("task_ingress", syn_ack(FROM_CLIENT, TASK_SIDE, from), false),
        ("uplink_ingress", syn(FROM_OUTSIDE, from, to), false),
        (
            "uplink_ingress",
            segment(FROM_OUTSIDE, from, to, b"GET /"),
            true,
        ),
    ];
    for (program, frame, is_proven) in steps {
        assert_eq!(world.run(program, &frame).0, REDIRECT);
        assert_eq!(proven(&world), [is_proven; 2]);
    }
    for key in connection() {
        assert_eq!(world.proven(&key).unwrap().phase, Phase::Established as u8);
    }
}

#[test]
fn udp_flows_enter_the_table_of_proven_flows_with_the_first_answer() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(LOCAL, None)]);
    world.also_has(VNI, LOCAL);
    let keys = [
        key(VNI, 17, CLIENT_SIDE, VIP_SIDE),
        key(VNI, 17, LOCAL_SIDE, CLIENT_SIDE),
    ];
    for _ in 0..2 {
        world.run(
            "task_ingress",
            &udp(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, b"?"),
        );
        assert_eq!(keys.map(|key| world.proven(&key)), [None; 2]);
    }
    let answer = udp(FROM_CLIENT, LOCAL_SIDE, CLIENT_SIDE, b"!");
    assert_eq!(world.run("task_ingress", &answer).0, REDIRECT);
    assert!(keys.iter().all(|key| world.proven(key).is_some()));
}

#[test]
fn flood_of_new_connections_does_not_evict_proven_ones() {
    const ENTRIES: u32 = 1024;
    let mut world = World::small(ENTRIES);
    world.serve(published(8080), 1, &[(CLIENT, Some(80))]);
    connect(&mut world);

    for number in 0..10 * ENTRIES {
        let [_, _, a, b] = number.to_be_bytes();
        let from = (Ipv4Addr::new(203, 0, a, b), 1024);
        let opened = world.run("uplink_ingress", &syn(FROM_OUTSIDE, from, CONNECTION.1));
        assert_eq!(
            opened.0, REDIRECT,
            "the flood's connections are served, too"
        );
    }

    let (from, to) = CONNECTION;
    let delivered = world.run("uplink_ingress", &segment(FROM_OUTSIDE, from, to, b"more"));
    let to_task = Link(CLIENT_MAC, GATEWAY_MAC);
    assert_eq!(
        delivered,
        (REDIRECT, hopped(segment(to_task, from, TASK_SIDE, b"more")))
    );
    let answered = world.run(
        "task_ingress",
        &segment(FROM_CLIENT, TASK_SIDE, from, b"OK"),
    );
    assert_eq!(
        answered,
        (REDIRECT, hopped(segment(FROM_CLIENT, to, from, b"OK")))
    );
    assert!(connection().iter().all(|key| world.proven(key).is_some()));
}

#[test]
fn client_can_reconnect_from_the_same_port_after_its_fin() {
    let mut world = World::new();
    world.serve(published(8080), 1, &[(CLIENT, Some(80))]);
    connect(&mut world);
    let (from, to) = CONNECTION;
    world.run("uplink_ingress", &fin(FROM_OUTSIDE, from, to));
    world.run("uplink_ingress", &syn(FROM_OUTSIDE, from, to));
    assert_eq!(connection().map(|key| world.proven(&key)), [None; 2]);
    connect(&mut world);
    assert!(connection().iter().all(|key| world.proven(key).is_some()));
}
