//! Tests that data of earlier releases is read completely. tests/golden/README.md says how it was
//! made.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use orch_core::store::State;
use orchd_cluster::raft::{Raft, SoleManager, Storage};
use orchd_trust::seal::UnlockKey;
use rmpv::Value;
use tokio_util::sync::CancellationToken;

use crate::StateDir;
use crate::backup::{Backup, unseal};

/// The commits of all releases.
const RELEASES: [&str; 5] = ["f15e996", "b183286", "da33f5c5", "62a85642", "a1800206"];

/// A file of a release.
fn golden(release: &str, name: &str) -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests");
    tests.join("golden").join(release).join(name)
}

/// A writable copy of a release's state folder.
fn state_folder(release: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let archive = golden(release, "state.tar.xz");
    let mut tar = Command::new("tar");
    tar.arg("-xJf").arg(archive).arg("-C").arg(folder.path());
    assert!(tar.status().unwrap().success());
    folder
}

/// Asserts that everything old is written again: objects may only have got more fields.
fn assert_kept(old: &Value, new: &Value, place: &str) {
    match (old, new) {
        (Value::Map(old), Value::Map(new)) => {
            for (name, value) in old {
                let place = format!("{place}/{name}");
                let found = new.iter().find(|(known, _)| known == name);
                let (_, found) = found.unwrap_or_else(|| panic!("{place} is lost"));
                assert_kept(value, found, &place);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                assert_kept(old, new, &format!("{place}/{index}"));
            }
        }
        _ => assert_eq!(old, new, "{place}"),
    }
}

fn backup(release: &str) -> Backup {
    let key: UnlockKey = fs::read_to_string(golden(release, "swarm.key"))
        .unwrap()
        .trim()
        .parse()
        .unwrap();
    let file = fs::read(golden(release, "swarm.backup")).unwrap();
    let backup = Backup::open(&file, &key).unwrap();
    let value = |bytes: &[u8]| rmp_serde::from_slice::<Value>(bytes).unwrap();
    let again = unseal(&backup.seal(&key).unwrap(), &key).unwrap();
    assert_kept(&value(&unseal(&file, &key).unwrap()), &value(&again), "");
    backup
}

#[test]
fn backup_of_each_release_is_read_with_every_object_and_field() {
    let expected = [
        [2, 7, 3, 2],
        [2, 8, 3, 2],
        [2, 10, 4, 2],
        [2, 17, 5, 3],
        [2, 22, 8, 7],
    ];
    for (release, expected) in RELEASES.into_iter().zip(expected) {
        let state = backup(release).state;
        let counts = [
            state.nodes().count(),
            state.services().count(),
            state.networks().count(),
            state.files().count(),
        ];
        assert_eq!(counts, expected, "{release}");
        assert!(state.tasks().any(|task| task.service().is_none()));
    }
}

#[test]
fn backup_of_the_fourth_release_has_each_kind_that_is_new_in_it() {
    let state = backup("62a85642").state;
    assert_eq!(state.volumes().count(), 4);
    assert_eq!(state.operations().count(), 3);
    assert_eq!(state.artifacts().count(), 2);
    assert_eq!(state.tokens().count(), 2);
    assert_eq!(state.bans().count(), 1);
    assert_eq!(state.floating_ips().count(), 1);
    assert!(state.claims().count() > 0 && state.stats().count() > 0);
    let volume = state.volume(&"db".to_owned()).unwrap();
    assert!(volume.old_copies.len() >= 2 && volume.backups.last.is_some());
}

#[test]
fn backup_of_the_fifth_release_has_each_kind_that_is_new_in_it() {
    let state = backup("a1800206").state;
    assert_eq!(state.sleep_groups().count(), 1);
    assert_eq!(state.backup_schedules().count(), 1);
    assert_eq!(state.http_settings().count(), 1);
    assert_eq!(state.certificates().count(), 1);
    assert_eq!(state.receivers().count(), 2);
    let volume = |name: &str| state.volume(&name.to_owned()).unwrap();
    assert!(volume("leased").lease.is_some());
    assert_eq!(volume("moving").queue.len(), 1);
    let projects = ["stopped_data", "sleeping_data", "removed_data"];
    assert_eq!(projects.map(|name| volume(name).users.len()), [1, 1, 0]);
}

#[test]
fn membership_of_each_release_keeps_every_field_when_saved_again() {
    for release in RELEASES {
        let folder = state_folder(release);
        let path = folder.path().join("membership.json");
        let value = |text: &[u8]| serde_json::from_slice::<Value>(text).unwrap();
        let old = value(&fs::read(&path).unwrap());
        let dir = StateDir::open(folder.path()).unwrap();
        let stored = dir.membership().unwrap().unwrap();
        dir.save(&stored).unwrap();
        assert_kept(&old, &value(&fs::read(&path).unwrap()), release);
    }
}

#[tokio::test]
async fn raft_log_of_each_release_restores_its_state() {
    for release in RELEASES {
        log_leads_to_the_state_of_its_time(release).await;
    }
}

async fn log_leads_to_the_state_of_its_time(release: &str) {
    let folder = state_folder(release);
    let mut dir = StateDir::open(folder.path()).unwrap();
    dir.read_seal(None).unwrap();
    let storage = Storage::open(&dir.raft(), dir.seal().unwrap()).unwrap();
    let snapshot = storage.state().borrow().version();
    assert!(snapshot > 1, "there is a snapshot");
    let (tick, stop) = (Duration::from_millis(10), CancellationToken::new());
    let (raft, task) = Raft::start(storage, SoleManager, tick, stop.clone()).unwrap();
    let read = raft.read().await.unwrap();
    let kept = backup(release).state;
    assert!(kept.version() > snapshot, "entries follow the snapshot");
    // Tasks continued to change after the backup.
    let same = |one: &State, other: &State| {
        one.cluster() == other.cluster()
            && one.networks().eq(other.networks())
            && one.files().eq(other.files())
            && one.nodes().eq(other.nodes())
            && one
                .services()
                .map(|s| &s.spec)
                .eq(other.services().map(|s| &s.spec))
    };
    assert!(same(&read, &kept), "{read:#?}\n{kept:#?}");
    stop.cancel();
    task.await.unwrap().unwrap();
}
