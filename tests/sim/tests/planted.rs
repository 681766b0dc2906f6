//! Checks the simulator itself: faults are planted in the code, one at a time. The check that is
//! named for a fault has to find it, with no more seeds than in an ordinary run.
//!
//! `ORCH_SIM_FAULTS` selects faults by their names, with commas between them.

use std::panic;

use orch_core::base::planted::{self, Fault};
use orch_sim::{self as sim, Check, Options, Violation, Workload, disaster};

/// The system's allocator would take an eighth of the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The last seed that is tried.
const SEEDS: u64 = 300;

#[derive(Debug, Clone, Copy)]
enum Simulation {
    Raft,
    Pressure,
    Shop,
    Disaster,
    Clones,
    Sleep,
    Lease,
    Rehearsal,
}

#[derive(Debug)]
struct Case {
    fault: Fault,
    simulation: Simulation,
    check: Check,
    /// The seed to try first. It only saves time: if a change outdates it, the search finds
    /// another, and prints it.
    seed: u64,
}

macro_rules! cases {
    ($($fault:ident: $simulation:ident, $check:ident, $seed:literal;)+) => {
        &[$(Case {
            fault: Fault::$fault,
            simulation: Simulation::$simulation,
            check: Check::$check,
            seed: $seed,
        }),+]
    };
}

const CASES: &[Case] = cases! {
    AnswerBeforeSync: Raft, AcknowledgedIsOnDisk, 4;
    DecideTooEarly: Raft, TaskTransition, 9;
    ReadUnconfirmed: Raft, ReadIsCurrent, 1;
    ReuseAddress: Raft, UniqueAddress, 2;
    StartBesideStopping: Raft, PredecessorStopped, 1;
    RunAgain: Raft, TaskRunsOnce, 1;
    KeepBackends: Raft, Backends, 3;
    LoseChange: Raft, TasksStop, 2;
    ForgetVote: Raft, OneLeaderPerTerm, 3;
    ForgetCommitted: Raft, OneLeaderPerTerm, 181;
    ReuseMember: Raft, FreshMemberId, 8;
    SkipQuorum: Raft, QuorumStays, 3;
    TrustCrashLoop: Raft, QuorumWithoutCrashLoop, 13;
    LeadOn: Raft, TaskTransition, 3;
    OverlookChange: Raft, TasksRun, 13;
    TearBatch: Raft, CommittedIsOnDisk, 3;
    RepeatRun: Raft, RunStartsOnce, 25;
    MoveBackAndForth: Raft, MovesAreBounded, 73;
    RelieveWithoutLabel: Pressure, ReliefIsAllowed, 1;
    LeaveData: Raft, TaskStaysWithData, 2;
    FailOverEarly: Raft, OutlastsShortOutage, 2;
    FailBeforeExit: Raft, PredecessorExited, 11;
    CopyWhileWriting: Raft, SeesAllWrites, 13;
    StartDuringFinalPass: Disaster, FinalPassReleasesNoTask, 4;
    DeleteSourceEarly: Raft, MoveSourceStays, 8;
    IgnoreMarker: Raft, SeesAllWrites, 6;
    KeepLostHolder: Raft, FloatingIpHasHolder, 54;
    LeaveGroup: Raft, GroupSharesNode, 15;
    RenewUnconfirmed: Shop, ExpiredLeaseIsSilent, 3;
    KeepEarlierPrimary: Shop, LatestClaimWins, 1;
    SleepUnconfirmed: Shop, SleepCutsNoClient, 2;
    IgnoreHeldPacket: Shop, HeldPacketIsAnswered, 1;
    TrustOlderRecord: Disaster, SeesAllWrites, 2;
    DeleteWithoutSource: Disaster, DeletionKeepsLastCopy, 3;
    RestoreRecordedSnapshot: Disaster, RestoresNewestSnapshot, 14;
    StopDuringBackup: Disaster, BackupOutlastsDrain, 11;
    CommitCloneToSource: Clones, CloneSparesSource, 1;
    StartBeforeClone: Clones, CloneIsComplete, 1;
    SleepUnconfirmed: Sleep, SleepCutsNoClient, 2;
    IgnoreHeldPacket: Sleep, HeldPacketIsAnswered, 1;
    RenewRevokedLease: Lease, LossIsReported, 2;
    AssumeLeaseEnforced: Lease, LossIsReported, 3;
    IgnoreClockDrift: Lease, LossIsReported, 2;
    KeepWriter: Rehearsal, RetentionKeepsForeign, 38;
    ExpireNamedSnapshot: Rehearsal, RetentionKeepsNamed, 1;
    RecoverOnlyRecords: Rehearsal, RecoveryIsComplete, 1;
    TrustPartialListing: Rehearsal, RestoresNewestSnapshot, 5;
    OrderSnapshotsByClock: Rehearsal, RestoresNewestSnapshot, 1;
};

impl Simulation {
    fn run(self, seed: u64) -> Result<(), Violation> {
        let with_raft = |workload| {
            sim::run(Options {
                workload,
                ..Options::of_seed(seed)
            })
            .map(drop)
        };
        match self {
            Self::Raft => with_raft(Workload::Random),
            Self::Pressure => with_raft(Workload::Pressure),
            Self::Shop => with_raft(Workload::Shop),
            Self::Disaster => disaster::run(seed),
            Self::Clones => disaster::clones::run(seed),
            Self::Sleep => disaster::sleep::run(seed),
            Self::Lease => disaster::lease::run(seed),
            Self::Rehearsal => disaster::rehearsal::run(seed),
        }
    }
}

impl Case {
    /// Whether the named check fails with the fault. A new seed must also pass it without the
    /// fault. Another violation does not count, nor does a panic of the raft crate.
    fn is_found_with(&self, seed: u64) -> bool {
        let fails = |fault| {
            planted::plant(fault);
            let outcome = panic::catch_unwind(|| self.simulation.run(seed));
            matches!(outcome, Ok(Err(violation)) if violation.check == self.check)
        };
        fails(Some(self.fault)) && (seed == self.seed || !fails(None))
    }
}

#[test]
fn each_planted_bug_has_a_check() {
    for fault in Fault::ALL {
        assert!(CASES.iter().any(|case| case.fault == fault), "{fault:?}");
    }
}

#[test]
fn each_planted_bug_is_found_by_its_check() {
    let mut cases = Vec::from_iter(CASES);
    if let Ok(names) = std::env::var("ORCH_SIM_FAULTS") {
        cases.retain(|case| {
            names
                .split(',')
                .any(|name| name == format!("{:?}", case.fault))
        });
        assert!(!cases.is_empty(), "no planted bug is named {names}");
    }
    let mut missed = Vec::new();
    for case in cases {
        let mut seeds = [case.seed].into_iter().chain(1..=SEEDS);
        match seeds.find(|seed| case.is_found_with(*seed)) {
            Some(seed) if seed == case.seed => println!("{case:?}"),
            Some(seed) => println!("{case:?} is outdated: record seed {seed}"),
            None => missed.push(case),
        }
    }
    assert!(missed.is_empty(), "not found in {SEEDS} seeds: {missed:#?}");
}
