//! `orchctl stack ...`
//!
//! A stack's name must not be empty: with an unset variable as its name, a command would mean all
//! stacks.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};

use crate::args::{FilterFlag, ListFlags, LogFlags, TaskViewFlags};
use crate::flags::{GoDuration, Lifetime};

/// `stack`
#[derive(Debug, Subcommand)]
pub enum StackVerb {
    /// A verb that needs to know nothing about Compose projects.
    #[command(flatten)]
    Plain(StackCommand),
    /// Remove the stacks that have been asleep for a long time
    Prune(StackPrune),
    /// List the last deployments of a Compose project
    History {
        /// Stack name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        stack: String,
        /// The output format.
        #[command(flatten)]
        flags: HistoryFlags,
    },
    /// Return to the images, files and container settings of an earlier deployment
    Rollback {
        /// Stack name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        stack: String,
        /// The deployment.
        #[command(flatten)]
        target: RollbackTarget,
    },
}

/// `stack history` and `compose history`
#[derive(Debug, Args)]
pub struct HistoryFlags {
    /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Only display numbers
    #[arg(short, long)]
    pub quiet: bool,
}

/// `stack rollback` and `compose rollback`
#[derive(Debug, Args)]
pub struct RollbackTarget {
    /// Its number in the history [default: the last one that succeeded before the newest], and the
    /// services to take back [default: all]
    #[arg(value_name = "DEPLOYMENT|SERVICE")]
    pub words: Vec<String>,
    /// What to do if variables from env_file, .env or the shell had other values then
    #[arg(long, value_name = "CHOICE")]
    pub variables: Option<RollbackVariables>,
    /// Exit immediately instead of waiting until the services are ready
    #[arg(short, long)]
    pub detach: bool,
}

/// The value of `rollback --variables`.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum RollbackVariables {
    /// Keep today's values
    Keep,
    /// Restore the earlier ones
    Restore,
}

/// `stack prune`
#[derive(Debug, Args)]
pub struct StackPrune {
    /// The least time that a stack has been asleep, such as 7d
    #[arg(long, value_name = "DURATION")]
    pub asleep: Lifetime,
    /// Also remove their volumes and data directories from all nodes, except shared ones
    #[arg(long)]
    pub volumes: bool,
    /// Also remove their pushed images, except shared ones
    #[arg(long)]
    pub images: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub force: bool,
    /// Only list what would be removed
    #[arg(long)]
    pub dry_run: bool,
    /// Consider only these stacks; a name may end with *, as in 'shop-*'
    #[arg(value_name = "STACK", value_parser = parse_pattern)]
    pub stacks: Vec<String>,
}

impl StackPrune {
    /// Whether the command line includes the stack with this name.
    pub fn selects(&self, name: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == pattern,
        };
        self.stacks.is_empty() || self.stacks.iter().any(matches)
    }
}

fn parse_pattern(text: &str) -> Result<String, &'static str> {
    let prefix = text.strip_suffix('*').unwrap_or(text);
    if prefix.is_empty() || prefix.contains(['*', '?', '[']) {
        return Err("expected a stack's name, or its beginning followed by *");
    }
    Ok(text.to_owned())
}

/// The stacks of `stack sleep` and `stack wake`.
#[derive(Debug, Args)]
pub struct StackNames {
    /// Stack names, or names of services outside of stacks
    #[arg(required = true, value_name = "STACK", value_parser = NonEmptyStringValueParser::new())]
    pub stacks: Vec<String>,
}

/// Verbs on stacks.
#[derive(Debug, Subcommand)]
pub enum StackCommand {
    /// Deploy a new stack or update an existing stack
    #[command(visible_alias = "up")]
    Deploy(StackDeploy),
    /// List stacks
    #[command(visible_alias = "list")]
    Ls {
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
    },
    /// List the tasks in the stack
    Ps(StackPs),
    /// List the services in the stack
    Services {
        /// What to list, and how.
        #[command(flatten)]
        list: ListFlags,
        /// Stack name
        #[arg(value_name = "STACK", value_parser = NonEmptyStringValueParser::new())]
        stack: String,
    },
    /// Fetch the logs of all services in the stack
    Logs {
        /// Which lines, and how.
        #[command(flatten)]
        flags: LogFlags,
        /// Stack name
        #[arg(value_name = "STACK", value_parser = NonEmptyStringValueParser::new())]
        stack: String,
    },
    /// Remove one or more stacks
    #[command(visible_aliases = ["remove", "down"])]
    Rm {
        /// Stack names
        #[arg(
            required = true,
            value_name = "STACK",
            value_parser = NonEmptyStringValueParser::new()
        )]
        stacks: Vec<String>,
        /// Do not wait for stack removal [default: true]
        #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        detach: Option<bool>,
    },
    /// Stop the tasks of stacks until a client connects
    Sleep {
        /// The stacks.
        #[command(flatten)]
        names: StackNames,
        /// Cut off open connections and shells, such as those of a client that has vanished
        #[arg(short, long)]
        force: bool,
    },
    /// Wake sleeping stacks, and wait until they are ready
    Wake(StackNames),
    /// Output the final config file, after doing merges and interpolations
    Config {
        /// The files.
        #[command(flatten)]
        files: ComposeFiles,
        /// Skip interpolation and output only merged config
        #[arg(long)]
        skip_interpolation: bool,
    },
}

/// `-c`
#[derive(Debug, Args)]
pub struct ComposeFiles {
    /// Path to a Compose file, or "-" to read from stdin; later files override earlier ones
    #[arg(
        short,
        long,
        required = true,
        value_name = "FILE",
        value_delimiter = ','
    )]
    pub compose_file: Vec<PathBuf>,
    /// Read interpolation variables from a file [default: .env next to the first Compose file]
    #[arg(long, value_name = "FILE")]
    pub env_file: Vec<PathBuf>,
    /// Include services with this profile [default: $COMPOSE_PROFILES]
    #[arg(long, value_name = "NAME")]
    pub profile: Vec<String>,
}

/// When the manager resolves an image's tag to a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ResolveImage {
    /// On every deployment
    Always,
    /// When the image in the file has changed
    Changed,
    /// Never
    Never,
}

/// `stack deploy`
#[derive(Debug, Args)]
pub struct StackDeploy {
    /// The files.
    #[command(flatten)]
    pub files: ComposeFiles,
    /// Exit immediately instead of waiting for the stack services to converge [default: true]
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub detach: Option<bool>,
    /// Prune services that are no longer referenced
    #[arg(long)]
    pub prune: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
    /// Query the registry to resolve image digest
    #[arg(long, value_enum, default_value_t = ResolveImage::Always)]
    pub resolve_image: ResolveImage,
    /// Maximum time to wait for services and their dependencies [default: no timeout]
    #[arg(long, value_name = "DURATION")]
    pub wait_timeout: Option<GoDuration>,
    /// Send registry authentication details to Swarm agents
    #[arg(long)]
    pub with_registry_auth: bool,
    /// Take a port from another program without asking
    #[arg(short, long)]
    pub yes: bool,
    /// Stack name
    #[arg(value_name = "STACK", value_parser = NonEmptyStringValueParser::new())]
    pub stack: String,
}

/// `stack ps`
#[derive(Debug, Args)]
pub struct StackPs {
    /// Conditions.
    #[command(flatten)]
    pub filters: FilterFlag,
    /// How to print them.
    #[command(flatten)]
    pub view: TaskViewFlags,
    /// Stack name
    #[arg(value_name = "STACK", value_parser = NonEmptyStringValueParser::new())]
    pub stack: String,
}
