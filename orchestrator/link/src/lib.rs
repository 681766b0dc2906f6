//! A node's side of the calls between nodes: gRPC over TLS with client certificates.
//!
//! | Module | Subject |
//! |---|---|
//! | [`admission`], [`leader_search`] | how a host becomes a node |
//! | [`session`], `search`, `last_arrival` | the session through which a node gets its work |
//! | [`client`], [`reported`], `fitness`, `limits` | a node's calls to its manager |
//! | [`renewal`], [`replacement`] | a node's certificate |
//! | [`standing`] | whether a host is a copy of another one |
//! | [`connection`], [`call_back`], `bulk` | connections to managers |
//! | [`clock`], [`wire`] | times, objects and errors on the wire |
//!
//! A manager's side is in the crate `cluster`, which uses this one. A node needs neither raft nor
//! the managers' storage.

pub mod admission;
mod bulk;
pub mod call_back;
pub mod client;
pub mod clock;
pub mod connection;
mod fitness;
pub mod hairpin;
mod last_arrival;
pub mod leader_search;
mod limits;
pub mod renewal;
pub mod replacement;
pub mod reported;
mod search;
pub mod session;
pub mod standing;
pub mod wire;

use std::io;
use std::net::SocketAddr;

use orchd_trust::pki::PkiError;

pub use bulk::ArtifactVerdict;
pub use client::ManagerClient;
pub use clock::ClockOffset;
pub use search::{LocalManager, Manager};

/// TCP port of node-to-node calls, the same as Docker's.
pub const PORT: u16 = 2377;

/// Why a call to a manager failed.
#[derive(Debug, thiserror::Error)]
pub enum RpcError {
    /// No connection.
    #[error("cannot reach the manager at {manager}: {reason}")]
    Unreachable {
        /// Its address.
        manager: String,
        /// What kind of failure it is.
        kind: io::ErrorKind,
        /// What happened.
        reason: String,
    },
    /// The server is not a manager of the swarm.
    #[error("the manager at {manager} cannot be trusted: {reason}")]
    Untrusted {
        /// Its address.
        manager: String,
        /// What is wrong.
        reason: String,
    },
    /// There is no connection to any manager at the moment.
    #[error("no manager of the swarm can be reached from this node at the moment")]
    NoManager,
    /// The manager does not lead.
    #[error("the contacted manager is not the leader")]
    NotLeader {
        /// The leader's address, if the manager knows it.
        leader: Option<SocketAddr>,
    },
    /// The manager refused or failed.
    #[error("{message}")]
    Refused {
        /// The kind of refusal.
        code: tonic::Code,
        /// The manager's message.
        message: String,
    },
    /// The manager did not answer in time.
    #[error("the manager did not answer within {0} s")]
    TimedOut(u64),
    /// The answer cannot be decoded, or is invalid.
    #[error("the manager's response cannot be read: {0}")]
    BadAnswer(String),
    /// A key or certificate is invalid or missing.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

impl RpcError {
    /// Whether the same call may succeed a moment later, because the connection was lost or the
    /// manager no longer leads.
    fn may_pass(&self) -> bool {
        match self {
            Self::NotLeader { .. } => true,
            Self::Refused { code, .. } => *code == tonic::Code::Unavailable,
            Self::Unreachable { .. }
            | Self::Untrusted { .. }
            | Self::NoManager
            | Self::TimedOut(_)
            | Self::BadAnswer(_)
            | Self::Pki(_) => false,
        }
    }
}

impl From<tonic::Status> for RpcError {
    fn from(status: tonic::Status) -> Self {
        if let Some(leader) = wire::leader_elsewhere(&status) {
            return Self::NotLeader { leader };
        }
        // For errors below gRPC, such as a TLS alert or a lost connection, the innermost cause says
        // most.
        let mut cause = std::error::Error::source(&status);
        let mut message = status.message().to_owned();
        // gRPC reports a broken connection as `Unknown`.
        let broke = status.code() == tonic::Code::Unknown && cause.is_some();
        let code = if broke {
            tonic::Code::Unavailable
        } else {
            status.code()
        };
        while let Some(error) = cause {
            message = error.to_string();
            cause = error.source();
        }
        Self::Refused { code, message }
    }
}
