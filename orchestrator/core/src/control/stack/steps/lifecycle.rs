//! The steps that start and stop a service, and the time that its tasks get to exit.

use orch_project::plan::{Effect, Grace};
use orch_project::readiness::TaskView;

use super::{Begun, Executor, running_spec, update};
use crate::control::services::stopped;
use crate::control::{Command, ControlError, update_service};
use crate::objects::{Service, Task};
use crate::store::Tx;
use crate::tasks::orchestrate::{self, service_view};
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
