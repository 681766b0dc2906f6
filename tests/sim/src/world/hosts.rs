//! Events of the hosts: assignments arrive, and engines finish actions.

use std::time::Duration;

use orch_core::base::ids::TaskId;
use orch_core::cluster::dispatch::{Message, SessionError};
use orch_core::objects::node::Role;
use orch_core::tasks::agent::Action;

use super::{Event, World};
use crate::Violation;
use crate::host::{Host, Wish};
use crate::manager::Manager;

/// A daemon checks all its containers this often, even without events from the engine.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// How long an engine needs to stop a container if the engine hangs.
const HANGS: Duration = Duration::from_secs(90);

impl World<'_> {
    pub(super) fn receive_assignment(
        &mut self,
        index: usize,
        session: u64,
        message: &Message,
    ) -> Result<(), Violation> {
        let host = &mut self.hosts[index];
        if host.session != session || !host.reachable() {
            return Ok(());
        }
        match host.receive(message) {
            Ok(wishes) => {
                self.grant(index, wishes);
                self.follow_role(index)?;
            }
            // Messages are missing, so the host opens a new session.
            Err(SessionError::Gap { .. }) => self.register_soon(index),
            Err(error @ SessionError::Nonsense(_)) => {
                return Err(Violation::error(error.to_string()));
            }
        }
        Ok(())
    }

    /// Follows the role in a host's assignment: schedules the request of a promoted host to join
    /// the raft group, and removes a manager that is demoted or is no longer a member.
    fn follow_role(&mut self, index: usize) -> Result<(), Violation> {
        let host = &mut self.hosts[index];
        let manages = self
            .managers
            .iter()
            .position(|m| m.host == index && !m.gone);
        match (host.role(), manages) {
            (Some(Role::Manager), None) if !host.enrolling => {
                host.enrolling = true;
                let soon = self.now + self.dice.millis(50..=500);
                self.queue.at(soon, Event::Enroll(index));
            }
            (Some(Role::Worker), Some(manager)) => self.retire_manager(manager)?,
            (Some(Role::Manager), Some(manager)) => {
                let Manager { id, since, .. } = self.managers[manager];
                if self.hosts[index].is_disowned(id, since) {
                    self.retire_manager(manager)?;
                    self.queue.at(self.now, Event::Enroll(index));
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub(super) fn acted(
        &mut self,
        index: usize,
        daemon: u64,
        task: &TaskId,
        action: Action,
    ) -> Result<(), Violation> {
        let host = &mut self.hosts[index];
        if !host.alive || host.daemon != daemon {
            return Ok(());
        }
        if self.now < host.engine_broken_until {
            let again = Event::Acted(index, daemon, task.clone(), action);
            self.queue.at(host.engine_broken_until, again);
            return Ok(());
        }
        let fails = (!self.quiet && self.dice.percent(8)) || !self.admits(index, task, action);
        let wishes = self.hosts[index].acted(task, action, !fails)?;
        if action == Action::Start && !fails {
            let running = self
                .hosts
                .iter()
                .filter(|host| !host.gone)
                .flat_map(Host::running);
            self.ledger
                .data
                .predecessors_have_exited(&self.ledger.state, task, running)?;
        }
        if action == Action::Start && !fails && !self.quiet && self.dice.percent(25) {
            let code = if self.dice.percent(50) { 0 } else { 1 };
            let end = self.now + self.dice.millis(100..=30_000);
            let event = match self.dice.percent(25) {
                true => Event::Sicken(index, task.clone()),
                false => Event::Exit(index, task.clone(), code),
            };
            self.queue.at(end, event);
        }
        self.grant(index, wishes);
        Ok(())
    }

    pub(super) fn exit(&mut self, index: usize, task: &TaskId, code: i64) {
        if self.quiet || !self.hosts[index].exit(task, code) {
            return;
        }
        // Engines drop events that a client does not read at once. So the daemon sometimes misses
        // the end of a container, until it checks all its containers again.
        let unnoticed = match self.dice.percent(10) {
            true => LOOK_AGAIN,
            false => Duration::ZERO,
        };
        let seen = Event::Look(index, task.clone());
        self.queue.at(self.now + unnoticed, seen);
    }

    pub(super) fn sicken(&mut self, index: usize, task: &TaskId) {
        if !self.quiet {
            self.hosts[index].sicken(task);
            self.look(index, task);
        }
    }

    /// Lets a host's daemon check a container, and act if the container's state has changed.
    pub(super) fn look(&mut self, index: usize, task: &TaskId) {
        let back = self.hosts[index].engine_broken_until;
        if self.now < back {
            self.queue.at(back, Event::Look(index, task.clone()));
        } else if self.hosts[index].alive {
            let wishes = self.hosts[index].drive(task);
            self.grant(index, wishes);
        }
    }

    pub(super) fn grant(&mut self, index: usize, wishes: Vec<Wish>) {
        for wish in wishes {
            match wish {
                Wish::Report(report) => self.send_reports(index, vec![report]),
                Wish::Act(task, action) => {
                    let delay = match action {
                        Action::Prepare => self.dice.millis(5..=3000),
                        Action::Start => self.dice.millis(5..=800),
                        Action::Stop if !self.quiet && self.dice.percent(2) => HANGS,
                        Action::Stop => self.dice.millis(5..=10_000),
                        Action::Remove => self.dice.millis(5..=100),
                    };
                    let daemon = self.hosts[index].daemon;
                    self.queue
                        .at(self.now + delay, Event::Acted(index, daemon, task, action));
                }
            }
        }
    }
}
