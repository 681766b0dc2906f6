//! Loops in paused time.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::{advance, sleep};

use super::status::{ROUND_LIMIT, STEP, step};
use super::*;

const NAME: &str = "work";
const HOUR: Duration = Duration::from_hours(1);

async fn status_after(seconds: u64) -> Status {
    sleep(Duration::from_secs(seconds)).await;
    statuses()[NAME]
}

/// Starts a loop whose first attempts panic. Each attempt takes `seconds`.
fn panicking(mut loops: Loops, panics: u32, seconds: u64) -> Loops {
    loops.keep(
        NAME,
        Arc::new(AtomicU32::new(0)),
        move |attempts| async move {
            let round = Round::begin_long();
            sleep(Duration::from_secs(seconds)).await;
            assert!(attempts.fetch_add(1, Ordering::Relaxed) >= panics);
            drop(round);
            pending().await
        },
    );
    loops
}

/// Panics in its first round.
struct Hourly(u32);

impl Periodic for Hourly {
    const PERIOD: Duration = HOUR;

    async fn round(&mut self) {
        self.0 += 1;
        assert!(self.0 > 1, "the first round fails");
    }
}

#[tokio::test(start_paused = true)]
async fn loop_continues_after_a_panic_and_an_essential_one_ends_the_agent() {
    let mut loops = Loops::vital();
    loops.repeat(NAME, Hourly(0));
    let failed = status_after(3600 + 1800).await;
    assert_eq!((failed.restarts, failed.period), (1, Some(HOUR)));
    assert!(failed.has_panicked, "it has not tried again yet");
    assert!(status_after(3600).await.is_healthy());

    loops.keep("ends", (), async |()| {});
    loops.essential("owner", async { panic!("half changed") });
    assert_eq!(loops.failure().await, "owner");
    loops.shutdown().await;
    assert!(statuses().values().all(|status| !status.is_running));
    assert!(statuses()["owner"].has_panicked && statuses()["ends"].is_healthy());
}

#[tokio::test(start_paused = true)]
async fn one_panic_is_a_fault_and_three_are_a_failure_until_a_minute_has_passed() {
    let _loops = panicking(Loops::vital(), 3, 10);
    for (seconds, is_failing) in [(15, false), (10, false), (10, true), (55, true)] {
        let status = status_after(seconds).await;
        assert!(status.has_panicked && status.is_vital);
        assert_eq!(status.failing_for.is_some(), is_failing);
    }
    let status = status_after(5).await;
    assert!(status.is_healthy() && status.failing_for.is_none());
}

#[tokio::test(start_paused = true)]
async fn slow_work_that_panics_is_a_fault_until_an_attempt_has_ended() {
    let _loops = panicking(Loops::default(), 3, 1000);
    assert!(status_after(900).await.is_healthy());
    for _ in 0..3 {
        let status = status_after(1000).await;
        assert!(status.has_panicked && status.failing_for.is_none());
        assert_eq!(status.last_round, None);
    }
    let status = status_after(200).await;
    assert!(status.is_healthy());
    assert_eq!(status.last_round.unwrap().duration.as_secs(), 1000);
}

#[tokio::test(start_paused = true)]
async fn restarts_slow_down_but_the_loop_keeps_failing() {
    let _loops = panicking(Loops::default(), u32::MAX, 0);
    let status = status_after(3600).await;
    assert!((120..130).contains(&status.restarts), "{status:?}");
    assert_eq!((status.failing_for, status.is_vital), (Some(HOUR), false));
}

#[tokio::test(start_paused = true)]
async fn overdue_round_hangs_until_it_ends_whatever_others_of_its_name_do() {
    tokio::spawn(watchdog());
    tokio::spawn(observe(NAME, round(sleep(HOUR))));
    tokio::spawn(observe(NAME, async {
        for _ in 0..1000 {
            round(sleep(STEP)).await;
        }
    }));
    assert!(!status_after(590).await.hangs);
    assert!(status_after(20).await.hangs);
    assert!(status_after(3000).await.is_healthy());
}

#[tokio::test(start_paused = true)]
async fn waiting_long_and_canceled_work_does_not_hang() {
    tokio::spawn(watchdog());
    tokio::spawn(observe(NAME, pending::<()>()));
    tokio::spawn(observe(NAME, long_round(pending::<()>())));
    let canceled = tokio::spawn(observe(NAME, round(pending::<()>())));
    assert!(status_after(700).await.hangs);
    canceled.abort();
    assert!(status_after(3600).await.is_healthy());
}

#[tokio::test(start_paused = true)]
async fn time_in_which_the_process_is_suspended_does_not_count() {
    tokio::spawn(watchdog());
    tokio::spawn(observe(NAME, round(pending::<()>())));
    sleep(STEP).await;
    advance(24 * HOUR).await;
    assert!(!status_after(500).await.hangs);
    assert!(status_after(110).await.hangs);
}

#[tokio::test(start_paused = true)]
async fn loop_that_blocks_its_thread_hangs_without_a_marked_round() {
    let steps = 2 * ROUND_LIMIT.as_secs() / STEP.as_secs();
    let blocking = async { Vec::from_iter((0..steps).flat_map(|_| step())) };
    assert_eq!(observe(NAME, blocking).await, [NAME]);
    let status = statuses()[NAME];
    assert!(status.is_healthy() && status.last_round.is_some());
}
