//! Which packets tasks may send, and how these packets reach other tasks.

use std::net::Ipv4Addr;

use orch_ebpf_common::{Address, DropReason, Vni};

use crate::frames::{FROM_CLIENT, Link, TO_CLIENT, TUNNEL, ping, pong, syn, udp, unreachable};
use crate::world::{
    CLIENT, GATEWAY, GATEWAY_MAC, LOCAL, LOCAL_MAC, OTHER_NODE, OUTSIDE, REDIRECT, REMOTE, World,
};

const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);

#[test]
fn packet_to_a_task_of_the_same_host_is_delivered_directly() {
    let mut world = World::new();
    let (from, to) = ((CLIENT, 40000), (LOCAL, 80));
    let delivered = world.run("task_ingress", &syn(FROM_CLIENT, from, to));
    assert_eq!(delivered, (REDIRECT, syn(TO_LOCAL, from, to)));
    assert_eq!(world.flows(), [], "untranslated traffic needs no state");
}

#[test]
fn packet_to_a_task_of_another_host_enters_the_tunnel() {
    let mut world = World::new();
    let delivered = world.run("task_ingress", &ping(FROM_CLIENT, CLIENT, REMOTE, 7));
    assert_eq!(delivered, (REDIRECT, ping(TUNNEL, CLIENT, REMOTE, 7)));
}

/// Splits a packet that the programs have wrapped for the tunnel: into its IPv4, UDP and VXLAN
/// headers, and the frame that it carries. Leaves out the outer Ethernet header, because the kernel
/// replaces it.
fn unwrap(frame: &[u8]) -> (&[u8], &[u8], &[u8], &[u8]) {
    let (ip, rest) = frame[14..].split_at(20);
    let (udp, rest) = rest.split_at(8);
    let (vxlan, frame) = rest.split_at(8);
    (ip, udp, vxlan, frame)
}

#[test]
fn packets_to_another_host_are_wrapped_without_the_tunnel_device_if_the_route_is_known() {
    let mut world = World::new();
    world.reach_other_node();
    let mut congested = syn(FROM_CLIENT, (CLIENT, 40000), (REMOTE, 80));
    // Marks the packet with "congestion experienced", and corrects the IP header's checksum.
    congested[15] = 3;
    let checksum = u16::from_be_bytes([congested[24], congested[25]]) - 3;
    congested[24..26].copy_from_slice(&checksum.to_be_bytes());
    for (frame, class) in [(ping(FROM_CLIENT, CLIENT, REMOTE, 7), 0), (congested, 2)] {
        let (verdict, sent) = world.run("task_ingress", &frame);
        let (ip, udp, vxlan, carried) = unwrap(&sent);
        let len = u16::try_from(sent.len() - 14).unwrap();
        assert_eq!((verdict, ip[1], ip[8], ip[9]), (REDIRECT, class, 64, 17));
        assert_eq!(ip[2..4], len.to_be_bytes());
        assert_eq!(ip[12..], [192, 0, 2, 1, 192, 0, 2, 2]);
        assert_eq!(sum(ip), 0xffff, "the header's checksum is right");
        assert_eq!(
            udp[2..],
            [4789_u16, len - 20, 0].map(u16::to_be_bytes).concat()
        );
        let port = u16::from_be_bytes([udp[0], udp[1]]);
        assert!((32768..=60999).contains(&port), "{port}");
        assert_eq!(vxlan, [8, 0, 0, 0, 0, 0x10, 1, 0]);
        assert_eq!(carried[..14], ping(TUNNEL, CLIENT, REMOTE, 7)[..14]);
        assert_eq!(carried[14..], frame[14..]);
    }
}

/// One's complement sum of 16-bit words.
fn sum(bytes: &[u8]) -> u16 {
    let words = bytes.chunks(2);
    let sum = words.map(|word| u32::from(word[0]) << 8 | u32::from(word[1]));
    let sum: u32 = sum.sum();
    ((sum & 0xffff) + (sum >> 16)) as u16
}

#[test]
fn packets_use_the_tunnel_device_if_the_route_to_their_host_has_changed() {
    let mut world = World::new();
    world.reach_other_node();
    world.set("TUNNELS", Address::from(OTHER_NODE), 77_u32);
    let sent = world.run("task_ingress", &ping(FROM_CLIENT, CLIENT, REMOTE, 7));
    assert_eq!(sent, (REDIRECT, ping(TUNNEL, CLIENT, REMOTE, 7)));
}

#[test]
fn ipv4_fragment_passes_unchanged_between_tasks() {
    let mut world = World::new();
    let mut frame = udp(FROM_CLIENT, (CLIENT, 5000), (LOCAL, 6000), &[7; 64]);
    let fragment = |frame: &mut Vec<u8>| {
        // Sets the flag "more fragments" instead of "don't fragment", and corrects the IP header's
        // checksum.
        frame[20] = 0x20;
        let checksum = u16::from_be_bytes([frame[24], frame[25]]) + 0x2000;
        frame[24..26].copy_from_slice(&checksum.to_be_bytes());
    };
    fragment(&mut frame);
    let mut expected = udp(TO_LOCAL, (CLIENT, 5000), (LOCAL, 6000), &[7; 64]);
    fragment(&mut expected);
    assert_eq!(world.run("task_ingress", &frame), (REDIRECT, expected));
}

#[test]
fn packets_from_the_tunnel_never_enter_it_again() {
    let mut world = World::new();
    world.change_config(|config| config.vxlan_ifindex = 1);
    let frame = ping(FROM_CLIENT, CLIENT, REMOTE, 7);
    world.assert_drop("task_ingress", &frame, DropReason::UnknownEndpoint);
}

#[test]
fn packet_to_a_local_task_without_an_interface_does_not_enter_the_tunnel() {
    let mut world = World::new();
    world.set(
        "ENDPOINTS",
        orch_ebpf_common::EndpointKey {
            vni: crate::world::VNI,
            address: Ipv4Addr::new(10, 0, 10, 20).into(),
        },
        orch_ebpf_common::Endpoint {
            node: crate::world::NODE.into(),
            ..orch_ebpf_common::Endpoint::default()
        },
    );
    let frame = ping(FROM_CLIENT, CLIENT, Ipv4Addr::new(10, 0, 10, 20), 1);
    world.assert_drop("task_ingress", &frame, DropReason::EndpointNotAttached);
}

#[test]
fn pings_syns_and_datagrams_to_an_unused_address_of_the_network_are_answered_as_unreachable() {
    let mut world = World::new();
    let unused_address = Ipv4Addr::new(10, 0, 10, 200);
    for frame in [
        ping(FROM_CLIENT, CLIENT, unused_address, 3),
        syn(FROM_CLIENT, (CLIENT, 40000), (unused_address, 80)),
        udp(
            FROM_CLIENT,
            (CLIENT, 40000),
            (unused_address, 80),
            &[1; 300],
        ),
    ] {
        let refused = world.run("task_ingress", &frame);
        assert_eq!(refused, (REDIRECT, unreachable(TO_CLIENT, &frame, 1)));
    }
}

#[test]
fn gateway_answers_pings_and_refuses_ntp_queries() {
    let mut world = World::new();
    let answered = world.run("task_ingress", &ping(FROM_CLIENT, CLIENT, GATEWAY, 9));
    assert_eq!(answered, (REDIRECT, pong(TO_CLIENT, GATEWAY, CLIENT, 9)));
    let frame = udp(FROM_CLIENT, (CLIENT, 40000), (GATEWAY, 123), b"time?");
    let refused = world.run("task_ingress", &frame);
    assert_eq!(refused, (REDIRECT, unreachable(TO_CLIENT, &frame, 3)));
}

#[test]
fn tasks_packets_with_a_source_address_of_others_are_dropped() {
    let mut world = World::new();
    for source in [LOCAL, OUTSIDE] {
        let frame = ping(FROM_CLIENT, source, REMOTE, 1);
        world.assert_drop("task_ingress", &frame, DropReason::SpoofedSource);
    }
}

#[test]
fn packet_with_a_source_address_of_the_tasks_other_network_belongs_to_that_network() {
    let mut world = World::new();
    let (other, address) = (Vni::new(4099), Ipv4Addr::new(10, 0, 30, 7));
    world.also_has(other, address);
    // The source address puts the packet into the network 4099, not into that of `LOCAL`. The maps
    // do not describe the network 4099, so the packet is dropped.
    let frame = ping(FROM_CLIENT, address, LOCAL, 1);
    world.assert_drop("task_ingress", &frame, DropReason::UnknownNetwork);
}

#[test]
fn tasks_multicast_and_broadcast_packets_are_dropped() {
    let mut world = World::new();
    for to in [[224, 0, 0, 251], [255, 255, 255, 255], [10, 0, 10, 255]] {
        let frame = udp(FROM_CLIENT, (CLIENT, 68), (to.into(), 67), b"discover");
        world.assert_drop("task_ingress", &frame, DropReason::Multicast);
    }
}

#[test]
fn tasks_frames_that_are_truncated_or_have_a_wrong_ether_type_are_dropped() {
    let mut world = World::new();
    let frame = syn(FROM_CLIENT, (CLIENT, 40000), (LOCAL, 80));
    world.assert_drop("task_ingress", &frame[..40], DropReason::Malformed);
    let mut mislabelled = frame.clone();
    mislabelled[12..14].copy_from_slice(&[0x86, 0xdd]);
    world.assert_drop("task_ingress", &mislabelled, DropReason::Malformed);
    let mut other = frame;
    other[12..14].copy_from_slice(&[0x88, 0xcc]);
    world.assert_drop("task_ingress", &other, DropReason::UnsupportedEtherType);
}

#[test]
fn packets_of_tasks_are_dropped_until_the_programs_are_configured() {
    let mut world = World::empty();
    let frame = syn(FROM_CLIENT, (CLIENT, 40000), (LOCAL, 80));
    world.assert_drop("task_ingress", &frame, DropReason::NotConfigured);
    assert_eq!(world.run("uplink_ingress", &frame).0, crate::world::PASS);
}

#[test]
fn frame_from_the_tunnel_device_without_a_sending_host_is_dropped() {
    let mut world = World::new();
    let frame = ping(TUNNEL, REMOTE, CLIENT, 1);
    world.assert_drop("overlay_ingress", &frame, DropReason::UnknownPeer);
}
