//! Load balancing options of a service.

pub use orch_common::labels::balancing::{BALANCE, LOCAL_INGRESS, PREFER};
use serde::{Deserialize, Serialize};

/// How a node chooses the backend of a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Algorithm {
    /// The backend with the fewest connections from this node. Ties are taken in turn.
    LeastConnections,
    /// Each backend in turn.
    RoundRobin,
    /// By a hash of the connection's addresses and ports.
    Hash,
}

impl Algorithm {
    pub(super) fn parse(value: &str) -> Result<Self, &'static str> {
        match value {
            "least-connections" => Ok(Self::LeastConnections),
            "round-robin" => Ok(Self::RoundRobin),
            "hash" => Ok(Self::Hash),
            _ => Err("\"least-connections\", \"round-robin\" or \"hash\""),
        }
    }
}

/// Which backends are near a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Locality {
    /// Those on the client's node.
    Node,
    /// Those on nodes where this label has the same value as on the client's node.
    Label(String),
}

impl Locality {
    pub(super) fn parse(value: &str) -> Result<Self, &'static str> {
        match value.strip_prefix("node.labels.") {
            Some(name) if !name.is_empty() => Ok(Self::Label(name.to_owned())),
            None if value == "node" => Ok(Self::Node),
            _ => Err("\"node\" or a node label such as \"node.labels.zone\""),
        }
    }
}
