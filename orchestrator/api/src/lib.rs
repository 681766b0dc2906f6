//! The Docker Engine API. Requests about the cluster are answered from its state, all others by the
//! host's own engine.
//!
//! This crate parses requests, asks [`orchd_daemon`] or the manager's handle, and renders the
//! answers. It must not decide anything about the cluster. [`routes`] says which handler answers a
//! request, [`server`] owns connections and what is the same for every request, each noun has its
//! file of handlers, and [`convert`] holds the JSON.

mod backup;
mod client;
mod connections;
mod container_ports;
mod containers;
mod convert;
mod encoded;
mod engine_networks;
mod error;
mod event_log;
mod events;
mod extract;
mod files;
mod filters;
mod freshness;
mod hijack;
mod images;
mod known_networks;
mod list;
mod listener;
mod logs;
mod long_query;
mod net;
mod networks;
mod nodes;
mod plan;
mod port_filter;
mod proxy;
mod prune;
mod registry;
mod routes;
mod server;
mod services;
mod stream;
mod swarm;
mod system;
mod tasks;
mod threads;
mod turns;
mod upstream;
mod version;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use http::StatusCode;
use orchd_cluster::rpc::control::Control;
use orchd_daemon::{Daemon, LifecycleError, Member, Membership};
use orchd_node::sockets::Socket;
use orchd_trust::seal::SealError;
use tokio_util::sync::CancellationToken;

use connections::Limits;
use encoded::Encoded;
use error::ApiError;
use event_log::EventLog;
use listener::Listener;
use routes::router;
use server::Server;
use threads::Threads;
use upstream::Upstream;

/// Longest time that the first requests after a restart wait until this host has found its swarm
/// again.
const START_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct Api {
    daemon: Daemon,
    upstream: Upstream,
    events: EventLog,
    encoded: Arc<Encoded>,
}

impl Api {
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

/// Serves the API on its `socket`, and over TCP if that is asked for, until `shutdown`.
///
/// Clients are answered on threads of their own. Whatever they ask for, the threads of raft, of
/// heartbeats and of sessions are free.
pub async fn serve(
    daemon: Daemon,
    socket: Socket,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    let threads = Threads::start().context("cannot start the API's threads")?;
    threads.run(answer(daemon, socket, shutdown)).await?
}

async fn answer(daemon: Daemon, socket: Socket, shutdown: CancellationToken) -> anyhow::Result<()> {
    let local = Listener::Local(socket);
    let remote = match daemon.options().remote() {
        Some((address, files)) => Some(Listener::tls(address, &files).await?),
        None => None,
    };
    let upstream = Upstream::new(&daemon.options().engine_socket);
    let mut resumed = daemon.follow();
    let events = EventLog::default();
    let following = events::follow(events.clone(), daemon.clone());
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(following));
    let router = router(Api {
        daemon,
        upstream: upstream.clone(),
        events,
        encoded: Arc::default(),
    });
    // Until this host knows its role, it would refuse requests that it can answer a moment later.
    let known = resumed.wait_for(|membership| !matches!(membership, Membership::Pending));
    let known = tokio::time::timeout(START_PATIENCE, known);
    if let Some(Err(_)) = shutdown.run_until_cancelled(known).await {
        tracing::warn!("this host has not found its swarm again yet; answering the API anyway");
    }
    let server = Server::new(router, upstream, Limits::default());
    let remote = async {
        if let Some(listener) = remote {
            server.listen(listener, shutdown.clone()).await;
        }
    };
    tokio::join!(server.listen(local, shutdown.clone()), remote);
    Ok(())
}

#[cfg(test)]
mod tests;
