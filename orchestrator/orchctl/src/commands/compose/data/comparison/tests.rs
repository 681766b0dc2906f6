//! Stories of checkouts, tasks and one volume, with the node's own code on the other side.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;

use futures_util::FutureExt as _;
use orch_api_types::orch::NodeVolume;
use orch_content::Digest;
use orch_content::manifest::Comparison;
use orch_content::unpack::{self, RECORD, Update, Wanted, Writes};
use tempfile::TempDir;

use super::*;
use crate::project::directory::{Directory, Inventory, Names, Version};

const COMMIT: &str = "git init -q ..; touch ../compose.yaml; git add -A ..";

/// A project that mounts `./d`.
struct World {
    file_sync: Option<FileSync>,
    root: TempDir,
    /// The name of the checkout in use.
    checkout: &'static str,
    is_writable: bool,
    stated: Option<Kind>,
    data: Vec<&'static str>,
    archives: BTreeMap<Digest, Vec<u8>>,
    running: Option<Shipment>,
    recorded: Option<Version>,
}

impl Remote for World {
    fn has(&self, archive: Digest) -> bool {
        self.archives.contains_key(&archive)
    }

    async fn manifest(&self, archive: Digest) -> Result<Manifest> {
        Ok(Manifest::read(&self.archives[&archive][..])?)
    }

    async fn download(&self, archive: Digest) -> Result<NamedTempFile> {
        let mut file = NamedTempFile::new()?;
        file.write_all(&self.archives[&archive])?;
        Ok(file)
    }

    async fn compare(&self, _: &str, manifest: &Manifest) -> Result<Comparison> {
        Ok(self.volume().compare(manifest)?)
    }
}

fn shell(directory: &Path, script: &str) -> String {
    fs::create_dir_all(directory).unwrap();
    let mut command = Command::new("sh");
    let output = command.args(["-ec", script]).current_dir(directory);
    let output = output.output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

impl World {
    fn new(is_writable: bool, script: &str) -> Self {
        let world = Self {
            file_sync: None,
            root: tempfile::tempdir().unwrap(),
            checkout: "laptop",
            is_writable,
            stated: None,
            data: Vec::new(),
            archives: BTreeMap::new(),
            running: None,
            recorded: None,
        };
        world.edit(script);
        world
    }

    fn path(&self) -> PathBuf {
        self.root.path().join(self.checkout).join("d")
    }

    fn volume(&self) -> unpack::Directory {
        unpack::Directory(self.root.path().join("volume/_data"))
    }

    fn edit(&self, script: &str) {
        shell(&self.path(), script);
    }

    fn task(&self, script: &str) {
        shell(&self.volume().0, script);
    }

    /// The volume's files, as `NAME:CONTENT`.
    fn files(&self) -> String {
        shell(
            &self.volume().0,
            "grep -r --exclude='.git*' . | LC_ALL=C sort | xargs",
        )
        .trim()
        .to_owned()
    }

    fn outcome(&self, intent: Intent, sync: Option<u64>) -> Outcome {
        self.try_outcome(intent, sync).unwrap()
    }

    fn try_outcome(&self, intent: Intent, sync: Option<u64>) -> Result<Outcome> {
        let directory = Directory {
            is_writable: self.is_writable,
            stated: self.stated,
            data: Vec::from_iter(self.data.iter().map(|name| self.path().join(name))),
            ..Directory::at(self.path())
        };
        let copy = NodeVolume {
            labels: [("of".to_owned(), "project".to_owned())].into(),
            unchanged: self.volume().is_unchanged(),
            only_metadata_changed: self.volume().writes() == Writes::Metadata,
            ..NodeVolume::default()
        };
        let source = Source::new(Path::new("d"), &directory);
        let has_copy = self.is_writable && self.volume().0.exists();
        let subject = Subject {
            facts: Facts {
                empty: Tree::default().blob().unwrap().digest,
                running: self.running,
                recorded: self.recorded,
                copies: Vec::from_iter(has_copy.then_some(&copy)),
                sync,
                has_repository: source.tracked.is_some(),
            },
            source,
            volume: String::new(),
            others: Vec::new(),
            is_importable: false,
            is_source_code: false,
            intent,
            sync: self.file_sync.clone(),
        };
        subject.compare(self).now_or_never().unwrap()
    }

    /// Returns `deployed`, `kept` or the conflicts.
    fn up(&mut self) -> String {
        self.up_with(None)
    }

    fn up_with(&mut self, sync: Option<u64>) -> String {
        let outcome = self.outcome(Intent::Deploy, sync);
        if !outcome.conflicts.is_empty() {
            return format!("{:?}", outcome.conflicts);
        }
        let tree = outcome.archive.map(|(tree, _)| tree).unwrap_or_default();
        let labels = |shipment: Shipment| shipment.labels();
        let is_kept = self.running.map(labels) == Some(labels(outcome.shipment));
        self.start(&tree, outcome.shipment);
        if is_kept { "kept" } else { "deployed" }.to_owned()
    }

    fn start(&mut self, tree: &Tree, shipment: Shipment) {
        let bytes = self.archives.entry(tree.blob().unwrap().digest);
        let bytes = bytes.or_default();
        bytes.clear();
        tree.write(bytes).unwrap();
        if shipment.mode == Mode::ReadOnly {
            shell(self.root.path(), "rm -rf volume");
        }
        let wanted = Wanted {
            archive: shipment.version.archive,
            update: match shipment.mode {
                Mode::ReadOnly | Mode::Files => Update::Always,
                Mode::Auto => Update::UnlessWritten,
                Mode::Data => Update::Never,
            },
            sync: shipment.sync,
        };
        self.task("true");
        let open = || Ok(&self.archives[&wanted.archive][..]);
        self.volume().update(&wanted, open).unwrap();
        self.running = Some(shipment);
    }

    /// The cluster also removes the archives.
    fn down(&mut self) {
        let running = self.running.take().filter(|it| !it.only_keeps_volume());
        self.recorded = running.map(|it| it.version).or(self.recorded);
        self.archives.clear();
    }

    /// Deploys as 0.6.0 did, in which Git tracked all files or none.
    fn up_as_released(&mut self, untracked: Names) {
        let tree = Tree::scan(&self.path(), &[]).unwrap();
        let directory = Directory::at(self.path());
        let scan = Source::new(Path::new("d"), &directory).scan(Scope::All, false);
        let checkout = scan.unwrap().checkout;
        assert_eq!(checkout.uid, self.path().metadata().unwrap().uid());
        let version = Version {
            archive: tree.blob().unwrap().digest,
            plain: tree.blob().unwrap().digest,
            content: tree.fingerprint(checkout).ok(),
            is_file: false,
            inventory: Some(Inventory {
                checkout: checkout.id,
                files: tree.files().count(),
                untracked: Some(untracked),
                ..Inventory::default()
            }),
        };
        let shipment = Shipment {
            version,
            mode: Mode::Auto,
            sync: 0,
            is_data: false,
        };
        self.start(&tree, shipment);
        let path = self.volume().0.with_file_name(RECORD);
        let mut record: serde_json::Value =
            serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        record.as_object_mut().unwrap().remove("entries").unwrap();
        fs::write(path, record.to_string()).unwrap();
    }
}

#[test]
fn edits_arrive_beside_the_writes_of_tasks_and_roll_back() {
    for repository in ["true", COMMIT] {
        let mut world = World::new(true, &format!("echo 1 | tee a b c >d; {repository}"));
        world.up();
        let first = world.running.unwrap();
        world.task("mkdir cache; echo t | tee cache/x c >d");
        assert_eq!(world.up(), "kept");
        world.edit(&format!("echo 2 | tee a >e; rm b c; {repository}"));
        assert_eq!(
            world.outcome(Intent::Name, None).changes,
            ["a", "e", "b", "c"]
        );
        assert_eq!(world.up(), "deployed");
        assert_eq!(world.files(), "a:2 c:t cache/x:t d:t e:2");
        world.start(&Tree::default(), first);
        assert_eq!(world.files(), "a:1 b:1 c:t cache/x:t d:t");
    }
}

#[test]
fn conflict_is_refused_until_it_is_settled() {
    for (settle, expected) in [
        ("data", "a:2 db:t"),
        ("files", "a:2 db:2"),
        ("", "a:2 db:2"),
    ] {
        let mut world = World::new(true, "echo 1 | tee a >db");
        world.up();
        world.task("echo t >db");
        world.edit("echo 2 | tee a >db");
        assert_eq!(world.up(), r#"{"db"}"#);
        world.down();
        assert_eq!(world.up(), r#"{"db"}"#);
        world.data.extend((settle == "data").then_some("db"));
        world.stated = (settle == "files").then_some(Kind::Files);
        assert_eq!(world.up_with(settle.is_empty().then_some(5)), "deployed");
        assert_eq!(
            (world.files().as_str(), world.up().as_str()),
            (expected, "kept")
        );
    }
}

#[test]
fn sync_of_single_files_overwrites_only_those_and_only_once() {
    let script = format!("printf 'db\\nenv' >.gitignore; echo 1 | tee a db >env; {COMMIT}");
    let mut world = World::new(true, &script);
    world.up();
    world.task("echo task | tee a >db");
    world.edit("echo 2 | tee a db >env");
    assert_eq!(world.up(), r#"{"a"}"#);
    let outcome = world.outcome(Intent::Deploy, None);
    assert_eq!(
        Vec::from_iter(&outcome.unsent - &outcome.unsent_data),
        ["env"]
    );
    let paths = ["a", "env"].map(str::to_owned).into();
    world.file_sync = Some(FileSync { id: 1, paths });
    world.task("touch env-wal");
    let refusal = world.try_outcome(Intent::Deploy, None).err().unwrap();
    assert!(
        refusal.to_string().contains("cannot overwrite env"),
        "{refusal}"
    );
    world.task("rm env-wal");
    let synced = world.outcome(Intent::Deploy, None);
    assert_eq!(world.up(), "deployed");
    assert_eq!(world.files(), "a:2 db:task env:2");

    world.file_sync = None;
    assert_eq!(world.up(), "kept");
    world.edit("echo 3 >a");
    world.up();
    world.task("echo task >env");
    world.edit("echo 2 >a");
    world.start(&synced.archive.unwrap().0, synced.shipment);
    assert_eq!(world.files(), "a:2 db:task env:task");
}

#[test]
fn ignored_files_only_fill_a_new_volume() {
    let script = format!("echo 'db*' >.gitignore; echo 1 | tee a db >db2; {COMMIT}");
    let mut world = World::new(true, &script);
    world.up();
    world.edit("echo 2 | tee db >db3; rm db2");
    let unsent = world.outcome(Intent::Deploy, None).unsent;
    assert_eq!(Vec::from_iter(unsent), ["db", "db3"]);
    assert_eq!(world.up(), "kept");
    world.edit("echo 2 >a");
    world.up();
    assert_eq!(world.files(), "a:2 db2:1 db:1");
    assert!(world.volume().is_unchanged());
}

#[test]
fn untracked_file_stays_unless_its_own_checkout_deletes_it() {
    for is_writable in [false, true] {
        let files = format!("echo 'key*' >.gitignore; echo 1 | tee a >old; {COMMIT}");
        let secrets = "mkdir keys; echo s >keys/1; ln keys/1 keys/2; ln -s 1 keys/3";
        let mut world = World::new(is_writable, &format!("{files}; {secrets}"));
        world.up();
        world.checkout = "ci";
        world.edit(&files);
        assert_eq!(world.up(), "kept");
        world.edit(&format!("echo 2 >a; rm old; {COMMIT}"));
        assert_eq!(world.up(), "deployed");
        assert_eq!(world.files(), "a:2 keys/1:s keys/2:s");
        // So does a volume on another node.
        shell(world.root.path(), "rm -r volume");
        assert_eq!(world.up(), "kept");
        assert_eq!(world.files(), "a:2 keys/1:s keys/2:s");

        world.checkout = "laptop";
        world.edit(&format!("echo 2 >a; rm -r old keys; {COMMIT}"));
        world.up();
        assert_eq!(world.files().contains("keys"), is_writable);
    }
}

#[test]
fn missing_directory_deletes_only_what_a_commit_has_dropped() {
    for (repository, expected) in [("true", "a:1"), (COMMIT, "")] {
        for is_writable in [false, true] {
            let mut world = World::new(is_writable, &format!("echo 1 >a; {repository}"));
            world.up();
            world.edit(&format!("rm a; {repository}; rmdir ../d"));
            world.up();
            assert_eq!(world.files(), expected);
        }
    }
}

#[test]
fn nothing_is_shipped_into_a_database_or_a_directory_that_began_empty() {
    for first in ["true", "touch .gitkeep", "echo 1 | tee PG_VERSION >table"] {
        let mut world = World::new(true, first);
        world.up();
        world.task("echo t >row");
        let before = world.files();
        world.edit("echo 2 | tee table >row");
        assert_eq!(world.up(), "kept");
        world.down();
        world.up();
        assert_eq!((world.up().as_str(), world.files()), ("kept", before));
    }
}

#[test]
fn other_times_and_changes_of_git_are_no_change() {
    let mut world = World::new(false, "echo 1 >a");
    world.up();
    world.edit("touch -d 2020-01-01 a; git init -q; chmod g+w a");
    assert_eq!(world.up(), "kept");
    assert!(world.outcome(Intent::Replace, None).archive.is_some());
    world.archives.clear();
    assert!(world.outcome(Intent::Deploy, None).archive.is_some());
}

#[test]
fn volume_of_a_release_keeps_its_tasks_and_its_data() {
    for (repository, untracked, expected) in [
        ("true", Names::Many(1), "a:2 db:t new:t photo:1"),
        (COMMIT, Names::Few([0; 16]), "a:2 db:t new:t"),
    ] {
        let mut world = World::new(true, &format!("echo 1 | tee a db >photo; {repository}"));
        world.up_as_released(untracked);
        world.task("echo t | tee db >new");
        assert_eq!(world.up(), "kept");
        world.edit("echo 2 >db");
        assert_eq!(world.up(), r#"{"db"}"#);
        world.edit(&format!("echo 1 >db; echo 2 >a; rm photo; {repository}"));
        assert_eq!(world.up(), "deployed");
        assert_eq!(
            (world.files().as_str(), world.up().as_str()),
            (expected, "kept")
        );
    }
}

#[test]
fn volume_of_a_release_comes_up_after_down() {
    let mut world = World::new(true, "echo 1 | tee a >db");
    world.up_as_released(Names::Many(1));
    world.task("echo t >db");
    world.down();
    assert_eq!(world.up(), "deployed");
    assert_eq!(
        (world.files().as_str(), world.up().as_str()),
        ("a:1 db:t", "kept")
    );
}
