//! Waits until a condition is true, with a time limit.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};

use crate::interrupt;

/// Shortest and longest pause between two attempts. Within these limits, a pause is as long as the
/// attempt before it, so that waiting takes little processor time from a busy machine.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));
/// Environment variable with a whole number for slow machines. [`patient`] multiplies the time
/// limits of waits and commands by this factor.
const SLOWNESS: &str = "ORCH_SLOWNESS";

/// Returns `limit` multiplied by the whole number in the variable `ORCH_SLOWNESS`, which is set on
/// slow machines. Without a valid number above 1 there, returns `limit` unchanged.
pub fn patient(limit: Duration) -> Duration {
    static FACTOR: LazyLock<u32> = LazyLock::new(|| {
        let value = std::env::var(SLOWNESS).ok();
        value.and_then(|factor| factor.parse().ok()).unwrap_or(1)
    });
    limit.saturating_mul((*FACTOR).max(1))
}

/// Repeats `attempt` until it succeeds, and returns its value. After `limit`, scaled by
/// [`patient`], returns the error of the last attempt together with the text `what`. After Ctrl-C,
/// fails instead of making another attempt.
pub fn until<T>(what: &str, limit: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    until_always(what, limit, || {
        if interrupt::raised() {
            return Ok(Err(anyhow!("interrupted while waiting for {what}")));
        }
        attempt().map(Ok)
    })?
}

/// Repeats `attempt` until it succeeds or until `limit`, scaled by [`patient`], has passed. Unlike
/// [`until`], continues after Ctrl-C, so it can be used for cleaning up.
pub fn until_always<T>(
    what: &str,
    limit: Duration,
    mut attempt: impl FnMut() -> Result<T>,
) -> Result<T> {
    let limit = patient(limit);
    let deadline = Instant::now() + limit;
    loop {
        let began = Instant::now();
        let error = match attempt() {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            return Err(error)
                .with_context(|| format!("waited {} s for {what}", limit.as_secs_f32()));
        }
        thread::sleep(began.elapsed().clamp(PAUSE.0, PAUSE.1));
    }
}

/// Waits for the kernel's next tick, when the BPF programs' cached decisions expire. Needs root.
///
/// `CLOCK_MONOTONIC_COARSE` cannot tell: the kernel advances it after the jiffies
/// (`tick_do_update_jiffies64`), so it can still change within the tick in which a program ran.
pub fn next_jiffy() -> Result<()> {
    let start = jiffies()?;
    while jiffies()? == start {
        thread::yield_now();
    }
    Ok(())
}

fn jiffies() -> Result<u64> {
    const TIMER_LIST: &str = "/proc/timer_list";
    let file = File::open(TIMER_LIST).with_context(|| format!("cannot open {TIMER_LIST}"))?;
    for line in BufReader::new(file).lines() {
        if let Some(value) = line?.strip_prefix("jiffies: ") {
            return Ok(value.parse()?);
        }
    }
    bail!("{TIMER_LIST} does not show the jiffies")
}

/// A duration of this number of seconds. The name is short because many calls need it.
pub const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
