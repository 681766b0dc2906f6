//! The cluster: its settings, its certificate authority and its join tokens. One per store.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ipnet::IpNet;
use orch_common::labels::cluster::ENCRYPT_NETWORKS;
use serde::{Deserialize, Serialize};

use crate::base::ids::{ClusterId, NodeId, ServiceId};
use crate::base::time::Timestamp;
use crate::objects::Level;
pub use crate::objects::ca::{Fingerprint, RootCa};
use crate::objects::options::Parsed;
use crate::objects::task::LogDriver;
use crate::objects::token::RemoteApi;
use crate::objects::writer::{Fork, RemovedVolume, Writer};
use crate::objects::{ClusterOptions, Meta};

/// The one cluster object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Name of the cluster, also the organisation of its certificates.
    pub id: ClusterId,
    /// Versions and times.
    pub meta: Meta,
    /// What the user may change.
    pub spec: ClusterSpec,
    /// Address pools for networks without a subnet of their own. If none is of IPv6, IPv6 ranges
    /// are taken from [`Self::own_v6_pool`].
    pub address_pools: Vec<IpNet>,
    /// Whether a user has named its IPv4 pools, so that they are used as given.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_named_pool: bool,
    /// Prefix length of an IPv4 network cut from a pool; those of IPv6 have
    /// [`Self::SUBNET_SIZE_V6`].
    pub subnet_size: u8,
    /// UDP port of the overlay's tunnels, the same on every node.
    pub data_path_port: u16,
    /// The certificate authority.
    pub root_ca: RootCa,
    /// The rotation to a new authority, if one is running.
    #[serde(default)]
    pub rotation: Option<Rotation>,
    /// Secrets with which hosts can join.
    pub join_tokens: JoinTokens,
    /// The key that unlocks a restarted manager, in Docker's form `SWMKEY-1-<key>`. Set while
    /// [`ClusterSpec::autolock`] is on.
    #[serde(default)]
    pub unlock_key: Option<String>,
    /// Removed nodes, and until when each may still have a valid certificate.
    #[serde(default)]
    pub removed_nodes: BTreeMap<NodeId, Timestamp>,
    /// The level that every node had reached, apart from those that were down.
    pub level: Level,
    /// The API over TLS, once it has been enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote_api: Option<Box<RemoteApi>>,
    /// Its restores, oldest first: see [`Writer`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forks: Vec<Fork>,
    /// The latest ones, oldest first. Their backups are not offered again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_volumes: Vec<RemovedVolume>,
    /// Whether it is a copy from `swarm restore --rehearsal`, which must not act for its original.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rehearsal: bool,
    /// Whether it is a rehearsal whose tasks connect to nothing outside.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_confined: bool,
    /// The services of a rehearsal that no user has started yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped_services: BTreeSet<ServiceId>,
}

impl Cluster {
    /// Docker's default pool.
    pub const DEFAULT_POOL: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8);

    /// The pools of a new cluster for which a user has named these.
    pub fn pools_with_default(mut named: Vec<IpNet>) -> Vec<IpNet> {
        if !named.iter().any(|pool| pool.addr().is_ipv4()) {
            named.push(Self::DEFAULT_POOL);
        }
        named
    }

    /// Prefix length of an IPv6 network cut from a pool: what every link has (RFC 4291 section
    /// 2.5.1).
    pub const SUBNET_SIZE_V6: u8 = 64;

    /// The identity under which it writes to backup repositories.
    pub fn writer(&self) -> Writer {
        Writer {
            cluster: self.id.clone(),
            forks: self.forks.clone(),
        }
    }

    /// The cluster's unique local range (RFC 4193): its global id is a hash of the cluster's id,
    /// which is random, so that clusters that are connected have different ones.
    pub fn own_v6_pool(&self) -> IpNet {
        const UNIQUE_LOCAL: u128 = 0xfd << 120;
        const GLOBAL_ID_BITS: u32 = 40;
        const BEHIND_GLOBAL_ID: u32 = 80;
        const PREFIX: u8 = 48;
        // 64-bit FNV-1a.
        let hash = self
            .id
            .as_str()
            .bytes()
            .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
                (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
            });
        let global_id = u128::from(hash >> (u64::BITS - GLOBAL_ID_BITS));
        let address = Ipv6Addr::from_bits(UNIQUE_LOCAL | (global_id << BEHIND_GLOBAL_ID));
        IpNet::new_assert(address.into(), PREFIX)
    }

    /// The prefix length of a network cut from `pool`.
    pub fn subnet_size_in(&self, pool: IpNet) -> u8 {
        match pool {
            IpNet::V4(_) => self.subnet_size,
            IpNet::V6(_) => Self::SUBNET_SIZE_V6,
        }
    }
}

/// Settings that `swarm update` may change; defaults are Docker's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSpec {
    /// Always `default`, as in Docker.
    pub name: String,
    /// User labels.
    pub labels: Parsed<ClusterOptions>,
    /// Finished tasks kept per slot; negative keeps all.
    pub task_history_limit: i64,
    /// Raft and snapshot settings.
    pub raft: RaftSettings,
    /// Time between heartbeats of a node.
    pub heartbeat_period: Duration,
    /// Lifetime of node certificates.
    pub node_cert_expiry: Duration,
    /// Whether managers that were restarted wait for the unlock key.
    #[serde(default)]
    pub autolock: bool,
    /// A change of this number starts a rotation to a new authority.
    #[serde(default)]
    pub force_rotate: u64,
    /// External CAs that may sign certificates.
    #[serde(default)]
    pub external_cas: Vec<ExternalCa>,
    /// Log driver of new tasks whose service names none; `None` is the engine's own.
    #[serde(default)]
    pub log_driver: Option<LogDriver>,
}

/// An external CA, which accepts requests in CFSSL's form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalCa {
    /// The URL for these requests.
    pub url: String,
    /// The root certificate with which it signs, PEM; `None` for the swarm's current root.
    pub certificate_pem: Option<String>,
}

/// Raft and snapshot settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftSettings {
    /// Log entries between snapshots.
    pub snapshot_interval: u64,
    /// Snapshots kept beside the newest.
    pub keep_old_snapshots: u64,
    /// Entries kept after a snapshot for slow followers.
    pub log_entries_for_slow_followers: u64,
    /// Ticks before an election. As in Docker, this is stored and shown, but managers use their own
    /// number.
    pub election_tick: u32,
    /// Ticks between heartbeats, also only stored and shown.
    pub heartbeat_tick: u32,
}

impl ClusterSpec {
    /// The options in its labels.
    pub fn options(&self) -> &ClusterOptions {
        self.labels.options()
    }
}

impl ClusterSpec {
    /// An admin accepts plain text on public addresses by turning encryption off explicitly, for
    /// example because a private network has global addresses.
    pub fn accepts_plain_text(&self) -> bool {
        self.labels.contains_key(ENCRYPT_NETWORKS) && !self.options().encrypt_networks
    }
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            name: "default".to_owned(),
            labels: Parsed::default(),
            task_history_limit: 5,
            raft: RaftSettings {
                snapshot_interval: 10_000,
                keep_old_snapshots: 0,
                log_entries_for_slow_followers: 500,
                election_tick: 10,
                heartbeat_tick: 1,
            },
            heartbeat_period: Duration::from_secs(5),
            node_cert_expiry: Duration::from_secs(90 * 24 * 3600),
            autolock: false,
            force_rotate: 0,
            external_cas: Vec::new(),
            log_driver: None,
        }
    }
}

/// A rotation: a new authority replaces the current one ([`crate::cluster::trust`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The new authority, which signs all certificates from now on.
    pub root_ca: RootCa,
    /// The fingerprint of its root certificate.
    pub fingerprint: Fingerprint,
    /// The cross-signature, PEM. Nodes that trust only the old authority accept certificates that
    /// are sent with it.
    pub cross_signed_pem: String,
    /// The join tokens after the rotation.
    pub join_tokens: JoinTokens,
}

/// The two join tokens, in Swarm's form `SWMTKN-1-<CA digest>-<secret>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinTokens {
    /// Lets a host join as a worker.
    pub worker: String,
    /// Lets a host join as a manager.
    pub manager: String,
}
