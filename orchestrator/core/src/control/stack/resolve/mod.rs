//! Holds a request against the project's record: refuses what would lose data, a protection or a
//! variable, completes the specs, and stores what must outlive a failed deployment.

mod data;
mod protections;
mod variables;

use orch_project::record::Record;
use orch_project::request::{Deployment, Operation, Request, Verb};

pub(in crate::control) use protections::note_added_protections;

use super::Submission;
use super::names::aliases;
use super::record::{current_stack, store};
use crate::control::ControlError;
use crate::objects::PlanInput;
use crate::store::Tx;

/// Returns what the user should know.
pub(super) fn apply(
    tx: &mut Tx<'_>,
    submission: &Submission,
    input: &mut PlanInput,
) -> Result<Vec<String>, ControlError> {
    let (request, mut stack) = (&submission.request, current_stack(tx, &submission.stack));
    if matches!(request.operation, Operation::Remove(_)) && stack.record.services.is_empty() {
        stack.record.settings.clear();
        stack.record.declared.clear();
        store(tx, stack);
        return Ok(Vec::new());
    }
    let Operation::Deploy(deployment) = &request.operation else {
        return Ok(Vec::new());
    };
    if deployment.verb == Verb::Swarm {
        return data::check_stack(tx, &submission.stack, input).map(|()| Vec::new());
    }
    // The other commands bring no Compose files.
    if !matches!(deployment.verb, Verb::Up | Verb::Create | Verb::Run) {
        return Ok(Vec::new());
    }
    declare(&mut stack.record, deployment, request, input);
    remember(&mut stack.record, deployment, request);
    let mut refusals = data::refusals(tx, &stack, deployment, input);
    let kept = protections::keep(tx, &mut stack, deployment, input);
    refusals.extend(kept.refusals);
    refusals.extend(variables::follow(tx, &mut stack, deployment, input));
    if !refusals.is_empty() {
        return Err(ControlError::FailedPrecondition(refusals.join("\n")));
    }
    store(tx, stack);
    Ok(kept.notices)
}

/// Updates [`Record::declared`].
fn declare(record: &mut Record, deployment: &Deployment, request: &Request, input: &PlanInput) {
    let in_files = &request.dependencies.0;
    // Only the selected services bring their aliases.
    let has_all = in_files.keys().all(|key| input.services.contains_key(key));
    if has_all && deployment.verb != Verb::Run {
        record.declared.clear();
    }
    record.declared.extend(in_files.keys().cloned());
    for service in input.services.values() {
        record.declared.extend(aliases(&service.spec));
    }
}

/// Stores the flags for all services at once, because the plan may not reach each of them.
fn remember(record: &mut Record, deployment: &Deployment, request: &Request) {
    if record.home.is_none() {
        record.home.clone_from(&deployment.home);
    }
    if deployment.verb != Verb::Run {
        // A service may have been renamed before it was ever created.
        record.settings.retain(|name, _| {
            record.services.contains_key(name) || request.dependencies.0.contains_key(name)
        });
    }
    for name in &deployment.services {
        let flags = deployment.settings.get(name).cloned();
        record
            .settings
            .insert(name.clone(), flags.unwrap_or_default());
    }
}
