//! `/orch/services/{id}/volumes`: a user's choice between the copies of a volume.

use axum::extract::State;
use orch_core::control::{Command, find_node, find_service};
use orch_core::objects::Service;
use orch_core::store::State as Store;
use orch_core::volumes::volume_binding;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::wire::extract::{Params, Path};

/// The messages about a service's starts on other copies that are neither reverted nor accepted.
pub fn switches(state: &Store, service: &Service) -> Vec<String> {
    let claims = volume_binding::switches(state, service);
    claims
        .filter_map(|claim| volume_binding::describe_switch(state, claim))
        .collect()
}

/// `POST /orch/services/{id}/volumes/accept?slot=N`. Without a slot, for all of them.
pub async fn accept(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    params: Params,
) -> Result<(), ApiError> {
    let manager = api.manager()?;
    let id = find_service(&manager.state(), &id)?.id.clone();
    let slot = Some(params.text("slot")).filter(|text| !text.is_empty());
    let slot = slot.map(parse_slot).transpose()?;
    caller
        .run(&manager, Command::AcceptVolumes { id, slot })
        .await?;
    Ok(())
}

/// `POST /orch/services/{id}/volumes/revert?slot=N&node=NODE`.
pub async fn revert(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    params: Params,
) -> Result<(), ApiError> {
    let manager = api.manager()?;
    let state = manager.state();
    let revert = Command::RevertVolumes {
        id: find_service(&state, &id)?.id.clone(),
        slot: parse_slot(params.text("slot"))?,
        node: find_node(&state, params.text("node"))?.id.clone(),
    };
    caller.run(&manager, revert).await?;
    Ok(())
}

fn parse_slot(text: &str) -> Result<u64, ApiError> {
    let invalid = |_| {
        ApiError::bad_request(format!(
            "invalid slot {text:?}: give a replica's number, such as the 1 of db.1"
        ))
    };
    text.parse().map_err(invalid)
}
