//! Which nodes can run a task, and why the others cannot.

use std::collections::BTreeMap;

use super::nodes::NodeInfo;
use super::request::Request;
use crate::objects::node::{Availability, NodeState};

/// A reason why a node cannot take a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    NotAvailable,
    Unfit,
    FullDisk,
    Level,
    Encryption,
    Resources,
    Plugins,
    Runtime,
    Privileges,
    Constraints,
    Platform,
    Owner,
    Group,
    HostPort,
    MaxReplicas,
}

impl Obstacle {
    /// In the order in which they are checked: Swarm's order, with orchd's own reasons in between.
    pub(super) const ALL: [Self; 15] = [
        Self::NotAvailable,
        Self::Unfit,
        Self::FullDisk,
        Self::Level,
        Self::Encryption,
        Self::Resources,
        Self::Plugins,
        Self::Runtime,
        Self::Privileges,
        Self::Constraints,
        Self::Platform,
        Self::Owner,
        Self::Group,
        Self::HostPort,
        Self::MaxReplicas,
    ];

    /// Whether this prevents the task from running on the node.
    pub(super) fn hinders(self, request: &Request, info: &NodeInfo) -> bool {
        let node = &info.node;
        match self {
            Self::NotAvailable => {
                let available = node.spec.availability == Availability::Active;
                node.status.state != NodeState::Ready || !available
            }
            Self::Unfit => node.unfit.is_some(),
            Self::FullDisk => full_disk(info).is_some(),
            Self::Level => info.is_outdated,
            Self::Encryption => request.is_encrypted && node.encryption_fault().is_some(),
            Self::Resources => !has_resources(request, info),
            Self::Plugins => !request
                .plugins
                .iter()
                .all(|plugin| has_plugin(info, plugin)),
            Self::Runtime => request.runtime.iter().any(|name| !node.has_runtime(name)),
            Self::Privileges => {
                let allows = node
                    .description
                    .as_ref()
                    .is_some_and(|d| d.allows_privileges);
                request.privileges && !allows
            }
            Self::Constraints => request.constraints.unmet_by(node).next().is_some(),
            Self::Platform => !fits_platform(request, info),
            Self::Owner => request.owner_missing_on(&node.id).is_some(),
            Self::Group => request
                .group_node
                .as_ref()
                .is_some_and(|only| only.id != node.id),
            Self::HostPort => request.ports.iter().any(|port| info.has_port(port)),
            Self::MaxReplicas => {
                request.max_replicas != 0 && info.tasks_of(&request.service) >= request.max_replicas
            }
        }
    }

    /// Whether other tasks cause it.
    pub(super) fn is_lack_of_room(self) -> bool {
        matches!(self, Self::Resources | Self::HostPort | Self::MaxReplicas)
    }

    /// Docker's message for it.
    fn words(self, nodes: usize) -> String {
        let on_nodes = match nodes {
            1 => "1 node".to_owned(),
            many => format!("{many} nodes"),
        };
        match self {
            Self::NotAvailable => format!("{on_nodes} not available for new tasks"),
            Self::Unfit => format!("{on_nodes} unable to run tasks"),
            Self::FullDisk => format!("disk full on {on_nodes}"),
            Self::Level => format!("orchd too old on {on_nodes}"),
            Self::Encryption => format!("no encrypted tunnel on {on_nodes}"),
            Self::Resources => format!("insufficient resources on {on_nodes}"),
            Self::Plugins => format!("missing plugin on {on_nodes}"),
            Self::Runtime => format!("missing runtime on {on_nodes}"),
            Self::Privileges => format!("privileges not allowed on {on_nodes}"),
            Self::Constraints => format!("scheduling constraints not satisfied on {on_nodes}"),
            Self::Platform => format!("unsupported platform on {on_nodes}"),
            Self::Owner => format!("no task to share a namespace with on {on_nodes}"),
            Self::Group => format!("placement group is not on {on_nodes}"),
            Self::HostPort => format!("host-mode port already in use on {on_nodes}"),
            Self::MaxReplicas => "max replicas per node limit exceed".to_owned(),
        }
    }
}

/// The first reason why the node cannot take the task.
pub(super) fn obstacle(request: &Request, info: &NodeInfo) -> Option<Obstacle> {
    let mut all = Obstacle::ALL.into_iter();
    all.find(|obstacle| obstacle.hinders(request, info))
}

/// Why none of these nodes can run the task, as in Docker's messages.
pub(super) fn reason(request: &Request, nodes: &[NodeInfo]) -> String {
    if let Some((owner, _)) = request.owners.iter().find(|(_, nodes)| nodes.is_empty()) {
        return format!("waiting for a task of {owner}, whose namespace it shares");
    }
    let mut obstacles = BTreeMap::<Obstacle, usize>::new();
    for obstacle in nodes.iter().filter_map(|info| obstacle(request, info)) {
        *obstacles.entry(obstacle).or_default() += 1;
    }
    let mut counted: Vec<_> = obstacles.into_iter().collect();
    counted.sort_by_key(|(_, nodes)| std::cmp::Reverse(*nodes));
    let reasons = counted
        .into_iter()
        .map(|(obstacle, nodes)| obstacle.words(nodes));
    match reasons.collect::<Vec<_>>().join("; ").as_str() {
        "" => "no suitable node".to_owned(),
        reasons => format!("no suitable node ({reasons})"),
    }
}

/// Which disk of a node is full, if one is.
pub(super) fn full_disk(info: &NodeInfo) -> Option<&str> {
    info.node.description.as_ref()?.full_disk.as_deref()
}

fn has_resources(request: &Request, info: &NodeInfo) -> bool {
    let wanted = &request.reservations;
    let (cpus, memory) = info.free();
    (wanted.nano_cpus == 0 || wanted.nano_cpus <= cpus)
        && (wanted.memory_bytes == 0 || wanted.memory_bytes <= memory)
        && info.generic.covers(&request.generic)
}

/// Whether a node can have this plugin. A node that reports no plugins of its type may still have
/// it.
pub(super) fn has_plugin(info: &NodeInfo, (kind, name): &(&'static str, String)) -> bool {
    let known = info.node.description.iter().flat_map(|d| &d.plugins);
    let mut of_kind = known.filter(|(known, _)| known == kind).peekable();
    // `local` and `local:latest` are the same.
    let bare = |name: &str| name.strip_suffix(":latest").unwrap_or(name).to_owned();
    of_kind.peek().is_none() || of_kind.any(|(_, known)| bare(known) == bare(name))
}

/// Whether a node has a platform for which the image was built. An image that names none runs
/// anywhere.
fn fits_platform(request: &Request, info: &NodeInfo) -> bool {
    let Some(description) = &info.node.description else {
        return request.platforms.is_empty();
    };
    let fits = |wanted: &str, has: &str| wanted.is_empty() || wanted == has;
    request.platforms.is_empty()
        || request.platforms.iter().any(|(os, architecture)| {
            fits(&os.to_lowercase(), &description.os.to_lowercase())
                && fits(
                    canonical_architecture(architecture),
                    canonical_architecture(&description.architecture),
                )
        })
}

/// The same name for each architecture: engines and images use different ones.
pub(crate) fn canonical_architecture(architecture: &str) -> &str {
    match architecture {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}
