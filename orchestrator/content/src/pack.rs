//! Packs a directory or a file into a tar archive that depends only on names, contents, modes and
//! owners. Times and hard links are left out, so that a fresh checkout has the same digest, unless
//! the files may be data.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use orch_units::{Blob, Digest};
use serde::{Deserialize, Serialize};
use tar::{EntryType, Header};
use walkdir::WalkDir;

use crate::at;
use crate::store::Hasher;

/// Limit of the files' total size.
pub const MAX_BYTES: u64 = 1 << 30;
/// Limit of the number of files and directories. A node checks all of them for writes every 10 s.
pub const MAX_ENTRIES: usize = 50_000;
/// The name of a single file in its archive.
pub const SINGLE_FILE: &str = "file";

/// The files below a path.
#[derive(Debug, Clone, Default)]
pub struct Tree {
    entries: Vec<Entry>,
    is_data: bool,
}

#[derive(Debug, Clone)]
struct Entry {
    path: PathBuf,
    name: PathBuf,
    metadata: Metadata,
    access: Access,
}

/// The mode and owner of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Access {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

impl Access {
    pub(crate) fn of(metadata: &Metadata) -> Self {
        Self {
            mode: metadata.mode() & 0o7777,
            uid: metadata.uid(),
            gid: metadata.gid(),
        }
    }

    /// Without the checkout's owner and umask. Both still count if the file has another owner than
    /// the checkout, or is not world-readable.
    fn in_any_checkout(self, checkout: &Metadata, file: &Metadata) -> Self {
        const OTHERS_READ: u32 = 0o004;
        const GROUP_WRITES: u32 = 0o020;
        const SET_GROUP_ID: u32 = 0o2000;
        if (self.uid, self.gid) != (checkout.uid(), checkout.gid()) || self.mode & OTHERS_READ == 0
        {
            return self;
        }
        let inherited = if file.is_dir() { SET_GROUP_ID } else { 0 };
        Self {
            mode: self.mode & !(GROUP_WRITES | inherited),
            uid: u32::MAX,
            gid: u32::MAX,
        }
    }
}

impl Tree {
    /// Lists the files of `root`, which may be missing. Leaves out sockets, pipes and devices, and
    /// the contents of `excluded` directories. Fails with `FileTooLarge` as soon as a limit is
    /// exceeded.
    pub fn scan(root: &Path, excluded: &[PathBuf]) -> io::Result<Self> {
        let (mut tree, mut bytes) = (Self::default(), 0);
        if !root.try_exists().map_err(at(root))? {
            return Ok(tree);
        }
        let is_included = |path: &Path| !excluded.iter().any(|other| path.parent() == Some(other));
        let walk = WalkDir::new(root).sort_by_file_name().into_iter();
        for found in walk.filter_entry(|found| is_included(found.path())) {
            let found = found.map_err(io::Error::other)?;
            let metadata = match found.depth() {
                0 => fs::metadata(root).map_err(at(root))?,
                _ => found.metadata().map_err(io::Error::other)?,
            };
            let name = match found.depth() {
                0 if metadata.is_dir() => Path::new("."),
                0 => Path::new(SINGLE_FILE),
                _ => found.path().strip_prefix(root).map_err(io::Error::other)?,
            };
            if metadata.is_file() || metadata.is_dir() || metadata.is_symlink() {
                bytes += if metadata.is_file() {
                    metadata.len()
                } else {
                    0
                };
                let (path, name) = (found.path().to_owned(), name.to_owned());
                tree.entries.push(Entry {
                    path,
                    name,
                    access: Access::of(&metadata),
                    metadata,
                });
            }
            if bytes > MAX_BYTES || tree.entries.len() > MAX_ENTRIES {
                let limit = format!(
                    "the limit of {} GiB or {MAX_ENTRIES} files",
                    MAX_BYTES >> 30
                );
                let message = format!("{} exceeds {limit}", root.display());
                return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
            }
        }
        Ok(tree)
    }

    /// Makes its archive keep hard links, and modification times to the second.
    #[must_use]
    pub fn with_times_and_links(mut self) -> Self {
        self.is_data = true;
        self
    }

    /// Whether the root is a file.
    pub fn is_file(&self) -> bool {
        self.entries
            .first()
            .is_some_and(|root| root.metadata.is_file())
    }

    /// The paths of its files and symbolic links.
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        let files = self.entries.iter().filter(|entry| !entry.metadata.is_dir());
        files.map(|entry| entry.path.as_path())
    }

    /// A digest that is the same for two checkouts of the same files. It leaves out Git's
    /// directories, and the owner and umask of the directory `checkout`.
    pub fn fingerprint(&self, checkout: &Metadata) -> io::Result<Digest> {
        let is_own = |entry: &&Entry| entry.name.iter().all(|part| part != ".git");
        let mut entries = Vec::from_iter(self.entries.iter().filter(is_own).cloned());
        for entry in &mut entries {
            entry.access = entry.access.in_any_checkout(checkout, &entry.metadata);
        }
        let plain = Self {
            entries,
            is_data: false,
        };
        Ok(plain.blob()?.digest)
    }

    /// The digest and size of its archive.
    pub fn blob(&self) -> io::Result<Blob> {
        let mut hasher = Hasher::default();
        self.write(&mut hasher)?;
        Ok(hasher.finish())
    }

    /// Writes its archive.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(out);
        let mut first_names = HashMap::new();
        for entry in &self.entries {
            let (mut header, file) = (Header::new_gnu(), &entry.metadata);
            let mut first_name = &entry.name;
            if self.is_data {
                // 0 stands for no time.
                header.set_mtime(file.mtime().max(1).unsigned_abs());
                if file.is_file() && file.nlink() > 1 {
                    first_name = *first_names
                        .entry((file.dev(), file.ino()))
                        .or_insert(first_name);
                }
            }
            entry
                .append_to(&mut archive, header, first_name)
                .map_err(at(&entry.path))?;
        }
        archive.finish()
    }
}

impl Entry {
    /// It becomes a hard link unless `first_name` is its own.
    fn append_to(
        &self,
        archive: &mut tar::Builder<&mut dyn Write>,
        mut header: Header,
        first_name: &Path,
    ) -> io::Result<()> {
        header.set_mode(self.access.mode);
        header.set_uid(self.access.uid.into());
        header.set_gid(self.access.gid.into());
        header.set_size(0);
        if self.metadata.is_dir() {
            header.set_entry_type(EntryType::Directory);
            return archive.append_data(&mut header, &self.name, io::empty());
        }
        if self.metadata.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            return archive.append_link(&mut header, &self.name, fs::read_link(&self.path)?);
        }
        if first_name != self.name {
            header.set_entry_type(EntryType::Link);
            return archive.append_link(&mut header, &self.name, first_name);
        }
        header.set_size(self.metadata.len());
        let mut content = File::open(&self.path)?.take(self.metadata.len());
        archive.append_data(&mut header, &self.name, &mut content)?;
        match content.limit() {
            0 => Ok(()),
            _ => Err(io::Error::other("it changed while it was read")),
        }
    }
}
