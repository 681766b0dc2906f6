//! Streams a data directory of any size into its new volume, with times, owners and hard links.
//!
//! The archive goes into the container of a job that mounts the volume and never starts. Until it
//! is complete, a config marks the volume, so that no later `up` starts a task on a part of the
//! data. The marker is also a lock: a project has one import at a time.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use orch_api_types::orch::NodeVolume;
use orch_api_types::{ContainerSpec, Job, Labels, Mode, Mount, ServiceSpec, TaskSpec};
use orch_common::labels::container::{ATTACHED, NO_NETWORK};
use orch_common::labels::placement::GROUP;
use orch_project::graph::Graph;
use orch_project::hint;
use orch_project::labels::KEPT;
use orch_project::request::{Operation, Removal};
use serde_json::{Value, json};

use crate::client::{Files, credentials, segment};
use crate::commands::compose::deploy::host::REPORT_TIMEOUT;
use crate::commands::compose::deploy::task::until;
use crate::commands::compose::stored::StoredProject;
use crate::commands::compose::{Cluster, deployed, plans};
use crate::commands::fail_with;
use crate::poll::poll_until;

use crate::model::Created;
use crate::project::directory::{Directory, shown};
use crate::project::{DIRECTORY, ONE_OFF, OVERLAID, PROJECT, Project, cluster_name};
use crate::shell::Signals;
use crate::stack::{NAMESPACE, Stack};
use crate::{copy, output};

/// Label of the marker: the name of the incomplete volume.
const INCOMPLETE: &str = "orchctl.compose.incomplete";
/// Where the job mounts the volume, below its root.
const TARGET: &str = "orchctl-import";

/// The name of the job, and of the marker, which outlives `down`.
fn name(project: &str) -> String {
    cluster_name(project, "orchctl-import")
}

/// The volume that the marker names, if there is one.
async fn marked(cluster: &Cluster, project: &str) -> Result<Option<String>> {
    let filters = json!({"label": [format!("{PROJECT}={project}"), INCOMPLETE]}).to_string();
    let markers: Vec<Value> = cluster
        .client
        .get("/configs")
        .query("filters", &filters)
        .json()
        .await?;
    Ok(markers
        .first()
        .and_then(|marker| marker["Spec"]["Labels"][INCOMPLETE].as_str())
        .map(str::to_owned))
}

/// Fails while the project has a marker. Only its own import or a person removes that: the import
/// may still run, and a restored cluster can have the marker of one that has long been complete.
pub async fn check(cluster: &Cluster, project: &Project) -> Result<()> {
    let Some(volume) = marked(cluster, &project.name).await? else {
        return Ok(());
    };
    let (name, mut steps) = (name(&project.name), Vec::new());
    let services = cluster.services(&project.name).await?;
    if let Some((job, _)) = services.iter().find(|(_, job)| job.spec.name == name) {
        // Unlike `service rm`, this waits until the container has released the volume.
        steps.push(hint::compose(&project.name, &format!("down {job}")));
    }
    let copies = deployed::volumes(cluster, project).await?.volumes;
    if copies.iter().any(|copy| copy.name == volume) {
        steps.push(format!(
            "orchctl volume rm {volume}  # skip this if services have used the volume"
        ));
    }
    steps.push(format!("orchctl config rm {name}"));
    bail!(
        "another command is importing data into the volume {volume}, or was killed while it did. \
         If none is running, clean up and try again:\n  {}",
        steps.join("\n  ")
    )
}

/// Imports a directory that has no volume on any node.
pub async fn run(
    cluster: &Cluster,
    (project, stack): (&Project, &Stack),
    directory: &Path,
) -> Result<()> {
    let (client, volume) = (&cluster.client, project.volume_of(directory));
    let failure = || format!("cannot import {}", shown(directory));
    let mut signals = Signals::ending()?;
    let marker = mark(cluster, project, &volume).await?;
    let unmark = || client.delete(&format!("/configs/{marker}")).done();
    let job = match create_job(cluster, (project, stack), &volume).await {
        Ok(job) => job,
        Err(error) => {
            unmark().await?;
            return Err(error.context(failure()));
        }
    };
    output::line(&format!(
        "Importing {} into the volume {volume}",
        shown(directory)
    ))?;
    let uploaded = tokio::select! {
        uploaded = upload(cluster, &job, &project.directories[directory]) => uploaded,
        _ = signals.next() => Err(anyhow!("it was interrupted")),
    };
    let cleaning = async {
        let mut removal = Removal {
            services: [name(&project.name)].into(),
            ..Removal::default()
        };
        if uploaded.is_err() {
            removal.volumes.insert(volume.clone());
        }
        let prepare = async || {
            let stored = StoredProject::read(client, &project.name).await?;
            Ok(plans::Submission::new(
                stored,
                Operation::Remove(removal.clone()),
                Graph::default(),
            ))
        };
        Box::pin(plans::run(client, prepare)).await?;
        if uploaded.is_ok() {
            await_report(cluster, project, &volume).await?;
        }
        anyhow::Ok(unmark().await?)
    };
    let cleaned = cleaning.await;
    let errors = [uploaded, cleaned].into_iter().filter_map(Result::err);
    fail_with(
        errors
            .map(|error| format!("{}: {error:#}", failure()))
            .collect(),
    )
}

/// Creates the marker, and returns its ID. Its name is unique, so only one command succeeds.
async fn mark(cluster: &Cluster, project: &Project, volume: &str) -> Result<String> {
    let labels =
        json!({NAMESPACE: project.name, PROJECT: project.name, KEPT: "", INCOMPLETE: volume});
    let marker = json!({"Name": name(&project.name), "Labels": labels, "Data": "Cg=="});
    let call = cluster.client.post("/configs/create").body(&marker)?;
    match call.json::<Created>().await {
        Ok(created) => Ok(created.id),
        Err(error) => {
            check(cluster, project).await?;
            Err(error.into())
        }
    }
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
    let auth = credentials(&spec.task_template.container_spec.image)?;
    let call = cluster.client.post("/services/create").registry_auth(auth);
    Ok(call.body(&spec)?.json::<Created>().await?.id)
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
