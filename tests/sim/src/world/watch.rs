//! Checks during faults that no change of the raft group's members costs the group its majority,
//! and that a majority of managers finds a leader if all of them can talk to each other. No leader
//! is required if their disks or messages are slow, or their orchd is too old to lead.

use std::collections::BTreeSet;
use std::time::Duration;

use orch_core::base::time::Timestamp;
use orch_core::cluster::consensus::MembershipChange;

use super::{Event, World};
use crate::manager::Manager;
use crate::process::Process;
use crate::{Check, Excuse, Violation, ensure};

/// Time between two checks whether there is a leader.
const EVERY: Duration = Duration::from_millis(500);
/// Time within which a majority of managers must find a leader if all of them can talk to each
/// other.
const LEADERLESS: Duration = Duration::from_secs(15);
/// Time for which a manager still counts as reachable after the last contact with it.
const SILENT: Duration = Duration::from_secs(6);

/// A majority of managers that can all talk to each other, but have had no leader since `since`.
#[derive(Debug)]
pub(super) struct Unled {
    since: Timestamp,
    /// The managers of the majority that has no leader. For each: its index in `World::managers`,
    /// and how often its process has started, so that a restart is noticed.
    managers: Vec<(usize, u64)>,
}

impl World<'_> {
    pub(super) fn watch(&mut self) -> Result<(), Violation> {
        self.queue.at(self.now + EVERY, Event::Watch);
        let voters = self.voters();
        let leaders = (0..self.managers.len()).filter(|index| {
            let process = self.managers[*index].process.as_ref();
            process.is_some_and(Process::leads)
        });
        let leaders: Vec<usize> = leaders.collect();
        if leaders.is_empty() {
            // Without a leader, a manager counts as reachable if it can talk to another one. The
            // next leader learns from the managers' votes that they are alive.
            for index in 0..self.managers.len() {
                if self.reached_from(index).len() > 1 {
                    self.managers[index].seen = self.now;
                }
            }
        }
        if leaders
            .iter()
            .any(|leader| self.managers[*leader].paused_until > Some(self.now))
        {
            // A leader measures silence in ticks, and gets none while it is paused.
            for manager in &mut self.managers {
                manager.seen = self.now.min(manager.seen + EVERY);
                if let Some(period) = &mut manager.crash_loop {
                    period.start = self.now;
                }
            }
        }
        let mut led = false;
        for leader in leaders {
            let reached = self.reached_from(leader);
            led |= self.is_enough(&voters, &reached);
            for (index, _) in reached {
                self.managers[index].seen = self.now;
            }
        }
        if led {
            self.unled = None;
            return Ok(());
        }
        let still = self.unled.take().filter(|unled| {
            let mut managers = unled.managers.iter();
            // A brief leader may have removed one of them from the group.
            self.can_elect(&voters, &unled.managers)
                && managers.all(|(index, _)| {
                    let around = self.around(*index);
                    unled.managers.iter().all(|other| around.contains(other))
                })
        });
        self.unled = still.or_else(|| self.enough_together(&voters));
        let waited = self.unled.as_ref().map(|unled| self.now.since(unled.since));
        ensure!(
            Check::LeaderIsElected.given(waited.is_some()),
            waited.is_none_or(|waited| waited < LEADERLESS),
            "{:?} can talk to each other and have no leader",
            self.unled
        );
        Ok(())
    }

    /// Checks that a change of the raft group's members leaves the group a majority of reachable
    /// voters, as far as the leader can know.
    pub(super) fn quorum_stays(
        &mut self,
        leader: usize,
        mut voters: BTreeSet<u64>,
        change: MembershipChange,
    ) -> Result<(), Violation> {
        let removes_voter = matches!(change, MembershipChange::Remove(id) if voters.remove(&id));
        if let MembershipChange::Promote(id) = change {
            voters.insert(id);
        }
        self.most_voters = self.most_voters.max(voters.len());
        if self.quiet {
            return Ok(());
        }
        let reached = self.reached_from(leader).into_iter();
        let reached = BTreeSet::from_iter(reached.map(|(index, _)| self.managers[index].id));
        let is_recent = |time: &Timestamp| self.now.since(*time) < SILENT;
        let is_there =
            |manager: &Manager| reached.contains(&manager.id) || is_recent(&manager.seen);
        // A manager may start, send a message and end between two checks.
        let has_sent = |manager: &Manager| {
            self.managers[leader]
                .last_message_from
                .get(&manager.id)
                .is_some_and(is_recent)
        };
        let keeps_crashing = |manager: &Manager| {
            manager
                .crash_loop
                .iter()
                .any(|period| period.contains(&self.now) && !is_recent(&period.start))
        };
        let members = || {
            self.managers
                .iter()
                .filter(|manager| !manager.gone && voters.contains(&manager.id))
        };
        let most = |counts: &dyn Fn(&Manager) -> bool| {
            members().filter(|manager| counts(manager)).count() > voters.len() / 2
        };
        ensure!(
            Check::QuorumWithoutCrashLoop.given(removes_voter && members().any(keeps_crashing)),
            most(&|manager| !keeps_crashing(manager)),
            "the new voters {voters:?} would need a manager in a crash loop"
        );
        ensure!(
            Check::QuorumStays,
            most(&is_there)
                || Excuse::BriefContact.given(
                    !removes_voter && most(&|manager| is_there(manager) || has_sent(manager))
                ),
            "the new voters would be {voters:?}, of which too few are reachable"
        );
        Ok(())
    }

    /// The raft ids of the voters, according to the running manager that has applied most entries.
    fn voters(&self) -> BTreeSet<u64> {
        let processes = self.managers.iter().filter_map(|m| m.process.as_ref());
        let newest = processes.max_by_key(|process| process.applied);
        newest
            .map(|process| process.group().voters)
            .unwrap_or_default()
    }

    /// Whether these managers are a majority, also of the voters that one of them knows: a leader
    /// that crashes may forget the commit of a membership change.
    fn can_elect(&self, voters: &BTreeSet<u64>, managers: &[(usize, u64)]) -> bool {
        let mut processes = managers
            .iter()
            .filter_map(|(index, _)| self.managers[*index].process.as_ref());
        self.is_enough(voters, managers)
            && processes.any(|process| self.is_enough(&process.group().voters, managers))
    }

    fn is_enough(&self, voters: &BTreeSet<u64>, managers: &[(usize, u64)]) -> bool {
        let voting = managers
            .iter()
            .filter(|(index, _)| voters.contains(&self.managers[*index].id));
        voting.count() > voters.len() / 2
    }

    /// Index and process number of each manager that the manager `index` can talk to, including
    /// itself. Managers that are paused or do not run are left out, and reach none themselves.
    fn reached_from(&self, index: usize) -> Vec<(usize, u64)> {
        let runs = |index: usize| {
            let manager = &self.managers[index];
            let stopped = manager.paused_until.is_some_and(|until| until > self.now);
            manager.process.is_some() && !stopped
        };
        let host = self.managers[index].host;
        let all = (0..self.managers.len()).filter(|_| runs(index));
        let near = all.filter(|other| runs(*other) && self.talk(host, self.managers[*other].host));
        near.map(|other| (other, self.managers[other].life))
            .collect()
    }

    /// Index and process number of each running manager that the manager `index` can talk to,
    /// including itself. Leaves out those with a slow disk or an orchd that is too old to lead.
    /// Empty while messages between managers are slow.
    fn around(&self, index: usize) -> Vec<(usize, u64)> {
        let may_lead = |manager: usize| {
            let process = self.managers[manager].process.as_ref();
            process.is_some_and(|process| !process.outdated)
        };
        let mut around = self.reached_from(index);
        around.retain(|(other, _)| may_lead(*other));
        around.retain(|(other, _)| !self.managers[*other].slow && !self.is_stormy());
        around
    }

    /// Looks for managers that can all talk to each other and include a majority of `voters`. The
    /// search is greedy, so it may miss such a group.
    fn enough_together(&self, voters: &BTreeSet<u64>) -> Option<Unled> {
        let together = |first: usize| {
            let mut chosen: Vec<(usize, u64)> = Vec::new();
            for candidate in self.around(first) {
                let around = self.around(candidate.0);
                if chosen.iter().all(|known| around.contains(known)) {
                    chosen.push(candidate);
                }
            }
            chosen
        };
        let groups = (0..self.managers.len()).map(together);
        let managers = groups
            .into_iter()
            .find(|group| self.can_elect(voters, group))?;
        Some(Unled {
            since: self.now,
            managers,
        })
    }
}
