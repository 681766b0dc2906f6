//! The elections among a service's tasks, and the checks that clients follow them.

use std::collections::BTreeMap;

use orch_core::base::ids::{ServiceId, TaskId};
use orch_core::networking::network::Frontend;
use orch_core::networking::primary;
use orch_core::objects::{Service, Task};
use orch_core::store::{Change, Object, State};

use crate::dice::Dice;
use crate::drains::node_of;
use crate::host::Host;
use crate::{Check, Violation, ensure};

fn services(state: &State) -> impl Iterator<Item = &Service> {
    let all = state.services().map(AsRef::as_ref);
    all.filter(|service: &&Service| service.spec.options().endpoint.primary.is_some())
}

/// The task that really is each service's primary, whatever orchd knows.
#[derive(Debug, Default)]
pub(crate) struct Elected(BTreeMap<ServiceId, TaskId>);

impl Elected {
    /// Replaces the primaries that have ended or are cut off, and with `switches` a few others.
    pub(crate) fn elect(&mut self, state: &State, hosts: &[Host], switches: bool, dice: &mut Dice) {
        for service in services(state) {
            let running = hosts
                .iter()
                .filter(|host| host.answers())
                .flat_map(Host::running);
            let candidates = Vec::from_iter(running.filter(|id| {
                state
                    .task(id)
                    .is_some_and(|task| task.service() == Some(&service.id))
            }));
            let mut primary = self
                .0
                .remove(&service.id)
                .filter(|task| candidates.contains(&task));
            if primary.is_none() || (switches && dice.percent(2)) {
                primary = dice.pick(&candidates).cloned();
            }
            self.0
                .extend(primary.map(|task| (service.id.clone(), task)));
        }
    }

    pub(crate) fn contains(&self, task: &TaskId) -> bool {
        self.0.values().any(|primary| primary == task)
    }

    /// Checks that each connected host sends a service's clients to its primary alone.
    pub(crate) fn at_rest(&self, state: &State, hosts: &[Host]) -> Result<(), Violation> {
        let connected = hosts.iter().filter(|host| host.reachable());
        for assignment in connected.filter_map(Host::assignment) {
            for service in services(state) {
                let task = self.0.get(&service.id).and_then(|id| state.task(id));
                let Some((task, vip)) = task.zip(service.endpoint.vips.first()) else {
                    continue;
                };
                let pool = state.network(&vip.network).and_then(|network| {
                    let frontend = Frontend::Vip {
                        vni: network.vni,
                        address: vip.address.addr(),
                    };
                    assignment.network.frontends.get(&frontend)
                });
                let backends = pool.iter().flat_map(|pool| &pool.backends);
                let mut expected = Vec::from_iter(task.addresses_in(&vip.network));
                expected.retain(|address| address.is_ipv4() == vip.address.addr().is_ipv4());
                ensure!(
                    Check::ClientsReachPrimary,
                    backends.map(|backend| backend.address).eq(expected),
                    "clients go to {pool:?}, but the primary is {task:#?}"
                );
            }
        }
        Ok(())
    }
}

/// The version of the state since which each task has claimed to be the primary.
#[derive(Debug, Default)]
pub(crate) struct Claims(BTreeMap<TaskId, u64>);

impl Claims {
    /// Checks an entry: of the claims on responding nodes, the latest one gets the clients.
    pub(crate) fn check(&mut self, state: &State, changes: &[Change]) -> Result<(), Violation> {
        for change in changes {
            if let Change::Put(Object::Task(task)) = change {
                if task.status.claims_primary() {
                    self.0.entry(task.id.clone()).or_insert(state.version());
                } else {
                    self.0.remove(&task.id);
                }
            }
        }
        let claimed_at = |task: &Task| {
            let serves =
                task.is_serving() && node_of(state, task).is_some_and(|node| node.may_serve());
            if serves {
                self.0.get(&task.id).copied()
            } else {
                None
            }
        };
        for service in services(state) {
            let latest = state
                .tasks_of(Some(&service.id))
                .filter_map(|task| claimed_at(task))
                .max();
            let chosen = primary::of(state, service);
            ensure!(
                Check::LatestClaimWins.given(latest.is_some()),
                chosen.and_then(|task| claimed_at(task)) == latest,
                "the claim of entry {latest:?} loses to {chosen:#?}"
            );
        }
        Ok(())
    }
}
