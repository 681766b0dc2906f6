//! Finds the ports of fragments. A flow is looked up by a packet's ports, but only the first
//! fragment of a datagram contains them. So the ports are remembered when the first fragment
//! arrives.
//!
//! A later fragment that arrives before the first one is not kept back until the ports are known.
//! It is delivered if no ports are needed for that. Otherwise, it is dropped, or left to the host's
//! network stack if it came by an uplink.

use orch_ebpf_common::headers::Part;
use orch_ebpf_common::{FragmentKey, FragmentPorts, Vni, headers};

use crate::parse::packet::{Kind, Packet};
use crate::state::maps;

/// If the packet is the first fragment of a datagram, remembers its ports. If it is a later
/// fragment, sets the ports and the kind in `packet` to those of the first fragment, if that was
/// seen. `vni` is the network in which the packet was seen.
#[inline(always)]
pub fn follow_first(packet: &mut Packet, vni: Vni) {
    remember(packet, vni);
    find(packet, vni);
}

/// If the packet is the first fragment of a datagram, remembers its ports for the later fragments.
#[inline(always)]
pub fn remember(packet: &Packet, vni: Vni) {
    if packet.ip.part == Part::First && packet.has_flow() {
        insert(packet, vni);
    }
}

/// If the packet is a later fragment of a datagram, sets the ports and the kind in `packet` to
/// those of the first fragment. If that was not seen, the kind stays [`Kind::Fragment`]. The bytes
/// of the packet do not change.
#[inline(always)]
pub fn find(packet: &mut Packet, vni: Vni) {
    if packet.ip.part == Part::Later {
        look_up(packet, vni);
    }
}

#[inline(never)]
fn insert(packet: &Packet, vni: Vni) -> bool {
    let ports = FragmentPorts {
        source: packet.source_port,
        destination: packet.destination_port,
    };
    maps::remember_fragment(&key(packet, vni), &ports)
}

#[inline(never)]
fn look_up(packet: &mut Packet, vni: Vni) -> bool {
    let Some(ports) = maps::fragment(&key(packet, vni)) else {
        return false;
    };
    packet.source_port = ports.source;
    packet.destination_port = ports.destination;
    packet.kind = match packet.ip.protocol {
        headers::TCP => Kind::Tcp,
        headers::UDP => Kind::Udp,
        headers::SCTP => Kind::Sctp,
        _ if ports.destination.get() == 0 => Kind::EchoRequest,
        _ => Kind::EchoReply,
    };
    true
}

#[inline(always)]
fn key(packet: &Packet, vni: Vni) -> FragmentKey {
    FragmentKey {
        vni,
        source: packet.ip.source,
        destination: packet.ip.destination,
        id: packet.ip.id,
        protocol: packet.ip.protocol,
        reserved: [0; 3],
    }
}
