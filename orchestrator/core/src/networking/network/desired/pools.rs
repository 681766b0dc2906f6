//! Chooses the backends of pools.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use crate::networking::network::{Backend, Canary, Family, Pool, Vni};
use crate::objects::{EndpointOptions, Service, Task};
use crate::store::State;

/// Number of tasks that take the clients of a retired address.
const SIBLINGS: usize = 8;

/// The pool of a service's `serving` tasks. `backend` says how the frontend reaches a task.
pub(super) fn pool(
    state: &State,
    service: &Service,
    options: &EndpointOptions,
    serving: &[&Arc<Task>],
    backend: impl Fn(&Task) -> Option<Backend>,
) -> Pool {
    let canary = service.spec.options().canary_percent.map(|percent| {
        let canaries = serving.iter().filter(|task| task.is_canary);
        let backends = canaries.filter_map(|task| backend(task)).collect();
        Canary { percent, backends }
    });
    let group = state.sleep_group_of(service);
    let has_just_woken = group.is_some_and(|group| group.woke_at.is_some());
    Pool {
        service: service.spec.name.clone(),
        backends: serving.iter().filter_map(|task| backend(task)).collect(),
        affinity: options.affinity,
        balance: options.balance,
        canary: canary.filter(|canary| !canary.backends.is_empty()),
        direct_return: options.direct_return,
        linux_timers: !options.short_timers,
        holds: state.sleep_phase(service).holds() || (has_just_woken && !serving.is_empty()),
        ..Pool::default()
    }
}

/// The tasks that take the clients of the retired `address`: only some tasks of a large service,
/// and not the same ones for every address.
pub(super) fn siblings(living: &[(Vni, IpAddr)], vni: Vni, address: IpAddr) -> BTreeSet<Backend> {
    let near = living
        .iter()
        .filter(|(at, other)| *at == vni && Family::of(*other) == Family::of(address));
    let (before, behind): (Vec<_>, Vec<_>) = near.partition(|(_, other)| *other < address);
    let backend = |(vni, address): &(Vni, IpAddr)| Backend {
        vni: *vni,
        address: *address,
        port: None,
    };
    let around = behind.into_iter().chain(before);
    around.take(SIBLINGS).map(backend).collect()
}
