//! What a task's port does with a client, and what nodes are asked to find out about that.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::time::Timestamp;

/// The result of a probe, the worst first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Answer {
    /// Nothing listens.
    #[default]
    Refused,
    /// The kernel has accepted the connection. gunicorn gets that far before it loads its program.
    Accepted,
    /// The program has closed the connection, or has replied in another protocol, as gRPC does.
    NotHttp,
    /// An HTTP response with a 5xx status.
    ServerError,
    /// Any other HTTP response.
    Response,
}

/// By the ports of a service's current spec.
pub type Answers = BTreeMap<u16, Answer>;

/// Adds later answers of the same version. It may have got worse, as after a migration.
pub fn keep_best(best: &mut Answers, later: &Answers) {
    for (port, answer) in later {
        let known = best.entry(*port).or_default();
        *known = (*known).max(*answer);
    }
}

/// The request of a probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeRequest {
    /// Its `Host`.
    pub host: String,
    /// It begins with a slash.
    pub path: String,
}

/// What one port of a starting task must do, unless the task has a health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// What it is sent.
    pub request: ProbeRequest,
    /// The worst answer that passes.
    pub answer: Answer,
}

/// The demands on a starting task, by its own ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demands(pub BTreeMap<u16, Demand>);

/// One port of a task that serves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyedPort {
    /// The task's own port, which a newer spec may have changed.
    pub port: u16,
    /// `None` for a store, which gets only a connection.
    pub request: Option<ProbeRequest>,
}

/// Asks for the [`Answers`] of a task that is about to be replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// The start of its service's last update. A node asks again when that changes.
    pub round: Timestamp,
    /// By the ports of the service's current spec.
    pub ports: BTreeMap<u16, SurveyedPort>,
}

impl Answer {
    /// The answer of a port that has responded with this HTTP status.
    pub fn of_status(status: u16) -> Self {
        if status >= 500 {
            Self::ServerError
        } else {
            Self::Response
        }
    }

    /// What a port has failed to do if this is its best answer, after "port 80 has".
    pub(crate) fn shortfall(self) -> &'static str {
        match self {
            Self::Refused => "accepted no connection",
            Self::Accepted | Self::NotHttp => "sent no HTTP response",
            Self::ServerError | Self::Response => "responded only with 5xx errors",
        }
    }

    /// What such a port is awaited for, after "waiting for port 80 to".
    pub(crate) fn next_step(self) -> &'static str {
        match self {
            Self::Refused => "accept connections",
            Self::Accepted | Self::NotHttp => "send an HTTP response",
            Self::ServerError | Self::Response => "respond without a 5xx error",
        }
    }

    pub(crate) fn is_refused(&self) -> bool {
        *self == Self::Refused
    }
}
