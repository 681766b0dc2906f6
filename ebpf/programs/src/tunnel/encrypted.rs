//! Sends the packets of encrypted networks to other hosts: adds the tunnel headers with the hosts'
//! inner addresses, and hands the result to a WireGuard device.
//!
//! These packets never go to the VXLAN device or to the host's routes, which could send them in
//! plain text. If the WireGuard device is gone, the kernel drops them. A merged packet that cannot
//! get tunnel headers as a whole goes through the splitter first, see
//! [`Config::splitter_ifindex`].

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::headers::{
    ETHERTYPE_IPV4, EthernetHeader, Ipv4Header, Ipv6Header, TunnelHeaders, VxlanHeader,
};
use orch_ebpf_common::{Address, Be16, Be32, Config, DropReason, EncryptedPath, Network, Vni};

use crate::kernel::skb::Skb;
use crate::parse::packet::{Headers, Packet};
use crate::route::decision::{Outcome, REFUSED, verdict};
use crate::state::maps;
use crate::state::scratch::{reread, room};
use crate::tunnel::wrap;

/// Whether packets of the network `vni` must use the encrypted tunnel between hosts. `true` for an
/// encrypted network, and for one that this host does not know, because that might be encrypted.
/// But always `false` without [`Config::ENCRYPTS`], the flag that says that encrypted networks may
/// exist.
#[inline(always)]
pub fn is_required(config: &Config, vni: Vni) -> bool {
    config.flags & Config::ENCRYPTS != 0 && may_be_encrypted(vni.get())
}

/// Whether the network `vni` is encrypted, or unknown to this host.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn may_be_encrypted(vni: u32) -> bool {
    maps::network(&Vni::new(vni)).is_none_or(|network| network.flags & Network::ENCRYPTED != 0)
}

/// For a packet of an encrypted network: `None` if WireGuard has the key of the host `node`, so
/// that the packet can be sent there. Otherwise, a packet that may begin a conversation is refused,
/// so that its client does not wait. Packets from the middle of a connection are only dropped, so
/// that the connection can continue later.
#[inline(always)]
pub fn refuse_without_key(packet: &Packet, node: &Address) -> Option<Outcome> {
    if has_path(node) {
        return None;
    }
    if packet.is_stateful() && !packet.opens() {
        return Some(Err(DropReason::NoKey));
    }
    Some(Ok(refused_without_key()))
}

#[inline(never)]
fn refused_without_key() -> i32 {
    maps::count_drop(DropReason::NoKey as u32);
    REFUSED
}

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn has_path(node: *const Address) -> bool {
    // SAFETY: the only caller, `refuse_without_key`, makes the pointer from a reference.
    unsafe { node.as_ref() }.is_some_and(|node| path_to(node).is_some())
}

#[inline(always)]
fn path_to(node: &Address) -> Option<&'static EncryptedPath> {
    // Before Linux 6.2, the verifier accepts a map's key only if it lies on the stack, in a packet
    // or in a map. So the address is copied to the stack.
    maps::encrypted_path(&reread(node))
}

/// Sends a packet through the encrypted tunnel to the host `node`. Returns a [`verdict`].
#[inline(always)]
pub fn send(packet: &Packet, header: VxlanHeader, node: &Address) -> Outcome {
    room()?.tunnel.vxlan = header;
    let (skb, config, headers) = packet.raw();
    // `choose_path` and `send_by_path` are called one after the other, and not one by the other, so
    // that they can use the same stack space.
    if !choose_path(node) {
        return Err(DropReason::NoKey);
    }
    Ok(send_by_path(skb, config, headers))
}

/// Sends a probe, or the answer to one, from the inner address `source` of this host to the inner
/// address `destination`. Returns a [`verdict`].
#[inline(always)]
pub fn send_probe(packet: &Packet, source: Be32, destination: Be32) -> Outcome {
    let own = maps::inner_host(&source).ok_or(DropReason::NoKey)?;
    let room = room()?;
    room.tunnel.vxlan = VxlanHeader::naming(Vni::HOST, Be16::ZERO);
    room.path = EncryptedPath {
        ifindex: own.ifindex,
        source,
        destination,
    };
    let (skb, config, headers) = packet.raw();
    Ok(send_by_path(skb, config, headers))
}

/// Looks up the encrypted tunnel's path to the host `node`, and copies it to `room().path`. `false`
/// if there is no such path.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn choose_path(node: *const Address) -> bool {
    // SAFETY: the only caller, `send`, makes the pointer from a reference.
    let path = unsafe { node.as_ref() }.and_then(path_to);
    let (Some(path), Ok(room)) = (path, room()) else {
        return false;
    };
    room.path = *path;
    true
}

/// Sends a packet into the encrypted tunnel by the path `room().path`, with the VXLAN header
/// `room().tunnel.vxlan`. Returns a verdict.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn send_by_path(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
) -> i32 {
    // SAFETY: all callers pass the pointers of `Packet::raw`, and keep that packet borrowed during
    // the call.
    match unsafe { Packet::from_raw(skb, config, headers) } {
        Some(packet) => verdict(try_send(&packet)),
        None => verdict(Err(DropReason::NotConfigured)),
    }
}

#[inline(always)]
fn try_send(packet: &Packet) -> Outcome {
    let (skb, room) = (packet.skb, room()?);
    wrap::begin_headers(packet, &mut room.tunnel, room.tag);
    if !(wrap::can_take_headers(packet) && skb.make_room_for_tunnel(TunnelHeaders::LEN)) {
        if skb.gso_size() != 0 {
            // The splitter copies this merged packet's MAC addresses to each part. So the VXLAN
            // header and the inner destination address are stored in place of the MAC addresses.
            skb.store(0, &{ room.tunnel.vxlan })?;
            skb.store(VxlanHeader::LEN, &room.path.destination)?;
            return Ok(skb.to_device(packet.config.splitter_ifindex));
        }
        make_room_in_tunnel_packet(skb)?;
    }
    let ends = (room.path.source, room.path.destination);
    wrap::finish_headers(packet, &mut room.tunnel, ends)?;
    Ok(skb.to_device(room.path.ifindex))
}

/// Makes room for the tunnel headers in a packet that is a tunnel packet already, because a task
/// runs a tunnel of its own. The kernel refuses to mark a packet as a tunnel packet twice, so the
/// room is added without that mark. The packet must not be a merged one, because the kernel needs
/// the mark to split those.
#[inline(always)]
fn make_room_in_tunnel_packet(skb: Skb) -> Result<(), DropReason> {
    if skb.ether_type() == ETHERTYPE_IPV4 {
        return skb.extend_front(TunnelHeaders::LEN);
    }
    // The packet is IPv6, but its new outer header is IPv4. `change_family` marks the packet as
    // IPv4 and removes 20 bytes, so 20 more bytes are added first.
    skb.extend_front(TunnelHeaders::LEN + Ipv6Header::LEN - Ipv4Header::LEN)?;
    skb.change_family(ETHERTYPE_IPV4)
}

/// Sends one part of a merged packet into the encrypted tunnel, after [`try_send`] has passed the
/// merged packet through the splitter.
#[inline(always)]
pub fn after_splitter(skb: Skb) -> Outcome {
    const _: () = assert!(VxlanHeader::LEN + size_of::<Be32>() == EthernetHeader::ETHER_TYPE);
    let config = maps::config()?;
    if !skb.is_ip() || skb.gso_size() != 0 {
        return Err(DropReason::RewriteFailed);
    }
    let header: VxlanHeader = skb.load(0)?;
    let destination: Be32 = skb.load(VxlanHeader::LEN)?;
    let host = maps::inner_host(&destination).ok_or(DropReason::NoKey)?;
    let mut packet = Packet::new(skb, config, Headers::room()?);
    packet.read()?;
    send(&packet, header, &host.node)
}
