//! The names by which containers find each other, and the names of their addresses.
//!
//! They are the same as from Docker's own name server (libnetwork's `addSvcRecords`): a service and
//! its aliases, `tasks.` with each of these, and the names of each container.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::IpAddr;
use std::sync::Arc;

use super::{View, is_on_living_node};
use crate::base::ids::NetworkId;
use crate::networking::network::{Frontend, Vni, reverse_name};
use crate::objects::service::EndpointMode;
use crate::objects::task::{SlotId, TaskOwner};
use crate::objects::token::stack_of;
use crate::objects::{Labels, Service, ServiceSpec, Task};
use crate::tasks::task_state::TaskState;
use crate::validate::is_dns_name;

/// Digits of a container's id that Docker shows.
const SHORT_ID: usize = 12;

type Names = BTreeMap<(Vni, String), BTreeSet<IpAddr>>;

/// Whose queries a set of names answers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    Everyone,
    OwnProject,
}

impl View<'_> {
    /// A service has DNS names in the networks of its spec. A service without networks there has
    /// none, as in Swarm: its tasks do not look for each other.
    pub(super) fn add_service_names(
        &mut self,
        service: &Service,
        serving: &[&Arc<Task>],
        backends: &[&Arc<Task>],
        audience: Audience,
    ) {
        for config in service.spec.networks() {
            let (network, aliases) = (&config.target, &config.aliases);
            let Some(vni) = self.vni(network) else {
                continue;
            };
            let of_tasks: BTreeSet<IpAddr> = serving
                .iter()
                .flat_map(|t| t.addresses_in(network))
                .collect();
            let of_service = match service.endpoint.spec.mode {
                EndpointMode::DnsRoundRobin => backends
                    .iter()
                    .flat_map(|task| task.addresses_in(network))
                    .collect(),
                EndpointMode::Vip => virtual_addresses(service, network),
            };
            let has_aliases = !self.yields_aliases(&service.spec, vni);
            let aliases = aliases
                .iter()
                .filter(|alias| has_aliases && !is_name_of_first_replica(service, alias));
            for name in iter::once(&service.spec.name).chain(aliases) {
                if audience == Audience::Everyone
                    && self.is_withheld(&service.spec.labels, vni, name)
                {
                    continue;
                }
                // Until the service serves, clients reach the one that it replaces in a Swarm.
                let replaced = (vni, name.to_lowercase());
                if of_tasks.is_empty() && self.out.swarm_names.contains_key(&replaced) {
                    continue;
                }
                self.add_name(vni, name, &of_service);
                self.add_name(vni, &format!("tasks.{name}"), &of_tasks);
            }
        }
    }

    /// A project switches its service off with `replicas: 0` to use a namesake on a shared network.
    /// As under Compose, the service then has no aliases on the project's own networks.
    pub(super) fn yields_aliases(&self, spec: &ServiceSpec, vni: Vni) -> bool {
        if spec.replicas() != Some(0) || !spec.is_of_project() {
            return false;
        }
        let project = stack_of(&spec.labels).unwrap_or_default();
        let mut own = self.state.stack_networks(project);
        own.any(|network| network.vni == vni)
    }

    /// A copy has the aliases and host names of its source. So on a network that it shares, others
    /// find it only by the names that contain its own project's.
    fn is_withheld(&self, labels: &Labels, vni: Vni, name: &str) -> bool {
        let stack = stack_of(labels).and_then(|stack| self.state.stack_by_name(stack));
        let Some(copy) = stack.filter(|stack| stack.record.branch.is_some()) else {
            return false;
        };
        let mut own = self.state.stack_networks(&copy.name);
        let is_of_source = copy.record.branch.iter().any(|branch| {
            let source = &branch.source.stack;
            source.contains(&copy.name) && (name == source || has_word(name, source))
        });
        !own.any(|network| network.vni == vni) && (is_of_source || !has_word(name, &copy.name))
    }

    /// The names that a service has if it serves, in lower case.
    pub(super) fn names_of_service(&self, spec: &ServiceSpec) -> Vec<(Vni, String)> {
        let mut names = Vec::new();
        for config in spec.networks() {
            let Some(vni) = self.vni(&config.target) else {
                continue;
            };
            for name in iter::once(&spec.name).chain(&config.aliases) {
                let name = name.to_lowercase();
                names.push((vni, format!("tasks.{name}")));
                names.push((vni, name));
            }
        }
        names
    }

    /// The names of a Docker Swarm's containers and of their services there.
    pub(super) fn add_swarm_names(&mut self) {
        for task in self.tasks.clone().into_iter().filter(|t| t.is_of_swarm()) {
            if !is_on_living_node(task, self.state) {
                continue;
            }
            for (vni, names, addresses) in self.own_names(task) {
                for name in names {
                    let known = self.out.swarm_names.entry((vni, name.to_lowercase()));
                    known.or_default().extend(addresses.clone());
                }
            }
        }
    }

    /// The names of containers. They never replace the name of a service, and a starting task does
    /// not take the name of one that serves, in a Swarm either. Unlike in Swarm, a task has its
    /// names as soon as it starts: members of a cluster must find each other before they are
    /// healthy, and often become healthy only then.
    pub(super) fn add_container_names(&mut self) {
        let (mut serving, mut starting) = (Names::new(), Names::new());
        let has_started = TaskState::Starting..=TaskState::Running;
        for task in self.tasks.iter().filter(|task| !task.is_of_swarm()) {
            let is_alive = task.is_wanted() && is_on_living_node(task, self.state);
            let names = if task.service().is_none() || is_alive && task.is_serving() {
                &mut serving
            } else if is_alive && has_started.contains(&task.status.state) {
                &mut starting
            } else {
                continue;
            };
            let service = task.service().and_then(|id| self.state.service(id));
            let id = task.status.container.as_ref().map_or("", |it| &it.id);
            for (vni, mut own, addresses) in self.own_names(task) {
                own.retain(|name| {
                    (name.len() == SHORT_ID && id.starts_with(name.as_str()))
                        || service.is_none_or(|it| !self.is_withheld(&it.spec.labels, vni, name))
                });
                for name in own.into_iter().filter(|name| is_dns_name(name)) {
                    let known = names.entry((vni, name.to_lowercase())).or_default();
                    known.extend(addresses.clone());
                }
            }
        }
        starting.retain(|name, _| !self.out.swarm_names.contains_key(name));
        for (name, addresses) in serving.into_iter().chain(starting) {
            self.out.names.entry(name).or_insert(addresses);
        }
    }

    /// The names of a task's container and its addresses, in each network where it has names.
    pub(super) fn own_names(&self, task: &Task) -> Vec<(Vni, Vec<String>, Vec<IpAddr>)> {
        let service = task.service().and_then(|id| self.state.service(id));
        let named = service.map(|service| service.spec.networks());
        let is_named = |network: &NetworkId| {
            named.is_none_or(|named| named.iter().any(|config| config.target == *network))
        };
        let attachments = task.attachments.iter().filter(|a| is_named(&a.network));
        let named = attachments.filter_map(|attachment| {
            let names = match &task.owner {
                TaskOwner::Attachment { .. } => attachment.aliases.clone(),
                TaskOwner::Service { name, slot, .. } => names_of_task(task, name, slot),
            };
            let addresses = task.addresses_of(attachment).collect();
            Some((self.vni(&attachment.network)?, names, addresses))
        });
        named.collect()
    }

    /// Adds a name. It is known even without addresses, so that no outside server is asked for it
    /// while its service has no task.
    fn add_name(&mut self, vni: Vni, name: &str, addresses: &BTreeSet<IpAddr>) {
        let entry = self
            .out
            .names
            .entry((vni, name.to_lowercase()))
            .or_default();
        entry.extend(addresses);
    }

    /// The names of the cluster's addresses. Outside servers do not know them and are never asked,
    /// not even for an address without a name: `ping` looks one up for each reply, and a slow
    /// resolver would slow it down.
    pub(super) fn add_reverse_names(&mut self) {
        for (vni, network) in &self.out.networks {
            for subnet in &network.subnets {
                let gateway = (*vni, reverse_name(subnet.gateway));
                self.out.reverse_names.insert(gateway, String::new());
            }
        }
        for (frontend, pool) in &self.out.frontends {
            if let Frontend::Vip { vni, address } = frontend {
                let address = (*vni, reverse_name(*address));
                self.out.reverse_names.insert(address, pool.service.clone());
            }
        }
        for task in self.tasks.iter().filter(|t| t.holds_addresses()) {
            for (vni, address) in self.addresses(task) {
                let routed = self.routed.get(&(vni, address));
                if routed.is_none_or(|routed| routed.id != task.id) {
                    continue;
                }
                let name = match &task.owner {
                    TaskOwner::Service { name, slot, .. } => full_name(task, name, slot),
                    TaskOwner::Attachment { .. } => {
                        let names = task.attachments.first().map(|a| &a.aliases);
                        let container = names.and_then(|names| names.first());
                        container.cloned().unwrap_or_default()
                    }
                };
                let address = (vni, reverse_name(address));
                self.out.reverse_names.insert(address, name);
            }
        }
    }
}

/// Whether `word` is a proper part of a name, between its ends or separators.
fn has_word(name: &str, word: &str) -> bool {
    let is_letter = |letter: char| letter.is_ascii_alphanumeric();
    name.len() > word.len()
        && name.match_indices(word).any(|(at, _)| {
            !name[..at].ends_with(is_letter) && !name[at + word.len()..].starts_with(is_letter)
        })
}

/// Such an alias leads to the first of several replicas. With a single one, it keeps the virtual
/// IP, which outlives the task: proxies resolve a name only once.
fn is_name_of_first_replica(service: &Service, alias: &str) -> bool {
    let first = service.spec.task.container.options().name_of_replica(1);
    service.spec.replicas().is_some_and(|replicas| replicas > 1) && first.as_deref() == Some(alias)
}

fn virtual_addresses(service: &Service, network: &NetworkId) -> BTreeSet<IpAddr> {
    let has_ipv6 = service.spec.task.has_ipv6(network);
    let vips = service.endpoint.vips.iter();
    let here = vips.filter(|vip| vip.network == *network);
    let addresses = here.map(|vip| vip.address.addr());
    addresses
        .filter(|address| has_ipv6 || address.is_ipv4())
        .collect()
}

/// The container's id and host name, in the states in which the task's names depend on them.
pub fn container_of(task: &Task) -> Option<(&str, &str)> {
    let state = task.status.state;
    let container = task.status.container.as_ref();
    let is_named = state == TaskState::Starting || state == TaskState::Running;
    let container = container.filter(|_| is_named)?;
    Some((&container.id, &container.hostname))
}

/// The task's place in its service, its container's name, the short form of the container's id,
/// and the host name that the container has.
fn names_of_task(task: &Task, service: &str, slot: &SlotId) -> Vec<String> {
    let mut names = vec![format!("{service}.{slot}"), full_name(task, service, slot)];
    if let SlotId::Number(number) = slot {
        names.extend(task.spec.container.options().name_of_replica(*number));
    }
    if let Some(container) = &task.status.container {
        names.push(container.id.chars().take(SHORT_ID).collect());
        names.push(container.hostname.clone());
    }
    names
}

fn full_name(task: &Task, service: &str, slot: &SlotId) -> String {
    format!("{service}.{slot}.{}", task.id)
}
