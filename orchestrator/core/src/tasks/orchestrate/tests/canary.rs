//! Tests of canary updates.

use std::collections::BTreeSet;

use super::*;
use crate::control::ControlError;
use crate::monitoring::health::{Condition, Health};
use crate::networking::network::{self, Protocol};
use crate::objects::options::policy::{FROM, MODE, TO};
use crate::objects::options::update::{CANARY, PROGRESS_DEADLINE};
use crate::objects::service::EndpointMode;
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::{on_network, with_labels};

fn web(replicas: u64) -> ServiceSpec {
    let mut spec = with_labels(service_spec("web", replicas), &[(CANARY, "10%")]);
    spec.endpoint.ports.push(PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: Some(8080),
        mode: PublishMode::Ingress,
    });
    spec
}

/// A service of version 1 on three nodes.
struct Rollout {
    bench: Bench,
    id: ServiceId,
}

impl Rollout {
    /// With an update to version 2 that has had a minute.
    fn held(spec: ServiceSpec) -> Self {
        let (bench, id) = Bench::running(spec);
        let mut rollout = Self { bench, id };
        rollout.deploy(2);
        rollout
    }

    fn update(&mut self, change: impl FnOnce(&mut ServiceSpec)) {
        self.bench.advance(SECOND);
        self.bench.update(&self.id, change).unwrap();
        self.wait();
    }

    fn deploy(&mut self, version: u8) {
        self.update(|spec| spec.task.container.image = format!("image:{version}"));
    }

    fn wait(&mut self) {
        self.bench.settle();
        self.bench.run_for(60);
    }

    fn promote(&mut self) -> Result<(), ControlError> {
        let version = self.bench.service(&self.id).meta.version;
        self.bench
            .write(|tx| control::promote_service(tx, &self.id, version))?;
        self.bench.step();
        Ok(())
    }

    fn roll_back(&mut self) {
        let version = self.bench.service(&self.id).meta.version;
        self.bench
            .change(|tx| control::rollback_service(tx, &self.id, version).unwrap());
        self.wait();
    }

    /// The versions of the serving tasks, with a star for the canary.
    fn versions(&self) -> String {
        let tasks = self.bench.wanted(&self.id);
        let version = |task: &Arc<Task>| {
            task.spec.container.image.replace("image:", "") + if task.is_canary { "*" } else { "" }
        };
        let mut versions: Vec<_> = tasks
            .iter()
            .filter(|t| t.is_serving())
            .map(version)
            .collect();
        versions.sort();
        versions.join(" ")
    }

    fn find(&self, which: impl Fn(&Task) -> bool) -> Arc<Task> {
        self.bench
            .wanted(&self.id)
            .into_iter()
            .find(|task| which(task))
            .unwrap()
    }

    fn canary(&self) -> Arc<Task> {
        self.find(|task| task.is_canary)
    }

    fn state(&self) -> UpdateState {
        update_state(&self.bench, &self.id).unwrap()
    }

    /// Asserts the canary's share at the virtual IP and at the published port.
    #[track_caller]
    fn assert_share(&self, percent: Option<u8>) {
        let pools = network::common(&self.bench.state).frontends;
        assert!(pools.len() >= 2);
        for pool in pools.values() {
            let found = pool
                .canary
                .as_ref()
                .map(|of| (of.percent, of.backends.len()));
            assert_eq!(found, percent.map(|percent| (percent, 1)));
        }
    }
}

#[test]
fn update_is_held_at_its_canary_past_the_progress_deadline_until_it_is_promoted() {
    for mode in [ServiceMode::Replicated { replicas: 3 }, ServiceMode::Global] {
        let spec = with_labels(
            ServiceSpec { mode, ..web(3) },
            &[(PROGRESS_DEADLINE, "10s")],
        );
        let mut web = Rollout::held(spec);
        assert_eq!(
            (&*web.versions(), web.state()),
            ("1 1 1 2*", UpdateState::Paused)
        );
        web.assert_share(Some(10));
        let health = Health::of(&web.bench.state, &web.bench.service(&web.id));
        assert_eq!(health.condition, Condition::Updating);
        let canary = web.canary();
        web.update(|spec| drop(spec.labels.insert(CANARY.into(), "50%".into())));
        web.assert_share(Some(50));
        web.promote().unwrap();
        web.assert_share(None);
        web.wait();
        assert_eq!(
            (&*web.versions(), web.state()),
            ("2 2 2", UpdateState::Completed)
        );
        assert!(web.bench.task(&canary.id).is_serving());
        web.roll_back();
        assert_eq!(web.versions(), "1 1 1");
    }
}

#[test]
fn single_replica_is_promoted_without_a_gap() {
    let mut web = Rollout::held(web(1));
    web.promote().unwrap();
    assert_eq!(web.versions(), "2");
    assert!(web.promote().unwrap_err().to_string().contains("no canary"));
}

#[test]
fn restarts_and_scaling_during_the_hold_use_the_stable_spec() {
    let mut web = Rollout::held(web(2));
    let beside = web.find(|task| !task.is_canary && task.slot() == web.canary().slot());
    web.bench.report(&beside, TaskState::Failed);
    web.wait();
    assert_eq!(web.versions(), "1 1 2*");
    for (replicas, versions) in [(4, "1 1 1 1 2*"), (1, "1 2*"), (0, ""), (3, "1 1 1 2*")] {
        web.update(|spec| spec.mode = ServiceMode::Replicated { replicas });
        assert_eq!(
            (&*web.versions(), web.state()),
            (versions, UpdateState::Paused)
        );
    }
    let mut stable = web.bench.wanted(&web.id);
    stable.retain(|task| !task.is_canary);
    web.roll_back();
    assert_eq!(web.bench.wanted(&web.id), stable);
}

#[test]
fn canary_that_ends_rolls_back_and_does_not_decide_about_restarts_of_its_slot() {
    for end in [TaskState::Failed, TaskState::Complete] {
        let mut spec = web(1);
        spec.task.restart = Some(RestartPolicy {
            condition: RestartCondition::OnFailure,
            delay: None,
            max_attempts: 0,
            window: None,
        });
        let mut web = Rollout::held(spec);
        let canary = web.canary();
        web.bench.report(&canary, end);
        assert_eq!(web.state(), UpdateState::RollbackCompleted);
        assert!(
            web.promote()
                .unwrap_err()
                .to_string()
                .contains(canary.id.as_str())
        );
        web.bench.report(&web.find(|_| true), TaskState::Failed);
        web.wait();
        assert_eq!(web.versions(), "1");
        assert!(web.bench.state.task(&canary.id).is_some());
        web.deploy(3);
        assert!(web.bench.state.task(&canary.id).is_none());
    }
}

#[test]
fn canary_without_room_displaces_no_task_and_fails_at_the_progress_deadline() {
    let mut spec = with_labels(web(3), &[(PROGRESS_DEADLINE, "90s")]);
    spec.task.placement.max_replicas = 1;
    let mut web = Rollout::held(spec);
    assert_eq!(
        (&*web.versions(), web.state()),
        ("1 1 1", UpdateState::Updating)
    );
    assert!(
        web.promote()
            .unwrap_err()
            .to_string()
            .contains("not running")
    );
    web.wait();
    assert_eq!(
        (&*web.versions(), web.state()),
        ("1 1 1", UpdateState::RollbackCompleted)
    );
}

#[test]
fn canary_of_a_lost_or_drained_node_starts_elsewhere() {
    for mode in [ServiceMode::Replicated { replicas: 3 }, ServiceMode::Global] {
        let mut web = Rollout::held(ServiceSpec { mode, ..web(3) });
        for is_lost in [true, false] {
            let node = web.canary().node.clone();
            let index = (0..3)
                .find(|index| Some(web.bench.node(*index)) == node)
                .unwrap();
            match is_lost {
                true => web.bench.set_node(index, NodeState::Down),
                false => web
                    .bench
                    .update_node(index, |of| of.availability = Availability::Drain),
            }
            web.wait();
            assert_ne!(web.canary().node, node);
            assert!(web.versions().ends_with("1 2*"), "{}", web.versions());
        }
    }
}

#[test]
fn further_updates_replace_abort_or_promote_the_canary() {
    let mut web = Rollout::held(web(2));
    web.deploy(3);
    assert_eq!(web.versions(), "1 1 3*");
    web.deploy(1);
    assert_eq!(web.versions(), "1 1");
    web.deploy(4);
    web.deploy(5);
    web.update(|spec| spec.labels.clear());
    assert_eq!(web.versions(), "5 5");
    web.roll_back();
    assert_eq!(web.versions(), "1 1");
}

#[test]
fn spec_of_a_failed_update_does_not_become_the_stable_one() {
    let mut web = Rollout::held(web(3));
    web.promote().unwrap();
    web.bench
        .report(&web.find(|task| !task.is_serving()), TaskState::Rejected);
    assert_eq!(web.state(), UpdateState::Paused);
    web.deploy(3);
    web.bench.report(&web.canary(), TaskState::Failed);
    web.wait();
    assert_eq!(web.versions(), "1 1 1");
}

#[test]
fn service_without_tasks_is_updated_without_a_canary() {
    let mut web = Rollout::held(web(0));
    web.update(|spec| spec.mode = ServiceMode::Replicated { replicas: 2 });
    assert_eq!(web.versions(), "2 2");
}

#[test]
fn canary_is_refused_where_two_versions_cannot_run_side_by_side() {
    let (mut bench, id) = Bench::running(web(1));
    let (mut host_port, mut other_port, mut job) = (web(1), web(1), web(1));
    host_port.endpoint.ports[0].mode = PublishMode::Host;
    other_port.endpoint.ports[0].target = 81;
    job.mode = ServiceMode::GlobalJob;
    for (mut new, cause) in [
        (with_volume(web(1), "data"), "writable volume"),
        (host_port, "host-mode ports"),
        (job, "a job"),
        (other_port, "change the published ports"),
        (
            on_network(web(1), &bench.network("net", None)),
            "change the networks",
        ),
    ] {
        new.task.force_update = 1;
        let error = bench.update(&id, |spec| *spec = new).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[test]
fn clients_that_bypass_the_virtual_ip_cause_a_warning() {
    let state = Bench::with_nodes(1).state;
    let warning = |spec: &ServiceSpec| control::spec_warnings(&state, spec).concat();
    let spec = with_labels(web(1), &[("traefik.enable", "true")]);
    assert!(warning(&spec).starts_with("Traefik bypasses"));
    let mut spec = with_labels(spec, &[("traefik.swarm.lbswarm", "true")]);
    assert_eq!(warning(&spec), "");
    spec.endpoint.mode = EndpointMode::DnsRoundRobin;
    assert!(warning(&spec).starts_with("DNS round robin bypasses"));
}

#[test]
fn canary_is_refused_if_its_labels_would_cut_the_stable_tasks_off() {
    const PORT: &str = "traefik.http.services.web.loadBalancer.server.port";
    const HOSTS: &str = "orch.http.80.hosts";
    const ADDRESS: &str = "orch.endpoint.publish.80/tcp.address";
    let mut stable = with_labels(web(1), &[(TO, "db1 6379"), (PORT, "80"), (HOSTS, "a.test")]);
    stable.task.container.dns.nameservers = vec![[192, 0, 2, 53].into()];
    let (mut bench, id) = Bench::running(stable.clone());
    let with = |key, value| with_labels(stable.clone(), &[(key, value)]);
    let mut other_dns = stable.clone();
    other_dns.task.container.dns.nameservers.clear();
    for (mut new, cause) in [
        (with(TO, "db2 6379"), "restrict the network policy"),
        (with(FROM, "proxy"), "restrict the network policy"),
        (with(PORT, "81"), "Traefik port"),
        (with(ADDRESS, "192.0.2.1"), "published ports"),
        (with("orch.http.80.protocol", "h2c"), "routes"),
        (
            with_labels(with(HOSTS, "b.test"), &[("orch.http.81.hosts", "a.test")]),
            "routes",
        ),
        (
            with(TO, "db1 6379/udp 6380-6381"),
            "restrict the network policy",
        ),
        (other_dns, "DNS servers"),
    ] {
        new.task.force_update = 1;
        let error = bench.update(&id, |spec| *spec = new).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    let mut audited = with_labels(with(TO, "none"), &[(MODE, "audit")]);
    audited.task.force_update = 1;
    bench.update(&id, |spec| *spec = audited).unwrap();
}

#[test]
fn canary_cannot_take_requests_by_another_location_or_in_two_steps() {
    const HOSTS: &str = "orch.http.80.hosts";
    let route = |hosts: &'static str| {
        move |spec: &mut ServiceSpec| {
            drop(
                spec.labels
                    .insert("orch.http.81.hosts".into(), hosts.into()),
            )
        }
    };
    let mut web = Rollout::held(with_labels(web(1), &[(HOSTS, "a.test/api, *.b.test")]));
    for hosts in ["a.test/api/v2", "www.b.test"] {
        assert!(web.bench.update(&web.id, route(hosts)).is_err(), "{hosts}");
    }
    web.update(route("a.test/apis, c.test"));
    web.update(|spec| drop(spec.labels.remove(HOSTS)));
    assert!(web.bench.update(&web.id, route("a.test/api")).is_err());
}

#[test]
fn policy_is_widened_for_the_canary_and_restricted_after_its_promotion() {
    let allow = |rules: &'static str| {
        move |spec: &mut ServiceSpec| drop(spec.labels.insert(TO.into(), rules.into()))
    };
    let mut web = Rollout::held(with_labels(web(2), &[(TO, "db1 80")]));
    web.update(allow("db1 80-81"));
    web.update(allow("db1, db3"));
    web.update(allow("db1, db2"));
    assert!(web.bench.update(&web.id, allow("db2")).is_err());
    web.promote().unwrap();
    web.wait();
    web.update(allow("db2"));
    assert_eq!(web.versions(), "2 2");
}

#[test]
fn removing_the_label_promotes_unless_the_tasks_change_too() {
    let web = Rollout::held(web(1));
    let service = web.bench.service(&web.id);
    let promotes = |spec: &ServiceSpec| control::promotes_canary(&web.bench.state, &service, spec);
    let mut spec = service.spec.clone();
    assert!(!promotes(&spec));
    spec.labels.clear();
    assert!(promotes(&spec));
    spec.task.container.image = "image:1".to_owned();
    assert!(!promotes(&spec));
}

#[test]
fn ejected_port_fails_the_canary_unless_all_stable_tasks_refuse_it_too() {
    let ejected = BTreeSet::from([23, 80]);
    let stable = [ejected.clone(), [23].into()];
    assert_eq!(
        control::failing_canary_ports(&ejected, &stable),
        [80].into()
    );
    assert_eq!(control::failing_canary_ports(&ejected, &[]), ejected);
}
