//! Lets the manager check a project before anything changes, and lists all problems at once.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;

use anyhow::{Result, anyhow};
use futures_util::future::join_all;
use orch_api_types::ServiceSpec;
use orch_common::labels::volumes::REPOSITORY;
use orch_content::Digest;

use crate::client::Client;
use crate::commands::compose::Cluster;
use crate::commands::compose::images::Images;
use crate::commands::fail_with;
use crate::commands::ports;
use crate::commands::stack::{objects, remade, resources, rights};
use crate::model::Network;
use crate::project::Project;
use crate::stack::{Service, Stack};

/// Each request may be an SSH connection, and a server limits those that are being opened.
const CONCURRENT_CHECKS: usize = 4;

/// The problems that the checks have found so far, each once.
#[derive(Default)]
pub struct Problems(Vec<String>);

impl Problems {
    pub fn extend(&mut self, problems: impl IntoIterator<Item = impl Display>) {
        for problem in problems {
            for line in format!("{problem:#}").lines().map(str::to_owned) {
                if !self.0.contains(&line) {
                    self.0.push(line);
                }
            }
        }
    }

    /// Keeps the error of a check, so that the next one can run.
    pub fn note<T>(&mut self, checked: Result<T>) -> Option<T> {
        checked.map_err(|error| self.extend([error])).ok()
    }

    /// The outcome of the last step, unless there are problems.
    pub fn finish<T>(mut self, last: Result<T>) -> Result<T> {
        if self.0.is_empty() {
            return last;
        }
        self.note(last);
        Err(anyhow!(self.0.join("\n")))
    }
}

/// Fails with all rights that the caller lacks. [`run`] would report what it cannot see as missing.
pub async fn rights(
    cluster: &Cluster,
    project: &Project,
    stack: &Stack,
    images: &Images<'_>,
) -> Result<()> {
    let Some(caller) = rights::limited_caller(&cluster.client).await else {
        return Ok(());
    };
    let mut built = Vec::new();
    for deployed in &stack.services {
        if let Some(service) = project.services.get(project.name_of(&deployed.name))
            && images.needs_build(service).await?
        {
            built.push(service.image.clone());
        }
    }
    let key_of = |section: &str, name: &str| match section {
        "services" => format!("services.{}", project.name_of(name)),
        _ => project.key_of(section, name),
    };
    rights::check(
        (&cluster.client, &caller),
        (&project.name, stack),
        built,
        key_of,
    )
    .await
}

/// With `frees_ports`, conflicts with the ports of deployed services may yet go away.
pub async fn run(
    cluster: &Cluster,
    project: &Project,
    stack: &Stack,
    frees_ports: bool,
) -> Result<()> {
    let (specs, lacking, lost) = tokio::try_join!(
        refused_specs(cluster, project, stack, frees_ports),
        lacking(cluster, project, stack),
        lost_tasks(cluster, project, stack)
    )?;
    fail_with([lacking, lost, specs].concat())
}

/// The part of [`run`] that concerns external networks, ports and the manager's check of each spec.
pub async fn refused_specs(
    cluster: &Cluster,
    project: &Project,
    stack: &Stack,
    frees_ports: bool,
) -> Result<Vec<String>> {
    let (mut existing, mut problems) = (BTreeSet::new(), Vec::new());
    let mut externals = Vec::from_iter(&stack.networks);
    externals.retain(|network| network.request.is_none() && !network.is_hosts_own());
    let networks: Vec<Network> = if externals.is_empty() {
        Vec::new()
    } else {
        cluster.client.get("/networks").json().await?
    };
    for external in externals {
        let name = external.name.as_str();
        let key = project.key_of("networks", name);
        let create = format!("orchctl network create --driver overlay --attachable {name}");
        let found = networks
            .iter()
            .filter(|network| network.name == name)
            .map(|network| network.scope.as_str());
        match found.max_by_key(|scope| *scope == "swarm") {
            Some("swarm") => existing.extend([name]),
            Some(_) => problems.push(format!(
                "{key} is external, but exists only on one node: run \"docker network rm {name}\" \
                 there, then \"{create}\""
            )),
            None => problems.push(format!(
                "{key} is external, but does not exist: run \"{create}\""
            )),
        }
    }
    let mut published = BTreeSet::new();
    for service in &stack.services {
        let name = project.name_of(&service.name);
        let repeated = ingress_ports(&service.spec).filter(|port| !published.insert(port.clone()));
        problems.extend(
            repeated
                .map(|(port, _)| format!("services.{name}.ports: port {port} is published twice")),
        );
    }
    let check = async |service: &Service| {
        let draft = draft(service.spec.clone(), &existing, frees_ports);
        let call = cluster.client.post_orch("/services/check").body(&draft)?;
        let (name, error) = (project.name_of(&service.name), call.done().await.err());
        anyhow::Ok(error.map(|error| format!("services.{name}: {error}")))
    };
    for services in stack.services.chunks(CONCURRENT_CHECKS) {
        for refusal in join_all(services.iter().map(&check)).await {
            problems.extend(refusal?);
        }
    }
    Ok(problems)
}

/// A stack whose images are none that the cluster has. A pushed one for the wrong platform must
/// not prevent the build that replaces it.
pub fn without_images(mut stack: Stack) -> Stack {
    for service in &mut stack.services {
        let image = &mut service.spec.task_template.container_spec.image;
        let name = image.split('@').next().unwrap_or_default();
        *image = format!("{name}@{}", Digest::LOWEST);
    }
    stack
}

/// Missing secrets and configs, and changes that existing networks and services do not allow.
async fn lacking(cluster: &Cluster, project: &Project, stack: &Stack) -> Result<Vec<String>> {
    let (client, mut problems) = (&cluster.client, Problems::default());
    for (noun, files) in [("secret", &stack.secrets), ("config", &stack.configs)] {
        for file in files.iter().filter(|file| file.spec.is_none()) {
            let name = &file.name;
            if resources::find(client, &format!("/{noun}s"), name)
                .await?
                .is_none()
            {
                let key = project.key_of(&format!("{noun}s"), name);
                problems.extend([format!(
                    "{key} is external, but does not exist: run \"orchctl {noun} create {name} \
                     FILE\""
                )]);
            }
        }
    }
    problems.note(resources::check_encryption(client, stack).await);
    let deployed = objects(client, "/services", &project.name).await?;
    // As for the manager, a secret that was removed blocks no other change.
    let repositories = stack.services.iter().filter_map(|service| {
        let (name, old) = (
            service.spec.labels.get(REPOSITORY)?,
            deployed.get(&service.name),
        );
        let is_new = old.is_none_or(|old| old["Spec"]["Labels"][REPOSITORY] != name.as_str());
        is_new.then(|| name.trim())
    });
    for name in BTreeSet::from_iter(repositories) {
        let is_declared = stack.secrets.iter().any(|secret| secret.name == name);
        if !is_declared && !may_have_secret(client, name).await? {
            problems.extend([format!(
                "secret {name}, which describes the backup repository, does not exist: run \
                 \"orchctl secret create {name} FILE\""
            )]);
        }
    }
    let changes = remade::refusals(&stack.services, &deployed)?;
    problems.extend(changes.iter().map(|fault| &fault.words));
    Ok(problems.0)
}

/// A deployer may back up to a secret that it may not look up, and trying would be audited as a
/// refusal. The leader refuses its plan if the secret is missing.
async fn may_have_secret(client: &Client, name: &str) -> Result<bool> {
    let is_limited = rights::limited_caller(client).await.is_some();
    Ok(is_limited || resources::find(client, "/secrets", name).await?.is_some())
}

async fn lost_tasks(cluster: &Cluster, project: &Project, stack: &Stack) -> Result<Vec<String>> {
    let names = remade::with_lost_tasks(&cluster.client, &project.name, &stack.services).await?;
    let refusal = |name| {
        format!(
            "services.{} must be recreated, but a task may still run on a node that is down. \
             Wait for that node, or run \"orchctl service rm {name}\" if it is switched off",
            project.name_of(name)
        )
    };
    Ok(names.into_iter().map(refusal).collect())
}

/// The ports that a service takes on every node, with each address that they are confined to.
fn ingress_ports(spec: &ServiceSpec) -> impl Iterator<Item = (String, Option<IpAddr>)> {
    let planned = ports::planned(spec).into_iter();
    planned.map(|port| (format!("{}/{}", port.port, port.protocol), port.address))
}

/// A spec without the networks, secrets and configs that may not exist yet.
fn draft(mut spec: ServiceSpec, existing: &BTreeSet<&str>, frees_ports: bool) -> ServiceSpec {
    for port in spec.endpoint_spec.ports.iter_mut().filter(|_| frees_ports) {
        port.published_port = 0;
    }
    let task = &mut spec.task_template;
    task.networks
        .retain(|network| network.target == "host" || existing.contains(network.target.as_str()));
    (task.container_spec.secrets, task.container_spec.configs) = (Vec::new(), Vec::new());
    spec
}
