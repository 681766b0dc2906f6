//! Tests that data of earlier releases is read completely. tests/golden/README.md says how it was
//! made.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use orch_core::objects::operation::OperationKind;
use orch_core::objects::sleep::SleepPhase;
use orch_core::store::State;
use orchd_cluster::raft::{Raft, SoleManager, Storage};
use orchd_trust::seal::UnlockKey;
use rmpv::Value;
use tokio_util::sync::CancellationToken;

use crate::StateDir;
use crate::backup::{Backup, unseal};

/// The commits of all releases.
const RELEASES: [&str; 6] = [
    "f15e996", "b183286", "da33f5c5", "62a85642", "a1800206", "9c00a3b6",
];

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

/// Asserts that everything old is written again: objects may only have got more fields, or
/// have been migrated.
fn assert_kept(old: &Value, new: &Value, place: &str) {
    match (old, new) {
        (Value::Map(old), Value::Map(fields)) => {
            for (name, value) in old {
                let place = format!("{place}/{name}");
                if is_migrated(&place, value, new) {
                    continue;
                }
                let found = fields.iter().find(|(known, _)| known == name);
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

/// Whether the field at `place` is one that a migration changes, and its `object` has the result.
fn is_migrated(place: &str, old: &Value, object: &Value) -> bool {
    if place.contains(r#"/"operations"/"#) && place.ends_with(r#"/"cluster""#) {
        return object["cluster"].is_nil() && object["writer"]["cluster"] == *old;
    }
    if old["labels"]["orchctl.compose.stopped-replicas"].is_str() && old["mode"].is_map() {
        return has_replicas_of_label(old, object);
    }
    if old["orchctl.compose.declared"].is_str() {
        return has_declared_field(old, object);
    }
    if place.ends_with(r#"/"record"/"Removed""#) {
        let flags = |all: &Value| all.as_map().map(Vec::len);
        return object["Data"] == old["Mounts"]
            && flags(&object["FormerSettings"]) == flags(&old["Flags"]);
    }
    if place.ends_with(r#"/"record"/"Settings""#) {
        return object["Settings"].to_string()
            == old.to_string().replace("orchctl.compose.flag.", "");
    }
    // The leader reads those configs themselves.
    if place.ends_with(r#"/"KeptConfigs""#) || place.ends_with(r#"/"Unreadable""#) {
        return true;
    }
    if place.ends_with(r#"/"takeover""#) {
        return object["takes_over"] == true.into() && object["replaces"]["reason"] == *old;
    }
    place == r#"/"state"/"cluster"/"level""# && object["level"] == 6.into()
}

/// Whether a network's `spec` has one of its old `labels` as a field, and all others as they were.
fn has_declared_field(labels: &Value, spec: &Value) -> bool {
    let mut labels = labels.as_map().unwrap().iter();
    labels.all(|(key, value)| match key.as_str().unwrap() {
        "orchctl.compose.declared" => {
            spec["declared"].to_string().replace("\", \"", "\",\"") == value.as_str().unwrap()
        }
        key => spec["labels"][key] == *value,
    })
}

/// Whether `object` has a stopped `spec` with the replicas from its label.
fn has_replicas_of_label(spec: &Value, object: &Value) -> bool {
    let count = spec["labels"]["orchctl.compose.stopped-replicas"].as_str();
    let fields = object.as_map().unwrap().iter();
    fields.map(|(_, new)| new).any(|new| {
        new["mode"]["Replicated"]["replicas"].as_u64() == count.unwrap().parse().ok()
            && new["name"] == spec["name"]
            && new["task"]["container"]["image"] == spec["task"]["container"]["image"]
    })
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
    let again = unseal(&backup.seal(&key).unwrap(), &key).unwrap().1;
    assert_kept(&value(&unseal(&file, &key).unwrap().1), &value(&again), "");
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
        [2, 35, 14, 23],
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
    let lineage = volume.lineage().unwrap();
    let mut old_copies = volume.old_copies.iter();
    assert!(old_copies.all(|old| lineage.supersedes(&old.id, 0)));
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
fn backup_of_the_sixth_release_has_projects_in_each_state() {
    let state = backup("9c00a3b6").state;
    let record = |name: &str| &state.stack(&name.to_owned()).unwrap().record;
    let stopped = |name| Vec::from_iter(record(name).services.values().map(|of| of.is_stopped));
    assert_eq!(stopped("notes"), [false, false]);
    assert_eq!(stopped("notes-stopped"), [true, true]);
    for service in state.stack_services("notes-stopped") {
        assert!(service.is_stopped && service.spec.replicas() == Some(1));
    }
    let sleep = state.sleep_group(&"notes-asleep".to_owned()).unwrap();
    assert_eq!(sleep.phase, SleepPhase::Asleep);
    let branch = record("notes-branch").branch.as_ref().unwrap();
    assert_eq!(branch.copies.len(), 2);
    let removed = record("notes-removed");
    assert!(removed.services.is_empty() && removed.data.0.len() == 2);

    // Only a command of 0.6.0 brings the dependencies.
    let dependencies = |name, service: &str| record(name).services[service].dependencies.as_ref();
    assert_eq!(dependencies("notes", "notes_app").unwrap().len(), 1);
    assert!(dependencies("legacy", "legacy_app").is_none());

    for project in [
        "legacy",
        "notes",
        "notes-stopped",
        "notes-asleep",
        "notes-branch",
        "notes-removed",
    ] {
        // A named volume, an anonymous one, and a directory that a task has written to.
        for data in ["data", "db_cache-4f7cfe6f_1", "uploads-9ba88c41"] {
            let name = format!("{project}_{data}");
            assert!(record(project).volumes.contains_key(&name), "{name}");
            assert!(state.volume(&name).unwrap().current.is_some(), "{name}");
        }
    }
}

#[test]
fn backup_of_the_sixth_release_has_a_history_and_a_restore_that_can_be_undone() {
    let state = backup("9c00a3b6").state;
    let history = state.history_entries().filter(|of| of.key.stack == "notes");
    let can_return = Vec::from_iter(history.map(|entry| entry.is_way_back()));
    assert_eq!(can_return, [true, false, true]);
    let notes = state.stack(&"notes".to_owned()).unwrap();
    let restore = notes.last_restore.as_ref().unwrap();
    assert_eq!(restore.copies.values().flatten().count(), 3);
    assert_eq!(restore.deployment.as_ref().unwrap().specs.len(), 2);
}

#[test]
fn backup_of_the_sixth_release_has_its_unfinished_work() {
    let state = backup("9c00a3b6").state;
    let volume = state.volume(&"queued".to_owned()).unwrap();
    let operation = state.operation(volume.operation.as_ref().unwrap()).unwrap();
    assert_eq!(operation.kind(), OperationKind::Move);
    let queue = Vec::from_iter(volume.queue.iter().map(|queued| queued.request.kind()));
    assert_eq!(queue, [OperationKind::Restore]);

    let plans = Vec::from_iter(state.stack_plans().filter(|of| !of.plan.has_ended()));
    assert_eq!(
        Vec::from_iter(plans.iter().map(|of| &of.stack)),
        ["unfinished"]
    );
    let input = state.plan_input(&plans[0].id).unwrap();
    assert!(input.services.contains_key("unfinished_app"));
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

#[tokio::test]
async fn entries_that_only_the_journal_has_are_replayed() {
    let has_last_config = |state: State| state.files().any(|file| file.spec.name == "journaled");
    let whole = state_folder("9c00a3b6");
    assert!(has_last_config(replay(whole.path()).await.state));
    let without = state_folder("9c00a3b6");
    fs::remove_file(without.path().join("raft/journal")).unwrap();
    fs::remove_file(without.path().join("raft/applied")).unwrap();
    assert!(!has_last_config(replay(without.path()).await.state));
}

/// What a manager reads from its Raft log.
struct Replayed {
    /// The version of the state in the snapshot.
    snapshot: u64,
    state: State,
}

async fn replay(folder: &Path) -> Replayed {
    let mut dir = StateDir::open(folder).unwrap();
    dir.read_seal(None).unwrap();
    let storage = Storage::open(&dir.raft(), dir.seal().unwrap()).unwrap();
    let snapshot = storage.state().borrow().version();
    let (tick, stop) = (Duration::from_millis(10), CancellationToken::new());
    let (raft, task) = Raft::start(storage, SoleManager, tick, stop.clone()).unwrap();
    let state = raft.read().await.unwrap();
    stop.cancel();
    task.await.unwrap().unwrap();
    Replayed { snapshot, state }
}

async fn log_leads_to_the_state_of_its_time(release: &str) {
    let folder = state_folder(release);
    let Replayed { snapshot, state } = replay(folder.path()).await;
    assert!(snapshot > 1, "there is a snapshot");
    let kept = backup(release).state;
    assert!(kept.version() > snapshot, "entries follow the snapshot");
    // Tasks continued to change after the backup.
    let comparable = |state: &State| {
        let bytes = rmp_serde::to_vec_named(&(
            state.cluster(),
            Vec::from_iter(state.networks()),
            Vec::from_iter(state.files()),
            Vec::from_iter(state.nodes()),
            Vec::from_iter(state.services().map(|service| &service.spec)),
        ));
        let mut value: Value = rmp_serde::from_slice(&bytes.unwrap()).unwrap();
        forget_settings_versions(&mut value);
        value
    };
    assert!(
        comparable(&state) == comparable(&kept),
        "{state:#?}
{kept:#?}"
    );
}

/// They are not in entries, but derived when one is applied, and no release did that at level 1.
fn forget_settings_versions(value: &mut Value) {
    if let Value::Map(fields) = value {
        fields.retain(|(name, _)| name.as_str() != Some("settings_version"));
        fields
            .iter_mut()
            .for_each(|(_, it)| forget_settings_versions(it));
    } else if let Value::Array(elements) = value {
        elements.iter_mut().for_each(forget_settings_versions);
    }
}
