//! `/orch/swarm/backup` and `/orch/swarm/restore`: the cluster as one sealed file.
//! `/orch/swarm/restore-snapshot`: the cluster from a restic repository.

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use orch_api_types::orch;
use orch_core::cluster::cluster_backup::separation;
use orchd_cluster::manager;
use orchd_daemon::backup::Backup;
use orchd_daemon::{RestoreRequest, WantedAddresses};
use orchd_trust::seal::UnlockKey;
use serde::Deserialize;

use super::backup_schedule::{decode_repository, render_snapshot};
use super::swarm::nat_warning;
use crate::access::caller::Caller;
use crate::cluster_backup;
use crate::context::Api;
use crate::error::ApiError;
use crate::wire::extract::{JsonBody, parse, read_within};

/// Largest request body in bytes: a snapshot of raft, at most 1 GiB, in base 64.
const BODY_LIMIT: usize = (1 << 30) / 3 * 4;

/// What `swarm restore` posts.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
struct RestoreBody {
    listen_addr: String,
    advertise_addr: String,
    data_path_addr: String,
    key: String,
    backup: String,
    rehearsal: bool,
    egress: orch_core::control::Egress,
}

/// What `swarm restore --from` posts.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
struct SnapshotBody {
    listen_addr: String,
    advertise_addr: String,
    data_path_addr: String,
    repository: String,
    snapshot: Option<String>,
    rehearsal: bool,
    egress: orch_core::control::Egress,
}

/// `POST /orch/swarm/backup`: answers the file in base 64 and the key that opens it. orchd keeps no
/// copy of the key.
pub async fn make(State(api): State<Api>) -> Result<Json<orch::Backup>, ApiError> {
    let backup = Backup::take(api.manager()?.state(), manager::now())?;
    let key = UnlockKey::random();
    let file = backup.seal(&key)?;
    Ok(Json(orch::Backup {
        key: key.to_string(),
        backup: STANDARD.encode(file),
    }))
}

/// `POST /orch/swarm/restore`: answers this node's id as a JSON string.
pub async fn restore(
    State(api): State<Api>,
    headers: HeaderMap,
    body: Body,
) -> Result<(HeaderMap, Json<String>), ApiError> {
    let body = parse(&headers, &read_within(BODY_LIMIT, body).await?)?;
    let body: RestoreBody = serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid JSON: {error}")))?;
    let key = body.key.parse::<UnlockKey>();
    let key = key.map_err(|error| ApiError::bad_request(error.to_string()))?;
    let file = STANDARD
        .decode(body.backup)
        .map_err(|error| ApiError::bad_request(format!("Backup is not base64: {error}")))?;
    let request = RestoreRequest {
        addresses: WantedAddresses {
            listen: body.listen_addr,
            advertise: body.advertise_addr,
            data_path: body.data_path_addr,
        },
        backup: Backup::open(&file, &key)?,
        origin: None,
        rehearsal: body.rehearsal.then_some(body.egress),
    };
    let node = api.daemon.restore(request).await?;
    Ok((nat_warning(&api), Json(node.to_string())))
}

/// `POST /orch/swarm/restore-snapshot`.
pub async fn restore_snapshot(
    State(api): State<Api>,
    JsonBody(body): JsonBody,
) -> Result<(HeaderMap, Json<orch::RestoredSwarm>), ApiError> {
    let body: SnapshotBody = serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid JSON: {error}")))?;
    let file = decode_repository(&body.repository)?;
    let request = cluster_backup::restore::Request {
        repository: separation::parse(&file.0).map_err(ApiError::bad_request)?,
        snapshot: body.snapshot.filter(|id| !id.is_empty()),
        rehearsal: body.rehearsal.then_some(body.egress),
        addresses: WantedAddresses {
            listen: body.listen_addr,
            advertise: body.advertise_addr,
            data_path: body.data_path_addr,
        },
    };
    let (node, saved) = cluster_backup::restore::restore(&api, request).await?;
    let restored = orch::RestoredSwarm {
        node_id: node.to_string(),
        snapshot: render_snapshot(&saved),
    };
    Ok((nat_warning(&api), Json(restored)))
}

/// `GET /orch/swarm/rehearsal`.
pub async fn rehearsal(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<orch::Rehearsal>, ApiError> {
    let state = api.manager()?.state();
    let cluster = state.cluster().into_iter();
    let ids = cluster.flat_map(|cluster| &cluster.stopped_services);
    let stopped = ids
        .filter_map(|id| state.service(id))
        .filter(|service| caller.scope().has(&service.spec.labels))
        .map(|service| orch::StoppedService {
            id: service.id.to_string(),
            name: service.spec.name.clone(),
        });
    Ok(Json(orch::Rehearsal {
        active: state.is_rehearsal(),
        stopped_services: stopped.collect(),
    }))
}
