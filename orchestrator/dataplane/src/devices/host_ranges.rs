//! The addresses that this host uses outside of the cluster.

use ipnet::IpNet;

use crate::devices;
use crate::error::Error;
use crate::netlink::Netlink;

/// Ranges in which this host has an address, or to which one of its routing tables has a route,
/// through devices that are not orchd's. Reads the network namespace of the calling thread.
///
/// # Errors
///
/// When the kernel does not answer.
pub async fn host_ranges() -> Result<Vec<IpNet>, Error> {
    let netlink = Netlink::open()?;
    let mut others = netlink.devices().await?;
    others.retain(|device| !devices::is_made_by_orchd(device));
    let addresses = netlink.addresses().await?.into_iter();
    let own = addresses.filter(|address| others.iter().any(|other| other.index == address.device));
    let (mut routes, _) = netlink.routes(&others).await?;
    routes.retain(|route| !route.is_default());
    Ok(own
        .map(|address| IpNet::from(address.address))
        .chain(routes.iter().map(|route| route.range))
        .collect())
}
