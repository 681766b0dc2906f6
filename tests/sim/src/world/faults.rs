//! Random faults, and their repair.

use std::time::Duration;

use orch_core::cluster::level::Level;
use orch_core::objects::node::Role;

use super::ambush::Step;
use super::{Event, ForManager, World};
use crate::Violation;
use crate::intent::Intent;

/// Virtual time to wait after the faults end, so that requests that are under way can arrive.
const CALMING: Duration = Duration::from_secs(2);

/// How long a manager keeps crashing.
const CRASH_LOOP: Duration = Duration::from_secs(20);

impl World<'_> {
    pub(super) fn fault(&mut self) -> Result<(), Violation> {
        if self.quiet {
            return Ok(());
        }
        let next = self.now + self.dice.millis(1000..=15_000);
        self.queue.at(next, Event::Fault);
        let index = self.any_host();
        let back = self.now + self.dice.millis(100..=60_000);
        match self.dice.number(0..=22) {
            0..=3 if self.hosts[index].linked => {
                self.hosts[index].linked = false;
                self.miss_cut_sessions();
                self.queue.at(back, Event::Heal(index));
            }
            4..=5 if self.hosts[index].alive => {
                self.kill_daemon(index)?;
                self.queue.at(back, Event::Start(index));
            }
            6 if self.hosts[index].alive => {
                self.crash(index)?;
                self.queue.at(back, Event::Start(index));
            }
            7 => self.replace_host(index),
            8..=9 => self.cut_one_way(index, back),
            10..=11 => self.kill_leader(20_000)?,
            12 => self.pause_manager(),
            13 => self.slow_disk(),
            14 => self.set_clock(),
            15..=16 => self.lie_in_wait(),
            17..=18 => self.elect_in_a_storm()?,
            19..=21 => self.break_engine(index, back),
            22 => self.begin_crash_loop()?,
            _ => {}
        }
        Ok(())
    }

    pub(super) fn kill_daemon(&mut self, index: usize) -> Result<(), Violation> {
        let noticed = Duration::ZERO;
        self.hosts[index].alive = false;
        self.miss(index, noticed);
        self.hosts[index].kill_daemon();
        if let Some(manager) = self.manager_on(index) {
            self.kill_manager(manager)?;
            self.refuse_managers(manager);
        }
        Ok(())
    }

    /// Lets a host's engine hang until `back`. In half of the cases, its containers die too.
    fn break_engine(&mut self, index: usize, back: orch_core::base::time::Timestamp) {
        self.hosts[index].engine_broken_until = back;
        if self.dice.percent(50) {
            for task in Vec::from_iter(self.hosts[index].running().cloned()) {
                self.exit(index, &task, 137);
            }
        }
    }

    fn crash(&mut self, index: usize) -> Result<(), Violation> {
        let noticed = self.dice.millis(500..=1100);
        self.hosts[index].alive = false;
        self.miss(index, noticed);
        self.hosts[index].crash();
        match self.manager_on(index) {
            Some(manager) => self.kill_manager(manager),
            None => Ok(()),
        }
    }

    /// Upgrades a random host. Real users, too, upgrade their hosts in any order.
    pub(super) fn install_somewhere(&mut self) -> Result<(), Violation> {
        if self.quiet {
            return Ok(());
        }
        let next = self.now + self.dice.millis(1000..=20_000);
        self.queue.at(next, Event::Install);
        let index = self.any_host();
        self.install(index)?;
        let soon = self.now + self.dice.millis(200..=3000);
        self.queue.at(soon, Event::Start(index));
        Ok(())
    }

    /// Gives a host the current release. If the host's daemon runs with the previous one, this ends
    /// the daemon, and the caller has to start it again.
    fn install(&mut self, index: usize) -> Result<(), Violation> {
        if self.hosts[index].level == Level::CURRENT || self.hosts[index].gone {
            return Ok(());
        }
        self.hosts[index].level = Level::CURRENT;
        match self.hosts[index].alive {
            true => self.kill_daemon(index),
            false => Ok(()),
        }
    }

    /// Drops all packets from the host `from` to a random other host until the time `back`. Packets
    /// in the other direction still pass.
    fn cut_one_way(&mut self, from: usize, back: orch_core::base::time::Timestamp) {
        let to = self.any_host();
        if from != to && self.cuts.insert((from, to)) {
            self.miss_cut_sessions();
            self.queue.at(back, Event::Reconnect(from, to));
        }
    }

    /// Kills the daemon of the leader, if there is a leader, and schedules its restart within
    /// `longest` milliseconds.
    fn kill_leader(&mut self, longest: u64) -> Result<(), Violation> {
        let leader = self.managers.iter().position(|manager| {
            let process = manager.process.as_ref();
            process.is_some_and(|process| process.leads())
        });
        if let Some(leader) = leader {
            let host = self.managers[leader].host;
            let back = self.now + self.dice.millis(100..=longest);
            self.kill_daemon(host)?;
            self.queue.at(back, Event::Start(host));
        }
        Ok(())
    }

    /// Lets a manager end soon after each start for a while. Meanwhile, a user demotes another one.
    fn begin_crash_loop(&mut self) -> Result<(), Violation> {
        let mut running = Vec::from_iter(0..self.managers.len());
        running.retain(|index| self.managers[*index].process.is_some());
        let (3.., Some(index)) = (running.len(), self.dice.pick(&running)) else {
            return Ok(());
        };
        self.managers[index].crash_loop = Some(self.now..self.now + CRASH_LOOP);
        running.retain(|other| *other != index);
        let host = self.managers[self.dice.pick(&running).unwrap_or(index)].host;
        for _ in 0..5 {
            let time = self.now + CRASH_LOOP / 2 + self.dice.millis(0..=5000);
            let demotion = Intent::Demote(self.hosts[host].id.clone());
            self.queue.at(time, Event::Submit(demotion, host, time));
        }
        self.crash_again(index, self.managers[index].life)
    }

    /// Schedules the end of a manager that has just started, if it is in a crash loop.
    pub(super) fn continue_crash_loop(&mut self, index: usize) {
        let manager = &self.managers[index];
        if manager
            .crash_loop
            .iter()
            .any(|period| self.now < period.end)
        {
            let end = self.now + self.dice.millis(100..=600);
            self.queue.at(end, Event::CrashAgain(index, manager.life));
            // Its host has refused connections until now. Outside of storms, each send shows that.
            let (id, host) = (manager.id, manager.host);
            for other in 0..self.managers.len() {
                if self.is_stormy() && other != index && self.talk(self.managers[other].host, host)
                {
                    let life = self.managers[other].life;
                    self.for_manager(other, life, Duration::ZERO, ForManager::Ended(id));
                }
            }
        }
    }

    pub(super) fn crash_again(&mut self, index: usize, life: u64) -> Result<(), Violation> {
        if self.quiet || !self.managers[index].lives(life) {
            return Ok(());
        }
        let (host, back) = (
            self.managers[index].host,
            self.now + self.dice.millis(600..=2000),
        );
        self.queue.at(back, Event::Start(host));
        self.kill_daemon(host)
    }

    fn pause_manager(&mut self) {
        let index = self.dice.number(0..=self.managers.len() as u64 - 1) as usize;
        let until = self.now + self.dice.millis(500..=20_000);
        // A pause never gets shorter, because the next tick is already queued for its end.
        let manager = &mut self.managers[index];
        manager.paused_until = manager.paused_until.max(Some(until));
    }

    fn slow_disk(&mut self) {
        let index = self.dice.number(0..=self.managers.len() as u64 - 1) as usize;
        self.managers[index].slow = !self.managers[index].slow;
    }

    /// Sets the wall clock of a random manager wrong, by a minute or by two hours.
    fn set_clock(&mut self) {
        let index = self.dice.number(0..=self.managers.len() as u64 - 1) as usize;
        let offsets = [-7200, -60, 60, 7200];
        self.managers[index].set_by = self.dice.pick(&offsets).unwrap_or_default();
    }

    /// Kills the leader while all messages between managers are slow. So several managers stand for
    /// election at once. Each manager that votes is killed and starts again without its memory, so
    /// it has to find its vote on its disk.
    fn elect_in_a_storm(&mut self) -> Result<(), Violation> {
        self.storm_until = self.now + self.dice.millis(2000..=10_000);
        self.lie_in_wait_for(Step::Votes);
        self.kill_leader(2000)
    }

    pub(super) fn heal(&mut self, index: usize) {
        if !self.hosts[index].linked {
            self.hosts[index].linked = true;
            self.register_soon(index);
        }
    }

    /// Starts a host's daemon again, and its manager if it has one.
    pub(super) fn start(&mut self, index: usize) -> Result<(), Violation> {
        if self.hosts[index].gone {
            return Ok(());
        }
        if !self.hosts[index].alive {
            self.hosts[index].alive = true;
            self.hosts[index].powered = true;
            self.register_soon(index);
        }
        match self.manager_on(index) {
            Some(manager) => self.start_manager(manager),
            None => Ok(()),
        }
    }

    /// Submits the forced removal of a host's node if it is a worker, and not the first host. Once
    /// that is committed, the host and its containers end for good, and a new host joins.
    fn replace_host(&mut self, index: usize) {
        let host = &self.hosts[index];
        let node = self.ledger.state.node(&host.id);
        let is_worker = node
            .is_some_and(|node| node.spec.role == Role::Worker && node.serves_as() == Role::Worker);
        if index == 0 || host.gone || !is_worker {
            return;
        }
        let remove = Intent::RemoveNode {
            node: host.id.clone(),
            host: index,
        };
        self.submit(remove, index);
    }

    /// Ends all faults, and repairs what they broke. Then sometimes cuts off one random worker, and
    /// returns its index: the cluster has to work without this worker.
    pub(super) fn calm(&mut self) -> Result<Option<usize>, Violation> {
        self.quiet = true;
        self.cuts.clear();
        // A host whose admission is under way must not bring an old orchd either.
        self.oldest = Level::CURRENT;
        for index in 0..self.hosts.len() {
            self.install(index)?;
            self.heal(index);
            self.start(index)?;
        }
        for manager in &mut self.managers {
            manager.paused_until = None;
            manager.set_by = 0;
        }
        let workers: Vec<usize> = (1..self.hosts.len())
            .filter(|index| {
                let node = self.ledger.state.node(&self.hosts[*index].id);
                let worker = node.is_some_and(|node| node.spec.role == Role::Worker);
                worker && !self.hosts[*index].gone && self.manager_on(*index).is_none()
            })
            .collect();
        let cut_off = self.dice.pick(&workers).filter(|_| self.dice.percent(30));
        if let Some(index) = cut_off {
            self.hosts[index].linked = false;
            self.miss_cut_sessions();
        }
        // Users may have drained or paused nodes. So all nodes are made active, after the last
        // requests of users have arrived.
        let soon = self.now + CALMING;
        self.queue
            .at(soon, Event::Submit(Intent::ActivateAll, 0, soon));
        Ok(cut_off)
    }

    pub(super) fn remove_everything(&mut self) {
        for host in &mut self.hosts {
            host.endpoints.clear();
        }
        self.submit(Intent::RemoveEverything, 0);
    }
}
