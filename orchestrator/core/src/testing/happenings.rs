//! Random events in a cluster, for property tests: requests of users, reports and failures of
//! nodes.

mod encryption;
mod options;
pub(crate) mod storage;

use std::time::Duration;

use proptest::prelude::*;

use crate::cluster::consensus::Group;
use crate::cluster::dispatch::{Finding, TaskReport};
use crate::control::{self, AttachRequest, AttachmentNames};
use crate::networking::network::Family;
use crate::objects::ServiceSpec;
use crate::objects::net::Protocol;
use crate::objects::node::{Availability, NodeDescription};
use crate::objects::options::node::{DRAIN_MAX_UNAVAILABLE, DRAIN_ORDER};
use crate::objects::service::{
    EndpointMode, PortConfig, PublishMode, ServiceMode, UpdateConfig, UpdateOrder,
};
use crate::objects::task::TaskStatus;
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::{Bench, dual_stack_spec, network_spec, on_network, service_spec};

const NODES: u8 = 3;
/// A network with enough addresses, which some services have besides a small one.
const SECOND: &str = "second";
/// Networks that run out of addresses: of IPv4, of IPv6, of both in two ranges each.
const SMALL: [(&str, &[&str]); 3] = [
    ("tiny", &["10.0.10.0/28"]),
    ("few6", &["10.0.20.0/24", "fd00:20::/124"]),
    (
        "several",
        &[
            "10.0.30.0/29",
            "10.0.31.0/29",
            "fd00:30::/125",
            "fd00:31::/125",
        ],
    ),
];

/// Services of every mode, and half of them replicated.
const MODES: [fn(u64) -> ServiceMode; 6] = [
    |replicas| ServiceMode::Replicated { replicas },
    |replicas| ServiceMode::Replicated { replicas },
    |replicas| ServiceMode::Replicated { replicas },
    |_| ServiceMode::Global,
    |_| ServiceMode::GlobalJob,
    |tasks| ServiceMode::ReplicatedJob {
        max_concurrent: 2,
        total_completions: 2 * tasks,
    },
];

/// An event in the cluster; indexes are taken modulo the number of objects.
#[derive(Debug, Clone)]
pub(crate) enum Happening {
    Create {
        replicas: u64,
        /// One of [`MODES`].
        mode: usize,
        start_first: bool,
        /// On one of the small networks, instead of ingress.
        own_network: Option<usize>,
        /// If it is on a small network, then also on [`SECOND`].
        has_second_network: bool,
        /// Also with a name that other services and containers have, and with a volume.
        is_shared: bool,
        /// A port that it publishes.
        port: Option<u16>,
        /// One of [`NEEDS`].
        need: usize,
    },
    Scale {
        service: usize,
        replicas: u64,
    },
    Force {
        service: usize,
    },
    ToggleMode {
        service: usize,
    },
    Rollback {
        service: usize,
    },
    Remove {
        service: usize,
    },
    Report {
        task: usize,
        state: usize,
    },
    NodeState {
        node: usize,
        down: bool,
    },
    Availability {
        node: usize,
        drain: bool,
    },
    PacketSize {
        node: usize,
        bytes: u32,
    },
    /// A container gets an address, or gives it back.
    Container {
        node: usize,
        network: usize,
        of_swarm: bool,
    },
    /// A network is created, or removed if it is there.
    Network {
        number: usize,
    },
    Encryption(encryption::Event),
    Options(options::Event),
    Storage(storage::Event),
    Pass {
        millis: u64,
    },
}

pub(crate) fn happening() -> impl Strategy<Value = Happening> {
    use Happening as H;
    let any_index = || 0..100_usize;
    prop_oneof![
        2 => (
            0..4_u64,
            0..MODES.len(),
            any::<bool>(),
            (prop::option::of(0..SMALL.len()), any::<bool>()),
            any::<bool>(),
            prop::option::of(80..83_u16),
            0..NEEDS.len(),
        ).prop_map(|(replicas, mode, start_first, networks, is_shared, port, need)| {
            let (own_network, has_second_network) = networks;
            H::Create {
                replicas, mode, start_first, own_network, has_second_network, is_shared, port, need
            }
        }),
        2 => (any_index(), 0..6_u64).prop_map(|(service, replicas)| H::Scale { service, replicas }),
        2 => any_index().prop_map(|service| H::Force { service }),
        1 => any_index().prop_map(|service| H::ToggleMode { service }),
        1 => any_index().prop_map(|service| H::Rollback { service }),
        1 => any_index().prop_map(|service| H::Remove { service }),
        12 => (any_index(), any_index()).prop_map(|(task, state)| H::Report { task, state }),
        2 => (any_index(), any::<bool>()).prop_map(|(node, down)| H::NodeState { node, down }),
        1 => (any_index(), any::<bool>()).prop_map(|(node, drain)| H::Availability { node, drain }),
        1 => (any_index(), 1280..1283_u32).prop_map(|(node, bytes)| H::PacketSize { node, bytes }),
        2 => (any_index(), 0..SMALL.len(), any::<bool>()).prop_map(
            |(node, network, of_swarm)| H::Container { node, network, of_swarm }
        ),
        1 => (0..2_usize).prop_map(|number| H::Network { number }),
        5 => encryption::event().prop_map(H::Encryption),
        12 => options::event().prop_map(H::Options),
        4 => (0..8_000_u64).prop_map(|millis| H::Pass { millis }),
    ]
}

/// Needs of a service's tasks. Each but the first makes tasks wait; a node has 4 GiB.
const NEEDS: [fn(&mut ServiceSpec); 5] = [
    |_| {},
    |spec| spec.task.resources.reservations.memory_bytes = 3 << 30,
    |spec| {
        let mode = PublishMode::Host;
        spec.endpoint.ports.push(PortConfig {
            mode,
            ..published(90)
        });
    },
    |spec| spec.task.placement.max_replicas = 1,
    |spec| spec.task.placement.constraints = vec!["node.labels.none==here".to_owned()].into(),
];

/// A name that several services and containers have.
const SHARED: &str = "shared";

fn published(port: u16) -> PortConfig {
    PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 8000,
        published: Some(port),
        mode: PublishMode::Ingress,
    }
}

/// Each node has one such container in each network at most.
fn toggle_container(bench: &mut Bench, node: usize, network: &str, of_swarm: bool) {
    let node = bench.node(node % usize::from(NODES));
    let endpoint = format!("{node}-{network}");
    let network = bench.state.network_by_name(network).unwrap().id.clone();
    let count = bench.state.tasks().count();
    let detached = bench.write(|tx| {
        control::detach(tx, &node, &endpoint);
        Ok(())
    });
    detached.unwrap();
    if bench.state.tasks().count() < count {
        return;
    }
    let request = AttachRequest {
        endpoint: endpoint.clone(),
        network,
        address: None,
        family: Family::V4,
    };
    let names = AttachmentNames {
        names: vec![SHARED.to_owned()],
        of_swarm,
    };
    let attach = |tx: &mut crate::store::Tx<'_>| {
        control::attach(tx, &node, request)?;
        control::name_attachment(tx, &node, &endpoint, &names);
        Ok(())
    };
    // There may be no address left.
    bench.write(attach).ok();
}

fn toggle_network(bench: &mut Bench, name: &str) {
    let known = bench.state.network_by_name(name).map(|n| n.id.clone());
    let toggled = bench.write(|tx| match known {
        Some(id) => control::remove_network(tx, &id),
        None => control::create_network(tx, network_spec(name, None)).map(drop),
    });
    toggled.ok();
}

fn nth<T: Clone>(items: impl Iterator<Item = T>, index: usize) -> Option<T> {
    let items: Vec<T> = items.collect();
    items.get(index.checked_rem(items.len())?).cloned()
}

/// Lets an event happen a moment later, without reconciling. It may be refused.
pub(crate) fn happen(bench: &mut Bench, happening: &Happening) {
    use Happening as H;
    bench.now = bench.now + Duration::from_millis(1);
    match *happening {
        H::Create { .. }
        | H::Scale { .. }
        | H::Force { .. }
        | H::ToggleMode { .. }
        | H::Rollback { .. }
        | H::Remove { .. } => ask(bench, happening),
        H::Report { task, state } => report(bench, task, state),
        H::NodeState { .. } | H::Availability { .. } | H::PacketSize { .. } => {
            disturb(bench, happening);
        }
        H::Container {
            node,
            network,
            of_swarm,
        } => toggle_container(bench, node, SMALL[network].0, of_swarm),
        H::Network { number } => toggle_network(bench, &format!("extra{number}")),
        H::Encryption(event) => encryption::happen(bench, event),
        H::Options(event) => options::happen(bench, event),
        H::Storage(event) => storage::happen(bench, event),
        H::Pass { millis } => bench.now = bench.now + Duration::from_millis(millis),
    }
}

/// Changes services as a user does.
fn ask(bench: &mut Bench, happening: &Happening) {
    use Happening as H;
    let service = |bench: &Bench, index| nth(bench.state.services().cloned(), index);
    let respec = |bench: &mut Bench, index, change: &dyn Fn(&mut ServiceSpec)| {
        let Some(service) = service(bench, index) else {
            return;
        };
        let mut spec = service.spec.clone();
        change(&mut spec);
        let version = service.meta.version;
        bench
            .write(|tx| control::update_service(tx, &service.id, version, spec))
            .ok();
    };
    match *happening {
        H::Create { .. } => create(bench, happening),
        H::Scale { service, replicas } => {
            respec(bench, service, &|s| {
                s.mode = ServiceMode::Replicated { replicas }
            });
        }
        H::Force { service } => respec(bench, service, &|s| s.task.force_update += 1),
        H::ToggleMode { service } => respec(bench, service, &|s| {
            s.endpoint.mode = match s.endpoint.mode {
                EndpointMode::Vip => EndpointMode::DnsRoundRobin,
                EndpointMode::DnsRoundRobin => EndpointMode::Vip,
            };
        }),
        H::Rollback { service: index } => {
            if let Some(s) = service(bench, index) {
                bench
                    .write(|tx| control::rollback_service(tx, &s.id, s.meta.version))
                    .ok();
            }
        }
        H::Remove { service: index } => {
            if let Some(s) = service(bench, index) {
                bench.write(|tx| control::remove_service(tx, &s.id)).ok();
            }
        }
        H::Report { .. }
        | H::NodeState { .. }
        | H::Availability { .. }
        | H::PacketSize { .. }
        | H::Container { .. }
        | H::Network { .. }
        | H::Encryption(_)
        | H::Options(_)
        | H::Storage(_)
        | H::Pass { .. } => {}
    }
}

fn create(bench: &mut Bench, happening: &Happening) {
    let Happening::Create {
        replicas,
        mode,
        start_first,
        own_network,
        has_second_network,
        is_shared,
        port,
        need,
    } = *happening
    else {
        return;
    };
    let name = format!("s{}-{start_first}", bench.state.version());
    let mut spec = service_spec(&name, replicas);
    spec.mode = MODES[mode](replicas);
    if start_first && !spec.mode.is_job() {
        let order = UpdateOrder::StartFirst;
        spec.update = Some(UpdateConfig {
            order,
            ..UpdateConfig::default()
        });
    }
    let small = own_network.map(|index| SMALL[index].0);
    if let Some(net) = small.and_then(|name| bench.state.network_by_name(name)) {
        let id = net.id.clone();
        spec = on_network(spec, &id);
        if is_shared {
            spec.task.networks[0].aliases.push(SHARED.to_owned());
        }
        if has_second_network {
            spec = on_network(spec, &bench.state.network_by_name(SECOND).unwrap().id);
        }
    }
    spec.endpoint.ports.extend(port.map(published));
    NEEDS[need](&mut spec);
    if is_shared {
        spec = with_volume(spec, "data-{{.Task.Slot}}");
    }
    bench.write(|tx| control::create_service(tx, spec)).ok();
}

/// Reports on a task as its node does.
fn report(bench: &mut Bench, task: usize, state: usize) {
    let Some(task) = nth(bench.state.tasks().cloned(), task) else {
        return;
    };
    let Some(node) = task.node.clone() else {
        return;
    };
    let state = TaskState::ALL[state % TaskState::ALL.len()];
    let status = TaskStatus {
        state,
        ..task.status.clone()
    };
    let report = TaskReport {
        id: task.id.clone(),
        status,
    };
    bench
        .write(|tx| {
            control::report_tasks(tx, &node, &[report]);
            Ok(())
        })
        .ok();
}

/// Changes the state, the availability or the network of a node.
fn disturb(bench: &mut Bench, happening: &Happening) {
    use Happening as H;
    match *happening {
        H::NodeState { node, down } => {
            let id = bench.node(node % usize::from(NODES));
            let finding = match down {
                true => Finding::MissedBeats,
                false => Finding::Reachable,
            };
            let recorded = bench.write(|tx| {
                control::record_finding(tx, &id, finding);
                Ok(())
            });
            recorded.ok();
            bench.set_unfit(node % usize::from(NODES), node % 4 == 0);
        }
        H::PacketSize { node, bytes } => {
            let id = bench.node(node % usize::from(NODES));
            let known = bench
                .state
                .node(&id)
                .and_then(|node| node.description.clone());
            let report = NodeDescription {
                packet_bytes: Some(bytes),
                ..known.unwrap_or_default()
            };
            bench.write(|tx| control::report_host(tx, &id, report)).ok();
        }
        H::Availability { node, drain } => {
            let id = bench.node(node % usize::from(NODES));
            let Some(stored) = bench.state.node(&id).cloned() else {
                return;
            };
            let mut spec = stored.spec.clone();
            spec.availability = if drain {
                Availability::Drain
            } else {
                Availability::Active
            };
            // One node is drained start-first, one with a cap, and one as in Swarm.
            let option = match node % usize::from(NODES) {
                0 => Some((DRAIN_ORDER, "start-first")),
                1 => Some((DRAIN_MAX_UNAVAILABLE, "1")),
                _ => None,
            };
            let option = option.map(|(key, value)| (key.to_owned(), value.to_owned()));
            spec.labels.extend(option);
            bench
                .write(|tx| {
                    control::update_node(tx, &id, stored.meta.version, spec, &Group::default())
                })
                .ok();
        }
        H::Create { .. }
        | H::Scale { .. }
        | H::Force { .. }
        | H::ToggleMode { .. }
        | H::Rollback { .. }
        | H::Remove { .. }
        | H::Report { .. }
        | H::Container { .. }
        | H::Network { .. }
        | H::Encryption(_)
        | H::Options(_)
        | H::Storage(_)
        | H::Pass { .. } => {}
    }
}

pub(crate) fn bench() -> Bench {
    let mut bench = Bench::with_nodes(NODES);
    for (name, subnets) in SMALL {
        let mut spec = dual_stack_spec(name, subnets);
        spec.ipv6 = subnets.iter().any(|subnet| subnet.contains(':'));
        bench.write(|tx| control::create_network(tx, spec)).unwrap();
    }
    bench.network(SECOND, Some("10.0.40.0/24"));
    bench.report_tested_tunnels();
    bench
}
