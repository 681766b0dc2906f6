//! Chooses the address that each new node advertises. No metadata service or outside host is asked.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Result, bail};
use futures_util::future::try_join_all;
use orch_common::address::is_public;

use super::server::{Port, Server};
use crate::provision::{Cluster, Host, MANAGER_PORT, Membership};

/// `typed` is an interface of all hosts, or the address of the first.
pub async fn choose(
    servers: &[Server],
    hosts: &mut [Host],
    cluster: &Cluster,
    typed: Option<&str>,
) -> Result<()> {
    let literal = typed.and_then(|text| text.parse::<IpAddr>().ok());
    let interface = if literal.is_some() { None } else { typed };
    let mut manager = cluster.listeners().first().map(SocketAddr::ip);
    for (index, server) in servers.iter().enumerate() {
        if hosts[index].membership != Membership::Free {
            continue;
        }
        let address = match (server.address(interface, manager).await?, manager) {
            _ if index == 0 && literal.is_some() => {
                refuse_reserved_address(server, &hosts[0], literal).await?;
                literal
            }
            (Some(own), Some(manager)) if interface.is_none() => {
                Some(hosts[index].address_for(own, manager))
            }
            (Some(own), None) if interface.is_none() && index == 0 => {
                Some(of_founder(servers, hosts, own).await?)
            }
            (own, _) => own,
        };
        hosts[index].address = address;
        manager = manager.or(address);
    }
    Ok(())
}

/// The daemon takes a foreign address for that of a NAT only if the host sends from a private one.
/// It would say so only after the installation.
async fn refuse_reserved_address(
    server: &Server,
    host: &Host,
    typed: Option<IpAddr>,
) -> Result<()> {
    if let Some(reserved) = host.nat_address()
        && typed == Some(reserved)
        && let Some(own) = server.address(None, typed).await?
        && is_public(own)
    {
        bail!(
            "{}: {reserved} is only forwarded to this host, which sends from {own}: pass \
             --advertise-addr {own}\nNothing was changed.",
            host.login
        );
    }
    Ok(())
}

/// A first host behind NAT keeps its `own` address if all others reach that, so that the traffic of
/// one cloud network stays in it.
async fn of_founder(servers: &[Server], hosts: &[Host], own: IpAddr) -> Result<IpAddr> {
    if is_public(own) {
        return Ok(own);
    }
    if let Some(public) = servers[0].arrival(own).await?.beside_anchor() {
        return Ok(public);
    }
    let Some(public) = hosts[0].nat_address() else {
        return Ok(own);
    };
    if hosts[1..]
        .iter()
        .any(|host| host.own_addresses.contains(&own))
    {
        return Ok(public);
    }
    let ssh_port = servers[0].ssh_port().await;
    let reaches = async |server: &Server| {
        // The managers' port may not have been opened yet.
        if let Some(port) = ssh_port
            && server.connect((own, port).into()).await? == Port::Open
        {
            return Ok(true);
        }
        anyhow::Ok(server.connect((own, MANAGER_PORT).into()).await? != Port::Filtered)
    };
    let reached = try_join_all(servers[1..].iter().map(reaches)).await?;
    Ok(if reached.contains(&false) {
        public
    } else {
        own
    })
}
