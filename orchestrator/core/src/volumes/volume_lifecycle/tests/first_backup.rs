//! The check of a new repository, the first backup, and verifications.

use super::restores::Site;
use super::*;
use crate::monitoring::problems::Kind;
use crate::objects::backups::Purpose;
use crate::objects::operation::Goal;
use crate::objects::options::volumes::{CONSISTENCY, VERIFY};
use crate::volumes::volume_lifecycle::defaults;

#[test]
fn new_schedule_saves_all_volumes_at_once_unless_that_stops_the_task() {
    for (consistency, expected) in [("pause", 1), ("stop", 0)] {
        let mut site = Site::new();
        site.deploy("db", &["data", "wal"], &[(CONSISTENCY, consistency)]);
        site.work();
        let catalog = site.catalog();
        assert_eq!(catalog.of("data").len(), expected);
        for snapshot in catalog.of("data") {
            assert!(
                snapshot.purpose == Some(Purpose::First) && snapshot.companions.contains("wal")
            );
        }
        assert_eq!(site.bench.volume("data").backups.locations.len(), 1);
    }
}

#[test]
fn wrong_password_is_a_problem_at_once_and_is_tried_again() {
    let mut site = Site::new();
    site.deploy("db", &["data"], &[(CONSISTENCY, "stop")]);
    site.bench
        .tell(OperationEvent::Failed("wrong password".to_owned()));
    assert_eq!(site.problems("data"), [Kind::BackupFailed]);
    assert_eq!(site.bench.state.operations().count(), 0);
    site.bench.run_for(61);
    site.work();
    assert_eq!(site.problems("data"), []);
}

#[test]
fn backup_by_command_waits_for_the_creation_of_its_repository_and_counts_as_the_first() {
    let mut site = Site::new();
    site.deploy("db", &["data"], &[]);
    site.confirm_copies();
    site.back_up("data");
    assert!(site.bench.operation().goal().is_some());
    site.work();
    let purposes = Vec::from_iter(site.catalog().of("data").iter().map(|own| own.purpose));
    assert_eq!(purposes, [Some(Purpose::Command)]);
}

#[test]
fn first_backup_does_not_keep_a_volume_from_being_removed() {
    let mut site = Site::new();
    let id = site.deploy("db", &["data"], &[]);
    site.confirm_copies();
    site.bench.tell(OperationEvent::Surveyed(None));
    assert_eq!(site.bench.operation().purpose(), Some(Purpose::First));
    site.remove(&id, "data");
}

#[test]
fn empty_start_beside_a_backup_is_a_problem_until_a_user_decides() {
    for decision in ["restore", "accept", "remove"] {
        let mut site = Site::new();
        let before = site.bench.state.clone();
        site.deploy("db", &["data"], &[]);
        site.work();
        site.go_back_to(before);
        let id = site.deploy("db", &["data"], &[]);
        site.work();
        assert_eq!(site.problems("data"), [Kind::BackupPassedOver]);
        assert_eq!(
            site.catalog().of("data").len(),
            1,
            "the empty volume is not saved"
        );
        match decision {
            "restore" => site.restore("data", None),
            "accept" => site
                .bench
                .write(|tx| control::accept_volumes(tx, &id, None))
                .unwrap(),
            _ => {
                site.remove(&id, "data");
                site.deploy("db", &["data"], &[]);
            }
        }
        site.work();
        assert_eq!(site.problems("data"), [], "{decision}");
        assert_eq!(
            site.catalog().of("data").len(),
            1 + usize::from(decision != "restore")
        );
    }
}

#[test]
fn namesake_of_a_removed_volume_gets_a_first_backup_and_never_the_removed_data_unasked() {
    let default = |site: &Site| {
        let repositories = site.repositories();
        let pick = defaults::pick(&site.bench.state, &repositories, "data", None);
        pick.map(|it| it.chosen.snapshot.id.clone())
            .map_err(|error| error.to_string())
    };
    for decision in ["back up", "restore"] {
        let mut site = Site::new();
        let id = site.deploy("db", &["data"], &[]);
        site.work();
        let removed = site.last("data");
        site.remove(&id, "data");
        site.bench.run_for(1);
        site.deploy("db", &["data"], &[]);
        assert_says(&default(&site).unwrap_err(), &["no backup since", &removed]);
        site.work();
        assert_eq!(site.problems("data"), []);
        assert_says(
            &default(&site).unwrap_err(),
            &[&site.last("data"), &removed],
        );
        match decision {
            "restore" => site.restore("data", Some(removed)),
            _ => site.back_up("data"),
        }
        site.work();
        assert_eq!(default(&site).unwrap(), site.last("data"), "{decision}");
    }
}

#[test]
fn scheduled_verification_holds_up_only_retention_and_its_failure_is_a_problem() {
    let mut site = Site::new();
    site.deploy("db", &["data"], &[(VERIFY, "@every 10m")]);
    site.work();
    site.bench.run_for(601);
    assert_eq!(site.bench.operation().goal(), Some(Goal::Verify));
    site.back_up("data");
    let volume = site.bench.volume("data");
    assert!(volume.operation.is_some() && volume.backups.is_being_read);
    site.work();
    let verified = site.bench.volume("data").backups.verified.clone();
    assert!(verified.is_some() && site.problems("data").is_empty());

    // The older snapshot is intact, but the newest one has vanished with its receipt.
    site.listed.truncate(2);
    site.bench.run_for(601);
    site.work();
    assert_eq!(site.problems("data"), [Kind::VerificationFailed]);
    assert_eq!(site.bench.volume("data").backups.verified, verified);
}
