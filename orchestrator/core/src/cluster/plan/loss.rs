//! What the loss of a node would mean for each service, from the states before and after it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::base::time::Timestamp;
use crate::cluster::outage;
use crate::objects::{Node, Service, SlotId, Task, Volume};
use crate::store::State;
use crate::volumes::volume_binding::Binding;
use crate::volumes::volume_lifecycle::last_backup;

/// About how long the leader takes to notice that a node is silent, with the default tick.
const DETECTION: Duration = Duration::from_millis(1500);

/// The consequences of a node's loss.
#[derive(Debug, Clone)]
pub struct NodeLoss {
    /// Without a quorum, nothing is replaced or recovered.
    pub ends_quorum: bool,
    /// By the services' names.
    pub services: BTreeMap<String, Impact>,
}

/// The consequences for one service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Impact {
    /// What happens to it.
    pub outcome: Outcome,
    /// Its tasks that serve on other nodes.
    pub remaining: usize,
    /// Its volumes and host paths on the node.
    pub data: Vec<Exposure>,
}

/// What happens to a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// It has nothing on the node.
    Unaffected,
    /// Its global task ends with the node.
    Shrinks,
    /// Its other tasks keep or elect a primary.
    FailsOver,
    /// Its tasks start elsewhere after this time, without their data.
    Replaced(Duration),
    /// Its volumes are restored elsewhere after this time, or after their download.
    Recovered(Duration),
    /// It waits for the node or for a user, for this reason.
    Waits(String),
    /// Its lease runs out within this time, because no quorum renews it.
    Silenced(Duration),
}

/// Data that only the lost node has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exposure {
    /// The volume or the path.
    pub name: String,
    /// Its size, if that is known.
    pub bytes: Option<u64>,
    /// `None` if it has no backup.
    pub backup_age: Option<Duration>,
    /// The limit of its automatic recovery.
    pub max_loss: Option<Duration>,
}

struct Scene<'a> {
    before: &'a State,
    after: &'a State,
    node: &'a Node,
    now: Timestamp,
    ends_quorum: bool,
}

/// `after` is the state at the end of the simulation.
pub(super) fn assess(before: &State, after: &State, node: &Node, now: Timestamp) -> NodeLoss {
    let managers = || after.nodes().filter(|node| node.manager.is_some());
    let ends_quorum = 2 * managers().filter(|node| node.may_serve()).count() <= managers().count();
    let scene = Scene {
        before,
        after,
        node,
        now,
        ends_quorum,
    };
    let services = before
        .services()
        .map(|service| (service.spec.name.clone(), scene.impact(service)));
    NodeLoss {
        ends_quorum,
        services: services.collect(),
    }
}

fn live_tasks<'a>(state: &'a State, service: &'a Service) -> impl Iterator<Item = &'a Task> {
    let tasks = state.tasks_of(Some(&service.id)).map(AsRef::as_ref);
    tasks.filter(|task: &&Task| task.is_wanted() && !task.status.state.is_terminal())
}

impl Scene<'_> {
    fn impact(&self, service: &Service) -> Impact {
        let (lost, others): (Vec<&Task>, Vec<&Task>) = live_tasks(self.before, service)
            .partition(|task| task.node.as_ref() == Some(&self.node.id));
        let remaining = others
            .iter()
            .filter(|task| task.is_serving() && self.is_placed(task))
            .count();
        // A service without tasks has volumes too, and a task also depends on those of its group.
        let bound = live_tasks(self.before, service)
            .flat_map(|task| Binding::of(self.before, task).volumes().to_vec());
        let own = || self.before.volumes_of(&service.id);
        let is_here = |volume: &Arc<Volume>| volume.owner() == Some(&self.node.id);
        let (here, elsewhere): (Vec<_>, Vec<_>) = own().cloned().chain(bound).partition(is_here);
        let outcome = match longest_lease(&elsewhere).filter(|_| self.ends_quorum) {
            Some(lease) => Outcome::Silenced(lease),
            None => self.outcome(service, &lost, &here, remaining),
        };
        let mut names = BTreeSet::from_iter(lost.iter().flat_map(|task| task.local_data()));
        names
            .retain(|name| !self.node.has_unchanged_volume(name) && !self.node.shares_volume(name));
        names.extend(
            own()
                .filter(|volume| is_here(volume))
                .map(|volume| volume.name.clone()),
        );
        let data = names.into_iter().map(|name| self.exposure(name)).collect();
        Impact {
            outcome,
            remaining,
            data,
        }
    }

    /// Whether a task has a node that is still up.
    fn is_placed(&self, task: &Task) -> bool {
        let node = task.node.as_ref().and_then(|id| self.after.node(id));
        node.is_some_and(|node| node.may_serve())
    }

    fn outcome(
        &self,
        service: &Service,
        lost: &[&Task],
        volumes: &[Arc<Volume>],
        remaining: usize,
    ) -> Outcome {
        let is_replica = |task: &&Task| matches!(task.slot(), Some(SlotId::Number(_)));
        if lost.is_empty() && volumes.is_empty() {
            return Outcome::Unaffected;
        } else if self.ends_quorum {
            return Outcome::Waits("there is no quorum".to_owned());
        } else if service.spec.options().endpoint.primary.is_some() && remaining > 0 {
            return Outcome::FailsOver;
        } else if volumes.is_empty() && !lost.iter().any(is_replica) {
            return Outcome::Shrinks;
        }
        let obstacle =
            (volumes.iter().find_map(|volume| self.why_stranded(volume))).or_else(|| {
                lost.iter()
                    .find_map(|task| self.why_not_replaced(service, task))
            });
        let until_down = outage::until_down(self.before);
        match (obstacle, longest_lease(volumes)) {
            (Some(reason), _) => Outcome::Waits(reason),
            (None, Some(lease)) => Outcome::Recovered(DETECTION + lease.max(until_down)),
            (None, None) => {
                let delays = lost
                    .iter()
                    .map(|task| outage::failover_delay(self.before, service, task));
                Outcome::Replaced(DETECTION + delays.max().unwrap_or_default())
            }
        }
    }

    fn why_stranded(&self, volume: &Volume) -> Option<String> {
        let volume = self.after.volume(&volume.name);
        let volume = volume.filter(|volume| volume.owner() == Some(&self.node.id))?;
        let (name, host) = (&volume.name, self.node.name());
        Some(match (volume.revocation(), &volume.backups.last) {
            (Some(revocation), _) => revocation.status.clone(),
            (None, Some(_)) => {
                format!("volume {name} needs {host}, or \"orchctl volume recover {host}\"")
            }
            (None, None) => format!("volume {name} needs {host}"),
        })
    }

    fn why_not_replaced(&self, service: &Service, lost: &Task) -> Option<String> {
        let mut successors = live_tasks(self.after, service);
        match successors.find(|task| task.slot() == lost.slot() && task.node != lost.node) {
            Some(task) => (!self.is_placed(task)).then(|| task.status.error.clone()),
            None => Some("its restart policy allows no replacement".to_owned()),
        }
    }

    fn exposure(&self, name: String) -> Exposure {
        let volume = self.before.volume(&name);
        let lease = volume.and_then(|volume| volume.current_lease());
        let backup = volume.and_then(|volume| {
            // A backup of an unknown timeline counts too.
            let last = volume.backups.last.as_ref();
            last_backup(volume).or(last.filter(|last| last.timeline.is_none()))
        });
        Exposure {
            bytes: volume.and_then(|volume| volume.size),
            backup_age: backup.map(|last| self.now.since(last.taken_at)),
            max_loss: lease.map(|lease| lease.terms.max_loss),
            name,
        }
    }
}

fn longest_lease(volumes: &[Arc<Volume>]) -> Option<Duration> {
    let leases = volumes.iter().filter_map(|volume| volume.current_lease());
    leases.map(|lease| lease.terms.after).max()
}
