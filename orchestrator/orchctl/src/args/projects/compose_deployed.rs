//! The verbs of `compose` that work on a deployed project.

use std::str::FromStr;

use clap::{Args, Subcommand, ValueEnum};

use crate::args::{ComposeBackup, ComposeRestore, Cp, HistoryFlags, RollbackTarget};
use crate::flags::{EnvEntry, FlagError};

/// The verbs that need only the project's name.
#[derive(Debug, Subcommand)]
pub enum DeployedCommand {
    /// List the project's tasks
    Ps(ComposePs),
    /// List the images of the project's tasks
    Images(ComposeImages),
    /// Wait until the tasks of services exit, and return the last exit code
    Wait(ComposeWait),
    /// List the project's last deployments
    History(HistoryFlags),
    /// Return to the images, files and container settings of an earlier deployment
    Rollback(RollbackTarget),
    /// Back up all of the project's volumes and data directories
    Backup(ComposeBackup),
    /// Replace all of the project's data by a backup
    Restore(ComposeRestore),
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
    /// Copy files between the tasks of a service and this machine
    Cp {
        /// The replica [default: to all, and from the first]
        #[arg(long, value_name = "NUMBER")]
        index: Option<u64>,
        /// The paths.
        #[command(flatten)]
        cp: Cp,
    },
    /// Print the address at which a port is published
    Port(ComposePort),
    /// Display the running processes
    Top {
        /// Services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Stop services, and keep their definitions and volumes
    Stop {
        /// How long to wait.
        #[command(flatten)]
        timeout: StopTimeout,
        /// Services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Start stopped services, and those that they depend on
    Start {
        /// Services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Stop services at once, or send their tasks a signal
    Kill {
        /// The signal
        #[arg(short, long, default_value = "SIGKILL")]
        signal: String,
        /// Services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Restart the replicas of services, one at a time, with the current files
    Restart {
        /// How long to wait.
        #[command(flatten)]
        timeout: StopTimeout,
        /// Do not restart the services that depend on them with "restart: true"
        #[arg(long)]
        no_deps: bool,
        /// Services [default: all]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Set the number of replicas of deployed services
    Scale {
        /// Do not start the stopped services that these depend on
        #[arg(long)]
        no_deps: bool,
        /// Services and their numbers of replicas
        #[arg(required = true, value_name = "SERVICE=REPLICAS")]
        scales: Vec<Scale>,
    },
    /// Remove stopped services
    Rm(ComposeRm),
}

/// `--timeout`
#[derive(Debug, Default, Args)]
pub struct StopTimeout {
    /// Give tasks this time to exit, instead of their stop_grace_period
    #[arg(short, long, value_name = "SECONDS")]
    pub timeout: Option<u32>,
}

/// `SERVICE=REPLICAS`
#[derive(Debug, Clone)]
pub struct Scale {
    /// Its name in the project.
    pub service: String,
    /// The number.
    pub replicas: u64,
}

impl FromStr for Scale {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected SERVICE=REPLICAS";
        let (service, replicas) = text.split_once('=').ok_or(EXPECTED)?;
        Ok(Self {
            service: service.to_owned(),
            replicas: replicas.parse().map_err(|_| EXPECTED)?,
        })
    }
}

/// `compose ps`
#[derive(Debug, Args)]
pub struct ComposePs {
    /// Also show replicas that have exited
    #[arg(short, long)]
    pub all: bool,
    /// Only show replicas in this state, such as running or exited
    #[arg(long, value_name = "STATE")]
    pub status: Vec<String>,
    /// The same as --status
    #[arg(long, value_name = "status=STATE", value_parser = status_filter)]
    pub filter: Option<String>,
    /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Only display task IDs
    #[arg(short, long)]
    pub quiet: bool,
    /// Only display the names of services
    #[arg(long = "services")]
    pub only_services: bool,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

fn status_filter(text: &str) -> Result<String, &'static str> {
    let state = text.strip_prefix("status=");
    state.map(str::to_owned).ok_or("expected status=STATE")
}

/// `compose images`
#[derive(Debug, Args)]
pub struct ComposeImages {
    /// Format the output
    #[arg(long, value_enum, default_value = "table")]
    pub format: ImagesFormat,
    /// Only display image IDs
    #[arg(short, long)]
    pub quiet: bool,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// `compose images --format`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ImagesFormat {
    /// A line for each task
    Table,
    /// One array
    Json,
}

/// `compose wait`
#[derive(Debug, Args)]
pub struct ComposeWait {
    /// Remove the whole project afterwards, as down --remove-orphans does
    #[arg(long)]
    pub down_project: bool,
    /// Services
    #[arg(required = true, value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// `compose port`
#[derive(Debug, Args)]
pub struct ComposePort {
    /// The replica, for a port in host mode
    #[arg(long, value_name = "NUMBER")]
    pub index: Option<u64>,
    /// The port's protocol
    #[arg(long, default_value = "tcp")]
    pub protocol: String,
    /// The service
    pub service: String,
    /// The port in its tasks
    pub port: u16,
}

/// `compose rm`
#[derive(Debug, Args)]
pub struct ComposeRm {
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Stop the services first
    #[arg(short, long)]
    pub stop: bool,
    /// Also remove their anonymous volumes
    #[arg(short, long)]
    pub volumes: bool,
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
    /// Show only this replica of the service
    #[arg(long, value_name = "NUMBER")]
    pub index: Option<u64>,
    /// Accepted for compatibility: logs have no colors
    #[arg(long, hide = true)]
    pub no_color: bool,
    /// Do not print the task's name before each line
    #[arg(long)]
    pub no_log_prefix: bool,
    /// Show logs since timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m")
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show logs before a timestamp, or a relative time such as 1d
    #[arg(long, value_name = "TIME", conflicts_with = "follow")]
    pub until: Option<String>,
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

/// A command in a service, for `compose exec` and `compose run`.
#[derive(Debug, Args)]
pub struct Process {
    /// Set environment variables
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = variable)]
    pub env: Vec<String>,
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

/// A name alone stays as it is: only Docker Compose knows the project's variables.
fn variable(text: &str) -> Result<String, FlagError> {
    text.parse::<EnvEntry>().map(|_| text.to_owned())
}
