//! Updates beside tasks of another version, and for one-off commands.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::{Project, blob, checkout};
use crate::manifest::Role;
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
        let (tree, mut bytes) = (Tree::scan(&self.local, &[]).unwrap(), Vec::new());
        let manifest = tree.manifest(checkout(&self.local), |_| Role::Tracked);
        let tree = tree.with_manifest(manifest.unwrap(), None);
        tree.write(&mut bytes).unwrap();
        let wanted = Wanted {
            archive: blob(&bytes).digest,
            update: Update::UnlessWritten,
            sync: 0,
        };
        let (archive, mut made) = (|| Ok(&bytes[..]), Changes::default());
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

fn paths(names: &[&str]) -> BTreeSet<PathBuf> {
    names.iter().map(PathBuf::from).collect()
}

#[test]
fn dropped_files_leave_only_what_old_tasks_need_for_their_mounts() {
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
    let changes = project.ship_beside(&old_tasks());
    assert_eq!(changes.directories, paths(&["gone", "lib", "lib/old"]));
    let files = BTreeSet::from_iter(changes.files);
    assert_eq!(files, paths(&["added", "top", "uploads/sample"]));
    assert!(project.is_placeholder("top") && project.is_placeholder("uploads/sample"));
    assert!(project.has("gone") && !project.has("gone/c") && !project.has("lib/old"));

    let again = project.ship_beside(&old_tasks());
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
    project.ship_beside(&old_tasks());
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
        is_one_off: false,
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
    project.ship_beside(&Company {
        is_one_off: true,
        ..old_tasks()
    });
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
