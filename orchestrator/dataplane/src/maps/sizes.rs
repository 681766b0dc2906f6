//! The sizes of the maps, which follow the node's memory and its CPUs.
//!
//! The compiled programs have the full sizes. See "Tables are sized by the node's memory" in
//! `docs/design/bpf-and-the-verifier.md`.

use aya::util::{nr_cpus, online_cpus};
use aya_obj::generated::{BPF_F_NO_PREALLOC, bpf_map_type};
use aya_obj::{Map, Object};

use crate::error::Error;

const GIB: u64 = 1 << 30;
/// The memory for which the full sizes are meant.
const FULL_MEMORY: u64 = 8 * GIB;
/// The maps that shrink besides the LRU tables, each with its smallest size. The other ones that
/// the daemon fills set the cluster's limits, which must be the same on every node.
const SHRINKING: [(&str, u32); 5] = [
    ("BACKENDS", 65_536),
    ("MEMBERS", 65_536),
    ("MAGLEV", 0),
    ("LEARNED", 0),
    ("SERVICES", 0),
];
/// `SERVICES` has a copy for each CPU. With more CPUs than this, it gets fewer entries instead of
/// more memory.
const SERVICES_CPUS: u32 = 32;
/// A CPU that adds to an LRU table takes this many free entries at once, which no other CPU gets
/// before the table has evicted all it can (`LOCAL_FREE_TARGET` in `kernel/bpf/bpf_lru_list.c`).
/// Newer kernels take fewer from small tables.
const LRU_BATCH: u32 = 128;

const HASH: u32 = bpf_map_type::BPF_MAP_TYPE_HASH as u32;
const LRU_HASH: u32 = bpf_map_type::BPF_MAP_TYPE_LRU_HASH as u32;
const ARRAY: u32 = bpf_map_type::BPF_MAP_TYPE_ARRAY as u32;
const PER_CPU_ARRAY: u32 = bpf_map_type::BPF_MAP_TYPE_PERCPU_ARRAY as u32;
const QUEUE: u32 = bpf_map_type::BPF_MAP_TYPE_QUEUE as u32;
const RING: u32 = bpf_map_type::BPF_MAP_TYPE_RINGBUF as u32;

/// What decides the sizes of the tables. Their memory is allocated at the start, and a changed size
/// replaces them. The default gives the full sizes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TableSizes {
    /// The bytes of memory for which the tables are sized, unless a field below names their size.
    pub memory: Option<u64>,
    /// Entries for established connections, two each.
    pub flows: Option<u32>,
    /// Entries for connections that are not established yet, two each.
    pub opening: Option<u32>,
    /// Entries for clients of services with affinity.
    pub affinity: Option<u32>,
    /// Entries for datagrams in fragments.
    pub fragments: Option<u32>,
}

/// The sizes that result from [`TableSizes`] on one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Allocation {
    /// The memory of all maps while they are empty.
    pub bytes: u64,
    /// Entries of `FLOWS`.
    pub flows: u32,
    /// Entries of `OPENING`.
    pub opening: u32,
    /// Entries of `AFFINITY`.
    pub affinity: u32,
    /// Entries of `FRAGMENTS`.
    pub fragments: u32,
}

/// A host's CPUs. Virtual machines often have room for a hundred more than they run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cpus {
    /// Each of these has a copy of the per-CPU maps.
    pub possible: u32,
    /// These handle packets.
    pub online: u32,
}

impl Cpus {
    pub fn of_host() -> Result<Self, Error> {
        let unread = |(file, source)| Error::Io {
            action: format!("read {file}"),
            source,
        };
        let count = |cpus: usize| u32::try_from(cpus).unwrap_or(u32::MAX);
        Ok(Self {
            possible: nr_cpus().map_err(unread)?.get(),
            online: count(online_cpus().map_err(unread)?.len()),
        })
    }

    /// How many of an LRU table's `entries` can be in use before it may evict one.
    pub fn usable(self, entries: u32) -> u32 {
        entries - LRU_BATCH.saturating_mul(self.online).min(entries / 2)
    }
}

impl TableSizes {
    /// 8 up to 1 GiB, 4 up to 2 GiB, 2 up to 4 GiB, and 1 above that. Memory is rounded up, because
    /// the kernel reports less than a server has.
    fn divisor(&self) -> u32 {
        let memory = self.memory.unwrap_or(FULL_MEMORY).clamp(GIB, FULL_MEMORY);
        (FULL_MEMORY / memory.next_power_of_two()) as u32
    }

    /// Whether a map that the daemon fills would be larger with more [`Self::memory`].
    pub fn reduces(&self, map: &str) -> bool {
        self.divisor() > 1 && SHRINKING.iter().any(|(name, _)| *name == map)
    }

    /// Gives the maps of `object` their sizes.
    pub(crate) fn apply(&self, object: &mut Object, cpus: Cpus) {
        for (name, map) in &mut object.maps {
            map.set_max_entries(self.entries(name, map, cpus));
        }
        let flows = object.maps.get("FLOWS").map_or(0, Map::max_entries);
        if let Some(expiring) = object.maps.get_mut("EXPIRING") {
            expiring.set_max_entries(flows / 2);
        }
    }

    fn entries(&self, name: &str, map: &Map, cpus: Cpus) -> u32 {
        let reduced = map.max_entries() / self.divisor();
        if map.map_type() == LRU_HASH || name == "FLOWS" {
            let named = match name {
                "FLOWS" => self.flows,
                "OPENING" => self.opening,
                "AFFINITY" => self.affinity,
                "FRAGMENTS" => self.fragments,
                _ => None,
            };
            // Earlier releases count the possible CPUs, and their pinned maps must still fit.
            let cpus = self.memory.map_or(cpus.possible, |_| cpus.online);
            // The CPUs may hold half of the table at most.
            let least = (2 * LRU_BATCH).saturating_mul(cpus);
            return named.unwrap_or(reduced).max(least);
        }
        if name == "SERVICES" && self.memory.is_some() {
            return reduced * SERVICES_CPUS / cpus.possible.max(SERVICES_CPUS);
        }
        let shrinking = SHRINKING.iter().find(|(shrinking, _)| *shrinking == name);
        shrinking.map_or(map.max_entries(), |(_, least)| reduced.max(*least))
    }
}

impl Allocation {
    /// Computed, because the kernel's own figure counts unallocated entries too before Linux 6.4.
    pub(crate) fn of(object: &Object, cpus: Cpus) -> Self {
        let entries = |name| object.maps.get(name).map_or(0, Map::max_entries);
        Self {
            bytes: object.maps.values().map(|map| bytes(map, cpus)).sum(),
            flows: entries("FLOWS"),
            opening: entries("OPENING"),
            affinity: entries("AFFINITY"),
            fragments: entries("FRAGMENTS"),
        }
    }
}

/// Whether a map's size makes no difference to the verifier.
pub(crate) fn has_any_size(map: &Map) -> bool {
    matches!(map.map_type(), HASH | LRU_HASH | QUEUE)
}

/// The memory of an empty map, as in `kernel/bpf/hashtab.c` and `arraymap.c`.
fn bytes(map: &Map, cpus: Cpus) -> u64 {
    const BUCKET: u64 = 16;
    const ENTRY_HEADER: u64 = 48;
    const POINTER: u64 = 8;
    let entries = u64::from(map.max_entries());
    let [key, value] = [map.key_size(), map.value_size()].map(|n| u64::from(n).next_multiple_of(8));
    let buckets = entries.next_power_of_two() * BUCKET;
    match map.map_type() {
        HASH if map.map_flags() & BPF_F_NO_PREALLOC != 0 => buckets,
        HASH | LRU_HASH => buckets + entries * (ENTRY_HEADER + key + value),
        ARRAY => entries * value,
        PER_CPU_ARRAY => entries * (POINTER + value * u64::from(cpus.possible)),
        QUEUE => entries * u64::from(map.value_size()),
        RING => entries,
        _ => 0,
    }
}
