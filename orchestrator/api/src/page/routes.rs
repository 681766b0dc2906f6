//! The HTTP routes, as parts of the web UI's view.

use std::collections::BTreeMap;

use orch_api_types::orch::HttpRoute;
use orch_api_types::text::printable;
use orch_core::store::State;
use orch_core::usage::Reports;
use orchd_cluster::manager::now;
use serde_json::{Value, json};

use super::audience::Audience;
use crate::convert::https;

/// The routes that a login sees.
pub fn visible(state: &State, reports: &Reports, audience: &Audience) -> Vec<HttpRoute> {
    let mut routes = https::routes(state, reports, now(), |service| {
        audience.scope.has(&service.spec.labels)
    });
    for route in &mut routes {
        route.problem = printable(&audience.message(&route.problem));
        route.outage = printable(&route.outage);
    }
    routes
}

/// Why visitors get errors, by the name of the service.
pub fn outages(routes: &[HttpRoute]) -> BTreeMap<&str, &str> {
    let failing = routes.iter().filter(|route| !route.outage.is_empty());
    failing
        .map(|route| (route.service.as_str(), route.outage.as_str()))
        .collect()
}

/// The keys are numbers, because they are sent unescaped, and two routes can have one name.
pub fn parts(state: &State, routes: &[HttpRoute]) -> impl Iterator<Item = (String, Value)> {
    routes.iter().enumerate().map(|(number, route)| {
        let service = state.service_by_name(&route.service);
        let (word, tone) = match route.expires_at {
            _ if service.is_some_and(|service| service.is_off()) => ("stopped", "idle"),
            _ if !route.outage.is_empty() => ("failing", "bad"),
            _ if !route.problem.is_empty() => ("problem", "bad"),
            None => ("pending", "busy"),
            Some(_) => ("active", "good"),
        };
        let mut reasons = vec![route.outage.as_str(), route.problem.as_str()];
        reasons.retain(|reason| !reason.is_empty());
        let part = json!({
            "name": route.name,
            "state": word,
            "tone": tone,
            "why": reasons.join("; "),
            "service": route.service,
            "port": route.port,
            "middlewares": route.middlewares,
            "certificate": route.certificate,
            "expires": route.expires_at,
            "traffic": route.traffic,
        });
        (format!("route/{number}"), part)
    })
}
