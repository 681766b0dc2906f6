//! The command line, one file per noun. clap checks words and values; nothing is decided here.
#![allow(
    rustdoc::broken_intra_doc_links,
    rustdoc::invalid_html_tags,
    reason = "the comments are help texts"
)]

mod access;
mod connection;
mod context;
#[cfg(test)]
mod documented;
mod file;
mod help;
mod image;
mod networking;
mod node;
mod notify;
mod plan;
mod projects;
#[cfg(test)]
mod released;
mod schedule;
mod service;
mod service_spec;
mod swarm;
mod system;
mod task;
#[cfg(test)]
mod tests;
mod volume;
mod why;

use std::ffi::OsString;

use clap::{
    ArgAction, CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
    error::{ContextKind, ContextValue, ErrorKind},
};

pub use access::{ApiCommand, Audit, TokenCommand, TokenCreate, TokenUpdate};
pub use connection::{ConnectionFlags, PRECEDENCE};
pub use context::ContextCommand;
pub use file::{FileCommand, FileCreate, FileInspect, FileUpdate};
pub use image::ImageCommand;
pub use networking::address::AddressCommand;
pub use networking::forward::{ComposeForward, Forward, PortPair};
pub use networking::http::{
    BalancerFlags, CertificateCommand, HttpCommand, HttpEnable, MiddlewareCommand, NameListFlags,
    TraefikFlags,
};
pub use networking::net::{Flows, NetCommand, NetDrops, NetList, NetServices, NetTrace};
pub use networking::network::{
    NetworkCommand, NetworkConnect, NetworkCreate, NetworkInspect, NetworkList, NetworkPrune,
    NetworkRemove, NetworkUpdate,
};
pub use networking::policy::{BanCommand, PolicyCommand};
pub use node::{
    DrainOrder, MemberCommand, NodeAdd, NodeCommand, NodeInspect, NodePs, NodeRemove, NodeUpdate,
};
pub use notify::NotifyCommand;
pub use plan::{Plan, PlanCommand, PlanService};
pub use projects::compose::{
    Compose, ComposeCommand, ComposeCreate, ComposeDown, ComposeRun, ComposeUp, DataFrom,
    ProjectFlags, ProtectionFlags, Pull, RemovedImages,
};
pub use projects::compose_data::{BackupsCommand, ComposeBackup, ComposeRestore};
pub use projects::compose_deployed::{
    ComposeImages, ComposeLogs, ComposePort, ComposePs, ComposeRm, ComposeWait, DeployedCommand,
    ImagesFormat, Process, Scale, StopTimeout,
};
pub use projects::compose_local::{ComposeBuild, ComposeConfig, ComposePull, ComposePush};
pub use projects::stack::{
    ComposeFiles, HistoryFlags, ResolveImage, RollbackTarget, RollbackVariables, StackCommand,
    StackDeploy, StackPrune, StackPs, StackVerb,
};
pub use schedule::{ScheduleFlags, ServiceRebalance, ServiceRun};
pub use service::{
    LogFlags, ServiceCommand, ServiceCreate, ServiceInspect, ServicePs, ServiceRollback,
    ServiceScale, ServiceUpdate, TaskViewFlags, WaitFlags,
};
pub use service_spec::{
    CreateLists, HealthFlags, HostFlags, ResourceFlags, RestartFlags, RollbackFlags, SharedFlags,
    UpdateFlags, UpdateLists,
};
pub use swarm::{
    Availability, BackupScheduleCommand, JoinToken, SetAddress, SwarmAdopt, SwarmCa, SwarmCommand,
    SwarmInit, SwarmJoin, SwarmRestore, SwarmSettings, TokenRole, UnlockKey,
};
pub use system::{Doctor, Events, FormatOnly, Page, Top};
pub use task::{Attach, Cp, Exec, Logs, Stats};
pub use volume::{
    VolumeCommand, VolumePruneSnapshots, VolumeRecover, VolumeRestore, VolumeSnapshotsArgs,
};
pub use why::Why;

use crate::flags::Assignment;

/// Run services on a cluster of Docker hosts.
#[derive(Debug, Parser)]
#[command(
    name = "orchctl",
    version,
    disable_version_flag = true,
    disable_help_subcommand = true,
    args_override_self = true,
    arg_required_else_help = true,
    after_help = PRECEDENCE
)]
pub struct Cli {
    /// The daemon.
    #[command(flatten)]
    pub connection: ConnectionFlags,
    /// Print version information and quit
    #[arg(short, long, action = ArgAction::Version)]
    pub version: Option<bool>,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// The nouns.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Manage the swarm
    #[command(subcommand)]
    Swarm(SwarmCommand),
    /// Manage swarm nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage services
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Manage networks
    #[command(subcommand)]
    Network(NetworkCommand),
    /// Manage floating IPs
    #[command(subcommand)]
    Address(AddressCommand),
    /// Serve HTTPS by host name
    #[command(subcommand)]
    Http(HttpCommand),
    /// Manage the certificates of host names
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Check and suggest network policy
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Block clients on published ports
    #[command(subcommand)]
    Ban(BanCommand),
    /// List, move, back up and restore the volumes of all nodes
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Manage stacks deployed from Compose files
    #[command(subcommand)]
    Stack(StackVerb),
    /// Run a Docker Compose project on the cluster
    Compose(Compose),
    /// Manage images that the cluster stores without a registry
    #[command(subcommand)]
    Image(ImageCommand),
    /// Manage secrets
    #[command(subcommand)]
    Secret(FileCommand),
    /// Manage configs
    #[command(subcommand)]
    Config(FileCommand),
    /// Manage contexts (shared with docker)
    #[command(subcommand)]
    Context(ContextCommand),
    /// Manage API tokens and their roles
    #[command(subcommand)]
    Token(TokenCommand),
    /// Manage the API over TLS, for remote clients
    #[command(subcommand)]
    Api(ApiCommand),
    /// Show who has changed what, and what was refused
    Audit(Audit),
    /// Execute a command in a task on any node
    Exec(Exec),
    /// Attach to the input and output of a task on any node
    Attach(Attach),
    /// Copy files between a task and the local filesystem
    Cp(Cp),
    /// Forward local TCP ports to a service
    Forward(Forward),
    /// Fetch the logs of a task
    Logs(Logs),
    /// Display a live stream of task resource usage statistics
    Stats(Stats),
    /// Print a login link for the web UI, or serve it on this machine
    #[command(name = "ui")]
    Page(Page),
    /// Get a message when something breaks
    #[command(subcommand)]
    Notify(NotifyCommand),
    /// List problems, or explain those of a stack, service or task
    Why(Why),
    /// Show how a change would affect tasks (dry run)
    Plan(Plan),
    /// Show the connections through this node
    Flows(Flows),
    /// Monitor the cluster live, or display the processes of a task
    Top(Top),
    /// Inspect this node's eBPF data plane (see also "network")
    #[command(subcommand)]
    Net(NetCommand),
    /// Display system-wide information
    Info(FormatOnly),
    /// Show the version information of orchctl and of the daemon
    Version(FormatOnly),
    /// Get real time events from the server
    Events(Events),
    /// Check this host's setup and connectivity, and suggest fixes
    Doctor(Doctor),
    /// Generate a shell completion script
    Completion {
        /// The shell
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Generate man pages
    Man {
        /// Output directory
        #[arg(value_name = "FOLDER")]
        folder: std::path::PathBuf,
        /// Write Markdown instead, for `cargo xtask site`
        #[arg(long, hide = true)]
        markdown: bool,
    },
}

impl Cli {
    /// Parses as docker does: the word after a flag that takes a value is always its value, and
    /// every switch also accepts `=true` and `=false`.
    pub fn read(words: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let words: Vec<OsString> = words.into_iter().collect();
        let command = with_lone_rollback(with_any_value(help::with_groups(Self::command())));
        let matches = match command.clone().try_get_matches_from(&words) {
            Err(error) if error.kind() == ErrorKind::TooManyValues => {
                with_values(command).try_get_matches_from(words)
            }
            parsed => parsed,
        };
        matches
            .and_then(|matches| Self::from_arg_matches(&matches))
            .map_err(without_value)
    }
}

/// One part of an error's cause, or nothing.
pub fn said(error: &clap::Error, about: ContextKind) -> &str {
    match error.get(about) {
        Some(ContextValue::String(text)) => text,
        Some(_) | None => "",
    }
}

/// Removes an assigned value from an error, because it may be a password and must not be logged.
fn without_value(mut error: clap::Error) -> clap::Error {
    let assigns = said(&error, ContextKind::InvalidArg).contains("KEY=VALUE");
    let value = said(&error, ContextKind::InvalidValue).split_once('=');
    if let Some((key, _)) = value.filter(|_| assigns) {
        let shown = ContextValue::String(format!("{key}=***"));
        error.insert(ContextKind::InvalidValue, shown);
    }
    error
}

/// The command line with flags whose values may begin with a hyphen.
fn with_any_value(command: clap::Command) -> clap::Command {
    command
        .mut_args(|arg| {
            let wants_value = matches!(arg.get_action(), ArgAction::Set | ArgAction::Append);
            let is_flag = !arg.is_positional();
            arg.allow_hyphen_values(is_flag && wants_value)
        })
        .mut_subcommands(with_any_value)
}

/// The command line in which `--rollback` excludes flags that would change the service too.
fn with_lone_rollback(command: clap::Command) -> clap::Command {
    let has_it = command
        .get_arguments()
        .any(|arg| arg.get_id() == "rollback");
    command
        .mut_args(|arg| match arg.get_id().as_str() {
            "rollback" | "service" | "detach" | "quiet" | "yes" => arg,
            _ if has_it => arg.conflicts_with("rollback"),
            _ => arg,
        })
        .mut_subcommands(with_lone_rollback)
}

/// The command line in which each switch takes an optional value. Not used for the help, which
/// would show these values.
fn with_values(command: clap::Command) -> clap::Command {
    command
        .mut_args(|arg| {
            if !matches!(arg.get_action(), ArgAction::SetTrue) {
                return arg;
            }
            arg.action(ArgAction::Set)
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true")
                .default_value("false")
        })
        .mut_subcommands(with_values)
}

/// `-f key=value`, repeatable.
#[derive(Debug, Default, clap::Args)]
pub struct FilterFlag {
    /// Filter output based on conditions provided
    #[arg(short = 'f', long = "filter", value_name = "KEY=VALUE")]
    pub filter: Vec<Assignment>,
}

/// What to list, and how to print it.
#[derive(Debug, clap::Args)]
pub struct ListFlags {
    /// Conditions.
    #[command(flatten)]
    pub filters: FilterFlag,
    /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Only display IDs
    #[arg(short, long)]
    pub quiet: bool,
}
