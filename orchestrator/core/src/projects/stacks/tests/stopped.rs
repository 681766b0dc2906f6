//! What is left of a stopped service, and `create`.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::base::ids::TaskId;
use crate::objects::node::NodeState;
use crate::objects::{ServiceSpec, Task};
use crate::tasks::agent::{self, Container, ContainerState, Exit, Step};
use crate::tasks::task_state::TaskState;

fn task_ids(world: &World) -> Vec<TaskId> {
    Vec::from_iter(world.bench.state.tasks().map(|task| task.id.clone()))
}

fn deploy(world: &mut World, verb: Verb, spec: &ServiceSpec) -> PlanId {
    finish(world, |world| {
        let deployment = Deployment {
            verb,
            ..Deployment::default()
        };
        world.deployment(deployment, vec![spec.clone()], Graph::default())
    })
}

fn carry_out(world: &mut World, operation: &Operation) {
    finish(world, |world| {
        world.request(operation.clone(), Graph::default())
    });
}

#[test]
fn stopped_service_keeps_its_tasks_and_containers_until_it_is_started_or_removed() {
    let removal = Removal {
        services: names(&["db"]),
        ..Removal::default()
    };
    let container = Container {
        id: "c".to_owned(),
        hostname: String::new(),
        stop_signal: None,
        writes_to_volume: false,
        state: ContainerState::Ended(Exit::with_code(143)),
    };
    for (next, running) in [
        (Operation::Start(names(&["db"])), 2),
        (Operation::Remove(removal), 0),
    ] {
        let mut world = World::new();
        let spec = world.spec("db", 2);
        deploy(&mut world, Verb::Up, &spec);
        let before = task_ids(&world);
        carry_out(&mut world, &Operation::Stop(names(&["db"])));
        world.wait(3600);
        world.settle();
        assert_eq!(task_ids(&world), before);
        for task in world.bench.state.tasks() {
            assert_eq!(task.status.state, TaskState::Shutdown);
            let step = agent::next(Some(task), &task.status, Some(&container));
            assert_eq!(step, Step::Wait);
        }
        carry_out(&mut world, &next);
        let after = task_ids(&world);
        assert!(after.iter().all(|id| !before.contains(id)));
        assert_eq!(after.len(), running);
    }
}

#[test]
fn service_that_is_scaled_to_zero_keeps_no_task() {
    let mut world = World::new();
    for replicas in [2, 0] {
        let spec = world.spec("db", replicas);
        deploy(&mut world, Verb::Up, &spec);
    }
    assert_eq!(task_ids(&world), []);
}

#[test]
fn create_starts_nothing_and_stops_only_what_has_changed() {
    let mut world = World::new();
    let mut spec = world.spec("db", 2);
    deploy(&mut world, Verb::Create, &spec);
    assert_eq!(task_ids(&world), []);

    carry_out(&mut world, &Operation::Start(names(&["db"])));
    let id = world.service("db").unwrap().id.clone();
    let started = world.bench.wanted(&id);
    assert_eq!(started.len(), 2);
    deploy(&mut world, Verb::Create, &spec);
    assert_eq!(world.bench.wanted(&id), started);

    spec.task.container.image = "db:2".to_owned();
    let plan = deploy(&mut world, Verb::Create, &spec);
    assert!(world.plan(&plan).has_ended() && !world.plan(&plan).has_failed());
    assert_eq!(world.bench.wanted(&id), []);
    carry_out(&mut world, &Operation::Start(names(&["db"])));
    let tasks = world.bench.wanted(&id);
    let images = Vec::from_iter(tasks.iter().map(|task| task.spec.container.image.as_str()));
    assert_eq!(images, ["db:2", "db:2"]);
}

/// The tasks of `db` that should run.
fn wanted(world: &World) -> Vec<Arc<Task>> {
    let tasks = world.bench.state.tasks().filter(|task| task.is_wanted());
    tasks.cloned().collect()
}

#[test]
fn stop_ends_the_tasks_of_each_mode_and_leaves_the_spec_as_it_is() {
    let job = ServiceMode::ReplicatedJob {
        max_concurrent: 2,
        total_completions: 2,
    };
    let replicated = ServiceMode::Replicated { replicas: 2 };
    for mode in [replicated, ServiceMode::Global, job, ServiceMode::GlobalJob] {
        let mut world = World::new();
        let mut spec = world.spec("db", 2);
        spec.task.container.mounts.clear();
        if mode.is_job() {
            spec.task.container.image = BROKEN.to_owned();
        }
        spec.mode = mode;
        deploy(&mut world, Verb::Up, &spec);
        carry_out(&mut world, &Operation::Stop(names(&["db"])));
        let states = Vec::from_iter(world.bench.state.tasks().map(|task| task.status.state));
        assert_eq!(states, [TaskState::Shutdown; 2], "{:?}", spec.mode);
        let service = world.service("db").unwrap();
        assert_eq!((&service.spec, &service.previous_spec), (&spec, &None));
        assert_eq!(world.bench.state.unfinished_plans().count(), 0);

        carry_out(&mut world, &Operation::Start(names(&["db"])));
        assert_eq!(wanted(&world).len(), 2, "{:?}", spec.mode);
    }
}

#[test]
fn update_of_a_single_service_ends_its_stop_unless_it_concerns_no_task() {
    type Edit = fn(&mut ServiceSpec);
    let edits: [(Edit, usize); 4] = [
        (|_| {}, 2),
        (
            |spec| spec.mode = ServiceMode::Replicated { replicas: 3 },
            3,
        ),
        (|spec| spec.task.force_update += 1, 2),
        (|spec| drop(spec.labels.insert("a".into(), "b".into())), 0),
    ];
    for (edit, running) in edits {
        let mut world = World::new();
        let mut spec = world.spec("db", 2);
        deploy(&mut world, Verb::Up, &spec);
        carry_out(&mut world, &Operation::Stop(names(&["db"])));
        edit(&mut spec);
        let service = world.service("db").unwrap();
        let update = Command::UpdateService {
            id: service.id.clone(),
            version: service.meta.version,
            spec: Box::new(spec),
            credentials: None,
        };
        world.run(update).unwrap();
        world.settle();
        assert_eq!(wanted(&world).len(), running);
        let member = world.bench.state.member(world.service("db").unwrap());
        assert_eq!(member.unwrap().is_stopped, running == 0);
    }
}

#[test]
fn start_runs_a_completed_job_again() {
    let mut world = World::new();
    let mut spec = world.spec("db", 1);
    spec.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    deploy(&mut world, Verb::Up, &spec);
    carry_out(&mut world, &Operation::Start(names(&["db"])));
    assert_eq!(world.service("db").unwrap().job_iteration(), 1);
    assert!(wanted(&world)[0].is_done());
}

/// Submits a request with `--timeout 600`. No node does anything.
fn begin_with_timeout(world: &mut World, mut submission: Submission) -> PlanId {
    submission.request.stop_timeout_seconds = Some(600);
    let id = world.submit(submission).unwrap();
    while world.lead() {}
    id
}

#[test]
fn timeout_replaces_the_grace_period_and_the_deadline_until_kill_cuts_it_short() {
    let mut world = World::new();
    let spec = world.spec("db", 1);
    deploy(&mut world, Verb::Up, &spec);
    let stop = world.request(Operation::Stop(names(&["db"])), Graph::default());
    let plan = begin_with_timeout(&mut world, stop);
    let task = |world: &World| Arc::clone(world.bench.state.tasks().next().unwrap());
    assert_eq!(task(&world).grace_period(), Some(Duration::from_secs(600)));
    world.wait(600);
    while world.lead() {}
    assert!(!world.plan(&plan).has_ended());

    let mut stopping = Task::clone(&task(&world));
    stopping.status.cause = Some(crate::objects::Cause::PreStopFailed);
    world.bench.change(|tx| tx.put(stopping));
    let kill = world.request(Operation::Kill(names(&["db"])), Graph::default());
    let kill = world.submit(kill).unwrap();
    assert!(task(&world).is_killed());
    world.settle();
    assert!(!world.plan(&kill).has_failed(), "the hook was not its own");
}

#[test]
fn scaling_down_waits_for_the_surplus_and_only_that_gets_the_timeout() {
    let mut world = World::new();
    let spec = world.spec("db", 3);
    deploy(&mut world, Verb::Up, &spec);
    let specs = vec![world.spec("db", 1)];
    let scale = world.deployment(Deployment::default(), specs, Graph::default());
    let plan = begin_with_timeout(&mut world, scale);
    assert!(!world.plan(&plan).has_ended());
    for task in world.bench.state.tasks() {
        assert_eq!(task.grace.is_none(), task.is_wanted());
    }
    world.settle();
    assert!(world.plan(&plan).has_ended() && !world.plan(&plan).has_failed());
}

#[test]
fn commands_do_not_wait_for_the_task_of_a_global_service_on_a_node_that_is_down() {
    for down in 0..2 {
        let mut world = World::new();
        let mut spec = world.spec("db", 1);
        spec.task.container.mounts.clear();
        spec.mode = ServiceMode::Global;
        deploy(&mut world, Verb::Up, &spec);
        world.bench.set_node(down, NodeState::Down);
        for (version, verb) in [(1, Verb::Up), (1, Verb::Restart), (2, Verb::Up)] {
            spec.task.container.env = vec![format!("VERSION={version}")];
            let mut deployment = Deployment {
                verb,
                ..Deployment::default()
            };
            if verb == Verb::Restart {
                deployment.forced = names(&["db"]);
            }
            let submission = world.deployment(deployment, vec![spec.clone()], Graph::default());
            let id = world.submit(submission).unwrap();
            history::pass_monitoring(&mut world);
            let plan = world.plan(&id);
            assert!(plan.has_ended() && !plan.has_failed(), "{plan:#?}");
        }
    }
}
