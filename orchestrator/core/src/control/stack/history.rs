//! Records a project's deployments, and finds out how each one ends.
//!
//! That can be after its plan has ended, because `up -d` does not wait for the monitoring time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orch_project::history::{Change, Origin, Outcome};
use orch_project::labels::ONE_OFF;
use orch_project::plan::{Interruption, StepState};
use orch_project::readiness::{Baseline, Goal, Readiness, judge};
use orch_project::request::Verb;
use orch_project::watch::START_TIMEOUT;

use super::retention::prune;
use super::{DryRun, Submission, changes};
use crate::objects::service::{UpdateConfig, UpdateState};
use crate::objects::{HistoryEntry, HistoryKey, Meta, Service, ServiceSpec, StackPlan};
use crate::store::{State, Tx};
use crate::tasks::orchestrate::{has_finished, service_view, serving_since};

/// Adds the deployment that is about to begin, unless it neither changes nor retries anything.
pub(super) fn begin(tx: &mut Tx<'_>, stored: &StackPlan, submission: &Submission, tried: &DryRun) {
    let stack = stored.stack.as_str();
    add_present_deployment(tx, stack);
    forget_one_shots(tx, stack);
    let last = tx.history(stack).next().cloned();
    let unfinished = last.filter(|last| last.outcome != Outcome::Succeeded);
    let mut entry = next_entry(tx, stack, submission.origin.clone());
    entry.changes = changes_of(tx, stack, tried, unfinished.as_deref());
    if entry.changes.is_empty() {
        return;
    }
    add(tx, stored, entry);
}

/// Whether a `restart` is a deployment too. A rollback would otherwise skip the version before it.
pub(super) fn restarts_with_new_files(state: &State, stack: &str, tried: &DryRun) -> bool {
    if tried.plan.verb != Verb::Restart {
        return false;
    }
    let mut changes = changes_of(state, stack, tried, None)
        .into_values()
        .flatten();
    changes.any(|change| matches!(change, Change::Files | Change::Secrets))
}

/// Adds the rollback that a restore has just made, unless the project was at that version already.
pub(super) fn begin_rollback(
    tx: &mut Tx<'_>,
    stored: &StackPlan,
    origin: Origin,
    changes: BTreeMap<String, BTreeSet<Change>>,
) {
    let last = tx.history(&stored.stack).next();
    if changes.is_empty()
        && last.is_some_and(|last| last.key.number == origin.rollback_to.unwrap_or_default())
    {
        return;
    }
    let entry = HistoryEntry {
        changes,
        ..next_entry(tx, &stored.stack, origin)
    };
    add(tx, stored, entry);
}

/// A project that is older than its history needs a way back all the same.
pub(super) fn add_present_deployment(tx: &mut Tx<'_>, stack: &str) {
    if tx.history(stack).next().is_none() && lasting_services(tx, stack).next().is_some() {
        let found = next_entry(tx, stack, Origin::default());
        succeed(tx, found);
    }
}

fn add(tx: &mut Tx<'_>, stored: &StackPlan, mut entry: HistoryEntry) {
    let last = tx.history(&stored.stack).next().cloned();
    if let Some(last) = last
        && !matches!(last.outcome, Outcome::Succeeded | Outcome::InProgress)
    {
        tx.put(HistoryEntry {
            awaited: None,
            ..Arc::unwrap_or_clone(last)
        });
    }
    mark_undone(tx, &entry);
    entry.plan = Some(stored.id.clone());
    tx.put(entry);
    prune(tx, &stored.stack);
}

/// The deployments that a rollback undoes in full must neither displace the others, nor be the next
/// rollback's default.
fn mark_undone(tx: &mut Tx<'_>, next: &HistoryEntry) {
    let (Some(target), only) = (next.origin.rollback_to, &next.origin.only) else {
        return;
    };
    let is_undone = |entry: &&Arc<HistoryEntry>| {
        let version = entry
            .origin
            .rollback_to
            .filter(|_| entry.origin.only.is_empty());
        entry.is_way_back()
            && target < version.unwrap_or(entry.key.number)
            && (only.is_empty() || entry.changes.keys().all(|name| only.contains(name)))
    };
    for entry in Vec::from_iter(tx.history(&next.key.stack).filter(is_undone).cloned()) {
        tx.put(HistoryEntry {
            outcome: Outcome::RolledBack,
            ..Arc::unwrap_or_clone(entry)
        });
    }
}

/// An unchanged service counts if its spec is still on trial, or if the deployment only repeats an
/// `unfinished` one. Otherwise a service that never works would fail all later deployments.
fn changes_of(
    state: &State,
    stack: &str,
    tried: &DryRun,
    unfinished: Option<&HistoryEntry>,
) -> BTreeMap<String, BTreeSet<Change>> {
    let (mut changed, mut repeated) = (BTreeMap::new(), Vec::new());
    for step in tried
        .plan
        .steps
        .iter()
        .filter(|step| step.changes_service())
    {
        let [old, new] = [state, &tried.after].map(|state| state.stack_service(stack, &step.name));
        let found = changes::between(old.map(|old| &old.spec), new.map(|new| &new.spec));
        if !found.is_empty() {
            changed.insert(step.name.clone(), found);
        } else if old.is_some_and(|old| old.trial.is_some() && old.has_failed_update())
            || unfinished.is_some_and(|last| last.changes.contains_key(&step.name))
        {
            repeated.extend(new);
        }
    }
    repeated.retain(|service| changed.is_empty() || service.trial.is_some());
    changed.extend(
        repeated
            .iter()
            .map(|service| (service.spec.name.clone(), [Change::Retried].into())),
    );
    changed
}

fn next_entry(state: &State, stack: &str, origin: Origin) -> HistoryEntry {
    let last = state.history(stack).next();
    HistoryEntry {
        key: HistoryKey {
            stack: stack.to_owned(),
            number: last.map_or(1, |last| last.key.number + 1),
        },
        meta: Meta::default(),
        origin,
        changes: BTreeMap::new(),
        skipped: BTreeSet::new(),
        plan: None,
        awaited: None,
        outcome: Outcome::InProgress,
        error: None,
        specs: None,
        external_variables: BTreeMap::new(),
        checkpoints: BTreeSet::new(),
        is_retired: false,
    }
}

/// Notes that a plan has ended. If it has made all its changes, its services have the last word.
pub(super) fn end_plan(tx: &mut Tx<'_>, stored: &StackPlan) {
    let found = tx
        .history(&stored.stack)
        .find(|entry| entry.plan.as_ref() == Some(&stored.id));
    let Some(mut entry) = found.cloned().map(Arc::unwrap_or_clone) else {
        return;
    };
    let (plan, mut is_complete) = (&stored.plan, true);
    for step in plan.steps.iter().filter(|step| step.is_required) {
        is_complete &= step.is_wait() || step.state == StepState::Done;
        if step.changes_service()
            && step.state == StepState::Canceled
            && entry.changes.contains_key(&step.name)
        {
            entry.skipped.insert(step.name.clone());
        }
        if let StepState::Failed(failure) = &step.state {
            entry
                .error
                .get_or_insert_with(|| format!("{}: {}", step.name, failure.message));
        }
    }
    entry.outcome = match plan.interruption {
        _ if plan.has_failed() => Outcome::Failed,
        Some(Interruption::Superseded) => Outcome::Superseded,
        Some(Interruption::Canceled) if !is_complete => Outcome::Canceled,
        Some(Interruption::Canceled) | None => Outcome::InProgress,
    };
    if is_complete && plan.interruption != Some(Interruption::Superseded) {
        let services = entry
            .changes
            .keys()
            .filter_map(|name| tx.stack_service(&stored.stack, name));
        let unscheduled = services.filter(|service| service.runs.is_none());
        entry.awaited = Some(
            unscheduled
                .map(|service| (service.spec.name.clone(), service.spec_version))
                .collect(),
        );
    }
    entry.plan = None;
    tx.put(entry);
}

/// Whether new tasks must have passed their monitoring time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Monitoring {
    Full,
    /// The next command may end the tasks, so it is enough that they serve now.
    CutShort,
}

/// Updates the outcomes of a stack's deployments. One that has failed can still succeed, because
/// a slow starter is not killed.
pub(crate) fn review(tx: &mut Tx<'_>, stack: &str, monitoring: Monitoring) {
    for known in Vec::from_iter(tx.history(stack).cloned()) {
        let Some(awaited) = &known.awaited else {
            continue;
        };
        let is_cut_short =
            monitoring == Monitoring::CutShort && known.outcome == Outcome::InProgress;
        let verdicts = awaited
            .iter()
            .map(|(name, version)| match tx.stack_service(stack, name) {
                Some(service) => verdict(tx, &known, service, *version, is_cut_short),
                None => Verdict::Replaced,
            });
        let mut entry = HistoryEntry::clone(&known);
        match verdicts.max().unwrap_or(Verdict::Served) {
            Verdict::Served if !is_overtaken(tx, &entry) => {
                succeed(tx, entry);
                continue;
            }
            Verdict::Served => {
                amend_newer_entries(tx, &entry);
                (entry.outcome, entry.error, entry.awaited) = (Outcome::Succeeded, None, None);
            }
            Verdict::Waiting => {}
            Verdict::Failed(error) => {
                entry.outcome = Outcome::Failed;
                entry.error.get_or_insert(error);
            }
            Verdict::Replaced if entry.outcome == Outcome::Failed => entry.awaited = None,
            Verdict::Replaced => (entry.outcome, entry.awaited) = (Outcome::Superseded, None),
            Verdict::RolledBack(error) => {
                (entry.outcome, entry.awaited) = (Outcome::RolledBack, None);
                entry.error.get_or_insert(error);
            }
        }
        if entry != *known && tx.history_entry(&entry.key).is_some() {
            tx.put(entry);
        }
    }
}

/// Whether a newer deployment has begun, so that today's specs are not those of this one.
fn is_overtaken(state: &State, entry: &HistoryEntry) -> bool {
    let newest = state.history(&entry.key.stack).next();
    newest.is_some_and(|newest| newest.key != entry.key)
}

/// Newer deployments of other services have kept the specs from before this one.
fn amend_newer_entries(tx: &mut Tx<'_>, late: &HistoryEntry) {
    let stack = &late.key.stack;
    let newer = tx
        .history(stack)
        .filter(|entry| entry.key > late.key && entry.specs.is_some());
    for mut entry in Vec::from_iter(newer.map(|entry| HistoryEntry::clone(entry))) {
        for (name, spec) in entry.specs.iter_mut().flatten() {
            if late.changes.contains_key(name)
                && let Some(service) = tx.stack_service(stack, name)
            {
                spec.clone_from(&service.spec);
            }
        }
        tx.put(entry);
    }
}

/// What has become of one service. The greatest verdict is that of the deployment.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Served,
    Waiting,
    Failed(String),
    Replaced,
    RolledBack(String),
}

fn verdict(
    tx: &Tx<'_>,
    entry: &HistoryEntry,
    service: &Service,
    version: u64,
    is_cut_short: bool,
) -> Verdict {
    let (name, began) = (&service.spec.name, entry.meta.created_at);
    let update = service
        .update_status
        .as_ref()
        .filter(|update| update.started_at >= began);
    if let Some(cause) = update.and_then(|update| update.rollback_cause.as_ref()) {
        return Verdict::RolledBack(format!("{name}: {cause}"));
    } else if service.spec_version != version {
        return Verdict::Replaced;
    } else if service.canary().is_some() {
        return Verdict::Waiting;
    }
    let monitor = if is_cut_short {
        Duration::ZERO
    } else {
        UpdateConfig::DEFAULT_MONITOR
    };
    let has_served =
        serving_since(tx, service).is_some_and(|start| start.awaited(monitor, tx.now()).is_none());
    let is_idle = entry.outcome == Outcome::InProgress
        && (service.is_off() || (tx.is_asleep(service) && service.trial.is_none()));
    if is_idle || (has_served && !service.runs_once() && (service.trial.is_none() || is_cut_short))
    {
        return Verdict::Served;
    } else if let Some(update) = update.filter(|update| update.state == UpdateState::Paused) {
        return Verdict::Failed(format!("{name}: {}", update.message));
    }
    let (view, mut baseline) = (service_view(tx, service), Baseline::default());
    baseline.update = view.before_start().update;
    let older = tx
        .tasks_of(Some(&service.id))
        .filter(|task| task.has_failed() && task.status.since < began);
    baseline.ended = BTreeSet::from_iter(older.map(|task| task.id.to_string()));
    let is_late = tx.now().since(began) > START_TIMEOUT.saturating_add(view.start_time);
    match judge(&view, &baseline, Goal::Ready) {
        Readiness::Failed(failure) => Verdict::Failed(format!("{name}: {}", failure.message)),
        Readiness::Ready(_) if service.runs_once() || is_late && service.trial.is_none() => {
            Verdict::Served
        }
        Readiness::Waiting(wait) if is_late => Verdict::Failed(format!("{name}: {}", wait.message)),
        Readiness::Ready(_) | Readiness::Waiting(_) => Verdict::Waiting,
    }
}

/// Keeps the specs of the whole project, so that a rollback also undoes later partial deployments.
fn succeed(tx: &mut Tx<'_>, mut entry: HistoryEntry) {
    let stack = entry.key.stack.clone();
    let specs = lasting_services(tx, &stack).map(|service| {
        let spec: &ServiceSpec = match service.stable_spec() {
            Some(stable) if !entry.changes.contains_key(&stable.name) => stable,
            Some(_) | None => &service.spec,
        };
        (spec.name.clone(), spec.clone())
    });
    entry.specs = Some(specs.collect());
    let known = tx
        .stack_by_name(&stack)
        .into_iter()
        .flat_map(|it| &it.record.variables);
    let external = known.map(|(name, variables)| (name.clone(), variables.external.clone()));
    entry.external_variables = external.collect();
    (entry.outcome, entry.error, entry.awaited) = (Outcome::Succeeded, None, None);
    tx.put(entry);
    prune(tx, &stack);
}

fn lasting_services<'a>(
    state: &'a State,
    stack: &str,
) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
    state
        .stack_services(stack)
        .filter(|service| !is_one_shot(state, service, &service.spec))
}

/// Whether deploying a service with this spec would run a job or a finished one-shot again. That
/// a broken version of a worker has exited with 0 does not count.
pub(super) fn is_one_shot(state: &State, service: &Service, spec: &ServiceSpec) -> bool {
    service.runs.is_none()
        && (service.runs_once()
            || spec.labels.contains_key(ONE_OFF)
            || (spec.task.is_equivalent(&service.spec.task) && has_finished(state, service)))
}

/// A slow one-shot was still running when its deployment succeeded. No rollback may run it again.
fn forget_one_shots(tx: &mut Tx<'_>, stack: &str) {
    for known in Vec::from_iter(
        tx.history(stack)
            .filter(|entry| entry.specs.is_some())
            .cloned(),
    ) {
        let mut entry = HistoryEntry::clone(&known);
        entry.specs.get_or_insert_default().retain(|name, spec| {
            !tx.stack_service(stack, name)
                .is_some_and(|service| is_one_shot(tx, service, spec))
        });
        if entry != *known {
            tx.put(entry);
        }
    }
}

/// Whether rollbacks to two deployments give today's services the same containers and ports, as
/// when one of them has only run the tests of a second Compose file.
pub(super) fn restores_alike(state: &State, one: &HistoryEntry, other: &HistoryEntry) -> bool {
    let (Some(ones), Some(others)) = (&one.specs, &other.specs) else {
        return false;
    };
    lasting_services(state, &one.key.stack).all(|service| {
        let name = &service.spec.name;
        match (ones.get(name), others.get(name)) {
            (Some(one), Some(other)) => {
                one.task.is_equivalent(&other.task) && one.endpoint == other.endpoint
            }
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => service.is_off(),
        }
    })
}
