//! Packets that tasks send to addresses outside their own networks.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use orch_ebpf_common::{Address, DropReason, Endpoint, EndpointKey, Network, Uplink, Vni};

use crate::frames::{
    FROM_CLIENT, Link, TO_CLIENT, fin, hopped, ping, pong, segment, syn, udp, unreachable,
};
use crate::world::{
    CLIENT, CLIENT_MAC, GATEWAY, GATEWAY_MAC, HOST_MAC, LOOPBACK, NODE, OUTSIDE, REDIRECT, SHOT,
    TASK_PORTS, VNI, World,
};

const TASKS: Ipv4Addr = Ipv4Addr::new(169, 254, 42, 3);
const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(169, 254, 42, 4);
const CLIENT_SIDE: (Ipv4Addr, u16) = (CLIENT, 40000);
const TO_HOST: Link = Link(HOST_MAC, GATEWAY_MAC);
const FROM_HOST: Link = Link(HOST_MAC, HOST_MAC);

/// The source port (or ping identifier) of a task's flow after translation. Takes the first flow of
/// the network [`VNI`] that it finds, so the test must have opened only one.
pub fn translated_port(world: &World) -> u16 {
    let flows = world.flows();
    let (_, flow) = flows
        .iter()
        .find(|(key, _)| key.vni == VNI)
        .expect("a flow of the task");
    flow.source_port.get()
}

#[test]
fn task_that_connects_to_its_host_appears_there_with_a_host_link_address() {
    let mut world = World::new();
    let (verdict, frame) = world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, (NODE, 2375)));
    let port = translated_port(&world);
    assert_eq!(
        (verdict, frame),
        (REDIRECT, syn(TO_HOST, (TASKS, port), (NODE, 2375)))
    );

    let answer = segment(FROM_HOST, (NODE, 2375), (TASKS, port), b"OK");
    let back = world.run("host_ingress", &answer);
    let to_task = Link(CLIENT_MAC, GATEWAY_MAC);
    assert_eq!(
        back,
        (REDIRECT, segment(to_task, (NODE, 2375), CLIENT_SIDE, b"OK"))
    );
}

#[test]
fn gateway_passes_dns_queries_that_the_bpf_programs_cannot_answer_to_the_daemons_name_server() {
    let mut world = World::new();
    let question = b"not a question that the kernel answers";
    let (verdict, frame) = world.run(
        "task_ingress",
        &udp(FROM_CLIENT, CLIENT_SIDE, (GATEWAY, 53), question),
    );
    let port = translated_port(&world);
    assert_eq!(
        (verdict, frame),
        (
            REDIRECT,
            udp(TO_HOST, (TASKS, port), (NAME_SERVER, 53), question)
        )
    );

    world.speak_as_name_server();
    let answer = udp(FROM_CLIENT, (NAME_SERVER, 53), (TASKS, port), b"an answer");
    let back = world.run("task_ingress", &answer);
    let expected = udp(TO_CLIENT, (GATEWAY, 53), CLIENT_SIDE, b"an answer");
    assert_eq!(back, (REDIRECT, expected));
}

#[test]
fn tasks_packets_to_outside_have_the_hosts_source_address() {
    let mut world = World::new();
    let (verdict, frame) = world.run(
        "task_ingress",
        &syn(FROM_CLIENT, CLIENT_SIDE, (OUTSIDE, 443)),
    );
    let port = translated_port(&world);
    let expected = hopped(syn(FROM_CLIENT, (NODE, port), (OUTSIDE, 443)));
    assert_eq!((verdict, frame), (REDIRECT, expected));

    let answer = segment(Link([2; 6], [4; 6]), (OUTSIDE, 443), (NODE, port), b"data");
    let back = world.run("uplink_ingress", &answer);
    assert_eq!(
        back,
        (
            REDIRECT,
            hopped(segment(TO_CLIENT, (OUTSIDE, 443), CLIENT_SIDE, b"data"))
        )
    );
}

#[test]
fn answer_to_a_ping_to_outside_finds_its_task_by_the_pings_identifier() {
    let mut world = World::new();
    let (verdict, frame) = world.run("task_ingress", &ping(FROM_CLIENT, CLIENT, OUTSIDE, 5));
    let id = translated_port(&world);
    assert_eq!(
        (verdict, frame),
        (REDIRECT, hopped(ping(FROM_CLIENT, NODE, OUTSIDE, id)))
    );

    let answer = pong(Link([2; 6], [4; 6]), OUTSIDE, NODE, id);
    let back = world.run("uplink_ingress", &answer);
    assert_eq!(
        back,
        (REDIRECT, hopped(pong(TO_CLIENT, OUTSIDE, CLIENT, 5)))
    );
}

#[test]
fn tasks_of_an_internal_network_cannot_connect_to_their_host_or_outside() {
    let mut world = World::new();
    world.set(
        "NETWORKS",
        VNI,
        Network {
            flags: Network::INTERNAL,
        },
    );
    for to in [OUTSIDE, NODE] {
        let frame = syn(FROM_CLIENT, CLIENT_SIDE, (to, 443));
        world.assert_drop("task_ingress", &frame, DropReason::InternalNetwork);
    }
    // In an internal network, the gateway answers queries to its port 53 for names outside the
    // cluster with "port unreachable". Otherwise, a task could hide data in such a name, and so
    // send it out.
    let question = udp(FROM_CLIENT, CLIENT_SIDE, (GATEWAY, 53), b"secret.example?");
    let refused = world.run("task_ingress", &question);
    assert_eq!(refused, (REDIRECT, unreachable(TO_CLIENT, &question, 3)));
    // Even in an internal network, queries to port 1053 of the gateway reach orchd's name server.
    // orchd passes them on to Docker Engine's own resolver, which knows whether it may ask name
    // servers outside.
    let led = udp(FROM_CLIENT, CLIENT_SIDE, (GATEWAY, 1053), b"other.example?");
    let (verdict, frame) = world.run("task_ingress", &led);
    let port = translated_port(&world);
    let expected = udp(
        TO_HOST,
        (TASKS, port),
        (NAME_SERVER, 1053),
        b"other.example?",
    );
    assert_eq!((verdict, frame), (REDIRECT, expected));
}

#[test]
fn gateway_drops_dns_queries_that_need_the_daemons_name_server_if_that_is_missing() {
    let mut world = World::new();
    let key = EndpointKey {
        vni: Vni::NAME_SERVER,
        address: Address::NAME_SERVER,
    };
    world.delete::<_, Endpoint>("ENDPOINTS", key);
    let question = udp(FROM_CLIENT, CLIENT_SIDE, (GATEWAY, 53), b"example?");
    let (verdict, _) = world.run("task_ingress", &question);
    assert_eq!(verdict, SHOT);
}

/// Lets a task send a datagram from port `from` to port `to` of a machine outside. Returns the
/// source address and port that this machine sees.
fn seen_outside(world: &mut World, from: u16, to: u16) -> (Ipv4Addr, u16) {
    let sent = udp(FROM_CLIENT, (CLIENT, from), (OUTSIDE, to), b"hello");
    let (verdict, frame) = world.run("task_ingress", &sent);
    assert_eq!(verdict, REDIRECT);
    let address: [u8; 4] = frame[26..30].try_into().unwrap();
    let port = u16::from_be_bytes([frame[34], frame[35]]);
    (address.into(), port)
}

#[test]
fn source_port_of_a_task_is_translated_if_it_is_in_the_hosts_ephemeral_range() {
    let mut world = World::new();
    for port in [123, 500, 5060, 32767, 61000, 65535] {
        assert_eq!(seen_outside(&mut world, port, 5060), (NODE, port));
    }
    for port in [32768, 40000, 60999] {
        let (_, seen) = seen_outside(&mut world, port, 5060);
        assert!(TASK_PORTS.contains(&seen), "{port} became {seen}");
    }
}

#[test]
fn reconnect_from_the_same_port_of_a_task_to_the_same_server_gets_the_same_translated_port() {
    let mut world = World::new();
    let from_outside = Link([2; 6], [4; 6]);
    let server = (OUTSIDE, 443);
    let mut ports = (0..4).map(|_| {
        let (_, frame) = world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, server));
        let port = u16::from_be_bytes([frame[34], frame[35]]);
        let answer = segment(from_outside, server, (NODE, port), b"hello");
        assert_eq!(world.run("uplink_ingress", &answer).0, REDIRECT);
        for last in [
            segment(FROM_CLIENT, CLIENT_SIDE, server, b"bye"),
            fin(FROM_CLIENT, CLIENT_SIDE, server),
        ] {
            assert_eq!(world.run("task_ingress", &last).0, REDIRECT);
        }
        port
    });
    let first = ports.next().unwrap();
    assert!(ports.all(|port| port == first));
}

#[test]
fn port_of_a_socket_of_the_host_is_not_given_to_a_tasks_flow_of_the_same_protocol() {
    let mut world = World::new();
    let any = Ipv4Addr::UNSPECIFIED;
    let listener = TcpListener::bind((any, 5061)).unwrap();
    assert_eq!(seen_outside(&mut world, 5061, 5060), (NODE, 5061));
    let socket = UdpSocket::bind((any, 5062)).unwrap();
    let (_, port) = seen_outside(&mut world, 5062, 5060);
    assert_ne!(port, 5062);
    drop(socket);
    assert_eq!(seen_outside(&mut world, 5062, 5063), (NODE, 5062));

    let mut open = |port| {
        let sent = syn(FROM_CLIENT, (CLIENT, port), (OUTSIDE, 443));
        let (_, frame) = world.run("task_ingress", &sent);
        u16::from_be_bytes([frame[34], frame[35]])
    };
    assert_ne!(open(5061), 5061);
    assert_eq!(open(5062), 5062);
    drop(listener);
}

/// Gives the host an additional address. Packets that tasks send to outside through the loopback
/// device then have this source address.
fn move_to(world: &mut World, address: Ipv4Addr) {
    let local = EndpointKey {
        vni: Vni::HOST,
        address: address.into(),
    };
    world.set("LOCAL_ADDRESSES", local, 1u32);
    let uplink = Uplink {
        v4: address.into(),
        ..Uplink::default()
    };
    world.set("UPLINKS", LOOPBACK, uplink);
}

#[test]
fn packets_to_outside_have_the_host_address_of_the_device_that_they_leave_by() {
    let mut world = World::new();
    let address = Ipv4Addr::new(203, 0, 113, 7);
    move_to(&mut world, address);
    assert_eq!(seen_outside(&mut world, 5060, 5060), (address, 5060));
    let answer = udp(
        Link([2; 6], [4; 6]),
        (OUTSIDE, 5060),
        (address, 5060),
        b"hello",
    );
    let expected = hopped(udp(TO_CLIENT, (OUTSIDE, 5060), (CLIENT, 5060), b"hello"));
    let answered = world.run("uplink_ingress", &answer);
    assert_eq!(answered, (REDIRECT, expected));
}

#[test]
fn flow_to_outside_gets_another_source_address_once_the_host_has_lost_the_first() {
    let mut world = World::new();
    let (before, after) = (Ipv4Addr::new(203, 0, 113, 7), Ipv4Addr::new(203, 0, 113, 8));
    move_to(&mut world, before);
    assert_eq!(seen_outside(&mut world, 5060, 514).0, before);
    move_to(&mut world, after);
    world.age("OPENING", 2);
    assert_eq!(
        seen_outside(&mut world, 5060, 514).0,
        before,
        "the host still has the old address"
    );
    let gone = EndpointKey {
        vni: Vni::HOST,
        address: before.into(),
    };
    world.delete::<_, u32>("LOCAL_ADDRESSES", gone);
    world.age("OPENING", 2);
    assert_eq!(seen_outside(&mut world, 5060, 514).0, after);
}
