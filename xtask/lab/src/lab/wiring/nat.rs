//! A NAT router between a host and the switch. It has the host's IPv4 address and its port on the
//! switch. Like a cloud provider, it routes IPv6 unchanged, and drops foreign source addresses.

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::links::{self, UPLINK, ip};
use crate::lab::host::{Host, cmd_in};
use crate::lab::layout::{Kind, PREFIX_LEN, SWITCH_NUMBER, address6, netns, switch_address};

/// The IPv4 address of every host behind NAT, as different providers may assign the same one.
pub const PRIVATE_ADDRESS: &str = "172.31.0.3";
const GATEWAY: &str = "172.31.0.1";
const GATEWAY6: &str = "fe80::1";

/// What a NAT router forwards to its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Nat {
    /// One-to-one NAT. The host cannot reach its own public address.
    NoHairpin,
    /// One-to-one NAT that also returns what the host sends to its own public address.
    Hairpin,
    /// Only replies reach the host, as behind a home router. There is no IPv6.
    Outbound,
}

/// Puts a router in front of a host that [`links::wire`] has just connected to the switch.
pub(crate) fn insert(host: Host, nat: Nat, mtu: u16) -> Result<()> {
    let name = router_name(host);
    links::create_namespace(&name)?;
    let (inner, router) = (netns(&host.name()), netns(&name));
    ip(&format!("-n {inner} link set {UPLINK} netns {router}"))?;
    ip(&format!(
        "link add {UPLINK} mtu {mtu} netns {inner} type veth peer name inside mtu {mtu} \
         netns {router}"
    ))?;
    let forwarded = match nat {
        Nat::NoHairpin => "eth0",
        Nat::Hairpin => "eth0 inside",
        Nat::Outbound => "",
    };
    cmd_in(&name, "sh")
        .args(["-c", include_str!("../nat.sh")])
        .env("PUBLIC", host.address())
        .env("PUBLIC6", host.address6())
        .env("PRIVATE", PRIVATE_ADDRESS)
        .env("GATEWAY", GATEWAY)
        .env("SWITCH", switch_address())
        .env("SWITCH6", address6(SWITCH_NUMBER))
        .env("MAC", format!("02:00:00:00:00:{:02x}", host.number()))
        .env("FORWARDED", forwarded)
        .ok()?;
    if host.kind() == Kind::Thin {
        for command in [
            format!("address add {PRIVATE_ADDRESS}/{PREFIX_LEN}"),
            format!("address add {}/128 nodad", host.address6()),
            "link set up".to_owned(),
            format!("route add default via {GATEWAY}"),
            format!("route add default via {GATEWAY6}"),
        ] {
            ip(&format!("-n {inner} {command} dev {UPLINK}"))?;
        }
    }
    Ok(())
}

/// Removes a host's router.
pub(crate) fn remove(host: Host) -> Result<()> {
    ip(&format!("netns delete {}", netns(&router_name(host))))
}

/// The addresses and gateways of a full host behind NAT, for systemd-networkd.
pub(crate) fn network_settings(number: u8) -> String {
    format!(
        "Address={PRIVATE_ADDRESS}/{PREFIX_LEN}\nAddress={}/128\n\
         Gateway={GATEWAY}\nGateway={GATEWAY6}\n",
        address6(number)
    )
}

fn router_name(host: Host) -> String {
    format!("nat-{}", host.name())
}
