//! Errors between the command line and the daemon.

use std::{error, io, path::PathBuf};

use hyper::StatusCode;
use orch_api_types::release::Mismatch;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The text is not a daemon's address.
    #[error(
        "invalid daemon address \"{0}\": use unix:///path/to/socket, tcp://host:port or ssh://host"
    )]
    Address(String),
    /// There is no context with this name.
    #[error("no such context: {name}{hint}. `orchctl context ls` lists them")]
    NoContext {
        /// What was asked for.
        name: String,
        /// ` (did you mean "prod"?)`, or nothing.
        hint: String,
    },
    /// A file that says how to connect cannot be used.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// TLS cannot be set up in orchctl itself.
    #[error("cannot set up TLS: {0}")]
    Tls(#[source] rustls::Error),
    /// No daemon answers at the address, or one whose certificate is not trusted.
    #[error("Cannot connect to orchd at {host}: {source}{}", remedy(source))]
    Connect {
        /// The daemon, and the context that it comes from.
        host: String,
        /// The system's reason.
        source: io::Error,
    },
    /// The daemon accepts connections, and has stopped answering them.
    #[error(
        "{host} accepts connections, but has not answered for {seconds} s. See `systemctl status \
         orchd`{place}"
    )]
    Silent {
        /// The daemon, and the context that it comes from.
        host: String,
        /// How long it had to answer.
        seconds: u64,
        /// ` on that host`, for another one.
        place: &'static str,
    },
    /// The program at the address does not answer as a daemon does.
    #[error("{host} did not respond like orchd: {}{advice}", with_causes(source))]
    Exchange {
        /// The daemon, and the context that it comes from.
        host: String,
        /// What may help.
        advice: &'static str,
        /// What was wrong with the answer.
        source: hyper::Error,
    },
    /// No manager of a context, or no address of a name, can be reached.
    #[error("{}", Vec::from_iter(.0.iter().map(Self::to_string)).join("\n"))]
    AllFailed(Vec<Self>),
    /// A manager was lost after a write had been sent to it.
    #[error("{0}\nThe change may have been made, so it was not sent to another manager")]
    Unconfirmed(Box<Self>),
    /// The daemon has another release than this orchctl.
    #[error("{host}: {mismatch}")]
    OtherRelease {
        /// The daemon, and the context that it comes from.
        host: String,
        /// Which side is older.
        mismatch: Mismatch,
    },
    /// The daemon refused.
    #[error("Error response from daemon: {message}{hint}")]
    Daemon {
        /// The HTTP status.
        status: StatusCode,
        /// The daemon's message.
        message: String,
        /// ` (did you mean "web"?)`, or nothing.
        hint: String,
    },
    /// The request could not be made.
    #[error("cannot build the request: {0}")]
    Request(#[source] hyper::http::Error),
    /// The body could not be written as JSON.
    #[error("cannot encode the request: {0}")]
    Encode(#[source] serde_json::Error),
    /// The connection broke.
    #[error("the connection to the daemon failed: {}", with_causes(.0))]
    Http(#[source] hyper::Error),
    /// The connection to a process broke.
    #[error("the connection to the daemon failed: {0}")]
    Broken(#[source] io::Error),
    /// The daemon closed the connection in the middle of a stream.
    #[error(
        "the daemon has closed the connection: orchd or a node has stopped, or your token was \
         revoked, has expired or has lost a grant"
    )]
    Closed,
    /// The daemon answered something this client does not understand.
    #[error("cannot parse the daemon's response to {what}: {source}")]
    Decode {
        /// Method and path.
        what: String,
        /// What is wrong with the JSON.
        source: serde_json::Error,
    },
    /// A text answer that is not UTF-8.
    #[error("the daemon's response to {what} is not UTF-8 text")]
    NotText {
        /// Method and path.
        what: String,
    },
    /// A log stream that breaks its own framing.
    #[error("the log stream is broken: {0}")]
    LogFraming(String),
}

impl Error {
    /// Replaces the libraries' messages for a stream that was cut off.
    pub(super) fn in_stream(self) -> Self {
        let causes = std::iter::successors(error::Error::source(&self), |cause| cause.source());
        let is_closed = causes
            .filter_map(|cause| cause.downcast_ref::<io::Error>())
            .any(|cause| cause.kind() == io::ErrorKind::UnexpectedEof);
        if is_closed { Self::Closed } else { self }
    }

    /// Whether the daemon said that the object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Daemon { status, .. } if *status == StatusCode::NOT_FOUND)
    }

    /// Whether the daemon said that the object is in the wrong state.
    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Daemon { status, .. } if *status == StatusCode::CONFLICT)
    }

    /// Whether the daemon has refused the request for a reason that a retry would not change.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Daemon { status, .. } if status.is_client_error())
            || matches!(self, Self::OtherRelease { .. })
    }

    /// Whether the daemon said that the caller's role does not allow it.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Daemon { status, .. } if *status == StatusCode::FORBIDDEN)
    }

    /// Whether the daemon does not accept the credentials.
    pub fn is_unauthorized(&self) -> bool {
        matches!(self, Self::Daemon { status, .. } if *status == StatusCode::UNAUTHORIZED)
    }

    /// The suggestion of another name, for callers that write the rest of the message themselves.
    pub fn hint(&self) -> &str {
        if let Self::Daemon { hint, .. } = self {
            return hint;
        }
        ""
    }
}

/// An error and its causes, without repeating any text.
pub fn with_causes(error: &dyn error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        next = cause.source();
    }
    text
}

fn remedy(error: &io::Error) -> &'static str {
    const REMEDIES: [(io::ErrorKind, &str); 6] = [
        (
            io::ErrorKind::TimedOut,
            ". Is the host up, the port open, and orchd running?",
        ),
        // The queue of a socket whose daemon accepts nothing is full.
        (
            io::ErrorKind::WouldBlock,
            ". It accepts no connections: see `systemctl status orchd`",
        ),
        (io::ErrorKind::NotFound, ". Is orchd running?"),
        (io::ErrorKind::ConnectionRefused, ". Is orchd running?"),
        (
            io::ErrorKind::PermissionDenied,
            ". Are you root, or in the group docker?",
        ),
        (
            io::ErrorKind::InvalidData,
            ". Is --tlscacert the CA that signed the daemon's certificate?",
        ),
    ];
    let mut remedies = REMEDIES.into_iter();
    let known = remedies.find(|(kind, _)| *kind == error.kind());
    known.map_or("", |(_, remedy)| remedy)
}
