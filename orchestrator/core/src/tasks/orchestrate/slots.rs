//! The tasks of a service by slot.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_common::START_ATTEMPTS;

use crate::base::ids::ServiceId;
use crate::objects::task::{RestartCondition, RestartPolicy, TaskOwner};
use crate::objects::{Reason, Replacement, Service, SlotId, Task};
use crate::store::{State, Tx};
use crate::tasks::task_state::{DesiredState, TaskState};

use super::tasks::{new_task, stop};
use crate::base::time::Timestamp;
use crate::volumes::volume_binding;

/// The slots of one service that have tasks.
#[derive(Debug, Default)]
pub(super) struct Slots(pub BTreeMap<SlotId, Slot>);

impl Slots {
    /// The slots of the services that have these tasks. Canaries are left out: they neither fill
    /// a slot nor count for its restarts.
    pub(super) fn by_service<'a>(
        tasks: impl Iterator<Item = &'a Arc<Task>>,
    ) -> BTreeMap<ServiceId, Self> {
        Self::group(tasks.filter(|task| !task.is_canary))
    }

    /// The same for the canaries among these tasks.
    pub(super) fn of_canaries<'a>(
        tasks: impl Iterator<Item = &'a Arc<Task>>,
    ) -> BTreeMap<ServiceId, Self> {
        Self::group(tasks.filter(|task| task.is_canary))
    }

    fn group<'a>(tasks: impl Iterator<Item = &'a Arc<Task>>) -> BTreeMap<ServiceId, Self> {
        let mut services = BTreeMap::<ServiceId, Self>::new();
        for task in tasks {
            let (Some(service), Some(id)) = (task.service(), task.slot()) else {
                continue;
            };
            let slots = services.entry(service.clone()).or_default();
            let slot = slots.0.entry(id.clone()).or_default();
            slot.0.push(Arc::clone(task));
        }
        for slot in services.values_mut().flat_map(|s| s.0.values_mut()) {
            Task::sort_oldest_first(&mut slot.0);
        }
        services
    }

    /// The slots that hold a replica, or whose last task ended and must not restart.
    pub(super) fn live(&self) -> impl Iterator<Item = (&SlotId, &Slot)> {
        self.0.iter().filter(|(_, slot)| slot.is_live())
    }

    /// Whether a slot is one of those in [`live`](Self::live).
    pub(super) fn is_live(&self, id: &SlotId) -> bool {
        self.0.get(id).is_some_and(Slot::is_live)
    }

    /// Makes the first task of a slot, or of a run of its job.
    pub(super) fn create(
        &mut self,
        tx: &mut Tx<'_>,
        service: &Service,
        id: &SlotId,
        not_before: Option<Timestamp>,
    ) {
        let slot = self.0.entry(id.clone()).or_default();
        // After scaling down and up again, the slot's last task may still be writing.
        let has_writer = slot
            .0
            .iter()
            .any(|task| task.occupies_node() && task.spec.is_stateful());
        let not_before = not_before.or(has_writer.then_some(tx.now()));
        let mut task = new_task(tx, service, id, not_before);
        if not_before.is_some() {
            task.replaces = Some(Replacement {
                task: None,
                reason: Reason::Restart,
            });
        }
        slot.push(tx, task);
    }

    /// Records which copies of their volumes the slots use. Of two tasks that run, the older one
    /// counts: the newer one may yet be cancelled.
    pub(super) fn record_volumes(&self, tx: &mut Tx<'_>) {
        for slot in self.0.values() {
            if let Some(task) = slot.wanted().find(|task| task.has_started()) {
                volume_binding::record_start(tx, task);
                volume_binding::record_host_paths(tx, task);
            }
        }
    }
}

/// The tasks of one slot, oldest first.
#[derive(Debug, Default)]
pub(super) struct Slot(pub Vec<Arc<Task>>);

impl Slot {
    /// The tasks that are wanted.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.0.iter().filter(|t| t.is_wanted())
    }

    /// The tasks that were not scaled away. Those that were are deleted and say nothing about the
    /// slot.
    pub(super) fn history(&self) -> impl DoubleEndedIterator<Item = &Arc<Task>> {
        self.0.iter().filter(|t| t.desired != DesiredState::Remove)
    }

    /// The newest task of its history.
    pub(super) fn newest(&self) -> Option<&Arc<Task>> {
        self.history().next_back()
    }

    /// Whether it has slept, and has no successor yet.
    pub(super) fn is_asleep(&self) -> bool {
        self.wanted().next().is_none() && self.newest().is_some_and(|task| task.has_slept)
    }

    /// The task that still served when it fell asleep, or else its newest one.
    pub(super) fn sleeper(&self) -> Option<&Arc<Task>> {
        let newest = self.newest()?;
        let older = newest
            .slept_beside
            .as_ref()
            .and_then(|id| self.history().find(|task| task.id == *id));
        older.or(Some(newest))
    }

    /// See [`Slots::live`].
    pub(super) fn is_live(&self) -> bool {
        self.wanted().next().is_some()
            || self.is_asleep()
            || self
                .newest()
                .is_some_and(|task| !should_restart(task, self))
    }

    /// Marks those of its tasks to be stopped that match `which`.
    pub(super) fn stop(
        &mut self,
        tx: &mut Tx<'_>,
        desired: DesiredState,
        which: impl Fn(&Task) -> bool,
    ) {
        for task in self.0.iter_mut().filter(|t| which(t)) {
            stop(tx, Task::clone(task), desired);
            refresh(tx, task);
        }
    }

    /// Stores new versions of its tasks, where `change` returns one.
    pub(super) fn change(
        &mut self,
        tx: &mut Tx<'_>,
        change: impl Fn(&State, &Task) -> Option<Task>,
    ) {
        for task in &mut self.0 {
            if let Some(changed) = change(tx, task) {
                tx.put(changed);
                refresh(tx, task);
            }
        }
    }

    /// When another attempt to replace its running task may start: at once, unless the last attempt
    /// has ended by itself.
    pub(super) fn retry_at(&self, now: Timestamp) -> Timestamp {
        let has_ended =
            |task: &Arc<Task>| task.has_failed() || task.status.state == TaskState::Complete;
        match self.newest().is_some_and(has_ended) {
            true => now + RestartPolicy::DEFAULT_DELAY,
            false => now,
        }
    }

    /// A copy with only some of its tasks.
    pub(super) fn part(&self, is_included: impl Fn(&Task) -> bool) -> Self {
        Self(
            self.0
                .iter()
                .filter(|task| is_included(task))
                .cloned()
                .collect(),
        )
    }

    /// Makes a canary an ordinary task of this slot.
    pub(super) fn adopt(&mut self, tx: &mut Tx<'_>, mut canary: Task) {
        canary.is_canary = false;
        self.push(tx, canary);
        Task::sort_oldest_first(&mut self.0);
    }

    /// Stores a new task in this slot.
    pub(super) fn push(&mut self, tx: &mut Tx<'_>, task: Task) {
        let mut task = Arc::new(task);
        tx.put(Task::clone(&task));
        refresh(tx, &mut task);
        self.0.push(task);
    }

    /// Lets a waiting task start.
    pub(super) fn start(&mut self, tx: &mut Tx<'_>, index: usize) {
        if let Some(task) = self.0.get_mut(index) {
            tx.put(Task {
                desired: DesiredState::Running,
                ..Task::clone(task)
            });
            refresh(tx, task);
        }
    }
}

/// Updates `task` to what the transaction stored.
fn refresh(tx: &Tx<'_>, task: &mut Arc<Task>) {
    if let Some(stored) = tx.task(&task.id) {
        *task = Arc::clone(stored);
    }
}

/// Whether the policy wants another task after this one. The answer depends on the task and on its
/// slot's history only, so that every pass gets the same one.
pub(super) fn should_restart(task: &Task, slot: &Slot) -> bool {
    if task.is_done() {
        return false;
    }
    let Some(policy) = task.spec.restart.as_ref().filter(|_| !task.has_slept) else {
        return true;
    };
    if always_fails_over(task)
        && !has_ended_by_itself(task)
        && failed_starts(task, slot) < START_ATTEMPTS
    {
        return true;
    }
    let wanted = match policy.condition {
        RestartCondition::Any => true,
        RestartCondition::OnFailure => task.status.state != TaskState::Complete,
        RestartCondition::None => false,
    };
    wanted && (policy.max_attempts == 0 || attempts(policy, task, slot) < policy.max_attempts)
}

/// How many tasks of the same spec in a row, up to this one, could not be started.
fn failed_starts(task: &Task, slot: &Slot) -> usize {
    let earlier = slot.history().rev().skip_while(|other| other.id != task.id);
    earlier
        .take_while(|other| {
            other.spec_version == task.spec_version && other.was_kept_from_starting()
        })
        .count()
}

/// Whether a task's end is its own doing, and not that of its node.
fn has_ended_by_itself(task: &Task) -> bool {
    task.has_exited() && !task.was_kept_from_starting()
}

/// Whether only the exits of a task's process count for its restart policy. A job never runs again
/// against its policy.
pub(super) fn always_fails_over(task: &Task) -> bool {
    let TaskOwner::Service { labels, .. } = &task.owner else {
        return false;
    };
    !task.runs_once && labels.options().always_fails_over
}

/// Restarts in the slot so far, of the same spec and within the policy's window: every task but the
/// first is one. Tasks that were scaled away do not count, nor those that rebalancing, a move or
/// a failover has made.
fn attempts(policy: &RestartPolicy, task: &Task, slot: &Slot) -> u64 {
    let since = policy
        .window
        .filter(|w| !w.is_zero())
        .map_or(Timestamp::default(), |window| {
            let end = task.status.since.as_nanos();
            let span = u64::try_from(window.as_nanos()).unwrap_or(u64::MAX);
            Timestamp::from_nanos(end.saturating_sub(span))
        });
    let same_spec = slot
        .history()
        .filter(|other| other.spec_version == task.spec_version);
    if always_fails_over(task) {
        let is_earlier_exit =
            |t: &&Arc<Task>| t.id != task.id && has_ended_by_itself(t) && t.status.since >= since;
        let repeated_starts = failed_starts(task, slot).saturating_sub(1);
        return (same_spec.filter(is_earlier_exit).count() + repeated_starts) as u64;
    }
    let is_attempt = |task: &Task| {
        task.is_successor()
            && !matches!(
                task.reason(),
                Some(Reason::Failover | Reason::Move | Reason::Sleep | Reason::Owner)
            )
    };
    let restarts = same_spec
        .skip(1)
        .filter(|task| task.meta.created_at >= since && is_attempt(task));
    restarts.count() as u64
}
