//! The HTTP routes, as parts of the web UI's view.

use orch_api_types::text::printable;
use orch_core::objects::token::Scope;
use orch_core::store::State;
use orchd_cluster::manager::now;
use serde_json::{Value, json};

use crate::convert::https;
use crate::redact::mask_error;

/// The keys are numbers, because they are sent unescaped, and two routes can have one name.
pub fn parts(state: &State, scope: &Scope) -> impl Iterator<Item = (String, Value)> {
    let routes = https::routes(state, now(), |service| scope.has(&service.spec.labels));
    routes.into_iter().enumerate().map(|(number, route)| {
        let (word, tone) = match route.expires_at {
            _ if !route.problem.is_empty() => ("problem", "bad"),
            None => ("pending", "busy"),
            Some(_) => ("active", "good"),
        };
        let part = json!({
            "name": route.name,
            "state": word,
            "tone": tone,
            "why": printable(&mask_error(&route.problem)),
            "service": route.service,
            "port": route.port,
            "middlewares": route.middlewares,
            "certificate": route.certificate,
            "expires": route.expires_at,
        });
        (format!("route/{number}"), part)
    })
}
