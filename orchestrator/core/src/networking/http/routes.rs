//! The routes of all services, and the rules for adding one.

use std::collections::BTreeMap;

use super::bypasses;
use crate::base::refusal::ControlError;
use crate::objects::options::http::{
    HttpPort, Location, PREFIX, PROXY, group_prefix, traefik_labels,
};
use crate::objects::token::stack_of;
use crate::objects::{Service, ServiceSpec};
use crate::store::State;

/// The highest priority of a router in `traefik.*` labels. orchd's own routers are above it.
pub const MAX_LABEL_PRIORITY: i64 = u32::MAX as i64;

/// A location, and the port to which it leads.
#[derive(Debug, Clone, Copy)]
pub struct Route<'a> {
    /// The requests.
    pub location: &'a Location,
    /// The service.
    pub service: &'a Service,
    /// The port of its tasks.
    pub port: u16,
    /// The labels of that port.
    pub options: &'a HttpPort,
    /// The names of its middlewares, in order.
    pub middlewares: &'a [String],
}

/// The routes in the labels of all services.
pub fn all(state: &State) -> impl Iterator<Item = Route<'_>> {
    state.routed_services().flat_map(|service| {
        service
            .spec
            .options()
            .http
            .iter()
            .flat_map(move |(port, options)| {
                options.groups.values().flat_map(move |group| {
                    group.locations.iter().map(move |location| Route {
                        location,
                        service,
                        port: *port,
                        options,
                        middlewares: &group.middlewares,
                    })
                })
            })
    })
}

/// The route of each location. Services of one stack may claim the same one, so that a deployment
/// can hand it over in any order. The older service keeps it until its label is removed.
pub fn active(state: &State) -> BTreeMap<&Location, Route<'_>> {
    let mut active = BTreeMap::new();
    for route in all(state) {
        let known = active.entry(route.location).or_insert(route);
        if route.service.meta.created_at < known.service.meta.created_at {
            *known = route;
        }
    }
    active
}

/// The route that gets the requests for a host name or a URL, or else another one of that name.
pub fn find<'a>(state: &'a State, text: &str) -> Option<Route<'a>> {
    let text = text.split_once("://").map_or(text, |(_, rest)| rest);
    let request = Location::parse(text.split(['?', '#']).next()?)?;
    let routes = active(state).into_values();
    routes
        .filter(|route| route.location.host.covers(&request.host))
        .max_by_key(|route| {
            let (is_exact, length) = route.location.rank();
            (is_exact, route.location.covers(&request), length)
        })
}

/// Fails unless a service may have this spec, as far as the proxy is concerned.
pub(crate) fn check(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    check_names(state, spec).map_err(ControlError::FailedPrecondition)?;
    check_middlewares(state, spec).map_err(ControlError::FailedPrecondition)?;
    check_network(state, spec).map_err(ControlError::InvalidArgument)?;
    bypasses::check_new(state, spec)?;
    match state.follows_traefik_labels() {
        true => check_traefik_labels(spec).map_err(ControlError::InvalidArgument),
        false => Ok(()),
    }
}

/// The port to which a spec leads the requests for a location, and whether that expects HTTP/2.
pub(crate) fn destination(spec: &ServiceSpec, request: &Location) -> Option<(u16, bool)> {
    let matching = locations(spec).filter(|own| own.covers(request));
    let best = matching.max_by_key(|own| own.rank())?;
    let mut ports = spec.options().http.iter();
    let (port, options) = ports.find(|(_, options)| options.locations.contains(best))?;
    Some((*port, options.is_h2c))
}

/// The locations of all ports of a spec.
pub(crate) fn locations(spec: &ServiceSpec) -> impl Iterator<Item = &Location> {
    spec.options()
        .http
        .values()
        .flat_map(|port| &port.locations)
}

/// The specs that hold names and middlewares. A failed canary returns to the stable spec without
/// any check, so that one keeps its own.
pub(crate) fn holders(state: &State) -> impl Iterator<Item = &ServiceSpec> {
    let stable = state
        .services()
        .filter_map(|service| service.canary().and(service.previous_spec.as_deref()));
    state
        .routed_services()
        .map(|service| &service.spec)
        .chain(stable)
}

fn check_names(state: &State, spec: &ServiceSpec) -> Result<(), String> {
    if spec.options().http.is_empty() {
        return Ok(());
    }
    let others = holders(state).filter(|holder| holder.name != spec.name);
    let claims =
        others.flat_map(|holder| locations(holder).map(move |location| (holder, location)));
    for (holder, location) in claims {
        let (taken, stack) = (&location.host, stack_of(&holder.labels));
        let overlaps = |own: &&Location| own.host.covers(taken) || taken.covers(&own.host);
        if stack != stack_of(&spec.labels)
            && let Some(own) = locations(spec).find(overlaps)
        {
            // The caller may not be allowed to see the holder.
            return Err(format!(
                "host name {} is taken, and a name belongs to one stack: an operator sees its \
                 service in \"orchctl http ls\"",
                own.host
            ));
        }
    }
    Ok(())
}

fn check_middlewares(state: &State, spec: &ServiceSpec) -> Result<(), String> {
    let exists = |name: &str| {
        state
            .http()
            .is_some_and(|http| http.middlewares.contains_key(name))
    };
    for (port, options) in &spec.options().http {
        for (group, routes) in &options.groups {
            if let Some(name) = routes.middlewares.iter().find(|name| !exists(name)) {
                return Err(format!(
                    "label {}.middlewares: there is no middleware {name:?}; an operator defines \
                     one with \"orchctl http middleware set\"",
                    group_prefix(*port, group)
                ));
            }
        }
    }
    Ok(())
}

/// Whoever is on the proxy's network reaches every routed port, past its middlewares.
fn check_network(state: &State, spec: &ServiceSpec) -> Result<(), String> {
    let Some(network) = state.proxy_network() else {
        return Ok(());
    };
    let is_attached = spec
        .networks()
        .iter()
        .any(|config| config.target == network.id);
    match is_attached && !spec.task.container.options().http_proxy {
        true => Err(format!(
            "network {} is only for containers with the label {PROXY}: a route needs no network",
            network.spec.name
        )),
        false => Ok(()),
    }
}

/// Refuses the labels by which a router could come before orchd's own.
pub(crate) fn check_traefik_labels(spec: &ServiceSpec) -> Result<(), String> {
    for (label, value) in traefik_labels(&spec.labels) {
        let key = label.to_lowercase();
        let is_low = value
            .parse()
            .is_ok_and(|priority: i64| priority <= MAX_LABEL_PRIORITY);
        let obstacle = match Vec::from_iter(key.split('.'))[1..] {
            ["tcp", ..] => "a TCP router comes before all of them; publish a port instead",
            ["http", "routers", _, "priority", ..] if !is_low => "use a priority below 2^32",
            _ => continue,
        };
        return Err(format!(
            "label {label} of service {} could override orch.http names: {obstacle}",
            spec.name
        ));
    }
    Ok(())
}

/// Warnings about routes that get no requests, and about bypasses that are too old to be refused.
pub(crate) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    if spec.options().http.is_empty() {
        return Vec::new();
    }
    if state.proxy_network().is_none() {
        return vec![format!(
            "{PREFIX}* labels have no effect until \"orchctl http enable\""
        )];
    }
    let active = active(state);
    let shadowed = locations(spec).filter_map(|location| {
        let holder = &active.get(location)?.service.spec.name;
        (*holder != spec.name).then(|| {
            format!("service {holder} has {location} too: the older service gets its requests")
        })
    });
    shadowed.chain(bypasses::of(state, spec)).collect()
}

/// Warnings about `traefik.*` labels that the proxy reads, but cannot serve.
pub(crate) fn traefik_warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let is_enabled = traefik_labels(&spec.labels).any(|(label, value)| {
        label.eq_ignore_ascii_case("traefik.enable") && value.eq_ignore_ascii_case("true")
    });
    let network = state
        .proxy_network()
        .filter(|_| is_enabled && state.follows_traefik_labels());
    let Some(network) = network else {
        return Vec::new();
    };
    let elsewhere = traefik_labels(&spec.labels).filter(|(label, value)| {
        label.to_lowercase().ends_with(".entrypoints")
            && !value.split(',').any(|name| name.trim() == "websecure")
    });
    let mut warnings = Vec::from_iter(elsewhere.map(|(label, _)| {
        format!("label {label}: the HTTP proxy serves only the entry point websecure by default")
    }));
    let proxies = state.services_in(Some(&network.id));
    let mut reached = proxies.flat_map(|proxy| proxy.spec.networks());
    if !reached.any(|config| {
        spec.networks()
            .iter()
            .any(|own| own.target == config.target)
    }) {
        warnings.push(format!(
            "service {} has traefik.* labels, but shares no network with the HTTP proxy: add the \
             one of \"http enable --traefik-labels\"",
            spec.name
        ));
    }
    warnings
}
