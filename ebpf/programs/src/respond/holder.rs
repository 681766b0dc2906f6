//! Answers ARP and neighbor discovery for the floating IPs that this node holds, and stops when
//! another node claims one. Neither needs the daemon.

use aya_ebpf::bindings::{__sk_buff, TC_ACT_SHOT};
use orch_ebpf_common::headers::{ArpMessage, EthernetHeader, UdpHeader};
use orch_ebpf_common::{Address, Be32, Config, DropReason, EndpointKey, Floating, Vni};

use crate::kernel::skb::Skb;
use crate::parse::packet::{Headers, Packet, reflect_to_device};
use crate::respond::ndp;
use crate::route::decision::{Outcome, PASS, verdict};
use crate::state::maps;

/// The number of a floating IP; 0 for other addresses.
#[inline(always)]
fn number_of(address: Address) -> u32 {
    let vni = Vni::HOST;
    maps::local_address(&EndpointKey { vni, address }).map_or(0, |local| Floating::number(*local))
}

/// Whether a packet is for a floating IP.
#[inline(never)]
pub fn is_destination_of(packet: &Packet) -> bool {
    number_of(packet.ip.destination) != 0
}

/// The floating IP with this number, if this node answers for it on the packet's device.
#[inline(always)]
fn held(skb: Skb, number: u32) -> Option<&'static Floating> {
    let floating = maps::floating(&number)?;
    let is_fenced = maps::fenced(number)?.get() == floating.epoch;
    (floating.ifindex == skb.ifindex() && !is_fenced).then_some(floating)
}

/// Turns an ARP request for a held address into the reply, and returns the verdict that sends it
/// back. Returns [`PASS`] for other messages.
#[inline(never)]
pub fn answer_arp(skb: Skb) -> i32 {
    verdict(try_arp(skb))
}

#[inline(always)]
fn try_arp(skb: Skb) -> Outcome {
    let Ok(request) = skb.load_anywhere::<ArpMessage>(EthernetHeader::LEN) else {
        return Ok(PASS);
    };
    // Answering the announcement of the next holder would take the clients back.
    if !request.is_request() || request.is_announcement() {
        return Ok(PASS);
    }
    let target = Address::from_v4(Be32::from_bytes(request.target));
    let Some(floating) = held(skb, number_of(target)) else {
        return Ok(PASS);
    };
    skb.store_anywhere(EthernetHeader::LEN, &request.reply(floating.mac))?;
    skb.store_anywhere(0, &floating.mac)?;
    reflect_to_device(skb)
}

/// Like [`answer_arp`] for neighbor discovery.
#[inline(always)]
pub fn answer_solicitation(packet: &Packet) -> i32 {
    let (skb, config, headers) = packet.raw();
    answer_for_floating_ip(skb, config, headers)
}

/// Does the work of [`answer_solicitation`]. Exported, so that the verifier checks it only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn answer_for_floating_ip(
    skb: *mut __sk_buff,
    config: *const Config,
    headers: *mut Headers,
) -> i32 {
    // SAFETY: the only caller passes the result of `Packet::raw` for a packet that stays borrowed.
    match unsafe { Packet::from_raw(skb, config, headers) } {
        Some(packet) => verdict(try_solicitation(&packet)),
        None => verdict(Err(DropReason::NotConfigured)),
    }
}

#[inline(always)]
fn try_solicitation(packet: &Packet) -> Outcome {
    let number = ndp::solicited(packet).map_or(0, number_of);
    if number == 0 {
        return Ok(PASS);
    }
    let Some(floating) = held(packet.skb, number) else {
        return Ok(TC_ACT_SHOT);
    };
    ndp::advertise(packet, (floating.address, floating.mac), false)?;
    reflect_to_device(packet.skb)
}

/// Reads the claim in a probe whose UDP header begins at `l4`. If it has a later epoch than this
/// node knows, the node stops answering for the address.
#[inline(never)]
pub fn note_claim(skb: Skb, l4: usize) -> bool {
    try_claim(skb, l4 + UdpHeader::LEN).is_some()
}

#[inline(always)]
fn try_claim(skb: Skb, payload: usize) -> Option<()> {
    let number = skb.load_anywhere::<Be32>(payload).ok()?.get();
    let epoch: Be32 = skb.load_anywhere(payload + size_of::<Be32>()).ok()?;
    let known = maps::floating(&number)?.epoch;
    // CPUs that race here write the same value.
    (epoch.get() > known)
        .then_some(maps::fenced(number)?)
        .map(|fenced| fenced.set(known))
}
