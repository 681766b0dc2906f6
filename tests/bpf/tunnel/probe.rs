//! Probes that `orchctl doctor` sends to other hosts. The answers come through the tunnel, which a
//! test run does not have. So other tests check them, between network namespaces.

use std::net::Ipv4Addr;

use orch_ebpf_common::DropReason;

use crate::frames::{Link, TUNNEL, syn, udp};
use crate::world::{HOST_MAC, NODE, OTHER_NODE, OUTSIDE, REDIRECT, World};

/// Link-layer addresses of packets from the host's own network stack, or from a socket on `orch0`.
const FROM_HOST: Link = Link(HOST_MAC, HOST_MAC);
const ASKER: (Ipv4Addr, u16) = (NODE, 7007);

#[test]
fn doctor_probe_is_sent_through_the_tunnel_to_its_destination_host() {
    let mut world = World::new();
    let question = udp(FROM_HOST, ASKER, (OTHER_NODE, 7), b"are you there?");
    let expected = udp(TUNNEL, ASKER, (OTHER_NODE, 7), b"are you there?");
    assert_eq!(world.run("host_ingress", &question), (REDIRECT, expected));
    assert_eq!(world.flows(), []);
}

#[test]
fn packets_from_the_host_link_to_other_hosts_are_dropped_unless_they_are_probes() {
    let mut world = World::new();
    for frame in [
        udp(FROM_HOST, ASKER, (OTHER_NODE, 8), b"another port"),
        udp(FROM_HOST, (OUTSIDE, 7007), (OTHER_NODE, 7), b"not ours"),
        syn(FROM_HOST, ASKER, (OTHER_NODE, 7)),
    ] {
        world.assert_drop("host_ingress", &frame, DropReason::HostUnexpected);
    }
}

#[test]
fn probe_to_a_machine_outside_the_cluster_gets_an_icmp_answer_from_the_bpf_program() {
    const PROTOCOL: usize = 14 + 9;
    const ICMP: u8 = 1;
    let mut world = World::new();
    let question = udp(FROM_HOST, ASKER, (OUTSIDE, 7), b"are you there?");
    let (verdict, answer) = world.run("host_ingress", &question);
    assert_eq!((verdict, answer[PROTOCOL]), (REDIRECT, ICMP));
}
