//! Copies the audit records of changes between managers, so that they outlive any one of them.
//!
//! Each manager keeps a request open at each other one, which responds when it has records that
//! the first lacks: its own, and those of former managers. Catching up is the same request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{future, io};

use axum::Json;
use axum::extract::State;
use futures_util::future::join_all;
use orch_api_types::orch::AuditRecord;
use orch_core::base::ids::NodeId;
use orch_core::store::State as Store;
use orchd_cluster::rpc::control::Control;
use orchd_loops::round;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::audit::copies::{Copies, Positions};
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::call;

/// A node's route, which only managers can call.
pub const NODE_PATH: &str = "/orch/audit-changes";
/// How long a request waits for a new record.
const WAIT: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(50);
/// Lets the records of a deployment share a response.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(2);

#[derive(Clone, Serialize, Deserialize)]
pub struct Query {
    positions: Positions,
    /// The managers that supply their records themselves, and the one that asks.
    managers: BTreeSet<NodeId>,
}

impl Query {
    fn last(&self, origin: &NodeId) -> &str {
        self.positions.get(origin).map_or("", String::as_str)
    }
}

/// Records by the node that has written them.
type Batches = BTreeMap<NodeId, Vec<AuditRecord>>;

/// Runs `work` on a thread that may wait for the disk.
pub async fn with_copies<T: Send + 'static>(
    api: &Api,
    work: impl FnOnce(&Copies) -> io::Result<T> + Send + 'static,
) -> Result<T, ApiError> {
    let state = api.manager()?.state();
    let copies = api
        .audit
        .copies(&state.cluster().ok_or_else(ApiError::not_in_swarm)?.id);
    let done = tokio::task::spawn_blocking(move || work(&copies)).await;
    Ok(done.map_err(io::Error::other)??)
}

/// Keeps the copies current whenever this node is a manager.
pub async fn follow(api: Api) {
    let mut membership = api.daemon.follow();
    loop {
        membership.mark_unchanged();
        let copying = async {
            if let Ok((member, manager)) = api.managing_member() {
                follow_managers(&api, &manager, &member.node_id).await;
            }
            future::pending::<()>().await;
        };
        tokio::select! {
         Ok(()) = membership.changed() => {}
         () = copying => {}
        }
    }
}

fn managers(state: &Store) -> BTreeSet<NodeId> {
    let able = state
        .nodes()
        .filter(|node| node.manager.is_some() && node.may_serve());
    able.map(|node| node.id.clone()).collect()
}

/// Returns when this manager stops.
async fn follow_managers(api: &Api, manager: &Control, own: &NodeId) {
    let mut states = manager.manager().watch();
    loop {
        let known = managers(&manager.state());
        let peers = known.iter().filter(|peer| *peer != own);
        let copying = join_all(peers.map(|peer| follow_peer(api, manager, own, peer)));
        let changed = async {
            while managers(&manager.state()) == known {
                sleep(PAUSE).await;
                states.changed().await.ok()?;
            }
            Some(())
        };
        tokio::select! {
         changed = changed => if changed.is_none() { return; },
         _ = copying, if known.iter().any(|peer| peer != own) => {}
        }
    }
}

async fn follow_peer(api: &Api, manager: &Control, own: &NodeId, peer: &NodeId) {
    let mut is_failing = false;
    loop {
        let copied = round(copy_next(api, manager, own, peer)).await;
        if let Err(error) = &copied
            && !is_failing
        {
            tracing::warn!(node = %peer, %error, "cannot copy a manager's audit log; retrying");
        }
        is_failing = copied.is_err();
        sleep(if is_failing {
            PAUSE_AFTER_FAILURE
        } else {
            PAUSE
        })
        .await;
    }
}

async fn copy_next(
    api: &Api,
    manager: &Control,
    own: &NodeId,
    peer: &NodeId,
) -> Result<(), ApiError> {
    let mut query = Query {
        positions: with_copies(api, Copies::positions).await?,
        managers: managers(&manager.state()),
    };
    query.managers.insert(own.clone());
    let response = timeout(TIMEOUT, call::post(manager, peer, NODE_PATH, &query)).await;
    let mut batches: Batches =
        response.map_err(|_| ApiError::unavailable("it does not respond"))??;
    if let Some((records, node)) = batches.get_mut(peer).zip(manager.state().node(peer)) {
        for record in records {
            node.name().clone_into(&mut record.node);
        }
    }
    with_copies(api, move |copies| {
        batches
            .iter()
            .try_for_each(|(origin, records)| copies.append(origin, query.last(origin), records))
    })
    .await
}

/// Responds at [`NODE_PATH`].
pub async fn serve(
    State(api): State<Api>,
    Json(query): Json<Query>,
) -> Result<Json<Batches>, ApiError> {
    let own = api.managing_member()?.0.node_id;
    let mut changes = api.audit.changes();
    loop {
        let (own, query) = (own.clone(), query.clone());
        let batches = with_copies(&api, move |copies| missing(copies, &own, &query)).await?;
        if !batches.is_empty() || timeout(WAIT, changes.changed()).await.is_err() {
            return Ok(Json(batches));
        }
    }
}

fn missing(copies: &Copies, own: &NodeId, query: &Query) -> io::Result<Batches> {
    let mut batches = Batches::from([(own.clone(), copies.after(None, query.last(own))?)]);
    for origin in copies.positions()?.into_keys() {
        if origin != *own && !query.managers.contains(&origin) {
            let records = copies.after(Some(&origin), query.last(&origin))?;
            batches.insert(origin, records);
        }
    }
    batches.retain(|_, records| !records.is_empty());
    Ok(batches)
}
