//! Lets a project start beside a job that has failed in a newer deployment, such as a migration.
//!
//! The services that wait for the job have kept their earlier version, which needs no new run. An
//! older version of the job must not run either, because the data may be partly migrated. The same
//! holds for all jobs after a restore of the project's data, and for those that a rollback leaves
//! with a version that it has undone.

use orch_project::plan::{Action, Effect, Plan};
use orch_project::readiness::Goal;
use orch_project::request::Verb;

use super::history::is_one_shot;
use super::{Submission, record};
use crate::objects::{Service, StackPlan, TaskSpec};
use crate::store::{State, Tx};

/// Whether the last run of a job without a schedule has failed.
pub(super) fn has_failed(state: &State, job: &Service) -> bool {
    let tasks = state.tasks_of(Some(&job.id));
    let newest = tasks.max_by_key(|task| task.meta.created_at);
    job.runs_once() && job.runs.is_none() && newest.is_some_and(|task| task.has_failed())
}

/// Keeps `start` from running the jobs of the deployments that a rollback to `target` undoes.
pub(super) fn suspend_undone_jobs(tx: &mut Tx<'_>, rollback: &Submission, target: u64) {
    let name = &rollback.stack;
    let mut stack = record::current_stack(tx, name);
    let undone = tx.history(name).filter(|entry| entry.key.number > target);
    for changed in undone.flat_map(|entry| entry.changes.keys()) {
        if !rollback.services.contains_key(changed)
            && let Some(job) = tx.stack_service(name, changed)
            && let Some(member) = stack.record.services.get_mut(changed)
        {
            // A failed one can be tried again by its name.
            member.is_suspended |= is_one_shot(tx, job, &job.spec) && !has_failed(tx, job);
        }
    }
    record::store(tx, stack);
}

/// The effect of a step that must not start its service or wait for it; `None` for all others.
pub(super) fn skip(state: &State, stored: &StackPlan, index: usize) -> Option<Effect> {
    let (plan, step) = (&stored.plan, &stored.plan.steps[index]);
    if matches!(plan.verb, Verb::Up | Verb::Create | Verb::Swarm) {
        return None;
    }
    if step.is_wait() {
        let start = &plan.steps[*step.needs.first()?];
        return matches!(start.effect, Some(Effect::Kept(_))).then_some(Effect::Unchanged);
    }
    let service = |name: &str| state.stack_service(&stored.stack, name);
    let job = service(&step.name)?;
    let starts = matches!(step.action, Action::Deploy { .. } | Action::Start);
    if starts && state.member(job).is_some_and(|member| member.is_suspended) {
        let reason = "the project has been restored or rolled back since it ran; \
                      the next \"up\" runs it again";
        return Some(Effect::Kept(reason.to_owned()));
    }
    if !matches!(plan.verb, Verb::Start | Verb::Restart) || !has_failed(state, job) {
        return None;
    }
    let dependents = waiting_for_end(plan, index);
    let have_served = dependents
        .iter()
        .all(|name| service(name).is_some_and(|dependent| has_served(state, stored, dependent)));
    (have_served && !dependents.is_empty()).then(|| {
        let reason = "it has failed, and its dependents have run without that; \
                      the next \"up\" runs it again";
        Effect::Kept(reason.to_owned())
    })
}

/// The services whose steps wait until the job of the step `start` has completed.
fn waiting_for_end(plan: &Plan, start: usize) -> Vec<&str> {
    let is_wait_for_end = |index: &usize| {
        let step = &plan.steps[*index];
        step.action == Action::Await(Goal::Completed) && step.needs == [start]
    };
    let steps = plan.steps.iter();
    steps
        .filter(|step| step.needs.iter().chain(&step.follows).any(is_wait_for_end))
        .map(|step| step.name.as_str())
        .collect()
}

/// Whether a service has run with the containers that it has now. Its tasks do not show that after
/// its volumes have moved, and the history does not after a `restart`, or for a job.
fn has_served(state: &State, stored: &StackPlan, service: &Service) -> bool {
    let is_current = |earlier: &TaskSpec| {
        let task = TaskSpec {
            force_update: service.spec.task.force_update,
            ..earlier.clone()
        };
        task.is_equivalent(&service.spec.task)
    };
    let mut tasks = state.tasks_of(Some(&service.id));
    let successes = state
        .history(&stored.stack)
        .filter(|entry| entry.is_way_back());
    let mut specs = successes.filter_map(|entry| entry.specs.as_ref()?.get(&service.spec.name));
    tasks.any(|task| task.has_started() && is_current(&task.spec))
        || specs.any(|spec| is_current(&spec.task))
}
