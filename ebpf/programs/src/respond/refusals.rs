//! Limits how many refusals a sender gets. Refusals are ICMP errors and resets of connections.
//!
//! Without a limit, every packet of a flood would get an answer. If the flood has a forged source
//! address, the answers would hit the host that really has this address (RFC 4443 section 2.4 (f)).
//! Each sender has a limit of its own, so that a flood from one sender does not stop the refusals
//! that others need.

use aya_ebpf::macros::map;
use aya_ebpf::maps::LruHashMap;
use orch_ebpf_common::Address;

use crate::kernel::clock::nanoseconds;
use crate::parse::packet::Packet;
use crate::route::decision::Decision;
use crate::state::limit::Limit;
use crate::state::shared::{Shared, field};

/// A sender of packets. It is identified by its address together with the device by which its
/// packets arrive.
#[repr(C)]
struct Sender {
    address: Address,
    ifindex: u32,
}

/// How much of its limits a sender has used up. Each field is a point in time, in nanoseconds.
/// After that point, the sender may get a full burst of refusals again. Each refusal moves the
/// point one interval into the future.
#[repr(C)]
#[derive(Clone, Copy)]
struct Had {
    /// The time, in nanoseconds, from which the sender may again get a full burst of ICMP errors
    /// about other packets than TCP and SCTP. "Packet too big" is not counted here.
    errors: u64,
    /// The time, in nanoseconds, from which the sender may again get a full burst of the refusals
    /// without which a client would wait for long: refusals of TCP and SCTP packets, and of packets
    /// that are too big.
    answers: u64,
}

/// The senders that got refusals recently. If a sender was evicted from this map, it may get a full
/// burst of refusals again.
#[map]
static SENDERS: LruHashMap<Sender, Had> = LruHashMap::with_max_entries(8192, 0);

/// The limit for ICMP errors about other packets than TCP and SCTP, except "packet too big". It is
/// the one that Linux has (`inet_peer_xrlim_allow`, `icmp_ratelimit`).
const ERRORS: Limit = Limit {
    burst: 6,
    interval: 1_000_000_000,
};
/// The limit for refusals of TCP and SCTP packets, and of packets that are too big. Linux has no
/// limit for resets of closed ports or for "packet too big". A thousand per second are more than
/// any real client needs.
const ANSWERS: Limit = Limit {
    burst: 1_000,
    interval: 1_000_000,
};

/// Whether the sender of a refused packet may get an answer. If so, the answer is counted against
/// the sender's limit of refusals; the caller sends it. `false` if the limit is reached, or if the
/// sender cannot be recorded.
#[inline(never)]
pub fn may_answer(packet: &Packet, decision: Decision) -> bool {
    let sender = Sender {
        address: packet.ip.source,
        ifindex: packet.skb.ifindex(),
    };
    if Shared::of_table(&SENDERS, &sender).is_none() {
        let none = Had {
            errors: 0,
            answers: 0,
        };
        _ = SENDERS.insert(&sender, &none, 0);
    }
    let Some(had) = Shared::of_table(&SENDERS, &sender) else {
        return false;
    };
    let now = nanoseconds();
    if packet.is_stateful() || decision == Decision::TooBig {
        ANSWERS.takes(field!(had.answers), now)
    } else {
        ERRORS.takes(field!(had.errors), now)
    }
}
