//! Adds the new files of a container's directory to the local one that it was copied from.
//!
//! The archive is not trusted, and the rules of [`Target`] keep it in the local directory. Nothing
//! is replaced, and a file gets its name only when it is complete.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::{DirBuilderExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use tar::{Archive, Entry, Header};

use super::unpack::{Target, Unfinished, link_of, set_time_and_mode};

const BUFFER: usize = 64 << 10;

/// A local directory or file, of which a container has a copy.
#[derive(Debug)]
pub struct Original {
    target: Target,
    /// The paths in it at which the container has other mounts.
    covered: Vec<PathBuf>,
    /// What it had before the container started. If a user deletes that, it must not come back.
    before: BTreeSet<PathBuf>,
    added: usize,
    left: BTreeSet<PathBuf>,
}

/// What has become of the files in an archive.
#[derive(Debug, PartialEq, Eq)]
pub struct Additions {
    /// The number of files and links that were added.
    pub added: usize,
    /// The local paths that differ from those in the archive, and have stayed as they are.
    pub left: Vec<PathBuf>,
    /// The local files that the archive lacks.
    pub missing: Vec<PathBuf>,
}

impl Original {
    /// Notes what `root` has now. The `covered` paths are relative to it.
    pub fn note(root: &Path, covered: &[PathBuf]) -> Self {
        let covered = Vec::from_iter(covered.iter().map(|path| root.join(path)));
        let (mut before, mut unread) = (BTreeSet::new(), vec![root.to_owned()]);
        while let Some(directory) = unread.pop() {
            // What cannot be read was not sent either.
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                let path = entry.path();
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) && !covered.contains(&path) {
                    unread.push(path.clone());
                }
                before.insert(path);
            }
        }
        let mut target = Target::new(root.to_owned(), false);
        target.enter(root, None);
        Self {
            target,
            covered,
            before,
            added: 0,
            left: BTreeSet::new(),
        }
    }

    /// Whether it is a single file, whose archive has nothing else.
    pub fn is_file(&self) -> bool {
        self.target.root.is_file()
    }

    /// Adds what it lacks of an archive of the copy's content. That is on disk when this returns.
    pub fn add_from(mut self, archive: impl Read) -> Result<Additions> {
        let (is_file, root) = (self.is_file(), self.target.root.clone());
        if !is_file {
            let created = fs::create_dir_all(&root);
            created.with_context(|| format!("cannot create {}", root.display()))?;
        }
        let (mut archive, mut missing) = (Archive::new(Unfinished(archive)), self.before.clone());
        for entry in archive.entries()? {
            let mut entry = entry?;
            if is_file {
                if !has_content(&root, &mut entry)? {
                    self.left.insert(root.clone());
                }
            } else if let Some(path) = self.path_of(&entry.path()?)? {
                missing.remove(&path);
                let added = self.add(&mut entry, &path);
                added.with_context(|| format!("cannot write {}", path.display()))?;
            }
        }
        self.target.finish(keep_owner)?;
        if self.added > 0 {
            sync(&root).with_context(|| format!("cannot write {}", root.display()))?;
        }
        missing.retain(|path| {
            let is_skipped = |outer: &PathBuf| path.starts_with(outer);
            path.symlink_metadata().is_ok_and(|found| found.is_file())
                && !self.covered.iter().chain(&self.left).any(is_skipped)
        });
        Ok(Additions {
            added: self.added,
            missing: missing.into_iter().collect(),
            left: self.left.into_iter().collect(),
        })
    }

    /// The local path for a name in the archive; `None` if there is nothing to do for it.
    fn path_of(&self, name: &Path) -> Result<Option<PathBuf>> {
        let path = self.target.join(name)?;
        if path == self.target.root
            || self.covered.iter().any(|other| path.starts_with(other))
            || path.ancestors().any(|outer| self.left.contains(outer))
        {
            return Ok(None);
        }
        self.target.path_of(name).map(Some)
    }

    fn add(&mut self, entry: &mut Entry<'_, impl Read>, path: &Path) -> Result<()> {
        let kind = entry.header().entry_type();
        let local = match fs::symlink_metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            found => Some(found?.file_type()),
        };
        let is_same = match local {
            _ if kind.is_fifo() || kind.is_block_special() || kind.is_character_special() => {
                super::left_out(path);
                true
            }
            None if self.before.contains(path) => false,
            None => self.create(entry, path)?,
            Some(local) if kind.is_dir() => {
                if local.is_dir() {
                    self.target.enter(path, None);
                }
                local.is_dir()
            }
            Some(local) if kind.is_symlink() => {
                local.is_symlink() && fs::read_link(path)? == link_of(entry)?
            }
            Some(local) if !local.is_file() => false,
            Some(_) if kind.is_hard_link() => match self.first_name(entry)? {
                Some(first) => has_content(path, File::open(first)?)?,
                None => false,
            },
            Some(_) => has_content(path, entry)?,
        };
        if !is_same {
            self.left.insert(path.to_owned());
        }
        Ok(())
    }

    /// Returns `false` for a hard link to a file that was not copied.
    fn create(&mut self, entry: &mut Entry<'_, impl Read>, path: &Path) -> Result<bool> {
        let header = entry.header().clone();
        let kind = header.entry_type();
        if kind.is_dir() {
            DirBuilder::new().mode(0o700).create(path)?;
            self.target.enter(path, Some(header));
            return Ok(true);
        }
        if kind.is_hard_link() {
            let Some(first) = self.first_name(entry)? else {
                return Ok(false);
            };
            fs::hard_link(first, path)?;
        } else if kind.is_symlink() {
            symlink(link_of(entry)?, path)?;
            keep_owner(path, &header)?;
        } else {
            let directory = path.parent().unwrap_or(&self.target.root);
            let mut file = tempfile::Builder::new()
                .prefix(".orchctl-")
                .tempfile_in(directory)?;
            io::copy(&mut BufReader::with_capacity(BUFFER, entry), &mut file)?;
            keep_owner(file.path(), &header)?;
            set_time_and_mode(file.as_file(), &header)?;
            file.persist_noclobber(path)
                .map_err(|failed| failed.error)?;
        }
        self.added += 1;
        Ok(true)
    }

    /// The regular local file that a hard link leads to, if that is as in the archive.
    fn first_name(&self, entry: &Entry<'_, impl Read>) -> Result<Option<PathBuf>> {
        let first = self.path_of(&link_of(entry)?)?;
        Ok(first.filter(|first| first.symlink_metadata().is_ok_and(|found| found.is_file())))
    }
}

/// Whether a local file has this content. One that the user cannot read has not.
fn has_content(path: &Path, content: impl Read) -> io::Result<bool> {
    let Ok(file) = File::open(path) else {
        return Ok(false);
    };
    let mut local = BufReader::with_capacity(BUFFER, file);
    let mut content = BufReader::with_capacity(BUFFER, content);
    loop {
        let (found, wanted) = (local.fill_buf()?, content.fill_buf()?);
        let length = found.len().min(wanted.len());
        if length == 0 || found[..length] != wanted[..length] {
            return Ok(found.is_empty() && wanted.is_empty());
        }
        local.consume(length);
        content.consume(length);
    }
}

/// As with a bind mount, files belong to the container's user. Only root can arrange that, and not
/// on every file system.
fn keep_owner(path: &Path, header: &Header) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let (uid, gid) = (header.uid()?.try_into().ok(), header.gid()?.try_into().ok());
    lchown(path, uid, gid).unwrap_or_default();
    Ok(())
}

#[cfg(target_os = "linux")]
fn sync(directory: &Path) -> io::Result<()> {
    Ok(rustix::fs::syncfs(File::open(directory)?)?)
}

#[cfg(not(target_os = "linux"))]
fn sync(directory: &Path) -> io::Result<()> {
    rustix::fs::sync();
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use tar::EntryType::{self, Directory, Link, Regular, Symlink};

    use super::*;

    /// Entries are a kind, a name, and a content or a link's target. Names are written unchecked.
    fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (kind, name, text) in entries {
            let (content, link) = if *kind == Regular {
                (*text, "")
            } else {
                ("", *text)
            };
            let mut header = Header::new_gnu();
            header.set_entry_type(*kind);
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_link_name_literal(link).unwrap();
            header.set_mode(0o4750);
            header.set_uid(0);
            header.set_gid(0);
            header.set_size(content.len() as u64);
            header.set_cksum();
            builder.append(&header, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn only_new_files_are_added_and_changed_ones_are_named() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        for name in [
            "same", "changed", "longer", "deleted", "replaced", "expired",
        ] {
            fs::write(at(name), "old").unwrap();
        }
        let original = Original::note(root.path(), &["mount".into()]);
        fs::remove_file(at("deleted")).unwrap();
        let entries = archive(&[
            (Directory, "./", ""),
            (Regular, "./same", "old"),
            (Regular, "./changed", "new"),
            (Link, "./changed-twin", "./changed"),
            (Regular, "./longer", "older"),
            (Regular, "./deleted", "old"),
            (Directory, "./replaced/", ""),
            (Regular, "./replaced/inner", "new"),
            (Directory, "./mount/", ""),
            (Regular, "./mount/table", "data"),
            (Directory, "./new/", ""),
            (Regular, "./new/file", "new"),
            (Link, "./new/twin", "./new/file"),
            (Symlink, "./new/link", "../same"),
        ]);
        let additions = original.add_from(&entries[..]).unwrap();
        let left = ["changed", "changed-twin", "deleted", "longer", "replaced"].map(at);
        assert_eq!((additions.added, &additions.left[..]), (3, &left[..]));
        assert_eq!(additions.missing, [at("expired")]);
        for (name, content) in [("changed", "old"), ("new/twin", "new"), ("new/link", "old")] {
            assert_eq!(fs::read_to_string(at(name)).unwrap(), content);
        }
        assert_eq!(at("new/file").metadata().unwrap().mode() & 0o7777, 0o750);
        assert!(!at("mount").exists() && !at("deleted").exists());

        let again = Original::note(root.path(), &["mount".into(), "deleted".into()]);
        let again = again.add_from(&entries[..]).unwrap();
        assert_eq!((again.added, again.left.len()), (0, 4));
    }

    #[test]
    fn nothing_outside_of_the_directory_changes() {
        let up = (Symlink, "up", "..");
        let cases: [&[_]; 10] = [
            &[(Regular, "../new", "x")],
            &[(Directory, "a", ""), (Regular, "a/../../new", "x")],
            &[up, (Regular, "up/new", "x")],
            &[up, (Directory, "up", ""), (Regular, "up/new", "x")],
            &[up, (Link, "twin", "up/kept")],
            &[(Link, "twin", "../kept")],
            &[
                (Symlink, "x", "../kept"),
                (Regular, "x", "x"),
                (Link, "twin", "x"),
            ],
            &[(Symlink, "x", "../new"), (Regular, "x", "x")],
            &[(Directory, "local", ""), (Regular, "local/new", "x")],
            &[(Regular, "local/new", "x")],
        ];
        for entries in cases {
            let outside = tempfile::tempdir().unwrap();
            let (kept, root) = (outside.path().join("kept"), outside.path().join("root"));
            fs::write(&kept, "old").unwrap();
            fs::create_dir(&root).unwrap();
            symlink("..", root.join("local")).unwrap();
            let done = Original::note(&root, &[]).add_from(&archive(entries)[..]);
            assert!(!done.is_ok_and(|done| done.left.is_empty()), "{entries:?}");
            assert_eq!(fs::read(&kept).unwrap(), b"old", "{entries:?}");
            assert_eq!(kept.metadata().unwrap().nlink(), 1, "{entries:?}");
            assert_eq!(fs::read_dir(&outside).unwrap().count(), 2, "{entries:?}");
        }
    }

    #[test]
    fn broken_transfer_fails_and_leaves_no_part_of_a_file() {
        let whole = archive(&[(Regular, "dump", &"x".repeat(2000))]);
        for length in [0, 512, 1500] {
            let root = tempfile::tempdir().unwrap();
            assert!(
                Original::note(root.path(), &[])
                    .add_from(&whole[..length])
                    .is_err()
            );
            assert_eq!(fs::read_dir(&root).unwrap().count(), 0, "{length}");
        }
    }

    #[test]
    fn single_file_is_only_compared() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (content, count) in [("", 0), ("new", 1)] {
            let entries = archive(&[(Regular, "target", content)]);
            let additions = Original::note(file.path(), &[]).add_from(&entries[..]);
            assert_eq!(additions.unwrap().left.len(), count);
            assert_eq!(fs::read(&file).unwrap(), b"");
        }
    }
}
