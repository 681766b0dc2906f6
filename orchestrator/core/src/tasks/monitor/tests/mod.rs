//! A cluster whose nodes report how much memory their tasks use.

mod peaks;
mod placement;
mod relief;

use std::collections::BTreeMap;
use std::time::Duration;

use super::Monitor;
use crate::base::ids::ServiceId;
use crate::objects::{ServiceSpec, Task};
use crate::store::usage::{Fill, NodeSample, PERIOD, TaskSample, Usage};
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::{Bench, service_spec};

const MIB: u64 = 1 << 20;
/// The memory of each node, in MiB.
const NODE: u64 = 4096;

struct Cluster {
    bench: Bench,
    monitor: Monitor,
    /// MiB that each task of a service uses.
    sizes: BTreeMap<ServiceId, u64>,
    /// MiB that each node uses beside its tasks.
    other: Vec<u64>,
}

impl Cluster {
    fn new(other: &[u64]) -> Self {
        let mut cluster = Self {
            bench: Bench::with_nodes(other.len().try_into().unwrap()),
            monitor: Monitor::default(),
            sizes: BTreeMap::new(),
            other: other.to_vec(),
        };
        cluster.sample();
        cluster
    }

    /// Creates a service whose tasks use `size` MiB, and lets them start.
    fn deploy(&mut self, spec: ServiceSpec, size: u64) -> ServiceId {
        let id = self.bench.create(spec);
        self.sizes.insert(id.clone(), size);
        self.bench.simulate_nodes();
        id
    }

    /// The same, and waits until its peak is stored.
    fn run(&mut self, name: &str, replicas: u64, size: u64) -> ServiceId {
        let id = self.deploy(service_spec(name, replicas), size);
        self.wait(60);
        id
    }

    fn size(&self, task: &Task) -> Option<u64> {
        let size = self.sizes.get(task.service()?).copied();
        size.filter(|_| task.status.state == TaskState::Running)
    }

    /// MiB that a node uses.
    fn used(&self, index: usize) -> u64 {
        let node = self.bench.node(index);
        let tasks = self.bench.state.tasks_on(&node);
        self.other[index] + tasks.filter_map(|task| self.size(task)).sum::<u64>()
    }

    /// Lets all nodes that are up report, as the leader does.
    fn sample(&mut self) {
        let (mut usage, now) = (self.bench.usage(), self.bench.now);
        for index in 0..self.other.len() {
            let node = self.bench.node(index);
            if !self.bench.state.node(&node).unwrap().may_serve() {
                continue;
            }
            let tasks = self.bench.state.tasks_on(&node).filter_map(|task| {
                let sample = TaskSample {
                    memory: Some(self.size(task)? * MIB),
                    ..TaskSample::default()
                };
                Some((task.id.clone(), sample))
            });
            let (used, total) = (self.used(index) * MIB, NODE * MIB);
            let sample = NodeSample {
                memory: Some(Fill { used, total }),
                tasks: tasks.collect(),
                ..NodeSample::default()
            };
            usage.record(&node, sample, now);
            self.monitor.observe(&usage, &node, now);
        }
        usage.expire(now);
        self.bench.reports = usage.reports().clone();
        if self.monitor.is_due() {
            let monitor = &mut self.monitor;
            let reviewed = self.bench.write(|tx| {
                monitor.review(tx, now);
                Ok(())
            });
            reviewed.unwrap();
        }
    }

    /// Advances the clock. Checks that the incremental sums equal a full recomputation.
    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds / PERIOD.as_secs() {
            let mut followed = self.bench.usage();
            self.bench.advance(PERIOD);
            self.bench.simulate_nodes();
            let reports = self.bench.reports.clone();
            self.sample();
            followed.follow(&self.bench.state);
            assert_eq!(followed, Usage::new(&self.bench.state, reports));
        }
    }

    fn skip(&mut self, hours: u64) {
        self.bench.advance(Duration::from_secs(hours * 3600));
        self.wait(30);
    }

    /// The number of a service's tasks on each node.
    fn spread(&self, id: &ServiceId) -> Vec<usize> {
        let tasks = self.bench.wanted(id);
        let on = |index| {
            let node = Some(self.bench.node(index));
            tasks.iter().filter(|task| task.node == node).count()
        };
        (0..self.other.len()).map(on).collect()
    }

    /// In MiB.
    fn peak(&self, id: &ServiceId) -> Option<u64> {
        Some(self.bench.state.stats_of(id)?.peak_memory? / MIB)
    }
}
