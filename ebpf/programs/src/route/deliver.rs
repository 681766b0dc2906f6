//! Delivers packets: to a task, to another host, to the host's own stack, or to the outside.

use aya_ebpf::bindings::{__sk_buff, TC_ACT_SHOT};
use orch_ebpf_common::headers::VxlanHeader;
use orch_ebpf_common::{
    Address, Be16, Config, Delivery, DropReason, Endpoint, EndpointKey, Flow, MacAddress, Vni,
};

use crate::conntrack::{floating, recent};
use crate::parse::packet::{Headers, Packet};
use crate::rewrite::nat::rewrite;
use crate::rewrite::{family, mss};
use crate::route::decision::{DROPPED, EXPIRED, Outcome, REFUSED, TOO_BIG, verdict};
use crate::route::{cut, hop, mtu};
use crate::state::maps;
use crate::state::scratch::{Arrival, reread, room};
use crate::tunnel::{encrypted, lost, wrap};

const TUNNEL: u8 = Delivery::Tunnel as u8;
const UPLINK: u8 = Delivery::Uplink as u8;
const ENDPOINT: u8 = Delivery::Endpoint as u8;

/// Rewrites a packet as its flow says, and delivers it. Returns a [`verdict`], or a decision that
/// the caller has to carry out: to refuse the packet, to answer that it is too big or has run out
/// of hops, or to cut it. If the task to which the flow leads is unknown, the packet stays
/// unchanged, and [`lacks_task`] is true for the result.
///
/// `known` is what [`crate::conntrack::recent`] remembers from an earlier packet of the connection:
/// the task to which the flow leads, or [`Endpoint::NONE`] if the flow leads elsewhere.
#[inline(always)]
pub fn by_flow(packet: &Packet, flow: &Flow, known: Option<&Endpoint>) -> i32 {
    let (skb, config, headers) = packet.raw();
    let known = known.map_or(core::ptr::null(), core::ptr::from_ref);
    deliver_by_flow(skb, config, headers, flow, known)
}

/// Does the work of [`by_flow`]: rewrites a packet as `flow` says, and delivers it. `known` may be
/// null. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn deliver_by_flow(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
    flow: *const Flow,
    known: *const Endpoint,
) -> i32 {
    // SAFETY: `by_flow` passes null, or a pointer made from a reference that outlives this call.
    let known = unsafe { known.as_ref() };
    // SAFETY: `by_flow` passes the result of `Packet::raw` for a packet that stays borrowed during
    // this call, and `flow` comes from a reference.
    match unsafe { (Packet::from_raw(skb, config, headers), flow.as_ref()) } {
        (Some(packet), Some(flow)) => verdict(try_by_flow(&packet, flow, known)),
        _ => verdict(Err(DropReason::NotConfigured)),
    }
}

/// Rewrites a packet as its flow says, and delivers it to `task`, which runs on this host. This is
/// the shortest path. It is for packets whose task [`crate::conntrack::recent`] remembers.
#[inline(always)]
pub fn to_known(packet: &Packet, flow: &Flow, task: &Endpoint) -> Outcome {
    if packet.is_of_outside() && hop::is_last(packet) {
        return Ok(EXPIRED);
    }
    if !rewrite(packet, flow) {
        return Err(DropReason::RewriteFailed);
    }
    if packet.is_of_outside() {
        hop::count(packet)?;
    }
    to_task(packet, task)
}

/// Whether `verdict`, a result of [`by_flow`], means that the task to which the flow leads is
/// unknown. Also `true` if the packet came out of the tunnel and would have to enter it again.
#[inline(always)]
pub const fn lacks_task(verdict: i32) -> bool {
    verdict == DROPPED + DropReason::UnknownEndpoint as i32
}

/// Whether a packet enters or leaves the cluster at this host. The flow is read again, so that no
/// caller keeps the result on its stack.
#[inline(always)]
fn is_hop(packet: &Packet, flow: &Flow) -> bool {
    packet.is_of_outside() || reread(&flow.delivery) == UPLINK
}

#[inline(always)]
fn count_hop(packet: &Packet, flow: &Flow) -> Result<(), DropReason> {
    match is_hop(packet, flow) {
        true => hop::count(packet),
        false => Ok(()),
    }
}

#[inline(always)]
fn try_by_flow(packet: &Packet, flow: &Flow, known: Option<&Endpoint>) -> Outcome {
    if hop::is_last(packet) && is_hop(packet, flow) {
        return Ok(EXPIRED);
    }
    if lost::has_client_of(flow) {
        return Ok(REFUSED);
    }
    if packet.aborts() && floating::answers_guess(packet, flow) {
        return Ok(TC_ACT_SHOT);
    }
    let endpoint = match known {
        Some(endpoint) if flow.delivery == ENDPOINT => Some(endpoint),
        None if flow.delivery == ENDPOINT => {
            Some(find_endpoint(packet, flow).ok_or(DropReason::UnknownEndpoint)?)
        }
        Some(_) => None,
        None => {
            recent::remember_flow(packet, Vni::HOST, &Endpoint::NONE);
            None
        }
    };
    // `black_box` makes the code below check the pointer `endpoint` itself. Otherwise, the compiler
    // might check `flow.delivery` instead, which also says whether there is an endpoint. Verifiers
    // of older kernels do not see this connection, and would reject the use of the pointer.
    let endpoint = core::hint::black_box(endpoint);
    // For all ways of delivery, the packet is rewritten by one call of `rewritten` below, because
    // the verifier would check that function again for each further call.
    let is_remote = endpoint.is_some_and(|endpoint| endpoint.ifindex == 0);
    if (is_remote || flow.delivery == TUNNEL)
        && let Some(refusal) = refuse(packet, flow.vni, endpoint.map_or(&flow.node, |to| &to.node))
    {
        return refusal;
    }
    // The MTU in bytes if the packet must be cut into fragments, otherwise 0.
    let mut most = 0;
    if flow.delivery == UPLINK {
        match mtu::exceeded(packet, flow) {
            0 => {}
            mtu if cut::is_possible(packet, flow) => most = mtu,
            mtu => return refuse_larger_than(mtu),
        }
    }
    mss::clamp(packet, flow, is_remote);
    rewritten(packet, flow)?;
    count_hop(packet, flow)?;
    if flow.flags & Flow::FLOATING != 0 {
        floating::tag_packet(flow);
    }
    let delivery = reread(&flow.delivery);
    match endpoint {
        Some(endpoint) => {
            let port = match flow.flags & Flow::DIRECT_RETURN {
                0 => Be16::ZERO,
                _ => packet.destination_port,
            };
            return to(packet, flow.vni, endpoint, port);
        }
        None if delivery == TUNNEL => return tunnel(packet, flow.vni, &flow.node, Be16::ZERO),
        None => {}
    }
    if delivery == UPLINK {
        return match reread(&most) {
            0 => Ok(packet.skb.to_next_hop(flow.ifindex)),
            mtu => cut::to_fit(mtu),
        };
    }
    packet.skb.store_macs(packet.config.host_mac)?;
    Ok(packet.skb.to_stack(packet.config.host_ifindex))
}

/// Looks up the task to which a flow leads, on this host or another one, and remembers it in
/// [`recent`] for the next packets. `None` if the task is unknown. Not inlined, to save stack.
#[inline(never)]
fn find_endpoint(packet: &Packet, flow: &Flow) -> Option<&'static Endpoint> {
    let endpoint = maps::endpoint(&EndpointKey {
        vni: flow.vni,
        address: flow.destination,
    })?;
    recent::remember_flow(packet, Vni::HOST, endpoint);
    Some(endpoint)
}

/// Delivers a packet without rewriting it. `endpoint` is the task that has its destination address.
#[inline(always)]
pub fn unchanged(packet: &Packet, vni: Vni, endpoint: &Endpoint) -> Outcome {
    if endpoint.ifindex != 0 {
        return to_task(packet, endpoint);
    }
    let (skb, config, headers) = packet.raw();
    Ok(deliver_unchanged(skb, config, headers, vni.get(), endpoint))
}

/// The part of [`unchanged`] for a task without a device on this host: sends the packet unchanged
/// through the tunnel, unless the packet is too big or a key is missing, see `refuse`. Exported, so
/// that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn deliver_unchanged(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
    vni: u32,
    endpoint: *const Endpoint,
) -> i32 {
    // SAFETY: `unchanged` passes the result of `Packet::raw` for a packet that stays borrowed
    // during this call, and `endpoint` comes from a reference.
    match unsafe { (Packet::from_raw(skb, config, headers), endpoint.as_ref()) } {
        (Some(packet), Some(endpoint)) => verdict(to_endpoint(&packet, Vni::new(vni), endpoint)),
        _ => verdict(Err(DropReason::NotConfigured)),
    }
}

/// Delivers a packet without rewriting it. `endpoint` is the task that has the packet's destination
/// address, and may run on any host. Returns a decision instead if the packet must enter the
/// tunnel and cannot, see [`refuse`].
#[inline(always)]
fn to_endpoint(packet: &Packet, vni: Vni, endpoint: &Endpoint) -> Outcome {
    if endpoint.ifindex == 0
        && let Some(refusal) = refuse(packet, vni, &endpoint.node)
    {
        return refusal;
    }
    to(packet, vni, endpoint, Be16::ZERO)
}

#[inline(always)]
fn to(packet: &Packet, vni: Vni, endpoint: &Endpoint, port: Be16) -> Outcome {
    if endpoint.ifindex != 0 {
        return to_task(packet, endpoint);
    }
    if endpoint.node == packet.config.node {
        return Err(DropReason::EndpointNotAttached);
    }
    tunnel(packet, vni, &endpoint.node, port)
}

/// Delivers a packet to a task of this host.
#[inline(always)]
pub fn to_task(packet: &Packet, endpoint: &Endpoint) -> Outcome {
    packet.skb.store_macs(endpoint.mac)?;
    packet.skb.to_peer(endpoint.ifindex)
}

#[inline(always)]
fn rewritten(packet: &Packet, flow: &Flow) -> Result<(), DropReason> {
    match family::changes(packet, flow) {
        true if family::change(packet, flow) => Ok(()),
        true => Err(DropReason::FamilyNotChanged),
        false if rewrite(packet, flow) => Ok(()),
        false => Err(DropReason::RewriteFailed),
    }
}

/// For a packet of the network `vni` that is about to enter the tunnel to the host `node`: the
/// decision [`TOO_BIG`] if it is too big and must not be fragmented, or a refusal or drop if it
/// must be encrypted and a key is missing. `None` for all other packets. This is checked before the
/// packet is rewritten, so that the answer matches the packet as its sender sent it.
#[inline(always)]
fn refuse(packet: &Packet, vni: Vni, node: &Address) -> Option<Outcome> {
    let is_encrypted = encrypted::is_required(packet.config, vni);
    if is_encrypted
        && !node.is(&packet.config.node)
        && let Some(refusal) = encrypted::refuse_without_key(packet, node)
    {
        return Some(refusal);
    }
    let limit = mtu::limit(packet, is_encrypted);
    mtu::is_too_big(packet, limit).then(|| refuse_larger_than(limit))
}

#[inline(always)]
fn refuse_larger_than(mtu: u32) -> Outcome {
    room()?.mtu = mtu;
    Ok(TOO_BIG)
}

/// Sends a packet through the tunnel to the host `node`. If that host may answer the client
/// directly, `port` is the published port that the client addressed, and is sent along in the
/// tunnel header. Otherwise, `port` is zero.
#[inline(always)]
fn tunnel(packet: &Packet, vni: Vni, node: &Address, port: Be16) -> Outcome {
    if packet.came_by_tunnel() {
        // A packet that came out of the tunnel is never sent into the tunnel again, because it
        // could go round in circles.
        return Err(DropReason::UnknownEndpoint);
    }
    if encrypted::is_required(packet.config, vni) {
        return encrypted::send(packet, VxlanHeader::naming(vni, port), node);
    }
    // `wrap::send` and `encapsulate` are called one after the other, and not one by the other,
    // because each needs most of the stack of 512 bytes.
    match wrap::send(packet, VxlanHeader::naming(vni, port), node) {
        Some(sent) => Ok(sent),
        None => Ok(encapsulate(packet, vni, node, port)),
    }
}

/// Sends a packet to the host `node` through the VXLAN device, and returns the verdict. `port` is
/// the published port for direct return, or zero. If the packet does not fit the tunnel, the kernel
/// may fragment the tunnel packet; [`refuse`] has already refused the tasks' packets that are too
/// big and must not be fragmented. Not inlined, because the structure that passes the tunnel's
/// addresses and VNI to the kernel takes up much of the stack.
#[inline(never)]
pub fn encapsulate(packet: &Packet, vni: Vni, node: &Address, port: Be16) -> i32 {
    verdict(try_encapsulate(packet, vni, node, port))
}

#[inline(always)]
fn try_encapsulate(packet: &Packet, vni: Vni, node: &Address, port: Be16) -> Outcome {
    packet
        .skb
        .store(0, &[MacAddress::GATEWAY, room()?.tag.mac()])?;
    let (skb, config) = (packet.skb, packet.config);
    let may_be_cut = !mtu::fits(packet);
    let sent = skb.to_tunnel(
        config.vxlan_ifindex,
        vni,
        (config.local(), node),
        may_be_cut,
    )?;
    skb.name_published_port(port)?;
    Ok(sent)
}

/// Sends a packet that the caller has turned into an answer back the way it came: through the
/// tunnel to the sending host, or by the device by which it arrived.
#[inline(always)]
pub fn answer(packet: &Packet) -> Outcome {
    match packet.came_by_tunnel() {
        true => Ok(back(packet)),
        false => packet.reflect(),
    }
}

/// Sends the packet back through the tunnel to the host from which it came, and returns the
/// verdict. The packet must have arrived by the VXLAN device or the splitter, and the caller has
/// already turned it into an answer.
#[inline(never)]
fn back(packet: &Packet) -> i32 {
    verdict(try_back(packet))
}

#[inline(always)]
fn try_back(packet: &Packet) -> Outcome {
    let Arrival { vni, node, .. } = room()?.arrival;
    match packet.came_by_splitter() {
        true => encrypted::send(packet, VxlanHeader::naming(vni, Be16::ZERO), &node),
        false => try_encapsulate(packet, vni, &node, Be16::ZERO),
    }
}
