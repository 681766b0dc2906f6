//! Nodes that obey the leader, and that have disks and containers with files.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_common::labels::policy;
use orch_project::plan::Deleted;

use super::{Replica, Running, Writes};
use crate::base::ids::{NodeId, TaskId};
use crate::control::Command;
use crate::control::stack::StackCommand;
use crate::networking::network::{DesiredNetwork, common};
use crate::objects::token::stack_of;
use crate::objects::{Node, Service, Task};
use crate::projects::stacks::tests::world::World;
use crate::store::State;

/// A volume on one node.
#[derive(Debug)]
struct Stored {
    /// The project that has created it. No other one deletes it.
    owner: String,
    writes: Writes,
}

#[derive(Debug, Default)]
pub(super) struct Nodes {
    disks: BTreeMap<(NodeId, String), Stored>,
    /// By the first task of each container.
    containers: BTreeMap<(NodeId, TaskId), Writes>,
}

impl Nodes {
    /// Obeys until restart delays and monitoring times are over. Returns the time that a command
    /// has given each task that it has ended.
    pub(super) fn work(&mut self, world: &mut World, election_after: usize) -> Vec<Option<u32>> {
        let (mut timeouts, mut reports) = (BTreeMap::new(), 0);
        for _ in 0..4 {
            loop {
                while world.lead() {}
                for task in world.bench.state.tasks() {
                    if task.has_started() && task.occupies_node() && !task.is_wanted() {
                        let seconds = task.timeout().map(|it| it.as_secs().try_into().unwrap());
                        timeouts.insert(task.id.clone(), seconds);
                    }
                }
                let has_changed = world.obey(reports) || self.delete_volumes(world);
                self.report_volumes(world);
                if !has_changed {
                    break;
                }
                if reports == election_after {
                    world.elect();
                }
                reports += 1;
            }
            world.wait(6);
        }
        timeouts.into_values().collect()
    }

    fn delete_volumes(&mut self, world: &mut World) -> bool {
        let state = world.bench.state.clone();
        let mut plans = state.unfinished_plans();
        let Some((stored, names)) = plans.find_map(|it| Some((it, it.plan.deletion()?.1))) else {
            return false;
        };
        self.disks
            .retain(|(_, name), copy| !names.contains(name) || copy.owner != stored.stack);
        self.report_volumes(world);
        let report = StackCommand::ReportDeletion {
            stack: stored.stack.clone(),
            id: stored.id.clone(),
            deleted: Deleted::default(),
        };
        world.run(Command::Stack(report)).unwrap();
        true
    }

    /// Creates the volumes of the running tasks, and tells the leader what each node has.
    fn report_volumes(&mut self, world: &mut World) {
        let state = world.bench.state.clone();
        for (service, task) in serving(&state) {
            for key in volumes(service, task).into_values() {
                self.disks.entry(key).or_insert_with(|| Stored {
                    owner: stack_of(&service.spec.labels).unwrap().to_owned(),
                    writes: Writes::new(),
                });
            }
        }
        for known in state.nodes() {
            let mut node = Node::clone(known);
            let own = self.disks.keys().filter(|(id, _)| *id == known.id);
            node.description.as_mut().unwrap().volumes = own.map(|(_, it)| it.clone()).collect();
            if node != **known {
                world.bench.change(|tx| tx.put(node));
            }
        }
    }

    pub(super) fn write(&mut self, state: &State, name: &str, number: usize) {
        for (service, task) in serving(state).filter(|(it, _)| it.spec.name == name) {
            self.containers
                .entry(container(task))
                .or_default()
                .insert(number);
            for key in volumes(service, task).into_values() {
                self.disks.get_mut(&key).unwrap().writes.insert(number);
            }
        }
    }

    pub(super) fn running(&self, state: &State) -> Running {
        let (mut running, network) = (Running::new(), common(state));
        for (service, task) in serving(state) {
            let version = task.spec.container.env[0].strip_prefix("VERSION=").unwrap();
            let mounts = volumes(service, task).into_iter();
            let replica = Replica {
                version: version.parse().unwrap(),
                own_files: self
                    .containers
                    .get(&container(task))
                    .cloned()
                    .unwrap_or_default(),
                mounts: mounts
                    .map(|(path, key)| (path, self.disks[&key].writes.clone()))
                    .collect(),
                is_protected: service.spec.labels.contains_key(policy::TO),
                database: database(state, &network, task),
            };
            running
                .entry(service.spec.name.clone())
                .or_default()
                .push(replica);
        }
        running
    }
}

fn serving(state: &State) -> impl Iterator<Item = (&Arc<Service>, &Arc<Task>)> {
    state.services().flat_map(move |service| {
        let tasks = state.tasks_of(Some(&service.id));
        tasks
            .filter(|task| task.is_serving())
            .map(move |task| (service, task))
    })
}

fn container(task: &Task) -> (NodeId, TaskId) {
    (task.node.clone().unwrap(), task.origin().clone())
}

/// The copy at each path of a task.
fn volumes(service: &Service, task: &Task) -> BTreeMap<String, (NodeId, String)> {
    let mut volumes = BTreeMap::new();
    for mount in &task.spec.container.mounts {
        let name = service.volume_name(mount, 1).unwrap();
        volumes.insert(mount.target.clone(), (task.node.clone().unwrap(), name));
    }
    volumes
}

/// The services that a task reaches by the name `db`, separated by commas.
fn database(state: &State, desired: &DesiredNetwork, task: &Task) -> Option<String> {
    let attachment = &task.attachments[0];
    let networks = [state.network(&attachment.network).unwrap().vni];
    let project = desired.project_at(networks[0], attachment.addresses[0].addr());
    let resolver = desired.resolver(None, &networks).in_project(project);
    let (_, addresses) = resolver.find("db")?;
    let reached = state.services().filter(|service| {
        let mut vips = service.endpoint.vips.iter();
        vips.any(|vip| addresses.contains(&vip.address.addr()))
    });
    let names = Vec::from_iter(reached.map(|service| service.spec.name.as_str()));
    (!names.is_empty()).then(|| names.join(","))
}
