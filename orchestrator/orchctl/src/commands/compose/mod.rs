//! `compose ...`: a Docker Compose project as a stack. [`crate::project`] translates it.

mod attached;
mod files;
mod host;
mod images;
mod run;
mod tool;
mod up;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::path::Path;

use anyhow::{Result, anyhow, ensure};
use jiff::Timestamp;
use orch_api_types::orch::{Artifact, CopyState, StackVolumes};
use orch_compose::Document;
use serde_json::{Value, json};

use super::stack::{self as stack_commands, files::Variables, started};
use super::{exec, fail_with, image, lookup, service_logs, warn};
use crate::args::{
    Compose, ComposeBuild, ComposeCommand, ComposeFiles, ComposeLogs, Exec, LogFlags, Process,
    ProjectFlags,
};
use crate::client::{self, Client, Endpoint, segment};
use crate::model::{Service, Task};
use crate::project::{ANONYMOUS, NO_NETWORK, ONE_OFF, Plan, Project, SERVICE, stack_key};
use crate::stack::{self, Stack, full_name};
use crate::{output, view};
use files::{Deployed, Files};
use images::{Images, Wishes};
use tool::Tool;

/// The manager that a command talks to.
pub struct Cluster {
    client: Client,
    endpoint: Endpoint,
}

pub async fn run(endpoint: Result<Endpoint, client::Error>, args: Compose) -> Result<()> {
    let flags = &args.project;
    if let ComposeCommand::Config { quiet, services } = &args.command {
        return config(flags, services, *quiet);
    }
    let endpoint = endpoint?;
    let cluster = &Cluster {
        client: Client::new(endpoint.clone())?,
        endpoint,
    };
    let project = || Tool::project_name(flags);
    match args.command {
        ComposeCommand::Up(up) => up::run(cluster, flags, &up, args.dry_run).await,
        ComposeCommand::Down { volumes, .. } => down(cluster, flags, volumes, args.dry_run).await,
        _ if args.dry_run => Err(anyhow!("--dry-run is for up and down only")),
        ComposeCommand::Ps {
            all,
            format,
            quiet,
            services,
        } => {
            let rows = replicas(cluster, &project()?, &services, all).await?;
            Ok(output::list(&view::REPLICAS.render(
                &rows,
                format.as_deref(),
                quiet,
            )?)?)
        }
        ComposeCommand::Logs(logs) => {
            let services = cluster
                .named(&project()?, &logs.services)
                .await?
                .into_values();
            follow_logs(
                cluster,
                &Vec::from_iter(services.map(|service| service.spec.name)),
                &logs,
            )
            .await
        }
        ComposeCommand::Exec {
            detach,
            index,
            privileged,
            process,
        } => {
            let exec = Exec {
                detach,
                privileged,
                ..exec_of(&project()?, index, process)
            };
            exec::run(&cluster.client, &exec).await
        }
        ComposeCommand::Run(args) => run::run(cluster, flags, &args).await,
        ComposeCommand::Restart { services } => restart(cluster, &project()?, &services).await,
        ComposeCommand::Build(args) => build(cluster, flags, &args).await,
        ComposeCommand::Config { .. } => Ok(()),
    }
}

impl Cluster {
    /// The deployed services of a project, by their names in it.
    async fn services(&self, project: &str) -> Result<BTreeMap<String, Service>> {
        let (prefix, mut services) = (full_name(project, ""), BTreeMap::new());
        for (name, service) in stack_commands::objects(&self.client, "/services", project).await? {
            let service: Service = client::from_value(service)?;
            let key = name.strip_prefix(&prefix).unwrap_or(&name).to_owned();
            services.insert(
                service.spec.labels.get(SERVICE).cloned().unwrap_or(key),
                service,
            );
        }
        Ok(services)
    }

    /// Those with these names; all, if none is named.
    async fn named(&self, project: &str, names: &[String]) -> Result<BTreeMap<String, Service>> {
        let mut services = self.services(project).await?;
        for name in names {
            ensure!(
                services.contains_key(name),
                "no such service: {name} is not deployed in project {project}"
            );
        }
        services.retain(|name, _| names.is_empty() || names.contains(name));
        Ok(services)
    }

    /// Changes the spec of a service.
    async fn change(&self, name: &str, change: impl FnOnce(&mut Value)) -> Result<()> {
        let path = format!("/services/{}", segment(name));
        let service: Value = self.client.get(&path).json().await?;
        let mut spec = service["Spec"].clone();
        change(&mut spec);
        let update = self
            .client
            .post(&format!("{path}/update"))
            .query("version", &service["Version"]["Index"].to_string());
        Ok(update.body(&spec)?.done().await?)
    }
}

/// Whether a node that is up has a complete copy.
fn is_available(artifact: &Artifact) -> bool {
    artifact
        .copies
        .iter()
        .any(|copy| copy.state == CopyState::Stored)
}

fn has_terminal(process: &Process) -> bool {
    !process.no_tty && io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Reads the stack file that a project has become.
fn read_stack(flags: &ProjectFlags, project: &Project, document: &Document) -> Result<Stack> {
    // Only for secrets and configs with `environment`: Compose has filled in all other variables.
    let directory = flags
        .project_directory
        .as_ref()
        .map(|directory| directory.join("compose.yaml"));
    let compose_file = Vec::from_iter(directory.or(flags.file.first().cloned()));
    let files = ComposeFiles {
        compose_file,
        env_file: flags.env_file.clone(),
        profile: Vec::new(),
    };
    let variables = std::cell::LazyCell::new(|| Variables::read(&files).ok());
    let source = stack::Project {
        name: &project.name,
        profiles: &[],
        variables: &|name| variables.as_ref()?.get(name),
        read: &|path: &Path| std::fs::read(path),
    };
    let mut stack = stack::read(document, &source).map_err(|fault| anyhow!(fault.words))?;
    // Whatever a stack would drop is an error here.
    fail_with(
        stack
            .warnings
            .iter()
            .map(|warning| warning.words.clone())
            .collect(),
    )?;
    let mut used = Vec::new();
    for task in stack
        .services
        .iter_mut()
        .map(|service| &mut service.spec.task_template)
    {
        if task.container_spec.labels.contains_key(NO_NETWORK) {
            task.networks.clear();
        }
        used.extend(task.networks.iter().map(|network| network.target.clone()));
    }
    stack
        .networks
        .retain(|network| used.contains(&network.name));
    Ok(stack)
}

fn config(flags: &ProjectFlags, services: &[String], quiet: bool) -> Result<()> {
    let project = Tool::find(flags)?.load(services)?;
    let selected = project.select(services, true)?;
    warn(&project.check(&selected)?);
    let directories = project.directories_of(&selected);
    let files = Files::read(&project, &directories, &Deployed::default(), &[])?;
    files.describe_data(&project, &directories, &[]);
    let document = project.stack(
        &selected,
        &Plan {
            directories: files.shipments,
            ..Plan::default()
        },
    )?;
    read_stack(flags, &project, &document)?;
    Ok(output::print(&if quiet {
        String::new()
    } else {
        document.to_yaml()
    })?)
}

async fn build(cluster: &Cluster, flags: &ProjectFlags, args: &ComposeBuild) -> Result<()> {
    let variables = args.build_arg.iter();
    let mut passed = Vec::from_iter(variables.map(|variable| format!("--build-arg={variable}")));
    passed.extend(args.no_cache.then(|| "--no-cache".to_owned()));
    passed.extend(args.pull.then(|| "--pull".to_owned()));
    let services = &args.services;
    let mut tool = Tool::find(flags)?;
    let project = tool.load(services)?;
    let mut selected = project.select(services, false)?;
    selected.retain(|name| project.services[name].is_built);
    let mut images = Images::new(
        cluster,
        Wishes {
            build: Some(&passed),
            ..Wishes::default()
        },
    )
    .await?;
    images
        .provide((&tool, &project), &selected, &BTreeMap::new())
        .await?;
    image::await_copies(&cluster.client, &images.pushed).await
}

async fn down(
    cluster: &Cluster,
    flags: &ProjectFlags,
    with_volumes: bool,
    dry_run: bool,
) -> Result<()> {
    let (client, name) = (&cluster.client, Tool::project_name(flags)?);
    let path = format!("/orch/stacks/{}/volumes", segment(&name));
    let services = cluster.services(&name).await?;
    let mut names = Vec::new();
    if with_volumes {
        let project = Tool::find(flags)?.load(&[])?;
        names.extend(
            project
                .volumes()
                .filter(|(_, is_external)| !is_external)
                .map(|(name, _)| name.to_owned()),
        );
        let found: StackVolumes = client.get(&path).json().await?;
        let anonymous = found
            .volumes
            .into_iter()
            .filter(|volume| volume.labels.contains_key(ANONYMOUS));
        names.extend(anonymous.map(|volume| volume.name));
    }
    if dry_run {
        let services = services
            .values()
            .map(|service| format!("Would remove service {}", service.spec.name));
        let mut lines = services.chain(
            names
                .iter()
                .map(|name| format!("Would remove volume {name}")),
        );
        return Ok(lines.try_for_each(|line| output::line(&line))?);
    }
    stack_commands::remove(client, &name, false).await?;
    if names.is_empty() {
        return Ok(());
    }
    let removed: StackVolumes = client
        .delete(&path)
        .query("names", &names.join(","))
        .json()
        .await?;
    for volume in removed.volumes {
        output::line(&format!(
            "Removed volume {} on {}",
            volume.name, volume.node
        ))?;
    }
    fail_with(Vec::from_iter(
        removed
            .errors
            .iter()
            .map(|error| format!("volumes may be left on {error}")),
    ))
}

/// The rows of `ps`: the latest task of each replica.
async fn replicas(
    cluster: &Cluster,
    project: &str,
    names: &[String],
    all: bool,
) -> Result<Vec<Vec<String>>> {
    let (nodes, mut rows) = (lookup::hostnames(&cluster.client).await?, Vec::new());
    for (name, service) in cluster.named(project, names).await? {
        let mut tasks = started::tasks(&cluster.client, json!({"service": [service.id]})).await?;
        let is_global =
            service.spec.mode.global.is_some() || service.spec.mode.global_job.is_some();
        let replica = |task: &Task| (task.slot, is_global.then(|| task.node_id.clone()));
        tasks.sort_by_key(|task| {
            (
                task.desired_state == "running",
                task.created_at.parse::<Timestamp>().ok(),
            )
        });
        let latest: BTreeMap<_, &Task> = tasks.iter().map(|task| (replica(task), task)).collect();
        for task in latest.into_values().filter(|task| all || !task.is_over()) {
            let node = nodes.get(&task.node_id).map_or("", String::as_str);
            rows.push(view::replica_row(
                (&name, &service),
                task,
                node,
                Timestamp::now(),
            ));
        }
    }
    Ok(rows)
}

/// Prints the logs of services, by their names in the cluster.
async fn follow_logs(cluster: &Cluster, services: &[String], args: &ComposeLogs) -> Result<()> {
    let flags = LogFlags {
        details: false,
        follow: args.follow,
        no_resolve: false,
        no_task_ids: true,
        no_trunc: false,
        raw: args.no_log_prefix,
        since: args.since.clone(),
        tail: args.tail.clone().unwrap_or_else(|| "all".to_owned()),
        timestamps: args.timestamps,
    };
    service_logs::run_all(&cluster.client, services, &flags).await
}

fn exec_of(project: &str, index: Option<u64>, mut process: Process) -> Exec {
    let replica = index.map(|index| format!(".{index}")).unwrap_or_default();
    process.words[0] = full_name(project, &stack_key(&process.words[0])) + &replica;
    Exec {
        detach: false,
        detach_keys: None,
        env_file: Vec::new(),
        interactive: true,
        privileged: false,
        tty: has_terminal(&process),
        env: process.env,
        user: process.user,
        workdir: process.workdir,
        words: process.words,
    }
}

async fn restart(cluster: &Cluster, project: &str, names: &[String]) -> Result<()> {
    let mut services = cluster.named(project, names).await?;
    services.retain(|_, service| !service.spec.labels.contains_key(ONE_OFF));
    for Service { id, spec, .. } in services.into_values() {
        output::line(&format!("Restarting service {}", spec.name))?;
        let force = spec.task_template.force_update + 1;
        let path = format!("/services/{}", segment(&id));
        let before = started::Before::of(
            &cluster.client,
            Some(&cluster.client.get(&path).json().await?),
        )
        .await?;
        cluster
            .change(&id, |spec| {
                spec["TaskTemplate"]["ForceUpdate"] = json!(force)
            })
            .await?;
        cluster
            .client
            .post_orch(&format!("{path}/start"))
            .done()
            .await?;
        started::wait(&cluster.client, &id, &before, false).await?;
    }
    Ok(())
}
