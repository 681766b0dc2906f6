//! The driver of the agent's background loops. Each has a name and a status.
//!
//! A loop that panics is started again, and makes its node unfit if that repeats. The owners of the
//! data plane and of the saved state cannot be: their state may be half changed. They are
//! *essential*, and their end restarts the whole agent from its files. The process never exits for
//! either, because a manager with autolock would come back locked.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_core::fitness::HostFault;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::{panics, tick};

const RESTART_DELAY: Duration = Duration::from_secs(1);
/// A loop has recovered when it has not panicked for this long.
const RECOVERY: Duration = Duration::from_secs(60);
/// This many panics without a recovery make the node unfit.
const REPEATED: u64 = 3;

/// The status of every loop, by its name.
pub type Statuses = BTreeMap<&'static str, Status>;

/// The status of a loop.
#[derive(Debug, Clone, Copy, Default)]
pub struct Status {
    /// The time between its rounds; `None` if it waits for events by itself.
    pub period: Option<Duration>,
    /// How often it was started again after a panic.
    pub restarts: u64,
    /// Its panics since it last recovered.
    series: Option<Series>,
}

#[derive(Debug, Clone, Copy)]
struct Series {
    count: u64,
    first: Instant,
    last: Instant,
}

impl Status {
    /// For how long it has kept panicking, if it does.
    pub fn failing_for(&self, now: Instant) -> Option<Duration> {
        let series = self.series.filter(|series| now < series.last + RECOVERY)?;
        (series.count >= REPEATED).then(|| now - series.first)
    }

    fn note_panic(&mut self, now: Instant) {
        let series = self.series.filter(|series| now < series.last + RECOVERY);
        self.restarts += 1;
        self.series = Some(Series {
            count: series.map_or(1, |series| series.count + 1),
            first: series.map_or(now, |series| series.first),
            last: now,
        });
    }
}

/// The fault of a node on which a loop keeps panicking.
pub(crate) fn fault(statuses: &Statuses, now: Instant) -> Option<HostFault> {
    statuses.iter().find_map(|(name, status)| {
        let age = status.failing_for(now)?;
        let cause = format!("internal error: the loop \"{name}\" keeps failing");
        Some(HostFault { cause, age })
    })
}

/// A loop that waits for its events by itself.
pub(crate) trait Loop: Send + 'static {
    /// Runs until its source of events is gone. After a panic it is called again, and must not rely
    /// on what it remembers of the round that has failed.
    fn run(&mut self) -> impl Future<Output = ()> + Send;
}

/// A loop whose rounds the driver times.
pub(crate) trait Periodic: Send + 'static {
    /// The time between two rounds.
    const PERIOD: Duration;

    /// One round.
    fn round(&mut self) -> impl Future<Output = ()> + Send;

    /// Returns when a round is due before the end of the period. Must be cancel-safe.
    fn woken(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

struct Timed<P>(P);

impl<P: Periodic> Loop for Timed<P> {
    async fn run(&mut self) {
        loop {
            drop(tokio::time::timeout_at(tick::next(P::PERIOD), self.0.woken()).await);
            self.0.round().await;
        }
    }
}

/// A loop that begins from a fresh clone of its handles each time.
struct Stateless<Handles, Run>(Handles, Run);

impl<Handles, Run, Running> Loop for Stateless<Handles, Run>
where
    Handles: Clone + Send + 'static,
    Run: Fn(Handles) -> Running + Send + 'static,
    Running: Future<Output = ()> + Send,
{
    fn run(&mut self) -> impl Future<Output = ()> + Send {
        (self.1)(self.0.clone())
    }
}

/// The running loops. They end when this is dropped.
pub(crate) struct Loops {
    /// Each returns its name if it was essential.
    running: JoinSet<Option<&'static str>>,
    statuses: watch::Sender<Statuses>,
}

impl Loops {
    pub fn new(statuses: watch::Sender<Statuses>) -> Self {
        let running = JoinSet::new();
        Self { running, statuses }
    }

    pub fn statuses(&self) -> watch::Receiver<Statuses> {
        self.statuses.subscribe()
    }

    /// Starts a loop that has state of its own.
    pub fn start(&mut self, name: &'static str, mut state: impl Loop) {
        let statuses = self.register(name);
        self.running.spawn(async move {
            while panics::contain(run(name, &mut state)).await.is_err() {
                tracing::warn!(name, "a loop has failed; starting it again");
                statuses.send_modify(|all| all.entry(name).or_default().note_panic(Instant::now()));
                tokio::time::sleep(RESTART_DELAY).await;
            }
            None
        });
    }

    /// Starts a loop that needs only these handles.
    pub fn keep<Handles, Running>(
        &mut self,
        name: &'static str,
        handles: Handles,
        run: impl Fn(Handles) -> Running + Send + 'static,
    ) where
        Handles: Clone + Send + 'static,
        Running: Future<Output = ()> + Send,
    {
        self.start(name, Stateless(handles, run));
    }

    /// Starts a periodic loop. Its first round is within one period, or when it is woken.
    pub fn repeat<P: Periodic>(&mut self, name: &'static str, state: P) {
        self.start(name, Timed(state));
        self.statuses
            .send_modify(|all| all.entry(name).or_default().period = Some(P::PERIOD));
    }

    /// Starts a loop without which the agent cannot continue.
    pub fn essential(
        &mut self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.register(name);
        self.running.spawn(async move {
            // A panic is an end like any other.
            _ = panics::contain(work).await;
            Some(name)
        });
    }

    /// Returns the name of the first essential loop that ends.
    pub async fn failure(&mut self) -> &'static str {
        while let Some(ended) = self.running.join_next().await {
            if let Ok(Some(name)) = ended {
                return name;
            }
        }
        std::future::pending().await
    }

    /// Ends all loops, and waits for that.
    pub async fn shutdown(mut self) {
        self.running.shutdown().await;
        self.statuses.send_replace(Statuses::new());
    }

    fn register(&self, name: &'static str) -> watch::Sender<Statuses> {
        self.statuses.send_modify(|all| {
            all.insert(name, Status::default());
        });
        self.statuses.clone()
    }
}

async fn run(name: &str, state: &mut impl Loop) {
    // No known input panics, so tests of debug builds name the loop that should.
    let is_broken = cfg!(debug_assertions)
        && std::env::var("ORCHD_BROKEN_LOOP").is_ok_and(|broken| broken == name);
    assert!(!is_broken, "ORCHD_BROKEN_LOOP names this loop");
    state.run().await;
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[test]
    fn only_panics_that_repeat_make_a_node_unfit_and_it_recovers_without_them() {
        let start = Instant::now();
        let is_failing = |panics: &[u64], second| {
            let (mut status, at) = (Status::default(), |second| {
                start + Duration::from_secs(second)
            });
            panics
                .iter()
                .for_each(|second| status.note_panic(at(*second)));
            fault(&Statuses::from([("dns", status)]), at(second)).is_some()
        };
        assert!(!is_failing(&[0, 1], 2));
        assert!(is_failing(&[0, 1, 2], 3) && is_failing(&[0, 50, 100], 159));
        assert!(!is_failing(&[0, 1, 2], 62));
        assert!(!is_failing(&[0, 1, 70], 71));
    }

    /// Panics in its first round, and reports the number of each later one.
    struct Rounds(u32, mpsc::UnboundedSender<u32>);

    impl Periodic for Rounds {
        const PERIOD: Duration = Duration::from_millis(1);

        async fn round(&mut self) {
            self.0 += 1;
            assert!(self.0 > 1, "the first round fails");
            self.1.send(self.0).unwrap();
        }
    }

    #[tokio::test]
    async fn loop_continues_after_a_panic_and_an_essential_one_ends_the_agent() {
        let mut loops = Loops::new(watch::Sender::default());
        let (sender, mut rounds) = mpsc::unbounded_channel();
        loops.repeat("rounds", Rounds(0, sender));
        assert_eq!(rounds.recv().await, Some(2));
        assert_eq!(loops.statuses().borrow()["rounds"].restarts, 1);
        assert_eq!(
            loops.statuses().borrow()["rounds"].period,
            Some(Rounds::PERIOD)
        );
        loops.keep("ends", (), async |()| {});
        loops.essential("owner", async { panic!("half changed") });
        assert_eq!(loops.failure().await, "owner");
    }
}
