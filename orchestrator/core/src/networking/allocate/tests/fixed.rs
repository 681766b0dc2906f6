//! Tests of fixed addresses.

use std::sync::Arc;

use orch_common::labels::address::{IPV4, RESERVED};
use orch_common::labels::node::DRAIN_ORDER;
use orch_common::labels::sleep::AFTER;

use super::*;
use crate::cluster::consensus::Group;
use crate::cluster::dispatch::{self, Finding};
use crate::control::Command;
use crate::networking::network::{self, Frontend, Pool, Vni};
use crate::objects::SleepPhase;
use crate::objects::node::{Availability, NodeState};
use crate::objects::service::{ServiceMode, UpdateConfig, UpdateOrder};
use crate::tasks::agent::{Container, ContainerState, Health, ended_early};
use crate::tasks::task_state::DesiredState;
use crate::testing::fixture::addresses::fix;
use crate::testing::fixture::{network_spec, with_labels};
use crate::volumes::lease::{Fence, Renewal};

const FIXED: &str = "172.30.0.2";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Three nodes. The service `dns` has the address [`FIXED`], and runs on the first.
struct Scene {
    bench: Bench,
    network: NetworkId,
    dns: ServiceId,
}

impl Scene {
    fn new() -> Self {
        Self::with(&[])
    }

    fn with(labels: &[(&str, &str)]) -> Self {
        let mut bench = Bench::with_nodes(3);
        let network = bench.network("lan", Some("172.30.0.0/24"));
        let mut spec = on_network(with_labels(service_spec("dns", 1), labels), &network);
        fix(&mut spec.task, FIXED);
        let dns = bench.create(spec);
        bench.run_for(1);
        Self {
            bench,
            network,
            dns,
        }
    }

    fn spec(&self, name: &str, address: &str) -> ServiceSpec {
        let mut spec = on_network(service_spec(name, 1), &self.network);
        fix(&mut spec.task, address);
        spec
    }

    /// Creates a service as the API does. Returns the error, or an empty text.
    fn refusal(&mut self, spec: ServiceSpec) -> String {
        let command = Command::CreateService {
            spec: Box::new(spec),
            credentials: None,
        };
        let created = self
            .bench
            .write(|tx| control::run(tx, command, &Group::default()));
        created
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    fn vni(&self) -> Vni {
        self.bench.state.network(&self.network).unwrap().vni
    }

    fn address_of(&self, task: &Task) -> IpAddr {
        task.addresses_in(&self.network).next().unwrap()
    }

    /// Whether the address leads to this task's node, and has its name.
    fn routes_to(&self, task: &Task) -> bool {
        let desired = network::common(&self.bench.state);
        let node = self.bench.state.node(task.node.as_ref().unwrap()).unwrap();
        let name = &desired.reverse_names[&(self.vni(), network::reverse_name(ip(FIXED)))];
        desired.endpoints.get(&(self.vni(), ip(FIXED))).copied() == node.underlay()
            && name.ends_with(task.id.as_str())
    }

    fn frontend(&self, address: &str) -> Option<Pool> {
        let frontend = Frontend::Vip {
            vni: self.vni(),
            address: ip(address),
        };
        network::common(&self.bench.state)
            .frontends
            .get(&frontend)
            .cloned()
    }

    /// The wanted task of `dns` that is not `old`.
    fn successor(&self, old: &Task) -> Task {
        let mut wanted = self.bench.wanted(&self.dns).into_iter();
        Task::clone(&wanted.find(|task| task.id != old.id).unwrap())
    }

    /// Checks that the successor of `old` gets the address, and starts only when `old` has ended.
    fn assert_stops_first(&mut self, old: &Task) {
        let new = self.successor(old);
        assert_eq!(self.address_of(&new), ip(FIXED));
        self.bench.report(&new, TaskState::Ready);
        assert!(!self.bench.task(&old.id).is_wanted());
        assert_eq!(self.bench.task(&new.id).desired, DesiredState::Ready);
        assert!(self.routes_to(old));
        self.bench.report(old, TaskState::Shutdown);
        assert_eq!(self.bench.task(&new.id).desired, DesiredState::Running);
        assert!(self.routes_to(&new));
    }
}

#[test]
fn task_has_the_fixed_address_and_the_name_of_its_service_leads_straight_to_it() {
    let scene = Scene::new();
    let task = scene.bench.serving(&scene.dns);
    assert_eq!(scene.address_of(&task), ip(FIXED));
    let names = network::common(&scene.bench.state).names;
    assert_eq!(names[&(scene.vni(), "dns".to_owned())], [ip(FIXED)].into());
    assert!(scene.routes_to(&task));
    assert_eq!(scene.frontend(FIXED), None);
}

#[test]
fn only_the_chosen_family_is_fixed() {
    let mut bench = Bench::with_nodes(1);
    let spec = dual_stack_spec("lan", &["172.30.0.0/24", "fd00:30::/64"]);
    let network = bench.write(|tx| control::create_network(tx, spec)).unwrap();
    let mut spec = on_network(service_spec("dns", 1), &network);
    fix(&mut spec.task, "fd00:30::53");
    let id = bench.create(spec);
    let addresses = Vec::from_iter(bench.wanted(&id)[0].addresses_in(&network));
    assert_eq!(addresses, [ip("172.30.0.3"), ip("fd00:30::53")]);
}

#[test]
fn update_and_drain_stop_first_whatever_their_order_says() {
    let mut scene = Scene::new();
    let old = scene.bench.serving(&scene.dns);
    let update = scene.bench.update(&scene.dns, |spec| {
        spec.task.force_update += 1;
        spec.update = Some(UpdateConfig {
            order: UpdateOrder::StartFirst,
            ..UpdateConfig::default()
        });
    });
    update.unwrap();
    assert!(
        scene.bench.task(&old.id).is_wanted(),
        "it serves while the image is pulled"
    );
    scene.assert_stops_first(&old);

    let mut scene = Scene::new();
    let old = scene.bench.serving(&scene.dns);
    scene.bench.update_node(0, |node| {
        node.labels
            .insert(DRAIN_ORDER.to_owned(), "start-first".to_owned());
        node.availability = Availability::Drain;
    });
    scene.assert_stops_first(&old);
}

#[test]
fn address_stays_with_the_replacement_when_a_lost_node_returns() {
    let mut scene = Scene::with(&[
        ("orch.endpoint.retired", "1m"),
        ("orch.endpoint.drain", "1m"),
    ]);
    let old = scene.bench.serving(&scene.dns);
    scene.bench.find(0, Finding::HostGone);
    scene.bench.run_for(1);
    let new = scene.bench.serving(&scene.dns);
    assert_ne!(new.node, old.node);
    assert!(scene.routes_to(&new));

    scene.bench.set_node(0, NodeState::Ready);
    assert!(scene.bench.task(&old.id).is_leaving());
    assert!(scene.routes_to(&new));
    assert_eq!(network::common(&scene.bench.state).draining, [].into());
    scene.bench.run_for(1);
    assert!(scene.bench.task(&old.id).status.state.is_terminal());
    assert_eq!(scene.frontend(FIXED), None, "it is not retired");
}

#[test]
fn started_service_waits_for_its_stopping_task_unless_that_is_on_a_lost_node() {
    let mut scene = Scene::new();
    let old = scene.bench.serving(&scene.dns);
    scene.bench.scale(&scene.dns, 0);
    scene.bench.scale(&scene.dns, 1);
    assert_eq!(
        scene.successor(&old).status.error,
        "waiting for the address 172.30.0.2 in network lan: the stopping task dns.1 on node n1 \
         has it"
    );
    scene.bench.find(0, Finding::HostGone);
    assert!(scene.routes_to(&scene.bench.serving(&scene.dns)));
}

#[test]
fn stopped_service_keeps_its_address_from_others() {
    let mut scene = Scene::new();
    scene.bench.scale(&scene.dns, 0);
    scene.bench.settle();
    let crowd = scene
        .bench
        .create(on_network(service_spec("crowd", 100), &scene.network));
    scene.bench.scale(&crowd, 253);
    scene.bench.step();
    let tasks = scene.bench.wanted(&crowd);
    let given = BTreeSet::from_iter(
        tasks
            .iter()
            .flat_map(|task| task.addresses_in(&scene.network)),
    );
    assert_eq!(given.len(), 251, "all but the gateway and two virtual IPs");
    assert!(!given.contains(&ip(FIXED)));
}

#[test]
fn address_of_a_sleeping_service_holds_connections_and_then_leads_to_its_task() {
    let mut scene = Scene::with(&[(AFTER, "1h")]);
    let mut enter = |phase| {
        scene
            .bench
            .change(|tx| control::begin_phase(tx, "dns", phase, None));
        scene.bench.settle();
        scene.frontend(FIXED).unwrap()
    };
    let asleep = enter(SleepPhase::Asleep);
    assert!(asleep.holds && asleep.backends.is_empty());
    let woken = enter(SleepPhase::Waking);
    let backends = Vec::from_iter(woken.backends.iter().map(|backend| backend.address));
    assert_eq!(backends, [ip(FIXED)]);
    assert!(
        woken.retired,
        "replies to the task's own connections must pass"
    );
}

#[test]
fn new_address_leads_to_the_old_task_until_that_is_replaced() {
    let mut scene = Scene::new();
    scene
        .bench
        .update(&scene.dns, |spec| fix(&mut spec.task, "172.30.0.254"))
        .unwrap();
    let backends = scene.frontend("172.30.0.254").unwrap().backends;
    assert_eq!(backends.first().unwrap().address, ip(FIXED));
    scene.bench.settle();
    assert_eq!(
        scene.address_of(&scene.bench.serving(&scene.dns)),
        ip("172.30.0.254")
    );
    assert_eq!(scene.frontend("172.30.0.254"), None);
    assert_eq!(scene.refusal(scene.spec("next", FIXED)), "");
}

#[test]
fn address_that_another_holder_keeps_is_refused_by_name() {
    let mut scene = Scene::new();
    let web = scene
        .bench
        .create(on_network(service_spec("web", 1), &scene.network));
    scene.bench.settle();
    let (node, request) = (
        scene.bench.node(1),
        AttachRequest {
            endpoint: "e".to_owned(),
            network: scene.network.clone(),
            address: None,
            family: Family::V4,
        },
    );
    scene
        .bench
        .write(|tx| control::attach(tx, &node, request))
        .unwrap();
    for (address, reason) in [
        ("172.30.0.0", "does not belong to network lan"),
        ("172.30.0.1", "is the gateway"),
        (FIXED, "service dns has it"),
        ("172.30.0.3", "it is the virtual IP of service web"),
        ("172.30.0.4", "task web.1 has it"),
        ("172.30.0.5", "a container on node n2 has it"),
        ("172.31.0.9", "choose a host address in 172.30.0.0/24"),
    ] {
        let refusal = scene.refusal(scene.spec("new", address));
        assert!(refusal.contains(reason), "{address}: {refusal}");
    }
    // A service can keep what its own task has.
    scene
        .bench
        .update(&web, |spec| fix(&mut spec.task, "172.30.0.4"))
        .unwrap();
    scene.bench.settle();
    assert_eq!(
        scene.address_of(&scene.bench.serving(&web)),
        ip("172.30.0.4")
    );
}

#[test]
fn service_that_would_run_two_tasks_cannot_have_an_address() {
    type Edit = fn(&mut ServiceSpec);
    let mut scene = Scene::new();
    let changes: [(Edit, &str); 5] = [
        (
            |spec| spec.mode = ServiceMode::Replicated { replicas: 2 },
            "more than one replica",
        ),
        (|spec| spec.mode = ServiceMode::Global, "a global service"),
        (
            |spec| {
                drop(
                    spec.labels
                        .insert("orch.update.canary".into(), "10%".into()),
                )
            },
            "a canary",
        ),
        (
            |spec| spec.networks = std::mem::take(&mut spec.task.networks),
            "the task's networks",
        ),
        (
            |spec| {
                drop(
                    spec.task.networks[0]
                        .driver_options
                        .insert(IPV4.into(), "::1".into()),
                )
            },
            "is not an IPv4 address",
        ),
    ];
    for (change, reason) in changes {
        let mut spec = scene.spec("new", "172.30.0.9");
        change(&mut spec);
        let refusal = scene.refusal(spec);
        assert!(refusal.contains(reason), "{refusal}");
    }
    let rebalanced = scene
        .bench
        .write(|tx| control::rebalance(tx, &[scene.dns.clone()]));
    assert!(
        rebalanced
            .unwrap_err()
            .to_string()
            .contains("a fixed address")
    );
}

#[test]
fn auxiliary_addresses_are_never_given_and_reserved_ones_last() {
    let mut bench = Bench::with_nodes(1);
    let mut spec = network_spec("lan", Some("172.30.0.0/29"));
    spec.ipam[0]
        .auxiliary
        .insert("router".to_owned(), ip("172.30.0.3"));
    spec.labels
        .insert(RESERVED.to_owned(), "172.30.0.2".to_owned());
    let id = bench.write(|tx| control::create_network(tx, spec)).unwrap();
    let mut network = Arc::unwrap_or_clone(Arc::clone(bench.state.network(&id).unwrap()));
    let mut book = AddressBook::of(&bench.state);
    let given = std::iter::from_fn(|| book.take_next(&mut network, Family::V4).ok());
    let expected = [4, 5, 6, 2].map(|host| IpAddr::from([172, 30, 0, host]));
    assert_eq!(
        Vec::from_iter(given.map(|address| address.addr())),
        expected
    );
}

#[test]
fn stopping_task_keeps_its_address_on_its_node_until_the_engine_has_released_it() {
    let mut scene = Scene::new();
    for index in [1, 2] {
        scene
            .bench
            .update_node(index, |node| node.availability = Availability::Pause);
    }
    let old = scene.bench.serving(&scene.dns);
    scene
        .bench
        .update(&scene.dns, |spec| spec.task.force_update += 1)
        .unwrap();
    scene.bench.report(&scene.successor(&old), TaskState::Ready);
    let old = scene.bench.task(&old.id);
    let container = Container {
        id: "c".to_owned(),
        hostname: String::new(),
        stop_signal: None,
        writes_to_volume: false,
        state: ContainerState::Running {
            pid: 7,
            health: Health::Unchecked,
        },
    };
    assert_eq!(old.desired, DesiredState::Shutdown);
    assert_eq!(ended_early(&old, &old.status, &container, 0), None);

    // The replacement must not lift the fence of a task that was silenced.
    let fences = |bench: &Bench| {
        let assignment = dispatch::assignment(&bench.state, &bench.node(0)).unwrap();
        Vec::from_iter(assignment.fences(&Renewal::default()).into_values())
    };
    assert_eq!(fences(&scene.bench), []);
    scene.bench.report(&old, TaskState::Shutdown);
    assert_eq!(fences(&scene.bench), [Fence::Lifted]);
}
