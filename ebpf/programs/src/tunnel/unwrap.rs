//! Removes the tunnel headers from packets as soon as they arrive by the uplink, and delivers the
//! inner packets to their tasks, or replies to their outside clients.
//!
//! Without this, each packet would first go through the host's network stack to the VXLAN device.
//! That device still handles the packets that cannot be delivered here, for example packets of new
//! clients from outside, ICMP errors, packets that must be refused, and UDP packets that the kernel
//! has merged. A packet is changed here only when it is certain that it can be delivered.

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::headers::{
    ETHERTYPE_IPV4, ETHERTYPE_IPV6, EthernetHeader, Ipv4Header, Part, TunnelHeaders, UdpHeader,
    VxlanHeader,
};
use orch_ebpf_common::{
    Address, Be16, Config, Delivery, DropReason, Endpoint, EndpointKey, Flow, Vni,
};

use crate::conntrack::recent::Way;
use crate::conntrack::{floating, flow, follow, fragment, recent};
use crate::kernel::skb::Skb;
use crate::lb::retry;
use crate::parse::packet::{Headers, Kind, L3, Packet};
use crate::policy;
use crate::rewrite::{family, nat};
use crate::route::decision::{Outcome, PASS, verdict};
use crate::route::{deliver, hop, mtu};
use crate::state::maps;
use crate::state::scratch::{Scratch, scratch};
use crate::tunnel::{congestion, encrypted, tunnel_port, wrap};

const ENDPOINT: u8 = Delivery::Endpoint as u8;

/// Where a packet from the tunnel goes.
#[derive(Clone, Copy)]
enum Receiver {
    /// A task of this node, which gets it unchanged.
    Task(&'static Endpoint),
    /// A task of this node, by the flow `scratch.forward`.
    TaskByFlow(&'static Endpoint),
    /// An outside client that enters the cluster at this node, by that flow.
    Client,
}

/// Handles a UDP packet to the tunnel's port: removes the tunnel headers and delivers the inner
/// packet to its task, if that is possible here. Otherwise returns [`PASS`], so that the kernel
/// hands the packet to the VXLAN device, or a reason to drop it if [`tunnel_port`] forbids its
/// arrival device or its destination.
#[inline(always)]
pub fn receive(packet: &Packet) -> Outcome {
    let ip = &packet.ip;
    if ip.destination != *packet.config.local() {
        return Ok(tunnel_port::pass_by(packet));
    }
    let (node, conversation) = (ip.source, packet.source_port);
    let is_plain = ip.is_v4 && ip.part == Part::Whole && ip.l4 == L3 + Ipv4Header::LEN;
    let verdict = match is_plain && !scratch()?.vxlan_queue.has(conversation) {
        true => unwrap(packet, &ip.source, false)?,
        false => PASS,
    };
    // A packet of a cluster host that is left to the VXLAN device must have arrived by an allowed
    // device. The packet will wait in the VXLAN device's queue, so its flow is recorded: while it
    // waits, later packets of the flow go to that device too, and cannot overtake it. Packets of
    // other senders need neither step, because the program on the VXLAN device drops them.
    if verdict == PASS && maps::peer(&node).is_some() {
        if !tunnel_port::comes_from(packet, &node) {
            return Err(DropReason::WrongDevice);
        }
        scratch()?.vxlan_queue.add(conversation);
    }
    Ok(verdict)
}

/// Removes the tunnel headers from a packet of the host `node`, and delivers the inner packet to
/// its task. Returns [`PASS`] if that is not possible here. The packet is then unchanged, but its
/// parsed headers may be those of the inner packet.
#[inline(always)]
pub fn unwrap(packet: &Packet, node: &Address, was_encrypted: bool) -> Outcome {
    scratch()?.reply_path.node = *node;
    let (skb, config, headers) = packet.raw();
    // `read_carried` and `deliver_carried` are called one after the other, and not one by the
    // other, because each needs a large part of the stack.
    match read_carried(skb, config, headers, was_encrypted) {
        true => Ok(deliver_carried(skb, config, headers)),
        false => Ok(PASS),
    }
}

/// Reads the packet inside a tunnel packet. Its headers replace those of the tunnel packet in
/// `headers`, and its flow's key is written to `scratch.key`. `false` if the packet must go on to
/// the VXLAN device, or to the splitter if it was encrypted.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn read_carried(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
    was_encrypted: bool,
) -> bool {
    // SAFETY: the only caller, `unwrap`, passes the pointers of `Packet::raw`. That packet is not
    // used elsewhere during the call.
    match unsafe { (Skb::from_raw(skb), config.as_ref(), headers.as_mut()) } {
        (skb, Some(config), Some(headers)) => {
            try_read(skb, config, headers, was_encrypted).is_some()
        }
        _ => false,
    }
}

#[inline(always)]
fn try_read(
    skb: Skb,
    config: &'static Config,
    headers: &'static mut Headers,
    was_encrypted: bool,
) -> Option<()> {
    let scratch = scratch().ok()?;
    let (vni, is_v4) = carried(skb, config)?;
    let is_allowed = was_encrypted
        || wrap::reaches(&scratch.reply_path.node, skb.ifindex())
            && !encrypted::is_required(config, vni);
    if !is_allowed {
        return None;
    }
    let is_marked = congestion::is_experienced(headers.ip.class);
    let mut packet = Packet::new(skb, config, headers);
    packet.read_at(L3 + TunnelHeaders::LEN, is_v4).ok()?;
    fragment::follow_first(&mut packet, vni);
    if is_marked {
        packet.was_marked();
    }
    packet.note_key(&mut scratch.key, vni);
    is_plain(&packet).then_some(())
}

/// Removes the tunnel headers from the packet that [`read_carried`] has read, and returns the tc
/// verdict that delivers the packet to its task, or an encoded reason to drop it. Returns [`PASS`]
/// if the packet must go on to the VXLAN device or the splitter. The packet is then unchanged.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn deliver_carried(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
) -> i32 {
    // SAFETY: the only caller, `unwrap`, passes the pointers of `Packet::raw`. That packet stays
    // borrowed during the call, and its headers are not used afterwards.
    match unsafe { (Packet::from_raw(skb, config, headers), scratch()) } {
        (Some(packet), Ok(scratch)) => verdict(try_deliver(packet, scratch)),
        _ => PASS,
    }
}

#[inline(always)]
fn try_deliver(mut packet: Packet, scratch: &mut Scratch) -> Outcome {
    let Some(receiver) = find_receiver(&packet, scratch) else {
        return Ok(PASS);
    };
    if !packet
        .skb
        .take_off_tunnel(TunnelHeaders::LEN, packet.ip.is_v4)
    {
        return Ok(PASS);
    }
    packet.moves_forward(TunnelHeaders::LEN);
    if !packet.ip.is_v4 {
        let ether_type = Be16::new(ETHERTYPE_IPV6);
        packet.skb.store(EthernetHeader::ETHER_TYPE, &ether_type)?;
    }
    if packet.is_marked() && !congestion::mark(&mut packet) {
        return Err(DropReason::RewriteFailed);
    }
    let has_flow = !matches!(receiver, Receiver::Task(_));
    if has_flow && !nat::rewrite(&packet, &scratch.forward) {
        return Err(DropReason::RewriteFailed);
    }
    match receiver {
        Receiver::Task(task) | Receiver::TaskByFlow(task) => deliver::to_task(&packet, task),
        Receiver::Client => {
            hop::count(&packet)?;
            Ok(packet.skb.to_next_hop(scratch.forward.ifindex))
        }
    }
}

/// The network of the packet inside a tunnel packet, and whether the inner packet is IPv4. `None`
/// if the tunnel packet must go on to the VXLAN device or the splitter, which is so in these cases:
///
/// - The tunnel headers are invalid, or the outer UDP header has a checksum.
/// - The VNI is 0 ([`Vni::HOST`]). It names no overlay network, and marks the hosts' probes.
/// - The inner packet is not IP, or is IPv6 on a kernel before 6.3.
#[inline(always)]
fn carried(skb: Skb, config: &Config) -> Option<(Vni, bool)> {
    const UDP: usize = L3 + Ipv4Header::LEN;
    const VXLAN: usize = UDP + UdpHeader::LEN;
    const CARRIED: usize = VXLAN + VxlanHeader::LEN;
    let checksum: Be16 = skb.load(UDP + UdpHeader::CHECKSUM).ok()?;
    let header: VxlanHeader = skb.load(VXLAN).ok()?;
    let ether_type: Be16 = skb.load(CARRIED + EthernetHeader::ETHER_TYPE).ok()?;
    let vni = header.vni()?;
    let is_taken = match ether_type.get() {
        ETHERTYPE_IPV4 => true,
        ETHERTYPE_IPV6 => config.flags & Config::CHANGES_FAMILY != 0,
        _ => false,
    };
    let is_ours = checksum == Be16::ZERO && vni != Vni::HOST;
    (is_ours && is_taken).then_some((vni, ether_type.get() == ETHERTYPE_IPV4))
}

/// Whether a packet from the tunnel can be delivered to its task directly. There are three
/// conditions. The packet must be of a kind that can have a flow. The kernel must not have merged
/// it from several packets, unless it is TCP: the kernel would still take other merged packets for
/// tunnel packets, and drop them. If the tunnel headers have a congestion mark, the packet's own
/// header must be able to take it over.
#[inline(always)]
fn is_plain(packet: &Packet) -> bool {
    let is_whole = packet.kind == Kind::Tcp || packet.skb.gso_size() == 0;
    packet.has_flow()
        && is_whole
        && (!packet.is_marked() || congestion::may_be_marked(packet.ip.class))
}

/// `None` if the packet must go on to the VXLAN device or the splitter.
#[inline(always)]
fn find_receiver(packet: &Packet, scratch: &mut Scratch) -> Option<Receiver> {
    let vni = scratch.key.vni;
    let way = recent::way(packet, vni);
    if let Some(task) = way.and_then(Way::straight) {
        return Some(Receiver::Task(task));
    }
    let Some((entry, proven)) = flow::look_up(scratch) else {
        endpoint(vni, &packet.ip.source)?;
        let task = attached(vni, &packet.ip.destination)?;
        policy::tasks::note_datagram(packet, scratch);
        recent::remember(packet, vni, task);
        return Some(Receiver::Task(task));
    };
    let flow = &scratch.forward;
    let is_of_node = flow::came_through(flow, &scratch.reply_path.node);
    if !is_of_node || family::changes(packet, flow) {
        return None;
    }
    let task = match way {
        _ if flow.delivery != ENDPOINT => {
            (proven && is_ordinary_reply(packet, flow)).then_some(&Endpoint::NONE)?
        }
        Some(way) => &way.endpoint,
        None => attached(flow.vni, &flow.destination)?,
    };
    if !follow::goes_on(packet, scratch, entry, proven, way)
        || !proven && retry::hides(packet, scratch, entry)
    {
        return None;
    }
    if scratch.forward.delivery != ENDPOINT {
        return Some(Receiver::Client);
    }
    if way.is_none() {
        recent::remember_flow(packet, vni, task);
    }
    Some(Receiver::TaskByFlow(task))
}

/// Whether a packet is a reply to an outside client that only has to be translated and sent. A GSO
/// packet would leave marked as a tunnel packet, see [`attached`]. Not inlined, to save stack.
#[inline(never)]
fn is_ordinary_reply(packet: &Packet, flow: &Flow) -> bool {
    let is_mid_stream = !packet.synchronizes() && !packet.closes();
    let is_whole = packet.skb.gso_size() == 0 && packet.ip.part == Part::Whole;
    if flow.origin != flow::REPLY || !flow.enters_here() || !is_mid_stream || !is_whole {
        return false;
    }
    if hop::is_last(packet) {
        return false;
    }
    let tag = packet.skb.tag(TunnelHeaders::LEN);
    // The size still includes the tunnel headers, which errs on the safe side.
    mtu::exceeded(packet, flow) == 0 && !(tag.is_some() && floating::must_learn(packet, flow, tag))
}

#[inline(never)]
fn endpoint(vni: Vni, address: &Address) -> Option<&'static Endpoint> {
    let address = *address;
    maps::endpoint(&EndpointKey { vni, address })
}

/// The endpoint of the task with the given address, if the task is attached to this host. `None`
/// otherwise, and also if its container may forward packets. A forwarded packet would leave the
/// host again. If the kernel has merged it from several packets, it is still marked as a tunnel
/// packet, and some drivers refuse to send such packets (Intel's `ice_tx_csum` does).
#[inline(always)]
fn attached(vni: Vni, address: &Address) -> Option<&'static Endpoint> {
    endpoint(vni, address).filter(|endpoint| endpoint.ifindex != 0 && endpoint.may_route == 0)
}
