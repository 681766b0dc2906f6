//! Decides which deployments a project remembers, and which of them keep their images and files.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_project::plan::StepState;

use super::history::restores_alike;
use crate::base::ids::PlanId;
use crate::objects::{HistoryEntry, StackPlan};
use crate::store::{ObjectKey, State, Tx};
use crate::volumes::volume_lifecycle::checkpoints::operations;

/// How many deployments a project remembers, apart from older ones that it can return to.
const REMEMBERED: usize = 10;
/// How many successful deployments keep their specs, images and files.
pub(super) const RESTORABLE: usize = 3;

/// However many deployments fail, the way back stays. A revoked success stays restorable while it
/// is among the newest entries, so that a user can undo a rollback.
pub(super) fn prune(tx: &mut Tx<'_>, stack: &str) {
    let (mut restorable, mut newer) = (0, None::<Arc<HistoryEntry>>);
    let previous = previous_versions(tx, stack);
    for (index, entry) in Vec::from_iter(tx.history(stack).cloned())
        .into_iter()
        .enumerate()
    {
        let is_repeat = entry.is_way_back()
            && newer
                .as_ref()
                .is_some_and(|newer| restores_alike(tx, newer, &entry));
        if entry.is_way_back() && !is_repeat && restorable < RESTORABLE {
            restorable += 1;
            newer = Some(entry);
        } else if index >= REMEMBERED && entry.checkpoints.is_empty() {
            tx.remove(ObjectKey::History(entry.key.clone()));
        } else if !is_repeat
            && (entry.is_way_back() || index >= RESTORABLE)
            && (index >= REMEMBERED || !previous.contains(&entry.key.number))
        {
            retire(tx, &entry);
        }
    }
}

/// The successes that have the version of a service before its last one. Deployments of other
/// services must not displace those.
fn previous_versions(state: &State, stack: &str) -> BTreeSet<u64> {
    let successes = state.history(stack).filter(|entry| entry.is_way_back());
    let mut successes = successes.filter_map(|it| Some((it.key.number, it.specs.as_ref()?)));
    let Some((_, newest)) = successes.next() else {
        return BTreeSet::new();
    };
    let earlier = Vec::from_iter(successes);
    let previous = newest.iter().filter_map(|(name, spec)| {
        let mut versions = earlier.iter();
        versions.find(|(_, specs)| {
            specs
                .get(name)
                .is_some_and(|it| !it.task.is_like(&spec.task))
        })
    });
    previous.map(|(number, _)| *number).collect()
}

/// Releases the images and files of a project that has no services any more.
pub(super) fn forget_specs(tx: &mut Tx<'_>, stack: &str) {
    for entry in Vec::from_iter(tx.history(stack).cloned()) {
        retire(tx, &entry);
    }
}

fn retire(tx: &mut Tx<'_>, entry: &HistoryEntry) {
    if entry.specs.is_some() && !entry.is_retired {
        let mut entry = entry.clone();
        entry.retire();
        tx.put(entry);
    }
}

/// Lets the deployment that runs now keep its images and files for a named checkpoint.
pub(super) fn keep_code(tx: &mut Tx<'_>, stack: &str, checkpoint: &PlanId) {
    if let Some(running) = tx.running_deployment(stack) {
        let mut entry = HistoryEntry::clone(running);
        entry.checkpoints.insert(checkpoint.clone());
        tx.put(entry);
    }
}

/// Ends that, because the checkpoint is being deleted.
pub(super) fn release_code(tx: &mut Tx<'_>, stack: &str, checkpoint: &PlanId) {
    let keeping = tx
        .history(stack)
        .find(|entry| entry.checkpoints.contains(checkpoint));
    let Some(mut entry) = keeping.map(|entry| HistoryEntry::clone(entry)) else {
        return;
    };
    entry.checkpoints.remove(checkpoint);
    if entry.is_retired {
        entry.retire();
    }
    tx.put(entry);
}

/// Call it when a plan has ended. A backup that has saved nothing is in no repository, so no user
/// could delete it.
pub(super) fn release_failed_backup(tx: &mut Tx<'_>, stored: &StackPlan) {
    let mut steps = stored.plan.steps.iter();
    // The nodes finish the backups of a plan that was canceled.
    let is_running = operations(tx, stored.id.as_str()).next().is_some();
    if !is_running && steps.all(|step| step.state != StepState::Done) {
        release_code(tx, &stored.stack, &stored.id);
    }
}
