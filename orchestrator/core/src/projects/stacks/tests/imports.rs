//! A volume that an import has not completed.

use orch_project::graph::Graph;
use orch_project::labels::ONE_OFF;
use orch_project::request::{Deployment, Operation, Removal, Verb};

use super::world::{World, name, volumes};
use crate::control::stack::Submission;
use crate::control::{Command, ControlError};
use crate::testing::fixture::with_labels;

fn volume() -> String {
    volumes("db")[1].clone()
}

fn import(world: &World) -> Submission {
    let mut job = with_labels(world.spec("db", 1), &[(ONE_OFF, "True")]);
    job.name = name("import");
    let deployment = Deployment {
        verb: Verb::Run,
        import: Some(volume()),
        ..Deployment::default()
    };
    world.deployment(deployment, vec![job], Graph::default())
}

fn up(world: &mut World, has_ended: bool) -> Result<(), ControlError> {
    let deployment = Deployment {
        ended_imports: has_ended.then(volume).into_iter().collect(),
        ..Deployment::default()
    };
    let submission = world.deployment(deployment, vec![world.spec("db", 1)], Graph::default());
    world.submit(submission).map(drop)
}

fn run(world: &mut World, operation: Operation) -> Result<(), ControlError> {
    world.submit(world.request(operation, Graph::default()))?;
    world.settle();
    Ok(())
}

#[test]
fn no_client_starts_a_service_on_the_volume_until_the_import_has_ended() {
    let mut world = World::new();
    world.submit(import(&world)).unwrap();
    assert!(world.submit(import(&world)).is_err());
    let refusal = up(&mut world, true).unwrap_err().to_string();
    assert!(refusal.contains("-p shop down import"), "{refusal}");
    let removal = Removal {
        services: [name("import")].into(),
        ..Removal::default()
    };
    run(&mut world, Operation::Remove(removal)).unwrap();
    world.elect();
    world.wait(1000);
    world.settle();
    assert!(up(&mut world, false).is_err());
    let create = Command::CreateService {
        spec: Box::new(world.spec("db", 1)),
        credentials: None,
    };
    assert!(world.run(create).is_err());
    up(&mut world, true).unwrap();
}

#[test]
fn import_needs_the_users_of_its_volume_stopped_and_keeps_them_so() {
    let mut world = World::new();
    up(&mut world, false).unwrap();
    world.settle();
    assert!(world.submit(import(&world)).is_err());
    run(&mut world, Operation::Stop([name("db")].into())).unwrap();
    world.submit(import(&world)).unwrap();
    assert!(run(&mut world, Operation::Start([name("db")].into())).is_err());
}
