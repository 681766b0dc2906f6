//! Refused writes as the nodes that asked for them see them.

use orch_core::control::ControlError;
use orchd_link::wire::not_leader;
use tonic::Status;

use crate::manager::WriteError;

/// A refused write as a node sees it.
pub(super) fn write_refused(error: WriteError) -> Status {
    match error {
        WriteError::Unavailable(reason) => Status::unavailable(reason),
        WriteError::NotLeader => not_leader(None),
        WriteError::Control(error) => control_refused(&error),
    }
}

fn control_refused(error: &ControlError) -> Status {
    let message = error.to_string();
    match error {
        ControlError::InvalidArgument(_) | ControlError::Ambiguous { .. } => {
            Status::invalid_argument(message)
        }
        ControlError::NotFound { .. } => Status::not_found(message),
        ControlError::AlreadyExists { .. } => Status::already_exists(message),
        ControlError::OutOfSequence => Status::aborted(message),
        ControlError::FailedPrecondition(_) => Status::failed_precondition(message),
        ControlError::PermissionDenied(_) | ControlError::Forbidden { .. } => {
            Status::permission_denied(message)
        }
        ControlError::ResourceExhausted(_) => Status::resource_exhausted(message),
        ControlError::Unimplemented(_) => Status::unimplemented(message),
    }
}
