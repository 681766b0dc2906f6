//! Everything that the BPF programs and their loader must agree on: map layouts, packet headers and
//! checksums.
//!
//! # The maps and their writers
//!
//! | Map | Type | Key → value | Written by, when |
//! |---|---|---|---|
//! | `CONFIG` | array of 1 | 0 → [`Config`] | loader: at start, when devices or addresses change |
//! | `LOCAL_ADDRESSES` | hash | [`EndpointKey`] (VNI 0) → `u32` 1, and [`FrontendKey::HAS_OWN_PORTS`], [`EndpointKey::IS_TEMPORARY`], [`Floating::local`] | loader: the host's own addresses, and floating IPs |
//! | `FLOATING` | hash | `u32` number → [`Floating`] | loader: `DesiredNetwork::floating` |
//! | `FENCED` | array | number → `u32` epoch | programs: the epoch in `FLOATING` when a claim with a higher one arrived |
//! | `UPLINKS` | hash | `u32` ifindex → [`Uplink`] | loader: the host's address on each device that leads outside |
//! | `BRIDGES` | hash | `u32` ifindex → `u32` 1 | loader: bridges of the engine's own networks |
//! | `PEERS` | hash | [`Address`] → `u32` [`PEER`] or [`PEER_LOST`] | loader: `DesiredNetwork::peers` |
//! | `TUNNELS` | hash | [`Address`] of another host → `u32` ifindex | loader: the device that leads there, if programs may wrap packets for the host: over IPv4 and Ethernet, without IPsec |
//! | `ENTRANCES` | hash | [`EntranceKey`] → `u32` 1 | loader: the devices that lead to another host |
//! | `ENCRYPTED_PATHS` | hash | [`Address`] of another host → [`EncryptedPath`] | loader: for each host whose key a WireGuard device has |
//! | `INNER_ADDRESSES` | hash | [`Be32`] → [`InnerHost`] | loader: the inner addresses of these hosts, and of this one |
//! | `NETWORKS` | hash | [`Vni`] → [`Network`] | loader: `DesiredNetwork::networks` |
//! | `PATH_SIZES` | LPM trie | [`Address`] → `u32` bytes, 0 for those of the device | loader: ranges whose routes limit the packet size, and smaller ranges inside them whose routes do not |
//! | `SUBNETS` | LPM trie | [`SubnetKey`] → [`Subnet`] | loader: the subnets of each network, and those of all networks under VNI 0 |
//! | `ENDPOINTS` | hash | [`EndpointKey`] → [`Endpoint`] | loader: `DesiredNetwork::endpoints`, attach and detach |
//! | `ATTACHMENTS` | hash | `u32` ifindex → [`Attachment`] | loader: before the program is attached to a veth |
//! | `SANDBOX_ADDRESSES` | hash | [`SandboxAddressKey`] → [`Vni`] | loader: one per attachment |
//! | `SANDBOXES` | hash | `u64` sandbox → [`Sandbox`] | loader: networks of a sandbox |
//! | `FRONTENDS` | hash | [`FrontendKey`] → [`Frontend`] | loader: see [`service`] for the order |
//! | `BACKENDS` | hash | [`BackendKey`] → [`Backend`] | loader: see [`service`] |
//! | `MEMBERS` | hash | [`MemberKey`] → `u32` generation | loader: see [`service`] |
//! | `MAGLEV` | hash | [`MaglevKey`] → [`Maglev`] | loader: see [`service`] |
//! | `SOURCES` | LPM trie | [`SourceKey`] → `u32` [`SourceKey::ALLOW`] or `DENY` | loader: client ranges of published ports |
//! | `NAMES` | hash | [`NameKey`] → [`NameAddresses`] | loader: `DesiredNetwork::names` |
//! | `REVERSE_NAMES` | hash | [`NameKey`] → [`WireName`] | loader: `DesiredNetwork::reverse_names` |
//! | `SUFFIXES` | hash | [`Vni`] → [`WireName`] | loader: names of `DesiredNetwork::networks`, which may follow the names in these networks |
//! | `RESOLVERS` | hash | `u64` cookie of a container's namespace → [`Address`] of a gateway | loader: one per container |
//! | `SOCKET_NETWORKS` | hash | [`SandboxAddressKey`] with the cookie of a container's namespace → [`Vni`] | loader: one per address of a container |
//! | `LINUX_TIMERS` | hash | [`EndpointKey`] → `u32` 1 | loader: `DesiredNetwork::linux_timers` |
//! | `IDENTITIES` | hash | [`EndpointKey`] → [`policy::Identity`] | loader: `DesiredNetwork::identities` |
//! | `POLICIES` | hash | [`policy::Id`] of a service or network → `u32` flags | loader: see [`policy`] for the order |
//! | `RULES` | LPM trie | [`policy::RuleKey`] → `u32` 1 | loader: see [`policy`] |
//! | `RANGES` | LPM trie | [`policy::OutsideKey`] → [`policy::Range`] | loader: the address ranges in rules |
//! | `LEARNED` | hash | [`policy::OutsideKey`] → [`policy::Learned`] | loader: before a task gets a DNS response |
//! | `BANS` | LPM trie | [`Address`] → [`policy::Ban`] | loader: `DesiredNetwork::bans` |
//! | `CONVERSATIONS` | LRU hash | [`FlowKey`] from the client → `u32` second of its last packet | programs: all protocols but TCP, and TCP handshakes between tasks with the client port 0; loader: denied connections |
//! | `NODE_ADDRESSES` | hash | [`Address`] → `u32` 1 | loader: `DesiredNetwork::node_addresses` |
//! | `OBSERVED` | LRU hash | [`policy::ObservedKey`] → [`policy::Observed`] | programs; the loader reads |
//! | `CLIENT_RATES` | LRU hash | [`SourceKey`] → `u64` nanosecond from which the client has a full burst | programs |
//! | `FLOWS` | hash | [`FlowKey`] → [`Flow`] | programs; when room gets short, the loader removes conversations that are over |
//! | `EXPIRING` | queue | [`FlowKey`] | programs: conversations that they may remove when `FLOWS` is full |
//! | `OPENING` | LRU hash | [`FlowKey`] → [`Flow`] | programs |
//! | `AFFINITY` | LRU hash | [`AffinityKey`] → [`Affinity`] | programs |
//! | `TARGETS` | LRU hash | [`Backend`] → [`Target`] | programs; the loader corrects the counts |
//! | `EJECTIONS` | array of 1 | 0 → `u64`, how often a healthy target was ejected | programs; the loader reads |
//! | `RETRIED` | array of 1 | 0 → `u64`, how many connections were [retried](retry) | programs; the loader reads |
//! | `FRAGMENTS` | LRU hash | [`FragmentKey`] → [`FragmentPorts`] | programs |
//! | `ORIGINAL_DESTINATIONS` | LRU hash | [`SocketKey`] → [`OriginalDestination`] | programs |
//! | `SHARING` | array of 1 | 0 → [`Sharing`] | loader: every second |
//! | `HELD` | array | place of an owner, see [`share`] → `u32` number of its conversations, 0 if there are few | loader: when it counts them |
//! | `OPENED` | array | the same → [`Opened`] | programs |
//! | `LENT_PORTS` | array of 1 | 0 → `u32`, 1 once a task has used a port of the host's ephemeral range | programs |
//! | `SERVICES` | per-CPU array | service's number → [`ServiceCounters`] | programs; the loader reads |
//! | `EVENTS` | ring | [`FlowEvent`] | programs while [`Config::EVENTS`] is set; the loader reads |
//! | `HELD_PACKETS` | ring | [`hold::HeldPacket`] | programs, for frontends with [`Frontend::HOLDS`]; the loader reads |
//! | `DROPS` | per-CPU array | [`DropReason`] as `u32` → `u64` | programs; the loader reads |
//!
//! All of these maps are pinned by name; the programs' per-CPU working memory is not. Integers in
//! keys and values are in network byte order if their type says so ([`Be16`], [`Be32`], [`Vni`],
//! [`Address`]), and in the host's byte order otherwise. All padding bytes of the layouts are named
//! fields.
//!
//! # Sizes of the maps, and what happens when they are full
//!
//! | Map | Entries | When it is full |
//! |---|---|---|
//! | `FLOWS` | 262144, two per conversation | owners with many conversations cannot open more, see [`share`]. Nothing is evicted. While no loader runs, a new conversation replaces one that is over. A stream also replaces a flow of datagrams, or else is not established |
//! | `EXPIRING` | 131072 | its oldest key is dropped, and only the loader removes that conversation |
//! | `OPENING` | 65536, two per conversation | the least recently used entries are evicted; a conversation whose first answer comes late is lost |
//! | `AFFINITY` | 65536 | the same; such a client may get another backend |
//! | `TARGETS` | 32768 | the same; such a target counts as idle and healthy |
//! | `FRAGMENTS` | 8192 | the same; later fragments of such a datagram are dropped |
//! | `ORIGINAL_DESTINATIONS` | 65536 | the same; such a socket sees the mesh address as its peer |
//! | `CONVERSATIONS` | 65536 | the same; replies are checked like requests until the client sends again |
//! | `OBSERVED`, `CLIENT_RATES` | 32768 | the same; a count is lost, or a client gets a full burst |
//! | `RULES`, `RANGES` | 1048576 | as for `BACKENDS`; missing rules deny |
//! | `IDENTITIES`, `LEARNED` | 131072 | as for `RULES` |
//! | `BACKENDS`, `BANS`, `MEMBERS` | 262144 | the loader's change fails; the loader reports that and tries again |
//! | `ENDPOINTS`, `ENTRANCES`, `FRONTENDS`, `LINUX_TIMERS`, `MAGLEV`, `NAMES`, `NODE_ADDRESSES`, `POLICIES`, `REVERSE_NAMES`, `SOURCES` | 65536 | as for `BACKENDS` |
//! | `SERVICES` | 16384 | further services are not counted |
//! | `EVENTS` | 256 KiB | records are lost |
//! | `HELD_PACKETS` | 512 KiB | clients wait for their retransmissions |
//! | `INNER_ADDRESSES` | 8192 | as for `BACKENDS` |
//! | all other hashes and tries | 4096 | as for `BACKENDS` |
//!
//! If the entries of a conversation are evicted, its next packet decides what happens: a connection
//! to a virtual address is refused with a reset, one to a published port gets the backend of the
//! Maglev table, and all others get a new decision. A conversation from a task to another task's
//! own address needs no entry.
//!
//! These are the full sizes. On a node with little memory, the loader shrinks `FLOWS`, `EXPIRING`
//! and the maps that evict entries, all of which allocate their memory at the start. It also
//! shrinks `BACKENDS`, `MEMBERS`, `MAGLEV`, `LEARNED` and `SERVICES`: see `maps/sizes.rs` in
//! `orch-dataplane`. A published port takes 32 KiB of `MAGLEV` while it has a backend.
#![no_std]

pub mod address;
pub mod balance;
pub mod bytes;
pub mod checksum;
pub mod config;
pub mod dns;
pub mod drops;
pub mod encryption;
pub mod event;
pub mod floating;
pub mod flow;
pub mod headers;
pub mod hold;
pub mod names;
#[cfg(feature = "user")]
mod pod;
pub mod policy;
pub mod retry;
pub mod service;
pub mod share;
pub mod socket;
mod tag;
pub mod topology;

pub use address::{Address, MacAddress, Vni};
pub use balance::{Health, Load, Target};
pub use bytes::{Be16, Be32};
pub use config::Config;
pub use drops::DropReason;
pub use encryption::{EncryptedPath, InnerHost, Lane};
pub use event::{Decision, FlowEvent};
pub use floating::Floating;
pub use flow::{Delivery, Flow, FlowKey, FragmentKey, FragmentPorts, Origin, Phase};
pub use names::{NameAddresses, NameKey, WireName};
pub use retry::Timers;
pub use service::{
    Affinity, AffinityKey, Algorithm, Backend, BackendKey, Frontend, FrontendKey, Group, Maglev,
    MaglevKey, MemberKey, Rate, ServiceCounters, SourceKey,
};
pub use share::{Opened, Sharing};
pub use socket::{OriginalDestination, SocketKey};
pub use tag::Tag;
pub use topology::{
    Attachment, Endpoint, EndpointKey, EntranceKey, Network, PEER, PEER_LOST, Sandbox,
    SandboxAddressKey, Subnet, SubnetKey, Uplink,
};

/// To be raised with every change of a map's layout. The directory of the pinned maps has this
/// number in its name, so a loader never takes over maps that it would misread.
pub const LAYOUT_VERSION: u32 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    /// There must be no padding, because the kernel compares and hashes all bytes of a key.
    #[test]
    fn map_keys_and_values_have_no_padding_bytes() {
        assert_eq!(size_of::<Config>(), 2 * 8 + 3 * 16 + 8 * 4 + 6 + 9 * 2);
        assert_eq!(size_of::<EncryptedPath>(), 3 * 4);
        assert_eq!(size_of::<InnerHost>(), 16 + 4);
        assert_eq!(size_of::<Network>(), 4);
        assert_eq!(size_of::<Floating>(), 16 + 3 * 4 + 6 + 2);
        assert_eq!(size_of::<SubnetKey>(), 4 + 16);
        assert_eq!(size_of::<Subnet>(), 4 + 16 + 16);
        assert_eq!(size_of::<EndpointKey>(), 4 + 16);
        assert_eq!(size_of::<EntranceKey>(), 16 + 4);
        assert_eq!(size_of::<Uplink>(), 2 * 16);
        assert_eq!(size_of::<Endpoint>(), 16 + 4 + 6 + 2);
        assert_eq!(size_of::<Attachment>(), 8 + 4 + 16 + 16 + 3 * 4 + 8);
        assert_eq!(size_of::<SandboxAddressKey>(), 8 + 16);
        assert_eq!(size_of::<Sandbox>(), 4 + 8 * 4);
        assert_eq!(size_of::<FrontendKey>(), 4 + 16 + 2 + 1 + 1);
        assert_eq!(size_of::<Frontend>(), 11 * 4);
        assert_eq!(size_of::<policy::Identity>(), 2 * 8);
        assert_eq!(size_of::<policy::RuleKey>(), 2 * 8 + 1 + 1 + 2);
        assert_eq!(size_of::<policy::OutsideKey>(), 8 + 4 + 16);
        assert_eq!(size_of::<policy::Range>(), 8 + 4);
        assert_eq!(size_of::<policy::Learned>(), 8 * 8 + 4);
        assert_eq!(size_of::<policy::ObservedKey>(), 2 * 8 + 16 + 2 + 1 + 1);
        assert_eq!(size_of::<policy::Observed>(), 2 * 8);
        assert_eq!(size_of::<policy::Ban>(), 8 + 4 + 4);
        assert_eq!(size_of::<Target>(), 8 + 4 + 2 + 1 + 1);
        assert_eq!(size_of::<BackendKey>(), 24 + 4 + 4);
        assert_eq!(size_of::<Backend>(), 4 + 16 + 2 + 2);
        assert_eq!(size_of::<MemberKey>(), 24 + 24);
        assert_eq!(size_of::<FlowKey>(), 4 + 16 + 16 + 2 + 2 + 1 + 1 + 2);
        assert_eq!(
            size_of::<Flow>(),
            16 + 16 + 2 + 2 + 4 + 16 + 4 + 4 + 4 + 3 * 4 + 8 + 8
        );
        assert_eq!(size_of::<Sharing>(), 4 * 4);
        assert_eq!(size_of::<Opened>(), 2 * 4);
        assert_eq!(size_of::<SocketKey>(), 8 + 2 + 6);
        assert_eq!(size_of::<OriginalDestination>(), 16);
        assert_eq!(size_of::<NameKey>(), 4 + 128);
        assert_eq!(size_of::<WireName>(), 4 + 128);
        assert_eq!(size_of::<NameAddresses>(), 4 + 4 + 32 * 4 + 32 * 16);
        assert_eq!(size_of::<MaglevKey>(), 24 + 4);
        assert_eq!(size_of::<Maglev>(), 2 * 16_381);
        assert_eq!(size_of::<SourceKey>(), 24 + 16);
        assert_eq!(size_of::<AffinityKey>(), 24 + 16);
        assert_eq!(size_of::<Affinity>(), 24 + 4);
        assert_eq!(size_of::<ServiceCounters>(), 4 * 8);
        assert_eq!(size_of::<FragmentKey>(), 4 + 16 + 16 + 4 + 1 + 3);
        assert_eq!(size_of::<hold::HeldPacket>(), 44 + 24 + 4 + 2 + 2 + 180);
        assert_eq!(size_of::<FragmentPorts>(), 4);
        assert_eq!(size_of::<FlowEvent>(), 8 + 44 + 16 + 2 + 1 + 1 + 3 * 4 + 4);
    }
}
