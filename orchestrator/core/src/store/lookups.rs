//! Questions about a state that are answered without a walk through all objects.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdMap;

use super::index::{self, Load, TakenAddresses};
use super::kinds::State;
use crate::base::ids::{CopyId, FileId, NetworkId, NodeId, ServiceId, TaskId};
use crate::objects::artifact::Digest;
use crate::objects::net::{Gateway, Protocol};
use crate::objects::repository::Location;
use crate::objects::token::{Scope, stack_of};
use crate::objects::{
    Artifact, ClaimKey, FileKind, HttpSettings, ImageRef, Network, Operation, Service, ServiceSpec,
    SleepGroup, SleepPhase, StoredFile, Task, Volume, VolumeClaim,
};

/// The lowest address in their order.
const LOWEST_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The objects whose ids begin with `prefix`; `first` is the lowest such id.
fn by_prefix<'a, K: Ord + AsRef<str>, T>(
    table: &'a OrdMap<K, Arc<T>>,
    first: Option<K>,
    prefix: &'a str,
) -> impl Iterator<Item = &'a Arc<T>> {
    let from = first.into_iter().flat_map(|first| table.range(first..));
    from.take_while(move |(id, _)| id.as_ref().starts_with(prefix))
        .map(|(_, object)| object)
}

impl State {
    /// The pushed image that a reference means, by its digest or else by its name.
    pub fn pushed_image(&self, reference: &ImageRef<'_>) -> Option<&Arc<Artifact>> {
        let id = match reference.digest {
            Some(digest) => digest.parse().ok()?,
            None => *index::of(&self.index.images, reference.tag_name()?, Digest::LOWEST).next()?,
        };
        self.artifact(&id)
            .filter(|artifact| artifact.platform.is_some())
    }

    /// The artifacts that a node is assigned to keep.
    pub fn artifacts_held_by(&self, node: &NodeId) -> impl Iterator<Item = &Arc<Artifact>> {
        index::of(&self.index.held, node.clone(), Digest::LOWEST).filter_map(|id| self.artifact(id))
    }

    /// The tracked volumes that a service mounts, by name.
    pub fn volumes_of(&self, service: &ServiceId) -> impl Iterator<Item = &Arc<Volume>> + use<'_> {
        index::of(&self.index.mounted, service.clone(), String::new())
            .filter_map(|name| self.volume(name))
    }

    /// The tracked volumes of which a node has a copy, by name.
    pub fn volumes_on(&self, node: &NodeId) -> impl Iterator<Item = &Arc<Volume>> + use<'_> {
        index::of(&self.index.copies, node.clone(), String::new())
            .filter_map(|name| self.volume(name))
    }

    /// The tasks that mount a local volume with this name, ended ones included.
    pub fn tasks_mounting(&self, name: &str) -> impl Iterator<Item = &Arc<Task>> + use<'_> {
        index::of(&self.index.mounting, name.to_owned(), TaskId::LOWEST)
            .filter_map(|id| self.task(id))
    }

    /// The claims on a volume, in key order.
    pub(crate) fn claims_on(
        &self,
        name: &str,
    ) -> impl Iterator<Item = &Arc<VolumeClaim>> + use<'_> {
        let lowest = ClaimKey {
            service: String::new(),
            slot: 0,
            volume: String::new(),
        };
        index::of(&self.index.claims, name.to_owned(), lowest).filter_map(|key| self.claim(key))
    }

    /// The operations that include a volume.
    pub(crate) fn operations_of(
        &self,
        name: &str,
    ) -> impl Iterator<Item = &Arc<Operation>> + use<'_> {
        index::of(&self.index.operations, name.to_owned(), CopyId::LOWEST)
            .filter_map(|id| self.operation(id))
    }

    /// The operations of which a node is the source or the worker.
    pub(crate) fn operations_on(
        &self,
        node: &NodeId,
    ) -> impl Iterator<Item = &Arc<Operation>> + use<'_> {
        index::of(&self.index.working, node.clone(), CopyId::LOWEST)
            .filter_map(|id| self.operation(id))
    }

    /// Whether a volume's record has this repository.
    pub(crate) fn has_used_repository(&self, location: Location) -> bool {
        index::of(&self.index.repositories, location, String::new())
            .next()
            .is_some()
    }

    /// The tracked volume with this name.
    pub fn volume_by_name(&self, name: &str) -> Option<&Arc<Volume>> {
        self.volumes.get(name)
    }

    /// The services of a sleep group, in id order.
    pub fn sleepers<'a>(&'a self, group: &str) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
        let ids = index::of(&self.index.sleepers, group.to_owned(), ServiceId::LOWEST);
        ids.filter_map(|id| self.service(id))
    }

    /// Their tasks.
    pub fn sleeper_tasks<'a>(
        &'a self,
        group: &str,
    ) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
        self.sleepers(group)
            .flat_map(|service| self.tasks_of(Some(&service.id)))
    }

    /// The task that has kept addresses for this one while their slot slept.
    pub(crate) fn address_keeper(&self, task: &Task) -> Option<&Arc<Task>> {
        let slot = (task.service()?.clone(), task.slot()?.clone());
        self.task(index::of(&self.index.keepers, slot, TaskId::LOWEST).next()?)
    }

    /// The name of each sleeping service's group.
    pub(crate) fn sleeper_groups(&self) -> impl Iterator<Item = &String> {
        self.index.sleepers.iter().map(|(group, _)| group)
    }

    /// A service's sleep group.
    pub(crate) fn sleep_group_of(&self, service: &Service) -> Option<&Arc<SleepGroup>> {
        self.sleep_group(&service.spec.sleep_group()?.to_owned())
    }

    /// The phase of a service's sleep group. Without one, it is awake.
    pub fn sleep_phase(&self, service: &Service) -> SleepPhase {
        let group = self.sleep_group_of(service);
        group.map(|group| group.phase).unwrap_or_default()
    }

    /// Whether a service has no tasks until its group wakes. Jobs end by themselves.
    pub fn is_asleep(&self, service: &Service) -> bool {
        self.sleep_phase(service).is_stopped() && !service.runs_once() && !service.is_off()
    }

    /// Why a sleeping service could not wake the last time that it was asked to.
    pub fn wake_refusal(&self, service: &Service) -> Option<&str> {
        let group = self.sleep_group_of(service)?;
        let is_refused = self.is_asleep(service) && group.phase != SleepPhase::Queued;
        group.setback.as_deref().filter(|_| is_refused)
    }

    /// The node labels that services name in `orch.endpoint.prefer`.
    pub(crate) fn locality_labels(&self) -> impl Iterator<Item = &String> {
        let pairs = &self.index.locality_labels;
        // Jumps from label to label, however many services name each.
        let before = |(label, _): &&(String, ServiceId)| {
            pairs
                .range(..(label.clone(), ServiceId::LOWEST))
                .next_back()
        };
        std::iter::successors(pairs.get_max(), before).map(|(label, _)| label)
    }

    /// The services whose ids begin with `prefix`.
    pub fn services_by_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Service>> {
        by_prefix(&self.services, ServiceId::lowest_with(prefix), prefix)
    }

    /// The tasks whose ids begin with `prefix`.
    pub fn tasks_by_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<Task>> {
        by_prefix(&self.tasks, TaskId::lowest_with(prefix), prefix)
    }

    /// The networks whose ids begin with `prefix`.
    pub fn networks_by_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Network>> {
        by_prefix(&self.networks, NetworkId::lowest_with(prefix), prefix)
    }

    /// The secrets and configs whose ids begin with `prefix`.
    pub fn files_by_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<StoredFile>> {
        by_prefix(&self.files, FileId::lowest_with(prefix), prefix)
    }

    /// The secret or config with this name.
    pub fn file_by_name(&self, kind: FileKind, name: &str) -> Option<&Arc<StoredFile>> {
        let key = (kind, name.to_owned());
        let mut named = index::of(&self.index.files, key, FileId::LOWEST);
        self.file(named.next()?)
    }

    /// The service with this name.
    pub fn service_by_name(&self, name: &str) -> Option<&Arc<Service>> {
        let mut named = index::of(&self.index.services, name.to_owned(), ServiceId::LOWEST);
        self.service(named.next()?)
    }

    /// Whether a caller with this scope sees the service with this name.
    pub fn is_service_in(&self, scope: &Scope, name: &str) -> bool {
        let stack = self
            .service_by_name(name)
            .and_then(|it| stack_of(&it.spec.labels));
        scope.has_stack(stack)
    }

    /// The network with this name.
    pub fn network_by_name(&self, name: &str) -> Option<&Arc<Network>> {
        let mut named = index::of(&self.index.networks, name.to_owned(), NetworkId::LOWEST);
        self.network(named.next()?)
    }

    /// The networks that a service's tasks are attached to, with its aliases there: those it names,
    /// or the ingress network. Tasks on their host's own network have none.
    pub fn networks_of<'a>(&'a self, spec: &'a ServiceSpec) -> Vec<(&'a NetworkId, &'a [String])> {
        let named = spec.networks();
        if !spec.needs_network() {
            return Vec::new();
        }
        if named.is_empty() {
            return Vec::from_iter(self.ingress().map(|ingress| (&ingress.id, &[][..])));
        }
        let named = named.iter();
        named.map(|n| (&n.target, n.aliases.as_slice())).collect()
    }

    /// The tasks of a service, which may be gone, in id order. `None` stands for the tasks that
    /// belong to no service.
    pub fn tasks_of(&self, service: Option<&ServiceId>) -> impl Iterator<Item = &Arc<Task>> {
        let owned = index::of(&self.index.owned, service.cloned(), TaskId::LOWEST);
        owned.filter_map(|id| self.task(id))
    }

    /// The volume claims of the service with this name, which may be gone, in a range of slots.
    pub fn claims_of<'a>(
        &'a self,
        service: &'a str,
        slots: RangeInclusive<u64>,
    ) -> impl Iterator<Item = &'a Arc<VolumeClaim>> {
        let first = ClaimKey {
            service: service.to_owned(),
            slot: *slots.start(),
            volume: String::new(),
        };
        let from = self.claims.range(first..).map(|(_, claim)| claim);
        from.take_while(move |claim| {
            claim.key.service == service && slots.contains(&claim.key.slot)
        })
    }

    /// The tasks of a node, in id order.
    pub fn tasks_on(&self, node: &NodeId) -> impl Iterator<Item = &Arc<Task>> {
        let placed = index::of(&self.index.placed, node.clone(), TaskId::LOWEST);
        placed.filter_map(|id| self.task(id))
    }

    /// The settings of HTTPS by host name, if any were made.
    pub fn http(&self) -> Option<&HttpSettings> {
        self.http_settings().next().map(AsRef::as_ref)
    }

    /// The network of the HTTP proxy, while that is enabled.
    pub fn proxy_network(&self) -> Option<&Arc<Network>> {
        self.network(self.http()?.network.as_ref()?)
    }

    /// Its gateway, with IPv4 if it has that.
    pub fn proxy_gateway(&self) -> Option<Gateway> {
        let network = self.proxy_network()?;
        let address = network.subnets.iter().map(|subnet| subnet.gateway).min()?;
        Some(Gateway {
            vni: network.vni,
            address,
        })
    }

    /// Whether the HTTP proxy follows `traefik.*` labels, or can after a rollback gave it a socket.
    pub fn follows_traefik_labels(&self) -> bool {
        let (Some(http), Some(network)) = (self.http(), self.proxy_network()) else {
            return false;
        };
        let mut proxies = self.services_in(Some(&network.id));
        http.traefik_labels
            || proxies.any(|proxy| proxy.spec.task.container.options().api_role.is_some())
    }

    /// The services with HTTP routes, in id order.
    pub fn routed_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.index.routed.iter().filter_map(|id| self.service(id))
    }

    /// Whether a port of the proxy's gateway leads to a service.
    pub(crate) fn is_gateway_port_taken(&self, port: u16) -> bool {
        index::of(&self.index.gateway_ports, port, ServiceId::LOWEST)
            .next()
            .is_some()
    }

    /// The services that publish this port, or want to, in id order.
    pub fn publishers(&self, protocol: Protocol, port: u16) -> impl Iterator<Item = &Arc<Service>> {
        let publishers = &self.index.publishers;
        let publishers = index::of(publishers, (protocol, port), ServiceId::LOWEST);
        publishers.filter_map(|id| self.service(id))
    }

    /// The number of ports that each service wants to publish, if it wants any.
    pub fn port_counts(&self) -> &OrdMap<ServiceId, usize> {
        &self.index.port_counts
    }

    /// The ports of a range that services publish or want to, in their order, each with its
    /// service.
    pub fn ports_in(
        &self,
        protocol: Protocol,
        range: RangeInclusive<u16>,
    ) -> impl Iterator<Item = (u16, &ServiceId)> {
        let (first, last) = range.into_inner();
        let publishers = &self.index.publishers;
        let from = publishers.range(((protocol, first), ServiceId::LOWEST)..);
        from.take_while(move |(port, _)| *port <= (protocol, last))
            .map(|((_, port), service)| (*port, service))
    }

    /// The ingress network, if there is one.
    pub fn ingress(&self) -> Option<&Arc<Network>> {
        self.network(self.index.ingress.get_min()?)
    }

    /// The services that name a network, in id order. `None` stands for those that name none.
    pub fn services_in(&self, network: Option<&NetworkId>) -> impl Iterator<Item = &Arc<Service>> {
        let members = index::of(&self.index.members, network.cloned(), ServiceId::LOWEST);
        members.filter_map(|id| self.service(id))
    }

    /// The tasks that have or had addresses in a network, which may be gone, in id order.
    pub fn tasks_in(&self, network: &NetworkId) -> impl Iterator<Item = &Arc<Task>> {
        let attached = index::of(&self.index.attached, network.clone(), TaskId::LOWEST);
        attached.filter_map(|id| self.task(id))
    }

    /// Whether a task has or had addresses in a network that is gone.
    pub fn has_tasks_in_removed_networks(&self) -> bool {
        self.index.has_tasks_in_removed_networks()
    }

    /// The services whose spec or previous spec has a secret or config, in id order.
    pub fn services_with(&self, file: &FileId) -> impl Iterator<Item = &Arc<Service>> {
        let services = index::of(&self.index.services_with, file.clone(), ServiceId::LOWEST);
        services.filter_map(|id| self.service(id))
    }

    /// The tasks that have a secret or config and have not ended, in id order.
    pub fn tasks_with(&self, file: &FileId) -> impl Iterator<Item = &Arc<Task>> {
        let tasks = index::of(&self.index.tasks_with, file.clone(), TaskId::LOWEST);
        tasks.filter_map(|id| self.task(id))
    }

    /// The secrets and configs that new content has replaced, in id order.
    pub fn replaced_files(&self) -> impl Iterator<Item = &FileId> {
        self.index.replaced.iter()
    }

    /// The service that runs the add-on swarm-cronjob, if there is one.
    pub fn cron_add_on(&self) -> Option<&Arc<Service>> {
        self.service(self.index.cron_add_ons.get_min()?)
    }

    /// The services that are to be rebalanced, in the order of their turns.
    pub fn rebalancing(&self) -> impl Iterator<Item = &Arc<Service>> {
        let ids = self.index.rebalancing.iter();
        ids.filter_map(|(_, id)| self.service(id))
    }

    /// The services among whose retired addresses this one is.
    pub fn retiring(
        &self,
        network: &NetworkId,
        address: IpAddr,
    ) -> impl Iterator<Item = &ServiceId> {
        let address = (network.clone(), address);
        index::of(&self.index.retired, address, ServiceId::LOWEST)
    }

    /// The service of each retired address of a network.
    pub fn retiring_in<'a>(
        &'a self,
        network: &'a NetworkId,
    ) -> impl Iterator<Item = &'a ServiceId> {
        let first = ((network.clone(), LOWEST_ADDRESS), ServiceId::LOWEST);
        let from = self.index.retired.range(first..);
        from.take_while(move |((id, _), _)| id == network)
            .map(|(_, service)| service)
    }

    /// The addresses that are taken: by gateways, by services, and by tasks that have not ended.
    pub fn taken_addresses(&self) -> &TakenAddresses {
        &self.index.addresses
    }

    /// The number of a node's tasks and their reservations.
    pub fn load(&self, node: &NodeId) -> Load {
        self.index.loads.get(node).copied().unwrap_or_default()
    }

    /// The tasks that use generic resources of their nodes, or have failed for lack of space there.
    pub fn notable_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.index.notable.iter().filter_map(|id| self.task(id))
    }
}
