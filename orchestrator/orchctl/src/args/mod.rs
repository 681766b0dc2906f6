//! The command line, one file per noun. clap checks words and values; nothing is decided here.
#![allow(
    rustdoc::broken_intra_doc_links,
    rustdoc::invalid_html_tags,
    reason = "the comments are help texts"
)]

mod access;
mod address;
mod compose;
mod compose_deployed;
mod connection;
mod context;
#[cfg(test)]
mod documented;
mod file;
mod forward;
mod help;
mod http;
mod image;
mod net;
mod network;
mod node;
mod notify;
mod plan;
mod policy;
#[cfg(test)]
mod released;
mod schedule;
mod service;
mod service_spec;
mod stack;
mod swarm;
mod system;
mod task;
mod volume;
mod why;

use std::ffi::OsString;

use clap::{
    ArgAction, CommandFactory as _, FromArgMatches as _, Parser, Subcommand,
    error::{ContextKind, ContextValue, ErrorKind},
};

pub use access::{ApiCommand, Audit, TokenCommand, TokenCreate, TokenUpdate};
pub use address::AddressCommand;
pub use compose::{
    Compose, ComposeBuild, ComposeCommand, ComposeConfig, ComposeDown, ComposePull, ComposeRun,
    ComposeUp, ProjectFlags, ProtectionFlags, Pull, RemovedImages,
};
pub use compose_deployed::{
    ComposeLogs, ComposePort, ComposePs, ComposeRm, DeployedCommand, Process, Scale, StopTimeout,
};
pub use connection::{ConnectionFlags, PRECEDENCE};
pub use context::ContextCommand;
pub use file::{FileCommand, FileCreate, FileInspect, FileUpdate};
pub use forward::{ComposeForward, Forward, PortPair};
pub use http::{CertificateCommand, HttpCommand, HttpEnable, MiddlewareCommand, NameListFlags};
pub use image::ImageCommand;
pub use net::{Flows, NetCommand, NetDrops, NetList, NetServices, NetTrace};
pub use network::{
    NetworkCommand, NetworkConnect, NetworkCreate, NetworkInspect, NetworkList, NetworkPrune,
    NetworkRemove, NetworkUpdate,
};
pub use node::{
    DrainOrder, MemberCommand, NodeAdd, NodeCommand, NodeInspect, NodePs, NodeRemove, NodeUpdate,
};
pub use notify::NotifyCommand;
pub use plan::{Plan, PlanCommand, PlanService};
pub use policy::{BanCommand, PolicyCommand};
pub use schedule::{ScheduleFlags, ServiceRebalance, ServiceRun};
pub use service::{
    LogFlags, ServiceCommand, ServiceCreate, ServiceInspect, ServicePs, ServiceRollback,
    ServiceScale, ServiceUpdate, TaskViewFlags, WaitFlags,
};
pub use service_spec::{
    CreateLists, HealthFlags, HostFlags, ResourceFlags, RestartFlags, RollbackFlags, SharedFlags,
    UpdateFlags, UpdateLists,
};
pub use stack::{
    ComposeFiles, ResolveImage, StackCommand, StackDeploy, StackPrune, StackPs, StackVerb,
};
pub use swarm::{
    Availability, BackupScheduleCommand, JoinToken, SetAddress, SwarmAdopt, SwarmCa, SwarmCommand,
    SwarmInit, SwarmJoin, SwarmRestore, SwarmSettings, TokenRole, UnlockKey,
};
pub use system::{Doctor, Events, FormatOnly, Page, Top};
pub use task::{Attach, Cp, Exec, Logs, Stats};
pub use volume::{VolumeCommand, VolumeRestore, VolumeSnapshotsArgs};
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
    /// Print a login link for this manager's web UI
    #[command(name = "ui", alias = "page")]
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
            "rollback" | "service" | "detach" | "quiet" => arg,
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

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Command, clap::Error> {
        Cli::read(line.split_whitespace().map(OsString::from)).map(|cli| cli.command)
    }

    #[test]
    fn switches_accept_explicit_true_and_false() {
        for (line, expected) in [
            ("orchctl swarm leave", false),
            ("orchctl swarm leave -f", true),
            ("orchctl swarm leave --force=true", true),
            ("orchctl swarm leave --force=false", false),
        ] {
            let Ok(Command::Swarm(SwarmCommand::Leave { force })) = read(line) else {
                panic!("{line}");
            };
            assert_eq!(force, expected, "{line}");
        }
        assert!(read("orchctl swarm leave --force=maybe").is_err());
        assert!(read("orchctl swarm leave --forced=true").is_err());
    }

    #[test]
    fn repeated_flag_uses_its_last_value_and_list_flags_collect_all() {
        let line = "orchctl service create --replicas 1 -e A=1 --replicas 3 -d -d -e B=2 \
                    --detach=false redis";
        let Ok(Command::Service(ServiceCommand::Create(args))) = read(line) else {
            panic!("{:?}", read(line));
        };
        assert_eq!(args.shared.replicas, Some(3));
        assert_eq!(args.lists.env.len(), 2);
        assert_eq!(args.wait.detach, Some(false));
        assert!(read("orchctl swarm leave --force --force=false").is_ok());
    }

    #[test]
    fn service_update_rollback_cannot_be_combined_with_changes() {
        let update = |flags: &str| read(&format!("orchctl service update --rollback {flags} web"));
        assert!(update("--detach").is_ok());
        for flags in [
            "--force",
            "--image redis:8",
            "--replicas 3",
            "--no-healthcheck",
            "--limit-cpu 1",
            "--privileged",
            "--restart-delay 1s",
            "--update-order start-first",
            "--rollback-order start-first",
            "--env-add A=1",
        ] {
            assert!(update(flags).is_err(), "{flags}");
        }
    }

    #[test]
    fn word_with_a_leading_dash_is_the_value_of_a_flag_that_takes_one() {
        let line = "orchctl service create --env -A=1 -l -b=c --entrypoint -v -d redis -x";
        let Ok(Command::Service(ServiceCommand::Create(args))) = read(line) else {
            panic!("{:?}", read(line));
        };
        assert_eq!((args.lists.env.len(), args.lists.label.len()), (1, 1));
        assert_eq!(args.image_and_args, ["redis", "-x"]);
        // The daemon refuses this, not orchctl.
        assert!(read("orchctl service logs --tail -1 web").is_ok());
        // A switch does not take the next word as its value.
        assert!(read("orchctl service create -d --rm redis").is_err());
        // In an update, an empty value would remove the whole list.
        for flag in ["--device=", "--security-opt="] {
            assert!(
                read(&format!("orchctl service update {flag} web")).is_err(),
                "{flag}"
            );
        }
    }

    #[test]
    fn flag_before_the_noun_is_global_and_one_of_the_same_name_after_the_verb_is_not() {
        let line = "orchctl --config /c -D -l warn service create --config a -l b=c -d redis";
        let cli = Cli::read(line.split_whitespace().map(OsString::from)).unwrap();
        assert_eq!(cli.connection.config, Some("/c".into()));
        assert!(cli.connection.is_debugging());
        let Command::Service(ServiceCommand::Create(args)) = cli.command else {
            panic!("{:?}", cli.command);
        };
        assert_eq!((args.lists.config.len(), args.lists.label.len()), (1, 1));
        assert!(read("orchctl service ls -D").is_err());
        assert!(read("orchctl --log-level loud info").is_err());
    }

    #[test]
    fn error_about_an_assignment_without_a_key_does_not_repeat_its_value() {
        for flag in ["--env", "--log-opt", "--label"] {
            let error = read(&format!("orchctl service create {flag} =secret redis"));
            let text = error.unwrap_err().to_string();
            assert!(text.contains(flag) && !text.contains("secret"), "{text}");
        }
    }

    #[test]
    fn network_update_needs_a_flag_and_a_network() {
        for (flag, expected) in [
            ("--encrypted", true),
            ("--encrypted=true", true),
            ("--encrypted=false", false),
        ] {
            let line = format!("orchctl network update {flag} front back");
            let Ok(Command::Network(NetworkCommand::Update(args))) = read(&line) else {
                panic!("{:?}", read(&line));
            };
            assert_eq!(args.encrypted, Some(expected), "{line}");
            assert_eq!(args.networks, ["front", "back"]);
        }
        for words in ["front", "--encrypted", "--encrypted=maybe front"] {
            let line = format!("orchctl network update {words}");
            assert!(read(&line).is_err(), "{line}");
        }
    }

    #[test]
    fn words_after_the_task_of_exec_are_its_command() {
        for line in [
            "orchctl exec -it web ls -d --help -- x",
            "orchctl exec -it web -- ls -d --help -- x",
            "orchctl exec -it -- web ls -d --help -- x",
            "orchctl exec -it --detach=false web ls -d --help -- x",
        ] {
            let Ok(Command::Exec(args)) = read(line) else {
                panic!("{:?}", read(line));
            };
            assert!(args.interactive && args.tty && !args.detach, "{line}");
            let (task, command) = args.task_and_command().unwrap();
            assert_eq!(
                (task, command.join(" ")),
                ("web", "ls -d --help -- x".into())
            );
        }
        for line in ["orchctl exec web", "orchctl exec web --"] {
            let Ok(Command::Exec(args)) = read(line) else {
                panic!("{:?}", read(line));
            };
            assert_eq!(args.task_and_command(), None);
        }
    }

    #[test]
    fn top_takes_either_its_own_flags_or_a_task_with_options_of_ps() {
        let Ok(Command::Top(args)) = read("orchctl top web.2 -i -o pid") else {
            panic!("top with a task is refused");
        };
        assert_eq!(args.task_and_options, ["web.2", "-i", "-o", "pid"]);
        assert!(read("orchctl top --once -i 2s").is_ok());
        assert!(read("orchctl top --once web.2").is_err());
    }

    #[test]
    fn empty_stack_name_is_refused() {
        for verb in ["rm", "ps", "services", "deploy -c compose.yml"] {
            let words = format!("orchctl stack {verb}");
            let words = words.split(' ').chain([""]).map(OsString::from);
            let error = Cli::read(words).unwrap_err().to_string();
            assert!(error.contains("value is required for '<STACK>"), "{error}");
        }
    }

    #[test]
    fn command_line_definition_has_no_internal_errors() {
        Cli::command().debug_assert();
        with_values(Cli::command()).debug_assert();
    }
}
