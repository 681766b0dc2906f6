//! Serves the other managers: takes raft's messages, adds managers to the raft group, and runs
//! commands that users sent to other managers.

use std::net::SocketAddr;
use std::time::Duration;

use orch_core::cluster::consensus;
use orch_core::cluster::level::Level;
use orch_core::control;
use orch_proto::{
    CallBackRequest, CarryResponse, ControlRequest, ControlResponse, EnrollRequest, EnrollResponse,
    InForceRequest, InForceResponse, RaftPiece, ReadUsageRequest, ReadUsageResponse,
    RequestCallBackRequest, RequestCallBackResponse, managers_server,
};
use orchd_trust::pki::Identity;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use super::access::Peer;
use super::call_requests::CallRequests;
use super::carrier::{FROM_ADDRESS, FROM_ID, Inbound, Inbox};
use super::control::{decode_command, run_here};
use super::feed::Source;
use super::refused::write_refused;
use crate::manager::{ManagerHandle, WriteError};
use orchd_link::wire;

/// Maximum number of bytes of a raft message, which may hold a snapshot of the state.
const MAX_RAFT_MESSAGE: usize = 1 << 30;
/// Time that a node has to take a request for a call back.
const PATIENCE: Duration = Duration::from_secs(5);

/// Serves the other managers.
pub(super) struct Managers {
    manager: ManagerHandle,
    inbox: Inbox,
    source: Source,
    calls: CallRequests,
    stop: CancellationToken,
}

impl Managers {
    /// Raft's messages go to `inbox`, nodes get their assignments from `source`; streams end when
    /// `stop` is cancelled.
    pub(super) fn new(
        manager: ManagerHandle,
        (inbox, source): (Inbox, Source),
        calls: CallRequests,
        stop: CancellationToken,
    ) -> Self {
        Self {
            manager,
            inbox,
            source,
            calls,
            stop,
        }
    }

    /// Passes on the messages of a stream until it ends.
    async fn take(
        &self,
        (from, address): (u64, SocketAddr),
        mut pieces: Streaming<RaftPiece>,
    ) -> Result<(), Status> {
        let mut whole = Vec::new();
        while let Some(piece) = pieces.message().await? {
            if whole.len() + piece.data.len() > MAX_RAFT_MESSAGE {
                return Err(Status::resource_exhausted("the message is too large"));
            }
            whole.extend(piece.data);
            if !piece.last {
                continue;
            }
            let message = consensus::decode(&std::mem::take(&mut whole))
                .map_err(|e| Status::invalid_argument(e.to_string()))?;
            if message.from != from {
                return Err(Status::permission_denied(
                    "the message is from another member",
                ));
            }
            let inbound = Inbound {
                from,
                address,
                message,
            };
            if self.inbox.send(inbound).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    /// The sender of a stream's messages: its raft id and address. If that id is known here, it
    /// must be the caller's own.
    fn sender(&self, caller: &Identity, said: &MetadataMap) -> Result<(u64, SocketAddr), Status> {
        let id = parse::<u64>(said, FROM_ID)?;
        let address = parse::<SocketAddr>(said, FROM_ADDRESS)?;
        let state = self.manager.state();
        let holder = state
            .nodes()
            .find(|node| node.manager.as_ref().is_some_and(|m| m.raft_id == id));
        if holder.is_some_and(|node| node.id != caller.node) {
            return Err(Status::permission_denied(format!(
                "node {} is not the member {id} of the raft group",
                caller.node
            )));
        }
        Ok((id, address))
    }
}

fn parse<T: std::str::FromStr>(said: &MetadataMap, key: &str) -> Result<T, Status> {
    let text = said.get(key).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok())
        .ok_or_else(|| Status::invalid_argument(format!("{key} is missing or invalid")))
}

#[tonic::async_trait]
impl managers_server::Managers for Managers {
    async fn carry(
        &self,
        request: Request<Streaming<RaftPiece>>,
    ) -> Result<Response<CarryResponse>, Status> {
        let peer = Peer::of(&request)?;
        let sender = self.sender(&peer, request.metadata())?;
        let taking = self.take(sender, request.into_inner());
        match self.stop.run_until_cancelled(taking).await {
            Some(taken) => taken.map(|()| Response::new(CarryResponse {})),
            None => Err(Status::unavailable("the manager is stopping")),
        }
    }

    async fn enroll(
        &self,
        request: Request<EnrollRequest>,
    ) -> Result<Response<EnrollResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let EnrollRequest {
            address,
            level,
            replaces,
        } = request.into_inner();
        let address: SocketAddr = address
            .parse()
            .map_err(|_| Status::invalid_argument(format!("\"{address}\" is not ADDRESS:PORT")))?;
        let raft_id = rand::random_range(1..=u64::MAX);
        let of = node.clone();
        let enrollment = control::Enrollment {
            raft_id,
            address,
            level: Level(level),
            replaces,
        };
        let enrolled = self
            .manager
            .write(move |tx| control::enroll(tx, &of, enrollment));
        if let control::EnrollmentOutcome::Conflict(known) =
            enrolled.await.map_err(write_refused)?
        {
            return Ok(Response::new(EnrollResponse {
                conflict: Some(known),
                ..EnrollResponse::default()
            }));
        }
        tracing::info!(%node, raft_id, %address, "a manager enrolled");
        let state = self.manager.state();
        let unlock_key = state
            .cluster()
            .and_then(|cluster| cluster.unlock_key.clone());
        Ok(Response::new(EnrollResponse {
            raft_id,
            version: state.version(),
            unlock_key: unlock_key.unwrap_or_default(),
            conflict: None,
        }))
    }

    async fn control(
        &self,
        request: Request<ControlRequest>,
    ) -> Result<Response<ControlResponse>, Status> {
        let command = decode_command(request.get_ref())?;
        let outcome = match run_here(&self.manager, command).await {
            Ok(made) => Ok(made),
            Err(WriteError::Control(refused)) => Err(refused),
            Err(error) => return Err(write_refused(error)),
        };
        Ok(Response::new(ControlResponse {
            outcome: wire::encode(&outcome)?,
        }))
    }

    async fn in_force(
        &self,
        request: Request<InForceRequest>,
    ) -> Result<Response<InForceResponse>, Status> {
        let in_force = self.source.is_in_force(request.into_inner().version);
        Ok(Response::new(InForceResponse { in_force }))
    }

    async fn read_usage(
        &self,
        _: Request<ReadUsageRequest>,
    ) -> Result<Response<ReadUsageResponse>, Status> {
        let usage = self.manager.usage().await.map_err(write_refused)?;
        let reports = wire::encode(usage.reports())?;
        Ok(Response::new(ReadUsageResponse { reports }))
    }

    async fn request_call_back(
        &self,
        request: Request<RequestCallBackRequest>,
    ) -> Result<Response<RequestCallBackResponse>, Status> {
        let state = self.manager.state();
        let caller = state.node(&Peer::of(&request)?.node);
        let caller = caller.and_then(|node| node.manager.as_ref());
        let caller = caller.ok_or_else(|| Status::unavailable("this manager is still joining"))?;
        let RequestCallBackRequest { node_id, id } = request.into_inner();
        let node = control::find_node(&state, &node_id).map_err(|e| write_refused(e.into()))?;
        let manager = caller.address.to_string();
        let request = CallBackRequest { id, manager };
        match tokio::time::timeout(PATIENCE, self.calls.send(&node.id, request)).await {
            Ok(Some(())) => Ok(Response::new(RequestCallBackResponse {})),
            Ok(None) | Err(_) => Err(Status::unavailable(format!(
                "orchd on node {} is not responding: see `systemctl status orchd` there",
                node.name()
            ))),
        }
    }
}
