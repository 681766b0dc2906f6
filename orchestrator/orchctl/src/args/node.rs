//! `orchctl node ...`

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand, ValueEnum};

use super::{Availability, FilterFlag, ListFlags, TokenRole};
use crate::flags::LabelEntry;
use crate::provision::Deb;

/// Verbs on nodes.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Install orchd on hosts over SSH, and create, extend or upgrade a cluster
    ///
    /// The hosts join the cluster of the current context. Without one, they join that of the first
    /// host, or become a new cluster with up to three managers. After a failure, run the same
    /// command again.
    Add(NodeAdd),
    /// The other verbs.
    #[command(flatten)]
    Member(MemberCommand),
}

/// Verbs on nodes that need an existing cluster.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List nodes in the swarm
    #[command(visible_alias = "list")]
    Ls(ListFlags),
    /// Display detailed information on one or more nodes
    Inspect(NodeInspect),
    /// List tasks running on one or more nodes, defaults to current node
    Ps(NodePs),
    /// Show the CPU, memory and disk usage of nodes
    Usage {
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// `self`, or nodes by ID or hostname [default: all]
        #[arg(value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Update a node
    Update(NodeUpdate),
    /// Promote one or more nodes to manager in the swarm
    Promote {
        /// Nodes by ID or hostname
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Demote one or more nodes from manager in the swarm
    Demote {
        /// Nodes by ID or hostname
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Remove one or more nodes from the swarm
    #[command(visible_alias = "remove")]
    Rm(NodeRemove),
}

/// `node add`
#[derive(Debug, Args)]
pub struct NodeAdd {
    /// Interface for the traffic between nodes, or the first host's address [default: the one that
    /// leads to the managers, and on the first host the one that SSH uses]
    #[arg(long, value_name = "INTERFACE|ADDRESS")]
    pub advertise_addr: Option<String>,
    /// Address pool for the networks of a new cluster, in CIDR format [default: the end of
    /// 10.0.0.0/8]
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    pub default_addr_pool: Vec<orch_units::IpNet>,
    /// Check the hosts and show the plan, but change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Encrypt all networks of a new cluster, and require that of an existing one [default: on
    /// public addresses]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub encrypt_networks: Option<bool>,
    /// Make all of these hosts managers
    #[arg(long)]
    pub manager: bool,
    /// Context to use instead of the current one; it is created if it does not exist [default for
    /// a new one: orchd]
    #[arg(long, value_name = "CONTEXT")]
    pub name: Option<String>,
    /// Open the ports of the cluster and its API in ufw, firewalld or /etc/iptables
    #[arg(long)]
    pub open_firewall: bool,
    /// Debian package of orchd, once for each architecture [default: that of orchctl's version in
    /// this directory, in target/package or beside orchctl, or else downloaded from orchctl's
    /// release or the mirror in `ORCH_RELEASE_URL`]
    #[arg(long, value_name = "FILE")]
    pub package: Vec<Deb>,
    /// Back up the cluster, and upgrade these hosts one at a time, or together if the
    /// cluster is older than 0.6.0
    #[arg(long)]
    pub upgrade: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Debian or Ubuntu servers, as USER@HOST[:PORT] or by their names in the SSH configuration.
    /// The user is root, or has sudo without a password
    #[arg(required = true, value_name = "HOST")]
    pub hosts: Vec<String>,
}

/// `node inspect`
#[derive(Debug, Args)]
pub struct NodeInspect {
    /// Format output using 'json' or a Go TEMPLATE
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Print the information in a human friendly format
    #[arg(long)]
    pub pretty: bool,
    /// `self`, or nodes by ID or hostname
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
}

/// `node ps`
#[derive(Debug, Args)]
pub struct NodePs {
    /// Conditions.
    #[command(flatten)]
    pub filters: FilterFlag,
    /// How to print.
    #[command(flatten)]
    pub view: super::service::TaskViewFlags,
    /// Nodes by ID or hostname [default: self]
    #[arg(value_name = "NODE")]
    pub nodes: Vec<String>,
}

/// What goes first when a node is drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum DrainOrder {
    /// Stop each task, then start its replacement.
    StopFirst,
    /// Stop each task once its replacement is running.
    StartFirst,
}

impl DrainOrder {
    /// The value of the node's label.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::StopFirst => "stop-first",
            Self::StartFirst => "start-first",
        }
    }
}

/// `node update`
#[derive(Debug, Args)]
pub struct NodeUpdate {
    /// Availability of the node
    #[arg(long, value_enum, ignore_case = true)]
    pub availability: Option<Availability>,
    /// Order in which tasks are replaced when the node is drained
    #[arg(long, value_enum)]
    pub drain_order: Option<DrainOrder>,
    /// Maximum number of unavailable tasks per service while the node is drained
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub max_unavailable: Option<u32>,
    /// Add or update a node label
    #[arg(long, value_name = "KEY=VALUE")]
    pub label_add: Vec<LabelEntry>,
    /// Remove a node label if exists
    #[arg(long, value_name = "KEY")]
    pub label_rm: Vec<String>,
    /// Role of the node
    #[arg(long, value_enum, ignore_case = true)]
    pub role: Option<TokenRole>,
    /// Node by ID or hostname
    #[arg(value_name = "NODE")]
    pub node: String,
}

/// `node rm`
#[derive(Debug, Args)]
pub struct NodeRemove {
    /// Force remove a node from the swarm
    #[arg(short, long)]
    pub force: bool,
    /// Nodes by ID or hostname
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
}
