//! Places threads in network namespaces and on CPUs.

use std::fs::File;
use std::path::Path;
use std::thread;

use anyhow::{Context, Result, bail};
use nix::sched::{CloneFlags, CpuSet, sched_setaffinity, setns};
use nix::unistd::Pid;

/// Runs `work` on its own thread in a network namespace, and waits for its result. Sockets that
/// `work` opens stay in that namespace.
pub fn within<T: Send>(network: &Path, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let ended = thread::scope(|scope| {
        let inside = scope.spawn(|| enter(network).and_then(|()| work()));
        inside.join()
    });
    ended.unwrap_or_else(|_| bail!("the work in {} panicked", network.display()))
}

pub fn enter(network: &Path) -> Result<()> {
    let entered = File::open(network).map(|file| setns(file, CloneFlags::CLONE_NEWNET));
    entered?.with_context(|| format!("cannot enter {}", network.display()))
}

/// Starts a server on the last processor. It ends with the process.
pub fn on_last_processor(work: impl FnOnce() + Send + 'static) {
    let last = thread::available_parallelism().map_or(0, |count| count.get() - 1);
    thread::spawn(move || {
        // If pinning is not allowed, the kernel chooses the processor.
        _ = pin(last);
        work();
    });
}

pub fn pin(processor: usize) -> Result<()> {
    let mut set = CpuSet::new();
    set.set(processor)?;
    Ok(sched_setaffinity(Pid::from_raw(0), &set)?)
}
