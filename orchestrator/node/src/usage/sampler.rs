//! Makes samples of a node and its tasks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_core::base::ids::TaskId;
use orch_core::objects::Task;
use orch_core::usage::{Fill, NodeSample, PERIOD, TaskSample, WARM_UP};
use orchd_trust::disk;

use super::cgroup::Cgroup;
use super::host::Host;
use crate::probation;

/// Turns readings of CPU time into a rate.
#[derive(Debug, Default)]
struct CpuRate(Option<(Instant, u64)>);

impl CpuRate {
    /// Billionths of a CPU since the last reading. `None` for the first one.
    fn next(&mut self, nanoseconds: Option<u64>, now: Instant) -> Option<u64> {
        let (at, before) = std::mem::replace(&mut self.0, nanoseconds.map(|time| (now, time)))?;
        let used = u128::from(nanoseconds?.checked_sub(before)?);
        let rate = (used * 1_000_000_000).checked_div((now - at).as_nanos())?;
        rate.try_into().ok()
    }
}

/// A task whose process runs.
#[derive(Debug)]
struct Running {
    pid: i64,
    cgroup: Option<Cgroup>,
    first_seen: Instant,
    /// Until its probation has ended.
    probation_score: Option<i64>,
    cpu: CpuRate,
    sample: TaskSample,
}

/// What the next sample needs from earlier ones.
#[derive(Debug)]
pub(super) struct Sampler {
    host: Host,
    cpu: CpuRate,
    running: BTreeMap<TaskId, Running>,
    /// When all tasks were last read.
    complete_at: Option<Instant>,
    /// Whether the last sample lacked the node's CPU, which takes two readings.
    is_first: bool,
    /// The OOM kills of each task that the node knows, and of all tasks so far.
    oom_kills: (BTreeMap<TaskId, u64>, u64),
}

impl Sampler {
    pub(super) fn new(proc: &Path) -> Self {
        Self {
            host: Host::new(proc),
            cpu: CpuRate::default(),
            running: BTreeMap::new(),
            complete_at: None,
            is_first: true,
            oom_kills: Default::default(),
        }
    }

    /// Whether a sample is due. New tasks are read more often, because the next placement depends
    /// on their size.
    pub(super) fn is_due(&self, tasks: &[Arc<Task>], now: Instant) -> bool {
        let is_new = |task: &Task| self.running.get(&task.id).is_none_or(|of| of.is_young(now));
        let mut running = tasks.iter().filter(|task| process_of(task).is_some());
        self.is_first || self.is_complete_due(now) || running.any(|task| is_new(task))
    }

    pub(super) fn is_complete_due(&self, now: Instant) -> bool {
        // Ticks are never exactly on time.
        let period = PERIOD - Duration::from_millis(500);
        self.complete_at.is_none_or(|at| now - at >= period)
    }

    /// Reads what is due. `data_root` is the engine's directory.
    pub(super) fn sample(
        &mut self,
        tasks: &[Arc<Task>],
        data_root: Option<&Path>,
        now: Instant,
    ) -> NodeSample {
        let is_complete = self.is_complete_due(now);
        self.is_first = self.complete_at.is_none();
        if is_complete {
            self.complete_at = Some(now);
        }
        // The leader subtracts the tasks' memory from the node's. A task that ends or grows
        // meanwhile must not make the rest seem smaller, so the larger of two readings counts.
        let before = self.host.memory();
        self.read_tasks(tasks, is_complete, now);
        let (limited, mut memory) = self.host.memory().unzip();
        // The first task may just have revealed the node's limit.
        if let Some(((_, before), after)) = before.zip(memory.as_mut())
            && before.total == after.total
        {
            after.used = after.used.max(before.used);
        }
        let of_tasks = self.count_oom_kills(tasks);
        let limited = limited.flatten();
        let (time, cpus) = self.host.cpu().unzip();
        let cpu = self.cpu.next(time, now).zip(cpus);
        let samples = self.running.iter().map(|(id, of)| (id.clone(), of.sample));
        NodeSample {
            cpu: cpu.map(|(used, total)| Fill {
                used: used.min(total),
                total,
            }),
            memory,
            disk: (data_root.and_then(disk::used_of)).map(|(used, total)| Fill { used, total }),
            pressure: self.host.pressure(limited.as_ref()),
            oom_kills: match limited {
                None => self.host.oom_kills(),
                Some(cgroup) if cgroup.counts_oom_kills_below() => cgroup.oom_kills(),
                Some(_) => Some(of_tasks),
            },
            tasks: samples.collect(),
            ..NodeSample::default()
        }
    }

    fn read_tasks(&mut self, tasks: &[Arc<Task>], is_complete: bool, now: Instant) {
        let mut known = std::mem::take(&mut self.running);
        for task in tasks {
            let Some((container, pid)) = process_of(task) else {
                continue;
            };
            let same = known.remove(&task.id).filter(|running| running.pid == pid);
            let mut running = same.unwrap_or_else(|| Running {
                pid,
                cgroup: self.host.find_container(container, pid),
                first_seen: now,
                probation_score: task.probation_score(),
                cpu: CpuRate::default(),
                sample: TaskSample::default(),
            });
            if is_complete || running.is_young(now) {
                running.read(now);
            } else if let Some(cgroup) = &running.cgroup {
                // It is part of the node's figure, so both must be from the same moment.
                running.sample.memory = cgroup.working_set();
            }
            if let Some((score, cgroup)) = running.probation_score.zip(running.cgroup.as_ref()) {
                let set =
                    |score| probation::set_score(self.host.proc(), &cgroup.processes(), score);
                if now - running.first_seen >= probation::PERIOD && set(0) {
                    running.probation_score = None;
                } else if now - running.first_seen < probation::PERIOD
                    && task.container_origin.is_some()
                {
                    // Its container starts with the score of an earlier task.
                    set(score);
                }
            }
            self.running.insert(task.id.clone(), running);
        }
    }

    /// A container's cgroup is gone with its last process, so only the task's status shows the
    /// kill that has ended it.
    fn count_oom_kills(&mut self, tasks: &[Arc<Task>]) -> u64 {
        let (known, total) = &mut self.oom_kills;
        let counts = tasks.iter().filter_map(|task| {
            let before = known.get(&task.id).copied().unwrap_or(0);
            let read = self
                .running
                .get(&task.id)
                .and_then(|of| of.sample.oom_kills);
            let count = before.max(read.unwrap_or(task.ran_out_of_memory().into()));
            *total += count - before;
            (count > 0).then(|| (task.id.clone(), count))
        });
        *known = counts.collect();
        *total
    }
}

impl Running {
    fn is_young(&self, now: Instant) -> bool {
        now - self.first_seen < WARM_UP
    }

    fn read(&mut self, now: Instant) {
        let Some(cgroup) = &self.cgroup else {
            return;
        };
        self.sample = TaskSample {
            cpu: self.cpu.next(cgroup.cpu_time(), now),
            memory: cgroup.working_set(),
            memory_pressure: cgroup.pressure("memory"),
            oom_kills: cgroup.oom_kills(),
        };
    }
}

/// The ID and the process of a task's container, while it runs.
pub(super) fn process_of(task: &Task) -> Option<(&str, i64)> {
    let container = task.status.container.as_ref()?;
    (task.occupies_node() && container.pid > 0).then_some((&container.id, container.pid))
}
