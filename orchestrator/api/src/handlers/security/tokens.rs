//! `/orch/tokens` and `/orch/caller`.

use std::time::{Duration, SystemTime};

use axum::extract::State;
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use http::StatusCode;
use orch_api_types::orch;
use orch_core::base::ids::TokenId;
use orch_core::control::{Command, TokenCommand, find_token};
use orch_core::objects::{Meta, Token};
use orch_units::Digest;
use orchd_cluster::manager::now;
use orchd_trust::pki;

use crate::access::caller::Caller;
use crate::access::token::new_secret;
use crate::context::Api;
use crate::convert::token as convert;
use crate::error::ApiError;
use crate::handlers::security::remote_api;
use crate::secret::hash;
use crate::wire::extract::{JsonBody, Path};

pub fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/tokens", get(list).post(create))
        .route("/orch/tokens/{name}", delete(remove).post(update))
        .route("/orch/tokens/{name}/context", post(replace_context))
}

/// `GET /orch/caller`.
pub async fn caller(caller: Caller) -> Json<orch::Caller> {
    Json(orch::Caller {
        name: caller.identity().name.clone(),
        rights: convert::render_rights(&caller.actor().rights),
        may_use_engine: caller.may_use_engine(),
    })
}

async fn list(State(api): State<Api>) -> Result<Json<Vec<orch::Token>>, ApiError> {
    let state = api.manager()?.state();
    let mut tokens = Vec::from_iter(state.tokens().map(|token| convert::render(token)));
    tokens.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Json(tokens))
}

async fn create(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<(StatusCode, Json<orch::NewToken>), ApiError> {
    let manager = api.manager()?;
    let invalid = |error| ApiError::bad_request(format!("invalid token spec: {error}"));
    let spec: orch::TokenSpec = serde_json::from_value(body).map_err(invalid)?;
    if spec.lifetime == Some(0) {
        return Err(ApiError::bad_request(
            "invalid Lifetime: a token needs at least one second",
        ));
    }
    let id = TokenId::from_random(rand::random());
    let secret = new_secret(&id);
    let mut token = Token {
        id: id.clone(),
        meta: Meta::default(),
        name: spec.name,
        rights: convert::decode_rights(spec.rights)?,
        secret: hash(secret.as_bytes()),
        certificate: None,
        expires_at: spec
            .lifetime
            .map(|seconds| now() + Duration::from_secs(seconds)),
        last_used: None,
    };
    let mut context = None;
    if spec.certificate {
        let (issued, certificate) = issue_context(&api, &id)?;
        token.certificate = Some(certificate);
        context = Some(issued);
    }
    let create = TokenCommand::Create(Box::new(token));
    caller.run(&manager, Command::Token(create)).await?;
    let created = orch::NewToken {
        id: id.to_string(),
        secret,
        context,
    };
    Ok((StatusCode::CREATED, Json(created)))
}

/// A context with today's managers and a new certificate, and the hash of that certificate.
fn issue_context(api: &Api, id: &TokenId) -> Result<(orch::TokenContext, Digest), ApiError> {
    let (member, manager) = api.managing_member()?;
    let state = manager.state();
    let disabled = "the API over TLS is disabled: run \"orchctl api enable\" first";
    let remote = state
        .remote_api()
        .ok_or_else(|| ApiError::bad_request(disabled))?;
    let issued = pki::api::for_token(&remote.ca, id, SystemTime::now())?;
    let managers = remote_api::urls(&state, remote, member.node_address);
    let context = orch::TokenContext {
        host: managers[0].clone(),
        managers,
        ca: remote.ca.certificate_pem.clone(),
        certificate: issued.certificate_pem,
        key: issued.key_pem,
    };
    Ok((context, hash(&issued.der)))
}

/// The cluster does not keep a context's key, so this makes a new one.
async fn replace_context(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
) -> Result<Json<orch::TokenContext>, ApiError> {
    let manager = api.manager()?;
    let id = find_token(&manager.state(), &name)?.id.clone();
    let (context, certificate) = issue_context(&api, &id)?;
    let command = Command::Token(TokenCommand::SetCertificate { id, certificate });
    caller.run(&manager, command).await?;
    Ok(Json(context))
}

/// Certificates have no expiry of their own, so a renewed token's context keeps working.
async fn update(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let manager = api.manager()?;
    let invalid = |error| ApiError::bad_request(format!("invalid token update: {error}"));
    let id = find_token(&manager.state(), &name)?.id.clone();
    let update = convert::decode_update(id, serde_json::from_value(body).map_err(invalid)?, now())?;
    caller
        .run(
            &manager,
            Command::Token(TokenCommand::Update(Box::new(update))),
        )
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
) -> Result<StatusCode, ApiError> {
    let manager = api.manager()?;
    let remove = TokenCommand::Remove(find_token(&manager.state(), &name)?.id.clone());
    caller.run(&manager, Command::Token(remove)).await?;
    Ok(StatusCode::NO_CONTENT)
}
