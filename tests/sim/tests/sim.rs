//! Runs many simulated clusters, each with its own seed. `cargo xtask sim` selects the seeds with
//! these variables:
//!
//! - `ORCH_SIM_SEED`: the first seed.
//! - `ORCH_SIM_SEEDS`: the number of seeds.
//! - `ORCH_SIM_MINUTES`: the time for which further seeds are run.
//! - `ORCH_SIM_TRACE`: the number of events to print for a seed that fails.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use orch_sim::scale::{self, Size};
use orch_sim::{self as sim, Coverage, Options, Report, Violation};

/// The system's allocator would take an eighth of the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Number of seeds of an ordinary run.
const SEEDS: u64 = 300;
/// A plain `cargo test` runs fewer seeds, because its build is not optimised. Only the build of
/// `cargo xtask` has the feature `planted`.
const IS_FULL: bool = cfg!(feature = "planted");
const DEFAULT_SEEDS: u64 = if IS_FULL { SEEDS } else { 10 };
/// The number of voters that the largest raft group must have if at least [`SEEDS`] seeds are run.
/// With any other number the test fails, so that large groups are sure to be tested.
const MOST_VOTERS: usize = 7;
/// One in this many seeds also runs [`sim::disaster`] and a rehearsal, one runs it with sleep and
/// with clones, and one with leases.
const DISASTER_EVERY: u64 = 3;
/// Number of events to print for a seed that fails.
const TRACE: usize = 60;
/// Number of seeds that are run twice, to check that the seed is the only source of randomness.
const SEEDS_TWICE: u64 = if IS_FULL { 10 } else { 1 };

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable)
        .ok()
        .map(|text| text.parse().expect("a number"))
}

/// Results of many runs.
#[derive(Debug, Default)]
struct Tally {
    runs: u64,
    entries: u64,
    terms: usize,
    managers: usize,
    voters: usize,
    coverage: Coverage,
    violations: Vec<(u64, Violation)>,
}

impl Tally {
    fn add(&mut self, seed: u64, outcome: Result<Report, Violation>) {
        self.runs += 1;
        self.coverage.collect();
        match outcome {
            Ok(report) => {
                self.entries += report.entries;
                self.terms += report.terms;
                self.managers += report.managers;
                self.voters = self.voters.max(report.voters);
            }
            Err(violation) => self.violations.push((seed, violation)),
        }
    }
}

/// Runs simulations on all processors, with the seeds from `first` on. Runs `count` of them, and
/// more until `time` is over.
fn run_all(first: u64, count: u64, time: Option<Duration>) -> Tally {
    let next = AtomicU64::new(first);
    let end = time.map(|time| Instant::now() + time);
    let tally = Mutex::new(Tally::default());
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count && end.is_none_or(|end| Instant::now() >= end) {
                return;
            }
            let disaster = match seed % DISASTER_EVERY {
                // Without optimisation, each kind runs only once.
                _ if !IS_FULL && seed >= first + DISASTER_EVERY => Ok(()),
                0 => sim::disaster::run(seed).and_then(|()| sim::disaster::rehearsal::run(seed)),
                1 => {
                    sim::disaster::sleep::run(seed).and_then(|()| sim::disaster::clones::run(seed))
                }
                _ => sim::disaster::lease::run(seed),
            };
            let outcome = disaster.and_then(|()| sim::run(Options::of_seed(seed)));
            tally.lock().expect("a tally").add(seed, outcome);
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    tally.into_inner().expect("a tally")
}

#[test]
fn simulated_clusters_keep_their_invariants_and_settle_once_the_faults_have_ended() {
    let first = number("ORCH_SIM_SEED");
    let count = number("ORCH_SIM_SEEDS").unwrap_or(if first.is_some() { 1 } else { DEFAULT_SEEDS });
    let time = number("ORCH_SIM_MINUTES").map(|minutes| Duration::from_secs(minutes * 60));
    let tally = run_all(first.unwrap_or(1), count, time);
    let Tally {
        runs,
        entries,
        terms,
        managers,
        voters,
        coverage,
        mut violations,
    } = tally;
    println!(
        "{runs} runs: {entries} entries, {terms} terms, {managers} managers, up to {voters} at once"
    );
    if let (Some(seed), 1) = (first, runs) {
        println!("{:?}", sim::run(Options::of_seed(seed)));
    }
    if runs > 1 {
        print!("{coverage}");
    }
    violations.sort_by_key(|(seed, _)| *seed);
    for (seed, Violation { check, words }) in &violations {
        println!(
            "seed {seed}: {check:?}: {}",
            words.lines().next().unwrap_or_default()
        );
    }
    if let Some((seed, violation)) = violations.first() {
        // Runs the seed again, this time with a trace of the events before the violation.
        let again = sim::run(Options {
            trace: number("ORCH_SIM_TRACE").map_or(TRACE, |lines| lines as usize),
            ..Options::of_seed(*seed)
        });
        let shown = again.err().unwrap_or_else(|| violation.clone());
        let count = violations.len();
        panic!(
            "{shown}\n{count} of {runs} seeds fail, this one with\ncargo xtask sim --seed {seed}"
        );
    }
    assert!(runs < SEEDS || voters == MOST_VOTERS, "{voters}");
    let unused = coverage.unused_checks();
    assert!(
        runs < SEEDS || unused.is_empty(),
        "these checks never applied in {runs} runs: {unused:?}"
    );
}

#[test]
fn messages_to_a_host_stay_below_200_kb_unless_it_needs_its_whole_assignment() {
    let hosts = if IS_FULL { 1_000 } else { 100 };
    let size = Size {
        hosts,
        tasks: if IS_FULL { 3_000 } else { 300 },
    };
    for chapter in scale::play(size, 1).expect("no violation") {
        println!("{chapter:?}");
        // A message to a host may have 200 kB or more only in these two parts of the simulation.
        // Creating all services changes much of each assignment at once, and a new leader sends
        // each host of 0.4 its whole assignment.
        let whole = ["services are created", scale::FULL_RESEND];
        assert!(chapter.largest < 200_000 || whole.contains(&chapter.what));
        assert!(chapter.largest < 25_000 || chapter.what != scale::ELECTION);
    }
}

#[test]
fn simulations_of_the_same_seed_write_the_same_log() {
    let mut entries = 0;
    for seed in 1..=SEEDS_TWICE {
        let reports: Vec<Report> = (0..2)
            .map(|_| sim::run(Options::of_seed(seed)).expect("no violation"))
            .collect();
        assert_eq!(reports[0], reports[1], "seed {seed}");
        entries += reports[0].entries;
    }
    assert!(
        entries > 100 * SEEDS_TWICE,
        "the clusters hardly write anything: {entries} entries"
    );
}
