//! What the web UI shows of HTTP routes and certificates.

use std::collections::BTreeMap;

use orch_api_types::text::{printable, short_list};
use orch_core::http::{certificates, status};
use orch_core::objects::Service;
use orch_core::objects::token::Scope;
use orch_core::store::State;
use orch_core::time::Timestamp;

use crate::redact::mask_error;

/// One warning for each problem, with the names that have it.
pub fn warnings(state: &State, scope: &Scope, now: Timestamp) -> impl Iterator<Item = String> {
    let mut names = BTreeMap::<String, Vec<String>>::new();
    for status in status::routes(state, now) {
        let route = status.route;
        if let Some(problem) = status
            .problem
            .filter(|_| scope.has(&route.service.spec.labels))
        {
            names
                .entry(problem)
                .or_default()
                .push(route.location.to_string());
        }
    }
    if *scope == Scope::Cluster {
        for certificate in certificates::wanted(state) {
            if let Some(problem) = status::certificate_problem(state, certificate, now) {
                names
                    .entry(problem)
                    .or_insert_with(|| vec![certificate.name.to_string()]);
            }
        }
    }
    names.into_iter().map(|(problem, names)| {
        format!(
            "HTTPS for {}: {}",
            short_list(names),
            printable(&mask_error(&problem))
        )
    })
}

pub fn urls(service: &Service) -> Vec<String> {
    let locations = service
        .spec
        .options()
        .http
        .values()
        .flat_map(|port| &port.locations);
    locations
        .map(|location| format!("https://{location}"))
        .collect()
}
