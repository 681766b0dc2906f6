//! All errors of the API with their status codes, and their form on the wire.

use std::io;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use orch_core::control::ControlError;
use orch_units::InvalidDigest;
use orchd_cluster::manager::WriteError;
use orchd_daemon::LifecycleError;
use orchd_daemon::backup::BackupError;
use orchd_link::RpcError;
use orchd_node::netplane::NetPlaneError;
use orchd_trust::pki::PkiError;
use orchd_trust::seal::SealError;
use serde_json::json;

/// An error as the client gets it: a status code and `{"message": ...}`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    status: StatusCode,
    message: String,
    field: Option<RefusedFields>,
}

/// The fields that the caller's role does not allow. They are among the extensions of the response,
/// for the audit log, which has no messages because they may quote values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedFields(pub Vec<String>);

impl ApiError {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self {
            status,
            message: message.into(),
            field: None,
        }
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// This host is in no cluster.
    pub fn not_in_swarm() -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" \
             to connect this node to swarm and try again.",
        )
    }

    /// This host is a worker, and only managers can answer.
    pub fn not_a_manager() -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "This node is not a swarm manager. Worker nodes can't be used to view or modify \
             cluster state. Please run this command on a manager node or promote the current node \
             to a manager.",
        )
    }

    /// The request cannot be answered at the moment.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// The client may not do that.
    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    /// The client may not set this field.
    pub fn field(field: &str, reason: impl std::fmt::Display) -> Self {
        Self {
            field: Some(RefusedFields(vec![field.to_owned()])),
            ..Self::forbidden(format!("{field}: {reason}"))
        }
    }

    pub fn status(&self) -> StatusCode {
        self.status
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        if self.status.is_server_error() {
            let (status, reason) = (self.status.as_u16(), &self.message);
            tracing::info!(status, %reason, "request failed");
        }
        let mut response = Response::new(Body::from(
            json!({ "message": self.message }).to_string() + "\n",
        ));
        *response.status_mut() = self.status;
        if let Some(field) = self.field {
            response.extensions_mut().insert(field);
        }
        response.headers_mut().insert(
            CONTENT_TYPE,
            http::HeaderValue::from_static("application/json"),
        );
        response
    }
}

impl From<io::Error> for ApiError {
    fn from(error: io::Error) -> Self {
        let known = [
            (io::ErrorKind::NotFound, StatusCode::NOT_FOUND),
            (io::ErrorKind::InvalidData, StatusCode::BAD_REQUEST),
            (io::ErrorKind::StorageFull, StatusCode::INSUFFICIENT_STORAGE),
        ];
        let status = known.iter().find(|(kind, _)| *kind == error.kind());
        Self::new(
            status.map_or(StatusCode::INTERNAL_SERVER_ERROR, |(_, status)| *status),
            error.to_string(),
        )
    }
}

impl From<InvalidDigest> for ApiError {
    fn from(error: InvalidDigest) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl From<PkiError> for ApiError {
    fn from(error: PkiError) -> Self {
        let status = match error {
            PkiError::Unsuitable(_) | PkiError::KeyOutside | PkiError::External(_) => {
                StatusCode::BAD_REQUEST
            }
            PkiError::Malformed { .. }
            | PkiError::NotValidNow { .. }
            | PkiError::Irreplaceable(_)
            | PkiError::NoIdentity(_)
            | PkiError::Crypto { .. }
            | PkiError::File { .. }
            | PkiError::Seal(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<ControlError> for ApiError {
    fn from(error: ControlError) -> Self {
        let status = match &error {
            ControlError::InvalidArgument(_)
            | ControlError::FailedPrecondition(_)
            | ControlError::Ambiguous { .. } => StatusCode::BAD_REQUEST,
            ControlError::NotFound { .. } => StatusCode::NOT_FOUND,
            // Docker answers 500 to a stale version, but it is a conflict.
            ControlError::AlreadyExists { .. } | ControlError::OutOfSequence => {
                StatusCode::CONFLICT
            }
            ControlError::PermissionDenied(_) => StatusCode::FORBIDDEN,
            ControlError::Forbidden { field, others, .. } => {
                let fields = [field]
                    .into_iter()
                    .chain(others.iter().map(|other| &other.field));
                return Self {
                    field: Some(RefusedFields(fields.cloned().collect())),
                    ..Self::forbidden(error.to_string())
                };
            }
            ControlError::ResourceExhausted(_) => StatusCode::INTERNAL_SERVER_ERROR,
            ControlError::Unimplemented(_) => StatusCode::NOT_IMPLEMENTED,
        };
        Self::new(status, error.to_string())
    }
}

impl From<WriteError> for ApiError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Control(error) => error.into(),
            WriteError::Unavailable(reason) => Self::new(StatusCode::SERVICE_UNAVAILABLE, reason),
            WriteError::NotLeader => Self::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        }
    }
}

impl From<LifecycleError> for ApiError {
    fn from(error: LifecycleError) -> Self {
        let status = match error {
            LifecycleError::Refused(error) => return error.into(),
            LifecycleError::BadAddress(_) | LifecycleError::BadToken(_) => StatusCode::BAD_REQUEST,
            LifecycleError::AlreadyMember
            | LifecycleError::NotMember
            | LifecycleError::NotManager
            | LifecycleError::StillAlive(_)
            | LifecycleError::Copy { .. }
            | LifecycleError::IsManager(_)
            | LifecycleError::Unfit { .. } => StatusCode::SERVICE_UNAVAILABLE,
            LifecycleError::Rpc(ref error) => rpc_status(error),
            LifecycleError::Seal(SealError::Locked) | LifecycleError::LeavesLocked => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            LifecycleError::Seal(SealError::WrongKey) => StatusCode::UNAUTHORIZED,
            LifecycleError::NotLocked => StatusCode::CONFLICT,
            LifecycleError::Seal(_) | LifecycleError::Pki(_) | LifecycleError::Failed(_) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        Self::new(status, error.to_string())
    }
}

/// The HTTP status for a manager's refusal, as Docker maps gRPC codes.
fn rpc_status(error: &RpcError) -> StatusCode {
    use tonic::Code;
    match error {
        RpcError::Refused { code, .. } => match code {
            Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
                StatusCode::BAD_REQUEST
            }
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            Code::Unavailable | Code::DeadlineExceeded => StatusCode::SERVICE_UNAVAILABLE,
            Code::Ok
            | Code::Cancelled
            | Code::Unknown
            | Code::ResourceExhausted
            | Code::Internal
            | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
        },
        RpcError::Unreachable { .. }
        | RpcError::NoManager
        | RpcError::NotLeader { .. }
        | RpcError::TimedOut(_) => StatusCode::SERVICE_UNAVAILABLE,
        RpcError::Untrusted { .. } | RpcError::BadAnswer(_) | RpcError::Pki(_) => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}

impl From<BackupError> for ApiError {
    fn from(error: BackupError) -> Self {
        let status = match error {
            BackupError::Foreign
            | BackupError::Newer(_)
            | BackupError::Damaged
            | BackupError::WrongKey => StatusCode::BAD_REQUEST,
            BackupError::Empty => StatusCode::SERVICE_UNAVAILABLE,
            BackupError::Unwritten(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error.to_string())
    }
}

impl From<NetPlaneError> for ApiError {
    fn from(error: NetPlaneError) -> Self {
        let status = match &error {
            NetPlaneError::Refused(_) | NetPlaneError::Link(_) => StatusCode::INTERNAL_SERVER_ERROR,
            NetPlaneError::Closed | NetPlaneError::NoPort(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.to_string())
    }
}
