//! Copies the files that the command of `run --volume ./DIR:TARGET` has created back to `./DIR`.
//!
//! A volume that was made for the command is removed only once this machine has all that is in it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use orch_api_types::ContainerSpec;
use orch_common::Cause;
use orch_project::Names;
use orch_project::graph::Graph;
use orch_project::request::{Operation, Removal};
use serde_json::json;
use tokio::task::spawn_blocking;

use super::left_files::{self, shown};
use crate::advice;
use crate::args::ComposeRun;
use crate::client::{Client, Files, segment};
use crate::commands::compose::deploy::prepare::Prepared;
use crate::commands::compose::plans::{self, Submission};
use crate::commands::compose::stored::StoredProject;
use crate::commands::fail_with;
use crate::copy::{Additions, Original};
use crate::model::Task;
use crate::output;
use crate::progress::snapshot::tasks;
use crate::project::one_off::{GivenDirectory, Sharing};

/// How many of the files that were not copied are named.
const MAX_NAMED: usize = 50;

/// The directories of one command.
#[derive(Debug, Default)]
pub struct CopyBack {
    project: String,
    service: String,
    /// Those that are to be copied.
    pending: Vec<(GivenDirectory, Original)>,
    /// Those whose new files stay on the cluster.
    staying: Vec<GivenDirectory>,
    /// By private volume: the number of its directories that may have what this machine lacks.
    incomplete: BTreeMap<String, usize>,
    has_left_files: bool,
}

impl CopyBack {
    /// Call this before the command starts. Says which directories get no files back.
    pub fn new(prepared: &Prepared, args: &ComposeRun, container: &ContainerSpec) -> Self {
        let service = &args.process.words[0];
        let (project, shipments) = (&prepared.project, &prepared.files.shipments);
        let mut copy_back = Self {
            project: project.name.clone(),
            service: service.to_owned(),
            staying: project.writable_directories(service, shipments, false),
            ..Self::default()
        };
        for directory in project.writable_directories(service, shipments, true) {
            let (path, volume) = (shown(&directory.path), &directory.volume);
            if args.detach {
                output::warn_once(&format!(
                    "with --detach, new files in {path} stay in the volume {volume}, and are not \
                     copied back now"
                ));
                continue;
            }
            if directory.sharing == Sharing::Data {
                output::warn_once(&format!(
                    "new files in {path} stay in the volume {volume}, and are not copied back: it \
                     may have a service's data. To get them here, mount a directory outside of \
                     those of the services, or list source code under x-orch.files"
                ));
                copy_back.staying.push(directory);
                continue;
            }
            if directory.sharing == Sharing::Private {
                *copy_back.incomplete.entry(volume.clone()).or_default() += 1;
            } else if directory.sharing == Sharing::EarlierRuns {
                output::warn_once(&format!(
                    "the volume {volume} has files of earlier commands, which are copied to {path} \
                     each time. Once you have them, run \"orchctl volume rm {volume}\""
                ));
            }
            let original = Original::note(&directory.path, &covered(container, &directory.target));
            copy_back.pending.push((directory, original));
        }
        copy_back
    }

    /// Copies from the job's container, if its command has ended.
    pub async fn copy(&mut self, client: &Client, job: &str) -> Result<()> {
        if self.pending.is_empty() && self.staying.is_empty() {
            return Ok(());
        }
        let task = tasks(client, json!({"service": [job]})).await?.pop();
        if let Some(task) = &task {
            self.name_left_files(client, task).await;
        }
        if self.pending.is_empty() {
            return Ok(());
        }
        let status = task
            .context("cannot copy files back: the task is gone")?
            .status;
        let container = match &status.container_status {
            Some(container) if status.has_run_and_ended() => &container.container_id,
            Some(_) | None => bail!("cannot copy files back: the task is {}", status.state),
        };
        let files = Files::new(client, &format!("/containers/{}", segment(container)));
        let mut failures = Vec::new();
        while let Some((directory, original)) = self.pending.pop() {
            let path = shown(&directory.path);
            match download(&files, &directory.target, original).await {
                Ok(additions) => {
                    report(&path, &additions);
                    // Another volume may never have had the current local files.
                    if directory.sharing == Sharing::Private {
                        name_files(
                            "the command has deleted or renamed these files, but local ones are \
                             never deleted",
                            &additions.missing,
                        );
                    }
                    self.has_left_files |= !additions.left.is_empty();
                    if additions.left.is_empty()
                        && let Some(count) = self.incomplete.get_mut(&directory.volume)
                    {
                        *count -= 1;
                    }
                }
                Err(error) => failures.push(format!(
                    "cannot copy the new files in {} back to {path}: {error:#}",
                    directory.target.display()
                )),
            }
        }
        fail_with(failures)
    }

    async fn name_left_files(&self, client: &Client, task: &Task) {
        let names = (self.project.as_str(), self.service.as_str());
        for directory in &self.staying {
            if let Err(error) = left_files::name(client, names, task, directory).await {
                output::warn_once(&format!(
                    "cannot tell what the command has left in the volume {}: {error:#}",
                    directory.volume
                ));
            }
        }
    }

    /// Fails if a changed file has not arrived. A script must not take that for a backup.
    pub fn check_complete(&self) -> Result<()> {
        ensure!(
            !self.has_left_files,
            "not all files were copied back: let the command write to a new name, or remove the \
             local files first"
        );
        Ok(())
    }

    /// If the command could not be started, no volume has anything new.
    pub async fn cancel_unless_started(&mut self, client: &Client, job: &str) {
        let found = tasks(client, json!({"service": [job]})).await;
        let has_not_started =
            |task: &Task| task.node_id.is_empty() || task.status.cause == Some(Cause::NotStarted);
        if found.is_ok_and(|tasks| !tasks.is_empty() && tasks.iter().all(has_not_started)) {
            self.incomplete.values_mut().for_each(|count| *count = 0);
        }
    }

    /// Removes the job with the volumes that are no longer needed. Returns `false` if it has not.
    pub async fn remove_with(&mut self, client: &Client, job: &str) -> bool {
        let spent = self.incomplete.iter().filter(|(_, count)| **count == 0);
        let removal = Removal {
            services: [job.to_owned()].into(),
            volumes: Names::from_iter(spent.map(|(volume, _)| volume.clone())),
            ..Removal::default()
        };
        if removal.volumes.is_empty() {
            return false;
        }
        let prepare = async || {
            let stored = StoredProject::read(client, &self.project).await?;
            let operation = Operation::Remove(removal.clone());
            Ok(Submission::new(stored, operation, Graph::default()))
        };
        let removed = Box::pin(plans::run(client, prepare)).await;
        match &removed {
            Ok(()) => self.incomplete.retain(|_, count| *count > 0),
            Err(error) => output::warn_once(&format!("{error:#}")),
        }
        removed.is_ok()
    }

    /// Names the private volumes that remain.
    pub fn name_volumes(&self) {
        for (volume, count) in &self.incomplete {
            let service = &self.service;
            output::diagnostic(&match count {
                0 => format!(
                    "The volume {volume} is no longer needed. Once the one-off service is removed, \
                     run \"orchctl volume rm {volume}\""
                ),
                _ => format!(
                    "What was not copied back is in the volume {volume}. To fetch and remove \
                     it:\n  {} -v {volume}:/from \
                     --entrypoint tar {service} -cf - -C /from . >{volume}.tar && \
                     orchctl volume rm {volume}",
                    advice::compose("run --rm -T --no-deps")
                ),
            });
        }
    }
}

async fn download(files: &Files<'_>, target: &Path, original: Original) -> Result<Additions> {
    let source = match original.is_file() {
        true => target.to_owned(),
        false => target.join("."),
    };
    let (_, archive) = files.download(&source).await?;
    spawn_blocking(move || original.add_from(archive)).await?
}

/// The paths below `target` at which a container has other mounts, secrets or configs. The engine
/// puts those into the archive too.
fn covered(container: &ContainerSpec, target: &Path) -> Vec<PathBuf> {
    let mounts = container.mounts.iter();
    let mut paths = Vec::from_iter(mounts.map(|mount| PathBuf::from(&mount.target)));
    for (base, files) in [
        ("/run/secrets", &container.secrets),
        ("/", &container.configs),
    ] {
        let files = files.iter().filter_map(|reference| reference.file.as_ref());
        paths.extend(files.map(|file| Path::new(base).join(&file.name)));
    }
    let inside = paths
        .iter()
        .filter_map(|path| path.strip_prefix(target).ok());
    let inside = inside.filter(|path| !path.as_os_str().is_empty());
    inside.map(Path::to_owned).collect()
}

fn report(directory: &str, additions: &Additions) {
    match additions.added {
        0 => {}
        1 => output::diagnostic(&format!("Copied 1 new file to {directory}")),
        count => output::diagnostic(&format!("Copied {count} new files to {directory}")),
    }
    name_files(
        "these files differ from the local ones, which are never overwritten, so they were not \
         copied back",
        &additions.left,
    );
}

/// Warns of these files, if there are any.
fn name_files(warning: &str, paths: &[PathBuf]) {
    if paths.is_empty() {
        return;
    }
    let named = paths.iter().take(MAX_NAMED);
    let mut lines = String::from_iter(named.map(|path| format!("\n  {}", shown(path))));
    if paths.len() > MAX_NAMED {
        lines += &format!("\n  and {} more", paths.len() - MAX_NAMED);
    }
    output::warn_once(&format!("{warning}:{lines}"));
}
