//! `compose ...`

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use crate::flags::EnvEntry;

/// `compose`
#[derive(Debug, Args)]
pub struct Compose {
    /// The project.
    #[command(flatten)]
    pub project: ProjectFlags,
    /// Show what up or down would do, without changing anything
    #[arg(long, global = true)]
    pub dry_run: bool,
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
    /// Remove the project's services, networks, secrets and configs
    Down {
        /// Also remove its named and anonymous volumes from all nodes; data directories stay
        #[arg(short, long)]
        volumes: bool,
        /// Accepted for compatibility: all services of the project are removed
        #[arg(long)]
        remove_orphans: bool,
    },
    /// List the project's tasks
    Ps {
        /// Also show replicas that have stopped
        #[arg(short, long)]
        all: bool,
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Only display task IDs
        #[arg(short, long)]
        quiet: bool,
        /// Services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// View output from the project's tasks
    Logs(ComposeLogs),
    /// Execute a command in a running task
    Exec {
        /// Detached mode: run the command in the background
        #[arg(short, long)]
        detach: bool,
        /// The replica, if the service has several
        #[arg(long, value_name = "NUMBER")]
        index: Option<u64>,
        /// Give extended privileges to the command
        #[arg(long)]
        privileged: bool,
        /// The command.
        #[command(flatten)]
        process: Process,
    },
    /// Run a one-off command on a service
    Run(ComposeRun),
    /// Replace the tasks of services, one at a time
    Restart {
        /// Services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Build images and push them to the cluster
    Build(ComposeBuild),
    /// Print the stack that the project becomes, and its warnings
    Config {
        /// Only validate the project
        #[arg(short, long)]
        quiet: bool,
        /// Services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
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

/// `compose up`
#[derive(Debug, Default, Args)]
pub struct ComposeUp {
    /// Detached mode: do not follow the logs
    #[arg(short, long)]
    pub detach: bool,
    /// Build images before starting
    #[arg(long)]
    pub build: bool,
    /// Replace tasks even if their configuration and image have not changed
    #[arg(long)]
    pub force_recreate: bool,
    /// Do not start the services that the named ones depend on
    #[arg(long)]
    pub no_deps: bool,
    /// When to pull images [default: each service's pull_policy]
    #[arg(long, value_enum)]
    pub pull: Option<Pull>,
    /// Remove services that are not defined in the Compose file
    #[arg(long)]
    pub remove_orphans: bool,
    /// List the files of a local directory, then copy them over its data on the cluster
    #[arg(long, value_name = "PATH")]
    pub sync: Vec<PathBuf>,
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

/// `compose build`
#[derive(Debug, Args)]
pub struct ComposeBuild {
    /// Set build-time variables
    #[arg(long, value_name = "KEY=VALUE")]
    pub build_arg: Vec<String>,
    /// Do not use the build cache
    #[arg(long)]
    pub no_cache: bool,
    /// Always attempt to pull newer base images
    #[arg(long)]
    pub pull: bool,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// `compose logs`
#[derive(Debug, Default, Args)]
pub struct ComposeLogs {
    /// Follow log output
    #[arg(short, long)]
    pub follow: bool,
    /// Do not print the task's name before each line
    #[arg(long)]
    pub no_log_prefix: bool,
    /// Show logs since timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m")
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Number of lines to show from the end of each task's log [default: all]
    #[arg(short = 'n', long, value_name = "LINES")]
    pub tail: Option<String>,
    /// Show timestamps
    #[arg(short, long)]
    pub timestamps: bool,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// `compose run`
#[derive(Debug, Args)]
pub struct ComposeRun {
    /// Build images before starting
    #[arg(long)]
    pub build: bool,
    /// Override the entry point of the image
    #[arg(long, value_name = "COMMAND")]
    pub entrypoint: Option<String>,
    /// Do not start the services that this one depends on
    #[arg(long)]
    pub no_deps: bool,
    /// Remove the one-off service when its command exits
    #[arg(long)]
    pub rm: bool,
    /// The command.
    #[command(flatten)]
    pub process: Process,
}

/// A command in a service, for `compose exec` and `compose run`.
#[derive(Debug, Args)]
pub struct Process {
    /// Set environment variables
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub env: Vec<EnvEntry>,
    /// Accepted for compatibility: standard input is always passed on
    #[arg(short, long, hide = true)]
    pub interactive: bool,
    /// Accepted for compatibility: a terminal gets a pseudo-TTY by default
    #[arg(short, long, hide = true)]
    pub tty: bool,
    /// Do not allocate a pseudo-TTY
    #[arg(short = 'T', long, alias = "no-TTY")]
    pub no_tty: bool,
    /// Username or UID (format: "<name|uid>[:<group|gid>]")
    #[arg(short, long, value_name = "USER")]
    pub user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// The service, then the command and its arguments
    #[arg(required = true, trailing_var_arg = true, value_names = ["SERVICE", "COMMAND"], num_args = 1..)]
    pub words: Vec<String>,
}
