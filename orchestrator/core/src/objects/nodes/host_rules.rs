//! What published ports must respect on a host.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The firewall rules and the listeners of a host that a new published port could defeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostRules {
    /// For each chain that may stop forwarded packets, such as `DOCKER-USER`, the command that
    /// lists it.
    pub filters: Vec<String>,
    /// The TCP ports without which nobody could manage the host.
    pub vital_ports: BTreeSet<VitalPort>,
}

/// A TCP port on which sshd or orchd listens.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VitalPort {
    /// The port.
    pub port: u16,
    /// The address of its socket, which may be unspecified.
    pub address: IpAddr,
    /// `sshd` or `orchd`.
    pub program: String,
}

impl HostRules {
    /// Whether it has nothing to respect.
    pub fn is_empty(&self) -> bool {
        self.filters.is_empty() && self.vital_ports.is_empty()
    }

    /// The commands that list the filters, for a message. `None` if there are none.
    pub fn describe_filters(&self) -> Option<String> {
        let quoted = self.filters.iter().map(|command| format!("\"{command}\""));
        (!self.filters.is_empty()).then(|| Vec::from_iter(quoted).join(" and "))
    }
}
