//! Handles packets of tasks to destinations outside of the tasks' networks: to this host itself,
//! and to other machines. Some of these machines may be hosts of the cluster.

use aya_ebpf::bindings::{
    __sk_buff, BPF_FIB_LKUP_RET_FRAG_NEEDED, BPF_FIB_LKUP_RET_FWD_DISABLED,
    BPF_FIB_LKUP_RET_NO_SRC_ADDR, BPF_FIB_LKUP_RET_NOT_FWDED, BPF_FIB_LKUP_RET_SUCCESS,
    BPF_FIB_LOOKUP_SRC,
};
use orch_ebpf_common::headers::UDP;
use orch_ebpf_common::{
    Address, Be32, Config, Delivery, DropReason, EndpointKey, Floating, Flow, Network, Origin, Vni,
};

use crate::kernel::skb::{AF_INET, Skb};
use crate::lb::{frontend, refusal};
use crate::parse::packet::{Kind, Packet};
use crate::route::decision::{NO_ROUTE, OPEN, Outcome, PUBLISHED, verdict};
use crate::route::exit::{ReplyPath, Way};
use crate::state::maps;
use crate::state::scratch::Scratch;
use crate::state::shared::{Shared, field};
use crate::tunnel::hosts::{is_for_tunnel, is_local};

const AF_INET6: u8 = 10;

/// Whether a network is internal. The tasks of such a network must not reach anything outside of
/// it. An error if this host does not know the network.
#[inline(always)]
pub fn is_internal(vni: Vni) -> Result<bool, DropReason> {
    let network = maps::network(&vni).ok_or(DropReason::UnknownNetwork)?;
    Ok(network.flags & Network::INTERNAL != 0)
}

/// Replaces the address of a published port's `client` by this host's of the given family, see
/// [`ReplyPath::hides_client`]. Behind NAT that is the public one, because several hosts may have
/// the same private address. `false` if the host has no such address. Not inlined, to save stack.
#[inline(never)]
pub fn hide_client(config: &Config, is_v4: bool, client: &mut Address) -> bool {
    *client = if is_v4 == config.node.is_v4() {
        config.node
    } else {
        config.outside(is_v4)
    };
    !client.is(&Address::UNSPECIFIED)
}

/// Decides what happens to a task's packet whose destination is outside of the task's network.
/// Returns [`PUBLISHED`] for a published port of this host, [`OPEN`] for other destinations, or
/// [`NO_ROUTE`]. Drops packets from internal networks, datagrams to the tunnel's UDP port on a
/// cluster host, and all that are not TCP, UDP, SCTP or a ping.
#[inline(never)]
pub fn leave(packet: &Packet, scratch: &mut Scratch) -> i32 {
    verdict(try_leave(packet, scratch))
}

#[inline(always)]
fn try_leave(packet: &Packet, scratch: &mut Scratch) -> Outcome {
    if is_internal(scratch.key.vni)? {
        return Err(DropReason::InternalNetwork);
    }
    match packet.kind {
        Kind::Tcp | Kind::Udp | Kind::Sctp | Kind::EchoRequest => {}
        Kind::Fragment => return Err(DropReason::Fragment),
        Kind::EchoReply | Kind::IcmpError | Kind::Neighbour | Kind::OtherIcmp => {
            return Err(DropReason::IcmpNotTranslated);
        }
        Kind::Other => return Err(DropReason::UnsupportedProtocol),
    }
    if is_for_tunnel(packet) {
        return Err(DropReason::NoTunnel);
    }
    let ip = &packet.ip;
    let destination = *packet.config.translate(&ip.destination);
    let local = EndpointKey {
        vni: Vni::HOST,
        address: destination,
    };
    let Some(local) = maps::local_address(&local) else {
        return to_outside(packet, scratch);
    };
    let (key, port) = (&mut scratch.frontend, packet.destination_port);
    match frontend::at_address(key, &destination, *local, ip.protocol, port) {
        Some(_) => {
            scratch.reply_path = ReplyPath::TASK;
            Ok(PUBLISHED)
        }
        None if Floating::number(*local) != 0 => refusal::unpublished(packet, scratch),
        None => to_host(packet, scratch, destination),
    }
}

/// Decides on a packet to a gateway that stands for this host. It reaches the ports that are
/// published on all addresses, and the processes that listen on the host's own.
#[inline(never)]
pub fn through_gateway(packet: &Packet, scratch: &mut Scratch) -> i32 {
    let (ip, port) = (&packet.ip, packet.destination_port);
    if ip.protocol == UDP && port.get() == packet.config.tunnel_port {
        return verdict(Err(DropReason::NoTunnel));
    }
    if frontend::at_address(&mut scratch.frontend, &ip.destination, 0, ip.protocol, port).is_some()
    {
        scratch.reply_path = ReplyPath::TASK;
        return PUBLISHED;
    }
    let host = packet.config.outside(ip.is_v4);
    if host.is(&Address::UNSPECIFIED) {
        return no_route(DropReason::NoRoute);
    }
    verdict(to_host(packet, scratch, host))
}

/// Prepares the flow from a task to this host itself in `scratch.forward`, and returns the decision
/// [`OPEN`]. The flow replaces the packet's source by a special address of the host link, which
/// stands for all tasks.
#[inline(always)]
fn to_host(packet: &Packet, scratch: &mut Scratch, destination: Address) -> Outcome {
    scratch.forward = Flow {
        source: Address::tasks(packet.ip.is_v4),
        destination,
        destination_port: scratch.key.destination_port,
        vni: Vni::HOST,
        delivery: Delivery::Host as u8,
        origin: Origin::Direct as u8,
        ..Flow::default()
    };
    scratch.reply_path = ReplyPath::TASK;
    Ok(OPEN)
}

#[inline(always)]
fn to_outside(packet: &Packet, scratch: &mut Scratch) -> Outcome {
    if !find_way(packet, &scratch.key.destination, &mut scratch.way) {
        return Ok(no_route(DropReason::NoRoute));
    }
    let way = &scratch.way;
    if way.source == Address::UNSPECIFIED {
        return Ok(no_route(DropReason::NoSourceAddress));
    }
    scratch.forward = Flow {
        source: way.source,
        destination: scratch.key.destination,
        destination_port: scratch.key.destination_port,
        vni: Vni::HOST,
        delivery: Delivery::Uplink as u8,
        origin: Origin::Direct as u8,
        ifindex: way.ifindex,
        ..Flow::default()
    };
    scratch.reply_path = ReplyPath::TASK;
    Ok(OPEN)
}

/// Decides to answer with ICMP "no route", so that a client that knows several addresses tries the
/// next one at once. Also counts the packet as dropped, because the host lacks a route or a source
/// address.
#[inline(always)]
fn no_route(reason: DropReason) -> i32 {
    maps::count_drop(reason as u32);
    NO_ROUTE
}

/// Whether a task's conversation with another machine may continue by its flow `scratch.forward`.
/// The host's routes and addresses may have changed since the conversation began.
///
/// No conversation can continue if the host has lost the source address of the flow, or if the
/// conversation goes to the tunnel's UDP port on a machine that has become a cluster host.
/// Otherwise, a TCP or SCTP connection continues by the device that the current route names. If
/// there is no route, it keeps the old device. For other protocols, the result is `false` if the
/// route names another device, or if there is no route.
///
/// This function writes a connection's new device to the flow. Until other CPUs see that, their
/// packets leave by the old device.
#[inline(always)]
pub fn keeps_way(packet: &Packet, scratch: &mut Scratch, entry: Shared<Flow>) -> bool {
    let (flow, way) = (&mut scratch.forward, &mut scratch.way);
    let has_way = find_way(packet, &flow.destination, way);
    // During a conversation, this host may lose the source address, or the destination may become
    // a host of the cluster, and tasks must not send to the tunnel's UDP port there. An established
    // conversation is checked for that about once a second.
    if !is_local(&flow.source) || is_for_tunnel(packet) {
        return false;
    }
    if way.ifindex == flow.ifindex {
        return true;
    }
    if has_way && packet.is_stateful() {
        flow.ifindex = way.ifindex;
        field!(entry.ifindex).set(way.ifindex);
    }
    packet.is_stateful()
}

/// Looks up by which device, and with which source address, packets of this packet's protocol leave
/// the host for `destination`. Writes the result to `way`. `false` if there is no route.
#[inline(always)]
pub fn find_way(packet: &Packet, destination: &Address, way: &mut Way) -> bool {
    let (skb, config, _) = packet.raw();
    look_up_way(skb, config, destination, packet.ip.protocol.into(), way)
}

/// Does the work of [`find_way`]: writes the device and the source address for packets to
/// `destination` to `way`. `false` if there is no route. Exported, so that the verifier checks it
/// only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn look_up_way(
    skb: *mut __sk_buff,
    config: *const Config,
    destination: *const Address,
    protocol: u32,
    way: *mut Way,
) -> bool {
    // SAFETY: `find_way` makes all three pointers from references that outlive this call, and `way`
    // from a mutable one.
    let references = unsafe { (config.as_ref(), destination.as_ref(), way.as_mut()) };
    let (Some(config), Some(destination), Some(way)) = references else {
        return false;
    };
    let is_v4 = destination.is_v4();
    let (ifindex, named) = route(skb, config, destination, protocol as u8, way);
    way.ifindex = ifindex;
    way.source = source_on(config, is_v4, ifindex, named);
    ifindex != 0
}

/// Asks the routing table by which device packets leave for an address. Returns the device, or 0 if
/// there is no route, and the source address that the kernel would choose, if it reports one. If
/// the kernel refuses the look-up because forwarding is disabled, the device is
/// `config.uplink_ifindex`.
#[inline(always)]
fn route(
    skb: *mut __sk_buff,
    config: &Config,
    destination: &Address,
    protocol: u8,
    way: &mut Way,
) -> (u32, Address) {
    const FOUND: i64 = BPF_FIB_LKUP_RET_SUCCESS as i64;
    const FOUND_TOO_BIG: i64 = BPF_FIB_LKUP_RET_FRAG_NEEDED as i64;
    const FOUND_WITHOUT_SOURCE: i64 = BPF_FIB_LKUP_RET_NO_SRC_ADDR as i64;
    const FORWARDING_DISABLED: i64 = BPF_FIB_LKUP_RET_FWD_DISABLED as i64;
    let lookup = &mut way.lookup;
    let (is_v4, host) = (destination.is_v4(), config.host_ifindex);
    // The route is looked up without a source address, as for a socket that has none yet.
    // SAFETY: the structure has only integers, for which all zeros is a valid value.
    *lookup = unsafe { core::mem::zeroed() };
    lookup.l4_protocol = protocol;
    lookup.ifindex = host;
    if is_v4 {
        lookup.family = AF_INET;
        lookup.__bindgen_anon_4.ipv4_dst = destination.v4().raw();
    } else {
        lookup.family = AF_INET6;
        lookup.__bindgen_anon_4.ipv6_dst = destination.words().map(Be32::raw);
    }
    // SAFETY: `skb` is the pointer to the current packet that `find_way` got from `Packet::raw`.
    let skb = unsafe { Skb::from_raw(skb) };
    let mut found = skb.look_up_route(lookup, BPF_FIB_LOOKUP_SRC);
    if found < 0 {
        // Linux before 6.7 does not know the flag `BPF_FIB_LOOKUP_SRC` and rejects the look-up. So
        // it is repeated without the flag.
        found = skb.look_up_route(lookup, 0);
    }
    way.is_unrouted = found == i64::from(BPF_FIB_LKUP_RET_NOT_FWDED);
    match found {
        FOUND | FOUND_TOO_BIG | FOUND_WITHOUT_SOURCE if lookup.ifindex != host => {
            // SAFETY: the fields of this union are integers, and all its bytes are initialised. So
            // any field may be read.
            let named = unsafe {
                if is_v4 {
                    Address::from_v4(Be32::from_raw(lookup.__bindgen_anon_3.ipv4_src))
                } else {
                    Address::from_words(lookup.__bindgen_anon_3.ipv6_src.map(Be32::from_raw))
                }
            };
            (lookup.ifindex, named)
        }
        FORWARDING_DISABLED => (config.uplink_ifindex, Address::UNSPECIFIED),
        // There is no route, or none that tasks may use. Tasks must not reach the host's loopback
        // and IPv6 link-local addresses, the addresses of the host link, and destinations that the
        // routing table forbids.
        _ => (0, Address::UNSPECIFIED),
    }
}

/// Chooses the source address for tasks' packets that leave by the device `ifindex`.
///
/// `named` is the source address that the kernel chose. It is used if it is a permanent address of
/// this host. A temporary address may expire before the conversation ends, so the order is
/// otherwise: the device's own address, `named` if it is temporary, the host's address in `config`.
#[inline(always)]
fn source_on(config: &Config, is_v4: bool, ifindex: u32, named: Address) -> Address {
    let key = EndpointKey {
        vni: Vni::HOST,
        address: named,
    };
    let local = maps::local_address(&key).copied().unwrap_or_default();
    if local != 0 && local & EndpointKey::IS_TEMPORARY == 0 {
        return named;
    }
    match maps::uplink(&ifindex) {
        Some(uplink) if uplink.address(is_v4) != Address::UNSPECIFIED => uplink.address(is_v4),
        _ if local != 0 => named,
        _ => config.outside(is_v4),
    }
}
