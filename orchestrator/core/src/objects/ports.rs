//! How clients find a service, and the ports that it publishes.

use serde::{Deserialize, Serialize};

use super::net::Protocol;

/// How clients find a service, as asked for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSpec {
    /// Virtual address or task addresses.
    pub mode: EndpointMode,
    /// Ports published outside the cluster.
    pub ports: Vec<PortConfig>,
}

/// What a service's name stands for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndpointMode {
    /// One virtual address.
    #[default]
    Vip,
    /// The addresses of its tasks.
    DnsRoundRobin,
}

/// A port published outside the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PortConfig {
    /// A name given by the user; usually empty.
    pub name: String,
    /// Transport protocol.
    pub protocol: Protocol,
    /// Port inside the task.
    pub target: u16,
    /// Port on the hosts; `None` in a spec leaves the choice to the cluster.
    pub published: Option<u16>,
    /// On every host, or only where a task runs.
    pub mode: PublishMode,
}

/// Where a published port answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PublishMode {
    /// On every host.
    Ingress,
    /// Only where a task runs.
    Host,
}
