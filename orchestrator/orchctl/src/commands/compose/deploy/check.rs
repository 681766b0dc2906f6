//! Lets the manager check a project before anything changes, and lists all problems at once.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;

use anyhow::{Result, anyhow};
use orch_api_types::orch::Refusal;
use orch_api_types::{NetworkRequest, ServiceSpec};
use orch_common::labels::volumes::REPOSITORY;
use orch_content::Digest;
use orch_project::Names;
use orch_project::plan::Kind;
use orch_project::request::Deployment;
use serde::de::IgnoredAny;

use super::draft::Draft;
use crate::client::{Client, segment};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::images::Images;
use crate::commands::ports;
use crate::commands::stack::{remade, rights};
use crate::project::Project;
use crate::stack::Stack;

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

/// Fails with all rights that the caller lacks. [`run`] would name only some.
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

/// What the leader's dry run and the client's own checks have found.
pub struct Findings {
    pub refusals: Vec<String>,
    /// The networks that are internal after the deployment.
    pub internal_networks: Names,
}

/// Has the leader try a deployment.
pub async fn run(client: &Client, draft: &Draft<'_>) -> Result<Findings> {
    let (project, services) = (draft.project, &draft.stack.services);
    let changes = remade::refusals(services, &draft.stored.services);
    let mut refusals = Vec::from_iter(changes.into_iter().map(|fault| fault.words));
    for name in remade::with_lost_tasks(client, services, &draft.stored.services).await? {
        refusals.push(format!(
            "services.{} must be recreated, but a task may still run on a node that is down. \
             Wait for that node, or run \"orchctl service rm {name}\" if it is switched off",
            project.name_of(name)
        ));
    }
    // The leader finds these only if nothing else is wrong with the first service.
    let mut published = BTreeSet::new();
    for service in services {
        let name = project.name_of(&service.name);
        let repeated = ingress_ports(&service.spec).filter(|port| !published.insert(port.clone()));
        refusals.extend(
            repeated
                .map(|(port, _)| format!("services.{name}.ports: port {port} is published twice")),
        );
    }
    refusals.extend(missing_repositories(client, draft).await?);
    let submission = draft.submission(Deployment::default())?;
    let preview = submission.preview(client).await?;
    refusals.extend(preview.refusals.iter().map(|it| with_key(project, it)));
    Ok(Findings {
        refusals,
        internal_networks: preview.internal_networks,
    })
}

/// The new backup repositories that have no secret. The leader names one only if nothing else is
/// wrong with its service.
async fn missing_repositories(client: &Client, draft: &Draft<'_>) -> Result<Vec<String>> {
    let mut names = BTreeSet::new();
    for service in &draft.stack.services {
        let deployed = draft.stored.services.get(&service.name);
        let former = deployed.and_then(|deployed| deployed.spec.labels.get(REPOSITORY));
        let wanted = service.spec.labels.get(REPOSITORY);
        if wanted != former {
            names.extend(wanted.map(|name| name.trim()));
        }
    }
    names.retain(|name| !draft.stack.secrets.iter().any(|own| own.name == *name));
    // A deployer cannot see every secret.
    if names.is_empty() || rights::limited_caller(client).await.is_some() {
        return Ok(Vec::new());
    }
    let mut refusals = Vec::new();
    for name in names {
        let path = format!("/secrets/{}", segment(name));
        match client.get(&path).json::<IgnoredAny>().await {
            Ok(_) => {}
            Err(error) if error.is_not_found() => refusals.push(format!(
                "secret {name}, which describes the backup repository, does not exist: run \
                 \"orchctl secret create {name} FILE\""
            )),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(refusals)
}

/// Begins a refusal with the key of its object in the files.
fn with_key(project: &Project, refusal: &Refusal) -> String {
    let key = if refusal.kind == Kind::Service {
        format!("services.{}", project.name_of(&refusal.name))
    } else {
        project.key_of(&format!("{}s", refusal.kind.noun()), &refusal.name)
    };
    format!("{key}: {}", refusal.message)
}

/// The networks that are internal now, or in the files. A service that has only those publishes no
/// port, so the specs depend on this before the leader can be asked.
pub async fn internal_networks(client: &Client, stack: &Stack) -> Result<Names> {
    let mut specs = stack.services.iter().map(|service| &service.spec);
    if specs.all(|spec| spec.endpoint_spec.ports.is_empty()) {
        return Ok(Names::new());
    }
    let mut networks: Vec<NetworkRequest> = client.get("/networks").json().await?;
    networks.retain(|network| network.scope == "swarm");
    for request in stack.networks.iter().filter_map(|it| it.request.clone()) {
        networks.push(serde_json::from_value(request)?);
    }
    networks.retain(|network| network.internal);
    Ok(networks.into_iter().map(|network| network.name).collect())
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

/// The ports that a service takes on every node, with each address that they are confined to.
fn ingress_ports(spec: &ServiceSpec) -> impl Iterator<Item = (String, Option<IpAddr>)> {
    let planned = ports::planned(spec).into_iter();
    planned.map(|port| (format!("{}/{}", port.port, port.protocol), port.address))
}
