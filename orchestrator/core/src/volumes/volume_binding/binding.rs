//! Ties a replica to the node with its tracked volumes.

use std::sync::Arc;

use super::faults::{has_failed_storage, possible_writer, unattended_owner};
use super::sightings::{self, awaited_nodes};
use crate::base::ids::{CopyId, NodeId};
use crate::base::planted::{self, Fault};
use crate::objects::lease::Lease;
use crate::objects::lineage::Origin;
use crate::objects::node::Availability;
use crate::objects::operation::Phase;
use crate::objects::options::volumes::Policy;
use crate::objects::volume::{CopyStatus, CurrentCopy, OperationKind};
use crate::objects::{Node, Operation, Task, Volume, VolumeCopy};
use crate::store::{State, Tx};

/// The tracked volumes of a task and of its placement group, with their operation.
#[derive(Debug, Default)]
pub struct Binding {
    volumes: Vec<Arc<Volume>>,
    operation: Option<Arc<Operation>>,
}

impl Binding {
    /// Empty for global tasks, which never change their node.
    pub fn of(state: &State, task: &Task) -> Self {
        if state.volumes().next().is_none() || super::replica(task).is_none() {
            return Self::default();
        }
        let own = task.volume_mounts();
        let own = own.filter_map(|(name, _)| state.volume_by_name(&name));
        let service = task.service().and_then(|id| state.service(id));
        let members = service.into_iter().flat_map(|of| state.group_of(of));
        let shared = members.flat_map(|member| state.volumes_of(&member.id));
        let binds = |volume: &&Arc<Volume>| {
            volume.candidates.is_empty()
                || volume.policy != Policy::Prefer
                || volume.clone_order.is_some()
        };
        let volumes: Vec<Arc<Volume>> = own.chain(shared).filter(binds).cloned().collect();
        let operations = volumes.iter();
        let operations = operations.filter_map(|of| state.operation(of.operation.as_ref()?));
        let rank = |of: &&Arc<Operation>| (of.excludes_tasks(), of.kind() == OperationKind::Move);
        Self {
            operation: operations.max_by_key(rank).cloned(),
            volumes,
        }
    }

    /// Whether the task has no tracked volume.
    pub fn is_empty(&self) -> bool {
        self.volumes.is_empty()
    }

    /// The volumes.
    pub fn volumes(&self) -> &[Arc<Volume>] {
        &self.volumes
    }

    /// The operation that concerns the task most.
    pub fn operation(&self) -> Option<&Operation> {
        self.operation.as_deref()
    }

    /// The node with the volumes; `None` if they have none yet, or several.
    pub fn owner(&self) -> Option<&NodeId> {
        let mut owners = self.volumes.iter().filter_map(|volume| volume.owner());
        let first = owners.next()?;
        owners.all(|other| other == first).then_some(first)
    }

    /// Whether a move is needed, and has failed or waits for its turn.
    pub fn is_move_delayed(&self) -> bool {
        let mut volumes = self.volumes.iter();
        volumes.any(|volume| {
            let mut requests = volume.queue.iter().map(|queued| queued.request.kind());
            volume.retry.is_some()
                || volume.is_queued
                || requests.any(|kind| kind == OperationKind::Move)
        })
    }

    /// Whether a task may remain on its node in spite of a drain or a constraint, because its
    /// volumes have yet to move.
    pub fn keeps(&self, task: &Task) -> bool {
        let is_moving = (self.operation()).is_some_and(|of| of.kind() == OperationKind::Move);
        (is_moving || self.is_move_delayed()) && task.node.as_ref() == self.owner()
    }

    /// Whether a task is on a node that neither has its volumes nor is getting them.
    pub fn strands(&self, task: &Task) -> bool {
        let target = self.operation().and_then(Operation::staging_node);
        let nodes = self.owner().zip(task.node.as_ref());
        nodes.is_some_and(|(owner, node)| node != owner && Some(node) != target)
    }

    /// Whether a prepared task must not start yet.
    pub fn holds(&self, task: &Task) -> bool {
        let mut owners = self.volumes.iter().filter_map(|volume| volume.owner());
        let is_elsewhere = owners.any(|owner| task.node.as_ref() != Some(owner));
        let is_excluded = self.operation().is_some_and(Operation::excludes_tasks);
        let is_unverified = self.volumes.iter().any(|volume| volume.is_unverified);
        is_elsewhere || is_unverified || (is_excluded && !planted::is(Fault::StartDuringFinalPass))
    }

    /// Why no node can run the task now, beginning with a volume's name.
    pub fn obstacle(&self, state: &State) -> Option<String> {
        let mut reasons = self.volumes.iter().filter_map(|volume| {
            Some(format!(
                "{}: {}",
                volume.name,
                unavailability(state, volume)?
            ))
        });
        reasons.next().or_else(|| {
            let mut volumes = Vec::from_iter(&self.volumes);
            // A volume that no task has created yet cannot move, so the others go to it.
            volumes.sort_by_key(|volume| {
                volume
                    .current
                    .iter()
                    .all(|copy| copy.status != CopyStatus::New)
            });
            let mut placed = volumes
                .into_iter()
                .filter_map(|of| Some((&of.name, &of.current.as_ref()?.place)));
            let (name, here) = placed.next()?;
            let (other, there) = placed.find(|(_, place)| place.node != here.node)?;
            let has_to_leave = state
                .node(&here.node)
                .is_some_and(|node| node.spec.availability == Availability::Drain);
            let (here, there) = (&here.hostname, &there.hostname);
            let (first, second) = (state.volume(name)?, state.volume(other)?);
            let command = rejoin(first, second).or_else(|| rejoin(second, first));
            let command = command.unwrap_or_else(|| match has_to_leave {
                true => format!("move {name} --to {there}"),
                false => format!("move {other} --to {here}"),
            });
            Some(format!(
                "{name}: it is on {here}, and volume {other} is on {there}. Run \"orchctl volume \
                 {command}\""
            ))
        })
    }

    /// What a task's volumes are waiting for or doing, if anything.
    pub fn describe(&self, state: &State) -> Option<String> {
        let operation = self
            .operation()
            .filter(|operation| !operation.kind().is_capture());
        if let Some(operation) = operation.or(self.operation().filter(|of| of.excludes_tasks())) {
            let name = operation.volumes.first()?;
            return Some(format!("{name}: {}", describe_operation(state, operation)));
        }
        self.obstacle(state)
            .or_else(|| self.awaited_clone(state))
            .or_else(|| {
                if let Some(queued) = self.volumes.iter().find(|volume| volume.is_queued) {
                    return Some(format!("{}: its move waits for its turn", queued.name));
                }
                let mut failed = self.volumes.iter();
                let (name, retry) = failed.find_map(|of| Some((&of.name, of.retry.as_ref()?)))?;
                let next = match retry.at {
                    Some(_) => "It is tried again later, or by",
                    None => "To try again, run",
                };
                let error = &retry.error;
                Some(format!(
                    "{name}: its move has failed: {error}. {next} \"orchctl volume move {name}\""
                ))
            })
    }

    /// Says which volume has yet to get the data of another one.
    pub(crate) fn awaited_clone(&self, state: &State) -> Option<String> {
        self.volumes.iter().find_map(|volume| {
            let (name, source) = (&volume.name, &volume.clone_order.as_ref()?.source);
            let before = volume
                .waiting_clone()
                .and_then(|_| state.operation(state.volume(source)?.operation.as_ref()?));
            Some(match before {
                Some(operation) => format!(
                    "{name}: its copy waits for a {} of {source}",
                    operation.kind().as_str()
                ),
                None => format!("{name}: copying {source}"),
            })
        })
    }

    /// Makes `node` the owner of the volumes that have none.
    pub(crate) fn settle_on(&self, tx: &mut Tx<'_>, node: &Node) {
        for volume in self.volumes.iter().filter(|of| of.current.is_none()) {
            let id = CopyId::from_random(tx.random());
            let copy = CurrentCopy::new(id.clone(), VolumeCopy::on(node), CopyStatus::New);
            let mut volume = Volume {
                current: Some(copy.beginning(id, Origin::Empty, tx.now())),
                ..Volume::clone(volume)
            };
            volume.supersede_old_copies();
            tx.put(volume);
        }
    }
}

/// The command that completes or undoes an `adopt` that has left another volume behind. A move
/// would combine data from different times.
fn rejoin(adopted: &Volume, left: &Volume) -> Option<String> {
    let timeline = adopted.timeline()?;
    if timeline.origin != Origin::Existing || left.timeline()?.began_at > timeline.began_at {
        return None;
    }
    let replaced = (adopted.old_copies.iter())
        .find(|old| old.since == timeline.began_at && Some(&old.place.node) == left.owner())?;
    let beside = (left.old_copies.iter()).find(|old| Some(&old.place.node) == adopted.owner());
    let (volume, copy) = beside.map_or((adopted, replaced), |copy| (left, copy));
    Some(format!(
        "adopt {} --node {}",
        volume.name, copy.place.hostname
    ))
}

/// Says how to choose a copy, with the ages of those that the nodes have.
fn how_to_adopt(state: &State, name: &str) -> String {
    let command = format!("choose a copy with \"orchctl volume adopt {name} --node NODE\"");
    let mut seen = sightings::sightings(state, name);
    seen.retain(|sighting| sighting.node.provides_volumes());
    match sightings::describe(seen).as_str() {
        "" => command,
        copies => format!("{command} ({copies})"),
    }
}

/// Names the nodes whose reports a restored cluster waits for.
fn awaited_reports(state: &State, volume: &Volume) -> Option<String> {
    /// Nodes that the message names.
    const NAMED: usize = 5;
    let awaited = volume.is_unverified.then(|| awaited_nodes(state))?;
    let names = Vec::from_iter(awaited.take(NAMED).map(|node| node.name())).join(", ");
    (!names.is_empty())
        .then(|| format!("the cluster was restored, and waits for the copies of {names}"))
}

const RECOVER: &str = "look for its backup with \"orchctl volume recover --all\"";

fn may_have_backup(state: &State, volume: &Volume) -> bool {
    let users = volume.users.iter();
    let mut services = users.filter_map(|user| state.service(&user.service));
    volume.backups.last.is_some()
        || services.any(|service| service.spec.options().volumes.has_backups())
}

/// Which ways out a text names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ways {
    All,
    /// For whoever is alarmed, and has not looked at the volume yet.
    KeepingData,
}

/// Why tasks cannot use a volume, and the ways out.
pub fn unavailability(state: &State, volume: &Volume) -> Option<String> {
    describe_unavailability(state, volume, Ways::All)
}

/// The same with only some of the ways.
pub(crate) fn describe_unavailability(
    state: &State,
    volume: &Volume,
    which: Ways,
) -> Option<String> {
    if let Some(reason) = awaited_reports(state, volume) {
        return Some(reason);
    }
    let name = &volume.name;
    if let Some(order) = volume.unfilled_clone() {
        let (source, error) = (&order.source, order.error.as_ref()?);
        return Some(format!(
            "copying {source} has failed: {error}. To try again, repeat the command"
        ));
    }
    let Some(current) = &volume.current else {
        return without_current_copy(state, volume, which);
    };
    let host = &current.place.hostname;
    if let Some(reason) = unattended_owner(state, volume) {
        return Some(match volume.revocation() {
            Some(revocation) => format!("its node {host} is down, and {}", revocation.status),
            None => format!("its node {host} is down, but its tasks may still run: {reason}"),
        });
    }
    let (fault, repair) = match (state.node(&current.place.node), &current.fault) {
        (None, _) => (format!("its node {host} was removed"), None),
        (Some(node), _) if !node.may_serve() => (
            format!("its node {host} is down"),
            Some(format!("bring {host} back")),
        ),
        (Some(node), _) if has_failed_storage(state, volume) => (
            format!(
                "its node {host} is unfit ({})",
                node.unfit.as_ref()?.label()
            ),
            Some(format!("repair {host}")),
        ),
        (Some(_), None) if volume.is_unverified => {
            (format!("its copy on {host} may be outdated"), None)
        }
        (Some(_), fault) => (format!("{} on {host}", fault.as_ref()?), None),
    };
    let ways = repair.into_iter().chain(other_data(state, volume));
    let ways = Vec::from_iter(ways.chain([last_resort(name, which)])).join(", or ");
    Some(
        match volume.revocation().map(|revocation| &revocation.status) {
            Some(status) if volume.operation.is_some() => format!("{fault}, and {status}"),
            Some(status) => format!("{fault}, and {status}. You can {ways}"),
            None => format!("{fault}: {ways}"),
        },
    )
}

/// The ways to data in place of a volume's current copy.
fn other_data(state: &State, volume: &Volume) -> Vec<String> {
    let Some(current) = &volume.current else {
        return Vec::new();
    };
    let (name, host) = (&volume.name, &current.place.hostname);
    let node = state.node(&current.place.node);
    // The record of a restored cluster may lack backups, and other volumes.
    let restore = if volume.backups.last.is_none() || volume.is_unverified {
        RECOVER.to_owned()
    } else if node.is_some_and(|node| !node.may_serve()) {
        format!("restore that node's volumes with \"orchctl volume recover {host}\"")
    } else {
        format!("restore its backup with \"orchctl volume restore {name}\"")
    };
    let is_elsewhere = |node: &Arc<Node>| node.id != current.place.node && node.has_volume(name);
    let owner = node.filter(|node| node.provides_volumes());
    let has_other = !volume.old_copies.is_empty()
        || state.nodes().any(is_elsewhere)
        || owner.is_some_and(|node| node.disk_volume(name).is_some());
    let restore = may_have_backup(state, volume).then_some(restore);
    let adopt = has_other.then(|| how_to_adopt(state, name));
    restore.into_iter().chain(adopt).collect()
}

/// Why tasks cannot use a volume that has no copy yet. Usually its first task may create one.
fn without_current_copy(state: &State, volume: &Volume, which: Ways) -> Option<String> {
    let adopt = || how_to_adopt(state, &volume.name);
    let mut failed = volume.outcome.iter().filter(|outcome| !outcome.is_success);
    let failed = failed.find(|outcome| outcome.kind == OperationKind::Restore);
    match (failed, volume.candidates.join(", ").as_str()) {
        (Some(_), _) => Some(format!(
            "its restore has failed: repeat it, or {}",
            last_resort(&volume.name, which)
        )),
        (None, "") => None,
        (None, nodes) if may_have_backup(state, volume) => {
            Some(format!("it exists on {nodes}: {RECOVER}, or {}", adopt()))
        }
        (None, nodes) => Some(format!("it exists on {nodes}: {}", adopt())),
    }
}

fn last_resort(name: &str, which: Ways) -> String {
    match which {
        Ways::All => format!("start without the data with \"orchctl volume forget {name}\""),
        Ways::KeepingData => format!("see \"orchctl volume inspect {name}\""),
    }
}

/// Whether a restore would replace a copy whose tasks may still acknowledge writes.
pub(crate) fn awaits_lease(state: &State, operation: &Operation) -> bool {
    let names = operation.volumes.iter();
    let mut leases = names.filter_map(|name| state.volume(name)?.current_lease());
    operation.kind() == OperationKind::Restore && leases.any(Lease::is_running_out)
}

/// What an operation is doing. It leaves out the progress, so that it seldom changes.
pub fn describe_operation(state: &State, operation: &Operation) -> String {
    let node = state.node(&operation.worker).map_or("", |node| node.name());
    let what = match operation.kind() {
        OperationKind::Move => format!("moving to {node}"),
        OperationKind::Backup => "backing up".to_owned(),
        OperationKind::Restore => format!("restoring on {node}"),
        OperationKind::Clone => format!("cloning on {node}"),
        OperationKind::Check => format!("reading its repository on {node}"),
    };
    match operation.phase {
        Phase::Preparing | Phase::Uploading => what,
        _ if awaits_lease(state, operation) => {
            format!("{what}, waiting for the lost node's lease to run out")
        }
        Phase::Prepared => format!("{what}, waiting for replacement tasks and running jobs"),
        Phase::Stopping => {
            let mut names = operation.volumes.iter();
            match names.find_map(|name| possible_writer(state, state.volume(name)?)) {
                Some(task) => format!(
                    "{what}, waiting for {task} to stop on its unfit node: end its process, or \
                     switch that node off"
                ),
                None => format!("{what}, stopping its tasks"),
            }
        }
        Phase::Finishing => format!("{what}, final pass"),
    }
}
