//! The same disasters, while the services sleep and clients wake them. Hosts learn phases late,
//! their reports arrive late, and leaders forget them. Also checked are:
//!
//! - No group falls asleep with an open outside connection.
//! - A held packet always leads to a connection or to a refusal.

use orch_core::cluster::consensus::Group;
use orch_core::control::{self, Command};
use orch_core::objects::options::sleep::{AFTER, DEPENDS_ON};
use orch_core::objects::sleep::Client;
use orch_core::objects::token::STACK;
use orch_core::objects::{SleepGroup, SleepPhase};
use orch_core::projects::sleep::{
    Activity, ActivityReport, Sleeper, WAKE_TIMEOUT, unready_service,
};

use super::{Cluster, HOSTS, STEP, UNREST};
use crate::{Check, Violation, ensure};

const NAME: &str = "shop";

/// The data plane of one host.
#[derive(Default)]
struct Gate {
    known: SleepGroup,
    is_open: bool,
    is_holding: bool,
    in_flight: Option<ActivityReport>,
}

struct Sleeping {
    cluster: Cluster,
    sleeper: Sleeper,
    gates: [Gate; HOSTS as usize],
}

/// Runs one cluster.
pub fn run(seed: u64) -> Result<(), Violation> {
    let mut cluster = Cluster::found(seed)?;
    cluster.deploy(&[(STACK, NAME), (AFTER, "10s"), (DEPENDS_ON, "db")])?;
    cluster.rest()?;
    cluster.has_faults = true;
    let mut sleeping = Sleeping {
        cluster,
        sleeper: Sleeper::default(),
        gates: Default::default(),
    };
    for _ in 0..UNREST {
        sleeping.disturb()?;
        sleeping.step()?;
    }
    sleeping.cluster.repair()?;
    sleeping.answer_clients()?;
    sleeping.command(Command::Wake)?;
    sleeping.step()?;
    sleeping.cluster.rest()
}

impl Sleeping {
    fn group(&self) -> SleepGroup {
        let found = self.cluster.state.sleep_groups().next();
        found
            .map(|group| SleepGroup::clone(group))
            .unwrap_or_default()
    }

    fn command(&mut self, command: fn(String) -> Command) -> Result<(), Violation> {
        let command = command(NAME.to_owned());
        self.cluster
            .write(|tx| control::run(tx, command, &Group::default()))
            .map(drop)
    }

    fn disturb(&mut self) -> Result<(), Violation> {
        self.cluster.act()?;
        self.cluster.fault()?;
        if self.cluster.connected.is_empty() || self.cluster.dice.percent(1) {
            self.sleeper = Sleeper::default();
        }
        if self.cluster.dice.percent(5) {
            self.command(Command::Sleep)?;
        }
        for gate in &mut self.gates {
            gate.is_holding |= self.cluster.dice.percent(1);
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Violation> {
        self.cluster.step()?;
        (0..self.gates.len()).for_each(|index| self.step_gate(index));
        let (was_stopped, now) = (self.group().phase.is_stopped(), self.cluster.now);
        self.cluster.write(|tx| {
            self.sleeper.review(tx, now);
            Ok(())
        })?;
        ensure!(
            Check::SleepCutsNoClient.given(!was_stopped && self.group().phase.is_stopped()),
            !self.gates.iter().any(|gate| gate.is_open),
            "a group falls asleep with an outside connection"
        );
        Ok(())
    }

    fn step_gate(&mut self, index: usize) {
        let group = self.group();
        let (cluster, gate) = (&mut self.cluster, &mut self.gates[index]);
        let host = &cluster.hosts[index];
        let serves = cluster
            .state
            .node(&host.id)
            .is_some_and(|node| node.may_serve());
        if !serves || !host.alive || !cluster.connected.contains(&index) {
            (gate.is_open, gate.in_flight) = (gate.is_open && serves, None);
            return;
        }
        let accepts = !group.phase.is_stopped() && unready_service(&cluster.state, NAME).is_none();
        if cluster.dice.percent(50) {
            gate.known = group;
        }
        gate.is_open &= !cluster.dice.percent(15);
        let phase = gate.known.phase;
        if gate.is_holding && (!phase.holds() || (phase == SleepPhase::Waking && accepts)) {
            (gate.is_holding, gate.is_open) = (false, accepts);
        }
        let activity = Activity {
            epoch: gate.known.epoch,
            is_open: gate.is_open,
            is_holding: gate.is_holding,
            client: (gate.is_open || gate.is_holding).then_some(Client::Address(host.address)),
        };
        if cluster.dice.percent(50)
            && let Some(report) = gate.in_flight.replace([(NAME.to_owned(), activity)].into())
        {
            self.sleeper
                .observe(&cluster.state, &host.id, &report, cluster.now);
        }
    }

    /// The queue and the start each have their timeout.
    fn answer_clients(&mut self) -> Result<(), Violation> {
        if self.gates.iter().any(|gate| gate.is_holding) {
            Check::HeldPacketIsAnswered.count();
        }
        for _ in 0..2 * WAKE_TIMEOUT.as_millis() / STEP.as_millis() {
            self.step()?;
            if !self.gates.iter().any(|gate| gate.is_holding) {
                return Ok(());
            }
        }
        Err(Violation::new(
            Check::HeldPacketIsAnswered,
            format!("a held packet gets no answer: {:#?}", self.group()),
        ))
    }
}
