//! `compose up`, and the preparation that it shares with `run`.
//!
//! Everything that can be wrong is found before a service, network or secret changes. Only images
//! and files are sent earlier, because the checks need them.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use jiff::Timestamp;
use orch_api_types::orch::StackVolumes;
use orch_content::Digest;

use super::files::{Deployed, Files};
use super::host::{self, Home, REPORT_TIMEOUT};
use super::images::{self, Images, Wishes};
use super::tool::Tool;
use super::{Cluster, attached, read_stack};
use crate::args::{ComposeUp, ProjectFlags, ResolveImage};
use crate::client::segment;
use crate::commands::stack::deploy::{self, Deployment, Options};
use crate::commands::{image, stack::remove_one, warn};
use crate::output;
use crate::project::{ONE_OFF, Plan, Project, stack_key};
use crate::stack::{Stack, full_name};

/// A project that has passed all checks.
pub struct Prepared {
    pub project: Project,
    pub stack: Stack,
    files: Files,
    /// The directories of the selected services.
    directories: BTreeSet<PathBuf>,
    home: Option<Home>,
    orphans: Vec<String>,
    /// The images and files that this command has sent.
    pushed: BTreeSet<Digest>,
}

pub async fn run(
    cluster: &Cluster,
    flags: &ProjectFlags,
    args: &ComposeUp,
    dry_run: bool,
) -> Result<()> {
    let (client, started) = (&cluster.client, Timestamp::now());
    let mut prepared = Prepared::new(cluster, flags, args, dry_run).await?;
    let name = prepared.project.name.clone();
    if dry_run {
        return prepared.describe(args);
    }
    Files::confirm(&args.sync)?;
    prepared.send(cluster).await?;
    for orphan in prepared.orphans.iter().filter(|_| args.remove_orphans) {
        remove_one(client, ("service", "/services"), orphan, orphan).await?;
    }
    let mut deployment = Deployment::begin(client, options(&name, args), &prepared.stack).await?;
    let services = Vec::from_iter(
        prepared
            .stack
            .services
            .iter()
            .map(|service| service.name.clone()),
    );
    deployment
        .deploy(std::mem::take(&mut prepared.stack.services))
        .await?;
    deployment.wait_for_starts().await?;
    if args.wait {
        deployment.wait_for_all().await?;
    }
    prepared.finish(cluster).await?;
    match args.detach || args.wait {
        true => Ok(()),
        false => attached::follow(cluster, &name, &services, started).await,
    }
}

/// How a project is deployed.
pub fn options<'a>(project: &'a str, args: &ComposeUp) -> Options<'a> {
    Options {
        stack: project,
        quiet: false,
        resolve_image: ResolveImage::Never,
        with_registry_auth: true,
        timeout: args
            .wait_timeout
            .map(|seconds| i64::from(seconds) * 1_000_000_000),
        like_compose: true,
        force: args.force_recreate,
    }
}

impl Prepared {
    pub async fn new(
        cluster: &Cluster,
        flags: &ProjectFlags,
        args: &ComposeUp,
        dry_run: bool,
    ) -> Result<Self> {
        let mut tool = Tool::find(flags)?;
        let project = tool.load(&args.services)?;
        let selected = project.select(&args.services, !args.no_deps)?;
        warn(&project.check(&selected)?);
        let deployed = deployed(cluster, &project).await?;
        let adopted =
            host::former_volumes(&cluster.client, &project.name, &deployed.services).await?;
        let directories = project.directories_of(&selected);
        let files = Files::read(&project, &directories, &deployed, &args.sync)?;
        let mut plan = Plan {
            directories: files.shipments.clone(),
            adopted,
            ..Plan::default()
        };
        // Finds the mistakes in the files before the long steps.
        read_stack(flags, &project, &project.stack(&selected, &plan)?)?;

        let wishes = Wishes {
            build: args.build.then_some(&[]),
            pull: args.pull,
            dry_run,
        };
        let mut images = Images::new(cluster, wishes).await?;
        let others = project.services.iter().filter_map(|(name, service)| {
            Some((
                name.clone(),
                images::deployed(deployed.services.get(name)?, &service.image)?,
            ))
        });
        plan.images
            .extend(others.filter(|(name, _)| !selected.contains(name)));
        plan.images.extend(
            images
                .provide((&tool, &project), &selected, &deployed.services)
                .await?,
        );
        let home = choose_home(cluster, &project, &mut plan).await?;
        let stack = read_stack(flags, &project, &project.stack(&selected, &plan)?)?;
        let orphans = orphans(&tool, &project, &deployed, args.remove_orphans)?;
        let prepared = Self {
            project,
            stack,
            files,
            directories,
            home,
            orphans,
            pushed: images.pushed,
        };
        prepared
            .check(cluster, args.remove_orphans && !prepared.orphans.is_empty())
            .await?;
        Ok(prepared)
    }

    /// Lets the manager check each spec. With `frees_ports`, conflicts of ports may yet go away.
    async fn check(&self, cluster: &Cluster, frees_ports: bool) -> Result<()> {
        deploy::check(&cluster.client, &self.project.name, &self.stack).await?;
        let mut published = BTreeSet::new();
        for service in &self.stack.services {
            let mut spec = service.spec.clone();
            for port in spec
                .endpoint_spec
                .ports
                .iter_mut()
                .filter(|port| port.published_port != 0)
            {
                let address = spec.labels.get(&format!(
                    "orch.endpoint.publish.{}/{}.address",
                    port.target_port, port.protocol
                ));
                if port.publish_mode != "host"
                    && !published.insert((
                        port.published_port,
                        port.protocol.clone(),
                        address.cloned(),
                    ))
                {
                    bail!(
                        "service {}: port {}/{} is published twice",
                        spec.name,
                        port.published_port,
                        port.protocol
                    );
                }
                port.published_port = if frees_ports { 0 } else { port.published_port };
            }
            let task = &mut spec.task_template;
            task.networks.retain(|network| network.target == "host");
            (task.container_spec.secrets, task.container_spec.configs) = (Vec::new(), Vec::new());
            let checked = cluster
                .client
                .post_orch("/services/check")
                .body(&spec)?
                .done()
                .await;
            checked.with_context(|| format!("service {}", service.name))?;
        }
        Ok(())
    }

    fn describe(&self, args: &ComposeUp) -> Result<()> {
        for orphan in self.orphans.iter().filter(|_| args.remove_orphans) {
            output::line(&format!("Would remove service {orphan}"))?;
        }
        for service in &self.stack.services {
            output::line(&format!("Would deploy service {}", service.name))?;
        }
        self.files
            .describe_data(&self.project, &self.directories, &[]);
        Ok(())
    }

    /// Sends the files, makes room for the networks, and records the home node.
    pub async fn send(&mut self, cluster: &Cluster) -> Result<()> {
        self.pushed
            .extend(self.files.push(&cluster.client, &self.directories).await?);
        host::remove_former_networks(&cluster.client, &self.project.name).await?;
        match &self.home {
            Some(home) => home.remember(&cluster.client).await,
            None => Ok(()),
        }
    }

    async fn finish(&self, cluster: &Cluster) -> Result<()> {
        image::await_copies(&cluster.client, &self.pushed).await?;
        if self
            .files
            .shipments
            .values()
            .any(|shipment| shipment.is_data)
        {
            let found = volumes(cluster, &self.project).await?;
            self.files
                .describe_data(&self.project, &self.directories, &found.volumes);
        }
        Ok(())
    }
}

async fn volumes(cluster: &Cluster, project: &Project) -> Result<StackVolumes> {
    let directories = project.directories.keys().map(|key| project.volume_of(key));
    let names = Vec::from_iter(
        project
            .volumes()
            .map(|(name, _)| name.to_owned())
            .chain(directories),
    );
    if names.is_empty() {
        return Ok(StackVolumes::default());
    }
    let call = cluster
        .client
        .get_orch(&format!("/stacks/{}/volumes", segment(&project.name)));
    Ok(call.query("names", &names.join(",")).json().await?)
}

/// The project's services and volumes. Waits until the scheduler knows the volumes that no deployed
/// service uses yet: it would otherwise start their tasks on any node, without the data.
async fn deployed(cluster: &Cluster, project: &Project) -> Result<Deployed> {
    let services = cluster.services(&project.name).await?.into_iter();
    let services = services.filter(|(_, service)| !service.spec.labels.contains_key(ONE_OFF));
    let mut deployed = Deployed {
        services: services
            .map(|(name, service)| (name, service.spec))
            .collect(),
        volumes: Vec::new(),
    };
    let mounts = deployed
        .services
        .values()
        .flat_map(|spec| &spec.task_template.container_spec.mounts);
    let in_use: BTreeSet<String> = mounts.map(|mount| mount.source.clone()).collect();
    let deadline = Instant::now() + REPORT_TIMEOUT;
    loop {
        deployed.volumes = volumes(cluster, project).await?.volumes;
        let mut declared = deployed
            .volumes
            .iter()
            .filter(|volume| project.volumes().any(|(name, _)| name == volume.name));
        match declared.find(|volume| {
            !volume.reported
                && !in_use.contains(&volume.name)
                && !volume.labels.contains_key(crate::stack::NAMESPACE)
        }) {
            Some(volume) if Instant::now() > deadline => bail!(
                "node {} has not reported its volume {} yet: try again",
                volume.node,
                volume.name
            ),
            Some(_) => tokio::time::sleep(Duration::from_millis(500)).await,
            None => break,
        }
    }
    let is_missing = |name: &str| !deployed.volumes.iter().any(|volume| volume.name == name);
    if let Some((name, _)) = project
        .volumes()
        .find(|(name, is_external)| *is_external && is_missing(name))
    {
        bail!("external volume \"{name}\" not found on any node");
    }
    Ok(deployed)
}

async fn choose_home(
    cluster: &Cluster,
    project: &Project,
    plan: &mut Plan,
) -> Result<Option<Home>> {
    let bound = Vec::from_iter(project.bound_to_host(plan).into_iter().cloned()).join(", ");
    if bound.is_empty() {
        return Ok(None);
    }
    let home = Home::choose(&cluster.client, &project.name, !plan.adopted.is_empty()).await?;
    let node = &home.node.description.hostname;
    output::diagnostic(&format!(
        "Kept on node {node}, for its host paths or its volumes from Compose: {bound}"
    ));
    plan.home = Some(home.node.id.clone());
    Ok(Some(home))
}

/// The deployed services that the files do not define.
fn orphans(
    tool: &Tool,
    project: &Project,
    deployed: &Deployed,
    are_removed: bool,
) -> Result<Vec<String>> {
    let mut orphans = Vec::from_iter(
        deployed
            .services
            .keys()
            .filter(|name| !project.services.contains_key(*name)),
    );
    if !orphans.is_empty() {
        let defined = tool.all_services()?;
        orphans.retain(|name| !defined.contains(name));
    }
    let orphans = Vec::from_iter(
        orphans
            .into_iter()
            .map(|name| full_name(&project.name, &stack_key(name))),
    );
    if !orphans.is_empty() && !are_removed {
        output::diagnostic(&format!(
            "Found orphan services ({}) for this project: remove them with --remove-orphans",
            orphans.join(", ")
        ));
    }
    Ok(orphans)
}
