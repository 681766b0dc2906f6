//! The routes through the network that are measured, and the pairs of routes that are compared.
//!
//! This module consists of data only. It must not know how a route is built or measured.

use std::fmt;

use crate::report::table::Limit;
use Implementation::{Module, Userspace};

/// An implementation of WireGuard. orchd uses the module wherever the kernel has it, so only one of
/// the two can be measured on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Implementation {
    /// The program `orchd-wireguard`.
    Userspace,
    /// The kernel's module.
    Module,
}

impl fmt::Display for Implementation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Userspace => "userspace",
            Self::Module => "module",
        })
    }
}

/// A route from a client to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Route {
    /// Two plain namespaces on the switch, connected as hosts are, but without orchd's BPF
    /// programs.
    Underlay,
    /// Like `Underlay`, but a third namespace between the two forwards the packets.
    Routed,
    /// Two plain namespaces joined by one veth.
    Veth,
    /// 127.0.0.1 in a plain namespace.
    Loopback,
    /// From one host to another, to a port that is not published.
    HostToHost,
    /// From a task to the address of another task on the same host.
    TaskHere,
    /// From a task to the address of a task on another host.
    TaskThere,
    /// From a task to a VIP whose backend is on the same host.
    VipHere,
    /// From a task to a VIP whose backend is on another host.
    VipThere,
    /// From outside to a published port of the host that runs the backend.
    PublishedDirect,
    /// From outside to a published port of a host that does not run the backend.
    PublishedThrough,
    /// Like `PublishedThrough`, but to a floating IP that this host holds.
    FloatingIp,
    /// A route through the cluster of `--against`.
    Earlier(&'static Route),
    /// Like `PublishedThrough`, but with direct return: the answers do not pass the host that the
    /// client has asked.
    PublishedReturning,
    /// From a host to a published port at 127.0.0.1. The backend is on the same host.
    PublishedLoopback,
    /// From a task to a server outside of the cluster.
    Outward,
    /// From a container on Docker's own bridge to a server outside of the cluster. Docker
    /// masquerades the connection.
    DockerOutward,
    /// From a container to another one on another host, through Docker's own overlay network.
    DockerOverlay,
    /// From one container to another through Docker's own bridge.
    DockerBridge,
    /// From a host to a port of `docker run -p` at 127.0.0.1. Docker's proxy forwards the
    /// connection.
    DockerProxy,
    /// From outside to a host that forwards the connection to a namespace behind it, by an nft DNAT
    /// rule.
    NftDnat,
    /// From outside to a host that forwards the connection to a namespace behind it, by HAProxy.
    HaProxy,
    /// Through a host on which orchd translates the addresses of this number of services, to the
    /// last of these services.
    Orchd(u16),
    /// Through a host on which nft translates the addresses of this number of services, to the last
    /// of these services.
    Nft(u16),
    /// Like `Orchd(1_000)`, on a host with 10,000 policy rules and 100,000 bans.
    Restricted,
    /// From outside to a published port of the host of `Restricted`.
    PublishedWithBans,
    /// From outside to a published port of the host of `Orchd(1_000)`.
    PublishedWithoutBans,
    /// Like `Underlay`, but through a WireGuard tunnel between the two namespaces.
    WireGuard(Implementation),
    /// Like `WireGuard`, but between two containers, with a Docker Engine's `nat` chains and with
    /// tunnel headers. Its programs look nothing up. It is no baseline for streams, because the
    /// kernel merges tunnel packets only on a host that has a VXLAN device.
    FixedTunnel(Implementation),
    /// Like `TaskThere`, but on an encrypted network.
    EncryptedTask(Implementation),
    /// Like `VipThere`, but on an encrypted network.
    EncryptedVip(Implementation),
    /// Like `DockerOverlay`, but on an encrypted network.
    DockerEncrypted,
}

impl Route {
    /// Whether the route needs an encrypted network or tunnel.
    pub fn is_encrypted(&self) -> bool {
        matches!(
            self,
            Self::WireGuard(_)
                | Self::FixedTunnel(_)
                | Self::EncryptedTask(_)
                | Self::EncryptedVip(_)
                | Self::DockerEncrypted
        )
    }

    /// The route's name in reports.
    pub fn title(self) -> String {
        let fixed = match self {
            Self::Underlay => "bare underlay",
            Self::Routed => "bare underlay, through a router",
            Self::Veth => "bare veth",
            Self::Loopback => "bare loopback",
            Self::HostToHost => "host to host, port not published",
            Self::TaskHere => "task to task, same node",
            Self::TaskThere => "task to task, other node",
            Self::VipHere => "VIP, backend on the same node",
            Self::VipThere => "VIP, backend on another node",
            Self::PublishedDirect => "published port, node with the backend",
            Self::PublishedThrough => "published port, node without a backend",
            Self::FloatingIp => "floating IP, node without a backend",
            Self::Earlier(_) => "the earlier commit",
            Self::PublishedReturning => "published port, direct server return",
            Self::PublishedLoopback => "127.0.0.1:published",
            Self::Outward => "task to an external server",
            Self::DockerOutward => "Docker's bridge to an external server",
            Self::DockerOverlay => "Docker's overlay, other node",
            Self::DockerBridge => "Docker's bridge, same host",
            Self::DockerProxy => "127.0.0.1 with docker run -p",
            Self::NftDnat => "nft DNAT, host with the server",
            Self::HaProxy => "HAProxy, host with the server",
            Self::Restricted => "VIP, with a policy of 10,000 rules",
            Self::PublishedWithBans => "published port, with a policy and 100,000 bans",
            Self::PublishedWithoutBans => "published port, no policy or bans",
            Self::Orchd(count) => return format!("VIP, one of {count}"),
            Self::Nft(count) => return format!("nft DNAT, one of {count} services"),
            Self::WireGuard(by) => return format!("bare WireGuard ({by})"),
            Self::FixedTunnel(by) => return format!("fixed tunnel in WireGuard ({by})"),
            Self::EncryptedTask(by) => return format!("task to task, encrypted ({by})"),
            Self::EncryptedVip(by) => return format!("VIP, encrypted ({by})"),
            Self::DockerEncrypted => "Docker's encrypted overlay",
        };
        fixed.to_owned()
    }
}

/// A figure that is measured on a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Metric {
    /// Median round trip of 64 bytes over TCP in µs. Client and server are two threads that sleep
    /// while they wait.
    P50,
    /// 99th percentile of the round trips that are measured for `P50`.
    P99,
    /// Median round trip in µs if a single thread is both client and server, so that no thread has
    /// to be woken.
    PathP50,
    /// 99th percentile of the round trips that are measured for `PathP50`.
    PathP99,
    /// Throughput of one TCP stream in Gbit/s.
    Throughput,
    /// Number of connections per second that one client can open, use once and close.
    Rate,
    /// Thousands of UDP datagrams of 64 bytes that arrive per second.
    Datagrams,
    /// Throughput of UDP with segmentation offload, as QUIC sends it, in Gbit/s.
    Segments,
    /// Thousands of `GET` requests per second of `redis-benchmark`.
    Redis,
}

impl Metric {
    /// An aim for the ratio is an upper limit for latency, and otherwise a lower one.
    pub fn limit(self, aim: f64) -> Limit {
        match matches!(self, Self::P50 | Self::P99 | Self::PathP50 | Self::PathP99) {
            true => Limit::AtMost(aim),
            false => Limit::AtLeast(aim),
        }
    }
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::P50 => "p50 µs",
            Self::P99 => "p99 µs",
            Self::PathP50 => "p50 µs, single thread",
            Self::PathP99 => "p99 µs, single thread",
            Self::Throughput => "Gbit/s",
            Self::Rate => "connections/s",
            Self::Datagrams => "small UDP, 1000 packets/s",
            Self::Segments => "bulk UDP, Gbit/s",
            Self::Redis => "Redis, 1000 requests/s",
        })
    }
}

/// Two routes that are measured alternately.
#[derive(Debug)]
pub struct Pair {
    /// The route to compare with.
    pub baseline: Route,
    /// The route to judge.
    pub measured: Route,
    /// The metrics to measure on both routes.
    pub metrics: &'static [Metric],
    /// The aims of some metrics. An aim limits the metric's value on `measured`, divided by its
    /// value on `baseline`.
    pub aims: &'static [(Metric, f64)],
}

/// Metrics: round trips between two threads.
const ROUND_TRIPS: &[Metric] = &[Metric::P50, Metric::P99];
/// Metrics: round trips between two threads, and throughput.
const PLAIN: &[Metric] = &[Metric::P50, Metric::P99, Metric::Throughput];
/// Metrics: round trips between two threads, round trips with one thread as both client and server,
/// and throughput.
const PATH: &[Metric] = &[
    Metric::P50,
    Metric::P99,
    Metric::PathP50,
    Metric::PathP99,
    Metric::Throughput,
];

/// Metrics: round trips between two threads, and the rate of new connections.
const RATES: &[Metric] = &[Metric::P50, Metric::P99, Metric::Rate];

const WORKLOADS: &[Metric] = &[Metric::Datagrams, Metric::Segments, Metric::Redis];
/// Aims, as ratios to Docker's overlay: no workload is slower.
const NOT_BEHIND: &[(Metric, f64)] = &[
    (Metric::Datagrams, 1.00),
    (Metric::Segments, 1.00),
    (Metric::Redis, 1.00),
];

/// Aim, as a ratio to a bare veth: the median round trip is hardly longer.
const SAME_HOST: &[(Metric, f64)] = &[(Metric::P50, 1.05)];
const OTHER_HOST: &[(Metric, f64)] = &[(Metric::P50, 1.20), (Metric::Throughput, 0.85)];
/// Aims, as ratios to Docker's own network: a shorter median round trip, and a 99th percentile that
/// is no higher.
const THAN_DOCKER: &[(Metric, f64)] = &[(Metric::P50, 0.80), (Metric::P99, 1.00)];
const AS_STEADY: &[(Metric, f64)] = &[(Metric::P99, 1.00)];
/// Aims for a VIP, as ratios to the task's own address: hardly longer round trips, and hardly less
/// throughput.
const AS_TASK: &[(Metric, f64)] = &[(Metric::P50, 1.02), (Metric::Throughput, 0.98)];
/// Aims, as ratios to a host with a single service: a service is hardly slower beside many others.
const AS_ONE: &[(Metric, f64)] = &[(Metric::P50, 1.02), (Metric::Rate, 0.98)];
/// Aims for policy and bans: established traffic is the same, within the method's accuracy, and new
/// connections are hardly slower.
const AS_OPEN: &[(Metric, f64)] = &[(Metric::P50, 1.02), (Metric::Rate, 0.95)];
const THROUGH: &[(Metric, f64)] = &[(Metric::P50, 1.40)];
const DSR: &[(Metric, f64)] = &[(Metric::P50, 1.25)];
/// Aim, as a ratio to Docker's masquerading: at least as many new connections per second.
const AS_MASQUERADED: &[(Metric, f64)] = &[(Metric::Rate, 1.00)];
const THAN_NFT: &[(Metric, f64)] = &[(Metric::Rate, 1.10)];
const OWN_LOOPBACK: &[(Metric, f64)] = &[(Metric::Throughput, 0.95)];
/// Throughput aim for an encrypted network, as a ratio to bare WireGuard.
const AS_WIREGUARD: &[(Metric, f64)] = &[(Metric::Throughput, 0.90)];
/// Latency aim for an encrypted network. The fixed tunnel is its floor: bare WireGuard lacks the
/// veth pairs and netfilter hooks that every container host has.
const AS_FIXED: &[(Metric, f64)] = &[(Metric::P50, 1.08)];

const fn pair(
    measured: Route,
    baseline: Route,
    metrics: &'static [Metric],
    aims: &'static [(Metric, f64)],
) -> Pair {
    Pair {
        baseline,
        measured,
        metrics,
        aims,
    }
}

/// A route of an encrypted network, compared with bare WireGuard of the same implementation.
const fn against_wireguard(measured: Route, by: Implementation) -> Pair {
    pair(measured, Route::WireGuard(by), PLAIN, AS_WIREGUARD)
}

/// Compares the route between tasks of an encrypted network with the route `baseline`. This
/// comparison has no aim.
const fn encrypted_against(by: Implementation, baseline: Route) -> Pair {
    pair(Route::EncryptedTask(by), baseline, PLAIN, &[])
}

/// Shows what orchd's programs add to the least that an encrypted network needs.
const fn against_fixed(measured: Route, by: Implementation) -> Pair {
    pair(measured, Route::FixedTunnel(by), ROUND_TRIPS, AS_FIXED)
}

/// Shows the cost of the least that an encrypted network needs, without orchd. Has no aim.
const fn fixed_tunnel(by: Implementation) -> Pair {
    pair(
        Route::FixedTunnel(by),
        Route::WireGuard(by),
        ROUND_TRIPS,
        &[],
    )
}

/// All comparisons. Those without aims only help to judge the others.
pub const PAIRS: &[Pair] = &[
    pair(Route::TaskHere, Route::Veth, PATH, SAME_HOST),
    pair(Route::VipHere, Route::Veth, PATH, SAME_HOST),
    pair(Route::VipHere, Route::TaskHere, PLAIN, AS_TASK),
    pair(Route::DockerBridge, Route::Veth, PLAIN, &[]),
    pair(Route::TaskHere, Route::DockerBridge, PLAIN, AS_STEADY),
    pair(Route::HostToHost, Route::Underlay, PLAIN, &[]),
    pair(Route::TaskThere, Route::Underlay, PATH, OTHER_HOST),
    pair(Route::VipThere, Route::Underlay, PATH, OTHER_HOST),
    pair(Route::VipThere, Route::TaskThere, PLAIN, AS_TASK),
    pair(Route::DockerOverlay, Route::Underlay, PATH, &[]),
    pair(Route::TaskThere, Route::DockerOverlay, PLAIN, THAN_DOCKER),
    pair(Route::VipThere, Route::DockerOverlay, PLAIN, THAN_DOCKER),
    pair(
        Route::TaskThere,
        Route::DockerOverlay,
        WORKLOADS,
        NOT_BEHIND,
    ),
    pair(Route::VipThere, Route::DockerOverlay, WORKLOADS, NOT_BEHIND),
    against_wireguard(Route::EncryptedTask(Userspace), Userspace),
    against_wireguard(Route::EncryptedVip(Userspace), Userspace),
    fixed_tunnel(Userspace),
    against_fixed(Route::EncryptedTask(Userspace), Userspace),
    against_fixed(Route::EncryptedVip(Userspace), Userspace),
    encrypted_against(Userspace, Route::TaskThere),
    encrypted_against(Userspace, Route::DockerEncrypted),
    against_wireguard(Route::EncryptedTask(Module), Module),
    against_wireguard(Route::EncryptedVip(Module), Module),
    fixed_tunnel(Module),
    against_fixed(Route::EncryptedTask(Module), Module),
    against_fixed(Route::EncryptedVip(Module), Module),
    encrypted_against(Module, Route::TaskThere),
    encrypted_against(Module, Route::DockerEncrypted),
    pair(Route::PublishedDirect, Route::Underlay, PLAIN, &[]),
    pair(Route::Routed, Route::Underlay, PLAIN, &[]),
    pair(Route::PublishedThrough, Route::Underlay, PLAIN, THROUGH),
    pair(Route::PublishedReturning, Route::Underlay, PLAIN, DSR),
    pair(Route::FloatingIp, Route::Underlay, PLAIN, THROUGH),
    pair(Route::FloatingIp, Route::Routed, PLAIN, &[]),
    pair(Route::NftDnat, Route::Underlay, PLAIN, &[]),
    pair(Route::HaProxy, Route::Underlay, PLAIN, &[]),
    pair(
        Route::PublishedLoopback,
        Route::Loopback,
        PLAIN,
        OWN_LOOPBACK,
    ),
    pair(Route::Veth, Route::Loopback, PLAIN, &[]),
    pair(Route::DockerProxy, Route::Loopback, PLAIN, &[]),
    pair(
        Route::PublishedLoopback,
        Route::DockerProxy,
        PLAIN,
        AS_STEADY,
    ),
    pair(Route::Outward, Route::DockerOutward, RATES, AS_MASQUERADED),
    pair(Route::Orchd(1), Route::Nft(1), RATES, THAN_NFT),
    pair(Route::Orchd(100), Route::Orchd(1), RATES, AS_ONE),
    pair(Route::Orchd(1_000), Route::Orchd(1), RATES, AS_ONE),
    pair(Route::Orchd(10_000), Route::Orchd(1), RATES, AS_ONE),
    pair(Route::Nft(100), Route::Nft(1), RATES, &[]),
    pair(Route::Nft(1_000), Route::Nft(1), RATES, &[]),
    pair(Route::Nft(10_000), Route::Nft(1), RATES, &[]),
    pair(Route::Orchd(10_000), Route::Nft(10_000), RATES, &[]),
    pair(Route::Restricted, Route::Orchd(1_000), RATES, AS_OPEN),
    pair(
        Route::PublishedWithBans,
        Route::PublishedWithoutBans,
        RATES,
        AS_OPEN,
    ),
];

/// Established connections should cost at most 2 % more than at the earlier commit.
const fn against_earlier(route: &'static Route) -> Pair {
    let metrics = &[Metric::P50, Metric::Throughput, Metric::Rate];
    let aims = &[(Metric::P50, 1.02), (Metric::Throughput, 0.98)];
    pair(*route, Route::Earlier(route), metrics, aims)
}

/// The comparisons that `--against` adds.
pub const AGAINST_EARLIER: &[Pair] = &[
    against_earlier(&Route::TaskHere),
    against_earlier(&Route::TaskThere),
    against_earlier(&Route::VipHere),
    against_earlier(&Route::VipThere),
    against_earlier(&Route::PublishedDirect),
    against_earlier(&Route::PublishedThrough),
    against_earlier(&Route::FloatingIp),
    against_earlier(&Route::PublishedLoopback),
    against_earlier(&Route::Outward),
    against_earlier(&Route::HostToHost),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_route_is_measured_against_itself() {
        assert!(PAIRS.iter().all(|pair| pair.baseline != pair.measured));
    }

    #[test]
    fn aims_are_only_for_measured_metrics() {
        for pair in PAIRS {
            let measured = |(metric, _): &(Metric, f64)| pair.metrics.contains(metric);
            assert!(pair.aims.iter().all(measured), "{pair:?}");
        }
    }

    #[test]
    fn aim_is_an_upper_limit_for_latency_and_a_lower_one_for_throughput() {
        assert_eq!(Metric::P50.limit(1.05), Limit::AtMost(1.05));
        assert_eq!(Metric::Throughput.limit(0.9), Limit::AtLeast(0.9));
    }
}
