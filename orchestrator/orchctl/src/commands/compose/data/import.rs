//! Streams a data directory of any size into its new volume, with times, owners and hard links.
//!
//! The archive goes into the container of a job that mounts the volume and never starts. Until it
//! is complete, the project's record says so, and the leader gives the volume to no other service.
//! A project has one such job, and so one import at a time.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use orch_api_types::orch::NodeVolume;
use orch_api_types::{ContainerSpec, Job, Labels, Mode, Mount, ServiceSpec, TaskSpec};
use orch_common::labels::container::{ATTACHED, NO_NETWORK};
use orch_common::labels::placement::GROUP;
use orch_project::Names;
use orch_project::graph::Graph;
use orch_project::request::{Deployment, Operation, Removal, Verb};

use crate::client::{Files, segment};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::deploy::host::REPORT_TIMEOUT;
use crate::commands::compose::deploy::task::until;
use crate::commands::compose::deployed;
use crate::commands::compose::plans::{self, Submission};
use crate::commands::compose::stored::StoredProject;
use crate::commands::fail_with;
use crate::poll::poll_until;

use crate::model::Service;
use crate::project::directory::{Directory, shown};
use crate::project::{DIRECTORY, ONE_OFF, OVERLAID, Project, cluster_name};
use crate::shell::Signals;
use crate::stack::{NAMESPACE, Stack};
use crate::{copy, output};

/// Where the job mounts the volume, below its root.
const TARGET: &str = "orchctl-import";

/// The name of the job.
fn name(project: &str) -> String {
    cluster_name(project, "orchctl-import")
}

/// The volumes of killed imports that have been deleted since, according to all nodes.
pub async fn cleaned_up(
    cluster: &Cluster,
    project: &Project,
    stored: &StoredProject,
) -> Result<Names> {
    let mut volumes = Names::from_iter(stored.record.imports.keys().cloned());
    if !volumes.is_empty() {
        let found = deployed::volumes(cluster, project).await?;
        let is_gone = |volume: &String| found.volumes.iter().all(|copy| copy.name != *volume);
        volumes.retain(|volume| found.errors.is_empty() && is_gone(volume));
    }
    Ok(volumes)
}

/// Imports a directory that has no volume on any node.
pub async fn run(
    cluster: &Cluster,
    (project, stack): (&Project, &Stack),
    directory: &Path,
) -> Result<()> {
    let volume = project.volume_of(directory);
    let failure = || format!("cannot import {}", shown(directory));
    let mut signals = Signals::ending()?;
    let job = create_job(cluster, (project, stack), &volume).await;
    let job = job.with_context(failure)?;
    output::line(&format!(
        "Importing {} into the volume {volume}",
        shown(directory)
    ))?;
    let uploaded = tokio::select! {
        uploaded = upload(cluster, &job, &project.directories[directory]) => uploaded,
        _ = signals.next() => Err(anyhow!("it was interrupted")),
    };
    let ended = end(cluster, project, &volume, uploaded.is_ok()).await;
    let errors = [uploaded, ended].into_iter().filter_map(Result::err);
    fail_with(
        errors
            .map(|error| format!("{}: {error:#}", failure()))
            .collect(),
    )
}

/// Removes the job, and releases the volume or else deletes it.
async fn end(cluster: &Cluster, project: &Project, volume: &str, is_complete: bool) -> Result<()> {
    let mut removal = Removal {
        services: [name(&project.name)].into(),
        ..Removal::default()
    };
    if !is_complete {
        removal.volumes.insert(volume.to_owned());
        return submit(cluster, project, Operation::Remove(removal), None).await;
    }
    submit(cluster, project, Operation::Remove(removal), None).await?;
    await_report(cluster, project, volume).await?;
    let release = Deployment {
        verb: Verb::Run,
        ended_imports: [volume.to_owned()].into(),
        ..Deployment::default()
    };
    submit(cluster, project, Operation::Deploy(release), None).await
}

async fn submit(
    cluster: &Cluster,
    project: &Project,
    operation: Operation,
    job: Option<&ServiceSpec>,
) -> Result<()> {
    let prepare = async || {
        let stored = StoredProject::read(&cluster.client, &project.name).await?;
        let mut submission = Submission::new(stored, operation.clone(), Graph::default());
        let specs = &mut submission.specs;
        specs.extend(job.map(|job| (job.name.clone(), job.clone())));
        submission.with_logins()
    };
    Box::pin(plans::run(&cluster.client, prepare)).await
}

/// Returns the job's ID. Fails if the volume may exist: another command may just have imported it.
async fn create_job(
    cluster: &Cluster,
    (project, stack): (&Project, &Stack),
    volume: &str,
) -> Result<String> {
    let existing = deployed::volumes(cluster, project).await?;
    if let Some(reason) = existing.lost.get(volume) {
        bail!("the volume {volume} has had data, but {reason}");
    }
    ensure!(
        existing.errors.is_empty(),
        "a node may have its volume {volume}: {}",
        existing.errors.join("; ")
    );
    ensure!(
        existing.volumes.iter().all(|other| other.name != volume),
        "another command has created its volume {volume} meanwhile: run this one again"
    );
    let spec = job(&name(&project.name), stack, volume, &existing.volumes);
    let spec = spec.context("no service mounts it")?;
    let import = Deployment {
        verb: Verb::Run,
        services: [spec.name.clone()].into(),
        import: Some(volume.to_owned()),
        ..Deployment::default()
    };
    submit(cluster, project, Operation::Deploy(import), Some(&spec)).await?;
    let call = cluster
        .client
        .get(&format!("/services/{}", segment(&spec.name)));
    Ok(call.json::<Service>().await?.id)
}

/// A job that goes where the users of the volume will: it has the placement of one of them, and
/// mounts the `existing` volumes of its placement group.
fn job(name: &str, stack: &Stack, volume: &str, existing: &[NodeVolume]) -> Option<ServiceSpec> {
    let specs = || stack.services.iter().map(|service| &service.spec);
    let mounts = |spec: &ServiceSpec| spec.task_template.container_spec.mounts.clone();
    let (user, mut own) = specs().find_map(|spec| {
        Some((
            spec,
            mounts(spec)
                .into_iter()
                .find(|mount| mount.source == volume)?,
        ))
    })?;
    (own.target, own.read_only) = (format!("/{TARGET}"), false);
    own.volume_options.subpath.clear();
    own.volume_options
        .labels
        .retain(|key, _| [NAMESPACE, DIRECTORY, OVERLAID].contains(&key.as_str()));
    let members = specs().filter(|spec| spec.labels.get(GROUP) == user.labels.get(GROUP));
    let mut neighbors = BTreeSet::from_iter(members.flat_map(mounts).map(|mount| mount.source));
    neighbors.retain(|name| {
        existing
            .iter()
            .any(|other| other.name == *name && !other.unchanged)
    });
    let neighbors = neighbors.into_iter().map(|source| Mount {
        target: format!("/{TARGET}-{source}"),
        source,
        read_only: true,
        kind: own.kind.clone(),
        ..Mount::default()
    });
    let mut labels = user.labels.clone();
    labels.retain(|key, _| key == NAMESPACE || key == GROUP);
    labels.insert(ONE_OFF.to_owned(), "True".to_owned());
    let mut container_labels =
        Labels::from([ATTACHED, NO_NETWORK].map(|key| (key.to_owned(), "true".to_owned())));
    container_labels.extend(
        labels
            .get_key_value(NAMESPACE)
            .map(|(key, stack)| (key.clone(), stack.clone())),
    );
    let container_spec = ContainerSpec {
        image: user.task_template.container_spec.image.clone(),
        // The engine creates no container without a command.
        command: vec!["true".to_owned()],
        labels: container_labels,
        mounts: neighbors.chain([own.clone()]).collect(),
        ..ContainerSpec::default()
    };
    Some(ServiceSpec {
        name: name.to_owned(),
        labels,
        mode: Mode {
            replicated_job: Some(Job {
                max_concurrent: Some(1),
                total_completions: Some(1),
            }),
            ..Mode::default()
        },
        task_template: TaskSpec {
            container_spec,
            placement: user.task_template.placement.clone(),
            ..TaskSpec::default()
        },
        ..ServiceSpec::default()
    })
}

async fn upload(cluster: &Cluster, job: &str, directory: &Directory) -> Result<()> {
    let task = until(&cluster.client, job, |task| task.status.state == "ready").await?;
    let container = task
        .status
        .container_status
        .as_ref()
        .filter(|_| !task.is_over());
    let container = container.with_context(|| task.status.err.clone())?;
    let progress = ProgressBar::no_length().with_finish(ProgressFinish::AndClear);
    progress.set_style(ProgressStyle::with_template("Importing - {decimal_bytes}")?);
    let (path, files) = (
        directory.path.canonicalize()?,
        Files::new(
            &cluster.client,
            &format!("/containers/{}", segment(&container.container_id)),
        ),
    );
    let overlaid = directory.overlaid.iter();
    let excluded = Vec::from_iter(overlaid.map(|subpath| Path::new(TARGET).join(subpath)));
    // Only as an entry of the archive does the directory itself get its owner and mode.
    files
        .upload(Path::new("/"), false, move |out| {
            copy::pack_without(
                &path,
                Path::new(TARGET),
                &excluded,
                progress.wrap_write(out),
            )
        })
        .await
}

/// Waits until the scheduler knows the volume. It would otherwise start its users on any node.
async fn await_report(cluster: &Cluster, project: &Project, name: &str) -> Result<()> {
    let is_reported = || async {
        let volumes = deployed::volumes(cluster, project).await?.volumes;
        Ok(volumes.iter().any(|it| it.name == name && it.reported))
    };
    let is_final = |found: &Result<bool>| !matches!(found, Ok(false));
    let pause = Duration::from_millis(500);
    ensure!(
        poll_until(pause, REPORT_TIMEOUT, is_reported, is_final).await?,
        "the volume {name} is complete, but its node has not reported it"
    );
    Ok(())
}
