//! The managers' processes: starts and ends, messages, disks.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_core::base::ids::NodeId;
use orch_core::base::planted::{self, Fault};
use orch_core::cluster::consensus::{self, Batch, Input, Message, MessageType};
use orch_core::cluster::level::Level;
use orch_core::store::{self, State};

use super::ambush::Step;
use super::{Event, ForManager, SEND_DELAY, World};
use crate::Violation;
use crate::disk::Disk;
use crate::effect::Effect;
use crate::intent::{Intent, Outcome};
use crate::manager::Manager;
use crate::process::{Process, TICK};
use crate::release;

impl World<'_> {
    /// Adds the first member of the raft group.
    pub(super) fn found_manager(&mut self, id: u64) -> Result<(), Violation> {
        let disk = Disk::founded(id, empty_state()?);
        self.add_manager(id, 0, 0, disk)
    }

    /// Creates and starts a manager with an empty log on a host, to join the existing raft group.
    /// `since` is the version of the cluster's state at this time.
    pub(super) fn join_manager(
        &mut self,
        id: u64,
        since: u64,
        host: usize,
    ) -> Result<(), Violation> {
        let disk = Disk::blank(empty_state()?);
        self.add_manager(id, since, host, disk)
    }

    fn add_manager(
        &mut self,
        id: u64,
        since: u64,
        host: usize,
        disk: Disk,
    ) -> Result<(), Violation> {
        let drift = self.dice.number(95..=105) as u32;
        self.managers.push(Manager {
            id,
            since,
            host,
            disk,
            process: None,
            life: 0,
            unsynced: None,
            paused_until: None,
            slow: false,
            gone: false,
            tick: TICK * drift / 100,
            late: self.dice.millis(0..=500),
            set_by: 0,
            seen: self.now,
            last_message_from: BTreeMap::new(),
            send_scheduled: false,
            crash_loop: None,
        });
        self.start_manager(self.managers.len() - 1)
    }

    pub(super) fn start_manager(&mut self, index: usize) -> Result<(), Violation> {
        let seed = self.dice.number(0..=u64::MAX);
        let manager = &mut self.managers[index];
        if manager.gone || manager.process.is_some() {
            return Ok(());
        }
        manager.life += 1;
        manager.last_message_from.clear();
        self.trace
            .note(self.now, &format!("manager {index} starts"));
        let level = self.hosts[manager.host].level;
        let process = Process::start(manager.id, level, manager.disk.clone(), seed)?;
        manager.process = Some(process);
        manager.send_scheduled = false;
        let life = manager.life;
        self.for_manager(index, life, Duration::ZERO, ForManager::Tick);
        self.continue_crash_loop(index);
        Ok(())
    }

    /// Ends a manager's process, which loses everything in memory. The batch that was being written
    /// may have reached the disk or not.
    pub(super) fn kill_manager(&mut self, index: usize) -> Result<(), Violation> {
        let written = self.dice.percent(50);
        self.trace.note(self.now, &format!("manager {index} ends"));
        let manager = &mut self.managers[index];
        let Some(process) = manager.process.take() else {
            return Ok(());
        };
        match manager.unsynced.take().filter(|_| written) {
            Some(batch) if planted::is(Fault::TearBatch) => manager.disk.tear(batch),
            Some(batch) => manager.disk.write(&batch),
            None => {}
        }
        manager.paused_until = None;
        let life = manager.life;
        self.end_sessions(index, life);
        for intent in process.end() {
            self.done(index, life, intent, Outcome::Unknown)?;
        }
        Ok(())
    }

    /// Lets other managers soon notice that a manager's process has ended: its host still runs, and
    /// refuses their connections.
    pub(super) fn refuse_managers(&mut self, ended: usize) {
        let (id, host) = (self.managers[ended].id, self.managers[ended].host);
        for other in 0..self.managers.len() {
            if other != ended && self.talk(self.managers[other].host, host) {
                let noticed = self.dice.millis(1..=700);
                let life = self.managers[other].life;
                self.for_manager(other, life, noticed, ForManager::Ended(id));
            }
        }
    }

    /// Ends for good a manager that is demoted or is no longer a member of the raft group. Its log
    /// is never used again.
    pub(super) fn retire_manager(&mut self, index: usize) -> Result<(), Violation> {
        self.managers[index].gone = true;
        self.kill_manager(index)
    }

    /// The index in `managers` of this host's manager, running or not. Demoted ones do not count.
    pub(super) fn manager_on(&self, host: usize) -> Option<usize> {
        self.managers.iter().position(|m| m.host == host && !m.gone)
    }

    pub(super) fn for_manager(
        &mut self,
        index: usize,
        life: u64,
        delay: Duration,
        what: ForManager,
    ) {
        let event = Event::Manager(index, life, what);
        self.queue.at(self.now + delay, event);
    }

    pub(super) fn manager_event(
        &mut self,
        index: usize,
        life: u64,
        what: ForManager,
    ) -> Result<(), Violation> {
        let manager = &mut self.managers[index];
        if !manager.lives(life) {
            if let ForManager::Write(intent) = what {
                self.done(index, life, intent, Outcome::NotLeader)?;
            }
            return Ok(());
        }
        // Drops a user's request that arrives after the phase of random requests, for example
        // because the manager was paused.
        let is_from_user = matches!(
            what,
            ForManager::Write(
                Intent::User | Intent::Shop | Intent::Demote(_) | Intent::Attach { .. }
            )
        );
        if self.quiet && is_from_user {
            return Ok(());
        }
        if let Some(until) = manager.paused_until {
            if until > self.now {
                self.queue.at(until, Event::Manager(index, life, what));
                return Ok(());
            }
            manager.paused_until = None;
        }
        let (now, tick) = (manager.moment(self.now), manager.tick);
        let Some(process) = &mut manager.process else {
            return Ok(());
        };
        let mut out = Vec::new();
        match what {
            ForManager::Tick => {
                process.tick();
                self.for_manager(index, life, tick, ForManager::Tick);
            }
            ForManager::Message(message) => {
                manager.last_message_from.insert(message.from, self.now);
                process.input(Input::Receive(message));
            }
            ForManager::Unreachable(id) => process.input(Input::Unreachable(id)),
            ForManager::Ended(id) => process.input(Input::Ended(id)),
            ForManager::SnapshotSent { to, arrived } => {
                process.input(Input::SnapshotSent { to, arrived });
            }
            ForManager::Persisted(batch) => {
                manager.unsynced = None;
                manager.disk.write(&batch);
                process.persisted(&mut out)?;
            }
            ForManager::Write(intent) => process.submit(intent),
            ForManager::SendAssignments => self.send_assignments(index)?,
            ForManager::Broken(node, session) => process.broken(&node, session, now),
            ForManager::Observed(node, report) => process.observed(&node, &report, now),
            ForManager::Renew(tag) => process.renew(tag),
            ForManager::Asked(node, answered) => process.asked(node, answered, now),
        }
        self.work(index, out)
    }

    /// Lets a manager's process do everything that it can do now, and carries out the effects.
    pub(super) fn work(&mut self, index: usize, mut out: Vec<Effect>) -> Result<(), Violation> {
        let manager = &mut self.managers[index];
        let now = manager.moment(self.now);
        if let Some(process) = &mut manager.process {
            process.work(now, &mut self.dice, &mut out)?;
        }
        let life = manager.life;
        for effect in out {
            if self.managers[index].lives(life) {
                let step = Step::of(&effect);
                self.carry_out(index, life, effect)?;
                self.spring(index, step)?;
            } else if let Effect::Applied { index, term, data } = effect {
                // The manager has just crashed, but the entry is still committed. So the
                // entry goes into the ledger, which is the simulation's own copy of the committed
                // log.
                self.ledger.applied(self.now, index, term, &data)?;
                self.gates.check(&self.ledger.state)?;
            } else if let Effect::Done(intent, ..) = effect {
                // The manager has crashed before it could answer. The client only sees that its
                // connection broke, so it does not know the outcome.
                self.done(index, life, intent, Outcome::Unknown)?;
            }
        }
        Ok(())
    }

    fn carry_out(&mut self, index: usize, life: u64, effect: Effect) -> Result<(), Violation> {
        match effect {
            Effect::Send(message) => self.send(index, life, &message)?,
            Effect::Persist(batch) => self.persist(index, life, batch)?,
            Effect::Applied {
                index: at,
                term,
                data,
            } => {
                if at > self.ledger.last {
                    self.trace.entry(self.now, at, &data);
                }
                if self.ledger.applied(self.now, at, term, &data)? {
                    self.running_addresses_are_unique()?;
                    self.gates.check(&self.ledger.state)?;
                }
                self.send_assignments_soon(index, life);
            }
            Effect::Restored(at) => {
                if let Some(process) = &self.managers[index].process {
                    self.ledger.restored(at, &process.state)?;
                }
            }
            Effect::Ask(nodes) => {
                let asker = self.managers[index].host;
                for (node, address) in nodes {
                    self.ask(index, life, asker, node, address.is_some());
                }
            }
            Effect::Done(intent, outcome, data) => {
                if let Some(data) = data {
                    self.ledger.acknowledge(&data)?;
                }
                self.done(index, life, intent, outcome)?;
            }
            Effect::Elected(term) => {
                let id = self.managers[index].id;
                self.ledger.leads(term, id)?;
            }
            Effect::Leads(term) => {
                self.trace
                    .note(self.now, &format!("manager {index} leads term {term}"));
            }
            Effect::Members => {}
            Effect::Reshapes(voters, change) => self.quorum_stays(index, voters, change)?,
            Effect::Follows => self.end_sessions(index, life),
            Effect::Read(tag) => self.answer(index, tag)?,
        }
        Ok(())
    }

    /// Sends a raft message, which later ones may overtake. During faults, it may also be late, get
    /// lost, or arrive twice.
    fn send(&mut self, index: usize, life: u64, message: &Message) -> Result<(), Violation> {
        let message = carried(message)?;
        let to = message.to;
        let is_snapshot = message.get_msg_type() == MessageType::MsgSnapshot;
        let sender = self.managers[index].host;
        let receiver = self.managers.iter().position(|m| m.id == to && !m.gone);
        let connected = receiver.filter(|r| {
            let manager = &self.managers[*r];
            let there = manager.process.is_some() || self.is_stormy();
            there && self.talk(sender, manager.host)
        });
        let lost = !self.quiet && self.dice.percent(1);
        let Some(receiver) = connected.filter(|_| !lost) else {
            let soon = self.dice.millis(1..=50);
            if is_snapshot {
                let failed = ForManager::SnapshotSent { to, arrived: false };
                self.for_manager(index, life, soon, failed);
            }
            if connected.is_none() {
                self.for_manager(index, life, soon, ForManager::Unreachable(to));
            }
            return Ok(());
        };
        let copies = if !self.quiet && self.dice.percent(1) {
            2
        } else {
            1
        };
        for _ in 0..copies {
            let late = !self.quiet && self.dice.percent(3);
            let longest = match (self.is_stormy(), late) {
                (true, _) => 900,
                (false, true) => 400,
                (false, false) => 5,
            };
            let delay = self.dice.millis(1..=longest);
            let arrived = Event::Message(receiver, Box::new(message.clone()));
            self.queue.at(self.now + delay, arrived);
            if is_snapshot {
                let sent = ForManager::SnapshotSent { to, arrived: true };
                self.for_manager(index, life, delay, sent);
            }
        }
        Ok(())
    }

    /// Schedules the write of a batch to the manager's disk. During faults, one write in a thousand
    /// fails: then the process ends, as the real one does, and starts again later.
    fn persist(&mut self, index: usize, life: u64, batch: Batch) -> Result<(), Violation> {
        self.managers[index].unsynced = Some(batch.clone());
        if !self.quiet && self.dice.number(0..=999) == 0 {
            self.kill_manager(index)?;
            self.refuse_managers(index);
            let back = self.dice.millis(500..=5000);
            self.queue
                .at(self.now + back, Event::Start(self.managers[index].host));
            return Ok(());
        }
        let delay = match self.managers[index].slow && !self.quiet {
            true => self.dice.millis(100..=1500),
            false => self.dice.millis(1..=8),
        };
        self.for_manager(index, life, delay, ForManager::Persisted(batch));
        Ok(())
    }

    fn ask(&mut self, index: usize, life: u64, asker: usize, node: NodeId, known: bool) {
        let host = self.host_of(&node);
        let answers = host.is_some_and(|host| self.hosts[host].answers() && self.talk(asker, host));
        let manager = &self.managers[index];
        let patience = manager.process.as_ref().map_or(TICK, Process::answer_time);
        let delay = match answers {
            true => self.dice.millis(1..=100),
            false => patience,
        };
        // A node without a known address counts as answering, so that it is not declared down.
        let asked = ForManager::Asked(node, answers || !known);
        self.for_manager(index, life, delay, asked);
    }

    fn send_assignments_soon(&mut self, index: usize, life: u64) {
        let manager = &mut self.managers[index];
        let leads = manager.process.as_ref().is_some_and(Process::leads);
        if leads && !manager.send_scheduled {
            manager.send_scheduled = true;
            self.for_manager(index, life, SEND_DELAY, ForManager::SendAssignments);
        }
    }

    fn send_assignments(&mut self, index: usize) -> Result<(), Violation> {
        self.managers[index].send_scheduled = false;
        let host = self.managers[index].host;
        let Some(process) = &mut self.managers[index].process else {
            return Ok(());
        };
        for (node, session, message) in process.next_messages()? {
            let Some(to) = self.host_of(&node).filter(|to| self.talk(host, *to)) else {
                continue;
            };
            // A session is a stream: messages arrive in the order in which they were sent.
            let delay = self.dice.millis(1..=150);
            let arrival = self.hosts[to].last_arrival.max(self.now + delay);
            self.hosts[to].last_arrival = arrival;
            self.queue
                .at(arrival, Event::Assignment(to, session, message));
        }
        Ok(())
    }

    /// Schedules the first message of a node's new session.
    pub(super) fn feed(
        &mut self,
        index: usize,
        life: u64,
        node: &NodeId,
        session: u64,
        summary: &[u8],
    ) {
        if let Some(process) = &mut self.managers[index].process {
            process.feed(node, session, summary);
        }
        self.send_assignments_soon(index, life);
    }
}

fn empty_state() -> Result<Vec<u8>, Violation> {
    let bytes = store::encode_state(&State::default());
    let bytes = bytes.map_err(|e| Violation::error(format!("encode: {e}")))?;
    Ok(release::written_by(Level::PREVIOUS, bytes))
}

/// Encodes and decodes a message, as happens when a manager sends it to another one.
fn carried(message: &Message) -> Result<Message, Violation> {
    let decoded = consensus::encode(message).and_then(|bytes| consensus::decode(&bytes));
    decoded.map_err(|error| Violation::error(error.to_string()))
}
