//! `probe load`: opens connections at a steady rate, even while servers fail.

use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::ask::Connection;
use crate::target::Target;

/// Number of connections to one target, and the errors of those that failed.
#[derive(Default)]
struct Tally {
    made: u64,
    failed: Vec<String>,
}

/// Opens `per_second` connections a second to each target. Each resolves the name again and sends
/// one request. When the standard input ends, prints for each target the number of connections, the
/// number of failures, and the first and the last error. Connecting may take up to `limit`, and so
/// may the answer.
pub fn all(targets: &[Target], per_second: u32, limit: Duration) -> Result<()> {
    let over = AtomicBool::new(false);
    let tallies: Vec<Mutex<Tally>> = targets.iter().map(|_| Mutex::default()).collect();
    thread::scope(|scope| {
        for (target, tally) in targets.iter().zip(&tallies) {
            let over = &over;
            scope.spawn(move || keep_up(target, (per_second, limit), tally, over));
        }
        println!("begun");
        let ended = std::io::stdin().read_to_end(&mut Vec::new());
        over.store(true, Ordering::Relaxed);
        ended
    })?;
    for tally in tallies {
        let Tally { made, failed } = tally.into_inner().unwrap_or_else(PoisonError::into_inner);
        let (first, last) = (failed.first(), failed.last());
        let [first, last] = [first, last].map(|failure| failure.map_or("", String::as_str));
        println!("{made} {} {first}; the last {last}", failed.len());
    }
    Ok(())
}

fn keep_up(
    target: &Target,
    (per_second, limit): (u32, Duration),
    tally: &Mutex<Tally>,
    over: &AtomicBool,
) {
    let pace = Duration::from_secs(1) / per_second.max(1);
    let began = Instant::now();
    thread::scope(|scope| {
        for number in 0_u32.. {
            if over.load(Ordering::Relaxed) {
                return;
            }
            // Each connection has its own thread, so that a slow answer does not delay the next
            // connection.
            scope.spawn(move || {
                let outcome = once(target, limit);
                let after = began.elapsed().as_secs_f64();
                let mut tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
                tally.made += 1;
                if let Err(error) = outcome {
                    tally.failed.push(format!("after {after:.1} s: {error:#}"));
                }
            });
            thread::sleep((pace * (number + 1)).saturating_sub(began.elapsed()));
        }
    });
}

fn once(target: &Target, limit: Duration) -> Result<()> {
    let mut connection = Connection::open(target.resolve()?, limit)?;
    connection.exchange()?;
    connection.reset()
}
