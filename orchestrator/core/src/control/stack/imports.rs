//! Keeps services away from a volume while an import fills it, and after one was killed.

use orch_project::hint;
use orch_project::request::Operation;

use super::Submission;
use super::record::{current_stack, store};
use crate::control::ControlError;
use crate::objects::ServiceSpec;
use crate::objects::mount::Mount;
use crate::store::{State, Tx};
use crate::tasks::orchestrate::service_view;
use crate::volumes::volume_lifecycle::{Source, Switch, withdraw_unrequested_backups};

/// Records the imports that a request begins and ends.
pub(super) fn apply(tx: &mut Tx<'_>, submission: &Submission) -> Result<(), ControlError> {
    let name = &submission.stack;
    let Operation::Deploy(deployment) = &submission.request.operation else {
        return Ok(());
    };
    if deployment.import.is_none() && deployment.ended_imports.is_empty() {
        return Ok(());
    }
    let mut stack = current_stack(tx, name);
    stack.record.imports.retain(|volume, job| {
        !deployment.ended_imports.contains(volume) || tx.stack_service(name, job).is_some()
    });
    if let Some(volume) = &deployment.import {
        let Some(job) = deployment.services.first() else {
            return Err(ControlError::invalid("an import needs a job"));
        };
        if tx.stack_service(name, job).is_some() {
            return Err(ControlError::FailedPrecondition(format!(
                "another command is importing data into project {name}: wait for it"
            )));
        }
        let actor = submission.actor.current(tx, tx.now())?;
        actor.authorize_volume(tx, name, volume)?;
        check_unused(tx, volume)?;
        withdraw_unrequested_backups(tx, volume);
        Switch::by_user(tx, Source::Upload(volume.clone())).map_err(|reason| {
            ControlError::FailedPrecondition(format!("cannot import into {volume}: {reason}"))
        })?;
        stack.record.imports.insert(volume.clone(), job.clone());
    }
    store(tx, stack);
    Ok(())
}

/// Fails if a service could start a task on the volume without a further command.
fn check_unused(state: &State, volume: &str) -> Result<(), ControlError> {
    for service in state.services().filter(|it| mounts(&it.spec, volume)) {
        let view = service_view(state, service);
        if view.is_scheduled || (view.needs_stop() && !view.is_stopped) {
            let name = &service.spec.name;
            return Err(ControlError::FailedPrecondition(format!(
                "service {name} could start on the volume {volume} before it is complete: run \
                 \"orchctl service rm {name}\" first"
            )));
        }
    }
    Ok(())
}

fn mounts(spec: &ServiceSpec, volume: &str) -> bool {
    let mounts = spec.task.container.mounts.iter();
    mounts
        .filter_map(Mount::local_volume)
        .any(|it| it == volume)
}

/// Fails if a spec mounts an incomplete volume, unless it is the job of that import.
pub(in crate::control) fn check(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    for stack in state.stacks() {
        for (volume, job) in &stack.record.imports {
            if spec.name != *job && mounts(spec, volume) {
                let refusal = refusal(state, &stack.name, volume, job);
                return Err(ControlError::FailedPrecondition(refusal));
            }
        }
    }
    Ok(())
}

fn refusal(state: &State, stack: &str, volume: &str, job: &str) -> String {
    let mut steps = Vec::new();
    if let Some(member) = state
        .stack_service(stack, job)
        .and_then(|it| state.member(it))
    {
        // Unlike `service rm`, this waits until the container has released the volume.
        steps.push(hint::compose(stack, &format!("down {}", member.key)));
    }
    steps.push(format!(
        "orchctl volume rm {volume}  # not after a restore of the cluster: see \"Imports\" in the \
         guide"
    ));
    format!(
        "another command is importing data into the volume {volume}, or was killed while it did. \
         If none is running, clean up and try again:\n  {}",
        steps.join("\n  ")
    )
}
