//! Gives each routed port of a service a port of the proxy's gateway.

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::networking::http::routes::{active, all};
use crate::objects::Service;
use crate::objects::task::TaskOwner;
use crate::store::{Object, State, Tx};

/// Lower ports of a gateway are the node's own.
const PORTS: RangeInclusive<u16> = 10_000..=u16::MAX;

/// Ports are random, so that a proxy that lags does not find another service at a freed one.
pub(super) fn settle(tx: &mut Tx<'_>, service: &mut Arc<Service>) -> Result<(), String> {
    let wanted = Vec::from_iter(service.spec.options().http.keys().copied());
    if service.endpoint.routes.keys().eq(&wanted) {
        return Ok(());
    }
    let mut routes = service.endpoint.routes.clone();
    // A route that moves to another port keeps its frontend, so the proxy misses no request.
    let gone = Vec::from_iter(
        routes
            .keys()
            .copied()
            .filter(|target| !wanted.contains(target)),
    );
    if let [moved] = gone[..]
        && routes.len() == wanted.len()
        && let Some(target) = wanted.iter().find(|target| !routes.contains_key(target))
        && has_moved(tx, service, moved, *target)
    {
        routes.insert(*target, routes[&moved]);
    }
    routes.retain(|target, _| wanted.contains(target));
    for target in wanted {
        if routes.contains_key(&target) {
            continue;
        }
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

/// Passes the frontends of a service that is about to be removed to those that wait for its routes,
/// as after a rename. The proxy then misses no request while it reloads.
pub(crate) fn hand_over(tx: &mut Tx<'_>, leaving: &Service) {
    for (port, frontend) in &leaving.endpoint.routes {
        if let Some((mut successor, target)) = successor_of(tx, leaving, *port) {
            successor.endpoint.routes.insert(target, *frontend);
            tx.put(successor);
        }
    }
}

/// Another service with its port, if that has the same routes and gets no requests yet.
fn successor_of(state: &State, leaving: &Service, port: u16) -> Option<(Service, u16)> {
    let locations = &leaving.spec.options().http.get(&port)?.locations;
    let rival = all(state)
        .filter(|route| route.service.id != leaving.id && route.options.locations == *locations)
        .min_by_key(|route| route.service.meta.created_at)?;
    let is_waiting = active(state).get(rival.location)?.service.id == leaving.id;
    is_waiting.then(|| (rival.service.clone(), rival.port))
}

/// Whether the requests for one port now go to another. After a rollback, only the tasks show that.
fn has_moved(tx: &Tx<'_>, service: &Service, from: u16, to: u16) -> bool {
    let locations = &service.spec.options().http[&to].locations;
    let of_tasks = tx
        .tasks_of(Some(&service.id))
        .filter_map(|task| match &task.owner {
            TaskOwner::Service { labels, .. } => Some(labels.options()),
            TaskOwner::Attachment { .. } => None,
        });
    let earlier = of_tasks.chain(service.previous_spec.iter().map(|spec| spec.options()));
    earlier
        .filter_map(|options| options.http.get(&from))
        .any(|old| !old.locations.is_disjoint(locations))
}
