//! The Docker Engine API. Requests about the cluster are answered from its state, all others by the
//! host's own engine.
//!
//! This crate parses requests, asks [`orchd_daemon`] or the manager's handle, and renders the
//! answers. It must not decide anything about the cluster. [`routes`] says which handler answers a
//! request. [`listeners`] accept connections within the limits of [`server`],
//! [`access`] checks callers, [`audit`] records what they
//! do, [`handlers`] serve the cluster's resources and [`engine`] everything else. [`wire`] and
//! [`convert`] parse and render.
//! [`peers`] reaches the containers of other nodes, and relays images and files between them.
//! [`cluster_backup`] saves both, with the state, in a restic repository. [`context`] is what all
//! requests share.
//! [`metrics`] and [`page`] have listeners of their own. [`notify`] reports problems.

mod accept;
mod access;
mod audit;
mod cluster_backup;
mod context;
mod convert;
mod engine;
mod error;
mod handlers;
mod listeners;
mod metrics;
mod notify;
mod page;
mod peers;
mod redact;
mod routes;
mod secret;
mod server;
mod wire;

use std::time::Duration;

use anyhow::Context as _;
use orch_core::objects::token::Role;
use orchd_daemon::{Daemon, Membership};
use orchd_loops::{Loops, keep};
use orchd_node::sockets::Socket;
use tokio_util::sync::CancellationToken;

use context::Api;
use handlers::monitoring::events;
use listeners::listening::Listening;
use peers::{bulk, remote};
use server::threads::Threads;

/// Longest time that the first requests after a restart wait until this host has found its swarm
/// again.
const START_PATIENCE: Duration = Duration::from_secs(10);
/// Longest time that a shutdown waits for the audit log, and for the web UI's events, to be saved.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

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
    let api = Api::until(daemon, shutdown.clone());
    let listening = Listening::open(&api, socket, roles).await?;
    tokio::spawn(start_loops(&api, &shutdown).run_until(shutdown.clone().cancelled_owned()));
    // It ends by itself, when it has saved the events.
    let handles = (api.clone(), shutdown.clone());
    let recording = tokio::spawn(keep("web UI history", handles, |(api, shutdown)| {
        page::record(api, shutdown)
    }));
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

fn start_loops(api: &Api, shutdown: &CancellationToken) -> Loops {
    let mut loops = Loops::default();
    loops.keep("events", api.clone(), |api| {
        events::follow(api.events.clone(), api.daemon.clone())
    });
    loops.keep("audit copies", api.clone(), peers::audit_copies::follow);
    let handles = (api.clone(), shutdown.clone());
    loops.keep("calls of managers", handles, |(api, shutdown)| {
        remote::answer_managers(api.clone(), routes::node::router(api), shutdown)
    });
    loops.keep("bulk relay", api.clone(), bulk::relay::serve);
    loops.start("swarm backups", cluster_backup::save::Backups::new(api));
    loops.keep(
        "volume deletions",
        api.clone(),
        handlers::projects::stacks::deletions::follow,
    );
    loops.keep(
        "logs of removed services",
        api.clone(),
        handlers::workloads::failed_logs::follow_removals,
    );
    loops.keep("notifications", api.clone(), notify::follow);
    loops
}

#[cfg(test)]
mod tests;
