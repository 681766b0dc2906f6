//! The CPU time and memory of the lab's daemons.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use nix::time::ClockId;
use nix::unistd::Pid;
use orch_lab::lab::wiring::links::UPLINK;
use orch_lab::lab::{Daemon, Host};
use xtask_base::wait::{self, secs};

/// A little longer than orchd samples new tasks more often (`orch_core::usage::WARM_UP`).
const WARM_UP: Duration = secs(35);
/// A multiple of the periods of the sampler and of the check of the BPF maps.
const IDLE: Duration = secs(30);

#[derive(Debug, Clone, Copy)]
pub struct Process(Pid);

#[derive(Debug, Clone, Copy)]
pub struct Usage {
    pub cpu_percent: f64,
    /// Includes `maps`.
    pub megabytes: f64,
    /// The megabytes of its BPF maps.
    pub maps: f64,
    pub wakeups_per_second: f64,
    /// Of the whole host, in both directions.
    pub uplink_bytes_per_second: f64,
}

/// What a process has used since its start.
struct Counters {
    cpu_seconds: f64,
    /// By thread, because a thread's count ends with it.
    wakeups: BTreeMap<OsString, f64>,
    uplink_bytes: f64,
}

impl Process {
    pub fn of(host: Host, daemon: Daemon) -> Result<Self> {
        outer_pid(host, host.pid(daemon).context("the daemon has ended")?).map(Self)
    }

    pub fn cpu_seconds(self) -> Result<f64> {
        Ok(Duration::from(ClockId::pid_cpu_clock_id(self.0)?.now()?).as_secs_f64())
    }

    /// Resident memory (RSS) and BPF maps.
    pub fn megabytes(self) -> Result<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
        Ok(kib.context("the daemon has ended")? * 1024.0 / 1e6 + self.map_megabytes()?)
    }

    /// The kernel's memory for the BPF maps that it has open. Exact from Linux 6.4 on.
    fn map_megabytes(self) -> Result<f64> {
        let mut maps = BTreeMap::new();
        for descriptor in fs::read_dir(format!("/proc/{}/fdinfo", self.0))? {
            let info = fs::read_to_string(descriptor?.path()).unwrap_or_default();
            let number = |key| {
                let value = info.lines().find_map(|line| line.strip_prefix(key))?;
                value.trim().parse::<u64>().ok()
            };
            maps.extend(number("map_id:").zip(number("memlock:")));
        }
        Ok(maps.values().sum::<u64>() as f64 / 1e6)
    }

    fn counters(self) -> Result<Counters> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.0))?.flatten();
        let wakeups = threads.filter_map(|thread| {
            let status = fs::read_to_string(thread.path().join("status")).ok()?;
            let count = numbers_after(&status, "voluntary_ctxt_switches:").pop()?;
            Some((thread.file_name(), count))
        });
        let devices = fs::read_to_string(format!("/proc/{}/net/dev", self.0))?;
        // Each direction has eight columns, and begins with its bytes.
        let uplink = numbers_after(&devices, &format!("{UPLINK}:"));
        Ok(Counters {
            cpu_seconds: self.cpu_seconds()?,
            wakeups: wakeups.collect(),
            uplink_bytes: uplink.iter().step_by(8).sum(),
        })
    }

    /// Waits for one `interval` in which the process is mostly idle, but at most for two seconds.
    pub fn await_lull(self, interval: Duration) -> Result<()> {
        let began = Instant::now();
        while began.elapsed() < secs(2) {
            let before = self.cpu_seconds()?;
            thread::sleep(interval);
            if self.cpu_seconds()? - before < interval.as_secs_f64() / 4.0 {
                break;
            }
        }
        Ok(())
    }

    /// Waits for a second in which the process is nearly idle.
    pub fn settle(self) -> Result<()> {
        wait::until("a daemon to be idle", secs(120), || {
            let before = self.cpu_seconds()?;
            thread::sleep(secs(1));
            ensure!(self.cpu_seconds()? - before < 0.1, "it is busy");
            Ok(())
        })
    }
}

/// Waits for the sampler's warm-up, and then measures all processes over the same interval.
pub fn idle(processes: &[Process]) -> Result<Vec<Usage>> {
    warm_up();
    still_idle(processes)
}

/// Waits until orchd no longer treats its tasks as new.
pub fn warm_up() {
    thread::sleep(WARM_UP);
}

/// Measures processes that have had their warm-up.
pub fn still_idle(processes: &[Process]) -> Result<Vec<Usage>> {
    let before = Vec::from_iter(processes.iter().map(|process| process.counters()));
    let began = Instant::now();
    thread::sleep(IDLE);
    let usages = processes.iter().zip(before).map(|(process, before)| {
        let (before, after) = (before?, process.counters()?);
        let seconds = began.elapsed().as_secs_f64();
        let wakeups = (after.wakeups.iter())
            .map(|(thread, count)| count - before.wakeups.get(thread).unwrap_or(&0.0));
        Ok(Usage {
            cpu_percent: (after.cpu_seconds - before.cpu_seconds) / seconds * 100.0,
            megabytes: process.megabytes()?,
            maps: process.map_megabytes()?,
            wakeups_per_second: wakeups.sum::<f64>() / seconds,
            uplink_bytes_per_second: (after.uplink_bytes - before.uplink_bytes) / seconds,
        })
    });
    usages.collect()
}

/// The numbers on the line that begins with `label`.
fn numbers_after(text: &str, label: &str) -> Vec<f64> {
    let line = text
        .lines()
        .find_map(|line| line.trim().strip_prefix(label));
    let words = line.unwrap_or_default().split_whitespace();
    words.filter_map(|word| word.parse().ok()).collect()
}

/// This machine's number for the process that has the number `inner` on a host.
fn outer_pid(host: Host, inner: u32) -> Result<Pid> {
    let namespace = |pid: i32| fs::read_link(format!("/proc/{pid}/ns/pid")).ok();
    let of_host = namespace(host.first_process()?.try_into()?);
    let is_it = |pid: &i32| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        // The line has the process's number in each namespace, the innermost one last.
        let numbers = status.lines().find(|line| line.starts_with("NSpid:"));
        numbers.is_some_and(|numbers| numbers.ends_with(&format!("\t{inner}")))
    };
    let pids = fs::read_dir("/proc")?.flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let found = pids.filter(|pid| namespace(*pid) == of_host).find(is_it);
    found.map(Pid::from_raw).context("the daemon has ended")
}
