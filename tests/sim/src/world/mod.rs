//! The world of one run: hosts, managers, links, users and the order of events.

mod ambush;
mod faults;
mod hosts;
mod managers;
mod options;
mod sessions;
mod shop;
mod storage;
mod trace;
mod watch;
mod writes;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use orch_core::base::ids::{ClusterId, NodeId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::cluster::consensus::{Batch, Message};
use orch_core::cluster::dispatch;
use orch_core::cluster::level::Level;
use orch_core::control::InitCluster;
use orch_core::objects::ClusterSpec;
use orch_core::objects::cluster::RaftSettings;
use orch_core::projects::sleep::ActivityReport;
use orch_core::store::State;
use orch_core::tasks::agent::Action;
use orch_core::volumes::lease::Grants;

use super::dice::Dice;
use super::host::Host;
use super::intent::{Intent, founding};
use super::ledger::Ledger;
use super::manager::Manager;
use super::queue::Queue;
use super::shop::primary::Elected;
use super::shop::sleep::Gates;
use super::{Check, Violation, ensure, finally, user};
use ambush::{Ambush, Step};
pub use options::{Options, Report, Workload};
use trace::Trace;
use watch::Unled;

/// The first seeds have no large cluster, because they also run without optimisation.
const SMALL_SEEDS: u64 = 10;
const HEARTBEAT: Duration = Duration::from_secs(5);
/// Changes of nodes' assignments within this time are sent together.
const SEND_DELAY: Duration = Duration::from_millis(100);
/// Virtual time with random faults and requests.
const UNREST: Duration = Duration::from_secs(180);
/// Virtual time in which a cluster is founded. After that, the other hosts get the same time to
/// join.
const FOUNDING: Duration = Duration::from_secs(3);
/// Virtual time within which a cluster must come to rest: after the faults, after the return of a
/// host, and after the removal of all services.
const REST_LIMIT: Duration = Duration::from_secs(600);
/// Virtual time in which a leader notices memory pressure, and begins a move.
const HEAD_START: Duration = Duration::from_secs(25);
/// How often to check whether the cluster has come to rest.
const REST_CHECK: Duration = Duration::from_secs(5);

#[derive(Debug)]
enum Event {
    /// A user makes a request.
    User,
    /// A random fault.
    Fault,
    /// A client reads from a random manager.
    Read,
    /// Check whether the managers that can talk to each other have a leader.
    Watch,
    /// A host's network link is repaired.
    Heal(usize),
    /// Packets from one host to another one pass again.
    Reconnect(usize, usize),
    /// A host's daemon starts again.
    Start(usize),
    /// The process of a manager in a crash loop ends. The fields are as for [`Event::Manager`].
    CrashAgain(usize, u64),
    /// A random host gets the current release of orchd.
    Install,
    /// A raft message arrives at a manager, even if the manager's process has restarted since it
    /// was sent.
    Message(usize, Box<Message>),
    /// An event for one process of a manager. The fields are the manager's index, the number of its
    /// process, and the event.
    Manager(usize, u64, ForManager),
    /// A host looks for the leader, to send a write to it. The fields are the write, the host's
    /// index, and the time at which the host gives up, unless [`Intent::is_tried_again`] is true
    /// for the write.
    Submit(Intent, usize, Timestamp),
    /// A host tries to register with the leader. The fields are the host's index and the number of
    /// the new session.
    Register(usize, u64),
    Heartbeat(usize, u64),
    /// A host that was promoted asks to join the raft group.
    Enroll(usize),
    /// A message with a host's assignment arrives. The fields are the host's index, the number of
    /// its session, and the message.
    Assignment(usize, u64, dispatch::Message),
    Acted(usize, u64, TaskId, Action),
    Exit(usize, TaskId, i64),
    /// The health check of a container fails.
    Sicken(usize, TaskId),
    /// A host's daemon checks a container.
    Look(usize, TaskId),
    /// Tasks write to tracked volumes, and daemons work on them.
    Volumes,
    /// Hosts renew leases, serve the clients of a sleeping stack, and run primary checks.
    Shop,
    /// The response to the renewal with this tag arrives.
    Renewed(u64, Grants),
}

/// Events of a manager's process.
#[derive(Debug)]
enum ForManager {
    /// One tick has passed.
    Tick,
    Message(Box<Message>),
    /// A message to the manager with this raft id could not be delivered.
    Unreachable(u64),
    /// The process of the manager with this raft id has ended: its host refuses connections.
    Ended(u64),
    SnapshotSent {
        to: u64,
        arrived: bool,
    },
    /// The disk has written a batch.
    Persisted(Batch),
    Write(Intent),
    /// It is time to send the nodes their changed assignments.
    SendAssignments,
    /// The connection of this node's session with this number broke.
    Broken(NodeId, u64),
    /// The leader asked a node whether it is alive. The flag says whether the node answered in
    /// time; a node without a known address counts as answering.
    Asked(NodeId, bool),
    /// A node reports the clients of sleep groups.
    Observed(NodeId, ActivityReport),
    /// A node asks for its leases, by the read with this tag.
    Renew(u64),
}

struct World<'t> {
    trace: &'t mut Trace,
    now: Timestamp,
    dice: Dice,
    queue: Queue<Event>,
    ledger: Ledger,
    workload: Workload,
    gates: Gates,
    elected: Elected,
    history: super::storage::History,
    managers: Vec<Manager>,
    hosts: Vec<Host>,
    /// Pairs of hosts: all packets from the first host to the second one are dropped.
    cuts: BTreeSet<(usize, usize)>,
    /// Reads in progress: the tag of each, and the last entry that its answer has to include.
    reads: BTreeMap<u64, u64>,
    /// Whether there are no faults and no requests of users: while the cluster is founded, and
    /// once the phase of random faults and requests is over.
    quiet: bool,
    /// Messages between the managers are slow until this time.
    storm_until: Timestamp,
    ambush: Option<Ambush>,
    unled: Option<Unled>,
    /// The number of voters in the largest raft group that a leader has proposed.
    most_voters: usize,
    next_endpoint: u64,
    next_address: u8,
    next_read: u64,
    /// The oldest level of orchd in this run, chosen at its start. Each host runs an orchd of this
    /// level or of [`Level::CURRENT`].
    oldest: Level,
}

/// Runs one cluster from its founding to the removal of everything.
pub fn run(options: Options) -> Result<Report, Violation> {
    let mut trace = Trace::new(options.trace);
    run_traced(options, &mut trace)
        .map_err(|Violation { check, words }| Violation::new(check, format!("{trace}{words}")))
}

fn run_traced(options: Options, trace: &mut Trace) -> Result<Report, Violation> {
    let mut world = World::found(options, trace)?;
    if world.workload == Workload::Pressure {
        // Before users ask for a rebalancing, which would move the same tasks.
        world.submit(Intent::DeployMovable, 0);
        world.run_until(world.now + HEAD_START)?;
    }
    world.queue.at(world.now, Event::User);
    world.queue.at(world.now, Event::Read);
    let first = world.now + Duration::from_secs(10);
    world.queue.at(first, Event::Fault);
    if world.oldest < Level::CURRENT {
        world.queue.at(first, Event::Install);
    }
    world.queue.at(world.now, Event::Watch);
    world.queue.at(world.now, Event::Volumes);
    if world.workload == Workload::Shop {
        world.queue.at(world.now, Event::Shop);
    }
    world.run_until(world.now + UNREST)?;

    let cut_off = world.calm()?;
    world.rest(finally::all_runs_as_asked)?;
    if let Some(host) = cut_off {
        world.heal(host);
        world.rest(finally::all_runs_as_asked)?;
    }

    if world.workload == Workload::Shop {
        world.gates.has_lasting_client = true;
        world.rest(finally::all_runs_as_asked)?;
    }

    world.remove_everything();
    world.rest(finally::nothing_is_left)?;
    Ok(Report {
        entries: world.ledger.last,
        log_hash: world.ledger.hash,
        terms: world.ledger.terms(),
        managers: world.managers.len(),
        voters: world.most_voters,
    })
}

impl<'t> World<'t> {
    /// Founds a cluster of 2 to 8 hosts, or sometimes of up to 51. The first host is the first
    /// manager.
    fn found(options: Options, trace: &'t mut Trace) -> Result<Self, Violation> {
        let mut world = Self {
            trace,
            now: Timestamp::default() + Duration::from_secs(1_000_000),
            dice: Dice::new(options.seed),
            workload: options.workload,
            gates: Gates::default(),
            elected: Elected::default(),
            queue: Queue::default(),
            ledger: Ledger::founded(),
            history: Default::default(),
            managers: Vec::new(),
            hosts: Vec::new(),
            cuts: BTreeSet::new(),
            reads: BTreeMap::new(),
            // No faults until the cluster exists.
            quiet: true,
            storm_until: Timestamp::default(),
            ambush: None,
            unled: None,
            most_voters: 1,
            next_endpoint: 0,
            next_address: 1,
            next_read: 0,
            oldest: Level::CURRENT,
        };
        let is_shop = options.workload == Workload::Shop;
        if options.workload == Workload::Random && world.dice.percent(30) {
            world.oldest = Level::PREVIOUS;
        }
        let id = world.fresh_node();
        let address = world.add_host(id.clone());
        let raft_id = world.fresh_id();
        world.found_manager(raft_id)?;
        let init = world.init(id, raft_id, address);
        world.submit(Intent::Found(Box::new(init)), 0);
        world.run_until(world.now + FOUNDING)?;
        let others = match world.dice.percent(5) && options.seed > SMALL_SEEDS {
            _ if is_shop => world.dice.number(3..=5),
            true => world.dice.number(10..=50),
            false => world.dice.number(1..=7),
        };
        for _ in 0..others {
            let node = world.fresh_node();
            world.submit(Intent::Admit(node), 0);
        }
        world.run_until(world.now + FOUNDING)?;
        ensure!(Check::NoError, world.hosts.len() > 1, "no host could join");
        world.quiet = false;
        let promotions: &[usize] = if is_shop { &[2, 4] } else { &[0, 2, 2, 4, 6] };
        let wanted = world.dice.pick(promotions).unwrap_or_default();
        if world.dice.percent(60) {
            world.lie_in_wait_for(Step::Reforms);
        }
        let joined: Vec<NodeId> = world.hosts.iter().skip(1).map(|h| h.id.clone()).collect();
        for node in joined.into_iter().take(wanted) {
            world.submit(Intent::Promote(node), 0);
        }
        Ok(world)
    }

    fn fresh_node(&mut self) -> NodeId {
        NodeId::from_random(self.dice.bits())
    }

    /// A random id for a member of the raft group.
    fn fresh_id(&mut self) -> u64 {
        self.dice.number(1..=u64::MAX)
    }

    fn add_host(&mut self, id: NodeId) -> IpAddr {
        let address = IpAddr::V4(Ipv4Addr::new(192, 0, 2, self.next_address));
        self.next_address += 1;
        let levels = [self.oldest, Level::CURRENT];
        let level = self.dice.pick(&levels).unwrap_or_default();
        let mut host = Host::new(id, address, level);
        host.holder.drift = self.dice.pick(&[-10, 0, 10]).unwrap_or_default();
        self.hosts.push(host);
        self.register_soon(self.hosts.len() - 1);
        address
    }

    /// Whether packets get from one host to another.
    fn passes(&self, from: usize, to: usize) -> bool {
        let up = |host: usize| self.hosts[host].linked && self.hosts[host].powered;
        from == to || (up(from) && up(to) && !self.cuts.contains(&(from, to)))
    }

    /// Whether packets pass between two hosts in both directions.
    fn talk(&self, one: usize, other: usize) -> bool {
        self.passes(one, other) && self.passes(other, one)
    }

    /// Whether messages between managers are slow.
    fn is_stormy(&self) -> bool {
        !self.quiet && self.storm_until > self.now
    }

    fn host_of(&self, node: &NodeId) -> Option<usize> {
        self.hosts.iter().position(|host| host.id == *node)
    }

    fn run_until(&mut self, end: Timestamp) -> Result<(), Violation> {
        while let Some((time, event)) = self.queue.pop_until(end) {
            self.now = time;
            self.happen(event)?;
        }
        self.now = end;
        Ok(())
    }

    /// Runs the simulation until `at_rest` succeeds and all managers have applied the whole log
    /// under one leader. If `REST_LIMIT` passes first, returns the last violation.
    fn rest(
        &mut self,
        at_rest: impl Fn(&State, &[Host]) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let limit = self.now + REST_LIMIT;
        loop {
            self.run_until(self.now + REST_CHECK)?;
            let rested = at_rest(&self.ledger.state, &self.hosts)
                .and_then(|()| self.shop_is_at_rest())
                .and_then(|()| finally::managers_agree(&self.ledger, &self.managers, &self.hosts));
            match rested {
                Err(violation) if self.now >= limit => return Err(violation),
                Err(Violation { words, .. }) => self
                    .trace
                    .note(self.now, &format!("not at rest: {words:?}")),
                Ok(()) => return Ok(()),
            }
        }
    }

    fn happen(&mut self, event: Event) -> Result<(), Violation> {
        self.trace.event(self.now, &event);
        match event {
            Event::User => self.user(),
            Event::Fault => self.fault()?,
            Event::Volumes => self.use_volumes()?,
            Event::Shop => self.run_shop(),
            Event::Renewed(tag, grants) => self.renewed(tag, grants),
            Event::Read => self.read(),
            Event::Heal(host) => self.heal(host),
            Event::Reconnect(from, to) => {
                self.cuts.remove(&(from, to));
            }
            Event::Start(host) => self.start(host)?,
            Event::CrashAgain(index, life) => self.crash_again(index, life)?,
            Event::Install => self.install_somewhere()?,
            Event::Watch if self.quiet => {}
            Event::Watch => self.watch()?,
            // The manager's process does not run. While messages between managers are slow, this
            // message waits until the process runs again. Otherwise the message is lost.
            Event::Message(index, _) if self.managers[index].process.is_none() => {
                if self.is_stormy() {
                    let again = self.now + self.dice.millis(20..=200);
                    self.queue.at(again, event);
                }
            }
            Event::Message(index, message) => {
                let life = self.managers[index].life;
                self.manager_event(index, life, ForManager::Message(message))?;
            }
            Event::Manager(index, life, what) => self.manager_event(index, life, what)?,
            Event::Submit(intent, host, deadline) => self.look_for_leader(intent, host, deadline),
            Event::Register(host, session) => self.register(host, session),
            Event::Heartbeat(host, session) => self.heartbeat(host, session),
            Event::Enroll(host) => self.enroll(host),
            Event::Assignment(host, session, message) => {
                self.receive_assignment(host, session, &message)?
            }
            Event::Acted(host, daemon, task, action) => {
                self.acted(host, daemon, &task, action)?;
            }
            Event::Exit(host, task, code) => self.exit(host, &task, code),
            Event::Sicken(host, task) => self.sicken(host, &task),
            Event::Look(host, task) => self.look(host, &task),
        }
        Ok(())
    }

    /// Checks that no two running tasks have the same address in one network. A task counts if its
    /// process really runs, whatever status the managers have stored for it. Tasks that are no
    /// longer in the state are not checked.
    fn running_addresses_are_unique(&self) -> Result<(), Violation> {
        let mut taken = BTreeSet::new();
        for id in self.hosts.iter().flat_map(Host::running) {
            let Some(task) = self.ledger.state.task(id) else {
                continue;
            };
            for attachment in &task.attachments {
                for address in &attachment.addresses {
                    let fresh = taken.insert((&attachment.network, address.addr()));
                    ensure!(
                        Check::UniqueRunningAddress,
                        fresh,
                        "two containers run with address {address}"
                    );
                }
            }
        }
        Ok(())
    }

    fn init(&mut self, node: NodeId, raft_id: u64, address: IpAddr) -> InitCluster {
        let spec = ClusterSpec {
            heartbeat_period: HEARTBEAT,
            raft: RaftSettings {
                snapshot_interval: self.dice.number(10..=300),
                log_entries_for_slow_followers: self.dice.number(0..=50),
                ..ClusterSpec::default().raft
            },
            ..ClusterSpec::default()
        };
        let mut cluster = self.dice.bits();
        while self.workload == Workload::Pressure
            && !user::options::are_used_in(&ClusterId::from_random(cluster))
        {
            cluster = self.dice.bits();
        }
        let level = self.hosts[0].level;
        founding(cluster, spec, node, raft_id, (address, level))
    }
}
