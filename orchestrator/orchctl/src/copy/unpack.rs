//! Reads a tar archive that comes from a container, and is therefore not trusted.
//!
//! Nothing is written outside of the target, by three rules: a name has no `..`; an entry goes only
//! into a folder that an earlier entry has made or found to be a real folder; and a folder is never
//! replaced. So no path leads through a symbolic link.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::{Component, Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, bail, ensure};
use tar::{Archive, Entry, Header};

use super::Place;

/// The copies belong to the user of orchctl, so a container's program must not get that user's
/// rights by these bits.
const SET_ID: u32 = 0o6000;

/// Unpacks an archive at `place`. `is_named` says that all names in it begin with that of the
/// source, which the place's name replaces.
pub fn unpack(archive: impl Read, is_named: bool, place: &Place) -> Result<()> {
    let root = place.folder.components().chain(place.name.components());
    let mut target = Target::new(root.collect(), is_named);
    if place.name.as_os_str().is_empty() {
        target.enter(&target.root.clone(), None);
    }
    let mut archive = Archive::new(Unfinished(archive));
    archive.set_preserve_permissions(true);
    archive.set_mask(SET_ID);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = target.path_of(&entry.path()?)?;
        let added = target.add(&mut entry, &path);
        added.with_context(|| format!("cannot write {}", path.display()))?;
    }
    target.finish(|_, _| Ok(()))
}

/// Writes an archive to `out` as it is. Fails if it is incomplete.
pub fn pass_on(archive: impl Read, out: impl Write) -> Result<()> {
    let mut tee = Tee(archive, out);
    for entry in Archive::new(Unfinished(&mut tee)).entries()? {
        entry?;
    }
    io::copy(&mut tee, &mut io::sink())?;
    Ok(tee.1.flush()?)
}

/// Where the entries of an archive may go.
#[derive(Debug)]
pub(super) struct Target {
    pub root: PathBuf,
    is_named: bool,
    /// The folders that entries may go into, with their headers. A folder that only gets the
    /// source's content has none, and keeps its mode.
    folders: BTreeMap<PathBuf, Option<Header>>,
}

impl Target {
    pub fn new(root: PathBuf, is_named: bool) -> Self {
        Self {
            root,
            is_named,
            folders: BTreeMap::new(),
        }
    }

    /// The local path for a name in the archive. Only [`Self::path_of`] proves that it is safe.
    pub fn join(&self, name: &Path) -> Result<PathBuf> {
        let climbs = name.components().any(|part| part == Component::ParentDir);
        ensure!(!climbs, refusal(name));
        let parts = name
            .components()
            .filter(|part| matches!(part, Component::Normal(_)));
        let mut path = self.root.clone();
        path.extend(parts.skip(self.is_named.into()));
        Ok(path)
    }

    /// The local path for a name in the archive, if an entry may go there.
    pub fn path_of(&self, name: &Path) -> Result<PathBuf> {
        let path = self.join(name)?;
        let has_folder = path
            .parent()
            .is_some_and(|parent| self.folders.contains_key(parent));
        ensure!(has_folder || path == self.root, refusal(name));
        Ok(path)
    }

    /// Lets entries go into a real folder. With a header, it gets that mode and time at the end.
    pub fn enter(&mut self, folder: &Path, header: Option<Header>) {
        self.folders.entry(folder.to_owned()).or_insert(header);
    }

    /// Gives the folders their owners, times and modes. Last, and from the inside, because a
    /// folder's mode may forbid writing into it.
    pub fn finish(&self, set_owner: fn(&Path, &Header) -> io::Result<()>) -> Result<()> {
        for (path, header) in self.folders.iter().rev() {
            if let Some(header) = header {
                set_owner(path, header)
                    .and_then(|()| set_time_and_mode(&File::open(path)?, header))
                    .with_context(|| format!("cannot write {}", path.display()))?;
            }
        }
        Ok(())
    }

    fn add(&mut self, entry: &mut Entry<'_, impl Read>, path: &Path) -> Result<()> {
        let kind = entry.header().entry_type();
        let was_folder = fs::symlink_metadata(path).ok().map(|old| old.is_dir());
        match (was_folder, kind.is_dir()) {
            (Some(true), false) => bail!("a directory cannot be replaced by a file"),
            (Some(false), true) => bail!("a file or a link cannot be replaced by a directory"),
            (None, true) => DirBuilder::new().mode(0o700).create(path)?,
            (Some(true), true) | (Some(false) | None, false) => {}
        }
        if kind.is_dir() {
            self.enter(path, Some(entry.header().clone()));
        } else if kind.is_hard_link() {
            let first = self.path_of(&link_of(entry)?)?;
            if was_folder.is_some() {
                fs::remove_file(path)?;
            }
            fs::hard_link(first, path)?;
        } else if kind.is_file() || kind.is_symlink() || kind.is_gnu_sparse() {
            // Removes an old file or link first, and does not write through it.
            entry.unpack(path)?;
        } else {
            super::left_out(path);
        }
        Ok(())
    }
}

fn refusal(name: &Path) -> String {
    format!("the archive is refused: {name:?} is outside its directories")
}

pub(super) fn link_of(entry: &Entry<'_, impl Read>) -> Result<PathBuf> {
    let link = entry.link_name()?.context("the link has no target")?;
    Ok(link.into_owned())
}

pub(super) fn set_time_and_mode(file: &File, header: &Header) -> io::Result<()> {
    if let Some(time) = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?)) {
        file.set_modified(time)?;
    }
    file.set_permissions(Permissions::from_mode(header.mode()? & 0o7777 & !SET_ID))
}

/// An archive whose end mark has not been read yet, so that the end of its bytes is an error.
pub(super) struct Unfinished<R>(pub R);

impl<R: Read> Read for Unfinished<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer)? {
            0 if !buffer.is_empty() => Err(io::Error::other("the archive is incomplete")),
            count => Ok(count),
        }
    }
}

/// Writes everything that is read.
struct Tee<R, W>(R, W);

impl<R: Read, W: Write> Read for Tee<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.write_all(&buffer[..count])?;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt as _, symlink};

    use tar::{
        Builder,
        EntryType::{self, Directory, Link, Regular, Symlink},
    };

    use super::*;
    use crate::copy::pack;

    /// Entries are a kind, a name and a link's target. Names are written unchecked.
    fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = Builder::new(Vec::new());
        for (kind, name, link) in entries {
            let content: &[u8] = if *kind == Regular { b"new" } else { b"" };
            let mut header = Header::new_gnu();
            header.set_entry_type(*kind);
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_link_name_literal(link).unwrap();
            header.set_mode(0o4755);
            header.set_size(content.len() as u64);
            header.set_cksum();
            builder.append(&header, content).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn place(folder: &Path, name: &str) -> Place {
        Place {
            folder: folder.to_owned(),
            name: name.into(),
        }
    }

    #[test]
    fn packed_folder_is_unpacked_under_another_name_with_links_and_modes() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let long = "n".repeat(150);
        fs::create_dir_all(at("a/sub")).unwrap();
        fs::write(at("a/sub").join(&long), "text").unwrap();
        fs::hard_link(at("a/sub").join(&long), at("a/twin")).unwrap();
        symlink("../nowhere", at("a/link")).unwrap();
        fs::set_permissions(at("a/twin"), Permissions::from_mode(0o4750)).unwrap();
        fs::set_permissions(at("a/sub"), Permissions::from_mode(0o751)).unwrap();
        for (packed_as, copy) in [("a", "b"), ("", "c")] {
            let mut bytes = Vec::new();
            pack(&at("a"), Path::new(packed_as), &mut bytes).unwrap();
            fs::create_dir(at(copy)).unwrap();
            let place = match packed_as {
                "" => place(&at(copy), ""),
                _ => place(folder.path(), copy),
            };
            unpack(&bytes[..], !packed_as.is_empty(), &place).unwrap();
            let at = |name: &str| at(copy).join(name);
            assert_eq!(fs::read(at("sub").join(&long)).unwrap(), b"text");
            assert_eq!(fs::read_link(at("link")).unwrap(), Path::new("../nowhere"));
            let twin = at("twin").metadata().unwrap();
            assert_eq!((twin.nlink(), twin.mode() & 0o7777), (2, 0o750));
            assert_eq!(at("sub").metadata().unwrap().mode() & 0o777, 0o751);
        }
    }

    #[test]
    fn archive_never_changes_anything_outside_of_the_target() {
        let root = (Directory, "a", "");
        let up = (Symlink, "a/up", "..");
        let cases: [(&[_], bool); 9] = [
            (&[root, (Regular, "a/../kept", "")], false),
            (&[root, up, (Regular, "a/up/kept", "")], false),
            (&[root, up, (Directory, "a/up/", "")], false),
            (&[root, up, (Link, "a/twin", "a/up/kept")], false),
            (&[root, (Link, "a/twin", "../kept")], false),
            (&[root, (Directory, "a/up", ""), up], false),
            (&[(Symlink, "a", "."), (Regular, "a/kept", "")], false),
            (
                &[root, (Symlink, "a/x", "../kept"), (Regular, "a/x", "")],
                true,
            ),
            (&[(Regular, "a", ""), (Regular, "/kept", "")], true),
        ];
        for (entries, is_accepted) in cases {
            let folder = tempfile::tempdir().unwrap();
            let kept = folder.path().join("kept");
            fs::write(&kept, "old").unwrap();
            let done = unpack(&archive(entries)[..], true, &place(folder.path(), "copy"));
            assert_eq!(done.is_ok(), is_accepted, "{entries:?}: {done:?}");
            assert_eq!(fs::read(&kept).unwrap(), b"old", "{entries:?}");
            assert_eq!(kept.metadata().unwrap().nlink(), 1, "{entries:?}");
            assert_eq!(
                fs::read_dir(folder.path()).unwrap().count(),
                2,
                "{entries:?}"
            );
        }
    }

    #[test]
    fn archive_that_is_cut_anywhere_before_its_end_mark_is_an_error() {
        let whole = archive(&[(Directory, "a", ""), (Regular, "a/file", "")]);
        for length in [0, 100, 512, 1024, 1026, 1536] {
            let folder = tempfile::tempdir().unwrap();
            let cut = &whole[..length];
            assert!(
                unpack(cut, true, &place(folder.path(), "copy")).is_err(),
                "{length}"
            );
            assert!(pass_on(cut, io::sink()).is_err(), "{length}");
        }
        let mut passed = Vec::new();
        pass_on(&whole[..], &mut passed).unwrap();
        assert_eq!(passed, whole);
    }
}
