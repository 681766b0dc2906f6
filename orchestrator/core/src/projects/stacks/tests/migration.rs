//! A project whose migration has failed.

use orch_project::graph::Condition;

use super::history::{pass_monitoring, roll_back};
use super::*;
use crate::base::ids::TaskId;
use crate::objects::ServiceSpec;
use crate::objects::task::{RestartCondition, RestartPolicy};
use crate::tasks::task_state::TaskState;

fn specs(world: &World, image: &str) -> Vec<ServiceSpec> {
    let (mut job, mut web) = (world.spec("migrate", 1), world.spec("web", 1));
    job.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    job.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    job.task.container.image = image.to_owned();
    web.task.container.env.push(format!("VERSION={image}"));
    vec![job, web]
}

/// Carries a command out, and lets a broken migration fail. Returns whether the command succeeds.
fn carry_out(world: &mut World, submission: Submission) -> bool {
    let id = world.submit(submission).unwrap();
    world.settle();
    let job = world.service("migrate").unwrap().id.clone();
    for task in world.bench.wanted(&job) {
        if task.status.state == TaskState::Starting {
            world.bench.report(&task, TaskState::Failed);
        }
    }
    world.settle();
    let has_succeeded = world.plan(&id).has_ended() && !world.plan(&id).has_failed();
    pass_monitoring(world);
    has_succeeded
}

/// Each pair says that its first service waits for the second one to complete.
fn completions(edges: &[(&str, &str)]) -> Graph {
    let mut dependencies = graph(edges);
    for dependency in dependencies
        .0
        .values_mut()
        .flat_map(|needed| needed.values_mut())
    {
        dependency.condition = Condition::Completed;
    }
    dependencies
}

fn deploy(world: &mut World, verb: Verb, specs: Vec<ServiceSpec>) -> bool {
    let dependencies = completions(&[("web", "migrate")]);
    let mut deployment = Deployment {
        verb,
        ..Deployment::default()
    };
    if verb == Verb::Restart {
        deployment.forced = names(&["migrate", "web"]);
    }
    let submission = world.deployment(deployment, specs, dependencies);
    carry_out(world, submission)
}

fn deploy_version(world: &mut World, verb: Verb, image: &str) -> bool {
    deploy(world, verb, specs(world, image))
}

fn run(world: &mut World, operation: fn(Names) -> Operation, keys: &[&str]) -> bool {
    let submission = world.request(operation(names(keys)), Graph::default());
    carry_out(world, submission)
}

fn runs_of_the_migration(world: &World) -> Vec<TaskId> {
    let tasks = world.bench.tasks(&world.service("migrate").unwrap().id);
    tasks.iter().map(|task| task.id.clone()).collect()
}

#[test]
fn version_that_has_served_starts_and_restarts_beside_a_failed_migration() {
    let mut world = World::new();
    assert!(deploy_version(&mut world, Verb::Up, "app:1"));
    assert!(!deploy_version(&mut world, Verb::Up, BROKEN));
    let (runs, all) = (runs_of_the_migration(&world), ["migrate", "web"]);

    assert!(run(&mut world, Operation::Stop, &all));
    assert!(run(&mut world, Operation::Start, &all));
    let deployed = all.map(|key| world.service(key).unwrap().spec.clone());
    assert!(deploy(&mut world, Verb::Restart, deployed.to_vec()));
    let notices = roll_back(&mut world, Some(1)).unwrap().concat();
    assert!(notices.contains("shop_migrate has failed"), "{notices}");

    let web = world.bench.serving(&world.service("web").unwrap().id);
    assert_eq!(web.spec.container.env, ["VERSION=app:1"]);
    assert_eq!(runs_of_the_migration(&world), runs);
    run(&mut world, Operation::Start, &["migrate"]);
    assert_ne!(
        runs_of_the_migration(&world),
        runs,
        "by name, it runs again"
    );
}

#[test]
fn migration_that_a_rollback_has_undone_runs_only_with_the_next_up() {
    let mut world = World::new();
    for image in ["app:1", "app:2"] {
        assert!(deploy_version(&mut world, Verb::Up, image));
    }
    roll_back(&mut world, None).unwrap();
    let runs = runs_of_the_migration(&world);
    assert!(run(&mut world, Operation::Stop, &["web"]));
    assert!(run(&mut world, Operation::Start, &["migrate", "web"]));
    assert_eq!(runs_of_the_migration(&world), runs);
    let web = world.bench.serving(&world.service("web").unwrap().id);
    assert_eq!(web.spec.container.env, ["VERSION=app:1"]);
    assert!(deploy_version(&mut world, Verb::Up, "app:3"));
    assert_ne!(runs_of_the_migration(&world), runs);
}

#[test]
fn files_of_a_restart_do_not_make_a_version_wait_for_a_failed_migration() {
    let mut world = World::new();
    let mut edited = specs(&world, "app:1");
    assert!(deploy(&mut world, Verb::Up, edited.clone()));
    edited[1].task.container.env.push("FILES=2".to_owned());
    assert!(deploy(&mut world, Verb::Restart, edited));
    assert!(!deploy_version(&mut world, Verb::Up, BROKEN));
    for operation in [Operation::Stop, Operation::Start] {
        assert!(run(&mut world, operation, &["migrate", "web"]));
    }
}

#[test]
fn job_that_follows_a_failed_one_does_not_keep_the_project_down() {
    let mut world = World::new();
    for image in ["app:1", BROKEN] {
        let mut all = specs(&world, image);
        let mut seed = specs(&world, "app:1").remove(0);
        seed.name = name("seed");
        all.push(seed);
        let dependencies = completions(&[("seed", "migrate"), ("web", "seed")]);
        let submission = world.deployment(Deployment::default(), all, dependencies);
        assert_eq!(carry_out(&mut world, submission), image != BROKEN);
    }
    for operation in [Operation::Stop, Operation::Start] {
        assert!(run(&mut world, operation, &["migrate", "seed", "web"]));
    }
    world.bench.serving(&world.service("web").unwrap().id);
}

#[test]
fn version_that_has_never_served_waits_for_its_migration() {
    let mut world = World::new();
    assert!(deploy_version(&mut world, Verb::Up, "app:1"));
    assert!(deploy_version(&mut world, Verb::Create, BROKEN));
    for _ in 0..2 {
        assert!(!run(&mut world, Operation::Start, &["migrate", "web"]));
    }
    assert_eq!(world.bench.wanted(&world.service("web").unwrap().id), []);
}
