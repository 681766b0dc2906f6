//! `compose stop`, `start`, `kill`, `restart` and `scale`.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use orch_api_types::ServiceSpec;
use orch_api_types::orch::PlanResources;
use orch_project::Names;
use orch_project::request::{Deployment, Operation, Verb};
use serde_json::json;

use super::cluster::Cluster;
use super::deploy::notices;
use super::deploy::options::Purpose;
use super::deploy::prepare::Prepared;
use super::plans::{self, Submission};
use super::stored::StoredProject;
use super::target::Target;
use super::tool::{self, Tool};
use crate::advice;
use crate::args::{ComposeUp, ProjectFlags, Scale};
use crate::client::{Client, segment};
use crate::model::{Service, Task};
use crate::output;
use crate::progress::snapshot::{lost_nodes, tasks};
use crate::project::DIRECTORY;

/// The tasks of a service that have not ended, except on nodes that are down.
pub async fn live_tasks(cluster: &Cluster, service: &Service) -> Result<Vec<Task>> {
    let lost = lost_nodes(&cluster.client).await?;
    let mut tasks = tasks(&cluster.client, json!({"service": [service.id]})).await?;
    tasks.retain(|task| !task.is_over() && !lost.contains(&task.node_id));
    Ok(tasks)
}

/// Tasks that run for another `timeout` seconds are killed.
pub async fn stop(cluster: &Cluster, target: &Target, timeout: Option<u32>) -> Result<()> {
    stop_by(cluster, target, Operation::Stop, timeout).await
}

async fn stop_by(
    cluster: &Cluster,
    target: &Target,
    operation: fn(Names) -> Operation,
    stop_timeout: Option<u32>,
) -> Result<()> {
    let prepare = async || {
        let project = target.read(&cluster.client).await?;
        let mut services = target.selection.services(&project.record);
        services.extend(project.upcoming(&target.selection));
        let operation = operation(services);
        let submission = Submission::new(project, operation, target.selection.dependencies());
        Ok(submission.with_stop_timeout(stop_timeout))
    };
    plans::run(&cluster.client, prepare).await
}

/// As in Docker, SIGKILL stops a service whatever its restart policy.
pub async fn kill(cluster: &Cluster, target: &Target, signal: &str) -> Result<()> {
    if ["KILL", "9"].contains(&signal.to_uppercase().trim_start_matches("SIG")) {
        return stop_by(cluster, target, Operation::Kill, None).await;
    }
    let project = target.read(&cluster.client).await?;
    for name in target.selection.services(&project.record) {
        for task in live_tasks(cluster, &project.services[&name]).await? {
            send_signal(&cluster.client, &task, signal).await?;
        }
    }
    Ok(())
}

/// Sends a signal to a task, if its process runs.
async fn send_signal(client: &Client, task: &Task, signal: &str) -> Result<()> {
    let (true, Some(container)) = (task.status.is_up(), &task.status.container_status) else {
        return Ok(());
    };
    let path = format!("/containers/{}/kill", segment(&container.container_id));
    match client.post(&path).query("signal", signal).done().await {
        // It has ended meanwhile.
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        sent => Ok(sent?),
    }
}

pub async fn start(cluster: &Cluster, flags: &ProjectFlags, target: &Target) -> Result<()> {
    let prepare = async || {
        let project = target.read_deployed(&cluster.client).await?;
        let services = target.selection.with_dependencies(&project.record);
        ensure!(
            !services.is_empty(),
            "the project has no services to start: run \"{}\"",
            advice::compose("up")
        );
        warn_of_files(cluster, flags, target, &project, &services).await;
        Ok(Submission::new(
            project,
            Operation::Start(services),
            target.selection.dependencies(),
        ))
    };
    plans::run(&cluster.client, prepare).await
}

pub async fn scale(
    cluster: &Cluster,
    flags: &ProjectFlags,
    target: &Target,
    scales: &[Scale],
    no_deps: bool,
) -> Result<()> {
    let prepare = async || {
        let project = target.read_deployed(&cluster.client).await?;
        let services = project.by_key(&target.selection.with_one_offs(&project.record));
        for (key, service) in &services {
            ensure!(
                service.spec.mode.replicated.is_some(),
                "service {key} is global or a job, and cannot be scaled"
            );
        }
        let mut specs = Vec::new();
        for Scale { service, replicas } in scales {
            let mut spec = services[service].spec.clone();
            output::line(&format!("Scaling service {} to {replicas}", spec.name))?;
            spec.mode.replicated.get_or_insert_default().replicas = Some(*replicas);
            specs.push(spec);
        }
        if !no_deps {
            let needed = target.selection.with_dependencies(&project.record);
            for name in &needed - &target.selection.services(&project.record) {
                if project.record.services[&name].is_stopped {
                    output::line(&format!("Starting service {name}"))?;
                    specs.push(project.services[&name].spec.clone());
                }
            }
        }
        let names = specs.iter().map(|spec| spec.name.clone()).collect();
        warn_of_files(cluster, flags, target, &project, &names).await;
        Ok(redeployment(project, target, Verb::Scale, specs))
    };
    plans::run(&cluster.client, prepare).await
}

/// Replaces the tasks of services, and of those that depend on them with `restart: true`. As in
/// Compose, they get edited files but no other change of the project.
pub async fn restart(
    cluster: &Cluster,
    flags: &ProjectFlags,
    target: &Target,
    no_deps: bool,
    timeout: Option<u32>,
) -> Result<()> {
    let mut sent = None;
    let prepare = async || {
        let project = target.read(&cluster.client).await?;
        let names = if no_deps {
            target.selection.services(&project.record)
        } else {
            target.selection.with_restarting_dependents(&project.record)
        };
        let (services, mut specs) = (project.by_key(&names), Vec::new());
        let users = services
            .iter()
            .filter(|(_, service)| mounts_files(&service.spec));
        let fresh = send_files(
            cluster,
            flags,
            target,
            users.map(|(key, _)| key.clone()).collect(),
        )
        .await?;
        for Service { mut spec, .. } in services.into_values() {
            if let Some(fresh) = fresh.specs.get(&spec.name) {
                refresh_files(&mut spec, fresh);
            }
            specs.push(spec);
        }
        sent = fresh.prepared;
        Ok(Submission {
            resources: fresh.resources,
            ..redeployment(project, target, Verb::Restart, specs).with_stop_timeout(timeout)
        })
    };
    plans::run(&cluster.client, prepare).await?;
    match sent {
        Some(sent) => {
            sent.files
                .check_arrival(&cluster.client, &sent.project)
                .await
        }
        None => Ok(()),
    }
}

fn mounts_files(spec: &ServiceSpec) -> bool {
    let container = &spec.task_template.container_spec;
    !container.secrets.is_empty() || !container.configs.is_empty() || mounts_directories(spec)
}

fn mounts_directories(spec: &ServiceSpec) -> bool {
    let mut mounts = spec.task_template.container_spec.mounts.iter();
    mounts.any(|mount| mount.volume_options.labels.contains_key(DIRECTORY))
}

/// [`warn_of_files`] for a command that needs no plan, and only the service with this `key` if it
/// has one.
pub async fn warn_of_stale_files(
    cluster: &Cluster,
    flags: &ProjectFlags,
    target: &Target,
    key: Option<&str>,
) {
    if tool::first_file(flags).is_none() {
        return;
    }
    let Ok(project) = target.read(&cluster.client).await else {
        return;
    };
    let names = match key {
        Some(key) => Names::from_iter(project.record.name_of(key).cloned()),
        None => target.selection.services(&project.record),
    };
    warn_of_files(cluster, flags, target, &project, &names).await;
}

/// Says which local changes the services with these `names` lack. They start in any case.
async fn warn_of_files(
    cluster: &Cluster,
    flags: &ProjectFlags,
    target: &Target,
    project: &StoredProject,
    names: &Names,
) {
    let mut services = project.by_key(names);
    services.retain(|_, service| mounts_directories(&service.spec));
    let compared = async {
        let keys = defined_locally(flags, target, &services.into_keys().collect())?;
        if keys.is_empty() {
            return Ok(());
        }
        Box::pin(notices::warn_of_unsent(cluster, flags, project, &keys)).await
    };
    if let Err(error) = compared.await {
        output::warn_once(&format!(
            "cannot compare the local files with the deployed ones: {error:#}"
        ));
    }
}

/// Those of the services with these keys that the files on this machine define.
fn defined_locally(flags: &ProjectFlags, target: &Target, keys: &Names) -> Result<Vec<String>> {
    let defined = match &target.selection.files {
        Some(files) => files.services.clone(),
        None if keys.is_empty() || tool::first_file(flags).is_none() => Names::new(),
        None => Tool::find(flags)?
            .declared(&[])?
            .services
            .into_keys()
            .collect(),
    };
    Ok(Vec::from_iter(keys & &defined))
}

/// The local files of some services.
#[derive(Default)]
struct FreshFiles {
    /// Specs that mount them, by name.
    specs: BTreeMap<String, ServiceSpec>,
    /// Their secrets and configs.
    resources: PlanResources,
    prepared: Option<Box<Prepared>>,
}

/// Sends the directories of the services with these keys.
async fn send_files(
    cluster: &Cluster,
    flags: &ProjectFlags,
    target: &Target,
    keys: Names,
) -> Result<FreshFiles> {
    let mut up = ComposeUp::default();
    (up.services, up.start.no_deps) = (defined_locally(flags, target, &keys)?, true);
    if up.services.is_empty() {
        return Ok(FreshFiles::default());
    }
    let mut prepared = Box::pin(Prepared::new(cluster, flags, &up, Purpose::Restart)).await?;
    prepared.send(cluster).await?;
    let resources = PlanResources {
        networks: Vec::new(),
        external_networks: Vec::new(),
        ..prepared.stack.resources()
    };
    let services = std::mem::take(&mut prepared.stack.services).into_iter();
    let specs = services.map(|it| (it.name, it.spec)).collect();
    Ok(FreshFiles {
        specs,
        resources,
        prepared: Some(Box::new(prepared)),
    })
}

fn redeployment(
    project: StoredProject,
    target: &Target,
    verb: Verb,
    specs: Vec<ServiceSpec>,
) -> Submission {
    let specs = BTreeMap::from_iter(specs.into_iter().map(|spec| (spec.name.clone(), spec)));
    let mut deployment = Deployment {
        verb,
        services: specs.keys().cloned().collect(),
        ..Deployment::default()
    };
    if verb == Verb::Restart {
        deployment.forced.clone_from(&deployment.services);
    }
    Submission {
        specs,
        ..Submission::new(
            project,
            Operation::Deploy(deployment),
            target.selection.dependencies(),
        )
    }
}

/// Takes the versions of the directories, secrets and configs that `spec` mounts from `fresh`.
fn refresh_files(spec: &mut ServiceSpec, fresh: &ServiceSpec) {
    let (container, fresh) = (
        &mut spec.task_template.container_spec,
        &fresh.task_template.container_spec,
    );
    for mount in &mut container.mounts {
        let directory = mount.volume_options.labels.get(DIRECTORY);
        let newer = fresh.mounts.iter().find(|newer| {
            (&newer.target, newer.read_only) == (&mount.target, mount.read_only)
                && directory.is_some()
                && newer.volume_options.labels.get(DIRECTORY) == directory
        });
        newer.into_iter().for_each(|newer| mount.clone_from(newer));
    }
    for (files, fresh) in [
        (&mut container.secrets, &fresh.secrets),
        (&mut container.configs, &fresh.configs),
    ] {
        for file in files {
            let names = (&file.secret_name, &file.config_name);
            if let Some(newer) = fresh
                .iter()
                .find(|newer| (&newer.secret_name, &newer.config_name) == names)
            {
                (file.secret_id, file.config_id) =
                    (newer.secret_id.clone(), newer.config_id.clone());
            }
        }
    }
}
