//! Accepts and cancels the plans of Compose projects. See docs/design/stacks.md.

mod branch;
mod capacity;
mod changes;
pub mod data;
mod dry_run;
mod failed_job;
pub(crate) mod history;
pub(super) mod imports;
mod names;
mod record;
mod released;
mod resolve;
mod resources;
mod restored;
mod retention;
mod rollback;
mod steps;
mod teardown;

use std::collections::BTreeMap;

pub use branch::{Branching, adapt_to_branch, check_data_source};
use data::{ProjectBackup, ProjectRestore};
pub use dry_run::DryRun;
use orch_project::Names;
use orch_project::graph::Graph;
use orch_project::history::Origin;
use orch_project::images::NextImages;
use orch_project::labels::is_of_replica;
use orch_project::plan::{Deleted, Effect, Plan};
use orch_project::planner;
use orch_project::record::Member;
use orch_project::request::{Operation, Request, Verb};
pub use record::current_stack;
use record::record_changes;
pub(crate) use record::{changed_stacks, refresh};
pub(super) use resolve::note_added_protections;
use resources::Provided;
pub use resources::{PlannedNetwork, Refusal, Resources};
pub use rollback::{PreparedRollback, Rollback};
use serde::{Deserialize, Serialize};
pub(crate) use steps::advance;
pub use teardown::shared;

use super::{Actor, ControlError};
use crate::base::ids::PlanId;
use crate::objects::mount::Mount;
use crate::objects::stack::PlannedService;
use crate::objects::token::stack_of;
use crate::objects::{Meta, PlanInput, Service, SleepPhase, Stack, StackPlan};
use crate::store::{ObjectKey, State, Tx};
use crate::volumes::volume_binding::drop_claims;

/// The most unfinished plans of a stack, and the most finished ones that it keeps.
const MAX_PLANS: usize = 64;

/// A change of a project's plans.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum StackCommand {
    /// Makes a plan, and begins it. Returns its id.
    Submit(Box<Submission>),
    /// Saves all of its data. Returns the id of the plan.
    Backup(Box<ProjectBackup>),
    /// Replaces its data. Returns the id of the plan.
    Restore(Box<ProjectRestore>),
    /// Releases the code of a named checkpoint, or ends a restore point, before that is deleted.
    ForgetCheckpoint {
        /// The name of its stack.
        stack: String,
        /// The checkpoint.
        id: PlanId,
    },
    /// Notes the images that its next deployment gets.
    NoteImages {
        /// The name of its stack.
        stack: String,
        /// What `pull` or `build` has found.
        images: NextImages,
    },
    /// Cancels the steps of a plan that have not begun.
    Cancel {
        /// The name of its stack.
        stack: String,
        /// The plan.
        id: PlanId,
    },
    /// The leader's own report that the nodes have deleted a plan's volumes.
    ReportDeletion {
        /// The name of its stack.
        stack: String,
        /// The plan.
        id: PlanId,
        /// What they have done.
        deleted: Deleted,
    },
}

/// A request for a project.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Submission {
    /// The project's name.
    pub stack: String,
    /// The [version](Stack::version) that the caller has read.
    pub version: u64,
    /// What to do.
    pub request: Request,
    /// The services that the request deploys, by name.
    pub services: BTreeMap<String, PlannedService>,
    /// Their networks, secrets and configs.
    #[serde(default)]
    pub resources: Resources,
    /// The caller of the API request, with whose rights the steps run.
    pub actor: Actor,
    /// What the history says about it, if it is a deployment.
    pub origin: Origin,
}

/// A request whose networks, secrets and configs have been stored.
struct Accepted {
    stored: StackPlan,
    input: PlanInput,
    provided: Provided,
    /// The services that need one which was refused.
    incomplete: Names,
}

impl StackCommand {
    /// The project's name.
    pub fn stack(&self) -> &str {
        match self {
            Self::Submit(submission) => &submission.stack,
            Self::Backup(backup) => &backup.stack,
            Self::Restore(restore) => &restore.stack,
            Self::NoteImages { stack, .. }
            | Self::ForgetCheckpoint { stack, .. }
            | Self::Cancel { stack, .. }
            | Self::ReportDeletion { stack, .. } => stack,
        }
    }
}

impl Submission {
    /// Stores the networks, secrets and configs, and makes the plan for the rest.
    fn accept(&self, tx: &mut Tx<'_>, id: PlanId) -> Result<Accepted, ControlError> {
        self.check_labels()?;
        let record = current_stack(tx, &self.stack).record;
        planner::check_size(&record, &self.request, self.resources.count())
            .map_err(ControlError::invalid)?;
        let mut provided = Provided::default();
        if let Operation::Deploy(deployment) = &self.request.operation {
            let (actor, resources) = (self.actor.current(tx, tx.now())?, &self.resources);
            provided = resources.provide(tx, &actor, &self.stack, deployment, &self.services);
        }
        let plan = planner::plan_with(&record, &self.request, &provided.steps);
        let stored = StackPlan {
            id,
            meta: Meta::default(),
            stack: self.stack.clone(),
            plan: plan.map_err(ControlError::invalid)?,
        };
        let (mut input, mut incomplete) = (self.input(tx, &stored), Names::new());
        input.replacements = std::mem::take(&mut provided.replacements);
        for (name, service) in &mut input.services {
            if !self.resources.link(tx, &mut service.spec) {
                incomplete.insert(name.clone());
            }
        }
        Ok(Accepted {
            stored,
            input,
            provided,
            incomplete,
        })
    }

    fn check_labels(&self) -> Result<(), ControlError> {
        for (name, service) in &self.services {
            if service.spec.name != *name
                || name.is_empty()
                || stack_of(&service.spec.labels) != Some(&self.stack)
            {
                let message = format!(
                    "service \"{name}\" needs a name and the label of stack {}",
                    self.stack
                );
                return Err(ControlError::invalid(message));
            }
        }
        Ok(())
    }

    fn input(&self, state: &State, stored: &StackPlan) -> PlanInput {
        let mut originals = BTreeMap::new();
        if matches!(stored.plan.verb, Verb::Restart | Verb::Scale) {
            let deployed = self
                .services
                .keys()
                .filter_map(|name| state.stack_service(&self.stack, name));
            originals
                .extend(deployed.map(|service| (service.spec.name.clone(), service.spec.clone())));
        }
        PlanInput {
            id: stored.id.clone(),
            meta: Meta::default(),
            token: self.actor.token.clone(),
            rights: self.actor.rights.clone(),
            services: self.services.clone(),
            originals,
            replacements: BTreeMap::new(),
            data: None,
        }
    }

    /// Whether the stack is still as the caller has seen it.
    fn is_current(&self, state: &State, stack: &Stack) -> bool {
        if let Operation::Remove(removal) = &self.request.operation
            && let Some(since) = removal.asleep_since
        {
            let group = state.sleep_group(&self.stack);
            let phase = group.map(|group| (group.phase, group.since.as_nanos()));
            if phase != Some((SleepPhase::Asleep, since)) {
                return false;
            }
        }
        stack.version == self.version
            && !state
                .volumes_being_deleted(&self.stack)
                .any(|volume| self.may_mount(volume))
    }

    fn may_mount(&self, volume: &str) -> bool {
        let mounts = self
            .services
            .values()
            .flat_map(|service| &service.spec.task.container.mounts);
        mounts
            .filter_map(Mount::local_volume)
            .any(|source| source.contains(volume) || is_of_replica(volume, source))
    }
}

pub(super) fn run(tx: &mut Tx<'_>, command: StackCommand) -> Result<Option<String>, ControlError> {
    match command {
        StackCommand::Submit(submission) => return Ok(Some(submit(tx, &submission)?.into())),
        StackCommand::Backup(backup) => return Ok(Some(backup.begin(tx)?.into())),
        StackCommand::Restore(restore) => return Ok(Some(restore.begin(tx)?.id.into())),
        StackCommand::ForgetCheckpoint { stack, id } => data::forget_checkpoint(tx, &stack, &id),
        StackCommand::NoteImages { stack, images } => record::note_images(tx, &stack, images),
        StackCommand::Cancel { stack, id } => {
            let mut stored = find_plan(tx, &stack, &id)?;
            stored.plan.cancel_on_request();
            advance(tx, stored);
        }
        StackCommand::ReportDeletion { stack, id, deleted } => {
            let mut stored = find_plan(tx, &stack, &id)?;
            if let Some((index, names)) = stored.plan.deletion() {
                let mut stack = current_stack(tx, &stack);
                stack.version += 1;
                if deleted.errors.is_empty() {
                    let gone = names - &deleted.kept;
                    stack.record.remove_volumes(&gone);
                    // No report will show the end of a volume that was never reported.
                    for name in &gone {
                        if !tx.nodes().any(|node| node.has_volume(name)) {
                            drop_claims(tx, name);
                        }
                    }
                    stack.forget_restored_volumes();
                }
                tx.put(stack);
                stored.plan.end(index, Ok(Some(Effect::Deleted(deleted))));
                advance(tx, stored);
            }
        }
    }
    Ok(None)
}

/// A plan of this stack.
pub fn find_plan(state: &State, stack: &str, id: &PlanId) -> Result<StackPlan, ControlError> {
    let found = state.stack_plan(id).filter(|stored| stored.stack == stack);
    found
        .map(|stored| StackPlan::clone(stored))
        .ok_or_else(|| ControlError::not_found("plan", id))
}

/// Tries a request, unless it is stale or must wait.
fn admit(tx: &Tx<'_>, stack: &Stack, submission: &Submission) -> Result<DryRun, ControlError> {
    if !submission.is_current(tx, stack) {
        return Err(ControlError::OutOfSequence);
    }
    if let Operation::Remove(removal) = &submission.request.operation
        && removal.asleep_since.is_some()
        && let Some(reason) = data::reason_to_keep(tx, &stack.name)
    {
        let refusal = format!("stack {} is not pruned, because {reason}", stack.name);
        return Err(ControlError::FailedPrecondition(refusal));
    }
    let dry_run = submission.dry_run(tx, tx.now())?;
    if !dry_run.awaited_jobs.is_empty() {
        return Err(ControlError::OutOfSequence);
    }
    Ok(dry_run)
}

fn submit(tx: &mut Tx<'_>, submission: &Submission) -> Result<PlanId, ControlError> {
    let mut stack = current_stack(tx, &submission.stack);
    let dry_run = admit(tx, &stack, submission)?;
    let tried = &dry_run.plan;
    let id = PlanId::from_random(tx.random());
    let before = State::clone(tx);
    let Accepted {
        stored,
        mut input,
        provided,
        ..
    } = submission.accept(tx, id.clone())?;
    dry_run::fail_with(&provided.refusals)?;
    for (name, member) in &mut stack.record.services {
        if member.dependencies.is_none() {
            member.dependencies = submission.request.dependencies.0.get(name).cloned();
        }
    }
    // The jobs of `run` and of imports come and go while other commands are being prepared.
    let is_one_off = |name| {
        stack
            .record
            .services
            .get(name)
            .is_some_and(Member::is_one_off)
    };
    if tried.verb != Verb::Run && !tried.steps.iter().all(|step| is_one_off(&step.name)) {
        stack.version += 1;
    }
    if tried.verb != Verb::Swarm || tx.stack_by_name(&stack.name).is_some() {
        tx.put(stack);
    }
    record_changes(tx, &before);
    if tried.verb != Verb::Run {
        history::review(tx, &submission.stack, history::Monitoring::CutShort);
    }
    make_way(
        tx,
        &submission.stack,
        tried,
        &submission.request.dependencies,
    )?;
    if let Some(target) = submission.origin.rollback_to
        && submission.origin.only.is_empty()
    {
        failed_job::suspend_undone_jobs(tx, submission, target);
    }
    if tried.is_deployment() || history::restarts_with_new_files(tx, &submission.stack, &dry_run) {
        history::begin(tx, &stored, submission, &dry_run);
    }
    resolve::apply(tx, submission, &mut input)?;
    imports::apply(tx, submission)?;
    branch::apply(
        tx,
        &submission.stack,
        &submission.request.operation,
        &mut input,
    )?;
    tx.put(input);
    advance(tx, stored);
    Ok(id)
}

/// Supersedes the plans that conflict with a `new` one, and limits the number of the others.
fn make_way(tx: &mut Tx<'_>, stack: &str, new: &Plan, files: &Graph) -> Result<(), ControlError> {
    let mut older = Vec::from_iter(
        tx.stack_plans()
            .filter(|stored| stored.stack == stack)
            .cloned(),
    );
    older.sort_by_key(|stored| std::cmp::Reverse(stored.meta.version));
    let (finished, unfinished): (Vec<_>, Vec<_>) = older
        .into_iter()
        .partition(|stored| stored.plan.has_ended());
    for stored in finished.iter().skip(MAX_PLANS) {
        tx.remove(ObjectKey::StackPlan(stored.id.clone()));
    }
    for stored in unfinished {
        let mut stored = StackPlan::clone(&stored);
        stored.plan.yield_to(new, files);
        advance(tx, stored);
    }
    if tx
        .unfinished_plans()
        .filter(|stored| stored.stack == stack)
        .count()
        >= MAX_PLANS
    {
        return Err(ControlError::ResourceExhausted(format!(
            "project {stack} has {MAX_PLANS} commands in progress: wait for them, or stop the \
             services that they wait for"
        )));
    }
    Ok(())
}

/// Takes up a command for single objects, as from `docker service`.
pub(super) fn follow_command(tx: &mut Tx<'_>, before: &State) {
    record_changes(tx, before);
    let after = State::clone(tx);
    for known in after.unfinished_plans() {
        let mut stored = StackPlan::clone(known);
        for change in after.changed_services(before) {
            if let Some(Service { spec, .. }) = change.any().map(AsRef::as_ref)
                && stack_of(&spec.labels) == Some(&stored.stack)
                && !change.is_alike(Service::asks_the_same)
            {
                let ends = change.new.is_none_or(|service| service.is_stopped);
                stored.plan.yield_to_change(&spec.name, ends);
            }
        }
        if stored != **known {
            advance(tx, stored);
        }
    }
}

/// For a cluster that has gone back to an earlier state. Users may have canceled or undone these
/// plans since, and the volumes that they would delete may have new data.
pub(super) fn drop_plans(tx: &mut Tx<'_>) {
    for mut stored in Vec::from_iter(tx.stack_plans().map(|stored| StackPlan::clone(stored))) {
        stored.plan.cancel();
        history::end_plan(tx, &stored);
        tx.remove(ObjectKey::PlanInput(stored.id.clone()));
        tx.remove(ObjectKey::StackPlan(stored.id));
    }
}
