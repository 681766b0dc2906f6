//! The secrets and configs of this node's tasks, as files that containers mount.
//!
//! They are in memory only: the folder is a separate file system, which is never swapped out if the
//! kernel supports that (6.4), and which is lost without power. A task's files are emptied when it
//! ends. A service can have as much of that memory as it leaves to the others.

mod shared;

use std::borrow::Cow;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use orch_core::base::ids::{ServiceId, TaskId};
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::mount::{Mount, MountSource};
use orch_core::objects::options::http;
use orch_core::objects::{FileMount, StoredFile, Task};
use orchd_trust::disk;

use self::shared::{Content, Shared};
use crate::templates::Context;

/// The directory that the HTTP proxy mounts.
const PROXY: &str = "http";
/// Not `MS_NOEXEC`: the script that a service starts with is often a config.
const FLAGS: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV);

/// The folder of all tasks' files.
#[derive(Debug, Clone)]
pub struct Files {
    folder: Arc<Path>,
    /// Locked while the folder is mounted: a second mount would hide the files in the first.
    mounting: Arc<Mutex<()>>,
}

impl Files {
    /// The files below orchd's folder for sockets.
    pub fn below(run_dir: &Path) -> Self {
        Self {
            folder: run_dir.join("files").into(),
            mounting: Arc::default(),
        }
    }

    /// Writes a task's files, and returns the mounts for its container.
    pub fn provide(
        &self,
        task: &Task,
        known: &[Arc<StoredFile>],
        context: &Context,
    ) -> io::Result<Vec<Mount>> {
        let wanted = &task.spec.container.files;
        let Some(service) = task.service().filter(|_| !wanted.is_empty()) else {
            return Ok(Vec::new());
        };
        let read = |file: &FileMount| {
            let content = known.iter().find(|stored| stored.id == file.file);
            let content = content.ok_or_else(|| {
                let (kind, name) = (file.kind.as_str(), &file.source);
                io::Error::other(format!("this node has not received the {kind} {name}"))
            })?;
            let data = match content.spec.is_template {
                true => {
                    let filled = context.fill_file(content, &task.spec.container, known);
                    Cow::from(filled.map_err(io::Error::other)?)
                }
                false => Cow::from(&content.spec.data.0),
            };
            Ok(Content::new(data, file, &task.id))
        };
        let contents: Vec<Content<'_>> = wanted.iter().map(read).collect::<io::Result<_>>()?;
        self.keep_in_memory()?;
        let shared = Shared::open(self.folder.join(service.as_str()))?;
        shared.admit(&contents, disk::free(&self.folder).unwrap_or(u64::MAX))?;
        // An inherited container has its mounts from the first task.
        let folder = self.folder.join(task.origin().as_str());
        fs::create_dir_all(&folder)?;
        let provide = |(index, (file, content)): (usize, (&FileMount, &Content<'_>))| {
            let path = folder.join(index.to_string());
            shared.provide(content, &path)?;
            Ok(Mount {
                target: file.path(),
                source: MountSource::bind(path.display().to_string()),
                read_only: true,
            })
        };
        let files = wanted.iter().zip(&contents).enumerate();
        files.map(provide).collect()
    }

    /// Creates the directory of the HTTP proxy, and returns its mount. A mounted file could not be
    /// replaced in one step.
    pub fn provide_proxy(&self) -> io::Result<Mount> {
        self.keep_in_memory()?;
        let directory = self.folder.join(PROXY);
        fs::create_dir_all(&directory)?;
        // For any user in the container. On the host, only root can enter the parent.
        fs::set_permissions(&directory, Permissions::from_mode(0o755))?;
        Ok(Mount {
            target: http::DIRECTORY.to_owned(),
            source: MountSource::bind(directory.display().to_string()),
            read_only: true,
        })
    }

    /// Replaces or removes the configuration of the HTTP proxy.
    pub fn configure_proxy(&self, content: Option<&str>) -> io::Result<()> {
        let file = self.folder.join(PROXY).join("orchd.yml");
        let Some(content) = content else {
            return orchd_trust::durable::remove(&file);
        };
        // After a restart of the daemon, the proxy need not reload.
        if fs::read(&file).is_ok_and(|known| known == content.as_bytes()) {
            return Ok(());
        }
        self.provide_proxy()?;
        // Traefik reads its directory again at every write there.
        let new = self.folder.join(PROXY).with_extension("new");
        fs::write(&new, content)?;
        fs::set_permissions(&new, Permissions::from_mode(0o644))?;
        fs::rename(new, file)
    }

    /// Empties the files of tasks that have ended, and removes those of tasks that are gone.
    pub fn tidy(&self, assignment: &Assignment) -> io::Result<()> {
        let entries = match fs::read_dir(&self.folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        };
        let mut services = Vec::new();
        for entry in entries {
            let entry = entry?;
            let name = entry.file_name();
            if Path::new(&name).file_stem() == Some(PROXY.as_ref()) {
                continue;
            }
            let is_of = |id: &TaskId| name.to_str() == Some(id.as_str());
            let is_shared = |task: &Task| name.to_str() == task.service().map(ServiceId::as_str);
            let tasks = assignment.tasks.iter();
            let users = tasks
                .clone()
                .filter(|it| is_of(&it.id) || is_of(it.origin()));
            let mut users = users.peekable();
            let mut live = tasks.filter(|task| !task.status.state.is_terminal());
            if live.any(|task| is_shared(task)) {
                services.push(Shared::open(entry.path())?);
            } else if users.peek().is_some() {
                if users.all(|task| task.status.state.is_terminal()) {
                    empty_files(&entry.path())?;
                }
            } else if !assignment.unreadable.keys().any(is_of) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        // After the links of ended tasks.
        services.iter().try_for_each(Shared::tidy)
    }

    /// Unmounts and removes the folder.
    pub fn remove(&self) -> io::Result<()> {
        match umount2(&*self.folder, MntFlags::MNT_DETACH) {
            Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => {}
            Err(errno) => return Err(errno.into()),
        }
        orchd_trust::durable::remove(&self.folder)
    }

    /// Gives the folder the flags of a new mount, if it is mounted.
    pub fn remount(&self) -> io::Result<()> {
        if self.folder.exists() && self.is_mounted()? {
            let flags = FLAGS | MsFlags::MS_REMOUNT | MsFlags::MS_BIND;
            let none: Option<&str> = None;
            mount(none, &*self.folder, none, flags, none)?;
        }
        Ok(())
    }

    fn is_mounted(&self) -> io::Result<bool> {
        let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev());
        Ok(device(&self.folder)? != device(&self.folder.join(".."))?)
    }

    /// Mounts the folder for root only, unless it is mounted.
    fn keep_in_memory(&self) -> io::Result<()> {
        let _alone = self.mounting.lock().unwrap_or_else(PoisonError::into_inner);
        fs::create_dir_all(&self.folder)?;
        // The folder needs its own mount even if its parent is in memory: that may be swapped out,
        // and other users may enter it.
        if self.is_mounted()? {
            return Ok(());
        }
        let with = |options| {
            mount(
                Some("orchd"),
                &*self.folder,
                Some("tmpfs"),
                FLAGS,
                Some(options),
            )
        };
        match with("mode=0700,noswap") {
            Err(Errno::EINVAL) => Ok(with("mode=0700")?),
            mounted => Ok(mounted?),
        }
    }
}

/// The engine copies nothing out of a stopped container if the source of one of its mounts is gone.
fn empty_files(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()? {
        if entry.metadata()?.len() > 0 {
            // Not truncated, because it may be a link to the file of a running task.
            fs::remove_file(entry.path())?;
            fs::File::create(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use orch_core::base::ids::FileId;
    use orch_core::objects::FileKind;
    use orch_core::tasks::task_state::{DesiredState, TaskState};
    use orchd_cluster::fixtures::{replica, service};

    use super::*;

    #[test]
    fn files_of_ended_tasks_are_emptied_and_those_of_others_stay() {
        let run_dir = tempfile::tempdir().unwrap();
        let files = Files::below(run_dir.path());
        let web = service(1, "web");
        let live = replica(10, &web, DesiredState::Running);
        let mut ended = replica(11, &web, DesiredState::Running);
        ended.status.state = TaskState::Failed;
        let old = service(2, "old");
        let gone = replica(12, &old, DesiredState::Running);
        let mount = FileMount {
            file: FileId::from_random(1),
            kind: FileKind::Secret,
            source: "key".to_owned(),
            target: "key".to_owned(),
            uid: nix::unistd::getuid().as_raw(),
            gid: nix::unistd::getgid().as_raw(),
            mode: 0o400,
        };
        let path = |task: &Task| files.folder.join(task.id.as_str()).join("0");
        for (task, data) in [(&live, "both"), (&ended, "its own"), (&gone, "both")] {
            let folder = files.folder.join(task.service().unwrap().as_str());
            fs::create_dir_all(path(task).parent().unwrap()).unwrap();
            let content = Content::new(data.as_bytes().into(), &mount, &task.id);
            let shared = Shared::open(folder).unwrap();
            shared.provide(&content, &path(task)).unwrap();
        }
        let assignment = Assignment {
            tasks: vec![live.clone().into(), ended.clone().into()],
            ..Assignment::default()
        };
        files.tidy(&assignment).unwrap();
        assert_eq!(fs::read_to_string(path(&live)).unwrap(), "both");
        let left = |folder: &Path| fs::read_dir(folder).unwrap().count();
        assert_eq!(fs::read_to_string(path(&ended)).unwrap(), "");
        assert_eq!(left(&files.folder), 3, "two tasks and their service");
        assert_eq!(left(&files.folder.join(web.id.as_str())), 1);
        files.tidy(&Assignment::default()).unwrap();
        assert_eq!(left(&files.folder), 0);
    }
}
