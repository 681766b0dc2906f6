//! Reads the figures of the whole node: those of `/proc`, or of the cgroup that limits it.

use std::fs;
use std::path::{Path, PathBuf};

use orch_core::usage::{Fill, Pressure, Transferred};

use super::cgroup::{self, Cgroup, Hierarchies, field};

const NANO: u64 = 1_000_000_000;
/// Nanoseconds in the unit of `/proc/stat`. `USER_HZ` is 100 on all supported architectures.
const TICK: u64 = NANO / 100;

/// The kernel's interfaces.
#[derive(Debug, Clone)]
pub(super) struct Host {
    proc: PathBuf,
    hierarchies: Hierarchies,
    /// A cgroup below all limits of the node: that of a task, or until there is one, orchd's.
    inner: PathBuf,
}

impl Host {
    /// The host whose proc file system is at `proc`.
    pub(super) fn new(proc: &Path) -> Self {
        let read = |file| fs::read_to_string(proc.join(file)).unwrap_or_default();
        let own = read("self/cgroup");
        let hierarchies = Hierarchies::parse(&read("self/mountinfo"));
        Self {
            proc: proc.to_owned(),
            inner: hierarchies
                .path_in(&own)
                .unwrap_or(Path::new("/"))
                .to_owned(),
            hierarchies,
        }
    }

    /// Where its proc file system is.
    pub(super) fn proc(&self) -> &Path {
        &self.proc
    }

    fn read(&self, file: &str) -> Option<String> {
        fs::read_to_string(self.proc.join(file)).ok()
    }

    /// The cgroup of a container, which is named after it. Its process may be in one below.
    pub(super) fn find_container(&mut self, id: &str, pid: i64) -> Option<Cgroup> {
        let cgroups = self.read(&format!("{pid}/cgroup"))?;
        let has_id = |path: &&Path| {
            path.file_name()
                .is_some_and(|name| name.to_string_lossy().contains(id))
        };
        let path = self
            .hierarchies
            .path_in(&cgroups)?
            .ancestors()
            .filter(has_id)
            .last()?;
        path.clone_into(&mut self.inner);
        Some(self.hierarchies.cgroup(path))
    }

    /// The cgroup with the lowest limit, if that is below the `machine`'s amount.
    fn limited(&self, machine: u64, limit: fn(&Cgroup) -> Option<u64>) -> Option<(Cgroup, u64)> {
        // The limit of the inner cgroup is not the node's, unless that is the root of a container.
        let outer = self.inner.parent().unwrap_or(&self.inner).ancestors();
        let cgroups = outer.map(|path| self.hierarchies.cgroup(path));
        let limits = cgroups.filter_map(|cgroup| limit(&cgroup).map(|limit| (cgroup, limit)));
        limits
            .filter(|(_, limit)| *limit < machine)
            .min_by_key(|(_, limit)| *limit)
    }

    /// Its memory, and the cgroup that limits it.
    pub(super) fn memory(&self) -> Option<(Option<Cgroup>, Fill)> {
        let meminfo = self.read("meminfo")?;
        let bytes = |key| field(&meminfo, key)?.checked_mul(1024);
        let (total, available) = (bytes("MemTotal:")?, bytes("MemAvailable:")?);
        let available = available.saturating_add(self.zfs_cache().unwrap_or(0));
        let Some((cgroup, total)) = self.limited(total, Cgroup::memory_limit) else {
            let used = total.saturating_sub(available);
            return Some((None, Fill { used, total }));
        };
        // The machine may have less left than the limit allows.
        let used = cgroup.working_set()?.max(total.saturating_sub(available));
        Some((Some(cgroup), Fill { used, total }))
    }

    /// The bytes that ZFS gives back when memory is short. `MemAvailable` does not include them.
    fn zfs_cache(&self) -> Option<u64> {
        let statistics = self.read("spl/kstat/zfs/arcstats")?;
        // Each line has a name, a type and a value.
        let value = |name: &str| {
            let mut lines = statistics.lines();
            let line = lines.find(|line| line.split_whitespace().next() == Some(name))?;
            line.split_whitespace().nth(2)?.parse::<u64>().ok()
        };
        Some(value("size")?.saturating_sub(value("c_min")?))
    }

    /// Its CPU time in nanoseconds, and its CPUs in billionths.
    pub(super) fn cpu(&self) -> Option<(u64, u64)> {
        let stat = self.read("stat")?;
        let lines = stat.lines().take_while(|line| line.starts_with("cpu"));
        let cpus = lines.count().checked_sub(1)? as u64 * NANO;
        if let Some((cgroup, limit)) = self.limited(cpus, Cgroup::cpu_limit) {
            return Some((cgroup.cpu_time()?, limit));
        }
        // user, nice, system, idle, iowait, irq, softirq
        let ticks = stat.split_whitespace().skip(1).take(7).enumerate();
        let busy = ticks.filter(|(column, _)| !matches!(column, 3 | 4));
        let busy: Option<u64> = busy.map(|(_, ticks)| ticks.parse::<u64>().ok()).sum();
        Some((busy?.checked_mul(TICK)?, cpus))
    }

    /// The stalls of the machine, or of the cgroup that limits the node.
    pub(super) fn pressure(&self, limited: Option<&Cgroup>) -> Pressure {
        let [cpu, memory, io] = ["cpu", "memory", "io"].map(|resource| match limited {
            Some(cgroup) => cgroup.pressure(resource),
            None => cgroup::pressure(&self.read(&format!("pressure/{resource}"))?),
        });
        Pressure { cpu, memory, io }
    }

    /// Processes that the OOM killer has ended since the boot.
    pub(super) fn oom_kills(&self) -> Option<u64> {
        field(&self.read("vmstat")?, "oom_kill")
    }

    /// The traffic in the network namespace of a process, without loopback.
    pub(super) fn network(&self, pid: i64) -> Option<Transferred> {
        let mut sum = Transferred::default();
        let devices = self.read(&format!("{pid}/net/dev"))?;
        for (name, counters) in devices.lines().filter_map(|line| line.split_once(':')) {
            if name.trim() != "lo" {
                let mut counters = counters.split_whitespace();
                sum.input = sum.input.saturating_add(counters.next()?.parse().ok()?);
                sum.output = sum.output.saturating_add(counters.nth(7)?.parse().ok()?);
            }
        }
        Some(sum)
    }
}
