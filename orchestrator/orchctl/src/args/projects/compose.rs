//! `compose ...`

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use orch_project::branch::{DataSource, Egress};

use super::compose_deployed::{DeployedCommand, Process, Scale, StopTimeout};
use super::compose_local::{ComposeBuild, ComposeConfig, ComposePull, ComposePush};
use crate::args::networking::forward::ComposeForward;
use crate::flags::PortSpec;

/// `compose`
#[derive(Debug, Args)]
pub struct Compose {
    /// The project.
    #[command(flatten)]
    pub project: ProjectFlags,
    /// Show what up or down would do, without changing anything
    #[arg(long, global = true)]
    pub dry_run: bool,
    /// Accepted for compatibility: output has no control characters unless it goes to a terminal
    #[arg(long, global = true, hide = true, value_name = "WHEN")]
    pub ansi: Option<String>,
    /// Accepted for compatibility: progress is plain unless it goes to a terminal
    #[arg(long, global = true, hide = true, value_name = "TYPE")]
    pub progress: Option<String>,
    /// Accepted for compatibility: tasks have the cluster's names, with or without it
    #[arg(long, global = true, hide = true)]
    pub compatibility: bool,
    /// The verb.
    #[command(subcommand)]
    pub command: ComposeCommand,
}

/// The flags that select a project. They are passed on to Docker Compose.
#[derive(Debug, Clone, Default, Args)]
pub struct ProjectFlags {
    /// Compose configuration files
    #[arg(short, long, value_name = "FILE")]
    pub file: Vec<PathBuf>,
    /// Project name
    #[arg(short, long, value_name = "NAME")]
    pub project_name: Option<String>,
    /// Specify an alternate working directory
    #[arg(long, value_name = "DIR")]
    pub project_directory: Option<PathBuf>,
    /// Specify a profile to enable
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
    /// Specify an alternate environment file
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
}

/// The verbs of `compose`.
#[derive(Debug, Subcommand)]
pub enum ComposeCommand {
    /// Build, create and start the project's services on the cluster
    Up(ComposeUp),
    /// Build and create the project's services, without starting them
    Create(ComposeCreate),
    /// Remove the project's services, networks, secrets and configs
    Down(ComposeDown),
    /// Run a one-off command on a service
    Run(ComposeRun),
    /// Build images and push them to the cluster
    Build(ComposeBuild),
    /// Pull images, which the next up deploys
    Pull(ComposePull),
    /// Push built images to their registries
    Push(ComposePush),
    /// Check the project for a cluster, and print it as one Compose file
    Config(ComposeConfig),
    /// Forward the TCP ports in the project's files from this machine to its services
    Forward(ComposeForward),
    /// List the projects on the cluster
    Ls {
        /// Also show projects without a running task
        #[arg(short, long)]
        all: bool,
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Only display names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Show the versions of Docker Compose and orchctl
    Version {
        /// Only show Docker Compose's version number
        #[arg(long)]
        short: bool,
    },
    /// A command that needs only the project's name.
    #[command(flatten)]
    Deployed(DeployedCommand),
}

/// `--pull`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Pull {
    /// Pull every image that is not built or pushed
    Always,
    /// Pull only images that are missing
    Missing,
    /// Fail if an image is missing
    Never,
}

/// The flags that `up` and `run` share.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct StartFlags {
    /// Build images before starting
    #[arg(long)]
    pub build: bool,
    /// Do not start the services that the named ones depend on
    #[arg(long)]
    pub no_deps: bool,
    /// When to pull images [default: each service's pull_policy]
    #[arg(long, value_enum)]
    pub pull: Option<Pull>,
    /// Accepted for compatibility: a pull prints few lines
    #[arg(long, hide = true)]
    pub quiet_pull: bool,
}

/// `compose up`
#[derive(Debug, Default, Args)]
pub struct ComposeUp {
    /// Detached mode: do not follow the logs
    #[arg(short, long)]
    pub detach: bool,
    /// Images and dependencies.
    #[command(flatten)]
    pub start: StartFlags,
    /// Backups and automatic recovery.
    #[command(flatten)]
    pub protection: Box<ProtectionFlags>,
    /// Build no image, and keep the deployed ones
    #[arg(long, conflicts_with = "build")]
    pub no_build: bool,
    /// Stop all services when a task exits, and return its exit code
    #[arg(long, conflicts_with_all = ["detach", "wait"])]
    pub abort_on_container_exit: bool,
    /// Stop all services when a task fails, and return its exit code
    #[arg(long, conflicts_with_all = ["detach", "wait", "abort_on_container_exit"])]
    pub abort_on_container_failure: bool,
    /// Also show the logs of the services that the named ones depend on
    #[arg(long, conflicts_with_all = ["detach", "wait"])]
    pub attach_dependencies: bool,
    /// Leave new and changed services stopped, as create does
    #[arg(
        long,
        conflicts_with_all = [
            "wait", "abort_on_container_exit", "abort_on_container_failure", "exit_code_from"
        ]
    )]
    pub no_start: bool,
    /// Keep the deployed services as they are, except for the number of their replicas
    #[arg(long, conflicts_with_all = ["force_recreate", "renew_anon_volumes", "sync"])]
    pub no_recreate: bool,
    /// Return the exit code of this service; implies --abort-on-container-exit
    #[arg(long, value_name = "SERVICE", conflicts_with_all = ["detach", "wait"])]
    pub exit_code_from: Option<String>,
    /// Start with empty anonymous volumes; the old ones stay until down -v
    #[arg(short = 'V', long)]
    pub renew_anon_volumes: bool,
    /// Override the number of a service's replicas
    #[arg(long, value_name = "SERVICE=REPLICAS")]
    pub scale: Vec<Scale>,
    /// How long to wait when the attached command stops the services.
    #[command(flatten)]
    pub timeout: StopTimeout,
    /// Accepted for compatibility: logs have no colors
    #[arg(long, hide = true)]
    pub no_color: bool,
    /// For `run`: further mounts of the first service.
    #[arg(skip)]
    pub volumes: Vec<String>,
    /// For `run`: whether those of them inside the working directory count as relative paths.
    #[arg(skip)]
    pub copies_absolute_paths: bool,
    /// Replace tasks even if their configuration and image have not changed
    #[arg(long)]
    pub force_recreate: bool,
    /// Remove services that are not defined in the Compose file
    #[arg(long)]
    pub remove_orphans: bool,
    /// Copy a local file or directory over its data on the cluster, once
    #[arg(long, value_name = "PATH")]
    pub sync: Vec<PathBuf>,
    /// Sleep after this time without connections, or "off"; stays until "file" is given
    #[arg(long, value_name = "DURATION", value_parser = sleep_after)]
    pub sleep_after: Option<String>,
    /// Publish on automatic ports, or not at all; stays until "file" is given
    #[arg(long, value_name = "MODE", value_parser = ["auto", "none", "file"])]
    pub ports: Option<String>,
    /// Fill new volumes with the data of a stack, with its last backup (@backup) or with a named
    /// one; stays until "off" is given
    #[arg(long, value_name = "STACK[@NAME]", value_parser = data_from)]
    pub data_from: Option<DataFrom>,
    /// Whether a project with copied data may connect outside of itself; stays [default: closed]
    #[arg(long, value_name = "open|closed")]
    pub egress: Option<Egress>,
    /// Take a port from another program without asking
    #[arg(short, long)]
    pub yes: bool,
    /// Wait for services to be running or healthy; implies detached mode
    #[arg(long)]
    pub wait: bool,
    /// Maximum time to wait for services and their dependencies
    #[arg(long, value_name = "SECONDS")]
    pub wait_timeout: Option<u32>,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// `compose create`
#[derive(Debug, Args)]
pub struct ComposeCreate {
    /// Build images first
    #[arg(long)]
    pub build: bool,
    /// Build no image, and keep the deployed ones
    #[arg(long, conflicts_with = "build")]
    pub no_build: bool,
    /// When to pull images [default: each service's pull_policy]
    #[arg(long, value_enum)]
    pub pull: Option<Pull>,
    /// Accepted for compatibility: a pull prints few lines
    #[arg(long, hide = true)]
    pub quiet_pull: bool,
    /// Keep the deployed services as they are, except for the number of their replicas
    #[arg(long, conflicts_with = "force_recreate")]
    pub no_recreate: bool,
    /// Stop services even if their configuration and image have not changed
    #[arg(long)]
    pub force_recreate: bool,
    /// Remove services that are not defined in the Compose file
    #[arg(long)]
    pub remove_orphans: bool,
    /// Override the number of a service's replicas
    #[arg(long, value_name = "SERVICE=REPLICAS")]
    pub scale: Vec<Scale>,
    /// Take a port from another program without asking
    #[arg(short, long)]
    pub yes: bool,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

impl From<ComposeCreate> for ComposeUp {
    fn from(args: ComposeCreate) -> Self {
        Self {
            detach: true,
            no_start: true,
            start: StartFlags {
                build: args.build,
                no_deps: false,
                pull: args.pull,
                quiet_pull: args.quiet_pull,
            },
            no_build: args.no_build,
            no_recreate: args.no_recreate,
            force_recreate: args.force_recreate,
            remove_orphans: args.remove_orphans,
            scale: args.scale,
            yes: args.yes,
            services: args.services,
            ..Self::default()
        }
    }
}

/// A name as Docker allows it for a container.
fn container_name(text: &str) -> Result<String, &'static str> {
    let is_valid = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && (2..=255).contains(&text.len())
        && text
            .chars()
            .all(|next| next.is_ascii_alphanumeric() || "_.-".contains(next));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected 2 to 255 letters, digits and \"_.-\", beginning with a letter or a digit")
}

/// The value of `--data-from`.
#[derive(Debug, Clone)]
pub enum DataFrom {
    /// The project keeps its data, and is no longer a branch.
    Off,
    /// The project is a branch of this stack.
    Source(DataSource),
}

fn data_from(text: &str) -> Result<DataFrom, &'static str> {
    if text == "off" {
        return Ok(DataFrom::Off);
    }
    text.parse().map(DataFrom::Source)
}

/// The manager checks the range. Its label has no unit for days.
fn sleep_after(text: &str) -> Result<String, &'static str> {
    if ["off", "file"].contains(&text) || orch_units::parse_duration(text).is_some() {
        return Ok(text.to_owned());
    }
    orch_units::parse_long_duration(text)
        .map(|time| format!("{}s", time.as_secs()))
        .ok_or("expected a duration such as 20m, \"off\" or \"file\"")
}

/// `compose down`
#[derive(Debug, Args)]
pub struct ComposeDown {
    /// Remove all that the project has made, also its data directories, images and history
    #[arg(long, conflicts_with = "services")]
    pub all: bool,
    /// With --all, do not prompt for confirmation
    #[arg(short, long, requires = "all")]
    pub yes: bool,
    /// Also remove its named and anonymous volumes from all nodes; data directories stay
    #[arg(short, long)]
    pub volumes: bool,
    /// Also remove the services that the files do not define
    #[arg(long)]
    pub remove_orphans: bool,
    /// Also remove the project's pushed images from the cluster
    #[arg(long, value_enum, value_name = "TYPE")]
    pub rmi: Option<RemovedImages>,
    /// How long to wait.
    #[command(flatten)]
    pub timeout: StopTimeout,
    /// Remove only these services, and with -v only their anonymous volumes
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// `--rmi`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RemovedImages {
    /// The images of all its services
    All,
    /// The images of services without the key image
    Local,
}

/// `compose run`
#[derive(Debug, Args)]
pub struct ComposeRun {
    /// Images and dependencies.
    #[command(flatten)]
    pub start: StartFlags,
    /// Run in the background, and print the name of the one-off service
    #[arg(short, long)]
    pub detach: bool,
    /// Publish a port
    #[arg(short, long, value_name = "PORT")]
    pub publish: Vec<PortSpec>,
    /// Publish the service's ports
    #[arg(short = 'P', long, conflicts_with = "publish")]
    pub service_ports: bool,
    /// Mount a volume, a directory or a path of the node
    #[arg(short, long, alias = "volumes", value_name = "[SOURCE:]TARGET[:ro]")]
    pub volume: Vec<String>,
    /// Give the task a name for exec, logs, cp and inspect
    #[arg(long, value_parser = container_name)]
    pub name: Option<String>,
    /// Override the entry point of the image
    #[arg(long, value_name = "COMMAND")]
    pub entrypoint: Option<String>,
    /// Set the variables of a file
    #[arg(long, value_name = "FILE")]
    pub env_from_file: Vec<PathBuf>,
    /// Remove the one-off service when its command exits
    #[arg(long)]
    pub rm: bool,
    /// Take a port from another program without asking
    #[arg(short, long)]
    pub yes: bool,
    /// The command.
    #[command(flatten)]
    pub process: Process,
}

/// The flags of `compose up` that override `x-orch.backup` and `x-orch.recover`.
#[derive(Debug, Default, Args)]
pub struct ProtectionFlags {
    /// Back up all data on this schedule, or "off"; stays until "file" is given
    #[arg(long, value_name = "SCHEDULE")]
    pub backup: Option<String>,
    /// Secret that describes the backup repository
    #[arg(long, value_name = "SECRET")]
    pub backup_to: Option<String>,
    /// Backups to keep, such as hourly=24,daily=7 [default: all]
    #[arg(long, value_name = "RULES")]
    pub backup_keep: Option<String>,
    /// Read the newest backups back on this schedule, such as @weekly, or "off"
    #[arg(long, value_name = "SCHEDULE")]
    pub backup_verify: Option<String>,
    /// Restore a lost node's data automatically if that loses at most this much, or "off"
    #[arg(long, value_name = "DURATION")]
    pub recover_max_loss: Option<String>,
    /// Time to wait for a lost node before an automatic recovery
    #[arg(long, value_name = "DURATION")]
    pub recover_after: Option<String>,
}
