//! Checks of the settings of the cluster and of nodes.

use std::time::Duration;

use ipnet::IpNet;

use super::network::reserved;
use super::{Verdict, invalid};
use crate::objects::net;
use crate::objects::{Cluster, ClusterSpec, NodeSpec};

const MIN_HEARTBEAT: Duration = Duration::from_secs(1);
const MIN_CERT_EXPIRY: Duration = Duration::from_secs(3600);
/// Longest prefix of a network: a smaller one would have hardly any addresses.
const MAX_SUBNET_SIZE: u8 = 29;

/// Checks the settings of `swarm init` and `swarm update`.
pub fn cluster_spec(spec: &ClusterSpec) -> Verdict {
    if spec.name != "default" {
        return invalid("swarm spec must be named \"default\"");
    }
    if let Err(error) = spec.labels.check() {
        return invalid(error.to_string());
    }
    if spec.heartbeat_period < MIN_HEARTBEAT {
        return invalid("heartbeat period cannot be less than 1s");
    }
    if spec.node_cert_expiry < MIN_CERT_EXPIRY {
        return invalid("minimum certificate expiry time is: 1h0m0s");
    }
    Ok(())
}

/// Checks the address pools of `swarm init`.
pub fn address_pools(pools: &[IpNet], subnet_size: u8) -> Verdict {
    if !pools.iter().any(|pool| pool.addr().is_ipv4()) {
        return invalid("at least one IPv4 default address pool is required");
    }
    if subnet_size > MAX_SUBNET_SIZE {
        return invalid(format!(
            "invalid subnet size /{subnet_size}: networks must be /{MAX_SUBNET_SIZE} or larger"
        ));
    }
    for (index, pool) in pools.iter().enumerate() {
        if pool.trunc() != *pool {
            return invalid(format!(
                "invalid default address pool {pool}: host bits are set"
            ));
        }
        // A pool may be larger than such a range: fd00::/8 has one of them.
        if reserved().any(|range| range.contains(pool)) {
            return invalid(format!(
                "invalid default address pool {pool}: not a usable host range"
            ));
        }
        let size = match pool {
            IpNet::V4(_) => subnet_size,
            IpNet::V6(_) => Cluster::SUBNET_SIZE_V6,
        };
        if pool.prefix_len() > size {
            return invalid(format!(
                "invalid subnet size /{size}: larger than the default address pool {pool}"
            ));
        }
        if pools[..index]
            .iter()
            .any(|other| net::overlap(*pool, *other))
        {
            return invalid(format!(
                "default address pool {pool} overlaps with another one"
            ));
        }
    }
    Ok(())
}

/// Checks the UDP port of the tunnels.
pub fn data_path_port(port: u16) -> Verdict {
    if !(1024..=49151).contains(&port) {
        return invalid(format!(
            "invalid data path port number {port}: must be between 1024 and 49151"
        ));
    }
    Ok(())
}

/// Checks the settings of `node update`.
pub fn node_spec(spec: &NodeSpec) -> Verdict {
    if spec.labels.keys().any(String::is_empty) {
        return invalid("a node label needs a key");
    }
    if let Err(error) = spec.labels.check() {
        return invalid(error.to_string());
    }
    Ok(())
}
