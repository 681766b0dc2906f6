//! The commands that reach into the container of a task: `exec`, `attach`, `cp`, `logs`, `stats`.

use std::path::PathBuf;

use clap::{ArgAction, Args};

use crate::flags::{DetachKeys, EnvEntry};

/// How users name a task.
const TASK: &str = "TASK is a service and a slot (web.2), a global service and a host (agent.n2), \
                    a service (any of its running tasks), or the id of a task or a container.";

/// `exec`
#[derive(Debug, Args)]
#[command(after_help = TASK)]
pub struct Exec {
    /// Detached mode: run the command in the background
    #[arg(short, long)]
    pub detach: bool,
    /// Override the key sequence for detaching [default: ctrl-p,ctrl-q]
    #[arg(long, value_name = "KEYS")]
    pub detach_keys: Option<DetachKeys>,
    /// Set environment variables
    #[arg(short, long, value_name = "KEY=VALUE")]
    pub env: Vec<EnvEntry>,
    /// Read in a file of environment variables
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Pass standard input to the command
    #[arg(short, long)]
    pub interactive: bool,
    /// Give extended privileges to the command
    #[arg(long)]
    pub privileged: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    pub tty: bool,
    /// Username or UID (format: "<name|uid>[:<group|gid>]")
    #[arg(short, long, value_name = "USER")]
    pub user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "FOLDER")]
    pub workdir: Option<String>,
    /// The task, then the command and its arguments
    #[arg(
        required = true,
        trailing_var_arg = true,
        value_names = ["TASK", "COMMAND"],
        num_args = 1..
    )]
    pub words: Vec<String>,
}

impl Exec {
    /// The task and the command, without a `--` between them. `None` if the command is missing.
    pub fn task_and_command(&self) -> Option<(&str, &[String])> {
        let (task, rest) = self.words.split_first()?;
        let command = rest.strip_prefix(&["--".to_owned()]).unwrap_or(rest);
        (!command.is_empty()).then_some((task, command))
    }
}

/// `attach`
#[derive(Debug, Args)]
#[command(after_help = TASK)]
pub struct Attach {
    /// Override the key sequence for detaching [default: ctrl-p,ctrl-q]
    #[arg(long, value_name = "KEYS")]
    pub detach_keys: Option<DetachKeys>,
    /// Do not attach standard input
    #[arg(long)]
    pub no_stdin: bool,
    /// Proxy received signals to the task (non-TTY mode only)
    #[arg(
        long,
        action = ArgAction::Set,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_value = "true",
        default_missing_value = "true"
    )]
    pub sig_proxy: bool,
    /// The task
    #[arg(value_name = "TASK")]
    pub task: String,
}

/// `cp`
#[derive(Debug, Clone, Args)]
#[command(after_help = TASK)]
pub struct Cp {
    /// Archive mode: files that are copied into the task belong to its user
    #[arg(short, long)]
    pub archive: bool,
    /// Follow the source if it is a symbolic link
    #[arg(short = 'L', long)]
    pub follow_link: bool,
    /// Suppress progress output (the default without a terminal)
    #[arg(short, long)]
    pub quiet: bool,
    /// TASK:PATH, a local path, or - for a tar archive on standard input
    #[arg(value_name = "SOURCE")]
    pub source: String,
    /// A local path, TASK:PATH, or - for a tar archive on standard output
    #[arg(value_name = "TARGET")]
    pub target: String,
}

/// `logs`
#[derive(Debug, Args)]
#[command(after_help = TASK)]
pub struct Logs {
    /// Show extra details provided to logs
    #[arg(long)]
    pub details: bool,
    /// Follow log output
    #[arg(short, long)]
    pub follow: bool,
    /// Show logs since timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m")
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Number of lines to show from the end of the logs
    #[arg(short = 'n', long, value_name = "LINES", default_value = "all")]
    pub tail: String,
    /// Show timestamps
    #[arg(short, long)]
    pub timestamps: bool,
    /// Show logs before timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m")
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// The task
    #[arg(value_name = "TASK")]
    pub task: String,
}

/// `stats`
#[derive(Debug, Args)]
#[command(after_help = TASK)]
pub struct Stats {
    /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Print the first result and exit
    #[arg(long)]
    pub no_stream: bool,
    /// Do not truncate output
    #[arg(long)]
    pub no_trunc: bool,
    /// Show all tasks of this service
    #[arg(long, value_name = "SERVICE", conflicts_with = "tasks")]
    pub service: Option<String>,
    /// The tasks [default: all running tasks of the cluster]
    #[arg(value_name = "TASK")]
    pub tasks: Vec<String>,
}
