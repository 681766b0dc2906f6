//! The names of the simulator's checks and excuses, and how often each one was used.
//!
//! A check applies when its precondition holds. An excuse is taken when it lets a check pass that
//! would otherwise fail.

use std::cell::RefCell;
use std::fmt;

/// Defines an enum with a list of all its variants.
macro_rules! listed {
    (#[$doc:meta] $name:ident { $(#[$variant_doc:meta] $variant:ident,)+ }) => {
        #[$doc]
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name {
            $(#[$variant_doc] $variant,)+
        }

        impl $name {
            const ALL: &[Self] = &[$(Self::$variant,)+];
        }
    };
}

listed! {
    /// A rule that a cluster must keep.
    Check {
        /// Calls that must succeed do so, such as encoding, or founding a cluster.
        NoError,
        /// No two managers win the same term.
        OneLeaderPerTerm,
        /// All managers apply the same entry at an index.
        SameEntries,
        /// Entries are applied without a gap.
        EntriesInOrder,
        /// A received snapshot is the state after its entry.
        SnapshotMatchesLog,
        /// A write that a client was told of is in the log.
        AcknowledgedIsCommitted,
        /// A manager still has the entries that it has acknowledged.
        AcknowledgedIsOnDisk,
        /// A manager's disk has the entries up to its commit index.
        CommittedIsOnDisk,
        /// A read sees every acknowledged write.
        ReadIsCurrent,
        /// A new member never has the ID of an earlier one.
        FreshMemberId,
        /// A membership change leaves a majority of reachable voters.
        QuorumStays,
        /// The removal of a voter does not rely on a manager in a crash loop.
        QuorumWithoutCrashLoop,
        /// A connected majority soon has a leader.
        LeaderIsElected,
        /// At rest, the desired managers run, with one leader and one state.
        ManagersAgree,
        /// The feature level rises once all nodes are upgraded.
        LevelRises,
        /// A node decodes the assignment that the store has for it.
        AssignmentArrives,
        /// A node has the secrets and configs of a task that it prepares.
        FilesArrive,
        /// A new task has the first state, and a reason that older managers can read.
        TaskCreation,
        /// A task's state and desired state only advance.
        TaskTransition,
        /// A task keeps its node, spec and addresses.
        TaskIdentity,
        /// A task has a service, and a node and an address once it is placed.
        TaskIsWhole,
        /// A task's process starts only once.
        TaskRunsOnce,
        /// A slot has one desired task, except during a handover.
        OneTaskPerSlot,
        /// In the store, a replacement is released after its predecessor has stopped.
        PredecessorStopped,
        /// In the engines, a replacement starts after its predecessor has exited.
        PredecessorExited,
        /// Only one canary runs the spec of a held update.
        OneCanary,
        /// A job's completed slot does not run again.
        FinishedWorkRests,
        /// No scheduled time gets two runs.
        RunStartsOnce,
        /// Rebalancing moves one task at a time.
        OneMoveAtATime,
        /// A rebalancing makes a bounded number of moves.
        MovesAreBounded,
        /// At rest, no rebalancing is left.
        RebalancingEnds,
        /// Memory pressure moves only tasks that allow it, and each slot once.
        ReliefIsAllowed,
        /// A start-first drain stops a task only after its replacement serves.
        DrainOrder,
        /// A drain keeps its limit of unavailable tasks.
        DrainPace,
        /// A task is placed only where it fits.
        NodeHasRoom,
        /// No two tasks claim the same named resource.
        ResourceIsExclusive,
        /// The tasks of a placement group share a node.
        GroupSharesNode,
        /// No address is used twice in the store, or outside of its network.
        UniqueAddress,
        /// No two running containers have the same address.
        UniqueRunningAddress,
        /// No port is published twice.
        UniquePort,
        /// Attaching an endpoint twice creates one task.
        AttachIsIdempotent,
        /// A virtual IP leads to exactly the tasks that should get its clients.
        Backends,
        /// `tasks.NAME` resolves to the serving tasks.
        TaskNames,
        /// The address of a serving task redirects no client.
        LiveAddressStays,
        /// A cached address of a stopping or lost task redirects its clients.
        RetiredAddressRedirects,
        /// At rest, one eligible node answers for a floating IP.
        FloatingIpHasHolder,
        /// A task returns to the node with its data, if that can run it.
        TaskStaysWithData,
        /// A slot that leaves a copy names it.
        CopySwitchIsShown,
        /// A stateful task is not replaced during a short outage.
        OutlastsShortOutage,
        /// A task on a lost node stops only for a replacement.
        StopsOnlyForReplacement,
        /// A task sees every earlier write to its tracked volume.
        SeesAllWrites,
        /// Some copy or snapshot has a volume's last write.
        LastWriteSurvives,
        /// A node never deletes the last copy of a write.
        DeletionKeepsLastCopy,
        /// A clone's copy never enters the record of its source.
        CloneSparesSource,
        /// A task gets a node only when its clone is in place.
        CloneIsComplete,
        /// The source of a move is kept.
        MoveSourceStays,
        /// No task is released while an operation needs its volume at rest.
        FinalPassReleasesNoTask,
        /// A drain stops no task during its backup.
        BackupOutlastsDrain,
        /// A restore takes another cluster's snapshot only at a user's wish.
        RestoresOwnSnapshot,
        /// A restore takes the newest snapshot, or says that it does not.
        RestoresNewestSnapshot,
        /// Retention deletes no snapshot of another cluster.
        RetentionKeepsForeign,
        /// Retention deletes no snapshot that a restore names.
        RetentionKeepsNamed,
        /// Retention does not delete the snapshot that was just made.
        RetentionKeepsLatest,
        /// `volume recover` finds saved volumes that have no record.
        RecoveryIsComplete,
        /// A copy that a recovery has replaced acknowledges no write.
        ReplacedCopyIsSilent,
        /// The writes that a recovery loses are within the reported period.
        LossIsReported,
        /// That period is within the service's limit.
        LossIsLimited,
        /// No group falls asleep with an outside connection.
        SleepCutsNoClient,
        /// A held packet leads to a connection or a refusal.
        HeldPacketIsAnswered,
        /// All services run again after a disaster.
        ServicesRecover,
        /// At rest, exactly the connected nodes are ready.
        NodeStatus,
        /// At rest, tasks that had to stop have stopped.
        TasksStop,
        /// At rest, desired tasks run.
        TasksRun,
        /// At rest, a service has as many tasks as it asks for.
        TaskCount,
        /// At rest, no update is under way.
        UpdateEnds,
        /// At rest, each slot has one task, with the current spec.
        OldTasksAreReplaced,
        /// At rest, a slot keeps no more tasks than the limit.
        HistoryIsLimited,
        /// At rest, no operation on volumes is left.
        OperationsEnd,
        /// At rest, engines run what the store says.
        EnginesMatchStore,
        /// Removed services leave no task, container or address.
        NothingIsLeft,
        /// A task acknowledges no write once a leader counts its lease as expired.
        ExpiredLeaseIsSilent,
        /// At rest, a revoked lease has expired, and a valid one silences no task.
        LeasesSettle,
        /// At rest, a group without clients is asleep, and has no desired task.
        IdleGroupSleeps,
        /// At rest, a group with a client is awake.
        UsedGroupIsAwake,
        /// Of the tasks that claim to be the primary, the latest one gets the clients.
        LatestClaimWins,
        /// At rest, every node sends clients to the task that was really elected.
        ClientsReachPrimary,
    }
}

listed! {
    /// A reason for which a rule need not hold.
    Excuse {
        /// A change that removes no voter counts a manager that ran only for a moment.
        BriefContact,
        /// A slot has two desired tasks for an update, a drain, a move or a takeover.
        Handover,
        /// A predecessor is given up, or its node is unfit.
        LostPredecessor,
        /// A predecessor is the unused target of an aborted move.
        UnusedMoveTarget,
        /// A task was allowed to run beside its predecessor.
        MayOverlap,
        /// The node with a task's data cannot run it.
        HomeCannotRun,
        /// A slot has used another copy within the same entry.
        JustRanElsewhere,
        /// A placement group's node is lost, unfit or drained.
        GroupIsLeaving,
        /// A takeover or an update has stopped a task on a drained node.
        NotStoppedByDrain,
        /// A job, or a task with a tracked volume, cannot start first.
        MustStopFirst,
        /// A user has deleted a copy on the engine.
        PrunedByUser,
        /// A user has asked for the removal of a copy.
        RemovedByUser,
        /// A user or a recovery has chosen other data.
        ReplacedByUser,
        /// A node has been the source of several moves.
        RepeatedSource,
        /// A restore says that a newer snapshot exists.
        OlderSnapshotIsNamed,
        /// A task waits for addresses, room, its volume or a job.
        Blocked,
        /// A task is bound to a node that cannot run it.
        UnavailableNode,
        /// An operation, or a task that is prepared for it, waits for a running job.
        WaitsForJob,
        /// An update waits for a task that is excused.
        UpdateWaits,
        /// Old tasks remain because an update is paused or waits.
        UnfinishedUpdate,
        /// A task stops because its group sleeps.
        Asleep,
        /// An automatic recovery has replaced the data.
        Recovered,
        /// A connection enters at a node that counts as down.
        ClientOnLostNode,
        /// An update or a starting task keeps a group awake.
        CannotSleep,
    }
}

thread_local! {
    /// A run stays on one thread.
    static COUNTS: RefCell<Coverage> = const { RefCell::new(Coverage::NONE) };
}

impl Check {
    /// The check, for `ensure!`, if its precondition holds.
    pub(crate) fn given(self, precondition: bool) -> Option<Self> {
        precondition.then_some(self)
    }

    /// Counts that the check applies.
    pub(crate) fn count(self) {
        COUNTS.with_borrow_mut(|counts| counts.checks[self as usize] += 1);
    }
}

impl Excuse {
    /// Returns `holds`, and counts the excuse if so. Ask only after the rule has failed.
    pub(crate) fn given(self, holds: bool) -> bool {
        COUNTS.with_borrow_mut(|counts| counts.excuses[self as usize] += u64::from(holds));
        holds
    }
}

/// How often each check has applied, and each excuse was taken.
#[derive(Debug, Clone)]
pub struct Coverage {
    checks: [u64; Check::ALL.len()],
    excuses: [u64; Excuse::ALL.len()],
}

impl Coverage {
    const NONE: Self = Self {
        checks: [0; Check::ALL.len()],
        excuses: [0; Excuse::ALL.len()],
    };

    /// Adds what this thread has counted since the last call.
    pub fn collect(&mut self) {
        let new = COUNTS.take();
        let sums = self.checks.iter_mut().chain(&mut self.excuses);
        for (sum, count) in sums.zip(new.checks.into_iter().chain(new.excuses)) {
            *sum += count;
        }
    }

    /// The checks that have never applied.
    pub fn unused_checks(&self) -> Vec<Check> {
        let all = Check::ALL.iter().copied();
        all.filter(|check| self.checks[*check as usize] == 0)
            .collect()
    }
}

impl Default for Coverage {
    fn default() -> Self {
        Self::NONE
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (check, count) in Check::ALL.iter().zip(self.checks) {
            writeln!(f, "{count:>10} check {check:?}")?;
        }
        for (excuse, count) in Excuse::ALL.iter().zip(self.excuses) {
            writeln!(f, "{count:>10} excuse {excuse:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Violation, ensure};

    #[test]
    fn check_is_unused_until_its_precondition_holds() {
        let run = |applies| -> Result<(), Violation> {
            ensure!(
                Check::UniquePort.given(applies),
                Excuse::Blocked.given(false),
                "twice"
            );
            Ok(())
        };
        let mut coverage = Coverage::default();
        for applies in [false, true] {
            let failed = run(applies).err().map(|violation| violation.check);
            assert_eq!(failed, applies.then_some(Check::UniquePort));
            coverage.collect();
            assert_ne!(
                coverage.unused_checks().contains(&Check::UniquePort),
                applies
            );
        }
    }
}
