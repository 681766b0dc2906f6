//! Look-ups that are derived from a state's tables. With them, a decision about one object need not
//! walk through all others.

use std::net::IpAddr;

use imbl::{OrdMap, OrdSet};

use crate::base::ids::{CopyId, FileId, NetworkId, NodeId, ServiceId, TaskId};
use crate::base::planted::{self, Fault};
use crate::objects::artifact::Digest;
use crate::objects::net::Protocol;
use crate::objects::repository::Location;
use crate::objects::schedule::is_add_on;
use crate::objects::token::stack_of;
use crate::objects::{
    Artifact, ClaimKey, FileKind, Network, Operation, Service, SlotId, StoredFile, Task, Volume,
    VolumeClaim,
};
use crate::tasks::task_state::DesiredState;

/// How many objects have an address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Holders {
    /// Gateways, auxiliary hosts, services, and tasks that have not ended or that sleep.
    pub all: u32,
    /// The tasks among them that are wanted.
    pub wanted_tasks: u32,
}

/// The tasks of services that occupy a node, summed up. The sums are wider than their parts, so
/// that they cannot overflow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of tasks that are wanted.
    pub tasks: u64,
    /// Billionths of a CPU that the tasks reserve, those that are being stopped included.
    pub nano_cpus: u128,
    /// Bytes of memory that these tasks reserve.
    pub memory_bytes: u128,
}

/// The addresses that are taken in each network.
pub type TakenAddresses = OrdMap<(NetworkId, IpAddr), Holders>;

/// Pairs of a key and an object that has it. They take less memory than a set for each key.
type Pairs<K, V> = OrdSet<(K, V)>;

/// The look-ups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Index {
    /// The tasks of each service. `None` stands for tasks that belong to no service.
    pub owned: Pairs<Option<ServiceId>, TaskId>,
    /// The tasks of each node.
    pub placed: Pairs<NodeId, TaskId>,
    /// The services, networks and files by their names.
    pub services: Pairs<String, ServiceId>,
    pub networks: Pairs<String, NetworkId>,
    pub files: Pairs<(FileKind, String), FileId>,
    /// The services that publish a port, or want to.
    pub publishers: Pairs<(Protocol, u16), ServiceId>,
    /// The number of ports that each service wants to publish, if it wants any.
    pub port_counts: OrdMap<ServiceId, usize>,
    /// The services by their retired addresses.
    pub retired: Pairs<(NetworkId, IpAddr), ServiceId>,
    /// The services with HTTP routes.
    pub routed: OrdSet<ServiceId>,
    /// The same, by their ports of the proxy's gateway.
    pub gateway_ports: Pairs<u16, ServiceId>,
    /// The services that run the add-on swarm-cronjob.
    pub cron_add_ons: OrdSet<ServiceId>,
    /// The services that are to be rebalanced, with whether they still wait for their turn.
    pub rebalancing: Pairs<bool, ServiceId>,
    /// The services by the node label whose value their clients prefer.
    pub locality_labels: Pairs<String, ServiceId>,
    pub addresses: TakenAddresses,
    /// The tasks that keep the addresses of sleeping slots.
    pub keepers: Pairs<(ServiceId, SlotId), TaskId>,
    /// The ingress network. Only a transaction that replaces it may have two for a moment.
    pub ingress: OrdSet<NetworkId>,
    /// The services by the networks that they name. `None` stands for those that name none.
    pub members: Pairs<Option<NetworkId>, ServiceId>,
    /// The tasks by the networks in which they have or had addresses.
    pub attached: Pairs<NetworkId, TaskId>,
    /// The ids of all networks.
    existing: OrdSet<NetworkId>,
    /// The networks that are gone, and still are in `attached`.
    removed: OrdSet<NetworkId>,
    /// The services by the files in their spec or their previous one.
    pub services_with: Pairs<FileId, ServiceId>,
    /// The tasks that have not ended, by their files.
    pub tasks_with: Pairs<FileId, TaskId>,
    /// The files that new content has replaced.
    pub replaced: OrdSet<FileId>,
    /// Nodes without load are left out.
    pub loads: OrdMap<NodeId, Load>,
    /// The tasks that use generic resources, or have failed for lack of space.
    pub notable: OrdSet<TaskId>,
    /// The services by their placement groups.
    pub groups: Pairs<String, ServiceId>,
    /// The sidecars by the names of their owners.
    pub sidecars: Pairs<String, ServiceId>,
    /// The same for tasks that have not ended.
    pub joining: Pairs<String, TaskId>,
    /// The services by their sleep groups.
    pub sleepers: Pairs<String, ServiceId>,
    /// The services, networks and files by their stacks.
    pub stack_services: Pairs<String, ServiceId>,
    pub stack_networks: Pairs<String, NetworkId>,
    pub stack_files: Pairs<String, FileId>,
    /// The images by their names.
    pub images: Pairs<String, Digest>,
    /// The artifacts by their holders.
    pub held: Pairs<NodeId, Digest>,
    /// The tracked volumes by the services that mount them.
    pub mounted: Pairs<ServiceId, String>,
    /// The tracked volumes by the nodes that have a copy.
    pub copies: Pairs<NodeId, String>,
    /// The tracked volumes by the repositories that they have used.
    pub repositories: Pairs<Location, String>,
    /// The tasks, claims and operations by the names of their volumes.
    pub mounting: Pairs<String, TaskId>,
    pub claims: Pairs<String, ClaimKey>,
    pub operations: Pairs<String, CopyId>,
    /// The operations by their sources and workers.
    pub working: Pairs<NodeId, CopyId>,
}

/// The objects that have a key; `first` is the lowest id.
pub(super) fn of<'a, K: Ord + Clone, V: Ord>(
    pairs: &'a Pairs<K, V>,
    key: K,
    first: V,
) -> impl Iterator<Item = &'a V> + use<'a, K, V> {
    let own = key.clone();
    let from = pairs.range((key, first)..);
    from.take_while(move |(key, _)| *key == own)
        .map(|(_, object)| object)
}

impl Index {
    /// Follows a task that was added, replaced or removed.
    pub fn task(&mut self, old: Option<&Task>, new: Option<&Task>) {
        let change = (old, new);
        follow(&mut self.owned, change, |task| {
            [(task.service().cloned(), task.id.clone())]
        });
        follow(&mut self.placed, change, |task| {
            Some((task.node.clone()?, task.id.clone()))
        });
        follow(&mut self.tasks_with, change, |task| {
            let mounts = task.spec.container.files.iter();
            let mounts = mounts.filter(|_| !task.status.state.is_terminal());
            mounts.map(|mount| (mount.file.clone(), task.id.clone()))
        });
        follow(&mut self.mounting, change, |task| {
            task.volume_mounts()
                .map(|(name, _)| (name, task.id.clone()))
        });
        follow(&mut self.joining, change, |task| {
            let joins = task.spec.namespaces().joins();
            let joins = joins.filter(|_| !task.status.state.is_terminal());
            joins.map(|(_, owner)| (owner.clone(), task.id.clone()))
        });
        follow(&mut self.notable, change, |task| {
            let claims = task.occupies_node() && !task.claimed.0.is_empty();
            (claims || task.has_lacked_space()).then(|| task.id.clone())
        });
        follow(&mut self.keepers, change, |task| {
            let keeps = task.keeps_addresses && task.desired != DesiredState::Remove;
            let slot = task.service().zip(task.slot()).filter(|_| keeps);
            slot.map(|(service, slot)| ((service.clone(), slot.clone()), task.id.clone()))
        });
        let is_moved = follow(&mut self.attached, change, |task| {
            let attachments = task.attachments.iter();
            attachments.map(|attachment| (attachment.network.clone(), task.id.clone()))
        });
        let versions = old.into_iter().chain(new).filter(|_| is_moved);
        for attachment in versions.flat_map(|task| &task.attachments) {
            self.check_removed(&attachment.network);
        }
        self.move_load(old.and_then(load), new.and_then(load));
        let held = |task: Option<&Task>| task.map(held_by_task).unwrap_or_default();
        self.hold(held(old), held(new));
    }

    /// Follows a service that was added, replaced or removed.
    pub fn service(&mut self, old: Option<&Service>, new: Option<&Service>) {
        let change = (old, new);
        follow(&mut self.services, change, |service| {
            [(service.spec.name.clone(), service.id.clone())]
        });
        follow(&mut self.members, change, |service| {
            let named = service.spec.networks();
            let targets = named.iter().map(|network| Some(network.target.clone()));
            let networks = targets.chain(named.is_empty().then_some(None));
            networks.map(|network| (network, service.id.clone()))
        });
        follow(&mut self.services_with, change, |service| {
            let specs = service.previous_spec.as_deref().into_iter();
            let specs = specs.chain([&service.spec]);
            let mounts = specs.flat_map(|spec| &spec.task.container.files);
            mounts.map(|mount| (mount.file.clone(), service.id.clone()))
        });
        follow(&mut self.publishers, change, |service| {
            published(service).map(|port| (port, service.id.clone()))
        });
        follow(&mut self.retired, change, |service| {
            let retired = service.endpoint.retired.iter();
            retired.map(|r| ((r.network.clone(), r.address), service.id.clone()))
        });
        follow(&mut self.routed, change, |service| {
            (!service.spec.options().http.is_empty()).then(|| service.id.clone())
        });
        follow(&mut self.gateway_ports, change, |service| {
            let ports = service.endpoint.routes.values();
            ports.map(|port| (*port, service.id.clone()))
        });
        follow(&mut self.cron_add_ons, change, |service| {
            (is_add_on(&service.spec) && !service.is_stopped).then(|| service.id.clone())
        });
        follow(&mut self.rebalancing, change, |service| {
            let balance = service.balance.as_ref().filter(|of| of.is_active());
            balance.map(|balance| (balance.moving.is_none(), service.id.clone()))
        });
        follow(&mut self.locality_labels, change, |service| {
            Some((
                service.spec.options().locality_label()?.clone(),
                service.id.clone(),
            ))
        });
        follow(&mut self.sleepers, change, |service| {
            Some((service.spec.sleep_group()?.to_owned(), service.id.clone()))
        });
        follow(&mut self.stack_services, change, |service| {
            Some((
                stack_of(&service.spec.labels)?.to_owned(),
                service.id.clone(),
            ))
        });
        self.groups(old, new);
        self.endpoint(old, new);
    }

    /// Follows what keeps a service on one node with others.
    fn groups(&mut self, old: Option<&Service>, new: Option<&Service>) {
        follow(&mut self.groups, (old, new), |service| {
            Some((service.spec.options().group.clone()?, service.id.clone()))
        });
        follow(&mut self.sidecars, (old, new), |service| {
            let joins = service.spec.task.namespaces().joins();
            joins.map(|(_, owner)| (owner.clone(), service.id.clone()))
        });
    }

    /// Follows the ports and the virtual IPs of a service.
    fn endpoint(&mut self, old: Option<&Service>, new: Option<&Service>) {
        let ports = |service: Option<&Service>| service.map_or(0, |s| s.spec.endpoint.ports.len());
        if let Some(service) = new.or(old).filter(|_| ports(old) != ports(new)) {
            match ports(new) {
                0 => self.port_counts.remove(&service.id),
                wanted => self.port_counts.insert(service.id.clone(), wanted),
            };
        }
        let held = |service: Option<&Service>| {
            let vips = service
                .into_iter()
                .flat_map(|service| &service.endpoint.vips);
            let addresses = vips.map(|vip| (vip.network.clone(), vip.address.addr(), false));
            addresses.collect()
        };
        self.hold(held(old), held(new));
    }

    /// Follows a network that was added, replaced or removed.
    pub fn network(&mut self, old: Option<&Network>, new: Option<&Network>) {
        let change = (old, new);
        follow(&mut self.networks, change, |network| {
            [(network.spec.name.clone(), network.id.clone())]
        });
        follow(&mut self.stack_networks, change, |network| {
            Some((
                stack_of(&network.spec.labels)?.to_owned(),
                network.id.clone(),
            ))
        });
        follow(&mut self.ingress, change, |network| {
            network.spec.ingress.then(|| network.id.clone())
        });
        if follow(&mut self.existing, change, |network| [network.id.clone()])
            && let Some(network) = new.or(old)
        {
            self.check_removed(&network.id);
        }
        let held = |network: Option<&Network>| {
            let network = network.into_iter();
            let own = network.flat_map(|network| {
                let gateways = network.subnets.iter().map(|subnet| subnet.gateway);
                let addresses = gateways.chain(network.spec.auxiliary_addresses());
                addresses.map(|address| (network.id.clone(), address, false))
            });
            own.collect()
        };
        self.hold(held(old), held(new));
    }

    /// Follows a secret or config that was added, replaced or removed.
    pub fn file(&mut self, old: Option<&StoredFile>, new: Option<&StoredFile>) {
        follow(&mut self.files, (old, new), |file| {
            [((file.kind, file.spec.name.clone()), file.id.clone())]
        });
        follow(&mut self.stack_files, (old, new), |file| {
            Some((stack_of(&file.spec.labels)?.to_owned(), file.id.clone()))
        });
        follow(&mut self.replaced, (old, new), |file| {
            file.is_replaced.then(|| file.id.clone())
        });
    }

    /// Follows an artifact that was added, replaced or removed.
    pub fn artifact(&mut self, old: Option<&Artifact>, new: Option<&Artifact>) {
        follow(&mut self.images, (old, new), |artifact| {
            artifact
                .names
                .iter()
                .map(|name| (name.clone(), artifact.id))
        });
        follow(&mut self.held, (old, new), |artifact| {
            artifact
                .holders
                .keys()
                .map(|node| (node.clone(), artifact.id))
        });
    }

    /// Follows a volume that was added, replaced or removed.
    pub fn volume(&mut self, old: Option<&Volume>, new: Option<&Volume>) {
        follow(&mut self.mounted, (old, new), |volume| {
            let users = volume.users.iter();
            users.map(|user| (user.service.clone(), volume.name.clone()))
        });
        follow(&mut self.copies, (old, new), |volume| {
            let nodes = volume.nodes();
            nodes.map(|node| (node.clone(), volume.name.clone()))
        });
        follow(&mut self.repositories, (old, new), |volume| {
            let locations = volume.backups.locations.iter();
            locations.map(|location| (*location, volume.name.clone()))
        });
    }

    /// Follows a claim that was added, replaced or removed.
    pub fn claim(&mut self, old: Option<&VolumeClaim>, new: Option<&VolumeClaim>) {
        follow(&mut self.claims, (old, new), |claim| {
            [(claim.key.volume.clone(), claim.key.clone())]
        });
    }

    /// Follows an operation that was added, replaced or removed.
    pub fn operation(&mut self, old: Option<&Operation>, new: Option<&Operation>) {
        follow(&mut self.operations, (old, new), |operation| {
            let names = operation.subjects().into_iter();
            names.map(|name| (name.clone(), operation.id.clone()))
        });
        follow(&mut self.working, (old, new), |operation| {
            let nodes = operation.nodes();
            nodes.map(|node| (node.clone(), operation.id.clone()))
        });
    }

    /// Whether a task has or had addresses in a network that is gone.
    pub fn has_tasks_in_removed_networks(&self) -> bool {
        !self.removed.is_empty()
    }

    fn check_removed(&mut self, network: &NetworkId) {
        let mut tasks = of(&self.attached, network.clone(), TaskId::LOWEST);
        if !self.existing.contains(network) && tasks.next().is_some() {
            self.removed.insert(network.clone());
        } else {
            self.removed.remove(network);
        }
    }

    fn move_load(&mut self, old: Option<(&NodeId, Load)>, new: Option<(&NodeId, Load)>) {
        if old == new {
            return;
        }
        if let Some((node, added)) = new {
            let load = self.loads.entry(node.clone()).or_default();
            load.tasks += added.tasks;
            load.nano_cpus += added.nano_cpus;
            load.memory_bytes += added.memory_bytes;
        }
        if let Some((node, removed)) = old
            && let Some(load) = self.loads.get_mut(node)
        {
            load.tasks -= removed.tasks;
            load.nano_cpus -= removed.nano_cpus;
            load.memory_bytes -= removed.memory_bytes;
            if *load == Load::default() {
                self.loads.remove(node);
            }
        }
    }

    fn hold(&mut self, old: Vec<Held>, new: Vec<Held>) {
        if old == new {
            return;
        }
        for (network, address, is_wanted_task) in new {
            let holders = self.addresses.entry((network, address)).or_default();
            holders.all += 1;
            holders.wanted_tasks += u32::from(is_wanted_task);
        }
        for (network, address, is_wanted_task) in old {
            let key = (network, address);
            let Some(holders) = self.addresses.get_mut(&key) else {
                continue;
            };
            holders.all = holders.all.saturating_sub(1);
            holders.wanted_tasks -= u32::from(is_wanted_task).min(holders.wanted_tasks);
            if holders.all == 0 {
                self.addresses.remove(&key);
            }
        }
    }
}

/// An address that an object has, and whether the object is a wanted task.
type Held = (NetworkId, IpAddr, bool);

fn held_by_task(task: &Task) -> Vec<Held> {
    let is_reused = planted::is(Fault::ReuseAddress) && !task.is_wanted();
    if !task.takes_addresses() || is_reused {
        return Vec::new();
    }
    let attachments = task.attachments.iter();
    let held = attachments.flat_map(|attachment| {
        let addresses = attachment.addresses.iter();
        addresses.map(|address| (attachment.network.clone(), address.addr(), task.is_wanted()))
    });
    held.collect()
}

fn published(service: &Service) -> impl Iterator<Item = (Protocol, u16)> {
    let ports = service.spec.endpoint.ports.iter();
    let ports = ports.chain(&service.endpoint.ports);
    ports.filter_map(|port| Some((port.protocol, port.published?)))
}

/// A task's node and the task's part of the load there; `None` if it has no part.
fn load(task: &Task) -> Option<(&NodeId, Load)> {
    let reservations = &task.spec.resources.reservations;
    let load = Load {
        tasks: task.is_wanted().into(),
        nano_cpus: reservations.nano_cpus.into(),
        memory_bytes: reservations.memory_bytes.into(),
    };
    let counts = task.service().is_some() && task.occupies_node() && load != Load::default();
    counts.then_some((task.node.as_ref()?, load))
}

/// Replaces the entries that the old version of an object has in a set by those of the new one.
/// Returns whether they differ.
fn follow<'a, T, E: Ord + Clone, I: IntoIterator<Item = E>>(
    set: &mut OrdSet<E>,
    (old, new): (Option<&'a T>, Option<&'a T>),
    entries: impl Fn(&'a T) -> I,
) -> bool {
    let all = |object: Option<&'a T>| object.into_iter().flat_map(&entries);
    let differs = !all(old).eq(all(new));
    if differs {
        for entry in all(old) {
            set.remove(&entry);
        }
        set.extend(all(new));
    }
    differs
}
