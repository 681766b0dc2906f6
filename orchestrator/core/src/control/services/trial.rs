//! Begins and continues the [`Trial`] of a Compose service's spec. The orchestrator ends it.

use std::collections::BTreeSet;

use crate::objects::service::UpdateStatus;
use crate::objects::{Service, ServiceSpec, Trial};
use crate::store::{State, Tx};
use crate::tasks::orchestrate::{has_trials, is_up_to_date};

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
    })
}

/// Begins or continues the update to a spec on trial. It would not begin by itself if no slot has
/// an old task to replace, and then nothing would monitor the new ones.
pub(crate) fn monitor(tx: &Tx<'_>, service: &mut Service) {
    if service.trial.is_some() && service.update_status.is_none() {
        service.update_status = Some(UpdateStatus::updating(tx.now()));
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
