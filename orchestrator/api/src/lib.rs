//! The Docker Engine API. Requests about the cluster are answered from its state, all others by the
//! host's own engine.
//!
//! This crate parses requests, asks [`orchd_daemon`] or the manager's handle, and renders the
//! answers. It must not decide anything about the cluster. [`routes`] says which handler answers a
//! request. [`listeners`] accept connections within the limits of [`server`],
//! [`access`] checks callers, [`audit`] records what they
//! do, [`handlers`] serve the cluster's resources and [`engine`] everything else. [`wire`] and
//! [`convert`] parse and render.
//! [`remote`] reaches the containers of other nodes, and [`bulk`] relays images and files between
//! them. [`cluster_backup`] saves both, with the state, in a restic repository.
//! [`metrics`] and [`page`] have listeners of their own.

mod access;
mod audit;
mod bulk;
mod call;
mod cluster_backup;
mod convert;
mod engine;
mod error;
mod handlers;
mod listeners;
mod metrics;
mod page;
mod remote;
mod routes;
mod server;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use http::StatusCode;
use orch_core::objects::token::{RemoteApi, Role};
use orchd_cluster::rpc::control::Control;
use orchd_daemon::{Daemon, LifecycleError, Member, Membership};
use orchd_node::engine::Engine;
use orchd_node::sockets::Socket;
use orchd_trust::seal::SealError;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use access::identify::Attempts;
use audit::AuditLog;
use engine::upstream::Upstream;
use engine::{descriptions, execs};
use error::ApiError;
use handlers::event_log::EventLog;
use handlers::events;
use listeners::listening::Listening;
use server::connections::{Limits, Places};
use server::threads::Threads;
use wire::encoded::Encoded;

/// Longest time that the first requests after a restart wait until this host has found its swarm
/// again.
const START_PATIENCE: Duration = Duration::from_secs(10);
/// Longest time that a shutdown waits for the audit log, and for the web UI's events, to be saved.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

type ListenerStatus = Option<(RemoteApi, Result<(), String>)>;

#[derive(Clone)]
struct Api {
    daemon: Daemon,
    upstream: Upstream,
    descriptions: Arc<descriptions::Descriptions>,
    execs: Arc<execs::Execs>,
    events: EventLog,
    encoded: Arc<Encoded>,
    places: Places,
    requests: metrics::Requests,
    shells: remote::Shells,
    images: remote::Images,
    logins: page::Logins,
    recorded: page::Recorded,
    audit: AuditLog,
    attempts: Arc<Attempts>,
    /// One permit, for the restore from a repository that is in progress.
    restores: Arc<Semaphore>,
    /// The settings of the API over TLS that this manager follows, and why it cannot listen.
    remote_listener: watch::Sender<ListenerStatus>,
}

impl Api {
    /// An API that is never shut down.
    #[cfg(test)]
    fn new(daemon: Daemon) -> Self {
        Self::until(daemon, CancellationToken::new())
    }

    fn until(daemon: Daemon, shutdown: CancellationToken) -> Self {
        let upstream = Upstream::new(&daemon.options().engine_socket);
        let markers = daemon.options().run_dir.join("execs");
        Self {
            execs: execs::Execs::new(upstream.clone(), markers, shutdown),
            upstream,
            descriptions: Arc::default(),
            events: EventLog::default(),
            encoded: Arc::default(),
            places: Places::new(Limits::default()),
            requests: metrics::Requests::default(),
            shells: remote::Shells::default(),
            images: remote::Images::default(),
            logins: page::Logins::default(),
            recorded: page::Recorded::default(),
            audit: AuditLog::open(daemon.options().state_dir.join("audit")),
            attempts: Arc::default(),
            restores: Arc::new(Semaphore::new(1)),
            remote_listener: watch::Sender::default(),
            daemon,
        }
    }

    /// This node's blobs.
    fn store(&self) -> orch_content::Store {
        orchd_node::artifacts::store(self.daemon.options())
    }

    /// This node's engine, as the agent uses it.
    fn engine(&self) -> Engine {
        Engine::new(&self.daemon.options().engine_socket)
    }

    /// The cluster's state and control, or Docker's message why this host has none.
    fn manager(&self) -> Result<Control, ApiError> {
        Ok(self.managing_member()?.1)
    }

    /// Like [`Api::manager`], with this host's membership.
    fn managing_member(&self) -> Result<(Member, Control), ApiError> {
        match self.daemon.membership() {
            Membership::Member(member) => match member.manager.clone() {
                Some(manager) => Ok((*member, manager)),
                None => Err(ApiError::not_a_manager()),
            },
            Membership::Inactive => Err(ApiError::not_in_swarm()),
            Membership::Locked => Err(LifecycleError::Seal(SealError::Locked).into()),
            Membership::Pending => Err(ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "This node is starting or joining its swarm. Try again in a moment.",
            )),
            Membership::Error(reason) => Err(ApiError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("This node cannot take part in its swarm: {reason}"),
            )),
        }
    }
}

/// Serves the API on its `socket`, on those of the `roles`, and over TCP if that is asked for,
/// until `shutdown`.
///
/// Clients are answered on threads of their own. Whatever they ask for, the threads of raft, of
/// heartbeats and of sessions are free.
pub async fn serve(
    daemon: Daemon,
    socket: Socket,
    roles: Vec<(Role, Socket)>,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let threads = Threads::start().context("cannot start the API's threads")?;
    threads.run(answer(daemon, socket, roles, shutdown)).await?
}

async fn answer(
    daemon: Daemon,
    socket: Socket,
    roles: Vec<(Role, Socket)>,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let mut resumed = daemon.follow();
    let api = Api::until(daemon.clone(), shutdown.clone());
    let listening = Listening::open(&api, socket, roles).await?;
    let following = events::follow(api.events.clone(), daemon);
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(following));
    let recording = tokio::spawn(page::record(api.clone(), shutdown.clone()));
    tokio::spawn(remote::answer_managers(api.clone(), shutdown.clone()));
    tokio::spawn(
        shutdown
            .clone()
            .run_until_cancelled_owned(bulk::relay::serve(api.clone())),
    );
    let backing_up = cluster_backup::save::follow(api.clone());
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(backing_up));
    // Until this host knows its role, it would refuse requests that it can answer a moment later.
    let known = resumed.wait_for(|membership| !matches!(membership, Membership::Pending));
    let known = tokio::time::timeout(START_PATIENCE, known);
    if let Some(Err(_)) = shutdown.run_until_cancelled(known).await {
        tracing::warn!("this node has not rejoined its swarm yet; serving the API anyway");
    }
    listening.run(shutdown).await;
    api.execs.abort_inputs().await;
    if tokio::time::timeout(SAVE_TIMEOUT, api.audit.flush())
        .await
        .is_err()
    {
        tracing::warn!("the last records of the audit log are not saved: the disk is too slow");
    }
    if tokio::time::timeout(SAVE_TIMEOUT, recording).await.is_err() {
        tracing::warn!("the last events of the web UI are not saved: the disk is too slow");
    }
    Ok(())
}

#[cfg(test)]
mod tests;
