//! Volumes in a cluster whose managers go back to earlier states, as after a restore of a backup.
//!
//! The log of [`run`](super::run) can never go back, so this has a single store and no Raft. Hosts
//! get their assignments late, lose power, and have their volumes pruned. Users move, drain, back
//! up, restore and recover. Checked are:
//!
//! - No acknowledged write's last copy is deleted, unless a user has removed that very copy.
//! - A task sees every acknowledged write, unless a user has chosen other data.
//! - A restore takes the newest snapshot, and a drain stops no task during its backup.
//! - In the end, `volume recover --all` brings every service back, and no operation is left.

pub mod clones;
mod drain;
pub mod lease;
mod recover;
pub mod rehearsal;
pub mod sleep;
mod user;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use orch_core::base::ids::{CopyId, NodeId};
use orch_core::base::time::Timestamp;
use orch_core::cluster::dispatch::{self, Finding, Publication, SessionSender};
use orch_core::cluster::level::Level;
use orch_core::cluster::reconcile::Reconciler;
use orch_core::control::{self, ControlError};
use orch_core::objects::HostVolumes;
use orch_core::objects::node::{Availability, Role};
use orch_core::objects::operation::OperationKind;
use orch_core::store::{Change, Entropy, State, Tx};
use orch_core::tasks::agent::Action;
use orch_core::volumes::volume_binding::awaited_nodes;
use orch_core::volumes::volume_lifecycle;

use super::dice::Dice;
use super::host::{Host, Wish};
use super::intent::{description, founding};
use super::storage::{Daemon, History};
use super::{Check, Excuse, Violation, ensure};

const HOSTS: u8 = 4;
const STEP: Duration = Duration::from_millis(500);
/// Steps with faults and requests.
const UNREST: usize = 400;
/// Steps within which the cluster must come to rest after that.
const REST_LIMIT: usize = 2000;

struct Cluster {
    now: Timestamp,
    dice: Dice,
    entropy: Entropy,
    state: State,
    reconciler: Reconciler,
    hosts: Vec<Host>,
    /// The hosts that have a session with the current manager.
    connected: BTreeSet<usize>,
    publication: Publication,
    /// The manager's end of each host's last session.
    senders: BTreeMap<usize, SessionSender>,
    history: History,
    /// Earlier states, as cluster backups have them.
    backups: Vec<ClusterBackup>,
    /// The timelines that tasks have written to, with their volumes.
    timelines: BTreeSet<(String, CopyId)>,
    /// The volumes whose last write a restored cluster may not have been able to find.
    uncertain: BTreeSet<String>,
    /// The volumes whose tasks have no lease, with their hosts.
    silenced: BTreeSet<(usize, String)>,
    has_faults: bool,
}

#[derive(Clone)]
struct ClusterBackup {
    state: State,
    /// What identifies its cluster to the repository.
    line: Vec<u64>,
}

/// Runs one cluster through its disasters.
pub fn run(seed: u64) -> Result<(), Violation> {
    let mut cluster = Cluster::found(seed)?;
    cluster.deploy(&[])?;
    cluster.rest()?;
    cluster.has_faults = true;
    for _ in 0..UNREST {
        cluster.act()?;
        cluster.fault()?;
        cluster.step()?;
    }
    cluster.repair()?;
    cluster.rest()
}

impl Cluster {
    fn found(seed: u64) -> Result<Self, Violation> {
        let mut cluster = Self {
            now: Timestamp::default() + Duration::from_secs(1_000_000),
            dice: Dice::new(seed),
            entropy: Entropy::from_seed(seed),
            state: State::default(),
            reconciler: Reconciler::default(),
            hosts: Vec::new(),
            connected: BTreeSet::new(),
            publication: Publication::default(),
            senders: BTreeMap::new(),
            history: History::default(),
            backups: Vec::new(),
            timelines: BTreeSet::new(),
            uncertain: BTreeSet::new(),
            silenced: BTreeSet::new(),
            has_faults: false,
        };
        for number in 1..=HOSTS {
            let id = NodeId::from_random(cluster.dice.bits());
            let address = IpAddr::V4(Ipv4Addr::new(192, 0, 2, number));
            let place = (address, Level::CURRENT);
            cluster.write(|tx| match number {
                1 => {
                    control::init_cluster(tx, founding(1, Default::default(), id.clone(), 1, place))
                }
                _ => control::admit_node(tx, &id, Role::Worker, Availability::Active),
            })?;
            cluster.hosts.push(Host::new(id, address, Level::CURRENT));
        }
        (0..cluster.hosts.len()).try_for_each(|index| cluster.connect(index))?;
        Ok(cluster)
    }

    fn repair(&mut self) -> Result<(), Violation> {
        self.has_faults = false;
        for host in &mut self.hosts {
            (host.alive, host.powered) = (true, true);
        }
        self.activate_all()
    }

    /// Commits a write and what the leader makes of it. Returns whether it was accepted.
    fn write<T>(
        &mut self,
        decide: impl FnOnce(&mut Tx<'_>) -> Result<T, ControlError>,
    ) -> Result<bool, Violation> {
        let mut tx = Tx::new(&self.state, self.now, &mut self.entropy);
        let is_accepted = decide(&mut tx).is_ok();
        let changes = tx.into_changes();
        if is_accepted && !changes.is_empty() {
            self.commit(changes)?;
            self.reconcile()?;
        }
        Ok(is_accepted)
    }

    fn reconcile(&mut self) -> Result<(), Violation> {
        for _ in 0..100 {
            let (now, entropy) = (self.now, &mut self.entropy);
            let changes = self.reconciler.step(&self.state, now, entropy);
            if changes.is_empty() {
                return Ok(());
            }
            self.commit(changes)?;
        }
        Err(Violation::error("the leader never rests".to_owned()))
    }

    fn commit(&mut self, changes: Vec<Change>) -> Result<(), Violation> {
        let before = self.state.clone();
        let applied = self.state.apply(before.version() + 1, changes);
        applied.map_err(|error| Violation::error(error.to_string()))?;
        super::data::final_pass_releases_no_task(&before, &self.state)?;
        clones::check(&before, &self.state)?;
        let is_asleep = self
            .state
            .sleep_groups()
            .any(|group| group.phase.is_stopped());
        for old in before.tasks().filter(|task| task.is_serving()) {
            if let Some(new) = self.state.task(&old.id) {
                ensure!(
                    Check::BackupOutlastsDrain.given(drain::must_keep_running(&self.state, new)),
                    !new.is_leaving() || Excuse::Asleep.given(is_asleep),
                    "a drain stops a task during its backup: {new:#?}"
                );
            }
        }
        Ok(())
    }

    fn connect(&mut self, index: usize) -> Result<(), Violation> {
        let host = &self.hosts[index];
        let (id, address, mut described) = (
            host.id.clone(),
            host.address,
            description(host.address, host.level),
        );
        described.volumes = host.disk.0.keys().cloned().collect();
        described.copies = host.disk.inventory();
        self.connected.insert(index);
        let summary = self.hosts[index].resume();
        self.senders.insert(index, SessionSender::new(&summary));
        self.write(|tx| control::open_session(tx, &id, described, address))?;
        self.sync(index)
    }

    /// Sends a host its next message, and checks that it then has its whole assignment.
    fn send_assignment(&mut self, index: usize) -> Result<Vec<Wish>, Violation> {
        let unsent = |error: dispatch::EncodeError| Violation::error(error.to_string());
        let (host, sender) = (
            &mut self.hosts[index],
            self.senders.entry(index).or_default(),
        );
        self.publication.follow(&self.state).map_err(unsent)?;
        let next = self.publication.assignment(&host.id).unwrap_or_default();
        let Some(message) = sender
            .next_message(next.clone(), &self.publication)
            .map_err(unsent)?
        else {
            return Ok(host.assign(next));
        };
        let wishes = host
            .receive(&message)
            .map_err(|error| Violation::error(error.to_string()))?;
        let whole = dispatch::assignment(&self.state, &host.id).unwrap_or_default();
        let is_same = host
            .assignment()
            .is_some_and(|known| known.same_content(&whole));
        ensure!(
            Check::AssignmentArrives,
            is_same,
            "{} decoded another assignment than its own",
            host.id
        );
        Ok(wishes)
    }

    /// Gives a host its assignment, and lets its engine do what follows.
    fn sync(&mut self, index: usize) -> Result<(), Violation> {
        let id = self.hosts[index].id.clone();
        self.hosts[index].forget_removed_tasks();
        let (mut wishes, mut reports) = (self.send_assignment(index)?, Vec::new());
        // A real node lets a task wait until the containers that it no longer has have stopped.
        wishes.sort_by_key(|wish| matches!(wish, Wish::Act(_, Action::Stop)));
        while let Some(wish) = wishes.pop() {
            match wish {
                Wish::Report(report) => reports.push(report),
                Wish::Act(task, action) => {
                    let host = &mut self.hosts[index];
                    let succeeds =
                        action != Action::Start || host.mount_volumes(&task, &self.state);
                    wishes.extend(host.acted(&task, action, succeeds)?);
                }
            }
        }
        reports.sort_by_key(|report| report.status.state);
        self.write(|tx| {
            control::report_tasks(tx, &id, &reports);
            Ok(())
        })
        .map(drop)
    }

    fn step(&mut self) -> Result<(), Violation> {
        self.now = self.now + STEP;
        self.reconcile()?;
        for index in 0..self.hosts.len() {
            let id = self.hosts[index].id.clone();
            if !self.hosts[index].alive {
                if self.dice.percent(30) {
                    self.write(|tx| {
                        control::record_finding(tx, &id, Finding::HostGone);
                        Ok(())
                    })?;
                }
                continue;
            }
            match self.dice.percent(60) {
                true if self.connected.contains(&index) => self.sync(index)?,
                true => self.connect(index)?,
                false => {}
            }
            self.use_volumes(index)?;
        }
        Ok(())
    }

    fn use_volumes(&mut self, index: usize) -> Result<(), Violation> {
        for name in self.hosts[index].mounted_volumes() {
            self.write_to(index, &name)?;
        }
        if !self.connected.contains(&index) {
            return Ok(());
        }
        let mut daemon = Daemon {
            hosts: &mut self.hosts,
            index,
            peers: self.connected.iter().copied().collect(),
            history: &mut self.history,
            dice: &mut self.dice,
            now: self.now,
            has_faults: self.has_faults,
        };
        let reports = daemon.run()?;
        let host = &self.hosts[index];
        let volumes = HostVolumes {
            copies: host.disk.inventory(),
            ..HostVolumes::of(host.disk.0.keys().cloned().collect())
        };
        let (id, is_described) = (host.id.clone(), self.dice.percent(50));
        self.write(|tx| {
            volume_lifecycle::report(tx, &id, reports);
            match is_described {
                true => control::report_volumes(tx, &id, volumes),
                false => Ok(()),
            }
        })
        .map(drop)
    }

    fn write_to(&mut self, index: usize, name: &String) -> Result<(), Violation> {
        if self.silenced.contains(&(index, name.clone())) {
            return Ok(());
        }
        self.note_superseded_writer(index, name);
        let host = &mut self.hosts[index];
        let is_current = self.history.write(host, name, self.now);
        let directory = host.disk.0.get(name);
        let lineage = directory.and_then(|volume| volume.data.lineage.as_ref());
        let timeline = lineage.map(|lineage| (name.clone(), lineage.timeline.id.clone()));
        let is_first = timeline.is_some_and(|timeline| self.timelines.insert(timeline));
        let is_excused = is_first || self.uncertain.contains(name);
        ensure!(
            Check::SeesAllWrites,
            is_current
                || Excuse::ReplacedByUser.given(self.history.of(name).is_replaced && is_excused),
            "a task on {} misses writes to {name}: {directory:#?} {:#?}",
            host.id,
            self.state.volume(name)
        );
        Ok(())
    }

    /// Allows for a task whose host does not know yet that a user has chosen other data. After a
    /// cluster restore, the volume is uncertain for the rest of the run. If the user has removed
    /// the task's copy, its next write counts as removed too.
    fn note_superseded_writer(&mut self, index: usize, name: &String) {
        let host = &self.hosts[index];
        let Some((record, directory)) = self.state.volume(name).zip(host.disk.0.get(name)) else {
            return;
        };
        let is_awaited = awaited_nodes(&self.state).any(|node| node.id == host.id);
        if is_awaited && !record.is_unverified {
            self.uncertain.insert(name.clone());
        }
        let writes = self.history.of(name);
        for old in &record.old_copies {
            let is_removed = old.is_removed_by_user
                && directory.id_in_place() == Some(&old.id)
                && writes
                    .removed
                    .contains(&(old.id.clone(), directory.data.head));
            if is_removed {
                writes.removed.insert((old.id.clone(), writes.latest() + 1));
            }
        }
    }

    fn fault(&mut self) -> Result<(), Violation> {
        let index = self.dice.number(0..=u64::from(HOSTS) - 1) as usize;
        match self.dice.number(0..=199) {
            0..=2 if index != 0 => {
                self.hosts[index].crash();
                self.connected.remove(&index);
                self.note_uncertainty();
            }
            3..=32 => (self.hosts[index].alive, self.hosts[index].powered) = (true, true),
            33..=44 => self.backups.push(self.backup()),
            45..=47 => return self.restore_cluster(),
            48..=51 => self.prune(index),
            52 => self.now = self.now + Duration::from_secs(25 * 3600),
            _ => {}
        }
        Ok(())
    }

    /// While a host is down, a restored cluster cannot know what a user has chosen on it.
    fn note_uncertainty(&mut self) {
        if self.hosts.iter().any(|host| !host.alive) {
            let unverified = self.state.volumes().filter(|record| record.is_unverified);
            self.uncertain
                .extend(unverified.map(|record| record.name.clone()));
        }
    }

    fn backup(&self) -> ClusterBackup {
        ClusterBackup {
            state: self.state.clone(),
            line: self.history.repository.line.clone(),
        }
    }

    fn restore_cluster(&mut self) -> Result<(), Violation> {
        let recent = self.backups.len().saturating_sub(4);
        let Some(ClusterBackup {
            state: mut backup,
            mut line,
        }) = self.dice.pick(&self.backups[recent..])
        else {
            return Ok(());
        };
        line.push(self.dice.number(0..=u64::MAX));
        self.history.repository.line = line;
        let manager = self.hosts[0].id.clone();
        let address = (self.hosts[0].address, 2377).into();
        // The fork stores the backup's own version, which says what the cluster has forgotten.
        let mut tx = Tx::new(&backup, self.now, &mut self.entropy);
        let forced = control::force_new_cluster(&mut tx, &manager, 1, address);
        forced.map_err(|error| Violation::error(error.to_string()))?;
        let changes = tx.into_changes();
        let applied = backup.apply(self.state.version() + 1, Vec::new());
        applied.map_err(|error| Violation::error(error.to_string()))?;
        (self.state, self.reconciler) = (backup, Reconciler::default());
        self.connected.clear();
        self.publication = Publication::default();
        self.commit(changes)?;
        self.note_uncertainty();
        // The hosts that the backup has as down are not waited for either.
        if self.state.nodes().any(|node| !node.may_serve()) {
            self.uncertain.extend(self.history.volumes.keys().cloned());
        }
        Ok(())
    }

    /// A user removes a volume on the engine, which refuses while a task runs on it.
    fn prune(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let (mounted, names) = (host.mounted_volumes(), host.disk.0.keys().cloned());
        let unused = Vec::from_iter(names.filter(|name| !mounted.contains(name)));
        if let Some(name) = self.dice.pick(&unused) {
            host.disk.0.remove(&name);
            self.uncertain.insert(name);
        }
    }

    /// Steps until every service runs. A user recovers what is lost.
    fn rest(&mut self) -> Result<(), Violation> {
        Check::ServicesRecover.count();
        let mut calm_steps = 0;
        for step in 1..=REST_LIMIT {
            self.step()?;
            if step % 40 == 0 {
                self.recover_all()?;
            }
            calm_steps = if self.is_at_rest() { calm_steps + 1 } else { 0 };
            if calm_steps == 10 {
                return Ok(());
            }
        }
        let tasks = Vec::from_iter(self.state.tasks().filter(|task| task.is_wanted()));
        let volumes = Vec::from_iter(self.state.volumes());
        Err(Violation::new(
            Check::ServicesRecover,
            format!("the services do not come back: {tasks:#?} {volumes:#?}"),
        ))
    }

    fn is_at_rest(&self) -> bool {
        let running = BTreeSet::from_iter(self.hosts.iter().flat_map(Host::running));
        let wanted = self.state.tasks().filter(|task| task.is_wanted());
        let mut operations = self.state.operations();
        running.len() == self.state.services().count()
            && running == wanted.map(|task| &task.id).collect()
            && self
                .state
                .volumes()
                .all(|volume| volume.is_present() && !volume.is_unverified)
            && operations.all(|operation| operation.kind() == OperationKind::Backup)
    }
}
