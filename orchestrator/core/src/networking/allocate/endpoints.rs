//! How clients find services: virtual addresses and published ports.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{AddressBook, fixed, ports, routes};
use crate::base::ids::{NetworkId, ServiceId};
use crate::base::scope::Scope;
use crate::objects::net::Family;
use crate::objects::service::{EndpointMode, PortConfig, PublishMode, VirtualIp};
use crate::objects::{Service, ServiceSpec};
use crate::store::{Object, State, Tx};

/// For each service that did not get all addresses and ports that it needs, the reason.
pub(super) type Refusals = BTreeMap<ServiceId, String>;

/// Brings the endpoints of services in line with their specs: frees what is no longer wanted first,
/// so that other services can get it in the same pass.
pub(super) fn settle(tx: &mut Tx<'_>, scope: &Scope, book: &mut AddressBook) -> Refusals {
    let services: Vec<Arc<Service>> = scope.services(tx).cloned().collect();
    let mut refusals = Refusals::new();
    let mut settled = Vec::new();
    for mut service in services {
        let wanted = wanted_networks(tx, &service);
        let endpoint = &service.endpoint;
        let mut vips = endpoint.vips.iter();
        let keeps_all = vips.all(|vip| is_kept(vip, &service.spec, &wanted));
        if (endpoint.spec != service.spec.endpoint || !keeps_all)
            && let Err(reason) = renew(tx, Arc::make_mut(&mut service), &wanted, book)
        {
            refusals.insert(service.id.clone(), reason);
        }
        if let Err(reason) = routes::settle(tx, &mut service) {
            refusals.insert(service.id.clone(), reason);
        }
        settled.push((service, wanted));
    }
    // Before any automatic address is chosen.
    for (service, _) in &mut settled {
        if let Err(reason) = fixed::reserve(tx, service, book) {
            refusals.insert(service.id.clone(), reason);
        }
    }
    for (service, wanted) in settled {
        if let Err(reason) = take_vips(tx, Arc::clone(&service), &wanted, book) {
            refusals.insert(service.id.clone(), reason);
        }
    }
    refusals
}

/// Frees the addresses that a service no longer wants, and gives it the ports that it wants now.
fn renew(
    tx: &mut Tx<'_>,
    service: &mut Service,
    wanted: &[NetworkId],
    book: &mut AddressBook,
) -> Result<(), String> {
    let old = service.endpoint.clone();
    free_vips(service, wanted, book);
    let mut outcome = Ok(());
    if service.endpoint.spec != service.spec.endpoint {
        outcome = ports::settle(tx, service).map(|ports| {
            service.endpoint.ports = ports;
            service.endpoint.spec = service.spec.endpoint.clone();
        });
    }
    if service.endpoint != old {
        tx.put(service.clone());
    }
    outcome
}

/// The networks in which a service has a virtual address: those that it names. A service that names
/// none but publishes ports has one in the ingress network, by which other programs find it.
fn wanted_networks(state: &State, service: &Service) -> Vec<NetworkId> {
    let spec = &service.spec;
    if spec.is_on_host() || spec.endpoint.mode == EndpointMode::DnsRoundRobin {
        return Vec::new();
    }
    if !spec.networks().is_empty() {
        let named = spec.networks().iter();
        return named.map(|network| network.target.clone()).collect();
    }
    let is_published = |port: &PortConfig| port.mode == PublishMode::Ingress;
    let ingress = state.ingress().into_iter();
    match spec.endpoint.ports.iter().any(is_published) {
        true => ingress.map(|network| network.id.clone()).collect(),
        false => Vec::new(),
    }
}

/// An address that is no longer fixed is freed too, because another service may be about to get it.
fn is_kept(vip: &VirtualIp, spec: &ServiceSpec, wanted: &[NetworkId]) -> bool {
    let address = vip.address.addr();
    match spec.task.fixed_address(&vip.network, Family::of(address)) {
        Some(fixed) => vip.is_fixed && fixed == address,
        None => !vip.is_fixed && wanted.contains(&vip.network),
    }
}

fn free_vips(service: &mut Service, wanted: &[NetworkId], book: &mut AddressBook) {
    service.endpoint.vips.retain(|vip| {
        let keep = is_kept(vip, &service.spec, wanted);
        if !keep {
            book.release(&vip.network, vip.address.addr());
        }
        keep
    });
}

fn take_vips(
    tx: &mut Tx<'_>,
    mut service: Arc<Service>,
    wanted: &[NetworkId],
    book: &mut AddressBook,
) -> Result<(), String> {
    for id in wanted {
        let network = tx
            .network(id)
            .ok_or_else(|| format!("network {id} not found"))?;
        let mut network = Arc::clone(network);
        for family in network.families() {
            let mut vips = service.endpoint.vips.iter();
            if vips.any(|vip| vip.network == *id && Family::of(vip.address.addr()) == family)
                || service.spec.task.fixed_address(id, family).is_some()
            {
                continue;
            }
            let address = book
                .take_next(Arc::make_mut(&mut network), family)
                .map_err(|error| error.explain(tx, id))?;
            tx.put(Object::Network(Arc::clone(&network)));
            Arc::make_mut(&mut service).endpoint.vips.push(VirtualIp {
                network: id.clone(),
                address,
                is_fixed: false,
            });
            tx.put(Object::Service(Arc::clone(&service)));
        }
    }
    Ok(())
}
