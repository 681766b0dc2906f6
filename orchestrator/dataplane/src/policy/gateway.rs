//! Which packets to a network's gateway go to the host, as in `route/gateway.rs` of the programs.

use std::net::IpAddr;

use orch_core::networking::network::policy::Traffic;
use orch_core::networking::network::{DesiredNetwork, Protocol, Vni};
use orch_ebpf_common::dns;

/// Whether a task's traffic to this address goes to its host. For policy, that is the outside.
pub(crate) fn leads_to_host(
    desired: &DesiredNetwork,
    vni: Vni,
    address: IpAddr,
    traffic: Traffic,
) -> bool {
    let Traffic::Port(Protocol::Tcp | Protocol::Udp, port) = traffic else {
        return false;
    };
    let own = [dns::PORT, dns::LED_PORT, dns::CHALLENGE_PORT];
    !own.iter().any(|own| own.get() == port)
        && desired.networks.get(&vni).is_some_and(|network| {
            network.gateway_is_host
                && !network.internal
                && network.subnets.iter().any(|it| it.gateway == address)
        })
}
