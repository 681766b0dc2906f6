//! Deployments that meet a running job, and the last look of `up --wait`.

use orch_project::plan::StepState;

use super::history::{deploy, pass_monitoring, web};
use super::*;
use crate::cluster::dispatch::probes::survey;
use crate::monitoring::problems::{self, Kind};
use crate::networking::network::Protocol;
use crate::objects::ServiceSpec;
use crate::objects::service::{PortConfig, PublishMode};
use crate::objects::task::{RestartCondition, RestartPolicy};
use crate::tasks::task_state::TaskState;
use crate::usage::Reports;

fn migration(world: &World, image: &str) -> ServiceSpec {
    let mut job = world.spec("migrate", 1);
    job.task.container.image = image.to_owned();
    job.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    job
}

/// `up` of a migration with this image, and of a new `web` that waits for it.
fn migrating(world: &World, image: &str) -> Submission {
    let specs = vec![migration(world, image), web(world, "web:2")];
    world.deployment(Deployment::default(), specs, graph(&[("web", "migrate")]))
}

#[test]
fn up_waits_for_a_running_job_that_it_would_replace() {
    for (first, expected) in [(BROKEN, names(&["migrate"])), ("quick:1", Names::new())] {
        let mut world = World::new();
        finish(&mut world, |world| migrating(world, first));
        let tried = migrating(&world, "next:1").dry_run(&world.bench.state, world.bench.now);
        assert_eq!(tried.unwrap().awaited_jobs, expected);
    }
}

#[test]
fn old_version_is_surveyed_before_a_migration_can_break_it() {
    let routed = |spec| with_labels(spec, &[("orch.http.80.hosts", "shop.test")]);
    let mut world = World::new();
    deploy(&mut world, |world| vec![routed(web(world, "web:1"))]);
    let is_surveyed = |world: &World| {
        let task = world.bench.serving(&world.service("web").unwrap().id);
        survey(&world.bench.state, &task).is_some()
    };
    assert!(!is_surveyed(&world));
    finish(&mut world, |world| migrating(world, BROKEN));
    assert!(is_surveyed(&world));
}

#[test]
fn deployment_that_is_canceled_after_its_job_began_is_a_problem_until_the_next() {
    let is_unfinished = |world: &World| {
        let all = problems::all(&world.bench.state, &Reports::default(), world.bench.now);
        all.iter()
            .any(|it| it.key.kind == Kind::DeploymentUnfinished)
    };
    let mut world = World::new();
    deploy(&mut world, |world| vec![web(world, "web:1")]);
    let id = finish(&mut world, |world| migrating(world, BROKEN));
    assert!(!is_unfinished(&world));
    world.cancel(&id);
    pass_monitoring(&mut world);
    let tasks = world.bench.wanted(&world.service("migrate").unwrap().id);
    world.bench.report(&tasks[0], TaskState::Complete);
    assert!(is_unfinished(&world));
    finish(&mut world, |world| migrating(world, "quick:1"));
    assert!(!is_unfinished(&world));
}

#[test]
fn wait_fails_if_a_worker_has_crashed_while_another_service_was_starting() {
    let mut world = World::new();
    let mut worker = world.spec("worker", 1);
    worker.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    let waiting = Deployment {
        waits_until_ready: true,
        timeout_seconds: 300,
        ..Deployment::default()
    };
    let specs = vec![worker, web(&world, BROKEN)];
    let id = finish(&mut world, |world| {
        world.deployment(waiting.clone(), specs.clone(), Graph::default())
    });
    pass_monitoring(&mut world);
    let is_done = |world: &World| {
        let mut steps = world.plan(&id).steps.iter();
        steps.all(|it| it.name != name("worker") || it.state == StepState::Done)
    };
    assert!(is_done(&world) && !world.plan(&id).has_ended());
    for (key, state) in [("worker", TaskState::Failed), ("web", TaskState::Running)] {
        let tasks = world.bench.wanted(&world.service(key).unwrap().id);
        world.bench.report(&tasks[0], state);
    }
    pass_monitoring(&mut world);
    assert!(world.plan(&id).has_failed() && !is_done(&world));
}

#[test]
fn published_port_that_leads_elsewhere_needs_a_new_task() {
    let (mut world, mut tasks) = (World::new(), Vec::new());
    for target in [8000, 8080] {
        let mut spec = web(&world, "web:1");
        spec.endpoint.ports.push(PortConfig {
            name: String::new(),
            protocol: Protocol::Tcp,
            target,
            published: Some(8000),
            mode: PublishMode::Ingress,
        });
        deploy(&mut world, |_| vec![spec.clone()]);
        tasks.push(world.bench.serving(&world.service("web").unwrap().id));
    }
    assert_ne!(tasks[0].id, tasks[1].id);
}
