//! Checks that tasks stay with their data, outlast short outages, and do not run beside their
//! predecessors.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_core::base::ids::{NodeId, TaskId};
use orch_core::objects::node::Availability;
use orch_core::objects::options::node::DrainOrder;
use orch_core::objects::service::UpdateOrder;
use orch_core::objects::task::TaskOwner;
use orch_core::objects::{Reason, Task};
use orch_core::store::State;
use orch_core::tasks::task_state::{DesiredState, TaskState};

use super::drains::{node_of, slot_of};
use super::{Check, Excuse, Violation, ensure, placement, user};

/// Swarm's time from the loss of a node to the start of replacements.
const SWARM_FAILOVER: Duration = Duration::from_secs(20);

/// What the checks remember of earlier entries.
#[derive(Debug, Default)]
pub(super) struct Data {
    /// The node on which each replica with a volume ran last, by service name and slot.
    last_used: BTreeMap<(String, u64), NodeId>,
    /// Tasks beside which a replacement was allowed to start at some time.
    may_overlap: BTreeSet<TaskId>,
}

fn has_volume(task: &Task) -> bool {
    !task.spec.container.mounts.is_empty()
}

/// `world::storage` checks these.
pub(super) fn is_tracked(task: &Task) -> bool {
    // Rendering a name is slow, so the template is tested first.
    let mounts = task.spec.container.mounts.iter();
    mounts
        .filter_map(|mount| mount.local_volume())
        .any(user::volumes::is_tracked)
        && !user::volumes::of(task).is_empty()
}

fn replica_with_volume(task: &Task) -> Option<(String, u64)> {
    match &task.owner {
        TaskOwner::Service { name, slot, .. } if has_volume(task) && !is_tracked(task) => {
            Some((name.clone(), slot.number()?))
        }
        TaskOwner::Service { .. } | TaskOwner::Attachment { .. } => None,
    }
}

impl Data {
    /// Checks an entry.
    pub(super) fn check(&mut self, before: &State, after: &State) -> Result<(), Violation> {
        for change in after.changed_tasks(before) {
            let Some(task) = change.new else { continue };
            if change.old.is_none_or(|old| old.node.is_none()) && task.node.is_some() {
                self.task_stays_with_its_data(before, after, task)?;
            }
            match change.old {
                Some(old) => lost_task_stops_only_for_a_replacement(after, old, task)?,
                None => stateful_task_outlasts_a_short_outage(after, task)?,
            }
        }
        for change in after.changed_claims(before) {
            if let Some(gone) = change
                .old
                .filter(|old| after.node(&old.current.node).is_none())
            {
                self.last_used
                    .remove(&(gone.key.service.clone(), gone.key.slot));
            }
        }
        for task in after.tasks() {
            if task.occupies_node() && may_overlap(after, task) {
                self.may_overlap.insert(task.id.clone());
            }
            let is_alone = || {
                slot_of(after, task)
                    .all(|other| other.id == task.id || !(other.is_wanted() && other.has_started()))
            };
            let wanted = before.task(&task.id).filter(|old| old.is_wanted());
            if let (Some(replica), Some(node)) = (replica_with_volume(task), &task.node)
                && task.has_started()
                && is_alone()
            {
                let has_just_ended = wanted.is_some() && task.status.state.is_terminal();
                if task.is_wanted() || has_just_ended {
                    self.last_used.insert(replica, node.clone());
                } else if wanted.is_some_and(|old| !old.has_started())
                    && self.last_used.get(&replica) != Some(node)
                {
                    // It started and was told to stop in one entry. The order decides which copy
                    // is current, and the states do not show it.
                    self.last_used.remove(&replica);
                }
            }
        }
        final_pass_releases_no_task(before, after)?;
        switches_are_shown(before, after)
    }

    /// Checks the node that a task has just got.
    fn task_stays_with_its_data(
        &self,
        before: &State,
        after: &State,
        task: &Task,
    ) -> Result<(), Violation> {
        let home = replica_with_volume(task).and_then(|replica| self.last_used.get(&replica));
        let Some(home) = home else {
            return Ok(());
        };
        let could_run = [before, after].into_iter().all(|state| {
            state.node(home).is_some_and(|node| {
                node.may_serve()
                    && node.spec.availability != Availability::Drain
                    && placement::has_room(state, node, task)
            })
        });
        // A task may start and end within one entry.
        let has_just_run_elsewhere = slot_of(after, task).any(|other| {
            other.node.as_ref() != Some(home)
                && other.has_started()
                && before.task(&other.id).is_some_and(|old| old.is_wanted())
        });
        ensure!(
            Check::TaskStaysWithData,
            task.node.as_ref() == Some(home)
                || Excuse::HomeCannotRun.given(!could_run)
                || Excuse::JustRanElsewhere.given(has_just_run_elsewhere),
            "a task leaves its data on {home}: {task:#?}"
        );
        Ok(())
    }

    /// Checks a task whose process starts, against the processes that really run on all hosts.
    pub(super) fn predecessors_have_exited<'a>(
        &self,
        state: &State,
        new: &TaskId,
        running: impl Iterator<Item = &'a TaskId>,
    ) -> Result<(), Violation> {
        let is_strict =
            |task: &Task| !self.may_overlap.contains(&task.id) && node_of(state, task).is_some();
        let Some(new) = state.task(new) else {
            return Ok(());
        };
        let running = BTreeSet::from_iter(running);
        for old in slot_of(state, new).filter(|old| old.id != new.id) {
            ensure!(
                Check::PredecessorExited,
                !running.contains(&old.id)
                    || Excuse::MayOverlap.given(!is_strict(old) || !is_strict(new)),
                "a task starts while its predecessor runs: {new:#?} {old:#?}"
            );
        }
        Ok(())
    }
}

/// Whether another task of the slot may start before this one has exited.
fn may_overlap(state: &State, task: &Task) -> bool {
    if task.is_canary {
        return !task.spec.is_stateful();
    }
    let service = task.service().and_then(|id| state.service(id));
    let Some((service, node)) = service.zip(node_of(state, task)) else {
        return true;
    };
    let is_drained = node.spec.availability == Availability::Drain;
    let starts_first = user::order_of(&service.spec.name) == UpdateOrder::StartFirst
        || service.balance.is_some() && !has_volume(task)
        || is_drained && node.spec.options().drain_order == DrainOrder::StartFirst;
    // A slot that is emptied and filled again has no replacement.
    let is_emptied = task.desired == DesiredState::Remove
        || (is_drained && task.slot().is_some_and(|slot| slot.number().is_none()));
    starts_first
        || task.is_given_up
        || (node.unfit.is_some() && !task.has_started())
        || (!has_volume(task) && (node.unfit.is_some() || is_emptied))
}

/// Checks a new task: a failover does not begin early for a task that has started with a volume.
fn stateful_task_outlasts_a_short_outage(state: &State, new: &Task) -> Result<(), Violation> {
    if new.takeover() != Some(Reason::Failover) || !new.is_wanted() || !has_volume(new) {
        return Ok(());
    }
    for old in slot_of(state, new).filter(|old| old.is_serving()) {
        let outage = node_of(state, old).and_then(|node| node.outage);
        let waited = outage.map(|outage| new.meta.created_at.since(outage.since));
        ensure!(
            Check::OutlastsShortOutage,
            waited >= Some(SWARM_FAILOVER) || Excuse::LostPredecessor.given(old.is_given_up),
            "a task with data is replaced after {waited:?}: {old:#?}"
        );
    }
    Ok(())
}

/// Checks that a service's task on a lost or unfit node continues unless another one takes over.
fn lost_task_stops_only_for_a_replacement(
    state: &State,
    old: &Task,
    task: &Task,
) -> Result<(), Violation> {
    let is_stopped = old.is_serving()
        && task.is_leaving()
        && task.desired == DesiredState::Shutdown
        && !task.runs_once;
    let has_fault = node_of(state, task).is_some_and(|node| {
        node.spec.availability != Availability::Drain && (!node.may_serve() || node.unfit.is_some())
    });
    if is_stopped && has_fault && task.status == old.status {
        let mut others = slot_of(state, task);
        let is_replaced = others.any(|new| {
            new.id != task.id && new.occupies_node() && new.status.state >= TaskState::Ready
        });
        let service = task.service().and_then(|id| state.service(id));
        let is_asleep = service.is_some_and(|service| state.sleep_phase(service).is_stopped());
        let is_recovered = |name: &String| {
            state.volume(name).is_some_and(|volume| {
                let is_elsewhere = volume.loss.is_some() && volume.owner() != task.node.as_ref();
                is_elsewhere || (volume.revocation().is_some() && volume.operation.is_some())
            })
        };
        ensure!(
            Check::StopsOnlyForReplacement,
            is_replaced
                || Excuse::Asleep.given(is_asleep)
                || Excuse::Recovered.given(user::volumes::of(task).iter().any(is_recovered)),
            "a task is stopped without a replacement: {task:#?}"
        );
    }
    Ok(())
}

/// Checks that prepared tasks keep waiting while an operation needs their volumes at rest.
pub(super) fn final_pass_releases_no_task(before: &State, after: &State) -> Result<(), Violation> {
    for operation in after.operations().filter(|new| new.excludes_tasks()) {
        if !before
            .operation(&operation.id)
            .is_some_and(|old| old.excludes_tasks())
        {
            continue;
        }
        let waiting = before
            .tasks()
            .filter(|old| old.desired == DesiredState::Ready);
        for task in waiting.filter_map(|old| after.task(&old.id)) {
            let is_user = !task.local_volumes().is_disjoint(&operation.volumes);
            ensure!(
                Check::FinalPassReleasesNoTask.given(is_user && task.node.is_some()),
                task.desired != DesiredState::Running,
                "a task is released during {operation:#?}: {task:#?}"
            );
        }
    }
    Ok(())
}

/// Checks that a slot that changes its copy names the one that it has left.
fn switches_are_shown(before: &State, after: &State) -> Result<(), Violation> {
    for change in after.changed_claims(before) {
        let claims = change.old.zip(change.new);
        if let Some((old, new)) = claims.filter(|(old, _)| after.volume(&old.key.volume).is_none())
        {
            let is_left = old.current != new.current && after.node(&old.current.node).is_some();
            ensure!(
                Check::CopySwitchIsShown.given(is_left),
                new.left_behind().any(|copy| *copy == old.current),
                "a copy is left silently: {old:#?} {new:#?}"
            );
        }
    }
    Ok(())
}
