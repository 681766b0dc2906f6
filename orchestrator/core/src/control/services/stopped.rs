//! Stops a service without a change of its spec, and lets it run again.

use crate::base::ids::ServiceId;
use crate::control::Command;
use crate::objects::{Service, ServiceSpec};
use crate::store::{State, Tx};

/// Leaves a service without tasks until it [resumes](resume).
pub(crate) fn stop(tx: &mut Tx<'_>, id: &ServiceId) {
    if let Some(service) = tx.service(id).filter(|service| !service.is_stopped) {
        tx.put(Service {
            is_stopped: true,
            ..Service::clone(service)
        });
    }
}

/// Ends the stop of a service. A spec that it has got meanwhile is monitored like any other update.
pub(crate) fn resume(tx: &mut Tx<'_>, id: &ServiceId) {
    let Some(stopped) = tx.service(id).filter(|service| service.is_stopped) else {
        return;
    };
    let mut service = Service::clone(stopped);
    service.is_stopped = false;
    service
        .update_status
        .take_if(|status| !status.is_in_progress() && status.canary.is_none());
    super::trial::monitor(tx, &mut service);
    tx.put(service);
}

/// The service whose stop a command for single objects ends.
pub(crate) fn resumed_by(state: &State, command: &Command) -> Option<ServiceId> {
    if let Command::UpdateService { id, spec, .. } = command {
        return (!stays_stopped(state.service(id)?, spec)).then(|| id.clone());
    }
    if let Command::RollbackService { id, .. } | Command::RunService(id) = command {
        return Some(id.clone());
    }
    None
}

/// Whether a service is stopped, and stays so after an update that concerns none of its tasks. An
/// update that changes nothing starts it, because `service scale` to the same number is one.
pub fn stays_stopped(service: &Service, spec: &ServiceSpec) -> bool {
    let old = &service.spec;
    service.is_stopped && spec != old && spec.mode == old.mode && spec.task.is_equivalent(&old.task)
}
