//! A host behind one-to-one NAT. Its interface has [`NODE`], and the cluster knows it by
//! [`PUBLIC`].

use std::net::Ipv4Addr;

use orch_ebpf_common::{Be16, Config, DropReason, EndpointKey, Flow, Frontend, FrontendKey};

use crate::frames::{
    ADVERTISED, FROM_CLIENT, FROM_OTHER_NODE, Link, TUNNEL, hopped, ping, syn, udp, wrapped,
};
use crate::world::{
    CLIENT, GATEWAY_MAC, HOST_MAC, LOCAL, LOCAL_MAC, NODE, OTHER_NODE, OUTSIDE, PASS, REDIRECT,
    REMOTE, World, published,
};

const PUBLIC: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);

fn world() -> World {
    let mut world = super::unwrap::world();
    world.change_config(|config| {
        config.node = PUBLIC.into();
        config.flags |= Config::BEHIND_NAT;
    });
    for (address, flags) in [(PUBLIC, 1), (NODE, 1 | FrontendKey::HAS_OWN_PORTS)] {
        let key = EndpointKey {
            address: address.into(),
            ..Default::default()
        };
        world.set("LOCAL_ADDRESSES", key, flags);
    }
    world
}

/// The source and the destination of the IPv4 packet in a frame.
fn addresses(frame: &[u8]) -> [Ipv4Addr; 2] {
    [26, 30].map(|at| <[u8; 4]>::try_from(&frame[at..at + 4]).unwrap().into())
}

#[test]
fn tunnel_packets_leave_from_the_private_address_and_probes_name_the_public_one() {
    let mut world = world();
    world.reach_other_node();
    let (_, sent) = world.run("task_ingress", &ping(FROM_CLIENT, CLIENT, REMOTE, 7));
    assert_eq!(addresses(&sent), [NODE, OTHER_NODE]);
    let probe = udp(
        Link(HOST_MAC, HOST_MAC),
        (PUBLIC, 7007),
        (OTHER_NODE, 7),
        b"?",
    );
    let (_, sent) = world.run("host_ingress", &probe);
    assert_eq!(addresses(&sent), [NODE, OTHER_NODE]);
    assert_eq!(addresses(&sent[50..]), [PUBLIC, OTHER_NODE]);
}

#[test]
fn tunnel_packets_arrive_at_the_private_address() {
    let mut world = world();
    let inner = |link| syn(link, (REMOTE, 40_000), (LOCAL, 80));
    let packet = wrapped(&inner(TUNNEL));
    let delivered = super::unwrap::receive(&mut world, &packet);
    assert_eq!(delivered, (REDIRECT, inner(Link(LOCAL_MAC, GATEWAY_MAC))));
    assert_eq!(world.run("guard_ingress", &packet).0, PASS);
}

#[test]
fn containers_cannot_reach_the_tunnel_by_way_of_the_nat() {
    let mut world = world();
    let of_task = udp(FROM_CLIENT, (CLIENT, 40_000), (PUBLIC, 4789), b"x");
    world.assert_drop("task_ingress", &of_task, DropReason::NoTunnel);
    let bridged = (Ipv4Addr::new(172, 17, 0, 2), 40_000);
    let of_bridge = udp(FROM_OTHER_NODE, bridged, (PUBLIC, 4789), b"x");
    world.assert_drop("uplink_ingress", &of_bridge, DropReason::NoTunnel);
}

#[test]
fn task_reaches_its_own_node_at_the_public_address_without_the_nat() {
    let mut world = world();
    let bound = FrontendKey::published_at(NODE.into(), 6, Be16::new(8081));
    for (frontend, port) in [(published(8080), 8080), (bound, 8081)] {
        world.serve(frontend, 1, &[(REMOTE, Some(80))]);
        let (_, sent) = world.run(
            "task_ingress",
            &syn(FROM_CLIENT, (CLIENT, port), (PUBLIC, port)),
        );
        assert_eq!(addresses(&sent), [PUBLIC, REMOTE], "{port}");
    }
    let (_, sent) = world.run(
        "task_ingress",
        &syn(FROM_CLIENT, (CLIENT, 40_000), (PUBLIC, 22)),
    );
    assert_eq!((&sent[..6], addresses(&sent)[1]), (&HOST_MAC[..], NODE));
}

#[test]
fn private_address_counts_as_fixed_but_gets_no_direct_server_return() {
    let mut world = world();
    let options = Frontend {
        flags: Frontend::DIRECT_RETURN,
        ..Frontend::default()
    };
    world.serve_with(published(8080), 1, &[(REMOTE, Some(80))], options);
    let client = (OUTSIDE, 50_000);
    let sent = world.run(
        "uplink_ingress",
        &syn(FROM_OTHER_NODE, client, (NODE, 8080)),
    );
    assert_eq!(
        sent,
        (REDIRECT, hopped(syn(ADVERTISED, client, (REMOTE, 80))))
    );
    for (_, flow) in world.flows() {
        assert_eq!(flow.flags & Flow::DIRECT_RETURN, 0);
    }
}
