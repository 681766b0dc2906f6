//! Handles the tunnel packets that a WireGuard device has decrypted.
//!
//! WireGuard has checked that the inner source address belongs to the sender's key. Most packets go
//! straight to their task, see [`unwrap`]. All others pass the splitter, because the kernel may
//! have merged them, and are then handled like packets from the VXLAN device. None of them reaches
//! the host's network stack, so the host's firewall and routes do not matter.

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::headers::{
    ETHERTYPE_IPV4, ETHERTYPE_IPV6, EthernetHeader, Ipv4Header, Ipv6Header, Part, TunnelHeaders,
    UdpHeader, VxlanHeader,
};
use orch_ebpf_common::{Address, Be16, Config, DropReason};

use crate::entry::from_tunnel;
use crate::kernel::skb::Skb;
use crate::parse::packet::{Headers, Kind, L3, Packet};
use crate::route::decision::{Outcome, PASS, verdict};
use crate::state::maps;
use crate::state::scratch::{Arrival, room, scratch};
use crate::tunnel::{congestion, unwrap};

/// The offset of the VXLAN header in the frame of a tunnel packet.
const VXLAN: usize = L3 + Ipv4Header::LEN + UdpHeader::LEN;
/// The offset of the inner packet's EtherType in the frame of a tunnel packet.
const CARRIED_TYPE: usize = VXLAN + VxlanHeader::LEN + EthernetHeader::ETHER_TYPE;

/// Handles one packet from a WireGuard device. It has no Ethernet header.
#[inline(always)]
pub fn ingress(skb: Skb) -> Outcome {
    let config = maps::config()?;
    if skb.ether_type() != ETHERTYPE_IPV4 {
        return Err(DropReason::UnsupportedEtherType);
    }
    skb.add_ethernet_header()?;
    let mut packet = Packet::new(skb, config, Headers::room()?);
    packet.read()?;
    let (node, conversation) = (sender(&packet)?, packet.source_port);
    if !scratch()?.splitter_queue.has(conversation) {
        match unwrap::unwrap(&packet, node, true)? {
            PASS => {}
            verdict => return Ok(verdict),
        }
    }
    // This packet will wait in the splitter's queue, so its outer UDP source port, which stands for
    // its conversation, is recorded. While the packet waits, later ones with that port go through
    // the splitter too, so that they do not overtake it.
    scratch()?.splitter_queue.add(conversation);
    Ok(skb.to_device(config.splitter_peer_ifindex))
}

/// The underlay address of the host that sent a decrypted tunnel packet. An error if the packet is
/// no tunnel packet, or if its source is not the inner address of another host.
#[inline(always)]
fn sender(packet: &Packet) -> Result<&'static Address, DropReason> {
    let ip = &packet.ip;
    let is_for_tunnel = packet.kind == Kind::Udp
        && packet.destination_port.get() == packet.config.tunnel_port
        && ip.is_v4
        && ip.part == Part::Whole
        && ip.l4 == L3 + Ipv4Header::LEN;
    if !is_for_tunnel {
        return Err(DropReason::NoTunnel);
    }
    let host = maps::inner_host(&ip.source.v4()).filter(|host| host.ifindex == 0);
    Ok(&host.ok_or(DropReason::UnknownPeer)?.node)
}

/// Handles one tunnel packet that [`ingress`] has sent through the splitter.
#[inline(always)]
pub fn after_splitter(skb: Skb) -> Outcome {
    let config = maps::config()?;
    scratch()?.splitter_queue.clear();
    if skb.ether_type() != ETHERTYPE_IPV4 || skb.gso_size() != 0 {
        return Err(DropReason::NoTunnel);
    }
    let mut packet = Packet::new(skb, config, Headers::room()?);
    let (_, _, headers) = packet.raw();
    match read_carried(skb.as_raw(), config, headers) {
        PASS => {}
        dropped => return Ok(dropped),
    }
    from_tunnel::receive(&mut packet)
}

/// Removes the tunnel headers from a packet, and writes their content to `room().arrival`. Then
/// reads the headers of the inner packet into `headers`. Returns [`PASS`], or an encoded reason to
/// drop the packet. Exported, so that the functions that are called afterwards can use the same
/// stack.
#[unsafe(export_name = "read_carried_after_splitter")]
#[inline(never)]
extern "C" fn read_carried(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
) -> i32 {
    // SAFETY: the only caller, `after_splitter`, passes the pointers of a packet that it does not
    // use during the call.
    match unsafe { Packet::from_raw(skb, config, headers) } {
        Some(mut packet) => verdict(try_read_carried(&mut packet)),
        None => verdict(Err(DropReason::NotConfigured)),
    }
}

#[inline(always)]
fn try_read_carried(packet: &mut Packet) -> Outcome {
    packet.read()?;
    let node = sender(packet)?;
    let header: VxlanHeader = packet.skb.load(VXLAN)?;
    room()?.arrival = Arrival {
        vni: header.vni().ok_or(DropReason::Malformed)?,
        node: *node,
        published: header.published_port(),
        tag: packet.skb.tag(VXLAN + VxlanHeader::LEN),
    };
    let is_marked = congestion::is_experienced(packet.ip.class);
    take_off_headers(packet.skb)?;
    packet.forget_headers();
    packet.read()?;
    if is_marked && !(congestion::may_be_marked(packet.ip.class) && congestion::mark(packet)) {
        return Err(DropReason::RewriteFailed);
    }
    Ok(PASS)
}

/// Removes the tunnel headers from a packet, which must not be a merged one. Works before Linux 6.3
/// too, where the kernel cannot remove IPv4 tunnel headers from an IPv6 packet in one step.
#[inline(always)]
fn take_off_headers(skb: Skb) -> Result<(), DropReason> {
    let carried: Be16 = skb.load(CARRIED_TYPE)?;
    let bytes = match carried.get() {
        ETHERTYPE_IPV4 => TunnelHeaders::LEN,
        ETHERTYPE_IPV6 => {
            // The inner packet is IPv6, but the tunnel headers are IPv4. `change_family` marks the
            // packet as IPv6. It also inserts 20 bytes, which are then removed with these headers.
            skb.change_family(ETHERTYPE_IPV6)?;
            TunnelHeaders::LEN + Ipv6Header::LEN - Ipv4Header::LEN
        }
        _ => return Err(DropReason::UnsupportedEtherType),
    };
    skb.cut_front(bytes)?;
    skb.store(EthernetHeader::ETHER_TYPE, &carried)
}
