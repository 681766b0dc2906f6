//! `compose stop`, `start`, `kill`, `restart` and `scale`.
//!
//! A cluster keeps no stopped containers. A stopped service has no replicas, and remembers their
//! number in a label. So does a job that was stopped before its end. A stopped global service or
//! job has a constraint that no node meets.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use orch_api_types::{Mode, ServiceSpec};
use orch_common::labels::STOPPED_REPLICAS;
use serde_json::json;

use super::up::{self, Prepared, Purpose};
use super::{Cluster, removed, tool};
use crate::args::{ComposeUp, ProjectFlags, Scale};
use crate::client::segment;
use crate::commands::stack::deploy::Deployment;
use crate::commands::stack::started::task::{check_stopping, grace_period};
use crate::commands::stack::started::{self, Before, Goal, tasks};
use crate::model::{Service, Task};
use crate::output;
use crate::project::{DIRECTORY, ONE_OFF};
use crate::spec::schedule;

const NO_NODE: &str = "node.id==stopped-by-compose";
const POLL: Duration = Duration::from_millis(200);

pub fn is_stopped(spec: &ServiceSpec) -> bool {
    spec.labels.contains_key(STOPPED_REPLICAS)
        || spec
            .task_template
            .placement
            .constraints
            .iter()
            .any(|constraint| constraint == NO_NODE)
}

/// The number of tasks that a service or job runs at a time, unless it is global.
fn task_count(mode: &mut Mode) -> Option<&mut Option<u64>> {
    match (&mut mode.replicated, &mut mode.replicated_job) {
        (Some(replicated), _) => Some(&mut replicated.replicas),
        (None, Some(job)) => Some(&mut job.max_concurrent),
        (None, None) => None,
    }
}

fn mark_stopped(spec: &mut ServiceSpec) {
    match task_count(&mut spec.mode) {
        Some(count) => {
            let replicas = count.replace(0).unwrap_or(1);
            spec.labels
                .insert(STOPPED_REPLICAS.to_owned(), replicas.to_string());
        }
        None => spec
            .task_template
            .placement
            .constraints
            .push(NO_NODE.to_owned()),
    }
}

fn mark_started(spec: &mut ServiceSpec) {
    let replicas = spec
        .labels
        .remove(STOPPED_REPLICAS)
        .and_then(|number| number.parse().ok());
    if let (Some(count), Some(replicas)) = (task_count(&mut spec.mode), replicas) {
        *count = Some(replicas);
    }
    spec.task_template
        .placement
        .constraints
        .retain(|constraint| constraint != NO_NODE);
}

/// The services except those of `run`, each after those that it depends on: `up` has created them
/// in that order.
pub fn in_order(services: BTreeMap<String, Service>) -> Vec<Service> {
    let mut services = Vec::from_iter(services.into_values());
    services.retain(|service| !service.spec.labels.contains_key(ONE_OFF));
    services.sort_by_key(|service| service.created_at.parse::<jiff::Timestamp>().ok());
    services
}

/// The tasks of a service that have not ended, except on nodes that are down.
pub async fn live_tasks(cluster: &Cluster, service: &Service) -> Result<Vec<Task>> {
    let lost = started::lost_nodes(&cluster.client).await?;
    let mut tasks = tasks(&cluster.client, json!({"service": [service.id]})).await?;
    tasks.retain(|task| !task.is_over() && !lost.contains(&task.node_id));
    Ok(tasks)
}

/// Those of these services that have such tasks, in the order of their creation.
pub async fn with_tasks(cluster: &Cluster, services: Vec<Service>) -> Result<Vec<Service>> {
    let mut running = BTreeMap::new();
    for service in services {
        if !live_tasks(cluster, &service).await?.is_empty() {
            running.insert(service.id.clone(), service);
        }
    }
    Ok(in_order(running))
}

/// Stops services, the last one first. Tasks that run for another `timeout` seconds are killed.
pub async fn stop(cluster: &Cluster, services: Vec<Service>, timeout: Option<u32>) -> Result<()> {
    let timeout = timeout.map(|seconds| Duration::from_secs(seconds.into()));
    removed::await_tracking(&cluster.client, &services).await;
    for service in services.iter().rev() {
        let stopped = stop_one(cluster, service, timeout).await;
        stopped.with_context(|| format!("cannot stop service {}", service.spec.name))?;
    }
    Ok(())
}

async fn stop_one(
    cluster: &Cluster,
    service: &Service,
    mut timeout: Option<Duration>,
) -> Result<()> {
    let mut left = live_tasks(cluster, service).await?;
    // A job that has ended keeps its result and its log.
    if service.spec.mode.is_job() && left.is_empty() {
        return Ok(());
    }
    if !is_stopped(&service.spec) {
        output::line(&format!("Stopping service {}", service.spec.name))?;
        if schedule::is_asked(&service.spec.labels) {
            // An update would only reach its later runs.
            timeout = left.iter().map(grace_period).chain(timeout).min();
            signal(cluster, service, "SIGTERM").await?;
        } else {
            cluster.change(&service.id, mark_stopped).await?;
        }
    }
    let since = Instant::now();
    loop {
        left = live_tasks(cluster, service).await?;
        if left.is_empty() {
            return Ok(());
        }
        check_stopping(&left, since)?;
        if timeout.is_some_and(|timeout| since.elapsed() >= timeout) {
            signal(cluster, service, "SIGKILL").await?;
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Sends a signal to the running tasks of a service.
pub async fn signal(cluster: &Cluster, service: &Service, signal: &str) -> Result<()> {
    let tasks = live_tasks(cluster, service).await?;
    let running = tasks.iter().filter(|task| task.status.is_up());
    for container in running.filter_map(|task| task.status.container_status.as_ref()) {
        let call = cluster.client.post(&format!(
            "/containers/{}/kill",
            segment(&container.container_id)
        ));
        match call.query("signal", signal).done().await {
            // It has ended meanwhile.
            Err(error) if error.is_not_found() || error.is_conflict() => {}
            sent => sent?,
        }
    }
    Ok(())
}

/// As in Docker, SIGKILL stops a service whatever its restart policy.
pub async fn kill(cluster: &Cluster, services: Vec<Service>, name: &str) -> Result<()> {
    if ["KILL", "9"].contains(&name.to_uppercase().trim_start_matches("SIG")) {
        return stop(cluster, services, Some(0)).await;
    }
    for service in &services {
        signal(cluster, service, name).await?;
    }
    Ok(())
}

/// Changes a service, starts its ended replicas, and waits until all have started.
async fn start_with(
    cluster: &Cluster,
    service: &Service,
    change: impl FnOnce(&mut ServiceSpec),
) -> Result<()> {
    let (client, path) = (
        &cluster.client,
        format!("/services/{}", segment(&service.id)),
    );
    removed::await_tracking(client, std::slice::from_ref(service)).await;
    let before = Before::of(client, Some(&client.get(&path).json().await?)).await?;
    cluster.change(&service.id, change).await?;
    client.post_orch(&format!("{path}/start")).done().await?;
    let started = started::wait(client, &service.id, &before, Goal::Started).await;
    started.map_err(|error| anyhow::anyhow!("{}: {error}", service.spec.name))
}

pub async fn start(cluster: &Cluster, services: BTreeMap<String, Service>) -> Result<()> {
    let services = in_order(services);
    ensure!(
        !services.is_empty(),
        "the project has no services to start: run \"orchctl compose up\""
    );
    for service in services
        .iter()
        .filter(|service| !service.spec.mode.is_job() || is_stopped(&service.spec))
    {
        output::line(&format!("Starting service {}", service.spec.name))?;
        start_with(cluster, service, mark_started).await?;
    }
    Ok(())
}

pub async fn scale(cluster: &Cluster, project: &str, scales: &[Scale]) -> Result<()> {
    let names = Vec::from_iter(scales.iter().map(|scale| scale.service.clone()));
    let services = cluster.named(project, &names).await?;
    for (name, service) in &services {
        ensure!(
            service.spec.mode.replicated.is_some(),
            "service {name} is global or a job, and cannot be scaled"
        );
    }
    for scale in scales {
        let service = &services[&scale.service];
        output::line(&format!(
            "Scaling service {} to {}",
            service.spec.name, scale.replicas
        ))?;
        start_with(cluster, service, |spec| {
            mark_started(spec);
            spec.mode.replicated.get_or_insert_default().replicas = Some(scale.replicas);
        })
        .await?;
    }
    Ok(())
}

/// Replaces the tasks of services, and of those that depend on them with `restart: true`. As in
/// Compose, they get edited files but no other change of the project.
pub async fn restart(
    cluster: &Cluster,
    flags: &ProjectFlags,
    project: &str,
    names: &[String],
    no_deps: bool,
) -> Result<()> {
    let mut chosen = Vec::from_iter(
        cluster
            .selected(flags, project, names)
            .await?
            .into_values()
            .map(|service| service.spec.name),
    );
    let mut fresh = BTreeMap::new();
    if tool::first_file(flags).is_some() {
        let up = ComposeUp::default();
        let mut prepared = Prepared::new(cluster, flags, &up, Purpose::Restart).await?;
        prepared.send(cluster).await?;
        // Services come after those that they depend on.
        for service in prepared.stack.services.iter().filter(|_| !no_deps) {
            let mut needed = service.depends_on.iter().filter(|(_, need)| need.restart);
            if needed.any(|(key, _)| chosen.contains(&crate::stack::full_name(project, key))) {
                chosen.push(service.name.clone());
            }
        }
        let deployment =
            Deployment::begin(&cluster.client, up::options(project, &up), &prepared.stack).await?;
        for mut service in prepared.stack.services {
            deployment.link_files(&mut service.spec);
            fresh.insert(service.name, service.spec);
        }
    }
    let mut services = in_order(cluster.services(project).await?);
    services.retain(|service| chosen.contains(&service.spec.name));
    for service in &services {
        output::line(&format!("Restarting service {}", service.spec.name))?;
        start_with(cluster, service, |spec| {
            mark_started(spec);
            spec.task_template.force_update += 1;
            fresh
                .get(&spec.name)
                .into_iter()
                .for_each(|fresh| refresh_files(spec, fresh));
        })
        .await?;
    }
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(value: serde_json::Value) -> ServiceSpec {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn start_undoes_stop() {
        for mode in [
            json!({"Replicated": {"Replicas": 3}}),
            json!({"Global": {}}),
            json!({"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 5}}),
        ] {
            let original = spec(
                json!({"Mode": mode, "TaskTemplate": {"Placement": {"Constraints": ["a==b"]}}}),
            );
            let mut changed = original.clone();
            mark_stopped(&mut changed);
            assert!(
                is_stopped(&changed)
                    && task_count(&mut changed.mode).is_none_or(|count| *count == Some(0))
            );
            mark_started(&mut changed);
            assert_eq!(changed, original);
        }
    }

    #[test]
    fn restart_takes_new_versions_of_directories_and_no_other_change() {
        let with = |version: &str, path: &str| {
            let mount = |target, path| json!({"Source": version, "Target": target, "VolumeOptions": {"Labels": {DIRECTORY: path}}});
            let mounts = [
                mount("/conf", "./conf"),
                mount("/other", path),
                json!({"Source": version, "Target": "/v"}),
            ];
            spec(json!({"TaskTemplate": {"ContainerSpec": {"Env": [version], "Mounts": mounts}}}))
        };
        let mut deployed = with("old", "./a");
        refresh_files(&mut deployed, &with("new", "./b"));
        let container = deployed.task_template.container_spec;
        assert_eq!(
            Vec::from_iter(container.mounts.iter().map(|mount| &mount.source)),
            ["new", "old", "old"]
        );
        assert_eq!(container.env, ["old"]);
    }
}
