//! A manager's responses to nodes that fetch blobs. A node gets only what it holds for the cluster,
//! and what its own tasks need.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{Method, Request, StatusCode};
use orch_content::{Blob, Digest};
use orch_core::base::ids::{NodeId, TaskId};
use orch_core::objects::Task;
use orch_core::store::State as Store;
use orch_core::tasks::agent::deletion::Evidence;
use orch_core::tasks::artifacts;
use orch_core::tasks::task_state::TaskState;
use orchd_cluster::rpc::control::Control;
use orchd_node::artifacts::{BLOBS_PATH, TASK_IMAGES_PATH};
use orchd_node::volumes::{EVIDENCE_PATH, OPERATIONS_PATH};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rand::seq::SliceRandom as _;

use super::source;
use crate::accept::Server;
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::call;
use crate::server::client::Client;
use crate::server::connections::{Limits, Places};
use crate::wire::extract::{Params, Path};

/// Transfers that a manager relays at once. One node gets at most half of the free ones.
const TRANSFERS: usize = 32;
/// How long a receiver may read nothing.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for a source to connect and begin its response.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(12);
/// Nodes that are asked for an image that its registry cannot supply.
const MAX_PEERS: usize = 8;

/// The images that nodes have exported for the tasks of other nodes.
type Exports = BTreeMap<TaskId, (NodeId, Vec<Blob>)>;

/// What the requests of one connection are answered with.
#[derive(Clone)]
struct Relay {
    api: Api,
    manager: Control,
    receiver: NodeId,
    exports: Arc<Mutex<Exports>>,
}

/// Serves bulk connections whenever this node is a manager.
pub async fn serve(api: Api) {
    let limits = Limits {
        connections: TRANSFERS,
        stalled: STALL_TIMEOUT,
        ..Limits::default()
    };
    let (places, exports) = (Places::new(limits), Arc::default());
    let mut membership = api.daemon.follow();
    loop {
        let accepting = async {
            let Ok(manager) = api.manager() else {
                return std::future::pending().await;
            };
            (manager.accept_bulk().await, manager)
        };
        let ((receiver, stream), manager) = tokio::select! {
            accepted = accepting => accepted,
            changed = membership.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
        };
        let Ok(peer) = stream.get_ref().0.peer_addr() else {
            continue;
        };
        let router = Router::new()
            .route(&format!("{BLOBS_PATH}/{{digest}}"), get(blob))
            .route(&format!("{TASK_IMAGES_PATH}/{{task}}"), get(task_image))
            .route(&format!("{OPERATIONS_PATH}/{{id}}"), post(operation))
            .route(&format!("{EVIDENCE_PATH}/{{name}}"), get(evidence))
            .with_state(Relay {
                api: api.clone(),
                manager,
                receiver,
                exports: Arc::clone(&exports),
            });
        let server = Server::new(router, places.clone(), limits);
        tokio::spawn(async move {
            if let Err(error) = server.serve_opened(stream, Client::remote(peer)).await {
                tracing::debug!(%peer, %error, "a bulk connection ended");
            }
        });
    }
}

impl Relay {
    fn exports(&self) -> MutexGuard<'_, Exports> {
        self.exports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A task of the receiver that may still need its image.
    fn unprepared<'a>(&self, state: &'a Store, id: &TaskId) -> Option<&'a Arc<Task>> {
        let task = state
            .task(id)
            .filter(|task| task.status.state <= TaskState::Ready);
        task.filter(|task| task.node.as_ref() == Some(&self.receiver))
    }

    /// The nodes that have a blob; `None` if the receiver may not fetch it.
    fn sources(&self, digest: &Digest) -> Option<Vec<NodeId>> {
        let state = self.manager.state();
        let Some(artifact) = artifacts::granting(&state, &self.receiver, digest) else {
            let exports = self.exports();
            let mut own = exports
                .iter()
                .filter(|(task, _)| self.unprepared(&state, task).is_some());
            let (_, (node, _)) =
                own.find(|(_, (_, blobs))| blobs.iter().any(|blob| blob.digest == *digest))?;
            return Some(vec![node.clone()]);
        };
        let mut nodes: Vec<NodeId> = artifact
            .stored_on()
            .filter(|node| **node != self.receiver)
            .cloned()
            .collect();
        nodes.shuffle(&mut rand::rng());
        Some(nodes)
    }
}

async fn blob(
    State(relay): State<Relay>,
    Path(digest): Path,
    params: Params,
) -> Result<Body, ApiError> {
    let (digest, offset) = (digest.parse()?, source::offset(&params)?);
    // This manager may be behind the leader. The receiver tries again.
    let sources = relay
        .sources(&digest)
        .ok_or_else(|| ApiError::forbidden(format!("no task of this node needs {digest}")))?;
    if let Ok(body) = source::read(&relay.api, &digest, offset, params.flag("verify")).await {
        return Ok(body);
    }
    let path = format!(
        "{BLOBS_PATH}/{digest}?offset={offset}&verify={}",
        params.flag("verify")
    );
    let state = relay.manager.state();
    let mut error = ApiError::new(
        StatusCode::NOT_FOUND,
        "every node with a copy is down or gone: bring one back, or push it again",
    );
    for node in sources
        .iter()
        .filter(|id| state.node(id).is_some_and(|node| node.may_serve()))
    {
        match tokio::time::timeout(
            SOURCE_TIMEOUT,
            call::send(&relay.manager, node, Method::GET, &path),
        )
        .await
        {
            Ok(Ok(body)) => return Ok(body),
            Ok(Err(cause)) => error = ApiError::new(StatusCode::BAD_GATEWAY, cause.to_string()),
            Err(_) => {
                error = ApiError::new(
                    StatusCode::GATEWAY_TIMEOUT,
                    "the node with a copy does not respond",
                )
            }
        }
    }
    Err(error)
}

async fn operation(
    State(relay): State<Relay>,
    Path(id): Path,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    super::stream::relay(&relay.manager, (&relay.receiver, &id), request).await
}

async fn evidence(State(relay): State<Relay>, Path(name): Path) -> Json<Evidence> {
    Json(super::evidence::gather(&relay.manager, &name).await)
}

async fn task_image(
    State(relay): State<Relay>,
    Path(id): Path,
) -> Result<Json<Vec<Blob>>, ApiError> {
    relay.manager.catch_up().await;
    let state = relay.manager.state();
    let task = TaskId::parse(&id)
        .ok()
        .and_then(|id| relay.unprepared(&state, &id));
    let task = task.ok_or_else(|| {
        ApiError::forbidden(format!("task {id} is not being prepared on this node"))
    })?;
    let image = task.spec.container.pinned_image();
    let path = format!(
        "{}?image={}",
        source::EXPORT_PATH,
        utf8_percent_encode(&image, NON_ALPHANUMERIC)
    );
    for node in artifacts::peers_with_image(&state, task)
        .into_iter()
        .take(MAX_PEERS)
    {
        if let Ok(blobs) = call::json::<Vec<Blob>>(&relay.manager, &node, Method::POST, &path).await
        {
            let mut exports = relay.exports();
            exports.retain(|id, _| {
                state
                    .task(id)
                    .is_some_and(|task| task.status.state <= TaskState::Ready)
            });
            exports.insert(task.id.clone(), (node, blobs.clone()));
            return Ok(Json(blobs));
        }
    }
    Err(ApiError::new(
        StatusCode::NOT_FOUND,
        format!("no other node has {image}"),
    ))
}
