//! What a node must ask its tasks, besides their health checks.

use std::collections::BTreeSet;

use crate::base::ids::TaskId;
use crate::objects::Task;
use crate::objects::options::primary::PrimaryCheck;
use crate::store::State;
use crate::tasks::sidecars::shares_network;
use crate::tasks::task_state::TaskState;

pub(super) fn primary_check(state: &State, task: &Task) -> Option<(TaskId, PrimaryCheck)> {
    let options = state.service(task.service()?)?.spec.options();
    let check = options.endpoint.primary.clone()?;
    Some((task.id.clone(), check))
}

/// A standby need not listen, so a service with a primary check awaits no port. Nor does one
/// whose sidecar may be the one that listens, because that waits for it.
pub(super) fn awaited_ports(state: &State, task: &Task) -> Option<(TaskId, BTreeSet<u16>)> {
    let service = state.service(task.service()?)?;
    let options = service.spec.options();
    let is_awaited = service.spec.is_routed()
        && options.endpoint.primary.is_none()
        && task.status.state < TaskState::Running
        && !shares_network(state, service);
    let mut ports = BTreeSet::from_iter(
        options
            .http
            .keys()
            .map(|port| service.routed_port_of(task, *port)),
    );
    if let Some(stable) = service.stable_spec()
        && service.is_stable(task)
    {
        ports.retain(|port| stable.options().http.contains_key(port));
    }
    is_awaited.then(|| (task.id.clone(), ports))
}
