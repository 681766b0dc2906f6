//! The members of the raft group, and the steps to the members that it should have.

use std::collections::{BTreeMap, BTreeSet};

use raft::eraftpb::{ConfChange, ConfChangeType};

use super::{ELECTION_TICK, HEARTBEAT_TICK};
use crate::base::planted::{self, Fault};

/// Election time-outs without a message after which a member counts as inactive.
const SILENT_ELECTIONS: u64 = 3;
/// A member is flapping if it has returned from this many outages, each within [`FLAP_TICKS`] of
/// the one before.
const FLAPS: usize = 3;
/// A minute, with the default tick.
const FLAP_TICKS: u64 = 1200;

/// A change of the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipChange {
    /// Adds a member that gets the log and has no vote.
    AddLearner(u64),
    /// Gives a learner a vote.
    Promote(u64),
    /// Removes a member.
    Remove(u64),
}

impl MembershipChange {
    pub(super) fn encoded(self) -> ConfChange {
        let (kind, id) = match self {
            Self::AddLearner(id) => (ConfChangeType::AddLearnerNode, id),
            Self::Promote(id) => (ConfChangeType::AddNode, id),
            Self::Remove(id) => (ConfChangeType::RemoveNode, id),
        };
        let mut change = ConfChange {
            node_id: id,
            ..ConfChange::default()
        };
        change.set_change_type(kind);
        change
    }
}

/// The members, as one of them knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Group {
    /// Members with a vote.
    pub voters: BTreeSet<u64>,
    /// Members without a vote.
    pub learners: BTreeSet<u64>,
    /// Learners that answer and have nearly all of the log. Only a leader knows them.
    pub caught_up: BTreeSet<u64>,
    /// Members that sent a message recently, and the reporting member itself. Followers get
    /// messages only from the leader.
    pub active: BTreeSet<u64>,
    /// Members that have not yet sent messages for a whole election timeout without a break. A new
    /// leader cannot tell them from members in a crash loop.
    pub unproven: BTreeSet<u64>,
    /// Members that keep failing and returning, as in a crash loop.
    pub flapping: BTreeSet<u64>,
    /// Whether a change is proposed and not yet applied.
    pub changing: bool,
}

/// The next step of a leader towards the members that the group should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Propose this.
    Change(MembershipChange),
    /// Hand the leadership to this member, because the leader must leave the group.
    TransferTo(u64),
}

impl Group {
    /// The next step of the leader `me` towards the `wanted` members. New ones get the log first,
    /// and a vote once they have caught up. Then others are removed, one at a time. `None` if there
    /// is nothing to do, or nothing that is safe now.
    pub fn next(&self, wanted: &BTreeSet<u64>, me: u64) -> Option<Step> {
        if self.changing {
            return None;
        }
        let known = |id: &&u64| self.voters.contains(id) || self.learners.contains(id);
        let change = |change| Some(Step::Change(change));
        if let Some(id) = self.learners.difference(wanted).next() {
            return change(MembershipChange::Remove(*id));
        }
        if let Some(id) = wanted.iter().find(|id| !known(id)) {
            return change(MembershipChange::AddLearner(*id));
        }
        let mut ready = self.caught_up.intersection(&self.active);
        if let Some(id) = ready.find(|id| !self.flapping.contains(id))
            && has_quorum(
                &self.voters.iter().chain([id]).copied().collect(),
                &self.active,
            )
        {
            return change(MembershipChange::Promote(*id));
        }
        let proven = &self.active - &self.unproven;
        let leaving = &self.voters - wanted;
        if leaving.iter().any(|id| *id != me) {
            let mut others = leaving.into_iter().filter(|id| *id != me);
            let spare = others.find(|id| self.commits_without(*id, &proven))?;
            return change(MembershipChange::Remove(spare));
        }
        if leaving.is_empty() || !self.commits_without(me, &proven) {
            return None;
        }
        let successor = self
            .voters
            .intersection(wanted)
            .find(|id| proven.contains(id) && !self.flapping.contains(id));
        successor.copied().map(Step::TransferTo)
    }

    /// Whether the others can commit without this member.
    pub fn can_spare(&self, id: u64) -> bool {
        !self.voters.contains(&id) || self.commits_without(id, &self.active)
    }

    /// Whether enough of the other voters are `available`. Flapping ones count only if `id` is
    /// inactive, because its removal then costs no vote.
    fn commits_without(&self, id: u64, available: &BTreeSet<u64>) -> bool {
        let left: BTreeSet<u64> = self.voters.iter().copied().filter(|v| *v != id).collect();
        let reliable = if planted::is(Fault::TrustCrashLoop) {
            &self.active
        } else if self.active.contains(&id) {
            &(available - &self.flapping)
        } else {
            available
        };
        !left.is_empty() && has_quorum(&left, reliable)
    }
}

fn has_quorum(voters: &BTreeSet<u64>, available: &BTreeSet<u64>) -> bool {
    voters.intersection(available).count() > voters.len() / 2 || planted::is(Fault::SkipQuorum)
}

/// When each member last sent a message, in ticks.
#[derive(Debug, Default)]
pub(super) struct LastContact {
    now: u64,
    last: BTreeMap<u64, u64>,
    /// Members to which a message could not be sent since they last sent one.
    unreachable: BTreeSet<u64>,
    /// Since when each member of `last` has sent messages without a break.
    since: BTreeMap<u64, u64>,
    /// Members that have returned from an outage within [`FLAP_TICKS`].
    returns: BTreeMap<u64, Returns>,
}

/// A series of returns from outages.
#[derive(Debug, Default)]
struct Returns {
    count: usize,
    last: u64,
}

impl LastContact {
    pub(super) fn tick(&mut self) {
        self.now += 1;
        let (now, patience) = (self.now, u64::from(ELECTION_TICK) * SILENT_ELECTIONS);
        self.last.retain(|_, at| now - *at <= patience);
        self.since.retain(|id, _| self.last.contains_key(id));
        self.returns
            .retain(|_, returns| now - returns.last <= FLAP_TICKS);
    }

    pub(super) fn from(&mut self, id: u64) {
        let previous = self.last.insert(id, self.now);
        let silence = previous.map_or(u64::MAX, |at| self.now - at);
        let was_unreachable = self.unreachable.remove(&id);
        if was_unreachable || silence > u64::from(ELECTION_TICK) {
            self.since.insert(id, self.now);
        }
        // Each connection to a member reports the same outage, some only after the member is back.
        if was_unreachable && silence >= 2 * u64::from(HEARTBEAT_TICK) {
            let returns = self.returns.entry(id).or_default();
            returns.count += 1;
            returns.last = self.now;
        }
    }

    /// See [`Group::unproven`].
    pub(super) fn unproven(&self) -> BTreeSet<u64> {
        let is_proven = |id: &u64| {
            let contact = self.since.get(id).zip(self.last.get(id));
            self.answers(*id)
                && contact.is_some_and(|(since, last)| last - since >= u64::from(ELECTION_TICK))
        };
        self.last
            .keys()
            .copied()
            .filter(|id| !is_proven(id))
            .collect()
    }

    /// See [`Group::flapping`].
    pub(super) fn flapping(&self) -> BTreeSet<u64> {
        let frequent = self
            .returns
            .iter()
            .filter(|(_, returns)| returns.count >= FLAPS);
        frequent.map(|(id, _)| *id).collect()
    }

    pub(super) fn unreachable(&mut self, id: u64) {
        self.unreachable.insert(id);
    }

    /// Whether a member seems to be reachable at this moment. It must be before it gets a vote:
    /// from then on, commits may depend on it.
    pub(super) fn answers(&self, id: u64) -> bool {
        let lately = |at: &u64| self.now - at <= u64::from(ELECTION_TICK);
        self.last.get(&id).is_some_and(lately) && !self.unreachable.contains(&id)
    }

    /// `me`, and the members that sent a message recently and have been reachable since.
    pub(super) fn lately(&self, me: u64) -> BTreeSet<u64> {
        let mut lately: BTreeSet<u64> = self.last.keys().copied().collect();
        lately.retain(|id| !self.unreachable.contains(id));
        lately.insert(me);
        lately
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &[u64]) -> BTreeSet<u64> {
        ids.iter().copied().collect()
    }

    /// A group in which all members are active and have caught up.
    fn group(voters: &[u64], learners: &[u64]) -> Group {
        Group {
            voters: set(voters),
            learners: set(learners),
            caught_up: set(learners),
            active: set(&[voters, learners].concat()),
            ..Group::default()
        }
    }

    fn change(change: MembershipChange) -> Option<Step> {
        Some(Step::Change(change))
    }

    #[test]
    fn joining_member_is_a_learner_until_it_has_caught_up() {
        let wanted = set(&[1, 2]);
        let add = change(MembershipChange::AddLearner(2));
        assert_eq!(group(&[1], &[]).next(&wanted, 1), add);
        let mut learning = group(&[1], &[2]);
        learning.caught_up.clear();
        assert_eq!(learning.next(&wanted, 1), None);
        let promote = change(MembershipChange::Promote(2));
        assert_eq!(group(&[1], &[2]).next(&wanted, 1), promote);
        assert_eq!(group(&[1, 2], &[]).next(&wanted, 1), None);
    }

    #[test]
    fn next_membership_change_waits_for_the_current_one() {
        let mut busy = group(&[1], &[]);
        busy.changing = true;
        assert_eq!(busy.next(&set(&[1, 2]), 1), None);
    }

    #[test]
    fn change_of_voters_waits_while_it_would_prevent_commits() {
        // Two of three are active. With a silent fourth voter, commits would need three.
        let mut group = group(&[1, 2, 3], &[4]);
        group.active = set(&[1, 2]);
        assert_eq!(group.next(&set(&[1, 2, 3, 4]), 1), None);
        // The silent one can be removed, the active one cannot.
        assert!(group.can_spare(3));
        assert!(!group.can_spare(2));
        assert_eq!(group.next(&set(&[1, 3, 4]), 1), None);
        let remove = change(MembershipChange::Remove(3));
        assert_eq!(group.next(&set(&[1, 2, 4]), 1), remove);
    }

    #[test]
    fn leader_that_must_leave_the_group_transfers_its_leadership_first() {
        let group = group(&[1, 2, 3], &[]);
        assert_eq!(group.next(&set(&[2, 3]), 1), Some(Step::TransferTo(2)));
        let remove = change(MembershipChange::Remove(1));
        assert_eq!(group.next(&set(&[2, 3]), 2), remove);
    }

    #[test]
    fn flapping_member_gets_neither_a_vote_nor_the_leadership() {
        let mut group = group(&[1, 2, 3, 4], &[5]);
        group.flapping = set(&[2, 5]);
        assert_eq!(
            group.next(&set(&[2, 3, 4, 5]), 1),
            Some(Step::TransferTo(3))
        );
    }

    #[test]
    fn lost_member_is_removed_first_even_with_the_vote_of_a_flapping_one() {
        let mut group = group(&[1, 2, 3], &[]);
        (group.active, group.flapping) = (set(&[1, 2]), set(&[2]));
        assert_eq!(
            group.next(&set(&[1]), 1),
            change(MembershipChange::Remove(3))
        );
    }

    #[test]
    fn last_member_of_a_group_is_never_removed() {
        assert_eq!(group(&[1], &[]).next(&set(&[]), 1), None);
        assert!(!group(&[1], &[]).can_spare(1));
    }

    #[test]
    fn member_that_is_silent_for_long_is_not_active() {
        let mut contact = LastContact::default();
        contact.from(5);
        for _ in 0..u64::from(ELECTION_TICK) * SILENT_ELECTIONS {
            contact.tick();
        }
        assert_eq!(contact.lately(1), set(&[1, 5]));
        contact.tick();
        assert_eq!(contact.lately(1), set(&[1]));
    }

    #[test]
    fn learner_needs_recent_contact_to_get_a_vote() {
        let mut contact = LastContact::default();
        assert!(!contact.answers(5));
        contact.from(5);
        for _ in 0..ELECTION_TICK {
            contact.tick();
        }
        assert!(contact.answers(5));
        contact.unreachable(5);
        assert!(!contact.answers(5));
        contact.from(5);
        assert!(contact.answers(5));
        for _ in 0..=ELECTION_TICK {
            contact.tick();
        }
        assert!(!contact.answers(5));
        assert!(contact.lately(1).contains(&5), "others may wait longer");
        contact.unreachable(5);
        assert!(!contact.lately(1).contains(&5), "it is known to be gone");
    }
}
