//! The table of how a directory is mounted, and which of its files are shipped.

use super::*;
use crate::project::directory::Inventory;

/// | Column | Words |
/// |---|---|
/// | The mounts and `x-orch` | `rw`, `ro`; `files`, `data`; `git` |
/// | The cluster | `up`, `down`, `imported`; `empty` or `database` at first; `written` |
/// | The outcome | The mode and the scope |
const CASES: &str = "
    ro           |                     | ReadOnly All
    ro git       | up                  | ReadOnly All
    ro files     |                     | ReadOnly All
    ro git       | up written          | Auto Tracked
    rw files git | up written          | Files All
    rw data git  |                     | Data Nothing
    rw git       |                     | Auto Tracked
    rw git       | up empty written    | Auto Tracked
    rw git       | imported written    | Auto Tracked
    rw           |                     | Auto AllButDatabases
    rw           | up written          | Auto AllButDatabases
    rw           | down written        | Auto AllButDatabases
    rw           | up empty            | Auto Nothing
    rw           | down empty written  | Auto Nothing
    rw           | up database written | Auto Nothing
    rw           | imported written    | Auto Nothing";

#[test]
fn directory_ships_what_the_table_says() {
    for row in CASES.lines().skip(1) {
        let (given, expected) = row.rsplit_once("| ").unwrap();
        let has = |word: &str| given.split_whitespace().any(|other| other == word);
        let mut stated = [("files", Kind::Files), ("data", Kind::Data)].into_iter();
        let directory = Directory {
            is_writable: has("rw"),
            stated: stated.find(|(word, _)| has(word)).map(|(_, kind)| kind),
            ..Directory::at("/p/d".into())
        };
        let inventory = Inventory {
            files: usize::from(!has("empty")),
            shipped: Some(usize::from(!has("empty") && !has("database"))),
            ..Inventory::default()
        };
        let first = Version {
            inventory: Some(inventory),
            ..version(1)
        };
        let copy = NodeVolume {
            unchanged: !has("written"),
            ..NodeVolume::default()
        };
        let facts = Facts {
            running: has("up").then(|| directory.ship(&facts(), first)),
            recorded: has("down").then_some(first),
            copies: Vec::from_iter(has("written").then_some(&copy)),
            has_repository: has("git"),
            ..facts()
        };
        let (mode, scope) = (directory.mode(&facts), directory.scope(&facts));
        assert_eq!(format!("{mode:?} {scope:?}"), expected, "{given}");
    }
}

#[test]
fn each_sync_is_later_than_the_last_one_whatever_the_clock_says() {
    let directory = Directory {
        is_writable: true,
        ..Directory::at("/p/d".into())
    };
    let sync = |running, now| {
        let facts = Facts {
            running,
            sync: Some(now),
            ..facts()
        };
        directory.ship(&facts, version(1))
    };
    let first = sync(None, 7);
    assert_eq!((first.sync, sync(Some(first), 3).sync), (7, 8));
    assert_eq!(first.mode, Mode::Auto);
}

#[test]
fn labels_of_a_released_version_stay_as_they_are() {
    let inventory =
        json!({"checkout": 5, "files": 17, "untracked": {"Many": 9}, "is_file": false}).to_string();
    let mut mount = orch_api_types::Mount::default();
    let labels = [
        ("orch.files", version(1).archive.to_string()),
        ("orch.files.mode", "auto".to_owned()),
        ("orchctl.compose.plain", version(2).archive.to_string()),
        ("orchctl.compose.content", version(3).archive.to_string()),
        ("orchctl.compose.inventory", inventory),
    ];
    mount.volume_options.labels = labels.map(|(key, value)| (key.to_owned(), value)).into();
    let labels = Shipment::of(&mount).unwrap().labels();
    assert_eq!(labels, mount.volume_options.labels);
}
