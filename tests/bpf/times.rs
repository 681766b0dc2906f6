//! Measures how many nanoseconds the BPF programs need for a packet, for `cargo xtask bench
//! programs`. Prints the times of each path through a program, as a JSON list.
//!
//! On a "warm" path, a packet that was handled can take the same path again. So the kernel runs the
//! program on it many times in a row. On a "cold" path, each run is a separate call with its own
//! packet, and finds the processor's caches as other work left them.
//!
//! The time that the kernel needs to begin and end a cold run is subtracted. It is the difference
//! between a cold and a warm run of the cheapest path.
#![allow(dead_code, reason = "tests use more of the frames and of the world")]

mod frames;
mod world;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use aya::programs::{TestRun, TestRunOptions};
use orch_ebpf_common::policy::{Ban, FROM, Id, Identity, RuleKey, TO};
use orch_ebpf_common::service::mix;
use orch_ebpf_common::{Address, Be16, Endpoint, EndpointKey, FrontendKey, MacAddress, Phase};
use serde_json::json;

use frames::{FROM_CLIENT, Link, arp, neighbour, ping, syn, udp};
use world::{
    CLIENT, CLIENT_MAC, CLIENT_V6, GATEWAY, LOCAL, LOCAL_V6, NODE, OTHER_NODE, OUTSIDE, OUTSIDE_V6,
    REMOTE, REMOTE_V6, VIP, VIP_V6, VNI, World, published, vip, vip_v6,
};

/// Number of runs in a row on one packet, to measure a program with warm processor caches. A single
/// run is too short for the clock's resolution.
const WARM: u32 = 10_000;
/// Number of separate runs, each with its own packet, to measure a program without warming the
/// processor's caches first. The result is the median of their times.
const COLD: u16 = 2_000;
/// Number of rounds. Each round measures every path once, so that slow changes of the machine
/// affect all paths alike.
const ROUNDS: u16 = 7;
const FROM_OUTSIDE: Link = Link([2, 0, 0, 0, 0, 0xdd], [2, 0, 0, 0, 0, 0xee]);
/// Two addresses of tasks on this host. Each is also a virtual address, whose backend is the other
/// task. So the program can translate the same packet again and again. [`REMOTE_PAIR`] is such a
/// pair on the other host.
const LOCAL_PAIR: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 0, 10, 101), Ipv4Addr::new(10, 0, 10, 102)];
const REMOTE_PAIR: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 0, 10, 103), Ipv4Addr::new(10, 0, 10, 104)];
const LOCAL_PAIR_V6: [Ipv6Addr; 2] = [
    Ipv6Addr::new(0xfd00, 10, 0, 0, 0, 0, 0, 0x101),
    Ipv6Addr::new(0xfd00, 10, 0, 0, 0, 0, 0, 0x102),
];
/// The name of the measured case in which a program does the least work. The time of a single run
/// of it, minus its time per run in a long series, is the kernel's overhead for a single run.
const CHEAPEST: &str = "uplink: for the host";

/// A path through a program.
struct Path {
    name: &'static str,
    program: &'static str,
    /// Builds a frame that takes this path. Frames with different numbers can belong to different
    /// flows.
    frame: fn(u16) -> Vec<u8>,
    warm: bool,
}

const fn path(
    name: &'static str,
    program: &'static str,
    warm: bool,
    frame: fn(u16) -> Vec<u8>,
) -> Path {
    Path {
        name,
        program,
        frame,
        warm,
    }
}

const TASK: &str = "task_ingress";
const UPLINK: &str = "uplink_ingress";

/// The number of first paths that are also measured with network policy and bans.
const WITH_POLICY: usize = 9;
const PATHS: &[Path] = &[
    path(CHEAPEST, UPLINK, true, |_| {
        frames::segment(FROM_OUTSIDE, (OUTSIDE, 40_000), (NODE, 22), b"x")
    }),
    path("task: to a local task, no translation", TASK, true, |_| {
        frames::segment(FROM_CLIENT, (CLIENT, 40_000), (LOCAL, 80), b"x")
    }),
    path("task: to a remote task, no translation", TASK, true, |_| {
        frames::segment(FROM_CLIENT, (CLIENT, 40_000), (REMOTE, 80), b"x")
    }),
    path("task: flow hit, local backend", TASK, true, |_| {
        frames::segment(FROM_CLIENT, (CLIENT, 40_000), (LOCAL_PAIR[0], 80), b"x")
    }),
    path("task: flow hit, remote backend", TASK, true, |_| {
        frames::segment(FROM_CLIENT, (CLIENT, 40_000), (REMOTE_PAIR[0], 80), b"x")
    }),
    // Not warm, because each run lowers the packet's TTL.
    path("uplink: flow hit, remote backend", UPLINK, false, |_| {
        frames::segment(FROM_OUTSIDE, (OUTSIDE, 40_000), (NODE, 8080), b"x")
    }),
    path(
        "uplink: remote task to local task",
        UPLINK,
        false,
        |number| {
            let (from, to) = ((REMOTE, number), (LOCAL, 80));
            frames::wrapped(&frames::segment(frames::TUNNEL, from, to, b"x"))
        },
    ),
    path("task: new flow to a VIP", TASK, false, |number| {
        syn(FROM_CLIENT, (CLIENT, number), (VIP, 80))
    }),
    path(
        "uplink: new flow to a published port",
        UPLINK,
        false,
        |number| syn(FROM_OUTSIDE, (OUTSIDE, number), (NODE, 8082)),
    ),
    path("task: ping to a VIP", TASK, false, |number| {
        ping(FROM_CLIENT, CLIENT, VIP, number)
    }),
    path("task: ARP", TASK, false, |_| {
        let to_all = Link([0xff; 6], CLIENT_MAC);
        arp(to_all, 1, (CLIENT_MAC, CLIENT), ([0; 6], REMOTE))
    }),
    path("task: DNS query", TASK, false, |number| {
        let to = (GATEWAY, 53);
        udp(FROM_CLIENT, (CLIENT, number), to, &question())
    }),
    path(
        "task: to a local task, no translation, IPv6",
        TASK,
        true,
        |_| frames::segment(FROM_CLIENT, (CLIENT_V6, 40_000), (LOCAL_V6, 80), b"x"),
    ),
    path("task: flow hit, local backend, IPv6", TASK, true, |_| {
        let to = (LOCAL_PAIR_V6[0], 80);
        frames::segment(FROM_CLIENT, (CLIENT_V6, 40_000), to, b"x")
    }),
    path("task: new flow to a VIP, IPv6", TASK, false, |number| {
        syn(FROM_CLIENT, (CLIENT_V6, number), (VIP_V6, 80))
    }),
    path("task: ping to a VIP, IPv6", TASK, false, |number| {
        ping(FROM_CLIENT, CLIENT_V6, VIP_V6, number)
    }),
    path("task: neighbor solicitation", TASK, false, |_| {
        let to = neighbour::solicited_node(REMOTE_V6);
        let to_some = Link([0x33, 0x33, 0xff, 0, 0, 9], CLIENT_MAC);
        neighbour::solicitation(to_some, CLIENT_V6, to, REMOTE_V6)
    }),
    path("task: drop of a spoofed source, IPv6", TASK, true, |_| {
        syn(FROM_CLIENT, (OUTSIDE_V6, 40_000), (LOCAL_V6, 80))
    }),
    path("task: drop of a spoofed source", TASK, true, |_| {
        syn(FROM_CLIENT, (OUTSIDE, 40_000), (LOCAL, 80))
    }),
];

/// A DNS query for the addresses of `web`.
fn question() -> Vec<u8> {
    let mut message = vec![0xbe, 0xef, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    message.extend(b"\x03web\x00\x00\x01\x00\x01");
    message
}

fn main() {
    let mut paths = measure(&mut build(), PATHS, "");
    let mut world = build();
    restrict(&mut world);
    paths.extend(measure(
        &mut world,
        &PATHS[..WITH_POLICY],
        ", with rules and bans",
    ));
    println!("{}", json!(paths));
}

/// Adds 10,000 rules and 100,000 bans. Both ends of each path are restricted, and allow it by their
/// stack, which takes the second look-up.
fn restrict(world: &mut World) {
    const STACK: Id = Id::new(3);
    let mut addresses = vec![CLIENT, LOCAL, REMOTE, VIP];
    addresses.extend(LOCAL_PAIR.into_iter().chain(REMOTE_PAIR));
    for number in 0..1000 {
        let owner = Id::new(mix(number));
        if let Some(address) = addresses.get(number as usize) {
            let key = EndpointKey {
                vni: VNI,
                address: (*address).into(),
            };
            world.set(
                "IDENTITIES",
                key,
                Identity {
                    service: owner,
                    stack: STACK,
                },
            );
        }
        world.set("POLICIES", owner, u32::from(FROM | TO));
        let peers = (1..5)
            .map(|it| Id::new(mix(number + it * 100)))
            .chain([STACK]);
        for (peer, direction) in peers.flat_map(|peer| [(peer, FROM), (peer, TO)]) {
            let key = RuleKey {
                owner,
                peer,
                direction,
                protocol: 6,
                port: Be16::new(80),
            };
            world.set_prefix("RULES", RuleKey::FULL, key, 1_u32);
        }
    }
    for number in 0..100_000 {
        let client = Address::from(Ipv4Addr::from(mix(number) as u32));
        let ban = Ban {
            until: u64::MAX,
            bits: Address::BITS,
            reserved: 0,
        };
        world.set_prefix("BANS", Address::BITS, client, ban);
    }
    world.change_config(|config| config.flags |= orch_ebpf_common::Config::POLICY);
}

fn measure(world: &mut World, paths: &[Path], suffix: &str) -> Vec<serde_json::Value> {
    let mut samples: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
    let cheapest = &PATHS[0];
    for round in 0..ROUNDS {
        let first = 10_000 + round * COLD;
        let overhead = cold(world, cheapest, first) - warm(world, cheapest);
        for path in paths {
            let nanoseconds = if path.warm {
                warm(world, path)
            } else {
                (cold(world, path, first) - overhead).max(0.0)
            };
            samples.entry(path.name).or_default().push(nanoseconds);
        }
    }
    paths
        .iter()
        .map(|path| {
            let way = if path.warm { "warm" } else { "cold" };
            let name = format!("{}{suffix}", path.name);
            json!({"path": name, "way": way, "nanoseconds": samples[path.name]})
        })
        .collect()
}

fn build() -> World {
    let mut world = World::new();
    world.serve(vip(), 1, &[(LOCAL, None), (REMOTE, None)]);
    world.serve_v6(vip_v6(), 1, &[(LOCAL_V6, None), (REMOTE_V6, None)]);
    world.serve(published(8082), 1, &[(LOCAL, Some(80)), (REMOTE, Some(80))]);
    world.name(VNI, "web", &[VIP]);
    world.set("TUNNELS", Address::from(OTHER_NODE), 1_u32);
    for (pair, node, ifindex) in [(LOCAL_PAIR, NODE, 1009), (REMOTE_PAIR, OTHER_NODE, 0)] {
        for (own, other) in [(pair[0], pair[1]), (pair[1], pair[0])] {
            endpoint(&mut world, own, node, ifindex);
            world.serve(FrontendKey::vip(VNI, own.into()), 1, &[(other, None)]);
            world.run(TASK, &syn(FROM_CLIENT, (CLIENT, 40_000), (own, 80)));
        }
    }
    for (own, other) in [(0, 1), (1, 0)].map(|(a, b)| (LOCAL_PAIR_V6[a], LOCAL_PAIR_V6[b])) {
        endpoint(&mut world, own, NODE, 1009);
        world.serve_v6(FrontendKey::vip(VNI, own.into()), 1, &[(other, None)]);
        world.run(TASK, &syn(FROM_CLIENT, (CLIENT_V6, 40_000), (own, 80)));
    }
    world.serve(published(8080), 1, &[(REMOTE, Some(80))]);
    world.run(UPLINK, &syn(FROM_OUTSIDE, (OUTSIDE, 40_000), (NODE, 8080)));
    for (key, mut flow) in world.flows() {
        flow.phase = Phase::Established as u8;
        world.set("FLOWS", key, flow);
    }
    world
}

fn endpoint(world: &mut World, address: impl Into<IpAddr>, node: Ipv4Addr, ifindex: u32) {
    let key = EndpointKey {
        vni: VNI,
        address: address.into().into(),
    };
    let endpoint = Endpoint {
        node: node.into(),
        ifindex,
        mac: MacAddress([2, 0, 0, 0, 0, 9]),
        ..Endpoint::default()
    };
    world.set("ENDPOINTS", key, endpoint);
}

/// Mean time in nanoseconds of [`WARM`] runs in a row with one packet. Each run gets the packet as
/// the previous one left it.
fn warm(world: &mut World, path: &Path) -> f64 {
    time(world, path, 0, WARM)
}

/// Median time in nanoseconds of [`COLD`] single runs, each with its own packet. The packets get
/// the numbers from `first` on, which no earlier packet of this path may have had.
fn cold(world: &mut World, path: &Path, first: u16) -> f64 {
    let mut times: Vec<f64> = (first..first + COLD)
        .map(|number| time(world, path, number, 1))
        .collect();
    times.sort_by(f64::total_cmp);
    times[times.len() / 2]
}

/// Runs the path's program `repeat` times in a row on the frame with this `number`. Returns the
/// mean time of one run, in nanoseconds.
fn time(world: &mut World, path: &Path, number: u16, repeat: u32) -> f64 {
    let options = TestRunOptions {
        data_in: Some(&(path.frame)(number)),
        repeat,
        ..TestRunOptions::default()
    };
    let result = world.program(path.program).test_run(options);
    result.unwrap().duration.as_nanos() as f64
}
