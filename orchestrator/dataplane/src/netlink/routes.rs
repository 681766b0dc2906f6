//! The routing table.

use std::collections::BTreeSet;
use std::convert::identity;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use futures_util::TryStreamExt as _;
use ipnet::IpNet;
use rtnetlink::packet_core::ErrorMessage;
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteScope, RouteType,
    RouteVia,
};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::{RouteAddRequest, RouteMessageBuilder};

use super::barriers::barred_range;
use super::{Device, Netlink};
use crate::error::Error;

/// The number of a routing table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Table(pub u32);

impl Table {
    /// The table that `ip route` shows.
    pub const MAIN: Self = Self(254);
    /// The table that the kernel's first routing rule selects.
    pub const LOCAL: Self = Self(255);
    /// The table from which routing daemons read floating IPs. No rule selects it. The number is
    /// BGP's port, and below 253, as FRR requires.
    pub const ANNOUNCED: Self = Self(179);

    pub(super) fn of(message: &RouteMessage) -> Self {
        // The header has room for numbers up to 255 only.
        let number = message.attributes.iter().find_map(|attribute| {
            let RouteAttribute::Table(number) = attribute else {
                return None;
            };
            Some(*number)
        });
        Self(number.unwrap_or(message.header.table.into()))
    }
}

/// A range of addresses, and the device for packets to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Route {
    /// The range.
    pub range: IpNet,
    /// Name of the device.
    pub device: String,
    /// The source address that packets to the range have by default.
    pub source: Option<IpAddr>,
    /// The routing table that it is in.
    pub table: Table,
    /// Largest packet in bytes, if the route limits it.
    pub mtu: Option<u32>,
}

impl Route {
    /// Whether it is a default route or part of one. VPNs override the default route with ranges
    /// such as `0.0.0.0/1` and `fc00::/7`, which are wider than any real network.
    pub fn is_default(&self) -> bool {
        self.range.prefix_len() < 8
    }
}

/// How the kernel would send packets to an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Way {
    /// The device.
    pub device: u32,
    /// The router that packets go to first, if the address is not on the device's own link.
    pub router: Option<IpAddr>,
    /// Largest packet in bytes, if the route or a router on the way limits it.
    pub mtu: Option<u32>,
    /// The devices of all ways between which the kernel divides the conversations; empty if it does
    /// not name them.
    pub devices: Vec<u32>,
    /// The range of the route, if it is in the main table.
    pub range: Option<IpNet>,
}

impl Netlink {
    /// How the kernel would send packets from `source` to `target`, by its rules and all tables;
    /// `None` without a route. If the host does not have the source address, any will do.
    pub async fn way_to(&self, target: IpAddr, source: IpAddr) -> Result<Option<Way>, Error> {
        let source = Some(source).filter(|source| source.is_ipv4() == target.is_ipv4());
        for source in [source, None] {
            let answer = self.ask_route(target, source, RouteFlags::empty()).await?;
            let Some(way) = answer.as_ref().and_then(way) else {
                continue;
            };
            // Only the table's own entry has all ways, its range and its table.
            let flags = RouteFlags::FibMatch | RouteFlags::LookupTable;
            let entry = self.ask_route(target, source, flags).await?;
            return Ok(Some(match &entry {
                Some(entry) => way.of_entry(entry, target),
                None => way,
            }));
        }
        Ok(None)
    }

    async fn ask_route(
        &self,
        target: IpAddr,
        source: Option<IpAddr>,
        flags: RouteFlags,
    ) -> Result<Option<RouteMessage>, Error> {
        let action = format!("look up the route to {target}");
        let whole = IpNet::from(target).prefix_len();
        let failed = |error| Error::io(&action)(io::Error::other(error));
        let mut question = RouteMessageBuilder::<IpAddr>::new()
            .destination_prefix(target, whole)
            .map_err(failed)?;
        if let Some(source) = source {
            question = question.source_prefix(source, whole).map_err(failed)?;
        }
        let mut question = question.build();
        question.header.flags = flags;
        let mut answer = Box::pin(self.handle.route().get(question).execute());
        match answer.try_next().await {
            Ok(message) => Ok(message),
            // Each kind of route that refuses packets has its own error.
            Err(rtnetlink::Error::NetlinkError(_)) => Ok(None),
            Err(source) => Err(Error::Netlink { action, source }),
        }
    }

    /// Adds a route for `range` to the link of `device`, with `source` as the host's address.
    /// Replaces an existing route for that range.
    pub async fn route(
        &self,
        table: Table,
        range: IpNet,
        device: &Device,
        source: IpAddr,
    ) -> Result<(), Error> {
        self.add_route((table, range, device, source), RouteAddRequest::replace)
            .await
    }

    /// Like [`Self::route`] for the main table, but fails if the range has a route already.
    pub async fn new_route(
        &self,
        range: IpNet,
        device: &Device,
        source: IpAddr,
    ) -> Result<(), Error> {
        self.add_route((Table::MAIN, range, device, source), identity)
            .await
    }

    async fn add_route(
        &self,
        (table, range, device, source): (Table, IpNet, &Device, IpAddr),
        with_flags: fn(RouteAddRequest) -> RouteAddRequest,
    ) -> Result<(), Error> {
        let action = format!("route {range} to device {} from {source}", device.name);
        let route = RouteMessageBuilder::<IpAddr>::new()
            .table_id(table.0)
            .output_interface(device.index)
            .scope(RouteScope::Link)
            .destination_prefix(range.network(), range.prefix_len())
            .and_then(|route| route.pref_source(source))
            .map_err(|error| Error::io(&action)(io::Error::other(error)))?
            .build();
        let request = with_flags(self.handle.route().add(route));
        request.execute().await.map_err(Error::netlink(action))
    }

    /// Removes the route for a range to a device; one that does not exist is fine.
    pub async fn unroute(&self, table: Table, range: IpNet, device: &Device) -> Result<(), Error> {
        let action = format!("remove the route of {range} to device {}", device.name);
        let route = RouteMessageBuilder::<IpAddr>::new()
            .table_id(table.0)
            .output_interface(device.index)
            .scope(RouteScope::Link)
            .destination_prefix(range.network(), range.prefix_len())
            .map_err(|error| Error::io(&action)(io::Error::other(error)))?
            .build();
        match self.handle.route().del(route).execute().await {
            Err(error) if is_no_route(&error) => Ok(()),
            done => done.map_err(Error::netlink(action)),
        }
    }

    /// The routes of all tables and both families that lead to one of `devices`. Also returns the
    /// [barriers](super::barriers).
    pub async fn routes(
        &self,
        devices: &[Device],
    ) -> Result<(Vec<Route>, BTreeSet<(Table, IpNet)>), Error> {
        let messages = self.route_messages().await?;
        let barrier = |message| Some((Table::of(message), barred_range(message)?));
        let barriers = messages.iter().filter_map(barrier).collect();
        Ok((routes_to(devices, &messages), barriers))
    }

    async fn route_messages(&self) -> Result<Vec<RouteMessage>, Error> {
        let mut messages = Vec::new();
        for question in [
            RouteMessageBuilder::<Ipv4Addr>::new().build(),
            RouteMessageBuilder::<Ipv6Addr>::new().build(),
        ] {
            let question = RouteNetlinkMessage::GetRoute(question);
            let route = |answer| {
                let RouteNetlinkMessage::NewRoute(message) = answer else {
                    return None;
                };
                Some(message)
            };
            messages.extend(self.list("list the routes", &question, route).await?);
        }
        Ok(messages)
    }
}

fn routes_to(devices: &[Device], messages: &[RouteMessage]) -> Vec<Route> {
    let device = |index| devices.iter().find(|device| device.index == index);
    let unicast = |message: &&RouteMessage| message.header.kind == RouteType::Unicast;
    let mut routes = Vec::new();
    for message in messages.iter().filter(unicast) {
        let ways = devices_of(message).into_iter();
        routes.extend(ways.filter_map(|index| {
            Some(Route {
                range: range(message)?,
                device: device(index)?.name.clone(),
                source: preferred_source(message),
                table: Table::of(message),
                mtu: mtu(message),
            })
        }));
    }
    routes
}

impl Way {
    /// With what the table's entry says about it.
    fn of_entry(self, entry: &RouteMessage, target: IpAddr) -> Self {
        let range = IpNet::new(target, entry.header.destination_prefix_length);
        let range = range.ok().filter(|_| Table::of(entry) == Table::MAIN);
        Self {
            devices: devices_of(entry),
            range: range.map(|range| range.trunc()),
            ..self
        }
    }

    /// Whether it is one of several ways, between which the kernel divides the conversations.
    pub fn is_shared(&self) -> bool {
        self.devices.len() > 1
    }
}

fn way(message: &RouteMessage) -> Option<Way> {
    let mut router = None;
    for attribute in &message.attributes {
        if let RouteAttribute::Gateway(address) = attribute {
            router = ip(address);
        } else if let RouteAttribute::Via(RouteVia::Inet6(address)) = attribute {
            router = Some(IpAddr::from(*address));
        }
    }
    let devices = devices_of(message);
    Some(Way {
        device: *devices.first()?,
        router,
        mtu: mtu(message),
        devices,
        range: None,
    })
}

fn mtu(message: &RouteMessage) -> Option<u32> {
    let metrics = message.attributes.iter().filter_map(|attribute| {
        let RouteAttribute::Metrics(metrics) = attribute else {
            return None;
        };
        Some(metrics)
    });
    metrics.flatten().find_map(|metric| {
        let RouteMetric::Mtu(mtu) = metric else {
            return None;
        };
        Some(*mtu)
    })
}

/// The devices of a route; several if it has several ways.
fn devices_of(message: &RouteMessage) -> Vec<u32> {
    let mut devices = Vec::new();
    for attribute in &message.attributes {
        if let RouteAttribute::Oif(index) = attribute {
            devices.push(*index);
        } else if let RouteAttribute::MultiPath(ways) = attribute {
            devices.extend(ways.iter().map(|way| way.interface_index));
        }
    }
    devices
}

/// The range of a route. That of a default route has no address.
pub(super) fn range(message: &RouteMessage) -> Option<IpNet> {
    let address = message.attributes.iter().find_map(|attribute| {
        let RouteAttribute::Destination(address) = attribute else {
            return None;
        };
        ip(address)
    });
    let any: IpAddr = if message.header.address_family == AddressFamily::Inet {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let bits = message.header.destination_prefix_length;
    IpNet::new(address.unwrap_or(any), bits).ok()
}

fn preferred_source(message: &RouteMessage) -> Option<IpAddr> {
    message.attributes.iter().find_map(|attribute| {
        let RouteAttribute::PrefSource(address) = attribute else {
            return None;
        };
        ip(address)
    })
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(v4) => Some(IpAddr::from(*v4)),
        RouteAddress::Inet6(v6) => Some(IpAddr::from(*v6)),
        RouteAddress::Mpls(_) | RouteAddress::Other(_) | _ => None,
    }
}

/// Whether the kernel said that there is no such route.
pub(super) fn is_no_route(error: &rtnetlink::Error) -> bool {
    matches!(error, rtnetlink::Error::NetlinkError(ErrorMessage { code: Some(code), .. })
        if code.get() == -libc::ESRCH)
}
