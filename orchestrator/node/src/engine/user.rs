//! Finds out as whom a container runs, and gives that user its secrets and configs.

use std::io::Read as _;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::pin::pin;

use bollard::query_parameters::{DownloadFromContainerOptions, InspectContainerOptions};
use futures_util::TryStreamExt as _;
use orch_core::objects::FileMount;
use orch_core::objects::file::CONTAINER_USER;

use super::error::{SpecError, found};
use super::{CALL_TIMEOUT, Engine, EngineError};

/// The most that is read of a container's `/etc/passwd` or `/etc/group`.
const MAX_BYTES: usize = 4 << 20;
/// How many symbolic links may lead to such a file.
const MAX_LINKS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct User {
    uid: u32,
    gid: u32,
}

impl User {
    /// Resolves `USER[:GROUP]` as the engine does. `None` if the files lack a name.
    fn resolve(text: &str, passwd: &str, groups: &str) -> Option<Self> {
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        let user = if user.is_empty() { "0" } else { user };
        let account = find_line(passwd, user);
        let number = |line: &[&str], index: usize| line.get(index)?.parse().ok();
        let uid = user.parse().ok().or_else(|| number(account.as_ref()?, 2))?;
        let gid = match group.parse() {
            Ok(gid) => gid,
            Err(_) if group.is_empty() => account.and_then(|it| number(&it, 3)).unwrap_or(0),
            Err(_) => number(&find_line(groups, group)?, 2)?,
        };
        Some(Self { uid, gid })
    }
}

/// The fields of the first line of `/etc/passwd` or `/etc/group` with this name or ID.
fn find_line<'a>(file: &'a str, wanted: &str) -> Option<Vec<&'a str>> {
    let column = if wanted.parse::<u32>().is_ok() { 2 } else { 0 };
    let mut lines = file.lines().map(|line| Vec::from_iter(line.split(':')));
    lines.find(|fields| fields.get(column) == Some(&wanted))
}

impl Engine {
    /// Gives those `files` that belong to [`CONTAINER_USER`] to the user of a created container.
    /// Only that container knows the user of its image, and the IDs of names.
    pub(crate) async fn give_files(
        &self,
        id: &str,
        files: &[FileMount],
    ) -> Result<(), EngineError> {
        if !files.iter().any(FileMount::depends_on_user) {
            return Ok(());
        }
        let docker = self.docker(CALL_TIMEOUT)?;
        let inspect = docker.inspect_container(id, None::<InspectContainerOptions>);
        let container = inspect.await.map_err(self.error())?;
        let name = container.config.and_then(|it| it.user).unwrap_or_default();
        // The files belong to root already, and the engine reports an unknown user at the start.
        if name.is_empty() {
            return Ok(());
        }
        let Some(user) = self.user(id, &name).await? else {
            return Ok(());
        };
        let mounts = container.mounts.unwrap_or_default();
        for file in files.iter().filter(|file| file.depends_on_user()) {
            let target = PathBuf::from(file.path());
            let mount = mounts
                .iter()
                .find(|mount| mount.destination.as_deref().map(Path::new) == Some(&target));
            let failure = |reason| SpecError::Files(format!("{}: {reason}", target.display()));
            let source = mount.and_then(|mount| mount.source.as_ref());
            let source = source.ok_or_else(|| failure("it is not mounted".to_owned()))?;
            let uid = (file.uid == CONTAINER_USER).then_some(user.uid);
            let gid = (file.gid == CONTAINER_USER).then_some(user.gid);
            chown(source, uid, gid).map_err(|error| failure(error.to_string()))?;
        }
        Ok(())
    }

    async fn user(&self, id: &str, name: &str) -> Result<Option<User>, EngineError> {
        let passwd = self.read_file(id, "/etc/passwd").await?;
        if let Some(user) = User::resolve(name, &passwd, "") {
            return Ok(Some(user));
        }
        let groups = self.read_file(id, "/etc/group").await?;
        Ok(User::resolve(name, &passwd, &groups))
    }

    /// The text of a container's file; empty if it has none.
    async fn read_file(&self, id: &str, path: &str) -> Result<String, EngineError> {
        let mut path = PathBuf::from(path);
        for _ in 0..MAX_LINKS {
            let Some(bytes) = found(self.archive_of(id, &path).await)? else {
                break;
            };
            let unreadable = |error| EngineError::Answer(format!("{}: {error}", path.display()));
            let mut archive = tar::Archive::new(bytes.as_slice());
            let Some(entry) = archive.entries().map_err(unreadable)?.next() else {
                break;
            };
            let mut entry = entry.map_err(unreadable)?;
            if let Some(target) = entry.link_name().map_err(unreadable)? {
                path = path.with_file_name(&*target);
                continue;
            }
            let mut content = Vec::new();
            entry.read_to_end(&mut content).map_err(unreadable)?;
            return Ok(String::from_utf8_lossy(&content).into_owned());
        }
        Ok(String::new())
    }

    async fn archive_of(&self, id: &str, path: &Path) -> Result<Vec<u8>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let path = path.display().to_string();
        let options = DownloadFromContainerOptions { path };
        let mut parts = pin!(docker.download_from_container(id, Some(options)));
        let mut bytes = Vec::new();
        while bytes.len() < MAX_BYTES
            && let Some(part) = parts.try_next().await.map_err(self.error())?
        {
            bytes.extend_from_slice(&part);
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_is_resolved_by_the_files_of_the_container() {
        let passwd = "root:x:0:0::/:/bin/sh\nbroken\npostgres:x:999:998::/:/bin/sh\n";
        for (text, expected) in [
            ("postgres", Some((999, 998))),
            ("999", Some((999, 998))),
            ("1000", Some((1000, 0))),
            ("1000:5", Some((1000, 5))),
            ("postgres:ssl", Some((999, 101))),
            (":ssl", Some((0, 101))),
            ("nobody", None),
            ("broken", None),
            ("999:staff", None),
        ] {
            let user = User::resolve(text, passwd, "ssl:x:101:postgres\n");
            assert_eq!(user.map(|it| (it.uid, it.gid)), expected, "{text}");
        }
    }
}
