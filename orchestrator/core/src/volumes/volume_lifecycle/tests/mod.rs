//! Tracked volumes in the cluster under test. Its nodes copy only when a test lets them.

mod admission;
mod adoption;
mod automatic;
mod backups;
mod clones;
mod first_backup;
mod history;
mod holder;
mod inherited;
mod mounts;
mod moves;
mod ownership;
mod pairs;
mod rebuild;
mod recovery;
mod rehearsal;
mod repositories;
mod restores;
mod stopped;
mod waiting;

use std::sync::Arc;

use crate::base::ids::{NodeId, ServiceId};
use crate::cluster::consensus::Group;
use crate::cluster::dispatch::Finding;
use crate::control::{self, Command, ControlError, VolumeCommand};
use crate::objects::node::Availability;
use crate::objects::operation::{CopyEvent, OperationEvent, Phase, Progress, VolumeReport};
use crate::objects::volume::Fate;
use crate::objects::{HostVolumes, Operation, ServiceSpec, Volume};
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::{Bench, service_spec, with_labels};

const DAY: u64 = 24 * 3600;

fn db(policy: &str) -> ServiceSpec {
    with_labels(
        with_volume(service_spec("db", 1), "data"),
        &[("orch.volumes", policy)],
    )
}

impl Bench {
    /// Three nodes, with a service whose volumes the first one has confirmed.
    fn tracking(spec: ServiceSpec) -> (Self, ServiceId) {
        let (mut bench, id) = Self::running(spec);
        bench.copy_all();
        (bench, id)
    }

    /// Lets all copies succeed, until nothing changes.
    fn copy_all(&mut self) {
        let mut version = 0;
        while std::mem::replace(&mut version, self.state.version()) != self.state.version() {
            self.change(skip_first_backups);
            self.change(crate::cluster::plan::simulate_copies);
            self.settle();
        }
    }

    fn volume(&self, name: &str) -> Arc<Volume> {
        Arc::clone(self.state.volume_by_name(name).unwrap())
    }

    fn owner(&self, name: &str) -> Option<NodeId> {
        self.volume(name).owner().cloned()
    }

    fn operation(&self) -> Arc<Operation> {
        let all = Vec::from_iter(self.state.operations());
        assert_eq!(all.len(), 1, "{all:#?}");
        Arc::clone(all[0])
    }

    /// Reports on the only operation, as its worker.
    fn tell(&mut self, event: OperationEvent) {
        let operation = self.operation();
        let (id, phase) = (operation.id.clone(), operation.phase);
        let report = vec![VolumeReport::Operation { id, phase, event }];
        self.change(|tx| super::report(tx, &operation.worker, report));
        self.settle();
    }

    fn finish_phase(&mut self) {
        self.tell(OperationEvent::Done(Progress::default()));
    }

    fn command(&mut self, command: VolumeCommand) -> Result<(), ControlError> {
        self.write(|tx| control::run(tx, Command::Volume(command), &Group::default()))?;
        self.settle();
        Ok(())
    }

    fn move_to(&mut self, name: &str, index: usize) -> Result<(), ControlError> {
        let (name, to) = (name.to_owned(), Some(self.node(index)));
        self.command(VolumeCommand::Move { name, to })
    }

    fn drain(&mut self, index: usize) {
        self.update_node(index, |spec| spec.availability = Availability::Drain);
        self.settle();
    }

    pub(crate) fn lose(&mut self, index: usize) {
        self.find(index, Finding::HostGone);
        self.run_for(600);
    }

    fn has_volume(&mut self, index: usize, name: &str) {
        let (node, volumes) = (self.node(index), HostVolumes::of([name.to_owned()].into()));
        self.write(|tx| control::report_volumes(tx, &node, volumes))
            .unwrap();
    }

    /// Why the only wanted task of a service has no node.
    fn pending_reason(&self, id: &ServiceId) -> String {
        let wanted = self.wanted(id);
        assert!(wanted.len() == 1 && wanted[0].node.is_none(), "{wanted:#?}");
        wanted[0].status.error.clone()
    }
}

/// For the tests of other subjects, whose volumes get a backup only when they ask for one.
fn skip_first_backups(tx: &mut crate::store::Tx<'_>) {
    for operation in Vec::from_iter(tx.operations().cloned()) {
        if operation.goal().is_some() {
            super::operations::withdraw(tx, &operation);
        }
    }
    for name in Vec::from_iter(tx.volumes().map(|volume| volume.name.clone())) {
        super::record::change(tx, &name, |_, volume| {
            if let Some(first) = &mut volume.backups.first {
                first.step = crate::objects::backups::FirstStep::Done;
            }
        });
    }
}

#[track_caller]
fn assert_says(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}
