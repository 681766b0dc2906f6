//! Tests that following single entries leads to the same maps as comparing everything.

use orch_core::base::difference::Differ as _;
use orch_core::base::ids::NetworkId;
use orch_core::networking::network::{
    self, Backend, Frontend, OverlayNetwork, Pool, Protocol, Subnet, Vni,
};
use orch_ebpf_common::{EndpointKey, FrontendKey};
use proptest::prelude::*;

use super::*;
use crate::devices::Paths;
use crate::maps::diff::repairs;
use crate::sandbox::{Cookies, NamespaceNumbers};
use crate::wireguard::plan::Entries;

const VNI: Vni = Vni(4096);
/// Last byte of the address of the host that has the maps.
const OWN: u8 = 1;
/// The same for a host that is lost.
const LOST: u8 = 3;

fn host(last: u8) -> IpAddr {
    [192, 0, 2, last].into()
}

fn overlay(last: u8) -> IpAddr {
    [10, 0, 10, last].into()
}

fn published(address: IpAddr, port: u16) -> Frontend {
    Frontend::Published {
        protocol: Protocol::Tcp,
        port,
        address,
    }
}

/// A small cluster, from which a desired state follows.
#[derive(Debug, Default)]
struct Cluster {
    /// Hosts and services of the tasks.
    tasks: BTreeMap<u8, (u8, u8)>,
    services: BTreeMap<u8, Service>,
    /// Part of the network's name.
    name: u8,
    /// Further networks, and a part of their ranges.
    networks: BTreeMap<u8, u8>,
}

#[derive(Debug, Clone)]
struct Service {
    /// The address on which its port is published, if it is.
    address: Option<IpAddr>,
    affinity: Option<u32>,
    /// Ranges of clients that it refuses.
    denied: BTreeSet<u8>,
}

#[derive(Debug, Clone)]
enum Happening {
    Task(u8, Option<(u8, u8)>),
    Service(u8, Option<Service>),
    Rename(u8),
    Network(u8, Option<u8>),
}

fn happening() -> impl Strategy<Value = Happening> {
    let task = prop::option::of((OWN..=LOST, 0..4_u8));
    let addresses = [[0; 4].into(), "::".parse().unwrap(), host(OWN), host(2)];
    let service = (
        prop::option::of(prop::sample::select(addresses.to_vec())),
        prop::option::of(1..3_u32),
        prop::collection::btree_set(0..3_u8, 0..3),
    );
    let service = service.prop_map(|(address, affinity, denied)| Service {
        address,
        affinity,
        denied,
    });
    prop_oneof![
        10 => (2..8_u8, task).prop_map(|(task, state)| Happening::Task(task, state)),
        10 => (0..4_u8, prop::option::of(service))
            .prop_map(|(service, state)| Happening::Service(service, state)),
        1 => (0..2_u8).prop_map(Happening::Rename),
        3 => (0..3_u8, prop::option::of(9..12_u8))
            .prop_map(|(network, range)| Happening::Network(network, range)),
    ]
}

/// Adds or replaces an entry, or removes it.
fn put<V>(map: &mut BTreeMap<u8, V>, key: u8, value: Option<V>) {
    map.remove(&key);
    map.extend(value.map(|value| (key, value)));
}

impl Cluster {
    fn follow(&mut self, happening: Happening) {
        match happening {
            Happening::Task(task, state) => put(&mut self.tasks, task, state),
            Happening::Service(service, state) => put(&mut self.services, service, state),
            Happening::Rename(name) => self.name = name,
            Happening::Network(network, range) => put(&mut self.networks, network, range),
        }
    }

    fn desired(&self, version: u64) -> DesiredNetwork {
        let mut desired = DesiredNetwork {
            version,
            ..DesiredNetwork::default()
        };
        desired.networks.insert(VNI, overlay_network(self.name, 10));
        for (network, range) in &self.networks {
            let vni = Vni(VNI.0 - 1 + 2 * u32::from(*network));
            desired
                .networks
                .insert(vni, overlay_network(*network, *range));
        }
        for (task, (node, service)) in &self.tasks {
            let address = overlay(*task);
            desired.endpoints.insert((VNI, address), host(*node));
            let project = project_of(*service).map(|project| ((VNI, address), project));
            desired.task_projects.extend(project);
            let reverse = (VNI, network::reverse_name(address));
            desired
                .reverse_names
                .insert(reverse, format!("{service}.{task}"));
        }
        for (number, service) in &self.services {
            let pool = self.pool(*number, service);
            let addresses = pool.backends.iter().map(|backend| backend.address);
            let name = (VNI, format!("service{number}"));
            desired.names.insert(name, addresses.collect());
            let address = overlay(100 + number);
            // One service has the alias only in its project.
            let alias = (VNI, "api".to_owned());
            if *number != 2 {
                let addresses = desired.names.entry(alias.clone()).or_default();
                addresses.insert(address);
            }
            if let Some(project) = project_of(*number) {
                let names = desired.project_names.entry(project).or_default();
                names.entry(alias).or_default().insert(address);
            }
            let vip = Frontend::Vip { vni: VNI, address };
            let port = service
                .address
                .map(|address| published(address, 8000 + u16::from(*number)));
            for frontend in port.into_iter().chain([vip]) {
                desired.frontends.insert(frontend, pool.clone());
            }
        }
        desired
    }

    fn pool(&self, number: u8, service: &Service) -> Pool {
        let tasks = self.tasks.iter();
        let serving = tasks.filter(|(_, (node, of))| *of == number && *node != LOST);
        let mut pool = Pool {
            // Two frontends can have the same service.
            service: format!("service{}", number / 2),
            affinity: service.affinity,
            prefer: (number == 0).then_some(network::Locality::Node),
            ..Pool::default()
        };
        pool.backends = serving
            .map(|(task, _)| Backend {
                vni: VNI,
                address: overlay(*task),
                port: Some(80),
            })
            .collect();
        let ranges = service.denied.iter();
        pool.sources.deny = ranges
            .map(|range| format!("198.51.{range}.0/24").parse().unwrap())
            .collect();
        pool
    }
}

/// Each service but the last is a project.
fn project_of(service: u8) -> Option<String> {
    (service < 3).then(|| format!("project{service}"))
}

/// The third byte of its range is `range`.
fn overlay_network(name: u8, range: u8) -> OverlayNetwork {
    OverlayNetwork {
        id: NetworkId::from_random(1),
        name: format!("network{name}"),
        subnets: vec![Subnet {
            range: format!("10.0.{range}.0/24").parse().unwrap(),
            gateway: [10, 0, range, 1].into(),
        }],
        internal: false,
        gateway_is_host: false,
        encryption: Default::default(),
    }
}

/// Maps, and what is needed to change them.
#[derive(Default)]
struct Plane {
    held: Tables,
    numbers: ServiceNumbers,
}

impl Plane {
    /// Brings the maps to `now`. With `before`, only what differs from that is compared, if
    /// possible.
    fn apply(&mut self, before: Option<&DesiredNetwork>, now: &DesiredNetwork, host: &Host) {
        self.numbers.follow(now, &self.held.frontends);
        let changed = before.and_then(|before| ChangedEntries::between(before, now, host.outside));
        let operations = match changed {
            Some(changed) => changed.operations(&self.held, now, host, &self.numbers),
            None => None,
        };
        let operations =
            operations.unwrap_or_else(|| diff(&self.held, &Wanted::new(now, host, &self.numbers)));
        for operation in operations {
            let before = served(&self.held);
            self.held.record(&operation);
            let is_swap = matches!(operation, Operation::Frontend(_));
            assert!(is_swap || served(&self.held) == before, "{operation:?}");
        }
    }
}

/// The backends of every frontend. The maps must have everything that the programs need to send
/// packets there.
fn served(tables: &Tables) -> Vec<(FrontendKey, Vec<orch_ebpf_common::Backend>)> {
    let served = tables.frontends.iter().map(|(frontend, value)| {
        let (frontend, generation) = (*frontend, value.generation);
        let slots = (0..value.count).map(|slot| {
            let backend = tables.backends[&BackendKey {
                frontend,
                generation,
                slot,
            }];
            assert!(tables.members[&MemberKey { frontend, backend }] >= generation);
            let (vni, address) = (backend.vni, backend.address);
            let endpoint = EndpointKey { vni, address };
            assert!(tables.endpoints.contains_key(&endpoint), "{endpoint:?}");
            backend
        });
        let table = MaglevKey {
            frontend,
            generation,
        };
        let needs_table = value.count > 0 && value.flags & orch_ebpf_common::Frontend::MAGLEV != 0;
        assert!(!needs_table || tables.maglev.contains_key(&table));
        (frontend, slots.collect())
    });
    served.collect()
}

/// The containers of these tasks on the host, wherever the desired state has the tasks.
fn attachments(tasks: &BTreeSet<u8>) -> BTreeMap<u32, Attachment> {
    let attachment = |task: u8| Attachment {
        endpoint_id: format!("0123456789a{task}"),
        sandbox_id: format!("box{task}"),
        vni: VNI,
        v4: Some([10, 0, 10, task].into()),
        v6: None,
        mac: [2, 0x42, 10, 0, 10, task],
    };
    let tasks = tasks.iter();
    tasks
        .map(|task| ((*task).into(), attachment(*task)))
        .collect()
}

fn outside() -> Outside {
    Outside {
        addresses: [host(OWN)].into(),
        ..Outside::default()
    }
}

proptest! {
    #[test]
    fn changed_entries_lead_to_the_same_maps_as_comparing_everything(
        rounds in prop::collection::vec(
            (prop::collection::vec(happening(), 1..4), prop::collection::btree_set(2..9_u8, 0..3)),
            1..30,
        )
    ) {
        let attachments: Vec<_> = rounds.iter().map(|(_, tasks)| attachments(tasks)).collect();
        let mut host = Host {
            node: host(OWN),
            outside: &outside(),
            paths: &Paths::default(),
            encrypted: &Entries::default(),
            attachments: &BTreeMap::new(),
lease_ends: &BTreeMap::new(),
            routers: &BTreeSet::new(),
            floating: &BTreeMap::new(),
            lost: &[host(LOST)].into(),
            cookies: &Cookies::default(),
            namespaces: &NamespaceNumbers::default(),
        };
        let mut cluster = Cluster::default();
        let mut desired = cluster.desired(1);
        let (mut by_entries, mut whole) = (Plane::default(), Plane::default());
        by_entries.apply(None, &desired, &host);
        whole.apply(None, &desired, &host);
        for ((version, (happenings, _)), attachments) in (2..).zip(rounds).zip(&attachments) {
            happenings.into_iter().for_each(|happening| cluster.follow(happening));
            let before = desired.clone();
            // As nodes get it: most of the maps is shared with the state before.
            desired.apply(desired.difference(&cluster.desired(version)).unwrap());
            by_entries.apply(Some(&before), &desired, &host);
            whole.apply(None, &desired, &host);
            prop_assert_eq!(repairs(&by_entries.held, &whole.held), vec![]);
            host.attachments = attachments;
            let Plane { held, numbers } = &mut by_entries;
            for operation in host_operations(held, &desired, &host, numbers) {
                held.record(&operation);
            }
            whole.apply(None, &desired, &host);
            prop_assert_eq!(repairs(&by_entries.held, &whole.held), vec![]);
        }
    }
}

/// Whether it is enough to compare entries when an empty desired state becomes `now`.
fn concerns_only_entries(now: &DesiredNetwork) -> bool {
    ChangedEntries::between(&DesiredNetwork::default(), now, &outside()).is_some()
}

/// Publishes a port on one address, or on all.
fn publish(address: IpAddr) -> DesiredNetwork {
    DesiredNetwork {
        frontends: OrdMap::unit(published(address, 80), Pool::default()),
        ..DesiredNetwork::default()
    }
}

#[test]
fn changes_of_tasks_services_and_names_and_networks_need_no_comparison_of_everything() {
    let name = (VNI, "web".to_owned());
    let change = DesiredNetwork {
        version: 2,
        endpoints: OrdMap::unit((VNI, overlay(2)), host(2)),
        networks: OrdMap::unit(VNI, overlay_network(0, 10)),
        names: OrdMap::unit(name.clone(), BTreeSet::new()),
        swarm_names: OrdMap::unit(name.clone(), BTreeSet::new()),
        reverse_names: OrdMap::unit(name, String::new()),
        draining: [(VNI, overlay(2))].into(),
        ..publish(host(2))
    };
    assert!(concerns_only_entries(&change));
    let removed = ChangedEntries::between(&change, &DesiredNetwork::default(), &outside());
    assert!(removed.is_some());
    assert!(concerns_only_entries(&publish([0; 4].into())));
}

#[test]
fn changes_of_hosts_and_of_ports_at_own_addresses_need_a_comparison_of_everything() {
    let same = DesiredNetwork::default;
    let changes = [
        DesiredNetwork {
            peers: [host(2)].into(),
            ..same()
        },
        DesiredNetwork {
            down: [host(2)].into(),
            ..same()
        },
        DesiredNetwork {
            packet_bytes: Some(1400),
            ..same()
        },
        // The map entry of the host's address changes too.
        publish(host(OWN)),
    ];
    for change in changes {
        assert!(!concerns_only_entries(&change), "{change:?}");
    }
}
