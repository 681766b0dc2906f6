//! Tunnel packets from other hosts, which the BPF programs unwrap before the tunnel's device would.

use std::net::Ipv4Addr;

use nix::sched::{CpuSet, sched_getcpu, sched_setaffinity};
use nix::unistd::Pid;
use orch_ebpf_common::{
    Address, Be16, Delivery, Endpoint, EndpointKey, Flow, FlowKey, Origin, Phase, Tag,
};

use crate::frames::{
    FROM_CLIENT, FROM_OTHER_NODE, Link, TUNNEL, hopped, ping, reset, segment, syn, udp,
    udp_without_checksum, unreachable, with_hops, wrapped,
};
use crate::world::{
    CLIENT, CLIENT_MAC, Fate, GATEWAY_MAC, LOCAL, LOCAL_MAC, LOCAL_V6, NODE, OTHER_NODE, OUTSIDE,
    PASS, REDIRECT, REMOTE, REMOTE_V6, VIP, VNI, World, published, vip,
};

const TO_CLIENT: Link = Link(CLIENT_MAC, GATEWAY_MAC);
const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);
/// The offset of the type of service in the tunnel's IP header. [`CARRIED_CLASS`] is that in the IP
/// header of the carried packet.
const CLASS: usize = 15;
const CARRIED_CLASS: usize = CLASS + 50;

/// Wraps a frame for the tunnel, with this VXLAN header and this sending host.
fn wrapped_in(vxlan: [u8; 8], from: Ipv4Addr, frame: &[u8]) -> Vec<u8> {
    let carried = [&vxlan, frame].concat();
    udp_without_checksum(FROM_OTHER_NODE, (from, 50_000), (NODE, 4789), &carried)
}

/// A world in which the programs may unwrap the other host's tunnel packets. For each CPU, they
/// remember the packets that wait for the tunnel's device, so the test stays on one CPU.
pub fn world() -> World {
    let mut cpu = CpuSet::new();
    cpu.set(sched_getcpu().unwrap()).unwrap();
    sched_setaffinity(Pid::from_raw(0), &cpu).unwrap();
    let mut world = World::new();
    world.set("TUNNELS", Address::from(OTHER_NODE), 1_u32);
    world
}

/// Runs `uplink_ingress` on a packet. Runs `overlay_ingress` first, after which the programs assume
/// that no other packet waits for the tunnel's device.
pub fn receive(world: &mut World, frame: &[u8]) -> Fate {
    world.run("overlay_ingress", frame);
    world.run("uplink_ingress", frame)
}

/// Changes the type of service at the offset `at`, and corrects the IP header's checksum.
fn set_class(frame: &mut [u8], at: usize, class: u8) {
    let checksum = u16::from_be_bytes([frame[at + 9], frame[at + 10]]);
    let changed = checksum - u16::from(class - frame[at]);
    frame[at + 9..at + 11].copy_from_slice(&changed.to_be_bytes());
    frame[at] = class;
}

#[test]
fn packets_from_another_hosts_task_are_delivered_without_the_tunnel_device() {
    let mut world = world();
    for build in [
        |link| syn(link, (REMOTE, 40_000), (LOCAL, 80)),
        |link| udp(link, (REMOTE, 40_000), (LOCAL, 53), b"a question"),
        |link| ping(link, REMOTE, LOCAL, 7),
        |link| syn(link, (REMOTE_V6, 40_000), (LOCAL_V6, 80)),
        |link| ping(link, REMOTE_V6, LOCAL_V6, 7),
    ] {
        let delivered = receive(&mut world, &wrapped(&build(TUNNEL)));
        assert_eq!(delivered, (REDIRECT, build(TO_LOCAL)));
    }
    assert_eq!(world.flows(), []);
}

#[test]
fn answer_of_another_hosts_backend_is_translated_without_the_tunnel_device() {
    let mut world = world();
    world.serve(vip(), 1, &[(REMOTE, None)]);
    world.run(
        "task_ingress",
        &syn(FROM_CLIENT, (CLIENT, 40_000), (VIP, 80)),
    );
    let answer = segment(TUNNEL, (REMOTE, 80), (CLIENT, 40_000), b"hello");
    let expected = segment(TO_CLIENT, (VIP, 80), (CLIENT, 40_000), b"hello");
    let delivered = receive(&mut world, &wrapped(&answer));
    assert_eq!(delivered, (REDIRECT, expected));
    let flows = world.flows();
    let answers = flows.iter().find(|(key, _)| key.source == REMOTE.into());
    let (_, flow) = answers.unwrap();
    assert_eq!((flow.packets, flow.bytes), (1, answer.len() as u64));
}

#[test]
fn outside_clients_packets_bypass_the_tunnel_device_once_their_flow_exists() {
    let mut world = world();
    let frame = segment(TUNNEL, (OUTSIDE, 50_000), (LOCAL, 80), b"GET /");
    let first = wrapped(&frame);
    assert_eq!(receive(&mut world, &first), (PASS, first.clone()));
    let [forward, back] = conversation(OTHER_NODE);
    world.set("FLOWS", forward.0, forward.1);
    world.set("FLOWS", back.0, back.1);
    // The other host writes the published port that the client used (8080) into the VXLAN header.
    let named = wrapped_in([0x88, 0, 0x1f, 0x90, 0, 0x10, 1, 0], OTHER_NODE, &frame);
    let expected = segment(TO_LOCAL, (OUTSIDE, 50_000), (LOCAL, 80), b"GET /");
    assert_eq!(receive(&mut world, &named), (REDIRECT, expected));
    // The client now also has a connection through this host, with the same addresses and ports.
    // Only the program of the tunnel's device can tell the two connections apart, so
    // `uplink_ingress` passes the packet on to that device, still wrapped.
    let [forward, _] = conversation(NODE);
    world.set("FLOWS", forward.0, forward.1);
    assert_eq!(receive(&mut world, &named), (PASS, named));
}

#[test]
fn only_ordinary_replies_to_an_outside_client_bypass_the_tunnel_device() {
    let mut world = world();
    let (client, task) = ((OUTSIDE, 50_000), (REMOTE, 80));
    world.serve(published(8080), 1, &[(REMOTE, Some(80))]);
    world.run(
        "uplink_ingress",
        &syn(FROM_OTHER_NODE, client, (NODE, 8080)),
    );
    let reply = wrapped(&segment(TUNNEL, task, client, b"hello"));
    assert_eq!(receive(&mut world, &reply).0, PASS, "not established");
    for (key, mut flow) in world.flows() {
        flow.phase = Phase::Established as u8;
        world.set("FLOWS", key, flow);
    }
    let expected = hopped(segment(FROM_OTHER_NODE, (NODE, 8080), client, b"hello"));
    assert_eq!(receive(&mut world, &reply), (REDIRECT, expected));

    assert_eq!(world.run_segmented("uplink_ingress", &reply, 2).0, PASS);
    let tagged = Link(GATEWAY_MAC, Tag::new(1, Be16::new(8080)).mac().0);
    for (why, frame) in [
        ("its MSS must be clamped", syn(TUNNEL, task, client)),
        (
            "it may answer a guess",
            reset(TUNNEL, task, client, 1, None),
        ),
        ("it must be learned", segment(tagged, task, client, b"hi")),
        (
            "its TTL runs out",
            with_hops(segment(TUNNEL, task, client, b"hi"), 1),
        ),
    ] {
        let frame = wrapped(&frame);
        assert_eq!(receive(&mut world, &frame), (PASS, frame), "{why}");
    }
}

/// Both flows of an outside client's connection with the task [`LOCAL`], through the host `node`.
fn conversation(node: Ipv4Addr) -> [(FlowKey, Flow); 2] {
    let (client, task) = ((OUTSIDE.into(), 50_000), (LOCAL.into(), 80));
    let entry = |from: (Address, u16), to: (Address, u16), delivery, origin| {
        let key = FlowKey {
            vni: VNI,
            source: from.0,
            destination: to.0,
            source_port: Be16::new(from.1),
            destination_port: Be16::new(to.1),
            protocol: 6,
            ..FlowKey::default()
        };
        let flow = Flow {
            source: key.source,
            destination: key.destination,
            source_port: key.source_port,
            destination_port: key.destination_port,
            vni: VNI,
            node: node.into(),
            delivery: delivery as u8,
            origin: origin as u8,
            phase: Phase::Established as u8,
            ..Flow::default()
        };
        (key, flow)
    };
    [
        entry(client, task, Delivery::Endpoint, Origin::Ingress),
        entry(task, client, Delivery::Tunnel, Origin::Reply),
    ]
}

#[test]
fn congestion_mark_of_the_tunnel_reaches_the_task_if_the_sender_supports_such_marks() {
    let mut world = world();
    let mut frame = segment(TUNNEL, (REMOTE, 40_000), (LOCAL, 80), b"much");
    let mut expected = segment(TO_LOCAL, (REMOTE, 40_000), (LOCAL, 80), b"much");
    // The packet was marked for congestion in the tunnel, but its sender does not support such
    // marks. The packet is left to the tunnel's device, which drops it (RFC 6040 section 4.2).
    let mut marked = wrapped(&frame);
    set_class(&mut marked, CLASS, 3);
    assert_eq!(receive(&mut world, &marked), (PASS, marked));

    set_class(&mut frame, CLASS, 2);
    set_class(&mut expected, CLASS, 3);
    let mut marked = wrapped(&frame);
    set_class(&mut marked, CLASS, 3);
    assert_eq!(marked[CARRIED_CLASS], 2);
    assert_eq!(receive(&mut world, &marked), (REDIRECT, expected));

    // Builds an IPv6 frame whose traffic class is `class` (at most 15). In IPv6, the low four bits
    // of the traffic class are the high four bits of the header's second byte.
    let build = |link, class: u8| {
        let mut frame = segment(link, (REMOTE_V6, 40_000), (LOCAL_V6, 80), b"much");
        frame[CLASS] = class << 4;
        frame
    };
    let mut marked = wrapped(&build(TUNNEL, 2));
    set_class(&mut marked, CLASS, 3);
    let delivered = receive(&mut world, &marked);
    assert_eq!(delivered, (REDIRECT, build(TO_LOCAL, 3)));
}

#[test]
fn ipv6_packets_in_an_ipv4_tunnel_are_left_to_the_tunnel_device_on_older_kernels() {
    let mut world = world();
    world.change_config(|config| config.flags = 0);
    let frame = wrapped(&syn(TUNNEL, (REMOTE_V6, 40_000), (LOCAL_V6, 80)));
    assert_eq!(receive(&mut world, &frame), (PASS, frame));
}

#[test]
fn unusual_or_invalid_tunnel_packets_are_left_to_the_tunnel_device() {
    let mut world = world();
    let gone = Ipv4Addr::new(10, 0, 10, 20);
    let key = EndpointKey {
        vni: VNI,
        address: gone.into(),
    };
    let endpoint = Endpoint {
        node: NODE.into(),
        ..Endpoint::default()
    };
    world.set("ENDPOINTS", key, endpoint);
    let router = Ipv4Addr::new(10, 0, 10, 21);
    let key = EndpointKey {
        vni: VNI,
        address: router.into(),
    };
    let endpoint = Endpoint {
        ifindex: 1,
        may_route: 1,
        ..endpoint
    };
    world.set("ENDPOINTS", key, endpoint);
    let good = syn(TUNNEL, (REMOTE, 40_000), (LOCAL, 80));
    let vxlan = [8, 0, 0, 0, 0, 0x10, 1, 0];
    let asked = udp(TUNNEL, (LOCAL, 40_000), (REMOTE, 53), b"a question");
    let mut cut = wrapped(&good);
    cut[20] = 0x20;
    let mut checked = wrapped(&good);
    checked[41] = 1;
    for (why, frame) in [
        ("no host of the cluster", wrapped_in(vxlan, OUTSIDE, &good)),
        (
            "an unknown flag",
            wrapped_in([0x0c, 0, 0, 0, 0, 0x10, 1, 0], OTHER_NODE, &good),
        ),
        (
            "a probe",
            wrapped_in([8, 0, 0, 0, 0, 0, 0, 0], OTHER_NODE, &good),
        ),
        (
            "another network",
            wrapped_in([8, 0, 0, 0, 0, 0x10, 2, 0], OTHER_NODE, &good),
        ),
        ("a part of a packet", cut),
        ("a checksum that must be checked", checked),
        ("an error", wrapped(&unreachable(TUNNEL, &asked, 3))),
        (
            "a task of the sender's host",
            wrapped(&syn(TUNNEL, (REMOTE, 40_000), (REMOTE, 80))),
        ),
        (
            "a task without an interface",
            wrapped(&syn(TUNNEL, (REMOTE, 40_000), (gone, 80))),
        ),
        (
            "a task that can route",
            wrapped(&syn(TUNNEL, (REMOTE, 40_000), (router, 80))),
        ),
        ("an empty packet", wrapped(&[])),
        ("half a header", wrapped(&good[..30])),
    ] {
        assert_eq!(receive(&mut world, &frame), (PASS, frame), "{why}");
    }
}

#[test]
fn merged_datagrams_are_left_to_the_tunnel_device() {
    let mut world = world();
    let merged = wrapped(&udp(TUNNEL, (REMOTE, 40_000), (LOCAL, 53), &[7; 64]));
    let left = world.run_segmented("uplink_ingress", &merged, 32);
    assert_eq!(left, (PASS, merged));
}

#[test]
fn packet_usually_stays_behind_an_earlier_one_of_its_flow_that_waits_for_the_tunnel_device() {
    let mut world = world();
    let datagram = |link| udp(link, (REMOTE, 40_000), (LOCAL, 53), &[7; 64]);
    let single = wrapped(&datagram(TUNNEL));
    // Sends 50 pairs of packets of one flow. The first of each pair is left to the tunnel's device.
    // Counts how often the second is left to that device too, so that it cannot overtake the first.
    // The test requires this of more than half of the pairs, not of all, because the programs
    // forget a waiting packet after at most two ticks of the kernel's clock (1 to 10 ms each).
    let behind = (0..50).filter(|_| {
        let merged = world.run_segmented("uplink_ingress", &single, 32);
        assert_eq!(merged, (PASS, single.clone()));
        world.run("uplink_ingress", &single).0 == PASS
    });
    assert!(behind.count() > 25);
    let mut other = single.clone();
    other[35] ^= 1;
    let delivered = (REDIRECT, datagram(TO_LOCAL));
    assert_eq!(world.run("uplink_ingress", &other), delivered);
    assert_eq!(receive(&mut world, &single), delivered);
}
