//! Tunnel identifiers and address ranges of networks.

use std::collections::BTreeSet;
use std::sync::Arc;

use ipnet::IpNet;

use super::addresses::{first_host, next_address};
use crate::base::refusal::ControlError;
use crate::objects::net::{Family, Subnet, Vni, is_any, overlap};
use crate::objects::network::IpamConfig;
use crate::objects::{Cluster, NetworkSpec, Node};
use crate::store::State;

/// A free tunnel identifier: the one after the highest in use, to avoid that of a network that was
/// just removed. A random one while tasks of removed networks may still run on hosts that are away:
/// no manager knows the identifiers of those tasks any more.
pub fn free_vni(state: &State, random: u128) -> Result<Vni, ControlError> {
    let used: BTreeSet<u32> = state.networks().map(|n| n.vni.0).collect();
    let first = if state.has_tasks_in_removed_networks() {
        let count = u128::from(Vni::MAX.0 - Vni::MIN.0) + 1;
        Vni::MIN.0 + u32::try_from(random % count).unwrap_or_default()
    } else {
        used.last().map_or(Vni::MIN.0, |highest| highest + 1)
    };
    let mut all = (first..=Vni::MAX.0).chain(Vni::MIN.0..first);
    let free = all.find(|vni| !used.contains(vni));
    free.map(Vni).ok_or_else(|| {
        ControlError::ResourceExhausted("all VXLAN network identifiers are in use".to_owned())
    })
}

/// The ranges of a new network: those that the user asks for, and one from the cluster's pools for
/// each family that the network must have and the user gives no range for. None of them overlaps a
/// range of another network.
pub fn subnets(state: &State, spec: &NetworkSpec) -> Result<Vec<Subnet>, ControlError> {
    let used: Vec<IpNet> = in_use(state).collect();
    let mut subnets = Vec::new();
    for config in &spec.ipam {
        if used.iter().any(|range| overlap(*range, config.subnet)) {
            return Err(ControlError::PermissionDenied(
                "Pool overlaps with other one on this address space".to_owned(),
            ));
        }
        check_hides_no_node(state, config.subnet)?;
        let gateway = config.gateway.unwrap_or_else(|| first_host(config.subnet));
        subnets.push(Subnet {
            range: config.subnet,
            gateway,
        });
    }
    for family in families(spec) {
        let asked = |config: &IpamConfig| Family::of(config.subnet.addr()) == family;
        if !spec.ipam.iter().any(asked) {
            let size = match (spec.ingress, family) {
                (true, Family::V4) => Size::Ingress,
                (true, Family::V6) | (false, _) => Size::Usual,
            };
            let range = cut(state, family, size, &used)?;
            let gateway = first_host(range);
            subnets.push(Subnet { range, gateway });
        }
    }
    // IPv4 comes first, because tools show the first range.
    subnets.sort_by_key(|subnet| Family::of(subnet.gateway));
    Ok(subnets)
}

/// Nodes route a network's range to its tasks, so they would lose a node with an address in it.
fn check_hides_no_node(state: &State, subnet: IpNet) -> Result<(), ControlError> {
    for node in state.nodes() {
        let mut addresses = node.underlay().into_iter().chain(node.status.address);
        if let Some(address) = addresses.find(|address| subnet.contains(address)) {
            return Err(ControlError::FailedPrecondition(format!(
                "subnet {subnet} contains the address {address} of node {}, which would be cut \
                 off: choose another subnet, or name none",
                node.name()
            )));
        }
    }
    Ok(())
}

/// A free IPv6 range for an existing network.
pub fn ipv6_subnet(state: &State) -> Result<Subnet, ControlError> {
    let range = cut(
        state,
        Family::V6,
        Size::Usual,
        &Vec::from_iter(in_use(state)),
    )?;
    let gateway = first_host(range);
    Ok(Subnet { range, gateway })
}

/// Replaces each `0.0.0.0/24` of a new network by a free range of that size.
pub fn choose_ranges(state: &State, spec: &mut NetworkSpec) -> Result<(), ControlError> {
    for index in 0..spec.ipam.len() {
        let asked = spec.ipam[index].subnet;
        if is_any(asked) {
            let own = spec.ipam.iter().map(|config| config.subnet);
            let used: Vec<IpNet> = in_use(state)
                .chain(own.filter(|own| !is_any(*own)))
                .collect();
            let family = Family::of(asked.addr());
            let size = Size::Prefix(asked.prefix_len());
            spec.ipam[index].subnet = cut(state, family, size, &used)?;
        }
    }
    Ok(())
}

/// The ranges of all networks, and the floating IPs.
fn in_use(state: &State) -> impl Iterator<Item = IpNet> {
    let subnets = state.networks().flat_map(|network| &network.subnets);
    let floating = state.floating_ips().map(|ip| IpNet::from(ip.address));
    subnets.map(|subnet| subnet.range).chain(floating)
}

/// The families that a network must have.
fn families(spec: &NetworkSpec) -> impl Iterator<Item = Family> {
    let v6 = spec.ipv6.then_some(Family::V6);
    std::iter::once(Family::V4).chain(v6)
}

/// How large a range is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Size {
    /// As the cluster's networks are.
    Usual,
    /// As the ingress network is. It gets the last free range, because it is large and would be in
    /// the way of others.
    Ingress,
    /// With a prefix of this length.
    Prefix(u8),
}

/// A free range of a family from the pools that no host uses outside of the cluster: tasks could
/// not reach those addresses.
fn cut(state: &State, family: Family, size: Size, used: &[IpNet]) -> Result<IpNet, ControlError> {
    let cluster = state
        .cluster()
        .ok_or_else(|| ControlError::not_found("cluster", "default"))?;
    let pools = pools(cluster, family);
    let is_default = !cluster.has_named_pool && pools == [Cluster::DEFAULT_POOL];
    let parts = if is_default && size != Size::Ingress {
        parts_of_default_pool()
    } else {
        pools.clone()
    };
    let find = |hosts: &BTreeSet<IpNet>| {
        let mut taken: Vec<IpNet> = used.iter().chain(hosts).copied().collect();
        taken.sort_by_key(IpNet::network);
        parts.iter().find_map(|pool| match size {
            Size::Usual => first_free(*pool, cluster.subnet_size_in(*pool), &taken),
            Size::Ingress => last_free(*pool, ingress_size(cluster, *pool), &taken),
            Size::Prefix(prefix) => first_free(*pool, prefix, &taken),
        })
    };
    let mut hosts = used_by_hosts(state);
    if is_default {
        hosts = hosts.into_iter().map(private_network_around).collect();
    }
    let found = find(&hosts).or_else(|| {
        // Some VPNs have routes to all private addresses. Networks must be possible nevertheless.
        hosts.retain(|range| !pools.iter().any(|pool| range.contains(pool)));
        find(&hosts)
    });
    found.ok_or_else(|| {
        ControlError::ResourceExhausted(
            "could not find an available, non-overlapping address pool among the defaults to \
             assign to the network"
                .to_owned(),
        )
    })
}

/// The default pool's last /13, its last /12, and so on. Clouds, VPNs and people number their
/// networks from the start of 10.0.0.0/8, and a node reaches those by its default route, where
/// orchd does not see them.
fn parts_of_default_pool() -> Vec<IpNet> {
    const SMALLEST: u8 = 13;
    let pool = Cluster::DEFAULT_POOL;
    let prefixes = (pool.prefix_len()..=SMALLEST).rev();
    let parts = prefixes.map(|prefix| IpNet::new_assert(pool.broadcast(), prefix).trunc());
    parts.collect()
}

/// The /16 around a host's range, which is the usual size of a cloud's private network.
fn private_network_around(range: IpNet) -> IpNet {
    const PREFIX: u8 = 16;
    if Cluster::DEFAULT_POOL.contains(&range) {
        IpNet::new_assert(range.addr(), range.prefix_len().min(PREFIX)).trunc()
    } else {
        range
    }
}

/// The first part of a pool with this prefix length that overlaps none of the ranges that are
/// taken, which are sorted. Skips a whole range at once, because a pool may have millions of small
/// parts.
fn first_free(pool: IpNet, prefix: u8, taken: &[IpNet]) -> Option<IpNet> {
    let part = |address| IpNet::new(address, prefix).ok();
    let mut free = part(pool.network()).filter(|_| prefix >= pool.prefix_len())?;
    for other in taken {
        if !overlap(*other, free) {
            continue;
        }
        // Whichever of the two is larger ends later.
        let end = other.broadcast().max(free.broadcast());
        free = part(next_address(end)?).filter(|next| pool.contains(next))?;
    }
    Some(free)
}

fn last_free(pool: IpNet, prefix: u8, taken: &[IpNet]) -> Option<IpNet> {
    let is_free = |part: &IpNet| !taken.iter().any(|other| overlap(*part, *other));
    pool.subnets(prefix).ok()?.filter(is_free).last()
}

/// The addresses of all hosts, and those to which they have routes.
fn used_by_hosts(state: &State) -> BTreeSet<IpNet> {
    let of_node = |node: &Arc<Node>| {
        let underlay = node.underlay().map(IpNet::from);
        let ranges = node.description.iter().flat_map(|host| host.ranges.iter());
        underlay.into_iter().chain(ranges).collect::<Vec<_>>()
    };
    state.nodes().flat_map(of_node).collect()
}

/// The prefix length of the ingress network: every task that names no network has an address
/// there, so it takes a sixteenth of the pool, but not more than 65,536 addresses and not less
/// than any network.
fn ingress_size(cluster: &Cluster, pool: IpNet) -> u8 {
    const LARGEST: u8 = 16;
    const SIXTEENTH: u8 = 4;
    let size = (pool.prefix_len() + SIXTEENTH).max(LARGEST);
    size.min(cluster.subnet_size_in(pool))
}

/// The cluster's pools of a family.
fn pools(cluster: &Cluster, family: Family) -> Vec<IpNet> {
    let mut pools = cluster.address_pools.clone();
    pools.retain(|pool| Family::of(pool.addr()) == family);
    if pools.is_empty() && family == Family::V6 {
        pools.push(cluster.own_v6_pool());
    }
    pools
}
