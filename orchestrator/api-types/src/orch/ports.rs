//! `POST /orch/ports/check`: the programs from which new published ports would take the clients.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortCheck {
    pub ports: Vec<PlannedPort>,
    /// The specs of the services, or the part of them that is about ports. The request fails if the
    /// leader would refuse one of their new ports.
    pub services: Vec<Value>,
}

/// A port that a service is about to publish.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlannedPort {
    pub port: u16,
    pub protocol: String,
    /// `null` for all addresses.
    pub address: Option<IpAddr>,
}

/// The response.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortHolders {
    pub holders: Vec<PortHolder>,
    /// The ready nodes that have not responded.
    pub missing_nodes: Vec<String>,
}

/// A program that listens on such a port.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PortHolder {
    pub node: String,
    pub port: u16,
    pub protocol: String,
    /// Such as `nginx (pid 123)` or `container shop-web-1`.
    pub holder: String,
    /// Whether sshd or orchd has this port on a node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_vital: bool,
}
