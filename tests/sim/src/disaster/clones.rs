//! Clones among the faults and requests of [`super::run`]. Each has a service from its request on.
//!
//! - A clone never changes the copies in its source's record.
//! - No task starts on a clone that lacks its data.

use orch_core::control::{self, VolumeCommand};
use orch_core::objects::operation::Work;
use orch_core::objects::volume::CopyStatus;
use orch_core::store::State;

use super::Cluster;
use crate::user::volumes;
use crate::{Check, Violation, ensure};

const SOURCE: &str = "tracked-db";
const PREFIX: &str = "tracked-clone-";
const CLONES: usize = 3;
/// Steps with faults after the request for each.
const UNREST: usize = 40;

/// Runs one cluster.
pub fn run(seed: u64) -> Result<(), Violation> {
    let mut cluster = Cluster::found(seed)?;
    cluster.deploy(&[])?;
    cluster.rest()?;
    cluster.has_faults = true;
    for number in 0..CLONES {
        let name = format!("{PREFIX}{number}");
        if cluster.clone_to(name.clone())? {
            cluster
                .write(|tx| control::create_service(tx, volumes::spec(&name, &[&name], "pause")))?;
            cluster.backups.push(cluster.backup());
        }
        for _ in 0..UNREST {
            cluster.act()?;
            cluster.fault()?;
            cluster.step()?;
        }
    }
    cluster.repair()?;
    cluster.rest()
}

impl Cluster {
    fn clone_to(&mut self, new_name: String) -> Result<bool, Violation> {
        self.command(VolumeCommand::Clone {
            name: SOURCE.to_owned(),
            new_name,
        })
    }

    pub(super) fn repeat_failed_clones(&mut self) -> Result<(), Violation> {
        let failed = self
            .state
            .volumes()
            .filter(|volume| volume.clone_error().is_some());
        for name in Vec::from_iter(failed.map(|volume| volume.name.clone())) {
            // After a restore of the cluster, an earlier copy may be on a host that is down.
            self.history.of(&name).is_replaced |= self.clone_to(name.clone())?;
        }
        Ok(())
    }
}

pub(super) fn check(before: &State, state: &State) -> Result<(), Violation> {
    for operation in before.operations() {
        if matches!(operation.work, Work::Clone(_))
            && let Some(source) = state.volume_by_name(SOURCE)
        {
            let old = source.old_copies.iter().map(|copy| &copy.id);
            let mut ids = source.current.iter().map(|copy| &copy.id).chain(old);
            ensure!(
                Check::CloneSparesSource,
                ids.all(|id| *id != operation.id),
                "a clone has changed its source: {source:#?}"
            );
        }
    }
    for order in before
        .volumes()
        .filter(|volume| volume.clone_order.is_some())
    {
        let Some(volume) = state
            .volume(&order.name)
            .filter(|volume| !volume.is_forgotten)
        else {
            continue;
        };
        let is_placed = state
            .tasks()
            .any(|task| task.occupies_node() && task.local_volumes().contains(&volume.name));
        ensure!(
            Check::CloneIsComplete.given(is_placed),
            volume
                .current
                .iter()
                .any(|copy| copy.status == CopyStatus::Present),
            "a task gets a node before its clone is complete: {volume:#?}"
        );
    }
    Ok(())
}
