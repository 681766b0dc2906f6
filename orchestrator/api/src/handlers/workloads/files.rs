//! `/secrets` and `/configs`, which are alike.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use http::StatusCode;
use orch_api_types::orch;
use orch_core::control::{Command, ControlError, find_file};
use orch_core::objects::token::Role;
use orch_core::objects::{FileKind, StoredFile};
use serde_json::{Value, json};

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::file;
use crate::error::ApiError;
use crate::server::turns::Turns;
use crate::wire::extract::{JsonBody, Params, Path};
use crate::wire::filters::Filters;
use crate::wire::list;
use crate::wire::version::ClientVersion;

/// The minor API version that introduced templates.
const TEMPLATES: u16 = 37;

/// The routes for secrets or for configs.
pub fn routes(kind: FileKind) -> Router<Api> {
    let path = format!("/{}s", kind.as_str());
    Router::new()
        .route(&path, get(all))
        .route(&format!("{path}/create"), post(create))
        .route(&format!("{path}/{{id}}"), get(inspect).delete(remove))
        .route(&format!("{path}/{{id}}/update"), post(update))
        .route(&format!("/orch{path}/{{id}}/replace"), post(replace))
        .layer(Extension(kind))
}

async fn all(
    State(api): State<Api>,
    caller: Caller,
    Extension(kind): Extension<FileKind>,
    turns: Turns,
    params: Params,
) -> Result<Response, ApiError> {
    let state = api.manager()?.state();
    let filters = Filters::parse(params.text("filters"), &["id", "label", "name", "names"])?;
    // Clients look up the files of a spec this way, and would report them as missing.
    let names = filters.values("name").iter().chain(filters.values("names"));
    let hidden = names.filter(|name| {
        state
            .file_by_name(kind, name)
            .is_some_and(|file| !caller.sees_file(file))
    });
    let flags = Vec::from_iter(hidden.map(|name| format!("--{} {name}", kind.as_str()))).join(" ");
    if !flags.is_empty() && caller.identity().role() == Role::Deployer {
        return Err(ApiError::forbidden(format!(
            "a {} from outside the stack needs a token with {flags}",
            kind.as_str()
        )));
    }
    let fits = move |found: &StoredFile| {
        found.kind == kind
            && caller.sees_file(found)
            && filters.any("id", |prefix| found.id.as_str().starts_with(prefix))
            && filters.any("name", |prefix| found.spec.name.starts_with(prefix))
            && filters.any("names", |name| found.spec.name == name)
            && filters.labels("label", &found.spec.labels)
    };
    let render = move |found: &Arc<StoredFile>| match fits(found) {
        true => api.encoded.files.json(found, file::render).map(Some),
        false => Ok(None),
    };
    list::answer(turns, state.files().cloned().collect(), render).await
}

async fn create(
    State(api): State<Api>,
    caller: Caller,
    Extension(kind): Extension<FileKind>,
    client: ClientVersion,
    JsonBody(body): JsonBody,
) -> Result<Response, ApiError> {
    let manager = api.manager()?;
    let spec = file::decode(&body)?;
    if spec.is_template && client.is_before(TEMPLATES) {
        let kind = kind.as_str();
        let words = format!("{kind} templating needs API version 1.{TEMPLATES} or newer");
        return Err(ApiError::bad_request(words));
    }
    let id = caller
        .run(&manager, Command::CreateFile { kind, spec })
        .await?;
    let answer = Json(json!({ "ID": id.unwrap_or_default() }));
    Ok((StatusCode::CREATED, answer).into_response())
}

async fn inspect(
    State(api): State<Api>,
    Extension(kind): Extension<FileKind>,
    Path(id): Path,
) -> Result<Json<Value>, ApiError> {
    let found = find_file(&api.manager()?.state(), kind, &id)?;
    Ok(Json(file::render(&found)))
}

async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Extension(kind): Extension<FileKind>,
    Path(id): Path,
) -> Result<StatusCode, ApiError> {
    let manager = api.manager()?;
    let id = find_file(&manager.state(), kind, &id)?.id.clone();
    caller.run(&manager, Command::RemoveFile(id)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /orch/secrets/{id}/replace`: replaces a secret by one with new content, and updates the
/// services that use it. The client itself updates those in `except`, a list of names separated by
/// commas.
async fn replace(
    State(api): State<Api>,
    caller: Caller,
    Extension(kind): Extension<FileKind>,
    Path(id): Path,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<Json<orch::Replaced>, ApiError> {
    let manager = api.manager()?;
    let except = params.text("except").split(',');
    let replace = Command::ReplaceFile {
        id: find_file(&manager.state(), kind, &id)?.id.clone(),
        version: params.version(kind.as_str())?,
        spec: file::decode(&body)?,
        except: except.map(str::to_owned).collect(),
    };
    let id = caller.run(&manager, replace).await?;
    Ok(Json(orch::Replaced {
        id: id.unwrap_or_default(),
    }))
}

/// Only labels may change, because services rely on the content.
async fn update(
    State(api): State<Api>,
    caller: Caller,
    Extension(kind): Extension<FileKind>,
    Path(id): Path,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<(), ApiError> {
    let manager = api.manager()?;
    let version = params.version(kind.as_str())?;
    let found = find_file(&manager.state(), kind, &id)?;
    let spec = file::decode(&body)?;
    let named = spec.name.is_empty() || spec.name == found.spec.name;
    let same = spec.data.0.is_empty() || spec.data == found.spec.data;
    if !(named && same) {
        let refusal = "only updates to Labels are allowed";
        return Err(ControlError::InvalidArgument(refusal.to_owned()).into());
    }
    let labels = Command::LabelFile {
        id: found.id.clone(),
        version,
        labels: spec.labels,
    };
    caller.run(&manager, labels).await?;
    Ok(())
}
