//! `orchctl net ...`: the data plane of the host that is asked.

use clap::{Args, Subcommand};

use crate::flags::GoDuration;

/// The verbs.
#[derive(Debug, Subcommand)]
pub enum NetCommand {
    /// Show dropped packet counts by reason
    Drops(NetDrops),
    /// List the BPF maps and repair entries that differ from the desired state (see --no-heal)
    #[command(visible_alias = "list")]
    Ls(NetList),
    /// Show traffic per service: flows, packets, bytes and new connections per second
    Services(NetServices),
    /// Trace the path that a packet would take through the cluster
    Trace(NetTrace),
}

/// `net drops`
#[derive(Debug, Args)]
pub struct NetDrops {
    /// Include reasons with no drops
    #[arg(short, long)]
    pub all: bool,
    /// Format output using 'table', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}

/// `net ls`
#[derive(Debug, Args)]
pub struct NetList {
    /// Show the entries of this map
    #[arg(value_name = "MAP")]
    pub map: Option<String>,
    /// Report differences without repairing them
    #[arg(long)]
    pub no_heal: bool,
    /// Format output using 'table', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}

/// `net trace`
#[derive(Debug, Args)]
pub struct NetTrace {
    /// Source: the name, ID or address of a task or node, or an external address
    #[arg(value_name = "SRC")]
    pub from: String,
    /// Destination: an address, or the name of a service, task or node; omit the port to trace a
    /// ping
    #[arg(value_name = "DST[:PORT][/PROTO]")]
    pub to: String,
    /// Source network, if the source address exists in more than one
    #[arg(long, value_name = "NETWORK")]
    pub network: Option<String>,
    /// Format output using 'json' or a Go TEMPLATE
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
}

/// `net services`
#[derive(Debug, Args)]
pub struct NetServices {
    /// Sampling interval for the connection rate
    #[arg(long, value_name = "DURATION", default_value = "1s")]
    pub interval: GoDuration,
    /// Format output using 'table', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}

/// `flows`
#[derive(Debug, Args)]
pub struct Flows {
    /// Only show connections to this service
    #[arg(short, long, value_name = "SERVICE")]
    pub service: Option<String>,
    /// Stream new, refused and dropped connections
    #[arg(short, long)]
    pub follow: bool,
    /// Format output using 'table', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}
