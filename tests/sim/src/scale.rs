//! One manager and thousands of hosts, in virtual time: checks that each host gets its assignments,
//! and measures what it costs to send them.
//!
//! The leader, the assignments and the agents are the real code. Engines finish every action at
//! once. A run has several parts, called chapters. The only faults are those that a chapter is
//! about, such as the loss of hosts; [`run`](super::run) covers other faults.

mod chapters;
pub mod growth;
mod specs;
pub mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use orch_core::base::ids::{NodeId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::cluster::consensus::Group;
use orch_core::cluster::dispatch::{
    Baseline, Publication, SessionReceiver, SessionSender, TaskReport,
};
use orch_core::cluster::lead::{Act, Lead, Moment};
use orch_core::cluster::level::Level;
use orch_core::control::{self, ControlError};
use orch_core::objects::task::TaskStatus;
use orch_core::store::{Change, Entropy, State, Tx};
use orch_core::tasks::orchestrate::is_up_to_date;

use super::dice::Dice;
use super::host::{Host, Wish};
use super::intent::founding;
use super::queue::Queue;
use super::{Check, Violation, ensure};

/// The unit of virtual time. Changes within one tick are sent together.
const TICK: Duration = Duration::from_millis(50);
/// Largest number of nodes in one entry of the log, when nodes join or report their tasks.
const GROUP: usize = 512;
/// Tasks of each service.
const REPLICAS: u64 = 100;
/// In the chapter about lost hosts, one host in 100 is lost.
const LOST: usize = 100;
/// Only one host in 500 decodes the messages that it gets. If all hosts did, that would take too
/// much memory.
const RECEIVER_EVERY: usize = 500;
/// Virtual time within which a chapter must end.
const LIMIT: Duration = Duration::from_secs(120);

/// The chapter in which nodes resume with a new leader. They have missed the failure of a node and
/// the replacement of its tasks.
pub const ELECTION: &str = "another manager leads";
/// The same with nodes that get everything again, in the format of releases up to 0.4.
pub const FULL_RESEND: &str = "another manager leads nodes of 0.4";

/// The size of the cluster.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    /// Number of hosts.
    pub hosts: usize,
    /// Number of tasks, at least 100. Each service has 100 tasks, and a remainder is left out.
    pub tasks: u64,
}

/// A part of the run, such as the joining of all hosts, and its measurements.
#[derive(Debug, Clone)]
pub struct Chapter {
    /// What happens in the chapter.
    pub what: &'static str,
    /// Real time that the chapter took on this machine, including the work of the simulated hosts.
    pub took: Duration,
    /// The part of `took` in which the manager decided, applied entries and encoded messages.
    pub leading: Duration,
    /// Number of raft log entries that were committed in this part of the run.
    pub entries: u64,
    /// Number of messages that the manager sent to nodes in the chapter.
    pub messages: u64,
    /// Total bytes of the messages that the manager sent to nodes in the chapter.
    pub bytes: u64,
    /// Bytes of the largest message that the manager sent to a node in the chapter.
    pub largest: usize,
    /// Total bytes of the summaries with which nodes opened their sessions in the chapter.
    pub summary_bytes: u64,
}

impl Chapter {
    fn begin(what: &'static str) -> Self {
        Self {
            what,
            took: Duration::ZERO,
            leading: Duration::ZERO,
            entries: 0,
            messages: 0,
            bytes: 0,
            largest: 0,
            summary_bytes: 0,
        }
    }
}

/// Both ends of a session: the manager's and the host's.
#[derive(Default)]
struct Session {
    sender: SessionSender,
    receiver: Option<SessionReceiver>,
    begun: bool,
    /// What the host resumes from; `None` if its release cannot.
    baseline: Option<Baseline>,
}

struct Crowd {
    now: Timestamp,
    dice: Dice,
    entropy: Entropy,
    state: State,
    lead: Lead,
    publication: Publication,
    hosts: Vec<Host>,
    sessions: Vec<Session>,
    places: BTreeMap<NodeId, usize>,
    beats: Queue<usize>,
    /// Hosts that will not answer when the manager asks whether they are alive. Each is queued for
    /// the time at which the manager stops waiting for its answer.
    silent: Queue<NodeId>,
    reports: BTreeMap<usize, BTreeMap<TaskId, TaskStatus>>,
    chapter: Chapter,
}

/// Runs a cluster of this size through all chapters, from the joining of the hosts to a change of
/// the leader. Returns the measurements of each chapter.
pub fn play(size: Size, seed: u64) -> Result<Vec<Chapter>, Violation> {
    let mut crowd = Crowd::found(seed)?;
    let mut chapters = Vec::new();
    let mut chapter = |crowd: &mut Crowd, what, act: &mut dyn FnMut(&mut Crowd) -> _| {
        let began = Instant::now();
        crowd.chapter = Chapter::begin(what);
        act(crowd)?;
        crowd.rest()?;
        crowd.chapter.took = began.elapsed();
        chapters.push(crowd.chapter.clone());
        Ok::<_, Violation>(())
    };
    chapter(&mut crowd, "nodes join", &mut |c| c.join(size.hosts))?;
    chapter(&mut crowd, "services are created", &mut |c| {
        c.create(size.tasks)
    })?;
    chapter(&mut crowd, "a task exits", &mut Crowd::end_task)?;
    chapter(&mut crowd, "a service is updated", &mut Crowd::update)?;
    chapter(&mut crowd, "one node in a hundred fails", &mut Crowd::lose)?;
    let baselines = crowd.baselines();
    chapter(&mut crowd, "one more node fails", &mut Crowd::lose_one)?;
    chapter(&mut crowd, ELECTION, &mut |crowd| {
        crowd.change_leader(&baselines)
    })?;
    chapter(&mut crowd, FULL_RESEND, &mut |crowd| {
        crowd.change_leader(&[])
    })?;
    Ok(chapters)
}

impl Crowd {
    fn found(seed: u64) -> Result<Self, Violation> {
        let now = Timestamp::default() + Duration::from_secs(1_000_000);
        let mut dice = Dice::new(seed);
        let first = NodeId::from_random(dice.bits());
        let address = address(0);
        let moment = Moment {
            wall: now,
            steady: now,
        };
        let mut crowd = Self {
            now,
            entropy: Entropy::from_seed(seed),
            state: State::default(),
            lead: Lead::begin(1, State::default(), TICK, moment),
            publication: Publication::default(),
            hosts: Vec::new(),
            sessions: Vec::new(),
            places: BTreeMap::new(),
            beats: Queue::default(),
            silent: Queue::default(),
            reports: BTreeMap::new(),
            chapter: Chapter::begin("a cluster is founded"),
            dice,
        };
        let init = founding(
            1,
            Default::default(),
            first.clone(),
            1,
            (address, Level::CURRENT),
        );
        crowd.write(|tx| control::init_cluster(tx, init))?;
        crowd.add_host(first);
        Ok(crowd)
    }

    fn moment(&self) -> Moment {
        Moment {
            wall: self.now,
            steady: self.now,
        }
    }

    fn add_host(&mut self, id: NodeId) {
        let index = self.hosts.len();
        self.places.insert(id.clone(), index);
        self.hosts
            .push(Host::new(id, address(index), Level::CURRENT));
        self.sessions.push(Session::default());
        self.open(index, Some(Baseline::default()));
    }

    /// Opens a host's session with the current leader.
    fn open(&mut self, index: usize, baseline: Option<Baseline>) {
        let has_receiver = index.is_multiple_of(RECEIVER_EVERY);
        self.sessions[index] = Session {
            receiver: has_receiver
                .then(|| SessionReceiver::new(baseline.clone().unwrap_or_default())),
            baseline,
            ..Session::default()
        };
        let (node, now) = (self.hosts[index].id.clone(), self.moment());
        self.lead.opened(node, index.to_string(), now);
        self.beat_later(index);
    }

    fn beat_later(&mut self, index: usize) {
        let beat = self.now + self.dice.millis(4500..=5000);
        self.beats.at(beat, index);
    }

    fn write<T>(
        &mut self,
        decide: impl FnOnce(&mut Tx<'_>) -> Result<T, ControlError>,
    ) -> Result<T, Violation> {
        let began = Instant::now();
        let mut tx = Tx::new(&self.state, self.now, &mut self.entropy);
        let made = decide(&mut tx).map_err(|e| Violation::error(e.to_string()))?;
        let changes = tx.into_changes();
        self.commit(&changes)?;
        self.chapter.leading += began.elapsed();
        Ok(made)
    }

    fn commit(&mut self, changes: &[Change]) -> Result<(), Violation> {
        if changes.is_empty() {
            return Ok(());
        }
        let index = self.state.version() + 1;
        let applied = self.state.apply(index, changes.to_vec());
        applied.map_err(|e| Violation::error(e.to_string()))?;
        self.lead.committed(self.state.clone());
        self.chapter.entries += 1;
        Ok(())
    }

    /// Advances virtual time until every wanted task runs, and the manager's state shows exactly
    /// the tasks that run on the hosts. Fails if this takes longer than `LIMIT`.
    fn rest(&mut self) -> Result<(), Violation> {
        let limit = self.now + LIMIT;
        loop {
            for _ in 0..20 {
                self.tick()?;
            }
            match self.is_at_rest() {
                Ok(()) => return Ok(()),
                Err(violation) if self.now >= limit => return Err(violation),
                Err(_) => {}
            }
        }
    }

    fn tick(&mut self) -> Result<(), Violation> {
        self.now = self.now + TICK;
        let now = self.moment();
        while let Some((_, index)) = self.beats.pop_until(self.now) {
            let host = &self.hosts[index];
            if host.reachable() {
                let alive = self.lead.beat(&host.id, &index.to_string(), now);
                ensure!(Check::NodeStatus, alive, "{} has no session", host.id);
                self.beat_later(index);
            }
        }
        while let Some((_, node)) = self.silent.pop_until(self.now) {
            self.lead.asked(node, false, now);
        }
        self.decide()?;
        while !self.reports.is_empty() {
            self.take_reports()?;
            self.decide()?;
        }
        self.send_assignments()
    }

    /// Carries out the leader's own decisions.
    fn decide(&mut self) -> Result<(), Violation> {
        let group = Group {
            voters: BTreeSet::from([1]),
            active: BTreeSet::from([1]),
            ..Group::default()
        };
        let (now, began) = (self.moment(), Instant::now());
        while let Some(act) = self.lead.next(now, &group, &mut self.entropy) {
            match act {
                Act::Commit(changes) => self.commit(&changes)?,
                Act::Ask(nodes) => {
                    let answer = self.now + self.lead.patience().answer();
                    for node in nodes.into_keys() {
                        match self.hosts[self.places[&node]].answers() {
                            true => self.lead.asked(node, true, now),
                            false => self.silent.at(answer, node),
                        }
                    }
                }
                Act::Reshape(step) => return Err(Violation::error(format!("{step:?}"))),
            }
        }
        self.chapter.leading += began.elapsed();
        Ok(())
    }

    /// Commits the waiting task reports of up to `GROUP` nodes as one entry.
    fn take_reports(&mut self) -> Result<(), Violation> {
        let mut taken = Vec::new();
        while taken.len() < GROUP
            && let Some((index, statuses)) = self.reports.pop_first()
        {
            let reports = statuses.into_iter();
            let reports = reports.map(|(id, status)| TaskReport { id, status });
            taken.push((self.hosts[index].id.clone(), reports.collect::<Vec<_>>()));
        }
        self.write(|tx| {
            for (node, reports) in &taken {
                control::report_tasks(tx, node, reports);
            }
            Ok(())
        })
    }

    /// Sends each reachable host the changes of its assignment.
    fn send_assignments(&mut self) -> Result<(), Violation> {
        let began = Instant::now();
        let concerned = self.publication.follow(&self.state).map_err(wrong)?;
        self.chapter.leading += began.elapsed();
        for index in 0..self.hosts.len() {
            let host = &self.hosts[index];
            let first = !std::mem::replace(&mut self.sessions[index].begun, true);
            if host.reachable() && (first || concerned.includes(&host.id)) {
                self.send_assignment(index)?;
            }
        }
        Ok(())
    }

    fn send_assignment(&mut self, index: usize) -> Result<(), Violation> {
        let (host, session) = (&mut self.hosts[index], &mut self.sessions[index]);
        if let Some(baseline) = session.baseline.take() {
            let summary = baseline.summary();
            self.chapter.summary_bytes += summary.len() as u64;
            session.sender = SessionSender::new(&summary);
        }
        let publication = &self.publication;
        let assignment = || {
            let unknown = || Violation::error(format!("{} is not known", host.id));
            publication.assignment(&host.id).ok_or_else(unknown)
        };
        let began = Instant::now();
        let (next, message) = if session.sender.lacks_only_common(&host.id, publication) {
            (None, session.sender.next_common_message(publication))
        } else {
            let next = assignment()?;
            (
                Some(next.clone()),
                session.sender.next_message(next, publication),
            )
        };
        self.chapter.leading += began.elapsed();
        let Some(message) = message.map_err(wrong)? else {
            return Ok(());
        };
        self.chapter.messages += 1;
        self.chapter.bytes += message.len() as u64;
        self.chapter.largest = self.chapter.largest.max(message.len());
        if let Some(receiver) = &mut session.receiver {
            let mut known = None;
            for piece in message.pieces() {
                known = receiver.take(piece).map_err(wrong)?;
            }
            let sent = assignment()?;
            let same = known.is_some_and(|known| known.same_content(&sent));
            ensure!(
                Check::AssignmentArrives,
                same,
                "{} decoded another assignment than was sent",
                host.id
            );
        }
        let wishes = next.map(|next| host.assign(next));
        self.grant(index, wishes.unwrap_or_default())
    }

    /// Carries out what a host's agent asks for. Engines finish every action at once. Only the
    /// latest status of a task is reported.
    fn grant(&mut self, index: usize, mut wishes: Vec<Wish>) -> Result<(), Violation> {
        while let Some(wish) = wishes.pop() {
            match wish {
                Wish::Report(TaskReport { id, status }) => {
                    let reports = self.reports.entry(index).or_default();
                    let known = reports.get(&id).map(|known| known.state);
                    if known.is_none_or(|known| known <= status.state) {
                        reports.insert(id, status);
                    }
                }
                Wish::Act(task, action) => {
                    wishes.extend(self.hosts[index].acted(&task, action, true)?);
                }
            }
        }
        Ok(())
    }

    fn is_at_rest(&self) -> Result<(), Violation> {
        let mut running = BTreeMap::<&NodeId, BTreeSet<&TaskId>>::new();
        let mut count = 0;
        for task in self.state.tasks() {
            if let Some(node) = task.node.as_ref().filter(|_| task.is_serving()) {
                running.entry(node).or_default().insert(&task.id);
                let service = task.service().and_then(|id| self.state.service(id));
                let current = service.is_some_and(|service| is_up_to_date(service, task));
                ensure!(
                    Check::OldTasksAreReplaced,
                    current,
                    "{} is outdated",
                    task.id
                );
                count += 1;
            }
            let ended = task.is_wanted() || task.status.state.is_terminal();
            let lost = task.node.as_ref().and_then(|id| self.state.node(id));
            let lost = lost.is_some_and(|node| !node.may_serve());
            ensure!(
                Check::TasksStop,
                ended || lost,
                "{} is {:?}",
                task.id,
                task.status.state
            );
        }
        let wanted: u64 = self
            .state
            .services()
            .filter_map(|s| s.spec.replicas())
            .sum();
        ensure!(
            Check::TaskCount,
            count == wanted,
            "{count} of {wanted} tasks run"
        );
        for host in self.hosts.iter().filter(|host| host.reachable()) {
            let there: BTreeSet<&TaskId> = host.running().collect();
            let known = running.remove(&host.id).unwrap_or_default();
            ensure!(
                Check::EnginesMatchStore,
                there == known,
                "{} runs {there:?}, not {known:?}",
                host.id
            );
        }
        ensure!(
            Check::EnginesMatchStore,
            running.is_empty(),
            "tasks run nowhere: {running:?}"
        );
        Ok(())
    }
}

fn wrong(error: impl std::fmt::Display) -> Violation {
    Violation::error(error.to_string())
}

/// The underlay address of a host.
fn address(index: usize) -> IpAddr {
    let first = u32::from(Ipv4Addr::new(172, 16, 0, 1));
    Ipv4Addr::from(first + u32::try_from(index).unwrap_or_default()).into()
}
