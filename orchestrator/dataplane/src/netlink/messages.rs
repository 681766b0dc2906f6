//! Converts the kernel's messages about devices and addresses to this crate's types.

use rtnetlink::packet_route::address::{
    AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope,
};
use rtnetlink::packet_route::link::{
    InfoData, InfoKind, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo, LinkLayerType, LinkMessage,
};

use super::{Device, DeviceAddress, DeviceKind};

/// Whether a device can send to the other end of its link.
pub(super) fn is_connected(message: &LinkMessage) -> bool {
    message.header.flags.contains(LinkFlags::LowerUp)
}

/// The number of the network namespace that has the other end of a device's link; `None` if that is
/// the device's own namespace. The kernel gives a namespace its number when it reports the device.
pub(super) fn peer_namespace(message: &LinkMessage) -> Option<i32> {
    message.attributes.iter().find_map(|attribute| {
        let LinkAttribute::LinkNetNsId(number) = attribute else {
            return None;
        };
        // It is negative if the namespace is being removed.
        (*number >= 0).then_some(*number)
    })
}

impl From<&LinkMessage> for Device {
    fn from(message: &LinkMessage) -> Self {
        let mut device = Self {
            index: message.header.index,
            name: String::new(),
            up: message.header.flags.contains(LinkFlags::Up),
            carrier: is_connected(message),
            loopback: message.header.flags.contains(LinkFlags::Loopback),
            ethernet: message.header.link_layer_type == LinkLayerType::Ether,
            mtu: 0,
            mac: [0; 6],
            alias: None,
            has_master: false,
            parent: None,
            kind: DeviceKind::Other,
        };
        let mut link = None;
        let mut foreign = false;
        let mut info: &[LinkInfo] = &[];
        for attribute in &message.attributes {
            if let LinkAttribute::IfName(name) = attribute {
                device.name.clone_from(name);
            } else if let LinkAttribute::Mtu(mtu) = attribute {
                device.mtu = *mtu;
            } else if let LinkAttribute::Address(mac) = attribute {
                device.mac = mac.as_slice().try_into().unwrap_or_default();
            } else if let LinkAttribute::IfAlias(alias) = attribute {
                device.alias = Some(alias.clone());
            } else if let LinkAttribute::Controller(_) = attribute {
                device.has_master = true;
            } else if let LinkAttribute::Link(index) = attribute {
                link = Some(*index);
            } else if let LinkAttribute::LinkNetNsId(_) = attribute {
                foreign = true;
            } else if let LinkAttribute::LinkInfo(infos) = attribute {
                info = infos;
            }
        }
        let link = link.filter(|_| !foreign);
        device.kind = kind(info, link);
        device.parent = link.filter(|_| shares_packets(info));
        device
    }
}

/// Whether the device below gets the same packets first, without a mark such as a VLAN's.
fn shares_packets(info: &[LinkInfo]) -> bool {
    info.iter()
        .any(|info| matches!(info, LinkInfo::Kind(InfoKind::MacVlan | InfoKind::IpVlan)))
}

fn kind(info: &[LinkInfo], peer: Option<u32>) -> DeviceKind {
    for info in info {
        if let LinkInfo::Data(InfoData::Vxlan(settings)) = info {
            return vxlan(settings);
        }
        if let LinkInfo::Kind(InfoKind::Veth) = info {
            return DeviceKind::Veth { peer };
        }
        if let LinkInfo::Kind(InfoKind::Wireguard) = info {
            return DeviceKind::WireGuard;
        }
        if let LinkInfo::Kind(InfoKind::GreTap | InfoKind::GreTap6 | InfoKind::Geneve) = info {
            return DeviceKind::Tunnel;
        }
    }
    DeviceKind::Other
}

fn vxlan(settings: &[InfoVxlan]) -> DeviceKind {
    let (mut port, mut external) = (0, false);
    for setting in settings {
        if let InfoVxlan::Port(value) = setting {
            port = *value;
        } else if let InfoVxlan::CollectMetadata(value) = setting {
            external = *value;
        }
    }
    DeviceKind::Vxlan { port, external }
}

pub(super) fn device_address(message: &AddressMessage) -> Option<DeviceAddress> {
    let (mut local, mut remote) = (None, None);
    for attribute in &message.attributes {
        if let AddressAttribute::Local(address) = attribute {
            local = Some(*address);
        } else if let AddressAttribute::Address(address) = attribute {
            remote = Some(*address);
        }
    }
    // A point-to-point link has both, and the local one is this host's.
    let address = local.or(remote)?;
    let has = |flag| message.header.flags.contains(flag);
    // The kernel has one flag for IPv6's temporary addresses and for IPv4's secondary ones.
    let goes = has(AddressHeaderFlags::Secondary) || has(AddressHeaderFlags::Deprecated);
    Some(DeviceAddress {
        device: message.header.index,
        address,
        prefix_len: message.header.prefix_len,
        global: message.header.scope == AddressScope::Universe,
        tentative: has(AddressHeaderFlags::Tentative) || has(AddressHeaderFlags::Dadfailed),
        transient: address.is_ipv6() && goes,
    })
}
