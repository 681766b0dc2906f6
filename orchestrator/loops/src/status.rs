//! The status of every loop of this process.
//!
//! The age of a round is counted in steps of the [`watchdog`], and not read from a clock. So the
//! time in which the process was suspended makes no loop hang.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use crate::tick;

/// A round that takes longer hangs. Calls to the engine and to managers time out much earlier.
pub(crate) const ROUND_LIMIT: Duration = Duration::from_mins(10);
/// The watchdog's period. Other loops have the same one, so it wakes no idle daemon.
pub(crate) const STEP: Duration = Duration::from_secs(5);
/// A loop must run for this long without a panic to recover.
pub(crate) const RECOVERY: Duration = Duration::from_secs(60);
/// After this many panics, each less than [`RECOVERY`] after the last, a loop keeps failing.
pub(crate) const REPEATED: u32 = 3;

/// The status of every loop that has run, by its name.
pub type Statuses = BTreeMap<&'static str, Status>;

/// The status of a loop. Loops of the same name, such as one for each task, share it.
#[derive(Debug, Clone, Copy)]
pub struct Status {
    /// Whether it runs now.
    pub is_running: bool,
    /// Whether the node cannot run tasks without it.
    pub is_vital: bool,
    /// The time between its rounds; `None` if it waits for events by itself.
    pub period: Option<Duration>,
    /// How often it was started again after a panic.
    pub restarts: u64,
    /// Its last round that did not panic. If it marks no rounds, each wake-up counts as one.
    pub last_round: Option<LastRound>,
    /// Whether it has panicked, and not recovered yet.
    pub has_panicked: bool,
    /// For how long it has kept panicking, if it does.
    pub failing_for: Option<Duration>,
    /// Whether a round is overdue, or it has blocked its thread for as long.
    pub hangs: bool,
}

impl Status {
    /// Whether nothing is wrong with it.
    pub fn is_healthy(&self) -> bool {
        !self.has_panicked && !self.hangs
    }
}

/// A round that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastRound {
    /// When it ended.
    pub ended_at: SystemTime,
    /// How long it took.
    pub duration: Duration,
}

/// What is known of the loops of one name.
#[derive(Default)]
pub(crate) struct Record {
    pub instances: usize,
    pub is_vital: bool,
    pub period: Option<Duration>,
    pub marks_rounds: bool,
    pub last_round: Option<LastRound>,
    restarts: u64,
    series: Option<Series>,
    open: BTreeMap<u64, OpenRound>,
    next_id: u64,
}

/// Panics with less than [`RECOVERY`] between them.
#[derive(Clone, Copy)]
struct Series {
    count: u32,
    first: Instant,
    last: Instant,
}

struct OpenRound {
    began: Instant,
    age: Duration,
    limit: Duration,
}

impl Record {
    /// Begins a round, and returns its ID.
    pub fn open(&mut self, limit: Duration) -> u64 {
        let (began, age) = (Instant::now(), Duration::ZERO);
        self.next_id += 1;
        self.open
            .insert(self.next_id, OpenRound { began, age, limit });
        self.next_id
    }

    /// Ends a round.
    pub fn close(&mut self, id: u64) -> Option<LastRound> {
        self.open.remove(&id).map(|round| LastRound {
            ended_at: SystemTime::now(),
            duration: round.began.elapsed(),
        })
    }

    pub fn note_panic(&mut self) {
        let now = Instant::now();
        let series = self.current_series(now);
        self.restarts += 1;
        self.series = Some(Series {
            count: series.map_or(1, |series| series.count.saturating_add(1)),
            first: series.map_or(now, |series| series.first),
            last: now,
        });
    }

    pub fn panics_in_a_row(&self) -> u32 {
        self.series.map_or(0, |series| series.count)
    }

    fn current_series(&self, now: Instant) -> Option<Series> {
        self.series.filter(|series| now < series.last + RECOVERY)
    }

    /// A loop has not recovered before its next attempt has ended, however late or long that is.
    fn has_panicked(&self, now: Instant) -> bool {
        self.series.is_some_and(|Series { last, .. }| {
            let trial = last..last + RECOVERY + self.period.unwrap_or_default();
            now < trial.end || self.open.values().any(|round| trial.contains(&round.began))
        })
    }

    fn hangs(&self) -> bool {
        self.open.values().any(|round| round.age > round.limit)
    }

    fn status(&self, now: Instant) -> Status {
        let series = self.current_series(now);
        let repeated = series.filter(|series| series.count >= REPEATED);
        Status {
            is_running: self.instances > 0,
            is_vital: self.is_vital,
            period: self.period,
            restarts: self.restarts,
            last_round: self.last_round,
            has_panicked: self.has_panicked(now),
            failing_for: repeated.map(|series| now - series.first),
            hangs: self.hangs(),
        }
    }
}

/// A place in the list. It outlives its loop, so a panic that restarts the agent stays known.
#[derive(Clone, Default)]
pub(crate) struct Entry(Arc<Mutex<Record>>);

impl Entry {
    pub fn named(name: &'static str) -> Self {
        entries().entry(name).or_default().clone()
    }

    pub fn lock(&self) -> MutexGuard<'_, Record> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

type Entries = BTreeMap<&'static str, Entry>;

#[cfg(not(test))]
fn entries() -> MutexGuard<'static, Entries> {
    static ENTRIES: Mutex<Entries> = Mutex::new(Entries::new());
    ENTRIES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Each test has its own clock, and so needs its own list.
#[cfg(test)]
fn entries() -> MutexGuard<'static, Entries> {
    thread_local!(static ENTRIES: &'static Mutex<Entries> = Box::leak(Box::default()));
    ENTRIES.with(|entries| *entries).lock().unwrap()
}

/// The statuses at this moment.
pub fn statuses() -> Statuses {
    let (entries, now) = (entries(), Instant::now());
    let all = entries.iter();
    all.map(|(name, entry)| (*name, entry.lock().status(now)))
        .collect()
}

/// Notices loops that hang. A process runs it once.
pub async fn watchdog() {
    loop {
        tick::wait(STEP).await;
        for name in step() {
            tracing::warn!(name, "a loop hangs");
        }
    }
}

/// Ages all rounds, and returns the loops that begin to hang with that.
pub(crate) fn step() -> Vec<&'static str> {
    let mut overdue = Vec::new();
    for (name, entry) in entries().iter() {
        let mut record = entry.lock();
        let was_hanging = record.hangs();
        record.open.values_mut().for_each(|round| round.age += STEP);
        if record.hangs() && !was_hanging {
            overdue.push(*name);
        }
    }
    overdue
}
