//! A cache of the last decisions about active TCP connections. UDP flows count as such here.
//!
//! To find out where a packet goes takes five or more look-ups in maps. For the next packet of the
//! same TCP connection, the result is the same. So the result is remembered for one tick of the
//! kernel's clock, which lasts 1 to 10 ms. A change in the maps may take this long to affect an
//! active connection.
//!
//! If the connection has a flow, that flow is still looked up for every packet, because the packets
//! are counted in it.

use aya_ebpf::macros::map;
use aya_ebpf::maps::{Array, PerCpuArray};
use orch_ebpf_common::flow::place;
use orch_ebpf_common::headers::Part;
use orch_ebpf_common::{Address, Be16, Endpoint, FlowKey, Vni};

use crate::kernel::clock::tick;
use crate::parse::packet::{Kind, Packet};
use crate::state::shared::Shared;

/// The remembered decision about the packets of a TCP connection: how they are handled, and where
/// they go.
#[repr(C)]
pub struct Way {
    /// The tick of the kernel's clock (jiffy) in which the decision was made.
    tick: u64,
    /// The number of the device by which the packets arrive.
    ifindex: u32,
    /// The network that is named in the packets' tunnel headers; [`Vni::HOST`] for packets without
    /// tunnel headers.
    named: Vni,
    source: Address,
    destination: Address,
    ports: [Be16; 2],
    /// The network to which the addresses of the packets belong.
    pub vni: Vni,
    /// How the packets are handled.
    course: Course,
    /// A TCP connection and a UDP flow can have the same addresses and ports.
    protocol: u8,
    /// The task to which the packets are delivered, if they go to a task.
    pub endpoint: Endpoint,
}

/// The ways in which the packets of a connection can be handled.
#[repr(u8)]
#[derive(Clone, Copy, PartialEq, Eq)]
enum Course {
    /// The packets are delivered unchanged to the task that has their destination address.
    Task,
    /// The packets have a flow, which says how to rewrite and deliver them.
    Flow,
    /// The packets are left to the host's network stack.
    Host,
}

impl Way {
    /// The task to which the packets are delivered unchanged; `None` if they have a flow or are
    /// left to the host.
    #[inline(always)]
    pub fn straight(&self) -> Option<&Endpoint> {
        (self.course == Course::Task).then_some(&self.endpoint)
    }

    /// Whether the packets are left to the host's network stack.
    #[inline(always)]
    pub fn is_of_host(&self) -> bool {
        self.course == Course::Host
    }
}

/// The remembered decisions of this CPU. The index is a hash of the addresses and ports of a
/// connection.
#[map]
static WAYS: PerCpuArray<Way> = PerCpuArray::with_max_entries(PLACES, 0);
/// For each index of `WAYS`, the clock tick in which a conversation with that index was last
/// opened. All CPUs share this map.
#[map]
static BEGUN: Array<u64> = Array::with_max_entries(PLACES, 0);
const PLACES: u32 = 256;

/// The remembered decision about a packet's TCP connection. `None` unless this CPU has remembered
/// one in the current clock tick, and no conversation with the same index in `WAYS` has begun in
/// that tick. Always `None` for SYN segments, fragments and other protocols. `named` is the network
/// in the packet's tunnel headers, or [`Vni::HOST`] if it has none.
#[inline(always)]
pub fn way(packet: &Packet, named: Vni) -> Option<&'static Way> {
    if !is_within_connection(packet) {
        return None;
    }
    let ports = [packet.source_port, packet.destination_port];
    let place = place(&packet.ip.source, &packet.ip.destination, ports, PLACES);
    let way = WAYS.get(place)?;
    let now = tick();
    let is_its = way.tick == now
        && way.ports == ports
        && way.protocol == packet.ip.protocol
        && way.ifindex == packet.skb.ifindex()
        && way.named == named
        && way.source.is(&packet.ip.source)
        && way.destination.is(&packet.ip.destination);
    // A new conversation with the same addresses and ports may have begun in this clock tick. Its
    // packets may have to be rewritten, so the remembered decision is not used.
    let begun = Shared::of_array(&BEGUN, place)?.get();
    (is_its && begun != now).then_some(way)
}

/// Remembers for this clock tick that the packets of a TCP connection are delivered unchanged to
/// the task `endpoint`. Does nothing for packets that [`note`] skips, such as SYN segments.
#[inline(always)]
pub fn remember(packet: &Packet, named: Vni, endpoint: &Endpoint) {
    note(packet, named, Course::Task, endpoint);
}

/// Remembers for this clock tick that the packets of a TCP connection have a flow. `endpoint` is
/// the task to which the flow leads, or [`Endpoint::NONE`] if it leads elsewhere.
#[inline(always)]
pub fn remember_flow(packet: &Packet, named: Vni, endpoint: &Endpoint) {
    note(packet, named, Course::Flow, endpoint);
}

/// Remembers for this clock tick that the packets of a TCP connection are left to the host's
/// network stack.
#[inline(always)]
pub fn remember_host(packet: &Packet) {
    note(packet, Vni::HOST, Course::Host, &Endpoint::NONE);
}

/// Writes a decision to this CPU's cache, in place of any other one with the same index. Skips SYN
/// segments, fragments, DNS queries, other protocols, and packets from the VXLAN device or the
/// splitter. Not inlined, to save stack.
#[inline(never)]
fn note(packet: &Packet, named: Vni, course: Course, endpoint: &Endpoint) {
    // Packets from the VXLAN device or the splitter are never looked up in this cache, so nothing
    // is remembered for them.
    if !is_within_connection(packet) || packet.came_by_tunnel() {
        return;
    }
    let ports = [packet.source_port, packet.destination_port];
    let place = place(&packet.ip.source, &packet.ip.destination, ports, PLACES);
    let Some(way) = WAYS.get_ptr_mut(place) else {
        return;
    };
    // SAFETY: the entry belongs to this CPU, and no other reference to it is in use: the program
    // gets here only if the function `way` returned `None`, or if its result is no longer used.
    // `course` is zero, which is `Course::Task`, or was written as a `Course`. The other fields are
    // integers, for which any content is valid.
    let way = unsafe { &mut *way };
    way.tick = tick();
    way.ifindex = packet.skb.ifindex();
    way.named = named;
    way.source = packet.ip.source;
    way.destination = packet.ip.destination;
    way.ports = ports;
    way.protocol = packet.ip.protocol;
    way.vni = packet.vni;
    way.course = course;
    way.endpoint = *endpoint;
}

/// Records that a conversation has begun whose packets have the key `key`. Decisions that were
/// remembered earlier for this key are then not used.
#[inline(always)]
pub fn note_begin(key: &FlowKey) {
    let ports = [key.source_port, key.destination_port];
    let place = place(&key.source, &key.destination, ports, PLACES);
    if let Some(begun) = Shared::of_array(&BEGUN, place) {
        // Several CPUs may write at the same time, but they write the same clock tick or
        // neighbouring ones. At worst, an old decision is used for one more tick.
        begun.set(tick());
    }
}

/// Whether the decision about a packet may be remembered: it is a TCP segment without the SYN bit
/// or a UDP datagram, and not a fragment. The decision about a DNS query depends on its content.
#[inline(always)]
fn is_within_connection(packet: &Packet) -> bool {
    packet.ip.part == Part::Whole
        && match packet.kind {
            Kind::Tcp => !packet.synchronizes(),
            Kind::Udp => !packet.asks_dns() && !packet.has_other_key(),
            _ => false,
        }
}
