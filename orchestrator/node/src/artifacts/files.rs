//! Puts the files that travel with a task into its volumes.
//!
//! They are fetched while the task is prepared, and copied just before it starts: by then its
//! predecessor has stopped, and cannot write any more.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use orch_content::pack::SINGLE_FILE;
use orch_content::unpack::{Newcomer, Update, Wanted};
use orch_core::networking::network::policy::ONE_OFF;
use orch_core::objects::Task;
use orch_core::objects::mount::{Mount, MountSource};
use orch_core::objects::options::files::{FilesMode, VolumeFiles};
use orch_core::objects::task::{ContainerSpec, TaskOwner};

use super::versions::Turn;
use super::{Artifacts, Progress};
use crate::engine::{EngineError, SpecError};

/// The volumes of a container that get files, with their mounts.
pub(super) fn volumes(spec: &ContainerSpec) -> impl Iterator<Item = (&Mount, &String, Wanted)> {
    spec.mounts.iter().filter_map(|mount| {
        let MountSource::Volume { name, .. } = &mount.source else {
            return None;
        };
        Some((mount, name.as_ref()?, wanted(mount.files()?)))
    })
}

pub(super) fn wanted(files: VolumeFiles) -> Wanted {
    let update = match files.mode {
        FilesMode::ReadOnly | FilesMode::Files => Update::Always,
        FilesMode::Auto => Update::UnlessWritten,
        FilesMode::Data => Update::Never,
    };
    Wanted {
        archive: files.archive,
        update,
        sync: files.sync,
    }
}

fn subpath(mount: &Mount) -> Option<&str> {
    let MountSource::Volume { subpath, .. } = &mount.source else {
        return None;
    };
    subpath.as_deref()
}

/// Where a path of the container is in a mount's volume, if it is below that mount.
fn inside(mount: &Mount, path: &str) -> Option<PathBuf> {
    let rest = Path::new(path).strip_prefix(&mount.target).ok()?;
    let base = Path::new(subpath(mount).unwrap_or_default());
    rest.file_name().map(|_| base.join(rest))
}

/// The directories that the engine needs in a mount's volume, but does not create: its subpath, and
/// the mount points of other shipped directories if it is read-only.
fn needed_directories(spec: &ContainerSpec, mount: &Mount) -> Vec<PathBuf> {
    let others = volumes(spec).filter(|(other, ..)| mount.read_only && subpath(other).is_none());
    let own = subpath(mount).filter(|path| *path != SINGLE_FILE);
    others
        .filter_map(|(other, ..)| inside(mount, &other.target))
        .chain(own.map(PathBuf::from))
        .collect()
}

fn failed(mount: &Mount) -> impl Fn(io::Error) -> EngineError + '_ {
    |error| {
        SpecError::Artifact(format!(
            "cannot provide the files at {}: {error}",
            mount.target
        ))
        .into()
    }
}

fn newcomer(task: &Task) -> Newcomer {
    if matches!(&task.owner, TaskOwner::Service { labels, .. } if labels.contains_key(ONE_OFF)) {
        Newcomer::OneOff
    } else if task.job_iteration().is_some() {
        Newcomer::Job
    } else if task.container_origin.is_some() {
        Newcomer::Restarted
    } else {
        Newcomer::Deployed
    }
}

impl Artifacts {
    /// Fetches the archives that a container's volumes will need.
    pub(crate) async fn fetch_files(
        &self,
        spec: &ContainerSpec,
        progress: Progress<'_>,
    ) -> Result<(), EngineError> {
        for (mount, name, wanted) in Vec::from_iter(volumes(spec)) {
            let volume = self.engine.volume(name).await?;
            let is_needed = self.on_disk(move |_| {
                volume.map_or(Ok(true), |volume| volume.directory.is_outdated(&wanted))
            });
            if is_needed.await.map_err(failed(mount))? {
                self.fetch_archive(&wanted, progress)
                    .await
                    .map_err(failed(mount))?;
            }
        }
        Ok(())
    }

    /// Updates the volumes of a container that exists and is about to start. Keep the result until
    /// it runs, because its version does not count as one in use before.
    pub(crate) async fn place_files(
        &self,
        id: &str,
        task: &Task,
    ) -> Result<Vec<Turn>, EngineError> {
        let spec = &task.spec.container;
        let mut turns = Vec::new();
        if volumes(spec).next().is_none() {
            return Ok(turns);
        }
        let targets = self.engine.mount_points(id).await?;
        self.fetch_files(spec, &|_| {}).await?;
        // By name, so that no two containers wait for each other.
        let by_name = volumes(spec).map(|(mount, name, wanted)| (name, (mount, wanted.archive)));
        for (name, (mount, archive)) in BTreeMap::from_iter(by_name) {
            turns.push(
                self.turns
                    .take(name, archive)
                    .await
                    .map_err(failed(mount))?,
            );
        }
        for (mount, name, wanted) in Vec::from_iter(volumes(spec)) {
            let volume = self.engine.volume(name).await?;
            let mount_points =
                Vec::from_iter(targets.iter().filter_map(|path| inside(mount, path)));
            let needed = needed_directories(spec, mount);
            let placing = async {
                let directory = volume.ok_or(io::ErrorKind::NotFound)?.directory;
                let permit = self.volumes.acquire(name.clone()).await?;
                let permit = self
                    .install(name, &directory, wanted, newcomer(task), permit)
                    .await?;
                self.on_disk(move |_| {
                    let _permit = permit;
                    directory.expect_mount_points(&mount_points)?;
                    needed
                        .iter()
                        .try_for_each(|path| directory.create_if_missing(path))
                })
                .await
            };
            placing.await.map_err(failed(mount))?;
        }
        Ok(turns)
    }

    pub(super) async fn fetch_archive(
        &self,
        wanted: &Wanted,
        progress: Progress<'_>,
    ) -> io::Result<()> {
        let assignment = self.assignment();
        let archive = assignment.artifacts.get(&wanted.archive);
        let archive = archive.ok_or_else(|| io::Error::other("the cluster does not have them"))?;
        let id = wanted.archive;
        // Nothing after this checks the content.
        drop(
            self.on_disk(move |store| store.remove_if_corrupt(&id))
                .await,
        );
        self.download("files", &archive.blobs, progress)
            .await
            .map(drop)
    }
}
