//! The load balancer's choice, in words.

use std::net::{IpAddr, SocketAddr};

use orch_core::networking::network::{Backend, GroupKind, Pool, Protocol};
use orch_ebpf_common::Algorithm;

use super::{Host, Packet, Transport};
use crate::diagnose::shown::percent;
use crate::maps::sets::options;

/// The kind of address that a client has used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Asked {
    VirtualIp,
    /// A published port, at an address that stays on this node.
    FixedAddress,
    /// A published port, at any other address.
    FloatingAddress,
}

/// The steps of the choice on `node`, and the backends that a new connection may get.
pub(super) fn choose(
    node: IpAddr,
    host: &Host,
    pool: &Pool,
    packet: Packet,
    asked: Asked,
) -> (Vec<String>, Vec<Backend>) {
    let is_tcp = matches!(packet.transport, Transport::Port(Protocol::Tcp, _));
    let frontend = options(
        pool,
        asked != Asked::VirtualIp,
        packet.destination.is_ipv4(),
    );
    let by = match (
        pool.affinity,
        frontend.algorithm(asked == Asked::FloatingAddress, is_tcp),
    ) {
        (Some(seconds), _) => &format!("sticky per client for {seconds} s"),
        (None, Algorithm::LeastConnections) => {
            "chosen by least connections, each up to a bounded share"
        }
        (None, Algorithm::RoundRobin) => "chosen by round robin",
        (None, Algorithm::Hash) => "chosen by a hash of the client's address and port",
    };
    let mut steps = vec![format!(
        "one of {} healthy tasks, {by}",
        pool.backends.len()
    )];
    let mut groups = host.desired.groups(pool, node);
    for group in &groups {
        let which = match group.kind {
            GroupKind::Canary => "the canary".to_owned(),
            GroupKind::Near => format!("nearby tasks ({})", group.backends.len()),
            GroupKind::Other => continue,
        };
        steps.push(format!(
            "{} of new connections go to {which}",
            percent(group.weight)
        ));
    }
    let ejected = ejected(host, pool, packet, &mut steps);
    if ejected.len() == pool.backends.len() {
        steps.push("all tasks are ejected, so they are used anyway".to_owned());
    } else if pool.affinity.is_none() {
        for group in &mut groups {
            group.backends.retain(|backend| !ejected.contains(backend));
        }
    }
    if groups.iter().all(|group| !group.backends.is_empty()) {
        groups.retain(|group| group.weight != 0);
    }
    (
        steps,
        groups
            .into_iter()
            .flat_map(|group| group.backends)
            .collect(),
    )
}

/// The backends that `host` avoids for this packet. Adds a step for each ejection.
fn ejected(host: &Host, pool: &Pool, packet: Packet, steps: &mut Vec<String>) -> Vec<Backend> {
    let Transport::Port(Protocol::Tcp, port) = packet.transport else {
        return Vec::new();
    };
    let Some(ejections) = &host.ejections else {
        if pool.backends.len() > 1 {
            steps.push("to see which tasks this node has ejected, run the trace on it".to_owned());
        }
        return Vec::new();
    };
    let mut avoided = Vec::new();
    for backend in &pool.backends {
        let at = SocketAddr::new(backend.address, backend.port.unwrap_or(port));
        let own = ejections
            .iter()
            .find(|e| (e.vni, e.address, e.port) == (backend.vni, at.ip(), at.port()));
        match own.map(|ejection| ejection.remaining.as_secs()) {
            None => {}
            Some(0) => steps.push(format!("{at} was ejected, and gets one trial connection")),
            Some(seconds) => {
                steps.push(format!(
                    "{at} is ejected for {seconds} s: connections to it failed"
                ));
                avoided.push(*backend);
            }
        }
    }
    avoided
}
