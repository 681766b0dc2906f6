//! The networks of a task: as asked for, and with its addresses.

use std::collections::BTreeMap;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::base::ids::NetworkId;

/// A task's addresses in one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachment {
    /// The network.
    pub network: NetworkId,
    /// Addresses with the prefix length of their subnet (host bits set).
    pub addresses: Vec<IpNet>,
    /// Further names of the service in this network.
    pub aliases: Vec<String>,
}

/// A network that a task is attached to, as asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachmentConfig {
    /// The network: the API resolves names to ids before it stores a spec.
    pub target: NetworkId,
    /// Further names of the service in this network.
    pub aliases: Vec<String>,
    /// Driver options. Only [`INTERFACE_SYSCTLS`] has an effect; the API returns the others.
    pub driver_options: BTreeMap<String, String>,
}

/// The driver option with kernel parameters of the container's interface, as `NAME=VALUE` with
/// commas between them. `IFNAME` stands for the interface.
pub const INTERFACE_SYSCTLS: &str = "com.docker.network.endpoint.sysctls";

impl NetworkAttachmentConfig {
    /// The kernel parameters of the container's interface.
    pub(in crate::objects) fn sysctls(&self) -> impl Iterator<Item = &str> {
        let all = self.driver_options.get(INTERFACE_SYSCTLS).into_iter();
        all.flat_map(|all| all.split(',')).map(str::trim)
    }
}
