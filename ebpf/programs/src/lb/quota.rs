//! Bounds a backend's share of new connections, so that one that fails fast does not get them all.
//!
//! Each backend has a leaky bucket. It drains with every connection to its group, and not with
//! time, so the bound is the same at any rate. CPUs that race here miscount a connection.

use aya_ebpf::bindings::BPF_ANY;
use aya_ebpf::macros::map;
use aya_ebpf::maps::LruHashMap;
use orch_ebpf_common::MemberKey;

use crate::state::scratch::Choice;
use crate::state::shared::Shared;

/// A connection advances its group's clock by this much, and so drains every bucket.
pub const DRAIN: u32 = 145;
/// It adds this much to its backend's bucket, for each healthy backend of the group. So a backend
/// gets at most 1.45 times the fair share.
const FILL: u32 = 100;
/// The connections that fit into a bucket.
const BURST: u32 = 4;

/// The value of its group's clock at which a backend's bucket is empty.
#[map]
static BUCKETS: LruHashMap<MemberKey, u32> = LruHashMap::with_max_entries(16_384, 0);

/// The level at which a bucket is full.
#[inline(always)]
pub const fn capacity(choice: &Choice) -> u32 {
    BURST * FILL * choice.search.count
}

/// The level in the bucket of `choice.member`.
#[inline(always)]
pub fn level(choice: &Choice) -> u32 {
    Shared::of_table(&BUCKETS, &choice.member).map_or(0, |bucket| level_of(bucket, choice))
}

#[inline(always)]
fn level_of(bucket: Shared<u32>, choice: &Choice) -> u32 {
    let level = bucket.get().wrapping_sub(choice.search.clock);
    // No bucket holds more. The clock has passed this one, or is that of another group.
    if level > 2 * capacity(choice) {
        0
    } else {
        level
    }
}

/// Counts a connection to `choice.member`, which is one of this many `healthy` backends.
#[inline(always)]
pub fn charge(choice: &Choice, healthy: u32) {
    let empty_at = choice.search.clock.wrapping_add(FILL * healthy);
    match Shared::of_table(&BUCKETS, &choice.member) {
        Some(bucket) => {
            let level = level_of(bucket, choice).min(capacity(choice));
            bucket.set(empty_at.wrapping_add(level));
        }
        None => _ = BUCKETS.insert(&choice.member, &empty_at, BPF_ANY.into()),
    }
}
