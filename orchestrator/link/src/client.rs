//! A node's calls to a manager.

use std::collections::BTreeSet;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use orch_core::base::ids::NetworkId;
use orch_core::cluster::dispatch::{Acknowledgement, TaskReport};
use orch_core::cluster::level::Level;
use orch_core::control::AttachmentNames;
use orch_core::networking::network::Family;
use orch_core::objects::encryption::EncryptionReport;
use orch_core::objects::floating::AddressReports;
use orch_core::objects::node::{NodeDescription, TakenPort, TlsInfo};
use orch_core::objects::{HostRanges, HostRules, HostVolumes, Task};
use orch_proto::ca_client::CaClient;
use orch_proto::dispatcher_client::DispatcherClient;
use orch_proto::managers_client::ManagersClient;
use orch_proto::{
    AcknowledgeRequest, AttachRequest, CallBackRequest, DetachRequest, EnrollRequest,
    EnrollResponse, HeartbeatRequest, LeaveRequest, LogRequest, NameAttachmentRequest,
    RenewCertificateRequest, ReportAddressesRequest, ReportEncryptionRequest, ReportHostRequest,
    ReportPortsRequest, ReportRangesRequest, ReportRulesRequest, ReportTasksRequest,
    ReportTlsRequest, SyncAttachmentsRequest, WatchLogRequestsRequest,
};
use orchd_trust::pki::credentials::{Credentials, NodeKey};
use orchd_trust::pki::tls;
use orchd_trust::seal::UnlockKey;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::call_back::CallBack;
use super::clock::ClockOffset;
use super::connection::Connected;
use super::leader_search::LeaderSearch;
use super::limits::{CALL_TIMEOUT, PAUSE, in_time};
use super::reported::Reported;
use super::wire::issued;
use super::{RpcError, connection, wire};

/// Time that [`ManagerClient::leave`] waits for a connection. A node may leave without it.
const LEAVE_PATIENCE: Duration = Duration::from_secs(2);

/// A node's calls to the manager that it is connected to. Calls wait a limited time for a
/// connection.
#[derive(Clone)]
pub struct ManagerClient {
    connection: watch::Receiver<Option<Connected>>,
    pub(super) credentials: watch::Receiver<Arc<Credentials>>,
}

impl std::fmt::Debug for ManagerClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ManagerClient")
    }
}

impl ManagerClient {
    /// Calls on the latest `connection`. Further connections use the latest of `credentials`.
    pub fn new(
        connection: watch::Receiver<Option<Connected>>,
        credentials: watch::Receiver<Arc<Credentials>>,
    ) -> Self {
        Self {
            connection,
            credentials,
        }
    }

    /// For reports that are repeated only after a change.
    pub fn reported<T: PartialEq>(&self) -> Reported<T> {
        Reported::new(self.connection.clone())
    }

    /// The connection to the manager, while there is one.
    pub fn connections(&self) -> watch::Receiver<Option<Connected>> {
        self.connection.clone()
    }

    /// Waits for a connection, without a time limit.
    pub async fn connected_at_last(&self) {
        let mut connection = self.connection.clone();
        if connection.wait_for(Option::is_some).await.is_err() {
            std::future::pending().await
        }
    }

    /// Waits at most `patience` for a connection.
    pub(super) async fn connection(&self, patience: Duration) -> Result<Connected, RpcError> {
        let mut connection = self.connection.clone();
        let connected = tokio::time::timeout(patience, connection.wait_for(Option::is_some));
        match connected.await {
            Ok(Ok(connected)) => connected.clone().ok_or(RpcError::NoManager),
            Ok(Err(_)) | Err(_) => Err(RpcError::NoManager),
        }
    }

    async fn connected(&self, patience: Duration) -> Result<DispatcherClient<Channel>, RpcError> {
        Ok(dispatcher(self.connection(patience).await?.channel))
    }

    /// Makes a call that may be repeated. Repeats it for up to [`CALL_TIMEOUT`] when the manager no
    /// longer leads or the connection is lost.
    pub(super) async fn call<R, T, F>(
        &self,
        request: R,
        call: impl Fn(DispatcherClient<Channel>, R) -> F,
    ) -> Result<T, RpcError>
    where
        R: Clone,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + CALL_TIMEOUT;
        loop {
            let client = self.connected(CALL_TIMEOUT).await?;
            let called = async { Ok(call(client, request.clone()).await?.into_inner()) };
            match in_time(called).await {
                Err(error) if error.may_pass() && Instant::now() < deadline => {
                    tracing::debug!(%error, "calling a manager again");
                    tokio::time::sleep(PAUSE).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Requests an address for a container that was attached on this node's engine: `address` if it
    /// is given, otherwise any of `family`. Repeating this for the same endpoint gives the same
    /// answer.
    pub async fn attach(
        &self,
        endpoint: String,
        network: NetworkId,
        address: Option<IpAddr>,
        family: Family,
    ) -> Result<Task, RpcError> {
        let request = AttachRequest {
            endpoint,
            network_id: network.to_string(),
            address: address.map(|a| a.to_string()).unwrap_or_default(),
            ipv6: family == Family::V6,
        };
        let answer = self
            .call(request, |mut c, r| async move { c.attach(r).await })
            .await?;
        wire::decode_answer(&answer.task)
    }

    /// Releases the address of an attached container.
    pub async fn detach(&self, endpoint: String) -> Result<(), RpcError> {
        let request = DetachRequest { endpoint };
        self.call(request, |mut c, r| async move { c.detach(r).await })
            .await
            .map(drop)
    }

    /// Reports which of this node's attachments still exist. The managers remove the others.
    pub async fn sync_attachments(&self, live_endpoints: BTreeSet<String>) -> Result<(), RpcError> {
        let request = SyncAttachmentsRequest {
            endpoints: live_endpoints.into_iter().collect(),
        };
        self.call(
            request,
            |mut c, r| async move { c.sync_attachments(r).await },
        )
        .await
        .map(drop)
    }

    /// Reports the names that an attached container has on this node's engine.
    pub async fn name_attachment(
        &self,
        endpoint: String,
        attachment: AttachmentNames,
    ) -> Result<(), RpcError> {
        let request = NameAttachmentRequest {
            endpoint,
            names: attachment.names,
            of_swarm: attachment.of_swarm,
        };
        self.call(
            request,
            |mut c, r| async move { c.name_attachment(r).await },
        )
        .await
        .map(drop)
    }

    /// Reports the published ports on which processes of this host listen too.
    pub async fn report_ports(&self, taken: &BTreeSet<TakenPort>) -> Result<(), RpcError> {
        let request = ReportPortsRequest {
            ports: wire::encode(taken)?,
        };
        self.call(request, |mut c, r| async move { c.report_ports(r).await })
            .await
            .map(drop)
    }

    /// Reports what new published ports must respect on this host.
    pub async fn report_rules(&self, rules: &HostRules) -> Result<(), RpcError> {
        let request = ReportRulesRequest {
            rules: wire::encode(rules)?,
        };
        self.call(request, |mut c, r| async move { c.report_rules(r).await })
            .await
            .map(drop)
    }

    /// Reports what has changed of this host, except for what the calls below report.
    pub async fn report_host(&self, description: &NodeDescription) -> Result<(), RpcError> {
        let request = ReportHostRequest {
            description: wire::encode(description)?,
        };
        self.call(request, |mut c, r| async move { c.report_host(r).await })
            .await
            .map(drop)
    }

    /// Reports which addresses this host uses outside of the cluster.
    pub async fn report_ranges(&self, ranges: &HostRanges) -> Result<(), RpcError> {
        let request = ReportRangesRequest {
            ranges: wire::encode(ranges)?,
        };
        self.call(request, |mut c, r| async move { c.report_ranges(r).await })
            .await
            .map(drop)
    }

    /// Reports whether this node can hold each floating IP, and does.
    pub async fn report_addresses(&self, reports: &AddressReports) -> Result<(), RpcError> {
        let request = ReportAddressesRequest {
            reports: wire::encode(reports)?,
        };
        self.call(
            request,
            |mut c, r| async move { c.report_addresses(r).await },
        )
        .await
        .map(drop)
    }

    /// Reports this host's encrypted tunnel; `None` if it has none.
    pub async fn report_encryption(
        &self,
        report: Option<&EncryptionReport>,
    ) -> Result<(), RpcError> {
        let request = ReportEncryptionRequest {
            report: wire::encode(&report)?,
        };
        self.call(
            request,
            |mut c, r| async move { c.report_encryption(r).await },
        )
        .await
        .map(drop)
    }

    /// Reports which local volumes this host's engine has.
    pub async fn report_volumes(&self, volumes: &HostVolumes) -> Result<(), RpcError> {
        let request = wire::volumes_request(volumes)?;
        self.call(request, |mut c, r| async move { c.report_volumes(r).await })
            .await
            .map(drop)
    }

    /// Reports which authorities this node trusts.
    pub(super) async fn report_tls(&self, tls: &TlsInfo) -> Result<(), RpcError> {
        let request = ReportTlsRequest {
            tls: wire::encode(tls)?,
        };
        self.call(request, |mut c, r| async move { c.report_tls(r).await })
            .await
            .map(drop)
    }

    /// Reports which version of the data plane is applied on this node.
    pub async fn acknowledge(&self, said: &Acknowledgement) -> Result<(), RpcError> {
        let request = AcknowledgeRequest {
            acknowledgement: wire::encode(said)?,
        };
        self.call(request, |mut c, r| async move { c.acknowledge(r).await })
            .await
            .map(drop)
    }

    /// Reports the status of tasks.
    pub(super) async fn report_tasks(&self, reports: &[TaskReport]) -> Result<(), RpcError> {
        let request = ReportTasksRequest {
            reports: wire::encode(reports)?,
        };
        self.call(request, |mut c, r| async move { c.report_tasks(r).await })
            .await
            .map(drop)
    }

    /// Sends a heartbeat. Returns how far the manager's clock is from this host's.
    pub(super) async fn heartbeat(&self, session_id: String) -> Result<ClockOffset, RpcError> {
        let request = HeartbeatRequest { session_id };
        let client = self.connected(CALL_TIMEOUT).await?;
        let sent = SystemTime::now();
        let call = async move {
            let mut client = client;
            Ok(client.heartbeat(request).await?.into_inner())
        };
        let answer = in_time(call).await?;
        Ok(ClockOffset::of_call(
            sent,
            SystemTime::now(),
            answer.time_ms,
        ))
    }

    /// Requests a certificate for a new key, which replaces `credentials`.
    pub(super) async fn renew(&self, credentials: &Credentials) -> Result<Credentials, RpcError> {
        let key = NodeKey::generate()?;
        let request = RenewCertificateRequest {
            csr: key.request()?,
        };
        let mut client = CaClient::new(self.connection(CALL_TIMEOUT).await?.channel);
        let answer =
            in_time(async { Ok(client.renew_certificate(request).await?.into_inner()) }).await?;
        let issued = issued(
            answer.certificate,
            answer.intermediates,
            answer.roots,
            credentials.roots(),
        )?;
        let renewed = Credentials::new(&key, issued)?;
        renewed.check_validity(SystemTime::now())?;
        if renewed.identity().node != credentials.identity().node {
            let other = &renewed.identity().node;
            return Err(RpcError::BadAnswer(format!(
                "a certificate of node {other}"
            )));
        }
        Ok(renewed)
    }

    /// The managers' requests for calls back, until another connection replaces this one.
    pub async fn call_requests(&self) -> Result<CallRequests, RpcError> {
        // Waits first, or the arrival of the connection would count as a change and end the stream.
        self.connection(CALL_TIMEOUT).await?;
        let mut connection = self.connection.clone();
        connection.mark_unchanged();
        let mut client = self.connected(CALL_TIMEOUT).await?;
        let asked = async {
            Ok(client
                .watch_log_requests(WatchLogRequestsRequest {})
                .await?)
        };
        Ok(CallRequests {
            requests: in_time(asked).await?.into_inner(),
            connection,
        })
    }

    /// What this node needs to answer a manager's request for a connection.
    pub fn call_back(&self, request: CallBackRequest) -> CallBack {
        CallBack {
            request,
            credentials: Arc::clone(&self.credentials.borrow()),
        }
    }

    /// Reports that this node leaves.
    pub async fn leave(&self) -> Result<(), RpcError> {
        let mut client = self.connected(LEAVE_PATIENCE).await?;
        in_time(async { Ok(client.leave(LeaveRequest {}).await.map(drop)?) }).await
    }
}

/// The managers' requests for calls back.
pub struct CallRequests {
    requests: Streaming<LogRequest>,
    connection: watch::Receiver<Option<Connected>>,
}

impl CallRequests {
    /// The next request, or `None` if this connection brings no more.
    pub async fn next(&mut self) -> Option<CallBackRequest> {
        loop {
            let request = tokio::select! {
                request = self.requests.message() => request.ok()??,
                _ = self.connection.changed() => return None,
            };
            // A leader of 0.6.0 also asks for logs here, and tells its reader that none came.
            if request.call_back.is_some() {
                return request.call_back;
            }
        }
    }
}

/// A manager's membership in the raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// Its raft id.
    pub raft_id: u64,
    /// A version of the state that contains the membership.
    pub version: u64,
    /// The key that locks the manager's keys, if the swarm uses autolock.
    pub unlock_key: Option<UnlockKey>,
}

/// Requests membership in the raft group, for a manager that serves node-to-node calls at
/// `address`.
pub async fn enroll(
    credentials: &Credentials,
    managers: &[SocketAddr],
    address: SocketAddr,
) -> Result<Place, RpcError> {
    let mut search = LeaderSearch::among(managers);
    loop {
        let manager = search.next_manager()?;
        match enroll_at(manager, credentials, address).await {
            Ok(place) => return Ok(place),
            Err(error) => search.failed(manager, error).await?,
        }
    }
}

async fn enroll_at(
    manager: SocketAddr,
    credentials: &Credentials,
    address: SocketAddr,
) -> Result<Place, RpcError> {
    let mut request = EnrollRequest {
        address: address.to_string(),
        level: Level::CURRENT.0,
        replaces: None,
    };
    let tls = tls::client(credentials)?;
    let channel = connection::connect(&manager.to_string(), tls)
        .await?
        .channel;
    let mut client = ManagersClient::new(channel);
    let enrolling = async {
        loop {
            let response = client.enroll(request.clone()).await?.into_inner();
            if response.conflict.is_none() {
                return Ok(response);
            }
            // This node has no log for that id, so it can never vote with it again.
            request.replaces = response.conflict;
        }
    };
    let EnrollResponse {
        raft_id,
        version,
        unlock_key,
        conflict: _,
    } = in_time(enrolling).await?;
    let unlock_key = Some(unlock_key).filter(|key| !key.is_empty());
    let unlock_key = unlock_key.map(|key| key.parse::<UnlockKey>()).transpose();
    let unlock_key = unlock_key.map_err(|error| RpcError::BadAnswer(error.to_string()))?;
    Ok(Place {
        raft_id,
        version,
        unlock_key,
    })
}

/// One of these managers that answers and belongs to the cluster of `credentials`.
pub async fn one_alive(
    credentials: &Credentials,
    managers: &[SocketAddr],
) -> Result<Option<SocketAddr>, RpcError> {
    let asked = managers.iter().map(async |manager| {
        let tls = tls::client(credentials)?;
        let connected = connection::connect(&manager.to_string(), tls).await;
        Ok::<_, RpcError>(connected.is_ok().then_some(*manager))
    });
    let answers = futures_util::future::try_join_all(asked).await?;
    Ok(answers.into_iter().flatten().next())
}

/// The dispatcher's client on a connection.
pub fn dispatcher(channel: Channel) -> DispatcherClient<Channel> {
    DispatcherClient::new(channel)
        .max_decoding_message_size(wire::MAX_MESSAGE)
        .max_encoding_message_size(wire::MAX_MESSAGE)
}
