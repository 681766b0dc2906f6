//! Which host is a node, when several have its certificate.
//!
//! A disk image, a snapshot or a copied folder takes a node's certificate to another host. But a
//! single host also looks like another one after its disk, its engine or its machine id was
//! replaced. So a host that looks different is refused only when the node's host is certainly
//! there: it has sent a heartbeat since the other one asked.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use crate::base::ids::NodeId;
use crate::base::time::Timestamp;
use crate::objects::node::HostIdentity;

/// Time that a node's host has to return before another one takes its place.
const RETURN: Duration = Duration::from_secs(30);
/// Time from a host's first question until it has a session, if it is accepted: it asks less and
/// less often, in the end every 8 s.
pub const DECISION: Duration = Duration::from_secs(45);
/// A heartbeat that arrives this long after a question was sent after it.
const ON_THE_WAY: Duration = Duration::from_secs(2);
/// A host that has not asked for this long starts over.
const PATIENCE: Duration = Duration::from_secs(60);

/// A host that wants to be a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claimant {
    /// What distinguishes it from others.
    pub host: HostIdentity,
    /// Its address in the underlay.
    pub address: IpAddr,
}

impl Claimant {
    fn is(&self, other: &Self) -> bool {
        self.address == other.address && self.host.is_same_boot(&other.host)
    }

    /// Whether the other one looks like another host. A copied disk may have all ids, but then it
    /// has another address, and its kernel has started by itself.
    fn may_be_copied_by(&self, other: &Self) -> bool {
        let has_moved = self.address != other.address;
        !self.host.may_be(&other.host) || (has_moved && !self.host.is_same_boot(&other.host))
    }
}

/// The answer to a host that wants to be a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It is the node.
    Accepted,
    /// Another host was the node and may still be there. Ask again.
    Undecided,
    /// Another host is the node.
    Copy,
}

/// The hosts that are nodes, and those that want to be.
#[derive(Debug, Default)]
pub struct Claims {
    accepted: BTreeMap<NodeId, Claimant>,
    waiting: BTreeMap<NodeId, Waiting>,
}

#[derive(Debug)]
struct Waiting {
    claimant: Claimant,
    since: Timestamp,
    asked: Timestamp,
}

impl Claims {
    /// Decides about a host. `known` is the node's host as it is stored, and `last_beat` the time
    /// of the last heartbeat in its present session.
    pub fn judge(
        &mut self,
        node: &NodeId,
        claimant: Claimant,
        known: Option<&Claimant>,
        last_beat: Option<Timestamp>,
        now: Timestamp,
    ) -> Verdict {
        let last = self.accepted.get(node);
        // A host that was accepted may need a while until it has a session.
        let was_accepted = last.is_some_and(|last| last.is(&claimant));
        let last_beat = last_beat.filter(|_| last.is_some());
        let is_other = || known.is_some_and(|known| known.may_be_copied_by(&claimant));
        let differs = !was_accepted && (last_beat.is_some() || is_other());
        let verdict = match (differs, last_beat) {
            (false, _) => Verdict::Accepted,
            (true, Some(last_beat)) => {
                match last_beat > self.since(node, &claimant, now) + ON_THE_WAY {
                    true => Verdict::Copy,
                    false => Verdict::Undecided,
                }
            }
            (true, None) => match now >= self.since(node, &claimant, now) + RETURN {
                true => Verdict::Accepted,
                false => Verdict::Undecided,
            },
        };
        if verdict == Verdict::Accepted {
            self.waiting.remove(node);
            self.accepted.insert(node.clone(), claimant);
        }
        verdict
    }

    /// Whether another host has asked for this node lately, and was not accepted.
    pub fn is_contested(&self, node: &NodeId, now: Timestamp) -> bool {
        let waiting = self.waiting.get(node);
        waiting.is_some_and(|waiting| now.since(waiting.asked) < PATIENCE)
    }

    /// Since when this host has been asking.
    fn since(&mut self, node: &NodeId, claimant: &Claimant, now: Timestamp) -> Timestamp {
        let known = self.waiting.remove(node);
        let known = known.filter(|w| w.claimant.is(claimant) && now.since(w.asked) < PATIENCE);
        let since = known.map_or(now, |waiting| waiting.since);
        let waiting = Waiting {
            claimant: claimant.clone(),
            since,
            asked: now,
        };
        self.waiting.insert(node.clone(), waiting);
        since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::default() + Duration::from_secs(seconds)
    }

    fn host(machine: &str, boot: &str) -> Claimant {
        Claimant {
            host: HostIdentity {
                machine: machine.to_owned(),
                engine: String::new(),
                boot: boot.to_owned(),
            },
            address: "192.0.2.1".parse().unwrap(),
        }
    }

    /// Asks for a node whose host is `known`. Returns the answer.
    fn ask(
        claims: &mut Claims,
        claimant: &Claimant,
        known: &Claimant,
        beat: Option<u64>,
        now: u64,
    ) -> Verdict {
        let node = NodeId::from_random(1);
        let beat = beat.map(at);
        claims.judge(&node, claimant.clone(), Some(known), beat, at(now))
    }

    #[test]
    fn copied_host_is_refused_when_the_original_responds_after_the_copy_asked() {
        let (own, copy) = (host("a", "1"), host("b", "2"));
        let mut claims = Claims::default();
        assert_eq!(ask(&mut claims, &own, &own, None, 0), Verdict::Accepted);
        let verdicts = [(0, 1), (5, 6), (10, 11)]
            .map(|(beat, now)| ask(&mut claims, &copy, &own, Some(beat), now));
        assert_eq!(verdicts, [Verdict::Undecided, Verdict::Copy, Verdict::Copy]);
        let again = ask(&mut claims, &own, &own, Some(10), 12);
        assert_eq!(again, Verdict::Accepted, "the node's host connects again");
    }

    #[test]
    fn copied_host_with_the_same_machine_ids_is_recognised_by_its_address() {
        let own = host("a", "1");
        let copy = Claimant {
            address: "192.0.2.2".parse().unwrap(),
            ..own.clone()
        };
        let mut claims = Claims::default();
        ask(&mut claims, &own, &own, None, 0);
        assert_eq!(
            ask(&mut claims, &copy, &own, Some(0), 1),
            Verdict::Undecided
        );
        assert_eq!(ask(&mut claims, &copy, &own, Some(5), 6), Verdict::Copy);
    }

    #[test]
    fn copied_host_with_the_same_machine_id_is_refused_once_the_original_returns() {
        let (own, mut copy) = (host("a", "1"), host("a", "2"));
        copy.address = "192.0.2.2".parse().unwrap();
        let mut claims = Claims::default();
        // The host reboots, or another manager has begun to lead.
        assert_eq!(ask(&mut claims, &copy, &own, None, 0), Verdict::Undecided);
        assert_eq!(ask(&mut claims, &own, &own, None, 5), Verdict::Accepted);
        let verdicts =
            [(9, 10), (14, 15)].map(|(beat, now)| ask(&mut claims, &copy, &own, Some(beat), now));
        assert_eq!(verdicts, [Verdict::Undecided, Verdict::Copy]);
    }

    #[test]
    fn host_with_other_ids_is_accepted_once_the_old_session_is_over() {
        let (before, after) = (host("a", "1"), host("b", "2"));
        let mut claims = Claims::default();
        ask(&mut claims, &before, &before, None, 0);
        // The connection of the old session has not been missed yet.
        let verdict = ask(&mut claims, &after, &before, Some(0), 1);
        assert_eq!(verdict, Verdict::Undecided);
        let verdicts = [2, 30, 31].map(|now| ask(&mut claims, &after, &before, None, now));
        assert_eq!(
            verdicts,
            [Verdict::Undecided, Verdict::Undecided, Verdict::Accepted]
        );
        let session = ask(&mut claims, &after, &before, None, 32);
        assert_eq!(session, Verdict::Accepted, "it does not wait again");
    }

    #[test]
    fn host_that_has_rebooted_or_reports_no_ids_is_accepted_at_once() {
        let mut claims = Claims::default();
        let known = host("a", "1");
        for claimant in [known.clone(), host("a", "2"), host("", "")] {
            let verdict = ask(&mut claims, &claimant, &known, None, 9);
            assert_eq!(verdict, Verdict::Accepted);
        }
    }
}
