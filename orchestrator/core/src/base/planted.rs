//! Deliberate faults, to test whether the simulator and the models of Compose find them.
//!
//! Only tests and builds with the feature `planted` have them. Elsewhere, [`is`] is a constant.

/// A fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// A member of the raft group answers before the entries are on its disk.
    AnswerBeforeSync,
    /// A new leader decides before it knows what was committed before its term.
    DecideTooEarly,
    /// A manager answers reads without checking that its state is current.
    ReadUnconfirmed,
    /// Addresses of tasks that are still stopping are given to others.
    ReuseAddress,
    /// A replacement starts while the task before it is still stopping.
    StartBesideStopping,
    /// A task whose process has ended is started again.
    RunAgain,
    /// Virtual addresses keep the tasks of hosts that are gone.
    KeepBackends,
    /// A node is not sent a changed task if its number of tasks stays the same.
    LoseChange,
    /// A member of the raft group forgets its vote when it restarts.
    ForgetVote,
    /// The disk has no commit index since the newest snapshot, not even for changes of the members.
    ForgetCommitted,
    /// A node that becomes a manager again gets its old id in the raft group.
    ReuseMember,
    /// Managers lose their vote without a check whether the others can still commit.
    SkipQuorum,
    /// A manager that leads again continues with what it knew when it led before.
    LeadOn,
    /// A leader overlooks changes that do not change the number of tasks.
    OverlookChange,
    /// Raft's hard state is written to the disk first, and the entries to which it refers
    /// afterwards.
    TearBatch,
    /// A leader whose clock is behind deals with scheduled times again.
    RepeatRun,
    /// Rebalancing moves a task also if that only swaps a difference of one.
    MoveBackAndForth,
    /// A task is placed without regard to the node that has its data.
    LeaveData,
    /// A stateful task of a lost node is replaced as early as a stateless one.
    FailOverEarly,
    /// An unhealthy task is reported as failed while its process still runs.
    FailBeforeExit,
    /// The final pass of a move begins while a task can still write.
    CopyWhileWriting,
    /// A replacement is released while the final pass runs.
    StartDuringFinalPass,
    /// The source of a move is deleted as soon as the move is committed.
    DeleteSourceEarly,
    /// A node starts a task on whatever volume has the name.
    IgnoreMarker,
    /// A floating IP stays with a node that is lost.
    KeepLostHolder,
    /// A restored cluster resumes its operations, and its nodes delete a copy on its order alone.
    TrustOlderRecord,
    /// A node deletes the copy of an aborted move although its source is gone.
    DeleteWithoutSource,
    /// A restore takes the snapshot that the record names, and not the repository's newest one.
    RestoreRecordedSnapshot,
    /// A drain stops a task whose volume is being backed up.
    StopDuringBackup,
    /// A task is placed without regard to the node of its placement group.
    LeaveGroup,
    /// A group falls asleep before all nodes have confirmed that it has no connection.
    SleepUnconfirmed,
    /// A held packet does not wake its group.
    IgnoreHeldPacket,
    /// A manager renews a lease that the leader has revoked.
    RenewRevokedLease,
    /// The leader relies on a lease that its node has never heard of.
    AssumeLeaseEnforced,
    /// A node uses all of a lease, as if its clock were as fast as the leader's.
    IgnoreClockDrift,
    /// A restored cluster writes to repositories as its original does.
    KeepWriter,
    /// Retention deletes a snapshot that a restore names.
    ExpireNamedSnapshot,
    /// `volume recover` looks only at volumes that have a record.
    RecoverOnlyRecords,
    /// A restore takes the newest of the snapshots that it could read.
    TrustPartialListing,
    /// The nodes' clocks decide which snapshot is the newest.
    OrderSnapshotsByClock,
    /// Tasks leave a node under memory pressure although their service does not allow that.
    RelieveWithoutLabel,
    /// A leader that removes a voter relies on every manager from which it has just had a message.
    TrustCrashLoop,
    /// A manager renews leases without checking that its state is current.
    RenewUnconfirmed,
    /// A task's new claim to be the primary does not outrank earlier ones.
    KeepEarlierPrimary,
    /// The commit of a clone also replaces the copy of its source.
    CommitCloneToSource,
    /// A task gets a node although its volume has yet to be copied.
    StartBeforeClone,
    /// The alias of a link holds for all services of its project.
    ShareLinks,
    /// Tasks get their usual grace period, whatever timeout a command has.
    IgnoreTimeout,
    /// The tasks of a global service go on after `stop`.
    KeepGlobalTasks,
    /// `up` starts on empty anonymous volumes beside those that a recovery has brought back.
    IgnoreRecoveredVolumes,
    /// A volume takes the backups of a removed one of the same name for its own.
    InheritFromNamesake,
    /// A checkpoint counts as complete without the anonymous volumes.
    LeaveOutAnonymous,
    /// Only the last restore can be undone.
    KeepOneRestorePoint,
}

impl Fault {
    /// Those that the simulator must find.
    pub const ALL: [Self; 46] = [
        Self::AnswerBeforeSync,
        Self::DecideTooEarly,
        Self::ReadUnconfirmed,
        Self::ReuseAddress,
        Self::StartBesideStopping,
        Self::RunAgain,
        Self::KeepBackends,
        Self::LoseChange,
        Self::ForgetVote,
        Self::ForgetCommitted,
        Self::ReuseMember,
        Self::SkipQuorum,
        Self::LeadOn,
        Self::OverlookChange,
        Self::TearBatch,
        Self::RepeatRun,
        Self::MoveBackAndForth,
        Self::LeaveData,
        Self::FailOverEarly,
        Self::FailBeforeExit,
        Self::CopyWhileWriting,
        Self::StartDuringFinalPass,
        Self::DeleteSourceEarly,
        Self::IgnoreMarker,
        Self::KeepLostHolder,
        Self::TrustOlderRecord,
        Self::DeleteWithoutSource,
        Self::RestoreRecordedSnapshot,
        Self::StopDuringBackup,
        Self::LeaveGroup,
        Self::SleepUnconfirmed,
        Self::IgnoreHeldPacket,
        Self::RenewRevokedLease,
        Self::AssumeLeaseEnforced,
        Self::IgnoreClockDrift,
        Self::KeepWriter,
        Self::ExpireNamedSnapshot,
        Self::RecoverOnlyRecords,
        Self::TrustPartialListing,
        Self::OrderSnapshotsByClock,
        Self::RelieveWithoutLabel,
        Self::TrustCrashLoop,
        Self::RenewUnconfirmed,
        Self::KeepEarlierPrimary,
        Self::CommitCloneToSource,
        Self::StartBeforeClone,
    ];
}

#[cfg(any(test, feature = "planted"))]
mod chosen {
    use std::cell::Cell;

    use super::Fault;

    thread_local! {
        static PLANTED: Cell<Option<Fault>> = const { Cell::new(None) };
    }

    /// Activates a fault, or none, for everything that this thread runs from now on.
    pub fn plant(fault: Option<Fault>) {
        PLANTED.set(fault);
    }

    /// Whether this fault is active.
    pub fn is(fault: Fault) -> bool {
        PLANTED.get() == Some(fault)
    }
}

#[cfg(any(test, feature = "planted"))]
pub use chosen::{is, plant};

/// Whether this fault is active, which it never is.
#[cfg(not(any(test, feature = "planted")))]
pub const fn is(_: Fault) -> bool {
    false
}
