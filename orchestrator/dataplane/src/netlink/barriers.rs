//! Barriers: routes that refuse the packets for a range unless another route takes them.
//!
//! The host's own route to an encrypted network can be missing, for example after a boot. Packets
//! of its processes would then leave in plain text by the default route. A barrier belongs to no
//! device, so it can exist before the devices do, and it stays when they are removed.

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol, RouteType};

use super::Netlink;
use super::routes::{Table, is_no_route, range};
use crate::error::Error;

/// The metric by which barriers are recognised. It is so high that other routes to a range win.
const METRIC: u32 = u32::from_be_bytes(*b"orch");
/// Each barrier is in both tables that have orchd's routes.
pub(crate) const BARRIER_TABLES: [Table; 2] = [Table::LOCAL, Table::MAIN];

impl Netlink {
    /// Adds the barrier for a range; one that exists is fine.
    pub async fn add_barrier(&self, range: IpNet) -> Result<(), Error> {
        let action = format!("add the route \"unreachable {range}\"");
        for table in BARRIER_TABLES {
            let route = barrier(table, range).map_err(Error::io(&action))?;
            let request = self.handle.route().add(route).replace();
            request.execute().await.map_err(Error::netlink(&action))?;
        }
        Ok(())
    }

    /// Removes the barrier for a range; one that does not exist is fine.
    pub async fn remove_barrier(&self, range: IpNet) -> Result<(), Error> {
        let action = format!("remove the route \"unreachable {range}\"");
        for table in BARRIER_TABLES {
            let route = barrier(table, range).map_err(Error::io(&action))?;
            match self.handle.route().del(route).execute().await {
                Err(error) if is_no_route(&error) => {}
                done => done.map_err(Error::netlink(&action))?,
            }
        }
        Ok(())
    }
}

fn barrier(table: Table, range: IpNet) -> io::Result<RouteMessage> {
    let route = RouteMessageBuilder::<IpAddr>::new()
        .table_id(table.0)
        .kind(RouteType::Unreachable)
        // systemd-networkd removes unknown routes of all other protocols when it sets up a device
        // (`ManageForeignRoutes` in networkd.conf(5)).
        .protocol(RouteProtocol::Kernel)
        .priority(METRIC)
        .destination_prefix(range.network(), range.prefix_len());
    Ok(route.map_err(io::Error::other)?.build())
}

/// The range of a route, if it is a barrier.
pub(super) fn barred_range(route: &RouteMessage) -> Option<IpNet> {
    let is_barrier = route.header.kind == RouteType::Unreachable
        && BARRIER_TABLES.contains(&Table::of(route))
        && route.attributes.contains(&RouteAttribute::Priority(METRIC));
    range(route).filter(|_| is_barrier)
}
