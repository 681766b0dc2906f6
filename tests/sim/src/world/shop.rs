//! Hosts renew leases by linearizable reads, report the clients of the sleeping stack to the
//! leader, and ask their tasks which one is the primary. See [`crate::shop`].

use std::time::Duration;

use orch_core::volumes::lease::{Grants, Renewal};
use orch_core::volumes::volume_lifecycle;

use super::{Event, ForManager, Workload, World};
use crate::Violation;
use crate::intent::Intent;
use crate::shop::lease;

const RENEWAL_PERIOD: Duration = Duration::from_secs(1);
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);

impl World<'_> {
    /// One step of all hosts.
    pub(super) fn run_shop(&mut self) {
        let next = self.now + self.dice.millis(200..=900);
        self.queue.at(next, Event::Shop);
        self.elected
            .elect(&self.ledger.state, &self.hosts, !self.quiet, &mut self.dice);
        for index in 0..self.hosts.len() {
            self.request_renewal(index);
            self.serve_clients(index);
            let reports = self.hosts[index].check_primaries(|task| self.elected.contains(task));
            self.send_reports(index, reports);
        }
        if !self.quiet && self.dice.percent(1) {
            self.cut_off_holder();
        }
    }

    /// Random faults seldom hit the holder of a lease for long enough.
    fn cut_off_holder(&mut self) {
        let owners = self
            .ledger
            .state
            .volumes()
            .filter_map(|volume| volume.owner());
        let holders = Vec::from_iter(owners.filter_map(|node| self.host_of(node)));
        if self.hosts.iter().all(|host| host.linked)
            && let Some(index) = self.dice.pick(&holders)
        {
            self.hosts[index].linked = false;
            self.miss_cut_sessions();
            let back = self.now + self.dice.millis(8_000..=45_000);
            self.queue.at(back, Event::Heal(index));
        }
    }

    fn serve_clients(&mut self, index: usize) {
        let host = &self.hosts[index];
        let gate = self.gates.by_node.entry(host.id.clone()).or_default();
        gate.is_open &= !self.dice.percent(10);
        gate.is_holding |= (!self.quiet && self.dice.number(0..=199) == 0)
            || (self.gates.has_lasting_client && index == 0);
        gate.follow(&self.ledger.state, host);
        if let Some((leader, life)) = host.connected
            && let Some(report) = gate.report(host, self.now)
        {
            // Less than a step, because a host sends one report after the other.
            let delay = self.dice.millis(1..=199);
            self.for_manager(
                leader,
                life,
                delay,
                ForManager::Observed(host.id.clone(), report),
            );
        }
    }

    /// Asks any manager that the host can reach, which may be its own, or a deposed leader.
    fn request_renewal(&mut self, index: usize) {
        let host = &self.hosts[index];
        let mut volumes = host
            .assignment()
            .into_iter()
            .flat_map(|assignment| assignment.volumes.values());
        let holds =
            volumes.any(|volume| volume.lease.is_some() && volume.owner() == Some(&host.id));
        if !holds || !host.alive || self.now < host.holder.due {
            return;
        }
        let reachable = Vec::from_iter((0..self.managers.len()).filter(|manager| {
            let manager = &self.managers[*manager];
            manager.process.is_some() && self.talk(index, manager.host)
        }));
        let Some(manager) = self.dice.pick(&reachable) else {
            return;
        };
        let (tag, holder) = (self.next_read, &mut self.hosts[index].holder);
        self.next_read += 1;
        (holder.request, holder.due) = (Some((tag, self.now)), self.now + RENEWAL_TIMEOUT);
        let (life, delay) = (self.managers[manager].life, self.dice.millis(1..=50));
        self.for_manager(manager, life, delay, ForManager::Renew(tag));
    }

    fn requester(&self, tag: u64) -> Option<usize> {
        self.hosts
            .iter()
            .position(|host| host.holder.request.is_some_and(|(own, _)| own == tag))
    }

    /// Responds from the manager's own state, if the read with this tag is a renewal.
    pub(super) fn grant_leases(&mut self, manager: usize, tag: u64) {
        let manager = &self.managers[manager];
        if let Some((index, process)) = self.requester(tag).zip(manager.process.as_ref())
            && self.talk(index, manager.host)
        {
            let grants = volume_lifecycle::grants(&process.state, &self.hosts[index].id);
            let longest = if !self.quiet && self.dice.percent(10) {
                2500
            } else {
                50
            };
            let arrival = self.now + self.dice.millis(1..=longest);
            self.queue.at(arrival, Event::Renewed(tag, grants));
        }
    }

    pub(super) fn renewed(&mut self, tag: u64, grants: Grants) {
        let Some(index) = self.requester(tag) else {
            return;
        };
        let host = &mut self.hosts[index];
        let (_, requested_at) = host.holder.request.take().unwrap_or_default();
        host.holder.due = self.now + RENEWAL_PERIOD;
        let sent_at = host.holder.clock(requested_at);
        let reports = host.renew(Renewal { sent_at, grants });
        if !reports.is_empty() && host.reachable() {
            let confirmation = Intent::Storage(host.id.clone(), reports);
            self.submit(confirmation, index);
        }
    }

    pub(super) fn shop_is_at_rest(&self) -> Result<(), Violation> {
        if self.workload != Workload::Shop {
            return Ok(());
        }
        let state = &self.ledger.state;
        self.gates.at_rest(state, &self.hosts)?;
        self.elected.at_rest(state, &self.hosts)?;
        lease::at_rest(state, &self.hosts, self.now)
    }
}
