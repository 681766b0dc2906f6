//! A manager's connections to nodes. Nodes take no calls, so the manager asks the leader, the
//! leader passes the request on, and the node connects to the manager that has asked.
//!
//! The bytes do not pass the leader, and not the threads that raft needs.

use std::io;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt::Linger};
use orch_core::base::ids::{NodeId, TaskId};
use orch_core::objects::Node;
use orch_core::store::State;
use orch_proto::RequestCallBackRequest;
use orchd_link::call_back::notice_loss;
use orchd_trust::pki::{Identity, tls};
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;
use tokio::time::Instant;

use super::control::Control;
use crate::manager::WriteError;
use crate::manager::callers::{CallId, Callers, NodeStream};

/// Time that a node has to connect after it got the request.
const PATIENCE: Duration = Duration::from_secs(10);
/// Interval at which a request is repeated: it may be lost with a leader or the node's session.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long a stream waits for a lost node whose task has not been given up.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(20);

impl Control {
    /// A connection on which `node` answers HTTP requests.
    pub async fn connect_to(&self, node: &NodeId) -> Result<NodeStream, WriteError> {
        let name = reachable(self.state().node(node).map(AsRef::as_ref))?;
        let (id, connection) = self.manager().callers.expect(node.clone());
        let request = RequestCallBackRequest {
            node_id: node.to_string(),
            id: id.to_vec(),
        };
        let deadline = Instant::now() + PATIENCE;
        let requesting = async {
            loop {
                let requested = self.request_call_back(&request).await;
                tokio::time::sleep(RETRY_INTERVAL).await;
                if Instant::now() >= deadline {
                    return requested;
                }
            }
        };
        tokio::select! {
            Ok(stream) = connection => return Ok(stream),
            requested = requesting => requested?,
        }
        Err(WriteError::Unavailable(format!(
            "node {name} has not connected to this manager within {} s: see \
             `journalctl -u orchd` there",
            PATIENCE.as_secs()
        )))
    }

    /// Waits until a stream to `task` on `node` must end, and returns the reason. A node that is
    /// down does not close its connections. Elections do not matter: streams bypass the leader.
    pub fn interruption(
        &self,
        node: NodeId,
        task: TaskId,
    ) -> impl Future<Output = String> + Send + use<> {
        let states = self.manager().watch();
        let name = self.state().node(&node).map(|node| node.name().to_owned());
        async move {
            match given_up(states, &node, &task).await {
                Ok(()) => lost(&name.unwrap_or_default()),
                Err(_) => "this manager has stopped or was demoted".to_owned(),
            }
        }
    }
}

/// Waits until a node is lost, and its task is given up or the outage lasts.
async fn given_up(
    mut states: watch::Receiver<State>,
    node: &NodeId,
    task: &TaskId,
) -> Result<(), watch::error::RecvError> {
    let is_up = |state: &State| state.node(node).is_some_and(|node| node.may_serve());
    let is_wanted = |state: &State| state.task(task).is_some_and(|task| task.is_wanted());
    loop {
        states.wait_for(|state| !is_up(state)).await?;
        let decided = states.wait_for(|state| is_up(state) || !is_wanted(state));
        let Ok(state) = tokio::time::timeout(OUTAGE_TIMEOUT, decided).await else {
            return Ok(());
        };
        if !is_up(&*state?) {
            return Ok(());
        }
    }
}

/// The message for a connection that broke.
pub fn lost(host: &str) -> String {
    format!("the connection to node {host} was lost")
}

/// The name of a node that can be asked to call back, or the reason why it cannot.
fn reachable(node: Option<&Node>) -> Result<String, WriteError> {
    let Some(node) = node else {
        return Err(WriteError::Unavailable(
            "the node has left the swarm".into(),
        ));
    };
    let name = node.name();
    if !node.may_serve() {
        let words = format!("node {name} is down: see \"orchctl node ls\"");
        return Err(WriteError::Unavailable(words));
    }
    Ok(name.to_owned())
}

/// Whether a connection that a manager has accepted is a call back, and not gRPC.
pub(super) fn is_call_back(stream: &NodeStream) -> bool {
    stream.get_ref().1.alpn_protocol() == Some(tls::CALL_BACK)
}

/// Whom the client's certificate names.
pub(super) fn identity(stream: &NodeStream) -> io::Result<Identity> {
    let certificate = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(<[_]>::first);
    let certificate = certificate.ok_or_else(|| io::Error::other("it has no certificate"))?;
    Identity::of(certificate).map_err(io::Error::other)
}

/// Passes a call back on to its user. Only the node that was asked may answer a request.
pub(super) async fn receive(callers: &Callers, mut stream: NodeStream) -> io::Result<()> {
    let (node, socket) = (identity(&stream)?.node, stream.get_ref().0);
    notice_loss(socket)?;
    // Closing resets the connection, so that the node can distinguish that from the end of a
    // shell's input.
    let reset = nix::libc::linger {
        l_onoff: 1,
        l_linger: 0,
    };
    setsockopt(socket, Linger, &reset)?;
    let mut id = CallId::default();
    stream.read_exact(&mut id).await?;
    match callers.deliver(node, id, stream) {
        true => Ok(()),
        false => Err(io::Error::other("it was not asked for, or too late")),
    }
}
