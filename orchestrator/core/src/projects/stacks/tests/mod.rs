//! Single commands for a project. [`sequences`] mixes them at random.

mod addresses;
mod backups;
mod capacity;
mod chains;
mod checkpoints;
mod confinement;
mod containers;
mod data_from;
mod data_model;
mod data_world;
mod events;
mod history;
mod imports;
mod migration;
mod model;
mod names;
mod one_offs;
mod overlaps;
mod replaced;
mod reports;
mod resources;
mod restores;
mod sequences;
mod settings;
mod stopped;
mod teardown;
mod turns;
mod variables;
mod world;

use orch_project::Names;
use orch_project::graph::Graph;
use orch_project::plan::{Effect, Interruption};
use orch_project::record::OwnedVolume;
use orch_project::request::{Deployment, Operation, Removal, Verb};
use world::{BROKEN, SHOP, World, graph, name};

use crate::base::ids::{PlanId, TokenId};
use crate::control::stack::Submission;
use crate::control::{self, Actor, Command, ControlError, TokenCommand};
use crate::objects::artifact::Digest;
use crate::objects::service::ServiceMode;
use crate::objects::token::{Rights, Role};
use crate::objects::{FileKind, Meta, Token};
use crate::tasks::task_state::DesiredState;
use crate::testing::fixture::{Bench, with_labels};

fn names(keys: &[&str]) -> Names {
    keys.iter().map(|key| name(key)).collect()
}

/// `up` of `web`, which depends on `db` with this image.
fn up(world: &World, image: &str) -> Submission {
    let mut db = world.spec("db", 1);
    db.task.container.image = image.to_owned();
    world.deployment(
        Deployment::default(),
        vec![db, world.spec("web", 1)],
        graph(&[("web", "db")]),
    )
}

fn finish(world: &mut World, submission: impl Fn(&World) -> Submission) -> PlanId {
    let id = world.submit(submission(world)).unwrap();
    world.settle();
    id
}

#[test]
fn election_continues_a_plan_but_a_cancellation_or_a_forced_cluster_ends_it() {
    type Event = fn(&mut World, &PlanId);
    let force: Event = |world, _| {
        let (node, address) = (world.bench.node(0), "192.0.2.1:2377".parse().unwrap());
        world
            .bench
            .write(|tx| control::force_new_cluster(tx, &node, 9, address))
            .unwrap();
    };
    let events: [(Event, bool); 3] = [
        (|world, _| world.elect(), true),
        (World::cancel, false),
        (force, false),
    ];
    for (event, continues) in events {
        let mut world = World::new();
        let id = world.submit(up(&world, "db:1")).unwrap();
        event(&mut world, &id);
        world.settle();
        assert_eq!(world.service("web").is_some(), continues);
        assert_eq!(world.bench.state.unfinished_plans().count(), 0);
    }
}

#[test]
fn invalid_last_service_refuses_the_whole_plan() {
    let mut world = World::new();
    let mut submission = up(&world, "db:1");
    submission
        .services
        .get_mut("shop_web")
        .unwrap()
        .spec
        .task
        .container
        .image
        .clear();
    assert!(
        world
            .submit(submission)
            .unwrap_err()
            .to_string()
            .starts_with("service shop_web: ")
    );
    assert!(world.service("db").is_none());
}

#[test]
fn dependent_with_restart_follows_only_a_replaced_dependency() {
    let mut world = World::new();
    for (image, expected) in [
        ("db:1", Effect::Created),
        ("db:1", Effect::Unchanged),
        ("db:2", Effect::Restarted),
    ] {
        let id = finish(&mut world, |world| up(world, image));
        let web = world
            .plan(&id)
            .steps
            .iter()
            .find(|step| step.name == "shop_web");
        assert_eq!(web.unwrap().effect, Some(expected));
    }
}

#[test]
fn each_step_needs_the_rights_that_the_token_has_then() {
    let mut world = World::new();
    let (id, rights) = (
        TokenId::from_random(1),
        Rights {
            stacks: [SHOP.to_owned()].into(),
            ..Rights::of(Role::Deployer)
        },
    );
    let token = Token {
        id: id.clone(),
        meta: Meta::default(),
        name: "ci".to_owned(),
        rights: rights.clone(),
        secret: Digest::LOWEST,
        certificate: None,
        expires_at: None,
        last_used: None,
    };
    world
        .run(Command::Token(TokenCommand::Create(Box::new(token))))
        .unwrap();
    world.actor = Actor {
        token: Some(id.clone()),
        rights,
    };

    let foreign = Removal {
        volumes: ["bank_data".to_owned()].into(),
        ..Removal::default()
    };
    let refused = world.submit(world.request(Operation::Remove(foreign), Graph::default()));
    assert!(
        matches!(refused, Err(ControlError::Forbidden { .. })),
        "{refused:?}"
    );
    let shared = world.bench.network("shared", None);
    let foreign = Removal {
        networks: ["shared".to_owned()].into(),
        ..Removal::default()
    };
    world
        .submit(world.request(Operation::Remove(foreign), Graph::default()))
        .unwrap();
    assert!(world.bench.state.network(&shared).is_some());

    let plan = world.submit(up(&world, "db:1")).unwrap();
    world.run(Command::Token(TokenCommand::Remove(id))).unwrap();
    world.settle();
    assert!(world.plan(&plan).has_failed());
    assert!(world.service("db").is_some() && world.service("web").is_none());
}

#[test]
fn stopped_service_keeps_the_volumes_of_its_slots_and_starts_in_them() {
    let mut world = World::new();
    finish(&mut world, |world| {
        world.deployment(
            Deployment::default(),
            vec![world.spec("db", 3)],
            Graph::default(),
        )
    });
    // Scaling down can empty any slot.
    let mut db = world.service("db").unwrap().clone();
    let second = world.bench.task(&world.bench.wanted(&db.id)[1].id);
    db.spec = world.spec("db", 2);
    let scaled = world.bench.write(|tx| {
        crate::tasks::orchestrate::stop(tx, second, DesiredState::Remove);
        tx.put(db.clone());
        Ok(())
    });
    scaled.unwrap();
    finish(&mut world, |world| {
        world.request(Operation::Stop(names(&["db"])), Graph::default())
    });
    assert_eq!(world.bench.wanted(&db.id), []);
    let is_free = |name| control::check_volume_removal(&world.bench.state, name).is_ok();
    assert_eq!(
        ["shop_db.c1", "shop_db.c2", "shop_db.c3"].map(is_free),
        [false, true, false]
    );
    finish(&mut world, |world| {
        world.request(Operation::Start(names(&["db"])), Graph::default())
    });
    assert_eq!(world.bench.slots(&db.id), [1, 3]);
}

#[test]
fn upgrade_builds_the_record_without_changing_a_service() {
    let mut world = World::on(Bench::with_nodes(2));
    let id = world.bench.create(world.spec("db", 2));
    world.bench.simulate_nodes();
    assert!(world.bench.state.stack_by_name(SHOP).is_none());
    let tasks =
        |world: &World| Vec::from_iter(world.bench.wanted(&id).iter().map(|task| task.id.clone()));
    let before = (world.bench.service(&id), tasks(&world));
    world.settle();
    let record = &world.bench.state.stack_by_name(SHOP).unwrap().record;
    assert_eq!(
        record.volumes["shop_db.c2"],
        OwnedVolume::Anonymous("db".to_owned())
    );
    assert_eq!((world.bench.service(&id), tasks(&world)), before);
}

#[test]
fn record_outlives_any_removal_of_the_services_while_a_node_has_their_data() {
    let mut world = World::new();
    let spec = world.spec("db", 1);
    finish(&mut world, |world| {
        world.deployment(Deployment::default(), vec![spec.clone()], Graph::default())
    });
    world
        .run(Command::RemoveService(
            world.service("db").unwrap().id.clone(),
        ))
        .unwrap();
    for on_disk in [names(&["db.b"]), Names::new()] {
        let mut node = world.bench.state.nodes().next().unwrap().as_ref().clone();
        node.description
            .as_mut()
            .unwrap()
            .volumes
            .clone_from(&on_disk);
        let reported = world.bench.write(|tx| {
            tx.put(node);
            Ok(())
        });
        reported.unwrap();
        world.settle();
        world.wait(200);
        world.settle();
        let stack = world.bench.state.stack_by_name(SHOP);
        let recorded = stack.map(|stack| Names::from_iter(stack.record.volumes.keys().cloned()));
        assert_eq!(recorded, (!on_disk.is_empty()).then_some(on_disk));
    }
    assert_eq!(world.bench.state.stack_plans().count(), 0);
}

#[test]
fn stop_ends_the_run_of_a_scheduled_job_without_a_client() {
    let mut world = World::new();
    let mut spec = with_labels(world.spec("report", 1), &[("orch.cron", "@daily")]);
    (spec.mode, spec.task.container.image) = (ServiceMode::GlobalJob, BROKEN.to_owned());
    let id = world.bench.create(spec);
    world.run(Command::RunService(id.clone())).unwrap();
    world.settle();
    assert_eq!(world.bench.wanted(&id).len(), 2);
    let stop = finish(&mut world, |world| {
        world.request(Operation::Stop(names(&["report"])), Graph::default())
    });
    assert!(world.plan(&stop).has_ended());
    assert_eq!(world.bench.wanted(&id), []);
}
