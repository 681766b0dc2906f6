//! Which commands and events leave a replica its container.

use std::collections::BTreeSet;

use super::*;
use crate::base::ids::TaskId;
use crate::objects::ServiceSpec;
use crate::objects::service::{UpdateConfig, UpdateOrder};
use crate::tasks::task_state::TaskState;

/// Two stateless replicas that start first, and that the scheduler may place anywhere.
fn spec(world: &World) -> ServiceSpec {
    let mut spec = world.spec("web", 2);
    spec.task.container.mounts.clear();
    spec.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    spec
}

fn pass_time(world: &mut World) {
    for _ in 0..6 {
        world.settle();
        world.wait(10);
    }
}

fn deploy(world: &mut World, verb: Verb, is_forced: bool, spec: ServiceSpec) {
    let deployment = Deployment {
        verb,
        forced: if is_forced {
            names(&["web"])
        } else {
            Names::new()
        },
        ..Deployment::default()
    };
    let submission = world.deployment(deployment, vec![spec], Graph::default());
    world.submit(submission).unwrap();
    pass_time(world);
}

fn run(world: &mut World, operation: fn(Names) -> Operation) {
    let submission = world.request(operation(names(&["web"])), Graph::default());
    world.submit(submission).unwrap();
    pass_time(world);
}

fn restart(world: &mut World) {
    let spec = world.service("web").unwrap().spec.clone();
    deploy(world, Verb::Restart, true, spec);
}

fn stop_and_start(world: &mut World) {
    run(world, Operation::Stop);
    run(world, Operation::Start);
}

fn crash(world: &mut World) {
    for task in world.bench.wanted(&world.service("web").unwrap().id) {
        world.bench.report(&task, TaskState::Failed);
    }
    pass_time(world);
}

fn change(world: &mut World, verb: Verb) {
    let mut spec = spec(world);
    spec.task.container.env.push("A=1".to_owned());
    deploy(world, verb, verb == Verb::Restart, spec);
}

/// The IDs of the serving tasks, and those of the first tasks of their containers.
fn serving(world: &World) -> [BTreeSet<TaskId>; 2] {
    let tasks = || world.bench.state.tasks().filter(|task| task.is_serving());
    assert_eq!(tasks().count(), 2);
    [
        tasks().map(|task| task.id.clone()).collect(),
        tasks().map(|task| task.origin().clone()).collect(),
    ]
}

#[test]
fn container_lasts_until_its_spec_changes_or_a_user_recreates_it() {
    type Event = fn(&mut World);
    let events: [(Event, bool); 9] = [
        (restart, true),
        (stop_and_start, true),
        (crash, true),
        (restart, true),
        (|world| deploy(world, Verb::Up, true, spec(world)), false),
        (crash, true),
        (|world| change(world, Verb::Up), false),
        (|world| deploy(world, Verb::Up, false, spec(world)), false),
        (|world| change(world, Verb::Restart), false),
    ];
    let mut world = World::on(Bench::with_nodes(5));
    let first = spec(&world);
    deploy(&mut world, Verb::Up, false, first);
    let mut known = serving(&world)[1].clone();
    for (index, (event, is_kept)) in events.into_iter().enumerate() {
        let [tasks, containers] = serving(&world);
        event(&mut world);
        let [new_tasks, new_containers] = serving(&world);
        assert!(tasks.is_disjoint(&new_tasks), "event {index}");
        if is_kept {
            assert_eq!(new_containers, containers, "event {index}");
        } else {
            assert!(known.is_disjoint(&new_containers), "event {index}");
        }
        known.extend(new_containers);
    }
}

#[test]
fn task_of_a_stack_inherits_no_container() {
    let mut world = World::new();
    let mut spec = spec(&world);
    spec.task.container.labels.clear();
    world.bench.create(spec);
    pass_time(&mut world);
    crash(&mut world);
    let [tasks, containers] = serving(&world);
    assert_eq!(tasks, containers);
}

#[test]
fn task_of_a_stopped_service_stays_until_its_heir_has_the_container() {
    let mut world = World::new();
    let first = spec(&world);
    deploy(&mut world, Verb::Up, false, first);
    run(&mut world, Operation::Stop);
    let start = world.request(Operation::Start(names(&["web"])), Graph::default());
    world.submit(start).unwrap();
    while world.lead() {}
    assert_eq!(world.bench.state.tasks().count(), 4);
    world.settle();
    assert_eq!(world.bench.state.tasks().count(), 2);
}
