//! The secrets and configs of one service on this host. Each content is stored once: the files of
//! the tasks that have it are hard links. Other services have copies of their own, because a
//! container could lock a file that it shares. For the same reason each task has its own scripts:
//! some lock themselves, so that they run only once (flock(1)).

use std::borrow::Cow;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use orch_core::base::ids::TaskId;
use orch_core::objects::FileMount;
use sha2::{Digest as _, Sha256};

/// The folder of a service, beside those of its tasks.
pub(super) struct Shared(PathBuf);

/// A content with its owner, group and permissions, which links have in common.
pub(super) struct Content<'a> {
    /// Equal contents have the same name.
    name: String,
    data: Cow<'a, [u8]>,
    uid: u32,
    gid: u32,
    mode: u32,
}

impl<'a> Content<'a> {
    pub fn new(data: Cow<'a, [u8]>, file: &FileMount, task: &TaskId) -> Self {
        let hash = orch_content::Digest(Sha256::digest(&data).into()).hex();
        let &FileMount { uid, gid, mode, .. } = file;
        let is_script = mode & 0o111 != 0;
        // Another task of the service may run as another user.
        let owner = match is_script || file.depends_on_user() {
            true => format!("-{task}"),
            false => String::new(),
        };
        Self {
            name: format!("{hash}-{uid}-{gid}-{mode:o}{owner}"),
            data,
            uid,
            gid,
            mode,
        }
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        fs::write(path, &self.data)?;
        chown(path, Some(self.uid), Some(self.gid))?;
        fs::set_permissions(path, Permissions::from_mode(self.mode))
    }
}

impl Shared {
    pub fn open(folder: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&folder)?;
        Ok(Self(folder))
    }

    /// Refuses contents after which the service would have more than is left for all others.
    /// `free` are the bytes that are free now.
    pub fn admit(&self, contents: &[Content<'_>], free: u64) -> io::Result<()> {
        let is_new = |content: &&Content<'_>| !self.0.join(&content.name).exists();
        let lengths = contents.iter().filter(is_new).map(|new| new.data.len());
        let needed = lengths.sum::<usize>() as u64;
        let mut held = 0;
        for entry in fs::read_dir(&self.0)? {
            held += match entry?.metadata() {
                Ok(found) => found.len(),
                // It belonged to a task that has just ended.
                Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
                Err(error) => return Err(error),
            };
        }
        let (held, left) = (held + needed, free.saturating_sub(needed));
        if needed == 0 || held <= left {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "quota exceeded: the service would use {} KiB on this node, more than the {} KiB of \
             memory left for other services",
            held.div_ceil(1024),
            left / 1024
        )))
    }

    /// Makes `path` a file with this content.
    pub fn provide(&self, content: &Content<'_>, path: &Path) -> io::Result<()> {
        let shared = self.0.join(&content.name);
        // An earlier attempt may have been interrupted.
        if let Err(error) = fs::remove_file(path)
            && error.kind() != io::ErrorKind::NotFound
        {
            return Err(error);
        }
        if fs::hard_link(&shared, path).is_ok() {
            return Ok(());
        }
        content.write(path)?;
        // If another task was faster, this one keeps its copy.
        if let Err(error) = fs::hard_link(path, &shared) {
            tracing::debug!(%error, "a secret or config is stored twice");
        }
        Ok(())
    }

    /// Removes the contents that no task has any more.
    pub fn tidy(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            if entry.metadata()?.nlink() == 1 {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use orch_core::base::ids::FileId;
    use orch_core::objects::FileKind;

    use super::*;

    fn content(text: &str, mode: u32) -> Content<'_> {
        content_of(1, text, mode)
    }

    fn content_of(task: u128, text: &str, mode: u32) -> Content<'_> {
        let file = FileMount {
            file: FileId::from_random(1),
            kind: FileKind::Secret,
            source: "password".to_owned(),
            target: "password".to_owned(),
            uid: nix::unistd::getuid().as_raw(),
            gid: nix::unistd::getgid().as_raw(),
            mode,
        };
        Content::new(text.as_bytes().into(), &file, &TaskId::from_random(task))
    }

    #[test]
    fn equal_files_of_a_service_are_stored_once_while_a_task_needs_them() {
        let folder = tempfile::tempdir().unwrap();
        let shared = Shared::open(folder.path().join("service")).unwrap();
        let inode = |name: &str, content| {
            let path = folder.path().join(name);
            shared.provide(&content, &path).unwrap();
            fs::metadata(path).unwrap().ino()
        };
        let first = inode("first", content("secret", 0o400));
        assert_eq!(inode("second", content("secret", 0o400)), first);
        assert_eq!(inode("second", content("secret", 0o400)), first, "again");
        assert_ne!(inode("readable", content("secret", 0o444)), first);
        assert_ne!(inode("other", content("public", 0o400)), first);
        let script = inode("script", content_of(1, "exec", 0o500));
        assert_ne!(inode("another's", content_of(2, "exec", 0o500)), script);
        let second = folder.path().join("second");
        assert_eq!(fs::read_to_string(&second).unwrap(), "secret");
        let mode = fs::metadata(&second).unwrap().mode();
        assert_eq!(mode & 0o777, 0o400);
        let stored = || fs::read_dir(&shared.0).unwrap().count();
        fs::remove_file(folder.path().join("first")).unwrap();
        for name in ["other", "script", "another's"] {
            fs::remove_file(folder.path().join(name)).unwrap();
        }
        shared.tidy().unwrap();
        assert_eq!(stored(), 2);
    }

    #[test]
    fn new_file_is_refused_if_its_services_files_would_exceed_the_remaining_free_memory() {
        let folder = tempfile::tempdir().unwrap();
        let shared = Shared::open(folder.path().join("service")).unwrap();
        let text = "x".repeat(4096);
        let large = || content(&text, 0o400);
        shared.admit(&[large()], 8192).unwrap();
        shared
            .provide(&large(), &folder.path().join("task"))
            .unwrap();
        shared.admit(&[large()], 0).expect("it is there already");
        let refusal = shared.admit(&[content("more", 0o400)], 4096).unwrap_err();
        assert!(refusal.to_string().contains("5 KiB"), "{refusal}");
    }
}
