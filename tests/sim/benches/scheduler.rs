//! Measures how many tasks per second the scheduler places on nodes, including the time to apply
//! the result to the state in memory. `cargo xtask bench scheduler` runs this program, and reads
//! the format that `dispatch.rs` describes.

use std::time::{Duration, Instant};

use orch_core::base::ids::{NetworkId, NodeId, ServiceId, TaskId};
use orch_core::base::scope::Scope;
use orch_core::base::time::Timestamp;
use orch_core::objects::node::{
    Availability, Node, NodeDescription, NodeSpec, NodeState, NodeStatus, Role,
};
use orch_core::objects::service::{Endpoint, EndpointSpec, ServiceMode};
use orch_core::objects::task::{
    ContainerSpec, NetworkAttachment, ResourceAmounts, Resources, TaskOwner, TaskSpec, TaskStatus,
};
use orch_core::objects::{Labels, Meta, Service, ServiceSpec, SlotId, Task};
use orch_core::store::{Change, Entropy, Object, State, Tx};
use orch_core::tasks::schedule;
use orch_core::tasks::task_state::TaskState;

/// The same allocator as in the daemon, so that the measured speed is that of the daemon.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The sizes of the measured clusters: the number of nodes, and the number of tasks.
const SIZES: [(u32, u32); 7] = [
    (1_000, 1_000),
    (1_000, 10_000),
    (1_000, 100_000),
    (10_000, 1_000),
    (10_000, 10_000),
    (10_000, 100_000),
    (10_000, 1_000_000),
];
/// Tasks of each service.
const REPLICAS: u32 = 1_000;
/// The measurement of a cluster is repeated until at least this time has passed.
const AT_LEAST: Duration = Duration::from_millis(500);
/// One host in three meets this constraint.
const CONSTRAINT: &str = "node.labels.third==0";

fn main() {
    println!("cluster\ttasks per s\tpeak memory, MB");
    for (nodes, tasks) in SIZES {
        for (constraint, aim) in [(None, 100_000), (Some(CONSTRAINT), 50_000)] {
            let state = cluster(nodes, tasks, constraint);
            let speed = measure(&state, tasks);
            let shown = constraint.map_or("", |_| ", constrained to a third of the nodes");
            let name = format!("{nodes} nodes, {tasks} tasks{shown}");
            println!("{name}\t{speed} >= {aim}\t{}", peak());
        }
    }
}

/// The number of tasks placed per second in the fastest run, which other processes disturbed least.
fn measure(state: &State, tasks: u32) -> f64 {
    let mut entropy = Entropy::from_seed(1);
    let (began, mut best) = (Instant::now(), Duration::MAX);
    while best == Duration::MAX || began.elapsed() < AT_LEAST {
        let mut committed = state.clone();
        let run = Instant::now();
        let mut tx = Tx::new(&committed, moment(), &mut entropy);
        schedule::run(&mut tx, &Scope::All);
        let changes = tx.into_changes();
        let applied = committed.apply(committed.version() + 1, changes);
        best = best.min(run.elapsed());
        applied.expect("an entry that follows");
        let placed = committed
            .tasks()
            .filter(|t| t.status.state == TaskState::Assigned);
        assert_eq!(placed.count(), tasks as usize);
    }
    f64::from(tasks) / best.as_secs_f64()
}

/// The process's peak resident memory since its start, in MB.
fn peak() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = peak.and_then(|text| text.split_whitespace().next()?.parse::<f64>().ok());
    kib.unwrap_or_default() * 1024.0 / 1e6
}

fn moment() -> Timestamp {
    Timestamp::from_nanos(1_000_000_000_000)
}

/// The state of a cluster with idle hosts and with services. The tasks of the services already have
/// addresses, but still wait for a host.
fn cluster(nodes: u32, tasks: u32, constraint: Option<&str>) -> State {
    let mut state = State::default();
    let mut add = |objects: &mut dyn Iterator<Item = Object>| {
        let applied = state.apply(state.version() + 1, objects.map(Change::Put));
        applied.expect("an entry that follows");
    };
    add(&mut (0..nodes).map(|number| node(number).into()));
    let services = (0..tasks.div_ceil(REPLICAS)).map(|number| service(number, constraint));
    for (number, service) in services.enumerate() {
        let first = number as u32 * REPLICAS;
        let slots = first..(first + REPLICAS).min(tasks);
        add(&mut slots.map(|slot| task(slot, &service).into()));
        add(&mut std::iter::once(service.into()));
    }
    state
}

fn node(number: u32) -> Node {
    let labels = Labels::from([("third".to_owned(), (number % 3).to_string())]);
    Node {
        id: NodeId::from_random(u128::from(number) << 64),
        meta: Meta::default(),
        spec: NodeSpec {
            name: None,
            labels: labels.into(),
            role: Role::Worker,
            availability: Availability::Active,
        },
        description: Some(NodeDescription {
            hostname: format!("host{number}"),
            os: "linux".to_owned(),
            architecture: "x86_64".to_owned(),
            nano_cpus: 64_000_000_000,
            memory_bytes: 256 << 30,
            ..NodeDescription::default()
        }),
        status: NodeStatus {
            state: NodeState::Ready,
            message: String::new(),
            address: None,
        },
        manager: None,
        taken_ports: Default::default(),
        rules: Default::default(),
        floating: Default::default(),
        certificate_refusal: None,
        unfit: None,
        outage: None,
        isolated: false,
        encryption: None,
    }
}

fn service(number: u32, constraint: Option<&str>) -> Service {
    let mut task = TaskSpec {
        container: ContainerSpec {
            image: "registry.example/team/app:1.2.3".to_owned(),
            env: vec!["LOG=info".to_owned(), "PORT=8080".to_owned()],
            ..ContainerSpec::default()
        },
        resources: Resources {
            reservations: ResourceAmounts {
                nano_cpus: 10_000_000,
                memory_bytes: 16 << 20,
                pids: 0,
            },
            ..Resources::default()
        },
        ..TaskSpec::default()
    };
    task.placement.constraints = constraint.map(str::to_owned).into_iter().collect();
    Service {
        id: ServiceId::from_random(u128::from(number) << 64),
        meta: Meta::default(),
        spec: ServiceSpec {
            name: format!("app{number}"),
            labels: Default::default(),
            task,
            mode: ServiceMode::Replicated {
                replicas: REPLICAS.into(),
            },
            networks: Vec::new(),
            update: None,
            rollback: None,
            endpoint: EndpointSpec::default(),
        },
        spec_version: 1,
        previous_spec: None,
        endpoint: Endpoint::default(),
        update_status: None,
        job: None,
        credentials: None,
        runs: None,
        balance: None,
        trial: None,
        deployer: None,
        is_stopped: false,
        restarted_from: None,
    }
}

fn task(number: u32, service: &Service) -> Task {
    // Spreads the ids over the whole range, as random ids are spread. So tasks that are created
    // one after the other are not neighbours in the store.
    let id = TaskId::from_random(u128::from(number.reverse_bits()) << 96);
    let owner = TaskOwner::Service {
        id: service.id.clone(),
        name: service.spec.name.clone(),
        slot: SlotId::Number(u64::from(number) + 1),
        labels: Default::default(),
    };
    let spec = std::sync::Arc::new(service.spec.task.clone());
    let status = TaskStatus::new(TaskState::Pending, moment(), "pending task scheduling");
    Task {
        meta: Meta {
            created_at: moment(),
            ..Meta::default()
        },
        spec_version: 1,
        attachments: vec![NetworkAttachment {
            network: NetworkId::from_random(1),
            addresses: vec!["10.0.0.5/8".parse().expect("an address")],
            aliases: Vec::new(),
        }],
        ..Task::new(id, owner, spec, status)
    }
}
