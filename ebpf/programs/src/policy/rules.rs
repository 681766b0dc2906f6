//! Looks up what the rules say about a connection.

use aya_ebpf::bindings::{BPF_F_NO_PREALLOC, BPF_NOEXIST};
use aya_ebpf::macros::map;
use aya_ebpf::maps::{HashMap, LpmTrie, LruHashMap, lpm_trie};
use orch_ebpf_common::policy::{
    AUDIT, FROM, Id, Identity, Learned, OBSERVED_ENTRIES, Observed, ObservedKey, OutsideKey, Range,
    RuleKey, TO, Verdict,
};
use orch_ebpf_common::{Address, Be16, EndpointKey, Vni};

use crate::kernel::clock::now;
use crate::state::maps::{MANY, lookups};
use crate::state::scratch::scratch;
use crate::state::shared::{Shared, field};

#[map]
static IDENTITIES: HashMap<EndpointKey, Identity> = HashMap::pinned(2 * MANY, BPF_F_NO_PREALLOC);
#[map]
static POLICIES: HashMap<Id, u32> = HashMap::pinned(MANY, BPF_F_NO_PREALLOC);
#[map]
static RULES: LpmTrie<RuleKey, u32> = LpmTrie::pinned(16 * MANY, BPF_F_NO_PREALLOC);
#[map]
static RANGES: LpmTrie<OutsideKey, Range> = LpmTrie::pinned(16 * MANY, BPF_F_NO_PREALLOC);
#[map]
static LEARNED: HashMap<OutsideKey, Learned> = HashMap::pinned(2 * MANY, BPF_F_NO_PREALLOC);
#[map]
static OBSERVED: LruHashMap<ObservedKey, Observed> = LruHashMap::pinned(OBSERVED_ENTRIES, 0);

lookups! {
    /// The service that has a task address, a virtual IP or a retired address.
    identity(IDENTITIES: EndpointKey) -> Identity;
    policy(POLICIES: Id) -> u32;
    learned(LEARNED: OutsideKey) -> Learned;
}

/// Whether the connection in `scratch.attempt` is allowed. Counts it if it is denied, or if it
/// `is_new` and one of its ends is in audit mode. Exported, so that the verifier checks it once.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn policy_allows(vni: u32, is_new: bool) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let attempt = &mut scratch.attempt;
    let (client, server) = (&attempt.client, &attempt.server);
    if client.service == server.service && client.service != Id::CONTAINERS {
        return true;
    }
    let (of_client, of_server) = (flags(client.service), flags(server.service));
    let is_outside = server.service == Id::NONE;
    let mut verdict = Verdict::Allowed;
    if of_client & TO != 0 {
        let is_listed = match is_outside {
            true => lists_range() || lists_name(),
            false => lists(client.service, TO, server),
        };
        verdict = judge(is_listed, of_client);
    }
    if of_server & FROM != 0 {
        let found = judge(lists(server.service, FROM, client), of_server);
        if found as u8 > verdict as u8 {
            verdict = found;
        }
    }
    let network = Id::of_network(Vni::new(vni));
    if !is_outside
        && flags(network) != 0
        && !(lists(network, FROM, client) || lists(network, FROM, server))
    {
        verdict = Verdict::Denied;
    }
    if verdict == Verdict::Denied || (is_new && (of_client | of_server) & AUDIT != 0) {
        let key = &mut attempt.seen;
        (key.client, key.server) = (attempt.client.service, attempt.server.service);
        key.verdict = verdict as u8;
        count(key);
    }
    verdict != Verdict::Denied
}

#[inline(always)]
fn flags(owner: Id) -> u8 {
    policy(&owner).map_or(0, |flags| *flags as u8)
}

#[inline(always)]
const fn judge(is_listed: bool, flags: u8) -> Verdict {
    match (is_listed, flags & AUDIT != 0) {
        (true, _) => Verdict::Allowed,
        (false, true) => Verdict::Audited,
        (false, false) => Verdict::Denied,
    }
}

#[inline(always)]
fn lists(owner: Id, direction: u8, peer: &Identity) -> bool {
    let has = |peer: Id| has_rule(owner.get(), peer.get(), direction);
    has(peer.service) || has(peer.stack) || has(Id::ANY)
}

/// Whether a rule covers the protocol and port in `scratch.attempt`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn has_rule(owner: u64, peer: u64, direction: u8) -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let key = RuleKey {
        owner: Id::new(owner),
        peer: Id::new(peer),
        direction,
        protocol: scratch.attempt.seen.protocol,
        port: scratch.attempt.seen.port,
    };
    RULES.get(lpm_trie::Key::new(RuleKey::FULL, key)).is_some()
}

/// Whether the client has a rule for one of the ranges that contain the outside address.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn lists_range() -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let owner = scratch.attempt.client.service;
    let address = OutsideKey::new(owner, scratch.attempt.seen.address);
    let mut key = lpm_trie::Key::new(OutsideKey::HEAD + Address::BITS, address);
    for _ in 0..=Address::BITS {
        let Some(range) = RANGES.get(&key) else {
            break;
        };
        if has_rule(owner.get(), range.id.get(), TO) {
            return true;
        }
        key.prefix_len = range.bits.wrapping_sub(1);
    }
    false
}

/// Whether the client has a rule for a name that has resolved to the outside address.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn lists_name() -> bool {
    let Ok(scratch) = scratch() else {
        return false;
    };
    let owner = scratch.attempt.client.service;
    let Some(found) = learned(&OutsideKey::new(owner, scratch.attempt.seen.address)) else {
        return false;
    };
    let mut domains = found.domains.iter().take_while(|id| **id != Id::NONE);
    domains.any(|domain| has_rule(owner.get(), domain.get(), TO))
}

#[inline(always)]
fn count(key: &ObservedKey) {
    if let Some(known) = Shared::of_table(&OBSERVED, key) {
        return field!(known.count).add(1);
    }
    let first = now().into();
    // If another CPU was faster, one connection is not counted.
    _ = OBSERVED.insert(key, &Observed { count: 1, first }, BPF_NOEXIST.into());
}

/// The port that rules see: an ICMP echo has its identifier there.
#[inline(always)]
pub const fn port_of(has_ports: bool, port: Be16) -> Be16 {
    if has_ports { port } else { Be16::ZERO }
}
