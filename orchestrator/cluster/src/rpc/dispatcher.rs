//! The dispatcher's calls: sessions, heartbeats, reports, attachments.

mod admission;
mod artifacts;
mod session;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::SystemTime;

use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use orch_core::base::elements::{Elements, Unreadable};
use orch_core::base::ids::NetworkId;
use orch_core::cluster::dispatch::{Acknowledged, Acknowledgement, Claimant, TaskReport};
use orch_core::cluster::fitness;
use orch_core::control::{self, AttachmentNames};
use orch_core::networking::network::Family;
use orch_core::objects::HostRanges;
use orch_core::objects::node::{HostIdentity, NodeDescription, TakenPort, TlsInfo};
use orch_proto::{
    AcknowledgeRequest, AcknowledgeResponse, AttachRequest, AttachResponse, ClaimRequest,
    ClaimResponse, DetachRequest, DetachResponse, HeartbeatRequest, HeartbeatResponse,
    LeaveRequest, LeaveResponse, LogRequest, NameAttachmentRequest, NameAttachmentResponse,
    ReportActivityRequest, ReportActivityResponse, ReportAddressesRequest, ReportAddressesResponse,
    ReportArtifactsRequest, ReportArtifactsResponse, ReportEncryptionRequest,
    ReportEncryptionResponse, ReportFitnessRequest, ReportFitnessResponse, ReportHostRequest,
    ReportHostResponse, ReportPortsRequest, ReportPortsResponse, ReportRangesRequest,
    ReportRangesResponse, ReportRulesRequest, ReportRulesResponse, ReportStorageRequest,
    ReportStorageResponse, ReportTasksRequest, ReportTasksResponse, ReportTlsRequest,
    ReportTlsResponse, ReportUsageRequest, ReportUsageResponse, ReportVolumesRequest,
    ReportVolumesResponse, SessionMessage, SessionRequest, SyncAttachmentsRequest,
    SyncAttachmentsResponse, WatchLogRequestsRequest, dispatcher_server,
};
use tokio::sync::{oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::access::Peer;
use super::call_requests::CallRequests;
use super::feed::{Publisher, Source};
use super::refused::write_refused;
use crate::manager::{ManagerHandle, SessionEvent};
use orchd_link::{clock, wire};

/// Serves the nodes' agents.
pub(super) struct Dispatcher {
    manager: ManagerHandle,
    acknowledged: watch::Sender<Acknowledged>,
    source: Source,
    calls: CallRequests,
    stop: CancellationToken,
}

impl Dispatcher {
    /// Sessions end when `stop` is cancelled. The caller runs the publisher.
    pub(super) fn new(
        manager: ManagerHandle,
        calls: CallRequests,
        stop: CancellationToken,
    ) -> (Self, Publisher) {
        let acknowledged = watch::Sender::default();
        let (publisher, source) = Publisher::new(manager.clone(), acknowledged.subscribe());
        let dispatcher = Self {
            manager,
            acknowledged,
            source,
            calls,
            stop,
        };
        (dispatcher, publisher)
    }
}

impl Dispatcher {
    /// Where its sessions get what they send.
    pub(super) fn source(&self) -> Source {
        self.source.clone()
    }
}

fn parse_address(text: &str) -> Result<IpAddr, Status> {
    text.parse()
        .map_err(|_| Status::invalid_argument(format!("\"{text}\" is not an address")))
}

#[tonic::async_trait]
impl dispatcher_server::Dispatcher for Dispatcher {
    type SessionStream = ReceiverStream<Result<SessionMessage, Status>>;

    async fn session(
        &self,
        request: Request<SessionRequest>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let node = Peer::of(&request)?.node;
        let stream = self.open_session(node, request.into_inner()).await?;
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn claim(
        &self,
        request: Request<ClaimRequest>,
    ) -> Result<Response<ClaimResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let ClaimRequest { host, address } = request.into_inner();
        let host: HostIdentity = wire::decode_request("host", &host)?;
        let state = self.manager.state();
        let description = state.node(&node).and_then(|n| n.description.as_ref());
        let replaces = description.is_some_and(|known| !known.host.may_be(&host));
        let address = parse_address(&address)?;
        self.admit(&node, Claimant { host, address }).await?;
        Ok(Response::new(ClaimResponse { replaces }))
    }

    async fn report_host(
        &self,
        request: Request<ReportHostRequest>,
    ) -> Result<Response<ReportHostResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let reported: NodeDescription =
            wire::decode_request("node description", &request.into_inner().description)?;
        self.manager
            .write(move |tx| control::report_host(tx, &node, reported))
            .await
            .map_err(write_refused)?;
        Ok(Response::new(ReportHostResponse {}))
    }

    async fn report_fitness(
        &self,
        request: Request<ReportFitnessRequest>,
    ) -> Result<Response<ReportFitnessResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let report = wire::decode_request("fitness report", &request.into_inner().report)?;
        self.manager
            .write(move |tx| fitness::report_fitness(tx, &node, report))
            .await
            .map_err(write_refused)?;
        Ok(Response::new(ReportFitnessResponse {}))
    }

    async fn report_usage(
        &self,
        request: Request<ReportUsageRequest>,
    ) -> Result<Response<ReportUsageResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let sample = wire::decode_request("usage sample", &request.into_inner().sample)?;
        let measured = SessionEvent::Measured {
            node,
            sample: Box::new(sample),
        };
        self.manager.session(measured).await;
        Ok(Response::new(ReportUsageResponse {
            details_on_demand: true,
        }))
    }

    async fn report_activity(
        &self,
        request: Request<ReportActivityRequest>,
    ) -> Result<Response<ReportActivityResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let report = wire::decode_request("activity report", &request.into_inner().report)?;
        let observed = SessionEvent::Observed { node, report };
        self.manager.session(observed).await;
        Ok(Response::new(ReportActivityResponse {}))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let session = request.into_inner().session_id;
        let (alive, answer) = oneshot::channel();
        self.manager
            .session(SessionEvent::Beat {
                node,
                session,
                alive,
            })
            .await;
        match answer.await {
            Ok(true) => Ok(Response::new(HeartbeatResponse {
                time_ms: clock::milliseconds(SystemTime::now()),
            })),
            Ok(false) => Err(Status::not_found("the session is over; register again")),
            Err(_) => Err(Status::unavailable("the manager is stopping")),
        }
    }

    async fn report_tasks(
        &self,
        request: Request<ReportTasksRequest>,
    ) -> Result<Response<ReportTasksResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let reports: Elements<TaskReport> =
            wire::decode_request("task report", &request.into_inner().reports)?;
        for Unreadable { id, reason } in &reports.unreadable {
            tracing::warn!(%node, task = id, reason, "upgrade this manager: a task's status cannot be read");
        }
        self.manager
            .write(move |tx| {
                control::report_tasks(tx, &node, &reports.readable);
                Ok(())
            })
            .await
            .map_err(write_refused)?;
        Ok(Response::new(ReportTasksResponse {}))
    }

    async fn acknowledge(
        &self,
        request: Request<AcknowledgeRequest>,
    ) -> Result<Response<AcknowledgeResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let said: Acknowledgement =
            wire::decode_request("acknowledgement", &request.into_inner().acknowledgement)?;
        tracing::debug!(%node, version = said.version, "data plane in force");
        self.acknowledged.send_if_modified(|known| {
            // Removed nodes make room for new ones, so that replacing servers accumulates nothing.
            if !known.contains_key(&node) {
                let state = self.manager.state();
                known.retain(|id, _| state.node(id).is_some());
            }
            let known = known.entry(node).or_default();
            let is_newer = said.version >= known.version && said != *known;
            if is_newer {
                *known = said;
            }
            is_newer
        });
        Ok(Response::new(AcknowledgeResponse {}))
    }

    async fn attach(
        &self,
        request: Request<AttachRequest>,
    ) -> Result<Response<AttachResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let AttachRequest {
            endpoint,
            network_id,
            address,
            ipv6,
        } = request.into_inner();
        let network =
            NetworkId::parse(&network_id).map_err(|e| Status::invalid_argument(e.to_string()))?;
        let address = if address.is_empty() {
            None
        } else {
            Some(parse_address(&address)?)
        };
        let wanted = control::AttachRequest {
            endpoint,
            network,
            address,
            family: if ipv6 { Family::V6 } else { Family::V4 },
        };
        let task = self
            .manager
            .write(move |tx| control::attach(tx, &node, wanted))
            .await
            .map_err(write_refused)?;
        Ok(Response::new(AttachResponse {
            task: wire::encode(&task)?,
        }))
    }

    async fn name_attachment(
        &self,
        request: Request<NameAttachmentRequest>,
    ) -> Result<Response<NameAttachmentResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let NameAttachmentRequest {
            endpoint,
            names,
            of_swarm,
        } = request.into_inner();
        let attachment_names = AttachmentNames { names, of_swarm };
        self.manager
            .write(move |tx| {
                control::name_attachment(tx, &node, &endpoint, &attachment_names);
                Ok(())
            })
            .await
            .map_err(write_refused)?;
        Ok(Response::new(NameAttachmentResponse {}))
    }

    async fn report_ports(
        &self,
        request: Request<ReportPortsRequest>,
    ) -> Result<Response<ReportPortsResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let taken: BTreeSet<TakenPort> =
            wire::decode_request("list of ports", &request.into_inner().ports)?;
        for held in &taken {
            let (port, protocol, holder) = (held.port, held.protocol, &held.holder);
            tracing::warn!(%node, port, %protocol, holder, "a process on the node listens on a published port");
        }
        self.manager
            .write(move |tx| control::report_ports(tx, &node, taken))
            .await
            .map_err(write_refused)?;
        Ok(Response::new(ReportPortsResponse {}))
    }

    async fn report_rules(
        &self,
        request: Request<ReportRulesRequest>,
    ) -> Result<Response<ReportRulesResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let rules = wire::decode_request("host rules", &request.into_inner().rules)?;
        self.manager
            .write(move |tx| control::report_rules(tx, &node, rules))
            .await
            .map_err(write_refused)?;
        Ok(Response::new(ReportRulesResponse {}))
    }

    async fn report_encryption(
        &self,
        request: Request<ReportEncryptionRequest>,
    ) -> Result<Response<ReportEncryptionResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let report = wire::decode_request("encryption report", &request.into_inner().report)?;
        self.manager
            .write(move |tx| control::report_encryption(tx, &node, report))
            .await
            .map_err(write_refused)?;
        Ok(Response::new(ReportEncryptionResponse {}))
    }

    async fn report_addresses(
        &self,
        request: Request<ReportAddressesRequest>,
    ) -> Result<Response<ReportAddressesResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let reports = wire::decode_request("address report", &request.into_inner().reports)?;
        self.manager
            .write(move |tx| control::report_addresses(tx, &node, reports))
            .await
            .map_err(write_refused)?;
        Ok(Response::new(ReportAddressesResponse {}))
    }

    async fn report_ranges(
        &self,
        request: Request<ReportRangesRequest>,
    ) -> Result<Response<ReportRangesResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let ranges: HostRanges =
            wire::decode_request("list of ranges", &request.into_inner().ranges)?;
        let of = node.clone();
        self.manager
            .write(move |tx| control::report_ranges(tx, &of, ranges))
            .await
            .map_err(write_refused)?;
        for warning in control::network_warnings(&self.manager.state(), Some(&node)) {
            tracing::warn!("{warning}");
        }
        Ok(Response::new(ReportRangesResponse {}))
    }

    async fn report_volumes(
        &self,
        request: Request<ReportVolumesRequest>,
    ) -> Result<Response<ReportVolumesResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let volumes = wire::volumes(request.into_inner())?;
        self.manager
            .write(move |tx| control::report_volumes(tx, &node, volumes))
            .await
            .map_err(write_refused)?;
        Ok(Response::new(ReportVolumesResponse {}))
    }

    async fn report_artifacts(
        &self,
        request: Request<ReportArtifactsRequest>,
    ) -> Result<Response<ReportArtifactsResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let inventory = wire::decode_request("inventory", &request.into_inner().inventory)?;
        let response = artifacts::report(&self.manager, node, inventory).await;
        response.map(Response::new)
    }

    async fn report_storage(
        &self,
        request: Request<ReportStorageRequest>,
    ) -> Result<Response<ReportStorageResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let reports = wire::decode_request("volume reports", &request.into_inner().reports)?;
        self.manager
            .write(move |tx| {
                orch_core::volumes::volume_lifecycle::report(tx, &node, reports);
                Ok(())
            })
            .await
            .map_err(write_refused)?;
        Ok(Response::new(ReportStorageResponse {}))
    }

    async fn renew_leases(
        &self,
        request: Request<orch_proto::RenewLeasesRequest>,
    ) -> Result<Response<orch_proto::RenewLeasesResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let state = self.manager.current().await.map_err(write_refused)?;
        let grants = wire::encode(&orch_core::volumes::volume_lifecycle::grants(&state, &node))?;
        Ok(Response::new(orch_proto::RenewLeasesResponse { grants }))
    }

    async fn report_tls(
        &self,
        request: Request<ReportTlsRequest>,
    ) -> Result<Response<ReportTlsResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let tls: TlsInfo = wire::decode_request("trust", &request.into_inner().tls)?;
        self.manager
            .write(move |tx| control::report_tls(tx, &node, tls))
            .await
            .map_err(write_refused)?;
        Ok(Response::new(ReportTlsResponse {}))
    }

    async fn detach(
        &self,
        request: Request<DetachRequest>,
    ) -> Result<Response<DetachResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let endpoint = request.into_inner().endpoint;
        self.manager
            .write(move |tx| {
                control::detach(tx, &node, &endpoint);
                Ok(())
            })
            .await
            .map_err(write_refused)?;
        Ok(Response::new(DetachResponse {}))
    }

    async fn sync_attachments(
        &self,
        request: Request<SyncAttachmentsRequest>,
    ) -> Result<Response<SyncAttachmentsResponse>, Status> {
        let node = Peer::of(&request)?.node;
        let live = request.into_inner().endpoints.into_iter().collect();
        self.manager
            .write(move |tx| {
                control::sync_attachments(tx, &node, &live);
                Ok(())
            })
            .await
            .map_err(write_refused)?;
        Ok(Response::new(SyncAttachmentsResponse {}))
    }

    type WatchLogRequestsStream = BoxStream<'static, Result<LogRequest, Status>>;

    async fn watch_log_requests(
        &self,
        request: Request<WatchLogRequestsRequest>,
    ) -> Result<Response<Self::WatchLogRequestsStream>, Status> {
        let requests = self.calls.watch(Peer::of(&request)?.node);
        let stopped = self.stop.clone().cancelled_owned();
        let requests = ReceiverStream::new(requests).map(|request| {
            let call_back = Some(request);
            Ok(LogRequest { call_back })
        });
        Ok(Response::new(requests.take_until(stopped).boxed()))
    }

    async fn leave(
        &self,
        request: Request<LeaveRequest>,
    ) -> Result<Response<LeaveResponse>, Status> {
        let node = Peer::of(&request)?.node;
        self.manager
            .session(SessionEvent::Closed { node: node.clone() })
            .await;
        let (of, group) = (node.clone(), self.manager.group());
        self.manager
            .write(move |tx| control::leave(tx, &of, &group))
            .await
            .map_err(write_refused)?;
        tracing::info!(%node, "the node left");
        Ok(Response::new(LeaveResponse {}))
    }
}
