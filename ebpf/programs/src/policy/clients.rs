//! Decides which clients may use a published port: its allowlist and denylist, bans, and its rate
//! limit.

use aya_ebpf::bindings::BPF_F_NO_PREALLOC;
use aya_ebpf::macros::map;
use aya_ebpf::maps::{HashMap, LpmTrie, LruHashMap, lpm_trie};
use orch_ebpf_common::policy::Ban;
use orch_ebpf_common::{
    Address, Be32, DropReason, EndpointKey, Flow, Frontend, FrontendKey, SourceKey, Vni,
};

use crate::kernel::clock::{nanoseconds, now};
use crate::parse::packet::Packet;
use crate::state::limit::Limit;
use crate::state::maps::{self, MANY};
use crate::state::scratch::{Scratch, copy, scratch};
use crate::state::shared::Shared;

#[map]
static BANS: LpmTrie<Address, Ban> = LpmTrie::pinned(4 * MANY, BPF_F_NO_PREALLOC);
#[map]
static NODE_ADDRESSES: HashMap<Address, u32> = HashMap::pinned(MANY, BPF_F_NO_PREALLOC);
#[map]
static CLIENT_RATES: LruHashMap<SourceKey, u64> = LruHashMap::pinned(MANY / 2, 0);

/// Fails unless the frontend `scratch.frontend` accepts the client `scratch.client`. Bans and the
/// rate limit apply only if it `is_outside`.
#[inline(always)]
pub fn admit(
    packet: &Packet,
    scratch: &mut Scratch,
    frontend: &Frontend,
    is_outside: bool,
) -> Result<(), DropReason> {
    if frontend.flags & Frontend::SOURCES != 0 {
        copy(&mut scratch.source.key.frontend, &scratch.frontend);
        copy(&mut scratch.source.key.client, &scratch.client);
        scratch.lend();
        if !is_listed(frontend.flags) {
            return Err(DropReason::SourceDenied);
        }
    }
    if !is_outside {
        return Ok(());
    }
    scratch.lend();
    if is_banned() {
        return Err(DropReason::Banned);
    }
    // Connections that move here from another node are not new, and held ones were counted before.
    let rate = frontend.rate;
    if rate.burst != 0
        && packet.may_open()
        && !packet.skb.is_replayed()
        && exceeds_rate(rate.burst, rate.interval)
    {
        return Err(DropReason::RateLimited);
    }
    Ok(())
}

/// Whether the client of the flow `scratch.forward`, which goes to a published port, may no longer
/// be accepted. Its packet then needs a new decision.
#[inline(always)]
pub fn is_in_doubt(scratch: &mut Scratch) -> bool {
    scratch.lend();
    is_banned() || is_unlisted()
}

/// Whether the lists of a frontend with these flags accept the client in `scratch.source`.
#[inline(always)]
fn accepts(scratch: &mut Scratch, flags: u32) -> bool {
    scratch.source.bits = SourceKey::FULL;
    match maps::source(&scratch.source) {
        Some(found) => found == SourceKey::ALLOW,
        None if flags & Frontend::SOURCES_ONLY == 0 => true,
        None => flags & Frontend::SOURCES_NODES != 0 && is_node(&scratch.source.key.client),
    }
}

/// [`accepts`] in a stack frame of its own, because the caller's chain of calls is deep.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_listed(flags: u32) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    accepts(scratch, flags)
}

/// Whether the lists of the port of the flow `scratch.forward` reject its client. This function and
/// the next ones are exported, so that the verifier checks them only once.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_unlisted() -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let (key, flow, port) = (&scratch.key, &scratch.forward, &mut scratch.source.key);
    let is_v4 = key.destination.is_v4();
    port.frontend = FrontendKey::published(is_v4, key.protocol, key.destination_port);
    if flow.flags & Flow::ONE_ADDRESS != 0 {
        port.frontend.address = key.destination;
    }
    // The flow's source is the address that was checked, unless the family changes.
    let client = match flow.source.is_v4() == is_v4 {
        true => &flow.source,
        false => &key.source,
    };
    copy(&mut port.client, client);
    maps::frontend(&port.frontend).is_some_and(|frontend| {
        frontend.flags & Frontend::SOURCES != 0 && !accepts(scratch, frontend.flags)
    })
}

/// Whether the source of `scratch.key` is banned.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_banned() -> bool {
    let (Ok(scratch), Ok(config)) = (scratch(), maps::config()) else {
        return false;
    };
    let mut key = lpm_trie::Key::new(Address::BITS, scratch.key.source);
    // An expired ban must not hide a wider one.
    for _ in 0..Address::BITS {
        let Some(ban) = BANS.get(&key) else {
            break;
        };
        if ban.until > config.boot_time + u64::from(now()) {
            return !is_node(&scratch.key.source);
        }
        key.prefix_len = ban.bits.wrapping_sub(1);
    }
    false
}

/// Tasks and translated IPv6 clients appear under a node's address, so it is never shut out.
#[inline(always)]
pub fn is_node(address: &Address) -> bool {
    let own = EndpointKey {
        vni: Vni::HOST,
        address: *address,
    };
    maps::peer(address).is_some()
        || maps::local_address(&own).is_some()
        || NODE_ADDRESSES.get_ptr(address).is_some()
}

/// Counts a new connection of `scratch.client`, unless it is one too many. `interval` is in
/// microseconds. An IPv6 client can choose any address of its /64.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn exceeds_rate(burst: u32, interval: u32) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    // A node must not use up the limit of the other hosts in its /64.
    if is_node(&scratch.client) {
        return false;
    }
    let mut key = SourceKey {
        frontend: scratch.frontend,
        client: scratch.client,
    };
    if !key.client.is_v4() {
        let [first, second, ..] = key.client.words();
        key.client = Address::from_words([first, second, Be32::ZERO, Be32::ZERO]);
    }
    if Shared::of_table(&CLIENT_RATES, &key).is_none() {
        _ = CLIENT_RATES.insert(&key, &0, 0);
    }
    let limit = Limit {
        burst: burst.into(),
        interval: u64::from(interval) * 1000,
    };
    Shared::of_table(&CLIENT_RATES, &key).is_some_and(|used| !limit.takes(used, nanoseconds()))
}
