//! Samples of made-up `/proc` and cgroup trees. The lab and the emulated machines have real ones.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_core::objects::task::{ContainerStatus, TaskOwner};
use orch_core::objects::{Cause, Task};
use orch_core::tasks::task_state::TaskState;
use orch_core::usage::{Fill, NodeSample, TaskSample, Transferred};
use orchd_cluster::fixtures;
use tempfile::TempDir;

use super::sampler::Sampler;

const MIB: u64 = 1 << 20;

struct Machine(TempDir);

impl Machine {
    /// 8 GiB with 6 GiB available, and two CPUs. `mounts` has types, mount points and options.
    fn new(mounts: &[(&str, &str, &str)], own: &str, of_task: &str) -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        let root = machine.0.path().display();
        let mounts = mounts.iter().map(|(kind, point, options)| {
            format!("30 24 0:26 / {root}/{point} rw shared:4 - {kind} {kind} rw,{options}\n")
        });
        machine.write(&[
            ("self/mountinfo", &mounts.collect::<String>()),
            ("self/cgroup", own),
            ("7/cgroup", of_task),
            (
                "7/net/dev",
                "a | b\n lo: 9 0 0 0 0 0 0 0 9\neth0:100 1 0 0 0 0 0 0 200 2\n",
            ),
            (
                "meminfo",
                "MemTotal:  8388608 kB\nMemAvailable:  6291456 kB\n",
            ),
            (
                "stat",
                "cpu  10 0 10 999 99 0 0 0\ncpu0 1\ncpu1 1\nintr 5\n",
            ),
            ("vmstat", "oom_kill 4\n"),
            (
                "pressure/memory",
                "some avg10=12.05 avg60=0.00\nfull avg10=1.00\n",
            ),
        ]);
        machine
    }

    fn write(&self, files: &[(&str, &str)]) {
        for (file, content) in files {
            let path = self.0.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
    }

    /// The second of two samples, between which 2 s pass and `later` is written.
    fn sample(&self, later: &[(&str, &str)]) -> (NodeSample, TaskSample) {
        let (mut sampler, start, tasks) = (Sampler::new(self.0.path()), Instant::now(), [task()]);
        assert_eq!(sampler.sample(&tasks, None, start).cpu, None);
        self.write(later);
        let sample = sampler.sample(&tasks, None, start + Duration::from_secs(2));
        let of_task = sample.tasks[&tasks[0].id];
        (sample, of_task)
    }
}

fn task() -> Arc<Task> {
    let state = fixtures::state();
    let mut task = Task::clone(state.tasks().next().unwrap());
    task.status.state = TaskState::Running;
    task.status.container = Some(ContainerStatus {
        id: "c0ffee".to_owned(),
        pid: 7,
        ..ContainerStatus::default()
    });
    Arc::new(task)
}

fn fill(used: u64, total: u64) -> Option<Fill> {
    Some(Fill { used, total })
}

#[test]
fn cgroup_v2_gives_all_figures_and_the_limit_of_orchd_is_not_the_nodes() {
    let own = "0::/system.slice/orchd.service\n";
    // The hierarchy of version 1 is not mounted.
    let of_task = "4:memory:/\n0::/system.slice/docker-c0ffee.scope/init.scope\n";
    let machine = Machine::new(&[("cgroup2", "v2", "nsdelegate")], own, of_task);
    let file = |name: &str| format!("v2/system.slice/docker-c0ffee.scope/{name}");
    machine.write(&[
        ("v2/system.slice/memory.max", "max\n"),
        ("v2/system.slice/cpu.max", "max 100000\n"),
        ("v2/system.slice/orchd.service/memory.max", "4096\n"),
        (&file("memory.max"), "8192\n"),
        (&file("memory.current"), "5000\n"),
        (&file("memory.stat"), "active_file 7\ninactive_file 1000\n"),
        (&file("memory.events"), "oom 3\noom_kill 2\noom_kill_x 9\n"),
        (&file("memory.pressure"), "some avg10=0.07 avg60=0.00\n"),
        (&file("cpu.stat"), "usage_usec 1000000\n"),
        (
            &file("io.stat"),
            "8:0 rbytes=1 wbytes=2 rios=9\n8:16 rbytes=10 wbytes=20\n",
        ),
        (&file("pids.current"), "3\n"),
    ]);
    let tasks = [task()];
    let (node, task) = machine.sample(&[
        (&file("cpu.stat"), "usage_usec 2000000\n"),
        ("stat", "cpu  210 0 110 5000 500 0 0 0\ncpu0 1\ncpu1 1\n"),
    ]);
    let details = super::details::read(machine.0.path(), &tasks)[&tasks[0].id];
    let transferred = |input, output| Some(Transferred { input, output });
    let expected = TaskSample {
        cpu: Some(500_000_000),
        memory: Some(4000),
        memory_pressure: Some(7),
        oom_kills: Some(2),
    };
    assert_eq!(task, expected);
    let expected = orch_core::usage::TaskDetails {
        disk: transferred(11, 22),
        network: transferred(100, 200),
        pids: Some(3),
    };
    assert_eq!(details, expected);
    assert_eq!(node.memory, fill(2048 * MIB, 8192 * MIB));
    assert_eq!(node.cpu, fill(1_500_000_000, 2_000_000_000));
    assert_eq!(
        (node.oom_kills, node.pressure.memory),
        (Some(4), Some(1205))
    );
    assert_eq!(node.pressure.io, None);
}

fn limited_v1() -> Machine {
    let mounts = [
        ("cgroup", "memory", "memory"),
        ("cgroup", "cpu", "cpu,cpuacct"),
    ];
    let machine = Machine::new(&mounts, "4:memory:/\n", "4:memory:/n1/c0ffee\n0::/\n");
    machine.write(&[
        ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ("memory/n1/memory.limit_in_bytes", "1073741824\n"),
        ("memory/n1/memory.usage_in_bytes", "3145728\n"),
        (
            "memory/n1/memory.stat",
            "inactive_file 0\ntotal_inactive_file 1048576\n",
        ),
        ("memory/n1/c0ffee/memory.usage_in_bytes", "900\n"),
        ("memory/n1/c0ffee/memory.stat", "total_inactive_file 100\n"),
        ("cpu/cpu.cfs_quota_us", "-1\n"),
        ("cpu/n1/cpu.cfs_quota_us", "50000\n"),
        ("cpu/n1/cpu.cfs_period_us", "100000\n"),
        ("cpu/n1/cpuacct.usage", "0\n"),
    ]);
    machine
}

#[test]
fn node_in_a_cgroup_v1_reports_its_limits() {
    let (node, task) = limited_v1().sample(&[("cpu/n1/cpuacct.usage", "500000000\n")]);
    assert_eq!(node.memory, fill(2 * MIB, 1024 * MIB));
    assert_eq!(node.cpu, fill(250_000_000, 500_000_000));
    assert_eq!(
        node.pressure.memory, None,
        "the machine's is not the node's"
    );
    assert_eq!((task.memory, task.cpu), (Some(800), None));
}

/// Otherwise the leader would count its memory as free twice, once the task has ended.
#[test]
fn task_that_exits_between_two_complete_samples_has_no_memory_in_the_next_one() {
    let machine = limited_v1();
    let (mut sampler, start, tasks) = (Sampler::new(machine.0.path()), Instant::now(), [task()]);
    let mut memory_after = |seconds| {
        let sample = sampler.sample(&tasks, None, start + Duration::from_secs(seconds));
        sample.tasks[&tasks[0].id].memory
    };
    assert_eq!([memory_after(0), memory_after(60)], [Some(800); 2]);
    machine.write(&[("memory/n1/c0ffee/memory.usage_in_bytes", "100\n")]);
    assert_eq!(memory_after(62), Some(0));
}

#[test]
fn oom_kill_that_ends_a_task_counts_once() {
    let machine = limited_v1();
    let (mut sampler, now) = (Sampler::new(machine.0.path()), Instant::now());
    let mut killed = Task::clone(&task());
    (killed.status.state, killed.status.cause) = (TaskState::Failed, Some(Cause::OutOfMemory));
    let killed = Arc::new(killed);
    let counts = [vec![task()], vec![killed.clone()], vec![killed], Vec::new()]
        .map(|tasks| sampler.sample(&tasks, None, now).oom_kills.unwrap());
    assert_eq!(counts, [0, 1, 1, 1]);
}

#[test]
fn figures_are_unknown_without_a_controller_or_with_another_programs_process() {
    for of_task in ["0::/docker/c0ffee\n", "0::/user.slice\n"] {
        let machine = Machine::new(&[("cgroup2", "v2", "")], "0::/\n", of_task);
        machine.write(&[("v2/user.slice/memory.current", "1\n")]);
        let (node, task) = machine.sample(&[]);
        assert_eq!(task, TaskSample::default());
        assert!(node.memory.is_some());
    }
}

#[test]
fn cache_of_zfs_above_its_minimum_is_available_memory() {
    let machine = Machine::new(&[], "0::/\n", "0::/\n");
    for (size, used) in [(3 << 29, 1 << 30), (1 << 20, 2 << 30), (9_u64 << 30, 0)] {
        let statistics = format!(
            "9 1 0x01 147 39984 5 6\nname   type data\nc      4    1\nc_min  4    536870912\n\
             size   4    {size}\ndata_size 4 7\n"
        );
        let (node, _) = machine.sample(&[("spl/kstat/zfs/arcstats", &statistics)]);
        assert_eq!(node.memory, fill(used, 8 << 30), "{size}");
    }
}

#[test]
fn probation_ends_after_its_period_for_the_processes_that_have_chosen_no_score() {
    let machine = Machine::new(&[("cgroup2", "v2", "")], "0::/\n", "0::/c0ffee\n");
    machine.write(&[
        ("v2/c0ffee/cgroup.procs", "7\n8\n"),
        ("v2/c0ffee/child/cgroup.procs", "9\n"),
        ("7/oom_score_adj", "999\n"),
        ("8/oom_score_adj", "1000\n"),
        ("9/oom_score_adj", "999\n"),
    ]);
    let mut task = Task::clone(&task());
    if let TaskOwner::Service { labels, .. } = &mut task.owner {
        labels.insert("orch.sleep.after".to_owned(), "1h".to_owned());
    }
    let (tasks, start) = ([Arc::new(task)], Instant::now());
    let mut sampler = Sampler::new(machine.0.path());
    for (seconds, wanted) in [(0, "999 1000 999"), (59, "999 1000 999"), (60, "0 1000 0")] {
        sampler.sample(&tasks, None, start + Duration::from_secs(seconds));
        let scores = [7, 8, 9].map(|pid| {
            let file = machine.0.path().join(format!("{pid}/oom_score_adj"));
            fs::read_to_string(file).unwrap().trim().to_owned()
        });
        assert_eq!(scores.join(" "), wanted, "after {seconds} s");
    }
}
