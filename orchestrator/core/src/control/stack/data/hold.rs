//! Refuses all that would start a project, or change it, while its volumes are being replaced.

use orch_project::hint;
use orch_project::request::Operation;

use crate::control::{Command, ControlError};
use crate::objects::token::stack_of;
use crate::store::State;

/// Why nothing of a project may start now, and what to do.
pub fn hold_reason(state: &State, stack: &str) -> Option<String> {
    if state.is_being_restored(stack) {
        return Some(format!(
            "project {stack} is being restored: wait until that has ended"
        ));
    }
    state.stack_by_name(stack)?.is_held().then(|| {
        format!(
            "project {stack} stays stopped, because its restore has failed and its volumes may be \
             from different times: repeat that command, or run \"{}\"",
            hint::compose(stack, "restore --undo")
        )
    })
}

pub(super) fn check(state: &State, stack: &str) -> Result<(), ControlError> {
    let reason = hold_reason(state, stack);
    reason.map_or(Ok(()), |why| Err(ControlError::FailedPrecondition(why)))
}

/// After a failed restore, a project can still be taken down.
pub(in crate::control) fn check_request(
    state: &State,
    stack: &str,
    operation: &Operation,
) -> Result<(), ControlError> {
    let starts = matches!(operation, Operation::Deploy(_) | Operation::Start(_));
    if starts || state.is_being_restored(stack) {
        return check(state, stack);
    }
    Ok(())
}

/// The same for a command about a single service, from any client.
pub(in crate::control) fn check_command(
    state: &State,
    command: &Command,
) -> Result<(), ControlError> {
    let mut stacks = Vec::new();
    if let Command::Wake(group) = command {
        stacks.push(group.as_str());
    }
    if let Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } = command {
        stacks.extend(stack_of(&spec.labels));
    }
    if let Command::UpdateService { id, .. }
    | Command::RollbackService { id, .. }
    | Command::PromoteService { id, .. }
    | Command::RunService(id)
    | Command::StartService(id) = command
    {
        stacks.extend(state.service(id).and_then(|of| stack_of(&of.spec.labels)));
    }
    stacks.into_iter().try_for_each(|stack| check(state, stack))
}
