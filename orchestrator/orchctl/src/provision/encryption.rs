//! Whether `node add` encrypts. The leader has the guard; this finds out before anything changes.

use orch_common::address::is_public;

use super::{Cluster, Host, Request};

/// What becomes of the traffic between the nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Encryption {
    /// There is nothing to do.
    Unchanged,
    /// The new cluster encrypts all networks.
    Enable,
    /// The cluster records that its admin accepts plain text.
    Decline,
    /// The command stops for this reason.
    Refuse(String),
}

impl Encryption {
    /// Never switches an existing network.
    pub fn decide(hosts: &[Host], cluster: &Cluster, request: &Request) -> Self {
        let is_new = cluster.nodes.is_empty();
        if cluster.encrypts == Some(true) && cluster.plain_networks.is_empty() {
            return Self::Unchanged;
        }
        match request.encrypt_networks {
            Some(false) if cluster.encrypts != Some(false) => Self::Decline,
            Some(false) => Self::Unchanged,
            Some(true) if is_new => Self::Enable,
            Some(true) => Self::Refuse(format!(
                "the cluster does not encrypt all networks: first run `{}`",
                encrypting_commands(cluster)
            )),
            None if cluster.encrypts == Some(false) => Self::Unchanged,
            None if !needs_decision(hosts, cluster, request) => Self::Unchanged,
            None if is_new => Self::Enable,
            None => Self::Refuse(exposure(cluster, request)),
        }
    }

    /// What a new cluster is told; `None` if its address decides.
    pub fn of_new_cluster(&self) -> Option<bool> {
        match self {
            Self::Enable => Some(true),
            Self::Decline => Some(false),
            Self::Unchanged | Self::Refuse(_) => None,
        }
    }
}

/// Whether the command adds a public path between nodes, or upgrades a cluster that has one.
fn needs_decision(hosts: &[Host], cluster: &Cluster, request: &Request) -> bool {
    let members = cluster.nodes.iter().filter_map(|node| node.address);
    let new = Vec::from_iter(hosts.iter().filter(|host| cluster.member(host).is_none()));
    let mut addresses = new.iter().filter_map(|host| host.address).chain(members);
    let upgrades_path = request.upgrade && cluster.nodes.len() > 1;
    (upgrades_path || !new.is_empty()) && addresses.any(is_public)
}

fn exposure(cluster: &Cluster, request: &Request) -> String {
    let version = if request.upgrade {
        " with the cluster's version of orchctl"
    } else {
        ""
    };
    format!(
        "traffic between the nodes crosses public addresses in plain text. To encrypt it, open UDP \
         2377 and run `{}`{version}. To accept that, pass --encrypt-networks=false",
        encrypting_commands(cluster)
    )
}

/// The command line that encrypts all present and future networks.
pub fn encrypting_commands(cluster: &Cluster) -> String {
    let default = "orchctl swarm update --encrypt-networks";
    let networks = if cluster.nodes.is_empty() {
        "ingress".to_owned()
    } else {
        cluster.plain_networks.join(" ")
    };
    if networks.is_empty() {
        return default.to_owned();
    }
    format!("orchctl network update --encrypted {networks} && {default}")
}
