//! What a task requires of its node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Preference;
use super::affinity::group_node;
use crate::base::ids::{NodeId, ServiceId};
use crate::objects::mount::{Mount, MountSource};
use crate::objects::net::Protocol;
use crate::objects::options::Parsed;
use crate::objects::options::constraint::Constraints;
use crate::objects::service::ServiceMode;
use crate::objects::task::{ContainerSpec, LogDriver, ResourceAmounts, TaskSpec};
use crate::objects::{ContainerOptions, GenericAmounts, Node, Service, SlotId, Task};
use crate::store::State;
use crate::store::usage::Demand;
use crate::tasks::sidecars::owner_nodes;

/// A port that a task uses on its host only.
pub(super) type HostPort = (Protocol, u16);

/// What a task requires of its node.
#[derive(Debug)]
pub(super) struct Request {
    pub service: ServiceId,
    /// The spec that it was made from.
    pub spec: (ServiceId, u64),
    pub reservations: ResourceAmounts,
    /// The memory that it is expected to use. Unlike a reservation, that excludes no node.
    pub demand: Demand,
    pub generic: GenericAmounts,
    pub preferences: Vec<Preference>,
    pub ports: Vec<HostPort>,
    pub constraints: Parsed<Constraints>,
    pub platforms: Vec<(String, String)>,
    /// Whether its container needs privileges of the host, or one of its sidecars does.
    pub privileges: bool,
    /// The runtime that its engine must have.
    pub runtime: Option<String>,
    /// Whether it is on an encrypted network.
    pub is_encrypted: bool,
    /// Drivers as (type, name) that its engine must have.
    pub plugins: Vec<(&'static str, String)>,
    pub max_replicas: u64,
    /// Its volumes that are local to each host, and have the same name in all slots.
    pub volumes: Vec<String>,
    /// Whether its service is in a placement group.
    pub is_grouped: bool,
    /// The node of that group, if it has one.
    pub group_node: Option<Arc<Node>>,
    /// The services whose namespaces it joins, each with the nodes that have a task of it.
    pub owners: BTreeMap<String, BTreeSet<NodeId>>,
}

impl Request {
    /// What `task` requires; `None` if it belongs to no service. Expressions were checked when the
    /// spec was accepted.
    pub(super) fn of(state: &State, task: &Task) -> Option<Self> {
        let service = state.service(task.service()?)?;
        let everywhere = matches!(task.slot(), Some(SlotId::Node(_)));
        Some(Self::new(
            (state, service),
            (&task.spec, task.spec_version),
            task.log_driver(),
            everywhere,
        ))
    }

    /// Looks up the node of the placement group again: the same pass may have chosen one.
    pub(super) fn follow_group(&mut self, state: &State) {
        if let Some(service) = state.service(&self.service).filter(|_| self.is_grouped) {
            self.group_node = group_node(state, service);
        }
    }

    /// The same for the nodes of its owners.
    pub(super) fn follow_owners(&mut self, state: &State, spec: &TaskSpec) {
        if let Some(service) = state.service(&self.service) {
            self.owners = owner_nodes(state, service, spec);
        }
    }

    /// An owner that has no task on this node.
    pub(super) fn owner_missing_on(&self, node: &NodeId) -> Option<&String> {
        let mut owners = self.owners.iter();
        owners.find_map(|(name, nodes)| (!nodes.contains(node)).then_some(name))
    }

    /// What the next task of a service would require.
    pub(super) fn of_next(state: &State, service: &Service) -> Self {
        let everywhere = matches!(
            service.spec.mode,
            ServiceMode::Global | ServiceMode::GlobalJob
        );
        let spec = &service.spec.task;
        let default_log_driver = || state.cluster()?.spec.log_driver.as_ref();
        Self::new(
            (state, service),
            (spec, service.spec_version),
            spec.log_driver.as_ref().or_else(default_log_driver),
            everywhere,
        )
    }

    fn new(
        (state, service): (&State, &Service),
        (spec, version): (&TaskSpec, u64),
        log_driver: Option<&LogDriver>,
        everywhere: bool,
    ) -> Self {
        let placement = &spec.placement;
        let preferences = placement.preferences.iter();
        let networks = state.networks_of(&service.spec).into_iter();
        let mut networks = networks.filter_map(|(id, _)| state.network(id));
        let volumes = spec.container.mounts.iter().filter_map(Mount::local_volume);
        let volumes = volumes.filter(|name| !name.contains("{{"));
        let is_grouped = !everywhere && state.group_of(service).next().is_some();
        let mut sidecars = state.expected_sidecars(&service.spec).into_iter();
        Self {
            is_encrypted: networks.any(|network| network.spec.is_encrypted()),
            service: service.id.clone(),
            spec: (service.id.clone(), version),
            reservations: spec.resources.reservations,
            demand: Demand::of_new(state, &service.id, spec),
            generic: spec.resources.generic.clone(),
            preferences: preferences.flat_map(|p| Preference::parse(p)).collect(),
            ports: service.host_ports().into_iter().collect(),
            constraints: placement.constraints.clone(),
            platforms: platforms(state, spec),
            privileges: needs_privileges(spec)
                || sidecars.any(|sidecar| needs_privileges(&sidecar.task)),
            runtime: spec.container.options().runtime.name.clone(),
            plugins: plugins(&spec.container, log_driver),
            max_replicas: match everywhere {
                true => 0,
                false => placement.max_replicas,
            },
            volumes: volumes.map(str::to_owned).collect(),
            is_grouped,
            group_node: is_grouped.then(|| group_node(state, service)).flatten(),
            owners: owner_nodes(state, service, spec),
        }
    }
}

fn needs_privileges(spec: &TaskSpec) -> bool {
    let options = spec.container.labels.check();
    options.map_or(true, ContainerOptions::need_permission)
}

/// A pushed image has one platform. 32-bit ARM is not checked, as in Docker's clients: nodes report
/// it with a version, such as `armv7l`.
fn platforms(state: &State, spec: &TaskSpec) -> Vec<(String, String)> {
    let pushed = state.pushed_image(&spec.container.image_ref());
    match pushed.and_then(|image| image.platform.clone()) {
        Some(only) if only.architecture == "arm" => vec![(only.os, String::new())],
        Some(only) => vec![(only.os, only.architecture)],
        None => spec.placement.platforms.clone(),
    }
}

fn plugins(spec: &ContainerSpec, log_driver: Option<&LogDriver>) -> Vec<(&'static str, String)> {
    let volumes = spec.mounts.iter().filter_map(|mount| match &mount.source {
        MountSource::Volume { driver, .. } => Some(("Volume", driver.clone()?)),
        MountSource::Bind { .. } | MountSource::Tmpfs { .. } => None,
    });
    let log = log_driver.map(|driver| ("Log", driver.name.clone()));
    let named = volumes.chain(log.into_iter().filter(|(_, name)| name != "none"));
    named.filter(|(_, name)| !name.is_empty()).collect()
}
