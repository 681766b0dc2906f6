//! What network policy, bans and the lists of published ports say about a packet.

use std::net::IpAddr;

use ipnet::IpNet;
use orch_core::base::time::Timestamp;
use orch_core::networking::network::policy::{Finding, Server};
use orch_core::networking::network::{DesiredNetwork, Frontend, Sources, Vni};

use super::{Cluster, Host, Packet};
use crate::policy::gateway::leads_to_host;
use crate::policy::resolved::is_reserved;

/// The steps about the policy for a task's packet, and whether it is allowed.
pub(super) fn judge(
    cluster: &Cluster,
    host: &Host,
    vni: Vni,
    packet: Packet,
) -> (Vec<String>, bool) {
    let (desired, address) = (&host.desired, packet.destination);
    let unknown = |address| {
        (
            vec![format!("this host does not know whose {address} is yet")],
            false,
        )
    };
    if !desired.uses_policy() {
        return (Vec::new(), true);
    }
    let mut subnets = desired
        .networks
        .get(&vni)
        .into_iter()
        .flat_map(|it| &it.subnets);
    let traffic = packet.transport.traffic();
    let server = match desired.identities.get(&(vni, address)) {
        Some(identity) => Server::Inside(vni, identity),
        None if desired.endpoints.contains_key(&(vni, address))
            || desired
                .frontends
                .contains_key(&Frontend::Vip { vni, address }) =>
        {
            return unknown(address);
        }
        None if subnets.any(|subnet| subnet.range.contains(&address))
            && !leads_to_host(desired, vni, address, traffic) =>
        {
            return (Vec::new(), true);
        }
        None => Server::Outside(Some(address), &|_| false),
    };
    let Some(client) = desired.identities.get(&(vni, packet.source)) else {
        return unknown(packet.source);
    };
    let is_reserved = is_reserved(desired, &host.addresses, address);
    if let (Some(name), Server::Outside(..)) = (&cluster.resolved, server) {
        let (is_allowed, steps) =
            desired.judge_resolved(client, name, (address, is_reserved), traffic);
        return (steps, is_allowed);
    }
    let findings = desired.judge(client, server, traffic);
    let mut steps = Vec::from_iter(findings.iter().map(Finding::to_string));
    let is_allowed = !findings.iter().any(Finding::denies);
    if !is_allowed && !is_reserved && matches!(server, Server::Outside(..)) {
        let by_name = desired.judge(client, Server::Outside(None, &|_| true), traffic);
        steps.extend(by_name.iter().filter_map(|it| it.rule).map(|rule| {
            format!(
                "the rule \"{rule}\" allows it once the task has resolved that name to {address}"
            )
        }));
    }
    (steps, is_allowed)
}

/// The narrowest ban of a client that is in force.
pub(super) fn ban(desired: &DesiredNetwork, client: IpAddr, now: Timestamp) -> Option<IpNet> {
    let mut ranges = std::iter::successors(Some(IpNet::from(client)), IpNet::supernet);
    ranges.find(|range| {
        desired
            .bans
            .get(range)
            .is_some_and(|until| !until.is_over(now))
    })
}

/// Whether a published port accepts a client: the longest range that has its address decides.
pub(super) fn admits(sources: &Sources, client: IpAddr, is_node: bool) -> bool {
    let longest = |ranges: &std::collections::BTreeSet<IpNet>| {
        let holding = ranges.iter().filter(|range| range.contains(&client));
        holding.map(IpNet::prefix_len).max()
    };
    match (longest(&sources.allow), longest(&sources.deny)) {
        (None, None) => sources.allow.is_empty() || (sources.allows_nodes && is_node),
        (allowed, denied) => allowed > denied,
    }
}
