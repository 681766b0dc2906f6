//! A snapshot of the host's devices, addresses and routes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

use super::{HOST_LINK, HOST_LINK_PEER, TUNNEL};
use crate::error::Error;
use crate::netlink::{
    BARRIER_TABLES, Device, DeviceAddress, DeviceKind, Group, Netlink, Route, Table,
};

/// The devices of the host's part.
#[derive(Debug, Clone)]
pub(crate) struct HostDevices {
    /// The tunnel.
    pub tunnel: Device,
    /// The stack's end of the host link.
    pub host_link: Device,
    /// The programs' end of the host link.
    pub host_link_peer: Device,
}

/// Devices, addresses and routes of the host at one moment.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// All devices.
    pub devices: Vec<Device>,
    /// All addresses.
    pub addresses: Vec<DeviceAddress>,
    /// Routes of the main table, in the order of their ranges.
    pub routes: Vec<Route>,
    /// Routes of the other tables.
    pub policy_routes: Vec<Route>,
    /// The [overrides](super::routing) among them, with their source addresses.
    pub overrides: BTreeMap<IpNet, Option<IpAddr>>,
    /// The barriers in each table.
    pub barriers: BTreeSet<(Table, IpNet)>,
}

impl Found {
    /// Reads them from the kernel.
    pub async fn look(netlink: &Netlink) -> Result<Self, Error> {
        let devices = netlink.devices().await?;
        let (mut routes, barriers) = netlink.routes(&devices).await?;
        routes.sort_by_key(|route| route.range);
        let (routes, policy_routes): (Vec<_>, Vec<_>) = routes
            .into_iter()
            .partition(|route| route.table == Table::MAIN);
        let is_override = |route: &&Route| route.table == Table::LOCAL && route.device == HOST_LINK;
        let overrides = policy_routes.iter().filter(is_override);
        Ok(Self {
            overrides: overrides.map(|route| (route.range, route.source)).collect(),
            policy_routes,
            addresses: netlink.addresses().await?,
            routes,
            barriers,
            devices,
        })
    }

    /// The routes of all tables.
    pub fn all_routes(&self) -> impl Iterator<Item = &Route> + Clone {
        self.routes.iter().chain(&self.policy_routes)
    }

    /// The device with this index.
    pub fn by_index(&self, index: u32) -> Option<&Device> {
        self.devices.iter().find(|device| device.index == index)
    }

    /// The device with this name.
    pub fn device(&self, name: &str) -> Option<&Device> {
        self.devices.iter().find(|device| device.name == name)
    }

    pub(super) fn expect(&self, name: &str) -> Result<&Device, Error> {
        self.device(name).ok_or_else(|| Error::Io {
            action: format!("find device {name}"),
            source: std::io::ErrorKind::NotFound.into(),
        })
    }

    /// The devices of the host's part.
    pub fn host_devices(&self) -> Result<HostDevices, Error> {
        Ok(HostDevices {
            tunnel: self.expect(TUNNEL)?.clone(),
            host_link: self.expect(HOST_LINK)?.clone(),
            host_link_peer: self.expect(HOST_LINK_PEER)?.clone(),
        })
    }

    pub(super) fn has_tunnel(&self, port: u16) -> bool {
        let external = true;
        self.device(TUNNEL)
            .is_some_and(|device| device.kind == DeviceKind::Vxlan { port, external })
    }

    pub(super) fn has_host_link(&self) -> bool {
        [HOST_LINK, HOST_LINK_PEER].iter().all(|name| {
            let device = self.device(name);
            device.is_some_and(|device| matches!(device.kind, DeviceKind::Veth { .. }))
        })
    }

    pub(super) fn has_route(&self, range: IpNet, source: IpAddr) -> bool {
        let before = self.routes.partition_point(|route| route.range < range);
        let from = self.routes.iter().skip(before);
        let mut routes = from.take_while(|route| route.range == range);
        routes.any(|route| route.device == HOST_LINK && route.source == Some(source))
    }

    pub(super) fn has_barrier(&self, range: IpNet) -> bool {
        BARRIER_TABLES
            .iter()
            .all(|table| self.barriers.contains(&(*table, range)))
    }

    /// The ranges that orchd offers to routing daemons.
    pub(super) fn announced(&self) -> impl Iterator<Item = IpNet> {
        let is_own = |route: &&Route| route.table == Table::ANNOUNCED && route.device == HOST_LINK;
        self.policy_routes
            .iter()
            .filter(is_own)
            .map(|route| route.range)
    }

    pub(super) fn groups(&self) -> impl Iterator<Item = Group> {
        self.addresses.iter().filter_map(Group::of)
    }

    pub(super) fn has_address(&self, address: IpAddr) -> bool {
        let link = self.device(HOST_LINK).map(|device| device.index);
        let mut addresses = self.addresses.iter();
        addresses.any(|found| found.address == address && Some(found.device) == link)
    }
}
