//! Measures a manager's time for changes of one small service, while many tasks of other services
//! run on simulated hosts.

use std::time::Duration;

use orch_core::base::ids::ServiceId;
use orch_core::control::{self, ControlError};
use orch_core::objects::ServiceSpec;
use orch_core::objects::service::ServiceMode;
use orch_core::store::Tx;

use super::{Chapter, Crowd, Size, specs};
use crate::Violation;

/// The changes of each round, in their order.
pub const CHANGES: [&str; 4] = [
    "create a service with one task",
    "scale it to two tasks",
    "replace both tasks",
    "remove it",
];

/// The manager's time for each of [`CHANGES`] in each round. It includes everything that follows
/// from the change, until all hosts have reported that they have carried it out.
pub fn measure(size: Size, rounds: u32) -> Result<Vec<[Duration; CHANGES.len()]>, Violation> {
    let mut crowd = Crowd::found(1)?;
    crowd.join(size.hosts)?;
    crowd.create(size.tasks)?;
    crowd.rest()?;
    (0..rounds).map(|_| crowd.round()).collect()
}

impl Crowd {
    fn round(&mut self) -> Result<[Duration; CHANGES.len()], Violation> {
        let network = self.state.network_by_name(&specs::network().name);
        let network = network.ok_or_else(|| Violation::error("the network is gone".to_owned()))?;
        let mut spec = specs::service(u64::MAX, 1, network.id.clone());
        let (id, created) = self.timed(|tx| control::create_service(tx, spec.clone()))?;
        spec.mode = ServiceMode::Replicated { replicas: 2 };
        let ((), scaled) = self.timed(|tx| replace_spec(tx, &id, &spec))?;
        spec.task.force_update += 1;
        let ((), updated) = self.timed(|tx| replace_spec(tx, &id, &spec))?;
        let ((), removed) = self.timed(|tx| control::remove_service(tx, &id))?;
        Ok([created, scaled, updated, removed])
    }

    /// Carries out a user's change. Returns its result, and the manager's time.
    pub(super) fn timed<T>(
        &mut self,
        change: impl FnOnce(&mut Tx<'_>) -> Result<T, ControlError>,
    ) -> Result<(T, Duration), Violation> {
        self.chapter = Chapter::begin("a service is changed");
        let result = self.write(change)?;
        self.rest()?;
        Ok((result, self.chapter.leading))
    }
}

pub(super) fn replace_spec(
    tx: &mut Tx<'_>,
    id: &ServiceId,
    spec: &ServiceSpec,
) -> Result<(), ControlError> {
    let version = tx.service(id).map_or(0, |service| service.meta.version);
    control::update_service(tx, id, version, spec.clone())
}
