//! The one owner of this host's data plane.
//!
//! [`NetPlane`] is a handle. Behind it, one task on a thread of its own holds the [`DataPlane`]
//! value, applies the newest desired state and attaches endpoints, one thing after the other. It
//! decides when the kernel is changed; it must not know why something is desired or what an
//! endpoint is for.
//!
//! Ending the task leaves everything in the kernel as it is; a new daemon takes it over.

mod debounce;
mod events;
mod inspection;
mod lost;
mod names;
mod owner;
mod round_trips;
mod thread;
mod upkeep;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_core::networking::network::DesiredNetwork;
use orch_core::objects::floating::AddressReports;
use orch_dataplane::wireguard::OwnKeys;
use orch_dataplane::{
    Attachment, Barriers, Config, DataPlane, DnsHistory, Ejection, EncryptedTunnel, Error,
    FlowEvent, FlowTables, NameServer, Trial,
};
use orchd_loops::{observe, tick};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, broadcast, mpsc, oneshot, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

pub use inspection::log_healed;
pub use names::{Asked, Asker};

use debounce::Debounce;
use events::EventReader;
use lost::Asking;
use round_trips::Measuring;

/// Maximum number of waiting requests. Each belongs to a container that is started or stopped.
const QUEUE: usize = 64;

/// Why a request to the data plane failed.
#[derive(Debug, thiserror::Error)]
pub enum NetPlaneError {
    /// The kernel refused.
    #[error(transparent)]
    Refused(#[from] Error),
    /// Frames cannot be sent to other hosts.
    #[error("the host link does not accept frames: {0}")]
    Link(std::io::Error),
    /// Every port of the host is in use.
    #[error("the host has no free port: {0}")]
    NoPort(std::io::Error),
    /// The daemon leaves the cluster or stops.
    #[error("the data plane of this host is being shut down")]
    Closed,
}

type Reply<T> = oneshot::Sender<Result<T, NetPlaneError>>;

/// A function that runs on the data plane between two of its changes.
type Look = Box<dyn FnOnce(&mut DataPlane) + Send>;

enum Command {
    /// The endpoint, its packet size, and whether its container may run already.
    Attach(Attachment, Option<u16>, bool, Reply<String>),
    Detach(String, Reply<()>),
    Attached(Reply<BTreeSet<String>>),
    OpenNameServer(Reply<NameServer>),
    BeginTrial(u16, Reply<Trial>),
    EndTrial(Reply<()>),
    SetKeys(OwnKeys, Reply<()>),
    ResetPeers(BTreeSet<IpAddr>, Reply<()>),
    Look(Look),
    Listen(Reply<broadcast::Receiver<FlowEvent>>),
    /// The reader of flow events has no listener.
    NoListeners,
}

/// The desired state that the kernel holds.
pub type Applied = Arc<DesiredNetwork>;

/// Handle to the data plane's owner.
#[derive(Clone)]
pub struct NetPlane {
    stop: CancellationToken,
    commands: mpsc::Sender<Command>,
    desired: watch::Sender<Option<DesiredNetwork>>,
    applied: watch::Receiver<Option<Applied>>,
    attachments: watch::Receiver<Vec<Attachment>>,
    tunnel: watch::Receiver<Arc<EncryptedTunnel>>,
    barriers: watch::Receiver<Barriers>,
    address_reports: watch::Receiver<AddressReports>,
    flows: Arc<FlowTables>,
    dns_history: DnsHistory,
    trials: Arc<Semaphore>,
}

impl NetPlane {
    /// Opens the data plane and starts its owner.
    pub async fn open(config: Config) -> Result<Self, Error> {
        // The kernel checks the programs for seconds, and no other task must wait for that.
        let runtime = Handle::current();
        let opening =
            tokio::task::spawn_blocking(move || runtime.block_on(DataPlane::open(config)));
        let plane = opening.await.map_err(|error| Error::Io {
            action: "open the data plane".to_owned(),
            source: error.into(),
        })??;
        let (commands, requests) = mpsc::channel(QUEUE);
        let (desired, wanted) = watch::channel(None);
        let (done, applied) = watch::channel(None);
        let (attached, attachments) = watch::channel(Vec::new());
        let (shown, tunnel) = watch::channel(Arc::default());
        let (barriers, address_reports) = (plane.barriers(), plane.address_reports());
        let flows = Arc::new(plane.flow_tables()?);
        let dns_history = plane.dns_history();
        let upkeep = upkeep::run(plane.flow_shares(rand::random())?, plane.targets());
        let owner = Owner {
            plane,
            commands: commands.downgrade(),
            event_reader: None,
            requests,
            wanted,
            done,
            attached,
            tunnel: shown,
            looks: Debounce::new(),
            is_behind: false,
            fault: None,
            spare_at: Some(Instant::now()),
            asking: None,
            ask_at: None,
            measuring: None,
        };
        let stop = CancellationToken::new();
        let owning = observe("data plane", owner.run());
        let owning = stop.clone().run_until_cancelled_owned(owning);
        thread::start(owning).map_err(|source| Error::Io {
            action: "start the data plane's thread".to_owned(),
            source,
        })?;
        let stopping = stop.clone();
        tokio::spawn(async move {
            // The owner ends with it, so that the agent opens the data plane again.
            stopping.run_until_cancelled(upkeep).await;
            stopping.cancel();
        });
        Ok(Self {
            stop,
            commands,
            desired,
            applied,
            attachments,
            tunnel,
            barriers,
            address_reports,
            flows,
            dns_history,
            trials: Arc::new(Semaphore::new(1)),
        })
    }

    /// Sets the desired state. Of several that wait, only the newest is applied.
    pub fn set_desired(&self, desired: DesiredNetwork) {
        self.desired.send_replace(Some(desired));
    }

    /// The desired state that the kernel holds; notified after every apply, also when the version
    /// is the same.
    pub fn applied(&self) -> watch::Receiver<Option<Applied>> {
        self.applied.clone()
    }

    /// This host's end of the encrypted tunnel; notified when that changes.
    pub fn encrypted_tunnel(&self) -> watch::Receiver<Arc<EncryptedTunnel>> {
        self.tunnel.clone()
    }

    /// The ranges that have a barrier; notified when they change.
    pub fn barriers(&self) -> watch::Receiver<Barriers> {
        self.barriers.clone()
    }

    /// Whether this node can hold each floating IP, and does; notified when that changes.
    pub fn address_reports(&self) -> watch::Receiver<AddressReports> {
        self.address_reports.clone()
    }

    /// Gives the encrypted tunnel other keys.
    pub async fn set_keys(&self, keys: OwnKeys) -> Result<(), NetPlaneError> {
        self.ask(|reply| Command::SetKeys(keys, reply)).await
    }

    /// Resets the encrypted tunnel's peers for these hosts.
    pub async fn reset_peers(&self, hosts: BTreeSet<IpAddr>) -> Result<(), NetPlaneError> {
        self.ask(|reply| Command::ResetPeers(hosts, reply)).await
    }

    /// Attaches an endpoint, for packets of at most `mtu` bytes, and returns the name of the
    /// interface for the container. Attaching the same one again changes nothing.
    pub async fn attach(
        &self,
        attachment: Attachment,
        mtu: Option<u16>,
    ) -> Result<String, NetPlaneError> {
        self.ask(|reply| Command::Attach(attachment, mtu, false, reply))
            .await
    }

    /// Like [`Self::attach`], for a container that may run already. It asks the network's gateway
    /// for names as soon as it can reach that.
    pub async fn attach_running(
        &self,
        attachment: Attachment,
        mtu: Option<u16>,
    ) -> Result<String, NetPlaneError> {
        self.ask(|reply| Command::Attach(attachment, mtu, true, reply))
            .await
    }

    /// Detaches an endpoint; one that is not attached is fine.
    pub async fn detach(&self, endpoint: &str) -> Result<(), NetPlaneError> {
        self.ask(|reply| Command::Detach(endpoint.to_owned(), reply))
            .await
    }

    /// Ids of the endpoints that are attached.
    pub async fn attached(&self) -> Result<BTreeSet<String>, NetPlaneError> {
        self.ask(Command::Attached).await
    }

    /// Prepares the network namespace of the name server. This replaces an earlier one.
    pub async fn open_name_server(&self) -> Result<NameServer, NetPlaneError> {
        self.ask(Command::OpenNameServer).await
    }

    /// Waits until the caller may use the test container: a host has only one at a time.
    pub async fn trial_turn(&self) -> Result<OwnedSemaphorePermit, NetPlaneError> {
        let turn = Arc::clone(&self.trials).acquire_owned().await;
        turn.map_err(|_| NetPlaneError::Closed)
    }

    /// Makes the test container, with this TCP port published.
    pub async fn begin_trial(&self, port: u16) -> Result<Trial, NetPlaneError> {
        self.ask(|reply| Command::BeginTrial(port, reply)).await
    }

    /// Removes the test container.
    pub async fn end_trial(&self) -> Result<(), NetPlaneError> {
        self.ask(Command::EndTrial).await
    }

    /// Runs `look` on the data plane. It must be short: packets continue meanwhile, but containers
    /// that start have to wait.
    pub async fn look<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut DataPlane) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, NetPlaneError> {
        self.ask(|reply| {
            Command::Look(Box::new(move |plane| {
                // As with every command, the caller may be gone.
                drop(reply.send(look(plane).map_err(Into::into)));
            }))
        })
        .await
    }

    /// The ports of tasks that this node has ejected, including those that await their trial.
    pub async fn ejections(&self) -> Result<Vec<Ejection>, NetPlaneError> {
        self.look(|plane| plane.targets().ejections()).await
    }

    /// How often this node has ejected a port that was healthy.
    pub async fn ejections_total(&self) -> Result<u64, NetPlaneError> {
        self.look(|plane| plane.targets().ejections_total()).await
    }

    /// How many connections this node has retried on another task.
    pub async fn retried_total(&self) -> Result<u64, NetPlaneError> {
        self.look(|plane| plane.targets().retried_total()).await
    }

    /// Events of the first packets of connections, from now on. They slow down each new connection
    /// a little, until the receiver is dropped.
    pub async fn flow_events(&self) -> Result<broadcast::Receiver<FlowEvent>, NetPlaneError> {
        self.ask(Command::Listen).await
    }

    /// Returns which of these other hosts do not answer within `patience`. A host's kernel answers,
    /// even if its orchd does not run. This host does not ask itself.
    pub async fn silent(
        &self,
        hosts: BTreeSet<IpAddr>,
        patience: Duration,
    ) -> Result<BTreeSet<IpAddr>, NetPlaneError> {
        let prober = self.look(|plane| Ok(plane.prober())).await?;
        probe(move |nonce| prober.silent(&hosts, patience, nonce)).await
    }

    /// Ends the owner, and waits until it has released its kernel objects. Their state stays as it
    /// is.
    pub async fn close(&self) {
        self.stop.cancel();
        self.commands.closed().await;
    }

    async fn ask<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, NetPlaneError> {
        let (reply, answer) = oneshot::channel();
        self.commands
            .send(command(reply))
            .await
            .map_err(|_| NetPlaneError::Closed)?;
        answer.await.map_err(|_| NetPlaneError::Closed)?
    }
}

/// Runs a function that asks other hosts, and that blocks meanwhile. It gets a new nonce.
pub async fn probe<T: Send + 'static>(
    ask: impl FnOnce(u64) -> std::io::Result<T> + Send + 'static,
) -> Result<T, NetPlaneError> {
    let nonce = rand::random();
    let asked = tokio::task::spawn_blocking(move || ask(nonce)).await;
    asked
        .map_err(|_| NetPlaneError::Closed)?
        .map_err(NetPlaneError::Link)
}

/// The task behind the handle.
struct Owner {
    plane: DataPlane,
    commands: mpsc::WeakSender<Command>,
    /// The reader of flow events, while there are listeners.
    event_reader: Option<EventReader>,
    requests: mpsc::Receiver<Command>,
    wanted: watch::Receiver<Option<DesiredNetwork>>,
    done: watch::Sender<Option<Applied>>,
    /// The attached endpoints, for readers that must not wait for the owner.
    attached: watch::Sender<Vec<Attachment>>,
    /// The state of the encrypted tunnel, for the same readers.
    tunnel: watch::Sender<Arc<EncryptedTunnel>>,
    /// When the host's network is checked again.
    looks: Debounce,
    /// Whether the newest desired state could not be applied.
    is_behind: bool,
    /// The last error, as it was logged.
    fault: Option<String>,
    /// When a veth pair is prepared for the next endpoint; `None` while one is ready.
    spare_at: Option<Instant>,
    /// Questions to hosts that may be lost.
    asking: Asking,
    /// When they are asked next.
    ask_at: Option<Instant>,
    measuring: Measuring,
}

/// Ticks with the daemon's other periodic work.
fn every(period: Duration) -> Interval {
    let mut interval = tokio::time::interval_at(tick::next(period), period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}
