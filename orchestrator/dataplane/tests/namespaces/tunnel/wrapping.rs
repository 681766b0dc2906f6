//! Whether the programs or the tunnel's device add and remove the tunnel's headers.

use std::fs;

use crate::cluster::Cluster;
use crate::lab::{Container, Host, Lab, underlay};

/// How many packets the tunnel's device has received and sent.
fn carried_by_device(host: &Host) -> [u64; 2] {
    let counters = host
        .namespace
        .run(|| fs::read_to_string("/proc/thread-self/net/dev"));
    let counters = counters.unwrap();
    let line = counters
        .lines()
        .find(|line| line.trim().starts_with("orch-vx:"));
    let fields: Vec<&str> = line.unwrap().split_whitespace().collect();
    [2, 10].map(|field| fields[field].parse().unwrap())
}

/// Two tasks on two hosts that have talked to each other, so that the hosts know their neighbours.
struct Pair<'a> {
    near: &'a Host,
    far: &'a Host,
    client: Container,
    server: Container,
}

impl<'a> Pair<'a> {
    fn of(lab: &'a Lab) -> Self {
        let [near, far] = [&lab.hosts[0], &lab.hosts[1]];
        let (client, server) = (near.container(2), far.container(3));
        let mut cluster = Cluster::new(lab);
        cluster
            .endpoint(&client, near)
            .endpoint(&server, far)
            .apply();
        let pair = Self {
            near,
            far,
            client,
            server,
        };
        pair.devices_used();
        pair
    }

    /// Whether the near host's device sends echo requests of either family, and whether that of the
    /// far host receives them.
    fn devices_used(&self) -> [bool; 2] {
        let counted = || {
            [
                carried_by_device(self.near)[1],
                carried_by_device(self.far)[0],
            ]
        };
        let before = counted();
        for address in [self.server.address, self.server.address_v6] {
            let ping = self.client.namespace.ping(&format!("-c 1 -W 2 {address}"));
            assert!(ping.answered, "{ping:?}");
        }
        let after = counted();
        [0, 1].map(|device| after[device] > before[device])
    }
}

#[test]
fn task_packets_bypass_the_tunnel_device_unless_a_host_uses_ipsec() {
    let lab = Lab::new(2);
    let pair = Pair::of(&lab);
    assert_eq!(pair.devices_used(), [false, false]);

    let out = format!("src {} dst 198.51.100.9 dir out", underlay(1));
    let incoming = format!("src 198.51.100.9 dst {} dir in", underlay(2));
    for (host, policy, used) in [
        (pair.near, out, [true, false]),
        (pair.far, incoming, [false, true]),
    ] {
        host.namespace.ip(&format!("xfrm policy add {policy}"));
        host.refresh();
        assert_eq!(pair.devices_used(), used, "{policy}");
        host.namespace.ip(&format!("xfrm policy delete {policy}"));
        host.refresh();
        assert_eq!(pair.devices_used(), [false, false], "{policy}");
    }
}

#[test]
fn packets_use_the_tunnel_device_if_several_routes_lead_to_a_host() {
    let lab = Lab::new(2);
    let pair = Pair::of(&lab);
    let way = format!("nexthop via {} dev eth0 onlink", underlay(2));
    let near = &pair.near.namespace;
    near.ip(&format!("route add {} {way} {way}", underlay(2)));
    pair.near.refresh();
    assert_eq!(pair.devices_used(), [true, false]);
}
