//! The use of CPU and memory, for `/orch/usage`, the metrics and the web UI.

use std::collections::BTreeMap;

use orch_api_types::orch;
use orch_core::control::task_name;
use orch_core::objects::{Node, Service, Task};
use orch_core::tasks::agent::container_name;
use orch_core::tasks::task_state::TaskState;
use orch_core::usage::{Demand, Fit, TaskDetails, Usage};

use orch_core::objects::token::Scope;

/// Whether a task of a service has a process that uses resources.
pub fn is_running(task: &Task) -> bool {
    task.service().is_some()
        && matches!(task.status.state, TaskState::Starting | TaskState::Running)
}

fn percent(hundredths: Option<u32>) -> Option<f64> {
    hundredths.map(|hundredths| f64::from(hundredths) / 100.0)
}

/// 0 in a spec or a description is "not given".
fn given(amount: u64) -> Option<u64> {
    (amount > 0).then_some(amount)
}

fn unsigned(bytes: i64) -> u64 {
    bytes.max(0).cast_unsigned()
}

/// All nodes and services, without tasks.
pub fn summary(usage: &Usage) -> orch::Usage {
    let state = usage.state();
    orch::Usage {
        nodes: state.nodes().map(|of| node(usage, of)).collect(),
        services: state.services().map(|of| service(usage, of)).collect(),
        tasks: Vec::new(),
        failover_shortfall: usage.failover_shortfall(),
    }
}

fn node(usage: &Usage, node: &Node) -> orch::NodeUsage {
    let (state, sample, memory) = (usage.state(), usage.of_node(node), usage.memory(node));
    let tasks = || state.tasks_on(&node.id).filter(|task| is_running(task));
    let mut services = BTreeMap::<_, u64>::new();
    for task in tasks() {
        if let Some(bytes) = usage.of_task(task).and_then(|sample| sample.memory) {
            let sum = services.entry(task.service()).or_default();
            *sum = sum.saturating_add(bytes);
        }
    }
    let largest = services
        .into_iter()
        .filter_map(|(id, bytes)| Some((state.service(id?)?, bytes)));
    let largest = largest.max_by_key(|(_, bytes)| *bytes);
    let (cpu, disk) = (sample.and_then(|of| of.cpu), sample.and_then(|of| of.disk));
    let pressure = sample.map(|of| of.pressure).unwrap_or_default();
    let cpus = || given(node.description.as_ref()?.nano_cpus);
    orch::NodeUsage {
        id: node.id.to_string(),
        name: node.name().to_owned(),
        tasks: tasks().count() as u64,
        cpu: cpu.map(|of| of.used),
        cpu_total: cpu.map(|of| of.total).or_else(cpus),
        memory: sample.and_then(|of| Some(of.memory?.used)),
        memory_total: given(unsigned(memory.total)),
        memory_reserved: unsigned(memory.demand.reserved),
        disk: disk.map(|of| of.used),
        disk_total: disk.map(|of| of.total),
        cpu_pressure: percent(pressure.cpu),
        memory_pressure: percent(pressure.memory),
        io_pressure: percent(pressure.io),
        oom_kills: sample.and_then(|of| of.oom_kills),
        is_under_pressure: sample.is_some() && memory.is_under_pressure(),
        largest_service: largest.map(|(of, _)| of.spec.name.clone()),
        largest_service_memory: largest.map(|(_, bytes)| bytes),
    }
}

fn service(usage: &Usage, service: &Service) -> orch::ServiceUsage {
    let state = usage.state();
    let tasks = state
        .tasks_of(Some(&service.id))
        .filter(|task| is_running(task));
    let samples = tasks.map(|task| usage.of_task(task).copied().unwrap_or_default());
    let samples: Vec<_> = samples.collect();
    let stats = state.stats_of(&service.id);
    orch::ServiceUsage {
        id: service.id.to_string(),
        name: service.spec.name.clone(),
        cpu: (samples.iter().filter_map(|of| of.cpu)).reduce(u64::saturating_add),
        memory: (samples.iter().filter_map(|of| of.memory)).reduce(u64::saturating_add),
        unmeasured_tasks: samples.iter().filter(|of| of.memory.is_none()).count() as u64,
        peak_memory: stats.and_then(|of| of.peak_memory),
        restarts: Some(stats.map_or(0, |of| of.restarts)),
        oom_kills: Some(stats.map_or(0, |of| of.oom_kills)),
    }
}

/// A task that [`is_running`].
pub fn task(usage: &Usage, task: &Task, details: Option<&TaskDetails>) -> orch::TaskUsage {
    let state = usage.state();
    let sample = usage.of_task(task).copied().unwrap_or_default();
    let details = details.copied().unwrap_or_default();
    let node = task.node.as_ref().and_then(|id| state.node(id));
    let service = task.service().and_then(|id| state.service(id));
    let of_node = node.and_then(|node| given(unsigned(usage.memory(node).total)));
    let container = task.status.container.as_ref();
    orch::TaskUsage {
        id: task.id.to_string(),
        name: task_name(state, task),
        service: service.map(|of| of.spec.name.clone()).unwrap_or_default(),
        node: node.map(|of| of.name().to_owned()).unwrap_or_default(),
        container_id: container.map(|of| of.id.clone()).unwrap_or_default(),
        container_name: container_name(task).unwrap_or_default(),
        cpu: sample.cpu,
        memory: sample.memory,
        memory_limit: given(task.spec.resources.limits.memory_bytes).or(of_node),
        memory_pressure: percent(sample.memory_pressure),
        oom_kills: sample.oom_kills,
        disk_read: details.disk.map(|of| of.input),
        disk_written: details.disk.map(|of| of.output),
        network_received: details.network.map(|of| of.input),
        network_sent: details.network.map(|of| of.output),
        pids: details.pids,
    }
}

/// The nodes that take tasks, each with how well `another` task would fit.
pub fn open_nodes(usage: &Usage, another: Demand) -> Vec<orch::NodeMemory> {
    let nodes = usage.state().nodes().filter(|node| node.is_open());
    let nodes = nodes.map(|node| {
        let memory = usage.memory(node);
        orch::NodeMemory {
            name: node.name().to_owned(),
            total: unsigned(memory.total),
            taken: (memory.is_measured).then(|| unsigned(memory.total - memory.free())),
            reserved: unsigned(memory.demand.reserved),
            unknown_tasks: unsigned(memory.demand.unknown),
            is_under_pressure: memory.is_under_pressure(),
            fit: match memory.fit(another) {
                Fit::Good => orch::Fit::Good,
                Fit::Tight => orch::Fit::Tight,
                Fit::Short(_) => orch::Fit::Short,
            },
        }
    });
    nodes.collect()
}

/// What the next task of a service counts for.
pub fn next_task(usage: &Usage, service: &Service) -> orch::TaskMemory {
    let (state, resources) = (usage.state(), &service.spec.task.resources);
    let demand = Demand::of_new(state, &service.id, &service.spec.task);
    orch::TaskMemory {
        peak: state.stats_of(&service.id).and_then(|of| of.peak_memory),
        reservation: given(resources.reservations.memory_bytes),
        limit: given(resources.limits.memory_bytes),
        expected: given(unsigned(demand.expected)),
        nodes: open_nodes(usage, demand),
    }
}

/// The [`summary`] without the services outside of `scope`.
pub fn summary_for(usage: &Usage, scope: &Scope) -> orch::Usage {
    let is_seen = |name: &str| usage.state().is_service_in(scope, name);
    let mut shown = summary(usage);
    shown.services.retain(|service| is_seen(&service.name));
    for node in &mut shown.nodes {
        if node
            .largest_service
            .take_if(|name| !is_seen(name))
            .is_some()
        {
            node.largest_service_memory = None;
        }
    }
    shown
}
