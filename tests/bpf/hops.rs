//! Packets between tasks and the outside whose hop limit runs out at the node.

use std::net::{IpAddr, SocketAddr};

use orch_ebpf_common::{Be16, FrontendKey};

use crate::datagram::{Addresses, Carries, Datagram};
use crate::frames::{FROM_CLIENT, Link, TO_CLIENT, TUNNEL, icmp_error, with_hops};
use crate::world::{REDIRECT, VNI, World};

const FROM_OUTSIDE: Link = Link([2; 6], [4; 6]);
const TO_OUTSIDE: Link = Link([4; 6], [2; 6]);

fn datagram(link: Link, from: impl Into<SocketAddr>, to: (IpAddr, u16), hops: u8) -> Vec<u8> {
    with_hops(
        Datagram::new(from, to, Carries::Udp, b"x").whole(link),
        hops,
    )
}

/// The error "time exceeded" about the frame `expired`.
fn time_exceeded(link: Link, from: IpAddr, to: IpAddr, expired: &[u8]) -> Vec<u8> {
    let (kind, header) = if from.is_ipv4() { (11, 20) } else { (3, 40) };
    let quoted = &expired[14..14 + header + 8];
    icmp_error(link, from, to, (kind, 0, [0; 4]), quoted)
}

#[test]
fn reply_with_a_hop_limit_of_one_reaches_no_task() {
    for at in Addresses::BOTH {
        let mut world = World::new();
        let (task, node, server) = ((at.client, 5060), (at.node, 5060), (at.outside, 80));
        world.run("task_ingress", &datagram(FROM_CLIENT, task, server, 64));
        // Several rounds, so that the decision about an earlier packet is remembered too.
        for _ in 0..5 {
            let passed = world.run("uplink_ingress", &datagram(FROM_OUTSIDE, server, node, 2));
            assert_eq!(passed, (REDIRECT, datagram(TO_CLIENT, server, task, 1)));
            let last = datagram(FROM_OUTSIDE, server, node, 1);
            let error = time_exceeded(TO_OUTSIDE, at.node, at.outside, &last);
            assert_eq!(world.run("uplink_ingress", &last), (REDIRECT, error));
        }
    }
}

#[test]
fn traceroute_of_a_task_shows_the_node_as_the_first_hop() {
    for at in Addresses::BOTH {
        let mut world = World::new();
        let (task, node, server) = ((at.client, 5060), (at.node, 5060), (at.outside, 33434));
        for hops in [1, 0] {
            let probe = datagram(FROM_CLIENT, task, server, hops);
            let error = time_exceeded(TO_CLIENT, at.node, at.client, &probe);
            assert_eq!(world.run("task_ingress", &probe), (REDIRECT, error));
        }
        let sent = world.run("task_ingress", &datagram(FROM_CLIENT, task, server, 2));
        assert_eq!(sent, (REDIRECT, datagram(FROM_CLIENT, node, server, 1)));
    }
}

#[test]
fn client_whose_hop_limit_runs_out_at_the_node_gets_no_backend() {
    for at in Addresses::BOTH {
        let mut world = World::new();
        let frontend = FrontendKey::published(at.is_v4(), 17, Be16::new(8080));
        world.lead(frontend, 1, &[(at.local.into(), Some(80))]);
        let last = datagram(FROM_OUTSIDE, (at.outside, 50000), (at.node, 8080), 1);
        let error = time_exceeded(TO_OUTSIDE, at.node, at.outside, &last);
        assert_eq!(world.run("uplink_ingress", &last), (REDIRECT, error));
        assert_eq!(world.flows(), []);
    }
}

#[test]
fn no_hop_lies_between_two_tasks() {
    for at in Addresses::BOTH {
        let mut world = World::new();
        let vip = FrontendKey::vip(VNI, at.vip.into());
        world.lead(vip, 1, &[(at.remote.into(), None)]);
        for (to, port) in [(at.remote, 80), (at.vip, 81)] {
            let task = (at.client, 40000);
            let sent = world.run("task_ingress", &datagram(FROM_CLIENT, task, (to, port), 1));
            assert_eq!(
                sent,
                (REDIRECT, datagram(TUNNEL, task, (at.remote, port), 1))
            );
        }
    }
}
