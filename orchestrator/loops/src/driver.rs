//! Starts loops, and starts them again after a panic.
//!
//! The owners of the data plane and of the saved state cannot be: their state may be half changed.
//! They are *essential*, and their end restarts the whole agent from its files. The process never
//! exits for either, because a manager with autolock would come back locked. A loop that hangs is
//! only reported, because canceling it could leave its work half done.

use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::task::JoinSet;

use crate::rounds::{Round, observe};
use crate::status::{Entry, RECOVERY, REPEATED};
use crate::{panics, tick};

const RESTART_DELAY: Duration = Duration::from_secs(1);

/// A loop that waits for its events by itself.
pub trait Loop: Send + 'static {
    /// Runs until its source of events is gone. After a panic it is called again, and must not rely
    /// on what it remembers of the round that has failed.
    fn run(&mut self) -> impl Future<Output = ()> + Send;
}

/// A loop whose rounds the driver times.
pub trait Periodic: Send + 'static {
    /// The time between two rounds.
    const PERIOD: Duration;
    /// Whether a round may take any time: see [`Round::begin_long`].
    const IS_LONG: bool = false;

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
            let _round = if P::IS_LONG {
                Round::begin_long()
            } else {
                Round::begin()
            };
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

/// Runs a loop until it returns, and again after each panic.
pub async fn supervise(name: &'static str, mut state: impl Loop) {
    while panics::contain(observe(name, async { state.run().await }))
        .await
        .is_err()
    {
        tracing::warn!(name, "a loop has failed; starting it again");
        tokio::time::sleep(restart_delay(name)).await;
    }
}

/// Like [`supervise`], for a loop that needs only these handles.
pub fn keep<Handles, Running>(
    name: &'static str,
    handles: Handles,
    run: impl Fn(Handles) -> Running + Send + 'static,
) -> BoxFuture<'static, ()>
where
    Handles: Clone + Send + 'static,
    Running: Future<Output = ()> + Send,
{
    boxed(name, Stateless(handles, run))
}

fn boxed(name: &'static str, state: impl Loop) -> BoxFuture<'static, ()> {
    Box::pin(supervise(name, state))
}

/// A loop that keeps failing slows down, because each attempt may reach a repository or a receiver.
/// Tasks wait for a vital one.
fn restart_delay(name: &'static str) -> Duration {
    let entry = Entry::named(name);
    let record = entry.lock();
    if record.is_vital {
        return RESTART_DELAY;
    }
    let factor = 2_u32.saturating_pow(record.panics_in_a_row().saturating_sub(REPEATED));
    (RESTART_DELAY * factor).min(RECOVERY / 2)
}

/// Running loops. They end when this is dropped.
#[derive(Default)]
pub struct Loops {
    /// Each returns its name if it was essential.
    running: JoinSet<Option<&'static str>>,
    are_vital: bool,
}

impl Loops {
    /// Loops without which the node cannot run tasks. One that hangs or keeps panicking makes it
    /// unfit.
    pub fn vital() -> Self {
        Self {
            are_vital: true,
            ..Self::default()
        }
    }

    /// Starts a loop that has state of its own.
    pub fn start(&mut self, name: &'static str, state: impl Loop) {
        Entry::named(name).lock().is_vital = self.are_vital;
        self.spawn(boxed(name, state));
    }

    /// Not generic, so that the runtime's code for a task is compiled once.
    fn spawn(&mut self, supervised: BoxFuture<'static, ()>) {
        self.running.spawn(async move {
            supervised.await;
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
        Entry::named(name).lock().period = Some(P::PERIOD);
    }

    /// Starts a loop without which the agent cannot continue.
    pub fn essential(
        &mut self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        let work = observe(name, work);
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
    }

    /// Ends all loops when `stop` returns.
    pub async fn run_until(self, stop: impl Future<Output = ()>) {
        stop.await;
        self.shutdown().await;
    }
}
