//! Packs a directory or a file into a tar archive that depends only on names, contents, modes and
//! owners. Times and hard links are left out, so that a fresh checkout has the same digest, unless
//! the files may be data. The [`Packer`] also writes the exact archives of `cp`.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use orch_units::{Blob, Digest};
use serde::{Deserialize, Serialize};
use tar::{EntryType, Header};

use crate::at;
use crate::store::Hasher;
use crate::walk::{self, walk};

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
    kept: Kept,
}

/// What an archive keeps of its files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Kept {
    /// Names, contents, modes and owners.
    #[default]
    Content,
    /// Also hard links, and modification times to the second.
    TimesAndLinks,
    /// Also capabilities, like `docker cp`.
    Everything,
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
        let entries = walk(root).sort_by_file_name().into_iter();
        for found in entries.filter_entry(|found| is_included(found.path())) {
            let found = found.map_err(io::Error::other)?;
            let metadata = match found.depth() {
                0 => fs::metadata(root).map_err(at(root))?,
                _ => walk::metadata(&found)?,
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
        self.kept = Kept::TimesAndLinks;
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
            kept: Kept::Content,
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
        let mut packer = Packer::new(out, self.kept);
        for entry in &self.entries {
            packer.append(entry).map_err(at(&entry.path))?;
        }
        packer.finish().map(drop)
    }
}

/// Writes files, directories and symbolic links as a tar archive.
pub struct Packer<W: Write> {
    archive: tar::Builder<W>,
    kept: Kept,
    /// The first name in the archive of each file with several names, by device and inode.
    first_names: HashMap<(u64, u64), PathBuf>,
}

impl<W: Write> Packer<W> {
    /// Begins an archive.
    pub fn new(out: W, kept: Kept) -> Self {
        Self {
            archive: tar::Builder::new(out),
            kept,
            first_names: HashMap::new(),
        }
    }

    /// Adds what is at `path` as `name`; a directory without its content.
    pub fn add(&mut self, path: &Path, name: &Path, metadata: Metadata) -> io::Result<()> {
        self.append(&Entry {
            path: path.to_owned(),
            name: name.to_owned(),
            access: Access::of(&metadata),
            metadata,
        })
    }

    /// Ends the archive.
    pub fn finish(self) -> io::Result<W> {
        self.archive.into_inner()
    }

    fn append(&mut self, entry: &Entry) -> io::Result<()> {
        let (mut header, file, name) = (Header::new_gnu(), &entry.metadata, &entry.name);
        match self.kept {
            Kept::Content => {}
            // 0 stands for no time.
            Kept::TimesAndLinks => header.set_mtime(file.mtime().max(1).unsigned_abs()),
            Kept::Everything => header.set_metadata(file),
        }
        header.set_mode(entry.access.mode);
        header.set_uid(entry.access.uid.into());
        header.set_gid(entry.access.gid.into());
        header.set_size(0);
        let archive = &mut self.archive;
        if file.is_dir() {
            header.set_entry_type(EntryType::Directory);
            return archive.append_data(&mut header, name, io::empty());
        }
        if file.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            return archive.append_link(&mut header, name, fs::read_link(&entry.path)?);
        }
        if self.kept != Kept::Content && file.nlink() > 1 {
            let first = self.first_names.entry((file.dev(), file.ino()));
            let first = first.or_insert_with(|| name.clone());
            if first != name {
                header.set_entry_type(EntryType::Link);
                return archive.append_link(&mut header, name, first);
            }
        }
        // A file that grows meanwhile is cut at this length.
        header.set_size(file.len());
        let mut content = File::open(&entry.path)?.take(file.len());
        if self.kept == Kept::Everything
            && let Some(capabilities) = capabilities(content.get_ref())
        {
            let record = ("SCHILY.xattr.security.capability", &capabilities[..]);
            archive.append_pax_extensions([record])?;
        }
        archive.append_data(&mut header, name, &mut content)?;
        match content.limit() {
            0 => Ok(()),
            _ => Err(io::Error::other("it changed while it was read")),
        }
    }
}

/// A file's capabilities, the only extended attribute that `docker cp` copies.
fn capabilities(file: &File) -> Option<Vec<u8>> {
    /// The place of the revision in `vfs_cap_data`, and the sizes of revisions 2 and 3.
    const REVISION: usize = 3;
    const SIZE_2: usize = 20;
    const SIZE_3: usize = 24;
    let mut value = [0; SIZE_3];
    let size = rustix::fs::fgetxattr(file, "security.capability", &mut value[..]).ok()?;
    // Revision 3 adds the root of a user namespace, which means nothing in the container.
    value[REVISION] = value[REVISION].min(2);
    Some(value[..size.min(SIZE_2)].to_vec())
}
