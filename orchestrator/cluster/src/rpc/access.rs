//! Which callers may make which calls.
//!
//! [`TABLE`] has all these rules. [`Guard`] enforces them in front of every service, and refuses
//! calls that the table does not have. A manager that does not lead accepts only raft's messages,
//! and answers other calls with the leader's address.

use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use orch_core::base::ids::NodeId;
use orch_core::objects::Cluster;
use orch_core::objects::node::Role;
use orch_core::store::State;
use orchd_trust::pki::Identity;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};
use tower::{Layer, Service};

use crate::manager::ManagerHandle;
use orchd_link::wire;

/// The callers that may make a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    /// Everyone, even without a certificate.
    Anyone,
    /// Members of the cluster with one of these roles.
    Members(&'static [Role]),
    /// Managers. The manager that is called may be behind and not know the caller yet.
    Peers,
}

const ANY_ROLE: &[Role] = &[Role::Worker, Role::Manager];
const ANY_MEMBER: Access = Access::Members(ANY_ROLE);
const MANAGERS: Access = Access::Members(&[Role::Manager]);

/// The callers of each method.
pub(super) const TABLE: &[(&str, Access)] = &[
    ("/orch.node.v1.Ca/IssueCertificate", Access::Anyone),
    ("/orch.node.v1.Ca/RenewCertificate", ANY_MEMBER),
    // The service checks the certificate in the request.
    ("/orch.node.v1.Ca/ReplaceCertificate", Access::Anyone),
    ("/orch.node.v1.Dispatcher/Session", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/Heartbeat", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportTasks", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/Acknowledge", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/Attach", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/NameAttachment", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/Detach", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/SyncAttachments", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportPorts", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportRules", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportRanges", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportAddresses", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportEncryption", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportVolumes", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportArtifacts", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportStorage", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/RenewLeases", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportTls", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/WatchLogRequests", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/Leave", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/Claim", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportHost", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportFitness", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportUsage", ANY_MEMBER),
    ("/orch.node.v1.Dispatcher/ReportActivity", ANY_MEMBER),
    ("/orch.node.v1.Managers/Carry", Access::Peers),
    ("/orch.node.v1.Managers/Enroll", MANAGERS),
    ("/orch.node.v1.Managers/Control", MANAGERS),
    ("/orch.node.v1.Managers/InForce", MANAGERS),
    ("/orch.node.v1.Managers/RequestCallBack", MANAGERS),
    ("/orch.node.v1.Managers/ReadUsage", MANAGERS),
];

/// The member that makes a call; services find it in the request's extensions.
#[derive(Debug, Clone)]
pub(super) struct Peer(pub(super) Identity);

impl Peer {
    /// The member that made this call.
    pub(super) fn of<T>(request: &tonic::Request<T>) -> Result<Identity, Status> {
        let peer = request.extensions().get::<Self>();
        peer.map(|p| p.0.clone()).ok_or_else(no_certificate)
    }
}

fn no_certificate() -> Status {
    Status::unauthenticated("only members of the swarm may make this call: present a certificate")
}

/// Decides whether a call is allowed. `identity` is from the verified certificate, if there is one.
pub(super) fn decide(
    table: &[(&str, Access)],
    method: &str,
    identity: Option<Identity>,
    state: &State,
) -> Result<Option<Identity>, Status> {
    match access_to(table, method)? {
        Access::Anyone => Ok(identity),
        Access::Members(roles) => {
            let identity = identity.ok_or_else(no_certificate)?;
            check_member(&identity, roles, method, state)?;
            Ok(Some(identity))
        }
        Access::Peers => {
            let identity = identity.ok_or_else(no_certificate)?;
            check_peer(&identity, method, state)?;
            Ok(Some(identity))
        }
    }
}

fn access_to(table: &[(&str, Access)], method: &str) -> Result<Access, Status> {
    let entry = table.iter().find(|(name, _)| *name == method);
    let (_, access) = entry.ok_or_else(|| {
        Status::unimplemented(format!(
            "unknown method {method}: this node may have an older orchd"
        ))
    })?;
    Ok(*access)
}

fn removed(node: &NodeId) -> Status {
    Status::permission_denied(format!("node {node} was removed from this swarm"))
}

/// Refuses nodes of other clusters and removed nodes.
fn check_cluster(identity: &Identity, cluster: &Cluster) -> Result<(), Status> {
    let node = &identity.node;
    if cluster.id != identity.cluster {
        let why = format!("node {node} belongs to another swarm");
        return Err(Status::permission_denied(why));
    }
    if cluster.removed_nodes.contains_key(node) {
        return Err(removed(node));
    }
    Ok(())
}

/// Checks that the owner of a certificate is still a member.
pub(super) fn check_owner(identity: &Identity, state: &State) -> Result<(), Status> {
    check_member(identity, ANY_ROLE, "this manager", state)
}

fn check_member(
    identity: &Identity,
    roles: &[Role],
    method: &str,
    state: &State,
) -> Result<(), Status> {
    let Some(cluster) = state.cluster() else {
        return Err(Status::unavailable(
            "this manager is starting and does not know its swarm yet; try again",
        ));
    };
    check_cluster(identity, cluster)?;
    let node = state
        .node(&identity.node)
        .ok_or_else(|| removed(&identity.node))?;
    // A certificate may still have a role that its node has lost.
    let role = identity.role.min(node.serves_as());
    if !roles.contains(&role) {
        let why = format!("a {role:?} may not call {method}");
        return Err(Status::permission_denied(why));
    }
    Ok(())
}

fn check_peer(identity: &Identity, method: &str, state: &State) -> Result<(), Status> {
    if let Some(cluster) = state.cluster() {
        check_cluster(identity, cluster)?;
    }
    if identity.role != Role::Manager {
        let why = format!("a {:?} may not call {method}", identity.role);
        return Err(Status::permission_denied(why));
    }
    Ok(())
}

/// Puts a [`Guard`] in front of a service.
#[derive(Debug, Clone)]
pub(super) struct GuardLayer {
    pub(super) table: &'static [(&'static str, Access)],
    pub(super) manager: ManagerHandle,
}

impl<S> Layer<S> for GuardLayer {
    type Service = Guard<S>;

    fn layer(&self, inner: S) -> Guard<S> {
        Guard {
            rules: self.clone(),
            inner,
        }
    }
}

/// Lets through what the table allows.
#[derive(Debug, Clone)]
pub(super) struct Guard<S> {
    rules: GuardLayer,
    inner: S,
}

impl<S> Guard<S> {
    fn check(&self, request: &http::Request<Body>) -> Result<Option<Identity>, Status> {
        let connection = request.extensions().get::<TlsConnectInfo<TcpConnectInfo>>();
        let certificates = connection.and_then(TlsConnectInfo::peer_certs);
        let identity = certificates
            .as_ref()
            .and_then(|chain| chain.first())
            .map(Identity::of)
            .transpose()
            .map_err(|e| Status::unauthenticated(e.to_string()))?;
        let GuardLayer { table, manager } = &self.rules;
        let method = request.uri().path();
        let decided = decide(table, method, identity, &manager.state())?;
        if access_to(table, method)? != Access::Peers && !manager.leads() {
            return Err(wire::not_leader(manager.leader()));
        }
        Ok(decided)
    }
}

impl<S> Service<http::Request<Body>> for Guard<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Send,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        match self.check(&request) {
            Ok(identity) => {
                if let Some(identity) = identity {
                    request.extensions_mut().insert(Peer(identity));
                }
                Box::pin(self.inner.call(request))
            }
            Err(status) => {
                let method = request.uri().path();
                // A node that searches for the leader also asks other managers. That is no error.
                match wire::leader_elsewhere(&status) {
                    Some(leader) => tracing::debug!(method, ?leader, "call for the leader"),
                    None => tracing::warn!(method, reason = status.message(), "call refused"),
                }
                Box::pin(std::future::ready(Ok(status.into_http())))
            }
        }
    }
}
