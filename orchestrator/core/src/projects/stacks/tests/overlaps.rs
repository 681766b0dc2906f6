//! Commands for one project at the same time.

use super::*;

#[test]
fn later_of_two_overlapping_deployments_is_refused() {
    let mut world = World::new();
    let (first, second) = (up(&world, "db:1"), up(&world, "db:2"));
    world.submit(first).unwrap();
    assert_eq!(world.submit(second), Err(ControlError::OutOfSequence));
    world.settle();

    let stale = up(&world, "db:2");
    world
        .run(Command::RemoveService(
            world.service("web").unwrap().id.clone(),
        ))
        .unwrap();
    assert_eq!(world.submit(stale), Err(ControlError::OutOfSequence));
}

#[test]
fn fix_supersedes_a_stuck_plan_but_run_and_unrelated_commands_do_not() {
    let mut world = World::new();
    let stuck = finish(&mut world, |world| up(world, BROKEN));
    assert!(world.service("web").is_none());
    finish(&mut world, |world| {
        world.deployment(
            Deployment::default(),
            vec![world.spec("other", 1)],
            Graph::default(),
        )
    });
    finish(&mut world, |world| {
        let run = Deployment {
            verb: Verb::Run,
            ..Deployment::default()
        };
        world.deployment(
            run,
            vec![world.service("db").unwrap().spec.clone()],
            Graph::default(),
        )
    });
    assert!(!world.plan(&stuck).has_ended());

    let fix = finish(&mut world, |world| up(world, "db:1"));
    assert_eq!(
        world.plan(&stuck).interruption,
        Some(Interruption::Superseded)
    );
    assert!(world.plan(&fix).has_ended() && !world.plan(&fix).has_failed());
    assert!(world.service("web").is_some());
}

#[test]
fn stuck_plan_gives_up_only_what_a_newer_command_takes_over() {
    type Newer = fn(&World) -> Submission;
    let cases: [(Newer, bool); 4] = [
        (
            |world| world.request(Operation::Stop(names(&["cache"])), Graph::default()),
            true,
        ),
        (
            |world| {
                let removal = Removal {
                    networks: ["shop_default".to_owned()].into(),
                    ..Removal::default()
                };
                world.request(Operation::Remove(removal), Graph::default())
            },
            true,
        ),
        (
            |world| world.request(Operation::Stop(names(&["web"])), Graph::default()),
            false,
        ),
        // The files now call it `app`.
        (
            |world| {
                let specs = vec![
                    world.service("db").unwrap().spec.clone(),
                    world.spec("app", 1),
                ];
                world.deployment(Deployment::default(), specs, graph(&[("app", "db")]))
            },
            false,
        ),
    ];
    for (newer, deploys_web) in cases {
        let mut world = World::new();
        let stuck = finish(&mut world, |world| {
            let specs = up(world, BROKEN)
                .services
                .into_values()
                .map(|service| service.spec);
            world.deployment(
                Deployment::default(),
                specs.chain([world.spec("cache", 1)]).collect(),
                graph(&[("web", "db")]),
            )
        });
        finish(&mut world, newer);
        assert_eq!(
            world.plan(&stuck).pending_services().contains("shop_web"),
            deploys_web
        );
    }
}

#[test]
fn older_client_can_fix_a_deployment_and_its_up_ends_a_removal() {
    let mut world = World::new();
    let redeploy = |world: &mut World, key: &str| {
        let (old, spec) = (world.service(key).unwrap(), Box::new(world.spec(key, 1)));
        let update = Command::UpdateService {
            id: old.id.clone(),
            version: old.meta.version,
            spec,
            credentials: None,
        };
        world.run(update).unwrap();
        world.settle();
    };
    finish(&mut world, |world| up(world, BROKEN));
    redeploy(&mut world, "db");
    let removal = Removal {
        services: names(&["db", "web"]),
        volumes: names(&["db.a"]),
        ..Removal::default()
    };
    let down = world
        .submit(world.request(Operation::Remove(removal), Graph::default()))
        .unwrap();
    redeploy(&mut world, "web");
    assert!(world.plan(&down).has_ended());
    assert_eq!(
        world
            .bench
            .state
            .tasks()
            .filter(|task| task.is_serving())
            .count(),
        2
    );
}

#[test]
fn second_deployment_waits_for_a_running_job_and_repeats_a_finished_one() {
    let mut world = World::new();
    let mut job = world.spec("migrate", 1);
    job.mode = ServiceMode::GlobalJob;
    for (has_finished, run) in [(false, 0), (false, 0), (true, 1)] {
        if has_finished {
            world.settle();
        }
        world
            .submit(world.deployment(Deployment::default(), vec![job.clone()], Graph::default()))
            .unwrap();
        world.lead();
        assert_eq!(world.service("migrate").unwrap().job_iteration(), run);
    }
}

#[test]
fn restart_and_run_with_older_specs_neither_cancel_nor_undo_a_deployment() {
    for verb in [Verb::Restart, Verb::Run] {
        let mut world = World::new();
        finish(&mut world, |world| up(world, "db:1"));
        let mut specs = vec![world.spec("db", 1), world.spec("web", 1)];
        let mut new = specs.clone();
        for spec in &mut new {
            spec.task.container.image = "new:1".to_owned();
        }
        let order = graph(&[("web", "db")]);
        world
            .submit(world.deployment(Deployment::default(), new.clone(), order.clone()))
            .unwrap();
        if verb == Verb::Restart {
            specs[0] = new.remove(0);
        } else {
            specs.truncate(1);
        }
        world
            .submit(world.deployment(
                Deployment {
                    verb,
                    ..Deployment::default()
                },
                specs,
                order,
            ))
            .unwrap();
        world.settle();
        let images =
            ["db", "web"].map(|key| &world.service(key).unwrap().spec.task.container.image);
        assert_eq!(images, ["new:1"; 2], "{verb:?}");
    }
}
