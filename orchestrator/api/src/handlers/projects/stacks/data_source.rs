//! What a branch's client needs to know of the stack that it copies, and no more.

use axum::Json;
use axum::extract::State;
use http::Method;
use orch_api_types::orch::NodeVolume;
use orch_core::control::stack::{check_data_source, current_stack};
use orch_core::store::State as Store;
use orch_project::branch::{DataSource, SourceCheckpoint};
use orch_project::record::OwnedVolume;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::handlers::projects::stack_volumes::ask_all;
use crate::handlers::volumes::source_checkpoint;
use crate::wire::extract::{Params, Path};

/// `GET /orch/stacks/{name}/data-source?source=STACK`: the volumes of the source's directories,
/// under the names that their copies would have. Fails if the project cannot become its branch.
pub(super) async fn directories(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    mut params: Params,
) -> Result<Json<Vec<NodeVolume>>, ApiError> {
    let manager = api.manager()?;
    let state = manager.state();
    let source = checked_source(&state, &caller, &name, &params)?.stack;
    let mut owned = current_stack(&state, &source).record.volumes;
    owned.retain(|_, volume| matches!(volume, OwnedVolume::Directory(_)));
    if owned.is_empty()
        || caller
            .actor()
            .authorize_data_source(&state, &source)
            .is_err()
    {
        return Ok(Json(Vec::new()));
    }
    params.set("names", &Vec::from_iter(owned.keys().cloned()).join(","));
    // A directory that a task has just written to is tracked only after its node's next report.
    params.set("report", "1");
    let mut volumes = ask_all(manager, Method::GET, &source, &params)
        .await
        .volumes;
    volumes.retain(|volume| owned.contains_key(&volume.name) && !volume.superseded);
    // The backups of a directory outlive its node.
    owned.retain(|name, _| {
        state.volume(name).is_some() && volumes.iter().all(|found| found.name != *name)
    });
    volumes.extend(owned.into_keys().map(|name| NodeVolume {
        name,
        ..NodeVolume::default()
    }));
    for volume in &mut volumes {
        volume.name = volume.name.replacen(&source, &name, 1);
    }
    Ok(Json(volumes))
}

/// `GET /orch/stacks/{name}/data-source/checkpoint?source=STACK@NAME`: that checkpoint's snapshots.
pub(super) async fn checkpoint(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    params: Params,
) -> Result<Json<SourceCheckpoint>, ApiError> {
    let manager = api.manager()?;
    let state = manager.state();
    let source = checked_source(&state, &caller, &name, &params)?;
    let Some(checkpoint) = &source.checkpoint else {
        return Err(ApiError::bad_request("source: expected STACK@NAME"));
    };
    caller
        .actor()
        .authorize_data_source(&state, &source.stack)?;
    Ok(Json(
        source_checkpoint(&api, &manager, &source.stack, checkpoint).await?,
    ))
}

fn checked_source(
    state: &Store,
    caller: &Caller,
    name: &str,
    params: &Params,
) -> Result<DataSource, ApiError> {
    let source = params.text("source").parse();
    let source = source.map_err(|reason| ApiError::bad_request(format!("source: {reason}")))?;
    check_data_source(state, caller.actor(), &current_stack(state, name), &source)?;
    Ok(source)
}
