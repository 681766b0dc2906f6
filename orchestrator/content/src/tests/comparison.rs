//! The rule for one file, and what counts as a task's change.

use std::fs;
use std::path::Path;

use super::{Project, blob, checkout};
use crate::manifest::{Access, Comparison, Content, Entry, Role, key, path_of};
use crate::pack::Tree;
use crate::unpack::Update;
use crate::unpack::compare::{Base, Disk, New, decide};

/// The record, the disk, the new version, and the action. A number stands for a file's content.
const CASES: &str = "
    none     | Missing   | 2           | Write
    none     | AsNew     | 2           | Adopt
    none     | Changed   | 2           | Conflict
    none     | Directory | 2           | Conflict
    none     | Missing   | dir         | Write
    none     | Changed   | dir         | Conflict
    1        | Intact    | 1           | Keep
    1        | Intact    | 1 chmod     | Write
    1        | Intact    | 2           | Write
    1        | Intact    | dir         | Write
    1        | Changed   | 1           | Keep
    1        | Missing   | 1           | Keep
    1        | Directory | 1           | Keep
    1        | AsNew     | 2           | Adopt
    1        | Changed   | 2           | Conflict
    1        | Missing   | 2           | Conflict
    1        | Intact    | dropped     | Delete
    1        | Changed   | dropped     | Forget
    1        | Intact    | lacking     | Forget
    dir      | Directory | 2           | Write
    dir      | Missing   | dir         | Keep
    dir      | Directory | dropped     | Delete
    none     | Missing   | 2 seed      | Skip
    1 seed   | Intact    | 2 seed      | Skip
    1 seed   | Changed   | 1 seed      | Keep
    1        | Changed   | 2 seed      | Skip
    1 seed   | Intact    | 2           | Write
    1 seed   | Changed   | 2           | Conflict
    1 seed   | Intact    | 2 unknown   | Skip
    unlisted | Intact    | 2           | Write
    unlisted | Changed   | 2           | Doubt
    unlisted | Missing   | 2           | Doubt
    unlisted | Intact    | 2 seed      | Keep";

fn entry(words: &str) -> Entry {
    Entry {
        content: match words {
            "dir" => Content::Directory,
            _ => Content::File(blob(&words.as_bytes()[..1])),
        },
        access: Access {
            mode: if words.ends_with("chmod") {
                0o755
            } else {
                0o644
            },
            uid: 0,
            gid: 0,
        },
        role: match words.split(' ').nth(1) {
            Some("seed") => Role::Seed(1),
            Some("unknown") => Role::Unknown,
            _ => Role::Tracked,
        },
    }
}

#[test]
fn each_file_is_treated_as_the_table_says() {
    use Disk::{AsNew, Changed, Directory, Intact, Missing};
    for row in CASES.lines().skip(1) {
        let cells = Vec::from_iter(row.split('|').map(str::trim));
        let base = match cells[0] {
            "none" => Base::None,
            "unlisted" => Base::Unlisted,
            words => Base::Listed(entry(words)),
        };
        let mut disks = [Missing, Directory, Intact, AsNew, Changed].into_iter();
        let disk = disks.find(|disk| format!("{disk:?}") == cells[1]).unwrap();
        let new = match cells[2] {
            "dropped" => New::Dropped,
            "lacking" => New::Lacking,
            words => New::Listed(entry(words)),
        };
        assert_eq!(format!("{:?}", decide(base, disk, new)), cells[3], "{row}");
    }
}

fn compared(project: &Project) -> Comparison {
    let tree = Tree::scan(&project.local, &[]).unwrap();
    let manifest = tree.manifest(checkout(&project.local), |_| Role::Tracked);
    project.volume.compare(&manifest.unwrap()).unwrap()
}

#[test]
fn conflict_keeps_the_write_and_shows_until_it_is_settled() {
    for (script, is_conflict) in [
        ("echo task >sub/db", true),
        ("rm sub/db", true),
        ("touch sub/db-wal", true),
        ("mv sub other; ln -s other sub", true),
        ("rm sub/db; mkfifo sub/db", true),
        ("touch -d 2020-01-01 sub/db", false),
        ("printf 2 >sub/db", false),
        ("echo task >sub/other", false),
    ] {
        let project = Project::with(&[("sub/db", "1"), ("code", "1")]);
        project.ship(Update::UnlessWritten, 0).unwrap();
        let mut shell = std::process::Command::new("sh");
        let status = shell.args(["-ec", script]).current_dir(&project.volume.0);
        assert!(status.status().unwrap().success());
        for name in ["sub/db", "code"] {
            fs::write(project.local.join(name), "2").unwrap();
        }
        let expected = Vec::from_iter(is_conflict.then_some("sub/db"));
        let conflicts = || Vec::from_iter(compared(&project).conflicts);
        assert_eq!(conflicts(), expected, "{script}");
        project.ship(Update::UnlessWritten, 0).unwrap();
        assert_eq!(conflicts(), expected, "{script}");
        assert_eq!(project.read("code").unwrap(), "2");
        let has_arrived =
            project.volume.0.join("sub/db").is_file() && project.read("sub/db").unwrap() == "2";
        assert_eq!(has_arrived, !is_conflict, "{script}");
    }
}

#[test]
fn file_that_is_open_for_writing_counts_as_changed() {
    let project = Project::with(&[("db", "1")]);
    project.ship(Update::UnlessWritten, 0).unwrap();
    let path = project.volume.0.join("db");
    let _open = fs::File::options().append(true).open(path).unwrap();
    assert_eq!(compared(&project), Comparison::default());
    fs::write(project.local.join("db"), "2").unwrap();
    assert_eq!(Vec::from_iter(compared(&project).conflicts), ["db"]);
}

#[test]
fn file_does_not_replace_a_directory_with_a_write() {
    let project = Project::with(&[("a/b", "1")]);
    project.ship(Update::UnlessWritten, 0).unwrap();
    fs::write(project.volume.0.join("a/upload"), "data").unwrap();
    fs::remove_dir_all(project.local.join("a")).unwrap();
    fs::write(project.local.join("a"), "2").unwrap();
    assert_eq!(Vec::from_iter(compared(&project).conflicts), ["a"]);
    project.ship(Update::UnlessWritten, 0).unwrap();
    assert_eq!(project.read("a/upload").unwrap(), "data");
}

#[test]
fn extended_attribute_counts_as_a_write() {
    let project = Project::with(&[("a", "1")]);
    project.ship(Update::UnlessWritten, 0).unwrap();
    let (path, flags) = (project.volume.0.join("a"), rustix::fs::XattrFlags::empty());
    rustix::fs::setxattr(path, "user.tag", b"x", flags).unwrap();
    assert!(!project.volume.is_unchanged());
}

#[test]
fn key_leads_back_to_its_path() {
    for name in ["a/b", "café", "a\\x41 'b\"\t\n"] {
        assert_eq!(path_of(&key(Path::new(name))), Path::new(name));
    }
}
