//! Tasks write to their volumes, and hosts keep and copy them. Checks that no task sees a missing
//! or outdated copy, that no write is lost, and that the source of a move stays.

use orch_core::base::ids::TaskId;
use orch_core::objects::volume::Fate;
use orch_core::tasks::agent::Action;

use super::{Event, World};
use crate::intent::Intent;
use crate::storage::Daemon;
use crate::{Check, Excuse, Violation, ensure};

impl World<'_> {
    /// One step of every host's tasks and daemon.
    pub(super) fn use_volumes(&mut self) -> Result<(), Violation> {
        let next = self.now + self.dice.millis(100..=900);
        self.queue.at(next, Event::Volumes);
        if self.ledger.state.volumes().next().is_none() {
            return Ok(());
        }
        for index in 0..self.hosts.len() {
            let host = &mut self.hosts[index];
            let recoveries = &mut self.ledger.recoveries;
            for name in recoveries.writable(&self.ledger.state, host, self.now)? {
                let is_recovered = recoveries.unwritten.remove(&name);
                ensure!(
                    Check::SeesAllWrites,
                    self.history.write(host, &name, self.now)
                        || Excuse::Recovered.given(is_recovered),
                    "a task on {} misses writes to {name}: {:#?}",
                    host.id,
                    self.ledger.state.volume(&name)
                );
            }
            self.maybe_prune(index);
            self.run_daemon(index)?;
        }
        self.no_data_is_lost()
    }

    /// A user removes a volume on the engine, which refuses while a task runs on it.
    fn maybe_prune(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let (mounted, mut names) = (
            host.mounted_volumes(),
            Vec::from_iter(host.disk.0.keys().cloned()),
        );
        names.retain(|name| {
            let record = self.ledger.state.volume(name);
            record.is_some_and(|record| record.is_present()) && !mounted.contains(name)
        });
        if !self.quiet
            && self.dice.number(0..=299) == 0
            && let Some(name) = self.dice.pick(&names)
        {
            host.disk.0.remove(&name);
            self.history.of(&name).is_pruned = true;
        }
    }

    /// Whether a host lets an action of a task happen, as far as its volumes are concerned.
    pub(super) fn admits(&mut self, index: usize, id: &TaskId, action: Action) -> bool {
        let state = &self.ledger.state;
        action != Action::Start
            || state.volumes().next().is_none()
            || self.hosts[index].mount_volumes(id, state)
    }

    fn run_daemon(&mut self, index: usize) -> Result<(), Violation> {
        let peers = (0..self.hosts.len()).filter(|peer| {
            self.hosts[*peer].alive && !self.hosts[*peer].gone && self.talk(index, *peer)
        });
        let mut daemon = Daemon {
            peers: peers.collect(),
            hosts: &mut self.hosts,
            index,
            history: &mut self.history,
            dice: &mut self.dice,
            now: self.now,
            has_faults: !self.quiet,
        };
        let reports = daemon.run()?;
        let host = &self.hosts[index];
        if !host.reachable() {
            return Ok(());
        }
        let (id, copies) = (host.id.clone(), host.disk.inventory());
        if !reports.is_empty() {
            self.submit(Intent::Storage(id.clone(), reports), index);
        }
        let node = self.ledger.state.node(&id);
        let known = node.and_then(|node| node.description.as_ref());
        if known.is_some_and(|known| known.copies != copies) {
            self.submit(Intent::Copies(id, copies), index);
        }
        Ok(())
    }

    /// A run is shorter than the day for which a node keeps the source of its last move.
    fn no_data_is_lost(&self) -> Result<(), Violation> {
        for (name, writes) in &self.history.volumes {
            ensure!(
                Check::LastWriteSurvives,
                self.history
                    .has_survived(&self.hosts, name, writes.latest())
                    || Excuse::PrunedByUser.given(writes.is_pruned),
                "the last complete copy of {name} is gone"
            );
            let record = self.ledger.state.volume(name);
            let old = record.into_iter().flat_map(|record| &record.old_copies);
            for copy in old {
                let used = writes.used.get(&copy.place.node);
                let is_only_source = used.is_some_and(|ids| ids.iter().eq([&copy.id]));
                let sources = record.into_iter().flat_map(|record| &record.old_copies);
                let is_alone = sources.filter(|old| old.place == copy.place).count() == 1;
                ensure!(
                    Check::MoveSourceStays.given(used.is_some_and(|ids| ids.contains(&copy.id))),
                    copy.fate != Fate::Deleted
                        || Excuse::RepeatedSource.given(!(is_only_source && is_alone)),
                    "{copy:?} is deleted too early"
                );
            }
        }
        Ok(())
    }
}
