//! Keeps a replica with the data that orchd can neither see nor move: a host path, which another
//! node would give it empty, and shared storage, to which a cut-off predecessor may still write.

use super::claims::{MAX_JOB_SLOTS, replica};
use crate::networking::network::policy::ONE_OFF;
use crate::objects::options::cluster::HOST_LOSS_DELAY;
use crate::objects::options::volumes::{MOUNTS, Policy};
use crate::objects::{ClaimKey, Meta, Service, Task, VolumeClaim, VolumeCopy};
use crate::store::{State, Tx};
use crate::tasks::task_state::DesiredState;

/// The only node on which a task may start.
#[derive(Debug)]
pub(crate) struct Anchor {
    pub(crate) place: VolumeCopy,
    /// Why, and the way out. It begins with the path or the volume.
    pub(crate) reason: String,
}

/// Whether a service's replicas stay with their host paths and their shared storage.
fn stays_with_mounts(state: &State, service: &Service) -> bool {
    let options = service.spec.options();
    let (own, cluster) = (&options.volumes, state.cluster());
    let by_default = cluster.map(|of| of.spec.options()).is_some_and(|default| {
        default.mounts == Policy::Wait && own.policy.unwrap_or(default.volumes) != Policy::Prefer
    });
    options.host_loss_delay.is_none()
        && own.policy != Some(Policy::Prefer)
        && own.mounts.map_or(by_default, |own| own == Policy::Wait)
}

fn keys(task: &Task) -> impl Iterator<Item = ClaimKey> {
    task.written_host_paths().filter_map(|path| {
        let (service, slot) = replica(task)?;
        Some(ClaimKey {
            service: service.to_owned(),
            slot,
            volume: path,
        })
    })
}

/// The node with a host path that a task's slot has written to, if the task must stay there.
pub(crate) fn path_anchor(state: &State, task: &Task) -> Option<Anchor> {
    let claim = keys(task).find_map(|key| state.claim(&key))?;
    let service = state.service(task.service()?)?;
    let (path, host) = (&claim.key.volume, &claim.current.hostname);
    stays_with_mounts(state, service).then(|| Anchor {
        place: claim.current.clone(),
        reason: format!(
            "{path}: this host path has its data on {host}. If you have copied it, or all nodes \
             share it, give the service the label {MOUNTS}=prefer"
        ),
    })
}

/// The same, or else the silent node of one of the `earlier` tasks of its slot that may still write
/// to shared storage.
pub(crate) fn anchor<'a>(
    state: &State,
    task: &Task,
    mut earlier: impl Iterator<Item = &'a Task>,
) -> Option<Anchor> {
    let service = state.service(task.service()?)?;
    let mut mounts = task.spec.container.mounts.iter();
    if replica(task).is_none()
        || !mounts.any(|mount| mount.holds_state())
        || !stays_with_mounts(state, service)
    {
        return None;
    }
    path_anchor(state, task).or_else(|| earlier.find_map(|old| silent_writer(state, old)))
}

fn silent_writer(state: &State, task: &Task) -> Option<Anchor> {
    let node = state.node(task.node.as_ref()?)?;
    let may_run = task.has_started() || task.desired == DesiredState::Running;
    if node.outage.is_none() || !task.occupies_node() || !may_run {
        return None;
    }
    let mut mounts = task.spec.container.mounts.iter();
    let volume = mounts.find_map(|mount| mount.written_shared_volume(node))?;
    let host = node.name();
    Some(Anchor {
        place: VolumeCopy::on(node),
        reason: format!(
            "{volume}: the task on {host} may still write to it. Switch {host} off and run \
             \"orchctl node rm --force {host}\", or give the service the label {HOST_LOSS_DELAY}"
        ),
    })
}

/// Records the node on which a task has started with its host paths. A one-off job has no
/// successor.
pub(crate) fn record_host_paths(tx: &mut Tx<'_>, task: &Task) {
    let node = task.node.as_ref().and_then(|id| tx.node(id));
    let Some(node) = node.filter(|_| keys(task).next().is_some()).cloned() else {
        return;
    };
    let service = task.service().and_then(|id| tx.service(id));
    if service.is_none_or(|service| service.spec.labels.contains_key(ONE_OFF)) {
        return;
    }
    for key in keys(task).filter(|key| !task.runs_once || key.slot < MAX_JOB_SLOTS) {
        let known = tx.claim(&key);
        if known.is_none_or(|claim| claim.current.node != node.id) {
            let meta = known.map_or_else(Meta::default, |claim| claim.meta);
            tx.put(VolumeClaim {
                key,
                meta,
                task: task.id.clone(),
                current: VolumeCopy::on(&node),
                is_reused: false,
                earlier: Vec::new(),
            });
        }
    }
}
