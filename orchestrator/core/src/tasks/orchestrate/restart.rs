//! Wishes to replace tasks that have ended, or that cannot continue on their node or without
//! their owner.

use std::sync::Arc;
use std::time::Duration;

use super::drain::order;
use super::failover;
use super::predicates::{
    is_drained, is_newer, is_up_to_date, lost_node, node_of, runs_on_paused_node,
};
use super::slots::{Slot, should_restart};
use super::wish::{Request, Successor, Wish};
use crate::base::alarm::Alarm;
use crate::base::time::Timestamp;
use crate::objects::task::RestartPolicy;
use crate::objects::{Crashes, Reason, Service, Task};
use crate::store::{State, Tx};
use crate::tasks::schedule;
use crate::tasks::sidecars::has_lost_owner;
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::volumes::volume_binding::Binding;

/// Such a task stops at once. It gets a successor if the restart policy says so.
pub(super) fn wish(
    tx: &Tx<'_>,
    service: &Service,
    slot: &Slot,
    task: &Arc<Task>,
    alarm: &mut Alarm,
) -> Wish {
    let reason =
        if is_over(tx, task, alarm) || failover::ends_at_once(tx, (service, slot), task, alarm) {
            Reason::Restart
        } else if !task.status.state.is_terminal() && has_lost_owner(tx, task) {
            Reason::Owner
        } else if is_evicted(tx, task) && !order::holds_stop(tx, task) {
            Reason::Eviction
        } else {
            return Wish::Keep;
        };
    // The newest task decides, as it does on whether the slot is live.
    let again = slot
        .newest()
        .is_some_and(|newest| should_restart(newest, slot))
        || was_shut_down_while_wanted(task)
        || (reason == Reason::Owner && follows_owner(task));
    let time = restart_at(tx, task);
    let successor = match task.takeover() {
        Some(takeover) => Successor::TakesOver(time, takeover),
        None => Successor::After(time),
    };
    Request::new(reason, Some(task))
        .stopping([task], DesiredState::Shutdown)
        .with((again && !is_replaced(tx, service, slot, task)).then_some(successor))
        .into()
}

/// Adds a request that is being carried out to the statistics of its service.
pub(super) fn count(tx: &mut Tx<'_>, service: &Service, request: &Request) {
    let Some(task) = request.old.as_ref().and_then(|id| tx.task(id)).cloned() else {
        return;
    };
    if task.ran_out_of_memory() {
        tx.update_stats(&service.id, |stats| stats.oom_kills += 1);
    }
    if request.successor.is_some() && (task.has_exited() || task.is_unhealthy()) {
        let now = tx.now();
        tx.update_stats(&service.id, |stats| {
            stats.restarts += 1;
            if is_crash(&task) {
                stats.crashes = Some(with_crash(stats.crashes, service, &task, now));
            }
        });
    }
}

/// Workers exit with 0 on purpose after some work, or to run again after a long delay.
fn is_crash(ended: &Task) -> bool {
    let delay = ended.spec.restart.as_ref().and_then(|policy| policy.delay);
    let uptime = ended
        .running_since
        .map(|start| ended.status.since.since(start));
    ended.status.state != TaskState::Complete
        || delay.max(uptime).unwrap_or_default() <= RestartPolicy::DEFAULT_DELAY
}

fn with_crash(known: Option<Crashes>, service: &Service, task: &Task, now: Timestamp) -> Crashes {
    let spec_version = service.spec_version;
    let known =
        known.filter(|known| known.is_recent(now) && task.spec_version <= known.spec_version);
    let (count, first, last) = match known {
        None => (1, now, now),
        Some(known) if task.meta.created_at < known.last && now < known.last + Crashes::BURST => {
            (known.count, known.first, known.last)
        }
        Some(known) => (known.count + 1, known.first, now),
    };
    Crashes {
        count,
        first,
        last,
        spec_version,
    }
}

/// Whether a sidecar gets a successor with its owner, whatever its restart policy says. A job must
/// not do its work twice, and no client would attach to the successor of `compose run`.
fn follows_owner(task: &Task) -> bool {
    !task.runs_once || !(task.has_started() || task.spec.container.options().attached)
}

/// Either its node has stopped it with its owner, or the cluster has since gone back to an earlier
/// state. In that case its successor is stopped now, because this state lacks it.
fn was_shut_down_while_wanted(task: &Task) -> bool {
    task.status.state == TaskState::Shutdown && !task.runs_once
}

/// Whether another task of the slot stays and takes the place of one that has `ended`. An older
/// task with an older spec does not: it only serves until an update that starts first has
/// succeeded.
fn is_replaced(state: &State, service: &Service, slot: &Slot, ended: &Task) -> bool {
    let stays = |task: &Task| !is_drained(state, task) || Binding::of(state, task).keeps(task);
    let mut staying = slot
        .wanted()
        .filter(|task| task.id != ended.id && stays(task));
    staying.any(|task| is_up_to_date(service, task) || is_newer(task, ended))
}

/// Whether a wanted task has ended, or its node was removed. A task that ended while it waited for
/// its start counts only when that wait is over, so that a task that cannot be prepared is not
/// replaced again and again without a pause.
fn is_over(tx: &Tx<'_>, task: &Task, alarm: &mut Alarm) -> bool {
    if !task.status.state.is_terminal() {
        return task.node.is_some() && node_of(tx, task).is_none();
    }
    if task.is_done() {
        return false;
    }
    match task.waits(tx.now()) {
        Some(at) => {
            alarm.set(at);
            false
        }
        None => true,
    }
}

/// Whether a task must leave its node, and need not wait for the pace of a drain.
fn is_evicted(state: &State, task: &Task) -> bool {
    let runs = task.status.state == TaskState::Running;
    // A global task on trial may wait for a node that it does not fit, and so would its successor.
    let service = task.service().and_then(|id| state.service(id));
    let may_wait = task.status.state <= TaskState::Pending
        && service.is_some_and(|service| service.trial.is_some());
    !task.status.state.is_terminal()
        && ((!may_wait && is_misplaced(state, task)) || (is_drained(state, task) && !runs))
}

/// Whether a task's node no longer meets the task's constraints, because its labels or its role
/// have changed.
pub(super) fn is_misplaced(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    node.is_some_and(|node| !schedule::may_run_on(&task.spec.placement, node))
        && !runs_on_paused_node(state, task)
}

/// When a task's replacement may start: after the policy's delay, or at once if the task had to
/// leave its node, because the delay is meant for tasks that fail. If the task itself still had to
/// wait, so does its replacement.
fn restart_at(tx: &Tx<'_>, task: &Task) -> Timestamp {
    let policy = task.spec.restart.as_ref();
    let ended = task.status.state.is_terminal();
    let delay = match lost_node(tx, task) || is_drained(tx, task) || !ended {
        true => Duration::ZERO,
        false => policy
            .and_then(|p| p.delay)
            .unwrap_or(RestartPolicy::DEFAULT_DELAY),
    };
    (tx.now() + delay).max(task.waits(tx.now()).unwrap_or_default())
}
