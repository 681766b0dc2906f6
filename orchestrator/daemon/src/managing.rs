//! What only managers do: raft, decisions, and calls of nodes.

use std::net::SocketAddr;
use std::sync::Arc;

use orch_core::cluster::dispatch::Claimant;
use orchd_cluster::manager::hosts::{AskHosts, Outcome, Probes};
use orchd_cluster::manager::{self, ManagerAddresses};
use orchd_cluster::raft::{Raft, Storage};
use orchd_cluster::rpc::carrier::{Carrier, Inbox, LocalManager};
use orchd_cluster::rpc::control::Control;
use orchd_cluster::rpc::server;
use orchd_link::client;
use orchd_link::hairpin::Hairpin;
use orchd_link::standing::{self, Standing};
use orchd_loops::Loops;
use orchd_node::host;
use orchd_node::netplane::{NetPlane, NetPlaneError, probe};
use orchd_trust::pki::credentials::Credentials;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::addresses::Addresses;
use super::context::Context;
use super::state_dir::{StateDir, StoredMembership};
use super::supervision::{Failure, FailureReport, end, report, supervise};
use super::{LifecycleError, autolock};

/// A running manager. Dropping it does not stop it: [`Managing::stop`] does.
pub(super) struct Managing {
    /// Access to the cluster's state and commands.
    pub control: Control,
    /// Its id in the raft group.
    pub member: u64,
    /// A version of the state that contains this member, if it has just enrolled; otherwise 0.
    pub since: u64,
    stop: CancellationToken,
    tasks: TaskTracker,
    failures: mpsc::Sender<FailureReport>,
}

fn failed(what: &str, error: impl std::fmt::Display) -> LifecycleError {
    LifecycleError::Failed(format!("{what}: {error}"))
}

/// Listens on the port of node-to-node calls.
pub(super) async fn bind(address: SocketAddr) -> Result<TcpListener, LifecycleError> {
    TcpListener::bind(address).await.map_err(|e| {
        LifecycleError::BadAddress(format!(
            "cannot listen on {address} for other nodes: {e}; choose another address or port \
             with --listen-addr"
        ))
    })
}

impl Managing {
    /// Starts all parts of a manager. Without a log, or if the log is useless, it enrolls in the
    /// raft group.
    pub async fn resume(
        context: &Context,
        dir: &StateDir,
        membership: &StoredMembership,
        credentials: watch::Receiver<Arc<Credentials>>,
        log_is_useless: bool,
    ) -> Result<Self, LifecycleError> {
        let listener = bind(membership.addresses.listen).await?;
        let mut since = 0;
        let known = Arc::clone(&credentials.borrow());
        if log_is_useless || !dir.raft().exists() {
            let managers = membership.known_managers();
            let place = client::enroll(&known, &managers, membership.addresses.advertise).await?;
            since = place.version;
            // The credentials were sealed with a worker's key, which is unlocked on its disk.
            if dir.seal()?.lock(place.unlock_key.as_ref())? {
                known.save(&dir.certs(), dir.seal()?)?;
            }
            dir.enroll(place.raft_id)
                .map_err(|e| failed("cannot create the Raft log", format!("{e:#}")))?;
        }
        let (mut managing, inbox) = Self::start(
            context,
            dir,
            membership.addresses.advertise,
            credentials.clone(),
        )?;
        managing.since = since;
        managing.serve(listener, membership.addresses, credentials, inbox);
        Ok(managing)
    }

    /// Starts raft on the log in the state folder, and the leader's loop. Also returns the inbox
    /// for raft's messages.
    pub fn start(
        context: &Context,
        dir: &StateDir,
        address: SocketAddr,
        credentials: watch::Receiver<Arc<Credentials>>,
    ) -> Result<(Self, Inbox), LifecycleError> {
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        let failures = context.failures.clone();
        let storage = Storage::open(&dir.raft(), dir.seal()?)
            .map_err(|e| failed("cannot open the Raft log", e))?;
        let myself = LocalManager {
            id: storage
                .member()
                .map_err(|e| failed("cannot read the Raft log", e))?,
            address,
            credentials: credentials.clone(),
        };
        let member_id = myself.id;
        let addresses = ManagerAddresses::new(storage.state());
        // The state has this address only when a leader has received it.
        addresses.record(myself.id, address);
        let (carrier, inbox) = Carrier::new(myself, addresses.clone(), stop.clone());
        let tick = context.options.tick;
        let (raft, member) = Raft::start(storage, carrier, tick, stop.clone())
            .map_err(|e| failed("cannot start raft", e))?;
        let (failed_raft, stops_raft) = (failures.clone(), stop.clone());
        tasks.spawn(async move {
            let (reason, log_is_useless) = match member.await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => (error.to_string(), error.is_old_copy()),
                Err(error) => (error.to_string(), false),
            };
            let failure = Failure::Managing {
                reason,
                log_is_useless,
            };
            report(&failed_raft, failure, stops_raft).await;
        });
        let hosts = through(context.plane.subscribe());
        let (handle, leader) = manager::spawn(raft, addresses, hosts, stop.clone());
        let mut loops = Loops::default();
        let handles = (handle.clone(), dir.seal()?.clone());
        loops.keep("autolock", handles, |(manager, seal)| {
            autolock::follow(manager, seal)
        });
        let handles = (handle.clone(), context.options.dns_hook.clone());
        loops.keep("certificates", handles, |(manager, dns_hook)| {
            orchd_certificates::keep(manager, dns_hook)
        });
        loops.keep(
            "host names",
            handle.clone(),
            orchd_certificates::names::watch,
        );
        tasks.spawn(loops.run_until(stop.clone().cancelled_owned()));
        let deciding = async move { leader.await.map_err(anyhow::Error::from) };
        let decider = ("the manager", Failure::managing as fn(String) -> Failure);
        supervise(&tasks, &stop, failures.clone(), decider, deciding);
        let managing = Self {
            control: Control::new(handle, credentials),
            member: member_id,
            since: 0,
            stop,
            tasks,
            failures,
        };
        Ok((managing, inbox))
    }

    /// Serves the calls of nodes.
    pub fn serve(
        &self,
        listener: TcpListener,
        addresses: Addresses,
        credentials: watch::Receiver<Arc<Credentials>>,
        inbox: Inbox,
    ) {
        let (manager, stop) = (self.control.manager().clone(), self.stop.clone());
        let hairpin = addresses.private.map(|private| {
            let own = SocketAddr::new(private, addresses.listen.port());
            Hairpin::new(addresses.advertise, own)
        });
        let serving = async move {
            let _hairpin = hairpin;
            Ok(server::serve(listener, credentials, manager, inbox, stop).await?)
        };
        let (tasks, failures) = (&self.tasks, self.failures.clone());
        supervise(
            tasks,
            &self.stop,
            failures,
            ("the node-to-node server", Failure::managing),
            serving,
        );
    }

    /// Stops it; the log stays.
    pub async fn stop(self) {
        self.stop.cancel();
        end(&self.tasks).await;
    }
}

/// Whether the other managers know another host as this manager: this host's log may be a copy, and
/// the other host may have voted since. Fails if that host is still there, or may be.
pub(super) async fn is_copied(
    credentials: &Credentials,
    membership: &StoredMembership,
) -> Result<bool, LifecycleError> {
    let claimant = Claimant {
        host: host::identity(),
        address: membership.addresses.advertise.ip(),
    };
    let others = membership.other_managers();
    let standing = standing::ask(credentials, &others, &claimant).await?;
    Ok(standing == Standing::Replaces)
}

/// Asks hosts through this host's tunnels. Without a data plane, no host counts as silent.
fn through(plane: watch::Receiver<Option<NetPlane>>) -> AskHosts {
    Arc::new(move |probes, outcomes| {
        let Some(plane) = plane.borrow().clone() else {
            return;
        };
        tokio::spawn(async move {
            if let Err(error) = send_probes(&plane, probes, outcomes).await {
                tracing::warn!(%error, "cannot probe other nodes");
            }
        });
    })
}

async fn send_probes(
    plane: &NetPlane,
    probes: Probes,
    outcomes: mpsc::UnboundedSender<Outcome>,
) -> Result<(), NetPlaneError> {
    let prober = plane.look(|plane| Ok(plane.prober())).await?;
    // Nobody receives the outcomes once the daemon is stopping.
    let report = move |host, round_trip| _ = outcomes.send(Outcome { host, round_trip });
    probe(move |nonce| prober.time(&probes.timeouts, probes.listen, nonce, report)).await
}
