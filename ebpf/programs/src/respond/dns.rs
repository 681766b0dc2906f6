//! Answers DNS queries of containers, for the names of services and containers, and for the names
//! that belong to their addresses.
//!
//! Containers send their queries to Docker's resolver. The socket hooks redirect these queries to
//! the gateway of a container's network, and the code in this file answers in place of the gateway.
//!
//! Like Docker's resolver, this code answers only the types A, AAAA, MX and PTR, and leaves queries
//! to other servers alone.
//!
//! The exception is a container that the hooks do not redirect, because it has only just started or
//! has no IPv4 address. Docker's resolver forwards its queries to another DNS server, often from
//! the container's network namespace, so queries to any address are answered for such a container.

mod response;

use aya_ebpf::bindings::__sk_buff;
use orch_ebpf_common::dns::{DnsHeader, QuestionTail, lower_case, name_len};
use orch_ebpf_common::headers::UdpHeader;
use orch_ebpf_common::names::NAME_BYTES;
use orch_ebpf_common::{
    Attachment, Be16, Config, DropReason, NameAddresses, Sandbox, Vni, WireName,
};

use crate::kernel::numbers::opaque;
use crate::parse::packet::{Headers, Packet};
use crate::route::decision::Outcome;
use crate::state::maps;
use crate::state::scratch::Scratch;
use response::{respond, respond_name};

/// Loops use an exclusive range up to this, because the verifier needs a second pass to see that an
/// inclusive one ends.
const SEARCHED_NETWORKS: usize = Sandbox::NETWORKS;

/// Turns a DNS query into the response and sends it back, if one of the container's networks knows
/// the queried name. `None` if no network knows the name, if the name is too long, if the query is
/// for another record type or another server, or if it is not a plain query with one question. The
/// caller then handles the query like any other packet to its destination.
#[inline(always)]
pub fn answer(
    packet: &Packet,
    scratch: &mut Scratch,
    attachment: &Attachment,
    vni: Vni,
) -> Option<Outcome> {
    if attachment.redirects_dns != 0 && !is_for_gateway(packet, vni) {
        return None;
    }
    if !read_name(packet, scratch) {
        return None;
    }
    let sandbox = maps::sandbox(&attachment.sandbox);
    match query_type(packet, scratch) {
        // An empty answer to MX makes mail clients use the address (RFC 5321, section 5.1).
        QuestionTail::A | QuestionTail::AAAA | QuestionTail::MX => {
            let addresses = match look_up(scratch, sandbox, vni) {
                Some(addresses) => addresses,
                None => look_up_shortened(packet, scratch, sandbox, vni)?,
            };
            Some(Ok(respond(packet, scratch, addresses)))
        }
        QuestionTail::PTR => {
            let name = look_up_reverse(scratch, sandbox, vni)?;
            Some(Ok(respond_name(packet, scratch, name)))
        }
        _ => None,
    }
}

/// Whether the packet goes to a gateway of the network `vni`. Not inlined, to save stack.
#[inline(never)]
fn is_for_gateway(packet: &Packet, vni: Vni) -> bool {
    maps::subnet(vni, packet.ip.destination)
        .is_some_and(|subnet| subnet.gateway == packet.ip.destination)
}

/// The record type of a query whose name has been read; zero if the query is truncated.
#[inline(never)]
fn query_type(packet: &Packet, scratch: &Scratch) -> Be16 {
    let at = packet.ip.l4 + UdpHeader::LEN + DnsHeader::LEN + scratch.name_len as usize;
    let tail: Result<QuestionTail, _> = packet.skb.load(at);
    tail.map_or(Be16::ZERO, |tail| tail.kind)
}

/// Reads the name from a DNS query into `scratch.name`. `false` if the packet is not a plain query
/// with one question, or if the name is malformed or too long to be answered here.
#[inline(never)]
fn read_name(packet: &Packet, scratch: &mut Scratch) -> bool {
    try_read_name(packet, scratch).is_ok()
}

#[inline(always)]
fn try_read_name(packet: &Packet, scratch: &mut Scratch) -> Result<(), DropReason> {
    let message = packet.ip.l4 + UdpHeader::LEN;
    let header: DnsHeader = packet.skb.load(message)?;
    if !header.is_single_query() {
        return Err(DropReason::Malformed);
    }
    if !find_end(packet, scratch) {
        return Err(DropReason::Malformed);
    }
    let len = scratch.name_len as usize;
    scratch.name.name = [0; NAME_BYTES];
    packet
        .skb
        .load_bytes(message + DnsHeader::LEN, &mut scratch.name.name, len)?;
    lower_case(&mut scratch.name.name);
    Ok(())
}

/// Finds the end of the name in a DNS query, and writes the name's length in bytes, with its
/// closing zero, to `scratch.name_len`. `false` if the name is malformed or too long.
#[inline(never)]
fn find_end(packet: &Packet, scratch: &mut Scratch) -> bool {
    let at = packet.ip.l4 + UdpHeader::LEN + DnsHeader::LEN;
    // The length of the name is not known yet. So as many bytes are read as the longest name may
    // have, or all bytes up to the packet's end if there are fewer.
    let available = packet.skb.len().wrapping_sub(at as u32) as usize;
    let len = if available > NAME_BYTES {
        NAME_BYTES
    } else {
        available
    };
    if packet.skb.load_bytes(at, &mut scratch.packet, len).is_err() {
        return false;
    }
    scratch.name_len = measure_name(scratch);
    scratch.name_len != 0 && scratch.name_len as usize <= len
}

/// The length of the name in `scratch.packet`; 0 if it is malformed. Exported, so that the verifier
/// checks the loop only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn measure_name(scratch: *const Scratch) -> u32 {
    // SAFETY: `find_end` makes the pointer from a reference.
    let scratch = unsafe { scratch.as_ref() };
    let wire = scratch.and_then(|scratch| scratch.packet.first_chunk::<NAME_BYTES>());
    wire.and_then(name_len).unwrap_or(0) as u32
}

/// The networks in which a container's query is looked up, by index. `None` after the last one.
/// Until the container is known, there is only `vni`, the network of the query's source address.
#[inline(always)]
fn network(sandbox: Option<&Sandbox>, vni: Vni, index: usize) -> Option<Vni> {
    let Some(sandbox) = sandbox else {
        return (index == 0).then_some(vni);
    };
    if index >= sandbox.count as usize {
        return None;
    }
    sandbox.networks.get(opaque(index)).copied()
}

/// Looks up the addresses that belong to the name `scratch.name` in the networks of the container.
/// Returns the first match, or `None` if there is none.
#[inline(never)]
fn look_up(
    scratch: &mut Scratch,
    sandbox: Option<&Sandbox>,
    vni: Vni,
) -> Option<&'static NameAddresses> {
    for index in 0..SEARCHED_NETWORKS {
        scratch.name.vni = network(sandbox, vni, index)?;
        if let Some(addresses) = maps::name(&scratch.name) {
            return Some(addresses);
        }
    }
    None
}

/// Looks up the name that belongs to an address, for reverse DNS queries (`in-addr.arpa`,
/// `ip6.arpa`). `None` for all other queries, and if none of the container's networks knows the
/// address.
#[inline(never)]
fn look_up_reverse(
    scratch: &mut Scratch,
    sandbox: Option<&Sandbox>,
    vni: Vni,
) -> Option<&'static WireName> {
    for index in 0..SEARCHED_NETWORKS {
        scratch.name.vni = network(sandbox, vni, index)?;
        if let Some(name) = maps::reverse_name(&scratch.name) {
            return Some(name);
        }
    }
    None
}

/// Looks up a name that has the name of one of the container's networks at its end. For
/// `web.frontend`, this finds the addresses of `web` in the network `frontend`.
#[inline(never)]
fn look_up_shortened(
    packet: &Packet,
    scratch: &mut Scratch,
    sandbox: Option<&Sandbox>,
    vni: Vni,
) -> Option<&'static NameAddresses> {
    for index in 0..SEARCHED_NETWORKS {
        let vni = network(sandbox, vni, index)?;
        if shorten(packet, scratch, vni)
            && let Some(addresses) = maps::name(&scratch.name)
        {
            return Some(addresses);
        }
    }
    None
}

/// Takes the name of the network `vni` off the end of the queried name, and writes the rest to
/// `scratch.name`. `false` if the queried name does not end with the network's name.
#[inline(always)]
fn shorten(packet: &Packet, scratch: &mut Scratch, vni: Vni) -> bool {
    let (skb, config, headers) = packet.raw();
    shorten_name(skb, config, headers, scratch, vni.get()) != 0
}

/// Does the work of [`shorten`]: writes the queried name without the name of the network `vni` to
/// `scratch.name`. Returns 1, or 0 if the queried name does not end with the network's name.
/// Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn shorten_name(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
    scratch: *mut Scratch,
    vni: u32,
) -> i32 {
    // SAFETY: `shorten` passes the result of `Packet::raw` for a packet that stays borrowed during
    // this call, and `scratch` comes from a mutable reference.
    match unsafe { (Packet::from_raw(skb, config, headers), scratch.as_mut()) } {
        (Some(packet), Some(scratch)) => try_shorten(&packet, scratch, Vni::new(vni)) as i32,
        _ => 0,
    }
}

#[inline(always)]
fn try_shorten(packet: &Packet, scratch: &mut Scratch, vni: Vni) -> bool {
    let Some(network) = maps::suffix(&vni) else {
        return false;
    };
    let (len, behind) = (scratch.name_len as usize, network.len as usize);
    if behind == 0 || behind >= len || len > NAME_BYTES {
        return false;
    }
    let at = packet.ip.l4 + UdpHeader::LEN + DnsHeader::LEN;
    let own = len - behind;
    if !read_part(packet, scratch, at + own, behind) || differ(&scratch.name.name, &network.bytes) {
        return false;
    }
    scratch.name.vni = vni;
    read_part(packet, scratch, at, own)
}

/// Copies `len` bytes of the queried name to `scratch.name`, in lower case. They begin at the
/// offset `at` of the packet. `false` if they cannot be read.
#[inline(always)]
fn read_part(packet: &Packet, scratch: &mut Scratch, at: usize, len: usize) -> bool {
    let name = &mut scratch.name.name;
    *name = [0; NAME_BYTES];
    let read = packet.skb.load_bytes(at, name, len);
    lower_case(name);
    read.is_ok()
}

/// Whether two names differ. All bytes are compared, even after the first difference, so that the
/// verifier has only one path to check.
#[inline(always)]
fn differ(a: &[u8; NAME_BYTES], b: &[u8; NAME_BYTES]) -> bool {
    let pairs = a.iter().zip(b);
    pairs.fold(0, |found, (a, b)| found | (a ^ b)) != 0
}
