//! The data that a restore has replaced: its upload, its expiry, and the way back to it.

use orch_project::data::RestoreSource;

use super::data_world::Shop;
use super::*;
use crate::control::VolumeCommand;
use crate::control::stack::current_stack;
use crate::control::stack::data::Moment;
use crate::monitoring::problems;
use crate::objects::Volume;
use crate::objects::node::NodeState;
use crate::objects::operation::{CopyEvent, OperationEvent, RestoreRequest, VolumeReport};
use crate::objects::volume::OldCopy;
use crate::volumes::snapshots::{Retention, Rules};
use crate::volumes::volume_lifecycle;

const DAY: u64 = 24 * 3600;
const VOLUME: &str = "shop_db.a";

/// The nodes have reported the replaced copies, and have yet to upload them.
fn restored() -> Shop {
    let mut shop = Shop::new();
    shop.back_up("safe");
    let id = shop.begin_restore("safe", false).unwrap();
    shop.finish(&id);
    shop.report_disks();
    shop.world.settle();
    shop
}

fn old_copies(shop: &Shop) -> Vec<OldCopy> {
    let volumes = shop.world.bench.state.volumes();
    volumes.flat_map(|it| it.old_copies.clone()).collect()
}

fn pass_days(shop: &mut Shop, days: u64) {
    shop.world.wait(days * DAY);
    shop.work(&[0, 1]);
}

fn report(shop: &mut Shop, event: CopyEvent) {
    let volume = shop.world.bench.state.volume_by_name(VOLUME).unwrap();
    let (name, old) = (volume.name.clone(), volume.old_copies[0].clone());
    let reports = vec![VolumeReport::Copy {
        name,
        id: old.id,
        event,
    }];
    shop.world
        .bench
        .change(|tx| volume_lifecycle::report(tx, &old.place.node, reports));
}

/// Returns one volume to the copy that its last restore has replaced.
fn adopt(shop: &mut Shop) {
    let (name, node) = (VOLUME.to_owned(), shop.world.bench.node(0));
    let adopt = VolumeCommand::Adopt {
        name,
        node,
        copy: None,
    };
    shop.world.run(Command::Volume(adopt)).unwrap();
}

fn has_failed_backup(shop: &Shop) -> bool {
    let bench = &shop.world.bench;
    let problems = problems::all(&bench.state, &bench.reports, bench.now);
    problems
        .iter()
        .any(|it| it.key.kind == problems::Kind::BackupFailed)
}

#[test]
fn copy_stays_until_it_is_uploaded_and_a_failed_upload_is_a_problem() {
    let mut shop = restored();
    for _ in 0..3 {
        for node in 0..2 {
            shop.work_once_with(node, |_, _| OperationEvent::Failed("offline".to_owned()));
        }
        report(&mut shop, CopyEvent::InTheWay);
        shop.world.wait(DAY);
        shop.world.settle();
    }
    assert!(has_failed_backup(&shop));
    assert_eq!(
        old_copies(&shop)
            .iter()
            .filter(|it| !it.has_expired())
            .count(),
        4
    );

    shop.work(&[0, 1]);
    assert!(!has_failed_backup(&shop));
    assert_eq!(old_copies(&shop), []);
}

#[test]
fn uploaded_copy_stays_for_a_day_unless_its_room_is_needed() {
    let mut shop = restored();
    shop.work(&[0, 1]);
    assert_eq!(
        old_copies(&shop)
            .iter()
            .filter_map(OldCopy::expires_at)
            .count(),
        4
    );
    report(&mut shop, CopyEvent::InTheWay);
    assert_eq!(
        old_copies(&shop)
            .iter()
            .filter(|it| it.has_expired())
            .count(),
        1
    );

    // Its node has lost the proof, so it is uploaded again.
    report(&mut shop, CopyEvent::Unsaved);
    let snapshots = shop.contents()[0].catalog.of(VOLUME).len();
    pass_days(&mut shop, 1);
    assert_eq!(shop.contents()[0].catalog.of(VOLUME).len(), snapshots + 1);
    assert_eq!(old_copies(&shop), []);
}

#[test]
fn replaced_data_is_never_the_default_and_retention_spares_it_for_thirty_days() {
    let mut shop = restored();
    shop.work(&[0, 1]);
    for moment in [Moment::Last, Moment::At(shop.world.bench.now)] {
        let is_replaced = shop.with_choice(&moment, false, |choice| {
            choice.snapshots.values().any(|(_, it)| it.is_replaced())
        });
        assert_eq!(is_replaced, Ok(false));
    }
    for (days, is_expired) in [(29, false), (1, true)] {
        pass_days(&mut shop, days);
        shop.back_up("");
        let (state, [contents]) = (&shop.world.bench.state, shop.contents());
        let record = state.volume_by_name(VOLUME).unwrap();
        let retention = Retention {
            operation: record.outcome.clone().unwrap().id,
            rules: Rules::from([("last".to_owned(), 1)]),
            checkpoint_rules: None,
            latest: record.backups.last.clone().unwrap().id,
            now: shop.world.bench.now,
        };
        let writer = state.cluster().unwrap().writer();
        let expired = retention.expired(&contents.catalog, writer.id(), record);
        assert_eq!(expired.iter().any(|it| it.is_replaced()), is_expired);
    }
}

#[test]
fn undo_fetches_only_the_copies_that_are_out_of_reach() {
    let mut shop = restored();
    shop.work(&[0, 1]);
    report(&mut shop, CopyEvent::InTheWay);
    let id = shop.restore_from(RestoreSource::Undo).unwrap();
    let fetched = shop
        .world
        .bench
        .state
        .operations()
        .flat_map(|it| it.volumes.clone());
    assert_eq!(Vec::from_iter(fetched), [VOLUME]);

    // The others must not expire under it.
    shop.world.wait(DAY);
    shop.world.lead();
    assert_eq!(
        old_copies(&shop)
            .iter()
            .filter(|it| it.has_expired())
            .count(),
        1
    );
    shop.finish(&id);
}

#[test]
fn undo_is_refused_while_a_copy_that_is_not_uploaded_is_out_of_reach() {
    let mut shop = restored();
    shop.world.bench.set_node(1, NodeState::Down);
    let refusal = shop.restore_from(RestoreSource::Undo).unwrap_err();
    assert!(refusal.contains("bring it back"), "{refusal}");
}

#[test]
fn restore_of_one_volume_is_a_restore_point_until_its_copy_is_adopted() {
    let mut shop = Shop::new();
    shop.back_up("safe");
    let before = shop.copies();
    let restore = |shop: &mut Shop| {
        restore_volume(shop, VOLUME);
        shop.work(&[0, 1]);
        shop.report_disks();
    };
    restore(&mut shop);
    assert_ne!(shop.copies(), before);
    shop.undo();
    assert_eq!(shop.copies(), before);

    restore(&mut shop);
    adopt(&mut shop);
    assert_eq!(
        current_stack(&shop.world.bench.state, SHOP).last_restore,
        None
    );
}

fn restore_volume(shop: &mut Shop, name: &str) {
    let request = RestoreRequest {
        name: name.to_owned(),
        ..RestoreRequest::default()
    };
    shop.world
        .run(Command::Volume(VolumeCommand::Restore(request)))
        .unwrap();
}

#[test]
fn undo_fails_and_changes_nothing_if_a_volume_is_restored_during_its_download() {
    let mut shop = restored();
    shop.work(&[0, 1]);
    report(&mut shop, CopyEvent::InTheWay);
    let id = shop.restore_from(RestoreSource::Undo).unwrap();
    restore_volume(&mut shop, "shop_web.a");
    shop.work(&[1]);
    let before = shop.copies();
    shop.work(&[0, 1]);
    assert!(shop.world.plan(&id).has_failed());
    assert_eq!(
        (shop.copies(), shop.running().as_str()),
        (before, "db web:v1")
    );
}

#[test]
fn restore_point_takes_the_snapshot_of_a_copy_that_tasks_have_had_again() {
    let mut shop = restored();
    shop.work(&[0, 1]);
    adopt(&mut shop);
    shop.work(&[0, 1]);
    shop.restore_from(RestoreSource::Undo).unwrap();
    let fetched = shop
        .world
        .bench
        .state
        .operations()
        .flat_map(|it| it.volumes.clone());
    assert_eq!(Vec::from_iter(fetched), [VOLUME, "shop_db.c1"]);
}

#[test]
fn copies_that_an_earlier_release_has_replaced_outlast_a_later_restore() {
    let mut shop = restored();
    shop.world.bench.change(|tx| {
        for mut volume in Vec::from_iter(tx.volumes().map(|volume| Volume::clone(volume))) {
            volume.old_copies[0].replaced = None;
            tx.put(volume);
        }
    });
    let before = old_copies(&shop);
    let id = shop.begin_restore("safe", false).unwrap();
    shop.finish(&id);
    shop.report_disks();
    pass_days(&mut shop, 2);
    assert_eq!(old_copies(&shop), before);
}
