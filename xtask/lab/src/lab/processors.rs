//! Gives hosts of the lab separate processors, as separate machines have them.

use std::fs;

use anyhow::{Context, Result, ensure};
use nix::errno::Errno;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use super::host::Host;
use super::layout::netns;
use super::sweep;

/// For `sched_getaffinity` and `sched_setaffinity`, the number 0 means the calling thread.
const THIS_THREAD: Pid = Pid::from_raw(0);

/// A set of this machine's processors.
#[derive(Debug, Clone, Copy)]
pub struct Processors(CpuSet);

impl Processors {
    /// Divides the processors that this thread may use into two halves.
    pub fn halves() -> Result<[Self; 2]> {
        let allowed = sched_getaffinity(THIS_THREAD)?;
        let numbers = (0..CpuSet::count()).filter(|number| allowed.is_set(*number) == Ok(true));
        let numbers: Vec<usize> = numbers.collect();
        ensure!(numbers.len() >= 2, "this needs at least two processors");
        let mut halves = [CpuSet::new(); 2];
        for (index, number) in numbers.iter().enumerate() {
            halves[index * 2 / numbers.len()].set(*number)?;
        }
        Ok(halves.map(Self))
    }

    /// Runs the calling thread only on these processors from now on.
    pub fn bind_this_thread(self) -> Result<()> {
        sched_setaffinity(THIS_THREAD, &self.0).context("cannot choose a thread's processors")
    }

    /// Runs the threads of all processes in a host's network namespace, such as its daemons, only
    /// on these processors from now on. New threads inherit that.
    pub fn bind(self, host: Host) -> Result<()> {
        for process in sweep::processes_in(&[netns(&host.name())])? {
            // Skips processes and threads that have ended since they were listed.
            let threads = fs::read_dir(format!("/proc/{process}/task"));
            for thread in threads.into_iter().flatten().flatten() {
                let thread = Pid::from_raw(thread.file_name().to_string_lossy().parse()?);
                match sched_setaffinity(thread, &self.0) {
                    Ok(()) | Err(Errno::ESRCH) => {}
                    Err(error) => return Err(error).context(host.name()),
                }
            }
        }
        Ok(())
    }
}
