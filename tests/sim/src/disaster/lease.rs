//! Automatic recovery. Hosts are cut off while their tasks serve local clients, their clocks drift,
//! renewals arrive late, leaders change, and users change the labels. Checked are:
//!
//! - A copy that a recovery has replaced acknowledges no write.
//! - The lost writes are all within the reported period, and that is within the limit.
//! - In the end, the loss of a node is repaired without a user.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_core::base::ids::{CopyId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::control::{self, VolumeCommand};
use orch_core::objects::lease::Loss;
use orch_core::objects::node::{ManagerStatus, Role};
use orch_core::objects::options::volumes::{RECOVER_AFTER, RECOVER_MAX_LOSS};
use orch_core::objects::{Node, Volume};
use orch_core::volumes::lease::{Fence, Renewal};
use orch_core::volumes::volume_lifecycle::{self, LeaseTimer};

use super::{Cluster, HOSTS, REST_LIMIT, UNREST};
use crate::{Check, Violation, ensure};

const MAX_LOSS: Duration = Duration::from_secs(130);

/// The clock and the data plane of one host.
#[derive(Default)]
struct Holder {
    /// The speed of its clock, in percent of the leader's.
    speed: u64,
    /// When its outage ends.
    back_at: Timestamp,
    /// Whether its renewals still reach a manager in this outage.
    can_renew: bool,
    renewal: Renewal,
    in_flight: Option<Renewal>,
    deadlines: BTreeMap<TaskId, Timestamp>,
}

struct Leasing {
    cluster: Cluster,
    timer: LeaseTimer,
    /// How far the leader's monotonic clock is ahead.
    offset: Duration,
    holders: [Holder; HOSTS as usize],
    /// The copies that recoveries have replaced, with their volumes.
    replaced: BTreeSet<(String, CopyId)>,
    /// The last acknowledged write to each volume, whenever that has changed.
    acknowledged: BTreeMap<String, BTreeMap<u64, Timestamp>>,
}

/// Runs one cluster.
pub fn run(seed: u64) -> Result<(), Violation> {
    let mut leasing = Leasing::found(seed)?;
    leasing.label(Some("60s"))?;
    leasing.cluster.has_faults = true;
    for _ in 0..2 * UNREST {
        leasing.disturb()?;
        leasing.step()?;
    }
    leasing.cluster.repair()?;
    leasing.label(Some("10s"))?;
    let repaired_at = leasing.cluster.now;
    leasing.until("fresh backups", |cluster| {
        cluster.is_at_rest()
            && cluster.state.volumes().all(|volume| {
                volume.lease.iter().any(|lease| lease.is_enforced)
                    && volume
                        .backups
                        .last
                        .iter()
                        .any(|last| last.taken_at > repaired_at)
            })
    })?;
    let mut hosts = leasing.cluster.hosts.iter();
    let owner = hosts
        .position(|host| host.running().next().is_some())
        .unwrap_or_default();
    leasing.cluster.hosts[owner].crash();
    leasing.cluster.connected.remove(&owner);
    leasing.until("an automatic recovery", Cluster::is_at_rest)
}

impl Leasing {
    fn found(seed: u64) -> Result<Self, Violation> {
        let mut cluster = Cluster::found(seed)?;
        let address = (cluster.hosts[0].address, 2377).into();
        cluster.write(|tx| {
            let nodes = Vec::from_iter(tx.nodes().map(|node| Node::clone(node)));
            for (raft_id, mut node) in (2..).zip(nodes) {
                node.spec.role = Role::Manager;
                node.manager
                    .get_or_insert(ManagerStatus { raft_id, address });
                tx.put(node);
            }
            Ok(())
        })?;
        cluster.deploy(&[])?;
        cluster.rest()?;
        for writes in cluster.history.volumes.values_mut() {
            // A recovery takes the recorded snapshot, which need not be the newest.
            writes.is_replaced = true;
        }
        Ok(Self {
            holders: std::array::from_fn(|_| Holder {
                speed: cluster.dice.pick(&[90, 93, 100, 110]).unwrap_or(100),
                ..Holder::default()
            }),
            cluster,
            timer: LeaseTimer::default(),
            offset: Duration::ZERO,
            replaced: BTreeSet::new(),
            acknowledged: BTreeMap::new(),
        })
    }

    /// Gives all services a lease of this length, or none.
    fn label(&mut self, after: Option<&str>) -> Result<(), Violation> {
        for service in Vec::from_iter(self.cluster.state.services().cloned()) {
            let mut spec = service.spec.clone();
            spec.labels
                .retain(|key, _| key != RECOVER_AFTER && key != RECOVER_MAX_LOSS);
            if let Some(after) = after {
                spec.labels
                    .insert(RECOVER_AFTER.to_owned(), after.to_owned());
                spec.labels
                    .insert(RECOVER_MAX_LOSS.to_owned(), format!("{MAX_LOSS:?}"));
            }
            let (id, version) = (&service.id, service.meta.version);
            let is_accepted = self
                .cluster
                .write(|tx| control::update_service(tx, id, version, spec))?;
            ensure!(
                Check::NoError,
                is_accepted,
                "the labels of automatic recovery are refused"
            );
        }
        Ok(())
    }

    fn disturb(&mut self) -> Result<(), Violation> {
        let cluster = &mut self.cluster;
        for (host, holder) in cluster.hosts.iter_mut().zip(&self.holders) {
            host.alive |= holder.back_at <= cluster.now;
        }
        let index = cluster.dice.number(0..=u64::from(HOSTS) - 1) as usize;
        let is_calm = cluster.hosts.iter().all(|host| host.alive);
        match cluster.dice.number(0..=399) {
            0..=19 if is_calm && cluster.hosts[index].running().next().is_some() => {
                let holder = &mut self.holders[index];
                holder.back_at = cluster.now + cluster.dice.millis(1_000..=120_000);
                holder.can_renew = cluster.dice.percent(25);
                cluster.hosts[index].alive = false;
                cluster.connected.remove(&index);
            }
            20 => {
                (self.timer, self.offset) =
                    (LeaseTimer::default(), cluster.dice.millis(0..=999_000))
            }
            21..=24 => {
                let after = cluster
                    .dice
                    .pick(&[None, Some("10s"), Some("60s"), Some("60s")]);
                self.label(after.flatten())?;
            }
            25..=28 => {
                let (name, to) = ("tracked-db".to_owned(), None);
                cluster.command(VolumeCommand::Move { name, to })?;
            }
            _ => {}
        }
        Ok(())
    }

    fn until(&mut self, goal: &str, holds: impl Fn(&Cluster) -> bool) -> Result<(), Violation> {
        for _ in 0..REST_LIMIT {
            self.step()?;
            if holds(&self.cluster) {
                return Ok(());
            }
        }
        let volumes = Vec::from_iter(self.cluster.state.volumes());
        Err(Violation::new(
            Check::ServicesRecover,
            format!("waiting in vain for {goal}: {volumes:#?}"),
        ))
    }

    fn step(&mut self) -> Result<(), Violation> {
        let before = self.cluster.state.clone();
        self.cluster.step()?;
        let steady = self.cluster.now + self.offset;
        self.cluster.write(|tx| {
            self.timer.review(tx, steady);
            Ok(())
        })?;
        for node in self.timer.take_probes() {
            self.timer.probed(&node, false);
        }
        for old in before.volumes() {
            let loss = self
                .cluster
                .state
                .volume(&old.name)
                .and_then(|new| new.loss.clone());
            if let Some(loss) = loss.filter(|loss| old.loss.as_ref() != Some(loss)) {
                self.check_loss(old, &loss)?;
            }
        }
        self.cluster.silenced.clear();
        for index in 0..self.holders.len() {
            self.renew(index)?;
            self.serve_clients(index)?;
        }
        for (name, writes) in &self.cluster.history.volumes {
            let times = self.acknowledged.entry(name.clone()).or_default();
            times.entry(writes.latest()).or_insert(self.cluster.now);
        }
        Ok(())
    }

    fn clock(&self, index: usize) -> Timestamp {
        Timestamp::from_nanos(self.cluster.now.as_nanos() / 100 * self.holders[index].speed)
    }

    fn renew(&mut self, index: usize) -> Result<(), Violation> {
        let sent_at = self.clock(index);
        let (cluster, holder) = (&mut self.cluster, &mut self.holders[index]);
        let host = &cluster.hosts[index];
        let (node, can_call) = (host.id.clone(), host.alive || holder.can_renew);
        if cluster.dice.percent(if can_call { 70 } else { 3 }) {
            let grants = volume_lifecycle::grants(&cluster.state, &node);
            let next = can_call.then_some(Renewal { sent_at, grants });
            if let Some(arrived) = std::mem::replace(&mut holder.in_flight, next) {
                holder.renewal = arrived;
            }
        }
        let Some(assignment) = host.assignment() else {
            return Ok(());
        };
        for task in &assignment.tasks {
            let fence = holder.renewal.fence(&assignment.volumes, task);
            let deadline = Fence::deadline(fence, holder.deadlines.remove(&task.id));
            holder
                .deadlines
                .extend(deadline.map(|deadline| (task.id.clone(), deadline)));
        }
        let reports = holder.renewal.confirmations(&assignment.volumes);
        if can_call {
            cluster.write(|tx| {
                volume_lifecycle::report(tx, &node, reports);
                Ok(())
            })?;
        }
        Ok(())
    }

    fn serve_clients(&mut self, index: usize) -> Result<(), Violation> {
        let (now, host) = (self.clock(index), &self.cluster.hosts[index]);
        let mut written = Vec::new();
        for task in host.running() {
            let deadline = self.holders[index].deadlines.get(task);
            for name in host.mounts.get(task).into_iter().flatten().cloned() {
                let is_silenced = deadline.is_some_and(|deadline| *deadline <= now);
                let copy = host
                    .disk
                    .0
                    .get(&name)
                    .and_then(|own| own.id_in_place().cloned());
                let is_replaced =
                    copy.is_some_and(|copy| self.replaced.contains(&(name.clone(), copy)));
                ensure!(
                    Check::ReplacedCopyIsSilent.given(is_replaced),
                    is_silenced,
                    "a replaced copy of {name} acknowledges a write"
                );
                if is_silenced {
                    self.cluster.silenced.insert((index, name));
                } else {
                    written.push(name);
                }
            }
        }
        written
            .iter()
            .try_for_each(|name| self.cluster.write_to(index, name))
    }

    fn check_loss(&mut self, old: &Volume, loss: &Loss) -> Result<(), Violation> {
        let (name, history) = (&old.name, &self.cluster.history);
        self.replaced.extend(
            old.current
                .iter()
                .map(|copy| (name.clone(), copy.id.clone())),
        );
        let hosts = self.cluster.hosts.iter();
        let mut copies = hosts
            .filter_map(|host| host.disk.0.get(name))
            .flat_map(|own| own.copies());
        // Not the operation of `old`: a second attempt can begin and end within one step.
        let record = self.cluster.state.volume(name);
        let current = record.and_then(|record| Some(&record.current.as_ref()?.id));
        let restored = copies.find(|(id, _)| current == Some(id));
        let Some(head) = restored.map(|(_, copy)| copy.head) else {
            return Err(Violation::error(format!(
                "no host has the copy of {record:#?}"
            )));
        };
        let began_at = old.timeline().map(|timeline| timeline.began_at);
        for (write, time) in &self.acknowledged[name] {
            ensure!(
                Check::LossIsReported,
                Some(*time) < began_at
                    || (loss.from..=loss.until).contains(time)
                    || history.volumes[name].contains(head, *write),
                "a write to {name} at {time:?} is lost outside of {loss:?}"
            );
        }
        ensure!(
            Check::LossIsLimited,
            loss.until.since(loss.from) <= MAX_LOSS,
            "{loss:?} is over the limit"
        );
        Ok(())
    }
}
