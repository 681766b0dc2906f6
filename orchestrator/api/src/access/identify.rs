//! Checks the credentials of a request, and notices when they stop being valid.

use std::time::Duration;

use http::{HeaderMap, StatusCode};
use orch_core::base::ids::TokenId;
use orch_core::control::{Actor, Command, TokenCommand, is_use_due};
use orch_core::objects::Token;
use orch_core::objects::token::Role;
use orchd_cluster::manager::now;
use orchd_cluster::rpc::control::Control;

use crate::access::identity::{Identity, Limit};
use crate::access::token::{self, bearer};
use crate::access::ui_login::Signer;
use crate::context::Api;
use crate::error::ApiError;
use crate::secret;
use crate::server::client::{Client, ClientCertificate};

/// A listener, which decides what counts as a credential.
#[derive(Clone)]
pub enum Entrance {
    /// A socket of this host. Whoever can open it has this role.
    Socket(Role),
    /// `--host`, with the token of `--read-token-file`. A client certificate makes an admin.
    Host(Option<token::Token>),
    /// The managers' API over TLS, for the cluster's tokens and their certificates.
    Remote,
    /// `--ui-addr`.
    WebUi,
}

/// What a request comes with.
pub struct Credentials<'a> {
    pub client: Option<Client>,
    pub certificate: Option<&'a ClientCertificate>,
    pub headers: &'a HeaderMap,
}

/// The sender of a request. Fails with 401 if its credentials are missing or invalid.
pub async fn identify(
    api: &Api,
    entrance: &Entrance,
    given: &Credentials<'_>,
) -> Result<Identity, ApiError> {
    let secret = bearer(given.headers).unwrap_or_default();
    match (entrance, given.certificate) {
        (Entrance::Socket(role), _) => {
            let user = given.client.and_then(Client::user).unwrap_or_default();
            Ok(Identity::with_role(format!("uid:{user}"), *role))
        }
        (Entrance::Host(_), Some(certificate)) => {
            let name = format!("certificate:{}", certificate.subject);
            Ok(Identity::with_role(name, Role::Admin))
        }
        (Entrance::Host(Some(known)), None) if known.is(secret) => Ok(Identity {
            limit: Limit::ReadToken,
            ..Identity::with_role("read-token".to_owned(), Role::Viewer)
        }),
        (Entrance::Host(_), None) => Err(unauthorized(token::MISSING)),
        (Entrance::Remote, _) if api.manager()?.state().remote_api().is_none() => {
            Err(ApiError::unavailable("the API over TLS is disabled"))
        }
        (Entrance::Remote, Some(certificate)) => {
            let id = certificate
                .token
                .as_ref()
                .ok_or_else(|| unauthorized(UNKNOWN))?;
            let is_its = |token: &Token| token.certificate == Some(certificate.digest);
            of_token(api, given.client, id, is_its).await
        }
        (Entrance::Remote, None) => {
            let id = token::id_in(secret).ok_or_else(|| unauthorized(token::MISSING))?;
            let is_its = |token: &Token| token.secret == secret::hash(secret.as_bytes());
            of_token(api, given.client, &id, is_its).await
        }
        (Entrance::WebUi, _) => of_browser(api, given.client, secret).await,
    }
}

const UNKNOWN: &str = "the token is unknown or was revoked: see \"orchctl token ls\" on a manager";

fn unauthorized(message: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, message)
}

async fn of_token(
    api: &Api,
    client: Option<Client>,
    id: &TokenId,
    is_its: impl Fn(&Token) -> bool,
) -> Result<Identity, ApiError> {
    let manager = api.manager()?;
    // While a manager replays its log, it has tokens that were revoked long ago.
    manager.manager().resumed().await?;
    let is_known = manager.state().token(id).is_some_and(|token| is_its(token));
    if !is_known && !api.attempts.is_limited(client) {
        // Another manager may have issued it a moment ago.
        manager.catch_up().await;
    }
    let token = manager.state().token(id).filter(|it| is_its(it)).cloned();
    let token = token.ok_or_else(|| unauthorized(UNKNOWN))?;
    if token.is_expired(now()) {
        return Err(unauthorized(format!(
            "the token {} has expired",
            token.name
        )));
    }
    if is_use_due(&token, now()) && api.attempts.may_record_use(id) {
        tokio::spawn(record_use(manager, id.clone()));
    }
    Ok(Identity::of_token(&token))
}

async fn record_use(manager: Control, id: TokenId) {
    let command = Command::Token(TokenCommand::RecordUse(id));
    if let Err(error) = manager.run(Actor::with_role(Role::Admin), command).await {
        tracing::debug!(%error, "the use of a token is not recorded");
    }
}

async fn of_browser(api: &Api, client: Option<Client>, secret: &str) -> Result<Identity, ApiError> {
    let refused = || unauthorized("Log in with `orchctl ui`.");
    if secret.is_empty() {
        return Err(refused());
    }
    let opened = Signer::of(api, false)?.open(secret);
    let (login, end) = opened.filter(|(_, end)| *end > now()).ok_or_else(refused)?;
    let owner = match &login.token {
        Some(id) => of_token(api, client, id, |_| true).await?,
        None => Identity::with_role(String::new(), Role::Admin),
    };
    Ok(Identity {
        name: format!("ui:{}", login.name),
        limit: if login.may_act {
            Limit::None
        } else {
            Limit::ReadOnly
        },
        expires_at: Some(owner.expires_at.map_or(end, |own| own.min(end))),
        ..owner
    })
}

/// A future that ends when a token is revoked, expires, loses a right or gets a new certificate, or
/// its listener is turned off. `None` for a caller without a token.
pub fn revocation(
    api: &Api,
    entrance: &Entrance,
    identity: &Identity,
) -> Option<impl Future<Output = ()> + Send + use<>> {
    let id = identity.actor.token.clone()?;
    let states = api.manager().ok().map(|manager| manager.manager().watch());
    let certificate = states
        .as_ref()
        .and_then(|states| states.borrow().token(&id)?.certificate);
    let (is_remote, rights) = (
        matches!(entrance, Entrance::Remote),
        identity.actor.rights.clone(),
    );
    Some(async move {
        // A node that is no longer a manager would not learn of a revocation.
        let Some(mut states) = states else { return };
        loop {
            let end = {
                let state = states.borrow_and_update();
                let is_served = !is_remote || state.remote_api().is_some();
                match state.token(&id) {
                    Some(token) if token.certificate != certificate => return,
                    Some(token) if is_served && token.rights.includes(&rights) => token.expires_at,
                    Some(_) | None => return,
                }
            };
            let left = end.map_or(Duration::MAX, |end| end.since(now()));
            if left.is_zero()
                || !matches!(
                    tokio::time::timeout(left, states.changed()).await,
                    Ok(Ok(()))
                )
            {
                return;
            }
        }
    })
}
