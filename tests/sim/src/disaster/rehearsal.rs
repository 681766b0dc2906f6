//! Two clusters on one repository, with partial listings and wrong clocks.
//!
//! A backup of production is restored on empty hosts, without `--rehearsal`, and both clusters run
//! with retention. Then both are lost, and a third one is restored from either. The checks are in
//! `storage::repository` and [`super::recover`].

use orch_core::control::{self, VolumeCommand};

use super::{Cluster, ClusterBackup};
use crate::Violation;
use crate::host::Host;
use crate::user::volumes;

const KEEP: (&str, &str) = ("orch.volumes.backup.keep", "last=1");
/// Long enough for a few scheduled backups.
const STEPS: usize = 200;

/// Runs the three clusters of a seed.
pub fn run(seed: u64) -> Result<(), Violation> {
    let mut production = Cluster::found(seed)?;
    production.deploy(&[KEEP])?;
    production.rest()?;
    let early = production.backup();
    let uploads = volumes::spec("uploads", &["tracked-uploads"], "pause");
    production.write(|tx| control::create_service(tx, uploads))?;
    production.rest()?;
    (
        production.has_faults,
        production.history.repository.has_faults,
    ) = (true, true);
    (0..STEPS / 2).try_for_each(|_| production.live())?;

    let mut copy = production.restore_elsewhere(early.clone())?;
    for _ in 0..STEPS {
        copy.live()?;
        copy.hand_over(&mut production);
        production.live()?;
        production.hand_over(&mut copy);
    }

    let backups = [early, production.backup(), copy.backup()];
    let index = copy.dice.number(0..=2) as usize;
    let mut successor = copy.restore_elsewhere(backups[index].clone())?;
    (0..STEPS / 2).try_for_each(|_| successor.live())?;
    successor.history.repository.has_faults = false;
    successor.repair()?;
    successor.rest()
}

impl Cluster {
    /// Lets another cluster have the repository.
    fn hand_over(&mut self, other: &mut Self) {
        std::mem::swap(&mut self.history, &mut other.history);
        std::mem::swap(
            &mut self.history.repository.line,
            &mut other.history.repository.line,
        );
    }

    /// Restores a backup on hosts with empty disks, and hands over to that cluster.
    fn restore_elsewhere(&mut self, backup: ClusterBackup) -> Result<Self, Violation> {
        let mut restored = Self::found(self.dice.number(0..=u64::MAX))?;
        let hosts = self.hosts.iter();
        restored.hosts = hosts
            .map(|old| Host::new(old.id.clone(), old.address, old.level))
            .collect();
        (restored.now, restored.has_faults) = (self.now, true);
        restored.state = backup.state.clone();
        restored.backups.push(backup);
        // From here on, no task can see the writes of all clusters.
        for (name, writes) in &mut self.history.volumes {
            writes.is_replaced = true;
            self.uncertain.insert(name.clone());
        }
        restored.uncertain = self.uncertain.clone();
        self.hand_over(&mut restored);
        restored.restore_cluster()?;
        Ok(restored)
    }

    /// One step, in which a user may back up, restore or recover.
    fn live(&mut self) -> Result<(), Violation> {
        let names = Vec::from_iter(self.state.volumes().map(|volume| volume.name.clone()));
        match (self.dice.number(0..=99), self.dice.pick(&names)) {
            (0..=3, Some(name)) => {
                let repository = None;
                self.command(
                    VolumeCommand::Backup {
                        name: name.clone(),
                        repository,
                    }
                    .queued(),
                )?;
                if self.dice.percent(50) {
                    self.restore_default(name)?;
                }
            }
            (4..=5, Some(name)) => self.restore_default(name)?,
            (6..=11, _) => self.recover_all()?,
            (12..=39, _) => self.act()?,
            _ => {}
        }
        self.step()
    }
}
