//! Counters of flows and services, and the events about flows.

use std::net::{IpAddr, Ipv4Addr};
use std::thread;

use aya::programs::{TestRun, TestRunOptions};
use orch_ebpf_common::{
    Be16, Config, Decision, DropReason, Endpoint, EndpointKey, FlowKey, Frontend, ServiceCounters,
    Vni,
};

use crate::frames::{FROM_CLIENT, Link, segment, syn, syn_ack};
use crate::world::{CLIENT, LOCAL, LOCAL_IFINDEX, NODE, OUTSIDE, VIP, VNI, World, published, vip};

const FROM_OUTSIDE: Link = Link([2; 6], [4; 6]);
const OUTSIDE_SIDE: (Ipv4Addr, u16) = (OUTSIDE, 50000);
const NODE_SIDE: (Ipv4Addr, u16) = (NODE, 8080);
const SERVICE: u32 = 9;

fn world(backends: &[(Ipv4Addr, Option<u16>)]) -> World {
    let mut world = World::new();
    let options = Frontend {
        service: SERVICE,
        ..Frontend::default()
    };
    world.serve_with(published(8080), 1, backends, options);
    world
}

#[test]
fn packets_and_bytes_are_counted_per_direction_of_a_flow_and_per_service() {
    let mut world = world(&[(CLIENT, Some(80))]);
    let answers = [
        syn_ack(FROM_CLIENT, (CLIENT, 80), OUTSIDE_SIDE),
        segment(FROM_CLIENT, (CLIENT, 80), OUTSIDE_SIDE, b"HTTP/1.1 200"),
    ];
    let frames = [
        ("uplink_ingress", syn(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE)),
        ("task_ingress", answers[0].clone()),
        (
            "uplink_ingress",
            segment(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE, b"GET /"),
        ),
        (
            "uplink_ingress",
            segment(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE, b"Host: x"),
        ),
        ("task_ingress", answers[1].clone()),
    ];
    for (program, frame) in &frames {
        world.run(program, frame);
    }
    let len = |frames: &mut dyn Iterator<Item = &Vec<u8>>| -> u64 {
        frames
            .map(|frame| u64::try_from(frame.len()).unwrap())
            .sum()
    };
    let forward = FlowKey {
        vni: Vni::HOST,
        source: OUTSIDE.into(),
        destination: NODE.into(),
        source_port: Be16::new(50000),
        destination_port: Be16::new(8080),
        protocol: 6,
        reserved: 0,
        branch: Be16::ZERO,
    };
    let back = FlowKey {
        vni: VNI,
        source: CLIENT.into(),
        destination: OUTSIDE.into(),
        source_port: Be16::new(80),
        destination_port: Be16::new(50000),
        ..forward
    };
    let (forward, back) = (
        world.proven(&forward).unwrap(),
        world.proven(&back).unwrap(),
    );
    assert_eq!((forward.packets, back.packets), (3, 2));
    let all = len(&mut frames.iter().map(|(_, frame)| frame));
    assert_eq!(back.bytes, len(&mut answers.iter()));
    assert_eq!(forward.bytes, all - back.bytes);
    let counted = ServiceCounters {
        flows: 1,
        packets: 5,
        bytes: all,
        refused: 0,
    };
    assert_eq!(world.counters(SERVICE), counted);
    let all = ServiceCounters {
        flows: 1,
        ..ServiceCounters::default()
    };
    assert_eq!(world.counters(0), all);
}

#[test]
fn connection_to_a_service_without_backends_counts_as_refused() {
    let mut world = world(&[]);
    world.run(
        "uplink_ingress",
        &syn(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE),
    );
    let counted = ServiceCounters {
        refused: 1,
        ..ServiceCounters::default()
    };
    assert_eq!(world.counters(SERVICE), counted);
}

/// Reads these fields of an event about a flow: source port, backend, decision, reason, service.
fn event_fields(event: &[u8]) -> (u16, IpAddr, u8, u8, u32) {
    let at = |from: usize, len: usize| &event[from..from + len];
    let address: [u8; 16] = at(8 + 44, 16).try_into().unwrap();
    (
        u16::from_be_bytes(at(8 + 36, 2).try_into().unwrap()),
        IpAddr::from(address).to_canonical(),
        event[70],
        event[71],
        u32::from_ne_bytes(at(72, 4).try_into().unwrap()),
    )
}

#[test]
fn flow_events_are_sent_only_while_a_reader_is_attached() {
    let mut world = world(&[(LOCAL, Some(80))]);
    let open = syn(FROM_OUTSIDE, OUTSIDE_SIDE, NODE_SIDE);
    world.run("uplink_ingress", &open);
    assert!(world.events().is_empty(), "no reader is attached");

    world.change_config(|config| config.flags |= Config::EVENTS);
    world.run(
        "uplink_ingress",
        &syn(FROM_OUTSIDE, (OUTSIDE, 50001), NODE_SIDE),
    );
    world.serve_with(
        published(8080),
        2,
        &[(LOCAL, None); 0],
        Frontend {
            service: SERVICE,
            ..Frontend::default()
        },
    );
    world.run(
        "uplink_ingress",
        &syn(FROM_OUTSIDE, (OUTSIDE, 50002), NODE_SIDE),
    );
    let spoofed = syn(FROM_CLIENT, (OUTSIDE, 50003), (LOCAL, 80));
    world.assert_drop("task_ingress", &spoofed, DropReason::SpoofedSource);

    let no_backend = IpAddr::from([0; 16]);
    let events: Vec<_> = world
        .events()
        .iter()
        .map(|event| event_fields(event))
        .collect();
    assert_eq!(
        events,
        [
            (50001, LOCAL.into(), Decision::Opened as u8, 0, SERVICE),
            (50002, no_backend, Decision::Refused as u8, 0, SERVICE),
            (
                0,
                no_backend,
                Decision::Dropped as u8,
                DropReason::SpoofedSource as u8,
                0
            ),
        ]
    );
}

#[test]
fn packet_counter_of_a_flow_is_exact_when_two_threads_run_the_program_at_once() {
    const RUNS: u32 = 200_000;
    let mut world = World::new();
    // The service's virtual address is its own backend. So the program leaves the packet's IP
    // addresses and ports as they are, and the kernel can run it many times in a row on the same
    // packet.
    let endpoint = Endpoint {
        node: NODE.into(),
        ifindex: LOCAL_IFINDEX,
        ..Endpoint::default()
    };
    let (from, to) = ((CLIENT, 40000), (VIP, 80));
    let (vni, address) = (VNI, VIP.into());
    world.set("ENDPOINTS", EndpointKey { vni, address }, endpoint);
    world.serve(vip(), 1, &[(VIP, None)]);
    world.run("task_ingress", &syn(FROM_CLIENT, from, to));

    let frame = segment(FROM_CLIENT, from, to, b"x");
    let program = world.program("task_ingress");
    let run = || {
        let options = TestRunOptions {
            data_in: Some(&frame),
            repeat: RUNS,
            ..TestRunOptions::default()
        };
        program.test_run(options).unwrap();
    };
    thread::scope(|scope| {
        scope.spawn(run);
        scope.spawn(run);
    });
    let key = FlowKey {
        vni: VNI,
        source: CLIENT.into(),
        destination: VIP.into(),
        source_port: Be16::new(40000),
        destination_port: Be16::new(80),
        protocol: 6,
        reserved: 0,
        branch: Be16::ZERO,
    };
    let packets = world.flow(&key).unwrap().packets;
    assert_eq!(packets, 1 + 2 * u64::from(RUNS));
}
