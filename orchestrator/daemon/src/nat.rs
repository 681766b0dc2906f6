//! One-to-one NAT: which address of this host a public one stands for, and whether to believe it.
//!
//! An address that the host does not have may as well be a typing error. A join can ask the manager
//! where the connection comes from. Other commands refuse what is implausible, and state the rest.

#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};

use ipnet::Ipv4Net;
use orch_core::cluster::dispatch::Assignment;
use orch_dataplane::DataAddress;
use orchd_link::PORT;
use orchd_link::admission::Source;

use super::LifecycleError;
use super::address::{self, Interfaces};

const SET_ADDRESS: &str = "orchctl swarm set-address --advertise-addr";
const USE_OWN: &str = "Specify one of its addresses with --advertise-addr or --data-path-addr";
const USE_VPN: &str = "Hosts that share a public address need a VPN";

/// How this host would send to an address.
#[derive(Debug, Clone, Copy)]
pub(super) enum Route {
    /// It has no route.
    Missing,
    /// The address is in one of its subnets.
    OnLink,
    /// Through a router, from this source address.
    From(IpAddr),
}

impl Route {
    /// Asks the kernel. Sends nothing.
    pub fn to(target: IpAddr) -> Self {
        let own = nix::ifaddrs::getifaddrs().into_iter().flatten();
        let mut subnets = own.filter_map(|entry| {
            let ip = entry.address?.as_sockaddr_in()?.ip();
            Ipv4Net::with_netmask(ip, entry.netmask?.as_sockaddr_in()?.ip()).ok()
        });
        if let IpAddr::V4(target) = target
            && subnets.any(|subnet| subnet.contains(&target))
        {
            return Self::OnLink;
        }
        address::towards(SocketAddr::new(target, PORT)).map_or(Self::Missing, Self::From)
    }
}

/// Whether an address is in the ranges of RFC 1918 or RFC 6598, which hosts behind NAT have.
fn is_private(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.is_private() || matches!(ip.octets(), [100, 64..128, ..]))
}

fn is_routable_v4(ip: IpAddr) -> bool {
    let IpAddr::V4(ip) = ip else { return false };
    !(ip.is_loopback() || ip.is_link_local() || ip.is_multicast() || ip.is_broadcast())
}

fn foreign(public: IpAddr, reason: &str) -> LifecycleError {
    LifecycleError::BadAddress(format!(
        "{public} is not an address of this host, and {reason}"
    ))
}

/// The address to which NAT translates `public`: a specific `listen` address, or else the source of
/// the `route` to `public`.
pub(super) fn private_address(
    public: IpAddr,
    listen: IpAddr,
    route: Route,
    interfaces: &Interfaces,
) -> Result<IpAddr, LifecycleError> {
    let refuse = |reason: &str| Err(foreign(public, &format!("{reason}. {USE_OWN}")));
    if !is_routable_v4(public) {
        return refuse("only a routable IPv4 address can be that of its NAT");
    }
    let private = match route {
        Route::OnLink => return refuse("cannot be that of its NAT, since it is in a local subnet"),
        _ if !listen.is_unspecified() => listen,
        Route::Missing => return refuse("the host has no route to it"),
        Route::From(source) if is_private(source) => source,
        Route::From(source) => {
            return refuse(&format!(
                "with the public address {source}, it is hardly behind NAT"
            ));
        }
    };
    if !is_routable_v4(private) || !address::is_own("", private, interfaces) {
        let reason = format!(
            "NAT cannot translate it to {private}. Specify the host's private IPv4 address with \
             --listen-addr"
        );
        return Err(foreign(public, &reason));
    }
    Ok(private)
}

/// Where no manager confirms it, takes a foreign address in a private range for a typing error,
/// unless the user has named both sides of the NAT.
pub(super) fn check_unconfirmed(own: DataAddress, listen: IpAddr) -> Result<(), LifecycleError> {
    if own.private.is_some() && is_private(own.advertised) && listen.is_unspecified() {
        let reason = format!(
            "not a public one. {USE_OWN}. If it does belong to a NAT, add --listen-addr {}",
            own.local()
        );
        return Err(foreign(own.advertised, &reason));
    }
    Ok(())
}

/// Refuses a join from behind NAT unless the manager confirms the public address.
pub(super) fn check_join(own: DataAddress, source: Option<&Source>) -> Result<(), LifecycleError> {
    if own.private.is_none() {
        return Ok(());
    }
    let public = own.advertised;
    let reason = match source {
        None => "the manager does not say where it sees this host".to_owned(),
        Some(Source { address, .. }) if *address != public => format!(
            "the manager sees this host at {address}. Join through the manager's public address, \
             or with --advertise-addr {address}"
        ),
        Some(Source {
            node: Some(node), ..
        }) => format!("node {node} already has it. {USE_VPN}"),
        Some(_) => return Ok(()),
    };
    Err(foreign(public, &reason))
}

/// Refuses that the member at `current` moves behind NAT, if its cluster does not allow that.
pub(super) fn check_move(
    current: IpAddr,
    wanted: DataAddress,
    assignment: &Assignment,
) -> Result<(), LifecycleError> {
    if wanted.private.is_none() {
        return Ok(());
    }
    let (public, network) = (wanted.advertised, &assignment.network);
    if public != current && network.peers.contains(&public) && !network.down.contains(&public) {
        return Err(foreign(
            public,
            &format!("another node already has it. {USE_VPN}"),
        ));
    }
    Ok(())
}

/// A warning for a host that joins from behind NAT with its `own` address. The source is not
/// adopted, because it may be a gateway that many hosts share.
pub(super) fn join_warning(
    own: IpAddr,
    source: &Source,
    interfaces: &Interfaces,
) -> Option<String> {
    let seen = source.address;
    if seen == own || !is_routable_v4(seen) || address::is_own("", seen, interfaces) {
        return None;
    }
    let mut command = format!("{SET_ADDRESS} {seen}");
    if is_private(seen) {
        command = format!("{command} --listen-addr {own}");
    }
    let advice = match source.node {
        Some(_) => USE_VPN.to_owned(),
        None => format!("{USE_VPN}. If it is this host's alone, run: {command}"),
    };
    Some(format!(
        "The manager sees this host at {seen}, so other nodes may not reach it at {own}. {advice}"
    ))
}

/// What a node behind NAT assumes.
pub(super) fn assumption(own: DataAddress) -> Option<String> {
    let (public, private) = (own.advertised, own.private?);
    Some(format!(
        "{public} is not an address of this host. Assuming that one-to-one NAT translates it to \
         {private}"
    ))
}

/// Advice for a silent tunnel between a private and a public address, to be followed by the advice
/// about firewalls.
pub(super) fn tunnel_advice(own: IpAddr, peer: IpAddr) -> Option<String> {
    let (private, place) = match (is_private(own), is_private(peer)) {
        (true, false) => (own, "here"),
        (false, true) => (peer, "there"),
        _ => return None,
    };
    Some(format!(
        "if {private} is behind NAT, run `{SET_ADDRESS} PUBLIC_IP` {place}; otherwise "
    ))
}
