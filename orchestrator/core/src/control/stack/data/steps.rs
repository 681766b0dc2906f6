//! Carries out the steps that save and replace a project's volumes.

use std::collections::{BTreeMap, BTreeSet};

use orch_project::Names;
use orch_project::history::{Change, Origin};
use orch_project::plan::{Action, Effect, Step, StepState};
use orch_project::readiness::Failure;
use orch_project::record::OwnedVolume;

use super::backup::obstacles;
use super::points::{has_data, recall_copies};
use crate::base::ids::CopyId;
use crate::base::planted::{self, Fault};
use crate::control::stack::record::without_driver;
use crate::control::stack::{changes, current_stack, history, restored};
use crate::control::{Actor, update_service};
use crate::objects::backups::ProjectStamp;
use crate::objects::mount::Mount;
use crate::objects::project_data::{DataInput, ReplacedDeployment, RestoreInput, RestorePoint};
use crate::objects::stack::PlannedService;
use crate::objects::{Operation, PlanInput, Service, ServiceSpec, Stack, StackPlan};
use crate::store::{State, Tx};
use crate::volumes::volume_binding::describe_operation;
use crate::volumes::volume_lifecycle::{project, replaced};

/// Whether a step is done, or why it has failed.
type Progress = Result<bool, String>;

/// Takes a running step about volumes as far as it can go. Returns whether that has ended it.
pub(in crate::control::stack) fn follow(
    tx: &mut Tx<'_>,
    stored: &mut StackPlan,
    input: &PlanInput,
    index: usize,
) -> bool {
    let step = &stored.plan.steps[index];
    if step.state != StepState::Running || !step.handles_data() {
        return false;
    }
    let action = step.action.clone();
    let progress = tx.attempt(|tx| match input.data.as_deref() {
        Some(DataInput::Backup(stamp)) => save(tx, stored, input, index, stamp),
        Some(DataInput::Restore(restore)) if action == Action::Stage => stage(tx, stored, restore),
        Some(DataInput::Restore(restore)) if action == Action::Replace => {
            replace(tx, stored, input, restore)
        }
        Some(DataInput::Restore(restore)) => install(tx, stored, restore),
        None => Err("the plan lacks its volumes".to_owned()),
    });
    let result = match progress {
        Ok(false) => return false,
        Ok(true) => Ok(Some(Effect::Changed)),
        Err(reason) => Err(Failure::new(reason)),
    };
    stored.plan.end(index, result);
    true
}

/// Discards what a plan has staged, once it can no longer replace the volumes.
pub(in crate::control::stack) fn give_up(tx: &mut Tx<'_>, stored: &StackPlan) {
    let is_lost = |step: &Step| {
        step.action == Action::Replace && step.has_ended() && step.state != StepState::Done
    };
    if stored.plan.steps.iter().any(is_lost) {
        project::abort(tx, &stored.id);
    }
}

/// What a running step about volumes is waiting for.
pub fn describe_wait(state: &State, stored: &StackPlan, index: usize) -> Option<String> {
    let step = &stored.plan.steps[index];
    let describe = |operation: &Operation| match &operation.progress {
        Some(progress) if !progress.message.is_empty() => progress.message.clone(),
        Some(_) | None => describe_operation(state, operation),
    };
    if step.state != StepState::Running || !step.handles_data() {
        None
    } else if step.action == Action::Save {
        let Some(id) = &step.operation else {
            return Some("waiting for its node, or for another operation".to_owned());
        };
        let operation = state.operation(&CopyId::parse(id).ok()?)?;
        // The other volumes of that operation would repeat the line.
        (operation.volumes.first() == Some(&step.name)).then(|| describe(operation))
    } else {
        let operations = project::operations_of_plan(state, &stored.id);
        let slowest = operations.iter().min_by_key(|operation| operation.phase);
        Some(match slowest {
            Some(operation) if step.action == Action::Stage => describe(operation),
            Some(operation) => describe_operation(state, operation),
            None => "waiting for their nodes".to_owned(),
        })
    }
}

fn save(
    tx: &mut Tx<'_>,
    stored: &mut StackPlan,
    input: &PlanInput,
    index: usize,
    stamp: &ProjectStamp,
) -> Progress {
    let steps = &mut stored.plan.steps;
    let name = steps[index].name.clone();
    if let Some(id) = &steps[index].operation {
        return outcome(tx, &name, id);
    }
    let actor = Actor {
        token: input.token.clone(),
        rights: input.rights.clone(),
    };
    let waiting = steps.iter().filter(|step| step.awaits_operation());
    let mut wanted = Names::from_iter(waiting.map(|step| step.name.clone()));
    let mut obstacles = obstacles(tx, tx.now(), &stored.stack, &actor, &wanted);
    if let Some(reason) = obstacles.remove(&name) {
        return Err(reason);
    }
    wanted.retain(|name| !obstacles.contains_key(name));
    let mut results = project::save(tx, &wanted, stamp);
    for step in steps.iter_mut() {
        if let Some(Ok(id)) = results.get(&step.name) {
            step.operation = Some(id.to_string());
        }
    }
    // An error would take back the operations of the others, so this step fails in the next pass.
    let has_begun = results.values().any(Result::is_ok);
    match results.remove(&name) {
        Some(Err(reason)) if !has_begun => Err(reason),
        Some(_) | None => Ok(false),
    }
}

fn outcome(state: &State, name: &str, operation: &str) -> Progress {
    let volume = state.volume_by_name(name).ok_or("it was removed")?;
    if volume.operation.iter().any(|id| id.as_str() == operation) {
        return Ok(false);
    }
    let mut outcomes = volume.outcome.iter().chain(&volume.earlier_outcomes);
    match outcomes.find(|outcome| outcome.id.as_str() == operation) {
        Some(outcome) if outcome.is_success => Ok(true),
        Some(outcome) => Err(outcome.message.clone()),
        None => Err("other operations have followed: see \"orchctl volume ls\"".to_owned()),
    }
}

/// Ends with the hold, in the log entry that stops the first services.
fn stage(tx: &mut Tx<'_>, stored: &StackPlan, restore: &RestoreInput) -> Progress {
    if !project::is_staged(tx, &stored.id, restore.fetched())? {
        return Ok(false);
    }
    let mut stack = current_stack(tx, &stored.stack);
    check_point(&stack, restore)?;
    let mut last = stack.last_restore.take().unwrap_or_default();
    if !last.is_holding && restore.is_undo {
        let mut undone = RestorePoint {
            stamp: replaced::stamp(tx, Some(&stored.stack)),
            is_undone: true,
            deployment: (restore.rollback.as_ref()).map(|_| present_deployment(tx, &stored.stack)),
            ..RestorePoint::default()
        };
        note_copies(tx, &mut undone, restore);
        stack.earlier_points.push(undone);
    } else if !last.is_holding {
        stack.earlier_points.push(*std::mem::take(&mut last));
        last.stamp = replaced::stamp(tx, Some(&stored.stack));
    }
    last.is_holding = true;
    note_copies(tx, &mut last, restore);
    stack.last_restore = Some(last);
    let record = &mut stack.record;
    for name in &restore.volumes {
        if let Some(OwnedVolume::Anonymous(key)) = record.volumes.get(name) {
            record
                .restored
                .extend(record.name_of(key).is_none().then(|| key.clone()));
        }
    }
    for (name, member) in &mut stack.record.services {
        member.is_suspended |= restore.suspended.contains(name);
    }
    tx.put(stack);
    Ok(true)
}

/// Fails if a command for one volume has changed the restore points during the download.
fn check_point(stack: &Stack, restore: &RestoreInput) -> Result<(), String> {
    let Some(wanted) = &restore.point else {
        return Ok(());
    };
    let found = match restore.is_undo {
        true => stack.last_restore.as_deref(),
        false => stack.restore_points().find(|it| it.id() == wanted.id()),
    };
    if !found
        .is_some_and(|it| it.id() == wanted.id() && it.intact_copies().eq(wanted.intact_copies()))
    {
        return Err("its restore points have changed meanwhile: run the command again".to_owned());
    }
    Ok(())
}

fn note_copies(state: &State, point: &mut RestorePoint, restore: &RestoreInput) {
    point.running.extend(restore.running.iter().cloned());
    replaced::note_copies(state, point, &restore.volumes);
}

/// All volumes and all specs change in one log entry, while the services are stopped.
fn replace(
    tx: &mut Tx<'_>,
    stored: &StackPlan,
    input: &PlanInput,
    restore: &RestoreInput,
) -> Progress {
    let mut stack = current_stack(tx, &stored.stack);
    let last = stack
        .last_restore
        .as_deref()
        .ok_or("its volumes were removed")?;
    if !project::commit(tx, &stored.id, restore.fetched())? {
        return Ok(false);
    }
    if restore.recalls() {
        let point = restore.point.as_deref().unwrap_or(last);
        recall_copies(tx, &stored.id, &stack, point, restore.fetched())?;
    }
    if let Some(origin) = &restore.rollback {
        // The data of earlier points is later than the code that comes now, too.
        let present = present_deployment(tx, &stored.stack);
        for point in stack
            .earlier_points
            .iter_mut()
            .chain(stack.last_restore.as_deref_mut())
        {
            point.deployment.get_or_insert_with(|| present.clone());
        }
        tx.put(stack);
        let changes = set_specs(tx, &stored.stack, &input.services)?;
        history::begin_rollback(tx, stored, origin.clone(), changes);
    }
    Ok(true)
}

fn install(tx: &mut Tx<'_>, stored: &StackPlan, restore: &RestoreInput) -> Progress {
    let mut stack = current_stack(tx, &stored.stack);
    // A repeated restore may name fewer volumes than the one that has failed.
    let replaced = stack
        .last_restore
        .iter()
        .flat_map(|last| last.copies.keys());
    if !project::is_installed(tx, &replaced.cloned().collect())? {
        return Ok(false);
    }
    stack.earlier_points.retain(|point| has_data(tx, point));
    if let Some(recalled) = &restore.point {
        // Tasks write to its copies again.
        stack
            .earlier_points
            .retain(|point| point.id() != recalled.id());
    }
    if planted::is(Fault::KeepOneRestorePoint) {
        stack.earlier_points.clear();
    }
    let last = stack.last_restore.as_ref().and_then(|it| it.id());
    if restore.is_undo || restore.point.as_ref().is_some_and(|it| it.id() == last) {
        stack.end_last_restore();
    } else if let Some(last) = &mut stack.last_restore {
        last.is_holding = false;
        replaced::order_upload(tx, last);
    }
    // Only those of undos. Another earlier point may be from 0.6.0, whose copies never expire.
    for point in stack.earlier_points.iter().filter(|point| point.is_undone) {
        replaced::order_upload(tx, point);
    }
    tx.put(stack);
    Ok(true)
}

fn present_deployment(state: &State, stack: &str) -> ReplacedDeployment {
    let entry = state.running_deployment(stack);
    let services = state.stack_services(stack);
    let lasting = services.filter(|service| !service.runs_once() || service.runs.is_some());
    ReplacedDeployment {
        origin: Origin {
            commit: entry.and_then(|entry| entry.origin.commit.clone()),
            rollback_to: entry.map(|entry| entry.key.number),
            ..Origin::default()
        },
        specs: lasting
            .map(|service| (service.spec.name.clone(), service.spec.clone()))
            .collect(),
    }
}

/// Gives services the containers of earlier specs, and leaves them no way back to the present
/// ones. Returns what that changes.
pub(super) fn set_specs(
    tx: &mut Tx<'_>,
    stack: &str,
    earlier: &BTreeMap<String, PlannedService>,
) -> Result<BTreeMap<String, BTreeSet<Change>>, String> {
    let mut changed = BTreeMap::new();
    for (name, old) in earlier {
        let Some(service) = tx.stack_service(stack, name).cloned() else {
            continue;
        };
        let refuse = |reason: String| {
            format!(
                "cannot roll {name} back: {reason}. Stop the project, restore only its data, and \
                 deploy the earlier files"
            )
        };
        let old = with_anonymous_volumes_of(&service.spec, &old.spec);
        let spec = restored::spec(tx, &service, &old).map_err(refuse)?;
        let found = changes::between(Some(&service.spec), Some(&spec));
        update_service(tx, &service.id, service.meta.version, spec)
            .map_err(|error| refuse(error.to_string()))?;
        // A failing update would bring its stable or its previous spec back.
        if let Some(updated) = tx.service(&service.id).cloned() {
            tx.put(Service {
                previous_spec: None,
                trial: None,
                update_status: None,
                ..Service::clone(&updated)
            });
        }
        if !found.is_empty() {
            changed.insert(name.clone(), found);
        }
    }
    Ok(changed)
}

/// A restore fills today's anonymous volumes, which `down` and `up` may have given other names.
fn with_anonymous_volumes_of(today: &ServiceSpec, old: &ServiceSpec) -> ServiceSpec {
    let is_anonymous = |mount: &Mount| without_driver(mount).is_anonymous();
    let mut spec = old.clone();
    for mount in &mut spec.task.container.mounts {
        let mut present = today.task.container.mounts.iter();
        if let Some(present) = present.find(|present| present.target == mount.target)
            && is_anonymous(present)
            && is_anonymous(mount)
        {
            mount.source = present.source.clone();
        }
    }
    spec
}
