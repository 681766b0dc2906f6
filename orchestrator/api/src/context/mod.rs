//! What all requests share: the daemon, its engine, and what the API keeps in memory.

pub mod attempts;
pub mod event_log;
pub mod images;
pub mod logins;
pub mod quota;
pub mod recorded;
pub mod requests;

use std::sync::Arc;

use http::StatusCode;
use orch_core::objects::token::RemoteApi;
use orchd_cluster::rpc::control::Control;
use orchd_daemon::{Daemon, LifecycleError, Member, Membership};
use orchd_node::engine::Engine;
use orchd_trust::seal::SealError;
use serde_json::Value;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::audit::AuditLog;
use crate::engine::upstream::{Upstream, UpstreamError};
use crate::engine::{descriptions, execs};
use crate::error::ApiError;
use crate::server::connections::{Limits, Places};
use crate::wire::encoded::Encoded;
use crate::wire::version::ApiVersion;
use attempts::Attempts;
use event_log::EventLog;

type ListenerStatus = Option<(RemoteApi, Result<(), String>)>;

/// Clones share everything.
#[derive(Clone)]
pub struct Api {
    pub daemon: Daemon,
    pub upstream: Upstream,
    pub descriptions: Arc<descriptions::Descriptions>,
    pub execs: Arc<execs::Execs>,
    pub events: EventLog,
    pub encoded: Arc<Encoded>,
    pub places: Places,
    pub requests: requests::Requests,
    pub shells: quota::Quota,
    pub forwards: quota::Quota,
    pub images: images::Images,
    pub logins: logins::Logins,
    pub recorded: recorded::Recorded,
    pub audit: AuditLog,
    pub attempts: Arc<Attempts>,
    /// One permit, for the restore from a repository that is in progress.
    pub restores: Arc<Semaphore>,
    /// The settings of the API over TLS that this manager follows, and why it cannot listen.
    pub remote_listener: watch::Sender<ListenerStatus>,
}

impl Api {
    /// An API that is never shut down.
    #[cfg(test)]
    pub fn new(daemon: Daemon) -> Self {
        Self::until(daemon, CancellationToken::new())
    }

    pub fn until(daemon: Daemon, shutdown: CancellationToken) -> Self {
        let upstream = Upstream::new(&daemon.options().engine_socket);
        let markers = daemon.options().run_dir.join("execs");
        Self {
            execs: execs::Execs::new(upstream.clone(), markers, shutdown),
            upstream,
            descriptions: Arc::default(),
            events: EventLog::default(),
            encoded: Arc::default(),
            places: Places::new(Limits::default()),
            requests: requests::Requests::default(),
            shells: quota::Quota::of_shells(),
            forwards: quota::Quota::of_forwards(),
            images: images::Images::default(),
            logins: logins::Logins::default(),
            recorded: recorded::Recorded::default(),
            audit: AuditLog::open(daemon.options().state_dir.join("audit")),
            attempts: Arc::default(),
            restores: Arc::new(Semaphore::new(1)),
            remote_listener: watch::Sender::default(),
            daemon,
        }
    }

    /// This node's blobs.
    pub fn store(&self) -> orch_content::Store {
        orchd_node::artifacts::store(self.daemon.options())
    }

    /// This node's engine, as the agent uses it.
    pub fn engine(&self) -> Engine {
        Engine::new(&self.daemon.options().engine_socket)
    }

    /// The engine's answer for `path`. In an outage, its last one, with the error.
    pub async fn describe_engine(
        &self,
        version: Option<ApiVersion>,
        path: &'static str,
    ) -> Result<(Value, Option<UpstreamError>), UpstreamError> {
        let membership = self.daemon.membership();
        descriptions::get(
            &self.upstream,
            &self.descriptions,
            &membership,
            version,
            path,
        )
        .await
    }

    /// The cluster's state and control, or Docker's message why this host has none.
    pub fn manager(&self) -> Result<Control, ApiError> {
        Ok(self.managing_member()?.1)
    }

    /// Runs `work` in each term that this host leads, in whichever swarm, until the daemon stops.
    pub async fn while_leading<F: Future>(&self, mut work: impl FnMut(Control) -> F) {
        let mut membership = self.daemon.follow();
        loop {
            if let Ok(control) = self.manager() {
                let manager = control.manager();
                manager.while_leading(|| work(control.clone())).await;
            }
            if membership.changed().await.is_err() {
                return;
            }
        }
    }

    /// Like [`Api::manager`], with this host's membership.
    pub fn managing_member(&self) -> Result<(Member, Control), ApiError> {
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
