//! Variables that are not in the Compose files, and rollbacks of single services.

use orch_project::variables::{EnvFiles, VariableChoice, Variables};

use super::history::{carry_out, deploy, deployed, pass_monitoring, roll_back, rollback, web};
use super::*;
use crate::control::stack::Rollback;

#[test]
fn one_service_goes_back_alone_after_deployments_of_another() {
    let mut world = World::new();
    for image in ["web:good", "web:hangs"] {
        deploy(&mut world, |world| vec![web(world, image)]);
    }
    for version in 1..=5 {
        let mut worker = world.spec("worker", 1);
        worker.task.container.image = format!("worker:{version}");
        deploy(&mut world, |_| vec![worker.clone()]);
    }
    let request = Rollback {
        services: names(&["web"]),
        ..rollback(&world)
    };
    carry_out(&mut world, request).unwrap();
    let images =
        ["web", "worker"].map(|key| &world.service(key).unwrap().spec.task.container.image);
    assert_eq!(images, ["web:good", "worker:5"]);
    let error = roll_back(&mut world, None).unwrap_err().to_string();
    assert!(error.contains("rollback 1"), "{error}");
}

/// `up` of a `web` with these variables, of which `PASSWORD` comes from `.env` unless it is unset.
fn with_variables(world: &World, image: &str, password: Option<&str>) -> Submission {
    let mut spec = web(world, image);
    let value = password.unwrap_or_default();
    spec.task.container.env = vec![format!("MODE={image}"), format!("PASSWORD={value}")];
    let own = Names::from(["PASSWORD".to_owned()]);
    let mut variables = Variables {
        external: own.clone(),
        ..Variables::default()
    };
    match password {
        None => variables.unset = own,
        Some("") => variables.empty = own,
        Some(_) => variables.assigned = own,
    }
    let deployment = Deployment {
        variables: [(name("web"), variables)].into(),
        ..Deployment::default()
    };
    world.deployment(deployment, vec![spec], Graph::default())
}

#[test]
fn rollback_leaves_a_rotated_password_to_the_user() {
    for (choice, password) in [
        (VariableChoice::Keep, "new"),
        (VariableChoice::Restore, "old"),
    ] {
        let mut world = World::new();
        for (image, password) in [("web:1", "old"), ("web:2", "new")] {
            finish(&mut world, |world| {
                with_variables(world, image, Some(password))
            });
            pass_monitoring(&mut world);
        }
        let error = roll_back(&mut world, None).unwrap_err().to_string();
        assert!(
            error.contains("PASSWORD") && !error.contains("MODE"),
            "{error}"
        );
        let request = Rollback {
            variables: Some(choice),
            ..rollback(&world)
        };
        carry_out(&mut world, request).unwrap();
        assert_eq!(
            deployed(&world).task.container.variables(),
            [("MODE", "web:1"), ("PASSWORD", password)].into()
        );
    }
}

#[test]
fn deployed_variable_becomes_blank_only_on_purpose() {
    let mut world = World::new();
    finish(&mut world, |world| {
        with_variables(world, "web:1", Some("secret"))
    });
    let error = world
        .submit(with_variables(&world, "web:2", None))
        .unwrap_err();
    assert!(
        error.to_string().contains("PASSWORD is not set here"),
        "{error}"
    );
    for password in [Some(""), None] {
        finish(&mut world, |world| with_variables(world, "web:2", password));
    }
}

#[test]
fn variable_of_an_env_file_goes_only_with_the_file_or_after_it_was_blank() {
    let up = |world: &World, entries: &[&str], paths: &[&str]| {
        let mut spec = web(world, "web:1");
        spec.task.container.env = entries.iter().map(|it| (*it).to_owned()).collect();
        let files = EnvFiles {
            paths: paths.iter().map(|it| (*it).to_owned()).collect(),
            names: spec
                .task
                .container
                .variables()
                .into_keys()
                .map(str::to_owned)
                .collect(),
        };
        let deployment = Deployment {
            variables: [(
                name("web"),
                Variables {
                    files,
                    ..Variables::default()
                },
            )]
            .into(),
            ..Deployment::default()
        };
        world.deployment(deployment, vec![spec], Graph::default())
    };
    for (before, paths, is_refused) in [
        ("URL=db", &[".env"][..], true),
        ("URL=", &[".env"], false),
        ("URL=db", &[], false),
    ] {
        let mut world = World::new();
        finish(&mut world, |world| up(world, &[before], &[".env"]));
        let outcome = world.submit(up(&world, &[], paths));
        assert_eq!(outcome.is_err(), is_refused, "{before} {paths:?}");
    }
}
