//! Updates beside tasks of another version, and for one-off commands.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::{Project, blob, checkout};
use crate::manifest::{Manifest, Role};
use crate::pack::Tree;
use crate::unpack::{ABSENT, Changes, Company, Update, Wanted};

const FILES: [(&str, &str); 5] = [
    ("top", "1"),
    ("lib/a", "1"),
    ("lib/old/b", "1"),
    ("uploads/sample", "1"),
    ("gone/c", "1"),
];

impl Project {
    fn ship_beside(&self, company: &Company) -> Changes {
        self.install(&self.archive(), company)
    }

    fn archive(&self) -> Vec<u8> {
        self.archive_as(Role::Tracked)
    }

    fn archive_as(&self, role: Role) -> Vec<u8> {
        let (tree, mut bytes) = (Tree::scan(&self.local, &[]).unwrap(), Vec::new());
        let manifest = tree.manifest(checkout(&self.local), |_| role);
        let tree = tree.with_manifest(manifest.unwrap(), None);
        tree.write(&mut bytes).unwrap();
        bytes
    }

    fn install(&self, bytes: &[u8], company: &Company) -> Changes {
        let wanted = Wanted {
            archive: blob(bytes).digest,
            update: Update::UnlessWritten,
            sync: 0,
        };
        let (archive, mut made) = (|| Ok(bytes), Changes::default());
        let updated = self
            .volume
            .update_beside(&wanted, archive, company, |changes, install| {
                made = changes.clone();
                install()
            });
        updated.unwrap();
        made
    }

    fn is_placeholder(&self, name: &str) -> bool {
        fs::read_link(self.volume.0.join(name)).is_ok_and(|target| target == Path::new(ABSENT))
    }

    fn has(&self, name: &str) -> bool {
        fs::symlink_metadata(self.volume.0.join(name)).is_ok()
    }
}

fn old_tasks() -> Company {
    Company {
        old_roots: [PathBuf::new()].into(),
        is_one_off: false,
    }
}

fn one_off() -> Company {
    Company {
        is_one_off: true,
        ..old_tasks()
    }
}

fn paths(names: &[&str]) -> BTreeSet<PathBuf> {
    names.iter().map(PathBuf::from).collect()
}

#[test]
fn files_that_a_one_off_drops_leave_only_what_old_tasks_need_for_their_mounts() {
    let project = Project::with(&FILES);
    project.ship_beside(&Company::default());
    fs::write(project.volume.0.join("uploads/photo"), "of a task").unwrap();
    for name in ["top", "uploads/sample"] {
        fs::remove_file(project.local.join(name)).unwrap();
    }
    for name in ["lib/old", "gone"] {
        fs::remove_dir_all(project.local.join(name)).unwrap();
    }
    fs::write(project.local.join("added"), "2").unwrap();
    let changes = project.ship_beside(&one_off());
    assert_eq!(changes.directories, paths(&["gone", "lib", "lib/old"]));
    let files = BTreeSet::from_iter(changes.files);
    assert_eq!(files, paths(&["added", "top", "uploads/sample"]));
    assert!(project.is_placeholder("top") && project.is_placeholder("uploads/sample"));
    assert!(project.has("gone") && !project.has("gone/c") && !project.has("lib/old"));

    let again = project.ship_beside(&one_off());
    assert!(again.files.is_empty(), "their mounts stay: {again:?}");
    project.ship_beside(&Company::default());
    assert!(!project.has("top") && !project.has("uploads/sample") && !project.has("gone"));
    assert_eq!(project.read("uploads/photo").unwrap(), "of a task");
}

#[test]
fn placeholder_is_no_write_and_gives_way_when_its_file_returns() {
    let project = Project::with(&FILES);
    project.ship_beside(&Company::default());
    fs::remove_file(project.local.join("top")).unwrap();
    project.ship_beside(&one_off());
    assert!(project.volume.has_only_own_files());
    fs::write(project.local.join("top"), "1").unwrap();
    project.ship_beside(&old_tasks());
    assert_eq!(project.read("top").unwrap(), "1");
}

#[test]
fn directory_that_becomes_a_file_gets_no_placeholders() {
    let project = Project::with(&FILES);
    project.ship_beside(&Company::default());
    fs::remove_dir_all(project.local.join("gone")).unwrap();
    fs::write(project.local.join("gone"), "a file").unwrap();
    let company = Company {
        old_roots: paths(&["", "gone"]),
        is_one_off: true,
    };
    project.ship_beside(&company);
    assert_eq!(project.read("gone").unwrap(), "a file");
}

#[test]
fn what_a_one_off_writes_to_its_own_files_is_set_aside_under_the_reported_names() {
    let project = Project::with(&FILES);
    project.ship_beside(&Company::default());
    for name in ["top", "added"] {
        fs::write(project.local.join(name), "edited").unwrap();
    }
    project.ship_beside(&one_off());
    for name in ["top", "added", "lib/a"] {
        fs::write(project.volume.0.join(name), "formatted").unwrap();
    }
    let reported = project.volume.written_since(0).unwrap();
    fs::write(project.local.join("top"), "1").unwrap();
    fs::remove_file(project.local.join("added")).unwrap();
    project.ship_beside(&Company::default());
    assert_eq!(project.read("top").unwrap(), "1");
    assert!(!project.has("added"));
    assert_eq!(reported.len(), 3);
    assert_eq!(project.volume.written_since(0).unwrap(), reported);
    for name in &reported {
        assert_eq!(project.read(name).unwrap(), "formatted", "{name}");
    }
}

#[test]
fn what_a_one_off_has_written_stays_if_its_version_is_deployed_next() {
    let project = Project::with(&FILES);
    project.ship_beside(&Company::default());
    fs::write(project.local.join("top"), "edited").unwrap();
    project.ship_beside(&Company {
        is_one_off: true,
        ..Company::default()
    });
    fs::write(project.volume.0.join("top"), "migrated").unwrap();
    project.ship_beside(&Company::default());
    fs::write(project.local.join("lib/a"), "2").unwrap();
    project.ship_beside(&Company::default());
    assert_eq!(project.read("top").unwrap(), "migrated");
}

#[test]
fn deployed_tasks_find_no_placeholder_also_after_a_one_off_of_their_version() {
    for earlier in [None, Some(one_off())] {
        let project = Project::with(&FILES);
        project.ship_beside(&Company::default());
        fs::write(project.volume.0.join("uploads/photo"), "of a task").unwrap();
        for name in ["top", "uploads/sample"] {
            fs::remove_file(project.local.join(name)).unwrap();
        }
        for company in earlier.into_iter().chain([old_tasks()]) {
            project.ship_beside(&company);
        }
        assert!(!project.has("top") && !project.has("uploads/sample"));
    }
}

#[test]
fn root_of_a_mount_is_pinned_only_to_keep_what_a_deployment_drops() {
    let project = Project::with(&FILES);
    project.ship_beside(&Company::default());
    fs::write(project.local.join("added"), "2").unwrap();
    assert_eq!(project.ship_beside(&old_tasks()).directories, paths(&[]));
    fs::remove_file(project.local.join("top")).unwrap();
    assert_eq!(project.ship_beside(&old_tasks()).directories, paths(&[""]));
}

#[test]
fn directory_stays_writable_if_tasks_have_written_there_or_it_has_no_code() {
    let names = ["code", "media", "empty"];
    let project = Project::with(&[("code/a", "1"), ("media/a", "1"), ("empty/.gitkeep", "")]);
    project.ship_beside(&Company::default());
    for name in ["code/__pycache__", "media/user"] {
        fs::create_dir(project.volume.0.join(name)).unwrap();
    }
    for name in names {
        fs::write(project.local.join(name).join("added"), "2").unwrap();
    }
    let changes = project.ship_beside(&old_tasks());
    assert_eq!(changes.directories, paths(&["code"]));
}

#[test]
fn file_of_a_task_that_was_committed_stays_when_an_earlier_version_returns() {
    for is_one_off in [false, true] {
        let project = Project::with(&FILES);
        project.ship_beside(&Company::default());
        let commit = || {
            for name in ["uploads/photo", "top"] {
                fs::write(project.local.join(name), "of a task").unwrap();
            }
            project.ship_beside(&Company {
                is_one_off,
                ..Company::default()
            });
        };
        for name in ["uploads/photo", "top"] {
            fs::write(project.volume.0.join(name), "of a task").unwrap();
        }
        let first = project.archive();
        commit();
        project.install(&first, &Company::default());
        for name in ["uploads/photo", "top"] {
            assert_eq!(project.read(name).unwrap(), "of a task", "{name}");
        }

        commit();
        fs::remove_file(project.local.join("uploads/photo")).unwrap();
        project.ship_beside(&Company::default());
        assert!(!project.has("uploads/photo"), "a commit has dropped it");
    }
}

#[test]
fn fetched_file_of_a_task_stays_when_its_copy_outside_of_git_is_deleted() {
    let project = Project::with(&FILES);
    let role = Role::Untracked(checkout(&project.local).id);
    let ship = || project.install(&project.archive_as(role), &Company::default());
    ship();
    for directory in [&project.volume.0, &project.local] {
        fs::write(directory.join("db"), "of a task").unwrap();
    }
    ship();
    for name in ["db", "top"] {
        fs::remove_file(project.local.join(name)).unwrap();
    }
    ship();
    assert!(project.has("db") && !project.has("top"));
}

#[test]
fn local_journal_is_neither_offered_nor_sent_beside_a_tasks_database() {
    let project = Project::with(&FILES);
    project.ship_beside(&Company::default());
    fs::write(project.volume.0.join("db"), "of a task").unwrap();
    fs::write(project.local.join("db-wal"), "local").unwrap();
    let compare = |role| {
        let manifest = Manifest::read(&project.archive_as(role)[..]).unwrap();
        project.volume.compare(&manifest).unwrap()
    };
    assert!(compare(Role::Seed(1)).unsent.is_empty());
    assert_eq!(Vec::from_iter(compare(Role::Tracked).conflicts), ["db-wal"]);
    project.ship_beside(&Company::default());
    assert!(!project.has("db-wal"));
}
