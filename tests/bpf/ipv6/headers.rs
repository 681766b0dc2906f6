//! IPv6 packets that have extension headers before the transport header, or headers that are cut
//! off.

use std::net::Ipv6Addr;

use orch_ebpf_common::DropReason;

use crate::frames::{FROM_CLIENT, Link, TO_CLIENT, TUNNEL, ping, reset, syn, udp};
use crate::world::{CLIENT_V6, PASS, REDIRECT, REMOTE_V6, SHOT, VIP_V6, World, vip_v6};

const CLIENT_SIDE: (Ipv6Addr, u16) = (CLIENT_V6, 40000);
const VIP_SIDE: (Ipv6Addr, u16) = (VIP_V6, 6379);
const HOP_BY_HOP: u8 = 0;
const ROUTING: u8 = 43;
const FRAGMENT: u8 = 44;
const DESTINATION_OPTIONS: u8 = 60;
const IPV6: usize = 14;
const L4: usize = 54;

/// An IPv6 extension header: its protocol number, and its bytes without the first one, which names
/// the next header.
type Extension<'a> = (u8, &'a [u8]);

const PADDING: &[u8] = &[0, 1, 4, 0, 0, 0, 0];
const LONG_PADDING: &[u8] = &[1, 1, 12, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
/// A routing header with no segments left, which means that the destination address in the IPv6
/// header is the packet's final one.
const ROUTED: &[u8] = &[0, 2, 0, 0, 0, 0, 0];

/// Inserts extension headers after a frame's IPv6 header.
fn extended(frame: &[u8], extensions: &[Extension]) -> Vec<u8> {
    let mut headers = Vec::new();
    let mut numbers: Vec<u8> = extensions.iter().map(|(number, _)| *number).collect();
    numbers.push(frame[IPV6 + 6]);
    for ((_, rest), next) in extensions.iter().zip(&numbers[1..]) {
        headers.push(*next);
        headers.extend(*rest);
    }
    let mut extended = frame[..L4].to_vec();
    let payload = u16::try_from(frame.len() - L4 + headers.len()).unwrap();
    extended[IPV6 + 4..IPV6 + 6].copy_from_slice(&payload.to_be_bytes());
    extended[IPV6 + 6] = numbers[0];
    extended.extend(headers);
    extended.extend(&frame[L4..]);
    extended
}

#[test]
fn packets_with_up_to_six_ipv6_extension_headers_are_translated_to_an_ipv6_backend() {
    let mut world = World::new();
    world.serve_v6(vip_v6(), 1, &[(REMOTE_V6, None)]);
    let chains: [&[Extension]; 5] = [
        &[(HOP_BY_HOP, PADDING)],
        &[(DESTINATION_OPTIONS, LONG_PADDING)],
        &[(HOP_BY_HOP, PADDING), (ROUTING, ROUTED)],
        // This fragment header says that the fragment is the whole datagram.
        &[(FRAGMENT, &[0; 7])],
        &[(DESTINATION_OPTIONS, PADDING); 6],
    ];
    for chain in chains {
        let build = |link, to| extended(&udp(link, CLIENT_SIDE, to, b"x"), chain);
        let frame = build(FROM_CLIENT, VIP_SIDE);
        let expected = build(TUNNEL, (REMOTE_V6, 6379));
        assert_eq!(world.run("task_ingress", &frame), (REDIRECT, expected));
    }
}

#[test]
fn packets_with_more_than_six_ipv6_extension_headers_are_not_translated() {
    let mut world = World::new();
    world.serve_v6(vip_v6(), 1, &[(REMOTE_V6, None)]);
    let chain = [(DESTINATION_OPTIONS, PADDING); 7];
    let to_vip = extended(&udp(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, b"x"), &chain);
    world.assert_drop("task_ingress", &to_vip, DropReason::UnsupportedProtocol);
    let build = |link| extended(&udp(link, CLIENT_SIDE, (REMOTE_V6, 53), b"x"), &chain);
    let sent = world.run("task_ingress", &build(FROM_CLIENT));
    assert_eq!(
        sent,
        (REDIRECT, build(TUNNEL)),
        "packets between tasks need no translation"
    );
}

#[test]
fn refusals_of_packets_with_extension_headers_have_no_such_headers() {
    let mut world = World::new();
    world.serve_v6(vip_v6(), 1, &[]);
    let chain: [Extension; 1] = [(DESTINATION_OPTIONS, PADDING)];
    let refused = extended(&syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE), &chain);
    let expected = reset(TO_CLIENT, VIP_SIDE, CLIENT_SIDE, 0, Some(1001));
    assert_eq!(world.run("task_ingress", &refused), (REDIRECT, expected));

    // An ICMP error quotes the IP header, the extension headers and the next 8 bytes, but at most
    // 128 bytes.
    let long: [Extension; 6] = [(DESTINATION_OPTIONS, LONG_PADDING); 6];
    for (chain, quoted) in [(&chain[..], 56), (&long[..], 128)] {
        let refused = extended(&udp(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, b"xyz"), chain);
        let (verdict, frame) = world.run("task_ingress", &refused);
        let error = crate::frames::icmp_error(
            TO_CLIENT,
            VIP_V6,
            CLIENT_V6,
            (1, 4, [0; 4]),
            &refused[IPV6..IPV6 + quoted],
        );
        assert_eq!((verdict, frame), (REDIRECT, error));
    }
}

/// Some of the programs, and their verdicts for a packet that they cannot parse.
const PROGRAMS: [(&str, i32); 3] = [
    ("task_ingress", SHOT),
    ("host_ingress", SHOT),
    ("uplink_ingress", PASS),
];

#[test]
fn truncated_ipv6_frames_of_tasks_and_of_the_host_are_dropped() {
    let mut world = World::new();
    world.serve_v6(vip_v6(), 1, &[(REMOTE_V6, None)]);
    let chain: [Extension; 3] = [
        (HOP_BY_HOP, PADDING),
        (ROUTING, ROUTED),
        (DESTINATION_OPTIONS, LONG_PADDING),
    ];
    for whole in [
        syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE),
        udp(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, b""),
        ping(FROM_CLIENT, CLIENT_V6, VIP_V6, 7),
    ] {
        let whole = extended(&whole, &chain);
        for (program, verdict) in PROGRAMS {
            // The frame keeps its whole IPv6 header, because the kernel may refuse test runs
            // without one.
            for len in L4..whole.len() {
                let cut = &whole[..len];
                if verdict == SHOT {
                    world.assert_drop(program, cut, DropReason::Malformed);
                } else {
                    assert_eq!(world.run(program, cut).0, verdict, "{program}, {len} bytes");
                }
            }
        }
    }
}

#[test]
fn tasks_ipv6_packets_whose_length_field_ends_within_their_headers_are_dropped() {
    let mut world = World::new();
    world.serve_v6(vip_v6(), 1, &[(REMOTE_V6, None)]);
    let chain: [Extension; 2] = [(HOP_BY_HOP, PADDING), (DESTINATION_OPTIONS, LONG_PADDING)];
    for (whole, transport) in [
        (syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE), 20),
        (udp(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, b""), 8),
        (ping(FROM_CLIENT, CLIENT_V6, VIP_V6, 7), 8),
    ] {
        let mut frame = extended(&whole, &chain);
        // Adds padding, as network cards do with short frames. It is not part of the packet, so the
        // programs must not read it as headers.
        frame.extend([0; 64]);
        for payload in 0..u16::try_from(8 + 16 + transport).unwrap() {
            frame[IPV6 + 4..IPV6 + 6].copy_from_slice(&payload.to_be_bytes());
            world.assert_drop("task_ingress", &frame, DropReason::Malformed);
        }
    }
}

#[test]
fn ipv6_fragments_pass_unchanged_between_tasks() {
    let mut world = World::new();
    // The fragment headers of the first fragment and of the last one.
    for rest in [&[0, 0, 1, 0, 0, 0, 7], &[0, 0, 8, 0, 0, 0, 7]] {
        let chain: [Extension; 1] = [(FRAGMENT, rest)];
        let to = (REMOTE_V6, 6000);
        let build = |link: Link| extended(&udp(link, CLIENT_SIDE, to, &[7; 64]), &chain);
        let sent = world.run("task_ingress", &build(FROM_CLIENT));
        assert_eq!(sent, (REDIRECT, build(TUNNEL)));
    }
}
