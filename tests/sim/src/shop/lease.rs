//! Checks that a task is silent once the managers rely on the end of its lease.

use std::collections::BTreeSet;

use orch_core::base::ids::CopyId;
use orch_core::base::time::Timestamp;
use orch_core::store::State;

use crate::host::Host;
use crate::{Check, Violation, ensure};

/// The automatic recoveries in the log so far.
#[derive(Debug, Default)]
pub(crate) struct Recoveries {
    /// The copies that they have replaced, with their volumes.
    replaced: BTreeSet<(String, CopyId)>,
    /// The volumes that have had no write since their recovery.
    pub unwritten: BTreeSet<String>,
}

impl Recoveries {
    /// Notes the recoveries of an entry.
    pub(crate) fn follow(&mut self, before: &State, after: &State) {
        for new in after.volumes().filter(|volume| volume.loss.is_some()) {
            if let Some(old) = before.volume(&new.name).filter(|old| old.loss != new.loss) {
                self.replaced.extend(
                    old.current
                        .iter()
                        .map(|copy| (old.name.clone(), copy.id.clone())),
                );
                self.unwritten.insert(old.name.clone());
            }
        }
    }

    /// The volumes on which a host's tasks acknowledge writes now. Checks that they may.
    pub(crate) fn writable(
        &self,
        state: &State,
        host: &Host,
        now: Timestamp,
    ) -> Result<Vec<String>, Violation> {
        let mut names = Vec::new();
        for task in host.running() {
            let is_silent = host.holder.silences(task, now);
            for name in host.mounts.get(task).into_iter().flatten() {
                let lease = state.volume(name).and_then(|volume| volume.current_lease());
                let has_expired = lease.is_some_and(|lease| {
                    lease.holder == host.id
                        && lease.is_enforced
                        && lease.revocation.is_some()
                        && !lease.is_running_out()
                });
                ensure!(
                    Check::ExpiredLeaseIsSilent.given(has_expired),
                    is_silent,
                    "task {task} writes to {name} after the end of {lease:#?}"
                );
                let copy = host.disk.0.get(name).and_then(|own| own.id_in_place());
                let is_replaced =
                    copy.is_some_and(|copy| self.replaced.contains(&(name.clone(), copy.clone())));
                ensure!(
                    Check::ReplacedCopyIsSilent.given(is_replaced),
                    is_silent,
                    "task {task} writes to a replaced copy of {name}"
                );
                if !is_silent {
                    names.push(name.clone());
                }
            }
        }
        Ok(names)
    }
}

/// Checks that revoked leases have run out, and that all others are renewed.
pub(crate) fn at_rest(state: &State, hosts: &[Host], now: Timestamp) -> Result<(), Violation> {
    for volume in state.volumes() {
        let Some(lease) = volume.current_lease() else {
            continue;
        };
        let is_revoked = lease.revocation.is_some();
        ensure!(
            Check::LeasesSettle.given(is_revoked),
            !lease.is_running_out(),
            "a lease does not run out: {volume:#?}"
        );
        for host in hosts.iter().filter(|host| host.id == lease.holder) {
            let mut users = host.running().filter(|task| {
                host.mounts
                    .get(*task)
                    .is_some_and(|names| names.contains(&volume.name))
            });
            ensure!(
                Check::LeasesSettle.given(!is_revoked),
                lease.is_enforced && !users.any(|task| host.holder.silences(task, now)),
                "a lease is not renewed: {volume:#?}"
            );
        }
    }
    Ok(())
}
