//! Explains for each node whether it could run another task of a service, and if not, why. This has
//! all the details that the short reason on a task lacks.

use std::collections::{BTreeMap, BTreeSet};

use super::filter::{Obstacle, full_disk, has_plugin};
use super::nodes::NodeInfo;
use super::request::Request;
use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::objects::Service;
use crate::objects::node::{Availability, NodeState};
use crate::store::usage::Usage;
use crate::volumes::volume_binding;

/// How suitable a node is for a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Suitability {
    /// The node.
    pub node: NodeId,
    /// All reasons why it cannot take another task, in the order of the filters.
    pub obstacles: Vec<String>,
    /// Whether one of them is that it allows no privileges.
    pub refuses_privileges: bool,
    /// Wanted tasks of the service there.
    pub tasks: u64,
    /// Volumes of the service whose current copy is there, for which the node is preferred.
    pub volumes: Vec<String>,
    /// Whether it is the last choice, because tasks of this spec failed there again and again.
    pub failing: bool,
}

/// Checks every node for the service's next task.
pub fn explain(usage: &Usage, service: &Service, now: Timestamp) -> Vec<Suitability> {
    let state = usage.state();
    let request = Request::of_next(state, service);
    let tasks = state.tasks_of(Some(&service.id));
    let tasks =
        tasks.filter(|task| task.spec.container.mounts == service.spec.task.container.mounts);
    let mut claimed = BTreeMap::<&NodeId, BTreeSet<String>>::new();
    for claim in tasks.flat_map(|task| volume_binding::claims(state, task)) {
        claimed
            .entry(&claim.current.node)
            .or_default()
            .insert(claim.key.volume.clone());
    }
    let nodes = NodeInfo::all(usage, now, [&service.id]).into_iter();
    let nodes = nodes.map(|info| Suitability {
        refuses_privileges: Obstacle::Privileges.hinders(&request, &info),
        obstacles: Obstacle::ALL
            .into_iter()
            .filter(|obstacle| obstacle.hinders(&request, &info))
            .map(|obstacle| detail(obstacle, &request, &info))
            .collect(),
        tasks: info.tasks_of(&request.service),
        volumes: match claimed.is_empty() {
            true => info.volumes(&request).cloned().collect(),
            false => claimed
                .get(&info.node.id)
                .into_iter()
                .flatten()
                .cloned()
                .collect(),
        },
        failing: info.is_failing(&request),
        node: info.node.id.clone(),
    });
    nodes.collect()
}

pub(super) fn detail(obstacle: Obstacle, request: &Request, info: &NodeInfo) -> String {
    match obstacle {
        Obstacle::NotAvailable => availability(info),
        Obstacle::Unfit => info
            .node
            .unfit
            .iter()
            .map(|unfit| unfit.cause.as_str())
            .collect(),
        Obstacle::FullDisk => full_disk(info).unwrap_or_default().to_owned(),
        Obstacle::Level => "its orchd is older than the cluster's: upgrade it".to_owned(),
        Obstacle::Encryption => {
            let fault = info.node.encryption_fault().unwrap_or_default();
            format!("it cannot carry encrypted networks: {fault}")
        }
        Obstacle::Resources => format!("insufficient free resources: {}", shortage(request, info)),
        Obstacle::Plugins => {
            let plugins = request.plugins.iter();
            let missing = plugins.filter(|plugin| !has_plugin(info, plugin));
            let names =
                missing.map(|(kind, name)| format!("{} driver {name}", kind.to_lowercase()));
            format!("its engine lacks the {}", joined(names))
        }
        Obstacle::Runtime => {
            let known = info.node.description.iter().flat_map(|host| &host.runtimes);
            let wanted = request.runtime.as_deref().unwrap_or_default();
            format!(
                "its engine lacks the runtime {wanted}, and has {}",
                joined(known.cloned())
            )
        }
        Obstacle::Privileges => "its orchd was not started with --allow-privileges".to_owned(),
        Obstacle::Constraints => {
            let unmet = request.constraints.unmet_by(&info.node);
            format!("constraint not met: {}", joined(unmet.cloned()))
        }
        Obstacle::Platform => {
            let platforms = request.platforms.iter();
            let built_for = platforms.map(|(os, architecture)| format!("{os}/{architecture}"));
            let description = info.node.description.as_ref();
            let is = description.map(|d| format!("{}/{}", d.os, d.architecture));
            let is = is.unwrap_or_else(|| "of an unknown platform".to_owned());
            format!("it is {is}, and the image is for {}", joined(built_for))
        }
        Obstacle::Owner => {
            let owner = request
                .owner_missing_on(&info.node.id)
                .map_or("", String::as_str);
            format!("it has no task of {owner}, whose namespace the service shares")
        }
        Obstacle::Group => {
            let node = request.group_node.as_ref().map_or("", |node| node.name());
            format!("the service's placement group is on node {node}")
        }
        Obstacle::HostPort => {
            let taken = request.ports.iter().filter(|port| info.has_port(port));
            let taken = taken.map(|(protocol, port)| format!("{port}/{protocol}"));
            format!("another task is using host port {}", joined(taken))
        }
        Obstacle::MaxReplicas => format!(
            "replica limit per node reached ({} of {})",
            info.tasks_of(&request.service),
            request.max_replicas
        ),
    }
}

fn joined(words: impl Iterator<Item = String>) -> String {
    words.collect::<Vec<_>>().join(", ")
}

pub(super) fn availability(info: &NodeInfo) -> String {
    let state = match info.node.status.state {
        NodeState::Ready => match info.node.spec.availability {
            Availability::Active => "available",
            Availability::Pause => "paused",
            Availability::Drain => "drained",
        },
        NodeState::Down | NodeState::Disconnected => "down",
        NodeState::Unknown => "not registered yet",
        NodeState::Unreachable => "unreachable",
    };
    format!("it is {state}")
}

fn shortage(request: &Request, info: &NodeInfo) -> String {
    const GIB: f64 = (1_u64 << 30) as f64;
    let wanted = &request.reservations;
    let (cpus, memory) = info.free();
    let mut missing = Vec::new();
    if wanted.nano_cpus > cpus {
        let [wanted, free] = [wanted.nano_cpus, cpus].map(|nano| nano as f64 / 1e9);
        missing.push(format!("{free} of {wanted} CPUs"));
    }
    if wanted.memory_bytes > memory {
        let [wanted, free] = [wanted.memory_bytes, memory].map(|bytes| bytes as f64 / GIB);
        missing.push(format!("{free:.2} of {wanted:.2} GiB of memory"));
    }
    for (kind, amount) in &request.generic {
        let free = info.generic.amount(kind);
        if free < *amount {
            missing.push(format!("{free} of {amount} {kind}"));
        } else if !info.generic.0.contains_key(kind) {
            missing.push(format!("no {kind}"));
        }
    }
    missing.join(", ")
}
