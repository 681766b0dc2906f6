//! Computes from the store what data planes must hold: [`common`] is the same on every node, and
//! [`published_here`] is what one node has in addition.

mod endpoints;
mod families;
mod follow;
mod hosts;
mod links;
mod names;
mod policies;
mod pools;
mod primary;
mod projects;
mod routes;
mod sleep;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use families::translates_ipv6;
pub use follow::CommonNetwork;
use hosts::is_down;
pub use links::names_key;
pub use policies::of_service as identity_of;
use pools::{pool, siblings};

use super::{
    Backend, DesiredNetwork, Family, Frontend, OverlayNetwork, Pool, Protocol, Sources, Vni,
};
use crate::base::ids::{NetworkId, NodeId, ServiceId};
use crate::base::planted::{self, Fault};
use crate::objects::options::balancing::Locality;
use crate::objects::options::policy::LABELS;
use crate::objects::service::{EndpointMode, PublishMode};
use crate::objects::task::{RemovedService, TaskOwner};
use crate::objects::{EndpointOptions, Network, Service, Task};
use crate::store::State;
use crate::tasks::task_state::TaskState;

/// States in which a task's host has, or is about to have, its addresses.
const PLACED: RangeInclusive<TaskState> = TaskState::Preparing..=TaskState::Running;

/// Everything that the data plane of `node` must hold.
pub fn desired(state: &State, node: &NodeId) -> DesiredNetwork {
    let here = state.tasks_on(node);
    common(state).on_host(state.version(), published_here(state, here))
}

/// What the data planes of all nodes must hold. Its version is not set: the content is valid until
/// something in it changes.
pub fn common(state: &State) -> DesiredNetwork {
    let mut view = View {
        services: state.services().collect(),
        tasks: state.tasks().collect(),
        ..View::without_objects(state)
    };
    view.out.short_timers = state.has_short_timers();
    hosts::set(&mut view.out, state);
    hosts::set_zones(&mut view.out, state);
    for network in state.networks() {
        add_network(&mut view.out, network);
        policies::set_network(&mut view.out, state, network);
    }
    view.out.note_encryption();
    view.add_objects();
    if view.out.uses_policy() {
        view.add_identities();
    }
    for group in state.sleep_groups() {
        sleep::set(&mut view.out, state, &group.name);
    }
    for project in projects::all(state) {
        projects::set(&mut view.out, state, project);
    }
    view.out.bans = state.bans().map(|ban| (ban.range, ban.until)).collect();
    view.out
}

/// The ports on which one host answers for its own tasks, which are `here`.
pub fn published_here<'a>(
    state: &'a State,
    here: impl Iterator<Item = &'a Arc<Task>>,
) -> BTreeMap<Frontend, Pool> {
    let mut view = View::without_objects(state);
    let here: Vec<_> = here.collect();
    for (service, tasks) in serving_tasks(here.iter().copied(), state) {
        if let Some(service) = state.service(service) {
            let options = &service.spec.options().endpoint;
            view.add_published(service, options, &tasks, PublishMode::Host);
        }
    }
    let leaving = here.into_iter().filter(|t| t.is_leaving());
    leaving.for_each(|task| view.keep_host_ports(task));
    view.out.frontends.into_iter().collect()
}

/// What a removed service's tasks still need from it for their clients.
pub(crate) fn removed_service(state: &State, service: &Service) -> RemovedService {
    let view = View::without_objects(state);
    let options = &service.spec.options().endpoint;
    let ports = |mode| {
        let published = view.published(service, options, mode).into_iter();
        published.map(|port| port.frontend).collect()
    };
    let mut policy = service.spec.labels.clone();
    policy.retain(|label, _| LABELS.contains(&label.as_str()));
    RemovedService {
        ingress_ports: ports(PublishMode::Ingress),
        host_ports: ports(PublishMode::Host),
        drain: options.drain,
        mode: service.endpoint.spec.mode,
        policy,
    }
}

/// Whether a task's node is down. The task may still run there.
pub(crate) fn is_on_down_node(task: &Task, state: &State) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    node.is_some_and(|node| is_down(node))
}

/// The tasks that serve clients, by service: they are running and wanted, on a node that is not
/// down. A service without such a task is served by its [fallbacks](Task::is_fallback).
fn serving_tasks<'a>(
    tasks: impl Iterator<Item = &'a Arc<Task>>,
    state: &State,
) -> BTreeMap<&'a ServiceId, Vec<&'a Arc<Task>>> {
    let (mut serving, mut fallbacks) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
    for task in tasks {
        let chosen = match (task.is_serving(), task.is_fallback()) {
            (true, _) => &mut serving,
            (false, true) => &mut fallbacks,
            (false, false) => continue,
        };
        if let Some(service) = task.service().filter(|_| is_on_living_node(task, state)) {
            chosen.entry(service).or_default().push(task);
        }
    }
    fallbacks.append(&mut serving);
    fallbacks
}

fn is_on_living_node(task: &Task, state: &State) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    node.is_some_and(|n| n.may_serve() || planted::is(Fault::KeepBackends))
}

/// A published port for the clients of one family.
struct PublishedPort {
    frontend: Frontend,
    /// The port inside the tasks.
    target: u16,
    /// The family of the tasks' addresses that answer.
    served: Family,
    sources: Sources,
}

fn add_network(out: &mut DesiredNetwork, network: &Network) {
    let overlay = OverlayNetwork {
        id: network.id.clone(),
        name: network.spec.name.to_lowercase(),
        subnets: network.subnets.clone(),
        internal: network.spec.internal,
        encryption: network.encryption(),
        gateway_is_host: network.spec.declared.is_some(),
    };
    out.networks.insert(network.vni, overlay);
}

/// Computes entries from services and tasks.
struct View<'a> {
    state: &'a State,
    /// The services, in id order.
    services: Vec<&'a Arc<Service>>,
    /// The tasks of these services and other containers, in id order.
    tasks: Vec<&'a Arc<Task>>,
    /// The task to which each endpoint leads.
    routed: BTreeMap<(Vni, IpAddr), &'a Task>,
    out: DesiredNetwork,
}

impl<'a> View<'a> {
    fn without_objects(state: &'a State) -> Self {
        Self {
            state,
            services: Vec::new(),
            tasks: Vec::new(),
            routed: BTreeMap::new(),
            out: DesiredNetwork::default(),
        }
    }

    /// Adds the entries of the services and tasks.
    fn add_objects(&mut self) {
        self.add_endpoints();
        self.add_swarm_names();
        let serving = serving_tasks(self.tasks.iter().copied(), self.state);
        for service in self.services.clone() {
            let tasks = serving.get(&service.id).map_or(&[][..], Vec::as_slice);
            let options = &service.spec.options().endpoint;
            let backends = self.backends(service, tasks);
            self.add_vips(service, options, &backends);
            self.add_published(service, options, &backends, PublishMode::Ingress);
            self.add_routes(service, &backends);
            self.add_service_names(service, tasks, &backends, names::Audience::Everyone);
            self.add_standbys(service);
            if !options.short_timers {
                self.add_linux_timers(service);
            }
        }
        self.add_removed();
        self.add_retired(&serving);
        self.add_container_names();
        self.add_draining();
        self.add_reverse_names();
        self.add_policies();
        self.add_task_projects();
    }

    fn vni(&self, network: &NetworkId) -> Option<Vni> {
        self.state.network(network).map(|network| network.vni)
    }

    fn add_linux_timers(&mut self, service: &Service) {
        let tasks = self.state.tasks_of(Some(&service.id));
        for task in tasks.filter(|task| task.holds_addresses()) {
            let addresses = self.addresses(task);
            self.out.linux_timers.extend(addresses);
        }
    }

    fn add_vips(&mut self, service: &Service, options: &EndpointOptions, serving: &[&Arc<Task>]) {
        for vip in &service.endpoint.vips {
            let Some(vni) = self.vni(&vip.network) else {
                continue;
            };
            let backend = |task: &Task| {
                let mut addresses = task.addresses_in(&vip.network);
                let address =
                    addresses.find(|at| Family::of(*at) == Family::of(vip.address.addr()))?;
                Some(Backend {
                    vni,
                    address,
                    port: None,
                })
            };
            let frontend = Frontend::Vip {
                vni,
                address: vip.address.addr(),
            };
            let pool = Pool {
                prefer: options.prefer.clone(),
                retired: vip.is_fixed,
                ..pool(self.state, service, options, serving, backend)
            };
            // A fixed address needs a frontend only to hold and count the clients of a service that
            // sleeps, or to lead them to a task from before the address was chosen.
            let mut backends = pool.backends.iter();
            let is_direct = vip.is_fixed
                && service.spec.sleep_group().is_none()
                && backends.all(|backend| backend.address == vip.address.addr());
            if !is_direct {
                self.out.frontends.insert(frontend, pool);
            }
        }
    }

    /// Published ports route to a task's address in its first network that has the client's
    /// family, or one that the data plane can translate to. If the task has encrypted networks,
    /// only these count. In host mode only the node's own tasks answer, and where there is none the
    /// port is not taken at all.
    fn add_published(
        &mut self,
        service: &Service,
        options: &EndpointOptions,
        serving: &[&Arc<Task>],
        mode: PublishMode,
    ) {
        for port in self.published(service, options, mode) {
            let family = self.available_family(port.served, serving);
            let backend = |task: &Task| {
                let (vni, address) = self.first_address(task, family)?;
                Some(Backend {
                    vni,
                    address,
                    port: Some(
                        service
                            .stable_target(task, port.frontend)
                            .unwrap_or(port.target),
                    ),
                })
            };
            let is_local = options.local_ingress && mode == PublishMode::Ingress;
            let pool = Pool {
                prefer: is_local.then_some(Locality::Node),
                sources: port.sources,
                ..pool(self.state, service, options, serving, backend)
            };
            if mode == PublishMode::Ingress || !pool.backends.is_empty() {
                self.out.frontends.entry(port.frontend).or_insert(pool);
            }
        }
    }

    /// The published ports of a service, one for each family of its clients. A port that is
    /// published at only one address of a host has the family of that address. Translated clients
    /// look like a node, so a port may translate only those at `::1`, which are on the node.
    fn published(
        &self,
        service: &Service,
        options: &EndpointOptions,
        mode: PublishMode,
    ) -> Vec<PublishedPort> {
        if service.spec.is_on_host() {
            return Vec::new();
        }
        let families = self.families(service);
        let mut published = Vec::new();
        for port in service.endpoint.ports.iter().filter(|p| p.mode == mode) {
            let of_port = options.of_port(port);
            let addresses = options.addresses(port).into_iter();
            for (bound, family) in addresses.flat_map(|it| Family::ALL.map(|family| (it, family))) {
                let address = bound.unwrap_or(family.unspecified());
                if let Some(number) = port.published
                    && let Some(served) = served_by(&families, family, port.protocol)
                    && Family::of(address) == family
                {
                    let crosses = (family, served) == (Family::V6, Family::V4);
                    let address = match bound.is_none() && crosses && of_port.is_untranslated {
                        true => IpAddr::V6(Ipv6Addr::LOCALHOST),
                        false => address,
                    };
                    published.push(PublishedPort {
                        frontend: Frontend::Published {
                            protocol: port.protocol,
                            port: number,
                            address,
                        },
                        target: port.target,
                        served,
                        sources: of_port.sources.clone(),
                    });
                }
            }
        }
        published
    }

    /// Tasks of removed services keep their connections through published ports. New ones are
    /// refused, unless the port belongs to another service by now.
    fn add_removed(&mut self) {
        for task in self.tasks.clone() {
            if task.is_leaving()
                && !is_on_down_node(task, self.state)
                && let Some(removed) = &task.removed_service
            {
                self.refuse_at(&removed.ingress_ports, task);
            }
        }
    }

    /// The same for the ports that a task has on its host only.
    fn keep_host_ports(&mut self, task: &Task) {
        let service = task.service().and_then(|id| self.state.service(id));
        if let Some(service) = service {
            let options = &service.spec.options().endpoint;
            let ports = self.published(service, options, PublishMode::Host);
            let ports = ports.into_iter().map(|port| port.frontend);
            self.refuse_at(&ports.collect(), task);
        } else if let Some(removed) = &task.removed_service {
            // The ports of one host take precedence over those of all hosts, so ports of other
            // services must not be here.
            let mut ports = removed.host_ports.clone();
            ports.retain(|frontend| match frontend {
                Frontend::Published { protocol, port, .. } => {
                    self.state.publishers(*protocol, *port).next().is_none()
                }
                Frontend::Vip { .. } | Frontend::Route { .. } => false,
            });
            self.refuse_at(&ports, task);
        }
    }

    fn refuse_at(&mut self, ports: &BTreeSet<Frontend>, task: &Task) {
        let TaskOwner::Service { name, .. } = &task.owner else {
            return;
        };
        for port in ports {
            let pool = || Pool {
                service: name.clone(),
                ..Pool::default()
            };
            self.out.frontends.entry(*port).or_insert_with(pool);
        }
    }

    /// If clients use the addresses of tasks, that of a task leads to other tasks of its service as
    /// soon as it must stop or its host is lost, unless another task has got the address since.
    fn add_retired(&mut self, serving: &BTreeMap<&ServiceId, Vec<&Arc<Task>>>) {
        let mut leaving = BTreeMap::<_, Vec<_>>::new();
        let mut held = BTreeSet::new();
        // The task of a global service stays on a lost host. It stands for that host, for example
        // to a monitor, unless a label says that a proxy uses its address.
        let is_replaceable = |task: &Task| {
            let service = task.service().and_then(|id| self.state.service(id));
            let by_label = service.and_then(|s| s.spec.rest_of_addresses(EndpointMode::Vip));
            by_label.is_some() || task.slot().is_some_and(|slot| slot.number().is_some())
        };
        let is_lost = |task: &Task| {
            let is_silent = task.is_active() && !is_on_living_node(task, self.state);
            (is_silent && is_replaceable(task)) || task.is_unhealthy()
        };
        for task in self.tasks.iter().filter(|t| t.holds_addresses()) {
            match task.service() {
                Some(service) if task.is_leaving() || is_lost(task) => {
                    let addresses = leaving.entry(service).or_default();
                    addresses.extend(self.addresses(task));
                }
                _ if task.is_wanted() => held.extend(self.addresses(task)),
                _ => {}
            }
        }
        let retires = |s: &&&Arc<Service>| s.rest_of_addresses().is_some();
        for service in self.services.iter().filter(retires) {
            let retired = service.endpoint.retired.iter();
            let retired = retired.filter_map(|r| Some((self.vni(&r.network)?, r.address)));
            let mut gone = leaving.remove(&service.id).unwrap_or_default();
            gone.extend(retired);
            let tasks = serving.get(&service.id).map_or(&[][..], Vec::as_slice);
            let tasks = self.backends(service, tasks);
            let living: Vec<_> = tasks.iter().flat_map(|t| self.addresses(t)).collect();
            for (vni, address) in gone.into_iter().filter(|gone| !held.contains(gone)) {
                let pool = Pool {
                    service: service.spec.name.clone(),
                    backends: siblings(&living, vni, address),
                    retired: true,
                    linux_timers: !service.spec.options().endpoint.short_timers,
                    ..Pool::default()
                };
                let frontend = Frontend::Vip { vni, address };
                self.out.frontends.entry(frontend).or_insert(pool);
            }
        }
    }

    /// A task's addresses, in the order of its networks.
    fn addresses(&self, task: &Task) -> Vec<(Vni, IpAddr)> {
        let mut addresses = Vec::new();
        for attachment in &task.attachments {
            let Some(vni) = self.vni(&attachment.network) else {
                continue;
            };
            addresses.extend(task.addresses_of(attachment).map(|address| (vni, address)));
        }
        addresses
    }
}

/// The family of the task addresses that serve clients of one family, if the tasks have `families`.
/// SCTP has addresses in its messages, so it cannot change the family.
fn served_by(families: &BTreeSet<Family>, client: Family, protocol: Protocol) -> Option<Family> {
    if families.contains(&client) {
        return Some(client);
    }
    let other = families.first().copied();
    other.filter(|_| protocol != Protocol::Sctp)
}

/// How long a task that must stop continues for its connections.
pub(crate) fn drain_time(state: &State, task: &Task) -> Duration {
    let service = task.service().and_then(|id| state.service(id));
    let removed = task.removed_service.as_ref().map(|removed| removed.drain);
    let of_service = service.map(|service| routes::drain_of(state, service));
    let time = of_service.or(removed).unwrap_or_default();
    time.min(task.timeout().unwrap_or(time))
}

/// How clients find a task's service, or found it before it was removed.
pub(crate) fn endpoint_mode(state: &State, task: &Task) -> EndpointMode {
    let service = task.service().and_then(|id| state.service(id));
    let removed = task.removed_service.as_ref().map(|removed| removed.mode);
    let of_service = service.map(|s| s.endpoint.spec.mode);
    of_service.or(removed).unwrap_or_default()
}
