//! `compose ...`: a Docker Compose project as a stack. [`crate::project`] translates it.

mod data;
mod deploy;
mod deployed;
pub mod history;
mod images;
mod lifecycle;
mod observe;
pub(super) mod plans;
pub mod removal;
mod replicas;
pub(super) mod stored;
mod target;
mod tool;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};

use anyhow::{Result, anyhow, ensure};

use orch_api_types::orch::{Artifact, CopyState};
use orch_common::labels::namespace::NETWORK;
use orch_stack_file::Document;

use super::stack as stack_commands;
use super::{exec, fail_with, warn};
use crate::args::{
    Compose, ComposeCommand, ComposeConfig, DeployedCommand, Exec, Process, ProjectFlags,
};
use crate::client::{self, Client, Endpoint};
use crate::flags::EnvEntry;
use crate::model::Service;
use crate::output;
use crate::project::{NO_NETWORK, Plan, Project, SERVICE};
use crate::stack::{self, Stack, full_name};
use data::files::{Deployed, Files};
use data::{backup, restore};
use deploy::check::Problems;
use observe::{forward, image_list, inspect, logs, one_offs, wait};
pub(super) use plans::Interrupted;
use removal::down;
use target::Target;
use tool::Tool;

/// The manager that a command talks to.
pub struct Cluster {
    client: Client,
}

pub async fn run(endpoint: Result<Endpoint, client::Error>, args: Compose) -> Result<()> {
    let flags = &args.project;
    let connect = || {
        anyhow::Ok(Cluster {
            client: Client::new(endpoint?)?,
        })
    };
    match args.command {
        ComposeCommand::Config(args) => config(flags, &args),
        ComposeCommand::Version { short } => inspect::version(flags, short),
        ComposeCommand::Up(mut up) => {
            up.detach |= up.no_start;
            Box::pin(deploy::up::run(&connect()?, flags, &up, args.dry_run)).await
        }
        ComposeCommand::Down(down) => down::down(&connect()?, flags, &down, args.dry_run).await,
        _ if args.dry_run => Err(anyhow!("--dry-run is for up and down only")),
        ComposeCommand::Create(args) => {
            Box::pin(deploy::up::run(&connect()?, flags, &args.into(), false)).await
        }
        ComposeCommand::Run(args) => Box::pin(deploy::run::run(&connect()?, flags, &args)).await,
        ComposeCommand::Build(args) => deploy::build::build(&connect()?, flags, &args).await,
        ComposeCommand::Pull(args) => deploy::build::pull(&connect()?, flags, &args).await,
        ComposeCommand::Push(args) => deploy::build::push(&connect()?, flags, &args).await,
        ComposeCommand::Forward(args) => forward::run(&connect()?, flags, &args).await,
        ComposeCommand::Ls { all, format, quiet } => {
            inspect::ls(&connect()?, all, format.as_deref(), quiet).await
        }
        ComposeCommand::Deployed(command) => {
            Box::pin(on_deployed(&connect()?, flags, command)).await
        }
    }
}

/// Runs a command that also works without the project's files.
async fn on_deployed(
    cluster: &Cluster,
    flags: &ProjectFlags,
    command: DeployedCommand,
) -> Result<()> {
    let target = |named: &[String]| Target::find(flags, named, false);
    let project = || target(&[]).map(|target| target.project);
    match command {
        DeployedCommand::Ps(args) => {
            inspect::ps(
                cluster,
                cluster.shown(&target(&args.services)?).await?,
                &args,
            )
            .await
        }
        DeployedCommand::Images(args) => {
            let services = cluster.shown(&target(&args.services)?).await?;
            image_list::run(cluster, services, &args).await
        }
        DeployedCommand::Wait(args) => wait::run(cluster, flags, &args).await,
        DeployedCommand::Logs(args) => logs::run(cluster, &target(&args.services)?, &args).await,
        DeployedCommand::Exec {
            detach,
            index,
            privileged,
            mut process,
        } => {
            let target = target(&[])?;
            target.assign(&mut process.env)?;
            lifecycle::warn_of_stale_files(cluster, flags, &target, Some(&process.words[0])).await;
            let task = one_offs::task_for_exec(cluster, &target.project, &process.words[0], index);
            process.words[0] = task.await?;
            let exec = Exec {
                detach,
                privileged,
                ..exec_of(process)
            };
            exec::run(&cluster.client, &exec).await
        }
        DeployedCommand::History(args) => history::list(&cluster.client, &project()?, &args).await,
        DeployedCommand::Rollback(args) => {
            history::rollback(&cluster.client, &project()?, &args).await
        }
        DeployedCommand::Backup(args) => backup::run(&cluster.client, &project()?, &args).await,
        DeployedCommand::Restore(args) => restore::run(&cluster.client, &project()?, &args).await,
        DeployedCommand::Cp { index, cp } => inspect::cp(cluster, &project()?, index, &cp).await,
        DeployedCommand::Port(args) => inspect::port(cluster, &project()?, &args).await,
        DeployedCommand::Top { services } => {
            inspect::top(cluster, cluster.shown(&target(&services)?).await?).await
        }
        DeployedCommand::Stop { timeout, services } => {
            lifecycle::stop(cluster, &target(&services)?, timeout.timeout).await
        }
        DeployedCommand::Start { services } => {
            lifecycle::start(cluster, flags, &target(&services)?).await
        }
        DeployedCommand::Kill { signal, services } => {
            let target = target(&services)?;
            lifecycle::warn_of_stale_files(cluster, flags, &target, None).await;
            lifecycle::kill(cluster, &target, &signal).await
        }
        DeployedCommand::Restart {
            timeout,
            no_deps,
            services,
        } => {
            lifecycle::restart(
                cluster,
                flags,
                &target(&services)?,
                no_deps,
                timeout.timeout,
            )
            .await
        }
        DeployedCommand::Scale { no_deps, scales } => {
            let named = Vec::from_iter(scales.iter().map(|scale| scale.service.clone()));
            lifecycle::scale(cluster, flags, &target(&named)?, &scales, no_deps).await
        }
        DeployedCommand::Rm(args) => down::rm(cluster, &target(&args.services)?, &args).await,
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

    /// Those that a command only shows. That includes orphans, and needs no right to the record.
    async fn shown(&self, target: &Target) -> Result<BTreeMap<String, Service>> {
        let (mut services, named) = (
            self.services(&target.project).await?,
            &target.selection.named,
        );
        target.check_names(|key| services.contains_key(key))?;
        services.retain(|key, _| named.is_empty() || named.contains(key));
        Ok(services)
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
fn read_stack(project: &Project, document: &Document) -> Result<Stack> {
    let source = stack::Project {
        name: &project.name,
        profiles: &[],
        // Compose has resolved all that are set.
        variables: &|_| None,
        read: &crate::input::read_small_file,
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
    let files = stack.secrets.iter_mut().chain(&mut stack.configs);
    files.for_each(deploy::secrets::allow_empty);
    let mut used = Vec::new();
    for task in stack
        .services
        .iter_mut()
        .map(|service| &mut service.spec.task_template)
    {
        let labels = &task.container_spec.labels;
        if labels.contains_key(NO_NETWORK) || labels.contains_key(NETWORK) {
            task.networks.clear();
        }
        used.extend(task.networks.iter().map(|network| network.target.clone()));
    }
    stack
        .networks
        .retain(|network| used.contains(&network.name));
    Ok(stack)
}

/// The stack of the `selected` services. If it has `problems`, only as much of it as is valid.
fn read_valid_part(
    project: &Project,
    plan: &Plan,
    selected: &BTreeSet<String>,
    problems: &mut Problems,
) -> Option<Stack> {
    let read = |project: &Project, names: &BTreeSet<String>| {
        read_stack(project, &project.stack(names, plan)?)
    };
    problems.note(read(project, selected)).or_else(|| {
        let (mut project, mut valid) = (project.clone(), selected.clone());
        problems
            .extend(project.salvage(&mut valid, &|project, names| read(project, names).map(drop)));
        valid
            .first()
            .and_then(|_| problems.note(read(&project, &valid)))
    })
}

fn config(flags: &ProjectFlags, args: &ComposeConfig) -> Result<()> {
    let mut tool = Tool::find(flags)?;
    if args.no_interpolate || args.only_volumes {
        return print_merged(&tool, args);
    }
    let mut project = tool.load(&args.services)?;
    let selected = project.select(&args.services, true)?;
    if args.only_services {
        return Ok(selected.iter().try_for_each(|name| output::line(name))?);
    }
    let mut problems = Problems::default();
    problems.note(data::files::nest(&mut project, &Deployed::default()));
    warn(&problems.note(project.check(&selected)).unwrap_or_default());
    let directories = project.directories_of(&selected);
    let files = Files::preview(&project, &directories)?;
    problems.extend(&files.problems);
    let plan = Plan {
        directories: files.shipments.clone(),
        ..Plan::default()
    };
    tool.fill_files(&mut project)?;
    read_valid_part(&project, &plan, &selected, &mut problems);
    problems.finish(Ok(()))?;
    files.describe_data(&project, &[]);
    print_merged(&tool, args)
}

fn print_merged(tool: &Tool, args: &ComposeConfig) -> Result<()> {
    if args.quiet && !args.no_interpolate {
        return Ok(());
    }
    let mut words = vec!["--format", &args.format];
    words.extend(args.quiet.then_some("--quiet"));
    words.extend(args.no_interpolate.then_some("--no-interpolate"));
    words.extend(args.only_services.then_some("--services"));
    words.extend(args.only_volumes.then_some("--volumes"));
    words.push("--");
    words.extend(args.services.iter().map(String::as_str));
    Ok(output::print(&tool.merged(&words)?)?)
}

fn exec_of(process: Process) -> Exec {
    Exec {
        detach: false,
        detach_keys: None,
        env_file: Vec::new(),
        interactive: true,
        privileged: false,
        tty: has_terminal(&process),
        env: process.env.into_iter().map(Some).map(EnvEntry).collect(),
        user: process.user,
        workdir: process.workdir,
        words: process.words,
    }
}
