//! Writes and reads: how they find a manager, and what follows from their results.

use std::net::SocketAddr;
use std::time::Duration;

use orch_core::base::ids::NetworkId;
use orch_core::base::planted::{self, Fault};
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::TaskReport;
use orch_core::control::AttachRequest;
use orch_core::control::Enrollment;
use orch_core::networking::network::Family;
use orch_core::objects::node::Role;

use super::{Event, ForManager, Workload, World};
use crate::intent::{Intent, Outcome};
use crate::process::Process;
use crate::{Check, Violation, ensure};

/// How long a host looks for the leader, to send a write to it. Writes for which
/// [`Intent::is_tried_again`] is true have no time limit.
const PATIENCE: Duration = Duration::from_secs(10);

impl World<'_> {
    pub(super) fn user(&mut self) {
        if self.quiet {
            return;
        }
        let host = self.any_host();
        if self.workload == Workload::Shop {
            self.submit(Intent::Shop, host);
        } else if self.dice.percent(15) {
            self.attach_or_detach(host);
        } else {
            self.submit(Intent::User, host);
        }
        let next = self.now + self.dice.millis(10..=6000);
        self.queue.at(next, Event::User);
    }

    pub(super) fn any_host(&mut self) -> usize {
        self.dice.number(0..=self.hosts.len() as u64 - 1) as usize
    }

    fn attach_or_detach(&mut self, index: usize) {
        let host = &self.hosts[index];
        if !host.reachable() {
            return;
        }
        let node = host.id.clone();
        let endpoints: Vec<String> = host.endpoints.iter().cloned().collect();
        if self.dice.percent(50)
            && let Some(endpoint) = self.dice.pick(&endpoints)
        {
            self.hosts[index].endpoints.remove(&endpoint);
            return self.submit(Intent::Detach(node, endpoint), index);
        }
        let networks: Vec<NetworkId> = self.ledger.state.networks().map(|n| n.id.clone()).collect();
        let Some(network) = self.dice.pick(&networks) else {
            return;
        };
        let endpoint = format!("endpoint{}", self.next_endpoint);
        self.next_endpoint += 1;
        let request = AttachRequest {
            endpoint,
            network,
            address: None,
            family: self.dice.pick(&Family::ALL).unwrap_or_default(),
        };
        let attach = Intent::Attach {
            node,
            host: index,
            request,
        };
        self.submit(attach, index);
    }

    /// Sends reports of a host's tasks to the manager of its session. Reports may overtake each
    /// other. They are lost if the manager cannot be reached, or ends before they arrive. When the
    /// host registers again, it reports the latest status of each of its tasks.
    pub(super) fn send_reports(&mut self, index: usize, reports: Vec<TaskReport>) {
        let host = &self.hosts[index];
        let Some((leader, life)) = host.connected.filter(|_| !reports.is_empty()) else {
            return;
        };
        if host.reachable() && self.talk(index, self.managers[leader].host) {
            let report = Intent::Report(host.id.clone(), reports);
            let delay = self.dice.millis(1..=300);
            self.for_manager(leader, life, delay, ForManager::Write(report));
        }
    }

    /// Submits the request of the promoted host `index` to join the raft group with a new raft id.
    /// Does nothing if the host is down, is no longer to be a manager, or already has a manager.
    pub(super) fn enroll(&mut self, index: usize) {
        let host = &self.hosts[index];
        let wanted = host.role() == Some(Role::Manager) && host.alive && !host.gone;
        if !wanted || self.manager_on(index).is_some() {
            self.hosts[index].enrolling = false;
            return;
        }
        let (node, address) = (host.id.clone(), SocketAddr::new(host.address, 2377));
        let raft_id = match planted::is(Fault::ReuseMember) {
            true => index as u64 + 1,
            false => self.fresh_id(),
        };
        let host = &mut self.hosts[index];
        host.awaited_id = Some(raft_id);
        let request = Enrollment {
            raft_id,
            address,
            level: host.level,
            replaces: host.conflicting_id.take(),
        };
        let enroll = Intent::Enroll {
            node,
            host: index,
            request,
        };
        self.submit(enroll, index);
    }

    /// Schedules a write: the host then looks for the leader and sends the write to it. If the host
    /// cannot be reached at that time, the first host does this instead.
    pub(super) fn submit(&mut self, intent: Intent, host: usize) {
        let event = Event::Submit(intent, host, self.now + PATIENCE);
        self.queue.at(self.now, event);
    }

    /// Returns the leader's index in `managers`, found as a host does: by asking one random manager
    /// that the host can reach. `None` if that manager names no leader that the host can reach.
    pub(super) fn leader_for(&mut self, host: usize) -> Option<usize> {
        let asked: Vec<usize> = (0..self.managers.len())
            .filter(|index| {
                let manager = &self.managers[*index];
                manager.process.is_some() && self.talk(host, manager.host)
            })
            .collect();
        let asked = self.dice.pick(&asked)?;
        let known = self.managers[asked].process.as_ref()?.leader()?;
        let leader = self
            .managers
            .iter()
            .position(|m| m.id == known && !m.gone)?;
        let manager = &self.managers[leader];
        let leads = manager.process.as_ref().is_some_and(Process::leads);
        (leads && self.talk(host, manager.host)).then_some(leader)
    }

    pub(super) fn look_for_leader(&mut self, intent: Intent, host: usize, deadline: Timestamp) {
        if self.quiet && matches!(intent, Intent::User | Intent::Shop) {
            return;
        }
        let host = if self.hosts[host].reachable() {
            host
        } else {
            0
        };
        let delay = self.dice.millis(1..=20);
        if let Some(leader) = self.leader_for(host) {
            let life = self.managers[leader].life;
            self.for_manager(leader, life, delay, ForManager::Write(intent));
        } else if self.now < deadline || intent.is_tried_again(Outcome::NotLeader) {
            let again = self.now + self.dice.millis(50..=500);
            self.queue.at(again, Event::Submit(intent, host, deadline));
        } else if let Intent::Enroll { host, .. } = intent {
            self.queue.at(self.now, Event::Enroll(host));
        }
    }

    /// Reacts to the outcome of a write as its client would: repeats the write, or takes the next
    /// step, such as adding an admitted host. `leader` and `life` name the process that got it.
    pub(super) fn done(
        &mut self,
        leader: usize,
        life: u64,
        intent: Intent,
        outcome: Outcome,
    ) -> Result<(), Violation> {
        if intent.is_tried_again(outcome) {
            let again = self.now + self.dice.millis(100..=1000);
            self.queue.at(again, Event::Submit(intent, 0, again));
            return Ok(());
        }
        self.continue_after(leader, life, intent, outcome)
    }

    fn continue_after(
        &mut self,
        leader: usize,
        life: u64,
        intent: Intent,
        outcome: Outcome,
    ) -> Result<(), Violation> {
        let committed = outcome == Outcome::Committed;
        match intent {
            // A retry is refused if an earlier attempt founded the cluster. So check the state.
            Intent::Found(_) => ensure!(
                Check::NoError,
                self.ledger.state.cluster().is_some(),
                "the cluster is not founded: {outcome:?}"
            ),
            Intent::Admit(node) => {
                ensure!(Check::NoError, committed, "admission fails: {outcome:?}");
                if self.host_of(&node).is_none() {
                    self.add_host(node);
                }
            }
            Intent::Open { host, session, .. } if committed => {
                self.session_opened(leader, life, host, session);
            }
            Intent::Open { host, session, .. } => {
                if self.hosts[host].session == session && !self.hosts[host].gone {
                    self.register_soon(host);
                }
            }
            Intent::Attach { host, request, .. } if committed => {
                if self.hosts[host].alive {
                    self.hosts[host].endpoints.insert(request.endpoint);
                }
            }
            Intent::Enroll { host, request, .. } => {
                self.continue_enrolling(host, request.raft_id, committed)?;
            }
            Intent::RemoveNode { node, host } if self.ledger.state.node(&node).is_none() => {
                self.replace_removed_host(host)?;
            }
            Intent::Attach { .. }
            | Intent::RemoveNode { .. }
            | Intent::User
            | Intent::Shop
            | Intent::DeployMovable
            | Intent::Promote(_)
            | Intent::Demote(_)
            | Intent::Report(..)
            | Intent::Storage(..)
            | Intent::Copies(..)
            | Intent::Addresses(..)
            | Intent::Fitness(..)
            | Intent::Detach(..)
            | Intent::ActivateAll
            | Intent::RemoveEverything => {}
        }
        Ok(())
    }

    /// Starts the manager whose request for `raft_id` was committed, or asks again.
    fn continue_enrolling(
        &mut self,
        index: usize,
        raft_id: u64,
        committed: bool,
    ) -> Result<(), Violation> {
        let host = &mut self.hosts[index];
        // The daemon has given this request up, and sent another one.
        if host.awaited_id != Some(raft_id) {
            return Ok(());
        }
        if !committed {
            let node = self.ledger.state.node(&host.id);
            host.conflicting_id = node.and_then(|node| Some(node.manager.as_ref()?.raft_id));
            let again = self.now + self.dice.millis(100..=2000);
            self.queue.at(again, Event::Enroll(index));
            return Ok(());
        }
        host.enrolling = false;
        if host.alive && self.manager_on(index).is_none() {
            self.join_manager(raft_id, self.ledger.state.version(), index)?;
        }
        Ok(())
    }

    fn replace_removed_host(&mut self, host: usize) -> Result<(), Violation> {
        self.hosts[host].crash();
        self.hosts[host].gone = true;
        if let Some(manager) = self.manager_on(host) {
            self.retire_manager(manager)?;
        }
        let node = self.fresh_node();
        self.submit(Intent::Admit(node), 0);
        Ok(())
    }

    /// Starts a read at a random running manager, unless that one is paused, and notes that the
    /// answer must contain every write acknowledged so far. During faults, also schedules the next
    /// read.
    pub(super) fn read(&mut self) {
        let running: Vec<usize> = (0..self.managers.len())
            .filter(|index| self.managers[*index].process.is_some())
            .collect();
        if let Some(index) = self.dice.pick(&running) {
            let paused = self.managers[index]
                .paused_until
                .is_some_and(|at| at > self.now);
            let tag = self.next_read;
            self.next_read += 1;
            if !paused && let Some(process) = &mut self.managers[index].process {
                process.read(tag);
                self.reads.insert(tag, self.ledger.acknowledged);
            }
        }
        if !self.quiet {
            let next = self.now + self.dice.millis(50..=3000);
            self.queue.at(next, Event::Read);
        }
    }

    pub(super) fn answer(&mut self, index: usize, tag: u64) -> Result<(), Violation> {
        let Some(wanted) = self.reads.remove(&tag) else {
            self.grant_leases(index, tag);
            return Ok(());
        };
        let process = self.managers[index].process.as_ref();
        let applied = process.map_or(0, |process| process.applied);
        ensure!(
            Check::ReadIsCurrent,
            applied >= wanted,
            "a read must see entry {wanted}, but is answered from the state after entry {applied}"
        );
        Ok(())
    }
}
