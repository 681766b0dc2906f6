//! Tasks write to their volumes, and hosts keep and copy them. Checks that no task sees a missing
//! or outdated copy, that no write is lost, and that the source of a move stays.

use orch_core::agent::Action;
use orch_core::agent::volume::Marker;
use orch_core::ids::TaskId;
use orch_core::objects::Operation;
use orch_core::objects::operation::{OperationEvent, Phase, Progress, VolumeReport};
use orch_core::objects::volume::{Fate, OperationKind};

use super::{Event, World};
use crate::sim::intent::Intent;
use crate::sim::user::volumes;
use crate::sim::{Violation, ensure};

impl World<'_> {
    /// One step of every host's tasks and daemon.
    pub(super) fn use_volumes(&mut self) -> Result<(), Violation> {
        let next = self.now + self.dice.millis(100..=900);
        self.queue.at(next, Event::Volumes);
        if self.ledger.state.volumes().next().is_none() {
            return Ok(());
        }
        for index in 0..self.hosts.len() {
            for task in Vec::from_iter(self.hosts[index].running().cloned()) {
                self.write(index, &task)?;
            }
            self.maybe_prune(index);
            let reports = self.run_daemon(index);
            if !reports.is_empty() && self.hosts[index].reachable() {
                self.submit(
                    Intent::Storage(self.hosts[index].id.clone(), reports),
                    index,
                );
            }
        }
        self.no_data_is_lost()
    }

    fn write(&mut self, index: usize, task: &TaskId) -> Result<(), Violation> {
        let host = &mut self.hosts[index];
        for name in host.mounts.get(task).into_iter().flatten() {
            let latest = self.history.writes.entry(name.clone()).or_default();
            let directory = host.disk.0.entry(name.clone()).or_default();
            ensure!(
                directory.writes == *latest,
                "task {task} on {} sees {directory:?} of {latest} writes to {name}: {:#?}",
                host.id,
                self.ledger.state.volume(name)
            );
            *latest += 1;
            directory.writes = *latest;
            self.history
                .used
                .extend(directory.marker.iter().filter_map(Marker::copy).cloned());
        }
        Ok(())
    }

    /// A user removes a volume on the engine, which refuses while a task runs on it.
    fn maybe_prune(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let mut names = Vec::from_iter(host.disk.0.keys().cloned());
        names.retain(|name| {
            let is_confirmed = self
                .ledger
                .state
                .volume(name)
                .is_some_and(|of| of.is_present());
            let mut mounts = host.running().filter_map(|task| host.mounts.get(task));
            is_confirmed && !mounts.any(|mounts| mounts.contains(name))
        });
        if !self.quiet
            && self.dice.number(0..=299) == 0
            && let Some(name) = self.dice.pick(&names)
        {
            host.disk.0.remove(&name);
            self.history.pruned.insert(name);
        }
    }

    /// Whether a host lets an action of a task happen, as far as its volumes are concerned.
    pub(super) fn admits(&mut self, index: usize, id: &TaskId, action: Action) -> bool {
        if action != Action::Start || self.ledger.state.volumes().next().is_none() {
            return true;
        }
        let host = &mut self.hosts[index];
        let assignment = host.assignment().cloned().unwrap_or_default();
        let task = assignment.tasks.iter().find(|task| task.id == *id);
        let task = task.or_else(|| self.ledger.state.task(id));
        let names = task.map(|task| volumes::of(task)).unwrap_or_default();
        let is_admitted = names.iter().all(|name| {
            host.disk.0.entry(name.clone()).or_default();
            let volume = assignment.volumes.get(name);
            volume.is_some_and(|volume| host.disk.provide(&host.id, volume) == Ok(true))
        });
        host.mounts.insert(id.clone(), names);
        is_admitted
    }

    fn run_daemon(&mut self, index: usize) -> Vec<VolumeReport> {
        let host = &mut self.hosts[index];
        let Some(assignment) = host.assignment().filter(|_| host.alive) else {
            return Vec::new();
        };
        let (volumes, operations) = (assignment.volumes.clone(), assignment.operations.clone());
        let (own, mut reports) = (host.id.clone(), Vec::new());
        for (name, volume) in &volumes {
            reports.extend(host.disk.keep(&own, volume).into_iter().map(|(id, event)| {
                let name = name.clone();
                VolumeReport::Copy { name, id, event }
            }));
        }
        for operation in operations
            .values()
            .filter(|operation| operation.worker == own)
        {
            let (id, phase, event) = (
                operation.id.clone(),
                operation.phase,
                self.carry_out_phase(index, operation),
            );
            reports.extend(event.map(|event| VolumeReport::Operation { id, phase, event }));
        }
        reports
    }

    fn carry_out_phase(&mut self, index: usize, operation: &Operation) -> Option<OperationEvent> {
        if !self.quiet && self.dice.percent(2) {
            return Some(OperationEvent::Failed("the disk is full".to_owned()));
        }
        let done = OperationEvent::Done(Progress::default());
        match operation.phase {
            Phase::Prepared | Phase::Stopping => None,
            _ if self.dice.percent(60) => Some(OperationEvent::Progress(Progress::default())),
            Phase::Finishing if operation.kind() == OperationKind::Move => self
                .final_pass(index, operation)
                .map(|failure| failure.unwrap_or(done)),
            Phase::Preparing | Phase::Finishing => Some(done),
            Phase::Uploading => Some(OperationEvent::Saved {
                snapshots: Default::default(),
                message: String::new(),
            }),
        }
    }

    /// `None` while the source cannot serve it, and otherwise its failure, if any. A real source
    /// also checks that no container runs; here the leader alone must see to that.
    fn final_pass(
        &mut self,
        target: usize,
        operation: &Operation,
    ) -> Option<Option<OperationEvent>> {
        let source = self.host_of(operation.source.as_ref()?)?;
        let assignment = self.hosts[source].assignment()?.clone();
        let is_due = assignment.operations.get(&operation.id)?.phase == Phase::Finishing;
        if !is_due || !self.hosts[source].alive || !self.talk(source, target) {
            return None;
        }
        for name in &operation.volumes {
            let volume = assignment.volumes.get(name)?;
            let id = volume.current.as_ref()?.id.clone();
            let directory = self.hosts[source].disk.0.get_mut(name);
            let is_current =
                |marker: &Option<Marker>| marker.as_ref().and_then(Marker::copy) == Some(&id);
            let Some(directory) = directory.filter(|of| is_current(&of.marker)) else {
                return Some(Some(OperationEvent::Failed(
                    "its data is missing".to_owned(),
                )));
            };
            directory.marker = Some(Marker::Released {
                id,
                aborts: volume.aborts,
            });
            let writes = directory.writes;
            let copies = &mut self.hosts[target]
                .disk
                .0
                .entry(name.clone())
                .or_default()
                .beside;
            copies.entry(operation.id.clone()).or_insert(writes);
        }
        Some(None)
    }

    /// A run is shorter than the day for which the source of a move is kept.
    fn no_data_is_lost(&self) -> Result<(), Violation> {
        for (name, latest) in &self.history.writes {
            let mut copies = self.hosts.iter().filter_map(|host| host.disk.0.get(name));
            ensure!(
                self.history.pruned.contains(name) || copies.any(|of| of.newest() == *latest),
                "the last complete copy of {name} is gone"
            );
            let old = self
                .ledger
                .state
                .volume(name)
                .into_iter()
                .flat_map(|of| &of.old_copies);
            for copy in old.filter(|copy| copy.fate == Fate::Deleted) {
                ensure!(
                    !self.history.used.contains(&copy.id),
                    "{copy:?} is deleted too early"
                );
            }
        }
        Ok(())
    }
}
