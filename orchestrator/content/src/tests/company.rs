//! Updates beside tasks of another version, and for one-off commands.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use super::{Project, blob, checkout};
use crate::manifest::{Manifest, Role};
use crate::pack::Tree;
use crate::unpack::{Changes, Company, Newcomer, Update, Wanted};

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

    /// Ships the local files, and returns the company of a later task while their tasks run.
    fn run_tasks(&self, newcomer: Newcomer) -> Company {
        self.ship_beside(&Company::default());
        Company {
            old_roots: [PathBuf::new()].into(),
            old_versions: vec![Manifest::read(&self.archive()[..]).unwrap()],
            newcomer,
        }
    }

    fn has(&self, name: &str) -> bool {
        fs::symlink_metadata(self.volume.0.join(name)).is_ok()
    }
}

fn alone(newcomer: Newcomer) -> Company {
    Company {
        newcomer,
        ..Company::default()
    }
}

fn paths(names: &[&str]) -> BTreeSet<PathBuf> {
    names.iter().map(PathBuf::from).collect()
}

#[test]
fn dropped_file_that_no_pin_can_hide_stays_unless_the_newcomer_must_lack_it() {
    for (newcomer, at_top, beside_data) in [
        (Newcomer::Deployed, false, false),
        (Newcomer::Job, true, false),
        (Newcomer::Restarted, true, true),
        (Newcomer::OneOff, true, true),
    ] {
        let project = Project::with(&FILES);
        let company = project.run_tasks(newcomer);
        fs::write(project.volume.0.join("uploads/photo"), "of a task").unwrap();
        for name in ["top", "uploads/sample"] {
            fs::remove_file(project.local.join(name)).unwrap();
        }
        for name in ["lib/old", "gone"] {
            fs::remove_dir_all(project.local.join(name)).unwrap();
        }
        let changes = project.ship_beside(&company);
        assert_eq!(changes.directories, paths(&["gone", "lib", "lib/old"]));
        assert_eq!(project.has("top"), at_top, "{newcomer:?}");
        assert_eq!(project.has("uploads/sample"), beside_data, "{newcomer:?}");
        assert!(project.has("gone") && !project.has("gone/c") && !project.has("lib/old"));

        project.ship_beside(&Company::default());
        assert!(!project.has("top") && !project.has("uploads/sample") && !project.has("gone"));
        assert_eq!(project.read("uploads/photo").unwrap(), "of a task");
    }
}

#[test]
fn job_gets_no_dropped_file_at_the_top_of_a_flat_directory() {
    let project = Project::with(&[("1.sql", "1"), ("2.sql", "1")]);
    let company = project.run_tasks(Newcomer::Job);
    fs::remove_file(project.local.join("2.sql")).unwrap();
    project.ship_beside(&company);
    assert!(!project.has("2.sql"));
}

#[test]
fn file_of_an_ended_version_goes_while_others_run() {
    let project = Project::with(&FILES);
    let (company, first) = (project.run_tasks(Newcomer::Restarted), project.archive());
    fs::write(project.local.join("added"), "2").unwrap();
    project.ship_beside(&Company::default());
    project.install(&first, &company);
    assert!(!project.has("added"));
}

#[test]
fn file_replaces_a_directory_beside_a_one_off() {
    let project = Project::with(&FILES);
    let mut company = project.run_tasks(Newcomer::OneOff);
    company.old_roots.insert("gone".into());
    fs::remove_dir_all(project.local.join("gone")).unwrap();
    fs::write(project.local.join("gone"), "a file").unwrap();
    project.ship_beside(&company);
    assert_eq!(project.read("gone").unwrap(), "a file");
}

#[test]
fn what_a_one_off_writes_to_its_own_files_is_set_aside_under_the_reported_names() {
    let project = Project::with(&FILES);
    let company = project.run_tasks(Newcomer::OneOff);
    for name in ["top", "added"] {
        fs::write(project.local.join(name), "edited").unwrap();
    }
    project.ship_beside(&company);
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
    project.ship_beside(&alone(Newcomer::OneOff));
    fs::write(project.volume.0.join("top"), "migrated").unwrap();
    project.ship_beside(&Company::default());
    fs::write(project.local.join("lib/a"), "2").unwrap();
    project.ship_beside(&Company::default());
    assert_eq!(project.read("top").unwrap(), "migrated");
}

#[test]
fn directory_stays_writable_unless_it_has_only_code_and_loses_some() {
    let dropped = ["code/a", "media/a", "empty/.gitkeep"];
    let project =
        Project::with(&["code/a", "media/a", "empty/.gitkeep", "up/a"].map(|it| (it, "1")));
    let company = project.run_tasks(Newcomer::Deployed);
    for name in ["code/__pycache__", "media/user"] {
        fs::create_dir(project.volume.0.join(name)).unwrap();
    }
    for name in dropped {
        fs::remove_file(project.local.join(name)).unwrap();
    }
    fs::create_dir(project.local.join("new")).unwrap();
    for name in ["up/added", "new/added"] {
        fs::write(project.local.join(name), "2").unwrap();
    }
    assert_eq!(project.ship_beside(&company).directories, paths(&["code"]));
}

#[test]
fn file_of_a_task_that_was_committed_stays_when_an_earlier_version_returns() {
    for newcomer in [Newcomer::Deployed, Newcomer::OneOff] {
        let project = Project::with(&FILES);
        project.ship_beside(&Company::default());
        let commit = || {
            for name in ["uploads/photo", "top"] {
                fs::write(project.local.join(name), "of a task").unwrap();
            }
            project.ship_beside(&alone(newcomer));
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
