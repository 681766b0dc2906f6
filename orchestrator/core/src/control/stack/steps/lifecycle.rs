//! The steps that start and stop a service, and the time that its tasks get to exit.

use std::time::Duration;

use orch_project::plan::{Action, Effect, Grace, Reached, StepState};
use orch_project::readiness::{Baseline, Goal, Readiness, TaskView, judge};
use orch_project::watch::Watch;

use super::{Begun, Executor, running_spec, update};
use crate::base::planted::{self, Fault};
use crate::control::services::stopped;
use crate::control::{Command, ControlError, update_service};
use crate::objects::{Service, ServiceSpec, StackPlan, Task};
use crate::store::Tx;
use crate::tasks::orchestrate::{self, service_view, step_view};
use crate::tasks::task_state::DesiredState;

impl Executor<'_, '_> {
    pub(super) fn start(&mut self, service: &Service) -> Result<Begun, ControlError> {
        let view = service_view(self.tx, service);
        if !view.needs_start() {
            return Ok(Begun::with(Effect::Unchanged, None));
        }
        let mut effect = Effect::Unchanged;
        if view.is_job() {
            self.run(update(service, service.spec.clone(), None))?;
        }
        if view.is_stopped || view.is_job() {
            effect = Effect::Changed;
        }
        self.run(Command::StartService(service.id.clone()))?;
        Ok(Begun::with(effect, Some(view.before_start())))
    }

    pub(super) fn stop(&mut self, service: &Service) -> Result<Begun, ControlError> {
        let view = service_view(self.tx, service);
        self.authorize(&update(service, service.spec.clone(), None))?;
        let mut effect = Effect::Unchanged;
        if view.needs_stop() {
            if let Some(spec) = running_spec(self.tx, service) {
                // The command would wake a sleeping stack.
                update_service(self.tx, &service.id, service.meta.version, spec)?;
            }
            stopped::stop(self.tx, &service.id);
            effect = Effect::Changed;
        } else if view.is_scheduled && view.tasks.iter().any(TaskView::is_live) {
            self.end_run(service.clone());
            effect = Effect::Changed;
        }
        Ok(Begun::with(effect, Some(view.before_stop())))
    }

    /// Ends the current run of a scheduled job. Its schedule stays.
    fn end_run(&mut self, mut job: Service) {
        let live = self
            .tx
            .tasks_of(Some(&job.id))
            .filter(|task| !task.is_done());
        for task in Vec::from_iter(live.map(|task| Task::clone(task))) {
            orchestrate::stop(self.tx, task, DesiredState::Shutdown);
        }
        if let Some(runs) = &mut job.runs {
            runs.current = None;
        }
        self.tx.put(job);
    }
}

/// Hands a command's timeout to the tasks that its step may stop. One that is already stopping
/// keeps the time that it has got, unless this command has its own. The orchestrator takes the
/// timeout back from those that stay.
pub(super) fn impose_grace(tx: &mut Tx<'_>, service: &Service, grace: Option<Grace>) {
    let grace = grace.filter(|_| !planted::is(Fault::IgnoreTimeout));
    let concerned = tx.tasks_of(Some(&service.id)).filter(|task| {
        task.grace != grace
            && !task.status.state.is_terminal()
            && (task.is_wanted() || grace.is_some())
    });
    for task in Vec::from_iter(concerned.cloned()) {
        tx.put(Task {
            grace,
            ..Task::clone(&task)
        });
    }
}

/// The [`Service::restarted_from`] after a restart with this spec; `None` if that brings new files,
/// or if a canary tries another version.
pub(super) fn restarted_from(service: &Service, spec: &ServiceSpec) -> Option<u64> {
    let mut known = std::iter::once(&service.spec).chain(service.stable_spec());
    let same = known.find(|known| known.task.is_like(&spec.task))?;
    let first = service.restarted_from.unwrap_or(u64::MAX);
    service
        .canary()
        .is_none()
        .then_some(first.min(same.task.force_update))
}

/// Makes the update that a step has just begun a restart, if it is one.
pub(super) fn keep_containers(tx: &mut Tx<'_>, name: &str, restarted_from: Option<u64>) {
    if let Some(service) = tx
        .service_by_name(name)
        .filter(|_| restarted_from.is_some())
    {
        tx.put(Service {
            restarted_from,
            ..Service::clone(service)
        });
    }
}

/// The effect of a wait that is over as it begins, because its service needs no reconciliation. So
/// a chain of such services takes one transaction.
pub(super) fn reached(
    tx: &Tx<'_>,
    service: &Service,
    stored: &StackPlan,
    index: usize,
    goal: Goal,
) -> Option<Effect> {
    let plan = &stored.plan;
    let start = &plan.steps[*plan.steps[index].needs.first()?];
    let is_settled = service.is_off() || start.effect == Some(Effect::Unchanged);
    if !is_settled || service.is_updating() {
        return None;
    }
    let view = step_view(tx, stored, index, tx.now())?;
    match Watch::default().check(view, &plan.baseline(index), goal, Duration::ZERO) {
        Readiness::Ready(summary) => Some(Effect::Reached(Reached {
            summary,
            notice: None,
        })),
        Readiness::Waiting(_) | Readiness::Failed(_) => None,
    }
}

/// Before `up --wait` ends, it waits again for each changed service that is no longer ready. A
/// worker may have crashed while other services were starting.
pub(super) fn look_again(tx: &Tx<'_>, stored: &mut StackPlan) {
    let plan = &stored.plan;
    if !plan.is_deployment()
        || !plan.has_ended()
        || plan.has_failed()
        || plan.interruption.is_some()
    {
        return;
    }
    for index in 0..plan.steps.len() {
        if let Some(baseline) = second_baseline(tx, stored, index) {
            let step = &mut stored.plan.steps[index];
            (step.state, step.effect, step.baseline) = (StepState::Running, None, Some(baseline));
        }
    }
}

/// The baseline for another wait, if a step needs one. A replica that is restarted gets one more
/// attempt, because it may only have missed a database that is up by now.
fn second_baseline(tx: &Tx<'_>, stored: &StackPlan, index: usize) -> Option<Baseline> {
    let (plan, step) = (&stored.plan, &stored.plan.steps[index]);
    if step.action != Action::Await(Goal::Ready) || step.state != StepState::Done {
        return None;
    }
    let change = plan.steps[*step.needs.first()?].effect.as_ref()?;
    if !matches!(
        change,
        Effect::Created | Effect::Restarted | Effect::Started
    ) {
        return None;
    }
    let (view, mut baseline) = (
        step_view(tx, stored, index, tx.now())?,
        plan.baseline(index),
    );
    if view.sleep.is_some() || matches!(judge(&view, &baseline, Goal::Ready), Readiness::Ready(_)) {
        return None;
    }
    baseline.ended.extend(view.restarted_tasks());
    Some(baseline)
}
