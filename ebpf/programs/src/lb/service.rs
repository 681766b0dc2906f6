//! Handles packets to frontends, that is, to services' virtual addresses and to published ports.

use orch_ebpf_common::{
    Address, Delivery, DropReason, Endpoint, EndpointKey, Flow, Frontend, FrontendKey, Origin,
    Phase, Tag,
};

use crate::conntrack::floating;
use crate::lb::refusal::{can_be_served, count_refused, refuse};
use crate::lb::{backend, hold};
use crate::parse::packet::{Kind, Packet};
use crate::policy::clients;
use crate::route::decision::{ECHOED, EXPIRED, HOLD, HOST_UNREACHABLE, OPEN, Outcome, verdict};
use crate::route::{deliver, egress, hop};
use crate::state::maps;
use crate::state::scratch::{Scratch, copy};
use crate::state::shared::Shared;

/// The first port of Linux's default ephemeral range. A socket that does not ask for a particular
/// port gets one from this range.
const EPHEMERAL: u16 = 32768;

/// Decides what happens to a packet without a flow that goes to a service's virtual address.
/// Usually chooses a backend, prepares `scratch.forward` and returns [`OPEN`]; replies will be
/// delivered as `scratch.reply_path` says. Returns [`REFUSED`] if there is no backend, or if a TCP
/// or SCTP packet does not open a connection. For a ping, returns [`ECHOED`], or
/// [`HOST_UNREACHABLE`] if there is no backend.
///
/// If the address is a retired one and its task is still known, packets that do not begin a
/// conversation are delivered to that task instead.
#[inline(always)]
pub fn virtual_address(packet: &Packet, scratch: &mut Scratch, frontend: &Frontend) -> i32 {
    if frontend.flags & Frontend::RETIRED != 0
        && let Some(task) = retired_task(packet, scratch)
    {
        return verdict(deliver::unchanged(packet, scratch.key.vni, task));
    }
    balance(packet, scratch, frontend)
}

/// The task that had a retired address, if the packet continues a conversation with it.
#[inline(never)]
fn retired_task(packet: &Packet, scratch: &Scratch) -> Option<&'static Endpoint> {
    let (vni, address) = (scratch.key.vni, scratch.key.destination);
    maps::endpoint(&EndpointKey { vni, address }).filter(|_| !begins(packet))
}

#[inline(never)]
fn balance(packet: &Packet, scratch: &mut Scratch, frontend: &Frontend) -> i32 {
    verdict(try_balance(packet, scratch, frontend))
}

#[inline(always)]
fn try_balance(packet: &Packet, scratch: &mut Scratch, frontend: &Frontend) -> Outcome {
    let key = &scratch.key;
    if packet.kind == Kind::EchoRequest {
        return Ok(if frontend.count > 0 {
            ECHOED
        } else {
            HOST_UNREACHABLE
        });
    }
    can_be_served(packet)?;
    let within = matches!(packet.kind, Kind::Tcp | Kind::Sctp) && !packet.opens();
    scratch.frontend = FrontendKey::vip(key.vni, key.destination);
    scratch.client = key.source;
    if hold::applies(packet, frontend) {
        return Ok(HOLD);
    }
    if within || !backend::choose(packet, scratch, frontend)? {
        return refuse(packet, scratch, frontend.service);
    }
    forward(scratch, frontend, Origin::Vip);
    if scratch.backend.address == scratch.key.source && scratch.backend.vni == scratch.key.vni {
        // The task that is the client was also chosen as the backend. It would reject packets that
        // have its own address as their source. So the source becomes the virtual address.
        scratch.forward.source = scratch.key.destination;
    }
    Ok(OPEN)
}

/// Whether a packet begins a conversation: it opens a TCP or SCTP connection, or is an echo
/// request. For UDP, this is a guess. A datagram counts as a reply if it goes from a port below
/// [`EPHEMERAL`] to a port from [`EPHEMERAL`] on, and otherwise as a beginning.
#[inline(always)]
fn begins(packet: &Packet) -> bool {
    match packet.kind {
        Kind::Tcp | Kind::Sctp => packet.opens(),
        Kind::Udp => {
            packet.source_port.get() >= EPHEMERAL || packet.destination_port.get() < EPHEMERAL
        }
        kind => kind == Kind::EchoRequest,
    }
}

/// Decides what happens to a packet to the published port `scratch.frontend` of this host. Chooses
/// a backend, prepares `scratch.forward` and returns [`OPEN`]; replies will be delivered as
/// `scratch.reply_path` says. Returns [`REFUSED`] if there is no backend, and a reason to drop the
/// packet if the port does not accept this client.
#[inline(never)]
pub fn published(packet: &Packet, scratch: &mut Scratch) -> i32 {
    verdict(try_published(packet, scratch))
}

#[inline(always)]
fn try_published(packet: &Packet, scratch: &mut Scratch) -> Outcome {
    let Some(frontend) = maps::frontend(&scratch.frontend) else {
        // The port was still published when the program looked it up for this packet, but has been
        // removed since. So the packet is refused, without a count for any service.
        return refuse(packet, scratch, 0);
    };
    can_be_served(packet)?;
    let is_hidden = scratch.reply_path.hides_client;
    copy(&mut scratch.client, &scratch.key.source);
    if is_hidden && !egress::hide_client(packet.config, packet.ip.is_v4, &mut scratch.client) {
        return Err(DropReason::NoSourceAddress);
    }
    let is_outside = scratch.reply_path.delivery == Delivery::Uplink as u8 && !is_hidden;
    clients::admit(packet, scratch, frontend, is_outside)
        .inspect_err(|_| count_refused(frontend.service))?;
    // Before a backend is chosen, which would be ejected for not answering what it never got.
    if packet.is_of_outside() && hop::is_last(packet) {
        return Ok(EXPIRED);
    }
    if hold::applies(packet, frontend) {
        return Ok(HOLD);
    }
    let is_mid_stream = packet.is_stateful() && !packet.opens();
    let is_known = is_mid_stream && keep_backend(scratch);
    if !is_known && !backend::choose(packet, scratch, frontend)? {
        // The connection may be one of a draining task.
        if is_mid_stream && is_outside && floating::is_learning(scratch.floating) {
            return Ok(aya_ebpf::bindings::TC_ACT_SHOT);
        }
        return refuse(packet, scratch, frontend.service);
    }
    forward(scratch, frontend, Origin::Published);
    if is_known {
        scratch.forward.phase = scratch.held.phase.max(Phase::Established as u8);
    }
    let is_v4 = packet.ip.is_v4;
    // If the client and the backend have addresses of different families, the backend cannot see
    // the client's address. So an address of this host replaces it.
    let crosses = scratch.backend.address.is_v4() != is_v4;
    copy(&mut scratch.forward.source, &scratch.client);
    if crosses && !egress::hide_client(packet.config, !is_v4, &mut scratch.forward.source) {
        return Err(DropReason::NoSourceAddress);
    }
    if scratch.frontend.address != Address::any(is_v4) {
        scratch.forward.flags |= Flow::ONE_ADDRESS;
    }
    if crosses || !is_outside {
        return Ok(OPEN);
    }
    if scratch.floating != 0 {
        let tag = Tag::new(scratch.floating, scratch.key.destination_port);
        scratch.forward.set_tag(tag);
    }
    if frontend.flags & Frontend::DIRECT_RETURN != 0 && may_return_directly(packet, scratch) {
        scratch.forward.flags |= Flow::DIRECT_RETURN;
    }
    Ok(OPEN)
}

/// Whether another node may reply from the address that the client has used. Not inlined, to save
/// stack.
#[inline(never)]
fn may_return_directly(packet: &Packet, scratch: &Scratch) -> bool {
    !packet.config.is_behind_nat()
        && (scratch.floating != 0 || scratch.key.destination.is(&packet.config.node))
}

/// Sets `scratch.backend` and `scratch.held.phase` from the packet's established flow, if it has
/// one. Such a packet needs a new decision when its replies have gone through another ingress node
/// meanwhile, but it must reach the same task. A flow of an earlier connection does not count.
#[inline(never)]
fn keep_backend(scratch: &mut Scratch) -> bool {
    let Some(flow) = Shared::of_table(&maps::FLOWS, &scratch.key) else {
        return false;
    };
    flow.copy_without_counters(&mut scratch.held);
    let held = &scratch.held;
    // A leftover stays until the connection is learned, which another CPU may be doing.
    if floating::is_leftover(held) {
        return false;
    }
    if floating::is_outdated(held) {
        _ = maps::FLOWS.remove(&scratch.key);
        return false;
    }
    scratch.backend.vni = held.vni;
    scratch.backend.address = held.destination;
    scratch.backend.port = held.destination_port;
    held.origin == Origin::Published as u8
}

/// Sets `scratch.forward` to the flow that leads to the backend `scratch.backend`. This flow
/// replaces the packet's destination address, and also the destination port if the backend names
/// one. It keeps the source.
#[inline(always)]
fn forward(scratch: &mut Scratch, frontend: &Frontend, origin: Origin) {
    let (key, backend) = (&scratch.key, &scratch.backend);
    scratch.forward = Flow {
        source: key.source,
        destination: backend.address,
        source_port: key.source_port,
        destination_port: if backend.port.get() == 0 {
            key.destination_port
        } else {
            backend.port
        },
        vni: backend.vni,
        delivery: Delivery::Endpoint as u8,
        origin: origin as u8,
        service: frontend.service,
        generation: frontend.generation,
        ..Flow::default()
    };
}
