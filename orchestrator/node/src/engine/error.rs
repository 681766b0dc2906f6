//! Errors of the engine and of tasks' specs.

use std::error::Error as _;
use std::path::{Path, PathBuf};

use bollard::errors::Error;

use orch_core::objects::node::TakenPort;

use orch_core::base::ids::NetworkId;

/// Why a call to the engine failed.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The engine could not be reached or did not answer. The call may succeed later.
    #[error(
        "cannot reach the container engine at {}: {reason}; check that it runs",
        .socket.display()
    )]
    Unreachable {
        /// Its socket.
        socket: PathBuf,
        /// What happened.
        reason: String,
    },
    /// The engine has no such object. The message is the engine's.
    #[error("{0}")]
    NotFound(String),
    /// The object exists already or is in use. The message is the engine's.
    #[error("{0}")]
    Conflict(String),
    /// The engine refused. The message is the engine's.
    #[error("{0}")]
    Refused(String),
    /// The engine could not start a container. The message is the engine's.
    #[error("{words}")]
    NotStarted {
        /// The message.
        words: String,
        /// The exit code that the engine gave to the container.
        exit_code: i64,
    },
    /// orchd has failed, and not the engine.
    #[error(transparent)]
    Panicked(#[from] orchd_loops::panics::Panicked),
    /// This version of orchd does not understand the engine's answer.
    #[error("the container engine sent an unexpected response: {0}")]
    Answer(String),
    /// A process of the host has a port that the task needs.
    #[error(
        "host port {}/{} is taken by {}; stop it, or publish another port",
        .0.port, .0.protocol, .0.holder
    )]
    PortTaken(TakenPort),
    /// No container can be made from the task's spec.
    #[error(transparent)]
    Spec(#[from] SpecError),
}

impl EngineError {
    /// Whether the same call may succeed once the engine is back.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
    }

    /// The exit code of a container that could not be started.
    pub fn exit_code(&self) -> Option<i64> {
        match self {
            Self::NotStarted { exit_code, .. } => Some(*exit_code),
            Self::Unreachable { .. }
            | Self::NotFound(_)
            | Self::Conflict(_)
            | Self::Refused(_)
            | Self::Answer(_)
            | Self::Panicked(_)
            | Self::PortTaken(_)
            | Self::Spec(_) => None,
        }
    }

    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "bollard's list of errors grows with its features"
    )]
    pub(super) fn new(socket: &Path, error: Error) -> Self {
        let unreachable = |reason: String| Self::Unreachable {
            socket: socket.to_owned(),
            reason,
        };
        match error {
            Error::DockerResponseServerError {
                status_code: 404,
                message,
            } => Self::NotFound(message),
            Error::DockerResponseServerError {
                status_code: 409,
                message,
            } => Self::Conflict(message),
            Error::DockerResponseServerError { message, .. } => Self::Refused(message),
            Error::DockerStreamError { error } => Self::Refused(error),
            Error::SocketNotFoundError(_) => unreachable("there is no such socket".to_owned()),
            Error::RequestTimeoutError => unreachable("the request timed out".to_owned()),
            Error::IOError { err } => unreachable(err.to_string()),
            Error::HyperResponseError { err } => unreachable(err.to_string()),
            Error::HyperLegacyError { err } => unreachable(
                err.source()
                    .map_or_else(|| err.to_string(), ToString::to_string),
            ),
            other => Self::Answer(other.to_string()),
        }
    }
}

/// An object, or `None` when the engine has no such object.
pub(super) fn found<T>(result: Result<T, EngineError>) -> Result<Option<T>, EngineError> {
    match result {
        Ok(object) => Ok(Some(object)),
        Err(EngineError::NotFound(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Why no container can be made from a task's spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// The task is attached to a network that this node does not know.
    #[error("network {0} is not known on this node")]
    UnknownNetwork(NetworkId),
    /// The task is an attachment, whose container was not made by orchd.
    #[error("task {0} is an attachment of a foreign container")]
    NoContainer(String),
    /// The task is a sidecar, and was assigned without a task of this owner.
    #[error("no task of {0} was assigned to share a namespace with: upgrade orchd on the managers")]
    NoOwner(String),
    /// Its secrets and configs cannot be provided.
    #[error("cannot provide secrets and configs: {0}")]
    Files(String),
    /// Its image or its files cannot be fetched from the cluster.
    #[error("{0}")]
    Artifact(String),
    /// One of its tracked volumes is not as the cluster expects it.
    #[error("cannot use volume {name}: {reason}")]
    Volume {
        /// The volume.
        name: String,
        /// What is wrong.
        reason: String,
    },
    /// It needs devices or privileges, which this host does not allow.
    #[error(
        "this node does not allow privileged containers or host devices: start its orchd with \
         --allow-privileges"
    )]
    Privileges,
    /// Its mounts have an option that this host's engine does not support.
    #[error(
        "this host's engine has API {api}, and {option} needs 1.{since}: install a newer Docker \
         Engine, or exclude this node with a constraint"
    )]
    OldEngine {
        /// The option.
        option: &'static str,
        /// The minor version of the API that introduced the option.
        since: u16,
        /// The engine's API version.
        api: String,
    },
    /// Its options are invalid.
    #[error("{0}")]
    Options(String),
    /// A template in it cannot be filled in.
    #[error("{0}")]
    Template(String),
    /// A line for `/etc/hosts` is not an address and names.
    #[error("invalid hosts entry \"{0}\": expected an address and host names")]
    Hosts(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status_code: u16) -> EngineError {
        let message = "its words".to_owned();
        EngineError::new(
            Path::new("/x"),
            Error::DockerResponseServerError {
                status_code,
                message,
            },
        )
    }

    #[test]
    fn engine_errors_keep_the_engines_message() {
        assert!(matches!(answer(404), EngineError::NotFound(_)));
        assert!(matches!(answer(409), EngineError::Conflict(_)));
        for status in [400, 404, 409, 500] {
            assert_eq!(answer(status).to_string(), "its words");
            assert!(!answer(status).is_unreachable());
        }
    }

    #[tokio::test]
    async fn missing_engine_socket_is_reported_as_unreachable() {
        let folder = tempfile::tempdir().unwrap();
        let engine = crate::engine::Engine::new(&folder.path().join("no.sock"));
        let error = engine.version().await.unwrap_err();
        assert!(error.is_unreachable(), "{error}");
        assert!(error.to_string().contains("no.sock"), "{error}");
    }
}
