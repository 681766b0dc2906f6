//! The services of a cluster with disasters, and what its users ask for.

use orch_core::cluster::consensus::Group;
use orch_core::control::{self, Command, VolumeCommand};
use orch_core::objects::node::Availability;
use orch_core::objects::operation::{Request, RestoreRequest};
use orch_core::objects::volume::CopyStatus;
use orch_core::store::Tx;

use super::Cluster;
use crate::Violation;
use crate::user::volumes;

/// Name, volumes and consistency of each service.
const SERVICES: [(&str, &[&str], &str); 2] = [
    ("db", &["tracked-db", "tracked-wal"], "pause"),
    ("kv", &["tracked-kv"], "stop"),
];

fn set_availability(tx: &mut Tx<'_>, index: usize, availability: Availability) -> Option<()> {
    let node = tx.nodes().nth(index)?.clone();
    let mut spec = node.spec.clone();
    spec.availability = availability;
    control::update_node(tx, &node.id, node.meta.version, spec, &Group::default()).ok()
}

impl Cluster {
    pub(super) fn deploy(&mut self, labels: &[(&str, &str)]) -> Result<(), Violation> {
        self.write(volumes::create_repository)?;
        for (name, volumes, consistency) in SERVICES {
            let mut spec = volumes::spec(name, volumes, consistency);
            spec.labels.extend(
                labels
                    .iter()
                    .map(|(key, value)| ((*key).to_owned(), (*value).to_owned())),
            );
            self.write(|tx| control::create_service(tx, spec))?;
        }
        Ok(())
    }

    pub(super) fn activate_all(&mut self) -> Result<(), Violation> {
        (0..self.hosts.len()).try_for_each(|index| self.set(index, Availability::Active))
    }

    fn set(&mut self, index: usize, availability: Availability) -> Result<(), Violation> {
        self.write(|tx| Ok(set_availability(tx, index, availability)))
            .map(drop)
    }

    pub(super) fn command(&mut self, command: VolumeCommand) -> Result<bool, Violation> {
        self.write(|tx| control::run(tx, Command::Volume(command), &Group::default()))
    }

    /// Makes a random request, in a fifth of the steps.
    pub(super) fn act(&mut self) -> Result<(), Violation> {
        let names = Vec::from_iter(self.state.volumes().map(|volume| volume.name.clone()));
        let Some(name) = self.dice.pick(&names) else {
            return Ok(());
        };
        let index = self.dice.number(0..=self.hosts.len() as u64 - 1) as usize;
        let request = match self.dice.number(0..=499) {
            0..=29 => Request::Move { name, to: None },
            30..=39 => Request::Backup {
                name,
                repository: None,
            },
            40 => Request::Restore(RestoreRequest {
                name,
                ..RestoreRequest::default()
            }),
            41..=43 => return self.command(VolumeCommand::Cancel(name)).map(drop),
            44..=53 => return self.set(index, Availability::Drain),
            54..=83 => return self.set(index, Availability::Active),
            84..=86 => return self.update(),
            87..=91 => return self.remove_old_copies(name),
            92..=97 => return self.recover_all(),
            98 => return self.adopt(name, index),
            _ => return Ok(()),
        };
        self.command(VolumeCommand::Enqueue(request)).map(drop)
    }

    fn update(&mut self) -> Result<(), Violation> {
        let services = Vec::from_iter(self.state.services().cloned());
        let Some(service) = self.dice.pick(&services) else {
            return Ok(());
        };
        let mut spec = service.spec.clone();
        spec.task.force_update = self.dice.number(0..=u64::MAX);
        self.write(|tx| control::update_service(tx, &service.id, service.meta.version, spec))
            .map(drop)
    }

    fn remove_old_copies(&mut self, name: String) -> Result<(), Violation> {
        let record = self.state.volume(&name).cloned();
        if self.command(VolumeCommand::RemoveOldCopies(name.clone()))? {
            let old = Vec::from_iter(record.iter().flat_map(|record| &record.old_copies));
            let directories = self.hosts.iter().filter_map(|host| host.disk.0.get(&name));
            let copies = directories.flat_map(|directory| directory.copies());
            let removed = copies.filter(|(id, _)| old.iter().any(|old| old.id == **id));
            let removed = removed.map(|(id, copy)| (id.clone(), copy.head));
            self.history.of(&name).removed.extend(removed);
        }
        Ok(())
    }

    fn adopt(&mut self, name: String, index: usize) -> Result<(), Violation> {
        let (node, copy) = (self.hosts[index].id.clone(), None);
        self.choose(name.clone(), VolumeCommand::Adopt { name, node, copy })
    }

    pub(super) fn choose(&mut self, name: String, command: VolumeCommand) -> Result<(), Violation> {
        let before = orch_core::volumes::volume_binding::Group::of(&self.state, [&name]);
        let is_accepted = self.command(command)?;
        self.history.of(&name).is_replaced |= is_accepted;
        // `adopt` takes the other volumes of the group along.
        for old in before.volumes() {
            let timeline = self.state.volume(&old.name).and_then(|new| new.timeline());
            self.history.of(&old.name).is_replaced |= is_accepted && timeline != old.timeline();
        }
        Ok(())
    }

    /// Follows the hint of a task whose volumes are on two nodes, because a user adopted only one.
    pub(super) fn reunite_groups(&mut self) -> Result<(), Violation> {
        for (_, volumes, _) in SERVICES {
            let mut volumes = volumes.to_vec();
            volumes.sort_by_key(|name| {
                let copy = self
                    .state
                    .volume_by_name(name)
                    .and_then(|volume| volume.current.as_ref());
                copy.is_none_or(|copy| copy.status != CopyStatus::New)
            });
            let first = self.state.volume_by_name(volumes[0]);
            let to = first.and_then(|volume| volume.owner()).cloned();
            for name in volumes.iter().skip(1).filter(|_| to.is_some()) {
                let (name, to) = ((*name).to_owned(), to.clone());
                self.command(VolumeCommand::Move { name, to })?;
            }
        }
        Ok(())
    }
}
