//! Extracts an archive into an empty directory that no container can reach.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{self as sys, AtFlags, Gid, Mode, OFlags, ResolveFlags, Uid};
use tar::EntryType;

use super::record::{Files, Stamp};
use crate::manifest::key;
use crate::{at, invalid};

pub(super) fn extract(root: &OwnedFd, archive: impl Read) -> io::Result<Files> {
    let (mut files, mut directories) = (Files::new(), Vec::new());
    for entry in tar::Archive::new(archive).entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        if entry.header().entry_type() == EntryType::Directory {
            directories.extend(time(entry.header()).map(|time| (path.clone(), time)));
        }
        if path.components().eq([Component::CurDir]) {
            set_owner_and_mode(root, entry.header())?;
            continue;
        }
        let path: PathBuf = path.components().collect();
        let stamp = create(root, &path, &mut entry).map_err(at(&path))?;
        files.insert(key(&path), stamp);
    }
    for (path, time) in directories {
        set_time(root, &path, time).map_err(at(&path))?;
    }
    Ok(files)
}

fn time(header: &tar::Header) -> Option<i64> {
    let seconds = header.mtime().ok().filter(|seconds| *seconds > 0)?;
    seconds.try_into().ok()
}

/// Sets the modification time of an entry, or of the root for `.`.
fn set_time(root: &OwnedFd, path: &Path, seconds: i64) -> io::Result<()> {
    let times = sys::Timestamps {
        last_access: sys::Timespec {
            tv_sec: 0,
            tv_nsec: sys::UTIME_OMIT,
        },
        last_modification: sys::Timespec {
            tv_sec: seconds,
            tv_nsec: 0,
        },
    };
    if path == Path::new(".") {
        return Ok(sys::futimens(root, &times)?);
    }
    let (parent, name) = open_parent(root, path)?;
    Ok(sys::utimensat(
        parent,
        name,
        &times,
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}

fn create(
    root: &OwnedFd,
    path: &Path,
    entry: &mut tar::Entry<'_, impl Read>,
) -> io::Result<Option<Stamp>> {
    let (parent, name) = open_parent(root, path)?;
    let open = |flags| open_entry(&parent, name, flags);
    let kind = entry.header().entry_type();
    if kind == EntryType::Directory {
        sys::mkdirat(&parent, name, Mode::RWXU)?;
        set_owner_and_mode(&open(OFlags::DIRECTORY)?, entry.header())?;
    } else if let Some(target) = entry.link_name()?.filter(|_| kind == EntryType::Symlink) {
        sys::symlinkat(&*target, &parent, name)?;
        let (uid, gid) = owner(entry.header())?;
        sys::chownat(&parent, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW)?;
    } else if let Some(target) = entry.link_name()?.filter(|_| kind == EntryType::Link) {
        let (directory, original) = open_parent(root, &target)?;
        sys::linkat(directory, original, &parent, name, AtFlags::empty())?;
    } else if kind == EntryType::Regular {
        let mut file = File::from(open(OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?);
        io::copy(entry, &mut file)?;
        set_owner_and_mode(&file.into(), entry.header())?;
    } else {
        return Err(invalid("only files, directories and links can travel"));
    }
    if let Some(time) = time(entry.header()).filter(|_| kind != EntryType::Link) {
        set_time(root, path, time)?;
    }
    Ok(Stamp::of(&File::from(open(OFlags::PATH)?).metadata()?))
}

/// Opens a directory's entry itself, even if that is a symbolic link.
pub(super) fn open_entry(parent: &OwnedFd, name: &OsStr, flags: OFlags) -> io::Result<OwnedFd> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(sys::openat(parent, name, flags, Mode::RUSR | Mode::WUSR)?)
}

/// Opens the directory that contains `path`, without following a symbolic link.
pub(super) fn open_parent<'a>(root: &OwnedFd, path: &'a Path) -> io::Result<(OwnedFd, &'a OsStr)> {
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
