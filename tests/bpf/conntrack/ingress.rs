//! Answers of tasks to outside clients whose packets came through another host. Other tests,
//! between network namespaces, show how such packets reach the task, because packets of a test run
//! lack the VXLAN device's note of the network and the sending host.

use std::net::Ipv4Addr;

use orch_ebpf_common::{Be16, Delivery, EndpointKey, Flow, FlowKey, Origin, Phase, Vni};

use crate::frames::{FROM_CLIENT, TUNNEL, fin, hopped, reset, segment, syn};
use crate::world::{CLIENT, OTHER_NODE, OUTSIDE, REDIRECT, VNI, World, published};

const TASK_SIDE: (Ipv4Addr, u16) = (CLIENT, 80);

/// The key of the flow by which a task answers this port of an outside client.
fn answers(port: u16) -> FlowKey {
    FlowKey {
        vni: VNI,
        source: CLIENT.into(),
        destination: OUTSIDE.into(),
        source_port: Be16::new(80),
        destination_port: Be16::new(port),
        protocol: 6,
        reserved: 0,
        branch: Be16::ZERO,
    }
}

fn answer() -> Flow {
    Flow {
        source: CLIENT.into(),
        destination: OUTSIDE.into(),
        source_port: Be16::new(80),
        destination_port: Be16::new(50000),
        vni: VNI,
        node: OTHER_NODE.into(),
        delivery: Delivery::Tunnel as u8,
        origin: Origin::Reply as u8,
        phase: Phase::Established as u8,
        ..Flow::default()
    }
}

#[test]
fn tasks_answers_return_through_the_host_that_the_outside_client_used() {
    let mut world = World::new();
    world.set("FLOWS", answers(50000), answer());
    let frame = segment(FROM_CLIENT, TASK_SIDE, (OUTSIDE, 50000), b"hello");
    let expected = segment(TUNNEL, TASK_SIDE, (OUTSIDE, 50000), b"hello");
    assert_eq!(world.run("task_ingress", &frame), (REDIRECT, expected));
}

#[test]
fn answer_to_a_flow_with_a_replaced_client_port_goes_to_the_original_port() {
    let mut world = World::new();
    let second = Flow {
        flags: Flow::BRANCH,
        ..answer()
    };
    world.set("FLOWS", answers(61234), second);
    let frame = segment(FROM_CLIENT, TASK_SIDE, (OUTSIDE, 61234), b"hello");
    let expected = segment(TUNNEL, TASK_SIDE, (OUTSIDE, 50000), b"hello");
    assert_eq!(world.run("task_ingress", &frame), (REDIRECT, expected));
}

#[test]
fn direct_return_answer_has_the_host_address_and_port_that_the_client_used() {
    let mut world = World::new();
    let straight = Flow {
        source: OTHER_NODE.into(),
        source_port: Be16::new(8080),
        delivery: Delivery::Uplink as u8,
        ifindex: 1,
        flags: Flow::DIRECT_RETURN,
        ..answer()
    };
    world.set("FLOWS", answers(50000), straight);
    let frame = segment(FROM_CLIENT, TASK_SIDE, (OUTSIDE, 50000), b"hello");
    let expected = hopped(segment(
        FROM_CLIENT,
        (OTHER_NODE, 8080),
        (OUTSIDE, 50000),
        b"hello",
    ));
    assert_eq!(world.run("task_ingress", &frame), (REDIRECT, expected));
}

#[test]
fn end_of_a_connection_counts_if_it_is_the_first_packet_after_a_move() {
    let moved = Ipv4Addr::new(192, 0, 2, 50);
    let (client, port) = ((OUTSIDE, 50000), (moved, 8080));
    for (frame, phase) in [
        (segment(FROM_CLIENT, client, port, b"x"), Phase::Established),
        (fin(FROM_CLIENT, client, port), Phase::Closing),
        (reset(FROM_CLIENT, client, port, 0, None), Phase::Closed),
    ] {
        let mut world = World::new();
        let (vni, address) = (Vni::HOST, moved.into());
        world.set("LOCAL_ADDRESSES", EndpointKey { vni, address }, 1_u32);
        world.serve(published(8080), 1, &[(CLIENT, Some(80))]);
        // Another connection tells the programs' time.
        world.run("uplink_ingress", &syn(FROM_CLIENT, (OUTSIDE, 1), port));
        let last_seen = world.flow(&answers(1)).expect("a flow").last_seen;
        world.set(
            "FLOWS",
            answers(50000),
            Flow {
                last_seen,
                ..answer()
            },
        );
        assert_eq!(world.run("uplink_ingress", &frame).0, REDIRECT);
        let replies = world.proven(&answers(50000)).expect("the moved flow");
        assert_eq!(
            (replies.delivery, replies.phase),
            (Delivery::Uplink as u8, phase as u8)
        );
    }
}
