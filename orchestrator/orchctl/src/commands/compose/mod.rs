//! `compose ...`: a Docker Compose project as a stack. [`crate::project`] translates it.

mod cluster;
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

use anyhow::{Result, anyhow};

use super::{exec, warn};
use crate::args::{
    Compose, ComposeCommand, ComposeConfig, DeployedCommand, Exec, Process, ProjectFlags,
};
use crate::client::{self, Client, Endpoint};
use crate::flags::EnvEntry;
use crate::output;
use crate::project::Plan;
use cluster::Cluster;
use data::files::{Deployed, Files};
use data::{backup, restore};
use deploy::check::Problems;
use deploy::reading::read_valid_part;
use deploy::run::has_terminal;
use observe::{forward, image_list, inspect, logs, one_offs, wait};
use removal::down;
use target::Target;
use tool::Tool;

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

/// Replaces the service of an `exec` by the task in which it runs.
async fn aim_at_task(
    cluster: &Cluster,
    flags: &ProjectFlags,
    process: &mut Process,
    index: Option<u64>,
) -> Result<()> {
    let target = Target::find(flags, &[], false)?;
    target.assign(&mut process.env)?;
    let service = &process.words[0];
    lifecycle::warn_of_stale_files(cluster, flags, &target, Some(service)).await;
    process.words[0] = one_offs::task_for_exec(cluster, &target.project, service, index).await?;
    Ok(())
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
            let services = cluster.shown(&target(&args.services)?).await?;
            inspect::ps(cluster, services, &args).await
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
            aim_at_task(cluster, flags, &mut process, index).await?;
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
            let target = target(&services)?;
            lifecycle::restart(cluster, flags, &target, no_deps, timeout.timeout).await
        }
        DeployedCommand::Scale { no_deps, scales } => {
            let named = Vec::from_iter(scales.iter().map(|scale| scale.service.clone()));
            lifecycle::scale(cluster, flags, &target(&named)?, &scales, no_deps).await
        }
        DeployedCommand::Rm(args) => down::rm(cluster, &target(&args.services)?, &args).await,
    }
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
