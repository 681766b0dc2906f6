//! The list of an archive's files, which says for each one whether it is shipped or only fills a
//! new volume.
//!
//! It is a PAX record of the archive's first entry, which other readers ignore.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use orch_units::Blob;
use serde::{Deserialize, Serialize};
use tar::EntryType;

use crate::{digest_of, invalid};

/// The key of the PAX record.
pub(crate) const PAX_KEY: &str = "ORCH.manifest";

/// The files of one version of a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Manifest {
    /// Where it was read. An archive without a manifest has none.
    pub checkout: Option<Checkout>,
    /// By [`key`].
    pub entries: BTreeMap<String, Entry>,
    /// Whether it drops every shipped file that it lacks, whichever checkout has shipped that.
    pub is_complete: bool,
    /// The files that it drops although a volume may not know their role.
    pub dropped: BTreeSet<String>,
    /// The paths that are stated to be data. It drops nothing there.
    pub data: BTreeSet<String>,
    /// The files that overwrite whatever a volume has there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync: Option<FileSync>,
}

/// A `--sync` of single files. Each volume carries it out once, however often it gets the version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSync {
    /// Tells it from other ones.
    pub id: u64,
    /// The keys of files, or of directories with all that is in them.
    pub paths: BTreeSet<String>,
}

impl FileSync {
    /// Whether it overwrites the file with this key.
    pub fn covers(&self, key: &str) -> bool {
        let mut paths = parents(key).chain([key]);
        paths.any(|path| self.paths.contains(path))
    }
}

/// The directory of a project on some machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkout {
    /// Tells it from other checkouts, also from a later one at the same path.
    pub id: u64,
    /// Its owner.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
}

/// A file, a directory or a symbolic link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// What it has.
    pub content: Content,
    /// Its mode and owner.
    pub access: Access,
    /// When it reaches a volume, and when it goes.
    pub role: Role,
}

/// What is at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// A directory.
    Directory,
    /// A file with these bytes.
    File(Blob),
    /// A symbolic link with this target.
    Link(Blob),
}

/// When a file reaches a volume, and when it goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It is shipped, and every checkout has it. So it goes with any version that lacks it.
    Tracked,
    /// It is shipped by the checkout with this ID. It goes only if that checkout lacks it.
    Untracked(u64),
    /// It comes from the checkout with this ID, and only fills a new volume.
    Seed(u64),
    /// It is shipped by an archive without a manifest.
    Unknown,
}

/// The mode and owner of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl Access {
    pub(crate) fn of(metadata: &std::fs::Metadata) -> Self {
        use std::os::unix::fs::MetadataExt as _;
        Self {
            mode: metadata.mode() & 0o7777,
            uid: metadata.uid(),
            gid: metadata.gid(),
        }
    }

    /// Without the checkout's owner and umask. Both still count if the file has another owner than
    /// the checkout, or is not world-readable.
    pub(crate) fn in_any_checkout(self, checkout: Checkout, is_directory: bool) -> Self {
        const OTHERS_READ: u32 = 0o004;
        const GROUP_WRITES: u32 = 0o020;
        const SET_GROUP_ID: u32 = 0o2000;
        if (self.uid, self.gid) != (checkout.uid, checkout.gid) || self.mode & OTHERS_READ == 0 {
            return self;
        }
        let inherited = if is_directory { SET_GROUP_ID } else { 0 };
        Self {
            mode: self.mode & !(GROUP_WRITES | inherited),
            uid: u32::MAX,
            gid: u32::MAX,
        }
    }
}

impl Entry {
    /// Whether its changes reach a volume that exists.
    pub fn is_shipped(&self) -> bool {
        !matches!(self.role, Role::Seed(_))
    }

    /// A directory of which nothing else is known.
    pub fn unlisted_directory() -> Self {
        Self {
            content: Content::Directory,
            access: Access {
                mode: 0o755,
                uid: 0,
                gid: 0,
            },
            role: Role::Unknown,
        }
    }

    /// Whether it is a directory.
    pub fn is_directory(&self) -> bool {
        self.content == Content::Directory
    }
}

/// A relative path as text, with bytes outside of ASCII escaped. The root's is empty.
pub fn key(path: &Path) -> String {
    match path.as_os_str().as_bytes() {
        b"." => String::new(),
        bytes => bytes.escape_ascii().to_string(),
    }
}

/// The path that has this [`key`].
pub fn path_of(key: &str) -> PathBuf {
    let (mut bytes, mut rest) = (Vec::new(), key.bytes());
    while let Some(byte) = rest.next() {
        bytes.push(match (byte == b'\\').then(|| rest.next()).flatten() {
            None => byte,
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            Some(b'x') => {
                let digits = String::from_iter(rest.by_ref().take(2).map(char::from));
                u8::from_str_radix(&digits, 16).unwrap_or(b'?')
            }
            Some(quoted) => quoted,
        });
    }
    OsString::from_vec(bytes).into()
}

/// The keys of the directories around a path, without the root.
pub fn parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(|(end, _)| &key[..end])
}

/// Whether a path belongs to one of Git's own directories.
pub fn is_of_git(key: &str) -> bool {
    key.split('/').any(|part| part == ".git")
}

impl Manifest {
    /// Reads the head of an archive, or all of it if it has no manifest.
    pub fn read(archive: impl Read) -> io::Result<Self> {
        let mut entries = BTreeMap::<String, Entry>::new();
        for entry in tar::Archive::new(archive).entries()? {
            let mut entry = entry?;
            let mut records = entry.pax_extensions()?.into_iter().flatten().flatten();
            if let Some(record) = records.find(|record| record.key() == Ok(PAX_KEY)) {
                return Ok(serde_json::from_slice(record.value_bytes())?);
            }
            let (header, target) = (entry.header(), entry.link_name()?.unwrap_or_default());
            let access = Access {
                mode: header.mode()? & 0o7777,
                uid: header.uid()?.try_into().unwrap_or(u32::MAX),
                gid: header.gid()?.try_into().unwrap_or(u32::MAX),
            };
            let content = if header.entry_type() == EntryType::Directory {
                Content::Directory
            } else if header.entry_type() == EntryType::Symlink {
                Content::Link(digest_of(&mut target.as_os_str().as_bytes())?)
            } else if header.entry_type() == EntryType::Link {
                let original = entries.get(&key(&target));
                let original = original.ok_or_else(|| invalid("a hard link has no original"))?;
                original.content
            } else {
                Content::File(digest_of(&mut entry)?)
            };
            let listed = Entry {
                content,
                access,
                role: Role::Unknown,
            };
            entries.insert(key(&PathBuf::from_iter(entry.path()?.components())), listed);
        }
        Ok(Self {
            is_complete: true,
            entries,
            ..Self::default()
        })
    }

    /// Whether a file that this version lacks has been deleted. Otherwise its checkout has just
    /// never had it, or it only fills new volumes.
    pub fn drops(&self, key: &str, role: Role) -> bool {
        let mut paths = parents(key).chain([key]);
        // An archive without any entry stands for a directory that is missing.
        if paths.any(|path| self.data.contains(path)) || self.entries.is_empty() {
            return false;
        }
        match role {
            Role::Seed(_) => false,
            Role::Tracked => true,
            Role::Untracked(id) => self.is_complete || self.is_from(id),
            Role::Unknown => self.is_complete || self.dropped.contains(key),
        }
    }

    /// Whether it was read from the checkout with this ID.
    pub fn is_from(&self, id: u64) -> bool {
        self.checkout.is_some_and(|checkout| checkout.id == id)
    }

    /// Adds the files of the `earlier` version that this checkout merely lacks, so that a new
    /// volume gets them too. Returns the keys of those that are no directories.
    pub fn keep_lacking(&mut self, earlier: &Self, needs_seeds: bool) -> Vec<String> {
        if let Some(root) = earlier.entries.get("") {
            self.entries.entry(String::new()).or_insert(*root);
        }
        let mut kept = Vec::new();
        for (key, entry) in &earlier.entries {
            let is_wanted = match entry.role {
                Role::Seed(id) => needs_seeds && !self.is_from(id) && !is_of_git(key),
                Role::Tracked | Role::Untracked(_) | Role::Unknown => !is_of_git(key),
            };
            let is_file = |path| self.entries.get(path).is_some_and(|of| !of.is_directory());
            let has_place = self.entries.contains_key("") && !parents(key).any(is_file);
            if self.entries.contains_key(key) || !has_place {
                continue;
            }
            if self.drops(key, entry.role) {
                if earlier.checkout.is_none() {
                    self.dropped.insert(key.clone());
                }
            } else if is_wanted {
                for path in parents(key).chain([key.as_str()]) {
                    if let Some(old) = earlier.entries.get(path) {
                        self.entries.entry(path.to_owned()).or_insert(*old);
                    }
                }
                if !entry.is_directory() {
                    kept.push(key.clone());
                }
            }
        }
        kept
    }

    /// The shipped paths in which it differs from the `earlier` version. Unless `is_exact`, Git's
    /// directories do not count, nor do the owners and umasks of the two checkouts.
    pub fn changes(&self, earlier: &Self, is_exact: bool) -> Vec<String> {
        let compared = |entry: &Entry, checkout: Option<Checkout>| {
            let access = match checkout.or(self.checkout) {
                Some(of) if !is_exact => entry.access.in_any_checkout(of, entry.is_directory()),
                Some(_) | None => entry.access,
            };
            (entry.content, access, entry.is_shipped())
        };
        let edited = self.entries.iter().filter(|(key, new)| {
            let old = earlier.entries.get(*key);
            let old = old.map(|old| compared(old, earlier.checkout));
            new.is_shipped() && old != Some(compared(new, self.checkout))
        });
        let dropped = (earlier.entries.iter())
            .filter(|(key, old)| !self.entries.contains_key(*key) && self.drops(key, old.role));
        let keys = edited.chain(dropped).map(|(key, _)| key);
        keys.filter(|key| is_exact || !is_of_git(key))
            .cloned()
            .collect()
    }
}

/// What a version would meet in a volume, by [`key`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Comparison {
    /// The files that both the version and a task have changed.
    pub conflicts: BTreeSet<String>,
    /// Those that a task has changed, if the volume does not record what they were before.
    pub doubtful: BTreeSet<String>,
    /// Those that have changed in the version, but only fill a new volume.
    pub unsent: BTreeSet<String>,
    /// Those of the `unsent` ones that a task has written.
    pub unsent_data: BTreeSet<String>,
    /// Those that the version would create, replace or delete.
    pub pending: BTreeSet<String>,
    /// Those that tasks have written since some time, if that was asked.
    pub written: BTreeSet<String>,
}

impl Comparison {
    /// The limit of [`Self::written`].
    pub const MAX_WRITTEN: usize = 1000;
}
