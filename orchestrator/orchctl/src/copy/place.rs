//! docker's rules for the arguments of `cp`, and for the place of the copy. Pure.

use std::path::{Component, Path, PathBuf};

use anyhow::{Result, bail};

/// An argument of `cp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side<'a> {
    /// A path on this machine, or `-`.
    Local(&'a str),
    /// A task, and a path in it.
    Task(&'a str, &'a str),
}

impl<'a> Side<'a> {
    /// A local path with a colon must begin with `/` or `.`.
    pub fn of(text: &'a str) -> Self {
        match text.split_once(':') {
            Some((task, path)) if !text.starts_with(['/', '.', ':']) => Self::Task(task, path),
            Some(_) | None => Self::Local(text),
        }
    }
}

/// A path, with the meaning of its last characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// Absolute, and without `.` and `..`.
    pub path: PathBuf,
    /// Whether it ends in `/` or `/.`.
    pub must_be_folder: bool,
    /// Whether it ends in `/.` or is the root, and so means the content of a folder.
    pub means_content: bool,
}

impl Location {
    /// Reads a path, which may be relative to the absolute path `base`.
    pub fn new(base: &Path, text: &str) -> Self {
        let mut path = PathBuf::new();
        for part in base.join(text).components() {
            match part {
                Component::ParentDir => drop(path.pop()),
                Component::CurDir => {}
                Component::Prefix(_) | Component::RootDir | Component::Normal(_) => path.push(part),
            }
        }
        let last = text.trim_end_matches('/').rsplit('/').next();
        let means_content = last == Some(".") || path.parent().is_none();
        Self {
            path,
            must_be_folder: means_content || text.ends_with('/'),
            means_content,
        }
    }

    /// Reads a path in a container.
    pub fn in_task(text: &str) -> Self {
        Self::new(Path::new("/"), text)
    }

    /// The path with its ending, for the engine and the kernel.
    pub fn spelled(&self) -> PathBuf {
        match (self.means_content, self.must_be_folder) {
            (true, _) => self.path.join("."),
            (false, true) => self.path.join(""),
            (false, false) => self.path.clone(),
        }
    }
}

/// The thing at the target before the copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    /// The target does not exist.
    Nothing,
    /// A regular file.
    File,
    /// A folder.
    Folder,
    /// A device, a named pipe or a socket.
    Special,
}

/// Where a copy goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// A folder, which has to exist.
    pub folder: PathBuf,
    /// The copy's name in it; empty if the content of the source goes right into the folder.
    pub name: PathBuf,
}

impl Place {
    /// The place for a copy of `source` to `target`, which is no symbolic link.
    pub fn of(
        source: &Location,
        is_folder: bool,
        target: &Location,
        existing: Existing,
    ) -> Result<Self> {
        let shown = target.path.display();
        let (folder, name) = match existing {
            Existing::Folder if source.means_content => (Some(&*target.path), None),
            Existing::Folder => (Some(&*target.path), source.path.file_name()),
            Existing::Special => bail!("{shown} must be a directory or a regular file"),
            Existing::File if is_folder => bail!("cannot copy a directory to the file {shown}"),
            Existing::File if target.must_be_folder => bail!("not a directory: {shown}"),
            Existing::Nothing if target.must_be_folder && !is_folder => {
                bail!("no such directory: {shown}")
            }
            Existing::File | Existing::Nothing => (target.path.parent(), target.path.file_name()),
        };
        Ok(Self {
            folder: folder.unwrap_or(&target.path).to_owned(),
            name: name.unwrap_or_default().into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Existing::*, *};

    #[test]
    fn argument_with_a_colon_names_a_task_unless_it_begins_like_a_path() {
        assert_eq!(Side::of("web.2:/a:b"), Side::Task("web.2", "/a:b"));
        for local in ["-", "file", "./a:b", "../a:b", "/a:b"] {
            assert_eq!(Side::of(local), Side::Local(local));
        }
    }

    #[test]
    fn path_becomes_absolute_and_keeps_its_ending() {
        for (text, spelled) in [
            ("a", "/home/a"),
            ("a//", "/home/a/"),
            (".", "/home/."),
            ("a/./", "/home/a/."),
            ("a/b/..", "/home/a"),
            ("/a.", "/a."),
            ("../../..", "/."),
        ] {
            let location = Location::new(Path::new("/home"), text);
            assert_eq!(location.spelled().as_os_str(), spelled, "{text}");
        }
    }

    #[test]
    fn place_of_a_copy_follows_dockers_rules() {
        for (source, is_folder, target, existing, expected) in [
            ("/s/file", false, "/t/new", Nothing, Some(("/t", "new"))),
            ("/s/file", false, "/t/new/", Nothing, None),
            ("/s/file", false, "/t/old", File, Some(("/t", "old"))),
            ("/s/file", false, "/t/old/", File, None),
            ("/s/file", false, "/t", Folder, Some(("/t", "file"))),
            ("/s/file", false, "/dev/null", Special, None),
            ("/s", true, "/t/new", Nothing, Some(("/t", "new"))),
            ("/s/.", true, "/t/new/", Nothing, Some(("/t", "new"))),
            ("/s", true, "/t/old", File, None),
            ("/s/", true, "/t", Folder, Some(("/t", "s"))),
            ("/s/.", true, "/t", Folder, Some(("/t", ""))),
            ("/", true, "/t", Folder, Some(("/t", ""))),
        ] {
            let (from, to) = (Location::in_task(source), Location::in_task(target));
            let expected = expected.map(|(folder, name)| Place {
                folder: folder.into(),
                name: name.into(),
            });
            let place = Place::of(&from, is_folder, &to, existing).ok();
            assert_eq!(place, expected, "{source} to {target}");
        }
    }
}
