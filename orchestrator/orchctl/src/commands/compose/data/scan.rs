//! Reads a local directory, and gives each of its files a role.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

use anyhow::{Result, ensure};
use orch_content::JOURNALS;
use orch_content::manifest::{Checkout, Manifest, Role, key};
use orch_content::pack::Tree;
use orch_content::walk::{self, walk};
use tempfile::NamedTempFile;

use crate::project::decision::Scope;
use crate::project::directory::{Directory, Inventory, Kind, Version};

/// Files that only keep an empty directory in version control.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".keep", ".gitignore"];
/// Names that only the directory of a database has: of PostgreSQL, MySQL, MariaDB, MongoDB, Redis,
/// Elasticsearch, InfluxDB, ClickHouse, Prometheus, and those on LevelDB or RocksDB.
const DATABASE_MARKERS: &str = "PG_VERSION ibdata1 aria_log_control WiredTiger dump.rdb \
    appendonly.aof appendonlydir node.lock influxd.bolt preprocessed_configs chunks_head CURRENT";

pub fn is_placeholder(file: &Path) -> bool {
    PLACEHOLDERS.iter().any(|name| file.ends_with(name))
}

/// A directory of the project on this machine.
pub struct Source<'a> {
    pub directory: &'a Directory,
    /// The directory that its relative path starts from.
    root: &'a Path,
    /// The files that Git tracks in it, with their directories. `None` without a repository.
    pub tracked: Option<BTreeSet<PathBuf>>,
}

/// The files that were read from a [`Source`].
pub struct Scan {
    pub tree: Tree,
    pub manifest: Manifest,
    pub checkout: Checkout,
    /// Whether it has nothing but placeholders.
    pub is_empty: bool,
}

impl<'a> Source<'a> {
    pub fn new(key: &Path, directory: &'a Directory) -> Self {
        let names = key.components();
        let depth = names.filter(|part| matches!(part, Component::Normal(_)));
        let path = directory.path.as_path();
        let root = path.ancestors().nth(depth.count()).unwrap_or(path);
        Self {
            directory,
            root,
            tracked: tracked(path, root),
        }
    }

    /// Reads all files, or `only_tracked` ones.
    pub fn scan(&self, scope: Scope, only_tracked: bool) -> Result<Scan> {
        let (directory, path) = (self.directory, &self.directory.path);
        ensure!(
            !directory.must_exist || path.exists(),
            "bind source path does not exist: {}",
            path.display()
        );
        let is_plain = (path.metadata()).map_or(true, |file| file.is_dir() || file.is_file());
        ensure!(
            is_plain,
            "{} is a socket, a pipe or a device",
            path.display()
        );
        let tree = Tree::scan_if(path, |path| {
            let mut excluded = directory.excluded.iter();
            !excluded.any(|other| path.parent() == Some(other))
                && (!only_tracked || self.is_tracked(path))
        })?;
        let is_empty = match tree.is_file() {
            true => path.metadata()?.len() == 0,
            false => tree.files().all(is_placeholder),
        };
        let mut checkout = self.checkout();
        // A directory that is missing here, or whose data was cleared away, deletes nothing.
        if is_empty && (directory.may_be_data() || !path.exists()) {
            checkout.id = 0;
        }
        let is_shipped = self.shipped(&tree, scope);
        let mut manifest = tree.manifest(checkout, |path| match is_shipped(path) {
            true if self.is_tracked(path) => Role::Tracked,
            true => Role::Untracked(checkout.id),
            false => Role::Seed(checkout.id),
        })?;
        drop(is_shipped);
        manifest.is_complete = directory.stated == Some(Kind::Files) && !is_empty;
        let data = directory.data.iter();
        let data = data.filter_map(|inner| inner.strip_prefix(path).ok());
        manifest.data = data.map(key).collect();
        Ok(Scan {
            tree,
            manifest,
            checkout,
            is_empty,
        })
    }

    /// Whether reading it would slow down a command that does not need its files.
    pub fn is_large(&self) -> bool {
        const BYTES: u64 = 16 << 20;
        let mut size = 0;
        walk(&self.directory.path).into_iter().any(|found| {
            // Each entry costs about as much as a block.
            size += walk::with_metadata(found).map_or(BYTES, |(file, _)| file.len().max(4096));
            size >= BYTES
        })
    }

    fn is_tracked(&self, path: &Path) -> bool {
        self.tracked.as_ref().is_some_and(|all| all.contains(path))
    }

    /// Tells the shipped paths of a tree from the others.
    fn shipped(&self, tree: &Tree, scope: Scope) -> impl Fn(&Path) -> bool {
        let mut data = BTreeSet::from_iter(self.directory.data.iter().cloned());
        if scope == Scope::AllButDatabases {
            data.extend(tree.files().filter_map(|file| self.database_of(file)));
        }
        let is_in_scope = move |path: &Path| {
            // A journal beside another copy of its database would corrupt that.
            let name = path.as_os_str().as_bytes();
            let is_journal = JOURNALS.iter().any(|suffix| {
                let database = name.strip_suffix(suffix.as_bytes());
                database.is_some_and(|name| Path::new(OsStr::from_bytes(name)).is_file())
            });
            let is_data = path.ancestors().any(|path| data.contains(path));
            match scope {
                Scope::All => !is_data || !self.directory.is_writable,
                Scope::Tracked => !is_data && !is_journal && self.is_tracked(path),
                Scope::AllButDatabases => !is_data && !is_journal,
                Scope::Nothing => false,
            }
        };
        let mut files = tree.files();
        let ships_any =
            scope == Scope::All || files.any(|file| is_in_scope(file) && !is_placeholder(file));
        move |path| ships_any && is_in_scope(path)
    }

    /// The path of the database, or of Git's directory, that a file gives away.
    fn database_of(&self, file: &Path) -> Option<PathBuf> {
        let mut paths = file.ancestors();
        let found = paths.find(|path| {
            let mut names = DATABASE_MARKERS.split(' ').chain([".git"]);
            !path.starts_with(&self.directory.path) || names.any(|name| path.ends_with(name))
        });
        let marker = found.filter(|path| path.starts_with(&self.directory.path))?;
        // A stray `dump.rdb` does not make a database of the whole project.
        let parent = marker.parent().filter(|parent| *parent != self.root);
        let whole = parent.filter(|_| !marker.ends_with(".git"));
        Some(whole.unwrap_or(marker).to_owned())
    }

    fn checkout(&self) -> Checkout {
        let Ok(root) = self.root.metadata() else {
            return Checkout {
                id: 0,
                uid: 0,
                gid: 0,
            };
        };
        // A fresh clone may get the path and the inode of the last one.
        let created = root.created().ok();
        let created = created.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Checkout {
            id: root.ino() ^ u64::from(created.unwrap_or_default().subsec_nanos()),
            uid: root.uid(),
            gid: root.gid(),
        }
    }
}

impl Scan {
    /// The number of shipped files.
    pub fn shipped(&self) -> usize {
        let entries = self.manifest.entries.values();
        let shipped = entries.filter(|entry| entry.is_shipped() && !entry.is_directory());
        shipped.count()
    }

    /// Whether these are the files of a version, as far as its labels tell.
    pub fn has_fingerprint_of(&self, version: Version) -> io::Result<bool> {
        Ok(match version.content {
            Some(content) => content == self.tree.fingerprint(self.checkout)?,
            None => version.plain == self.tree.blob()?.digest,
        })
    }

    /// Makes a version of it. The files that only its manifest has are in the `earlier` archive.
    pub fn pack(
        &self,
        earlier: Option<NamedTempFile>,
        keeps_times: bool,
    ) -> io::Result<(Version, Tree, orch_content::Blob)> {
        let files = self.manifest.entries.iter();
        let files = files.filter(|(key, it)| !it.is_directory() && !is_placeholder(Path::new(key)));
        let inventory = Inventory {
            checkout: self.checkout.id,
            files: match self.is_empty && self.tree.is_file() {
                true => 0,
                false => files.count(),
            },
            untracked: None,
            shipped: Some(self.shipped()),
            is_file: self.tree.is_file(),
        };
        let mut tree = (self.tree.clone()).with_manifest(self.manifest.clone(), earlier);
        if keeps_times {
            tree = tree.with_times_and_links();
        }
        let (blob, exists) = (tree.blob()?, !self.manifest.entries.is_empty());
        let content = exists.then(|| self.tree.fingerprint(self.checkout));
        let version = Version {
            archive: blob.digest,
            plain: blob.digest,
            content: content.transpose()?,
            is_file: inventory.is_file,
            inventory: exists.then_some(inventory),
        };
        Ok((version, tree, blob))
    }
}

/// See [`Source::tracked`]. A repository counts only if it has files of the project's `root`, and
/// has not left the path out as a submodule.
fn tracked(path: &Path, root: &Path) -> Option<BTreeSet<PathBuf>> {
    let listed = listed_in(path.ancestors().find(|path| path.is_dir())?)?;
    let is_left_out = |file: &PathBuf| path.starts_with(file) && file.is_dir();
    if listed.iter().any(is_left_out) || (listed.is_empty() && listed_in(root)?.is_empty()) {
        return None;
    }
    let paths = listed.iter().flat_map(|file| file.ancestors());
    let inside = paths.filter(|inner| inner.starts_with(path));
    Some(inside.map(Path::to_owned).collect())
}

/// The files that Git tracks below a directory. `None` without Git, and outside of a repository.
fn listed_in(directory: &Path) -> Option<Vec<PathBuf>> {
    let output = Command::new("git")
        .args(["ls-files", "-z", "--recurse-submodules"])
        .current_dir(directory)
        // In a hook, these describe the repository that runs it.
        .env_remove("GIT_DIR")
        .env_remove("GIT_WORK_TREE")
        .env_remove("GIT_INDEX_FILE")
        .output()
        .ok()?;
    let names = output.stdout.split(|byte| *byte == 0);
    let names = names.filter(|name| !name.is_empty());
    let paths = names.map(|name| directory.join(OsStr::from_bytes(name)));
    output.status.success().then(|| paths.collect())
}
