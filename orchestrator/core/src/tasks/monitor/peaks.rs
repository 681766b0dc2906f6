//! Finds each service's recent peak of memory, and stores it when it has changed enough.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::base::ids::ServiceId;
use crate::base::time::Timestamp;
use crate::store::usage::{Report, is_warm};
use crate::store::{State, Tx};

/// A peak is lowered after a whole window below it, so it lasts for one to two windows.
const WINDOW: Duration = Duration::from_secs(12 * 3600);
/// The first window after an update, which may have fixed a leak.
const AFTER_UPDATE: Duration = Duration::from_secs(1800);
/// The same for a service that can sleep. With too high a peak it may never wake to disprove that.
const AFTER_UPDATE_OF_SLEEPER: Duration = Duration::from_secs(60);
/// The lowest peak that is stored, in bytes.
const LOWEST: u64 = 8 << 20;
/// Limits the size of a log entry. The next review continues.
const MOST_WRITES: usize = 1000;

/// The highest use of a service's tasks in the current window.
#[derive(Debug, Clone, Copy)]
struct Window {
    /// The newest version of the spec that has run.
    version: u64,
    bytes: u64,
    /// Whether a task was measured after its start, so that the service needs no estimate.
    is_proven: bool,
    /// On the steady clock.
    until: Timestamp,
}

/// The windows of all services.
#[derive(Debug, Default)]
pub(super) struct Peaks(BTreeMap<ServiceId, Window>);

impl Peaks {
    /// Notes the tasks of a report. `now` is on the steady clock.
    pub(super) fn observe(&mut self, state: &State, report: &Report, now: Timestamp) {
        for (id, sample) in &report.sample.tasks {
            // The tasks of a job may never get old enough, nor those that sleep.
            let task = state.task(id);
            let owner = task.and_then(|task| state.service(task.service()?));
            let sleeps = owner.is_some_and(|service| service.spec.sleep_group().is_some());
            let task = task.filter(|task| task.runs_once || sleeps || is_warm(task, report));
            let Some((task, bytes)) = task.zip(sample.memory) else {
                continue;
            };
            let Some(service) = task.service() else {
                continue;
            };
            let version = task.spec_version;
            let begin = |length: Duration| Window {
                version,
                bytes,
                is_proven: false,
                until: now + length,
            };
            let window = self.0.entry(service.clone()).or_insert(begin(WINDOW));
            if version > window.version && sleeps {
                *window = begin(AFTER_UPDATE_OF_SLEEPER);
            } else if version > window.version {
                *window = begin(AFTER_UPDATE);
            } else if version == window.version {
                window.bytes = window.bytes.max(bytes);
            }
            window.is_proven |= task.runs_once || is_warm(task, report);
        }
    }

    /// Stores the peaks that have risen, and those that have fallen by a quarter.
    pub(super) fn store(&mut self, tx: &mut Tx<'_>, now: Timestamp) {
        self.0.retain(|id, _| tx.service(id).is_some());
        let mut writes = 0;
        for (id, window) in self.0.iter_mut().filter(|(_, window)| window.bytes > 0) {
            let peak = round_up(window.bytes);
            let stored = tx.stats_of(id).and_then(|stats| stats.peak_memory);
            let is_over = now >= window.until && window.is_proven;
            if stored.is_none_or(|stored| peak > stored || (is_over && peak < stored / 4 * 3)) {
                tx.update_stats(id, |stats| stats.peak_memory = Some(peak));
                writes += 1;
            }
            let estimate = tx.stats_of(id).and_then(|stats| stats.estimated_memory);
            if window.is_proven && estimate.is_some() {
                tx.update_stats(id, |stats| stats.estimated_memory = None);
                writes += 1;
            }
            if is_over {
                (window.bytes, window.until) = (0, now + WINDOW);
            }
            if writes >= MOST_WRITES {
                return;
            }
        }
    }
}

/// Rounds up by at most an eighth, so a peak changes eight times while the use doubles.
fn round_up(bytes: u64) -> u64 {
    let bytes = bytes.clamp(LOWEST, u64::MAX / 2);
    bytes.next_multiple_of(1 << (bytes.ilog2() - 3))
}
