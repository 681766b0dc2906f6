//! Simulated users, who make random requests at random times.

mod files;
pub(super) mod options;
pub(super) mod volumes;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ipnet::IpNet;
use orch_core::base::ids::{NetworkId, ServiceId};
use orch_core::cluster::consensus::Group;
use orch_core::control::{self, ControlError};
use orch_core::networking::network::Protocol;
use orch_core::objects::mount::{Mount, MountSource};
use orch_core::objects::network::IpamConfig;
use orch_core::objects::node::{Availability, Role};
use orch_core::objects::options::node::{DRAIN_MAX_UNAVAILABLE, DRAIN_ORDER};
use orch_core::objects::options::update::PROGRESS_DEADLINE;
use orch_core::objects::service::{
    EndpointMode, EndpointSpec, FailureAction, PortConfig, PublishMode, ServiceMode, UpdateConfig,
    UpdateOrder,
};
use orch_core::objects::task::{
    ContainerSpec, NetworkAttachmentConfig, Placement, ResourceAmounts, Resources,
    RestartCondition, RestartPolicy, TaskSpec,
};
use orch_core::objects::{Labels, NetworkSpec, Node, ServiceSpec};
use orch_core::store::{State, Tx};

use super::dice::Dice;
use super::floating;

/// Makes a random request. Many of these requests are invalid, so that the leader must refuse them.
pub(super) fn act(tx: &mut Tx<'_>, group: &Group, dice: &mut Dice) -> Result<(), ControlError> {
    if let Some(result) = options::rebalance(tx, dice).or_else(|| options::promote(tx, dice)) {
        return result;
    }
    if let Some(result) = volumes::act(tx, group, dice).or_else(|| floating::act(tx, group, dice)) {
        return result;
    }
    match (dice.number(0..=99), any_service(tx, dice)) {
        (0..=19, _) | (_, None) => create_service(tx, dice),
        (20..=59, Some((id, version))) => update_service(tx, dice, &id, version),
        (60..=64, Some((id, version))) => control::rollback_service(tx, &id, version),
        (65..=70, Some((id, _))) => control::remove_service(tx, &id),
        (71..=74, _) => files::act(tx, dice),
        (75..=84, _) => create_network(tx, dice),
        (85..=89, _) => remove_network(tx, dice),
        (90..=95, _) => set_availability(tx, group, dice),
        _ => set_role(tx, group, dice),
    }
}

fn any_service(state: &State, dice: &mut Dice) -> Option<(ServiceId, u64)> {
    let services: Vec<_> = state
        .services()
        .map(|s| (s.id.clone(), s.meta.version))
        .collect();
    dice.pick(&services)
}

fn create_service(tx: &mut Tx<'_>, dice: &mut Dice) -> Result<(), ControlError> {
    let name = format!("s{}", dice.number(0..=5));
    let order = order_of(&name);
    let mode = mode(dice);
    let mounts = Vec::from_iter(volume_of(&name));
    let mut spec = ServiceSpec {
        name,
        labels: progress_deadline(dice).into(),
        task: TaskSpec {
            container: ContainerSpec {
                image: "image:1".to_owned(),
                files: files::mounts(tx, dice),
                mounts,
                ..ContainerSpec::default()
            },
            restart: restart(dice),
            resources: resources(dice),
            placement: Placement {
                max_replicas: dice.pick(&[0, 0, 0, 1, 2]).unwrap_or_default(),
                ..Placement::default()
            },
            networks: networks(tx, dice),
            ..TaskSpec::default()
        },
        networks: Vec::new(),
        update: update(dice, order).filter(|_| !mode.is_job()),
        mode,
        rollback: update(dice, order).map(|config| UpdateConfig {
            failure_action: FailureAction::Pause,
            ..config
        }),
        endpoint: endpoint(dice),
    };
    options::label(tx, &mut spec, dice);
    volumes::choose(tx, &mut spec, dice);
    control::create_service(tx, spec).map(|_| ())
}

fn update_service(
    tx: &mut Tx<'_>,
    dice: &mut Dice,
    id: &ServiceId,
    version: u64,
) -> Result<(), ControlError> {
    let Some(service) = tx.service(id) else {
        return Ok(());
    };
    let mut spec = service.spec.clone();
    match dice.number(0..=8) {
        0..=2 => match &mut spec.mode {
            ServiceMode::Replicated { replicas: number }
            | ServiceMode::ReplicatedJob {
                total_completions: number,
                ..
            } => *number = dice.number(0..=5),
            ServiceMode::Global | ServiceMode::GlobalJob => spec.task.force_update += 1,
        },
        3 => spec.task.force_update += 1,
        4 => spec.task.container.image = format!("image:{}", dice.number(1..=3)),
        5 => spec.endpoint = endpoint(dice),
        6 => spec.task.networks = networks(tx, dice),
        7 => spec.task.container.files = files::mounts(tx, dice),
        _ => spec.update = update(dice, order_of(&spec.name)),
    }
    control::update_service(tx, id, version, spec)
}

/// A random service mode. Half of the services are replicated services, as opposed to global
/// services and jobs.
fn mode(dice: &mut Dice) -> ServiceMode {
    match dice.number(0..=9) {
        0 | 1 => ServiceMode::Global,
        2 => ServiceMode::GlobalJob,
        3 | 4 => ServiceMode::ReplicatedJob {
            max_concurrent: dice.number(1..=3),
            total_completions: dice.number(0..=5),
        },
        _ => ServiceMode::Replicated {
            replicas: dice.number(0..=5),
        },
    }
}

fn restart(dice: &mut Dice) -> Option<RestartPolicy> {
    let policy = |condition, delay: u64, max_attempts| {
        Some(RestartPolicy {
            condition,
            delay: Some(Duration::from_millis(delay)),
            max_attempts,
            window: None,
        })
    };
    match dice.number(0..=9) {
        0 => policy(RestartCondition::None, 1000, 0),
        1 => policy(RestartCondition::OnFailure, 1000, 2),
        2 => policy(RestartCondition::Any, 500, 0),
        3 => policy(RestartCondition::Any, 1000, 3),
        _ => None,
    }
}

/// Labels of a new service. One service in five gets a progress deadline: the longest time for
/// which an update may continue without another new task that runs.
fn progress_deadline(dice: &mut Dice) -> Labels {
    let deadline = dice
        .percent(20)
        .then(|| format!("{}ms", dice.number(500..=8000)));
    let label = deadline.map(|deadline| (PROGRESS_DEADLINE.to_owned(), deadline));
    label.into_iter().collect()
}

/// Random reservations of a task. A host has four processors, two GPUs and three SSDs.
fn resources(dice: &mut Dice) -> Resources {
    let generic = [("GPU", 1), ("SSD", 2)].into_iter();
    let generic = generic.filter(|_| dice.percent(10));
    let generic = generic
        .map(|(kind, amount)| (kind.to_owned(), amount))
        .collect();
    let reservations = ResourceAmounts {
        nano_cpus: dice.pick(&[0, 0, 0, 1, 2]).unwrap_or_default() * 1_000_000_000,
        ..ResourceAmounts::default()
    };
    Resources {
        reservations,
        generic,
        ..Resources::default()
    }
}

/// The order that users put into the update configuration of the service with this name. It depends
/// on the name only.
pub(super) fn order_of(name: &str) -> UpdateOrder {
    match name {
        "s3" | "s4" | "s5" => UpdateOrder::StartFirst,
        _ => UpdateOrder::StopFirst,
    }
}

/// The volume of the service with this name, if it has one. Two services use the same name.
fn volume_of(service: &str) -> Option<Mount> {
    let name = match service {
        "s1" | "s4" => "data",
        "s2" => "data-{{.Task.Slot}}",
        _ => return None,
    };
    Some(mount(name))
}

pub(super) fn mount(name: &str) -> Mount {
    let source = MountSource::Volume {
        name: Some(name.to_owned()),
        labels: Labels::new(),
        driver: None,
        options: BTreeMap::new(),
        no_copy: false,
        subpath: None,
    };
    Mount {
        target: "/data".to_owned(),
        source,
        read_only: false,
    }
}

/// A random update configuration with this order, or none. Without a configuration, updates are
/// stop-first.
fn update(dice: &mut Dice, order: UpdateOrder) -> Option<UpdateConfig> {
    let actions = [
        FailureAction::Pause,
        FailureAction::Continue,
        FailureAction::Rollback,
    ];
    dice.percent(70).then(|| UpdateConfig {
        parallelism: dice.number(0..=2),
        delay: dice.millis(0..=2000),
        failure_action: dice.pick(&actions).unwrap_or(FailureAction::Pause),
        monitor: Some(dice.millis(0..=3000)),
        max_failure_millionths: if dice.percent(50) { 0 } else { 500_000 },
        order,
    })
}

fn endpoint(dice: &mut Dice) -> EndpointSpec {
    let mode = if dice.percent(75) {
        EndpointMode::Vip
    } else {
        EndpointMode::DnsRoundRobin
    };
    let ports = (0..dice.number(0..=2)).map(|index| PortConfig {
        name: String::new(),
        protocol: if dice.percent(80) {
            Protocol::Tcp
        } else {
            Protocol::Udp
        },
        target: 80 + u16::try_from(index).unwrap_or_default(),
        published: dice.percent(60).then(|| 8000 + dice.number(0..=5) as u16),
        mode: if dice.percent(85) {
            PublishMode::Ingress
        } else {
            PublishMode::Host
        },
    });
    EndpointSpec {
        mode,
        ports: ports.collect(),
    }
}

/// A task's attachments to up to two existing networks, chosen at random. Never chooses the ingress
/// network.
fn networks(state: &State, dice: &mut Dice) -> Vec<NetworkAttachmentConfig> {
    let all: Vec<NetworkId> = state
        .networks()
        .filter(|n| !n.spec.ingress)
        .map(|n| n.id.clone())
        .collect();
    let picked: std::collections::BTreeSet<NetworkId> = (0..dice.number(0..=2))
        .filter_map(|_| dice.pick(&all))
        .collect();
    let attach = |target| NetworkAttachmentConfig {
        target,
        aliases: vec!["alias".to_owned()],
        driver_options: BTreeMap::new(),
    };
    picked.into_iter().map(attach).collect()
}

/// Creates a random network. Half of the networks have IPv6. Some have subnets of their own, which
/// are so small that they may run out of addresses.
fn create_network(tx: &mut Tx<'_>, dice: &mut Dice) -> Result<(), ControlError> {
    let ipv6 = dice.percent(50);
    let number = dice.number(0..=3) as u8;
    let v4 = Ipv4Addr::new(10, 9, 0, 16 * number).into();
    let v6 = Ipv6Addr::new(0xfd09, 0, 0, 0, 0, 0, 0, 16 * u16::from(number)).into();
    let small = [(v4, 28, true), (v6, 124, ipv6)];
    let ipam = small
        .into_iter()
        .filter(|(_, _, possible)| *possible && dice.percent(40))
        .map(|(address, prefix, _)| IpamConfig {
            subnet: IpNet::new_assert(address, prefix),
            gateway: None,
            range: None,
            auxiliary: [].into(),
        })
        .collect();
    let spec = NetworkSpec {
        name: format!("net{}", dice.number(0..=3)),
        labels: BTreeMap::new(),
        attachable: dice.percent(70),
        internal: false,
        ingress: false,
        ipv6,
        ipam,
        mtu: None,
        encrypted: None,
        declared: None,
    };
    control::create_network(tx, spec).map(|_| ())
}

fn remove_network(tx: &mut Tx<'_>, dice: &mut Dice) -> Result<(), ControlError> {
    let all: Vec<NetworkId> = tx
        .networks()
        .filter(|n| !n.spec.ingress)
        .map(|n| n.id.clone())
        .collect();
    match dice.pick(&all) {
        Some(id) => control::remove_network(tx, &id),
        None => Ok(()),
    }
}

pub(super) fn set_availability(
    tx: &mut Tx<'_>,
    group: &Group,
    dice: &mut Dice,
) -> Result<(), ControlError> {
    let nodes: Vec<Node> = tx.nodes().map(|n| Node::clone(n)).collect();
    let Some(mut node) = dice.pick(&nodes) else {
        return Ok(());
    };
    let choices = [
        Availability::Active,
        Availability::Pause,
        Availability::Drain,
    ];
    node.spec.availability = dice.pick(&choices).unwrap_or(Availability::Active);
    node.spec.labels = drain_options(&node).into();
    control::update_node(tx, &node.id, node.meta.version, node.spec, group)
}

/// The labels with a node's drain options: a start-first order, a limit of missing tasks, both, or
/// neither. They depend on the node's id only, so they never change.
fn drain_options(node: &Node) -> Labels {
    let options: &[(&str, &str)] = match node.id.as_str().bytes().last().unwrap_or_default() % 4 {
        0 => &[(DRAIN_ORDER, "start-first")],
        1 => &[(DRAIN_MAX_UNAVAILABLE, "1")],
        2 => &[(DRAIN_ORDER, "start-first"), (DRAIN_MAX_UNAVAILABLE, "2")],
        _ => &[],
    };
    let labels = options.iter();
    let labels = labels.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    labels.collect()
}

/// Promotes a random node if it is a worker, and otherwise demotes it. Promotes no node while there
/// are seven or more managers, as more bring no benefit.
fn set_role(tx: &mut Tx<'_>, group: &Group, dice: &mut Dice) -> Result<(), ControlError> {
    const MOST: usize = 7;
    let nodes: Vec<Node> = tx.nodes().map(|n| Node::clone(n)).collect();
    let managers = nodes.iter().filter(|n| n.spec.role == Role::Manager);
    let may_promote = managers.count() < MOST;
    let Some(mut node) = dice.pick(&nodes) else {
        return Ok(());
    };
    node.spec.role = match node.spec.role {
        Role::Worker if may_promote => Role::Manager,
        Role::Worker | Role::Manager => Role::Worker,
    };
    control::update_node(tx, &node.id, node.meta.version, node.spec, group)
}
