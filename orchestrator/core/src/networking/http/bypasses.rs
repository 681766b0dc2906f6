//! The ways around a middleware that guards a route, such as a login or an allowlist.
//!
//! A change that opens one is refused. One that a service has already blocks only deployments, so
//! that the service can still be scaled, stopped and rolled back.

use std::collections::BTreeMap;

use crate::base::refusal::ControlError;
use crate::objects::ServiceSpec;
use crate::objects::http::middleware::Middleware;
use crate::objects::net::Protocol;
use crate::objects::options::http::{BALANCER_PROTOCOL, Location, group_prefix};
use crate::store::State;

type Middlewares = BTreeMap<String, Middleware>;

/// A sentence for each bypass of a spec, with its remedy.
pub(crate) fn of(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let none = Middlewares::new();
    find(state.http().map_or(&none, |http| &http.middlewares), spec)
}

/// Fails if a spec has any.
pub(crate) fn check(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    refuse(of(state, spec), &[])
}

/// Fails if a spec has one that its service has neither now nor in its previous spec.
pub(super) fn check_new(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    let service = state.service_by_name(&spec.name).into_iter();
    let specs = service.flat_map(|it| [Some(&it.spec), it.previous_spec.as_deref()]);
    let known = Vec::from_iter(specs.flatten().flat_map(|old| of(state, old)));
    refuse(of(state, spec), &known)
}

/// Fails if a service would get one from these `middlewares`.
pub(crate) fn check_middlewares(
    state: &State,
    middlewares: &Middlewares,
) -> Result<(), ControlError> {
    let mut specs = state.services().map(|service| &service.spec);
    specs.try_for_each(|spec| refuse(find(middlewares, spec), &of(state, spec)))
}

fn refuse(found: Vec<String>, known: &[String]) -> Result<(), ControlError> {
    let new = found.into_iter().find(|bypass| !known.contains(bypass));
    new.map_or(Ok(()), |bypass| {
        Err(ControlError::FailedPrecondition(bypass))
    })
}

fn find(middlewares: &Middlewares, spec: &ServiceSpec) -> Vec<String> {
    let mut found = published_ports(middlewares, spec);
    found.extend(other_names(middlewares, spec));
    found.extend(balancer(middlewares, spec));
    found
}

/// Whether the middleware with this name is a guard.
pub(super) fn is_guard(middlewares: &Middlewares, name: &str) -> bool {
    middlewares.get(name).is_some_and(Middleware::is_guard)
}

/// An address or an allowlist says who may go around the proxy.
fn published_ports(middlewares: &Middlewares, spec: &ServiceSpec) -> Vec<String> {
    let options = spec.options();
    let found = spec.endpoint.ports.iter().filter_map(|port| {
        let mut listed = options.http.get(&port.target)?.middlewares();
        let guard = listed.find(|name| is_guard(middlewares, name))?;
        let is_open = port.protocol == Protocol::Tcp
            && options.endpoint.addresses(port).contains(&None)
            && !options.endpoint.of_port(port).has_own_allowlist;
        is_open.then(|| {
            format!(
                "port {0} of service {1} is published too, so its clients skip the middleware \
                 {guard}: remove it from the ports, publish it on 127.0.0.1, or set \
                 orch.endpoint.publish.{0}/tcp.allow",
                port.target, spec.name
            )
        })
    });
    found.collect()
}

/// A route of a spec.
struct Entry<'a> {
    location: &'a Location,
    port: u16,
    group: &'a str,
    guard: Option<&'a String>,
}

/// Most programs serve a path under every name that leads to their port. A route that names the
/// path itself says that it is meant to be open.
fn other_names(middlewares: &Middlewares, spec: &ServiceSpec) -> Vec<String> {
    let mut entries = Vec::new();
    for (port, options) in &spec.options().http {
        for (group, routes) in &options.groups {
            let mut listed = routes.middlewares.iter();
            let guard = listed.find(|name| is_guard(middlewares, name));
            entries.extend(routes.locations.iter().map(|location| Entry {
                location,
                port: *port,
                group,
                guard,
            }));
        }
    }
    let mut found = Vec::new();
    for guarded in &entries {
        let Some(guard) = guarded.guard else { continue };
        let path = &guarded.location.path;
        let open = entries.iter().filter(|open| {
            open.port == guarded.port
                && open.guard.is_none()
                && open.location.path.len() < path.len()
        });
        for open in open {
            let request = Location {
                host: open.location.host.clone(),
                path: path.clone(),
            };
            let matching = entries.iter().filter(|it| it.location.covers(&request));
            let best = matching.max_by_key(|it| it.location.rank());
            if best.is_some_and(|best| best.location == open.location) {
                found.push(format!(
                    "service {} serves {request} without the middleware {guard}, which guards {}: \
                     add {request} to {}.hosts, or to {}.hosts if it is meant to be open",
                    spec.name,
                    guarded.location,
                    group_prefix(guarded.port, guarded.group),
                    group_prefix(open.port, open.group)
                ));
            }
        }
    }
    found
}

/// What lets a visitor pass as somebody else, if the spec is that of a proxy behind a balancer.
fn balancer(middlewares: &Middlewares, spec: &ServiceSpec) -> Vec<String> {
    let container = &spec.task.container;
    let Some(balancer) = &container.options().http_balancer else {
        return Vec::new();
    };
    if !container.labels.contains_key(BALANCER_PROTOCOL) {
        return vec![
            "say how the load balancer names the visitor: add \"--balancer-protocol headers\" to \
             \"orchctl http enable\" if it terminates TLS and sets X-Forwarded-For, or \
             \"--balancer-protocol proxy\" for the PROXY protocol. Behind one that only passes TCP \
             on, headers would let visitors claim any address"
                .to_owned(),
        ];
    }
    let undecided = middlewares.iter().filter(|(_, middleware)| {
        !balancer.uses_proxy_protocol
            && middleware.kind() == "forwardAuth"
            && !middleware.options().contains_key("trustForwardHeader")
    });
    let sentences = undecided.map(|(name, _)| {
        format!(
            "behind a load balancer with headers, the login server of middleware {name} would see \
             the balancer's address for every visitor: set the middleware with \
             trustForwardHeader=true, or with trustForwardHeader=false if that server ignores \
             addresses"
        )
    });
    sentences.collect()
}
