//! The certificate authority's calls: certificates for hosts with a join token, and their renewal.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use ipnet::IpNet;
use orch_core::control::{self, ControlError};
use orch_core::objects::cluster::Fingerprint;
use orch_core::objects::node::{Availability, NodeState, Role};
use orch_core::objects::{Cluster, Node};
use orch_core::store::{State, Tx};
use orch_proto::{
    IssueCertificateRequest, IssueCertificateResponse, RenewCertificateRequest,
    RenewCertificateResponse, ReplaceCertificateRequest, ca_server,
};
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::replacement::LastCertificate;
use orchd_trust::pki::token::{self, JoinToken};
use orchd_trust::pki::{Identity, PkiError, signing};
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use super::access::{self, Peer};
use super::refused::write_refused;
use crate::manager::ManagerHandle;
use orchd_link::admission::availability_name;
use orchd_link::{clock, wire};

const TOKEN_NEEDED: &str = "A valid join token is necessary to join this cluster";

/// Signs the certificates of joining hosts and of nodes.
pub(super) struct Ca {
    manager: ManagerHandle,
    /// This manager's own credentials.
    credentials: watch::Receiver<Arc<Credentials>>,
}

impl Ca {
    pub(super) fn new(
        manager: ManagerHandle,
        credentials: watch::Receiver<Arc<Credentials>>,
    ) -> Self {
        Self {
            manager,
            credentials,
        }
    }

    /// Signs a certificate for the key of a request, and returns it with its chain and the roots.
    async fn sign(
        &self,
        cluster: &Cluster,
        csr: &[u8],
        owner: &Identity,
    ) -> Result<RenewCertificateResponse, Status> {
        let own = Arc::clone(&self.credentials.borrow());
        let issued = signing::sign(cluster, csr, owner, Some(&own)).await;
        let issued = issued.map_err(cannot_sign)?;
        let intermediates = issued.intermediates.iter();
        let roots = issued.roots.iter();
        Ok(RenewCertificateResponse {
            certificate: issued.certificate.to_vec(),
            intermediates: intermediates.map(|der| der.to_vec()).collect(),
            roots: roots.map(|root| root.der().to_vec()).collect(),
        })
    }

    /// Signs a certificate for a member, for its current role.
    async fn renew(
        &self,
        state: &State,
        known: Identity,
        csr: &[u8],
    ) -> Result<RenewCertificateResponse, Status> {
        let removed = || Status::permission_denied("this node was removed from the swarm");
        let node = state.node(&known.node).ok_or_else(removed)?;
        let cluster = state.cluster().ok_or_else(removed)?;
        let identity = Identity {
            role: node.serves_as(),
            ..known
        };
        let signed = self.sign(cluster, csr, &identity).await;
        let refusal = signed.as_ref().err().map(|refused| refused.message());
        self.report(node, refusal.map(str::to_owned)).await;
        let signed = signed?;
        tracing::info!(node = %identity.node, "a node's certificate was renewed");
        Ok(signed)
    }

    /// The latest state. A manager that no longer leads may not know which authority signs now.
    async fn current(&self) -> Result<State, Status> {
        self.manager.current().await.map_err(write_refused)
    }

    /// Stores for users why a node gets no certificate, if the reason has changed.
    async fn report(&self, node: &Node, refusal: Option<String>) {
        if node.certificate_refusal == refusal {
            return;
        }
        let id = node.id.clone();
        let report = move |tx: &mut Tx<'_>| control::report_certificate(tx, &id, refusal);
        if let Err(error) = self.manager.write(report).await {
            tracing::debug!(node = %node.id, %error, "cannot save whether it got a certificate");
        }
    }
}

fn parse_availability(text: &str) -> Result<Availability, Status> {
    [
        Availability::Active,
        Availability::Pause,
        Availability::Drain,
    ]
    .into_iter()
    .find(|a| availability_name(*a) == text)
    .ok_or_else(|| Status::invalid_argument(format!("unknown availability \"{text}\"")))
}

/// The role that the token gives in this cluster.
fn role_of(cluster: &Cluster, token: &JoinToken) -> Result<Role, ControlError> {
    token::role_of(token, &cluster.join_tokens)
        .ok_or_else(|| ControlError::PermissionDenied(TOKEN_NEEDED.to_owned()))
}

fn admit(
    tx: &mut Tx<'_>,
    identity: &Identity,
    token: &JoinToken,
    availability: Availability,
    address: Option<IpAddr>,
) -> Result<(), ControlError> {
    let no_cluster = || ControlError::FailedPrecondition("there is no swarm here".to_owned());
    // The token may have been rotated since the request came.
    let role = role_of(tx.cluster().ok_or_else(no_cluster)?, token)?;
    if let Some(address) = address {
        control::check_new_address(tx, address)?;
    }
    control::admit_node(tx, &identity.node, role, availability)
}

/// The pools for subnets of networks, and the subnets that networks have.
fn address_ranges(state: &State) -> BTreeSet<IpNet> {
    let pools = state.cluster().into_iter();
    let pools = pools.flat_map(|cluster| &cluster.address_pools);
    let subnets = state.networks().flat_map(|network| &network.subnets);
    let given = subnets.map(|subnet| &subnet.range);
    pools.chain(given).copied().collect()
}

/// The name of the node with this data path address. One that is down does not count: its host may
/// have left, and be joining again.
fn node_at(state: &State, address: IpAddr) -> Option<String> {
    let mut live = state
        .nodes()
        .filter(|node| node.status.state != NodeState::Down);
    let node = live.find(|node| node.underlay() == Some(address))?;
    Some(node.name().to_owned())
}

fn starting() -> Status {
    Status::unavailable("there is no swarm here yet")
}

fn refused(error: ControlError) -> Status {
    write_refused(error.into())
}

fn cannot_sign(error: PkiError) -> Status {
    match error {
        PkiError::Malformed {
            what: "certificate request",
            ..
        } => Status::invalid_argument(error.to_string()),
        PkiError::Malformed { .. }
        | PkiError::NotValidNow { .. }
        | PkiError::Unsuitable(_)
        | PkiError::Irreplaceable(_)
        | PkiError::KeyOutside
        | PkiError::External(_)
        | PkiError::NoIdentity(_)
        | PkiError::Crypto { .. }
        | PkiError::File { .. }
        | PkiError::Seal(_) => Status::internal(error.to_string()),
    }
}

#[tonic::async_trait]
impl ca_server::Ca for Ca {
    async fn issue_certificate(
        &self,
        request: Request<IssueCertificateRequest>,
    ) -> Result<Response<IssueCertificateResponse>, Status> {
        let source = request.remote_addr().map(|peer| peer.ip().to_canonical());
        let request = request.into_inner();
        let token: JoinToken = request
            .token
            .parse()
            .map_err(|_| Status::permission_denied(TOKEN_NEEDED))?;
        let state = self.manager.state();
        let cluster = state.cluster().ok_or_else(starting)?;
        let role = role_of(cluster, &token).map_err(refused)?;
        let mut response = IssueCertificateResponse {
            data_path_port: u32::from(cluster.data_path_port),
            time_ms: clock::milliseconds(SystemTime::now()),
            manager: role == Role::Manager,
            address_ranges: address_ranges(&state)
                .iter()
                .map(ToString::to_string)
                .collect(),
            source_address: source.map(|ip| ip.to_string()).unwrap_or_default(),
            source_node: source
                .and_then(|ip| node_at(&state, ip))
                .unwrap_or_default(),
            level: state.level().0,
            ..IssueCertificateResponse::default()
        };
        if request.csr.is_empty() {
            return Ok(Response::new(response));
        }
        let availability = parse_availability(&request.availability)?;
        let identity = Identity {
            node: signing::new_node(&request.csr).map_err(cannot_sign)?,
            role,
            cluster: cluster.id.clone(),
        };
        response.node_id = identity.node.to_string();
        let signed = self.sign(cluster, &request.csr, &identity).await?;
        response.certificate = signed.certificate;
        response.intermediates = signed.intermediates;
        response.roots = signed.roots;
        let node = identity.node.clone();
        let address = request.data_address.parse().ok().or(source);
        self.manager
            .write(move |tx| admit(tx, &identity, &token, availability, address))
            .await
            .map_err(write_refused)?;
        tracing::info!(%node, ?role, "a node joined");
        Ok(Response::new(response))
    }

    async fn renew_certificate(
        &self,
        request: Request<RenewCertificateRequest>,
    ) -> Result<Response<RenewCertificateResponse>, Status> {
        let known = Peer::of(&request)?;
        let RenewCertificateRequest { csr } = request.into_inner();
        let state = self.current().await?;
        let signed = self.renew(&state, known, &csr);
        signed.await.map(Response::new)
    }

    async fn replace_certificate(
        &self,
        request: Request<ReplaceCertificateRequest>,
    ) -> Result<Response<RenewCertificateResponse>, Status> {
        let ReplaceCertificateRequest { certificate, csr } = request.into_inner();
        let read = |state: &State| {
            let cluster = state.cluster().ok_or_else(starting)?;
            LastCertificate::read(cluster, &certificate, &csr, SystemTime::now())
                .map_err(|refused| Status::permission_denied(refused.to_string()))
        };
        // Anybody can make this call. So a wrong certificate must not cost the managers a round of
        // messages. Only the leader surely knows which authorities issue certificates now.
        if let Err(refused) = read(&self.manager.state()) {
            return Err(match self.manager.leads() {
                true => refused,
                false => wire::not_leader(self.manager.leader()),
            });
        }
        let state = self.current().await?;
        let last = read(&state)?;
        access::check_owner(&last.owner, &state)?;
        let node = state.node(&last.owner.node);
        if !node.is_some_and(|node| is_last_key(node, &last.key)) {
            return Err(Status::failed_precondition(format!(
                "node {} may have a newer certificate than this host: leave the swarm here and \
                 join it again",
                last.owner.node
            )));
        }
        let signed = self.renew(&state, last.owner, &csr);
        signed.await.map(Response::new)
    }
}

/// Whether the node's last certificate was for this key. If a worker has not reported that, its
/// last certificate can only have ended while it was away. For a manager's certificate, which
/// allows more, that guess would be too risky.
fn is_last_key(node: &Node, key: &Fingerprint) -> bool {
    let description = node.description.as_ref();
    match description.and_then(|d| d.tls.as_ref()?.key.as_ref()) {
        Some(last) => last == key,
        None => {
            let state = node.status.state;
            let may_be_there = matches!(state, NodeState::Ready | NodeState::Unreachable);
            node.serves_as() == Role::Worker && !may_be_there
        }
    }
}
