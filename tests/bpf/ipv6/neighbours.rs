//! How tasks find neighbours over IPv6: their solicitations, and the answers of the BPF programs.

use std::net::Ipv6Addr;

use orch_ebpf_common::DropReason;

use crate::frames::neighbour::{
    ADVERTISEMENT, SOLICITATION, body, message, solicitation, solicited_node,
};
use crate::frames::{FROM_CLIENT, Link, TO_CLIENT};
use crate::world::{
    CLIENT_MAC, CLIENT_V6, GATEWAY_MAC, GATEWAY_V6, LOCAL_V6, PASS, REDIRECT, REMOTE_V6, VIP_V6,
    World,
};

/// Link-layer addresses of frames to the multicast group of [`REMOTE_V6`]. The tests also use them
/// for messages to other groups.
const TO_SOME: Link = Link([0x33, 0x33, 0xff, 0, 0, 9], CLIENT_MAC);
const LINK_LOCAL: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 7);
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ALL_ROUTERS: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 2);
const UNSPECIFIED: Ipv6Addr = Ipv6Addr::UNSPECIFIED;

/// The gateway's answer that the address `from` has the gateway's link-layer address. `flags` is a
/// sum of 0x80 (sent by a router), 0x40 (solicited) and 0x20 (override).
fn advertisement(from: Ipv6Addr, to: Ipv6Addr, flags: u8) -> Vec<u8> {
    let body = body(from, 2, GATEWAY_MAC);
    message(TO_CLIENT, (from, to, 255), (ADVERTISEMENT, flags), &body)
}

#[test]
fn gateway_answers_neighbour_solicitations_for_other_addresses_of_the_subnet() {
    let mut world = World::new();
    for target in [REMOTE_V6, LOCAL_V6, VIP_V6] {
        for source in [CLIENT_V6, LINK_LOCAL] {
            let asked = solicitation(TO_SOME, source, solicited_node(target), target);
            let expected = advertisement(target, source, 0x60);
            assert_eq!(world.run("task_ingress", &asked), (REDIRECT, expected));
        }
    }
    let asked = solicitation(TO_SOME, CLIENT_V6, solicited_node(GATEWAY_V6), GATEWAY_V6);
    let expected = advertisement(GATEWAY_V6, CLIENT_V6, 0xe0);
    assert_eq!(world.run("task_ingress", &asked), (REDIRECT, expected));
}

#[test]
fn unicast_solicitation_that_checks_a_known_neighbour_is_answered() {
    let mut world = World::new();
    // A solicitation that checks a known neighbour goes directly to that neighbour. It may omit the
    // option with the sender's link-layer address, as this one does.
    let asked = message(
        FROM_CLIENT,
        (CLIENT_V6, REMOTE_V6, 255),
        (SOLICITATION, 0),
        &REMOTE_V6.octets(),
    );
    let expected = advertisement(REMOTE_V6, CLIENT_V6, 0x60);
    assert_eq!(world.run("task_ingress", &asked), (REDIRECT, expected));
}

#[test]
fn duplicate_address_detection_finds_other_tasks_addresses_but_not_the_senders() {
    let mut world = World::new();
    let probe = |target: Ipv6Addr| {
        let to = solicited_node(target);
        message(
            TO_SOME,
            (UNSPECIFIED, to, 255),
            (SOLICITATION, 0),
            &target.octets(),
        )
    };
    let taken = advertisement(REMOTE_V6, ALL_NODES, 0x20);
    assert_eq!(
        world.run("task_ingress", &probe(REMOTE_V6)),
        (REDIRECT, taken)
    );
    for own in [CLIENT_V6, LINK_LOCAL] {
        world.assert_drop("task_ingress", &probe(own), DropReason::NeighbourUnanswered);
    }
}

#[test]
fn invalid_or_unsupported_neighbour_messages_get_no_answer() {
    let mut world = World::new();
    let foreign = Ipv6Addr::new(0xfd00, 11, 0, 0, 0, 0, 0, 1);
    let question = |hops, code| {
        let addresses = (CLIENT_V6, REMOTE_V6, hops);
        let mut frame = message(
            FROM_CLIENT,
            addresses,
            (SOLICITATION, 0),
            &REMOTE_V6.octets(),
        );
        frame[55] = code;
        frame
    };
    for frame in [
        solicitation(TO_SOME, CLIENT_V6, solicited_node(foreign), foreign),
        question(254, 0),
        question(255, 1),
        // In this order: a router solicitation, a neighbour advertisement, a redirect, and a
        // multicast listener report.
        message(TO_SOME, (LINK_LOCAL, ALL_ROUTERS, 255), (133, 0), &[]),
        message(TO_SOME, (LINK_LOCAL, ALL_NODES, 255), (136, 0), &[0; 16]),
        message(TO_SOME, (LINK_LOCAL, CLIENT_V6, 255), (137, 0), &[0; 32]),
        message(TO_SOME, (LINK_LOCAL, ALL_ROUTERS, 1), (143, 0), &[0; 20]),
        // A neighbour solicitation that is too short for the address that it asks about.
        message(FROM_CLIENT, (CLIENT_V6, REMOTE_V6, 255), (135, 0), &[0; 15]),
    ] {
        world.assert_drop("task_ingress", &frame, DropReason::NeighbourUnanswered);
    }
    let announcement = message(TO_SOME, (CLIENT_V6, ALL_NODES, 255), (136, 0), &[0; 16]);
    world.assert_ignored("task_ingress", &announcement);
}

#[test]
fn bpf_programs_do_not_answer_neighbour_solicitations_from_the_host_or_from_outside() {
    let mut world = World::new();
    let asked = solicitation(TO_SOME, LINK_LOCAL, solicited_node(REMOTE_V6), REMOTE_V6);
    world.assert_drop("host_ingress", &asked, DropReason::NeighbourUnanswered);
    assert_eq!(world.run("uplink_ingress", &asked), (PASS, asked));
}
