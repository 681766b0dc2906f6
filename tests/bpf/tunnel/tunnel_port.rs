//! Packets to the port of a host's tunnel. The BPF programs accept them only from the tunnels of
//! other hosts.

use std::net::Ipv4Addr;

use orch_ebpf_common::{Address, DropReason};

use crate::datagram::{Addresses, Carries, Datagram};
use crate::frames::{FROM_CLIENT, FROM_OTHER_NODE, TUNNEL, syn, udp, wrapped};
use crate::world::{
    CLIENT, LOCAL, NODE, OTHER_NODE, OUTSIDE, PASS, REDIRECT, REMOTE, World, entrance,
};

const PORT: u16 = 4789;
/// Another address of this host.
const SECOND: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
/// A container on a bridge network of Docker Engine.
const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 2);

#[test]
fn task_can_send_to_the_tunnels_udp_port_only_of_machines_outside_the_cluster() {
    let mut world = World::new();
    for host in [NODE, OTHER_NODE] {
        let forged = udp(FROM_CLIENT, (CLIENT, 40_000), (host, PORT), b"a packet");
        world.assert_drop("task_ingress", &forged, DropReason::NoTunnel);
        let other = syn(FROM_CLIENT, (CLIENT, 40_000), (host, PORT));
        assert_eq!(world.run("task_ingress", &other).0, REDIRECT);
    }
    let own = udp(FROM_CLIENT, (CLIENT, 40_000), (OUTSIDE, PORT), b"a packet");
    assert_eq!(world.run("task_ingress", &own).0, REDIRECT);
    // When the outside machine joins the cluster, the programs drop packets to its tunnel port,
    // even those of a flow that is already open.
    world.set("PEERS", Address::from(OUTSIDE), 1_u32);
    world.age("OPENING", 1);
    world.assert_drop("task_ingress", &own, DropReason::NoTunnel);
}

#[test]
fn bridge_container_can_send_to_the_tunnels_port_of_an_outside_machine_but_not_of_another_host() {
    let mut world = World::new();
    for host in [OTHER_NODE, SECOND] {
        let key = orch_ebpf_common::EndpointKey {
            address: SECOND.into(),
            ..Default::default()
        };
        world.set("LOCAL_ADDRESSES", key, 1_u32);
        let forged = udp(FROM_OTHER_NODE, (NEIGHBOUR, 40_000), (host, PORT), b"x");
        world.assert_drop("uplink_ingress", &forged, DropReason::NoTunnel);
    }
    let own = udp(FROM_OTHER_NODE, (NEIGHBOUR, 40_000), (OUTSIDE, PORT), b"x");
    assert_eq!(world.run("uplink_ingress", &own), (PASS, own));
    // This host may forward packets between the tunnels of two other hosts.
    let third = Ipv4Addr::new(192, 0, 2, 3);
    world.set("PEERS", Address::from(third), 1_u32);
    let passing = udp(FROM_OTHER_NODE, (OTHER_NODE, 40_000), (third, PORT), b"x");
    assert_eq!(world.run("uplink_ingress", &passing), (PASS, passing));
}

#[test]
fn tunnel_packets_are_accepted_only_from_devices_that_lead_to_their_sender() {
    let mut world = World::new();
    let packet = wrapped(&syn(TUNNEL, (REMOTE, 40_000), (LOCAL, 80)));
    let mut cut = packet.clone();
    cut[20] = 0x20;
    // `uplink_ingress` passes this fragment of a tunnel packet on unchanged in both cases: if it
    // may unwrap the sending host's packets itself (`TUNNELS` names device 1, on which the frame
    // arrives), and if it may not (device 77).
    for ifindex in [1, 77] {
        world.set("TUNNELS", Address::from(OTHER_NODE), ifindex);
        assert_eq!(world.run("uplink_ingress", &cut), (PASS, cut.clone()));
    }
    // Without an entry in `ENTRANCES`, the programs still accept a device by which a route of the
    // host leads to the sender. Their route lookup uses `host_ifindex`. If `host_ifindex` names no
    // existing device, they find no route, and drop the packets.
    world.change_config(|config| config.host_ifindex = 1001);
    world.delete::<_, u32>("ENTRANCES", entrance(OTHER_NODE));
    for frame in [&packet, &cut] {
        world.assert_drop("uplink_ingress", frame, DropReason::WrongDevice);
    }
}

#[test]
fn tunnel_packets_to_a_hosts_second_address_or_to_broadcast_or_multicast_are_dropped() {
    let mut world = World::new();
    let key = orch_ebpf_common::EndpointKey {
        address: SECOND.into(),
        ..Default::default()
    };
    world.set("LOCAL_ADDRESSES", key, 1_u32);
    for to in [SECOND, Ipv4Addr::BROADCAST, Ipv4Addr::new(224, 0, 0, 1)] {
        let forged = udp(FROM_OTHER_NODE, (OTHER_NODE, 40_000), (to, PORT), b"x");
        for program in ["uplink_ingress", "guard_ingress"] {
            world.assert_drop(program, &forged, DropReason::NoTunnel);
        }
    }
}

#[test]
fn tunnel_packets_may_have_the_tunnels_port_as_source_port() {
    let mut world = World::new();
    let packet = udp(FROM_OTHER_NODE, (OTHER_NODE, PORT), (NODE, PORT), b"x");
    assert_eq!(world.run("uplink_ingress", &packet), (PASS, packet));
}

/// A container of another host can send packets with that host's address and its tunnel's port as
/// their source. Unless they go to this host's tunnel port, the programs drop them, because an
/// answer would reach the other host's tunnel instead of the container.
#[test]
fn packets_from_another_hosts_tunnel_port_to_other_ports_are_dropped() {
    let mut world = World::new();
    let question = udp(FROM_OTHER_NODE, (OTHER_NODE, PORT), (NODE, 53), b"?");
    world.assert_drop("uplink_ingress", &question, DropReason::NoTunnel);
    let other = udp(FROM_OTHER_NODE, (OUTSIDE, PORT), (NODE, 53), b"?");
    assert_eq!(world.run("uplink_ingress", &other), (PASS, other));
}

/// With many extension headers, or with a UDP length of zero, an IPv6 packet can hide the tunnel's
/// port from the programs, but not from the kernel. So if the tunnel uses IPv6, the programs drop
/// all such packets to hosts of the cluster.
#[test]
fn ipv6_tunnel_packet_with_a_udp_length_of_zero_or_seven_extension_headers_is_dropped() {
    let mut world = World::new();
    let at = Addresses::V6;
    world.change_config(|config| config.node = at.node.into());
    let plain = Datagram::new(
        (at.outside, 40_000),
        (at.node, PORT),
        Carries::Udp,
        &[8; 64],
    );
    let plain = plain.whole(FROM_OTHER_NODE);
    let mut without_length = plain.clone();
    without_length[58..60].fill(0);
    let mut many_headers = plain[..54].to_vec();
    many_headers[20] = 60;
    many_headers[19] += 7 * 8;
    for left in (0..7).rev() {
        let next = if left == 0 { 17 } else { 60 };
        many_headers.extend([next, 0, 1, 4, 0, 0, 0, 0]);
    }
    many_headers.extend(&plain[54..]);
    for frame in [without_length, many_headers] {
        world.assert_drop("uplink_ingress", &frame, DropReason::NoTunnel);
    }
}
