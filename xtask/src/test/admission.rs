//! Starts a scenario beside others only if the machine has room for it.
//!
//! Daemons keep their deadlines by the clock, however slow the machine is. If labs starve each
//! other, their managers hold elections and count hosts as lost. No fixed number fits: three labs
//! keep two fast CPUs busy, and one does that with two slow ones.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use xtask_base::interrupt;
use xtask_base::phase::CpuTime;

/// How long the load is measured. Shorter times would take a scenario's pause for its load.
const WINDOW: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(100);

/// Counts the scenarios that run.
#[derive(Default)]
pub struct Admission {
    /// Held while one scenario waits, so that the next one measures its load too.
    turn: Mutex<()>,
    running: AtomicU64,
}

impl Admission {
    /// Waits for room, and then does the `work`.
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        let turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        while !self.finds_room() {}
        self.running.fetch_add(1, Ordering::SeqCst);
        drop(turn);
        let result = work();
        self.running.fetch_sub(1, Ordering::SeqCst);
        result
    }

    fn finds_room(&self) -> bool {
        let (began, before) = (Instant::now(), CpuTime::now());
        loop {
            let running = self.running.load(Ordering::SeqCst);
            if running == 0 || interrupt::raised() {
                return true;
            } else if began.elapsed() >= WINDOW {
                return has_room(&CpuTime::now().since(&before), running);
            }
            thread::sleep(POLL);
        }
    }
}

/// Whether one more scenario fits that needs as much as each of those that are `running`.
fn has_room(time: &CpuTime, running: u64) -> bool {
    let spare = time.idle + time.background;
    spare * running >= time.user + time.kernel
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenario_starts_if_as_much_time_is_spare_as_each_other_one_takes() {
        let time = |busy, idle, background| CpuTime {
            user: busy,
            kernel: 0,
            idle,
            background,
        };
        assert!(has_room(&time(50, 50, 0), 1));
        assert!(!has_room(&time(60, 40, 0), 1));
        assert!(has_room(&time(60, 40, 0), 2));
        assert!(!has_room(&time(70, 30, 0), 2));
        assert!(has_room(&time(50, 0, 50), 1));
    }
}
