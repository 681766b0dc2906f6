//! `orchctl swarm ...`

use std::path::PathBuf;

use clap::builder::{BoolishValueParser, NonEmptyStringValueParser};
use clap::{Args, Subcommand, ValueEnum};
use orch_project::branch::Egress;

use super::system::FormatOnly;
use crate::flags::{ExternalCa, GoDuration};

/// Verbs on the swarm itself.
#[derive(Debug, Subcommand)]
pub enum SwarmCommand {
    /// Initialize a swarm
    Init(SwarmInit),
    /// Join a swarm as a node and/or manager
    Join(SwarmJoin),
    /// Manage join tokens
    JoinToken(JoinToken),
    /// Leave the swarm
    Leave {
        /// Force this node to leave the swarm, ignoring warnings
        #[arg(short, long)]
        force: bool,
    },
    /// Unlock swarm
    Unlock,
    /// Manage the unlock key
    UnlockKey(UnlockKey),
    /// Display and rotate the root CA
    Ca(SwarmCa),
    /// Update the swarm
    #[command(arg_required_else_help = true)]
    Update(SwarmSettings),
    /// Change this node's address, or the manager address that it connects to
    SetAddress(SetAddress),
    /// Back up the swarm's state to an encrypted file
    Backup {
        /// Only display the backup key
        #[arg(short, long)]
        quiet: bool,
        /// Output file; overwritten if it exists
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Back up the swarm with its images and files to a restic repository, on a schedule
    #[command(subcommand)]
    BackupSchedule(BackupScheduleCommand),
    /// Restore a swarm from a backup, with this node as its only manager
    Restore(SwarmRestore),
    /// Migrate a running Docker Swarm's nodes and the given services to orchd
    Adopt(SwarmAdopt),
}

/// What the scheduler may do with a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Availability {
    /// Accept new tasks.
    Active,
    /// Keep existing tasks, but accept no new ones.
    Pause,
    /// Move all tasks to other nodes.
    Drain,
}

impl Availability {
    /// The API's word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        }
    }
}

/// Settings that `init` and `update` share.
#[derive(Debug, Default, Args)]
pub struct SwarmSettings {
    /// Change manager autolocking setting
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_parser = BoolishValueParser::new()
    )]
    pub autolock: Option<bool>,
    /// Accept that published ports and egress bypass the nodes' rules in DOCKER-USER
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_parser = BoolishValueParser::new()
    )]
    pub bypass_firewall: Option<bool>,
    /// Validity period for node certificates (ns|us|ms|s|m|h) [default: 2160h0m0s]
    #[arg(long, value_name = "DURATION")]
    pub cert_expiry: Option<GoDuration>,
    /// Default time zone for scheduled jobs, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    pub cron_zone: Option<String>,
    /// Dispatcher heartbeat period (ns|us|ms|s|m|h) [default: 5s]
    #[arg(long, value_name = "DURATION")]
    pub dispatcher_heartbeat: Option<GoDuration>,
    /// Encrypt new networks by default; with "init", also the ingress network
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_parser = BoolishValueParser::new()
    )]
    pub encrypt_networks: Option<bool>,
    /// Delay before the tasks of an unreachable node fail over (ms|s|m|h) [default: 2500ms]
    #[arg(long, value_name = "DURATION")]
    pub host_loss_delay: Option<GoDuration>,
    /// Give TCP connections inside the cluster short timers [default: true]
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_parser = BoolishValueParser::new()
    )]
    pub short_timers: Option<bool>,
    /// What a task does by default when it must leave its volumes' node [default: prefer]
    #[arg(long, value_name = "POLICY", value_parser = ["prefer", "wait", "move"])]
    pub volumes: Option<String>,
    /// Specification of a certificate signing endpoint: protocol=cfssl,url=...
    #[arg(long, value_name = "EXTERNAL-CA")]
    pub external_ca: Vec<ExternalCa>,
    /// Number of additional Raft snapshots to retain
    #[arg(long, value_name = "UINT")]
    pub max_snapshots: Option<u64>,
    /// Number of log entries between Raft snapshots [default: 10000]
    #[arg(long, value_name = "UINT")]
    pub snapshot_interval: Option<u64>,
    /// Task history retention limit [default: 5]
    #[arg(long, value_name = "INT")]
    pub task_history_limit: Option<i64>,
}

/// Addresses of a host that becomes a node.
#[derive(Debug, Args)]
pub struct AddressFlags {
    /// Advertised address
    #[arg(long, value_name = "IP|INTERFACE[:PORT]")]
    pub advertise_addr: Option<String>,
    /// Listen address
    #[arg(
        long,
        value_name = "IP|INTERFACE[:PORT]",
        default_value = "0.0.0.0:2377"
    )]
    pub listen_addr: String,
    /// Address or interface to use for data path traffic
    #[arg(long, value_name = "IP|INTERFACE")]
    pub data_path_addr: Option<String>,
}

/// `swarm init`
#[derive(Debug, Args)]
pub struct SwarmInit {
    /// Its addresses.
    #[command(flatten)]
    pub addresses: AddressFlags,
    /// Port number to use for data path traffic (1024 - 49151); 0 or none means 4789
    #[arg(long, value_name = "PORT")]
    pub data_path_port: Option<u32>,
    /// Default address pool in CIDR format
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub default_addr_pool: Vec<String>,
    /// Default address pool subnet mask length [default: 24]
    #[arg(long, value_name = "BITS")]
    pub default_addr_pool_mask_length: Option<u32>,
    /// Availability of the node
    #[arg(long, value_enum, ignore_case = true, default_value = "active")]
    pub availability: Availability,
    /// Force create a new cluster from current state
    #[arg(long)]
    pub force_new_cluster: bool,
    /// Settings of the new swarm.
    #[command(flatten)]
    pub settings: SwarmSettings,
}

/// `swarm join`
#[derive(Debug, Args)]
#[command(override_usage = "orchctl swarm join [OPTIONS] --token <TOKEN> <HOST:PORT>")]
pub struct SwarmJoin {
    /// Token for entry into the swarm
    #[arg(long, value_name = "TOKEN", default_value = "")]
    pub token: String,
    /// Its addresses.
    #[command(flatten)]
    pub addresses: AddressFlags,
    /// Availability of the node
    #[arg(long, value_enum, ignore_case = true, default_value = "active")]
    pub availability: Availability,
    /// A manager of the swarm to join
    #[arg(value_name = "HOST:PORT")]
    pub remote: String,
}

/// `swarm set-address`
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub struct SetAddress {
    /// Advertised address
    #[arg(long, value_name = "IP|INTERFACE[:PORT]")]
    pub advertise_addr: Option<String>,
    /// Listen address
    #[arg(long, value_name = "IP|INTERFACE[:PORT]")]
    pub listen_addr: Option<String>,
    /// Address or interface to use for data path traffic
    #[arg(long, value_name = "IP|INTERFACE")]
    pub data_path_addr: Option<String>,
    /// Current address of a manager of the swarm
    #[arg(long, value_name = "HOST[:PORT]")]
    pub manager: Vec<String>,
}

/// `swarm backup-schedule`
#[derive(Debug, Subcommand)]
pub enum BackupScheduleCommand {
    /// Set the schedule and the repository, and take the first backup
    Set {
        /// File with RESTIC_REPOSITORY, RESTIC_PASSWORD and the backend's variables
        #[arg(long, value_name = "FILE")]
        repository_file: PathBuf,
        /// When backups begin, such as "0 3 * * *" or @hourly
        #[arg(long, value_name = "SCHEDULE")]
        schedule: String,
        /// Snapshots to keep, such as daily=7,weekly=4 [default: all]
        #[arg(long, value_name = "RULES")]
        keep: Option<String>,
    },
    /// Display the schedule and the last backup
    #[command(alias = "inspect")]
    Show(FormatOnly),
    /// Take a backup now
    Run,
    /// List the snapshots in the repository
    Snapshots {
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Only display IDs
        #[arg(short, long)]
        quiet: bool,
    },
    /// Remove the inherited snapshots, to which retention does not apply
    PruneSnapshots {
        /// The writer whose snapshots to remove, which may also be another copy of the swarm
        #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
        writer: Option<String>,
        /// Do not prompt for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Remove the schedule; the snapshots stay in the repository
    #[command(alias = "remove")]
    Rm,
}

/// `swarm restore`
#[derive(Debug, Args)]
pub struct SwarmRestore {
    /// Read the backup key from this file instead of standard input
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Restore from the repository in this file, as given to "swarm backup-schedule set"
    #[arg(long, value_name = "FILE", conflicts_with_all = ["file", "key_file"])]
    pub from: Option<PathBuf>,
    /// Snapshot to restore with --from [default: the newest]
    #[arg(long, value_name = "ID", conflicts_with = "file")]
    pub snapshot: Option<String>,
    /// Make an isolated copy with stopped services, while the swarm itself may keep running
    #[arg(long)]
    pub rehearsal: bool,
    /// Whether the tasks of a rehearsal may connect outside of it [default: closed]
    #[arg(long, value_name = "open|closed", requires = "rehearsal")]
    pub egress: Option<Egress>,
    /// Its addresses.
    #[command(flatten)]
    pub addresses: AddressFlags,
    /// Backup file created by "swarm backup"
    #[arg(value_name = "FILE", required_unless_present = "from")]
    pub file: Option<PathBuf>,
}

/// `swarm adopt`
#[derive(Debug, Args)]
pub struct SwarmAdopt {
    /// Show the migration status and plan for each object, without changing anything
    #[arg(long, visible_alias = "status", conflicts_with_all = ["back", "all", "names"])]
    pub plan: bool,
    /// Move the services back to Docker Swarm
    #[arg(long)]
    pub back: bool,
    /// Move all services
    #[arg(long, conflicts_with = "names")]
    pub all: bool,
    /// Encrypt all networks of the new cluster. On public addresses, you must choose
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub encrypt_networks: Option<bool>,
    /// Maximum time to wait for new tasks before rolling back [default: 5m]
    #[arg(long, value_name = "DURATION")]
    pub wait_timeout: Option<GoDuration>,
    /// Docker Engine socket of a Swarm manager [default: $DOCKER_HOST, or the local engine]
    #[arg(long, value_name = "ADDRESS")]
    pub swarm: Option<String>,
    /// Services to move, or stacks with all their services
    #[arg(value_name = "STACK|SERVICE")]
    pub names: Vec<String>,
}

/// `swarm ca`
#[derive(Debug, Args)]
pub struct SwarmCa {
    /// Rotate the swarm CA - if no certificate or key are provided, new ones will be generated
    #[arg(long)]
    pub rotate: bool,
    /// Path to the PEM-formatted root CA certificate to use for the new cluster
    #[arg(long, value_name = "PEM-FILE")]
    pub ca_cert: Option<PathBuf>,
    /// Path to the PEM-formatted root CA key to use for the new cluster
    #[arg(long, value_name = "PEM-FILE")]
    pub ca_key: Option<PathBuf>,
    /// Validity period for node certificates (ns|us|ms|s|m|h) [default: 2160h0m0s]
    #[arg(long, value_name = "DURATION")]
    pub cert_expiry: Option<GoDuration>,
    /// Specifications of one or more certificate signing endpoints
    #[arg(long, value_name = "EXTERNAL-CA")]
    pub external_ca: Vec<ExternalCa>,
    /// Exit immediately instead of waiting for the root rotation to converge
    #[arg(short, long)]
    pub detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
}

/// `swarm join-token`
#[derive(Debug, Args)]
pub struct JoinToken {
    /// Only display token
    #[arg(short, long)]
    pub quiet: bool,
    /// Rotate join token
    #[arg(long)]
    pub rotate: bool,
    /// Role that the token grants
    #[arg(value_enum)]
    pub role: TokenRole,
}

/// `swarm unlock-key`
#[derive(Debug, Args)]
pub struct UnlockKey {
    /// Only display token
    #[arg(short, long)]
    pub quiet: bool,
    /// Rotate unlock key
    #[arg(long)]
    pub rotate: bool,
}

/// The two roles a join token can give.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum TokenRole {
    /// Runs tasks.
    Worker,
    /// Runs tasks and keeps the cluster's state.
    Manager,
}

impl TokenRole {
    /// The API's word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Manager => "manager",
        }
    }
}
