//! Virtual addresses of services.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use orch_ebpf_common::{DropReason, Endpoint, EndpointKey};

use crate::frames::{
    FROM_CLIENT, Link, TO_CLIENT, TUNNEL, ping, pong, reset, segment, syn, udp,
    udp_without_checksum, unreachable,
};
use crate::world::{
    CLIENT, CLIENT_MAC, GATEWAY_MAC, LOCAL, LOCAL_MAC, OTHER_NODE, REDIRECT, REMOTE, TASK_PORTS,
    VIP, VNI, World, vip,
};

const TO_LOCAL: Link = Link(LOCAL_MAC, GATEWAY_MAC);
const CLIENT_SIDE: (Ipv4Addr, u16) = (CLIENT, 40000);
const VIP_SIDE: (Ipv4Addr, u16) = (VIP, 6379);

#[test]
fn vip_answers_pings_while_it_has_a_backend() {
    let mut world = World::new();
    let frame = ping(FROM_CLIENT, CLIENT, VIP, 77);
    world.serve(vip(), 1, &[(REMOTE, None)]);
    let answered = world.run("task_ingress", &frame);
    assert_eq!(answered, (REDIRECT, pong(TO_CLIENT, VIP, CLIENT, 77)));
    world.serve(vip(), 2, &[]);
    let refused = world.run("task_ingress", &frame);
    assert_eq!(refused, (REDIRECT, unreachable(TO_CLIENT, &frame, 1)));
}

#[test]
fn connection_to_a_vip_reaches_its_backend_and_answers_come_from_the_vip() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(REMOTE, None)]);
    let forward = world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE));
    assert_eq!(
        forward,
        (REDIRECT, syn(TUNNEL, CLIENT_SIDE, (REMOTE, 6379)))
    );

    // In test runs, `task_ingress` treats every frame as sent by the client's container. So the
    // test also gives that container the backend's address, to answer as the backend.
    world.also_has(VNI, REMOTE);
    let answer = segment(FROM_CLIENT, (REMOTE, 6379), CLIENT_SIDE, b"+PONG\r\n");
    let back = world.run("task_ingress", &answer);
    let expected = segment(TO_CLIENT, VIP_SIDE, CLIENT_SIDE, b"+PONG\r\n");
    assert_eq!(back, (REDIRECT, expected));
}

#[test]
fn answer_is_not_translated_after_the_clients_address_has_moved_to_another_host() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(LOCAL, None)]);
    world.also_has(VNI, LOCAL);
    let question = udp(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, b"?");
    let answer = |link, from| udp(link, from, CLIENT_SIDE, b"!");
    let sent = answer(FROM_CLIENT, (LOCAL, 6379));
    world.run("task_ingress", &question);
    let translated = (REDIRECT, answer(TO_CLIENT, VIP_SIDE));
    assert_eq!(world.run("task_ingress", &sent), translated);

    let address = CLIENT.into();
    let elsewhere = Endpoint {
        node: OTHER_NODE.into(),
        ..Endpoint::default()
    };
    world.set("ENDPOINTS", EndpointKey { vni: VNI, address }, elsewhere);
    // The programs check a flow's client once a second.
    world.age("FLOWS", 1);
    let unchanged = (REDIRECT, answer(TUNNEL, (LOCAL, 6379)));
    assert_eq!(world.run("task_ingress", &sent), unchanged);
}

#[test]
fn udp_datagram_to_a_vip_reaches_its_backend_with_or_without_a_checksum() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(LOCAL, None)]);
    for (build, payload) in [
        (udp as fn(Link, _, _, &[u8]) -> Vec<u8>, b"with".as_slice()),
        (udp_without_checksum, b"without".as_slice()),
    ] {
        let frame = build(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, payload);
        let expected = build(TO_LOCAL, CLIENT_SIDE, (LOCAL, 6379), payload);
        assert_eq!(world.run("task_ingress", &frame), (REDIRECT, expected));
    }
}

#[test]
fn a_client_that_is_its_own_backend_sees_the_vip_as_peer() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(CLIENT, None)]);
    let forward = world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE));
    let to_itself = Link(CLIENT_MAC, GATEWAY_MAC);
    assert_eq!(
        forward,
        (REDIRECT, syn(to_itself, (VIP, 40000), (CLIENT, 6379)))
    );
    let answer = segment(FROM_CLIENT, (CLIENT, 6379), (VIP, 40000), b"hi");
    let back = world.run("task_ingress", &answer);
    assert_eq!(
        back,
        (REDIRECT, segment(to_itself, VIP_SIDE, CLIENT_SIDE, b"hi"))
    );
}

#[test]
fn vip_without_backends_refuses_connections_and_datagrams() {
    let mut world = World::new();
    world.serve(vip(), 1, &[]);
    let refused = world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE));
    let expected = reset(TO_CLIENT, VIP_SIDE, CLIENT_SIDE, 0, Some(1001));
    assert_eq!(refused, (REDIRECT, expected));

    let frame = udp(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, &[9; 100]);
    let refused = world.run("task_ingress", &frame);
    assert_eq!(refused, (REDIRECT, unreachable(TO_CLIENT, &frame, 3)));

    let mut other = udp(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, &[9; 100]);
    other[23] = 47;
    world.assert_drop("task_ingress", &other, DropReason::UnsupportedProtocol);
}

#[test]
fn reset_to_a_vip_without_backends_is_not_answered() {
    let mut world = World::new();
    world.serve(vip(), 1, &[]);
    let stray = reset(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, 7, None);
    world.assert_drop("task_ingress", &stray, DropReason::NoBackend);
}

#[test]
fn connections_to_a_vip_spread_over_all_its_backends() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(LOCAL, None), (REMOTE, None), (CLIENT, None)]);
    for port in 40000..40100 {
        world.run("task_ingress", &syn(FROM_CLIENT, (CLIENT, port), VIP_SIDE));
    }
    let chosen: BTreeSet<IpAddr> = world
        .flows()
        .into_iter()
        .filter(|(key, _)| key.destination == VIP.into() && key.destination_port.get() == 6379)
        .map(|(_, flow)| flow.destination.into())
        .collect();
    assert_eq!(
        chosen,
        BTreeSet::from([LOCAL.into(), REMOTE.into(), CLIENT.into()])
    );
}

#[test]
fn an_open_connection_stays_with_its_backend_until_the_backend_is_gone() {
    let mut world = World::new();
    let data = segment(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, b"data");
    world.serve(vip(), 1, &[(LOCAL, None)]);
    world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE));

    // New connections now get another backend. The open one stays with the old backend, which still
    // exists.
    world.serve(vip(), 2, &[(REMOTE, None)]);
    let kept = world.run("task_ingress", &data);
    assert_eq!(
        kept,
        (
            REDIRECT,
            segment(TO_LOCAL, CLIENT_SIDE, (LOCAL, 6379), b"data")
        )
    );

    // A new connection from the same port gets the new backend.
    let moved = world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE));
    assert_eq!(moved, (REDIRECT, syn(TUNNEL, CLIENT_SIDE, (REMOTE, 6379))));

    // When a task is removed, the next segment of an open connection to it is answered with a
    // reset.
    let key = EndpointKey {
        vni: VNI,
        address: REMOTE.into(),
    };
    world.delete::<EndpointKey, Endpoint>("ENDPOINTS", key);
    let ended = world.run("task_ingress", &data);
    assert_eq!(
        ended,
        (
            REDIRECT,
            reset(TO_CLIENT, VIP_SIDE, CLIENT_SIDE, 5001, None)
        )
    );
}

#[test]
fn retransmitted_syn_reaches_the_same_backend_when_others_are_added() {
    let mut world = World::new();
    world.serve(vip(), 1, &[(LOCAL, None)]);
    let frame = syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE);
    let expected = (REDIRECT, syn(TO_LOCAL, CLIENT_SIDE, (LOCAL, 6379)));
    assert_eq!(world.run("task_ingress", &frame), expected);
    world.serve(vip(), 2, &[(REMOTE, None), (LOCAL, None), (CLIENT, None)]);
    for _ in 0..20 {
        assert_eq!(world.run("task_ingress", &frame), expected);
    }
}

#[test]
fn udp_flow_to_a_vip_gets_another_backend_when_its_own_is_removed() {
    let mut world = World::new();
    let frame = udp(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE, b"x");
    world.serve(vip(), 1, &[(LOCAL, None)]);
    let first = world.run("task_ingress", &frame);
    assert_eq!(
        first,
        (REDIRECT, udp(TO_LOCAL, CLIENT_SIDE, (LOCAL, 6379), b"x"))
    );
    world.serve(vip(), 2, &[(REMOTE, None)]);
    let moved = world.run("task_ingress", &frame);
    assert_eq!(
        moved,
        (REDIRECT, udp(TUNNEL, CLIENT_SIDE, (REMOTE, 6379), b"x"))
    );
    world.serve(vip(), 3, &[]);
    let refused = world.run("task_ingress", &frame);
    assert_eq!(refused, (REDIRECT, unreachable(TO_CLIENT, &frame, 3)));
}

#[test]
fn answers_of_a_task_that_is_the_backend_of_two_services_are_kept_apart() {
    let mut world = World::new();
    let second = Ipv4Addr::new(10, 0, 10, 101);
    world.serve(vip(), 1, &[(LOCAL, None)]);
    let key = orch_ebpf_common::FrontendKey::vip(VNI, second.into());
    world.serve(key, 1, &[(LOCAL, None)]);
    world.run("task_ingress", &syn(FROM_CLIENT, CLIENT_SIDE, VIP_SIDE));
    world.run(
        "task_ingress",
        &syn(FROM_CLIENT, CLIENT_SIDE, (second, 6379)),
    );
    let answers: BTreeSet<(u16, IpAddr)> = world
        .flows()
        .into_iter()
        .filter(|(key, _)| key.source == LOCAL.into())
        .map(|(key, flow)| (key.destination_port.get(), flow.source.into()))
        .collect();
    assert_eq!(
        answers.len(),
        2,
        "each flow needs its own reply entry: {answers:?}"
    );
    assert!(
        answers.contains(&(40000, VIP.into())),
        "the first flow keeps its port: {answers:?}"
    );
    assert!(
        answers
            .iter()
            .any(|(port, vip)| TASK_PORTS.contains(port) && *vip == IpAddr::from(second))
    );
}
