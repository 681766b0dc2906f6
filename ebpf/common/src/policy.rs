//! Network policy: who may open connections to whom. The sender's host enforces it.
//!
//! Every rule allows something, so rules have no order, and a missing entry denies. The loader
//! writes an owner's rules before its flags, and deletes them afterwards.

use crate::address::{Address, Vni};
use crate::bytes::Be16;

/// Entries of `CONVERSATIONS`.
pub const CONVERSATION_ENTRIES: u32 = 65_536;
/// Entries of `OBSERVED`.
pub const OBSERVED_ENTRIES: u32 = 32_768;
/// After this many idle seconds, a packet no longer counts as a reply. It is Linux's former
/// `nf_conntrack_udp_timeout_stream`, and longer than the usual keepalive intervals.
pub const REPLY_SECONDS: u32 = 180;

/// Stands for a service, a stack, a network, an address range or a DNS name. Apart from the
/// constants and networks, it is a hash of the name, so it is never reused for another one.
#[repr(transparent)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id([u32; 2]);

impl Id {
    /// Nothing: no rule has it.
    pub const NONE: Self = Self::new(0);
    /// Every task and container.
    pub const ANY: Self = Self::new(1);
    /// The containers that are not tasks.
    pub const CONTAINERS: Self = Self::new(2);

    /// The id with this number.
    #[inline(always)]
    pub const fn new(number: u64) -> Self {
        Self([number as u32, (number >> 32) as u32])
    }

    /// The id of a network.
    #[inline(always)]
    pub const fn of_network(vni: Vni) -> Self {
        Self([vni.get(), 1])
    }

    /// Its number.
    #[inline(always)]
    pub const fn get(self) -> u64 {
        self.0[0] as u64 | (self.0[1] as u64) << 32
    }
}

/// Value of `IDENTITIES`: whose an address is.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// The service, or [`Id::CONTAINERS`].
    pub service: Id,
    /// Its stack, or [`Id::NONE`].
    pub stack: Id,
}

/// Flag in `POLICIES`, and direction of a rule: only listed peers may connect to the owner. In a
/// network, one of the two ends must be listed.
pub const FROM: u8 = 1;
/// The same for the peers to which the owner may connect.
pub const TO: u8 = 2;
/// Flag in `POLICIES`: the owner's connections are counted, and its rules are not enforced.
pub const AUDIT: u8 = 4;

/// Key of the `RULES` trie: the data behind the trie's prefix length.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleKey {
    /// The service or network that has the rule.
    pub owner: Id,
    /// The other end.
    pub peer: Id,
    /// [`FROM`] or [`TO`].
    pub direction: u8,
    /// IP protocol number.
    pub protocol: u8,
    /// The server's port.
    pub port: Be16,
}

impl RuleKey {
    /// The prefix length of a rule for all protocols.
    pub const ANY_PROTOCOL: u32 = 8 * 17;
    /// The prefix length of a rule for all ports of a protocol.
    pub const ANY_PORT: u32 = Self::ANY_PROTOCOL + 8;
    /// The prefix length of a look-up.
    pub const FULL: u32 = Self::ANY_PORT + 16;
}

/// Key of `LEARNED`, and of the `RANGES` trie: an outside address as one service sees it.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OutsideKey {
    /// The service.
    pub owner: Id,
    /// 1 for IPv4. Without it, `::/0` would contain all IPv4 addresses.
    pub is_v4: u32,
    /// The address, or the first one of a range.
    pub address: Address,
}

impl OutsideKey {
    /// The bits in front of the address.
    pub const HEAD: u32 = 8 * 12;

    /// The key for a service and an address.
    #[inline(always)]
    pub fn new(owner: Id, address: Address) -> Self {
        Self {
            owner,
            is_v4: address.is_v4().into(),
            address,
        }
    }
}

/// Value of `RANGES`.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Range {
    /// The peer in the range's rules.
    pub id: Id,
    /// The prefix length of its key. A look-up with a shorter one finds the enclosing range.
    pub bits: u32,
}

/// Value of `LEARNED`: the rules whose DNS names have resolved to an address.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Learned {
    /// The peers in these rules, the latest first, and then [`Id::NONE`].
    pub domains: [Id; 8],
    /// Second of `CLOCK_MONOTONIC` of the latest response.
    pub resolved: u32,
}

/// What policy says about a connection. A higher one takes precedence.
#[repr(u8)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// All rules allow it.
    Allowed = 0,
    /// Only rules in audit mode would deny it.
    Audited = 1,
    /// It is denied.
    Denied = 2,
}

/// Key of `OBSERVED`, which has denied connections, and those of services in audit mode.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObservedKey {
    /// The client's service.
    pub client: Id,
    /// The server's service; [`Id::NONE`] for the outside.
    pub server: Id,
    /// The outside address; otherwise unspecified.
    pub address: Address,
    /// The server's port.
    pub port: Be16,
    /// IP protocol number.
    pub protocol: u8,
    /// A [`Verdict`].
    pub verdict: u8,
}

/// Value of `OBSERVED`.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Observed {
    /// The number of connections.
    pub count: u64,
    /// Second of `CLOCK_MONOTONIC` of the first one.
    pub first: u64,
}

/// Value of the `BANS` trie, whose key is the first address of a range.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ban {
    /// The Unix time at which it expires, in seconds.
    pub until: u64,
    /// The prefix length of its key, as in [`Range::bits`].
    pub bits: u32,
    /// Zero.
    pub reserved: u32,
}
