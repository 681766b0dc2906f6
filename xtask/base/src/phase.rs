//! Announces and measures the phases of a task, so that every run shows where its time goes.

use std::fs;
use std::io::{self, IsTerminal as _};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// `/proc/stat` counts in hundredths of a second on all supported architectures (`USER_HZ`).
const TICKS_PER_SECOND: u64 = 100;

/// Users take a command that is silent for half a minute for one that hangs.
const HEARTBEAT: Duration = Duration::from_secs(25);

/// One line for each finished phase.
static FINISHED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Runs `work`, and prints a line at each [`HEARTBEAT`] until it ends.
pub fn with_heartbeat<T>(name: &str, work: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    // Cargo's progress bar may be on the current line.
    let erase = if io::stdout().is_terminal() {
        "\r\x1b[K"
    } else {
        ""
    };
    thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(HEARTBEAT) == Err(RecvTimeoutError::Timeout) {
                let seconds = start.elapsed().as_secs();
                println!(
                    "{erase}    ... {name}: {}:{:02} so far",
                    seconds / 60,
                    seconds % 60
                );
            }
        });
        work()
    })
}

/// Announces `work`, runs it [`with_heartbeat`] and records its time for [`print_summary`].
pub fn timed<T>(name: &str, work: impl FnOnce() -> T) -> T {
    let (start, before) = (Instant::now(), CpuTime::now());
    println!("== {name}");
    let result = with_heartbeat(name, work);
    let (elapsed, used) = (start.elapsed().as_secs(), CpuTime::now().since(&before));
    let user = (used.user + used.background) / TICKS_PER_SECOND;
    let kernel = used.kernel / TICKS_PER_SECOND;
    let mut finished = FINISHED.lock().unwrap_or_else(PoisonError::into_inner);
    finished.push(format!("{elapsed:7} {user:7} {kernel:7}  {name}"));
    result
}

/// Prints the times of the phases since the last summary, if there were any.
pub fn print_summary() {
    let mut finished = FINISHED.lock().unwrap_or_else(PoisonError::into_inner);
    if !finished.is_empty() {
        println!("== phases, in seconds; CPU time is that of the whole machine:");
        println!("elapsed    user  kernel");
        finished.drain(..).for_each(|line| println!("{line}"));
    }
}

/// Forgets the phases so far, for a task that does not show their times.
pub fn discard_summary() {
    FINISHED
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .clear();
}

/// Ticks of the whole machine. `getrusage` would miss the lab's daemons, which nothing waits for.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CpuTime {
    /// In programs of the usual priority, or a higher one.
    pub user: u64,
    /// In programs of a lower priority.
    pub background: u64,
    /// In system calls and interrupts.
    pub kernel: u64,
    /// With nothing to run, or waiting for a disk.
    pub idle: u64,
}

impl CpuTime {
    /// Since the machine has booted.
    pub fn now() -> Self {
        Self::parse(&fs::read_to_string("/proc/stat").unwrap_or_default()).unwrap_or_default()
    }

    /// The ticks that have been added to `earlier` ones.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            user: self.user.saturating_sub(earlier.user),
            background: self.background.saturating_sub(earlier.background),
            kernel: self.kernel.saturating_sub(earlier.kernel),
            idle: self.idle.saturating_sub(earlier.idle),
        }
    }

    fn parse(stat: &str) -> Option<Self> {
        let fields = stat.split_whitespace().skip(1);
        let ticks: Vec<u64> = fields.map_while(|field| field.parse().ok()).collect();
        let [user, nice, system, idle, iowait, irq, softirq] = ticks.first_chunk()?;
        Some(Self {
            user: *user,
            background: *nice,
            kernel: system + irq + softirq,
            idle: idle + iowait,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupts_count_as_kernel_time_and_waits_for_disks_as_idle_time() {
        let time = CpuTime::parse("cpu  1 2 4 8 16 32 64 128 0 0\ncpu0 1 1");
        assert_eq!(
            time,
            Some(CpuTime {
                user: 1,
                background: 2,
                kernel: 100,
                idle: 24,
            })
        );
    }
}
