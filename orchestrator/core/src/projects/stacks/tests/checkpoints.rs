//! Checkpoints by schedule, their shared freeze, their retention, and restore points.

use orch_common::labels::endpoint::PRIMARY;
use orch_project::data::RestoreSource;

use super::data_world::Shop;
use super::*;
use crate::base::ids::CopyId;
use crate::control::VolumeCommand;
use crate::control::stack::data::{Moment, checkpoints, reason_to_keep};
use crate::control::stack::{StackCommand, current_stack};
use crate::objects::freeze::Freeze;
use crate::objects::mount::MountSource;
use crate::objects::node::NodeState;
use crate::objects::operation::{OperationEvent, Phase, VolumeReport};
use crate::objects::options::volumes::{BACKUP, KEEP, MAX_PAUSE, MOUNTS};
use crate::testing::fixture::faults::with_mount;
use crate::volumes::snapshots::{Retention, Rules};
use crate::volumes::volume_lifecycle::{self, recovery_plan};

const HOURLY: (&str, &str) = (BACKUP, "@every 1h");

fn scheduled() -> Shop {
    let mut shop = Shop::new();
    // The two schedules begin at different times.
    shop.deploy(vec![with_labels(shop.service("db", 0), &[HOURLY])]);
    let web = with_labels(shop.service("web", 1), &[HOURLY, (MAX_PAUSE, "5s")]);
    shop.deploy(vec![web]);
    shop
}

fn next_hour(shop: &mut Shop) {
    shop.world.wait(3600);
    shop.world.settle();
}

/// Whether the last checkpoint is complete, and its number of volumes.
fn last(shop: &Shop) -> (bool, usize) {
    let contents = shop.contents();
    let all = checkpoints(&shop.world.bench.state, SHOP, &contents);
    let last = all.last().unwrap();
    (last.is_complete(), last.volumes().len())
}

/// The step of the backup on each node.
fn steps(shop: &Shop) -> [Option<Freeze>; 2] {
    [0, 1].map(|index| {
        let (bench, node) = (&shop.world.bench, shop.world.bench.node(index));
        let mut operations = bench.state.operations();
        operations.find(|it| it.worker == node)?.freeze()
    })
}

fn tell(shop: &mut Shop, index: usize, event: OperationEvent) {
    let (state, node) = (shop.world.bench.state.clone(), shop.world.bench.node(index));
    let id = state
        .operations()
        .find(|it| it.worker == node)
        .unwrap()
        .id
        .clone();
    let phase = Phase::Preparing;
    let reports = vec![VolumeReport::Operation { id, phase, event }];
    shop.world
        .bench
        .change(|tx| volume_lifecycle::report(tx, &node, reports));
    shop.world.elect();
    shop.world.settle();
}

#[test]
fn no_task_resumes_before_all_are_frozen_by_command_or_by_schedule() {
    use Freeze::{Copying, Due, Frozen, Ready, Released};
    for is_by_command in [true, false] {
        let mut shop = scheduled();
        match is_by_command {
            true => drop(shop.begin_backup("").unwrap()),
            false => next_hour(&mut shop),
        }
        for operation in shop.world.bench.state.operations() {
            assert_eq!(operation.backup().unwrap().method.max_pause.as_secs(), 5);
        }
        for (node, step, expected) in [
            (0, Ready, [Ready, Copying]),
            (0, Frozen, [Ready, Copying]),
            (1, Ready, [Due, Due]),
            (1, Frozen, [Due, Frozen]),
            (1, Ready, [Due, Frozen]),
            (0, Frozen, [Released, Released]),
        ] {
            tell(&mut shop, node, OperationEvent::Reached(step));
            assert_eq!(steps(&shop), expected.map(Some));
        }
        shop.work(&[0, 1]);
        assert_eq!(last(&shop), (true, 4));
    }
}

#[test]
fn freeze_waits_neither_for_a_failed_backup_nor_for_a_node_that_hangs_or_is_down() {
    let faults: [fn(&mut Shop); 3] = [
        |shop| shop.world.wait(15 * 60),
        |shop| tell(shop, 1, OperationEvent::Failed("no space".to_owned())),
        |shop| shop.world.bench.set_node(1, NodeState::Down),
    ];
    for fault in faults {
        let mut shop = scheduled();
        next_hour(&mut shop);
        tell(&mut shop, 0, OperationEvent::Reached(Freeze::Ready));
        fault(&mut shop);
        shop.world.settle();
        assert_eq!(steps(&shop)[0], Some(Freeze::Due));
        shop.work(&[0]);
        assert_eq!(last(&shop), (false, 2));
    }
}

#[test]
fn group_is_one_backup_despite_other_rules_and_a_replicated_database_is_saved_beside_the_freeze() {
    let mut shop = Shop::new();
    shop.back_up("");
    let db = with_labels(shop.service("db", 0), &[(KEEP, "last=2,daily=3")]);
    let mut worker = with_labels(shop.service("worker", 0), &[(KEEP, "last=5")]);
    let mut shared = db.task.container.mounts[0].clone();
    shared.target = "/shared".to_owned();
    worker.task.container.mounts.push(shared);
    let web = with_labels(shop.service("web", 1), &[(PRIMARY, "exec:true")]);
    let web = with_mount(web, MountSource::bind("/etc/timezone".to_owned()));
    shop.deploy(vec![db, worker, web]);
    let id = shop.begin_backup("").unwrap();
    let state = shop.world.bench.state.clone();
    assert_eq!(
        (state.operations().count(), steps(&shop)),
        (2, [None, None])
    );
    let group = state.operations().find(|it| it.volumes.len() == 4).unwrap();
    let rules = Rules::from([("daily".to_owned(), 3), ("last".to_owned(), 5)]);
    assert_eq!(group.backup().unwrap().method.keep, rules);
    shop.finish(&id);
}

#[test]
fn short_schedule_waits_for_the_slowest_volume_and_stays_complete() {
    let mut shop = scheduled();
    next_hour(&mut shop);
    shop.work(&[0]);
    next_hour(&mut shop);
    assert_eq!(shop.world.bench.state.operations().count(), 1);
    shop.work(&[1, 0]);
    let contents = shop.contents();
    let all = checkpoints(&shop.world.bench.state, SHOP, &contents);
    let scheduled = all.iter().filter(|it| it.first().set().is_some());
    assert_eq!(
        Vec::from_iter(scheduled.map(|it| it.is_complete())),
        [true; 2]
    );
}

#[test]
fn host_path_makes_checkpoints_incomplete_and_a_problem_until_its_service_opts_out() {
    let mut shop = scheduled();
    let db = with_labels(shop.service("db", 0), &[HOURLY]);
    let db = with_mount(db, MountSource::bind("/srv".to_owned()));
    let errors = |shop: &Shop| {
        let volumes = shop.world.bench.state.volumes();
        String::from_iter(volumes.filter_map(|it| it.backups.error.clone()))
    };
    shop.deploy(vec![db.clone()]);
    next_hour(&mut shop);
    shop.work(&[0, 1]);
    assert_eq!(last(&shop), (false, 4));
    assert!(errors(&shop).contains("lack /srv"), "{}", errors(&shop));
    shop.deploy(vec![with_labels(db, &[(MOUNTS, "prefer")])]);
    next_hour(&mut shop);
    shop.work(&[0, 1]);
    assert_eq!((last(&shop), errors(&shop).as_str()), ((true, 4), ""));
}

#[test]
fn retention_waits_for_the_whole_checkpoint_and_keeps_the_last_complete_one() {
    let mut shop = scheduled();
    let expired = |shop: &Shop| {
        let ([contents], state) = (shop.contents(), &shop.world.bench.state);
        let all = contents.catalog.of("shop_db.a");
        let last = all.last().unwrap();
        let retention = Retention {
            checkpoint_rules: None,
            operation: CopyId::LOWEST,
            rules: Rules::from([("last".to_owned(), 1)]),
            latest: last.id.clone(),
            now: last.time,
        };
        let record = state.volume_by_name("shop_db.a").unwrap();
        let expired = retention.expired(&contents.catalog, last.writer().unwrap(), record);
        let position = |it| all.iter().position(|other| other == it).unwrap();
        Vec::from_iter(expired.into_iter().map(position))
    };
    next_hour(&mut shop);
    shop.work(&[0, 1]);
    assert_eq!(expired(&shop), [0]);
    next_hour(&mut shop);
    shop.work(&[0]);
    assert_eq!(expired(&shop), [0_usize; 0]);
    tell(&mut shop, 1, OperationEvent::Failed("no space".to_owned()));
    assert_eq!(expired(&shop), [0]);
    next_hour(&mut shop);
    shop.work(&[0, 1]);
    assert_eq!(expired(&shop), [0, 1, 2]);
}

/// Carries out the backups that have begun, and the retention of each of their volumes.
fn save_and_expire(shop: &mut Shop) {
    let backups = Vec::from_iter(shop.world.bench.state.operations().cloned());
    shop.work(&[0, 1]);
    for operation in backups {
        let (backup, state) = (operation.backup().unwrap(), shop.world.bench.state.clone());
        for record in operation.volumes.iter().filter_map(|it| state.volume(it)) {
            let retention = Retention {
                operation: operation.id.clone(),
                rules: backup.method.keep.clone(),
                checkpoint_rules: backup.checkpoint_rules.clone(),
                latest: record.backups.last.clone().unwrap().id,
                now: shop.world.bench.now,
            };
            let [contents] = shop.contents();
            let expired = retention.expired(&contents.catalog, &backup.writer, record);
            let ids = contents.catalog.with_receipts(&expired);
            // The next IDs come from the length of the list.
            for listed in shop.repository.iter_mut().filter(|it| ids.contains(&it.id)) {
                listed.tags.clear();
            }
        }
    }
}

/// The number of volumes in each checkpoint. All must be complete.
fn sizes(shop: &Shop) -> Vec<usize> {
    let contents = shop.contents();
    let mut all = checkpoints(&shop.world.bench.state, SHOP, &contents);
    all.retain(|it| it.first().set().is_some());
    assert!(all.iter().all(|it| it.is_complete()));
    Vec::from_iter(all.iter().map(|it| it.volumes().len()))
}

#[test]
fn retention_leaves_no_part_of_a_checkpoint_whatever_the_rules_and_volumes() {
    let mut shop = Shop::new();
    let keeping = |shop: &Shop, key, node, rule| {
        with_labels(shop.service(key, node), &[HOURLY, (KEEP, rule)])
    };
    shop.deploy(vec![
        keeping(&shop, "db", 0, "last=1"),
        keeping(&shop, "web", 1, "last=2"),
    ]);
    for hour in 0..8 {
        if hour == 3 {
            let mut web = keeping(&shop, "web", 1, "last=2");
            web.task.container.mounts.pop();
            shop.deploy(vec![web]);
        }
        next_hour(&mut shop);
        save_and_expire(&mut shop);
    }
    // Those that were kept when the volume was dropped, and the two newest.
    assert_eq!(sizes(&shop), [4, 4, 3, 3]);
}

#[test]
fn checkpoint_with_an_anonymous_volume_from_before_down_stays_for_thirty_days() {
    let mut shop = Shop::undeployed(World::new());
    for generation in ["1a2de983aee", "1a2de983aef", "1a2de983af0"] {
        let mut db = with_labels(shop.service("db", 0), &[HOURLY, (KEEP, "last=1")]);
        if let MountSource::Volume { name, .. } = &mut db.task.container.mounts[1].source {
            *name = Some(format!(
                "shop_db_d-4823e769_{generation}_{{{{.Task.Slot}}}}"
            ));
        }
        shop.deploy(vec![db]);
        for _ in 0..2 {
            next_hour(&mut shop);
            save_and_expire(&mut shop);
        }
    }
    assert_eq!(sizes(&shop), [2, 2, 2]);
    shop.world.wait(30 * 24 * 3600);
    next_hour(&mut shop);
    save_and_expire(&mut shop);
    assert_eq!(sizes(&shop), [2]);
}

#[test]
fn only_a_backup_by_command_holds_up_the_removal_of_its_volume() {
    for is_by_command in [true, false] {
        let mut shop = scheduled();
        let name = "shop_db.a".to_owned();
        if is_by_command {
            let backup = VolumeCommand::Backup {
                name: name.clone(),
                repository: None,
            };
            shop.world.run(Command::Volume(backup)).unwrap();
        } else {
            next_hour(&mut shop);
        }
        finish(&mut shop.world, |world| {
            let removal = Removal {
                services: names(&["db"]),
                ..Removal::default()
            };
            world.request(Operation::Remove(removal), Graph::default())
        });
        let removal = shop
            .world
            .run(Command::Volume(VolumeCommand::Remove(name.clone())));
        assert_eq!(removal.is_err(), is_by_command, "{removal:?}");
        let operations = shop.world.bench.state.operations_of(&name).count();
        assert_eq!(operations, usize::from(is_by_command));
    }
}

#[test]
fn snapshots_without_a_checkpoint_are_grouped_and_can_be_restored_by_their_id() {
    let mut shop = Shop::new();
    for _ in 0..2 {
        for name in ["shop_db.a", "shop_web.a"] {
            shop.world.wait(20);
            let (name, repository) = (name.to_owned(), None);
            let backup = VolumeCommand::Backup { name, repository };
            shop.world.run(Command::Volume(backup)).unwrap();
            shop.work(&[0, 1]);
        }
    }
    let contents = shop.contents();
    let all = checkpoints(&shop.world.bench.state, SHOP, &contents);
    let sizes = all.iter().map(|it| (it.is_complete(), it.volumes().len()));
    assert_eq!(Vec::from_iter(sizes), [(true, 4); 2]);
    let id = shop.begin_restore(all[0].short_id(), false).unwrap();
    shop.finish(&id);
}

fn restore(shop: &mut Shop, name: &str) {
    let id = shop.begin_restore(name, false).unwrap();
    shop.finish(&id);
    shop.report_disks();
}

/// The restore point that has a copy.
fn point_with(shop: &Shop, id: &CopyId) -> RestoreSource {
    let stack = current_stack(&shop.world.bench.state, SHOP);
    let mut points = stack.restore_points();
    let point = points.find(|point| point.copies.values().flatten().any(|copy| copy.id == *id));
    RestoreSource::Kept(point.unwrap().id().unwrap().to_string())
}

#[test]
fn undo_reaches_todays_data_after_any_number_of_restores_and_loses_nothing_itself() {
    let mut shop = Shop::new();
    shop.back_up("safe");
    let mut states = vec![shop.copies()];
    for _ in 0..3 {
        restore(&mut shop, "safe");
        states.push(shop.copies());
    }
    for expected in states[..3].iter().rev() {
        shop.undo();
        assert_eq!(shop.copies(), *expected);
    }
    assert!(shop.restore_from(RestoreSource::Undo).is_err());
    let stack = current_stack(&shop.world.bench.state, SHOP);
    assert_eq!(stack.restore_points().count(), 3);
    let source = point_with(&shop, &states[3][0]);
    let id = shop.restore_from(source).unwrap();
    shop.finish(&id);
    assert_eq!(
        (&shop.copies(), shop.running().as_str()),
        (&states[3], "db web:v1")
    );
    shop.undo();
    assert_eq!(shop.copies(), states[0]);
}

#[test]
fn restore_point_brings_its_code_back_if_a_later_restore_has_rolled_that_back() {
    let mut shop = Shop::new();
    shop.back_up("safe");
    shop.deploy(shop.version("v2"));
    let today = shop.copies();
    restore(&mut shop, "safe");
    let id = shop.begin_restore("safe", true).unwrap();
    shop.finish(&id);
    shop.report_disks();
    let id = shop.restore_from(point_with(&shop, &today[0])).unwrap();
    shop.finish(&id);
    assert_eq!(
        (shop.copies(), shop.running().as_str()),
        (today, "db web:v2")
    );
}

#[test]
fn time_after_a_restore_means_the_restored_data_and_not_the_abandoned_history() {
    let mut shop = Shop::new();
    let ids = |shop: &Shop, moment| {
        shop.with_choice(&moment, false, |choice| {
            Vec::from_iter(choice.snapshots.values().map(|(_, it)| it.id.clone()))
        })
    };
    shop.back_up("good");
    shop.back_up("bad");
    let before = shop.world.bench.now;
    shop.world.wait(60);
    restore(&mut shop, "good");
    let after = shop.world.bench.now;
    // Only the tags of later snapshots still say what the volumes had then.
    shop.back_up("");
    restore(&mut shop, "bad");
    for (time, name) in [(before, "bad"), (after, "good")] {
        let expected = ids(&shop, Moment::Named(name.to_owned())).unwrap();
        assert_eq!(ids(&shop, Moment::At(time)).unwrap(), expected, "{name}");
    }
    shop.world.wait(60);
    shop.undo();
    let refusal = ids(&shop, Moment::At(shop.world.bench.now)).unwrap_err();
    assert!(refusal.contains("got other data"), "{refusal}");
}

#[test]
fn older_code_starts_on_the_data_of_a_lost_deployment_only_after_a_user_has_stopped_it() {
    let mut shop = Shop::new();
    shop.back_up("");
    let before = shop.world.bench.state.clone();
    shop.deploy(shop.version("v2"));
    shop.back_up("migrated");
    shop.world.bench.go_back_to(&before);
    shop.world.bench.lose(0);
    let contents = shop.contents();
    let plan = recovery_plan::Plan::new(&shop.world.bench.state, &contents, None);
    assert!(plan.picks.is_empty(), "{:?}", plan.picks.keys());
    assert!(plan.doubts["shop_db.a"].contains("from deployment 2"));
    let refusal = shop.with_choice(&Moment::Last, false, |_| ()).unwrap_err();
    assert!(refusal.contains("compose -p shop stop"), "{refusal}");
    let stop = Operation::Stop(names(&["db", "web"]));
    shop.world
        .submit(shop.world.request(stop, Graph::default()))
        .unwrap();
    shop.world.settle();
    shop.with_choice(&Moment::Last, false, |_| ()).unwrap();
}

#[test]
fn prune_spares_a_project_with_a_schedule() {
    assert_eq!(reason_to_keep(&Shop::new().world.bench.state, SHOP), None);
    let reason = reason_to_keep(&scheduled().world.bench.state, SHOP).unwrap();
    assert!(reason.contains("schedule"), "{reason}");
}

#[test]
fn named_checkpoint_keeps_its_code_through_any_number_of_deployments_until_it_is_removed() {
    let mut shop = Shop::new();
    let checkpoint = shop.back_up("safe");
    let failed = shop.begin_backup("failed").unwrap();
    for node in [0, 1] {
        tell(&mut shop, node, OperationEvent::Failed("full".to_owned()));
    }
    assert!(shop.world.plan(&failed).has_failed());
    for number in 2..15 {
        shop.deploy(shop.version(&format!("v{number}")));
    }
    let first = |shop: &Shop| shop.world.bench.state.history(SHOP).last().unwrap().clone();
    assert!(!first(&shop).is_way_back());
    let id = shop.begin_restore("safe", true).unwrap();
    shop.finish(&id);
    assert_eq!(shop.running(), "db web:v1");

    let release = StackCommand::ForgetCheckpoint {
        stack: SHOP.to_owned(),
        id: checkpoint,
    };
    shop.world.run(Command::Stack(release)).unwrap();
    assert_eq!((first(&shop).key.number, &first(&shop).specs), (1, &None));
}
