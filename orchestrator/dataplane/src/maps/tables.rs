//! The content of the maps as a value, and the changes that lead from one content to another.
//!
//! [`Tables`] mirrors the maps in the kernel. It is read from the pinned maps when a daemon starts,
//! and updated with every [`Operation`] that the kernel accepts. So differences are always taken
//! from the real content. This module makes no system calls.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_ebpf_common::policy::{Ban, Id, Identity, OutsideKey, Range, RuleKey};
use orch_ebpf_common::{
    Address, Attachment, Backend, BackendKey, Be32, EncryptedPath, Endpoint, EndpointKey,
    EntranceKey, Floating, Frontend, FrontendKey, InnerHost, Maglev, MaglevKey, MemberKey,
    NameAddresses, NameKey, Network, Sandbox, SandboxAddressKey, SourceKey, Subnet, SubnetKey,
    Uplink, Vni, WireName,
};

use crate::devices::RangePrefix;

/// A change of one entry of a map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change<K, V> {
    /// Adds the entry or replaces its value.
    Put(K, V),
    /// Removes the entry.
    Delete(K),
}

impl<K: Ord + Clone, V: Clone> Change<K, V> {
    fn key(&self) -> &K {
        let (Self::Put(key, _) | Self::Delete(key)) = self;
        key
    }

    fn record(&self, table: &mut BTreeMap<K, V>) {
        match self {
            Self::Put(key, value) => {
                table.insert(key.clone(), value.clone());
            }
            Self::Delete(key) => {
                table.remove(key);
            }
        }
    }
}

/// Key of the `SUBNETS` trie: the number of bits that count, and the bits.
pub(crate) type SubnetPrefix = (u32, SubnetKey);
/// The same for the `SOURCES` trie.
pub(crate) type SourcePrefix = (u32, SourceKey);
/// The same for the `RULES` trie.
pub(crate) type RulePrefix = (u32, RuleKey);
/// The same for the `RANGES` trie.
pub(crate) type OutsidePrefix = (u32, OutsideKey);

/// Calls the macro `$then` with the list of maps that the loader fills:
/// field of [`Tables`], variant of [`Operation`], name of the map, its kind, key and value.
macro_rules! with_maps {
    ($then:path) => {
        $then! {
            rules, Rule, "RULES", RuleTrie, RulePrefix => u32;
            ranges, Range, "RANGES", OutsideTrie, OutsidePrefix => Range;
            identities, Identity, "IDENTITIES", HashMap, EndpointKey => Identity;
            policies, Policy, "POLICIES", HashMap, Id => u32;
            bans, Ban, "BANS", RangeTrie, RangePrefix => Ban;
            node_addresses, NodeAddress, "NODE_ADDRESSES", HashMap, Address => u32;
            floating, Floating, "FLOATING", HashMap, u32 => Floating;
            local_addresses, LocalAddress, "LOCAL_ADDRESSES", HashMap, EndpointKey => u32;
            uplinks, Uplink, "UPLINKS", HashMap, u32 => Uplink;
            bridges, Bridge, "BRIDGES", HashMap, u32 => u32;
            peers, Peer, "PEERS", HashMap, Address => u32;
            tunnels, Tunnel, "TUNNELS", HashMap, Address => u32;
            entrances, Entrance, "ENTRANCES", HashMap, EntranceKey => u32;
            inner_addresses, InnerAddress, "INNER_ADDRESSES", HashMap, Be32 => InnerHost;
            encrypted_paths, EncryptedPath, "ENCRYPTED_PATHS", HashMap, Address => EncryptedPath;
            path_sizes, PathSize, "PATH_SIZES", RangeTrie, RangePrefix => u32;
            networks, Network, "NETWORKS", HashMap, Vni => Network;
            subnets, Subnet, "SUBNETS", SubnetTrie, SubnetPrefix => Subnet;
            endpoints, Endpoint, "ENDPOINTS", HashMap, EndpointKey => Endpoint;
            attachments, Attachment, "ATTACHMENTS", HashMap, u32 => Attachment;
            sandbox_addresses, SandboxAddress, "SANDBOX_ADDRESSES", HashMap,
                SandboxAddressKey => Vni;
            sandboxes, Sandbox, "SANDBOXES", HashMap, u64 => Sandbox;
            backends, Backend, "BACKENDS", HashMap, BackendKey => Backend;
            members, Member, "MEMBERS", HashMap, MemberKey => u32;
            maglev, Maglev, "MAGLEV", MaglevMap, MaglevKey => Arc<Maglev>;
            sources, Source, "SOURCES", SourceTrie, SourcePrefix => u32;
            frontends, Frontend, "FRONTENDS", HashMap, FrontendKey => Frontend;
            names, Name, "NAMES", HashMap, NameKey => NameAddresses;
            reverse, Reverse, "REVERSE_NAMES", HashMap, NameKey => WireName;
            suffixes, Suffix, "SUFFIXES", HashMap, Vni => WireName;
            resolvers, Resolver, "RESOLVERS", HashMap, u64 => Address;
            socket_networks, SocketNetwork, "SOCKET_NETWORKS", HashMap, SandboxAddressKey => Vni;
            linux_timers, LinuxTimers, "LINUX_TIMERS", HashMap, EndpointKey => u32;
        }
    };
}
pub(crate) use with_maps;

macro_rules! define_tables {
    ($($field:ident, $variant:ident, $name:literal, $kind:ident, $key:ty => $value:ty;)*) => {
        /// The content of all maps that the loader fills; see `orch_ebpf_common` for each.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub(crate) struct Tables {
            $(pub $field: BTreeMap<$key, $value>,)*
        }

        /// A change of one entry of one map.
        #[derive(Debug, Clone, PartialEq, Eq)]
        #[expect(clippy::large_enum_variant, reason = "a name's addresses; few are in flight")]
        pub(crate) enum Operation {
            $($variant(Change<$key, $value>),)*
        }

        impl Operation {
            /// Whether it removes an entry.
            pub fn is_delete(&self) -> bool {
                match self {
                    $(Self::$variant(change) => matches!(change, Change::Delete(_)),)*
                }
            }
        }

        impl Tables {
            /// The name of each map, and the number of its entries.
            pub fn counts(&self) -> Vec<(&'static str, usize)> {
                vec![$(($name, self.$field.len()),)*]
            }

            /// Makes the change that the kernel has just made.
            pub fn record(&mut self, operation: &Operation) {
                match operation {
                    $(Operation::$variant(change) => change.record(&mut self.$field),)*
                }
            }
        }
    };
}

with_maps!(define_tables);

impl Operation {
    /// Whether it is about this host alone: its addresses and its containers.
    pub fn is_local(&self) -> bool {
        matches!(
            self,
            Self::LocalAddress(_)
                | Self::Uplink(_)
                | Self::Tunnel(_)
                | Self::PathSize(_)
                | Self::Attachment(_)
                | Self::SandboxAddress(_)
                | Self::Sandbox(_)
                | Self::SocketNetwork(_)
        )
    }

    /// The frontend whose set of backends it is part of.
    pub fn frontend(&self) -> Option<FrontendKey> {
        if let Self::Frontend(change) = self {
            Some(*change.key())
        } else if let Self::Backend(change) = self {
            Some(change.key().frontend)
        } else if let Self::Maglev(change) = self {
            Some(change.key().frontend)
        } else if let Self::Member(change) = self {
            Some(change.key().frontend)
        } else {
            None
        }
    }
}
