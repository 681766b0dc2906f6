//! Packets to tasks and processes on lost hosts, which no longer answer the managers.

use std::net::Ipv4Addr;

use orch_ebpf_common::{
    Address, Be16, Delivery, Endpoint, EndpointKey, Flow, FlowKey, Origin, PEER, PEER_LOST, Phase,
};

use crate::frames::{FROM_CLIENT, TO_CLIENT, TUNNEL, reset, segment, syn, unreachable};
use crate::world::{CLIENT, OTHER_NODE, REDIRECT, REMOTE, VIP, VNI, World, vip};

const CLIENT_SIDE: (Ipv4Addr, u16) = (CLIENT, 40000);
/// The acknowledgement number in the frames that `frames::segment` builds. A reset that answers
/// such a frame must have it as its sequence number.
const EXPECTED: u32 = 5001;

/// Removes the task [`REMOTE`] from the map `ENDPOINTS`, as orchd does when the task's host is
/// lost.
fn lose_task(world: &mut World) {
    let address = REMOTE.into();
    world.delete::<_, Endpoint>("ENDPOINTS", EndpointKey { vni: VNI, address });
}

#[test]
fn vip_connection_to_a_task_of_a_lost_host_is_reset_and_a_new_connection_gets_another_task() {
    let mut world = World::new();
    let vip_side = (VIP, 6379);
    world.serve(vip(), 1, &[(REMOTE, None)]);
    world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, vip_side));
    lose_task(&mut world);
    world.serve(vip(), 2, &[(CLIENT, None)]);
    let refused = world.run(
        "task_ingress",
        &segment(FROM_CLIENT, CLIENT_SIDE, vip_side, b"?"),
    );
    let expected = reset(TO_CLIENT, vip_side, CLIENT_SIDE, EXPECTED, None);
    assert_eq!(refused, (REDIRECT, expected));
    world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, vip_side));
    let flows = world.flows().into_iter();
    let mut led = flows.filter(|(key, _)| key.destination == VIP.into());
    assert!(led.any(|(_, flow)| flow.destination == CLIENT.into()));
}

#[test]
fn direct_connection_to_a_task_of_a_lost_host_is_reset_and_a_new_one_gets_host_unreachable() {
    let mut world = World::new();
    let task = (REMOTE, 6379);
    lose_task(&mut world);
    let refused = world.run(
        "task_ingress",
        &segment(FROM_CLIENT, CLIENT_SIDE, task, b"?"),
    );
    let expected = reset(TO_CLIENT, task, CLIENT_SIDE, EXPECTED, None);
    assert_eq!(refused, (REDIRECT, expected));
    let first = syn(FROM_CLIENT, CLIENT_SIDE, task);
    let refused = world.run("task_ingress", &first);
    assert_eq!(refused, (REDIRECT, unreachable(TO_CLIENT, &first, 1)));
}

#[test]
fn task_that_answers_a_process_of_a_lost_host_gets_a_reset() {
    let mut world = World::new();
    let (task, process) = ((CLIENT, 80), (OTHER_NODE, 50000));
    let key = FlowKey {
        vni: VNI,
        source: CLIENT.into(),
        destination: OTHER_NODE.into(),
        source_port: Be16::new(80),
        destination_port: Be16::new(50000),
        protocol: 6,
        ..FlowKey::default()
    };
    let flow = Flow {
        source: key.source,
        destination: key.destination,
        source_port: key.source_port,
        destination_port: key.destination_port,
        vni: VNI,
        node: OTHER_NODE.into(),
        delivery: Delivery::Tunnel as u8,
        origin: Origin::Reply as u8,
        phase: Phase::Established as u8,
        ..Flow::default()
    };
    world.set("FLOWS", key, flow);
    let answer = segment(FROM_CLIENT, task, process, b"hello");
    for (state, expected) in [
        (PEER, segment(TUNNEL, task, process, b"hello")),
        (PEER_LOST, reset(TO_CLIENT, process, task, EXPECTED, None)),
    ] {
        world.set("PEERS", Address::from(OTHER_NODE), state);
        assert_eq!(world.run("task_ingress", &answer), (REDIRECT, expected));
    }
}
