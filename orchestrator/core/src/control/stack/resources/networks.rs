//! Decides whether a network of a deployment is created, changed, replaced, used or refused.

use orch_common::labels::policy::ONLY;
use orch_project::planner::Provision;
use orch_project::request::Verb;

use super::outcome::Provider;
use super::replacement;
use super::request::PlannedNetwork;
use super::settings::{Changes, with_declared};
use crate::control::networking::network::encrypts_by_default;
use crate::control::{Command, ControlError, only_warnings, untested_hosts};
use crate::objects::net::{is_any, overlap};
use crate::objects::token::stack_of;
use crate::objects::{Network, NetworkSpec};
use crate::store::State;

type Outcome = Result<Option<Provision>, ControlError>;

pub(super) fn provide(
    provider: &mut Provider<'_, '_>,
    name: &str,
    planned: &PlannedNetwork,
) -> Outcome {
    let Some(existing) = provider.tx.network_by_name(name).cloned() else {
        return match planned {
            PlannedNetwork::Declared(wanted) => create(provider, wanted),
            PlannedNetwork::External { .. } => Err(refusal(format!(
                "network \"{name}\" is declared as external, but could not be found: run \"orchctl \
                 network create --driver overlay --attachable {name}\""
            ))),
        };
    };
    let rights = &provider.actor.rights;
    if !rights.scope().has(&existing.spec.labels) && !rights.grants.networks.contains(name) {
        return Err(ControlError::PermissionDenied(format!(
            "the network {name} from outside the stack needs a token with --network {name}"
        )));
    }
    if existing.spec.internal {
        provider.provided.internal.insert(name.to_owned());
    }
    let wanted = match planned {
        PlannedNetwork::Declared(wanted) => wanted,
        PlannedNetwork::External { needs_encryption } => {
            return check_encryption(&existing, *needs_encryption).map(|()| None);
        }
    };
    check_encryption(&existing, wanted.is_encrypted())?;
    let is_own = stack_of(&existing.spec.labels) == Some(provider.stack);
    match (provider.deployment.verb, is_own) {
        // In Swarm, a network that exists stays as it is.
        (Verb::Swarm, true) => Ok(None),
        (Verb::Swarm, false) => Err(refusal(format!(
            "network with name {name} already exists: declare it as external, or choose another \
             \"name\""
        ))),
        (_, true) => change(provider, &existing, wanted),
        (_, false) => share(provider, &existing, wanted),
    }
}

fn refusal(message: String) -> ControlError {
    ControlError::FailedPrecondition(message)
}

/// The traffic would stay readable, although the files ask for encryption.
fn check_encryption(existing: &Network, is_needed: bool) -> Result<(), ControlError> {
    if !is_needed || existing.spec.is_encrypted() {
        return Ok(());
    }
    let name = &existing.spec.name;
    Err(refusal(format!(
        "network \"{name}\" is declared as encrypted, but it exists and is not encrypted: run \
         `orchctl network update --encrypted {name}`, then deploy again"
    )))
}

fn create(provider: &mut Provider<'_, '_>, wanted: &NetworkSpec) -> Outcome {
    let mut spec = wanted.clone();
    if provider.deployment.verb != Verb::Swarm {
        spec = with_declared(spec);
    }
    admit(provider, &spec)?;
    provider.run(Command::CreateNetwork(Box::new(spec)))?;
    Ok(Some(Provision::Created))
}

/// Checks a new network, and notes what follows from it.
fn admit(provider: &mut Provider<'_, '_>, spec: &NetworkSpec) -> Result<(), ControlError> {
    let (state, name) = (State::clone(provider.tx), &spec.name);
    let creation = Command::CreateNetwork(Box::new(spec.clone()));
    provider
        .actor
        .authorize(&state, provider.tx.now(), &creation)?;
    check_subnets(&state, spec)?;
    if spec.internal {
        provider.provided.internal.insert(name.clone());
    } else {
        provider.provided.internal.remove(name);
    }
    provider.provided.warnings.extend(spec.plain_warning());
    let is_encrypted =
        spec.is_encrypted() || (spec.encrypted.is_none() && encrypts_by_default(&state));
    if is_encrypted && !untested_hosts(&state).is_empty() {
        provider.provided.steps.untested = Some(name.clone());
    }
    Ok(())
}

/// Names the network that is in the way, which Docker's message does not.
fn check_subnets(state: &State, wanted: &NetworkSpec) -> Result<(), ControlError> {
    let subnets = wanted.ipam.iter().map(|config| config.subnet);
    for subnet in subnets.filter(|subnet| !is_any(*subnet)) {
        for other in state.networks() {
            let mut ranges = other.subnets.iter().map(|subnet| subnet.range);
            if other.spec.name != wanted.name
                && let Some(taken) = ranges.find(|range| overlap(*range, subnet))
            {
                let owner = stack_of(&other.spec.labels).map(|name| format!(" of project {name}"));
                return Err(refusal(format!(
                    "subnet {subnet} overlaps {taken} of network {}{}, and subnets are unique in \
                     the whole cluster: choose another subnet and other fixed addresses, or remove \
                     that network",
                    other.spec.name,
                    owner.unwrap_or_default()
                )));
            }
        }
    }
    Ok(())
}

fn share(provider: &mut Provider<'_, '_>, existing: &Network, wanted: &NetworkSpec) -> Outcome {
    let (name, project) = (&wanted.name, provider.stack);
    if let Some(difference) = Changes::between(existing, wanted).describe() {
        return Err(refusal(format!(
            "network {name} {difference}, and does not belong to this project: choose another \
             \"name\", or remove the setting to use the network as it is"
        )));
    }
    provider.warn(format!(
        "a network with name {name} exists but was not created for project \"{project}\". Set \
         `external: true` to use an existing network"
    ));
    Ok(None)
}

fn change(provider: &mut Provider<'_, '_>, existing: &Network, wanted: &NetworkSpec) -> Outcome {
    let (name, changes) = (&wanted.name, Changes::between(existing, wanted));
    let is_one_off = provider.deployment.verb == Verb::Run;
    for line in &changes.kept {
        provider.warn(format!(
            "network {name} keeps \"{line}\", which the files do not have"
        ));
    }
    if !existing.spec.attachable {
        provider.warn(format!(
            "network {name} is not attachable, so \"docker run\" cannot use it"
        ));
    }
    if let Some(difference) = changes.describe() {
        let users = match existing.spec.declared {
            Some(_) => replacement::users(provider, existing),
            None => Err(format!(
                "the project has not created it: give it \"name: {name}-2\" and a free subnet, or \
                 run \"orchctl network rm {name}\" once nothing uses it"
            )),
        };
        match users {
            Ok(users) => {
                let successor = successor(existing, wanted, &changes);
                admit(provider, &successor)?;
                let replacements = &mut provider.provided.replacements;
                replacements.insert(existing.id.clone(), successor);
                return Ok(Some(Provision::Replaced(users)));
            }
            Err(_) if is_one_off && !changes.lacks_isolation() => {
                provider.warn(format!("network {name} {difference}"));
            }
            Err(obstacle) => {
                return Err(refusal(format!(
                    "network {name} {difference}, and cannot be replaced, because {obstacle}"
                )));
            }
        }
    }
    match changes.only {
        Some(_) if is_one_off => provider.warn(format!(
            "network {name} gets its new {ONLY} with the next \"up\""
        )),
        Some(only) => return restrict(provider, existing, only),
        None => {}
    }
    Ok(None)
}

fn restrict(provider: &mut Provider<'_, '_>, network: &Network, only: String) -> Outcome {
    provider.run(Command::RestrictNetwork {
        id: network.id.clone(),
        only: (!only.is_empty()).then_some(only),
    })?;
    if let Some(restricted) = provider.tx.network(&network.id) {
        let warnings = only_warnings(provider.tx, restricted);
        provider.provided.warnings.extend(warnings);
    }
    Ok(Some(Provision::Changed))
}

/// The wanted network, with the protection that `network update` has given the existing one.
fn successor(existing: &Network, wanted: &NetworkSpec, changes: &Changes) -> NetworkSpec {
    let mut network = with_declared(wanted.clone());
    if existing.spec.is_encrypted() && network.encrypted.is_none() {
        network.encrypted.clone_from(&existing.spec.encrypted);
    }
    if let (None, Some(only)) = (&changes.only, existing.spec.labels.get(ONLY)) {
        network.labels.insert(ONLY.to_owned(), only.clone());
    }
    network
}
