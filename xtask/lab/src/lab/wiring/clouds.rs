//! What the networks of cloud providers have besides one flat subnet.

use anyhow::Result;

use super::links::ip;
use crate::lab::host::cmd_in;
use crate::lab::layout::{CLIENT, SWITCH, address, netns};

/// Machines in the other subnets of a VPC, such as a bastion and managed databases. Hosts reach
/// them only by their default route. They are addresses of [`SWITCH`], so their programs run there.
pub const VPC_NEIGHBORS: [&str; 3] = ["10.0.0.10", "10.0.1.10", "10.0.2.10"];

/// The public address that the provider forwards to a host's [`anchor_address`]. It is reserved for
/// documentation (RFC 5737).
pub fn reserved_address(number: u8) -> String {
    format!("198.51.100.{number}")
}

/// The private address that a host has beside its public one. Other hosts have no route to it.
pub fn anchor_address(number: u8) -> String {
    format!("10.19.0.{number}")
}

/// Gives the hosts' router the addresses of [`VPC_NEIGHBORS`].
pub(crate) fn create_vpc() -> Result<()> {
    let switch = netns(SWITCH);
    VPC_NEIGHBORS
        .iter()
        .try_for_each(|neighbor| ip(&format!("-n {switch} addr add {neighbor}/32 dev lo")))
}

/// Leads the connections of `client` to a host's reserved IP to its anchor address. The client
/// translates them itself, because the host's replies pass no router.
pub(crate) fn forward_reserved_address(number: u8) -> Result<()> {
    let (reserved, anchor) = (reserved_address(number), anchor_address(number));
    let (client, host) = (netns(CLIENT), address(number));
    ip(&format!("-n {client} route add {anchor} via {host}"))?;
    let rule = format!("-t nat -A OUTPUT -d {reserved} -j DNAT --to {anchor}");
    cmd_in(CLIENT, "iptables").words(&rule).ok().map(drop)
}
