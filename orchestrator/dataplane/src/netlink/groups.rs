//! Memberships in IPv6 multicast groups that outlast the daemon: `ip address add ... autojoin`.
//!
//! Without one, network cards and switches with MLD snooping hide the neighbor solicitations for a
//! floating IP.

use std::fs;
use std::net::{IpAddr, Ipv6Addr};

use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::address::{AddressAttribute, AddressFlags, AddressMessage};

use super::{DeviceAddress, Netlink};
use crate::error::Error;

/// A device's membership in a solicited-node group (RFC 4291 section 2.7.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Group {
    /// Index of the device.
    pub device: u32,
    pub address: Ipv6Addr,
}

impl Group {
    /// The group to which solicitations for `target` go.
    pub fn soliciting(device: u32, target: Ipv6Addr) -> Self {
        const PREFIX: u128 = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits();
        let address = Ipv6Addr::from_bits(PREFIX | (target.to_bits() & 0xff_ffff));
        Self { device, address }
    }

    /// The membership that an entry in the list of addresses stands for, if it is one.
    pub fn of(found: &DeviceAddress) -> Option<Self> {
        let IpAddr::V6(address) = found.address else {
            return None;
        };
        Some(Self::soliciting(found.device, address)).filter(|group| group.address == address)
    }

    /// Whether the device is a member, with or without an entry in the list of addresses. A device
    /// that goes down loses the entry but stays a member, and the kernel refuses to add it again.
    pub fn is_joined(self) -> bool {
        let (device, address) = (
            self.device.to_string(),
            format!("{:032x}", self.address.to_bits()),
        );
        // Without the file, the attempt to join reports what is wrong.
        let table = fs::read_to_string("/proc/thread-self/net/igmp6").unwrap_or_default();
        table.lines().any(|line| {
            let mut columns = line.split_whitespace();
            columns.next() == Some(&device) && columns.nth(1) == Some(&address)
        })
    }

    fn message(self) -> AddressMessage {
        let mut message = AddressMessage::default();
        message.header.family = AddressFamily::Inet6;
        message.header.index = self.device;
        message.header.prefix_len = 128;
        let flags = AddressFlags::Mcautojoin | AddressFlags::Nodad | AddressFlags::Noprefixroute;
        message.attributes = vec![
            AddressAttribute::Local(self.address.into()),
            AddressAttribute::Flags(flags),
        ];
        message
    }
}

impl Netlink {
    /// Joins a group.
    pub async fn join(&self, group: Group) -> Result<(), Error> {
        let mut request = self
            .handle
            .address()
            .add(group.device, group.address.into(), 128);
        *request.message_mut() = group.message();
        let action = format!("join group {} on device {}", group.address, group.device);
        request.execute().await.map_err(Error::netlink(action))
    }

    /// Leaves a group.
    pub async fn leave(&self, group: Group) -> Result<(), Error> {
        let request = self.handle.address().del(group.message());
        let action = format!("leave group {} on device {}", group.address, group.device);
        request.execute().await.map_err(Error::netlink(action))
    }
}
