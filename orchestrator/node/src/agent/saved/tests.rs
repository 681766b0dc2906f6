//! Tests what is written of assignments, and that it is read again.

use std::os::unix::fs::DirEntryExt as _;
use std::sync::Arc;
use std::time::Duration;

use orch_core::base::ids::{FileId, NetworkId};
use orch_core::networking::network::{DesiredNetwork, OverlayNetwork, Vni};
use orch_core::objects::encryption::Encryption;
use orch_core::objects::{FileKind, FileSpec, StoredFile};

use super::*;

fn assignment(version: u64, names: u64) -> Assignment {
    let name = |index| ((Vni(4096), format!("service{index}")), String::new());
    let network = DesiredNetwork {
        reverse_names: (0..names).map(name).collect(),
        ..DesiredNetwork::default()
    };
    Assignment {
        version,
        heartbeat_period: Duration::from_secs(5),
        network: network.into(),
        ..Assignment::default()
    }
}

struct Place {
    folder: tempfile::TempDir,
    seal: Seal,
}

impl Place {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let seal = orchd_trust::fixtures::seal(folder.path());
        Self { folder, seal }
    }

    fn saved(&self, node: u128) -> SavedAssignment {
        let node = NodeId::from_random(node);
        SavedAssignment::new(self.folder.path(), node, self.seal.clone())
    }

    /// The files with contents, each with its inode, which changes when it is written again.
    fn contents(&self) -> Vec<(PathBuf, u64)> {
        let entries = std::fs::read_dir(contents_in(self.folder.path())).into_iter();
        let entries = entries.flatten().map(Result::unwrap);
        let contents = entries.filter(|entry| entry.file_name() != "key");
        contents.map(|entry| (entry.path(), entry.ino())).collect()
    }

    fn length(&self, file: fn(&Path) -> PathBuf) -> u64 {
        std::fs::metadata(file(self.folder.path())).map_or(0, |file| file.len())
    }
}

#[test]
fn saved_assignment_is_loaded_again_by_the_same_node_only() {
    let place = Place::new();
    assert_eq!(place.saved(1).load().unwrap(), None);
    assert_eq!(SavedAssignment::owner(place.folder.path()).unwrap(), None);
    place.saved(1).save(&assignment(7, 1)).unwrap();
    assert_eq!(place.saved(1).load().unwrap(), Some(assignment(7, 1)));
    let owner = SavedAssignment::owner(place.folder.path()).unwrap();
    assert_eq!(owner, Some(NodeId::from_random(1)));
    assert_eq!(place.saved(2).load().unwrap(), None);
}

#[test]
fn change_of_a_large_assignment_writes_little_and_is_loaded_with_it() {
    let place = Place::new();
    let mut saved = place.saved(1);
    saved.save(&assignment(1, 10_000)).unwrap();
    let whole = place.length(whole_in);
    for version in 2..100 {
        saved.save(&assignment(version, 10_000 + version)).unwrap();
    }
    assert_eq!(place.length(whole_in), whole);
    assert!(
        place.length(changes_in) < 98 * 400,
        "{}",
        place.length(changes_in)
    );
    let mut again = place.saved(1);
    assert_eq!(again.load().unwrap(), Some(assignment(99, 10_099)));
    again.save(&assignment(100, 3)).unwrap();
    assert_eq!(place.saved(1).load().unwrap(), Some(assignment(100, 3)));
}

#[test]
fn changes_saved_for_a_small_assignment_never_take_more_than_64_kib() {
    let place = Place::new();
    let mut saved = place.saved(1);
    for version in 1..2_000 {
        saved.save(&assignment(version, version % 2 * 10)).unwrap();
        assert!(place.length(changes_in) <= LEAST_CHANGES);
    }
    assert_eq!(place.saved(1).load().unwrap(), Some(assignment(1_999, 10)));
}

#[test]
fn change_that_was_written_in_part_is_written_again() {
    let place = Place::new();
    let mut saved = place.saved(1);
    saved.save(&assignment(1, 1)).unwrap();
    saved.save(&assignment(2, 2)).unwrap();
    // As when the disk was full.
    let path = changes_in(place.folder.path());
    append(
        &path,
        place.length(changes_in),
        b"the beginning of a change",
    )
    .unwrap();
    saved.save(&assignment(3, 3)).unwrap();
    assert_eq!(place.saved(1).load().unwrap(), Some(assignment(3, 3)));
}

#[test]
fn changes_that_the_whole_assignment_contains_are_skipped_after_a_crash() {
    let place = Place::new();
    let mut saved = place.saved(1);
    saved.save(&assignment(1, 1)).unwrap();
    saved.save(&assignment(2, 2)).unwrap();
    let changes = std::fs::read(changes_in(place.folder.path())).unwrap();
    saved.save_whole(assignment(3, 3)).unwrap();
    std::fs::write(changes_in(place.folder.path()), changes).unwrap();
    assert_eq!(place.saved(1).load().unwrap(), Some(assignment(3, 3)));
}

#[test]
fn damaged_assignment_file_is_reported_as_damaged() {
    let place = Place::new();
    std::fs::write(whole_in(place.folder.path()), b"nonsense").unwrap();
    let error = place.saved(1).load().unwrap_err();
    assert!(error.to_string().contains("damaged"), "{error:#}");
}

/// An assignment with a config of 100,000 times each of these bytes.
fn with_configs(version: u64, bytes: &[u8]) -> Assignment {
    let config = |(id, byte): (u128, &u8)| {
        Arc::new(StoredFile {
            id: FileId::from_random(id),
            meta: Default::default(),
            kind: FileKind::Config,
            spec: FileSpec {
                name: format!("config{id}"),
                labels: Default::default(),
                data: Content(vec![*byte; 100_000]),
                is_template: false,
            },
            is_replaced: false,
        })
    };
    Assignment {
        files: (0..).zip(bytes).map(config).collect(),
        ..assignment(version, version * 1_000)
    }
}

#[test]
fn content_of_configs_is_written_once_and_removed_with_its_last_config() {
    let place = Place::new();
    let mut saved = place.saved(1);
    saved.save(&with_configs(1, &[7, 8, 7])).unwrap();
    let written = place.contents();
    assert_eq!(written.len(), 2);
    assert!(place.length(whole_in) < 100_000);
    let mut again = place.saved(1);
    assert_eq!(again.load().unwrap(), Some(with_configs(1, &[7, 8, 7])));
    // With 8,000 new names, the whole assignment is written again.
    again.save(&with_configs(9, &[7, 8, 7, 8])).unwrap();
    assert_eq!((place.length(changes_in), place.contents()), (0, written));
    for (configs, left) in [(&[7][..], 1), (&[], 0)] {
        again.save(&with_configs(9, configs)).unwrap();
        assert_eq!(place.contents().len(), left);
        assert_eq!(
            place.saved(1).load().unwrap(),
            Some(with_configs(9, configs))
        );
    }
}

#[test]
fn content_that_a_power_cut_destroyed_is_named_and_then_written_again() {
    let place = Place::new();
    let assignment = with_configs(1, &[7]);
    place.saved(1).save(&assignment).unwrap();
    let (path, _) = place.contents().remove(0);
    std::fs::write(&path, b"").unwrap();
    let mut saved = place.saved(1);
    let error = saved.load().unwrap_err().to_string();
    assert_eq!(error, format!("cannot read {}", path.display()));
    saved.save(&assignment).unwrap();
    assert_eq!(place.saved(1).load().unwrap(), Some(assignment));
}

#[test]
fn change_that_a_full_disk_cut_off_anywhere_is_ignored_after_a_restart() {
    let place = Place::new();
    let mut saved = place.saved(1);
    saved.save(&assignment(1, 1)).unwrap();
    saved.save(&assignment(2, 2)).unwrap();
    let whole = usize::try_from(place.length(changes_in)).unwrap();
    saved.save(&assignment(3, 3)).unwrap();
    let path = changes_in(place.folder.path());
    let changes = std::fs::read(&path).unwrap();
    for length in whole..changes.len() {
        std::fs::write(&path, &changes[..length]).unwrap();
        let mut again = place.saved(1);
        assert_eq!(again.load().unwrap(), Some(assignment(2, 2)), "{length}");
        again.save(&assignment(4, 4)).unwrap();
        assert_eq!(place.saved(1).load().unwrap(), Some(assignment(4, 4)));
    }
}

#[test]
fn content_that_a_crash_left_behind_is_removed_by_the_next_save() {
    let place = Place::new();
    place.saved(1).save(&with_configs(1, &[7])).unwrap();
    std::fs::write(contents_in(place.folder.path()).join("left"), b"sealed").unwrap();
    let mut again = place.saved(1);
    again.load().unwrap();
    again.save(&with_configs(2, &[7])).unwrap();
    assert_eq!(place.contents().len(), 1);
}

fn with_network(version: u64, encryption: Encryption) -> Assignment {
    let overlay = OverlayNetwork {
        id: NetworkId::from_random(1),
        name: format!("back{version}"),
        subnets: Vec::new(),
        internal: false,
        gateway_is_host: false,
        encryption,
    };
    let mut network = DesiredNetwork::default();
    network.networks.insert(Vni(4096), overlay);
    network.note_encryption();
    Assignment {
        network: network.into(),
        ..assignment(version, 0)
    }
}

#[test]
fn plain_network_is_not_loaded_again_if_its_switch_to_encryption_could_not_be_saved() {
    let plain = with_network(1, Encryption::Plain);
    for (next, left) in [
        (Encryption::Plain, Some(plain.clone())),
        (Encryption::Encrypted, None),
    ] {
        let place = Place::new();
        let mut saved = place.saved(1);
        saved.save(&plain).unwrap();
        // No change can be written while a folder has the name of its file.
        let obstacle = changes_in(place.folder.path());
        std::fs::create_dir(&obstacle).unwrap();
        saved.save(&with_network(2, next)).unwrap_err();
        std::fs::remove_dir(&obstacle).unwrap();
        assert_eq!(place.saved(1).load().unwrap(), left, "{next:?}");
        saved.save(&with_network(2, next)).unwrap();
        assert_eq!(place.saved(1).load().unwrap(), Some(with_network(2, next)));
    }
}
