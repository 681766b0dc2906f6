//! Tries a request on a copy of the state, and finds all that would be refused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_common::labels::endpoint::OPTION_PREFIX;
use orch_project::Names;
use orch_project::labels::ONE_OFF;
use orch_project::plan::{Action, Effect, Kind, Plan};
use orch_project::request::Verb;

use super::branch::{self, Branching};
use super::resources::{Refusal, replacement};
use super::{Accepted, Submission, capacity, data, imports, resolve, steps};
use crate::base::ids::PlanId;
use crate::base::time::Timestamp;
use crate::control::{ControlError, StackPart, check_service, planned_spec_warnings};
use crate::networking::allocate::fixed;
use crate::objects::stack::PlannedService;
use crate::objects::{Artifact, Meta, PlanInput, Service, ServiceSpec, StackPlan};
use crate::store::{Entropy, State, Tx};
use crate::tasks::task_state::DesiredState;

/// What a request would do if nothing had to be waited for.
#[derive(Debug)]
pub struct DryRun {
    /// Its plan, with the effects of the steps that change objects.
    pub plan: Plan,
    /// The state after those steps. It must not be stored.
    pub after: State,
    /// The copies of data that it orders.
    pub branching: Branching,
    /// Those of its networks that are internal afterwards.
    pub internal_networks: Names,
    /// The objects that cannot be deployed. The other fields then describe only a part.
    pub refusals: Vec<Refusal>,
    /// The running jobs of earlier deployments that an `up` would end, such as a migration.
    pub awaited_jobs: Names,
    /// The warnings about its networks, and the protections that it keeps.
    notices: Vec<String>,
    /// The state in which its plan begins.
    accepted: State,
    /// Its specs, as the plan has them.
    services: BTreeMap<String, PlannedService>,
}

impl DryRun {
    /// All that the user should know, although it does not stop the request.
    pub fn warnings(&self) -> Vec<String> {
        let steps = self.plan.steps.iter();
        let deployments = steps.filter(|step| matches!(step.action, Action::Deploy { .. }));
        let deployed = Names::from_iter(deployments.map(|step| step.name.clone()));
        let mut warnings = self.notices.clone();
        for service in deployed.iter().filter_map(|name| self.services.get(name)) {
            let spec = &service.spec;
            warnings.extend(planned_spec_warnings(&self.accepted, spec, &deployed));
        }
        warnings.extend(self.branching.notices.iter().cloned());
        warnings
    }
}

impl Submission {
    /// Tries the request on a copy of the state. Fails if any of its changes would be refused.
    pub fn dry_run(&self, state: &State, now: Timestamp) -> Result<DryRun, ControlError> {
        let tried = self.try_steps(state, now)?;
        fail_with(&tried.refusals)?;
        Ok(tried)
    }

    /// The same for a client that has yet to upload its files. It also refuses a service that no
    /// node could run, and fails only for reasons that concern the whole request.
    pub fn preview(&self, state: &State, now: Timestamp) -> Result<DryRun, ControlError> {
        let mut tried = self.try_steps(&self.with_uploads(state, now), now)?;
        for (name, service) in &tried.services {
            let mut refusals = tried.refusals.iter();
            if !refusals.any(|refusal| refusal.kind == Kind::Service && refusal.name == *name)
                && let Err(error) =
                    check_service(&tried.after, &as_deployed(&tried.plan, &service.spec))
            {
                let (kind, name) = (Kind::Service, name.clone());
                tried.refusals.push(Refusal { kind, name, error });
            }
        }
        Ok(tried)
    }

    fn with_uploads(&self, state: &State, now: Timestamp) -> State {
        let mut entropy = Entropy::from_seed(now.as_nanos());
        let mut tx = Tx::new(state, now, &mut entropy);
        let specs = self.services.values().map(|service| &service.spec);
        for id in specs.flat_map(|spec| spec.task.container.archives()) {
            if tx.artifact(&id).is_none() {
                tx.put(Artifact {
                    id,
                    meta: Meta::default(),
                    blobs: Vec::new(),
                    platform: None,
                    volumes: Vec::new(),
                    names: BTreeSet::new(),
                    holders: BTreeMap::new(),
                    loaded: BTreeSet::new(),
                    unconfirmed: BTreeSet::new(),
                });
            }
        }
        State::clone(&tx)
    }

    fn try_steps(&self, state: &State, now: Timestamp) -> Result<DryRun, ControlError> {
        self.actor
            .current(state, now)?
            .authorize_part(state, &self.stack, StackPart::Name)?;
        data::check_request(state, &self.stack, &self.request.operation)?;
        let mut entropy = Entropy::from_seed(now.as_nanos());
        let mut tx = Tx::new(state, now, &mut entropy);
        let Accepted {
            mut stored,
            mut input,
            mut provided,
            incomplete,
        } = self.accept(&mut tx, PlanId::LOWEST)?;
        provided
            .warnings
            .extend(resolve::apply(&mut tx, self, &mut input)?);
        imports::apply(&mut tx, self)?;
        let branching = branch::apply(&mut tx, &self.stack, &self.request.operation, &mut input)?;
        let accepted = State::clone(&tx);
        for index in 0..stored.plan.steps.len() {
            // The refusal of its network, secret or config says it all.
            if !incomplete.contains(&stored.plan.steps[index].name) {
                let refusal = try_step(&mut tx, &mut stored, &input, index)?;
                provided.refusals.extend(refusal);
            }
        }
        // Swarm leaves the tasks pending.
        if stored.plan.verb != Verb::Swarm {
            provided
                .refusals
                .extend(capacity::refusals(state, &tx, &input));
        }
        if provided.refusals.is_empty() {
            fixed::check_conflicts(state, &tx)?;
        }
        Ok(DryRun {
            awaited_jobs: awaited_jobs(state, &stored),
            plan: stored.plan,
            after: State::clone(&tx),
            branching,
            internal_networks: provided.internal,
            refusals: provided.refusals,
            notices: provided.warnings,
            accepted,
            services: input.services,
        })
    }
}

/// The next run of a scheduled job gets the new spec, and a one-off belongs to no deployment.
fn awaited_jobs(state: &State, tried: &StackPlan) -> Names {
    if !matches!(tried.plan.verb, Verb::Up | Verb::Create) {
        return Names::new();
    }
    let steps = tried.plan.steps.iter();
    let changes = steps.filter(|it| it.changes_service() && it.effect != Some(Effect::Unchanged));
    let services = changes.filter_map(|step| state.stack_service(&tried.stack, &step.name));
    let jobs = services.filter(|it| {
        it.runs_once()
            && it.runs.is_none()
            && !it.is_stopped
            && !it.spec.labels.contains_key(ONE_OFF)
    });
    // A job that fails again and again waits for the fix.
    let is_at_work = |job: &&Arc<Service>| {
        let tasks = || {
            state
                .tasks_of(Some(&job.id))
                .filter(|it| it.spec_version == job.spec_version)
        };
        tasks().all(|task| !task.has_failed())
            && tasks().any(|it| {
                it.desired == DesiredState::Running
                    && it.occupies_node()
                    && it
                        .node
                        .as_ref()
                        .and_then(|id| state.node(id))
                        .is_some_and(|node| node.may_serve())
            })
    };
    jobs.filter(is_at_work)
        .map(|job| job.spec.name.clone())
        .collect()
}

/// The service of `compose run` is only the model of its one-off, which publishes no port.
fn as_deployed(plan: &Plan, spec: &ServiceSpec) -> ServiceSpec {
    let mut spec = spec.clone();
    if plan.verb == Verb::Run && !plan.steps.iter().any(|step| step.name == spec.name) {
        spec.endpoint.ports.clear();
        let (labels, of_port) = (spec.labels.iter(), format!("{OPTION_PREFIX}publish."));
        let others = labels.filter(|(key, _)| !key.starts_with(&of_port));
        spec.labels = others
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
    }
    spec
}

/// The effect of a step that removes an object once the services' tasks have ended.
fn try_removal(tx: &Tx<'_>, stored: &StackPlan, input: &PlanInput, index: usize) -> Option<Effect> {
    let mut entropy = Entropy::from_seed(tx.now().as_nanos());
    let mut copy = Tx::new(tx, tx.now(), &mut entropy);
    if let Some(network) = tx.network_by_name(&stored.plan.steps[index].name) {
        replacement::assume_exits(&mut copy, &network.id);
    }
    steps::begin(&mut copy, stored, input, index).ok()?.effect
}

/// Notes the effect of a step that changes an object. Fails if the caller may not delete a volume.
fn try_step(
    tx: &mut Tx<'_>,
    stored: &mut StackPlan,
    input: &PlanInput,
    index: usize,
) -> Result<Option<Refusal>, ControlError> {
    let step = &stored.plan.steps[index];
    let kind = if step.action == Action::ReplaceNetwork {
        if let Some(network) = tx.network_by_name(&step.name).cloned() {
            replacement::assume_exits(tx, &network.id);
        }
        Kind::Network
    } else if step.changes_service() && step.is_required {
        Kind::Service
    } else if matches!(step.action, Action::RemoveVolumes(_)) {
        return steps::begin(tx, stored, input, index).map(|_| None);
    } else if matches!(
        step.action,
        Action::Remove(Kind::Network | Kind::Secret | Kind::Config)
    ) {
        stored.plan.steps[index].effect = try_removal(tx, stored, input, index);
        return Ok(None);
    } else {
        return Ok(None);
    };
    match tx.attempt(|tx| steps::begin(tx, stored, input, index)) {
        Ok(begun) => stored.plan.steps[index].effect = begun.effect,
        Err(error) => {
            let name = step.name.clone();
            return Ok(Some(Refusal { kind, name, error }));
        }
    }
    Ok(None)
}

/// Names each refused object. Only a stale request may be a conflict, as clients repeat those.
pub(super) fn fail_with(refusals: &[Refusal]) -> Result<(), ControlError> {
    let mut lines = Vec::new();
    for Refusal { kind, name, error } in refusals {
        if matches!(
            error,
            ControlError::Forbidden { .. } | ControlError::PermissionDenied(_)
        ) {
            return Err(error.clone());
        }
        lines.push(format!("{} {name}: {error}", kind.noun()));
    }
    if lines.is_empty() {
        return Ok(());
    }
    Err(ControlError::FailedPrecondition(lines.join("\n")))
}
