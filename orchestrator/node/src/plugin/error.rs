//! Errors of the network driver. Users see the messages from `docker run` or in a task's status.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use orch_core::networking::network::Protocol;
use orchd_link::RpcError;

use super::LedgerError;
use crate::netplane::NetPlaneError;

/// Why a call of the engine failed.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    /// The host is not a member of a cluster.
    #[error(
        "this host is not part of a swarm: networks of driver orchd work after \
         `orchctl swarm init` or `orchctl swarm join`"
    )]
    NotMember,
    /// The agent is still starting.
    #[error("orchd is still starting on this host")]
    Starts,
    /// The host cannot take part in its cluster.
    #[error("this host cannot take part in its swarm at the moment: {0}")]
    Fails(Arc<str>),
    /// A user made a network of this driver directly on the engine.
    #[error(
        "networks of driver orchd are created by the cluster: use `docker network create --driver \
         overlay` on a manager's orchd socket"
    )]
    HandMade,
    /// The cluster has no such network, or this node does not know it yet.
    #[error("network {0} is not known on this node")]
    UnknownNetwork(String),
    /// The range is not one of the network's.
    #[error("{pool} is not a subnet of network {network}")]
    UnknownPool {
        /// The range.
        pool: String,
        /// The network's name.
        network: String,
    },
    /// The engine sent an invalid address.
    #[error("\"{0}\" is not an address")]
    BadAddress(String),
    /// Only services may use the network.
    #[error(
        "Could not attach to network {0}: network {0} not manually attachable: \
         create it with --attachable"
    )]
    NotAttachable(String),
    /// A container has the address.
    #[error("Address already in use: {0}")]
    AddressInUse(String),
    /// A port of this host is taken.
    #[error("port {port}/{protocol} of this host is taken by {owner}")]
    PortTaken {
        /// The port, or the first of several that are all taken.
        port: u16,
        /// Its protocol.
        protocol: Protocol,
        /// The service, container or process that has it.
        owner: String,
    },
    /// The transport protocol has no ports.
    #[error("ports of protocol {0} cannot be published")]
    Protocol(u8),
    /// The free ports cannot be determined.
    #[error("cannot tell which ports processes of this host listen on: {0}")]
    Listeners(io::Error),
    /// The managers refused.
    #[error("Could not attach to network {network}: {source}")]
    Refused {
        /// The network's name.
        network: String,
        /// The managers' message.
        source: RpcError,
    },
    /// The managers did not answer.
    #[error(
        "Could not attach to network {network}: no manager answered within {} s",
        .limit.as_secs()
    )]
    NoManager {
        /// The network's name.
        network: String,
        /// The time limit for their answer.
        limit: Duration,
    },
    /// The managers lent an address of the wrong family.
    #[error("network {0} has no IPv4 address to allocate")]
    NoAddress(String),
    /// The endpoint was never made, or is gone.
    #[error("endpoint {0} is not known")]
    UnknownEndpoint(String),
    /// The engine gave an endpoint no IPv4 address.
    #[error("endpoint {0} has no IPv4 address")]
    NoEndpointAddress(String),
    /// The kernel refused.
    #[error(transparent)]
    Plane(#[from] NetPlaneError),
    /// The records could not be read or written.
    #[error(transparent)]
    Ledger(#[from] LedgerError),
    /// An answer could not be encoded.
    #[error("cannot write the response: {0}")]
    Answer(serde_json::Error),
}

impl PluginError {
    /// Whether the same call may succeed later, without a change by the user.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Starts
            | Self::Fails(_)
            | Self::UnknownNetwork(_)
            | Self::NoManager { .. }
            | Self::Listeners(_)
            | Self::Plane(_)
            | Self::Ledger(_)
            | Self::Answer(_) => true,
            Self::NotMember
            | Self::HandMade
            | Self::UnknownPool { .. }
            | Self::BadAddress(_)
            | Self::NotAttachable(_)
            | Self::AddressInUse(_)
            | Self::PortTaken { .. }
            | Self::Protocol(_)
            | Self::Refused { .. }
            | Self::NoAddress(_)
            | Self::UnknownEndpoint(_)
            | Self::NoEndpointAddress(_) => false,
        }
    }
}
