//! Tests with a leader whose changes are committed at once.

use super::*;
use crate::cluster::consensus::MembershipChange;
use crate::cluster::level::Level;
use crate::objects::node::{HostIdentity, Role};
use crate::testing::fixture::{Bench, service_spec};

const TICK: Duration = Duration::from_millis(50);

/// The bench's cluster with a leader.
struct Led {
    bench: Bench,
    lead: Lead,
    group: Group,
    elapsed: Duration,
    asked: Vec<NodeId>,
    reshaped: Vec<Step>,
}

impl Led {
    /// Starts a leader with which all nodes have sessions.
    fn new(bench: Bench, nodes: usize) -> Self {
        let mut led = Self {
            lead: Lead::begin(1, bench.state.clone(), TICK, at(&bench, Duration::ZERO)),
            bench,
            group: Group {
                voters: [1].into(),
                active: [1].into(),
                ..Group::default()
            },
            elapsed: Duration::ZERO,
            asked: Vec::new(),
            reshaped: Vec::new(),
        };
        for index in 0..nodes {
            let (node, now) = (led.bench.node(index), led.now());
            led.lead.opened(node, "s".to_owned(), now);
        }
        led.settle();
        led
    }

    fn now(&self) -> Moment {
        at(&self.bench, self.elapsed)
    }

    /// Carries out the leader's steps until there are none.
    fn settle(&mut self) {
        let now = self.now();
        while let Some(act) = self.lead.next(now, &self.group, &mut self.bench.entropy) {
            match act {
                Act::Ask(nodes) => self.asked.extend(nodes.into_keys()),
                Act::Commit(changes) => {
                    let version = self.bench.state.version() + 1;
                    self.bench.state.apply(version, changes).unwrap();
                    self.lead.committed(self.bench.state.clone());
                }
                Act::Reshape(step) => self.reshaped.push(step),
            }
        }
    }

    /// Lets time pass in small steps: after a long one, the leader would assume that it was paused
    /// itself.
    fn pass(&mut self, mut span: Duration) {
        while !span.is_zero() {
            let step = span.min(Duration::from_millis(500));
            self.elapsed += step;
            self.bench.now = self.bench.now + step;
            self.settle();
            span -= step;
        }
    }

    fn answer(&mut self, answered: bool) {
        let now = self.now();
        for node in std::mem::take(&mut self.asked) {
            self.lead.asked(node, answered, now);
        }
        self.settle();
    }

    fn state(&self, index: usize) -> NodeState {
        let node = self.bench.state.node(&self.bench.node(index));
        node.unwrap().status.state
    }
}

fn at(bench: &Bench, elapsed: Duration) -> Moment {
    Moment {
        wall: bench.now,
        steady: Timestamp::default() + elapsed,
    }
}

/// A service with a task on each of three nodes, the second of which does not answer any more.
fn with_silent_host() -> (Led, crate::base::ids::ServiceId) {
    let mut bench = Bench::with_nodes(3);
    let id = bench.create(service_spec("s", 3));
    bench.simulate_nodes();
    let mut led = Led::new(bench, 3);
    let (node, now) = (led.bench.node(1), led.now());
    led.lead.broken(&node, "an older one", now);
    led.settle();
    assert_eq!(led.asked, []);
    led.lead.broken(&node, "s", now);
    led.settle();
    for _ in 0..3 {
        assert_eq!(led.asked, std::slice::from_ref(&node));
        led.answer(false);
    }
    (led, id)
}

#[test]
fn tasks_of_a_silent_host_are_replaced_only_after_the_host_loss_delay() {
    let (mut led, id) = with_silent_host();
    assert_eq!(led.state(1), NodeState::Unreachable);
    let replacements = |led: &Led| {
        let wanted = led.bench.wanted(&id);
        let reasons = wanted.iter().map(|task| task.reason());
        reasons
            .filter(|it| *it == Some(crate::objects::Reason::Failover))
            .count()
    };
    led.pass(Duration::from_millis(2_499));
    assert_eq!(replacements(&led), 0);
    led.pass(Duration::from_millis(1));
    assert_eq!((led.state(1), replacements(&led)), (NodeState::Down, 1));
}

#[test]
fn host_that_answers_again_is_ready_although_its_daemon_is_down() {
    let (mut led, _) = with_silent_host();
    led.answer(true);
    assert_eq!(led.state(1), NodeState::Ready);
    // Findings that are outdated by now need no entry.
    let version = led.bench.state.version();
    led.pass(Duration::from_millis(150));
    let (node, now) = (led.bench.node(1), led.now());
    for answered in [false, false, false, true] {
        led.lead.asked(node.clone(), answered, now);
    }
    led.settle();
    assert_eq!(led.bench.state.version(), version);
}

#[test]
fn node_is_marked_down_after_a_pause_if_a_full_disk_prevented_it_at_first() {
    let (mut led, _) = with_silent_host();
    led.pass(Duration::from_millis(2_000));
    led.elapsed += Duration::from_millis(500);
    let now = led.now();
    let act = led.lead.next(now, &led.group, &mut led.bench.entropy);
    let questions = matches!(act, Some(Act::Ask(_)));
    let act = match questions {
        true => led.lead.next(now, &led.group, &mut led.bench.entropy),
        false => act,
    };
    assert!(matches!(act, Some(Act::Commit(_))), "{act:?}");
    led.lead.refused(now);
    assert_eq!(led.lead.next(now, &led.group, &mut led.bench.entropy), None);
    assert_eq!(led.state(1), NodeState::Unreachable);
    led.pass(PAUSE);
    assert_eq!(led.state(1), NodeState::Down);
}

#[test]
fn lost_change_of_the_raft_group_is_requested_again() {
    let mut led = Led::new(Bench::with_nodes(2), 2);
    led.bench.update_node(1, |spec| spec.role = Role::Manager);
    let node = led.bench.node(1);
    let address = "192.0.2.2:2377".parse().unwrap();
    let request = control::Enrollment {
        raft_id: 22,
        address,
        level: Level::CURRENT,
        replaces: None,
    };
    led.bench
        .write(|tx| control::enroll(tx, &node, request))
        .unwrap();
    led.lead.committed(led.bench.state.clone());
    led.settle();
    let add = Step::Change(MembershipChange::AddLearner(22));
    assert_eq!(led.reshaped, [add]);
    led.pass(STEP_PAUSE - Duration::from_millis(1));
    assert_eq!(led.reshaped, [add]);
    led.pass(Duration::from_millis(1));
    assert_eq!(led.reshaped, [add, add]);
    // It is a learner now, and there is nothing to do until it has caught up.
    led.group.learners.insert(22);
    led.pass(STEP_PAUSE);
    assert_eq!(led.reshaped, [add, add]);
    led.group.caught_up.insert(22);
    led.group.active.insert(22);
    led.settle();
    let promote = Step::Change(MembershipChange::Promote(22));
    assert_eq!(led.reshaped, [add, add, promote]);
}

#[test]
fn heartbeat_counts_only_for_the_current_session() {
    let mut led = Led::new(Bench::with_nodes(2), 2);
    let (node, now) = (led.bench.node(1), led.now());
    assert!(led.lead.beat(&node, "s", now));
    assert!(!led.lead.beat(&node, "another", now));
    led.lead.closed(&node);
    assert!(!led.lead.beat(&node, "s", now));
}

#[test]
fn node_is_not_lost_while_the_leader_decides_about_its_new_host() {
    let mut bench = Bench::with_nodes(2);
    let id = bench.node(1);
    let mut node = Node::clone(bench.state.node(&id).unwrap());
    node.description.as_mut().unwrap().host.machine = "before".to_owned();
    let put = |tx: &mut Tx<'_>| {
        tx.put(node);
        Ok(())
    };
    bench.write(put).unwrap();
    let mut led = Led::new(bench, 1);
    let host = HostIdentity {
        machine: "after".to_owned(),
        ..HostIdentity::default()
    };
    let address = "192.0.2.2".parse().unwrap();
    let claimant = Claimant { host, address };
    let ask = |led: &mut Led| {
        let now = led.now();
        led.lead.judge(&id, claimant.clone(), now)
    };
    led.pass(Duration::from_secs(5));
    assert_eq!(ask(&mut led), Verdict::Undecided);
    led.pass(Duration::from_secs(31));
    assert_eq!(led.state(1), NodeState::Ready);
    assert_eq!(ask(&mut led), Verdict::Accepted);
    led.pass(Duration::from_secs(15));
    assert_eq!(led.state(1), NodeState::Down, "it opened no session");
}

#[test]
fn leader_with_a_full_disk_hands_over_its_leadership_unless_just_elected() {
    let mut led = Led::new(Bench::with_nodes(1), 1);
    led.group.voters = [1, 2, 3].into();
    led.group.active = [1, 3].into();
    let mut relief = |after: Duration| {
        led.pass(after);
        let now = led.now();
        led.lead.relief(now, &led.group)
    };
    assert_eq!(
        relief(Duration::ZERO),
        None,
        "the one before may be full too"
    );
    assert_eq!(relief(RELIEF_PAUSE), Some(3));
    assert_eq!(relief(TAKING_OVER / 2), Some(3), "it is about to");
    assert_eq!(relief(TAKING_OVER), None, "it does not");
    assert_eq!(relief(RELIEF_PAUSE), Some(3));
    led.group.active = [1].into();
    led.pass(RELIEF_PAUSE);
    let now = led.now();
    assert_eq!(led.lead.relief(now, &led.group), None, "nobody is there");
}

#[test]
fn pause_after_a_write_refused_by_a_full_disk_does_not_depend_on_the_wall_clock() {
    let mut led = Led::new(Bench::with_nodes(1), 1);
    let create = |tx: &mut Tx<'_>| control::create_service(tx, service_spec("web", 1));
    led.bench.write(create).unwrap();
    led.lead.committed(led.bench.state.clone());
    let refused = led.now();
    led.lead.refused(refused);
    // A user sets the clock back.
    let mut next = |after: Duration| {
        let now = Moment {
            wall: Timestamp::default() + after,
            steady: refused.steady + after,
        };
        led.lead.next(now, &led.group, &mut led.bench.entropy)
    };
    assert_eq!(next(PAUSE / 2), None);
    assert!(matches!(next(PAUSE), Some(Act::Commit(_))));
}

#[test]
fn node_goes_down_again_if_its_session_has_expired_before_the_opening_was_committed() {
    let (mut led, _) = with_silent_host();
    led.pass(Duration::from_secs(3));
    assert_eq!(led.state(1), NodeState::Down);
    let mut node = Node::clone(led.bench.state.node(&led.bench.node(1)).unwrap());
    node.status.state = NodeState::Ready;
    let version = led.bench.state.version() + 1;
    led.bench
        .state
        .apply(version, [Change::Put(node.into())])
        .unwrap();
    led.lead.committed(led.bench.state.clone());
    led.pass(Duration::from_secs(31));
    assert_eq!(led.state(1), NodeState::Down);
}
