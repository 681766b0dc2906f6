//! The frontends by which the HTTP proxy reaches services, whatever their networks.

use std::sync::Arc;
use std::time::Duration;

use super::View;
use super::pools::pool;
use crate::networking::network::{Backend, Frontend, Pool};
use crate::objects::options::endpoint::DRAIN;
use crate::objects::{Service, Task};
use crate::store::State;

/// The default drain timeout of a routed service. The proxy has to reload, and requests to end.
const ROUTED_DRAIN: Duration = Duration::from_secs(30);

impl View<'_> {
    /// Each frontend of a service, with the port of its tasks.
    pub(super) fn routes(&self, service: &Service) -> Vec<(Frontend, u16)> {
        let frontend = |(target, port): (&u16, &u16)| {
            Some((self.state.proxy_gateway()?.frontend(*port), *target))
        };
        service
            .endpoint
            .routes
            .iter()
            .filter_map(frontend)
            .collect()
    }

    /// The backends are those that a published port would have.
    pub(super) fn add_routes(&mut self, service: &Service, serving: &[&Arc<Task>]) {
        for (frontend, target) in self.routes(service) {
            let family = self.families(service).first().copied();
            let backend = |task: &Task| {
                let (vni, address) = self.first_address(task, family?)?;
                Some(Backend {
                    vni,
                    address,
                    port: Some(service.routed_port_of(task, target)),
                })
            };
            let options = &service.spec.options().endpoint;
            let pool = Pool {
                prefer: options.prefer.clone(),
                ..pool(self.state, service, options, serving, backend)
            };
            self.out.frontends.insert(frontend, pool);
        }
    }
}

/// The drain timeout of a service's tasks. While no other task serves, a longer one would only
/// prolong the outage.
pub(super) fn drain_of(state: &State, service: &Service) -> Duration {
    let is_extended = !service.endpoint.routes.is_empty()
        && !service.spec.labels.contains_key(DRAIN)
        && state
            .tasks_of(Some(&service.id))
            .any(|task| task.is_serving());
    match is_extended {
        true => ROUTED_DRAIN,
        false => service.spec.options().endpoint.drain,
    }
}
