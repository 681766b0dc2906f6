//! Published ports: no two services have the same one.
//!
//! Automatic ports are given in turn, so that a saved connection does not lead to the next service.
//! The ingress network stores the last one, because changing the cluster object takes a full pass.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::base::ids::ServiceId;
use crate::base::refusal::ControlError;
use crate::objects::net::Protocol;
use crate::objects::service::{PortConfig, PublishMode};
use crate::objects::{Network, Service, ServiceSpec};
use crate::store::{State, Tx};

/// The range of published ports that the cluster chooses.
pub(crate) const AUTOMATIC: RangeInclusive<u16> = 30_000..=32_767;

/// How many ports all services can publish. Each host has 4,096 tables for them (`MAGLEV` of the
/// data plane). A port needs one for each family of its clients, and a second set of them while the
/// tasks of its service change. If there were more, no host could follow any change.
const MOST: usize = 2_048;

/// Refuses ports that a service other than `own` has, and more ports than hosts can publish. In
/// host mode, several services can have the same port: the scheduler puts their tasks on different
/// nodes.
pub fn check_ports(
    state: &State,
    own: Option<&ServiceId>,
    spec: &ServiceSpec,
) -> Result<(), ControlError> {
    let options = &spec.options().endpoint;
    let api = state.remote_api().map(|api| api.port);
    let is_of_api = |port: &PortConfig| port.protocol == Protocol::Tcp && port.published == api;
    if let Some(api) = api.filter(|_| spec.endpoint.ports.iter().any(is_of_api)) {
        return Err(ControlError::invalid(format!(
            "port '{api}' is already in use by the managers' API: see \"orchctl api status\""
        )));
    }
    let wanted = named(&spec.endpoint.ports);
    let publishers = wanted.filter_map(|port| Some((port.protocol, port.published?)));
    let publishers = publishers.flat_map(|(protocol, port)| state.publishers(protocol, port));
    let publishers: BTreeMap<&ServiceId, &Arc<Service>> =
        publishers.map(|service| (&service.id, service)).collect();
    for service in publishers.into_values().filter(|s| Some(&s.id) != own) {
        let other_options = &service.spec.options().endpoint;
        for taken in named(&service.spec.endpoint.ports).chain(named(&service.endpoint.ports)) {
            let both_host = |wanted: &PortConfig| {
                wanted.mode == PublishMode::Host && taken.mode == PublishMode::Host
            };
            let clash =
                spec.endpoint.ports.iter().any(|wanted| {
                    options.clash(wanted, other_options, taken) && !both_host(wanted)
                });
            if clash {
                return Err(in_use(taken, service));
            }
        }
    }
    check_number(state, own, spec.endpoint.ports.len())
}

/// A service that keeps its ports, or gets fewer, is never refused.
fn check_number(state: &State, own: Option<&ServiceId>, wanted: usize) -> Result<(), ControlError> {
    let has = |service: &Service| service.spec.endpoint.ports.len();
    let before = own.and_then(|id| state.service(id));
    if wanted <= before.map_or(0, |service| has(service)) {
        return Ok(());
    }
    let others = state
        .port_counts()
        .iter()
        .filter(|(id, _)| Some(*id) != own);
    let (mut all, mut largest) = (wanted, wanted);
    for ports in others.map(|(_, count)| *count) {
        all += ports;
        largest = largest.max(ports);
    }
    if all + largest > MOST {
        return Err(ControlError::ResourceExhausted(format!(
            "the services would publish {all} ports. The limit is {MOST}, and the ports of the \
             largest service ({largest}) count twice. With --network host, tasks can use any host \
             port"
        )));
    }
    Ok(())
}

fn named(ports: &[PortConfig]) -> impl Iterator<Item = &PortConfig> {
    ports.iter().filter(|p| p.published.is_some())
}

fn in_use(port: &PortConfig, service: &Service) -> ControlError {
    let how = match port.mode {
        PublishMode::Ingress => "an ingress port",
        PublishMode::Host => "a host-published port",
    };
    ControlError::invalid(format!(
        "port '{}' is already in use by service '{}' ({}) as {how}",
        port.published.unwrap_or_default(),
        service.spec.name,
        service.id
    ))
}

/// The ports of a service, all of them with a published port. An earlier choice is kept for the
/// same name, protocol and target. Fails if no port is free.
pub(super) fn settle(tx: &mut Tx<'_>, service: &Service) -> Result<Vec<PortConfig>, String> {
    let mut ports = service.spec.endpoint.ports.iter();
    if ports.all(|port| port.published.is_some()) {
        return Ok(service.spec.endpoint.ports.clone());
    }
    let Some(ingress) = tx.ingress().cloned() else {
        let offset = tx.random() as usize % AUTOMATIC.len();
        return choose(tx, service, &mut AUTOMATIC.clone().nth(offset));
    };
    let mut last_port = ingress.last_port;
    let ports = choose(tx, service, &mut last_port)?;
    if last_port != ingress.last_port {
        tx.put(Network {
            last_port,
            ..Network::clone(&ingress)
        });
    }
    Ok(ports)
}

/// Does the work of [`settle`]. New ports follow the `last` one, which becomes the last of them.
fn choose(
    state: &State,
    service: &Service,
    last: &mut Option<u16>,
) -> Result<Vec<PortConfig>, String> {
    let mut chosen: BTreeSet<(Protocol, u16)> = named(&service.spec.endpoint.ports)
        .filter_map(|port| Some((port.protocol, port.published?)))
        .collect();
    let is_free = |chosen: &BTreeSet<_>, protocol, port| {
        let mut others = state.publishers(protocol, port);
        !chosen.contains(&(protocol, port)) && !others.any(|other| other.id != service.id)
    };
    let keeps = |chosen: &BTreeSet<_>, port: &PortConfig| {
        let number = port.published;
        number.is_none_or(|number| is_free(chosen, port.protocol, number))
    };
    let mut before = service.endpoint.ports.clone();
    let mut ports = Vec::new();
    for wanted in &service.spec.endpoint.ports {
        let mut port = wanted.clone();
        if port.published.is_none() {
            let kept = before
                .iter()
                .position(|b| same_port(b, wanted) && keeps(&chosen, b))
                .and_then(|index| before.remove(index).published);
            let next = last.map_or(0, |last| last.saturating_add(1));
            let free = || {
                let from = |first| first_free(state, &service.id, wanted.protocol, &chosen, first);
                from(next).or_else(|| from(0))
            };
            let number = kept.or_else(free).ok_or_else(|| {
                format!(
                    "no free port to publish {}/{} on: {} to {} are all in use",
                    wanted.target,
                    wanted.protocol,
                    AUTOMATIC.start(),
                    AUTOMATIC.end()
                )
            })?;
            if kept.is_none() {
                *last = Some(number);
            }
            chosen.insert((wanted.protocol, number));
            port.published = Some(number);
        }
        ports.push(port);
    }
    Ok(ports)
}

/// The lowest automatic port from `first` on that no other service than `own` has, that is not
/// `chosen`, and on which neither sshd nor orchd listens.
fn first_free(
    state: &State,
    own: &ServiceId,
    protocol: Protocol,
    chosen: &BTreeSet<(Protocol, u16)>,
    first: u16,
) -> Option<u16> {
    let others = state.ports_in(protocol, AUTOMATIC);
    let others = others.filter(|(_, service)| *service != own);
    let mut taken = others.map(|(port, _)| port).peekable();
    let vital = state.nodes().flat_map(|node| &node.rules.vital_ports);
    let vital = BTreeSet::from_iter(vital.map(|vital| (Protocol::Tcp, vital.port)));
    AUTOMATIC.filter(|port| *port >= first).find(|port| {
        while taken.next_if(|taken| taken < port).is_some() {}
        let key = (protocol, *port);
        taken.peek() != Some(port) && !chosen.contains(&key) && !vital.contains(&key)
    })
}

fn same_port(a: &PortConfig, b: &PortConfig) -> bool {
    a.name == b.name && a.protocol == b.protocol && a.target == b.target
}
