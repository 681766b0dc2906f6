//! In a Compose project's network, the gateway's address stands for the host.

use orch_ebpf_common::headers::{TCP, UDP};
use orch_ebpf_common::{FlowKey, Network, Subnet, dns};

use crate::state::maps;

/// Whether a task's packets with this key, to an address of this subnet, go to the host. Not
/// inlined, to save stack.
#[inline(never)]
pub fn leads_to_host(key: &FlowKey, subnet: &Subnet) -> bool {
    let port = key.destination_port;
    key.destination.is(&subnet.gateway)
        && matches!(key.protocol, TCP | UDP)
        && !(port == dns::PORT || port == dns::LED_PORT || port == dns::CHALLENGE_PORT)
        && maps::network(&key.vni).is_some_and(|it| {
            it.flags & (Network::GATEWAY_IS_HOST | Network::INTERNAL) == Network::GATEWAY_IS_HOST
        })
}
