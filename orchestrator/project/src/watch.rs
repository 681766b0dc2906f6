//! Follows a running step, and gives each wait its deadline.

use std::time::Duration;

use orch_common::Cause;

use crate::Names;
use crate::plan::{Action, Effect, Grace, Plan, Reached};
use crate::readiness::{
    Baseline, Failure, Goal, Readiness, ServiceView, TaskView, Wait, WaitKind, judge,
};

/// How long a replica may wait for something that only a person can change. The tasks of a lost
/// node are replaced well within this time.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(45);
/// How long the next replica may take, beyond the times in its spec. A database may replay its log
/// for minutes.
pub const START_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The memory of one wait. Times are on any monotonic clock.
#[derive(Debug, Default)]
pub struct Watch {
    /// The tasks that could not start. They count even after the task history has lost them.
    failed_starts: Vec<TaskView>,
    /// The time of the last check, and what was waited for then.
    last: Option<(Duration, WaitKind)>,
    /// The most replicas that have reached the goal so far.
    reached: u64,
    /// The time since that number grew, without the waits that have no limit.
    waited: Duration,
    /// The time for which the service has been stalled without a break.
    stalled: Duration,
    /// Since when a new service has been ready.
    ready_since: Option<Duration>,
    /// Since when it has had a task whose routed port is closed.
    closed_since: Option<Duration>,
    /// The tasks whose `post_start` hooks had failed before the wait began.
    earlier_hook_failures: Option<Names>,
}

impl Plan {
    /// What a running step waits for, if that concerns a service.
    pub fn goal(&self, index: usize) -> Option<Goal> {
        let step = &self.steps[index];
        if let Action::Await(goal) = step.action {
            return Some(goal);
        }
        step.stops_tasks().then_some(Goal::Exited)
    }
}

impl Watch {
    /// Ends a running step if its service has reached the goal, has failed or is late. Otherwise
    /// returns what it waits for.
    pub fn advance(
        &mut self,
        plan: &mut Plan,
        index: usize,
        mut service: ServiceView,
        now: Duration,
    ) -> Option<Wait> {
        let goal = plan.goal(index)?;
        let asked = Duration::from_secs(plan.timeout_seconds);
        service.start_time = service.start_time.max(asked.saturating_sub(START_TIMEOUT));
        let canary = service.update.as_ref().filter(|update| update.is_canary);
        let notice = canary.map(|update| update.message.clone());
        // A canary is held until a person promotes it, so its update does not converge.
        let is_held = goal == Goal::Converged && canary.is_some();
        let goal = if is_held { Goal::Ready } else { goal };
        // A job that exists twice would do its work twice.
        let may_run_twice = plan.recreates(index) && !service.tasks.iter().all(TaskView::has_ended);
        // A service that is recreated must not stay removed, and `kill` runs no hooks.
        if !plan.recreates(index)
            && plan.grace != Some(Grace::Kill)
            && let Some(failure) = self.failed_hook(&service, &plan.baseline(index), goal)
        {
            plan.end(index, Err(failure));
            return None;
        }
        let result = match self.check(service, &plan.baseline(index), goal, now) {
            Readiness::Waiting(wait) => return Some(wait),
            Readiness::Ready(_) if may_run_twice => Err(Failure::new(
                "a task may still run on a node that is down: deploy again once it has stopped",
            )),
            Readiness::Ready(_) if goal == Goal::Exited => Ok(None),
            Readiness::Ready(summary) => Ok(Some(Effect::Reached(Reached { summary, notice }))),
            Readiness::Failed(failure) => Err(failure),
        };
        plan.end(index, result);
        None
    }

    /// As in Compose, a hook fails only the command that has caused it to run. So waking and drains
    /// go on, and so does the same command when it is repeated.
    pub(crate) fn failed_hook(
        &mut self,
        service: &ServiceView,
        baseline: &Baseline,
        goal: Goal,
    ) -> Option<Failure> {
        let failed = |cause| {
            service
                .tasks
                .iter()
                .filter(move |task| task.cause == Some(cause))
        };
        let task = if goal == Goal::Exited {
            failed(Cause::PreStopFailed).find(|task| baseline.live.contains(&task.id))
        } else {
            let ids = || {
                failed(Cause::PostStartFailed)
                    .map(|task| task.id.clone())
                    .collect()
            };
            let earlier = self.earlier_hook_failures.get_or_insert_with(ids);
            failed(Cause::PostStartFailed).find(|task| !earlier.contains(&task.id))
        }?;
        Some(Failure::new(&task.error))
    }

    /// Like [`judge`], but a wait fails at its deadline.
    pub fn check(
        &mut self,
        mut service: ServiceView,
        baseline: &Baseline,
        goal: Goal,
        now: Duration,
    ) -> Readiness {
        self.failed_starts
            .retain(|old| service.tasks.iter().all(|task| task.id != old.id));
        service
            .tasks
            .splice(..0, std::mem::take(&mut self.failed_starts));
        self.failed_starts.extend(
            service
                .tasks
                .iter()
                .filter(|task| task.has_not_started())
                .cloned(),
        );
        let mut readiness = judge(&service, baseline, goal);
        if goal == Goal::Ready {
            readiness = self.follow_first_start(&service, readiness, now);
        }
        if let Readiness::Ready(summary) = &readiness
            && goal == Goal::Started
            && service.has_surplus()
        {
            readiness = Readiness::Waiting(Wait {
                kind: WaitKind::InProgress,
                reached: self.reached,
                message: format!("{summary} (stopping the other replicas)"),
            });
        }
        let Readiness::Waiting(wait) = &readiness else {
            return readiness;
        };
        self.count(wait, now);
        let lateness = if goal == Goal::Exited {
            self.late_exit(&service, baseline)
        } else {
            self.late_start(&service, wait, goal)
        };
        lateness.map_or(readiness, |message| {
            Readiness::Failed(Failure::new(message))
        })
    }

    /// A new routed service proves itself as a new version does, since it may replace a renamed
    /// one.
    fn follow_first_start(
        &mut self,
        service: &ServiceView,
        readiness: Readiness,
        now: Duration,
    ) -> Readiness {
        let Some(limits) = service.first_start else {
            return readiness;
        };
        let ready_since = self.ready_since.take().unwrap_or(now);
        let closed_since = self.closed_since.take().unwrap_or(now);
        let is_closed = |task: &TaskView| task.awaits_port && task.is_live();
        match &readiness {
            Readiness::Ready(summary) => {
                self.ready_since = Some(ready_since);
                if now.saturating_sub(ready_since) < limits.monitor {
                    return Readiness::Waiting(Wait {
                        kind: WaitKind::InProgress,
                        reached: self.reached,
                        message: format!("{summary} (monitoring the new service)"),
                    });
                }
            }
            Readiness::Waiting(_) if service.tasks.iter().any(is_closed) => {
                self.closed_since = Some(closed_since);
                if now.saturating_sub(closed_since) >= limits.deadline {
                    return Readiness::Failed(Failure::new(format!(
                        "a routed port has not answered within {} s: see \"orchctl why {}\"",
                        limits.deadline.as_secs(),
                        service.name
                    )));
                }
            }
            Readiness::Waiting(_) | Readiness::Failed(_) => {}
        }
        readiness
    }

    fn count(&mut self, wait: &Wait, now: Duration) {
        let (then, kind) = self
            .last
            .replace((now, wait.kind))
            .unwrap_or((now, wait.kind));
        let elapsed = now.saturating_sub(then);
        if wait.reached > self.reached {
            (self.reached, self.waited) = (wait.reached, Duration::ZERO);
        } else if kind != WaitKind::Unlimited {
            self.waited += elapsed;
        }
        if (kind, wait.kind) == (WaitKind::Stalled, WaitKind::Stalled) {
            self.stalled += elapsed;
        } else {
            self.stalled = Duration::ZERO;
        }
    }

    fn late_start(&self, service: &ServiceView, wait: &Wait, goal: Goal) -> Option<String> {
        let why = format!("see \"orchctl why {}\"", service.name);
        // After a restore, a task may wait for further volumes that are restored one by one.
        if self.stalled > STALL_TIMEOUT && goal != Goal::Resumed {
            return Some(format!("{}: {why}", wait.message));
        }
        // An update stops the old task first.
        let stop_time = service.tasks.iter().map(|task| task.stop_time).max();
        let allowed = service
            .start_time
            .saturating_add(stop_time.unwrap_or_default());
        let minutes = self.waited.as_secs() / 60;
        (self.waited > START_TIMEOUT.saturating_add(allowed))
            .then(|| format!("{} after {minutes} minutes: {why}", wait.message))
    }

    fn late_exit(&self, service: &ServiceView, baseline: &Baseline) -> Option<String> {
        let mut live = service
            .tasks
            .iter()
            .filter(|task| task.is_live() && baseline.live.contains(&task.id));
        let task = live.find(|task| self.waited > task.stop_time.saturating_add(STALL_TIMEOUT))?;
        Some(format!(
            "task {} has not stopped after {} s ({}): check the Docker Engine on its node",
            task.id,
            self.waited.as_secs(),
            task.message
        ))
    }
}
