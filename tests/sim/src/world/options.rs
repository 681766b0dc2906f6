//! What a run is given, and what it returns.

/// One in this many seeds has [`Workload::Shop`].
const SHOP_EVERY: u64 = 7;
/// One in this many of the others has [`Workload::Pressure`].
const PRESSURE_EVERY: u64 = 40;

/// What the users of a cluster deploy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// Random services, networks and files.
    Random,
    /// The same, after two stateless services, on hosts that leak memory.
    Pressure,
    /// Services with leases and primaries, some of which sleep.
    Shop,
}

/// The options of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// The number from which all random decisions of the run follow.
    pub seed: u64,
    /// Number of events to print with a violation: those that happened last before it.
    pub trace: usize,
    /// What the users deploy.
    pub workload: Workload,
}

impl Options {
    /// The options of an ordinary run, which prints no events with a violation.
    pub fn of_seed(seed: u64) -> Self {
        let workload = if seed.is_multiple_of(SHOP_EVERY) {
            Workload::Shop
        } else if seed.is_multiple_of(PRESSURE_EVERY) {
            Workload::Pressure
        } else {
            Workload::Random
        };
        Self {
            seed,
            trace: 0,
            workload,
        }
    }
}

/// The result of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Report {
    /// Number of committed entries in the raft log at the end of the run.
    pub entries: u64,
    /// Hash of all entries and the times at which they were first applied.
    pub log_hash: u64,
    /// Number of terms that had a leader.
    pub terms: usize,
    /// Number of managers that ever existed.
    pub managers: usize,
    /// The number of voters in the largest raft group that a leader has proposed.
    pub voters: usize,
}
