//! Shares the connection table between its users, as `orch_ebpf_common::share` describes, and makes
//! room in it.
//!
//! Every second, the programs learn how much room there is. The entries are only counted when many
//! have been added since the last time, and now and then. Entries of conversations that are over
//! stay while half of the table is free: a late packet may still need them. Only when room gets
//! short does it matter which user has many: a proxy may have most of the table until then.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use aya::maps::{Array, HashMap, Map, MapData, PerCpuArray};
use orch_ebpf_common::headers::{SCTP, TCP};
use orch_ebpf_common::share::{PLACES, counts_for_service};
use orch_ebpf_common::{Be16, Flow, FlowKey, Origin, ServiceCounters, Sharing};

use crate::error::Error;
use crate::maps::pins::{TableFill, capacity, for_each_entry, pinned, pinned_array};
use crate::system::kernel;

/// Seconds for which the programs use the last numbers that they got.
const VALID_SECONDS: u32 = 10;
/// Seconds until the entries are counted again, whatever was added.
const COUNT_SECONDS: u32 = 30;
/// They are counted earlier when this part of the table may have been filled.
const COUNT_PART: u64 = 64;
/// The part of the table that is left to the owners with few conversations.
const RESERVE_PART: u32 = 8;
/// Most entries that are removed after one count, to limit the memory for their keys.
const REMOVED_MAX: usize = 1 << 16;

/// Keeps the shares of the connection table. Its calls block, for some milliseconds if the table is
/// full.
pub struct FlowShares {
    flows: HashMap<MapData, FlowKey, Flow>,
    maps: PathBuf,
    /// Conversations that fit into the table.
    room: u32,
    sharing: Array<MapData, Sharing>,
    held: Array<MapData, u32>,
    services: PerCpuArray<MapData, ServiceCounters>,
    seed: u32,
    /// Places of `HELD` that are not zero.
    named: BTreeSet<u32>,
    last: Option<Last>,
}

/// The conversations that fit into the connection table. Each has an entry for both directions.
fn room(maps: &Path) -> Result<u32, Error> {
    Ok(capacity(maps, "FLOWS")? / 2)
}

/// How full the connection table was a moment ago. It counts as empty before the first count.
pub(crate) fn fill(maps: &Path) -> Result<TableFill, Error> {
    let sharing: Array<MapData, Sharing> = pinned_array(maps, "SHARING")?;
    let sharing = sharing.get(&0, 0).map_err(Error::map("read", "SHARING"))?;
    let room = room(maps)?;
    let free = if sharing.until > 0 {
        sharing.free
    } else {
        room
    };
    Ok(TableFill {
        name: "FLOWS",
        entries: 2 * u64::from(room.saturating_sub(free)),
        capacity: 2 * u64::from(room),
    })
}

/// When the entries were counted last.
struct Last {
    second: u32,
    /// Conversations that had begun by then, since the maps were made.
    opened: u64,
    free: u32,
}

impl FlowShares {
    /// Opens the tables that are pinned in `maps`. `random` is used unless an earlier daemon has
    /// chosen a number.
    ///
    /// # Errors
    ///
    /// When the tables cannot be opened.
    pub fn open(maps: &Path, random: u32) -> Result<Self, Error> {
        let sharing: Array<MapData, Sharing> = pinned_array(maps, "SHARING")?;
        let held: Array<MapData, u32> = pinned_array(maps, "HELD")?;
        let before = sharing.get(&0, 0).map_err(Error::map("read", "SHARING"))?;
        let named = (0..PLACES).filter(|place| held.get(place, 0).is_ok_and(|held| held != 0));
        let services = MapData::from_pin(maps.join("SERVICES"))
            .and_then(|data| PerCpuArray::try_from(Map::PerCpuArray(data)))
            .map_err(Error::map("open", "SERVICES"))?;
        Ok(Self {
            flows: pinned(maps, "FLOWS")?,
            maps: maps.to_owned(),
            room: room(maps)?,
            named: named.collect(),
            sharing,
            held,
            services,
            seed: if before.seed == 0 {
                random
            } else {
                before.seed
            },
            last: None,
        })
    }

    /// Writes for the programs how much room there is, and counts and removes entries if that is
    /// due. To be called every second.
    ///
    /// # Errors
    ///
    /// When the kernel refuses a change.
    pub fn keep(&mut self) -> Result<(), Error> {
        let now = u32::try_from(kernel::monotonic().as_secs()).unwrap_or(u32::MAX);
        let counters = self.services.get(&0, 0);
        let counters = counters.map_err(Error::map("read", "SERVICES"))?;
        let opened: u64 = counters.iter().map(|counters| counters.flows).sum();
        let known = self.last.as_ref().and_then(|last| {
            let added = opened.saturating_sub(last.opened);
            let is_due = now.saturating_sub(last.second) >= COUNT_SECONDS
                || added * COUNT_PART >= self.room.into()
                || last.free <= self.room / RESERVE_PART;
            let added = u32::try_from(added).unwrap_or(u32::MAX);
            (!is_due).then(|| last.free.saturating_sub(added))
        });
        let free = match known {
            Some(free) => free,
            None => {
                let free = self.count(now)?;
                self.last = Some(Last {
                    second: now,
                    opened,
                    free,
                });
                free
            }
        };
        let sharing = Sharing {
            until: now + VALID_SECONDS,
            free,
            reserve: self.room / RESERVE_PART,
            seed: self.seed,
        };
        let written = self.sharing.set(0, &sharing, 0);
        written.map_err(Error::map("change", "SHARING"))
    }

    /// Counts the entries, removes those that are over if the others need room, and returns for how
    /// many conversations there is room.
    fn count(&mut self, now: u32) -> Result<u32, Error> {
        let mut census = Census::new(self.seed, now);
        for_each_entry(&self.maps, "FLOWS", |key, flow| census.add(key, flow))?;
        if census.entries > self.room {
            for key in census.removable() {
                // It may be in use again.
                if self
                    .flows
                    .get(&key, 0)
                    .is_ok_and(|flow| flow.is_disposable(&key, now))
                    && self.flows.remove(&key).is_ok()
                {
                    census.entries -= 1;
                }
            }
        }
        self.restore_reserve(&mut census);
        let free = self.room.saturating_sub(census.entries / 2);
        self.name(census.with_many(free, self.room))?;
        Ok(free)
    }

    /// If the reserve is nearly used up, as after a burst without a daemon, takes it back from the
    /// flows of datagrams. Those with the fewest packets go first.
    fn restore_reserve(&mut self, census: &mut Census) {
        let reserve = self.room / RESERVE_PART;
        if self.room.saturating_sub(census.entries / 2) > reserve / RESERVE_PART {
            return;
        }
        census.datagrams.sort_by_key(|flow| flow.packets);
        let keys = census.datagrams.iter().map(|flow| &flow.key);
        let keys = keys.filter(|key| !census.branched.contains(key));
        for key in keys.take(2 * reserve as usize) {
            if self.flows.remove(key).is_ok() {
                census.entries -= 1;
            }
        }
    }

    /// Writes for the programs which owners have many conversations.
    fn name(&mut self, held: BTreeMap<u32, u32>) -> Result<(), Error> {
        let gone = self.named.iter().filter(|place| !held.contains_key(place));
        let gone: Vec<_> = gone.map(|place| (*place, 0)).collect();
        for (place, count) in held.iter().map(|(p, c)| (*p, *c)).chain(gone) {
            let written = self.held.set(place, &count, 0);
            written.map_err(Error::map("change", "HELD"))?;
        }
        self.named = held.into_keys().collect();
        Ok(())
    }
}

/// The entries of the connection table.
struct Census {
    sharing: Sharing,
    now: u32,
    /// Entries of all kinds.
    entries: u32,
    /// Living conversations, by the place of their owner.
    held: Vec<u32>,
    /// Entries of conversations that are over.
    over: Vec<FlowKey>,
    /// The keys of living conversations that have a branch, without that branch.
    branched: BTreeSet<FlowKey>,
    datagrams: Vec<Datagrams>,
}

/// A living entry that its client's next packet would open again.
struct Datagrams {
    key: FlowKey,
    packets: u64,
}

impl Census {
    fn new(seed: u32, now: u32) -> Self {
        Self {
            sharing: Sharing {
                seed,
                ..Sharing::default()
            },
            now,
            entries: 0,
            held: vec![0; PLACES as usize],
            over: Vec::new(),
            branched: BTreeSet::new(),
            datagrams: Vec::new(),
        }
    }

    fn add(&mut self, key: &FlowKey, flow: &Flow) {
        self.entries += 1;
        if flow.is_disposable(key, self.now) {
            if self.over.len() < REMOVED_MAX {
                self.over.push(*key);
            }
            return;
        }
        if !matches!(key.protocol, TCP | SCTP) && self.datagrams.len() < REMOVED_MAX {
            let (key, packets) = (*key, flow.packets);
            self.datagrams.push(Datagrams { key, packets });
        }
        if flow.origin == Origin::Reply as u8 {
            return;
        }
        if key.branch != Be16::ZERO {
            let branch = Be16::ZERO;
            self.branched.insert(FlowKey { branch, ..*key });
        }
        let client = self.sharing.place_of_client(key, flow.origin);
        let service = self.sharing.place_of_service(flow.service);
        let service = counts_for_service(key, flow).then_some(service);
        for place in [Some(client), service].into_iter().flatten() {
            self.held[place as usize] += 1;
        }
    }

    /// The entries that may be removed. The programs look for a conversation with a branch only if
    /// they find an entry without the branch, so that entry stays even if it is over.
    fn removable(&self) -> Vec<FlowKey> {
        let over = self.over.iter().copied();
        over.filter(|key| !self.branched.contains(key)).collect()
    }

    /// The owners with many conversations, in a table for `room` conversations in which `free` more
    /// have a place. A burst can reach the reserve before the next count, so they are always named.
    fn with_many(&self, free: u32, room: u32) -> BTreeMap<u32, u32> {
        let few = free.min(room / RESERVE_PART) / RESERVE_PART;
        let many = (0..).zip(&self.held).filter(|(_, held)| **held > few);
        many.map(|(place, held)| (place, *held)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use orch_ebpf_common::{Phase, Vni};

    use super::*;

    const NOW: u32 = 100_000;

    fn conversation(client: u8, port: u16, idle: u32) -> (FlowKey, Flow) {
        let key = FlowKey {
            vni: Vni::new(4096),
            source: IpAddr::from([10, 0, 10, client]).into(),
            source_port: Be16::new(port),
            protocol: 17,
            ..FlowKey::default()
        };
        let flow = Flow {
            origin: Origin::Direct as u8,
            phase: Phase::Established as u8,
            last_seen: NOW - idle,
            ..Flow::default()
        };
        (key, flow)
    }

    #[test]
    fn live_conversations_are_counted_for_their_client_address() {
        let mut census = Census::new(1, NOW);
        for port in 0..200 {
            let (key, flow) = conversation(7, port, 0);
            census.add(&key, &flow);
            let answers = Flow {
                origin: Origin::Reply as u8,
                ..flow
            };
            census.add(&key.reversed(Vni::HOST), &answers);
        }
        for port in 0..50 {
            let (key, flow) = conversation(8, port, Flow::OTHER_IDLE_SECONDS + 1);
            census.add(&key, &flow);
        }
        let (key, flow) = conversation(9, 1, 0);
        census.add(&key, &flow);
        let place = census.sharing.place_of_client(&key, flow.origin);
        assert_eq!((census.entries, census.over.len()), (451, 50));
        assert_eq!(census.held[place as usize], 1);
        let many: Vec<u32> = census.with_many(1000, 8000).into_values().collect();
        assert_eq!(many, [200]);
        assert_eq!(census.with_many(7000, 8000).len(), 1);
        assert!(census.with_many(70_000, 80_000).is_empty());
    }

    #[test]
    fn answered_dns_flow_can_be_removed_sooner_than_other_idle_udp_flows() {
        let (mut key, flow) = conversation(7, 40_000, Flow::OVER_IDLE_SECONDS + 1);
        assert!(!flow.is_disposable(&key, NOW));
        key.destination_port = Be16::new(53);
        assert!(flow.is_disposable(&key, NOW));
        let answers = Flow {
            source_port: key.destination_port,
            ..flow
        };
        assert!(answers.is_disposable(&key.reversed(Vni::HOST), NOW));
    }

    #[test]
    fn idle_tcp_connection_is_not_removed_when_room_is_short() {
        let (mut key, flow) = conversation(7, 1, 3600);
        assert!(flow.is_disposable(&key, NOW));
        key.protocol = 6;
        assert!(!flow.is_disposable(&key, NOW));
    }

    #[test]
    fn ended_conversation_stays_while_one_with_the_same_key_and_a_branch_lives() {
        let (first, ended) = conversation(7, 1, 3600);
        let branch = Be16::new(2);
        let second = FlowKey { branch, ..first };
        for (idle, removable) in [(0, vec![]), (3600, vec![first, second])] {
            let mut census = Census::new(1, NOW);
            census.add(&first, &ended);
            census.add(&second, &conversation(7, 1, idle).1);
            assert_eq!(census.removable(), removable, "idle for {idle} s");
        }
    }
}
