//! Keeps the files of an archive in a volume, and notices when a task writes to it.
//!
//! A record beside the volume's directory lists the files that came from the archive. An update
//! touches only those, so files that tasks have created are never deleted.
//!
//! Root writes here while containers may replace any directory with a symbolic link. Every path is
//! therefore resolved by `openat2(2)`, which follows none.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use orch_units::Digest;
use rustix::fs::{self as sys, AtFlags, Gid, Mode, OFlags, ResolveFlags, Uid};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use tar::EntryType;
use walkdir::WalkDir;

use crate::{at, invalid};

const RECORD: &str = "orchd-files.json";
/// A file has this name until it is complete.
const TEMPORARY: &str = ".orchd-incoming";

/// What happens to a volume that has another version of the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Update {
    /// It stays as it is.
    Never,
    /// It is updated, unless a task has written to it.
    UnlessWritten,
    /// It is updated.
    Always,
}

/// The files that a volume should have.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    /// The digest of their archive.
    pub archive: Digest,
    /// What happens if the volume has other ones.
    pub update: Update,
    /// A higher number than in the record copies the files over whatever is there, once.
    pub sync: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    archive: Digest,
    sync: u64,
    /// False while the volume is being updated, and after a crash during that.
    is_complete: bool,
    /// By path, with bytes outside of ASCII escaped. Directories have no stamp.
    files: BTreeMap<String, Option<Stamp>>,
}

/// Changes when a file is written or replaced, but not with its owner or mode: entry points
/// commonly run `chown -R`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Stamp {
    size: u64,
    seconds: i64,
    nanoseconds: i64,
}

impl Stamp {
    fn of(metadata: &fs::Metadata) -> Option<Self> {
        (!metadata.is_dir()).then(|| Self {
            size: metadata.len(),
            seconds: metadata.mtime(),
            nanoseconds: metadata.mtime_nsec(),
        })
    }
}

/// The directory of a volume. All methods block, and only one update may run at a time.
#[derive(Debug, Clone)]
pub struct Directory(pub PathBuf);

impl Directory {
    /// Whether it has exactly the files that were put there. Empty files and directories that were
    /// added do not count, because the engine creates them as mount points.
    pub fn is_unchanged(&self) -> bool {
        self.record()
            .is_some_and(|record| self.compare(&record) == Some(true))
    }

    /// Brings the files up to date, as far as `wanted` allows. `archive` is opened only if needed.
    pub fn update<R: Read>(
        &self,
        wanted: &Wanted,
        archive: impl FnOnce() -> io::Result<R>,
    ) -> io::Result<()> {
        let old = self.record();
        if !self.needs(old.as_ref(), wanted)? {
            return Ok(());
        }
        let archive = BufReader::new(archive()?);
        let is_sync = wanted.sync > old.as_ref().map_or(0, |old| old.sync);
        let mut record = Record {
            archive: wanted.archive,
            sync: old.as_ref().map_or(0, |old| old.sync),
            is_complete: false,
            files: old.map(|old| old.files).unwrap_or_default(),
        };
        self.save(&record)?;
        let root = OwnedFd::from(File::open(&self.0).map_err(at(&self.0))?);
        let files = extract(&root, archive)?;
        // A sync lists what it overwrites, and deletes nothing.
        if !is_sync {
            self.remove_obsolete(&root, &record.files, &files)?;
        }
        sys::syncfs(&root)?;
        (record.files, record.is_complete) = (files, true);
        record.sync = record.sync.max(wanted.sync);
        self.save(&record)
    }

    /// Whether [`Self::update`] would read the archive.
    pub fn is_outdated(&self, wanted: &Wanted) -> io::Result<bool> {
        self.needs(self.record().as_ref(), wanted)
    }

    fn needs(&self, record: Option<&Record>, wanted: &Wanted) -> io::Result<bool> {
        let Some(record) = record else {
            let is_empty = fs::read_dir(&self.0).map_err(at(&self.0))?.next().is_none();
            return Ok(is_empty || wanted.sync > 0 || wanted.update == Update::Always);
        };
        let may_update = || match wanted.update {
            Update::Never => false,
            Update::UnlessWritten => self.compare(record) == Some(true),
            Update::Always => true,
        };
        Ok(!record.is_complete
            || wanted.sync > record.sync
            || (record.archive != wanted.archive && may_update()))
    }

    /// `None` if files disappear during the comparison.
    fn compare(&self, record: &Record) -> Option<bool> {
        let mut missing = record.files.len();
        for found in WalkDir::new(&self.0).min_depth(1) {
            let found = found.ok()?;
            let stamp = Stamp::of(&found.metadata().ok()?);
            match record
                .files
                .get(&key(found.path().strip_prefix(&self.0).ok()?))
            {
                Some(recorded) if *recorded == stamp => missing -= 1,
                None if stamp.is_none_or(|stamp| stamp.size == 0) => {}
                Some(_) | None => return Some(false),
            }
        }
        Some(missing == 0)
    }

    /// Removes the files that only the `old` archive had, unless a task has changed them.
    fn remove_obsolete(&self, root: &OwnedFd, old: &Files, new: &Files) -> io::Result<()> {
        for found in WalkDir::new(&self.0)
            .min_depth(1)
            .contents_first(true)
            .into_iter()
            .flatten()
        {
            let path = found
                .path()
                .strip_prefix(&self.0)
                .map_err(io::Error::other)?;
            let stamp = found.metadata().ok().map(|metadata| Stamp::of(&metadata));
            if stamp.is_none()
                || new.contains_key(&key(path))
                || old.get(&key(path)) != stamp.as_ref()
            {
                continue;
            }
            let flags = if found.file_type().is_dir() {
                AtFlags::REMOVEDIR
            } else {
                AtFlags::empty()
            };
            let (parent, name) = open_parent(root, path)?;
            match sys::unlinkat(parent, name, flags) {
                Ok(()) | Err(Errno::NOTEMPTY | Errno::NOENT) => {}
                Err(error) => return Err(at(path)(error.into())),
            }
        }
        Ok(())
    }

    fn record(&self) -> Option<Record> {
        serde_json::from_slice(&fs::read(self.0.with_file_name(RECORD)).ok()?).ok()
    }

    fn save(&self, record: &Record) -> io::Result<()> {
        let path = self.0.with_file_name(RECORD);
        let temporary = path.with_extension("new");
        let mut file = BufWriter::new(File::create(&temporary).map_err(at(&temporary))?);
        serde_json::to_writer(&mut file, record)?;
        file.flush()?;
        file.get_ref().sync_all()?;
        fs::rename(&temporary, &path)?;
        File::open(path.with_file_name("."))?.sync_all()
    }
}

type Files = BTreeMap<String, Option<Stamp>>;

fn key(path: &Path) -> String {
    path.as_os_str().as_bytes().escape_ascii().to_string()
}

fn extract(root: &OwnedFd, archive: impl Read) -> io::Result<Files> {
    let mut files = Files::new();
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        if path.components().eq([Component::CurDir]) {
            set_owner_and_mode(root, entry.header())?;
            continue;
        }
        let path: PathBuf = path.components().collect();
        files.insert(
            key(&path),
            place(root, &path, &mut entry).map_err(at(&path))?,
        );
    }
    Ok(files)
}

/// Puts one entry in its place. A file appears at once, in place of the old one.
fn place(
    root: &OwnedFd,
    path: &Path,
    entry: &mut tar::Entry<'_, impl Read>,
) -> io::Result<Option<Stamp>> {
    let (parent, name) = open_parent(root, path)?;
    let open = |name: &OsStr, flags| {
        sys::openat(
            &parent,
            name,
            flags | OFlags::NOFOLLOW | OFlags::CLOEXEC,
            Mode::RUSR | Mode::WUSR,
        )
    };
    // These fail if there is nothing to remove. Other faults show in the next step.
    let clear = |name: &OsStr, flags| sys::unlinkat(&parent, name, flags).unwrap_or_default();
    let kind = entry.header().entry_type();
    if kind == EntryType::Directory {
        clear(name, AtFlags::empty());
        sys::mkdirat(&parent, name, Mode::RWXU).or_else(|error| match error {
            Errno::EXIST => Ok(()),
            _ => Err(error),
        })?;
        return set_owner_and_mode(&open(name, OFlags::DIRECTORY)?, entry.header()).map(|()| None);
    }
    let temporary = OsStr::new(TEMPORARY);
    clear(temporary, AtFlags::empty());
    if let Some(target) = entry.link_name()?.filter(|_| kind == EntryType::Symlink) {
        sys::symlinkat(&*target, &parent, temporary)?;
        let (uid, gid) = owner(entry.header())?;
        sys::chownat(&parent, temporary, uid, gid, AtFlags::SYMLINK_NOFOLLOW)?;
    } else if kind == EntryType::Regular {
        let mut file = File::from(open(
            temporary,
            OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL,
        )?);
        io::copy(entry, &mut file)?;
        set_owner_and_mode(&file.into(), entry.header())?;
    } else {
        return Err(invalid(
            "only files, directories and symbolic links can travel",
        ));
    }
    let stamp = Stamp::of(&File::from(open(temporary, OFlags::PATH)?).metadata()?);
    clear(name, AtFlags::REMOVEDIR);
    sys::renameat(&parent, temporary, &parent, name)?;
    Ok(stamp)
}

fn open_parent<'a>(root: &OwnedFd, path: &'a Path) -> io::Result<(OwnedFd, &'a OsStr)> {
    let is_plain = path
        .components()
        .all(|part| matches!(part, Component::Normal(_)));
    let name = path.file_name().filter(|_| is_plain);
    let name = name.ok_or_else(|| invalid("the path leaves its directory"))?;
    let parent = Path::new(".").join(path.parent().unwrap_or(Path::new("")));
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    Ok((
        sys::openat2(root, parent, flags, Mode::empty(), resolve)?,
        name,
    ))
}

fn owner(header: &tar::Header) -> io::Result<(Option<Uid>, Option<Gid>)> {
    // -1 means "unchanged" to chown(2).
    let id = |id: u64| u32::try_from(id).ok().filter(|id| *id != u32::MAX);
    Ok((
        id(header.uid()?).map(Uid::from_raw),
        id(header.gid()?).map(Gid::from_raw),
    ))
}

fn set_owner_and_mode(file: &OwnedFd, header: &tar::Header) -> io::Result<()> {
    let (uid, gid) = owner(header)?;
    // In this order, because a change of the owner clears the set-user-ID bit.
    sys::fchown(file, uid, gid)?;
    Ok(sys::fchmod(file, Mode::from_bits_truncate(header.mode()?))?)
}
