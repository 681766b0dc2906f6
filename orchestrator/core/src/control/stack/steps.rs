//! Carries out the steps of a plan as ordinary commands, with the rights of the plan's caller.

mod lifecycle;

use std::sync::Arc;

use orch_project::Names;
use orch_project::history::Change;
use orch_project::plan::{Action, Effect, Kind, StepState};
use orch_project::readiness::{Baseline, Failure};
use orch_project::request::Verb;

use super::record::{self, current_stack, record_changes};
use super::resources::{replacement, run_as};
use super::{changes, data, failed_job, history, restored, teardown};
use crate::control::services::file::is_restorable;
use crate::control::services::{stopped, trial};
use crate::control::{Actor, Command, ControlError, is_unchanged};
use crate::objects::service::UpdateStatus;
use crate::objects::stack::PlannedService;
use crate::objects::{
    FileKind, ImageRef, PlanInput, RegistryCredentials, Service, ServiceSpec, StackPlan,
};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::orchestrate::{self, cron, service_view};

/// The arguments of [`orch_project::plan::Plan::begin`].
#[derive(Debug, Default)]
pub(super) struct Begun {
    pub effect: Option<Effect>,
    baseline: Option<Baseline>,
}

impl Begun {
    fn with(effect: Effect, baseline: Option<Baseline>) -> Self {
        Self {
            effect: Some(effect),
            baseline,
        }
    }
}

/// Begins all steps that are due, and stores the plan if it has changed.
pub(crate) fn advance(tx: &mut Tx<'_>, mut stored: StackPlan) {
    let Some(input) = tx.plan_input(&stored.id).cloned() else {
        return;
    };
    let (before, mut begun) = (State::clone(tx), Vec::new());
    for index in 0..stored.plan.steps.len() {
        let is_due = stored.plan.is_due(index);
        if is_due {
            match tx.attempt(|tx| begin(tx, &stored, &input, index)) {
                Ok(Begun { effect, baseline }) => stored.plan.begin(index, effect, baseline),
                Err(error) => stored.plan.end(index, Err(Failure::new(error))),
            }
        }
        replacement::follow_tunnels(tx, &mut stored, index);
        if data::follow(tx, &mut stored, &input, index) || is_due {
            begun.push(index);
        }
    }
    lifecycle::look_again(tx, &mut stored);
    data::give_up(tx, &stored);
    if !begun.is_empty() {
        record_changes(tx, &before);
        if stored.plan.verb != Verb::Swarm {
            record_steps(tx, &stored, &begun);
        }
    }
    if stored.plan.has_ended() {
        tx.remove(ObjectKey::PlanInput(stored.id.clone()));
        history::end_plan(tx, &stored);
        super::retention::release_failed_backup(tx, &stored);
    }
    if tx
        .stack_plan(&stored.id)
        .is_none_or(|known| known.plan != stored.plan)
    {
        tx.put(stored);
    }
}

/// Records what the objects of the stack do not show.
fn record_steps(tx: &mut Tx<'_>, stored: &StackPlan, begun: &[usize]) {
    let mut stack = current_stack(tx, &stored.stack);
    let steps = begun.iter().map(|index| &stored.plan.steps[*index]);
    for step in steps.filter(|step| step.state == StepState::Done) {
        let record = &mut stack.record;
        if let Action::Deploy {
            dependencies: Some(dependencies),
            ..
        } = &step.action
            && let Some(member) = record.services.get_mut(&step.name)
        {
            member.dependencies = Some(dependencies.clone());
            member.is_suspended &= stored.plan.verb == Verb::Run;
        } else if step.action == Action::ForgetData {
            // Here, because removing the services adds to these.
            record.data.0.clear();
            record.former_settings.clear();
            record.imports.clear();
        } else if step.action == Action::ForgetProject {
            teardown::forget(tx, &mut stack);
        }
    }
    record::store(tx, stack);
}

/// Makes the changes of one step.
pub(super) fn begin(
    tx: &mut Tx<'_>,
    stored: &StackPlan,
    input: &PlanInput,
    index: usize,
) -> Result<Begun, ControlError> {
    let (step, stack) = (&stored.plan.steps[index], stored.stack.as_str());
    let actor = Actor {
        token: input.token.clone(),
        rights: input.rights.clone(),
    };
    let actor = actor.current(tx, tx.now())?;
    if let Some(effect) = failed_job::skip(tx, stored, index) {
        return Ok(Begun::with(effect, None));
    }
    let service = tx.stack_service(stack, &step.name).cloned();
    if let Some(service) = service.as_ref().filter(|_| step.changes_service()) {
        lifecycle::impose_grace(tx, service, stored.plan.grace);
    }
    let verb = stored.plan.verb;
    let mut executor = Executor {
        tx,
        actor,
        stack,
        verb,
    };
    match (&step.action, service) {
        (Action::Await(goal), Some(service)) => {
            let effect = lifecycle::reached(executor.tx, &service, stored, index, *goal);
            Ok(Begun {
                effect,
                baseline: None,
            })
        }
        (Action::Await(_) | Action::Provide(_) | Action::TestTunnels, _)
        | (Action::Save | Action::Stage | Action::Replace | Action::Install, _) => {
            Ok(Begun::default())
        }
        (Action::ReplaceNetwork, _) => {
            replacement::replace(executor.tx, &executor.actor, input, &step.name)?;
            Ok(Begun::with(Effect::Changed, None))
        }
        (Action::Deploy { .. }, service) => {
            let mut planned = input
                .services
                .get(&step.name)
                .cloned()
                .ok_or_else(|| ControlError::invalid("the request lacks its spec"))?;
            replacement::relink(executor.tx, input, &mut planned.spec);
            let original = input.originals.get(&step.name);
            executor.apply(service, planned, original, stored.plan.forces(index))
        }
        (Action::Start, Some(service)) => executor.start(&service),
        (Action::Start, None) => Err(ControlError::not_found("service", &step.name)),
        (Action::Stop, Some(service)) => executor.stop(&service),
        (Action::Stop, None) => Ok(Begun::with(Effect::Unchanged, None)),
        (Action::Remove(kind), _) => {
            let mut begun = executor.remove(*kind, &step.name)?;
            // Swarm's `--prune` does not wait for the tasks.
            if stored.plan.verb == Verb::Swarm && !stored.plan.recreates(index) {
                begun.baseline = None;
            }
            Ok(begun)
        }
        (Action::RemoveVolumes(names), _) => executor.allow_deletion(names),
        (Action::ForgetData, _) => Ok(Begun::with(Effect::Changed, None)),
        (Action::ForgetProject, _) => executor.allow_forgetting(),
    }
}

/// The spec of the version that has outlasted a failed update. `stop` and `restart` keep that one,
/// because new tasks would otherwise all get the broken version.
fn running_spec(state: &State, service: &Service) -> Option<ServiceSpec> {
    let stable = orchestrate::surviving_spec(state, service)?;
    let mut spec = restored::spec(state, service, stable).ok()?;
    spec.task.force_update = stable.task.force_update;
    Some(spec)
}

/// The version of a rollback or a restart has served before.
fn skip_canary(tx: &mut Tx<'_>, name: &str) {
    if let Some(service) = tx
        .service_by_name(name)
        .filter(|service| service.canary().is_some())
    {
        tx.put(Service {
            update_status: Some(UpdateStatus::updating(tx.now())),
            ..Service::clone(service)
        });
    }
}

/// The `force_update` of a deployed spec.
fn force_update(service: &Service, spec: &ServiceSpec, is_forced: bool) -> u64 {
    let is_like = |other: &ServiceSpec| spec.task.is_like(&other.task);
    let moves_port = |other| spec.moves_port_of(other);
    let current = service.spec.task.force_update;
    match service.stable_spec() {
        _ if is_forced => current.wrapping_add(1),
        _ if is_like(&service.spec) && !moves_port(&service.spec) => current,
        // The tasks that still serve this version need no replacement.
        Some(stable) if is_like(stable) && !moves_port(stable) => stable.task.force_update,
        // Only a new task proves that it listens on a new port.
        Some(_) | None => current.wrapping_add(moves_port(&service.spec).into()),
    }
}

/// Whether an unfinished `up` has a service. `run`, perhaps with older files, then only waits.
fn is_being_deployed(state: &State, service: &Service) -> bool {
    state
        .member(service)
        .is_some_and(|member| !member.is_stopped)
        && state
            .unfinished_plans()
            .any(|stored| stored.plan.deploys(&service.spec.name))
}

/// Whether a running service differs from `spec` only in the content of its files and secrets.
/// Compose's `run` leaves such a dependency alone, so running the tests deploys no code.
fn runs_with_other_files(state: &State, service: &Service, spec: &ServiceSpec) -> bool {
    let changes = changes::between(Some(&service.spec), Some(spec));
    let mut tasks = state.tasks_of(Some(&service.id));
    !changes.is_empty()
        && changes
            .iter()
            .all(|change| matches!(change, Change::Files | Change::Secrets))
        && !service.runs_once()
        && tasks.any(|task| task.is_wanted() && task.has_started())
}

/// The spec for `restart` or `scale`, which must not undo what was deployed meanwhile.
fn rebased(planned: ServiceSpec, service: &Service, verb: Verb) -> ServiceSpec {
    let mut spec = service.spec.clone();
    if verb == Verb::Scale {
        spec.mode = planned.mode;
    }
    spec
}

/// Whether a job is running with this spec. A second command must not kill a migration.
fn is_running_as(state: &State, job: &Service, spec: &ServiceSpec) -> bool {
    job.runs_once() && !job.is_stopped && job.spec == *spec && cron::still_works(state, job)
}

struct Executor<'a, 't> {
    tx: &'a mut Tx<'t>,
    actor: Actor,
    stack: &'a str,
    verb: Verb,
}

impl Executor<'_, '_> {
    /// Deploys a spec as the verb demands. `original` is the service's spec when it was planned.
    fn apply(
        &mut self,
        service: Option<Arc<Service>>,
        mut planned: PlannedService,
        original: Option<&ServiceSpec>,
        is_forced: bool,
    ) -> Result<Begun, ControlError> {
        let (verb, name) = (self.verb, planned.spec.name.clone());
        if verb == Verb::Create {
            return self.create(service, planned, is_forced);
        } else if let (Verb::Swarm, Some(service)) = (verb, &service) {
            return self.update_as_in_swarm(service, planned);
        }
        if let Some(service) = &service {
            if (verb == Verb::Run && is_being_deployed(self.tx, service))
                || (verb == Verb::Run && runs_with_other_files(self.tx, service, &planned.spec))
                || (!is_forced && is_running_as(self.tx, service, &planned.spec))
            {
                return Ok(Begun::with(Effect::Unchanged, None));
            } else if original.is_some_and(|original| *original != service.spec) {
                planned.spec = rebased(planned.spec, service, verb);
            }
            if verb == Verb::Restart && planned.spec.task.is_equivalent(&service.spec.task) {
                planned.spec = running_spec(self.tx, service).unwrap_or(planned.spec);
            }
        }
        let restarted = service.clone().filter(|_| verb == Verb::Restart);
        let first = restarted.and_then(|old| lifecycle::restarted_from(&old, &planned.spec));
        let begun = self.deploy(service, planned, is_forced)?;
        lifecycle::keep_containers(self.tx, &name, first);
        if verb == Verb::Rollback || first.is_some() {
            skip_canary(self.tx, &name);
        }
        Ok(begun)
    }

    fn deploy(
        &mut self,
        service: Option<Arc<Service>>,
        planned: PlannedService,
        is_forced: bool,
    ) -> Result<Begun, ControlError> {
        let PlannedService {
            mut spec,
            credentials,
        } = planned;
        let Some(service) = service else {
            self.run(Command::CreateService {
                spec: Box::new(spec),
                credentials,
            })?;
            return Ok(Begun::with(Effect::Created, None));
        };
        let baseline = service_view(self.tx, &service).before_start();
        let mut service = Arc::unwrap_or_clone(service);
        if self.verb == Verb::Up && service.spec.task.is_like(&spec.task) {
            trial::resume(self.tx, &mut service);
        }
        spec.task.force_update = force_update(&service, &spec, is_forced);
        let mut effect = Effect::Unchanged;
        // An update without a change would replace the spec that a rollback returns to.
        let is_same = is_unchanged(self.tx, &service, &spec);
        if service.runs_once() || !is_same {
            self.run(update(&service, spec, credentials))?;
            let updated = self.tx.service(&service.id);
            let keeps_tasks =
                updated.is_some_and(|new| new.spec.task.is_equivalent(&service.spec.task));
            effect = if !keeps_tasks {
                Effect::Restarted
            } else if !is_same {
                Effect::Changed
            } else if service.runs.is_some() {
                Effect::Unchanged
            } else {
                Effect::Started
            };
        }
        if !service.is_stopped || !matches!(self.verb, Verb::Create | Verb::Rollback) {
            let tasks = self.tx.tasks_of(Some(&service.id)).count();
            self.run(Command::StartService(service.id.clone()))?;
            let has_new_tasks = self.tx.tasks_of(Some(&service.id)).count() > tasks;
            if (service.is_stopped || has_new_tasks) && effect == Effect::Unchanged {
                effect = Effect::Started;
            }
        }
        Ok(Begun::with(effect, Some(baseline)))
    }

    /// Updates a service even if its spec is the same, and starts none of its ended tasks.
    fn update_as_in_swarm(
        &mut self,
        service: &Service,
        planned: PlannedService,
    ) -> Result<Begun, ControlError> {
        let (baseline, mut spec) = (service_view(self.tx, service).before_start(), planned.spec);
        spec.task.force_update = service.spec.task.force_update;
        let stays_stopped = stopped::stays_stopped(service, &spec);
        self.run(update(service, spec, planned.credentials))?;
        if !stays_stopped {
            stopped::resume(self.tx, &service.id);
        }
        Ok(Begun::with(Effect::Changed, Some(baseline)))
    }

    /// Deploys a service as a stopped one. As in Compose, unchanged tasks keep running.
    fn create(
        &mut self,
        service: Option<Arc<Service>>,
        mut planned: PlannedService,
        is_forced: bool,
    ) -> Result<Begun, ControlError> {
        let view = service
            .as_ref()
            .map(|service| service_view(self.tx, service));
        if let Some(service) = &service {
            planned.spec.task.force_update = service.spec.task.force_update;
            if !is_forced && is_unchanged(self.tx, service, &planned.spec) {
                return Ok(Begun::with(Effect::Unchanged, None));
            }
        }
        // A schedule goes on, as it does after `stop`.
        let is_scheduled = cron::schedule_of(self.tx, &planned.spec).is_some();
        let name = planned.spec.name.clone();
        let mut begun = self.deploy(service, planned, is_forced)?;
        if !is_scheduled && let Some(deployed) = self.tx.service_by_name(&name).cloned() {
            stopped::stop(self.tx, &deployed.id);
            begun.baseline = view.map(|view| view.before_stop());
        }
        Ok(begun)
    }

    fn remove(&mut self, kind: Kind, name: &str) -> Result<Begun, ControlError> {
        let Some(command) = self.removal(kind, name) else {
            return Ok(Begun::with(Effect::Unchanged, None));
        };
        if let Command::RemoveService(id) = &command {
            let baseline = self
                .tx
                .service(id)
                .map(|service| service_view(self.tx, service).before_stop());
            self.run(command)?;
            return Ok(Begun::with(Effect::Changed, baseline));
        }
        if let Command::RemoveFile(id) = &command
            && is_restorable(self.tx, id)
            && self.tx.stack_services(self.stack).next().is_some()
        {
            let reason = "a rollback of the other services needs it".to_owned();
            return Ok(Begun::with(Effect::Kept(reason), None));
        }
        // These commands refuse only an object that is in use, or that an operator has made.
        let effect = match self.run(command) {
            Ok(()) => Effect::Changed,
            Err(reason) => Effect::Kept(reason.to_string()),
        };
        Ok(Begun::with(effect, None))
    }

    /// The command that removes an object; `None` if the stack has no such object.
    fn removal(&self, kind: Kind, name: &str) -> Option<Command> {
        let (state, stack): (&State, _) = (self.tx, self.stack);
        let file = |kind| {
            state
                .stack_files(stack)
                .find(|file| file.kind == kind && file.spec.name == name)
        };
        Some(match kind {
            Kind::Service => Command::RemoveService(state.stack_service(stack, name)?.id.clone()),
            Kind::Secret => Command::RemoveFile(file(FileKind::Secret)?.id.clone()),
            Kind::Config => Command::RemoveFile(file(FileKind::Config)?.id.clone()),
            Kind::Network => {
                let network = state
                    .stack_networks(stack)
                    .find(|network| network.spec.name == name)?;
                Command::RemoveNetwork(network.id.clone())
            }
            Kind::Image => {
                state.pushed_image(&ImageRef::parse(name))?;
                Command::RemoveImage(name.to_owned())
            }
        })
    }

    /// The leader's API then has the nodes delete them, and reports the result.
    fn allow_deletion(&self, names: &Names) -> Result<Begun, ControlError> {
        for name in names {
            // Nodes get the names as one list.
            if name.contains(',') {
                return Err(ControlError::invalid(format!(
                    "\"{name}\" is not a volume name"
                )));
            }
            self.actor.authorize_volume(self.tx, self.stack, name)?;
        }
        Ok(Begun::default())
    }

    /// [`record_steps`] then forgets the project.
    fn allow_forgetting(&self) -> Result<Begun, ControlError> {
        if let Some(service) = self.tx.stack_services(self.stack).next() {
            return Err(ControlError::FailedPrecondition(format!(
                "the project still has the service {}: run the command again",
                service.spec.name
            )));
        }
        Ok(Begun::with(Effect::Changed, None))
    }

    fn authorize(&self, command: &Command) -> Result<(), ControlError> {
        self.actor.authorize(self.tx, self.tx.now(), command)
    }

    fn run(&mut self, command: Command) -> Result<(), ControlError> {
        run_as(self.tx, &self.actor, command)
    }
}

fn update(
    service: &Service,
    spec: ServiceSpec,
    credentials: Option<RegistryCredentials>,
) -> Command {
    Command::UpdateService {
        id: service.id.clone(),
        version: service.meta.version,
        spec: Box::new(spec),
        credentials,
    }
}
