//! Adds the tunnel headers to a packet and sends the result, without the help of the VXLAN device.
//!
//! With that device, each packet would go through the host's network stack a second time. The
//! device still sends the packets that cannot be handled here, for example those that must be
//! fragmented, merged UDP packets that the kernel must split again, and packets to hosts that are
//! not in the map `TUNNELS`.

use aya_ebpf::bindings::{__sk_buff, BPF_FIB_LKUP_RET_SUCCESS};
use aya_ebpf::macros::map;
use aya_ebpf::maps::PerCpuArray;
use orch_ebpf_common::headers::{
    EthernetHeader, Ipv4Header, TunnelHeaders, UDP, UdpHeader, VxlanHeader,
};
use orch_ebpf_common::{Address, Be16, Be32, Config, DropReason, MacAddress, Tag};

use crate::kernel::clock::tick;
use crate::kernel::skb::{AF_INET, Skb, TUNNEL_TTL, to_neighbour};
use crate::parse::packet::{Headers, Kind, L3, Packet};
use crate::route::decision::{DROPPED, verdict};
use crate::route::mtu;
use crate::state::maps;
use crate::state::scratch::{reread, room};
use crate::tunnel::{congestion, narrow_path};

/// Tunnel headers are only added to frames with fewer bytes than this. An IPv4 packet can have
/// 65,535 bytes, and the headers need a part of them.
const MOST: u32 = 65_000;
/// The result of [`put_on`] if it has not changed the packet.
const LEFT: i32 = 0;

/// Adds the tunnel headers to a packet, and returns the tc verdict that sends it to the host
/// `node`, or an encoded reason to drop it. `None` if the VXLAN device must send the packet
/// instead. The packet is then unchanged.
#[inline(always)]
pub fn send(packet: &Packet, header: VxlanHeader, node: &Address) -> Option<i32> {
    if !(can_take_headers(packet) && mtu::fits(packet)) {
        return None;
    }
    room().ok()?.tunnel.vxlan = header;
    let (skb, config, headers) = packet.raw();
    // `next_hop`, `put_on` and `leave` are called one after the other, and not one by the other,
    // because each needs a large part of the stack.
    let hop = next_hop(packet, node)?;
    match put_on(skb, config, headers, node) {
        LEFT => None,
        DROPPED.. => Some(verdict(Err(DropReason::RewriteFailed))),
        _ => Some(leave(hop)),
    }
}

#[inline(never)]
fn leave(hop: &Hop) -> i32 {
    to_neighbour(hop.ifindex, hop.neighbour)
}

/// The next hop on the way to the host `node`. `None` if the VXLAN device must send this packet.
#[inline(never)]
fn next_hop(packet: &Packet, node: &Address) -> Option<&'static Hop> {
    let (skb, config, _) = packet.raw();
    let mut next = hop(node)?;
    if !next.leads_to(node) {
        if !find_hop(skb, config, node) {
            return None;
        }
        next = hop(node)?;
    }
    (packet.skb.len() <= next.largest).then_some(next)
}

/// The next hop on the way to another host of the cluster, as the routing table named it.
#[repr(C)]
struct Hop {
    /// The IPv4 address of the host to which this next hop leads.
    node: Be32,
    /// The number of the device by which packets to the other host leave.
    ifindex: u32,
    /// The IP address of the next hop. This is a router, or the other host itself.
    neighbour: Be32,
    /// Bytes of the largest frame that the programs send there themselves, see [`narrow_path`].
    largest: u32,
    /// The tick of the kernel's clock (1 to 10 ms long) in which the route was looked up. The entry
    /// is valid only during that tick.
    found: u64,
}

/// A cache of the next hops that this CPU has looked up. The index is the address of the other host
/// modulo [`HOPS_MAX`]. An entry is reused for one tick of the kernel's clock (1 to 10 ms), because
/// looking up a route takes longer than adding the tunnel headers.
#[map]
static HOPS: PerCpuArray<Hop> = PerCpuArray::with_max_entries(HOPS_MAX, 0);
const HOPS_MAX: u32 = 64;

/// The entry of the cache [`HOPS`] in which the next hop to the host `node` is kept. The entry may
/// be outdated or belong to another host; [`Hop::leads_to`] checks both.
#[inline(always)]
fn hop(node: &Address) -> Option<&'static mut Hop> {
    let hop = HOPS.get_ptr_mut(node.v4().get() % HOPS_MAX)?;
    // SAFETY: the entry belongs to this CPU and holds integers. Only the program that handles this
    // packet uses it, and it holds one reference at a time.
    Some(unsafe { &mut *hop })
}

impl Hop {
    /// Whether this entry belongs to the host `node`, and was written in the current tick of the
    /// kernel's clock.
    #[inline(always)]
    fn leads_to(&self, node: &Address) -> bool {
        self.node == node.v4() && self.found == tick()
    }
}

/// Whether the device `ifindex` leads to the host `node`, according to the cache [`HOPS`] or the
/// map `TUNNELS`. Only then may tunnel packets of that host bypass the VXLAN device.
#[inline(always)]
pub fn reaches(node: &Address, ifindex: u32) -> bool {
    hop(node).is_some_and(|hop| hop.leads_to(node) && hop.ifindex == ifindex)
        || maps::tunnel(node).is_some_and(|device| *device == ifindex)
}

/// Whether a program can add the tunnel headers to a packet. `false` if the frame has [`MOST`]
/// bytes or more. Also `false` if the kernel has merged several packets into this one and they are
/// not TCP: behind tunnel headers, the kernel splits only TCP correctly.
#[inline(always)]
pub fn can_take_headers(packet: &Packet) -> bool {
    let is_whole = packet.kind == Kind::Tcp || packet.skb.gso_size() == 0;
    is_whole && packet.skb.len() < MOST
}

/// Looks up the route to the host `node`, and writes the next hop to [`HOPS`]. `false` if the map
/// `TUNNELS` does not contain that host, if there is no route, or if the route uses another device
/// than the map names. Then the VXLAN device sends the packet, because it always follows the
/// current route. So a changed route takes effect even while the daemon, which keeps `TUNNELS` up
/// to date, is not running.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn find_hop(skb: *mut __sk_buff, config: *const Config, node: *const Address) -> bool {
    // SAFETY: the only caller, `next_hop`, passes the kernel's pointer to the packet, and makes
    // `config` and `node` from references.
    match unsafe { (Skb::from_raw(skb), config.as_ref(), node.as_ref()) } {
        (skb, Some(config), Some(node)) => try_find(skb, config, node).unwrap_or(false),
        _ => false,
    }
}

#[inline(always)]
fn try_find(skb: Skb, config: &Config, node: &Address) -> Result<bool, DropReason> {
    const FOUND: i64 = BPF_FIB_LKUP_RET_SUCCESS as i64;
    // Before Linux 6.2, the verifier accepts a map's key only if it lies on the stack, in a packet
    // or in a map. So the address is copied to the stack.
    let Some(ifindex) = maps::tunnel(&reread(node)) else {
        return Ok(false);
    };
    let lookup = &mut room()?.lookup;
    // SAFETY: `bpf_fib_lookup` consists of integers, so all zeros is a valid value.
    *lookup = unsafe { core::mem::zeroed() };
    lookup.family = AF_INET;
    lookup.l4_protocol = UDP;
    lookup.ifindex = config.host_ifindex;
    lookup.__bindgen_anon_3.ipv4_src = config.outside_v4.v4().raw();
    lookup.__bindgen_anon_4.ipv4_dst = node.v4().raw();
    if skb.look_up_route(lookup, 0) != FOUND || lookup.ifindex != *ifindex {
        return Ok(false);
    }
    *hop(node).ok_or(DropReason::NotConfigured)? = Hop {
        node: node.v4(),
        ifindex: lookup.ifindex,
        // SAFETY: a union of integers; any of them may be read.
        neighbour: Be32::from_raw(unsafe { lookup.__bindgen_anon_4.ipv4_dst }),
        largest: match narrow_path::is_reported(node) {
            true => mtu::SMALL,
            false => u32::MAX,
        },
        found: tick(),
    };
    Ok(true)
}

/// Adds to the packet the same tunnel headers as the VXLAN device would. The caller has put the
/// VXLAN header into [`room`] before. Returns 1 on success, [`LEFT`] if the kernel refuses to make
/// room for the headers, and at least [`DROPPED`] if the packet must be dropped.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn put_on(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
    node: *const Address,
) -> i32 {
    // SAFETY: the only caller, `send`, passes the pointers of `Packet::raw` and keeps that packet
    // borrowed during the call. It makes `node` from a reference.
    match unsafe { (Packet::from_raw(skb, config, headers), node.as_ref()) } {
        (Some(packet), Some(node)) => verdict(try_put_on(&packet, node).map(i32::from)),
        _ => LEFT,
    }
}

#[inline(always)]
fn try_put_on(packet: &Packet, node: &Address) -> Result<bool, DropReason> {
    let room = room()?;
    let headers = &mut room.tunnel;
    begin_headers(packet, headers, room.tag);
    if !packet.skb.make_room_for_tunnel(TunnelHeaders::LEN) {
        return Ok(false);
    }
    finish_headers(packet, headers, (packet.config.outside_v4.v4(), node.v4()))?;
    Ok(true)
}

/// Fills in the inner Ethernet header and the UDP ports of `headers`. Call this before room for the
/// headers is made in the packet, because these values follow from the unchanged packet.
#[inline(always)]
pub fn begin_headers(packet: &Packet, headers: &mut TunnelHeaders, tag: Tag) {
    let (skb, config) = (packet.skb, packet.config);
    headers.carried = EthernetHeader {
        destination: MacAddress::GATEWAY,
        source: tag.mac(),
        ether_type: Be16::new(skb.ether_type()),
    };
    headers.udp = UdpHeader {
        source: source_port(skb.flow_hash(), config),
        destination: Be16::new(config.tunnel_port),
        len: Be16::ZERO,
        // A checksum of zero means "no checksum". RFC 7348 section 5 recommends that for the UDP
        // header of a tunnel packet.
        checksum: Be16::ZERO,
    };
}

/// Completes the tunnel headers with the lengths and with these source and destination addresses,
/// and writes them into the room that was made for them in the packet.
#[inline(always)]
pub fn finish_headers(
    packet: &Packet,
    headers: &mut TunnelHeaders,
    (source, destination): (Be32, Be32),
) -> Result<(), DropReason> {
    let len = (packet.skb.len() as usize - L3 - Ipv4Header::LEN) as u16;
    headers.udp.len = Be16::new(len);
    headers.ip = Ipv4Header::new(source, destination, UDP, len)
        .passed_on(congestion::of_tunnel(packet.ip.class), TUNNEL_TTL);
    packet.skb.store(L3, headers)
}

/// The source port for the UDP header of a tunnel packet. Routers use it to distribute
/// conversations over several paths. The VXLAN device would choose the same port
/// (`udp_flow_src_port`). This matters because that device sends some packets of a conversation,
/// and the programs send the others.
#[inline(always)]
fn source_port(hash: u32, config: &Config) -> Be16 {
    let (first, last) = (config.ephemeral_first, config.ephemeral_last);
    let hash = hash ^ (hash << 16);
    let range = u64::from(last.wrapping_sub(first));
    Be16::new(first.wrapping_add(((u64::from(hash) * range) >> 32) as u16))
}
