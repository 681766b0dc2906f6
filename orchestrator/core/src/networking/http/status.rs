//! What users are told about routes and certificates: in lists, `why`, the web UI and metrics.

use std::time::Duration;

use super::certificates::{by_host, source};
use super::routes::{self, Route};
use crate::base::time::Timestamp;
use crate::networking::network::{is_on_down_node, translates_ipv6};
use crate::objects::http::certificate::Issuer;
use crate::objects::{Certificate, HostName, Service};
use crate::store::State;

/// How long before its expiry a certificate from a secret is a problem, at most.
const NOTICE: Duration = Duration::from_secs(14 * 86_400);

/// A route with its certificate.
#[derive(Debug)]
pub struct RouteStatus<'a> {
    /// The route.
    pub route: Route<'a>,
    /// Its certificate, which may not be issued yet.
    pub certificate: Option<&'a Certificate>,
    /// Why clients get an error or a warning, or soon will. The service's own tasks do not count.
    pub problem: Option<String>,
}

/// All routes, in the order of their locations.
pub fn routes(state: &State, now: Timestamp) -> Vec<RouteStatus<'_>> {
    let (active, certificates) = (routes::active(state), by_host(state));
    let (of_proxy, is_offloaded) = (proxy_problem(state), is_tls_offloaded(state));
    let mut all = Vec::from_iter(routes::all(state).map(|route| {
        let host = &route.location.host;
        let certificate = certificates.get(host).copied().flatten();
        let holder = active
            .get(route.location)
            .filter(|active| active.service.id != route.service.id);
        let shadowed =
            holder.map(|active| format!("service {} gets its requests", active.service.spec.name));
        let problem = of_proxy
            .map(str::to_owned)
            .or(shadowed)
            .or_else(|| match certificate {
                Some(certificate) => certificate_problem(state, certificate, now)
                    .or_else(|| name_problem(certificate)),
                None if is_offloaded => None,
                None => lack_of_certificate(state, host),
            });
        RouteStatus {
            route,
            certificate,
            problem,
        }
    }));
    all.sort_by_key(|status| status.route.location);
    all
}

/// Why no request is served at all.
pub fn proxy_problem(state: &State) -> Option<&'static str> {
    let Some(network) = state.proxy_network() else {
        return Some("the proxy is not enabled: run \"orchctl http enable\"");
    };
    let is_served = state.tasks_in(&network.id).any(|task| task.is_serving());
    (!is_served).then_some("no task of the proxy is running: see \"orchctl why orch-http\"")
}

fn proxies(state: &State) -> impl Iterator<Item = &Service> {
    let network = state.proxy_network().into_iter();
    network
        .flat_map(|network| state.services_in(Some(&network.id)))
        .map(AsRef::as_ref)
}

/// Whether a load balancer terminates TLS, so that routes need no certificates.
pub fn is_tls_offloaded(state: &State) -> bool {
    proxies(state)
        .filter_map(|proxy| proxy.spec.task.container.options().http_balancer.as_ref())
        .any(|balancer| balancer.sends_plain_http)
}

/// Whether tasks of the proxy are older than the IPv6 range of its network.
pub fn needs_new_tasks(state: &State) -> bool {
    let Some(network) = state.proxy_network().filter(|network| network.spec.ipv6) else {
        return false;
    };
    state
        .tasks_in(&network.id)
        .filter(|task| task.is_serving() && !is_on_down_node(task, state))
        .flat_map(|task| &task.attachments)
        .filter(|attachment| attachment.network == network.id)
        .any(|attachment| {
            attachment
                .addresses
                .iter()
                .all(|address| address.addr().is_ipv4())
        })
}

/// Why the proxy does not see the addresses of IPv6 clients, and what to do.
pub fn ipv6_problem(state: &State) -> Option<String> {
    let network = &state.proxy_network()?.spec;
    let remedy = if !network.ipv6 && network.mtu.is_some_and(|mtu| mtu < 1280) {
        "Its network needs an MTU of at least 1280"
    } else if !network.ipv6 || needs_new_tasks(state) {
        "Run \"orchctl http enable\", which replaces the proxies one by one"
    } else if proxies(state).any(|proxy| translates_ipv6(state, proxy)) {
        "Do not disable IPv6 in its tasks, and encrypt orch-http if another of its networks is"
    } else {
        return None;
    };
    Some(format!(
        "the proxy sees a node's address for each IPv6 client, so all of them pass an allowlist \
         that includes the nodes. {remedy}"
    ))
}

/// What is wrong with a certificate. Waiting for the first attempt is not a problem.
pub fn certificate_problem(
    state: &State,
    certificate: &Certificate,
    now: Timestamp,
) -> Option<String> {
    let cause = match source(state, &certificate.issuer) {
        Ok(source) => {
            let failure = certificate
                .failure
                .as_ref()
                .filter(|failure| failure.source == source);
            failure.map(|failure| failure.message.clone())
        }
        Err(missing) => Some(missing),
    };
    let Some(issued) = &certificate.issued else {
        return cause.map(|cause| format!("no certificate yet: {cause}"));
    };
    let expiry = issued.leaf.not_after;
    let notice = NOTICE.min(expiry.since(issued.leaf.not_before) / 4);
    let cause = match (cause, issued.renew_at) {
        (Some(cause), _) => cause,
        (None, None) if expiry.before(notice) <= now => "update its secret".to_owned(),
        (None, Some(_)) if expiry <= now => "its renewal is pending".to_owned(),
        (None, _) => return None,
    };
    let verb = if expiry <= now { "expired" } else { "expires" };
    Some(format!(
        "the certificate {verb} at {} and is not renewed: {cause}",
        expiry.to_utc_text()
    ))
}

fn name_problem(certificate: &Certificate) -> Option<String> {
    let check = certificate.issued.as_ref()?.name_check.as_ref()?;
    let (fault, name) = (check.fault.as_ref()?, &certificate.name);
    (certificate.issuer == Issuer::Http).then(|| {
        format!(
            "the name leads elsewhere now: {fault}. Correct its DNS record, or run \"orchctl \
             certificate renew {name}\" if it is right"
        )
    })
}

fn lack_of_certificate(state: &State, host: &HostName) -> Option<String> {
    let create = format!("\"orchctl certificate create '{host}'\"");
    if host.is_wildcard() {
        return Some(format!(
            "a wildcard gets no automatic certificate: run {create} with --issuer dns, \
             --issuer cluster or --secret"
        ));
    }
    state.http()?.acme.is_none().then(|| {
        format!(
            "no certificate: run \"orchctl http enable --acme-email ADDRESS\", or {create} with \
             --issuer cluster or --secret"
        )
    })
}
