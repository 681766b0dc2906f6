//! `compose restore`, with faults and other commands in each of its phases.

use orch_project::data::RestoreSource;
use orch_project::history::Outcome;

use super::data_world::Shop;
use super::history::pass_monitoring;
use super::*;
use crate::base::ids::CopyId;
use crate::control::VolumeCommand;
use crate::monitoring::problems;
use crate::objects::Hindrance;
use crate::objects::node::NodeState;
use crate::objects::operation::{CopyEvent, VolumeReport};
use crate::objects::options::placement::FAILOVER;
use crate::objects::task::{RestartCondition, RestartPolicy};
use crate::tasks::task_state::TaskState;
use crate::volumes::volume_lifecycle;

/// The backup `safe` is of the first version, and the second one runs.
fn after_bad_deployment() -> Shop {
    let mut shop = Shop::new();
    shop.back_up("safe");
    shop.deploy(shop.version("v2"));
    shop
}

fn replaced(shop: &Shop, before: &[CopyId]) -> usize {
    shop.copies()
        .iter()
        .zip(before)
        .filter(|(new, old)| new != old)
        .count()
}

/// The second node cannot put a restored copy in place.
fn fail_installation(shop: &mut Shop, with_deployment: bool) {
    let id = shop.begin_restore("safe", with_deployment).unwrap();
    shop.work_once(1);
    shop.work(&[0]);
    let volume = shop.world.bench.state.volume_by_name("shop_web.a").unwrap();
    let report = VolumeReport::Copy {
        name: volume.name.clone(),
        id: volume.current.clone().unwrap().id,
        event: CopyEvent::Faulty("container x uses it".to_owned()),
    };
    let node = shop.world.bench.node(1);
    shop.world
        .bench
        .change(|tx| volume_lifecycle::report(tx, &node, vec![report]));
    shop.world.settle();
    assert!(shop.world.plan(&id).has_failed());
}

#[test]
fn restore_passes_only_through_safe_states_with_an_election_after_every_change() {
    let mut shop = after_bad_deployment();
    let (before, job) = (
        shop.copies(),
        shop.world.service("migrate").unwrap().job.clone(),
    );
    let id = shop.begin_restore("safe", true).unwrap();
    let mut seen = Vec::new();
    loop {
        seen.push(format!(
            "{} replaced: {}",
            replaced(&shop, &before),
            shop.running()
        ));
        shop.world.elect();
        let earlier = shop.world.bench.state.clone();
        shop.world.lead();
        let has_changed = shop.world.bench.state != earlier;
        if !(has_changed || shop.world.obey(0) || shop.work_once(0) || shop.work_once(1)) {
            break;
        }
    }
    seen.dedup();
    let expected = [
        "0 replaced: db web:v2",
        "0 replaced: db",
        "0 replaced: ",
        "4 replaced: ",
        "4 replaced: db",
        "4 replaced: db web:v1",
    ];
    assert_eq!(seen, expected);
    shop.finish(&id);
    assert_eq!(shop.world.service("migrate").unwrap().job, job);
    pass_monitoring(&mut shop.world);
    let newest = shop.world.bench.state.history(SHOP).next().unwrap();
    assert_eq!(
        (newest.origin.rollback_to, newest.outcome),
        (Some(1), Outcome::Succeeded)
    );

    shop.undo();
    assert_eq!(
        (shop.copies(), shop.running().as_str()),
        (before, "db web:v2")
    );
    let refusal = shop.restore_from(RestoreSource::Undo).unwrap_err();
    assert!(refusal.contains("no restore to undo"), "{refusal}");
}

#[test]
fn fault_or_cancellation_during_staging_stops_and_replaces_nothing() {
    let events: [fn(&mut World, &PlanId); 2] = [World::cancel, |world, _| {
        let cancel = VolumeCommand::Cancel("shop_web.a".to_owned());
        world.run(Command::Volume(cancel)).unwrap();
    }];
    for event in events {
        let mut shop = after_bad_deployment();
        let before = shop.copies();
        let id = shop.begin_restore("safe", true).unwrap();
        shop.work(&[0]);
        assert_eq!(shop.running(), "db web:v2");
        event(&mut shop.world, &id);
        shop.world.settle();
        assert!(shop.world.plan(&id).has_ended());
        assert_eq!(shop.world.bench.state.operations().count(), 0);
        assert_eq!(
            (shop.copies(), shop.running().as_str()),
            (before, "db web:v2")
        );
        shop.deploy(shop.version("v3"));
    }
}

#[test]
fn other_commands_are_refused_and_a_late_cancellation_changes_nothing() {
    let mut shop = after_bad_deployment();
    let id = shop.begin_restore("safe", false).unwrap();
    let stop = shop
        .world
        .request(Operation::Stop(names(&["db"])), Graph::default());
    let refusals = [
        shop.world.submit(stop).map_err(|error| error.to_string()),
        shop.begin_restore("safe", false),
        shop.begin_backup(""),
    ];
    for refusal in refusals {
        assert!(refusal.unwrap_err().contains("is being restored"));
    }
    shop.work_once(0);
    shop.work_once(1);
    shop.world.lead();
    shop.world.cancel(&id);
    shop.finish(&id);
    assert_eq!(shop.running(), "db web:v2");
}

#[test]
fn failed_replacement_keeps_everything_stopped_until_it_is_undone() {
    let mut shop = Shop::new();
    let mut report = with_labels(shop.version("v1").remove(1), &[("orch.cron", "* * * * *")]);
    report.name = name("report");
    shop.deploy(vec![report]);
    shop.back_up("safe");
    shop.deploy(shop.version("v2"));
    let before = shop.copies();
    fail_installation(&mut shop, true);
    // The node has recovered by itself, and a new leader has taken over.
    shop.world.elect();
    shop.work(&[0, 1]);
    shop.world.wait(300);
    shop.world.lead();
    assert_eq!(shop.running(), "");
    let runs = shop.world.service("report").unwrap().runs.clone().unwrap();
    assert_eq!(runs.left_out.unwrap().why, Hindrance::Restore);

    let id = |key| shop.world.service(key).unwrap().id.clone();
    let start = shop
        .world
        .request(Operation::Start(names(&["db"])), Graph::default());
    let submit = |it| Command::Stack(control::stack::StackCommand::Submit(Box::new(it)));
    let commands = [
        submit(start),
        submit(shop.up(shop.version("v2"))),
        Command::StartService(id("db")),
        Command::RunService(id("migrate")),
        Command::Wake(SHOP.to_owned()),
        Command::UpdateService {
            id: id("db"),
            version: shop.world.service("db").unwrap().meta.version,
            spec: Box::new(shop.service("db", 0)),
            credentials: None,
        },
    ];
    for command in commands {
        let refusal = shop.world.run(command).unwrap_err().to_string();
        assert!(refusal.contains("restore --undo"), "{refusal}");
    }
    assert!(has_failed_restore(&shop));
    shop.undo();
    assert!(!has_failed_restore(&shop));
    assert_eq!(
        (shop.copies(), shop.running().as_str()),
        (before, "db web:v2")
    );
}

fn has_failed_restore(shop: &Shop) -> bool {
    let bench = &shop.world.bench;
    let problems = problems::all(&bench.state, &bench.reports, bench.now);
    let mut kinds = problems.iter().map(|problem| problem.key.kind);
    kinds.any(|kind| kind == problems::Kind::RestoreFailed)
}

#[test]
fn repeated_restore_starts_the_project_and_its_undo_returns_to_before_the_first() {
    let mut shop = after_bad_deployment();
    let before = shop.copies();
    fail_installation(&mut shop, true);
    let id = shop.begin_restore("safe", true).unwrap();
    shop.finish(&id);
    assert_eq!(
        (replaced(&shop, &before), shop.running().as_str()),
        (4, "db web:v1")
    );
    shop.undo();
    assert_eq!(
        (shop.copies(), shop.running().as_str()),
        (before, "db web:v2")
    );
}

#[test]
fn return_to_the_point_of_a_failed_restore_ends_that_point() {
    let mut shop = after_bad_deployment();
    let before = shop.copies();
    fail_installation(&mut shop, false);
    shop.report_disks();
    let point = |shop: &Shop| {
        shop.world
            .bench
            .state
            .stack_by_name(SHOP)
            .unwrap()
            .last_restore
            .clone()
    };
    let source = RestoreSource::Kept(point(&shop).unwrap().id().unwrap().to_string());
    let id = shop.restore_from(source).unwrap();
    shop.finish(&id);
    assert_eq!((shop.copies(), point(&shop)), (before, None));
}

#[test]
fn node_that_fails_before_the_commit_leaves_all_volumes_as_they_were() {
    let mut shop = after_bad_deployment();
    let before = shop.copies();
    let id = shop.begin_restore("safe", false).unwrap();
    shop.work_once(0);
    shop.work_once(1);
    shop.world.lead();
    shop.world.bench.set_node(1, NodeState::Down);
    shop.work(&[0]);
    assert!(shop.world.plan(&id).has_failed());
    assert_eq!(shop.world.bench.state.operations().count(), 0);
    assert_eq!((&shop.copies(), shop.running().as_str()), (&before, ""));
    shop.world.bench.set_node(1, NodeState::Ready);
    shop.undo();
    assert_eq!(
        (shop.copies(), shop.running().as_str()),
        (before, "db web:v2")
    );
}

#[test]
fn stopped_newer_and_finished_services_do_not_start() {
    let mut shop = Shop::new();
    shop.back_up("safe");
    let mut seed = with_labels(shop.world.spec("seed", 1), &[(FAILOVER, "always")]);
    seed.task.container.mounts.clear();
    seed.task.restart = Some(RestartPolicy {
        condition: RestartCondition::None,
        delay: None,
        max_attempts: 0,
        window: None,
    });
    shop.deploy(vec![seed, shop.service("search", 0)]);
    let task = shop
        .world
        .bench
        .serving(&shop.world.service("seed").unwrap().id);
    shop.world.bench.report(&task, TaskState::Complete);
    finish(&mut shop.world, |world| {
        world.request(Operation::Stop(names(&["web"])), Graph::default())
    });
    let before = shop.copies();
    let id = shop.begin_restore("safe", true).unwrap();
    shop.finish(&id);
    assert_eq!(
        (replaced(&shop, &before), shop.running().as_str()),
        (4, "db")
    );
    shop.undo();
    assert_eq!(shop.running(), "db search");
}

#[test]
fn undone_migration_runs_again_only_with_up() {
    let mut shop = after_bad_deployment();
    let id = shop.begin_restore("safe", true).unwrap();
    shop.finish(&id);
    let runs_migration = |shop: &mut Shop, verb| {
        let job = shop.world.service("migrate").unwrap().clone();
        let deployment = Deployment {
            verb,
            forced: names(&["migrate"]),
            ..Deployment::default()
        };
        let specs = vec![job.spec.clone()];
        let submission = shop.world.deployment(deployment, specs, Graph::default());
        let id = shop.world.submit(submission).unwrap();
        shop.finish(&id);
        shop.world.service("migrate").unwrap().spec != job.spec
    };
    for verb in [Verb::Run, Verb::Scale, Verb::Rollback, Verb::Restart] {
        assert!(!runs_migration(&mut shop, verb), "{verb:?}");
    }
    assert!(runs_migration(&mut shop, Verb::Up));
    assert!(runs_migration(&mut shop, Verb::Restart));
}

#[test]
fn pruned_deployment_is_refused_before_anything_begins() {
    let mut shop = Shop::new();
    let unnamed = shop.back_up("");
    for tag in ["v2", "v3", "v4"] {
        shop.deploy(shop.version(tag));
    }
    let refusal = shop.begin_restore(unnamed.as_str(), true).unwrap_err();
    assert!(refusal.contains("deployment 1 are gone"), "{refusal}");
    assert_eq!(shop.world.bench.state.operations().count(), 0);
}

#[test]
fn restore_supersedes_a_deployment_that_hangs() {
    let mut shop = after_bad_deployment();
    let mut specs = shop.version("v3");
    specs[0].task.container.image = BROKEN.to_owned();
    let up = shop.world.submit(shop.up(specs)).unwrap();
    shop.world.settle();
    let id = shop.begin_restore("safe", true).unwrap();
    assert_eq!(
        shop.world.plan(&up).interruption,
        Some(Interruption::Superseded)
    );
    shop.finish(&id);
    assert_eq!(shop.running(), "db web:v1");
}

#[test]
fn running_project_is_not_restored_into_volumes_that_it_has_replaced_by_others() {
    let mut shop = Shop::new();
    shop.back_up("safe");
    finish(&mut shop.world, |world| {
        let removal = Removal {
            services: names(&["web"]),
            ..Removal::default()
        };
        world.request(Operation::Remove(removal), Graph::default())
    });
    let site = shop.world.deployment(
        Deployment::default(),
        vec![shop.service("site", 1)],
        Graph::default(),
    );
    let id = shop.world.submit(site).unwrap();
    shop.finish(&id);
    let refusal = shop.begin_restore("safe", false).unwrap_err();
    assert!(refusal.contains("no longer mount shop_web"), "{refusal}");

    finish(&mut shop.world, |world| {
        world.request(Operation::Stop(names(&["db", "site"])), Graph::default())
    });
    let id = shop.begin_restore("safe", false).unwrap();
    shop.finish(&id);
}
