//! Checks the simulator itself: faults are planted in the code, one at a time. The simulator has to
//! find each of them, with no more seeds than in an ordinary run.

use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use orch_core::planted::{self, Fault};
use orch_sim::{self as sim, Options, Violation};

/// The system's allocator would take an eighth of the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Largest number of seeds that are tried for each fault. With at least one of them, the fault has
/// to cause a violation.
const SEEDS: u64 = 300;
/// The faults that [`sim::disaster`] has to find.
const DISASTERS: [Fault; 4] = [
    Fault::TrustOlderRecord,
    Fault::DeleteWithoutSource,
    Fault::RestoreRecordedSnapshot,
    Fault::StopDuringBackup,
];
/// The faults that [`sim::disaster::lease`] has to find.
const LEASES: [Fault; 3] = [
    Fault::RenewRevokedLease,
    Fault::AssumeLeaseEnforced,
    Fault::IgnoreClockDrift,
];
/// The faults that [`sim::disaster::rehearsal`] has to find, each with the words of its check.
const REHEARSALS: [(Fault, &str); 5] = [
    (Fault::KeepWriter, "another cluster's snapshot"),
    (Fault::ExpireNamedSnapshot, "that a restore names"),
    (Fault::RecoverOnlyRecords, "passes over the saved volume"),
    (Fault::TrustPartialListing, "an older snapshot"),
    (Fault::OrderSnapshotsByClock, "an older snapshot"),
];

/// Seeds to try first, for the faults that few seeds find. They only save time: if a change of the
/// simulator outdates one, the search finds another, and prints it.
const KNOWN_SEEDS: &[(Fault, u64)] = &[
    (Fault::AnswerBeforeSync, 6),
    (Fault::DecideTooEarly, 18),
    (Fault::ReuseAddress, 22),
    (Fault::ForgetVote, 24),
    (Fault::ForgetCommitted, 37),
    (Fault::ReuseMember, 41),
    (Fault::SkipQuorum, 8),
    (Fault::TearBatch, 20),
    (Fault::RepeatRun, 7),
    (Fault::MoveBackAndForth, 13),
    (Fault::FailBeforeExit, 9),
    (Fault::CopyWhileWriting, 8),
    (Fault::StartDuringFinalPass, 154),
    (Fault::DeleteSourceEarly, 16),
    (Fault::IgnoreMarker, 10),
    (Fault::KeepLostHolder, 43),
    (Fault::StopDuringBackup, 11),
    (Fault::LeaveGroup, 21),
    (Fault::RestoreRecordedSnapshot, 14),
    (Fault::KeepWriter, 28),
];

/// Runs the simulation of a seed, and returns the violation that it found, if any. Any panic counts
/// as a violation too, because the raft crate panics when its own checks fail.
fn violated(fault: Fault, seed: u64) -> Option<String> {
    if let Some((_, check)) = REHEARSALS.iter().find(|(known, _)| *known == fault) {
        let Violation(words) = sim::disaster::rehearsal::run(seed).err()?;
        return words.contains(check).then_some(words);
    }
    let run = AssertUnwindSafe(|| {
        if matches!(fault, Fault::SleepUnconfirmed | Fault::IgnoreHeldPacket) {
            return sim::disaster::sleep::run(seed);
        }
        if LEASES.contains(&fault) {
            return sim::disaster::lease::run(seed);
        }
        if DISASTERS.contains(&fault) {
            return sim::disaster::run(seed);
        }
        sim::run(Options::of_seed(seed)).map(drop)
    });
    match panic::catch_unwind(run) {
        Ok(Ok(_)) => None,
        Ok(Err(Violation(words))) => Some(words),
        Err(panic) => Some(match panic.downcast_ref::<String>() {
            Some(words) => format!("raft: {words}"),
            None => "raft panics".to_owned(),
        }),
    }
}

/// Looks for a seed with which a planted fault causes a violation. Returns the seed and the
/// violation. If several threads find such a seed at the same time, returns the lowest one.
fn found(fault: Fault) -> Option<(u64, String)> {
    let known = KNOWN_SEEDS.iter().find(|(known, _)| *known == fault);
    if let Some(&(_, seed)) = known {
        planted::plant(Some(fault));
        if let Some(words) = violated(fault, seed) {
            return Some((seed, words));
        }
    }
    let (next, done) = (AtomicU64::new(1), AtomicBool::new(false));
    let work = || {
        planted::plant(Some(fault));
        while !done.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed > SEEDS {
                break;
            }
            if let Some(words) = violated(fault, seed) {
                done.store(true, Ordering::Relaxed);
                return Some((seed, words));
            }
        }
        None
    };
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let found = workers.into_iter().filter_map(|w| w.join().ok().flatten());
        found.min_by_key(|(seed, _)| *seed)
    })
}

#[test]
fn simulator_finds_each_bug_of_a_list_that_is_deliberately_built_into_orchds_logic() {
    // Switches off the usual output of a panic. Here, panics are expected and caught.
    panic::set_hook(Box::new(|_| {}));
    let mut missed = Vec::new();
    for fault in Fault::ALL.into_iter().rev() {
        let begun = Instant::now();
        let found = found(fault);
        let took = begun.elapsed().as_secs();
        match found {
            Some((seed, words)) => {
                let first = words.lines().next().unwrap_or_default();
                println!("{fault:?}: seed {seed}, {took} s: {first}");
            }
            None => missed.push(fault),
        }
    }
    drop(panic::take_hook());
    assert!(missed.is_empty(), "not found in {SEEDS} seeds: {missed:?}");
}
