//! Tests of services whose clients follow the primary.

use std::sync::Arc;

use super::*;
use crate::cluster::dispatch::TaskReport;
use crate::monitoring::problems::{self, Kind};
use crate::networking::network::{CommonNetwork, common};
use crate::objects::Check;
use crate::objects::options::primary::{PRIMARY, PrimaryAnswer};
use crate::objects::service::{ServiceMode, UpdateConfig};
use crate::objects::task::TaskStatus;
use crate::store::State;
use crate::testing::fixture::with_labels;

/// Three tasks, each on the node with its index.
struct Scene {
    bench: Bench,
    network: NetworkId,
    id: ServiceId,
    tasks: Vec<Arc<Task>>,
    followed: (State, CommonNetwork),
}

fn spec() -> ServiceSpec {
    with_labels(service_spec("db", 3), &[(PRIMARY, "http://:8008/primary")])
}

impl Scene {
    fn new(mode: EndpointMode) -> Self {
        let mut bench = Bench::with_nodes(3);
        let network = bench.network("data", None);
        let mut spec = on_network(spec(), &network);
        spec.endpoint.mode = mode;
        let id = bench.create(spec);
        bench.settle();
        let mut tasks = bench.tasks(&id);
        tasks.sort_by_key(|task| (0..3).position(|index| task.node == Some(bench.node(index))));
        Self {
            bench,
            network,
            id,
            tasks,
            followed: Default::default(),
        }
    }

    fn report(&mut self, index: usize, change: impl FnOnce(&mut TaskStatus)) {
        let Task {
            id,
            mut status,
            node,
            ..
        } = self.bench.task(&self.tasks[index].id);
        change(&mut status);
        self.bench
            .change(|tx| control::report_tasks(tx, &node.unwrap(), &[TaskReport { id, status }]));
        self.bench.step();
    }

    fn answer(&mut self, index: usize, code: u16) {
        self.report(index, |status| {
            status.primary_answer = Some(PrimaryAnswer::of_status(code))
        });
    }

    fn addresses(&self, indexes: &[usize]) -> BTreeSet<IpAddr> {
        indexes
            .iter()
            .flat_map(|index| self.tasks[*index].addresses_in(&self.network))
            .collect()
    }

    fn resolve(&self, name: &str) -> BTreeSet<IpAddr> {
        at(&self.bench, 0).names[&(vni(&self.bench, &self.network), name.to_owned())].clone()
    }

    /// Checks the backends of all frontends, the tasks whose connections end, and the problem.
    #[track_caller]
    fn expect(&mut self, chosen: &[usize], standbys: &[usize], problem: Option<Kind>) {
        let (state, (before, followed)) = (&self.bench.state, &mut self.followed);
        followed.follow(&std::mem::replace(before, state.clone()), state);
        let desired = common(state);
        assert_eq!(**followed.desired(), desired);
        assert!(!desired.frontends.is_empty());
        for frontend in desired.frontends.keys() {
            assert_eq!(backends(&desired, *frontend), Some(self.addresses(chosen)));
        }
        let reset = desired.standbys.iter().map(|(_, address)| *address);
        assert_eq!(BTreeSet::from_iter(reset), self.addresses(standbys));
        let found = problems::of_service(state, &self.bench.service(&self.id), self.bench.now);
        let mut kinds = found.iter().map(|problem| problem.key.kind);
        assert_eq!(
            kinds.find(|kind| matches!(kind, Kind::NoPrimary | Kind::SeveralPrimaries)),
            problem
        );
    }
}

#[test]
fn clients_go_only_to_the_task_that_became_primary_last() {
    let mut scene = Scene::new(EndpointMode::Vip);
    publish(&mut scene.bench, &scene.id, PublishMode::Ingress);
    scene.expect(&[], &[0, 1, 2], Some(Kind::NoPrimary));
    scene.answer(0, 200);
    scene.expect(&[0], &[1, 2], None);
    assert_eq!(scene.resolve("tasks.db"), scene.addresses(&[0, 1, 2]));
    scene.answer(1, 200);
    scene.report(0, |status| status.message = "the same claim".to_owned());
    scene.expect(&[1], &[0, 2], Some(Kind::SeveralPrimaries));
    scene.answer(1, 503);
    scene.expect(&[0], &[1, 2], None);
}

#[test]
fn primary_on_a_silent_node_keeps_its_clients_only_until_another_one_claims_them() {
    let mut scene = Scene::new(EndpointMode::Vip);
    scene.answer(1, 200);
    scene.bench.set_node(1, NodeState::Unreachable);
    scene.expect(&[1], &[0, 2], Some(Kind::NoPrimary));
    scene.answer(2, 200);
    scene.expect(&[2], &[0, 1], None);
    scene.answer(2, 503);
    scene.expect(&[], &[0, 2], Some(Kind::NoPrimary));
    scene.answer(2, 200);
    scene.bench.set_node(1, NodeState::Ready);
    scene.expect(&[2], &[0, 1], Some(Kind::SeveralPrimaries));
}

#[test]
fn primary_that_has_outlasted_a_later_claim_keeps_its_clients_on_a_silent_node() {
    let mut scene = Scene::new(EndpointMode::Vip);
    scene.answer(1, 200);
    scene.answer(2, 200);
    scene.answer(2, 503);
    scene.bench.set_node(1, NodeState::Unreachable);
    scene.expect(&[1], &[0, 2], Some(Kind::NoPrimary));
}

#[test]
fn health_never_sends_clients_to_a_standby() {
    let mut scene = Scene::new(EndpointMode::Vip);
    scene.answer(0, 200);
    for index in 0..3 {
        scene.report(index, |status| {
            let container = status.container.get_or_insert_default();
            (container.is_away, container.check) = (true, Some(Check::Unhealthy));
        });
        scene.expect(&[0], &[1, 2], None);
    }
    scene.answer(0, 503);
    scene.expect(&[], &[0, 1, 2], Some(Kind::NoPrimary));
}

#[test]
fn scaling_down_spares_the_primary_and_its_name_and_retired_addresses_lead_to_it() {
    for (primary, others) in [(0, [1, 2]), (2, [0, 1])] {
        let mut scene = Scene::new(EndpointMode::DnsRoundRobin);
        assert_eq!(scene.resolve("db"), BTreeSet::new());
        scene.answer(primary, 200);
        scene.bench.scale(&scene.id, 2);
        scene.expect(&[primary], &others, None);
        assert_eq!(scene.resolve("db"), scene.addresses(&[primary]));
        scene.bench.scale(&scene.id, 0);
        scene.expect(&[], &others, None);
    }
}

#[test]
fn update_replaces_the_primary_after_all_standbys_are_back() {
    for (primary, parallelism) in [(0, 1), (1, 2), (0, 0), (2, 3)] {
        let mut scene = Scene::new(EndpointMode::Vip);
        scene.answer(primary, 200);
        let (bench, id) = (&mut scene.bench, &scene.id);
        let delay = std::time::Duration::from_secs(5);
        let update = |spec: &mut ServiceSpec| {
            spec.task.force_update += 1;
            spec.update = Some(UpdateConfig {
                parallelism,
                delay,
                ..UpdateConfig::default()
            });
        };
        bench.update(id, update).unwrap();
        bench.run_for(60);
        let (last, others): (Vec<_>, Vec<_>) = bench
            .wanted(id)
            .into_iter()
            .partition(|task| task.slot() == scene.tasks[primary].slot());
        for standby in others {
            assert_eq!(standby.spec.force_update, 1);
            assert!(standby.running_since.unwrap() + delay <= last[0].meta.created_at);
        }
    }
}

#[test]
fn primary_check_is_refused_where_clients_cannot_follow_it() {
    let mut job = spec();
    job.mode = ServiceMode::GlobalJob;
    let canary = with_labels(spec(), &[("orch.update.canary", "10%")]);
    for spec in [job, canary, on_network(spec(), &NetworkId::HOST)] {
        let error = crate::validate::service_spec(&spec).unwrap_err();
        assert!(error.to_string().contains(PRIMARY), "{error}");
    }
}
