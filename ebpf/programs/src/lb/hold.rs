//! Hands the first packets of a sleeping service's clients to the daemon, and takes them back.

use aya_ebpf::bindings::TC_ACT_SHOT;
use aya_ebpf::macros::map;
use aya_ebpf::maps::RingBuf;
use orch_ebpf_common::hold::{HeldPacket, TRAILER};
use orch_ebpf_common::{Address, Be32, Frontend};

use crate::kernel::skb::Skb;
use crate::parse::packet::{Kind, Packet};
use crate::policy::clients;
use crate::route::decision::{Outcome, PASS, verdict};
use crate::state::scratch::{Scratch, copy, scratch};

#[map]
static HELD_PACKETS: RingBuf = RingBuf::pinned(512 * 1024, 0);

/// The limit for each frontend, so that a flood leaves room in the ring for the others: packets at
/// once, and the microseconds until one more.
const BURST: u32 = 512;
const INTERVAL: u32 = 500;

/// Whether a packet without a flow must be held. Only TCP is replayed, so other protocols pass
/// while there is a backend.
#[inline(always)]
pub fn applies(packet: &Packet, frontend: &Frontend) -> bool {
    if packet.skb.is_replayed() {
        // The host's routing rules and firewall may give the mark another meaning.
        packet.skb.set_mark(0);
        return false;
    }
    frontend.flags & Frontend::HOLDS != 0
        && packet.may_open()
        && (packet.kind == Kind::Tcp || frontend.count == 0)
}

/// Moves a packet to the frontend `scratch.frontend` into the ring.
#[inline(always)]
pub fn hold(packet: &Packet, scratch: &mut Scratch) -> i32 {
    // No client has this address, so its entry can count for all of them.
    scratch.client = Address::ANY_V4;
    scratch.lend();
    if !clients::exceeds_rate(BURST, INTERVAL) {
        record(packet, scratch);
    }
    TC_ACT_SHOT
}

#[inline(never)]
fn record(packet: &Packet, scratch: &Scratch) {
    let Some(mut entry) = HELD_PACKETS.reserve::<HeldPacket>(0) else {
        return;
    };
    // SAFETY: the ring's pages were zeroed when it was created, and all bytes are a valid record.
    let held = unsafe { entry.assume_init_mut() };
    copy(&mut held.key, &scratch.key);
    copy(&mut held.frontend, &scratch.frontend);
    held.ifindex = packet.skb.ifindex();
    held.l4 = packet.ip.l4 as u16;
    held.len = match packet.skb.load_bytes(0, &mut held.frame, packet.ip.end) {
        Ok(()) => packet.ip.end as u16,
        Err(_) => 0,
    };
    entry.submit(0);
}

/// Lets a replayed frame arrive at its first device again, so that bans and policy are
/// checked anew. Returns [`PASS`] if that is the host link, with `scratch.asked` set.
#[inline(never)]
pub fn replay(skb: Skb) -> i32 {
    verdict(try_replay(skb))
}

#[inline(always)]
fn try_replay(skb: Skb) -> Outcome {
    let end = (skb.len() as usize).saturating_sub(TRAILER);
    scratch()?.asked = skb.load_anywhere(end)?;
    let device: Be32 = skb.load_anywhere(end + size_of::<Address>())?;
    skb.resize(end)?;
    Ok(match device.get() == skb.ifindex() {
        true => PASS,
        false => skb.to_stack(device.get()),
    })
}
