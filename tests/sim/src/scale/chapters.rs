//! The events with which the chapters (parts) of the simulation of a large cluster begin.

use orch_core::base::ids::{NodeId, ServiceId};
use orch_core::cluster::dispatch::{Assignment, Baseline, Publication};
use orch_core::cluster::lead::Lead;
use orch_core::cluster::level::Level;
use orch_core::control;
use orch_core::objects::node::{Availability, Role};
use orch_core::tasks::task_state::TaskState;

use super::{Crowd, GROUP, LOST, RECEIVER_EVERY, REPLICAS, TICK, address, specs};
use crate::Violation;
use crate::host::Wish;
use crate::intent::description;
use crate::queue::Queue;

impl Crowd {
    pub(super) fn join(&mut self, hosts: usize) -> Result<(), Violation> {
        while self.hosts.len() < hosts {
            let first = self.hosts.len();
            let some = first..hosts.min(first + GROUP);
            let nodes: Vec<NodeId> = some
                .map(|_| NodeId::from_random(self.dice.bits()))
                .collect();
            self.write(|tx| {
                for (number, node) in nodes.iter().enumerate() {
                    let address = address(first + number);
                    control::admit_node(tx, node, Role::Worker, Availability::Active)?;
                    control::open_session(tx, node, description(address, Level::CURRENT), address)?;
                }
                Ok(())
            })?;
            nodes.into_iter().for_each(|node| self.add_host(node));
        }
        Ok(())
    }

    pub(super) fn create(&mut self, tasks: u64) -> Result<(), Violation> {
        let network = self.write(|tx| control::create_network(tx, specs::network()))?;
        for number in 0..tasks / REPLICAS {
            let spec = specs::service(number, REPLICAS, network.clone());
            self.write(|tx| control::create_service(tx, spec))?;
        }
        Ok(())
    }

    pub(super) fn end_task(&mut self) -> Result<(), Violation> {
        let running = |t: &&std::sync::Arc<_>| {
            let task: &orch_core::objects::Task = t;
            task.status.state == TaskState::Running
        };
        let Some(task) = self.state.tasks().find(running) else {
            return Err(Violation::error("no task runs".to_owned()));
        };
        let (id, node) = (task.id.clone(), task.node.clone());
        let index = node.and_then(|node| self.places.get(&node).copied());
        let index = index.unwrap_or_default();
        self.hosts[index].exit(&id, 1);
        let wishes = self.hosts[index].drive(&id);
        self.grant(index, wishes)
    }

    pub(super) fn update(&mut self) -> Result<(), Violation> {
        let Some(service) = self.state.services().next() else {
            return Err(Violation::error("there is no service".to_owned()));
        };
        let (id, version): (ServiceId, u64) = (service.id.clone(), service.meta.version);
        let mut spec = service.spec.clone();
        spec.task.container.image = "image:2".to_owned();
        self.write(|tx| control::update_service(tx, &id, version, spec))
            .map(drop)
    }

    pub(super) fn lose(&mut self) -> Result<(), Violation> {
        let now = self.moment();
        for index in (1..self.hosts.len()).step_by(LOST) {
            self.hosts[index].crash();
            let node = &self.hosts[index].id;
            self.lead.broken(node, &index.to_string(), now);
        }
        Ok(())
    }

    pub(super) fn lose_one(&mut self) -> Result<(), Violation> {
        let index = self
            .hosts
            .iter()
            .rposition(|host| host.running().next().is_some());
        let index = index.ok_or_else(|| Violation::error("no task runs".to_owned()))?;
        self.hosts[index].crash();
        self.lead
            .broken(&self.hosts[index].id, &index.to_string(), self.moment());
        Ok(())
    }

    /// What each host has now. To save time, those that decode no messages share a baseline with
    /// only the common part, so they are sent a little more than real nodes.
    pub(super) fn baselines(&self) -> Vec<Baseline> {
        let known = |index: usize| {
            self.publication
                .assignment(&self.hosts[index].id)
                .unwrap_or_default()
        };
        let shared = Baseline::new(Assignment {
            network: known(0).network,
            ..Assignment::default()
        });
        let baseline = |index: usize| match index.is_multiple_of(RECEIVER_EVERY) {
            true => Baseline::new(known(index)),
            false => shared.clone(),
        };
        (0..self.hosts.len()).map(baseline).collect()
    }

    /// Replaces the leader by a new one, which has not sent any assignment yet. All hosts that were
    /// not lost connect to it.
    pub(super) fn change_leader(&mut self, baselines: &[Baseline]) -> Result<(), Violation> {
        self.lead = Lead::begin(1, self.state.clone(), TICK, self.moment());
        self.publication = Publication::default();
        self.beats = Queue::default();
        for index in 0..self.hosts.len() {
            if self.hosts[index].reachable() {
                self.open(index, baselines.get(index).cloned());
                let known = self.hosts[index].register();
                self.grant(index, known.into_iter().map(Wish::Report).collect())?;
            }
        }
        Ok(())
    }
}
