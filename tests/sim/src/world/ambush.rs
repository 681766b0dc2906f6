//! Crashes of a manager right after chosen steps, which random crashes would seldom hit. After its
//! restart, the manager must not contradict a vote that it gave, and must not lose an entry that
//! other managers count on.

use std::time::Duration;

use orch_core::cluster::consensus::MessageType;

use super::{Event, World};
use crate::Violation;
use crate::effect::Effect;

/// A step of a manager at which the simulation can make the manager crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// The manager voted for a candidate.
    Votes,
    /// A change of the raft group's voters took effect on the manager.
    Reforms,
    /// The manager is about to write entries to its disk.
    Writes,
    /// The manager has begun to lead: from now on, it makes the cluster's decisions.
    Leads,
}

impl Step {
    const ALL: [Self; 4] = [Self::Votes, Self::Reforms, Self::Writes, Self::Leads];

    /// The step that a manager takes with this effect. `None` for effects that are no such step.
    pub(super) fn of(effect: &Effect) -> Option<Self> {
        match effect {
            Effect::Send(message) => {
                let votes = message.get_msg_type() == MessageType::MsgRequestVoteResponse;
                (votes && !message.reject).then_some(Self::Votes)
            }
            Effect::Members => Some(Self::Reforms),
            Effect::Persist(batch) => (!batch.entries.is_empty()).then_some(Self::Writes),
            Effect::Leads(_) => Some(Self::Leads),
            Effect::Applied { .. }
            | Effect::Restored(_)
            | Effect::Ask(_)
            | Effect::Done(..)
            | Effect::Elected(_)
            | Effect::Reshapes(..)
            | Effect::Follows
            | Effect::Read(_) => None,
        }
    }
}

/// A planned crash: the next manager that takes the step `on` is killed at once. While messages
/// between managers are slow, every manager that takes this step is killed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ambush {
    on: Step,
    /// Time after which the killed manager starts again.
    back: Duration,
}

impl World<'_> {
    /// Plans a crash: the next manager that takes a randomly chosen [`Step`] is killed.
    pub(super) fn lie_in_wait(&mut self) {
        let on = self.dice.pick(&Step::ALL).unwrap_or(Step::Writes);
        self.lie_in_wait_for(on);
    }

    pub(super) fn lie_in_wait_for(&mut self, on: Step) {
        // Chooses the longest time until the restart, in ms. It is often so short that the killed
        // manager runs again before any other manager has noticed the crash.
        let longest = self.dice.pick(&[50, 500, 5000]).unwrap_or(50);
        let back = self.dice.millis(5..=longest);
        self.ambush = Some(Ambush { on, back });
    }

    /// Kills the daemon of the manager `index`, and schedules its restart, if `taken` is the step
    /// for which a crash is planned. Does nothing outside the phase of faults.
    pub(super) fn spring(&mut self, index: usize, taken: Option<Step>) -> Result<(), Violation> {
        let Some(ambush) = self.ambush.filter(|a| !self.quiet && Some(a.on) == taken) else {
            return Ok(());
        };
        if !self.is_stormy() {
            self.ambush = None;
        }
        let host = self.managers[index].host;
        self.kill_daemon(host)?;
        self.queue.at(self.now + ambush.back, Event::Start(host));
        Ok(())
    }
}
