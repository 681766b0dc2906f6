//! Tests of moved tags and registry outages.

use std::time::Duration;

use super::*;
use crate::base::ids::{ServiceId, TaskId};
use crate::cluster::dispatch::assignment;
use crate::control::rollback_service;
use crate::objects::PullPolicy;
use crate::objects::service::{ServiceMode, UpdateConfig, UpdateOrder};
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::{Bench, service_spec, with_labels};

struct Deployed {
    bench: Bench,
    id: ServiceId,
}

/// Does what the API does. `registry` is the tag's digest, or `None` in an outage.
fn resolve(
    state: &State,
    service: Option<&Service>,
    spec: &mut ServiceSpec,
    registry: Option<&str>,
) -> Option<String> {
    let manifest = registry.map(|digest| Manifest {
        digest: digest.to_owned(),
        platforms: Vec::new(),
    });
    let answer = manifest.ok_or("connection refused".to_owned());
    TagLookup::of(state, service, spec, false)?.apply(service, spec, answer)
}

impl Deployed {
    fn new(image: &str) -> Self {
        Self::on(Bench::with_nodes(1), named(image))
    }

    fn on(mut bench: Bench, mut spec: ServiceSpec) -> Self {
        assert_eq!(resolve(&bench.state, None, &mut spec, Some("d1")), None);
        let id = bench.create(spec);
        bench.simulate_nodes();
        Self { bench, id }
    }

    /// Posts the spec as a client reads it, with a change. Returns the warning.
    fn update(&mut self, registry: Option<&str>, change: fn(&mut ServiceSpec)) -> String {
        let service = self.bench.service(&self.id);
        let mut spec = service.spec.clone();
        spec.task.container.image_digest = None;
        change(&mut spec);
        let warning = resolve(&self.bench.state, Some(&service), &mut spec, registry);
        self.bench.update(&self.id, |old| *old = spec).unwrap();
        self.bench.simulate_nodes();
        warning.unwrap_or_default()
    }

    fn task(&self) -> TaskId {
        self.bench.wanted(&self.id)[0].id.clone()
    }

    /// The image as clients read it, and as nodes pull it.
    fn images(&self) -> [String; 2] {
        let container = self.bench.service(&self.id).spec.task.container;
        [container.image.clone(), container.pinned_image()]
    }
}

fn named(image: &str) -> ServiceSpec {
    let mut spec = service_spec("web", 1);
    spec.task.container.image = image.to_owned();
    spec
}

fn force(spec: &mut ServiceSpec) {
    spec.task.force_update += 1;
}

fn bare_tag(spec: &mut ServiceSpec) {
    spec.task.container.image = "app:1".to_owned();
}

#[test]
fn update_that_replaces_tasks_follows_the_tag_and_a_rollback_returns() {
    let env = |spec: &mut ServiceSpec| spec.task.container.env.push("A=1".to_owned());
    let moves = |spec: &mut ServiceSpec| {
        spec.task.placement.constraints = vec!["node.labels.a==b".to_owned()].into();
    };
    for change in [force, env, moves] {
        let mut web = Deployed::new("app:1");
        assert_eq!(web.update(Some("d2"), change), "");
        assert_eq!(web.images(), ["app:1", "app:1@d2"]);
        let version = web.bench.service(&web.id).meta.version;
        let rollback = web.bench.write(|tx| rollback_service(tx, &web.id, version));
        rollback.unwrap();
        assert_eq!(web.images(), ["app:1", "app:1@d1"]);
    }
}

#[test]
fn update_that_keeps_tasks_keeps_the_digest_and_warns_about_a_moved_tag() {
    let mut web = Deployed::new("app:1");
    let task = web.task();
    assert_eq!(web.update(Some("d1"), |_| ()), "");
    assert_eq!(web.update(None, |_| ()), "");
    assert!(web.update(Some("d2"), |_| ()).contains("--force web"));
    web.update(Some("d2"), |spec| {
        spec.task.placement.constraints = vec!["node.labels.a!=b".to_owned()].into();
    });
    web.update(Some("d2"), |spec| {
        spec.mode = ServiceMode::Replicated { replicas: 2 };
    });
    assert!(web.bench.task(&task).is_serving());
    assert_eq!(web.images(), ["app:1", "app:1@d1"]);
}

#[test]
fn dropping_the_digest_from_the_name_replaces_tasks_only_if_the_tag_has_moved() {
    for (registry, pinned) in [
        (Some("d1"), "app:1@d1"),
        (None, "app:1@d1"),
        (Some("d2"), "app:1@d2"),
    ] {
        let mut web = Deployed::new("app:1@d1");
        let task = web.task();
        let warning = web.update(registry, bare_tag);
        assert_eq!(warning.contains("keeps d1"), registry.is_none());
        assert_eq!(web.images(), ["app:1", pinned]);
        assert_eq!(web.task() != task, registry == Some("d2"));
    }
}

#[test]
fn outage_keeps_only_a_digest_of_the_same_tag() {
    let mut web = Deployed::new("app:1");
    assert!(web.update(None, force).contains("connection refused"));
    web.update(None, |spec| spec.task.container.image = "app:2".to_owned());
    assert_eq!(web.images(), ["app:2", "app:2"]);
    web.update(None, bare_tag);
    assert_eq!(web.images(), ["app:1", "app:1@d1"]);
}

#[test]
fn jobs_follow_their_tag_at_each_update_and_those_of_swarm_cronjob_at_each_run() {
    let add_on = [("swarm.cronjob.schedule", "@daily")];
    for (labels, pinned) in [(&add_on[..0], "app:1@d2"), (&add_on[..], "app:1")] {
        let mut spec = with_labels(named("app:1"), labels);
        spec.mode = ServiceMode::GlobalJob;
        let mut job = Deployed::on(Bench::with_nodes(1), spec);
        job.update(Some("d2"), |_| ());
        assert_eq!(job.images(), ["app:1", pinned]);
    }
}

fn policies(bench: &Bench) -> Vec<PullPolicy> {
    let assigned = assignment(&bench.state, &bench.node(0)).unwrap();
    assigned.pull_policies.into_values().collect()
}

#[test]
fn paused_update_accepts_an_old_image_only_once_the_slot_is_down() {
    let Deployed { mut bench, id } = Deployed::new("app:1");
    let old = bench.wanted(&id).remove(0);
    let start_first = |spec: &mut ServiceSpec| {
        force(spec);
        spec.update.get_or_insert_with(UpdateConfig::default).order = UpdateOrder::StartFirst;
    };
    bench.update(&id, start_first).unwrap();
    let new = bench.wanted(&id).into_iter().find(|task| task.id != old.id);
    bench.report(&new.unwrap(), TaskState::Rejected);
    bench.step();
    let unprepared = bench.wanted(&id).len() - 1;
    assert_eq!(policies(&bench), vec![PullPolicy::Update; unprepared]);
    bench.report(&old, TaskState::Failed);
    bench.step();
    assert_eq!(bench.wanted(&id)[0].status.state, TaskState::Assigned);
    assert_eq!(policies(&bench), []);
}

#[test]
fn first_tasks_and_updates_refresh_a_tag_but_restarts_do_not() {
    let mut bench = Bench::with_nodes(1);
    let id = bench.create(named("app:1"));
    assert_eq!(policies(&bench), [PullPolicy::Refresh]);
    bench.simulate_nodes();
    bench.report(&bench.wanted(&id)[0], TaskState::Failed);
    bench.step();
    assert_eq!(bench.wanted(&id)[0].status.state, TaskState::Assigned);
    assert_eq!(policies(&bench), []);
    bench.advance(Duration::from_secs(10));
    bench.simulate_nodes();
    bench.update(&id, force).unwrap();
    assert_eq!(policies(&bench), [PullPolicy::Update]);
}
