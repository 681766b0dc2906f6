//! The host's swarm life cycle: not in a cluster, manager or worker.
//!
//! [`Daemon`] is the handle that the API uses. One task ([`lifecycle`]) owns the membership and
//! carries out init, join and leave one after the other. Nothing here decides about cluster
//! objects: that is `orch_core::control` behind the manager's handle.

mod address;
mod address_history;
mod addresses;
mod autolock;
pub mod backup;
mod carrier;
mod cleanup;
mod context;
#[cfg(test)]
mod golden;
mod host;
mod join;
mod lifecycle;
mod managing;
mod member;
mod nat;
pub mod preflight;
mod state_dir;
mod supervision;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use orch_core::base::ids::NodeId;
use orch_core::control::{ControlError, Origin};
use orch_core::objects::cluster::RootCa;
use orch_core::objects::node::{Availability, Role};
use orch_core::objects::{ClusterSpec, Network};
use orchd_cluster::manager::WriteError;
use orchd_cluster::rpc::control::Control;
use orchd_link::call_back::CallBack;
use orchd_link::{ClockOffset, RpcError};
use orchd_node::netplane::NetPlane;
use orchd_node::options::Options;
use orchd_node::plugin::{Driver, Port};
use orchd_node::usage::Details;
use orchd_node::volumes::Volumes;
use orchd_trust::pki::PkiError;
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::token::TokenError;
use orchd_trust::seal::{SealError, UnlockKey};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

pub use addresses::WantedAddresses;
pub use cleanup::clean_up;
use context::Context;
use host::ThisHost;
pub use lifecycle::Lifecycle;
use lifecycle::Owner;
pub use state_dir::StateDir;

use crate::backup::Backup;

/// Requests for calls back that may wait for the API. A manager has 1,000 clients at most.
const CALL_BACKS: usize = 1024;

/// This host's relation to a cluster.
#[derive(Debug, Clone)]
pub enum Membership {
    /// Not a member.
    Inactive,
    /// Joining, leaving or starting.
    Pending,
    /// A restarted manager of a locked swarm, which waits for the unlock key.
    Locked,
    /// A member that cannot take part at the moment, and why. It keeps trying.
    Error(String),
    /// A member.
    Member(Box<Member>),
}

/// What a member knows of itself and its cluster.
#[derive(Debug, Clone)]
pub struct Member {
    /// This node.
    pub node_id: NodeId,
    /// Address that other nodes know it by.
    pub node_address: IpAddr,
    /// What it assumes about its NAT, if it is behind one.
    pub nat: Option<String>,
    /// The managers, as this node knows them.
    pub remote_managers: Vec<(NodeId, SocketAddr)>,
    /// Its current role.
    pub role: Role,
    /// Access to the cluster's state and commands, on managers.
    pub manager: Option<Control>,
    /// The trouble with its addresses or its certificate, and the command that ends it.
    pub fault: Option<String>,
    /// How far a manager's clock is from this host's, once that is known.
    pub clock: Option<watch::Receiver<Option<ClockOffset>>>,
    /// Its current certificate.
    pub credentials: Option<watch::Receiver<Arc<Credentials>>>,
}

/// `swarm init`.
#[derive(Debug, Clone)]
pub struct InitRequest {
    /// The host's addresses.
    pub addresses: WantedAddresses,
    /// UDP port of tunnel traffic; 0 is 4789.
    pub data_path_port: u32,
    /// Pools for networks without a given subnet; empty is Docker's 10.0.0.0/8.
    pub default_addr_pool: Vec<IpNet>,
    /// Prefix length of the subnets from these pools; 0 is 24.
    pub subnet_size: u32,
    /// Whether tasks may be placed on this node.
    pub availability: Availability,
    /// Settings of the cluster.
    pub spec: ClusterSpec,
    /// The authority of the new swarm, with its key; `None` makes a new one.
    pub root_ca: Option<RootCa>,
}

/// `swarm init --force-new-cluster` on a manager.
#[derive(Debug, Clone, Default)]
pub struct ForceNewClusterRequest {
    /// The address to advertise, if the user gave one. It must be the current one.
    pub advertise: String,
    /// New pools for future networks; empty keeps the existing ones.
    pub address_pools: Vec<IpNet>,
    /// Prefix length of the subnets from the pools.
    pub subnet_size: Option<u8>,
}

/// `swarm restore`.
#[derive(Debug, Clone)]
pub struct RestoreRequest {
    /// The host's addresses.
    pub addresses: WantedAddresses,
    /// The cluster's state.
    pub backup: Backup,
    /// The snapshot that had it, if it does not come from a file.
    pub origin: Option<Origin>,
    /// Set for a copy that cannot act for the cluster, which may still be running.
    pub rehearsal: Option<orch_core::control::Egress>,
}

/// `swarm join`.
#[derive(Debug, Clone)]
pub struct JoinRequest {
    /// The host's addresses.
    pub addresses: WantedAddresses,
    /// Managers to ask, `address[:port]`; the first that answers is used.
    pub remote_addrs: Vec<String>,
    /// The join token.
    pub token: String,
    /// Whether tasks may be placed on this node.
    pub availability: Availability,
}

/// `swarm set-address`: empty fields change nothing.
#[derive(Debug, Clone)]
pub struct AddressRequest {
    /// The host's addresses.
    pub addresses: WantedAddresses,
    /// Current addresses of managers, `address[:port]`.
    pub remote_addrs: Vec<String>,
}

/// Why init, join or leave was refused. The texts are Docker's where Docker has them.
#[derive(Debug, thiserror::Error)]
pub enum LifecycleError {
    /// The host is a member.
    #[error(
        "This node is already part of a swarm. Use \"docker swarm leave\" to leave this swarm \
         and join another one."
    )]
    AlreadyMember,
    /// The host is not a member.
    #[error("This node is not part of a swarm")]
    NotMember,
    /// The host is no manager.
    #[error(
        "This node is not a swarm manager: run this on a manager of the swarm that you want to \
         recover"
    )]
    NotManager,
    /// There is nothing to unlock.
    #[error("swarm is not locked")]
    NotLocked,
    /// A locked manager leaves only with force.
    #[error(
        "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this \
         message."
    )]
    LeavesLocked,
    /// A manager of the cluster in the backup still answers.
    #[error(
        "the swarm of this backup is still running: its manager at {0} responds. Restore it only \
         when no manager is left: leave the swarm on each of them first (\"swarm leave --force\"). \
         To try the backup beside the running swarm, add --rehearsal"
    )]
    StillAlive(SocketAddr),
    /// Another host with the same state folder runs.
    #[error(
        "two hosts have the identity of node {node}: the one at {address} is active in the swarm, \
         and this one is not. If this host is the right one, stop orchd on the other and restart \
         it here. If not, rejoin it as a new node: run \"orchctl swarm leave --force\", then \
         \"orchctl swarm join\""
    )]
    Copy {
        /// The node.
        node: NodeId,
        /// Where its host serves node-to-node calls.
        address: SocketAddr,
    },
    /// A manager leaves only with force.
    #[error(
        "You are attempting to leave the swarm on a node that is participating as a manager. {0}"
    )]
    IsManager(String),
    /// An address or port of the request is not valid on this host.
    #[error("{0}")]
    BadAddress(String),
    /// The join token is malformed.
    #[error("invalid join token: {0}")]
    BadToken(#[from] TokenError),
    /// The host does not meet a requirement.
    #[error("this host cannot join: {check}: {detail}. {fix}")]
    Unfit {
        /// The check that failed.
        check: String,
        /// What it found.
        detail: String,
        /// What the user can do.
        fix: String,
    },
    /// The cluster refused the change.
    #[error("{0}")]
    Refused(#[from] ControlError),
    /// The manager could not be reached or refused.
    #[error(transparent)]
    Rpc(#[from] RpcError),
    /// A key or certificate is invalid or missing.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The host's secrets cannot be sealed or opened.
    #[error(transparent)]
    Seal(#[from] SealError),
    /// Something on this host failed.
    #[error("{0}")]
    Failed(String),
}

impl From<WriteError> for LifecycleError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Control(error) => Self::Refused(error),
            WriteError::Unavailable(reason) => Self::Failed(reason),
            WriteError::NotLeader => Self::Failed(error.to_string()),
        }
    }
}

/// A command to the life cycle's task.
enum Command {
    Init(
        Box<InitRequest>,
        oneshot::Sender<Result<NodeId, LifecycleError>>,
    ),
    /// Continue as the only manager.
    ForceNewCluster(
        ForceNewClusterRequest,
        oneshot::Sender<Result<NodeId, LifecycleError>>,
    ),
    Restore(
        Box<RestoreRequest>,
        oneshot::Sender<Result<NodeId, LifecycleError>>,
    ),
    Join(
        Box<JoinRequest>,
        oneshot::Sender<Result<Option<String>, LifecycleError>>,
    ),
    /// Open a locked manager.
    Unlock(UnlockKey, oneshot::Sender<Result<(), LifecycleError>>),
    SetAddress(
        Box<AddressRequest>,
        oneshot::Sender<Result<(), LifecycleError>>,
    ),
    Leave {
        force: bool,
        reply: oneshot::Sender<Result<(), LifecycleError>>,
    },
}

/// Handle to the host's swarm life cycle.
#[derive(Clone)]
pub struct Daemon {
    options: Arc<Options>,
    commands: mpsc::Sender<Command>,
    membership: watch::Receiver<Membership>,
    networks: watch::Receiver<Arc<Vec<Arc<Network>>>>,
    plane: watch::Receiver<Option<NetPlane>>,
    volumes: watch::Receiver<Option<Volumes>>,
    details: watch::Receiver<Option<Details>>,
    driver: Driver,
    call_backs: broadcast::Sender<CallBack>,
}

#[cfg(feature = "fixtures")]
impl Daemon {
    /// The handle of a host whose membership never changes.
    pub fn fixed(options: Options, membership: Membership) -> Self {
        Self {
            options: Arc::new(options),
            commands: mpsc::channel(1).0,
            membership: watch::channel(membership).1,
            networks: watch::channel(Arc::default()).1,
            plane: watch::channel(None).1,
            volumes: watch::channel(None).1,
            details: watch::channel(None).1,
            driver: Driver::default(),
            call_backs: broadcast::Sender::new(1),
        }
    }
}

impl Daemon {
    /// Starts the life cycle, and resumes the membership in `state_dir`. `driver` is the network
    /// driver that serves the engine. If the life cycle ends by itself, it cancels `shutdown`.
    pub fn start(
        options: Options,
        state_dir: StateDir,
        driver: Driver,
        shutdown: CancellationToken,
    ) -> (Self, Lifecycle) {
        let options = Arc::new(options);
        let (commands, requests) = mpsc::channel(8);
        let (membership_tx, membership) = watch::channel(Membership::Pending);
        let (networks_tx, networks) = watch::channel(Arc::default());
        let (plane_tx, plane) = watch::channel(None);
        let (volumes_tx, volumes) = watch::channel(None);
        let (details_tx, details) = watch::channel(None);
        let (failures, failed) = mpsc::channel(8);
        let call_backs = broadcast::Sender::new(CALL_BACKS);
        let host = ThisHost {
            options: Arc::clone(&options),
            plane: plane.clone(),
        };
        let context = Context {
            host: Arc::new(host),
            options: Arc::clone(&options),
            driver: driver.clone(),
            plane: plane_tx,
            volumes: volumes_tx,
            details: details_tx,
            call_backs: call_backs.clone(),
            failures,
        };
        let owner = Owner::new(context, state_dir, membership_tx, networks_tx);
        let lifecycle = Lifecycle::spawn(owner, requests, failed, shutdown);
        (
            Self {
                options,
                commands,
                membership,
                networks,
                plane,
                volumes,
                details,
                driver,
                call_backs,
            },
            lifecycle,
        )
    }

    /// This host's current membership.
    pub fn membership(&self) -> Membership {
        self.membership.borrow().clone()
    }

    /// Follows this host's membership.
    pub fn follow(&self) -> watch::Receiver<Membership> {
        self.membership.clone()
    }

    /// The parsed command line.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The networks in this node's last assignment; empty outside a cluster.
    pub fn known_networks(&self) -> Vec<Arc<Network>> {
        self.networks.borrow().as_ref().clone()
    }

    /// Ports of this host that route to containers on its engine, by the engine's id of the
    /// endpoint.
    pub fn container_ports(&self) -> BTreeMap<String, Vec<Port>> {
        self.driver.ports()
    }

    /// This host's tracked volumes, while it is a member whose agent runs.
    pub fn volumes(&self) -> Option<Volumes> {
        self.volumes.borrow().clone()
    }

    /// Reads the details of this node's tasks, while its agent runs.
    pub fn task_details(&self) -> Option<Details> {
        self.details.borrow().clone()
    }

    /// This host's data plane, while it is a member whose agent runs.
    pub fn plane(&self) -> Option<NetPlane> {
        self.plane.borrow().clone()
    }

    /// The managers' requests for connections to this host, from now on.
    pub fn call_backs(&self) -> broadcast::Receiver<CallBack> {
        self.call_backs.subscribe()
    }

    /// Makes this host the first manager of a new cluster.
    pub async fn init(&self, request: InitRequest) -> Result<NodeId, LifecycleError> {
        let (reply, answer) = oneshot::channel();
        self.ask(Command::Init(Box::new(request), reply), answer)
            .await
    }

    /// Makes this manager the only one of its cluster, even if others still run. Returns this
    /// node's id.
    pub async fn force_new_cluster(
        &self,
        request: ForceNewClusterRequest,
    ) -> Result<NodeId, LifecycleError> {
        let (reply, answer) = oneshot::channel();
        self.ask(Command::ForceNewCluster(request, reply), answer)
            .await
    }

    /// Continues a cluster from a backup, as its only manager. Returns this node's id.
    pub async fn restore(&self, request: RestoreRequest) -> Result<NodeId, LifecycleError> {
        let (reply, answer) = oneshot::channel();
        self.ask(Command::Restore(Box::new(request), reply), answer)
            .await
    }

    /// Makes this host a member of an existing cluster.
    /// Returns a warning if other nodes may not reach this one.
    pub async fn join(&self, request: JoinRequest) -> Result<Option<String>, LifecycleError> {
        let (reply, answer) = oneshot::channel();
        self.ask(Command::Join(Box::new(request), reply), answer)
            .await
    }

    /// Unlocks this manager's keys and starts it.
    pub async fn unlock(&self, key: UnlockKey) -> Result<(), LifecycleError> {
        let (reply, answer) = oneshot::channel();
        self.ask(Command::Unlock(key, reply), answer).await
    }

    /// Changes this member's addresses, or the addresses at which it looks for managers.
    pub async fn set_address(&self, request: AddressRequest) -> Result<(), LifecycleError> {
        let (reply, answer) = oneshot::channel();
        self.ask(Command::SetAddress(Box::new(request), reply), answer)
            .await
    }

    /// Leaves the cluster and removes everything of it from this host.
    pub async fn leave(&self, force: bool) -> Result<(), LifecycleError> {
        let (reply, answer) = oneshot::channel();
        self.ask(Command::Leave { force, reply }, answer).await
    }

    async fn ask<T>(
        &self,
        command: Command,
        answer: oneshot::Receiver<Result<T, LifecycleError>>,
    ) -> Result<T, LifecycleError> {
        let stopping = || LifecycleError::Failed("orchd is stopping".to_owned());
        self.commands.send(command).await.map_err(|_| stopping())?;
        answer.await.map_err(|_| stopping())?
    }
}
