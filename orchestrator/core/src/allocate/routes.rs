//! Gives each routed port of a service a port of the proxy's gateway.

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::objects::Service;
use crate::store::{Object, Tx};

/// Lower ports of a gateway are the node's own.
const PORTS: RangeInclusive<u16> = 10_000..=u16::MAX;

/// Ports are random, so that a proxy that lags does not find another service at a freed one.
pub(super) fn settle(tx: &mut Tx<'_>, service: &mut Arc<Service>) -> Result<(), String> {
    let wanted = Vec::from_iter(service.spec.options().http.keys().copied());
    if service.endpoint.routes.keys().eq(&wanted) {
        return Ok(());
    }
    let mut routes = service.endpoint.routes.clone();
    routes.retain(|target, _| wanted.contains(target));
    for target in wanted
        .into_iter()
        .filter(|target| !service.endpoint.routes.contains_key(target))
    {
        let offset = tx.random() as usize % PORTS.len();
        let is_free = |port: &u16| {
            !tx.is_gateway_port_taken(*port) && !routes.values().any(|own| own == port)
        };
        let port = PORTS.skip(offset).chain(PORTS).find(is_free);
        routes.insert(
            target,
            port.ok_or("the swarm has too many ports with HTTP routes")?,
        );
    }
    Arc::make_mut(service).endpoint.routes = routes;
    tx.put(Object::Service(Arc::clone(service)));
    Ok(())
}
