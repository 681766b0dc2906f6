//! `/orch/certificates` and `/orch/http/ca`: the certificates of the HTTP proxy.

use std::collections::BTreeSet;
use std::time::SystemTime;

use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;
use orch_api_types::orch;
use orch_core::control::{HttpCommand, find_file};
use orch_core::networking::http::status;
use orch_core::objects::http::certificate::Issuer;
use orch_core::objects::{Certificate, FileKind, HostName};
use orch_core::store::State as Store;
use orchd_cluster::manager::now;
use orchd_trust::pki;

use super::https::run;
use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::https::Renewals;
use crate::error::ApiError;
use crate::wire::extract::{JsonBody, Params, Path};

pub fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/certificates", get(list))
        .route(
            "/orch/certificates/{name}",
            get(inspect).post(create).delete(remove),
        )
        .route("/orch/certificates/{name}/renew", post(renew))
        .route("/orch/http/ca", get(list_cas))
}

/// A caller with a list of stacks sees the certificates that their routes use.
fn visible<'a>(state: &'a Store, caller: &Caller) -> Vec<&'a Certificate> {
    let all = state.certificates().map(AsRef::as_ref);
    if caller.sees_all() {
        return all.collect();
    }
    let routes = status::routes(state, now()).into_iter();
    let own = routes.filter(|status| caller.scope().has(&status.route.service.spec.labels));
    let used = BTreeSet::from_iter(own.filter_map(|status| Some(&status.certificate?.name)));
    all.filter(|certificate: &&Certificate| used.contains(&certificate.name))
        .collect()
}

fn parse_name(name: &str) -> Result<HostName, ApiError> {
    name.parse::<HostName>().map_err(ApiError::bad_request)
}

async fn list(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<Vec<orch::Certificate>>, ApiError> {
    let state = api.manager()?.state();
    let renewals = Renewals::of(&state, now());
    let shown = visible(&state, &caller).into_iter();
    Ok(Json(
        shown
            .map(|certificate| renewals.render(certificate))
            .collect(),
    ))
}

async fn inspect(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
) -> Result<Json<orch::Certificate>, ApiError> {
    let (state, name) = (api.manager()?.state(), parse_name(&name)?);
    let found = visible(&state, &caller)
        .into_iter()
        .find(|certificate| certificate.name == name);
    let missing = || {
        ApiError::new(
            StatusCode::NOT_FOUND,
            format!("certificate {name} not found"),
        )
    };
    Ok(Json(
        Renewals::of(&state, now()).render(found.ok_or_else(missing)?),
    ))
}

async fn list_cas(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<Vec<orch::HttpCa>>, ApiError> {
    let state = api.manager()?.state();
    let certificates = visible(&state, &caller);
    let is_used = |domain: &str| {
        let mut prefixes = certificates
            .iter()
            .filter_map(|used| used.name.as_str().strip_suffix(domain));
        prefixes.any(|prefix| prefix.is_empty() || prefix.ends_with('.'))
    };
    let all = state
        .http()
        .into_iter()
        .flat_map(|settings| &settings.authorities);
    let shown = all
        .filter(|(domain, _)| caller.sees_all() || is_used(domain))
        .map(|(domain, ca)| orch::HttpCa {
            domain: domain.clone(),
            certificate: ca.chain.clone(),
        });
    Ok(Json(shown.collect()))
}

async fn create(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    let name = parse_name(&name)?;
    let spec: orch::CertificateSpec = serde_json::from_value(body)
        .map_err(|error| ApiError::bad_request(format!("invalid certificate: {error}")))?;
    let issuer = match (spec.issuer.as_deref(), spec.secret.as_deref()) {
        (Some("http"), None) => Issuer::Http,
        (Some("dns"), None) => Issuer::Dns,
        (Some("cluster"), None) => Issuer::Cluster,
        (None, Some(secret)) => check_secret(&api.manager()?.state(), secret, &name)?,
        _ => {
            let message = "a certificate needs either an Issuer (http, dns or cluster) or a Secret";
            return Err(ApiError::bad_request(message));
        }
    };
    run(&api, &caller, HttpCommand::SetCertificate { name, issuer }).await
}

fn check_secret(state: &Store, secret: &str, name: &HostName) -> Result<Issuer, ApiError> {
    let file = find_file(state, FileKind::Secret, secret)?;
    pki::web::read(&file.spec.data.0, name, SystemTime::now())
        .map_err(|cause| ApiError::bad_request(format!("secret {secret}: {cause}")))?;
    Ok(Issuer::Secret(file.spec.name.clone()))
}

async fn renew(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
) -> Result<StatusCode, ApiError> {
    run(
        &api,
        &caller,
        HttpCommand::RenewCertificate(parse_name(&name)?),
    )
    .await
}

async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
    params: Params,
) -> Result<StatusCode, ApiError> {
    let (name, force) = (parse_name(&name)?, params.flag("force"));
    run(
        &api,
        &caller,
        HttpCommand::RemoveCertificate { name, force },
    )
    .await
}
