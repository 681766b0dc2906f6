//! Tests every call over real TLS on loopback with every kind of wrong caller, joining, and the
//! link.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use orch_core::base::ids::{NodeId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::{Acknowledgement, Assignment, TaskReport};
use orch_core::control;
use orch_core::objects::cluster::RootCa;
use orch_core::objects::node::{Availability, NodeDescription, NodeState, Role};
use orch_core::objects::service::{EndpointSpec, ServiceMode};
use orch_core::objects::task::{ContainerSpec, TaskStatus};
use orch_core::objects::{ServiceSpec, TaskSpec};
use orch_core::store::State;
use orch_core::tasks::task_state::{DesiredState, TaskState};
use orch_proto::FILE_DESCRIPTOR_SET;
use orchd_trust::fixtures::issue;
use orchd_trust::pki::ca::new_root;
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::token::{JoinToken, new_tokens};
use orchd_trust::pki::{Identity, RootCertificate, tls};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use rustls::ClientConfig;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Code;

use super::access::{Access, TABLE, decide};
use super::carrier::Inbox;
use super::*;
use crate::manager::fixtures::{CLUSTER, MANAGER, TestManager};
use orchd_link::admission::{Admission, Terms};
use orchd_link::session::{self, LinkConfig};
use orchd_link::{LocalManager, ManagerClient, RpcError, connection};

mod callers;
mod carrier;
mod copies;
mod joining;
mod levels;
mod replacement;
mod resume;
mod rotation;
mod sessions;
mod silence;
mod strangers;

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// Longer than anything here takes. Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_secs(20);
/// A worker that is a member.
const WORKER: u128 = 200;

/// Waits until a node has lost its session.
async fn disconnected(client: &ManagerClient) {
    let mut connections = client.connections();
    assert!(connections.wait_for(Option::is_none).await.is_ok());
}

struct Server {
    manager: TestManager,
    root: RootCa,
    address: SocketAddr,
}

impl Server {
    async fn start(table: &'static [(&'static str, Access)]) -> Self {
        Self::start_as(table, |root| member(root, MANAGER, Role::Manager)).await
    }

    /// With other credentials than a manager should have.
    async fn start_as(
        table: &'static [(&'static str, Access)],
        credentials: impl FnOnce(&RootCa) -> Credentials,
    ) -> Self {
        let root = new_root(SystemTime::now() - YEAR).unwrap();
        let credentials = lasting(credentials(&root));
        Self::start_with(table, root, credentials).await
    }

    /// With credentials that change.
    async fn start_with(
        table: &'static [(&'static str, Access)],
        root: RootCa,
        credentials: watch::Receiver<Arc<Credentials>>,
    ) -> Self {
        let digest = RootCertificate::from_pem(&root.certificate_pem)
            .unwrap()
            .digest();
        let manager = TestManager::start(root.clone(), new_tokens(digest)).await;
        Self::of(table, manager, root, credentials).await
    }

    /// With a manager that runs.
    async fn of(
        table: &'static [(&'static str, Access)],
        manager: TestManager,
        root: RootCa,
        credentials: watch::Receiver<Arc<Credentials>>,
    ) -> Self {
        manager
            .handle
            .write(|tx| {
                let worker = NodeId::from_random(WORKER);
                control::admit_node(tx, &worker, Role::Worker, Availability::Active)
            })
            .await
            .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (handle, stop) = (manager.handle.clone(), manager.stop.clone());
        tokio::spawn(async move {
            server::serve_with(table, listener, credentials, handle, unread_inbox(), stop)
                .await
                .unwrap();
        });
        Self {
            manager,
            root,
            address,
        }
    }

    fn token(&self, role: Role) -> JoinToken {
        let state = self.manager.handle.state();
        let tokens = &state.cluster().unwrap().join_tokens;
        let text = match role {
            Role::Manager => &tokens.manager,
            Role::Worker => &tokens.worker,
        };
        text.parse().unwrap()
    }

    /// Begins to join the server's cluster, with the token for a role.
    async fn admission(&self, role: Role) -> (Admission, Terms) {
        let admission = Admission::reach(vec![self.address], self.token(role));
        admission.await.unwrap()
    }

    /// Makes an empty call and returns how it was refused.
    async fn call(&self, config: ClientConfig, method: &str) -> Result<(), RpcError> {
        let connected = connection::connect(&self.address.to_string(), config).await?;
        let mut client = tonic::client::Grpc::new(connected.channel);
        client.ready().await.unwrap();
        let path = method.parse().unwrap();
        let codec = tonic_prost::ProstCodec::<(), ()>::default();
        client.unary(tonic::Request::new(()), path, codec).await?;
        Ok(())
    }

    async fn refusal(&self, config: ClientConfig, method: &str) -> Option<Code> {
        match self.call(config, method).await {
            Err(RpcError::Refused { code, .. }) => Some(code),
            Ok(()) | Err(_) => None,
        }
    }
}

/// An inbox for raft's messages that is never read, because there is only one manager.
fn unread_inbox() -> Inbox {
    tokio::sync::mpsc::channel(1).0
}

/// Credentials that are never renewed.
fn lasting(credentials: Credentials) -> watch::Receiver<Arc<Credentials>> {
    watch::channel(Arc::new(credentials)).1
}

fn member(root: &RootCa, node: u128, role: Role) -> Credentials {
    issue(root, CLUSTER, node, role, SystemTime::now(), YEAR)
}

fn expired(root: &RootCa, node: u128, role: Role) -> Credentials {
    issue(
        root,
        CLUSTER,
        node,
        role,
        SystemTime::now() - YEAR,
        YEAR * 3 / 4,
    )
}

async fn join(server: &Server, token: JoinToken) -> String {
    let joined = async {
        let (mut admission, _) = Admission::reach(vec![server.address], token).await?;
        admission.request(Availability::Active).await
    };
    joined.await.map(|_| ()).unwrap_err().to_string()
}
