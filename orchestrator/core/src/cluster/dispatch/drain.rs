//! Exact drain: a task is asked to stop only when no node sends new clients to it any more and, if
//! its service gives it time for that, when its connections are over.
//!
//! A task that is no longer wanted disappears from backends and names at once, but each node
//! applies that in its own time. Until all nodes have acknowledged it, the task's node still sees
//! the task as wanted. After that, it does so while any node still routes a connection to the task,
//! but no longer than the service's drain time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Assignment;
use crate::base::ids::{NodeId, TaskId};
use crate::base::time::Timestamp;
use crate::networking::network::{self, Vni};
use crate::objects::Task;
use crate::objects::node::NodeState;
use crate::objects::options::endpoint::keeps_traefik_off_tasks;
use crate::objects::service::EndpointMode;
use crate::store::State;
use crate::tasks::sidecars::draining_task;
use crate::tasks::task_state::DesiredState;

/// How long a task continues because some nodes have not acknowledged its end.
const PATIENCE: Duration = Duration::from_secs(2);

/// A node's latest report on its data plane.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledgement {
    /// The version that the node has applied.
    pub version: u64,
    /// The number of connections that it routes to each draining endpoint; those without any may be
    /// missing. `None` if the node cannot count them.
    pub live: Option<BTreeMap<(Vni, IpAddr), u64>>,
}

/// The latest acknowledgement of each node.
pub type Acknowledged = BTreeMap<NodeId, Acknowledgement>;

/// What all ready nodes have applied, taken together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InForce {
    /// The lowest version among them; 0 if one has not acknowledged anything.
    pub(super) version: u64,
    /// The endpoints to which any of them still routes connections. `None` if one cannot count
    /// them.
    live: Option<BTreeSet<(Vni, IpAddr)>>,
}

impl InForce {
    /// Combines the acknowledgements of the ready nodes.
    pub fn among(state: &State, acknowledged: &Acknowledged) -> Self {
        let mut all = Self {
            version: u64::MAX,
            live: Some(BTreeSet::new()),
        };
        let ready = state.nodes().filter(|n| n.status.state == NodeState::Ready);
        for said in ready.map(|node| acknowledged.get(&node.id)) {
            all.version = all.version.min(said.map_or(0, |said| said.version));
            let live = said.and_then(|said| said.live.as_ref());
            all.live = all.live.zip(live).map(|(mut all, live)| {
                let some = live.iter().filter(|(_, count)| **count > 0);
                all.extend(some.map(|(endpoint, _)| *endpoint));
                all
            });
        }
        all
    }
}

/// What a node's session remembers about tasks that must stop.
#[derive(Debug, Default)]
pub struct Drain {
    /// `None` if the node was already asked to stop the task.
    leaving: BTreeMap<TaskId, Option<Leaving>>,
}

#[derive(Debug, Clone, Copy)]
struct Leaving {
    /// A node that has applied this version sends no new clients to the task.
    version: u64,
    /// When it was decided that the task must stop.
    since: Timestamp,
}

impl Drain {
    /// Marks those tasks of the node's `assignment` as wanted that clients may still use. Returns
    /// when that ends for the first of them, unless a node reports something new before. An order
    /// to stop a task is never withdrawn.
    pub fn hold_back(
        &mut self,
        assignment: &mut Assignment,
        state: &State,
        in_force: &InForce,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let mut known = std::mem::take(&mut self.leaving);
        let mut next = None;
        for task in assignment.tasks.iter_mut().filter(|t| t.is_leaving()) {
            let left = known.remove(&task.id);
            let left = left.unwrap_or_else(|| Some(Leaving::begin(task, now)));
            let until = left.map(|left| left.until(draining_task(state, task), state, in_force));
            let left = match until {
                Some(until) if now < until => {
                    Arc::make_mut(task).desired = DesiredState::Running;
                    next = Some(next.map_or(until, |at: Timestamp| at.min(until)));
                    left
                }
                Some(_) | None => None,
            };
            self.leaving.insert(task.id.clone(), left);
        }
        next
    }
}

impl Leaving {
    /// For a task whose last change was that it is no longer wanted.
    fn begin(task: &Task, now: Timestamp) -> Self {
        Self {
            version: task.meta.version,
            since: task.meta.updated_at.min(now),
        }
    }

    /// When the task stops if no node reports anything new; a time in the past means now.
    fn until(&self, task: &Task, state: &State, said: &InForce) -> Timestamp {
        let in_force = said.version >= self.version;
        let live = said.live.as_ref().filter(|_| in_force);
        let endpoints = endpoints(state, task);
        let over = !talks_directly(state, task)
            && live.is_some_and(|live| !endpoints.iter().any(|e| live.contains(e)));
        let patience = if in_force { Duration::ZERO } else { PATIENCE };
        let drain = if over {
            Duration::ZERO
        } else {
            network::drain_time(state, task)
        };
        self.since + patience.max(drain)
    }
}

/// Whether clients use the task's own address, where no node counts connections.
fn talks_directly(state: &State, task: &Task) -> bool {
    let service = task.service().and_then(|id| state.service(id));
    let service = service.filter(|service| !keeps_traefik_off_tasks(&service.spec.labels));
    network::endpoint_mode(state, task) == EndpointMode::DnsRoundRobin
        || service.is_some_and(|service| service.rest_of_addresses().is_some())
}

fn endpoints(state: &State, task: &Task) -> Vec<(Vni, IpAddr)> {
    let mut endpoints = Vec::new();
    for attachment in &task.attachments {
        if let Some(network) = state.network(&attachment.network) {
            let addresses = attachment.addresses.iter();
            endpoints.extend(addresses.map(|a| (network.vni, a.addr())));
        }
    }
    endpoints
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::base::ids::ServiceId;
    use crate::cluster::dispatch::assignment;
    use crate::control;
    use crate::objects::Labels;
    use crate::testing::fixture::{Bench, service_spec};

    /// A cluster of three nodes whose only task, on one of them, was just scaled away.
    struct Scene {
        bench: Bench,
        service: ServiceId,
        task: TaskId,
        host: NodeId,
        drain: Drain,
        acknowledged: Acknowledged,
    }

    impl Scene {
        fn new() -> Self {
            Self::with_drain("0s", EndpointMode::Vip)
        }

        fn with_drain(time: &str, mode: EndpointMode) -> Self {
            let label = ("orch.endpoint.drain".to_owned(), time.to_owned());
            Self::with_labels(Labels::from([label]), mode)
        }

        fn with_labels(labels: Labels, mode: EndpointMode) -> Self {
            let mut bench = Bench::with_nodes(3);
            let mut spec = service_spec("s", 1);
            spec.endpoint.mode = mode;
            spec.labels = labels.into();
            let service = bench.create(spec);
            bench.simulate_nodes();
            let task = bench.wanted(&service)[0].clone();
            let before = bench.state.version();
            let said = Acknowledgement {
                version: before,
                live: Some(BTreeMap::new()),
            };
            let acknowledged = (0..3).map(|n| (bench.node(n), said.clone())).collect();
            bench.scale(&service, 0);
            Self {
                service,
                task: task.id.clone(),
                host: task.node.clone().unwrap(),
                drain: Drain::default(),
                acknowledged,
                bench,
            }
        }

        /// The desired state that the task's node gets, and when to look again.
        fn desired(&mut self) -> (DesiredState, Option<Timestamp>) {
            let Self { bench, .. } = self;
            let mut assigned = assignment(&bench.state, &self.host).unwrap();
            let said = InForce::among(&bench.state, &self.acknowledged);
            let next = self
                .drain
                .hold_back(&mut assigned, &bench.state, &said, bench.now);
            let task = assigned.tasks.iter().find(|t| t.id == self.task).unwrap();
            (task.desired, next)
        }

        fn acknowledge(&mut self, node: usize) {
            self.acknowledge_with(node, 0);
        }

        /// The node sends no new client to the task, and still has this number of connections to
        /// it.
        fn acknowledge_with(&mut self, node: usize, conversations: u64) {
            let task = self.bench.task(&self.task);
            let endpoint = endpoints(&self.bench.state, &task)[0];
            let said = Acknowledgement {
                version: self.bench.state.version(),
                live: Some(BTreeMap::from([(endpoint, conversations)])),
            };
            self.acknowledged.insert(self.bench.node(node), said);
        }
    }

    const GOES_ON: DesiredState = DesiredState::Running;
    const STOPS: DesiredState = DesiredState::Remove;

    #[test]
    fn task_stops_when_no_node_sends_clients_to_it() {
        let mut scene = Scene::new();
        let until = scene.bench.now + PATIENCE;
        for node in 0..3 {
            assert_eq!(scene.desired(), (GOES_ON, Some(until)), "{node}");
            scene.acknowledge(node);
        }
        assert_eq!(scene.desired(), (STOPS, None));
    }

    #[test]
    fn task_stops_after_a_time_limit_even_if_a_node_does_not_answer() {
        let mut scene = Scene::new();
        scene.acknowledge(0);
        let until = scene.bench.now + PATIENCE;
        assert_eq!(scene.desired(), (GOES_ON, Some(until)));
        // Other changes of the task do not prolong the wait.
        let task = scene.bench.task(&scene.task);
        scene.bench.now = scene.bench.now + PATIENCE / 2;
        let (host, now) = (scene.host.clone(), scene.bench.now);
        let report = crate::cluster::dispatch::TaskReport {
            id: task.id.clone(),
            status: crate::objects::task::TaskStatus {
                message: "news".to_owned(),
                ..task.status
            },
        };
        let reported = |tx: &mut crate::store::Tx<'_>| {
            control::report_tasks(tx, &host, &[report]);
            Ok(())
        };
        scene.bench.write(reported).unwrap();
        assert_eq!(scene.bench.task(&scene.task).meta.updated_at, now);
        assert_eq!(scene.desired(), (GOES_ON, Some(until)));
        scene.bench.now = until;
        assert_eq!(scene.desired(), (STOPS, None));
    }

    #[test]
    fn task_does_not_wait_for_the_answer_of_a_node_that_is_down() {
        let mut scene = Scene::new();
        let silent = (0..3).find(|n| scene.bench.node(*n) != scene.host).unwrap();
        for node in (0..3).filter(|n| *n != silent) {
            scene.acknowledge(node);
        }
        assert_eq!(scene.desired().0, GOES_ON);
        scene.bench.set_node(silent, NodeState::Down);
        assert_eq!(scene.desired(), (STOPS, None));
    }

    #[test]
    fn order_to_stop_a_task_is_never_withdrawn() {
        let mut scene = Scene::new();
        for node in 0..3 {
            scene.acknowledge(node);
        }
        assert_eq!(scene.desired().0, STOPS);
        // As when a node joins that has not acknowledged anything yet.
        scene.acknowledged.clear();
        assert_eq!(scene.desired(), (STOPS, None));
        // Nor does a new session wait again after the time is over.
        scene.drain = Drain::default();
        scene.bench.now = scene.bench.now + PATIENCE;
        assert_eq!(scene.desired(), (STOPS, None));
    }

    const DRAIN: Duration = Duration::from_secs(30);

    #[test]
    fn task_with_a_drain_time_runs_until_its_last_connection_has_ended() {
        let mut scene = Scene::with_drain("30s", EndpointMode::Vip);
        let until = scene.bench.now + DRAIN;
        scene.acknowledge_with(0, 2);
        scene.acknowledge_with(1, 1);
        assert_eq!(
            scene.desired(),
            (GOES_ON, Some(until)),
            "one has not answered"
        );
        scene.acknowledge(2);
        assert_eq!(scene.desired(), (GOES_ON, Some(until)));
        scene.acknowledge(0);
        assert_eq!(scene.desired(), (GOES_ON, Some(until)));
        scene.acknowledge(1);
        assert_eq!(scene.desired(), (STOPS, None));
    }

    #[test]
    fn task_without_a_drain_option_gets_one_second_for_its_open_connections() {
        for mode in [EndpointMode::Vip, EndpointMode::DnsRoundRobin] {
            let mut scene = Scene::with_labels(Labels::new(), mode);
            let until = scene.bench.now + Duration::from_secs(1);
            (0..3).for_each(|node| scene.acknowledge_with(node, 1));
            assert_eq!(scene.desired(), (GOES_ON, Some(until)), "{mode:?}");
        }
    }

    #[test]
    fn task_with_open_connections_stops_when_its_drain_time_is_over() {
        let mut scene = Scene::with_drain("30s", EndpointMode::Vip);
        (0..3).for_each(|node| scene.acknowledge_with(node, 1));
        scene.bench.now = scene.bench.now + DRAIN;
        assert_eq!(scene.desired(), (STOPS, None));
    }

    #[test]
    fn task_gets_its_whole_drain_time_if_its_connections_are_not_counted() {
        let mut scene = Scene::with_drain("30s", EndpointMode::DnsRoundRobin);
        let until = scene.bench.now + DRAIN;
        (0..3).for_each(|node| scene.acknowledge(node));
        assert_eq!(scene.desired(), (GOES_ON, Some(until)));
    }

    #[test]
    fn task_behind_traefik_gets_its_whole_drain_time_unless_traefik_uses_the_virtual_address() {
        for (value, goes_on) in [("false", true), ("true", false)] {
            let labels = [
                ("orch.endpoint.drain", "30s"),
                ("traefik.swarm.lbswarm", value),
            ];
            let labels = labels.map(|(label, value)| (label.to_owned(), value.to_owned()));
            let mut scene = Scene::with_labels(labels.into(), EndpointMode::Vip);
            (0..3).for_each(|node| scene.acknowledge(node));
            assert_eq!(scene.desired().0 == GOES_ON, goes_on, "{value}");
        }
    }

    #[test]
    fn task_of_a_removed_service_also_runs_until_its_last_connection_has_ended() {
        let mut scene = Scene::with_drain("30s", EndpointMode::Vip);
        let until = scene.bench.now + DRAIN;
        let id = scene.service.clone();
        let removed = scene.bench.write(|tx| control::remove_service(tx, &id));
        removed.unwrap();
        (0..3).for_each(|node| scene.acknowledge_with(node, 1));
        assert_eq!(scene.desired(), (GOES_ON, Some(until)));
        (0..3).for_each(|node| scene.acknowledge(node));
        assert_eq!(scene.desired(), (STOPS, None));
    }

    proptest! {
        /// For all sequences of acknowledgements and delays.
        #[test]
        fn task_stops_exactly_when_its_drain_is_over_for_any_order_of_events(
            drain in 0..10_u64,
            happenings in prop::collection::vec((0..3_usize, 0..3_u64, 0..1500_u64), 1..20),
        ) {
            let mut scene = Scene::with_drain(&format!("{drain}s"), EndpointMode::Vip);
            let began = scene.bench.now;
            let mut conversations = [None; 3];
            let mut stopped = false;
            for (node, count, millis) in happenings {
                scene.acknowledge_with(node, count);
                conversations[node] = Some(count);
                scene.bench.now = scene.bench.now + Duration::from_millis(millis);
                let passed = scene.bench.now.since(began);
                let waits = conversations.contains(&None) && passed < PATIENCE;
                let over = conversations == [Some(0); 3];
                let drains = !over && passed < Duration::from_secs(drain);
                stopped |= !waits && !drains;
                let (desired, next) = scene.desired();
                prop_assert_eq!(desired, if stopped { STOPS } else { GOES_ON });
                prop_assert_eq!(next.is_none(), stopped);
                prop_assert!(next.is_none_or(|at| at > scene.bench.now));
            }
        }
    }
}
