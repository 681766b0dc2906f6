//! Measures a manager's time for changes in two clusters with the same services. In one of them,
//! each service has a volume with scheduled backups.

use std::time::Duration;

use orch_core::base::ids::ServiceId;
use orch_core::cluster::consensus::Group;
use orch_core::control::{self, AddressCommand, Command, VolumeCommand};
use orch_core::networking::network::Announce;
use orch_core::objects::mount::{Mount, MountSource};
use orch_core::objects::operation::{CopyEvent, OperationEvent, VolumeReport};
use orch_core::objects::{Content, FileKind, FileSpec, ServiceSpec};
use orch_core::store::Tx;
use orch_core::volumes::volume_lifecycle;

use super::growth::replace_spec;
use super::{Crowd, specs};
use crate::{Check, Violation, ensure};

/// The changes of each round, in their order.
pub const CHANGES: [&str; 3] = [
    "replace a task that has a volume",
    "back up a volume",
    "add and remove a floating IP",
];
const REPOSITORY: &str = "offsite";

/// The manager's time for each of [`CHANGES`], with everything that follows from it.
pub type Times = [Duration; CHANGES.len()];

/// The times of each round, without and with the volumes. The clusters take turns to go first.
pub fn measure(hosts: usize, volumes: u64, rounds: usize) -> Result<Vec<[Times; 2]>, Violation> {
    let mut clusters = [
        Cluster::new(hosts, volumes, false)?,
        Cluster::new(hosts, volumes, true)?,
    ];
    let mut all = vec![[Times::default(); 2]; rounds];
    for (round, times) in all.iter_mut().enumerate() {
        for side in [round % 2, 1 - round % 2] {
            times[side] = clusters[side].round()?;
        }
    }
    Ok(all)
}

/// A cluster and the service that is changed, which always has a volume.
struct Cluster {
    crowd: Crowd,
    id: ServiceId,
    spec: ServiceSpec,
}

impl Cluster {
    fn new(hosts: usize, others: u64, have_volumes: bool) -> Result<Self, Violation> {
        let mut crowd = Crowd::found(1)?;
        crowd.join(hosts)?;
        crowd.rest()?;
        let secret = FileSpec {
            name: REPOSITORY.to_owned(),
            labels: Default::default(),
            data: Content(b"RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=p".to_vec()),
            is_template: false,
        };
        crowd.write(|tx| control::create_file(tx, FileKind::Secret, secret))?;
        let network = crowd.write(|tx| control::create_network(tx, specs::network()))?;
        for number in 0..others {
            let spec = specs::service(number, 1, network.clone());
            let spec = if have_volumes {
                with_scheduled_volume(spec)
            } else {
                spec
            };
            crowd.write(|tx| control::create_service(tx, spec))?;
        }
        let spec = with_scheduled_volume(specs::service(others, 1, network));
        let id = crowd.write(|tx| control::create_service(tx, spec.clone()))?;
        crowd.rest()?;
        crowd.write(|tx| {
            for volume in Vec::from_iter(tx.volumes().cloned()) {
                if let Some(copy) = &volume.current {
                    let (name, id, event) =
                        (volume.name.clone(), copy.id.clone(), CopyEvent::Usable);
                    let reports = vec![VolumeReport::Copy { name, id, event }];
                    volume_lifecycle::report(tx, &copy.place.node, reports);
                }
            }
            Ok(())
        })?;
        crowd.rest()?;
        // The checks of the repository, and then the first backups.
        while crowd.state.operations().next().is_some() {
            crowd.write(finish_operations)?;
            crowd.rest()?;
        }
        let scheduled = crowd
            .state
            .volumes()
            .filter(|volume| volume.backups.plan.is_some())
            .count() as u64;
        ensure!(
            Check::NoError,
            scheduled == 1 + others * u64::from(have_volumes),
            "{scheduled} volumes have a schedule"
        );
        Ok(Self { crowd, id, spec })
    }

    fn round(&mut self) -> Result<Times, Violation> {
        self.spec.task.force_update += 1;
        let ((), replaced) = self
            .crowd
            .timed(|tx| replace_spec(tx, &self.id, &self.spec))?;
        let saved = self.back_up()?;
        let address = [203, 0, 113, 1].into();
        let added = self.run(Command::Address(AddressCommand::Create {
            address,
            announce: Announce::Arp,
            constraints: Vec::new(),
        }))?;
        let removed = self.run(Command::Address(AddressCommand::Remove(address)))?;
        Ok([replaced, saved, added + removed])
    }

    fn back_up(&mut self) -> Result<Duration, Violation> {
        let (name, repository) = (self.spec.name.clone(), None);
        let begun = self.run(Command::Volume(VolumeCommand::Backup { name, repository }))?;
        ensure!(
            Check::NoError,
            self.crowd.state.operations().count() == 1,
            "no backup has begun"
        );
        let ((), ended) = self.crowd.timed(finish_operations)?;
        Ok(begun + ended)
    }

    fn run(&mut self, command: Command) -> Result<Duration, Violation> {
        Ok(self
            .crowd
            .timed(|tx| control::run(tx, command, &Group::default()))?
            .1)
    }
}

fn finish_operations(tx: &mut Tx<'_>) -> Result<(), control::ControlError> {
    for operation in Vec::from_iter(tx.operations().cloned()) {
        let names = operation.volumes.iter();
        let event = match operation.goal() {
            Some(_) => OperationEvent::Surveyed(None),
            None => OperationEvent::Saved {
                snapshots: names
                    .map(|name| (name.clone(), "0123abcd".to_owned()))
                    .collect(),
                message: String::new(),
                pause: None,
                flaw: None,
            },
        };
        let (id, phase) = (operation.id.clone(), operation.phase);
        let reports = vec![VolumeReport::Operation { id, phase, event }];
        volume_lifecycle::report(tx, &operation.worker, reports);
    }
    Ok(())
}

/// The volume has the service's name.
fn with_scheduled_volume(mut spec: ServiceSpec) -> ServiceSpec {
    let labels = [
        ("orch.volumes.backup", "@daily"),
        ("orch.volumes.backup.to", REPOSITORY),
    ];
    spec.labels
        .extend(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
    spec.task.container.mounts.push(Mount {
        target: "/data".to_owned(),
        source: MountSource::Volume {
            name: Some(spec.name.clone()),
            labels: Default::default(),
            driver: None,
            options: Default::default(),
            no_copy: false,
            subpath: None,
        },
        read_only: false,
    });
    spec
}
