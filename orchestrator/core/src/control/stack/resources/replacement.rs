//! Replaces a network whose settings have changed. As in Compose, its services stop for that.
//!
//! They are moved to the new network while they are stopped, so they can start again even if the
//! plan ends before they have got their new specs.

use std::sync::Arc;

use orch_project::Names;
use orch_project::plan::{Action, Effect, StepState};
use orch_project::request::Verb;

use super::outcome::{Provider, run_as};

use crate::base::ids::NetworkId;
use crate::control::networking::encryption::TUNNEL_TEST_TIMEOUT;
use crate::control::networking::network::{check_unheld, holders};
use crate::control::{Actor, Command, ControlError, untested_hosts};
use crate::objects::{Network, PlanInput, Service, ServiceSpec, StackPlan};
use crate::store::{ObjectKey, State, Tx};

/// The services that must stop, or else why the network cannot be replaced and what to do.
pub(super) fn users(provider: &Provider<'_, '_>, network: &Network) -> Result<Names, String> {
    let (state, deployment): (&State, _) = (provider.tx, provider.deployment);
    let advice = format!("or give the network \"name: {}-2\"", network.spec.name);
    let may_stop = |service: &Service| {
        let name = &service.spec.name;
        matches!(deployment.verb, Verb::Up | Verb::Create)
            && state.stack_service(provider.stack, name).is_some()
            && (deployment.services.contains(name) || deployment.orphans.contains(name))
    };
    let mut users = Names::new();
    for service in state.services_in(Some(&network.id)) {
        let name = &service.spec.name;
        let is_idle = state.stack_service(provider.stack, name).is_some()
            && (service.runs_once() || state.member(service).is_some_and(|it| it.is_stopped));
        if may_stop(service) {
            users.insert(name.clone());
        } else if !is_idle {
            return Err(format!(
                "service {name} uses it: include that in an \"up\", remove it, {advice}"
            ));
        }
    }
    for task in holders(state, &network.id) {
        let service = task.service().and_then(|id| state.service(id));
        match service {
            // An update may be taking it to another network.
            Some(service) if may_stop(service) => users.insert(service.spec.name.clone()),
            Some(service) => {
                let name = &service.spec.name;
                return Err(format!("a task of {name} uses it: stop that, {advice}"));
            }
            None => return Err(format!("a container uses it: stop that, {advice}")),
        };
    }
    Ok(users)
}

/// The step that replaces the network with this name.
pub(in crate::control::stack) fn replace(
    tx: &mut Tx<'_>,
    actor: &Actor,
    input: &PlanInput,
    name: &str,
) -> Result<(), ControlError> {
    let changed = || ControlError::invalid("it has been removed meanwhile: deploy again");
    let old = tx.network_by_name(name).ok_or_else(changed)?.id.clone();
    let spec = input.replacements.get(&old).ok_or_else(changed)?;
    actor.authorize(tx, tx.now(), &Command::RemoveNetwork(old.clone()))?;
    let users = Vec::from_iter(tx.services_in(Some(&old)).cloned());
    for service in &users {
        actor.authorize(tx, tx.now(), &Command::StartService(service.id.clone()))?;
    }
    check_unheld(tx, &old, name)?;
    tx.remove(ObjectKey::Network(old.clone()));
    run_as(tx, actor, Command::CreateNetwork(Box::new(spec.clone())))?;
    for mut service in users.into_iter().map(Arc::unwrap_or_clone) {
        relink(tx, input, &mut service.spec);
        if let Some(previous) = &mut service.previous_spec {
            relink(tx, input, previous);
        }
        service.endpoint.vips.retain(|vip| vip.network != old);
        // For a job, a new version is a new run.
        if !service.runs_once() {
            service.spec_version += 1;
        }
        tx.put(service);
    }
    Ok(())
}

/// Moves a spec from the networks that its plan has replaced to their successors.
pub(in crate::control::stack) fn relink(state: &State, input: &PlanInput, spec: &mut ServiceSpec) {
    for config in spec.task.networks.iter_mut().chain(&mut spec.networks) {
        if let Some(successor) = input.replacements.get(&config.target)
            && let Some(network) = state.network_by_name(&successor.name)
        {
            config.target = network.id.clone();
        }
    }
}

/// For a dry run, in which no task exits.
pub(in crate::control::stack) fn assume_exits(tx: &mut Tx<'_>, network: &NetworkId) {
    for id in Vec::from_iter(holders(tx, network).map(|task| task.id.clone())) {
        tx.remove(ObjectKey::Task(id));
    }
}

/// Ends a step that waits for the hosts to test their tunnels. Without it, the first host with a
/// key would get all tasks of a new encrypted network.
pub(in crate::control::stack) fn follow_tunnels(tx: &Tx<'_>, stored: &mut StackPlan, index: usize) {
    let step = &stored.plan.steps[index];
    if step.action != Action::TestTunnels || step.state != StepState::Running {
        return;
    }
    let deadline = tx.network_by_name(&step.name).and_then(|network| {
        let created_at = network.meta.created_at;
        created_at.awaited(TUNNEL_TEST_TIMEOUT, tx.now())
    });
    if deadline.is_none() || untested_hosts(tx).is_empty() {
        stored.plan.end(index, Ok(Some(Effect::Unchanged)));
    }
}
