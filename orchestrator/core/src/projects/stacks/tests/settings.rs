//! What the record keeps from one deployment to the next, and what it refuses.

use orch_project::labels::NAMESPACE;
use orch_project::record::{Flags, Record};

use super::*;
use crate::control::stack::current_stack;
use crate::objects::mount::MountSource;
use crate::objects::{Content, FileSpec, Labels, ServiceSpec};

const POLICY: &str = "orch.policy.to";

fn record(world: &World) -> Record {
    current_stack(&world.bench.state, SHOP).record
}

fn deployment_of(submission: &mut Submission) -> &mut Deployment {
    let Operation::Deploy(deployment) = &mut submission.request.operation else {
        panic!("the request is not a deployment");
    };
    deployment
}

fn with_flag(mut submission: Submission, flag: &str, value: &str) -> Submission {
    let deployment = deployment_of(&mut submission);
    for name in &deployment.services {
        let flags = Flags::from([(flag.to_owned(), value.to_owned())]);
        deployment.settings.insert(name.clone(), flags);
    }
    submission
}

fn up_with(world: &World, spec: ServiceSpec) -> Submission {
    world.deployment(Deployment::default(), vec![spec], Graph::default())
}

fn down(world: &mut World) {
    finish(world, |world| {
        let removal = Removal {
            services: record(world).services.into_keys().collect(),
            ..Removal::default()
        };
        world.request(Operation::Remove(removal), Graph::default())
    });
}

fn update_by_hand(world: &mut World, change: impl Fn(ServiceSpec) -> ServiceSpec) {
    let db = world.service("db").unwrap().clone();
    let update = Command::UpdateService {
        id: db.id,
        version: db.meta.version,
        spec: Box::new(change(db.spec)),
        credentials: None,
    };
    world.run(update).unwrap();
}

/// `db` with only this named volume.
fn db_on(world: &World, volume: &str) -> ServiceSpec {
    let mut spec = world.spec("db", 1);
    let mounts = &mut spec.task.container.mounts;
    mounts.truncate(1);
    if let MountSource::Volume { name, .. } = &mut mounts[0].source {
        *name = Some(volume.to_owned());
    }
    spec
}

#[test]
fn flags_outlive_a_failed_deployment_and_only_those_for_backups_outlive_down() {
    for (flag, outlives_down) in [("ports", false), ("backup", true)] {
        let mut world = World::new();
        finish(&mut world, |world| up(world, "db:1"));
        let id = world
            .submit(with_flag(up(&world, BROKEN), flag, "x"))
            .unwrap();
        world.settle();
        world.cancel(&id);
        world.settle();
        let settings = record(&world).settings;
        assert_eq!(
            ["db", "web"].map(|key| &settings[&name(key)][flag]),
            ["x", "x"]
        );

        down(&mut world);
        world.wait(200);
        world.settle();
        let after = record(&world);
        assert!(after.settings.is_empty());
        assert_eq!(after.former_settings.len(), 2 * usize::from(outlives_down));
        assert_eq!(world.bench.state.files().count(), 0);
    }
}

#[test]
fn flags_outlive_a_change_of_mode() {
    let mut world = World::new();
    finish(&mut world, |world| up_with(world, world.spec("db", 1)));
    finish(&mut world, |world| {
        let mut spec = world.spec("db", 1);
        spec.mode = ServiceMode::Global;
        let mut submission = with_flag(up_with(world, spec), "ports", "auto");
        deployment_of(&mut submission).recreated = names(&["db"]);
        submission
    });
    assert_eq!(world.service("db").unwrap().spec.mode, ServiceMode::Global);
    assert_eq!(record(&world).settings["shop_db"]["ports"], "auto");
}

#[test]
fn protection_that_was_added_by_hand_stays_until_a_hand_or_a_file_removes_it() {
    let mut world = World::new();
    let plain = world.spec("db", 1);
    let closed = with_labels(plain.clone(), &[(POLICY, "none")]);
    let is_closed_after = |world: &mut World, spec: &ServiceSpec| {
        finish(world, |world| up_with(world, spec.clone()));
        world
            .service("db")
            .unwrap()
            .spec
            .labels
            .contains_key(POLICY)
    };
    assert!(!is_closed_after(&mut world, &plain));
    update_by_hand(&mut world, |_| closed.clone());
    assert!(is_closed_after(&mut world, &plain));
    assert!(is_closed_after(&mut world, &plain));
    update_by_hand(&mut world, |_| plain.clone());
    assert!(!is_closed_after(&mut world, &plain));

    update_by_hand(&mut world, |_| closed.clone());
    assert!(is_closed_after(&mut world, &closed));
    assert!(
        !is_closed_after(&mut world, &plain),
        "the file has owned it"
    );
}

#[test]
fn other_volume_in_place_of_data_is_refused_until_the_file_chooses_it() {
    let mut world = World::new();
    finish(&mut world, |world| {
        up_with(world, db_on(world, "shop_data"))
    });
    let before = world.bench.state.version();
    let mut test = up_with(&world, db_on(&world, "shop_test"));
    let refusal = world.submit(test.clone()).unwrap_err().to_string();
    assert!(
        refusal.contains("x-orch: {moved: {test: test}}"),
        "{refusal}"
    );
    assert_eq!(world.bench.state.version(), before);
    deployment_of(&mut test)
        .chosen_data
        .insert("test".to_owned());
    finish(&mut world, |_| test.clone());
    assert_eq!(record(&world).data.0["db"][0].source, "shop_test");
}

#[test]
fn branch_gets_the_volume_of_another_project_only_as_an_external_one() {
    let mut world = World::new();
    finish(&mut world, |world| up_with(world, db_on(world, "pgdata")));
    for (ports, is_external, is_refused) in [("auto", false, true), ("auto", true, false)] {
        let mut spec = with_labels(db_on(&world, "pgdata"), &[(NAMESPACE, "branch")]);
        spec.name = "branch_db".to_owned();
        if let MountSource::Volume { labels, .. } = &mut spec.task.container.mounts[0].source {
            labels.clear();
            if !is_external {
                labels.insert(NAMESPACE.to_owned(), "branch".to_owned());
            }
        }
        let mut submission = with_flag(up_with(&world, spec), "ports", ports);
        (submission.stack, submission.version) = ("branch".to_owned(), 0);
        let refusal = world
            .submit(submission)
            .err()
            .map(|error| error.to_string());
        let names_owner = refusal
            .as_ref()
            .map(|it| it.contains("project shop has too"));
        assert_eq!(names_owner, is_refused.then_some(true), "{refusal:?}");
    }
}

#[test]
fn anonymous_volumes_get_a_name_of_their_own_only_after_down_or_a_renewal() {
    let mut world = World::new();
    assert_eq!(record(&world).generation("db", true), None);
    finish(&mut world, |world| up(world, "db:1"));
    assert_eq!(record(&world).generation("db", false), None);
    let renewed = record(&world).generation("db", true).unwrap();
    down(&mut world);
    assert_eq!(record(&world).generation("db", false), Some(renewed));
}

#[test]
fn state_in_released_configs_and_labels_moves_into_the_record() {
    let mut world = World::new();
    let labels = [("orchctl.compose.flag.ports", "auto"), (POLICY, "none")];
    let id = world
        .bench
        .create(with_labels(world.spec("db", 1), &labels));
    for (name, key, value) in [
        ("shop_home", "orch.compose.node", "n1"),
        (
            "shop_orchctl-mounts",
            "orchctl.compose.mounts",
            r#"{"old":[{"Source":"/srv"}]}"#,
        ),
    ] {
        let labels = [(key, value), (NAMESPACE, SHOP)];
        let spec = FileSpec {
            name: name.to_owned(),
            labels: Labels::from(labels.map(|(key, value)| (key.to_owned(), value.to_owned()))),
            data: Content(vec![1]),
            is_template: false,
        };
        let created = world
            .bench
            .write(|tx| control::create_file(tx, FileKind::Config, spec));
        created.unwrap();
    }
    world.bench.simulate_nodes();
    let before = (world.bench.service(&id), world.bench.tasks(&id));
    world.settle();
    let record = &world.bench.state.stack_by_name(SHOP).unwrap().record;
    assert!(record.id.is_some() && record.configs.is_empty());
    assert_eq!(record.home.as_deref(), Some("n1"));
    assert_eq!(record.settings["shop_db"]["ports"], "auto");
    assert_eq!(record.added_protections["shop_db"].len(), 1);
    assert_eq!(Vec::from_iter(record.data.0.keys()), ["db", "old"]);
    assert_eq!(world.bench.state.files().count(), 0);
    assert_eq!((world.bench.service(&id), world.bench.tasks(&id)), before);
}
