//! `POST /orch/stacks/check`: every right that the caller lacks for a deployment.

use axum::extract::State;
use axum::{Extension, Json};
use orch_api_types::orch::{MissingRight, StackDraft};
use orch_core::control::{ControlError, StackPart, drop_short_aliases};
use orch_core::objects::FileKind;
use orch_core::store::State as Store;
use serde_json::json;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::network;
use crate::convert::services::ignored;
use crate::error::{ApiError, RefusedFields};
use crate::handlers::workloads::services;
use crate::wire::extract::JsonBody;
use crate::wire::version::ClientVersion;

/// Changes nothing. A list that is not empty is audited as one refusal.
pub async fn check(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<(Option<Extension<RefusedFields>>, Json<Vec<MissingRight>>), ApiError> {
    let invalid = |error| ApiError::bad_request(format!("invalid stack: {error}"));
    let draft: StackDraft = serde_json::from_value(body).map_err(invalid)?;
    caller.change().objects.push(draft.name.clone());
    let missing = missing_rights(&api.manager()?.state(), &caller, draft);
    let fields = RefusedFields(missing.iter().map(|right| right.field.clone()).collect());
    Ok((
        (!missing.is_empty()).then_some(Extension(fields)),
        Json(missing),
    ))
}

/// Invalid specs are left to the checks that all roles get.
fn missing_rights(state: &Store, caller: &Caller, draft: StackDraft) -> Vec<MissingRight> {
    let check = |section: &str, name: &str, part: StackPart<'_>| {
        let refusal = caller
            .actor()
            .authorize_part(state, &draft.name, part)
            .err();
        let rights = refusal
            .into_iter()
            .flat_map(ControlError::into_missing_rights)
            .flatten();
        Vec::from_iter(rights.map(|right| MissingRight {
            section: section.to_owned(),
            name: name.to_owned(),
            field: right.field,
            reason: right.reason,
            grant: right.grant,
        }))
    };
    let mut missing = check("stack", &draft.name, StackPart::Name);
    if !missing.is_empty() {
        return missing;
    }
    for mut spec in draft.services {
        let task = &mut spec.task_template;
        task.networks.retain(|used| {
            network::is_host(&used.target) || state.network_by_name(&used.target).is_some()
        });
        task.container_spec.secrets.clear();
        task.container_spec.configs.clear();
        if let Ok((mut spec, _)) = services::decode(state, ClientVersion(None), json!(spec)) {
            drop_short_aliases((state, &caller.actor().rights), None, &mut spec);
            missing.extend(check("services", &spec.name, StackPart::Service(&spec)));
        }
    }
    for mut request in draft
        .networks
        .into_iter()
        .filter(serde_json::Value::is_object)
    {
        ignored::strip_network(&mut request);
        // A deployment can use an existing network as it is. Its services need the grant for that.
        if let Ok(spec) = network::decode(&request)
            && state.network_by_name(&spec.name).is_none()
        {
            missing.extend(check("networks", &spec.name, StackPart::Network(&spec)));
        }
    }
    for (section, kind, files) in [
        ("secrets", FileKind::Secret, &draft.secrets),
        ("configs", FileKind::Config, &draft.configs),
    ] {
        for file in files {
            let part = match file.external
                || state
                    .file_by_name(kind, &file.name)
                    .is_some_and(|known| caller.sees_file(known))
            {
                true => StackPart::ExternalFile(kind, &file.name),
                false => StackPart::File(&file.name),
            };
            missing.extend(check(section, &file.name, part));
        }
    }
    for image in &draft.images {
        missing.extend(check("images", image, StackPart::Image(image)));
    }
    missing
}
