//! The outside clients of the sleeping stack, and the checks that none is cut off or left waiting.

use std::collections::BTreeMap;

use orch_core::base::ids::NodeId;
use orch_core::base::time::Timestamp;
use orch_core::objects::SleepPhase;
use orch_core::objects::sleep::Client;
use orch_core::projects::sleep::{Activity, ActivityReport, REPORT_PERIOD, unready_service};
use orch_core::store::State;
use orch_core::tasks::orchestrate::sleep_obstacle;

use super::NAME;
use crate::host::Host;
use crate::{Check, Excuse, Violation, ensure};

/// The data plane of one host. It keeps the last phase that its daemon has learned.
#[derive(Debug, Default)]
pub(crate) struct Gate {
    phase: SleepPhase,
    epoch: u64,
    pub is_open: bool,
    pub is_holding: bool,
    /// The last report that reached a manager, and its time.
    reported: (Activity, Timestamp),
}

fn phase(state: &State) -> Option<SleepPhase> {
    state.sleep_groups().next().map(|group| group.phase)
}

impl Gate {
    /// Follows the host's assignment, and lets a waiting client pass if the phase allows that.
    pub(crate) fn follow(&mut self, state: &State, host: &Host) {
        if let Some(known) = host
            .assignment()
            .and_then(|assignment| assignment.network.sleep.get(NAME))
        {
            (self.phase, self.epoch) = (known.phase, known.epoch);
        }
        let is_replayed = || {
            self.phase == SleepPhase::Waking && host.alive && unready_service(state, NAME).is_none()
        };
        if self.is_holding && (!self.phase.holds() || is_replayed()) {
            (self.is_holding, self.is_open) = (false, true);
        }
        self.is_open &= host.powered && phase(state).is_some_and(|phase| !phase.is_stopped());
    }

    /// The next report, if one is due. An idle host says nothing while the stack sleeps.
    pub(crate) fn report(&mut self, host: &Host, now: Timestamp) -> Option<ActivityReport> {
        let activity = Activity {
            epoch: self.epoch,
            is_open: self.is_open,
            is_holding: self.is_holding,
            client: (self.is_open || self.is_holding).then_some(Client::Address(host.address)),
        };
        let (last, sent_at) = self.reported;
        let is_due = self.phase != SleepPhase::Asleep && now.since(sent_at) >= REPORT_PERIOD;
        if activity == last && !self.is_holding && !is_due {
            return None;
        }
        self.reported = (activity, now);
        Some([(NAME.to_owned(), activity)].into())
    }
}

/// The gates of all hosts.
#[derive(Debug, Default)]
pub(crate) struct Gates {
    pub by_node: BTreeMap<NodeId, Gate>,
    /// Whether a client stays connected through the first host.
    pub has_lasting_client: bool,
    was_stopped: bool,
}

impl Gates {
    /// Checks the state after an entry.
    pub(crate) fn check(&mut self, state: &State) -> Result<(), Violation> {
        let is_stopped = phase(state).is_some_and(SleepPhase::is_stopped);
        let falls_asleep = !std::mem::replace(&mut self.was_stopped, is_stopped) && is_stopped;
        for (id, gate) in &self.by_node {
            ensure!(
                Check::SleepCutsNoClient.given(falls_asleep),
                !gate.is_open
                    || Excuse::ClientOnLostNode
                        .given(state.node(id).is_none_or(|node| !node.may_serve())),
                "the stack falls asleep with a connection through {id}: {gate:?}"
            );
        }
        Ok(())
    }

    /// Checks that no client waits, and that the stack is awake exactly if it has a client.
    pub(crate) fn at_rest(&self, state: &State, hosts: &[Host]) -> Result<(), Violation> {
        if state.sleepers(NAME).next().is_none() {
            return Ok(());
        }
        let phase = phase(state);
        let connected = hosts.iter().filter(|host| host.reachable());
        for gate in connected.filter_map(|host| self.by_node.get(&host.id)) {
            ensure!(
                Check::HeldPacketIsAnswered.given(gate.is_holding || gate.is_open),
                !gate.is_holding,
                "a held packet gets no answer in phase {phase:?}"
            );
        }
        ensure!(
            Check::UsedGroupIsAwake.given(self.has_lasting_client),
            phase == Some(SleepPhase::Awake),
            "a stack with a client stays in phase {phase:?}"
        );
        let sleeps = phase == Some(SleepPhase::Asleep)
            && !state.sleeper_tasks(NAME).any(|task| task.is_wanted());
        ensure!(
            Check::IdleGroupSleeps.given(!self.has_lasting_client),
            sleeps
                || Excuse::CannotSleep.given(
                    phase == Some(SleepPhase::Awake) && sleep_obstacle(state, NAME).is_some()
                ),
            "an idle stack keeps running in phase {phase:?}"
        );
        Ok(())
    }
}
