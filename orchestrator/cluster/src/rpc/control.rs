//! Users' commands: any manager accepts them, and the leader runs them.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_core::control::{self, Actor, Command, ControlError, Delegated};
use orch_core::objects::token::Role;
use orch_core::store::State;
use orch_core::usage::{Reports, Usage};
use orch_proto::managers_client::ManagersClient;
use orch_proto::{ControlRequest, InForceRequest, ReadUsageRequest, RequestCallBackRequest};
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::tls;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::manager::{ManagerHandle, WriteError};
use orchd_link::connection::{self, Timeouts};
use orchd_link::{RpcError, wire};

/// Time that a command waits for a leader.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time that the leader has to answer.
const ANSWER: Duration = Duration::from_secs(10);
/// Pause before the next attempt to find the leader.
const PAUSE: Duration = Duration::from_millis(50);
/// Time that a reader waits for the current state.
const READ_PATIENCE: Duration = Duration::from_secs(1);
/// Time that a reader waits for the leader's samples.
const USAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that a reader waits until a manager that has just started has read its own log.
const RESUME_PATIENCE: Duration = Duration::from_secs(30);
const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too few managers \
                         are online. Make sure more than half of the managers are online.";

/// How old a state may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// It holds everything that was committed when it was asked for.
    Current,
    /// There is no leader to ask, so this is what this manager knows.
    MayBeOld,
    /// This manager has just started, and has not read its own log yet: it lacks even what it has
    /// answered before.
    Incomplete,
}

fn encode_command(delegated: &Delegated) -> Result<ControlRequest, Status> {
    let mut request = ControlRequest::default();
    match delegated.actor.is_unrestricted() {
        true => request.command = wire::encode(&delegated.command)?,
        false => request.delegated = wire::encode(delegated)?,
    }
    Ok(request)
}

pub(super) fn decode_command(request: &ControlRequest) -> Result<Delegated, Status> {
    if !request.delegated.is_empty() {
        return wire::decode_request("command", &request.delegated);
    }
    Ok(Delegated {
        actor: Actor::with_role(Role::Admin),
        command: wire::decode_request("command", &request.command)?,
    })
}

/// Access to the cluster's state and commands, on any manager.
#[derive(Clone)]
pub struct Control {
    manager: ManagerHandle,
    credentials: watch::Receiver<Arc<Credentials>>,
}

impl std::fmt::Debug for Control {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Control")
    }
}

impl Control {
    /// For this host's manager, which calls the leader with the latest of `credentials`.
    pub fn new(manager: ManagerHandle, credentials: watch::Receiver<Arc<Credentials>>) -> Self {
        Self {
            manager,
            credentials,
        }
    }

    /// This host's manager.
    pub fn manager(&self) -> &ManagerHandle {
        &self.manager
    }

    /// This manager's credentials.
    pub fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.credentials.borrow())
    }

    /// The state that this manager knows. Call [`catch_up`](Self::catch_up) first to get the
    /// current one.
    pub fn state(&self) -> State {
        self.manager.state()
    }

    /// Waits until [`state`](Self::state) has everything that is committed now, but for at most a
    /// second: without a leader, the known state is better than none. Waits longer after a start,
    /// because the state is one of the past until this manager has read its log.
    pub async fn catch_up(&self) -> Freshness {
        let resumed = tokio::time::timeout(RESUME_PATIENCE, self.manager.resumed());
        if !matches!(resumed.await, Ok(Ok(()))) {
            return Freshness::Incomplete;
        }
        match tokio::time::timeout(READ_PATIENCE, self.manager.current()).await {
            Ok(Ok(_)) => Freshness::Current,
            Ok(Err(_)) | Err(_) => Freshness::MayBeOld,
        }
    }

    /// Has the leader authorize and run a command. Returns the id of the object or the number of
    /// the run that it created, if any. Waits up to 10 s for a leader.
    pub async fn run(&self, actor: Actor, command: Command) -> Result<Option<String>, WriteError> {
        let command = Delegated { actor, command };
        self.until_led(|| self.attempt(&command)).await
    }

    /// Repeats an attempt while there is no leader, for up to [`PATIENCE`].
    async fn until_led<T, F: Future<Output = Result<T, WriteError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, WriteError> {
        let deadline = Instant::now() + PATIENCE;
        let mut leadership = self.manager.leadership();
        loop {
            match attempt().await {
                Err(WriteError::NotLeader) if Instant::now() < deadline => {}
                Err(WriteError::NotLeader) => {
                    return Err(WriteError::Unavailable(NO_LEADER.to_owned()));
                }
                outcome => return outcome,
            }
            // Either the leader changes, or it was only away for a moment.
            let changed = tokio::time::timeout(PAUSE, leadership.changed());
            if let Ok(Err(_)) = changed.await {
                return Err(WriteError::Unavailable(
                    "the manager is stopping".to_owned(),
                ));
            }
        }
    }

    /// Has the leader ask a node to connect to this manager.
    pub(super) async fn request_call_back(
        &self,
        request: &RequestCallBackRequest,
    ) -> Result<(), WriteError> {
        self.until_led(async || {
            let leader = self.manager.leader().ok_or(WriteError::NotLeader)?;
            let mut leader = self.connect(leader).await?;
            answered(leader.request_call_back(request.clone()).await).map(drop)
        })
        .await
    }

    /// Whether the data planes of all ready nodes have what the state says at `version`. Asks the
    /// leader, which knows it.
    pub async fn is_in_force(&self, version: u64) -> Result<bool, WriteError> {
        self.until_led(async || {
            let leader = self.manager.leader().ok_or(WriteError::NotLeader)?;
            let request = InForceRequest { version };
            let said = self.connect(leader).await?.in_force(request).await;
            answered(said).map(|said| said.in_force)
        })
        .await
    }

    /// This manager's state with the samples of all nodes. They are missing if the leader does not
    /// respond within a moment.
    pub async fn usage(&self) -> Usage {
        let asked = tokio::time::timeout(USAGE_TIMEOUT, self.ask_for_usage()).await;
        let mut usage = asked.ok().flatten().unwrap_or_default();
        usage.follow(&self.state());
        usage
    }

    async fn ask_for_usage(&self) -> Option<Usage> {
        if self.manager.leads() {
            return self.manager.usage().await.ok();
        }
        let leader = self.connect(self.manager.leader()?).await.ok()?;
        let mut leader = leader.max_decoding_message_size(wire::MAX_MESSAGE);
        let response = leader.read_usage(ReadUsageRequest {}).await.ok()?;
        let reports: Reports = wire::decode_answer(&response.into_inner().reports).ok()?;
        Some(Usage::new(&self.state(), reports))
    }

    /// Tries to run a command. After [`WriteError::NotLeader`], nothing has changed, and another
    /// attempt may succeed.
    async fn attempt(&self, command: &Delegated) -> Result<Option<String>, WriteError> {
        if self.manager.leads() {
            return run_here(&self.manager, command.clone()).await;
        }
        match self.manager.leader() {
            Some(leader) => self.forward(leader, command).await,
            None => Err(WriteError::NotLeader),
        }
    }

    /// Fails with [`WriteError::NotLeader`] if the leader is gone: another one may lead soon.
    async fn connect(&self, leader: SocketAddr) -> Result<ManagersClient<Channel>, WriteError> {
        let tls = tls::client(&self.credentials());
        let tls = tls.map_err(|error| WriteError::Unavailable(error.to_string()))?;
        // Short, to leave time for finding another leader.
        let patience = Timeouts::of_call(self.manager.tick());
        let connected = connection::connect_within(&leader.to_string(), tls, patience).await;
        let connected = connected.map_err(|error| {
            tracing::debug!(%leader, %error, "the leader cannot be reached");
            WriteError::NotLeader
        })?;
        Ok(ManagersClient::new(connected.channel).max_encoding_message_size(wire::MAX_MESSAGE))
    }

    async fn forward(
        &self,
        leader: SocketAddr,
        delegated: &Delegated,
    ) -> Result<Option<String>, WriteError> {
        let failed = |error: String| WriteError::Unavailable(error);
        delegated.command.check_upgrade(&self.manager.state())?;
        let mut client = self.connect(leader).await?;
        let request = encode_command(delegated).map_err(|e| failed(e.to_string()))?;
        let answer = tokio::time::timeout(ANSWER, client.control(request)).await;
        let answer = match answer.map(|answer| answer.map_err(RpcError::from)) {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(RpcError::NotLeader { .. })) => return Err(WriteError::NotLeader),
            Ok(Err(error)) => {
                return Err(failed(format!(
                    "the leader at {leader} may have made the change: {error}; check whether it \
                     took effect before you retry"
                )));
            }
            Err(_) => {
                return Err(failed(format!(
                    "the leader at {leader} did not answer within {} s; check whether it took effect before you retry",
                    ANSWER.as_secs()
                )));
            }
        };
        let outcome: Result<Option<String>, ControlError> =
            wire::decode_answer(&answer.outcome).map_err(|e| failed(e.to_string()))?;
        Ok(outcome?)
    }
}

/// The leader's answer to a call that may be repeated.
fn answered<T>(said: Result<Response<T>, Status>) -> Result<T, WriteError> {
    match said.map_err(RpcError::from) {
        Ok(said) => Ok(said.into_inner()),
        Err(RpcError::NotLeader { .. }) => Err(WriteError::NotLeader),
        Err(error) => Err(WriteError::Unavailable(error.to_string())),
    }
}

/// Runs a command on this manager, which must lead.
pub(super) async fn run_here(
    manager: &ManagerHandle,
    Delegated { actor, command }: Delegated,
) -> Result<Option<String>, WriteError> {
    let group = manager.group();
    let writing = manager
        .write(move |tx| actor.run(tx, command, |tx, command| control::run(tx, command, &group)));
    writing.await
}
