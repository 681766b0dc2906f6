//! The history of deployments, and rollbacks.

use orch_project::history::{Change, Outcome};
use orch_project::labels::NAMESPACE;

use super::*;
use crate::control::stack::Rollback;
use crate::networking::network::Protocol;
use crate::objects::options::update::PROGRESS_DEADLINE;
use crate::objects::service::{PortConfig, PublishMode, UpdateOrder};
use crate::objects::task::{RestartCondition, RestartPolicy};
use crate::objects::{Content, FileMount, FileSpec, Labels, ServiceSpec};
use crate::tasks::task_state::TaskState;

pub(super) fn web(world: &World, image: &str) -> ServiceSpec {
    let mut spec = world.spec("web", 1);
    spec.task.container.image = image.to_owned();
    spec
}

pub(super) fn pass_monitoring(world: &mut World) {
    for _ in 0..3 {
        world.settle();
        world.wait(6);
    }
}

pub(super) fn deploy(world: &mut World, specs: impl Fn(&World) -> Vec<ServiceSpec>) {
    finish(world, |world| {
        world.deployment(Deployment::default(), specs(world), Graph::default())
    });
    pass_monitoring(world);
}

pub(super) fn rollback(world: &World) -> Rollback {
    Rollback {
        stack: SHOP.to_owned(),
        number: None,
        services: Names::new(),
        variables: None,
        actor: world.actor.clone(),
        user: "ci".to_owned(),
    }
}

pub(super) fn carry_out(world: &mut World, request: Rollback) -> Result<Vec<String>, ControlError> {
    let prepared = request.prepare(&world.bench.state)?;
    world.submit(prepared.submission)?;
    pass_monitoring(world);
    Ok(prepared.notices)
}

pub(super) fn roll_back(
    world: &mut World,
    number: Option<u64>,
) -> Result<Vec<String>, ControlError> {
    carry_out(
        world,
        Rollback {
            number,
            ..rollback(world)
        },
    )
}

pub(super) fn deployed(world: &World) -> &ServiceSpec {
    &world.service("web").unwrap().spec
}

fn restorable(world: &World) -> Vec<u64> {
    let entries = world
        .bench
        .state
        .history(SHOP)
        .filter(|entry| entry.specs.is_some());
    entries.map(|entry| entry.key.number).collect()
}

#[test]
fn three_successes_stay_restorable_however_many_deployments_fail() {
    let mut world = World::new();
    for image in ["web:1", "web:2", "web:2", "web:3", "web:4"] {
        deploy(&mut world, |world| vec![web(world, image)]);
        world.elect();
    }
    for attempt in 0..12 {
        let mut broken = web(&world, BROKEN);
        broken.task.container.env.push(format!("ATTEMPT={attempt}"));
        deploy(&mut world, |_| vec![broken.clone()]);
    }
    assert_eq!(restorable(&world), [4, 3, 2]);
    assert_eq!(world.bench.state.history(SHOP).count(), 13);
    assert!(roll_back(&mut world, Some(15)).is_err() && roll_back(&mut world, Some(1)).is_err());
    roll_back(&mut world, None).unwrap();
    assert_eq!(*deployed(&world), web(&world, "web:4"));
    let newest = world.bench.state.history(SHOP).next().unwrap();
    assert_eq!(
        (newest.outcome, newest.origin.rollback_to),
        (Outcome::Succeeded, Some(4))
    );
    assert_eq!(
        newest.changes[&name("web")],
        [Change::Image, Change::Environment].into()
    );
}

/// A stateless `web` whose update to a broken version has failed, while the old one serves.
fn with_failed_update() -> World {
    let mut world = World::new();
    for image in ["web:1", BROKEN] {
        let mut spec = with_labels(web(&world, image), &[(PROGRESS_DEADLINE, "10s")]);
        spec.task.container.mounts.clear();
        spec.update.get_or_insert_default().order = UpdateOrder::StartFirst;
        deploy(&mut world, |_| vec![spec.clone()]);
    }
    assert!(world.service("web").unwrap().has_failed_update());
    world
}

#[test]
fn stop_and_restart_keep_the_version_that_has_outlasted_a_failed_update() {
    for is_stopped in [true, false] {
        let mut world = with_failed_update();
        let id = world.service("web").unwrap().id.clone();
        let old = world.bench.wanted(&id);
        if is_stopped {
            for operation in [Operation::Stop, Operation::Start] {
                finish(&mut world, |world| {
                    world.request(operation(names(&["web"])), Graph::default())
                });
            }
        } else {
            let restart = Deployment {
                verb: Verb::Restart,
                forced: names(&["web"]),
                ..Deployment::default()
            };
            let specs = vec![deployed(&world).clone()];
            let submission = world.deployment(restart, specs, Graph::default());
            world.submit(submission).unwrap();
        }
        pass_monitoring(&mut world);
        let task = world.bench.serving(&id);
        assert_eq!(task.spec.container.image, "web:1");
        assert!(old.iter().all(|old| old.id != task.id));
    }
}

#[test]
fn test_runs_neither_displace_a_version_nor_are_the_default_of_a_rollback() {
    let mut world = World::new();
    for image in ["web:good", "web:bad"] {
        deploy(&mut world, |world| vec![web(world, image)]);
    }
    for _ in 0..4 {
        deploy(&mut world, |world| vec![world.spec("test", 1)]);
        let test = world.service("test").unwrap().id.clone();
        world.run(Command::RemoveService(test)).unwrap();
    }
    roll_back(&mut world, None).unwrap();
    assert_eq!(deployed(&world).task.container.image, "web:good");
}

#[test]
fn default_rollback_skips_no_version_because_a_service_was_removed() {
    let mut world = World::new();
    for (image, db) in [("web:1", "db:1"), ("web:2", "db:1"), ("web:2", "db:test")] {
        let mut database = world.spec("db", 1);
        database.task.container.image = db.to_owned();
        deploy(&mut world, |world| {
            vec![web(world, image), database.clone()]
        });
    }
    let db = world.service("db").unwrap().id.clone();
    world.run(Command::RemoveService(db)).unwrap();
    let error = roll_back(&mut world, None).unwrap_err().to_string();
    assert!(error.contains("shop_db has been removed"), "{error}");
}

#[test]
fn deployment_fails_if_its_task_exits_after_the_plan_has_ended() {
    let mut world = World::new();
    deploy(&mut world, |world| vec![web(world, "web:1")]);
    finish(&mut world, |world| {
        world.deployment(
            Deployment::default(),
            vec![web(world, "web:2")],
            Graph::default(),
        )
    });
    let outcome = |world: &World| world.bench.state.history(SHOP).next().unwrap().outcome;
    assert_eq!(outcome(&world), Outcome::InProgress);
    world.wait(3);
    let task = world.bench.serving(&world.service("web").unwrap().id);
    world.bench.report(&task, TaskState::Failed);
    world.settle();
    assert_eq!(
        (outcome(&world), restorable(&world)),
        (Outcome::Failed, vec![1])
    );
}

#[test]
fn project_without_a_history_can_return_to_what_it_ran() {
    let mut world = World::new();
    let spec = Box::new(web(&world, "web:1"));
    world
        .run(Command::CreateService {
            spec,
            credentials: None,
        })
        .unwrap();
    deploy(&mut world, |world| vec![web(world, BROKEN)]);
    roll_back(&mut world, None).unwrap();
    assert_eq!(*deployed(&world), web(&world, "web:1"));
}

#[test]
fn rollback_keeps_protections_and_newer_services_and_runs_no_job() {
    let version = |world: &World, image, target: u16, allowed| {
        let (hosts, allow) = (
            format!("orch.http.{target}.hosts"),
            format!("orch.endpoint.publish.{target}/tcp.allow"),
        );
        let mut spec = with_labels(
            web(world, image),
            &[(&hosts, "shop.test"), (&allow, allowed)],
        );
        spec.endpoint.ports.push(PortConfig {
            name: String::new(),
            protocol: Protocol::Tcp,
            target,
            published: Some(8080),
            mode: PublishMode::Ingress,
        });
        let mut job = world.spec("migrate", 1);
        job.task.container.image = image.to_owned();
        job.mode = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 1,
        };
        vec![spec, job]
    };
    let mut world = World::new();
    deploy(&mut world, |world| version(world, "web:1", 80, "0.0.0.0/0"));
    deploy(&mut world, |world| {
        [
            version(world, "web:2", 81, "10.0.0.0/8"),
            vec![world.spec("new", 1)],
        ]
        .concat()
    });
    let others = |world: &World| ["migrate", "new"].map(|key| world.service(key).unwrap().clone());
    let before = others(&world);
    assert_eq!(roll_back(&mut world, Some(1)).unwrap().len(), 2);
    let mut expected = version(&world, "web:1", 80, "10.0.0.0/8").remove(0);
    expected.task.force_update = deployed(&world).task.force_update;
    assert_eq!((deployed(&world), others(&world)), (&expected, before));
}

#[test]
fn rollback_restores_configs_but_not_secrets() {
    let mut world = World::new();
    for version in 1..=4 {
        let mut service = web(&world, "web:1");
        for kind in [FileKind::Config, FileKind::Secret] {
            let spec = FileSpec {
                name: name("file"),
                labels: Labels::from([(NAMESPACE.to_owned(), SHOP.to_owned())]),
                data: Content(vec![version]),
                is_template: false,
            };
            let command = match world.bench.state.file_by_name(kind, &spec.name) {
                Some(old) => Command::ReplaceFile {
                    id: old.id.clone(),
                    version: old.meta.version,
                    spec,
                    except: names(&["web"]),
                },
                None => Command::CreateFile { kind, spec },
            };
            let file =
                crate::base::ids::FileId::parse(&world.run(command).unwrap().unwrap()).unwrap();
            let (source, target) = (name("file"), "file".to_owned());
            service.task.container.files.push(FileMount {
                file,
                kind,
                source,
                target,
                uid: 0,
                gid: 0,
                mode: 0o444,
            });
        }
        // The last content only clears away what no service needs.
        if version < 4 {
            deploy(&mut world, |_| vec![service.clone()]);
        }
    }
    // As `down` does for a second Compose file.
    let removal = Removal {
        configs: Names::from_iter(
            world
                .bench
                .state
                .stack_files(SHOP)
                .map(|file| file.spec.name.clone()),
        ),
        ..Removal::default()
    };
    assert!(removal.configs.len() > 1);
    finish(&mut world, |world| {
        world.request(Operation::Remove(removal.clone()), Graph::default())
    });
    roll_back(&mut world, Some(1)).unwrap();
    let files = deployed(&world).task.container.files.iter();
    let contents = files.map(|mount| world.bench.state.file(&mount.file).unwrap().spec.data.0[0]);
    assert_eq!(Vec::from_iter(contents), [1, 4]);
}

#[test]
fn rollback_is_refused_for_other_data_mounts_and_beyond_the_callers_rights() {
    type Edit = fn(&mut ServiceSpec);
    let cases: [(Edit, &str); 2] = [
        (
            |spec| spec.task.container.mounts[0].target = "/old".to_owned(),
            "data mount",
        ),
        (
            |spec| {
                spec.task
                    .container
                    .capability_add
                    .push("CAP_SYS_ADMIN".to_owned())
            },
            "Capabilit",
        ),
    ];
    for (edit, reason) in cases {
        let mut world = World::new();
        let mut first = web(&world, "web:1");
        edit(&mut first);
        deploy(&mut world, |_| vec![first.clone()]);
        deploy(&mut world, |world| vec![web(world, "web:2")]);
        world.actor = Actor::with_role(Role::Deployer);
        world.actor.rights.stacks.insert(SHOP.parse().unwrap());
        let error = roll_back(&mut world, None).unwrap_err();
        assert!(format!("{error:?}").contains(reason), "{error:?}");
        assert_eq!(*deployed(&world), web(&world, "web:2"));
    }
}

#[test]
fn rollback_restores_a_worker_that_now_exits_with_zero_but_reruns_no_slow_one_shot() {
    for (finishing, expected) in [(&["web:2"][..], "web:1"), (&["web:1", "web:2"], "web:2")] {
        let mut world = World::new();
        for image in ["web:1", "web:2"] {
            let mut spec = with_labels(web(&world, image), &[("orch.failover", "always")]);
            spec.task.restart = Some(RestartPolicy {
                condition: RestartCondition::None,
                delay: None,
                max_attempts: 0,
                window: None,
            });
            deploy(&mut world, |_| vec![spec.clone()]);
            if finishing.contains(&image) {
                let task = world.bench.serving(&world.service("web").unwrap().id);
                world.bench.report(&task, TaskState::Complete);
            }
        }
        roll_back(&mut world, Some(1)).unwrap();
        assert_eq!(deployed(&world).task.container.image, expected);
    }
}

#[test]
fn later_trouble_fails_no_deployment_and_undone_versions_are_no_way_back() {
    let mut world = World::new();
    for image in ["web:1", "web:2", "web:3"] {
        deploy(&mut world, |world| vec![web(world, image)]);
        let task = world.bench.serving(&world.service("web").unwrap().id);
        world.bench.report(&task, TaskState::Failed);
        pass_monitoring(&mut world);
    }
    assert!(
        world
            .bench
            .state
            .history(SHOP)
            .all(|it| it.outcome == Outcome::Succeeded)
    );
    for (number, image) in [(None, "web:2"), (None, "web:1")] {
        roll_back(&mut world, number).unwrap();
        assert_eq!(deployed(&world).task.container.image, image);
    }
}

#[test]
fn rollback_is_refused_if_only_a_removed_service_or_route_differs() {
    for is_service_removed in [true, false] {
        let mut world = World::new();
        let route = [("orch.http.80.hosts", "a.test")];
        deploy(&mut world, |world| {
            vec![
                with_labels(web(world, "web:1"), &route),
                world.spec("db", 1),
            ]
        });
        if is_service_removed {
            let db = world.service("db").unwrap().id.clone();
            world
                .bench
                .write(|tx| crate::control::remove_service(tx, &db))
                .unwrap();
        } else {
            deploy(&mut world, |world| vec![web(world, "web:1")]);
        }
        let error = roll_back(&mut world, Some(1)).unwrap_err().to_string();
        assert!(error.contains("Revert the commit"), "{error}");
    }
}
