//! Packs a directory or a file into a tar archive that depends only on names, contents, modes and
//! owners. Times and hard links are left out, so that a fresh checkout has the same digest, unless
//! the files may be data. The [`Packer`] also writes the exact archives of `cp`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orch_units::{Blob, Digest};
use tar::{EntryType, Header};
use tempfile::NamedTempFile;

use crate::manifest::{self, Access, Checkout, Content, Manifest, PAX_KEY, Role, key, path_of};
use crate::store::Hasher;
use crate::walk::{self, walk};
use crate::{at, digest_of, invalid};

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
    manifest: Option<Manifest>,
    /// The archive with those files of the manifest that are not among the entries.
    earlier: Option<Arc<NamedTempFile>>,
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

impl Tree {
    /// Lists the files of `root`, which may be missing. Leaves out sockets, pipes and devices, and
    /// the contents of `excluded` directories. Fails with `FileTooLarge` as soon as a limit is
    /// exceeded.
    pub fn scan(root: &Path, excluded: &[PathBuf]) -> io::Result<Self> {
        Self::scan_if(root, |path| {
            !excluded.iter().any(|other| path.parent() == Some(other))
        })
    }

    /// The same for the paths that are included, and whose parents are.
    pub fn scan_if(root: &Path, is_included: impl Fn(&Path) -> bool) -> io::Result<Self> {
        let (mut tree, mut bytes) = (Self::default(), 0);
        if !root.try_exists().map_err(at(root))? {
            return Ok(tree);
        }
        let entries = walk(root).sort_by_file_name().into_iter();
        for found in entries.filter_entry(|found| found.depth() == 0 || is_included(found.path())) {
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

    /// Makes its archive begin with a manifest. The files that only the manifest has are taken from
    /// the `earlier` archive.
    #[must_use]
    pub fn with_manifest(mut self, manifest: Manifest, earlier: Option<NamedTempFile>) -> Self {
        (self.manifest, self.earlier) = (Some(manifest), earlier.map(Arc::new));
        self
    }

    /// Reads all files. `role` gets the absolute path of each entry.
    pub fn manifest(
        &self,
        checkout: Checkout,
        role: impl Fn(&Path) -> Role,
    ) -> io::Result<Manifest> {
        let mut entries = BTreeMap::new();
        for entry in &self.entries {
            let listed = manifest::Entry {
                content: entry.content().map_err(at(&entry.path))?,
                access: entry.access,
                role: role(&entry.path),
            };
            entries.insert(key(&entry.name), listed);
        }
        Ok(Manifest {
            checkout: Some(checkout),
            entries,
            ..Manifest::default()
        })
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
    pub fn fingerprint(&self, checkout: Checkout) -> io::Result<Digest> {
        let is_own = |entry: &&Entry| entry.name.iter().all(|part| part != ".git");
        let mut entries = Vec::from_iter(self.entries.iter().filter(is_own).cloned());
        for entry in &mut entries {
            entry.access = entry
                .access
                .in_any_checkout(checkout, entry.metadata.is_dir());
        }
        let plain = Self {
            entries,
            ..Self::default()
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
        let mut lacking = BTreeMap::new();
        if let Some(manifest) = self.manifest.as_ref().filter(|it| !it.entries.is_empty()) {
            let record = (PAX_KEY, &serde_json::to_vec(manifest)?[..]);
            packer.archive.append_pax_extensions([record])?;
            let own = BTreeSet::from_iter(self.entries.iter().map(|entry| key(&entry.name)));
            lacking.extend(
                manifest
                    .entries
                    .iter()
                    .filter(|(key, _)| !own.contains(*key)),
            );
        }
        for entry in &self.entries {
            packer.append(entry).map_err(at(&entry.path))?;
        }
        let earlier = self
            .earlier
            .as_ref()
            .map(|file| file.reopen())
            .transpose()?;
        let places = earlier.as_ref().map(places_in).transpose()?;
        for (key, entry) in lacking {
            let place = places.as_ref().and_then(|places| places.get(key));
            let path = path_of(if key.is_empty() { "." } else { key });
            let appended = packer.append_earlier(&path, entry, earlier.as_ref().zip(place));
            appended.map_err(at(&path))?;
        }
        packer.finish().map(drop)
    }
}

impl Entry {
    fn content(&self) -> io::Result<Content> {
        Ok(if self.metadata.is_dir() {
            Content::Directory
        } else if self.metadata.is_symlink() {
            let target = fs::read_link(&self.path)?;
            Content::Link(digest_of(&mut target.as_os_str().as_bytes())?)
        } else {
            let mut file = File::open(&self.path)?.take(self.metadata.len());
            Content::File(digest_of(&mut file)?)
        })
    }
}

/// Where an archive has a file's content or a link's target.
#[derive(Debug, Clone)]
struct Place {
    offset: u64,
    time: u64,
    target: PathBuf,
}

/// By key. A hard link has the place of its original.
fn places_in(archive: &File) -> io::Result<BTreeMap<String, Place>> {
    let mut places = BTreeMap::new();
    for entry in tar::Archive::new(archive).entries_with_seek()? {
        let entry = entry?;
        let own = Place {
            offset: entry.raw_file_position(),
            time: entry.header().mtime().unwrap_or(0),
            target: entry.link_name()?.unwrap_or_default().into_owned(),
        };
        let place = match entry.header().entry_type() == EntryType::Link {
            true => places.get(&key(&own.target)).cloned(),
            false => Some(own),
        };
        let key = key(&PathBuf::from_iter(entry.path()?.components()));
        places.extend(place.map(|place| (key, place)));
    }
    Ok(places)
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

    /// Adds an entry of a manifest, with the content that another archive has for it.
    fn append_earlier(
        &mut self,
        name: &Path,
        entry: &manifest::Entry,
        source: Option<(&File, &Place)>,
    ) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_mode(entry.access.mode);
        header.set_uid(entry.access.uid.into());
        header.set_gid(entry.access.gid.into());
        header.set_mtime(source.map_or(0, |(_, place)| place.time));
        header.set_size(0);
        match (entry.content, source) {
            (Content::Directory, _) => {
                header.set_entry_type(EntryType::Directory);
                self.archive.append_data(&mut header, name, io::empty())
            }
            (Content::Link(_), Some((_, place))) => {
                header.set_entry_type(EntryType::Symlink);
                self.archive.append_link(&mut header, name, &place.target)
            }
            (Content::File(blob), Some((mut file, place))) => {
                header.set_size(blob.size);
                file.seek(SeekFrom::Start(place.offset))?;
                self.archive
                    .append_data(&mut header, name, file.take(blob.size))
            }
            (Content::Link(_) | Content::File(_), None) => {
                Err(invalid("the deployed archive does not have it"))
            }
        }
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
