//! Begins and continues the [`Trial`] of a Compose service's spec. The orchestrator ends it.

use std::collections::BTreeSet;

use orch_common::labels::update::TWO_WRITERS;
use orch_project::hint;

use crate::control::ControlError;
use crate::objects::answer::Answers;

use crate::objects::service::{UpdateState, UpdateStatus};
use crate::objects::token::stack_of;
use crate::objects::{Service, ServiceSpec, Trial};
use crate::store::{State, Tx};
use crate::tasks::orchestrate::{has_survivors, has_trials, is_up_to_date};

/// Makes the last spec that has served the previous one of `new`, which is `old` after an update.
pub(crate) fn follow_update(tx: &Tx<'_>, old: &Service, new: &mut Service) {
    let was_stopped = old.is_off();
    let Some(mut stable) = old.stable_spec().cloned() else {
        new.trial = begin(tx, old, new);
        if was_stopped {
            monitor(tx, new);
        }
        return;
    };
    stable.mode = new.spec.mode.clone();
    if !has_trials(new) || stable.task.is_equivalent(&new.spec.task) {
        new.trial = None;
    } else if old.spec.task.is_equivalent(&new.spec.task) {
        repeat_label_changes(&old.spec, &new.spec, &mut stable);
    }
    if (old.is_updating() || was_stopped) && old.canary().is_none() {
        monitor(tx, new);
    }
    new.previous_spec = Some(Box::new(stable));
}

/// The trial of `new`, if it replaces the tasks of a spec that has served.
pub(crate) fn begin(state: &State, old: &Service, new: &Service) -> Option<Trial> {
    if !has_trials(new) || old.trial.is_some() || old.spec.task.is_equivalent(&new.spec.task) {
        return None;
    }
    let mut tasks = state.tasks_of(Some(&old.id));
    // A stopped service has no tasks that could show it.
    let has_served =
        old.is_off() || tasks.any(|task| is_up_to_date(old, task) && task.running_since.is_some());
    has_served.then(|| Trial {
        stable_version: old.spec_version,
        written: BTreeSet::new(),
        answers: Answers::new(),
    })
}

/// Begins or continues the update to a spec on trial. It would not begin by itself if no slot has
/// an old task to replace, and then nothing would monitor the new ones.
pub(crate) fn monitor(tx: &Tx<'_>, service: &mut Service) {
    if service.trial.is_some() && service.update_status.is_none() {
        service.update_status = Some(UpdateStatus::updating(tx.now()));
    }
}

/// Tries a paused update again.
pub(crate) fn resume(tx: &mut Tx<'_>, service: &mut Service) {
    let is_paused =
        |status: &mut UpdateStatus| status.state == UpdateState::Paused && status.canary.is_none();
    if service.update_status.take_if(is_paused).is_some() {
        monitor(tx, service);
        tx.put(service.clone());
    }
}

/// Fails if `spec` only restarts a version that has failed, in place of tasks of the good one.
pub(crate) fn check_restart(
    state: &State,
    service: &Service,
    spec: &ServiceSpec,
) -> Result<(), ControlError> {
    let (old, new) = (&service.spec.task, &spec.task);
    if !has_survivors(state, service) || old.is_equivalent(new) || !old.is_like(new) {
        return Ok(());
    }
    Err(ControlError::FailedPrecondition(format!(
        "the update of {} has failed, and a restart would replace its good tasks with that \
         version: deploy a fix, or run \"{}\"",
        spec.name,
        hint::compose(stack_of(&spec.labels).unwrap_or_default(), "rollback")
    )))
}

/// Fails if `spec` adds a second server to the files of a database.
pub(crate) fn check_scale(service: &Service, spec: &ServiceSpec) -> Result<(), ControlError> {
    match spec.contested_data() {
        Some(path) if service.spec.replicas() <= Some(1) => {
            Err(ControlError::FailedPrecondition(format!(
                "{} is a database, and two replicas would write to the same files in {path}: keep \
                 one, or add the label {TWO_WRITERS}=true if its program allows that",
                spec.name
            )))
        }
        _ => Ok(()),
    }
}

/// A label that a user changes during a trial, such as a login, must survive the rollback.
fn repeat_label_changes(old: &ServiceSpec, new: &ServiceSpec, stable: &mut ServiceSpec) {
    let mut labels = stable.labels.clone();
    labels.retain(|key, _| new.labels.contains_key(key) || !old.labels.contains_key(key));
    for (key, value) in new.labels.iter() {
        if old.labels.get(key) != Some(value) {
            labels.insert(key.clone(), value.clone());
        }
    }
    if labels.check().is_ok() {
        stable.labels = labels;
    }
}
