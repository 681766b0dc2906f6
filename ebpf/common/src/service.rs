//! Frontends and their backends.
//!
//! A set of backends is always replaced as a whole. For each changed frontend, the loader
//!
//! 1. takes a new generation, one higher than that of the [`Frontend`] it replaces (1 if none),
//! 2. writes `BACKENDS` {frontend, new generation, slot 0..count},
//! 3. writes `MAGLEV` {frontend, new generation} if the frontend has [`Frontend::MAGLEV`],
//! 4. writes `MEMBERS` {frontend, backend} → new generation for each backend of the new set,
//! 5. writes `FRONTENDS`: from this instant new flows go to the new set,
//! 6. deletes the slots and the table of the old generation, and the members that are not in the
//!    new set.
//!
//! To delete a frontend, the loader deletes the frontend first, then its slots and members. A
//! frontend without backends stays, with a count of zero: its clients are refused.

use crate::address::{Address, Vni};
use crate::bytes::Be16;

/// Address and port that clients connect to.
///
/// * A virtual address: its network, protocol [`Self::ANY_PROTOCOL`], the address, port 0.
/// * A published port: [`Vni::HOST`], the protocol's number, [`Address::any`] of the family, the
///   port. IPv4 and IPv6 clients have one frontend each. Its backends are the tasks' addresses of
///   that family. If the service's tasks have none, they are those of the other family, and the
///   programs translate. SCTP cannot be translated, so it has no frontend in this case.
/// * A port that is published on one address of the host: the same with that address. This key is
///   looked up first.
/// * An HTTP route: the proxy's network, TCP, and the address and a port of its gateway.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FrontendKey {
    /// The network.
    pub vni: Vni,
    /// The virtual address, or the address on which the port is published.
    pub address: Address,
    /// The port.
    pub port: Be16,
    /// IP protocol number.
    pub protocol: u8,
    /// Zero.
    pub reserved: u8,
}

impl FrontendKey {
    /// Stands for every protocol.
    pub const ANY_PROTOCOL: u8 = 0;
    /// Flag in the value of `LOCAL_ADDRESSES`: a port is published on this address only.
    pub const HAS_OWN_PORTS: u32 = 2;

    /// The key of a service's virtual address.
    #[inline(always)]
    pub const fn vip(vni: Vni, address: Address) -> Self {
        Self {
            vni,
            address,
            port: Be16::ZERO,
            protocol: Self::ANY_PROTOCOL,
            reserved: 0,
        }
    }

    /// The key of a port that is published on all addresses of a family.
    #[inline(always)]
    pub const fn published(is_v4: bool, protocol: u8, port: Be16) -> Self {
        Self::published_at(Address::any(is_v4), protocol, port)
    }

    /// The key of a port that is published on one address.
    #[inline(always)]
    pub const fn published_at(address: Address, protocol: u8, port: Be16) -> Self {
        Self {
            vni: Vni::HOST,
            address,
            port,
            protocol,
            reserved: 0,
        }
    }
}

/// The current set of backends of a frontend.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Frontend {
    /// Generation of the set, which is part of its keys in `BACKENDS`.
    pub generation: u32,
    /// Number of the set's entries in `BACKENDS`.
    pub count: u32,
    /// A combination of the constants below.
    pub flags: u32,
    /// Index into `SERVICES`; frontends of one service share it.
    pub service: u32,
    /// Seconds after its last new conversation for which a client gets the same backend again; 0 if
    /// the frontend has no session affinity.
    pub affinity: u32,
    /// The backends in the first slots, which run the new spec of a held update.
    pub canary: Group,
    /// The backends in the next slots, which are near this node. The remaining backends have the
    /// remaining weight.
    pub near: Group,
    /// How fast each outside client may open connections.
    pub rate: Rate,
}

/// A rate limit; all zero for none.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rate {
    /// The number of connections that are allowed at once.
    pub burst: u32,
    /// The microseconds after which one more is allowed.
    pub interval: u32,
}

impl Rate {
    /// No limit.
    pub const NONE: Self = Self {
        burst: 0,
        interval: 0,
    };
}

/// Backends of a frontend that share a fixed part of its new connections.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    /// The number of backends.
    pub count: u32,
    /// Their share, out of [`Self::TOTAL_WEIGHT`].
    pub weight: u32,
}

impl Group {
    /// The weight of all backends of a frontend together.
    pub const TOTAL_WEIGHT: u32 = 10_000;
    /// A group without backends.
    pub const NONE: Self = Self {
        count: 0,
        weight: 0,
    };
}

/// How the backend of a new connection is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// The one with the fewest open connections, and ties in turn.
    LeastConnections,
    /// In turn.
    RoundRobin,
    /// By the Maglev table.
    Hash,
}

impl Frontend {
    /// `MAGLEV` has a table for this generation.
    pub const MAGLEV: u32 = 1;
    /// Replies go from the backend's host directly to the client.
    pub const DIRECT_RETURN: u32 = 2;
    /// `SOURCES` has rules for clients of this frontend. Clients without a rule are accepted.
    pub const SOURCES: u32 = 4;
    /// With `SOURCES`: clients without a rule are rejected.
    pub const SOURCES_ONLY: u32 = 8;
    /// A task had this address until recently. Its existing conversations continue as long as its
    /// endpoint exists; only new ones go to the backends.
    pub const RETIRED: u32 = 16;
    /// The user has asked for [`Algorithm::LeastConnections`].
    pub const LEAST_CONNECTIONS: u32 = 32;
    /// The user has asked for [`Algorithm::RoundRobin`].
    pub const ROUND_ROBIN: u32 = 64;
    /// The user has asked for [`Algorithm::Hash`].
    pub const HASH: u32 = 128;
    /// The service sleeps, or is about to: see [`crate::hold`].
    pub const HOLDS: u32 = 256;
    /// With `SOURCES_ONLY`: nodes without a rule are accepted.
    pub const SOURCES_NODES: u32 = 512;
    /// Its clients keep Linux's TCP timers.
    pub const LINUX_TIMERS: u32 = 1024;

    /// Whether a new client gets a backend, now or after waiting.
    #[inline(always)]
    pub const fn takes_clients(&self) -> bool {
        self.count > 0 || self.flags & Self::HOLDS != 0
    }

    /// The algorithm for a new connection. `may_move` says whether the address that the client has
    /// used can move to another node, which must then choose the same backend. A client with
    /// affinity, too, must get the same one on every node.
    #[inline(always)]
    pub const fn algorithm(&self, may_move: bool, is_tcp: bool) -> Algorithm {
        let is_default = self.flags & (Self::LEAST_CONNECTIONS | Self::ROUND_ROBIN) == 0;
        let hashes = self.flags & Self::HASH != 0 || self.affinity != 0 || is_default && may_move;
        if hashes && self.flags & Self::MAGLEV != 0 {
            Algorithm::Hash
        } else if is_tcp && self.flags & Self::ROUND_ROBIN == 0 {
            Algorithm::LeastConnections
        } else {
            Algorithm::RoundRobin
        }
    }

    /// The group for a number below [`Group::TOTAL_WEIGHT`]: 0 for the canary, 1 for the near
    /// backends and 2 for the rest.
    #[inline(always)]
    pub const fn group_of(&self, draw: u32) -> u32 {
        (draw >= self.canary.weight) as u32 + (draw >= self.canary.weight + self.near.weight) as u32
    }

    /// The first slot of a group, and the number of its backends.
    #[inline(always)]
    pub const fn slots(&self, group: u32) -> (u32, u32) {
        let leading = self.canary.count + self.near.count;
        match group {
            0 => (0, self.canary.count),
            1 => (self.canary.count, self.near.count),
            _ => (leading, self.count.saturating_sub(leading)),
        }
    }
}

/// Entries of `AFFINITY`, one per client and frontend, unless the loader is configured otherwise.
pub const AFFINITY_ENTRIES: u32 = 65_536;

/// Entries of a Maglev table: a prime, and a hundred times the number of backends among which it
/// distributes evenly within 1 % (Eisenbud et al., "Maglev", NSDI 2016, section 3.4).
pub const MAGLEV_SLOTS: usize = 16_381;

/// Key of `MAGLEV`.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MaglevKey {
    /// The frontend.
    pub frontend: FrontendKey,
    /// Generation of the set.
    pub generation: u32,
}

/// Maps the hash of a conversation to a slot of `BACKENDS`. The table is the same on every host.
#[repr(transparent)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Maglev(pub [u16; MAGLEV_SLOTS]);

impl Maglev {
    /// The index for the conversations of a client with this port and protocol. With zeros for
    /// both, it is that for all conversations of the client.
    #[inline(always)]
    pub const fn entry(client: &Address, port: Be16, protocol: u8) -> usize {
        let words = client.words();
        let ends = ((port.get() as u64) << 8) | protocol as u64;
        let mut hash = 0;
        hash = mix(hash ^ ((words[0].get() as u64) << 32 | words[1].get() as u64));
        hash = mix(hash ^ ((words[2].get() as u64) << 32 | words[3].get() as u64));
        hash = mix(hash ^ ends);
        (hash % MAGLEV_SLOTS as u64) as usize
    }
}

/// Hashes a word: one step of the generator SplitMix64 (Steele et al., "Fast splittable
/// pseudorandom number generators", OOPSLA 2014).
#[inline(always)]
pub const fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

/// Key of the `SOURCES` trie: the data behind the trie's prefix length.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceKey {
    /// The frontend.
    pub frontend: FrontendKey,
    /// The first address of the range, or the client in a look-up.
    pub client: Address,
}

impl SourceKey {
    /// The prefix length of a look-up, in which every bit counts.
    pub const FULL: u32 = 8 * (24 + 16);
    /// Value of a range whose clients are accepted.
    pub const ALLOW: u32 = 1;
    /// Value of a range whose clients are rejected.
    pub const DENY: u32 = 0;

    /// The prefix length of an entry. `prefix` is the number after the range's slash.
    pub const fn prefix_len(is_v4: bool, prefix: u8) -> u32 {
        8 * 24 + if is_v4 { 96 } else { 0 } + prefix as u32
    }
}

/// Key of `AFFINITY`.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AffinityKey {
    /// The frontend.
    pub frontend: FrontendKey,
    /// The client.
    pub client: Address,
}

/// The last backend of a client.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Affinity {
    /// The backend.
    pub backend: Backend,
    /// Second of `CLOCK_MONOTONIC` in which the client's last conversation began.
    pub last_used: u32,
}

/// An entry of `SERVICES`, one per CPU: counts the traffic through the frontends of a service, in
/// both directions.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServiceCounters {
    /// New conversations.
    pub flows: u64,
    /// Packets.
    pub packets: u64,
    /// Bytes of these packets, including Ethernet headers.
    pub bytes: u64,
    /// Packets that were refused or dropped, because there was no backend or the client is not
    /// accepted.
    pub refused: u64,
}

/// Entries of `SERVICES`. The first one counts only conversations: all of them, with or without a
/// service.
pub const SERVICE_COUNTERS: u32 = 16_384;

/// One slot of one generation of a frontend's set.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendKey {
    /// The frontend.
    pub frontend: FrontendKey,
    /// Generation of the set.
    pub generation: u32,
    /// From 0 to [`Frontend::count`] − 1.
    pub slot: u32,
}

/// A task that serves the clients of a frontend.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Backend {
    /// The network in which the task is reached.
    pub vni: Vni,
    /// The task's address in this network.
    pub address: Address,
    /// The task's port; 0 keeps the port that the client used.
    pub port: Be16,
    /// Zero.
    pub reserved: u16,
}

/// Key of `MEMBERS`. A backend is in the current set of a frontend if the stored generation is at
/// least [`Frontend::generation`], and only then.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MemberKey {
    /// The frontend.
    pub frontend: FrontendKey,
    /// The backend.
    pub backend: Backend,
}
