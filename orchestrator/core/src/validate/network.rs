//! Checks of network specs.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use orch_common::labels::address::RESERVED;

use super::{Verdict, invalid};
use crate::base::refusal::ControlError;
use crate::objects::NetworkSpec;
use crate::objects::net;
use crate::objects::network::IpamConfig;
use crate::objects::options::policy;

/// A longer prefix leaves no address beside the gateway.
const MAX_PREFIX: u8 = 30;
/// The same for IPv6.
const MAX_PREFIX_V6: u8 = 126;
/// Ranges that no network can have, because they are for the host itself, for links or for
/// multicast; and the host link of every host's data plane (the last one; that of IPv4 is in
/// 169.254.0.0/16).
const NOT_FOR_HOSTS: [(IpAddr, u8); 8] = [
    (IpAddr::V4(Ipv4Addr::UNSPECIFIED), 8),
    (IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(169, 254, 0, 0)), 16),
    (IpAddr::V4(Ipv4Addr::new(224, 0, 0, 0)), 4),
    (IpAddr::V6(Ipv6Addr::UNSPECIFIED), 8),
    (IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)), 10),
    (IpAddr::V6(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0)), 8),
    (
        IpAddr::V6(Ipv6Addr::new(0xfd6f, 0x7263, 0x6864, 0, 0, 0, 0, 0)),
        64,
    ),
];
/// The packet size that every link must support (RFC 791, section 3.2).
const LEAST_MTU: u16 = 68;
/// The same for IPv6 (RFC 8200, section 5).
const LEAST_MTU_V6: u16 = 1280;
/// Networks that every engine has.
const PREDEFINED: [&str; 4] = ["bridge", "default", "host", "none"];

/// Checks a network before it is created.
pub fn network_spec(spec: &NetworkSpec) -> Verdict {
    name(&spec.name)?;
    policy::rules(&spec.labels, policy::ONLY).or_else(|error| invalid(error.to_string()))?;
    if let Some(list) = spec.labels.get(RESERVED)
        && spec.reserved_addresses().count() != list.split(',').count()
    {
        return invalid(format!(
            "label {RESERVED}: \"{list}\" is not a list of IP addresses"
        ));
    }
    if spec.ingress && spec.attachable {
        return invalid("ingress network cannot be attachable");
    }
    if spec.ingress && spec.internal {
        return invalid("ingress network cannot be internal");
    }
    let least = if spec.ipv6 { LEAST_MTU_V6 } else { LEAST_MTU };
    if let Some(mtu) = spec.mtu
        && mtu < least
    {
        return invalid(format!("the MTU must be at least {least} bytes, not {mtu}"));
    }
    for (index, config) in spec.ipam.iter().enumerate() {
        ipam(config)?;
        if config.subnet.addr().is_ipv6() && !spec.ipv6 {
            return invalid(format!(
                "subnet {} is IPv6: enable IPv6 for the network (--ipv6)",
                config.subnet
            ));
        }
        let is_any = net::is_any(config.subnet);
        let before = &mut spec.ipam[..index].iter();
        if !is_any && before.any(|c| net::overlap(c.subnet, config.subnet)) {
            return invalid(format!(
                "subnet {} overlaps with another one",
                config.subnet
            ));
        }
    }
    Ok(())
}

fn name(name: &str) -> Verdict {
    let mut chars = name.chars();
    let first = chars.next().is_some_and(|c| c.is_ascii_alphanumeric());
    if !first || !chars.all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) {
        return invalid(format!(
            "invalid network name \"{name}\": only [a-zA-Z0-9][a-zA-Z0-9_.-]* are allowed"
        ));
    }
    if PREDEFINED.contains(&name) {
        return Err(ControlError::PermissionDenied(format!(
            "operation is not permitted on predefined {name} network"
        )));
    }
    Ok(())
}

/// The ranges that no network can have.
pub(super) fn reserved() -> impl Iterator<Item = IpNet> {
    let ranges = NOT_FOR_HOSTS.iter();
    ranges.map(|(address, prefix)| IpNet::new_assert(*address, *prefix))
}

fn ipam(config: &IpamConfig) -> Verdict {
    let subnet = config.subnet;
    if subnet.trunc() != subnet {
        return invalid(format!(
            "invalid subnet {subnet}: it should be {}",
            subnet.trunc()
        ));
    }
    let longest = match subnet {
        IpNet::V4(_) => MAX_PREFIX,
        IpNet::V6(_) => MAX_PREFIX_V6,
    };
    if subnet.prefix_len() > longest || subnet.prefix_len() == 0 {
        return invalid(format!(
            "invalid subnet {subnet}: its size must be between /1 and /{longest}"
        ));
    }
    let is_foreign = |address: &&IpAddr| net::is_any(subnet) || !subnet.contains(*address);
    if let Some(address) = config.auxiliary.values().find(is_foreign) {
        return invalid(format!(
            "invalid auxiliary address {address}: not a host of subnet {subnet}"
        ));
    }
    if net::is_any(subnet) {
        return match (config.gateway, config.range) {
            (None, None) => Ok(()),
            _ => invalid(format!(
                "subnet {subnet} requests any free range of this size: omit gateway and ip-range, \
                 or specify a range"
            )),
        };
    }
    if reserved().any(|range| net::overlap(range, subnet)) {
        return invalid(format!("invalid subnet {subnet}: not a usable host range"));
    }
    if let Some(gateway) = config.gateway
        && (!subnet.contains(&gateway)
            || gateway == subnet.network()
            || (gateway.is_ipv4() && gateway == subnet.broadcast()))
    {
        return invalid(format!(
            "invalid gateway {gateway}: not a host of subnet {subnet}"
        ));
    }
    if let Some(range) = config.range
        && (!subnet.contains(&range) || range.trunc() != range)
    {
        return invalid(format!(
            "invalid ip-range {range}: not a part of subnet {subnet}"
        ));
    }
    Ok(())
}
