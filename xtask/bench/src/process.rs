//! The CPU time and memory of the lab's daemons.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use nix::time::ClockId;
use nix::unistd::Pid;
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
    thread::sleep(WARM_UP);
    let before = Vec::from_iter(processes.iter().map(|process| process.cpu_seconds()));
    let began = Instant::now();
    thread::sleep(IDLE);
    let usages = processes.iter().zip(before).map(|(process, before)| {
        Ok(Usage {
            cpu_percent: (process.cpu_seconds()? - before?) / began.elapsed().as_secs_f64() * 100.0,
            megabytes: process.megabytes()?,
            maps: process.map_megabytes()?,
        })
    });
    usages.collect()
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
