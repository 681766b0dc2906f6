//! The one layer in front of the API and the web UI: it identifies the caller, checks its role
//! against the table of routes, limits what it gets to see, and writes the audit log.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use http::header::{AUTHORIZATION, RETRY_AFTER, UPGRADE, USER_AGENT, WWW_AUTHENTICATE};
use http::{Method, Request, StatusCode};
use orch_api_types::orch::AuditRecord;
use orch_api_types::release::{Mismatch, Release, needs_same_release};
use orch_api_types::web_ui::{ACTIONS_PREFIX, READ_ONLY_PREFIX};
use orch_core::control::{find_container, find_service, task_name};
use tokio_util::task::AbortOnDropHandle;
use tower::ServiceExt as _;

use crate::access::caller::Caller;
use crate::access::identify::{Credentials, Entrance, identify, revocation};
use crate::access::table::{self, Effect, Match, Target};
use crate::access::{fields, target};
use crate::audit::{AuditLog, Outcome};
use crate::context::Api;
use crate::error::{ApiError, RefusedFields};
use crate::server::client::Client;
use crate::server::connections::UnderWay;

/// Lets a request that has revoked its own token get its response.
const REVOCATION_DELAY: Duration = Duration::from_millis(250);
/// Delay of each response to a client that keeps failing to log in.
const FAILURE_DELAY: Duration = Duration::from_secs(1);

struct Gate {
    api: Api,
    entrance: Entrance,
    surface: Surface,
    routes: Router,
}

/// What is behind a gate.
#[derive(Clone, Copy)]
enum Surface {
    Api,
    WebUi,
    /// The web UI at a listener of the API.
    ForwardedUi {
        may_act: bool,
    },
}

/// Puts the gate in front of `routes`. It comes before the routing, because it rewrites paths.
pub fn guard(api: Api, entrance: Entrance, routes: Router) -> Router {
    let surface = match entrance {
        Entrance::WebUi => Surface::WebUi,
        Entrance::Socket(_) | Entrance::Host(_) | Entrance::Remote => Surface::Api,
    };
    Gate {
        api,
        entrance,
        surface,
        routes,
    }
    .into_router()
}

/// Like [`guard`] for the API, and also serves the routes `ui` to `orchctl ui --forward`.
pub fn guard_with_ui(api: &Api, entrance: &Entrance, routes: Router, ui: &Router) -> Router {
    let forwarded = |may_act| Gate {
        api: api.clone(),
        entrance: entrance.clone(),
        surface: Surface::ForwardedUi { may_act },
        routes: ui.clone(),
    };
    guard(api.clone(), entrance.clone(), routes)
        .nest_service(READ_ONLY_PREFIX, forwarded(false).into_router())
        .nest_service(ACTIONS_PREFIX, forwarded(true).into_router())
}

async fn pass(State(gate): State<Arc<Gate>>, request: Request<Body>) -> Response {
    let (mut head, body) = request.into_parts();
    let under_way = head.extensions.get::<UnderWay>().cloned();
    let client = under_way.as_ref().map(UnderWay::peer);
    let credentials = Credentials {
        client,
        certificate: under_way.as_ref().and_then(UnderWay::certificate),
        headers: &head.headers,
    };
    let caller = match identify(&gate.api, &gate.entrance, &credentials).await {
        Ok(identity) => Caller::new(match gate.surface {
            Surface::ForwardedUi { may_act } => identity.forwarded(may_act),
            Surface::Api | Surface::WebUi => identity,
        }),
        Err(error) => return gate.reject(error, client).await,
    };
    if let Some(under_way) = &under_way {
        gate.admit(&caller, under_way);
    }
    head.headers.remove(AUTHORIZATION);
    head.extensions.insert(caller.clone());
    let found = match gate.surface {
        Surface::Api => table::find(table::api(), &head.method, head.uri.path()),
        Surface::WebUi | Surface::ForwardedUi { .. } => {
            table::find(table::web_ui(), &head.method, head.uri.path())
        }
    };
    let mut entry = Entry {
        api: &gate.api,
        caller: &caller,
        found: found.as_ref(),
        request: (head.method.clone(), head.uri.clone()),
        client,
        response: None,
    };
    let responded = gate.respond(&caller, found.as_ref(), Request::from_parts(head, body));
    let response = responded.await.into_response();
    entry.response = Some((response.status(), response.extensions().get().cloned()));
    response
}

impl Gate {
    fn into_router(self) -> Router {
        Router::new().fallback(pass).with_state(Arc::new(self))
    }

    /// Responds to a request without valid credentials.
    async fn reject(&self, error: ApiError, client: Option<Client>) -> Response {
        if error.status() != StatusCode::UNAUTHORIZED {
            return error.into_response();
        }
        if self.api.attempts.fail(client) {
            self.api.audit.login(None, client);
        } else {
            tokio::time::sleep(FAILURE_DELAY).await;
            // A browser has to learn that it is logged out.
            if !matches!(self.entrance, Entrance::WebUi) {
                let message = format!("too many failed logins from this address: {error}");
                let error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, message);
                return ([(RETRY_AFTER, "60")], error).into_response();
            }
        }
        ([(WWW_AUTHENTICATE, "Bearer")], error).into_response()
    }

    /// Records a login, and ends the request's connection when its token ends or loses a right.
    fn admit(&self, caller: &Caller, under_way: &UnderWay) {
        let (identity, client) = (caller.identity(), Some(under_way.peer()));
        if matches!(self.entrance, Entrance::Host(_) | Entrance::Remote)
            && self.api.attempts.is_login(&identity.name, client)
        {
            self.api
                .audit
                .login(Some((&identity.name, identity.role())), client);
        }
        if let Some(revoked) = revocation(&self.api, &self.entrance, identity) {
            let connection = under_way.connection();
            under_way.keep(AbortOnDropHandle::new(tokio::spawn(async move {
                revoked.await;
                tokio::time::sleep(REVOCATION_DELAY).await;
                connection.disconnect();
            })));
        }
    }

    async fn respond(
        &self,
        caller: &Caller,
        found: Option<&Match>,
        mut request: Request<Body>,
    ) -> Result<Response, ApiError> {
        match self.surface {
            Surface::Api => check_release(&request)?,
            Surface::ForwardedUi { may_act } => caller.identity().check_ui_login(may_act)?,
            Surface::WebUi => {}
        }
        let route = found.map(|found| found.route);
        // After an upgrade, nothing on the connection is checked.
        let is_tunnel = request.headers().contains_key(UPGRADE)
            && !caller.may_use_engine()
            && route.is_none_or(|route| route.effect != Effect::Shell);
        let tunnel = || is_tunnel.then(|| "with Upgrade needs the role operator".to_owned());
        if let Some(objection) = caller.identity().objection(route).or_else(tunnel) {
            let (method, path) = (request.method(), request.uri().path());
            return Err(ApiError::forbidden(format!("{method} {path} {objection}")));
        }
        if let Some(found) = found {
            request = target::confine(&self.api, caller, found, request).await?;
        }
        let Ok(response) = self.routes.clone().oneshot(request).await;
        let is_limited = |(_, full): &(_, _)| !caller.identity().role().includes(*full);
        Ok(
            match route.and_then(|route| route.fields).filter(is_limited) {
                Some((kind, _)) => fields::keep_listed(kind, response),
                None => response,
            },
        )
    }
}

/// Stops an `orchctl` of another release. Older ones pass over some responses with the statuses
/// 400, 403, 404 and 409, so the refusal has none of these.
fn check_release(request: &Request<Body>) -> Result<(), ApiError> {
    let agent = request.headers().get(USER_AGENT);
    let orchctl = agent.and_then(|agent| Release::of_program("orchctl", agent.to_str().ok()?));
    if let Some(mismatch) = orchctl.and_then(|orchctl| Mismatch::between(orchctl, Release::OWN))
        && needs_same_release(request.method().as_str(), request.uri().path())
    {
        let message = mismatch.to_string();
        return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, message));
    }
    Ok(())
}

/// A request's line in the audit log. It is written when this is dropped, so also if the client
/// leaves before the response.
struct Entry<'a> {
    api: &'a Api,
    caller: &'a Caller,
    found: Option<&'a Match>,
    request: (Method, http::Uri),
    client: Option<Client>,
    response: Option<(StatusCode, Option<RefusedFields>)>,
}

impl Entry<'_> {
    fn effect(&self) -> Effect {
        match self.found {
            Some(found) => found.route.effect,
            None if self.request.0.is_safe() => Effect::Read,
            None => Effect::Change,
        }
    }

    fn outcome(&self) -> Outcome {
        match &self.response {
            Some((StatusCode::FORBIDDEN, _) | (_, Some(_))) => Outcome::Refused,
            Some((status, _)) if status.as_u16() >= 400 => Outcome::Failed,
            Some(_) => Outcome::Ok,
            // A shell without an upgrade takes the connection over, and never returns.
            None if self.effect() == Effect::Shell => Outcome::Ok,
            None => Outcome::Interrupted,
        }
    }

    /// The object in the path. A task's container gets the task's name, and a service its own.
    fn object(&self) -> String {
        let Some(found) = self.found else {
            return self.request.1.path().to_owned();
        };
        let name = found.name();
        let container = match found.route.target {
            Some(Target::Container) => Some(&*name),
            Some(Target::Exec) => name.get(64..),
            Some(_) | None => None,
        };
        let state = self.api.manager().ok().map(|manager| manager.state());
        let task = state
            .as_ref()
            .zip(container)
            .and_then(|(state, container)| {
                Some(task_name(state, find_container(state, container)?.task))
            });
        let service = state
            .filter(|_| found.route.target == Some(Target::Service))
            .and_then(|state| Some(find_service(&state, &name).ok()?.spec.name.clone()));
        task.or(service).unwrap_or_else(|| name.into_owned())
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let outcome = self.outcome();
        if self.effect() == Effect::Read && outcome != Outcome::Refused {
            return;
        }
        let (identity, change) = (
            self.caller.identity(),
            std::mem::take(&mut *self.caller.change()),
        );
        if change.is_without_effect && outcome == Outcome::Ok {
            return;
        }
        let (status, refused) = self.response.take().unzip();
        let action = self.found.map(|found| found.route.action);
        let record = AuditRecord {
            action: change
                .action
                .or(action)
                .unwrap_or(self.request.0.as_str())
                .to_owned(),
            object: match change.objects.is_empty() {
                true => self.object(),
                false => change.objects.join(","),
            },
            fields: refused.flatten().map_or(change.fields, |fields| fields.0),
            status: status.map(|status| status.as_u16()),
            ..AuditLog::record_of(Some((&identity.name, identity.role())), self.client)
        };
        if change.parts.is_empty() || outcome != Outcome::Ok {
            return self.api.audit.add(record, outcome);
        }
        for part in change.parts {
            let record = AuditRecord {
                action: part.action.unwrap_or_default().to_owned(),
                object: part.objects.join(","),
                fields: part.fields,
                ..record.clone()
            };
            self.api.audit.add(record, outcome);
        }
    }
}
