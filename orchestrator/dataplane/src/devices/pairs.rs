//! The veth pairs of containers' endpoints.

use std::collections::{BTreeMap, BTreeSet};

use orch_ebpf_common::MacAddress;
use rtnetlink::packet_route::link::{InfoData, InfoVeth};
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVeth};

use super::is_made_by_orchd;
use super::sysctl::Sysctl;
use crate::attachment::{self, Attachment};
use crate::error::Error;
use crate::netlink::{Device, Netlink};

/// Link-layer address of a container's end until an endpoint gets it.
const SPARE_ADDRESS: [u8; 6] = [0x02, b'o', b'r', b'c', b'h', 0x02];

/// A veth pair that waits for an endpoint, both ends down.
#[derive(Debug)]
pub(crate) struct SparePair {
    /// The host's end.
    pub host: Device,
    /// Index of the container's end.
    container: u32,
}

/// Creates a veth pair that waits for an endpoint.
pub(crate) async fn add_spare(netlink: &Netlink) -> Result<SparePair, Error> {
    let (host, container) = attachment::spare_devices();
    // A pair that was left half made would block all later ones.
    netlink.delete_named(&host).await?;
    // With a fixed address from the beginning: udev replaces random ones by its own
    // (`MACAddressPolicy=`), maybe only after the endpoint has got its address.
    let peer = LinkMessageBuilder::<LinkUnspec>::new()
        .name(container.clone())
        .address(SPARE_ADDRESS.to_vec())
        .build();
    let pair = LinkMessageBuilder::<LinkVeth>::new(&host, "")
        .address(MacAddress::GATEWAY.0.to_vec())
        .set_info_data(InfoData::Veth(InfoVeth::Peer(peer)))
        .build();
    netlink.add(&host, pair).await?;
    Ok(SparePair {
        host: netlink.expect_device(&host).await?,
        container: netlink.expect_device(&container).await?.index,
    })
}

/// Assigns a spare pair to an attachment, still down. Returns the host's end.
pub(crate) async fn dedicate(
    netlink: &Netlink,
    pair: SparePair,
    attachment: &Attachment,
    mtu: u32,
) -> Result<Device, Error> {
    let (host, container) = (attachment.host_device(), attachment.container_device());
    let inner = LinkUnspec::new_with_index(pair.container)
        .name(container.clone())
        .mtu(mtu)
        .address(attachment.mac.to_vec())
        .build();
    netlink.change(&container, inner).await?;
    // The alias of the host's end describes the attachment.
    let outer = LinkUnspec::new_with_index(pair.host.index)
        .name(host.clone())
        .mtu(mtu)
        .alias(attachment.alias())
        .build();
    netlink.change(&host, outer).await?;
    Sysctl {
        family: "ipv6",
        device: &host,
        key: "disable_ipv6",
        value: "1",
    }
    .set()?;
    Ok(Device {
        name: host,
        ..pair.host
    })
}

/// Reads the attachments from the devices, by the index of the host's end. Removes pairs without an
/// endpoint, which an earlier daemon kept ready or left half made. Keeps a pair whose alias cannot
/// be read: a container may have its other end.
///
/// The devices `known` to an earlier daemon are looked up one by one if the list lacks them.
pub(crate) async fn attachments(
    netlink: &Netlink,
    known: impl Iterator<Item = &u32>,
) -> Result<BTreeMap<u32, Attachment>, Error> {
    let mut attachments = BTreeMap::new();
    let mut devices = netlink.devices().await?;
    let listed: BTreeSet<u32> = devices.iter().map(|device| device.index).collect();
    for index in known.filter(|index| !listed.contains(index)) {
        devices.extend(netlink.device_at(*index).await?);
    }
    for device in devices {
        if !(attachment::is_host_end(&device.name) && is_made_by_orchd(&device)) {
            continue;
        }
        let Some(alias) = &device.alias else {
            tracing::debug!(device = device.name, "removing an unused veth pair");
            netlink.delete(device.index).await?;
            continue;
        };
        match Attachment::from_alias(alias) {
            Some(attachment) => {
                attachments.insert(device.index, attachment);
            }
            None => tracing::warn!(
                device = device.name,
                alias,
                "cannot read which endpoint this device belongs to; leaving it alone"
            ),
        }
    }
    Ok(attachments)
}
