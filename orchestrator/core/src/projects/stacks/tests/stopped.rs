//! What is left of a stopped service, and `create`.

use super::*;
use crate::base::ids::TaskId;
use crate::objects::ServiceSpec;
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
