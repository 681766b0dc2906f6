//! Rewrites the ports of SCTP packets.

use orch_ebpf_common::headers::{Part, SctpHeader, sctp};
use orch_ebpf_common::{DropReason, Flow};

use crate::parse::packet::Packet;

/// Gives an SCTP packet the ports of its flow, and corrects the checksum. Fails for a fragment
/// whose ports would change: the checksum covers the whole packet, so it cannot be corrected there.
#[inline(always)]
pub fn rewrite_ports(packet: &Packet, flow: &Flow) -> Result<(), DropReason> {
    if flow.source_port == packet.source_port && flow.destination_port == packet.destination_port {
        return Ok(());
    }
    if packet.ip.part != Part::Whole {
        return Err(DropReason::Fragment);
    }
    if replace_ports(packet, flow) {
        Ok(())
    } else {
        Err(DropReason::RewriteFailed)
    }
}

#[inline(never)]
fn replace_ports(packet: &Packet, flow: &Flow) -> bool {
    try_replace_ports(packet, flow).is_ok()
}

#[inline(always)]
fn try_replace_ports(packet: &Packet, flow: &Flow) -> Result<(), DropReason> {
    let mut header: SctpHeader = packet.transport()?;
    let from = header.ports();
    header.source = flow.source_port;
    header.destination = flow.destination_port;
    let len = (packet.ip.end - packet.ip.l4) as u32;
    let [checksum, from, to] = [header.checksum, from, header.ports()].map(u32::from_le_bytes);
    header.checksum = sctp_checksum(checksum, from, to, len).to_le_bytes();
    packet.skb.store_summed(packet.ip.l4, &header)
}

/// Computes the new checksum of an SCTP packet of `len` bytes after its ports have changed. `from`
/// holds both old ports, and `to` both new ones. These two, `checksum` and the result are each four
/// bytes of the packet, read as a little-endian number.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn sctp_checksum(checksum: u32, from: u32, to: u32, len: u32) -> u32 {
    let [checksum, from, to] = [checksum, from, to].map(u32::to_le_bytes);
    u32::from_le_bytes(sctp::replace_ports(checksum, from, to, len as u16))
}
