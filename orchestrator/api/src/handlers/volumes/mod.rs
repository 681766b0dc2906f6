//! `/orch/volumes`: the volumes of the whole cluster, and their moves, backups and restores.

mod claims;
mod here;
mod inherited;
mod paused;
mod project;
mod recovery;
mod removal;
pub mod snapshots;

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::Method;
use orch_api_types::orch;
use orch_core::base::ids::CopyId;
use orch_core::control::{Command, VolumeCommand, find_live_node, find_node};
use orch_core::volumes::volume_lifecycle::{self, Departure, RestoreRequest};
use orchd_cluster::manager::now;
use orchd_cluster::rpc::control::Control;

pub use claims::switches;
pub use here::{inventory, node_routes, remove_for_docker, remove_here};
pub use paused::hold_exec;
pub use project::source_checkpoint;
pub use removal::obstacles_to_removal;

use self::here::{node_path, not_found};
use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::volume as convert;
use crate::error::ApiError;
use crate::peers::call;
use crate::wire::extract::{Params, Path};

const LIST_TIMEOUT: Duration = Duration::from_secs(8);

pub fn routes() -> Router<Api> {
    let mut router = project::routes()
        .route("/orch/services/{id}/volumes/accept", post(claims::accept))
        .route("/orch/services/{id}/volumes/revert", post(claims::revert))
        .route("/orch/nodes/{id}/volumes/warnings", get(warnings))
        .route("/orch/volume-snapshots", get(snapshots::list))
        .route("/orch/volume-snapshots/prune", post(inherited::prune))
        .route("/orch/volume-recovery", get(recovery::plan))
        .route("/orch/volumes", get(list))
        .route("/orch/volumes/{name}", get(inspect).delete(removal::remove));
    for action in ACTIONS {
        let handler = move |api, caller, name, params| act(api, caller, name, params, action);
        router = router.route(
            &format!("/orch/volumes/{{name}}/{}", action.0),
            post(handler),
        );
    }
    router
}

/// The last part of a path, and the command that it stands for.
#[derive(Clone, Copy)]
struct Action(&'static str, fn(String, Arguments) -> Option<VolumeCommand>);

/// The parameters of an [`Action`].
struct Arguments {
    node: Option<orch_core::base::ids::NodeId>,
    copy: Option<CopyId>,
    repository: Option<String>,
    snapshot: Option<String>,
    new_name: Option<String>,
    companions: BTreeMap<String, String>,
}

const ACTIONS: [Action; 8] = [
    Action("move", |name, given| {
        Some(VolumeCommand::Move {
            name,
            to: given.node,
        })
    }),
    Action("backup", |name, Arguments { repository, .. }| {
        Some(VolumeCommand::Backup { name, repository })
    }),
    Action("restore", |name, given| {
        Some(VolumeCommand::Restore(RestoreRequest {
            name,
            new_name: given.new_name,
            repository: given.repository,
            snapshot: given.snapshot,
            node: given.node,
            companions: given.companions,
        }))
    }),
    Action("clone", |name, given| {
        Some(VolumeCommand::Clone {
            name,
            new_name: given.new_name?,
        })
    }),
    Action("verify", |name, _| Some(VolumeCommand::Verify(name))),
    Action("cancel", |name, _| Some(VolumeCommand::Cancel(name))),
    Action("adopt", |name, Arguments { node, copy, .. }| {
        Some(VolumeCommand::Adopt {
            name,
            node: node?,
            copy,
        })
    }),
    Action("forget", |name, _| Some(VolumeCommand::Forget(name))),
];

/// `POST /orch/volumes/{name}/ACTION`, with `node`, `copy`, `repository`, `snapshot`, `as`, `with`
/// and `queue`.
async fn act(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    params: Params,
    Action(_, command): Action,
) -> Result<Json<orch::VolumeChanged>, ApiError> {
    let manager = api.manager()?;
    let given = |key| Some(params.text(key).to_owned()).filter(|text| !text.is_empty());
    let node = given("node")
        .map(|node| find_live_node(&manager.state(), &node).map(|node| node.id.clone()));
    let copy = given("copy").map(|id| CopyId::parse(&id)).transpose();
    let arguments = Arguments {
        node: node.transpose()?,
        copy: copy.map_err(|error| ApiError::bad_request(format!("invalid copy: {error}")))?,
        repository: given("repository"),
        snapshot: given("snapshot"),
        new_name: given("as"),
        companions: parse_companions(params.text("with"))?,
    };
    let missing = || ApiError::bad_request("name a node, or for a clone the new volume");
    let command = command(name, arguments).ok_or_else(missing)?;
    let may_queue = params.truth("queue")?;
    let command = if may_queue { command.queued() } else { command };
    let operation = caller.run(&manager, Command::Volume(command)).await?;
    Ok(Json(orch::VolumeChanged { operation }))
}

/// Parses `VOLUME=SNAPSHOT,...`.
pub fn parse_companions(text: &str) -> Result<BTreeMap<String, String>, ApiError> {
    let pairs = text.split_terminator(',').map(|pair| {
        let invalid = || ApiError::bad_request(format!("with: {pair:?} is not VOLUME=SNAPSHOT"));
        let (name, snapshot) = pair.split_once('=').ok_or_else(invalid)?;
        Ok((name.to_owned(), snapshot.to_owned()))
    });
    pairs.collect()
}

/// `GET /orch/volumes`. With `live=true`, the nodes are asked for their copies and sizes.
async fn list(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
) -> Result<Json<orch::Volumes>, ApiError> {
    let manager = api.manager()?;
    let (volumes, errors) = collect(&manager, "", params.truth("live")?).await;
    let volumes = visible(&manager, &caller, volumes.into_values());
    Ok(Json(orch::Volumes { volumes, errors }))
}

/// `GET /orch/volumes/{name}`, likewise.
async fn inspect(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    params: Params,
) -> Result<Json<orch::Volume>, ApiError> {
    let manager = api.manager()?;
    let (mut volumes, _) = collect(&manager, &name, params.truth("live")?).await;
    let found = visible(&manager, &caller, volumes.remove(&name)).pop();
    Ok(Json(found.ok_or_else(|| not_found(&name))?))
}

/// The caller's own volumes, without the services of other stacks.
fn visible(
    manager: &Control,
    caller: &Caller,
    volumes: impl IntoIterator<Item = orch::Volume>,
) -> Vec<orch::Volume> {
    let state = manager.state();
    let is_own = caller.actor().volume_filter(&state);
    let mut own = Vec::from_iter(volumes.into_iter().filter(|volume| is_own(&volume.name)));
    for volume in &mut own {
        volume.services.retain(|name| {
            state
                .service_by_name(name)
                .is_none_or(|user| caller.scope().has(&user.spec.labels))
        });
    }
    own
}

/// An empty `name` stands for all.
pub async fn collect(
    manager: &Control,
    name: &str,
    is_live: bool,
) -> (BTreeMap<String, orch::Volume>, Vec<String>) {
    let state = manager.state();
    let (mut all, mut errors) = (convert::all(&state), Vec::new());
    if !is_live {
        return (all, errors);
    }
    let path = node_path(name);
    for (node, response) in call::all(manager, Method::GET, &path, LIST_TIMEOUT).await {
        let found: Vec<here::Found> = match response {
            Ok(found) => found,
            Err(error) => {
                errors.push(format!("node {}: {error}", node.name()));
                continue;
            }
        };
        let is_here = |copy: &orch::VolumeCopy| copy.node == node.name();
        for found in &found {
            convert::add_untracked(&state, &mut all, &found.name, node.name());
        }
        for volume in all
            .values_mut()
            .filter(|of| name.is_empty() || of.name == name)
        {
            let own = found.iter().filter(|found| found.name == volume.name);
            volume.copies.retain_mut(|copy| {
                let is_it = |found: &&here::Found| copy.id.is_empty() || found.id == copy.id;
                let found = own.clone().find(is_it).filter(|_| is_here(copy));
                if let Some(found) = found {
                    (copy.size, copy.path) = (found.size.or(copy.size), found.path.clone());
                }
                found.is_some() || !is_here(copy) || !copy.id.is_empty()
            });
        }
    }
    all.retain(|name, volume| !volume.copies.is_empty() || state.volume(name).is_some());
    (all, errors)
}

/// `GET /orch/nodes/{id}/volumes/warnings`: the data that a drain would leave behind, or with
/// `removal=true`, the node's removal.
async fn warnings(
    State(api): State<Api>,
    Path(id): Path,
    params: Params,
) -> Result<Json<Vec<String>>, ApiError> {
    let state = api.manager()?.state();
    let departure = match params.truth("removal")? {
        true => Departure::Removal,
        false => Departure::Drain,
    };
    let node = find_node(&state, &id)?;
    Ok(Json(volume_lifecycle::left_behind(
        &state,
        now(),
        &node,
        departure,
    )))
}
