//! How the host's addresses were assigned, which tells its own from floating ones.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::address::{AddressHeaderFlags, AddressMessage};

use super::{Netlink, messages};
use crate::error::Error;

/// Kinds of addresses, from the least to the most likely to be a host's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressKind {
    /// A temporary or deprecated IPv6 address.
    Transient,
    /// A static /32 or /128, which is how keepalived and kube-vip add addresses by default.
    Single,
    /// A static address with a subnet.
    Static,
    /// An address with a lifetime, from DHCP or a router advertisement.
    Leased,
}

/// An address of this host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostAddress {
    /// The address with its prefix length.
    pub subnet: IpNet,
    /// How it was assigned.
    pub kind: AddressKind,
}

/// All addresses in the network namespace of the calling thread.
///
/// # Errors
///
/// When the kernel does not answer.
pub async fn host_addresses() -> Result<BTreeMap<IpAddr, HostAddress>, Error> {
    let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
    let netlink = Netlink::open()?;
    let addresses = netlink.list("list the addresses", &request, parse).await?;
    Ok(addresses.into_iter().collect())
}

fn parse(message: RouteNetlinkMessage) -> Option<(IpAddr, HostAddress)> {
    let RouteNetlinkMessage::NewAddress(message) = message else {
        return None;
    };
    let found = messages::device_address(&message).filter(|found| !found.address.is_multicast())?;
    let subnet = IpNet::new(found.address, message.header.prefix_len).ok()?;
    let kind = if found.transient {
        AddressKind::Transient
    } else if !message.header.flags.contains(AddressHeaderFlags::Permanent) {
        AddressKind::Leased
    } else if subnet.prefix_len() == subnet.max_prefix_len() {
        AddressKind::Single
    } else {
        AddressKind::Static
    };
    Some((found.address, HostAddress { subnet, kind }))
}
