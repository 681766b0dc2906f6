//! `POST /orch/stacks/{name}/preview`: what new specs would change, for `--dry-run`.

use std::collections::BTreeSet;

use axum::Json;
use axum::extract::State;
use orch_api_types::ServiceSpec;
use orch_api_types::orch::{Preview, PreviewRequest, ServicePreview};
use orch_core::base::ids::FileId;
use orch_core::control::stack::adapt_to_branch;
use orch_core::control::{Command, drop_short_aliases, is_unchanged};
use orch_core::objects::{FileKind, Service};
use orch_core::store::State as Store;
use orchd_cluster::manager::now;
use serde_json::json;

use crate::access::caller::Caller;
use crate::audit::changed_fields;
use crate::context::Api;
use crate::convert::{file, network};
use crate::error::ApiError;
use crate::handlers::workloads::services;
use crate::wire::extract::{JsonBody, Path};
use crate::wire::version::ClientVersion;

const NETWORKS: &str = "TaskTemplate.Networks";

/// Changes nothing.
pub(super) async fn preview(
    State(api): State<Api>,
    caller: Caller,
    Path(stack): Path,
    JsonBody(body): JsonBody,
) -> Result<Json<Preview>, ApiError> {
    let invalid = |error| ApiError::bad_request(format!("invalid preview: {error}"));
    let posted: PreviewRequest = serde_json::from_value(body).map_err(invalid)?;
    let state = api.manager()?.state();
    let replaced = replaced_files(&state, &caller, &posted)?;
    let mut preview = Preview::new();
    for mut spec in posted.services {
        if let Some(known) = state.stack_service(&stack, &spec.name) {
            link_files(&state, &replaced, &mut spec);
            preview.insert(spec.name.clone(), compare(&state, &caller, known, spec)?);
        }
    }
    Ok(Json(preview))
}

/// The secrets and configs whose content would change.
fn replaced_files(
    state: &Store,
    caller: &Caller,
    posted: &PreviewRequest,
) -> Result<BTreeSet<FileId>, ApiError> {
    let mut replaced = BTreeSet::new();
    for (kind, files) in [
        (FileKind::Secret, &posted.secrets),
        (FileKind::Config, &posted.configs),
    ] {
        for body in files {
            let spec = file::decode(body)?;
            let Some(known) = state.file_by_name(kind, &spec.name) else {
                continue;
            };
            // The answer confirms a guess, so it is only for those who may change the content.
            caller
                .actor()
                .authorize(state, now(), &Command::RemoveFile(known.id.clone()))?;
            if (&spec.data, spec.is_template) != (&known.spec.data, known.spec.is_template) {
                replaced.insert(known.id.clone());
            }
        }
    }
    Ok(replaced)
}

/// A file that is new or replaced gets an ID that no other has.
fn link_files(state: &Store, replaced: &BTreeSet<FileId>, spec: &mut ServiceSpec) {
    let id = |kind, name: &str| match state.file_by_name(kind, name) {
        Some(known) if !replaced.contains(&known.id) => known.id.to_string(),
        Some(_) | None => FileId::LOWEST.to_string(),
    };
    let container = &mut spec.task_template.container_spec;
    for secret in &mut container.secrets {
        secret.secret_id = id(FileKind::Secret, &secret.secret_name);
    }
    for config in &mut container.configs {
        config.config_id = id(FileKind::Config, &config.config_name);
    }
}

fn compare(
    state: &Store,
    caller: &Caller,
    known: &Service,
    mut spec: ServiceSpec,
) -> Result<ServicePreview, ApiError> {
    let networks = &mut spec.task_template.networks;
    let count = networks.len();
    networks.retain(|used| {
        network::is_host(&used.target) || state.network_by_name(&used.target).is_some()
    });
    let has_new_network = networks.len() < count;
    let (mut spec, _) = services::decode(state, ClientVersion(None), json!(spec))?;
    drop_short_aliases((state, &caller.actor().rights), Some(known), &mut spec);
    adapt_to_branch(state, &mut spec)?;
    let mut fields = changed_fields(&known.spec, &spec);
    if has_new_network && !fields.iter().any(|field| field == NETWORKS) {
        fields.push(NETWORKS.to_owned());
    }
    let mut with_new_tasks = known.spec.clone();
    with_new_tasks.task = spec.task;
    let restarts = has_new_network || !is_unchanged(state, known, &with_new_tasks);
    Ok(ServicePreview { fields, restarts })
}
