//! `POST /orch/stacks/{name}/preview`: the dry run of a request.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use orch_api_types::orch::{Preview, Refusal};
use orchd_cluster::manager::now;

use super::reading::{self, PlanBody, Purpose};
use crate::access::caller::Caller;
use crate::audit::changed_fields;
use crate::context::Api;
use crate::error::ApiError;
use crate::wire::extract::Path;

/// Changes nothing.
pub(super) async fn preview(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    PlanBody(posted): PlanBody,
) -> Result<Json<Preview>, ApiError> {
    let read = reading::read(&api, &caller, stack, posted, Purpose::Preview).await?;
    let (state, submission) = (api.manager()?.state(), read.submission);
    let tried = submission.preview(&state, now())?;
    let mut fields = BTreeMap::new();
    for name in submission.services.keys() {
        if let Some(old) = state.stack_service(&submission.stack, name)
            && let Some(new) = tried.after.stack_service(&submission.stack, name)
        {
            fields.insert(name.clone(), changed_fields(&old.spec, &new.spec));
        }
    }
    let (warnings, mut refusals) = ([tried.warnings(), read.warnings].concat(), read.refusals);
    for refusal in tried.refusals {
        let mut known = refusals.iter();
        if !known.any(|known| known.kind == refusal.kind && known.name == refusal.name) {
            refusals.push(Refusal {
                kind: refusal.kind,
                name: refusal.name,
                message: refusal.error.to_string(),
            });
        }
    }
    Ok(Json(Preview {
        plan: tried.plan,
        fields,
        internal_networks: tried.internal_networks,
        warnings,
        refusals,
        awaited_jobs: tried.awaited_jobs,
    }))
}
