//! HTTPS by host name: which service gets a request, and which certificate is due.
//!
//! [`routes`] reads the labels of all services, [`certificates`] and [`renewal`] decide for the
//! leader, [`proxy`] is what a proxy's node is told, [`traefik`] renders that, and [`status`]
//! explains it to users. [`traffic`] counts the responses, and [`names`] follows the DNS records.
//! `bypasses` finds the ways around a route's login.

pub(crate) mod bypasses;
pub mod certificates;
mod middlewares;
pub mod names;
pub mod proxy;
pub mod renewal;
pub mod routes;
pub mod status;
#[cfg(test)]
mod tests;
pub mod traefik;
pub mod traffic;

use crate::objects::Service;
use crate::store::State;

/// Whether routes, certificates or their settings may differ between two states.
pub fn has_changed(before: &State, state: &State) -> bool {
    let is_alike = |old: &Service, new: &Service| {
        old.spec.labels == new.spec.labels && old.endpoint.routes == new.endpoint.routes
    };
    let has_other_routes = || {
        let changes = state
            .changed_services(before)
            .filter(|change| !change.is_alike(is_alike));
        let mut versions = changes.flat_map(|change| change.old.into_iter().chain(change.new));
        versions.any(|service| !service.spec.options().http.is_empty())
    };
    state.http().is_some()
        && (state.changed_http_settings(before).next().is_some()
            || state.changed_certificates(before).next().is_some()
            || has_other_routes())
}
