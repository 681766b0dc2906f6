//! Deals with lost hosts. A host is lost if the cluster's managers have given it up, and if it does
//! not answer this host either.
//!
//! The loader removes the tasks of a lost host from the map `ENDPOINTS`. So packets to these tasks
//! are refused, like packets to any address without a task. Only packets to processes of the lost
//! host itself remain to be refused here.

use orch_ebpf_common::{Delivery, Flow, PEER_LOST};

use crate::state::maps;

/// Whether the packets of a flow are replies to the address of a lost host itself, such as to a
/// process that runs there outside of any container. Replies to an outside client that entered the
/// cluster through the lost host do not count: that client's next packet may come through another
/// host.
#[inline(always)]
pub fn has_client_of(flow: &Flow) -> bool {
    // Before Linux 6.2, the verifier accepts a map's key only if it lies on the stack, in a packet
    // or in a map. So the address is copied to the stack.
    let node = flow.node;
    flow.delivery == Delivery::Tunnel as u8
        && flow.destination == node
        && maps::peer(&node).is_some_and(|state| *state == PEER_LOST)
}
